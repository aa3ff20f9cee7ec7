//! Resolves the registered brokers' addresses, which may use the reserved connections. On a listener that
//! clients share, only its address tells a broker from a client before the connection takes memory.

use std::collections::BTreeMap;
use std::net::IpAddr;
use std::sync::Arc;

use ottla_quorum::image::BrokerImage;

use crate::broker::Broker;

/// The addresses of each registration, by broker ID and broker epoch.
type Addresses = BTreeMap<(i32, i64), Vec<IpAddr>>;

/// Resolves each registration once, or until it has an address.
pub(super) async fn follow_registrations(broker: Arc<Broker>) {
    let listener = broker.config.inter_broker_listener_name.as_str();
    let mut changes = broker.controller.image_changes();
    let mut known = Addresses::new();

    loop {
        let cluster = Arc::clone(&changes.borrow_and_update().cluster);
        let mut current = Addresses::new();
        for registration in cluster.brokers.values() {
            let key = (registration.id, registration.epoch);
            let addresses = match known.remove(&key) {
                Some(addresses) if !addresses.is_empty() => addresses,
                _ => resolve(registration, listener).await,
            };
            current.insert(key, addresses);
        }

        broker.resources.connections.set_broker_addresses(current.values().flatten().copied().collect());
        known = current;

        if changes.wait_for(|image| !Arc::ptr_eq(&image.cluster, &cluster)).await.is_err() {
            return;
        }
    }
}

async fn resolve(registration: &BrokerImage, listener: &str) -> Vec<IpAddr> {
    let Some(endpoint) = registration.endpoints.iter().find(|endpoint| *endpoint.name == *listener) else {
        return Vec::new();
    };

    // Replication reports the hosts that do not resolve.
    let addresses = tokio::net::lookup_host((&*endpoint.host, endpoint.port)).await;
    addresses.into_iter().flatten().map(|address| address.ip().to_canonical()).collect()
}
