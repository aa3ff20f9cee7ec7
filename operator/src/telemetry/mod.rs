//! The operator's health endpoints and Prometheus metrics.

mod certificates;
mod clusters;
mod memory;
mod topics;

use crate::lease::Leadership;
use axum::{Router, extract::State, http::StatusCode, routing::get};
pub use certificates::{CertificateExpiries, Expiries};
pub use clusters::KafkaClusters;
pub use memory::MemoryUsage;
use prometheus_client::{
    encoding::{EncodeLabel, EncodeLabelSet, LabelSetEncoder, text::encode},
    metrics::{
        counter::Counter,
        family::Family,
        gauge::Gauge,
        histogram::{Histogram, exponential_buckets},
    },
    registry::Registry,
};
use std::{
    io::ErrorKind,
    net::{Ipv4Addr, Ipv6Addr, SocketAddr},
    sync::{
        Arc,
        atomic::{AtomicBool, AtomicU64, Ordering},
    },
    time::Duration,
};
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
pub use topics::KafkaTopics;

/// Labels of a reconcile.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
pub struct ReconcileLabels {
    /// Kind of the resource.
    pub kind: &'static str,
    /// The outcome, as a reason from a fixed set.
    pub result: &'static str,
}

/// Labels of a shutdown permit request, which asks the active controller whether a node can stop safely.
#[derive(Clone, Debug, PartialEq, Eq, Hash, EncodeLabelSet)]
struct PermitLabels {
    answer: &'static str,
}

/// The metrics of this process.
pub struct Metrics {
    registry: Registry,
    reconciles: Family<ReconcileLabels, Counter>,
    durations: Histogram,
    leader: Gauge,
    kafka_requests: Counter,
    kafka_changes: Counter,
    kubernetes_writes: Counter,
    restarts: Counter,
    permits: Family<PermitLabels, Counter>,
    /// Metrics of the metadata followers.
    pub metadata: MetadataMetrics,
    /// Metrics derived from the status of KafkaClusters.
    pub clusters: KafkaClusters,
    /// The expiry times of CAs and certificates.
    pub certificates: CertificateExpiries,
    /// Metrics of KafkaTopics.
    pub topics: KafkaTopics,
    /// Metrics of KafkaConnects and KafkaConnectors, which the web UI also shows.
    pub connect: ottla_connect::Overview,
}

/// Labels that identify a cluster. The name is exported twice, because many monitoring setups use `cluster`
/// for the Kubernetes cluster, while `ottla_cluster` is unambiguous.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct ClusterLabels {
    /// The KafkaCluster's namespace.
    pub namespace: String,
    /// The KafkaCluster's name.
    pub cluster: String,
}

impl EncodeLabelSet for ClusterLabels {
    fn encode(&self, encoder: &mut LabelSetEncoder<'_>) -> Result<(), std::fmt::Error> {
        for (key, value) in
            [("namespace", &self.namespace), ("cluster", &self.cluster), ("ottla_cluster", &self.cluster)]
        {
            (key, value.as_str()).encode(encoder.encode_label())?;
        }
        Ok(())
    }
}

/// Metrics of the metadata followers and their images.
#[derive(Default)]
pub struct MetadataMetrics {
    fetches: Counter,
    offset: Family<ClusterLabels, Gauge>,
    confirmed: Family<ClusterLabels, Gauge<f64, AtomicU64>>,
    partitions: Family<ClusterLabels, Gauge>,
    under_replicated: Family<ClusterLabels, Gauge>,
}

impl MetadataMetrics {
    fn new(registry: &mut Registry) -> Self {
        let all = Self::default();
        registry.register(
            "metadata_fetches",
            "Fetch requests for the cluster's metadata log",
            all.fetches.clone(),
        );
        registry.register(
            "metadata_offset",
            "Last metadata log offset that the operator has read",
            all.offset.clone(),
        );
        registry.register(
            "metadata_confirmed_timestamp_seconds",
            "Time when the active controller last confirmed that the operator's metadata is current",
            all.confirmed.clone(),
        );
        registry.register("metadata_partitions", "Partitions in the cluster", all.partitions.clone());
        registry.register(
            "metadata_partitions_out_of_sync",
            "Under-replicated partitions in the cluster",
            all.under_replicated.clone(),
        );
        all
    }

    /// Counts a fetch request.
    pub fn fetched(&self) {
        self.fetches.inc();
    }

    /// Records that the image at `offset` is up to date. `counts` has the numbers of all and of
    /// under-replicated partitions, and is only given if more than the offset has changed.
    pub fn confirmed(&self, labels: &ClusterLabels, offset: i64, counts: Option<(usize, usize)>) {
        let now = crate::clock::now().as_duration();
        self.confirmed.get_or_create(labels).set(now.as_secs_f64());
        self.offset.get_or_create(labels).set(offset);
        if let Some((partitions, out_of_sync)) = counts {
            self.partitions.get_or_create(labels).set(gauge_value(partitions));
            self.under_replicated.get_or_create(labels).set(gauge_value(out_of_sync));
        }
    }

    /// Removes the series of a cluster.
    pub fn remove(&self, labels: &ClusterLabels) {
        self.confirmed.remove(labels);
        self.offset.remove(labels);
        self.partitions.remove(labels);
        self.under_replicated.remove(labels);
    }
}

fn gauge_value(count: usize) -> i64 {
    i64::try_from(count).unwrap_or(i64::MAX)
}

impl Default for Metrics {
    fn default() -> Self {
        let mut registry = Registry::with_prefix("ottla_operator");
        let reconciles = Family::default();
        registry.register("reconciles", "Reconciliations by resource kind and result", reconciles.clone());
        let durations = Histogram::new(exponential_buckets(0.005, 2.0, 12));
        registry.register("reconcile_duration_seconds", "Duration of reconciliations", durations.clone());

        let leader = Gauge::default();
        registry.register(
            "leader",
            "1 if this operator instance holds the leader election Lease",
            leader.clone(),
        );

        let kafka_requests = Counter::default();
        registry.register("kafka_requests", "Requests sent to brokers", kafka_requests.clone());
        let kafka_changes = Counter::default();
        registry.register("kafka_changes", "Mutating requests sent to brokers", kafka_changes.clone());
        let kubernetes_writes = Counter::default();
        let help = "Writes to the Kubernetes API server, excluding Lease updates";
        registry.register("kubernetes_writes", help, kubernetes_writes.clone());

        let restarts = Counter::default();
        registry.register("restarts", "Pods restarted to apply a spec change", restarts.clone());
        let permits = Family::default();
        // Initialize both series to zero, so that Prometheus sees the first increment.
        for answer in ["granted", "refused"] {
            drop(permits.get_or_create(&PermitLabels { answer }));
        }
        registry.register(
            "permits",
            "Shutdown permits requested from the active controller, by response",
            permits.clone(),
        );

        let metadata = MetadataMetrics::new(&mut registry);
        let clusters = KafkaClusters::default();
        registry.register_collector(Box::new(clusters.clone()));
        let certificates = CertificateExpiries::default();
        registry.register_collector(Box::new(certificates.clone()));
        let topics = KafkaTopics::new(&mut registry);
        let connect = ottla_connect::Overview::default();
        registry.register_collector(Box::new(connect.clone()));
        registry.register_collector(Box::new(memory::MemoryCollector));

        Self {
            registry,
            reconciles,
            durations,
            leader,
            kafka_requests,
            kafka_changes,
            kubernetes_writes,
            restarts,
            permits,
            metadata,
            clusters,
            certificates,
            topics,
            connect,
        }
    }
}

impl Metrics {
    /// The text of `/metrics`.
    #[cfg(test)]
    pub(crate) fn text(&self) -> String {
        let mut text = String::new();
        encode(&mut text, &self.registry).unwrap();
        text
    }

    /// Counts a reconcile.
    pub fn reconciled(&self, kind: &'static str, result: &'static str, duration: Duration) {
        self.reconciles.get_or_create(&ReconcileLabels { kind, result }).inc();
        self.durations.observe(duration.as_secs_f64());
    }

    /// Counts a request to a broker.
    pub fn count_kafka_request(&self) {
        self.kafka_requests.inc();
    }

    /// Counts a mutating request to a broker.
    pub fn count_kafka_change(&self) {
        self.kafka_changes.inc();
    }

    /// Counts a write to the API server.
    pub fn count_write(&self) {
        self.kubernetes_writes.inc();
    }

    /// Counts a node restart that applies a spec change.
    pub fn count_restart(&self) {
        self.restarts.inc();
    }

    /// Counts a response to a shutdown permit request.
    pub fn count_permit(&self, is_granted: bool) {
        let answer = if is_granted { "granted" } else { "refused" };
        self.permits.get_or_create(&PermitLabels { answer }).inc();
    }
}

/// The state of the health and metrics endpoints.
#[derive(Clone)]
pub struct Health {
    /// The metrics to export.
    pub metrics: Arc<Metrics>,
    /// Set after the initial sync of the caches.
    pub caches_synced: Arc<AtomicBool>,
    /// The source of the `leader` metric.
    pub leadership: Leadership,
    /// Whether metrics have the label `cluster`.
    pub cluster_label: bool,
}

/// Serves `/livez`, `/readyz`, `/metrics` and `extra_routes` until `stop`.
///
/// # Errors
/// When the address cannot be bound.
pub async fn serve(
    address: SocketAddr,
    health: Health,
    extra_routes: Router,
    stop: CancellationToken,
) -> std::io::Result<()> {
    let routes = Router::new()
        .route("/livez", get(async || "ok\n"))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(health)
        .merge(extra_routes);

    let listener = match TcpListener::bind(address).await {
        // Fall back to IPv4 if the kernel has no IPv6.
        Err(error) if address.ip() == Ipv6Addr::UNSPECIFIED && error.kind() != ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, address.port())).await?
        }
        result => result?,
    };

    let service = routes.into_make_service_with_connect_info::<SocketAddr>();
    axum::serve(listener, service).with_graceful_shutdown(stop.cancelled_owned()).await
}

async fn readyz(State(health): State<Health>) -> (StatusCode, &'static str) {
    if health.caches_synced.load(Ordering::Acquire) {
        (StatusCode::OK, "ok\n")
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "waiting for the initial sync of Kubernetes resources\n")
    }
}

async fn metrics(
    State(health): State<Health>,
) -> Result<([(&'static str, &'static str); 1], String), StatusCode> {
    health.metrics.leader.set(i64::from(health.leadership.check().is_ok()));
    let mut text = String::new();
    encode(&mut text, &health.metrics.registry).map_err(|_| StatusCode::INTERNAL_SERVER_ERROR)?;
    if !health.cluster_label {
        text = without_cluster(&text);
    }
    Ok(([("content-type", "application/openmetrics-text; version=1.0.0; charset=utf-8")], text))
}

/// Removes the label `cluster` from the metrics text. Assumes that it is never the first label and that its
/// values contain no quotes.
fn without_cluster(text: &str) -> String {
    let mut parts = text.split(",cluster=\"");
    let first = parts.next().unwrap_or_default().to_owned();
    parts.fold(first, |text, part| text + part.split_once('"').map_or(part, |(_, rest)| rest))
}
