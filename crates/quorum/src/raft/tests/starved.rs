//! Three nodes elect a leader even if they are repeatedly starved of CPU for seconds.

use std::collections::VecDeque;

use bytes::Bytes;

use super::{FakeLog, raft_with_seed, sent_requests};
use crate::raft::message::{FetchData, Response, ResponseBody};
use crate::raft::*;
use crate::stall::ignored_stall_ms;

/// The longest time that a node runs between stalls.
const MAX_RUN_MS: i64 = 60;
/// One-way network latency.
const LATENCY_MS: i64 = 1;
/// A stall that outlasts any test run.
const FOREVER_MS: i64 = 1 << 40;
/// Time limit for electing a leader.
const TIME_LIMIT_MS: i64 = 600_000;

/// A node and its scheduling state.
struct Node {
    raft: Raft,
    log: FakeLog,
    inbox: VecDeque<(i64, Event)>,
    /// When the current period of running or stalling ends.
    period_end: i64,
    is_running: bool,
    /// Stalled time that is subtracted from the node's clock.
    stalled_ms: i64,
    /// Requests awaiting a reply: token, sender and correlation ID.
    pending_requests: Vec<(u64, i32, CorrelationId)>,
}

struct Simulation {
    nodes: Vec<Node>,
    now: i64,
    random: Random,
    max_stall_ms: [i64; 3],
    next_token: u64,
}

impl Simulation {
    fn new(seed: u64, max_stall_ms: [i64; 3]) -> Self {
        let ids = [1, 2, 3];
        let election = ElectionState { epoch: 4, ..ElectionState::NONE };
        let node = |id: i32| Node {
            raft: raft_with_seed(
                id,
                &ids,
                election,
                seed.wrapping_mul(31) ^ u64::try_from(id).expect("positive"),
            ),
            log: FakeLog::new(&[(4, 0)], 10),
            inbox: VecDeque::new(),
            period_end: 0,
            is_running: false,
            stalled_ms: 0,
            pending_requests: Vec::new(),
        };

        let nodes = ids.into_iter().map(node).collect();
        Self { nodes, now: 0, random: Random(seed), max_stall_ms, next_token: 0 }
    }

    /// The percentage of the next 200 s during which there is an active leader.
    fn leader_uptime_percent(&mut self) -> i64 {
        let mut active = 0;
        for _ in 0..200_000 {
            self.tick();
            active += i64::from(self.has_leader());
        }
        active / 2_000
    }

    fn has_leader(&self) -> bool {
        self.nodes.iter().any(|node| node.raft.is_active_leader())
    }

    /// Stalls the leader forever. Returns the time and the number of epochs until it is replaced.
    fn fail_over(&mut self) -> (i64, i32) {
        let leader = self.nodes.iter_mut().find(|node| node.raft.is_active_leader()).expect("a leader");
        (leader.is_running, leader.period_end) = (false, FOREVER_MS);
        let (start, old_epoch) = (self.now, leader.raft.epoch());

        while self.now < TIME_LIMIT_MS {
            self.tick();
            let is_successor = |node: &&Node| node.raft.is_active_leader() && node.raft.epoch() > old_epoch;
            if let Some(successor) = self.nodes.iter().find(is_successor) {
                return (self.now - start, successor.raft.epoch() - old_epoch);
            }
        }
        panic!("no successor was elected");
    }

    fn tick(&mut self) {
        self.now += 1;
        for index in 0..self.nodes.len() {
            self.run(index);
        }
    }

    /// Runs until there is an active leader or the time limit is reached. Returns the simulated time.
    fn run_until_elected(&mut self) -> i64 {
        while self.now < TIME_LIMIT_MS && !self.has_leader() {
            self.tick();
        }
        self.now
    }

    fn run(&mut self, index: usize) {
        let node = &mut self.nodes[index];
        if self.now >= node.period_end {
            node.is_running = !node.is_running;
            let max_ms = if node.is_running { MAX_RUN_MS } else { self.max_stall_ms[index] };
            let time = self.random.below(max_ms) + 1;
            node.period_end = self.now + time;
            node.stalled_ms += if node.is_running { 0 } else { ignored_stall_ms(time) };
        }
        if !node.is_running {
            return;
        }

        let now = self.now;
        while let Some((_, event)) = self.nodes[index].inbox.pop_front_if(|(due, _)| *due <= now) {
            self.handle(index, event);
        }

        let node = &self.nodes[index];
        if self.now - node.stalled_ms >= node.raft.next_deadline() {
            self.handle(index, Event::Tick);
        }
    }

    fn handle(&mut self, index: usize, event: Event) {
        let mut events = VecDeque::from([event]);
        while let Some(event) = events.pop_front() {
            let node = &mut self.nodes[index];
            let commands = node.raft.handle(event, self.now - node.stalled_ms, &node.log);
            for (to, correlation, request) in sent_requests(&commands) {
                self.send_request(index, to, correlation, request);
            }
            events.extend(commands.into_iter().filter_map(|command| self.execute(index, command)));
        }
    }

    fn send_request(&mut self, from: usize, to: i32, correlation: CorrelationId, request: Request) {
        let from = self.nodes[from].raft.local().id;
        // Requests to bootstrap servers are dropped.
        let Some(node) = self.nodes.iter_mut().find(|node| node.raft.local().id == to) else {
            return;
        };

        self.next_token += 1;
        node.pending_requests.push((self.next_token, from, correlation));
        let event = Event::Request { token: RequestToken(self.next_token), request };
        node.inbox.push_back((self.now + LATENCY_MS, event));
    }

    fn execute(&mut self, index: usize, command: Command) -> Option<Event> {
        let log = &mut self.nodes[index].log;
        match command {
            Command::AppendLeaderChange { epoch, .. } => {
                let offset = log.end;
                log.append(epoch, 1);
                log.flushed = log.end;
                Some(Event::EpochStarted { offset })
            }
            Command::TruncateTo { offset } => {
                log.truncate(offset);
                Some(Event::LogChanged { high_watermark: -1 })
            }
            Command::AppendFetched { records, high_watermark } => {
                for epoch in records.as_chunks().0 {
                    log.append(i32::from_be_bytes(*epoch), 1);
                }
                log.flushed = log.end;
                Some(Event::LogChanged { high_watermark })
            }
            Command::Reply { token, reply } => {
                self.send_reply(index, token, reply);
                None
            }
            _ => None,
        }
    }

    fn send_reply(&mut self, at: usize, token: RequestToken, reply: Reply) {
        let node = &mut self.nodes[at];
        let position =
            node.pending_requests.iter().position(|(known, ..)| *known == token.0).expect("pending");
        let (_, to, correlation) = node.pending_requests.swap_remove(position);

        let high_watermark = node.raft.high_watermark().unwrap_or(-1);
        let empty = FetchData::Records { records: Bytes::new(), high_watermark: -1 };
        let body = match reply.body {
            ReplyBody::Vote { granted } => ResponseBody::Vote { granted },
            ReplyBody::BeginEpoch => ResponseBody::BeginEpoch,
            ReplyBody::EndEpoch => ResponseBody::EndEpoch,
            ReplyBody::Fetch(FetchReply::Read { offset, .. }) => {
                let records =
                    (offset..node.log.end).flat_map(|at| node.log.epoch_at(at).to_be_bytes()).collect();
                ResponseBody::Fetch(FetchData::Records { records, high_watermark })
            }
            ReplyBody::Fetch(FetchReply::Diverging { epoch, end_offset }) => {
                ResponseBody::Fetch(FetchData::Diverging { epoch, end_offset })
            }
            _ => ResponseBody::Fetch(empty),
        };

        let from = node.raft.local().id;
        let response = Response { error: reply.error, epoch: reply.epoch, leader: reply.leader, body };
        let caller = self.nodes.iter_mut().find(|node| node.raft.local().id == to).expect("a node");
        caller.inbox.push_back((self.now + LATENCY_MS, Event::Response { from, correlation, response }));
    }
}

/// The longest time to elect an active leader over 200 seeds, in ms, given each node's longest stall.
fn slowest_election(max_stall_ms: [i64; 3]) -> i64 {
    let mut times: Vec<i64> =
        (0..200).map(|seed| Simulation::new(seed, max_stall_ms).run_until_elected()).collect();
    times.sort_unstable();
    println!(
        "asleep for up to {max_stall_ms:?} ms: p50 {} ms, p99 {} ms, max {} ms",
        times[100], times[198], times[199]
    );
    times[199]
}

#[test]
fn elections_are_fast_without_stalls() {
    assert!(slowest_election([1; 3]) < 4_000);
    assert!(slowest_election([1, 1, FOREVER_MS]) < 5_000);
}

#[test]
fn a_paused_leader_is_replaced_without_a_split_vote() {
    for seed in 0..200 {
        let mut simulation = Simulation::new(seed, [1; 3]);
        simulation.run_until_elected();
        (0..1_200).for_each(|_| simulation.tick());

        let (elapsed_ms, epochs) = simulation.fail_over();
        assert_eq!(epochs, 1, "seed {seed}");
        assert!(elapsed_ms < Timeouts::default().fetch_ms + 100, "seed {seed}: {elapsed_ms} ms");
    }
}

#[test]
fn nodes_that_stall_for_seconds_elect_a_leader() {
    for (max_stall_ms, bound) in [(2_000, 25_000), (4_000, 50_000), (8_000, 100_000)] {
        assert!(slowest_election([max_stall_ms; 3]) < bound, "all starve");
    }
    assert!(slowest_election([1, 8_000, 8_000]) < 35_000, "the others starve");
    assert!(
        slowest_election([1_000, 1_000, FOREVER_MS]) < 35_000,
        "one is down, and the others' votes are split"
    );
}

#[test]
fn leadership_is_stable_despite_stalls() {
    for seed in 0..10 {
        let mut simulation = Simulation::new(seed, [4_000; 3]);
        simulation.run_until_elected();
        let uptime = simulation.leader_uptime_percent();
        assert!(uptime > 90, "seed {seed}: {uptime} percent");
    }
}
