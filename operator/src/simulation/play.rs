//! Runs the steps of a test scenario.

use super::{
    api::{Actor, CLUSTERS, CONFIG_MAPS, Key, NAMESPACES, Object, PODS, PVCS, SECRETS, TOPICS, USERS, text},
    harness::{CheckResult, Harness},
    history::{History, Step},
    kubelet::Volume,
    manifests::{self, CLUSTER, NAMESPACE, Spec, TOPIC_NAMES, USER_NAMES, key},
    tiering::DesiredStore,
    world::World,
};
use ottla_api::names;
use serde_json::{Value, json};
use std::collections::{BTreeMap, BTreeSet};

/// Longer than the operator's longest resync period, plus the time in which a kubelet refreshes a Secret.
pub const RESYNC_SECONDS: u64 = 370;
/// The longest jump of the wall clock. Certificates are renewed 30 days before they expire.
const JUMP_DAYS: u64 = 25;

/// The resources that the user wants to exist.
#[derive(Clone, Default)]
pub struct DesiredResources {
    pub spec: Spec,
    /// An invalid spec that is applied instead, while `spec` must stay in effect.
    pub invalid_spec: Option<Spec>,
    /// The spec before the last change that Kubernetes refuses.
    pub previous_spec: Option<Spec>,
    /// Partitions, by topic.
    pub topics: BTreeMap<&'static str, usize>,
    pub users: BTreeSet<&'static str>,
    pub store: Option<DesiredStore>,
}

pub struct ScenarioDriver {
    pub harness: Harness,
    pub desired: DesiredResources,
}

impl ScenarioDriver {
    pub fn new(seed: u64, history: &History) -> Self {
        let desired = DesiredResources {
            spec: Spec { replicas: history.replicas, is_secured: history.is_secured, ..Spec::default() },
            invalid_spec: None,
            previous_spec: None,
            store: None,
            topics: TOPIC_NAMES.map(|name| (name, 1)).into(),
            users: USER_NAMES.into_iter().filter(|_| history.is_secured).collect(),
        };
        let harness = Harness::new(seed);
        harness.create_namespace(NAMESPACE);
        Self { harness, desired }
    }

    pub fn run_scenario(&mut self, steps: &[Step]) -> CheckResult {
        self.converge()?;
        for step in steps {
            self.harness.world.lock().log(format!("STEP {step:?}"));
            self.run_step(*step)?;
            self.apply();
        }

        self.harness.world.lock().log("STEP the faults stop, and the user corrects the spec".to_owned());
        self.end_faults()?;
        self.repair_store();
        let spec = &mut self.desired.spec;
        let ends_invalid = spec.has_typo;
        (spec.has_typo, spec.has_missing_image, spec.needs_approval, spec.is_hibernated) = Default::default();
        (spec.is_unparsable, spec.is_rollout_paused) = (false, false);
        if ends_invalid {
            self.reject_next_spec()?;
        }

        self.converge()?;
        self.await_idle()
    }

    /// Applies all desired resources, as a GitOps tool does.
    pub fn apply(&self) {
        let mut world = self.harness.world.lock();
        let topics =
            self.desired.topics.iter().map(|(name, count)| (key(TOPICS, name), manifests::topic(*count)));
        let users = self.desired.users.iter().map(|name| (key(USERS, name), manifests::user(name)));
        let spec = self.desired.invalid_spec.as_ref().unwrap_or(&self.desired.spec);

        self.desired.store.iter().for_each(|store| store.apply(&mut world));
        if spec.has_backup {
            world.create_backup_store();
        }

        for (key, mut manifest) in
            [(key(CLUSTERS, CLUSTER), spec.manifest())].into_iter().chain(topics).chain(users)
        {
            self.desired.store.iter().for_each(|store| store.add_tiering(&key.name, &mut manifest["spec"]));
            if world
                .kube
                .update(&key, Actor::User, |stored| stored["spec"] = manifest["spec"].clone())
                .is_err()
            {
                world.kube.create(&key, manifest, Actor::User).unwrap();
            }
        }
    }

    pub fn run_step(&mut self, step: Step) -> CheckResult {
        match step {
            Step::Wait { seconds } => return self.harness.run_for(seconds),
            Step::Age { days } => return self.advance_days(days),
            Step::Store(step) => return self.run_store_step(step),
            Step::Attempt(change) => self.attempt(change),
            Step::ApplyPreviousSpec => return self.apply_previous_spec(),
            Step::Settle => return self.converge_unless_blocked(),
            Step::Reapply => return self.delete_cluster_for_reapply(),
            Step::ReapplyWithoutUser(index) => return self.reapply_without_user(USER_NAMES[index]),
            Step::RestoreWithoutTopic(index) => return self.restore_without_topic(TOPIC_NAMES[index]),
            Step::Crash { down_seconds, .. } => self.harness.downtime = down_seconds * 1000,
            _ => {}
        }
        let mut world = self.harness.world.lock();
        self.desired.edit(step, &mut world);
        world.inject(step);
        Ok(())
    }

    pub fn end_faults(&mut self) -> CheckResult {
        self.harness.world.lock().faults.crash_after_writes = None;
        self.harness.run_until(120, |world| {
            ensure(
                world.now > world.faults.active_until && !world.faults.is_operator_down,
                "a fault is still active",
            )
        })
    }

    fn converge_unless_blocked(&mut self) -> CheckResult {
        self.end_faults()?;
        self.repair_store();
        let spec = &self.desired.spec;
        let is_invalid = spec.has_typo || spec.is_unparsable;
        let is_held = spec.needs_approval || spec.is_rollout_paused;
        let is_blocked = is_invalid || is_held || spec.has_missing_image || spec.is_hibernated;
        if is_blocked { Ok(()) } else { self.converge() }
    }

    fn advance_days(&mut self, days: u64) -> CheckResult {
        self.end_faults()?;
        self.harness.run_for(60)?;
        for _ in 0..days / JUMP_DAYS {
            self.harness.skip_days(JUMP_DAYS);
            self.harness.world.lock().check_certificates();
            self.harness.run_for(RESYNC_SECONDS)?;
        }
        Ok(())
    }

    fn delete_cluster_for_reapply(&mut self) -> CheckResult {
        let seconds = {
            let mut world = self.harness.world.lock();
            world.kube.delete(&key(CLUSTERS, CLUSTER), Actor::User).unwrap();
            world.faults.node_lost_at = Some(world.now);
            world.random(0, 20)
        };
        self.harness.run_for(seconds)
    }

    fn reapply_without_user(&mut self, omitted: &str) -> CheckResult {
        self.delete_cluster_for_reapply()?;
        for name in self.desired.users.clone() {
            self.harness.world.lock().delete_user(name);
        }
        self.desired.users.remove(omitted);
        self.harness.run_for(10)
    }

    fn restore_without_topic(&mut self, omitted: &str) -> CheckResult {
        // A backup of a cluster whose volumes are being replaced would not match the volumes.
        self.end_faults()?;
        self.harness.run_for(30)?;

        let namespace = Key::new(NAMESPACES, "", NAMESPACE);
        let world = self.harness.world.clone();
        let kinds = [PVCS, SECRETS, CONFIG_MAPS, CLUSTERS, TOPICS, USERS];
        let backup = kinds.map(|kind| world.lock().kube.list(kind, NAMESPACE)).concat();
        if backup.iter().any(|object| object.is_terminating() || object["status"]["phase"] == "Lost") {
            return Ok(());
        }

        world.lock().kube.delete(&namespace, Actor::User).unwrap();
        self.harness.run_until(400, |world| {
            ensure(world.kube.get(&namespace).is_none(), "the namespace is terminating")
        })?;

        self.harness.create_namespace(NAMESPACE);
        self.desired.topics.remove(omitted);
        for object in backup.iter().filter(|object| object.key != key(TOPICS, omitted)) {
            // Like Velero, this skips an object that exists already.
            drop(world.lock().kube.create(&object.key, restored_manifest(object), Actor::User));
            let seconds = if object.key.kind.starts_with("kafka") { world.lock().random(0, 10) } else { 0 };
            self.harness.run_for(seconds)?;
        }
        Ok(())
    }
}

pub fn ensure(condition: bool, problem: impl Into<String>) -> CheckResult {
    if condition { Ok(()) } else { Err(problem.into()) }
}

fn restored_manifest(object: &Object) -> Value {
    let mut copy = Value::clone(object);
    copy.as_object_mut().unwrap().remove("status");
    copy["metadata"]
        .as_object_mut()
        .unwrap()
        .retain(|key, _| ["labels", "annotations", "finalizers"].contains(&key.as_str()));
    copy
}

impl DesiredResources {
    fn edit(&mut self, step: Step, world: &mut World) {
        let spec = &mut self.spec;
        match step {
            Step::EditStatic => spec.static_value += 1,
            Step::EditDynamic => spec.dynamic_value += 1,
            Step::ToggleTypo => spec.has_typo ^= true,
            Step::ToggleUnparsable => spec.is_unparsable ^= true,
            Step::ToggleMissingImage => spec.has_missing_image ^= true,
            Step::ToggleApproval => spec.needs_approval ^= true,
            Step::ToggleRolloutPause => spec.is_rollout_paused ^= true,
            Step::PauseReconciliation(is_paused) => {
                let annotations = json!({names::PAUSE_RECONCILIATION: is_paused.then_some("true")});
                let patch = json!({"metadata": {"annotations": annotations}});
                world.kube.patch(&key(CLUSTERS, CLUSTER), Actor::User, &patch).unwrap();
            }
            Step::EditListeners(layout) => {
                spec.listener_layout = layout;
                world.invariants.has_edited_listeners = true;
            }
            Step::ToggleHibernation => {
                spec.is_hibernated ^= true;
                (world.invariants.has_hibernated, world.faults.node_lost_at) = (true, Some(world.now));
            }
            Step::RequirePodLabel => {
                world.admission.requires_team_label = true;
                spec.has_team_label = true;
            }
            Step::Scale(replicas) => spec.replicas = replicas,
            Step::RotateCa => {
                (spec.ca_generation, world.invariants.has_rotated_ca) = (spec.ca_generation + 1, true);
            }
            Step::Approve => {
                let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
                let patch =
                    json!({"metadata": {"annotations": {names::APPROVE: cluster["status"]["plan"]["id"]}}});
                world.kube.patch(&cluster.key, Actor::User, &patch).unwrap();
            }
            Step::ApplyTopic(index) => {
                let existing_topic =
                    world.kafka().and_then(|kafka| kafka.image.topics.by_name(TOPIC_NAMES[index]));
                *self
                    .topics
                    .entry(TOPIC_NAMES[index])
                    .or_insert(existing_topic.map_or(0, |topic| topic.partitions.len())) += 1;
            }
            Step::DeleteTopic(index) if self.topics.remove(TOPIC_NAMES[index]).is_some() => {
                world.invariants.deleted_topics.insert(TOPIC_NAMES[index].to_owned());
                world.kube.delete(&key(TOPICS, TOPIC_NAMES[index]), Actor::User).unwrap();
            }
            Step::ReleaseTopic(index) if self.topics.remove(TOPIC_NAMES[index]).is_some() => {
                let topic = key(TOPICS, TOPIC_NAMES[index]);
                let patch = json!({"spec": {"deletionPolicy": "Retain"}});
                world.kube.patch(&topic, Actor::User, &patch).unwrap();
                world.kube.delete(&topic, Actor::User).unwrap();
            }
            Step::ReplaceUser(index) => {
                let patch = json!({"metadata": {"finalizers": null}});
                drop(world.kube.patch(&key(USERS, USER_NAMES[index]), Actor::User, &patch));
            }
            Step::ApplyUser(index) if spec.is_secured => self.users.extend([USER_NAMES[index]]),
            Step::DeleteUser(index) if self.users.remove(USER_NAMES[index]) => {
                world.delete_user(USER_NAMES[index]);
            }
            _ => {}
        }
    }
}

impl World {
    fn delete_user(&mut self, name: &str) {
        self.invariants.deleted_users.insert(name.to_owned());
        self.invariants
            .revoked_certificates
            .extend(self.invariants.certificates.remove(name).unwrap_or_default());
        drop(self.kube.delete(&key(USERS, name), Actor::User));
    }

    fn inject(&mut self, step: Step) {
        let now = self.now;
        match step {
            Step::Crash { after_writes: 0, .. } => self.faults.is_operator_down = true,
            Step::Crash { after_writes, .. } => self.faults.crash_after_writes = Some(after_writes),
            Step::KillProcess(node) => self.kill(node),
            Step::DeleteOfNode(kind, node) => {
                let suffix = match kind {
                    PODS => "-0",
                    SECRETS => "-admin",
                    _ => "",
                };
                drop(self.kube.delete(&key(kind, &format!("{CLUSTER}-main-{node}{suffix}")), Actor::User));
                self.faults.node_lost_at = Some(now);
            }
            Step::LoseVolume { node, is_wiped } => self.lose_volume(node, is_wiped),
            Step::DropWatches => {
                self.watch_cache.compact(&self.kube);
                self.watch_cache.drop_watches();
            }
            Step::StaleCache { kind, seconds } => {
                self.watch_cache.freeze(kind, &self.kube, now + seconds * 1000);
            }
            Step::RejectWrites { seconds } => self.faults.api_fails_until = now + seconds * 1000,
            Step::Partition { seconds } => self.faults.partitioned_until = now + seconds * 1000,
            _ => {}
        }

        if let Step::StaleCache { seconds, .. }
        | Step::RejectWrites { seconds }
        | Step::Partition { seconds } = step
        {
            self.extend_faults_until(now + seconds * 1000);
        }
    }

    fn kill(&mut self, node: usize) {
        self.clusters.values_mut().for_each(|kafka| drop(kafka.nodes.remove(&i32::try_from(node).unwrap())));
        self.faults.node_lost_at = Some(self.now);
    }

    /// Destroys a volume, but only if the other nodes have all of its data and a majority.
    fn lose_volume(&mut self, node: usize, is_wiped: bool) {
        let is_redundant = self.kafka().is_some_and(|kafka| {
            kafka.live_voters().len() == kafka.voter_count().max(3)
                && kafka.partitions().all(|(_, _, partition)| partition.isr.len() >= 3)
        });
        let is_ready = self
            .kube
            .get(&key(CLUSTERS, CLUSTER))
            .is_some_and(|cluster| cluster.condition("Ready")["reason"] == "Ready");
        let pvc = self.kube.get(&key(PVCS, &format!("data-0-{CLUSTER}-main-{node}")));
        let Some(pvc) = pvc.filter(|_| is_redundant && is_ready) else { return };

        let volume = text(&pvc["spec"]["volumeName"]).to_owned();
        self.kill(node);
        // Remove the broker from all ISRs. Otherwise a shutdown of all nodes could leave it as the last
        // in-sync replica, and the operator would wait for the user to accept data loss.
        let id = i32::try_from(node).unwrap();
        for kafka in self.clusters.values_mut() {
            kafka.drop_from_isrs(id);
            kafka.lost_volume_epochs.extend(kafka.image.broker(id).map(|broker| broker.epoch));
        }

        self.volumes.insert(volume.clone(), Volume::Empty);
        self.invariants.lost_volumes.insert(volume);
        if !is_wiped {
            self.kube.patch(&pvc.key, Actor::Kubernetes, &json!({"status": {"phase": "Lost"}})).unwrap();
        }
    }
}
