//! The request handlers of the admin port. They respond from memory, except for restart permits, which the
//! controller thread grants.

use std::sync::{Arc, OnceLock};

use axum::Router;
use axum::body::Bytes;
use axum::extract::{DefaultBodyLimit, Path, State};
use axum::http::{StatusCode, header};
use axum::response::{IntoResponse, Response};
use axum::routing::{delete, get, post};
use ottla_client::admin::{
    ACCESS, ACTIVITY, ADDRESSES, Addresses, Blocker, BrokerState, CAUGHT_UP, CatchUpStatus, DENIED_WRITES,
    DeniedWritesRequest, LOAD, LogRecoveryCounts, MAX_LIST_LEN, NodeState, NotActive, PERMIT, PROGRESS,
    PermitRequest, QuorumState, STATE, ShutdownPermit, StopImpact, TIERING, TieringReport,
};
use ottla_common::clock;
use ottla_controller::ControllerError;
use ottla_controller::permits::{self, PermitDecision};
use ottla_quorum::image::PartitionImage;
use ottla_quorum::{MetadataImage, QuorumError};
use serde::Serialize;
use tokio::net::TcpListener;
use tokio_util::sync::CancellationToken;
use tracing::info;

use super::{activity, addresses, port};
use crate::broker::Broker;
use crate::broker::NodeContext;
use crate::partition::LogDirectory;

const MAX_REQUEST_BYTES: usize = 4096;

/// The admin port's HTTP service. Cheap to clone.
#[derive(Clone, Debug)]
pub struct AdminService(Arc<AdminContext>);

#[derive(Debug)]
struct AdminContext {
    node: Arc<NodeContext>,
    /// The log directories of the node's broker. They may still be opening their logs.
    directories: Vec<Arc<LogDirectory>>,
    broker: OnceLock<Arc<Broker>>,
}

impl AdminService {
    /// Creates the service for `node`. `directories` is empty if the node is not a broker.
    pub fn new(node: Arc<NodeContext>, directories: Vec<Arc<LogDirectory>>) -> Self {
        Self(Arc::new(AdminContext { node, directories, broker: OnceLock::new() }))
    }

    /// Sets the node's broker, once its logs are open.
    pub fn set_broker(&self, broker: &Arc<Broker>) {
        // Startup calls this only once.
        drop(self.0.broker.set(Arc::clone(broker)));
    }

    /// Serves clients that present a valid certificate, until `stopping` is canceled.
    pub async fn serve(self, listener: TcpListener, stopping: CancellationToken) {
        let certificate = self.0.node.access.inter_node.certificate().cloned().unwrap_or_default();
        let app = Router::new()
            .route(PERMIT, post(request_permit))
            .route(&format!("{PERMIT}/{{node}}"), delete(release_permit))
            .route(CAUGHT_UP, get(async |State(admin): State<Self>| json(StatusCode::OK, &admin.caught_up())))
            .route(ADDRESSES, get(registered_addresses).put(set_addresses))
            .route(STATE, get(async |State(admin): State<Self>| json(StatusCode::OK, &admin.state())))
            .route(
                ACCESS,
                get(async |State(admin): State<Self>| json(StatusCode::OK, &admin.0.node.access.report())),
            )
            .route(
                ACTIVITY,
                get(async |State(admin): State<Self>| admin.read_broker(activity::activity_report).await),
            )
            .route(
                LOAD,
                get(async |State(admin): State<Self>| admin.read_broker(activity::load_report).await),
            )
            .route(
                PROGRESS,
                get(async |State(admin): State<Self>| admin.read_broker(activity::offsets_report).await),
            )
            .route(DENIED_WRITES, post(denied_writes))
            .route(TIERING, get(async |State(admin): State<Self>| admin.read_broker(tiering).await))
            .layer(DefaultBodyLimit::max(MAX_REQUEST_BYTES))
            .with_state(self);

        port::serve(listener, certificate, app, stopping).await;
    }

    /// Runs `read` on a blocking thread and responds with its result.
    async fn read_broker<T: Serialize + 'static>(&self, read: fn(&Broker) -> T) -> Response {
        if !self.0.node.config.roles.broker {
            return no_broker();
        }
        let Some(broker) = self.0.broker.get().cloned() else { return not_started() };

        let response = tokio::task::spawn_blocking(move || json(StatusCode::OK, &read(&broker))).await;
        response
            .unwrap_or_else(|error| (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response())
    }

    fn state(&self) -> NodeState {
        let node = &self.0.node;
        let image = node.controller.image();
        let leader = node.controller.watch_leadership().borrow().clone();
        let roles = node.config.roles;
        let roles = [("broker", roles.broker), ("controller", roles.controller)];
        let broker = image.broker(node.node_id).map(|broker| BrokerState {
            epoch: broker.epoch,
            fenced: broker.fenced,
            in_controlled_shutdown: broker.in_controlled_shutdown,
        });

        NodeState {
            node: node.node_id,
            cluster_id: node.cluster_id.to_string(),
            roles: roles.iter().filter(|(_, has)| *has).map(|(role, _)| (*role).to_owned()).collect(),
            ready: self.is_ready(),
            broker,
            quorum: QuorumState {
                leader: leader.id,
                epoch: leader.epoch,
                is_active_here: leader.is_active_here,
                metadata_offset: image.offset(),
            },
        }
    }

    fn is_ready(&self) -> bool {
        if self.0.node.config.roles.broker {
            self.0.broker.get().is_some_and(|broker| broker.is_ready())
        } else {
            self.0.node.controller.watch_leadership().borrow().id.is_some()
        }
    }

    fn caught_up(&self) -> CatchUpStatus {
        let mut report = CatchUpStatus { caught_up: self.is_ready(), ..CatchUpStatus::default() };
        if !self.0.node.config.roles.broker {
            report.coordinators_loaded = true;
            return report;
        }

        let opening: Vec<_> = self.0.directories.iter().map(|directory| directory.load_progress()).collect();
        let logs = LogRecoveryCounts {
            found: opening.iter().map(|progress| progress.found).sum(),
            opened: opening.iter().map(|progress| progress.opened).sum(),
        };
        report.logs = Some(logs);

        // Zero logs found can also mean that the scan has not started. It is conclusive only once the broker
        // is set.
        let is_open = logs.found == logs.opened && (logs.found > 0 || self.0.broker.get().is_some());
        let last = opening.iter().map(|progress| progress.last_progress).max().filter(|_| is_open);
        report.open_for_ms = last.and_then(|last| u64::try_from(clock::monotonic().since(last)).ok());

        if let Some(broker) = self.0.broker.get() {
            let image = broker.image();
            let id = broker.node_id;
            (report.lagging, report.lagging_count) = lagging_partitions(&image, id);
            report.coordinators_loaded = broker.groups.is_loaded() && broker.transactions.is_loaded();
            let is_active = image.active_broker(id).is_some();
            report.caught_up &= is_active && report.lagging_count == 0;
        }
        report
    }
}

/// Finds the partitions that have a leader and whose replica on broker `id` is out of the ISR. Returns a
/// sample of their names and the total count.
fn lagging_partitions(image: &MetadataImage, id: i32) -> (Vec<String>, usize) {
    let lags = |partition: &PartitionImage| {
        partition.leader >= 0 && partition.replicas.contains(&id) && !partition.isr.contains(&id)
    };
    let mut names = Vec::new();
    let mut count = 0;
    for topic in image.topics.iter() {
        for (index, _) in topic.partitions.iter().filter(|(_, partition)| lags(partition)) {
            count += 1;
            if names.len() < MAX_LIST_LEN {
                names.push(format!("{}-{index}", topic.name));
            }
        }
    }
    (names, count)
}

fn tiering(broker: &Broker) -> TieringReport {
    broker.tiering.as_ref().map(|storage| storage.report(&broker.image())).unwrap_or_default()
}

async fn request_permit(State(admin): State<AdminService>, body: Bytes) -> Response {
    let PermitRequest { node, at_a_time } = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };

    match admin.0.node.controller.request_restart_permit(node, at_a_time).await {
        Ok(verdict) => {
            info!(node, ?verdict, "handled a request for a restart permit");
            json(StatusCode::OK, &permit(verdict, clock::monotonic_ms()))
        }
        Err(error) => admin.error_response(&error),
    }
}

async fn release_permit(State(admin): State<AdminService>, Path(node): Path<i32>) -> Response {
    match admin.0.node.controller.release_restart_permit(node).await {
        Ok(()) => {
            info!(node, "released a restart permit");
            StatusCode::NO_CONTENT.into_response()
        }
        Err(error) => admin.error_response(&error),
    }
}

async fn denied_writes(State(admin): State<AdminService>, body: Bytes) -> Response {
    if !admin.0.node.config.roles.broker {
        return no_broker();
    }

    let DeniedWritesRequest { user } = match serde_json::from_slice(&body) {
        Ok(request) => request,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };

    let Some(broker) = admin.0.broker.get() else { return not_started() };
    json(StatusCode::OK, &broker.denied_writes.report(&user, clock::Now::read()))
}

async fn registered_addresses(State(admin): State<AdminService>) -> Response {
    if !admin.0.node.config.roles.broker {
        return no_broker();
    }

    match admin.0.node.controller.image().broker(admin.0.node.node_id) {
        Some(broker) => json(StatusCode::OK, &addresses::registered(&admin.0.node.config, &broker.endpoints)),
        None => {
            (StatusCode::SERVICE_UNAVAILABLE, "the broker is not registered yet; retry later").into_response()
        }
    }
}

async fn set_addresses(State(admin): State<AdminService>, body: Bytes) -> Response {
    if !admin.0.node.config.roles.broker {
        return no_broker();
    }

    let requested = match serde_json::from_slice::<Addresses>(&body) {
        Ok(requested) => requested,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };
    let endpoints = match addresses::endpoints(&admin.0.node.access.config(), &requested) {
        Ok(endpoints) => endpoints,
        Err(error) => return (StatusCode::BAD_REQUEST, error.to_string()).into_response(),
    };

    let Some(broker) = admin.0.broker.get() else { return not_started() };
    info!(addresses = ?requested.0, "updating advertised listeners");
    broker.lifecycle.advertise(endpoints);
    StatusCode::ACCEPTED.into_response()
}

fn not_started() -> Response {
    (StatusCode::SERVICE_UNAVAILABLE, "the broker has not started yet").into_response()
}

fn no_broker() -> Response {
    (StatusCode::NOT_FOUND, "this node is not a broker").into_response()
}

impl AdminService {
    fn error_response(&self, error: &ControllerError) -> Response {
        match error {
            ControllerError::Quorum(QuorumError::NotLeader) => {
                let active_controller = self.0.node.controller.watch_leadership().borrow().id;
                json(StatusCode::MISDIRECTED_REQUEST, &NotActive { active_controller })
            }
            _ => (StatusCode::SERVICE_UNAVAILABLE, error.to_string()).into_response(),
        }
    }
}

/// Converts the controller's verdict to the response type. `now` is on the controller's clock, in
/// milliseconds.
fn permit(verdict: PermitDecision, now: i64) -> ShutdownPermit {
    let remaining_ms = |until_ms: i64| u64::try_from(until_ms.saturating_sub(now)).unwrap_or(0);
    match verdict {
        PermitDecision::Granted { until_ms, impact } => {
            ShutdownPermit::Granted { for_ms: remaining_ms(until_ms), cost: self::to_stop_impact(&impact) }
        }
        PermitDecision::NotNeeded => ShutdownPermit::NotNeeded,
        PermitDecision::Denied(blockers) => ShutdownPermit::Refused {
            count: blockers.len(),
            blockers: blockers
                .into_iter()
                .take(MAX_LIST_LEN)
                .map(|reason| blocker(reason, remaining_ms))
                .collect(),
        },
    }
}

fn to_stop_impact(cost: &permits::RestartImpact) -> StopImpact {
    let partitions = cost.partitions.iter().take(MAX_LIST_LEN);
    let partitions = partitions.map(|(topic, index)| format!("{topic}-{index}")).collect();
    StopImpact { partitions, loses_quorum: cost.loses_majority }
}

fn blocker(blocker: permits::RestartBlocker, remaining_ms: impl Fn(i64) -> u64) -> Blocker {
    match blocker {
        permits::RestartBlocker::BelowMinIsr { topic, partition, in_sync, min_isr } => {
            Blocker::BelowMinIsr { partition: format!("{topic}-{partition}"), in_sync, min_isr }
        }
        permits::RestartBlocker::LosesMajority { voters } => Blocker::Majority { voters },
        permits::RestartBlocker::NodeUnavailable { node } => Blocker::Away { node },
        permits::RestartBlocker::NewController { until_ms } => {
            Blocker::NewController { for_ms: remaining_ms(until_ms) }
        }
    }
}

fn json(code: StatusCode, body: &impl Serialize) -> Response {
    match serde_json::to_vec(body) {
        Ok(text) => (code, [(header::CONTENT_TYPE, "application/json")], text).into_response(),
        Err(error) => (StatusCode::INTERNAL_SERVER_ERROR, error.to_string()).into_response(),
    }
}
