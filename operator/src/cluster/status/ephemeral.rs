//! The status of a cluster whose controllers have ephemeral storage.

use super::Findings;
use crate::cluster::{observe::pod, plan::ephemeral};
use ottla_api::{conditions::Outcome, names};

/// An ephemeral quorum gets its ID only when its first pod starts.
pub fn cluster_id(findings: &Findings<'_>) -> Option<String> {
    if findings.cluster.has_ephemeral_quorum() && !findings.observed.pods.iter().any(pod::may_hold_data) {
        return findings.resource.status.as_ref()?.cluster_id.clone();
    }
    Some(findings.cluster.cluster_id.to_string())
}

/// The voters that are left cannot form a majority, and a pod that still serves keeps the cluster from
/// starting empty.
pub fn quorum_lost(findings: &Findings<'_>) -> Option<Outcome> {
    let advice = advice(findings)?;

    let pods = &findings.observed.pods;
    // Not while the initial voters start one after the other, or while all pods are being deleted.
    let has_survivor = pods.iter().any(|it| pod::is_running(it) && !pod::is_terminating(it));
    let is_lost = !findings.voters.is_empty() && !ephemeral::has_majority(pods, &findings.voters);

    let message = format!(
        "too many controllers have lost their ephemeral volumes, so the quorum cannot recover. {advice}"
    );
    (is_lost && has_survivor && pods.iter().any(pod::is_gated))
        .then(|| Outcome::degraded("QuorumLost", message, false))
}

/// The quorum can also be lost after a new pod has started, and before it votes. That looks like an election.
pub fn hint(findings: &Findings<'_>) -> Option<String> {
    let advice = advice(findings).filter(|_| findings.observed.pods.iter().any(pod::is_running))?;
    Some(format!("if this lasts, too many controllers may have lost their ephemeral volumes. {advice}"))
}

fn advice(findings: &Findings<'_>) -> Option<String> {
    let cluster = findings.cluster;
    (cluster.has_ephemeral_quorum() && findings.done.voters.is_none()).then(|| {
        format!(
            "To delete the remaining data and start empty, run: kubectl delete pods -n {} -l {}={}",
            cluster.namespace,
            names::CLUSTER,
            cluster.name
        )
    })
}
