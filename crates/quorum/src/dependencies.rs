//! Which levels of features depend on other features (KIP-1022). `kafka-storage feature-dependencies` prints
//! those of Apache Kafka.

use std::fmt;

use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata_version::MetadataVersion;

/// A feature at some level, or a higher one, needs another feature.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// Name of the feature that needs something.
    pub feature: &'static str,
    /// Lowest level of it that does.
    pub level: i16,
    /// What it needs.
    pub needs: &'static str,
    /// Lowest level of that which will do.
    pub at_least: i16,
}

/// One row for each.
pub const DEPENDENCIES: &[Dependency] = &[
    // 4.0-IV1: from there on the records of partitions have a place for eligible leader replicas.
    Dependency { feature: ELIGIBLE_LEADER_REPLICAS, level: 1, needs: MetadataVersion::FEATURE, at_least: 23 },
];

/// A dependency that is not met.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{}={wanted} needs {} or higher, not {}",
    .dependency.feature,
    Level(.dependency.needs, .dependency.at_least),
    Level(.dependency.needs, *.found)
)]
pub struct Unmet {
    /// What is not met.
    pub dependency: Dependency,
    /// Level that the feature is to have.
    pub wanted: i16,
    /// Level of the other one.
    pub found: i16,
}

/// Whether the features have what they need at these levels.
///
/// # Errors
/// The first of the [`DEPENDENCIES`] that is not met.
pub fn check(level: impl Fn(&str) -> i16) -> Result<(), Unmet> {
    unmet(DEPENDENCIES, level).next().map_or(Ok(()), Err)
}

/// As [`check`] for a change from `before` to `after`: what it raises must have what it needs, and what it
/// lowers must not be needed. A dependency that was not met before, and that the change does not touch, is no
/// reason to refuse it.
///
/// # Errors
/// As [`check`].
pub fn check_change(
    before: impl Fn(&str) -> i16,
    after: impl Fn(&str) -> i16,
    is_asked: impl Fn(&str) -> bool,
) -> Result<(), Unmet> {
    let is_concerned = |unmet: &Unmet| {
        let Dependency { feature, needs, .. } = unmet.dependency;
        is_asked(feature) || after(needs) < before(needs)
    };
    unmet(DEPENDENCIES, &after).find(is_concerned).map_or(Ok(()), Err)
}

fn unmet(rows: &[Dependency], level: impl Fn(&str) -> i16) -> impl Iterator<Item = Unmet> {
    rows.iter().filter_map(move |dependency| {
        let wanted = level(dependency.feature);
        let found = level(dependency.needs);
        let is_met = wanted < dependency.level || found >= dependency.at_least;
        (!is_met).then_some(Unmet { dependency: *dependency, wanted, found })
    })
}

/// `metadata.version=23 (4.0-IV1)`; other levels have no names.
struct Level(&'static str, i16);

impl fmt::Display for Level {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}={}", self.0, self.1)?;
        match MetadataVersion::from_level(self.1).filter(|_| self.0 == MetadataVersion::FEATURE) {
            Some(version) => write!(f, " ({version})"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    const METADATA: &str = MetadataVersion::FEATURE;

    fn at(metadata: i16, elr: i16) -> impl Fn(&str) -> i16 {
        move |name| if name == METADATA { metadata } else { elr }
    }

    #[test]
    fn what_is_not_met_is_named_with_both_levels() {
        let refused = check(at(22, 1)).expect_err("records have no place for it");
        assert_eq!(
            refused.to_string(),
            "eligible.leader.replicas.version=1 needs metadata.version=23 (4.0-IV1) or higher, not metadata.version=22 (4.0-IV0)"
        );
        assert_eq!(check(at(23, 1)), Ok(()));
        assert_eq!(check(at(22, 0)), Ok(()));
    }

    #[test]
    fn a_change_is_judged_by_what_it_touches() {
        let asked = |feature: &'static str| move |name: &str| name == feature;
        let change = |before: (i16, i16), after: (i16, i16), feature| {
            check_change(at(before.0, before.1), at(after.0, after.1), asked(feature)).is_ok()
        };
        assert!(!change((22, 0), (22, 1), ELIGIBLE_LEADER_REPLICAS), "raised too early");
        assert!(change((23, 0), (23, 1), ELIGIBLE_LEADER_REPLICAS));
        assert!(!change((23, 1), (22, 1), METADATA), "lowered while it is needed");
        assert!(change((23, 0), (22, 0), METADATA));
        assert!(change((20, 1), (21, 1), METADATA), "on the way out of a state that should not be");
        assert!(change((20, 1), (20, 0), ELIGIBLE_LEADER_REPLICAS));
    }

    /// Otherwise a cluster that follows its newest release cannot have what is offered.
    #[test]
    fn every_level_that_is_served_can_have_what_it_needs() {
        for row in DEPENDENCIES {
            let served = |name: &str, level: i16| crate::features::check(name, level).is_ok();
            assert!(served(row.needs, row.at_least), "{row:?}");
        }
    }
}
