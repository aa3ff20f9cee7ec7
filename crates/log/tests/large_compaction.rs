//! Alternately writes and compacts a large log, as a broker does. The result must match a model, and memory
//! use must stay close to the offset map's size.
//!
//! `OTTLA_COMPACTION_BYTES` sets the total bytes written (default: 24 MiB). The test prints its measurements.

#![allow(clippy::unwrap_used, clippy::panic, clippy::indexing_slicing, reason = "a test fails by panicking")]
#![allow(clippy::print_stdout, reason = "prints measurements")]

use bytes::Bytes;
use ottla_log::cleaner::{CleanError, CleanerBuffers, CleaningStats, LogAccess, Unthrottled};
use ottla_log::disk::StdDisk;
use ottla_log::testing::Rng;
use ottla_log::{AppendOrigin, LeaderEpoch, Log, LogConfig, LogOpenOptions, Offset, TimestampMs};
use ottla_wire::Records;
use ottla_wire::batch::{BatchBuilder, RecordIter, batches};
use parking_lot::Mutex;
use std::os::unix::fs::FileExt;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant};

const NOW: TimestampMs = TimestampMs(1_700_000_000_000);
const RECORDS_PER_BATCH: i32 = 64;
const VALUE_BYTES: usize = 1000;

struct LockedLog(Mutex<Log>);

impl LogAccess for &LockedLog {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        Some(work(&mut self.0.lock()))
    }
}

/// The latest offset of each key, or -1, indexed by key.
struct Model(Vec<i64>);

fn value(key: usize, offset: i64) -> Vec<u8> {
    let mut value = vec![b'v'; VALUE_BYTES];
    value[..8].copy_from_slice(&u64::try_from(key).unwrap().to_be_bytes());
    value[8..16].copy_from_slice(&offset.to_be_bytes());
    value
}

fn write(log: &LockedLog, model: &mut Model, rng: &mut Rng) -> usize {
    let mut log = log.0.lock();
    let mut builder = BatchBuilder::new(0);
    for delta in 0..RECORDS_PER_BATCH {
        let key = rng.below(model.0.len());
        let offset = log.end_offset().0 + i64::from(delta);
        model.0[key] = offset;
        let name = format!("key-{key:012}");
        builder.push_at(delta, NOW.0, Some(name.as_bytes()), Some(&value(key, offset)), &[]);
    }
    log.append_as_leader(builder.build(), LeaderEpoch(0), AppendOrigin::Client, NOW).unwrap().size
}

/// Compacts the log if it is due, as a cleaner thread does.
fn clean(
    log: &LockedLog,
    checkpoint: &mut Offset,
    buffers: &CleanerBuffers,
    force: bool,
) -> Option<CleaningStats> {
    let job = {
        let log = log.0.lock();
        let cleanable = log.cleanable_range(log.end_offset(), NOW).unwrap();
        if !(cleanable.is_due() || force && cleanable.dirty_bytes > 0) {
            return None;
        }
        log.prepare_compaction(&cleanable).unwrap()
    };

    let cleaned: Result<_, CleanError> = job.run(buffers, &mut Unthrottled, &log, NOW);
    let cleaned = cleaned.unwrap();
    assert!(cleaned.end > *checkpoint && cleaned.map_bytes <= buffers.dedupe_bytes);
    assert_eq!(log.0.lock().cleaned_up_to(), Some(cleaned.end));

    *checkpoint = cleaned.end;
    log.0.lock().purge(i64::MAX).unwrap();
    Some(cleaned)
}

/// Checks that every key has its latest value. Returns the numbers of records and of superseded records.
fn check(log: &Log, model: &Model) -> (usize, usize) {
    let mut latest_offsets = vec![-1; model.0.len()];
    let mut records = 0;
    let mut superseded = 0;
    let mut at = log.start_offset();
    let mut previous = -1;
    while at < log.end_offset() {
        let slice = log.read(at, 4 << 20, Offset::MAX, true).unwrap();
        let raw = match &slice.records {
            Records::Bytes(bytes) => bytes.clone(),
            Records::Region(region) => {
                let mut raw = vec![0; region.len];
                region.file.read_exact_at(&mut raw, region.position).unwrap();
                Bytes::from(raw)
            }
        };

        for batch in batches(&raw).map(Result::unwrap) {
            for record in RecordIter::new(&batch.header, batch.body()).map(Result::unwrap) {
                let name = String::from_utf8(record.key.unwrap().to_vec()).unwrap();
                let key: usize = name.strip_prefix("key-").unwrap().parse().unwrap();
                assert_eq!(record.value.unwrap(), value(key, record.offset), "a record changed");
                assert!(record.offset > previous, "out of order");
                previous = record.offset;
                superseded += usize::from(record.offset != model.0[key]);
                records += 1;
                latest_offsets[key] = record.offset;
            }
        }
        at = slice.next_offset;
    }

    assert_eq!(latest_offsets, model.0, "the last record of each key");
    (records, superseded)
}

fn memory(field: &str) -> u64 {
    let status = std::fs::read_to_string("/proc/self/status").unwrap();
    let line = status.lines().find(|line| line.starts_with(field)).unwrap();
    line.split_whitespace().nth(1).unwrap().parse::<u64>().unwrap() * 1024
}

fn open(dir: &Path, options: LogOpenOptions) -> Log {
    let config = LogConfig {
        compact: true,
        delete: false,
        segment_bytes: 64 << 20,
        file_delete_delay_ms: 0,
        ..LogConfig::default()
    };
    Log::open(dir.to_path_buf(), config, Arc::new(StdDisk), options, NOW).unwrap()
}

#[test]
fn a_large_log_equals_its_model_and_memory_is_bounded() {
    let total: usize =
        std::env::var("OTTLA_COMPACTION_BYTES").map_or(24 << 20, |bytes| bytes.parse().unwrap());
    let large = total > 1 << 29;
    let dir = tempfile::tempdir().unwrap();
    let path = dir.path().join("t-0");
    let log = LockedLog(Mutex::new(open(&path, LogOpenOptions::default())));
    if !large {
        let config = log.0.lock().config().clone();
        log.0.lock().update_config(LogConfig { segment_bytes: 1 << 20, ..config });
    }

    let mut model = Model(vec![-1; (total / VALUE_BYTES / 20).max(1)]);
    // The map fits half of the keys, so compaction needs several runs.
    let buffers = CleanerBuffers { dedupe_bytes: model.0.len() / 2 * 24, ..CleanerBuffers::default() };
    let mut rng = Rng::new(1);
    let mut written = 0;
    let mut checkpoint = Offset::ZERO;
    let mut rounds = 0;
    let mut read = 0;
    let mut elapsed = Duration::ZERO;
    let mut growth = 0;
    let mut next_check = 0;

    let mut round = |checkpoint: &mut Offset, force: bool| {
        // Reset the peak resident set size (VmHWM).
        let _ = std::fs::write("/proc/self/clear_refs", "5");
        let before = memory("VmRSS:");
        let started_at = Instant::now();
        let Some(cleaned) = clean(&log, checkpoint, &buffers, force) else { return false };
        elapsed += started_at.elapsed();
        growth = growth.max(memory("VmHWM:").saturating_sub(before));
        rounds += 1;
        read += cleaned.bytes_read;
        true
    };

    while written < total {
        written += write(&log, &mut model, &mut rng);
        if written >= next_check {
            while round(&mut checkpoint, false) {}
            next_check = written + total / 40;
        }
    }

    log.0.lock().roll(NOW).unwrap();
    while round(&mut checkpoint, true) {}

    let log = log.0.into_inner();
    let (retained, superseded) = check(&log, &model);
    println!(
        "{} MiB written, {} MiB left in {} segments; {retained} records of {} keys, {superseded} superseded; \
         {rounds} rounds read {} MiB in {:.1} s ({:.0} MiB/s); a map of {} KiB, memory grew by {} KiB",
        written >> 20,
        log.size() >> 20,
        log.segment_count(),
        model.0.len(),
        read >> 20,
        elapsed.as_secs_f64(),
        (read >> 20) as f64 / elapsed.as_secs_f64(),
        buffers.dedupe_bytes >> 10,
        growth >> 10,
    );

    assert_eq!(superseded, 0, "the log is fully compacted");
    let allowed = u64::try_from(buffers.dedupe_bytes).unwrap() + (12 << 20);
    assert!(growth < allowed, "{growth} bytes for a map of {}", buffers.dedupe_bytes);

    let recovery_point = log.recovery_point();
    drop(log);
    let started_at = Instant::now();
    let log = open(&path, LogOpenOptions { recovery_point, ..LogOpenOptions::default() });
    println!("opened again in {} ms", started_at.elapsed().as_millis());
    assert_eq!(check(&log, &model), (retained, 0));
}
