//! The load that an idle operator puts on the API server.

use super::{
    api::{Actor, CLUSTERS, Key, USERS},
    harness::Harness,
    manifests::{self, CLUSTER, Spec},
    play::ensure,
};
use ottla_testkit::seeds;

const USERS_PER_CLUSTER: usize = 50;
/// A multiple of every resync period.
const SECONDS: u32 = 300;

/// `OTTLA_OPERATOR_CLUSTERS` sets a smaller number of clusters. Their requests are then scaled up to 100.
#[test]
#[ignore = "fails: the operator polls Secrets, lists on every resync and renews its Lease too often"]
fn a_hundred_idle_clusters_with_5000_users_cause_fewer_than_two_requests_per_second() {
    let clusters = u32::try_from(seeds::asked("OTTLA_OPERATOR_CLUSTERS").unwrap_or(100)).unwrap();
    let requests = super::on_large_stack(|| {
        let mut harness = Harness::new(0);
        (0..clusters).for_each(|index| create_tenant(&harness, &format!("tenant-{index}")));
        let is_silent = |world: &super::world::World| {
            let mut all = [CLUSTERS, USERS].into_iter().flat_map(|kind| world.store.list(kind, ""));
            ensure(world.now > world.last_write.0 + 30_000 && all.all(|it| it.is_ready()), "it is not idle")
        };
        harness.run_until(900, is_silent).unwrap();
        harness.world.lock().requests.clear();
        harness.run_for(SECONDS.into()).unwrap();
        std::mem::take(&mut harness.world.lock().requests)
    });
    let rate = |(request, count): (&String, &usize)| {
        let is_shared = request.ends_with("leases") || request.starts_with("WATCH");
        let scale = if is_shared { 1.0 } else { 100.0 / f64::from(clusters) };
        f64::from(u32::try_from(*count).unwrap()) * scale / f64::from(SECONDS)
    };
    let total: f64 = requests.iter().map(rate).sum();
    assert!(
        total < 2.0,
        "{total:.1} requests per second; in {SECONDS} s of {clusters} clusters: {requests:?}"
    );
}

fn create_tenant(harness: &Harness, namespace: &str) {
    harness.create_namespace(namespace);
    let store = &mut harness.world.lock().store;
    let cluster = Spec { replicas: 1, is_secured: true, ..Spec::default() }.manifest();
    store.create(&Key::new(CLUSTERS, namespace, CLUSTER), cluster, Actor::User).unwrap();
    for name in (0..USERS_PER_CLUSTER).map(|index| format!("user-{index}")) {
        store.create(&Key::new(USERS, namespace, &name), manifests::user(&name), Actor::User).unwrap();
    }
}
