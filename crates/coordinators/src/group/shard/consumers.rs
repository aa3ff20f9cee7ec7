//! Consumer groups in the shard: heartbeats, background work, upgrades and downgrades.

use ottla_wire::ErrorCode;

use super::Shard;
use super::modern::{Groups, Hosted};
use crate::group::Str;
use crate::group::classic::ClassicGroupState;
use crate::group::consumer::{
    Consumer, ConsumerGroup, Effects, Heartbeat, Outcome, unknown_assigned_topic, upgraded,
};
use crate::group::modern::{Beat, Entry, JOIN_EPOCH, LEAVE_EPOCH, Refusal, TopicPartition};
use crate::group::record::{AnyEntry, GroupRecord};
use crate::runtime::WriteContext;

impl Hosted for Consumer {
    fn groups(shard: &Shard) -> &Groups<Self> {
        &shard.consumers
    }

    fn groups_mut(shard: &mut Shard) -> &mut Groups<Self> {
        &mut shard.consumers
    }

    fn wrap(entry: Entry<Self>) -> AnyEntry {
        AnyEntry::Consumer(entry)
    }

    fn unwrap(entry: &AnyEntry) -> Option<&Entry<Self>> {
        if let AnyEntry::Consumer(entry) = entry { Some(entry) } else { None }
    }

    fn carry_out(shard: &mut Shard, id: &Str, effects: Effects, context: &mut WriteContext<Shard>) {
        effects.work.into_iter().for_each(|work| context.command((id.clone(), work)));

        if let Some(snapshot) = effects.successor {
            let limits = shard.config.limits;
            let now = context.now;
            context.write(shard, GroupRecord::Group { group: id.clone(), snapshot: Some(snapshot) });
            shard.with_group(id, context, |group, effects| group.on_loaded(&limits, now, effects));
        }
    }
}

impl Shard {
    /// Handles ConsumerGroupHeartbeat. A joining member creates the group, or upgrades a classic group.
    ///
    /// # Errors
    /// The heartbeat is rejected, in which case nothing is written.
    pub fn consumer_heartbeat(
        &mut self,
        id: &Str,
        request: Heartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<Beat<TopicPartition>, Refusal> {
        self.check_survivor::<Consumer>(id, request.epoch, context)?;
        if self.consumers.get(id).is_none() {
            if request.epoch == JOIN_EPOCH && (self.groups.contains_key(id) || !self.has_group(id)) {
                self.begin_consumer_group(id, &request, context)?;
            } else if request.epoch > LEAVE_EPOCH && !self.has_group(id) {
                return Err(Refusal(ErrorCode::GroupIdNotFound, format!("Consumer group {id} not found.")));
            }
        }

        let response = self.with(id, context, |group: &mut ConsumerGroup, group_context| {
            group.admit(&request, &group_context.limits).map(|()| group.heartbeat(request, group_context))
        });
        response.ok_or_else(|| self.no_group::<Consumer>(id))?
    }

    /// Applies the result of a group's background work.
    pub fn on_outcome(&mut self, id: &Str, outcome: Outcome, context: &mut WriteContext<Self>) {
        self.with(id, context, |group: &mut ConsumerGroup, group_context| {
            group.on_outcome(outcome, group_context)
        });
    }

    /// Creates a consumer group if its first member would be admitted. Migrates the members of an existing
    /// classic group.
    fn begin_consumer_group(
        &mut self,
        id: &Str,
        request: &Heartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<(), Refusal> {
        let limits = self.consumers.limits.of_group(id, &context.image());
        let classic = self.groups.get(id).filter(|group| group.state() != ClassicGroupState::Empty);
        let entries = classic.map(|group| upgraded(group, &limits, &context.image())).transpose()?;

        let mut dry_run = self.consumers.empty(id);
        entries.iter().flatten().for_each(|entry| drop(dry_run.apply(entry.clone(), context.now)));
        dry_run.admit(request, &limits)?;

        if let Some(topic) = classic.and_then(|group| unknown_assigned_topic(group, &context.image())) {
            // If the topic was deleted, the next assignment does not have it.
            let limits = self.config.limits;
            let now = context.now;
            self.with_group(id, context, |group, effects| group.rebalance_if_stable(&limits, now, effects));
            let message = format!(
                "Classic group {id} cannot become a consumer group yet: its assignment has the topic {topic}, \
                 which the coordinator does not know. Retry."
            );
            return Err(Refusal(ErrorCode::CoordinatorLoadInProgress, message));
        }

        self.dismiss_classic(id, context);
        self.consumers.ensure(id);
        if let Some(entries) = entries {
            self.with(id, context, |group: &mut ConsumerGroup, group_context| {
                group.adopt(entries, group_context)
            });
        }
        Ok(())
    }

    /// Removes the classic group with this ID, if any, so that a group of another type can replace it.
    pub(super) fn dismiss_classic(&mut self, id: &Str, context: &mut WriteContext<Self>) {
        let now = context.now;
        if self.with_group(id, context, |group, effects| group.dismiss_waiting(now, effects)).is_some() {
            context.write(self, GroupRecord::Group { group: id.clone(), snapshot: None });
        }
    }
}
