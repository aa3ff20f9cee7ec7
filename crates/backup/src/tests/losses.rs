//! A missing pack loses only the records in it, and is repaired while the source cluster still has them.
//!
//! A *pack* is a backup object with record batches, and an *extent* is one partition's part of a pack. A
//! *catalog* is a snapshot of the backup's index at one restore point. The *audit* is a background scan for
//! missing objects.

use std::ops::Range;

use futures::future::{BoxFuture, ready};
use ottla_log::{Log, LogConfig, LogOpenOptions};
use ottla_quorum::MetadataRecord;
use ottla_wire::Uuid;
use ottla_wire::records::metadata::RemoveTopicRecord;

use super::*;
use crate::protocol::ProblemKind;
use crate::restore::{DownloadTarget, VerifyOptions, download, verify};
use crate::state::{self, LostRange, lost_ranges};

/// A download target that skips missing or corrupt records.
struct LossTolerantLog {
    log: Log,
    lost: Vec<String>,
}

impl DownloadTarget for LossTolerantLog {
    fn append(&mut self, _: usize, batches: Bytes) -> Result<(), BackupError> {
        self.log.append_as_follower(batches, RESTORE_OPTIONS.now).map(drop).map_err(BackupError::unavailable)
    }

    fn accept_loss(
        &mut self,
        _: usize,
        offsets: Range<Offset>,
        _: BackupError,
    ) -> BoxFuture<'_, Result<(), BackupError>> {
        self.lost.push(format!("{}..{}", offsets.start, offsets.end));
        Box::pin(ready(Ok(())))
    }
}

fn lost(start: i64, end: i64) -> LostRange {
    LostRange { topic: "t".into(), partition: 0, offsets: Offset(start)..Offset(end) }
}

pub(super) fn remove_pack(backup: &BackupFixture, extent: usize) {
    backup.store.remove(&backup.repository.pack_key(backup.newest_catalog().packs().nth(extent).unwrap()));
}

/// Runs a full audit pass, and returns its number of steps.
pub(super) fn audit_pass(backup: &mut BackupFixture) -> usize {
    let mut steps = 0;
    loop {
        let report = block_on(backup.coordinator.next_audit().unwrap().run()).unwrap();
        let ends_pass = report.ends_pass();
        backup.coordinator.repair(report);
        steps += 1;
        if ends_pass {
            return steps;
        }
    }
}

#[test]
fn transactions_around_a_lost_pack_keep_their_outcome() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().append_transactional(1, "committed");
    backup.log().append_transactional(2, "aborted");
    backup.log().append_transactional(3, "aborted-later");
    backup.create_point();
    backup.log().end_transaction(1, true);
    backup.log().end_transaction(2, false);
    backup.log().append_transactional(2, "lost");
    backup.append_and_create_point("lost");
    backup.log().append_transactional(2, "next");
    backup.log().end_transaction(2, true);
    backup.log().end_transaction(3, false);
    backup.create_point();
    remove_pack(&backup, 1);

    assert_fails(backup.plan(NEWEST), &["t-0 (offsets 3 to 6)", "ottla.restore.allow.damaged"]);
    let options = RestoreOptions { allows_damaged: true, ..RESTORE_OPTIONS };
    let plan = block_on(backup.repository.plan_cluster(&backup.newest_catalog(), options)).unwrap();
    assert_eq!(plan.lost, [lost(3, 7)]);

    let disk = Arc::new(FaultyDisk::in_memory());
    let log = Log::open(
        Path::new("/logs/t-0").to_owned(),
        LogConfig::default(),
        disk,
        LogOpenOptions::default(),
        RESTORE_OPTIONS.now,
    )
    .unwrap();
    let mut target = LossTolerantLog { log, lost: Vec::new() };
    let partition = &plan.partitions[&key(0)];
    let results =
        block_on(download(&backup.repository, &[(partition, partition.offsets.clone())], &mut target));
    assert_eq!(results, Ok(vec![Ok(())]));
    assert_eq!(target.lost, ["3..7"]);
    assert_eq!(target.log.first_open_txn_offset(), None);

    let read = |offset: Offset| {
        let records = target.log.read(offset, 1, Offset::MAX, true).unwrap().records.read().unwrap();
        committed_record(offset, &records, &target.log.aborted_transactions(offset, offset.plus(1)).unwrap())
    };
    assert_eq!((0..10).map(Offset).filter_map(read).collect::<Vec<_>>(), ["0:committed", "7:next"]);
    let (_, lost) = block_on(partition.read_past_corruption(&backup.repository, Offset(4))).unwrap();
    assert_eq!(lost, Offset(3)..Offset(7));
}

#[test]
fn a_replaced_abort_marker_stays_before_the_producers_next_transaction() {
    let mut backup = BackupFixture::new(1, settings());
    (1..=3).for_each(|producer| backup.log().append_transactional(producer, "x"));
    backup.create_point();
    backup.log().end_transaction(3, false);
    backup.log().append_transactional(3, "lost");
    backup.log().end_transaction(2, false);
    backup.log().end_transaction(1, true);
    backup.create_point();
    backup.log().append_transactional(3, "aborted");
    backup.log().end_transaction(3, false);
    backup.create_point();
    let plan = backup.plan(NEWEST).unwrap();
    remove_pack(&backup, 1);

    let partition = &plan.partitions[&key(0)];
    let (slice, _) = block_on(partition.read_past_corruption(&backup.repository, Offset(3))).unwrap();
    let markers =
        batches(&slice.batches).map(|batch| batch.unwrap().header).filter(|header| header.is_control());
    let markers: Vec<_> = markers.map(|header| (header.base_offset, header.producer_id)).collect();
    assert_eq!(markers, [(3, 3), (4, 2), (5, 1), (8, 3)]);
    assert_eq!(Vec::from_iter(slice.aborted.iter().map(|aborted| aborted.first_offset)), [Offset(4)]);
}

#[test]
fn one_read_skips_consecutive_lost_packs() {
    let mut backup = BackupFixture::new(1, settings());
    for _ in 0..22 {
        backup.append_and_create_point("x");
    }
    let plan = backup.plan(NEWEST).unwrap();
    (0..20).chain([21]).for_each(|extent| remove_pack(&backup, extent));

    let partition = &plan.partitions[&key(0)];
    for (start, lost_end, records, next) in [(0, 20, 1, 21), (21, 22, 0, 22)] {
        let (slice, lost) =
            block_on(partition.read_past_corruption(&backup.repository, Offset(start))).unwrap();
        assert_eq!(lost, Offset(start)..Offset(lost_end));
        assert_eq!(
            batches(&slice.batches).map(|batch| batch.unwrap().header.record_count).sum::<i32>(),
            records
        );
        assert_eq!(slice.next.offset, Offset(next));
    }
}

#[test]
fn a_repair_that_runs_out_of_time_does_not_upload_the_whole_partition() {
    let mut backup = BackupFixture::new(1, settings());
    (0..20).for_each(|_| backup.log().append("x"));
    backup.create_point();
    let intact = backup.append_and_create_point("x").sequence;
    remove_pack(&backup, 0);
    audit_pass(&mut backup);

    backup.state().reads_left = Some(1);
    backup.create_point();
    assert!(backup.coordinator.problems().contains_key(&ProblemKind::MissingPacks));

    backup.state().reads_left = None;
    let repaired = backup.create_point().sequence;
    assert_eq!(Vec::from_iter(backup.newest_catalog().packs().map(|pack| pack.sequence)), [repaired, intact]);
    assert_eq!(backup.restored_records(NEWEST).matches('x').count(), 21);
}

#[test]
fn adjacent_losses_share_one_metadata_entry() {
    let mut image = BackupFixture::new(1, settings()).state().image.clone();
    let id = key(0).topic_id();
    for range in [lost(0, 2), lost(2, 5), lost(7, 8)] {
        let entry = range.entry(&image, id).unwrap();
        image.apply(&entry.record()).unwrap();
    }

    assert_eq!(lost(2, 5).entry(&image, id), None);
    assert_eq!(state::values(&image, &state::notes_resource_name(id)).unwrap().len(), 2);
    assert_eq!(lost_ranges(&image), [lost(0, 5), lost(7, 8)]);
}

#[test]
fn the_audit_finds_a_pack_on_any_page_and_only_that_is_uploaded_again() {
    // Each read of eight batches fills a pack.
    let settings = BackupSettings { pack_bytes: 500, retention_ms: 86_400_000, ..settings() };
    let mut backup = BackupFixture::new(1, settings);
    for _ in 0..60 {
        (0..160).for_each(|_| backup.log().append("x"));
        backup.create_point();
    }
    let check = |backup: &BackupFixture| {
        let options = VerifyOptions { max_bytes: 1, progress: &|_, _| () };
        block_on(verify(&backup.repository, &backup.plan(NEWEST).unwrap(), options))
    };
    remove_pack(&backup, 1100);
    assert_fails(check(&backup), &["is missing", "offsets 8800 to 8807"]);

    assert_eq!(audit_pass(&mut backup), 2);
    assert!(backup.coordinator.problems().contains_key(&ProblemKind::MissingPacks));
    let repaired = backup.create_point().sequence;

    assert_eq!(backup.newest_catalog().packs().filter(|pack| pack.sequence == repaired).count(), 1);
    assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);
    check(&backup).unwrap();
}

#[test]
fn a_missing_pack_of_a_compacted_log_is_replaced_by_a_new_copy() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().append("k=old");
    backup.append_and_create_point("k=new");
    backup.log().compact(0..1);
    remove_pack(&backup, 0);

    audit_pass(&mut backup);
    assert!((0..5).any(|_| backup.try_create_point().unwrap().problem.is_none()));
    assert_eq!(backup.restored_records(NEWEST), "1:k=new");
}

#[test]
fn a_new_catalog_makes_a_missing_point_unnecessary() {
    let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: 3_600_000, ..settings() });
    let [_, missing, _] = ["a", "b", "c"].map(|value| backup.append_and_create_point(value));
    backup.store.remove(&backup.repository.point_key(missing.sequence));

    audit_pass(&mut backup);
    backup.create_point();
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:b 2:c");
}

#[test]
fn a_new_coordinator_continues_after_a_damaged_point() {
    let settings = || BackupSettings { retention_ms: 3_600_000, ..settings() };
    for (index, is_missing) in [(2, true), (2, false), (3, false)] {
        let mut backup = BackupFixture::new(1, settings());
        let points = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));
        let damaged = backup.repository.point_key(points[index].sequence);
        if is_missing {
            backup.store.remove(&damaged);
        } else {
            backup.store.flip(&damaged, 12);
        }

        let new = BackupCoordinator::new(backup.repository.clone(), settings());
        let mut old_coordinator = std::mem::replace(&mut backup.coordinator, new);
        backup.append_and_create_point("e");
        assert_fails(
            block_on(old_coordinator.create_restore_point(&backup.cluster)),
            &["has changed the backup"],
        );

        assert_eq!(backup.restored_records(NEWEST), "0:a 1:b 2:c 3:d 4:e");
        assert_eq!(backup.restored_records(at(points[1])), "0:a 1:b");
        assert_eq!(backup.newest_catalog().packs().next().unwrap().sequence, points[0].sequence);
    }
}

#[test]
fn a_damaged_point_does_not_let_a_clone_take_over() {
    let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: 3_600_000, ..settings() });
    let [_, missing] = ["a", "b"].map(|value| backup.append_and_create_point(value));
    let cloned = backup.state().image.clone();
    backup.create_points(30);
    backup.store.remove(&backup.repository.point_key(missing.sequence));

    backup.state().image = cloned;
    backup.restart();
    assert!(matches!(backup.try_create_point(), Err(BackupError::Fenced(_))));
}

#[test]
fn a_run_of_corrupt_points_does_not_let_a_clone_take_over() {
    let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: 3_600_000, ..settings() });
    backup.append_and_create_point("a");
    let cloned = backup.state().image.clone();
    for _ in 0..30 {
        let point = backup.create_point();
        backup.store.flip(&backup.repository.point_key(point.sequence), 12);
    }

    backup.state().image = cloned;
    backup.restart();
    assert_fails(backup.try_create_point(), &["owner is unknown"]);
}

#[test]
fn gc_from_a_repaired_catalog_keeps_the_packs_of_a_recovered_state() {
    let mut backup = BackupFixture::new(1, settings());
    let [_, missing] = ["a", "b"].map(|value| backup.append_and_create_point(value));
    backup.log().start = Offset(1);
    let [skipped, head] = ["c", "d"].map(|value| backup.append_and_create_point(value));
    let catalog_key = backup.repository.catalog_key(skipped);
    backup.store.remove(&backup.repository.point_key(missing.sequence));
    backup.store.flip(&catalog_key, 12);

    backup.restart();
    backup.create_point();
    backup.store.flip(&catalog_key, 12);
    backup.create_points(6);
    assert_eq!(block_on(backup.repository.oldest_catalog()), Ok(Some(skipped)));

    let salvaged = block_on(backup.repository.state_at(head.sequence + 1)).unwrap().unwrap();
    let packs: Vec<_> = salvaged.packs().collect();
    assert_eq!(packs.len(), 1);
    assert_eq!(block_on(backup.repository.find_missing(&packs)), Ok(Vec::new()));

    backup.create_points(6);
    assert_eq!(block_on(backup.repository.find_missing(&packs)).unwrap(), packs);
    assert!(backup.newest_catalog().late_packs.is_empty());
}

fn record_loss(backup: &mut BackupFixture, range: &LostRange) {
    let entry = range.entry(&backup.state().image, key(0).topic_id()).unwrap();
    backup.state().apply(&entry.record());
}

#[test]
fn the_lost_ranges_of_a_deleted_topic_are_removed() {
    let mut backup = BackupFixture::new(1, settings());
    record_loss(&mut backup, &lost(0, 1));
    let cluster = backup.state();
    assert!(state::outdated_notes(&cluster.image).is_empty());

    let topic_id = key(0).topic_id();
    cluster.apply(&MetadataRecord::RemoveTopic(RemoveTopicRecord { topic_id, ..Default::default() }));
    cluster.add_topic("t", Uuid::from_bytes([9; 16]));
    assert!(lost_ranges(&cluster.image).is_empty());

    for entry in state::outdated_notes(&cluster.image).iter() {
        cluster.apply(&entry.record());
    }
    assert_eq!(state::values(&cluster.image, &state::notes_resource_name(topic_id)), None);
}

#[test]
fn a_corrupt_extent_skipped_by_a_restore_is_removed_from_the_backup() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.store.flip(&backup.repository.pack_key(backup.newest_catalog().packs().next().unwrap()), 65);
    backup.log().compact(0..1);
    record_loss(&mut backup, &lost(0, 1));
    backup.append_and_create_point("b");

    audit_pass(&mut backup);
    assert!(backup.coordinator.problems().contains_key(&ProblemKind::MissingPacks));
    assert!((0..5).any(|_| backup.try_create_point().unwrap().problem.is_none()));
    assert_eq!(backup.restored_records(NEWEST), "1:b");

    audit_pass(&mut backup);
    assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);
}

#[test]
fn neither_a_failed_read_nor_the_log_start_makes_a_repair_upload_the_whole_partition() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().append("a");
    backup.append_and_create_point("b");
    let intact = backup.append_and_create_point("c").sequence;
    remove_pack(&backup, 0);
    audit_pass(&mut backup);

    backup.log().fails_reads = true;
    backup.create_point();
    assert!(backup.coordinator.problems().contains_key(&ProblemKind::MissingPacks));

    backup.log().fails_reads = false;
    backup.log().start = Offset(1);
    backup.log().batches.remove(&Offset(0));
    let repaired = backup.create_point().sequence;
    assert_eq!(Vec::from_iter(backup.newest_catalog().packs().map(|pack| pack.sequence)), [repaired, intact]);
    assert_eq!(backup.restored_records(NEWEST), "1:b 2:c");
}

#[test]
fn the_filler_for_a_lost_extent_ends_at_the_requested_offset() {
    let mut backup = BackupFixture::new(1, settings());
    (0..4).for_each(|_| backup.log().append("x"));
    backup.create_point();
    let plan = backup.plan(NEWEST).unwrap();
    remove_pack(&backup, 0);

    let disk = Arc::new(FaultyDisk::in_memory());
    let path = Path::new("/logs/t-0").to_owned();
    let log =
        Log::open(path, LogConfig::default(), disk, LogOpenOptions::default(), RESTORE_OPTIONS.now).unwrap();
    let mut target = LossTolerantLog { log, lost: Vec::new() };
    let ranges = [(&plan.partitions[&key(0)], Offset(0)..Offset(2))];
    assert_eq!(block_on(download(&backup.repository, &ranges, &mut target)), Ok(vec![Ok(())]));

    assert_eq!(target.log.end_offset(), Offset(2));
    assert_eq!(target.lost, ["0..2"]);
}
