//! Appends to the chain of restore points, as its only writer. Each point is a delta, and the *catalog* is
//! the accumulated state, which is stored periodically as a snapshot.
//!
//! Each point is created with a conditional write, and contains a nonce that was first committed to the
//! metadata log. A coordinator appends only after a point whose nonce is in its own cluster's metadata. The
//! nonce rotates every minute, so a cluster cloned from this one's disks is soon fenced.

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_wire::batch::crc32c;

use super::environment::{BackupCluster, BackupSettings};
use crate::catalog::{Catalog, Point, PointId};
use crate::codec::encode;
use crate::definition::Definition;
use crate::error::BackupError;
use crate::listing::ANY_TIME;
use crate::protocol::MetadataChange;
use crate::repository::Repository;
use crate::state::{self, CLUSTER, PlanId, StateEntry, WRITER};
use crate::timeline::{StepKind, TimeStep, max_point_interval_ms, next_time};

const NONCE_ROTATION_MS: i64 = 60_000;

pub(crate) struct Chain {
    /// Includes the unpublished point.
    pub(crate) catalog: Catalog,
    pub(super) unpublished: Option<Bytes>,
    /// The key and the content of an import's notes on the unpublished point. They are written first.
    pub(crate) unpublished_notes: Option<(String, Bytes)>,
    pub(crate) oldest_catalog: Option<PointId>,
    pub(super) last_catalog: Option<PointId>,
    /// The last catalog that started a garbage collection.
    pub(super) last_gc_catalog: Option<PointId>,
    /// Clock jumps between consecutive points, oldest first.
    pub(super) clock_jumps: Vec<TimeStep>,
    /// Clock jumps and gaps between points. They are stored only after their point is published, because
    /// another coordinator could win the conditional write.
    pending_jumps_and_gaps: Vec<(StepKind, TimeStep)>,
    /// The newest stored definition. `None` until it is needed.
    pub(super) definition: Option<Definition>,
    /// The current nonce, and when it was committed.
    nonce: Option<(u64, Millis)>,
    /// The store has changed, so the chain must be loaded again.
    pub(crate) is_outdated: bool,
    /// The corruption that kept the newest points from being applied. Cleared by
    /// [`Self::skip_corrupt_points`].
    pub(crate) corruption: Option<BackupError>,
    /// The store has no point, although this cluster has published some there.
    pub(super) has_lost_all_points: bool,
    /// Replaying the stored points does not yield `catalog`, so it must be stored before the next point.
    pub(super) needs_catalog: bool,
}

impl Chain {
    pub(super) async fn load(
        repository: &Repository,
        settings: &BackupSettings,
    ) -> Result<Self, BackupError> {
        let last_catalog = repository.last_catalog(0..u64::MAX, ANY_TIME).await?;
        let (catalog, corruption) = match repository.newest_catalog().await {
            Err(corruption @ BackupError::Damaged(_)) => {
                (repository.salvage(last_catalog).await?, Some(corruption))
            }
            newest => (newest?, None),
        };
        let mut chain = Self {
            catalog,
            needs_catalog: corruption.is_some(),
            corruption,
            has_lost_all_points: false,
            unpublished: None,
            unpublished_notes: None,
            oldest_catalog: repository.oldest_catalog().await?,
            last_catalog,
            last_gc_catalog: last_catalog,
            clock_jumps: repository.steps(StepKind::Jump).await?,
            pending_jumps_and_gaps: Vec::new(),
            definition: None,
            nonce: None,
            is_outdated: false,
        };

        // The previous coordinator may have stopped after publishing a point but before storing its clock
        // jump.
        let to = chain.catalog.id();
        if to.sequence > 1
            && chain.clock_jumps.last().is_none_or(|jump| jump.to < to)
            && let Some(from) = repository.time_of(to.sequence - 1).await?
        {
            chain.record_jump(TimeStep { from, to }, settings);
        }
        Ok(chain)
    }

    /// Continues a corrupt chain with an empty, partial point. Its conditional write fences any coordinator
    /// that still has the lost state in memory, so the catalog can safely revert to the salvaged state.
    pub(crate) fn skip_corrupt_points(&mut self, writer: u64, settings: &BackupSettings) {
        let mut header = self.catalog.header.clone();
        header.writer = writer;
        header.id.sequence += 1;
        header.id.time = next_time(header.id.time, header.id.time);
        header.interval_ms = settings.interval_ms;
        header.problem = self.corruption.take().map(|error| error.to_string());
        self.append(&Point { header, ..Point::default() }, settings);
    }

    /// Stages a point for publishing, and returns its size. Its partition changes must already be in the
    /// catalog.
    pub(super) fn append(&mut self, point: &Point, settings: &BackupSettings) -> u64 {
        let to = point.header.id;
        if to.sequence > 1 {
            self.record_jump(TimeStep { from: self.catalog.id().time, to }, settings);
        }
        if let Some(gap) = self.catalog.last_complete.map(|last| TimeStep { from: last.time, to })
            && point.header.problem.is_none()
            && gap.duration_ms() > max_point_interval_ms(settings.interval_ms)
        {
            self.pending_jumps_and_gaps.push((StepKind::Gap, gap));
        }

        self.catalog.finish(point);
        self.unpublished.insert(encode(point)).len() as u64
    }

    fn record_jump(&mut self, step: TimeStep, settings: &BackupSettings) {
        if step.is_jump(settings.interval_ms, settings.retention_ms) {
            self.clock_jumps.push(step);
            self.pending_jumps_and_gaps.push((StepKind::Jump, step));
        }
    }

    /// Returns the nonce for the next point. Before it rotates the nonce, it checks that this cluster owns
    /// the chain.
    pub(super) async fn writer_nonce(
        &mut self,
        cluster: &dyn BackupCluster,
        repository: &Repository,
    ) -> Result<u64, BackupError> {
        let now = cluster.monotonic();
        if let Some((nonce, _)) = self.nonce.filter(|(_, since)| now.since(*since) < NONCE_ROTATION_MS) {
            return Ok(nonce);
        }
        let image = cluster.fresh_image().await?;
        let head = self.catalog.id().sequence;
        // While the backup location is being changed, brokers append to two chains.
        let prefix = format!("{WRITER}{:08x}.", crc32c(repository.location.name.as_bytes()));
        let writers = state::with_prefix(&image, CLUSTER, &prefix);
        let last_writer = self.catalog.header.writer.to_string();
        // The backup may have been copied from another location.
        let all_writers = state::with_prefix(&image, CLUSTER, WRITER);
        let owns_chain =
            head == 0 || all_writers.iter().any(|(key, _)| key.rsplit('.').next() == Some(&last_writer));
        if !owns_chain && self.nonce.is_none() {
            self.is_outdated = true;
            return Err(BackupError::Fenced(repository.location.name.clone()));
        }
        self.check_unchanged(repository, head).await?;
        repository.register(state::get(&image, CLUSTER, state::PLAN).map(|plan: PlanId| plan.source)).await?;

        self.has_lost_all_points |=
            head == 0 && writers.iter().any(|(_, first)| first.parse().is_ok_and(|first: u64| first > 1));

        // A writer that has lost one conditional write never writes again, so its nonce can be removed.
        let is_replaced = |(nonce, first): &(&str, &str)| {
            *nonce != last_writer && first.parse().is_ok_and(|first: u64| first <= head)
        };
        let replaced = writers.into_iter().filter(is_replaced);
        let mut entries: Vec<_> =
            replaced.map(|(suffix, _)| StateEntry::remove(CLUSTER, &format!("{prefix}{suffix}"))).collect();
        let nonce = cluster.nonce();
        entries.push(StateEntry::set(CLUSTER, &format!("{prefix}{nonce}"), &(head + 1)));
        cluster.commit_change(MetadataChange::State(entries)).await?;
        self.nonce = Some((nonce, now));
        Ok(nonce)
    }

    /// Postpones the next rotation, which needs the controllers.
    pub(super) fn keep_nonce(&mut self, now: Millis) {
        self.nonce = self.nonce.map(|(nonce, _)| (nonce, now));
    }

    /// A conditional write alone would miss a later point that has expired, and an emptied bucket.
    pub(crate) async fn check_unchanged(
        &mut self,
        repository: &Repository,
        head: u64,
    ) -> Result<(), BackupError> {
        let known_sequence = self.last_catalog.unwrap_or_default().sequence;
        let last = repository.last_catalog(known_sequence..u64::MAX, ANY_TIME).await?;
        if last < self.last_catalog || last.is_some_and(|last| last.sequence > head) {
            return Err(self.mark_outdated());
        }

        self.oldest_catalog = repository.oldest_catalog().await?;
        self.last_catalog = last;
        self.clock_jumps.retain(|jump| Some(jump.to) > self.oldest_catalog);
        Ok(())
    }

    /// Writes the unpublished point, if there is one. After a failure it must be tried again.
    pub(super) async fn publish(&mut self, repository: &Repository) -> Result<(), BackupError> {
        if let Some((key, notes)) = &self.unpublished_notes {
            repository.write(key, notes.clone()).await?;
            self.unpublished_notes = None;
        }

        if let Some(point) = self.unpublished.clone()
            && !repository.create(&repository.point_key(self.catalog.id().sequence), point).await?
        {
            return Err(self.mark_outdated());
        }
        self.unpublished = None;

        while let Some((kind, step)) = self.pending_jumps_and_gaps.last().copied() {
            repository.record_step(kind, step).await?;
            self.pending_jumps_and_gaps.pop();
        }
        Ok(())
    }

    pub(super) async fn write_catalog(&mut self, repository: &Repository) -> Result<(), BackupError> {
        let id = self.catalog.id();
        self.check_unchanged(repository, id.sequence).await?;
        repository.write(&repository.catalog_key(id), encode(&self.catalog)).await?;
        self.oldest_catalog.get_or_insert(id);
        self.last_catalog = Some(id);
        self.needs_catalog = false;
        Ok(())
    }

    fn mark_outdated(&mut self) -> BackupError {
        self.is_outdated = true;
        BackupError::unavailable("another broker or program has changed the backup")
    }
}
