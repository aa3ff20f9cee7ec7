//! Consumer groups in the shard: heartbeats, background work, upgrades and downgrades.

use ottla_wire::ErrorCode;

use super::Shard;
use super::modern::{Groups, ShardGroupType};
use crate::group::Str;
use crate::group::classic::ClassicGroupState;
use crate::group::consumer::{
    Consumer, ConsumerEffects, ConsumerGroup, ConsumerHeartbeat, WorkResult, build_upgrade_entries,
    unknown_assigned_topic,
};
use crate::group::modern::{Entry, GroupError, HeartbeatResult, JOIN_EPOCH, LEAVE_EPOCH, TopicPartition};
use crate::group::record::{AnyEntry, GroupRecord};
use crate::runtime::WriteContext;

impl ShardGroupType for Consumer {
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

    fn apply_effects(
        shard: &mut Shard,
        id: &Str,
        effects: ConsumerEffects,
        context: &mut WriteContext<Shard>,
    ) {
        effects.work.into_iter().for_each(|work| context.schedule_command((id.clone(), work)));

        if let Some(snapshot) = effects.downgraded_group {
            let limits = shard.config.limits;
            let now = context.now;
            context.write(shard, GroupRecord::Group { group: id.clone(), snapshot: Some(snapshot) });
            shard.with_classic_group(id, context, |group, effects| group.on_loaded(&limits, now, effects));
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
        request: ConsumerHeartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<HeartbeatResult<TopicPartition>, GroupError> {
        self.check_member_after_restore::<Consumer>(id, request.epoch, context)?;
        if self.consumers.get(id).is_none() {
            if request.epoch == JOIN_EPOCH && (self.classic_groups.contains_key(id) || !self.has_group(id)) {
                self.create_consumer_group(id, &request, context)?;
            } else if request.epoch > LEAVE_EPOCH && !self.has_group(id) {
                return Err(GroupError(
                    ErrorCode::GroupIdNotFound,
                    format!("Consumer group {id} not found."),
                ));
            }
        }

        let response = self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
            group
                .validate_heartbeat(&request, &group_context.settings)
                .map(|()| group.heartbeat(request, group_context))
        });
        response.ok_or_else(|| self.group_not_found::<Consumer>(id))?
    }

    /// Applies the result of a group's background work.
    pub fn on_work_finished(&mut self, id: &Str, outcome: WorkResult, context: &mut WriteContext<Self>) {
        self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
            group.on_work_finished(outcome, group_context);
        });
    }

    /// Creates a consumer group if its first member would be admitted. Migrates the members of an existing
    /// classic group.
    fn create_consumer_group(
        &mut self,
        id: &Str,
        request: &ConsumerHeartbeat,
        context: &mut WriteContext<Self>,
    ) -> Result<(), GroupError> {
        let settings = self.consumers.settings.for_group(id, &context.image());
        let classic = self.classic_groups.get(id).filter(|group| group.state() != ClassicGroupState::Empty);
        let entries =
            classic.map(|group| build_upgrade_entries(group, &settings, &context.image())).transpose()?;

        let mut dry_run = self.consumers.empty(id);
        entries.iter().flatten().for_each(|entry| drop(dry_run.apply(entry.clone(), context.now)));
        dry_run.validate_heartbeat(request, &settings)?;

        if let Some(topic) = classic.and_then(|group| unknown_assigned_topic(group, &context.image())) {
            // If the topic was deleted, the next assignment does not have it.
            let settings = self.config.limits;
            let now = context.now;
            self.with_classic_group(id, context, |group, effects| {
                group.rebalance_if_stable(&settings, now, effects);
            });
            let message = format!(
                "Classic group {id} cannot become a consumer group yet: its assignment has the topic {topic}, \
                 which the coordinator does not know. Retry."
            );
            return Err(GroupError(ErrorCode::CoordinatorLoadInProgress, message));
        }

        self.remove_classic_group(id, context);
        self.consumers.get_or_create(id);
        if let Some(entries) = entries {
            self.with_modern_group(id, context, |group: &mut ConsumerGroup, group_context| {
                group.apply_upgrade(entries, group_context);
            });
        }
        Ok(())
    }

    /// Removes the classic group with this ID, if any, so that a group of another type can replace it.
    pub(super) fn remove_classic_group(&mut self, id: &Str, context: &mut WriteContext<Self>) {
        let now = context.now;
        if self
            .with_classic_group(id, context, |group, effects| group.reject_pending_requests(now, effects))
            .is_some()
        {
            context.write(self, GroupRecord::Group { group: id.clone(), snapshot: None });
        }
    }
}
