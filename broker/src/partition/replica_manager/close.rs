//! Closing all partitions when the node stops, so that the next start has nothing to recover.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use ottla_log::checkpoint::CleanShutdown;
use ottla_log::{Log, LogError, Offset, TimestampMs};
use parking_lot::Mutex;
use tracing::warn;

use super::ReplicaManager;
use super::alter_log_dirs::Move;
use super::changes::Outcome;
use crate::partition::in_parallel::in_parallel;
use crate::partition::{Checkpoints, LogDirectory, Partition};

/// With more unsynced logs than this, one file system sync replaces the individual syncs. It also writes
/// other processes' dirty pages: with three loaded brokers on one disk, it took 6 s for 100 logs, compared
/// with 1 to 3 s for individual syncs.
const MAX_INDIVIDUAL_SYNCS: usize = 500;
/// Interval between checks for a disk failure while waiting for a flush.
const FAILURE_POLL_INTERVAL: Duration = Duration::from_millis(100);

impl ReplicaManager {
    /// Closes all logs, `threads` at a time. Flushes them, writes producer snapshots and checkpoints, and
    /// writes the clean shutdown marker in each directory where all of that succeeded.
    pub fn close(&self, broker_epoch: i64, threads: usize, now: TimestampMs) {
        let unclean = UncleanDirs::default();
        self.close_unhosted(&unclean, now);

        self.checkpoints.is_closing.store(true, Ordering::SeqCst);
        let all = self.all();
        let mut offsets = FinalOffsets::capture(&all);
        offsets
            .rows
            .extend(self.moves.all().iter().filter_map(|moving| close_future_replica(moving, &unclean, now)));

        let unsynced = |partition: &&Arc<Partition>| partition.read_log(Log::is_unsynced).unwrap_or(false);
        if all.iter().filter(unsynced).count() > MAX_INDIVIDUAL_SYNCS {
            self.close_together(&all, &unclean, threads, now);
        } else {
            in_parallel(all, threads, |partition| close_one(&partition, &unclean, now));
        }

        for directory in &self.directories {
            // Unflushed data must not be checkpointed as durable. The next startup recovers it.
            if directory.is_offline() || unclean.contains(directory) {
                continue;
            }

            let Some(mut checkpoints) = self.checkpoints.lock(directory) else { continue };
            if let Err(error) = offsets.write(directory, &mut checkpoints, broker_epoch) {
                warn!(
                    directory = %directory.path().display(), %error,
                    "failed to record a clean shutdown of the log directory; its logs will be recovered at \
                     the next start"
                );
            }
        }
    }

    /// Lets pending creations and deletions finish, because the clean shutdown marker covers their files too.
    fn close_unhosted(&self, unclean: &UncleanDirs, now: TimestampMs) {
        self.changes.wait_until_drained();

        for (name, outcome, _) in self.changes.take_finished() {
            if let Outcome::Created(new) = outcome
                && !new.directory.is_offline()
                && let Err(error) = new.log.close_clean(now)
            {
                new.directory.handle_log_error(&name, &error);
                unclean.0.lock().push(new.directory);
            }
        }
    }

    /// Stages the files of all logs, syncs each file system once, and then moves the files into place.
    fn close_together(
        &self,
        all: &[Arc<Partition>],
        unclean: &UncleanDirs,
        threads: usize,
        now: TimestampMs,
    ) {
        for directory in self.directories() {
            let hosted: Vec<_> =
                all.iter().filter(|partition| partition.is_stored_in(directory)).cloned().collect();
            let staged = Mutex::new(Vec::with_capacity(hosted.len()));
            in_parallel(hosted, threads, |partition| {
                staged.lock().extend(stage(&partition, unclean).map(|log| (partition, log)));
            });
            if !directory.is_offline() {
                commit_staged(directory, staged.into_inner(), unclean, threads, now);
            }
        }
    }
}

/// Detaches the log once any running flush has finished, because the log must record whether that failed.
/// Does not wait on a failed disk, where the flush may never finish.
fn detach_log(partition: &Partition) -> Option<Log> {
    let mut flush_guard = None;
    while flush_guard.is_none() && !partition.directory().is_offline() {
        flush_guard = partition.try_lock_flush_for(FAILURE_POLL_INTERVAL);
    }
    partition.close()
}

/// Detaches the log and writes its in-memory state to files, without syncing.
fn stage(partition: &Partition, unclean: &UncleanDirs) -> Option<Log> {
    let mut log = detach_log(partition)?;
    if partition.directory().is_offline() {
        return None;
    }

    match log.stage_close() {
        Ok(()) => Some(log),
        Err(error) => {
            unclean.record_failure(partition, &error);
            None
        }
    }
}

type Staged = (Arc<Partition>, Log);

/// Makes the staged files of a directory's logs durable.
fn commit_staged(
    directory: &LogDirectory,
    staged: Vec<Staged>,
    unclean: &UncleanDirs,
    threads: usize,
    now: TimestampMs,
) {
    let Some(tree) = directory.syncfs_handle() else {
        in_parallel(staged, threads, |(partition, log)| finish(&partition, log.close_clean(now), unclean));
        return;
    };
    if let Err(error) = tree.sync() {
        return directory.take_offline(&format!("failed to sync: {error}"));
    }

    let mut replaced = false;
    for (partition, log) in staged {
        match log.finish_close() {
            Ok(any) => replaced |= any,
            Err(error) => unclean.record_failure(&partition, &error),
        }
    }

    if replaced && let Err(error) = tree.sync() {
        directory.take_offline(&format!("failed to sync: {error}"));
    }
}

fn close_one(partition: &Partition, unclean: &UncleanDirs, now: TimestampMs) {
    let Some(log) = detach_log(partition) else { return };
    if !partition.directory().is_offline() {
        finish(partition, log.close_clean(now), unclean);
    }
}

/// Closes the future replica of an unfinished log directory move, and returns its offsets.
fn close_future_replica(moving: &Move, unclean: &UncleanDirs, now: TimestampMs) -> Option<PartitionOffsets> {
    let name = moving.partition().name();
    let target = moving.target();
    let copy = moving.take_copy()?;
    if target.is_offline() {
        return None;
    }

    let end = copy.end_offset();
    let high_watermark = moving.high_watermark();
    let start = moving.partition().log_start_offset();
    if let Err(error) = copy.close_clean(now) {
        warn!(
            partition = %name, %error,
            "failed to close the future replica's log cleanly; it will be recovered at the next start"
        );
        target.handle_log_error(name, &error);
        unclean.0.lock().push(Arc::clone(target));
    }

    Some((Arc::clone(target), (name.topic.to_string(), name.partition), start, end, high_watermark))
}

fn finish(partition: &Partition, closed: Result<(), LogError>, unclean: &UncleanDirs) {
    if let Err(error) = closed {
        unclean.record_failure(partition, &error);
    }
}

/// Directories with unflushed data, which must not be marked as clean.
#[derive(Default)]
struct UncleanDirs(Mutex<Vec<Arc<LogDirectory>>>);

impl UncleanDirs {
    fn record_failure(&self, partition: &Partition, error: &LogError) {
        warn!(
            partition = %partition.name(), %error,
            "failed to close the log cleanly; it will be recovered at the next start"
        );
        partition.handle_log_error(error);
        self.0.lock().push(partition.directory());
    }

    fn contains(&self, directory: &Arc<LogDirectory>) -> bool {
        self.0.lock().iter().any(|other| Arc::ptr_eq(other, directory))
    }
}

/// A partition's directory, name, log start, log end and high watermark.
type PartitionOffsets = (Arc<LogDirectory>, (String, i32), Offset, Offset, Offset);

/// The partitions' offsets at shutdown, for the checkpoints.
struct FinalOffsets {
    rows: Vec<PartitionOffsets>,
}

impl FinalOffsets {
    fn capture(all: &[Arc<Partition>]) -> Self {
        let row = |partition: &Arc<Partition>| {
            let name = partition.name();
            (
                partition.directory(),
                (name.topic.to_string(), name.partition),
                partition.log_start_offset(),
                partition.log_end_offset(),
                partition.high_watermark(),
            )
        };
        Self { rows: all.iter().map(row).collect() }
    }

    fn write(
        &self,
        directory: &Arc<LogDirectory>,
        checkpoints: &mut Checkpoints,
        broker_epoch: i64,
    ) -> Result<(), LogError> {
        let rows = || self.rows.iter().filter(|row| Arc::ptr_eq(&row.0, directory));
        checkpoints.recovery_point.write(rows().map(|row| (row.1.clone(), row.3)).collect())?;
        let starts = rows().filter(|row| row.2 > Offset::ZERO);
        checkpoints.log_start.write(starts.map(|row| (row.1.clone(), row.2)).collect())?;
        checkpoints.high_watermark.write(rows().map(|row| (row.1.clone(), row.4)).collect())?;

        CleanShutdown { broker_epoch }.write(&**directory.disk(), directory.path())
    }
}
