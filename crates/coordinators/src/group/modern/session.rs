//! Member deadlines, and the removal of members that time out or leave.

use ottla_common::clock::Now;

use super::{Entry, Group, GroupContext, ModernGroupType, TargetEpoch};
use crate::group::Str;

/// An action that a member must complete before a deadline.
#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(in crate::group) enum MemberTimer {
    Heartbeat,
    /// Revoke partitions or tasks.
    Revoke,
    /// Classic members only: rejoin after receiving `REBALANCE_IN_PROGRESS`.
    Join,
    /// Classic members only: send SyncGroup after joining.
    Sync,
}

impl<K: ModernGroupType> Group<K> {
    /// The earliest monotonic deadline at which [`Group::on_deadline`] must be called.
    pub fn next_deadline(&self) -> Option<i64> {
        self.timers.next()
    }

    /// Restarts the timers of all members. Writes nothing, so a coordinator change does not cause a
    /// rebalance.
    pub fn on_loaded(&mut self, context: &GroupContext<'_, K>) {
        for id in self.members.keys().cloned().collect::<Vec<_>>() {
            self.restart_session(&id, context);
            self.update_revocation_timer(&id, context.now);
        }
    }

    /// Removes one member that has missed a deadline.
    pub fn on_deadline(&mut self, context: &mut GroupContext<'_, K>) {
        let Some((id, kind)) = self.timers.pop_due(context.now.monotonic_ms) else { return };
        tracing::info!(group = %self.id, member = %id, missed = ?kind, "fenced a group member that missed a \
            deadline; it must rejoin the group");
        self.remove_members(&[id], context);
    }

    /// Removes members, which releases their assignments immediately.
    pub(in crate::group) fn remove_members(&mut self, ids: &[Str], context: &mut GroupContext<'_, K>) {
        if K::try_downgrade(self, ids, context) {
            return;
        }

        for id in ids {
            self.remove_member(id, context);
        }

        self.bump_epoch(context);
        if self.members.is_empty() {
            // No heartbeat will run the assignor for this epoch.
            self.write(
                Entry::TargetEpoch(Some(TargetEpoch { epoch: self.epoch(), timestamp_ms: 0 })),
                context,
            );
        }
    }

    pub(in crate::group) fn restart_session(&mut self, id: &Str, context: &GroupContext<'_, K>) {
        self.session_timeout_ms = context.settings.session_timeout_ms;
        self.update_session_timer(id, true, context.now);
    }

    /// Restarts the member's session timer if `restart` is set. Cancels all its timers if it was removed.
    pub(super) fn update_session_timer(&mut self, id: &Str, restart: bool, now: Now) {
        let Some(member) = self.members.get(id) else {
            return self.cancel_timers(
                id,
                &[MemberTimer::Heartbeat, MemberTimer::Revoke, MemberTimer::Join, MemberTimer::Sync],
            );
        };

        if restart {
            let ms = K::member_info(member).session_timeout_ms.unwrap_or(self.session_timeout_ms);
            self.timers.schedule((id.clone(), MemberTimer::Heartbeat), now.monotonic_ms + i64::from(ms));
        }
    }

    /// Restarts the timer for a pending revocation. Classic members have no such timer, because they revoke
    /// when they rejoin.
    pub(super) fn update_revocation_timer(&mut self, id: &Str, now: Now) {
        self.cancel_timers(id, &[MemberTimer::Revoke]);
        let is_classic = self.members.get(id).is_some_and(|member| K::member_info(member).is_classic());
        if !is_classic && self.assignments.get(id).is_some_and(|current| !current.revoking.is_empty()) {
            self.start_timer(id, MemberTimer::Revoke, now);
        }
    }

    /// Starts a timer with the member's rebalance timeout, unless it is already running.
    pub(in crate::group) fn start_timer(&mut self, id: &Str, kind: MemberTimer, now: Now) {
        let timer = (id.clone(), kind);
        if let Some(member) = self.members.get(id).filter(|_| !self.timers.is_scheduled(&timer)) {
            self.timers
                .schedule(timer, now.monotonic_ms + i64::from(K::member_info(member).rebalance_timeout_ms));
        }
    }

    pub(in crate::group) fn has_timer(&self, id: &Str, kind: MemberTimer) -> bool {
        self.timers.is_scheduled(&(id.clone(), kind))
    }

    pub(in crate::group) fn cancel_timers(&mut self, id: &Str, kinds: &[MemberTimer]) {
        for kind in kinds {
            self.timers.cancel(&(id.clone(), *kind));
        }
    }
}
