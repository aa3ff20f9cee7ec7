//! The backup coordinator: the broker that creates restore points. Its state is in the object store, so any
//! broker can take over.
//!
//! A *pack* is a backup object with record batches, and an *extent* is one partition's part of a pack. A
//! *catalog* is a snapshot of the backup's index at one restore point. The *audit* is a background scan for
//! missing objects.

pub(crate) mod chain;
mod damage;
mod definition;
mod draft;
mod environment;
pub(crate) mod planning;
pub(crate) mod probes;
mod sampling;
mod store_checks;

use std::collections::{BTreeMap, BTreeSet};

use ottla_log::TimestampMs;

use self::chain::Chain;
use self::damage::DamageTracker;
use self::draft::PointDraft;
pub use self::environment::{BackupCluster, BackupFuture, BackupSettings, call_each, for_all};
use self::planning::{PendingFullUpload, find_sparse_packs};
use self::probes::BrokerProbes;
use self::store_checks::StoreChecks;
use crate::audit::{Audit, AuditReport};
use crate::catalog::{Catalog, PartitionKey, Point, PointHeader, PointId};
use crate::error::BackupError;
use crate::extent::{Extent, PackId};
use crate::garbage::{CollectionScope, GarbageCollection};
use crate::history_audit::{HistoryAudit, HistoryPosition};
use crate::metadata::record_changes;
use crate::protocol::{ProbeRequest, ProblemKind};
use crate::repository::Repository;
use crate::state::{self, LostRange};
use crate::timeline::{next_time, retention_start};

/// The maximum number of points between two catalogs: one hour at the default interval.
const POINTS_PER_CATALOG: u64 = 720;
/// Each audit step lists one page per this many ms of the backup interval.
const AUDIT_PAGE_MS: i64 = 5000;
/// The maximum number of possibly corrupt extents that one audit step downloads.
const SUSPECTS_PER_AUDIT: usize = 16;

/// Creates the restore points of one cluster.
pub struct BackupCoordinator {
    repository: Repository,
    settings: BackupSettings,
    chain: Option<Chain>,
    /// Full re-uploads of partitions that are in progress.
    full_uploads: BTreeMap<PartitionKey, PendingFullUpload>,
    /// Packs of which less than half is still referenced.
    pub(crate) sparse_packs: BTreeSet<PackId>,
    restore_window: Option<(TimestampMs, TimestampMs)>,
    probes: BrokerProbes,
    store_checks: StoreChecks,
    index_bytes: u64,
    /// The last pack that the audit has checked.
    audit_cursor: PackId,
    history_position: HistoryPosition,
    /// Packs that the store has lost. Each new point removes those that it does not need.
    pub(crate) missing_packs: BTreeSet<PackId>,
    /// The offset ranges that restores have skipped. A restored topic can still reference the corrupt
    /// extents.
    lost_ranges: Vec<LostRange>,
    /// The packs and positions of the extents in `lost_ranges` that the audit has found intact.
    verified_extents: BTreeSet<(PackId, u64)>,
    /// The store has lost a point since the last catalog.
    has_missing_point: bool,
    damage: DamageTracker,
    /// The first complete point, which identifies the chain that the known damage belongs to.
    first_complete: Option<PointId>,
    has_started_gc: bool,
}

/// A published restore point.
pub struct PublishedPoint {
    /// Its sequence number and time.
    pub id: PointId,
    /// Why the point is partial, which means that some partitions are behind.
    pub problem: Option<String>,
    /// Whether the next point should follow without a pause.
    pub has_backlog: bool,
    /// A garbage collection that is due.
    pub garbage_collection: Option<GarbageCollection>,
}

impl BackupCoordinator {
    /// A coordinator that has loaded nothing yet.
    pub fn new(repository: Repository, settings: BackupSettings) -> Self {
        Self {
            repository,
            settings,
            chain: None,
            full_uploads: BTreeMap::new(),
            sparse_packs: BTreeSet::new(),
            restore_window: None,
            probes: BrokerProbes::default(),
            store_checks: StoreChecks::default(),
            index_bytes: 0,
            audit_cursor: PackId::default(),
            history_position: HistoryPosition::default(),
            missing_packs: BTreeSet::new(),
            lost_ranges: Vec::new(),
            verified_extents: BTreeSet::new(),
            has_missing_point: false,
            damage: DamageTracker::default(),
            first_complete: None,
            has_started_gc: false,
        }
    }

    /// The times of the oldest and the newest complete point, once they are known.
    pub fn restore_window(&self) -> Option<(TimestampMs, TimestampMs)> {
        self.restore_window
    }

    /// About how much memory the newest point's catalog takes.
    pub fn index_bytes(&self) -> u64 {
        self.index_bytes
    }

    /// How many missing or corrupt objects this coordinator has found.
    pub fn damaged_objects(&self) -> u64 {
        self.damage.objects
    }

    /// The backup's problems, excluding the result of the last attempt to create a point.
    pub fn problems(&self) -> BTreeMap<ProblemKind, String> {
        let missing = self.missing_packs.first().map(|first| {
            format!(
                "{} is missing or corrupt (damaged packs: {}), so its records are uploaded again: \
                 check what deletes objects from the store",
                self.repository.pack_key(*first),
                self.missing_packs.len()
            )
        });
        let problems = [
            (ProblemKind::MissingPacks, missing),
            (ProblemKind::PointsDamaged, self.damage.problem()),
            (ProblemKind::StoreCheckFailing, self.store_checks.failure()),
            (ProblemKind::StoreUnchecked, self.store_checks.warning()),
            (ProblemKind::WrongClock, self.probes.clock_problem()),
            (ProblemKind::LowMemory, self.probes.memory_problem(self.index_bytes)),
        ];
        problems.into_iter().filter_map(|(kind, message)| Some((kind, message?))).collect()
    }

    /// The next step of the search for missing objects. Its report goes to [`Self::repair`].
    pub fn next_audit(&self) -> Option<Audit> {
        let chain = self.chain.as_ref().filter(|chain| chain.unpublished.is_none() && !chain.is_outdated)?;
        let pages = usize::try_from(self.settings.interval_ms / AUDIT_PAGE_MS).unwrap_or(0).max(1);
        let history = self.damage.first_intact().map(|first_intact| HistoryAudit {
            previous: self.history_position,
            first_intact,
            newest: chain.catalog.id().sequence,
        });
        Some(Audit::new(
            self.repository.clone(),
            &chain.catalog,
            chain.last_catalog?.sequence,
            self.audit_cursor,
            pages,
            self.suspect_extents(&chain.catalog),
            history,
        ))
    }

    /// The next unchecked extents that overlap offsets skipped by a restore.
    fn suspect_extents(&self, catalog: &Catalog) -> Vec<Extent> {
        let overlapping = self.lost_ranges.iter().filter_map(|lost| {
            let key = catalog.topics.get(&lost.topic)?.key(lost.partition);
            let extents = &catalog.partitions.get(&key)?.extents;
            let first = extents.partition_point(|extent| extent.offsets.end <= lost.offsets.start);
            extents.get(first..extents.partition_point(|extent| extent.offsets.start < lost.offsets.end))
        });

        let unchecked = overlapping.flatten().filter(|extent| {
            extent.bytes > 0
                && !self.missing_packs.contains(&extent.pack)
                && !self.verified_extents.contains(&(extent.pack, extent.position))
        });
        unchecked.take(SUSPECTS_PER_AUDIT).cloned().collect()
    }

    /// Schedules the objects that an audit found missing for re-upload with the next points.
    pub fn repair(&mut self, report: AuditReport) {
        self.audit_cursor = report.cursor.unwrap_or_default();
        let ends_pass = report.ends_pass();
        self.verified_extents.extend(report.verified);

        if report.has_missing_point && !std::mem::replace(&mut self.has_missing_point, true) {
            self.damage.found(1, format!("an object in {} is missing", self.repository.key("points/")));
        }

        let mut new_packs = report.missing_packs;
        if let Some(Ok(history)) = report.history {
            self.history_position = history.position;
            new_packs.extend(history.missing_packs);
            if let Some(cause) = history.damaged_object {
                self.damage.found(usize::from(!report.has_missing_point), cause);
            }
            if history.lacks_damage_record {
                self.damage.mark_unsaved();
            }
        }

        self.record_missing_packs(new_packs);
        if ends_pass {
            self.damage.end_audit_pass();
        }
    }

    pub(crate) fn record_missing_packs(&mut self, mut packs: Vec<PackId>) {
        packs.retain(|pack| self.missing_packs.insert(*pack));
        if let Some(first) = packs.first() {
            let cause = format!("{} is missing or corrupt", self.repository.pack_key(*first));
            self.damage.found(packs.len(), cause);
        }
    }

    /// Creates and publishes the next restore point. The future may be canceled.
    ///
    /// # Errors
    /// The store or the quorum is not available, or another cluster writes this backup.
    pub async fn create_restore_point(
        &mut self,
        cluster: &dyn BackupCluster,
    ) -> Result<PublishedPoint, BackupError> {
        let mut chain = self.take_chain().await?;
        let result = self.append_point(&mut chain, cluster).await;
        self.return_chain(chain);
        result
    }

    /// Makes the next points independent of the controllers, which may be gone when all nodes stop together.
    pub fn prepare_last_point(&mut self, cluster: &dyn BackupCluster) {
        self.chain.iter_mut().for_each(|chain| chain.keep_nonce(cluster.monotonic()));
    }

    /// Records that no write was accepted after the newest point, which must be complete.
    ///
    /// # Errors
    /// The store is not available.
    pub async fn record_end_of_writes(&self) -> Result<(), BackupError> {
        let chain = self.chain.as_ref().ok_or_else(|| BackupError::unavailable("no point is loaded"))?;
        self.repository.record_end_of_writes(&chain.catalog).await
    }

    /// A canceled caller does not return the chain, so the next one loads it again.
    pub(crate) async fn take_chain(&mut self) -> Result<Chain, BackupError> {
        match self.chain.take().filter(|chain| !chain.is_outdated) {
            Some(chain) => Ok(chain),
            None => self.load_chain().await,
        }
    }

    pub(crate) fn return_chain(&mut self, chain: Chain) {
        if chain.unpublished.is_none() && !chain.is_outdated {
            let oldest = chain.catalog.first_complete.max(chain.oldest_catalog);
            self.restore_window =
                oldest.zip(chain.catalog.last_complete).map(|(first, last)| (first.time, last.time));
            self.damage.expire(chain.oldest_catalog);
            self.first_complete = chain.catalog.first_complete;
        }

        self.chain = Some(chain);
    }

    async fn load_chain(&mut self) -> Result<Chain, BackupError> {
        // Another coordinator may have deleted the packs of the pending uploads.
        self.full_uploads.clear();
        let mut chain = Chain::load(&self.repository, &self.settings).await?;

        // The damage was seen in another store, such as an empty mount point.
        if self.first_complete != chain.catalog.first_complete {
            self.first_complete = chain.catalog.first_complete;
            self.damage.forget();
            self.missing_packs.clear();
        }

        if chain.catalog.id().sequence == 0 {
            chain.has_lost_all_points = self.restore_window.is_some();
        } else {
            self.damage.load(&self.repository).await?;
        }
        if let Some(BackupError::Damaged(cause)) = &chain.corruption {
            self.damage.found(usize::from(!self.damage.is_under_repair()), cause.clone());
        }
        Ok(chain)
    }

    async fn append_point(
        &mut self,
        chain: &mut Chain,
        cluster: &dyn BackupCluster,
    ) -> Result<PublishedPoint, BackupError> {
        if chain.corruption.is_some() {
            let writer = chain.writer_nonce(cluster, &self.repository).await?;
            chain.skip_corrupt_points(writer, &self.settings);
        }
        self.write_pending(chain).await?;

        let (point, has_backlog) = self.build_point(chain, cluster).await?;
        let unpublished = self.full_uploads.values().filter_map(|upload| upload.extents.first());
        let first_unpublished = unpublished.map(|extent| extent.pack).min();
        self.publish_point(chain, point, has_backlog, first_unpublished).await
    }

    /// Writes the objects that must precede the next point.
    pub(crate) async fn write_pending(&mut self, chain: &mut Chain) -> Result<(), BackupError> {
        self.save_damage(chain).await?;
        chain.publish(&self.repository).await?;
        // The restore window starts at the first catalog.
        if chain.needs_catalog || (chain.last_catalog.is_none() && chain.catalog.id().sequence > 0) {
            chain.write_catalog(&self.repository).await?;
        }
        Ok(())
    }

    /// The point's partition changes must be in the catalog. Packs from `first_unpublished` on may belong to
    /// a later point.
    pub(crate) async fn publish_point(
        &mut self,
        chain: &mut Chain,
        point: Point,
        has_backlog: bool,
        first_unpublished: Option<PackId>,
    ) -> Result<PublishedPoint, BackupError> {
        let point_bytes = chain.append(&point, &self.settings);
        chain.publish(&self.repository).await?;

        self.index_bytes = chain.catalog.index_bytes();
        if !self.missing_packs.is_empty() {
            self.missing_packs =
                chain.catalog.packs().filter(|pack| self.missing_packs.contains(pack)).collect();
        }

        let is_gc_due = self.maintain(chain, point_bytes).await?;
        let garbage_collection = is_gc_due.then(|| self.plan_garbage_collection(chain, first_unpublished));
        self.track_damage(chain).await;
        Ok(PublishedPoint {
            id: point.header.id,
            problem: point.header.problem,
            has_backlog,
            garbage_collection,
        })
    }

    /// Updates the damage record for the point that was just published.
    async fn track_damage(&mut self, chain: &mut Chain) {
        let found_by_upload = self.full_uploads.values().find_map(|upload| match &upload.repairs {
            Some(BackupError::Damaged(cause)) => Some(cause.clone()),
            _ => None,
        });

        if std::mem::take(&mut chain.has_lost_all_points) {
            let cause = format!(
                "{} has lost all earlier points, or the brokers that wrote them saw another store there",
                self.repository.location.name
            );
            self.damage.found(1, cause);
        } else if let Some(cause) = found_by_upload.filter(|_| !self.damage.is_under_repair()) {
            self.damage.found(1, cause);
        } else if chain.catalog.problem().is_none() && self.missing_packs.is_empty() {
            self.damage.end_repair(chain.catalog.id());
        }

        // The next point repeats a check that fails, and reports its error.
        drop(self.save_damage(chain).await);
    }

    /// Fails if the store has another chain by now, which the record does not describe.
    async fn save_damage(&mut self, chain: &mut Chain) -> Result<(), BackupError> {
        if self.damage.needs_save() {
            let head = chain.catalog.id().sequence;
            chain.check_unchanged(&self.repository, head).await?;
            self.damage.save(&self.repository).await;
        }
        Ok(())
    }

    /// Samples all partitions' offsets and requests the uploads. Also returns whether a backlog remains.
    async fn build_point(
        &mut self,
        chain: &mut Chain,
        cluster: &dyn BackupCluster,
    ) -> Result<(Point, bool), BackupError> {
        let writer = chain.writer_nonce(cluster, &self.repository).await?;
        let sample = &sampling::sample(cluster, &self.settings).await?;
        self.probe_brokers(cluster, &sample.brokers).await;
        let now = self.probes.agreed_time(sample.time, cluster.now());
        self.store_checks.run(cluster, &self.repository, sample).await?;
        self.lost_ranges = state::lost_ranges(&sample.image);

        let Self { repository, settings, full_uploads, sparse_packs, missing_packs, store_checks, .. } = self;
        let previous = chain.catalog.id();
        let id = PointId { sequence: previous.sequence + 1, time: next_time(previous.time, now) };
        let header = PointHeader {
            id,
            writer,
            interval_ms: settings.interval_ms,
            problem: sample.problem.clone(),
            committing: sample.committing.clone(),
            next_producer_id: sample.image.producer_ids.next,
            oldest: chain.oldest_catalog.map_or(0, |id| id.sequence),
        };
        let mut point = Point { header, ..Point::default() };
        let catalog = &mut chain.catalog;
        record_changes(&mut point, catalog, &sample.image, &settings.topics(&sample.image))?;

        let mut draft = PointDraft {
            cluster,
            repository,
            settings,
            sample,
            catalog,
            full_uploads,
            sparse_packs,
            missing_packs,
            store_checks,
            point,
            has_backlog: false,
        };
        draft.build().await.inspect_err(|_| chain.is_outdated = true)?;
        Ok((draft.point, draft.has_backlog))
    }

    async fn probe_brokers(&mut self, cluster: &dyn BackupCluster, brokers: &[i32]) {
        let results = call_each(cluster, for_all(brokers, &ProbeRequest)).await;
        self.probes =
            BrokerProbes(results.into_iter().filter_map(|(id, probe)| Some((id, probe.ok()?))).collect());
    }

    /// Writes a catalog if one is due, and returns whether a garbage collection is due.
    async fn maintain(&mut self, chain: &mut Chain, point_bytes: u64) -> Result<bool, BackupError> {
        let id = chain.catalog.id();
        let is_due = chain.last_gc_catalog.is_none_or(|last| {
            id.sequence >= last.sequence + POINTS_PER_CATALOG
                || id.time.0.abs_diff(last.time.0) >= self.settings.retention_ms.unsigned_abs() / 4
        });
        // With many active partitions, the points would soon take longer to load than the catalog.
        let replay_bytes =
            id.sequence.saturating_sub(chain.last_catalog.unwrap_or(id).sequence) * point_bytes;
        if is_due || self.has_missing_point || replay_bytes > self.index_bytes.max(self.settings.pack_bytes) {
            chain.write_catalog(&self.repository).await?;
            self.has_missing_point = false;
        }

        if is_due {
            let previous = chain.last_gc_catalog.replace(id).unwrap_or_default();
            self.sparse_packs = find_sparse_packs(&chain.catalog, previous.sequence);
        }

        // A new coordinator resumes an unfinished garbage collection, and so detects failing deletes at once.
        let is_first = !std::mem::replace(&mut self.has_started_gc, true);
        Ok(is_due || is_first)
    }

    fn plan_garbage_collection(&self, chain: &Chain, first_unpublished: Option<PackId>) -> GarbageCollection {
        let newest = chain.catalog.id();
        let mut keep_from = retention_start(
            newest,
            &chain.clock_jumps,
            self.settings.interval_ms,
            self.settings.retention_ms,
        );
        // The newest complete point never expires.
        let complete = chain.catalog.last_complete.unwrap_or(newest);
        keep_from.sequences.end = keep_from.sequences.end.min(complete.sequence + 1);

        let scope = CollectionScope {
            keep_from,
            unpublished_from: first_unpublished.map_or(u64::MAX, |pack| pack.sequence),
            newest: newest.sequence,
            late_packs: chain.catalog.late_packs.clone(),
        };
        GarbageCollection::new(self.repository.clone(), scope)
    }
}
