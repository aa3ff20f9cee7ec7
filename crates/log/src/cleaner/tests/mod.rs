//! Compaction of small handwritten logs, and the shared fixtures.

mod emptied;
mod interruptions;
mod large_batches;
mod producer_batches;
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

    log.log(|log| log.purge(3).unwrap());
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
fn a_log_stays_due_until_a_batch_with_more_keys_than_fit_is_compacted() {
    for codec in [Compression::None, Compression::Zstd] {
        let dir = tempfile::tempdir().unwrap();
        let config = LogConfig { segment_bytes: 1 << 20, ..config() };
        let log = LockedLog::open(Arc::new(StdDisk), dir.path(), config, LogOpenOptions::default());
        let mut builder = BatchBuilder::new(0);
        for index in 0..150 {
            builder.push(record(&format!("k{}", index % 50), &format!("v{}", index / 50), 1));
        }
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        log.append(builder.build_with(codec, compress).unwrap(), 1);
        roll(&log);

        let buffers = CleanerBuffers { dedupe_bytes: 24 * 20, ..CleanerBuffers::default() };
        let cleanable = || log.log(|log| log.cleanable_range(log.end_offset(), TimestampMs(2)).unwrap());
        let mut runs = 0;
        while cleanable().is_due() {
            log.clean_with(cleanable().first_dirty, 2, &buffers, &mut Unthrottled).unwrap();
            runs += 1;
            assert!(runs < 20);
        }

        let expected: Vec<_> = (0..50).map(|key| format!("{}:k{key}=v2", 100 + key)).collect();
        assert_eq!((runs, log.formatted_records()), (9, expected));
    }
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
