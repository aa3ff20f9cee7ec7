//! Tests that the status correctly reports the final restore point before hibernation, and whether the export
//! of manifests and Secrets (`kubectl ottla backup export`) is up to date.

use super::{
    api::{CLUSTERS, TENANTS, USERS, text},
    harness::CheckResult,
    history::{History, Step},
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
    tenants::{TEAMS, simulate, tenant_resource, user},
};
use serde_json::json;

fn backup_status(driver: &ScenarioDriver, field: &str) -> String {
    let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    text(&cluster["status"]["backup"][field]).to_owned()
}

/// Hibernates the cluster, and checks the reason of the `BackupCurrent` condition.
fn hibernate(driver: &mut ScenarioDriver, expected: &str) -> CheckResult {
    driver.run_step(Step::ToggleHibernation)?;
    driver.apply();
    driver.harness.run_for(400)?;

    let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let ready = cluster.condition("Ready");
    ensure(ready["reason"] == "Paused", format!("Ready is {ready}"))?;
    let current = cluster.condition("BackupCurrent");
    ensure(current["reason"] == expected, format!("BackupCurrent is {current}"))
}

fn set_store_down(driver: &ScenarioDriver, is_down: bool) {
    for kafka in driver.harness.world.lock().clusters.values_mut() {
        kafka.object_store.is_down = is_down;
    }
}

fn await_export_state(driver: &mut ScenarioDriver, expected: &str) -> CheckResult {
    driver.harness.run_for(330)?;
    let state = backup_status(driver, "secrets");
    ensure(state == expected, format!("the state is {state}, not {expected}"))
}

#[test]
fn hibernation_creates_a_final_restore_point_or_reports_failure() {
    run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
        driver.enable_backup()?;
        set_store_down(driver, true);
        hibernate(driver, "LastPointFailed")?;

        set_store_down(driver, false);
        driver.run_step(Step::ToggleHibernation)?;
        driver.converge()?;
        driver.harness.run_until(120, |world| world.check_condition("BackupCurrent"))?;

        let before = backup_status(driver, "newestPoint");
        hibernate(driver, "AsExpected")?;
        ensure(backup_status(driver, "newestPoint") > before, "the status has no final restore point")
    });
}

#[test]
fn a_cluster_with_an_unparsable_spec_still_hibernates_with_a_failing_store() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        driver.enable_backup()?;
        set_store_down(driver, true);
        driver.run_step(Step::ToggleHibernation)?;
        driver.await_condition("Ready", "Pausing", "")?;

        driver.desired.spec.is_unparsable = true;
        driver.await_condition("BackupCurrent", "LastPointFailed", "")?;
        driver.harness.run_until(200, |world| ensure(world.sandboxes.is_empty(), "a pod still runs"))
    });
}

#[test]
fn a_new_user_of_a_tenant_or_a_deleted_tenant_outdates_the_export() {
    simulate(0, |driver| {
        driver.enable_backup()?;
        driver.export()?;
        await_export_state(driver, "Exported")?;

        driver.apply_resource(
            &tenant_resource(USERS, TEAMS[0], "new"),
            "KafkaUser",
            user("scram-sha-512", &json!([])),
        );
        await_export_state(driver, "ExportOutdated")?;
        driver.export()?;
        await_export_state(driver, "Exported")?;

        driver.expect_revocation(TEAMS[1]);
        driver.remove(&key(TENANTS, TEAMS[1]));
        await_export_state(driver, "ExportOutdated")
    });
}
