//! Linearizable metadata reads, like Raft's ReadIndex: the active controller reports its log end offset, and
//! a majority of the voters confirms that no later epoch has begun. This also works with Apache Kafka's
//! controllers.

use std::sync::Arc;
use std::time::Duration;

use futures::StreamExt as _;
use futures::stream::FuturesUnordered;
use ottla_client::{ConnectionOptions, address};
use ottla_controller::{ControllerChannel, ControllerHandle};
use ottla_quorum::{METADATA_TOPIC, METADATA_TOPIC_ID, MetadataImage};
use ottla_security::connect_to_node;
use ottla_wire::messages::describe_quorum_request::{PartitionData, TopicData};
use ottla_wire::messages::describe_quorum_response::Node;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::{DescribeQuorumRequest, DescribeQuorumResponse, FetchRequest};
use ottla_wire::{ErrorCode, Str};
use tokio::sync::Mutex;
use tokio::time::{Instant, timeout};

use crate::config::{Config, ListenerName};

/// The timeout of a read that clients wait for. It must end before its callers give up, or each of them would
/// cancel the shared read.
const REQUEST_READ_TIMEOUT: Duration = Duration::from_secs(1);
/// The timeout of any other read. While the metadata changes, a read waits for several syncs of its log.
const BACKGROUND_READ_TIMEOUT: Duration = Duration::from_secs(10);

/// A linearizable read of the metadata.
pub trait ReadMetadata: Send + Sync {
    /// An image with everything that was committed before this call; `None` if that cannot be proven now.
    fn read(&self) -> impl Future<Output = Option<Arc<MetadataImage>>> + Send;
}

/// Runs one linearizable read at a time. Concurrent callers share the result of the next read.
pub struct FreshMetadata {
    controller: ControllerHandle,
    listener: Option<ListenerName>,
    options: ConnectionOptions,
    last: Mutex<LastRead>,
}

struct LastRead {
    channel: ControllerChannel,
    began: Instant,
    succeeded: bool,
}

impl ReadMetadata for FreshMetadata {
    async fn read(&self) -> Option<Arc<MetadataImage>> {
        let called_at = Instant::now();
        let mut last = self.last.lock().await;
        if last.began <= called_at {
            let began = Instant::now();
            let read = timeout(self.options.timeout, self.catch_up(&mut last.channel));
            last.succeeded = tokio::select! {
                result = read => result == Ok(Some(())),
                () = self.wait_for_election() => false,
            };
            last.began = began;
        }
        last.succeeded.then(|| self.controller.image())
    }
}

impl FreshMetadata {
    /// Creates a reader with dedicated connections, whose reads fail quickly.
    pub fn new(controller: ControllerHandle, config: &Config) -> Self {
        Self::with_timeout(controller, config, REQUEST_READ_TIMEOUT)
    }

    /// Creates a reader with dedicated connections, whose reads wait for slow disks.
    pub fn for_background_tasks(controller: ControllerHandle, config: &Config) -> Self {
        Self::with_timeout(controller, config, BACKGROUND_READ_TIMEOUT)
    }

    fn with_timeout(controller: ControllerHandle, config: &Config, timeout: Duration) -> Self {
        let client_id = Str::from(format!("broker-{}-read-index", config.node_id));
        let channel = ControllerChannel::new(controller.clone(), client_id.clone(), timeout);
        let security = controller.links().to_controllers();
        Self {
            controller,
            listener: config.controller_listener_names.first().cloned(),
            options: ConnectionOptions { client_id, timeout, max_response_bytes: 1 << 20, security },
            last: Mutex::new(LastRead { channel, began: Instant::now(), succeeded: false }),
        }
    }

    /// The last offset in the active controller's log. No majority confirms it, so it only covers the effects
    /// of this broker's own requests, which went to that controller or an earlier one.
    pub async fn last_offset(&self) -> Option<i64> {
        let mut last = self.last.lock().await;
        let response = timeout(self.options.timeout, self.describe(&mut last.channel)).await.ok()??;
        if response.error_code == ErrorCode::ClusterAuthorizationFailed.code() {
            // Kafka's brokers need no Describe permission, and a retry would never succeed.
            return Some(self.controller.image().offset());
        }

        let quorum = response.topics.first()?.partitions.first().filter(|row| row.error_code == 0)?;
        let leader = quorum.current_voters.iter().find(|voter| voter.replica_id == quorum.leader_id)?;
        (leader.log_end_offset > 0).then(|| leader.log_end_offset - 1)
    }

    async fn catch_up(&self, channel: &mut ControllerChannel) -> Option<()> {
        let description = self.describe(channel).await?;
        let quorum = description.topics.first()?.partitions.first().filter(|row| row.error_code == 0)?;
        let voter = |id| quorum.current_voters.iter().find(|voter| voter.replica_id == id);
        // Use the log end offset, because a new leader's high watermark may be behind the previous leader's.
        let end = Some(voter(quorum.leader_id)?.log_end_offset).filter(|end| *end > 0)?;

        let others = description
            .nodes
            .iter()
            .filter(|node| node.node_id != quorum.leader_id && voter(node.node_id).is_some());
        let mut responses = FuturesUnordered::new();
        for node in others {
            responses.push(self.is_in_epoch(node, quorum.leader_epoch));
        }

        let mut confirmed = 1;
        while confirmed * 2 <= quorum.current_voters.len() {
            confirmed += usize::from(responses.next().await? == Some(true));
        }

        self.controller.image_changes().wait_for(|image| image.offset() + 1 >= end).await.ok().map(drop)
    }

    /// Waits for a later quorum epoch. The previous leader's log end may then never be committed.
    async fn wait_for_election(&self) {
        let mut leadership = self.controller.watch_leadership();
        let epoch = leadership.borrow().epoch;
        // An error means that this node is stopping, which also ends the read.
        let _ = leadership.wait_for(|current| current.epoch > epoch).await;
    }

    async fn describe(&self, channel: &mut ControllerChannel) -> Option<DescribeQuorumResponse> {
        let topic_name = METADATA_TOPIC.into();
        let partitions = vec![PartitionData::default()];
        let topics = vec![TopicData { topic_name, partitions, ..Default::default() }];
        let request = DescribeQuorumRequest { topics, ..Default::default() };
        if self.controller.is_active() {
            Some(self.controller.describe_quorum(request).await)
        } else {
            channel.call_remote(|_| request).await.ok()
        }
    }

    /// Checks a voter's epoch with a Fetch request for `epoch + 1`. A voter rejects an unknown epoch without
    /// side effects, and returns its current epoch.
    async fn is_in_epoch(&self, voter: &Node, epoch: i32) -> Option<bool> {
        let endpoint = voter
            .listeners
            .iter()
            .find(|listener| Some(ListenerName::new(&listener.name)) == self.listener)?;
        let current_leader_epoch = epoch.checked_add(1)?;
        let partitions =
            vec![FetchPartition { current_leader_epoch, last_fetched_epoch: 0, ..Default::default() }];
        let topic = FetchTopic { topic_id: METADATA_TOPIC_ID, partitions, ..Default::default() };
        let cluster_id = Some(self.controller.image().cluster_id.clone());
        let request = FetchRequest { cluster_id, topics: vec![topic], ..Default::default() };

        let connection = connect_to_node(&address(&endpoint.host, endpoint.port), self.options.clone()).await;
        let response = connection.ok()?.send(&request).await.ok()?;
        let row = response.responses.first()?.partitions.first()?;
        Some(
            row.error_code == ErrorCode::UnknownLeaderEpoch.code()
                && row.current_leader.leader_epoch == epoch,
        )
    }
}
