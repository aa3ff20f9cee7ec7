//! A tenant restores only what was its own: no topic that was deleted before it got its prefix.

use super::{
    api::{Key, TENANTS, TOPICS},
    harness::CheckResult,
    history::History,
    manifests::key,
    play::{ScenarioDriver, ensure},
    run_script,
    tenants::{team_topic_count, tenant_resource},
};
use ottla_api::tenant::GRANTED_AT;
use serde_json::json;

/// Runs a script on a cluster with a backup, and with the namespaces `red` and `blue`.
fn simulate(run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        driver.enable_backup()?;
        driver.harness.create_namespace("red");
        driver.harness.create_namespace("blue");
        run(driver)
    });
}

impl ScenarioDriver {
    /// Creates a topic with the prefix `red.`, waits until it is in the backup, and deletes it.
    fn create_and_delete(&mut self, topic: &Key) -> CheckResult {
        self.apply_resource(topic, "KafkaTopic", json!({"partitions": 1}));
        self.await_reason_of(topic, "Ready")?;
        self.harness.run_for(30)?;

        self.harness.world.lock().invariants.deleted_topics.insert(topic.name.clone());
        self.remove(topic);
        self.await_topics("red", 0)
    }

    fn expect_refused_restore(&mut self, topic: &Key) -> CheckResult {
        self.apply_resource(topic, "KafkaTopic", json!({"restore": {}}));
        self.harness.run_until(100, |world| {
            ensure(team_topic_count(world, "red") == 0, "the topic is restored")?;
            let ready = world.kube.get(topic).unwrap().condition("Ready").to_string();
            ensure(ready.contains("before the tenant's grant"), ready)
        })?;
        self.remove(topic);
        Ok(())
    }

    fn expect_restore(&mut self, topic: &Key) -> CheckResult {
        self.apply_resource(topic, "KafkaTopic", json!({"restore": {}}));
        self.await_reason_of(topic, "Ready")
    }
}

#[test]
fn only_the_owner_restores_a_topic_that_was_deleted_before_the_grant() {
    simulate(|driver| {
        driver.create_and_delete(&key(TOPICS, "red.payroll"))?;
        driver.apply_tenant("red", &json!({}));

        driver.expect_refused_restore(&tenant_resource(TOPICS, "red", "payroll"))?;
        driver.expect_restore(&key(TOPICS, "red.payroll"))
    });
}

#[test]
fn a_namespace_that_joins_a_tenant_restores_nothing_from_before() {
    simulate(|driver| {
        let topic = tenant_resource(TOPICS, "red", "payroll");
        driver.apply_tenant("red", &json!({}));
        driver.create_and_delete(&topic)?;

        let spec = json!({"namespaces": ["red", "blue"], "prefix": "red."});
        driver.apply_resource(&key(TENANTS, "red"), "KafkaTenant", spec);
        driver.expect_refused_restore(&Key::new(TOPICS, "blue", &topic.name))?;
        driver.expect_restore(&topic)
    });
}

#[test]
fn a_tenant_that_had_to_wait_for_its_prefix_restores_nothing_from_that_time() {
    simulate(|driver| {
        let successor = key(TENANTS, "blue");
        driver.apply_tenant("red", &json!({}));
        driver.await_reason_of(&key(TENANTS, "red"), "Ready")?;
        driver.apply_resource(&successor, "KafkaTenant", json!({"namespaces": ["blue"], "prefix": "red."}));
        driver.await_reason_of(&successor, "PrefixOverlaps")?;
        driver.create_and_delete(&tenant_resource(TOPICS, "red", "payroll"))?;

        driver.remove(&key(TENANTS, "red"));
        let patch = json!({"metadata": {"annotations": {ottla_api::names::OWNER: "blue"}}});
        driver.harness.world.lock().kube.patch(&successor, super::api::Actor::User, &patch).unwrap();
        driver.await_reason_of(&successor, "Ready")?;
        driver.expect_refused_restore(&Key::new(TOPICS, "blue", "red.payroll"))
    });
}

#[test]
fn a_tenant_from_an_export_restores_earlier_points_only_if_the_export_has_its_grant_time() {
    for has_grant_time in [true, false] {
        simulate(|driver| {
            let topic = tenant_resource(TOPICS, "red", "payroll");
            driver.apply_tenant("red", &json!({}));
            driver.create_and_delete(&topic)?;

            let mut items = driver.export()?.items;
            items.retain(|item| item["kind"] == "KafkaTenant");
            if !has_grant_time {
                items[0]["metadata"]["annotations"].as_object_mut().unwrap().remove(GRANTED_AT).unwrap();
            }
            driver.remove(&key(TENANTS, "red"));
            driver.harness.run_for(30)?;
            driver.create_all(&items);

            if has_grant_time { driver.expect_restore(&topic) } else { driver.expect_refused_restore(&topic) }
        });
    }
}
