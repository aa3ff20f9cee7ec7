//! ShareGroupHeartbeat: a member joins, receives its assignment, or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignor::assign;
use super::{Entry, GroupContext, Share, ShareGroup, ShareInitialization, ShareMember};
use crate::group::Str;
use crate::group::classic::MemberRef;
use crate::group::modern::{
    GroupError, GroupSettings, HeartbeatResult, JOIN_EPOCH, MemberState, Partitions, TopicPartition,
};

/// A ShareGroupHeartbeat request, without the group ID. `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct ShareHeartbeat {
    /// The member's ID.
    pub member_id: Str,
    /// The member epoch, or a special epoch to join or leave.
    pub epoch: i32,
    /// The client's rack.
    pub rack_id: Option<Str>,
    /// The client ID.
    pub client_id: Str,
    /// The client's address.
    pub client_host: Str,
    /// The subscribed topic names.
    pub topics: Option<BTreeSet<Str>>,
}

impl ShareGroup {
    /// Validates a heartbeat without changing the group.
    ///
    /// # Errors
    /// The member is unknown or fenced, or the group is full.
    pub fn validate_heartbeat(
        &self,
        request: &ShareHeartbeat,
        settings: &GroupSettings<Share>,
    ) -> Result<(), GroupError> {
        let from = MemberRef { member_id: &request.member_id, instance_id: None };
        self.check_member(from, request.epoch, Some(&Partitions::new()), settings)
    }

    /// Handles a heartbeat that the group has admitted. Returns the response, and the partitions whose share
    /// state must be initialized once the group's records are replicated.
    pub fn heartbeat(
        &mut self,
        request: ShareHeartbeat,
        context: &mut GroupContext<'_>,
    ) -> (HeartbeatResult<TopicPartition>, Option<ShareInitialization>) {
        let id = request.member_id.clone();
        if request.epoch < JOIN_EPOCH {
            return (self.leave(&id, request.epoch, context), None);
        }

        if request.epoch == JOIN_EPOCH {
            tracing::info!(group = %self.id, member = %id, client = %request.client_id, "member joined the group");
        }

        let before = self.current_assignment(&id);
        let is_full = request.topics.is_some();
        let has_resubscribed = self.subscribe(request, context);
        let is_fully_assigned = self.type_specific.fully_assigned_topics.matches(context.image)
            && self.hashed_topics.matches(context.image);
        let topics_changed = has_resubscribed || self.topic_metadata_changed(context.image);
        if topics_changed || (!is_fully_assigned && self.has_unassigned_partitions(context)) {
            self.bump_epoch(context);
        }

        let initialization = if is_fully_assigned { None } else { self.initialize_new_partitions(context) };
        self.assign_if_due(context);
        // Unassign a deleted topic immediately, even if the assignor has not run yet.
        if topics_changed || before.epoch != self.target_epoch() {
            self.reconcile(&id, context);
        }

        let mut response = self.complete_heartbeat(&id, &before, is_full, context);
        if initialization.is_some() {
            response.interval_ms = self.interval_ms(true, context);
        }
        (response, initialization)
    }

    /// Stores the member if it has changed. Returns whether its subscription changed.
    fn subscribe(&mut self, request: ShareHeartbeat, context: &mut GroupContext<'_>) -> bool {
        let old = self.members.get(&request.member_id).cloned().unwrap_or_default();
        let new = ShareMember {
            rack_id: request.rack_id.or_else(|| old.rack_id.clone()),
            client_id: request.client_id,
            client_host: request.client_host,
            topics: request.topics.unwrap_or_else(|| old.topics.clone()),
        };

        let has_resubscribed = new.topics != old.topics;
        if new != *old {
            self.write(Entry::Member(request.member_id, Some(Arc::new(new))), context);
        }
        has_resubscribed
    }

    /// Whether partitions were initialized after the assignor ran for this epoch.
    fn has_unassigned_partitions(&self, context: &GroupContext<'_>) -> bool {
        if self.target_epoch() < self.epoch() {
            return false;
        }

        let mut unassigned =
            self.assignable_partitions(self.type_specific.subscribed_names.keys(), context.image);
        for target in self.members.keys().map(|id| self.target_assignment(id)) {
            unassigned.retain(|partition| !target.contains(partition));
        }
        !unassigned.is_empty()
    }

    fn assign_if_due(&mut self, context: &mut GroupContext<'_>) {
        if self.is_assignor_due(context) {
            let members: Vec<_> = self
                .members
                .iter()
                .map(|(id, member)| (&member.topics, self.target_assignment(id)))
                .collect();
            let targets =
                assign(&members, |names| self.assignable_partitions(names.iter().copied(), context.image));
            self.set_target(self.epoch(), self.members.keys().cloned().zip(targets).collect(), context);
        }
    }

    fn reconcile(&mut self, id: &Str, context: &mut GroupContext<'_>) {
        let member = self.members.get(id).cloned().unwrap_or_default();
        let target = self.target_assignment(id);
        let is_subscribed = |(topic, _): &&TopicPartition| {
            context.image.topics.by_id(topic).is_some_and(|metadata| member.topics.contains(&metadata.name))
        };

        // Share consumers do not commit offsets, so per-partition assignment epochs are not stored.
        let assigned = target.iter().filter(is_subscribed).map(|partition| (*partition, 0)).collect();
        self.update_assignment(
            id,
            self.current_assignment(id).at_epoch(self.target_epoch(), MemberState::Stable, assigned),
            context,
        );
    }
}
