//! Updates the replication defaults that depend on the broker count after scaling. Kafka stores
//! `min.insync.replicas` in the metadata when it creates the cluster or an internal topic, so a restart does
//! not change it.

use crate::{
    cluster::{
        observe::{KafkaState, Observed},
        spec::{ValidatedCluster, configuration, tiering},
    },
    kafka::ConfigUpdate,
};
use kube::ResourceExt;
use ottla_api::reassignment::Rebalance;
use ottla_quorum::{
    MetadataImage,
    image::{ConfigResource, PartitionImage},
};

const MIN_ISR: &str = "min.insync.replicas";
const TRANSACTIONS_MIN_ISR: &str = "transaction.state.log.min.isr";
/// The internal topics with their own `min.insync.replicas`, and the broker properties that configure it.
const INTERNAL: [(&str, &[&str]); 4] = [
    ("__transaction_state", &[TRANSACTIONS_MIN_ISR]),
    ("__share_group_state", &[TRANSACTIONS_MIN_ISR, "share.coordinator.state.topic.min.isr"]),
    (tiering::INTERNAL_TOPICS[0], &[tiering::MIN_ISR]),
    (tiering::INTERNAL_TOPICS[1], &[tiering::MIN_ISR]),
];

/// Whether the nodes match the spec, all controllers are voters, and the operator has no reassignment left.
pub fn is_scaling_complete(
    cluster: &ValidatedCluster,
    observed: &Observed,
    kafka_state: &KafkaState,
) -> bool {
    let moves = &cluster.reassignment;
    let nodes = &cluster.nodes;
    let is_rebalancing = moves.rebalance == Rebalance::Auto && !moves.status.filling.is_empty();
    let is_voter = |id: i32| {
        kafka_state.quorum.as_ref().is_some_and(|quorum| quorum.voters.iter().any(|voter| voter.id == id))
    };

    nodes.iter().map(|node| &node.id.0).eq(&moves.previous_node_ids)
        && observed.stateful_sets.iter().all(|set| nodes.iter().any(|node| node.name == set.name_any()))
        && (nodes.len() == 1 || cluster.controllers().all(|node| is_voter(node.id.0)))
        && !is_rebalancing
        && moves.status.partitions.is_empty()
}

/// Changes `min.insync.replicas` between the operator's two defaults, 1 and 2, unless the spec sets it.
pub fn min_isr(
    cluster: &ValidatedCluster,
    image: &MetadataImage,
    is_scaling_complete: bool,
) -> Vec<ConfigUpdate> {
    let defaults = cluster.replication_defaults;
    let (from, to) = match defaults.brokers {
        3 if is_scaling_complete => ("1", "2"),
        3 if defaults.pending => return hold_until_scaled(image),
        ..3 if defaults.pending => ("2", "1"),
        _ => return Vec::new(),
    };

    let is_user_set = |key: &str| is_set_in_spec(cluster, key);
    // With the higher minimum, the partition must still tolerate the loss of a broker.
    let tolerates_failure =
        |partition: &PartitionImage| to == "1" || (partition.isr.len() >= 3 && !partition.is_reassigning());

    let mut resources = Vec::new();
    for (name, keys) in INTERNAL {
        let topic = image.topics.by_name(name).filter(|_| !keys.iter().any(|key| is_user_set(key)));
        let topic =
            topic.filter(|topic| topic.partitions.values().all(|partition| tolerates_failure(partition)));
        resources.extend(topic.map(|topic| ConfigResource::topic(topic.name.clone())));
    }

    // Partitions with one replica are unaffected, because the minimum is capped at the replication factor.
    // The cluster default is updated only once after scaling, so that later manual changes are kept. With
    // eligible leader replicas, it only stands in for the files, whose new value applies to every topic.
    let inheriting =
        image.topics.iter().filter(|topic| !image.configs.topic(&topic.name).contains_key(MIN_ISR));
    let mut partitions = inheriting.flat_map(|topic| topic.partitions.values());
    if defaults.pending
        && !is_user_set(MIN_ISR)
        && (image.features.is_elr_enabled()
            || partitions.all(|partition| partition.replicas.len() == 1 || tolerates_failure(partition)))
    {
        resources.push(ConfigResource::default_broker());
    }

    resources.retain(|resource| {
        image.configs.get(resource).and_then(|all| all.get(MIN_ISR)).is_some_and(|value| &**value == from)
    });
    resources
        .into_iter()
        .map(|resource| ConfigUpdate { resource, key: MIN_ISR, value: Some(to.to_owned()) })
        .collect()
}

/// Sets a derived cluster-wide value explicitly. Otherwise the first new broker's file would raise it, and
/// partitions would reject writes while their first new replica catches up.
fn hold_until_scaled(image: &MetadataImage) -> Vec<ConfigUpdate> {
    let Some(value) = ottla_quorum::min_isr::derived(image) else { return Vec::new() };
    vec![ConfigUpdate {
        resource: ConfigResource::default_broker(),
        key: MIN_ISR,
        value: Some(value.to_string()),
    }]
}

/// Whether the spec sets `min.insync.replicas` to a variable, which reaches only the files, although a
/// cluster-wide value overrides them for good.
pub fn has_ignored_min_isr(cluster: &ValidatedCluster, image: &MetadataImage) -> bool {
    let is_in_file = |node| configuration::static_properties(cluster, node).contains_key(MIN_ISR);
    image.features.is_elr_enabled()
        && ottla_quorum::min_isr::derived(image).is_none()
        && cluster.pending_adoption().is_none()
        && cluster.brokers().any(is_in_file)
}

/// Whether three or more brokers have a cluster-wide `min.insync.replicas` of 1 that the spec does not set.
pub fn has_low_min_isr(cluster: &ValidatedCluster, image: &MetadataImage) -> bool {
    let is_one = image.configs.default_broker().get(MIN_ISR).is_some_and(|value| &**value == "1");
    is_one && cluster.replication_defaults.brokers == 3 && !is_set_in_spec(cluster, MIN_ISR)
}

fn is_set_in_spec(cluster: &ValidatedCluster, key: &str) -> bool {
    cluster.config.contains_key(key) || cluster.nodes.iter().any(|node| node.config.contains_key(key))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::plan::reassignment::world::FakeCluster,
        fixtures::{cluster, validated},
    };
    use serde_json::{Value, json};

    const STATE: &str = "__transaction_state";

    fn scaled(from: i32, to: i32, config: &Value) -> ValidatedCluster {
        let mut resource = cluster(|spec| {
            spec["nodePools"][0]["replicas"] = json!(to);
            spec["config"] = config.clone();
        });
        let status = json!({"replicationDefaults": {"brokers": from, "pending": false}});
        resource.status = serde_json::from_value(status).unwrap();
        validated(&resource, &Observed::default()).unwrap()
    }

    fn cluster_with_min_isr(min_isr: &str) -> FakeCluster {
        let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
        fixture.topic(STATE, &[&[0, 1, 2]]);
        fixture.topic("early", &[&[0]]);
        fixture.set_config(ConfigResource::topic(STATE.into()), MIN_ISR, Some(min_isr));
        fixture.set_config(ConfigResource::default_broker(), MIN_ISR, Some(min_isr));
        fixture
    }

    fn changes(cluster: &ValidatedCluster, fixture: &FakeCluster) -> Vec<String> {
        let all = min_isr(cluster, &fixture.image, true).into_iter();
        all.map(|setting| format!("{}={}", setting.resource.name, setting.value.unwrap())).collect()
    }

    #[test]
    fn the_minimum_is_raised_only_once_the_replicas_are_in_sync() {
        let cluster = scaled(1, 3, &json!({}));
        let mut fixture = cluster_with_min_isr("1");
        assert_eq!(changes(&cluster, &fixture), ["__transaction_state=2", "=2"]);
        assert!(min_isr(&cluster, &fixture.image, false).is_empty());
        assert_eq!(changes(&scaled(3, 3, &json!({})), &fixture), ["__transaction_state=2"]);
        fixture.set_isr(STATE, 0, &[0, 1]);
        fixture.topic("pair", &[&[0, 1]]);
        assert!(changes(&cluster, &fixture).is_empty());
    }

    fn cluster_with_elr() -> FakeCluster {
        use ottla_quorum::{bootstrap::feature_level, features::ELIGIBLE_LEADER_REPLICAS};

        let mut fixture = cluster_with_min_isr("1");
        fixture.image.apply(&feature_level(ELIGIBLE_LEADER_REPLICAS, 1).record).unwrap();
        fixture
    }

    #[test]
    fn with_elr_the_minimum_is_held_during_a_scale_up_and_then_follows_the_files() {
        let cluster = scaled(2, 3, &json!({}));
        let mut fixture = cluster_with_elr();
        fixture.topic("pair", &[&[0, 1]]);
        assert!(min_isr(&cluster, &fixture.image, false).is_empty());

        for record in ottla_quorum::min_isr::derived_records(1) {
            fixture.image.apply(&record).unwrap();
        }
        let held = min_isr(&cluster, &fixture.image, false).into_iter().map(|update| update.value.unwrap());
        assert_eq!(Vec::from_iter(held), ["1"]);
        assert_eq!(changes(&cluster, &fixture), ["__transaction_state=2", "=2"]);
    }

    #[test]
    fn detects_a_variable_that_the_cluster_wide_value_overrides() {
        let variable = scaled(3, 3, &json!({MIN_ISR: "${env:MIN_ISR}"}));
        assert!(has_ignored_min_isr(&variable, &cluster_with_elr().image));
        assert!(!has_ignored_min_isr(&scaled(3, 3, &json!({MIN_ISR: 1})), &cluster_with_elr().image));
    }

    #[test]
    fn detects_a_min_isr_left_over_from_a_smaller_cluster() {
        assert!(has_low_min_isr(&scaled(3, 3, &json!({})), &cluster_with_min_isr("1").image));
        assert!(!has_low_min_isr(&scaled(3, 3, &json!({})), &cluster_with_min_isr("2").image));
        assert!(!has_low_min_isr(&scaled(2, 2, &json!({})), &cluster_with_min_isr("1").image));
        assert!(!has_low_min_isr(&scaled(3, 3, &json!({MIN_ISR: 1})), &cluster_with_min_isr("1").image));
    }

    #[test]
    fn scale_down_lowers_min_isr_unless_the_user_set_it() {
        assert_eq!(
            changes(&scaled(3, 2, &json!({})), &cluster_with_min_isr("2")),
            ["__transaction_state=1", "=1"]
        );
        assert!(
            changes(&scaled(2, 2, &json!({})), &cluster_with_min_isr("2")).is_empty(),
            "it was set manually"
        );
        let user_config = json!({MIN_ISR: 1, TRANSACTIONS_MIN_ISR: 1});
        assert!(changes(&scaled(1, 3, &user_config), &cluster_with_min_isr("1")).is_empty());
    }
}
