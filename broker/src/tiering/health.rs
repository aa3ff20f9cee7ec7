//! Tracks problems that the periodic bucket ownership check misses: the store rejects only some requests, or
//! a follower cannot delete its local segments.

use ottla_common::clock::Millis;
use ottla_tiering::TieringError;

use super::{NextStep, StatePartition, TaskError, TieredStorage};

/// A follower is reported once it is blocked for this many task intervals. Recovering from a restart or from
/// re-enabled tiering takes less time.
const BLOCKED_INTERVALS: u32 = 30;

/// The store's last error for one kind of work. It stays until that work succeeds or is no longer needed.
#[derive(Debug, Default)]
pub(super) struct StoreFailure(Option<String>);

impl StoreFailure {
    /// Ignores errors of other nodes and of the disk, which do not reflect the store's health.
    pub(super) fn record<T>(&mut self, result: &Result<T, TaskError>, is_done: impl FnOnce(&T) -> bool) {
        match result {
            Err(TaskError::Remote(TieringError::Store(error))) => self.0 = Some(error.to_string()),
            _ if result.as_ref().is_ok_and(is_done) => self.0 = None,
            _ => {}
        }
    }
}

/// The problems of one replica.
#[derive(Debug, Default)]
pub(super) struct ReplicaHealth {
    upload: StoreFailure,
    deletion: StoreFailure,
    /// The bytes that this follower must keep although the leader has uploaded later records.
    pub(super) blocked_bytes: u64,
    blocked_since: Option<Millis>,
}

impl ReplicaHealth {
    pub(super) fn record_upload(&mut self, result: &Result<NextStep, TaskError>) {
        self.upload.record(result, |next| *next != NextStep::Soon);
    }

    pub(super) fn record_deletion(&mut self, result: &Result<NextStep, TaskError>) {
        self.deletion.record(result, |next| *next == NextStep::Later);
    }

    /// Only a leader writes to the store.
    pub(super) fn clear_store_failures(&mut self) {
        self.upload = StoreFailure::default();
        self.deletion = StoreFailure::default();
    }

    pub(super) fn set_blocked(&mut self, bytes: u64, now: Millis) {
        self.blocked_bytes = bytes;
        self.blocked_since = (bytes > 0).then_some(self.blocked_since.unwrap_or(now));
    }
}

impl TieredStorage {
    /// Records the result of deleting old ownership markers, or the segments of deleted topics.
    pub(super) fn record_cleanup(&self, log: StatePartition, result: &Result<(), TaskError>) {
        self.cleanup_failures.lock().entry(log).or_default().record(result, |_| true);
    }

    /// The error of an upload or a deletion that has not succeeded since.
    pub(super) fn write_failure(&self) -> Option<String> {
        let replica_error = self.hosted().iter().find_map(|tiered| {
            let health = tiered.health.lock();
            health.upload.0.as_ref().or(health.deletion.0.as_ref()).cloned()
        });
        replica_error.or_else(|| self.cleanup_failures.lock().values().find_map(|cleanup| cleanup.0.clone()))
    }

    /// Names a follower that has been unable to delete its segments for some time.
    pub(super) fn blocked_follower(&self) -> Option<String> {
        let grace = self.config().task_interval.saturating_mul(BLOCKED_INTERVALS);
        let grace_ms = i64::try_from(grace.as_millis()).unwrap_or(i64::MAX);
        let exceeds_grace = |since: Millis| self.monotonic().since(since) >= grace_ms;

        let blocked = self
            .hosted()
            .into_iter()
            .find(|tiered| tiered.health.lock().blocked_since.is_some_and(exceeds_grace))?;
        Some(format!(
            "the follower of {} frees no disk, because it cannot confirm that its oldest segments are in \
             tiered storage (see docs/operations/tiered-storage.md#a-follower-frees-no-disk)",
            blocked.partition.name()
        ))
    }
}
