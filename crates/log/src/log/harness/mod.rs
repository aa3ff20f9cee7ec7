//! A harness for the property and crash tests: applies operations to a log and to a model, which is a list of
//! batches, and compares the two.

mod aborts;
mod resume;

use super::*;
use crate::disk::BoundedDisk;
use crate::error::AppendError;
use crate::producer::ProducerStates;
use crate::testing::{FaultyDisk, Rng};
use crate::types::AppendOrigin;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader, Record, batches, patch_base_offset, patch_leader_epoch};
use std::os::unix::fs::FileExt;

pub(super) const NOW: TimestampMs = TimestampMs(10_000_000);

/// An operation on the log.
#[derive(Clone, Debug)]
pub(super) enum Op {
    Append {
        producer: Option<u8>,
        count: u8,
        size: u16,
        timestamp: u16,
    },
    Resend {
        producer: u8,
    },
    /// Appends while the disk has space for only part of the batch.
    AppendWhileFull {
        free_bytes: u16,
    },
    /// Aborts a new producer's transaction, optionally with disk space for the marker but not its index
    /// entry.
    Abort {
        only_marker_fits: bool,
    },
    NextEpoch,
    Flush,
    /// Flushes with only `free_bytes` left on the disk.
    FlushWhileFull {
        free_bytes: u16,
    },
    RollWhileFull {
        free_bytes: u16,
    },
    KillAndOpenWhileFull {
        free_bytes: u16,
    },
    /// Flushes without the log's lock, with concurrent appends and optionally a roll.
    ConcurrentFlush {
        count: u8,
        roll: bool,
    },
    Roll,
    Truncate {
        back: u16,
    },
    AdvanceStart {
        by: u16,
    },
    ApplyRetention {
        high_watermark_lag: u8,
    },
    Purge,
    CloseAndOpen,
    /// Closes the log as a broker does at shutdown, when all logs share each `syncfs` call, and reopens it.
    StagedCloseAndOpen,
    KillAndOpen,
    Read {
        at: u16,
        max: u16,
        min_one: bool,
    },
}

impl Op {
    pub(super) fn random(rng: &mut Rng) -> Self {
        let small = |rng: &mut Rng, bound: usize| u16::try_from(rng.below(bound)).unwrap();
        let byte = |rng: &mut Rng, bound: usize| u8::try_from(rng.below(bound)).unwrap();
        match rng.below(51) {
            0..=21 => Self::Append {
                producer: (!rng.one_in(3)).then(|| byte(rng, 3)),
                count: byte(rng, 5) + 1,
                size: small(rng, 900),
                timestamp: small(rng, 60_000),
            },
            22..=23 => Self::Resend { producer: byte(rng, 3) },
            24 => Self::NextEpoch,
            25..=28 => Self::Flush,
            29 => Self::Roll,
            30..=31 => Self::Truncate { back: small(rng, 30) },
            32 => Self::AdvanceStart { by: small(rng, 30) },
            33..=34 => Self::ApplyRetention { high_watermark_lag: byte(rng, 20) },
            35 => Self::Purge,
            36 if rng.one_in(2) => Self::CloseAndOpen,
            36 => Self::StagedCloseAndOpen,
            37 => Self::KillAndOpen,
            40..=41 => Self::AppendWhileFull { free_bytes: small(rng, 3_000) },
            42..=43 => Self::ConcurrentFlush { count: byte(rng, 3), roll: !rng.one_in(3) },
            44 => Self::FlushWhileFull { free_bytes: small(rng, 30) },
            45 => Self::RollWhileFull { free_bytes: small(rng, 300) },
            46 => Self::KillAndOpenWhileFull { free_bytes: small(rng, 300) },
            47..=50 => Self::Abort { only_marker_fits: rng.one_in(3) },
            _ => Self::Read { at: small(rng, 1000), max: small(rng, 5000), min_one: rng.one_in(2) },
        }
    }
}

/// The checkpoints that the log's owner keeps, updated after each operation that requires it.
#[derive(Clone, Copy, Debug, Default)]
struct Checkpoints {
    recovery_point: Offset,
    start: Offset,
}

#[derive(Debug)]
pub(super) struct LogHarness {
    dir: tempfile::TempDir,
    pub disk: FaultyDisk,
    log: Option<Log>,
    config: LogConfig,
    epoch: i32,
    /// Every batch that was appended and not truncated, in its expected on-disk form.
    history: Vec<Bytes>,
    /// Each producer's next sequence number, and its last batch as it was sent.
    producers: [(i32, Option<Bytes>); 3],
    checkpoints: Checkpoints,
    flushed: Offset,
    /// The offset at which the log was reset after losing all records above its start offset.
    reset_offset: Offset,
    /// The number of transactions started.
    transactions: i64,
    /// The number of recoveries that started at a resume point, a checkpoint within the active segment.
    pub resumed_recoveries: usize,
}

impl LogHarness {
    pub(super) fn new(config: LogConfig) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let disk = FaultyDisk::new(dir.path()).unwrap();
        let mut harness = Self {
            dir,
            disk,
            log: None,
            config,
            epoch: 0,
            history: Vec::new(),
            producers: [(0, None), (0, None), (0, None)],
            checkpoints: Checkpoints::default(),
            flushed: Offset::ZERO,
            reset_offset: Offset::ZERO,
            transactions: 0,
            resumed_recoveries: 0,
        };

        harness.open(false);
        harness
    }

    pub(super) fn log(&self) -> &Log {
        self.log.as_ref().unwrap()
    }

    fn log_mut(&mut self) -> &mut Log {
        self.log.as_mut().unwrap()
    }

    fn path(&self) -> PathBuf {
        self.dir.path().join("topic-0")
    }

    fn with_full_disk<R>(&mut self, free_bytes: u16, action: impl FnOnce(&mut Log) -> R) -> R {
        self.disk.set_space_left(Some(usize::from(free_bytes)));
        let result = action(self.log_mut());
        self.disk.set_space_left(None);
        result
    }

    fn open(&mut self, clean: bool) {
        let recovered_copy = if clean { None } else { self.recover_copy_without_resume_point() };
        let mut log = self.try_open(clean).unwrap();
        assert_eq!(log.take_lost_segments(), [""; 0], "a crash must not look like a lost segment");
        self.log = Some(log);
        if let Some(recovered_copy) = recovered_copy {
            self.compare_with_full_recovery(&recovered_copy);
        }
    }

    fn open_options(&self, had_clean_shutdown: bool) -> LogOpenOptions {
        LogOpenOptions {
            restored_range: None,
            had_clean_shutdown,
            recovery_point: self.checkpoints.recovery_point,
            log_start_offset: self.checkpoints.start,
            ..LogOpenOptions::default()
        }
    }

    fn try_open(&self, clean: bool) -> Result<Log, LogError> {
        // Half of the runs allow only one open file, to exercise eviction.
        let files = if self.config.segment_bytes.is_multiple_of(2) { 1 } else { usize::MAX };
        let disk = Arc::new(BoundedDisk::new(Arc::new(self.disk.clone()), files));
        Log::open(self.path(), self.config.clone(), disk, self.open_options(clean), NOW)
    }

    fn end(&self) -> Offset {
        self.history.last().map_or(Offset::ZERO, next_offset).max(self.reset_offset)
    }

    pub(super) fn apply(&mut self, op: &Op) {
        match *op {
            Op::Append { producer, count, size, timestamp } => self.append(producer, count, size, timestamp),
            Op::Resend { producer } => self.resend(producer),
            Op::AppendWhileFull { free_bytes } => self.append_while_full(usize::from(free_bytes)),
            Op::ConcurrentFlush { count, roll } => self.flush_concurrently(count, roll),
            Op::FlushWhileFull { free_bytes } => {
                self.with_full_disk(free_bytes, |log| log.flush(NOW)).unwrap();
                self.record_flush();
            }
            Op::RollWhileFull { free_bytes } => {
                let rolled = self.with_full_disk(free_bytes, |log| log.roll(NOW));
                assert!(rolled.is_ok() || rolled.is_err_and(|error| error.is_no_space()));
                self.record_flush();
            }
            Op::KillAndOpenWhileFull { free_bytes } => {
                self.log = None;
                self.disk.set_space_left(Some(usize::from(free_bytes)));
                let opened = self.try_open(false);
                self.disk.set_space_left(None);
                match opened {
                    Ok(log) => self.log = Some(log),
                    Err(error) if error.is_no_space() => self.open(false),
                    Err(error) => panic!("{error}"),
                }
            }
            Op::Abort { only_marker_fits } => self.abort(only_marker_fits),
            Op::NextEpoch => self.epoch += 1,
            Op::Flush => {
                self.log_mut().flush(NOW).unwrap();
                self.record_flush();
            }
            Op::Roll => {
                self.log_mut().roll(NOW).unwrap();
                self.record_flush();
            }
            Op::Truncate { back } => self.truncate(back),
            Op::AdvanceStart { by } => {
                let to = self.log().start_offset().plus(i64::from(by)).min(self.end());
                self.log_mut().advance_start_offset(to).unwrap();
                self.checkpoints.start = self.log().start_offset();
            }
            Op::ApplyRetention { high_watermark_lag } => {
                let high_watermark = self.end().plus(-i64::from(high_watermark_lag));
                let before = self.log().start_offset();
                self.log_mut().apply_retention(NOW, high_watermark).unwrap();
                assert!(self.log().start_offset() <= before.max(high_watermark));
                self.checkpoints.start = self.log().start_offset();
                self.record_flush();
            }
            Op::Purge => self.log_mut().purge(i64::MAX).unwrap(),
            Op::CloseAndOpen => {
                self.log.take().unwrap().close_clean(NOW).unwrap();
                self.open(true);
                self.record_flush();
            }
            Op::StagedCloseAndOpen => {
                self.staged_close(3);
                self.open(true);
                self.record_flush();
            }
            Op::KillAndOpen => {
                self.log = None;
                self.open(false);
            }
            Op::Read { at, max, min_one } => self.read(at, max, min_one),
        }
    }

    /// Runs the first `steps` steps of a staged close, in which many logs share each `syncfs` call:
    /// 1. Write buffered data and a temporary leader epoch checkpoint.
    /// 2. Sync the file system.
    /// 3. Rename the checkpoint into place, and sync again.
    fn staged_close(&mut self, steps: usize) {
        let mut log = self.log.take().unwrap();
        let sync = || self.disk.open_tree(self.dir.path()).unwrap().sync().unwrap();

        if steps > 0 {
            log.stage_close().unwrap();
        }
        if steps > 1 {
            sync();
        }
        if steps > 2 && log.finish_close().unwrap() {
            sync();
        }
    }

    /// The recovery point is durable, but the caller's checkpoint of it may be older.
    fn record_flush(&mut self) {
        self.flushed = self.log().recovery_point();
        if self.flushed.0 % 2 == 0 {
            self.checkpoints.recovery_point = self.log().recovery_checkpoint();
        }
    }

    fn append(&mut self, producer: Option<u8>, count: u8, size: u16, timestamp: u16) {
        let mut builder = BatchBuilder::new(0);
        if let Some(producer) = producer {
            builder = builder.producer(i64::from(producer), 0, self.producers[usize::from(producer)].0);
        }
        for i in 0..count {
            let value = vec![i; usize::from(size)].into();
            let timestamp = NOW.0 - 60_000 + i64::from(timestamp);
            builder.push(Record { timestamp, key: self.key(), value: Some(value), ..Record::default() });
        }
        let raw = builder.build();

        let epoch = LeaderEpoch(self.epoch);
        let end = self.end();
        let appended =
            self.log_mut().append_as_leader(raw.clone(), epoch, AppendOrigin::Client, NOW).unwrap();
        assert_eq!((appended.base_offset, appended.duplicate), (end, false));

        if let Some(producer) = producer {
            self.producers[usize::from(producer)].0 += i32::from(count);
            self.producers[usize::from(producer)].1 = Some(raw.clone());
        }
        self.record_append(&raw);
    }

    /// A compacted log rejects records without a key.
    fn key(&self) -> Option<Bytes> {
        self.config.compact.then(Bytes::new)
    }

    fn record_append(&mut self, raw: &Bytes) {
        let mut stored = raw.to_vec();
        patch_base_offset(&mut stored, self.end().0).unwrap();
        patch_leader_epoch(&mut stored, self.epoch).unwrap();
        self.history.push(stored.into());
        self.record_flush();
    }

    fn append_while_full(&mut self, free_bytes: usize) {
        let mut builder = BatchBuilder::new(0);
        let value = Some(vec![7; 3_000].into());
        builder.push(Record { timestamp: NOW.0 - 1, key: self.key(), value, ..Record::default() });

        self.disk.set_space_left(Some(free_bytes));
        let epoch = LeaderEpoch(self.epoch);
        let end = self.end();
        let result = self.log_mut().append_as_leader(builder.build(), epoch, AppendOrigin::Client, NOW);
        self.disk.set_space_left(None);

        let Err(AppendError::Log(error)) = result else { panic!("expected a full disk: {result:?}") };
        assert!(error.is_no_space(), "{error}");
        assert_eq!(self.log().end_offset(), end);
        self.record_flush();
    }

    fn flush_concurrently(&mut self, count: u8, roll: bool) {
        let flush = self.log_mut().prepare_flush().unwrap();
        let result = flush.run();

        (0..count).for_each(|_| self.append(None, 1, 50, 0));
        if roll {
            self.log_mut().roll(NOW).unwrap();
        }

        self.log_mut().complete_flush(&flush, result, NOW).unwrap();
        self.record_flush();
    }

    fn resend(&mut self, producer: u8) {
        let Some(raw) = self.producers[usize::from(producer)].1.clone() else { return };
        let body = |raw: &Bytes| raw.slice(21..);
        let first = self.history.iter().rfind(|stored| body(stored) == body(&raw)).unwrap();
        let first = BatchHeader::parse(first).unwrap();
        if first.last_offset() < self.log().start_offset().0 {
            // The producer's state may have been dropped with its segment.
            return;
        }

        let end = self.end();
        let epoch = LeaderEpoch(self.epoch);
        let Ok(retry) = self.log_mut().append_as_leader(raw.clone(), epoch, AppendOrigin::Client, NOW) else {
            panic!("a duplicate batch was rejected")
        };

        assert!(retry.duplicate, "a duplicate batch was written again");
        assert_eq!(retry.base_offset.0, first.base_offset);
        assert_eq!(self.log().end_offset(), end);
    }

    fn truncate(&mut self, back: u16) {
        let to = self.end().plus(-i64::from(back)).max(self.log().start_offset());
        self.log_mut().truncate_to(to, NOW).unwrap();

        self.history.retain(|raw| next_offset(raw) <= to);
        // Producers continue from their last batch that survived the truncation.
        self.rebuild_producers();
        self.flushed = self.flushed.min(self.end());

        let log = self.log();
        let recovery_point = log.recovery_point();
        let start = log.start_offset();
        self.checkpoints.recovery_point = self.checkpoints.recovery_point.min(recovery_point);
        self.checkpoints.start = self.checkpoints.start.min(start);
    }

    /// Rebuilds the producers' sequence numbers from the history.
    fn rebuild_producers(&mut self) {
        self.producers = [(0, None), (0, None), (0, None)];
        for raw in &self.history {
            let header = BatchHeader::parse(raw).unwrap();
            if let Ok(producer @ 0..3) = usize::try_from(header.producer_id) {
                let mut sent = raw.to_vec();
                patch_base_offset(&mut sent, 0).unwrap();
                self.producers[producer] = (header.last_sequence() + 1, Some(sent.into()));
            }
        }
    }

    fn read(&self, at: u16, max: u16, min_one: bool) {
        let log = self.log();
        let start = log.start_offset().0;
        let end = log.end_offset().0;
        let offset = Offset(start + i64::from(at) % (end - start + 1));
        let up_to = Offset(end - i64::from(max) % 7);
        let slice = log.read(offset, usize::from(max), up_to, min_one).unwrap();

        let mut expected = Vec::new();
        for raw in self.history.iter().filter(|raw| next_offset(raw) > offset) {
            let fits = expected.len() + raw.len() <= usize::from(max) || (expected.is_empty() && min_one);
            if !fits || next_offset(raw) > up_to {
                break;
            }
            // A slice ends with its segment.
            let base = Offset(BatchHeader::parse(raw).unwrap().base_offset);
            if !expected.is_empty() && log.segments.contains_key(&base) {
                break;
            }
            expected.extend_from_slice(raw);
        }

        assert_eq!(bytes_of(&slice), expected, "read at {offset}, {max} bytes, up to {up_to}, {min_one}");
    }

    /// Simulates a power loss, possibly during a staged close, and reopens the log.
    pub(super) fn lose_power(&mut self, seed: u64) {
        self.staged_close(usize::try_from(seed % 4).unwrap());
        self.disk.cut_power(seed).unwrap();
        self.disk = FaultyDisk::new(self.dir.path()).unwrap();
        self.open(false);
    }

    /// Checks that the recovered log is a prefix of the history that includes all flushed records. Truncates
    /// the model to match.
    pub(super) fn check_after_crash(&mut self) {
        let end = self.log().end_offset();
        assert!(end >= self.flushed, "end {end}, flushed up to {}", self.flushed);
        assert!(end <= self.end(), "end {end} is beyond what was appended");

        self.history.retain(|raw| next_offset(raw) <= end);
        if self.end() < self.checkpoints.start {
            self.reset_offset = self.checkpoints.start;
            self.history.clear();
        }
        assert_eq!(self.end(), end, "the log ends inside a batch");

        self.rebuild_producers();
        self.check();
    }

    /// Checks that the log's batches, indexes, producers and epochs match the model.
    pub(super) fn check(&self) {
        let log = self.log();
        assert_eq!(log.end_offset(), self.end().max(log.start_offset()));
        let expected: Vec<_> =
            self.history.iter().filter(|raw| next_offset(raw) > log.start_offset()).cloned().collect();
        assert_eq!(self.read_all(), expected.concat(), "the log's bytes differ from what was appended");

        for segment in log.segments.values() {
            segment.check_indexes(&self.config);
        }
        self.check_producers();
        self.check_aborted();

        for raw in self.history.iter().filter(|raw| next_offset(raw) > log.start_offset()) {
            let header = BatchHeader::parse(raw).unwrap();
            let epoch = log.epoch_at(Offset(header.last_offset())).map(|epoch| epoch.0);
            assert_eq!(epoch, Some(header.partition_leader_epoch), "at {}", header.base_offset);
        }
        let last = self.history.last().map(|raw| BatchHeader::parse(raw).unwrap().partition_leader_epoch);
        if log.end_offset() > log.start_offset() {
            assert_eq!(log.last_epoch().map(|epoch| epoch.0), last);
        }
    }

    fn read_all(&self) -> Vec<u8> {
        let log = self.log();
        let mut all = Vec::new();
        let mut at = log.start_offset();
        while at < log.end_offset() {
            log.view().check_offsets(at, 1 << 20).unwrap();
            let slice = log.read(at, 1 << 20, Offset::MAX, true).unwrap();
            assert_eq!(slice.gap_warning, None);
            let raw = bytes_of(&slice);
            batches(&raw).for_each(|batch| batch.unwrap().verify_crc().unwrap());
            all.extend_from_slice(&raw);
            assert!(slice.next_offset > at, "no progress at {at}");
            at = slice.next_offset;
        }
        all
    }

    /// Checks the producer state against a replay of the history. Producers whose batches were all deleted
    /// may be missing.
    fn check_producers(&self) {
        let mut model = ProducerStates::default();
        for raw in &self.history {
            model.apply(&BatchHeader::parse(raw).unwrap(), None);
        }

        let entries = self.log().producers.entries();
        for expected in model.entries().into_iter().filter(|entry| entry.producer_id < aborts::FIRST_PRODUCER)
        {
            let actual = entries.iter().find(|entry| entry.producer_id == expected.producer_id);
            let last = expected.last_batch().unwrap();
            match actual {
                Some(actual) => {
                    assert_eq!((actual.last_batch(), actual.epoch), (Some(last), expected.epoch));
                    assert_eq!(actual.last_timestamp, expected.last_timestamp);
                }
                None => assert!(last.last_offset < self.log().start_offset().0, "{expected:?} is missing"),
            }
        }
        assert!(entries.len() <= model.len());
    }
}

fn next_offset(raw: &Bytes) -> Offset {
    Offset(BatchHeader::parse(raw).unwrap().next_offset())
}

/// The bytes of a slice, read from the file if necessary.
pub(super) fn bytes_of(slice: &LogSlice) -> Bytes {
    match &slice.records {
        Records::Bytes(bytes) => bytes.clone(),
        Records::Region(region) => {
            let mut raw = vec![0; region.len];
            region.file.read_exact_at(&mut raw, region.position).unwrap();
            raw.into()
        }
    }
}
