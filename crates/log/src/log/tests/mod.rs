mod crash;
mod damage;
mod fault;
mod relocate;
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
fn segments_roll_and_survive_reopening() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    assert!(log.segment_count() > 8);
    let size = log.size();
    let bases = all_base_offsets(&log);

    let log = fixture.reopen(log);
    assert_eq!((log.end_offset().0, log.size(), all_base_offsets(&log)), (300, size, bases.clone()));
    assert_eq!(log.last_epoch(), Some(EPOCH));

    let mut log = fixture.restart_cleanly(log);
    assert_eq!((log.end_offset().0, log.size(), all_base_offsets(&log)), (300, size, bases));
    assert_eq!(fixture.append(&mut log, 1).base_offset, Offset(300));
}

#[test]
fn recovery_truncates_a_torn_batch_and_deletes_later_segments() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    drop(log);

    let damaged = fixture.file(bases[3], names::LOG);
    let mut raw = fs::read(&damaged).unwrap();
    let at = raw.len() - 10;
    raw[at] ^= 1;
    fs::write(&damaged, raw).unwrap();

    let mut log = fixture.open_without_checkpoints();
    let end = log.end_offset();
    assert_eq!(end, bases[4].plus(-3));
    assert_eq!(all_base_offsets(&log), expected_base_offsets(end.0 / 3));
    assert_eq!(fixture.append(&mut log, 1).base_offset, end);
    assert_eq!(fixture.count_files(".log"), log.segment_count());
}

#[test]
fn recovery_truncates_at_a_segment_that_lost_its_last_batch() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    let batch_size = batch(3, 100, 0).len();
    drop(log);

    let damaged = fixture.file(bases[2], names::LOG);
    let file = fs::OpenOptions::new().write(true).open(&damaged).unwrap();
    file.set_len(file.metadata().unwrap().len() - batch_size as u64).unwrap();

    let log = fixture.open_without_checkpoints();
    assert_eq!(log.end_offset(), bases[3].plus(-3), "no hole inside the log");
}

#[test]
fn duplicates_return_the_original_offsets_even_after_a_restart() {
    let fixture = Fixture::new();
    let mut log = fixture.open_without_checkpoints();
    let send = |log: &mut Log, sequence, count| {
        let mut builder = BatchBuilder::new(0).producer(9, 0, sequence);
        (0..count).for_each(|_| builder.push(Record { timestamp: fixture.now.0, ..Record::default() }));
        log.append_as_leader(builder.build(), EPOCH, AppendOrigin::Client, fixture.now)
    };

    fixture.append(&mut log, 5);
    for i in 0..4 {
        assert_eq!(send(&mut log, i * 2, 2).unwrap().base_offset.0, 5 + i64::from(i) * 2);
    }

    let retry = send(&mut log, 4, 2).unwrap();
    assert_eq!((retry.base_offset.0, retry.last_offset.0, retry.duplicate), (9, 10, true));
    assert_eq!(log.end_offset(), Offset(13));
    assert!(matches!(send(&mut log, 10, 2), Err(AppendError::OutOfOrderSequence(_))));

    let mut log = fixture.reopen(log);
    assert!(send(&mut log, 2, 2).unwrap().duplicate, "rebuilt from the log: all five are known");

    let mut log = fixture.restart_cleanly(log);
    assert!(send(&mut log, 6, 2).unwrap().duplicate, "from the snapshot: the last one is known");
    assert!(!send(&mut log, 8, 1).unwrap().duplicate);
}

#[test]
fn detects_duplicates_of_all_in_flight_batches_after_a_clean_shutdown() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    let send = |log: &mut Log, producer, sequence| {
        let mut builder = BatchBuilder::new(0).producer(producer, 0, sequence);
        builder.push(Record {
            timestamp: fixture.now.0,
            value: Some(vec![0; 900].into()),
            ..Record::default()
        });
        log.append_as_leader(builder.build(), EPOCH, AppendOrigin::Client, fixture.now)
    };

    for sequence in 0..7 {
        send(&mut log, 9, sequence).unwrap();
        send(&mut log, 8, sequence).unwrap();
    }

    let mut log = fixture.restart_cleanly(log);
    assert!(log.segments.len() > 2, "the batches span several segments");
    for sequence in 3..7 {
        let retry = send(&mut log, 9, sequence).unwrap();
        assert_eq!((retry.duplicate, retry.base_offset.0), (true, i64::from(sequence) * 2));
    }

    assert!(matches!(send(&mut log, 9, 8), Err(AppendError::OutOfOrderSequence(_))), "sequence gap");
    assert!(!send(&mut log, 9, 7).unwrap().duplicate);
    assert!(
        matches!(send(&mut log, 9, 0), Err(AppendError::OutOfOrderSequence(_))),
        "older than any in-flight batch"
    );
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
    log.purge(fixture.now).unwrap();
    assert_eq!(deleted(), 3);
    log.purge(TimestampMs(fixture.now.0 + 60_000)).unwrap();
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
fn offsets_are_found_by_time_in_compressed_batches_too() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    for i in 0..200i64 {
        let mut builder = BatchBuilder::new(0);
        for j in [2, 0, 1] {
            builder.push(Record {
                timestamp: i * 10 + j,
                value: Some(vec![1; 200].into()),
                ..Record::default()
            });
        }
        let codec = Compression::ALL[usize::try_from(i).unwrap() % 5];
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        let raw = builder.build_with(codec, compress).unwrap();
        fixture.append_raw(&mut log, raw);
    }

    let find = |log: &Log, at| {
        log.view().offset_for_timestamp(TimestampMs(at)).unwrap().map(|f| (f.timestamp.0, f.offset.0))
    };
    for log in [log, fixture.open_without_checkpoints()] {
        assert_eq!(find(&log, 0), Some((2, 0)));
        assert_eq!(find(&log, 500), Some((502, 150)));
        assert_eq!(find(&log, 503), Some((512, 153)));
        assert_eq!(find(&log, 1992), Some((1992, 597)));
        assert_eq!(find(&log, 1993), None);
        let max = log.view().offset_of_max_timestamp().unwrap().unwrap();
        assert_eq!((max.timestamp.0, max.offset.0, max.leader_epoch), (1992, 597, EPOCH));
    }
}

#[test]
fn max_timestamp_lookup_finds_records_without_a_timestamp() {
    let fixture = Fixture::with(|_| ());
    let mut log = fixture.open_without_checkpoints();
    assert!(log.view().offset_of_max_timestamp().unwrap().is_none());

    let mut builder = BatchBuilder::new(0);
    for _ in 0..2 {
        builder.push(Record { timestamp: -1, ..Default::default() });
    }
    fixture.append_raw(&mut log, builder.build());

    for log in [log, fixture.open_without_checkpoints()] {
        let max = log.view().offset_of_max_timestamp().unwrap().unwrap();
        assert_eq!((max.timestamp.0, max.offset.0), (-1, 0));
    }
}

#[test]
fn size_triggered_flushes_are_staggered_across_logs() {
    let fixture = Fixture::with(|config| config.flush_bytes = 10_000);
    let appended_until_due = |name: String| {
        let path = fixture.dir.path().join(name);
        let options = LogOpenOptions::default();
        let mut log =
            Log::open(path, fixture.config.clone(), Arc::new(StdDisk), options, fixture.now).unwrap();
        let mut until_due = || {
            let mut bytes = 0;
            while !log.should_flush(fixture.now) {
                bytes += fixture.append(&mut log, 1).size;
            }
            log.flush(fixture.now).unwrap();
            bytes
        };
        (until_due(), until_due())
    };

    let due: Vec<_> = (0..20).map(|index| appended_until_due(format!("t-{index}"))).collect();
    assert!(due.iter().all(|(_, second)| (10_000..11_000).contains(second)), "{due:?}");
    assert!(
        due.iter().any(|(first, _)| *first < 5_000) && due.iter().any(|(first, _)| *first > 5_000),
        "{due:?}"
    );
}

#[test]
fn flushes_are_triggered_by_count_age_and_rolled_segments() {
    let fixture = Fixture::with(|config| (config.flush_messages, config.flush_ms) = (10, 1000));
    let mut log = fixture.open_without_checkpoints();
    assert!(!log.should_flush(TimestampMs(i64::MAX)), "nothing to flush");

    fixture.append(&mut log, 9);
    assert!(!log.should_flush(fixture.now));
    assert!(log.should_flush(TimestampMs(fixture.now.0 + 1000)));
    fixture.append(&mut log, 1);
    assert!(log.should_flush(fixture.now));

    let flush = log.prepare_flush().unwrap();
    fixture.append(&mut log, 1);
    let result = flush.run();
    log.complete_flush(&flush, result, fixture.now).unwrap();
    assert_eq!(log.recovery_point(), Offset(10), "concurrent appends are not marked durable");

    log.roll(fixture.now).unwrap();
    assert!(log.should_flush(fixture.now), "a rolled segment");
    log.flush(fixture.now).unwrap();
    assert_eq!(log.recovery_point(), Offset(11));
    assert!(!log.should_flush(fixture.now));

    let flush = log.prepare_flush().unwrap();
    log.truncate_to(Offset(9), fixture.now).unwrap();
    let end = fixture.append(&mut log, 5).base_offset;
    log.complete_flush(&flush, flush.run(), fixture.now).unwrap();
    assert!(log.recovery_point() <= end, "a flush from before a truncation is ignored");
}

#[test]
fn segments_roll_by_time_and_offset_distance() {
    let fixture = Fixture::with(|config| config.segment_ms = 1000);
    let mut log = fixture.open_without_checkpoints();
    for timestamp in [0, 1000, 1001, 1500] {
        fixture.append_raw(&mut log, batch(1, 10, timestamp));
    }
    assert_eq!(log.segments.keys().map(|b| b.0).collect::<Vec<_>>(), [0, 2]);

    let distant_offset = 2 + i64::from(i32::MAX) + 1;
    let mut builder = BatchBuilder::new(distant_offset).leader_epoch(4);
    builder.push(Record { timestamp: 1501, ..Record::default() });
    log.append_as_follower(builder.build(), fixture.now).unwrap();
    assert_eq!(log.segments.keys().map(|b| b.0).collect::<Vec<_>>(), [0, 2, distant_offset]);
    assert_eq!(log.recovery_point(), Offset(4), "below a gap everything is durable");
    assert_eq!(all_base_offsets(&log), [0, 1, 2, 3, distant_offset]);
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

#[test]
fn tolerates_damaged_or_missing_indexes() {
    let fixture = Fixture::with(|config| config.segment_bytes = 8000);
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    let expected = all_base_offsets(&log);
    log.close_clean(fixture.now).unwrap();

    let index = |i: usize, extension| fixture.file(bases[i], extension);
    let original = fs::read(index(0, names::INDEX)).unwrap();
    fs::write(index(0, names::INDEX), &original[..original.len() - 3]).unwrap();
    fs::remove_file(index(1, names::TIME_INDEX)).unwrap();
    fs::write(index(2, names::INDEX), [0xff; 16]).unwrap();
    fs::write(fixture.path().join(checkpoint::LEADER_EPOCH), "rubbish").unwrap();

    let log = fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
    assert_eq!(all_base_offsets(&log), expected);
    assert_eq!(fs::read(index(0, names::INDEX)).unwrap(), original);
}

#[test]
fn interrupted_compaction_is_completed_or_rolled_back() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(60);
    let bases = segments(&log);
    let raw = read_from(&log, Offset(0));
    let next = read_from(&log, bases[1]);
    log.close_clean(fixture.now).unwrap();

    fs::write(fixture.file(bases[0], "log.swap"), [&raw[..], &next[..]].concat()).unwrap();
    fs::write(fixture.file(bases[0], "index.swap"), []).unwrap();
    fs::write(fixture.file(bases[0], "timeindex.swap"), []).unwrap();
    fs::write(fixture.file(bases[3], "log.cleaned"), b"half").unwrap();
    fs::write(fixture.file(bases[3], "log.swap"), b"half").unwrap();
    fs::write(fixture.file(bases[2], "log.deleted"), b"old").unwrap();

    let log = fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
    assert_eq!(segments(&log), [&bases[..1], &bases[2..]].concat());
    assert_eq!(all_base_offsets(&log), expected_base_offsets(60));
    assert_eq!(["swap", "cleaned", "deleted"].map(|suffix| fixture.count_files(suffix)), [0, 0, 0]);
}

#[test]
fn a_second_crash_does_not_complete_an_unfinished_swap() {
    for step in 0..4 {
        let fixture = Fixture::with_small_segments();
        let log = fixture.log_with_batches(60);
        let dir = log.dir.to_path_buf();
        let config = log.config().clone();
        log.close_clean(fixture.now).unwrap();
        fs::write(fixture.file(Offset(0), "log.swap"), []).unwrap();
        fs::write(fixture.file(Offset(0), "txnindex.cleaned"), []).unwrap();

        let disk = crate::testing::FaultyDisk::new(&dir).unwrap();
        disk.fail_after_changes(Some(step));
        drop(Log::open(dir, config, std::sync::Arc::new(disk), LogOpenOptions::default(), fixture.now));

        assert_eq!(
            all_base_offsets(&fixture.open(LogOpenOptions::default())),
            expected_base_offsets(60),
            "step {step}"
        );
    }
}

/// The file position and length of a slice.
fn region_of(slice: &LogSlice) -> (u64, usize) {
    let Records::Region(region) = &slice.records else { panic!("a region of a file") };
    (region.position, region.len)
}

#[test]
fn reads_after_a_lookup_do_not_search_the_file() {
    let f = Fixture::with_small_segments();
    let log = f.log_with_batches(300);
    let first = *log.segments.keys().nth(1).unwrap();
    let second = *log.segments.keys().nth(2).unwrap();
    let two_batches = 2 * batch(3, 100, 0).len() + 5;
    let read = |offset: Offset| log.read(offset, two_batches, Offset::MAX, false).unwrap();

    let before = read(first.plus(4));
    let next = before.next_offset;
    assert!(next < second, "the segment has more than two batches");
    log.view().lookup(first.plus(4)).unwrap().unwrap().run(two_batches).unwrap();
    log.view().lookup(next).unwrap().unwrap().run(two_batches).unwrap();
    let after = read(next);

    // Zero the file, so that any further search fails.
    let path = f.file(first, "log");
    let size = usize::try_from(fs::metadata(&path).unwrap().len()).unwrap();
    fs::write(&path, vec![0; size]).unwrap();

    assert_eq!(region_of(&read(first.plus(4))), region_of(&before));
    assert_eq!(region_of(&read(next)), region_of(&after));
    assert!(log.read(first, two_batches, Offset::MAX, false).is_err(), "an uncached offset reads the file");
}

#[test]
fn truncation_invalidates_cached_positions() {
    let f = Fixture::new();
    let mut log = f.log_with_batches(300);
    for offset in (0..800).map(Offset) {
        if let Some(lookup) = log.view().lookup(offset).unwrap() {
            lookup.run(1000).unwrap();
        }
    }

    let stale = log.view().lookup(Offset(790)).unwrap();
    log.truncate_to(Offset(750), f.now).unwrap();
    stale.map(|lookup| lookup.run(1000));
    for _ in 0..100 {
        f.append(&mut log, 2);
    }

    let bases: Vec<i64> = (0..250).map(|i| i * 3).chain((0..100).map(|i| 750 + i * 2)).collect();
    assert_eq!(all_base_offsets(&log), bases);
}

#[test]
fn lookup_returns_the_size_of_the_following_read() {
    let f = Fixture::with_small_segments();
    let log = f.log_with_batches(300);
    let end = log.end_offset();
    let segments = log.segment_count();
    assert!(segments > 5);

    for offset in [0, 1, 44, 100, 333, 599].map(Offset) {
        let lookup = log.view().lookup(offset).unwrap().unwrap();
        let slice = log.read(offset, usize::MAX, end, true).unwrap();
        assert_eq!(
            lookup.run(usize::MAX).unwrap(),
            slice.records.len(),
            "all of the segment from {offset:?}"
        );
        assert_eq!(lookup.run(100).unwrap().min(100), 100);
    }

    for known in [end, end.plus(-1), end.plus(7), Offset(-1)] {
        assert!(log.view().lookup(known).unwrap().is_none(), "{known:?} needs no file access");
    }

    let reopened = f.restart_cleanly(log);
    let last = reopened.view().lookup(end.plus(-1)).unwrap().unwrap();
    assert!(last.run(1).unwrap() > 0);
}
