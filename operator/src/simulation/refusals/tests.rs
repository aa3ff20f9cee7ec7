use super::{RefusedChange::*, *};
use crate::simulation::{SEEDS, api::CONFIG_MAPS, manifests::DYNAMIC, run, run_script};
use ottla_testkit::seeds;

/// Runs a script on a ready cluster.
fn simulate(replicas: usize, script: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send) {
    run_script(0, &History { replicas, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        script(driver)
    });
}

impl ScenarioDriver {
    /// Applies the desired spec, and waits until a condition has this reason and these words.
    fn expect(&mut self, type_: &str, reason: &str, words: &str) -> CheckResult {
        self.apply();
        self.harness.run_until(120, |world| {
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let condition = cluster.condition(type_);
            let is_reported = condition["reason"] == reason && text(&condition["message"]).contains(words);
            ensure(is_reported, format!("the cluster has {condition}"))
        })
    }

    /// Changes a dynamic setting, and cordons the Kubernetes node of a pod. Waits until the setting is
    /// applied and the pod may be evicted, and checks that this lasts.
    fn expect_drain_and_dynamic_setting(&mut self, node: usize) -> CheckResult {
        self.run_step(Step::EditDynamic)?;
        self.apply();
        self.set_cordon(node, true);

        let expected = Some(self.desired.spec.dynamic_setting());
        let pdb = key("poddisruptionbudgets", &format!("demo-main-{node}"));
        self.harness.run_until(60, |world| {
            ensure(world.kafka().unwrap().setting(DYNAMIC) == expected, "the setting is not applied")?;
            ensure(world.kube.get(&pdb).unwrap()["spec"]["minAvailable"] == 0, "the drain is blocked")
        })?;

        let opened = self.harness.world.lock().kube.get(&pdb);
        self.harness.run_for(20)?;
        let current = self.harness.world.lock().kube.get(&pdb);
        ensure(opened.unwrap()["metadata"] == current.unwrap()["metadata"], "the PDB has changed again")?;

        self.set_cordon(node, false);
        Ok(())
    }

    fn set_cordon(&self, node: usize, is_cordoned: bool) {
        let kube_node = Key::new("nodes", "", &format!("machine-{node}"));
        let patch = json!({"spec": {"unschedulable": is_cordoned}});
        self.harness.world.lock().kube.patch(&kube_node, Actor::User, &patch).unwrap();
    }

    fn directory_ids(&self) -> Vec<serde_json::Value> {
        let pvcs = self.harness.world.lock().kube.list(PVCS, NAMESPACE);
        pvcs.iter().map(|pvc| pvc["metadata"]["annotations"][names::DIRECTORY_ID].clone()).collect()
    }

    fn pod_uids(&self) -> Vec<String> {
        let pods = self.harness.world.lock().kube.list(PODS, NAMESPACE);
        pods.iter().map(|pod| pod.uid().to_owned()).collect()
    }

    fn status(&self) -> serde_json::Value {
        self.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"].clone()
    }
}

#[test]
fn a_pod_that_is_refused_in_a_rolling_restart_is_reported_and_reverted() {
    simulate(3, |driver| {
        driver.attempt(MemoryOverQuota);
        driver.expect("Degraded", "PodRefused", "exceeded quota")?;
        ensure(driver.status()["readyNodes"] == "2/3", "more than one node is down")?;
        driver.apply_previous_spec()
    });
}

#[test]
fn no_broker_stops_for_a_volume_that_cannot_exist() {
    for (change, reason, words) in [
        (VolumeWithMissingClass, "StorageClassNotFound", "StorageClass fsat does not exist"),
        (VolumeOverQuota, "ApplyRefused", "exceeded quota"),
    ] {
        simulate(1, |driver| {
            let pods = driver.pod_uids();
            driver.attempt(change);
            driver.expect("Degraded", reason, words)?;
            driver.harness.run_for(30)?;

            driver.apply_previous_spec()?;
            ensure(driver.pod_uids() == pods, "the broker has restarted")
        });
    }
}

#[test]
fn a_static_change_is_rolled_out_while_a_volume_is_withheld() {
    simulate(1, |driver| {
        driver.attempt(VolumeWithMissingClass);
        driver.desired.spec.static_value += 1;
        driver.apply();

        let expected = driver.desired.spec.static_setting();
        driver.harness.run_until(120, |world| {
            let node = world
                .kafka()
                .unwrap()
                .nodes
                .get(&0)
                .filter(|node| node.is_ready)
                .ok_or("the node is down")?;
            let actual = node.config.settings.text(crate::simulation::manifests::STATIC);
            ensure(actual == Some(expected.as_str()), "the node has the old value")
        })
    });
}

#[test]
fn a_corrected_class_replaces_the_pvc_and_the_revert_of_an_unbound_volume_repairs_the_broker() {
    simulate(1, |driver| {
        let healthy = driver.desired.spec.clone();
        driver.attempt(VolumeWithMissingClass);
        driver.expect("Degraded", "StorageClassNotFound", "correct the class")?;

        driver.attempt(VolumeThatNeverBinds);
        driver.expect("Ready", "PodUnschedulable", "PVC data-1-demo-main-0 is not bound")?;
        let pvc = driver.harness.world.lock().kube.get(&key(PVCS, "data-1-demo-main-0")).unwrap();
        ensure(pvc["spec"]["storageClassName"] == BROKEN_CLASS, "the PVC has the misspelled class")?;

        driver.desired.previous_spec = Some(healthy);
        driver.apply_previous_spec()
    });
}

#[test]
fn a_refused_scale_up_blocks_neither_a_drain_nor_a_dynamic_setting() {
    for kind in [PVCS, SECRETS, SERVICES, CONFIG_MAPS, STATEFUL_SETS, PODS] {
        simulate(3, |driver| {
            let reason = if kind == PODS { "PodRefused" } else { "ApplyRefused" };
            driver.attempt(ScaleUpOverQuota(kind));
            driver.expect("Degraded", reason, &format!("exceeded quota: count/{kind}"))?;

            driver.expect_drain_and_dynamic_setting(1)?;
            if kind != PODS {
                driver.harness.world.lock().check_condition("Ready")?;
            }

            driver.harness.world.lock().admission = Admission::default();
            driver.converge()
        });
    }
}

#[test]
fn a_restart_satisfies_a_new_policy_that_rejects_changes_to_the_old_pods() {
    let history = History { replicas: 3, is_secured: true, steps: Vec::new() };
    run_script(0, &history, |driver| {
        driver.converge()?;
        driver.run_step(Step::RequirePodLabel)?;
        driver.run_step(Step::RotateCa)?;
        driver.converge()?;

        let pods = driver.harness.world.lock().kube.list(PODS, NAMESPACE);
        ensure(pods.iter().all(|pod| pod["metadata"]["labels"]["team"] == "shop"), "a pod lacks the label")
    });
}

#[test]
fn a_pod_that_cannot_be_deleted_blocks_neither_a_drain_nor_a_dynamic_setting() {
    simulate(3, |driver| {
        driver.harness.world.lock().admission.protects_pods = true;
        driver.run_step(Step::EditStatic)?;
        driver.expect("Degraded", "ApplyRefused", "pods are protected from deletion")?;

        let next = driver.status()["rollout"]["node"].as_u64().ok_or("no node is next")?;
        driver.expect_drain_and_dynamic_setting(usize::from(next == 0))?;

        driver.harness.world.lock().admission = Admission::default();
        driver.converge()
    });
}

#[test]
fn a_refused_ca_or_truststore_stops_only_the_rotation() {
    for secret in [names::cluster_ca_secret(CLUSTER), names::trust_secret(CLUSTER)] {
        run_script(0, &History { replicas: 3, is_secured: true, steps: Vec::new() }, |driver| {
            driver.converge()?;
            let keys = driver.harness.world.lock().ca_keys();
            driver.harness.world.lock().admission.frozen_object = Some(key(SECRETS, &secret));
            driver.run_step(Step::RotateCa)?;
            driver.expect("Degraded", "ApplyRefused", &format!("{secret} is frozen"))?;
            driver.expect_drain_and_dynamic_setting(1)?;

            let node_secret = key(SECRETS, &names::node_secret("demo-main-2"));
            driver.remove(&node_secret);
            driver.harness.run_until(400, |world| {
                ensure(world.kube.get(&node_secret).is_some(), "no certificate is issued")
            })?;
            driver.harness.run_for(120)?;
            ensure(driver.harness.world.lock().ca_keys() == keys, "the new CA signs")?;

            driver.harness.world.lock().admission = Admission::default();
            driver.converge()?;
            driver.harness.run_until(400, |world| ensure(world.ca_keys() != keys, "the old CA still signs"))
        });
    }
}

#[test]
fn a_new_cluster_starts_once_its_class_is_corrected_wherever_the_operator_crashes() {
    for crash_after_writes in [None].into_iter().chain((1..=16).step_by(3).map(Some)) {
        run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
            driver.desired.spec.class = Some(MISSING_CLASS);
            driver.expect("Degraded", "StorageClassNotFound", "StorageClass fsat does not exist")?;
            let ids = driver.directory_ids();

            driver.desired.spec.class = Some("standard");
            if let Some(after_writes) = crash_after_writes {
                driver.run_step(Step::Crash { after_writes, down_seconds: 10 })?;
            }
            driver.converge()?;
            ensure(driver.directory_ids() == ids, "a directory ID has changed")?;

            let sets = driver.harness.world.lock().kube.list(STATEFUL_SETS, NAMESPACE);
            let is_clean =
                sets.iter().all(|set| set["metadata"]["annotations"][names::REPLACED_PVC].is_null());
            ensure(is_clean, "a lost volume would get its directory ID back")
        });
    }
}

#[test]
fn the_revert_of_a_scale_up_with_refused_services_leaves_no_secret() {
    simulate(1, |driver| {
        driver.attempt(ScaleUpOverQuota(SERVICES));
        driver.expect("Degraded", "ApplyRefused", "exceeded quota")?;
        driver.apply_previous_spec()
    });
}

/// Approves a refused change after these steps, and reverts it. The revert must need no approval.
fn approve_and_revert(replicas: usize, steps: &[Step]) {
    let wait = Step::Wait { seconds: 10 };
    let approval = [wait, Step::Approve, Step::EditDynamic, wait, Step::ApplyPreviousSpec];
    let steps = [&[Step::ToggleApproval, wait], steps, &approval].concat();

    let history = History { replicas, is_secured: replicas > 1, steps };
    run(152, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_revert_cancels_an_approved_restart_that_has_not_begun() {
    approve_and_revert(3, &[Step::Attempt(MemoryOverQuota), Step::KillProcess(2)]);
}

#[test]
fn an_approval_applies_no_defaults_for_brokers_that_cannot_be_created() {
    approve_and_revert(1, &[Step::Attempt(ScaleUpOverQuota(SERVICES))]);
}

#[test]
fn a_new_node_does_not_take_the_quota_of_a_deleted_service() {
    let wait = Step::Wait { seconds: 10 };
    let scale_up = Step::Attempt(ScaleUpOverQuota(SERVICES));
    let steps = vec![wait, scale_up, Step::DeleteOfNode(SERVICES, 0), wait, Step::ApplyPreviousSpec];

    let history = History { replicas: 1, is_secured: false, steps };
    run(5444, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn a_new_node_does_not_take_the_quota_of_a_rebuilt_volume() {
    let wait = Step::Wait { seconds: 10 };
    let scale_up = Step::Attempt(ScaleUpOverQuota(PVCS));
    let loss = Step::LoseVolume { node: 0, is_wiped: false };
    let steps = vec![Step::ToggleApproval, wait, scale_up, loss, wait, Step::ApplyPreviousSpec];

    let history = History { replicas: 3, is_secured: true, steps };
    run(5940, &history, None).unwrap_or_else(|failure| panic!("{failure}"));
}

#[test]
fn random_histories_keep_the_invariants() {
    let first = seeds::env_number("OTTLA_OPERATOR_FIRST_SEED").unwrap_or(0);
    let mut failed = Vec::new();
    for seed in seeds::from_environment(SEEDS, first, 8).into_iter().step_by(4) {
        match run(seed, &generate(seed), None) {
            Ok(()) => println!("seed {seed} passes"),
            Err(failure) => {
                println!("{failure}");
                failed.push(seed);
            }
        }
    }
    assert!(failed.is_empty(), "these seeds fail: {failed:?}");
}
