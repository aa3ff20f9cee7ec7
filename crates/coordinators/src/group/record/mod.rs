//! The records of `__consumer_offsets`, in the versions that Kafka 4.4 writes.

use bytes::Bytes;
use ottla_wire::records::group::{
    GroupMetadataKey, GroupMetadataValue, LegacyOffsetCommitKey, OffsetCommitKey, OffsetCommitValue,
    group_metadata_value::MemberMetadata,
};
use ottla_wire::records::{encode_key, encode_value, split_prefix};
use ottla_wire::{EncodeError, Record as _};

use super::Str;
use super::classic::{GroupSnapshot, MemberSnapshot};
use super::consumer::{self, Consumer};
use super::modern::Entry;
use super::offsets::{CommittedOffset, TopicNamePartition};
use super::share::{self, Share};
use super::streams::{self, Streams};
use crate::record::{KeyValue, RecordError, decode_key, decode_value};

/// The group metadata value version that has instance IDs.
const GROUP_VERSION: i16 = 3;
/// The offset commit value version that has a topic ID.
const OFFSET_VERSION: i16 = 4;
/// The offset commit value version that has an expiry timestamp.
const EXPIRING_OFFSET_VERSION: i16 = 1;

/// A record of `__consumer_offsets`.
#[derive(Debug, Clone, PartialEq)]
pub enum GroupRecord {
    /// An entry of a consumer, share or streams group.
    Modern {
        /// The group's ID.
        group: Str,
        /// The entry.
        entry: AnyEntry,
    },
    /// The metadata of a classic group.
    Group {
        /// The group's ID.
        group: Str,
        /// The group's state, or `None` for a tombstone.
        snapshot: Option<GroupSnapshot>,
    },
    /// An offset commit.
    Offset {
        /// The group's ID.
        group: Str,
        /// Topic and partition.
        index: TopicNamePartition,
        /// The offset, or `None` for a tombstone.
        offset: Option<CommittedOffset>,
    },
    /// A transaction marker. It is written by the partition, not by the coordinator.
    Marker {
        /// The producer.
        producer_id: i64,
        /// Whether the transaction was committed.
        commit: bool,
    },
}

/// An entry of any group type.
#[derive(Debug, Clone, PartialEq)]
pub enum AnyEntry {
    /// A consumer group entry.
    Consumer(Entry<Consumer>),
    /// A share group entry.
    Share(Entry<Share>),
    /// A streams group entry.
    Streams(Entry<Streams>),
}

impl GroupRecord {
    /// Encodes the record's key and value.
    ///
    /// # Errors
    /// A string or an array is too long for the format.
    pub fn encode(&self) -> Result<KeyValue, EncodeError> {
        match self {
            Self::Group { group, snapshot } => {
                let key = encode_key(&GroupMetadataKey { group: group.clone() })?;
                let value =
                    snapshot.as_ref().map(|snapshot| encode_value(&group_value(snapshot), GROUP_VERSION));
                Ok((key, value.transpose()?))
            }
            Self::Offset { group, index, offset } => {
                let key =
                    OffsetCommitKey { group: group.clone(), topic: index.0.clone(), partition: index.1 };
                let value = offset.as_ref().map(encode_offset);
                Ok((encode_key(&key)?, value.transpose()?))
            }
            Self::Modern { group, entry } => match entry {
                AnyEntry::Consumer(entry) => consumer::record::encode(group, entry),
                AnyEntry::Share(entry) => share::record::encode(group, entry),
                AnyEntry::Streams(entry) => streams::record::encode(group, entry),
            },
            Self::Marker { .. } => Ok((Bytes::new(), None)),
        }
    }

    /// Decodes a record, or returns `None` for an unknown type. The result does not keep the buffer alive.
    ///
    /// # Errors
    /// The record has a known type, but its key or value is malformed.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, RecordError> {
        let (kind, key) = split_prefix(key)?;
        match kind {
            LegacyOffsetCommitKey::API_KEY => {
                let key: LegacyOffsetCommitKey = decode_key(key)?;
                decode_offset(&key.group, &key.topic, key.partition, value).map(Some)
            }
            OffsetCommitKey::API_KEY => {
                let key: OffsetCommitKey = decode_key(key)?;
                decode_offset(&key.group, &key.topic, key.partition, value).map(Some)
            }
            GroupMetadataKey::API_KEY => {
                let key: GroupMetadataKey = decode_key(key)?;
                let value = value.map(decode_value::<GroupMetadataValue>).transpose()?;
                Ok(Some(Self::Group { group: copy_str(&key.group), snapshot: value.map(group_snapshot) }))
            }
            _ => Ok(decode_entry(kind, key, value)?.map(|(group, entry)| Self::Modern { group, entry })),
        }
    }
}

fn decode_entry(kind: i16, key: Bytes, value: Option<Bytes>) -> Result<Option<(Str, AnyEntry)>, RecordError> {
    if let Some((group, entry)) = consumer::record::decode(kind, key.clone(), value.clone())? {
        return Ok(Some((group, AnyEntry::Consumer(entry))));
    }

    let value = value.map(|value| Bytes::copy_from_slice(&value));
    if let Some((group, entry)) = share::record::decode(kind, key.clone(), value.clone())? {
        return Ok(Some((group, AnyEntry::Share(entry))));
    }
    Ok(streams::record::decode(kind, key, value)?.map(|(group, entry)| (group, AnyEntry::Streams(entry))))
}

fn encode_offset(offset: &CommittedOffset) -> Result<Bytes, EncodeError> {
    let value = OffsetCommitValue {
        offset: offset.offset,
        leader_epoch: offset.leader_epoch,
        metadata: offset.metadata.clone(),
        commit_timestamp: offset.commit_timestamp_ms,
        expire_timestamp: offset.expire_timestamp_ms.unwrap_or(-1),
        topic_id: offset.topic_id,
        ..Default::default()
    };

    let version = if offset.expire_timestamp_ms.is_some() { EXPIRING_OFFSET_VERSION } else { OFFSET_VERSION };
    encode_value(&value, version)
}

fn decode_offset(
    group: &Str,
    topic: &Str,
    partition: i32,
    value: Option<Bytes>,
) -> Result<GroupRecord, RecordError> {
    let value = value.map(decode_value::<OffsetCommitValue>).transpose()?;
    let offset = value.map(|value| CommittedOffset {
        offset: value.offset,
        leader_epoch: value.leader_epoch,
        metadata: copy_str(&value.metadata),
        commit_timestamp_ms: value.commit_timestamp,
        expire_timestamp_ms: (value.expire_timestamp != -1).then_some(value.expire_timestamp),
        topic_id: value.topic_id,
        sequence: 0,
    });
    Ok(GroupRecord::Offset { group: copy_str(group), index: (copy_str(topic), partition), offset })
}

fn group_value(snapshot: &GroupSnapshot) -> GroupMetadataValue {
    let member = |member: &MemberSnapshot| MemberMetadata {
        member_id: member.member_id.clone(),
        group_instance_id: member.instance_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        rebalance_timeout: member.rebalance_timeout_ms,
        session_timeout: member.session_timeout_ms,
        subscription: member.subscription.clone(),
        assignment: member.assignment.clone(),
        ..Default::default()
    };

    GroupMetadataValue {
        protocol_type: snapshot.protocol_type.clone().unwrap_or_default(),
        generation: snapshot.generation,
        protocol: snapshot.protocol_name.clone(),
        leader: snapshot.leader.clone(),
        current_state_timestamp: snapshot.state_timestamp_ms,
        members: snapshot.members.iter().map(member).collect(),
        ..Default::default()
    }
}

fn group_snapshot(value: GroupMetadataValue) -> GroupSnapshot {
    let member = |member: MemberMetadata| MemberSnapshot {
        member_id: copy_str(&member.member_id),
        instance_id: member.group_instance_id.as_ref().map(copy_str),
        client_id: copy_str(&member.client_id),
        client_host: copy_str(&member.client_host),
        rebalance_timeout_ms: member.rebalance_timeout,
        session_timeout_ms: member.session_timeout,
        subscription: Bytes::copy_from_slice(&member.subscription),
        assignment: Bytes::copy_from_slice(&member.assignment),
    };

    GroupSnapshot {
        protocol_type: Some(copy_str(&value.protocol_type)).filter(|name| !name.is_empty()),
        generation: value.generation,
        protocol_name: value.protocol.as_ref().map(copy_str),
        leader: value.leader.as_ref().map(copy_str),
        state_timestamp_ms: value.current_state_timestamp,
        members: value.members.into_iter().map(member).collect(),
    }
}

/// Copies a string, so that it does not keep the buffer it was decoded from alive.
#[inline]
pub fn copy_str(text: &Str) -> Str {
    Str::from(String::from(&**text))
}

#[cfg(test)]
mod tests;
