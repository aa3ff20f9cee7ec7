//! Admin requests for a broker's log directories (KIP-113, KIP-827, KIP-1066): their replicas, free space,
//! and moves between them. These requests must be sent to the broker that owns the directories.

use super::{admin::Admin, error::KafkaError};
use ottla_client::CallError;
use ottla_wire::Uuid;
use ottla_wire::messages::{
    AlterReplicaLogDirsRequest, AssignReplicasToDirsRequest, DescribeLogDirsRequest,
    IncrementalAlterConfigsRequest,
    alter_replica_log_dirs_request::{AlterReplicaLogDir, AlterReplicaLogDirTopic},
    assign_replicas_to_dirs_request::{DirectoryData, PartitionData, TopicData},
    describe_log_dirs_response::DescribeLogDirsResult,
    incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig},
};
use std::collections::BTreeMap;

/// `ConfigResource.Type.BROKER`.
const BROKER: i8 = 4;
/// `AlterConfigOp`.
const SET: i8 = 0;
const DELETE: i8 = 1;

/// A log directory.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogDirectory {
    /// The path on the broker.
    pub path: String,
    /// Size of its file system, in bytes.
    pub total: u64,
    /// The free space, in bytes.
    pub usable: u64,
    /// Whether the directory is excluded from new partition placement.
    pub is_cordoned: bool,
    /// The replicas in the directory. Empty unless requested.
    pub replicas: Vec<LogDirReplica>,
}

/// A replica in a log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirReplica {
    /// Name of the topic.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// Bytes on disk.
    pub size: u64,
    /// Whether this is a future replica, which replaces the current one in another directory once it has
    /// caught up.
    pub is_future: bool,
}

/// A move of a replica to another log directory.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LogDirMove {
    /// Name of the topic.
    pub topic: String,
    /// The partition index.
    pub partition: i32,
    /// The path of the destination directory.
    pub to: String,
}

impl Admin {
    /// The online log directories of the connected broker. Lists their replicas only if `with_replicas` is
    /// set.
    ///
    /// # Errors
    /// The request failed.
    pub async fn log_directories(&self, with_replicas: bool) -> Result<Vec<LogDirectory>, KafkaError> {
        let topics = (!with_replicas).then(Vec::new);
        let request = DescribeLogDirsRequest { topics, ..DescribeLogDirsRequest::default() };
        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, None)?;
        Ok(response.results.into_iter().filter(|d| d.error_code == 0).map(directory).collect())
    }

    /// Starts moves on the connected broker. Moves already in progress continue.
    ///
    /// # Errors
    /// Returns the first rejection. The other moves have still started.
    pub async fn move_replicas(&self, moves: &[LogDirMove]) -> Result<(), KafkaError> {
        let mut by_directory: BTreeMap<&str, BTreeMap<&str, Vec<i32>>> = BTreeMap::new();
        for replica in moves {
            by_directory
                .entry(&replica.to)
                .or_default()
                .entry(&replica.topic)
                .or_default()
                .push(replica.partition);
        }

        let topic = |(name, partitions): (&str, Vec<i32>)| AlterReplicaLogDirTopic {
            name: name.into(),
            partitions,
            ..AlterReplicaLogDirTopic::default()
        };
        let dirs = by_directory.into_iter().map(|(path, topics)| AlterReplicaLogDir {
            path: path.into(),
            topics: topics.into_iter().map(topic).collect(),
            ..AlterReplicaLogDir::default()
        });
        let request =
            AlterReplicaLogDirsRequest { dirs: dirs.collect(), ..AlterReplicaLogDirsRequest::default() };

        let response = self.send_mutation(&request).await?;
        let mut results = response.results.iter().flat_map(|topic| &topic.partitions);
        results.try_for_each(|partition| KafkaError::check(partition.error_code, None))
    }

    /// Tells the active controller that a broker's replicas of `partitions` are in the directory `id`.
    ///
    /// # Errors
    /// The first rejection, also if the broker has restarted since that epoch.
    pub async fn assign_replicas(
        &self,
        (broker_id, broker_epoch): (i32, i64),
        id: Uuid,
        partitions: &[(Uuid, i32)],
    ) -> Result<(), KafkaError> {
        let topics = partitions.iter().map(|&(topic_id, partition_index)| TopicData {
            topic_id,
            partitions: vec![PartitionData { partition_index, ..PartitionData::default() }],
            ..TopicData::default()
        });
        let directories = vec![DirectoryData { id, topics: topics.collect(), ..DirectoryData::default() }];
        let request = AssignReplicasToDirsRequest {
            broker_id,
            broker_epoch,
            directories,
            ..AssignReplicasToDirsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        KafkaError::check(response.error_code, None)?;
        let topics = response.directories.iter().flat_map(|directory| &directory.topics);
        topics
            .flat_map(|topic| &topic.partitions)
            .try_for_each(|partition| KafkaError::check(partition.error_code, None))
    }

    /// Sets the cordoned directories of broker `node` to exactly `paths`. Must be sent to that broker.
    ///
    /// # Errors
    /// The request failed, or the broker rejected the change.
    pub async fn cordon(&self, node: i32, paths: &[String]) -> Result<(), KafkaError> {
        let value = Some(paths.join(",")).filter(|value| !value.is_empty());
        let config = AlterableConfig {
            name: "cordoned.log.dirs".into(),
            config_operation: if value.is_some() { SET } else { DELETE },
            value: value.map(Into::into),
            ..AlterableConfig::default()
        };
        let resource = AlterConfigsResource {
            resource_type: BROKER,
            resource_name: node.to_string().into(),
            configs: vec![config],
            ..AlterConfigsResource::default()
        };
        let request = IncrementalAlterConfigsRequest {
            resources: vec![resource],
            validate_only: false,
            ..IncrementalAlterConfigsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        let result = response
            .responses
            .first()
            .ok_or(CallError::Protocol("the IncrementalAlterConfigs response has no result"))?;
        KafkaError::check(result.error_code, result.error_message.as_ref())
    }
}

fn directory(result: DescribeLogDirsResult) -> LogDirectory {
    let bytes = |value: i64| u64::try_from(value).unwrap_or(0);
    let replicas = result.topics.into_iter().flat_map(|topic| {
        let name = topic.name.to_string();
        topic.partitions.into_iter().map(move |partition| LogDirReplica {
            topic: name.clone(),
            partition: partition.partition_index,
            size: bytes(partition.partition_size),
            is_future: partition.is_future_key,
        })
    });

    LogDirectory {
        path: result.log_dir.to_string(),
        total: bytes(result.total_bytes),
        usable: bytes(result.usable_bytes),
        is_cordoned: result.is_cordoned,
        replicas: replicas.collect(),
    }
}
