//! The load that an idle operator puts on the API server.

use super::{
    api::{Actor, CLUSTERS, Key, USERS},
    harness::Harness,
    manifests::{self, CLUSTER, Spec},
    play::ensure,
};
use ottla_testkit::seeds;
use serde_json::json;

const TENANTS: u32 = 100;
const USERS_PER_CLUSTER: usize = 50;
/// The resync period of 100 clusters, and a multiple of the others.
const SECONDS: u32 = 1200;

/// Runs `OTTLA_OPERATOR_CLUSTERS` clusters (default: 2) and scales their requests up to 100. The others are
/// placeholders that cause no requests but count toward the resync period.
#[test]
fn a_hundred_idle_clusters_with_5000_users_cause_fewer_than_two_requests_per_second() {
    let clusters = u32::try_from(seeds::env_number("OTTLA_OPERATOR_CLUSTERS").unwrap_or(2)).unwrap();
    let requests = super::on_large_stack(|| {
        let mut harness = Harness::new(0);
        (0..clusters).for_each(|index| create_tenant(&harness, &format!("tenant-{index}")));
        (clusters..TENANTS).for_each(|index| create_placeholder(&harness, &format!("placeholder-{index}")));

        let is_idle = |world: &super::world::World| {
            let mut all = [CLUSTERS, USERS].into_iter().flat_map(|kind| world.kube.list(kind, ""));
            ensure(
                world.now > world.last_write.0 + 30_000
                    && all.all(|object| object.is_ready() || object.is_terminating()),
                "it is not idle",
            )
        };
        harness.run_until(900, is_idle).unwrap();

        harness.world.lock().requests.clear();
        harness.run_for(SECONDS.into()).unwrap();
        std::mem::take(&mut harness.world.lock().requests)
    });

    let rate = |(request, count): (&String, &usize)| {
        let is_shared = request.ends_with("leases") || request.starts_with("WATCH");
        let scale = if is_shared { 1.0 } else { f64::from(TENANTS) / f64::from(clusters) };
        f64::from(u32::try_from(*count).unwrap()) * scale / f64::from(SECONDS)
    };
    let total: f64 = requests.iter().map(rate).sum();
    println!("{total:.2} requests per second; in {SECONDS} s of {clusters} clusters: {requests:?}");
    assert!(total < 2.0);
    assert!(requests.contains_key("GET pods"), "the measurement includes a resync");
}

/// A cluster that a finalizer keeps terminating.
fn create_placeholder(harness: &Harness, name: &str) {
    let store = &mut harness.world.lock().kube;
    let key = Key::new(CLUSTERS, "ottla-system", name);
    let mut cluster = Spec { replicas: 1, ..Spec::default() }.manifest();
    cluster["metadata"] = json!({"finalizers": ["example.com/keep"]});
    store.create(&key, cluster, Actor::User).unwrap();
    store.delete(&key, Actor::User).unwrap();
}

fn create_tenant(harness: &Harness, namespace: &str) {
    harness.create_namespace(namespace);
    let store = &mut harness.world.lock().kube;
    let cluster = Spec { replicas: 1, is_secured: true, ..Spec::default() }.manifest();
    store.create(&Key::new(CLUSTERS, namespace, CLUSTER), cluster, Actor::User).unwrap();
    for name in (0..USERS_PER_CLUSTER).map(|index| format!("user-{index}")) {
        store.create(&Key::new(USERS, namespace, &name), manifests::user(&name), Actor::User).unwrap();
    }
}
