//! Revocation scenarios: revoked passwords, certificates and ACLs must stay revoked, also after a restore. An
//! export is the manifests and Secrets saved by `kubectl ottla backup export`.

use super::{
    api::{Actor, Key, SECRETS, TENANTS, TOPICS, USERS},
    harness::CheckResult,
    history::Step,
    invariants::has_access,
    kafka::Operation,
    manifests::key,
    play::{ScenarioDriver, ensure},
    tenants::{acl, acl_count, secret_text, simulate, tenant_resource, user},
};
use crate::ids;
use ottla_api::user::EXPORTED_AT;
use ottla_kubectl::restore::{RestoreOptions, SecretPolicy};
use ottla_quorum::MetadataRecord;
use ottla_wire::records::metadata::{AccessControlEntryRecord, DelegationTokenRecord};
use serde_json::{Value, json};

const SCRAM: &str = "scram-sha-512";
const DENY: i8 = 2;
const ALLOW: i8 = 3;

fn apply_user_with_write_acls(
    driver: &mut ScenarioDriver,
    resource: &Key,
    type_: &str,
    topics: &[&str],
) -> CheckResult {
    let acls: Vec<_> = topics.iter().map(|topic| acl("literal", topic, "Write")).collect();
    driver.apply_resource(resource, "KafkaUser", user(type_, &json!(acls)));
    driver.await_reason_of(resource, "Ready")
}

fn delete_user(driver: &mut ScenarioDriver, resource: &Key) -> CheckResult {
    driver.harness.world.lock().invariants.revoked_tenant_users.insert(resource.name.clone());
    driver.remove(resource);
    driver
        .harness
        .run_until(200, |world| ensure(world.kube.get(resource).is_none(), "the user is still terminating"))
}

fn export(driver: &mut ScenarioDriver) -> Result<Vec<Value>, String> {
    driver.enable_backup()?;
    Ok(driver.export()?.items)
}

fn restore(driver: &mut ScenarioDriver, items: &[Value]) -> CheckResult {
    driver.create_all(items);
    driver.await_restored()?;
    driver.await_ready("blue")
}

/// Re-creates the lost cluster without its records.
fn start_empty(driver: &mut ScenarioDriver) -> CheckResult {
    driver.desired.spec.starts_empty = true;
    driver.converge()?;
    driver.desired.spec.starts_empty = false;
    Ok(())
}

fn stop_operator(driver: &mut ScenarioDriver) -> CheckResult {
    driver.run_step(Step::Crash { after_writes: 0, down_seconds: 10 })?;
    driver.harness.run_for(1)
}

fn confirm_restored_access(driver: &ScenarioDriver, resource: &Key) {
    let patch = json!({"metadata": {"annotations": {EXPORTED_AT: null}}});
    driver.harness.world.lock().kube.patch(resource, Actor::User, &patch).unwrap();
}

fn certificate(driver: &ScenarioDriver, name: &str) -> String {
    secret_text(&driver.harness.world.lock(), &tenant_resource(SECRETS, "red", name), "user.crt").unwrap()
}

fn await_rejected(driver: &mut ScenarioDriver, certificate: &str) -> CheckResult {
    driver.harness.run_until(300, |world| {
        ensure(
            !world.kafka().unwrap().nodes.values().any(|node| node.accepts_certificate(certificate)),
            "the certificate is still accepted",
        )
    })
}

fn await_access(driver: &mut ScenarioDriver, name: &str, expected: bool) -> CheckResult {
    driver.harness.run_until(200, |world| {
        ensure(has_access(world.kafka().unwrap(), name) == expected, format!("wrong access of {name}"))
    })
}

fn await_unmanaged(driver: &mut ScenarioDriver, expected: &Value) -> CheckResult {
    driver.harness.run_until(200, |world| {
        let listed = world.kube.get(&key(TENANTS, "red")).unwrap()["status"]["unmanagedUsers"].clone();
        ensure(listed == *expected, format!("the unmanaged users are {listed}"))
    })
}

fn may_write(driver: &ScenarioDriver, name: &str, topic: &str) -> bool {
    driver.harness.world.lock().kafka().unwrap().allows(&format!("User:{name}"), Operation::Write, topic)
}

fn append_out_of_band(driver: &ScenarioDriver, record: impl Into<MetadataRecord>) {
    driver.harness.world.lock().clusters.values_mut().next().unwrap().append(record);
}

fn write_acl(name: &str, permission_type: i8, topic: &str) -> AccessControlEntryRecord {
    AccessControlEntryRecord {
        id: ids::random(),
        resource_type: 2,
        resource_name: topic.into(),
        pattern_type: 3,
        principal: format!("User:{name}").into(),
        host: "*".into(),
        operation: 4,
        permission_type,
        ..Default::default()
    }
}

#[test]
fn users_that_are_deleted_during_an_outage_lose_their_passwords_and_certificates() {
    simulate(0, |driver| {
        let items = export(driver)?;
        apply_user_with_write_acls(driver, &tenant_resource(USERS, "red", "new-app"), SCRAM, &["red.a"])?;
        apply_user_with_write_acls(driver, &tenant_resource(USERS, "red", "new-job"), "tls", &["red.a"])?;
        let certificates = ["job", "new-job"].map(|name| certificate(driver, name));

        driver.lose_namespace()?;
        let names = ["app", "job", "new-app", "new-job"];
        names.iter().try_for_each(|name| delete_user(driver, &tenant_resource(USERS, "red", name)))?;
        restore(driver, &items)?;

        names.iter().try_for_each(|name| await_access(driver, &format!("red.{name}"), false))?;
        certificates.iter().try_for_each(|certificate| await_rejected(driver, certificate))
    });
}

#[test]
fn users_of_a_lost_tenant_namespace_are_listed_and_revoked_on_tenant_deletion() {
    simulate(0, |driver| {
        let items = export(driver)?;
        apply_user_with_write_acls(driver, &tenant_resource(USERS, "red", "new"), "tls", &["red.a"])?;
        let new_cert = certificate(driver, "new");

        driver.lose_namespace()?;
        driver.delete_namespace("red")?;
        restore(driver, &items)?;
        await_unmanaged(driver, &json!(["CN=red.job", "CN=red.new", "red.app"]))?;

        driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        driver.await_revoked("red", Some(&new_cert))?;
        await_access(driver, "red.new", false)
    });
}

#[test]
fn a_certificate_that_was_revoked_after_the_export_stays_revoked() {
    for is_replaced in [false, true] {
        simulate(0, |driver| {
            let items = export(driver)?;
            let leaked = certificate(driver, "job");
            delete_user(driver, &tenant_resource(USERS, "red", "job"))?;
            if is_replaced {
                driver.apply_tenant_resources("red");
                driver.await_ready("red")?;
            }

            driver.lose_namespace()?;
            restore(driver, &items)?;
            await_rejected(driver, &leaked)?;
            await_access(driver, "red.job", is_replaced)
        });
    }
}

#[test]
fn old_export_restores_a_deleted_tenant_only_after_confirmation() {
    simulate(0, |driver| {
        let items = export(driver)?;
        let certificate = driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        driver.await_revoked("red", certificate.as_deref())?;

        driver.lose_namespace()?;
        restore(driver, &items)?;
        driver.await_reason_of(&key(TENANTS, "red"), "AccessWithdrawn")?;
        driver.await_reason_of(&tenant_resource(USERS, "red", "app"), "NotPermitted")?;
        driver.await_revoked("red", certificate.as_deref())?;

        confirm_restored_access(driver, &key(TENANTS, "red"));
        driver.await_ready("red")
    });
}

#[test]
fn an_old_export_restores_neither_a_deleted_user_nor_a_removed_acl() {
    simulate(0, |driver| {
        let [deleted, narrowed] = ["deleted", "narrowed"].map(|name| key(USERS, name));
        apply_user_with_write_acls(driver, &deleted, SCRAM, &["a"])?;
        apply_user_with_write_acls(driver, &narrowed, "tls", &["a", "b"])?;
        let items = export(driver)?;
        driver.harness.run_for(2)?;
        delete_user(driver, &deleted)?;
        apply_user_with_write_acls(driver, &narrowed, "tls", &["a"])?;

        driver.lose_namespace()?;
        restore(driver, &items)?;
        driver.await_reason_of(&deleted, "AccessWithdrawn")?;
        driver.await_reason_of(&narrowed, "AccessWithdrawn")?;
        await_access(driver, "deleted", false)?;
        ensure(
            may_write(driver, "CN=narrowed", "a") && !may_write(driver, "CN=narrowed", "b"),
            "wrong ACLs",
        )?;

        confirm_restored_access(driver, &deleted);
        await_access(driver, "deleted", true)?;
        // Once a resource's spec has matched the restored state, later edits are applied again.
        apply_user_with_write_acls(driver, &narrowed, "tls", &["a"])?;
        apply_user_with_write_acls(driver, &narrowed, "tls", &["a", "c"])?;
        ensure(may_write(driver, "CN=narrowed", "c"), "the new ACL is missing")
    });
}

#[test]
fn duplicate_user_stays_rejected_after_a_restore_and_after_the_original_is_deleted() {
    simulate(0, |driver| {
        let [owner, duplicate] = ["owner", "a-copy"].map(|name| key(USERS, name));
        let mut spec = user(SCRAM, &json!([acl("literal", "b", "Write")]));
        spec["userName"] = json!("owner");
        apply_user_with_write_acls(driver, &owner, SCRAM, &["a"])?;
        driver.apply_resource(&duplicate, "KafkaUser", spec.clone());
        driver.await_reason_of(&duplicate, "Conflict")?;
        let items = export(driver)?;

        driver.lose_namespace()?;
        driver.apply_resource(&duplicate, "KafkaUser", spec);
        restore(driver, &items)?;
        driver.await_reason_of(&owner, "Ready")?;
        ensure(!may_write(driver, "owner", "b"), "the duplicate is in effect")?;

        delete_user(driver, &owner)?;
        driver.harness.run_for(90)?;
        driver.await_reason_of(&duplicate, "Conflict")?;
        await_access(driver, "owner", false)
    });
}

#[test]
fn tenant_deletion_revokes_unmanaged_users_but_not_users_of_the_cluster_namespace() {
    simulate(0, |driver| {
        apply_user_with_write_acls(driver, &key(USERS, "red.monitor"), SCRAM, &["a"])?;
        append_out_of_band(driver, write_acl("red.manual", ALLOW, "a"));
        append_out_of_band(driver, write_acl("red.manual", DENY, "denied"));
        await_unmanaged(driver, &json!(["red.manual"]))?;

        driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        await_access(driver, "red.manual", false)?;
        ensure(acl_count(&driver.harness.world.lock(), "denied") == 1, "the deny ACL is gone")?;
        ensure(may_write(driver, "red.monitor", "a"), "the owner's user was revoked")
    });
}

#[test]
fn tenant_deletion_expires_delegation_tokens() {
    simulate(0, |driver| {
        let owners = std::iter::repeat_n("red.app", 150).chain(["CN=red.job", "red.former", "blue.app"]);
        for (index, owner) in owners.enumerate() {
            let token = DelegationTokenRecord {
                token_id: index.to_string().into(),
                owner: format!("User:{owner}").into(),
                renewers: vec!["User:red.app".into()],
                ..Default::default()
            };
            append_out_of_band(driver, token);
        }
        await_unmanaged(driver, &json!(["red.former"]))?;

        driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        driver.harness.run_until(300, |world| {
            let tokens = &world.kafka().unwrap().image.security.tokens;
            ensure(tokens.values().map(|token| &*token.owner).eq(["User:blue.app"]), "wrong tokens")
        })
    });
}

#[test]
fn deleting_an_acl_outside_the_prefix_is_reported() {
    simulate(0, |driver| {
        append_out_of_band(driver, write_acl("red.app", ALLOW, "outside"));
        driver.harness.run_until(200, |world| {
            ensure(acl_count(world, "outside") == 0, "the ACL stays")?;
            ensure(world.trace.iter().any(|line| line.contains("AclRemoved")), "there is no event")
        })
    });
}

#[test]
fn reader_created_after_the_export_loses_its_acl_on_a_topic_that_is_no_longer_shared() {
    simulate(0, |driver| {
        let items = export(driver)?;
        let topic = tenant_resource(TOPICS, "blue", "a");
        let reader = tenant_resource(USERS, "red", "reader");
        let spec = user(SCRAM, &json!([acl("literal", "blue.a", "Read")]));
        driver.apply_resource(&topic, "KafkaTopic", json!({"partitions": 1, "readers": ["red"]}));
        driver.apply_resource(&reader, "KafkaUser", spec.clone());
        driver.await_reason_of(&reader, "Ready")?;

        driver.lose_namespace()?;
        driver.delete_namespace("red")?;
        driver.apply_resource(&topic, "KafkaTopic", json!({"partitions": 1}));
        restore(driver, &items)?;
        ensure(acl_count(&driver.harness.world.lock(), "blue.a") == 1, "the backup lacks the ACL")?;

        driver.harness.create_namespace("red");
        driver.apply_resource(&reader, "KafkaUser", spec);
        driver.harness.run_until(200, |world| ensure(acl_count(world, "blue.a") == 0, "the ACL stays"))
    });
}

#[test]
fn deleting_a_duplicate_after_recreate_and_restore_keeps_the_original_certificate() {
    simulate(0, |driver| {
        let [owner, duplicate] = ["owner", "a-copy"].map(|name| key(USERS, name));
        let mut spec = user("tls", &json!([acl("literal", "b", "Write")]));
        spec["userName"] = json!("owner");
        apply_user_with_write_acls(driver, &owner, "tls", &["a"])?;
        driver.apply_resource(&duplicate, "KafkaUser", spec.clone());
        driver.await_reason_of(&duplicate, "Conflict")?;
        driver.enable_backup()?;
        let exported = driver.export()?;
        let owner_cert =
            secret_text(&driver.harness.world.lock(), &key(SECRETS, "owner"), "user.crt").unwrap();

        driver.lose_namespace()?;
        driver.apply_resource(&duplicate, "KafkaUser", spec);
        start_empty(driver)?;
        driver.await_reason_of(&duplicate, "Ready")?;

        driver.discard_cluster()?;
        let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
        driver.restore_with(&exported, &options)?;
        driver.await_reason_of(&owner, "Ready")?;
        driver.await_reason_of(&duplicate, "Conflict")?;

        delete_user(driver, &duplicate)?;
        driver.harness.run_for(150)?;
        let world = driver.harness.world.lock();
        ensure(
            world.kafka().unwrap().nodes.values().all(|node| node.accepts_certificate(&owner_cert)),
            "the original user's certificate is revoked",
        )
    });
}

#[test]
fn deleted_user_certificate_stays_revoked_after_cluster_is_recreated_and_restored() {
    for creates_export_first in [false, true] {
        simulate(0, |driver| {
            driver.enable_backup()?;
            let exported = driver.export()?;
            let leaked = certificate(driver, "job");
            delete_user(driver, &tenant_resource(USERS, "red", "job"))?;

            driver.lose_namespace()?;
            start_empty(driver)?;
            driver.apply_tenant("red", &json!({}));
            await_access(driver, "red.app", true)?;
            driver.discard_cluster()?;
            if creates_export_first {
                driver.create_all(&exported.items);
                driver.harness.run_for(40)?;
            }

            let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
            driver.restore_with(&exported, &options)?;
            driver.await_restored()?;
            await_rejected(driver, &leaked)
        });
    }
}

#[test]
fn recreated_tenant_keeps_unmanaged_users_only_if_the_operator_missed_the_deletion() {
    simulate(0, |driver| {
        append_out_of_band(driver, write_acl("red.manual", ALLOW, "a"));
        stop_operator(driver)?;
        driver.remove(&key(TENANTS, "red"));
        driver.harness.run_for(5)?;
        driver.apply_tenant("red", &json!({}));
        await_unmanaged(driver, &json!(["red.manual"]))?;

        let certificate = driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        driver.await_revoked("red", certificate.as_deref())?;
        driver.apply_tenant("red", &json!({}));
        driver.await_ready("red")?;
        await_access(driver, "red.manual", false)
    });
}

#[test]
fn user_deletion_is_reapplied_on_each_restore_but_does_not_affect_a_recreated_user() {
    simulate(0, |driver| {
        let job = tenant_resource(USERS, "red", "job");
        let items = export(driver)?;
        driver.lose_namespace()?;
        delete_user(driver, &job)?;
        restore(driver, &items)?;
        await_access(driver, "red.job", false)?;

        driver.lose_namespace()?;
        restore(driver, &items)?;
        await_access(driver, "red.job", false)?;
        driver.apply_tenant_resources("red");
        driver.await_ready("red")?;
        let new_cert = certificate(driver, "job");
        let items = export(driver)?;

        driver.lose_namespace()?;
        stop_operator(driver)?;
        driver.harness.world.lock().kube.patch(&job, Actor::User, &json!({"status": null})).unwrap();
        restore(driver, &items)?;
        driver.harness.run_for(150)?;

        let world = driver.harness.world.lock();
        ensure(
            world.kafka().unwrap().nodes.values().all(|node| node.accepts_certificate(&new_cert)),
            "the new certificate is revoked",
        )
    });
}
