//! Copies the restored records of tiered topics from the backup to tiered storage.
//!
//! Only leaders copy, in rounds. A round downloads one chunk for each of a few partitions, uploads the
//! segments and deletes the local files. Rounds keep no state, so a new leader repeats at most one chunk.

use std::collections::VecDeque;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, join_all, ready};
use ottla_backup::BackupError;
use ottla_backup::restore::{DownloadTarget, PartitionPlan, RestoreChunk, download};
use ottla_common::clock;
use ottla_log::{LeaderEpoch, Offset, RestoredPrefix};

use super::downloads::{Progress, Replicas, report_and_back_off};
use super::reads::RestoringReplica;
use super::run::FailureLog;
use super::service::BackupService;
use crate::partition::{ImportChunk, ImportError, ImportTarget, ImportTier, Partition};

const MAX_CHUNK_BYTES: u64 = 256 << 20;
const MAX_ROUND_BYTES: u64 = 1 << 30;
const MAX_ROUND_PARTITIONS: usize = 16;
/// A round uses at most 1/N of the disk space that is available to producers.
const FREE_SPACE_DIVISOR: u64 = 4;

/// A partition that this broker leads, and whose restored records are not all in tiered storage yet.
struct PartitionImport<'a> {
    replica: &'a RestoringReplica,
    plan: &'a PartitionPlan,
    target: Arc<dyn ImportTarget>,
    epoch: LeaderEpoch,
    missing_offsets: Range<Offset>,
}

struct StagedChunk<'a> {
    copy: PartitionImport<'a>,
    chunk: RestoreChunk,
    prefix: RestoredPrefix,
}

struct CopyRound<'a>(Vec<StagedChunk<'a>>);

/// One result for each partition that a pass has worked on.
type CopyResults = Vec<Result<(), BackupError>>;

impl BackupService {
    /// Whether tiered storage has all of a replica's restored records.
    pub(super) fn is_import_complete(&self, partition: &Arc<Partition>) -> bool {
        self.tiering
            .as_ref()
            .and_then(|tier| tier.target(partition)?.offsets_to_import())
            .is_some_and(|missing| missing.is_empty())
    }

    pub(super) async fn import_to_tiered_storage(&self, replicas: &Replicas, progress: Arc<Progress>) {
        let mut log = FailureLog::new("failed to copy restored records to tiered storage");
        loop {
            let mut leaders: Vec<_> = replicas.lock().values().cloned().collect();
            leaders.retain(|replica| {
                replica.partition.is_tiered() == Some(true) && replica.partition.leadership().is_leader
            });

            let tiering = self.tiering.clone();
            let task_progress = Arc::clone(&progress);
            let pass = async move { copy_one_chunk_each(tiering, &leaders, &task_progress).await };
            let results =
                self.run_blocking(pass.boxed()).await.flatten().unwrap_or_else(|error| vec![Err(error)]);

            let has_advanced = results.iter().any(Result::is_ok);
            let problem = results.into_iter().find_map(Result::err);
            if has_advanced {
                // One failing partition must not slow down the others.
                log.record(problem.as_ref());
                progress.lock().last_error = problem;
            } else {
                report_and_back_off(&progress, &mut log, problem).await;
            }
        }
    }
}

async fn copy_one_chunk_each(
    tiering: Option<Arc<dyn ImportTier>>,
    leaders: &[Arc<RestoringReplica>],
    progress: &Progress,
) -> Result<CopyResults, BackupError> {
    let mut queue: VecDeque<_> =
        leaders.iter().filter_map(|replica| PartitionImport::of(replica, tiering.as_deref()?)).collect();
    progress.lock().remaining_bytes =
        leaders.iter().map(|replica| missing_bytes(replica, tiering.as_deref())).sum();

    queue.make_contiguous().sort_by_key(|copy| !copy.replica.source.is_fallback);

    let mut results = CopyResults::new();
    let Some(first) = leaders.first() else { return Ok(results) };
    let tiering =
        tiering.ok_or_else(|| first.failure(&"tiered storage is off on this broker; set rsm.config.*"))?;

    while !queue.is_empty() && tiering.accepts_imports().map_err(|error| first.failure(&error))? {
        let round = CopyRound::begin(&mut queue, &mut results);
        results.extend(round.run(progress).await?);
    }
    Ok(results)
}

/// All restored records count as missing until the remote segment metadata is loaded.
fn missing_bytes(replica: &RestoringReplica, tiering: Option<&dyn ImportTier>) -> u64 {
    let missing_in_tier = tiering.and_then(|tier| tier.target(&replica.partition)?.offsets_to_import());
    let missing = missing_in_tier.unwrap_or_else(|| replica.partition.offsets_in_backup());
    replica.plan().filter(|_| !missing.is_empty()).map_or(0, |plan| plan.bytes_in(&missing))
}

impl<'a> PartitionImport<'a> {
    fn of(replica: &'a RestoringReplica, tiering: &dyn ImportTier) -> Option<Self> {
        let epoch = LeaderEpoch(replica.partition.leadership().epoch);
        replica.partition.check_leader(epoch.0).ok()?;

        let target = tiering.target(&replica.partition)?;
        let missing_offsets = target.offsets_to_import().filter(|range| !range.is_empty())?;
        Some(Self { replica, plan: replica.plan()?, target, epoch, missing_offsets })
    }

    /// The disk space limit of a round. It bypasses the producers' space accounting, which detects deleted
    /// files only once a second.
    fn round_bytes(&self) -> u64 {
        let directory = self.replica.partition.directory();
        let free = directory.file_system().available().saturating_sub(directory.file_system().reserve());
        (u64::try_from(free).unwrap_or(0) / FREE_SPACE_DIVISOR).min(MAX_ROUND_BYTES)
    }

    fn stage(self, chunk: RestoreChunk, reserved_bytes: u64) -> Result<StagedChunk<'a>, BackupError> {
        let replica = self.replica;
        replica.check_free_space(chunk.bytes, reserved_bytes).map_err(|error| replica.failure(&error))?;

        let prefix =
            replica.partition.begin_staging(&chunk, clock::now()).map_err(|error| replica.failure(&error))?;
        Ok(StagedChunk { copy: self, chunk, prefix })
    }
}

impl<'a> CopyRound<'a> {
    /// Takes at least one partition from the queue, and only such with the same source.
    fn begin(queue: &mut VecDeque<PartitionImport<'a>>, failures: &mut CopyResults) -> Self {
        let mut chunks = Vec::<StagedChunk>::new();
        let mut reserved_bytes = 0_u64;
        while chunks.len() < MAX_ROUND_PARTITIONS
            && let Some(copy) = queue.pop_front()
        {
            let limit = copy.round_bytes();
            let chunk = copy.plan.newest_chunk(&copy.missing_offsets, limit.min(MAX_CHUNK_BYTES));
            let total = reserved_bytes.saturating_add(chunk.bytes);
            let is_fallback = copy.replica.source.is_fallback;
            if chunks
                .first()
                .is_some_and(|first| total > limit || first.copy.replica.source.is_fallback != is_fallback)
            {
                queue.push_front(copy);
                break;
            }

            match copy.stage(chunk, reserved_bytes) {
                Ok(staged) => {
                    chunks.push(staged);
                    reserved_bytes = total;
                }
                Err(error) => failures.push(Err(error)),
            }
        }
        Self(chunks)
    }

    async fn run(mut self, progress: &Progress) -> Result<CopyResults, BackupError> {
        let Some(source) = self.0.first().map(|staged| Arc::clone(&staged.copy.replica.source)) else {
            return Ok(CopyResults::new());
        };
        let _cleanup =
            StagingCleanup(self.0.iter().map(|staged| Arc::clone(&staged.copy.replica.partition)).collect());
        let ranges: Vec<_> =
            self.0.iter().map(|staged| (staged.copy.plan, staged.chunk.offsets.clone())).collect();
        let downloads = download(&source.repository, &ranges, &mut self).await;
        if downloads.is_err() {
            self.0.iter().for_each(|staged| staged.copy.replica.record_failure());
        }

        let mut uploads = Vec::new();
        for (staged, downloaded) in self.0.into_iter().zip(downloads?) {
            uploads.push(staged.finish(downloaded, progress).boxed());
        }
        Ok(join_all(uploads).await)
    }
}

/// Frees the space of a round that has failed or is canceled.
struct StagingCleanup(Vec<Arc<Partition>>);

impl Drop for StagingCleanup {
    fn drop(&mut self) {
        self.0.iter().for_each(|partition| partition.discard_staging());
    }
}

impl StagedChunk<'_> {
    async fn finish(
        self,
        downloaded: Result<(), BackupError>,
        progress: &Progress,
    ) -> Result<(), BackupError> {
        downloaded?;
        let replica = self.copy.replica;
        let bytes = self.chunk.bytes;
        self.upload().await.map_err(|error| replica.failure(&error))?;

        let remaining = &mut progress.lock().remaining_bytes;
        *remaining = remaining.saturating_sub(bytes);
        Ok(())
    }

    async fn upload(self) -> Result<(), ImportError> {
        let Self { copy, chunk, prefix } = self;
        let is_oldest = chunk.offsets.start <= copy.missing_offsets.start;
        let chunk = ImportChunk { records: prefix, end: chunk.offsets.end, is_oldest };
        copy.target.import(copy.epoch, chunk).await
    }
}

impl DownloadTarget for CopyRound<'_> {
    fn append(&mut self, index: usize, batches: Bytes) -> Result<(), BackupError> {
        let Some(StagedChunk { copy, prefix, .. }) = self.0.get_mut(index) else { return Ok(()) };
        copy.replica.partition.check_leader(copy.epoch.0).map_err(|error| copy.replica.failure(&error))?;
        prefix.push(&batches).map_err(|error| copy.replica.failure(&error))
    }

    fn accept_loss(
        &mut self,
        index: usize,
        offsets: Range<Offset>,
        corruption: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        match self.0.get(index) {
            Some(staged) => staged.copy.replica.accept_loss(offsets, corruption).boxed(),
            None => ready(Err(corruption)).boxed(),
        }
    }
}
