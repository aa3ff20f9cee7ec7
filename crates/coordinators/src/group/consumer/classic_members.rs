//! Classic protocol members in a consumer group. JoinGroup acts as a heartbeat, the generation is the member
//! epoch, and the coordinator computes the assignment in place of a group leader.

use ottla_wire::ErrorCode;
use ottla_wire::messages::ConsumerProtocolSubscription;

use super::migration::{assignment_bytes, partitions_of, subscription_of};
use super::{ClassicMetadata, ConsumerGroup, ConsumerMember, CurrentAssignment, GroupContext};
use crate::group::Str;
use crate::group::classic::{
    CONSUMER_PROTOCOL_TYPE, JoinRejection, JoinRequest, JoinResponse, LeavingMember, MemberRef, Protocol,
    SyncRequest, SyncResponse,
};
use crate::group::modern::MemberState;
use crate::group::modern::MemberTimer;
use crate::group::record::copy_str;

impl ConsumerGroup {
    /// Handles JoinGroup. Responds without waiting for other members.
    ///
    /// # Errors
    /// The member is rejected, or must rejoin with the member ID in the error.
    pub fn join(
        &mut self,
        request: JoinRequest,
        context: &mut GroupContext<'_>,
    ) -> Result<JoinResponse, JoinRejection> {
        let is_new = request.member_id.is_empty();
        let id = if is_new { request.fresh_member_id.clone() } else { request.member_id.clone() };
        let from = MemberRef { member_id: &id, instance_id: request.instance_id.as_ref() };
        let reject = |error| JoinRejection { member_id: Str::default(), error };
        self.admit_classic(from, &request, context).map_err(reject)?;
        if is_new && from.instance_id.is_none() && request.requires_known_member_id {
            return Err(JoinRejection { member_id: id, error: ErrorCode::MemberIdRequired });
        }

        let first = request
            .protocols
            .first()
            .and_then(|protocol| Some((protocol.name.clone(), subscription_of(&protocol.metadata)?)));
        let (protocol, subscription) = first.ok_or_else(|| reject(ErrorCode::InconsistentGroupProtocol))?;

        let replaced =
            from.instance_id.and_then(|instance_id| self.members.get(self.static_members.get(instance_id)?));
        let replaces_consumer = replaced.is_some_and(|member| member.classic.is_none());
        if is_new {
            self.readmit_static_member(from, context);
        }

        let old = self.members.get(&id);
        let member = classic_member(&request, &subscription, old.map(AsRef::as_ref));
        let updated = Some(member).filter(|new| old.is_none_or(|old| **old != *new));
        let has_resubscribed = self.subscribe(&id, updated, context);
        self.assign_if_due(context);
        let owned_topics =
            subscription.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
        self.reconcile(&id, Some(&partitions_of(owned_topics, context.image)), has_resubscribed, context);

        self.restart_session(&id, context);
        self.cancel_timers(&id, &[MemberTimer::Revoke, MemberTimer::Join, MemberTimer::Sync]);

        let generation = self.current_assignment(&id).epoch;
        if !(replaces_consumer && self.downgrade_without(&[], context)) {
            self.start_timer(&id, MemberTimer::Sync, context.now);
        }
        let selected =
            context.effects.downgraded_group.as_ref().and_then(|classic| classic.protocol_name.clone());
        Ok(leaderless_join_response(id, generation, selected.unwrap_or(protocol)))
    }

    /// Handles SyncGroup.
    ///
    /// # Errors
    /// The member must rejoin.
    pub fn sync(
        &mut self,
        request: SyncRequest,
        context: &GroupContext<'_>,
    ) -> Result<SyncResponse, ErrorCode> {
        let id = &request.member_id;
        let from = MemberRef { member_id: id, instance_id: request.instance_id.as_ref() };
        let protocol = self.check_classic(from, request.generation)?.clone();
        if request.protocol_type.as_deref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE)
            || request.protocol_name.as_ref().is_some_and(|name| *name != protocol.name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        let current = self.current_assignment(id);
        // A member that must revoke partitions needs to receive its reduced assignment before it rejoins.
        if current.epoch < self.target_epoch() && current.state != MemberState::Unrevoked {
            self.start_timer(id, MemberTimer::Join, context.now);
            return Err(ErrorCode::RebalanceInProgress);
        }

        self.cancel_timers(id, &[MemberTimer::Sync]);
        self.restart_session(id, context);
        let assignment = assignment_bytes(current.assigned.keys(), &protocol, context.image);
        Ok(SyncResponse {
            protocol_type: request.protocol_type,
            protocol_name: request.protocol_name,
            assignment,
        })
    }

    /// Handles Heartbeat.
    ///
    /// # Errors
    /// [`ErrorCode::RebalanceInProgress`] if the member must rejoin. Any other error rejects the heartbeat.
    pub fn classic_heartbeat(
        &mut self,
        from: MemberRef<'_>,
        generation: i32,
        context: &mut GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        self.check_classic(from, generation)?;
        self.restart_session(from.member_id, context);

        // The group may have no other member whose heartbeat would notice new partitions and assign them.
        self.refresh_topic_metadata(context);
        self.assign_if_due(context);
        if self.needs_rejoin(from.member_id, &self.current_assignment(from.member_id)) {
            self.start_timer(from.member_id, MemberTimer::Join, context.now);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Handles LeaveGroup, which admin clients also use to remove members of either protocol. Returns the
    /// result for each member.
    pub fn remove(&mut self, leaving: &[LeavingMember], context: &mut GroupContext<'_>) -> Vec<ErrorCode> {
        let find = |member: &LeavingMember| {
            let static_id =
                member.instance_id.as_ref().and_then(|instance_id| self.static_members.get(instance_id));
            let member_id = static_id.filter(|_| member.member_id.is_empty()).unwrap_or(&member.member_id);
            let lookup = self.find_member(MemberRef { member_id, instance_id: member.instance_id.as_ref() });
            lookup.map(|_| member_id.clone()).map_err(|error| error.0)
        };
        let lookup: Vec<_> = leaving.iter().map(find).collect();

        let mut ids: Vec<Str> = lookup.iter().flatten().cloned().collect();
        ids.sort_unstable();
        ids.dedup();
        if !ids.is_empty() {
            tracing::info!(group = %self.id, members = ?ids, "members left the group");
            self.remove_members(&ids, context);
        }

        lookup.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None)).collect()
    }

    /// Whether all classic members other than `except` support the protocol.
    pub(super) fn is_supported_by_all(&self, protocol: &Str, except: &[Str]) -> bool {
        let others = self.members.iter().filter(|(id, _)| !except.contains(id));
        let mut classic = others.filter_map(|(_, member)| member.classic.as_ref());
        classic.all(|metadata| metadata.protocols.iter().any(|offered| offered.name == *protocol))
    }

    fn admit_classic(
        &self,
        from: MemberRef<'_>,
        request: &JoinRequest,
        context: &GroupContext<'_>,
    ) -> Result<(), ErrorCode> {
        if !context.settings.type_specific.allows_upgrade && !context.settings.type_specific.allows_downgrade
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        self.check_capacity(from, &context.settings).map_err(|error| error.0)?;
        let has_common_protocol =
            request.protocols.iter().any(|protocol| self.is_supported_by_all(&protocol.name, &[]));
        if !has_common_protocol || &*request.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        if from.instance_id.is_some() && !request.member_id.is_empty() {
            self.find_member(from).map_err(|error| error.0)?;
        }
        Ok(())
    }

    /// Validates a classic member and its generation. Returns the protocol from its JoinGroup response.
    fn check_classic(&self, from: MemberRef<'_>, generation: i32) -> Result<&Protocol, ErrorCode> {
        let member = self.find_member(from).map_err(|error| error.0)?;
        let protocol = member.classic.as_ref().and_then(|classic| classic.protocols.first());
        let protocol = protocol.ok_or(ErrorCode::UnknownMemberId)?;

        if self.current_assignment(from.member_id).epoch == generation {
            Ok(protocol)
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    /// Whether rejoining would move the member closer to its target assignment.
    fn needs_rejoin(&self, id: &Str, current: &CurrentAssignment) -> bool {
        current.epoch < self.target_epoch()
            || match current.state {
                MemberState::Stable => false,
                MemberState::Unrevoked => true,
                MemberState::Unreleased => !self.has_unreleased_partitions(id),
            }
    }
}

fn classic_member(
    request: &JoinRequest,
    subscription: &ConsumerProtocolSubscription,
    old: Option<&ConsumerMember>,
) -> ConsumerMember {
    let session_timeout_ms = request.session_timeout_ms;
    let protocols = request.protocols.clone();
    ConsumerMember {
        instance_id: request.instance_id.clone().or_else(|| old?.instance_id.clone()),
        rack_id: subscription.rack_id.as_ref().filter(|rack| !rack.is_empty()).map(copy_str),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: subscription.topics.iter().map(copy_str).collect(),
        regex: Str::default(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        assignor: old.and_then(|old| old.assignor.clone()),
        classic: Some(ClassicMetadata { session_timeout_ms, protocols }),
    }
}

/// Builds a JoinGroup response. It has no leader, because the coordinator computes the assignment.
fn leaderless_join_response(member_id: Str, generation: i32, protocol: Str) -> JoinResponse {
    JoinResponse {
        member_id,
        generation,
        protocol_type: Some(Str::from_static(CONSUMER_PROTOCOL_TYPE)),
        protocol_name: Some(protocol),
        leader: Str::default(),
        skip_assignment: false,
        members: Vec::new(),
    }
}
