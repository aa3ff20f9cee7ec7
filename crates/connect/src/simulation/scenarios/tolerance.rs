//! Sources with `errors.tolerance=all`, which drop the records that they may not write.

use super::{connector_acls, pipeline, wait_until_gone};
use crate::{
    host::DeniedWrite,
    kubernetes::Kind::{Connect, Connector},
    rest::RestRequest,
    simulation::{
        connect_model::SOURCE,
        harness::{Harness, ensure},
        manifests::{self, CONNECT},
    },
};
use ottla_api::connect::TargetState;
use serde_json::json;

/// The source has begun to write a topic that its spec does not list, as for a new table.
fn dropping_pipeline() -> Harness {
    let mut harness = pipeline();
    harness.edit(Connector, "orders", &json!({"config": {"errors.tolerance": "all"}}));
    harness.wait_for_connector("orders", 20);

    harness.world().checks.access_disturbed_until = u64::MAX;
    harness.edit(Connector, "orders", &json!({"config": {"topic": "shop.returns"}}));
    harness.run_until(10, |harness| {
        ensure(harness.connector("orders").unwrap().has_dropped_records, || "it drops nothing".to_owned())
    });
    harness
}

fn is_stopped(harness: &Harness) -> bool {
    harness.connector("orders").unwrap().target == TargetState::Stopped
}

#[test]
fn a_source_is_stopped_at_its_first_denied_write_until_its_spec_changes() {
    let mut harness = dropping_pipeline();
    harness.run_for(3);
    let (reason, message) = harness.condition(Connector, "orders");
    assert!(is_stopped(&harness) && reason == "RecordsDropped", "{reason}");
    assert!(message.contains("records were dropped") && message.contains("shop.returns"), "{message}");

    harness.crash_operator(0);
    harness.run_for(120);
    assert!(is_stopped(&harness));
    assert_eq!(harness.writes_within(60), 0);
    harness.wait_for_connector("archive", 0);

    // The brokers still report the old denial.
    let mut spec = harness.get(Connector, "orders")["spec"].clone();
    spec["writes"] = json!(["shop.returns"]);
    harness.with_model(|model| model.connectors.get_mut("orders").unwrap().has_dropped_records = false);
    harness.apply(Connector, "orders", &spec);
    harness.wait_for_connector("orders", 30);
    harness.crash_operator(0);
    harness.run_for(60);
    harness.wait_for_connector("orders", 0);
    assert!(!harness.connector("orders").unwrap().has_dropped_records);
    assert_eq!(harness.get(Connector, "orders")["status"]["droppedRecords"]["topic"], "shop.returns");
}

#[test]
fn a_change_that_does_not_help_stops_the_source_again() {
    let mut harness = dropping_pipeline();
    harness.run_for(10);
    harness.edit(Connector, "orders", &json!({"tasksMax": 1}));
    harness.run_until(10, |harness| ensure(!is_stopped(harness), || "it is not resumed".to_owned()));

    harness.run_for(5);
    assert!(is_stopped(&harness));
    harness.wait_for_reason(Connector, "orders", "RecordsDropped", 0);
}

#[test]
fn a_write_that_was_denied_before_the_source_tolerated_errors_is_no_loss() {
    let mut harness = pipeline();
    let client_id = "connector-producer-orders-0".to_owned();
    let time = harness.world().time();
    let denial = DeniedWrite { client_id: client_id.clone(), topic: "shop.orders".to_owned(), time };
    harness.world().kafka.denied_writes.insert((harness.group(), client_id), denial);
    harness.run_for(10);

    harness.edit(Connector, "orders", &json!({"config": {"errors.tolerance": "all"}}));
    harness.run_for(30);
    harness.wait_for_connector("orders", 0);
}

#[test]
fn the_workers_report_a_source_without_a_resource_that_drops_records() {
    let mut harness = pipeline();
    let config =
        json!({"connector.class": SOURCE, "tasks.max": "1", "topic": "shop.old", "errors.tolerance": "all"});
    harness.call(&RestRequest::create(
        "legacy",
        &serde_json::from_value(config).unwrap(),
        TargetState::Running,
    ));

    let message = harness.wait_for_reason(Connect, CONNECT, "RecordsDropped", 30);
    assert!(message.contains("connector legacy") && message.contains("shop.old"), "{message}");

    harness.call(&RestRequest::set_state("legacy", TargetState::Stopped));
    harness.wait_for_reason(Connect, CONNECT, "Ready", 30);
}

fn may_write(harness: &Harness, topic: &str) -> bool {
    connector_acls(harness).contains(&format!("allow Write topic literal * {topic}"))
}

fn apply_tolerant_source(harness: &mut Harness, topic: &str, writes: &[&str]) {
    let mut spec = manifests::source(topic);
    spec["writes"] = json!(writes);
    spec["config"]["errors.tolerance"] = json!("all");
    harness.apply(Connector, "tolerant", &spec);
    harness.wait_for_connector("tolerant", 30);
}

#[test]
fn a_source_keeps_the_acl_of_a_deleted_connector_through_which_it_writes() {
    let mut harness = pipeline();
    apply_tolerant_source(&mut harness, "shop.orders", &["shop.returns"]);
    harness.delete(Connector, "orders");
    wait_until_gone(&mut harness, "orders", 20);

    let message = harness.wait_for_reason(Connect, CONNECT, "UndeclaredTopic", 60);
    assert!(message.contains("connector tolerant") && message.contains("shop.orders"), "{message}");
    harness.crash_operator(0);
    harness.run_for(120);
    assert_eq!(harness.writes_within(120), 0);
    assert!(may_write(&harness, "shop.orders"));
    assert!(!harness.connector("tolerant").unwrap().has_dropped_records);

    apply_tolerant_source(&mut harness, "shop.orders", &["shop.orders"]);
    harness.wait_for_reason(Connect, CONNECT, "Ready", 20);
}

#[test]
fn a_source_loses_the_acl_of_a_topic_only_once_it_has_stopped_writing_it() {
    let mut harness = pipeline();
    apply_tolerant_source(&mut harness, "shop.old", &["shop.old"]);
    apply_tolerant_source(&mut harness, "shop.new", &["shop.new"]);
    harness.run_for(60);
    assert!(!may_write(&harness, "shop.old"));
    harness.wait_for_reason(Connect, CONNECT, "Ready", 0);

    apply_tolerant_source(&mut harness, "shop.new", &["shop.typo"]);
    harness.wait_for_reason(Connect, CONNECT, "UndeclaredTopic", 60);
    harness.run_for(120);
    assert!(!harness.connector("tolerant").unwrap().has_dropped_records);

    harness.delete(Connector, "tolerant");
    harness.run_for(60);
    assert!(!may_write(&harness, "shop.new"));
    harness.wait_for_reason(Connect, CONNECT, "Ready", 0);
}

#[test]
fn a_tolerant_sink_keeps_no_write_acl_for_the_topic_that_it_reads() {
    let mut harness = pipeline();
    harness.edit(Connector, "archive", &json!({"config": {"errors.tolerance": "all"}}));
    harness.wait_for_connector("archive", 20);
    harness.delete(Connector, "orders");
    harness.run_for(60);
    assert!(!may_write(&harness, "shop.orders"));
}

#[test]
fn an_undeclared_topic_outlasts_another_change_of_the_spec() {
    let mut harness = pipeline();
    apply_tolerant_source(&mut harness, "shop.orders", &["shop.a", "shop.b"]);
    harness.delete(Connector, "orders");
    harness.wait_for_reason(Connect, CONNECT, "UndeclaredTopic", 80);

    // A stopped source does not report its topics again.
    harness.edit(Connector, "tolerant", &json!({"state": "stopped", "writes": ["shop.a"]}));
    harness.run_for(60);
    harness.crash_operator(0);
    harness.run_for(120);
    assert!(may_write(&harness, "shop.orders") && !may_write(&harness, "shop.b"));
}

#[test]
fn a_source_without_a_resource_keeps_only_its_topic_of_a_broad_acl_while_its_workers_are_down() {
    let mut harness = pipeline();
    let rule = json!({"resource": {"type": "topic", "name": "shop.old", "patternType": "prefix"}, "operations": ["All"]});
    harness.edit(Connector, "orders", &json!({"acls": [rule]}));
    harness.wait_for_connector("orders", 20);
    let config =
        json!({"connector.class": SOURCE, "tasks.max": "1", "topic": "shop.old1", "errors.tolerance": "all"});
    let config = serde_json::from_value(config).unwrap();
    harness.call(&RestRequest::create("legacy", &config, TargetState::Running));

    for name in ["orders", "archive"] {
        harness.delete(Connector, name);
        wait_until_gone(&mut harness, name, 20);
    }
    harness.world().checks.workers_disturbed_until = u64::MAX;
    for _ in 0..90 {
        for worker in harness.world().workers.values_mut() {
            worker.is_hanging = true;
        }
        harness.run_for(1);
    }
    for worker in harness.world().workers.values_mut() {
        worker.is_hanging = false;
    }

    harness.wait_for_reason(Connect, CONNECT, "UndeclaredTopic", 300);
    harness.run_for(60);
    assert_eq!(connector_acls(&harness), ["allow Write topic literal * shop.old1"]);
    assert!(!harness.connector("legacy").unwrap().has_dropped_records);
}
