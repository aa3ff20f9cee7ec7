//! The entries of a consumer group as records of `__consumer_offsets`, in Kafka 4.4's format.

use std::sync::Arc;

use bytes::Bytes;
use ottla_wire::records::group::consumer_group_current_member_assignment_value::TopicPartitions as AssignedTopic;
use ottla_wire::records::group::consumer_group_member_metadata_value::{
    ClassicMemberMetadata, ClassicProtocol,
};
use ottla_wire::records::group::consumer_group_target_assignment_member_value::TopicPartition as TargetTopic;
use ottla_wire::records::group::{
    ConsumerGroupCurrentMemberAssignmentKey as CurrentKey,
    ConsumerGroupCurrentMemberAssignmentValue as CurrentValue, ConsumerGroupMemberMetadataKey as MemberKey,
    ConsumerGroupMemberMetadataValue as MemberValue, ConsumerGroupMetadataKey as EpochKey,
    ConsumerGroupMetadataValue as EpochValue, ConsumerGroupPartitionMetadataKey as SizesKey,
    ConsumerGroupPartitionMetadataValue as SizesValue, ConsumerGroupRegularExpressionKey as ExpressionKey,
    ConsumerGroupRegularExpressionValue as ExpressionValue,
    ConsumerGroupTargetAssignmentMemberKey as TargetKey,
    ConsumerGroupTargetAssignmentMemberValue as TargetValue,
    ConsumerGroupTargetAssignmentMetadataKey as TargetEpochKey,
    ConsumerGroupTargetAssignmentMetadataValue as TargetEpochValue,
};
use ottla_wire::{EncodeError, Record};

use super::{
    AssignmentEpochs, ClassicMetadata, ConsumerEntry, ConsumerMember, CurrentAssignment, Entry, ResolvedRegex,
};
use crate::group::Str;
use crate::group::classic::Protocol;
use crate::group::modern::record::{decode_with, encode_pair};
use crate::group::modern::{GroupEpoch, MemberState, Partitions, TargetEpoch, by_topic};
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
        Entry::TypeSpecific(ConsumerEntry::PartitionMetadata(exists)) => {
            encode_pair(&SizesKey { group_id }, exists.then(SizesValue::default))
        }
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
        Entry::TypeSpecific(ConsumerEntry::Regex(regex, value)) => {
            let key = ExpressionKey { group_id, regular_expression: regex.clone() };
            encode_pair(&key, value.as_deref().map(regex_value))
        }
    }
}

/// Decodes a record into the group ID and entry. Returns `None` if `kind` is not a consumer group record
/// type.
///
/// # Errors
/// The key or value is malformed.
pub fn decode(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<(Str, Entry)>, RecordError> {
    let (group, entry) = match kind {
        EpochKey::API_KEY => {
            (decode_key::<EpochKey>(key)?.group_id, Entry::Epoch(decode_with(value, epoch)?))
        }
        SizesKey::API_KEY => (
            decode_key::<SizesKey>(key)?.group_id,
            Entry::TypeSpecific(ConsumerEntry::PartitionMetadata(value.is_some())),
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
        ExpressionKey::API_KEY => {
            let ExpressionKey { group_id, regular_expression } = decode_key(key)?;
            let resolved = decode_with(value, resolved_regex)?.map(Arc::new);
            (group_id, Entry::TypeSpecific(ConsumerEntry::Regex(copy_str(&regular_expression), resolved)))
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

fn member_value(member: &ConsumerMember) -> MemberValue {
    let protocol = |protocol: &Protocol| ClassicProtocol {
        name: protocol.name.clone(),
        metadata: protocol.metadata.clone(),
        ..Default::default()
    };
    let classic = |classic: &ClassicMetadata| ClassicMemberMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        supported_protocols: classic.protocols.iter().map(protocol).collect(),
        ..Default::default()
    };

    MemberValue {
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.topics.iter().cloned().collect(),
        subscribed_topic_regex: Some(member.regex.clone()),
        rebalance_timeout_ms: member.rebalance_timeout_ms,
        server_assignor: member.assignor.clone(),
        classic_member_metadata: member.classic.as_ref().map(classic),
        ..Default::default()
    }
}

fn member(value: &MemberValue) -> ConsumerMember {
    let protocol = |protocol: &ClassicProtocol| Protocol {
        name: copy_str(&protocol.name),
        metadata: Bytes::copy_from_slice(&protocol.metadata),
    };
    let classic = |classic: &ClassicMemberMetadata| ClassicMetadata {
        session_timeout_ms: classic.session_timeout_ms,
        protocols: classic.supported_protocols.iter().map(protocol).collect(),
    };

    ConsumerMember {
        instance_id: value.instance_id.as_ref().map(copy_str),
        rack_id: value.rack_id.as_ref().map(copy_str),
        client_id: copy_str(&value.client_id),
        client_host: copy_str(&value.client_host),
        topics: value.subscribed_topic_names.iter().map(copy_str).collect(),
        regex: value.subscribed_topic_regex.as_ref().map(copy_str).unwrap_or_default(),
        rebalance_timeout_ms: value.rebalance_timeout_ms,
        assignor: value.server_assignor.as_ref().map(copy_str),
        classic: value.classic_member_metadata.as_ref().map(classic),
    }
}

fn target_value(target: &Partitions) -> TargetValue {
    let topic = |(topic_id, partitions)| TargetTopic { topic_id, partitions, ..Default::default() };
    TargetValue { topic_partitions: by_topic(target).into_iter().map(topic).collect(), ..Default::default() }
}

fn target(value: &TargetValue) -> Partitions {
    let topics = value.topic_partitions.iter();
    topics.flat_map(|topic| topic.partitions.iter().map(|partition| (topic.topic_id, *partition))).collect()
}

fn current_value(current: &CurrentAssignment) -> CurrentValue {
    let topics = |assignment: &AssignmentEpochs| {
        let mut epochs = assignment.values().copied();
        let topic = |(topic_id, partitions): (_, Vec<i32>)| {
            let assignment_epochs = Some(epochs.by_ref().take(partitions.len()).collect());
            AssignedTopic { topic_id, partitions, assignment_epochs, ..Default::default() }
        };
        by_topic(assignment.keys()).into_iter().map(topic).collect()
    };

    CurrentValue {
        member_epoch: current.epoch,
        previous_member_epoch: current.previous_epoch,
        state: match current.state {
            MemberState::Stable => 0,
            MemberState::Unrevoked => 1,
            MemberState::Unreleased => 2,
        },
        assigned_partitions: topics(&current.assigned),
        partitions_pending_revocation: topics(&current.revoking),
        ..Default::default()
    }
}

fn current_assignment(value: &CurrentValue) -> CurrentAssignment {
    // Kafka before 4.3 does not store per-partition assignment epochs.
    let assignment = |topics: &[AssignedTopic]| {
        let mut assignment = AssignmentEpochs::new();
        for topic in topics {
            let mut epochs = topic.assignment_epochs.iter().flatten().copied();
            let mut epoch = || epochs.next().unwrap_or(value.member_epoch.max(0));
            assignment
                .extend(topic.partitions.iter().map(|partition| ((topic.topic_id, *partition), epoch())));
        }
        assignment
    };

    CurrentAssignment {
        epoch: value.member_epoch,
        previous_epoch: value.previous_member_epoch,
        state: match value.state {
            0 => MemberState::Stable,
            2 => MemberState::Unreleased,
            // Also covers unknown states from newer releases: the member must report its partitions before it
            // advances.
            _ => MemberState::Unrevoked,
        },
        assigned: assignment(&value.assigned_partitions),
        revoking: assignment(&value.partitions_pending_revocation),
    }
}

fn regex_value(regex: &ResolvedRegex) -> ExpressionValue {
    let topics = regex.topics.iter().cloned().collect();
    ExpressionValue {
        topics,
        version: regex.metadata_offset,
        timestamp: regex.timestamp_ms,
        ..Default::default()
    }
}

fn resolved_regex(value: &ExpressionValue) -> ResolvedRegex {
    let topics = value.topics.iter().map(copy_str).collect();
    ResolvedRegex { topics, metadata_offset: value.version, timestamp_ms: value.timestamp }
}
