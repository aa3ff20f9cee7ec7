//! A partition as the log cleaner sees it: how far it was cleaned, what of it can be cleaned now.

use std::sync::atomic::{AtomicBool, Ordering};

use ottla_common::clock::Millis;
use ottla_log::cleaner::{Cleanable, Cleaning, LogAccess};
use ottla_log::{Log, LogError, LogView, Offset, TimestampMs};
use parking_lot::Mutex;

use super::Partition;

/// How long a backup that has stopped can hold back the cleaner.
const BACKUP_LIMIT_MS: i64 = 600_000;

/// Whether the log may be cleaned. How far it was cleaned the log knows itself: a cut lowers that.
#[derive(Debug, Default)]
pub(super) struct CleaningGate {
    /// A cleaning found the log to be damaged.
    is_damaged: AtomicBool,
    turn: Mutex<Turn>,
}

/// A paused log may still be cleaned by whoever began before.
#[derive(Debug, Default)]
struct Turn {
    is_taken: bool,
    is_paused: bool,
    /// The backup lacks the records from this offset on. The limit holds until this time.
    limit: Option<(Offset, Millis)>,
    /// Where the backup's upload was when it set the limit.
    upload_position: Option<Offset>,
}

impl CleaningGate {
    /// Begins a cleaning, unless it is paused.
    fn begin(&self) -> bool {
        let mut turn = self.turn.lock();
        turn.is_taken |= !turn.is_paused;
        !turn.is_paused
    }

    fn end(&self) {
        self.turn.lock().is_taken = false;
    }
}

impl Partition {
    /// Where its last cleaning ended, if there was one.
    pub fn cleaned_up_to(&self) -> Option<Offset> {
        self.inspect(LogView::cleaned_up_to).flatten()
    }

    /// Whether its topic is compacted. False once the partition is closed.
    pub fn is_compacted(&self) -> bool {
        self.inspect(|log| log.config().compact).unwrap_or(false)
    }

    /// Whether a cleaning found the log to be damaged.
    pub fn is_uncleanable(&self) -> bool {
        self.cleaning.is_damaged.load(Ordering::Acquire)
    }

    /// It is left alone from now on, until the node is started again.
    pub fn set_uncleanable(&self) {
        self.cleaning.is_damaged.store(true, Ordering::Release);
    }

    /// What can be cleaned, for a log that is to be compacted.
    ///
    /// # Errors
    /// Indexes cannot be read.
    pub fn cleanable(&self, now: TimestampMs) -> Result<Option<Cleanable>, LogError> {
        let limit = self.cleaning.turn.lock().limit.filter(|(_, until)| *until > self.context.now());
        let limit = limit.filter(|_| self.leadership().here).map_or(Offset::MAX, |(offset, _)| offset);
        let cleanable = self.look(|log| {
            let compact = log.config().compact && !log.is_restoring();
            compact
                .then(|| log.cleanable(self.bounds.readable(&log.view()).last_stable_offset.min(limit), now))
                .transpose()
        });
        cleanable.unwrap_or(Ok(None))
    }

    /// Keeps the leader's cleaner below an offset. Otherwise the backup must copy the whole log again.
    /// An upload that is stuck at its `position` does not renew the limit, because the disk would fill up.
    pub fn limit_cleaning(&self, limit: Offset, position: Option<Offset>) {
        let mut turn = self.cleaning.turn.lock();
        if std::mem::replace(&mut turn.upload_position, position) != position
            || position.is_none()
            || turn.limit.is_some_and(|it| it.0 != limit)
        {
            turn.limit = Some((limit, self.context.now().plus(BACKUP_LIMIT_MS)));
        }
    }

    /// Begins a cleaning, which [`Partition::end_cleaning`] ends; `None` when the partition is closed, or
    /// cleaning it is paused.
    ///
    /// # Errors
    /// Indexes cannot be read.
    pub fn begin_cleaning(&self, cleanable: &Cleanable) -> Result<Option<Cleaning>, LogError> {
        if !self.cleaning.begin() {
            return Ok(None);
        }
        let mut cleaning = self.look(|log| log.cleaning(cleanable)).transpose();
        match &mut cleaning {
            Ok(Some(_)) if self.is_in_sync_everywhere() => {}
            Ok(Some(cleaning)) => cleaning.keep_markers(),
            _ => self.end_cleaning(),
        }
        cleaning
    }

    /// Whether every replica has what is below the high watermark. One that lags may have the records of a
    /// transaction and still need its marker (decision 23).
    fn is_in_sync_everywhere(&self) -> bool {
        let isr = self.isr();
        self.leadership().replicas.iter().all(|replica| isr.contains(replica))
    }

    /// Ends a cleaning, however it went.
    pub fn end_cleaning(&self) {
        self.cleaning.end();
    }

    /// Whether the log is not to be cleaned now, because it moves to another directory. A cleaning that goes
    /// on is to end.
    pub fn is_cleaning_paused(&self) -> bool {
        self.cleaning.turn.lock().is_paused
    }

    /// From now on no cleaning begins, or any may.
    pub(in crate::partition) fn pause_cleaning(&self, is_paused: bool) {
        self.cleaning.turn.lock().is_paused = is_paused;
    }

    /// Whether a cleaning goes on.
    pub(in crate::partition) fn is_being_cleaned(&self) -> bool {
        self.cleaning.turn.lock().is_taken
    }
}

impl LogAccess for &Partition {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        Partition::with_log(self, work)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_pause_lets_the_cleaning_end_that_goes_on() {
        let gate = CleaningGate::default();
        assert!(gate.begin());
        gate.turn.lock().is_paused = true;
        assert!(!gate.begin() && gate.turn.lock().is_taken, "the first one goes on");
        gate.end();
        assert!(!gate.begin() && !gate.turn.lock().is_taken);
        gate.turn.lock().is_paused = false;
        assert!(gate.begin());
    }
}
