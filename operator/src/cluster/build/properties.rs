//! Renders a node's `server.properties`. `advertised.listeners` is stored separately, because it changes
//! while the node runs. Like `broker.rack`, it reaches the broker through the pod's environment.

use super::{
    address::{Addresses, BrokerPhase},
    names, security,
};
use crate::cluster::spec::{Node, ValidatedCluster, configuration, tiering};
use k8s_openapi::api::core::v1::Pod;
use ottla_api::cluster::{Listener, ListenerType};
use ottla_client::admin::Address;
use ottla_properties::Charset;

const OFFSETS_REPLICAS: &str = "offsets.topic.replication.factor";
const TRANSACTIONS_REPLICAS: &str = "transaction.state.log.replication.factor";
const SHARE_STATE_REPLICAS: &str = "share.coordinator.state.topic.replication.factor";
const REPLICA_SELECTOR: &str = "replica.selector.class";
/// The default replication factor, capped by the number of brokers.
const REPLICAS: usize = 3;

/// Renders the file: the operator's properties, then the user's static properties in sorted order.
pub fn build(cluster: &ValidatedCluster, node: &Node) -> String {
    for_size(cluster, node, cluster.brokers().count())
}

/// Renders the file once for each broker count that has distinct replication defaults.
pub fn for_all_sizes(cluster: &ValidatedCluster, node: &Node) -> impl Iterator<Item = String> {
    (1..=REPLICAS).map(|brokers| for_size(cluster, node, brokers))
}

fn for_size(cluster: &ValidatedCluster, node: &Node, brokers: usize) -> String {
    let managed = [
        ("process.roles", join(node.roles.iter().map(|r| r.as_str().to_owned()))),
        ("node.id", node.id.to_string()),
        ("listeners", bound_listeners(cluster, node)),
        ("listener.security.protocol.map", join(protocols(cluster, node))),
        ("inter.broker.listener.name", cluster.replication_listener().to_owned()),
        ("controller.listener.names", cluster.controller_listener().to_owned()),
        (
            "controller.quorum.bootstrap.servers",
            join(cluster.controllers().map(|n| cluster.voter_address(n))),
        ),
        ("log.dirs", join(node.volumes.iter().map(|v| names::log_directory(v.id)))),
        ("metadata.log.dir", node.volumes.first().map(|v| names::log_directory(v.id)).unwrap_or_default()),
        // Resolves the pod's environment variables in `advertised.listeners`.
        ("config.providers", "env".to_owned()),
        (
            "config.providers.env.class",
            "org.apache.kafka.common.config.provider.EnvVarConfigProvider".to_owned(),
        ),
        ("ottla.admin.listener", format!(":{}", names::ADMIN_PORT)),
        ("ottla.admin.tls.certificate.path", security::path(names::CERTIFICATE_FILE)),
        ("ottla.admin.tls.key.path", security::path(names::KEY_FILE)),
        ("ottla.admin.tls.ca.path", security::path(names::CA_FILE)),
    ];
    let managed = managed
        .into_iter()
        .chain(super::adoption::properties(cluster, node))
        .map(|(key, value)| line(key, &value));

    let user_config = configuration::static_properties(cluster, node);
    let fail_closed_lines =
        security::FAIL_CLOSED_LINES.into_iter().filter(|_| cluster.is_secured()).map(str::to_owned);
    let defaults = defaults(brokers).into_iter().filter(|(key, _)| !user_config.contains_key(*key));
    let defaults = defaults.map(|(key, value)| line(key, &value.to_string()));
    let needs_selector =
        cluster.rack.is_some() && node.is_broker() && !user_config.contains_key(REPLICA_SELECTOR);
    let defaults = defaults.chain(needs_selector.then(|| line(REPLICA_SELECTOR, ottla_config::RACK_AWARE)));

    // An empty selector turns the default off. Leaving it out keeps the stored digests.
    let user_config =
        user_config.iter().filter(|(key, value)| **key != REPLICA_SELECTOR || !value.is_empty());
    let user_config = user_config.map(|(key, value)| line(key, value));

    let defaults =
        defaults.chain(transaction_defaults(cluster, node)).chain(tiered_storage(cluster, node, brokers));
    let backup = cluster.backup.properties().into_iter().filter(|_| node.is_broker());
    let defaults = defaults.chain(backup.map(|(key, value)| line(&key, &value)));

    managed
        .chain(fail_closed_lines)
        .chain(defaults)
        .chain(user_config)
        .fold(String::new(), |text, line| text + &line + "\n")
}

/// The tiered storage properties. Controllers need only the enable flag, to validate topic configs.
fn tiered_storage(cluster: &ValidatedCluster, node: &Node, brokers: usize) -> Vec<String> {
    let Some(store) = &cluster.store else { return Vec::new() };

    let mut lines = vec![line(tiering::ENABLE, "true")];
    if node.is_broker() {
        let user_config = configuration::static_properties(cluster, node);
        let replicas = user_config.get(tiering::REPLICAS).and_then(|value| value.parse().ok());
        let replicas = replicas.unwrap_or(brokers.clamp(1, REPLICAS));
        let defaults = [(tiering::REPLICAS, replicas), (tiering::MIN_ISR, min_insync_of(replicas))];
        let defaults = defaults.into_iter().filter(|(key, _)| !user_config.contains_key(key));
        lines.extend(defaults.map(|(key, value)| line(key, &value.to_string())));
        lines.extend(store.properties(cluster.cluster_id).iter().map(|(key, value)| line(key, value)));
    }

    lines
}

/// The default `min.insync.replicas`: one less than the default replication factor, but at least 1.
pub fn min_insync_replicas(cluster: &ValidatedCluster) -> usize {
    min_insync_of(cluster.brokers().count())
}

fn min_insync_of(brokers: usize) -> usize {
    (brokers.clamp(1, REPLICAS) - 1).max(1)
}

/// The desired replication factor of the consumer offsets topic.
pub fn offsets_replicas(cluster: &ValidatedCluster) -> usize {
    replication_factor(OFFSETS_REPLICAS, cluster)
}

/// The desired replication factor of the transaction state topic.
pub fn transactions_replicas(cluster: &ValidatedCluster) -> usize {
    replication_factor(TRANSACTIONS_REPLICAS, cluster)
}

/// The desired replication factor of the share group state topic. If its property is unset, brokers use the
/// value of the transaction state topic, so the file needs no default for it.
pub fn share_state_replicas(cluster: &ValidatedCluster) -> usize {
    let is_configured = cluster.config.contains_key(SHARE_STATE_REPLICAS);
    replication_factor(if is_configured { SHARE_STATE_REPLICAS } else { TRANSACTIONS_REPLICAS }, cluster)
}

/// The replication factor of the internal topics of tiered storage.
pub fn tiering_replicas(cluster: &ValidatedCluster) -> usize {
    replication_factor(tiering::REPLICAS, cluster)
}

fn replication_factor(key: &str, cluster: &ValidatedCluster) -> usize {
    let configured = cluster.config.get(key).and_then(|value| value.parse().ok());
    configured.unwrap_or_else(|| cluster.brokers().count().clamp(1, REPLICAS))
}

/// The properties that a cluster with fewer than three brokers needs for transactions, unless the user sets
/// them.
pub fn transaction_defaults(cluster: &ValidatedCluster, node: &Node) -> Vec<String> {
    let brokers = cluster.brokers().count().max(1);
    let user_config = configuration::static_properties(cluster, node);
    let defaults =
        [("transaction.state.log.min.isr", min_insync_replicas(cluster)), (TRANSACTIONS_REPLICAS, brokers)];
    let needed =
        defaults.into_iter().filter(|(key, _)| brokers < REPLICAS && !user_config.contains_key(*key));
    needed.map(|(key, value)| line(key, &value.to_string())).collect()
}

/// Replication defaults for this number of brokers, chosen so that data survives and writes continue when one
/// broker is lost.
fn defaults(brokers: usize) -> [(&'static str, usize); 3] {
    let replicas = brokers.clamp(1, REPLICAS);
    [
        ("default.replication.factor", replicas),
        ("min.insync.replicas", min_insync_of(brokers)),
        (OFFSETS_REPLICAS, replicas),
    ]
}

/// The value of `listeners`.
pub fn bound_listeners(cluster: &ValidatedCluster, node: &Node) -> String {
    join(listeners(cluster, node).map(|(name, port)| format!("{name}://:{port}")))
}

/// The name and port of every listener that the node binds, with the internal listeners last.
fn listeners<'a>(cluster: &'a ValidatedCluster, node: &'a Node) -> impl Iterator<Item = (String, i32)> + 'a {
    let client_listeners = cluster.listeners.iter().map(|l| (names::kafka_listener(&l.name), l.port));
    let broker = client_listeners
        .chain([(cluster.replication_listener().to_owned(), names::REPLICATION_PORT)])
        .filter(|_| node.is_broker());
    broker.chain(
        node.is_controller().then(|| (cluster.controller_listener().to_owned(), names::CONTROLLER_PORT)),
    )
}

/// Every listener that the node binds or connects to. The [`security`] file overrides these protocols.
fn protocols(cluster: &ValidatedCluster, node: &Node) -> impl Iterator<Item = String> {
    let bound: Vec<_> = listeners(cluster, node).map(|(name, _)| name).collect();
    let internal_listeners =
        [cluster.replication_listener(), cluster.controller_listener()].map(str::to_owned);
    let internal_listeners: Vec<_> =
        internal_listeners.into_iter().filter(|name| !bound.contains(name)).collect();
    bound.into_iter().chain(internal_listeners).map(|name| format!("{name}:PLAINTEXT"))
}

/// The node's `advertised.listeners` at startup, given its current `pod`. A listener whose address is not
/// known yet is omitted, so it is bound but not registered.
pub fn advertised_listeners(
    cluster: &ValidatedCluster,
    node: &Node,
    addresses: &Addresses,
    pod: Option<&Pod>,
) -> String {
    let client_listeners = cluster.listeners.iter().filter(|_| node.is_broker()).filter_map(|listener| {
        let address = startup_address(cluster, listener, node, addresses, pod)?;
        Some(format!("{}://{address}", names::kafka_listener(&listener.name)))
    });

    let replication = || names::replication_address(&node.name, &cluster.namespace);
    let replication =
        node.is_broker().then(|| format!("{}://{}", cluster.replication_listener(), replication()));
    let controller = || cluster.voter_address(node);
    let controller =
        node.is_controller().then(|| format!("{}://{}", cluster.controller_listener(), controller()));

    join(client_listeners.chain(replication).chain(controller))
}

/// A starting broker reads its pod IP and host IP from the environment, but its certificate may not include
/// them yet. Hostname verification would fail, which is fatal for most clients. A TLS listener therefore
/// starts with a previously known address or none, and `act::addresses` updates it once the broker has the
/// certificate.
fn startup_address(
    cluster: &ValidatedCluster,
    listener: &Listener,
    node: &Node,
    addresses: &Addresses,
    pod: Option<&Pod>,
) -> Option<Address> {
    let address = addresses.advertised(cluster, listener, node, BrokerPhase::Starting(pod))?;
    match listener.type_ {
        _ if !listener.tls() || !address.host.contains('$') => Some(address),
        ListenerType::Nodeport => addresses.advertised(cluster, listener, node, BrokerPhase::Running(pod?)),
        _ => None,
    }
}

fn join(parts: impl Iterator<Item = String>) -> String {
    parts.collect::<Vec<_>>().join(",")
}

/// Formats one property of a node's files.
pub fn line(key: &str, value: &str) -> String {
    ottla_properties::line(key, value, Charset::Utf8)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn values_survive_the_properties_syntax() {
        assert_eq!(line("a", r" DEFAULT\u0041 = #x"), r"a=\ DEFAULT\\u0041 = #x");
        assert_eq!(line("a", "zürich\t"), r"a=zürich\t");
    }
}
