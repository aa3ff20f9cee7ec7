//! Creates and consumes the internal topics of tiered storage.

use ottla_common::peer::Peer;
use ottla_log::Offset;
use ottla_tiering::metadata::{self, CLAIMS_TOPIC};
use ottla_wire::messages::create_topics_request::{CreatableTopic, CreatableTopicConfig};
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::{CreateTopicsRequest, FetchRequest};
use ottla_wire::{ErrorCode, Records};

use super::cluster::{ClusterEnvironment, find_topic_and_leader, row_result};
use super::state::Position;
use super::{StatePartition, TaskError, TieredStorage};
use crate::cluster_client::inter_broker_sender::response_error;
use crate::config::RemoteStorageConfig;

/// A new subscription waits for the running fetch, so fetches are short.
const MAX_WAIT_MS: i32 = 500;
const MAX_BYTES: i32 = 1 << 20;
const EARLIEST: i64 = -2;
/// The roll time of topics that are kept at least this long. A short `log.roll.ms` would give them thousands
/// of segments.
const WEEK_MS: i64 = 7 * 24 * 60 * 60 * 1000;

/// A subscribed partition, with its position and its leader's ID and epoch.
pub(super) struct Assignment {
    log: StatePartition,
    position: Position,
    pub(super) leader: (i32, i32),
}

impl ClusterEnvironment {
    /// Creates the topics that are missing. Returns whether both are in this broker's metadata.
    pub(super) async fn ensure_topics(&self, config: &RemoteStorageConfig) -> Result<bool, TaskError> {
        let image = self.clients.controller.image();
        if let Some(count) = image.topics.by_name(metadata::TOPIC).map(|topic| topic.partitions.len())
            && i32::try_from(count) != Ok(config.metadata_partitions)
        {
            return Err(TaskError::Unavailable(format!(
                "{} has {count} partitions, but rlmm.config.remote.log.metadata.topic.num.partitions is {}. \
                 Neither may change once segments are uploaded",
                metadata::TOPIC,
                config.metadata_partitions
            )));
        }

        let topics: Vec<_> =
            topics(config).into_iter().filter(|topic| image.topics.by_name(&topic.name).is_none()).collect();
        if topics.is_empty() {
            return Ok(true);
        }

        let request = CreateTopicsRequest { topics, timeout_ms: 10_000, ..Default::default() };
        let response = self.clients.channel.clone().call(move |_| request).await;
        let rows = response.map_err(|error| TaskError::Unavailable(error.to_string()))?.topics;
        match rows.iter().find(|row| ![0, ErrorCode::TopicAlreadyExists.code()].contains(&row.error_code)) {
            None => Ok(false),
            Some(row) => Err(TaskError::Unavailable(format!(
                "cannot create {}: {}. It needs {} running brokers \
                 (rlmm.config.remote.log.metadata.topic.replication.factor)",
                row.name,
                response_error(Some(&row.error_code)),
                config.metadata_replication_factor
            ))),
        }
    }

    /// The subscribed partitions that have a leader. If the topic ID has changed, the position resets to
    /// offset 0.
    pub(super) fn assignments(&self) -> Vec<Assignment> {
        let positions = self.state.positions();
        let image = self.clients.controller.image();

        let assign = |(log, mut position): (StatePartition, Position)| {
            let (topic_id, leader) = find_topic_and_leader(&image, log).ok()?;
            if position.0 != topic_id {
                self.state.reset(log, position, (topic_id, Offset::ZERO));
                position = (topic_id, Offset::ZERO);
            }
            Some(Assignment { log, position, leader })
        };
        positions.into_iter().filter_map(assign).collect()
    }

    /// Fetches once from the leader of these subscriptions.
    pub(super) async fn consume(
        &self,
        storage: &TieredStorage,
        peer: &mut impl Peer,
        assignments: &[Assignment],
    ) -> Result<(), TaskError> {
        let request = fetch_request(assignments);
        let response = peer.call(|_| request).await.map_err(|error| TaskError::Unavailable(error.0))?;

        let mut result = Ok(());
        for assignment in assignments {
            let topic_id = assignment.position.0;
            let index = assignment.log.name().partition;
            let topics = response.responses.iter().filter(|topic| topic.topic_id == topic_id);
            let row = topics.flat_map(|topic| &topic.partitions).find(|row| row.partition_index == index);
            result = result.and(self.apply(storage, assignment, row).await);
        }
        result
    }

    async fn apply(
        &self,
        storage: &TieredStorage,
        assignment: &Assignment,
        row: Option<&PartitionData>,
    ) -> Result<(), TaskError> {
        let Assignment { log, position, leader } = *assignment;
        if row.is_some_and(|row| row.error_code == ErrorCode::OffsetOutOfRange.code()) {
            let start = self.offset(leader, log.name(), EARLIEST).await?;
            self.state.reset(log, position, (position.0, start));
            return Ok(());
        }

        match row_result(&log.name(), leader.0, row.map(|row| (row.error_code, &row.records)))? {
            Some(Records::Bytes(records)) => storage.consume(log, position, records),
            _ => Ok(()),
        }
    }
}

fn fetch_request(assignments: &[Assignment]) -> FetchRequest {
    let partition = |assignment: &Assignment| FetchPartition {
        partition: assignment.log.name().partition,
        current_leader_epoch: assignment.leader.1,
        fetch_offset: assignment.position.1.0,
        partition_max_bytes: MAX_BYTES,
        ..Default::default()
    };
    let topic = |topic_assignments: &[Assignment]| {
        let topic_id = topic_assignments.first()?.position.0;
        let partitions = topic_assignments.iter().map(partition).collect();
        Some(FetchTopic { topic_id, partitions, ..Default::default() })
    };
    let topics =
        assignments.chunk_by(|one, next| one.position.0 == next.position.0).filter_map(topic).collect();

    FetchRequest {
        max_wait_ms: MAX_WAIT_MS,
        min_bytes: 1,
        max_bytes: MAX_BYTES,
        topics,
        ..Default::default()
    }
}

/// Overrides every broker default that could lose a record, because local segments are deleted based on these
/// topics.
fn topics(config: &RemoteStorageConfig) -> [CreatableTopic; 2] {
    let min_isr = config.metadata_min_isr.to_string();
    let retention_ms = config.metadata_retention_ms.to_string();
    let common = [
        ("cleanup.policy", "delete"),
        ("flush.messages", "1"),
        ("max.message.bytes", "1048588"),
        ("min.insync.replicas", &min_isr),
        ("remote.storage.enable", "false"),
        ("unclean.leader.election.enable", "false"),
    ];

    let week_ms = WEEK_MS.to_string();
    let weekly_roll = ("segment.ms", week_ms.as_str());
    let expires_soon = (0..WEEK_MS).contains(&config.metadata_retention_ms);

    let mut metadata_configs = vec![("retention.ms", retention_ms.as_str()), ("retention.bytes", "-1")];
    metadata_configs.extend((!expires_soon).then_some(weekly_roll));
    let claims_configs =
        [("retention.ms", "-1"), ("retention.bytes", "4194304"), ("segment.bytes", "1048576"), weekly_roll];

    let entry = |(name, value): &(&str, &str)| CreatableTopicConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    let topic = |name: &str, num_partitions, topic_configs: &[(&str, &str)]| CreatableTopic {
        name: name.into(),
        num_partitions,
        replication_factor: config.metadata_replication_factor,
        configs: common.iter().chain(topic_configs).map(entry).collect(),
        ..Default::default()
    };

    [
        topic(metadata::TOPIC, config.metadata_partitions, &metadata_configs),
        topic(CLAIMS_TOPIC, 1, &claims_configs),
    ]
}
