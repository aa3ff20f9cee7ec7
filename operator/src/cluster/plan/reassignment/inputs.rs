//! The inputs of the reassignment planner.

use super::target_replica_count;
use crate::{
    cluster::{
        build::properties,
        observe::{Observed, pod},
        plan::{restart, scale_down::LeavingNode, size_defaults},
        spec::{ValidatedCluster, reassignment::Reassignment, tiering::INTERNAL_TOPICS},
    },
    context::{ReplicationFactors, RequestedReplication, load::ClusterLoad},
};
use kube::ResourceExt;
use ottla_api::{names, reassignment::Rebalance};
use ottla_quorum::{MetadataImage, min_isr};
use std::{
    collections::{BTreeMap, BTreeSet},
    sync::Arc,
};

/// The replication factor of this internal topic and the next two depends on the number of brokers at the
/// time of their creation.
const OFFSETS: &str = "__consumer_offsets";
const TRANSACTIONS: &str = "__transaction_state";
const SHARE_STATE: &str = "__share_group_state";

/// The state from which reassignments are planned.
#[derive(Clone, Debug)]
pub struct ReassignmentInputs<'a> {
    /// The cluster's metadata.
    pub image: &'a MetadataImage,
    /// The reassignment settings and status of the `KafkaCluster`.
    pub resource: Reassignment,
    /// The brokers in the spec.
    pub desired_brokers: BTreeSet<i32>,
    /// The brokers that were removed from the spec.
    pub leaving: BTreeSet<i32>,
    /// The removed brokers that are no longer running.
    pub stopped: BTreeSet<i32>,
    /// The replication factors that `KafkaTopic`s request.
    pub requested_factors: ReplicationFactors,
    /// The topics that follow the default replication factor, each with the factor that it was created with.
    pub initial_factors: ReplicationFactors,
    /// The default replication factor, unless the spec sets it.
    pub default_factor: Option<usize>,
    /// The desired replication factor of the offsets topic, given enough brokers.
    pub offsets_factor: usize,
    /// The desired replication factor of the transaction state topic.
    pub transactions_factor: usize,
    /// The desired replication factor of the share group state topic.
    pub share_state_factor: usize,
    /// The replication factor of the internal topics of tiered storage.
    pub tiering_factor: usize,
    /// A condition that must clear before reassignments start, such as a rolling restart.
    pub blocker: Option<String>,
    /// Brokers that clients cannot reach, each with the listener.
    pub unreachable: BTreeMap<i32, String>,
    /// Whether a pod waits to leave a Kubernetes node that is being drained.
    pub is_draining: bool,
    /// The measured load, if it is known.
    pub load: Option<Arc<ClusterLoad>>,
    /// The date in UTC, for the daily limit on data moved by balancing.
    pub today: String,
}

impl<'a> ReassignmentInputs<'a> {
    /// Collects the inputs. `requested` has the replication factors from the `KafkaTopic`s.
    pub fn new(
        cluster: &ValidatedCluster,
        observed: &Observed,
        restart: &restart::RestartPlan,
        leaving: &[LeavingNode],
        requested: RequestedReplication,
        image: &'a MetadataImage,
    ) -> Self {
        let brokers = || leaving.iter().filter(|node| node.is_broker);
        let stopped = brokers().filter(|node| node.stateful_set_uid.is_none() && !node.has_pod);
        Self {
            image,
            resource: cluster.reassignment.clone(),
            requested_factors: requested.factors,
            initial_factors: requested.initial_factors,
            default_factor: size_defaults::default_replicas(cluster),
            offsets_factor: properties::offsets_replicas(cluster),
            transactions_factor: properties::transactions_replicas(cluster),
            share_state_factor: properties::share_state_replicas(cluster),
            tiering_factor: properties::tiering_replicas(cluster),
            desired_brokers: cluster.brokers().map(|node| node.id.0).collect(),
            leaving: brokers().map(|node| node.id.0).collect(),
            stopped: stopped.map(|node| node.id.0).collect(),
            unreachable: BTreeMap::new(),
            is_draining: restart::is_drain_in_progress(observed),
            load: None,
            today: observed.at.strftime("%F").to_string(),
            blocker: unready_pod(cluster, observed).or_else(|| {
                let restart_has_priority =
                    restart.is_requested && !brokers().any(|node| lags(image, node.id.0));
                restart_has_priority.then(|| "a rolling restart must finish first".to_owned())
            }),
        }
    }

    /// The desired replication factors once the `leaving` brokers are removed.
    pub fn replication_factors(&self, leaving: &BTreeSet<i32>) -> ReplicationFactors {
        let brokers = self.eligible_brokers().len() + self.leaving.difference(leaving).count();
        let internal = [
            (OFFSETS, self.offsets_factor),
            (TRANSACTIONS, self.transactions_factor),
            (SHARE_STATE, self.share_state_factor),
        ];
        let internal =
            internal.into_iter().chain(INTERNAL_TOPICS.map(|topic| (topic, self.tiering_factor))).filter_map(
                |(topic, desired)| Some((topic.into(), self.internal_topic_factor(topic, desired, brokers)?)),
            );

        let feasible = self.requested_factors.iter().filter(|(topic, size)| self.is_feasible(topic, **size));
        let feasible = feasible.map(|(topic, size)| (topic.clone(), *size));
        feasible.chain(self.following_factors(leaving)).chain(internal).collect()
    }

    /// The factors of the topics that follow the default. A factor decreases only if too few brokers remain,
    /// so that a scale-up can be undone, and never below the one that the topic was created with.
    fn following_factors(&self, leaving: &BTreeSet<i32>) -> ReplicationFactors {
        let remaining = self.desired_brokers.len() + self.leaving.difference(leaving).count();
        let default = self.default_factor.filter(|_| self.resource.rebalance == Rebalance::Auto);
        let default = default.unwrap_or_default().min(self.eligible_brokers().len());

        let mut factors = ReplicationFactors::new();
        for (name, initial) in &self.initial_factors {
            let Some(topic) = self.image.topics.by_name(name) else { continue };
            let counts = topic.partitions.values().map(|partition| target_replica_count(partition));
            let current = counts.max().unwrap_or_default();

            if current > remaining && remaining >= *initial {
                factors.insert(name.clone(), remaining);
            } else if default > *initial && default >= current && self.has_min_isr_within(name, current) {
                factors.insert(name.clone(), default);
            }
        }
        factors
    }

    /// A higher minimum is capped at the replication factor. It would take effect as soon as replicas are
    /// added, and reject writes until they have caught up.
    fn has_min_isr_within(&self, topic: &str, replicas: usize) -> bool {
        let own =
            self.image.configs.topic(topic).get(min_isr::KEY).and_then(|value| value.trim().parse().ok());
        let minimum: i32 = own.or_else(|| min_isr::cluster_wide(self.image)).unwrap_or(1);
        usize::try_from(minimum).unwrap_or_default() <= replicas
    }

    /// An increase beyond the number of desired brokers would never finish, and would block scaling and
    /// balancing.
    fn is_feasible(&self, topic: &str, size: usize) -> bool {
        let mut partitions = self
            .image
            .topics
            .by_name(topic)
            .into_iter()
            .flat_map(|topic_image| topic_image.partitions.values());
        size <= self.desired_brokers.len()
            || partitions.all(|partition| target_replica_count(partition) >= size)
    }

    /// An internal topic's factor decreases only if there are too few `brokers`, and increases only if
    /// rebalancing is enabled.
    fn internal_topic_factor(&self, topic: &str, desired: usize, brokers: usize) -> Option<usize> {
        let partitions = self.image.topics.by_name(topic)?.partitions.values();
        let current = partitions.map(|partition| target_replica_count(partition)).max()?;
        let target = if self.resource.rebalance == Rebalance::Never { current } else { current.max(desired) };
        Some(target.min(brokers)).filter(|size| *size > 0)
    }

    /// The brokers that may receive replicas: those in the spec, unless a user has cordoned their
    /// directories.
    pub fn eligible_brokers(&self) -> BTreeSet<i32> {
        let is_eligible = |id: &&i32| {
            let broker = self.image.broker(**id);
            self.resource.status.cordoned.contains(id)
                || broker.is_none_or(|broker| broker.accepts_partitions())
        };
        self.desired_brokers.iter().filter(is_eligible).copied().collect()
    }

    /// The reason why no reassignment may start now.
    pub fn wait_reason(&self) -> Option<String> {
        let absent = || self.desired_brokers.iter().find(|id| self.image.active_broker(**id).is_none());
        let unreachable = || {
            let (id, listener) =
                self.unreachable.iter().find(|(id, _)| self.resource.status.filling.contains(id))?;
            Some(format!("clients cannot reach broker {id} on listener {listener} yet"))
        };

        self.blocker
            .clone()
            .or_else(|| absent().map(|id| format!("broker {id} is not active yet")))
            .or_else(unreachable)
    }
}

/// Whether the broker has an out-of-sync replica. Until that replica has moved, the partition's other brokers
/// cannot restart.
fn lags(image: &MetadataImage, broker: i32) -> bool {
    let mut partitions = image.topics.iter().flat_map(|topic| topic.partitions.values());
    partitions.any(|partition| partition.replicas.contains(&broker) && !partition.isr.contains(&broker))
}

/// Unready nodes must recover before replicas move.
fn unready_pod(cluster: &ValidatedCluster, observed: &Observed) -> Option<String> {
    let is_ready = |name: &str| observed.pods.iter().any(|pod| pod.name_any() == name && pod::is_ready(pod));
    let mut pods = cluster.nodes.iter().map(|node| names::pod(&node.name));
    pods.find(|name| !is_ready(name)).map(|name| format!("pod {name} is not ready"))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::plan::reassignment::world::FakeCluster,
        fixtures::{cluster, observed_running, validated},
    };
    use ottla_api::ids::NodeId;

    #[test]
    fn the_offsets_topic_has_as_many_replicas_as_the_brokers_allow() {
        let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
        fixture.topic("orders", &[&[0, 1, 2]]);
        fixture.topic(OFFSETS, &[&[0], &[0]]);
        fixture.offsets_factor = 3;
        let replicas = |fixture: &mut FakeCluster| {
            fixture.converge();
            fixture.partition(OFFSETS, 1).replicas.len()
        };

        fixture.resource.rebalance = Rebalance::Never;
        assert_eq!(replicas(&mut fixture), 1);
        fixture.resource.rebalance = Rebalance::Auto;
        assert_eq!(replicas(&mut fixture), 3);

        fixture.remove_broker(2);
        assert_eq!(replicas(&mut fixture), 3, "it cannot leave yet");
        fixture.requested_factors = [("orders".into(), 2)].into();
        assert_eq!(replicas(&mut fixture), 2);
    }

    #[test]
    fn the_transaction_and_share_state_topics_follow_the_broker_count() {
        for (topic, factors) in [(TRANSACTIONS, (3, 1)), (SHARE_STATE, (1, 3))] {
            let mut fixture = FakeCluster::new(&[(0, None), (1, None), (2, None)]);
            fixture.topic(topic, &[&[0], &[0]]);
            (fixture.transactions_factor, fixture.share_state_factor) = factors;
            fixture.resource.rebalance = Rebalance::Auto;
            fixture.converge();
            assert_eq!(fixture.partition(topic, 1).replicas.len(), 3, "{topic}");

            fixture.remove_broker(2);
            fixture.converge();
            assert_eq!(fixture.partition(topic, 1).replicas.len(), 2, "{topic}");
        }
    }

    fn replica_counts<const N: usize>(fixture: &mut FakeCluster, topics: [&str; N]) -> [usize; N] {
        fixture.converge();
        topics.map(|topic| fixture.partition(topic, 0).replicas.len())
    }

    /// A cluster that has grown from one broker to three. The topic `created` follows the default.
    fn scaled_up() -> FakeCluster {
        let mut fixture = FakeCluster::new(&[(0, None)]);
        fixture.topic("created", &[&[0], &[0]]);
        fixture.topic("adopted", &[&[0]]);
        fixture.initial_factors = [("created".into(), 1)].into();
        fixture.add_broker(1, None);
        fixture.add_broker(2, None);
        fixture.default_factor = Some(3);
        fixture
    }

    #[test]
    fn a_topic_created_with_the_default_follows_a_scale_up_and_its_revert() {
        let mut fixture = scaled_up();
        assert_eq!(replica_counts(&mut fixture, ["created", "adopted"]), [3, 1]);
        assert_eq!(fixture.plan(), super::super::ReassignmentPlan::default());

        fixture.remove_broker(1);
        fixture.remove_broker(2);
        fixture.default_factor = Some(1);
        assert_eq!(replica_counts(&mut fixture, ["created", "adopted"]), [1, 1]);
    }

    #[test]
    fn no_topic_follows_without_rebalancing_or_with_a_default_in_the_spec() {
        let mut fixture = scaled_up();
        fixture.resource.rebalance = Rebalance::Never;
        assert_eq!(replica_counts(&mut fixture, ["created"]), [1]);

        let mut fixture = FakeCluster { default_factor: None, ..scaled_up() };
        assert_eq!(replica_counts(&mut fixture, ["created"]), [1]);
    }

    #[test]
    fn no_topic_follows_if_its_minimum_isr_would_stop_writes_during_the_copy() {
        use ottla_quorum::image::ConfigResource;
        for resource in [ConfigResource::topic("created".into()), ConfigResource::default_broker()] {
            let mut fixture = scaled_up();
            fixture.set_config(resource, min_isr::KEY, Some("2"));
            assert_eq!(replica_counts(&mut fixture, ["created"]), [1]);

            fixture.set_config(ConfigResource::topic("created".into()), min_isr::KEY, Some("1"));
            assert_eq!(replica_counts(&mut fixture, ["created"]), [3]);
        }
    }

    #[test]
    fn a_topic_never_gets_fewer_replicas_than_it_was_created_with() {
        let mut fixture = scaled_up();
        fixture.converge();
        fixture.topic("late", &[&[0, 1, 2]]);
        fixture.initial_factors.insert("late".into(), 3);

        fixture.remove_broker(2);
        fixture.default_factor = Some(2);
        assert!(fixture.plan().rejection.unwrap().starts_with("topic late has replication factor 3"));
        assert_eq!(replica_counts(&mut fixture, ["created", "late"]), [3, 3]);
    }

    #[test]
    fn a_new_broker_gets_no_replicas_while_clients_cannot_reach_it() {
        let mut fixture = FakeCluster::new(&[(0, None)]);
        fixture.topic("orders", &[&[0], &[0]]);
        fixture.add_broker(1, None);

        let unreachable = [(1, "edge".to_owned())].into();
        let plan = super::super::plan(&ReassignmentInputs { unreachable, ..fixture.inputs() });
        assert_eq!((plan.moves_to_start.len(), plan.status.filling), (0, vec![1]));
        assert_eq!(plan.wait_reason.unwrap(), "clients cannot reach broker 1 on listener edge yet");
        assert_eq!(fixture.plan().moves_to_start.len(), 1);
    }

    #[test]
    fn a_rolling_restart_has_priority_unless_a_removed_broker_blocks_it() {
        let resource = cluster(|_| {});
        let observed = observed_running(&resource);
        let cluster = validated(&resource, &observed).unwrap();
        let restart = restart::RestartPlan { is_requested: true, ..restart::RestartPlan::default() };
        let removed = LeavingNode {
            id: NodeId(1),
            pool: "main".to_owned(),
            name: "demo-main-1".to_owned(),
            is_broker: true,
            stateful_set_uid: None,
            has_pod: false,
            is_running: false,
        };
        let mut fixture = FakeCluster::new(&[(0, None), (1, None)]);
        fixture.topic("orders", &[&[0, 1]]);
        let blocker = |fixture: &FakeCluster| {
            let removed = std::slice::from_ref(&removed);
            ReassignmentInputs::new(
                &cluster,
                &observed,
                &restart,
                removed,
                RequestedReplication::default(),
                &fixture.image,
            )
            .blocker
        };

        assert_eq!(blocker(&fixture).as_deref(), Some("a rolling restart must finish first"));
        fixture.set_isr("orders", 0, &[0]);
        assert_eq!(blocker(&fixture), None);
    }
}
