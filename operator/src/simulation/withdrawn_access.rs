//! Revocation scenarios: revoked passwords, certificates and ACLs must stay revoked, also after a restore. An
//! export is the manifests and Secrets saved by `kubectl ottla backup export`.

use super::{
    api::{Actor, Key, SECRETS, TENANTS, TOPICS, USERS},
    harness::Verdict,
    history::Step,
    invariants::has_access,
    kafka::Operation,
    manifests::key,
    play::{Player, ensure},
    tenants::{acl, acls_on, of_team, secret_text, simulate, user},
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

fn put_writer(player: &mut Player, resource: &Key, type_: &str, topics: &[&str]) -> Verdict {
    let acls: Vec<_> = topics.iter().map(|topic| acl("literal", topic, "Write")).collect();
    player.put(resource, "KafkaUser", user(type_, &json!(acls)));
    player.await_reason_of(resource, "Ready")
}

fn delete(player: &mut Player, resource: &Key) -> Verdict {
    player.harness.world.lock().ledger.revoked_tenant_users.insert(resource.name.clone());
    player.remove(resource);
    player.harness.run_until(200, |world| ensure(world.store.get(resource).is_none(), "it is terminating"))
}

fn export(player: &mut Player) -> Result<Vec<Value>, String> {
    player.enable_backup()?;
    Ok(player.export()?.items)
}

fn restore(player: &mut Player, items: &[Value]) -> Verdict {
    player.create_all(items);
    player.await_restored()?;
    player.await_ready("blue")
}

fn stop_operator(player: &mut Player) -> Verdict {
    player.take(Step::Crash { after_writes: 0, down_seconds: 10 })?;
    player.harness.run_for(1)
}

fn confirm(player: &Player, resource: &Key) {
    let patch = json!({"metadata": {"annotations": {EXPORTED_AT: null}}});
    player.harness.world.lock().store.patch(resource, Actor::User, &patch).unwrap();
}

fn certificate(player: &Player, name: &str) -> String {
    secret_text(&player.harness.world.lock(), &of_team(SECRETS, "red", name), "user.crt").unwrap()
}

fn await_rejected(player: &mut Player, certificate: &str) -> Verdict {
    player.harness.run_until(300, |world| {
        ensure(!world.kafka().unwrap().nodes.values().any(|node| node.accepts(certificate)), "it is accepted")
    })
}

fn await_access(player: &mut Player, name: &str, expected: bool) -> Verdict {
    player.harness.run_until(200, |world| {
        ensure(has_access(world.kafka().unwrap(), name) == expected, format!("wrong access of {name}"))
    })
}

fn await_unmanaged(player: &mut Player, expected: &Value) -> Verdict {
    player.harness.run_until(200, |world| {
        let listed = world.store.get(&key(TENANTS, "red")).unwrap()["status"]["unmanagedUsers"].clone();
        ensure(listed == *expected, format!("the unmanaged users are {listed}"))
    })
}

fn may_write(player: &Player, name: &str, topic: &str) -> bool {
    player.harness.world.lock().kafka().unwrap().allows(&format!("User:{name}"), Operation::Write, topic)
}

fn by_hand(player: &Player, record: impl Into<MetadataRecord>) {
    player.harness.world.lock().clusters.values_mut().next().unwrap().append(record);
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
    simulate(0, |player| {
        let items = export(player)?;
        put_writer(player, &of_team(USERS, "red", "new-app"), SCRAM, &["red.a"])?;
        put_writer(player, &of_team(USERS, "red", "new-job"), "tls", &["red.a"])?;
        let certificates = ["job", "new-job"].map(|name| certificate(player, name));

        player.lose_namespace()?;
        let names = ["app", "job", "new-app", "new-job"];
        names.iter().try_for_each(|name| delete(player, &of_team(USERS, "red", name)))?;
        restore(player, &items)?;

        names.iter().try_for_each(|name| await_access(player, &format!("red.{name}"), false))?;
        certificates.iter().try_for_each(|certificate| await_rejected(player, certificate))
    });
}

#[test]
fn users_of_a_lost_tenant_namespace_are_listed_and_revoked_on_tenant_deletion() {
    simulate(0, |player| {
        let items = export(player)?;
        put_writer(player, &of_team(USERS, "red", "new"), "tls", &["red.a"])?;
        let new_cert = certificate(player, "new");

        player.lose_namespace()?;
        player.delete_namespace("red")?;
        restore(player, &items)?;
        await_unmanaged(player, &json!(["CN=red.job", "CN=red.new", "red.app"]))?;

        player.expect_revocation("red");
        player.remove(&key(TENANTS, "red"));
        player.await_revoked("red", Some(&new_cert))?;
        await_access(player, "red.new", false)
    });
}

#[test]
fn a_certificate_that_was_revoked_after_the_export_stays_revoked() {
    for is_replaced in [false, true] {
        simulate(0, |player| {
            let items = export(player)?;
            let leaked = certificate(player, "job");
            delete(player, &of_team(USERS, "red", "job"))?;
            if is_replaced {
                player.apply_team("red");
                player.await_ready("red")?;
            }

            player.lose_namespace()?;
            restore(player, &items)?;
            await_rejected(player, &leaked)?;
            await_access(player, "red.job", is_replaced)
        });
    }
}

#[test]
fn old_export_restores_a_deleted_tenant_only_after_confirmation() {
    simulate(0, |player| {
        let items = export(player)?;
        let certificate = player.expect_revocation("red");
        player.remove(&key(TENANTS, "red"));
        player.await_revoked("red", certificate.as_deref())?;

        player.lose_namespace()?;
        restore(player, &items)?;
        player.await_reason_of(&key(TENANTS, "red"), "AccessWithdrawn")?;
        player.await_reason_of(&of_team(USERS, "red", "app"), "NotPermitted")?;
        player.await_revoked("red", certificate.as_deref())?;

        confirm(player, &key(TENANTS, "red"));
        player.await_ready("red")
    });
}

#[test]
fn an_old_export_restores_neither_a_deleted_user_nor_a_removed_acl() {
    simulate(0, |player| {
        let [deleted, narrowed] = ["deleted", "narrowed"].map(|name| key(USERS, name));
        put_writer(player, &deleted, SCRAM, &["a"])?;
        put_writer(player, &narrowed, "tls", &["a", "b"])?;
        let items = export(player)?;
        player.harness.run_for(2)?;
        delete(player, &deleted)?;
        put_writer(player, &narrowed, "tls", &["a"])?;

        player.lose_namespace()?;
        restore(player, &items)?;
        player.await_reason_of(&deleted, "AccessWithdrawn")?;
        player.await_reason_of(&narrowed, "AccessWithdrawn")?;
        await_access(player, "deleted", false)?;
        ensure(
            may_write(player, "CN=narrowed", "a") && !may_write(player, "CN=narrowed", "b"),
            "wrong ACLs",
        )?;

        confirm(player, &deleted);
        await_access(player, "deleted", true)?;
        // Once a resource's spec has matched the restored state, later edits are applied again.
        put_writer(player, &narrowed, "tls", &["a"])?;
        put_writer(player, &narrowed, "tls", &["a", "c"])?;
        ensure(may_write(player, "CN=narrowed", "c"), "the new ACL is missing")
    });
}

#[test]
fn duplicate_user_stays_rejected_after_a_restore_and_after_the_original_is_deleted() {
    simulate(0, |player| {
        let [owner, duplicate] = ["owner", "a-copy"].map(|name| key(USERS, name));
        let mut spec = user(SCRAM, &json!([acl("literal", "b", "Write")]));
        spec["userName"] = json!("owner");
        put_writer(player, &owner, SCRAM, &["a"])?;
        player.put(&duplicate, "KafkaUser", spec.clone());
        player.await_reason_of(&duplicate, "Conflict")?;
        let items = export(player)?;

        player.lose_namespace()?;
        player.put(&duplicate, "KafkaUser", spec);
        restore(player, &items)?;
        player.await_reason_of(&owner, "Ready")?;
        ensure(!may_write(player, "owner", "b"), "the duplicate is in effect")?;

        delete(player, &owner)?;
        player.harness.run_for(90)?;
        player.await_reason_of(&duplicate, "Conflict")?;
        await_access(player, "owner", false)
    });
}

#[test]
fn tenant_deletion_revokes_unmanaged_users_but_not_users_of_the_cluster_namespace() {
    simulate(0, |player| {
        put_writer(player, &key(USERS, "red.monitor"), SCRAM, &["a"])?;
        by_hand(player, write_acl("red.manual", ALLOW, "a"));
        by_hand(player, write_acl("red.manual", DENY, "denied"));
        await_unmanaged(player, &json!(["red.manual"]))?;

        player.expect_revocation("red");
        player.remove(&key(TENANTS, "red"));
        await_access(player, "red.manual", false)?;
        ensure(acls_on(&player.harness.world.lock(), "denied") == 1, "the deny ACL is gone")?;
        ensure(may_write(player, "red.monitor", "a"), "the owner's user was revoked")
    });
}

#[test]
fn tenant_deletion_expires_delegation_tokens() {
    simulate(0, |player| {
        let owners = std::iter::repeat_n("red.app", 150).chain(["CN=red.job", "red.former", "blue.app"]);
        for (index, owner) in owners.enumerate() {
            let token = DelegationTokenRecord {
                token_id: index.to_string().into(),
                owner: format!("User:{owner}").into(),
                renewers: vec!["User:red.app".into()],
                ..Default::default()
            };
            by_hand(player, token);
        }
        await_unmanaged(player, &json!(["red.former"]))?;

        player.expect_revocation("red");
        player.remove(&key(TENANTS, "red"));
        player.harness.run_until(300, |world| {
            let tokens = &world.kafka().unwrap().image.security.tokens;
            ensure(tokens.values().map(|token| &*token.owner).eq(["User:blue.app"]), "wrong tokens")
        })
    });
}

#[test]
fn deleting_an_acl_outside_the_prefix_is_reported() {
    simulate(0, |player| {
        by_hand(player, write_acl("red.app", ALLOW, "outside"));
        player.harness.run_until(200, |world| {
            ensure(acls_on(world, "outside") == 0, "the ACL stays")?;
            ensure(world.trace.iter().any(|line| line.contains("AclRemoved")), "there is no event")
        })
    });
}

#[test]
fn reader_created_after_the_export_loses_its_acl_on_a_topic_that_is_no_longer_shared() {
    simulate(0, |player| {
        let items = export(player)?;
        let topic = of_team(TOPICS, "blue", "a");
        let reader = of_team(USERS, "red", "reader");
        let spec = user(SCRAM, &json!([acl("literal", "blue.a", "Read")]));
        player.put(&topic, "KafkaTopic", json!({"partitions": 1, "readers": ["red"]}));
        player.put(&reader, "KafkaUser", spec.clone());
        player.await_reason_of(&reader, "Ready")?;

        player.lose_namespace()?;
        player.delete_namespace("red")?;
        player.put(&topic, "KafkaTopic", json!({"partitions": 1}));
        restore(player, &items)?;
        ensure(acls_on(&player.harness.world.lock(), "blue.a") == 1, "the backup lacks the ACL")?;

        player.harness.create_namespace("red");
        player.put(&reader, "KafkaUser", spec);
        player.harness.run_until(200, |world| ensure(acls_on(world, "blue.a") == 0, "the ACL stays"))
    });
}

#[test]
fn deleting_a_duplicate_after_recreate_and_restore_keeps_the_original_certificate() {
    simulate(0, |player| {
        let [owner, duplicate] = ["owner", "a-copy"].map(|name| key(USERS, name));
        let mut spec = user("tls", &json!([acl("literal", "b", "Write")]));
        spec["userName"] = json!("owner");
        put_writer(player, &owner, "tls", &["a"])?;
        player.put(&duplicate, "KafkaUser", spec.clone());
        player.await_reason_of(&duplicate, "Conflict")?;
        player.enable_backup()?;
        let exported = player.export()?;
        let owner_cert =
            secret_text(&player.harness.world.lock(), &key(SECRETS, "owner"), "user.crt").unwrap();

        player.lose_namespace()?;
        player.put(&duplicate, "KafkaUser", spec);
        player.converge()?;
        player.await_reason_of(&duplicate, "Ready")?;

        player.discard_cluster()?;
        let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
        player.restore_with(&exported, &options)?;
        player.await_reason_of(&owner, "Ready")?;
        player.await_reason_of(&duplicate, "Conflict")?;

        delete(player, &duplicate)?;
        player.harness.run_for(150)?;
        let world = player.harness.world.lock();
        ensure(world.kafka().unwrap().nodes.values().all(|node| node.accepts(&owner_cert)), "it is revoked")
    });
}

#[test]
fn deleted_user_certificate_stays_revoked_after_cluster_is_recreated_and_restored() {
    for creates_export_first in [false, true] {
        simulate(0, |player| {
            player.enable_backup()?;
            let exported = player.export()?;
            let leaked = certificate(player, "job");
            delete(player, &of_team(USERS, "red", "job"))?;

            player.lose_namespace()?;
            player.converge()?;
            player.grant("red", &json!({}));
            await_access(player, "red.app", true)?;
            player.discard_cluster()?;
            if creates_export_first {
                player.create_all(&exported.items);
                player.harness.run_for(40)?;
            }

            let options = RestoreOptions { secrets: SecretPolicy::Replace, ..RestoreOptions::default() };
            player.restore_with(&exported, &options)?;
            player.await_restored()?;
            await_rejected(player, &leaked)
        });
    }
}

#[test]
fn recreated_tenant_keeps_unmanaged_users_only_if_the_operator_missed_the_deletion() {
    simulate(0, |player| {
        by_hand(player, write_acl("red.manual", ALLOW, "a"));
        stop_operator(player)?;
        player.remove(&key(TENANTS, "red"));
        player.harness.run_for(5)?;
        player.grant("red", &json!({}));
        await_unmanaged(player, &json!(["red.manual"]))?;

        let certificate = player.expect_revocation("red");
        player.remove(&key(TENANTS, "red"));
        player.await_revoked("red", certificate.as_deref())?;
        player.grant("red", &json!({}));
        player.await_ready("red")?;
        await_access(player, "red.manual", false)
    });
}

#[test]
fn user_deletion_is_reapplied_on_each_restore_but_does_not_affect_a_recreated_user() {
    simulate(0, |player| {
        let job = of_team(USERS, "red", "job");
        let items = export(player)?;
        player.lose_namespace()?;
        delete(player, &job)?;
        restore(player, &items)?;
        await_access(player, "red.job", false)?;

        player.lose_namespace()?;
        restore(player, &items)?;
        await_access(player, "red.job", false)?;
        player.apply_team("red");
        player.await_ready("red")?;
        let new_cert = certificate(player, "job");
        let items = export(player)?;

        player.lose_namespace()?;
        stop_operator(player)?;
        player.harness.world.lock().store.patch(&job, Actor::User, &json!({"status": null})).unwrap();
        restore(player, &items)?;
        player.harness.run_for(150)?;

        let world = player.harness.world.lock();
        ensure(world.kafka().unwrap().nodes.values().all(|node| node.accepts(&new_cert)), "it is revoked")
    });
}
