//! Detects that a log directory's disk has stopped completing writes (decision 34).
//!
//! Time is counted in ticks of a watchdog and not read from a clock, so a pause of the whole process does not
//! look like a stalled disk.

use std::sync::atomic::{AtomicBool, AtomicU32, AtomicUsize, Ordering};
use std::time::Duration;

/// The interval between calls of [`StallDetector::tick`].
pub const STALL_TICK: Duration = Duration::from_millis(100);
/// A directory is stalled after this many ticks with an append in progress and none completed.
const STALLED_TICKS: u32 = 3;

/// How a log directory's disk responds, from best to worst.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub enum DiskState {
    /// Nothing has been in progress for a whole tick.
    Healthy,
    /// An append has been in progress for a whole tick.
    Slow,
    /// No append completes. Work that others share avoids the directory.
    Stalled,
    /// An append, or other work that producers wait for, has exceeded the stall timeout. The directory's
    /// replicas leave their ISRs.
    Unresponsive,
}

/// Tracks the writes in progress in one log directory.
#[derive(Debug, Default)]
pub struct StallDetector {
    appends: Operations,
    long_writes: Operations,
    ticks_without_progress: AtomicU32,
    is_unresponsive: AtomicBool,
}

/// Measures the age of the oldest operation with two counters. New operations count in one of them, and the
/// counters swap roles only when the other one has drained.
#[derive(Debug, Default)]
struct Operations {
    counters: (AtomicUsize, AtomicUsize),
    is_swapped: AtomicBool,
    /// An operation has been in progress for at least this many ticks.
    age: AtomicU32,
}

/// An operation that is in progress until this is dropped.
#[derive(Debug)]
pub(in crate::partition) struct TrackedWrite<'a>(&'a AtomicUsize);

impl Drop for TrackedWrite<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::Relaxed);
    }
}

impl Operations {
    fn new_and_old(&self) -> (&AtomicUsize, &AtomicUsize) {
        let (first, second) = &self.counters;
        if self.is_swapped.load(Ordering::Relaxed) { (second, first) } else { (first, second) }
    }

    fn begin(&self) -> TrackedWrite<'_> {
        let (new, _) = self.new_and_old();
        new.fetch_add(1, Ordering::Relaxed);
        TrackedWrite(new)
    }

    fn tick(&self) -> u32 {
        let (_, old) = self.new_and_old();
        let age = if old.load(Ordering::Relaxed) == 0 {
            self.is_swapped.fetch_not(Ordering::Relaxed);
            0
        } else {
            self.age.load(Ordering::Relaxed).saturating_add(1)
        };
        self.age.store(age, Ordering::Relaxed);
        age
    }
}

impl StallDetector {
    /// Tracks an append, including its wait for the log's lock.
    pub(in crate::partition) fn track_append(&self) -> TrackedWrite<'_> {
        self.appends.begin()
    }

    /// Tracks other work that producers wait for, such as a sync. A healthy disk can take seconds for it.
    pub(in crate::partition) fn track_long_write(&self) -> TrackedWrite<'_> {
        self.long_writes.begin()
    }

    /// Records that an append has written to a file.
    pub(in crate::partition) fn record_progress(&self) {
        self.ticks_without_progress.store(0, Ordering::Relaxed);
    }

    /// Advances the time by [`STALL_TICK`]. Only one thread may call this.
    pub fn tick(&self, timeout: Duration) {
        let ticks = &self.ticks_without_progress;
        ticks.store((ticks.load(Ordering::Relaxed) + 1).min(STALLED_TICKS), Ordering::Relaxed);
        let age = self.appends.tick().max(self.long_writes.tick());
        self.is_unresponsive.store(STALL_TICK * age >= timeout, Ordering::Relaxed);
    }

    /// Whether an append is blocked. Appends to other logs may still complete.
    pub(super) fn has_blocked_append(&self) -> bool {
        self.appends.age.load(Ordering::Relaxed) >= STALLED_TICKS
    }

    /// The state as of the last tick.
    pub fn state(&self) -> DiskState {
        match self.appends.age.load(Ordering::Relaxed) {
            _ if self.is_unresponsive.load(Ordering::Relaxed) => DiskState::Unresponsive,
            0 => DiskState::Healthy,
            age if age.min(self.ticks_without_progress.load(Ordering::Relaxed)) < STALLED_TICKS => {
                DiskState::Slow
            }
            _ => DiskState::Stalled,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::DiskState::{Healthy, Slow, Stalled, Unresponsive};
    use super::*;

    fn ticks<const N: usize>(detector: &StallDetector, mut before_each: impl FnMut()) -> [DiskState; N] {
        std::array::from_fn(|_| {
            before_each();
            detector.tick(STALL_TICK * 5);
            detector.state()
        })
    }

    #[test]
    fn a_blocked_append_stalls_the_directory_until_it_ends() {
        let detector = StallDetector::default();
        assert_eq!(ticks(&detector, || ()), [Healthy; 7]);
        let append = detector.track_append();
        let rejected = || drop(detector.track_append());
        assert_eq!(ticks(&detector, rejected), [Healthy, Slow, Slow, Stalled, Stalled, Unresponsive]);
        drop(append);
        assert_eq!(ticks(&detector, || ()), [Healthy]);
    }

    #[test]
    fn overlapping_short_appends_are_no_stall() {
        let detector = StallDetector::default();
        let mut append = detector.track_append();
        assert_eq!(ticks(&detector, || append = detector.track_append()), [Healthy; 20]);
    }

    #[test]
    fn one_blocked_log_counts_only_at_the_timeout_while_other_logs_are_written() {
        let detector = StallDetector::default();
        let _append = detector.track_append();
        let states = ticks(&detector, || detector.record_progress());
        assert_eq!(states, [Healthy, Slow, Slow, Slow, Slow, Unresponsive]);
    }

    #[test]
    fn a_sync_counts_only_at_the_timeout() {
        let detector = StallDetector::default();
        let _sync = detector.track_long_write();
        assert_eq!(ticks(&detector, || ()), [Healthy, Healthy, Healthy, Healthy, Healthy, Unresponsive]);
    }
}
