//! Writes the status of a `KafkaCluster`, and reports why a reconciliation ended early.

use super::{columns, operators};
use crate::{
    clock,
    cluster::{
        act,
        observe::{Observed, pod},
        spec::Invalid,
    },
    context::{
        BackoffKey, BackoffKind, Context, RECONCILE_DEADLINE,
        report::{self, ReportError},
    },
    kafka::KafkaError,
    triggers::ClusterKey,
    write::WriteError,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{
    Resource, ResourceExt,
    runtime::{controller::Action, events::EventType},
};
use ottla_api::{
    KafkaCluster, KafkaClusterStatus,
    conditions::{self, ConditionScope, ConditionType, Outcome},
    names,
    reasons::{
        RESTORE_ROLES, Reason,
        cluster::{
            BACKUP_PENDING, BROKER_UNREACHED, CONFIGURATION_PENDING, CONFIGURATION_UNCHECKED, FORBIDDEN,
            RESTORE_PENDING,
        },
    },
};
use std::time::Duration;
use tokio::time::Instant;

/// The requeue delay while a change is in progress.
pub const IN_PROGRESS_REQUEUE: Duration = Duration::from_secs(10);

/// An error that fails a reconciliation, which is then retried.
#[derive(Debug, thiserror::Error)]
pub enum ReconcileError {
    /// Reading the cluster's objects failed.
    #[error("failed to read the cluster's Kubernetes objects: {}", crate::api_error::describe(.0))]
    Observe(#[from] Box<kube::Error>),
    /// Writing an object failed.
    #[error(transparent)]
    Write(#[from] WriteError),
    /// A request to the brokers failed.
    #[error("failed to validate the changed configuration with a broker: {0}")]
    Broker(#[from] KafkaError),
    /// Reporting an unparsable resource failed.
    #[error(transparent)]
    Report(#[from] ReportError),
    /// The reconciliation timed out.
    #[error("reconciliation timed out after {} s", RECONCILE_DEADLINE.as_secs())]
    Deadline,
}

impl ReconcileError {
    /// The value of the metric label for this error.
    pub fn label(&self) -> &'static str {
        match self {
            Self::Observe(_) => "observe_failed",
            Self::Write(WriteError::NotLeader) => "not_leader",
            Self::Write(_) | Self::Report(_) => "write_failed",
            Self::Broker(_) => "brokers_silent",
            Self::Deadline => "deadline",
        }
    }
}

/// The reason why a reconciliation ends early.
#[derive(Debug)]
pub enum Interruption {
    /// The operator lacks an RBAC permission. Contains the API server's message.
    Forbidden(String),
    /// The spec cannot be applied.
    Invalid(Invalid),
    /// No broker was able to validate a changed configuration.
    Unchecked(KafkaError),
    /// The API server rejected a write.
    WriteRejected(WriteError),
    /// Any other error. It is retried, and not reported in the status.
    Failed(ReconcileError),
}

impl Interruption {
    /// Reason and message, if the spec itself is the problem, so that the last valid one can be reconciled.
    pub fn rejection(&self) -> Option<(Reason, String)> {
        match self {
            Self::Invalid(
                invalid @ (Invalid::Spec { .. }
                | Invalid::Missing { .. }
                | Invalid::Unparsed(_)
                | Invalid::Store(_)
                | Invalid::RestoreOverData(_)),
            ) => Some((invalid.reason(), invalid.to_string())),
            Self::Unchecked(error) => Some((CONFIGURATION_UNCHECKED, unchecked_message(error))),
            _ => None,
        }
    }
}

fn unchecked_message(error: &KafkaError) -> String {
    format!(
        "the change to spec.config is not applied, because no broker could validate it: {error}. The \
         operator retries; if this persists, check the brokers' logs and that the operator can reach \
         port 9091"
    )
}

impl From<kube::Error> for Interruption {
    fn from(error: kube::Error) -> Self {
        match error {
            kube::Error::Api(status) if status.code == 403 => Self::Forbidden(status.message.clone()),
            error => Self::Failed(Box::new(error).into()),
        }
    }
}

impl From<Invalid> for Interruption {
    fn from(invalid: Invalid) -> Self {
        Self::Invalid(invalid)
    }
}

impl From<KafkaError> for Interruption {
    fn from(error: KafkaError) -> Self {
        Self::Unchecked(error)
    }
}

impl From<WriteError> for Interruption {
    fn from(error: WriteError) -> Self {
        Self::WriteRejected(error)
    }
}

impl From<ReconcileError> for Interruption {
    fn from(error: ReconcileError) -> Self {
        Self::Failed(error)
    }
}

/// Reports why a reconciliation ended early. Running nodes are not affected.
///
/// # Errors
/// The cause may be transient, so the reconciliation should be retried.
pub async fn report_interruption(
    cluster: &KafkaCluster,
    observed: &Observed,
    cause: Interruption,
    context: &Context,
) -> Result<Action, ReconcileError> {
    match cause {
        Interruption::Forbidden(message) => report_forbidden(cluster, &message, context).await,
        Interruption::Invalid(cause) => report_invalid_spec(cluster, observed, &cause, context).await,
        Interruption::Unchecked(error) => report_unchecked_config(cluster, observed, error, context).await,
        Interruption::WriteRejected(error) => report_rejected_write(cluster, observed, error, context).await,
        Interruption::Failed(error) => Err(error),
    }
}

/// The key under which the backoff counts this object's failures.
pub fn backoff_key<K: Resource<DynamicType = ()>>(object: &K) -> BackoffKey {
    BackoffKey::new(BackoffKind::Cluster, &ClusterKey::of(object))
}

/// Reports a spec that cannot be applied.
async fn report_invalid_spec(
    cluster: &KafkaCluster,
    observed: &Observed,
    invalid: &Invalid,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let outcome = match invalid {
        Invalid::ClaimTerminating(_) | Invalid::OldConnectWorker(_) => {
            Outcome::progressing(invalid.reason(), invalid.to_string())
        }
        _ => Outcome::degraded(invalid.reason(), invalid.to_string(), all_nodes_ready(observed)),
    };
    report_and_block_evictions(cluster, observed, &outcome, context).await?;
    Ok(Action::requeue(IN_PROGRESS_REQUEUE))
}

/// Writes the status and keeps the running cluster safe: renews certificates, blocks evictions, and recreates
/// deleted node objects unchanged.
async fn report_and_block_evictions(
    cluster: &KafkaCluster,
    observed: &Observed,
    outcome: &Outcome,
    context: &Context,
) -> Result<(), WriteError> {
    act::resume::renew_certificates(cluster, observed, context).await;
    write(cluster, with_observed_readiness(cluster, observed), outcome, Vec::new(), context).await?;
    act::apply::block_evictions(&cluster.namespace().unwrap_or_default(), observed, context).await?;
    act::apply::recreate_deleted_objects(cluster, observed, context).await
}

/// Reports that no broker could validate a changed configuration. Returns the error to trigger a retry.
async fn report_unchecked_config(
    cluster: &KafkaCluster,
    observed: &Observed,
    error: KafkaError,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let outcome =
        Outcome::degraded(CONFIGURATION_UNCHECKED, unchecked_message(&error), all_nodes_ready(observed));
    report_and_block_evictions(cluster, observed, &outcome, context).await?;
    Err(error.into())
}

/// Reports a missing RBAC permission.
async fn report_forbidden(
    cluster: &KafkaCluster,
    message: &str,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let message = format!("the operator lacks an RBAC permission: {message}; {RESTORE_ROLES}");
    let was_serving = cluster.status.as_ref().is_some_and(|s| conditions::is_ready(&s.conditions));
    let outcome = Outcome::degraded(FORBIDDEN, message, was_serving);

    write(cluster, cluster.status.clone().unwrap_or_default(), &outcome, Vec::new(), context).await?;
    Ok(Action::requeue(IN_PROGRESS_REQUEUE))
}

/// Reports a rejected write in a condition, and schedules a retry.
async fn report_rejected_write(
    cluster: &KafkaCluster,
    observed: &Observed,
    error: WriteError,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let failing_for = context.backoff.failing_for(&backoff_key(cluster));
    let Some(message) = error.user_message(failing_for) else { return Err(error.into()) };

    let outcome = Outcome::degraded(error.reason(), message, all_nodes_ready(observed));
    report_and_block_evictions(cluster, observed, &outcome, context).await?;

    match error {
        // Secrets are not watched, so a backoff would delay the recovery.
        WriteError::SecretUnusable(_) | WriteError::ForeignCa { .. } => {
            Ok(Action::requeue(IN_PROGRESS_REQUEUE))
        }
        error => Err(error.into()),
    }
}

/// Whether there are nodes and all of them are ready.
fn all_nodes_ready(observed: &Observed) -> bool {
    let mut nodes = observed.stateful_sets.iter().map(ResourceExt::name_any).peekable();
    nodes.peek().is_some() && nodes.all(|node| is_node_ready(&node, observed))
}

fn is_node_ready(node: &str, observed: &Observed) -> bool {
    observed.pods.iter().any(|pod| pod.name_any() == names::pod(node) && pod::is_ready(pod))
}

/// The status after an interrupted reconciliation: unchanged except for node readiness.
pub fn with_observed_readiness(cluster: &KafkaCluster, observed: &Observed) -> KafkaClusterStatus {
    let mut status = cluster.status.clone().unwrap_or_default();
    for node in &mut status.nodes {
        node.ready = is_node_ready(&node.name, observed);
    }
    status
}

/// Builds the condition `type_`, and publishes an event if there is a `problem`. The event is a warning once
/// the problem persists.
pub async fn report_condition(
    cluster: &KafkaCluster,
    type_: ConditionType,
    problem: Option<(Reason, String)>,
    context: &Context,
) -> Condition {
    let key = ClusterKey::of(cluster);
    let previous = cluster.status.as_ref().map(|s| s.conditions.as_slice());
    let previous = previous.unwrap_or_default();
    if problem.is_none() {
        context.clusters.update(&key, |state| state.problem_timers.clear(type_));
    }

    let is_persistent = |reason| {
        context
            .clusters
            .update(&key, |state| state.problem_timers.should_report((type_, reason), Instant::now()))
    };
    // A newly started operator keeps reporting a problem that is already in the status.
    let was_reported = |reason| conditions::is_false_with_reason(type_, reason, previous);
    let (problem, severity) = match problem {
        Some((BROKER_UNREACHED, message))
            if !is_persistent(BROKER_UNREACHED) && !was_reported(BROKER_UNREACHED) =>
        {
            (transient_problem(type_, message), None)
        }
        // Pending states are normal while a cluster starts, so they get no event.
        Some((reason @ (CONFIGURATION_PENDING | BACKUP_PENDING | RESTORE_PENDING), message)) => {
            (Some((reason, message)), None)
        }
        Some((reason, message)) => {
            let severity = if is_persistent(reason) { EventType::Warning } else { EventType::Normal };
            (Some((reason, message)), Some(severity))
        }
        None => (None, None),
    };

    if let Some(((reason, message), severity)) = problem.as_ref().zip(severity) {
        report::event(context, &cluster.object_ref(&()), severity, *reason, message.clone()).await;
    }

    let generation = cluster.metadata.generation;
    conditions::build(type_, problem.is_none(), problem, previous, generation, clock::now())
}

/// The problem to report while brokers are briefly unreachable: their config is shown as pending, and the
/// listener condition shows no problem.
fn transient_problem(type_: ConditionType, message: String) -> Option<(Reason, String)> {
    (type_ == ConditionType::ConfigurationApplied).then_some((CONFIGURATION_PENDING, message))
}

/// Writes the status if it has changed. `extra_conditions` override the conditions of `outcome`, and all
/// others keep their last value.
pub async fn write(
    cluster: &KafkaCluster,
    mut status: KafkaClusterStatus,
    outcome: &Outcome,
    extra_conditions: Vec<Condition>,
    context: &Context,
) -> Result<(), WriteError> {
    let previous = cluster.status.clone().unwrap_or_default();
    status.observed_generation = cluster.metadata.generation;
    Box::pin(operators::fill(cluster, &mut status, context)).await;
    status.last_valid_spec_digests.clone_from(&previous.last_valid_spec_digests);
    status.applied_store.clone_from(&previous.applied_store);
    status.applied_backup.clone_from(&previous.applied_backup);

    status.conditions = outcome.conditions(&previous.conditions, cluster.metadata.generation, clock::now());
    for condition in extra_conditions {
        match status.conditions.iter_mut().find(|existing| existing.type_ == condition.type_) {
            Some(slot) => *slot = condition,
            None => status.conditions.push(condition),
        }
    }
    conditions::carry_over(&mut status.conditions, &failing_backup(cluster, &previous.conditions, context));
    conditions::carry_over(&mut status.conditions, &previous.conditions);
    drop_unused_conditions(cluster, &mut status);
    columns::fill(&mut status);

    if status == previous {
        return Ok(());
    }

    let namespace = cluster.namespace().unwrap_or_default();
    context.writer.status::<KafkaCluster>(&namespace, &cluster.name_any(), &status).await?;
    operators::record_write(cluster, &status, context);
    context.publish_outcome(&cluster.object_ref(&()), &previous.conditions, outcome).await;
    Ok(())
}

/// The conditions of a failing backup, which an interrupted reconciliation must not hide.
fn failing_backup(cluster: &KafkaCluster, previous: &[Condition], context: &Context) -> Vec<Condition> {
    let Some(health) =
        context.clusters.stats(&ClusterKey::of(cluster), |stats| stats.backup.clone()).flatten()
    else {
        return Vec::new();
    };

    let generation = cluster.metadata.generation;
    let failing = |&type_: &ConditionType| {
        let problem = health.problem_of(type_)?.clone();
        Some(conditions::build(type_, false, Some(problem), previous, generation, clock::now()))
    };
    ConditionType::ALL.iter().filter_map(failing).collect()
}

fn drop_unused_conditions(cluster: &KafkaCluster, status: &mut KafkaClusterStatus) {
    let is_reconciling =
        conditions::is_ready_for_earlier_spec(&status.conditions, cluster.metadata.generation);
    let applies = |type_: ConditionType| match type_.scope() {
        ConditionScope::Always => true,
        ConditionScope::EarlierSpec => is_reconciling,
        ConditionScope::TieredStorage => status.tiered_storage.is_some(),
        ConditionScope::Backup => status.backup.is_some(),
        ConditionScope::Restore => status.restore.is_some(),
        ConditionScope::Pause => cluster.is_reconciliation_paused(),
    };

    status.conditions.retain(|condition| ConditionType::from_name(&condition.type_).is_none_or(applies));
}
