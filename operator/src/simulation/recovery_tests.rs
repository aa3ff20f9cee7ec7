//! Restores after a hibernation, and after a GitOps tool has started an empty cluster.

use super::*;
use crate::simulation::{
    history::{History, Step},
    script,
    tenants::secret_text,
};
use ottla_kubectl::restore::SecretPolicy;

/// The CA keys and a password, on which clients depend.
fn credentials(player: &Player) -> (BTreeMap<String, String>, Option<String>) {
    let world = player.harness.world.lock();
    (world.ca_keys(), secret_text(&world, &key(SECRETS, "ada"), "password"))
}

/// Runs `first_try` once the empty cluster is deleted, and then restores with `--replace-secrets`.
fn restore_after_an_empty_cluster(first_try: impl FnOnce(&mut Player, &Exported) -> Verdict + Send) {
    script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |player| {
        player.enable_backup()?;
        let exported = player.export()?;
        ensure(exported.warnings.is_empty(), exported.warnings.join("; "))?;
        let original = credentials(player);
        player.lose_namespace()?;

        player.converge()?;
        player.harness.run_until(400, |world| {
            let warnings =
                world.store.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"]["warnings"].to_string();
            ensure(warnings.contains("started empty"), format!("the warnings are {warnings}"))
        })?;
        ensure(player.restore(&exported).is_err(), "the restore ignores a running cluster")?;
        player.discard_cluster()?;

        let replaced = credentials(player);
        ensure(replaced != original, "the empty cluster has the old credentials")?;
        first_try(player, &exported)?;
        ensure(credentials(player) == replaced, "a Secret is replaced without the flag")?;

        let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
        player.restore_with(&exported, &options)?;
        player.await_restored()?;
        player.converge()?;
        ensure(credentials(player) == original, "clients need new credentials")?;

        let secrets = player.harness.world.lock().store.list(SECRETS, NAMESPACE);
        let cas = secrets.iter().filter_map(|it| CertificateAuthority::read(&it.secret()));
        let kept: Vec<_> = cas.map(|it| it.current.key).collect();
        ensure(replaced.0.values().all(|it| kept.contains(it)), "the key of a replaced CA is lost")
    });
}

#[test]
fn the_restore_command_refuses_the_cas_of_an_empty_cluster() {
    restore_after_an_empty_cluster(|player, exported| {
        let refusal = player.restore(exported).err().unwrap_or_default();
        ensure(refusal.contains("--replace-secrets"), format!("the refusal is {refusal:?}"))
    });
}

#[test]
fn an_export_that_is_created_over_other_cas_starts_no_node() {
    restore_after_an_empty_cluster(|player, exported| {
        player.create_all(&exported.items);
        player.harness.run_for(40)?;

        let world = player.harness.world.lock();
        let cluster = world.store.get(&key(CLUSTERS, CLUSTER)).unwrap();
        let degraded = cluster.condition("Degraded");
        ensure(degraded["reason"] == "RestoreRefused", format!("Degraded is {degraded}"))?;
        ensure(world.store.list(PODS, NAMESPACE).is_empty(), "a node starts with the wrong CAs")
    });
}

#[test]
fn hibernation_takes_a_last_point() {
    script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |player| {
        player.wanted.spec.backup_interval = Some("30m");
        player.enable_backup()?;
        let exported = player.export()?;
        player.take(Step::ApplyTopic(0))?;
        player.converge()?;

        player.take(Step::ToggleHibernation)?;
        player.apply();
        player.harness.run_until(200, |world| ensure(world.sandboxes.is_empty(), "a pod still runs"))?;

        player.lose_namespace_now()?;
        player.restore(&exported)?;
        player.await_restored()?;
        let world = player.harness.world.lock();
        ensure(world.kafka().unwrap().image.partition("orders", 1).is_some(), "the new partition is lost")
    });
}
