//! Compacts random transactions (versions 1 and 2) at random times, and compares the log with a model.

use super::proptests::delete_all_but_log_files;
use super::{LockedLog, bytes_of, config, marker, single_record_batch};
use crate::cleaner::{CleanerBuffers, Unthrottled};
use crate::config::LogConfig;
use crate::log::{Log, LogOpenOptions};
use crate::producer::Marker;
use crate::testing::{FaultyDisk, Rng};
use crate::types::{Offset, TimestampMs};
use ottla_wire::batch::batches;
use std::collections::{BTreeMap, BTreeSet, HashMap, HashSet};
use std::path::Path;
use std::sync::Arc;

const RETENTION: i64 = 300;
const PRODUCERS: usize = 4;

#[derive(Clone, Default)]
struct Producer {
    epoch: i16,
    sequence: i32,
    /// Offset and key of each record of its open transaction.
    uncommitted_records: Vec<(i64, usize)>,
}

#[derive(Default)]
struct Model {
    producers: [Producer; PRODUCERS],
    /// The key of each record that is committed or has no transaction, by offset.
    committed: BTreeMap<i64, usize>,
    /// Producer ID, first offset and marker offset of each completed transaction.
    completed_txns: Vec<(i64, i64, i64)>,
    checkpoint: Offset,
    now: i64,
}

fn open(dir: &Path) -> LockedLog {
    let config = LogConfig { delete_retention_ms: RETENTION, segment_bytes: 600, ..config() };
    let log =
        LockedLog::open(Arc::new(FaultyDisk::new(dir).unwrap()), dir, config, LogOpenOptions::default());
    log.log(|log| log.flush(TimestampMs(0)).unwrap());
    log
}

/// The offsets that a `read_committed` consumer returns when it fetches up to `bytes` at a time.
fn consume(log: &Log, mut at: Offset, bytes: usize) -> BTreeSet<i64> {
    let stable = log.first_unstable_offset(log.end_offset()).unwrap_or(log.end_offset());
    let mut consumed = BTreeSet::new();
    while at < stable {
        let slice = log.read(at, bytes, stable, true).unwrap();
        if slice.records.is_empty() {
            break;
        }

        let mut aborted = log.aborted_transactions(at, slice.next_offset).unwrap();
        let mut skipped = HashSet::new();
        for batch in batches(&bytes_of(&slice.records)).map(Result::unwrap) {
            let header = batch.header;
            let started_txns = aborted.extract_if(.., |txn| txn.first_offset.0 <= header.last_offset());
            skipped.extend(started_txns.map(|txn| txn.producer_id));
            if !header.is_control() {
                if header.record_count > 0 && !skipped.contains(&header.producer_id) {
                    consumed.insert(header.base_offset);
                }
            } else if !Marker::parse(&header, batch.body()).unwrap().commit {
                skipped.remove(&header.producer_id);
            }
        }
        at = slice.next_offset;
    }
    consumed
}

impl Model {
    /// Writes one record in the transaction of producer `index`, or outside a transaction if `index` is out
    /// of range.
    fn write(&mut self, log: &LockedLog, index: usize, key: usize) {
        let batch = single_record_batch(&key.to_string(), "v", self.now);
        let Some(producer) = self.producers.get_mut(index) else {
            self.committed.insert(log.append(batch.build(), self.now).base_offset.0, key);
            return;
        };

        let batch = batch.producer(index.try_into().unwrap(), producer.epoch, producer.sequence);
        producer.sequence += 1;
        producer
            .uncommitted_records
            .push((log.append(batch.transactional(true).build(), self.now).base_offset.0, key));
    }

    /// Ends a transaction, which may be empty. Even-numbered producers use transaction version 2.
    fn end(&mut self, log: &LockedLog, index: usize, commit: bool) {
        let producer = &mut self.producers[index];
        let id = index.try_into().unwrap();
        if index.is_multiple_of(2) {
            (producer.epoch, producer.sequence) = (producer.epoch + 1, 0);
        }

        let at = log.append(marker(id, producer.epoch, commit, self.now), self.now).base_offset.0;
        let records = std::mem::take(&mut producer.uncommitted_records);
        self.completed_txns.extend(records.first().map(|(first, _)| (id, *first, at)));
        self.committed.extend(records.into_iter().filter(|_| commit));
    }

    fn clean(&mut self, log: &LockedLog, slots: usize) {
        let buffers = CleanerBuffers { dedupe_bytes: 24 * slots, ..CleanerBuffers::default() };
        self.checkpoint = log.clean_with(self.checkpoint, self.now, &buffers, &mut Unthrottled).unwrap().end;
    }

    /// Checks that consumers see only committed records, including the latest record of each key.
    fn check(&self, log: &LockedLog, rng: &mut Rng) {
        let first_open =
            self.producers.iter().filter_map(|producer| Some(producer.uncommitted_records.first()?.0)).min();
        assert_eq!(log.log(|log| log.first_open_txn_offset()), first_open.map(Offset));

        let stable = self.committed.range(..first_open.unwrap_or(i64::MAX));
        let last: HashMap<_, _> = stable.map(|(offset, key)| (*key, *offset)).collect();
        for from in [0, rng.below(self.committed.len() + 1).try_into().unwrap()] {
            let consumed = log.log(|log| consume(log, Offset(from), 1 + rng.below(700)));
            assert!(
                consumed.iter().all(|offset| self.committed.contains_key(offset)),
                "{consumed:?} has aborted records"
            );
            assert!(
                last.values().all(|offset| *offset < from || consumed.contains(offset)),
                "{consumed:?} lacks {last:?}"
            );
        }
    }

    /// Checks that truncation does not reopen a transaction that ended below the truncation offset.
    fn check_truncation(&self, log: &LockedLog, rng: &mut Rng) {
        log.log(|log| {
            let to = log.end_offset().0 * i64::try_from(50 + rng.below(50)).unwrap() / 100;
            log.truncate_to(Offset(to), TimestampMs(self.now)).unwrap();

            for producer in log.active_producers() {
                let Some(Offset(start)) = producer.txn_start else { continue };
                let contains_start = |(id, first, marker): &&(i64, i64, i64)| {
                    *id == producer.producer_id && (*first..*marker).contains(&start)
                };
                let (.., marker) = self.completed_txns.iter().find(contains_start).unwrap();
                assert!(*marker >= log.end_offset().0, "{producer:?} has a hanging transaction");
            }
        });
    }
}

/// Reopens the log without indexes and snapshots. Replaying the batches must restore the same state.
fn replay(log: LockedLog, dir: &Path) -> LockedLog {
    let state = |log: &mut Log| {
        let producers = log.active_producers().into_iter();
        let producers = producers.map(|producer| {
            (producer.producer_id, producer.epoch, producer.last_sequence, producer.txn_start)
        });
        (producers.collect::<Vec<_>>(), consume(log, Offset::ZERO, 1 << 20))
    };
    let before = log.log(state);

    drop(log);
    delete_all_but_log_files(&dir.join("t-0"));
    let log = open(dir);
    assert_eq!(log.log(state), before);
    log
}

fn run(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = Rng::new(seed);
    let mut model = Model::default();
    let mut log = open(dir.path());

    for _ in 0..150 {
        model.now += i64::try_from(rng.below(40)).unwrap();
        match rng.below(40) {
            0..=19 => model.write(&log, rng.below(PRODUCERS + 1), rng.below(10)),
            20..=33 => model.end(&log, rng.below(PRODUCERS), rng.one_in(2)),
            34..=38 => {
                model.clean(&log, [1000, 6][rng.below(2)]);
                model.check(&log, &mut rng);
            }
            _ if seed.is_multiple_of(2) => log = replay(log, dir.path()),
            _ => {}
        }
    }

    (0..PRODUCERS).for_each(|index| model.end(&log, index, false));
    log.log(|log| log.roll(TimestampMs(model.now)).unwrap());
    for _ in 0..8 {
        model.now += RETENTION;
        model.clean(&log, 1000);
        model.check(&log, &mut rng);
    }

    assert!(
        log.read_records().iter().all(|record| model.committed.contains_key(&record.offset)),
        "aborted records were retained"
    );
    // A marker is retained only for a key's latest record, for a producer's epoch, or at the end of a
    // segment.
    let markers = log.batches().iter().filter(|batch| batch.header.is_control()).count();
    assert!(markers <= 10 + PRODUCERS + log.log(|log| log.segment_count()), "{markers} markers stay");

    if seed.is_multiple_of(2) {
        drop(replay(log, dir.path()));
    } else {
        (0..4).for_each(|_| model.check_truncation(&log, &mut rng));
    }
}

#[test]
fn compacted_logs_expose_only_committed_records() {
    (0..60).for_each(run);
}
