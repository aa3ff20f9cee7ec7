//! Tracks the voter set and `kraft.version` through the log. A voter set takes effect as soon as it is
//! appended, and is reverted if its record is truncated (KIP-853).

use std::collections::BTreeMap;

use ottla_wire::batch::Batch;

use crate::control::ControlRecord;
use crate::features::KRaftVersion;
use crate::replay::ReplayError;
use crate::snapshot::control_records;
use crate::voters::VoterSet;

/// The voter sets and `kraft.version` levels in the log, by offset.
#[derive(Clone, Debug, Default)]
pub struct VoterHistory {
    /// From the newest snapshot.
    base: (Option<VoterSet>, KRaftVersion),
    voters: BTreeMap<i64, VoterSet>,
    versions: BTreeMap<i64, KRaftVersion>,
}

impl VoterHistory {
    /// Starts from the voters and version of a snapshot.
    pub fn new(voters: Option<VoterSet>, version: KRaftVersion) -> Self {
        Self { base: (voters, version), ..Self::default() }
    }

    /// Applies a batch of the log. Returns whether the history changed.
    ///
    /// # Errors
    /// The batch is corrupt, or sets an unsupported `kraft.version`.
    pub fn apply_batch(&mut self, batch: &Batch) -> Result<bool, ReplayError> {
        let mut changed = false;
        for (offset, record) in (batch.header.base_offset..).zip(control_records(batch)?) {
            changed |= self.apply_record(offset, &record)?;
        }
        Ok(changed)
    }

    fn apply_record(&mut self, offset: i64, record: &ControlRecord) -> Result<bool, ReplayError> {
        match record {
            ControlRecord::KRaftVersion(record) => {
                let level = record.kraft_version;
                let version =
                    KRaftVersion::from_level(level).ok_or(ReplayError::KRaftVersion { offset, level })?;
                self.versions.insert(offset, version);
            }
            ControlRecord::Voters(record) => {
                self.voters.insert(offset, VoterSet::from_record(record));
            }
            _ => return Ok(false),
        }
        Ok(true)
    }

    /// Removes the entries at and after `offset`. Returns whether there were any.
    pub fn truncate(&mut self, offset: i64) -> bool {
        let voters = self.voters.split_off(&offset);
        let versions = self.versions.split_off(&offset);
        !voters.is_empty() || !versions.is_empty()
    }

    /// The newest voters, if they are dynamic.
    pub fn voters(&self) -> Option<&VoterSet> {
        self.voters.last_key_value().map(|(_, voters)| voters).or(self.base.0.as_ref())
    }

    /// The latest `kraft.version`.
    pub fn version(&self) -> KRaftVersion {
        self.versions.last_key_value().map_or(self.base.1, |(_, version)| *version)
    }

    /// Whether the voter set comes from a log record rather than a snapshot.
    pub fn is_in_log(&self) -> bool {
        !self.voters.is_empty()
    }
}
