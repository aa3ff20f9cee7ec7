//! Schedules background work on the partitions: periodic maintenance, syncing new partitions, and moves
//! between log directories. The scheduler does not block or read a clock, so both tokio (`run`) and the
//! simulation can drive it.
//!
//! Each log directory has its own tasks, and each task its own driver, so none delays another. A driver calls
//! [`BackgroundTask::next_job`] at the deadline and when the task is notified. It runs the returned job on a
//! thread that may block, and then calls [`BackgroundTask::done`].

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use tokio::sync::watch;

use super::ReplicaManager;
use super::checkpoints::CheckpointKind;
use crate::partition::LogDirectory;
use crate::storage::FileSystem;

/// Interval between checks for files whose deletion delay has passed.
const PURGE_INTERVAL: Duration = Duration::from_secs(10);
const SPACE_CHECK_INTERVAL: Duration = Duration::from_secs(1);
/// An interval of at least this length disables a task.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Blocking work. Its argument is the wall-clock time at which it starts.
pub(crate) type Job = Box<dyn FnOnce(TimestampMs) + Send>;

type Task = Arc<dyn Fn(&ReplicaManager, TimestampMs) + Send + Sync>;

/// A periodic task: its name, the time until its first run, the time between runs, and the work.
type Periodic = (&'static str, Duration, Duration, Task);

/// One kind of background work and its schedule.
pub(crate) struct BackgroundTask {
    pub(crate) name: &'static str,
    partitions: Arc<ReplicaManager>,
    schedule: Schedule,
    deadline: Option<Millis>,
}

/// Determines when a task runs.
enum Schedule {
    /// Runs with a fixed delay, in ms, after the end of each run.
    Repeat(Task, i64),
    /// Runs once, at the start. A crash can leave rolled segments above the recovery point, where the cleaner
    /// does not touch them, and only an append would request their flush.
    FlushRecovered(Arc<LogDirectory>),
    SyncNew(watch::Receiver<()>, Arc<LogDirectory>),
    Move(watch::Receiver<()>),
}

impl BackgroundTask {
    /// All background tasks of a broker that starts `now`, with its log directories on `file_systems`.
    pub(crate) fn all(
        partitions: &Arc<ReplicaManager>,
        file_systems: Vec<Arc<FileSystem>>,
        now: Millis,
    ) -> Vec<Self> {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX).max(1);
        let repeated = periodic(partitions, file_systems).filter(|(_, _, every, _)| *every < NEVER);
        let repeated = repeated.map(|(name, first, every, task)| {
            Self::new(name, partitions, Schedule::Repeat(task, ms(every)), now.plus(ms(first)))
        });

        let sync_new = partitions.directories.iter().map(|directory| {
            let schedule =
                Schedule::SyncNew(partitions.new_partitions.added.subscribe(), Arc::clone(directory));
            Self::new("new partitions", partitions, schedule, now)
        });

        let flush_recovered = partitions.directories.iter().map(|directory| {
            Self::new("recovered logs", partitions, Schedule::FlushRecovered(Arc::clone(directory)), now)
        });

        repeated.chain(sync_new).chain(Self::move_tasks(partitions, now)).chain(flush_recovered).collect()
    }

    /// One task per concurrent move, as set by `num.replica.alter.log.dirs.threads`.
    pub(super) fn move_tasks(partitions: &Arc<ReplicaManager>, now: Millis) -> impl Iterator<Item = Self> {
        let threads = partitions.config.replication.alter_log_dirs_threads.max(1);
        let threads = if partitions.directories().len() < 2 { 0 } else { threads };
        let schedule = || Schedule::Move(partitions.moves.changed.subscribe());
        (0..threads).map(move |_| Self::new("move", partitions, schedule(), now))
    }

    fn new(name: &'static str, partitions: &Arc<ReplicaManager>, schedule: Schedule, first: Millis) -> Self {
        Self { name, partitions: Arc::clone(partitions), schedule, deadline: Some(first) }
    }

    /// The job that is due, if there is one.
    pub(crate) fn next_job(&mut self, now: Millis) -> Option<Job> {
        let partitions = Arc::clone(&self.partitions);
        match &self.schedule {
            Schedule::Repeat(..) if self.deadline > Some(now) => None,
            Schedule::Repeat(task, _) => {
                let task = Arc::clone(task);
                Some(Box::new(move |wall| task(&partitions, wall)))
            }
            Schedule::FlushRecovered(_) if self.deadline.is_none() => None,
            Schedule::FlushRecovered(directory) => {
                let directory = Arc::clone(directory);
                Some(Box::new(move |wall| partitions.flush_due(&directory, wall)))
            }
            Schedule::SyncNew(_, directory) => {
                let directory = Arc::clone(directory);
                Some(Box::new(move |_| partitions.sync_new_partitions(&directory)))
            }
            Schedule::Move(_) => match partitions.moves.claim_next(now) {
                Ok(moving) => Some(Box::new(move |wall| partitions.advance_move(&moving, wall, now))),
                Err(backoff_end) => {
                    self.deadline = backoff_end;
                    None
                }
            },
        }
    }

    /// Schedules the next run after a job has finished.
    pub(crate) fn done(&mut self, now: Millis) {
        self.deadline = match self.schedule {
            Schedule::Repeat(_, every) => Some(now.plus(every)),
            Schedule::FlushRecovered(_) | Schedule::SyncNew(..) => None,
            Schedule::Move(_) => Some(now),
        };
    }

    /// The time of the next run, unless the task is notified earlier.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Returns when there may be work before the deadline.
    pub(crate) async fn notified(&mut self) {
        match &mut self.schedule {
            Schedule::Repeat(..) | Schedule::FlushRecovered(_) => std::future::pending().await,
            // This cannot fail, because the task keeps the replica manager, which owns the senders, alive.
            Schedule::SyncNew(signal, _) | Schedule::Move(signal) => drop(signal.changed().await),
        }
    }
}

fn periodic(
    partitions: &ReplicaManager,
    file_systems: Vec<Arc<FileSystem>>,
) -> impl Iterator<Item = Periodic> {
    let half_lag = Duration::from_millis(partitions.context().max_lag_ms.unsigned_abs() / 2);
    let isr_check: Periodic =
        ("lagging replicas", half_lag, half_lag, Arc::new(|manager, _| manager.shrink_isrs()));

    let maintenance =
        partitions.directories.iter().flat_map(|directory| maintenance_tasks(partitions, directory));
    file_systems.into_iter().map(space_check).chain(maintenance).chain([isr_check])
}

fn space_check(file_system: Arc<FileSystem>) -> Periodic {
    let check: Task = Arc::new(move |partitions, now| {
        file_system.check_space();
        let directories = partitions
            .directories
            .iter()
            .filter(|directory| Arc::ptr_eq(directory.file_system(), &file_system));
        directories.for_each(|directory| partitions.after_space_check(directory, now));
    });
    ("space", SPACE_CHECK_INTERVAL, SPACE_CHECK_INTERVAL, check)
}

/// The maintenance of one log directory.
fn maintenance_tasks(partitions: &ReplicaManager, directory: &Arc<LogDirectory>) -> [Periodic; 7] {
    let log = &partitions.config.log;
    let delay = partitions.config.log.initial_delay;
    let expiry_interval = partitions.config.producers.expiration_check_interval;
    let watermark_interval = log.high_watermark_checkpoint_interval;

    let task = |work: fn(&ReplicaManager, &LogDirectory, TimestampMs)| -> Task {
        let directory = Arc::clone(directory);
        Arc::new(move |partitions, now| work(partitions, &directory, now))
    };
    let recovery_points = task(ReplicaManager::checkpoint_recovery);
    let log_starts =
        task(|manager, directory, _| drop(manager.checkpoint_in(directory, CheckpointKind::LogStart)));
    let high_watermarks = task(|manager, directory, _| manager.checkpoint_high_watermarks(directory));

    [
        ("retention", delay, log.retention_check_interval, task(ReplicaManager::enforce_retention_in)),
        ("flush", delay, log.flush_check_interval, task(ReplicaManager::flush_due)),
        (
            "purge",
            PURGE_INTERVAL,
            PURGE_INTERVAL,
            task(|manager, directory, _| manager.purge_files(directory)),
        ),
        ("producer expiry", expiry_interval, expiry_interval, task(ReplicaManager::expire_producers)),
        ("recovery points", delay, log.recovery_checkpoint_interval, recovery_points),
        ("log starts", delay, log.start_checkpoint_interval, log_starts),
        ("high watermarks", watermark_interval, watermark_interval, high_watermarks),
    ]
}
