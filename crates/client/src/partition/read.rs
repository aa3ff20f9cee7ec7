//! Reads all committed records of a partition whose contents are untrusted, in bounded memory and time.
//!
//! A `read_committed` fetch stops at the first open transaction, which a killed producer leaves behind until
//! its timeout. So the partition is fetched twice with `read_uncommitted`: first for the outcome of each
//! transaction, and then for the records.

use std::ops::Range;
use std::time::Duration;

use ottla_log::compression::CompressionError;
use ottla_log::record_reader::RecordReader;
use ottla_wire::Str;
use ottla_wire::batch::{Batch, BatchError, BatchRecord, batches};
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{FetchRequest, ListOffsetsRequest};
use tokio::time::{Instant, sleep, timeout};

use super::transactions::UncommittedTransactions;
use super::{Leader, Partition, PartitionError, call, check, only_partition};

const READ_TIMEOUT: Duration = Duration::from_mins(1);
/// How long to wait for the markers of open transactions. A commit may have been under way.
const MARKER_WAIT: Duration = Duration::from_secs(3);
const EMPTY_FETCH_BACKOFF: Duration = Duration::from_millis(100);
/// The broker returns a larger first batch anyway, which only the connection's response limit bounds.
const FETCH_BYTES: i32 = 256 << 10;
/// The limit for a decompressed batch.
const MAX_BATCH_BYTES: usize = 8 << 20;
/// After decoding this much, the rest of a response is fetched again, so that other tasks get to run.
const DECODED_BYTES_PER_FETCH: usize = 4 << 20;
/// The cost of decoding an empty record or header, in bytes of a value.
const ENTRY_COST: usize = 32;

const EARLIEST: i64 = -2;
const LATEST: i64 = -1;
/// Matches no replica. Without a rack, the leader may derive one and redirect the fetch to a follower.
const NO_RACK: &str = "(none)";

/// Receives a record's key and value. A tombstone has no value.
pub type RecordVisitor<'a> = dyn FnMut(&[u8], Option<&[u8]>) + 'a;

/// Visits each committed record that has a key, in order, from the log start offset to the current high
/// watermark. A transaction that is still open after 3 s counts as aborted, and hides no later records.
///
/// # Errors
/// A request failed, a batch is corrupt or exceeds 8 MiB when decompressed, or the read took more than a
/// minute. Some records may have been visited.
pub async fn read_committed(
    leader: &mut impl Leader,
    partition: &Partition,
    visit: &mut RecordVisitor<'_>,
) -> Result<(), PartitionError> {
    let read = async {
        let end = list_offset(leader, partition, LATEST).await?;
        let start = list_offset(leader, partition, EARLIEST).await?;
        let uncommitted = find_uncommitted(leader, partition, start..end).await?;
        visit_committed(leader, partition, start..end, &uncommitted, visit).await
    };
    timeout(READ_TIMEOUT, read).await.map_err(|_| PartitionError::TimedOut)?
}

async fn find_uncommitted(
    leader: &mut impl Leader,
    partition: &Partition,
    offsets: Range<i64>,
) -> Result<UncommittedTransactions, PartitionError> {
    let mut uncommitted = UncommittedTransactions::default();
    let mut position = offsets.start;
    let mut reached_end_at = None;

    loop {
        if position >= offsets.end {
            let waited = reached_end_at.get_or_insert_with(Instant::now).elapsed();
            if !uncommitted.has_open() || waited >= MARKER_WAIT {
                return Ok(uncommitted);
            }
        }

        for batch in fetch(leader, partition, position).await? {
            if batch.header.is_control() {
                uncommitted.add_marker(&batch.header, is_commit(&batch)?);
            } else if batch.header.base_offset < offsets.end {
                uncommitted.add_batch(&batch.header)?;
            }
            position = batch.header.next_offset();
        }
    }
}

async fn visit_committed(
    leader: &mut impl Leader,
    partition: &Partition,
    offsets: Range<i64>,
    uncommitted: &UncommittedTransactions,
    visit: &mut RecordVisitor<'_>,
) -> Result<(), PartitionError> {
    let mut position = offsets.start;
    while position < offsets.end {
        let mut decoded_bytes = 0;
        for batch in fetch(leader, partition, position).await? {
            if !batch.header.is_control() && !uncommitted.contains(&batch.header) {
                for_each_record(&batch, |record| {
                    decoded_bytes += decoding_cost(&record);
                    if let Some(key) = record.key.filter(|_| offsets.contains(&record.offset)) {
                        visit(&key, record.value.as_deref());
                    }
                })?;
            }

            position = batch.header.next_offset();
            if position >= offsets.end || decoded_bytes >= DECODED_BYTES_PER_FETCH {
                break;
            }
        }
    }
    Ok(())
}

/// Unlike a fetch, this request fails until a new leader's high watermark has caught up.
async fn list_offset(
    leader: &mut impl Leader,
    partition: &Partition,
    timestamp: i64,
) -> Result<i64, PartitionError> {
    let partitions = vec![ListOffsetsPartition {
        partition_index: partition.index,
        current_leader_epoch: partition.leader_epoch,
        timestamp,
        ..Default::default()
    }];
    let topics = vec![ListOffsetsTopic { name: partition.topic.clone(), partitions, ..Default::default() }];
    let response = call(leader, &ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }).await?;

    let result = only_partition(response.topics.into_iter().flat_map(|topic| topic.partitions))?;
    check(result.error_code)?;
    Ok(result.offset)
}

/// The next complete batches from `offset` on. If there are none yet, it returns after a pause.
async fn fetch(
    leader: &mut impl Leader,
    partition: &Partition,
    offset: i64,
) -> Result<Vec<Batch>, PartitionError> {
    let response = call(leader, &fetch_request(partition, offset)).await?;
    check(response.error_code)?;
    let data = only_partition(response.responses.into_iter().flat_map(|topic| topic.partitions))?;
    check(data.error_code)?;
    let bytes = data.records.unwrap_or_default().read().map_err(|error| corrupt(offset, &error))?;

    let mut fetched = Vec::new();
    let mut position = offset;
    for batch in batches(&bytes).take_while(|batch| !matches!(batch, Err(BatchError::Truncated { .. }))) {
        let batch = batch.map_err(|error| corrupt(position, &error))?;
        batch.verify_crc().map_err(|error| corrupt(position, &error))?;
        if batch.header.next_offset() > position {
            position = batch.header.next_offset();
            fetched.push(batch);
        }
    }

    if fetched.is_empty() {
        sleep(EMPTY_FETCH_BACKOFF).await;
    }
    Ok(fetched)
}

/// The request does not wait for records, because others may share the connection.
fn fetch_request(partition: &Partition, offset: i64) -> FetchRequest {
    let partitions = vec![FetchPartition {
        partition: partition.index,
        current_leader_epoch: partition.leader_epoch,
        fetch_offset: offset,
        partition_max_bytes: FETCH_BYTES,
        ..Default::default()
    }];
    let topic = FetchTopic {
        topic: partition.topic.clone(),
        topic_id: partition.topic_id,
        partitions,
        ..Default::default()
    };
    FetchRequest {
        max_bytes: FETCH_BYTES,
        rack_id: Str::from_static(NO_RACK),
        topics: vec![topic],
        ..Default::default()
    }
}

/// Compaction empties a marker only after its transaction's records.
fn is_commit(marker: &Batch) -> Result<bool, PartitionError> {
    let mut is_commit = false;
    for_each_record(marker, |record| is_commit = record.marker_commits() == Some(true))?;
    Ok(is_commit)
}

/// Holds one record in memory at a time.
fn for_each_record(batch: &Batch, mut visit: impl FnMut(BatchRecord)) -> Result<(), PartitionError> {
    // Compaction leaves empty batches, which have no body to decompress.
    if batch.header.record_count == 0 {
        return Ok(());
    }

    let offset = batch.header.base_offset;
    let failed = |error: CompressionError| match error {
        CompressionError::TooLarge(_) | CompressionError::NeedsMemory(_) => PartitionError::TooLarge(offset),
        other => corrupt(offset, &other),
    };

    let mut reader = RecordReader::new(batch, MAX_BATCH_BYTES).map_err(failed)?;
    while reader.advance().map_err(failed)?.is_some() {
        visit(reader.read(MAX_BATCH_BYTES).map_err(failed)?.ok_or(PartitionError::TooLarge(offset))?);
    }
    Ok(())
}

fn decoding_cost(record: &BatchRecord) -> usize {
    let len = |field: &Option<bytes::Bytes>| field.as_ref().map_or(0, bytes::Bytes::len);
    let headers = record.headers.iter().map(|(name, value)| ENTRY_COST + name.len() + len(value));
    ENTRY_COST + len(&record.key) + len(&record.value) + headers.sum::<usize>()
}

fn corrupt(offset: i64, error: &dyn std::error::Error) -> PartitionError {
    PartitionError::Corrupt { offset, reason: error.to_string() }
}
