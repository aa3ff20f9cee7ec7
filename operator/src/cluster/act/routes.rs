//! Writes and prunes the TLSRoutes of `gateway` listeners. Other clusters need neither the CRD nor the
//! permission.

use crate::{
    cluster::{
        build::{
            routes::{self, RouteStates},
            service::belongs_to,
        },
        observe::{self, Observed, find_by_name},
        spec::ValidatedCluster,
    },
    context::Context,
    write::{self, WriteError},
};
use kube::ResourceExt;
use ottla_api::{
    cluster::{KafkaClusterStatus, ListenerType},
    names,
    reasons::cluster::{GATEWAY_API_MISSING, ROUTE_FORBIDDEN, ROUTE_REJECTED},
    tls_route::{RouteProblem, TlsRoute},
};

/// Applies the routes. If the API server does not allow that, the rest of the cluster is still reconciled.
///
/// # Errors
/// The API server does not respond.
pub async fn reconcile(
    cluster: &ValidatedCluster,
    observed: &Observed,
    status: Option<&KafkaClusterStatus>,
    context: &Context,
) -> Result<RouteStates, WriteError> {
    let mut types: Vec<_> = cluster.exposed_listeners().iter().map(|listener| listener.type_).collect();
    if let Some(status) = status {
        types.extend(status.listeners.iter().map(|listener| listener.type_));
        types.extend(status.old_listeners.iter().map(|listener| listener.type_));
    }
    if !types.contains(&ListenerType::Gateway) {
        return Ok(RouteStates::default());
    }
    let applied = match apply(cluster, observed, context).await {
        Ok(applied) => Ok(applied),
        Err(error) => Err(permanent_problem(&error).ok_or(error)?),
    };
    Ok(RouteStates::of(cluster, observed, applied.as_deref()))
}

async fn apply(
    cluster: &ValidatedCluster,
    observed: &Observed,
    context: &Context,
) -> Result<Vec<TlsRoute>, WriteError> {
    let writer = &context.writer;
    let namespace = &cluster.namespace;
    let existing = observe::list::<TlsRoute>(writer.client(), namespace, &cluster.name).await;
    let existing = existing.map_err(|error| write::failed::<TlsRoute>(&cluster.name, error))?;
    let desired =
        routes::build(cluster, observed, &existing, context.metadata.image(&cluster.key()).as_deref());

    // Apply the `.previous` routes first, so that old hostnames and parents stay routed during the change.
    let (previous, current): (Vec<_>, Vec<_>) =
        desired.into_iter().partition(|route| route.name_any().ends_with(routes::PREVIOUS));
    let mut applied = writer.apply(namespace, &previous, &existing).await?;
    applied.extend(writer.apply(namespace, &current, &existing).await?);

    // A broker that is being removed keeps its routes for as long as their Service and their listener.
    let mut gateways = cluster.exposed_listeners();
    gateways.retain(|listener| listener.type_ == ListenerType::Gateway);
    let is_leaving = |route: &&TlsRoute| {
        names::pool_and_id(*route).is_some_and(|(_, id)| cluster.nodes.iter().all(|node| node.id != id))
            && find_by_name(&observed.services, route.name_any().trim_end_matches(routes::PREVIOUS))
                .is_some_and(|service| gateways.iter().any(|listener| belongs_to(service, listener)))
    };
    let mut names_to_keep: Vec<_> =
        applied.iter().chain(existing.iter().filter(is_leaving)).map(ResourceExt::name_any).collect();
    names_to_keep.extend(routes::of_removed_listeners(cluster));
    writer.prune(namespace, &cluster.owner.uid, &existing, &names_to_keep).await?;
    Ok(applied)
}

fn permanent_problem(error: &WriteError) -> Option<RouteProblem> {
    let (reason, cause) = match error.status() {
        Some(404) => {
            let fix = "install the Gateway API 1.5 or later";
            (
                GATEWAY_API_MISSING,
                format!("the CRD tlsroutes.gateway.networking.k8s.io/v1 does not exist; {fix}"),
            )
        }
        Some(403) if error.to_string().contains("tlsroutes\" in API group") => (
            ROUTE_FORBIDDEN,
            "the operator may not manage TLSRoutes; set the Helm value gatewayRoutes: true".to_owned(),
        ),
        _ => (ROUTE_REJECTED, error.rejection_message()?),
    };
    Some(RouteProblem { reason, route: None, cause, is_accepted: false })
}
