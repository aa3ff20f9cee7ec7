//! Admits, validates, removes and readmits members.

use std::collections::BTreeSet;
use std::sync::Arc;

use ottla_wire::ErrorCode;

use super::{
    AssignmentEpochs, CurrentAssignment, Entry, Group, GroupContext, GroupError, GroupSettings, JOIN_EPOCH,
    LEAVE_EPOCH, MemberState, ModernGroupType, STATIC_LEAVE_EPOCH,
};
use crate::group::Str;
use crate::group::classic::MemberRef;

/// The minimum heartbeat interval. It is not 100 ms, because librdkafka fetches its offsets 100 ms after an
/// assignment, and a new assignment at that moment makes it reset twice.
const MIN_INTERVAL_MS: i32 = 150;
/// While a group is changing, the heartbeat interval of members that are not waiting is divided by this
/// factor.
const REBALANCE_SPEEDUP: i32 = 10;
/// A group is considered to be changing for this many heartbeat intervals after its last write.
const REBALANCE_WINDOW_INTERVALS: i64 = 2;

/// The response to a heartbeat.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct HeartbeatResult<U> {
    /// The member's ID.
    pub member_id: Str,
    /// The new member epoch.
    pub epoch: i32,
    /// The delay until the next heartbeat.
    pub interval_ms: i32,
    /// The member's assignment, or `None` if the member already knows it.
    pub assignment: Option<BTreeSet<U>>,
}

impl<K: ModernGroupType> Group<K> {
    /// Validates a join, heartbeat or leave, given the epoch and the owned partitions or tasks in the
    /// request.
    pub(in crate::group) fn check_member(
        &self,
        from: MemberRef<'_>,
        epoch: i32,
        owned: Option<&BTreeSet<K::Unit>>,
        settings: &GroupSettings<K>,
    ) -> Result<(), GroupError> {
        if epoch < JOIN_EPOCH {
            return self.find_member(from).map(drop);
        }

        self.check_capacity(from, settings)?;
        if epoch == JOIN_EPOCH {
            self.check_instance_id_unchanged(from)?;
            return self.check_instance_id_released(from);
        }

        self.find_member(from)?;
        self.check_epoch(from.member_id, epoch, owned)
    }

    /// Looks up the member that sent a request, and checks its instance ID.
    pub(in crate::group) fn find_member(&self, from: MemberRef<'_>) -> Result<&Arc<K::Member>, GroupError> {
        let MemberRef { member_id, instance_id } = from;
        let unknown = |message: String| GroupError(ErrorCode::UnknownMemberId, message);
        if let Some(instance_id) = instance_id {
            let owner = self.static_members.get(instance_id);
            let owner = owner.ok_or_else(|| unknown(format!("Instance id {instance_id} is unknown.")))?;
            if owner != member_id {
                let message =
                    format!("Instance id {instance_id} belongs to member {owner}, not {member_id}.");
                return Err(GroupError(ErrorCode::FencedInstanceId, message));
            }
        }

        let member = self.members.get(member_id);
        member.ok_or_else(|| unknown(format!("Member {member_id} is not a member of group {}.", self.id)))
    }

    /// Rejects a new member if the group is full.
    pub(in crate::group) fn check_capacity(
        &self,
        from: MemberRef<'_>,
        settings: &GroupSettings<K>,
    ) -> Result<(), GroupError> {
        let is_known = self.members.contains_key(from.member_id)
            || from.instance_id.is_some_and(|instance_id| self.static_members.contains_key(instance_id));
        if is_known || self.members.len() < settings.max_size {
            return Ok(());
        }

        let message = format!(
            "The group is full: it has {} members, the limit set by group.{}.max.size.",
            settings.max_size,
            K::NAME
        );
        Err(GroupError(ErrorCode::GroupMaxSizeReached, message))
    }

    /// Hands the state of a static member to the member that joins with its instance ID. That can be the same
    /// member, after a lost response, after it was fenced, or after it left temporarily.
    pub(in crate::group) fn readmit_static_member(
        &mut self,
        from: MemberRef<'_>,
        context: &mut GroupContext<'_, K>,
    ) {
        let Some(old) =
            from.instance_id.and_then(|instance_id| self.static_members.get(instance_id)).cloned()
        else {
            return;
        };
        let before = self.current_assignment(&old);
        let current =
            CurrentAssignment { epoch: JOIN_EPOCH, previous_epoch: JOIN_EPOCH, ..(*before).clone() };
        if old == *from.member_id {
            if before.epoch == STATIC_LEAVE_EPOCH {
                self.update_assignment(&old, current, context);
            }
            return;
        }

        let member = self.members.get(&old).cloned();
        let target = self.target_assignment(&old);
        self.remove_member(&old, context);
        self.write(Entry::Member(from.member_id.clone(), member), context);
        self.write(Entry::TargetAssignment(from.member_id.clone(), Some(target)), context);
        self.write(Entry::CurrentAssignment(from.member_id.clone(), Some(Arc::new(current))), context);
    }

    /// Handles a heartbeat with a negative epoch.
    pub(in crate::group) fn leave(
        &mut self,
        id: &Str,
        epoch: i32,
        context: &mut GroupContext<'_, K>,
    ) -> HeartbeatResult<K::Unit> {
        tracing::info!(group = %self.id, member = %id, for_good = epoch == LEAVE_EPOCH, "member left the group");
        if epoch == LEAVE_EPOCH {
            self.remove_members(std::slice::from_ref(id), context);
        } else {
            // The member will rejoin at epoch 0, and must be able to commit offsets for its assignment from
            // then on.
            let current = self.current_assignment(id);
            let assigned = current.assigned.keys().map(|unit| (unit.clone(), JOIN_EPOCH)).collect();
            self.update_assignment(
                id,
                CurrentAssignment {
                    epoch: STATIC_LEAVE_EPOCH,
                    assigned,
                    revoking: AssignmentEpochs::new(),
                    ..*current
                },
                context,
            );
        }

        HeartbeatResult { member_id: id.clone(), epoch, interval_ms: 0, assignment: None }
    }

    /// Restarts the session timer and builds the heartbeat response. Includes the assignment if it differs
    /// from `before`, or if `is_full` is set.
    pub(in crate::group) fn complete_heartbeat(
        &mut self,
        id: &Str,
        before: &Arc<CurrentAssignment<K::Unit>>,
        is_full: bool,
        context: &GroupContext<'_, K>,
    ) -> HeartbeatResult<K::Unit> {
        self.restart_session(id, context);

        let current = self.current_assignment(id);
        let has_changed = !Arc::ptr_eq(before, &current) && before.assigned != current.assigned;
        let is_waiting = current.state == MemberState::Unreleased || self.epoch() > self.target_epoch();
        HeartbeatResult {
            member_id: id.clone(),
            epoch: current.epoch,
            interval_ms: self.interval_ms(is_waiting, context),
            assignment: (has_changed || is_full).then(|| current.assigned.keys().cloned().collect()),
        }
    }

    /// The heartbeat interval for a member. Members learn of changes only through heartbeats, so the interval
    /// is shortened while the group is changing (design decision 24), but not beyond one heartbeat per
    /// millisecond for the whole group.
    pub(in crate::group) fn interval_ms(&self, is_waiting: bool, context: &GroupContext<'_, K>) -> i32 {
        let configured = context.settings.heartbeat_interval_ms;
        let stable_at = self.changed_at.map(|at| at + REBALANCE_WINDOW_INTERVALS * i64::from(configured));
        let interval = if is_waiting {
            0
        } else if stable_at.is_some_and(|at| context.now.monotonic_ms < at) {
            configured / REBALANCE_SPEEDUP
        } else {
            configured
        };

        let members = i32::try_from(self.members.len()).unwrap_or(i32::MAX);
        interval.max(MIN_INTERVAL_MS).max(members).min(configured)
    }

    /// A known member cannot join with another instance ID, which would merge the state of two members.
    fn check_instance_id_unchanged(&self, from: MemberRef<'_>) -> Result<(), GroupError> {
        let Some((instance_id, member)) = from.instance_id.zip(self.members.get(from.member_id)) else {
            return Ok(());
        };
        if K::member_info(member).instance_id == Some(instance_id) {
            return Ok(());
        }

        let message = format!(
            "Member {} did not join with instance id {instance_id}. Use a new member id with it.",
            from.member_id
        );
        Err(GroupError(ErrorCode::InvalidRequest, message))
    }

    /// Another member can take an instance ID only after its owner has left. Classic owners are exempt,
    /// because they never announce that they leave.
    fn check_instance_id_released(&self, from: MemberRef<'_>) -> Result<(), GroupError> {
        let Some((instance_id, owner)) =
            from.instance_id.and_then(|id| self.static_members.get_key_value(id))
        else {
            return Ok(());
        };

        let is_classic = self.members.get(owner).is_some_and(|member| K::member_info(member).is_classic());
        if owner == from.member_id || is_classic || self.current_assignment(owner).epoch == STATIC_LEAVE_EPOCH
        {
            return Ok(());
        }

        let message = format!(
            "Instance id {instance_id} is in use by member {owner} until it leaves or its session expires."
        );
        Err(GroupError(ErrorCode::UnreleasedInstanceId, message))
    }

    /// Accepts the previous epoch from a member that missed a response, if it owns nothing outside its
    /// assignment.
    fn check_epoch(
        &self,
        id: &Str,
        request_epoch: i32,
        owned: Option<&BTreeSet<K::Unit>>,
    ) -> Result<(), GroupError> {
        let current = self.current_assignment(id);
        let is_subset = |owned: &BTreeSet<_>| owned.iter().all(|unit| current.assigned.contains_key(unit));
        let missed_response = request_epoch < current.epoch
            && request_epoch == current.previous_epoch
            && owned.is_some_and(is_subset);
        if request_epoch == current.epoch || missed_response {
            return Ok(());
        }

        let message = format!(
            "The member's epoch is {}, not {request_epoch}. The member must release all partitions and rejoin.",
            current.epoch
        );
        Err(GroupError(ErrorCode::FencedMemberEpoch, message))
    }
}
