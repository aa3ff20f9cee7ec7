//! Role changes of a node pool. A node gains a role by restarting, and becomes a voter only afterward. It
//! hands over its vote or replicas before the restart that drops the role, because the cluster depends on it
//! until then.

use crate::{
    cluster::{
        observe::{KafkaState, Observed, pod},
        spec::Node,
    },
    kafka::{Quorum, quorum::QuorumReplica},
};
use k8s_openapi::api::apps::v1::StatefulSet;
use kube::ResourceExt;
use ottla_api::names;

/// The reason why `node` cannot yet drop a role that it has in `set`.
pub fn removal_blocker(node: &Node, set: &StatefulSet, kafka_state: &KafkaState) -> Option<String> {
    if pod::template_has_role(set, names::CONTROLLER) && !node.is_controller() {
        let Some(quorum) = &kafka_state.quorum else {
            return Some("keeps the controller role until the active controller is known".to_owned());
        };
        if quorum.voters.iter().any(|v| v.id == node.id.0) {
            return Some("keeps the controller role until it has been removed from the voters".to_owned());
        }
    }

    if pod::template_has_role(set, names::BROKER) && !node.is_broker() {
        let Some(placement) = &kafka_state.placement else {
            return Some(
                "keeps the broker role until the operator can confirm that it has no replicas".to_owned(),
            );
        };
        if let Some(partition) = placement.on(node.id.0).next() {
            return Some(format!(
                "keeps the broker role: it still has a replica of partition {}",
                partition.name
            ));
        }
    }

    None
}

/// The quorum without the observers that are not running as controllers. Brokers are observers too, but
/// cannot become voters.
pub fn without_broker_observers(quorum: &Quorum, observed: &Observed) -> Quorum {
    let runs_as_controller = |replica: &&QuorumReplica| {
        let id = replica.id.to_string();
        observed.pods.iter().any(|pod| {
            pod.labels().get(names::NODE) == Some(&id) && pod.labels().contains_key(names::CONTROLLER)
        })
    };
    let observers = quorum.observers.iter().filter(runs_as_controller).copied().collect();
    Quorum { observers, ..quorum.clone() }
}

#[cfg(test)]
mod tests;
