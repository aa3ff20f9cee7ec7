//! Compaction of small handwritten logs, including a power loss at each step.

mod emptied;
mod proptests;
mod transaction_proptests;

use super::*;
use crate::compression;
use crate::config::{CompressionLevels, LogConfig};
use crate::disk::{Disk, StdDisk};
use crate::log::{Log, LogOpenOptions};
use crate::testing::FaultyDisk;
use crate::types::{AppendOrigin, LeaderEpoch, Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::Records;
use ottla_wire::batch::{Batch, BatchBuilder, Compression, Record, RecordIter, batches};
use parking_lot::Mutex;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;

pub(super) const HOUR: i64 = 3_600_000;

/// A log behind a mutex, which the cleaner requires.
#[derive(Debug)]
pub(super) struct LockedLog(pub Mutex<Option<Log>>);

impl LogAccess for LockedLog {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        self.0.lock().as_mut().map(work)
    }
}

/// A record as a reader sees it.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct ConsumedRecord {
    pub offset: i64,
    pub timestamp: i64,
    pub key: Option<Bytes>,
    pub value: Option<Bytes>,
}

pub(super) fn config() -> LogConfig {
    LogConfig {
        compact: true,
        delete: false,
        segment_bytes: 1000,
        index_interval_bytes: 100,
        timestamp_after_max_ms: i64::MAX,
        file_delete_delay_ms: 0,
        delete_retention_ms: HOUR,
        ..LogConfig::default()
    }
}

impl LockedLog {
    pub(super) fn open(disk: Arc<dyn Disk>, dir: &Path, config: LogConfig, options: LogOpenOptions) -> Self {
        let log = Log::open(dir.join("t-0"), config, disk, options, TimestampMs(0)).unwrap();
        Self(Mutex::new(Some(log)))
    }

    pub(super) fn log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> R {
        self.with_log(work).unwrap()
    }

    pub(super) fn append(&self, batch: Bytes, now: i64) -> crate::LogAppendInfo {
        let append = |log: &mut Log| {
            log.append_as_leader(batch, LeaderEpoch(0), AppendOrigin::Coordinator, TimestampMs(now))
        };
        self.log(append).unwrap()
    }

    /// Appends one batch per record. An empty value is a tombstone.
    pub(super) fn write(&self, records: &[(&str, &str)], now: i64) {
        for (key, value) in records {
            self.append(single_record_batch(key, value, now).build(), now);
        }
    }

    pub(super) fn clean(&self, checkpoint: Offset, now: i64) -> Result<CleaningStats, CleanError> {
        self.clean_with(checkpoint, now, &CleanerBuffers::default(), &mut Unthrottled)
    }

    pub(super) fn clean_with(
        &self,
        checkpoint: Offset,
        now: i64,
        buffers: &CleanerBuffers,
        throttler: &mut dyn IoThrottler,
    ) -> Result<CleaningStats, CleanError> {
        let now = TimestampMs(now);
        let job = self.log(|log| {
            let stable = log.first_unstable_offset(log.end_offset()).unwrap_or(log.end_offset());
            log.set_cleaned_up_to(Some(checkpoint));
            let cleanable = log.cleanable_range(stable, now)?;
            log.prepare_compaction(&cleanable)
        })?;
        job.run(buffers, throttler, self, now)
    }

    pub(super) fn batches(&self) -> Vec<Batch> {
        let mut all_batches = Vec::new();
        self.log(|log| {
            let mut at = log.start_offset();
            while at < log.end_offset() {
                log.view().check_offsets(at, 1 << 20).unwrap();
                let slice = log.read(at, 1 << 20, Offset::MAX, true).unwrap();
                if slice.records.is_empty() {
                    break;
                }
                let raw = bytes_of(&slice.records);
                all_batches.extend(batches(&raw).map(Result::unwrap));
                at = slice.next_offset;
            }
        });
        all_batches
    }

    pub(super) fn read_records(&self) -> Vec<ConsumedRecord> {
        let records = |batch: Batch| {
            let codec = batch.header.compression().unwrap();
            let body = compression::decompress_bounded(codec, &batch.body(), 1 << 30).unwrap();
            RecordIter::new(&batch.header, body).map(Result::unwrap).collect::<Vec<_>>()
        };

        let data = self.batches().into_iter().filter(|batch| !batch.header.is_control());
        data.flat_map(records)
            .map(|r| ConsumedRecord { offset: r.offset, timestamp: r.timestamp, key: r.key, value: r.value })
            .collect()
    }

    /// `offset:key=value` of every record.
    fn formatted_records(&self) -> Vec<String> {
        let text = |bytes: &Option<Bytes>| {
            bytes.as_ref().map_or("-".to_owned(), |b| String::from_utf8_lossy(b).into_owned())
        };
        self.read_records()
            .iter()
            .map(|r| format!("{}:{}={}", r.offset, text(&r.key), text(&r.value)))
            .collect()
    }
}

pub(super) fn bytes_of(records: &Records) -> Bytes {
    match records {
        Records::Bytes(bytes) => bytes.clone(),
        Records::Region(region) => {
            let mut raw = vec![0; region.len];
            region.file.read_exact_at(&mut raw, region.position).unwrap();
            raw.into()
        }
    }
}

pub(super) fn marker(producer: i64, epoch: i16, commit: bool, now: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0).producer(producer, epoch, -1).transactional(true).control(true);
    builder.push_at(0, now, Some(&[0, 0, 0, u8::from(commit)]), Some(&[0; 6]), &[]);
    builder.build()
}

pub(super) fn single_record_batch(key: &str, value: &str, now: i64) -> BatchBuilder {
    let mut builder = BatchBuilder::new(0);
    builder.push(record(key, value, now));
    builder
}

pub(super) fn record(key: &str, value: &str, now: i64) -> Record {
    Record {
        timestamp: now,
        key: Some(key.to_owned().into()),
        value: (!value.is_empty()).then(|| value.to_owned().into()),
        headers: vec![("h".into(), None)],
    }
}

pub(super) fn open_default_log(dir: &Path) -> LockedLog {
    LockedLog::open(Arc::new(StdDisk), dir, config(), LogOpenOptions::default())
}

pub(super) fn roll(log: &LockedLog) {
    log.log(|log| log.roll(TimestampMs(1)).unwrap());
}

#[test]
fn retains_the_latest_record_of_each_key_at_its_offset() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("b", "1"), ("a", "2"), ("c", "1"), ("b", "2")], 1);
    roll(&log);
    log.write(&[("a", "3")], 1);

    let cleaned = log.clean(Offset::ZERO, 2).unwrap();
    assert_eq!(
        log.formatted_records(),
        ["2:a=2", "3:c=1", "4:b=2", "5:a=3"],
        "the active segment is ignored"
    );
    assert_eq!((cleaned.end, cleaned.records_before, cleaned.records_after), (Offset(5), 5, 3));
    assert!(cleaned.bytes_after < cleaned.bytes_before);

    roll(&log);
    log.clean(cleaned.end, 2).unwrap();
    assert_eq!(log.formatted_records(), ["3:c=1", "4:b=2", "5:a=3"]);
    log.log(|log| assert_eq!((log.start_offset(), log.end_offset()), (Offset::ZERO, Offset(6))));
}

#[test]
fn merges_segments_that_fit_and_deletes_old_files() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for _ in 0..20 {
        log.write(&[("a", &"x".repeat(100)), ("b", &"y".repeat(100))], 1);
    }
    log.write(&[("c", &"z".repeat(300))], 1);
    roll(&log);

    let cleaned = log.clean(Offset::ZERO, 2).unwrap();
    // Each source was nearly full, so only emptied segments are merged. The remainder fits into one segment.
    assert_eq!(log.log(|log| log.segment_count()), 3);

    log.clean(cleaned.end, 2).unwrap();
    assert_eq!(log.log(|log| log.segment_count()), 2);

    log.log(|log| log.purge(TimestampMs(3)).unwrap());
    let mut names = StdDisk.list(&dir.path().join("t-0")).unwrap();
    names.retain(|name| name.ends_with(".log") || name.contains(".deleted") || name.contains(".cleaned"));
    names.sort();
    assert_eq!(names, ["00000000000000000000.log", "00000000000000000041.log"]);
    assert_eq!(log.read_records().len(), 3);
}

#[test]
fn retains_tombstones_until_the_delete_horizon() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("b", "1"), ("a", ""), ("never", "")], 7);
    roll(&log);

    let end = log.clean(Offset::ZERO, 1000).unwrap().end;
    assert_eq!(log.formatted_records(), ["1:b=1", "2:a=-", "3:never=-"]);
    assert!(
        log.read_records().iter().all(|record| record.timestamp == 7),
        "the horizon does not change timestamps"
    );
    let horizon = |log: &LockedLog| {
        log.batches().iter().filter_map(|b| b.header.delete_horizon_ms()).collect::<Vec<_>>()
    };
    assert_eq!(horizon(&log), [1000 + HOUR; 2]);

    log.clean(end, 999 + HOUR).unwrap();
    assert_eq!(log.formatted_records(), ["1:b=1", "2:a=-", "3:never=-"]);
    assert_eq!(horizon(&log), [1000 + HOUR; 2], "set once");

    log.clean(end, 1000 + HOUR).unwrap();
    assert_eq!(log.formatted_records(), ["1:b=1"]);
    let headers: Vec<_> =
        log.batches().iter().map(|b| (b.header.last_offset(), b.header.record_count)).collect();
    assert_eq!(headers, [(1, 1), (3, 0)], "the end of the segment is kept");
}

#[test]
fn filters_records_within_a_batch_for_every_codec() {
    for codec in Compression::ALL {
        let dir = tempfile::tempdir().unwrap();
        let log = open_default_log(dir.path());
        let mut builder = BatchBuilder::new(0).producer(5, 0, 0);
        for (key, value) in [("a", "1"), ("b", "1"), ("a", "2"), ("c", ""), ("b", "2"), ("d", "1")] {
            builder.push(record(key, value, 10));
        }
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        log.append(builder.build_with(codec, compress).unwrap(), 10);
        log.write(&[("d", "2")], 20);
        roll(&log);

        log.clean(Offset::ZERO, 30).unwrap();
        assert_eq!(log.formatted_records(), ["2:a=2", "3:c=-", "4:b=2", "6:d=2"], "{codec:?}");
        let first = log.batches().first().unwrap().header;
        assert_eq!((first.base_offset, first.last_offset(), first.record_count), (0, 5, 3));
        assert_eq!((first.producer_id, first.base_sequence, first.last_sequence()), (5, 0, 5));
        assert_eq!((first.compression().unwrap(), first.max_timestamp), (codec, 10));
    }
}

#[test]
fn retains_a_producers_last_batch_as_an_empty_batch() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for sequence in 0..3 {
        log.append(single_record_batch("a", "1", 1).producer(9, 2, sequence).build(), 1);
    }
    log.write(&[("a", "2"), ("b", "2")], 1);
    roll(&log);
    log.write(&[("c", "2")], 1);

    log.clean(Offset::ZERO, 2).unwrap();
    let batches = log.batches();
    let layout: Vec<_> = batches.iter().map(|b| (b.header.base_offset, b.header.record_count)).collect();
    assert_eq!(layout, [(2, 0), (3, 1), (4, 1), (5, 1)]);
    assert_eq!(batches[0].header.base_sequence, 2);

    let before = log.log(|log| log.producers().entries());
    drop(log);
    for name in StdDisk.list(&dir.path().join("t-0")).unwrap() {
        if name.ends_with(".snapshot") {
            std::fs::remove_file(dir.path().join("t-0").join(name)).unwrap();
        }
    }

    let log = open_default_log(dir.path());
    let after = log.log(|log| log.producers().entries());
    assert_eq!(
        after.iter().map(|e| e.last_batch()).collect::<Vec<_>>(),
        before.iter().map(|e| e.last_batch()).collect::<Vec<_>>()
    );

    let retry = single_record_batch("a", "1", 1).producer(9, 2, 2).build();
    let appended = log.log(|log| {
        log.append_as_leader(retry, LeaderEpoch(0), AppendOrigin::Client, TimestampMs(1)).unwrap()
    });
    assert!(appended.duplicate, "the duplicate is detected although its records were removed");
}

#[test]
fn aborted_records_are_removed_and_supersede_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    let txn = |key, value, sequence| {
        single_record_batch(key, value, 1).producer(4, 0, sequence).transactional(true).build()
    };
    let marker = |commit| marker(4, 0, commit, 1);

    log.write(&[("a", "committed"), ("b", "old")], 1);
    log.append(txn("a", "aborted", 0), 1);
    log.append(marker(false), 1);
    log.append(txn("b", "new", 1), 1);
    log.append(marker(true), 1);
    roll(&log);
    let ongoing = txn("a", "undecided", 2);
    log.append(ongoing, 1);
    roll(&log);

    let aborted =
        |log: &LockedLog| log.log(|log| log.aborted_transactions(Offset::ZERO, Offset::MAX).unwrap());
    let before = aborted(&log);
    assert_eq!(before.len(), 1);

    let cleaned = log.clean(Offset::ZERO, 2).unwrap();
    assert_eq!(cleaned.end, Offset(6), "not beyond the last stable offset");
    assert_eq!(log.formatted_records(), ["0:a=committed", "4:b=new", "6:a=undecided"]);
    let control: Vec<_> =
        log.batches().iter().filter(|b| b.header.is_control()).map(|b| b.header.base_offset).collect();
    assert_eq!((control, aborted(&log)), (vec![3, 5], before));

    // A marker may come in a later segment than its records.
    log.append(marker(false), 1);
    roll(&log);
    log.write(&[("z", "1")], 1);
    let cleaned = log.clean(cleaned.end, 2).unwrap();
    assert_eq!(cleaned.end, Offset(8));
    assert!(log.formatted_records().contains(&"0:a=committed".to_owned()));
    let firsts: Vec<_> = aborted(&log).iter().map(|txn| txn.first_offset).collect();
    assert_eq!(firsts, [Offset(6)], "the first transaction is fully removed");
}

#[test]
fn removes_an_orphan_marker_in_two_steps_unless_it_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for epoch in 0..2 {
        log.append(
            single_record_batch("a", "aborted", 1).producer(4, epoch, 0).transactional(true).build(),
            1,
        );
        log.append(marker(4, epoch + 1, false, 1), 1);
    }
    log.write(&[("b", "1")], 1);
    roll(&log);

    let markers_after = |now, keep| {
        let now = TimestampMs(now);
        let mut job =
            log.log(|log| log.prepare_compaction(&log.cleanable_range(log.end_offset(), now)?)).unwrap();
        if keep {
            job.keep_markers();
        }
        job.run(&CleanerBuffers::default(), &mut Unthrottled, &log, now).unwrap();
        assert_eq!(log.formatted_records(), ["4:b=1"]);

        let markers = log.batches().into_iter().filter(|batch| batch.header.is_control());
        let time = |batch: &Batch| batch.records().unwrap().next().unwrap().unwrap().timestamp;
        let markers = markers.inspect(|batch| assert_eq!(time(batch), 1, "timestamp is unchanged"));
        markers.map(|batch| (batch.header.base_offset, batch.header.delete_horizon_ms())).collect::<Vec<_>>()
    };

    assert_eq!(markers_after(5, false), [(1, None), (3, None)]);
    let with_horizon = [(1, Some(10 + HOUR)), (3, Some(10 + HOUR))];
    assert_eq!(markers_after(10, false), with_horizon);
    assert_eq!(markers_after(9 + HOUR, false), with_horizon);
    assert_eq!(markers_after(10 + HOUR, true), with_horizon);
    assert_eq!(markers_after(10 + HOUR, false), with_horizon[1..], "the last one has the producer's epoch");

    log.log(|log| log.expire_producers(TimestampMs(100 * HOUR)));
    assert_eq!(markers_after(100 * HOUR, false), []);
}

#[test]
fn full_offset_map_compacts_in_several_runs() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for round in 0..3 {
        for key in 0..50 {
            log.write(&[(&format!("k{key}"), &format!("v{round}"))], 1);
        }
    }
    roll(&log);

    let buffers = CleanerBuffers { dedupe_bytes: 24 * 20, ..CleanerBuffers::default() };
    let mut checkpoint = Offset::ZERO;
    let mut rounds = 0;
    while checkpoint < Offset(150) {
        let cleaned = log.clean_with(checkpoint, 2, &buffers, &mut Unthrottled).unwrap();
        assert!(cleaned.end > checkpoint && cleaned.map_bytes <= buffers.dedupe_bytes);
        checkpoint = cleaned.end;
        rounds += 1;
    }

    assert!(rounds > 5, "{rounds}");
    let expected: Vec<_> = (0..50).map(|key| format!("{}:k{key}=v2", 100 + key)).collect();
    assert_eq!(log.formatted_records(), expected);
}

#[test]
fn drops_and_counts_records_without_a_key() {
    let dir = tempfile::tempdir().unwrap();
    let log = LockedLog::open(
        Arc::new(StdDisk),
        dir.path(),
        LogConfig { compact: false, ..config() },
        LogOpenOptions::default(),
    );

    let mut builder = BatchBuilder::new(0);
    builder.push(Record { timestamp: 1, value: Some("v".into()), ..Record::default() });
    log.append(builder.build(), 1);
    log.write(&[("a", "1")], 1);
    roll(&log);

    log.log(|log| {
        log.update_config(config());
        log.flush(TimestampMs(1)).unwrap();
    });

    assert_eq!(log.clean(Offset::ZERO, 2).unwrap().keyless, 1);
    assert_eq!(log.formatted_records(), ["1:a=1"]);
}

#[test]
fn compaction_lags_and_dirty_ratio_determine_the_cleanable_range() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    let cleanable = |config: LogConfig, checkpoint, now| {
        log.log(|log| {
            log.update_config(config);
            log.set_cleaned_up_to(checkpoint);
            log.cleanable_range(log.end_offset(), TimestampMs(now)).unwrap()
        })
    };

    log.write(&[("a", "1"), ("b", "1")], 1000);
    roll(&log);
    log.write(&[("a", "1"), ("b", "1")], 2000);
    roll(&log);
    log.write(&[("a", "1")], 3000);

    let all = cleanable(config(), None, 5000);
    assert_eq!((all.first_dirty, all.first_uncleanable, all.overdue_ms), (Offset(0), Offset(4), 0));
    assert!(all.is_due() && (all.dirty_ratio() - 1.0).abs() < f64::EPSILON);

    let half = cleanable(config(), Some(Offset(2)), 5000);
    assert!(!half.is_due() && (half.dirty_ratio() - 0.5).abs() < f64::EPSILON);

    let with_min_lag = LogConfig { min_compaction_lag_ms: 3500, ..config() };
    assert_eq!(cleanable(with_min_lag.clone(), None, 5000).first_uncleanable, Offset(2));
    assert_eq!(cleanable(with_min_lag, None, 4000).first_uncleanable, Offset(0));

    let with_max_lag = LogConfig { max_compaction_lag_ms: 2500, ..config() };
    assert_eq!(cleanable(with_max_lag.clone(), Some(Offset(2)), 5000).overdue_ms, 500);
    assert!(cleanable(with_max_lag, Some(Offset(2)), 5000).is_due());

    let done = cleanable(config(), Some(Offset(4)), 5000);
    assert!(!done.is_due() && done.dirty_bytes == 0);

    let wrong = cleanable(config(), Some(Offset(77)), 5000);
    assert_eq!(wrong.first_dirty, Offset(0));

    let stable = log.log(|log| log.cleanable_range(Offset(3), TimestampMs(5000)).unwrap());
    assert_eq!(stable.first_uncleanable, Offset(2), "whole segments below the last stable offset");

    assert_eq!(LogConfig { max_compaction_lag_ms: 10, ..config() }.max_segment_ms(), 10);
}

#[test]
fn reports_a_corrupt_segment_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("a", "2")], 1);
    roll(&log);

    let path = dir.path().join("t-0/00000000000000000000.log");
    let mut raw = std::fs::read(&path).unwrap();
    raw[70] ^= 1;
    std::fs::write(&path, &raw).unwrap();

    assert!(matches!(log.clean(Offset::ZERO, 2), Err(CleanError::Log(crate::LogError::Corrupt { .. }))));
    assert_eq!(std::fs::read(&path).unwrap(), raw);
    let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
    assert!(!names.iter().any(|name| name.contains("cleaned")), "{names:?}");
}

/// Calls `interfere` once, when `after` bytes have been read or written.
struct InterferingThrottler<'a> {
    log: &'a LockedLog,
    after: usize,
    interfere: fn(&LockedLog) -> bool,
}

impl IoThrottler for InterferingThrottler<'_> {
    fn maybe_throttle(&mut self, bytes: usize) -> bool {
        let due = self.after > 0 && self.after <= bytes;
        self.after = self.after.saturating_sub(bytes);
        !due || (self.interfere)(self.log)
    }
}

#[test]
fn concurrent_log_changes_abort_compaction() {
    type Interference = fn(&LockedLog) -> bool;
    type Check = fn(&CleanError) -> bool;
    let cases: [(Interference, Check); 4] = [
        (|_| false, |e| matches!(e, CleanError::Interrupted)),
        (
            |log| log.log(|log| log.truncate_to(Offset(3), TimestampMs(1)).is_ok()),
            |e| matches!(e, CleanError::LogChanged),
        ),
        (|log| log.0.lock().take().is_some(), |e| matches!(e, CleanError::LogChanged)),
        (|log| log.log(|log| log.rename_for_delete("x").is_ok()), |e| matches!(e, CleanError::LogChanged)),
    ];

    for (interfere, check) in cases {
        for after in [1, 300, 700, 1000] {
            let dir = tempfile::tempdir().unwrap();
            let log = open_default_log(dir.path());
            log.write(&[("a", "1"), ("a", "2"), ("b", "1"), ("a", "3"), ("b", "2"), ("c", "1")], 1);
            roll(&log);

            let mut throttler = InterferingThrottler { log: &log, after, interfere };
            let error =
                log.clean_with(Offset::ZERO, 2, &CleanerBuffers::default(), &mut throttler).unwrap_err();
            assert!(check(&error), "{error:?}");
        }
    }
}

#[test]
fn pending_swap_blocks_retention_and_is_canceled_by_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("a", "2"), ("b", "1")], 1);
    roll(&log);
    log.write(&[("c", "1")], 1);

    let swap_names = || {
        let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
        names.into_iter().filter(|name| name.ends_with(".swap")).count()
    };
    let access = MidSwapHook {
        log: &log,
        calls: Mutex::new(0),
        action: |log| {
            log.update_config(LogConfig { delete: true, retention_ms: 1, ..config() });
            assert_eq!(log.apply_retention(TimestampMs(HOUR), log.end_offset()).unwrap(), 0);
            log.truncate_to(Offset(2), TimestampMs(1)).unwrap();
        },
    };

    let job = log.log(|log| {
        let cleanable = log.cleanable_range(log.end_offset(), TimestampMs(2)).unwrap();
        log.prepare_compaction(&cleanable).unwrap()
    });

    let result = job.run(&CleanerBuffers::default(), &mut Unthrottled, &access, TimestampMs(2));
    assert!(matches!(result, Err(CleanError::LogChanged)), "{result:?}");
    assert_eq!((swap_names(), log.formatted_records()), (0, vec!["0:a=1".to_owned(), "1:a=2".to_owned()]));
}

/// Runs an action on the log between the two phases of a swap.
struct MidSwapHook<'a> {
    log: &'a LockedLog,
    calls: Mutex<usize>,
    action: fn(&mut Log),
}

impl LogAccess for MidSwapHook<'_> {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        let mut calls = self.calls.lock();
        *calls += 1;
        if *calls == 2 {
            self.log.log(self.action);
        }
        self.log.with_log(work)
    }
}

/// Builds a log with superseded records and a tombstone.
fn crash_scenario(disk: &FaultyDisk, dir: &Path) -> LockedLog {
    let log = LockedLog::open(Arc::new(disk.clone()), dir, config(), LogOpenOptions::default());
    for round in 0..4 {
        for key in ["a", "b", "c", "d"] {
            let value = if round == 2 && key == "c" { String::new() } else { format!("{round}").repeat(30) };
            log.append(
                single_record_batch(key, &value, 1).producer(i64::from(key.as_bytes()[0]), 0, round).build(),
                1,
            );
        }
    }

    log.write(&[("only", "here")], 1);
    roll(&log);
    log.write(&[("a", "active")], 1);
    log.log(|log| log.flush(TimestampMs(1)).unwrap());
    log
}

#[test]
fn power_loss_at_any_step_leaves_the_old_or_the_new_segments() {
    let reference_dir = tempfile::tempdir().unwrap();
    let log = crash_scenario(&FaultyDisk::new(reference_dir.path()).unwrap(), reference_dir.path());
    let old = log.read_records();
    log.clean(Offset::ZERO, 2).unwrap();
    let new = log.read_records();
    assert!(new.len() < old.len());

    let mut steps = 0;
    let mut all_old = 0;
    let mut all_new = 0;
    let mut mixed = 0;
    loop {
        let mut finished = false;
        for seed in 0..4 {
            let dir = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(dir.path()).unwrap();
            let log = crash_scenario(&disk, dir.path());
            let producers = log.log(|log| log.producers().entries());

            disk.fail_after_changes(Some(steps));
            finished = log.clean(Offset::ZERO, 2).is_ok();
            let recovery_point = log.log(|log| log.recovery_point());
            drop(log);
            disk.cut_power(seed).unwrap();

            let options = LogOpenOptions { recovery_point, ..LogOpenOptions::default() };
            // With an odd seed the power is cut again during the recovery, and the log is opened once more.
            if seed % 2 == 1 {
                let disk = FaultyDisk::new(dir.path()).unwrap();
                disk.fail_after_changes(Some(usize::try_from(seed).unwrap() * 2));
                let _ = Log::open(
                    dir.path().join("t-0"),
                    config(),
                    Arc::new(disk.clone()),
                    options,
                    TimestampMs(3),
                );
                disk.cut_power(seed + 100).unwrap();
            }

            let log = LockedLog::open(Arc::new(StdDisk), dir.path(), config(), options);
            let recovered = log.read_records();
            let context = format!("step {steps} seed {seed}");
            assert!(new.iter().all(|record| recovered.contains(record)), "{context}: lost");
            assert!(recovered.iter().all(|record| old.contains(record)), "{context}: unexpected record");
            assert!(recovered.is_sorted_by_key(|record| record.offset), "{context}: out of order");

            let last = |log: &mut Log| {
                log.producers()
                    .entries()
                    .iter()
                    .map(|e| (e.producer_id, e.last_batch().copied()))
                    .collect::<Vec<_>>()
            };
            let expected: Vec<_> =
                producers.iter().map(|e| (e.producer_id, e.last_batch().copied())).collect();
            assert_eq!(log.log(last), expected, "{context}");
            log.log(|log| assert_eq!(log.end_offset(), Offset(18), "{context}"));

            let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
            let leftover = names.iter().find(|name| name.ends_with(".swap") || name.ends_with(".cleaned"));
            assert_eq!(leftover, None, "{context}");

            match () {
                () if recovered == old => all_old += 1,
                () if recovered == new => all_new += 1,
                () => mixed += 1,
            }

            // Compacting again gives the same result as a run without a crash.
            log.clean(Offset::ZERO, 2).unwrap();
            assert_eq!(log.read_records(), new, "{context}");
        }

        if finished {
            break;
        }
        steps += 1;
    }

    println!("{steps} steps; old {all_old}, new {all_new}, some segments of each {mixed}");
    assert!(steps > 30 && all_old > 20 && all_new > 5 && mixed > 20, "{steps} {all_old} {all_new} {mixed}");
}

#[test]
fn full_disk_loses_no_records() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path()).unwrap();
    let log = crash_scenario(&disk, dir.path());
    let before = log.read_records();

    disk.set_space_left(Some(100));
    let error = log.clean(Offset::ZERO, 2).unwrap_err();
    assert!(matches!(error, CleanError::Log(crate::LogError::NoSpace { .. })), "{error:?}");

    disk.set_space_left(None);
    log.write(&[("after", "wards")], 1);
    let after = log.read_records();
    let last =
        |key: &str| before.iter().rfind(|record| record.key.as_deref() == Some(key.as_bytes())).unwrap();
    assert!(["a", "b", "c", "d", "only"].into_iter().all(|key| after.contains(last(key))), "{after:?}");
    assert_eq!(after.last().unwrap().offset, before.last().unwrap().offset + 1);
}
