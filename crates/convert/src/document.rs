//! A source object, with a record of the fields that the conversion has consumed.

use std::cell::RefCell;
use std::collections::BTreeSet;

use serde_json::Value;

use crate::output::text_at;
use crate::report::Outcome;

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
