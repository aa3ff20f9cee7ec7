//! The two phases of a rebalance: all members join, then all get the leader's assignment.

use ottla_wire::ErrorCode;

use super::{
    ClassicGroup, ClassicGroupLimits, ClassicGroupState, ClassicResponse, GroupEffects, GroupWrite,
    InitialDelay, Member, Now, Timer,
};
use crate::group::Str;

impl ClassicGroup {
    /// Starts a rebalance. If one is already in its join phase, completes the phase once all members have
    /// joined.
    pub(super) fn rebalance_or_complete(
        &mut self,
        reason: &str,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        match self.state {
            ClassicGroupState::Empty | ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.prepare_rebalance(reason, limits, now, out);
            }
            ClassicGroupState::PreparingRebalance => {
                self.maybe_complete_join(now, out);
            }
        }
    }

    /// Starts a rebalance. Pending SyncGroup requests are rejected, so that their members rejoin.
    pub(super) fn prepare_rebalance(
        &mut self,
        reason: &str,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        if self.state == ClassicGroupState::CompletingRebalance {
            self.reject_syncs(now, out);
        }
        self.pending_syncs.clear();
        self.timers.cancel(&Timer::SyncPhase);

        tracing::info!(group = %self.id, generation = self.generation, members = self.members.len(), reason, "rebalance started");
        let is_initial = self.state == ClassicGroupState::Empty;
        self.transition(ClassicGroupState::PreparingRebalance, now);

        if is_initial {
            self.start_initial_delay(limits, now);
        } else if self.all_members_joined() {
            self.complete_join(now, out);
        } else {
            self.schedule_join_phase(self.rebalance_timeout(), now);
        }
    }

    /// Triggers a rebalance, unless one is already in progress.
    pub fn rebalance_if_stable(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        if self.state == ClassicGroupState::Stable {
            self.prepare_rebalance("an assigned topic is unknown", limits, now, out);
        }
    }

    /// Completes the join phase if no member is missing. The first rebalance of a group waits for its delay
    /// first.
    pub(super) fn maybe_complete_join(&mut self, now: Now, out: &mut GroupEffects) {
        if self.state == ClassicGroupState::PreparingRebalance
            && self.previous_state != ClassicGroupState::Empty
            && self.all_members_joined()
        {
            self.complete_join(now, out);
        }
    }

    /// Completes the join phase if no member is missing after a removal. This also ends the delay of the
    /// first rebalance.
    pub(super) fn complete_join_after_removal(&mut self, now: Now, out: &mut GroupEffects) {
        if self.state == ClassicGroupState::PreparingRebalance && self.all_members_joined() {
            self.complete_join(now, out);
        }
    }

    /// Handles the join phase timeout. The initial rebalance delay is extended while new members keep
    /// joining.
    pub(super) fn on_join_timeout(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        if self.state != ClassicGroupState::PreparingRebalance {
            return;
        }

        if let Some(initial) = self.initial_delay
            && self.new_member_added
            && initial.remaining_ms > 0
        {
            self.new_member_added = false;
            let delay_ms = i64::from(limits.initial_rebalance_delay_ms).min(initial.remaining_ms);
            let remaining_ms = (initial.remaining_ms - initial.delay_ms).max(0);
            self.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
            self.schedule_join_phase(delay_ms, now);
        } else {
            self.complete_join(now, out);
        }
    }

    /// Removes the members that did not sync in time. The others rebalance.
    pub(super) fn on_sync_timeout(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        let syncing =
            matches!(self.state, ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable);
        if !syncing || self.pending_syncs.is_empty() {
            return;
        }

        for id in self.pending_syncs.clone() {
            tracing::info!(group = %self.id, member = %id, "removed a group member that did not send SyncGroup in time");
            self.remove_member(&id, out);
        }
        self.prepare_rebalance("members did not send SyncGroup in time", limits, now, out);
    }

    /// Rejects all pending requests so that the members rejoin. Called on an upgrade to a consumer group.
    pub fn reject_pending_requests(&mut self, now: Now, out: &mut GroupEffects) {
        for id in self.members.ids() {
            if let Some(token) = self.members.take_join(&id) {
                out.reject_join(token, id.clone(), ErrorCode::RebalanceInProgress);
            }
            if let Some(token) = self.members.take_sync(&id) {
                out.respond_to_sync(token, Err(ErrorCode::RebalanceInProgress));
            }
            self.restart_session(&id, now);
        }
    }

    pub(super) fn all_members_joined(&self) -> bool {
        self.members.len() == self.members.awaiting_join() && self.pending_joins.is_empty()
    }

    fn start_initial_delay(&mut self, limits: &ClassicGroupLimits, now: Now) {
        let delay_ms = i64::from(limits.initial_rebalance_delay_ms);
        let remaining_ms = (self.rebalance_timeout() - delay_ms).max(0);
        self.initial_delay = Some(InitialDelay { delay_ms, remaining_ms });
        self.new_member_added = false;
        self.schedule_join_phase(delay_ms, now);
    }

    fn schedule_join_phase(&mut self, delay_ms: i64, now: Now) {
        self.timers.schedule(Timer::JoinPhase, now.monotonic_ms + delay_ms);
    }

    fn rebalance_timeout(&self) -> i64 {
        i64::from(self.members.rebalance_timeout_ms())
    }

    fn complete_join(&mut self, now: Now, out: &mut GroupEffects) {
        self.timers.cancel(&Timer::JoinPhase);
        self.remove_absent_members(out);
        if !self.members.elect_joined_leader() && !self.members.is_empty() {
            // Only static members are left, and none has rejoined. Keep them until their sessions expire.
            self.schedule_join_phase(self.rebalance_timeout(), now);
            return;
        }

        self.initial_delay = None;
        self.start_generation(now);

        if self.state == ClassicGroupState::Empty {
            tracing::info!(group = %self.id, generation = self.generation, "the group is empty");
            out.write = Some(GroupWrite::default());
        } else {
            tracing::info!(group = %self.id, generation = self.generation, members = self.members.len(),
                protocol = self.protocol_name.as_deref(), "rebalance join phase completed");
            self.respond_to_joins(now, out);
        }
    }

    /// Removes dynamic members that did not rejoin. Static members stay until their sessions expire.
    fn remove_absent_members(&mut self, out: &mut GroupEffects) {
        let absent = |member: &&Member| !member.is_awaiting_join() && member.instance_id.is_none();
        let ids: Vec<Str> = self.members.iter().filter(absent).map(|member| member.id.clone()).collect();
        for id in ids {
            tracing::info!(group = %self.id, member = %id, "removed a group member that did not rejoin in time");
            self.remove_member(&id, out);
        }
    }

    fn start_generation(&mut self, now: Now) {
        self.needs_downgrade_rebalance = false;
        self.generation = if self.generation == i32::MAX { 1 } else { self.generation + 1 };
        self.pending_syncs.clear();

        let next = if self.members.is_empty() {
            ClassicGroupState::Empty
        } else {
            ClassicGroupState::CompletingRebalance
        };
        self.protocol_name = self.members.select_protocol();
        self.subscribed_topics = self.compute_subscribed_topics();
        self.transition(next, now);
    }

    fn respond_to_joins(&mut self, now: Now, out: &mut GroupEffects) {
        for id in self.members.ids() {
            if let Some(token) = self.members.take_join(&id) {
                out.responses.push((token, ClassicResponse::Join(Ok(self.join_response(&id)))));
            }
            self.members.update(&id, |member| member.is_new = false);
            self.restart_session(&id, now);
            self.pending_syncs.insert(id);
        }

        self.timers.schedule(Timer::SyncPhase, now.monotonic_ms + self.rebalance_timeout());
    }

    /// The members keep their last assignments: they may still be consuming them, and an upgrade to a
    /// consumer group must know that.
    fn reject_syncs(&mut self, now: Now, out: &mut GroupEffects) {
        for id in self.members.ids() {
            if let Some(token) = self.members.take_sync(&id) {
                out.respond_to_sync(token, Err(ErrorCode::RebalanceInProgress));
                self.restart_session(&id, now);
            }
        }
    }
}
