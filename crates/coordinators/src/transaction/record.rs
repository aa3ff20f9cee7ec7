//! The records of `__transaction_state`, as Kafka 4.4 writes them.

use bytes::Bytes;
use ottla_wire::records::transaction::transaction_log_value::PartitionsSchema;
use ottla_wire::records::transaction::{TransactionLogKey, TransactionLogValue};
use ottla_wire::records::{encode_key, encode_value, split_prefix};
use ottla_wire::{EncodeError, Message as _, Record as _, Str};

use super::{Producer, Transaction, TransactionProtocol, TransactionState};
use crate::group::record::copy_str;
use crate::record::{KeyValue, RecordError, decode_key, decode_value};

/// No producer ID.
const NONE: i64 = -1;

/// A record with the state of one transactional ID.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct TransactionRecord {
    /// The transactional ID.
    pub id: Str,
    /// The state, or `None` for a tombstone.
    pub transaction: Option<Transaction>,
    /// Whether the value has version 1, with tagged fields. That requires `transaction.version` 1 or higher.
    pub has_tags: bool,
}

impl TransactionRecord {
    /// Encodes the record's key and value.
    ///
    /// # Errors
    /// A string or an array is too long for the format.
    pub fn encode(&self) -> Result<KeyValue, EncodeError> {
        let key = encode_key(&TransactionLogKey { transactional_id: self.id.clone() })?;
        let encode = |txn| encode_value(&value(txn, self.has_tags), self.has_tags.into());
        Ok((key, self.transaction.as_ref().map(encode).transpose()?))
    }

    /// Decodes a record, or returns `None` if its type, version or state is unknown. The result does not keep
    /// the buffer alive.
    ///
    /// # Errors
    /// The record has a known type, but its key or value is malformed.
    pub fn decode(key: Bytes, value: Option<Bytes>) -> Result<Option<Self>, RecordError> {
        let (kind, key) = split_prefix(key)?;
        if kind != TransactionLogKey::API_KEY {
            return Ok(None);
        }

        let id = copy_str(&decode_key::<TransactionLogKey>(key)?.transactional_id);
        let Some(value) = value else { return Ok(Some(Self { id, transaction: None, has_tags: false })) };
        let (version, _) = split_prefix(value.clone())?;
        if !TransactionLogValue::VERSIONS.contains(&version) {
            return Ok(None);
        }

        let decoded = transaction(decode_value(value)?);
        Ok(decoded.map(|decoded| Self { id, transaction: Some(decoded), has_tags: version > 0 }))
    }
}

impl Transaction {
    /// The transaction's partitions, grouped by topic.
    pub fn topics(&self) -> Vec<(Str, Vec<i32>)> {
        let partitions: Vec<_> = self.partitions.iter().collect();
        let topic = |run: &[&(Str, i32)]| {
            Some((run.first()?.0.clone(), run.iter().map(|partition| partition.1).collect()))
        };
        partitions.chunk_by(|a, b| a.0 == b.0).filter_map(topic).collect()
    }
}

fn value(transaction: &Transaction, has_tags: bool) -> TransactionLogValue {
    let topic = |(topic, partition_ids)| PartitionsSchema { topic, partition_ids, ..Default::default() };
    let topics = transaction.topics().into_iter().map(topic);
    let mut value = TransactionLogValue {
        producer_id: transaction.producer.id,
        producer_epoch: transaction.producer.epoch,
        transaction_timeout_ms: transaction.timeout_ms,
        transaction_status: transaction.state as i8,
        transaction_partitions: (transaction.state != TransactionState::Empty).then(|| topics.collect()),
        transaction_last_update_timestamp_ms: transaction.updated_ms,
        transaction_start_timestamp_ms: transaction.started_ms,
        ..Default::default()
    };

    if has_tags {
        value.previous_producer_id = transaction.previous_id.unwrap_or(NONE);
        value.next_producer_id = transaction.next_id.unwrap_or(NONE);
        value.client_transaction_version = transaction.version.level().into();
    }
    value
}

fn transaction(value: TransactionLogValue) -> Option<Transaction> {
    let state = *TransactionState::ALL.get(usize::try_from(value.transaction_status).ok()?)?;
    let partitions = |topic: PartitionsSchema| {
        let name = copy_str(&topic.topic);
        topic.partition_ids.into_iter().map(move |partition| (name.clone(), partition))
    };
    let topics = value.transaction_partitions.filter(|_| state.is_open()).unwrap_or_default();

    Some(Transaction {
        producer: Producer { id: value.producer_id, epoch: value.producer_epoch },
        previous_id: Some(value.previous_producer_id).filter(|id| *id != NONE),
        next_id: Some(value.next_producer_id).filter(|id| *id != NONE),
        last_epoch: None,
        timeout_ms: value.transaction_timeout_ms,
        state,
        partitions: topics.into_iter().flat_map(partitions).collect(),
        started_ms: value.transaction_start_timestamp_ms,
        updated_ms: value.transaction_last_update_timestamp_ms,
        version: TransactionProtocol::of_level(value.client_transaction_version),
    })
}
