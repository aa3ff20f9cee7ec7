//! Moving replicas: reassignments (KIP-455), elections of preferred leaders (KIP-460), and the settings that
//! go with them.

use super::{
    admin::{Admin, TIMEOUT_MS},
    configs::ConfigChange,
    error::KafkaError,
};
use ottla_client::CallError;
use ottla_quorum::image::ConfigResource;
use ottla_wire::{
    ErrorCode, Str,
    messages::{
        AlterPartitionReassignmentsRequest, DescribeQuorumRequest, ElectLeadersRequest,
        alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic},
        describe_quorum_request::{PartitionData, TopicData},
        elect_leaders_request::TopicPartitions,
    },
};
use std::collections::BTreeMap;

/// `ElectionType.PREFERRED`.
const PREFERRED: i8 = 0;

/// A value for a key of a topic or a broker; none takes it away.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Setting {
    /// Whose it is.
    pub resource: ConfigResource,
    /// Kafka's name.
    pub key: &'static str,
    /// The value.
    pub value: Option<String>,
}

/// The brokers that shall hold a partition, the preferred leader first; none takes a reassignment back.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Target {
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: i32,
    /// The brokers.
    pub replicas: Option<Vec<i32>>,
}

impl Admin {
    /// Changes settings.
    ///
    /// # Errors
    /// The first refusal, with the resource's name; others may have been changed.
    pub async fn set(&self, settings: &[Setting]) -> Result<(), KafkaError> {
        let mut by_resource: BTreeMap<_, Vec<ConfigChange>> = BTreeMap::new();
        for setting in settings {
            let change = (setting.key.to_owned(), setting.value.clone());
            by_resource.entry(setting.resource.clone()).or_default().push(change);
        }
        let results = self.alter_all(&by_resource).await?;
        results.into_iter().try_for_each(|(name, result)| result.map_err(|e| e.about(&name)))
    }

    /// Begins reassignments, or takes them back. One that is over already cannot be taken back, and that is
    /// no error. Only those that `may_resize` leave a partition with another number of replicas (KIP-860):
    /// somebody may have changed it meanwhile.
    ///
    /// # Errors
    /// The first refusal, with the partition's name; others may have begun.
    pub async fn reassign(&self, targets: &[Target], may_resize: bool) -> Result<(), KafkaError> {
        let mut topics: BTreeMap<&Str, Vec<ReassignablePartition>> = BTreeMap::new();
        for target in targets {
            topics.entry(&target.topic).or_default().push(ReassignablePartition {
                partition_index: target.partition,
                replicas: target.replicas.clone(),
                ..ReassignablePartition::default()
            });
        }
        let topics = topics.into_iter().map(|(name, partitions)| ReassignableTopic {
            name: name.clone(),
            partitions,
            ..ReassignableTopic::default()
        });
        let request = AlterPartitionReassignmentsRequest {
            timeout_ms: TIMEOUT_MS,
            allow_replication_factor_change: may_resize,
            topics: topics.collect(),
            ..AlterPartitionReassignmentsRequest::default()
        };
        let response = self.change(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        for (topic, it) in
            response.responses.iter().flat_map(|t| t.partitions.iter().map(move |p| (&t.name, p)))
        {
            if it.error_code != ErrorCode::NoReassignmentInProgress.code() {
                KafkaError::check(it.error_code, it.error_message.as_ref())
                    .map_err(|e| e.about(&format!("{topic}-{}", it.partition_index)))?;
            }
        }
        Ok(())
    }

    /// Has partitions led by their preferred leaders.
    ///
    /// # Errors
    /// When nothing can be elected now. What becomes of each partition is in the metadata.
    pub async fn elect_preferred(&self, partitions: &[(Str, i32)]) -> Result<(), KafkaError> {
        let mut topics: BTreeMap<&Str, Vec<i32>> = BTreeMap::new();
        for (topic, partition) in partitions {
            topics.entry(topic).or_default().push(*partition);
        }
        let topics = topics.into_iter().map(|(topic, partitions)| TopicPartitions {
            topic: topic.clone(),
            partitions,
            ..TopicPartitions::default()
        });
        let request = ElectLeadersRequest {
            election_type: PREFERRED,
            topic_partitions: Some(topics.collect()),
            timeout_ms: TIMEOUT_MS,
            ..ElectLeadersRequest::default()
        };
        let response = self.change(&request).await?;
        KafkaError::check(response.error_code, None)
    }

    /// The offset that the next record of the metadata log gets, at least.
    ///
    /// # Errors
    /// When no controller is active.
    pub async fn metadata_end(&self) -> Result<i64, KafkaError> {
        let topic = TopicData {
            topic_name: "__cluster_metadata".into(),
            partitions: vec![PartitionData::default()],
            ..TopicData::default()
        };
        let request = DescribeQuorumRequest { topics: vec![topic], ..DescribeQuorumRequest::default() };
        let response = self.send(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        let partition = response.topics.iter().flat_map(|t| &t.partitions).next();
        let partition = partition
            .ok_or(CallError::Protocol("the DescribeQuorum response lacks the metadata partition"))?;
        KafkaError::check(partition.error_code, partition.error_message.as_ref())?;
        Ok(partition.high_watermark)
    }
}
