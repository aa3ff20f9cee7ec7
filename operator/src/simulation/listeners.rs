//! Edits of the listeners, and their invariant: (13) a Service reaches no other listener than its own, and a
//! node port reaches none that admits anonymous clients.

use super::{
    api::{CLUSTERS, Object, PODS, SERVICES, items, text},
    harness::CheckResult,
    history::{History, Step, fault, pick},
    kafka::Node,
    manifests::{CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    run, run_script,
    world::World,
};
use ottla_api::names;
use ottla_testkit::{Rng, seeds};
use serde_json::{Value, json};

/// The listeners that a cluster has besides its usual ones. Every node port asks for TLS and SCRAM.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Layout {
    #[default]
    None,
    /// A plaintext listener and a node port.
    Both,
    /// The node port alone, on the plaintext listener's port.
    TakenOver,
    Swapped,
    Renamed,
    /// The plaintext listener has become a node port too.
    Exposed,
    /// The node port has become an internal plaintext listener.
    Inside,
}

impl Layout {
    pub fn listeners(self) -> Vec<Value> {
        let plain = |port| json!({"name": "plain", "port": port, "type": "internal"});
        let node_port = |name, port| {
            json!({"name": name, "port": port, "type": "nodeport", "tls": true,
                "authentication": {"type": "scram-sha-512"}})
        };
        match self {
            Self::None => Vec::new(),
            Self::Both => vec![plain(9095), node_port("outside", 9096)],
            Self::TakenOver => vec![node_port("outside", 9095)],
            Self::Swapped => vec![plain(9096), node_port("outside", 9095)],
            Self::Renamed => vec![plain(9095), node_port("renamed", 9096)],
            Self::Exposed => vec![node_port("plain", 9095), node_port("outside", 9096)],
            Self::Inside => vec![plain(9095), json!({"name": "outside", "port": 9096, "type": "internal"})],
        }
    }
}

impl World {
    /// Invariant 13. It holds at every moment.
    pub fn check_services(&mut self) {
        if !self.invariants.has_edited_listeners {
            return;
        }

        for service in self.kube.list(SERVICES, NAMESPACE) {
            for port in items(&service["spec"]["ports"]) {
                if let Err(problem) = self.check_service_port(&service, port) {
                    self.record_violation(format!("13: {} {problem}", service.key));
                }
            }
        }
    }

    fn check_service_port(&self, service: &Object, port: &Value) -> CheckResult {
        let own = text(&port["name"]).split("-previous-").next().unwrap();
        for (node, listener) in self.reached_listeners(service, port) {
            ensure(listener == own, format!("leads from {own} to {listener} on node {}", node.id))?;
            let is_protected = ["tls", "authentication"]
                .iter()
                .all(|setting| node.enforces(&format!("{listener}.{setting}")));
            let is_external = service["spec"]["type"] == "NodePort";
            ensure(is_protected || !is_external, format!("leads to an open listener on node {}", node.id))?;
        }
        Ok(())
    }

    /// The listeners that accept connections to a port of a Service, in lower case.
    fn reached_listeners(&self, service: &Object, port: &Value) -> Vec<(&Node, String)> {
        let mut reached = Vec::new();
        for sandbox in self.sandboxes.values() {
            let mut selector = service["spec"]["selector"].as_object().into_iter().flatten();
            let is_selected = selector.all(|(key, value)| sandbox.pod["metadata"]["labels"][key] == *value);
            let Some(node) = self.node(sandbox).filter(|node| is_selected && node.is_ready) else { continue };

            let target = &port["targetPort"];
            let named = items(&sandbox.pod["spec"]["containers"][0]["ports"]).iter();
            let number =
                named.into_iter().find(|it| it["name"] == *target).map_or(target, |it| &it["containerPort"]);
            let bound = node.config.listeners.iter().find(|listener| *number == listener.port);
            reached.extend(bound.map(|listener| (node, listener.name.as_str().to_lowercase())));
        }
        reached
    }

    /// The number of brokers that a client reaches through a port of a Service.
    fn brokers_behind(&self, service: &str, port: i32) -> usize {
        let Some(service) = self.kube.get(&key(SERVICES, service)) else { return 0 };
        let port = items(&service["spec"]["ports"]).iter().find(|entry| entry["port"] == port);
        port.map_or(0, |port| self.reached_listeners(&service, port).len())
    }
}

/// Every broker has exactly the layout's listeners, and nothing is left of the old ones.
pub fn check_converged(world: &World, layout: Layout) -> CheckResult {
    let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).ok_or("the cluster is missing")?;
    let old = &cluster["status"]["oldListeners"];
    ensure(old.is_null(), format!("the status has the old listeners {old}"))?;

    let brokers = world.kafka().map_or(0, |kafka| kafka.serving_brokers().count());
    let listeners = layout.listeners();
    for name in ["plain", "outside", "renamed"] {
        let bootstrap = names::bootstrap(CLUSTER, name);
        let service = world.kube.get(&key(SERVICES, &bootstrap));
        let Some(listener) = listeners.iter().find(|listener| listener["name"] == name) else {
            ensure(service.is_none(), format!("Service {bootstrap} still exists"))?;
            continue;
        };

        let reached =
            world.brokers_behind(&bootstrap, listener["port"].as_i64().unwrap().try_into().unwrap());
        let is_external = service.is_some_and(|service| service["spec"]["type"] == "NodePort");
        let is_expected = reached == brokers && is_external == (listener["type"] == "nodeport");
        ensure(is_expected, format!("Service {bootstrap} reaches {reached} brokers, or has an old type"))?;
    }
    Ok(())
}

fn draw_edit(rng: &mut Rng) -> Step {
    use Layout::{Both, Exposed, Inside, Renamed, Swapped, TakenOver};
    Step::EditListeners(pick(rng, &[Layout::None, Both, TakenOver, Swapped, Renamed, Exposed, Inside]))
}

fn draw_wait(rng: &mut Rng) -> Step {
    Step::Wait { seconds: pick(rng, &[0, 1, 3, 10, 30, 60]) }
}

pub fn generate(seed: u64) -> History {
    let rng = &mut Rng::new(seed);
    let replicas = if rng.one_in(3) { 1 } else { 3 };
    let is_secured = rng.one_in(2);

    let mut steps = vec![Step::EditListeners(Layout::Both), Step::Settle];
    steps.extend(rng.one_in(2).then_some(Step::ToggleApproval));
    for _ in 0..2 + rng.below(4) {
        steps.extend(rng.one_in(3).then(|| fault(rng)));
        match rng.below(13) {
            0 | 1 => steps.push(Step::Approve),
            2 => steps.push(Step::ToggleRolloutPause),
            3 => steps.push(Step::ToggleTypo),
            4 => steps.push(pick(
                rng,
                &[Step::Scale(4), Step::ToggleHibernation, Step::ToggleMissingImage, Step::Reapply],
            )),
            5 => steps.extend([
                Step::PauseReconciliation(true),
                draw_edit(rng),
                Step::DeleteOfNode(PODS, 0),
                draw_wait(rng),
                Step::PauseReconciliation(false),
            ]),
            _ => steps.push(draw_edit(rng)),
        }
        steps.push(draw_wait(rng));
    }
    History { replicas, is_secured, steps }
}

#[test]
fn generated_listener_edits_keep_the_invariants() {
    for seed in seeds::sample("OTTLA_OPERATOR_LISTENERS", 3) {
        run(seed, &generate(seed), None).unwrap_or_else(|failure| panic!("{failure}"));
        println!("seed {seed} passes");
    }
}

fn edit(driver: &mut ScenarioDriver, steps: &[Step]) -> CheckResult {
    for step in steps {
        driver.run_step(*step)?;
        driver.apply();
    }
    Ok(())
}

#[test]
fn old_listeners_work_while_their_restart_awaits_approval() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        edit(driver, &[Step::EditListeners(Layout::Both), Step::Settle, Step::ToggleApproval])?;

        // Neither a new operator nor a new pod knows the previous spec by itself.
        let restarts = [Step::Crash { after_writes: 0, down_seconds: 2 }, Step::DeleteOfNode(PODS, 0)];
        edit(driver, &[Step::EditListeners(Layout::TakenOver), Step::Wait { seconds: 10 }])?;
        edit(driver, &[&restarts[..], &[Step::Wait { seconds: 60 }]].concat())?;
        {
            let world = driver.harness.world.lock();
            assert_eq!(world.brokers_behind("demo-plain-bootstrap", 9095), 1);
            assert_eq!(world.brokers_behind("demo-main-0", 9095), 1);
            assert_eq!(world.brokers_behind("demo-outside-bootstrap", 9095), 1);

            let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
            let old = items(&cluster["status"]["oldListeners"]).iter();
            let old: Vec<_> = old.map(|old| json!([old["name"], old["port"], old["brokers"]])).collect();
            assert_eq!(old, [json!(["outside", 9096, [0]]), json!(["plain", 9095, [0]])]);
        }

        edit(driver, &[Step::Approve])?;
        driver.converge()
    });
}

#[test]
fn a_removed_listener_that_returns_without_security_is_reloaded_at_once() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        edit(driver, &[Step::EditListeners(Layout::Both), Step::Settle, Step::ToggleApproval])?;
        edit(driver, &[Step::EditListeners(Layout::None), Step::Wait { seconds: 120 }])?;
        edit(driver, &[Step::EditListeners(Layout::Inside)])?;

        // Without a trigger, the kubelet takes a minute to refresh a Secret.
        driver.harness.run_until(15, |world| {
            let node = world.sandboxes.values().find_map(|sandbox| world.node(sandbox)).unwrap();
            ensure(!node.enforces("outside.tls"), "the broker still requires TLS")
        })
    });
}

#[test]
fn a_listener_gets_no_node_port_while_its_security_cannot_be_written() {
    run_script(0, &History { replicas: 1, is_secured: false, steps: Vec::new() }, |driver| {
        edit(driver, &[Step::EditListeners(Layout::Both), Step::Settle])?;
        driver.harness.world.lock().faults.secret_writes_fail_with = Some(403);
        edit(driver, &[Step::EditListeners(Layout::Exposed), Step::Wait { seconds: 60 }])?;
        assert_eq!(driver.harness.world.lock().brokers_behind("demo-plain-bootstrap", 9095), 1);

        driver.harness.world.lock().faults.secret_writes_fail_with = None;
        driver.converge()
    });
}
