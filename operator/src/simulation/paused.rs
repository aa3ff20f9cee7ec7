//! The annotation that pauses reconciliation.

use super::{
    api::{Actor, CLUSTERS, Key, SERVICES, TOPICS, USERS, text},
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
