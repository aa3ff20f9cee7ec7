//! What the preflight checks report.

use std::collections::BTreeSet;

/// The result of the checks.
#[derive(Debug, Default)]
pub struct Findings {
    /// What prevents the adoption, each with what to change.
    pub refusals: BTreeSet<String>,
    /// Why clients would notice the restart of a node.
    pub downtime: BTreeSet<String>,
    /// What is dropped or changes.
    pub notes: BTreeSet<String>,
}
