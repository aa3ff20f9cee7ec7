//! Runs the production code of `kubectl ottla adopt` (in-place migration) and of the operator against a
//! simulated Strimzi or Bitnami cluster.

mod platform;
mod released_plans;
pub(super) mod source;
mod tests;

use super::{
    TRACE_TAIL_LINES,
    api::{Actor, CLUSTERS, PODS, SECRETS, SERVICES, TOPICS, USERS},
    controllers::mounted_pvcs,
    harness::{CheckResult, Harness},
    kubelet::MISSING_IMAGE,
    manifests::{CLUSTER, NAMESPACE, key},
    on_large_stack,
    world::{SharedWorld, World},
};
use crate::certificates::{self, CertificateInfo};
use ottla_adoption::{
    AdoptionError, AdoptionPlan, Platform, Procedure, SourceCluster, SourceKind, Timing, preflight,
};
use ottla_testkit::Rng;
use serde_json::{Value, json};
use source::NodeLayout;
use std::{
    cell::{Cell, RefCell},
    collections::BTreeSet,
};

const KINDS: [SourceKind; 2] = [SourceKind::Strimzi, SourceKind::Bitnami];

struct AdoptionRun {
    kind: SourceKind,
    layout: NodeLayout,
    harness: RefCell<Harness>,
    world: SharedWorld,
    /// The number of writes until the kubectl plugin crashes.
    writes_left: Cell<usize>,
    /// The operator crashes after the first occurrence of each of its writes.
    crashes_operator: Cell<bool>,
    checks_invariants: Cell<bool>,
    kraft_version: Cell<i16>,
    /// The lines that the plugin has printed.
    output: RefCell<BTreeSet<String>>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Command {
    Adopt,
    RollBack,
    Commit,
}

/// Returns a fully migrated cluster, as the start of other scenarios. Its users `ada` and `bob` may write to
/// `orders`.
pub(super) fn adopted_from_strimzi(seed: u64, before_commit: impl FnOnce(&mut World)) -> Harness {
    let run = AdoptionRun::new(SourceKind::Strimzi, seed);
    run.run_to_completion(Command::Adopt, usize::MAX);
    before_commit(&mut run.world.lock());
    run.run_to_completion(Command::Commit, usize::MAX);
    run.harness.into_inner()
}

impl AdoptionRun {
    fn new(kind: SourceKind, seed: u64) -> Self {
        Self::with_layout(kind, NodeLayout::Combined, seed)
    }

    fn with_layout(kind: SourceKind, layout: NodeLayout, seed: u64) -> Self {
        let harness = Harness::new(seed);
        harness.create_namespace(NAMESPACE);
        harness.world.lock().install_source(kind, layout);
        let run = Self {
            kind,
            layout,
            world: harness.world.clone(),
            harness: harness.into(),
            writes_left: Cell::default(),
            crashes_operator: Cell::default(),
            checks_invariants: Cell::default(),
            kraft_version: Cell::default(),
            output: RefCell::default(),
        };

        run.sleep(40);
        run.world
            .lock()
            .clusters
            .get_mut(source::CLUSTER_ID)
            .unwrap()
            .create_topic("orders", 3, None, &mut Rng::new(seed))
            .unwrap();
        if kind == SourceKind::Strimzi {
            source::apply_strimzi_resources(run.world.lock().clusters.get_mut(source::CLUSTER_ID).unwrap());
        }
        run.checks_invariants.set(true);
        run
    }

    fn tick(&self) {
        self.world.lock().reconcile_source(self.kind);
        let result = self.harness.borrow_mut().run_for(1);
        let result = result.and_then(|()| {
            if self.checks_invariants.get() { self.check(&self.world.lock()) } else { Ok(()) }
        });
        result.unwrap_or_else(|violation| self.fail(&violation));
    }

    fn fail(&self, message: &str) -> ! {
        let trace = std::mem::take(&mut self.world.lock().trace);
        panic!(
            "{:?}: {message}\n{}",
            self.kind,
            trace[trace.len().saturating_sub(TRACE_TAIL_LINES)..].join("\n")
        )
    }

    /// The invariants of an adoption, in addition to the usual ones.
    fn check(&self, world: &World) -> CheckResult {
        let kafka = world.kafka().unwrap();
        let pods = world.kube.list(PODS, NAMESPACE);
        let require = |holds: bool, violation: &str| if holds { Ok(()) } else { Err(violation.to_owned()) };

        let pvcs: Vec<_> = pods.iter().flat_map(|pod| mounted_pvcs(pod)).collect();
        require(BTreeSet::from_iter(&pvcs).len() == pvcs.len(), "two pods have the same PVC")?;
        require(kafka.nodes.values().filter(|node| node.is_ready).count() >= 2, "two nodes are down")?;
        require(
            kafka.partitions().all(|(_, _, partition)| partition.isr.len() >= 2),
            "a partition is below its minimum ISR",
        )?;

        let is_dynamic = kafka
            .image
            .configs
            .default_broker()
            .get("log.retention.ms")
            .is_some_and(|value| &**value == "-1");
        for config in kafka.nodes.values().map(|node| &node.config) {
            let is_in_file = config
                .settings
                .iter()
                .any(|(key, setting)| key == "log.retention.ms" && setting.value == "-1");
            require(is_dynamic || is_in_file, "a node runs with the default retention")?;
            require(
                self.kraft_version.get() > 0 || config.quorum.voters.len() == 3,
                "a node lacks the static voters",
            )?;
            let listener = if config.roles.broker {
                &config.inter_broker_listener_name
            } else {
                &config.controller_listener_names[0]
            };
            let has_sasl = config.sasl.listeners.contains_key(listener);
            let is_unmigrated = config.admin.listener.is_none();
            require(
                is_unmigrated || has_sasl || !config.allows_plaintext_from_nodes,
                "a node accepts unauthenticated connections from other nodes",
            )?;
        }

        let bootstrap = world.kube.get(&key(SERVICES, "old-bootstrap")).unwrap();
        let selector = bootstrap["spec"]["selector"].as_object().unwrap();
        let has_ready_endpoint = pods.iter().any(|pod| {
            pod.is_ready() && selector.iter().all(|(key, value)| pod["metadata"]["labels"][key] == *value)
        });
        require(has_ready_endpoint, "the old bootstrap Service selects no ready pod")
    }

    fn preflight(&self) -> Result<(AdoptionPlan, preflight::Findings), AdoptionError> {
        preflight::run(self, &SourceCluster { kind: self.kind, name: "old".to_owned() }, CLUSTER)
    }

    /// One run of the plugin, which crashes after `writes` writes.
    fn attempt(&self, command: Command, writes: usize) -> Result<(), AdoptionError> {
        self.writes_left.set(writes);
        let plan = match AdoptionPlan::load_all(self)?.pop() {
            Some(plan) => plan,
            None if command != Command::Adopt => return Ok(()),
            None => {
                let (plan, findings) = self.preflight()?;
                assert!(findings.blockers.is_empty() && findings.downtime_reasons.is_empty(), "{findings:?}");
                plan
            }
        };

        let procedure =
            Procedure { platform: self, plan: &plan, timing: Timing { timeout: 300, dns_cache_delay: 0 } };
        match command {
            Command::Adopt => procedure.adopt(usize::MAX).map(drop),
            Command::RollBack => procedure.roll_back(),
            Command::Commit => procedure.commit(),
        }
    }

    /// Reruns the command after each crash, and returns the number of crashes.
    fn run_to_completion(&self, command: Command, writes: usize) -> usize {
        if self.crashes_operator.get() {
            self.world.lock().faults.crashed_after = Some(BTreeSet::new());
        }
        for crashes in 0..200 {
            let result = self.attempt(command, writes);
            self.sleep(3);
            match result {
                Ok(()) => return crashes,
                Err(error) if error.to_string() == platform::CRASH => {}
                Err(error) => self.fail(&format!("{command:?}: {error}")),
            }
        }
        self.fail(&format!("{command:?} makes no progress"))
    }

    /// A snapshot of the object state that a rollback must restore.
    fn objects(&self) -> Vec<(String, Value)> {
        let world = self.world.lock();
        let all = world.kube.all().filter(|object| object.key.namespace == NAMESPACE);
        let fields = |map: &Value| map.as_object().cloned().unwrap_or_default();
        all.map(|object| {
            let spec = (object.key.kind != PODS).then(|| &object["spec"]);
            (
                object.key.to_string(),
                json!([
                    fields(&object["metadata"]["labels"]),
                    fields(&object["metadata"]["annotations"]),
                    spec,
                    object["data"]
                ]),
            )
        })
        .collect()
    }

    fn assert_restored(&self, before: &[(String, Value)]) {
        let after = self.objects();
        if let Some(changed) =
            after.iter().chain(before).find(|object| !before.contains(object) || !after.contains(object))
        {
            self.fail(&format!("the rollback has left a difference: {changed:?}"));
        }
    }

    fn edit(&self, change: impl FnOnce(&mut Value)) {
        self.world
            .lock()
            .kube
            .update(&key(CLUSTERS, CLUSTER), Actor::User, |cluster| change(&mut cluster["spec"]))
            .unwrap();
    }

    fn secret_value(&self, name: &str, file: &str) -> String {
        certificates::text(&self.world.lock().kube.get(&key(SECRETS, name)).unwrap().secret(), file)
            .unwrap()
            .to_owned()
    }
}

#[test]
fn adoption_rollback_and_commit_survive_a_crash_after_every_write() {
    for kind in KINDS {
        on_large_stack(|| {
            let run = AdoptionRun::new(kind, 1);
            run.crashes_operator.set(true);
            let before = run.objects();

            assert!(run.run_to_completion(Command::Adopt, 1) > 25);
            assert!(run.run_to_completion(Command::RollBack, 1) > 20);
            run.assert_restored(&before);
            if kind == SourceKind::Bitnami {
                // The Bitnami chart has no CAs to import, so the next KafkaCluster generates its own.
                run.world.lock().invariants.secrets.retain(|name, _| !name.ends_with("-ca"));
            }

            run.run_to_completion(Command::Adopt, usize::MAX);
            assert!(run.run_to_completion(Command::Commit, 1) > 5);
            assert!(
                run.world.lock().kafka().unwrap().nodes.values().all(|node| node
                    .config
                    .quorum
                    .voters
                    .is_empty())
            );
        });
    }
}

#[test]
fn an_interrupted_adoption_can_be_rolled_back() {
    let step = if std::env::var("OTTLA_OPERATOR_SEEDS").is_ok() { 1 } else { 8 };
    for (kind, writes) in
        KINDS.into_iter().flat_map(|kind| (1..36).step_by(step).map(move |count| (kind, count)))
    {
        on_large_stack(|| {
            let run = AdoptionRun::new(kind, writes as u64);
            let before = run.objects();

            drop(run.attempt(Command::Adopt, writes));
            run.run_to_completion(Command::RollBack, usize::MAX);
            run.assert_restored(&before);
        });
    }
}

#[test]
fn a_node_that_does_not_start_is_rolled_back() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Bitnami, 2);
        while run.world.lock().kube.get(&key(CLUSTERS, CLUSTER)).is_none() {
            run.attempt(Command::Adopt, 1).unwrap_err();
        }
        run.edit(|spec| spec["image"] = json!(MISSING_IMAGE));

        let error = run.attempt(Command::Adopt, usize::MAX).unwrap_err().to_string();
        assert!(error.starts_with("node 2 was given back") && error.contains("ImagePullBackOff"), "{error}");
        assert_eq!(run.world.lock().kafka().unwrap().serving_brokers().count(), 3);
    });
}

#[test]
fn an_adopted_cluster_keeps_its_users_scales_and_renews_its_ca_with_the_same_key() {
    on_large_stack(|| {
        let run = AdoptionRun::new(SourceKind::Strimzi, 3);
        let ca = || CertificateInfo::read(&run.secret_value("old-cluster-ca-cert", "ca.crt")).unwrap();
        let before = ca();
        run.run_to_completion(Command::Adopt, usize::MAX);
        run.run_to_completion(Command::Commit, usize::MAX);
        assert_eq!(run.secret_value("ada", "password"), source::PASSWORD);

        run.edit(|spec| spec["nodePools"][0]["replicas"] = json!(4));
        for _ in 0..15 {
            run.sleep(330);
            run.harness.borrow().skip_days(25);
            run.world.lock().check_certificates();
        }
        run.sleep(1);

        assert!(ca().public_key == before.public_key && ca().not_after > crate::clock::now());
        let world = run.world.lock();
        assert_eq!(world.kafka().unwrap().live_voters(), [0, 1, 2, 3]);
        for (kind, name) in [(CLUSTERS, CLUSTER), (TOPICS, "orders"), (USERS, "ada")] {
            assert!(world.kube.get(&key(kind, name)).unwrap().is_ready(), "{name}");
        }
    });
}
