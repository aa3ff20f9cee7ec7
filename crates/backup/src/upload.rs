//! Uploads ranges of a leader's logs for one restore point. It keeps no state between requests.
//!
//! A *pack* is a backup object with record batches, and an *extent* is one partition's part of a pack. A
//! *tail* is an incremental upload, and a *base* is a full upload of a compacted log.

use std::collections::BTreeMap;
use std::ops::Range;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_common::fault_injection::{Invariant, is_enforced};
use ottla_log::{LeaderEpoch, Offset};
use ottla_wire::batch::batches;
use serde::{Deserialize, Serialize};

use crate::catalog::PartitionKey;
use crate::error::BackupError;
use crate::extent::{Extent, PackId, total_bytes};
use crate::pack_writer::PackWriter;
use crate::repository::Repository;

/// The approximate limit on new records per restore point, in full packs.
const TAIL_PACKS: u64 = 32;
/// How long a backlog is read for one point. At 5 MB/s per connection, [`TAIL_PACKS`] fit into this time.
const BACKLOG_TIME_LIMIT_MS: i64 = 10_000;
/// The time limit for records that a restore has not downloaded yet. Their PUTs take about as long again.
const RESTORE_TIME_LIMIT_MS: i64 = 3000;

/// The logs that a broker leads.
pub trait LeaderLogs: Sync {
    /// Reads some whole batches from the start of `offsets`, or none if compaction has removed all of them.
    /// Also returns how often the cleaner has replaced segments of the log. May block on the disk.
    /// Fails unless the broker leads in `epoch` until the read has ended.
    fn read(
        &self,
        key: PartitionKey,
        epoch: LeaderEpoch,
        offsets: Range<Offset>,
    ) -> BoxFuture<'_, Result<(Bytes, u64), BackupError>>;

    /// Keeps the log cleaner below `limit`. The limit expires if the upload stalls at the same `position`.
    fn limit_cleaner(&self, key: PartitionKey, limit: Offset, position: Option<Offset>);

    /// Whether the upload should return a partial result now, before its request times out.
    fn is_out_of_time(&self) -> bool;

    /// Completes when the upload must give up its unfinished packs, to report the others in time.
    fn transfer_deadline(&self) -> BoxFuture<'_, ()>;

    /// The time since the request arrived.
    fn elapsed_ms(&self) -> i64;

    /// Whether a read at this offset goes to the backup that the partition is restored from.
    fn is_restoring(&self, key: PartitionKey, offset: Offset) -> bool;
}

/// What one broker uploads for one point.
#[derive(Debug, Clone, Serialize, Deserialize)]
pub struct UploadRequest {
    /// The coordinator's bucket and prefix. A broker's config can differ during a rolling restart.
    pub(crate) location: String,
    pub(crate) first_pack: PackId,
    pub(crate) pack_bytes: u64,
    /// New records come first.
    pub(crate) tasks: Vec<UploadTask>,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct UploadTask {
    pub(crate) key: PartitionKey,
    pub(crate) epoch: LeaderEpoch,
    pub(crate) work: UploadWork,
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) enum UploadWork {
    /// New or lost records. They must be uncompacted, because compaction may depend on records after the
    /// point.
    Tail(LogRange),
    /// A part of a compacted log, with the log's compaction count when the first part was read.
    Base(LogRange, Option<u64>),
    /// Copies consecutive extents into one.
    Rewrite(Vec<Extent>),
}

#[derive(Debug, Clone, Serialize, Deserialize)]
pub(crate) struct LogRange {
    /// An empty extent at the start of the range.
    pub(crate) from: Extent,
    /// Only the log start offset can lie within a batch.
    pub(crate) is_log_start: bool,
    pub(crate) end: Offset,
}

/// The result of one task.
#[derive(Debug, Clone, Default, Serialize, Deserialize)]
pub struct TaskOutcome {
    /// The uploaded extents. They can end early, after an error or at the request's size limit.
    pub(crate) extents: Vec<Extent>,
    /// The log's compaction count when the full upload began.
    pub(crate) cleanings: Option<u64>,
    /// The log cleaner compacted the range before it was read, so a full upload is needed.
    pub(crate) needs_base: bool,
    pub(crate) error: Option<BackupError>,
}

/// Runs the tasks. The returned extents are in the store. If a pack fails, each task keeps those before it.
///
/// # Errors
/// The coordinator uses another store.
pub async fn upload(
    repository: &Repository,
    logs: &dyn LeaderLogs,
    request: UploadRequest,
) -> Result<Vec<TaskOutcome>, BackupError> {
    let UploadRequest { location, first_pack, pack_bytes, tasks } = request;
    repository.check_location(&location)?;
    limit_cleaners(logs, &tasks);

    let mut packs =
        PackWriter::new(repository, first_pack, pack_bytes, repository.store().upload_budget_bytes() as u64);
    packs.deadline = Box::new(move || logs.transfer_deadline());
    // The limits keep a backlog from delaying the point. Whole rounds of PUTs leave no connection idle.
    let round_bytes = packs.max_bytes_in_flight();
    let limit =
        |packs: u64| pack_bytes.saturating_mul(packs).div_ceil(round_bytes).saturating_mul(round_bytes);

    let mut uploader = Uploader { repository, logs, packs, limit: 0, deadlines: BTreeMap::new() };
    let mut outcomes = Vec::new();
    let mut tail_bytes = 0;
    for task in &tasks {
        let is_tail = matches!(task.work, UploadWork::Tail(_));
        // Merges must keep up with new records.
        uploader.limit = if is_tail { limit(TAIL_PACKS) } else { limit(4).saturating_add(3 * tail_bytes) };
        outcomes.push(uploader.run(task).await);
        if is_tail {
            tail_bytes = uploader.packs.written;
        }
    }
    Ok(uploader.finish(outcomes).await)
}

fn limit_cleaners(logs: &dyn LeaderLogs, tasks: &[UploadTask]) {
    // A partition's base task follows its tail task, and overrides that task's limit.
    let limits: BTreeMap<_, _> = tasks
        .iter()
        .filter_map(|task| match &task.work {
            UploadWork::Tail(range) => Some((task.key, (range.from.offsets.end, range))),
            UploadWork::Base(range, _) => Some((task.key, (Offset::ZERO, range))),
            UploadWork::Rewrite(_) => None,
        })
        .collect();
    for (key, (limit, range)) in limits {
        logs.limit_cleaner(key, limit, Some(range.from.offsets.end).filter(|offset| *offset < range.end));
    }
}

/// A class of tasks that share a time limit. Each class has its own, so that none starves another.
#[derive(Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
enum UploadClass {
    Tails,
    Bases,
    Restores,
}

struct Uploader<'a> {
    repository: &'a Repository,
    logs: &'a dyn LeaderLogs,
    packs: PackWriter<'a>,
    limit: u64,
    /// The deadline of each class that has started, in [`LeaderLogs::elapsed_ms`].
    deadlines: BTreeMap<UploadClass, i64>,
}

impl Uploader<'_> {
    async fn run(&mut self, task: &UploadTask) -> TaskOutcome {
        let mut outcome = TaskOutcome::default();
        let result = match &task.work {
            UploadWork::Tail(range) => self.copy(task, range, &mut outcome).await,
            UploadWork::Base(range, compaction_count) => {
                outcome.cleanings = *compaction_count;
                self.copy(task, range, &mut outcome).await
            }
            UploadWork::Rewrite(parts) => {
                self.rewrite(task, parts).await.map(|extent| outcome.extents.extend(extent))
            }
        };
        TaskOutcome { error: result.err(), ..outcome }
    }

    fn can_continue(&self) -> bool {
        self.packs.written < self.limit && self.packs.failure.is_none() && !self.logs.is_out_of_time()
    }

    /// Returns the task's class, and sets the class's deadline if this is its first task.
    fn start_class_timer(&mut self, task: &UploadTask, range: &LogRange) -> UploadClass {
        let class = match task.work {
            _ if self.logs.is_restoring(task.key, range.from.offsets.end) => UploadClass::Restores,
            UploadWork::Base(..) => UploadClass::Bases,
            _ => UploadClass::Tails,
        };

        let duration_ms =
            if class == UploadClass::Restores { RESTORE_TIME_LIMIT_MS } else { BACKLOG_TIME_LIMIT_MS };
        let deadline = self.logs.elapsed_ms().saturating_add(duration_ms);
        self.deadlines.entry(class).or_insert(deadline);
        class
    }

    fn is_past_deadline(&self, class: UploadClass) -> bool {
        self.deadlines.get(&class).is_some_and(|deadline| self.logs.elapsed_ms() >= *deadline)
    }

    async fn copy(
        &mut self,
        task: &UploadTask,
        range: &LogRange,
        outcome: &mut TaskOutcome,
    ) -> Result<(), BackupError> {
        // Tails and bases always get one read. Otherwise many short tails on a slow disk would never all
        // finish.
        let class = self.start_class_timer(task, range);
        if class == UploadClass::Restores && self.is_past_deadline(class) {
            return Ok(());
        }

        let mut extent = range.from.clone();
        while extent.offsets.end < range.end && self.can_continue() {
            self.packs.roll_pack_if_full(1).await;
            let position = self.packs.buffer.len();
            let filled = self.fill(task, range, class, &mut extent, outcome).await;
            if filled.is_err() || outcome.needs_base {
                self.packs.buffer.truncate(position);
                return filled;
            }
            let next = extent.next_empty();
            outcome.extents.push(self.packs.seal_extent(std::mem::replace(&mut extent, next), position));
            if self.is_past_deadline(class) {
                break;
            }
        }
        Ok(())
    }

    /// Adds batches until the range ends, the deadline passes, or the pack is full.
    async fn fill(
        &mut self,
        task: &UploadTask,
        range: &LogRange,
        class: UploadClass,
        extent: &mut Extent,
        outcome: &mut TaskOutcome,
    ) -> Result<(), BackupError> {
        loop {
            let next = extent.offsets.end;
            let (records, compaction_count) = self.logs.read(task.key, task.epoch, next..range.end).await?;
            self.push_batches(&records, range, extent)?;
            if extent.offsets.end == next {
                (extent.offsets.end, extent.is_compacted) = (range.end, true);
            }

            outcome.needs_base = match task.work {
                UploadWork::Base(..) => {
                    *outcome.cleanings.get_or_insert(compaction_count) != compaction_count
                }
                _ => extent.is_compacted && is_enforced(Invariant::BackUpUncompactedOnly),
            };
            if outcome.needs_base
                || extent.offsets.end >= range.end
                || self.packs.buffer.len() as u64 >= self.packs.target_bytes
                || self.is_past_deadline(class)
                || self.logs.is_out_of_time()
            {
                return Ok(());
            }
        }
    }

    fn push_batches(
        &mut self,
        records: &Bytes,
        range: &LogRange,
        extent: &mut Extent,
    ) -> Result<(), BackupError> {
        for batch in batches(records) {
            let next = extent.offsets.end;
            let corrupt = || {
                BackupError::Unavailable(format!(
                    "its log is corrupt at offset {next}: move the leadership to another replica"
                ))
            };
            let batch = batch.ok().filter(|batch| batch.verify_crc().is_ok()).ok_or_else(corrupt)?;

            let base = Offset(batch.header.base_offset);
            let end = Offset(batch.header.next_offset());
            if base >= range.end {
                break;
            }
            if range.is_log_start && next == range.from.offsets.end && base < next {
                extent.offsets = base..base;
            }
            if base < extent.offsets.end || end <= next || end > range.end {
                return Err(corrupt());
            }

            extent.push(&batch);
            self.packs.buffer.extend_from_slice(&batch.bytes);
        }
        Ok(())
    }

    async fn rewrite(&mut self, task: &UploadTask, parts: &[Extent]) -> Result<Option<Extent>, BackupError> {
        let Some(first) = parts.first().filter(|_| self.can_continue()) else { return Ok(None) };
        // These reads would go to the source of the restore too.
        if self.is_past_deadline(UploadClass::Restores)
            && self.logs.is_restoring(task.key, first.offsets.start)
        {
            return Ok(None);
        }

        self.packs.roll_pack_if_full(total_bytes(parts)).await;
        let level = first.level.saturating_add(u8::from(parts.len() > 1));
        let mut merged = Extent { level, ..Extent::at(first.offsets.start) };
        let position = self.packs.buffer.len();
        let mut local = Vec::new();
        for part in parts {
            local.push(read_local(self.logs, task, part).await);
        }
        let repository = self.repository;
        let contents = parts.iter().zip(local).map(|(part, local)| async move {
            match local {
                Some(content) => Ok(content),
                None => repository.read_extent(part).await,
            }
        });
        let contents = match futures::future::try_join_all(contents.collect::<Vec<_>>()).await {
            // The log may still have the records. Reporting damage would upload the whole partition again.
            Err(BackupError::Damaged(_)) if self.logs.is_out_of_time() => return Ok(None),
            contents => contents?,
        };
        for (part, content) in parts.iter().zip(contents) {
            self.packs.buffer.extend_from_slice(&content);
            merged.merge(part);
        }
        Ok(Some(self.packs.seal_extent(merged, position)))
    }

    async fn finish(mut self, mut outcomes: Vec<TaskOutcome>) -> Vec<TaskOutcome> {
        self.packs.flush().await;

        for outcome in &mut outcomes {
            self.packs.keep_stored(&mut outcome.extents);
            outcome.error = outcome.error.take().or_else(|| self.packs.failure.clone());
        }
        outcomes
    }
}

/// Saves a request if the log still has exactly these bytes.
async fn read_local(logs: &dyn LeaderLogs, task: &UploadTask, part: &Extent) -> Option<Bytes> {
    let mut content = Vec::new();
    let mut next = part.offsets.start;
    while (content.len() as u64) < part.bytes && !logs.is_out_of_time() {
        let (records, _) = logs.read(task.key, task.epoch, next..part.offsets.end).await.ok()?;
        next = Offset(batches(&records).map_while(Result::ok).last()?.header.next_offset());
        content.extend_from_slice(&records);
    }
    part.matches(&content).then(|| content.into())
}
