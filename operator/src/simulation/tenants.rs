//! Scenarios for a cluster that two teams share. Each team has its own namespace and its own KafkaTenant.

use super::{
    api::{Actor, CLUSTERS, CONFIG_MAPS, Key, NAMESPACES, SECRETS, TENANTS, TOPICS, USERS, text},
    harness::CheckResult,
    history::{History, Step},
    invariants::has_access,
    manifests::{self, CLUSTER, NAMESPACE, TOPIC_NAMES, key},
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use crate::certificates;
use ottla_testkit::{Rng, seeds};
use serde_json::{Value, json};
use std::collections::BTreeSet;

pub const TEAMS: [&str; 2] = ["red", "blue"];
/// Each team's users. The second authenticates with a certificate.
pub const TEAM_USERS: [&str; 2] = ["app", "job"];
pub const TEAM_TOPICS: [&str; 3] = ["a", "b", "c"];

/// Runs a script once both teams have their topics and users.
pub fn simulate(seed: u64, run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(seed, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        driver.converge()?;
        for team in TEAMS {
            driver.apply_tenant(team, &json!({}));
            driver.apply_tenant_resources(team);
        }
        TEAMS.iter().try_for_each(|team| driver.await_ready(team))?;
        run(driver)
    });
}

pub fn tenant_resource(kind: &str, team: &str, name: &str) -> Key {
    Key::new(kind, team, &format!("{team}.{name}"))
}

pub fn user(type_: &str, acls: &Value) -> Value {
    json!({"authentication": {"type": type_}, "authorization": {"type": "simple", "acls": acls}})
}

pub fn acl(pattern: &str, topic: &str, operation: &str) -> Value {
    json!({"resource": {"type": "topic", "patternType": pattern, "name": topic}, "operations": [operation]})
}

pub fn team_topic_count(world: &World, team: &str) -> usize {
    world.kafka().unwrap().image.topics.with_prefix(&format!("{team}.")).count()
}

pub fn acl_count(world: &World, name: &str) -> usize {
    world.kafka().unwrap().image.security.acls.values().filter(|acl| *acl.resource_name == *name).count()
}

impl ScenarioDriver {
    pub fn apply_resource(&self, key: &Key, kind: &str, mut spec: Value) {
        spec["cluster"] = json!(CLUSTER);
        if key.namespace != NAMESPACE {
            spec["clusterNamespace"] = json!(NAMESPACE);
        }
        let store = &mut self.harness.world.lock().kube;
        if store.update(key, Actor::User, |stored| stored["spec"] = spec.clone()).is_err() {
            store.create(key, manifests::resource(kind, &spec), Actor::User).unwrap();
        }
    }

    pub fn remove(&self, key: &Key) {
        drop(self.harness.world.lock().kube.delete(key, Actor::User));
    }

    pub fn apply_tenant(&self, team: &str, limits: &Value) {
        let spec = json!({"namespaces": [team], "prefix": format!("{team}."), "limits": limits});
        self.apply_resource(&key(TENANTS, team), "KafkaTenant", spec);
    }

    pub fn apply_tenant_resources(&self, team: &str) {
        if self.harness.world.lock().kube.get(&Key::new(NAMESPACES, "", team)).is_none() {
            self.harness.create_namespace(team);
        }

        for name in TEAM_TOPICS {
            self.apply_resource(&tenant_resource(TOPICS, team, name), "KafkaTopic", json!({"partitions": 1}));
        }
        let acls = json!([acl("prefix", &format!("{team}."), "Write")]);
        for (name, type_) in TEAM_USERS.into_iter().zip(["scram-sha-512", "tls"]) {
            self.apply_resource(&tenant_resource(USERS, team, name), "KafkaUser", user(type_, &acls));
        }
    }

    pub fn await_reason_of(&mut self, key: &Key, reason: &str) -> CheckResult {
        self.harness.run_until(200, |world| {
            let object = world.kube.get(key).ok_or(format!("{key} is missing"))?;
            let is_current = object["status"]["observedGeneration"] == object["metadata"]["generation"];
            let ready = object.condition("Ready");
            ensure(is_current && ready["reason"] == reason, format!("{key} is not {reason}: {ready}"))
        })
    }

    pub fn await_ready(&mut self, team: &str) -> CheckResult {
        let topics = TEAM_TOPICS.map(|name| tenant_resource(TOPICS, team, name));
        let users = TEAM_USERS.map(|name| tenant_resource(USERS, team, name));
        let tenant = key(TENANTS, team);
        topics
            .iter()
            .chain(&users)
            .chain([&tenant])
            .try_for_each(|key| self.await_reason_of(key, "Ready"))?;

        self.harness.run_until(200, |world| {
            let kafka = world.kafka().unwrap();
            ensure(
                TEAM_USERS.iter().all(|app| has_access(kafka, &format!("{team}.{app}"))),
                "a user has no access",
            )?;
            let certificate = secret_text(world, &tenant_resource(SECRETS, team, TEAM_USERS[1]), "user.crt")
                .ok_or("no Secret")?;
            ensure(
                kafka.nodes.values().all(|node| node.accepts_certificate(&certificate)),
                "the certificate is rejected",
            )
        })
    }

    /// Allows the deletion of the team's passwords in the invariant checks, and returns the team's client
    /// certificate.
    pub fn expect_revocation(&self, team: &str) -> Option<String> {
        let mut world = self.harness.world.lock();
        world.invariants.revoked_tenant_users.extend(TEAM_USERS.map(|app| format!("{team}.{app}")));
        secret_text(&world, &tenant_resource(SECRETS, team, TEAM_USERS[1]), "user.crt")
    }

    pub fn await_revoked(&mut self, team: &str, certificate: Option<&str>) -> CheckResult {
        self.harness.run_until(300, |world| {
            let kafka = world.kafka().unwrap();
            ensure(
                !TEAM_USERS.iter().any(|app| has_access(kafka, &format!("{team}.{app}"))),
                "a user keeps access",
            )?;
            let is_accepted =
                certificate.is_some_and(|pem| kafka.nodes.values().any(|node| node.accepts_certificate(pem)));
            ensure(!is_accepted, "the certificate is still accepted")
        })
    }

    pub fn delete_namespace(&mut self, team: &str) -> CheckResult {
        let namespace = Key::new(NAMESPACES, "", team);
        self.remove(&namespace);
        self.harness.run_until(200, |world| {
            ensure(world.kube.get(&namespace).is_none(), "the namespace is still terminating")
        })
    }

    pub fn await_topics(&mut self, team: &str, count: usize) -> CheckResult {
        self.harness.run_for(20)?;
        self.harness
            .run_until(60, |world| ensure(team_topic_count(world, team) == count, "wrong number of topics"))
    }
}

pub fn secret_text(world: &World, key: &Key, entry: &str) -> Option<String> {
    certificates::text(&world.kube.get(key)?.secret(), entry).map(str::to_owned)
}

#[test]
fn deleting_a_tenant_revokes_access_and_keeps_data_and_recreating_it_restores_the_password() {
    simulate(0, |driver| {
        let password = |driver: &ScenarioDriver| {
            secret_text(&driver.harness.world.lock(), &tenant_resource(SECRETS, "red", "app"), "password")
                .unwrap()
        };
        let before = password(driver);

        let certificate = driver.expect_revocation("red");
        driver.harness.world.lock().faults.crashed_after = Some(BTreeSet::new());
        driver.remove(&key(TENANTS, "red"));
        driver.await_revoked("red", certificate.as_deref())?;
        driver.await_reason_of(&tenant_resource(USERS, "red", "app"), "NotPermitted")?;
        driver.harness.world.lock().faults.crashed_after = None;
        driver.await_reason_of(&tenant_resource(TOPICS, "red", "b"), "NotPermitted")?;

        driver.remove(&tenant_resource(TOPICS, "red", "a"));
        driver.await_topics("red", 3)?;

        driver.apply_tenant("red", &json!({}));
        driver.await_topics("red", 3)?;
        driver.apply_tenant_resources("red");
        TEAMS.iter().try_for_each(|team| driver.await_ready(team))?;
        ensure(password(driver) == before, "the password has changed")?;
        driver.await_idle()
    });
}

#[test]
fn a_deleted_namespace_revokes_access_and_keeps_data_even_with_one_topic() {
    simulate(0, |driver| {
        for name in ["a", "b"] {
            driver.harness.world.lock().invariants.deleted_topics.insert(format!("red.{name}"));
            driver.remove(&tenant_resource(TOPICS, "red", name));
        }
        driver.await_topics("red", 1)?;

        let certificate = driver.expect_revocation("red");
        driver.delete_namespace("red")?;
        driver.await_revoked("red", certificate.as_deref())?;
        driver.await_topics("red", 1)?;
        driver.await_ready("blue")
    });
}

#[test]
fn deleting_all_topics_of_one_namespace_needs_confirmation() {
    simulate(0, |driver| {
        for name in TEAM_TOPICS.iter() {
            driver.remove(&tenant_resource(TOPICS, "red", name));
        }
        for name in TOPIC_NAMES.iter() {
            driver.remove(&key(TOPICS, name));
        }
        driver.await_topics("red", 3)?;
        let world = driver.harness.world.lock();
        let is_blocked =
            |name| world.trace.iter().any(|line| line.contains("TopicDeletionHeld") && line.contains(name));
        ensure(is_blocked("red.a") && is_blocked("orders"), "a deletion was not reported")
    });
}

#[test]
fn a_user_that_is_removed_without_its_finalizer_while_the_operator_is_down_is_revoked() {
    simulate(0, |driver| {
        let certificate = driver.expect_revocation("red");
        driver.run_step(Step::Crash { after_writes: 0, down_seconds: 10 })?;
        driver.harness.run_for(1)?;

        for user in TEAM_USERS.map(|name| tenant_resource(USERS, "red", name)) {
            let patch = json!({"metadata": {"finalizers": null}});
            driver.harness.world.lock().kube.patch(&user, Actor::User, &patch).unwrap();
            driver.remove(&user);
        }

        driver.await_revoked("red", certificate.as_deref())
    });
}

#[test]
fn without_the_tenant_crd_a_user_that_is_removed_without_its_finalizer_is_revoked() {
    run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        driver.converge()?;
        driver.remove(&Key::new("customresourcedefinitions", "", "kafkatenants.ottla.dev"));

        let user = key(USERS, "ada");
        let patch = json!({"metadata": {"finalizers": null}});
        let mut world = driver.harness.world.lock();
        ensure(has_access(world.kafka().unwrap(), "ada"), "the user has no access")?;
        world.invariants.deleted_users.insert("ada".to_owned());
        world.kube.patch(&user, Actor::User, &patch).unwrap();
        drop(world);

        driver.remove(&user);
        driver.harness.run_until(200, |world| {
            ensure(!has_access(world.kafka().unwrap(), "ada"), "the user keeps access")
        })
    });
}

#[test]
fn unauthorized_resources_change_nothing_even_when_they_are_deleted() {
    simulate(0, |driver| {
        driver.harness.create_namespace("green");
        let unauthorized_users = [("green", "ada"), ("red", "ada"), ("red", "blue.app")]
            .map(|(namespace, name)| Key::new(USERS, namespace, name));
        let topics = [("green", "orders"), ("red", "blue.a")]
            .map(|(namespace, name)| Key::new(TOPICS, namespace, name));
        for key in unauthorized_users.iter() {
            driver.apply_resource(key, "KafkaUser", user("scram-sha-512", &json!([])));
        }
        for key in topics.iter() {
            driver.apply_resource(key, "KafkaTopic", json!({"partitions": 9}));
        }

        for key in unauthorized_users.iter().chain(&topics) {
            driver.await_reason_of(key, "NotPermitted")?;
            let patch =
                json!({"metadata": {"finalizers": (key.kind == USERS).then_some(["ottla.dev/user"])}});
            driver.harness.world.lock().kube.patch(key, Actor::User, &patch).unwrap();
            driver.remove(key);
        }

        driver.await_topics("blue", 3)?;
        ensure(
            unauthorized_users.iter().all(|key| driver.harness.world.lock().kube.get(key).is_none()),
            "a user is stuck",
        )?;
        driver.await_ready("blue")?;
        driver.converge()
    });
}

#[test]
fn a_reader_has_its_acl_only_while_the_owner_lists_it() {
    simulate(0, |driver| {
        let reader = tenant_resource(USERS, "red", "app");
        let topic = tenant_resource(TOPICS, "blue", "a");
        let acls = json!([acl("prefix", "red.", "Write"), acl("literal", "blue.a", "Read")]);
        driver.apply_resource(&reader, "KafkaUser", user("scram-sha-512", &acls));

        for (readers, reason, count) in
            [(json!([]), "NotPermitted", 0), (json!(["red"]), "Ready", 1)].iter().cycle().take(3)
        {
            driver.apply_resource(&topic, "KafkaTopic", json!({"partitions": 1, "readers": readers}));
            driver.await_reason_of(&reader, reason)?;
            driver.run_step(Step::Crash { after_writes: 0, down_seconds: 1 })?;
            driver.harness.run_for(40)?;
            let world = driver.harness.world.lock();
            ensure((acl_count(&world, "blue.a"), acl_count(&world, "red.")) == (*count, 2), "wrong ACLs")?;
        }
        Ok(())
    });
}

#[test]
fn lowered_limits_reach_the_controller_and_delete_nothing() {
    simulate(0, |driver| {
        driver.apply_tenant("red", &json!({"topics": 1, "partitions": 1, "users": 1}));
        driver.await_reason_of(&key(TENANTS, "red"), "LimitExceeded")?;

        driver.apply_resource(&tenant_resource(TOPICS, "red", "d"), "KafkaTopic", json!({}));
        driver.apply_resource(
            &tenant_resource(USERS, "red", "more"),
            "KafkaUser",
            user("scram-sha-512", &json!([])),
        );
        driver.await_reason_of(&tenant_resource(TOPICS, "red", "d"), "LimitExceeded")?;
        driver.await_reason_of(&tenant_resource(USERS, "red", "more"), "LimitExceeded")?;
        driver.await_topics("red", 3)?;

        let limits = |driver: &ScenarioDriver| {
            let configs = driver.harness.world.lock().kafka().unwrap().image.configs.default_broker();
            configs.get(ottla_config::PARTITION_LIMITS).map(ToString::to_string)
        };
        ensure(limits(driver).as_deref() == Some("red.:1"), "the limit is not set")?;
        let usage =
            driver.harness.world.lock().kube.get(&key(TENANTS, "red")).unwrap()["status"]["usage"].clone();
        ensure(usage == json!({"topics": 3, "partitions": 3, "users": 2}), usage.to_string())?;
        driver.await_idle()?;

        driver.apply_tenant("red", &json!({}));
        driver.await_reason_of(&tenant_resource(TOPICS, "red", "d"), "Ready")?;
        driver.await_reason_of(&tenant_resource(USERS, "red", "more"), "Ready")?;
        ensure(limits(driver).is_none(), "the limit stays")
    });
}

#[test]
fn a_refused_partition_count_blocks_no_config_and_can_be_corrected() {
    simulate(0, |driver| {
        let topic = tenant_resource(TOPICS, "red", "a");
        driver.apply_tenant("red", &json!({"partitions": 20}));
        driver.await_reason_of(&key(TENANTS, "red"), "Ready")?;

        for (partitions, retention, reason, actual) in [
            (60, "1", "LimitExceeded", 1),
            (6, "2", "Ready", 6),
            (3, "3", "PartitionsCannotGoDown", 6),
            (6, "3", "Ready", 6),
        ] {
            let spec = json!({"partitions": partitions, "config": {"retention.ms": retention}});
            driver.apply_resource(&topic, "KafkaTopic", spec);
            driver.await_reason_of(&topic, reason)?;

            let world = driver.harness.world.lock();
            let image = &world.kafka().unwrap().image;
            assert_eq!(image.topics.by_name("red.a").unwrap().partitions.len(), actual);
            assert_eq!(
                image.configs.topic("red.a").get("retention.ms").map(|value| &**value),
                Some(retention)
            );
        }
        Ok(())
    });
}

/// Revokes one team's access in a random way, under random faults, and then restores it.
fn random_round(driver: &mut ScenarioDriver, rng: &mut Rng) -> CheckResult {
    let team = TEAMS[rng.below(2)];
    let seconds = [2, 10, 40][rng.below(3)];
    driver.run_step(match rng.below(5) {
        0 => Step::Crash { after_writes: rng.below(8), down_seconds: seconds },
        1 => Step::StaleCache { kind: [TENANTS, TOPICS, USERS][rng.below(3)], seconds },
        2 => Step::RejectWrites { seconds },
        3 => Step::Partition { seconds },
        _ => Step::DropWatches,
    })?;

    let certificate = driver.expect_revocation(team);
    match rng.below(4) {
        0 => driver.delete_namespace(team)?,
        1 => TEAM_USERS.iter().for_each(|name| driver.remove(&tenant_resource(USERS, team, name))),
        2 => driver.apply_resource(
            &key(TENANTS, team),
            "KafkaTenant",
            json!({"namespaces": [], "prefix": format!("{team}.")}),
        ),
        _ => {
            driver.remove(&key(TENANTS, team));
            driver.remove(&tenant_resource(TOPICS, team, "a"));
        }
    }

    driver.await_revoked(team, certificate.as_deref())?;
    driver.harness.run_for(60)?;
    driver.harness.world.lock().faults.crash_after_writes = None;
    driver.harness.run_until(200, |world| {
        let users = world.kube.list(USERS, team);
        ensure(users.iter().all(|user| !user.is_terminating()), "a user is stuck")
    })?;

    driver.apply_tenant(team, &json!({}));
    driver.apply_tenant_resources(team);
    TEAMS.iter().try_for_each(|team| driver.await_ready(team))?;
    driver.harness.world.lock().invariants.revoked_tenant_users.clear();
    Ok(())
}

#[test]
fn random_revocations_under_faults_lose_no_topic_and_spare_the_other_team() {
    let seeds = seeds::sample(super::SEEDS, super::HISTORIES);
    for &seed in &seeds[..seeds.len().div_ceil(10)] {
        let _seed_guard = seeds::SeedGuard("OTTLA_OPERATOR_SEED", seed);
        simulate(seed, |driver| {
            let rng = &mut Rng::new(seed);
            (0..3).try_for_each(|_| random_round(driver, rng))?;
            driver.await_idle()
        });
    }
}

#[test]
fn a_reader_loses_its_acl_although_its_secret_keeps_it_from_being_reconciled() {
    simulate(0, |driver| {
        let reader = tenant_resource(USERS, "red", "app");
        let topic = tenant_resource(TOPICS, "blue", "a");
        driver.apply_resource(&topic, "KafkaTopic", json!({"partitions": 1, "readers": ["red"]}));
        driver.apply_resource(
            &reader,
            "KafkaUser",
            user("scram-sha-512", &json!([acl("literal", "blue.a", "Read")])),
        );
        driver
            .harness
            .run_until(200, |world| ensure(acl_count(world, "blue.a") == 1, "the ACL is missing"))?;
        driver.await_reason_of(&reader, "Ready")?;

        let unlabeled = json!({"metadata": {"labels": null, "ownerReferences": null}});
        driver
            .harness
            .world
            .lock()
            .kube
            .patch(&tenant_resource(SECRETS, "red", "app"), Actor::User, &unlabeled)
            .unwrap();
        driver.await_reason_of(&reader, "NameTaken")?;

        driver.apply_resource(&topic, "KafkaTopic", json!({"partitions": 1}));
        driver.harness.run_until(200, |world| ensure(acl_count(world, "blue.a") == 0, "the ACL stays"))
    });
}

#[test]
fn certificate_is_revoked_if_its_user_is_recreated_while_the_operator_is_down() {
    simulate(0, |driver| {
        let certificate = driver.expect_revocation("red").unwrap();
        driver.run_step(Step::Crash { after_writes: 0, down_seconds: 30 })?;
        driver.harness.run_for(1)?;

        let user = tenant_resource(USERS, "red", TEAM_USERS[1]);
        let patch = json!({"metadata": {"finalizers": null}});
        driver.harness.world.lock().kube.patch(&user, Actor::User, &patch).unwrap();
        driver.remove(&user);
        driver.apply_tenant_resources("red");

        driver.harness.run_until(300, |world| {
            ensure(
                !world.kafka().unwrap().nodes.values().any(|node| node.accepts_certificate(&certificate)),
                "the old certificate is still accepted",
            )
        })?;
        driver.await_ready("red")
    });
}

#[test]
fn restored_users_without_resources_keep_access_until_the_tenant_is_deleted() {
    simulate(0, |driver| {
        driver.run_step(Step::Crash { after_writes: 0, down_seconds: 10 })?;
        driver.harness.run_for(1)?;

        // As after a restore: the ConfigMap that tracks tenant users has another KafkaCluster's UID, and the
        // teams have not applied their users yet.
        let mut world = driver.harness.world.lock();
        let uid = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["metadata"]["uid"].to_string();
        let config_map = key(CONFIG_MAPS, &ottla_api::names::tenant_user_record(CLUSTER));
        let users = text(&world.kube.get(&config_map).unwrap()["data"]["users"]).replace(&uid, "\"lost\"");
        world.kube.patch(&config_map, Actor::User, &json!({"data": {"users": users}})).unwrap();
        for user in
            TEAMS.into_iter().flat_map(|team| TEAM_USERS.map(|name| tenant_resource(USERS, team, name)))
        {
            world.kube.patch(&user, Actor::User, &json!({"metadata": {"finalizers": null}})).unwrap();
            drop(world.kube.delete(&user, Actor::User));
        }
        drop(world);

        driver.harness.run_for(120)?;
        ensure(has_access(driver.harness.world.lock().kafka().unwrap(), "red.job"), "a user was revoked")?;
        driver.apply_tenant_resources("blue");
        driver.await_ready("blue")?;

        let certificate = driver.expect_revocation("red");
        driver.remove(&key(TENANTS, "red"));
        driver.await_revoked("red", certificate.as_deref())
    });
}
