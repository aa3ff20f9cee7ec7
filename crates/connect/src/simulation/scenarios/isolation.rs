//! What one connector, worker or tenant can do to others.

use super::{connector_acls, pipeline};
use crate::{
    host::TopicFacts,
    kubernetes::Kind::{self, Connect, Connector, Secret, Service, StatefulSet, Topic, User},
    simulation::{
        harness::Harness,
        manifests::{self, CLUSTER_NAMESPACE, CONNECT, TENANT_NAMESPACE},
        world::Counts,
    },
};
use serde_json::{Value, json};

const WORKERS: &str = "pipes-connect";

fn apply_workers(harness: &Harness, name: &str, patch: &Value) {
    let mut spec = manifests::connect();
    json_patch::merge(&mut spec, patch);
    harness.rotate_password();
    harness.apply(Connect, name, &spec);
}

fn count(harness: &Harness, kind: Kind) -> usize {
    harness.world().kube.list(kind).len()
}

#[test]
fn hanging_connectors_and_a_hanging_worker_delay_no_other_connector() {
    let mut harness = pipeline();
    harness.with_model(|model| model.markers.insert("m".to_owned()));
    for index in 0..12 {
        let mut spec = manifests::source("shop.orders");
        json_patch::merge(&mut spec, &json!({"config": {"failure": "hang", "marker": "m"}}));
        harness.apply(Connector, &format!("hanging-{index}"), &spec);
    }
    let host = harness.worker_host(0);
    harness.world().workers.get_mut(&host).unwrap().is_hanging = true;
    harness.run_for(30);

    harness.apply(Connector, "new", &manifests::source("shop.orders"));
    harness.wait_for_connector("new", 6);
    assert_eq!(harness.get(Connect, CONNECT)["status"]["healthyWorkers"], json!(["pipes-connect-1"]));
    assert!(harness.wait_for_reason(Connect, CONNECT, "WorkerUnhealthy", 300).contains("pipes-connect-0"));
    assert!(harness.condition(Connector, "hanging-0").1.contains("timed out"));

    let healthy = harness.pod_uids()[1].clone();
    harness.wait_for_reason(Connect, CONNECT, "Ready", 120);
    assert_eq!(harness.pod_uids()[1], healthy);
}

#[test]
fn workers_that_send_nonsense_affect_only_their_own_resources() {
    let mut harness = pipeline();
    harness.namespace = CLUSTER_NAMESPACE;
    harness.apply(Connect, CONNECT, &json!({"cluster": "demo"}));
    harness.wait_for_reason(Connect, CONNECT, "Ready", 40);

    for (index, body) in ["[1,", &" ".repeat(5 << 20), r#"{"a":{"status":7}}"#].into_iter().enumerate() {
        harness.world().faults.forged_listing = Some(("shop.pipes".to_owned(), body.to_owned()));
        harness.namespace = TENANT_NAMESPACE;
        harness.wait_for_reason(Connector, "orders", "WorkersUnavailable", 40);
        harness.wait_for_reason(Connect, CONNECT, "WorkerUnhealthy", 40);

        harness.namespace = CLUSTER_NAMESPACE;
        let name = format!("sink-{index}");
        harness.apply(Connector, &name, &manifests::sink("t"));
        harness.wait_for_connector(&name, 15);
    }
}

#[test]
fn tasks_are_restarted_even_if_their_stack_traces_exceed_the_limit_of_a_list() {
    let mut harness = pipeline();
    harness.with_model(|model| {
        model.trace_lines = 16_000;
        model.markers.insert("m".to_owned())
    });
    harness.apply(Connector, "second", &manifests::source("shop.orders"));
    for name in ["orders", "second"] {
        harness.edit(Connector, name, &json!({"config": {"failure": "task", "marker": "m"}}));
    }
    harness.wait_for_reason(Connector, "orders", "TaskFailed", 20);
    harness.wait_for_reason(Connector, "second", "TaskFailed", 20);

    harness.with_model(|model| model.markers.clear());
    harness.wait_for_reason(Connector, "orders", "Recovering", 40);
    harness.wait_for_reason(Connector, "second", "Recovering", 40);
    harness.wait_for_connector("orders", 130);
    harness.wait_for_connector("second", 130);
}

#[test]
fn connectors_that_take_long_to_read_are_reconciled_in_turn() {
    let mut harness = pipeline();
    let names = ["p", "q", "r", "s", "t", "u"];
    for name in names.iter() {
        harness.apply(Connector, name, &manifests::source("shop.orders"));
    }
    harness.wait_for_connector("u", 20);

    harness.world().faults.are_connectors_large = true;
    harness.run_for(60);
    assert_eq!(harness.writes_within(120), 0, "a connector that was not read keeps its status");

    harness.world().checks.hindered_until = u64::MAX / 2;
    harness.edit(Connector, "u", &json!({"state": "stopped"}));
    harness.wait_for_connector("u", 240);
}

#[test]
fn connectors_without_workers_cause_no_quadratic_work() {
    let mut harness = Harness::new(0, TENANT_NAMESPACE);
    for index in 0..40 {
        let name = format!("orphan-{index}");
        harness.apply(Connector, &name, &json!({"connect": name, "class": "A"}));
    }
    harness.wait_for_reason(Connector, "orphan-39", "ConnectNotFound", 10);

    let Counts { listed_objects, .. } = harness.world().counts;
    assert!(listed_objects <= 40 * 4, "{listed_objects}");
}

#[test]
fn workers_in_the_clusters_namespace_stop_if_a_tenant_could_write_their_topics() {
    let topics = json!({"configs": "shop.c", "offsets": "o", "status": "s"});
    for (patch, field) in
        [(json!({"groupId": "shop.pipes"}), "spec.groupId"), (json!({"storageTopics": topics}), "configs")]
    {
        let mut harness = Harness::new(0, CLUSTER_NAMESPACE);
        harness.world().kafka.is_grant_revoked = true;
        apply_workers(&harness, CONNECT, &patch);
        harness.wait_for_reason(Connect, CONNECT, "Ready", 40);

        harness.world().kafka.is_grant_revoked = false;
        assert!(harness.wait_for_reason(Connect, CONNECT, "NotPermitted", 15).contains(field));
        harness.run_for(20);
        assert!(harness.pod_uids().is_empty());
    }
}

#[test]
fn a_withdrawn_topic_costs_only_its_own_acl() {
    let mut harness = pipeline();
    harness.world().kafka.shared_topics.insert("prices".to_owned());
    harness.apply(Connector, "prices", &manifests::sink("prices"));
    harness.wait_for_connector("prices", 15);

    harness.world().checks.access_disturbed_until = u64::MAX;
    harness.world().kafka.shared_topics.clear();
    harness.wait_for_reason(Connector, "prices", "NotPermitted", 15);
    harness.apply(Connector, "bills", &manifests::source("shop.bills"));
    harness.wait_for_connector("bills", 15);
    assert!(!connector_acls(&harness).iter().any(|acl| acl.ends_with("* prices")));
}

#[test]
fn a_tenant_learns_nothing_about_a_group_outside_its_prefix() {
    let mut harness = pipeline();
    harness.world().kafka.lags.insert("bank".to_owned(), 7);
    harness.edit(Connector, "archive", &json!({"config": {"consumer.override.group.id": "bank"}}));
    assert!(
        harness.wait_for_reason(Connector, "archive", "NotPermitted", 5).contains("group literal * bank")
    );
    harness.run_for(130);
    assert!(harness.get(Connector, "archive")["status"]["lag"].is_null());
}

#[test]
fn a_connector_that_does_not_fit_into_the_acl_limit_blocks_no_other() {
    let mut harness = pipeline();
    for index in 0..5 {
        let mut spec = manifests::source(&format!("shop.{index}-0"));
        spec["writes"] = (0..100).map(|topic| format!("shop.{index}-{topic}")).collect();
        harness.apply(Connector, &format!("wide-{index}"), &spec);
    }
    harness.wait_for_reason(Connector, "wide-4", "LimitExceeded", 10);
    harness.wait_for_connector("wide-3", 15);
}

#[test]
fn workers_get_nothing_without_a_grant_for_their_group_and_topics() {
    let foreign_topics = json!({"configs": "shop.c", "offsets": "bank.offsets", "status": "shop.s"});
    for patch in [json!({"groupId": "bank.pipes"}), json!({"storageTopics": foreign_topics})] {
        let mut harness = Harness::new(0, TENANT_NAMESPACE);
        apply_workers(&harness, CONNECT, &patch);
        harness.wait_for_reason(Connect, CONNECT, "NotPermitted", 5);
        harness.run_for(20);
        assert_eq!([User, Topic, StatefulSet, Secret].map(|kind| count(&harness, kind)), [0, 0, 0, 1]);
    }
}

#[test]
fn workers_take_over_no_user_and_no_object() {
    type Setup = fn(&Harness);
    let cases: [(Setup, &str); 6] = [
        (
            |harness| drop(harness.world().kafka.data.users.insert("CN=kafka.pipes".to_owned(), [].into())),
            "exists in Kafka",
        ),
        (|harness| harness.edit(Connect, CONNECT, &json!({"groupId": "kafka.admin"})), "super user"),
        (
            |harness| harness.apply(User, WORKERS, &json!({"cluster": "demo", "userName": "other"})),
            "KafkaUser pipes-connect",
        ),
        (|harness| harness.apply(Service, WORKERS, &json!({})), "Service pipes-connect"),
        (|harness| harness.apply(Secret, WORKERS, &json!({})), "Secret pipes-connect "),
        (|harness| harness.apply(Secret, "pipes-connect-ca", &json!({})), "Secret pipes-connect-ca"),
    ];

    for (set_up, cause) in cases {
        let mut harness = Harness::new(0, CLUSTER_NAMESPACE);
        apply_workers(&harness, CONNECT, &json!({}));
        set_up(&harness);
        let contents = |harness: &Harness, keys: &[_]| {
            let objects = keys.iter().map(|key| harness.world().kube.get(key).unwrap());
            Vec::from_iter(
                objects.map(|object| json!([object["spec"], object["data"], object["metadata"]["labels"]])),
            )
        };
        let foreign = [User, Service, Secret].map(|kind| harness.world().kube.list(kind)).concat();
        let keys = Vec::from_iter(foreign.into_iter().map(|(key, _)| key));
        let before = contents(&harness, &keys);

        let message = harness.wait_for_reason(Connect, CONNECT, "NameTaken", 20);
        assert!(message.contains(cause), "{message}");
        harness.run_for(40);
        assert_eq!((contents(&harness, &keys), count(&harness, StatefulSet)), (before, 0), "{cause}");
    }
}

#[test]
fn existing_storage_topics_are_used_but_never_managed() {
    let mut harness = Harness::new(0, CLUSTER_NAMESPACE);
    let facts =
        |is_compacted| TopicFacts { id: "old".to_owned(), partitions: 25, is_compacted, is_restored: false };
    harness.world().kafka.data.topics.insert("kafka.pipes.offsets".to_owned(), facts(false));
    apply_workers(&harness, CONNECT, &json!({}));
    assert!(harness.wait_for_reason(Connect, CONNECT, "TopicUnsuitable", 20).contains("cleanup.policy"));

    harness.world().kafka.data.topics.insert("kafka.pipes.offsets".to_owned(), facts(true));
    harness.wait_for_reason(Connect, CONNECT, "Ready", 40);
    assert!(harness.get(Topic, "pipes-connect-offsets").is_null() && count(&harness, Topic) == 2);
}

#[test]
fn a_group_stays_with_its_first_workers_when_the_operator_restarts() {
    let mut harness = pipeline();
    harness.crash_operator(5000);
    harness.apply(
        Connect,
        "a-copy",
        &json!({"cluster": "demo", "clusterNamespace": "kafka", "groupId": "shop.pipes"}),
    );

    assert!(harness.wait_for_reason(Connect, "a-copy", "Conflict", 15).contains("KafkaConnect shop/pipes"));
    assert_eq!((harness.condition(Connect, CONNECT).0, count(&harness, User)), ("Ready".to_owned(), 1));
}

#[test]
fn without_the_crds_or_the_permissions_the_operator_waits_quietly() {
    for code in [403, 404] {
        let mut harness = Harness::new(0, CLUSTER_NAMESPACE);
        harness.world().faults.lists_fail_with = Some(code);
        harness.run_for(600);
        assert!(harness.world().counts.kubernetes_requests < 70);

        harness.world().faults.lists_fail_with = None;
        apply_workers(&harness, CONNECT, &json!({}));
        harness.wait_for_reason(Connect, CONNECT, "Ready", 120);
    }
}
