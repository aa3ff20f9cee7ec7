//! A source object. Tracks which fields the conversion has consumed (read or reported), so that the rest can
//! be reported as unconverted.

use std::cell::RefCell;
use std::collections::BTreeSet;

use ottla_api::json;
use serde_json::Value;

use crate::report::Outcome;

/// A pending finding: its outcome, field path and message.
pub type PendingFinding = (Outcome, String, String);

/// One resource or values file.
pub struct Document {
    pub file: String,
    pub from_directory: bool,
    pub value: Value,
    pub findings: RefCell<BTreeSet<PendingFinding>>,
    /// Paths that were read or reported, each including its descendants.
    pub consumed: RefCell<BTreeSet<String>>,
    /// Paths of the mappings and lists whose children were accessed.
    pub visited: RefCell<BTreeSet<String>>,
    /// The keys that only hold YAML anchors, each preceded by its parent keys.
    pub anchor_holders: BTreeSet<Vec<String>>,
    /// Paths of the anchor holders that may be dropped without `--allow-drop`.
    pub droppable_holders: RefCell<BTreeSet<String>>,
}

impl Document {
    pub fn new(input: &crate::Input, value: Value, findings: BTreeSet<PendingFinding>) -> Self {
        Self {
            file: input.name.clone(),
            from_directory: input.from_directory,
            value,
            findings: RefCell::new(findings),
            consumed: RefCell::default(),
            visited: RefCell::default(),
            anchor_holders: BTreeSet::new(),
            droppable_holders: RefCell::default(),
        }
    }

    /// Whether these nested keys lead to a value.
    pub fn defines(&self, keys: &[impl AsRef<str>]) -> bool {
        keys.iter().try_fold(&self.value, |value, key| value.get(key.as_ref())).is_some()
    }

    pub fn kind(&self) -> &str {
        json::text(&self.value, "/kind")
    }

    pub fn name(&self) -> &str {
        json::text(&self.value, "/metadata/name")
    }

    pub fn namespace(&self) -> &str {
        json::text(&self.value, "/metadata/namespace")
    }
}
