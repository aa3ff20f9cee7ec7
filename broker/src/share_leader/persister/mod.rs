//! Sends state requests to a key's share coordinator, local or remote, and retries if the coordinator moves.
//!
//! A retry does not wait for the attempt that it replaces, so that attempt may be handled later. Epochs make
//! late reads and writes harmless while the group exists. But a deletion carries no epoch and erases the
//! stored epochs, and consecutive offset resets can have the same epoch. So initializations and deletions of
//! a key are serialized: the next starts only when every attempt of the previous one has a response or has
//! lost its connection.

use std::collections::{BTreeMap, HashMap};
use std::sync::Arc;

use futures::future::join_all;
use ottla_common::peer::Connect;
use ottla_controller::ControllerChannel;
use ottla_coordinators::group::modern::{Partitions, TopicPartition};
use ottla_coordinators::group::share::ShareInitialization;
use ottla_coordinators::placement::{SHARE_STATE_TOPIC, partition_of};
use ottla_coordinators::share_state::{SharePartitionKey, ShareState, ShareStateUpdate, state_batches};
use ottla_quorum::MetadataImage;
use ottla_wire::messages::{
    DeleteShareGroupStateRequest as Delete, InitializeShareGroupStateRequest as Initialize,
    ReadShareGroupStateRequest as Read, ReadShareGroupStateSummaryRequest as Summary,
    WriteShareGroupStateRequest as Write, write_share_group_state_request,
};
use ottla_wire::{ApiKey, ErrorCode, Request, Str, Uuid};
use tokio::sync::OnceCell;

use super::key_locks::{KeyGuard, KeyLocks};
use super::requests::{RequestRow, ResponseRow, StateRequest, execute_locally};
use super::retry_with_backoff;
use crate::cluster_client::inter_broker_sender::{
    BatchedRequest, Images, InterBrokerSender, leader, response_error, wait_for_image,
};
use crate::config::Config;
use crate::coordinator::{Coordinator, create_internal_topic};
use crate::replication::Connections;

/// The client for share coordinators.
pub struct Persister<C: Connect = Connections> {
    /// This broker's own coordinator.
    pub coordinator: Arc<Coordinator<ShareState>>,
    config: Arc<Config>,
    images: Images,
    /// Locked while the state topic is being created, so that only one caller tries.
    channel: tokio::sync::Mutex<ControllerChannel>,
    senders: Senders<C>,
    locks: KeyLocks,
}

/// Batches the requests of one type to other brokers.
pub struct StateSender<R: StateRequest, C: Connect>(Arc<InterBrokerSender<Row<R>, C>>);

/// One sender per request type.
pub struct Senders<C: Connect> {
    pub(super) initializations: StateSender<Initialize, C>,
    pub(super) reads: StateSender<Read, C>,
    pub(super) writes: StateSender<Write, C>,
    pub(super) deletions: StateSender<Delete, C>,
    pub(super) summaries: StateSender<Summary, C>,
}

impl<C: Connect + Clone> Persister<C> {
    pub(crate) fn new(
        config: Arc<Config>,
        images: Images,
        channel: ControllerChannel,
        connections: &C,
        coordinator: Arc<Coordinator<ShareState>>,
    ) -> Self {
        fn sender<R: StateRequest, C: Connect + Clone>(connections: &C) -> StateSender<R, C> {
            StateSender(InterBrokerSender::new(connections.clone()))
        }

        let senders = Senders {
            initializations: sender(connections),
            reads: sender(connections),
            writes: sender(connections),
            deletions: sender(connections),
            summaries: sender(connections),
        };
        Self { coordinator, config, images, channel: channel.into(), senders, locks: KeyLocks::default() }
    }

    /// Initializes or resets the state of a group's share partitions.
    pub async fn initialize(
        &self,
        group: &Str,
        request: &ShareInitialization,
    ) -> BTreeMap<TopicPartition, Result<(), ErrorCode>> {
        let state_epoch = request.state_epoch;
        let row = |((topic_id, partition), start_offset)| {
            (
                topic_id,
                RequestRow::<Initialize> { partition, state_epoch, start_offset, ..Default::default() },
            )
        };
        self.send_all::<Initialize, _>(group, request.start_offsets.clone().into_iter().map(row), drop).await
    }

    /// Deletes a group's states.
    pub async fn delete(
        &self,
        group: &Str,
        partitions: &Partitions,
    ) -> BTreeMap<TopicPartition, Result<(), ErrorCode>> {
        let row =
            |&(topic_id, partition): &_| (topic_id, RequestRow::<Delete> { partition, ..Default::default() });
        self.send_all::<Delete, _>(group, partitions.iter().map(row).collect::<Vec<_>>(), drop).await
    }

    /// Reads a group's progress in these partitions.
    pub async fn summaries(
        &self,
        group: &Str,
        partitions: &Partitions,
    ) -> BTreeMap<TopicPartition, Result<ResponseRow<Summary>, ErrorCode>> {
        let row = |&(topic_id, partition): &_| {
            (topic_id, RequestRow::<Summary> { partition, ..Default::default() })
        };
        self.send_all::<Summary, _>(group, partitions.iter().map(row).collect::<Vec<_>>(), |summary| summary)
            .await
    }

    pub(crate) async fn read(
        &self,
        key: &SharePartitionKey,
        leader_epoch: i32,
    ) -> Result<ResponseRow<Read>, ErrorCode> {
        self.send::<Read>(
            key,
            RequestRow::<Read> { partition: key.partition, leader_epoch, ..Default::default() },
        )
        .await
    }

    pub(crate) async fn write(
        &self,
        key: &SharePartitionKey,
        (leader_epoch, state_epoch): (i32, i32),
        update: &ShareStateUpdate,
    ) -> Result<(), ErrorCode> {
        let row = RequestRow::<Write> {
            partition: key.partition,
            state_epoch,
            leader_epoch,
            start_offset: update.start,
            delivery_complete_count: update.completed,
            state_batches: state_batches!(update.delivery_states => write_share_group_state_request::StateBatch),
            ..Default::default()
        };
        self.send::<Write>(key, row).await.map(drop)
    }

    async fn send_all<R: StateRequest, T>(
        &self,
        group: &Str,
        rows: impl IntoIterator<Item = (Uuid, R::RequestRow)>,
        convert: fn(R::ResponseRow) -> T,
    ) -> BTreeMap<TopicPartition, Result<T, ErrorCode>> {
        let send = |(topic_id, data): (Uuid, R::RequestRow)| async move {
            let key = SharePartitionKey { group: group.clone(), topic_id, partition: R::partition(&data) };
            ((topic_id, key.partition), self.send::<R>(&key, data).await.map(convert))
        };
        let pending: Vec<_> = rows.into_iter().map(send).collect();
        join_all(pending).await.into_iter().collect()
    }

    /// Sends one row, with retries. Fails with COORDINATOR_NOT_AVAILABLE if the retries time out.
    async fn send<R: StateRequest>(
        &self,
        key: &SharePartitionKey,
        data: R::RequestRow,
    ) -> Result<R::ResponseRow, ErrorCode> {
        let is_retriable = |error| match error {
            // The coordinator's metadata may be behind.
            ErrorCode::UnknownTopicOrPartition => self
                .images
                .borrow()
                .topics
                .by_id(&key.topic_id)
                .is_some_and(|topic| topic.partitions.contains_key(&key.partition)),
            ErrorCode::FencedLeaderEpoch => false,
            other => other.is_retriable(),
        };

        let guard = &OnceCell::new();
        let data = &data;
        let attempt = move || async move {
            let guard = guard.get_or_init(|| self.lock::<R>(key)).await.clone();
            self.send_once(Row::<R> { key: key.clone(), data: data.clone(), _guard: guard }).await
        };

        let outcome = retry_with_backoff(attempt, is_retriable).await;
        outcome.map_err(|error| if is_retriable(error) { ErrorCode::CoordinatorNotAvailable } else { error })
    }

    /// Locks the key if the request replaces or deletes its state.
    async fn lock<R: StateRequest>(&self, key: &SharePartitionKey) -> Option<Arc<KeyGuard>> {
        if !matches!(R::KEY, ApiKey::InitializeShareGroupState | ApiKey::DeleteShareGroupState) {
            return None;
        }
        Some(Arc::new(Box::pin(self.locks.lock(key)).await))
    }

    async fn send_once<R: StateRequest>(&self, row: Row<R>) -> Result<R::ResponseRow, ErrorCode> {
        let coordinator_key = row.key.to_string();
        let coordinator_id = coordinator(&self.images.borrow(), &coordinator_key);
        match coordinator_id {
            Some(node) if node == self.config.node_id => {
                execute_locally::<R>(&self.coordinator, row.key, row.data).await
            }
            Some(node) => Box::pin(self.send_remote::<R>(node, &coordinator_key, row)).await,
            None => Box::pin(self.create_topic()).await.and(Err(ErrorCode::CoordinatorNotAvailable)),
        }
    }

    async fn send_remote<R: StateRequest>(
        &self,
        node: i32,
        coordinator_key: &str,
        row: Row<R>,
    ) -> Result<R::ResponseRow, ErrorCode> {
        tokio::select! {
            biased;
            result = R::sender(&self.senders).0.send(node, row) => result.unwrap_or(Err(ErrorCode::NetworkException)),
            () = wait_for_image(&self.images, |image| coordinator(image, coordinator_key) != Some(node)) => Err(ErrorCode::NotCoordinator),
        }
    }

    async fn create_topic(&self) -> Result<(), ErrorCode> {
        let is_missing = self.images.borrow().topics.by_name(SHARE_STATE_TOPIC).is_none();
        let Some(channel) = self.channel.try_lock().ok().filter(|_| is_missing) else { return Ok(()) };

        let created = create_internal_topic(SHARE_STATE_TOPIC, &self.config, channel.clone()).await;
        created.map_err(|_| ErrorCode::CoordinatorNotAvailable)
    }
}

fn coordinator(image: &MetadataImage, key: &str) -> Option<i32> {
    let count = i32::try_from(image.topics.by_name(SHARE_STATE_TOPIC)?.partitions.len()).ok()?;
    leader(image, SHARE_STATE_TOPIC, partition_of(key, count)?)
}

/// A queued or in-flight request row.
struct Row<R: StateRequest> {
    key: SharePartitionKey,
    data: R::RequestRow,
    /// The sender keeps a row until its request has ended, even if the caller has stopped waiting.
    _guard: Option<Arc<KeyGuard>>,
}

impl<R: StateRequest> BatchedRequest for Row<R> {
    type Request = R;
    type Key = TopicPartition;
    type Output = Result<R::ResponseRow, ErrorCode>;
    const IN_FLIGHT: usize = 4;

    fn key(&self) -> TopicPartition {
        (self.key.topic_id, self.key.partition)
    }

    fn can_batch_with(&self, other: &Self) -> bool {
        self.key.group == other.key.group
    }

    fn request(rows: &[Self]) -> R {
        let mut topics = BTreeMap::<Uuid, Vec<_>>::new();
        for row in rows.iter() {
            topics.entry(row.key.topic_id).or_default().push(row.data.clone());
        }
        R::new(
            rows.first().map(|row| row.key.group.clone()).unwrap_or_default(),
            topics.into_iter().collect(),
        )
    }

    fn results(rows: &[Self], response: &<R as Request>::Response) -> Vec<Self::Output> {
        let response_rows: HashMap<_, _> =
            R::rows_of(response).into_iter().map(|(partition, code, row)| (partition, (code, row))).collect();
        let result_for = |row: &Self| match response_rows.get(&row.key()) {
            Some((0, row)) => Ok((*row).clone()),
            other => Err(response_error(other.map(|(code, _)| code))),
        };
        rows.iter().map(result_for).collect()
    }
}

#[cfg(test)]
mod tests;
