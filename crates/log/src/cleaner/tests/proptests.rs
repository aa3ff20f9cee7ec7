//! Compacts random logs at random times with random offset map sizes, and compares them with a model.

use super::{ConsumedRecord, LockedLog, config, record, single_record_batch};
use crate::cleaner::{CleanerBuffers, Unthrottled};
use crate::compression;
use crate::config::{CompressionLevels, LogConfig};
use crate::disk::{Disk, StdDisk};
use crate::log::LogOpenOptions;
use crate::testing::{FaultyDisk, Rng};
use crate::types::{Offset, TimestampMs};
use ottla_wire::batch::{BatchBuilder, Compression};
use std::collections::{BTreeMap, HashMap};
use std::path::{Path, PathBuf};
use std::sync::Arc;

const RETENTION: i64 = 1000;

/// Every record ever appended, and the time of the first compaction run that covered it.
struct Model {
    dir: PathBuf,
    records: Vec<ConsumedRecord>,
    first_cleaned: BTreeMap<i64, i64>,
    checkpoint: Offset,
    sequences: HashMap<i64, i32>,
    now: i64,
}

impl Model {
    fn open(&self) -> LockedLog {
        // This disk skips the real fsync, which keeps the test fast.
        let disk = FaultyDisk::new(&self.dir).unwrap();
        let config = LogConfig { delete_retention_ms: RETENTION, segment_bytes: 2000, ..config() };
        let log = LockedLog::open(Arc::new(disk), &self.dir, config, LogOpenOptions::default());
        // Recovered segments are not compacted until they are durable.
        log.log(|log| log.flush(TimestampMs(self.now)).unwrap());
        log
    }

    /// Appends a batch with a random codec and keys from a small set, with or without a producer ID.
    fn append(&mut self, log: &LockedLog, rng: &mut Rng) {
        let mut builder = BatchBuilder::new(0);
        let count = 1 + i32::try_from(rng.below(6)).unwrap();
        if rng.one_in(2) {
            let producer = i64::try_from(rng.below(4)).unwrap();
            let sequence = self.sequences.entry(producer).or_default();
            builder = builder.producer(producer, 0, *sequence);
            *sequence += count;
        }

        let end = log.log(|log| log.end_offset());
        for i in 0..count {
            let key = format!("key-{}", rng.below(12));
            let value = if rng.one_in(4) { String::new() } else { "v".repeat(1 + rng.below(60)) };
            let timestamp = self.now + i64::try_from(rng.below(50)).unwrap();
            let record = record(&key, &value, timestamp);
            let offset = end.0 + i64::from(i);
            self.records.push(ConsumedRecord {
                offset,
                timestamp,
                key: record.key.clone(),
                value: record.value.clone(),
            });
            builder.push(record);
        }

        let codec = Compression::ALL[rng.below(Compression::ALL.len())];
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        log.append(builder.build_with(codec, compress).unwrap(), self.now);
    }

    fn clean(&mut self, log: &LockedLog, rng: &mut Rng) {
        let slots = [1000, 30, 8][rng.below(3)];
        let buffers = CleanerBuffers {
            dedupe_bytes: 24 * slots,
            io_bytes: 100 + rng.below(2000),
            ..CleanerBuffers::default()
        };
        let cleaned = log.clean_with(self.checkpoint, self.now, &buffers, &mut Unthrottled).unwrap();
        assert!(cleaned.end >= self.checkpoint && cleaned.map_bytes <= buffers.dedupe_bytes);
        self.checkpoint = cleaned.end;

        let actual = log.read_records();
        self.check_after_cleaning(&actual);
        for record in self.records.iter().filter(|record| record.offset < cleaned.end.0) {
            self.first_cleaned.entry(record.offset).or_insert(self.now);
        }
        self.check(log, &actual);
    }

    fn last_below(&self, end: Offset) -> HashMap<&[u8], &ConsumedRecord> {
        let below = self.records.iter().filter(|record| record.offset < end.0);
        below.map(|record| (record.key.as_deref().unwrap(), record)).collect()
    }

    /// Checks the invariants that hold right after a compaction run.
    fn check_after_cleaning(&self, actual: &[ConsumedRecord]) {
        let last = self.last_below(self.checkpoint);
        for record in actual.iter().filter(|record| record.offset < self.checkpoint.0) {
            let key = record.key.as_deref().unwrap();
            assert_eq!(last[key].offset, record.offset, "a later record supersedes this one");
            let since = self.first_cleaned.get(&record.offset);
            let expired = since.is_some_and(|since| self.now >= since + RETENTION);
            assert!(record.value.is_some() || !expired, "tombstone at {} stayed too long", record.offset);
        }
    }

    /// Checks the invariants that always hold.
    fn check(&self, log: &LockedLog, actual: &[ConsumedRecord]) {
        assert!(actual.is_sorted_by(|a, b| a.offset < b.offset));
        let by_offset: HashMap<_, _> = actual.iter().map(|record| (record.offset, record)).collect();
        for record in actual {
            let index = usize::try_from(record.offset).unwrap();
            assert_eq!(record, &self.records[index], "a record changed");
        }

        for record in self.records.iter().filter(|record| record.offset >= self.checkpoint.0) {
            assert!(by_offset.contains_key(&record.offset), "a record that was not cleaned is gone");
        }

        for record in self.last_below(self.checkpoint).values() {
            let since = self.first_cleaned.get(&record.offset);
            let expired = record.value.is_none() && since.is_some_and(|since| self.now >= since + RETENTION);
            assert!(
                by_offset.contains_key(&record.offset) || expired,
                "the last record of a key is gone: {record:?}"
            );
        }

        let end_offset = self.records.last().map_or(0, |record| record.offset + 1);
        log.log(|log| assert_eq!(log.end_offset(), Offset(end_offset)));
    }

    /// Checks lookups by offset and by timestamp.
    fn check_lookups(&self, log: &LockedLog, actual: &[ConsumedRecord], rng: &mut Rng) {
        for _ in 0..10 {
            let offset = Offset(i64::try_from(rng.below(self.records.len())).unwrap());
            let slice = log.log(|log| log.read(offset, 1, Offset::MAX, true).unwrap());
            let next = actual.iter().find(|record| record.offset >= offset.0);
            if let Some(next) = next {
                assert!(slice.first_offset.0 <= next.offset, "{offset} {slice:?} {next:?}");
            }

            let time =
                TimestampMs(i64::try_from(rng.below(usize::try_from(self.now).unwrap() + 60)).unwrap());
            let found = log.log(|log| log.view().offset_for_timestamp(time).unwrap());
            let first = actual.iter().find(|record| record.timestamp >= time.0);
            assert_eq!(found.map(|found| found.offset.0), first.map(|first| first.offset), "at {time}");
        }
    }

    /// Reopens the log without indexes or snapshots, which forces a full recovery.
    fn reopen(&self, log: LockedLog) -> LockedLog {
        let before = log.log(|log| log.producers().entries());
        let records = log.read_records();

        drop(log);
        delete_all_but_log_files(&self.dir.join("t-0"));
        let log = self.open();
        assert_eq!(log.read_records(), records);

        let after = log.log(|log| log.producers().entries());
        let last = |entries: &[crate::producer::ProducerEntry]| {
            // Ignores the batch timestamp: as in Kafka, compaction lowers it to the maximum of the retained
            // records.
            let batch =
                |e: &crate::producer::ProducerEntry| e.last_batch().map(|b| (b.last_sequence, b.last_offset));
            entries.iter().map(|e| (e.producer_id, e.epoch, batch(e))).collect::<Vec<_>>()
        };
        assert_eq!(last(&after), last(&before), "producers");
        for entry in before {
            let next = self.sequences[&entry.producer_id] - 1;
            assert_eq!(entry.last_batch().unwrap().last_sequence, next);
        }
        log
    }
}

pub(super) fn delete_all_but_log_files(dir: &Path) {
    for name in StdDisk.list(dir).unwrap() {
        if !name.ends_with(".log") {
            std::fs::remove_file(dir.join(name)).unwrap();
        }
    }
}

fn run(seed: u64) {
    let dir = tempfile::tempdir().unwrap();
    let mut rng = Rng::new(seed);
    let mut model = Model {
        dir: dir.path().to_path_buf(),
        records: Vec::new(),
        first_cleaned: BTreeMap::new(),
        checkpoint: Offset::ZERO,
        sequences: HashMap::new(),
        now: 100,
    };
    let mut log = model.open();

    for _ in 0..60 {
        model.now += i64::try_from(rng.below(120)).unwrap();
        match rng.below(12) {
            0..=7 => {
                for _ in 0..rng.below(4) {
                    model.append(&log, &mut rng);
                }
            }
            8 => log.log(|log| log.roll(TimestampMs(model.now)).unwrap()),
            9 | 10 => model.clean(&log, &mut rng),
            _ => log = model.reopen(log),
        }
    }

    model.append(&log, &mut rng);
    log.append(single_record_batch("end", "here", model.now).build(), model.now);
    let end = record("end", "here", model.now);
    let offset = model.records.last().unwrap().offset + 1;
    model.records.push(ConsumedRecord { offset, timestamp: model.now, key: end.key, value: end.value });

    model.clean(&log, &mut rng);
    let actual = log.read_records();
    model.check_lookups(&log, &actual, &mut rng);

    let log = model.reopen(log);
    model.check_lookups(&log, &actual, &mut rng);
}

#[test]
fn random_logs_match_the_model() {
    (0..40).for_each(run);
}
