use super::{nodes::last_lines, *};
use crate::{
    cluster::{
        act::ActionOutcome,
        build::{address::Addresses, prerequisites, workload},
        observe::{Observed, StorageClasses},
        plan::{quorum, restart, scale_down},
        spec::ValidatedCluster,
    },
    fixtures::{cluster, validated},
};
use kube::ResourceExt;
use ottla_api::{
    ids::NodeId,
    names,
    rollout::{RolloutState, RolloutStatus},
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// The status and outcome of reconciling a cluster that has no status yet.
pub fn status_and_outcome(
    cluster: &ValidatedCluster,
    observed: &Observed,
    actions: &ActionOutcome,
) -> (KafkaClusterStatus, Outcome) {
    let resource = crate::fixtures::cluster(|_| {});
    let inputs = StatusInputs::new(&resource, cluster, observed, actions);
    (inputs.status(), outcome(&inputs))
}

fn ports() -> Addresses {
    Addresses::node_ports([("demo-main-0-external", 31001), ("demo-external-bootstrap", 31000)])
}

/// Observed objects with the PVC in `phase` and a pod with `status`. If `current`, the pod has the
/// StatefulSet's template.
pub fn observed(cluster: &ValidatedCluster, phase: &str, status: Option<Value>, current: bool) -> Observed {
    let workload = workload(cluster, &Observed::default(), &ports());
    let sets: Vec<_> = workload.nodes.into_iter().map(|n| n.stateful_set).collect();
    let mut pvcs = prerequisites(cluster, &Observed::default()).pvcs;
    pvcs[0].status = Some(serde_json::from_value(json!({"phase": phase})).unwrap());

    let template =
        if current { sets[0].annotations()[names::TEMPLATE_DIGEST].clone() } else { "before".to_owned() };
    let pods = status.map(|status| {
        serde_json::from_value(json!({
            "metadata": {"name": "demo-main-0-0", "labels": {names::BROKER: "true"}, "annotations": {names::TEMPLATE_DIGEST: template}}, "status": status
        }))
        .unwrap()
    });

    let classes = StorageClasses { names: BTreeSet::from(["standard".to_owned()]), has_default: true };
    Observed {
        pvcs,
        pods: pods.into_iter().collect(),
        storage_classes: Some(classes),
        stateful_sets: sets,
        ..Observed::default()
    }
}

/// The results of a reconciliation that sent no requests to the brokers.
pub fn action_outcome(cluster: &ValidatedCluster, observed: &Observed) -> ActionOutcome {
    let workload = workload(cluster, observed, &ports());
    ActionOutcome {
        security: Default::default(),
        addresses: ports(),
        address_updates: Default::default(),
        dynamic_config: Default::default(),
        restart: restart::plan(cluster, &workload, observed, &Default::default()),
        leaving: Vec::new(),
        scale_down: scale_down::ScaleDownPlan::default(),
        moves: Default::default(),
        quorum: None,
        voters: None,
        ca_notices: Vec::new(),
        refusals: Default::default(),
    }
}

pub fn ready() -> Value {
    json!({"hostIP": "10.0.0.7", "conditions": [{"type": "Ready", "status": "True"}]})
}

fn status_for(
    change: impl FnOnce(&mut Value),
    phase: &str,
    status: Option<Value>,
    current: bool,
) -> (KafkaClusterStatus, Outcome) {
    let cluster = validated(&cluster(change), &Observed::default()).unwrap();
    let observed = observed(&cluster, phase, status, current);
    status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed))
}

#[test]
fn names_the_unready_kubernetes_node_of_a_pod() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let unready = json!({"conditions": [{"type": "Ready", "status": "False"}]});
    let mut observed = observed(&cluster, "Bound", Some(unready), true);
    observed.pods[0].spec =
        Some(serde_json::from_value(json!({"nodeName": "m1", "containers": []})).unwrap());
    let outcome =
        |observed: &Observed| status_and_outcome(&cluster, observed, &action_outcome(&cluster, observed)).1;
    assert_eq!(outcome(&observed).reason, "PodStarting");

    observed.kube_nodes = Some(crate::kube_nodes::KubeNodes::not_ready(&["m1"]));
    let outcome = outcome(&observed);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("MachineAway", State::Degraded));
    assert!(outcome.message.contains("Kubernetes node m1 is not ready"), "{}", outcome.message);
}

#[test]
fn the_cluster_is_ready_when_its_pod_is_ready() {
    let (status, outcome) = status_for(|_| {}, "Bound", Some(ready()), true);
    assert_eq!(outcome.state, State::Ready);
    assert_eq!(status.node_ids, [0]);
    let addresses: Vec<_> = status.listeners.iter().map(|l| l.bootstrap_servers.as_deref()).collect();
    assert_eq!(addresses, [Some("demo-internal-bootstrap.shop.svc:9092"), Some("10.0.0.7:31000")]);
}

#[test]
fn an_overridden_host_is_the_bootstrap_address_too() {
    let change = |s: &mut Value| s["listeners"][1]["advertised"] = json!([{"node": 0, "host": "127.0.0.1"}]);
    let (status, _) = status_for(change, "Bound", Some(ready()), true);
    assert_eq!(status.listeners[1].bootstrap_servers.as_deref(), Some("127.0.0.1:31001"));
}

#[test]
fn a_nodeport_listener_has_no_bootstrap_address_without_a_pod() {
    let (status, outcome) = status_for(|_| {}, "Pending", None, true);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("PodMissing", State::Progressing));
    assert_eq!(status.listeners[1].bootstrap_servers, None);
}

#[test]
fn reports_a_missing_storage_class() {
    let change = |s: &mut Value| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("fast");
    let (_, outcome) = status_for(change, "Pending", None, true);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("StorageClassNotFound", State::Degraded));
    assert!(
        outcome.message.starts_with("spec.nodePools[main].storage.volumes[0].class:"),
        "{}",
        outcome.message
    );
    assert!(outcome.message.contains("fast"));

    // A manually provisioned volume needs no StorageClass.
    assert_eq!(status_for(change, "Bound", Some(ready()), true).1.state, State::Ready);
}

#[test]
fn reports_a_missing_default_storage_class() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let mut observed = observed(&cluster, "Pending", None, true);
    observed.storage_classes = Some(StorageClasses::default());

    let actions = action_outcome(&cluster, &observed);
    assert_eq!(status_and_outcome(&cluster, &observed, &actions).1.reason, "NoDefaultStorageClass");
}

#[test]
fn reports_the_termination_message_of_a_crashing_broker() {
    let status = json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 3,
        "state": {"waiting": {"reason": "CrashLoopBackOff", "message": "back-off"}},
        "lastState": {"terminated": {"exitCode": 1, "message": "error: num.partitions: 0 is below 1\n"}},
    }]});

    let (_, outcome) = status_for(|_| {}, "Bound", Some(status), true);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("PodFailing", State::Degraded));
    assert_eq!(
        outcome.message,
        "pod demo-main-0-0, container broker: CrashLoopBackOff: error: num.partitions: 0 is below 1"
    );
}

#[test]
fn reports_an_oom_kill_instead_of_the_last_log_lines() {
    let status = json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 3,
        "state": {"waiting": {"reason": "CrashLoopBackOff"}},
        "lastState": {"terminated": {"exitCode": 137, "reason": "OOMKilled", "message": "INFO serves\n"}},
    }]});

    let (_, outcome) = status_for(|_| {}, "Bound", Some(status), true);
    assert!(outcome.message.ends_with("exceeded resources.limits.memory"), "{}", outcome.message);
}

#[test]
fn names_the_pvc_of_a_log_directory_that_the_broker_rejects() {
    let error = "/var/lib/ottla/0/log/meta.properties: node.id is 1, expected 0: it belongs to another node";
    let status = json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"terminated": {"exitCode": 1, "message": error}},
    }]});
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let mut observed = observed(&cluster, "Bound", Some(status), true);
    observed.pods[0].spec = observed.stateful_sets[0].spec.as_ref().unwrap().template.spec.clone();

    let (_, outcome) = status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed));
    assert_eq!((outcome.reason.as_str(), outcome.state), ("PodFailing", State::Degraded));
    let expected = format!("Failed: {error}; /var/lib/ottla/0 is on PVC data-0-demo-main-0");
    assert!(outcome.message.ends_with(&expected), "{}", outcome.message);
}

#[test]
fn a_foreign_pvc_degrades_the_cluster_but_leaves_it_ready() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let mut observed = observed(&cluster, "Bound", Some(ready()), true);
    observed.foreign_pvcs = vec!["data-0-other-main-0".to_owned()];

    let (_, outcome) = status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed));
    assert_eq!((outcome.reason.as_str(), outcome.state), ("ClaimConflict", State::ReadyDegraded));
    assert!(outcome.message.contains("PVC data-0-other-main-0"), "{}", outcome.message);
}

#[test]
fn a_paused_cluster_is_neither_ready_nor_degraded() {
    let paused = |s: &mut Value| s["mode"] = json!("paused");
    let (_, outcome) = status_for(paused, "Bound", Some(ready()), true);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("Pausing", State::Progressing));

    let cluster = validated(&cluster(paused), &Observed::default()).unwrap();
    let mut stopped = observed(&cluster, "Bound", None, true);
    stopped.stateful_sets[0].spec.as_mut().unwrap().replicas = Some(0);
    let (_, outcome) = status_and_outcome(&cluster, &stopped, &action_outcome(&cluster, &stopped));
    assert_eq!((outcome.reason.as_str(), outcome.state), ("Paused", State::Stopped));
}

#[test]
fn reports_an_image_pull_failure() {
    let status = json!({"containerStatuses": [{
        "name": "broker", "image": "", "imageID": "", "ready": false, "restartCount": 0,
        "state": {"waiting": {"reason": "ImagePullBackOff", "message": "no such host"}},
    }]});

    let (_, outcome) = status_for(|_| {}, "Bound", Some(status), true);
    assert!(outcome.message.ends_with("ImagePullBackOff: no such host"), "{}", outcome.message);
}

#[test]
fn reports_pod_failures_that_appear_only_in_events() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let outcome_for = |pod: Option<Value>| {
        let mut observed = observed(&cluster, "Bound", pod, true);
        observed.pod_failures.insert("demo-main-0-0".to_owned(), "exceeded quota".to_owned());
        status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed)).1
    };

    let rejected = outcome_for(None);
    assert_eq!((rejected.reason.as_str(), rejected.state), ("PodRefused", State::Degraded));
    assert!(rejected.message.ends_with("exceeded quota"), "{}", rejected.message);

    assert_eq!(outcome_for(Some(json!({}))).reason, "PodHeldUp");
    assert_eq!(outcome_for(Some(ready())).state, State::Ready);
}

#[test]
fn a_refused_pod_is_reported_before_one_that_is_only_missing() {
    let three = cluster(|spec| spec["nodePools"][0]["replicas"] = json!(3));
    let cluster = validated(&three, &Observed::default()).unwrap();
    let mut observed = observed(&cluster, "Bound", None, true);
    observed.pod_failures.insert("demo-main-2-0".to_owned(), "exceeded quota".to_owned());

    let (_, outcome) = status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed));
    assert_eq!((outcome.reason.as_str(), outcome.state), ("PodRefused", State::Degraded));
    assert!(outcome.message.ends_with("exceeded quota; 2 other pods are not ready"), "{}", outcome.message);
}

#[test]
fn reports_the_scheduler_message() {
    let status = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "0/3 nodes are available"}]});
    let (_, outcome) = status_for(|_| {}, "Bound", Some(status), true);
    assert_eq!(outcome.reason, "PodUnschedulable");
    assert!(outcome.message.contains("0/3 nodes"));
}

#[test]
fn reports_a_lost_quorum_with_its_cause() {
    let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
    let failing = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": "no room"}]});
    let outcome_for = |pod: Option<&Value>, voters: &[i32], reported: Option<Vec<i32>>| {
        let observed = observed(&cluster, "Bound", pod.cloned(), true);
        let actions = ActionOutcome { voters: reported, ..action_outcome(&cluster, &observed) };
        let mut resource = crate::fixtures::cluster(|_| {});
        resource.status = Some(KafkaClusterStatus { voters: voters.to_vec(), ..Default::default() });
        outcome(&StatusInputs::new(&resource, &cluster, &observed, &actions))
    };

    let lost = outcome_for(Some(&failing), &[0, 1, 2], None);
    assert_eq!((lost.reason.as_str(), lost.state), ("QuorumLost", State::Degraded));
    let expected = "0 of 3 controllers are ready, but 2 are needed to elect leaders and change topics: pod \
        demo-main-0-0: no room";
    assert_eq!(lost.message, expected);

    let known = Some(vec![0, 1, 2]);
    assert_eq!(
        outcome_for(Some(&failing), &[0, 1, 2], known).reason,
        "PodUnschedulable",
        "the quorum responds"
    );
    assert_eq!(outcome_for(Some(&failing), &[0], None).reason, "PodUnschedulable", "a single voter");
    assert_eq!(outcome_for(None, &[0, 1, 2], None).reason, "PodMissing", "all nodes are starting");
}

#[test]
fn a_pod_with_an_old_template_serves_until_it_restarts() {
    let (_, outcome) = status_for(|_| {}, "Bound", Some(ready()), false);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("Restarting", State::ReadyProgressing));
}

/// The status and outcome of a ready single-node cluster, after `change` to the reconciliation's results.
fn status_after(change: impl FnOnce(&mut ActionOutcome)) -> (KafkaClusterStatus, Outcome) {
    let cluster = validated(&cluster(|s| s["rack"] = json!({})), &Observed::default()).unwrap();
    let observed = observed(&cluster, "Bound", Some(ready()), true);
    let mut actions = action_outcome(&cluster, &observed);
    change(&mut actions);
    status_and_outcome(&cluster, &observed, &actions)
}

fn add_leaving_node(actions: &mut ActionOutcome, reason: &str) {
    let id = NodeId(3);
    actions.leaving = vec![scale_down::LeavingNode {
        id,
        pool: "main".into(),
        name: "demo-main-3".into(),
        is_broker: true,
        stateful_set_uid: None,
        has_pod: true,
        is_running: true,
    }];
    actions.scale_down.pending.insert(id, reason.to_owned());
}

#[test]
fn a_blocked_scale_down_names_the_field_and_keeps_the_broker() {
    let (status, outcome) = status_after(|actions| {
        add_leaving_node(
            actions,
            "cannot be removed: topic orders has replication factor 4, but only 3 eligible brokers would \
             remain",
        );
        actions.scale_down.blocked.insert(NodeId(3));
    });

    assert_eq!((outcome.reason.as_str(), outcome.state), ("ScaleDownBlocked", State::ReadyDegraded));
    assert!(
        outcome.message.starts_with("spec.nodePools[main].replicas: node 3 cannot be removed"),
        "{}",
        outcome.message
    );
    let nodes: Vec<_> = status.nodes.iter().map(|n| (n.id, n.pending.is_some())).collect();
    assert_eq!(nodes, [(0, false), (3, true)]);
    assert_eq!(status.node_ids, [0]);
}

#[test]
fn scale_down_and_voter_changes_are_reported_as_progressing() {
    let (_, outcome) = status_after(|actions| add_leaving_node(actions, "leaves"));
    assert_eq!((outcome.reason.as_str(), outcome.state), ("ScalingDown", State::ReadyProgressing));

    let (status, outcome) = status_after(|actions| {
        actions.quorum =
            Some(quorum::QuorumPlan::Blocked("controller 1 has not caught up with the metadata yet".into()));
        actions.voters = Some(vec![2, 0]);
    });
    assert_eq!((outcome.reason.as_str(), outcome.state), ("QuorumChanging", State::ReadyProgressing));
    assert!(outcome.message.contains("controller 1"));
    assert_eq!(status.voters, [0, 2]);
}

#[test]
fn names_a_pending_pvc() {
    let scheduled = json!({"conditions": [{"type": "PodScheduled", "status": "True"}]});
    let (_, outcome) = status_for(|_| {}, "Pending", Some(scheduled.clone()), true);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("ClaimPending", State::Progressing));
    assert!(outcome.message.starts_with("pod demo-main-0-0: PVC data-0-demo-main-0 is not bound"));
    assert_eq!(status_for(|_| {}, "Bound", Some(scheduled), true).1.reason, "PodStarting");

    let message_for = |cause: &str| {
        let status = json!({"conditions": [{"type": "PodScheduled", "status": "False", "message": cause}]});
        status_for(|_| {}, "Pending", Some(status), true).1.message
    };
    assert!(
        message_for("pod has unbound immediate PersistentVolumeClaims").contains("PVC data-0-demo-main-0")
    );
    assert_eq!(
        message_for("Insufficient cpu"),
        "pod demo-main-0-0: Insufficient cpu",
        "the PVC is not the cause"
    );
}

#[test]
fn reports_a_node_whose_restart_is_blocked() {
    let blocker =
        "is not being restarted: partition audit-0 would drop below min.insync.replicas without this node";
    let (_, outcome) = status_after(|actions| {
        actions.restart.pending = [(NodeId(0), blocker.to_owned())].into();
        let reason = Some(blocker.to_owned());
        actions.restart.rollout = Some(RolloutStatus { state: RolloutState::Held, node: Some(0), reason });
    });

    assert_eq!((outcome.reason.as_str(), outcome.state), ("RolloutHeld", State::Ready));
    assert_eq!(outcome.message, format!("all nodes are ready; node 0 {blocker}"));
}

#[test]
fn rebalancing_is_reported_with_lower_priority_than_scale_down() {
    let add_new_brokers = |actions: &mut ActionOutcome| actions.moves.status.filling = vec![3, 4];
    let (status, outcome) = status_after(add_new_brokers);
    assert_eq!((outcome.reason.as_str(), outcome.state), ("Rebalancing", State::ReadyProgressing));
    assert_eq!(outcome.message, "rebalancing partitions onto new brokers (3, 4)");
    assert_eq!(status.reassignment.filling, [3, 4]);

    let (_, outcome) = status_after(|actions| {
        add_new_brokers(actions);
        add_leaving_node(actions, "leaves");
    });
    assert_eq!(outcome.reason, "ScalingDown");
}

#[test]
fn counts_further_unready_pods() {
    let three = |s: &mut Value| s["nodePools"][0]["replicas"] = json!(3);
    let (status, outcome) = status_for(three, "Bound", Some(ready()), true);
    assert_eq!(outcome.state, State::Progressing);
    assert!(outcome.message.ends_with("; 1 other pod is not ready"), "{}", outcome.message);
    assert_eq!(status.nodes.iter().map(|n| n.ready).collect::<Vec<_>>(), [true, false, false]);
}

#[test]
fn warns_about_inadvisable_controller_counts() {
    let warnings = |change: &dyn Fn(&mut Value)| status_for(change, "Bound", Some(ready()), true).0.warnings;
    let replicas = |n: i32| move |s: &mut Value| s["nodePools"][0]["replicas"] = json!(n);

    assert_eq!(warnings(&replicas(1)).len(), 0);
    assert!(
        warnings(&replicas(2))[0]
            .contains("2 controllers tolerate 0 failure(s), the same as 1 controller(s)")
    );
    assert_eq!(warnings(&replicas(3)).len(), 0);
    assert_eq!(warnings(&replicas(10)).len(), 2);
}

#[test]
fn warns_about_a_pod_without_its_rack_label() {
    let cluster = validated(&cluster(|s| s["rack"] = json!({})), &Observed::default()).unwrap();
    let mut observed = observed(&cluster, "Bound", Some(ready()), true);
    observed.pods[0].spec =
        Some(serde_json::from_value(json!({"nodeName": "machine", "containers": []})).unwrap());

    let (status, _) = status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed));
    assert!(status.warnings[0].starts_with("spec.rack: pod demo-main-0-0"), "{:?}", status.warnings);

    observed.pods[0].labels_mut().insert("topology.kubernetes.io/zone".into(), "a".into());
    let (status, _) = status_and_outcome(&cluster, &observed, &action_outcome(&cluster, &observed));
    assert_eq!((status.warnings.len(), status.nodes[0].rack.as_deref()), (0, Some("a")));
}

#[test]
fn keeps_only_the_tail_of_a_long_termination_message() {
    let text = format!("{}the end", "é".repeat(2000));
    let tail = last_lines(&text);
    assert!(tail.len() <= 1000 && tail.ends_with("the end"));
}

#[test]
fn a_pending_listener_address_does_not_block_readiness() {
    let use_load_balancer = |s: &mut Value| s["listeners"][1]["type"] = json!("loadbalancer");
    let cluster = validated(&cluster(use_load_balancer), &Observed::default()).unwrap();
    let observed = observed(&cluster, "Bound", Some(ready()), true);
    let mut actions = action_outcome(&cluster, &observed);

    let (mut status, outcome) = status_and_outcome(&cluster, &observed, &actions);
    assert_eq!(outcome.state, State::Ready);
    assert_eq!((&status.listeners[1].bootstrap_servers, status.listeners[1].pending.len()), (&None, 2));

    let resource = crate::fixtures::cluster(|_| {});
    let problem = |status: &KafkaClusterStatus, actions: &ActionOutcome| {
        listeners::problem(status, &StatusInputs::new(&resource, &cluster, &observed, actions))
    };
    let (reason, message) = problem(&status, &actions).unwrap();
    assert_eq!(reason, "AddressPending");
    assert!(
        message.starts_with("listener external: Service demo-external-bootstrap: waiting for a load"),
        "{message}"
    );

    status.listeners[1].pending.clear();
    assert_eq!(problem(&status, &actions), None);
    actions.address_updates.unreachable.insert(NodeId(0), "no route".to_owned());
    let (reason, message) = problem(&status, &actions).unwrap();
    assert_eq!(
        (reason.as_str(), &*message),
        ("BrokerUnreached", "failed to update the advertised listeners of node 0: no route; will retry")
    );
}
