//! Random histories of edits and faults, each followed by a repair of what is broken.

use super::{
    harness::{Harness, ensure},
    manifests::{self, CLUSTER_NAMESPACE, CONNECT, PREFIX, TENANT_NAMESPACE},
    objects::KINDS,
    world::{ClusterState, KafkaData, Ms},
};
use crate::{json, kubernetes::Kind, rest::RestRequest, workers::access::user_acls};
use ottla_api::connect::{TargetState, names};
use ottla_testkit::seeds::{self, SeedGuard};
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

const EVENTS: usize = 16;
const NAMES: [&str; 4] = ["a", "b", "c", "d"];
const UNMANAGED: &str = "legacy";

#[test]
fn random_histories_keep_the_invariants() {
    for seed in seeds::sample("OTTLA_CONNECT", 6) {
        let _guard = SeedGuard("OTTLA_CONNECT_SEED", seed);
        History::play(seed);
    }
}

struct History {
    harness: Harness,
    /// The last valid spec of each `KafkaConnector` that should exist.
    specs: BTreeMap<&'static str, Value>,
    workers: Value,
    backup: KafkaData,
    /// Connectors that a restore or the deletion of the workers may have left without a resource.
    may_remain: BTreeSet<String>,
}

impl History {
    fn play(seed: u64) {
        let harness =
            Harness::new(seed, if seed.is_multiple_of(2) { TENANT_NAMESPACE } else { CLUSTER_NAMESPACE });
        harness.rotate_password();
        harness.apply(Kind::Connect, CONNECT, &manifests::connect());
        harness.create_unmanaged_sink(UNMANAGED, "old", None);
        let backup = harness.world().kafka.data.clone();

        let mut history = Self {
            harness,
            specs: BTreeMap::new(),
            workers: manifests::connect(),
            backup,
            may_remain: BTreeSet::new(),
        };
        history.change_connector();
        for _ in 0..EVENTS {
            let pause = history.pick(&[0, 1, 3, 10, 25, 45]);
            history.harness.run_for(pause);
            history.next_event();
        }

        history.repair();
        history
            .harness
            .run_until(900, |harness| check_converged(harness, &history.specs, &history.may_remain));
        // Late writes can still arrive, and unconfirmed configs expire.
        history.harness.run_for(200);
        history
            .harness
            .run_until(600, |harness| check_converged(harness, &history.specs, &history.may_remain));
        history.harness.run_for(65);
        assert_eq!(history.harness.writes_within(40), 0, "7: the operator keeps writing");

        history.continue_undisturbed();
        // The tasks of a paused connector can have an earlier config, and need its ACLs when they resume.
        history.resume_all();
        history.harness.run_for(30);
        history.harness.run_until(600, |harness| {
            check_converged(harness, &history.specs, &history.may_remain)?;
            check_no_unused_acls(harness, &history.specs)
        });
    }

    fn pick<T: Copy>(&self, choices: &[T]) -> T {
        choices[self.harness.world().rng.below(choices.len())]
    }

    fn next_event(&mut self) {
        let choice = self.harness.world().rng.below(28);
        match choice {
            0..=5 => self.change_connector(),
            6 | 7 => self.break_connector(),
            8 | 9 => self.delete_connector(),
            10 | 11 => self.change_workers(),
            12 => self.break_workers(),
            13 => self.harness.rotate_password(),
            14 => self.disturb_worker(),
            15..=17 => self.inject_fault(),
            18 | 19 => self.crash_operator(),
            20 => self.change_behind_the_operator(),
            21 => self.change_cluster(),
            22 => self.backup = self.harness.world().kafka.data.clone(),
            23 | 24 => self.delete_all(),
            25 | 26 => self.apply_some(),
            _ => self.restore(),
        }
    }

    fn change_connector(&mut self) {
        let name = self.pick(&NAMES);
        let topic = format!("{PREFIX}{}", self.pick(&["x", "y", "z"]));
        let mut spec = if name < "c" { manifests::source(&topic) } else { manifests::sink(&topic) };
        spec["state"] = json!(self.pick(&["running", "running", "paused", "stopped"]));
        spec["config"]["marker"] = json!(name);
        spec["config"]["failure"] = json!(self.pick(&["task", "connector", "validation", "hang"]));

        // Often only the state changes.
        if let Some(previous) = self.specs.get(name).filter(|_| self.pick(&[true, false])) {
            spec["config"] = previous["config"].clone();
            spec["writes"] = previous["writes"].clone();
        }
        let spec = json::without_unset(spec);
        self.harness.apply(Kind::Connector, name, &spec);
        self.specs.insert(name, spec);
    }

    fn break_connector(&mut self) {
        let name = self.pick(&NAMES);
        let patch = match self.pick(&[0, 0, 0, 1, 2, 3]) {
            1 => json!({"class": "Missing"}),
            2 => json!({"config": {"password": "${dir:/mnt/secrets/other:password}"}}),
            3 => {
                json!({"acls": [{"resource": {"type": "topic", "name": "foreign"}, "operations": ["Write"]}]})
            }
            _ => {
                self.harness.world().log(format_args!("toggle the marker {name}"));
                self.harness
                    .with_model(|model| model.markers.remove(name) || model.markers.insert(name.to_owned()));
                return;
            }
        };
        self.harness.edit(Kind::Connector, name, &patch);
    }

    fn delete_connector(&mut self) {
        let name = self.pick(&NAMES);
        self.specs.remove(name);
        self.harness.delete(Kind::Connector, name);
    }

    /// As `kubectl delete -f` does, in any order. Some manifests are then removed from Git.
    fn delete_all(&mut self) {
        self.may_remain.extend(NAMES.map(str::to_owned));
        self.disturb_everything();
        for name in self.shuffled_names() {
            self.harness.delete(if name == CONNECT { Kind::Connect } else { Kind::Connector }, name);
            self.harness.run_for(self.pick(&[0, 0, 0, 1, 10]));
            if self.pick(&[true, false, false]) {
                self.specs.remove(name);
            }
        }
    }

    /// Applies the workers, and some of the connectors before or after them.
    fn apply_some(&mut self) {
        for name in self.shuffled_names() {
            if name == CONNECT {
                self.harness.apply(Kind::Connect, CONNECT, &self.workers);
            } else if let Some(spec) = self.specs.get(name).filter(|_| self.pick(&[true, false])) {
                self.harness.apply(Kind::Connector, name, spec);
            }
            self.harness.run_for(self.pick(&[0, 0, 1, 20]));
        }
    }

    /// The names of the connectors and of the workers.
    fn shuffled_names(&self) -> Vec<&'static str> {
        let mut names = [&NAMES[..], &[CONNECT]].concat();
        names.sort_by_cached_key(|_| self.harness.world().rng.next_u64());
        names
    }

    fn change_workers(&mut self) {
        self.workers["replicas"] = json!(self.pick(&[1, 2, 3]));
        self.workers["config"] = json!({"task.shutdown.graceful.timeout.ms": self.pick(&[5000, 6000])});
        self.harness.apply(Kind::Connect, CONNECT, &self.workers);
    }

    fn break_workers(&mut self) {
        let patch = match self.pick(&[0, 1, 2, 3, 4, 5]) {
            0 => json!({"image": "missing"}),
            1 => json!({"secrets": ["db", "other"]}),
            2 => json!({"config": {"group.id": "other"}}),
            3 => json!({"pods": {"priorityClassName": "forbidden"}}),
            4 => json!({"secrets": []}),
            _ => {
                self.may_remain.extend(NAMES.map(str::to_owned));
                self.disturb_everything();
                return self.harness.delete(Kind::Connect, CONNECT);
            }
        };
        self.harness.edit(Kind::Connect, CONNECT, &patch);
    }

    fn disturb_worker(&mut self) {
        let ordinal = self.pick(&[0, 1]);
        let host = self.harness.worker_host(ordinal);
        let choice = self.pick(&[0, 1, 2, 3]);
        match choice {
            0 => self.harness.delete(Kind::Pod, &names::pod(CONNECT, ordinal)),
            1 => self.harness.delete(Kind::Secret, &names::ca_secret(CONNECT)),
            _ => {}
        }

        let mut world = self.harness.world();
        world.log(format_args!("disturb {host} in way {choice}"));
        // Workers that the operator cannot reach look broken to it, even if they work.
        let duration = if choice == 1 { Ms::MAX / 2 } else { 25_000 };
        world.checks.workers_disturbed_until = world.checks.workers_disturbed_until.max(world.now + duration);
        match (choice, world.workers.get_mut(&host)) {
            (2, Some(process)) => process.is_hanging = true,
            (3, _) => world.kill_worker(&host),
            _ => {}
        }
    }

    fn inject_fault(&mut self) {
        let fault =
            self.pick(&["409", "timeouts", "stale status", "API errors", "lagging watches", "config topic"]);
        let mut world = self.harness.world();
        let until = world.now + world.random(5, 60) * 1000;
        world.log(format_args!("{fault} until {until}"));
        world.checks.hindered_until = world.checks.hindered_until.max(until);

        match fault {
            "409" => world.faults.rebalances_until = until,
            "timeouts" => world.faults.timeouts_until = until,
            // Workers that lag by more than the delay of a revocation would not be in their group.
            "stale status" if world.faults.stale_until < world.now => {
                world.faults.stale_until = until.min(world.now + 20_000);
            }
            "config topic" => world.faults.config_topic_fails_until = until,
            "API errors" => world.faults.api_fails_until = until,
            "lagging watches" => {
                world.faults.watches_lag_until = until;
                world.expire_watches();
            }
            _ => {}
        }
    }

    fn crash_operator(&mut self) {
        let delay = self.pick(&[0, 1, 2, 3, 5]);
        if delay == 0 {
            return self.harness.crash_operator(self.pick(&[0, 30_000]));
        }
        let mut world = self.harness.world();
        world.faults.crash_after_writes = Some(world.counts.writes + delay);
    }

    fn change_behind_the_operator(&mut self) {
        let name = self.pick(&NAMES);
        self.harness.call(&match self.pick(&[None, Some(TargetState::Paused), Some(TargetState::Stopped)]) {
            Some(state) => RestRequest::set_state(name, state),
            None => RestRequest::delete(name),
        });
    }

    fn change_cluster(&mut self) {
        let state = self.pick(&[ClusterState::Running, ClusterState::Down, ClusterState::Hibernated]);
        let mut world = self.harness.world();
        world.log(format_args!("the cluster is {state:?}, or the grant changes"));
        world.checks.workers_disturbed_until = world.checks.workers_disturbed_until.max(world.now + 25_000);

        if state == ClusterState::Running && world.kafka.state == state {
            world.kafka.is_grant_revoked = !world.kafka.is_grant_revoked;
            drop(world);
            self.disturb_everything();
        } else {
            world.kafka.state = state;
        }
    }

    /// Loses the cluster and perhaps the namespace, and restores them from the last backup and from Git.
    fn restore(&mut self) {
        let loses_namespace = self.pick(&[true, false]);
        self.may_remain.extend(NAMES.map(str::to_owned));
        self.disturb_everything();
        self.stop_faults();
        self.harness.world().log(format_args!("restore; the namespace is lost: {loses_namespace}"));
        self.harness.world().kafka.state = ClusterState::Missing;
        if loses_namespace {
            self.reapply_from_export();
        }

        // The brokers of the restored cluster need the operator, too.
        self.harness.run_for(self.pick(&[0, 35]));
        self.harness.world().kafka.epoch += 1;
        self.harness.world().kafka.state = ClusterState::Down;
        self.harness.wait_for_old_workers(120);
        self.harness.run_for(15);

        let mut world = self.harness.world();
        world.kafka.data = self.backup.clone();
        world.kafka.state = ClusterState::Running;
        drop(world);

        self.harness.run_for(self.pick(&[0, 30]));
        self.harness.world().kafka.resumed_epoch += 1;
    }

    /// Keeps what an export or Git has: specs, labels and the Secrets that nothing owns. A tenant has only
    /// Git, and so nothing that the operator has generated.
    fn reapply_from_export(&mut self) {
        let mut world = self.harness.world();
        world.workers.clear();
        for (key, object) in Vec::from_iter(KINDS.into_iter().flat_map(|kind| world.kube.list(kind))) {
            world.kube.remove(&key);

            let is_owned = object["metadata"]["ownerReferences"].is_array();
            let is_kept = if key.1 == TENANT_NAMESPACE {
                !is_owned && key.2 != names::workers(CONNECT)
            } else {
                !is_owned || [Kind::User, Kind::Topic].contains(&key.0)
            };
            if is_kept && !json::is_terminating(&object) {
                let mut manifest = Value::clone(&object);
                manifest["metadata"]["ownerReferences"] = Value::Null;
                world.kube.apply(&key, &json::without_unset(manifest));
            }
        }
    }

    fn resume_all(&mut self) {
        for (name, spec) in self.specs.iter_mut().filter(|(_, spec)| spec["state"] == "paused") {
            spec["state"] = json!("running");
            self.harness.apply(Kind::Connector, name, spec);
        }
    }

    /// Turns the checks of ACLs and restarts on again, and gives them something to check.
    fn continue_undisturbed(&mut self) {
        self.harness.world().checks.access_disturbed_until = 0;
        self.harness.world().checks.workers_disturbed_until = 0;
        self.change_connector();
        self.harness.rotate_password();
    }

    fn disturb_everything(&self) {
        let mut world = self.harness.world();
        world.checks.access_disturbed_until = Ms::MAX;
        world.checks.workers_disturbed_until = Ms::MAX;
    }

    fn stop_faults(&self) {
        self.harness.world().faults = Default::default();
    }

    fn repair(&mut self) {
        self.stop_faults();
        self.harness.with_model(|model| model.markers.clear());
        {
            let mut world = self.harness.world();
            world.log("repair");
            world.kafka.state = ClusterState::Running;
            world.kafka.is_grant_revoked = false;
            world.workers.values_mut().for_each(|process| process.is_hanging = false);
            world.checks.workers_disturbed_until =
                world.checks.workers_disturbed_until.max(world.now + 25_000);
        }
        self.harness.apply(Kind::Connect, CONNECT, &self.workers);

        // A resource that is being deleted can only be created again once it is gone.
        self.harness.run_until(900, |harness| {
            let deleted = NAMES.iter().find(|name| json::is_terminating(&harness.get(Kind::Connector, name)));
            ensure(deleted.is_none(), || format!("{deleted:?} is still being deleted"))
        });
        for (name, spec) in &self.specs {
            self.harness.apply(Kind::Connector, name, spec);
        }
    }
}

fn check_converged(
    harness: &Harness,
    specs: &BTreeMap<&str, Value>,
    may_remain: &BTreeSet<String>,
) -> Result<(), String> {
    let workers = harness.condition(Kind::Connect, CONNECT);
    ensure(workers.0 == "Ready", || format!("the workers have {workers:?}"))?;
    for name in NAMES {
        if specs.contains_key(name) {
            harness.check_connector(name)?;
        } else if !may_remain.contains(name) {
            ensure(harness.connector(name).is_none(), || {
                format!("connector {name} has outlived its resource")
            })?;
        }
    }

    let unmanaged = harness.connector(UNMANAGED).ok_or("the unmanaged connector is gone")?;
    ensure(unmanaged.config_writes == 1, || "the unmanaged connector was changed".to_owned())?;
    let listed = harness.get(Kind::Connect, CONNECT)["status"]["unmanagedConnectors"].to_string();
    ensure(listed.contains(UNMANAGED), || format!("the unmanaged connectors are {listed}"))
}

/// Apart from the workers' own, each ACL must be about a topic or a group of a current spec.
fn check_no_unused_acls(harness: &Harness, specs: &BTreeMap<&str, Value>) -> Result<(), String> {
    let in_specs = json!(specs).to_string();
    let group = harness.group();
    let is_needed = |name: &str| match name.strip_prefix(&group) {
        Some("" | ".configs" | ".offsets" | ".status") => true,
        Some(rest) => specs.contains_key(&rest[1..]),
        None => in_specs.contains(&format!("\"{name}\"")),
    };
    let acls = user_acls(&harness.get(Kind::User, &names::workers(CONNECT)));
    let leftover = acls.iter().find(|acl| !is_needed(&acl.scope.name));
    ensure(leftover.is_none(), || format!("the user still has {leftover:?}"))
}
