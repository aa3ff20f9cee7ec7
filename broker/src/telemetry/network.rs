//! Connections by listener (`kafka.server:type=socket-server-metrics`).

use prometheus_client::encoding::EncodeLabelSet;
use prometheus_client::metrics::counter::Counter;
use prometheus_client::metrics::family::Family;
use prometheus_client::metrics::gauge::Gauge;
use prometheus_client::registry::Registry;

use crate::config::ListenerName;

#[derive(Debug, Clone, PartialEq, Eq, Hash, EncodeLabelSet)]
struct ListenerLabel {
    listener: String,
}

/// Open and accepted connections.
#[derive(Debug, Default)]
pub struct NetworkMetrics {
    open_connections: Family<ListenerLabel, Gauge>,
    created: Family<ListenerLabel, Counter>,
    authenticated: Family<ListenerLabel, Counter>,
    denied: Family<ListenerLabel, Counter>,
}

/// Counts a connection as open until it is dropped.
#[derive(Debug)]
pub struct ConnectionGauge(Gauge);

impl Drop for ConnectionGauge {
    fn drop(&mut self) {
        self.0.dec();
    }
}

impl NetworkMetrics {
    /// Counts an accepted connection.
    pub fn connection_opened(&self, listener: &ListenerName) -> ConnectionGauge {
        let label = ListenerLabel { listener: listener.as_str().to_owned() };
        self.created.get_or_create(&label).inc();
        let gauge = self.open_connections.get_or_create(&label).clone();
        gauge.inc();
        ConnectionGauge(gauge)
    }

    /// Counts a successful authentication.
    pub fn authenticated(&self, listener: &ListenerName) {
        self.authenticated.get_or_create(&ListenerLabel { listener: listener.as_str().to_owned() }).inc();
    }

    /// Counts a failed authentication.
    pub fn authentication_failed(&self, listener: &ListenerName) {
        self.denied.get_or_create(&ListenerLabel { listener: listener.as_str().to_owned() }).inc();
    }

    pub(super) fn register(&self, registry: &mut Registry) {
        registry.register(
            "kafka_server_socket_server_metrics_connection_count",
            "Open connections",
            self.open_connections.clone(),
        );
        registry.register(
            "kafka_server_socket_server_metrics_connection_creation",
            "Accepted connections",
            self.created.clone(),
        );
        registry.register(
            "kafka_server_socket_server_metrics_successful_authentication",
            "Successful client authentications",
            self.authenticated.clone(),
        );
        registry.register(
            "kafka_server_socket_server_metrics_failed_authentication",
            "Failed client authentications",
            self.denied.clone(),
        );
    }
}
