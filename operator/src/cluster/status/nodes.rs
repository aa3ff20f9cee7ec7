//! Diagnoses why individual nodes are not ready, from their PVCs, pods and containers.

use super::StatusInputs;
use crate::cluster::{
    act::added_volumes,
    build::pinned,
    observe::{Observed, StorageClasses, pod},
    spec::Node,
};
use k8s_openapi::api::core::v1::{ContainerStatus, PersistentVolumeClaim, Pod};
use kube::ResourceExt;
use ottla_api::{
    conditions::{Outcome, State},
    names,
    reasons::cluster::{
        CLAIM_PENDING, MACHINE_AWAY, POD_FAILING, POD_HELD_UP, POD_MISSING, POD_REFUSED, POD_STARTING,
        POD_TERMINATING, POD_UNSCHEDULABLE, VOLUME_LOST,
    },
};

/// Reports the first unbound PVC that will not become bound without intervention.
pub fn volume_not_bound(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let Observed { pvcs, storage_classes, .. } = inputs.observed;
    nodes_expected_to_run(inputs).find_map(|node| pvc_problem(node, pvcs, storage_classes.as_ref()))
}

/// Reports a node that is not ready, preferring one that needs intervention, and how many others are not.
/// Nodes that are down for a rolling restart are skipped, because the others keep serving.
pub fn pod_not_ready(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let restarting = &inputs.actions.restart.restarting;
    let others = nodes_expected_to_run(inputs).filter(|node| !restarting.contains(&node.id));
    let problems: Vec<_> = others.filter_map(|node| pod_problem(node, inputs.observed)).collect();

    let degraded = problems.iter().find(|problem| problem.state == State::Degraded);
    let mut first = degraded.or(problems.first())?.clone();
    match problems.len() - 1 {
        0 => {}
        1 => first.message += "; 1 other pod is not ready",
        others => first.message += &format!("; {others} other pods are not ready"),
    }
    Some(first)
}

/// All nodes except new ones that wait for their TLSRoute or for a refused object.
fn nodes_expected_to_run<'a>(inputs: &'a StatusInputs<'_>) -> impl Iterator<Item = &'a Node> {
    let actions = inputs.actions;
    let is_not_created = |node: &Node| {
        actions.refusals.blocker_of(node.id).is_some()
            && pinned::deployed_set(&node.name, inputs.observed).is_none()
    };
    let awaits_route = |node: &Node| actions.addresses.routes.blocked_brokers.contains_key(&node.id);
    inputs.cluster.nodes.iter().filter(move |node| !awaits_route(node) && !is_not_created(node))
}

fn pvc_problem(
    node: &Node,
    claims: &[PersistentVolumeClaim],
    classes: Option<&StorageClasses>,
) -> Option<Outcome> {
    let classes = classes.filter(|_| node.ephemeral.is_none())?;
    node.volumes.iter().find_map(|volume| {
        let name = volume.pvc_name.clone();
        let claim = claims.iter().find(|c| c.name_any() == name);
        let phase = claim.and_then(|c| c.status.as_ref()?.phase.as_deref());
        if phase == Some("Lost") {
            return Some(Outcome::degraded(
                VOLUME_LOST,
                format!(
                    "PVC {name}: its PersistentVolume no longer exists; restore the volume, or rebuild the \
                     node (see docs/operations/volumes.md)"
                ),
                false,
            ));
        }

        let (reason, message) = added_volumes::missing_class(node, volume, claim, classes)?;
        Some(Outcome::degraded(reason, message, false))
    })
}

/// Whether the node's pod is down for another reason than a normal stop or start.
pub fn is_stuck(node: &Node, observed: &Observed) -> bool {
    pod_problem(node, observed)
        .is_some_and(|problem| !matches!(problem.reason, POD_MISSING | POD_TERMINATING | POD_STARTING))
}

fn pod_problem(node: &Node, observed: &Observed) -> Option<Outcome> {
    let name = names::pod(&node.name);
    let Some(pod) = observed.pods.iter().find(|p| p.name_any() == name) else {
        return Some(match observed.pod_failures.get(&name) {
            Some(cause) => {
                Outcome::degraded(POD_REFUSED, format!("pod {name} cannot be created: {cause}"), false)
            }
            None => Outcome::progressing(POD_MISSING, format!("pod {name} has not been created yet")),
        });
    };
    if pod::is_ready(pod) {
        return None;
    }

    let kube_node = pod.spec.as_ref().and_then(|spec| spec.node_name.as_deref());
    if let Some(kube_node) =
        kube_node.filter(|name| observed.kube_nodes.as_ref().is_some_and(|all| all.is_not_ready(name)))
    {
        let message = format!(
            "pod {name}: Kubernetes node {kube_node} is not ready. If it is permanently lost, first make \
             sure that it is powered off, because two brokers on one volume corrupt it. Then release the \
             pod with: kubectl delete node {kube_node}"
        );
        return Some(Outcome::degraded(MACHINE_AWAY, message, false));
    }

    if pod.metadata.deletion_timestamp.is_some() {
        return Some(Outcome::progressing(POD_TERMINATING, format!("pod {name} is stopping")));
    }
    if pod::is_gated(pod) {
        let message = format!("pod {name} has ephemeral storage and is waiting for the controller quorum");
        return Some(Outcome::progressing(POD_STARTING, message));
    }
    if let Some(gate) = pod::pending_readiness_gate(pod) {
        let message = format!("pod {name} is running and waiting for its readiness gate {gate}");
        return Some(Outcome::progressing(POD_STARTING, message));
    }

    Some(
        container_failure(pod)
            .or_else(|| scheduling_problem(pod, node, &observed.pvcs))
            .or_else(|| pending_volume_problem(pod, node, &observed.pvcs))
            .or_else(|| stuck_in_creation(&name, observed))
            .unwrap_or_else(|| Outcome::progressing(POD_STARTING, format!("pod {name} is not ready yet"))),
    )
}

/// Reports a container that keeps failing to start.
fn container_failure(pod: &Pod) -> Option<Outcome> {
    let (container, reason) = pod::failing(pod)?;
    let waiting_message = container.state.as_ref().and_then(|state| state.waiting.as_ref()?.message.clone());
    let cause = termination_message(container).or(waiting_message).unwrap_or_default();
    let cause = last_lines(&cause);

    let name = pod.name_any();
    let claims = mentioned_pvcs(&cause, pod);
    let message = format!("pod {name}, container {}: {reason}: {cause}{claims}", container.name);
    Some(Outcome::degraded(POD_FAILING, message, false))
}

/// Names the PVCs behind the directories that the broker's error `text` mentions.
fn mentioned_pvcs(text: &str, pod: &Pod) -> String {
    let volumes = pod.spec.iter().flat_map(|s| s.volumes.iter().flatten());
    let claims = volumes.filter_map(|volume| {
        let path = names::mount_path(volume.name.strip_prefix("data-")?.parse().ok()?);
        let claim = &volume.persistent_volume_claim.as_ref()?.claim_name;
        text.contains(&format!("{path}/")).then(|| format!("; {path} is on PVC {claim}"))
    });
    claims.collect()
}

/// The termination message of the container's current or previous run.
fn termination_message(container: &ContainerStatus) -> Option<String> {
    let now = container.state.as_ref().and_then(|s| s.terminated.as_ref());
    let before = container.last_state.as_ref().and_then(|s| s.terminated.as_ref());
    let terminated = now.or(before)?;

    if terminated.reason.as_deref() == Some("OOMKilled") {
        return Some("OOMKilled: the container exceeded resources.limits.memory".to_owned());
    }
    Some(terminated.message.clone().unwrap_or_else(|| format!("exit code {}", terminated.exit_code)))
}

/// The tail of a log, short enough to fit into an event together with its context.
pub fn last_lines(text: &str) -> String {
    const LIMIT: usize = 700;
    let text = text.trim();
    let start = text.len().saturating_sub(LIMIT);
    let start = (start..=text.len()).find(|i| text.is_char_boundary(*i)).unwrap_or(0);
    text.get(start..).unwrap_or_default().to_owned()
}

fn scheduling_problem(pod: &Pod, node: &Node, claims: &[PersistentVolumeClaim]) -> Option<Outcome> {
    let scheduled = pod::condition(pod, "PodScheduled").filter(|condition| condition.status == "False")?;
    let cause = scheduled.message.clone().unwrap_or_default();

    // The scheduler's message does not name the PVC.
    let claim = pending_pvc(node, claims).filter(|_| cause.contains("PersistentVolumeClaim"));
    let claim = claim.map(|claim| format!(": {claim}")).unwrap_or_default();
    Some(Outcome::progressing(POD_UNSCHEDULABLE, format!("pod {}: {cause}{claim}", pod.name_any())))
}

/// Reports a scheduled pod that waits for its volume.
fn pending_volume_problem(pod: &Pod, node: &Node, claims: &[PersistentVolumeClaim]) -> Option<Outcome> {
    let claim = pending_pvc(node, claims)?;
    Some(Outcome::progressing(CLAIM_PENDING, format!("pod {}: {claim}", pod.name_any())))
}

/// Reports a pod that the kubelet cannot start.
fn stuck_in_creation(pod: &str, observed: &Observed) -> Option<Outcome> {
    let cause = observed.pod_failures.get(pod)?;
    Some(Outcome::progressing(POD_HELD_UP, format!("pod {pod}: {cause}")))
}

/// A message about the node's first pending PVC.
fn pending_pvc(node: &Node, claims: &[PersistentVolumeClaim]) -> Option<String> {
    let is_waiting = |claim: &PersistentVolumeClaim| {
        claim.status.as_ref().and_then(|status| status.phase.as_deref()).unwrap_or("Pending") == "Pending"
    };
    let mut names = node.volumes.iter().map(|volume| volume.pvc_name.clone());
    let name = names.find(|name| claims.iter().any(|pvc| pvc.name_any() == *name && is_waiting(pvc)))?;

    Some(format!(
        "PVC {name} is not bound yet; for the provisioner's events, run kubectl describe pvc {name}"
    ))
}
