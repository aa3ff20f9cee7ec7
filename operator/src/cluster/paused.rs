//! Reports a cluster whose reconciliation the user has paused. The operator keeps observing it for metrics
//! and the web UI, keeps signing the kubectl plugin's requests, and keeps telling brokers their racks. The
//! [safeguards](act::safeguards) of the data stay in effect too.

use super::{
    act::{self, safeguards::MissingSafeguard},
    observe::{self, deployed},
    status::reporting::{self, ReconcileError},
};
use crate::{clock, context::Context, triggers::ClusterKey};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use ottla_api::{
    KafkaCluster,
    conditions::{self, ConditionType, Outcome, State},
    names,
    reasons::{Reason, cluster::RECONCILIATION_PAUSED},
};
use std::time::Duration;

const OPEN_PDB: &str = "a drain can evict a node during the pause, because its PDB stays open";
const REQUEUE: Duration = Duration::from_secs(60);

/// Returns when to reconcile again.
pub(super) async fn report(cluster: &KafkaCluster, context: &Context) -> Result<Duration, ReconcileError> {
    let key = ClusterKey::of(cluster);
    act::kubectl::respond(cluster, context).await;

    let mut observed = observe::observe(cluster, context).await.map_err(Box::new)?;
    let safeguards = act::safeguards::apply(cluster, &mut observed, context).await;
    context.clusters.update_stats(&key, |stats| stats.nodes = deployed::nodes(&observed));
    act::resume::restore_connections(cluster, &observed, context).await?;

    // An open PDB would stay open when an eviction is unsafe. Later edits of the PDBs are the user's.
    let mut problems = Vec::new();
    if !has_closed_pdbs(cluster)
        && let Err(error) = act::apply::block_evictions(&key.namespace, &observed, context).await
    {
        let Some(refusal) = error.rejection_message() else { return Err(error.into()) };
        problems.push((error.reason(), format!("{OPEN_PDB}: {refusal}")));
    }

    // Users take a status for their generation to mean that `Retain` is in effect, unless it says otherwise.
    if let Err(MissingSafeguard { risk, error }) = safeguards {
        let failing_for = context.backoff.failing_for(&reporting::backoff_key(cluster));
        let Some(cause) = error.user_message(failing_for) else { return Err(error.into()) };
        problems.push((error.reason(), format!("{risk}: {cause}")));
    }

    let status = reporting::with_observed_readiness(cluster, &observed);
    reporting::write(cluster, status, &outcome(&problems), paused_conditions(cluster), context).await?;

    // A broker reads its rack only when it starts, so the resume would come too late.
    crate::write::optional(act::rack_files::update(&observed, &context.writer).await)?;
    Ok(REQUEUE)
}

/// Whether the status says that reconciliation is paused.
pub(super) fn is_reported(cluster: &KafkaCluster) -> bool {
    conditions::is_true(ConditionType::ReconciliationPaused, previous_conditions(cluster))
}

/// Whether this pause has closed all PDBs once. Until then, the refusal keeps the cluster `Degraded`.
fn has_closed_pdbs(cluster: &KafkaCluster) -> bool {
    let degraded = conditions::find(ConditionType::Degraded, previous_conditions(cluster));
    is_reported(cluster) && !degraded.is_some_and(|degraded| degraded.message.starts_with(OPEN_PDB))
}

/// `problems` has the reason and the message of each write that failed.
fn outcome(problems: &[(Reason, String)]) -> Outcome {
    let Some((reason, _)) = problems.first() else {
        return Outcome { reason: RECONCILIATION_PAUSED, message: message(), state: State::Stopped };
    };

    let messages: Vec<_> = problems.iter().map(|(_, message)| message.as_str()).collect();
    Outcome::degraded(*reason, messages.join("; "), false)
}

fn message() -> String {
    format!(
        "reconciliation is paused for the cluster and its topics, users and tenants. Certificate renewal and \
         revocation are stopped too, so certificates can expire and deleted users keep their access. Remove \
         the annotation {} to resume",
        names::PAUSE_RECONCILIATION
    )
}

/// `Ready` is `Unknown`, because the operator does not check whether the cluster matches its spec.
fn paused_conditions(cluster: &KafkaCluster) -> Vec<Condition> {
    let previous = previous_conditions(cluster);
    let condition = |type_: ConditionType, status: &str| {
        let unchanged = conditions::find(type_, previous).filter(|condition| condition.status == status);
        Condition {
            type_: type_.as_str().to_owned(),
            status: status.to_owned(),
            reason: RECONCILIATION_PAUSED.to_string(),
            message: message(),
            observed_generation: cluster.metadata.generation,
            last_transition_time: unchanged
                .map_or(Time(clock::now()), |condition| condition.last_transition_time.clone()),
        }
    };
    vec![condition(ConditionType::Ready, "Unknown"), condition(ConditionType::ReconciliationPaused, "True")]
}

fn previous_conditions(cluster: &KafkaCluster) -> &[Condition] {
    cluster.status.as_ref().map_or(&[], |status| &status.conditions)
}
