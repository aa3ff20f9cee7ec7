//! Scenarios for clusters with ephemeral storage.

use super::{
    api::{CLUSTERS, PODS, STATEFUL_SETS, text},
    harness::CheckResult,
    history::{History, Step},
    manifests::{CLUSTER, TOPIC_NAMES, key},
    play::{ScenarioDriver, ensure},
    run_script,
};
use Step::{DeleteOfNode, EditStatic, Scale, Settle, ToggleMissingImage, Wait};
use std::collections::BTreeSet;

const DELETE_ALL: [Step; 4] =
    [DeleteOfNode(PODS, 0), DeleteOfNode(PODS, 1), DeleteOfNode(PODS, 2), Wait { seconds: 20 }];

/// Runs a script on a ready, secured cluster. `controllers` is the number of dedicated controllers, which
/// have persistent storage.
fn simulate(
    replicas: usize,
    controllers: usize,
    run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send,
) {
    let seed = ottla_testkit::seeds::env_number("OTTLA_OPERATOR_SEED").unwrap_or(0);
    run_script(seed, &History { replicas, is_secured: true, steps: Vec::new() }, |driver| {
        (driver.desired.spec.is_ephemeral, driver.desired.spec.controllers) = (true, controllers);
        driver.converge()?;
        run(driver)
    });
}

impl ScenarioDriver {
    fn run_steps(&mut self, steps: &[Step]) -> CheckResult {
        steps.iter().try_for_each(|step| self.run_step(*step).map(|()| self.apply()))
    }

    /// Checks how many Kafka clusters have existed, and whether a loss of data was reported.
    fn expect_clusters(&self, count: usize, is_loss_reported: bool) -> CheckResult {
        let world = self.harness.world.lock();
        let actual =
            (world.clusters.len(), world.trace.iter().any(|line| line.contains("EphemeralDataLost")));
        ensure(actual == (count, is_loss_reported), format!("clusters and reported loss are {actual:?}"))?;
        let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
        ensure(
            *text(&cluster["status"]["clusterId"]) == *world.kafka().unwrap().image.cluster_id,
            "the status has another cluster ID",
        )
    }

    fn await_reason(&mut self, reason: &str, message_part: &str) -> CheckResult {
        self.harness.run_until(300, |world| {
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let ready = cluster.condition("Ready");
            ensure(
                ready["reason"] == reason && text(&ready["message"]).contains(message_part),
                ready.to_string(),
            )
        })
    }
}

#[test]
fn replaced_pods_are_rebuilt_from_their_replicas() {
    simulate(3, 0, |driver| {
        driver.harness.world.lock().wipe_empty_dir(&key(PODS, "demo-main-2-0"));
        driver.run_scenario(&[
            DeleteOfNode(PODS, 0),
            Settle,
            DeleteOfNode(STATEFUL_SETS, 1),
            Settle,
            EditStatic,
        ])?;
        driver.expect_clusters(1, false)
    });
}

#[test]
fn scaling_and_a_reverted_image_keep_the_data() {
    simulate(3, 0, |driver| {
        driver.run_steps(&[ToggleMissingImage, Wait { seconds: 90 }, ToggleMissingImage, Settle])?;
        driver.run_steps(&[Scale(5), Settle, Scale(3), DeleteOfNode(PODS, 4), Settle])?;
        driver.expect_clusters(1, false)
    });
}

#[test]
fn a_cluster_without_volumes_starts_empty_although_the_operator_crashes_after_each_write() {
    simulate(3, 0, |driver| {
        driver.harness.world.lock().faults.crashed_after = Some(BTreeSet::new());
        driver.run_steps(&DELETE_ALL)?;
        driver.converge()?;
        driver.harness.world.lock().faults.crashed_after = None;
        driver.harness.run_for(60)?;
        driver.expect_clusters(2, true)
    });
}

#[test]
fn a_single_node_starts_empty_after_each_new_pod_and_not_after_a_crash() {
    simulate(1, 0, |driver| {
        driver.run_steps(&[Step::KillProcess(0), Settle])?;
        driver.expect_clusters(1, false)?;
        driver.run_scenario(&[DeleteOfNode(PODS, 0), Settle, EditStatic, Settle, Step::DeleteTopic(0)])?;
        driver.expect_clusters(3, true)?;
        let world = driver.harness.world.lock();
        ensure(world.kafka().unwrap().image.topics.by_name(TOPIC_NAMES[0]).is_none(), "the topic is kept")
    });
}

#[test]
fn an_empty_majority_never_replaces_the_surviving_voter() {
    simulate(3, 0, |driver| {
        let started =
            |driver: &ScenarioDriver| driver.harness.world.lock().kafka().unwrap().nodes[&2].started;
        let before = started(driver);

        driver.run_steps(&[
            DeleteOfNode(PODS, 0),
            DeleteOfNode(PODS, 1),
            EditStatic,
            Wait { seconds: 180 },
        ])?;
        driver.await_reason("QuorumLost", "kubectl delete pods -n shop -l ottla.dev/cluster=demo")?;
        driver.expect_clusters(1, false)?;
        ensure(started(driver) == before, "the survivor was restarted")?;

        driver.run_steps(&[DeleteOfNode(PODS, 2), Settle])?;
        driver.expect_clusters(2, true)
    });
}

#[test]
fn two_voters_are_restarted_only_after_a_third_has_joined() {
    simulate(2, 0, |driver| {
        driver.run_steps(&[EditStatic])?;
        driver.await_reason("RolloutHeld", "fewer than 3 ephemeral controllers")?;
        driver.run_steps(&[Scale(3), Settle])?;
        driver.expect_clusters(1, false)
    });
}

#[test]
fn persistent_controllers_keep_the_metadata_and_lost_partitions_start_empty() {
    simulate(3, 1, |driver| {
        driver.run_steps(&[EditStatic, Settle])?;
        driver.expect_clusters(1, false)?;
        driver.run_scenario(&DELETE_ALL)?;
        driver.expect_clusters(1, true)
    });
}
