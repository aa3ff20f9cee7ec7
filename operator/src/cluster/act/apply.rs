//! Applies a cluster's Kubernetes objects: the pods' dependencies, then the nodes, then the PDBs.

use super::{
    added_volumes,
    certificates::{self, Certificates},
    prune,
    refusals::{Dependents, Refusals},
    service_updates,
};
use crate::{
    cluster::{
        build::{self, NodeWorkload, Workload, address::Addresses},
        observe::{Observed, find_by_name, last_served},
        plan::restart,
        spec::{Node, ValidatedCluster},
    },
    context::Context,
    write::{self, WriteError},
};
use futures::future::join_all;
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{PersistentVolumeClaim, Service},
    networking::v1::NetworkPolicy,
    policy::v1::PodDisruptionBudget,
};
use kube::{Resource, ResourceExt};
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
    /// The PVCs that were not refused, as returned by the API server.
    pub pvcs: Vec<PersistentVolumeClaim>,
    /// The Services to keep, as returned by the API server.
    pub services: Vec<Service>,
    /// The NetworkPolicies to keep, as returned by the API server.
    pub policies: Vec<NetworkPolicy>,
    /// The addresses that Kubernetes assigned to the Services.
    pub addresses: Addresses,
    /// The certificates of the nodes and the operator.
    pub certificates: Certificates,
}

/// Applies the pods' dependencies: PVCs, Services, routes, NetworkPolicies and certificates.
///
/// # Errors
/// The first write that fails, unless `refusals` tolerates it.
pub async fn prerequisites(
    cluster: &ValidatedCluster,
    observed: &Observed,
    status: Option<&KafkaClusterStatus>,
    refusals: &mut Refusals,
    context: &Context,
) -> Result<AppliedPrerequisites, WriteError> {
    let security = status.and_then(|status| status.security.as_ref());
    let namespace = cluster.namespace.as_str();
    let build::Prerequisites { mut pvcs, services } = build::prerequisites(cluster, observed);
    let rendered_names: Vec<_> = services.iter().map(ResourceExt::name_any).collect();
    let closed = prune::close_listeners(cluster, observed, &rendered_names, context).await;
    refusals.tolerate(closed, Dependents::None)?;
    let mut services =
        service_updates::prepare(services, cluster, observed, refusals, &context.writer).await?;
    let policies = render_policies(cluster, observed, context);

    // Run all three to completion, so that the reported error is deterministic if several fail.
    let (pvc_results, service_results, policy_results) = futures::join!(
        apply_pvcs(namespace, &mut pvcs, observed, context),
        apply_services(namespace, &mut services, observed, context),
        context.writer.apply_each(namespace, &policies, &observed.network_policies, |_| None),
    );
    let pvcs =
        refusals.tolerate_each(&pvcs, pvc_results, |claim| dependents_of_pvc(claim, cluster, observed))?;
    let mut services = applied_or_existing(&services, service_results, &observed.services, refusals)?;
    // A Service that awaits its replacement must not be pruned.
    for name in &rendered_names {
        if find_by_name(&services, name).is_none() {
            services.extend(find_by_name(&observed.services, name).cloned());
        }
    }
    let policies = applied_or_existing(&policies, policy_results, &observed.network_policies, refusals)?;

    // Certificates are issued for the addresses that the Services have so far.
    let mut addresses = Addresses::of(&services, observed.kube_nodes.clone());
    addresses.routes = Box::pin(super::routes::reconcile(cluster, observed, status, context)).await?;
    let mut certificates =
        certificates::reconcile(cluster, observed, &addresses, security, refusals, context).await?;
    certificates.warnings.extend(super::inherited::reconcile(cluster, observed, &addresses, context).await?);
    Ok(AppliedPrerequisites { pvcs, services, policies, addresses, certificates })
}

fn render_policies(cluster: &ValidatedCluster, observed: &Observed, context: &Context) -> Vec<NetworkPolicy> {
    let trusted = build::network_policy::TrustedNamespaces {
        operator: context.namespace.as_deref(),
        prometheus: &context.prometheus_namespaces,
    };
    build::network_policy::build(cluster, observed, trusted)
}

/// Sorts objects into two batches, of which the second belongs to new nodes. Under a quota, a new node must
/// not take the place of an existing node's lost object, or not even a revert brings that node back.
fn existing_nodes_first<'a, K: Resource>(objects: &'a mut [K], observed: &Observed) -> [&'a [K]; 2] {
    let sets = observed.stateful_sets.iter().chain(&observed.deleted_stateful_sets);
    let existing: BTreeSet<_> = sets.filter_map(names::pool_and_id).collect();
    let is_new = |object: &K| {
        !existing.is_empty() && names::pool_and_id(object).is_some_and(|node| !existing.contains(&node))
    };

    objects.sort_by_key(is_new);
    let first_new = objects.partition_point(|object| !is_new(object));
    objects.split_at(first_new).into()
}

/// The results are in the order that `claims` has afterwards.
async fn apply_pvcs(
    namespace: &str,
    claims: &mut [PersistentVolumeClaim],
    observed: &Observed,
    context: &Context,
) -> Vec<Result<PersistentVolumeClaim, WriteError>> {
    let mut results = Vec::new();
    for batch in existing_nodes_first(claims, observed) {
        results
            .extend(join_all(batch.iter().map(|claim| apply_pvc(namespace, claim, observed, context))).await);
    }
    results
}

/// The results are in the order that `services` has afterwards.
async fn apply_services(
    namespace: &str,
    services: &mut [Service],
    observed: &Observed,
    context: &Context,
) -> Vec<Result<Service, WriteError>> {
    let mut results = Vec::new();
    for batch in existing_nodes_first(services, observed) {
        results.extend(context.writer.apply_each(namespace, batch, &observed.services, |_| None).await);
    }
    results
}

/// An existing node can do without a volume that it does not have yet.
fn dependents_of_pvc(
    claim: &PersistentVolumeClaim,
    cluster: &ValidatedCluster,
    observed: &Observed,
) -> Dependents {
    let name = claim.name_any();
    let is_added = |node: &Node| {
        node.volumes
            .iter()
            .any(|volume| volume.pvc_name == name && added_volumes::is_added(node, volume, observed))
    };
    if cluster.nodes.iter().any(is_added) { Dependents::None } else { Dependents::of(claim) }
}

/// The applied objects. If one was refused, also all `existing` ones, so that none is pruned before its
/// replacement exists.
fn applied_or_existing<K: Resource + Clone>(
    desired: &[K],
    results: Vec<Result<K, WriteError>>,
    existing: &[K],
    refusals: &mut Refusals,
) -> Result<Vec<K>, WriteError> {
    let mut objects = refusals.tolerate_each(desired, results, Dependents::of)?;
    if objects.len() < desired.len() {
        let applied: BTreeSet<_> = objects.iter().map(ResourceExt::name_any).collect();
        objects.extend(existing.iter().filter(|object| !applied.contains(&object.name_any())).cloned());
    }
    Ok(objects)
}

/// Applies the NetworkPolicies ahead of the other objects, because the previous policies may have blocked the
/// operator's access to the nodes. [`prerequisites`] reports a rejection.
///
/// # Errors
/// A write fails for another reason.
pub async fn network_policies(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let policies = render_policies(cluster, observed, context);
    let result = context.writer.apply(&cluster.namespace, &policies, &observed.network_policies).await;
    write::optional(result.map(drop)).map(drop)
}

/// Applies and returns a PVC. One that has changed since it was observed is left to the next reconciliation,
/// because applying it now could revert an expansion.
async fn apply_pvc(
    namespace: &str,
    claim: &PersistentVolumeClaim,
    observed: &Observed,
    context: &Context,
) -> Result<PersistentVolumeClaim, WriteError> {
    let existing = find_by_name(&observed.pvcs, &claim.name_any());
    let mut claim = claim.clone();
    claim.metadata.resource_version = existing.and_then(ResourceExt::resource_version);

    match context.writer.apply(namespace, std::slice::from_ref(&claim), &observed.pvcs).await {
        Err(error) if error.is_conflict() => {
            tracing::debug!(%error, "PVC changed concurrently; applying it in the next reconciliation");
            Ok(existing.cloned().unwrap_or(claim))
        }
        result => Ok(result?.pop().unwrap_or(claim)),
    }
}

/// Writes the ConfigMaps and StatefulSets of the nodes that the plan selects, and recreates missing ones. For
/// all other nodes, records the configuration with which they were last ready.
///
/// # Errors
/// The first write that fails, unless `refusals` tolerates it.
pub async fn nodes(
    cluster: &ValidatedCluster,
    observed: &Observed,
    workload: &Workload,
    plan: &restart::RestartPlan,
    refusals: &mut Refusals,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let mut config_maps = workload.config_maps(&plan.nodes_to_apply, &plan.repair, observed);
    let mut results = Vec::new();
    for batch in existing_nodes_first(&mut config_maps, observed) {
        results.extend(writer.apply_each(namespace, batch, &observed.config_maps, |_| None).await);
    }
    let applied_maps = refusals.tolerate_each(&config_maps, results, Dependents::of)?;
    let is_map_refused = |name: &str| {
        find_by_name(&config_maps, name).is_some() && find_by_name(&applied_maps, name).is_none()
    };

    // A pod template gets written only with the configuration that belongs to it.
    let (nodes_to_apply, others): (Vec<_>, Vec<_>) =
        workload.nodes.iter().partition(|n| plan.nodes_to_apply.contains(&n.id));
    let nodes_to_apply = nodes_to_apply.into_iter().map(|node| (node.stateful_set.clone(), node.raw_json()));
    let mut sets_with_json: Vec<_> =
        nodes_to_apply.chain(workload.repaired_sets(cluster, &plan.repair, observed)).collect();
    sets_with_json.retain(|(set, _)| !is_map_refused(&set.name_any()));
    let mut sets: Vec<_> = sets_with_json.iter().map(|(set, _)| set.clone()).collect();
    let request_body = |set: &StatefulSet| {
        sets_with_json.iter().find(|(candidate, _)| candidate.name_any() == set.name_any())?.1.clone()
    };
    let mut results = Vec::new();
    for batch in existing_nodes_first(&mut sets, observed) {
        results.extend(writer.apply_each(namespace, batch, &observed.stateful_sets, request_body).await);
    }
    refusals.tolerate_each(&sets, results, Dependents::of)?;

    for node in others.into_iter().filter(|n| !plan.repair.contains_key(&n.id)) {
        refusals.tolerate(record_last_ready(namespace, node, observed, context).await, Dependents::None)?;
    }
    Ok(())
}

/// Records on a node's existing StatefulSet the revision with which it was last ready.
async fn record_last_ready(
    namespace: &str,
    node: &NodeWorkload,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let name = node.stateful_set.name_any();
    let annotations = node.stateful_set.annotations();
    let existing = find_by_name(&observed.stateful_sets, &name);
    let is_outdated = |set: &StatefulSet| {
        set.annotations().get(names::LAST_READY_TEMPLATE) != annotations.get(names::LAST_READY_TEMPLATE)
    };
    if annotations.contains_key(names::LAST_READY_TEMPLATE) && existing.is_some_and(is_outdated) {
        let patch =
            [names::LAST_READY_TEMPLATE, names::LAST_READY_REVISION].map(|key| (key, annotations.get(key)));
        let patch = json!({"metadata": {"annotations": BTreeMap::from(patch)}});
        context.writer.patch::<StatefulSet>(namespace, &name, &patch).await?;
    }
    Ok(())
}

/// Applies the PDBs, which allow the eviction of the `evictable` nodes only.
///
/// # Errors
/// The first write that fails, unless `refusals` tolerates it.
pub async fn pdbs(
    cluster: &ValidatedCluster,
    observed: &Observed,
    evictable: &BTreeSet<NodeId>,
    refusals: &mut Refusals,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let budgets = build::pdb::build(cluster, observed, evictable);
    let results = writer.apply_each(namespace, &budgets, &observed.pdbs, |_| None).await;
    if refusals.tolerate_each(&budgets, results, |_| Dependents::None)?.len() < budgets.len() {
        return Ok(());
    }

    // Prune immediately, because a pod that matches two PDBs cannot be evicted at all.
    let desired_names: Vec<_> = budgets.iter().map(ResourceExt::name_any).collect();
    writer.prune(namespace, &cluster.owner.uid, &observed.pdbs, &desired_names).await
}

/// Makes all PDBs block evictions, for use while no plan can be computed.
///
/// # Errors
/// The first write that fails. The other PDBs are still written.
pub async fn block_evictions(
    namespace: &str,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let has_several_nodes = observed.stateful_sets.len() > 1;
    let is_node_pdb = |budget: &&PodDisruptionBudget| budget.labels().contains_key(names::NODE);

    let mut outcome = Ok(());
    for budget in observed
        .pdbs
        .iter()
        .filter(is_node_pdb)
        .filter(|pdb| has_several_nodes && build::pdb::allows_eviction(pdb))
    {
        let patch = json!({"spec": {"minAvailable": 1}});
        let result = context.writer.patch::<PodDisruptionBudget>(namespace, &budget.name_any(), &patch).await;
        outcome = outcome.and(result.map(drop));
    }
    outcome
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
    if cluster.spec.mode == Mode::Hibernated {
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
