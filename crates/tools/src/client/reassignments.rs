//! Lists partition reassignments and the log directories of replicas.

use std::collections::BTreeMap;
use std::fmt;

use ottla_wire::Str;
use ottla_wire::messages::describe_log_dirs_response::DescribeLogDirsResult;
pub use ottla_wire::messages::list_partition_reassignments_response::OngoingPartitionReassignment as Reassignment;
use ottla_wire::messages::{DescribeLogDirsRequest, ListPartitionReassignmentsRequest};

use super::{Client, Result, check};
use crate::partition::TopicPartition;

/// A replica: the broker ID and the partition.
#[derive(Debug, Clone, PartialEq, Eq, PartialOrd, Ord)]
pub struct Replica(pub i32, pub TopicPartition);

impl fmt::Display for Replica {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{}-{}", self.1, self.0)
    }
}

/// The log directories of a replica.
#[derive(Debug, Clone, Default)]
pub struct ReplicaLogDirs {
    /// The directory of the current log.
    pub current: Option<Str>,
    /// The directory of the future log, during a move between directories.
    pub future: Option<Str>,
}

impl Client {
    /// Lists the reassignments in progress.
    pub async fn reassignments(&self) -> Result<BTreeMap<TopicPartition, Reassignment>> {
        let request = ListPartitionReassignmentsRequest {
            timeout_ms: self.timeout_ms(),
            topics: None,
            ..Default::default()
        };
        let response = self.send(&request).await?;
        check(response.error_code, response.error_message.as_ref())?;

        let mut all = BTreeMap::new();
        for topic in response.topics {
            all.extend(
                topic.partitions.into_iter().map(|partition| {
                    (TopicPartition::new(&topic.name, partition.partition_index), partition)
                }),
            );
        }

        Ok(all)
    }

    /// Describes a broker's log directories, sorted by path.
    pub async fn log_dirs(&self, broker: i32) -> Result<Vec<DescribeLogDirsResult>> {
        let mut response =
            self.send_to_node(broker, &DescribeLogDirsRequest { topics: None, ..Default::default() }).await?;
        check(response.error_code, None)?;

        response.results.sort_by(|one, other| one.log_dir.cmp(&other.log_dir));
        Ok(response.results)
    }

    /// Returns the log directories of the replicas on `brokers`. Skips brokers that are down.
    pub async fn replica_log_dirs(&self, brokers: &[i32]) -> Result<BTreeMap<Replica, ReplicaLogDirs>> {
        let mut all = BTreeMap::<_, ReplicaLogDirs>::new();
        for node in self.cluster(false).await?.1.iter().filter(|node| brokers.contains(&node.id)) {
            for directory in self.log_dirs(node.id).await? {
                for (topic, partition) in directory
                    .topics
                    .iter()
                    .flat_map(|topic| topic.partitions.iter().map(move |partition| (topic, partition)))
                {
                    let dirs = all
                        .entry(Replica(node.id, TopicPartition::new(&topic.name, partition.partition_index)))
                        .or_default();
                    let slot = if partition.is_future_key { &mut dirs.future } else { &mut dirs.current };
                    *slot = Some(directory.log_dir.clone());
                }
            }
        }

        Ok(all)
    }
}
