//! A `KafkaTopic` without `deletionPolicy` and `replicas` deletes and resizes only a topic that it created.

use super::{
    api::TOPICS,
    harness::CheckResult,
    history::{History, Step},
    manifests::key,
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use ottla_testkit::Rng;
use serde_json::{Value, json};

fn simulate(replicas: usize, run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        run(driver)
    });
}

/// The replication factor and the effective `min.insync.replicas` of a topic.
fn replication(world: &World, name: &str) -> Option<(usize, usize)> {
    let kafka = world.kafka()?;
    let partition = &kafka.image.topics.by_name(name)?.partitions[&0];
    Some((partition.replicas.len(), kafka.min_isr(name, partition)))
}

impl ScenarioDriver {
    fn create_as_client(&self, name: &str) {
        let mut world = self.harness.world.lock();
        world.clusters.values_mut().next().unwrap().create_topic(name, 1, None, &mut Rng::new(0)).unwrap();
    }

    fn apply_topic(&mut self, name: &str, spec: Value) -> CheckResult {
        self.apply_resource(&key(TOPICS, name), "KafkaTopic", spec);
        self.await_reason_of(&key(TOPICS, name), "Ready")
    }

    fn expect_deletion(&mut self, name: &str) -> CheckResult {
        self.harness.world.lock().invariants.deleted_topics.insert(name.to_owned());
        self.remove(&key(TOPICS, name));
        self.harness
            .run_until(60, |world| ensure(replication(world, name).is_none(), format!("{name} stays")))
    }

    fn await_replication(&mut self, expected: &[(&str, usize, usize)]) -> CheckResult {
        let check = |world: &World| {
            expected.iter().try_for_each(|(name, replicas, min_isr)| {
                let actual = replication(world, name);
                ensure(actual == Some((*replicas, *min_isr)), format!("{name} has {actual:?}"))
            })
        };
        self.harness.run_until(300, check)?;

        // No reconciler may revert it.
        self.harness.run_for(70)?;
        check(&self.harness.world.lock())
    }

    fn scale_to(&mut self, replicas: usize) -> CheckResult {
        self.run_step(Step::Scale(replicas))?;
        self.converge()
    }
}

#[test]
fn only_a_created_or_undeleted_topic_is_deleted_with_its_resource() {
    simulate(1, |driver| {
        driver.enable_backup()?;
        driver.create_as_client("adopted");
        driver.harness.run_for(5)?;
        driver.apply_topic("adopted", json!({}))?;
        driver.apply_topic("created", json!({}))?;
        driver.run_step(Step::Crash { after_writes: 0, down_seconds: 5 })?;
        driver.harness.run_for(60)?;

        // Invariant 1 fails if the adopted topic is deleted.
        driver.remove(&key(TOPICS, "adopted"));
        driver.expect_deletion("created")?;

        driver.apply_topic("created", json!({"restore": {}}))?;
        driver.expect_deletion("created")
    });
}

#[test]
fn created_topics_follow_a_scale_up_and_those_with_two_replicas_keep_their_minimum() {
    simulate(2, |driver| {
        driver.create_as_client("adopted");
        driver.harness.run_for(5)?;
        driver.apply_topic("adopted", json!({}))?;
        driver.apply_topic("created", json!({}))?;
        driver.apply_topic("pair", json!({"replicas": 2}))?;

        driver.scale_to(3)?;
        driver.await_replication(&[("created", 3, 2), ("adopted", 2, 1), ("pair", 2, 1)])?;

        driver.apply_topic("pair", json!({"replicas": 3}))?;
        driver.await_replication(&[("pair", 3, 2)])
    });
}
