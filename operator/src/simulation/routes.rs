//! Scenarios for a cluster with a `gateway` listener, and a model of the Gateway's controller.

use super::{
    api::{Actor, CLUSTERS, Object, PODS, ROUTES, STATEFUL_SETS, items, text, timestamp},
    harness::CheckResult,
    history::{History, Step},
    manifests::{CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    run_script,
    world::World,
};
use serde_json::{Value, json};
use std::collections::BTreeSet;

const LISTENER: &str = "EDGE";
/// The Gateway that always exists.
const GATEWAY: &str = "edge";
const HOSTS: [&str; 4] = ["b0.example.org", "b1.example.org", "b2.example.org", "kafka.example.org"];

/// The simulated Gateway API state.
#[derive(Default)]
pub struct Gateway {
    pub is_crd_missing: bool,
    /// Routes that the controller has not processed yet.
    delayed: BTreeSet<String>,
    is_rejecting: bool,
    /// A domain that the Gateway does not serve. It accepts a route that has any other name.
    unserved_domain: Option<&'static str>,
    /// A second Gateway, which DNS points to as soon as it exists.
    replacement: Option<&'static str>,
    /// A Gateway that does not exist, but is given the status of another parent of the route, as in Traefik.
    falsely_reported: Option<&'static str>,
    /// The host names that are forwarded by the Gateway that DNS points to.
    pub forwarded_hosts: BTreeSet<String>,
    /// Whether clients use the listener, so that every replica must be reachable.
    has_clients: bool,
}

impl Gateway {
    fn serves(&self, host: &str) -> bool {
        !self.is_rejecting && self.unserved_domain.is_none_or(|domain| !host.ends_with(domain))
    }

    /// The route's `status.parents`. No controller reports for a Gateway that does not exist.
    fn parent_statuses(&self, route: &Object, accepts: bool) -> Vec<Value> {
        let (status, reason) =
            if accepts { ("True", "Accepted") } else { ("False", "NotAllowedByListeners") };
        let conditions = ["Accepted", "ResolvedRefs"].map(|type_| {
            json!({"type": type_, "status": status, "reason": reason, "message": "",
                "observedGeneration": route["metadata"]["generation"], "lastTransitionTime": timestamp(0)})
        });

        let exists = |name: &str| name == GATEWAY || self.replacement == Some(name);
        let all = items(&route["spec"]["parentRefs"]);
        let is_attached = all.iter().any(|parent| exists(text(&parent["name"])));
        let is_reported = |name: &str| exists(name) || (is_attached && self.falsely_reported == Some(name));
        let parents = all.iter().filter(|parent| is_reported(text(&parent["name"])));
        parents.map(|parent| json!({"parentRef": parent, "conditions": conditions})).collect()
    }
}

/// Whether the route already has these parent statuses, ignoring timestamps.
fn has_parent_statuses(route: &Object, statuses: &[Value]) -> bool {
    let current = items(&route["status"]["parents"]);
    let is_same = |(a, b): (&Value, &Value)| {
        ["status", "observedGeneration"]
            .into_iter()
            .all(|field| a["conditions"][0][field] == b["conditions"][0][field])
    };
    current.len() == statuses.len() && current.iter().zip(statuses).all(is_same)
}

impl World {
    pub fn run_gateway(&mut self) {
        let routes = self.kube.list(ROUTES, NAMESPACE);
        let dns_target = self.gateway.replacement.unwrap_or(GATEWAY);

        let mut forwarded = BTreeSet::new();
        for route in routes.iter().filter(|route| !self.gateway.delayed.contains(&route.key.name)) {
            let hosts: Vec<_> = items(&route["spec"]["hostnames"])
                .iter()
                .map(text)
                .filter(|host| self.gateway.serves(host))
                .collect();
            let statuses = self.gateway.parent_statuses(route, !hosts.is_empty());
            if statuses.iter().any(|status| status["parentRef"]["name"] == dns_target) {
                forwarded.extend(hosts.into_iter().map(str::to_owned));
            }

            // Like Traefik, the controller leaves a stale status on a route that has none of its Gateways.
            if !statuses.is_empty() && !has_parent_statuses(route, &statuses) {
                self.kube
                    .patch(&route.key, Actor::Kubernetes, &json!({"status": {"parents": statuses}}))
                    .unwrap();
            }
        }

        self.gateway.forwarded_hosts = forwarded;
        if let Some(id) = self.unreachable_broker().filter(|_| self.gateway.has_clients) {
            self.record_violation(format!(
                "7: broker {id} can get replicas, although clients cannot reach it"
            ));
        }
    }

    /// A serving broker whose advertised host the Gateway does not forward.
    fn unreachable_broker(&self) -> Option<i32> {
        let kafka = self.kafka()?;
        kafka.serving_brokers().find(|id| {
            let endpoint = kafka.image.broker(*id).and_then(|broker| broker.endpoint(LISTENER));
            endpoint.is_none_or(|endpoint| !self.gateway.forwarded_hosts.contains(&*endpoint.host))
        })
    }
}

fn simulate(
    set_up: impl FnOnce(&mut Gateway) + Send,
    run: impl FnOnce(&mut ScenarioDriver) -> CheckResult + Send,
) {
    run_script(0, &History { replicas: 3, is_secured: true, steps: Vec::new() }, |driver| {
        driver.desired.spec.gateway_domain = Some("example.org");
        set_up(&mut driver.harness.world.lock().gateway);
        driver.converge()?;
        run(driver)
    });
}

impl ScenarioDriver {
    pub fn await_condition(&mut self, type_: &str, reason: &str, message_part: &str) -> CheckResult {
        self.apply();
        self.harness.run_until(400, |world| {
            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let condition = cluster.condition(type_);
            ensure(
                condition["reason"] == reason && text(&condition["message"]).contains(message_part),
                condition.to_string(),
            )
        })
    }

    fn connect_clients(&mut self) -> CheckResult {
        self.await_condition("ListenersReady", "AsExpected", "")?;
        self.harness.run_until(200, |world| {
            ensure(world.unreachable_broker().is_none(), "a broker is unreachable")
        })?;
        self.harness.world.lock().gateway.has_clients = true;
        Ok(())
    }

    fn expect_bootstrap(&self, address: &str) -> CheckResult {
        let world = self.harness.world.lock();
        let listeners = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap()["status"]["listeners"].to_string();
        ensure(listeners.contains(address), listeners)
    }

    fn await_route_count(&mut self, count: usize) -> CheckResult {
        self.harness.run_until(400, |world| {
            let actual = world.kube.list(ROUTES, NAMESPACE).len();
            ensure(actual == count, format!("there are {actual} routes"))
        })
    }

    fn expect_hosts(&self, expected: &[&str]) -> CheckResult {
        let forwarded = &self.harness.world.lock().gateway.forwarded_hosts;
        ensure(forwarded.iter().eq(expected), format!("the routes have {forwarded:?}"))
    }
}

#[test]
fn broker_starts_after_its_route_is_accepted_and_keeps_the_route_until_removed() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.harness.world.lock().gateway.delayed.insert("demo-main-3-edge".to_owned());
            driver.harness.world.lock().faults.crashed_after = Some(BTreeSet::new());
            driver.run_step(Step::Scale(4))?;
            driver.await_condition("Ready", "RoutePending", "demo-main-3-edge")?;

            driver.run_step(Step::Crash { after_writes: 0, down_seconds: 2 })?;
            driver.harness.run_for(120)?;
            ensure(
                driver.harness.world.lock().kube.get(&key(STATEFUL_SETS, "demo-main-3")).is_none(),
                "it has started",
            )?;

            driver.harness.world.lock().faults.crashed_after = None;
            driver.harness.world.lock().gateway.delayed.clear();
            driver.run_scenario(&[Step::EditStatic, Step::Settle, Step::Scale(3)])?;
            driver.expect_hosts(&HOSTS)
        },
    );
}

#[test]
fn a_scale_up_that_waits_for_a_route_can_be_reverted() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.harness.world.lock().gateway.delayed.insert("demo-main-3-edge".to_owned());
            driver.run_step(Step::Scale(4))?;
            driver.await_condition("Ready", "RoutePending", "demo-main-3-edge")?;

            driver.run_step(Step::Scale(3))?;
            driver.run_scenario(&[])?;
            ensure(driver.harness.world.lock().kube.list(ROUTES, NAMESPACE).len() == 4, "the route stays")
        },
    );
}

#[test]
fn a_missing_crd_and_rejected_routes_are_reported_and_block_nothing_else() {
    simulate(
        |gateway| (gateway.is_crd_missing, gateway.is_rejecting) = (true, true),
        |driver| {
            driver.await_condition("ListenersReady", "GatewayApiMissing", "Gateway API 1.5")?;

            driver.harness.world.lock().gateway.is_crd_missing = false;
            driver.await_condition("ListenersReady", "RouteRejected", "NotAllowedByListeners")?;
            driver.run_scenario(&[Step::Scale(4)])?;

            driver.harness.world.lock().gateway.is_rejecting = false;
            driver.connect_clients()
        },
    );
}

#[test]
fn brokers_keep_their_address_when_a_route_loses_its_status() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            let mut world = driver.harness.world.lock();
            (world.gateway.has_clients, world.gateway.is_rejecting) = (false, true);
            drop(world);

            driver.await_condition("ListenersReady", "RouteRejected", "")?;
            driver.run_scenario(&[Step::DeleteOfNode(PODS, 1), Step::Wait { seconds: 30 }])?;

            let world = driver.harness.world.lock();
            let broker = world.kafka().unwrap().image.broker(1).unwrap();
            ensure(broker.endpoint(LISTENER).is_some(), "the address is gone")
        },
    );
}

#[test]
fn new_host_names_replace_the_old_ones_without_a_gap_and_a_removed_listener_loses_its_routes() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.desired.spec.gateway_domain = Some("example.net");
            driver.run_scenario(&[
                Step::Crash { after_writes: 3, down_seconds: 2 },
                Step::Wait { seconds: 300 },
            ])?;
            driver.expect_hosts(&[
                "b0.example.net",
                "b1.example.net",
                "b2.example.net",
                "kafka.example.net",
            ])?;

            driver.harness.world.lock().gateway.has_clients = false;
            driver.desired.spec.gateway_domain = None;
            driver.run_scenario(&[])?;
            driver.expect_hosts(&[])
        },
    );
}

#[test]
fn all_host_names_stay_until_the_gateway_serves_the_new_ones() {
    simulate(
        |gateway| gateway.unserved_domain = Some("example.net"),
        |driver| {
            driver.connect_clients()?;
            driver.desired.spec.gateway_domain = Some("example.net");
            driver.await_condition("ListenersReady", "RouteRejected", "")?;
            driver.run_scenario(&[Step::DeleteOfNode(PODS, 1), Step::Wait { seconds: 60 }])?;
            driver.expect_hosts(&HOSTS)?;
            driver.expect_bootstrap("kafka.example.org:")?;

            driver.harness.world.lock().gateway.unserved_domain = None;
            driver.connect_clients()?;
            driver.harness.run_for(200)?;
            driver.expect_bootstrap("kafka.example.net:")?;
            driver.expect_hosts(&["b0.example.net", "b1.example.net", "b2.example.net", "kafka.example.net"])
        },
    );
}

#[test]
fn a_broker_that_waits_for_its_route_blocks_no_rolling_restart() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.harness.world.lock().gateway.delayed.insert("demo-main-3-edge".to_owned());
            driver.run_step(Step::Scale(4))?;
            driver.await_condition("Ready", "RoutePending", "demo-main-3-edge")?;

            let uids = |world: &World| -> BTreeSet<_> {
                world
                    .kube
                    .list(PODS, NAMESPACE)
                    .iter()
                    .map(|pod| pod["metadata"]["uid"].to_string())
                    .collect()
            };
            let before = uids(&driver.harness.world.lock());
            driver.run_step(Step::EditStatic)?;
            driver.apply();
            driver
                .harness
                .run_until(600, |world| ensure(uids(world).is_disjoint(&before), "a pod has not restarted"))
        },
    );
}

#[test]
fn routes_stay_on_their_gateway_through_mistyped_parents_and_their_correction() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.harness.world.lock().faults.crashed_after = Some(BTreeSet::new());
            driver.desired.spec.gateway_parents = vec!["egde"];
            driver.await_condition(
                "ListenersReady",
                "RoutePending",
                "the previous parentRefs stay in effect",
            )?;
            driver.harness.world.lock().faults.crashed_after = None;

            driver.desired.spec.gateway_parents = vec!["edgy"];
            let message = "demo-main-1-edge, demo-main-2-edge: waiting for Gateway shop/edgy";
            driver.await_condition("Degraded", "RoutePending", message)?;
            driver.run_scenario(&[Step::EditStatic])?;
            driver.expect_hosts(&HOSTS)?;

            driver.desired.spec.gateway_parents = vec![GATEWAY];
            driver.await_condition("Degraded", "AsExpected", "")?;
            driver.await_route_count(4)?;
            driver.expect_hosts(&HOSTS)
        },
    );
}

#[test]
fn old_host_names_stay_on_the_old_gateway_until_the_new_one_exists() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.desired.spec.gateway_parents = vec!["next"];
            driver.desired.spec.gateway_domain = Some("example.net");
            driver.await_condition("ListenersReady", "RoutePending", "shop/next")?;
            driver.run_scenario(&[])?;
            driver.expect_hosts(&HOSTS)?;
            driver.expect_bootstrap("kafka.example.org:")?;

            driver.harness.world.lock().gateway.replacement = Some("next");
            driver.await_route_count(4)?;
            driver.expect_hosts(&["b0.example.net", "b1.example.net", "b2.example.net", "kafka.example.net"])
        },
    );
}

#[test]
fn a_gateway_is_detached_only_once_the_remaining_ones_have_accepted_every_route() {
    simulate(
        |_| {},
        |driver| {
            driver.connect_clients()?;
            driver.desired.spec.gateway_parents = vec![GATEWAY, "next"];
            driver.await_condition("ListenersReady", "RoutePending", "shop/next")?;
            driver.desired.spec.gateway_parents = vec!["next"];
            driver.await_condition("ListenersReady", "RoutePending", "previous parentRefs")?;

            driver.harness.world.lock().gateway.delayed.insert("demo-edge-bootstrap".to_owned());
            driver.harness.world.lock().gateway.replacement = Some("next");
            driver.harness.run_for(60)?;
            driver.await_route_count(8)?;

            driver.harness.world.lock().gateway.delayed.clear();
            driver.await_route_count(4)?;
            driver.expect_hosts(&HOSTS)
        },
    );
}

#[test]
fn falsely_accepted_parent_does_not_replace_the_working_parent() {
    simulate(
        |gateway| gateway.falsely_reported = Some("nxet"),
        |driver| {
            driver.desired.spec.gateway_parents = vec![GATEWAY, "nxet"];
            driver.apply();
            driver.connect_clients()?;
            driver.harness.run_for(30)?;

            driver.desired.spec.gateway_parents = vec!["nxet"];
            driver.await_condition("ListenersReady", "RoutePending", "previous parentRefs")?;
            driver.expect_hosts(&HOSTS)
        },
    );
}

#[test]
fn a_broker_that_is_removed_under_mistyped_parents_stays_reachable_to_the_end() {
    simulate(
        |_| {},
        |driver| {
            driver.run_scenario(&[Step::Scale(4)])?;
            driver.connect_clients()?;
            driver.desired.spec.gateway_parents = vec!["egde"];
            driver.await_condition("ListenersReady", "RoutePending", "shop/egde")?;

            driver.run_scenario(&[Step::Scale(3)])?;
            driver.expect_hosts(&HOSTS)
        },
    );
}

#[test]
fn rejected_routes_degrade_the_cluster_after_a_grace_period_unless_it_hibernates() {
    simulate(
        |_| {},
        |driver| {
            driver.await_condition("ListenersReady", "AsExpected", "")?;
            driver.harness.world.lock().gateway.is_rejecting = true;
            driver.expect_degraded_for(20, "AsExpected")?;
            driver.await_condition("Degraded", "RouteRejected", "listener edge")?;

            driver.run_step(Step::ToggleHibernation)?;
            driver.await_condition("Ready", "Paused", "")?;
            driver.expect_degraded_for(60, "AsExpected")
        },
    );
}
