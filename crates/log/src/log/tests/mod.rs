mod crash;
mod damage;
mod fault;
mod flush_and_roll;
mod gaps;
mod lookups;
mod relocate;
mod reopening;
mod restore;
mod tiering;

use super::harness::bytes_of;
use super::*;
use crate::config::CompressionLevels;
use crate::disk::StdDisk;
use crate::error::{AppendError, ReadError};
use crate::types::AppendOrigin;
use crate::{checkpoint, compression, names};
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader, Compression, Record, TimestampType, batches};
use std::fs;
use tempfile::TempDir;

const EPOCH: LeaderEpoch = LeaderEpoch(3);

pub(super) struct Fixture {
    dir: TempDir,
    pub(super) config: LogConfig,
    pub(super) now: TimestampMs,
}

impl Fixture {
    pub(super) fn new() -> Self {
        Self::with(|_| ())
    }

    pub(super) fn with(change: impl FnOnce(&mut LogConfig)) -> Self {
        let mut config = LogConfig { index_interval_bytes: 500, retention_ms: -1, ..LogConfig::default() };
        change(&mut config);
        Self { dir: tempfile::tempdir().unwrap(), config, now: TimestampMs(1_000_000) }
    }

    /// Each segment holds about ten of the batches that `log_with_batches` writes.
    pub(super) fn with_small_segments() -> Self {
        Self::with(|config| config.segment_bytes = 4000)
    }

    pub(super) fn path(&self) -> PathBuf {
        self.dir.path().join("topic-0")
    }

    pub(super) fn open(&self, options: LogOpenOptions) -> Log {
        Log::open(self.path(), self.config.clone(), Arc::new(StdDisk), options, self.now).unwrap()
    }

    fn open_without_checkpoints(&self) -> Log {
        self.open(LogOpenOptions::default())
    }

    /// Reopens the log as after `kill -9`, without checkpoints.
    fn reopen(&self, log: Log) -> Log {
        drop(log);
        self.open_without_checkpoints()
    }

    /// Reopens the log after a clean shutdown.
    fn restart_cleanly(&self, log: Log) -> Log {
        log.close_clean(self.now).unwrap();
        self.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() })
    }

    fn append(&self, log: &mut Log, count: i64) -> LogAppendInfo {
        self.append_raw(log, batch(count, 100, self.now.0))
    }

    fn append_raw(&self, log: &mut Log, batch: Bytes) -> LogAppendInfo {
        log.append_as_leader(batch, EPOCH, AppendOrigin::Client, self.now).unwrap()
    }

    /// Creates a log with `batches` batches of three records each.
    pub(super) fn log_with_batches(&self, batches: usize) -> Log {
        let mut log = self.open_without_checkpoints();
        for _ in 0..batches {
            self.append(&mut log, 3);
        }
        log
    }

    /// A file of the segment with this base.
    pub(super) fn file(&self, base: Offset, extension: &str) -> PathBuf {
        self.path().join(names::file_name(base, extension))
    }

    /// Counts the files with this suffix.
    fn count_files(&self, suffix: &str) -> usize {
        StdDisk.list(&self.path()).unwrap().iter().filter(|name| name.ends_with(suffix)).count()
    }
}

/// The base offsets of the segments.
pub(super) fn segments(log: &Log) -> Vec<Offset> {
    log.segments.keys().copied().collect()
}

/// Reads from `from` to the end of its segment.
fn read_from(log: &Log, from: Offset) -> Bytes {
    bytes_of(&log.read(from, 1 << 20, Offset::MAX, true).unwrap())
}

/// The base offsets of `batches` batches of three records each.
fn expected_base_offsets(batches: i64) -> Vec<i64> {
    (0..batches).map(|i| i * 3).collect()
}

fn batch(count: i64, size: usize, timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    for i in 0..count {
        builder.push(Record {
            timestamp: timestamp + i,
            value: Some(vec![7; size].into()),
            ..Record::default()
        });
    }
    builder.build()
}

fn headers(slice: &LogSlice) -> Vec<BatchHeader> {
    batches(&bytes_of(slice))
        .map(|batch| {
            let batch = batch.unwrap();
            batch.verify_crc().unwrap();
            batch.header
        })
        .collect()
}

/// Base offsets of all batches, collected with small reads.
fn all_base_offsets(log: &Log) -> Vec<i64> {
    let mut bases = Vec::new();
    let mut at = log.start_offset();
    while at < log.end_offset() {
        let slice = log.read(at, 300, Offset::MAX, true).unwrap();
        bases.extend(headers(&slice).iter().map(|header| header.base_offset));
        assert!(slice.next_offset > at);
        at = slice.next_offset;
    }
    bases
}

#[test]
fn appended_batches_get_offsets_and_are_read_back_whole() {
    let fixture = Fixture::new();
    let mut log = fixture.open_without_checkpoints();
    for i in 0..200 {
        let appended = fixture.append(&mut log, 3);
        assert_eq!((appended.base_offset.0, appended.last_offset.0), (i * 3, i * 3 + 2));
        assert_eq!(appended.max_timestamp.0, fixture.now.0 + 2);
    }

    let batch_size = batch(3, 100, 0).len();
    for offset in [0, 1, 2, 3, 100, 301, 599] {
        let slice = log.read(Offset(offset), batch_size * 4 + 5, Offset::MAX, true).unwrap();
        let base = offset / 3 * 3;
        let expected: Vec<_> = (0..4).map(|i| base + i * 3).filter(|base| *base < 600).collect();
        assert_eq!(headers(&slice).iter().map(|h| h.base_offset).collect::<Vec<_>>(), expected);
        assert_eq!((slice.first_offset.0, slice.next_offset.0), (base, expected.last().unwrap() + 3));
        assert!(headers(&slice).iter().all(|h| h.partition_leader_epoch == EPOCH.0));
    }

    assert_eq!(log.read(Offset(5), 10, Offset::MAX, false).unwrap().records.len(), 0);
    assert_eq!(log.read(Offset(5), 10, Offset::MAX, true).unwrap().records.len(), batch_size);
    assert_eq!(headers(&log.read(Offset(0), 1 << 20, Offset(30), true).unwrap()).len(), 10);
    assert_eq!(headers(&log.read(Offset(570), 1 << 20, Offset(597), true).unwrap()).len(), 9);
    assert!(log.read(Offset(600), 100, Offset::MAX, true).unwrap().records.is_empty());
    assert!(log.read(Offset(30), 100, Offset(30), true).unwrap().records.is_empty());
    assert!(matches!(log.read(Offset(601), 100, Offset::MAX, true), Err(ReadError::OffsetOutOfRange { .. })));
    assert_eq!(all_base_offsets(&log), expected_base_offsets(200));
}

#[test]
fn followers_append_fetched_batches_unchanged() {
    let fixture = Fixture::new();
    let mut leader = fixture.open_without_checkpoints();
    for _ in 0..10 {
        fixture.append(&mut leader, 4);
    }
    let raw = read_from(&leader, Offset(0));

    let other = Fixture::new();
    let mut follower = other.open_without_checkpoints();
    let appended = follower.append_as_follower(raw.slice(..raw.len() - 1), other.now).unwrap().unwrap();
    assert_eq!((appended.base_offset.0, appended.last_offset.0, appended.record_count), (0, 35, 36));
    assert_eq!(follower.last_epoch(), Some(EPOCH));
    let copied = read_from(&follower, Offset(0));
    assert_eq!(copied, raw[..copied.len()]);

    assert!(matches!(
        follower.append_as_follower(raw.clone(), other.now),
        Err(AppendError::OffsetsOutOfOrder { .. })
    ));

    let mut bad = raw.slice(raw.len() - raw.len() / 10..).to_vec();
    bad[70] ^= 1;
    assert_eq!(follower.append_as_follower(bad.into(), other.now).unwrap_err().code(), 2);
    assert!(follower.append_as_follower(Bytes::new(), other.now).unwrap().is_none());
}

#[test]
fn truncation_removes_batches_epochs_and_producers() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    for i in 0..100 {
        log.append_as_leader(
            batch(3, 100, i),
            LeaderEpoch(i32::try_from(i / 10).unwrap()),
            AppendOrigin::Client,
            fixture.now,
        )
        .unwrap();
    }

    log.truncate_to(Offset(152), fixture.now).unwrap();
    assert_eq!(
        (log.end_offset().0, log.last_epoch()),
        (150, Some(LeaderEpoch(4))),
        "the straddling batch is removed too"
    );
    assert_eq!(all_base_offsets(&log), expected_base_offsets(50));
    assert_eq!(log.end_offset_for_epoch(LeaderEpoch(4)), Some((LeaderEpoch(4), Offset(150))));
    assert_eq!(log.view().offset_of_max_timestamp().unwrap().unwrap().offset, Offset(149));

    fixture.append(&mut log, 3);
    let mut log = fixture.reopen(log);
    assert_eq!(log.end_offset(), Offset(153));

    log.truncate_fully_and_start_at(Offset(1000), fixture.now).unwrap();
    assert_eq!((log.start_offset().0, log.end_offset().0, log.last_epoch()), (1000, 1000, None));
    assert_eq!(fixture.append(&mut log, 1).base_offset, Offset(1000));
    let log = fixture.reopen(log);
    assert_eq!((log.start_offset().0, log.end_offset().0), (1000, 1001));
}

#[test]
fn retention_deletes_by_size_age_and_start_offset_up_to_the_high_watermark() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    for i in 0..100 {
        fixture.append_raw(&mut log, batch(3, 100, i * 1000));
    }

    let bases = segments(&log);
    assert_eq!(log.apply_retention(fixture.now, log.end_offset()).unwrap(), 0, "unlimited by default here");
    let old_slice = log.read(Offset(0), 1 << 20, Offset::MAX, true).unwrap();

    log.update_config(LogConfig {
        retention_bytes: i64::try_from(log.size()).unwrap() - 4000,
        ..fixture.config
    });
    assert_eq!(
        log.apply_retention(fixture.now, Offset(2)).unwrap(),
        0,
        "high watermark inside the first segment"
    );
    assert_eq!(log.apply_retention(fixture.now, log.end_offset()).unwrap(), 1);
    assert_eq!(log.start_offset(), bases[1]);
    assert_eq!(
        headers(&old_slice).len(),
        usize::try_from(bases[1].0 / 3).unwrap(),
        "a region outlives its file"
    );

    let deleted = || fixture.count_files(".deleted");
    assert_eq!(deleted(), 3);
    log.purge(5).unwrap();
    log.purge(60_004).unwrap();
    assert_eq!(deleted(), 3);
    log.purge(60_005).unwrap();
    assert_eq!(deleted(), 0);

    log.update_config(fixture.config.clone());
    assert!(log.advance_start_offset(bases[3].plus(1)).unwrap());
    assert!(!log.advance_start_offset(bases[3]).unwrap());
    assert!(matches!(log.read(bases[3], 10, Offset::MAX, true), Err(ReadError::OffsetOutOfRange { .. })));
    assert_eq!(log.apply_retention(fixture.now, log.end_offset()).unwrap(), 2);
    let start = log.start_offset();
    let end = log.end_offset();
    let mut log = {
        drop(log);
        fixture.open(LogOpenOptions { log_start_offset: start, ..LogOpenOptions::default() })
    };
    assert_eq!((log.start_offset(), log.end_offset()), (start, end));

    log.update_config(LogConfig { retention_ms: 30_000, ..fixture.config.clone() });
    log.apply_retention(TimestampMs(100_000), log.end_offset()).unwrap();
    assert!(log.start_offset() > Offset(180) && log.start_offset() < Offset(215), "{}", log.start_offset());
    log.apply_retention(TimestampMs(1_000_000_000), log.end_offset()).unwrap();
    assert_eq!(
        (log.start_offset(), log.end_offset(), log.segment_count()),
        (end, end, 1),
        "the active segment expires too"
    );
    assert_eq!(fixture.append(&mut log, 1).base_offset, end);
}

#[test]
fn rename_for_delete_uses_kafkas_suffix_and_keeps_the_log_readable() {
    let fixture = Fixture::new();
    let mut log = fixture.open_without_checkpoints();
    fixture.append(&mut log, 3);
    let slice = log.read(Offset(0), 100, Offset::MAX, true).unwrap();

    let to = log.rename_for_delete("0123456789abcdef0123456789abcdef").unwrap();
    assert_eq!(to.file_name().unwrap(), "topic-0.0123456789abcdef0123456789abcdef-delete");
    assert!(!fixture.path().exists());
    assert!(matches!(
        log.append_as_leader(batch(1, 1, 1), EPOCH, AppendOrigin::Client, fixture.now),
        Err(AppendError::Log(LogError::Poisoned(_)))
    ));
    assert_eq!(all_base_offsets(&log), [0]);

    log.delete().unwrap();
    assert!(!to.exists());
    assert_eq!(headers(&slice).len(), 1);
}

#[test]
fn log_append_time_uses_the_broker_clock() {
    let fixture = Fixture::with(|config| config.timestamp_type = TimestampType::LogAppendTime);
    let mut log = fixture.open_without_checkpoints();
    let appended = fixture.append(&mut log, 2);
    assert_eq!((appended.log_append_time, appended.max_timestamp), (fixture.now, fixture.now));
    assert_eq!(
        headers(&log.read(Offset(0), 100, Offset::MAX, true).unwrap())[0].max_timestamp,
        fixture.now.0
    );
}
