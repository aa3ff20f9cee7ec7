//! Decides what to upload for one partition. Pure.

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::{LeaderEpoch, Offset};

use super::environment::BackupSettings;
use crate::catalog::{Catalog, PartitionBackup};
use crate::error::BackupError;
use crate::extent::{Extent, PackId, total_bytes};
use crate::protocol::{EpochHistory, PartitionSample};
use crate::upload::{LogRange, UploadWork};

/// The most extents of one partition that are uploaded again for one point.
const REPAIRS_PER_POINT: usize = 32;

/// A new copy of a log. It replaces the old extents as a whole, because a compacted part could lack the
/// tombstone or the marker for an older record. Only a point that is sampled after the copy may use it,
/// because the cleaner removes records on the strength of later ones.
pub(super) struct PendingBase {
    pub(super) epoch: LeaderEpoch,
    pub(super) end: Offset,
    pub(super) cleanings: Option<u64>,
    pub(super) extents: Vec<Extent>,
    /// What is wrong with the extents that it replaces.
    pub(super) repairs: Option<BackupError>,
}

impl PendingBase {
    pub(super) fn new(epoch: LeaderEpoch, end: Offset) -> Self {
        Self { epoch, end, cleanings: None, extents: Vec::new(), repairs: None }
    }

    pub(super) fn is_uploaded(&self) -> bool {
        self.extents.last().is_some_and(|extent| extent.offsets.end >= self.end)
    }

    pub(super) fn next_work(&self, start: Offset) -> UploadWork {
        UploadWork::Base(range_after(&self.extents, start, self.end), self.cleanings)
    }
}

/// The range that continues `extents`, or that begins at the log start offset if there are none.
pub(super) fn range_after(extents: &[Extent], start: Offset, end: Offset) -> LogRange {
    let from = extents.last().map_or_else(|| Extent::at(start), Extent::successor);
    LogRange { from, is_log_start: extents.is_empty(), end }
}

/// How many extents a new leader's log has. All replicas have those below `restored_end`.
pub(super) fn common_extents(
    extents: &[Extent],
    epochs: &EpochHistory,
    end: Offset,
    restored_end: Option<Offset>,
) -> usize {
    let is_common = |extent: &Extent| {
        let epoch = epochs.iter().rfind(|(_, start)| *start < extent.offsets.end).map(|(epoch, _)| *epoch);
        Some(extent.offsets.end) <= restored_end
            || (extent.offsets.end <= end && epoch == Some(extent.last_epoch))
    };
    let count = extents.iter().rposition(is_common).map_or(0, |last| last + 1);
    // The cleaner may have relied on the records that the new leader lacks.
    if count < extents.len() && extents.iter().take(count).any(|extent| extent.is_compacted) {
        0
    } else {
        count
    }
}

/// Whether the backup of a compacted log has outgrown the log, or still has removed records from before the
/// `oldest` point. A record that was erased with a tombstone must leave the store some day.
pub(super) fn has_outgrown(
    stored: &PartitionBackup,
    sample: &PartitionSample,
    oldest: u64,
    settings: &BackupSettings,
) -> bool {
    let limit = |local: u64| match stored.extents.iter().any(|extent| extent.pack.sequence < oldest) {
        true => local,
        false => local.saturating_mul(2).saturating_add(settings.pack_bytes),
    };
    sample.compacted_bytes.is_some_and(|local| total_bytes(&stored.extents) > limit(local))
}

/// Repairs come before merges. If the log no longer has an extent's records, a new base replaces it.
pub(super) fn next_rewrites(
    stored: &PartitionBackup,
    missing: &BTreeSet<PackId>,
    wasteful: &BTreeSet<PackId>,
    settings: &BackupSettings,
) -> Vec<UploadWork> {
    let extents = &stored.extents;
    let lost =
        extents.iter().enumerate().filter(|(_, extent)| extent.bytes > 0 && missing.contains(&extent.pack));
    let mut work: Vec<_> =
        lost.take(REPAIRS_PER_POINT).map(|(index, extent)| repair(stored, index, extent)).collect();
    if work.is_empty() {
        work.extend(next_rewrite(extents, wasteful, settings).map(|run| UploadWork::Rewrite(run.to_vec())));
    }
    work
}

/// Uncleaned records are uploaded like new ones. Unlike a rewrite, that needs none below the log start,
/// and tells a failed read from records that the cleaner has removed.
fn repair(stored: &PartitionBackup, index: usize, lost: &Extent) -> UploadWork {
    if lost.is_compacted {
        return UploadWork::Rewrite(vec![lost.clone()]);
    }

    let mut range =
        range_after(stored.extents.get(..index).unwrap_or_default(), stored.start, lost.offsets.end);
    range.from.level = lost.level;
    UploadWork::Tail(range)
}

/// The first run of small extents to merge, or the first extent in a pack that is mostly unused.
fn next_rewrite<'a>(
    extents: &'a [Extent],
    wasteful: &BTreeSet<PackId>,
    settings: &BackupSettings,
) -> Option<&'a [Extent]> {
    let is_small = |extent: &Extent| extent.bytes < settings.pack_bytes / 4;
    let full_prefix = |run: &'a [Extent]| {
        let mut bytes = 0;
        let last = run.iter().zip(1..).position(|(extent, count)| {
            bytes += extent.bytes;
            count >= settings.merge_count || bytes >= settings.pack_bytes / 2
        })?;
        run.get(..=last).filter(|prefix| prefix.len() > 1)
    };

    let mut runs = extents.chunk_by(|one, next| is_small(one) && is_small(next) && one.level == next.level);
    let moved = || {
        extents
            .iter()
            .find(|extent| extent.bytes > 0 && wasteful.contains(&extent.pack))
            .map(std::slice::from_ref)
    };
    runs.find_map(full_prefix).or_else(moved)
}

/// The packs up to a sequence number of which less than half is in use.
pub(super) fn wasteful_packs(catalog: &Catalog, up_to: u64) -> BTreeSet<PackId> {
    let mut used = BTreeMap::<_, u64>::new();
    for extent in catalog.extents().filter(|extent| extent.pack.sequence <= up_to) {
        *used.entry((extent.pack, extent.pack_bytes)).or_default() += extent.bytes;
    }
    used.into_iter().filter(|((_, size), used)| *used < size / 2).map(|((pack, _), _)| pack).collect()
}
