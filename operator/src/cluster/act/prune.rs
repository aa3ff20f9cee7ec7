//! Deletes the objects that a cluster no longer needs.

use super::{apply::AppliedPrerequisites, certificates};
use crate::{
    cluster::{
        build,
        observe::{KafkaState, Observed, find_by_name},
        plan::{claims, scale_down},
        spec::ValidatedCluster,
    },
    context::Context,
    write::WriteError,
};
use k8s_openapi::api::core::v1::{ConfigMap, PersistentVolumeClaim, Service};
use kube::{Resource, ResourceExt};
use ottla_api::names::{self, pool_and_id};
use serde_json::json;

/// Deletes the node ports and load balancers of listeners that are no longer external, and updates the source
/// ranges of leaving brokers. This comes before all other writes, because those can fail, or take the
/// security off such a listener.
///
/// # Errors
/// The first write that fails.
pub async fn close_listeners(
    cluster: &ValidatedCluster,
    observed: &Observed,
    rendered_names: &[String],
    context: &Context,
) -> Result<(), WriteError> {
    let exposed = cluster.exposed_listeners();
    let is_closed = |service: &&Service| {
        let type_ = service.spec.as_ref().and_then(|spec| spec.type_.as_deref());
        let listener = exposed.iter().find(|listener| build::service::belongs_to(service, listener));
        matches!(type_, Some("NodePort" | "LoadBalancer"))
            && service.metadata.deletion_timestamp.is_none()
            && listener.is_none_or(|listener| !listener.type_.is_external())
    };

    let closed: Vec<_> = observed.services.iter().filter(is_closed).cloned().collect();
    context.writer.prune(&cluster.namespace, &cluster.owner.uid, &closed, rendered_names).await?;

    for (name, ranges) in build::service::outdated_source_ranges(cluster, observed) {
        let patch = json!({"spec": {"loadBalancerSourceRanges": ranges}});
        context.writer.patch_if_exists::<Service>(&cluster.namespace, &name, &patch).await?;
    }
    Ok(())
}

/// StatefulSets are not pruned. Only the scale-down plan removes a node, never its mere absence from the
/// spec.
async fn services_and_config(
    cluster: &ValidatedCluster,
    observed: &Observed,
    services: &[Service],
    scale_down: &scale_down::ScaleDownPlan,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let owner = cluster.owner.uid.as_str();

    let mut names_to_keep: Vec<_> = services.iter().map(ResourceExt::name_any).collect();
    names_to_keep.extend(names_still_in_use(&observed.services, scale_down));
    for service in observed.services.iter().filter(|service| !names_to_keep.contains(&service.name_any())) {
        // A node that was never created has a certificate, but no ConfigMap.
        let (name, Some((pool, id))) = (service.name_any(), pool_and_id(service)) else { continue };
        if name == names::node(&cluster.name, &pool, id)
            && find_by_name(&observed.config_maps, &name).is_none()
        {
            certificates::delete_node_secret(cluster, &name, context).await?;
        }
    }
    writer.prune(namespace, owner, &observed.services, &names_to_keep).await?;

    let mut names_to_keep: Vec<_> = cluster.nodes.iter().map(|n| n.name.clone()).collect();
    names_to_keep.extend(names_still_in_use(&observed.config_maps, scale_down));
    for map in observed.config_maps.iter().filter(|map| !names_to_keep.contains(&map.name_any())) {
        let (name, Some((pool, id))) = (map.name_any(), pool_and_id(map)) else { continue };
        certificates::delete_node_secret(cluster, &name, context).await?;
        // A restored ConfigMap has no owner. If it stayed, every reconciliation would remove its node again.
        if map.owner_references().is_empty() && name == names::node(&cluster.name, &pool, id) {
            writer.delete::<ConfigMap>(namespace, &name, map.uid().unwrap_or_default()).await?;
        }
    }
    writer.prune::<ConfigMap>(namespace, owner, &observed.config_maps, &names_to_keep).await
}

/// The names of the objects that belong to nodes whose removal is still in progress.
fn names_still_in_use<K: Resource>(objects: &[K], scale_down: &scale_down::ScaleDownPlan) -> Vec<String> {
    let is_in_use =
        |object: &&K| pool_and_id(*object).is_some_and(|(_, id)| scale_down.pending.contains_key(&id));
    objects.iter().filter(is_in_use).map(ResourceExt::name_any).collect()
}

/// Deletes obsolete Services, ConfigMaps, node Secrets, PVCs and NetworkPolicies.
///
/// # Errors
/// The first write that fails.
pub async fn delete_obsolete(
    cluster: &ValidatedCluster,
    observed: &Observed,
    applied: &AppliedPrerequisites,
    scale_down: &scale_down::ScaleDownPlan,
    kafka_state: &KafkaState,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    services_and_config(cluster, observed, &applied.services, scale_down, context).await?;

    for pvc in claims::pvcs_to_delete(cluster, observed, scale_down, kafka_state) {
        let uid = pvc.uid().unwrap_or_default();
        writer.delete::<PersistentVolumeClaim>(namespace, &pvc.name_any(), uid).await?;
    }

    let names_to_keep: Vec<_> = applied.policies.iter().map(ResourceExt::name_any).collect();
    writer.prune(namespace, &cluster.owner.uid, &observed.network_policies, &names_to_keep).await
}
