//! Heartbeats, offset commit validation, LeaveGroup and session expiry.

use ottla_wire::ErrorCode;

use super::{
    ClassicGroup, ClassicGroupLimits, ClassicGroupState, GroupEffects, LeavingMember, Member, MemberRef, Now,
    Timer,
};
use crate::group::Str;

impl ClassicGroup {
    /// Handles Heartbeat.
    ///
    /// # Errors
    /// [`ErrorCode::RebalanceInProgress`] if the member must rejoin. Any other error rejects the heartbeat.
    pub fn heartbeat(&mut self, from: MemberRef<'_>, generation: i32, now: Now) -> Result<(), ErrorCode> {
        self.check_member(from)?;
        if !self.is_valid_generation(generation) {
            return Err(ErrorCode::IllegalGeneration);
        }

        self.restart_session(from.member_id, now);
        if self.state == ClassicGroupState::PreparingRebalance {
            Err(ErrorCode::RebalanceInProgress)
        } else {
            Ok(())
        }
    }

    /// Validates an offset commit. A member's commit also acts as a heartbeat.
    ///
    /// A commit without member ID and generation comes from a client that does not use groups, or from an
    /// administrator. It is allowed only while the group has no members.
    ///
    /// # Errors
    /// The error code for all partitions of the request.
    pub fn check_commit(&mut self, from: MemberRef<'_>, generation: i32, now: Now) -> Result<(), ErrorCode> {
        if self.state == ClassicGroupState::Empty && generation < 0 {
            return Ok(());
        }
        if generation < 0 && from.member_id.is_empty() && from.instance_id.is_none() {
            return Err(ErrorCode::UnknownMemberId);
        }

        self.check_member(from)?;
        if !self.is_valid_generation(generation) {
            return Err(ErrorCode::IllegalGeneration);
        }
        if self.state == ClassicGroupState::CompletingRebalance {
            return Err(ErrorCode::RebalanceInProgress);
        }

        self.restart_session(from.member_id, now);
        Ok(())
    }

    /// Validates a transactional offset commit. Requests without a member ID are not checked.
    /// `REBALANCE_IN_PROGRESS` is never returned, because producers treat it as fatal.
    ///
    /// # Errors
    /// The error code for all partitions of the request.
    pub fn check_transactional_commit(&self, from: MemberRef<'_>, generation: i32) -> Result<(), ErrorCode> {
        let is_anonymous = from.member_id.is_empty() && from.instance_id.is_none();
        if generation < 0 && (is_anonymous || self.state == ClassicGroupState::Empty) {
            return Ok(());
        }

        self.check_member(from)?;
        if self.is_valid_generation(generation) { Ok(()) } else { Err(ErrorCode::IllegalGeneration) }
    }

    /// Handles LeaveGroup. Returns the outcome for each member, in the given order.
    pub fn leave(
        &mut self,
        leaving: &[LeavingMember],
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) -> Vec<ErrorCode> {
        let results: Vec<_> = leaving
            .iter()
            .map(|member| self.leave_one(member, out).err().unwrap_or(ErrorCode::None))
            .collect();

        if results.contains(&ErrorCode::None) {
            match self.state {
                ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                    self.rebalance_or_complete("members left", limits, now, out);
                }
                ClassicGroupState::PreparingRebalance => self.maybe_complete_join(now, out),
                ClassicGroupState::Empty => {}
            }
        }
        results
    }

    /// Fires all timers that are due.
    pub fn on_deadline(&mut self, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        while let Some(timer) = self.timers.pop_due(now.monotonic_ms) {
            match timer {
                Timer::Session(id) => self.expire_member(&id, limits, now, out),
                Timer::JoinPhase => self.on_join_timeout(limits, now, out),
                Timer::SyncPhase => self.on_sync_timeout(limits, now, out),
            }
        }
    }

    fn expire_member(&mut self, id: &Str, limits: &ClassicGroupLimits, now: Now, out: &mut GroupEffects) {
        if self.pending_joins.remove(id) {
            return self.complete_join_after_removal(now, out);
        }

        let overdue = self.members.get(id).is_some_and(|member| !Member::has_satisfied_heartbeat(member));
        if !overdue {
            // The member is waiting for a response, and sending it will restart the session timer.
            return;
        }

        tracing::info!(group = %self.id, member = %id, "removed a group member whose session expired");
        self.remove_member(id, out);

        match self.state {
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                self.rebalance_or_complete("a member's session expired", limits, now, out);
            }
            ClassicGroupState::PreparingRebalance => self.complete_join_after_removal(now, out),
            ClassicGroupState::Empty => {}
        }
    }

    fn leave_one(&mut self, leaving: &LeavingMember, out: &mut GroupEffects) -> Result<(), ErrorCode> {
        let id = if leaving.member_id.is_empty() {
            // An admin client identifies a static member by its instance ID only.
            let member_id =
                leaving.instance_id.as_ref().and_then(|instance_id| self.members.static_member(instance_id));
            member_id.cloned().ok_or(ErrorCode::UnknownMemberId)?
        } else if self.pending_joins.contains(&leaving.member_id) {
            leaving.member_id.clone()
        } else {
            self.check_member(MemberRef {
                member_id: &leaving.member_id,
                instance_id: leaving.instance_id.as_ref(),
            })?;
            leaving.member_id.clone()
        };

        tracing::info!(group = %self.id, member = %id, "member left the group");
        self.remove_member(&id, out);
        Ok(())
    }
}
