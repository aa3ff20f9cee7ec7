//! Chooses the backup that a restoring replica reads from. That is the restored backup, until it fails. From
//! then on, the cluster's own backup serves each partition whose restored records it has.

use std::collections::BTreeMap;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use ottla_backup::restore::PartitionPlan;
use ottla_backup::state::{self, PlanId};
use ottla_backup::{BackupError, PartitionKey};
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
    has_failed: AtomicBool,
}

impl RestoreSources {
    pub(super) fn new(service: Arc<BackupService>, id: PlanId) -> Arc<Self> {
        let (original, own, last_load, has_failed) = Default::default();
        Arc::new(Self { service, id, original, own, last_load, has_failed })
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
        let has_records = |source: &Arc<RestoreSource>| {
            let plan = source.partitions.get(&partition.backup_key());
            plan.is_some_and(|plan| plan.offsets.start <= partition.log_start_offset())
        };
        let own = self.own.lock().clone();
        own.filter(has_records).or_else(|| self.original.get().cloned())
    }

    pub(super) fn has_replica_without_source(&self) -> bool {
        self.restoring_partitions().iter().any(|partition| self.source_for(partition).is_none())
    }

    /// Loads the plan from the backup that is restored.
    pub(super) async fn load_original(self: &Arc<Self>) -> Result<(), BackupError> {
        let repository = self.service.repository(&self.id.source)?;
        let plan = self.service.load_plan(&self.id).await?;
        self.original.get_or_init(|| RestoreSource::new(self, repository, plan.partitions));
        Ok(())
    }

    /// Called when a read from a source has failed.
    pub(super) fn record_failure(&self) {
        self.has_failed.store(true, Ordering::Relaxed);
    }

    pub(super) async fn fall_back_after_failure(self: &Arc<Self>) {
        if self.has_failed.swap(false, Ordering::Relaxed) {
            // The status shows the error of the source, which matters more.
            drop(self.load_own_backup().await);
        }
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
        if own.as_ref().map_or(!partitions.is_empty(), |own| own.partitions != partitions) {
            info!(
                source = self.id.source,
                partitions = partitions.len(),
                "a read of restored records has failed; continuing from this cluster's own backup"
            );
            *own = Some(RestoreSource::new(self, repository, partitions));
        }
        Ok(())
    }
}
