//! Changes of a listener's `loadBalancerClass`, which Kubernetes cannot apply to an existing Service.

use super::{
    api::{Actor, CLUSTERS, PODS, SERVICES},
    harness::CheckResult,
    history::History,
    manifests::{CLUSTER, key},
    play::{ScenarioDriver, ensure},
    run_script,
};
use serde_json::json;

const NAMES: [&str; 2] = ["demo-edge-bootstrap", "demo-main-0-edge"];

/// Applies the listener, and returns the UIDs of its Services once they have the class `expected`.
fn apply(
    driver: &mut ScenarioDriver,
    class: &str,
    range: &str,
    expected: &str,
) -> Result<[String; 2], String> {
    driver.desired.spec.extra_listener = Some(json!({"name": "edge", "port": 9094, "type": "loadbalancer",
        "tls": false, "authentication": {"type": "none"},
        "loadBalancerClass": class, "loadBalancerSourceRanges": [range]}));
    driver.apply();
    driver.harness.run_for(30)?;

    let world = driver.harness.world.lock();
    let services = NAMES.map(|name| world.kube.get(&key(SERVICES, name)).unwrap());
    for spec in services.iter().map(|service| &service["spec"]) {
        let is_expected =
            spec["loadBalancerClass"] == expected && spec["loadBalancerSourceRanges"][0] == range;
        ensure(is_expected, format!("a Service has {spec}"))?;
    }
    Ok(services.map(|service| service.uid().to_owned()))
}

fn expect_degraded(driver: &ScenarioDriver, reason: &str) -> CheckResult {
    let cluster = driver.harness.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    let degraded = cluster.condition("Degraded");
    ensure(degraded["reason"] == reason, format!("the cluster has {degraded}"))
}

#[test]
fn a_misspelled_class_is_corrected_and_a_load_balancer_in_use_survives_a_change_and_its_revert() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        apply(driver, "intrenal", "10.0.0.0/8", "intrenal")?;
        let services = apply(driver, "internal", "10.0.0.0/8", "internal")?;
        for (index, name) in NAMES.into_iter().enumerate() {
            let status =
                json!({"status": {"loadBalancer": {"ingress": [{"ip": format!("203.0.113.{index}")}]}}});
            driver.harness.world.lock().kube.patch(&key(SERVICES, name), Actor::Kubernetes, &status).unwrap();
        }
        driver.converge()?;
        let pod = |driver: &ScenarioDriver| {
            driver.harness.world.lock().kube.get(&key(PODS, "demo-main-0-0")).unwrap().uid().to_owned()
        };
        let first_pod = pod(driver);

        assert_eq!(apply(driver, "public", "10.1.0.0/16", "internal")?, services);
        expect_degraded(driver, "ServiceFieldImmutable")?;
        assert_eq!(apply(driver, "internal", "10.0.0.0/8", "internal")?, services);
        expect_degraded(driver, "AsExpected")?;

        apply(driver, "public", "10.0.0.0/8", "internal")?;
        for name in NAMES {
            driver.harness.world.lock().kube.delete(&key(SERVICES, name), Actor::User).unwrap();
        }
        apply(driver, "public", "10.0.0.0/8", "public")?;
        ensure(pod(driver) == first_pod, "the broker has restarted")
    });
}
