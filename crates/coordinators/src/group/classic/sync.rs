//! SyncGroup: distributes the leader's assignments to the members.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_wire::ErrorCode;

use super::{
    ClassicGroup, ClassicGroupState, GroupEffects, GroupWrite, MemberRef, Now, RequestToken, SyncRequest,
    SyncResponse, Timer,
};
use crate::group::Str;

impl ClassicGroup {
    /// Handles SyncGroup. The response may be deferred until a later event.
    pub fn sync(&mut self, token: RequestToken, request: SyncRequest, now: Now, out: &mut GroupEffects) {
        if let Err(error) = self.check_sync(&request) {
            return out.respond_to_sync(token, Err(error));
        }

        match self.state {
            ClassicGroupState::Empty => {
                out.respond_to_sync(token, Err(ErrorCode::UnknownMemberId));
            }
            ClassicGroupState::PreparingRebalance => {
                out.respond_to_sync(token, Err(ErrorCode::RebalanceInProgress));
            }
            ClassicGroupState::CompletingRebalance => self.park_sync(token, request, now, out),
            ClassicGroupState::Stable => {
                self.mark_synced(&request.member_id);
                out.respond_to_sync(token, self.sync_response(&request.member_id));
            }
        }
    }

    /// Builds a member's SyncGroup response for the current generation.
    pub(super) fn sync_response(&self, id: &Str) -> Result<SyncResponse, ErrorCode> {
        let member = self.members.get(id).ok_or(ErrorCode::UnknownMemberId)?;
        Ok(SyncResponse {
            protocol_type: self.protocol_type.clone(),
            protocol_name: self.protocol_name.clone(),
            assignment: member.assignment.clone(),
        })
    }

    fn check_sync(&self, request: &SyncRequest) -> Result<(), ErrorCode> {
        self.check_member(MemberRef {
            member_id: &request.member_id,
            instance_id: request.instance_id.as_ref(),
        })?;
        if !self.is_valid_generation(request.generation) {
            return Err(ErrorCode::IllegalGeneration);
        }

        let differs = |requested: &Option<Str>, current: &Option<Str>| {
            requested.is_some() && current.is_some() && requested != current
        };
        // Before a downgrade, each member was told its own protocol. It must rejoin, and this error is fatal.
        let has_wrong_protocol =
            !self.needs_downgrade_rebalance && differs(&request.protocol_name, &self.protocol_name);
        if differs(&request.protocol_type, &self.protocol_type) || has_wrong_protocol {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }
        Ok(())
    }

    fn park_sync(&mut self, token: RequestToken, request: SyncRequest, now: Now, out: &mut GroupEffects) {
        let previous_token =
            self.members.update(&request.member_id, |member| member.awaiting_sync.replace(token));
        if let Some(token) = previous_token.flatten() {
            out.respond_to_sync(token, Err(ErrorCode::RebalanceInProgress));
        }

        self.mark_synced(&request.member_id);
        if self.members.is_leader(&request.member_id) {
            self.assign(request.assignments, now, out);
        }
    }

    /// Stores and sends each member's assignment, which is empty if the leader omitted the member.
    fn assign(&mut self, mut assignments: BTreeMap<Str, Bytes>, now: Now, out: &mut GroupEffects) {
        self.transition(ClassicGroupState::Stable, now);
        out.write = Some(GroupWrite::default());

        for id in self.members.ids() {
            self.members
                .update(&id, |member| member.assignment = assignments.remove(&id).unwrap_or_default());
            if let Some(token) = self.members.take_sync(&id) {
                out.respond_to_sync(token, self.sync_response(&id));
                self.restart_session(&id, now);
            }
        }
    }

    fn mark_synced(&mut self, id: &Str) {
        self.pending_syncs.remove(id);
        if self.pending_syncs.is_empty() {
            self.timers.cancel(&Timer::SyncPhase);
        }
    }
}
