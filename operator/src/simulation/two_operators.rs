//! Two installations of the operator that watch the same namespace, at once or in turn.

use super::{
    api::{CLUSTERS, text},
    harness::CheckResult,
    history::History,
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use serde_json::Value;

fn simulate(script: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        script(driver)
    });
}

fn status(world: &World) -> Value {
    world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"].clone()
}

fn check_sole_operator(world: &World, name: &str) -> CheckResult {
    let status = status(world);
    ensure(status["operator"] == name && status["warnings"].is_null(), format!("the status is {status}"))
}

fn has_event(world: &World) -> bool {
    world.trace.iter().any(|line| line.contains("OperatorConflict"))
}

#[test]
fn two_running_operators_are_reported_until_one_is_uninstalled() {
    let check_warning = |world: &World| {
        let status = status(world);
        let names_both =
            text(&status["warnings"][0]).contains("ottla-system/other and ottla-system/ottla-operator");
        ensure(names_both && has_event(world), format!("the status is {status}"))
    };

    simulate(|driver| {
        driver.harness.set_second_operator(Some("other"));
        driver.harness.run_for(20)?;

        let writes = |driver: &ScenarioDriver| driver.harness.world.lock().requests["PATCH kafkaclusters"];
        let writes_before = writes(driver);
        for _ in 0..40 {
            driver.harness.run_until(0, check_warning)?;
            driver.harness.run_for(10)?;
        }
        let count = writes(driver) - writes_before;
        ensure(count <= 16, format!("the operators have written the status {count} times in 400 s"))?;

        driver.harness.set_second_operator(None);
        driver.harness.run_until(400, |world| check_sole_operator(world, "ottla-system/ottla-operator"))
    });
}

#[test]
fn an_operator_that_is_reinstalled_under_another_name_takes_over_without_a_warning() {
    simulate(|driver| {
        driver.harness.lease_name = "renamed";
        driver.harness.world.lock().faults.is_operator_down = true;

        // The new operator keeps seeing the old name in its cache after it has written its own.
        {
            let world = &mut *driver.harness.world.lock();
            world.watch_cache.freeze(CLUSTERS, &world.kube, world.now + 60_000);
        }
        driver.harness.run_until(20, |world| check_sole_operator(world, "ottla-system/renamed"))?;
        driver.harness.run_for(60)?;
        driver.desired.spec.static_value += 1;
        driver.converge()?;
        ensure(!has_event(&driver.harness.world.lock()), "a conflict was reported")
    });
}
