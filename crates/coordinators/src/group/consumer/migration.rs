//! Online migration. A classic group is upgraded to a consumer group when the first member with the new
//! protocol joins, and downgraded when the last one leaves. Members keep their partitions in both cases.

use std::cmp::Reverse;
use std::collections::BTreeSet;
use std::sync::Arc;

use bytes::Bytes;
use ottla_quorum::MetadataImage;
use ottla_wire::messages::consumer_protocol_assignment::TopicPartition as AssignedTopic;
use ottla_wire::messages::{ConsumerProtocolAssignment, ConsumerProtocolSubscription};
use ottla_wire::records::{encode_value, split_prefix};
use ottla_wire::{Decoder, ErrorCode, Message};

use super::{
    ClassicMetadata, ConsumerGroup, ConsumerMember, CurrentAssignment, Entry, GroupContext, GroupSettings,
};
use crate::group::Str;
use crate::group::classic::{
    self, CONSUMER_PROTOCOL_TYPE, ClassicGroup, GroupSnapshot, MemberSnapshot, Protocol,
};
use crate::group::modern::metadata_hash;
use crate::group::modern::{
    FIRST_EPOCH, GroupEpoch, GroupError, GroupState, MemberTimer, Partitions, TargetEpoch, TopicPartition,
    by_topic,
};
use crate::group::record::copy_str;

/// Builds the entries that upgrade a classic group to a consumer group. All epochs start at its generation.
///
/// # Errors
/// The migration policy forbids the upgrade, or the members cannot be converted without loss.
pub fn build_upgrade_entries(
    group: &ClassicGroup,
    settings: &GroupSettings,
    image: &MetadataImage,
) -> Result<Vec<Entry>, GroupError> {
    let reject = |message: &str| {
        GroupError(
            ErrorCode::GroupIdNotFound,
            format!("Classic group {} cannot become a consumer group: {message}.", group.id()),
        )
    };
    if !settings.type_specific.allows_upgrade {
        return Err(reject("group.consumer.migration.policy forbids it while the group has members"));
    } else if !group.is_consumer() {
        return Err(reject("its members do not use the consumer protocol type"));
    } else if group.members().len() > settings.max_size {
        return Err(reject("it has more members than group.consumer.max.size"));
    }

    let members = group.members().iter().map(|old| upgraded_member(old, group.protocol_name(), image));
    let mut members: Vec<UpgradedMember> = members.collect::<Result<_, _>>().map_err(reject)?;
    let topics: BTreeSet<Str> =
        members.iter().flat_map(|upgraded| &upgraded.member.topics).cloned().collect();
    let keeps_assignment = group.state() == classic::ClassicGroupState::Stable
        && assigns_each_partition_once(&members, &topics, image);
    keep_one_owner_per_partition(&mut members);

    // A group is at generation 0 until its first rebalance ends, but only a joining member has epoch 0.
    let epoch = group.generation().max(FIRST_EPOCH);
    let mut entries = Vec::new();
    for UpgradedMember { id, member, assigned, owned, .. } in members {
        let with_epoch =
            |partitions: &Partitions| partitions.iter().map(|partition| (*partition, epoch)).collect();
        let mut current = CurrentAssignment {
            epoch,
            previous_epoch: epoch,
            assigned: with_epoch(&assigned),
            ..CurrentAssignment::default()
        };
        if !owned.is_empty() {
            current = current.with_revocation(with_epoch(&assigned), with_epoch(&owned));
        }

        entries.extend([
            Entry::Member(id.clone(), Some(Arc::new(member))),
            Entry::TargetAssignment(id.clone(), Some(Arc::new(assigned))),
            Entry::CurrentAssignment(id, Some(Arc::new(current))),
        ]);
    }

    // A deliberately wrong hash forces an epoch bump and a new assignment, in case the joining member does
    // not cause one.
    let hash = metadata_hash(&topics, image);
    let metadata_hash = if keeps_assignment { hash } else { !hash };
    entries.push(Entry::Epoch(Some(GroupEpoch { epoch, metadata_hash, inputs: () })));
    entries.push(Entry::TargetEpoch(Some(TargetEpoch { epoch, timestamp_ms: 0 })));
    Ok(entries)
}

/// A topic that is assigned to a member of the group and is not in `image`: it was deleted, or the classic
/// leader had newer metadata. An upgrade would lose its partitions, and give them to a second member.
pub fn unknown_assigned_topic(group: &ClassicGroup, image: &MetadataImage) -> Option<Str> {
    let assignments = group
        .members()
        .iter()
        .filter_map(|member| decode_versioned::<ConsumerProtocolAssignment>(&member.assignment));
    let assigned = assignments
        .flat_map(|assignment| assignment.assigned_partitions)
        .filter(|topic| !topic.partitions.is_empty());
    assigned.map(|entry| entry.topic).find(|name| image.topics.by_name(name).is_none())
}

struct UpgradedMember {
    id: Str,
    member: ConsumerMember,
    assigned: Partitions,
    /// What the member may be consuming: the partitions that it reported in its last JoinGroup, and assigned
    /// partitions that the coordinator does not know.
    owned: Partitions,
    /// The generation in which the member owned the reported partitions, or -1 if it did not send one.
    reported_generation: i32,
}

/// Whether each partition of `topics` is assigned to exactly one member, which subscribes to it. A stable
/// classic group lacks that if a topic has grown, between the two rounds of a cooperative rebalance, or if
/// its leader made a mistake.
fn assigns_each_partition_once(
    members: &[UpgradedMember],
    topics: &BTreeSet<Str>,
    image: &MetadataImage,
) -> bool {
    let mut seen = Partitions::new();
    for UpgradedMember { member, assigned, .. } in members {
        for partition in assigned {
            let topic = image.topics.by_id(&partition.0);
            let is_subscribed = topic.is_some_and(|topic| member.topics.contains(&topic.name));
            if !is_subscribed || !seen.insert(*partition) {
                return false;
            }
        }
    }

    let existing_topics = topics.iter().filter_map(|name| image.topics.by_name(name));
    seen.len() == existing_topics.map(|topic| topic.partitions.len()).sum::<usize>()
}

/// Leaves each partition with one member, as a consumer group requires. An assignment wins over a report, and
/// a newer report over that of a static member that has missed rebalances. What remains in `owned` is pending
/// revocation.
fn keep_one_owner_per_partition(members: &mut [UpgradedMember]) {
    members.sort_by_key(|member| Reverse(member.reported_generation));

    let mut seen = Partitions::new();
    for member in &mut *members {
        member.assigned.retain(|partition| seen.insert(*partition));
    }
    for member in members {
        member.owned.retain(|partition| seen.insert(*partition));
    }
}

fn upgraded_member(
    old: &classic::Member,
    selected: Option<&Str>,
    image: &MetadataImage,
) -> Result<UpgradedMember, &'static str> {
    const MALFORMED: &str = "a member's subscription or assignment cannot be read";
    // A pending SyncGroup names the selected protocol, and is checked against the first one.
    let mut protocols = old.protocols.clone();
    protocols.sort_by_key(|protocol| Some(&protocol.name) != selected);
    let subscription =
        protocols.first().and_then(|protocol| subscription_of(&protocol.metadata)).ok_or(MALFORMED)?;
    let assignment: ConsumerProtocolAssignment = if old.assignment.is_empty() {
        Default::default()
    } else {
        decode_versioned(&old.assignment).ok_or(MALFORMED)?
    };

    // librdkafka echoes each member's own user data, which is safe to drop. With its cooperative assignor,
    // that data changes whenever the member rejoins, and then differs from the echo in the last assignment.
    let is_cooperative = selected.is_some_and(|name| &**name == "cooperative-sticky");
    let is_echo = is_cooperative || assignment.user_data == subscription.user_data;
    if !is_echo && assignment.user_data.is_some_and(|data| !data.is_empty()) {
        return Err(
            "its assignor uses custom user data, so switch the members to a built-in Kafka assignor first",
        );
    }

    let member = ConsumerMember {
        instance_id: old.instance_id.clone(),
        rack_id: subscription.rack_id.as_ref().filter(|rack| !rack.is_empty()).map(copy_str),
        client_id: old.client_id.clone(),
        client_host: old.client_host.clone(),
        topics: subscription.topics.iter().map(copy_str).collect(),
        rebalance_timeout_ms: old.rebalance_timeout_ms,
        classic: Some(ClassicMetadata { session_timeout_ms: old.session_timeout_ms, protocols }),
        ..ConsumerMember::default()
    };

    let assigned_topics =
        assignment.assigned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
    let owned_topics = subscription.owned_partitions.iter().map(|topic| (&topic.topic, &topic.partitions));
    let exists = |(id, index): &TopicPartition| {
        image.topics.by_id(id).is_some_and(|topic| topic.partitions.contains_key(index))
    };
    // An unknown partition must not stay assigned, because its topic may have been recreated with fewer
    // partitions. It may also be too new for this broker's metadata, so the member still has to revoke it.
    let (assigned, unknown): (Partitions, Partitions) =
        partitions_of(assigned_topics, image).into_iter().partition(exists);
    let mut owned = partitions_of(owned_topics, image);
    owned.extend(unknown);

    let reported_generation = subscription.generation_id;
    Ok(UpgradedMember { id: old.id.clone(), member, assigned, owned, reported_generation })
}

impl ConsumerGroup {
    /// Writes the entries that upgrade a classic group.
    pub fn apply_upgrade(&mut self, entries: Vec<Entry>, context: &mut GroupContext<'_>) {
        tracing::info!(group = %self.id, "converted classic group to a consumer group");
        for entry in entries {
            self.write(entry, context);
        }
    }

    /// Downgrades to a classic group if all members except `leaving` use the classic protocol. Returns
    /// whether the group was downgraded.
    pub(super) fn downgrade_without(&mut self, leaving: &[Str], context: &mut GroupContext<'_>) -> bool {
        context.effects.downgraded_group = self.downgraded_snapshot(leaving, context);
        if context.effects.downgraded_group.is_some() {
            tracing::info!(group = %self.id, "converted consumer group to a classic group");
            self.write_tombstones(context);
        }
        context.effects.downgraded_group.is_some()
    }

    fn downgraded_snapshot(&self, leaving: &[Str], context: &GroupContext<'_>) -> Option<GroupSnapshot> {
        let remaining = || self.members.iter().filter(|(id, _)| !leaving.contains(id));
        if !context.settings.type_specific.allows_downgrade
            || remaining().any(|(_, member)| member.classic.is_none())
        {
            return None;
        }

        let (first, member) = remaining()
            .next()
            .filter(|_| remaining().count() <= context.settings.type_specific.classic_max_size)?;
        let selected = &member
            .classic
            .as_ref()?
            .protocols
            .iter()
            .find(|protocol| self.is_supported_by_all(&protocol.name, leaving))?
            .name;
        let members =
            remaining().map(|(id, member)| self.classic_snapshot(id, member, selected, context.image));
        let is_stable = leaving.is_empty()
            && self.state() == GroupState::Stable
            && !self.awaits_sync_with_other_protocol(selected);

        Some(GroupSnapshot {
            protocol_type: Some(Str::from_static(CONSUMER_PROTOCOL_TYPE)),
            generation: self.epoch(),
            protocol_name: Some(selected.clone()),
            // Omitting the leader forces a rebalance, even if another coordinator loads the group.
            leader: is_stable.then(|| first.clone()),
            state_timestamp_ms: context.now.wall_ms,
            members: members.collect::<Option<_>>()?,
        })
    }

    /// Whether a stable classic group would reject a member's next SyncGroup as inconsistent.
    fn awaits_sync_with_other_protocol(&self, selected: &Str) -> bool {
        self.members.iter().any(|(id, member)| {
            let joined_with = member.classic.as_ref().and_then(|classic| classic.protocols.first());
            joined_with.is_some_and(|protocol| protocol.name != *selected)
                && self.has_timer(id, MemberTimer::Sync)
        })
    }

    fn classic_snapshot(
        &self,
        id: &Str,
        member: &ConsumerMember,
        selected: &Str,
        image: &MetadataImage,
    ) -> Option<MemberSnapshot> {
        let classic = member.classic.as_ref()?;
        let protocol = classic.protocols.iter().find(|protocol| protocol.name == *selected)?;
        let partitions: Partitions = self.current_assignment(id).owned().copied().collect();
        Some(MemberSnapshot {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            rebalance_timeout_ms: member.rebalance_timeout_ms,
            session_timeout_ms: classic.session_timeout_ms,
            subscription: protocol.metadata.clone(),
            assignment: assignment_bytes(&partitions, protocol, image),
        })
    }
}

/// The subscription in a classic consumer's metadata.
pub(super) fn subscription_of(metadata: &Bytes) -> Option<ConsumerProtocolSubscription> {
    decode_versioned(metadata)
}

/// Decodes a version-prefixed message. Newer versions only append fields.
fn decode_versioned<M: Message>(bytes: &Bytes) -> Option<M> {
    let (version, body) = split_prefix(bytes.clone()).ok()?;
    M::decode(&mut Decoder::new(body), version.min(*M::VERSIONS.end())).ok()
}

/// Encodes an assignment for a classic member, in the version of its subscription. Omits deleted topics.
pub(super) fn assignment_bytes<'a>(
    partitions: impl IntoIterator<Item = &'a TopicPartition>,
    protocol: &Protocol,
    image: &MetadataImage,
) -> Bytes {
    let to_assigned_topic =
        |(id, partitions)| Some(AssignedTopic { topic: image.topics.by_id(&id)?.name.clone(), partitions });
    let assigned_partitions = by_topic(partitions).into_iter().filter_map(to_assigned_topic).collect();

    let version = split_prefix(protocol.metadata.clone()).map_or(0, |(version, _)| version);
    let version = version.clamp(0, *ConsumerProtocolAssignment::VERSIONS.end());
    encode_value(&ConsumerProtocolAssignment { assigned_partitions, user_data: None }, version)
        .unwrap_or_default()
}

/// Converts topic names to IDs. Omits unknown topics.
pub(super) fn partitions_of<'a>(
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
    image: &MetadataImage,
) -> Partitions {
    let known_topics =
        topics.filter_map(|(name, partitions)| Some((image.topics.by_name(name)?.id, partitions)));
    known_topics
        .flat_map(|(id, partitions)| partitions.iter().map(move |partition| (id, *partition)))
        .collect()
}
