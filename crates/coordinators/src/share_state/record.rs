//! The records of `__share_group_state`, as Kafka 4.4 writes them.

use bytes::Bytes;
use ottla_wire::private_tags::SHARE_INITIAL_START;
use ottla_wire::records::share::{
    ShareSnapshotKey, ShareSnapshotValue, ShareUpdateKey, ShareUpdateValue, share_snapshot_value,
    share_update_value,
};
use ottla_wire::records::{encode_key, encode_value, split_prefix};
use ottla_wire::{EncodeError, RawTaggedField, Record as _};

use super::{SharePartitionKey, StoredShareState, state_batches};
use crate::group::record::copy_str;
use crate::record::{KeyValue, RecordError, decode_key, decode_value};

/// A record of `__share_group_state`.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum StateRecord {
    /// The full state, and its write timestamp.
    Snapshot(SharePartitionKey, StoredShareState, i64),
    /// A state with only the delivery states that have changed. It has no state epoch.
    Update(SharePartitionKey, StoredShareState),
    /// The tombstone of a snapshot.
    Deleted(SharePartitionKey),
}

pub(super) fn encode(record: &StateRecord) -> Result<KeyValue, EncodeError> {
    let (StateRecord::Snapshot(key, ..) | StateRecord::Update(key, _) | StateRecord::Deleted(key)) = record;
    let SharePartitionKey { group: group_id, topic_id, partition } = key.clone();
    let value = match record {
        StateRecord::Update(_, change) => {
            let key = encode_key(&ShareUpdateKey { group_id, topic_id, partition })?;
            return Ok((key, Some(encode_value(&update_value(change), 0)?)));
        }
        StateRecord::Snapshot(_, state, timestamp_ms) => {
            Some(encode_value(&snapshot_value(state, *timestamp_ms), 0)?)
        }
        StateRecord::Deleted(_) => None,
    };
    Ok((encode_key(&ShareSnapshotKey { group_id, topic_id, partition })?, value))
}

pub(super) fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<StateRecord>, RecordError> {
    let (kind, key) = split_prefix(key)?;
    if ![ShareSnapshotKey::API_KEY, ShareUpdateKey::API_KEY].contains(&kind) {
        return Ok(None);
    }

    // Both keys have the same fields.
    let ShareSnapshotKey { group_id, topic_id, partition } = decode_key(key)?;
    let key = SharePartitionKey { group: copy_str(&group_id), topic_id, partition };
    Ok(match (kind, value) {
        (ShareSnapshotKey::API_KEY, None) => Some(StateRecord::Deleted(key)),
        (ShareSnapshotKey::API_KEY, Some(value)) => Some(snapshot(key, &decode_value(value)?)),
        (_, Some(value)) => Some(StateRecord::Update(key, update(&decode_value(value)?))),
        (_, None) => None,
    })
}

fn snapshot_value(state: &StoredShareState, timestamp_ms: i64) -> ShareSnapshotValue {
    let initial_start =
        state.initial_start.filter(|start| Some(*start) != state.implied_initial_start()).map(|start| {
            RawTaggedField { tag: SHARE_INITIAL_START, data: Bytes::copy_from_slice(&start.to_be_bytes()) }
        });

    ShareSnapshotValue {
        snapshot_epoch: state.snapshot_epoch,
        state_epoch: state.state_epoch,
        leader_epoch: state.leader_epoch,
        start_offset: state.start,
        delivery_complete_count: state.completed,
        create_timestamp: timestamp_ms,
        write_timestamp: timestamp_ms,
        state_batches: state_batches!(state.delivery_states() => share_snapshot_value::StateBatch),
        unknown_tagged_fields: Vec::from_iter(initial_start),
    }
}

fn snapshot(key: SharePartitionKey, value: &ShareSnapshotValue) -> StateRecord {
    let ShareSnapshotValue { snapshot_epoch, state_epoch, leader_epoch, .. } = *value;
    let start = value.start_offset;
    let completed = value.delivery_complete_count;
    let mut state = StoredShareState {
        state_epoch,
        leader_epoch,
        start,
        completed,
        snapshot_epoch,
        ..StoredShareState::default()
    };
    state.merge(&state_batches!(value.state_batches));

    let tagged = value.unknown_tagged_fields.iter().find(|field| field.tag == SHARE_INITIAL_START);
    let tagged = tagged.and_then(|field| field.data[..].try_into().ok()).map(i64::from_be_bytes);
    state.initial_start = tagged.or_else(|| state.implied_initial_start());
    StateRecord::Snapshot(key, state, value.write_timestamp)
}

fn update_value(change: &StoredShareState) -> ShareUpdateValue {
    ShareUpdateValue {
        snapshot_epoch: change.snapshot_epoch,
        leader_epoch: change.leader_epoch,
        start_offset: change.start,
        delivery_complete_count: change.completed,
        state_batches: state_batches!(change.delivery_states() => share_update_value::StateBatch),
        ..Default::default()
    }
}

fn update(value: &ShareUpdateValue) -> StoredShareState {
    let ShareUpdateValue { snapshot_epoch, leader_epoch, .. } = *value;
    let start = value.start_offset;
    let completed = value.delivery_complete_count;
    let mut change =
        StoredShareState { leader_epoch, start, completed, snapshot_epoch, ..StoredShareState::default() };
    change.merge(&state_batches!(value.state_batches));
    change
}
