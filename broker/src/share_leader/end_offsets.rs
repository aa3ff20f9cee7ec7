//! Gets the end offsets of partitions from their leaders, to compute a share group's lag.

use std::collections::{BTreeMap, HashMap};

use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::{ErrorCode, Str};

use super::{RETRY_TIMEOUT, SharePartitionManager};
use crate::cluster_client::inter_broker_sender::{BatchedRequest, leader, response_error};

/// The ListOffsets timestamp for the latest offset, and the replica ID that consumers send.
const LATEST: i64 = -1;
const CONSUMER: i32 = -1;

impl SharePartitionManager {
    /// The high watermark of a partition.
    ///
    /// # Errors
    /// The partition has no leader, or the request to the leader failed.
    pub async fn end_offset(&self, topic: &Str, partition: i32) -> Result<i64, ErrorCode> {
        let node = leader(&self.image(), topic, partition).ok_or(ErrorCode::LeaderNotAvailable)?;
        if node == self.config.node_id {
            let local = self.partitions.find(topic, partition).ok_or(ErrorCode::NotLeaderOrFollower)?;
            return Ok(local.high_watermark().0);
        }

        let response = tokio::time::timeout(
            RETRY_TIMEOUT,
            self.end_offset_sender.send(node, EndOffsetQuery(topic.clone(), partition)),
        );
        response.await.ok().flatten().unwrap_or(Err(ErrorCode::NetworkException))
    }
}

/// A topic and a partition.
pub(super) struct EndOffsetQuery(Str, i32);

impl BatchedRequest for EndOffsetQuery {
    type Request = ListOffsetsRequest;
    type Key = (Str, i32);
    type Output = Result<i64, ErrorCode>;
    const IN_FLIGHT: usize = 1;

    fn key(&self) -> Self::Key {
        (self.0.clone(), self.1)
    }

    fn request(queries: &[Self]) -> ListOffsetsRequest {
        let mut topics = BTreeMap::<_, Vec<_>>::new();
        for (name, partition_index) in queries.iter().map(BatchedRequest::key) {
            let row = ListOffsetsPartition { partition_index, timestamp: LATEST, ..Default::default() };
            topics.entry(name).or_default().push(row);
        }

        let topic = |(name, partitions)| ListOffsetsTopic { name, partitions, ..Default::default() };
        ListOffsetsRequest {
            replica_id: CONSUMER,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        }
    }

    fn results(queries: &[Self], response: &ListOffsetsResponse) -> Vec<Self::Output> {
        let rows = response
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.iter().map(|row| ((&topic.name, row.partition_index), row)));
        let rows: HashMap<_, _> = rows.collect();

        let result_for = |Self(topic, partition): &Self| match rows.get(&(topic, *partition)) {
            Some(row) if row.error_code == 0 => Ok(row.offset),
            other => Err(response_error(other.map(|row| &row.error_code))),
        };
        queries.iter().map(result_for).collect()
    }
}
