//! A seeded, single-threaded simulation of three brokers. It runs the production leader, follower and log
//! code, and simulates the clock, disks, network and controller. Faults include killed processes, lost
//! unsynced data, dropped messages, delayed metadata and leader changes.
//!
//! Safety: any two replicas are byte-identical below both high watermarks, and the leader has every
//! acknowledged record. Liveness: once the faults stop, all replicas become in sync and equal.
//!
//! `OTTLA_REPLICATION_SEED` replays one seed, and `OTTLA_REPLICATION_SEEDS` sets the number of seeds.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures::FutureExt as _;
use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_log::disk::Disk;
use ottla_log::{AppendOrigin, LeaderEpoch, Offset, TimestampMs};
use ottla_quorum::image::{MetadataImage, PartitionImage};
use ottla_testkit::seeds::{SeedGuard, sample};
use ottla_testkit::{FaultyDisk, Rng};
use ottla_wire::Uuid;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::{AlterPartitionResponse, FetchResponse};
use ottla_wire::records::metadata::{PartitionRecord, TopicRecord};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::test_support::{describe_batches, read_raw_batches, values};
use super::{FetchAction, FetchLoop, FetcherSupervisor, IsrProposer, LogAction, LogWork, test_support};
use crate::config::Config;
use crate::fetch_session::FetchSessionCache;
use crate::partition::{BlockingWork, BrokerContext, LogDirectory, Partition, ReplicaManager, RequiredAcks};
use crate::simulation::Scenario;
use crate::storage::FileSystem;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);
const NODES: [i32; 3] = [1, 2, 3];
const PARTITIONS: i32 = 2;
const EVENTS: usize = 400;
const NOW: TimestampMs = TimestampMs(1_000_000);

mod controller;
mod tiering;

/// Event counts, which show that the seeds exercise each case.
#[derive(Debug, Default, Clone, Copy)]
struct Counters {
    acked: usize,
    elections: usize,
    truncations: usize,
    isr_shrinks: usize,
    isr_expansions: usize,
    kills: usize,
    lost_messages: usize,
    offset_resets: usize,
    deletions: usize,
}

struct RunningBroker {
    partitions: Arc<ReplicaManager>,
    image: Arc<MetadataImage>,
    broker_epoch: i64,
    supervisor: FetcherSupervisor,
    fetchers: Vec<(FetchLoop, InFlight)>,
    proposer: IsrProposer,
    sessions: FetchSessionCache,
    work: Arc<Mutex<Vec<BlockingWork>>>,
    /// An AlterPartition response that has not been delivered yet.
    alter_response: Option<Result<AlterPartitionResponse, PeerError>>,
}

/// A fetcher's pending action or undelivered response.
enum InFlight {
    Nothing,
    Sent(FetchAction),
    Response(FetchResponse),
}

struct Node {
    id: i32,
    dir: PathBuf,
    disk: FaultyDisk,
    running: Option<RunningBroker>,
}

/// An append that waits for its acknowledgement.
struct PendingAck {
    node: i32,
    partition: i32,
    epoch: LeaderEpoch,
    end: Offset,
    value: Bytes,
}

struct ReplicationSim {
    rng: Rng,
    scenario: Scenario,
    fsyncs_before_ack: bool,
    now: Arc<AtomicI64>,
    controller_image: MetadataImage,
    nodes: Vec<Node>,
    next_epoch: i64,
    next_value: u64,
    pending: Vec<PendingAck>,
    acked: BTreeMap<(i32, i64), Bytes>,
    counters: Counters,
}

type Failure = String;

impl ReplicationSim {
    fn new(seed: u64, scenario: Scenario) -> Self {
        let mut rng = Rng::new(seed);
        let fsyncs_before_ack = scenario == Scenario::CountUnsynced || rng.one_in(2);

        let mut controller_image = MetadataImage::empty("cluster".into());
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        controller_image.apply(&topic.into()).unwrap();
        for partition_id in 0..PARTITIONS {
            let record = PartitionRecord {
                partition_id,
                topic_id: TOPIC,
                replicas: NODES.to_vec(),
                isr: NODES.to_vec(),
                leader: NODES[usize::try_from(partition_id).unwrap() % NODES.len()],
                leader_epoch: 0,
                partition_epoch: 0,
                directories: vec![Uuid::ZERO; NODES.len()],
                ..Default::default()
            };
            controller_image.apply(&record.into()).unwrap();
        }

        let node = |id| {
            let dir = PathBuf::from(format!("/node-{id}"));
            let disk = FaultyDisk::in_memory();
            disk.create_dir_all(&dir).unwrap();
            disk.make_durable();
            Node { id, dir, disk, running: None }
        };
        let mut sim = Self {
            rng,
            scenario,
            fsyncs_before_ack,
            now: Arc::new(AtomicI64::new(1000)),
            controller_image,
            nodes: NODES.map(node).into(),
            next_epoch: 100,
            next_value: 0,
            pending: Vec::new(),
            acked: BTreeMap::new(),
            counters: Counters::default(),
        };

        for id in NODES {
            sim.register(id, false);
        }
        for id in NODES {
            // The initial files are durable.
            sim.start_broker(id);
            sim.node(id).disk.make_durable();
        }
        sim
    }

    fn now(&self) -> Millis {
        Millis(self.now.load(Ordering::Relaxed))
    }

    fn node(&mut self, id: i32) -> &mut Node {
        self.nodes.iter_mut().find(|node| node.id == id).unwrap()
    }

    fn running_broker(&self, id: i32) -> Option<&RunningBroker> {
        self.nodes.iter().find(|node| node.id == id)?.running.as_ref()
    }

    fn random_running_broker(&mut self) -> Option<i32> {
        let running: Vec<i32> =
            self.nodes.iter().filter(|node| node.running.is_some()).map(|node| node.id).collect();
        let at = self.rng.below(running.len());
        running.get(at).copied()
    }

    /// Starts a broker from its disk, with the current metadata.
    fn start_broker(&mut self, id: i32) {
        // The injected bug acknowledges unflushed records, which the disks can lose.
        let durable = self.fsyncs_before_ack && self.scenario != Scenario::CountUnsynced;
        let clock = Arc::clone(&self.now);
        let image = Arc::new(self.controller_image.clone());
        let broker_epoch = image.cluster.brokers[&id].epoch;
        let work: Arc<Mutex<Vec<BlockingWork>>> = Arc::default();
        let queue = Arc::clone(&work);
        let context = BrokerContext::new(id, 10_000, Arc::clone(&image.cluster))
            .with_clock(move || Millis(clock.load(Ordering::Relaxed)))
            .with_background(move |work| queue.lock().push(work));

        let node = self.node(id);
        let path = node.dir.clone();
        let text = path.display().to_string();
        let id_text = id.to_string();
        let config = Config::from_overrides(&[
            ("log.dirs", &*text),
            ("num.recovery.threads.per.data.dir", "1"),
            ("node.id", &*id_text),
            ("min.insync.replicas", "2"),
            ("log.roll.ms", "15000"),
            ("replica.fetch.max.bytes", "2000"),
            ("log.flush.interval.messages", if durable { "1" } else { "1000000" }),
        ])
        .unwrap();

        let disk: Arc<dyn Disk> = Arc::new(node.disk.clone());
        let file_system = FileSystem::new(Arc::clone(&disk), &path, Some(0));
        let directory_id = Uuid::from_bytes([u8::try_from(id).unwrap(); 16]);
        let directory = LogDirectory::new(path, directory_id, disk, file_system, Arc::new(Notify::new()));
        let config = Arc::new(config);
        let shared_context = Arc::new(context);
        let partitions =
            ReplicaManager::load_in(shared_context, Arc::clone(&config), vec![directory], &image, NOW)
                .unwrap();

        let mut supervisor = FetcherSupervisor::new(&config, Arc::clone(&partitions));
        let started = supervisor.apply(&MetadataImage::default(), &image);
        node.running = Some(RunningBroker {
            proposer: IsrProposer::new(Arc::clone(partitions.context())),
            partitions,
            image,
            broker_epoch,
            supervisor,
            fetchers: started.into_iter().map(|fetch_loop| (fetch_loop, InFlight::Nothing)).collect(),
            sessions: FetchSessionCache::new(10, u64::try_from(id).unwrap()),
            work,
            alter_response: None,
        });
    }

    /// Kills a broker. With `cut_power`, its unsynced data is lost too.
    fn kill(&mut self, id: i32, cut_power: bool) {
        let seed = self.rng.next_u64();
        let node = self.node(id);
        let Some(running) = node.running.take() else { return };
        running.work.lock().clear();
        drop(running);

        if cut_power {
            node.disk.cut_power(seed).expect("it has no real files");
        }
        self.pending.retain(|pending| pending.node != id);
        self.counters.kills += 1;
    }

    // Broker actions.

    /// Puts the newest metadata into effect.
    fn apply_metadata(&mut self, id: i32) {
        let new = Arc::new(self.controller_image.clone());
        let Some(running) = self.node(id).running.as_mut() else { return };
        running.partitions.apply(&running.image, &new, NOW);

        let started = running.supervisor.apply(&running.image, &new);
        running.fetchers.extend(started.into_iter().map(|fetch_loop| (fetch_loop, InFlight::Nothing)));
        running.fetchers.retain(|(fetch_loop, _)| !fetch_loop.inbox.stop.is_cancelled());
        running.image = new;
    }

    fn produce(&mut self, id: i32) {
        let index = i32::try_from(self.rng.below(2)).unwrap();
        let records = self.rng.below(3) + 1;
        self.next_value += 1;
        let value = Bytes::from(format!("{}-{}", self.next_value, "x".repeat(self.rng.below(200))));
        let Some(partition) = self.running_broker(id).and_then(|running| running.partitions.find("t", index))
        else {
            return;
        };

        let now = TimestampMs(NOW.0 + self.now().0);
        let mut batch = BatchBuilder::new(0);
        for _ in 0..records {
            batch.push(Record { timestamp: now.0, value: Some(value.clone()), ..Record::default() });
        }
        let appended = partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, now);
        let Ok(appended) = appended else { return };

        let end = Offset(appended.last_offset.0 + 1);
        let pending = PendingAck { node: id, partition: index, epoch: appended.leader_epoch, end, value };
        if self.scenario == Scenario::AckUnreplicated {
            self.acked.insert((index, end.0 - 1), pending.value);
        } else {
            self.pending.push(pending);
        }
    }

    fn acknowledge(&mut self) {
        for pending in std::mem::take(&mut self.pending) {
            let partition = self
                .running_broker(pending.node)
                .and_then(|running| running.partitions.find("t", pending.partition));
            let Some(partition) = partition else { continue };
            match partition.wait_committed_in_epoch(pending.epoch, pending.end).now_or_never() {
                None => self.pending.push(pending),
                Some(Ok(())) => {
                    self.counters.acked += 1;
                    self.acked.insert((pending.partition, pending.end.0 - 1), pending.value);
                }
                Some(Err(_)) => {}
            }
        }
    }

    /// Runs one step of one of a broker's fetchers.
    fn fetch(&mut self, id: i32, drops_messages: bool) {
        let lost = drops_messages && self.rng.one_in(12);
        let now = self.now();
        let at = self.rng.below(NODES.len());
        let Some(running) = self.node(id).running.as_mut().filter(|running| !running.fetchers.is_empty())
        else {
            return;
        };
        let at = at % running.fetchers.len();
        let broker_epoch = running.broker_epoch;
        let (mut fetch_loop, in_flight) = running.fetchers.remove(at);

        let is_on_the_wire = !matches!(in_flight, InFlight::Nothing | InFlight::Sent(FetchAction::Work(_)));
        self.counters.lost_messages += usize::from(lost && is_on_the_wire);
        let leader = self.running_broker(fetch_loop.leader).filter(|_| !lost).ok_or_else(no_response);

        let mut next = InFlight::Nothing;
        match in_flight {
            InFlight::Sent(FetchAction::Fetch(_)) | InFlight::Response(_)
                if fetch_loop.should_abandon_fetch(now) => {}
            InFlight::Sent(FetchAction::Fetch(request)) => match leader {
                Ok(running) => {
                    next = InFlight::Response(test_support::fetch(
                        &running.partitions,
                        &running.sessions,
                        request,
                    ));
                }
                Err(error) => fetch_loop.on_fetch_response(Err(error), now),
            },
            InFlight::Response(response) => {
                fetch_loop.on_fetch_response(if lost { Err(no_response()) } else { Ok(response) }, now);
            }
            InFlight::Sent(FetchAction::ListOffsets(both)) => {
                fetch_loop.on_list_offsets_responses(
                    leader.map(|running| {
                        both.map(|request| test_support::list_offsets(&running.partitions, &request))
                    }),
                    now,
                );
            }
            InFlight::Sent(FetchAction::Work(work) | FetchAction::Background(work)) => {
                self.run_log_work(&mut fetch_loop, work);
            }
            InFlight::Sent(FetchAction::Wait) | InFlight::Nothing => {}
        }

        while matches!(next, InFlight::Nothing) {
            match fetch_loop.next_action(broker_epoch, now) {
                // Sometimes let other events run between a response and its log work.
                FetchAction::Work(work) if !self.rng.one_in(4) => self.run_log_work(&mut fetch_loop, work),
                FetchAction::Background(work) => self.run_log_work(&mut fetch_loop, work),
                FetchAction::Wait => break,
                output => next = InFlight::Sent(output),
            }
        }

        self.node(id).running.as_mut().unwrap().fetchers.insert(at, (fetch_loop, next));
    }

    fn run_log_work(&mut self, fetch_loop: &mut FetchLoop, work: LogWork) {
        self.counters.truncations +=
            test_support::count_deferred(&work, |action| matches!(action, LogAction::Truncate { .. }));
        self.counters.offset_resets +=
            test_support::count_deferred(&work, |action| matches!(action, LogAction::ResetToRange { .. }));

        let positions = match self.scenario {
            Scenario::NoTruncation => {
                test_support::run_without_truncations(work, &fetch_loop.partitions, NOW)
            }
            _ => work.run(&fetch_loop.partitions, NOW),
        };
        fetch_loop.on_work_done(positions, self.now());
    }

    /// Delivers a broker's AlterPartition request or its response. Either may be dropped.
    fn step_isr_proposal(&mut self, id: i32, drops_messages: bool) {
        let now = self.now();
        let Some(running) = self.node(id).running.as_mut() else { return };
        if let Some(result) = running.alter_response.take() {
            return running.proposer.handle_response(result, now);
        }

        let Some(request) = running.proposer.next_request(running.broker_epoch, now) else { return };
        let request_lost = drops_messages && self.rng.one_in(6);
        let response_lost = drops_messages && self.rng.one_in(6);
        let response = (!request_lost).then(|| self.alter_partition(&request(3))).filter(|_| !response_lost);
        self.node(id).running.as_mut().unwrap().alter_response = Some(response.ok_or_else(no_response));
    }

    fn run_disk_work(&mut self, id: i32) {
        let Some(running) = self.running_broker(id) else { return };
        let work = std::mem::take(&mut *running.work.lock());
        for work in work {
            work();
        }
    }

    fn delete_records(&mut self, id: i32) {
        let index = i32::try_from(self.rng.below(2)).unwrap();
        let retained = i64::try_from(self.rng.below(40)).unwrap();
        let Some(partition) = self.running_broker(id).and_then(|running| running.partitions.find("t", index))
        else {
            return;
        };
        let before = Offset(partition.high_watermark().0.saturating_sub(retained).max(0));
        self.counters.deletions += usize::from(partition.delete_records(Some(before)).is_ok());
    }

    fn advance_clock(&mut self, ms: usize) {
        self.now.fetch_add(i64::try_from(self.rng.below(ms)).unwrap(), Ordering::Relaxed);
    }

    fn trace(&self, label: &str) {
        if std::env::var("OTTLA_REPLICATION_TRACE").is_err() {
            return;
        }

        let line = |(index, state): (i32, PartitionImage)| {
            let log = |node: &Node| {
                let partition = node.running.as_ref()?.partitions.find("t", index)?;
                let start = partition.log_start_offset();
                let end = partition.log_end_offset();
                let high_watermark = partition.high_watermark();
                let leadership = partition.leadership();
                let role = if leadership.is_leader { "L" } else { "f" };
                Some(format!("{}{role}{}:{start}-{high_watermark}-{end}", node.id, leadership.epoch))
            };
            let logs: Vec<_> = self.nodes.iter().filter_map(log).collect();
            format!("[{} e{} isr {:?} {}]", state.leader, state.leader_epoch, state.isr, logs.join(" "))
        };

        let lines: Vec<_> = self.states().into_iter().map(line).collect();
        println!("{label}: {}", lines.join(" "));
    }

    fn run_random_event(&mut self) {
        let Some(id) = self.random_running_broker() else { return self.restart_broker() };
        let kind = self.rng.below(100);
        self.trace(&format!("broker {id}, {kind}"));

        match kind {
            0..=24 => self.produce(id),
            25..=63 => self.fetch(id, true),
            64..=71 => self.run_disk_work(id),
            72..=79 => self.apply_metadata(id),
            80..=85 => self.step_isr_proposal(id, true),
            86..=87 => self.node(id).running.as_ref().unwrap().partitions.shrink_isrs(),
            88..=90 => self.advance_clock(6_000),
            91 => self.move_leader(),
            92 => {
                if self.rng.one_in(2) {
                    let cut_power = self.fsyncs_before_ack && self.rng.one_in(2);
                    self.kill(id, cut_power);
                }
            }
            93..=94 => self.fence_dead_brokers(),
            95..=97 => self.restart_broker(),
            98 => self.delete_records(id),
            _ => {
                // Kill all brokers at once.
                if self.rng.one_in(10) {
                    let cut_power = self.fsyncs_before_ack;
                    for id in NODES {
                        self.kill(id, cut_power);
                    }
                }
            }
        }
    }

    /// Restarts a stopped broker, fenced and with a new epoch, and randomly unfences running brokers.
    fn restart_broker(&mut self) {
        let down: Vec<i32> = NODES.into_iter().filter(|id| self.running_broker(*id).is_none()).collect();
        let at = self.rng.below(down.len());
        if let Some(id) = down.get(at).copied() {
            self.fence(id);
            self.register(id, true);
            self.start_broker(id);
        }

        for id in NODES {
            if self.running_broker(id).is_some() && !self.active(id) && self.rng.one_in(2) {
                self.unfence(id);
            }
        }
    }

    // Invariants.

    fn check(&self) -> Result<(), Failure> {
        for index in 0..PARTITIONS {
            let logs: Vec<_> = self
                .nodes
                .iter()
                .filter_map(|node| Some((node.id, node.running.as_ref()?.partitions.find("t", index)?)))
                .collect();
            for (at, (id, partition)) in logs.iter().enumerate() {
                for (other_id, other) in logs.iter().skip(at + 1) {
                    let end = partition.high_watermark().min(other.high_watermark());
                    let start = partition.log_start_offset().max(other.log_start_offset());
                    let ours = read_raw_batches(partition, start, end);
                    let theirs = read_raw_batches(other, start, end);
                    if ours != theirs {
                        let ours = describe_batches(&ours);
                        let theirs = describe_batches(&theirs);
                        return Err(format!(
                            "partition {index}: brokers {id} and {other_id} differ in {start}..{end}: {ours} {theirs}"
                        ));
                    }
                }
            }

            let state = self.controller_image.partition("t", index).unwrap();
            let leads = |(_, partition): &&(i32, Arc<Partition>)| {
                let leadership = partition.leadership();
                leadership.is_leader && leadership.epoch == state.leader_epoch
            };
            if let Some((id, leader)) = logs.iter().find(leads) {
                self.check_acked(index, *id, leader)?;
            }
        }
        Ok(())
    }

    fn check_acked(&self, index: i32, id: i32, leader: &Arc<Partition>) -> Result<(), Failure> {
        let start = leader.log_start_offset();
        let stored = values(leader);
        for ((_, offset), value) in self.acked.range((index, start.0)..(index + 1, i64::MIN)) {
            if stored.get(offset) != Some(value) {
                let end = leader.log_end_offset();
                return Err(format!("partition {index}: leader {id} ({start}..{end}) lacks acked {offset}"));
            }
        }
        Ok(())
    }

    /// Stops injecting faults, and runs until all replicas are in sync.
    fn heal(&mut self) -> Result<(), Failure> {
        self.scenario =
            if self.scenario == Scenario::NoTruncation { self.scenario } else { Scenario::Baseline };
        for _ in 0..400 {
            self.restart_broker();
            self.fence_dead_brokers();
            for id in NODES {
                self.apply_metadata(id);
                (0..9).for_each(|_| self.fetch(id, false));
                self.run_disk_work(id);
                self.step_isr_proposal(id, false);
            }

            self.acknowledge();
            self.trace("heal");
            self.check()?;
            self.advance_clock(500);
            if self.is_fully_replicated() {
                return self.check();
            }
        }
        Err(format!("the replicas did not converge: {:?}", self.states()))
    }

    fn is_fully_replicated(&self) -> bool {
        self.states().iter().all(|(index, state)| {
            let logs: Vec<_> = NODES
                .into_iter()
                .filter_map(|id| self.running_broker(id)?.partitions.find("t", *index))
                .map(|partition| (partition.high_watermark(), partition.log_end_offset()))
                .collect();
            let ends: BTreeSet<_> = logs.iter().flat_map(|(high, end)| [*high, *end]).collect();
            state.isr.len() == NODES.len() && logs.len() == NODES.len() && ends.len() == 1
        })
    }

    fn run(&mut self) -> Result<(), Failure> {
        for event in 0..EVENTS {
            self.run_random_event();
            self.acknowledge();
            self.check().map_err(|failure| format!("event {event}: {failure}"))?;
        }
        self.heal()
    }
}

fn no_response() -> PeerError {
    PeerError("no answer".into())
}

#[test]
fn nothing_acknowledged_is_lost_and_replicas_are_equal_up_to_the_high_watermark() {
    let mut all = Counters::default();
    let seeds = sample("OTTLA_REPLICATION", 10);
    for &seed in &seeds {
        let _seed_guard = SeedGuard("OTTLA_REPLICATION_SEED", seed);
        let mut sim = ReplicationSim::new(seed, Scenario::Baseline);
        if let Err(failure) = sim.run() {
            panic!("OTTLA_REPLICATION_SEED={seed}: {failure}");
        }

        let counters = sim.counters;
        all.acked += counters.acked;
        all.elections += counters.elections;
        all.truncations += counters.truncations;
        all.isr_shrinks += counters.isr_shrinks;
        all.isr_expansions += counters.isr_expansions;
        all.kills += counters.kills;
        all.lost_messages += counters.lost_messages;
        all.offset_resets += counters.offset_resets;
        all.deletions += counters.deletions;
    }

    println!("{all:?}");
    // Fewer seeds can miss a rare event.
    if seeds.len() >= 100 {
        let counts =
            [all.acked, all.elections, all.truncations, all.isr_shrinks, all.isr_expansions, all.kills];
        assert!(counts.into_iter().all(|count| count > 0), "{all:?}");
        assert!(all.lost_messages > 0 && all.deletions > 0, "{all:?}");
    }
}

/// The number of seeds needed to detect an injected bug.
fn seeds_to_detect(scenario: Scenario) -> u64 {
    for seed in 0..1000 {
        if let Err(failure) = ReplicationSim::new(seed, scenario).run() {
            println!("{scenario:?}: seed {seed}: {failure}");
            return seed + 1;
        }
    }
    panic!("{scenario:?} is not found within 1000 seeds");
}

#[test]
fn injected_bugs_are_detected() {
    for scenario in [Scenario::AckUnreplicated, Scenario::NoTruncation, Scenario::CountUnsynced] {
        println!("{scenario:?}: {} seeds", seeds_to_detect(scenario));
    }
}
