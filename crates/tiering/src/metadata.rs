//! The records of Kafka's topic `__remote_log_metadata`.

use bytes::Bytes;
use ottla_log::{EpochStart, Offset, TimestampMs};
use ottla_wire::records::storage::{
    RemoteLogSegmentMetadataRecord, RemoteLogSegmentMetadataUpdateRecord,
    remote_log_segment_metadata_record as added, remote_log_segment_metadata_update_record as updated,
};
use ottla_wire::records::{decode_frame, encode_framed};
use ottla_wire::{DecodeError, DecodeFault, EncodeError, Str, Uuid, decode_exact};

use crate::{PartitionId, RemoteSegment, SegmentState};

/// The topic's name.
pub const TOPIC: &str = "__remote_log_metadata";
/// Ottla's internal topic with the nonces that prove the cluster's ownership of its bucket prefix.
pub const CLAIMS_TOPIC: &str = "__ottla_store_claims";

/// A record that cannot be decoded or encoded.
#[derive(Debug, thiserror::Error)]
pub enum MetadataError {
    /// Its frame is damaged.
    #[error(transparent)]
    Frame(#[from] DecodeFault),
    /// Its fields are damaged, or its version is unknown.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// A field is too long.
    #[error(transparent)]
    Encode(#[from] EncodeError),
    /// A field has an impossible value.
    #[error("the remote log metadata record has an invalid {0}")]
    Invalid(&'static str),
}

/// One record.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum MetadataEvent {
    /// An upload starts.
    Added(RemoteSegment),
    /// A segment enters a later state.
    Changed(StateChange),
}

/// An update of a segment.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StateChange {
    partition: PartitionId,
    pub(crate) id: Uuid,
    pub(crate) state: SegmentState,
    pub(crate) at: TimestampMs,
    pub(crate) custom_metadata: Option<Bytes>,
}

impl MetadataEvent {
    /// Decodes a record's value. `None` for a partition deletion, which no broker writes.
    ///
    /// # Errors
    /// The record is damaged, or from a newer version of Kafka.
    pub fn decode(value: Bytes) -> Result<Option<Self>, MetadataError> {
        let frame = decode_frame(value)?;
        match frame.api_key {
            0 => Ok(Some(Self::Added(segment_of(&decode_exact(frame.body, frame.version)?)?))),
            1 => Ok(Some(Self::Changed(change_of(&decode_exact(frame.body, frame.version)?)?))),
            2 => Ok(None),
            _ => Err(MetadataError::Invalid("type")),
        }
    }

    /// The partition that the event applies to.
    #[must_use]
    pub fn partition(&self) -> PartitionId {
        match self {
            Self::Added(segment) => segment.partition,
            Self::Changed(change) => change.partition,
        }
    }
}

/// The value of the record that starts an upload.
///
/// # Errors
/// The segment does not fit Kafka's format.
pub fn encode_start(segment: &RemoteSegment) -> Result<Bytes, MetadataError> {
    let name = segment.topic.clone();
    let PartitionId { topic_id: id, partition } = segment.partition;
    let topic_id_partition = added::TopicIdPartitionEntry { name, id, partition, ..Default::default() };
    let epoch = |entry: &EpochStart| added::SegmentLeaderEpochEntry {
        leader_epoch: entry.epoch.0,
        offset: entry.start.0,
        ..Default::default()
    };

    let record = RemoteLogSegmentMetadataRecord {
        remote_log_segment_id: added::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: segment.id,
            ..Default::default()
        },
        start_offset: segment.offsets.start.0,
        end_offset: segment.offsets.end.plus(-1).0,
        broker_id: segment.broker_id,
        max_timestamp_ms: segment.max_timestamp.0,
        event_timestamp_ms: segment.state_changed_at.0,
        segment_leader_epochs: segment.epochs.iter().map(epoch).collect(),
        segment_size_in_bytes: segment.size.try_into().map_err(|_| MetadataError::Invalid("size"))?,
        custom_metadata: None,
        txn_index_empty: !segment.has_aborts,
        ..Default::default()
    };

    // Brokers would skip an invalid record.
    segment_of(&record)?;
    Ok(encode_framed(&record, 0)?)
}

/// The value of the record that puts a segment into a later state.
///
/// # Errors
/// The segment does not fit Kafka's format.
pub fn encode_change(
    segment: &RemoteSegment,
    state: SegmentState,
    broker_id: i32,
    now: TimestampMs,
) -> Result<Bytes, MetadataError> {
    let name = segment.topic.clone();
    let PartitionId { topic_id: id, partition } = segment.partition;
    let topic_id_partition = updated::TopicIdPartitionEntry { name, id, partition, ..Default::default() };

    let record = RemoteLogSegmentMetadataUpdateRecord {
        remote_log_segment_id: updated::RemoteLogSegmentIdEntry {
            topic_id_partition,
            id: segment.id,
            ..Default::default()
        },
        broker_id,
        event_timestamp_ms: now.0,
        custom_metadata: segment.custom_metadata.clone(),
        remote_log_segment_state: state as i8,
        ..Default::default()
    };
    Ok(encode_framed(&record, 0)?)
}

/// Which of the topic's `count` partitions has the records about `partition`, as in Kafka.
#[must_use]
pub fn partition_for(partition: PartitionId, count: i32) -> i32 {
    // Java's `Objects.hash` of the ID's low half, its high half and the index.
    let (words, _) = partition.topic_id.as_bytes().as_chunks::<4>();
    let halves =
        words.chunks(2).rev().map(|half| half.iter().fold(0, |all, word| all ^ i32::from_be_bytes(*word)));
    let hash = halves
        .chain([partition.partition])
        .fold(1_i32, |all, value| all.wrapping_mul(31).wrapping_add(value));
    (ottla_wire::murmur2(&hash.to_be_bytes()).cast_signed() & i32::MAX) % count.max(1)
}

/// Copies all fields, so that the segment does not keep a fetch response in memory.
fn segment_of(record: &RemoteLogSegmentMetadataRecord) -> Result<RemoteSegment, MetadataError> {
    let topic_partition = &record.remote_log_segment_id.topic_id_partition;
    let entries = record.segment_leader_epochs.iter();
    let mut epochs: Vec<_> = entries
        .map(|entry| EpochStart { epoch: entry.leader_epoch.into(), start: entry.offset.into() })
        .collect();
    epochs.sort_by_key(|entry| entry.epoch);

    let checks = [
        (
            record.start_offset >= 0 && (record.start_offset..i64::MAX).contains(&record.end_offset),
            "offset range",
        ),
        (!epochs.is_empty(), "leader epoch list"),
        (!topic_partition.name.contains('/'), "topic name"),
        (record.remote_log_segment_state == SegmentState::CopyStarted as i8, "state"),
    ];
    if let Some((_, field)) = checks.iter().find(|(is_valid, _)| !is_valid) {
        return Err(MetadataError::Invalid(field));
    }

    Ok(RemoteSegment {
        topic: Str::from(topic_partition.name.to_string()),
        partition: PartitionId { topic_id: topic_partition.id, partition: topic_partition.partition },
        id: record.remote_log_segment_id.id,
        offsets: Offset(record.start_offset)..Offset(record.end_offset + 1),
        size: record.segment_size_in_bytes.try_into().map_err(|_| MetadataError::Invalid("size"))?,
        max_timestamp: record.max_timestamp_ms.into(),
        epochs,
        has_aborts: !record.txn_index_empty,
        custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
        broker_id: record.broker_id,
        state: SegmentState::CopyStarted,
        state_changed_at: record.event_timestamp_ms.into(),
        was_finished: false,
    })
}

fn change_of(record: &RemoteLogSegmentMetadataUpdateRecord) -> Result<StateChange, MetadataError> {
    use SegmentState::{CopyFinished, CopyStarted, DeleteFinished, DeleteStarted};
    let topic_partition = &record.remote_log_segment_id.topic_id_partition;
    let mut states = [CopyStarted, CopyFinished, DeleteStarted, DeleteFinished].into_iter();
    Ok(StateChange {
        partition: PartitionId { topic_id: topic_partition.id, partition: topic_partition.partition },
        id: record.remote_log_segment_id.id,
        state: states
            .find(|state| *state as i8 == record.remote_log_segment_state)
            .ok_or(MetadataError::Invalid("state"))?,
        at: record.event_timestamp_ms.into(),
        custom_metadata: record.custom_metadata.as_deref().map(Bytes::copy_from_slice),
    })
}
