//! The consumer group (KIP-848), a kind of [`super::modern`] group that assigns partitions.
//!
//! A partition has at most one owner: it is assigned to a member only after the previous owner has revoked
//! it.

pub mod assignor;
mod classic_members;
mod heartbeat;
mod limits;
mod member;
mod migration;
mod reconcile;
pub mod record;
mod regex_subscriptions;
mod target;
mod work;

use std::collections::{BTreeMap, BTreeSet};
use std::mem::replace;
use std::sync::Arc;

pub use heartbeat::ConsumerHeartbeat;
pub use limits::ConsumerSettings;
pub use member::{ClassicMetadata, ConsumerMember};
pub use migration::{build_upgrade_entries, unknown_assigned_topic};
pub use regex_subscriptions::ResolvedRegex;
pub use work::{BackgroundWork, MayDescribe, WorkResult};

use super::Str;
use super::classic::GroupSnapshot;
use super::modern::{
    self, Counts, DynamicGroupConfigs, Group, MemberInfo, ModernGroupType, TopicPartition, put,
};
use work::WorkTracker;

/// Marker type for consumer groups.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub struct Consumer;

/// One consumer group.
pub type ConsumerGroup = Group<Consumer>;
type CurrentAssignment = modern::CurrentAssignment<TopicPartition>;
type AssignmentEpochs = modern::AssignmentEpochs<TopicPartition>;
type Entry = modern::Entry<Consumer>;
type GroupSettings = modern::GroupSettings<Consumer>;
type GroupContext<'a> = modern::GroupContext<'a, Consumer>;

/// Entries specific to consumer groups.
#[derive(Debug, Clone, PartialEq)]
pub enum ConsumerEntry {
    /// Whether Kafka 4.0's legacy partition metadata record exists. Ottla only writes its tombstone.
    PartitionMetadata(bool),
    /// The topics that a regular expression matches.
    Regex(Str, Option<Arc<ResolvedRegex>>),
}

/// State specific to consumer groups.
#[derive(Debug, Clone, Default)]
pub struct ConsumerState {
    resolved_regexes: BTreeMap<Str, Arc<ResolvedRegex>>,
    has_partition_metadata: bool,
    // The remaining fields are not persisted.
    owner_counts: Counts<TopicPartition>,
    subscribed_names: Counts<Str>,
    subscribed_regexes: Counts<Str>,
    assignor_votes: Counts<Str>,
    background: WorkTracker,
}

/// The outputs of an event, other than entries.
#[derive(Default)]
pub struct ConsumerEffects {
    /// Work to run outside the coordinator task.
    pub work: Vec<BackgroundWork>,
    /// The classic group that replaces this group after a downgrade.
    pub downgraded_group: Option<GroupSnapshot>,
}

impl ModernGroupType for Consumer {
    const NAME: &str = "consumer";
    type Unit = TopicPartition;
    type Member = ConsumerMember;
    type EpochInputs = ();
    type Entry = ConsumerEntry;
    type State = ConsumerState;
    type Settings = ConsumerSettings;
    type Effects = ConsumerEffects;

    fn member_info(member: &ConsumerMember) -> MemberInfo<'_> {
        MemberInfo {
            instance_id: member.instance_id.as_ref(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: member.classic.as_ref().map(|classic| classic.session_timeout_ms),
        }
    }

    fn topics(state: &ConsumerState) -> BTreeSet<&Str> {
        state
            .subscribed_names
            .keys()
            .chain(state.resolved_regexes.values().flat_map(|regex| &regex.topics))
            .collect()
    }

    fn may_consume(group: &ConsumerGroup, topic: &Str) -> bool {
        let ConsumerState { subscribed_names, resolved_regexes, .. } = &group.type_specific;
        subscribed_names.contains(topic)
            || resolved_regexes.values().any(|regex| regex.topics.contains(topic))
    }

    fn apply(state: &mut ConsumerState, entry: ConsumerEntry) -> ConsumerEntry {
        match entry {
            ConsumerEntry::PartitionMetadata(new) => {
                ConsumerEntry::PartitionMetadata(replace(&mut state.has_partition_metadata, new))
            }
            ConsumerEntry::Regex(text, new) => {
                // After a rollback, the regex must be resolved again.
                state.background.last_resolution = None;
                ConsumerEntry::Regex(text.clone(), put(&mut state.resolved_regexes, &text, new))
            }
        }
    }

    fn has_entries(state: &ConsumerState) -> bool {
        state.has_partition_metadata || !state.resolved_regexes.is_empty()
    }

    fn tombstones(state: &ConsumerState) -> Vec<ConsumerEntry> {
        let expressions = state.resolved_regexes.keys().map(|text| ConsumerEntry::Regex(text.clone(), None));
        expressions.chain([ConsumerEntry::PartitionMetadata(false)]).collect()
    }

    fn on_member_changed(
        state: &mut ConsumerState,
        _: &Str,
        old: Option<&ConsumerMember>,
        new: Option<&ConsumerMember>,
    ) {
        fn expression(member: Option<&ConsumerMember>) -> Option<&Str> {
            member.map(|member| &member.regex).filter(|text| !text.is_empty())
        }

        state.subscribed_names.replace(
            old.iter().flat_map(|member| &member.topics),
            new.iter().flat_map(|member| &member.topics),
        );
        state.subscribed_regexes.replace(expression(old), expression(new));
        state.assignor_votes.replace(
            old.and_then(|member| member.assignor.as_ref()),
            new.and_then(|member| member.assignor.as_ref()),
        );
    }

    fn on_assignment_changed(
        state: &mut ConsumerState,
        _: &Str,
        old: &CurrentAssignment,
        new: &CurrentAssignment,
    ) {
        state.owner_counts.replace(old.owned(), new.owned());
    }

    fn configure(settings: &mut ConsumerSettings, configs: &DynamicGroupConfigs<'_>) {
        configs.apply_broker_override("assignor.offload.enable", &mut settings.offloads_assignor);
        configs.apply_group_override("assignor.offload.enable", &mut settings.offloads_assignor);
    }

    fn remove_unused_entries(group: &mut ConsumerGroup, context: &mut GroupContext<'_>) {
        group.drop_unused_regexes(context);
        if group.type_specific.has_partition_metadata {
            group.write(Entry::TypeSpecific(ConsumerEntry::PartitionMetadata(false)), context);
        }
    }

    fn try_downgrade(group: &mut ConsumerGroup, leaving: &[Str], context: &mut GroupContext<'_>) -> bool {
        group.downgrade_without(leaving, context)
    }
}
