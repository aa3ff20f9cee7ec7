//! Tests for segments from which compaction removes all records.

use super::{LockedLog, config, open_default_log, roll, single_record_batch};
use crate::disk::StdDisk;
use crate::log::LogOpenOptions;
use crate::testing::FaultyDisk;
use crate::types::{Offset, TimestampMs};
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, BatchHeader};
use std::sync::Arc;

/// A batch that fills more than half a segment. All such batches have the same key.
fn large_batch() -> BatchBuilder {
    single_record_batch("key", &"x".repeat(600), 1)
}

fn write_segments(log: &LockedLog, count: usize) {
    for _ in 0..count {
        log.append(large_batch().build(), 1);
        roll(log);
    }
}

fn replicate_empty_segment(log: &LockedLog, base_offset: i64) {
    let mut header = BatchHeader::parse(&large_batch().build()).unwrap();
    (header.base_offset, header.partition_leader_epoch) = (base_offset, 0);
    header.clear_records();
    header.seal(&[]);

    let batch = Bytes::copy_from_slice(&header.to_bytes());
    log.log(|log| log.append_as_follower(batch, TimestampMs(1))).unwrap();
    roll(log);
}

/// The base offset and the record count of each batch.
fn layout(log: &LockedLog) -> Vec<(i64, i32)> {
    log.batches().iter().map(|batch| (batch.header.base_offset, batch.header.record_count)).collect()
}

#[test]
fn emptied_segments_leave_no_batch_and_no_file() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    write_segments(&log, 20);

    let cleaned = log.clean(Offset::ZERO, 2).unwrap();

    assert_eq!(layout(&log), [(19, 1)]);
    log.log(|log| {
        let original = log.dir().join(crate::names::file_name(Offset::ZERO, "log.deleted"));
        assert!(original.metadata().unwrap().len() > 600, "only the purge frees large files");

        assert_eq!((log.start_offset(), log.segment_count()), (Offset::ZERO, 2));
        assert_eq!(log.size(), cleaned.bytes_after);

        // Tiering must accept the segment even without the cleaner's checkpoint.
        log.set_cleaned_up_to(None);
        log.export(Offset::ZERO, TimestampMs(2)).unwrap().unwrap().verify().unwrap();
    });
}

#[test]
fn a_producers_last_batch_is_not_merged_away() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    write_segments(&log, 2);
    log.append(large_batch().producer(9, 0, 0).build(), 1);
    write_segments(&log, 3);

    log.clean(Offset::ZERO, 2).unwrap();

    assert_eq!(layout(&log), [(2, 0), (5, 1)]);
}

#[test]
fn segments_are_not_merged_beyond_the_range_of_an_index() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    let max_relative_offset = i64::from(i32::MAX);
    replicate_empty_segment(&log, max_relative_offset);
    write_segments(&log, 1);

    log.clean(Offset(max_relative_offset), 2).unwrap();

    assert_eq!(layout(&log), [(max_relative_offset, 0), (max_relative_offset + 1, 1)]);
}

#[test]
fn a_power_loss_during_merging_neither_loses_nor_duplicates_records() {
    for step in 0.. {
        let mut is_finished = false;
        for seed in 0..3 {
            let dir = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(dir.path()).unwrap();
            let log =
                LockedLog::open(Arc::new(disk.clone()), dir.path(), config(), LogOpenOptions::default());
            write_segments(&log, 3);
            log.log(|log| log.flush(TimestampMs(1))).unwrap();

            disk.fail_after_changes(Some(step));
            is_finished = log.clean(Offset::ZERO, 2).is_ok();
            drop(log);
            disk.cut_power(seed).unwrap();

            let options = LogOpenOptions { recovery_point: Offset(3), ..LogOpenOptions::default() };
            let log = LockedLog::open(Arc::new(StdDisk), dir.path(), config(), options);
            let offsets: Vec<_> = log.read_records().iter().map(|record| record.offset).collect();
            let context = format!("step {step}, seed {seed}: {offsets:?}");
            assert!(!offsets.is_empty() && [0, 1, 2].ends_with(&offsets), "{context}");
            log.log(|log| {
                assert_eq!((log.start_offset(), log.end_offset()), (Offset::ZERO, Offset(3)), "{context}");
                assert!(log.take_lost_segments().is_empty(), "{context}");
            });
        }
        if is_finished {
            break;
        }
    }
}

#[test]
fn reads_skip_emptied_segments_except_the_last_readable_segment() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    let start = |from, up_to| log.log(|log| log.view().skip_emptied_segments(Offset(from), Offset(up_to)).0);

    for offset in 0..12 {
        replicate_empty_segment(&log, offset);
    }
    assert_eq!(start(0, 12), 11);

    write_segments(&log, 2);
    assert_eq!([0, 5, 12, 13, 14].map(|from| start(from, 14)), [12, 12, 12, 13, 14]);
    assert_eq!(start(0, 12), 11);

    log.log(|log| log.advance_start_offset(Offset(3))).unwrap();
    assert_eq!(start(2, 14), 2, "an out-of-range offset is unchanged");
}
