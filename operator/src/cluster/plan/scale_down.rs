//! Plans the removal of nodes that are no longer in the spec, one step per reconciliation.
//!
//! A broker is removed once it has no replicas ([`super::reassignment`] moves them), and a controller once it
//! is no longer a voter ([`super::quorum`]). The node's StatefulSet is deleted first. When its process has
//! exited, the broker is unregistered and the node's other objects are deleted. If its PVCs are retained and
//! the pool is scaled up again, the same node returns with them.

use super::reassignment;
use crate::cluster::{
    observe::{KafkaState, Observed, pod},
    spec::ValidatedCluster,
};
use kube::ResourceExt;
use ottla_api::{
    ids::NodeId,
    names::{self, pool_and_id},
};
use ottla_quorum::MetadataImage;
use std::collections::{BTreeMap, BTreeSet};

/// A node that is being removed.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LeavingNode {
    /// The node ID.
    pub id: NodeId,
    /// The node pool's name.
    pub pool: String,
    /// The name of the node's objects.
    pub name: String,
    /// The node has the broker role.
    pub is_broker: bool,
    /// The UID of the StatefulSet, if it still exists.
    pub stateful_set_uid: Option<String>,
    /// The pod still exists.
    pub has_pod: bool,
    /// The process is running.
    pub is_running: bool,
}

/// The scale-down actions of one reconciliation.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct ScaleDownPlan {
    /// The nodes that are not fully removed yet, each with its status message.
    pub pending: BTreeMap<NodeId, String>,
    /// The nodes that cannot be removed at present. They keep their replicas and remain voters.
    pub blocked: BTreeSet<NodeId>,
    /// The nodes that still have replicas. They remain voters until they have none.
    pub with_replicas: BTreeSet<NodeId>,
    /// The next step.
    pub step: Option<ScaleDownStep>,
}

/// A step in the removal of a node.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum ScaleDownStep {
    /// Delete the StatefulSet with this name and uid.
    Stop {
        /// The node.
        id: NodeId,
        /// Name of the set.
        name: String,
        /// Its uid.
        uid: String,
    },
    /// The process has exited. Unregister the node if it is a broker, and then delete its remaining objects.
    Unregister {
        /// The node.
        id: NodeId,
        /// It was registered as a broker.
        is_broker: bool,
    },
}

/// The existing nodes that are not in the spec, ordered by ID.
pub fn leaving(cluster: &ValidatedCluster, observed: &Observed) -> Vec<LeavingNode> {
    let desired_ids: BTreeSet<NodeId> = cluster.nodes.iter().map(|n| n.id).collect();
    let sets = observed.stateful_sets.iter().filter_map(pool_and_id);
    let maps = observed.config_maps.iter().filter_map(pool_and_id);
    let existing_nodes: BTreeMap<NodeId, String> = sets.chain(maps).map(|(pool, id)| (id, pool)).collect();
    let removed = existing_nodes.into_iter().filter(|(id, _)| !desired_ids.contains(id));
    removed.map(|(id, pool)| node(cluster, observed, id, pool)).collect()
}

/// The registered brokers that are not in the spec and of which only PVCs are left, because the cluster was
/// deleted before their removal finished.
pub fn orphaned_brokers(
    cluster: &ValidatedCluster,
    observed: &Observed,
    leaving: &[LeavingNode],
    image: &MetadataImage,
) -> Vec<LeavingNode> {
    let is_known = |id: NodeId| {
        cluster.nodes.iter().any(|node| node.id == id) || leaving.iter().any(|node| node.id == id)
    };
    let pvc_nodes = observed
        .pvcs
        .iter()
        .filter_map(|pvc| names::parse_pvc_name(&cluster.name, &names::canonical_pvc_name(pvc)));
    let orphans =
        pvc_nodes.filter(|(.., id)| !is_known(*id) && image.broker(id.0).is_some_and(|broker| broker.fenced));
    let orphans: BTreeMap<NodeId, String> = orphans.map(|(_, pool, id)| (id, pool)).collect();
    orphans.into_iter().map(|(id, pool)| node(cluster, observed, id, pool)).collect()
}

fn node(cluster: &ValidatedCluster, observed: &Observed, id: NodeId, pool: String) -> LeavingNode {
    let name = names::node(&cluster.name, &pool, id);
    let set = observed.stateful_sets.iter().find(|s| s.name_any() == name);
    let map = observed.config_maps.iter().find(|m| m.name_any() == name);
    let roles = map.and_then(|m| m.data.as_ref()?.get(names::CONFIG_FILE)).and_then(|text| {
        let line = text.lines().find_map(|l| l.strip_prefix("process.roles="))?;
        Some(line.split(',').any(|role| role == "broker"))
    });
    let pod = observed.pods.iter().find(|p| p.name_any() == names::pod(&name));

    LeavingNode {
        id,
        pool,
        is_broker: roles.unwrap_or(true),
        stateful_set_uid: set.and_then(ResourceExt::uid),
        has_pod: pod.is_some(),
        is_running: pod.is_some_and(pod::is_running),
        name,
    }
}

/// Plans the next scale-down step.
pub fn plan(
    leaving: &[LeavingNode],
    kafka_state: &KafkaState,
    moves: &reassignment::ReassignmentPlan,
) -> ScaleDownPlan {
    let mut plan = ScaleDownPlan::default();
    let states = leaving.iter().rev().map(|node| (node, removal_state(node, kafka_state, moves)));
    let mut states: Vec<_> = states.collect();
    // Stopped nodes come first. Until they are unregistered, the controller counts them as down and lets no
    // other node stop.
    let is_last =
        |state: &RemovalState| !matches!(state, RemovalState::Step(ScaleDownStep::Unregister { .. }));
    states.sort_by_key(|(node, state)| (is_last(state), node.is_running));

    for (node, state) in states {
        match state {
            RemovalState::Step(step) if plan.step.is_none() => {
                plan.pending.insert(node.id, "is being removed".to_owned());
                plan.step = Some(step);
            }
            RemovalState::Step(_) => {
                plan.pending.insert(node.id, "is waiting for its turn to be removed".to_owned());
            }
            RemovalState::Waiting(why) => {
                plan.pending.insert(node.id, format!("is being removed; {why}"));
            }
            RemovalState::HasReplicas(why) => {
                plan.with_replicas.insert(node.id);
                plan.pending.insert(node.id, format!("is being removed; {why}"));
            }
            RemovalState::Blocked(why) => {
                plan.blocked.insert(node.id);
                plan.pending.insert(node.id, format!("cannot be removed: {why}"));
            }
        }
    }
    plan
}

enum RemovalState {
    Step(ScaleDownStep),
    Waiting(String),
    HasReplicas(String),
    Blocked(String),
}

/// The reason why a broker's replicas prevent its removal, if they do.
fn check_replicas(
    node: &LeavingNode,
    kafka_state: &KafkaState,
    moves: &reassignment::ReassignmentPlan,
) -> Option<RemovalState> {
    if let Some(why) = &moves.rejection {
        return Some(RemovalState::Blocked(why.clone()));
    }
    let Some(placement) = &kafka_state.placement else {
        return Some(RemovalState::HasReplicas("waiting for the controllers to respond".to_owned()));
    };

    let message = match placement.on(node.id.0).count() {
        0 => return None,
        1 => "1 partition still has a replica on it".to_owned(),
        count => format!("{count} partitions still have replicas on it"),
    };
    let wait_message = moves.wait_reason.as_ref().map(|why| format!("; the reassignment is waiting: {why}"));
    Some(RemovalState::HasReplicas(message + &wait_message.unwrap_or_default()))
}

fn removal_state(
    node: &LeavingNode,
    kafka_state: &KafkaState,
    moves: &reassignment::ReassignmentPlan,
) -> RemovalState {
    if node.is_broker
        && let Some(state) = check_replicas(node, kafka_state, moves)
    {
        return state;
    }

    let Some(uid) = &node.stateful_set_uid else {
        return match node.has_pod {
            true => RemovalState::Waiting("its pod is stopping".to_owned()),
            false if moves.has_settings_on(node.id.0) => RemovalState::Waiting(
                "reverting the broker settings that were used to move its replicas".to_owned(),
            ),
            false => RemovalState::Step(ScaleDownStep::Unregister { id: node.id, is_broker: node.is_broker }),
        };
    };

    let Some(quorum) = &kafka_state.quorum else {
        return RemovalState::Waiting("waiting until the active controller is known".to_owned());
    };
    if quorum.voters.iter().any(|v| v.id == node.id.0) {
        return RemovalState::Waiting("waiting for it to be removed from the voters".to_owned());
    }

    RemovalState::Step(ScaleDownStep::Stop { id: node.id, name: node.name.clone(), uid: uid.clone() })
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::build::workload,
        fixtures::{cluster, validated},
        kafka::{PartitionPlacement, Placement, Quorum, quorum::QuorumReplica},
    };
    use serde_json::json;

    fn replica(id: i32) -> QuorumReplica {
        QuorumReplica {
            id,
            directory: ottla_api::ids::Uuid::from_bytes([1; 16]),
            caught_up_ms: 0,
            fetched_ms: 0,
        }
    }

    fn kafka_state(voters: &[i32], replicas: &[i32]) -> KafkaState {
        let partition = PartitionPlacement {
            name: "orders-0".into(),
            replicas: replicas.to_vec(),
            isr: replicas.to_vec(),
        };
        KafkaState {
            quorum: Some(Quorum {
                leader: Some(0),
                voters: voters.iter().map(|id| replica(*id)).collect(),
                observers: Vec::new(),
            }),
            placement: Some(Placement(vec![partition])),
            ..KafkaState::default()
        }
    }

    /// The leaving nodes after scaling from three nodes to one. If `stopped`, the last one has no
    /// StatefulSet.
    fn two_leaving_nodes(stopped: bool) -> Vec<LeavingNode> {
        let three =
            validated(&cluster(|s| s["nodePools"][0]["replicas"] = json!(3)), &Observed::default()).unwrap();
        let rendered =
            workload(&three, &Observed::default(), &crate::cluster::build::address::Addresses::default());

        let mut observed = Observed::default();
        for node in rendered.nodes {
            let mut set = node.stateful_set;
            set.metadata.uid = Some(format!("uid-{}", set.name_any()));
            observed.stateful_sets.push(set);
            observed.config_maps.push(node.config_map);
        }
        if stopped {
            observed.stateful_sets.truncate(2);
        }

        let one = validated(&cluster(|_| {}), &observed).unwrap();
        leaving(&one, &observed)
    }

    #[test]
    fn removes_the_highest_node_ids() {
        let nodes = two_leaving_nodes(false);
        assert_eq!(nodes.iter().map(|n| (n.id.0, n.is_broker)).collect::<Vec<_>>(), [(1, true), (2, true)]);
    }

    #[test]
    fn a_broker_with_replicas_keeps_running_and_remains_a_voter() {
        let moves = reassignment::ReassignmentPlan {
            wait_reason: Some("pod a is not ready".into()),
            ..reassignment::ReassignmentPlan::default()
        };
        let plan = plan(&two_leaving_nodes(false), &kafka_state(&[0, 1, 2], &[0, 2]), &moves);

        assert_eq!((plan.with_replicas, plan.blocked), (BTreeSet::from([NodeId(2)]), BTreeSet::new()));
        let expected = "is being removed; 1 partition still has a replica on it; the reassignment is waiting: \
            pod a is not ready";
        assert_eq!(plan.pending[&NodeId(2)], expected);
        assert!(plan.pending[&NodeId(1)].contains("removed from the voters"), "{:?}", plan.pending);
        assert_eq!(plan.step, None);
    }

    #[test]
    fn removes_no_broker_if_the_replicas_do_not_fit() {
        let moves = reassignment::ReassignmentPlan {
            rejection: Some("topic orders".into()),
            ..reassignment::ReassignmentPlan::default()
        };
        let plan = plan(&two_leaving_nodes(false), &kafka_state(&[0], &[0]), &moves);
        assert_eq!((plan.blocked.len(), plan.step), (2, None));
        assert_eq!(plan.pending[&NodeId(1)], "cannot be removed: topic orders");
    }

    #[test]
    fn stops_one_node_at_a_time_once_it_is_empty_and_not_a_voter() {
        let result = plan(
            &two_leaving_nodes(false),
            &kafka_state(&[0], &[0]),
            &reassignment::ReassignmentPlan::default(),
        );
        let stop =
            ScaleDownStep::Stop { id: NodeId(2), name: "demo-main-2".into(), uid: "uid-demo-main-2".into() };
        assert_eq!(result.step, Some(stop));
        assert_eq!(result.pending.len(), 2);
    }

    #[test]
    fn unregisters_a_stopped_broker_unless_it_has_replicas_again() {
        let unregister = ScaleDownStep::Unregister { id: NodeId(2), is_broker: true };
        let mut moves = reassignment::ReassignmentPlan::default();
        assert_eq!(
            plan(&two_leaving_nodes(true), &kafka_state(&[0, 1], &[0]), &moves).step,
            Some(unregister)
        );
        assert_eq!(
            plan(&two_leaving_nodes(true), &kafka_state(&[0, 1], &[2]), &moves).with_replicas,
            BTreeSet::from([NodeId(2)])
        );

        moves.status.cordoned.push(2);
        assert_eq!(
            plan(&two_leaving_nodes(true), &kafka_state(&[0, 1], &[0]), &moves).step,
            None,
            "still cordoned"
        );
    }

    #[test]
    fn unregisters_a_stopped_broker_before_stopping_another() {
        let mut leaving = two_leaving_nodes(false);
        leaving[0].stateful_set_uid = None;
        let result = plan(&leaving, &kafka_state(&[0], &[0]), &reassignment::ReassignmentPlan::default());
        assert_eq!(
            result.step,
            Some(ScaleDownStep::Unregister { id: NodeId(1), is_broker: true }),
            "not the highest first"
        );

        leaving[0].has_pod = true;
        let result = plan(&leaving, &kafka_state(&[0], &[0]), &reassignment::ReassignmentPlan::default());
        assert!(matches!(result.step, Some(ScaleDownStep::Stop { id: NodeId(2), .. })), "{result:?}");
    }

    #[test]
    fn removes_a_node_that_is_down_before_a_running_one() {
        let mut leaving = two_leaving_nodes(false);
        leaving[1].is_running = true;
        let result = plan(&leaving, &kafka_state(&[0], &[0]), &reassignment::ReassignmentPlan::default());
        assert!(matches!(result.step, Some(ScaleDownStep::Stop { id: NodeId(1), .. })), "{result:?}");
    }

    #[test]
    fn does_nothing_while_the_kafka_state_is_unknown() {
        let plan = plan(
            &two_leaving_nodes(false),
            &KafkaState::default(),
            &reassignment::ReassignmentPlan::default(),
        );
        assert_eq!((plan.step, plan.pending.len()), (None, 2));
    }
}
