//! Scenarios in which Kubernetes refuses a change or cannot carry it out, and their invariants: (11) the
//! previous spec makes the cluster healthy again with no manual step, and (12) the status is not green while
//! a pod cannot run, and quotes the refusal of a pod.

use super::{
    admission::Admission,
    api::{Actor, CLUSTERS, EVENTS, Key, Object, PODS, PVCS, SECRETS, SERVICES, STATEFUL_SETS, text},
    controllers::{BROKEN_CLASS, MISSING_CLASS},
    harness::CheckResult,
    history::{History, Step, fault, pick},
    manifests::{CLUSTER, NAMESPACE, key},
    play::{ScenarioDriver, ensure},
    world::World,
};
use ottla_api::names;
use ottla_testkit::Rng;
use serde_json::json;

const GIB: u64 = 1 << 30;

/// A change of the spec that has no irreversible effect, because it never fully takes effect.
#[derive(Clone, Copy, Debug)]
pub enum RefusedChange {
    MemoryOverQuota,
    MemoryOverLimitRange,
    MissingImage,
    UnschedulablePod,
    VolumeWithMissingClass,
    VolumeThatNeverBinds,
    VolumeOverQuota,
    /// Adds two nodes, although a quota allows no further object of this kind.
    ScaleUpOverQuota(&'static str),
}

impl ScenarioDriver {
    pub fn attempt(&mut self, change: RefusedChange) {
        self.desired.previous_spec = Some(self.desired.spec.clone());
        let spec = &mut self.desired.spec;
        let mut world = self.harness.world.lock();
        world.invariants.has_refused_change = true;

        match change {
            RefusedChange::MemoryOverQuota => {
                world.admission.memory_quota = Some(GIB);
                spec.memory_request = Some("2Gi");
            }
            RefusedChange::MemoryOverLimitRange => {
                world.admission.max_pod_memory = Some(GIB);
                spec.memory_request = Some("2Gi");
            }
            RefusedChange::MissingImage => spec.has_missing_image = true,
            RefusedChange::UnschedulablePod => spec.has_node_selector = true,
            RefusedChange::VolumeWithMissingClass => spec.added_volume_class = Some(MISSING_CLASS),
            RefusedChange::VolumeThatNeverBinds => {
                let class = Key::new("storageclasses", "", BROKEN_CLASS);
                drop(world.kube.create(&class, json!({"provisioner": "none"}), Actor::User));
                spec.added_volume_class = Some(BROKEN_CLASS);
            }
            RefusedChange::VolumeOverQuota => {
                world.freeze_count(PVCS);
                spec.added_volume_class = Some(MISSING_CLASS);
            }
            RefusedChange::ScaleUpOverQuota(kind) => {
                world.freeze_count(kind);
                spec.replicas += 2;
            }
        }
    }

    /// The quotas stay in force until the cluster is healthy, and no plan is approved.
    pub fn apply_previous_spec(&mut self) -> CheckResult {
        self.desired.spec = self.desired.previous_spec.take().unwrap();
        self.apply();

        self.end_faults()?;
        let nodes = self.desired.spec.replicas;
        let result =
            self.converge().and_then(|()| self.harness.run_until(300, |world| check_healthy(world, nodes)));
        result.map_err(|violation| match violation.strip_prefix("5: ") {
            Some(problem) => format!("11: after the revert and {problem}"),
            None => violation,
        })?;

        let mut world = self.harness.world.lock();
        world.admission = Admission::default();
        world.invariants.has_refused_change = false;
        Ok(())
    }
}

fn check_healthy(world: &World, nodes: usize) -> CheckResult {
    let cluster = world.kube.get(&key(CLUSTERS, CLUSTER)).unwrap();
    for (type_, expected) in
        [("Ready", "True"), ("Progressing", "False"), ("Degraded", "False"), ("VolumesReady", "True")]
    {
        let condition = cluster.condition(type_);
        ensure(condition["status"] == expected, format!("the cluster has {condition}"))?;
    }

    let status = &cluster["status"];
    ensure(status["plan"].is_null(), format!("a restart is pending: {}", status["plan"]))?;
    ensure(
        status["readyNodes"] == format!("{nodes}/{nodes}"),
        format!("{} nodes are ready", status["readyNodes"]),
    )?;

    let unbound =
        world.kube.list(PVCS, NAMESPACE).into_iter().filter(|pvc| pvc["status"]["phase"] != "Bound");
    let is_of_removed_node = |secret: &Object| {
        text(&secret["metadata"]["labels"][names::NODE]).parse().is_ok_and(|id: usize| id >= nodes)
    };
    let secrets = world.kube.list(SECRETS, NAMESPACE).into_iter().filter(|secret| is_of_removed_node(secret));
    unbound.chain(secrets).next().map_or(Ok(()), |object| Err(format!("{} is left", object.key)))
}

impl World {
    /// Sets a quota that allows no further object of this kind.
    fn freeze_count(&mut self, kind: &'static str) {
        self.admission.count_quota = Some((kind, self.kube.list(kind, NAMESPACE).len()));
    }

    /// A pod that is not ready, although the status does not show that.
    pub fn find_unreported_pod(&self, cluster: &Object) -> Option<String> {
        if !self.invariants.has_refused_change {
            return None;
        }

        let degraded = cluster.condition("Degraded");
        let mut refusal = None;
        let mut unready = None;
        for set in self.kube.list(STATEFUL_SETS, NAMESPACE) {
            let name = names::pod(&set.key.name);
            match (self.kube.get(&key(PODS, &name)), self.kube.get(&key(EVENTS, &set.key.name))) {
                (Some(pod), _) if pod.is_ready() => {}
                (None, Some(event)) => refusal = refusal.or(Some((name, event))),
                _ => unready = Some(name),
            }
        }

        if let Some((pod, event)) = refusal {
            let is_quoted =
                degraded["status"] == "True" && text(&degraded["message"]).contains(text(&event["note"]));
            return (!is_quoted)
                .then(|| format!("12: pod {pod} is refused, and Degraded does not quote that"));
        }
        let is_green = cluster.is_ready() && degraded["status"] != "True";
        unready.filter(|_| is_green).map(|pod| format!("12: pod {pod} is not ready, and the status is green"))
    }
}

/// A random history of refused changes and their reverts, with faults in between.
pub fn generate(seed: u64) -> History {
    let rng = &mut Rng::new(seed);
    let replicas = if rng.one_in(3) { 1 } else { 3 };
    let is_secured = rng.one_in(2);
    let needs_approval = rng.one_in(4);

    let mut steps = Vec::from_iter(needs_approval.then_some(Step::ToggleApproval));
    for _ in 0..=rng.below(2) {
        steps.extend([Step::Wait { seconds: 10 }, Step::Attempt(refused_change(rng))]);
        steps.extend(rng.one_in(3).then(|| fault(rng)));
        if needs_approval && !rng.one_in(3) {
            steps.extend([Step::Wait { seconds: 10 }, Step::Approve]);
        }
        steps.extend(rng.one_in(3).then_some(Step::EditDynamic));
        steps.push(Step::Wait { seconds: pick(rng, &[1, 10, 60, 200]) });
        steps.extend(rng.one_in(3).then(|| fault(rng)));
        steps.push(Step::ApplyPreviousSpec);
    }

    steps.extend(rng.one_in(4).then_some(Step::RequirePodLabel));
    History { replicas, is_secured, steps }
}

fn refused_change(rng: &mut Rng) -> RefusedChange {
    use RefusedChange::*;
    let scale_up = ScaleUpOverQuota(pick(rng, &[PVCS, SECRETS, SERVICES, STATEFUL_SETS, PODS]));
    let pods = [MemoryOverQuota, MemoryOverLimitRange, MissingImage, UnschedulablePod];
    let volumes = [VolumeWithMissingClass, VolumeThatNeverBinds, VolumeOverQuota];
    pick(rng, &[&pods[..], &volumes, &[scale_up, scale_up]].concat())
}

mod tests;
