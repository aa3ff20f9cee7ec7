use crate::disk::OpenMode;
use crate::log::*;
use crate::testing::FaultyDisk;
use crate::types::AppendOrigin;
use crate::{TieringConfig, checkpoint, names, segment_bytes};
use ottla_wire::batch::{BatchBuilder, Record};
use std::io::IoSlice;

const NOW: TimestampMs = TimestampMs(1_000);
const LATER: TimestampMs = TimestampMs(9_000);
const TIERING: TieringConfig = TieringConfig {
    local_retention_ms: 100,
    local_retention_bytes: -1,
    is_copy_disabled: false,
    copy_lag_ms: 0,
    copy_lag_bytes: -1,
};

fn open(disk: &FaultyDisk, recovery_point: i64) -> Log {
    let config = LogConfig {
        tiering: Some(TIERING),
        retention_ms: 200,
        index_interval_bytes: 100,
        ..LogConfig::default()
    };
    let options = LogOpenOptions { recovery_point: Offset(recovery_point), ..LogOpenOptions::default() };
    Log::open("/logs/t-0".into(), config, Arc::new(disk.clone()), options, NOW).unwrap()
}

/// Three segments of ten records, each in its own epoch. A transaction is open from offset 0 on.
fn three_segment_log(disk: &FaultyDisk) -> Log {
    let mut log = open(disk, 0);
    for offset in 0..30 {
        if offset % 10 == 0 {
            log.roll(NOW).unwrap();
        }
        let mut batch = BatchBuilder::new(0).producer(9, 0, offset).transactional(true);
        batch.push(Record { timestamp: NOW.0 + i64::from(offset), ..Record::default() });
        log.append_as_leader(batch.build(), LeaderEpoch(offset / 10), AppendOrigin::Client, NOW).unwrap();
    }

    log.flush(NOW).unwrap();
    disk.make_durable();
    log
}

fn log_tiered_below(disk: &FaultyDisk, end: i64) -> Log {
    let mut log = three_segment_log(disk);
    log.set_uploaded_end(log.generation(), Offset(end));
    log.apply_retention(LATER, log.end_offset()).unwrap();
    log
}

fn bounds(log: &Log) -> [i64; 3] {
    [log.start_offset(), log.local_start_offset(), log.end_offset()].map(|offset| offset.0)
}

fn file(base: i64, extension: &str) -> PathBuf {
    Path::new("/logs/t-0").join(names::file_name(Offset(base), extension))
}

#[test]
fn local_retention_deletes_only_uploaded_segments_and_keeps_the_log_start() {
    for (uploaded, local_start, segments) in [(0, 0, 3), (19, 10, 2), (20, 20, 2), (30, 30, 1)] {
        let disk = FaultyDisk::in_memory();
        for log in [log_tiered_below(&disk, uploaded), open(&disk, 0)] {
            assert_eq!((bounds(&log), log.segment_count()), ([0, local_start, 30], segments));
            assert_eq!(
                (log.epoch_at(Offset(0)), log.first_open_txn_offset()),
                (Some(LeaderEpoch(0)), Some(Offset(0)))
            );
            assert!(log.read(Offset(local_start - 1), 100, Offset::MAX, true).is_err());
        }
    }
}

#[test]
fn an_upload_reported_before_a_truncation_is_ignored() {
    let mut log = three_segment_log(&FaultyDisk::in_memory());
    let generation = log.generation();
    log.set_uploaded_end(generation, Offset(30));
    log.truncate_to(Offset(25), NOW).unwrap();
    log.set_uploaded_end(generation, Offset(30));
    assert_eq!(log.apply_retention(LATER, Offset(25)).unwrap(), 0);
}

#[test]
fn a_truncation_into_remote_records_does_not_raise_the_log_start() {
    let mut log = log_tiered_below(&FaultyDisk::in_memory(), 20);
    log.truncate_to(Offset(15), NOW).unwrap();
    assert_eq!(bounds(&log), [0, 0, 0]);
}

#[test]
fn disabling_tiering_drops_remote_records_and_disabling_copy_applies_total_retention() {
    let read_only = Some(TieringConfig { is_copy_disabled: true, ..TIERING });
    for (tiering, start) in [(None, 10), (read_only, 0)] {
        let mut log = log_tiered_below(&FaultyDisk::in_memory(), 10);
        log.update_config(LogConfig { tiering, ..log.config().clone() });
        assert_eq!(bounds(&log), [start, 10, 30]);

        log.advance_start_offset(Offset(10)).unwrap();
        log.apply_retention(LATER, Offset(30)).unwrap();
        assert_eq!(bounds(&log), [30, 30, 30]);
    }
}

#[test]
fn local_retention_checks_do_not_expire_remote_records_when_copy_is_disabled() {
    let disk = FaultyDisk::in_memory();
    drop(log_tiered_below(&disk, 10));
    let restarted = open(&disk, 30);
    let mut also_local = three_segment_log(&FaultyDisk::in_memory());
    also_local.set_uploaded_end(also_local.generation(), Offset(10));

    for mut log in [restarted, also_local] {
        let tiering = Some(TieringConfig { is_copy_disabled: true, ..TIERING });
        log.update_config(LogConfig { tiering, ..log.config().clone() });
        assert_eq!(log.apply_retention(LATER, Offset(30)).unwrap(), 0);
        assert_eq!(log.start_offset(), Offset(0));
    }
}

#[test]
fn a_crash_while_resetting_to_a_remote_prefix_leaves_an_empty_log_or_the_complete_state() {
    let prefix = log_tiered_below(&FaultyDisk::in_memory(), 20).remote_prefix().unwrap().unwrap();
    for changes in 0.. {
        let disk = FaultyDisk::in_memory();
        let mut log = open(&disk, 0);
        disk.make_durable();

        disk.fail_after_changes(Some(changes));
        let is_done = log.reset_to_remote_prefix(&prefix, NOW).is_ok();
        disk.fail_after_changes(None);
        disk.cut_power(changes as u64).unwrap();

        let log = open(&disk, 0);
        if is_done || bounds(&log) != [0, 0, 0] {
            assert_eq!(
                (log.remote_prefix().unwrap().as_ref(), log.first_open_txn_offset()),
                (Some(&prefix), Some(Offset(0)))
            );
        }
        if is_done {
            return assert!(changes > 5);
        }
    }
}

#[test]
fn an_export_rebuilds_a_missing_snapshot_and_matches_the_index_files() {
    let disk = FaultyDisk::in_memory();
    drop(three_segment_log(&disk));
    let files = [file(10, names::INDEX), file(10, names::TIME_INDEX), file(20, names::SNAPSHOT)];
    let expected = files.each_ref().map(|path| disk.read(path).unwrap());
    disk.remove_file(&files[2]).unwrap();

    let mut log = open(&disk, 30);
    let indexes = log.export(Offset(10), NOW).unwrap().unwrap().verify().unwrap();
    assert_eq!(segment_bytes::leader_epochs(&indexes.epochs).unwrap(), log.leader_epochs()[..2]);
    assert_eq!([indexes.offsets, indexes.timestamps, indexes.producers], expected);
    assert!(log.export(Offset(20), NOW).unwrap().is_none());
}

#[test]
fn a_segment_with_any_damaged_byte_is_not_exported() {
    let disk = FaultyDisk::in_memory();
    let mut export = three_segment_log(&disk).export(Offset(10), NOW).unwrap().unwrap();
    let segment = disk.open(&file(10, names::LOG), OpenMode::Create).unwrap();

    for (position, byte) in (0..).zip(export.read(0..export.size).unwrap()) {
        segment.write_at(&[IoSlice::new(&[byte ^ 1])], position).unwrap();
        assert!(export.verify().is_err(), "{position}");
        segment.write_at(&[IoSlice::new(&[byte])], position).unwrap();
    }

    export.verify().unwrap();
}

#[test]
fn lost_leader_epochs_are_restored() {
    let disk = FaultyDisk::in_memory();
    let epochs = log_tiered_below(&disk, 10).leader_epochs().to_vec();
    disk.remove_file(&Path::new("/logs/t-0").join(checkpoint::LEADER_EPOCH)).unwrap();
    let mut log = open(&disk, 30);
    assert_eq!((bounds(&log), log.leader_epochs()), ([0, 10, 30], &epochs[1..]));
    log.prepend_epochs(log.generation(), &epochs[..1]);
    assert_eq!(log.leader_epochs(), epochs);
}

#[test]
fn a_lost_segment_is_not_exported_as_a_gap() {
    let disk = FaultyDisk::in_memory();
    drop(three_segment_log(&disk));
    disk.remove_file(&file(10, names::LOG)).unwrap();
    let mut export = open(&disk, 30).export(Offset(0), NOW).unwrap().unwrap();
    assert!(export.verify().unwrap_err().to_string().ends_with("offsets 10 to 19 are missing"));
    export.allows_gap = true;
    export.verify().unwrap();
}

#[test]
fn an_export_rebuilds_a_lost_transaction_index() {
    let disk = FaultyDisk::in_memory();
    let mut log = three_segment_log(&disk);
    let mut abort = BatchBuilder::new(0).producer(9, 0, -1).transactional(true).control(true);
    abort.push(Record { key: Some(vec![0; 4].into()), value: Some(vec![0; 6].into()), ..Record::default() });
    log.append_as_leader(abort.build(), LeaderEpoch(2), AppendOrigin::Coordinator, NOW).unwrap();
    log.roll(NOW).unwrap();

    let expected = disk.read(&file(20, names::TXN_INDEX)).unwrap();
    disk.remove_file(&file(20, names::TXN_INDEX)).unwrap();

    let mut export = open(&disk, 31).export(Offset(20), NOW).unwrap().unwrap();
    assert_eq!(export.verify().unwrap().transactions, expected);
}
