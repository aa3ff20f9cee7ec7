//! Updates the replication defaults that depend on the broker count after scaling. Kafka stores
//! `min.insync.replicas` in the metadata when it creates the cluster or an internal topic, so a restart does
//! not change it.

use super::min_isr_pins;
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

/// The default replication factor of a cluster with this many brokers or more.
pub const MAX_DEFAULT_REPLICAS: usize = 3;
/// Limits the size of one request. The next reconciliation continues.
const MAX_PINS_PER_REQUEST: usize = 1_000;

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

/// The default replication factor that follows from the number of brokers, unless the spec sets one.
pub fn default_replicas(cluster: &ValidatedCluster) -> Option<usize> {
    let is_derived = !is_set_in_spec(cluster, "default.replication.factor");
    usize::try_from(cluster.replication_defaults.brokers).ok().filter(|_| is_derived)
}

/// Changes `min.insync.replicas` between the operator's two defaults, 1 and 2, unless the spec sets it.
/// Topics with two replicas keep 1.
pub fn min_isr(
    cluster: &ValidatedCluster,
    image: &MetadataImage,
    is_scaling_complete: bool,
) -> Vec<ConfigUpdate> {
    let is_user_set = is_set_in_spec(cluster, MIN_ISR);
    let unpinned = min_isr_pins::unpin(image, is_user_set, MAX_PINS_PER_REQUEST);
    if !unpinned.is_empty() {
        return unpinned;
    }

    let defaults = cluster.replication_defaults;
    let is_raising = defaults.pending && defaults.brokers == 3 && is_scaling_complete && !is_user_set;
    let to_pin = if is_raising { topics_to_pin(image) } else { Vec::new() };
    let pins = to_pin.iter().take(MAX_PINS_PER_REQUEST).flat_map(|topic| min_isr_pins::pin(topic));

    let mut updates = Vec::from_iter(pins);
    if to_pin.len() <= MAX_PINS_PER_REQUEST {
        updates.extend(change_defaults(cluster, image, is_scaling_complete));
    }
    updates
}

/// The topics with two replicas that use the cluster's minimum, unless that has been raised already.
fn topics_to_pin(image: &MetadataImage) -> Vec<&str> {
    if ottla_quorum::min_isr::cluster_wide(image).is_some_and(|value| value > 1) {
        return Vec::new();
    }

    let inheriting =
        image.topics.iter().filter(|topic| !image.configs.topic(&topic.name).contains_key(MIN_ISR));
    inheriting
        .filter(|topic| topic.partitions.values().any(|partition| min_isr_pins::needs_pin(partition)))
        .map(|topic| &*topic.name)
        .collect()
}

/// Changes the cluster-wide value and those of the internal topics.
fn change_defaults(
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
    // Those with two are pinned. The cluster default is updated only once after scaling, so that later manual
    // changes are kept. With eligible leader replicas, it only stands in for the files, whose new value
    // applies to every topic.
    let inheriting =
        image.topics.iter().filter(|topic| !image.configs.topic(&topic.name).contains_key(MIN_ISR));
    let mut partitions = inheriting.flat_map(|topic| topic.partitions.values());
    if defaults.pending
        && !is_user_set(MIN_ISR)
        && (image.features.is_elr_enabled()
            || partitions.all(|partition| partition.replicas.len() <= 2 || tolerates_failure(partition)))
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
        fixture.topic("lagging", &[&[0, 1, 2]]);
        fixture.set_isr("lagging", 0, &[0, 1]);
        assert!(changes(&cluster, &fixture).is_empty());
    }

    /// Applies the changes of one reconciliation. Returns their number.
    fn reconcile(cluster: &ValidatedCluster, fixture: &mut FakeCluster) -> usize {
        let updates = min_isr(cluster, &fixture.image, true);
        for update in &updates {
            fixture.set_config(update.resource.clone(), update.key, update.value.as_deref());
        }
        updates.len()
    }

    fn effective_min_isr(fixture: &FakeCluster, topic: &str) -> String {
        let configs = &fixture.image.configs;
        configs.topic(topic).get(MIN_ISR).unwrap_or(&configs.default_broker()[MIN_ISR]).to_string()
    }

    #[test]
    fn a_topic_with_two_replicas_keeps_its_minimum_until_it_has_three() {
        for mut fixture in [cluster_with_min_isr("1"), cluster_with_elr()] {
            fixture.topic("orders", &[&[0, 1, 2]]);
            fixture.topic("pair", &[&[0, 1]]);
            fixture.topic("own", &[&[0, 1]]);
            fixture.set_config(ConfigResource::topic("own".into()), MIN_ISR, Some("1"));
            let minimums = |fixture: &FakeCluster| {
                ["orders", "pair", "own"].map(|topic| effective_min_isr(fixture, topic))
            };

            reconcile(&scaled(2, 3, &json!({})), &mut fixture);
            let settled = scaled(3, 3, &json!({}));
            assert_eq!(reconcile(&settled, &mut fixture), 0);
            assert_eq!(minimums(&fixture), ["2", "1", "1"]);

            fixture.requested_factors = [("pair".into(), 3), ("own".into(), 3)].into();
            fixture.apply(&fixture.plan());
            assert_eq!(reconcile(&settled, &mut fixture), 0, "the third replica is catching up");

            fixture.converge();
            reconcile(&settled, &mut fixture);
            assert_eq!(minimums(&fixture), ["2", "2", "1"]);
            assert_eq!(reconcile(&settled, &mut fixture), 0);
        }
    }

    #[test]
    fn only_a_scale_up_pins_and_a_value_of_the_user_ends_the_pin() {
        let mut fixture = cluster_with_elr();
        fixture.topic("pair", &[&[0, 1]]);
        fixture.topic("edited", &[&[0, 1]]);
        reconcile(&scaled(3, 3, &json!({})), &mut fixture);
        assert!(!min_isr_pins::is_pinned(&fixture.image, "pair"));

        reconcile(&scaled(2, 3, &json!({})), &mut fixture);
        let edited = ConfigResource::topic("edited".into());
        fixture.set_config(edited.clone(), MIN_ISR, Some("2"));
        reconcile(&scaled(3, 3, &json!({})), &mut fixture);
        fixture.set_config(edited, MIN_ISR, Some("1"));

        reconcile(&scaled(3, 3, &json!({MIN_ISR: 2})), &mut fixture);
        assert_eq!(["pair", "edited"].map(|topic| effective_min_isr(&fixture, topic)), ["2", "1"]);
    }

    #[test]
    fn the_minimum_is_raised_only_with_the_last_of_many_pins() {
        let cluster = scaled(2, 3, &json!({}));
        let mut fixture = cluster_with_elr();
        let names: Vec<_> = (0..=MAX_PINS_PER_REQUEST).map(|index| format!("pair-{index}")).collect();
        for name in &names {
            fixture.topic(name, &[&[0, 1]]);
        }

        for expected in ["1", "2"] {
            reconcile(&cluster, &mut fixture);
            assert_eq!(effective_min_isr(&fixture, "early"), expected);
            assert!(names.iter().all(|name| effective_min_isr(&fixture, name) == "1"));
        }
    }

    #[test]
    fn a_default_replication_factor_in_the_spec_does_not_follow_the_brokers() {
        assert_eq!(default_replicas(&scaled(1, 5, &json!({}))), Some(3));
        assert_eq!(default_replicas(&scaled(1, 5, &json!({"default.replication.factor": 1}))), None);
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
        let expected = ["pair=1", "__ottla_min_isr:pair=latest", "__transaction_state=2", "=2"];
        assert_eq!(changes(&cluster, &fixture), expected);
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
