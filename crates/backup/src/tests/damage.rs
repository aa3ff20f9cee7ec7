//! Missing and corrupt objects are reported by key, and never used. A *pack* is a backup object with record
//! batches, and an *extent* is one partition's part of a pack. A *catalog* is a snapshot of the backup's
//! index at one restore point.

use parking_lot::Mutex;

use super::*;
use crate::restore::{VerifyOptions, verify};
use crate::time;

/// Byte positions in an encoded restore point or catalog.
const VERSION: usize = 8;
const BODY: usize = 12;

fn first_pack(backup: &BackupFixture) -> String {
    backup.repository.pack_key(backup.newest_catalog().extents().next().unwrap().pack)
}

#[test]
fn a_missing_or_corrupt_point_is_not_mistaken_for_the_end_of_the_backup() {
    for is_missing in [true, false] {
        let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: 3_600_000, ..settings() });
        let [_, intact, damaged, _] = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));

        let key = backup.repository.point_key(damaged.sequence);
        if is_missing {
            backup.store.remove(&key);
        } else {
            backup.store.flip(&key, BODY);
        }

        assert_fails(backup.plan(NEWEST), &["is damaged", &key, &time::format(intact.time)]);
        assert_eq!(backup.restored_records(at(intact)), "0:a 1:b");
    }
}

#[test]
fn a_corrupt_catalog_is_replaced_by_an_earlier_one_and_the_points() {
    let mut backup = BackupFixture::new(1, settings());
    let [first, _, third, _] = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));
    backup.store.flip(&backup.repository.catalog_key(third), BODY);
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:b 2:c 3:d");
    backup.store.flip(&backup.repository.catalog_key(first), BODY);
    assert_fails(backup.plan(NEWEST), &["is damaged", "catalogs/", "fails its checksum"]);
}

#[test]
fn a_newer_format_is_neither_restored_nor_extended() {
    let mut backup = BackupFixture::new(1, settings());
    let [_, last] = ["a", "b"].map(|value| backup.append_and_create_point(value));
    let key = backup.repository.point_key(last.sequence);

    backup.store.flip(&key, VERSION);
    assert_fails(backup.plan(NEWEST), &["fails its checksum"]);

    let newer = [&b"OTBK"[..], &ottla_wire::batch::crc32c(&[3]).to_be_bytes(), &[3]].concat();
    block_on(backup.repository.store().put(&key, newer.into())).unwrap();
    assert_fails(backup.plan(NEWEST), &["format version 3", "upgrade Ottla"]);

    backup.coordinator = BackupCoordinator::new(backup.repository.clone(), settings());
    assert_fails(backup.try_create_point(), &["format version 3"]);
}

#[test]
fn a_read_of_a_part_of_an_extent_detects_damage() {
    let mut backup = BackupFixture::new(1, settings());
    (0..20).for_each(|_| backup.log().append(&"x".repeat(100_000)));
    backup.create_point();
    let plan = backup.plan(NEWEST).unwrap();
    let pack = first_pack(&backup);
    let read = || block_on(plan.partitions[&key(0)].read(&backup.repository, Offset::ZERO, None));

    // The base offset, the length, the leader epoch, the magic byte, and a value in the third batch.
    for position in [7, 8, 15, 16, 250_000] {
        backup.store.flip(&pack, position);
        assert_fails(read(), &[&pack, "fails its checksum"]);
        backup.store.flip(&pack, position);
    }

    read().unwrap();
}

#[test]
fn verify_reads_the_newest_records_up_to_its_limit_and_writes_nothing() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.log().append_transactional(1, "b");
    backup.create_point();
    let plan = backup.plan(NEWEST).unwrap();
    let pack = first_pack(&backup);
    let total = plan.bytes();
    let puts = *backup.store.puts.lock();
    let reported = Mutex::new((0, 0));
    let progress = |read: u64, total: u64| *reported.lock() = (read, total);
    let check = |max_bytes| {
        block_on(verify(&backup.repository, &plan, VerifyOptions { max_bytes, progress: &progress }))
    };
    assert_eq!(check(u64::MAX), Ok(total));
    assert_eq!(*reported.lock(), (total, total));

    backup.store.flip(&pack, 65);
    assert_eq!(check(1), Ok(total / 2));
    assert_fails(check(u64::MAX), &[&pack, "Damaged partitions: t-0"]);
    backup.store.remove(&pack);
    assert_fails(backup.plan(NEWEST), &[&pack, "is missing"]);
    assert_eq!(*backup.store.puts.lock(), puts);
}

#[test]
fn damage_that_a_merge_finds_is_reported_and_repaired() {
    let mut backup = BackupFixture::new(1, BackupSettings { merge_count: 2, ..settings() });
    backup.append_and_create_point("k=old");
    backup.append_and_create_point("k=new");

    backup.store.flip(&first_pack(&backup), 0);
    backup.log().compact(0..1);

    assert!(backup.try_create_point().unwrap().problem.unwrap().contains("fails its checksum"));
    backup.try_create_point().unwrap();
    backup.create_point();
    assert_eq!(backup.restored_records(NEWEST), "1:k=new");
}

#[test]
fn a_point_that_expires_while_it_is_loaded_is_not_called_damaged() {
    for directory in ["/catalogs/", "/points/"] {
        let mut backup = BackupFixture::new(1, settings());
        let [first, second, ..] = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));
        let repository = &backup.repository;
        let expired = vec![repository.catalog_key(first), repository.point_key(1), repository.point_key(2)];
        *backup.store.deleted_before_read.lock() = Some((directory, expired));

        assert_fails(backup.plan(at(second)), &["is outside the backup"]);
    }
}

#[test]
fn the_packs_of_a_point_that_has_expired_since_it_was_loaded_are_not_called_missing() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    let catalog = backup.newest_catalog();
    let plan = backup.plan(NEWEST).unwrap();
    backup.log().start = Offset(1);
    backup.create_points(20);

    assert_fails(block_on(backup.repository.plan_cluster(&catalog, RESTORE_OPTIONS)), &["has just expired"]);
    let options = VerifyOptions { max_bytes: u64::MAX, progress: &|_, _| () };
    assert_fails(block_on(verify(&backup.repository, &plan, options)), &["has just expired"]);
}
