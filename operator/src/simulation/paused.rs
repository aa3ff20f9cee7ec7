//! The annotation that pauses reconciliation.

use super::{
    api::{Actor, CLUSTERS, Key, PVCS, SECRETS, SERVICES, TOPICS, USERS, text},
    harness::CheckResult,
    history::{History, Step},
    invariants::has_access,
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use ottla_api::names;
use serde_json::json;

const PAUSED: &str = "ReconciliationPaused";
const PVC: &str = "data-0-demo-main-0";

pub(super) fn annotate(driver: &ScenarioDriver, value: &str) {
    let patch = json!({"metadata": {"annotations": {names::PAUSE_RECONCILIATION: value}}});
    driver.harness.world.lock().kube.patch(&key(CLUSTERS, CLUSTER), Actor::User, &patch).unwrap();
}

fn check_paused(world: &World) -> CheckResult {
    let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let paused = cluster.condition(PAUSED);
    let is_reported = paused["status"] == "True"
        && text(&paused["message"]).contains("Certificate renewal and revocation are stopped")
        && cluster.condition("Ready")["status"] == "Unknown";
    ensure(is_reported, format!("the cluster has {}", cluster["status"]["conditions"]))
}

#[test]
fn a_paused_cluster_gets_only_status_updates_and_catches_up_when_it_resumes() {
    run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        driver.converge()?;
        annotate(driver, "true");
        driver.harness.run_until(10, check_paused)?;
        let paused_at = driver.harness.world.lock().trace.len();

        // Certificates become due for renewal, and a new process finds the cluster paused.
        driver.harness.skip_days(70);
        driver.harness.world.lock().faults.is_operator_down = true;
        driver.harness.run_for(30)?;

        let service = key(SERVICES, "demo-internal-bootstrap");
        driver.harness.world.lock().kube.delete(&service, Actor::User).unwrap();
        driver.desired.topics.insert("payments", 2);
        for step in [
            Step::EditStatic,
            Step::EditDynamic,
            Step::DeleteUser(0),
            Step::DeleteUser(2),
            Step::DeleteTopic(0),
        ] {
            driver.run_step(step)?;
        }
        driver.apply();
        driver.harness.run_for(70)?;

        {
            let world = driver.harness.world.lock();
            check_paused(&world)?;
            let is_change = |line: &&String| line.contains("operator: ") && !line.contains("/status ");
            assert_eq!(world.trace[paused_at..].iter().find(is_change), None);
            for waiting in [key(USERS, "ada"), key(TOPICS, "payments")] {
                let ready = world.kube.get(&waiting).unwrap().condition("Ready").to_string();
                assert!(ready.contains(names::PAUSE_RECONCILIATION), "{waiting}: {ready}");
            }
        }

        annotate(driver, "false");
        driver.converge()?;
        driver.harness.run_until(60, |world| {
            let kafka = world.kafka().unwrap();
            ensure(!has_access(kafka, "ada"), "the deleted user has access")?;
            ensure(kafka.image.topics.by_name("orders").is_none(), "the deleted topic exists")?;
            ensure(world.kube.get(&service).is_some(), "the Service is missing")?;
            ensure(
                world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap().condition(PAUSED).is_null(),
                "it is paused",
            )
        })
    });
}

#[test]
fn a_pause_blocks_an_eviction_that_was_allowed() {
    run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
        driver.converge()?;
        let has_min_available = |count: i32| {
            move |world: &World| {
                let pdb = world.kube.get(&key("poddisruptionbudgets", "demo-main-1")).unwrap();
                ensure(pdb["spec"]["minAvailable"] == count, format!("the PDB has {}", pdb["spec"]))
            }
        };
        let cordon = json!({"spec": {"unschedulable": true}});
        driver
            .harness
            .world
            .lock()
            .kube
            .patch(&Key::new("nodes", "", "machine-1"), Actor::User, &cordon)
            .unwrap();
        driver.harness.run_until(60, has_min_available(0))?;

        annotate(driver, "true");
        driver.harness.run_until(10, check_paused)?;
        driver.harness.run_until(0, has_min_available(1))
    });
}

#[test]
fn a_pause_reports_a_refused_pdb_and_retries_until_it_is_closed() {
    run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
        let pdb = |node: usize| key("poddisruptionbudgets", &format!("demo-main-{node}"));
        let open = |world: &mut World, node| {
            world.kube.patch(&pdb(node), Actor::User, &json!({"spec": {"minAvailable": 0}})).unwrap();
        };
        let is_closed =
            |world: &World, node| world.kube.get(&pdb(node)).unwrap()["spec"]["minAvailable"] == 1;
        let degraded =
            |world: &World| world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap().condition("Degraded").clone();

        driver.converge()?;
        driver.harness.world.lock().faults.is_operator_down = true;
        annotate(driver, "true");
        {
            let mut world = driver.harness.world.lock();
            open(&mut world, 0);
            open(&mut world, 1);
            world.admission.frozen_object = Some(pdb(0));
        }
        driver.harness.run_until(90, |world| {
            check_paused(world)?;
            let degraded = degraded(world);
            ensure(text(&degraded["message"]).contains("is frozen"), format!("Degraded is {degraded}"))?;
            ensure(!is_closed(world, 0) && is_closed(world, 1), "only the refused PDB should be open")
        })?;

        driver.harness.world.lock().admission.frozen_object = None;
        driver.harness.run_until(90, |world| {
            ensure(is_closed(world, 0) && degraded(world)["status"] == "False", "the refusal stays")
        })?;

        open(&mut driver.harness.world.lock(), 0);
        driver.harness.run_for(70)?;
        ensure(!is_closed(&driver.harness.world.lock(), 0), "the user's edit is reverted")
    });
}

/// Sets the pool's `deletionPolicy`, and waits until the status is for that spec.
fn set_deletion_policy(driver: &mut ScenarioDriver, policy: &str) -> CheckResult {
    let edit = |cluster: &mut serde_json::Value| {
        cluster["spec"]["nodePools"][0]["storage"]["deletionPolicy"] = json!(policy);
    };
    driver.harness.world.lock().kube.update(&key(CLUSTERS, CLUSTER), Actor::User, edit).unwrap();
    driver.harness.run_until(30, |world| {
        let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
        ensure(cluster["status"]["observedGeneration"] == cluster["metadata"]["generation"], "not observed")
    })
}

/// Checks whether Kubernetes would delete the PVC and the CAs with the cluster.
fn check_owned(world: &World, expected: bool) -> CheckResult {
    let secrets = ottla_api::export::ca_secrets(CLUSTER).map(|name| key(SECRETS, &name));
    secrets.into_iter().chain([key(PVCS, PVC)]).try_for_each(|key| {
        let object = world.kube.get(&key).ok_or(format!("{key} is deleted"))?;
        let owners = &object["metadata"]["ownerReferences"];
        ensure(owners.is_array() == expected, format!("{key} has the owners {owners}"))
    })
}

fn pause_with_policy_delete(driver: &mut ScenarioDriver) -> CheckResult {
    driver.converge()?;
    set_deletion_policy(driver, "Delete")?;
    driver.harness.run_until(400, |world| check_owned(world, true))?;
    annotate(driver, "true");
    driver.harness.run_until(10, check_paused)
}

#[test]
fn retain_protects_the_pvcs_and_the_cas_during_a_pause() {
    run_script(0, &History { replicas: 1, is_secured: true, steps: Vec::new() }, |driver| {
        pause_with_policy_delete(driver)?;
        set_deletion_policy(driver, "Retain")?;
        driver.harness.run_until(0, |world| check_owned(world, false))?;

        // A change that can destroy data waits for the resume.
        set_deletion_policy(driver, "Delete")?;
        driver.harness.run_for(70)?;
        driver.harness.run_until(0, |world| check_owned(world, false))?;
        annotate(driver, "false");
        driver.harness.run_until(400, |world| check_owned(world, true))?;

        // The invariants check that the PVC and the CAs survive.
        annotate(driver, "true");
        set_deletion_policy(driver, "Retain")?;
        driver.run_step(Step::Reapply)?;
        driver.converge()
    });
}

#[test]
fn a_pause_reports_a_pvc_that_it_cannot_retain_and_leaves_edited_pdbs_alone() {
    run_script(0, &History { replicas: 3, is_secured: false, steps: Vec::new() }, |driver| {
        let pdb = key("poddisruptionbudgets", "demo-main-1");
        pause_with_policy_delete(driver)?;
        {
            let mut world = driver.harness.world.lock();
            world.admission.frozen_object = Some(key(PVCS, PVC));
            world.kube.patch(&pdb, Actor::User, &json!({"spec": {"minAvailable": 0}})).unwrap();
        }

        set_deletion_policy(driver, "Retain")?;
        driver.harness.run_until(0, |world| {
            let degraded = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap().condition("Degraded").to_string();
            ensure(degraded.contains("despite deletionPolicy: Retain") && degraded.contains(PVC), degraded)
        })?;

        driver.harness.world.lock().admission.frozen_object = None;
        driver.harness.run_until(90, |world| {
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            ensure(cluster.condition("Degraded")["status"] == "False", "the refusal stays")?;
            check_owned(world, false)
        })?;
        let min_available =
            driver.harness.world.lock().kube.get(&pdb).unwrap()["spec"]["minAvailable"].clone();
        ensure(min_available == 0, "the user's edit is reverted")
    });
}

#[test]
fn a_pause_records_the_first_use_of_a_volume_but_not_of_its_replacement() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        let edit = |driver: &ScenarioDriver, annotations: serde_json::Value| {
            let patch = json!({"metadata": {"annotations": annotations}});
            driver.harness.world.lock().kube.patch(&key(PVCS, PVC), Actor::User, &patch).unwrap();
        };
        let is_marked = |world: &World| {
            world.kube.get(&key(PVCS, PVC)).unwrap()["metadata"]["annotations"][names::FORMATTED] == "true"
        };

        driver.converge()?;
        annotate(driver, "true");
        driver.harness.run_until(10, check_paused)?;

        // The running pod is the one that has formatted the volume.
        edit(driver, json!({names::FORMATTED: null}));
        driver.harness.run_until(10, |world| ensure(is_marked(world), "the use is not recorded"))?;

        edit(driver, json!({names::FORMATTED: null, names::DIRECTORY_ID: "4L6g3nShT-eMCtK--X86sw"}));
        driver.harness.run_for(70)?;
        ensure(!is_marked(&driver.harness.world.lock()), "no pod has formatted this directory")
    });
}
