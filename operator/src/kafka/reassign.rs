//! Admin requests for partition reassignment (KIP-455), preferred leader election (KIP-460) and the related
//! configs.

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

/// A change to one property of a topic or broker.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ConfigUpdate {
    /// The topic or broker.
    pub resource: ConfigResource,
    /// The property name.
    pub key: &'static str,
    /// The new value. `None` deletes the override.
    pub value: Option<String>,
}

/// The target replica assignment of a partition.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReassignmentTarget {
    /// The topic.
    pub topic: Str,
    /// The partition.
    pub partition: i32,
    /// The broker IDs, preferred leader first. `None` cancels the reassignment.
    pub replicas: Option<Vec<i32>>,
}

impl Admin {
    /// Applies config changes.
    ///
    /// # Errors
    /// Returns the first rejection, with the resource's name. Other resources may have been changed.
    pub async fn update_configs(&self, settings: &[ConfigUpdate]) -> Result<(), KafkaError> {
        let mut by_resource: BTreeMap<_, Vec<ConfigChange>> = BTreeMap::new();
        for setting in settings {
            let change = (setting.key.to_owned(), setting.value.clone());
            by_resource.entry(setting.resource.clone()).or_default().push(change);
        }

        let results = self.alter_all(&by_resource).await?;
        results.into_iter().try_for_each(|(name, result)| result.map_err(|e| e.with_resource_name(&name)))
    }

    /// Starts or cancels reassignments. Cancelling a completed reassignment has no effect and succeeds.
    ///
    /// The replication factor may change only if `allow_rf_change` is set (KIP-860). This protects a
    /// concurrent change by another client.
    ///
    /// # Errors
    /// Returns the first rejection, with the partition's name. Other reassignments may have started.
    pub async fn reassign(
        &self,
        targets: &[ReassignmentTarget],
        allow_rf_change: bool,
    ) -> Result<(), KafkaError> {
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
            allow_replication_factor_change: allow_rf_change,
            topics: topics.collect(),
            ..AlterPartitionReassignmentsRequest::default()
        };

        let response = self.send_mutation(&request).await?;
        KafkaError::check(response.error_code, response.error_message.as_ref())?;
        for (topic, partition) in
            response.responses.iter().flat_map(|t| t.partitions.iter().map(move |p| (&t.name, p)))
        {
            if partition.error_code != ErrorCode::NoReassignmentInProgress.code() {
                KafkaError::check(partition.error_code, partition.error_message.as_ref())
                    .map_err(|e| e.with_resource_name(&format!("{topic}-{}", partition.partition_index)))?;
            }
        }
        Ok(())
    }

    /// Triggers preferred leader elections.
    ///
    /// # Errors
    /// The request as a whole failed. The result for each partition is visible in the metadata.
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

        let response = self.send_mutation(&request).await?;
        KafkaError::check(response.error_code, None)
    }

    /// The high watermark of the metadata log, a lower bound for the offset of the next record.
    ///
    /// # Errors
    /// Fails if there is no active controller.
    pub async fn metadata_high_watermark(&self) -> Result<i64, KafkaError> {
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
        known_high_watermark(partition.high_watermark)
    }
}

/// A new quorum leader reports -1 until it has committed a record. Any stale image has reached that offset.
fn known_high_watermark(reported: i64) -> Result<i64, KafkaError> {
    if reported < 0 {
        return Err(CallError::Protocol("the new quorum leader has no high watermark yet").into());
    }
    Ok(reported)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn an_unknown_high_watermark_is_an_error() {
        assert_eq!([-1, 0, 7].map(|offset| known_high_watermark(offset).ok()), [None, Some(0), Some(7)]);
    }
}
