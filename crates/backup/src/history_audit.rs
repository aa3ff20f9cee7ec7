//! The audit of earlier restore points. They need packs (objects with record batches) that the newest point
//! has replaced or dropped. Each such pack is in the oldest catalog (index snapshot), or in a later point.

use std::collections::BTreeSet;
use std::ops::Range;

use futures::StreamExt;

use crate::catalog::{Catalog, PointId};
use crate::error::BackupError;
use crate::extent::PackId;
use crate::repository::Repository;

/// At this rate, a round over all points takes a third of the retention.
const POINTS_PER_NEW_POINT: u64 = 4;
const POINTS_IN_FIRST_STEP: u64 = 64;
const MAX_POINTS_PER_STEP: u64 = 4096;

/// Where the last step has ended, in sequence numbers.
#[derive(Debug, Clone, Copy, Default)]
pub(crate) struct HistoryPosition {
    /// The last checked catalog.
    catalog: u64,
    /// The last checked point.
    point: u64,
    /// The newest point at that time.
    newest: u64,
}

/// One step: the oldest catalog if it has changed, and the next points of a round.
pub(crate) struct HistoryAudit {
    pub(crate) previous: HistoryPosition,
    /// The points before this one are reported as damaged already. 0 without known damage.
    pub(crate) first_intact: u64,
    pub(crate) newest: u64,
}

#[derive(Debug, Default)]
pub(crate) struct HistoryReport {
    pub(crate) position: HistoryPosition,
    pub(crate) missing_packs: Vec<PackId>,
    /// Names a missing or corrupt point or catalog.
    pub(crate) damaged_object: Option<String>,
    /// The store has lost the record of the known damage.
    pub(crate) lacks_damage_record: bool,
}

impl HistoryAudit {
    pub(crate) async fn run(&self, repository: &Repository) -> Result<HistoryReport, BackupError> {
        let lacks_damage_record = self.first_intact > 0 && !repository.has_damage_record().await?;
        let mut report =
            HistoryReport { position: self.previous, lacks_damage_record, ..HistoryReport::default() };
        let catalogs = repository.catalogs_from(self.first_intact).await?;
        let Some(base) = catalogs.items.first().copied() else { return Ok(report) };

        let catalog = (base.sequence != self.previous.catalog).then_some(base);
        let points = self.next_points(base.sequence);
        let position = HistoryPosition { catalog: base.sequence, point: points.end, newest: self.newest };
        let missing = find_missing_packs(repository, catalog, points).await;

        // The objects that a garbage collection has deleted meanwhile are no damage.
        let is_intact = missing.as_ref().is_ok_and(|packs| packs.is_empty());
        if !is_intact && repository.has_expired(base).await? {
            return Ok(report);
        }

        report.position = position;
        match missing {
            Ok(packs) => report.missing_packs = packs,
            Err(BackupError::Damaged(cause)) => report.damaged_object = Some(cause),
            Err(error) => return Err(error),
        }
        Ok(report)
    }

    /// The step checks the point after each of these.
    fn next_points(&self, base: u64) -> Range<u64> {
        let previous = self.previous;
        let count = match previous.newest {
            0 => POINTS_IN_FIRST_STEP,
            newest => self.newest.saturating_sub(newest).saturating_mul(POINTS_PER_NEW_POINT),
        };

        let has_ended_round = previous.point >= previous.newest;
        let start = if has_ended_round { base } else { previous.point.max(base) };
        start..start.saturating_add(count.min(MAX_POINTS_PER_STEP)).min(self.newest)
    }
}

async fn find_missing_packs(
    repository: &Repository,
    catalog: Option<PointId>,
    sequences: Range<u64>,
) -> Result<Vec<PackId>, BackupError> {
    let mut packs = BTreeSet::<PackId>::new();
    if let Some(id) = catalog {
        let catalog = repository.read::<Catalog>(&repository.catalog_key(id)).await?;
        packs.extend(catalog.packs());
    }

    let mut points = repository.read_next_points(sequences);
    while let Some(point) = points.next().await {
        packs.extend(point?.packs());
    }

    let packs: Vec<PackId> = packs.into_iter().collect();
    let (_, missing) = repository.find_unlisted(&packs, usize::MAX).await?;
    Ok(missing)
}
