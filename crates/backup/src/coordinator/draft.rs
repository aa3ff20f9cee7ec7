//! Builds one restore point from a sample of all partitions' offsets, and updates the catalog (the backup's
//! index).
//!
//! A *pack* is an object with record batches, and an *extent* is one partition's part of a pack. A *tail* is
//! an incremental upload, a *base* is a full upload that replaces a partition's extents, and a *rewrite*
//! copies extents into a new pack.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt::Display;

use ottla_common::fault_injection::{Invariant, is_enforced};

use super::environment::{BackupCluster, BackupSettings, call_each};
use super::planning::{PendingFullUpload, common_extents, needs_full_upload, next_rewrites, range_after};
use super::sampling::ClusterSample;
use super::store_checks::StoreChecks;
use crate::catalog::{Catalog, PartitionChange, PartitionKey, Point};
use crate::error::BackupError;
use crate::extent::{Extent, PackId};
use crate::protocol::{EpochsRequest, PartitionSample};
use crate::repository::Repository;
use crate::state::{self, PlanId};
use crate::upload::{LogRange, TaskOutcome, UploadRequest, UploadTask, UploadWork};

/// Limits the size of a request, which lists all extents of its rewrites.
const REWRITES_PER_REQUEST: usize = 512;

pub(super) struct PointDraft<'a> {
    pub(super) cluster: &'a dyn BackupCluster,
    pub(super) repository: &'a Repository,
    pub(super) settings: &'a BackupSettings,
    pub(super) sample: &'a ClusterSample,
    pub(super) catalog: &'a mut Catalog,
    pub(super) full_uploads: &'a mut BTreeMap<PartitionKey, PendingFullUpload>,
    /// Packs with much unreferenced data.
    pub(super) sparse_packs: &'a BTreeSet<PackId>,
    pub(super) missing_packs: &'a BTreeSet<PackId>,
    pub(super) store_checks: &'a StoreChecks,
    pub(super) point: Point,
    /// Whether records remain that an immediate next point would upload.
    pub(super) has_backlog: bool,
}

impl PointDraft<'_> {
    /// Uploads each partition up to its sampled end offset, as far as currently possible.
    pub(super) async fn build(&mut self) -> Result<(), BackupError> {
        self.reuse_restored_packs().await?;
        self.check_new_leaders().await?;

        let image = &self.sample.image;
        self.full_uploads.retain(|key, _| image.topics.by_id(&key.topic_id()).is_some());

        let mut tasks = BTreeMap::<i32, Vec<UploadTask>>::new();
        for (&key, (broker, sample)) in &self.sample.partitions {
            if self.has_current_leader_epoch(sample) {
                self.advance_start(sample)?;
                self.apply_full_upload(sample)?;
                let partition_tasks = self.plan_uploads(sample).into_iter().map(|work| UploadTask {
                    key,
                    epoch: sample.epoch,
                    work,
                });
                tasks.entry(*broker).or_default().extend(partition_tasks);
            }
        }
        tasks.retain(|_, broker_tasks| !broker_tasks.is_empty());
        self.upload(tasks).await?;

        for (key, (_, sample)) in &self.sample.partitions {
            if let Some(damage) = self.full_uploads.get(key).and_then(|upload| upload.repairs.clone()) {
                self.record_problem(*key, &damage);
            }
            if self.catalog.partitions.get(key).map(|stored| stored.offsets().end) != Some(sample.end) {
                self.record_problem(*key, &"its upload has not finished");
            }
        }
        Ok(())
    }

    fn has_current_leader_epoch(&self, sample: &PartitionSample) -> bool {
        self.catalog
            .partitions
            .get(&sample.key)
            .is_some_and(|stored| stored.leader_epoch == Some(sample.epoch))
    }

    fn change(&mut self, key: PartitionKey, change: PartitionChange) -> Result<(), BackupError> {
        if !matches!(&change, PartitionChange::Extents(extents) if extents.is_empty()) {
            self.catalog.change_partition(key, &change)?;
            self.point.partitions.push((key, change));
        }
        Ok(())
    }

    fn topic_name(&self, key: PartitionKey) -> &str {
        self.sample.image.topics.by_id(&key.topic_id()).map_or("", |topic| &topic.name)
    }

    fn record_problem(&mut self, key: PartitionKey, cause: &dyn Display) {
        if self.point.header.problem.is_none() {
            self.point.header.problem =
                Some(format!("{}-{} is behind, because {cause}", self.topic_name(key), key.index));
        }
    }

    /// A topic restored from this backup reuses its packs. All points would be partial during a second
    /// upload.
    async fn reuse_restored_packs(&mut self) -> Result<(), BackupError> {
        let image = &self.sample.image;
        for (name, id) in state::topics_with::<PlanId>(image, state::PLAN) {
            let stored_topic_id = self.catalog.topics.get(&*name).map(|topic| topic.key(0).topic_id());
            let is_new = stored_topic_id != image.topics.by_name(&name).map(|topic| topic.id)
                && !(self.settings.excludes)(&name);
            if is_new
                && id.source == self.repository.cluster_id
                && let Ok(plan) = self.repository.load_plan(id.nonce).await
            {
                for (key, partition) in plan.partitions {
                    self.change(key, PartitionChange::Start(partition.offsets.start))?;
                    self.change(key, PartitionChange::Extents(partition.extents))?;
                }
            }
        }
        Ok(())
    }

    /// Drops the extents that diverge from a new leader's log, as they can after an unclean election.
    async fn check_new_leaders(&mut self) -> Result<(), BackupError> {
        let mut by_new_leader = BTreeMap::<i32, Vec<&PartitionSample>>::new();
        for (broker, sample) in
            self.sample.partitions.values().filter(|(_, sample)| !self.has_current_leader_epoch(sample))
        {
            by_new_leader.entry(*broker).or_default().push(sample);
        }

        let requests = by_new_leader.iter().map(|(id, broker_samples)| {
            (*id, EpochsRequest(broker_samples.iter().map(|sample| (sample.key, sample.epoch)).collect()))
        });
        let requests: Vec<_> = requests.collect();
        let results = call_each(self.cluster, requests).await;

        for (samples, (_, result)) in by_new_leader.into_values().zip(results) {
            let mut histories = result.unwrap_or_default().into_iter();
            for &PartitionSample { key, epoch, end, .. } in samples {
                let Some(epochs) = histories.next().flatten() else {
                    self.record_problem(key, &"its leader has changed");
                    continue;
                };

                let extents = self.catalog.partitions.get(&key).map_or(&[][..], |stored| &stored.extents);
                let restored = state::restored_offsets(&self.sample.image, self.topic_name(key), key.index);
                let keep = if is_enforced(Invariant::CompareBackupEpochs) {
                    common_extents(extents, &epochs, end, restored.map(|(_, end)| end))
                } else {
                    extents.len()
                };
                self.change(key, PartitionChange::Leader { epoch, keep })?;
            }
        }
        Ok(())
    }

    fn advance_start(&mut self, sample: &PartitionSample) -> Result<(), BackupError> {
        let Some(stored) = self.catalog.partitions.get(&sample.key) else { return Ok(()) };
        // A new leader may still have records that its predecessor had deleted.
        let start = if stored.extents.is_empty() { sample.start } else { sample.start.max(stored.start) };
        if start == stored.start { Ok(()) } else { self.change(sample.key, PartitionChange::Start(start)) }
    }

    fn apply_full_upload(&mut self, sample: &PartitionSample) -> Result<(), BackupError> {
        let is_valid = |base: &PendingFullUpload| base.epoch == sample.epoch && base.end > sample.start;
        let Some(mut base) = self.full_uploads.remove(&sample.key).filter(is_valid) else { return Ok(()) };
        base.extents.retain(|extent| extent.offsets.end > sample.start);
        if base.is_uploaded() {
            return self.change(sample.key, PartitionChange::Extents(base.extents));
        }
        self.full_uploads.insert(sample.key, base);
        Ok(())
    }

    fn plan_uploads(&mut self, sample: &PartitionSample) -> Vec<UploadWork> {
        let Some(stored) = self.catalog.partitions.get(&sample.key) else { return Vec::new() };
        let end = stored.offsets().end;
        if needs_full_upload(stored, sample.compacted_bytes, self.point.header.oldest, self.settings) {
            self.full_uploads.entry(sample.key).or_insert_with(|| PendingFullUpload::new(sample.epoch, end));
        }

        let base = self.full_uploads.get(&sample.key);
        let mut work = Vec::new();
        // Even an empty task advances the offset up to which the log cleaner may compact.
        if (end < sample.end || sample.compacted_bytes.is_some()) && base.is_none_or(|base| base.end <= end) {
            work.push(UploadWork::Tail(range_after(&stored.extents, stored.start, sample.end)));
        }
        match base {
            Some(base) => work.push(base.next_work(stored.start)),
            None => work.extend(next_rewrites(stored, self.missing_packs, self.sparse_packs, self.settings)),
        }
        work
    }

    async fn upload(&mut self, mut tasks: BTreeMap<i32, Vec<UploadTask>>) -> Result<(), BackupError> {
        for (broker, error) in self.store_checks.brokers_with_other_store() {
            for task in tasks.remove(&broker).unwrap_or_default() {
                let failed = TaskOutcome { error: Some(error.clone()), ..TaskOutcome::default() };
                self.apply_outcome(broker, &task, failed)?;
            }
        }

        let mut requests = Vec::new();
        for (broker, tasks) in &mut tasks {
            self.prioritize(tasks);
            let first_pack = PackId { sequence: self.point.header.id.sequence, nonce: self.cluster.nonce() };
            let location = self.repository.location.name.clone();
            let pack_bytes = self.settings.pack_bytes;
            let request = UploadRequest { location, first_pack, pack_bytes, tasks: tasks.clone() };
            requests.push((*broker, request));
        }

        let results = call_each(self.cluster, requests).await;
        for (tasks, (broker, result)) in tasks.into_values().zip(results) {
            let failed = TaskOutcome { error: result.as_ref().err().cloned(), ..TaskOutcome::default() };
            let outcomes = result.unwrap_or_default().into_iter().chain(std::iter::repeat(failed));
            for (task, outcome) in tasks.iter().zip(outcomes) {
                self.apply_outcome(broker, task, outcome)?;
            }
        }
        Ok(())
    }

    /// Short tails go first, so that one partition's backlog delays no other. Rewrites go oldest first.
    fn prioritize(&self, tasks: &mut Vec<UploadTask>) {
        let is_behind =
            |key, end| self.catalog.partitions.get(key).is_some_and(|stored| stored.offsets().end < end);
        let mut ranked: Vec<_> = tasks
            .iter()
            .map(|task| match &task.work {
                UploadWork::Tail(_) if self.repaired_by(task).is_some() => (2, 0),
                // Even a short range can be slow if its records must be read from another backup.
                UploadWork::Tail(range) if self.is_restored(task.key, range) => (0, u64::MAX),
                UploadWork::Tail(range) => (0, range.end.0.abs_diff(range.from.offsets.end.0)),
                UploadWork::Base(range, _) => (1, u64::from(!is_behind(&task.key, range.end))),
                UploadWork::Rewrite(parts) => (2, parts.last().map_or(0, |extent| extent.pack.sequence)),
            })
            .zip(0..)
            .collect();

        ranked.sort_unstable();
        ranked.truncate(ranked.partition_point(|((kind, _), _)| *kind < 2) + REWRITES_PER_REQUEST);
        *tasks = ranked.into_iter().filter_map(|(_, index): (_, usize)| tasks.get(index).cloned()).collect();
    }

    /// Whether the range begins with records from a restore.
    fn is_restored(&self, key: PartitionKey, range: &LogRange) -> bool {
        state::restored_offsets(&self.sample.image, self.topic_name(key), key.index)
            .is_some_and(|(_, end)| range.from.offsets.end < end)
    }

    /// The extent that a task replaces, if it is a tail whose records the backup already has.
    fn repaired_by(&self, task: &UploadTask) -> Option<&Extent> {
        let UploadWork::Tail(range) = &task.work else { return None };
        let extents = &self.catalog.partitions.get(&task.key)?.extents;
        let index = extents.binary_search_by_key(&range.end, |extent| extent.offsets.end).ok()?;
        extents.get(index).filter(|_| range.from.offsets.end < range.end)
    }

    /// A repair that has failed or ended early is repeated with the next point.
    fn apply_repair(
        &mut self,
        task: &UploadTask,
        lost_extent: Extent,
        mut outcome: TaskOutcome,
    ) -> Result<(), BackupError> {
        if outcome.needs_base {
            let end = self
                .catalog
                .partitions
                .get(&task.key)
                .map_or(lost_extent.offsets.end, |stored| stored.offsets().end);
            let damage = format!("{} is missing or corrupt", self.repository.pack_key(lost_extent.pack));
            let base =
                self.full_uploads.entry(task.key).or_insert_with(|| PendingFullUpload::new(task.epoch, end));
            base.repairs = Some(BackupError::Damaged(damage));
            return Ok(());
        }

        let Some(last) =
            outcome.extents.last_mut().filter(|extent| extent.offsets.end == lost_extent.offsets.end)
        else {
            return Ok(());
        };
        // A transaction can have begun below the log start offset.
        last.open = lost_extent.open;
        self.change(task.key, PartitionChange::Extents(outcome.extents))
    }

    fn apply_outcome(
        &mut self,
        broker: i32,
        task: &UploadTask,
        outcome: TaskOutcome,
    ) -> Result<(), BackupError> {
        if let Some(lost_extent) = self.repaired_by(task).cloned() {
            return self.apply_repair(task, lost_extent, outcome);
        }

        let TaskOutcome { extents, cleanings, needs_base, error } = outcome;
        let key = task.key;
        let has_progress = needs_base || !extents.is_empty();
        let Some((_, sample)) = self.sample.partitions.get(&key) else { return Ok(()) };
        match (&task.work, self.full_uploads.get_mut(&key)) {
            (UploadWork::Base(range, _), Some(base)) if base.end == range.end && needs_base => {
                (base.extents, base.cleanings) = (Vec::new(), None);
            }
            (UploadWork::Base(range, _), Some(base)) if base.end == range.end => {
                base.extents.extend(extents);
                base.cleanings = cleanings.or(base.cleanings);
            }
            (UploadWork::Base(..), _) => {}
            (UploadWork::Rewrite(_), None) if matches!(error, Some(BackupError::Damaged(_))) => {
                let end = self.catalog.partitions.get(&key).map_or(sample.end, |stored| stored.offsets().end);
                self.full_uploads.insert(
                    key,
                    PendingFullUpload { repairs: error.clone(), ..PendingFullUpload::new(task.epoch, end) },
                );
            }
            _ if needs_base => {
                drop(self.full_uploads.insert(key, PendingFullUpload::new(task.epoch, sample.end)));
            }
            _ => self.change(key, PartitionChange::Extents(extents))?,
        }
        if self.catalog.partitions.get(&key).is_some_and(|stored| stored.offsets().end < sample.end) {
            // Other partitions can use up the request's limits before this one starts.
            let is_deferred = error.is_none()
                && matches!(&task.work, UploadWork::Tail(range) if range.from.offsets.end < range.end);
            self.has_backlog |= has_progress || is_deferred;
            if let Some(error) = error {
                self.record_problem(key, &format_args!("broker {broker} failed to upload it: {error}"));
            }
        }
        Ok(())
    }
}
