//! JoinGroup: admits members, and starts rebalances.

use bytes::Bytes;
use ottla_wire::ErrorCode;

use super::{
    ClassicGroup, ClassicGroupLimits, ClassicGroupState, ClassicResponse, GroupEffects, GroupWrite,
    JoinRequest, JoinResponse, JoinedMember, Member, MemberRef, NEW_MEMBER_JOIN_TIMEOUT_MS, Now,
    RequestToken, Timer,
};
use crate::group::Str;

impl ClassicGroup {
    /// Handles JoinGroup. The response may be deferred until a later event.
    pub fn join(
        &mut self,
        token: RequestToken,
        request: JoinRequest,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        let rejection = if !limits.allows_session(request.session_timeout_ms) {
            Some((request.member_id.clone(), ErrorCode::InvalidSessionTimeout))
        } else if !self.has_capacity_for(&request.member_id, limits) {
            self.evict_member(&request.member_id, now, out);
            Some((Str::default(), ErrorCode::GroupMaxSizeReached))
        } else if !self.supports(&request) {
            Some((request.member_id.clone(), ErrorCode::InconsistentGroupProtocol))
        } else {
            None
        };

        match rejection {
            Some((member_id, error)) => out.reject_join(token, member_id, error),
            None if request.member_id.is_empty() => self.join_new(token, request, limits, now, out),
            None => self.join_known(token, request, limits, now, out),
        }
    }

    fn join_new(
        &mut self,
        token: RequestToken,
        request: JoinRequest,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        let id = request.fresh_member_id.clone();
        if let Some(instance_id) = &request.instance_id {
            match self.members.static_member(instance_id).cloned() {
                Some(old_id) => self.replace_static(&old_id, token, request, limits, now, out),
                None => self.add_member(id, token, request, limits, now, out),
            }
        } else if request.requires_known_member_id {
            let deadline = now.monotonic_ms + i64::from(request.session_timeout_ms);
            self.timers.schedule(Timer::Session(id.clone()), deadline);
            self.pending_joins.insert(id.clone());
            out.reject_join(token, id, ErrorCode::MemberIdRequired);
        } else {
            self.add_member(id, token, request, limits, now, out);
        }
    }

    fn join_known(
        &mut self,
        token: RequestToken,
        request: JoinRequest,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        let id = request.member_id.clone();
        if self.pending_joins.contains(&id) && request.instance_id.is_none() {
            return self.add_member(id, token, request, limits, now, out);
        }

        let from = MemberRef { member_id: &id, instance_id: request.instance_id.as_ref() };
        if let Err(error) = self.check_member(from) {
            return out.reject_join(token, id, error);
        }

        let unchanged = self.members.get(&id).is_some_and(|member| member.protocols == request.protocols);
        let keeps_generation = match self.state {
            ClassicGroupState::CompletingRebalance => unchanged,
            // The leader rejoins to trigger a new assignment after changes that only it can detect.
            ClassicGroupState::Stable => unchanged && !self.members.is_leader(&id),
            ClassicGroupState::Empty | ClassicGroupState::PreparingRebalance => false,
        };

        if keeps_generation {
            // The member may have missed the first response.
            let joined = self.join_response(&id);
            out.responses.push((token, ClassicResponse::Join(Ok(joined))));
        } else {
            self.update_member(&id, token, request, out);
            self.rebalance_or_complete("a member rejoined", limits, now, out);
        }
    }

    fn add_member(
        &mut self,
        id: Str,
        token: RequestToken,
        request: JoinRequest,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        if self.state == ClassicGroupState::PreparingRebalance
            && self.previous_state == ClassicGroupState::Empty
        {
            self.new_member_added = true;
        }
        if self.members.is_empty() {
            self.protocol_type = Some(request.protocol_type);
        }

        self.pending_joins.remove(&id);
        self.timers.schedule(Timer::Session(id.clone()), now.monotonic_ms + NEW_MEMBER_JOIN_TIMEOUT_MS);

        tracing::info!(group = %self.id, member = %id, instance = ?request.instance_id, client = %request.client_id,
            reason = request.reason.as_deref().unwrap_or("not given"), "member joined the group");
        self.members.add(Member {
            id,
            instance_id: request.instance_id,
            client_id: request.client_id,
            client_host: request.client_host,
            rebalance_timeout_ms: request.rebalance_timeout_ms,
            session_timeout_ms: request.session_timeout_ms,
            protocols: request.protocols,
            assignment: Bytes::new(),
            is_new: true,
            awaiting_join: Some(token),
            awaiting_sync: None,
        });

        self.rebalance_or_complete("a new member joined", limits, now, out);
    }

    /// Updates the member's protocols and timeouts, and parks its request. Rejects its previous JoinGroup if
    /// that is still pending.
    fn update_member(&mut self, id: &Str, token: RequestToken, request: JoinRequest, out: &mut GroupEffects) {
        let previous_token = self.members.update(id, |member| {
            member.protocols = request.protocols;
            member.rebalance_timeout_ms = request.rebalance_timeout_ms;
            member.session_timeout_ms = request.session_timeout_ms;
            member.awaiting_join.replace(token)
        });

        if let Some(token) = previous_token.flatten() {
            out.reject_join(token, id.clone(), ErrorCode::RebalanceInProgress);
        }
    }

    fn replace_static(
        &mut self,
        old_id: &Str,
        token: RequestToken,
        request: JoinRequest,
        limits: &ClassicGroupLimits,
        now: Now,
        out: &mut GroupEffects,
    ) {
        let new_id = request.fresh_member_id.clone();
        let rollback = (self.state == ClassicGroupState::Stable).then(|| self.snapshot());
        tracing::info!(group = %self.id, old = %old_id, new = %new_id, instance = ?request.instance_id, "static member rejoined the group");

        self.fence(old_id, &new_id, out);
        let supports_skip_assignment = request.supports_skip_assignment;
        self.update_member(&new_id, token, request, out);
        self.restart_session(&new_id, now);

        match self.state {
            ClassicGroupState::Stable if self.members.select_protocol() == self.protocol_name => {
                self.members.take_join(&new_id);
                let joined = self.static_rejoin_response(old_id, &new_id, supports_skip_assignment);
                out.responses.push((token, ClassicResponse::Join(Ok(joined))));
                out.write = Some(GroupWrite { rollback });
            }
            ClassicGroupState::Stable | ClassicGroupState::CompletingRebalance => {
                // The leader may be assigning partitions to the old ID.
                self.prepare_rebalance("a static member rejoined", limits, now, out);
            }
            ClassicGroupState::PreparingRebalance | ClassicGroupState::Empty => {
                self.maybe_complete_join(now, out);
            }
        }
    }

    fn fence(&mut self, old_id: &Str, new_id: &Str, out: &mut GroupEffects) {
        let (join, sync) = self.members.replace_static(old_id, new_id);
        if let Some(token) = join {
            out.reject_join(token, old_id.clone(), ErrorCode::FencedInstanceId);
        }
        if let Some(token) = sync {
            out.respond_to_sync(token, Err(ErrorCode::FencedInstanceId));
        }

        self.timers.cancel(&Timer::Session(old_id.clone()));
        if self.pending_syncs.remove(old_id) {
            self.pending_syncs.insert(new_id.clone());
        }
    }

    /// Builds the response for a static member that rejoins a stable group, which keeps its assignment.
    fn static_rejoin_response(
        &self,
        old_id: &Str,
        new_id: &Str,
        supports_skip_assignment: bool,
    ) -> JoinResponse {
        let joined = self.join_response(new_id);
        match (self.members.is_leader(new_id), supports_skip_assignment) {
            // An old client would compute an assignment if it knew that it is the leader, so report its
            // previous ID as the leader.
            (true, false) => JoinResponse { members: Vec::new(), leader: old_id.clone(), ..joined },
            (is_leader, _) => JoinResponse { skip_assignment: is_leader, ..joined },
        }
    }

    /// Builds a member's JoinGroup response for the current generation.
    pub(super) fn join_response(&self, id: &Str) -> JoinResponse {
        let members = if self.members.is_leader(id) { self.members_for_leader() } else { Vec::new() };
        JoinResponse {
            member_id: id.clone(),
            generation: self.generation,
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            leader: self.members.leader().cloned().unwrap_or_default(),
            skip_assignment: false,
            members,
        }
    }

    fn members_for_leader(&self) -> Vec<JoinedMember> {
        let joined = |member: &Member| JoinedMember {
            member_id: member.id.clone(),
            instance_id: member.instance_id.clone(),
            metadata: member.metadata(self.protocol_name.as_ref()),
        };
        self.members.iter().map(joined).collect()
    }

    /// Whether the group has room for a member. During a join phase, only members that have rejoined are
    /// counted. So if the limit was lowered, the last members to rejoin are rejected.
    fn has_capacity_for(&self, id: &Str, limits: &ClassicGroupLimits) -> bool {
        match self.state {
            ClassicGroupState::Empty => true,
            ClassicGroupState::PreparingRebalance => {
                self.members.get(id).is_some_and(Member::is_awaiting_join)
                    || self.members.awaiting_join() < limits.max_size
            }
            ClassicGroupState::CompletingRebalance | ClassicGroupState::Stable => {
                self.members.contains(id) || self.members.len() < limits.max_size
            }
        }
    }

    fn evict_member(&mut self, id: &Str, now: Now, out: &mut GroupEffects) {
        self.remove_member(id, out);
        self.maybe_complete_join(now, out);
    }

    fn supports(&self, request: &JoinRequest) -> bool {
        if request.protocol_type.is_empty() || request.protocols.is_empty() {
            return false;
        }
        if self.state == ClassicGroupState::Empty || self.members.is_empty() {
            return true;
        }

        self.protocol_type.as_ref() == Some(&request.protocol_type)
            && self.members.supports_any(request.protocols.iter().map(|protocol| &protocol.name))
    }
}
