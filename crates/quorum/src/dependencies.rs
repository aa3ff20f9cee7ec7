//! Dependencies between feature levels (KIP-1022). Apache Kafka lists its own with `kafka-storage
//! feature-dependencies`.

use std::fmt;

use crate::features::ELIGIBLE_LEADER_REPLICAS;
use crate::metadata_version::MetadataVersion;

/// From a certain level on, one feature requires a minimum level of another.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Dependency {
    /// Name of the dependent feature.
    pub feature: &'static str,
    /// Lowest level of `feature` that has this dependency.
    pub level: i16,
    /// Name of the required feature.
    pub needs: &'static str,
    /// Minimum level of the required feature.
    pub required_level: i16,
}

/// All known feature dependencies.
pub const DEPENDENCIES: &[Dependency] = &[
    // 4.0-IV1 adds the fields for eligible leader replicas to partition records.
    Dependency {
        feature: ELIGIBLE_LEADER_REPLICAS,
        level: 1,
        needs: MetadataVersion::FEATURE,
        required_level: 23,
    },
];

/// A dependency that is not met.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
#[error(
    "{}={wanted} needs {} or higher, not {}",
    .dependency.feature,
    Level(.dependency.needs, .dependency.required_level),
    Level(.dependency.needs, *.found)
)]
pub struct UnmetDependency {
    /// The violated dependency.
    pub dependency: Dependency,
    /// Requested level of the dependent feature.
    pub wanted: i16,
    /// Actual level of the required feature.
    pub found: i16,
}

/// Checks that the given feature levels satisfy all dependencies.
///
/// # Errors
/// The first of the [`DEPENDENCIES`] that is not met.
pub fn check(level: impl Fn(&str) -> i16) -> Result<(), UnmetDependency> {
    unmet(DEPENDENCIES, level).next().map_or(Ok(()), Err)
}

/// Like [`check`], but for a change from `before` to `after`. The dependencies of a requested feature must be
/// met, and a downgrade must not break another feature's dependency. An existing violation that the change
/// does not affect is ignored.
///
/// # Errors
/// See [`check`].
pub fn check_change(
    before: impl Fn(&str) -> i16,
    after: impl Fn(&str) -> i16,
    is_requested: impl Fn(&str) -> bool,
) -> Result<(), UnmetDependency> {
    let is_affected = |unmet: &UnmetDependency| {
        let Dependency { feature, needs, .. } = unmet.dependency;
        is_requested(feature) || after(needs) < before(needs)
    };
    unmet(DEPENDENCIES, &after).find(is_affected).map_or(Ok(()), Err)
}

fn unmet(rows: &[Dependency], level: impl Fn(&str) -> i16) -> impl Iterator<Item = UnmetDependency> {
    rows.iter().filter_map(move |dependency| {
        let requested_level = level(dependency.feature);
        let actual_level = level(dependency.needs);
        let is_met = requested_level < dependency.level || actual_level >= dependency.required_level;
        (!is_met).then_some(UnmetDependency {
            dependency: *dependency,
            wanted: requested_level,
            found: actual_level,
        })
    })
}

/// Displays as `metadata.version=23 (4.0-IV1)`. The levels of other features have no names.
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
    fn an_unmet_dependency_reports_both_levels() {
        let error = check(at(22, 1)).expect_err("level 22 has no ELR fields");
        assert_eq!(
            error.to_string(),
            "eligible.leader.replicas.version=1 needs metadata.version=23 (4.0-IV1) or higher, not metadata.version=22 (4.0-IV0)"
        );
        assert_eq!(check(at(23, 1)), Ok(()));
        assert_eq!(check(at(22, 0)), Ok(()));
    }

    #[test]
    fn a_change_is_validated_only_against_affected_dependencies() {
        let requested = |feature: &'static str| move |name: &str| name == feature;
        let change = |before: (i16, i16), after: (i16, i16), feature| {
            check_change(at(before.0, before.1), at(after.0, after.1), requested(feature)).is_ok()
        };

        assert!(!change((22, 0), (22, 1), ELIGIBLE_LEADER_REPLICAS), "raised too early");
        assert!(change((23, 0), (23, 1), ELIGIBLE_LEADER_REPLICAS));
        assert!(!change((23, 1), (22, 1), METADATA), "lowered while it is needed");
        assert!(change((23, 0), (22, 0), METADATA));
        assert!(change((20, 1), (21, 1), METADATA), "an existing violation does not block upgrades");
        assert!(change((20, 1), (20, 0), ELIGIBLE_LEADER_REPLICAS));
    }

    /// Otherwise even a cluster on the latest release could not enable an advertised feature.
    #[test]
    fn every_required_level_is_supported() {
        for row in DEPENDENCIES {
            let is_supported = |name: &str, level: i16| crate::features::check(name, level).is_ok();
            assert!(is_supported(row.needs, row.required_level), "{row:?}");
        }
    }
}
