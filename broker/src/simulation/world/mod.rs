//! The event loop of the simulation, which owns the nodes and the network between them.

mod checks;
mod lifecycle;
mod rpc;

use std::task::{Context, Poll, Waker};

use ottla_common::clock;
use ottla_log::testing::{LogInvariant, with_invariant_disabled};
use ottla_quorum::{QuorumResponse, ReplicaKey};
use ottla_testkit::{Network, NetworkConditions, NodeClock, Rng, Trace};

use super::checker::{Checker, Violation, ensure};
use super::client::Client;
use super::keyed::check_cleaned;
use super::node::{InboundRequest, Node, NodeProcess};
use super::packet::{CallKind, Caller, Packet, RpcResponse};
use super::topics::COMPACTED_TOPIC;
use super::{Counters, ExtraTopic, MIN_EVENTS, Scenario, Settings};
use crate::broker::member::BrokerState;
use crate::partition::set_deterministic_names;

/// The time that the cluster has to converge after the faults end.
const CONVERGENCE_TIMEOUT_MS: i64 = 90_000;
/// The default of `unclean.leader.election.interval.ms`. Only that periodic check elects a replica on a new
/// disk whose broker reports the directory after it is unfenced.
const UNCLEAN_ELECTION_MS: i64 = 300_000;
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
        let fsyncs_before_ack =
            scenario == Scenario::CountUnsynced || (!scenario.strands_leaders() && rng.one_in(2));
        let elr = match (rng.one_in(3), scenario) {
            (_, Scenario::IgnoreAddingReplicas | Scenario::LastReplica) => true,
            (_, Scenario::LastReplicaWithoutElr) => false,
            (is_disabled, _) => !is_disabled,
        };
        let has_retention = rng.one_in(3);
        let directories = 1 + rng.below(3).min(1) + usize::from(rng.one_in(4));
        let delays_shutdown = rng.one_in(2) && !scenario.strands_leaders();
        let extra_topic = match (rng.below(4), scenario) {
            _ if scenario.needs_transactions() => ExtraTopic::Transactions,
            (_, Scenario::IgnoreAddingReplicas) => ExtraTopic::Growing,
            (_, Scenario::StaleCleanerCheckpoint) => ExtraTopic::Compacted,
            (_, Scenario::PolicyChanges) => ExtraTopic::Changing,
            _ if stalls => ExtraTopic::Nothing,
            (0, _) if !starts_fault_free => ExtraTopic::Growing,
            (1, _) if !starts_fault_free => ExtraTopic::Compacted,
            (2, _) if scenario.strands_leaders() => ExtraTopic::Transactions,
            (2, Scenario::Baseline | Scenario::LargeCluster | Scenario::SlowDisks) => {
                ExtraTopic::Transactions
            }
            (3, Scenario::Baseline | Scenario::SlowDisks) if !starts_fault_free => ExtraTopic::Changing,
            _ => ExtraTopic::Nothing,
        };
        let cleans_markers = extra_topic == ExtraTopic::Transactions && rng.one_in(2);
        let is_changing = extra_topic == ExtraTopic::Changing;
        let rolls_with_gaps = is_changing && (scenario == Scenario::PolicyChanges || rng.one_in(2));
        let checkpoints_rarely = is_changing && rng.one_in(2);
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
            rolls_with_gaps,
            checkpoints_rarely,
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
        let outcome = if self.settings.rolls_with_gaps {
            with_invariant_disabled(LogInvariant::RollAtLogEnd, || self.run_until_converged())
        } else {
            self.run_until_converged()
        };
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

            if self.convergence_problems().next().is_none() {
                return self.check_changing_topic().and_then(|()| self.check_transactions());
            }
            // Name them all: a write that is in flight at the deadline must not hide the lasting problem.
            ensure(self.now < until, || {
                format!("does not converge: {}", self.convergence_problems().collect::<Vec<_>>().join("; "))
            })?;
        }
    }

    fn convergence_problems(&self) -> impl Iterator<Item = String> {
        let checks = [
            Self::share_and_streams_unconverged,
            Self::transactions_unconverged,
            Self::cluster_unconverged,
            Self::consumers_unconverged,
            Self::backup_unconverged,
        ];
        checks.into_iter().filter_map(move |check| check(self))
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

        if let Some(process) = &node.process {
            self.checker
                .clean_shutdown_epochs
                .insert(id, process.membership.registration().previous_broker_epoch);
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
}

impl Node {
    pub(super) fn next_at(&self) -> i64 {
        if self.process.is_some() { self.due.max(self.paused_until) } else { self.restart_at }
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

fn grants_vote(response: &QuorumResponse) -> bool {
    let QuorumResponse::Vote(response) = response else { return false };
    response.topics.iter().flat_map(|topic| &topic.partitions).any(|partition| partition.vote_granted)
}

impl NodeProcess {
    pub(super) fn is_serving(&self) -> bool {
        self.membership.state() == BrokerState::Serving && self.broker.is_some()
    }
}
