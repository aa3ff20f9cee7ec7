//! When the operator connects in plaintext, and to which nodes.

use super::{
    api::{Actor, CLUSTERS, CONFIG_MAPS},
    history::{History, Step},
    kafka::Kafka,
    manifests::{CLUSTER, TOPIC_NAMES, key},
    on_large_stack,
    play::{RESYNC_SECONDS, ScenarioDriver, ensure},
    world::World,
};
use jiff::Timestamp;
use ottla_api::names;
use ottla_client::admin::Identity;
use rcgen::{CertificateParams, KeyPair};
use serde_json::json;

/// Where a restarted operator reads the cluster's ID and security mode. They are tested separately, because
/// either source can mask a bug in the other.
#[derive(Clone, Copy, Debug)]
enum Source {
    /// The status has no cluster ID.
    Spec,
    /// There is no valid spec to apply.
    Status,
}

#[test]
fn a_certificate_error_causes_no_fallback_to_plaintext() {
    on_large_stack(|| {
        let mut driver = ready_cluster(false);
        replace_certificate(&driver, Some(self_signed()));
        assert_eq!(plaintext_requests_in_a_minute(&mut driver), 0);
        replace_certificate(&driver, None);
        assert_ne!(plaintext_requests_in_a_minute(&mut driver), 0, "a node without TLS is still reached");
    });
}

#[test]
fn a_secured_cluster_gets_no_plaintext_even_if_its_node_has_no_tls() {
    for source in [Source::Spec, Source::Status] {
        on_large_stack(|| {
            let mut driver = ready_cluster(true);
            restart_operator(&mut driver, source);
            replace_certificate(&driver, None);
            assert_eq!(plaintext_requests_in_a_minute(&mut driver), 0, "{source:?}");
        });
    }
}

#[test]
fn a_plaintext_broker_is_changed_only_if_it_reports_the_cluster_id() {
    let partitions =
        |world: &World| world.kafka().unwrap().image.topics.by_name(TOPIC_NAMES[0]).unwrap().partitions.len();
    for source in [Source::Spec, Source::Status] {
        on_large_stack(|| {
            let mut driver = ready_cluster(false);
            restart_operator(&mut driver, source);
            replace_certificate(&driver, None);
            with_kafka(&driver, |kafka| kafka.cluster_id_override = Some("another-cluster"));
            driver.run_step(Step::ApplyTopic(0)).unwrap();
            driver.apply();
            assert_ne!(plaintext_requests_in_a_minute(&mut driver), 0, "{source:?}");
            assert_eq!(partitions(&driver.harness.world.lock()), 1, "{source:?}");

            with_kafka(&driver, |kafka| kafka.cluster_id_override = None);
            let has_grown = |world: &World| ensure(partitions(world) == 2, "the topic has not grown");
            assert_eq!(driver.harness.run_until(RESYNC_SECONDS, has_grown), Ok(()), "{source:?}");
        });
    }
}

fn ready_cluster(is_secured: bool) -> ScenarioDriver {
    let mut driver = ScenarioDriver::new(0, &History { replicas: 1, is_secured, steps: Vec::new() });
    driver.converge().unwrap();
    // A pending refresh of the node's Secret would undo `replace_certificate`.
    driver.harness.run_for(120).unwrap();
    driver
}

/// Returns while the operator is still down.
fn restart_operator(driver: &mut ScenarioDriver, source: Source) {
    driver.run_step(Step::Crash { after_writes: 0, down_seconds: 2 }).unwrap();
    driver.harness.run_for(1).unwrap();

    match source {
        Source::Spec => {
            let patch = json!({"status": {"clusterId": null}});
            driver.harness.world.lock().kube.patch(&key(CLUSTERS, CLUSTER), Actor::User, &patch).unwrap();
        }
        Source::Status => {
            let last_valid_spec = key(CONFIG_MAPS, &names::last_valid_spec(CLUSTER));
            driver.harness.world.lock().kube.delete(&last_valid_spec, Actor::User).unwrap();
            driver.run_step(Step::ToggleTypo).unwrap();
            driver.apply();
        }
    }
}

/// Also closes the node's connections. A node without a certificate speaks no TLS.
fn replace_certificate(driver: &ScenarioDriver, identity: Option<Identity>) {
    with_kafka(driver, |kafka| {
        let node = kafka.nodes.values_mut().next().unwrap();
        node.identity = identity.map(|identity| (identity, Timestamp::MAX));
        std::mem::take(&mut node.exited).cancel();
    });
}

fn self_signed() -> Identity {
    let pair = KeyPair::generate().unwrap();
    let certificate = CertificateParams::default().self_signed(&pair).unwrap().pem();
    Identity::read(certificate.as_bytes(), pair.serialize_pem().as_bytes(), certificate.as_bytes()).unwrap()
}

fn plaintext_requests_in_a_minute(driver: &mut ScenarioDriver) -> usize {
    with_kafka(driver, |kafka| kafka.plaintext_requests = 0);
    driver.harness.run_for(60).unwrap();
    with_kafka(driver, |kafka| kafka.plaintext_requests)
}

fn with_kafka<T>(driver: &ScenarioDriver, action: impl FnOnce(&mut Kafka) -> T) -> T {
    action(driver.harness.world.lock().clusters.values_mut().next().unwrap())
}
