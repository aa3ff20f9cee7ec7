//! Delivers inter-broker requests from the production senders. It delays, reorders, duplicates and drops
//! them, and resets connections while requests are in flight.

use std::future::ready;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures::future::{Either, join_all, select};
use ottla_coordinators::placement::TRANSACTIONS_TOPIC;
use ottla_coordinators::transaction::WriteMarkers;
use ottla_wire::messages::WriteTxnMarkersRequest;
use ottla_wire::messages::write_txn_markers_request::WritableTxnMarker;
use ottla_wire::{ApiKey, decode_exact};
use tokio::runtime::{Builder, Runtime};
use tokio::sync::oneshot;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::{Destination, SimHandle, handlers};
use crate::simulation::Scenario;
use crate::simulation::broker::Broker;
use crate::simulation::checker::{Violation, ensure};
use crate::simulation::senders::{EncodedRequest, Mailbox, Outgoing};
use crate::simulation::world::SimulatedCluster;
use crate::transaction_rpc::MarkerSender;

/// Marker writes count as slow after this delay. By then, the followers know that the transaction's outcome
/// is committed, so a new coordinator can send the markers immediately.
const SLOW_MARKERS_MS: i64 = 100;

/// Runs the senders' tasks and timers in simulation time.
pub(super) struct SenderRuntime {
    pub(super) runtime: Runtime,
    started_at: Instant,
}

impl SenderRuntime {
    pub(super) fn new() -> Self {
        let runtime = Builder::new_current_thread().enable_time().start_paused(true).build().unwrap();
        let started_at = runtime.block_on(async { Instant::now() });
        Self { runtime, started_at }
    }

    pub(super) fn run_until(&self, now: i64) {
        let until = self.started_at + Duration::from_millis(now.unsigned_abs());
        self.runtime.block_on(async {
            tokio::time::advance(until - Instant::now()).await;
            tokio::task::yield_now().await;
        });
    }
}

/// Writes the markers and reports the result to the coordinator. Runs until `stop` is canceled.
pub(super) async fn write_markers(
    sim: SimHandle,
    (coordinator, markers): (Destination, MarkerSender<Mailbox>),
    stop: CancellationToken,
    WriteMarkers { id, marker, partitions }: WriteMarkers,
) {
    tracing::info!(at = sim.0.now.get(), %id, ?marker, ?partitions, "a coordinator sends markers");
    // Only in transaction version 2 can a new coordinator send markers while this one is paused and still in
    // the ISR.
    let may_be_slow = sim.0.scenario == Scenario::MovingCoordinator && marker.transaction_version >= 2;
    let writing = async {
        if may_be_slow && sim.fault_one_in(2) {
            sim.sleep(3 * SLOW_MARKERS_MS).await;
        }
        markers.write(marker, partitions).await
    };

    let outcome = match select(pin!(writing), pin!(sim.sleep(SLOW_MARKERS_MS))).await {
        Either::Left((outcome, _)) => outcome,
        Either::Right(((), writing)) => {
            if let Destination::Node(node_index, _) = coordinator {
                sim.0.slow_marker_node.set(Some(node_index));
            }
            writing.await
        }
    };

    let are_written = outcome.is_ok();
    tracing::info!(at = sim.0.now.get(), %id, ?marker, are_written, "a coordinator has sent its markers");

    loop {
        let id = id.clone();
        let stop = stop.clone();
        let handler_sim = sim.clone();
        let report = move |broker: &mut Broker, _| {
            if !stop.is_cancelled() {
                if !are_written {
                    handler_sim.0.fenced_in_epoch.set(broker.transaction_leader_epoch());
                }
                broker.transactions.report(
                    "",
                    Box::new(move |transactions, context| transactions.on_markers(&id, are_written, context)),
                );
                stop.cancel();
            }
            ready(Ok(()))
        };
        let _ = sim.call(coordinator.clone(), false, report).await;
        sim.sleep(100).await;
    }
}

impl SimulatedCluster {
    /// Collects and transmits the outgoing requests of all running brokers.
    pub(super) fn collect_requests(&mut self, sim: &SimHandle) {
        let running = self.nodes.iter().filter(|node| node.paused_until <= self.now);
        for (from, broker) in
            running.filter_map(|node| Some((node.id, node.process.as_ref()?.broker.as_ref()?)))
        {
            for outgoing in broker.senders.mailbox.take() {
                match outgoing {
                    Outgoing::Request(request, reply) => {
                        self.checker.counters.broker_requests += 1;
                        sim.spawn(transmit(sim.clone(), from, request, reply));
                    }
                    // `FreshMetadata` needs real connections, so reply with the latest committed image
                    // instead.
                    Outgoing::ReadMetadata(reply) if self.reaches_controller(from) => {
                        drop(reply.send(self.checker.latest_image.clone().into()));
                    }
                    Outgoing::ReadMetadata(_) => {}
                }
            }
        }
    }

    /// Checks that partitions reject markers only from a coordinator that has been replaced.
    pub(super) fn check_coordinator_not_fenced(&self, sim: &SimHandle) -> Result<(), Violation> {
        let Some(epoch) = sim.0.fenced_in_epoch.take() else { return Ok(()) };
        let is_replaced = self
            .checker
            .latest_image
            .partition(TRANSACTIONS_TOPIC, 0)
            .is_none_or(|state| state.leader_epoch != epoch);
        ensure(is_replaced || self.checker.is_exempt(TRANSACTIONS_TOPIC), || {
            format!("a marker of the current transaction coordinator is refused in leader epoch {epoch}")
        })
    }

    fn reaches_controller(&self, from: i32) -> bool {
        self.active_controller()
            .is_some_and(|node_index| !self.is_cut_either_way(from, self.nodes[node_index].id))
    }

    pub(super) fn is_cut_either_way(&self, one: i32, other: i32) -> bool {
        self.network.is_cut(one, other) || self.network.is_cut(other, one)
    }
}

async fn transmit(sim: SimHandle, from: i32, request: EncodedRequest, reply: oneshot::Sender<Bytes>) {
    let is_remote = from != request.to;
    if is_remote && !is_idempotent(&request) && sim.fault_one_in(4) {
        return sim.0.delayed_markers.borrow_mut().push((from, request));
    }

    let is_reset = is_remote && sim.fault_one_in(15);
    if is_remote && (is_reset || is_idempotent(&request)) && sim.fault_one_in(15) {
        deliver_later(&sim, from, request.clone());
    }
    if is_reset {
        deliver_later(&sim, from, request);
        return sim.sleep(sim.random_below(150)).await;
    }

    if is_remote && sim.fault_one_in(8) {
        sim.sleep(sim.random_below(300)).await;
    }
    if let Some(response) = deliver(&sim, from, request).await {
        drop(reply.send(response));
    }
}

/// Whether the request is safe to duplicate. In transaction version 1, a marker may be resent only if it got
/// no response, because a later duplicate is indistinguishable from the next transaction's marker.
fn is_idempotent(request: &EncodedRequest) -> bool {
    markers_of(request).iter().all(|marker| marker.transaction_version >= 2)
}

fn markers_of(request: &EncodedRequest) -> Vec<WritableTxnMarker> {
    if request.key != ApiKey::WriteTxnMarkers {
        return Vec::new();
    }
    decode_exact::<WriteTxnMarkersRequest>(request.body.clone(), request.version).unwrap().markers
}

/// Delivers the markers that were delayed by a connection reset. Called at the most dangerous time: after the
/// next transaction has written its records, but before it ends.
pub(super) async fn deliver_delayed_markers(sim: &SimHandle) {
    let delayed = sim.0.delayed_markers.take();
    join_all(delayed.into_iter().map(|(from, request)| deliver(sim, from, request))).await;
}

fn deliver_later(sim: &SimHandle, from: i32, request: EncodedRequest) {
    let task_sim = sim.clone();
    let delay = sim.random_below(2_000);
    sim.spawn(async move {
        task_sim.sleep(delay).await;
        deliver(&task_sim, from, request).await;
    });
}

async fn deliver(sim: &SimHandle, from: i32, request: EncodedRequest) -> Option<Bytes> {
    let link = Destination::Link(from, request.to);
    let is_remote = from != request.to;
    let handler_sim = sim.clone();

    let handle = move |broker: &mut Broker, _| {
        for marker in markers_of(&request) {
            tracing::info!(at = handler_sim.0.now.get(), from, to = request.to, ?marker, "a marker arrives");
        }
        handlers::handle(broker, &request)
    };
    sim.call(link, is_remote, handle).await.ok()
}
