//! Resets a partition to empty if all its records were on ephemeral volumes that no longer exist.
//!
//! Kafka keeps such a partition offline until the log directory of its last in-sync replica returns, which an
//! `emptyDir` never does. Assigning the replica to the broker's new directory (KIP-858) ends the wait. If an
//! out-of-sync replica still has records, that would truncate them, so the user must decide.

use crate::{
    cluster::{observe::KafkaState, spec::ValidatedCluster},
    context::{Context, report},
    kafka::{KafkaError, log_dirs::LogDirectory},
    metadata,
};
use kube::{Resource, runtime::events::EventType};
use ottla_api::{KafkaCluster, ids::Uuid, reasons::events::EPHEMERAL_DATA_LOST};
use ottla_quorum::{MetadataImage, image::BrokerImage};
use std::{collections::BTreeSet, time::Duration};

/// For all requests together. The next reconciliation repeats them.
const DEADLINE: Duration = Duration::from_secs(5);
/// Partitions per request.
const BATCH: usize = 1000;

/// An offline partition whose last in-sync replica is lost.
struct LostPartition<'a> {
    topic: &'a str,
    topic_id: Uuid,
    index: i32,
    replicas: &'a [i32],
}

/// Does nothing for persistent brokers, whose volumes can be restored.
pub async fn reset(
    cluster: &ValidatedCluster,
    kafka_state: &KafkaState,
    resource: &KafkaCluster,
    context: &Context,
) {
    let Some(image) = kafka_state.image.as_deref().filter(|_| cluster.has_ephemeral_brokers()) else {
        return;
    };

    let reset_all = async {
        for broker in image.cluster.brokers.values() {
            if let Some(note) = reset_on(broker, image, cluster, context).await? {
                tracing::warn!(cluster = cluster.name, "{note}");
                report::event(
                    context,
                    &resource.object_ref(&()),
                    EventType::Warning,
                    EPHEMERAL_DATA_LOST,
                    note,
                )
                .await;
            }
        }
        Ok::<_, KafkaError>(())
    };

    let error = match tokio::time::timeout(DEADLINE, reset_all).await {
        Ok(Ok(())) => return,
        Ok(Err(error)) => error.to_string(),
        Err(elapsed) => elapsed.to_string(),
    };
    tracing::warn!(cluster = cluster.name, error, "failed to reset lost partitions; will retry");
}

/// Returns the message for the user, if any partition was reset.
async fn reset_on(
    broker: &BrokerImage,
    image: &MetadataImage,
    cluster: &ValidatedCluster,
    context: &Context,
) -> Result<Option<String>, KafkaError> {
    let key = cluster.key();
    let mut lost = lost_on(broker, image);
    let replicas = lost.iter().flat_map(|partition| partition.replicas).copied();
    let others: BTreeSet<_> = replicas.filter(|id| *id != broker.id).collect();
    for id in others {
        let mut endpoints = image.active_broker(id).into_iter().flat_map(|broker| &broker.endpoints);
        let endpoint = endpoints.find(|endpoint| *endpoint.name == *cluster.replication_listener());
        let directories = match endpoint.map(|endpoint| format!("{}:{}", endpoint.host, endpoint.port)) {
            Some(address) => context.kafka.admin(&key, &address).log_directories(true).await?,
            None => Vec::new(),
        };
        exclude_surviving(&mut lost, id, &directories);
    }

    lost.truncate(BATCH);
    let controller = context.metadata.active_controller(&key);
    let (Some(first), Some(controller), [directory]) = (lost.first(), controller, broker.log_dirs.as_slice())
    else {
        return Ok(None);
    };

    let partitions: Vec<_> = lost.iter().map(|partition| (partition.topic_id, partition.index)).collect();
    context
        .kafka
        .admin(&key, &controller)
        .assign_replicas((broker.id, broker.epoch), *directory, &partitions)
        .await?;

    Ok(Some(format!(
        "{} partition(s), such as {}-{}, lost their last replica with the ephemeral volume of node {}, and \
         start empty at offset 0",
        lost.len(),
        first.topic,
        first.index,
        broker.id
    )))
}

fn lost_on<'a>(broker: &BrokerImage, image: &'a MetadataImage) -> Vec<LostPartition<'a>> {
    let mut lost = Vec::new();
    for topic in image.topics.iter().filter(|_| broker.is_active()) {
        for (index, partition) in &topic.partitions {
            let is_gone = || partition.directory_of(broker.id).is_some_and(|id| !broker.has_online_dir(id));
            if partition.leader < 0 && metadata::electable_replicas(partition) == [broker.id] && is_gone() {
                lost.push(LostPartition {
                    topic: &topic.name,
                    topic_id: topic.id,
                    index: *index,
                    replicas: &partition.replicas,
                });
            }
        }
    }
    lost
}

/// Drops the partitions of which `broker` may have records. No `directories` means that this is unknown.
fn exclude_surviving(lost: &mut Vec<LostPartition<'_>>, broker: i32, directories: &[LogDirectory]) {
    let replicas =
        directories.iter().flat_map(|directory| &directory.replicas).filter(|replica| replica.size > 0);
    let surviving: BTreeSet<_> =
        replicas.map(|replica| (replica.topic.as_str(), replica.partition)).collect();
    let is_empty = |partition: &LostPartition<'_>| {
        !directories.is_empty() && !surviving.contains(&(partition.topic, partition.index))
    };
    lost.retain(|partition| !partition.replicas.contains(&broker) || is_empty(partition));
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::kafka::log_dirs::LogDirReplica;

    /// ELR is enabled if the ephemeral brokers have replaced persistent ones, or if a user has enabled it.
    #[test]
    fn a_partition_is_lost_with_its_only_electable_replica_with_and_without_elr() {
        use ottla_wire::records::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};

        let mut image = MetadataImage::default();
        let log_dirs = vec![Uuid::from_bytes([1; 16])];
        let broker = RegisterBrokerRecord { broker_id: 0, fenced: false, log_dirs, ..Default::default() };
        image.apply(&broker.into()).unwrap();
        image.apply(&TopicRecord { name: "t".into(), ..Default::default() }.into()).unwrap();

        let states = [(vec![0], vec![], vec![]), (vec![], vec![], vec![0]), (vec![], vec![1], vec![0])];
        for (partition_id, (isr, elr, last_known_elr)) in (0..).zip(states) {
            let partition = PartitionRecord {
                partition_id,
                leader: -1,
                replicas: vec![0, 1],
                directories: vec![Uuid::from_bytes([2; 16]); 2],
                isr,
                eligible_leader_replicas: Some(elr),
                last_known_elr: Some(last_known_elr),
                ..Default::default()
            };
            image.apply(&partition.into()).unwrap();
        }

        let lost = lost_on(image.broker(0).unwrap(), &image);
        assert_eq!(Vec::from_iter(lost.iter().map(|partition| partition.index)), [0, 1]);
    }

    #[test]
    fn a_partition_is_not_reset_while_another_replica_may_have_records() {
        let reset = |directories: &[LogDirectory]| {
            let partition =
                |index, replicas| LostPartition { topic: "t", topic_id: Uuid::default(), index, replicas };
            let mut lost = vec![partition(0, &[0][..]), partition(1, &[0, 1]), partition(2, &[0, 1])];
            exclude_surviving(&mut lost, 1, directories);
            lost.iter().map(|remaining| remaining.index).collect::<Vec<_>>()
        };

        let replica =
            |partition, size| LogDirReplica { topic: "t".to_owned(), partition, size, is_future: false };
        let replicas = vec![replica(1, 70), replica(2, 0)];
        assert_eq!(reset(&[LogDirectory { replicas, ..LogDirectory::default() }]), [0, 2]);
        assert_eq!(reset(&[]), [0]);
    }
}
