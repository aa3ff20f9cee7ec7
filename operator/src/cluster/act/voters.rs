//! Adds and removes voters of the metadata quorum (KIP-853).

use crate::{
    cluster::{
        observe::{KafkaState, Observed},
        plan::{quorum, roles, scale_down},
        spec::ValidatedCluster,
    },
    context::Context,
    kafka::{KafkaError, quorum::Endpoint},
};
use ottla_api::names;

/// Adds or removes at most one voter.
pub async fn reconcile(
    cluster: &ValidatedCluster,
    observed: &Observed,
    scale_down: &scale_down::ScaleDownPlan,
    kafka_state: &KafkaState,
    context: &Context,
) -> Option<quorum::QuorumPlan> {
    let desired_voters = cluster.controllers().map(|n| n.id.0);
    let state = kafka_state.quorum.as_ref()?;
    // A node that cannot be removed yet stays a voter, so that it is never half removed.
    let is_voter = |id: &i32| state.voters.iter().any(|v| v.id == *id);
    let desired_voters = desired_voters
        .chain(scale_down.blocked.union(&scale_down.with_replicas).map(|id| id.0).filter(is_voter))
        .collect();

    let plan = quorum::plan(&desired_voters, &roles::without_broker_observers(state, observed));
    let quorum::QuorumPlan::Step(step) = plan else { return Some(plan) };

    tracing::info!(
        cluster = cluster.name, change = ?step,
        "changing the controller quorum's voters"
    );
    match change_voters(cluster, step, context).await {
        Ok(()) => Some(plan),
        Err(error) => {
            tracing::warn!(
                cluster = cluster.name, change = ?step, %error,
                "failed to change the controller quorum's voters; retrying at the next reconciliation"
            );
            Some(quorum::QuorumPlan::Blocked(error.to_string()))
        }
    }
}

async fn change_voters(
    cluster: &ValidatedCluster,
    step: quorum::VoterChange,
    context: &Context,
) -> Result<(), KafkaError> {
    let admin = context.kafka.any_broker(&cluster.key());
    match step {
        quorum::VoterChange::Remove { id, directory } => {
            admin.remove_voter(cluster.cluster_id, id, directory).await
        }
        quorum::VoterChange::Add { id, directory } => {
            let Some(node) = cluster.nodes.iter().find(|n| n.id.0 == id) else { return Ok(()) };
            let endpoint = Endpoint {
                listener: cluster.controller_listener().to_owned(),
                host: names::service_host(&node.name, &cluster.namespace),
                port: u16::try_from(names::CONTROLLER_PORT).unwrap_or_default(),
            };
            admin.add_voter(cluster.cluster_id, id, directory, &endpoint).await
        }
    }
}
