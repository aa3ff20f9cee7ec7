//! Watches the metadata of the objects that can be in a cluster's definition.

use super::read;
use crate::{context::Context, triggers::ClusterKey};
use futures::{StreamExt, future::join_all};
use k8s_openapi::api::core::v1::{ConfigMap, Secret};
use kube::{
    Api, ResourceExt,
    api::{ApiResource, DynamicObject},
    core::PartialObjectMeta,
    runtime::{
        WatchStreamExt,
        watcher::{self, Event, watcher},
    },
};
use ottla_api::names;
use ottla_definition::object::{CONNECT, CONNECTOR};
use serde_json::json;
use std::{
    collections::HashMap,
    sync::atomic::{AtomicBool, Ordering},
};

type Metadata = PartialObjectMeta<DynamicObject>;

/// Sets `has_changed` after each change. It never returns.
pub async fn watch(key: &ClusterKey, context: &Context, has_changed: &AtomicBool) {
    let all = watcher::Config::default().page_size(read::PAGE_SIZE);
    let tenant_users = all.clone().fields(&format!("metadata.name={}", names::tenant_user_record(&key.name)));

    let mut watches =
        Vec::from_iter(read::resource_kinds(context).into_iter().map(|kind| (kind, all.clone())));
    watches.push((ApiResource::erase::<Secret>(&()), all));
    watches.push((ApiResource::erase::<ConfigMap>(&()), tenant_users));
    join_all(watches.into_iter().map(async |(kind, config)| {
        let api = Api::namespaced_with(context.writer.client().clone(), &key.namespace, &kind);
        watch_kind(api, &kind.kind, config, has_changed).await;
    }))
    .await;
}

async fn watch_kind(api: Api<Metadata>, kind: &str, config: watcher::Config, has_changed: &AtomicBool) {
    // The status of these kinds changes all the time, for example with a connector's lag.
    let ignores_status = [CONNECT, CONNECTOR].contains(&kind);
    let mut versions = HashMap::new();

    let mut events = watcher(api, config).default_backoff().boxed();
    while let Some(event) = events.next().await {
        let is_change = match event {
            Ok(Event::Apply(object)) if ignores_status => {
                let version = json!([object.metadata.generation, object.labels(), object.annotations()]);
                let version = crate::digest::digest(&version);
                versions.insert(object.name_any(), version.clone()) != Some(version)
            }
            Ok(Event::Delete(object)) => {
                versions.remove(&object.name_any());
                true
            }
            Ok(Event::Apply(_) | Event::InitDone) => true,
            Ok(Event::Init | Event::InitApply(_)) => false,
            Err(error) => {
                tracing::debug!(kind, %error, "watch for the backup's definition failed; will retry");
                false
            }
        };
        has_changed.fetch_or(is_change, Ordering::Relaxed);
    }
}
