//! An upload backlog in some partitions does not block restore points for the others.

use super::*;

/// `t-0` is empty. Each other partition has `records` records, and reading eight of them takes a second.
fn with_slow_partitions(count: i32, records: usize, restored_end: Offset) -> BackupFixture {
    let mut backup = BackupFixture::new(count + 1, settings());
    for index in 1..=count {
        let log = backup.state().log(index);
        log.read_ms = 1000;
        log.restored_end = restored_end;
        (0..records).for_each(|_| log.append("old"));
    }
    backup
}

/// Each partial restore point must be created within `limit_ms` and contain all of `t-0`. A complete one must
/// follow.
fn assert_catches_up(mut backup: BackupFixture, partial_points: usize, limit_ms: i64) {
    for round in 1..=partial_points {
        (0..20).for_each(|_| backup.log().append("x"));
        let point = backup.try_create_point().unwrap();

        assert!(backup.state().upload_ms <= limit_ms);
        assert!(point.has_backlog);
        assert!(point.problem.unwrap().contains("is behind"));
        let restored = backup.restored_records(RestorePointSelector { allows_partial: true, ..NEWEST });
        assert_eq!(restored.matches('x').count(), 20 * round);
    }
    backup.create_point();
}

#[test]
fn points_continue_during_a_slow_backlog() {
    assert_catches_up(with_slow_partitions(1, 320, Offset::ZERO), 3, 2 * INTERVAL_MS);
}

#[test]
fn points_continue_during_a_restore_from_another_backup() {
    assert_catches_up(with_slow_partitions(1, 96, Offset(96)), 3, INTERVAL_MS);
    assert_catches_up(with_slow_partitions(12, 8, Offset(8)), 3, INTERVAL_MS);
}

#[test]
fn many_small_uploads_on_a_slow_disk_yield_a_complete_point() {
    with_slow_partitions(20, 1, Offset::ZERO).create_point();
}

/// Each eight records fill a pack.
fn with_ten_packs() -> BackupFixture {
    let mut backup = BackupFixture::new(1, BackupSettings { pack_bytes: 500, ..settings() });
    (0..80).for_each(|_| backup.log().append("x"));
    backup
}

#[test]
fn the_packs_before_a_failed_one_are_kept() {
    let mut backup = with_ten_packs();
    *backup.store.packs_before_failure.lock() = Some(6);

    let partial = backup.try_create_point().unwrap();

    assert!(partial.has_backlog && partial.problem.unwrap().contains("timed out"));
    let restored = backup.restored_records(RestorePointSelector { allows_partial: true, ..NEWEST });
    assert_eq!(restored.matches('x').count(), 48);

    let next = backup.create_point();
    assert_eq!(backup.newest_catalog().packs().filter(|pack| pack.sequence == next.sequence).count(), 4);
    assert_eq!(backup.restored_records(NEWEST).matches('x').count(), 80);
}

#[test]
fn an_upload_that_runs_out_of_time_keeps_its_finished_packs() {
    let mut backup = with_ten_packs();
    *backup.store.packs_before_stall.lock() = Some(6);

    let partial = backup.try_create_point().unwrap();

    assert!(partial.has_backlog && partial.problem.unwrap().contains("the link to the store is slow"));

    *backup.store.packs_before_stall.lock() = None;
    let next = backup.create_point();
    assert_eq!(backup.newest_catalog().packs().filter(|pack| pack.sequence == next.sequence).count(), 4);
    assert_eq!(backup.restored_records(NEWEST).matches('x').count(), 80);
}

#[test]
fn only_one_pack_queues_for_a_slow_link() {
    let mut backup = with_ten_packs();
    *backup.store.concurrent_writes.lock() = Some(2);

    backup.create_point();

    assert_eq!(*backup.store.max_concurrent_puts.lock(), 3);
}
