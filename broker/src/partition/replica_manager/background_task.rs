//! Schedules background work on the partitions: periodic maintenance, syncing new partitions, and moves
//! between log directories. The scheduler does not block or read a clock, so both tokio (`run`) and the
//! simulation can drive it.
//!
//! Each task has its own driver, so a slow task does not delay the others. The driver calls
//! [`BackgroundTask::turn`] at the deadline and when the task is notified. It runs the returned job on a
//! thread that may block, and then calls [`BackgroundTask::done`].

use std::sync::Arc;
use std::time::Duration;

use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use tokio::sync::watch;

use super::ReplicaManager;
use super::checkpoints::Kind;
use crate::storage::FileSystem;

/// How often deleted files whose delay is over are looked for.
const PURGE: Duration = Duration::from_secs(10);
/// How often the file systems are asked for their space.
const LOOK: Duration = Duration::from_secs(1);
/// Longer intervals mean never.
const NEVER: Duration = Duration::from_secs(365 * 24 * 3600);

/// Work that waits for disks. It takes the time at which it begins.
pub(crate) type Job = Box<dyn FnOnce(TimestampMs) + Send>;

type Task = Arc<dyn Fn(&ReplicaManager, TimestampMs) + Send + Sync>;

/// One kind of background work and its schedule.
pub(crate) struct BackgroundTask {
    pub(crate) name: &'static str,
    partitions: Arc<ReplicaManager>,
    schedule: Schedule,
    deadline: Option<Millis>,
}

/// Determines when a task runs.
enum Schedule {
    /// The task runs again so many ms after it has ended.
    Repeat(Task, i64),
    SyncNew(watch::Receiver<()>),
    Move(watch::Receiver<()>),
}

impl BackgroundTask {
    /// All background tasks of a broker that starts `now`. Its log directories lie on `file_systems`.
    pub(crate) fn all(
        partitions: &Arc<ReplicaManager>,
        file_systems: Vec<Arc<FileSystem>>,
        now: Millis,
    ) -> Vec<Self> {
        let ms = |time: Duration| i64::try_from(time.as_millis()).unwrap_or(i64::MAX).max(1);
        let repeated = upkeep(partitions, file_systems).into_iter().filter(|(_, _, every, _)| *every < NEVER);
        let repeated = repeated.map(|(name, first, every, task)| {
            Self::new(name, partitions, Schedule::Repeat(task, ms(every)), now.plus(ms(first)))
        });
        let sync_new = Schedule::SyncNew(partitions.new.noted.subscribe());
        let sync_new = Self::new("new partitions", partitions, sync_new, now);
        repeated.chain([sync_new]).chain(Self::movers(partitions, now)).collect()
    }

    /// `num.replica.alter.log.dirs.threads` moves go on at a time.
    pub(super) fn movers(partitions: &Arc<ReplicaManager>, now: Millis) -> impl Iterator<Item = Self> {
        let threads = partitions.config.replication.alter_log_dirs_threads.max(1);
        let threads = if partitions.directories().len() < 2 { 0 } else { threads };
        let schedule = || Schedule::Move(partitions.moves.changed.subscribe());
        (0..threads).map(move |_| Self::new("move", partitions, schedule(), now))
    }

    fn new(name: &'static str, partitions: &Arc<ReplicaManager>, schedule: Schedule, first: Millis) -> Self {
        Self { name, partitions: Arc::clone(partitions), schedule, deadline: Some(first) }
    }

    /// The job that is due, if there is one.
    pub(crate) fn turn(&mut self, now: Millis) -> Option<Job> {
        let partitions = Arc::clone(&self.partitions);
        match &self.schedule {
            Schedule::Repeat(..) if self.deadline > Some(now) => None,
            Schedule::Repeat(task, _) => {
                let task = Arc::clone(task);
                Some(Box::new(move |wall| task(&partitions, wall)))
            }
            Schedule::SyncNew(_) => Some(Box::new(move |_| partitions.sync_new())),
            Schedule::Move(_) => match partitions.moves.take_one(now) {
                Ok(moving) => Some(Box::new(move |wall| partitions.advance(&moving, wall, now))),
                Err(rested) => {
                    self.deadline = rested;
                    None
                }
            },
        }
    }

    /// The job has ended.
    pub(crate) fn done(&mut self, now: Millis) {
        self.deadline = match self.schedule {
            Schedule::Repeat(_, every) => Some(now.plus(every)),
            Schedule::SyncNew(_) => None,
            Schedule::Move(_) => Some(now),
        };
    }

    /// When the next turn is due, unless the background task is called before.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Returns when there may be work before the deadline.
    pub(crate) async fn called(&mut self) {
        match &mut self.schedule {
            Schedule::Repeat(..) => std::future::pending().await,
            // This cannot fail: the senders are in the partitions, which the background task keeps.
            Schedule::SyncNew(calls) | Schedule::Move(calls) => drop(calls.changed().await),
        }
    }
}

/// What is done again and again: its name, the time until its first run, the time between runs, the task.
fn upkeep(
    partitions: &ReplicaManager,
    file_systems: Vec<Arc<FileSystem>>,
) -> [(&'static str, Duration, Duration, Task); 9] {
    let (log, delay) = (&partitions.config.log, partitions.config.log.initial_delay);
    let producers = partitions.config.producers.expiration_check_interval;
    let high_watermarks = log.high_watermark_checkpoint_interval;
    let half_lag = Duration::from_millis(partitions.context().max_lag_ms.unsigned_abs() / 2);
    let checkpoint = |kind| -> Task { Arc::new(move |partitions, _| drop(partitions.checkpoint(kind))) };
    let recovery: Task = Arc::new(ReplicaManager::checkpoint_recovery);
    let look: Task = Arc::new(move |partitions, now| {
        file_systems.iter().for_each(|file_system| file_system.look());
        partitions.on_space(now);
    });
    [
        ("space", LOOK, LOOK, look),
        ("retention", delay, log.retention_check_interval, Arc::new(ReplicaManager::retain)),
        ("flush", delay, log.flush_check_interval, Arc::new(ReplicaManager::flush_due)),
        ("purge", PURGE, PURGE, Arc::new(ReplicaManager::purge_files)),
        ("producer expiry", producers, producers, Arc::new(ReplicaManager::expire_producers)),
        ("recovery points", delay, log.recovery_checkpoint_interval, recovery),
        ("log starts", delay, log.start_checkpoint_interval, checkpoint(Kind::LogStart)),
        (
            "high watermarks",
            high_watermarks,
            high_watermarks,
            Arc::new(|it, _| it.checkpoint_high_watermarks()),
        ),
        ("lagging replicas", half_lag, half_lag, Arc::new(|partitions, _| partitions.shrink_isrs())),
    ]
}
