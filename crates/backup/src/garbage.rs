//! Deletes the objects that no retained restore point and no running restore needs. A *pack* is a backup
//! object with record batches. A *catalog* is a snapshot of the backup's index at one restore point.
//!
//! A restore stores its plan and then checks that its catalog still exists. The collection deletes catalogs
//! and then reads the plans. So one of the two always sees the other.

use std::collections::{BTreeMap, BTreeSet};

use futures::StreamExt;

use crate::catalog::{Catalog, PointId};
use crate::codec::encode;
use crate::error::BackupError;
use crate::extent::PackId;
use crate::repository::Repository;
use crate::restore::RestorePlan;
use crate::timeline::{ChainPosition, StepKind};

/// The object with the last pack that an unfinished collection has handled.
const CURSOR: &str = "collection";
const PAGES_PER_CHECKPOINT: u32 = 16;

/// One garbage collection. It may run while later points are created.
///
/// It lists nothing within the retention window, and holds only the IDs of the packs that are needed.
pub struct GarbageCollection {
    repository: Repository,
    scope: CollectionScope,
    phase: Phase,
    /// Whether each point has an import's notes beside it.
    pub(crate) has_import_notes: bool,
    /// The oldest catalog to keep.
    oldest: PointId,
    /// The packs up to `oldest` that are still referenced.
    live_packs: BTreeSet<PackId>,
}

/// The coordinator's state when the collection became due.
pub(crate) struct CollectionScope {
    /// The last catalog up to this position is kept, and everything after it.
    pub(crate) keep_from: ChainPosition,
    /// Packs from this sequence number on may belong to an upload that no point references yet.
    pub(crate) unpublished_from: u64,
    /// The sequence number of the newest point.
    pub(crate) newest: u64,
    /// Packs referenced by a later point than the one they were uploaded for, with that later sequence
    /// number.
    pub(crate) late_packs: BTreeMap<PackId, u64>,
}

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
enum Phase {
    ReadOldest,
    Catalogs { from: u64 },
    ReadPlans,
    Points { after: u64 },
    ImportNotes { after: PackId },
    // The objects that record clock jumps and gaps between points.
    Steps { kind: StepKind, from: u64 },
    Definitions,
    ReadCursor,
    Packs { after: PackId, pages: u32 },
    DeleteCursor,
    Finished,
}

impl GarbageCollection {
    pub(crate) fn new(repository: Repository, scope: CollectionScope) -> Self {
        Self {
            repository,
            scope,
            phase: Phase::ReadOldest,
            has_import_notes: false,
            oldest: PointId::default(),
            live_packs: BTreeSet::new(),
        }
    }

    /// Whether no step is left.
    pub fn is_finished(&self) -> bool {
        self.phase == Phase::Finished
    }

    /// Deletes at most one page of expired catalogs, points or packs, including the packs of failed uploads.
    ///
    /// # Errors
    /// The store failed, or an object is damaged. The next call repeats the step.
    pub async fn step(&mut self) -> Result<(), BackupError> {
        self.phase = match self.phase {
            Phase::ReadOldest => self.read_oldest().await?,
            Phase::Catalogs { from } => self.delete_catalogs(from).await?,
            Phase::ReadPlans => self.read_plans().await?,
            Phase::Points { after } => self.delete_points(after).await?,
            Phase::ImportNotes { after } => self.delete_import_notes(after).await?,
            Phase::Steps { kind, from } => self.delete_jumps_or_gaps(kind, from).await?,
            Phase::Definitions => {
                self.delete(&self.repository.expired_definitions(self.oldest).await?).await?;
                Phase::ReadCursor
            }
            Phase::ReadCursor => self.read_cursor().await?,
            Phase::Packs { after, pages } => self.delete_packs(after, pages).await?,
            Phase::DeleteCursor => {
                // Delete the cursor even if it is absent, to detect denied deletes long before the first
                // point expires.
                self.delete(&[self.repository.key(CURSOR)]).await?;
                Phase::Finished
            }
            Phase::Finished => Phase::Finished,
        };
        Ok(())
    }

    /// Runs before any deletion, because a corrupt catalog can be rebuilt only from the earlier ones.
    async fn read_oldest(&mut self) -> Result<Phase, BackupError> {
        let repository = &self.repository;
        let Some(oldest) = repository.catalog_before(&self.scope.keep_from).await? else {
            return Ok(Phase::DeleteCursor);
        };
        let Some(catalog) = repository.read_if_present::<Catalog>(&repository.catalog_key(oldest)).await?
        else {
            // Another coordinator's collection is ahead of this one.
            return Ok(Phase::Finished);
        };

        let late = self.scope.late_packs.iter().filter(|(_, since)| **since > oldest.sequence);
        self.live_packs.extend(catalog.packs().chain(late.map(|(pack, _)| *pack)));
        self.oldest = oldest;
        Ok(Phase::Catalogs { from: 0 })
    }

    async fn delete_catalogs(&self, from: u64) -> Result<Phase, BackupError> {
        let mut page = self.repository.catalogs_from(from).await?;
        page.end_at(|id| *id >= self.oldest);

        let keys: Vec<_> = page.items.iter().map(|id| self.repository.catalog_key(*id)).collect();
        self.delete(&keys).await?;
        Ok(page
            .continues_after()
            .map_or(Phase::ReadPlans, |last| Phase::Catalogs { from: last.sequence + 1 }))
    }

    async fn read_plans(&mut self) -> Result<Phase, BackupError> {
        let repository = &self.repository;
        for nonce in repository.restore_plan_ids().await? {
            // A restore that has just ended has deleted its plan.
            if let Some(plan) = repository.read_if_present::<RestorePlan>(&repository.plan_key(nonce)).await?
            {
                self.live_packs.extend(plan.packs());
            }
        }

        // Read the points after the plans: a restored topic's plan is deleted only once a point references
        // its packs.
        let last = repository.last_sequence(self.scope.newest).await?;
        let mut points = repository.read_next_points(self.scope.newest..last);
        while let Some(point) = points.next().await {
            self.live_packs.extend(point?.packs().filter(|pack| pack.sequence <= self.oldest.sequence));
        }
        Ok(Phase::Points { after: 0 })
    }

    async fn delete_points(&self, after: u64) -> Result<Phase, BackupError> {
        let mut page = self.repository.points_after(after).await?;
        page.end_at(|sequence| *sequence >= self.oldest.sequence);

        let keys: Vec<_> = page.items.iter().map(|sequence| self.repository.point_key(*sequence)).collect();
        self.delete(&keys).await?;
        Ok(match page.continues_after() {
            Some(after) => Phase::Points { after },
            None if self.has_import_notes => Phase::ImportNotes { after: PackId::default() },
            None => Phase::Steps { kind: StepKind::Jump, from: 0 },
        })
    }

    async fn delete_import_notes(&self, after: PackId) -> Result<Phase, BackupError> {
        let mut page = self.repository.import_notes_after(after).await?;
        page.end_at(|id| id.sequence >= self.oldest.sequence);

        let keys: Vec<_> = page.items.iter().map(|id| self.repository.import_notes_key(*id)).collect();
        self.delete(&keys).await?;
        Ok(match page.continues_after() {
            Some(after) => Phase::ImportNotes { after },
            None => Phase::Steps { kind: StepKind::Jump, from: 0 },
        })
    }

    async fn delete_jumps_or_gaps(&self, kind: StepKind, from: u64) -> Result<Phase, BackupError> {
        let mut page = self.repository.steps_from(kind, from).await?;
        page.end_at(|step| step.to > self.oldest);

        let keys: Vec<_> = page.items.iter().map(|step| self.repository.step_key(kind, *step)).collect();
        self.delete(&keys).await?;
        Ok(match (page.continues_after(), kind) {
            (Some(last), _) => Phase::Steps { kind, from: last.to.sequence + 1 },
            (None, StepKind::Jump) => Phase::Steps { kind: StepKind::Gap, from: 0 },
            (None, StepKind::Gap) => Phase::Definitions,
        })
    }

    /// Without a cursor, frequent restarts would never get past the old packs that are still needed.
    async fn read_cursor(&self) -> Result<Phase, BackupError> {
        let after = match self.repository.read::<PackId>(&self.repository.key(CURSOR)).await {
            Err(BackupError::Damaged(_)) => PackId::default(),
            cursor => cursor?,
        };
        Ok(Phase::Packs { after, pages: 0 })
    }

    async fn delete_packs(&self, after: PackId, pages: u32) -> Result<Phase, BackupError> {
        let mut page = self.repository.packs_after(after).await?;
        page.end_at(|pack| {
            pack.sequence > self.oldest.sequence || pack.sequence >= self.scope.unpublished_from
        });

        let keys: Vec<_> = page
            .items
            .iter()
            .filter(|pack| !self.live_packs.contains(*pack))
            .map(|pack| self.repository.pack_key(*pack))
            .collect();
        self.delete(&keys).await?;

        let Some(after) = page.continues_after() else { return Ok(Phase::DeleteCursor) };
        let pages = (pages + 1) % PAGES_PER_CHECKPOINT;
        if pages == 0 {
            self.repository.write(&self.repository.key(CURSOR), encode(&after)).await?;
        }
        Ok(Phase::Packs { after, pages })
    }

    async fn delete(&self, keys: &[String]) -> Result<(), BackupError> {
        if keys.is_empty() { Ok(()) } else { Ok(self.repository.store().delete(keys).await?) }
    }
}
