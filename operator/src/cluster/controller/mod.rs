//! The `KafkaCluster` reconciler, and the watches that trigger it.

use super::{
    act::{self, dynamic_config, refusals::Dependents, spec_record},
    build::{self, address::Addresses},
    check::{self, configuration::NewProperty},
    observe::{self, Observed, api, resource::Unparsed},
    paused, resolve,
    spec::{self, Invalid, ValidatedCluster},
    status::{
        self, Rejection, StatusInputs,
        reporting::{self, Interruption, ReconcileError, backoff_key},
    },
    volumes,
};
use crate::{
    context::{Context, RECONCILE_DEADLINE, report},
    fault_injection::Bug,
    ids,
    lease::RENEW_DEADLINE,
    triggers::ClusterKey,
};
use futures::{Stream, StreamExt, TryStreamExt, future, stream::BoxStream};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, PersistentVolumeClaim, Pod, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::{
    Client, Resource, ResourceExt,
    core::{NamespaceResourceScope, PartialObjectMeta, error_boundary::InvalidObject},
    runtime::{
        Controller, WatchStreamExt,
        controller::{self, Action, Config},
        reflector::{self, ObjectRef, Store},
        watcher,
    },
};
use ottla_api::{
    GuardedCluster, KafkaCluster, KafkaClusterSpec,
    cluster::{AdoptionPhase, Mode},
    names,
};
use std::{collections::BTreeSet, fmt::Debug, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

type Watched<K> = BoxStream<'static, watcher::Result<K>>;

/// Watches the clusters in `namespace`, or in all namespaces, until `stop` is canceled. Also returns the
/// cache of clusters for other components.
pub fn run(
    context: Arc<Context>,
    namespace: Option<&str>,
    resync: impl Stream<Item = ()> + Send + 'static,
    stop: CancellationToken,
) -> (Store<GuardedCluster>, impl Future<Output = ()>) {
    let client = context.writer.client().clone();
    let changed = context.metadata.changes(namespace);
    let changed = changed.map(|key| ObjectRef::new(&key.name).within(&key.namespace));

    let (store, writer) = reflector::store();
    let clusters =
        watcher(api::<GuardedCluster>(&client, namespace), watcher::Config::default().page_size(100));
    let clusters = with_backoff(clusters.reflect(writer).applied_objects());

    let children = Controller::for_stream(clusters, store.clone())
        .with_config(Config::default().debounce(Duration::from_millis(50)).concurrency(16))
        .watches_stream(watch_children::<StatefulSet>(&client, namespace), parent)
        .watches_stream(watch_children::<Service>(&client, namespace), parent)
        .watches_stream(watch_children::<ConfigMap>(&client, namespace), parent)
        .watches_stream(watch_children::<PersistentVolumeClaim>(&client, namespace), parent)
        .watches_stream(watch_children::<PodDisruptionBudget>(&client, namespace), parent)
        .watches_stream(watch_children::<NetworkPolicy>(&client, namespace), parent)
        .watches_stream(watch_children::<Pod>(&client, namespace), parent)
        .reconcile_all_on(resync)
        .reconcile_on(changed)
        .graceful_shutdown_on(stop.cancelled_owned());

    let run = children.run(reconcile, on_error, Arc::clone(&context)).for_each(move |result| {
        if let Err(error) = result {
            tracing::debug!(%error, "controller");
            clean_up_deleted_cluster(&error, &context);
        }
        future::ready(())
    });
    (store, run)
}

/// Watches the metadata of the objects of kind `K` that belong to any cluster.
fn watch_children<K>(client: &Client, namespace: Option<&str>) -> Watched<PartialObjectMeta<K>>
where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Send + 'static,
{
    let config = watcher::Config::default().labels(&names::any_cluster_selector()).page_size(100);
    with_backoff(watcher(api::<PartialObjectMeta<K>>(client, namespace), config).touched_objects())
}

/// Gives a watch its own backoff, and hides its errors from the controller. The controller has one backoff
/// for all triggers: when all watches expire at once, it would ignore every change for minutes.
fn with_backoff<K>(watch: impl Stream<Item = watcher::Result<K>> + Send + 'static) -> Watched<K>
where
    K: Resource<DynamicType = ()> + Send + 'static,
{
    let log = |error: &watcher::Error| {
        tracing::warn!(
            kind = %K::kind(&()), %error,
            "watch of Kubernetes resources failed; will retry"
        );
    };
    watch.default_backoff().inspect_err(log).filter(|event| future::ready(event.is_ok())).boxed()
}

/// Drops the state of a deleted cluster. Each of its garbage-collected children triggers a reconciliation,
/// which fails with `ObjectNotFound`.
fn clean_up_deleted_cluster<R, Q>(error: &controller::Error<R, Q>, context: &Context) {
    let controller::Error::ObjectNotFound(gone) = error else { return };
    if let Some(namespace) = gone.namespace.clone() {
        let key = ClusterKey { namespace, name: gone.name.clone() };
        context.remove_cluster(&key);
        // Its topics must report that the cluster is gone.
        context.triggers.schedule(key, Duration::ZERO);
    }
}

/// Finds a child's cluster by label, because retained PVCs have no owner reference.
fn parent<K: Resource>(child: K) -> Option<ObjectRef<GuardedCluster>> {
    let cluster = child.labels().get(names::CLUSTER)?;
    Some(ObjectRef::new(cluster).within(&child.namespace()?))
}

async fn reconcile(object: Arc<GuardedCluster>, context: Arc<Context>) -> Result<Action, ReconcileError> {
    if object.meta().deletion_timestamp.is_some() {
        // Children are garbage-collected through their owner references.
        return Ok(Action::await_change());
    }
    if context.writer.is_leading().is_err() {
        context.metrics.certificates.forget(&object.namespace().unwrap_or_default(), &object.name_any());
        // Acquiring leadership reconciles everything, but renewing an expired lease does not, so requeue.
        return Ok(Action::requeue(RENEW_DEADLINE));
    }

    let start = Instant::now();
    let result = tokio::time::timeout(RECONCILE_DEADLINE, async {
        match &object.0 {
            Ok(cluster) => {
                context.clusters.clear_last_valid(&ClusterKey::of(cluster));
                reconcile_and_report(cluster.clone(), None, &context).await
            }
            Err(invalid) => Box::pin(reconcile_unparsed(&ClusterKey::of(&*object), invalid, &context)).await,
        }
    });
    let result = result.await.unwrap_or(Err(ReconcileError::Deadline));

    let label = result.as_ref().map_or_else(ReconcileError::label, |_| "ok");
    context.metrics.reconciled("KafkaCluster", label, start.elapsed());
    if result.is_ok() {
        context.backoff.succeeded(&backoff_key(&*object));
    }
    result
}

fn on_error(object: Arc<GuardedCluster>, error: &ReconcileError, context: Arc<Context>) -> Action {
    let delay = context.backoff.failed(&backoff_key(&*object));
    tracing::warn!(
        cluster = backoff_key(&*object).to_string(), %error, retry_in = ?delay,
        "failed to reconcile a KafkaCluster; will retry"
    );
    Action::requeue(delay)
}

async fn reconcile_and_report(
    mut cluster: KafkaCluster,
    rejected: Option<Invalid>,
    context: &Context,
) -> Result<Action, ReconcileError> {
    if cluster.is_reconciliation_paused() {
        return Box::pin(paused::report(&cluster, context)).await.map(Action::requeue);
    }

    let mut observed = Observed::default();
    match reconcile_cluster(&mut cluster, rejected, &mut observed, context).await {
        Ok(delay) => Ok(Action::requeue(status::operators::limit_requeue(delay, &cluster, context))),
        Err(cause) => {
            if let Err(missing) = Box::pin(act::safeguards::apply(&cluster, &mut observed, context)).await {
                tracing::warn!(
                    cluster = cluster.name_any(), error = %missing.error, risk = missing.risk,
                    "failed to protect the cluster's data; retrying at the next reconciliation"
                );
            }
            reporting::report_interruption(&cluster, &observed, cause, context).await
        }
    }
}

/// Reconciles a cluster that does not parse, as after a rollback of the operator, like one with an invalid
/// spec.
async fn reconcile_unparsed(
    key: &ClusterKey,
    invalid: &InvalidObject,
    context: &Context,
) -> Result<Action, ReconcileError> {
    let result = observe::resource::unparsed(key, invalid.metadata.generation, context.writer.client()).await;
    let Some(Unparsed { mut cluster, has_valid_status }) = result.map_err(Box::new)? else {
        return Ok(Action::requeue(reporting::IN_PROGRESS_REQUEUE));
    };

    let observed = observe::observe(&cluster, context).await.map_err(Box::new)?;
    if has_valid_status
        && let Some(last) = spec_record::read(&cluster, &observed, context).await.map_err(Box::new)?
    {
        cluster.spec = last.spec;
        context.clusters.set_last_valid(cluster.clone());
        return reconcile_and_report(cluster, Some(Invalid::Unparsed(invalid.error.clone())), context).await;
    }

    context.clusters.clear_last_valid(key);
    if !cluster.is_reconciliation_paused() {
        act::resume::renew_certificates(&cluster, &observed, context).await;
    }
    report::invalid::<KafkaCluster>(invalid, context).await?;
    act::apply::block_evictions(&key.namespace, &observed, context).await?;
    Ok(Action::requeue(reporting::IN_PROGRESS_REQUEUE))
}

/// Reconciles one cluster and returns the requeue delay. `cluster` has the most recently written status.
/// `rejected` is set if its spec is already known to be invalid.
async fn reconcile_cluster(
    cluster: &mut KafkaCluster,
    rejected: Option<Invalid>,
    observed: &mut Observed,
    context: &Context,
) -> Result<Duration, Interruption> {
    act::kubectl::respond(cluster, context).await;

    *observed = observe::observe(cluster, context).await?;
    if let Some(adoption) =
        cluster.spec.adoption.as_ref().filter(|adoption| adoption.phase == AdoptionPhase::Migrating)
    {
        spec::release::check_deployed(observed)?;
        return Box::pin(super::adoption::reconcile(cluster, adoption, observed, context)).await;
    }

    // A running cluster needs these even if its spec is rejected.
    let mut refusals = act::maintain_availability(cluster, observed, context).await?;
    refusals.tolerate(act::safeguards::retain_pvcs(cluster, observed, context).await, Dependents::None)?;
    act::resume::restore_connections(cluster, observed, context).await?;

    // All further steps can replace or stop a pod.
    spec::release::check_deployed(observed)?;
    let volumes = volumes::reconcile(cluster, observed, context).await;

    let (candidate, rejected) = choose_spec(cluster, rejected, observed, context).await?;
    let (rejection, cause) = rejected.unzip();

    // Record the stores before any node gets them, so that the status never misses one that holds data.
    if let Err(error) = record_stores(cluster, &candidate, context).await {
        return Err(cause.unwrap_or(error));
    }
    let mut desired = candidate.desired;
    act::definition::publish(&desired, cluster, &candidate.spec, context);

    // Record the spec before applying it, or a later fallback to the previous one would undo it.
    if rejection.is_none() {
        spec_record::write(cluster, &desired, observed, context).await?;
    } else {
        Box::pin(spec_record::update_listeners(cluster, &desired, observed, context)).await?;
    }

    dynamic_config::record_intent(cluster, &desired, context).await.map_err(ReconcileError::from)?;
    let mut actions = act::execute(&mut desired, observed, cluster, refusals, context).await?;
    if rejection.is_none() {
        actions
            .refusals
            .tolerate(volumes::unused::delete(cluster, observed, context).await, Dependents::None)?;
    }

    let inputs = StatusInputs { rejection, ..StatusInputs::new(cluster, &desired, observed, &actions) };
    let requeue_after = status::publish(inputs, volumes, context).await.map_err(ReconcileError::from)?;
    if paused::is_reported(cluster) {
        // Topics, users and tenants resume too.
        context.metadata.trigger_reconcile(&ClusterKey::of(&*cluster));
    }

    match cause {
        None if desired.backup.denied_users.is_empty() => Ok(requeue_after),
        Some(Interruption::Unchecked(error)) => Err(ReconcileError::from(error).into()),
        // A missing Secret may appear, or an old worker stop, and no watch reports that.
        _ => Ok(requeue_after.min(reporting::IN_PROGRESS_REQUEUE)),
    }
}

/// The spec to reconcile: the current one, or else the last valid one with the reason for the rejection.
async fn choose_spec(
    cluster: &KafkaCluster,
    rejected: Option<Invalid>,
    observed: &Observed,
    context: &Context,
) -> Result<(ResolvedSpec, Option<(Rejection, Interruption)>), Interruption> {
    let current = match rejected {
        None => prepare_spec(cluster, SpecSource::Current, observed, context).await,
        Some(cause) => Err(cause.into()),
    };
    let cause = match current {
        Ok(candidate) => return Ok((candidate, None)),
        Err(cause) => cause,
    };

    match last_valid_spec(cluster, observed, &cause, context).await {
        Some((candidate, rejection)) => Ok((candidate, Some((rejection, cause)))),
        None => Err(cause),
    }
}

/// The spec to reconcile instead of a rejected one, if one is recorded and still passes the checks.
async fn last_valid_spec(
    cluster: &KafkaCluster,
    observed: &Observed,
    cause: &Interruption,
    context: &Context,
) -> Option<(ResolvedSpec, Rejection)> {
    if Bug::CertificateLoadedLate.is_injected() || Bug::InvalidSpecStopsRenewal.is_injected() {
        return None;
    }

    let (reason, message) = cause.rejection()?;
    let last = spec_record::read(cluster, observed, context).await.ok()??;
    let candidate = prepare_spec(&last, SpecSource::LastValid, observed, context).await.ok()?;
    Some((candidate, Rejection { reason, message, last_valid_generation: last.metadata.generation }))
}

/// Checks a spec against the operator's policy, which may have changed since the spec was last applied.
fn check_policy(cluster: &KafkaCluster, context: &Context) -> Result<(), Invalid> {
    if context.requires_authentication {
        spec::security::require_authentication(&cluster.spec)
    } else {
        Ok(())
    }
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum SpecSource {
    Current,
    LastValid,
}

/// A validated spec whose object stores are resolved, but not recorded yet.
struct ResolvedSpec {
    spec: Box<KafkaClusterSpec>,
    desired: ValidatedCluster,
    /// The object store differs from the one in the status.
    is_new_store: bool,
    /// The backup settings differ from those in the status.
    is_new_backup: bool,
}

/// Validates and resolves a spec. Its only writes are events for skipped node IDs and the NetworkPolicies.
async fn prepare_spec(
    cluster: &KafkaCluster,
    source: SpecSource,
    observed: &Observed,
    context: &Context,
) -> Result<ResolvedSpec, Interruption> {
    check_policy(cluster, context)?;

    // Publishes an event for each skipped node ID. All later steps need the IDs.
    let mut desired = act::node_ids::validate(cluster, observed, context).await??;
    spec::release::check_desired(&cluster.spec, &desired)?;
    Box::pin(spec_record::resolve_listeners(&mut desired, cluster, observed, context)).await?;
    // The listeners of the last valid spec are not new.
    if source == SpecSource::Current {
        spec::exposure::require_stated_security(cluster, &desired, observed)?;
    }

    let mut candidate = resolve_stores(cluster, desired, observed, context).await?;
    let desired = &mut candidate.desired;
    match source {
        SpecSource::Current => check::configuration::validate(desired)?,
        SpecSource::LastValid => check::configuration::validate_recorded(desired)?,
    }

    let new_properties = check::configuration::new_properties(desired, observed);
    if !new_properties.is_empty() && desired.mode == Mode::Running {
        // Only a running broker can check properties that are new to it, so the operator has to reach it.
        apply_network_policies(cluster, desired, observed, context).await?;
        check_property_types(&new_properties, desired, source, observed, context).await?;
    }

    check_workload(cluster, desired, observed, context).await?;
    Ok(candidate)
}

/// Reads the object stores of tiered storage and backups.
async fn resolve_stores(
    cluster: &KafkaCluster,
    mut desired: ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<ResolvedSpec, Interruption> {
    let is_new_store = resolve::object_store::resolve(&mut desired, cluster, observed, context).await??;
    let is_new_backup =
        Box::pin(resolve::backup::resolve(&mut desired, cluster, observed, context)).await??;
    Ok(ResolvedSpec { spec: Box::new(cluster.spec.clone()), desired, is_new_store, is_new_backup })
}

/// Checks new properties against the types that a running broker reports.
async fn check_property_types(
    properties: &BTreeSet<NewProperty>,
    desired: &ValidatedCluster,
    source: SpecSource,
    observed: &Observed,
    context: &Context,
) -> Result<(), Interruption> {
    match check::configuration::fetch_property_types(desired, observed, &context.kafka).await {
        Ok(types) => Ok(check::configuration::validate_types(properties, &types)?),
        // The last valid spec has passed this check before, and applying it may make the broker reachable
        // again.
        Err(_) if source == SpecSource::LastValid => Ok(()),
        Err(error) => Err(Interruption::Unchecked(error)),
    }
}

/// Checks that the pods would start, and adds the warnings to `desired`. It changes no resource.
async fn check_workload(
    cluster: &KafkaCluster,
    desired: &mut ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), Interruption> {
    let addresses = Addresses::of(&observed.services, observed.kube_nodes.clone());
    let workload = build::workload(desired, observed, &addresses);
    let missing = check::references::check(desired, &workload, observed, context.writer.client()).await??;
    check::pod_fields::validate(desired, &workload, observed, &context.writer).await??;

    desired.warnings.extend(volumes::expansion::warnings(cluster, observed));
    desired.warnings.extend(volumes::unused::warning(cluster, observed));
    let address_warnings = addresses.warnings(desired, observed);
    desired.warnings.extend(address_warnings);
    desired.warnings.extend(build::service::warnings(desired));
    desired.warnings.extend(missing);
    Ok(())
}

/// Applies the NetworkPolicies that let the operator reach the brokers.
async fn apply_network_policies(
    cluster: &KafkaCluster,
    desired: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), Interruption> {
    // Prefer the last valid spec. The new one may still be rejected, and the policies would then flap.
    let validate = |last| spec::validate(&last, observed, &context.default_image, ids::random).ok();
    let last = spec_record::read(cluster, observed, context).await?;
    let mut last = last.filter(|last| check_policy(last, context).is_ok()).and_then(validate);
    if let Some(last) = &mut last {
        Box::pin(spec_record::resolve_listeners(last, cluster, observed, context)).await?;
    }

    act::apply::network_policies(last.as_ref().unwrap_or(desired), observed, context).await?;
    Ok(())
}

/// Writes changed object store and backup settings to the status, before any node gets them.
async fn record_stores(
    cluster: &KafkaCluster,
    candidate: &ResolvedSpec,
    context: &Context,
) -> Result<(), Interruption> {
    if candidate.is_new_store {
        act::object_store::record(&candidate.desired, cluster, context).await?;
    }
    if candidate.is_new_backup {
        Box::pin(act::backup::record(&candidate.desired, cluster, context)).await?;
    }
    Ok(())
}

#[cfg(test)]
mod tests;
