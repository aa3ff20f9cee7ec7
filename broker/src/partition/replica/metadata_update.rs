//! Applies a partition's leadership and topic settings, which change under the log's lock.
//!
//! If the log is locked for long, a background thread waits for it and then applies the latest update.
//! Metadata updates of other partitions are not delayed.

use std::sync::Arc;
use std::time::Duration;

use ottla_log::{LeaderEpoch, Log, LogConfig};

use super::stored_log::LockedLog;
use super::{Leadership, Partition};

/// How long the thread that applies metadata waits for one log.
const LOCK_WAIT: Duration = Duration::from_millis(50);

/// An update that waits for the log's lock.
#[derive(Debug)]
pub(super) struct PendingUpdate {
    config: Option<LogConfig>,
    leadership: Leadership,
}

impl Partition {
    /// Applies the leadership from a new metadata image, and the topic's settings if they have changed.
    /// Returns false if that is left to the background.
    pub fn update(self: &Arc<Self>, config: Option<&LogConfig>, leadership: Leadership) -> bool {
        let mut pending = self.pending_update.lock();
        if let Some(earlier) = pending.as_mut() {
            earlier.config = config.cloned().or(earlier.config.take());
            earlier.leadership = leadership;
            self.step_down_for(earlier);
            return false;
        }

        if config.is_none() && **self.leadership_state.leadership() == leadership {
            return true;
        }

        let update = PendingUpdate { config: config.cloned(), leadership };
        let wait = if self.is_write_blocked() { Duration::ZERO } else { LOCK_WAIT };
        if let Some(log) = self.log.write_within(wait) {
            self.apply_update(log, update);
            return true;
        }

        self.step_down_for(&update);
        *pending = Some(Box::new(update));
        drop(pending);

        let partition = Arc::clone(self);
        self.context.spawn(move || partition.apply_pending_update());
        false
    }

    /// Whether an [update](Self::update) still waits for the log's lock, or is being applied. Never blocks.
    pub fn has_pending_update(&self) -> bool {
        self.pending_update.try_lock().is_none_or(|pending| pending.is_some())
    }

    /// Stops leading without the log's lock, so that waiting requests fail and find the new leader. An append
    /// that is in progress counts as one from before the leader change, and is never committed here.
    fn step_down_for(&self, update: &PendingUpdate) {
        if !update.leadership.is_leader {
            self.leadership_state.end();
            self.notify_changed();
        }
    }

    fn apply_pending_update(self: &Arc<Self>) {
        let log = self.log.write();
        // This cannot deadlock: while an update is pending, `update` does not lock the log.
        let mut pending = self.pending_update.lock();
        if let Some(update) = pending.take() {
            self.apply_update(log, *update);
        }
    }

    fn apply_update(self: &Arc<Self>, mut locked: LockedLog<'_>, update: PendingUpdate) {
        let Some(log) = locked.as_mut() else { return };

        if let Some(config) = update.config {
            log.update_config(config);
            self.publish_log_state(log, 0);
            self.tier.wake();
        }

        let leadership = update.leadership;
        if **self.leadership_state.leadership() == leadership {
            return;
        }

        // Only an election counts, because a starting broker can find itself as the leader in the metadata
        // from before its crash.
        if leadership.is_leader && leadership.epoch > self.leadership_state.leadership().epoch {
            self.accept_gaps_as_leader(log);
        }

        let needs_flush =
            leadership.is_leader && leadership.durable_acks && log.recovery_point() < log.end_offset();
        self.apply_leadership(log, leadership);

        drop(locked);
        self.notify_changed();
        if needs_flush {
            self.flush_soon();
        }
    }

    /// Becomes leader or follower according to `leadership`. A leader's epoch starts at its log end offset at
    /// the election, whether it appends or not (KIP-101).
    pub(super) fn apply_leadership(&self, log: &mut Log, leadership: Leadership) {
        if !leadership.continues(&self.leadership_state.leadership()) {
            // Drop the verification guards: another leader may append the markers that would invalidate them.
            self.guards.lock().clear();
        }
        if leadership.is_leader {
            log.begin_epoch(LeaderEpoch(leadership.epoch));
        }

        self.log.publish(log, || {
            self.leadership_state.set(leadership);
            self.apply_role(log, &self.leadership_state.leadership());
            self.update_bounds(log, 0);
        });
    }
}
