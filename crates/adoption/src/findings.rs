//! The results of the preflight checks.

use std::collections::BTreeSet;

/// The result of the checks.
#[derive(Debug, Default)]
pub struct Findings {
    /// Problems that block the migration, each with its fix.
    pub blockers: BTreeSet<String>,
    /// Reasons why restarting a node would cause downtime.
    pub downtime_reasons: BTreeSet<String>,
    /// Settings that the migration drops or changes.
    pub warnings: BTreeSet<String>,
}
