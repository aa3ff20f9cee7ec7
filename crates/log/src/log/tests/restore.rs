use crate::config::TieringConfig;
use crate::error::AppendError;
use crate::log::harness::bytes_of;
use crate::log::*;
use crate::testing::{FaultyDisk, Rng};
use crate::types::AppendOrigin;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record, batches};

const NOW: TimestampMs = TimestampMs(1_000);
/// The end of the backup.
const END: Offset = Offset(20);
const OLD_PRODUCER: i64 = 9;
const NEW_PRODUCER: i64 = 7;

fn batch(mut builder: BatchBuilder, records: usize) -> Bytes {
    for _ in 0..records {
        builder.push(Record { timestamp: NOW.0, value: Some(vec![7; 50].into()), ..Record::default() });
    }
    builder.build()
}

/// Nine batches of two records, and an aborted transaction at offset 18. Epoch 1 starts at offset 10.
fn backup() -> Vec<Bytes> {
    let at = |base: i32| BatchBuilder::new(base.into()).leader_epoch(base / 10);
    let plain = (0..18).step_by(2).map(|base| batch(at(base).producer(OLD_PRODUCER, 0, base), 2));
    let mut abort = at(19).producer(8, 0, -1).transactional(true).control(true);
    abort.push(Record { key: Some(vec![0; 4].into()), value: Some(vec![0; 6].into()), ..Record::default() });
    plain.chain([batch(at(18).producer(8, 0, 0).transactional(true), 1), abort.build()]).collect()
}

fn restore_options(start: i64) -> LogOpenOptions {
    LogOpenOptions { restored_range: Some((Offset(start), END)), ..LogOpenOptions::default() }
}

fn open(disk: &FaultyDisk, options: LogOpenOptions) -> Log {
    let config = LogConfig { segment_bytes: 600, ..LogConfig::default() };
    Log::open("/logs/t-0".into(), config, Arc::new(disk.clone()), options, NOW).unwrap()
}

fn produce(log: &mut Log, producer: i64, sequence: i32) -> Result<LogAppendInfo, AppendError> {
    let records = batch(BatchBuilder::new(0).producer(producer, 0, sequence), 2);
    log.append_as_leader(records, LeaderEpoch(5), AppendOrigin::Client, NOW)
}

/// A log whose backup is not downloaded yet, with two flushed records after the backup's end offset.
fn log_awaiting_restore(start: i64) -> (FaultyDisk, Log) {
    let disk = FaultyDisk::in_memory();
    let mut log = open(&disk, restore_options(start));
    disk.make_durable();
    assert_eq!(produce(&mut log, NEW_PRODUCER, 0).unwrap().base_offset, END);
    log.flush(NOW).unwrap();
    (disk, log)
}

fn download(mut prefix: RestoredPrefix) -> Result<SealedPrefix, AppendError> {
    backup().iter().try_for_each(|batch| prefix.push(batch))?;
    assert!(prefix.remaining().is_empty());
    prefix.seal()
}

fn restore(log: &mut Log) -> Result<(), AppendError> {
    let Some(interrupted) = log.interrupted_restore() else { return Ok(()) };
    let prefix = match interrupted.resume(NOW)? {
        Some(resumed) => resumed,
        None => log.begin_restore(NOW)?.unwrap(),
    };
    Ok(log.finish_restore(download(prefix)?, NOW)?)
}

#[track_caller]
fn assert_no_gap(log: &Log, start: i64) {
    assert_eq!((log.start_offset(), log.end_offset()), (Offset(start), END.plus(2)));
    let mut next = log.local_start_offset();
    let backup = backup();
    assert!(next <= END.max(Offset(start)));

    while next < log.end_offset() {
        let records = bytes_of(&log.read(next, 1, Offset::MAX, true).unwrap());
        let batch = batches(&records).next().unwrap().unwrap();
        assert!((batch.header.base_offset..batch.header.next_offset()).contains(&next.0), "gap at {next}");
        assert_eq!(backup.contains(&batch.bytes), next < END);
        assert_eq!(log.epoch_at(next), Some(LeaderEpoch(batch.header.partition_leader_epoch)), "at {next}");
        next = Offset(batch.header.next_offset());
    }

    assert_eq!(
        log.active_producers().iter().map(|producer| producer.producer_id).collect::<Vec<_>>(),
        [NEW_PRODUCER]
    );
}

#[track_caller]
fn assert_complete(log: &Log, start: i64) {
    assert!(!log.is_restoring());
    assert_no_gap(log, start);
    let aborted = log.aborted_transactions(Offset(start), Offset::MAX).unwrap();
    assert_eq!(aborted.first().map(|txn| txn.first_offset), (start < END.0).then_some(Offset(18)));
}

#[test]
fn a_power_cut_at_any_step_leaves_no_gap_and_the_restore_resumes() {
    let mut partly_moved = 0;
    for seed in 0..4 {
        for changes in 0.. {
            println!("seed {seed}, power cut after {changes} changes");
            let (disk, mut log) = log_awaiting_restore(0);
            disk.fail_after_changes(Some(changes));
            let is_done = restore(&mut log).is_ok();
            drop(log);
            disk.fail_after_changes(None);
            disk.cut_power(1000 * seed + changes as u64).unwrap();

            let mut log = open(&disk, restore_options(0));
            assert_no_gap(&log, 0);
            assert!(!is_done || !log.is_restoring(), "a finished restore is durable");
            partly_moved += usize::from(log.is_restoring() && log.local_start_offset() < END);
            restore(&mut log).unwrap();
            assert_complete(&log, 0);
            drop(log);
            disk.cut_power(seed).unwrap();
            assert_complete(&open(&disk, restore_options(0)), 0);
            if is_done {
                break;
            }
        }
    }
    assert!(partly_moved > 0, "no power cut fell between two segments");
}

#[test]
fn a_restore_that_was_killed_at_any_step_is_durable_once_it_has_finished() {
    for seed in 0..8 {
        for changes in 0.. {
            println!("seed {seed}, killed after {changes} changes");
            let (disk, mut log) = log_awaiting_restore(0);
            disk.fail_after_changes(Some(changes));
            let is_done = restore(&mut log).is_ok();
            drop(log);
            disk.fail_after_changes(None);

            restore(&mut open(&disk, restore_options(0))).unwrap();
            disk.cut_power(1000 * seed + changes as u64).unwrap();
            assert_complete(&open(&disk, restore_options(0)), 0);
            if is_done {
                break;
            }
        }
    }
}

#[test]
fn a_restore_survives_a_series_of_kills_full_disks_and_power_cuts() {
    for seed in 0..300 {
        println!("seed {seed}");
        let mut rng = Rng::new(seed);
        let start = i64::try_from(rng.below(6)).unwrap();
        let (disk, _) = log_awaiting_restore(start);

        for _ in 0..4 {
            let mut log = open(&disk, restore_options(start));
            assert_no_gap(&log, start);
            disk.fail_after_changes(Some(rng.below(120)));
            disk.set_space_left(rng.one_in(4).then(|| rng.below(2500)));
            drop(restore(&mut log));
            drop(log);

            disk.fail_after_changes(None);
            disk.set_space_left(None);
            if rng.one_in(2) {
                disk.cut_power(rng.next_u64()).unwrap();
            }
        }

        restore(&mut open(&disk, restore_options(start))).unwrap();
        disk.cut_power(seed).unwrap();
        assert_complete(&open(&disk, restore_options(start)), start);
    }
}

#[test]
fn the_log_can_start_within_a_batch() {
    let (disk, mut log) = log_awaiting_restore(5);
    restore(&mut log).unwrap();
    for log in [log, open(&disk, restore_options(5))] {
        assert_complete(&log, 5);
        assert!(log.read(Offset(4), 1, Offset::MAX, true).is_err());
    }
}

#[test]
fn one_push_can_be_larger_than_a_segment() {
    let (_disk, mut log) = log_awaiting_restore(0);
    let mut prefix = log.begin_restore(NOW).unwrap().unwrap();
    prefix.push(&backup().concat().into()).unwrap();
    log.finish_restore(prefix.seal().unwrap(), NOW).unwrap();
    assert_complete(&log, 0);
}

#[test]
fn records_that_are_deleted_during_the_download_stay_deleted() {
    for start in [13, 20, 21] {
        let (disk, mut log) = log_awaiting_restore(0);
        let prefix = log.begin_restore(NOW).unwrap().unwrap();
        log.advance_start_offset(Offset(start)).unwrap();
        log.finish_restore(download(prefix).unwrap(), NOW).unwrap();

        for log in
            [log, open(&disk, LogOpenOptions { log_start_offset: Offset(start), ..restore_options(0) })]
        {
            assert_complete(&log, start);
            assert!(log.read(Offset(start - 1), 1, Offset::MAX, true).is_err());
        }
    }
}

#[test]
fn recovery_does_not_rebuild_producer_state_from_restored_records() {
    // Once all replicas have their records, only the recovery point marks the end of the backup.
    for options in [restore_options(0), LogOpenOptions { recovery_point: END, ..LogOpenOptions::default() }] {
        let (disk, mut log) = log_awaiting_restore(0);
        restore(&mut log).unwrap();
        drop(log);
        disk.cut_power(0).unwrap();

        let mut log = open(&disk, options);
        assert_complete(&log, 0);
        produce(&mut log, OLD_PRODUCER, 100).unwrap();
        assert!(matches!(produce(&mut log, NEW_PRODUCER, 100), Err(AppendError::OutOfOrderSequence(_))));
    }
}

#[test]
fn a_download_resumes_after_a_kill_or_a_power_cut() {
    for power_cut in [None, Some(0), Some(1), Some(2)] {
        let (disk, log) = log_awaiting_restore(0);
        let mut prefix = log.begin_restore(NOW).unwrap().unwrap();
        backup()[..10].iter().for_each(|batch| prefix.push(batch).unwrap());
        drop((prefix, log));
        if let Some(seed) = power_cut {
            disk.cut_power(seed).unwrap();
        }

        let mut log = open(&disk, restore_options(0));
        let prefix = log.interrupted_restore().unwrap().resume(NOW).unwrap().unwrap();
        assert!(prefix.remaining().start >= Offset(if power_cut.is_some() { 12 } else { 19 }));
        log.finish_restore(download(prefix).unwrap(), NOW).unwrap();
        assert_complete(&log, 0);
    }
}

#[test]
fn compaction_gaps_in_a_backup_are_not_reported_as_missing_offsets() {
    let (_disk, mut log) = log_awaiting_restore(0);
    let mut prefix = log.begin_restore(NOW).unwrap().unwrap();
    for base in (2..END.0).step_by(4) {
        prefix.push(&batch(BatchBuilder::new(base).leader_epoch(0), 2)).unwrap();
    }
    log.finish_restore(prefix.seal().unwrap(), NOW).unwrap();

    assert!(log.segment_count() > 2);
    for offset in 0..END.0 {
        assert_eq!(log.read(Offset(offset), 1, Offset::MAX, true).unwrap().gap_warning, None);
    }
}

#[test]
fn toggling_tiering_during_the_download_keeps_the_backup_range_readable() {
    let (_disk, mut log) = log_awaiting_restore(0);
    let enabled = TieringConfig {
        local_retention_ms: 0,
        local_retention_bytes: -1,
        is_copy_disabled: false,
        copy_lag_ms: 0,
        copy_lag_bytes: -1,
    };

    for tiering in [Some(enabled), None] {
        log.update_config(LogConfig { tiering, is_downloading_backup: true, ..log.config().clone() });
        assert_eq!(log.start_offset()..log.backup_end(), Offset(0)..END);
        assert_eq!(log.needs_local_restore(), tiering.is_none());
    }
}

const HOUR_MS: i64 = 3_600_000;
/// The time of the first write after the restore. The restored records are much older.
const FIRST_WRITE_TIME: TimestampMs = TimestampMs(1_000 * HOUR_MS);

/// A restored log with a retention of one hour and one new record. A retention hold keeps the restored
/// records from expiring.
fn log_with_retention_hold(start: i64) -> (FaultyDisk, Log) {
    let disk = FaultyDisk::in_memory();
    let mut log = open(&disk, restore_options(start));
    restore(&mut log).unwrap();
    let retention_hold_epoch = Some(LeaderEpoch(5));
    log.update_config(LogConfig { retention_ms: HOUR_MS, retention_hold_epoch, ..log.config().clone() });

    let mut new = BatchBuilder::new(0);
    new.push(Record { timestamp: FIRST_WRITE_TIME.0, ..Record::default() });
    log.append_as_leader(new.build(), LeaderEpoch(5), AppendOrigin::Client, FIRST_WRITE_TIME).unwrap();
    (disk, log)
}

fn start_offset_after_retention(log: &mut Log, elapsed_ms: i64) -> Offset {
    log.apply_retention(TimestampMs(FIRST_WRITE_TIME.0 + elapsed_ms), log.end_offset()).unwrap();
    log.start_offset()
}

#[test]
fn with_low_disk_space_restored_records_expire_by_their_age_excluding_downtime() {
    let (disk, mut log) = log_with_retention_hold(0);
    assert_eq!(start_offset_after_retention(&mut log, 2 * HOUR_MS), Offset(0));

    disk.set_space_left(Some(10_000));
    assert_eq!(start_offset_after_retention(&mut log, HOUR_MS / 2), Offset(0));
    assert_eq!(start_offset_after_retention(&mut log, 2 * HOUR_MS), END.plus(1));
}

#[test]
fn a_gap_after_the_restored_records_does_not_hide_the_downtime() {
    let disk = FaultyDisk::in_memory();
    let end = END.plus(crate::GAP_BATCH_OFFSETS);
    let mut log =
        open(&disk, LogOpenOptions { restored_range: Some((Offset(0), end)), ..Default::default() });
    let mut prefix = log.begin_restore(NOW).unwrap().unwrap();
    backup().iter().try_for_each(|batch| prefix.push(batch)).unwrap();
    prefix.push(&crate::empty_batch(END..end, LeaderEpoch(1), TimestampMs::NONE).into()).unwrap();
    log.finish_restore(prefix.seal().unwrap(), NOW).unwrap();

    let retention_hold_epoch = Some(LeaderEpoch(5));
    log.update_config(LogConfig { retention_ms: HOUR_MS, retention_hold_epoch, ..log.config().clone() });
    let mut new = BatchBuilder::new(0);
    new.push(Record { timestamp: FIRST_WRITE_TIME.0, ..Record::default() });
    log.append_as_leader(new.build(), LeaderEpoch(5), AppendOrigin::Client, FIRST_WRITE_TIME).unwrap();

    disk.set_space_left(Some(10_000));
    assert_eq!(start_offset_after_retention(&mut log, HOUR_MS / 2), Offset(0));
}

#[test]
fn retention_applies_normally_without_restored_records() {
    let (_disk, mut log) = log_with_retention_hold(END.0);
    assert_eq!(start_offset_after_retention(&mut log, 2 * HOUR_MS), END.plus(1));
}
