//! Tests that the status correctly reports the final restore point before hibernation, and whether the export
//! of manifests and Secrets (`kubectl ottla backup export`) is up to date.

use super::{
    api::{CLUSTERS, TENANTS, USERS, text},
    harness::Verdict,
    history::{History, Step},
    manifests::{CLUSTER, key},
    play::{Player, ensure},
    script,
    tenants::{TEAMS, of_team, simulate, user},
};
use serde_json::json;

fn backup_status(player: &Player, field: &str) -> String {
    let cluster = player.harness.world.lock().store.get(&key(CLUSTERS, CLUSTER)).unwrap();
    text(&cluster["status"]["backup"][field]).to_owned()
}

/// Hibernates the cluster, and checks the reason of the `BackupCurrent` condition.
fn hibernate(player: &mut Player, expected: &str) -> Verdict {
    player.take(Step::ToggleHibernation)?;
    player.apply();
    player.harness.run_for(400)?;

    let cluster = player.harness.world.lock().store.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let ready = cluster.condition("Ready");
    ensure(ready["reason"] == "Paused", format!("Ready is {ready}"))?;
    let current = cluster.condition("BackupCurrent");
    ensure(current["reason"] == expected, format!("BackupCurrent is {current}"))
}

fn set_store_down(player: &Player, is_down: bool) {
    for kafka in player.harness.world.lock().clusters.values_mut() {
        kafka.object_store.is_down = is_down;
    }
}

fn await_export_state(player: &mut Player, expected: &str) -> Verdict {
    player.harness.run_for(330)?;
    let state = backup_status(player, "secrets");
    ensure(state == expected, format!("the state is {state}, not {expected}"))
}

#[test]
fn hibernation_creates_a_final_restore_point_or_reports_failure() {
    script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |player| {
        player.enable_backup()?;
        set_store_down(player, true);
        hibernate(player, "LastPointFailed")?;

        set_store_down(player, false);
        player.take(Step::ToggleHibernation)?;
        player.converge()?;
        player.harness.run_until(120, |world| world.check_condition("BackupCurrent"))?;

        let before = backup_status(player, "newestPoint");
        hibernate(player, "AsExpected")?;
        ensure(backup_status(player, "newestPoint") > before, "the status has no final restore point")
    });
}

#[test]
fn a_cluster_with_an_unparsable_spec_still_hibernates_with_a_failing_store() {
    script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |player| {
        player.enable_backup()?;
        set_store_down(player, true);
        player.take(Step::ToggleHibernation)?;
        player.await_condition("Ready", "Pausing", "")?;

        player.wanted.spec.is_unparsable = true;
        player.await_condition("BackupCurrent", "LastPointFailed", "")?;
        player.harness.run_until(200, |world| ensure(world.sandboxes.is_empty(), "a pod still runs"))
    });
}

#[test]
fn a_new_user_of_a_tenant_or_a_deleted_tenant_outdates_the_export() {
    simulate(0, |player| {
        player.enable_backup()?;
        player.export()?;
        await_export_state(player, "Exported")?;

        player.put(&of_team(USERS, TEAMS[0], "new"), "KafkaUser", user("scram-sha-512", &json!([])));
        await_export_state(player, "ExportOutdated")?;
        player.export()?;
        await_export_state(player, "Exported")?;

        player.expect_revocation(TEAMS[1]);
        player.remove(&key(TENANTS, TEAMS[1]));
        await_export_state(player, "ExportOutdated")
    });
}

#[test]
fn polling_for_earlier_backups_stops_when_the_warning_expires() {
    script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |player| {
        let requests = |player: &Player| player.harness.world.lock().kafka().unwrap().backup_name_requests();
        player.enable_backup()?;
        player.lose_namespace()?;
        player.enable_backup()?;
        player.harness.run_for(400)?;
        ensure(requests(player) > 1, "the warning is not checked again")?;

        player.harness.skip_days(8);
        player.harness.run_for(400)?;
        let before = requests(player);
        player.harness.run_for(400)?;
        ensure(requests(player) == before, "the polling continues")
    });
}
