//! The status of a cluster whose controllers have ephemeral storage.

use super::StatusInputs;
use crate::cluster::{observe::pod, plan::ephemeral};
use ottla_api::{conditions::Outcome, names, reasons::cluster::QUORUM_LOST};

/// The cluster ID for the status. With ephemeral controllers, it is assigned only when the first pod starts.
pub fn cluster_id(inputs: &StatusInputs<'_>) -> Option<String> {
    if inputs.cluster.has_ephemeral_quorum() && !inputs.observed.pods.iter().any(pod::may_hold_data) {
        return inputs.resource.status.as_ref()?.cluster_id.clone();
    }
    Some(inputs.cluster.cluster_id.to_string())
}

/// Reports a permanently lost quorum: the remaining voters cannot form a majority, and a pod that is still
/// running keeps the operator from bootstrapping a new, empty cluster.
pub fn quorum_lost(inputs: &StatusInputs<'_>) -> Option<Outcome> {
    let advice = advice(inputs)?;

    let pods = &inputs.observed.pods;
    // The quorum is not lost while the initial voters are still starting, or all pods are being deleted.
    let has_survivor =
        pods.iter().any(|candidate| pod::is_running(candidate) && !pod::is_terminating(candidate));
    let is_lost = !inputs.voters.is_empty() && !ephemeral::has_majority(pods, &inputs.voters);

    let message = format!(
        "too many controllers have lost their ephemeral volumes, so the quorum cannot recover. {advice}"
    );
    (is_lost && has_survivor && pods.iter().any(pod::is_gated))
        .then(|| Outcome::degraded(QUORUM_LOST, message, false))
}

/// A hint for a quorum loss that cannot be distinguished from an election: one that happens after a new pod
/// has started, but before it becomes a voter.
pub fn hint(inputs: &StatusInputs<'_>) -> Option<String> {
    let advice = advice(inputs).filter(|_| inputs.observed.pods.iter().any(pod::is_running))?;
    Some(format!("if this lasts, too many controllers may have lost their ephemeral volumes. {advice}"))
}

fn advice(inputs: &StatusInputs<'_>) -> Option<String> {
    let cluster = inputs.cluster;
    (cluster.has_ephemeral_quorum() && inputs.actions.voters.is_none()).then(|| {
        format!(
            "To delete the remaining data and start empty, run: kubectl delete pods -n {} -l {}={}",
            cluster.namespace,
            names::CLUSTER,
            cluster.name
        )
    })
}
