//! Decides how pods are formatted when the controllers use ephemeral (`emptyDir`) storage.
//!
//! Each pod waits at a scheduling gate. A single patch removes the gate and annotates the pod with the
//! cluster ID and the format option, so a replacement pod inherits neither. The invariants:
//!
//! - A new quorum starts only if no pod is past the gate. It gets a new cluster ID, which also locks out the
//!   process of a force-deleted pod.
//! - The directory ID of an initial voter derives from its pod's UID, so no other pod can vote with it.
//! - Every other pod starts as an observer, and only while there is a quorum to replicate from.

use super::restart;
use crate::cluster::{
    build::Workload,
    observe::{Observed, find_by_name, pod},
    spec::{ValidatedCluster, identity},
};
use aws_lc_rs::digest::{SHA256, digest};
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{
    ids::{ClusterId, Uuid},
    names,
};
use serde_json::{Value, json};

const JOIN_OPTION: &str = "--no-initial-controllers";

/// Changes to pods.
#[derive(Debug, Default)]
pub struct EphemeralStartPlan {
    /// Whether the patches bootstrap a new, empty cluster.
    pub starts_empty: bool,
    /// Pod names and merge patches.
    pub patches: Vec<(String, Value)>,
}

/// The gated pods, without those that are about to be replaced for another template.
pub fn find_gated_pods<'a>(
    observed: &'a Observed,
    workload: &Workload,
    restart: &restart::RestartPlan,
) -> Vec<&'a Pod> {
    let is_up_to_date = |pod: &Pod| {
        let id = names::pool_and_id(pod).map(|(_, id)| id);
        // A node that is being removed may still have to hand over partitions.
        let Some(node) = workload.nodes.iter().find(|node| Some(node.id) == id) else { return true };
        let set = if restart.nodes_to_apply.contains(&node.id) {
            Some(&node.stateful_set)
        } else {
            find_by_name(&observed.stateful_sets, &node.stateful_set.name_any())
        };
        set.is_some_and(|set| {
            set.annotations().get(names::TEMPLATE_DIGEST) == pod.annotations().get(names::TEMPLATE_DIGEST)
        }) && !restart.repair.contains_key(&node.id)
            && restart.restarts.iter().all(|planned| planned.node != node.id)
    };

    observed
        .pods
        .iter()
        .filter(|pod| pod::is_gated(pod) && !pod::is_terminating(pod) && is_up_to_date(pod))
        .collect()
}

/// Plans the patches that start the `gated_pods`. `voters` is empty unless there is an active controller.
pub fn plan(
    cluster: &ValidatedCluster,
    pods: &[Pod],
    gated_pods: &[&Pod],
    voters: &[i32],
    new_id: impl FnOnce() -> Uuid,
) -> EphemeralStartPlan {
    let started = || pods.iter().filter(|pod| pod::may_hold_data(pod));
    let starts_empty = started().next().is_none();
    let (cluster_id, initial) = if starts_empty {
        let Some(initial) = initial_voters(cluster, gated_pods) else { return EphemeralStartPlan::default() };
        (new_id().into(), Some(initial))
    } else {
        let mut live_pods = started().filter(|pod| !pod::is_terminating(pod));
        (cluster.cluster_id, live_pods.find_map(|pod| pod.annotations().get(names::INITIAL_VOTERS).cloned()))
    };

    let can_join = has_majority(pods, voters);
    let ungate_patches = gated_pods.iter().filter_map(|pod| {
        let initial = initial.as_deref().filter(|list| list.contains(&directory_id(pod).to_string()));
        (initial.is_some() || can_join).then(|| (pod.name_any(), ungate_patch(pod, cluster_id, initial)))
    });
    EphemeralStartPlan {
        starts_empty,
        patches: ungate_patches.chain(started().filter_map(end_bootstrap)).collect(),
    }
}

/// Whether a majority of `voters` has pods that are past the gate and not being deleted.
pub fn has_majority(pods: &[Pod], voters: &[i32]) -> bool {
    let live_pods = pods.iter().filter(|pod| pod::may_hold_data(pod) && !pod::is_terminating(pod));
    live_pods.filter_map(names::pool_and_id).filter(|(_, id)| voters.contains(&id.0)).count()
        > voters.len() / 2
}

/// The value of `--initial-controllers`, once all controllers have a pod. A node that awaits approval to
/// become a controller joins later.
fn initial_voters(cluster: &ValidatedCluster, gated_pods: &[&Pod]) -> Option<String> {
    let mut voters = Vec::new();
    for node in cluster.controllers() {
        let pod = gated_pods.iter().find(|pod| pod.name_any() == names::pod(&node.name))?;
        if pod.labels().contains_key(names::CONTROLLER) {
            voters.push(format!("{}@{}:{}", node.id, cluster.voter_address(node), directory_id(pod)));
        }
    }
    (!voters.is_empty()).then(|| voters.join(","))
}

fn directory_id(pod: &Pod) -> Uuid {
    let hash = digest(&SHA256, pod.uid().unwrap_or_default().as_bytes());
    Uuid::from_bytes(*hash.as_ref().first_chunk().expect("SHA-256 has 32 bytes"))
}

/// The patch that removes the scheduling gate. It includes the resource version, so that a delayed patch
/// cannot overwrite a newer one.
fn ungate_patch(pod: &Pod, cluster_id: ClusterId, initial: Option<&str>) -> Value {
    let gates = pod.spec.iter().flat_map(|spec| spec.scheduling_gates.iter().flatten());
    let others: Vec<_> = gates.filter(|gate| gate.name != names::FORMAT_GATE).collect();
    let option =
        initial.map_or_else(|| JOIN_OPTION.to_owned(), |voters| format!("--initial-controllers={voters}"));
    json!({
        "metadata": {"resourceVersion": pod.resource_version(), "annotations": {
            names::CLUSTER_ID: cluster_id.to_string(),
            names::FORMAT_OPTION: option,
            names::INITIAL_VOTERS: initial,
        }},
        "spec": {"schedulingGates": others},
    })
}

/// Removes the initial voters from the format option of a formatted pod. A host reboot reruns the format
/// container, and if it wiped the `emptyDir`, the pod must not become a voter again.
fn end_bootstrap(pod: &Pod) -> Option<(String, Value)> {
    let is_due = identity::has_formatted(pod) && pod.annotations().get(names::FORMAT_OPTION)? != JOIN_OPTION;
    let metadata = json!({"resourceVersion": pod.resource_version(), "annotations": {names::FORMAT_OPTION: JOIN_OPTION}});
    (is_due && !pod::is_terminating(pod)).then(|| (pod.name_any(), json!({"metadata": metadata})))
}
