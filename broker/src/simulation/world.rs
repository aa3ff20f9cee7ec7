//! The event loop of the simulation, which owns the nodes and the network between them.

use std::pin::Pin;
use std::task::{Context, Poll, Waker};

use ottla_common::clock::{self, Millis};
use ottla_common::peer::PeerError;
use ottla_quorum::{Inbound, MetadataImage, QuorumRequest, QuorumResponse, ReplicaKey, RequestFailure};
use ottla_testkit::{Network, NetworkConditions, NodeClock, Rng, Trace};

use super::broker::{Broker, CompletedMove};
use super::checker::{Checker, Violation, ensure};
use super::client::Client;
use super::keyed::check_cleaned;
use super::node::{InboundRequest, Node, NodeProcess, node_of};
use super::packet::{Call, CallKind, Caller, Packet, RpcRequest, RpcResponse};
use super::topics::COMPACTED_TOPIC;
use super::{Counters, ExtraTopic, MIN_EVENTS, Scenario, Settings};
use crate::broker::member::{BrokerState, HeartbeatAttempt};
use crate::partition::set_deterministic_names;
use crate::replication::test_support;

const HEARTBEAT_INTERVAL_MS: i64 = 500;
/// The longest time that a broker delays its shutdown.
const SHUTDOWN_TIMEOUT_MS: i64 = 20_000;
/// The time that the cluster has to converge after the faults end.
const CONVERGENCE_TIMEOUT_MS: i64 = 90_000;
/// The default of `unclean.leader.election.interval.ms`. Only that periodic check elects a replica on a new
/// disk whose broker reports the directory after it is unfenced.
const UNCLEAN_ELECTION_MS: i64 = 300_000;
/// How long the administrator waits before restarting a broker whose registration was taken by another
/// incarnation, which still had the replaced disk.
const RESTART_UNREGISTERED_MS: i64 = 10_000;
/// Detects livelocks: far more events than any normal run has.
const MAX_EVENTS: u64 = 400_000;
/// The network conditions while faults are injected.
const LOSSY_NETWORK: NetworkConditions = NetworkConditions {
    drop_one_in: 200,
    duplicate_one_in: 60,
    delay_one_in: 60,
    max_extra_delay_ms: 800,
    max_latency_ms: 8,
};

pub(super) struct SimulatedCluster {
    pub(super) rng: Rng,
    pub(super) now: i64,
    pub(super) settings: Settings,
    pub(super) nodes: Vec<Node>,
    pub(super) network: Network<Packet>,
    pub(super) conditions: NetworkConditions,
    pub(super) checker: Checker,
    pub(super) client: Client,
    pub(super) trace: Trace,
    pub(super) faults_enabled: bool,
    /// Whether the run starts with a long fault-free period.
    pub(super) starts_fault_free: bool,
    pub(super) next_fault: i64,
    pub(super) last_fault: i64,
}

/// A response with its recipient and, for a Vote request, the epoch and the candidate.
type OutgoingResponse = (Caller, Option<(i32, ReplicaKey)>, RpcResponse);

pub(super) fn random_below(rng: &mut Rng, bound: usize) -> i64 {
    i64::try_from(rng.below(bound)).unwrap()
}

impl SimulatedCluster {
    pub(super) fn new(seed: u64, scenario: Scenario, prints_trace: bool) -> Result<Self, Violation> {
        let mut rng = Rng::new(seed);
        let starts_fault_free = rng.one_in(4) && scenario == Scenario::Baseline;
        let stalls = scenario == Scenario::StalledQuorum;
        let is_large = stalls || scenario == Scenario::LargeCluster;
        let nodes = if is_large { 30 } else { 3 + i32::from(rng.one_in(3)) };
        let fsyncs_before_ack = scenario == Scenario::CountUnsynced || rng.one_in(2);
        let elr = !rng.one_in(3) || scenario == Scenario::IgnoreAddingReplicas;
        let has_retention = rng.one_in(3);
        let directories = 1 + rng.below(3).min(1) + usize::from(rng.one_in(4));
        let delays_shutdown = rng.one_in(2);
        let extra_topic = match (rng.below(4), scenario) {
            _ if scenario.needs_transactions() => ExtraTopic::Transactions,
            (_, Scenario::IgnoreAddingReplicas) => ExtraTopic::Growing,
            (_, Scenario::StaleCleanerCheckpoint) => ExtraTopic::Compacted,
            _ if stalls => ExtraTopic::Nothing,
            (0, _) if !starts_fault_free => ExtraTopic::Growing,
            (1, _) if !starts_fault_free => ExtraTopic::Compacted,
            (2, Scenario::Baseline | Scenario::LargeCluster | Scenario::SlowDisks) => {
                ExtraTopic::Transactions
            }
            _ => ExtraTopic::Nothing,
        };
        let cleans_markers = extra_topic == ExtraTopic::Transactions && rng.one_in(2);
        let is_upgraded = scenario == Scenario::MovingCoordinator || !seed.is_multiple_of(3);

        let settings = Settings {
            voters: 3,
            fsyncs_before_ack,
            elr,
            has_retention,
            delays_shutdown,
            directories,
            extra_topic,
            cleans_markers,
            transaction_version: if is_upgraded { 2 } else { 0 },
            scenario,
        };

        set_deterministic_names(true);
        let mut cluster = Self {
            nodes: (1..=nodes).map(|id| Node::new(id, &settings)).collect(),
            now: 1_000,
            settings,
            network: Network::default(),
            conditions: if starts_fault_free || stalls { NetworkConditions::RELIABLE } else { LOSSY_NETWORK },
            checker: Checker::new(&settings),
            client: Client::default(),
            trace: Trace::new(prints_trace),
            faults_enabled: true,
            starts_fault_free,
            next_fault: if starts_fault_free { 75_000 } else { 6_000 },
            last_fault: 0,
            rng,
        };

        for node_index in 0..cluster.nodes.len() {
            let drift = if cluster.rng.one_in(3) { random_below(&mut cluster.rng, 41) - 20 } else { 0 };
            let wall_offset = random_below(&mut cluster.rng, 20_000) - 10_000;
            cluster.nodes[node_index].clock = NodeClock { drift, wall_offset };
            cluster.start(node_index)?;
        }
        Ok(cluster)
    }

    pub(super) fn run(mut self) -> Result<(Counters, u64), Violation> {
        let outcome = self.run_until_converged();
        clock::set(None);
        set_deterministic_names(false);
        outcome?;

        let (lost, doubled) = self.network.lost_and_duplicated();
        let counters = Counters { schedules: 1, lost, doubled, ..self.checker.counters };
        Ok((counters, self.trace.digest()))
    }

    fn run_until_converged(&mut self) -> Result<(), Violation> {
        let faults_end =
            |cluster: &Self| cluster.checker.counters.events >= MIN_EVENTS && cluster.now >= 20_000;
        while !faults_end(self) {
            self.step()?;
        }

        self.heal();
        let deadline = self.now + CONVERGENCE_TIMEOUT_MS;
        let mut until = deadline;
        loop {
            for _ in 0..20 {
                self.step()?;
            }

            if self.now >= deadline
                && self
                    .checker
                    .latest_image
                    .partition(COMPACTED_TOPIC, 0)
                    .is_some_and(|state| state.leader < 0)
            {
                until = deadline + UNCLEAN_ELECTION_MS;
            }
            match self
                .share_and_streams_unconverged()
                .or_else(|| self.transactions_unconverged())
                .or_else(|| self.cluster_unconverged())
                .or_else(|| self.consumers_unconverged())
                .or_else(|| self.backup_unconverged())
            {
                None => return self.check_transactions(),
                Some(reason) => ensure(self.now < until, || format!("does not converge: {reason}"))?,
            }
        }
    }

    /// Processes the next event.
    fn step(&mut self) -> Result<(), Violation> {
        let mut next = self.network.next_arrival().min(self.client.next_at);
        if self.faults_enabled {
            next = next.min(self.next_fault);
        }
        next = self.nodes.iter().map(Node::next_at).fold(next, i64::min);
        self.now = next.max(self.now);
        self.checker.counters.events += 1;
        ensure(self.checker.counters.events < MAX_EVENTS, || {
            format!("time does not advance at {}", self.now)
        })?;

        if let Some((to, packet)) = self.network.take(self.now) {
            self.deliver(to, packet)?;
            return if self.client.actors.have_started() { self.run_actors() } else { Ok(()) };
        }

        if let Some(node_index) = self.nodes.iter().position(|node| node.next_at() <= self.now) {
            self.trace.record(self.now, &[1, self.nodes[node_index].id.into()], || {
                format!("node {} wakes", node_index + 1)
            });
            let node = &mut self.nodes[node_index];
            node.set_clock(self.now);
            // The cleaner may clean another log while this one's disk is broken.
            let compacted = node
                .process
                .as_ref()
                .and_then(|process| process.broker.as_ref()?.partitions.find(COMPACTED_TOPIC, 0));
            let compacted = compacted.filter(|partition| node.is_healthy(&partition.directory()));
            let Some(process) = &mut node.process else { return self.start(node_index) };
            if let Some(broker) = &mut process.broker {
                if broker.clean() {
                    self.checker.counters.cleanings += 1;
                    compacted.map_or(Ok(()), |cleaned| check_cleaned(node.id, &cleaned))?;
                }
                let moved = broker.engine.run_background_tasks(2 + random_below(&mut self.rng, 30));
                self.check_moved(node_index, moved)?;
            }
            return self.run_node(node_index);
        }

        if self.now >= self.client.next_at {
            return self.run_client();
        }
        if self.faults_enabled && self.now >= self.next_fault {
            return self.inject_fault();
        }
        Ok(())
    }

    pub(super) fn start(&mut self, node_index: usize) -> Result<(), Violation> {
        let settings = self.settings;
        let now = self.now;
        let node = &mut self.nodes[node_index];
        let id = node.id;
        self.checker.record_start(id);

        if let Err(error) = node.start(&settings, now) {
            ensure(node.has_disk_fault(), || format!("node {id} does not start: {error}"))?;
            node.restart_at = now + 500;
            return Ok(());
        }

        self.trace.record(now, &[2, id.into()], || format!("node {id} starts"));
        self.run_node(node_index)
    }

    /// Runs a node's pending work, sends its messages, and checks the invariants.
    pub(super) fn run_node(&mut self, node_index: usize) -> Result<(), Violation> {
        self.nodes[node_index].set_clock(self.now);
        self.expire_calls(node_index);
        let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };

        let mut replies = poll_inbound(&mut process.inbound);
        let stepped = process.controller.step();
        replies.extend(poll_inbound(&mut process.inbound));
        if let Err(error) = stepped {
            let node = &self.nodes[node_index];
            ensure(node.has_disk_fault(), || format!("node {}: {error}", node.id))?;
            self.kill(node_index, false, 500);
            return Ok(());
        }

        self.send_quorum_requests(node_index);
        if self.settings.scenario == Scenario::SlowDisks {
            self.watch_disks(node_index)?;
        }
        self.run_lifecycle(node_index)?;
        self.run_broker(node_index, &mut replies)?;

        for (caller, vote, reply) in replies {
            if let (Some((epoch, candidate)), RpcResponse::Quorum(response)) = (vote, &reply)
                && grants_vote(response)
            {
                self.checker.check_vote(self.nodes[node_index].key(), epoch, candidate)?;
            }
            self.send_response(node_index, caller, reply);
        }

        self.poll_client_requests(node_index)?;
        self.check_node(node_index)?;

        let node = &mut self.nodes[node_index];
        if let Some(process) = &node.process {
            let call_deadline = process.calls.values().map(|call| call.deadline).min().unwrap_or(i64::MAX);
            node.due =
                node.clock.simulation_time(process.next_deadline()).max(self.now + 1).min(call_deadline);
        }
        Ok(())
    }

    fn send_quorum_requests(&mut self, node_index: usize) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        for (to, correlation, request) in process.controller.take_sent() {
            let is_snapshot = matches!(request, QuorumRequest::FetchSnapshot(_));
            self.checker.counters.snapshots += u64::from(is_snapshot);
            let kind = CallKind::Quorum { peer_id: to.id, correlation };
            self.send_request(node_index, node_of(&to.host), kind, RpcRequest::Quorum(Box::new(request)));
        }
    }

    /// Runs the broker lifecycle: registration, heartbeats, startup and shutdown.
    fn run_lifecycle(&mut self, node_index: usize) -> Result<(), Violation> {
        let now_ms = clock::monotonic_ms();
        let node = &mut self.nodes[node_index];
        let id = node.id;
        let has_disk_fault = node.has_disk_fault();
        let directories = node.log_directories();
        let Some(process) = &mut node.process else { return Ok(()) };

        let image = process.controller.handle().image();
        if process.membership.reset_if_displaced(image.broker(id).map(|broker| &**broker)) {
            process.heartbeat_at = now_ms;
        }
        let epoch = process.membership.epoch();
        if let Some(broker) = process.broker.as_mut().filter(|_| epoch >= 0) {
            broker.epoch = epoch;
        }

        if process.broker.is_none() && epoch >= 0 && image.offset() >= epoch && !process.desired.want_shutdown
        {
            match Broker::load(&process.config, directories, image, epoch, self.settings.scenario) {
                Ok(broker) => {
                    self.checker.counters.resumed_moves += broker.partitions.future_replicas().len() as u64;
                    process.broker = Some(broker);
                }
                Err(error) => {
                    ensure(has_disk_fault, || format!("node {id} cannot load: {error}"))?;
                    self.kill(node_index, false, 500);
                    return Ok(());
                }
            }
            process.desired.want_unfence = true;
            process.heartbeat_at = now_ms;
            return self.check_log_locations(node_index);
        }

        if process.membership.state() == BrokerState::MayStop {
            return self.finish_shutdown(node_index);
        }
        ensure(!matches!(process.membership.state(), BrokerState::Refused(_)), || {
            format!("node {id} is refused")
        })?;
        let is_removed = process.membership.state() == BrokerState::Removed;
        if is_removed && self.now - *process.removed_since.get_or_insert(self.now) > RESTART_UNREGISTERED_MS {
            self.kill(node_index, false, 100);
            return Ok(());
        }

        if process.heartbeat_in_flight || process.heartbeat_at > now_ms {
            return Ok(());
        }
        let leader = process.controller.handle().watch_leadership().borrow().id;
        let Some(leader) = leader.filter(|_| !is_removed) else {
            process.heartbeat_at = now_ms + if is_removed { RESTART_UNREGISTERED_MS } else { 100 };
            return Ok(());
        };

        process.heartbeat_in_flight = true;
        process.desired.force_stop = process.desired.want_shutdown && process.force_stop_at <= self.now;
        let (kind, rpc) = if epoch < 0 {
            (CallKind::Register, RpcRequest::Register(Box::new(process.membership.registration())))
        } else {
            let offset = process.broker.as_ref().map_or(-1, |broker| broker.image.offset());
            let heartbeat = process.membership.heartbeat(&process.desired, offset);
            (CallKind::Heartbeat(process.desired.clone()), RpcRequest::Heartbeat(Box::new(heartbeat)))
        };
        self.send_request(node_index, leader, kind, rpc);
        Ok(())
    }

    /// Starts a controlled shutdown of the node's broker.
    pub(super) fn begin_shutdown(&mut self, node_index: usize) {
        let max_delay_ms = if self.settings.delays_shutdown { SHUTDOWN_TIMEOUT_MS } else { 0 };
        let Some(process) =
            self.nodes[node_index].process.as_mut().filter(|process| !process.desired.want_shutdown)
        else {
            return;
        };
        (process.desired.want_shutdown, process.heartbeat_at, process.force_stop_at) =
            (true, 0, self.now + max_delay_ms);
    }

    /// Completes a controlled shutdown.
    fn finish_shutdown(&mut self, node_index: usize) -> Result<(), Violation> {
        let now = self.now;
        let id = self.nodes[node_index].id;
        let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };
        let since = *process.shutdown_allowed_at.get_or_insert(now);
        process.heartbeat_at = clock::monotonic_ms() + 50;
        let has_seen_shutdown =
            process.broker.as_ref().is_none_or(|broker| broker.image.active_broker(id).is_none());
        if !has_seen_shutdown && now - since < 1_000 {
            return Ok(());
        }

        if let Some(broker) = &process.broker {
            broker.partitions.close(broker.epoch, 1, clock::now());
        }
        let resigned = process.controller.resign();
        self.send_quorum_requests(node_index);

        let downtime_ms = 100 + random_below(&mut self.rng, 3_000);
        let node = &mut self.nodes[node_index];
        let has_disk_fault = node.has_disk_fault();
        let Some(process) = node.process.take() else { return Ok(()) };
        let closed = resigned.and_then(|()| process.controller.close());
        (node.restart_at, node.due) = (now + downtime_ms, i64::MAX);

        self.checker.counters.stops += 1;
        self.trace.record(now, &[3, id.into()], || format!("node {id} has stopped"));
        ensure(has_disk_fault || closed.is_ok(), || format!("node {id} does not close: {closed:?}"))
    }

    /// Runs the node's broker, sends its requests, and collects its responses.
    fn run_broker(
        &mut self,
        node_index: usize,
        replies: &mut Vec<OutgoingResponse>,
    ) -> Result<(), Violation> {
        let is_late = self.rng.one_in(4) || self.settings.scenario == Scenario::IgnoreLeaderEpoch;
        let max_delay_ms = if self.faults_enabled && is_late { 3_000 } else { 15 };
        let delays = (
            random_below(&mut self.rng, 30),
            1 + random_below(&mut self.rng, 15),
            random_below(&mut self.rng, max_delay_ms),
        );

        let node = &mut self.nodes[node_index];
        let id = node.id;
        let has_disk_fault = node.has_disk_fault();
        let Some(process) = &mut node.process else { return Ok(()) };
        let newest = process.controller.handle().image();
        let leader = process.controller.handle().watch_leadership().borrow().id;
        let Some(broker) = &mut process.broker else { return Ok(()) };

        let before = broker.image.offset();
        let out = broker.run_due(&newest, delays);
        broker.fetch_violation.take().map_or(Ok(()), |violation| Err(format!("node {id}: {violation}")))?;

        if let Some(failed) = broker.failed_directories() {
            ensure(has_disk_fault, || format!("node {id} takes a healthy directory offline"))?;
            broker.partitions.directories_failed();
            let is_fatal = failed.iter().any(|directory| directory.path() == process.config.metadata_log_dir);
            process.desired.offline_dirs.extend(failed.iter().map(|directory| directory.id()));
            process.heartbeat_at = 0;
            if is_fatal {
                self.kill(node_index, false, 500);
                return Ok(());
            }
        }

        self.checker.counters.truncations += std::mem::take(&mut broker.engine.truncations);
        self.checker.counters.truncations_below_clean +=
            u64::from(broker.was_truncated_below_cleaner_checkpoint());
        let leaving = |peer: &ottla_quorum::image::BrokerImage| peer.in_controlled_shutdown && !peer.fenced;
        if broker.image.offset() != before && broker.image.cluster.brokers.values().any(|peer| leaving(peer))
        {
            process.heartbeat_at = 0;
        }

        replies.extend(out.replies.into_iter().map(|(caller, reply)| (caller, None, reply)));
        for (to, requester, rpc) in out.requests {
            match to.or(leader) {
                Some(to) => self.send_request(node_index, to, CallKind::Broker(requester), rpc),
                None => {
                    let broker =
                        self.nodes[node_index].process.as_mut().and_then(|process| process.broker.as_mut());
                    broker.unwrap().engine.on_response(requester, None);
                }
            }
        }
        Ok(())
    }

    fn check_moved(&mut self, node_index: usize, moved: Vec<CompletedMove>) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        for CompletedMove { name, before, after } in moved {
            self.checker.counters.moves += 1;
            self.trace.record(self.now, &[14, id.into()], || format!("{name} has moved on {id}"));
            ensure(after >= before, || {
                format!("{name} on {id} ended at {before}, and at {after} once moved")
            })?;
            self.checker.record_move(id, &name);
            self.check_log_locations(node_index)?;
        }
        Ok(())
    }

    fn send_request(&mut self, node_index: usize, to: i32, kind: CallKind, rpc: RpcRequest) {
        let node = &mut self.nodes[node_index];
        let from = node.id;
        let incarnation = node.incarnation;
        let Some(process) = &mut node.process else { return };
        process.next_call += 1;
        let caller = Caller { node: from, incarnation, call: process.next_call };
        process.calls.insert(process.next_call, Call { kind, to, deadline: self.now + rpc.timeout_ms() });

        let packet = Packet::Request(caller, rpc);
        if from == to {
            self.network.schedule_delivery(self.now + 1, to, packet);
        } else {
            let link = (from, to);
            self.network.send_maybe_twice(&mut self.rng, &self.conditions, self.now, link, packet);
        }
    }

    fn send_response(&mut self, node_index: usize, caller: Caller, reply: RpcResponse) {
        let from = self.nodes[node_index].id;
        let to = caller.node;
        let packet = Packet::Response(caller, reply);
        if from == to {
            self.network.schedule_delivery(self.now + 1, to, packet);
        } else {
            self.network.send(&mut self.rng, &self.conditions, self.now, (from, to), packet);
        }
    }

    fn deliver(&mut self, to: i32, packet: Packet) -> Result<(), Violation> {
        let node_index = usize::try_from(to - 1).unwrap();
        let node = &self.nodes[node_index];
        if node.process.is_some() && node.paused_until > self.now {
            self.network.schedule_delivery(node.paused_until, to, packet);
            return Ok(());
        }

        node.set_clock(self.now);
        match packet {
            Packet::Request(caller, rpc) => {
                let numbers = [4, to.into(), caller.node.into()];
                self.trace
                    .record(self.now, &numbers, || format!("{} sends to {to}: {}", caller.node, rpc.name()));
                if node.process.is_none() {
                    if !node.drops_packets {
                        self.send_response(node_index, caller, RpcResponse::Disconnected);
                    }
                    return Ok(());
                }
                self.handle_request(node_index, caller, rpc);
            }
            Packet::Response(caller, reply) => {
                self.trace.record(self.now, &[5, to.into()], || format!("{to} receives a response"));
                if caller.incarnation == node.incarnation {
                    self.handle_response(node_index, caller.call, reply, RequestFailure::Disconnected);
                }
            }
            Packet::BrokerDown(id, epoch) => {
                let Some(process) = &mut self.nodes[node_index].process else { return Ok(()) };
                let handle = process.controller.handle().clone();
                let since = clock::monotonic_ms();
                let future = async move {
                    drop(handle.fence_dead_broker(id, epoch, since).await);
                    RpcResponse::Disconnected
                };
                let no_caller = Caller { node: to, incarnation: 0, call: 0 };
                process.inbound.push(InboundRequest {
                    caller: no_caller,
                    vote: None,
                    future: Box::pin(future),
                });
            }
        }
        self.run_node(node_index)
    }

    fn handle_request(&mut self, node_index: usize, caller: Caller, rpc: RpcRequest) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        let handle = process.controller.handle().clone();
        let vote = requested_vote(&rpc);
        let future: Pin<Box<dyn Future<Output = RpcResponse> + Send>> = match rpc {
            RpcRequest::Quorum(request) => Box::pin(async move {
                let response = handle.quorum_request(*request).await;
                response.map_or(RpcResponse::Disconnected, |response| RpcResponse::Quorum(Box::new(response)))
            }),
            RpcRequest::Register(request) => Box::pin(async move {
                RpcResponse::Register(Box::new(handle.broker_registration(*request, 4).await))
            }),
            RpcRequest::Heartbeat(request) => {
                let arrived = clock::monotonic_ms();
                Box::pin(async move {
                    RpcResponse::Heartbeat(Box::new(handle.broker_heartbeat(*request, arrived).await))
                })
            }
            RpcRequest::AlterPartition(request) => Box::pin(async move {
                RpcResponse::AlterPartition(Box::new(handle.alter_partition(*request, 3).await))
            }),
            RpcRequest::AssignDirs(request) => Box::pin(async move {
                RpcResponse::AssignDirs(Box::new(handle.assign_replicas_to_dirs(*request).await))
            }),
            RpcRequest::Fetch(request) => {
                let Some(broker) = &mut process.broker else {
                    return self.send_response(node_index, caller, RpcResponse::Disconnected);
                };
                if let Some(reply) = broker.handle_fetch(caller, *request) {
                    self.send_response(node_index, caller, reply);
                }
                return;
            }
            RpcRequest::ListOffsets(requests) => {
                let Some(broker) = &process.broker else {
                    return self.send_response(node_index, caller, RpcResponse::Disconnected);
                };
                let bounds = requests.map(|request| test_support::list_offsets(&broker.partitions, &request));
                return self.send_response(node_index, caller, RpcResponse::ListOffsets(Box::new(bounds)));
            }
        };

        process.inbound.push(InboundRequest { caller, vote, future });
    }

    fn handle_response(&mut self, node_index: usize, call: u64, reply: RpcResponse, failure: RequestFailure) {
        let Some(process) = &mut self.nodes[node_index].process else { return };
        let Some(Call { kind, .. }) = process.calls.remove(&call) else { return };
        let now = Millis(clock::monotonic_ms());
        let disconnected = || PeerError("gone".into());
        let reply = Some(reply).filter(|reply| !matches!(reply, RpcResponse::Disconnected));

        match kind {
            CallKind::Quorum { peer_id: from, correlation } => {
                process.controller.deliver_response(match reply {
                    Some(RpcResponse::Quorum(response)) => {
                        Inbound::Response { from, correlation, response: *response }
                    }
                    _ => Inbound::Failed { from, correlation, failure },
                })
            }
            CallKind::Register => {
                let result = match reply {
                    Some(RpcResponse::Register(response)) => Ok(*response),
                    _ => Err(disconnected()),
                };
                let state = process.membership.on_registration_response(result, &process.desired, now);
                process.heartbeat_in_flight = false;
                process.heartbeat_at = now.0 + if state == BrokerState::Unregistered { 100 } else { 20 };
            }
            CallKind::Heartbeat(desired) => {
                let result = match reply {
                    Some(RpcResponse::Heartbeat(response)) => Ok(*response),
                    _ => Err(disconnected()),
                };
                if let Some(broker) = &mut process.broker
                    && let Ok(response) = &result
                {
                    broker.engine.disks.on_heartbeat_response(
                        &desired,
                        response.clone(),
                        self.checker.latest_image.offset(),
                    );
                }

                let has_active_peers =
                    process.membership.has_active_peers(&process.controller.handle().image());
                process.membership.on_heartbeat_response(
                    result,
                    HeartbeatAttempt { desired: &desired, sent_at: now, has_active_peers },
                    now,
                );
                process.heartbeat_in_flight = false;
                let interval = std::time::Duration::from_millis(HEARTBEAT_INTERVAL_MS.unsigned_abs());
                let pause = process.membership.next_heartbeat_delay(&process.desired, interval).as_millis();
                process.heartbeat_at = now.0 + i64::try_from(pause).unwrap();
            }
            CallKind::Broker(requester) => {
                if let Some(broker) = &mut process.broker {
                    broker.engine.on_response(requester, reply);
                }
            }
        }
    }

    /// Fails the node's calls that have timed out.
    fn expire_calls(&mut self, node_index: usize) {
        let Some(process) = &self.nodes[node_index].process else { return };
        let expired =
            process.calls.iter().filter(|(_, call)| call.deadline <= self.now).map(|(call, _)| *call);
        for call in expired.collect::<Vec<_>>() {
            self.handle_response(node_index, call, RpcResponse::Disconnected, RequestFailure::TimedOut);
        }
    }

    /// Checks that each hosted partition has exactly one complete log, in the directory that the broker
    /// reports.
    fn check_log_locations(&self, node_index: usize) -> Result<(), Violation> {
        let node = &self.nodes[node_index];
        let Some(broker) = node.process.as_ref().and_then(|process| process.broker.as_ref()) else {
            return Ok(());
        };
        for partition in broker.partitions.all() {
            let name = partition.name();
            let directory = partition.directory();
            if !node.is_healthy(&directory) {
                continue;
            }

            let disks = node.disks_with(&name.to_string());
            let is_expected = disks.iter().map(|disk| &*node.disks[*disk].path).eq([directory.path()]);
            ensure(is_expected, || {
                format!("{name} on {}: logs on {disks:?}, not in {}", node.id, directory.path().display())
            })?;
        }
        Ok(())
    }

    fn check_node(&mut self, node_index: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[node_index];
        let Some(process) = &mut node.process else { return Ok(()) };
        let quorum = process.controller.quorum();
        let checker = &mut self.checker;
        let end = quorum.next_offset();
        checker.counters.truncations += u64::from(end < process.checked_offsets.1);
        let before = self.trace.is_printed().then(|| checker.latest_image.clone());
        process.checked_offsets = (checker.check_quorum(node.id, quorum, process.checked_offsets.0)?, end);
        if let Some(before) = before.filter(|before| before.offset() < checker.latest_image.offset()) {
            print_changes(&before, &checker.latest_image);
        }

        let node = &self.nodes[node_index];
        if let Some(broker) = node.process.as_ref().and_then(|process| process.broker.as_ref()) {
            let all = broker.partitions.all().into_iter();
            for partition in all.filter(|partition| node.is_healthy(&partition.directory())) {
                checker.check_partition(node.id, &partition)?;
            }
        }
        self.check_groups(node_index)
    }
}

impl Node {
    pub(super) fn next_at(&self) -> i64 {
        if self.process.is_some() { self.due.max(self.paused_until) } else { self.restart_at }
    }
}

/// Prints the partitions that differ between two images.
fn print_changes(old: &MetadataImage, new: &MetadataImage) {
    for topic in new.topics.iter() {
        for (index, state) in &topic.partitions {
            if old.partition(&topic.name, *index) != Some(state) {
                println!("        {}-{index}: {state:?}", topic.name);
            }
        }
    }
}

/// Removes the completed requests, and returns their responses.
fn poll_inbound(inbound: &mut Vec<InboundRequest>) -> Vec<OutgoingResponse> {
    let mut done = Vec::new();
    let mut index = 0;
    while let Some(waiting) = inbound.get_mut(index) {
        match waiting.future.as_mut().poll(&mut Context::from_waker(Waker::noop())) {
            Poll::Pending => index += 1,
            Poll::Ready(reply) => {
                let InboundRequest { caller, vote, .. } = inbound.remove(index);
                if caller.incarnation > 0 {
                    done.push((caller, vote, reply));
                }
            }
        }
    }
    done
}

fn requested_vote(rpc: &RpcRequest) -> Option<(i32, ReplicaKey)> {
    let RpcRequest::Quorum(request) = rpc else { return None };
    let QuorumRequest::Vote(request) = &**request else { return None };
    let partition = request.topics.first()?.partitions.first()?;
    let key = ReplicaKey::new(partition.replica_id, partition.replica_directory_id);
    (!partition.pre_vote).then_some((partition.replica_epoch, key))
}

fn grants_vote(response: &QuorumResponse) -> bool {
    let QuorumResponse::Vote(response) = response else { return false };
    response.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.vote_granted)
}

impl NodeProcess {
    pub(super) fn is_serving(&self) -> bool {
        self.membership.state() == BrokerState::Serving && self.broker.is_some()
    }
}
