//! Downloads the records of restored replicas. Each leader and follower downloads its own copy into a log
//! prefix: segments that are prepended to the live log once complete. `tiered_history` handles tiered topics.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, ready};
use ottla_backup::restore::{DownloadTarget, PartitionPlan, download};
use ottla_backup::state::{self, PlanId};
use ottla_backup::{BackupError, PartitionKey};
use ottla_common::clock;
use ottla_log::{Offset, RestoredPrefix};
use parking_lot::Mutex;

use super::reads::RestoringReplica;
use super::run::FailureLog;
use super::service::BackupService;
use super::sources::RestoreSources;
use crate::partition::is_internal;
use crate::storage::Writer;

/// The poll interval for new replicas. A full disk can delay their creation without any metadata change.
const POLL_INTERVAL: Duration = Duration::from_millis(200);

pub(super) type Progress = Mutex<DownloadProgress>;
pub(super) type Replicas = Mutex<BTreeMap<PartitionKey, Arc<RestoringReplica>>>;

#[derive(Default)]
pub(super) struct DownloadProgress {
    pub(super) remaining_bytes: u64,
    pub(super) last_error: Option<BackupError>,
}

impl BackupService {
    /// Handles `BackupRequest::Downloaded`.
    ///
    /// # Errors
    /// The checkpoints cannot be written.
    pub async fn downloaded_partitions(&self) -> Result<Vec<PartitionKey>, BackupError> {
        let image = self.image();
        let partitions = Arc::clone(&self.partitions);
        let mut complete = partitions.all();
        complete.retain(|partition| state::is_downloading(&image, &partition.name().topic));
        complete.retain(|partition| !partition.has_remote_prefix() || self.is_import_complete(partition));

        let persist = async move {
            partitions.checkpoint_restored(&complete).map_err(BackupError::unavailable)?;
            Ok(complete
                .iter()
                .filter(|partition| !partition.directory().is_offline())
                .map(|partition| partition.backup_key())
                .collect())
        };
        self.run_blocking(persist.boxed()).await?
    }

    /// Runs one download task for each stored restore plan.
    pub(super) async fn supervise_downloads(self: Arc<Self>) {
        let new_plan = |image: &_| {
            state::stored_plans(image).into_iter().find(|plan| !self.downloads.lock().contains_key(plan))
        };

        loop {
            let Some(id) = new_plan(&*self.wait_for_image(&|image| new_plan(image).is_some()).await) else {
                continue;
            };
            self.downloads.lock().insert(id.clone(), Default::default());

            let service = Arc::clone(&self);
            self.spawn(Box::pin(async move {
                let is_over = |image: &_| !state::stored_plans(image).contains(&id);
                futures::future::select(
                    service.wait_for_image(&is_over).boxed(),
                    service.run_plan_downloads(&id).boxed(),
                )
                .await;
                service.downloads.lock().remove(&id);
            }));
        }
    }

    async fn run_plan_downloads(self: &Arc<Self>, id: &PlanId) {
        let [plan, internal, others, tiered] = self.downloads.lock().get(id).cloned().unwrap_or_default();
        let sources = RestoreSources::new(Arc::clone(self), id.clone());
        let replicas = Replicas::default();

        let load = async {
            load_plan(&sources, &plan).await;
            self.attach_readers(&sources, &replicas);
        };
        let attach = async {
            loop {
                self.attach_readers(&sources, &replicas);
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };
        let fall_back = async {
            loop {
                sources.switch_after_failures().await;
                tokio::time::sleep(POLL_INTERVAL).await;
            }
        };

        // The coordinators cannot load without the internal topics, so these have a download queue of their
        // own.
        let run_queue =
            |wants_internal, progress| self.download_replicas(&replicas, wants_internal, progress).boxed();
        futures::future::join_all([
            load.boxed(),
            attach.boxed(),
            fall_back.boxed(),
            run_queue(true, internal),
            run_queue(false, others),
            self.import_to_tiered_storage(&replicas, tiered).boxed(),
        ])
        .await;
    }

    async fn download_replicas(&self, replicas: &Replicas, wants_internal: bool, progress: Arc<Progress>) {
        // A restore drill's disk may be smaller than the backup. It downloads only the internal topics,
        // because coordinators cannot read from the object store.
        if self.setup.is_drill && !wants_internal {
            return;
        }

        let mut failure_log = FailureLog::new("failed to download from the backup");
        loop {
            let mut pending: Vec<_> = replicas.lock().values().cloned().collect();
            pending.retain(|replica| is_internal(&replica.partition.name().topic) == wants_internal);
            let task_progress = Arc::clone(&progress);
            let pass = async move { download_all(&pending, &task_progress).await };
            report_and_back_off(
                &progress,
                &mut failure_log,
                self.run_blocking(pass.boxed()).await.flatten().err(),
            )
            .await;
        }
    }

    /// Attaches a backup reader to each local replica that is still restoring, and drops the other readers.
    fn attach_readers(&self, sources: &RestoreSources, replicas: &Replicas) {
        let mut replicas = replicas.lock();
        let mut current = BTreeMap::new();
        for partition in sources.restoring_partitions() {
            let Some(source) = sources.source_for(&partition) else { continue };
            let key = partition.backup_key();
            // A reader for another source takes over the files of the unfinished download.
            let existing = replicas.remove(&key).filter(|replica| {
                Arc::ptr_eq(&replica.partition, &partition) && Arc::ptr_eq(&replica.source, &source)
            });
            current.insert(key, existing.unwrap_or_else(|| RestoringReplica::attach(&source, partition)));
        }

        for detached in std::mem::replace(&mut *replicas, current).into_values() {
            if detached.prefix.try_lock().is_none_or(|prefix| prefix.is_some()) {
                self.setup.handle.spawn_blocking(move || detached.partition.discard_restore());
            }
        }
    }
}

/// Loads the restore plan. A failure is reported and retried only while a replica has no other source.
async fn load_plan(sources: &Arc<RestoreSources>, progress: &Progress) {
    let mut failure_log = FailureLog::new("failed to read the restore plan");
    while let Err(error) = sources.load_original().await {
        if sources.has_replica_without_source() {
            drop(sources.load_own_backup().await);
        }
        let error = sources.has_replica_without_source().then_some(error);
        report_and_back_off(progress, &mut failure_log, error).await;

        while !sources.has_replica_without_source() {
            report_and_back_off(progress, &mut failure_log, None).await;
        }
    }
    progress.lock().last_error = None;
}

pub(super) async fn report_and_back_off(
    progress: &Progress,
    log: &mut FailureLog,
    error: Option<BackupError>,
) {
    progress.lock().last_error.clone_from(&error);
    log.record_and_back_off(error.as_ref()).await;
}

/// Returns the first error. A failing replica does not stop the others, but a failing store stops its own.
async fn download_all(replicas: &[Arc<RestoringReplica>], progress: &Progress) -> Result<(), BackupError> {
    let mut result = Ok(());
    let mut reserved_by_device = BTreeMap::new();
    for replica in replicas {
        result = result.and(replica.begin(reserved_by_device.entry(replica.partition.device()).or_default()));
    }
    progress.lock().remaining_bytes = replicas.iter().map(|replica| replica.remaining_bytes()).sum();

    let (from_own, from_original) =
        replicas.iter().map(|replica| &**replica).partition(|replica| replica.source.is_fallback);
    for group in [from_own, from_original] {
        result = result.and(download_from_one_source(group, progress).await);
    }
    result
}

async fn download_from_one_source(
    replicas: Vec<&RestoringReplica>,
    progress: &Progress,
) -> Result<(), BackupError> {
    let Some(source) = replicas.first().map(|replica| Arc::clone(&replica.source)) else { return Ok(()) };
    let mut ranges = Vec::new();
    let mut target = ReplicaWriter { progress, replicas: Vec::new(), has_advanced: false };
    for replica in replicas {
        if let Some(range) = replica.plan().zip(replica.prefix.lock().as_ref().map(RestoredPrefix::remaining))
        {
            ranges.push(range);
            target.replicas.push(replica);
        }
    }

    let results = download(&source.repository, &ranges, &mut target).await;
    // A single failure in a long download is no reason to change the source, which can restart it.
    if results.is_err() && !target.has_advanced {
        target.replicas.iter().for_each(|replica| replica.record_failure());
    }
    results?.into_iter().collect()
}

impl RestoringReplica {
    fn remaining_bytes(&self) -> u64 {
        if !self.partition.needs_prefix_download() {
            return 0;
        }

        let missing_offsets = || self.partition.offsets_in_backup();
        let range = self.prefix.lock().as_ref().map_or_else(missing_offsets, RestoredPrefix::remaining);
        self.plan().map_or(0, |plan| plan.bytes_in(&range))
    }

    /// Starts the download if the disk has space for it plus `reserved_bytes`. A full disk would block
    /// producers.
    fn begin(&self, reserved_bytes: &mut u64) -> Result<(), BackupError> {
        let mut prefix = self.prefix.lock();
        let is_running = prefix.is_some();
        if !is_running && self.partition.needs_prefix_download() {
            // Compaction may have removed the tombstones and markers of the records downloaded so far.
            if self.source.is_fallback && self.plan().is_some_and(PartitionPlan::is_compacted) {
                self.partition.discard_restore();
            }
            *prefix = self.partition.begin_restore(clock::now()).map_err(|error| self.failure(&error))?;
        }
        drop(prefix);

        let bytes = self.remaining_bytes();
        if !is_running {
            self.check_free_space(bytes, *reserved_bytes).map_err(|error| self.abandon(&error))?;
        }
        *reserved_bytes = reserved_bytes.saturating_add(bytes);
        Ok(())
    }

    pub(super) fn check_free_space(&self, bytes: u64, reserved_bytes: u64) -> Result<(), String> {
        let directory = self.partition.directory();
        let reserve = directory.file_system().reserve().unsigned_abs();
        if bytes > 0
            && !directory
                .file_system()
                .has_room_for(reserved_bytes.saturating_add(bytes).saturating_add(reserve))
        {
            return Err(format!("the disk has no room for its {bytes} bytes; expand the disk"));
        }
        Ok(())
    }

    /// Discards the partial download, because producers need the space or the files cannot be trusted.
    fn abandon(&self, cause: &dyn std::fmt::Display) -> BackupError {
        *self.prefix.lock() = None;
        self.partition.discard_restore();
        self.failure(cause)
    }

    pub(super) fn failure(&self, cause: &dyn std::fmt::Display) -> BackupError {
        BackupError::Unavailable(format!("cannot restore {}: {cause}", self.partition.name()))
    }
}

struct ReplicaWriter<'a> {
    progress: &'a Progress,
    replicas: Vec<&'a RestoringReplica>,
    has_advanced: bool,
}

impl DownloadTarget for ReplicaWriter<'_> {
    fn append(&mut self, index: usize, batches: Bytes) -> Result<(), BackupError> {
        let Some(replica) = self.replicas.get(index) else { return Ok(()) };
        let Some(mut prefix) = replica.prefix.lock().take() else { return Ok(()) };

        let partition = &replica.partition;
        let writer = if is_internal(&partition.name().topic) { Writer::Coordinator } else { Writer::Client };
        if !partition.needs_prefix_download() {
            return Err(replica.abandon(&"its records were deleted, or its topic is tiered now"));
        } else if !partition.directory().file_system().try_consume(batches.len(), writer) {
            return Err(replica.abandon(&"the disk is full; expand it"));
        }

        prefix.push(&batches).map_err(|error| replica.abandon(&error))?;
        *replica.prefix.lock() = Some(prefix);
        self.has_advanced |= !batches.is_empty();

        let remaining = &mut self.progress.lock().remaining_bytes;
        *remaining = remaining.saturating_sub(batches.len() as u64);
        Ok(())
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        match self.replicas.get(index) {
            Some(replica) => replica.accept_loss(offsets, corruption).boxed(),
            None => ready(Err(corruption)).boxed(),
        }
    }

    fn finish(&mut self, index: usize) -> Result<(), BackupError> {
        let Some(replica) = self.replicas.get(index) else { return Ok(()) };
        let Some(prefix) = replica.prefix.lock().take() else { return Ok(()) };
        let sealed = prefix.seal().map_err(|error| replica.abandon(&error))?;
        replica.partition.finish_restore(sealed, clock::now()).map_err(|error| replica.failure(&error))
    }
}
