//! Making a partition's log durable, one flush at a time.
//!
//! Whoever appends asks for a flush, unless somebody is about to flush and takes the records along. Whoever
//! flushes holds a [`FlushTurn`] from the first look at the log until the log knows what came of it. Two
//! things follow: nobody takes records for durable that another flush has only begun with, and the log stays
//! in its directory meanwhile.

use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_log::{Flush, Log, LogError, TimestampMs};
use parking_lot::{Mutex, MutexGuard};

use super::Partition;

#[derive(Debug, Default)]
pub(super) struct Flushing {
    is_asked_for: AtomicBool,
    turn: Mutex<()>,
}

/// The right to flush a partition's log.
#[derive(Debug)]
pub(in crate::partition) struct FlushTurn<'a> {
    _held: MutexGuard<'a, ()>,
}

impl Flushing {
    /// Asks for a flush; `false` if somebody has asked already.
    fn ask(&self) -> bool {
        !self.is_asked_for.swap(true, Ordering::AcqRel)
    }

    /// The flush that was asked for is taken up: whoever appends from now on asks for the next.
    fn take_up(&self) {
        self.is_asked_for.store(false, Ordering::Release);
    }

    /// Waits until nobody else flushes.
    pub(super) fn turn(&self) -> FlushTurn<'_> {
        FlushTurn { _held: self.turn.lock() }
    }

    fn try_turn(&self) -> Option<FlushTurn<'_>> {
        self.turn.try_lock().map(|held| FlushTurn { _held: held })
    }

    fn turn_within(&self, patience: Duration) -> Option<FlushTurn<'_>> {
        self.turn.try_lock_for(patience).map(|held| FlushTurn { _held: held })
    }
}

impl Partition {
    /// Has the log flushed in the background, together with others where somebody waits for it. What is
    /// appended during a flush goes with the next.
    pub(in crate::partition) fn flush_soon(self: &Arc<Self>) {
        if !self.flushing.ask() {
            return;
        }
        let directory = self.directory();
        match self.leadership_state.leadership().flushed {
            true => directory.flush_soon(Arc::clone(self)),
            false => directory.flush_in_turn(Arc::clone(self)),
        }
    }

    /// The flush that [`Self::flush_soon`] asked for is taken up: whoever appends from now on asks for the
    /// next.
    pub(in crate::partition) fn take_up_flush(&self) {
        self.flushing.take_up();
    }

    /// Makes everything appended durable; appends go on meanwhile. Waits for the disk: never on a task of the
    /// runtime. Any failure fences the directory: the kernel may have dropped what it had not written.
    pub(in crate::partition) fn flush(&self, now: TimestampMs) -> Result<(), LogError> {
        let turn = self.flushing.turn();
        let Some(flush) = self.prepare_flush(&turn)? else { return Ok(()) };
        self.complete_flush(&turn, &flush, flush.run(), now)
    }

    /// Flushes the log and writes its resume point, if one is due. Blocks like [`Self::flush`].
    pub(in crate::partition) fn write_resume_point(&self, now: TimestampMs) -> Result<(), LogError> {
        let turn = self.flushing.turn();
        let Some(flush) = self.with_log(Log::prepare_resume_point).unwrap_or(Ok(None))? else {
            return Ok(());
        };
        self.complete_flush(&turn, &flush, flush.run(), now)
    }

    /// The right to flush, unless somebody else flushes now.
    pub(in crate::partition) fn try_flush_turn(&self) -> Option<FlushTurn<'_>> {
        self.flushing.try_turn()
    }

    /// The same for whoever waits as long as `patience`.
    pub(in crate::partition) fn flush_turn_within(&self, patience: Duration) -> Option<FlushTurn<'_>> {
        self.flushing.turn_within(patience)
    }

    /// What a flush has to make durable, if the log is open.
    pub(in crate::partition) fn prepare_flush(&self, _: &FlushTurn<'_>) -> Result<Option<Flush>, LogError> {
        let prepared = self.with_log(Log::prepare_flush).transpose();
        prepared.inspect_err(|error| self.judge(error))
    }

    /// Tells the log what came of a flush, in the turn in which it was prepared.
    pub(in crate::partition) fn complete_flush(
        &self,
        _: &FlushTurn<'_>,
        flush: &Flush,
        result: Result<(), LogError>,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        let flushed = self.with_log(|log| log.complete_flush(flush, result, now)).unwrap_or(Ok(()));
        flushed
            .inspect_err(|error| self.directory().fence(&format!("{}: failed to flush: {error}", self.name)))
    }

    /// Whether only what is on disk counts, and the log has more.
    pub(in crate::partition) fn has_to_flush(&self) -> bool {
        self.leadership_state.leadership().flushed
            && self.inspect(|log| log.recovery_point() < log.end_offset()).unwrap_or(false)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn one_flush_is_asked_for_until_it_is_taken_up() {
        let flushing = Flushing::default();
        assert!(flushing.ask() && !flushing.ask());
        flushing.take_up();
        assert!(flushing.ask(), "what was appended since goes with the next");
    }

    #[test]
    fn one_flushes_at_a_time() {
        let flushing = Flushing::default();
        let turn = flushing.turn();
        assert!(flushing.try_turn().is_none() && flushing.turn_within(Duration::from_millis(1)).is_none());
        drop(turn);
        assert!(flushing.try_turn().is_some());
    }
}
