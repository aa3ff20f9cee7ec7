//! The availability impact of restarting a node that no amount of waiting avoids.

use crate::{
    cluster::{
        build::properties,
        observe::KafkaState,
        spec::{Node, ValidatedCluster},
    },
    kafka::Quorum,
};
use ottla_api::rollout::DowntimePolicy;
use ottla_quorum::{MetadataImage, image::TopicImage};

const MIN_ISR: &str = "min.insync.replicas";

/// Describes the impact for users, or returns `None` if there is no known impact.
pub fn impact(cluster: &ValidatedCluster, kafka_state: &KafkaState, node: &Node) -> Option<String> {
    if let Some(loss) = super::ephemeral::unavoidable_data_loss(cluster, kafka_state, node) {
        return Some(loss);
    }
    if cluster.nodes.len() == 1 {
        return Some("the cluster is unavailable during the restart: it has only one node".to_owned());
    }

    let partitions =
        kafka_state.image.as_deref().and_then(|image| describe_min_isr_risk(cluster, image, node.id.0));
    let quorum = kafka_state.quorum.as_ref().filter(|quorum| is_needed(quorum, node.id.0));
    let quorum = quorum.map(|_| {
        "metadata changes would stall while this node is down: the controller quorum would have no majority"
            .to_owned()
    });
    let impacts: Vec<_> = partitions.into_iter().chain(quorum).collect();
    (!impacts.is_empty()).then(|| impacts.join("; "))
}

/// Describes the impact if it blocks the restart, as with `spec.rollout.unprotected: wait`.
pub fn blocking_impact(cluster: &ValidatedCluster, kafka_state: &KafkaState, node: &Node) -> Option<String> {
    if node.ephemeral.is_some()
        && node.is_controller()
        && cluster.nodes.len() > 1
        && cluster.controllers().count() < 3
    {
        let why = "a quorum of fewer than 3 ephemeral controllers does not survive the loss of a pod; scale to \
            3 controllers, or delete all pods of the cluster to start it empty";
        return Some(why.to_owned());
    }

    if cluster.rollout.unprotected == DowntimePolicy::Proceed || cluster.nodes.len() == 1 {
        return None;
    }

    let description = impact(cluster, kafka_state, node)?;
    Some(format!("{description}, and spec.rollout.unprotected is set to wait"))
}

/// Describes the node's partitions that need every replica to meet `min.insync.replicas`.
fn describe_min_isr_risk(cluster: &ValidatedCluster, image: &MetadataImage, node: i32) -> Option<String> {
    let default = image.configs.default_broker().get(MIN_ISR).and_then(|value| value.parse().ok());
    let default = default.unwrap_or_else(|| properties::min_insync_replicas(cluster));
    let partitions = image.topics.iter().flat_map(|topic| {
        let topic_min_isr =
            image.configs.topic(&topic.name).get(MIN_ISR).and_then(|value| value.parse().ok());
        partitions_at_min_isr(topic, node, topic_min_isr.unwrap_or(default))
    });
    let partitions: Vec<String> = partitions.collect();

    let first = partitions.first()?;
    Some(match partitions.len() - 1 {
        0 => format!("partition {first} would drop below min.insync.replicas without this node"),
        more => format!(
            "partition {first} and {more} more would drop below min.insync.replicas without this node"
        ),
    })
}

fn partitions_at_min_isr(topic: &TopicImage, node: i32, min_isr: usize) -> Vec<String> {
    let partitions = topic.partitions.iter();
    let needs_all = partitions.filter(|(_, partition)| {
        partition.replicas.contains(&node) && partition.replicas.len() <= min_isr.max(1)
    });
    needs_all.map(|(index, _)| format!("{}-{index}", topic.name)).collect()
}

/// Whether the voters have no majority without `node`.
fn is_needed(quorum: &Quorum, node: i32) -> bool {
    quorum.voters.iter().any(|voter| voter.id == node) && quorum.voters.len() <= 2
}
