//! The condition reasons of each resource, and what to do about them.
//!
//! `kubectl ottla why` prints the advice, and `make reference` generates `docs/operations/conditions.md` from
//! these tables. The comment above an entry is its meaning on that page, and a comment that begins with `#`
//! starts a section. An entry without a comment shares the row above it, so it must have the same advice.

mod cluster;
mod connect;
mod connector;
mod tenant;
mod topic;
mod user;

/// The fix for a missing permission. Without the flags, Helm 4 refuses to overwrite an edited role.
pub const RESTORE_ROLES: &str =
    "run helm upgrade to restore its roles (in Helm 4, with --server-side=true --force-conflicts)";

const BY_KIND: [(&str, &[Reason]); 6] = [
    ("KafkaCluster", cluster::REASONS),
    ("KafkaTopic", topic::REASONS),
    ("KafkaUser", user::REASONS),
    ("KafkaTenant", tenant::REASONS),
    ("KafkaConnect", connect::REASONS),
    ("KafkaConnector", connector::REASONS),
];

/// A reason in a condition, or in a finding of `kubectl ottla why`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Reason {
    /// The value of the condition's `reason`.
    pub name: &'static str,
    /// What to do, in Markdown. Links are relative to `docs/operations`.
    pub advice: &'static str,
    /// The command that fixes the problem or shows details.
    pub next_step: Option<NextStep>,
}

/// A kubectl command to suggest for a cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum NextStep {
    /// Describe the affected pod.
    DescribePod,
    /// Read the affected pod's log.
    ReadLogs,
    /// Describe the cluster's StatefulSets.
    DescribeStatefulSets,
    /// Describe the cluster's Services.
    DescribeServices,
    /// Describe the cluster's PVCs.
    DescribePvcs,
    /// List the StorageClasses.
    ListStorageClasses,
    /// Edit the `KafkaCluster`.
    EditCluster,
    /// Abort the hanging transactions.
    AbortHanging,
}

impl Reason {
    /// Looks up a reason of this kind of resource. Reasons from a newer operator may be unknown.
    pub fn find(kind: &str, name: &str) -> Option<&'static Self> {
        Self::all(kind).iter().find(|reason| reason.name == name)
    }

    /// The reasons of this kind of resource.
    pub fn all(kind: &str) -> &'static [Self] {
        BY_KIND.into_iter().find(|(candidate, _)| *candidate == kind).map_or(&[], |(_, reasons)| reasons)
    }

    const fn new(name: &'static str, advice: &'static str) -> Self {
        Self { name, advice, next_step: None }
    }

    const fn then(self, step: NextStep) -> Self {
        Self { next_step: Some(step), ..self }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use std::collections::BTreeSet;

    const PAGE: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/../../docs/operations/conditions.md");

    /// Each reason in the kind's three-column tables, with its advice.
    fn documented<'a>(page: &'a str, kind: &str) -> BTreeSet<(&'a str, &'a str)> {
        let section = page.split("\n## ").find(|text| text.starts_with(&format!("`{kind}`"))).unwrap();

        let mut rows = BTreeSet::new();
        for line in section.lines() {
            if let [_, names, _, advice, _] = Vec::from_iter(line.split('|'))[..] {
                rows.extend(names.split('`').skip(1).step_by(2).map(|name| (name, advice.trim())));
            }
        }
        rows
    }

    #[test]
    fn the_manual_has_the_same_reasons_and_advice() {
        let page = std::fs::read_to_string(PAGE).unwrap();

        for (kind, reasons) in BY_KIND {
            let manual = documented(&page, kind);
            let table = BTreeSet::from_iter(reasons.iter().map(|reason| (reason.name, reason.advice)));
            assert!(
                manual == table,
                "{kind}: only in conditions.md: {:#?}, only in the table: {:#?}",
                &manual - &table,
                &table - &manual
            );
        }
    }

    #[test]
    fn no_reason_is_listed_twice() {
        for (kind, reasons) in BY_KIND {
            let mut names = BTreeSet::new();
            for reason in reasons {
                assert!(names.insert(reason.name), "{kind} {}", reason.name);
            }
        }
    }
}
