//! Implements `spec.mode`: selects the StatefulSets to scale down to pause a cluster, or up to resume it.
//!
//! Only `replicas` changes, so every node resumes with its previous template. All brokers stop together and
//! without requesting the active controller's approval, which it would deny if they stopped one by one.
//! Dedicated controllers stop last, so that they can record the brokers' shutdown.

use crate::cluster::{
    observe::{Observed, pod},
    spec::ValidatedCluster,
};
use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::Pod};
use kube::ResourceExt;
use ottla_api::{
    cluster::Mode,
    ids::NodeId,
    names::{self, pool_and_id},
};
use std::collections::BTreeSet;

/// A change of a StatefulSet's replica count.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Scale {
    /// The StatefulSet's name.
    pub name: String,
    /// Its UID, so that a recreated StatefulSet is not scaled by mistake.
    pub uid: String,
    /// 0 or 1.
    pub replicas: i32,
}

/// The StatefulSets to scale now. `applied_nodes` are skipped on resume, because this reconciliation already
/// applies their StatefulSets with one replica.
pub fn plan(cluster: &ValidatedCluster, observed: &Observed, applied_nodes: &BTreeSet<NodeId>) -> Vec<Scale> {
    let sets = observed.stateful_sets.iter();
    match cluster.mode {
        Mode::Running => {
            let is_applied =
                |set: &StatefulSet| pool_and_id(set).is_some_and(|(_, id)| applied_nodes.contains(&id));
            let stopped = sets.filter(|set| replicas(set) != 1 && !is_applied(set));
            stopped.filter_map(|set| scale(set, 1)).collect()
        }
        Mode::Hibernated => {
            let next = next_to_stop(observed);
            next.into_iter().filter_map(|set| scale(set, 0)).collect()
        }
    }
}

fn scale(set: &StatefulSet, replicas: i32) -> Option<Scale> {
    Some(Scale { name: set.name_any(), uid: set.uid()?, replicas })
}

/// The desired number of pods.
pub fn replicas(set: &StatefulSet) -> i32 {
    set.spec.as_ref().and_then(|s| s.replicas).unwrap_or(1)
}

/// Whether any node has been scaled to zero. From then on, pausing continues without Kafka requests, because
/// the remaining nodes may have no quorum.
pub fn has_begun(observed: &Observed) -> bool {
    observed.stateful_sets.iter().any(|set| replicas(set) == 0)
}

fn next_to_stop(observed: &Observed) -> Vec<&StatefulSet> {
    let (brokers, controllers): (Vec<_>, Vec<_>) =
        observed.stateful_sets.iter().partition(|set| pod::template_has_role(set, names::BROKER));
    let running = |sets: &[&'_ StatefulSet]| sets.iter().any(|set| replicas(set) != 0);
    let is_stopping = |set: &&StatefulSet| replicas(set) == 0 && has_pod(set, observed);

    if running(&brokers) {
        return brokers.into_iter().filter(|set| replicas(set) != 0).collect();
    }
    if brokers.iter().chain(&controllers).any(is_stopping) {
        return Vec::new();
    }
    controllers.into_iter().filter(|set| replicas(set) != 0).collect()
}

/// Ignores a pod whose grace period has expired, because its Kubernetes node is unresponsive.
fn has_pod(set: &StatefulSet, observed: &Observed) -> bool {
    let name = names::pod(&set.name_any());
    let is_overdue = |pod: &Pod| pod.metadata.deletion_timestamp.as_ref().is_some_and(|t| t.0 < observed.at);
    observed.pods.iter().any(|pod| pod.name_any() == name && !is_overdue(pod))
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::{address::Addresses, workload},
        fixtures::{cluster, validated},
    };
    use serde_json::{Value, json};

    /// A cluster with these (roles, replicas) pools and this `spec.mode`, whose nodes are all running.
    fn running_cluster(pools: &[(&[&str], i32)], mode: &str) -> (ValidatedCluster, Observed) {
        let pool = |(index, (roles, replicas)): (usize, &(&[&str], i32))| {
            let volumes = json!({"volumes": [{"id": 0, "size": "1Gi"}]});
            json!({"name": format!("p{index}"), "roles": roles, "replicas": replicas, "storage": volumes})
        };
        let pools: Value = pools.iter().enumerate().map(pool).collect();
        let resource = cluster(|s| {
            s["nodePools"] = pools;
            s["mode"] = json!(mode);
        });
        let cluster = validated(&resource, &Observed::default()).unwrap();

        let mut observed = Observed::default();
        for node in workload(&cluster, &Observed::default(), &Addresses::default()).nodes {
            let mut set = node.stateful_set;
            set.metadata.uid = Some(format!("uid-{}", set.name_any()));
            observed.pods.push(pod(&set));
            observed.stateful_sets.push(set);
        }
        (cluster, observed)
    }

    fn pod(set: &StatefulSet) -> Pod {
        serde_json::from_value(json!({"metadata": {"name": names::pod(&set.name_any())}})).unwrap()
    }

    /// Pauses the cluster step by step, and returns the StatefulSets that were stopped in each step.
    fn stop_order(pools: &[(&[&str], i32)]) -> Vec<Vec<String>> {
        let (cluster, mut observed) = running_cluster(pools, "paused");
        let mut order = Vec::new();
        while order.len() < 9 {
            let steps = plan(&cluster, &observed, &BTreeSet::new());
            if steps.is_empty() {
                assert!(observed.pods.is_empty(), "{order:?}");
                return order;
            }

            for set in &mut observed.stateful_sets {
                let scaled = steps.iter().find(|step| step.name == set.name_any());
                if let Some(step) = scaled {
                    set.spec.as_mut().unwrap().replicas = Some(step.replicas);
                }
            }

            let again = plan(&cluster, &observed, &BTreeSet::new());
            let scaled: BTreeSet<_> = steps.iter().map(|step| names::pod(&step.name)).collect();
            assert!(
                again.is_empty() || observed.pods.len() == scaled.len(),
                "the next step waits until these pods have terminated"
            );

            observed.pods.retain(|pod| !scaled.contains(&pod.name_any()));
            order.push(steps.into_iter().map(|step| step.name).collect());
        }
        panic!("does not end: {order:?}");
    }

    #[test]
    fn brokers_stop_before_dedicated_controllers() {
        let combined: &[&str] = &["broker", "controller"];
        let dedicated: [(&[&str], i32); 2] = [(&["controller"], 3), (&["broker"], 2)];
        for (pools, expected) in [
            (&[(combined, 1)][..], vec![vec!["demo-p0-0"]]),
            (&[(combined, 3)][..], vec![vec!["demo-p0-0", "demo-p0-1", "demo-p0-2"]]),
            (
                &[(&["controller"][..], 1), (combined, 2)][..],
                vec![vec!["demo-p1-1", "demo-p1-2"], vec!["demo-p0-0"]],
            ),
            (
                &dedicated[..],
                vec![vec!["demo-p1-3", "demo-p1-4"], vec!["demo-p0-0", "demo-p0-1", "demo-p0-2"]],
            ),
        ] {
            assert_eq!(stop_order(pools), expected);
        }
    }

    #[test]
    fn does_not_wait_for_a_pod_on_an_unresponsive_kubernetes_node() {
        let (cluster, mut observed) = running_cluster(&[(&["controller"], 1), (&["broker"], 1)], "paused");
        observed.stateful_sets[1].spec.as_mut().unwrap().replicas = Some(0);
        let steps = |observed: &Observed| plan(&cluster, observed, &BTreeSet::new()).len();
        let deadline: k8s_openapi::apimachinery::pkg::apis::meta::v1::Time =
            serde_json::from_value(json!("2026-03-01T12:00:00Z")).unwrap();
        observed.pods[1].metadata.deletion_timestamp = Some(deadline.clone());

        observed.at = deadline.0;
        assert_eq!(steps(&observed), 0);

        observed.at = deadline.0 + jiff::SignedDuration::from_secs(1);
        assert_eq!(steps(&observed), 1);
    }

    #[test]
    fn resuming_scales_up_the_sets_that_are_not_written_anyway() {
        let (cluster, mut observed) = running_cluster(&[(&["broker", "controller"], 3)], "running");
        assert_eq!(plan(&cluster, &observed, &BTreeSet::new()), []);

        for (set, replicas) in observed.stateful_sets.iter_mut().zip([0, 0, 2]) {
            set.spec.as_mut().unwrap().replicas = Some(replicas);
        }

        let steps = plan(&cluster, &observed, &BTreeSet::from([NodeId(0)]));
        let one = |name: &str| Scale { name: name.into(), uid: format!("uid-{name}"), replicas: 1 };
        assert_eq!(steps, [one("demo-p0-1"), one("demo-p0-2")]);
    }
}
