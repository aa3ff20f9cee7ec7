//! The production [`Environment`]. It calls all brokers, including this one, on the inter-broker listener.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_common::peer::{Connect, Peer as _};
use ottla_common::{clock, random_uuid};
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_quorum::MetadataImage;
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::offset_for_leader_epoch_request::{OffsetForLeaderPartition, OffsetForLeaderTopic};
use ottla_wire::messages::produce_request::{PartitionProduceData, TopicProduceData};
use ottla_wire::messages::{ListOffsetsRequest, OffsetForLeaderEpochRequest, ProduceRequest};
use ottla_wire::{Request, Uuid};
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::Semaphore;
use tokio::time::{Instant, sleep, timeout};

use super::state::{Position, StateView};
use super::{Environment, StatePartition, TaskError, TaskFuture};
use crate::cluster_client::inter_broker_sender::response_error;
use crate::cluster_client::{ClusterClients, ReadMetadata as _};
use crate::partition::{BlockingWork, TopicPartition};
use crate::replication::Connections;

/// The timeout for retrying a request to an internal topic, and for consuming its records afterward.
const INTERNAL_TOPIC_TIMEOUT: Duration = Duration::from_secs(30);
const RETRY_BACKOFF: Duration = Duration::from_millis(200);
/// The `timeout_ms` of requests to a leader.
const TIMEOUT_MS: i32 = 10_000;
/// The limit of in-flight requests, excluding the fetches of the internal topics.
const MAX_IN_FLIGHT: usize = 16;
const LATEST: i64 = -1;

pub(super) struct ClusterEnvironment {
    pub(super) clients: ClusterClients,
    pub(super) state: Arc<StateView>,
    node_id: i32,
    runtime: Handle,
    idle_connections: Mutex<BTreeMap<i32, <Connections as Connect>::Peer>>,
    in_flight: Semaphore,
}

/// The ID of an internal topic, and the ID and the epoch of the partition's leader.
pub(super) fn find_topic_and_leader(
    image: &MetadataImage,
    state_partition: StatePartition,
) -> Result<(Uuid, (i32, i32)), TaskError> {
    let name = state_partition.name();
    let state = image.partition(&name.topic, name.partition).filter(|state| state.leader >= 0);
    let topic_and_state = image.topics.by_name(&name.topic).zip(state);
    let (topic, state) = topic_and_state
        .ok_or_else(|| TaskError::Unavailable(format!("{name} does not exist or has no leader")))?;
    Ok((topic.id, (state.leader, state.leader_epoch)))
}

/// The value of a partition's entry in a response, unless the entry is missing or has an error code.
pub(super) fn row_result<T>(name: &TopicPartition, node: i32, row: Option<(i16, T)>) -> Result<T, TaskError> {
    match row {
        Some((0, value)) => Ok(value),
        row => {
            let error = response_error(row.as_ref().map(|(code, _)| code));
            Err(TaskError::Unavailable(format!("broker {node} rejected a request for {name}: {error}")))
        }
    }
}

impl ClusterEnvironment {
    pub(super) fn new(node_id: i32, clients: ClusterClients, runtime: Handle) -> Self {
        let (state, idle_connections) = Default::default();
        Self { clients, state, node_id, runtime, idle_connections, in_flight: Semaphore::new(MAX_IN_FLIGHT) }
    }

    async fn call<R: Request + Send>(&self, node: i32, request: R) -> Result<R::Response, TaskError> {
        let _permit = self.in_flight.acquire().await;
        let mut peer =
            self.idle_connections.lock().remove(&node).unwrap_or_else(|| self.clients.connections.peer(node));
        let response = peer.call(|_| request).await;
        self.idle_connections.lock().insert(node, peer);
        response.map_err(|error| TaskError::Unavailable(format!("cannot reach broker {node}: {error}")))
    }

    pub(super) async fn offset(
        &self,
        (leader, current_leader_epoch): (i32, i32),
        name: TopicPartition,
        timestamp: i64,
    ) -> Result<Offset, TaskError> {
        let partition_index = name.partition;
        let partitions = vec![ListOffsetsPartition {
            partition_index,
            current_leader_epoch,
            timestamp,
            ..Default::default()
        }];
        let topics = vec![ListOffsetsTopic { name: name.topic.clone(), partitions, ..Default::default() }];
        let request = ListOffsetsRequest {
            replica_id: self.node_id,
            topics,
            timeout_ms: TIMEOUT_MS,
            ..Default::default()
        };

        let response = self.call(leader, request).await?;
        let row = response.topics.first().and_then(|topic| topic.partitions.first());
        row_result(&name, leader, row.map(|row| (row.error_code, Offset(row.offset))))
    }

    /// Returns a position within the batch, which is consumed as a whole.
    async fn produce(&self, state_partition: StatePartition, batch: Bytes) -> Result<Position, TaskError> {
        let (topic_id, (leader, _)) =
            find_topic_and_leader(&self.clients.controller.image(), state_partition)?;
        let name = state_partition.name();
        let partition_data = vec![PartitionProduceData {
            index: name.partition,
            records: Some(batch.into()),
            ..Default::default()
        }];
        let topic_data = vec![TopicProduceData {
            name: name.topic.clone(),
            topic_id,
            partition_data,
            ..Default::default()
        }];
        let request = ProduceRequest { acks: -1, timeout_ms: TIMEOUT_MS, topic_data, ..Default::default() };

        let response = self.call(leader, request).await?;
        let row = response.responses.first().and_then(|topic| topic.partition_responses.first());
        row_result(
            &name,
            leader,
            row.map(|row| (row.error_code, (topic_id, Offset(row.base_offset).plus(1)))),
        )
    }

    /// The log end offset, because a new leader's high watermark can lag behind what is committed.
    async fn committed_end(&self, state_partition: StatePartition) -> Result<Position, TaskError> {
        let (topic_id, leader) = find_topic_and_leader(&*self.fresh_image().await?, state_partition)?;
        Ok((topic_id, self.offset(leader, state_partition.name(), LATEST).await?))
    }

    /// Gets a position from `attempt`, and waits until this broker has consumed up to there.
    async fn retry_and_consume<F>(
        &self,
        state_partition: StatePartition,
        attempt: impl Fn() -> F,
    ) -> Result<(), TaskError>
    where
        F: Future<Output = Result<Position, TaskError>>,
    {
        let began = Instant::now();
        let position = loop {
            match attempt().await {
                Err(_) if began.elapsed() < INTERNAL_TOPIC_TIMEOUT => sleep(RETRY_BACKOFF).await,
                position => break position?,
            }
        };
        let timeout_error =
            |_| TaskError::Unavailable(format!("this broker is still loading {}", state_partition.name()));
        timeout(INTERNAL_TOPIC_TIMEOUT, self.state.wait_for_position(state_partition, position))
            .await
            .map_err(timeout_error)
    }
}

impl Environment for ClusterEnvironment {
    fn now(&self) -> TimestampMs {
        clock::now()
    }

    fn new_id(&self) -> Result<Uuid, TaskError> {
        random_uuid().map_err(|error| TaskError::Unavailable(format!("cannot generate a random ID: {error}")))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.runtime.spawn(task);
    }

    fn spawn_blocking(&self, work: BlockingWork) {
        self.runtime.spawn_blocking(work);
    }

    fn image(&self) -> Arc<MetadataImage> {
        self.clients.controller.image()
    }

    fn fresh_image(&self) -> TaskFuture<'_, Arc<MetadataImage>> {
        let unavailable = || TaskError::Unavailable("the controller quorum is not available".into());
        Box::pin(async move { self.clients.metadata_reader.read().await.ok_or_else(unavailable) })
    }

    fn append(&self, state_partition: StatePartition, batch: Bytes) -> TaskFuture<'_, ()> {
        Box::pin(
            self.retry_and_consume(state_partition, move || self.produce(state_partition, batch.clone())),
        )
    }

    fn catch_up(&self, state_partition: StatePartition) -> TaskFuture<'_, ()> {
        Box::pin(self.retry_and_consume(state_partition, move || self.committed_end(state_partition)))
    }

    fn list_offset(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        timestamp: i64,
    ) -> TaskFuture<'_, Offset> {
        Box::pin(self.offset(leader, name, timestamp))
    }

    fn epoch_end(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        epoch: LeaderEpoch,
    ) -> TaskFuture<'_, Option<Offset>> {
        let partition = name.partition;
        let current_leader_epoch = leader.1;
        let partitions = vec![OffsetForLeaderPartition {
            partition,
            current_leader_epoch,
            leader_epoch: epoch.0,
            ..Default::default()
        }];
        let topics =
            vec![OffsetForLeaderTopic { topic: name.topic.clone(), partitions, ..Default::default() }];
        let request = OffsetForLeaderEpochRequest { replica_id: self.node_id, topics, ..Default::default() };

        Box::pin(async move {
            let response = self.call(leader.0, request).await?;
            let row = response.topics.first().and_then(|topic| topic.partitions.first());
            let row = row_result(&name, leader.0, row.map(|row| (row.error_code, row)))?;
            Ok((row.leader_epoch == epoch.0).then_some(Offset(row.end_offset)))
        })
    }
}
