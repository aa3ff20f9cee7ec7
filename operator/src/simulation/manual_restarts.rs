//! Restarts that users request with `kubectl rollout restart` or with the cluster's annotation.

use super::{
    api::{Actor, CLUSTERS, PODS, STATEFUL_SETS},
    harness::CheckResult,
    history::History,
    manifests::{CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    run_script,
};
use ottla_api::names;
use serde_json::{Value, json};

/// Runs a script on a ready cluster of three nodes.
fn simulate(script: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        script(driver)
    });
}

fn rollout_restart(time: &str) -> Value {
    json!({"spec": {"template": {"metadata": {"annotations": {names::RESTARTED_AT: time}}}}})
}

fn patch_stateful_set(driver: &ScenarioDriver, index: usize, patch: &Value) {
    let mut world = driver.harness.world.lock();
    let set = world.kube.list(STATEFUL_SETS, NAMESPACE).remove(index);
    world.kube.patch(&set.key, Actor::User, patch).unwrap();
}

fn pod_uids(driver: &ScenarioDriver) -> Vec<String> {
    let pods = driver.harness.world.lock().kube.list(PODS, NAMESPACE);
    pods.iter().map(|pod| pod.uid().to_owned()).collect()
}

/// Checks which pods are replaced within a minute.
fn expect_restarts(driver: &mut ScenarioDriver, expected: [bool; 3]) -> CheckResult {
    let before = pod_uids(driver);
    driver.harness.run_for(60)?;

    let replaced: Vec<_> = pod_uids(driver).iter().map(|uid| !before.contains(uid)).collect();
    ensure(replaced == expected, format!("the replaced pods are {replaced:?}"))
}

#[test]
fn kubectl_rollout_restart_restarts_each_requested_node_once() {
    simulate(|driver| {
        patch_stateful_set(driver, 0, &rollout_restart("monday"));
        patch_stateful_set(driver, 2, &rollout_restart("monday"));
        expect_restarts(driver, [true, false, true])?;
        expect_restarts(driver, [false; 3])
    });
}

#[test]
fn an_upgrade_of_the_operator_ignores_an_old_request_but_not_the_next() {
    simulate(|driver| {
        // The last release has rendered another template, so the StatefulSet is not applied.
        let mut older = rollout_restart("last year");
        older["metadata"] = json!({"annotations": {
            names::IGNORED_RESTART: "last year",
            names::CONTENT_DIGEST: "older",
            names::TEMPLATE_DIGEST: "older",
        }});
        let digest = json!({"metadata": {"annotations": {names::TEMPLATE_DIGEST: "older"}}});
        json_patch::merge(&mut older["spec"]["template"], &digest);
        patch_stateful_set(driver, 1, &older);
        let pod = driver.harness.world.lock().kube.list(PODS, NAMESPACE).remove(1);
        driver.harness.world.lock().kube.patch(&pod.key, Actor::User, &digest).unwrap();
        expect_restarts(driver, [false; 3])?;

        patch_stateful_set(driver, 1, &rollout_restart("today"));
        expect_restarts(driver, [false, true, false])
    });
}

#[test]
fn the_status_names_a_manual_restart_once_it_is_complete() {
    simulate(|driver| {
        let before = pod_uids(driver);
        let annotation = json!({"metadata": {"annotations": {names::RESTART: "monday"}}});
        driver.harness.world.lock().kube.patch(&key(CLUSTERS, CLUSTER), Actor::User, &annotation).unwrap();

        driver.harness.run_until(180, |world| {
            let status = &world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"];
            ensure(status["completedRestart"] == "monday", format!("the status is {status}"))
        })?;
        ensure(pod_uids(driver).iter().all(|uid| !before.contains(uid)), "a node has not restarted")
    });
}
