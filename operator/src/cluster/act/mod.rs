//! Does what was planned: writes objects, asks brokers, and takes the one step that each plan allows.

pub mod addresses;
pub mod apply;
pub mod backup;
pub mod bootstrap;
mod brokers;
mod certificates;
pub mod dynamic_config;
pub mod endpoints;
mod ephemeral;
pub mod finalization;
mod inherited;
pub mod last_point;
mod lost_partitions;
pub mod node_ids;
pub mod object_store;
mod permit;
mod pod_creation;
mod prune;
mod reassignment;
mod restart;
pub mod resume;
mod routes;
mod scale_down;
pub mod security;
pub mod spec_record;
mod voters;

pub use certificates::kubectl;

use super::{
    build::{self, Workload, address::Addresses},
    observe::{KafkaState, Observed, deployed},
    plan::{self, scale_down::LeavingNode},
    spec::{ValidatedCluster, protections},
};
use crate::{context::Context, triggers::ClusterKey, write::WriteError};
use addresses::Told;
use dynamic_config::Configured;
use ottla_api::{
    KafkaCluster,
    cluster::{Mode, Stage},
};
use security::Secured;

/// What came of a pass.
pub struct Done {
    /// What Kubernetes assigned to the applied Services.
    pub addresses: Addresses,
    /// What brokers were told of theirs.
    pub told: Told,
    /// What was configured while they run.
    pub configured: Configured,
    /// How far their security is.
    pub secured: Secured,
    /// Nodes that are to change.
    pub restart: plan::restart::Plan,
    /// Nodes on their way out.
    pub leaving: Vec<LeavingNode>,
    /// What is done about those.
    pub scale_down: plan::scale_down::Plan,
    /// What is done about replicas.
    pub moves: plan::reassignment::Plan,
    /// What is done about the voters; none where there is nobody to ask.
    pub quorum: Option<plan::quorum::Plan>,
    /// Ids of the voters, where they were told.
    pub voters: Option<Vec<i32>>,
    /// What happened to the cluster's authorities, if users should know.
    pub authority: Vec<String>,
}

impl Done {
    /// What is to change in running nodes and has not: reason and message.
    pub fn not_in_effect(&self) -> Option<(&'static str, String)> {
        self.configured.lacks.clone().or_else(|| self.secured.lacks.clone())
    }
}

/// Does what is due for a cluster that runs, whatever is wrong with its spec: pods leave and join Services,
/// and Kubernetes tries again to make pods that it was not allowed to make.
///
/// # Errors
/// The first write that fails.
pub async fn keep_serving(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    restart::note_returns(cluster, observed, context);
    context.clusters.update_reading(&ClusterKey::of(cluster), |it| it.nodes = deployed::nodes(observed));
    let image = context.metadata.image(&ClusterKey::of(cluster));
    endpoints::update(observed, image.as_deref(), &context.writer).await?;
    bootstrap::update(observed, &context.writer).await?;
    pod_creation::try_again(observed, &context.writer).await
}

/// Has the cluster become what it is to be, as far as that is possible now. `resource` says what was noted as
/// set in running brokers.
///
/// # Errors
/// The first write that fails. What the brokers refuse is part of what was done.
pub async fn carry_out(
    cluster: &ValidatedCluster,
    observed: &Observed,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<Done, WriteError> {
    // This comes first: rendering needs the Services' addresses, and requests to brokers need certificates.
    let security = resource.status.as_ref().and_then(|it| it.security.as_ref());
    let applied = apply::foundation(cluster, observed, resource.status.as_ref(), context).await?;
    let secured = Secured::of(cluster, security, &applied.certificates);
    let addresses = &applied.addresses;
    let own = applied.certificates.operator.as_ref();
    load_identity(cluster, &applied, context);

    // Observe Kafka, and update what needs no restart.
    let mut workload = build::workload(cluster, observed, addresses);
    let leaving = leaving_nodes(cluster, observed, context);
    let is_due = plan::restart::is_due(cluster, &workload, observed);
    let wanted = addresses::wanted(cluster, observed, addresses);
    let (told, answers) = futures::join!(
        addresses::tell(cluster, &wanted, own),
        brokers::ask(cluster, observed, &leaving, is_due, context),
    );
    let configured = dynamic_config::carry_out(cluster, observed, resource, &answers, &context.kafka).await;

    // Plan which nodes change now.
    let mut restart = plan::restart::plan(cluster, &workload, observed, &answers);
    if let Some(it) = &restart.running_image {
        workload.start_new_nodes_with((&it.image, it.is_requested), cluster, observed, addresses);
    }

    // Act on the plan. Brokers that are about to stop get no more requests.
    apply_workload(cluster, observed, &workload, &restart, resource, context).await?;
    let answers = if cluster.mode == Mode::Running { answers } else { KafkaState::default() };
    let asking = restart::Asking { cluster, observed, answers: &answers, own, metrics: &context.metrics };
    restart_nodes(&asking, &workload, &mut restart, resource, context).await?;
    let moves = update_partitions(&asking, addresses, &mut restart, &leaving, resource, context).await?;

    // Which nodes can leave depends on the reassignments, so this is planned last.
    let mut scale_down = plan::scale_down::plan(&leaving, &answers, &moves);
    let quorum = voters::carry_out(cluster, observed, &scale_down, &answers, context).await;
    scale_down::carry_out(&asking, &mut scale_down, context).await?;
    prune::carry_out(cluster, observed, &applied, &scale_down, &answers, context).await?;

    Ok(Done {
        addresses: applied.addresses,
        told,
        configured,
        secured,
        restart,
        leaving,
        scale_down,
        moves,
        quorum,
        voters: answers.quorum.map(|it| it.voters.iter().map(|voter| voter.id).collect()),
        authority: applied.certificates.news,
    })
}

/// Sets the expected cluster ID and the client certificate for the operator's connections to the nodes.
fn load_identity(cluster: &ValidatedCluster, applied: &apply::Foundation, context: &Context) {
    context.kafka.identities.expect_id(&cluster.key(), &cluster.cluster_id.to_string());

    let own = applied.certificates.operator.as_ref();
    let is_closed =
        cluster.has(protections::NODES, Stage::Enforced) && applied.certificates.reports.refusals.is_empty();
    if let Some(Err(error)) = own.map(|own| context.kafka.identities.know(&cluster.key(), own, is_closed)) {
        tracing::warn!(
            cluster = cluster.name, %error,
            "failed to load the operator's client certificate for this cluster, so its TLS connections to \
             the nodes may fail; retrying at the next reconciliation"
        );
    }
}

/// The nodes that the spec no longer has, including brokers of which only the registration is left.
fn leaving_nodes(cluster: &ValidatedCluster, observed: &Observed, context: &Context) -> Vec<LeavingNode> {
    let mut leaving = plan::scale_down::leaving(cluster, observed);
    if let Some(image) = context.metadata.image(&cluster.key()) {
        leaving.extend(plan::scale_down::left_registered(cluster, observed, &leaving, &image));
    }
    leaving
}

/// Applies the nodes' objects and the PodDisruptionBudgets, and scales StatefulSets to hibernate or resume.
async fn apply_workload(
    cluster: &ValidatedCluster,
    observed: &Observed,
    workload: &Workload,
    restart: &plan::restart::Plan,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    apply::nodes(cluster, observed, workload, restart, context).await?;
    apply::budgets(cluster, observed, &restart.evictable, context).await?;

    if !last_point::delays_hibernation(cluster, observed, resource, context).await {
        for it in plan::pause::plan(cluster, observed, &restart.write) {
            context.writer.scale(&cluster.namespace, &it.name, &it.uid, it.replicas).await?;
        }
    }
    Ok(())
}

/// Takes the next step of a rolling restart, and starts the waiting pods of an ephemeral quorum.
async fn restart_nodes(
    asking: &restart::Asking<'_>,
    workload: &Workload,
    restart: &mut plan::restart::Plan,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    restart::lead(asking.cluster, &restart.lead, context).await;
    restart::carry_out(asking, restart, context).await?;

    if asking.cluster.has_ephemeral_quorum() {
        let waiting = plan::ephemeral::waiting(asking.observed, workload, restart);
        Box::pin(ephemeral::start_pods(asking, &waiting, resource, context)).await?;
    }
    Ok(())
}

/// Resets lost partitions, reassigns replicas, and adjusts `min.insync.replicas`.
async fn update_partitions(
    asking: &restart::Asking<'_>,
    addresses: &Addresses,
    restart: &mut plan::restart::Plan,
    leaving: &[LeavingNode],
    resource: &KafkaCluster,
    context: &Context,
) -> Result<plan::reassignment::Plan, WriteError> {
    let restart::Asking { cluster, observed, answers, .. } = *asking;
    Box::pin(lost_partitions::reset(cluster, answers, resource, context)).await;

    let moves = reassignment::carry_out(asking, addresses, restart, leaving, context).await?;
    if moves.refused.is_none() {
        restart.awaits_scaling |= reassignment::set_min_isr(cluster, observed, answers, context).await;
    }
    Ok(moves)
}
