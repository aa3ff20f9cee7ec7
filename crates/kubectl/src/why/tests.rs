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

fn findings_for_status(status: &Value) -> Vec<Finding> {
    findings(&cluster(&json!({}), status), &[])
}

#[test]
fn reports_a_problem_once_with_its_pod_and_advice() {
    let conditions = [("Ready", "False"), ("Degraded", "True")]
        .map(|(type_, status)| condition(type_, status, "PodUnschedulable", "pod demo-a-11-0: full"));
    let nodes = [node(1, None), node(11, None)];

    let [finding] =
        &findings_for_status(&json!({"observedGeneration": 2, "conditions": conditions, "nodes": nodes}))[..]
    else {
        panic!("expected exactly one finding");
    };

    assert_eq!(finding.command.as_deref(), Some("describe pod demo-a-11-0"));
    assert!(finding.advice.as_ref().unwrap().contains("kubectl uncordon"));
}

#[test]
fn healthy_cluster_has_findings_only_if_its_generation_is_unobserved() {
    let conditions =
        [("Ready", "True"), ("Degraded", "False"), ("StoreReachable", "True"), ("StoreFenced", "False")]
            .map(|(type_, status)| condition(type_, status, "AsExpected", ""));

    assert_eq!(findings_for_status(&json!({"observedGeneration": 2, "conditions": conditions})), []);
    assert_eq!(
        findings_for_status(&json!({"observedGeneration": 1, "conditions": conditions}))[0].reason,
        "NotSeen"
    );
}

#[test]
fn suggests_approval_only_if_it_unblocks_the_rollout() {
    let command = |paused: bool, node: Option<i32>| {
        let status = json!({"plan": {"id": "a", "nodes": []}, "rollout": {"state": "Held", "node": node}});
        rollout_finding(&cluster(&json!({"rollout": {"paused": paused}}), &status)).unwrap().command
    };

    assert_eq!(command(false, None).unwrap(), "ottla approve --kafka=demo");
    assert_eq!(command(true, None).unwrap(), "edit kafkaclusters.ottla.dev/demo");
    assert_eq!(command(false, Some(1)), None);
}

#[test]
fn reports_a_pending_node_unless_a_condition_or_the_plan_covers_it() {
    let nodes = [0, 1, 2].map(|id| node(id, Some("waits")));
    let conditions = [condition("Progressing", "True", "A", "node 0 waits")];
    let plan = json!({"id": "a", "nodes": [{"node": 1, "changes": []}]});

    let all = findings_for_status(
        &json!({"observedGeneration": 2, "conditions": conditions, "nodes": nodes, "plan": plan}),
    );
    assert_eq!(
        Vec::from_iter(all.iter().map(Finding::headline)),
        ["A: node 0 waits", "NodeWaits: node 2 waits"]
    );
}

#[test]
fn groups_topics_with_the_same_problem_into_one_finding() {
    let topic = |number| {
        let ready = condition("Ready", "False", "ClusterNotReady", "it starts");
        json!({"kind": "KafkaTopic", "metadata": {"name": format!("t{number}")}, "status": {"conditions": [ready]}})
    };
    let topics: Vec<DependentResource> = serde_json::from_value((0..7).map(topic).collect()).unwrap();
    let demo = cluster(&json!({}), &json!({}));

    let headlines = Vec::from_iter(dependent_findings(&demo, &topics).iter().map(Finding::headline));
    assert_eq!(headlines, ["ClusterNotReady: KafkaTopic t0, t1, t2, t3, t4 and 2 more: it starts"]);
}

#[test]
fn advice_depends_on_the_resource_kind() {
    let rest =
        "or designate the owner. See Resolve a conflict (docs/operations/topics.md#resolve-a-conflict).";
    for kind in ["KafkaUser", "KafkaTopic"] {
        assert_eq!(advice(kind, "Conflict").unwrap(), format!("Delete the wrong `{kind}`, {rest}"));
    }

    assert_eq!(
        advice(CLUSTER, "VolumeLost").unwrap(),
        "Restore the volume, or rebuild the node from the other replicas. See Volumes (docs/operations/volumes.md)."
    );
    assert_eq!(advice(CLUSTER, "TopicDeleted"), None);
}

#[test]
fn reports_a_secondary_reason_as_a_separate_finding() {
    let conditions = [
        condition("Ready", "False", "PodFailing", "it exits"),
        condition("Degraded", "True", "PodFailing", "it exits; also PartitionsOffline: orders-0"),
    ];
    let all = findings_for_status(&json!({"observedGeneration": 2, "conditions": conditions}));

    assert_eq!(
        Vec::from_iter(all.iter().map(Finding::headline)),
        ["PodFailing: it exits", "PartitionsOffline: orders-0"]
    );
}

#[test]
fn a_resource_of_a_tenant_is_named_and_described_in_its_namespace() {
    let user = json!({"kind": "KafkaUser", "metadata": {"name": "app", "namespace": "red"}});
    let all =
        dependent_findings(&cluster(&json!({}), &json!({})), &[DependentResource::try_from(user).unwrap()]);

    assert!(all[0].headline().starts_with("NotSeen: KafkaUser red/app: "));
    assert_eq!(all[0].namespace.as_deref(), Some("red"));
}

#[test]
fn a_backup_needs_a_current_export() {
    let finding = |state: &str| {
        let backup = json!({"location": "a", "newestPoint": "2026-01-01T00:00:00Z", "secrets": state});
        export_finding(&cluster(&json!({}), &json!({"backup": backup})))
    };

    assert_eq!(finding("Exported"), None);
    for state in ["NotExported", "ExportOutdated"] {
        assert!(finding(state).unwrap().advice.unwrap().contains("backup export"));
    }
}

#[test]
fn no_export_is_advised_before_the_first_restore_point() {
    let status = json!({"backup": {"location": "a", "secrets": "NotExported"}});
    assert_eq!(export_finding(&cluster(&json!({}), &status)), None);
}

#[test]
fn warnings_cover_tiering_restored_access_and_unmanaged_users() {
    let restore = json!({"downloadingTopics": 0, "remainingBytes": 0, "revoked": ["ada"]});
    let demo = cluster(&json!({}), &json!({"warnings": ["spec.tieredStorage: full"], "restore": restore}));
    let tenant = crate::cluster::read_tenant(&json!({"status": {"unmanagedUsers": ["shop.old"]}})).unwrap();

    let all = warnings(&demo, &DependentResources { tenants: vec![tenant], ..DependentResources::default() });
    let last_words = Vec::from_iter(all.iter().filter_map(|warning| warning.rsplit(' ').next()));
    assert_eq!(last_words, ["full", "ada", "shop.old"]);
}

#[test]
fn warns_about_connectors_without_a_resource() {
    let connect = |names: &[&str]| json!({"status": {"unmanagedConnectors": names}});
    let dependents = DependentResources {
        connect_resources: vec![connect(&[]), connect(&["old-sink"])],
        ..DependentResources::default()
    };

    let all = warnings(&cluster(&json!({}), &json!({})), &dependents);
    assert!(matches!(&all[..], [warning] if warning.contains("old-sink")), "{all:?}");
}

#[test]
fn restore_failure_is_listed_before_the_problems_it_causes() {
    let cause = "cannot restore the backup: 2001-01-01T00:00:00Z is outside the backup of cluster a";
    let conditions = [
        condition("Ready", "False", "QuorumLost", &format!("pod demo-a-0-0: CrashLoopBackOff: {cause}")),
        condition("Restored", "False", "RestorePending", "the brokers have not restored the backup yet"),
    ];
    let all = findings_for_status(&json!({"observedGeneration": 2, "conditions": conditions}));

    assert_eq!(
        Vec::from_iter(all.iter().map(|finding| finding.reason.as_str())),
        ["RestorePending", "QuorumLost"]
    );
    assert_eq!(all[0].message, cause);
    assert_eq!(all[0].command.as_deref(), Some("edit kafkaclusters.ottla.dev/demo"));
    assert_eq!(
        findings_for_status(&json!({"observedGeneration": 1, "conditions": conditions}))[0].reason,
        "NotSeen"
    );
}

#[test]
fn restore_advice_covers_causes_outside_the_spec() {
    let message = format!("{RESTORE_FAILURE_PREFIX}the backup is damaged: a pack is missing");
    let conditions = [condition("Ready", "False", "PodFailing", &message)];
    let all = findings_for_status(&json!({"observedGeneration": 2, "conditions": conditions}));

    let remedy = all[0].advice.as_deref().unwrap();
    assert!(remedy.contains("not empty") && remedy.contains("damaged backup"), "{remedy}");
}

#[test]
fn warnings_come_after_the_problems() {
    let demo = cluster(&json!({}), &json!({"warnings": ["other"]}));
    let problems = vec![Finding::reported(CLUSTER, "A", "b", None)];

    assert_eq!(
        report(&Kubectl::default(), &demo, &DependentResources::default(), problems),
        ["A: b", "Warning: other"]
    );
}
