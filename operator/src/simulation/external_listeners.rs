//! A new external listener must state `tls` and `authentication`, and an existing one need not.

use super::{
    api::{CLUSTERS, PODS, SERVICES, text},
    harness::CheckResult,
    history::{History, Step},
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
};
use serde_json::{Value, json};

const SERVICE: &str = "demo-edge-bootstrap";

fn shortest() -> Value {
    json!({"name": "edge", "port": 9094, "type": "nodeport"})
}

fn stated() -> Value {
    json!({"name": "edge", "port": 9094, "type": "nodeport", "tls": false, "authentication": {"type": "none"}})
}

fn apply(driver: &mut ScenarioDriver, listener: Option<Value>) -> CheckResult {
    driver.desired.spec.extra_listener = listener;
    driver.apply();
    driver.harness.run_for(30)
}

fn has_service(driver: &ScenarioDriver) -> bool {
    driver.harness.world.lock().kube.get(&key(SERVICES, SERVICE)).is_some()
}

fn pod_uid(driver: &ScenarioDriver) -> String {
    driver.harness.world.lock().kube.get(&key(PODS, "demo-main-0-0")).unwrap().uid().to_owned()
}

fn expect_rejection(driver: &ScenarioDriver) -> CheckResult {
    let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let degraded = cluster.condition("Degraded");
    let is_reported = degraded["reason"] == "InvalidSpec"
        && text(&degraded["message"]).contains("must state tls and authentication");
    ensure(is_reported, format!("the cluster has {degraded}"))?;
    ensure(!has_service(driver), "the rejected listener has a Service")
}

fn expect_acceptance(driver: &mut ScenarioDriver) -> CheckResult {
    driver.converge()?;
    let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let degraded = cluster.condition("Degraded");
    ensure(degraded["status"] == "False", format!("the cluster has {degraded}"))?;
    ensure(has_service(driver), "the listener has no Service")
}

#[test]
fn the_shortest_node_port_does_not_open_a_secured_cluster_even_if_that_is_re_created() {
    run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        driver.converge()?;
        let pod = pod_uid(driver);
        apply(driver, Some(shortest()))?;
        expect_rejection(driver)?;
        ensure(pod_uid(driver) == pod, "the broker has restarted")?;

        driver.run_step(Step::Reapply)?;
        driver.harness.run_for(60)?;
        apply(driver, Some(shortest()))?;
        expect_rejection(driver)?;

        apply(driver, Some(stated()))?;
        expect_acceptance(driver)
    });
}

#[test]
fn an_existing_listener_is_exempt_until_its_removal_is_complete() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        driver.desired.spec.extra_listener = Some(stated());
        expect_acceptance(driver)?;
        let pod = pod_uid(driver);
        apply(driver, Some(shortest()))?;
        expect_acceptance(driver)?;

        // A revert of a removal that awaits approval.
        driver.desired.spec.needs_approval = true;
        apply(driver, None)?;
        apply(driver, Some(shortest()))?;
        expect_acceptance(driver)?;
        ensure(pod_uid(driver) == pod, "the broker has restarted")?;

        driver.desired.spec.needs_approval = false;
        driver.run_step(Step::Reapply)?;
        driver.harness.run_for(60)?;
        expect_acceptance(driver)?;

        apply(driver, None)?;
        driver.converge()?;
        apply(driver, Some(shortest()))?;
        expect_rejection(driver)
    });
}
