//! Stores group offsets as records of `__consumer_offsets`, without I/O.
//!
//! Each partition is one snapshot from offset 0, which a point replaces if it differs. A restore rewrites the
//! topic anyway, so its offsets and timestamps have no meaning.

use std::collections::BTreeMap;

use bytes::Bytes;
use ottla_common::placement::partition_of;
use ottla_log::compression::compress;
use ottla_log::{CompressionLevels, LeaderEpoch, Offset};
use ottla_wire::Uuid;
use ottla_wire::batch::{Batch, BatchBuilder, Compression, Record};
use ottla_wire::records::group::{OffsetCommitKey, OffsetCommitValue};
use ottla_wire::records::{encode_key, encode_value};

use super::source::SourceOffset;
use crate::catalog::{PartitionKey, TopicEntry};
use crate::error::BackupError;
use crate::extent::Extent;

/// Kafka's default.
const PARTITIONS: i32 = 50;
/// The version of an offset's value that has a topic ID.
const OFFSET_VERSION: i16 = 4;
const RECORDS_PER_BATCH: usize = 1000;

/// The topic with Kafka's default settings. A restore lowers its replication factor in a smaller cluster.
pub(super) fn offsets_topic(id: Uuid) -> TopicEntry {
    let configs =
        [("cleanup.policy", "compact"), ("compression.type", "producer"), ("segment.bytes", "104857600")];
    let configs = configs.into_iter().map(|(key, value)| (key.to_owned(), value.to_owned())).collect();
    TopicEntry { id: *id.as_bytes(), partitions: PARTITIONS, replicas: 3, configs }
}

/// Keeps the offsets for copied partitions, and lowers each to the end of its partition's records.
pub(super) fn within_records(
    offsets: &[SourceOffset],
    end_of: impl Fn(&str, i32) -> Option<(PartitionKey, Offset)>,
) -> Vec<(PartitionKey, SourceOffset)> {
    let mut kept = Vec::new();
    for committed in offsets {
        let Some((key, end)) = end_of(&committed.topic, committed.partition) else { continue };
        let mut committed = committed.clone();
        if committed.offset > end {
            committed.offset = end;
            committed.leader_epoch = LeaderEpoch::NONE;
        }
        kept.push((key, committed));
    }
    kept.sort_unstable();
    kept
}

/// The extent and the content of each partition that has offsets. Equal offsets give equal bytes.
pub(super) fn snapshots(
    offsets: &[(PartitionKey, SourceOffset)],
    partitions: i32,
) -> Result<BTreeMap<i32, (Extent, Vec<u8>)>, BackupError> {
    let mut by_partition = BTreeMap::<i32, Vec<Record>>::new();
    for (key, committed) in offsets {
        let index = partition_of(&committed.group, partitions).unwrap_or(0);
        by_partition.entry(index).or_default().push(record(key.topic_id(), committed)?);
    }

    let mut snapshots = BTreeMap::new();
    for (index, records) in by_partition {
        let mut extent = Extent::at(Offset::ZERO);
        let mut content = Vec::new();
        for records in records.chunks(RECORDS_PER_BATCH) {
            let batch = compressed_batch(extent.offsets.end, records)?;
            extent.push(&Batch::parse(&batch).map_err(BackupError::unavailable)?);
            content.extend_from_slice(&batch);
        }
        snapshots.insert(index, (extent, content));
    }
    Ok(snapshots)
}

fn record(topic_id: Uuid, committed: &SourceOffset) -> Result<Record, BackupError> {
    let key = OffsetCommitKey {
        group: committed.group.clone(),
        topic: committed.topic.clone(),
        partition: committed.partition,
    };
    let value = OffsetCommitValue {
        offset: committed.offset.0,
        leader_epoch: committed.leader_epoch.0,
        metadata: committed.metadata.clone(),
        topic_id,
        ..Default::default()
    };

    let invalid = |error| {
        BackupError::Refused(format!("cannot store group {}: {error}. Exclude the group", committed.group))
    };
    let key = encode_key(&key).map_err(invalid)?;
    let value = encode_value(&value, OFFSET_VERSION).map_err(invalid)?;
    Ok(Record { key: Some(key), value: Some(value), ..Record::default() })
}

fn compressed_batch(base: Offset, records: &[Record]) -> Result<Bytes, BackupError> {
    let mut batch = BatchBuilder::new(base.0).leader_epoch(0);
    records.iter().cloned().for_each(|record| batch.push(record));
    batch
        .build_with(Compression::Zstd, |body| compress(Compression::Zstd, CompressionLevels::default(), body))
        .map_err(BackupError::unavailable)
}
