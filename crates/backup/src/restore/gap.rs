//! The gap in the offsets between restored records and new ones. Without it, new records would get the
//! offsets of lost ones, and a consumer that stores its own position would skip them.
//!
//! The gap consists of empty batches, so that the log has no hole that looks like a lost segment. It ends
//! with a transaction marker, because some clients do not advance past a response without any record.

use std::collections::BTreeMap;
use std::ops::Range;

use ottla_log::{GAP_BATCH_OFFSETS, LeaderEpoch, Offset, TimestampMs, empty_batch};

use super::end::BackupEnd;
use super::groups::GroupOffset;
use super::partition::PartitionPlan;
use crate::catalog::{PartitionKey, TopicEntry};
use crate::error::BackupError;
use crate::extent::OpenTransaction;
use crate::metadata::is_group_topic;

/// Above every ID that a producer gets, and exact in JavaScript.
const MARKER_PRODUCER_ID: i64 = (1 << 53) - 1;
/// Limits the margin for unknown writes, which the gaps of earlier restores would otherwise double each time.
const MAX_MARGIN_BATCHES: i64 = 16;
/// Each batch is a segment. This also bounds what a forged catalog can allocate.
const MAX_BATCHES: i64 = 256;

/// The gaps of a restore. Each starts where the backup's records end.
#[derive(Default)]
pub(super) struct OffsetGaps(BTreeMap<PartitionKey, Range<Offset>>);

impl OffsetGaps {
    /// Appends a gap to each of a topic's partitions, unless no record can have been lost.
    pub(super) fn add(
        &mut self,
        (name, topic): (&str, &TopicEntry),
        partitions: &mut [PartitionPlan],
        end: &BackupEnd,
    ) -> Result<(), BackupError> {
        if end.is_reached || is_group_topic(name) || is_changelog(name, topic) {
            return Ok(());
        }

        for (index, partition) in (0..).zip(partitions) {
            let start = partition.added.offsets.start;
            partition.add_gap(end.end_offset(name, index))?;
            self.0.insert(topic.key(index), start..partition.offsets.end);
        }
        Ok(())
    }

    /// Moves a group that has read all restored records to the end of the gap, so that it shows no lag.
    pub(super) fn skip(&self, committed: &mut GroupOffset) {
        if let Some(gap) =
            self.0.get(&committed.partition).filter(|gap| gap.contains(&Offset(committed.offset)))
        {
            committed.offset = gap.end.0;
            committed.leader_epoch = LeaderEpoch::NONE.0;
        }
    }
}

/// Kafka Streams discards a state store whose position is beyond the end of its changelog. With a gap, it
/// would keep the state that the lost records have produced.
fn is_changelog(name: &str, topic: &TopicEntry) -> bool {
    name.ends_with("-changelog")
        && topic.configs.get("cleanup.policy").is_some_and(|policy| policy.contains("compact"))
}

impl PartitionPlan {
    /// `known_end` is the highest offset that the backup has seen. The cluster may have outlived its backup,
    /// so the margin beyond that is as many offsets as the partition retains, and at least one batch.
    fn add_gap(&mut self, known_end: Offset) -> Result<(), BackupError> {
        let retained = self.offsets.end.0.saturating_sub(self.offsets.start.0);
        let margin = (retained / GAP_BATCH_OFFSETS).clamp(1, MAX_MARGIN_BATCHES);
        let lost = known_end.0.saturating_sub(self.offsets.end.0).max(0);
        let batches = margin + lost / GAP_BATCH_OFFSETS + i64::from(lost % GAP_BATCH_OFFSETS > 0);

        if self.offsets.end.0.checked_add((MAX_BATCHES + 1) * GAP_BATCH_OFFSETS).is_none() {
            return Err(BackupError::damaged("a partition ends at the highest possible offset"));
        }

        // Without timestamps, the gap changes no search by time.
        self.added.last_epoch = self.added.last_epoch.max(LeaderEpoch(0));
        for _ in 0..batches.min(MAX_BATCHES) {
            let offsets = self.offsets.end..self.offsets.end.plus(GAP_BATCH_OFFSETS);
            self.add_batch(empty_batch(offsets, self.added.last_epoch, TimestampMs::NONE))?;
        }

        let first = self.offsets.end;
        let transaction = OpenTransaction { producer_id: MARKER_PRODUCER_ID, producer_epoch: 0, first };
        self.add_marker(transaction, true, TimestampMs::NONE)
    }
}
