//! The reasons of conditions and events, each with its meaning and what to do about it.
//!
//! A [`Reason`] can only be declared in these tables, so the operator cannot report one that the manual
//! lacks. `kubectl ottla why` prints the advice, and `make reference` generates
//! `docs/operations/conditions.md` from the output of `ottla-operator reasons`.
//!
//! Each kind of resource has its own module, because the advice differs. Reasons with the same name are
//! equal, so code that serves several kinds can use the constant of any of them.

use serde::Serialize;
use std::fmt;

/// Declares a constant for each reason, and `TABLES`.
///
/// A name in brackets starts a table, and is its placeholder in `tools/docs/conditions.template`. A row has
/// its meaning as a doc comment, then its reasons, each with an optional [`NextStep`], and then the advice.
macro_rules! reasons {
    ($(
        [$table:literal]
        $(
            $(#[doc = $meaning:literal])+
            $($constant:ident = $name:literal $(then $step:ident)?),+ $(=> $advice:literal)?;
        )+
    )+) => {
        $($($(
            #[doc = concat!("The reason `", $name, "`.")]
            pub const $constant: super::Reason = super::Reason($name);
        )+)+)+

        pub(super) const TABLES: &[super::Table] = &[$(super::Table {
            name: $table,
            rows: &[$(super::Row {
                entries: &[$(super::Entry {
                    constant: stringify!($constant),
                    reason: $constant,
                    next_step: optional!($(super::NextStep::$step)?),
                }),+],
                meaning: concat!($($meaning),+).trim_ascii_start(),
                advice: optional!($($advice)?),
            }),+],
        }),+];
    };
}

macro_rules! optional {
    () => {
        None
    };
    ($value:expr) => {
        Some($value)
    };
}

pub mod cluster;
pub mod connect;
pub mod connector;
pub mod events;
pub mod tenant;
pub mod topic;
pub mod user;

/// The fix for a missing permission. Without the flags, Helm 4 refuses to overwrite an edited role.
pub const RESTORE_ROLES: &str =
    "run helm upgrade to restore its roles (in Helm 4, with --server-side=true --force-conflicts)";

/// The reason of a condition that has nothing to report.
pub(crate) const AS_EXPECTED: Reason = Reason("AsExpected");

const BY_KIND: [(&str, &[Table]); 6] = [
    ("KafkaCluster", cluster::TABLES),
    ("KafkaTopic", topic::TABLES),
    ("KafkaUser", user::TABLES),
    ("KafkaTenant", tenant::TABLES),
    ("KafkaConnect", connect::TABLES),
    ("KafkaConnector", connector::TABLES),
];

/// The reason of a condition, an event or a finding of `kubectl ottla why`: one CamelCase word.
///
/// It can be compared with text, such as the reason in a stored condition.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize)]
pub struct Reason(&'static str);

/// A table in the manual.
#[derive(Debug, Serialize)]
pub struct Table {
    name: &'static str,
    rows: &'static [Row],
}

/// Reasons that share their meaning and advice. Both are Markdown, with links relative to `docs/operations`.
#[derive(Debug, Serialize)]
struct Row {
    entries: &'static [Entry],
    meaning: &'static str,
    advice: Option<&'static str>,
}

#[derive(Debug, Serialize)]
struct Entry {
    constant: &'static str,
    reason: Reason,
    #[serde(skip)]
    next_step: Option<NextStep>,
}

/// What to do about a reason.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Advice {
    /// Markdown, with links relative to `docs/operations`.
    pub text: &'static str,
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
    /// The value of the `reason` field.
    pub const fn as_str(self) -> &'static str {
        self.0
    }
}

impl fmt::Display for Reason {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.write_str(self.0)
    }
}

impl PartialEq<&str> for Reason {
    fn eq(&self, text: &&str) -> bool {
        self.0 == *text
    }
}

impl PartialEq<Reason> for &str {
    fn eq(&self, reason: &Reason) -> bool {
        *self == reason.0
    }
}

impl PartialEq<Reason> for String {
    fn eq(&self, reason: &Reason) -> bool {
        self == reason.0
    }
}

/// The tables of all kinds of resources, and those of events.
pub fn tables() -> impl Iterator<Item = &'static Table> {
    BY_KIND.into_iter().flat_map(|(_, tables)| tables).chain(events::TABLES)
}

/// The reasons of this kind of resource.
pub fn of_kind(kind: &str) -> impl Iterator<Item = Reason> {
    entries(kind).map(|(_, entry)| entry.reason)
}

/// The advice for a reason of this kind of resource. Reasons from a newer operator may be unknown.
pub fn advice(kind: &str, reason: &str) -> Option<Advice> {
    let (row, entry) = entries(kind).find(|(_, entry)| entry.reason == reason)?;
    Some(Advice { text: row.advice?, next_step: entry.next_step })
}

fn entries(kind: &str) -> impl Iterator<Item = (&'static Row, &'static Entry)> {
    let of_kind = BY_KIND.into_iter().filter(move |(candidate, _)| *candidate == kind);
    let rows = of_kind.flat_map(|(_, tables)| tables).flat_map(|table| table.rows);
    rows.flat_map(|row| row.entries.iter().map(move |entry| (row, entry)))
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

        for (kind, _) in BY_KIND {
            let manual = documented(&page, kind);
            let with_advice = |name| (name, advice(kind, name).expect(name).text);
            let table = BTreeSet::from_iter(of_kind(kind).map(Reason::as_str).map(with_advice));
            assert!(
                manual == table,
                "{kind}: only in conditions.md: {:#?}, only in the table: {:#?}",
                &manual - &table,
                &table - &manual
            );
        }
    }

    /// So the compiler also rejects a name that a module has twice.
    #[test]
    fn each_constant_is_named_after_its_reason() {
        for entry in tables().flat_map(|table| table.rows).flat_map(|row| row.entries) {
            let capitalized = |word: &str| word[..1].to_owned() + &word[1..].to_lowercase();
            assert_eq!(String::from_iter(entry.constant.split('_').map(capitalized)), entry.reason);
        }
    }
}
