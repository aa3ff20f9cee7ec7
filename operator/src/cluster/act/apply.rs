//! Applies a cluster's Kubernetes objects: the pods' dependencies, then the nodes, then the PDBs.

use super::certificates::{self, Certificates};
use crate::{
    cluster::{
        build::{self, Workload, address::Addresses},
        observe::{Observed, last_served},
        plan::restart,
        spec::ValidatedCluster,
    },
    context::Context,
    write::WriteError,
};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::ResourceExt;
use ottla_api::{
    KafkaCluster,
    cluster::{KafkaClusterStatus, Mode},
    ids::NodeId,
    names,
};
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The objects that are applied before the pods.
pub struct AppliedPrerequisites {
    /// The Services, as returned by the API server.
    pub services: Vec<Service>,
    /// The NetworkPolicies, as returned by the API server.
    pub policies: Vec<NetworkPolicy>,
    /// The addresses that Kubernetes assigned to the Services.
    pub addresses: Addresses,
    /// The certificates of the nodes and the operator.
    pub certificates: Certificates,
}

/// Applies the pods' dependencies: PVCs, Services, routes, NetworkPolicies and certificates.
///
/// # Errors
/// The first write that fails.
pub async fn prerequisites(
    cluster: &ValidatedCluster,
    observed: &Observed,
    status: Option<&KafkaClusterStatus>,
    context: &Context,
) -> Result<AppliedPrerequisites, WriteError> {
    let security = status.and_then(|status| status.security.as_ref());
    let namespace = cluster.namespace.as_str();
    let build::Prerequisites { pvcs, services } = build::prerequisites(cluster, observed);

    // Run all three to completion, so that the reported error is deterministic if several fail.
    let (pvcs, services, policies) = futures::join!(
        apply_pvcs(namespace, &pvcs, observed, context),
        context.writer.apply(namespace, &services, &observed.services),
        network_policies(cluster, observed, context),
    );
    let services = pvcs.and(services)?;
    let policies = policies?;

    // Certificates are issued for the addresses that the Services have so far.
    let mut addresses = Addresses::of(&services, observed.kube_nodes.clone());
    addresses.routes = Box::pin(super::routes::reconcile(cluster, observed, status, context)).await?;
    let mut certificates = certificates::reconcile(cluster, observed, &addresses, security, context).await?;
    certificates.warnings.extend(super::inherited::reconcile(cluster, observed, &addresses, context).await?);
    Ok(AppliedPrerequisites { services, policies, addresses, certificates })
}

/// Applies and returns the NetworkPolicies. The previous policies may have blocked the operator's access to
/// the nodes.
///
/// # Errors
/// The first write that fails.
pub async fn network_policies(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Vec<NetworkPolicy>, WriteError> {
    let policies = build::network_policy::build(cluster, context.namespace.as_deref());
    context.writer.apply(&cluster.namespace, &policies, &observed.network_policies).await
}

/// Applies the PVCs. A PVC that has changed since it was observed is left to the next reconciliation, because
/// applying it now could revert an expansion.
async fn apply_pvcs(
    namespace: &str,
    claims: &[PersistentVolumeClaim],
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let apply = async |claim: &PersistentVolumeClaim| {
        let mut claim = claim.clone();
        let existing = observed.pvcs.iter().find(|c| c.name_any() == claim.name_any());
        claim.metadata.resource_version = existing.and_then(ResourceExt::resource_version);

        match context.writer.apply(namespace, &[claim], &observed.pvcs).await {
            Err(error) if error.is_conflict() => {
                tracing::debug!(%error, "PVC changed concurrently; applying it in the next reconciliation");
            }
            result => drop(result?),
        }
        Ok(())
    };

    futures::future::try_join_all(claims.iter().map(apply)).await.map(drop)
}

/// Writes the ConfigMaps and StatefulSets of the nodes that the plan selects, and recreates missing ones. For
/// all other nodes, records the configuration with which they were last ready.
///
/// # Errors
/// The first write that fails.
pub async fn nodes(
    cluster: &ValidatedCluster,
    observed: &Observed,
    workload: &Workload,
    plan: &restart::RestartPlan,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let config_maps = workload.config_maps(&plan.nodes_to_apply, &plan.repair, observed);
    writer.apply(namespace, &config_maps, &observed.config_maps).await?;

    let (nodes_to_apply, others): (Vec<_>, Vec<_>) =
        workload.nodes.iter().partition(|n| plan.nodes_to_apply.contains(&n.id));
    let nodes_to_apply = nodes_to_apply.into_iter().map(|node| (node.stateful_set.clone(), node.raw_json()));
    let sets_with_json: Vec<_> =
        nodes_to_apply.chain(workload.repaired_sets(cluster, &plan.repair, observed)).collect();
    let sets: Vec<_> = sets_with_json.iter().map(|(set, _)| set.clone()).collect();
    let request_body = |set: &StatefulSet| {
        sets_with_json.iter().find(|(candidate, _)| candidate.name_any() == set.name_any())?.1.clone()
    };
    writer.apply_as(namespace, &sets, &observed.stateful_sets, request_body).await?;

    for node in others.into_iter().filter(|n| !plan.repair.contains_key(&n.id)) {
        let name = node.stateful_set.name_any();
        let annotations = node.stateful_set.annotations();
        let existing = observed.stateful_sets.iter().find(|set| set.name_any() == name);
        let is_outdated = |set: &StatefulSet| {
            set.annotations().get(names::LAST_READY_TEMPLATE) != annotations.get(names::LAST_READY_TEMPLATE)
        };
        if annotations.contains_key(names::LAST_READY_TEMPLATE) && existing.is_some_and(is_outdated) {
            let patch = [names::LAST_READY_TEMPLATE, names::LAST_READY_REVISION]
                .map(|key| (key, annotations.get(key)));
            let patch = json!({"metadata": {"annotations": BTreeMap::from(patch)}});
            writer.patch::<StatefulSet>(namespace, &name, &patch).await?;
        }
    }
    Ok(())
}

/// Applies the PDBs, which allow the eviction of the `evictable` nodes only.
///
/// # Errors
/// The first write that fails.
pub async fn pdbs(
    cluster: &ValidatedCluster,
    observed: &Observed,
    evictable: &BTreeSet<NodeId>,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let budgets = build::pdb::build(cluster, observed, evictable);
    writer.apply(namespace, &budgets, &observed.pdbs).await?;

    // Prune immediately, because a pod that matches two PDBs cannot be evicted at all.
    let desired_names: Vec<_> = budgets.iter().map(ResourceExt::name_any).collect();
    writer.prune(namespace, &cluster.owner.uid, &observed.pdbs, &desired_names).await
}

/// Makes all PDBs block evictions, for use while no plan can be computed.
///
/// # Errors
/// The first write that fails.
pub async fn block_evictions(
    namespace: &str,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let has_several_nodes = observed.stateful_sets.len() > 1;
    let is_node_pdb = |budget: &&PodDisruptionBudget| budget.labels().contains_key(names::NODE);
    for budget in observed
        .pdbs
        .iter()
        .filter(is_node_pdb)
        .filter(|pdb| has_several_nodes && build::pdb::allows_eviction(pdb))
    {
        let patch = json!({"spec": {"minAvailable": 1}});
        context.writer.patch::<PodDisruptionBudget>(namespace, &budget.name_any(), &patch).await?;
    }
    Ok(())
}

/// Recreates a deleted StatefulSet or ConfigMap as it was, for use while no plan can be computed. Skips nodes
/// that are being removed.
///
/// # Errors
/// The first write that fails.
pub async fn recreate_deleted_objects(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    if cluster.spec.mode == Mode::Paused {
        return Ok(());
    }

    let namespace = cluster.namespace().unwrap_or_default();
    let owner = cluster.uid().unwrap_or_default();
    let desired_ids = cluster.status.as_ref().map(|status| status.node_ids.as_slice()).unwrap_or_default();
    let nodes = cluster.status.as_ref().map(|status| status.nodes.as_slice()).unwrap_or_default();
    // By name, not by label: any ConfigMap can have a node's labels.
    let is_desired =
        |name: String| nodes.iter().any(|node| node.name == name && desired_ids.contains(&node.id));

    let mut maps = last_served::deleted_config_maps(&owner, &observed.stateful_sets, &observed.config_maps);
    maps.retain(|map| is_desired(map.name_any()));
    context.writer.apply(&namespace, &maps, &observed.config_maps).await?;

    let mut sets = observed.deleted_stateful_sets.clone();
    sets.retain(|set| is_desired(set.name_any()));
    context.writer.apply(&namespace, &sets, &observed.stateful_sets).await.map(drop)
}
