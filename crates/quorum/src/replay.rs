//! Applies log batches to a metadata image, including control records and metadata transactions (KIP-868).
//!
//! The records between `BeginTransaction` and `EndTransaction` take effect only at the end. Until then they
//! are applied to a separate image, which an abort discards.

use ottla_wire::batch::{Batch, BatchError, Compression};

use crate::control::ControlRecord;
use crate::failed_leaders::RestartedLeaders;
use crate::features::KRaftVersion;
use crate::image::{ApplyError, LeaderRecoveryState, MetadataImage, Provenance};
use crate::record::{MetadataRecord, RecordError, VersionedRecord};
use crate::voters::VoterSet;

/// A batch of the metadata log that cannot be applied.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReplayError {
    /// The batch is corrupt.
    #[error("offset {offset}: {cause}")]
    Batch {
        /// Offset of the batch.
        offset: i64,
        /// The underlying error.
        cause: BatchError,
    },
    /// Metadata batches are never compressed.
    #[error(
        "offset {offset}: metadata batch is compressed with {}, but only uncompressed metadata is \
         supported",
        compression.name()
    )]
    Compressed {
        /// Offset of the batch.
        offset: i64,
        /// The codec.
        compression: Compression,
    },
    /// A record cannot be read.
    #[error("offset {offset}: {cause}")]
    Record {
        /// Offset of the record.
        offset: i64,
        /// The underlying error.
        cause: RecordError,
    },
    /// A record without a value.
    #[error("offset {0}: invalid metadata record without a value")]
    NoValue(i64),
    /// A record is inconsistent with the image.
    #[error("offset {offset}: {cause}")]
    Apply {
        /// Offset of the record.
        offset: i64,
        /// The underlying error.
        cause: ApplyError,
    },
    /// A `BeginTransaction` inside a transaction, or an end or abort marker outside one.
    #[error("offset {offset}: unexpected {marker} {place} a transaction")]
    Transaction {
        /// Offset of the record.
        offset: i64,
        /// Type of the record.
        marker: &'static str,
        /// `inside` or `outside of`.
        place: &'static str,
    },
    /// An unsupported level of `kraft.version`.
    #[error(
        "offset {offset}: feature kraft.version is finalized at level {level}; this broker supports levels 0 \
         to 1"
    )]
    KRaftVersion {
        /// Offset of the record.
        offset: i64,
        /// The level.
        level: i16,
    },
}

/// An open metadata transaction.
#[derive(Clone, Debug)]
struct Transaction {
    start_offset: i64,
    image: MetadataImage,
}

/// Builds a metadata image by applying the log in order.
#[derive(Clone, Debug)]
pub struct Replay {
    image: MetadataImage,
    transaction: Option<Transaction>,
    voters: Option<VoterSet>,
    restarted_leaders: RestartedLeaders,
    unclean_elections: u64,
    last: Provenance,
}

impl Replay {
    /// Starts from `image`, at the log position given by its provenance.
    pub fn new(image: MetadataImage, voters: Option<VoterSet>) -> Self {
        Self {
            last: image.provenance,
            image,
            transaction: None,
            voters,
            restarted_leaders: RestartedLeaders::default(),
            unclean_elections: 0,
        }
    }

    /// The image, excluding the changes of an open transaction.
    pub fn image(&self) -> &MetadataImage {
        &self.image
    }

    /// The voter set from the log, if there is one.
    pub fn voters(&self) -> Option<&VoterSet> {
        self.voters.as_ref()
    }

    /// The brokers that failed while leading partitions and have since restarted.
    pub fn restarted_leaders(&self) -> &RestartedLeaders {
        &self.restarted_leaders
    }

    /// The unclean leader elections among the replayed records.
    pub(crate) fn unclean_elections(&self) -> u64 {
        self.unclean_elections
    }

    /// Sets the voter set that was just appended, which implies `kraft.version` 1.
    pub(crate) fn set_voters(&mut self, voters: VoterSet) {
        self.voters = Some(voters);
        self.set_kraft_version(KRaftVersion::Dynamic);
    }

    fn set_kraft_version(&mut self, version: KRaftVersion) {
        self.image.set_kraft_version(version);
        if let Some(transaction) = &mut self.transaction {
            transaction.image.set_kraft_version(version);
        }
    }

    /// Offset of the open transaction's `BeginTransaction` record.
    pub fn open_transaction(&self) -> Option<i64> {
        self.transaction.as_ref().map(|transaction| transaction.start_offset)
    }

    /// The position of the last replayed record, even if it is in an open transaction.
    pub fn last_position(&self) -> Provenance {
        self.last
    }

    /// Applies a batch.
    ///
    /// # Errors
    /// See [`ReplayError`]. The replay must not be used afterward.
    pub fn apply_batch(&mut self, batch: &Batch) -> Result<(), ReplayError> {
        let header = &batch.header;
        let offset = header.base_offset;
        let batch_error = |cause| ReplayError::Batch { offset, cause };
        let compression = header.compression().map_err(batch_error)?;
        if compression != Compression::None {
            return Err(ReplayError::Compressed { offset, compression });
        }

        for record in batch.records().map_err(batch_error)? {
            let record = record.map_err(batch_error)?;
            let offset = record.offset;
            let record_error = |cause| ReplayError::Record { offset, cause };
            if header.is_control() {
                let control =
                    ControlRecord::decode(record.key.as_ref(), record.value).map_err(record_error)?;
                self.apply_control_record(offset, &control)?;
            } else {
                let value = record.value.ok_or(ReplayError::NoValue(offset))?;
                let record = VersionedRecord::decode(value).map_err(record_error)?.record;
                self.apply_record(offset, &record)?;
            }
        }

        self.advance(Provenance {
            offset: header.last_offset(),
            epoch: header.partition_leader_epoch,
            timestamp: header.max_timestamp,
        });
        Ok(())
    }

    /// Applies the record at `offset`.
    ///
    /// # Errors
    /// The record is inconsistent with the image or with the transaction state.
    pub fn apply_record(&mut self, offset: i64, record: &MetadataRecord) -> Result<(), ReplayError> {
        let misplaced = |place| ReplayError::Transaction { offset, marker: record.name(), place };
        match record {
            MetadataRecord::BeginTransaction(_) => {
                if self.transaction.is_some() {
                    return Err(misplaced("inside"));
                }

                self.transaction = Some(Transaction { start_offset: offset, image: self.image.clone() });
                // A snapshot may only include the records before the transaction.
                self.image.provenance.offset = self.image.provenance.offset.max(offset - 1);
            }
            MetadataRecord::EndTransaction(_) => {
                let transaction = self.transaction.take().ok_or_else(|| misplaced("outside of"))?;
                self.image = transaction.image;
            }
            MetadataRecord::AbortTransaction(_) => {
                self.transaction.take().ok_or_else(|| misplaced("outside of"))?;
            }
            record => {
                let image =
                    self.transaction.as_mut().map_or(&mut self.image, |transaction| &mut transaction.image);
                self.unclean_elections += u64::from(is_unclean_election(record, image));
                let applied = self.restarted_leaders.apply(record, image);
                applied.map_err(|cause| ReplayError::Apply { offset, cause })?;
            }
        }
        Ok(())
    }

    /// Marks the end of a batch. The image's provenance also advances, unless a transaction is open.
    pub fn advance(&mut self, to: Provenance) {
        self.last = to;
        self.restarted_leaders.end_batch(to.timestamp);
        if self.transaction.is_none() {
            self.image.provenance = to;
        }
    }

    fn apply_control_record(&mut self, offset: i64, record: &ControlRecord) -> Result<(), ReplayError> {
        match record {
            ControlRecord::KRaftVersion(record) => {
                let level = record.kraft_version;
                let version =
                    KRaftVersion::from_level(level).ok_or(ReplayError::KRaftVersion { offset, level })?;
                self.set_kraft_version(version);
            }
            ControlRecord::Voters(record) => self.voters = Some(VoterSet::from_record(record)),
            _ => {}
        }
        Ok(())
    }
}

/// Whether `record`, which `image` does not include yet, elects a leader that may lack acknowledged records.
fn is_unclean_election(record: &MetadataRecord, image: &MetadataImage) -> bool {
    let MetadataRecord::PartitionChange(change) = record else { return false };
    if change.leader < 0 {
        return false;
    }

    let topic = image.topics.by_id(&change.topic_id);
    let Some(partition) = topic.and_then(|topic| topic.partitions.get(&change.partition_id)) else {
        return false;
    };
    // With ELR, a sole replica returns from every crash as an unclean leader, but no other had more records.
    if partition.replicas == [change.leader] {
        return false;
    }

    // The record omits the state if the previous unclean leader failed before it had recovered.
    change.leader_recovery_state == LeaderRecoveryState::Recovering.value()
        || (partition.leader_recovery_state == LeaderRecoveryState::Recovering
            && !partition.isr.contains(&change.leader)
            && !partition.elr.contains(&change.leader))
}
