//! A cluster with a node of a release before 0.3.0.

use super::{
    api::{Actor, PODS, SECRETS, USERS},
    history::{History, Step},
    manifests::{NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    run_script,
    tenants::{secret_text, user},
};
use serde_json::{Value, json};

fn pod_uids(driver: &ScenarioDriver) -> Vec<String> {
    let pods = driver.harness.world.lock().kube.list(PODS, NAMESPACE);
    pods.iter().map(|pod| pod.uid().to_owned()).collect()
}

/// Returns the pod's previous image.
fn set_image(driver: &ScenarioDriver, mut image: Value) -> Value {
    let swap = |pod: &mut Value| std::mem::swap(&mut pod["spec"]["containers"][0]["image"], &mut image);
    driver.harness.world.lock().kube.update(&key(PODS, "demo-main-1-0"), Actor::User, swap).unwrap();
    image
}

#[test]
fn an_old_node_stops_all_changes_to_pods_but_not_renewal_and_revocation() {
    run_script(0, &History { replicas: 3, is_secured: true, steps: Vec::new() }, |driver| {
        driver.converge()?;
        let eve = key(USERS, "eve");
        driver.apply_resource(&eve, "KafkaUser", user("tls", &json!([])));
        driver.await_reason_of(&eve, "Ready")?;
        let certificate =
            secret_text(&driver.harness.world.lock(), &key(SECRETS, "eve"), "user.crt").unwrap();
        let before = pod_uids(driver);

        let supported = set_image(driver, json!("ottla-broker:0.2.0"));
        driver.await_condition("Degraded", "UnsupportedRelease", "Reinstall operator 0.3.0")?;
        for step in [Step::EditStatic, Step::Scale(5)] {
            driver.run_step(step)?;
        }
        driver.apply();

        driver.remove(&eve);
        driver.harness.run_until(150, |world| {
            let mut nodes = world.kafka().unwrap().nodes.values();
            ensure(
                !nodes.any(|node| node.accepts_certificate(&certificate)),
                "the certificate is still valid",
            )
        })?;

        // This step fails if a node's certificate expires.
        driver.run_step(Step::Age { days: 125 })?;
        ensure(pod_uids(driver) == before, "the pods have changed")?;

        set_image(driver, supported);
        driver.converge()?;
        ensure(
            pod_uids(driver).iter().all(|uid| !before.contains(uid)),
            "the edit has not restarted all nodes",
        )
    });
}
