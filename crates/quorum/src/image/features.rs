//! Finalized features.

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::records::metadata::FeatureLevelRecord;

use crate::features::{ELIGIBLE_LEADER_REPLICAS, FeatureError, KRaftVersion, check};
use crate::metadata_version::MetadataVersion;
use crate::record::MetadataRecord;

/// Finalized features and their levels. Features at level 0 are omitted.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct FeaturesImage {
    /// Level of `kraft.version`. It comes from control records, so it is not in `levels`.
    pub kraft_version: KRaftVersion,
    /// Levels by feature name as stored in the log, including `metadata.version`.
    pub levels: BTreeMap<Str, i16>,
}

impl FeaturesImage {
    /// The finalized `metadata.version`, if it is set and supported.
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.levels.get(MetadataVersion::FEATURE).and_then(|level| MetadataVersion::from_level(*level))
    }

    /// The finalized level of a feature, or 0 if it is not finalized.
    pub fn level(&self, name: &str) -> i16 {
        if name == KRaftVersion::FEATURE {
            return self.kraft_version.level();
        }
        self.levels.get(name).copied().unwrap_or(0)
    }

    /// Whether eligible leader replicas are tracked (KIP-966). This requires the feature, and a
    /// `metadata.version` whose records have the ELR fields.
    pub fn is_elr_enabled(&self) -> bool {
        let has_elr_fields =
            self.metadata_version().is_none_or(MetadataVersion::has_eligible_leader_replicas);
        has_elr_fields && self.level(ELIGIBLE_LEADER_REPLICAS) > 0
    }

    /// Checks that this release supports every finalized feature level.
    ///
    /// # Errors
    /// Reports the first unsupported feature level.
    pub fn check_supported(&self) -> Result<(), FeatureError> {
        self.levels.iter().try_for_each(|(name, level)| check(name, *level))
    }

    pub(super) fn apply(&mut self, record: &FeatureLevelRecord) {
        if record.feature_level == 0 {
            self.levels.remove(&record.name);
        } else {
            self.levels.insert(record.name.clone(), record.feature_level);
        }
    }

    /// `metadata.version` is written first, because it determines how the other records are read.
    pub(super) fn write(&self, records: &mut Vec<MetadataRecord>) {
        let (first, rest): (Vec<_>, Vec<_>) =
            self.levels.iter().partition(|(name, _)| &***name == MetadataVersion::FEATURE);
        records.extend(first.into_iter().chain(rest).map(|(name, level)| {
            MetadataRecord::FeatureLevel(FeatureLevelRecord {
                name: name.clone(),
                feature_level: *level,
                ..Default::default()
            })
        }));
    }
}
