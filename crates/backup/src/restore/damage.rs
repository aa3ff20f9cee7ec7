//! Restores a backup that has missing or corrupt packs. A *pack* is a backup object with record batches, and
//! an *extent* is one partition's part of a pack.
//!
//! A lost extent is replaced by the markers that end earlier transactions, and by an empty batch. Its offsets
//! thus look compacted, and each transaction's surviving records keep their outcome. The replacement is
//! derived only from the restore plan, so it is the same on all replicas.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::{GAP_BATCH_OFFSETS, Offset, empty_batch};
use ottla_wire::Uuid;

use super::partition::PartitionPlan;
use super::plan::RestorePlan;
use crate::audit::CONCURRENT_CHECKS;
use crate::catalog::PartitionKey;
use crate::error::BackupError;
use crate::extent::{Extent, OpenTransaction, PackId};
use crate::repository::Repository;
use crate::state::LostRange;

const RANGES_IN_MESSAGE: usize = 20;

/// Extends a corruption error with instructions for restoring without the affected records.
pub fn with_allow_damaged_hint(error: BackupError) -> BackupError {
    match error {
        BackupError::Damaged(cause) => BackupError::Damaged(format!(
            "{cause}. To restore without those records, set ottla.restore.allow.damaged=true for a cluster, \
             or pass --allow-damaged for a topic"
        )),
        other => other,
    }
}

impl PartitionPlan {
    /// The offset range of the extent that contains `offset`, clamped to the restored offsets.
    pub fn extent_offsets_at(&self, offset: Offset) -> Range<Offset> {
        let extent = self.extents_in(&(offset..Offset::MAX)).first();
        extent.map_or(offset..offset, |extent| {
            extent.offsets.start.max(self.offsets.start)..extent.offsets.end.min(self.offsets.end)
        })
    }

    /// The batches that replace the extent that contains `offset`. No batch spans `limit`, because tiered
    /// storage may already have the rest of the extent.
    pub(super) fn replacement(&self, offset: Offset, limit: Offset) -> Result<Bytes, BackupError> {
        let (earlier, rest) =
            self.extents.split_at(self.extents.partition_point(|extent| extent.offsets.end <= offset));
        let Some(lost_extent) = rest.first() else { return Ok(Bytes::new()) };
        let start = lost_extent.offsets.start;
        let added = Extent { last_epoch: lost_extent.last_epoch, ..Extent::at(start) };
        let mut filler = Self { offsets: start..start, added, ..Self::default() };

        for (open, commit) in
            earlier.last().map(|previous| ended_in(lost_extent, &previous.open)).unwrap_or_default()
        {
            filler.add_marker(open, commit, lost_extent.max_timestamp)?;
        }

        let end = lost_extent.offsets.end.min(limit).min(self.offsets.end);
        if filler.offsets.end < end {
            // Only a compacted log can overflow the offset delta, and such a log may have gaps.
            if end.0.saturating_sub(filler.offsets.end.0) >= GAP_BATCH_OFFSETS {
                filler.offsets.end = end.plus(-1);
            }
            let offsets = filler.offsets.end..end;
            filler.add_batch(empty_batch(offsets, lost_extent.last_epoch, lost_extent.max_timestamp))?;
        }
        Ok(filler.added_batches.into())
    }
}

impl RestorePlan {
    /// The known losses in the restored topics.
    pub fn losses_with_topic_ids(&self) -> Vec<(Uuid, LostRange)> {
        let with_id = |lost: &LostRange| {
            let topic = self.topics.iter().find(|topic| topic.name == lost.topic)?;
            Some((Uuid::from_bytes(topic.id), lost.clone()))
        };
        self.lost.iter().filter_map(with_id).collect()
    }

    /// The offset ranges stored in `packs`, which must be sorted.
    pub(super) fn ranges_in(&self, packs: &[PackId]) -> Vec<LostRange> {
        let mut ranges = Vec::new();
        for topic in &self.topics {
            for (key, partition) in self.partitions.range(PartitionKey::all_of(Uuid::from_bytes(topic.id))) {
                let lost_extents = partition
                    .extents
                    .iter()
                    .filter(|extent| extent.bytes > 0 && packs.binary_search(&extent.pack).is_ok());
                ranges.extend(lost_extents.map(|extent| LostRange {
                    topic: topic.name.clone(),
                    partition: key.index,
                    offsets: partition.extent_offsets_at(extent.offsets.start),
                }));
            }
        }

        LostRange::merged(ranges)
    }
}

impl Repository {
    /// Checks a sample of the plan's packs with one round of requests, because clients are waiting. This
    /// detects an incomplete bucket copy or a lifecycle rule. The download detects any other damage.
    pub(crate) async fn spot_check(
        &self,
        plan: &mut RestorePlan,
        allows_damaged: bool,
    ) -> Result<(), BackupError> {
        let packs = plan.packs();
        let stride = packs.len().div_ceil(CONCURRENT_CHECKS).max(1);
        let sample: Vec<_> = packs.into_iter().step_by(stride).collect();
        let missing = self.find_missing(&sample).await?;
        if !allows_damaged {
            return self.fail_if_missing(plan, &missing);
        }

        let lost = plan.ranges_in(&missing);
        plan.lost.extend(lost);
        Ok(())
    }

    /// All of the plan's packs that do not exist, in ascending order.
    pub(super) async fn missing_packs_of(&self, plan: &RestorePlan) -> Result<Vec<PackId>, BackupError> {
        let packs: Vec<_> = plan.packs().into_iter().collect();
        let (_, missing) = self.find_unlisted(&packs, usize::MAX).await?;
        Ok(missing)
    }

    fn fail_if_missing(&self, plan: &RestorePlan, missing: &[PackId]) -> Result<(), BackupError> {
        let Some(first) = missing.first().map(|pack| self.pack_key(*pack)) else { return Ok(()) };
        Err(report_losses(&format!("{first} is missing"), &plan.ranges_in(missing)))
    }
}

pub(super) fn report_losses(cause: &str, lost: &[LostRange]) -> BackupError {
    let mut names: Vec<_> = lost.iter().take(RANGES_IN_MESSAGE).map(ToString::to_string).collect();
    if lost.len() > RANGES_IN_MESSAGE {
        names.push(format!("and {} more", lost.len() - RANGES_IN_MESSAGE));
    }
    with_allow_damaged_hint(BackupError::Damaged(format!(
        "{cause}. Damaged partitions: {}",
        names.join(", ")
    )))
}

/// Returns the `transactions` that end in the extent, and whether each commits.
///
/// Aborts come first, in their original order, so that no abort marker moves to a higher offset. A consumer
/// could mistake a moved marker for the end of the producer's next aborted transaction, and deliver that
/// transaction's records.
fn ended_in(extent: &Extent, transactions: &[OpenTransaction]) -> Vec<(OpenTransaction, bool)> {
    let mut ended = Vec::new();
    for transaction in transactions {
        let is_same = |producer_id: i64, first: Offset| {
            producer_id == transaction.producer_id && first < extent.offsets.start
        };
        if !extent.open.iter().any(|other| is_same(other.producer_id, other.first)) {
            let abort = extent.aborted.iter().find(|range| is_same(range.producer_id, range.first));
            ended.push((*transaction, abort.map(|range| range.marker)));
        }
    }

    ended.sort_by_key(|(_, abort)| abort.unwrap_or(Offset::MAX));
    ended.into_iter().map(|(transaction, abort)| (transaction, abort.is_none())).collect()
}
