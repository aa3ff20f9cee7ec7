//! Watches `KafkaTenant`s, and schedules the reconciliations that depend on them.

use super::reconcile::reconcile;
use crate::{
    batch::{BatchController, BatchLoop},
    cluster::observe::api,
    context::{
        BackoffKey, BackoffKind, Context, RECONCILE_DEADLINE, report,
        tenants::{GuardedTenant, cluster_of},
    },
    triggers::ClusterKey,
};
use futures::{
    FutureExt, StreamExt,
    future::{self, BoxFuture},
};
use kube::{
    ResourceExt,
    core::DeserializeGuard,
    runtime::{
        WatchStreamExt,
        reflector::{self, ObjectRef, Store},
        watcher::{self, Event, watcher},
    },
};
use ottla_api::{
    GuardedCluster, KafkaTenant,
    reasons::tenant::{ACCESS_WITHDRAWN, PREFIX_OVERLAPS},
};
use std::{collections::BTreeSet, sync::Arc, time::Duration};
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

const DEBOUNCE: Duration = Duration::from_millis(200);
/// Tenant usage changes with every new topic, and its status update is not urgent.
const METADATA_DEBOUNCE: Duration = Duration::from_secs(3);

/// Runs until `stop`.
pub async fn run(
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    scopes: Vec<Option<String>>,
    stop: CancellationToken,
) {
    let watched_namespaces = scopes.iter().flatten().cloned().collect();
    let controller = TenantController { context, clusters, watched_namespaces };
    let watches = future::join_all(scopes.iter().map(|scope| controller.watch(scope.as_deref())));
    stop.run_until_cancelled(future::join(watches, controller.schedule())).await;
}

#[derive(Clone)]
struct TenantController {
    context: Arc<Context>,
    clusters: Vec<Store<GuardedCluster>>,
    watched_namespaces: Vec<String>,
}

impl TenantController {
    async fn watch(&self, scope: Option<&str>) {
        let (store, writer) = reflector::store();
        let api = api::<GuardedTenant>(self.context.writer.client(), scope);
        let events = watcher(api, watcher::Config::default().page_size(100)).default_backoff();
        let mut events = events.modify(|tenant| tenant.managed_fields_mut().clear()).reflect(writer).boxed();

        let mut last_error = None;
        while let Some(event) = events.next().await {
            match event {
                Ok(Event::InitDone) => {
                    last_error = None;
                    self.on_list_complete(scope, &store);
                }
                Ok(event) => self.on_tenant_event(event).await,
                Err(error) if last_error.replace(error.to_string()) == Some(error.to_string()) => {}
                Err(watcher::Error::InitialListFailed(kube::Error::Api(status))) if status.code == 404 => {
                    tracing::info!("the KafkaTenant CRD is not installed, so there are no tenants");
                    self.on_list_complete(scope, &store);
                }
                Err(error) => tracing::warn!(%error, "watch of KafkaTenants failed; will retry"),
            }
        }
    }

    fn on_list_complete(&self, scope: Option<&str>, store: &Store<GuardedTenant>) {
        self.context.tenants.set_store(scope, store.clone());
        self.all_keys().into_iter().for_each(|key| self.enqueue_cluster(key));
    }

    async fn on_tenant_event(&self, event: Event<GuardedTenant>) {
        match event {
            // The operator's own status updates do not affect topics or users.
            Event::Apply(DeserializeGuard(Ok(tenant))) if is_reconciled(&tenant) => {
                self.context.tenants.tenant_triggers.schedule(cluster_of(&tenant), METADATA_DEBOUNCE);
            }
            Event::Apply(DeserializeGuard(Ok(tenant))) | Event::Delete(DeserializeGuard(Ok(tenant))) => {
                self.enqueue_cluster(cluster_of(&tenant));
            }
            Event::Apply(DeserializeGuard(Err(invalid)))
            | Event::InitApply(DeserializeGuard(Err(invalid)))
                if self.context.writer.is_leading().is_ok() =>
            {
                if let Err(error) = report::invalid::<KafkaTenant>(&invalid, &self.context).await {
                    let tenant = invalid.metadata.name;
                    tracing::warn!(tenant, %error, "failed to update the status of an invalid KafkaTenant");
                }
            }
            _ => {}
        }
    }

    /// Queues the reconciliation of a cluster's tenants, topics and users.
    fn enqueue_cluster(&self, key: ClusterKey) {
        let Context { triggers, tenants, .. } = &*self.context;
        triggers.schedule(key.clone(), DEBOUNCE);
        tenants.user_triggers.schedule(key.clone(), DEBOUNCE);
        tenants.tenant_triggers.schedule(key, DEBOUNCE);
    }

    async fn schedule(&self) {
        // Wait for the full list, so that a missing cluster is not mistaken for a deleted one.
        future::join_all(self.clusters.iter().map(Store::wait_until_ready)).await;

        let batches = BatchLoop {
            triggers: self.context.tenants.tenant_triggers.clone(),
            metadata: self.context.metadata.changes(None).boxed(),
            leadership: None,
            // Never canceled: `run` drops the loop without waiting for its reconciliations.
            stop: CancellationToken::new(),
        };
        batches.run(self.clone(), future::ready(())).await;
    }

    async fn run_reconcile(self, key: ClusterKey) {
        let context = &*self.context;
        if context.writer.is_leading().is_err() {
            return;
        }

        let reference = ObjectRef::new(&key.name).within(&key.namespace);
        let cluster = self.clusters.iter().find_map(|store| store.get(&reference));
        let cluster = cluster.and_then(|guarded| context.clusters.parsed_or_last_valid(&guarded));

        let start = Instant::now();
        let backoff_key = BackoffKey::new(BackoffKind::Tenant, &key);
        let result = tokio::time::timeout(
            RECONCILE_DEADLINE,
            reconcile(&key, cluster, &self.watched_namespaces, context),
        );
        let error = result.await.map_or_else(
            |timeout| Some(timeout.to_string()),
            |reconciled| reconciled.err().map(|e| e.to_string()),
        );

        context.metrics.reconciled(
            "KafkaTenant",
            if error.is_some() { "failed" } else { "ok" },
            start.elapsed(),
        );

        match error {
            None => context.backoff.succeeded(&backoff_key),
            Some(error) => {
                let delay = context.backoff.failed(&backoff_key);
                tracing::warn!(
                    cluster = key.name, namespace = key.namespace, error, retry_in = ?delay,
                    "failed to reconcile KafkaTenants; will retry"
                );
                context.tenants.tenant_triggers.schedule(key, delay);
            }
        }
    }
}

impl BatchController for TenantController {
    // The watches run outside the loop, because the topic and user controllers also depend on them.
    type Event = ();
    type Outcome = ();

    const CONCURRENCY: usize = 4;
    const METADATA_DEBOUNCE: Duration = METADATA_DEBOUNCE;

    fn all_keys(&self) -> BTreeSet<ClusterKey> {
        let clusters = self.clusters.iter().flat_map(Store::state).map(|cluster| ClusterKey::of(&*cluster));
        clusters.chain(self.context.tenants.clusters()).collect()
    }

    fn is_ready(&self) -> bool {
        // `schedule` has waited for the clusters.
        true
    }

    fn start(&mut self, key: ClusterKey) -> BoxFuture<'static, ()> {
        self.clone().run_reconcile(key).boxed()
    }
}

fn is_reconciled(tenant: &KafkaTenant) -> bool {
    let observed = tenant.status.as_ref().and_then(|status| status.observed_generation);
    // These conditions are resolved by editing an annotation, which does not change the generation.
    let mut conditions = tenant.status.iter().flat_map(|status| &status.conditions);
    let awaits_annotation = conditions
        .any(|condition| condition.reason == PREFIX_OVERLAPS || condition.reason == ACCESS_WITHDRAWN);
    !awaits_annotation
        && observed == tenant.metadata.generation
        && tenant.metadata.deletion_timestamp.is_none()
}
