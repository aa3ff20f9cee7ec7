//! Sends the quorum's requests to other nodes, with one connection and one in-flight request per node.

use std::collections::HashMap;
use std::io;
use std::sync::Arc;
use std::sync::mpsc::Sender;
use std::time::Duration;

use ottla_client::{CallError, Connection, ConnectionOptions, address};
use ottla_quorum::{CorrelationId, Destination, Inbound, QuorumRequest, QuorumResponse, RequestFailure};
use ottla_security::connect_to_node;
use ottla_wire::ErrorCode;
use parking_lot::Mutex;
use tokio::runtime::Handle;
use tokio::sync::mpsc::{UnboundedReceiver, UnboundedSender, unbounded_channel};
use tokio::time::Instant;
use tracing::{debug, warn};

use crate::metrics::MetricsRecorder;
use crate::task::{Message, NetworkChannel};

/// A connection to a controller that was idle for longer is replaced. A firewall may have dropped it
/// silently, and the next request would then wait for its whole timeout.
pub(crate) const MAX_IDLE_TIME: Duration = Duration::from_secs(5);

/// A queued request.
struct PendingRequest {
    to: Destination,
    correlation: CorrelationId,
    request: QuorumRequest,
}

/// The connections to the other quorum nodes. Each result is sent to the controller thread as a `Message`.
pub(super) struct Network {
    runtime: Handle,
    options: ConnectionOptions,
    messages: Sender<Message>,
    nodes: HashMap<i32, UnboundedSender<PendingRequest>>,
    in_flight: usize,
    metrics: Arc<Mutex<MetricsRecorder>>,
}

impl Network {
    /// `runtime` runs the connections.
    pub(super) fn new(
        runtime: Handle,
        options: ConnectionOptions,
        messages: Sender<Message>,
        metrics: Arc<Mutex<MetricsRecorder>>,
    ) -> Self {
        Self { runtime, options, messages, nodes: HashMap::new(), in_flight: 0, metrics }
    }
}

impl NetworkChannel for Network {
    fn send(&mut self, to: Destination, correlation: CorrelationId, request: QuorumRequest) {
        let runtime = &self.runtime;
        let options = &self.options;
        let messages = &self.messages;
        let metrics = &self.metrics;
        let node = self.nodes.entry(to.id).or_insert_with(|| {
            let (requests, receiver) = unbounded_channel();
            let node = PeerConnection {
                options: options.clone(),
                connection: None,
                last_used: Instant::now(),
                cluster_id_mismatch: false,
                metrics: Arc::clone(metrics),
            };
            runtime.spawn(node.run(receiver, messages.clone()));
            requests
        });

        if node.send(PendingRequest { to, correlation, request }).is_ok() {
            self.in_flight += 1;
        }
    }

    fn request_completed(&mut self) {
        self.in_flight = self.in_flight.saturating_sub(1);
    }

    fn in_flight(&self) -> usize {
        self.in_flight
    }
}

struct PeerConnection {
    options: ConnectionOptions,
    connection: Option<(String, Connection)>,
    last_used: Instant,
    cluster_id_mismatch: bool,
    metrics: Arc<Mutex<MetricsRecorder>>,
}

impl PeerConnection {
    async fn run(mut self, mut requests: UnboundedReceiver<PendingRequest>, messages: Sender<Message>) {
        while let Some(PendingRequest { to, correlation, request }) = requests.recv().await {
            let from = to.id;
            let inbound = match self.send_request(&to, &request).await {
                Ok(response) => {
                    self.check_cluster_id(&to, &response);
                    Inbound::Response { from, correlation, response }
                }
                Err(error) => {
                    debug!(node = from, %error, "request to a quorum node failed");
                    Inbound::Failed { from, correlation, failure: classify_failure(&error) }
                }
            };

            if messages.send(Message::Response(inbound)).is_err() {
                return;
            }
        }
    }

    /// The quorum retries without logging, so a node with the wrong cluster ID would wait silently.
    fn check_cluster_id(&mut self, to: &Destination, response: &QuorumResponse) {
        let code = match response {
            QuorumResponse::Vote(body) => body.error_code,
            QuorumResponse::BeginQuorumEpoch(body) => body.error_code,
            QuorumResponse::Fetch(body) => body.error_code,
            _ => return,
        };

        let mismatch = code == ErrorCode::InconsistentClusterId.code();
        if mismatch && !self.cluster_id_mismatch {
            warn!(
                controller = address(&to.host, to.port),
                "a controller has another cluster ID than this node (INCONSISTENT_CLUSTER_ID): check the \
                 controllers' addresses, and compare cluster.id in the meta.properties of both nodes"
            );
        }
        self.cluster_id_mismatch = mismatch;
    }

    async fn send_request(
        &mut self,
        to: &Destination,
        request: &QuorumRequest,
    ) -> Result<QuorumResponse, CallError> {
        let address = address(&to.host, to.port);
        // Connections between followers are idle until an election, which has no time for a silent one.
        let is_fresh = self.last_used.elapsed() <= MAX_IDLE_TIME;
        let connection = match self.connection.take() {
            Some((connected_address, connection)) if is_fresh && connected_address == address => connection,
            _ => connect_to_node(&address, self.options.clone()).await?,
        };
        let (_, connection) = self.connection.insert((address, connection));

        let result = exchange(connection, request).await;
        self.last_used = Instant::now();
        self.metrics.lock().traffic += connection.take_traffic();
        if result.as_ref().err().is_some_and(|error| !error.is_connection_reusable()) {
            self.connection = None;
        }
        result
    }
}

async fn exchange(connection: &mut Connection, request: &QuorumRequest) -> Result<QuorumResponse, CallError> {
    use QuorumRequest as Request;
    use QuorumResponse as Response;
    Ok(match request {
        Request::Vote(body) => Response::Vote(connection.send(body).await?),
        Request::BeginQuorumEpoch(body) => Response::BeginQuorumEpoch(connection.send(body).await?),
        Request::EndQuorumEpoch(body) => Response::EndQuorumEpoch(connection.send(body).await?),
        Request::Fetch(body) => Response::Fetch(Box::new(connection.send(&**body).await?)),
        Request::FetchSnapshot(body) => Response::FetchSnapshot(connection.send(body).await?),
        Request::AddRaftVoter(body) => Response::AddRaftVoter(connection.send(body).await?),
        Request::RemoveRaftVoter(body) => Response::RemoveRaftVoter(connection.send(body).await?),
        Request::UpdateRaftVoter(body) => Response::UpdateRaftVoter(connection.send(body).await?),
    })
}

fn classify_failure(error: &CallError) -> RequestFailure {
    match error {
        CallError::Unsupported(_) => RequestFailure::UnsupportedVersion,
        CallError::Io { source, .. } if source.kind() != io::ErrorKind::TimedOut => {
            RequestFailure::Disconnected
        }
        _ => RequestFailure::TimedOut,
    }
}
