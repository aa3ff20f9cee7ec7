//! The controller's listeners (`controller.listener.names`), which every node with the controller role has.
//! They serve the other nodes of the cluster, and clients: directly (KIP-919) or through brokers (KIP-590).
//!
//! They have their own threads, memory and connection limits, so that client load cannot delay heartbeats or
//! the quorum.

mod envelope;
mod inter_node;

use std::net::SocketAddr;
use std::pin::pin;
use std::sync::{Arc, LazyLock};
use std::time::Duration;

use ottla_quorum::MetadataImage;
use ottla_wire::messages::{
    ApiVersionsRequest, DescribeAclsRequest, DescribeClusterRequest, DescribeConfigsRequest, EnvelopeRequest,
};
use ottla_wire::{ApiKey, Decoder};
use tokio::runtime::Handle;
use tokio_util::sync::CancellationToken;
use tokio_util::task::TaskTracker;
use tracing::{error, warn};

use crate::api::controller_apis::{self, CONTROLLER_APIS, Sender};
use crate::api::{
    Call, FatalRequestError, ParsedFrame, api_versions, delegation_tokens, describe_acls, describe_cluster,
    describe_configs,
};
use crate::broker::NodeContext;
use crate::config::{Config, ListenerName};
use crate::configuration::current_config;
use crate::net::{
    BindError, BoundSocket, ConnectionContext, ConnectionLimits, ConnectionSlots, Frame, HandlerFuture,
    HandlerOutcome, Listener, MemoryBudget, Service, ServiceResources, SocketOptions, timed,
};

/// The time that in-flight requests get to complete at shutdown.
const DRAIN_TIMEOUT: Duration = Duration::from_secs(5);

/// APIs that every controller serves, in addition to [`CONTROLLER_APIS`] and the inter-node APIs.
const LOCAL_APIS: &[ApiKey] = &[
    ApiKey::ApiVersions,
    ApiKey::DescribeConfigs,
    ApiKey::DescribeCluster,
    ApiKey::DescribeAcls,
    ApiKey::Envelope,
    ApiKey::SaslHandshake,
    ApiKey::SaslAuthenticate,
];

/// The running server of the controller's listeners.
#[derive(Debug)]
pub struct ControllerServer {
    stopping: CancellationToken,
    tasks: TaskTracker,
    connections: TaskTracker,
    addresses: Vec<(ListenerName, SocketAddr)>,
}

/// Binds this node's listeners that `controller.listener.names` lists. `runtime` will serve them.
///
/// # Errors
/// An address cannot be bound.
pub async fn bind(config: &Config, runtime: &Handle) -> Result<Vec<Listener>, BindError> {
    let mut bound = Vec::new();
    let is_controller_listener =
        |listener: &&crate::config::Listener| config.controller_listener_names.contains(&listener.name);
    for listener in config.listeners.iter().filter(is_controller_listener) {
        let name = listener.name.clone();
        let options = SocketOptions::of(config);
        let socket = BoundSocket::bind(name, &listener.host, listener.port, options).await?;
        let _entered = runtime.enter();
        bound.push(socket.listen()?);
    }

    Ok(bound)
}

/// Serves listeners from [`bind`] on the same runtime, until [`ControllerServer::stop`].
pub fn start(node: Arc<NodeContext>, listeners: Vec<Listener>, runtime: &Handle) -> ControllerServer {
    let stopping = CancellationToken::new();
    let config = current_config(&node.config, &node.controller.image());
    let shares = crate::memory::plan().listeners(&config);
    let limits = ConnectionLimits::of(&config.network);
    let resources = ServiceResources {
        memory: MemoryBudget::new(shares.controller_request_bytes),
        connections: ConnectionSlots::new(limits, shares.controller_connections, 0),
        quotas: Arc::clone(&node.quotas),
        metrics: Arc::clone(&node.metrics),
        stopping: stopping.clone(),
    };
    let service = Arc::new(ControllerService { node, resources });

    let tasks = TaskTracker::new();
    let connections = TaskTracker::new();
    let addresses =
        listeners.iter().filter_map(|listener| Some((listener.name().clone(), listener.local_addr().ok()?)));
    let addresses = addresses.collect();

    tasks.spawn_on(follow_metadata(Arc::clone(&service)), runtime);
    let removal = delegation_tokens::remove_expired(Arc::clone(&service.node));
    tasks.spawn_on(stopping.clone().run_until_cancelled_owned(removal), runtime);

    for listener in listeners {
        let policy = service.node.access.policy(listener.name());
        tasks.spawn_on(listener.serve(Arc::clone(&service), policy, connections.clone()), runtime);
    }

    ControllerServer { stopping, tasks, connections, addresses }
}

impl ControllerServer {
    /// The listeners with their addresses.
    pub fn addresses(&self) -> &[(ListenerName, SocketAddr)] {
        &self.addresses
    }

    /// Stops accepting connections, and completes the in-flight requests. The controller itself keeps
    /// running.
    pub async fn stop(self) {
        self.stopping.cancel();
        self.tasks.close();
        self.connections.close();

        let drained = async {
            self.tasks.wait().await;
            self.connections.wait().await;
        };
        if tokio::time::timeout(DRAIN_TIMEOUT, drained).await.is_err() {
            warn!(
                connections = self.connections.len(),
                "timed out waiting for controller connections to close during shutdown; \
                 shutting down anyway"
            );
        }
    }
}

/// The state that all controller connections share.
#[derive(Debug)]
struct ControllerService {
    node: Arc<NodeContext>,
    resources: ServiceResources,
}

impl ControllerService {
    /// Whether the security metadata or this node's dynamic configs differ between the images.
    fn settings_differ(&self, before: &MetadataImage, now: &MetadataImage) -> bool {
        let id = self.node.node_id;
        let configs = |image: &MetadataImage| (image.configs.default_broker(), image.configs.broker(id));
        !Arc::ptr_eq(&before.security, &now.security) || configs(before) != configs(now)
    }

    fn apply_settings(&self, image: &MetadataImage) {
        self.node.quotas.set(&image.security);
        if !self.node.config.roles.broker {
            self.node.access.configure(image.configs.broker(self.node.node_id));
        }
        self.resources
            .connections
            .set_limits(ConnectionLimits::of(&current_config(&self.node.config, image).network));
    }
}

impl Service for ControllerService {
    fn start(
        self: &Arc<Self>,
        peer: &mut ConnectionContext,
        frame: Frame,
    ) -> Result<HandlerFuture, FatalRequestError> {
        match Call::parse_frame(&SUPPORTED_APIS, &self.node, peer, frame)? {
            ParsedFrame::Call(call, body) => {
                call.context.connection_state.mark_as_node();
                route(Arc::clone(&self.node), call, body)
            }
            ParsedFrame::Handled(handling) => Ok(handling),
        }
    }

    fn resources(&self) -> &ServiceResources {
        &self.resources
    }
}

/// All APIs that the listeners serve, each in all its stable versions.
static SUPPORTED_APIS: LazyLock<Vec<ApiKey>> =
    LazyLock::new(|| [LOCAL_APIS, CONTROLLER_APIS, inter_node::SERVED].concat());

fn route(node: Arc<NodeContext>, call: Call, body: Decoder) -> Result<HandlerFuture, FatalRequestError> {
    match call.api {
        ApiKey::ApiVersions => {
            let request: ApiVersionsRequest = call.decode(body)?;
            Ok(Box::pin(async move {
                let image = node.controller.image();
                let versions = SUPPORTED_APIS.iter().copied().map(api_versions::range);
                let response = api_versions::build_response(versions, &image, &call.context, &request);
                call.encode(&response).map(HandlerOutcome::Now)
            }))
        }
        ApiKey::DescribeConfigs => {
            let request: DescribeConfigsRequest = call.decode(body)?;
            Ok(Box::pin(async move {
                let image = node.controller.image();
                let (mut response, handler_time) = timed(pin!(async {
                    describe_configs::build_response(&node, &image, &call.context, request)
                }))
                .await;
                response.throttle_time_ms = call.context.throttle_time(&node.quotas, handler_time);
                call.encode(&response).map(HandlerOutcome::Now)
            }))
        }
        ApiKey::DescribeAcls => {
            let request: DescribeAclsRequest = call.decode(body)?;
            Ok(Box::pin(async move {
                let (mut response, handler_time) =
                    timed(pin!(async { describe_acls::build_response(&node, &call.context, request) })).await;
                response.throttle_time_ms = call.context.throttle_time(&node.quotas, handler_time);
                call.encode(&response).map(HandlerOutcome::Now)
            }))
        }
        ApiKey::DescribeCluster => {
            let request: DescribeClusterRequest = call.decode(body)?;
            Ok(Box::pin(async move {
                let (mut response, handler_time) =
                    timed(pin!(describe_cluster::controllers(&node, &call.context, request))).await;
                response.throttle_time_ms = call.context.throttle_time(&node.quotas, handler_time);
                call.encode(&response).map(HandlerOutcome::Now)
            }))
        }
        ApiKey::Envelope => {
            let request: EnvelopeRequest = call.decode(body)?;
            Ok(Box::pin(async move {
                let response = envelope::handle(&node, &call, request).await;
                call.encode(&response).map(HandlerOutcome::Now)
            }))
        }
        api if CONTROLLER_APIS.contains(&api) => Ok(Box::pin(async move {
            let outcome = controller_apis::dispatch(&node, call, body, Sender::Client)?.await?;
            Ok(HandlerOutcome::Now(outcome.response))
        })),
        _ => inter_node::route(node, call, body),
    }
}

/// Applies quotas and dynamic configs whenever they change in the metadata.
async fn follow_metadata(service: Arc<ControllerService>) {
    let mut changes = service.node.controller.image_changes();
    let mut before: Option<Arc<MetadataImage>> = None;
    loop {
        let image = Arc::clone(&changes.borrow_and_update());
        if before.replace(Arc::clone(&image)).is_none_or(|before| service.settings_differ(&before, &image)) {
            let task_service = Arc::clone(&service);
            // This may block on DNS.
            if tokio::task::spawn_blocking(move || task_service.apply_settings(&image)).await.is_err() {
                error!(
                    "internal error: the task that applies connection limits and quotas to the controller \
                     listeners panicked, so their last change may not be in effect. Restart this node and \
                     report this bug"
                );
            }
        }

        tokio::select! {
            changed = changes.changed() => if changed.is_err() { return },
            () = service.resources.stopping.cancelled() => return,
        }
    }
}
