//! A source object, with a record of the fields that the conversion has consumed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::output::text_at;
use crate::report::Outcome;

/// An outcome, the path of its field, and a message.
pub type Note = (Outcome, String, String);

/// One resource or values file.
pub struct Document {
    pub file: String,
    pub from_directory: bool,
    pub value: Value,
    pub notes: RefCell<BTreeSet<Note>>,
    /// Paths that are accounted for, with everything below them.
    pub consumed: RefCell<BTreeSet<String>>,
    /// Paths of the mappings and lists that the conversion has looked into.
    pub opened: RefCell<BTreeSet<String>>,
    /// Paths of the top-level keys that only hold YAML anchors.
    pub anchor_holders: BTreeSet<String>,
}

impl Document {
    pub fn new(input: &crate::Input, value: Value, notes: BTreeSet<Note>) -> Self {
        Self {
            file: input.name.clone(),
            from_directory: input.from_directory,
            value,
            notes: RefCell::new(notes),
            consumed: RefCell::default(),
            opened: RefCell::default(),
            anchor_holders: BTreeSet::new(),
        }
    }

    pub fn kind(&self) -> &str {
        text_at(&self.value, "/kind")
    }

    pub fn name(&self) -> &str {
        text_at(&self.value, "/metadata/name")
    }

    pub fn namespace(&self) -> &str {
        text_at(&self.value, "/metadata/namespace")
    }
}
