//! Classic protocol members in a consumer group. JoinGroup acts as a heartbeat, the generation is the member
//! epoch, and the coordinator computes the assignment in place of a group leader.

use ottla_wire::ErrorCode;
use ottla_wire::messages::ConsumerProtocolSubscription;

use super::migration::{assignment_bytes, partitions_of, subscription_of};
use super::{Classic, ConsumerGroup, Current, Member, Step};
use crate::group::Str;
use crate::group::classic::{
    CONSUMER_PROTOCOL_TYPE, Identity, Join, JoinRefused, Joined, Leaving, Protocol, Sync, Synced,
};
use crate::group::modern::Duty;
use crate::group::modern::MemberState;
use crate::group::record::owned;

impl ConsumerGroup {
    /// Handles JoinGroup. Responds without waiting for other members.
    ///
    /// # Errors
    /// The member is rejected, or must rejoin with the member ID in the error.
    pub fn join(&mut self, request: Join, context: &mut Step<'_>) -> Result<Joined, JoinRefused> {
        let is_new = request.member_id.is_empty();
        let id = if is_new { request.fresh_member_id.clone() } else { request.member_id.clone() };
        let from = Identity { member_id: &id, instance_id: request.instance_id.as_ref() };
        let reject = |error| JoinRefused { member_id: Str::default(), error };
        self.admit_classic(from, &request, context).map_err(reject)?;
        if is_new && from.instance_id.is_none() && request.requires_known_member_id {
            return Err(JoinRefused { member_id: id, error: ErrorCode::MemberIdRequired });
        }

        let first = request
            .protocols
            .first()
            .and_then(|protocol| Some((protocol.name.clone(), subscription_of(&protocol.metadata)?)));
        let (protocol, subscription) = first.ok_or_else(|| reject(ErrorCode::InconsistentGroupProtocol))?;

        let replaced =
            from.instance_id.and_then(|instance_id| self.members.get(self.instances.get(instance_id)?));
        let replaces_consumer = replaced.is_some_and(|member| member.classic.is_none());
        if is_new {
            self.take_over_instance(from, context);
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
        self.release(&id, &[Duty::Revoke, Duty::Join, Duty::Sync]);
        self.expect(&id, Duty::Sync, context.now);

        let generation = self.current(&id).epoch;
        if replaces_consumer {
            self.downgrade_without(&[], context);
        }
        let selected = context.effects.successor.as_ref().and_then(|classic| classic.protocol_name.clone());
        Ok(joined(id, generation, selected.unwrap_or(protocol)))
    }

    /// Handles SyncGroup.
    ///
    /// # Errors
    /// The member must rejoin.
    pub fn sync(&mut self, request: Sync, context: &Step<'_>) -> Result<Synced, ErrorCode> {
        let id = &request.member_id;
        let from = Identity { member_id: id, instance_id: request.instance_id.as_ref() };
        let protocol = self.check_classic(from, request.generation)?.clone();
        if request.protocol_type.as_deref().is_some_and(|name| name != CONSUMER_PROTOCOL_TYPE)
            || request.protocol_name.as_ref().is_some_and(|name| *name != protocol.name)
        {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        let current = self.current(id);
        // A member that must revoke partitions needs to receive its reduced assignment before it rejoins.
        if current.epoch < self.target_epoch() && current.state != MemberState::Unrevoked {
            self.expect(id, Duty::Join, context.now);
            return Err(ErrorCode::RebalanceInProgress);
        }

        self.release(id, &[Duty::Sync]);
        self.restart_session(id, context);
        let assignment = assignment_bytes(current.assigned.keys(), &protocol, context.image);
        Ok(Synced { protocol_type: request.protocol_type, protocol_name: request.protocol_name, assignment })
    }

    /// Handles Heartbeat.
    ///
    /// # Errors
    /// [`ErrorCode::RebalanceInProgress`] if the member must rejoin. Any other error rejects the heartbeat.
    pub fn classic_heartbeat(
        &mut self,
        from: Identity<'_>,
        generation: i32,
        context: &mut Step<'_>,
    ) -> Result<(), ErrorCode> {
        self.check_classic(from, generation)?;
        self.restart_session(from.member_id, context);

        // The group may have no other member whose heartbeat would run the assignor.
        self.assign_if_due(context);
        if self.can_move_on(from.member_id, &self.current(from.member_id)) {
            self.expect(from.member_id, Duty::Join, context.now);
            return Err(ErrorCode::RebalanceInProgress);
        }
        Ok(())
    }

    /// Handles LeaveGroup, which admin clients also use to remove members of either protocol. Returns the
    /// result for each member.
    pub fn remove(&mut self, leaving: &[Leaving], context: &mut Step<'_>) -> Vec<ErrorCode> {
        let find = |member: &Leaving| {
            let static_id =
                member.instance_id.as_ref().and_then(|instance_id| self.instances.get(instance_id));
            let member_id = static_id.filter(|_| member.member_id.is_empty()).unwrap_or(&member.member_id);
            let found = self.identify(Identity { member_id, instance_id: member.instance_id.as_ref() });
            found.map(|_| member_id.clone()).map_err(|error| error.0)
        };
        let found: Vec<_> = leaving.iter().map(find).collect();

        let mut ids: Vec<Str> = found.iter().flatten().cloned().collect();
        ids.sort_unstable();
        ids.dedup();
        if !ids.is_empty() {
            tracing::info!(group = %self.id, members = ?ids, "members left the group");
            self.remove_members(&ids, context);
        }

        found.into_iter().map(|result| result.err().unwrap_or(ErrorCode::None)).collect()
    }

    /// Whether all classic members other than `except` support the protocol.
    pub(super) fn is_common(&self, protocol: &Str, except: &[Str]) -> bool {
        let others = self.members.iter().filter(|(id, _)| !except.contains(id));
        let mut classic = others.filter_map(|(_, member)| member.classic.as_ref());
        classic.all(|metadata| metadata.protocols.iter().any(|offered| offered.name == *protocol))
    }

    fn admit_classic(&self, from: Identity<'_>, request: &Join, context: &Step<'_>) -> Result<(), ErrorCode> {
        if !context.limits.own.upgrades && !context.limits.own.downgrades {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        self.check_room(from, &context.limits).map_err(|error| error.0)?;
        let has_common_protocol =
            request.protocols.iter().any(|protocol| self.is_common(&protocol.name, &[]));
        if !has_common_protocol || &*request.protocol_type != CONSUMER_PROTOCOL_TYPE {
            return Err(ErrorCode::InconsistentGroupProtocol);
        }

        if from.instance_id.is_some() && !request.member_id.is_empty() {
            self.identify(from).map_err(|error| error.0)?;
        }
        Ok(())
    }

    /// Validates a classic member and its generation. Returns the protocol from its JoinGroup response.
    fn check_classic(&self, from: Identity<'_>, generation: i32) -> Result<&Protocol, ErrorCode> {
        let member = self.identify(from).map_err(|error| error.0)?;
        let protocol = member.classic.as_ref().and_then(|classic| classic.protocols.first());
        let protocol = protocol.ok_or(ErrorCode::UnknownMemberId)?;

        if self.current(from.member_id).epoch == generation {
            Ok(protocol)
        } else {
            Err(ErrorCode::IllegalGeneration)
        }
    }

    /// Whether rejoining would move the member closer to its target assignment.
    fn can_move_on(&self, id: &Str, current: &Current) -> bool {
        current.epoch < self.target_epoch()
            || match current.state {
                MemberState::Stable => false,
                MemberState::Unrevoked => true,
                MemberState::Unreleased => !self.waits_for_others(id),
            }
    }
}

fn classic_member(
    request: &Join,
    subscription: &ConsumerProtocolSubscription,
    old: Option<&Member>,
) -> Member {
    let rack_id = subscription.rack_id.as_ref().filter(|rack| !rack.is_empty()).map(owned);
    let session_timeout_ms = request.session_timeout_ms;
    let protocols = request.protocols.clone();
    Member {
        instance_id: request.instance_id.clone().or_else(|| old?.instance_id.clone()),
        rack_id: rack_id.or_else(|| old?.rack_id.clone()),
        client_id: request.client_id.clone(),
        client_host: request.client_host.clone(),
        topics: subscription.topics.iter().map(owned).collect(),
        expression: Str::default(),
        rebalance_timeout_ms: request.rebalance_timeout_ms,
        assignor: old.and_then(|old| old.assignor.clone()),
        classic: Some(Classic { session_timeout_ms, protocols }),
    }
}

/// Builds a JoinGroup response. It has no leader, because the coordinator computes the assignment.
fn joined(member_id: Str, generation: i32, protocol: Str) -> Joined {
    Joined {
        member_id,
        generation,
        protocol_type: Some(Str::from_static(CONSUMER_PROTOCOL_TYPE)),
        protocol_name: Some(protocol),
        leader: Str::default(),
        skip_assignment: false,
        members: Vec::new(),
    }
}
