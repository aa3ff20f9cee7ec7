use serde_json::{Value, json};

use super::*;

fn cluster(spec: &Value, status: &Value) -> Cluster {
    let cluster = json!({"metadata": {"name": "demo", "generation": 2}, "spec": spec, "status": status});
    let cluster = Cluster::try_from(cluster).unwrap();
    assert!(cluster.unreadable.is_empty(), "{:?}", cluster.unreadable);
    cluster
}

fn condition(type_: &str, status: &str, reason: &str, message: &str) -> Value {
    let time = "2026-01-01T00:00:00Z";
    json!({"type": type_, "status": status, "reason": reason, "message": message, "lastTransitionTime": time})
}

fn node(id: i32, pending: Option<&str>) -> Value {
    json!({"id": id, "name": format!("demo-a-{id}"), "pool": "a", "ready": false, "pending": pending})
}

fn found(status: &Value) -> Vec<Finding> {
    findings(&cluster(&json!({}), status), &[])
}

#[test]
fn a_cause_is_told_once_with_its_pod_and_its_remedy() {
    let conditions = [("Ready", "False"), ("Degraded", "True")]
        .map(|(type_, status)| condition(type_, status, "PodUnschedulable", "pod demo-a-11-0: full"));
    let nodes = [node(1, None), node(11, None)];
    let [finding] = &found(&json!({"observedGeneration": 2, "conditions": conditions, "nodes": nodes}))[..]
    else {
        panic!("not one finding");
    };
    assert_eq!(finding.command.as_deref(), Some("describe pod demo-a-11-0"));
    assert!(finding.advice.as_ref().unwrap().contains("kubectl uncordon"));
}

#[test]
fn a_cluster_as_asked_for_has_no_finding_and_an_unseen_one_has() {
    let conditions =
        [("Ready", "True"), ("Degraded", "False"), ("StoreReachable", "True"), ("StoreFenced", "False")]
            .map(|(type_, status)| condition(type_, status, "AsExpected", ""));
    assert_eq!(found(&json!({"observedGeneration": 2, "conditions": conditions})), []);
    assert_eq!(found(&json!({"observedGeneration": 1, "conditions": conditions}))[0].reason, "NotSeen");
}

#[test]
fn consent_is_proposed_only_where_it_helps() {
    let command = |paused: bool, node: Option<i32>| {
        let status = json!({"plan": {"id": "a", "nodes": []}, "rollout": {"state": "Held", "node": node}});
        of_plan(&cluster(&json!({"rollout": {"paused": paused}}), &status)).unwrap().command
    };
    assert_eq!(command(false, None).unwrap(), "ottla approve --kafka=demo");
    assert_eq!(command(true, None).unwrap(), "edit kafkaclusters.ottla.dev/demo");
    assert_eq!(command(false, Some(1)), None);
}

#[test]
fn a_node_that_waits_is_named_unless_a_condition_or_the_plan_has_it() {
    let nodes = [0, 1, 2].map(|id| node(id, Some("waits")));
    let conditions = [condition("Progressing", "True", "A", "node 0 waits")];
    let plan = json!({"id": "a", "nodes": [{"node": 1, "changes": []}]});
    let all =
        found(&json!({"observedGeneration": 2, "conditions": conditions, "nodes": nodes, "plan": plan}));
    assert_eq!(
        Vec::from_iter(all.iter().map(Finding::headline)),
        ["A: node 0 waits", "NodeWaits: node 2 waits"]
    );
}

#[test]
fn topics_that_wait_for_the_same_are_one_finding() {
    let topic = |number| {
        let ready = condition("Ready", "False", "ClusterNotReady", "it starts");
        json!({"kind": "KafkaTopic", "metadata": {"name": format!("t{number}")}, "status": {"conditions": [ready]}})
    };
    let topics: Vec<Member> = serde_json::from_value((0..7).map(topic).collect()).unwrap();
    let said = Vec::from_iter(of_members(&topics).iter().map(Finding::headline));
    assert_eq!(said, ["ClusterNotReady: KafkaTopic t0, t1, t2, t3, t4 and 2 more: it starts"]);
}

#[test]
fn advice_is_that_for_the_kind() {
    assert_eq!(advice("KafkaUser", "Conflict").unwrap(), "Delete one of the two `KafkaUser`s.");
    assert_eq!(
        advice("KafkaTopic", "Conflict").unwrap(),
        "Delete one of the two `KafkaTopic`s. The topic is kept."
    );
    assert_eq!(
        advice(CLUSTER, "VolumeLost").unwrap(),
        "Restore the volume, or rebuild the node from the other replicas. See Volumes (docs/operations/volumes.md)."
    );
    assert_eq!(advice(CLUSTER, "TopicDeleted"), None);
}
