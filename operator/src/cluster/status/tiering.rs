//! Builds `status.tieredStorage`, and the conditions `StoreReachable` and `StoreFenced`. The latter is true
//! if this cluster does not own its prefix in the bucket.

use super::{StatusInputs, reporting};
use crate::{
    clock,
    cluster::spec::{configuration, tiering::ENABLE},
    context::{Context, report, stats::StoreHealth},
    metadata,
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{Resource, runtime::events::EventType};
use ottla_api::{
    cluster::TieredStorageStatus,
    conditions::{self, ConditionType},
    reasons::cluster::PREFIX_NOT_OWNED,
};
use ottla_quorum::MetadataImage;

/// `None` without tiered storage.
pub fn status(inputs: &StatusInputs<'_>, context: &Context) -> Option<TieredStorageStatus> {
    let location = inputs.cluster.store.as_ref()?.location(inputs.cluster.cluster_id);
    let previous = || inputs.resource.status.as_ref()?.tiered_storage.as_ref()?.usage;
    Some(TieredStorageStatus {
        location,
        usage: health(inputs, context).and_then(|health| health.usage).or_else(previous),
    })
}

/// The conditions that brokers have reported on. The others keep their last value.
pub async fn conditions(inputs: &StatusInputs<'_>, context: &Context) -> Vec<Condition> {
    let Some(health) = health(inputs, context) else { return Vec::new() };
    let mut all = vec![
        reporting::report_condition(
            inputs.resource,
            ConditionType::StoreReachable,
            health.unreachable,
            context,
        )
        .await,
    ];

    let fenced = health.fenced.map(|message| (PREFIX_NOT_OWNED, message));
    if let Some((reason, message)) = &fenced {
        let object = inputs.resource.object_ref(&());
        report::event(context, &object, EventType::Warning, *reason, message.clone()).await;
    }

    if health.is_owner_known {
        let type_ = ConditionType::StoreFenced;
        let generation = inputs.resource.metadata.generation;
        all.push(conditions::build(
            type_,
            fenced.is_some(),
            fenced,
            inputs.conditions(),
            generation,
            clock::now(),
        ));
    }

    all
}

/// A topic can still become tiered during the rolling restart that removes the store.
pub fn missing_store_warning(inputs: &StatusInputs<'_>, image: Option<&MetadataImage>) -> Option<String> {
    let cluster = inputs.cluster;
    let topic = metadata::tiered_topics(image.filter(|_| cluster.store.is_none())?).next()?;
    cluster.brokers().all(|node| !configuration::all_properties(cluster, node).contains_key(ENABLE)).then(|| {
        format!(
            "spec.tieredStorage: topic {topic} is tiered, but the cluster has no object store; set this field"
        )
    })
}

/// A problem that a broker reports although the store works, such as a follower that does not free local disk
/// space.
pub fn broker_warning(inputs: &StatusInputs<'_>, context: &Context) -> Option<String> {
    Some(format!("spec.tieredStorage: {}", health(inputs, context)?.warning?))
}

fn health(inputs: &StatusInputs<'_>, context: &Context) -> Option<StoreHealth> {
    inputs.cluster.store.as_ref()?;
    context.clusters.stats(&inputs.cluster.key(), |stats| stats.store_health.clone())?
}
