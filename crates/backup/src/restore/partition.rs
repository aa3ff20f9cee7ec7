//! The restore plan of one partition. An *extent* is one partition's consecutive batches in a backup object.

use std::ops::Range;

use ottla_common::transaction::Marker;
use ottla_log::{AbortedTxn, Offset, TimestampMs};
use ottla_wire::batch::{Batch, patch_base_offset, patch_leader_epoch};
use serde::{Deserialize, Serialize};

use crate::catalog::{Catalog, PartitionKey};
use crate::error::BackupError;
use crate::extent::{Extent, OpenTransaction, total_bytes};

/// The records of one restored partition. No transaction is open at its end.
#[derive(Debug, Clone, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PartitionPlan {
    /// The log start offset and the log end offset.
    pub offsets: Range<Offset>,
    pub(crate) extents: Vec<Extent>,
    /// Describes `added_batches`: batches that the restore generates and appends after the extents.
    pub(crate) added: Extent,
    pub(crate) added_batches: Vec<u8>,
}

impl PartitionPlan {
    /// Plans a partition as of a restore point, with a marker for each open transaction.
    pub(super) fn of(catalog: &Catalog, key: PartitionKey) -> Result<Self, BackupError> {
        let stored = catalog.partitions.get(&key).cloned().unwrap_or_default();
        let added = stored.extents.last().map_or_else(|| Extent::at(stored.start), Extent::next_empty);
        let mut plan =
            Self { offsets: stored.offsets(), extents: stored.extents, added, added_batches: Vec::new() };

        for transaction in plan.added.open.clone() {
            let commit = catalog.header.committing.contains(&(key, transaction.producer_id));
            plan.add_marker(transaction, commit, catalog.id().time)?;
        }
        Ok(plan)
    }

    /// The records below `end` in a restored cluster's own backup, if it has all of them. They stand in for
    /// those of the backup that was restored. The last extent can continue beyond `end`.
    pub fn restored_part(catalog: &Catalog, key: PartitionKey, end: Offset) -> Option<Self> {
        let stored = catalog.partitions.get(&key).filter(|it| it.start < end && end <= it.offsets().end)?;
        let extents =
            stored.extents.iter().take_while(|extent| extent.offsets.start < end).cloned().collect();
        Some(Self { offsets: stored.start..end, extents, added: Extent::at(end), added_batches: Vec::new() })
    }

    /// Whether compaction has removed any records.
    pub fn is_compacted(&self) -> bool {
        self.extents.iter().any(|extent| extent.is_compacted)
    }

    pub(super) fn add_marker(
        &mut self,
        transaction: OpenTransaction,
        commit: bool,
        time: TimestampMs,
    ) -> Result<(), BackupError> {
        let OpenTransaction { producer_id, producer_epoch, .. } = transaction;
        let marker =
            Marker { producer_id, producer_epoch, coordinator_epoch: 0, commit, transaction_version: 0 };
        self.add_batch(marker.batch(time).into())
    }

    pub(super) fn add_batch(&mut self, mut batch: Vec<u8>) -> Result<(), BackupError> {
        patch_base_offset(&mut batch, self.offsets.end.0).map_err(BackupError::damaged)?;
        patch_leader_epoch(&mut batch, self.added.last_epoch.0).map_err(BackupError::damaged)?;
        self.added_batches.extend_from_slice(&batch);
        self.added.push(&Batch::parse(&batch.into()).map_err(BackupError::damaged)?);
        self.offsets.end = self.added.offsets.end;
        Ok(())
    }

    /// The extents with offsets in this range.
    pub(crate) fn extents_in(&self, range: &Range<Offset>) -> &[Extent] {
        let first = self.extents.partition_point(|extent| extent.offsets.end <= range.start);
        let last = self.extents.partition_point(|extent| extent.offsets.start < range.end);
        self.extents.get(first..last).filter(|_| !range.is_empty()).unwrap_or_default()
    }

    /// The bytes to download for this range.
    pub fn bytes_in(&self, range: &Range<Offset>) -> u64 {
        total_bytes(self.extents_in(range))
    }

    /// The aborted transactions with records in this range.
    pub(super) fn aborted(&self, range: &Range<Offset>) -> Vec<AbortedTxn> {
        let mut transactions = Vec::new();
        for extent in self.extents_in(&(range.start..Offset::MAX)).iter().chain([&self.added]) {
            let overlapping = extent
                .aborted
                .iter()
                .filter(|aborted| aborted.marker >= range.start && aborted.first < range.end);
            transactions.extend(overlapping.map(|aborted| AbortedTxn {
                producer_id: aborted.producer_id,
                first_offset: aborted.first,
                last_offset: aborted.marker,
                last_stable_offset: aborted.first,
            }));

            if extent.offsets.end >= range.end && extent.open.iter().all(|open| open.first >= range.end) {
                break;
            }
        }

        transactions
    }
}
