//! The TLSRoutes of `gateway` listeners, one for each Service, and what their state means for brokers.
//!
//! A broker advertises its host name once a Gateway has accepted the route. It keeps doing so whatever the
//! route's status becomes, because a Gateway goes on forwarding while its controller is down.

use super::{kept, names};
use crate::cluster::{
    observe::{Observed, last_served},
    spec::{Node, ValidatedCluster},
};
use ottla_api::{
    cluster::{Listener, ListenerType},
    ids::NodeId,
    tls_route::{RouteProblem, TlsRoute, TlsRouteSpec},
};
use ottla_client::admin::Address;
use ottla_quorum::MetadataImage;
use serde_json::json;
use std::collections::{BTreeMap, BTreeSet};

/// The routes that do not work yet.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RouteStates {
    /// By the name of the route, which is that of its Service.
    pub problems: BTreeMap<String, RouteProblem>,
    /// Those whose host name is not to be advertised yet, each with the address that stays in effect.
    pub unadvertised: BTreeMap<String, Option<Address>>,
    /// The bootstrap host names that stay in effect, by listener.
    pub previous_bootstrap: BTreeMap<String, String>,
    /// New brokers that do not start yet, each with the cause. A running broker would get the replicas of new
    /// topics at once.
    pub held: BTreeMap<NodeId, RouteProblem>,
}

/// One route: its listener, and its broker unless it is for bootstrapping.
type Target<'a> = (&'a Listener, Option<&'a Node>);

fn targets(cluster: &ValidatedCluster) -> impl Iterator<Item = Target<'_>> {
    let listeners = cluster.listeners.iter().filter(|it| it.type_ == ListenerType::Gateway);
    listeners.flat_map(|it| [None].into_iter().chain(cluster.brokers().map(Some)).map(move |node| (it, node)))
}

fn name(cluster: &ValidatedCluster, (listener, node): Target<'_>) -> String {
    node.map_or_else(
        || names::bootstrap(&cluster.name, &listener.name),
        |node| names::node_listener(&node.name, &listener.name),
    )
}

fn previous_name(route: &str) -> String {
    format!("{route}.previous")
}

/// The bootstrap name that stays in effect until the Gateway accepts the listener's new one.
fn previous_bootstrap_host(listener: &Listener, name: &str, routes: &[TlsRoute]) -> Option<String> {
    let current = last_served::named(routes, name);
    let accepted = current.filter(|it| it.problem().is_none_or(|it| it.is_accepted));
    let route = accepted.or_else(|| last_served::named(routes, &previous_name(name))).or(current)?;
    let wanted = &listener.hosts.as_ref()?.bootstrap;
    route.spec.hostnames.first().filter(|it| *it != wanted).cloned()
}

/// All routes. A previous host name keeps a route of its own for as long as it is advertised, because a
/// Gateway accepts a route if it serves any of its names.
pub fn build(
    cluster: &ValidatedCluster,
    observed: &Observed,
    present: &[TlsRoute],
    image: Option<&MetadataImage>,
) -> Vec<TlsRoute> {
    let mut routes = Vec::new();
    for target @ (listener, node) in targets(cluster) {
        let name = name(cluster, target);
        let Some(node) = node else {
            let previous = previous_bootstrap_host(listener, &name, present);
            routes.extend(previous.map(|it| route(cluster, target, previous_name(&name), vec![it])));
            let hosts = listener.hosts.iter().map(|it| it.bootstrap.clone());
            routes.push(route(cluster, target, name, hosts.collect()));
            continue;
        };
        let (host, previous_name) = (listener.host_of(node.id), previous_name(&name));
        let registered =
            image.and_then(|it| it.broker(node.id.0)?.endpoint(&names::kafka_listener(&listener.name)));
        let is_advertised = |old: &&String| {
            image.is_none()
                || registered.is_some_and(|it| *it.host == ***old)
                || start_address(node, listener, observed).is_some_and(|it| it.host == **old)
        };
        let routed = [&name, &previous_name].into_iter().filter_map(|it| last_served::named(present, it));
        let others = routed.flat_map(|it| &it.spec.hostnames).filter(|it| Some(*it) != host.as_ref());
        let previous: BTreeSet<_> = others.filter(is_advertised).cloned().collect();
        if !previous.is_empty() {
            routes.push(route(cluster, target, previous_name, Vec::from_iter(previous)));
        }
        routes.push(route(cluster, target, name, Vec::from_iter(host)));
    }
    routes
}

fn route(cluster: &ValidatedCluster, target: Target<'_>, name: String, hostnames: Vec<String>) -> TlsRoute {
    let (listener, node) = target;
    let of_node = |node: &Node| names::node_labels(&cluster.name, &node.pool, node.id);
    let mut labels = node.map_or_else(|| names::labels(&cluster.name), of_node);
    labels.extend(listener.metadata.labels.clone());
    let rules = vec![json!({"backendRefs": [{"name": self::name(cluster, target), "port": listener.port}]})];
    let mut metadata = super::metadata(cluster, name, labels);
    metadata.annotations = Some(listener.metadata.annotations.clone()).filter(|it| !it.is_empty());
    let spec = TlsRouteSpec { parent_refs: listener.parent_refs.clone(), hostnames, rules };
    TlsRoute { metadata, spec, status: None }
}

impl RouteStates {
    /// Judges the routes as they were applied, or takes the reason why they could not be.
    pub fn of(
        cluster: &ValidatedCluster,
        observed: &Observed,
        applied: Result<&[TlsRoute], &RouteProblem>,
    ) -> Self {
        let mut states = Self::default();
        for (listener, node) in targets(cluster) {
            let name = name(cluster, (listener, node));
            let problem = match applied {
                Ok(routes) => last_served::named(routes, &name).and_then(TlsRoute::problem),
                Err(problem) => Some(problem.clone()),
            };
            let Some(problem) = problem else { continue };
            if let (None, Ok(routes)) = (node, applied) {
                let previous = previous_bootstrap_host(listener, &name, routes);
                states.previous_bootstrap.extend(previous.map(|host| (listener.name.clone(), host)));
            }
            let address = |node: &Node| start_address(node, listener, observed);
            let is_new = |node: &&Node| address(node).map(|it| it.host) != listener.host_of(node.id);
            if let Some(node) = node.filter(|node| !problem.is_accepted && is_new(node)) {
                states.unadvertised.insert(name.clone(), address(node));
                // While the listener works for no broker, it must not keep the cluster from starting or
                // growing.
                let is_in_use = cluster.brokers().any(|other| address(other).is_some());
                if is_in_use && kept::present(&node.name, observed).is_none() {
                    states.held.insert(node.id, problem.clone());
                }
            }
            states.problems.insert(name, problem);
        }
        states
    }

    /// The distinct problems of a listener's routes.
    pub fn of_listener(&self, cluster: &ValidatedCluster, listener: &Listener) -> Vec<String> {
        let own = targets(cluster).filter(|(it, _)| it.name == listener.name);
        let mut all: Vec<_> =
            own.filter_map(|it| Some(self.problems.get(&name(cluster, it))?.message.clone())).collect();
        all.dedup();
        all
    }

    /// The reason for `ListenersReady`. One that needs attention comes first.
    pub fn reason(&self) -> Option<&'static str> {
        self.problems.values().map(|it| it.reason).min_by_key(|it| *it == "RoutePending")
    }
}

/// The listener's address in the node's ConfigMap.
fn start_address(node: &Node, listener: &Listener, observed: &Observed) -> Option<Address> {
    let addresses =
        last_served::named(&observed.config_maps, &node.name)?.data.as_ref()?.get(names::ADDRESSES)?;
    let scheme = format!("{}://", names::kafka_listener(&listener.name));
    let (host, port) = addresses.split(',').find_map(|it| it.strip_prefix(&scheme))?.rsplit_once(':')?;
    // After a change of the listener's type, the host can be a variable of the pod or an IPv6 address.
    Some(Address { host: host.to_owned(), port: port.parse().ok()? }).filter(|_| !host.contains(['$', '[']))
}
