//! Simulated clients that run transactions and group protocols against the whole cluster.
//!
//! - `producers` write transactions. At the end, `ledger` compares the outcomes that they saw with the
//!   contents of every replica. `stable_offsets` detects a coordinator that still responds after it was
//!   replaced.
//! - `consumers` and `classic_consumers` share a group. `ownership` tracks the owner of each partition.
//! - Other scenarios run a streams group (`threads`) and a share group (`queue`) instead.
//!
//! All actors are futures. Their requests go through a `SimHandle`, which delays and drops them, and delivers
//! some long after the sender has timed out. `links` delivers inter-broker requests to their `handlers`.

mod backup;
mod classic_consumers;
mod consumers;
mod handlers;
mod ledger;
mod links;
mod ownership;
mod producers;
mod queue;
mod stable_offsets;
mod threads;

use std::cell::{Cell, RefCell};
use std::rc::Rc;
use std::task::Poll;

use futures::FutureExt as _;
use futures::future::{Either, LocalBoxFuture, poll_fn, select};
use ottla_coordinators::group::consumer::Consumer;
use ottla_coordinators::group::modern::Group;
use ottla_coordinators::group::shard::{Shard, ShardGroupType};
use ottla_coordinators::group::share::Share;
use ottla_coordinators::group::streams::Streams;
use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_coordinators::runtime::{Reply, WriteContext};
use ottla_testkit::Rng;
use ottla_wire::{ErrorCode, Str};

use super::broker::Broker;
use super::checker::{Violation, ensure};
use super::senders::EncodedRequest;
use super::world::{SimulatedCluster, random_below};
use super::{Scenario, coordinator::poll_once};
use ledger::TransactionModel;
use links::SenderRuntime;
use ownership::{GROUP, Ownership};

const RESPONSE_TIMEOUT_MS: i64 = 2_000;

#[derive(Default)]
pub(super) struct Actors {
    sim: Option<SimHandle>,
    running: Vec<LocalBoxFuture<'static, ()>>,
    senders: Option<Rc<SenderRuntime>>,
    backups: Option<Rc<RefCell<backup::Backups>>>,
}

/// The destination of a request.
#[derive(Clone)]
enum Destination {
    /// The leader of a partition or, occasionally, a random node.
    Leader(Str, i32),
    /// The node at this index, as long as it runs this incarnation.
    Node(usize, u64),
    /// The broker with this ID.
    Broker(i32),
    /// From one broker to another, unless the link between them is cut.
    Link(i32, i32),
}

type Handler = Box<dyn FnOnce(&mut Broker, Destination) -> LocalBoxFuture<'static, ()>>;

struct Shared {
    scenario: Scenario,
    now: Cell<i64>,
    faults_enabled: Cell<bool>,
    rng: RefCell<Rng>,
    requests: RefCell<Vec<(i64, Destination, Handler)>>,
    spawned: RefCell<Vec<LocalBoxFuture<'static, ()>>>,
    transaction_model: RefCell<TransactionModel>,
    ownership: RefCell<Ownership>,
    streams_group: RefCell<threads::StreamsGroupModel>,
    share_group: RefCell<queue::ShareGroupModel>,
    stale_read: RefCell<Option<String>>,
    /// The leader epoch that a transaction coordinator knew when its marker was rejected.
    fenced_in_epoch: Cell<Option<i32>>,
    /// The node of a transaction coordinator whose markers are slow.
    slow_marker_node: Cell<Option<usize>>,
    /// Delayed WriteTxnMarkers requests, each with the ID of its sender.
    delayed_markers: RefCell<Vec<(i32, EncodedRequest)>>,
}

/// The actors' handle to the simulation: network, clock and random numbers.
#[derive(Clone)]
struct SimHandle(Rc<Shared>);

impl SimHandle {
    fn random_below(&self, bound: usize) -> i64 {
        random_below(&mut self.0.rng.borrow_mut(), bound)
    }

    /// Returns true with a probability of 1 in `n` while faults are enabled.
    fn fault_one_in(&self, n: usize) -> bool {
        self.0.faults_enabled.get() && self.random_below(n) == 0
    }

    fn spawn(&self, actor: impl Future<Output = ()> + 'static) {
        self.0.spawned.borrow_mut().push(actor.boxed_local());
    }

    async fn sleep(&self, ms: i64) {
        let until = self.0.now.get() + ms;
        poll_fn(|_| if self.0.now.get() >= until { Poll::Ready(()) } else { Poll::Pending }).await;
    }

    /// Runs an operation on the group coordinator, without retries.
    async fn run_on_coordinator<T: Send + 'static>(
        &self,
        operation: impl FnOnce(&mut Shard, &mut WriteContext<Shard>) -> T + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let handle = |broker: &mut Broker, _| {
            broker.groups.submit(GROUP, |shard, context, reply| {
                let result = operation(shard, context);
                context.respond(reply, Ok(result));
            })
        };
        self.call(Destination::Leader(OFFSETS_TOPIC.into(), 0), false, handle).await
    }

    /// Runs `handle` on a broker. If `may_be_late`, the request can arrive after its sender has timed out.
    async fn call<T: 'static, F: Future<Output = Result<T, ErrorCode>> + 'static>(
        &self,
        to: Destination,
        may_be_late: bool,
        handle: impl FnOnce(&mut Broker, Destination) -> F + 'static,
    ) -> Result<T, ErrorCode> {
        let (reply, response) = Reply::new();
        // Only late requests expose missing verification, so that scenario gets more of them.
        let is_late = may_be_late
            && self.fault_one_in(if self.0.scenario == Scenario::NoVerification { 4 } else { 30 });
        let delay = if is_late { RESPONSE_TIMEOUT_MS + self.random_below(1_500) } else { 0 };
        let drops_response = self.fault_one_in(40);

        let handler: Handler = Box::new(move |broker, this_node| {
            let handled = handle(broker, this_node);
            handled
                .map(move |result| {
                    reply.send(if drops_response { Err(ErrorCode::NetworkException) } else { result });
                })
                .boxed_local()
        });

        self.0.requests.borrow_mut().push((self.0.now.get() + delay, to, handler));
        match select(response, Box::pin(self.sleep(RESPONSE_TIMEOUT_MS))).await {
            Either::Left((response, _)) => response,
            Either::Right(_) => Err(ErrorCode::NetworkException),
        }
    }
}

impl Actors {
    pub(super) fn have_started(&self) -> bool {
        self.sim.is_some()
    }
}

impl Drop for Actors {
    /// Breaks a reference cycle: queued requests and actors own a clone of the `SimHandle`.
    fn drop(&mut self) {
        if let Some(sim) = &self.sim {
            drop((sim.0.requests.take(), sim.0.spawned.take()));
        }
    }
}

impl SimulatedCluster {
    /// Runs all actors until none can make progress.
    pub(super) fn run_actors(&mut self) -> Result<(), Violation> {
        let sim = self.sim_handle();
        sim.0.now.set(self.now);
        sim.0.faults_enabled.set(self.faults_enabled);

        let senders =
            Rc::clone(self.client.actors.senders.get_or_insert_with(|| SenderRuntime::new().into()));
        let _context = senders.runtime.enter();
        senders.run_until(self.now);

        loop {
            self.spawn_coordinator_commands(&sim)?;
            let actors = &mut self.client.actors.running;
            actors.append(&mut sim.0.spawned.borrow_mut());
            actors.retain_mut(|actor| poll_once(actor).is_none());

            senders.run_until(self.now);
            self.collect_requests(&sim);
            self.serve_backups(&sim)?;

            let due: Vec<_> =
                sim.0.requests.borrow_mut().extract_if(.., |(due_at, ..)| *due_at <= self.now).collect();
            if due.is_empty() && sim.0.spawned.borrow().is_empty() {
                let is_exempt = self.checker.is_exempt(OFFSETS_TOPIC);
                sim.0.ownership.borrow().report(&mut self.checker, is_exempt)?;
                sim.0.streams_group.borrow().report(&mut self.checker, is_exempt)?;
                sim.0.share_group.borrow().report(&mut self.checker, is_exempt)?;

                self.check_coordinator_not_fenced(&sim)?;
                let stale_read = sim.0.stale_read.take();
                ensure(is_exempt || stale_read.is_none(), || stale_read.unwrap_or_default())?;
                return sim.0.transaction_model.borrow_mut().report(&mut self.checker);
            }

            for (_, to, handler) in due {
                self.dispatch_actor_request(&sim, to, handler)?;
            }
        }
    }

    /// Returns the reason if the consumer group has not converged, or differs from a replay of its log.
    pub(super) fn consumers_unconverged(&self) -> Option<String> {
        let sim = self.client.actors.sim.as_ref().filter(|_| !self.checker.is_exempt(OFFSETS_TOPIC))?;
        let reason = sim.0.ownership.borrow().unconverged();
        reason.or_else(|| self.differs_from_replay::<Consumer>())
    }

    /// Like `consumers_unconverged`, for the share group and the streams group.
    pub(super) fn share_and_streams_unconverged(&self) -> Option<String> {
        let actors = self.client.actors.sim.as_ref().filter(|sim| {
            sim.0.scenario == Scenario::ShareAndStreams && !self.checker.is_exempt(OFFSETS_TOPIC)
        })?;
        let reason = actors
            .0
            .streams_group
            .borrow()
            .unconverged()
            .or_else(|| actors.0.share_group.borrow().unconverged(&self.checker));
        reason
            .or_else(|| self.differs_from_replay::<Streams>())
            .or_else(|| self.differs_from_replay::<Share>())
    }

    fn differs_from_replay<K: ShardGroupType>(&self) -> Option<String> {
        let entries = |shard: &Shard| Vec::from_iter(shard.groups_of::<K>().map(Group::entries));
        let both = |broker: &Broker| {
            Some((entries(broker.groups.state_machine(GROUP)?), entries(&broker.groups.replay(GROUP)?)))
        };
        let (in_memory, replayed) = self.brokers().find_map(both)?;
        (in_memory != replayed).then(|| format!("a group is {in_memory:?}, and {replayed:?} after a replay"))
    }

    fn brokers(&self) -> impl Iterator<Item = &Broker> {
        self.nodes.iter().filter_map(|node| node.process.as_ref()?.broker.as_ref())
    }

    fn sim_handle(&mut self) -> SimHandle {
        if let Some(sim) = &self.client.actors.sim {
            return sim.clone();
        }

        let (
            now,
            faults_enabled,
            requests,
            spawned,
            transaction_model,
            ownership,
            streams_group,
            share_group,
        ) = Default::default();
        let rng = RefCell::new(Rng::new(self.rng.below(1 << 30) as u64));
        let sim = SimHandle(Rc::new(Shared {
            scenario: self.settings.scenario,
            now,
            faults_enabled,
            rng,
            requests,
            spawned,
            transaction_model,
            ownership,
            streams_group,
            share_group,
            stale_read: RefCell::default(),
            fenced_in_epoch: Cell::default(),
            slow_marker_node: Cell::default(),
            delayed_markers: RefCell::default(),
        }));

        if self.settings.scenario == Scenario::ShareAndStreams {
            threads::start(&sim);
            queue::start(&sim);
        } else {
            producers::start(&sim);
            consumers::start(&sim);
            stable_offsets::start(&sim, i32::try_from(self.nodes.len()).unwrap());
        }

        self.client.actors.backups =
            (self.settings.scenario == Scenario::Backup).then(|| backup::start(&sim));
        self.client.actors.sim.insert(sim).clone()
    }

    fn spawn_coordinator_commands(&mut self, sim: &SimHandle) -> Result<(), Violation> {
        for (node_index, node) in self.nodes.iter_mut().enumerate() {
            let Some(broker) = node.process.as_mut().and_then(|process| process.broker.as_mut()) else {
                continue;
            };
            for (stop, command) in broker.groups.commands.drain(..) {
                sim.spawn(consumers::run_group_work(
                    sim.clone(),
                    Destination::Node(node_index, node.incarnation),
                    stop,
                    command,
                ));
            }
            for (stop, command) in broker.transactions.commands.drain(..) {
                let coordinator =
                    (Destination::Node(node_index, node.incarnation), broker.senders.markers.clone());
                let sender = links::write_markers(sim.clone(), coordinator, stop.clone(), command);
                sim.spawn(stop.run_until_cancelled_owned(sender).map(drop));
            }
        }

        let slow_node = sim.0.slow_marker_node.take();
        slow_node
            .filter(|_| sim.fault_one_in(2))
            .map_or(Ok(()), |node_index| self.move_coordinator_away_and_back(node_index))
    }

    fn dispatch_actor_request(
        &mut self,
        sim: &SimHandle,
        to: Destination,
        handler: Handler,
    ) -> Result<(), Violation> {
        let target_node = match to.clone() {
            Destination::Node(node_index, incarnation) => {
                Some(node_index).filter(|node_index| self.nodes[*node_index].incarnation == incarnation)
            }
            Destination::Link(from, id) if self.is_cut_either_way(from, id) => None,
            Destination::Broker(id) | Destination::Link(_, id) => {
                self.nodes.iter().position(|node| node.id == id)
            }
            Destination::Leader(..) if sim.fault_one_in(15) => self.random_running_node(),
            Destination::Leader(topic, index) => {
                let leader = self.checker.latest_image.partition(&topic, index).map(|state| state.leader);
                self.nodes.iter().position(|node| Some(node.id) == leader)
            }
        };

        if let Some(until) = target_node
            .map(|node_index| self.nodes[node_index].paused_until)
            .filter(|until| *until > self.now)
            && matches!(to, Destination::Link(..))
        {
            // The request waits in the socket buffer of the paused broker.
            sim.0.requests.borrow_mut().push((until, to, handler));
            return Ok(());
        }

        let Some(node_index) =
            target_node.filter(|node_index| self.nodes[*node_index].paused_until <= self.now)
        else {
            return Ok(());
        };
        let node = &mut self.nodes[node_index];
        node.set_clock(self.now);
        let Some(broker) = node.process.as_mut().and_then(|process| process.broker.as_mut()) else {
            return Ok(());
        };

        let handled = handler(broker, Destination::Node(node_index, node.incarnation));
        let sim = sim.clone();
        // A handler keeps its partition alive, and a partition must not outlive its node for long.
        sim.clone()
            .spawn(async move { drop(select(handled, Box::pin(sim.sleep(RESPONSE_TIMEOUT_MS))).await) });
        self.run_node(node_index)
    }
}
