//! Reconciles a cluster when one of its `KafkaObjectStore`s, restore drills or TLSRoutes changes.
//!
//! Each watch starts only once a cluster needs it. Until then the operator needs neither the CRD nor the
//! permission, which an upgrade may not have installed.

use crate::{cluster::observe::api, context::Context, triggers::ClusterKey};
use futures::StreamExt;
use k8s_openapi::api::batch::v1::Job;
use kube::{
    Resource, ResourceExt,
    core::{NamespaceResourceScope, PartialObjectMeta},
    runtime::{WatchStreamExt, watcher},
};
use ottla_api::{KafkaClusterSpec, KafkaObjectStore, cluster::ListenerType, names, tls_route::TlsRoute};
use std::{fmt::Debug, sync::Arc, time::Duration};
use tokio_util::sync::CancellationToken;

const POLL_INTERVAL: Duration = Duration::from_secs(5);

/// Watches the namespace `scope` (`None` for all namespaces) until `stop`.
pub async fn run(context: Arc<Context>, scope: Option<&str>, stop: CancellationToken) {
    let drills = watch_children::<Job>(&context, scope, names::DRILL_OF, |spec| spec.backup.is_some());
    let has_gateway = |spec: &KafkaClusterSpec| {
        spec.listeners.iter().any(|listener| listener.type_ == ListenerType::Gateway)
    };
    let routes = watch_children::<TlsRoute>(&context, scope, names::CLUSTER, has_gateway);
    stop.run_until_cancelled(futures::future::join3(watch(&context, scope), drills, routes)).await;
}

/// Watches the objects whose `label` names their cluster. Starts once `is_needed` is true for any cluster's
/// spec.
async fn watch_children<K>(
    context: &Context,
    scope: Option<&str>,
    label: &str,
    is_needed: fn(&KafkaClusterSpec) -> bool,
) where
    K: Resource<DynamicType = (), Scope = NamespaceResourceScope> + Clone + Debug + Send + 'static,
{
    while !context
        .cluster_cache
        .all()
        .iter()
        .any(|guarded| guarded.0.as_ref().is_ok_and(|cluster| is_needed(&cluster.spec)))
    {
        tokio::time::sleep(POLL_INTERVAL).await;
    }

    let api = api::<PartialObjectMeta<K>>(context.writer.client(), scope);
    let labeled = watcher::Config::default().labels(label);
    let mut children = watcher(api, labeled).default_backoff().touched_objects().boxed();
    while let Some(child) = children.next().await {
        match child.map(|object| object.namespace().zip(object.labels().get(label).cloned())) {
            Ok(Some((namespace, name))) => {
                context.metadata.trigger_reconcile(&ClusterKey { namespace, name });
            }
            Ok(None) => {}
            Err(error) => {
                tracing::warn!(kind = %K::kind(&()), %error, "watch of Kubernetes resources failed; will retry");
            }
        }
    }
}

async fn watch(context: &Context, scope: Option<&str>) {
    while references(context, scope).is_empty() {
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    let api = api::<PartialObjectMeta<KafkaObjectStore>>(context.writer.client(), scope);
    let mut stores = watcher(api, watcher::Config::default()).default_backoff().touched_objects().boxed();
    while let Some(store) = stores.next().await {
        match store {
            Ok(store) => references(context, store.namespace().as_deref())
                .iter()
                .filter(|(_, name)| *name == store.name_any())
                .for_each(|(cluster, _)| context.metadata.trigger_reconcile(cluster)),
            Err(error) => tracing::warn!(%error, "watch of KafkaObjectStores failed; will retry"),
        }
    }
}

/// The clusters in `scope` that refer to a store, each with the store's name.
fn references(context: &Context, scope: Option<&str>) -> Vec<(ClusterKey, String)> {
    let all = context.cluster_cache.all();
    let clusters = all.iter().filter_map(|guarded| guarded.0.as_ref().ok());
    clusters
        .flat_map(|cluster| {
            let spec = &cluster.spec;
            let stores = [
                spec.tiered_storage.as_ref().map(|tiering| &tiering.store),
                spec.backup.as_ref().map(|backup| &backup.store),
                spec.restore.as_ref().map(|restore| &restore.store),
            ];
            stores.into_iter().flatten().map(move |name| (ClusterKey::of(cluster), name.clone()))
        })
        .filter(|(cluster, _)| scope.is_none_or(|namespace| namespace == cluster.namespace))
        .collect()
}
