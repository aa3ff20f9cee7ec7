//! Random histories of the source, with failures and kills of the agent. Every point is restored and checked.
//! `OTTLA_IMPORT_SEED` replays one seed, and `OTTLA_IMPORT_SEEDS` sets their number.

use std::cell::RefCell;
use std::collections::BTreeSet;
use std::panic::{AssertUnwindSafe, catch_unwind};
use std::rc::Rc;
use std::task::{Context, Waker};

use ottla_common::fault_injection::{Invariant, with_disabled};
use ottla_log::testing::Rng;
use ottla_testkit::seeds::{self, SeedGuard};
use ottla_wire::Uuid;

use super::log::{BatchContent, ModelBatch, ModelLog, committed};
use super::*;
use crate::PartitionKey;
use crate::restore::{VerifyOptions, verify};

const TOPICS: [&str; 2] = ["t", "u"];
const POINTS: usize = 25;

/// The clients and the failures of the source.
struct Workload {
    rng: Rng,
    /// Unclean elections and deletions, which break transactions on the source itself.
    loses_records: bool,
    next_value: u64,
    producers: [Transaction; 2],
    /// The records of each committed transaction.
    commits: Vec<Vec<(PartitionKey, i64)>>,
}

#[derive(Default)]
struct Transaction {
    records: Vec<(PartitionKey, i64)>,
    /// The partitions that still need a marker.
    partitions: BTreeSet<(&'static str, usize)>,
    commits: Option<bool>,
}

impl Workload {
    fn create_topic(&mut self, cluster: &mut ModelCluster, name: &str) {
        let retentions = [None, Some(0), Some(40), Some(8000), Some(DELETE_RETENTION_MS)];
        cluster.create_topic(name, 1 + self.rng.below(2), retentions[self.rng.below(retentions.len())]);
    }

    fn run(&mut self, cluster: &mut ModelCluster, max_steps: usize) {
        for _ in 0..self.rng.below(max_steps + 1) {
            self.step(cluster);
        }
    }

    fn step(&mut self, cluster: &mut ModelCluster) {
        cluster.elapsed_ms += if self.rng.one_in(60) { 6000 } else { self.rng.below(10) as i64 };
        let now = cluster.elapsed_ms;
        let name = TOPICS[self.rng.below(TOPICS.len())];
        let topic = cluster.topic(name);
        let index = self.rng.below(topic.logs.len());
        let key = PartitionKey::new(topic.id, i32::try_from(index).unwrap());
        let producer = self.rng.below(2);
        let has_room = topic.logs.len() < 3;
        let log = &mut topic.logs[index];

        match self.rng.below(200) {
            0..60 => log.append(None, self.records()),
            60..100 if self.producers[producer].commits.is_none() => {
                self.producers[producer].records.push((key, log.end()));
                self.producers[producer].partitions.insert((name, index));
                log.append(Some(producer as i64), self.records());
            }
            100..140 => self.write_marker(cluster, producer),
            140..170 => {
                let replica = self.rng.below(2);
                topic.delete_retention_ms.into_iter().for_each(|ms| log.compact(replica, now, ms));
            }
            170..185 => {
                let offset = log.end();
                cluster.commit(["a", "b"][producer], name, key.index, offset);
            }
            185..190 => log.elect(),
            190..192 => {
                log.start += self.rng.below(usize::try_from(log.end() - log.start).unwrap() + 1) as i64;
            }
            192 => log.is_offline = true,
            193 if has_room => topic.logs.push(ModelLog::default()),
            194..198 if self.loses_records => log.elect_unclean(self.rng.below(6)),
            198 if self.loses_records => self.create_topic(cluster, name),
            _ => log.is_offline = false,
        }
    }

    fn records(&mut self) -> BatchContent {
        let count = 1 + self.rng.below(3);
        let record = |_| {
            self.next_value += 1;
            (format!("k{}", self.rng.below(12)), (!self.rng.one_in(4)).then(|| self.next_value.to_string()))
        };
        BatchContent::Records((0..count).map(record).collect())
    }

    /// Decides the producer's transaction, and writes one of its markers.
    fn write_marker(&mut self, cluster: &mut ModelCluster, producer: usize) {
        let transaction = &mut self.producers[producer];
        let commits = *transaction.commits.get_or_insert(!self.rng.one_in(3));
        let records = std::mem::take(&mut transaction.records);
        self.commits.extend(commits.then_some(records));

        if let Some((name, index)) = transaction.partitions.pop_first()
            && let Some(log) = cluster.topic(name).logs.get_mut(index)
        {
            log.end_transaction(producer as i64, commits);
        }
        if transaction.partitions.is_empty() {
            transaction.commits = None;
        }
    }

    fn stop(&mut self, cluster: &mut ModelCluster) {
        for producer in 0..2 {
            while !self.producers[producer].partitions.is_empty() {
                self.write_marker(cluster, producer);
            }
        }
        for log in cluster.topics.values_mut().flat_map(|topic| &mut topic.logs) {
            log.is_offline = false;
            let hanging: BTreeSet<_> = log.open_batches().iter().filter_map(|batch| batch.producer).collect();
            for producer in hanging {
                log.end_transaction(producer, false);
            }
        }
    }
}

/// Returns the number of complete points.
fn simulate(seed: u64) -> usize {
    let mut import = ImportFixture::new();
    import.cluster().lacks_delete_horizons = seed % 4 == 3;
    let mut rng = Rng::new(seed);
    let workload = Rc::new(RefCell::new(Workload {
        rng: Rng::new(rng.next_u64()),
        loses_records: rng.one_in(2),
        next_value: 0,
        producers: Default::default(),
        commits: Vec::new(),
    }));
    for name in TOPICS.iter() {
        workload.borrow_mut().create_topic(&mut import.cluster(), name);
    }
    workload.borrow_mut().run(&mut import.cluster(), 150);

    let concurrent = Rc::clone(&workload);
    *import.source.hook.borrow_mut() = Some(Box::new(move |cluster, _| {
        let mut workload = concurrent.borrow_mut();
        let max_steps = if workload.rng.one_in(15) { 12 } else { 0 };
        workload.run(cluster, max_steps);
        if workload.rng.one_in(150) { Err(BackupError::unavailable("a broker is down")) } else { Ok(()) }
    }));

    let mut complete = 0;
    for _ in 0..POINTS {
        workload.borrow_mut().run(&mut import.cluster(), 25);
        inject_failure(&mut import, &mut rng);

        let ends_before = source_ends(&import.cluster());
        if let Ok(ImportStep::Published(imported)) = import.try_step() {
            let workload = workload.borrow();
            check_point(&import, &imported, &workload, (!workload.loses_records).then_some(&ends_before));
            complete += usize::from(imported.problem.is_none());
        }
    }

    *import.source.hook.borrow_mut() = None;
    *import.store.packs_before_failure.lock() = None;
    *import.store.denied.lock() = None;
    workload.borrow_mut().stop(&mut import.cluster());
    import.next_point();
    cut_over::run(&import, &mut cut_over::load(&import), 300).unwrap();
    check_last_point(&import);
    complete
}

fn inject_failure(import: &mut ImportFixture, rng: &mut Rng) {
    *import.store.denied.lock() = None;
    match rng.below(24) {
        0 => *import.store.packs_before_failure.lock() = Some(rng.below(2)),
        1 => *import.store.denied.lock() = Some("/import/notes/"),
        2 => import.cluster().elapsed_ms += 2 * DELETE_RETENTION_MS,
        3..6 => {
            let mut attempt = Box::pin(import.agent.create_point(&import.source));
            let mut context = Context::from_waker(Waker::noop());
            (0..rng.below(30)).find(|_| attempt.as_mut().poll(&mut context).is_ready());
            drop(attempt);
            import.agent = import.new_agent();
            import.cluster().elapsed_ms += 3 * INTERVAL_MS;
        }
        _ => {}
    }
}

fn source_ends(cluster: &ModelCluster) -> BTreeMap<PartitionKey, i64> {
    let mut ends = BTreeMap::new();
    for topic in cluster.topics.values() {
        ends.extend(
            (0..).zip(&topic.logs).map(|(index, log)| (PartitionKey::new(topic.id, index), log.end())),
        );
    }
    ends
}

fn check_point(
    import: &ImportFixture,
    imported: &ImportedPoint,
    workload: &Workload,
    ends_before: Option<&BTreeMap<PartitionKey, i64>>,
) {
    let catalog = import.newest_catalog();
    let is_complete = imported.problem.is_none();
    assert_eq!(catalog.id(), imported.point.id);
    check_records(import, &catalog);

    let end_of = |key: &PartitionKey| catalog.partitions.get(key).map_or(0, |stored| stored.offsets().end.0);
    for committed in block_on(import.repository.group_offsets(&catalog)).unwrap() {
        assert!(committed.offset <= end_of(&committed.partition), "{committed:?} is beyond the records");
    }
    for (key, end) in ends_before.into_iter().flatten().filter(|_| is_complete) {
        assert!(end_of(key) >= *end, "{key:?} lacks records from before the point");
    }

    if imported.notes.last_atomic_point == Some(catalog.id()) && !workload.loses_records {
        let cluster = import.cluster();
        let is_committed = |(key, offset): &(PartitionKey, i64)| {
            let history = &log_of(&cluster, *key).0.history;
            committed(prefix(history, end_of(key))).contains_key(offset)
        };
        let is_expired = |(key, offset): &&(PartitionKey, i64)| {
            catalog.partitions.get(key).is_some_and(|stored| stored.start.0 > *offset)
        };
        for records in &workload.commits {
            let outcomes: BTreeSet<_> =
                records.iter().filter(|it| !is_expired(it)).map(is_committed).collect();
            assert!(outcomes.len() < 2, "the transaction {records:?} is split");
        }
    }
}

fn check_last_point(import: &ImportFixture) {
    let catalog = import.newest_catalog();
    check_records(import, &catalog);
    for (key, end) in source_ends(&import.cluster()) {
        assert_eq!(catalog.partitions[&key].offsets().end.0, end);
    }

    let mut cluster = import.cluster();
    let mut expected = Vec::new();
    for ((group, topic, index), offset) in cluster.offsets.clone() {
        let end = cluster.topic(&topic).logs[usize::try_from(index).unwrap()].end();
        expected.push(format!("{group}:{}", offset.min(end)));
    }
    expected.sort();
    assert_eq!(import.group_offsets(), expected);

    let options = VerifyOptions { max_bytes: u64::MAX, progress: &|_, _| {} };
    block_on(verify(&import.repository, &import.newest_plan(), options)).unwrap();
}

/// The partition's log, and whether it is compacted.
fn log_of(cluster: &ModelCluster, key: PartitionKey) -> (&ModelLog, bool) {
    let mut topics = cluster.topics.values().chain(&cluster.deleted_topics);
    let topic = topics.find(|topic| topic.id == key.topic_id()).unwrap();
    (&topic.logs[usize::try_from(key.index).unwrap()], topic.delete_retention_ms.is_some())
}

fn prefix(history: &[ModelBatch], end: i64) -> &[ModelBatch] {
    &history[..history.partition_point(|batch| batch.base < end)]
}

/// Each partition must be a past state of the source's log, before or after an unclean election.
fn check_records(import: &ImportFixture, catalog: &Catalog) {
    let plan = block_on(import.repository.plan_cluster(catalog, RESTORE_OPTIONS)).unwrap();
    let cluster = import.cluster();
    for topic in plan.topics.iter().filter(|topic| TOPICS.contains(&&*topic.name)) {
        for index in 0..i32::try_from(topic.partitions.len()).unwrap() {
            let key = PartitionKey::new(Uuid::from_bytes(topic.id), index);
            let offsets = catalog.partitions.get(&key).map(|stored| stored.offsets()).unwrap_or_default();
            let restored = import.download(&plan.partitions[&key]);

            let (log, is_compacted) = log_of(&cluster, key);
            let matches = |history: &Vec<ModelBatch>| {
                // An empty partition can start and end within a batch.
                let mut expected = committed(prefix(history, offsets.end.0));
                expected.retain(|offset, _| offsets.contains(&Offset(*offset)));
                let written: BTreeMap<_, _> = history.iter().flat_map(ModelBatch::records).collect();
                let is_subset =
                    restored.uncommitted.iter().all(|(at, record)| written.get(at) == Some(&record))
                        && restored.committed.keys().all(|offset| expected.contains_key(offset));
                if !is_compacted {
                    let count = written.range(offsets.start.0..offsets.end.0).count();
                    return is_subset
                        && restored.committed == expected
                        && restored.uncommitted.len() == count;
                }
                is_subset && (catalog.problem().is_some() || table(&restored.committed) == table(&expected))
            };
            assert!(
                log.lost_histories.iter().chain([&log.history]).any(matches),
                "{}-{index} with {offsets:?} differs in {:?}:\n{restored:?}\n{log:?}",
                topic.name,
                catalog.header
            );
        }
    }
}

/// The latest value of each key.
fn table(records: &BTreeMap<i64, KeyValue>) -> BTreeMap<&String, &String> {
    let latest: BTreeMap<_, _> = records.values().map(|(key, value)| (key, value)).collect();
    latest.into_iter().filter_map(|(key, value)| Some((key, value.as_ref()?))).collect()
}

#[test]
fn every_imported_point_is_a_past_state_of_the_source() {
    let mut complete = 0;
    for seed in seeds::sample("OTTLA_IMPORT", 8) {
        let _guard = SeedGuard("OTTLA_IMPORT_SEED", seed);
        complete += simulate(seed);
    }
    assert!(complete > 0, "no point was complete");
}

#[test]
fn the_simulation_detects_injected_import_bugs() {
    let invariants =
        [Invariant::ImportSupersedingRecords, Invariant::ImportTombstones, Invariant::CompareBackupEpochs];
    for invariant in invariants {
        let fails =
            |seed| with_disabled(invariant, || catch_unwind(AssertUnwindSafe(|| simulate(seed))).is_err());
        assert!((0..200).any(fails), "{invariant:?} was not missed");
    }
}
