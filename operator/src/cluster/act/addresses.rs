//! Updates the advertised listeners of running brokers, without a restart. A broker registers them with the
//! controller, which makes them visible to all clients.
//!
//! A TLS listener gets a new address only once the broker's certificate includes it. Otherwise clients fail
//! hostname verification, which most of them treat as fatal.

use crate::{
    certificates::CertificateInfo,
    clock,
    cluster::{
        build::address::{Addresses, BrokerPhase},
        observe::{Observed, pod},
        spec::{Node, ValidatedCluster},
    },
};
use futures::future::join_all;
use k8s_openapi::api::core::v1::Pod;
use kube::ResourceExt;
use ottla_api::{cluster::Mode, ids::NodeId, names};
use ottla_client::admin::{self, Address, AdminClient, AdminError, Identity};
use std::{
    collections::{BTreeMap, BTreeSet},
    time::Duration,
};
use tokio::time::sleep;

/// A request that times out is retried in the next reconciliation.
const REQUEST_TIMEOUT: Duration = Duration::from_secs(2);
/// A broker polls its listeners' TLS files at the same interval as those of its admin port, but not at the
/// same moment. This long after it has reloaded one set, it has reloaded both.
const TLS_RELOAD_DELAY: Duration = Duration::from_secs(3);

/// The addresses that a running broker should advertise, as far as they are known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct DesiredAddresses {
    id: NodeId,
    name: String,
    /// A ready broker serves clients, so it is expected to be reachable.
    is_ready: bool,
    /// By listener. Empty for a dedicated controller.
    addresses: BTreeMap<String, Address>,
    /// The names of the TLS listeners.
    with_tls: BTreeSet<String>,
}

/// Computes the desired advertised addresses of every running node.
pub fn compute_desired(
    cluster: &ValidatedCluster,
    observed: &Observed,
    addresses: &Addresses,
) -> Vec<DesiredAddresses> {
    let changes = &cluster.listener_changes;
    let with_tls = cluster.exposed_listeners().into_iter().filter(|listener| listener.tls());
    let for_node = |node: &Node| {
        let name = names::pod(&node.name);
        let pod = observed.pods.iter().find(|p| p.name_any() == name).filter(|p| is_running(p))?;
        // The later entry wins, so a broker advertises a new port only once it binds it.
        let old = changes.reachable(Some(node.id)).filter(|listener| changes.serves(node.id, listener));
        let advertised = cluster.listeners.iter().chain(old).filter_map(|listener| {
            let address = addresses.advertised(cluster, listener, node, BrokerPhase::Running(pod))?;
            Some((names::kafka_listener(&listener.name), address))
        });
        let port = u16::try_from(names::REPLICATION_PORT).ok()?;
        let replication = Address { host: names::service_host(&node.name, &cluster.namespace), port };

        Some(DesiredAddresses {
            id: node.id,
            name: node.name.clone(),
            is_ready: pod::is_ready(pod),
            addresses: if node.is_broker() {
                advertised.chain([(cluster.replication_listener().to_owned(), replication)]).collect()
            } else {
                BTreeMap::new()
            },
            with_tls: with_tls.clone().map(|listener| names::kafka_listener(&listener.name)).collect(),
        })
    };

    cluster.nodes.iter().filter(|_| cluster.mode == Mode::Running).filter_map(for_node).collect()
}

fn is_running(pod: &Pod) -> bool {
    !pod::is_terminating(pod) && pod::is_container_running(pod)
}

/// Returns the addresses to register and a description of each change, or `None` if nothing differs. A
/// listener that the broker was started without waits for the next restart. If a listener's desired address
/// is unknown, its registered address is kept.
fn diff_addresses(
    registered: &admin::Addresses,
    desired_addresses: &BTreeMap<String, Address>,
) -> Option<(admin::Addresses, Vec<String>)> {
    let mut changes = Vec::new();
    let next = registered.0.iter().map(|(listener, current)| match desired_addresses.get(listener) {
        Some(desired) if current.as_ref() != Some(desired) => {
            changes.push(format!("listener {listener} now advertises {desired}"));
            (listener.clone(), Some(desired.clone()))
        }
        _ => (listener.clone(), current.clone()),
    });

    let next = admin::Addresses(next.collect());
    (!changes.is_empty()).then_some((next, changes))
}

/// The result of updating the advertised listeners of all brokers.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct AddressUpdates {
    /// Human-readable descriptions of the changes.
    pub changes: Vec<String>,
    /// Ready nodes that were unreachable, with the error.
    pub unreachable: BTreeMap<NodeId, String>,
    /// Nodes whose certificate does not include a new address yet.
    pub awaiting_certificate: BTreeSet<NodeId>,
    /// Nodes that present a certificate that expires soon, although it was renewed weeks ago.
    pub expiring: BTreeSet<NodeId>,
}

/// The result of updating one broker.
#[derive(Default)]
struct BrokerUpdate {
    changes: Vec<String>,
    awaits_certificate: bool,
    is_expiring: bool,
}

/// Queries the registered addresses of all brokers concurrently, and corrects those that differ.
pub async fn update_advertised(
    cluster: &ValidatedCluster,
    brokers: &[DesiredAddresses],
    identity: Option<&Identity>,
) -> AddressUpdates {
    let Some(identity) = identity else { return AddressUpdates::default() };

    let results = join_all(brokers.iter().map(|broker| update_broker(cluster, broker, identity))).await;

    let mut updates = AddressUpdates::default();
    for (broker, update) in brokers.iter().zip(results) {
        match update {
            Ok(update) => {
                updates.awaiting_certificate.extend(update.awaits_certificate.then_some(broker.id));
                updates.expiring.extend(update.is_expiring.then_some(broker.id));
                if !update.changes.is_empty() {
                    let summary = format!("broker {}: {}", broker.id, update.changes.join(", "));
                    tracing::info!(
                        cluster = cluster.name,
                        changes = summary,
                        "updated a broker's advertised listeners"
                    );
                    updates.changes.push(summary);
                }
            }
            Err(error) if broker.is_ready && !broker.addresses.is_empty() => {
                tracing::warn!(
                    cluster = cluster.name, node = broker.id.0, %error,
                    "failed to update a broker's advertised listeners, so clients may get an outdated \
                     address; retrying at the next reconciliation"
                );
                updates.unreachable.insert(broker.id, error.to_string());
            }
            Err(error) => {
                tracing::debug!(
                    cluster = cluster.name, node = broker.id.0, %error,
                    "skipped updating the advertised listeners of a starting node"
                );
            }
        }
    }

    updates
}

async fn update_broker(
    cluster: &ValidatedCluster,
    broker: &DesiredAddresses,
    identity: &Identity,
) -> Result<BrokerUpdate, AdminError> {
    let address = names::admin_address(&broker.name, &cluster.namespace);
    let client = |name: &str| AdminClient::new(identity, address.clone(), name, REQUEST_TIMEOUT);
    let node_client = client(&names::service_host(&broker.name, &cluster.namespace))?;
    let registered = if broker.addresses.is_empty() {
        node_client.state().await.map(|_| admin::Addresses::default())?
    } else {
        node_client.addresses().await?
    };

    let peer_certificate = node_client.peer_certificate().and_then(CertificateInfo::from_der);
    let is_expiring =
        peer_certificate.is_some_and(|certificate| certificate.is_renewal_overdue(clock::now()));

    let mut desired = broker.addresses.clone();
    let mut update = BrokerUpdate { is_expiring, ..BrokerUpdate::default() };
    let new_hosts = new_tls_hosts(&registered, broker);
    for (listener, host) in &new_hosts {
        // The admin port presents the same certificate as the listeners, so connecting with the new host as
        // the server name verifies it.
        if client(host)?.addresses().await.is_err() {
            desired.remove(listener);
            update.awaits_certificate = true;
        }
    }

    if let Some((next, changes)) = diff_addresses(&registered, &desired) {
        if !new_hosts.is_empty() {
            sleep(TLS_RELOAD_DELAY).await;
        }
        node_client.set_addresses(&next).await?;
        update.changes = changes;
    }

    Ok(update)
}

/// Returns the TLS listeners whose advertised host changes, each with its new host.
fn new_tls_hosts(registered: &admin::Addresses, broker: &DesiredAddresses) -> Vec<(String, String)> {
    let is_new = |listener: &String, desired: &Address| match registered.0.get(listener) {
        Some(Some(current)) => current.host != desired.host,
        Some(None) => true,
        None => false,
    };

    let with_tls = broker.addresses.iter().filter(|(listener, _)| broker.with_tls.contains(*listener));
    let new = with_tls.filter(|(listener, address)| is_new(listener, address));
    new.map(|(listener, address)| (listener.clone(), address.host.clone())).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{cluster, validated};
    use serde_json::{Value, json};

    fn address(host: &str, port: u16) -> Address {
        Address { host: host.to_owned(), port }
    }

    fn desired_for_pod_status(status: &Value) -> Vec<DesiredAddresses> {
        let cluster = validated(&cluster(|_| {}), &Observed::default()).unwrap();
        let pod = json!({
            "metadata": {"name": "demo-main-0-0", "labels": {names::BROKER: "true"}},
            "spec": {"containers": [{"name": "broker"}], "nodeName": "m0"},
            "status": status,
        });
        let observed = Observed { pods: vec![serde_json::from_value(pod).unwrap()], ..Observed::default() };
        compute_desired(&cluster, &observed, &Addresses::node_ports([("demo-main-0-external", 31_001)]))
    }

    #[test]
    fn derives_the_addresses_of_a_running_broker_from_its_pod() {
        let running = json!([{"name": "broker", "image": "", "imageID": "", "ready": true, "restartCount": 0, "state": {"running": {}}}]);
        let mut status = json!({"hostIP": "10.0.0.7", "containerStatuses": running});
        let [broker] = desired_for_pod_status(&status).try_into().unwrap();
        assert!(!broker.is_ready);
        let expected = [
            ("EXTERNAL", address("10.0.0.7", 31_001)),
            ("INTERNAL", address("demo-main-0.shop.svc", 9092)),
            ("REPLICATION", address("demo-main-0.shop.svc", 9091)),
        ];
        assert_eq!(broker.addresses, expected.map(|(name, address)| (name.to_owned(), address)).into());

        status["conditions"] = json!([{"type": "Ready", "status": "True"}]);
        assert!(desired_for_pod_status(&status)[0].is_ready);

        status["containerStatuses"][0]["state"] = json!({"waiting": {"reason": "CrashLoopBackOff"}});
        assert_eq!(desired_for_pod_status(&status), []);
    }

    #[test]
    fn updates_only_changed_addresses_of_registered_listeners() {
        let desired = |pairs: &[(&str, Address)]| -> BTreeMap<_, _> {
            pairs.iter().map(|(name, address)| ((*name).to_owned(), address.clone())).collect()
        };
        let old = address("10.0.0.7", 31_001);
        let new = address("fd00::7", 31_001);
        let registered = admin::Addresses(BTreeMap::from([
            ("EDGE".to_owned(), None),
            ("EXTERNAL".to_owned(), Some(old.clone())),
            ("REPLICATION".to_owned(), Some(address("a", 9091))),
        ]));

        let same = desired(&[("EXTERNAL", old), ("REPLICATION", address("a", 9091))]);
        assert_eq!(diff_addresses(&registered, &same), None);
        assert_eq!(
            diff_addresses(&registered, &desired(&[("LATER", new.clone())])),
            None,
            "a new listener needs a restart"
        );
        assert_eq!(diff_addresses(&registered, &desired(&[])), None, "registered addresses are kept");

        let edge = address("edge.example", 443);
        let (next, changes) =
            diff_addresses(&registered, &desired(&[("EXTERNAL", new.clone()), ("EDGE", edge.clone())]))
                .unwrap();
        assert_eq!(next.0["EXTERNAL"], Some(new));
        assert_eq!((&next.0["EDGE"], &next.0["REPLICATION"]), (&Some(edge), &registered.0["REPLICATION"]));
        assert_eq!(
            changes,
            [
                "listener EDGE now advertises edge.example:443",
                "listener EXTERNAL now advertises [fd00::7]:31001"
            ]
        );
    }

    #[test]
    fn a_new_host_of_a_listener_with_tls_has_to_be_in_the_certificate_first() {
        let registered = admin::Addresses(BTreeMap::from([
            ("SAME".to_owned(), Some(address("a", 1))),
            ("OTHER".to_owned(), Some(address("a", 1))),
            ("FIRST".to_owned(), None),
            ("PLAIN".to_owned(), Some(address("a", 1))),
        ]));
        let desired_hosts = [("SAME", "a"), ("OTHER", "b"), ("FIRST", "c"), ("PLAIN", "d"), ("LATER", "e")];
        let broker = DesiredAddresses {
            id: NodeId(0),
            name: "demo-main-0".to_owned(),
            is_ready: true,
            addresses: desired_hosts.map(|(name, host)| (name.to_owned(), address(host, 2))).into(),
            with_tls: ["SAME", "OTHER", "FIRST", "LATER"].map(str::to_owned).into(),
        };

        let expected =
            [("FIRST", "c"), ("OTHER", "b")].map(|(name, host)| (name.to_owned(), host.to_owned()));
        assert_eq!(new_tls_hosts(&registered, &broker), expected);
    }
}
