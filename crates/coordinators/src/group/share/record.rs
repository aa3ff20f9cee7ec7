//! The entries of a share group as records of `__consumer_offsets`, in Kafka 4.4's format.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::records::group::share_group_current_member_assignment_value::TopicPartitions as AssignedTopic;
use ottla_wire::records::group::share_group_state_partition_metadata_value::{
    TopicInfo, TopicPartitionsInfo,
};
use ottla_wire::records::group::share_group_target_assignment_member_value::TopicPartition as TargetTopic;
use ottla_wire::records::group::{
    ShareGroupCurrentMemberAssignmentKey as CurrentKey,
    ShareGroupCurrentMemberAssignmentValue as CurrentValue, ShareGroupMemberMetadataKey as MemberKey,
    ShareGroupMemberMetadataValue as MemberValue, ShareGroupMetadataKey as EpochKey,
    ShareGroupMetadataValue as EpochValue, ShareGroupStatePartitionMetadataKey as StatesKey,
    ShareGroupStatePartitionMetadataValue as StatesValue, ShareGroupTargetAssignmentMemberKey as TargetKey,
    ShareGroupTargetAssignmentMemberValue as TargetValue,
    ShareGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ShareGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use ottla_wire::{EncodeError, Record as _};

use super::states::Topics;
use super::{Entry, ShareMember, StatePartitions};
use crate::group::Str;
use crate::group::modern::record::{decode_with, encode_pair};
use crate::group::modern::{
    CurrentAssignment, GroupEpoch, Partitions, TargetEpoch, TopicPartition, by_topic,
};
use crate::group::record::copy_str;
use crate::record::{KeyValue, RecordError, decode_key};

/// Encodes an entry as a record key and value.
///
/// # Errors
/// A string or an array is too long for the format.
pub fn encode(group: &Str, entry: &Entry) -> Result<KeyValue, EncodeError> {
    let group_id = group.clone();
    match entry {
        Entry::Epoch(value) => encode_pair(&EpochKey { group_id }, value.as_ref().map(epoch_value)),
        Entry::Member(id, value) => {
            encode_pair(&MemberKey { group_id, member_id: id.clone() }, value.as_deref().map(member_value))
        }
        Entry::TargetEpoch(value) => encode_pair(&TargetEpochKey { group_id }, value.map(target_epoch_value)),
        Entry::TargetAssignment(id, value) => {
            encode_pair(&TargetKey { group_id, member_id: id.clone() }, value.as_deref().map(target_value))
        }
        Entry::CurrentAssignment(id, value) => {
            encode_pair(&CurrentKey { group_id, member_id: id.clone() }, value.as_deref().map(current_value))
        }
        Entry::TypeSpecific(value) => {
            encode_pair(&StatesKey { group_id }, value.as_deref().map(states_value))
        }
    }
}

/// Decodes a record into the group ID and entry. Returns `None` if `kind` is not a share group record type.
/// The entry keeps the `value` buffer alive.
///
/// # Errors
/// The key or value is malformed.
pub fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<(Str, Entry)>, RecordError> {
    let (group, entry) = match kind {
        EpochKey::API_KEY => {
            (decode_key::<EpochKey>(key)?.group_id, Entry::Epoch(decode_with(value, epoch)?))
        }
        StatesKey::API_KEY => (
            decode_key::<StatesKey>(key)?.group_id,
            Entry::TypeSpecific(decode_with(value, states)?.map(Arc::new)),
        ),
        TargetEpochKey::API_KEY => (
            decode_key::<TargetEpochKey>(key)?.group_id,
            Entry::TargetEpoch(decode_with(value, target_epoch)?),
        ),
        MemberKey::API_KEY => {
            let MemberKey { group_id, member_id } = decode_key(key)?;
            (group_id, Entry::Member(copy_str(&member_id), decode_with(value, member)?.map(Arc::new)))
        }
        TargetKey::API_KEY => {
            let TargetKey { group_id, member_id } = decode_key(key)?;
            (
                group_id,
                Entry::TargetAssignment(copy_str(&member_id), decode_with(value, target)?.map(Arc::new)),
            )
        }
        CurrentKey::API_KEY => {
            let CurrentKey { group_id, member_id } = decode_key(key)?;
            (
                group_id,
                Entry::CurrentAssignment(
                    copy_str(&member_id),
                    decode_with(value, current_assignment)?.map(Arc::new),
                ),
            )
        }
        _ => return Ok(None),
    };
    Ok(Some((copy_str(&group), entry)))
}

fn epoch_value(group: &GroupEpoch<()>) -> EpochValue {
    EpochValue { epoch: group.epoch, metadata_hash: group.metadata_hash, ..Default::default() }
}

fn epoch(value: &EpochValue) -> GroupEpoch<()> {
    GroupEpoch { epoch: value.epoch, metadata_hash: value.metadata_hash, inputs: () }
}

fn target_epoch_value(target: TargetEpoch) -> TargetEpochValue {
    TargetEpochValue {
        assignment_epoch: target.epoch,
        assignment_timestamp: target.timestamp_ms,
        ..Default::default()
    }
}

fn target_epoch(value: &TargetEpochValue) -> TargetEpoch {
    TargetEpoch { epoch: value.assignment_epoch, timestamp_ms: value.assignment_timestamp }
}

fn member_value(member: &ShareMember) -> MemberValue {
    let ShareMember { rack_id, client_id, client_host, topics } = member.clone();
    let subscribed_topic_names = topics.into_iter().collect();
    MemberValue { rack_id, client_id, client_host, subscribed_topic_names, ..Default::default() }
}

fn member(value: &MemberValue) -> ShareMember {
    let MemberValue { rack_id, client_id, client_host, subscribed_topic_names, .. } = value.clone();
    ShareMember { rack_id, client_id, client_host, topics: subscribed_topic_names.into_iter().collect() }
}

fn target_value(target: &Partitions) -> TargetValue {
    let topic = |(topic_id, partitions)| TargetTopic { topic_id, partitions, ..Default::default() };
    TargetValue { topic_partitions: by_topic(target).into_iter().map(topic).collect(), ..Default::default() }
}

fn target(value: &TargetValue) -> Partitions {
    value
        .topic_partitions
        .iter()
        .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
        .collect()
}

fn current_value(current: &CurrentAssignment<TopicPartition>) -> CurrentValue {
    let topic = |(topic_id, partitions)| AssignedTopic { topic_id, partitions, ..Default::default() };
    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        assigned_partitions: by_topic(current.assigned.keys()).into_iter().map(topic).collect(),
        ..Default::default()
    }
}

fn current_assignment(value: &CurrentValue) -> CurrentAssignment<TopicPartition> {
    let topics = value.assigned_partitions.iter();
    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        assigned: topics
            .flat_map(|topic| topic.partitions.iter().map(|index| ((topic.topic_id, *index), 0)))
            .collect(),
        ..CurrentAssignment::default()
    }
}

fn states_value(states: &StatePartitions) -> StatesValue {
    let topics = |topics: &Topics| {
        let topic = |(topic_id, (topic_name, partitions))| TopicPartitionsInfo {
            topic_id,
            topic_name,
            partitions: Vec::from_iter(partitions),
            ..Default::default()
        };
        topics.clone().into_iter().map(topic).collect()
    };
    let deleting = |(topic_id, topic_name)| TopicInfo { topic_id, topic_name, ..Default::default() };

    StatesValue {
        initializing_topics: topics(&states.initializing),
        initialized_topics: topics(&states.initialized),
        deleting_topics: states.deleting.clone().into_iter().map(deleting).collect(),
        ..Default::default()
    }
}

fn states(value: &StatesValue) -> StatePartitions {
    let topic = |info: &TopicPartitionsInfo| {
        (info.topic_id, (info.topic_name.clone(), info.partitions.iter().copied().collect()))
    };
    StatePartitions {
        initializing: value.initializing_topics.iter().map(topic).collect(),
        initialized: value.initialized_topics.iter().map(topic).collect(),
        deleting: value.deleting_topics.iter().map(|info| (info.topic_id, info.topic_name.clone())).collect(),
    }
}
