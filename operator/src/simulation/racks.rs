//! Rack awareness, with and without Kubernetes' copy of the zone to the pod.

use super::{
    api::{Actor, CLUSTERS, CONFIG_MAPS, Key, PODS},
    harness::CheckResult,
    history::History,
    manifests::{CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use ottla_api::{cluster::TopologyKey, names};
use serde_json::{Value, json};

const ZONES: [&str; 3] = ["a", "b", "c"];

/// Runs a script before the cluster exists. Each Kubernetes node has its own zone.
fn simulate(replicas: usize, script: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas, is_secured: false, steps: Vec::new() }, |driver| {
        for (index, zone) in ZONES.into_iter().enumerate() {
            set_zone(driver, index, Some(zone));
        }
        driver.desired.spec.has_racks = true;
        script(driver)
    });
}

fn set_zone(driver: &ScenarioDriver, kube_node: usize, zone: Option<&str>) {
    let key = Key::new("nodes", "", &format!("machine-{kube_node}"));
    let patch = json!({"metadata": {"labels": {TopologyKey::Zone.as_str(): zone}}});
    driver.harness.world.lock().kube.patch(&key, Actor::User, &patch).unwrap();
}

fn status(world: &World) -> Value {
    world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"].clone()
}

fn stop_operator(driver: &mut ScenarioDriver) {
    driver.harness.downtime = 600_000;
    driver.harness.world.lock().faults.is_operator_down = true;
}

/// Deletes the only pod, and checks the rack with which its successor on `kube_node` starts within `seconds`.
fn replace_pod(
    driver: &mut ScenarioDriver,
    kube_node: usize,
    seconds: u64,
    rack: Option<&str>,
) -> CheckResult {
    let deleted_at = {
        let mut world = driver.harness.world.lock();
        world.scheduler.offset = kube_node;
        world.faults.node_lost_at = Some(world.now);
        world.kube.delete(&key(PODS, "demo-main-0-0"), Actor::User).unwrap();
        world.now
    };

    driver.harness.run_until(seconds, |world| {
        let node = world.kafka().unwrap().nodes.get(&0).filter(|node| node.started > deleted_at);
        let actual = node.ok_or("the broker has not started")?.config.rack.as_deref();
        ensure(actual == rack, format!("the broker has the rack {actual:?}"))
    })?;
    driver.harness.run_for(20)
}

fn expect_warning(driver: &mut ScenarioDriver, cause: &str) -> CheckResult {
    driver.harness.run_until(60, |world| {
        let status = status(world);
        let warnings = status["warnings"].to_string();
        let is_reported = warnings.contains("so its broker has no rack") && warnings.contains(cause);
        ensure(is_reported && status["nodes"][0]["rack"].is_null(), format!("the status is {status}"))
    })
}

#[test]
fn each_broker_has_the_zone_of_its_kubernetes_node() {
    for copies_topology_labels in [false, true] {
        simulate(3, |driver| {
            driver.harness.world.lock().scheduler.copies_topology_labels = copies_topology_labels;
            driver.converge()?;

            let world = driver.harness.world.lock();
            let status = status(&world);
            for (node, (index, zone)) in world.kafka().unwrap().nodes.values().zip(ZONES.iter().enumerate()) {
                assert_eq!(node.config.rack.as_deref(), Some(*zone));
                assert_eq!(status["nodes"][index]["rack"], *zone);
            }
            assert_eq!(status["warnings"], Value::Null);

            let objects =
                [world.kube.list(CONFIG_MAPS, NAMESPACE), world.kube.list(PODS, NAMESPACE)].concat();
            let has_rack_files = objects.iter().any(|object| {
                object["data"][TopologyKey::Zone.rack_file()].is_string()
                    || object["metadata"]["annotations"][names::RACK_FILE_CONTENT].is_string()
            });
            assert_eq!(has_rack_files, !copies_topology_labels);
            Ok(())
        });
    }
}

#[test]
fn the_rack_follows_a_pod_to_another_zone_even_under_an_invalid_spec() {
    simulate(1, |driver| {
        driver.converge()?;
        driver.reject_next_spec()?;
        driver.apply();
        replace_pod(driver, 1, 30, Some("b"))
    });
}

#[test]
fn the_rack_follows_a_pod_to_another_zone_during_a_pause() {
    simulate(1, |driver| {
        driver.converge()?;
        super::paused::annotate(driver, "true");
        driver.harness.run_for(10)?;
        replace_pod(driver, 1, 30, Some("b"))
    });
}

#[test]
fn without_the_operator_a_pod_keeps_its_rack_only_on_the_same_kubernetes_node() {
    simulate(1, |driver| {
        driver.converge()?;
        stop_operator(driver);
        replace_pod(driver, 0, 30, Some("a"))?;
        replace_pod(driver, 1, 150, None)?;

        driver.harness.downtime = 0;
        expect_warning(driver, "learn the rack; restart it")?;
        replace_pod(driver, 1, 30, Some("b"))?;
        ensure(status(&driver.harness.world.lock())["warnings"].is_null(), "the warning stays")
    });
}

#[test]
fn a_broker_on_a_kubernetes_node_without_a_zone_does_not_wait() {
    simulate(1, |driver| {
        driver.converge()?;
        set_zone(driver, 1, None);
        replace_pod(driver, 1, 30, None)?;
        expect_warning(driver, "its Kubernetes node lacks the label")
    });
}
