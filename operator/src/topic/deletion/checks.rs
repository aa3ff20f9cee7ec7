//! Safety checks before a topic is deleted. They read directly from the API server, because watches can lag.

use super::{
    plan::{self, DeletionContext},
    record::DeletionRecord,
};
use crate::{
    cluster::observe::ignore_forbidden,
    topic::{reconcile::TopicReconciler, resource::WatchedTopic, tenancy},
};
use k8s_openapi::{
    api::core::v1::Namespace, apiextensions_apiserver::pkg::apis::apiextensions::v1::CustomResourceDefinition,
};
use kube::{Api, ResourceExt, api::ListParams, core::PartialObjectMeta};
use ottla_api::{KafkaCluster, KafkaTenant};
use std::collections::{BTreeMap, BTreeSet};

const PAGE_SIZE: u32 = 500;

/// The state of the CRD, the namespaces and the cluster.
pub async fn deletion_context(
    reconciler: &TopicReconciler<'_>,
    tenant_namespace: Option<&str>,
) -> Result<DeletionContext, kube::Error> {
    let TopicReconciler { input, cluster, context, .. } = *reconciler;
    let client = context.writer.client();
    let crds: Api<PartialObjectMeta<CustomResourceDefinition>> = Api::all(client.clone());
    let namespaces: Api<PartialObjectMeta<Namespace>> = Api::all(client.clone());
    let clusters: Api<PartialObjectMeta<KafkaCluster>> =
        Api::namespaced(client.clone(), &input.key.namespace);

    // The outer `None` means forbidden, as in an installation without a ClusterRole.
    let crd = ignore_forbidden(crds.get_opt("kafkatopics.ottla.dev").await)?.map(active_uid);
    let namespace = ignore_forbidden(namespaces.get_opt(&input.key.namespace).await)?.map(active_uid);
    let tenant = match tenant_namespace {
        Some(name) => {
            // Detects that the watch cache still has `KafkaTopic`s from before the namespace was deleted and
            // re-created.
            let is_outdated = |live_namespace: &PartialObjectMeta<Namespace>| {
                let created = live_namespace.creation_timestamp().map_or(i64::MIN, |time| time.0.as_second());
                input
                    .topics
                    .iter()
                    .any(|topic| topic.tenant_namespace() == Some(name) && topic.created < created)
            };
            ignore_forbidden(namespaces.get_opt(name).await)?
                .map(|live_namespace| active_uid(live_namespace.filter(|object| !is_outdated(object))))
        }
        None => None,
    };

    // The watch of clusters may lag behind the watch of topics.
    let current = active_uid(clusters.get_opt(&input.key.name).await?);
    let limit = cluster.spec.topic_deletion.as_ref().and_then(|deletion| deletion.max_unconfirmed);

    Ok(DeletionContext {
        terminating: current != cluster.uid() || namespace == Some(None) || crd == Some(None),
        is_forbidden: crd.is_none() || namespace.is_none() || tenant_namespace.is_some() != tenant.is_some(),
        cluster_uid: cluster.uid(),
        crd_uid: crd.flatten(),
        is_namespace_gone: tenant == Some(None),
        namespace_uid: tenant.flatten(),
        confirmation_token: cluster.annotations().get(plan::CONFIRM_ANNOTATION).cloned(),
        max_unconfirmed: limit.map(|max| usize::try_from(max).unwrap_or_default()),
        ..DeletionContext::default()
    })
}

/// The UID of an object that exists and is not terminating.
fn active_uid<K>(object: Option<PartialObjectMeta<K>>) -> Option<String> {
    object.filter(|object| object.metadata.deletion_timestamp.is_none())?.metadata.uid
}

/// Whether no `KafkaTopic` refers to the `topics` that are to be deleted, and the watch has missed no
/// deletion. A lagging watch can make a mass deletion look small, or miss that the namespace was first
/// removed from its tenant.
pub async fn verify_resources_deleted(
    reconciler: &TopicReconciler<'_>,
    tenant_namespace: Option<&str>,
    record: &DeletionRecord,
    topics: &BTreeSet<&str>,
) -> Result<bool, kube::Error> {
    let cluster = &reconciler.input.key;
    let client = reconciler.context.writer.client();

    let tenants = reconciler.input.grants.iter().flat_map(|grants| grants.tenants());
    let tenants = tenants.filter(|tenant| topics.iter().any(|name| name.starts_with(&tenant.spec.prefix)));
    let tenants: BTreeMap<_, _> = tenants.map(|tenant| (tenant.name_any(), tenant)).collect();
    for (name, namespace) in tenants.keys().filter_map(|name| Some((name, tenant_namespace?))) {
        let api = Api::<KafkaTenant>::namespaced(client.clone(), &cluster.namespace);
        if !api.get_opt(name).await?.is_some_and(|tenant| tenant.includes(namespace)) {
            return Ok(false);
        }
    }

    let cached_names =
        record.topics.keys().map(String::as_str).filter(|name| reconciler.by_topic.contains_key(name));
    let mut unconfirmed_names: BTreeSet<_> =
        cached_names.filter(|name| !record.awaiting_confirmation.contains(*name)).collect();
    let tenant_namespaces = tenants.values().flat_map(|tenant| &tenant.spec.namespaces);
    for namespace in tenant_namespaces.chain([&cluster.namespace]).collect::<BTreeSet<_>>() {
        let Some(names) = list_topic_names(reconciler, namespace, tenant_namespace).await? else {
            return Ok(false);
        };
        if names.iter().any(|name| topics.contains(name.as_str())) {
            return Ok(false);
        }
        for name in &names {
            unconfirmed_names.remove(name.as_str());
        }
    }

    Ok(unconfirmed_names.is_empty())
}

/// The topic names of the `KafkaTopic`s in `namespace`. `None` if one does not parse, or if listing is
/// forbidden in `source`, the namespace whose topics are to be deleted.
async fn list_topic_names(
    reconciler: &TopicReconciler<'_>,
    namespace: &str,
    source: Option<&str>,
) -> Result<Option<Vec<String>>, kube::Error> {
    let cluster = &reconciler.input.key;
    let grants = reconciler.input.grants.as_ref();
    let api: Api<WatchedTopic> = Api::namespaced(reconciler.context.writer.client().clone(), namespace);
    let mut page = ListParams::default().fields(&format!("spec.cluster={}", cluster.name)).limit(PAGE_SIZE);

    let mut names = Vec::new();
    loop {
        let list = match api.list(&page).await {
            // A tenant can name a namespace that the operator does not watch.
            Err(kube::Error::Api(status)) if status.code == 403 && namespace != cluster.namespace => {
                return Ok((source != Some(namespace)).then_some(names));
            }
            list => list?,
        };

        for item in list.items {
            let Ok((key, topic)) = item.into_topic() else { return Ok(None) };
            if key == *cluster && (grants.is_none() || tenancy::is_granted(&topic, grants)) {
                names.push(topic.topic_name().to_owned());
            }
        }

        match list.metadata.continue_.filter(|token| !token.is_empty()) {
            Some(token) => page = page.continue_token(&token),
            None => return Ok(Some(names)),
        }
    }
}
