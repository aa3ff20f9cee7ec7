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

/// If more logs than this are not on disk yet, they share one sync of their file system. That sync also
/// writes what other programs wrote there: with three brokers on one disk under load it took 6 s for 100
/// logs, and syncs one by one took 1 to 3 s.
const FEW: usize = 500;
/// How often to look whether the disk has failed while waiting for it.
const A_MOMENT: Duration = Duration::from_millis(100);

impl ReplicaManager {
    /// Closes everything for good: flush, producer snapshots, checkpoints, and the mark of a clean shutdown
    /// where all of it worked. `threads` logs at a time.
    pub fn close(&self, broker_epoch: i64, threads: usize, now: TimestampMs) {
        let unclean = Unclean::default();
        self.close_unhosted(&unclean, now);

        self.checkpoints.is_closing.store(true, Ordering::SeqCst);
        let all = self.all();
        let mut offsets = Closed::before(&all);
        offsets.rows.extend(self.moves.all().iter().filter_map(|moving| close_copy(moving, &unclean, now)));
        let unsynced = |partition: &&Arc<Partition>| partition.look(Log::is_unsynced).unwrap_or(false);
        if all.iter().filter(unsynced).count() > FEW {
            self.close_together(&all, &unclean, threads, now);
        } else {
            in_parallel(all, threads, |partition| close_one(&partition, &unclean, now));
        }
        for directory in &self.directories {
            // What is not on disk must not be noted as if it were: the next start recovers it.
            if directory.is_offline() || unclean.has(directory) {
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

    /// Lets pending creations and deletions finish, because a clean shutdown vouches for their files too.
    fn close_unhosted(&self, unclean: &Unclean, now: TimestampMs) {
        self.changes.wait_until_drained();

        for (name, outcome, _) in self.changes.take_finished() {
            if let Outcome::Created(new) = outcome
                && !new.directory.is_offline()
                && let Err(error) = new.log.close_clean(now)
            {
                new.directory.judge(&name, &error);
                unclean.0.lock().push(new.directory);
            }
        }
    }

    /// Writes everything, makes it durable with one sync of each file system, and puts it in place.
    fn close_together(&self, all: &[Arc<Partition>], unclean: &Unclean, threads: usize, now: TimestampMs) {
        for directory in self.directories() {
            let here: Vec<_> = all.iter().filter(|partition| partition.lies_in(directory)).cloned().collect();
            let staged = Mutex::new(Vec::with_capacity(here.len()));
            in_parallel(here, threads, |partition| {
                staged.lock().extend(stage(&partition, unclean).map(|log| (partition, log)));
            });
            if !directory.is_offline() {
                settle(directory, staged.into_inner(), unclean, threads, now);
            }
        }
    }
}

/// Takes the log out of the partition after a flush that is under way has ended: the log has to know whether
/// it failed. A flush on a failed disk may never end, and is not waited for.
fn take(partition: &Partition) -> Option<Log> {
    let mut none_under_way = None;
    while none_under_way.is_none() && !partition.directory().is_offline() {
        none_under_way = partition.flush_turn_within(A_MOMENT);
    }
    partition.close()
}

/// Takes the log out and writes into its files what was only in memory.
fn stage(partition: &Partition, unclean: &Unclean) -> Option<Log> {
    let mut log = take(partition)?;
    if partition.directory().is_offline() {
        return None;
    }
    match log.stage_close() {
        Ok(()) => Some(log),
        Err(error) => {
            unclean.note(partition, &error);
            None
        }
    }
}

type Staged = (Arc<Partition>, Log);

/// Makes durable what the logs of a directory wrote.
fn settle(
    directory: &LogDirectory,
    staged: Vec<Staged>,
    unclean: &Unclean,
    threads: usize,
    now: TimestampMs,
) {
    let Some(tree) = directory.tree() else {
        in_parallel(staged, threads, |(partition, log)| finish(&partition, log.close_clean(now), unclean));
        return;
    };
    if let Err(error) = tree.sync() {
        return directory.fence(&format!("failed to sync: {error}"));
    }
    let mut replaced = false;
    for (partition, log) in staged {
        match log.publish() {
            Ok(any) => replaced |= any,
            Err(error) => unclean.note(&partition, &error),
        }
    }
    if replaced && let Err(error) = tree.sync() {
        directory.fence(&format!("failed to sync: {error}"));
    }
}

fn close_one(partition: &Partition, unclean: &Unclean, now: TimestampMs) {
    let Some(log) = take(partition) else { return };
    if !partition.directory().is_offline() {
        finish(partition, log.close_clean(now), unclean);
    }
}

/// A copy that is still to be filled, and where it ends.
fn close_copy(moving: &Move, unclean: &Unclean, now: TimestampMs) -> Option<Row> {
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
        target.judge(name, &error);
        unclean.0.lock().push(Arc::clone(target));
    }
    Some((Arc::clone(target), (name.topic.to_string(), name.partition), start, end, high_watermark))
}

fn finish(partition: &Partition, closed: Result<(), LogError>, unclean: &Unclean) {
    if let Err(error) = closed {
        unclean.note(partition, &error);
    }
}

/// Directories in which not everything is on disk: they must not be marked as clean.
#[derive(Default)]
struct Unclean(Mutex<Vec<Arc<LogDirectory>>>);

impl Unclean {
    fn note(&self, partition: &Partition, error: &LogError) {
        warn!(
            partition = %partition.name(), %error,
            "failed to close the log cleanly; it will be recovered at the next start"
        );
        partition.judge(error);
        self.0.lock().push(partition.directory());
    }

    fn has(&self, directory: &Arc<LogDirectory>) -> bool {
        self.0.lock().iter().any(|other| Arc::ptr_eq(other, directory))
    }
}

/// A partition's directory, name, log start, log end and high watermark.
type Row = (Arc<LogDirectory>, (String, i32), Offset, Offset, Offset);

/// Where the partitions ended, for the checkpoints.
struct Closed {
    rows: Vec<Row>,
}

impl Closed {
    fn before(all: &[Arc<Partition>]) -> Self {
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
        let mine = || self.rows.iter().filter(|row| Arc::ptr_eq(&row.0, directory));
        checkpoints.recovery_point.write(mine().map(|row| (row.1.clone(), row.3)).collect())?;
        let starts = mine().filter(|row| row.2 > Offset::ZERO);
        checkpoints.log_start.write(starts.map(|row| (row.1.clone(), row.2)).collect())?;
        checkpoints.high_watermark.write(mine().map(|row| (row.1.clone(), row.4)).collect())?;
        CleanShutdown { broker_epoch }.write(&**directory.disk(), directory.path())
    }
}
