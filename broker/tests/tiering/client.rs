//! Request helpers for the tiered storage tests. A record's value and timestamp are derived from its offset.

use std::ops::Range;

use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{DeleteTopicsRequest, FetchRequest, ListOffsetsRequest, ProduceRequest};

use super::*;
use crate::common::{fetch_request, only_partition, produce_request};

pub const EARLIEST: i64 = -2;
pub const EARLIEST_LOCAL: i64 = -4;
pub const LATEST_TIERED: i64 = -5;
pub const EARLIEST_PENDING_UPLOAD: i64 = -6;

/// The length of a [`numbered_batch`].
pub const BATCH_BYTES: f64 = 670.0;

pub fn timestamp(offset: i64) -> i64 {
    1_000_000 + 10 * offset
}

pub fn expected_records(offsets: Range<i64>) -> Vec<(i64, String)> {
    offsets.map(|offset| (offset, value(offset))).collect()
}

pub fn numbered_batch(mut batch: BatchBuilder, offset: i64) -> Bytes {
    batch.push(Record {
        timestamp: timestamp(offset),
        value: Some(value(offset).into()),
        ..Default::default()
    });
    batch.build()
}

fn value(offset: i64) -> String {
    format!("{offset:0600}")
}

pub fn list_request(topic: &str, partition_index: i32, timestamp: i64) -> ListOffsetsRequest {
    let partitions = vec![ListOffsetsPartition { partition_index, timestamp, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: topic.into(), partitions, ..Default::default() }];
    ListOffsetsRequest { replica_id: -1, topics, ..Default::default() }
}

/// Fetches from these topics, partitions and offsets.
pub fn fetch_many<'a>(positions: impl IntoIterator<Item = (&'a str, i32, i64)>) -> FetchRequest {
    let topics = positions.into_iter().flat_map(|(topic, index, at)| fetch_request(topic, index, at).topics);
    FetchRequest { topics: topics.collect(), ..fetch_request("", 0, 0) }
}

impl Client {
    pub(super) async fn append(&mut self, topic: &str, partition: i32, offsets: Range<i64>) {
        for offset in offsets {
            let request = produce_request(topic, partition, numbered_batch(BatchBuilder::new(0), offset), -1);
            let row = only_partition(self.call(&ProduceRequest { timeout_ms: 20_000, ..request }, 9).await);
            assert_eq!((row.error_code, row.base_offset), (0, offset));
        }
    }

    /// The result of ListOffsets, in a version that has all special timestamps.
    pub(super) async fn offset(
        &mut self,
        topic: &str,
        partition: i32,
        target_timestamp: i64,
    ) -> Result<i64, ErrorCode> {
        let row = self
            .call(&list_request(topic, partition, target_timestamp), 11)
            .await
            .topics
            .remove(0)
            .partitions
            .remove(0);
        if row.error_code == 0 { Ok(row.offset) } else { Err(row.error_code.try_into().unwrap()) }
    }

    pub(super) async fn until_offset(&mut self, topic: &str, partition: i32, at: i64, offset: i64) {
        let what = format!("the offset of {topic}-{partition} for timestamp {at}");
        until_eq(&what, Ok(offset), async || self.offset(topic, partition, at).await).await;
    }

    pub(super) async fn fetch_partitions(&mut self, request: &FetchRequest) -> Vec<PartitionData> {
        let response = self.call(request, 12).await;
        assert_eq!(response.error_code, 0);
        response.responses.into_iter().flat_map(|topic| topic.partitions).collect()
    }

    /// Repeats a fetch of one partition while the metadata or the records are loading.
    pub(super) async fn next_records(&mut self, request: &FetchRequest) -> PartitionData {
        let began = Instant::now();
        loop {
            let row = self.fetch_partitions(request).await.remove(0);
            if row.records.as_ref().is_some_and(|records| !records.is_empty()) {
                return row;
            }

            let is_loading = [0, ErrorCode::ReplicaNotAvailable.code()].contains(&row.error_code);
            assert!(is_loading && began.elapsed() < TEST_TIMEOUT, "{row:?}");
        }
    }

    /// Reads these records of `t-0`, which must end at a segment's end.
    pub(super) async fn assert_reads(&mut self, offsets: Range<i64>) {
        let mut fetched_values = Vec::new();
        let mut next = offsets.start;
        while next < offsets.end {
            fetched_values.extend(values(&self.next_records(&fetch_request("t", 0, next)).await));
            let last = fetched_values.last().unwrap().0;
            assert!(last >= next, "a fetch of offset {next} ended at {last}");
            next = last + 1;
        }

        assert_eq!(fetched_values, expected_records(offsets));
    }

    pub(super) async fn delete_topic(&mut self, name: &str) {
        let request =
            DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 20_000, ..Default::default() };
        assert_eq!(self.call(&request, 5).await.responses[0].error_code, 0);
    }
}
