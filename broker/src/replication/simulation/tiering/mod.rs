//! The three-broker replication simulation with a tiered topic. The object store fails, stalls and corrupts
//! downloads. Disks are lost, and half of the seeds have unclean elections.
//!
//! Safety: records that local retention deleted are in the object store, and a remote read matches that
//! replica's log. Liveness: once faults stop, every replica serves the whole log and every object belongs to
//! a finished segment. After the topic is deleted, no object is left.
//!
//! `OTTLA_TIERING_SEED` replays one seed. `OTTLA_TIERING_FIRST_SEED` and `OTTLA_TIERING_SEEDS` give a range.

mod broker;
mod events;
mod ledger;
mod services;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::sync::atomic::Ordering;

use ottla_common::fault_injection::{Invariant, with_disabled};
use ottla_log::Offset;
use ottla_quorum::image::resource_type;
use ottla_testkit::Rng;
use ottla_testkit::seeds::{SeedGuard, sample};
use ottla_tiering::SegmentKeys;
use ottla_tiering::plan::LATE_WRITES_MS;
use ottla_wire::records::metadata::{ConfigRecord, RemoveTopicRecord};

use self::broker::TieredBroker;
use self::ledger::LogModel;
use self::services::Services;
use super::{Failure, NODES, ReplicationSim, TOPIC};
use crate::config::{Config, RemoteStorageConfig};
use crate::partition::Partition;
use crate::simulation::Scenario;
use crate::tiering::TieringCounter;

const EVENTS: usize = 1000;

struct TieringSim {
    cluster: ReplicationSim,
    config: RemoteStorageConfig,
    services: Arc<Services>,
    brokers: BTreeMap<i32, TieredBroker>,
    log_models: BTreeMap<i32, LogModel>,
    /// The offsets that consumers wait for, by broker and partition.
    pending_reads: BTreeMap<(i32, i32), Offset>,
    has_unclean_elections: bool,
    retention_ms: i64,
    counts: BTreeMap<&'static str, u64>,
}

impl TieringSim {
    fn new(seed: u64) -> Self {
        let mut cluster = ReplicationSim::new(seed, Scenario::Baseline);
        let mut rng = Rng::new(!seed);
        let has_unclean_elections = rng.one_in(2);
        let retention_ms = [15_000, 40_000, i64::MAX][rng.below(3)];

        for (name, value) in [
            ("remote.storage.enable", "true"),
            ("retention.ms", &retention_ms.to_string()),
            ("local.retention.ms", ["1000", "6000"][rng.below(2)]),
            ("min.insync.replicas", if has_unclean_elections { "1" } else { "2" }),
            ("segment.ms", "3000"),
        ] {
            let resource_type = resource_type::TOPIC;
            let name = name.into();
            let value = Some(value.into());
            cluster.commit_record(ConfigRecord {
                resource_type,
                resource_name: "t".into(),
                name,
                value,
                ..Default::default()
            });
        }

        let mut config = Config::from_overrides(&[]).unwrap().remote_storage;
        (config.metadata_partitions, config.follower_skips_uploaded) = (1, rng.one_in(3));
        config.cache_bytes = [4 << 10, 1 << 20][rng.below(2)];

        let (store, state, brokers, log_models, pending_reads, counts) = Default::default();
        let faults = Some([25, 100][rng.below(2)]);
        let services = Arc::new(Services { rng: rng.into(), clock: Arc::clone(&cluster.now), store, state });
        services.state.lock().fail_one_in = faults;

        let mut this = Self {
            cluster,
            config,
            services,
            brokers,
            log_models,
            pending_reads,
            has_unclean_elections,
            retention_ms,
            counts,
        };
        this.sync_with_brokers();
        this
    }

    fn count(&mut self, counter: &'static str, amount: u64) {
        *self.counts.entry(counter).or_default() += amount;
    }

    fn log_model(&mut self, replica: &Partition) -> &mut LogModel {
        let model = self.log_models.entry(replica.name().partition).or_default();
        model.expire(self.services.now().0 - self.retention_ms);
        model
    }

    fn replicas(&self) -> Vec<(i32, Arc<Partition>)> {
        self.brokers
            .iter()
            .flat_map(|(id, broker)| broker.partitions.all().into_iter().map(|replica| (*id, replica)))
            .collect()
    }

    /// Stops the tiered storage of killed brokers, and starts that of restarted ones.
    fn sync_with_brokers(&mut self) {
        self.brokers.retain(|id, _| self.cluster.running_broker(*id).is_some());
        for (id, running) in NODES.into_iter().filter_map(|id| Some((id, self.cluster.running_broker(id)?))) {
            let start = || TieredBroker::start(&self.services, &self.config, Arc::clone(&running.partitions));
            self.brokers.entry(id).or_insert_with(start);
        }
        let mut state = self.services.state.lock();
        state.image = Arc::new(self.cluster.controller_image.clone());
        state.brokers =
            self.brokers.iter().map(|(id, broker)| (*id, Arc::clone(&broker.partitions))).collect();
    }

    fn check(&mut self) -> Result<(), Failure> {
        let services = Arc::clone(&self.services);
        for (id, replica) in self.replicas() {
            let mut state = services.state.lock();
            let objects = services.store.objects.lock();
            let remote = state.remote.entry(replica.name().partition).or_default();
            let checked = self.log_model(&replica).check_stored(&replica, remote, &objects);
            checked.map_err(|failure| format!("{} on broker {id}: {failure}", replica.name()))?;
            if self.brokers[&id].storage.is_fenced() {
                return Err(format!("broker {id} wrongly believes that another cluster owns its prefix"));
            }
        }
        Ok(())
    }

    /// Runs without faults until `is_done`.
    fn run_until(
        &mut self,
        goal: &str,
        mut is_done: impl FnMut(&mut Self) -> Result<bool, Failure>,
    ) -> Result<(), Failure> {
        for _ in 0..300 {
            if is_done(self)? {
                return self.check();
            }

            if self.cluster.controller_image.topics.by_name("t").is_some() {
                self.cluster.restart_broker();
            }
            self.sync_with_brokers();
            for (id, broker) in &self.brokers {
                self.cluster.apply_metadata(*id);
                (0..9).for_each(|_| self.cluster.fetch(*id, false));
                self.cluster.run_disk_work(*id);
                self.cluster.step_isr_proposal(*id, false);
                broker.run(&mut self.cluster.rng, 60);
                broker.partitions.retain(self.services.now());
            }
            self.replicas().iter().for_each(|(_, replica)| self.end_transaction(replica));
            self.cluster.advance_clock(500);
        }

        let replicas = self.replicas();
        let state = self.services.state.lock();
        let logs: Vec<_> = replicas
            .iter()
            .map(|(id, replica)| {
                (id, replica.name().partition, replica.leadership().is_leader, replica.lineage())
            })
            .collect();
        let remote = state.remote.values().flat_map(|log| log.all());
        let remote: Vec<_> = remote
            .map(|segment| (segment.partition.partition, &segment.offsets, segment.state, &segment.epochs))
            .collect();
        Err(format!("never {goal}: {logs:?} {remote:?}"))
    }

    fn read_everything(&mut self, id: i32, replica: &Partition) -> Result<(), Failure> {
        let mut offset = Offset::ZERO;
        self.run_until(&format!("read to the end of {} on broker {id}", replica.name()), |this| {
            offset = offset.max(replica.log_start_offset());
            while let Some(next) = this.read(id, replica, offset)?.filter(|next| *next > offset) {
                offset = next;
            }
            Ok(offset == replica.log_end_offset())
        })?;

        let index = replica.name().partition;
        let start = replica.log_start_offset().0;
        let last = self
            .log_model(replica)
            .expected_log(replica)
            .map(|entry| entry.batch.records().unwrap().last().unwrap().unwrap());
        let stored: BTreeMap<_, _> = last.map(|record| (record.offset, record.value.unwrap())).collect();

        let start = start.max(self.log_model(replica).deletable_below.0);
        let mut acked =
            self.cluster.acked.range((index, start)..(index + 1, 0)).filter(|_| !self.has_unclean_elections);
        let lost = acked.find(|((_, offset), value)| stored.get(offset) != Some(value));
        lost.map_or(Ok(()), |(at, _)| Err(format!("broker {id} lacks the acknowledged record {at:?}")))
    }

    /// Whether each object belongs to a finished segment. After an unclean election, an upload of truncated
    /// records may stay unfinished.
    fn has_no_orphan(&self) -> bool {
        let state = self.services.state.lock();
        let objects = self.services.store.objects.lock();
        let segments = state
            .remote
            .values()
            .flat_map(|log| log.all())
            .filter(|segment| segment.was_finished || self.has_unclean_elections);
        let keys = segments.map(|segment| SegmentKeys::of("", segment).unwrap());
        let known: BTreeSet<_> = keys.flat_map(|keys| [keys.log, keys.indexes, keys.manifest]).collect();
        objects.keys().all(|key| key.starts_with("ottla-claims/") || known.contains(key))
    }

    fn collect_garbage(&mut self, goal: &str, is_done: impl Fn(&Self) -> bool) -> Result<(), Failure> {
        let mut rounds = 0;
        self.run_until(goal, |this| {
            rounds += 1;
            this.cluster.now.fetch_add(if rounds % 10 == 0 { LATE_WRITES_MS } else { 0 }, Ordering::Relaxed);
            Ok(is_done(this) && this.has_no_orphan())
        })
    }

    fn run(&mut self) -> Result<(), Failure> {
        for event in 0..EVENTS {
            let result = self.run_random_event();
            self.cluster.acknowledge();
            self.sync_with_brokers();
            result
                .and_then(|()| if event % 10 == 0 { self.check() } else { Ok(()) })
                .map_err(|failure| format!("event {event}: {failure}"))?;
        }

        self.services.state.lock().fail_one_in = None;
        self.services.state.lock().is_store_down = false;
        self.run_until("in sync", |this| Ok(this.cluster.is_fully_replicated()))?;
        self.replicas().iter().try_for_each(|(id, replica)| self.read_everything(*id, replica))?;

        self.apply_delayed_writes();
        self.collect_garbage("free of orphans", |this| this.cluster.is_fully_replicated())?;
        for stats in self
            .brokers
            .values()
            .flat_map(|broker| broker.storage.topic_stats().into_values())
            .collect::<Vec<_>>()
        {
            self.count("uploads", stats.count(TieringCounter::CopyRequests));
            self.count("deletions", stats.count(TieringCounter::DeleteRequests));
            self.count("bootstraps", stats.count(TieringCounter::BootstrapRequests));
        }

        self.cluster.commit_record(RemoveTopicRecord { topic_id: TOPIC, ..Default::default() });
        self.collect_garbage("empty", |this| {
            this.services.state.lock().remote.values().all(|log| log.all().len() == 0)
        })
    }
}

#[test]
fn tiered_records_survive_faults_and_leave_no_orphans() {
    let mut all = BTreeMap::<_, u64>::new();
    let seeds = sample("OTTLA_TIERING", 6);
    for &seed in &seeds {
        let _seed_guard = SeedGuard("OTTLA_TIERING_SEED", seed);
        let mut sim = TieringSim::new(seed);
        if let Err(failure) = sim.run() {
            panic!("OTTLA_TIERING_SEED={seed}: {failure}");
        }
        sim.counts.iter().for_each(|(counter, count)| *all.entry(*counter).or_default() += count);
    }

    println!("{all:?}");
    let happened = all.values().filter(|count| **count > 0).count();
    // Fewer seeds can miss a rare event.
    assert!(happened == 8 || seeds.len() < 60, "{all:?}");
}

#[test]
fn injected_tiered_storage_bugs_are_detected() {
    for invariant in [Invariant::AwaitUpload, Invariant::ConfirmTopicDeletion] {
        let failure = (0..50).find_map(|seed| with_disabled(invariant, || TieringSim::new(seed).run().err()));
        println!("{invariant:?}: {}", failure.expect("the bug is not found within 50 seeds"));
    }
}

#[test]
fn a_reset_to_the_leaders_log_start_offset_survives_a_crash() {
    let TieringSim { mut cluster, .. } = TieringSim::new(0);
    cluster.apply_metadata(2);
    let partitions = Arc::clone(&cluster.running_broker(2).unwrap().partitions);
    partitions.find("t", 0).unwrap().reset_to_leader_range(0, Offset(10), Offset(20), super::NOW).unwrap();
    assert!(partitions.checkpoint_truncations());
    cluster.kill(2, true);
    cluster.start_broker(2);
    assert_eq!(
        cluster.running_broker(2).unwrap().partitions.find("t", 0).unwrap().log_start_offset(),
        Offset(10)
    );
}

#[test]
fn segments_that_were_deleted_before_their_upload_leave_no_gap_after_a_crash() {
    let mut tiered = TieringSim::new(0);
    let partitions = Arc::clone(&tiered.brokers[&1].partitions);
    let leader = partitions.find("t", 0).unwrap();
    for _ in 0..3 {
        for id in NODES {
            tiered.cluster.apply_metadata(id);
        }
        tiered.produce(1, &leader);
        tiered.cluster.now.fetch_add(4000, Ordering::Relaxed);
    }

    for id in NODES.repeat(20) {
        tiered.cluster.fetch(id, false);
        tiered.cluster.run_disk_work(id);
    }

    let segments = leader.segment_count();
    let start = leader.delete_records(None).unwrap();
    partitions.retain(tiered.services.now());
    assert!(leader.segment_count() < segments);

    tiered.cluster.kill(1, false);
    tiered.cluster.start_broker(1);
    assert_eq!(
        tiered.cluster.running_broker(1).unwrap().partitions.find("t", 0).unwrap().log_start_offset(),
        start
    );
}
