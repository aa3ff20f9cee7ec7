//! Every pair of an actual and a desired state.

use super::wait_until_gone;
use crate::{
    kubernetes::Kind::Connector,
    simulation::{
        harness::Harness,
        manifests::{self, CLUSTER_NAMESPACE},
    },
};
use serde_json::{Value, json};

/// An actual state, with the `spec.state` and the failure that lead to it, and its reason.
const ACTUAL: [(&str, &str, &str, &str); 10] = [
    ("absent", "", "none", ""),
    ("running", "running", "none", "Ready"),
    ("paused", "paused", "none", "Ready"),
    ("stopped", "stopped", "none", "Ready"),
    ("failed", "running", "connector", "ConnectorFailed"),
    ("failed-task", "running", "task", "TaskFailed"),
    ("failed-and-paused", "running", "task", "TaskFailed"),
    ("without-tasks", "running", "idle", "NoTasks"),
    ("unassigned", "running", "none", "Ready"),
    ("restarting", "running", "none", "Ready"),
];
const DESIRED: [&str; 4] = ["running", "paused", "stopped", "absent"];

struct Case {
    name: String,
    /// The spec that leads to the actual state.
    spec: Value,
    actual: &'static str,
    reason: &'static str,
    desired: &'static str,
    changes_config: bool,
}

#[test]
fn a_source_reaches_every_desired_state_from_every_actual_state() {
    check_all_pairs(&manifests::source("t"));
}

#[test]
fn a_sink_reaches_every_desired_state_from_every_actual_state() {
    check_all_pairs(&manifests::sink("t"));
}

fn check_all_pairs(spec: &Value) {
    let mut harness = Harness::with_workers(CLUSTER_NAMESPACE);
    let cases = cases(spec);
    let existing = Vec::from_iter(cases.iter().filter(|case| case.actual != "absent"));

    for case in &existing {
        harness.with_model(|model| model.markers.insert(case.name.clone()));
        harness.apply(Connector, &case.name, &case.spec);
    }
    for case in &existing {
        harness.wait_for_reason(Connector, &case.name, case.reason, 60);
    }
    for case in existing.iter() {
        complete_actual_state(&harness, case);
    }
    harness.run_for(15);

    for case in cases.iter() {
        request_desired_state(&harness, case);
    }
    for Case { name, actual, desired, changes_config, .. } in &cases {
        if *desired == "absent" {
            wait_until_gone(&mut harness, name, 60);
            assert!(harness.connector(name).is_none(), "{name}");
        } else {
            harness.wait_for_connector(name, 150);
            let writes = 1 + u32::from(*changes_config && *actual != "absent");
            assert_eq!(harness.connector(name).unwrap().config_writes, writes, "{name}");
        }
    }
}

fn cases(spec: &Value) -> Vec<Case> {
    let mut cases = Vec::new();
    for (actual, state, failure, reason) in ACTUAL {
        for (desired, changes_config) in
            DESIRED.into_iter().flat_map(|desired| [(desired, false), (desired, true)])
        {
            let name = format!("{actual}-{desired}-{changes_config}");
            let mut spec = spec.clone();
            json_patch::merge(
                &mut spec,
                &json!({"state": state, "config": {"failure": failure, "marker": name}}),
            );
            cases.push(Case { name, spec, actual, reason, desired, changes_config });
        }
    }
    cases
}

/// Brings about the states that no spec leads to directly.
fn complete_actual_state(harness: &Harness, case: &Case) {
    if case.actual == "failed-and-paused" {
        harness.edit(Connector, &case.name, &json!({"state": "paused"}));
    }

    let now = harness.world().now;
    harness.with_model(|model| {
        let connector = model.connectors.get_mut(&case.name).unwrap();
        connector.is_reported_unassigned = case.actual == "unassigned";
        if case.actual == "restarting" {
            connector.instance.iter_mut().chain(&mut connector.tasks).for_each(|it| it.state = "RESTARTING");
            connector.due = now + 30_000;
        }
    });
}

/// A connector must stop, or be deleted, even if the cause of its failure remains.
fn request_desired_state(harness: &Harness, case: &Case) {
    if case.desired == "absent" {
        return harness.delete(Connector, &case.name);
    }
    if case.desired != "stopped" {
        harness.with_model(|model| model.markers.remove(&case.name));
    }

    let mut spec = case.spec.clone();
    spec["state"] = json!(case.desired);
    if case.changes_config {
        spec["config"]["batch"] = json!(2);
    }
    harness.apply(Connector, &case.name, &spec);
}
