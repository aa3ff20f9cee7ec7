//! Executes the plans: writes Kubernetes objects, sends requests to brokers, and performs the one step that
//! each plan allows.

pub mod added_volumes;
pub mod addresses;
pub mod apply;
pub mod backup;
pub mod bootstrap;
mod brokers;
mod certificates;
pub mod definition;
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
pub mod rack_files;
mod reassignment;
pub mod refusals;
mod restart;
pub mod resume;
mod routes;
pub mod safeguards;
mod scale_down;
pub mod security;
mod service_updates;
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
use addresses::AddressUpdates;
use dynamic_config::DynamicConfigOutcome;
use ottla_api::{
    KafkaCluster,
    cluster::{EnforcementMode, Mode},
    reasons::Reason,
};
use refusals::{Dependents, Refusals};
use security::SecurityOutcome;

/// The results of a reconciliation's actions.
pub struct ActionOutcome {
    /// The addresses that Kubernetes assigned to the applied Services.
    pub addresses: Addresses,
    /// The updates of the brokers' advertised listeners.
    pub address_updates: AddressUpdates,
    /// The result of applying the dynamic configuration.
    pub dynamic_config: DynamicConfigOutcome,
    /// The progress of the security settings.
    pub security: SecurityOutcome,
    /// The rolling restart plan.
    pub restart: plan::restart::RestartPlan,
    /// The nodes that are being removed.
    pub leaving: Vec<LeavingNode>,
    /// The plan for removing them.
    pub scale_down: plan::scale_down::ScaleDownPlan,
    /// The partition reassignment plan.
    pub moves: plan::reassignment::ReassignmentPlan,
    /// The planned voter change, or `None` if the quorum's state is unknown.
    pub quorum: Option<plan::quorum::QuorumPlan>,
    /// The voters' IDs, if known.
    pub voters: Option<Vec<i32>>,
    /// Messages for the user about replaced CAs.
    pub ca_notices: Vec<String>,
    /// The objects that the API server has refused.
    pub refusals: Refusals,
}

impl ActionOutcome {
    /// The reason and message if a dynamic change is not in effect on the running nodes yet.
    pub fn not_in_effect(&self) -> Option<(Reason, String)> {
        self.dynamic_config.not_in_effect.clone().or_else(|| self.security.not_in_effect.clone())
    }
}

/// Does the maintenance that a running cluster needs even if its spec is invalid: updates Service endpoints,
/// retries rejected pod creations, and tells brokers their racks. Returns the writes that were refused.
///
/// # Errors
/// The first write that fails for another reason.
pub async fn maintain_availability(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Refusals, WriteError> {
    restart::record_completed_restarts(cluster, observed, context);
    context.clusters.update_stats(&ClusterKey::of(cluster), |stats| stats.nodes = deployed::nodes(observed));

    let image = context.metadata.image(&ClusterKey::of(cluster));
    let mut refusals = Refusals::for_cluster(observed);
    refusals
        .tolerate(endpoints::update(observed, image.as_deref(), &context.writer).await, Dependents::None)?;
    refusals.tolerate(bootstrap::update(observed, &context.writer).await, Dependents::None)?;
    refusals.tolerate(pod_creation::retry(observed, &context.writer).await, Dependents::None)?;
    refusals.tolerate(rack_files::update(observed, &context.writer).await, Dependents::None)?;
    Ok(refusals)
}

/// Moves the cluster toward its desired state, as far as is currently possible. The status of `resource`
/// records the dynamic settings that were applied earlier. `cluster` loses the added volumes that cannot be
/// mounted yet.
///
/// # Errors
/// The first write that fails. Tolerated refusals and the brokers' errors are part of the outcome instead.
pub async fn execute(
    cluster: &mut ValidatedCluster,
    observed: &Observed,
    resource: &KafkaCluster,
    mut refusals: Refusals,
    context: &Context,
) -> Result<ActionOutcome, WriteError> {
    // This comes first: rendering needs the Services' addresses, and requests to brokers need certificates.
    let security = resource.status.as_ref().and_then(|status| status.security.as_ref());
    let applied =
        apply::prerequisites(cluster, observed, resource.status.as_ref(), &mut refusals, context).await?;
    added_volumes::withhold_unusable(cluster, &applied.pvcs, observed, &mut refusals, context).await;
    let cluster = &*cluster;
    let security_outcome = SecurityOutcome::of(cluster, security, &applied.certificates);
    let addresses = &applied.addresses;
    let identity = applied.certificates.operator.as_ref();
    load_identity(cluster, &applied, context);

    // Observe Kafka, and update what needs no restart.
    let mut workload = build::workload(cluster, observed, addresses);
    workload.blocked = refusals.blocked_nodes(cluster);
    let leaving = leaving_nodes(cluster, observed, context);
    let is_restart_due = plan::restart::is_due(cluster, &workload, observed);
    let desired_addresses = addresses::compute_desired(cluster, observed, addresses);
    let (address_updates, kafka_state) = futures::join!(
        addresses::update_advertised(cluster, &desired_addresses, identity),
        brokers::fetch_kafka_state(cluster, observed, &leaving, is_restart_due, context),
    );
    let config_outcome =
        dynamic_config::reconcile(cluster, observed, resource, &kafka_state, &context.kafka).await;

    // Plan which nodes change now.
    let mut restart = plan::restart::plan(cluster, &workload, observed, &kafka_state);
    if let Some(running) = &restart.running_image {
        workload.start_new_nodes_with((&running.image, running.is_requested), cluster, observed, addresses);
    }

    // Act on the plan. Brokers that are about to stop get no more requests.
    apply::nodes(cluster, observed, &workload, &restart, &mut refusals, context).await?;
    if workload.block_new_nodes(refusals.blocked_nodes(cluster), observed) {
        // Drains and restarts must not wait for a node that cannot be created.
        restart = plan::restart::plan(cluster, &workload, observed, &kafka_state);
        Box::pin(apply::nodes(cluster, observed, &workload, &restart, &mut refusals, context)).await?;
    }
    workload.undeletable = restart::find_undeletable(cluster, &restart, &mut refusals, context).await;
    if !workload.undeletable.is_empty() {
        restart = plan::restart::plan(cluster, &workload, observed, &kafka_state);
    }
    apply::pdbs(cluster, observed, &restart.evictable, &mut refusals, context).await?;
    hibernate_or_resume(cluster, observed, &restart, resource, context).await?;
    let kafka_state = if cluster.mode == Mode::Running { kafka_state } else { KafkaState::default() };
    let scope = restart::ActionScope {
        cluster,
        observed,
        kafka_state: &kafka_state,
        identity,
        metrics: &context.metrics,
    };
    restart_nodes(&scope, &workload, &mut restart, resource, context).await?;
    let moves = update_partitions(&scope, addresses, &mut restart, &leaving, resource, context).await?;

    // Which nodes can leave depends on the reassignments, so this is planned last.
    let mut scale_down = plan::scale_down::plan(&leaving, &kafka_state, &moves);
    let quorum = voters::reconcile(cluster, observed, &scale_down, &kafka_state, context).await;
    refusals.tolerate(scale_down::execute_step(&scope, &mut scale_down, context).await, Dependents::None)?;
    let pruned =
        prune::delete_obsolete(cluster, observed, &applied, &scale_down, &kafka_state, context).await;
    refusals.tolerate(pruned, Dependents::None)?;

    Ok(ActionOutcome {
        addresses: applied.addresses,
        address_updates,
        dynamic_config: config_outcome,
        security: security_outcome,
        restart,
        leaving,
        scale_down,
        moves,
        quorum,
        voters: kafka_state.quorum.map(|quorum| quorum.voters.iter().map(|voter| voter.id).collect()),
        ca_notices: applied.certificates.notices,
        refusals,
    })
}

/// Sets the expected cluster ID and the client certificate for the operator's connections to the nodes.
fn load_identity(cluster: &ValidatedCluster, applied: &apply::AppliedPrerequisites, context: &Context) {
    context.kafka.identities.expect_id(&cluster.key(), &cluster.cluster_id.to_string());

    let identity = applied.certificates.operator.as_ref();
    let requires_tls = cluster.has_enforcement_mode(protections::NODES, EnforcementMode::Enforced)
        && applied.certificates.reports.rejections.is_empty();
    if let Some(Err(error)) =
        identity.map(|identity| context.kafka.identities.set(&cluster.key(), identity, requires_tls))
    {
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
        leaving.extend(plan::scale_down::orphaned_brokers(cluster, observed, &leaving, &image));
    }
    leaving
}

/// Scales the StatefulSets as `spec.mode` requires.
async fn hibernate_or_resume(
    cluster: &ValidatedCluster,
    observed: &Observed,
    restart: &plan::restart::RestartPlan,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    // Hibernation waits until the brokers have written a final restore point to the backup.
    if !last_point::delays_hibernation(cluster, observed, resource, context).await {
        for set in plan::pause::plan(cluster, observed, &restart.nodes_to_apply) {
            context.writer.scale(&cluster.namespace, &set.name, &set.uid, set.replicas).await?;
        }
    }
    Ok(())
}

/// Performs the next step of a rolling restart. If the controllers have ephemeral storage, also starts the
/// pods that are waiting for the quorum.
async fn restart_nodes(
    scope: &restart::ActionScope<'_>,
    workload: &Workload,
    restart: &mut plan::restart::RestartPlan,
    resource: &KafkaCluster,
    context: &Context,
) -> Result<(), WriteError> {
    restart::elect_preferred_leaders(scope.cluster, &restart.elections, context).await;
    restart::restart_pods(scope, restart, context).await?;

    if scope.cluster.has_ephemeral_quorum() {
        let gated_pods = plan::ephemeral::find_gated_pods(scope.observed, workload, restart);
        Box::pin(ephemeral::start_pods(scope, &gated_pods, resource, context)).await?;
    }
    Ok(())
}

/// Resets lost partitions, reassigns replicas, and adjusts `min.insync.replicas`.
async fn update_partitions(
    scope: &restart::ActionScope<'_>,
    addresses: &Addresses,
    restart: &mut plan::restart::RestartPlan,
    leaving: &[LeavingNode],
    resource: &KafkaCluster,
    context: &Context,
) -> Result<plan::reassignment::ReassignmentPlan, WriteError> {
    let restart::ActionScope { cluster, observed, kafka_state, .. } = *scope;
    Box::pin(lost_partitions::reset(cluster, kafka_state, resource, context)).await;

    let moves = reassignment::reconcile(scope, addresses, restart, leaving, context).await?;
    if moves.rejection.is_none() {
        restart.awaits_scaling |= reassignment::set_min_isr(cluster, observed, kafka_state, context).await;
    }
    Ok(moves)
}
