//! The commands of a fetcher that run in the background: rolls, truncations and appends to locked logs.
//!
//! Their partitions are left out of the fetches until they finish. Fetched records are kept and never
//! requested twice, because a leader removes a follower from the ISR if it keeps repeating a fetch.

use std::collections::{BTreeSet, VecDeque};

use bytes::Bytes;
use ottla_common::clock::Millis;

use super::fetcher::{LogAction, LogCommand};
use super::session::TopicIdPartition;

/// The maximum number of concurrent jobs per fetcher.
pub(super) const MAX_RUNNING: usize = 16;
/// How long the next fetch waits for new jobs, in ms. If a job finishes in time, its partition misses no
/// fetch.
const GRACE_MS: i64 = 20;

/// Queues a fetcher's background jobs, and limits their threads and memory.
#[derive(Debug, Default)]
pub(super) struct BackgroundJobQueue {
    queued: VecDeque<Vec<LogCommand>>,
    running: usize,
    /// The partitions with a queued or running command.
    partitions: BTreeSet<TopicIdPartition>,
    /// The partitions whose unfinished command was added most recently, at `added_at`.
    latest: BTreeSet<TopicIdPartition>,
    added_at: Millis,
    bytes: usize,
}

impl BackgroundJobQueue {
    /// Each append becomes a job. The truncations share one, so that the checkpoints are written once.
    pub(super) fn add(&mut self, commands: Vec<LogCommand>, now: Millis) {
        if commands.is_empty() {
            return;
        }

        self.added_at = now;
        self.latest = commands.iter().map(|command| command.key).collect();
        self.partitions.extend(&self.latest);

        let mut truncations = Vec::new();
        for mut command in commands {
            if let LogAction::Append { records, .. } = &mut command.action {
                // A slice would keep the whole response in memory.
                *records = Bytes::copy_from_slice(records);
                self.bytes += records.len();
                self.queued.push_back(vec![command]);
            } else {
                truncations.push(command);
            }
        }
        if !truncations.is_empty() {
            self.queued.push_front(truncations);
        }
    }

    /// The next job, if one may start.
    pub(super) fn start(&mut self) -> Option<Vec<LogCommand>> {
        if self.running >= MAX_RUNNING {
            return None;
        }
        self.queued.pop_front().inspect(|_| self.running += 1)
    }

    pub(super) fn finish<'a>(&mut self, job: impl Iterator<Item = &'a LogCommand>) {
        self.running -= 1;
        for command in job {
            self.partitions.remove(&command.key);
            self.latest.remove(&command.key);
            if let LogAction::Append { records, .. } = &command.action {
                self.bytes -= records.len();
            }
        }
    }

    pub(super) fn contains(&self, key: &TopicIdPartition) -> bool {
        self.partitions.contains(key)
    }

    /// Whether nothing more may be fetched until a job finishes, because the records exceed two responses.
    pub(super) fn is_full(&self, response_max_bytes: i32) -> bool {
        self.bytes > usize::try_from(response_max_bytes).unwrap_or(0) * 2
    }

    /// Until when the next fetch waits for the latest jobs.
    pub(super) fn grace_deadline(&self, now: Millis) -> Option<Millis> {
        Some(self.added_at.plus(GRACE_MS)).filter(|until| !self.latest.is_empty() && *until > now)
    }

    /// The limit for the next fetch's `max_wait_ms`. It is low while jobs run, because a partition resumes
    /// only with the following fetch, and abandoning a fetch would close the connection. It grows with the
    /// jobs' elapsed time.
    pub(super) fn max_wait_ms(&self, now: Millis) -> i32 {
        if self.partitions.is_empty() {
            return i32::MAX;
        }
        i32::try_from(now.since(self.added_at) / 16).unwrap_or(i32::MAX).clamp(2, 100)
    }
}
