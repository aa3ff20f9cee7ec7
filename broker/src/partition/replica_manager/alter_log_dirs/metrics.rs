//! Metrics of running and finished moves.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use super::Move;
use crate::partition::ReplicaManager;

/// Cumulative counters since the node started.
#[derive(Debug, Default)]
pub(super) struct MoveCounters {
    pub(super) copied: AtomicU64,
    pub(super) completed: AtomicU64,
    pub(super) failed: AtomicU64,
}

impl MoveCounters {
    pub(super) fn record_copied(&self, bytes: usize) {
        self.copied.fetch_add(bytes as u64, Ordering::Relaxed);
    }

    pub(super) fn record_completed(&self) {
        self.completed.fetch_add(1, Ordering::Relaxed);
    }

    pub(super) fn record_failed(&self) {
        self.failed.fetch_add(1, Ordering::Relaxed);
    }
}

/// Gauges of the running log directory moves, and counters since the node started.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct MoveMetrics {
    /// Partitions that are being moved.
    pub partitions: usize,
    /// Moves that are paused because the target directory is full.
    pub waiting: usize,
    /// Moves that have stalled because the log cannot be copied, until a restart or a cancellation.
    pub stalled: usize,
    /// Bytes that remain to be copied.
    pub remaining_bytes: u64,
    /// The largest lag of any copy, in records.
    pub max_lag: i64,
    /// Bytes copied.
    pub copied_bytes: u64,
    /// Moves that completed.
    pub completed: u64,
    /// Moves that failed because the log cannot be copied or the target directory is offline.
    pub failed: u64,
}

impl ReplicaManager {
    /// Returns the current metrics of log directory moves.
    pub fn move_metrics(&self) -> MoveMetrics {
        let all = self.moves.all();
        let count = |predicate: fn(&Move) -> bool| all.iter().filter(|moving| predicate(moving)).count();
        let remaining = |moving: &Arc<Move>| {
            let copied = moving.metrics.size.load(Ordering::Acquire);
            moving.partition.size().saturating_sub(copied)
        };
        let lag = |moving: &Arc<Move>| {
            moving.partition.log_end_offset().0 - moving.metrics.end.load(Ordering::Acquire)
        };

        let counts = &self.moves.counts;
        MoveMetrics {
            partitions: all.len(),
            waiting: count(|moving| moving.is_waiting_for_space.load(Ordering::Acquire)),
            stalled: count(|moving| moving.failed.load(Ordering::Acquire)),
            remaining_bytes: all.iter().map(remaining).sum(),
            max_lag: all.iter().map(lag).max().unwrap_or_default().max(0),
            copied_bytes: counts.copied.load(Ordering::Relaxed),
            completed: counts.completed.load(Ordering::Relaxed),
            failed: counts.failed.load(Ordering::Relaxed),
        }
    }
}
