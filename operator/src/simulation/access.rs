//! Access that must not exist: of users whose ACLs nothing enforces, of tenants' users that break a rule, and
//! of a replaced cluster CA.

use super::{
    api::{CLUSTERS, PODS, SECRETS, USERS},
    harness::CheckResult,
    history::{History, Step},
    invariants::has_access,
    manifests::{CLUSTER, key},
    outages::block_start,
    play::{ScenarioDriver, ensure},
    run_script,
    tenants::{self, acl, acl_count, secret_text, tenant_resource, user},
    world::World,
};
use ottla_api::names;
use ottla_wire::{
    Uuid,
    records::metadata::{AccessControlEntryRecord, ClientQuotaRecord, client_quota_record::EntityData},
};
use serde_json::json;

fn expect_no_credentials(driver: &mut ScenarioDriver, name: &str) -> CheckResult {
    driver.harness.run_for(90)?;
    driver.await_reason_of(&key(USERS, name), "AclsNotEnforced")?;

    let world = driver.harness.world.lock();
    let has_secret = world.kube.get(&key(SECRETS, name)).is_some();
    ensure(!has_secret && !has_access(world.kafka().unwrap(), name), format!("{name} has credentials"))
}

#[test]
fn a_user_with_acls_gets_credentials_only_once_authorization_is_in_effect() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        driver.desired.users.insert("ada");
        driver.apply();
        expect_no_credentials(driver, "ada")?;

        driver.desired.spec.is_secured = true;
        driver.desired.spec.has_typo = true;
        driver.apply();
        expect_no_credentials(driver, "ada")?;

        driver.desired.spec.has_typo = false;
        driver.converge()?;
        driver.await_reason_of(&key(USERS, "ada"), "Ready")
    });
}

/// Adds a deny ACL on `red.by-hand` and a quota for `red.app`, as the owner does with Kafka's tools.
fn restrict_by_hand(world: &mut World) {
    let kafka = world.clusters.values_mut().next().unwrap();
    kafka.append(AccessControlEntryRecord {
        id: Uuid::from_bytes([9; 16]),
        resource_type: 2,
        resource_name: "red.by-hand".into(),
        pattern_type: 3,
        principal: "User:red.app".into(),
        host: "*".into(),
        operation: 3,
        permission_type: 2,
        ..Default::default()
    });

    let entity_name = Some("red.app".into());
    let entity = vec![EntityData { entity_type: "user".into(), entity_name, ..Default::default() }];
    kafka.append(ClientQuotaRecord {
        entity,
        key: "producer_byte_rate".into(),
        value: 1.0,
        ..Default::default()
    });
}

#[test]
fn a_tenants_user_that_breaks_a_rule_loses_removed_acls_and_keeps_what_restricts_it() {
    tenants::simulate(0, |driver| {
        let app = tenant_resource(USERS, "red", "app");
        let [kept, removed, added, forbidden] =
            ["red.kept", "red.removed", "red.added", "*"].map(|name| acl("literal", name, "Read"));
        let mut denied = acl("literal", "red.denied", "Read");
        denied["type"] = json!("deny");
        restrict_by_hand(&mut driver.harness.world.lock());

        for (acls, reason, expected) in [
            (json!([kept, removed, denied]), "Ready", [1, 1, 0, 1, 1]),
            (json!([kept, added, forbidden]), "NotPermitted", [1, 0, 0, 1, 1]),
            (json!([kept, added]), "Ready", [1, 0, 1, 0, 1]),
        ] {
            driver.apply_resource(&app, "KafkaUser", user("scram-sha-512", &acls));
            driver.await_reason_of(&app, reason)?;
            driver.run_step(Step::Crash { after_writes: 0, down_seconds: 1 })?;
            driver.harness.run_for(40)?;

            let world = driver.harness.world.lock();
            let counts = ["red.kept", "red.removed", "red.added", "red.denied", "red.by-hand"]
                .map(|name| acl_count(&world, name));
            ensure(counts == expected, format!("{reason}: the ACL counts are {counts:?}"))?;
            ensure(!world.kafka().unwrap().image.security.quotas.is_empty(), "the owner's quota is gone")?;
        }
        Ok(())
    });
}

/// Whether the Secret of each node, and that of the operator, trusts `ca`.
fn trust_in(world: &World, ca: &str) -> Vec<bool> {
    let nodes = (0..3).map(|id| names::node_secret(&format!("{CLUSTER}-main-{id}")));
    let trusts =
        |name: String| secret_text(world, &key(SECRETS, &name), names::CA_FILE).unwrap().contains(ca);
    nodes.chain([names::operator_secret(CLUSTER)]).map(trusts).collect()
}

fn warns_of_previous_ca(world: &World) -> bool {
    let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    cluster["status"]["warnings"].to_string().contains("previous CA still have full access")
}

#[test]
fn the_previous_cluster_ca_is_retired_once_a_node_that_was_down_is_back() {
    for is_secured in [false, true] {
        run_script(0, &History { replicas: 3, is_secured, steps: Vec::new() }, |driver| {
            driver.converge()?;
            let ca_secret = key(SECRETS, &names::cluster_ca_secret(CLUSTER));
            let signer = |world: &World| secret_text(world, &ca_secret, names::CA_FILE).unwrap();
            let old = signer(&driver.harness.world.lock());

            driver.run_step(Step::RotateCa)?;
            driver.apply();
            driver.harness.run_until(400, |world| ensure(signer(world) != old, "the old CA still signs"))?;
            block_start(driver, 2)?;
            driver.harness.run_for(120)?;
            {
                let world = driver.harness.world.lock();
                ensure(trust_in(&world, &old) == [true; 4], "the CA is retired while a node is down")?;
                ensure(warns_of_previous_ca(&world), "the status does not say why the CA stays")?;
            }

            driver.remove(&key(PODS, &format!("{CLUSTER}-main-2-0")));
            driver.harness.run_until(400, |world| {
                ensure(trust_in(world, &old) == [false; 4] && !warns_of_previous_ca(world), "the CA stays")
            })?;
            driver.await_idle()
        });
    }
}
