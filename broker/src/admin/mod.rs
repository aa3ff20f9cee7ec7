//! Unauthenticated HTTP endpoints for probes and metrics on `ottla.http.listener`: `/livez`, `/readyz` and
//! `/metrics`. The admin port, `ottla.admin.listener`, requires a client certificate: see [`AdminService`].

mod activity;
mod addresses;
mod encoding;
mod handlers;
mod limited_listener;
mod metrics;
mod port;
mod privacy;

use std::io;
use std::net::{Ipv4Addr, Ipv6Addr};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use axum::Router;
use axum::extract::{ConnectInfo, State};
use axum::http::{HeaderMap, StatusCode};
use axum::response::{IntoResponse, Response};
use axum::routing::get;
use prometheus_client::registry::Registry;
use tokio::net::TcpListener;
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use crate::broker::Broker;
use crate::broker::NodeContext;

use limited_listener::LimitedListener;
use metrics::{
    BackupCollector, BrokerCollector, ClientMetricsCollector, ControllerCollector, GroupCollector,
    ProcessCollector, QuorumCollector, ReplicaCollector, SecurityCollector, ShareGroupLag, TieringCollector,
    WorkerCollector,
};
use privacy::Origin;

pub use handlers::AdminService;

/// The media type of the metrics.
const OPEN_METRICS: &str = "application/openmetrics-text; version=1.0.0; charset=utf-8";

/// A node's readiness check and metrics registry.
pub struct Admin {
    is_ready: Box<dyn Fn() -> bool + Send + Sync>,
    registry: Registry,
    node: Arc<NodeContext>,
    /// Collectors run here, so that the tasks that they start do not share a thread with the probes.
    workers: Handle,
}

impl Admin {
    /// Sets up readiness and metrics for a broker.
    pub fn for_broker(broker: &Arc<Broker>) -> Self {
        let mut registry = broker.metrics.registry();
        registry.register_collector(Box::new(BrokerCollector(Arc::downgrade(broker))));
        registry.register_collector(Box::new(ShareGroupLag(Arc::downgrade(broker))));
        registry.register_collector(Box::new(BackupCollector(Arc::downgrade(&broker.backup))));
        if let Some(tiering) = &broker.tiering {
            registry.register_collector(Box::new(TieringCollector(Arc::downgrade(tiering))));
        }
        registry.register_collector(Box::new(GroupCollector(Arc::downgrade(broker))));
        registry.register_collector(Box::new(ClientMetricsCollector(Arc::downgrade(broker))));
        registry.register_collector(Box::new(ReplicaCollector(Arc::downgrade(broker))));
        registry.register_collector(Box::new(WorkerCollector::new(&Handle::current())));
        register_node_collectors(&mut registry, &broker.node);
        if broker.config.roles.controller {
            registry.register_collector(Box::new(ControllerCollector(Arc::clone(&broker.node))));
        }

        let node = Arc::clone(&broker.node);
        let broker = Arc::clone(broker);
        Self { is_ready: Box::new(move || broker.is_ready()), registry, node, workers: Handle::current() }
    }

    /// Sets up readiness and metrics for a controller-only node. It is ready when it knows the quorum leader.
    pub fn for_controller(node: &Arc<NodeContext>) -> Self {
        let leader = node.controller.watch_leadership();
        let mut registry = node.metrics.registry();
        register_node_collectors(&mut registry, node);
        registry.register_collector(Box::new(ControllerCollector(Arc::clone(node))));

        Self {
            is_ready: Box::new(move || leader.borrow().id.is_some()),
            registry,
            node: Arc::clone(node),
            workers: Handle::current(),
        }
    }

    /// Whether only the local host may read names. The security file can enable the authorizer at any time.
    fn protects_names(&self) -> bool {
        !self.node.config.publishes_names_in_metrics() && self.node.access.config().authorizer.is_some()
    }
}

/// Registers the metrics that nodes of every role have.
fn register_node_collectors(registry: &mut Registry, node: &Arc<NodeContext>) {
    registry.register_collector(Box::new(SecurityCollector(Arc::clone(node))));
    registry.register_collector(Box::new(QuorumCollector(node.controller.clone())));
    registry.register_collector(Box::new(ProcessCollector::started_now()));
}

/// Set once the node has started. Until then the process is live but not ready.
type SharedAdmin = Arc<OnceLock<Admin>>;

/// Binds host and port. An empty host means every address.
///
/// # Errors
/// The address cannot be bound.
pub async fn bind(listener: Option<&(String, u16)>) -> io::Result<Option<TcpListener>> {
    let Some((host, port)) = listener else { return Ok(None) };
    if !host.is_empty() {
        return TcpListener::bind((host.as_str(), *port)).await.map(Some);
    }

    match TcpListener::bind((Ipv6Addr::UNSPECIFIED, *port)).await {
        // The kernel has no IPv6.
        Err(error) if error.kind() != io::ErrorKind::AddrInUse => {
            TcpListener::bind((Ipv4Addr::UNSPECIFIED, *port)).await.map(Some)
        }
        result => result.map(Some),
    }
}

/// Serves probes and metrics until `stopping` is canceled.
pub async fn serve(listener: TcpListener, shared: SharedAdmin, stopping: CancellationToken) {
    let app = Router::new()
        .route("/livez", get(livez))
        .route("/readyz", get(readyz))
        .route("/metrics", get(metrics))
        .with_state(shared);

    let service = app.into_make_service_with_connect_info::<Origin>();
    let listener = LimitedListener::new(listener);
    let server = axum::serve(listener, service).with_graceful_shutdown(stopping.cancelled_owned());
    if let Err(error) = server.await {
        warn!(%error, "http server failed, so the health and metrics endpoints are down; restart this node");
    }
}

/// Serves probes, live but not ready, for a process that cannot start its node yet. Returns after `time`,
/// even if binding failed.
pub async fn serve_not_ready(listener: Option<&(String, u16)>, time: Duration) {
    let unready = get(async || (StatusCode::SERVICE_UNAVAILABLE, "not ready\n"));
    let app = Router::new().route("/livez", get(livez)).route("/readyz", unready);

    let deadline = tokio::time::Instant::now() + time;
    if let Ok(Some(listener)) = bind(listener).await {
        // The timeout ends the server.
        drop(tokio::time::timeout_at(deadline, axum::serve(listener, app).into_future()).await);
    }
    tokio::time::sleep_until(deadline).await;
}

async fn livez() -> &'static str {
    "ok\n"
}

/// A broker is ready when it is unfenced, has recovered its logs, and is not shutting down.
async fn readyz(State(shared): State<SharedAdmin>) -> Response {
    if shared.get().is_some_and(|admin| (admin.is_ready)()) {
        "ok\n".into_response()
    } else {
        (StatusCode::SERVICE_UNAVAILABLE, "not ready\n").into_response()
    }
}

/// Encoding scans every partition and waits for the group coordinator, so it runs on the blocking pool.
async fn metrics(
    State(shared): State<SharedAdmin>,
    ConnectInfo(origin): ConnectInfo<Origin>,
    headers: HeaderMap,
) -> Response {
    let runtime = shared.get().map_or_else(Handle::current, |admin| admin.workers.clone());
    let response = runtime.spawn_blocking(move || encode_metrics(&shared, origin, &headers)).await;
    response.unwrap_or_else(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response())
}

fn encode_metrics(shared: &SharedAdmin, origin: Origin, headers: &HeaderMap) -> Response {
    let mut text = String::new();
    let Some(admin) = shared.get() else {
        return (StatusCode::SERVICE_UNAVAILABLE, "the broker has not started yet\n").into_response();
    };

    if let Err(error) = prometheus_client::encoding::text::encode(&mut text, &admin.registry) {
        return (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response();
    }
    if origin == Origin::Remote && admin.protects_names() {
        text = privacy::without_names(&text);
    }
    encoding::negotiated_response(headers, OPEN_METRICS, text)
}
