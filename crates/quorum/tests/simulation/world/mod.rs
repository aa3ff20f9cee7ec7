//! The simulated cluster: nodes, disks, network, clients and an administrator. A run injects faults for a
//! while, and then lets the cluster recover.

mod clients;
mod faults;
mod messages;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

use ottla_log::disk::Disk as _;
use ottla_quorum::bootstrap::{self, Bootstrap};
use ottla_quorum::voters::VoterEndpoint;
use ottla_quorum::{
    CorrelationId, KRaftVersion, MetadataRecord, MetadataVersion, Now, Quorum, QuorumConfig, QuorumRequest,
    QuorumResponse, ReplicaKey, RequestFailure, VersionedRecord, Voter, VoterSet,
};
use ottla_testkit::{FaultyDisk, Network, NetworkConditions, Rng};
use ottla_wire::records::metadata::TopicRecord;
use ottla_wire::{Str, Uuid};

use super::follower::Follower;
use super::model::{Model, Violation, ensure};

const CLUSTER_ID: &str = "4L6g3nShT-eMCtK--X86sw";
/// The wall clock when a run begins, in ms since 1970.
const START_TIME_MS: i64 = 1_700_000_000_000;
/// Duration of the fault injection phase. The cluster must converge afterward.
const FAULT_PHASE_MS: i64 = 25_000;
const RECOVERY_PHASE_MS: i64 = 30_000;
/// Network conditions during fault injection.
const FAULTY_NETWORK: NetworkConditions = NetworkConditions {
    drop_one_in: 40,
    duplicate_one_in: 40,
    delay_one_in: 30,
    max_extra_delay_ms: 1_500,
    max_latency_ms: 10,
};

/// Detects livelocks. A normal run has far fewer events.
const MAX_EVENTS: u64 = 300_000;

ottla_testkit::counters! {
    /// Event counts, which reveal a run that exercises nothing.
    pub struct Counters {
        events,
        elections,
        acked,
        crashes,
        power_cuts,
        partitions,
        truncations,
        snapshot_pieces,
        new_disks,
        voter_changes,
        upgrades,
        stops,
        // Responses after which the diskless follower was caught up.
        followed,
    }
}

impl Counters {
    pub fn all_happened(&self) -> bool {
        self.values().into_iter().all(|(_, value)| value > 0)
    }
}

struct Node {
    id: i32,
    directory_id: Uuid,
    root: PathBuf,
    disk: FaultyDisk,
    /// `controller.quorum.voters` is set.
    has_static_voters: bool,
    quorum: Option<Quorum>,
    restart_at: i64,
    /// The committed offset and the log end offset at the last check.
    last_checked: (i64, i64),
    next_token: u64,
    /// The sender of each pending request, by token.
    pending_requests: BTreeMap<u64, Caller>,
}

/// `known_as` is the node ID that the sender used for the destination. It is negative for a bootstrap server.
#[derive(Clone, Copy)]
enum Caller {
    Node { id: i32, known_as: i32, correlation: CorrelationId },
    Administrator,
}

impl Node {
    fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.id, self.directory_id)
    }
}

#[derive(Clone)]
enum Packet {
    Request { from: i32, known_as: i32, correlation: CorrelationId, request: QuorumRequest },
    Response { known_as: i32, correlation: CorrelationId, response: Result<QuorumResponse, RequestFailure> },
}

struct SimulatedCluster {
    rng: Rng,
    now: i64,
    /// The quorum starts with static voters, and the administrator will upgrade it to `kraft.version` 1.
    should_upgrade: bool,
    /// The leader, epoch and log end offset of an upgrade that is not yet known to be committed.
    pending_upgrade: Option<(i32, i32, i64)>,
    voters: VoterSet,
    nodes: Vec<Node>,
    network: Network<Packet>,
    conditions: NetworkConditions,
    next_fault: i64,
    next_client: i64,
    next_topic: u32,
    /// Topics that are not yet known to be committed: leader, epoch, offset and name.
    pending_topics: Vec<(i32, i32, i64, String)>,
    injects_faults: bool,
    follower: Follower,
    model: Model,
    counters: Counters,
}

/// Runs one simulation. `has_follower` adds a diskless observer, which changes the sequence of events because
/// it shares the network.
pub fn run(seed: u64, has_follower: bool) -> Result<Counters, Violation> {
    let mut cluster = SimulatedCluster::new(seed, has_follower)?;
    cluster.run_until(FAULT_PHASE_MS)?;
    cluster.heal();
    cluster.run_until(FAULT_PHASE_MS + RECOVERY_PHASE_MS)?;
    cluster.check_converged()?;

    cluster.counters.elections = cluster.model.elections;
    cluster.counters.acked = cluster.model.acked_count();
    cluster.counters.followed = cluster.follower.times_caught_up;
    Ok(cluster.counters)
}

fn new_directory_id(id: i32, generation: u8) -> Uuid {
    let mut bytes = [generation; 16];
    bytes[0] = u8::try_from(id).expect("few nodes");
    bytes[15] = 7;
    Uuid::from_bytes(bytes)
}

fn endpoint(id: i32) -> VoterEndpoint {
    VoterEndpoint { name: "CONTROLLER".into(), host: Str::from(format!("node-{id}")), port: 9093 }
}

pub fn node_of(host: &str) -> i32 {
    host.strip_prefix("node-").and_then(|id| id.parse().ok()).expect("a simulated node's host name")
}

impl SimulatedCluster {
    fn new(seed: u64, has_follower: bool) -> Result<Self, Violation> {
        let mut rng = Rng::new(seed);
        let kind = if rng.one_in(5) { KRaftVersion::Static } else { KRaftVersion::Dynamic };
        let is_static = kind == KRaftVersion::Static;
        let should_upgrade = is_static && !rng.one_in(3);
        let count = [3, 3, 3, 5, 1, 2, 4][rng.below(7)];
        let observers = i32::from(rng.one_in(3));
        let ids = 1..=count + observers;

        let voters = (1..=count).fold(VoterSet::default(), |set, id| {
            let directory = if is_static { Uuid::ZERO } else { new_directory_id(id, 1) };
            set.with(Voter::standalone(id, directory, vec![endpoint(id)]))
        });
        let nodes = ids.map(|id| {
            let root = PathBuf::from(format!("/node-{id}"));
            let initial_voters = (!is_static && id <= count).then_some(&voters);
            Node {
                id,
                directory_id: new_directory_id(id, 1),
                disk: format_disk(&root, initial_voters),
                root,
                has_static_voters: is_static,
                quorum: None,
                restart_at: 0,
                last_checked: (-1, 0),
                next_token: 0,
                pending_requests: BTreeMap::new(),
            }
        });

        let mut cluster = Self {
            nodes: nodes.collect(),
            rng,
            now: 0,
            should_upgrade,
            pending_upgrade: None,
            voters,
            network: Network::default(),
            conditions: FAULTY_NETWORK,
            next_fault: 3_000,
            next_client: 100,
            next_topic: 0,
            pending_topics: Vec::new(),
            injects_faults: true,
            follower: Follower::new(CLUSTER_ID, if has_follower { 0 } else { i64::MAX }),
            model: Model::default(),
            counters: Counters::default(),
        };

        for index in 0..cluster.nodes.len() {
            cluster.start(index)?;
        }
        Ok(cluster)
    }

    fn clock(&self) -> Now {
        Now { wall: START_TIME_MS + self.now, monotonic: self.now }
    }

    fn config(&self, index: usize) -> QuorumConfig {
        let node = &self.nodes[index];
        let base = QuorumConfig::new(node.root.clone(), node.id, node.directory_id, CLUSTER_ID.into());
        QuorumConfig {
            static_voters: node.has_static_voters.then(|| self.voters.clone()),
            endpoints: vec![endpoint(node.id)],
            bootstrap_servers: self.nodes.iter().map(|node| (endpoint(node.id).host, 9093)).collect(),
            segment_bytes: 3000,
            snapshot_bytes: 1500,
            retention_bytes: 4000,
            ..base
        }
    }

    fn start(&mut self, index: usize) -> Result<(), Violation> {
        if self.counters.upgrades > 0 && self.rng.one_in(2) {
            self.nodes[index].has_static_voters = false;
        }

        let config = self.config(index);
        let disk = Arc::new(self.nodes[index].disk.clone());
        let quorum = Quorum::open(config, disk, self.clock());
        let id = self.nodes[index].id;
        let quorum = quorum.map_err(|error| format!("node {id} does not start: {error}"))?;

        let node = &mut self.nodes[index];
        node.last_checked = (-1, quorum.next_offset());
        node.quorum = Some(quorum);
        node.pending_requests.clear();
        self.check_and_send(index)
    }

    fn run_until(&mut self, end: i64) -> Result<(), Violation> {
        loop {
            let mut next = self.network.next_arrival().min(self.next_client).min(self.follower.due);
            if self.injects_faults {
                next = next.min(self.next_fault);
            }
            for node in &self.nodes {
                next = next.min(match &node.quorum {
                    Some(quorum) => quorum.next_deadline(),
                    None => node.restart_at,
                });
            }

            self.now = next.max(self.now);
            if self.now >= end {
                self.now = end;
                return Ok(());
            }

            self.counters.events += 1;
            ensure(self.counters.events < MAX_EVENTS, || format!("time does not advance at {}", self.now))?;
            self.step()?;
        }
    }

    /// Processes one event that is due.
    fn step(&mut self) -> Result<(), Violation> {
        if let Some((to, packet)) = self.network.take(self.now) {
            return self.deliver(to, packet);
        }

        for index in 0..self.nodes.len() {
            let (due, is_up) = match &self.nodes[index].quorum {
                Some(quorum) => (quorum.next_deadline(), true),
                None => (self.nodes[index].restart_at, false),
            };
            if due <= self.now {
                let clock = self.clock();
                return if is_up {
                    self.with_quorum(index, |quorum| quorum.tick(clock))
                } else {
                    self.start(index)
                };
            }
        }

        if self.now >= self.follower.due {
            self.follower.try_next_node(self.nodes.len());
            self.send_follower_fetch();
            return Ok(());
        }

        if self.now >= self.next_client {
            self.next_client = self.now + 1 + below(&mut self.rng, 150);
            return self.run_client();
        }

        if self.injects_faults && self.now >= self.next_fault {
            self.next_fault = self.now + 1 + below(&mut self.rng, 1_500);
            return self.inject_fault();
        }
        Ok(())
    }

    fn with_quorum(
        &mut self,
        index: usize,
        action: impl FnOnce(&mut Quorum) -> Result<(), ottla_quorum::QuorumError>,
    ) -> Result<(), Violation> {
        let node = &mut self.nodes[index];
        let Some(quorum) = &mut node.quorum else { return Ok(()) };
        action(quorum).map_err(|error| format!("node {}: {error}", node.id))?;
        self.check_and_send(index)
    }

    /// Checks that there is exactly one leader after the faults, and that all nodes have caught up.
    fn check_converged(&mut self) -> Result<(), Violation> {
        self.next_client = i64::MAX;
        self.run_until(FAULT_PHASE_MS + RECOVERY_PHASE_MS + 5_000)?;

        let quorums = || self.nodes.iter().filter_map(|node| Some((node.id, node.quorum.as_ref()?)));
        let leaders: Vec<_> = quorums().filter(|(_, quorum)| quorum.is_active()).collect();
        let [(leader_id, leader)] = leaders.as_slice() else {
            let states: Vec<_> =
                quorums().map(|(id, q)| (id, q.epoch(), q.leader_id(), q.next_offset())).collect();
            return Err(format!("{} leaders after the faults: {states:?}", leaders.len()));
        };

        let end = leader.next_offset();
        ensure(leader.high_watermark() == end, || {
            format!("the high watermark is {}, expected {end}", leader.high_watermark())
        })?;

        for (id, quorum) in quorums() {
            let offset = quorum.committed_image().offset();
            ensure(offset + 1 == end, || format!("node {id} is at offset {}, expected {end}", offset + 1))?;
            let address = endpoint(*leader_id);
            ensure(quorum.leader_address() == Some((address.host, address.port)), || {
                format!(
                    "node {id} has the wrong address {:?} for leader {leader_id}",
                    quorum.leader_address()
                )
            })?;
        }

        let follower = &self.follower;
        ensure(follower.due == i64::MAX || (follower.is_caught_up && follower.end() == end), || {
            format!("the follower is at offset {}, expected {end}", follower.end())
        })?;

        let running = quorums().count();
        ensure(running == self.nodes.len(), || format!("{running} of {} nodes run", self.nodes.len()))?;

        let is_static = |quorum: &Quorum| quorum.status().kraft_version == KRaftVersion::Static;
        if !is_static(leader) {
            let voters = leader.status().voters;
            ensure(voters.len() == self.nodes.len(), || format!("voters are {voters:?}"))?;
        }
        let still_static: Vec<_> =
            quorums().filter(|(_, quorum)| is_static(quorum)).map(|(id, _)| id).collect();
        ensure(!self.should_upgrade || still_static.is_empty(), || {
            format!("{still_static:?} have no voters in their logs")
        })?;
        Ok(())
    }
}

fn format_disk(root: &std::path::Path, voters: Option<&VoterSet>) -> FaultyDisk {
    let disk = FaultyDisk::in_memory();
    disk.create_dir_all(root).expect("created");
    bootstrap::write(&disk, root, &Bootstrap::default(), START_TIME_MS).expect("written");
    if let Some(voters) = voters {
        bootstrap::write_initial_voters(&disk, root, voters, START_TIME_MS).expect("written");
    }
    // Make the formatted files durable.
    disk.make_durable();
    disk
}

fn topic(name: &str, number: u32) -> VersionedRecord {
    let mut id = [1; 16];
    id[12..].copy_from_slice(&number.to_be_bytes());
    let record = TopicRecord { name: Str::from(name), topic_id: Uuid::from_bytes(id), ..Default::default() };
    MetadataRecord::from(record).at(MetadataVersion::LATEST)
}

fn below(rng: &mut Rng, bound: usize) -> i64 {
    i64::try_from(rng.below(bound)).unwrap_or_default()
}
