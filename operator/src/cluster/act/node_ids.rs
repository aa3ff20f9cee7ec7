//! Selects the nodes to reconcile. Skips a node ID if a `KafkaUser` already has a Secret with that node's
//! Secret name, and adds back removed brokers whose replicas are still needed ([`spec::stranded`]).

use crate::{
    cluster::{
        build::pinned,
        observe::Observed,
        spec::{self, Invalid, Node, ValidatedCluster},
    },
    context::{Context, report},
    ids,
};
use k8s_openapi::api::core::v1::Secret;
use kube::{Api, Resource, ResourceExt, runtime::events::EventType};
use ottla_api::{KafkaCluster, names, reasons::events::NODE_ID_SKIPPED};

/// Validates the spec, and chooses the node IDs. The PVCs then record the choice.
///
/// # Errors
/// The outer error is a failed API request. The inner error means that the spec is invalid.
pub async fn validate(
    resource: &KafkaCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Result<ValidatedCluster, Invalid>, kube::Error> {
    let mut resource = resource.clone();
    loop {
        let result = spec::validate(&resource, observed, &context.default_image, ids::random);
        let Ok(cluster) = &result else { return Ok(result) };
        let Some(node) = find_secret_conflict(cluster, observed, context).await? else {
            return Ok(with_stranded(resource, cluster, observed, context).map_or(result, Ok));
        };

        let secret = names::node_secret(&node.name);
        let note = format!(
            "node ID {} is not used, because its Secret {secret} belongs to a KafkaUser; the new \
             node gets another ID, and no action is needed",
            node.id
        );
        report::event(context, &resource.object_ref(&()), EventType::Normal, NODE_ID_SKIPPED, note).await;

        let pools = resource.spec.node_pools.iter_mut().filter(|pool| pool.name == node.pool);
        pools.for_each(|pool| pool.leaving.push(node.id.0));
    }
}

fn with_stranded(
    mut resource: KafkaCluster,
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Option<ValidatedCluster> {
    let image = context.metadata.image(&cluster.key()).filter(|_| !resource.is_hibernated())?;
    let desired_ids: Vec<_> = cluster.nodes.iter().map(|node| node.id).collect();
    let nodes = spec::stranded::include(&mut resource, &desired_ids, observed, &image);
    if nodes.is_empty() {
        return None;
    }

    tracing::info!(
        cluster = cluster.name,
        ?nodes,
        "starting brokers that the spec no longer has, to move their replicas"
    );
    let enlarged = spec::validate(&resource, observed, &context.default_image, ids::random).ok()?;
    Some(ValidatedCluster { nodes: enlarged.nodes, readded_brokers: nodes, ..cluster.clone() })
}

async fn find_secret_conflict<'a>(
    cluster: &'a ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Option<&'a Node>, kube::Error> {
    let api: Api<Secret> = Api::namespaced(context.writer.client().clone(), &cluster.namespace);
    let previous_ids = &cluster.reassignment.previous_node_ids;
    // A cluster that is recreated on retained PVCs has no status yet, and must keep all its node IDs.
    let is_restored = previous_ids.is_empty() && !observed.pvcs.is_empty();
    let is_new = |node: &Node| {
        !is_restored
            && !previous_ids.contains(&node.id.0)
            && pinned::deployed_set(&node.name, observed).is_none()
    };

    for node in &cluster.nodes {
        if is_new(node)
            && let Some(secret) = api.get_metadata_opt(&names::node_secret(&node.name)).await?
            && secret.labels().contains_key("ottla.dev/user-of")
        {
            return Ok(Some(node));
        }
    }
    Ok(None)
}
