//! Decides what to upload for one partition, without I/O. A *pack* is a backup object with record batches,
//! and an *extent* is one partition's part of a pack.

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::{LeaderEpoch, Offset};

use super::environment::BackupSettings;
use crate::catalog::{Catalog, PartitionBackup};
use crate::error::BackupError;
use crate::extent::{Extent, PackId, total_bytes};
use crate::protocol::EpochHistory;
use crate::upload::{LogRange, UploadWork};

/// The maximum number of a partition's extents to re-upload per restore point.
const REPAIRS_PER_POINT: usize = 32;

/// A full re-upload of a log (a *base*) that is in progress. It replaces all old extents at once, because a
/// compacted part could lack the tombstone or the marker for an older record. Only a restore point sampled
/// after the upload may use it, because the cleaner removes records that later ones supersede.
pub(super) struct PendingFullUpload {
    pub(super) epoch: LeaderEpoch,
    pub(super) end: Offset,
    pub(super) cleanings: Option<u64>,
    pub(super) extents: Vec<Extent>,
    /// The corruption that this upload repairs, if any.
    pub(super) repairs: Option<BackupError>,
}

impl PendingFullUpload {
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
    let from = extents.last().map_or_else(|| Extent::at(start), Extent::next_empty);
    LogRange { from, is_log_start: extents.is_empty(), end }
}

/// The number of leading extents that match a new leader's log. Extents below `restored_end` always match.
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

/// Whether the backup of a compacted log is much larger than the log, or still has compacted-away records
/// from before the `oldest` restore point. A record deleted by a tombstone must eventually leave the store.
pub(crate) fn needs_full_upload(
    stored: &PartitionBackup,
    compacted_bytes: Option<u64>,
    oldest: u64,
    settings: &BackupSettings,
) -> bool {
    let limit = |local: u64| {
        if stored.extents.iter().any(|extent| extent.pack.sequence < oldest) {
            local
        } else {
            local.saturating_mul(2).saturating_add(settings.pack_bytes)
        }
    };
    compacted_bytes.is_some_and(|local| total_bytes(&stored.extents) > limit(local))
}

/// Repairs come before merges. If the log no longer has an extent's records, a new base replaces it.
pub(super) fn next_rewrites(
    stored: &PartitionBackup,
    missing_packs: &BTreeSet<PackId>,
    sparse_packs: &BTreeSet<PackId>,
    settings: &BackupSettings,
) -> Vec<UploadWork> {
    let extents = &stored.extents;
    let lost_extents = extents
        .iter()
        .enumerate()
        .filter(|(_, extent)| extent.bytes > 0 && missing_packs.contains(&extent.pack));
    let mut work: Vec<_> =
        lost_extents.take(REPAIRS_PER_POINT).map(|(index, extent)| repair(stored, index, extent)).collect();
    if work.is_empty() {
        work.extend(
            next_rewrite(extents, sparse_packs, settings).map(|run| UploadWork::Rewrite(run.to_vec())),
        );
    }
    work
}

/// Re-uploads uncompacted records like new ones. Unlike a rewrite, this needs no records below the log start
/// offset, and distinguishes a failed read from compaction.
fn repair(stored: &PartitionBackup, index: usize, lost_extent: &Extent) -> UploadWork {
    if lost_extent.is_compacted {
        return UploadWork::Rewrite(vec![lost_extent.clone()]);
    }

    let mut range =
        range_after(stored.extents.get(..index).unwrap_or_default(), stored.start, lost_extent.offsets.end);
    range.from.level = lost_extent.level;
    UploadWork::Tail(range)
}

/// The first run of small extents to merge, or the first extent in a pack that is mostly unused.
pub(crate) fn next_rewrite<'a>(
    extents: &'a [Extent],
    sparse_packs: &BTreeSet<PackId>,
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
    let in_sparse_pack = || {
        extents
            .iter()
            .find(|extent| extent.bytes > 0 && sparse_packs.contains(&extent.pack))
            .map(std::slice::from_ref)
    };
    runs.find_map(full_prefix).or_else(in_sparse_pack)
}

/// The packs up to sequence number `up_to` whose bytes are less than half referenced.
pub(super) fn find_sparse_packs(catalog: &Catalog, up_to: u64) -> BTreeSet<PackId> {
    let mut used = BTreeMap::<_, u64>::new();
    for extent in catalog.extents().filter(|extent| extent.pack.sequence <= up_to) {
        *used.entry((extent.pack, extent.pack_bytes)).or_default() += extent.bytes;
    }
    used.into_iter().filter(|((_, size), used)| *used < size / 2).map(|((pack, _), _)| pack).collect()
}
