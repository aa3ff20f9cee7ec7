//! The features and levels that this broker supports, and the check that rejects a directory with others.

use crate::metadata_version::MetadataVersion;

/// The level of `kraft.version`: static voters (0) or a voter set in the log (1, KIP-853).
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash)]
pub enum KRaftVersion {
    /// The voters come from the configuration, not from the log.
    #[default]
    Static,
    /// The log stores the voters, with their directory IDs and endpoints.
    Dynamic,
}

impl KRaftVersion {
    /// Name of the feature.
    pub const FEATURE: &'static str = "kraft.version";

    /// Returns `None` if the level is unsupported.
    pub fn from_level(level: i16) -> Option<Self> {
        match level {
            0 => Some(Self::Static),
            1 => Some(Self::Dynamic),
            _ => None,
        }
    }

    /// The numeric level stored in records.
    pub fn level(self) -> i16 {
        match self {
            Self::Static => 0,
            Self::Dynamic => 1,
        }
    }
}

/// A feature and its supported range of levels.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct SupportedFeature {
    /// Kafka's name of the feature.
    pub name: &'static str,
    /// Lowest supported level.
    pub min: i16,
    /// Highest supported level.
    pub max: i16,
}

/// Level 1 makes the controller track eligible leader replicas (KIP-966).
pub const ELIGIBLE_LEADER_REPLICAS: &str = "eligible.leader.replicas.version";

/// Level 1 enables the consumer group protocol (KIP-848).
pub const GROUP_VERSION: &str = "group.version";

/// Level 1 enables share groups (KIP-932), and level 2 their dead-letter queues (KIP-1191).
pub const SHARE_VERSION: &str = "share.version";
/// Level 1 enables streams groups (KIP-1071).
pub const STREAMS_VERSION: &str = "streams.version";
/// Level 1 adds tagged fields to transaction records. Level 2 bumps the producer epoch at the end of every
/// transaction (KIP-890).
pub const TRANSACTION_VERSION: &str = "transaction.version";

/// Every feature of Kafka 4.4, with the levels that this broker supports.
pub const SUPPORTED: &[SupportedFeature] = &[
    SupportedFeature { name: ELIGIBLE_LEADER_REPLICAS, min: 0, max: 1 },
    SupportedFeature { name: GROUP_VERSION, min: 0, max: 1 },
    SupportedFeature { name: KRaftVersion::FEATURE, min: 0, max: 1 },
    SupportedFeature {
        name: MetadataVersion::FEATURE,
        min: MetadataVersion::MINIMUM.level(),
        max: MetadataVersion::LATEST.level(),
    },
    SupportedFeature { name: SHARE_VERSION, min: 0, max: 2 },
    SupportedFeature { name: STREAMS_VERSION, min: 0, max: 1 },
    SupportedFeature { name: TRANSACTION_VERSION, min: 0, max: 2 },
];

/// A finalized feature or level that this broker does not support.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum FeatureError {
    /// The feature is known, but the level is unsupported.
    #[error(
        "feature {name} is finalized at level {level}; this broker supports levels {min} to {max}. Run a \
         release that supports the cluster's level"
    )]
    Level {
        /// Name of the feature.
        name: String,
        /// The finalized level.
        level: i16,
        /// Lowest supported level.
        min: i16,
        /// Highest supported level.
        max: i16,
    },
    /// The feature is unknown to this release.
    #[error(
        "feature {name} is finalized at level {level}; this broker does not know it and supports only \
         level 0. Run a release that supports the feature"
    )]
    Unknown {
        /// Name of the feature.
        name: String,
        /// The finalized level.
        level: i16,
    },
}

/// Checks that a feature can be finalized at `level`.
///
/// # Errors
/// The level is outside the supported range. An unknown feature supports only level 0.
pub fn check(name: &str, level: i16) -> Result<(), FeatureError> {
    match SUPPORTED.iter().find(|feature| feature.name == name) {
        Some(feature) if (feature.min..=feature.max).contains(&level) => Ok(()),
        Some(feature) => {
            Err(FeatureError::Level { name: name.to_owned(), level, min: feature.min, max: feature.max })
        }
        None if level == 0 => Ok(()),
        None => Err(FeatureError::Unknown { name: name.to_owned(), level }),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn accepts_supported_levels() {
        for (name, level) in [
            ("metadata.version", 7),
            ("metadata.version", 30),
            ("kraft.version", 1),
            ("group.version", 0),
            ("a.future.feature", 0),
        ] {
            assert_eq!(check(name, level), Ok(()), "{name}={level}");
        }
    }

    #[test]
    fn errors_report_the_feature_level_and_range() {
        let error_for = |name, level| check(name, level).expect_err("unsupported").to_string();
        assert_eq!(
            error_for("transaction.version", 3),
            "feature transaction.version is finalized at level 3; this broker supports levels 0 to 2. \
             Run a release that supports the cluster's level"
        );
        assert_eq!(
            error_for("metadata.version", 34),
            "feature metadata.version is finalized at level 34; this broker supports levels 7 to 33. \
             Run a release that supports the cluster's level"
        );
        assert!(error_for("a.future.feature", 1).contains("a.future.feature"));
    }
}
