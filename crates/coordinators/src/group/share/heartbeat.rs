//! ShareGroupHeartbeat: a member joins, receives its assignment, or leaves.

use std::collections::BTreeSet;
use std::sync::Arc;

use super::assignor::assign;
use super::{Entry, Initialisation, Member, Share, ShareGroup, Step};
use crate::group::Str;
use crate::group::classic::Identity;
use crate::group::modern::{Beat, JOIN_EPOCH, Limits, MemberState, Partitions, Refusal, TopicPartition};

/// A ShareGroupHeartbeat request, without the group ID. `None` means unchanged since the last heartbeat.
#[derive(Debug, Clone, Default)]
pub struct Heartbeat {
    /// The member's id.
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
    pub fn admit(&self, request: &Heartbeat, limits: &Limits<Share>) -> Result<(), Refusal> {
        let from = Identity { member_id: &request.member_id, instance_id: None };
        self.check_member(from, request.epoch, Some(&Partitions::new()), limits)
    }

    /// Handles a heartbeat that the group has admitted. Returns the response, and the partitions whose share
    /// state must be initialized once the group's records are replicated.
    pub fn heartbeat(
        &mut self,
        request: Heartbeat,
        step: &mut Step<'_>,
    ) -> (Beat<TopicPartition>, Option<Initialisation>) {
        let id = request.member_id.clone();
        if request.epoch < JOIN_EPOCH {
            return (self.leave(&id, request.epoch, step), None);
        }

        if request.epoch == JOIN_EPOCH {
            tracing::info!(group = %self.id, member = %id, client = %request.client_id, "member joined the group");
        }

        let before = self.current(&id);
        let asks = request.topics.is_some();
        let has_resubscribed = self.subscribe(request, step);
        let is_complete = self.own.complete_for.is(step.image) && self.hashed.is(step.image);
        let has_other_topics = has_resubscribed || self.has_other_topics(step.image);
        if has_other_topics || (!is_complete && self.is_target_short(step)) {
            self.raise_epoch(step);
        }

        let initialisation = if is_complete { None } else { self.initialise_new(step) };
        self.assign_if_due(step);
        // Unassign a deleted topic immediately, even if the assignor has not run yet.
        if has_other_topics || before.epoch != self.target_epoch() {
            self.reconcile(&id, step);
        }

        let mut beat = self.answer(&id, &before, asks, step);
        if initialisation.is_some() {
            beat.interval_ms = self.interval_ms(true, step);
        }
        (beat, initialisation)
    }

    /// Stores the member if it has changed. Returns whether its subscription changed.
    fn subscribe(&mut self, request: Heartbeat, step: &mut Step<'_>) -> bool {
        let old = self.members.get(&request.member_id).cloned().unwrap_or_default();
        let new = Member {
            rack_id: request.rack_id.or_else(|| old.rack_id.clone()),
            client_id: request.client_id,
            client_host: request.client_host,
            topics: request.topics.unwrap_or_else(|| old.topics.clone()),
        };

        let has_resubscribed = new.topics != old.topics;
        if new != *old {
            self.write(Entry::Member(request.member_id, Some(Arc::new(new))), step);
        }
        has_resubscribed
    }

    /// Whether partitions were initialized after the assignor ran for this epoch.
    fn is_target_short(&self, step: &Step<'_>) -> bool {
        if self.target_epoch() < self.epoch() {
            return false;
        }

        let mut lacking = self.assignable(self.own.named_topics.keys(), step.image);
        for target in self.members.keys().map(|id| self.target(id)) {
            lacking.retain(|partition| !target.contains(partition));
        }
        !lacking.is_empty()
    }

    fn assign_if_due(&mut self, step: &mut Step<'_>) {
        if self.is_assignor_due(step) {
            let members: Vec<_> = self.members.iter().map(|(id, it)| (&it.topics, self.target(id))).collect();
            let targets = assign(&members, |names| self.assignable(names.iter().copied(), step.image));
            self.set_target(self.epoch(), self.members.keys().cloned().zip(targets).collect(), step);
        }
    }

    fn reconcile(&mut self, id: &Str, step: &mut Step<'_>) {
        let member = self.members.get(id).cloned().unwrap_or_default();
        let target = self.target(id);
        let is_wanted = |(topic, _): &&TopicPartition| {
            step.image.topics.by_id(topic).is_some_and(|it| member.topics.contains(&it.name))
        };

        // Share consumers do not commit offsets, so per-partition assignment epochs are not stored.
        let assigned = target.iter().filter(is_wanted).map(|partition| (*partition, 0)).collect();
        self.hold(id, self.current(id).at(self.target_epoch(), MemberState::Stable, assigned), step);
    }
}
