//! Writes the objects of a cluster: what pods depend on, then the nodes, then who may be evicted.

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

/// What was applied before the pods.
pub struct Foundation {
    /// As the API server has them.
    pub services: Vec<Service>,
    /// The same.
    pub policies: Vec<NetworkPolicy>,
    /// What Kubernetes assigned to the Services.
    pub addresses: Addresses,
    /// Those of nodes and operator.
    pub certificates: Certificates,
}

/// Applies what pods depend on: claims, Services, routes, NetworkPolicies and certificates.
///
/// # Errors
/// The first write that fails.
pub async fn foundation(
    cluster: &ValidatedCluster,
    observed: &Observed,
    status: Option<&KafkaClusterStatus>,
    context: &Context,
) -> Result<Foundation, WriteError> {
    let security = status.and_then(|it| it.security.as_ref());
    let namespace = cluster.namespace.as_str();
    let build::Foundation { claims, services } = build::foundation(cluster, observed);
    // To the end, whatever becomes of the others, so that of several errors it is always the same that is
    // told.
    let (claims, services, policies) = futures::join!(
        apply_claims(namespace, &claims, observed, context),
        context.writer.apply(namespace, &services, &observed.services),
        network_policies(cluster, observed, context),
    );
    let services = claims.and(services)?;
    let policies = policies?;
    // For the addresses that the Services have by now.
    let mut addresses = Addresses::of(&services, observed.kube_nodes.clone());
    addresses.routes = Box::pin(super::routes::carry_out(cluster, observed, status, context)).await?;
    let mut certificates = certificates::carry_out(cluster, observed, &addresses, security, context).await?;
    certificates.warnings.extend(super::inherited::carry_out(cluster, observed, &addresses, context).await?);
    Ok(Foundation { services, policies, addresses, certificates })
}

/// Applies the NetworkPolicies, and returns them. Those that there were may have kept the operator from the
/// nodes.
///
/// # Errors
/// The first write that fails.
pub async fn network_policies(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Vec<NetworkPolicy>, WriteError> {
    let policies = build::network_policy::build(cluster, context.namespace.as_deref());
    context.writer.apply(&cluster.namespace, &policies, &observed.policies).await
}

/// Applies claims. One that has changed since it was looked at is left to the next pass: this one would undo
/// its growth.
async fn apply_claims(
    namespace: &str,
    claims: &[PersistentVolumeClaim],
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let apply = async |claim: &PersistentVolumeClaim| {
        let mut claim = claim.clone();
        let present = observed.claims.iter().find(|c| c.name_any() == claim.name_any());
        claim.metadata.resource_version = present.and_then(ResourceExt::resource_version);
        match context.writer.apply(namespace, &[claim], &observed.claims).await {
            Err(error) if error.is_conflict() => {
                tracing::debug!(%error, "PVC changed concurrently; applying it in the next reconciliation");
            }
            result => drop(result?),
        }
        Ok(())
    };
    futures::future::try_join_all(claims.iter().map(apply)).await.map(drop)
}

/// Writes the ConfigMaps and StatefulSets of nodes whose turn has come, and of nodes that have lost theirs.
/// Of all others it notes what they last served with.
///
/// # Errors
/// The first write that fails.
pub async fn nodes(
    cluster: &ValidatedCluster,
    observed: &Observed,
    workload: &Workload,
    plan: &restart::Plan,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let config_maps = workload.config_maps(&plan.write, &plan.mend, observed);
    writer.apply(namespace, &config_maps, &observed.config_maps).await?;
    let (chosen, others): (Vec<_>, Vec<_>) = workload.nodes.iter().partition(|n| plan.write.contains(&n.id));
    let chosen = chosen.into_iter().map(|node| (node.stateful_set.clone(), node.sent()));
    let written: Vec<_> = chosen.chain(workload.mended_sets(cluster, &plan.mend, observed)).collect();
    let sets: Vec<_> = written.iter().map(|(set, _)| set.clone()).collect();
    let sent = |set: &StatefulSet| written.iter().find(|(it, _)| it.name_any() == set.name_any())?.1.clone();
    writer.apply_as(namespace, &sets, &observed.stateful_sets, sent).await?;
    for node in others.into_iter().filter(|n| !plan.mend.contains_key(&n.id)) {
        let name = node.stateful_set.name_any();
        let news = node.stateful_set.annotations();
        let present = observed.stateful_sets.iter().find(|set| set.name_any() == name);
        let is_news = |set: &StatefulSet| set.annotations().get(names::SERVED) != news.get(names::SERVED);
        if news.contains_key(names::SERVED) && present.is_some_and(is_news) {
            let noted = [names::SERVED, names::FORMER].map(|key| (key, news.get(key)));
            let noted = json!({"metadata": {"annotations": BTreeMap::from(noted)}});
            writer.amend::<StatefulSet>(namespace, &name, &noted).await?;
        }
    }
    Ok(())
}

/// Says which nodes may be evicted from their machines.
///
/// # Errors
/// The first write that fails.
pub async fn budgets(
    cluster: &ValidatedCluster,
    observed: &Observed,
    evictable: &BTreeSet<NodeId>,
    context: &Context,
) -> Result<(), WriteError> {
    let writer = &context.writer;
    let namespace = cluster.namespace.as_str();
    let budgets = build::pdb::build(cluster, observed, evictable);
    writer.apply(namespace, &budgets, &observed.budgets).await?;
    // At once: a pod with two budgets cannot be evicted at all.
    let wanted: Vec<_> = budgets.iter().map(ResourceExt::name_any).collect();
    writer.prune(namespace, &cluster.owner.uid, &observed.budgets, &wanted).await
}

/// Closes all disruption budgets, so that no node leaves its machine while nothing can be planned.
///
/// # Errors
/// The first write that fails.
pub async fn close_budgets(
    namespace: &str,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    let is_missed = observed.stateful_sets.len() > 1;
    let of_node = |budget: &&PodDisruptionBudget| budget.labels().contains_key(names::NODE);
    for budget in observed.budgets.iter().filter(of_node).filter(|it| is_missed && build::pdb::is_open(it)) {
        let closed = json!({"spec": {"minAvailable": 1}});
        context.writer.amend::<PodDisruptionBudget>(namespace, &budget.name_any(), &closed).await?;
    }
    Ok(())
}

/// Makes a lost StatefulSet or ConfigMap again as it was, while nothing can be planned. Nodes that leave get
/// nothing back.
///
/// # Errors
/// The first write that fails.
pub async fn restore_lost(
    cluster: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<(), WriteError> {
    if cluster.spec.mode == Mode::Paused {
        return Ok(());
    }
    let namespace = cluster.namespace().unwrap_or_default();
    let owner = cluster.uid().unwrap_or_default();
    let asked = cluster.status.as_ref().map(|status| status.node_ids.as_slice()).unwrap_or_default();
    let nodes = cluster.status.as_ref().map(|status| status.nodes.as_slice()).unwrap_or_default();
    // By name, not by label: any ConfigMap can have a node's labels.
    let is_asked = |name: String| nodes.iter().any(|node| node.name == name && asked.contains(&node.id));
    let mut maps = last_served::lost_maps(&owner, &observed.stateful_sets, &observed.config_maps);
    maps.retain(|map| is_asked(map.name_any()));
    context.writer.apply(&namespace, &maps, &observed.config_maps).await?;
    let mut sets = observed.lost_sets.clone();
    sets.retain(|set| is_asked(set.name_any()));
    context.writer.apply(&namespace, &sets, &observed.stateful_sets).await.map(drop)
}
