//! A backup's cost in objects, requests and bytes. A *pack* is a backup object with record batches, and an
//! *extent* is one partition's part of a pack. A *catalog* is a snapshot of the backup's index at one restore
//! point.

use std::collections::BTreeSet;

use super::*;
use crate::PackId;
use crate::protocol::ProblemKind;

#[test]
fn gc_deletes_orphans_and_keeps_the_packs_of_a_stored_plan() {
    let mut backup = BackupFixture::new(1, settings());
    let repository = backup.repository.clone();
    backup.append_and_create_point("planned");
    let plan = backup.plan(NEWEST).unwrap();
    block_on(repository.store_plan(7, &plan)).unwrap();
    let sequence = backup.append_and_create_point("expired").sequence;
    let failed_upload = repository.pack_key(PackId { sequence, nonce: 1 });
    block_on(repository.store().put(&failed_upload, Bytes::from_static(b"x"))).unwrap();
    backup.log().start = Offset(2);
    backup.append_and_create_point("live");
    backup.create_points(20);

    let stored_packs =
        || BTreeSet::from_iter(block_on(repository.packs_after(PackId::default())).unwrap().items);
    let live = backup.plan(NEWEST).unwrap().packs();
    assert_eq!(stored_packs(), &live | &plan.packs());
    assert_eq!(backup.records(&plan), "0:planned");
    assert_fails(block_on(repository.store_plan(8, &plan)), &["has just expired"]);

    block_on(repository.delete_plan(7)).unwrap();
    backup.create_points(2);
    assert_eq!(stored_packs(), live);
    assert_eq!(block_on(repository.points_after(0)).unwrap().items, (17..=25).collect::<Vec<u64>>());
    let oldest = block_on(repository.oldest_catalog()).unwrap().unwrap();
    assert_eq!(oldest.sequence, 17);
    assert_eq!(backup.restored_records(at(oldest)), "2:live");
}

#[test]
fn the_number_of_puts_does_not_grow_with_the_partitions() {
    let [(few, few_bytes), (many, many_bytes)] = [100, 10_000].map(|partitions| {
        let mut backup =
            BackupFixture::new(partitions, BackupSettings { pack_bytes: 256 << 10, ..settings() });
        for _ in 0..3 {
            (0..10_000).for_each(|index| backup.state().log(index % partitions).append("x"));
            backup.create_point();
        }
        (*backup.store.puts.lock(), backup.newest_catalog().bytes())
    });

    assert_eq!(few_bytes, many_bytes);
    assert!(10 * many <= 11 * few, "{many} PUTs for 10,000 partitions, and {few} for 100");
}

#[test]
fn merges_bound_the_number_of_extents() {
    let mut backup = BackupFixture::new(1, BackupSettings { merge_count: 4, ..settings() });
    for offset in 0..100 {
        backup.append_and_create_point(&offset.to_string());
        let extents = backup.newest_catalog().extents().count();
        assert!(extents <= 16, "{extents} extents at offset {offset}");

        if offset == 50 {
            assert_eq!(
                *backup.store.range_bytes.lock(),
                0,
                "merges read from the log while it has the records"
            );
            backup.log().compact(0..50);
        }
    }

    assert!(*backup.store.range_bytes.lock() > 0);
    assert_eq!(
        backup.restored_records(NEWEST),
        (0..100).map(|offset| format!("{offset}:{offset}")).collect::<Vec<_>>().join(" ")
    );
}

#[test]
fn the_backup_of_a_compacted_log_shrinks_with_it() {
    let mut backup = BackupFixture::new(1, BackupSettings { pack_bytes: 1000, ..settings() });
    backup.log().is_compacted = true;
    (0..40).for_each(|_| backup.log().append("k=old"));
    let before = backup.append_and_create_point("k=new");
    backup.log().compact(0..40);
    backup.create_points(2);
    assert_eq!(backup.restored_records(NEWEST), "40:k=new");
    assert_eq!(backup.restored_records(at(before)).matches("k=old").count(), 40);
}

#[test]
fn a_sequential_reader_downloads_a_large_extent_about_once() {
    let mut backup = BackupFixture::new(1, settings());
    (0..40).for_each(|_| backup.log().append(&"x".repeat(100_000)));
    backup.create_point();
    let written: Vec<_> = backup.log().batches.values().cloned().collect();
    let plan = backup.plan(NEWEST).unwrap();
    let read =
        |offset, hint| block_on(plan.partitions[&key(0)].read(&backup.repository, offset, hint)).unwrap();
    assert_eq!(backup.newest_catalog().extents().count(), 1);

    let mut offset = Offset::ZERO;
    let mut hint = None;
    for expected in written.chunks(10) {
        let slice = read(offset, hint);
        assert!(slice.batches == expected.concat(), "wrong batches at offset {offset}");
        (offset, hint) = (slice.next.offset, Some(slice.next));
    }
    let downloaded = *backup.store.range_bytes.lock();
    assert!(10 * downloaded <= 11 * plan.bytes(), "downloaded {downloaded} of {} bytes", plan.bytes());
    for hint in [None, Some(read(Offset::ZERO, None).next)] {
        assert!(
            read(Offset(15), hint.clone()).batches == written[15..25].concat(),
            "wrong batches with {hint:?}"
        );
    }
}

#[test]
fn a_sequential_reader_downloads_a_compacted_extent_at_most_twice_and_detects_damage() {
    let mut backup = BackupFixture::new(1, settings());
    (0..82).for_each(|_| backup.log().append(&"x".repeat(100_000)));
    backup.log().compact(3..4);
    backup.log().compact(81..82);
    assert!((0..5).any(|_| backup.try_create_point().unwrap().problem.is_none()));
    let written = Vec::from_iter(backup.log().batches.values().cloned()).concat();
    let plan = backup.plan(NEWEST).unwrap();
    let read = |offset, hint| block_on(plan.partitions[&key(0)].read(&backup.repository, offset, hint));

    let mut slice = read(Offset::ZERO, None).unwrap();
    let second = slice.next.clone();
    let mut received = slice.batches.to_vec();
    while slice.next.offset < Offset(82) {
        slice = read(slice.next.offset, Some(slice.next)).unwrap();
        received.extend_from_slice(&slice.batches);
    }

    assert!(received == written);
    let downloaded = *backup.store.range_bytes.lock();
    assert!(downloaded <= 2 * plan.bytes(), "downloaded {downloaded} of {} bytes", plan.bytes());

    // The base offset of the second slice's first batch, which the batch's own checksum omits.
    let pack = backup.repository.pack_key(plan.packs().pop_first().unwrap());
    backup.store.flip(&pack, written.len() / 8 + 7);
    assert_fails(read(second.offset, Some(second)), &[&pack, "fails its checksum"]);
}

#[test]
fn a_record_removed_by_compaction_is_eventually_deleted_from_the_store() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().is_compacted = true;
    backup.append_and_create_point("k=secret");
    backup.append_and_create_point("k=new");
    backup.log().compact(0..1);

    let is_stored = |backup: &BackupFixture| {
        backup
            .store
            .memory
            .objects
            .lock()
            .values()
            .any(|object| object.windows(6).any(|window| window == b"secret"))
    };
    assert!(is_stored(&backup));

    backup.create_points(30);
    assert!(!is_stored(&backup));
    assert_eq!(backup.restored_records(NEWEST), "1:k=new");
}

#[test]
fn gc_tolerates_a_restore_plan_that_is_deleted_concurrently() {
    let mut backup = BackupFixture::new(1, settings());
    *backup.store.stale_listing.lock() = Some(backup.repository.plan_key(7));
    let expired = backup.append_and_create_point("a");
    backup.create_points(20);
    assert_fails(backup.plan(at(expired)), &["is outside the backup"]);
}

#[test]
fn each_new_coordinator_notices_denied_deletes_before_anything_expires() {
    let mut backup = BackupFixture::new(1, settings());
    *backup.store.denied.lock() = Some("collection");
    assert_fails(backup.try_create_point(), &["denied"]);
    backup.restart();
    assert_fails(backup.try_create_point(), &["denied"]);
}

#[test]
fn concurrent_puts_scale_with_the_backlog_up_to_the_memory_limit() {
    for (records, budget, puts) in [(1, 16_000, 1), (400, 16_000, 16), (400, 8000, 16), (400, 2000, 4)] {
        let mut backup = BackupFixture::new(1, BackupSettings { pack_bytes: 1000, ..settings() });
        *backup.store.upload_budget_bytes.lock() = Some(budget);
        (0..records).for_each(|_| backup.log().append("x"));
        backup.create_point();

        assert_eq!(*backup.store.max_concurrent_puts.lock(), puts, "{records} records, {budget} bytes");
        assert_eq!(backup.restored_records(NEWEST).matches('x').count(), records);
    }
}

#[test]
fn the_points_to_replay_stay_smaller_than_the_index() {
    let settings = BackupSettings { pack_bytes: 20_000, retention_ms: 86_400_000, ..settings() };
    let mut backup = BackupFixture::new(200, settings);
    for offset in 0..50 {
        for index in 0..200 {
            backup.state().log(index).append("x");
            backup.state().log(index).start = Offset(offset);
        }
        let newest = backup.create_point().sequence;

        let catalog = block_on(backup.repository.catalogs_from(0)).unwrap().items.pop().unwrap().sequence;
        let size = |sequence: u64| {
            backup.store.memory.objects.lock()[&backup.repository.point_key(sequence)].len() as u64
        };
        let replayed: u64 = (catalog + 1..=newest).map(size).sum();
        assert!(replayed <= backup.coordinator.index_bytes(), "{replayed} bytes at point {newest}");
    }
}

#[test]
fn a_large_object_is_read_in_parts() {
    let backup = BackupFixture::new(0, settings());
    let content = "0123456".repeat(3 << 20);
    block_on(backup.repository.write("large", crate::encode(&content))).unwrap();

    assert!(block_on(backup.repository.read::<String>("large")).unwrap() == content);
    assert!(*backup.store.range_bytes.lock() > content.len() as u64);
}

#[test]
fn the_coordinator_warns_before_the_index_outgrows_a_brokers_memory() {
    let mut backup = BackupFixture::new(1, settings());
    backup.state().memory_bytes = Some(20_000);
    backup.append_and_create_point("x");
    assert!(backup.coordinator.problems().is_empty());

    for _ in 0..20 {
        backup.append_and_create_point("x");
    }
    assert!(backup.coordinator.problems()[&ProblemKind::LowMemory].contains("broker 1"));
}
