//! Scenarios in which a partition with a single replica goes offline.

use super::{
    api::{Actor, CLUSTERS, PODS},
    harness::CheckResult,
    history::{History, Step},
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
};
use ottla_testkit::Rng;
use serde_json::json;

impl ScenarioDriver {
    /// Runs for `seconds`, during which `Degraded` must keep this reason.
    pub fn expect_degraded_for(&mut self, seconds: u64, reason: &str) -> CheckResult {
        for _ in 0..seconds {
            self.harness.run_for(1)?;
            let cluster = self.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let degraded = cluster.condition("Degraded");
            ensure(degraded["reason"] == reason, degraded.to_string())?;
        }
        Ok(())
    }
}

/// Calls `run` with the ID of the node that hosts the partition.
fn simulate(replicas: usize, run: impl FnOnce(&mut ScenarioDriver, usize) -> CheckResult + Send) {
    run_script(0, &History { replicas, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        let node = {
            let mut world = driver.harness.world.lock();
            let kafka = world.clusters.values_mut().next().unwrap();
            kafka.create_topic("single", 1, Some(1), &mut Rng::new(0)).unwrap();
            kafka.image.partition("single", 0).unwrap().leader
        };

        driver.harness.run_for(30)?;
        run(driver, usize::try_from(node).unwrap())
    });
}

/// Kills the node, and leaves its pod in `ContainerCreating`.
pub(super) fn block_start(driver: &mut ScenarioDriver, node: usize) -> CheckResult {
    let pod = key(PODS, &format!("{CLUSTER}-main-{node}-0"));
    let mut volumes = driver.harness.world.lock().kube.get(&pod).unwrap()["spec"]["volumes"].clone();
    volumes.as_array_mut().unwrap().retain(|volume| volume["configMap"].is_null());

    let patch = json!({"spec": {"volumes": volumes}});
    driver.harness.world.lock().kube.patch(&pod, Actor::Kubernetes, &patch).unwrap();
    driver.run_step(Step::KillProcess(node))
}

#[test]
fn a_broker_that_does_not_come_back_degrades_the_cluster_until_it_does() {
    for (replicas, message_part) in [(3, "single-0"), (1, "no broker is ready")] {
        simulate(replicas, |driver, node| {
            block_start(driver, node)?;
            driver.harness.run_for(30)?;
            driver.expect_degraded_for(200, "AsExpected")?;
            driver.await_condition("Degraded", "PartitionsOffline", message_part)?;

            driver.run_step(Step::Crash { after_writes: 0, down_seconds: 2 })?;
            driver.expect_degraded_for(60, "PartitionsOffline")?;

            driver.run_step(Step::DeleteOfNode(PODS, node))?;
            driver.await_condition("Degraded", "AsExpected", "")
        });
    }
}

#[test]
fn a_rolling_restart_reports_no_offline_partitions() {
    for replicas in [1, 3] {
        simulate(replicas, |driver, _| {
            driver.run_step(Step::EditStatic)?;
            driver.apply();

            for _ in 0..400 {
                driver.harness.run_for(1)?;
                let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
                let degraded = cluster.condition("Degraded").to_string();
                ensure(!degraded.contains("PartitionsOffline"), &degraded)?;
            }
            driver.converge()
        });
    }
}
