//! The offset commits that the audit log has recorded for a connection, so that it can skip later ones.

use std::collections::{BTreeSet, HashSet};
use std::hash::BuildHasher as _;

/// Limits a connection's memory. Commits beyond it are logged every time.
const MAX_ENTRIES: usize = 256;

/// A connection's logged commits since it last described groups.
#[derive(Debug, Default)]
pub(crate) struct AuditedCommits {
    has_described_groups: bool,
    /// The hashes of each commit's group and errors.
    logged: HashSet<u64>,
}

impl AuditedCommits {
    /// Starts over, because tools describe a group before each reset, to check that it is empty.
    pub(crate) fn record_describe(&mut self) {
        self.has_described_groups = true;
        self.logged.clear();
    }

    pub(crate) fn has_described_groups(&self) -> bool {
        self.has_described_groups
    }

    /// Whether a commit for the group was logged without errors.
    pub(crate) fn has_succeeded(&self, group: &str) -> bool {
        self.logged.contains(&self.key(group, &BTreeSet::new()))
    }

    /// Returns whether this is the group's first commit with these errors.
    pub(crate) fn record(&mut self, group: &str, errors: &BTreeSet<i16>) -> bool {
        let key = self.key(group, errors);
        if self.logged.len() < MAX_ENTRIES { self.logged.insert(key) } else { !self.logged.contains(&key) }
    }

    fn key(&self, group: &str, errors: &BTreeSet<i16>) -> u64 {
        self.logged.hasher().hash_one((group, errors))
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_limit_hides_no_commit() {
        let mut commits = AuditedCommits::default();
        for group in 0..2 * MAX_ENTRIES {
            assert!(commits.record(&group.to_string(), &BTreeSet::new()));
        }

        assert_eq!(commits.logged.len(), MAX_ENTRIES);
        assert!(!commits.record("0", &BTreeSet::new()));
    }
}
