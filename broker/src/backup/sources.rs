//! Chooses the backup that a restoring replica reads from: the restored backup, or the cluster's own. A
//! partition keeps its source until a read fails, and then changes to the other one.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_backup::restore::PartitionPlan;
use ottla_backup::state::{self, PlanId};
use ottla_backup::{BackupError, PartitionKey};
use ottla_log::Offset;
use ottla_quorum::MetadataImage;
use ottla_quorum::image::TopicImage;
use parking_lot::Mutex;
use tokio::time::Instant;
use tracing::info;

use super::reads::RestoreSource;
use super::service::BackupService;
use crate::partition::Partition;

/// The shortest time between two loads of the cluster's own backup.
const RELOAD_INTERVAL: Duration = Duration::from_secs(5);
/// A large index is loaded at most 1/N of the time.
const RELOAD_TIME_SHARE: u32 = 10;

/// The backups that have the records of one restore.
pub(super) struct RestoreSources {
    pub(super) service: Arc<BackupService>,
    pub(super) id: PlanId,
    original: OnceLock<Arc<RestoreSource>>,
    own: Mutex<Option<Arc<RestoreSource>>>,
    /// The result of the last load of the own backup, and until when it counts.
    last_load: tokio::sync::Mutex<Option<(Result<(), BackupError>, Instant)>>,
    /// The source of each partition. It outlasts a reload, which would restart a compacted download.
    chosen: Mutex<BTreeMap<PartitionKey, Arc<RestoreSource>>>,
    /// The sources that partitions have failed to read from.
    failed: Mutex<BTreeMap<PartitionKey, Arc<RestoreSource>>>,
}

impl RestoreSources {
    pub(super) fn new(service: Arc<BackupService>, id: PlanId) -> Arc<Self> {
        let (original, own, last_load, chosen, failed) = Default::default();
        Arc::new(Self { service, id, original, own, last_load, chosen, failed })
    }

    /// This broker's replicas that still lack records of this restore.
    pub(super) fn restoring_partitions(&self) -> Vec<Arc<Partition>> {
        let logs = self.service.logs();
        let mut hosted = Vec::new();
        for topic in self.topics(&logs.image) {
            hosted.extend(
                topic.partitions.keys().filter_map(|index| logs.find(PartitionKey::new(topic.id, *index))),
            );
        }
        hosted.retain(|partition| partition.is_restoring());
        hosted
    }

    fn topics<'a>(&self, image: &'a MetadataImage) -> Vec<&'a TopicImage> {
        let downloading = state::topics_with::<PlanId>(image, state::PLAN).into_iter();
        downloading
            .filter(|(_, plan)| *plan == self.id)
            .filter_map(|(name, _)| Some(&**image.topics.by_name(&name)?))
            .collect()
    }

    /// `None` until a backup with the replica's records is loaded.
    pub(super) fn source_for(&self, partition: &Partition) -> Option<Arc<RestoreSource>> {
        let key = partition.backup_key();
        let loaded = self.loaded_sources();

        let mut chosen = self.chosen.lock();
        let source =
            chosen.get(&key).into_iter().chain(&loaded).find(|source| source.covers(partition)).cloned()?;
        chosen.insert(key, Arc::clone(&source));
        Some(source)
    }

    /// The restored backup comes first.
    fn loaded_sources(&self) -> Vec<Arc<RestoreSource>> {
        let own = self.own.lock().clone();
        self.original.get().cloned().into_iter().chain(own).collect()
    }

    /// The sources that can replace `current`. A later load of the own backup is one of them.
    fn alternatives(&self, partition: &Partition, current: &Arc<RestoreSource>) -> Vec<Arc<RestoreSource>> {
        let mut sources = self.loaded_sources();
        sources.retain(|source| source.covers(partition) && !Arc::ptr_eq(source, current));
        sources
    }

    pub(super) fn has_replica_without_source(&self) -> bool {
        self.restoring_partitions().iter().any(|partition| self.source_for(partition).is_none())
    }

    /// Loads the plan from the backup that is restored, unless it is loaded.
    pub(super) async fn load_original(self: &Arc<Self>) -> Result<(), BackupError> {
        if self.original.get().is_some() {
            return Ok(());
        }

        let repository = self.service.repository(&self.id.source)?;
        let plan = self.service.load_plan(&self.id).await?;
        self.original.get_or_init(|| RestoreSource::new(self, repository, plan.partitions));
        Ok(())
    }

    pub(super) fn record_failure(&self, key: PartitionKey, source: &Arc<RestoreSource>) {
        self.failed.lock().insert(key, Arc::clone(source));
    }

    /// Moves each partition whose read has failed to another source.
    pub(super) async fn switch_after_failures(self: &Arc<Self>) {
        let failed = std::mem::take(&mut *self.failed.lock());
        if failed.is_empty() {
            return;
        }

        // The status shows the error of the source, which matters more.
        drop(self.load_original().await);
        let is_own_readable = self.load_own_backup().await.is_ok();

        for partition in self.restoring_partitions() {
            let key = partition.backup_key();
            let Some(current) = failed.get(&key) else { continue };
            let mut alternatives = self.alternatives(&partition, current).into_iter();
            if let Some(next) = alternatives.find(|source| is_own_readable || !source.is_fallback) {
                self.chosen.lock().insert(key, next);
            }
        }
    }

    /// Moves the partition to a source that has any of the `offsets`, which are damaged in `current`. Returns
    /// false if none has them, and an error if that is unknown.
    pub(super) async fn switch_after_damage(
        self: &Arc<Self>,
        partition: &Partition,
        current: &Arc<RestoreSource>,
        offsets: &Range<Offset>,
    ) -> Result<bool, BackupError> {
        let original = self.load_original().await;
        let own = self.load_own_backup().await;
        let mut failure = None;
        for load in [original, own] {
            match load {
                Ok(()) | Err(BackupError::Damaged(_)) => {}
                Err(error) => failure = Some(error),
            }
        }

        let key = partition.backup_key();
        for source in self.alternatives(partition, current) {
            let Some(plan) = source.partitions.get(&key) else { continue };
            match plan.has_intact_part(&source.repository, offsets).await {
                Ok(true) => {
                    self.chosen.lock().insert(key, Arc::clone(&source));
                    return Ok(true);
                }
                Ok(false) => {}
                Err(error) => failure = Some(error),
            }
        }
        failure.map_or(Ok(false), Err)
    }

    /// Loads the newest point of the cluster's own backup, unless that has just happened. It is loaded again
    /// after each failure, because nothing keeps its packs from expiring.
    pub(super) async fn load_own_backup(self: &Arc<Self>) -> Result<(), BackupError> {
        if self.service.setup.backup_location.is_none() || *self.id.source == *self.service.image().cluster_id
        {
            return Ok(());
        }

        let mut last_load = self.last_load.lock().await;
        let began = Instant::now();
        if let Some((result, _)) = last_load.as_ref().filter(|(_, until)| began < *until) {
            return result.clone();
        }

        let result = self.replace_own_source().await;
        let pause = (began.elapsed() * RELOAD_TIME_SHARE).max(RELOAD_INTERVAL);
        *last_load = Some((
            result.clone(),
            if result.is_ok() { began + pause } else { Instant::now() + RELOAD_INTERVAL },
        ));
        result
    }

    async fn replace_own_source(self: &Arc<Self>) -> Result<(), BackupError> {
        let repository = self.service.repository(&self.service.image().cluster_id)?;
        let catalog = repository.newest_catalog().await?;

        let image = self.service.image();
        let mut partitions = BTreeMap::new();
        for topic in self.topics(&image) {
            for &index in topic.partitions.keys() {
                let key = PartitionKey::new(topic.id, index);
                let Some((_, end)) = state::restored_offsets(&image, &topic.name, index) else { continue };
                partitions.extend(PartitionPlan::restored_part(&catalog, key, end).map(|plan| (key, plan)));
            }
        }

        let mut own = self.own.lock();
        let is_loaded = |key: &PartitionKey, plan: &PartitionPlan| {
            own.as_ref().is_some_and(|own| own.partitions.get(key) == Some(plan))
        };
        if !partitions.iter().all(|(key, plan)| is_loaded(key, plan)) {
            info!(
                source = self.id.source,
                partitions = partitions.len(),
                "a read of restored records has failed; loaded this cluster's own backup as a second source"
            );
            *own = Some(RestoreSource::new(self, repository, partitions));
        }
        Ok(())
    }
}
