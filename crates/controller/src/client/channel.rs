//! The broker's channel to the active controller: a direct call if the controller is on this node, otherwise
//! a network connection.

use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use ottla_client::{CallError, Connection, ConnectionOptions, Versions, address};
use ottla_common::clock;
use ottla_common::peer::{AlterPartitionClient, PeerError};
use ottla_quorum::MetadataImage;
use ottla_security::connect_to_node;
use ottla_wire::messages::{
    AllocateProducerIdsRequest, AlterPartitionRequest, AlterPartitionResponse, AssignReplicasToDirsRequest,
    BrokerHeartbeatRequest, BrokerRegistrationRequest, ControllerRegistrationRequest, CreateTopicsRequest,
};
use ottla_wire::{ErrorCode, Request, Str};
use parking_lot::Mutex;
use tokio::time::Instant;

use crate::handle::ControllerHandle;
use crate::mutation_quota::Unlimited;
use crate::network::MAX_IDLE_TIME;
use crate::task::Leadership;

const MAX_RESPONSE_BYTES: usize = 16 << 20;

/// A request that a broker sends to the active controller.
pub trait ControllerRequest: Request + Send + Sync {
    /// Handles the request without a connection, when this node is the active controller.
    fn handle_locally(
        self,
        controller: &ControllerHandle,
        version: i16,
    ) -> impl Future<Output = Self::Response> + Send;

    /// The response's top-level error code.
    fn error_code(response: &Self::Response) -> i16;
}

/// Sends requests to the active controller, one at a time. Clone it for another connection.
#[derive(Debug)]
pub struct ControllerChannel {
    controller: ControllerHandle,
    options: ConnectionOptions,
    connection: Option<IdleConnection>,
    max_idle_time: Duration,
    /// The API versions of the controller that any clone of this channel last connected to.
    api_versions: Arc<Mutex<Option<ControllerVersions>>>,
}

/// A connection between two requests.
#[derive(Debug)]
struct IdleConnection {
    connection: Connection,
    leader: Leadership,
    since: Instant,
}

/// A quorum leader and the API versions that it supports.
type ControllerVersions = (Leadership, Arc<Versions>);

impl Clone for ControllerChannel {
    fn clone(&self) -> Self {
        let controller = self.controller.clone();
        let options = self.options.clone();
        let api_versions = Arc::clone(&self.api_versions);
        Self { controller, options, connection: None, max_idle_time: self.max_idle_time, api_versions }
    }
}

impl ControllerChannel {
    /// Creates a channel that identifies itself as `client_id`. Remote requests time out after `timeout`.
    pub fn new(controller: ControllerHandle, client_id: Str, timeout: Duration) -> Self {
        let security = controller.links().to_controllers();
        let options =
            ConnectionOptions { client_id, timeout, max_response_bytes: MAX_RESPONSE_BYTES, security };
        Self {
            controller,
            options,
            connection: None,
            max_idle_time: MAX_IDLE_TIME,
            api_versions: Arc::default(),
        }
    }

    /// Makes the channel reuse its connection however long it was idle.
    #[must_use]
    pub fn without_idle_limit(self) -> Self {
        Self { max_idle_time: Duration::MAX, ..self }
    }

    /// Whether this node is the active controller, so that [`ControllerChannel::call`] needs no connection.
    pub fn is_local(&self) -> bool {
        self.controller.is_active()
    }

    /// The latest committed metadata on this node.
    pub fn image(&self) -> Arc<MetadataImage> {
        self.controller.image()
    }

    /// The API versions that the active controller supports. `None` if it runs on this node, or if there has
    /// been no connection to it yet.
    pub fn api_versions(&self) -> Option<Arc<Versions>> {
        let leader = self.controller.watch_leadership();
        let current = leader.borrow();
        let cached = self.api_versions.lock();
        let (_, versions) =
            cached.as_ref().filter(|(leadership, _)| *leadership == *current && !current.is_active_here)?;
        Some(Arc::clone(versions))
    }

    /// Sends a request without retrying. `build` creates it for the negotiated API version.
    ///
    /// # Errors
    /// There is no reachable active controller, or the contacted node is not the active controller. The
    /// caller may retry after [`ControllerChannel::back_off`].
    pub async fn call<R: ControllerRequest>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let response = if self.is_local() {
            let version = *R::VERSIONS.end();
            build(version).handle_locally(&self.controller, version).await
        } else {
            self.call_remote(build).await?
        };

        if R::error_code(&response) == ErrorCode::NotController.code() {
            self.connection = None;
            return Err(PeerError("the contacted node is not the active controller".to_owned()));
        }
        Ok(response)
    }

    /// Like [`ControllerChannel::call`], but accepts any request type and always uses the network.
    ///
    /// # Errors
    /// As for [`ControllerChannel::call`], except that `NOT_CONTROLLER` is returned in the response.
    pub async fn call_remote<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        let peer_error = |error: CallError| PeerError(error.to_string());
        let leader = self.controller.watch_leadership().borrow().clone();
        // Take the connection out of `self`, so that a canceled call cannot leave a half-read connection
        // behind.
        let idle = self.connection.take();
        let idle = idle.filter(|idle| idle.leader == leader && idle.since.elapsed() <= self.max_idle_time);

        let exchange = async {
            let mut connection = match idle {
                Some(idle) => idle.connection,
                None => {
                    let (host, port) = leader.address.as_ref().ok_or_else(no_active_controller)?;
                    let new_connection = connect_to_node(&address(host, *port), self.options.clone()).await;
                    let new_connection = new_connection.map_err(peer_error)?;
                    *self.api_versions.lock() = Some((leader.clone(), Arc::clone(new_connection.versions())));
                    new_connection
                }
            };
            let result = connection.send_for(build).await;
            Ok((connection, result))
        };

        let (connection, result) = tokio::select! {
            exchanged = exchange => exchanged?,
            () = self.wait_for_new_leader(&leader) => return Err(PeerError("the active controller changed during the request".to_owned())),
        };

        if result.as_ref().err().is_none_or(CallError::is_connection_reusable) {
            self.connection = Some(IdleConnection { connection, leader, since: Instant::now() });
        }
        result.map_err(peer_error)
    }

    /// Waits until another node leads the quorum. The contacted node may then never respond.
    async fn wait_for_new_leader(&self, contacted: &Leadership) {
        let mut leader = self.controller.watch_leadership();
        // This fails only if the local controller has stopped. The response may still arrive.
        if leader.wait_for(|current| current.id != contacted.id && current.id.is_some()).await.is_err() {
            std::future::pending::<()>().await;
        }
    }

    /// Waits for `time`, or until the quorum's leadership changes.
    pub async fn back_off(&self, time: Duration) {
        let mut leader = self.controller.watch_leadership();
        leader.mark_unchanged();

        // `changed` fails only if the local controller has stopped. Wait for the timeout in that case, so
        // that the caller does not retry in a busy loop.
        let changed = async {
            if leader.changed().await.is_err() {
                std::future::pending::<()>().await;
            }
        };
        let _ = tokio::time::timeout(time, changed).await;
    }
}

fn no_active_controller() -> PeerError {
    PeerError("no active controller is known".to_owned())
}

impl AlterPartitionClient for ControllerChannel {
    async fn alter_partition(
        &mut self,
        build: impl FnOnce(i16) -> AlterPartitionRequest + Send,
    ) -> Result<AlterPartitionResponse, PeerError> {
        self.call(build).await
    }
}

macro_rules! impl_controller_request {
    ($($request:ident => |$controller:ident, $body:ident, $version:ident| $decide:expr;)+) => {
        $(impl ControllerRequest for $request {
            async fn handle_locally(self, $controller: &ControllerHandle, $version: i16) -> Self::Response {
                let $body = self;
                $decide.await
            }

            fn error_code(response: &Self::Response) -> i16 {
                response.error_code
            }
        })+
    };
}

impl_controller_request! {
    BrokerRegistrationRequest => |controller, body, version| controller.broker_registration(body, version);
    BrokerHeartbeatRequest => |controller, body, _version| controller.broker_heartbeat(body, clock::monotonic_ms());
    ControllerRegistrationRequest => |controller, body, _version| controller.controller_registration(body);
    AlterPartitionRequest => |controller, body, version| controller.alter_partition(body, version);
    AllocateProducerIdsRequest => |controller, body, _version| controller.allocate_producer_ids(body);
    AssignReplicasToDirsRequest => |controller, body, _version| controller.assign_replicas_to_dirs(body);
}

impl ControllerRequest for CreateTopicsRequest {
    async fn handle_locally(self, controller: &ControllerHandle, _: i16) -> Self::Response {
        controller.create_topics(self, Unlimited).await
    }

    /// There is no top-level error code, but `NOT_CONTROLLER` is set on every topic.
    fn error_code(response: &Self::Response) -> i16 {
        response.topics.first().map_or(0, |topic| topic.error_code)
    }
}
