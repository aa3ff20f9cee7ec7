//! Fuzzes a partition directory: a segment, its indexes, a producer snapshot and checkpoints. The first input
//! byte contains flags: 1 opens the log as after a clean shutdown, and 2 repairs the checksums. The files
//! follow, each with a length prefix.
#![no_main]

use libfuzzer_sys::fuzz_target;
use ottla_fuzz::{Scratch, flags, repair_checksums, take_chunk};
use ottla_log::checkpoint::{CleanShutdown, OffsetCheckpoint, PartitionMetadata, RESUME_POINT};
use ottla_log::disk::StdDisk;
use ottla_log::{Log, LogConfig, LogError, LogOpenOptions, Offset, TimestampMs};
use ottla_wire::batch::{batches, crc32c};
use std::path::Path;
use std::sync::Arc;

const CHECKPOINT: &str = "recovery-point-offset-checkpoint";
const LOG: &str = "00000000000000000000.log";
/// The files, in input order.
const FILES: [&str; 10] = [
    LOG,
    "00000000000000000000.index",
    "00000000000000000000.timeindex",
    "00000000000000000000.txnindex",
    "00000000000000000070.snapshot",
    "leader-epoch-checkpoint",
    "partition.metadata",
    ".kafka_cleanshutdown",
    CHECKPOINT,
    RESUME_POINT,
];
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

fuzz_target!(|data: &[u8]| {
    let Some((flags, mut rest)) = flags(data) else { return };

    let scratch = Scratch::new();
    let dir = scratch.directory("t-0");
    for name in FILES {
        let mut content = take_chunk(&mut rest).to_vec();
        if name == LOG && flags & 2 != 0 {
            repair_checksums(&mut content);
        }
        if name == RESUME_POINT && flags & 2 != 0 && content.len() >= 6 {
            let crc = crc32c(&content[6..]);
            content[2..6].copy_from_slice(&crc.to_be_bytes());
        }
        if !content.is_empty() || name == LOG {
            std::fs::write(dir.join(name), content).expect("space in /dev/shm");
        }
    }

    let _ = PartitionMetadata::read(&StdDisk, &dir);
    let _ = CleanShutdown::read(&StdDisk, &dir);
    check_checkpoint(&dir);

    let had_clean_shutdown = flags & 1 != 0;
    let Ok(mut log) = open(&dir, had_clean_shutdown) else { return };
    check_reads(&log, had_clean_shutdown);

    let start = log.start_offset();
    let end = log.end_offset();
    let epoch = log.last_epoch();
    if had_clean_shutdown {
        // A clean open skips recovery, so the assertions below do not apply.
        let _ = log.truncate_to(Offset(1), NOW);
        let _ = log.close_clean(NOW);
        return;
    }

    log.close_clean(NOW).expect("a recovered log closes");
    let mut log = open(&dir, true).expect("the log reopens");
    assert_eq!((log.start_offset(), log.end_offset(), log.last_epoch()), (start, end, epoch));
    check_reads(&log, false);

    let middle = Offset(start.0 + (end.0 - start.0) / 2);
    log.truncate_to(middle, NOW).expect("truncation succeeds");
    assert!(log.end_offset() <= middle && log.end_offset() >= start);
});

fn open(dir: &Path, had_clean_shutdown: bool) -> Result<Log, LogError> {
    let options = LogOpenOptions { had_clean_shutdown, ..LogOpenOptions::default() };
    Log::open(dir.to_owned(), LogConfig::default(), Arc::new(StdDisk), options, NOW)
}

/// A checkpoint that parses must round-trip.
fn check_checkpoint(dir: &Path) {
    let file = OffsetCheckpoint::new(Arc::new(StdDisk), dir.join(CHECKPOINT));
    if let Ok(offsets) = file.read() {
        file.write(&offsets).expect("the checkpoint is written");
        assert_eq!(file.read().expect("the checkpoint parses"), offsets);
    }
}

/// Reads by offset and by timestamp, with arbitrary index contents. After recovery, batches must be intact
/// and in order.
fn check_reads(log: &Log, may_be_damaged: bool) {
    assert!(log.start_offset() <= log.end_offset());

    let mut offset = log.start_offset();
    while offset < log.end_offset() {
        let slice = match log.read(offset, 1000, Offset::MAX, true) {
            Ok(slice) => slice,
            Err(_) if may_be_damaged => break,
            Err(error) => panic!("offset {offset}: {error}"),
        };
        if !may_be_damaged {
            for batch in batches(&ottla_fuzz::read(&slice.records)) {
                let batch = batch.expect("a complete batch");
                batch.verify_crc().expect("a valid checksum");
                assert!(batch.header.last_offset() < log.end_offset().0);
            }
        }

        if slice.next_offset <= offset {
            assert!(
                may_be_damaged || slice.next_offset == log.end_offset(),
                "no progress at offset {offset}"
            );
            break;
        }
        offset = slice.next_offset;
    }

    for timestamp in [0, 1, 1_000, NOW.0, i64::MAX] {
        let _ = log.view().offset_for_timestamp(TimestampMs(timestamp));
    }
    let _ = log.view().offset_of_max_timestamp();
    let _ = log.aborted_transactions(log.start_offset(), Offset::MAX);
}
