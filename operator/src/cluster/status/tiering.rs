//! `status.tieredStorage`, and the conditions `StoreReachable` and `StoreFenced`.

use super::{Findings, reporting};
use crate::{
    clock,
    cluster::spec::{configuration, tiering::ENABLE},
    context::{Context, readings::StoreHealth, report},
    metadata,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, runtime::events::EventType};
use ottla_api::{
    cluster::TieredStorageStatus,
    conditions::{self, ConditionType},
};
use ottla_quorum::MetadataImage;

/// `None` without tiered storage.
pub fn status(found: &Findings<'_>, context: &Context) -> Option<TieredStorageStatus> {
    let location = found.cluster.store.as_ref()?.location(found.cluster.cluster_id);
    let previous = || found.resource.status.as_ref()?.tiered_storage.as_ref()?.usage;
    Some(TieredStorageStatus {
        location,
        usage: health(found, context).and_then(|health| health.usage).or_else(previous),
    })
}

/// The conditions that brokers have reported on. The others keep their last value.
pub async fn conditions(found: &Findings<'_>, context: &Context) -> Vec<Condition> {
    let Some(health) = health(found, context) else { return Vec::new() };
    let mut all = vec![
        reporting::about(found.resource, ConditionType::StoreReachable, health.unreachable, context).await,
    ];

    let fenced = health.fenced.map(|message| ("PrefixNotOwned", message));
    if let Some((reason, message)) = &fenced {
        report::event(context, &found.resource.object_ref(&()), EventType::Warning, reason, message.clone())
            .await;
    }

    if health.is_owner_known {
        let type_ = ConditionType::StoreFenced;
        let generation = found.resource.metadata.generation;
        all.push(conditions::about(
            type_,
            fenced.is_some(),
            fenced,
            found.conditions(),
            generation,
            clock::now(),
        ));
    }

    all
}

/// A topic can still become tiered during the rolling restart that removes the store.
pub fn missing_store_warning(found: &Findings<'_>, image: Option<&MetadataImage>) -> Option<String> {
    let cluster = found.cluster;
    let topic = metadata::tiered_topics(image.filter(|_| cluster.store.is_none())?).next()?;
    cluster.brokers().all(|node| !configuration::all(cluster, node).contains_key(ENABLE)).then(|| {
        format!(
            "spec.tieredStorage: topic {topic} is tiered, but the cluster has no object store; set this field"
        )
    })
}

/// A problem that a broker reports although the store works, such as a follower that frees no disk.
pub fn broker_warning(found: &Findings<'_>, context: &Context) -> Option<String> {
    Some(format!("spec.tieredStorage: {}", health(found, context)?.warning?))
}

fn health(found: &Findings<'_>, context: &Context) -> Option<StoreHealth> {
    found.cluster.store.as_ref()?;
    context.clusters.reading(&found.cluster.key(), |reading| reading.store_health.clone())?
}
