//! Builds the TLSRoutes of `gateway` listeners, one per Service, and derives from their status which
//! hostnames brokers may advertise.
//!
//! A broker advertises its host name once a Gateway has accepted the route. It keeps doing so whatever the
//! route's status becomes, because a Gateway goes on forwarding while its controller is down.
//!
//! The route `NAME` always follows the spec. After a change of `hosts` or `parentRefs`, `NAME.previous` keeps
//! the old hostnames and parents that clients still use. A single route cannot have both sets: a Gateway
//! accepts a route as soon as one hostname matches, and the API server rejects some combinations of parents.

use super::{names, pinned};
use crate::cluster::{
    observe::{Observed, find_by_name},
    spec::{Node, ValidatedCluster},
};
use ottla_api::{
    cluster::{Listener, ListenerType, ParentRef},
    ids::NodeId,
    reasons::{Reason, cluster::ROUTE_PENDING},
    tls_route::{RouteProblem, TlsRoute, TlsRouteSpec},
};
use ottla_client::admin::Address;
use ottla_quorum::MetadataImage;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The suffix of a route that keeps previous host names or parents.
pub const PREVIOUS: &str = ".previous";
/// The Gateway API's limit for one route.
const MAX_PARENTS: usize = 32;
/// The maximum number of routes listed in a status message.
const MAX_LISTED_ROUTES: usize = 5;

/// The routes that do not work yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteStates {
    /// Keyed by route name, which equals the Service name.
    pub problems: BTreeMap<String, RouteProblem>,
    /// Routes whose hostname must not be advertised yet, each with the previous address that stays in effect.
    pub unadvertised: BTreeMap<String, Option<Address>>,
    /// The bootstrap host names that stay in effect, by listener.
    pub previous_bootstrap: BTreeMap<String, String>,
    /// The listeners whose routes stay attached to their previous parents.
    switching_listeners: BTreeSet<String>,
    /// New brokers that must not start yet, each with the cause. A running broker would be assigned
    /// partitions of new topics while clients cannot reach it.
    pub blocked_brokers: BTreeMap<NodeId, RouteProblem>,
}

/// Identifies a route by its listener and broker. The bootstrap route has no broker.
type Target<'a> = (&'a Listener, Option<&'a Node>);

fn gateway_listeners(cluster: &ValidatedCluster) -> impl Iterator<Item = &Listener> {
    cluster.listeners.iter().filter(|listener| listener.type_ == ListenerType::Gateway)
}

fn targets<'a>(cluster: &'a ValidatedCluster, listener: &'a Listener) -> impl Iterator<Item = Target<'a>> {
    [None].into_iter().chain(cluster.brokers().map(Some)).map(move |node| (listener, node))
}

fn name(cluster: &ValidatedCluster, (listener, node): Target<'_>) -> String {
    node.map_or_else(
        || names::bootstrap(&cluster.name, &listener.name),
        |node| names::node_listener(&node.name, &listener.name),
    )
}

fn previous_name(route: &str) -> String {
    format!("{route}{PREVIOUS}")
}

/// The bootstrap name that stays in effect until the Gateway accepts the listener's new one.
fn previous_bootstrap_host(listener: &Listener, name: &str, routes: &[TlsRoute]) -> Option<String> {
    let current = find_by_name(routes, name);
    let accepted = current.filter(|route| route.problem().is_none_or(|problem| problem.is_accepted));
    let route = accepted.or_else(|| find_by_name(routes, &previous_name(name))).or(current)?;
    let desired_bootstrap = &listener.hosts.as_ref()?.bootstrap;
    route.spec.hostnames.first().filter(|host| *host != desired_bootstrap).cloned()
}

/// The parents of all routes of one listener, with their defaults.
struct ListenerParents {
    desired: Vec<ParentRef>,
    /// The parents of the `.previous` routes, then the parents being removed from the current routes.
    previous: Vec<ParentRef>,
    /// A parent was removed from the spec, and the desired parents have not accepted every route yet. Clients
    /// need all routes on one Gateway, so the routes switch together.
    is_switching: bool,
}

impl ListenerParents {
    fn of(cluster: &ValidatedCluster, listener: &Listener, existing_routes: &[TlsRoute]) -> Self {
        let desired: Vec<_> =
            listener.parent_refs.iter().map(|parent| parent.with_defaults(&cluster.namespace)).collect();
        let names: Vec<_> = targets(cluster, listener).map(|target| name(cluster, target)).collect();
        let current: Vec<_> = names.iter().filter_map(|name| find_by_name(existing_routes, name)).collect();

        let previous_routes =
            names.iter().filter_map(|name| find_by_name(existing_routes, &previous_name(name)));
        let removed =
            current.iter().flat_map(|route| route.parents()).filter(|parent| !desired.contains(parent));
        let previous = compatible_parents(previous_routes.flat_map(TlsRoute::parents).chain(removed));

        // Traefik reports `Accepted` even for a missing Gateway if the route also has a working parent. The
        // status is therefore trusted only after the old parents are removed from the route.
        let has_moved = |route: &TlsRoute| {
            route.parents().all(|parent| desired.contains(&parent))
                && desired.iter().all(|parent| route.is_accepted_by(parent))
        };
        let is_accepted = !current.is_empty() && current.iter().copied().all(has_moved);
        let is_switching = !is_accepted && previous.iter().any(|parent| !desired.contains(parent));
        Self { desired, previous, is_switching }
    }

    /// The parents for a previous host name, which clients may resolve to any of the Gateways.
    fn all(&self) -> Vec<ParentRef> {
        compatible_parents(self.previous.iter().chain(&self.desired).cloned())
    }

    /// The previous parents, except those that `current` stays attached to.
    fn not_covered_by(&self, current: Option<&TlsRoute>) -> Vec<ParentRef> {
        let is_covered = |parent: &ParentRef| {
            self.desired.contains(parent) && current.is_some_and(|route| route.is_accepted_by(parent))
        };
        self.previous.iter().filter(|parent| !is_covered(parent)).cloned().collect()
    }
}

/// Selects the parents that can share one route, up to the limit. Earlier parents take precedence.
fn compatible_parents(parents: impl Iterator<Item = ParentRef>) -> Vec<ParentRef> {
    let mut chosen: Vec<ParentRef> = Vec::new();
    for parent in parents {
        if chosen.len() < MAX_PARENTS && chosen.iter().all(|other| other.can_share_route_with(&parent)) {
            chosen.push(parent);
        }
    }
    chosen
}

/// All routes, including the previous ones that are still needed.
pub fn build(
    cluster: &ValidatedCluster,
    observed: &Observed,
    existing_routes: &[TlsRoute],
    image: Option<&MetadataImage>,
) -> Vec<TlsRoute> {
    let mut routes = Vec::new();
    for listener in gateway_listeners(cluster) {
        let parents = ListenerParents::of(cluster, listener, existing_routes);
        for target in targets(cluster, listener) {
            let name = name(cluster, target);
            let hosts = Vec::from_iter(desired_host(target));

            let mut in_use = hosts_in_use(target, &name, observed, existing_routes, image);
            if in_use.iter().any(|host| !hosts.contains(host)) {
                in_use.retain(|host| parents.is_switching || !hosts.contains(host));
                routes.push(route(cluster, target, previous_name(&name), in_use, parents.all()));
            } else if parents.is_switching {
                let old_parents = parents.not_covered_by(find_by_name(existing_routes, &name));
                routes.push(route(cluster, target, previous_name(&name), hosts.clone(), old_parents));
            }

            routes.push(route(cluster, target, name, hosts, listener.parent_refs.clone()));
        }
    }
    routes
}

/// The names of the routes that stay as they are, because a broker still has their removed listener.
pub fn of_removed_listeners(cluster: &ValidatedCluster) -> Vec<String> {
    let mut routes = Vec::new();
    for listener in cluster.exposed_listeners() {
        if listener.type_ == ListenerType::Gateway && cluster.listener_changes.is_removed(listener) {
            for node in [None].into_iter().chain(cluster.brokers_of(listener).map(Some)) {
                let name = name(cluster, (listener, node));
                routes.extend([previous_name(&name), name]);
            }
        }
    }
    routes
}

fn desired_host((listener, node): Target<'_>) -> Option<String> {
    match node {
        Some(node) => listener.host_of(node.id),
        None => listener.hosts.as_ref().map(|hosts| hosts.bootstrap.clone()),
    }
}

/// The routed names that a broker may still advertise, or the previous bootstrap name.
fn hosts_in_use(
    (listener, node): Target<'_>,
    name: &str,
    observed: &Observed,
    existing_routes: &[TlsRoute],
    image: Option<&MetadataImage>,
) -> Vec<String> {
    let Some(node) = node else {
        return Vec::from_iter(previous_bootstrap_host(listener, name, existing_routes));
    };

    let registered =
        image.and_then(|image| image.broker(node.id.0)?.endpoint(&names::kafka_listener(&listener.name)));
    let is_advertised = |host: &&String| {
        image.is_none()
            || registered.is_some_and(|endpoint| *endpoint.host == ***host)
            || start_address(node, listener, observed).is_some_and(|address| address.host == **host)
    };

    let routes = [find_by_name(existing_routes, name), find_by_name(existing_routes, &previous_name(name))];
    let routed = routes.into_iter().flatten().flat_map(|route| &route.spec.hostnames);
    let hosts: BTreeSet<_> = routed.filter(is_advertised).cloned().collect();
    Vec::from_iter(hosts)
}

fn route(
    cluster: &ValidatedCluster,
    target: Target<'_>,
    name: String,
    hostnames: Vec<String>,
    parent_refs: Vec<ParentRef>,
) -> TlsRoute {
    let (listener, node) = target;
    let of_node = |node: &Node| names::node_labels(&cluster.name, &node.pool, node.id);
    let mut labels = node.map_or_else(|| names::labels(&cluster.name), of_node);
    labels.extend(listener.metadata.labels.clone());

    let rules = vec![json!({"backendRefs": [{"name": self::name(cluster, target), "port": listener.port}]})];
    let mut metadata = super::metadata(cluster, name, labels);
    metadata.annotations =
        Some(listener.metadata.annotations.clone()).filter(|annotations| !annotations.is_empty());

    let spec = TlsRouteSpec { parent_refs, hostnames, rules };
    TlsRoute { metadata, spec, status: None }
}

impl RouteStates {
    /// Evaluates the status of the applied routes, or the error that prevented applying them.
    pub fn of(
        cluster: &ValidatedCluster,
        observed: &Observed,
        applied: Result<&[TlsRoute], &RouteProblem>,
    ) -> Self {
        let is_switching = |listener: &&Listener| {
            applied.is_ok_and(|routes| ListenerParents::of(cluster, listener, routes).is_switching)
        };
        let switching_listeners =
            gateway_listeners(cluster).filter(is_switching).map(|listener| listener.name.clone()).collect();

        let mut states = Self { switching_listeners, ..Self::default() };
        for (listener, node) in gateway_listeners(cluster).flat_map(|listener| targets(cluster, listener)) {
            let name = name(cluster, (listener, node));
            let problem = match applied {
                Ok(routes) => find_by_name(routes, &name).and_then(TlsRoute::problem),
                Err(problem) => Some(problem.clone()),
            };
            let Some(problem) = problem else { continue };

            if let (None, Ok(routes)) = (node, applied) {
                let previous = previous_bootstrap_host(listener, &name, routes);
                states.previous_bootstrap.extend(previous.map(|host| (listener.name.clone(), host)));
            }

            let address = |node: &Node| start_address(node, listener, observed);
            let is_new =
                |node: &&Node| address(node).map(|address| address.host) != listener.host_of(node.id);
            if let Some(node) = node.filter(|node| !problem.is_accepted && is_new(node)) {
                states.unadvertised.insert(name.clone(), address(node));
                // While the listener works for no broker, it must not keep the cluster from starting or
                // growing.
                let is_in_use = cluster.brokers().any(|other| address(other).is_some());
                if is_in_use && pinned::deployed_set(&node.name, observed).is_none() {
                    states.blocked_brokers.insert(node.id, problem.clone());
                }
            }

            states.problems.insert(name, problem);
        }

        states
    }

    /// The problems of a listener's routes, with one message for each cause.
    pub fn of_listener(&self, cluster: &ValidatedCluster, listener: &Listener) -> Vec<String> {
        let mut by_cause = BTreeMap::<&str, Vec<&str>>::new();
        for problem in
            targets(cluster, listener).filter_map(|target| self.problems.get(&name(cluster, target)))
        {
            by_cause.entry(&problem.cause).or_default().extend(problem.route.as_deref());
        }

        let mut messages: Vec<_> = by_cause.iter().map(|(cause, routes)| describe(cause, routes)).collect();
        if self.switching_listeners.contains(&listener.name) {
            messages.push("the previous parentRefs stay in effect".to_owned());
        }
        messages
    }

    /// The reason for the `ListenersReady` condition. Errors take precedence over `RoutePending`.
    pub fn reason(&self) -> Option<Reason> {
        self.problems.values().map(|problem| problem.reason).min_by_key(|reason| *reason == ROUTE_PENDING)
    }
}

fn describe(cause: &str, routes: &[&str]) -> String {
    let named = Vec::from_iter(routes.iter().copied().take(MAX_LISTED_ROUTES)).join(", ");
    match routes.len() {
        0 => cause.to_owned(),
        1 => format!("TLSRoute {named}: {cause}"),
        2..=MAX_LISTED_ROUTES => format!("TLSRoutes {named}: {cause}"),
        count => format!("TLSRoutes {named} and {} more: {cause}", count - MAX_LISTED_ROUTES),
    }
}

/// The listener's address in the node's ConfigMap.
fn start_address(node: &Node, listener: &Listener, observed: &Observed) -> Option<Address> {
    let addresses = find_by_name(&observed.config_maps, &node.name)?.data.as_ref()?.get(names::ADDRESSES)?;
    let scheme = format!("{}://", names::kafka_listener(&listener.name));
    let (host, port) =
        addresses.split(',').find_map(|entry| entry.strip_prefix(&scheme))?.rsplit_once(':')?;
    // After a change of the listener's type, the host can be a variable of the pod or an IPv6 address.
    if host.contains(['$', '[']) {
        return None;
    }
    Some(Address { host: host.to_owned(), port: port.parse().ok()? })
}
