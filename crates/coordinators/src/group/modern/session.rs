//! Member deadlines, and the removal of members that time out or leave.

use ottla_common::clock::Now;

use super::{Entry, Group, Kind, Step, TargetEpoch};
use crate::group::Str;

/// An action that a member must complete before a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) enum Duty {
    Heartbeat,
    /// Revoke partitions or tasks.
    Revoke,
    /// Classic members only: rejoin after receiving `REBALANCE_IN_PROGRESS`.
    Join,
    /// Classic members only: send SyncGroup after joining.
    Sync,
}

impl<K: Kind> Group<K> {
    /// The earliest monotonic deadline at which [`Group::on_deadline`] must be called.
    pub fn next_deadline(&self) -> Option<i64> {
        self.timers.next()
    }

    /// Restarts the timers of all members. Writes nothing, so a coordinator change does not cause a
    /// rebalance.
    pub fn on_loaded(&mut self, context: &Step<'_, K>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.restart_session(&id, context);
            self.watch_revocation(&id, context.now);
        }
    }

    /// Removes one member that has missed a deadline.
    pub fn on_deadline(&mut self, context: &mut Step<'_, K>) {
        let Some((id, kind)) = self.timers.pop_due(context.now.monotonic_ms) else { return };
        tracing::info!(group = %self.id, member = %id, missed = ?kind, "fenced a group member that missed a \
            deadline; it must rejoin the group");
        self.remove_members(&[id], context);
    }

    /// Removes members, which releases their assignments immediately.
    pub(in crate::group) fn remove_members(&mut self, ids: &[Str], context: &mut Step<'_, K>) {
        if K::makes_way(self, ids, context) {
            return;
        }

        for id in ids {
            self.remove_member(id, context);
        }

        self.raise_epoch(context);
        if self.members.is_empty() {
            // No heartbeat will run the assignor for this epoch.
            self.write(
                Entry::TargetEpoch(Some(TargetEpoch { epoch: self.epoch(), timestamp_ms: 0 })),
                context,
            );
        }
    }

    pub(in crate::group) fn restart_session(&mut self, id: &Str, context: &Step<'_, K>) {
        self.session_timeout_ms = context.limits.session_timeout_ms;
        self.watch_member(id, true, context.now);
    }

    /// Restarts the member's session timer if `restart` is set. Cancels all its timers if it was removed.
    pub(super) fn watch_member(&mut self, id: &Str, restart: bool, now: Now) {
        let Some(member) = self.members.get(id) else {
            return self.release(id, &[Duty::Heartbeat, Duty::Revoke, Duty::Join, Duty::Sync]);
        };

        if restart {
            let ms = K::terms(member).session_timeout_ms.unwrap_or(self.session_timeout_ms);
            self.timers.schedule((id.clone(), Duty::Heartbeat), now.monotonic_ms + i64::from(ms));
        }
    }

    /// Restarts the timer for a pending revocation. Classic members have no such timer, because they revoke
    /// when they rejoin.
    pub(super) fn watch_revocation(&mut self, id: &Str, now: Now) {
        self.release(id, &[Duty::Revoke]);
        let is_classic = self.members.get(id).is_some_and(|member| K::terms(member).is_classic());
        if !is_classic && self.currents.get(id).is_some_and(|current| !current.revoking.is_empty()) {
            self.expect(id, Duty::Revoke, now);
        }
    }

    /// Starts a timer with the member's rebalance timeout, unless it is already running.
    pub(in crate::group) fn expect(&mut self, id: &Str, kind: Duty, now: Now) {
        let timer = (id.clone(), kind);
        if let Some(member) = self.members.get(id).filter(|_| !self.timers.has(&timer)) {
            self.timers.schedule(timer, now.monotonic_ms + i64::from(K::terms(member).rebalance_timeout_ms));
        }
    }

    pub(in crate::group) fn release(&mut self, id: &Str, kinds: &[Duty]) {
        for kind in kinds {
            self.timers.cancel(&(id.clone(), *kind));
        }
    }
}
