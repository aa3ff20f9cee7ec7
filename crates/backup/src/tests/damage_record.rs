//! Damage is reported until the damaged restore points have expired, whatever is repaired or restarted.

use super::losses::{audit_pass, remove_pack};
use super::*;
use crate::{DamageRecord, time};

fn damage(backup: &BackupFixture) -> Option<DamageRecord> {
    block_on(backup.repository.damage()).unwrap()
}

/// Restarts the coordinator before each point. The report must end, but not while `damaged` can be chosen.
fn assert_reported_until_expired(backup: &mut BackupFixture, damaged: PointId) {
    while !block_on(backup.repository.has_expired(damaged)).unwrap() {
        assert!(damage(backup).is_some());
        backup.restart();
        backup.create_point();
        assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);
    }

    backup.create_points(4);
    assert_eq!((backup.problem_kinds(), damage(backup)), (Vec::new(), None));
}

#[test]
fn a_repaired_pack_is_reported_until_its_points_have_expired() {
    let mut backup = BackupFixture::new(1, settings());
    let [_, damaged] = ["a", "b"].map(|value| backup.append_and_create_point(value));
    remove_pack(&backup, 0);

    audit_pass(&mut backup);
    let repaired = backup.create_point();

    assert_eq!(backup.coordinator.damaged_objects(), 1);
    assert_eq!(damage(&backup).unwrap().first_intact, Some(repaired));
    assert!(
        backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains(&time::format(repaired.time))
    );
    assert_eq!(backup.restored_records(at(repaired)), "0:a 1:b");
    assert_fails(backup.plan(at(damaged)), &["is damaged"]);
    assert_reported_until_expired(&mut backup, damaged);
}

#[test]
fn a_new_coordinator_names_no_intact_point_before_it_has_finished_the_repair() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    remove_pack(&backup, 0);
    audit_pass(&mut backup);
    backup.log().fails_reads = true;
    backup.create_point();
    backup.log().fails_reads = false;

    backup.restart();
    backup.create_point();
    assert_eq!(damage(&backup).unwrap().first_intact, None);

    audit_pass(&mut backup);
    let repaired = backup.create_point();
    assert_eq!(damage(&backup).unwrap().first_intact, Some(repaired));
}

#[test]
fn a_missing_point_is_reported_whether_an_audit_or_a_new_coordinator_finds_it() {
    for is_restarted in [false, true] {
        let mut backup = BackupFixture::new(1, settings());
        let [.., missing] = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));
        backup.store.flip(&backup.repository.point_key(missing.sequence), 12);

        if is_restarted {
            backup.restart();
            backup.create_point();
            assert_eq!(damage(&backup).unwrap().first_intact, None);
        } else {
            backup.store.remove(&backup.repository.point_key(missing.sequence));
        }
        audit_pass(&mut backup);
        backup.create_point();

        assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);
        assert!(damage(&backup).unwrap().first_intact > Some(missing));
    }
}

#[test]
fn an_emptied_store_is_reported_for_the_retention() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.create_points(15);

    backup.store.memory.objects.lock().clear();
    backup.restart();
    let first = backup.create_point();
    audit_pass(&mut backup);
    backup.create_point();

    assert!(backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains("lost all earlier points"));
    assert_reported_until_expired(&mut backup, first);
}

#[test]
fn objects_that_expire_during_an_audit_are_no_damage() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.append_and_create_point("b");
    let audit = backup.coordinator.next_audit().unwrap();
    backup.log().start = Offset(2);
    backup.create_points(20);

    backup.coordinator.repair(block_on(audit.run()).unwrap());

    assert_eq!(backup.problem_kinds(), []);
}

#[test]
fn no_point_is_called_intact_in_the_middle_of_an_audit_pass() {
    // Each read of eight batches fills a pack.
    let settings = BackupSettings { pack_bytes: 500, retention_ms: 86_400_000, ..settings() };
    let mut backup = BackupFixture::new(1, settings);
    for _ in 0..60 {
        (0..160).for_each(|_| backup.log().append("x"));
        backup.create_point();
    }
    remove_pack(&backup, 0);

    let first_step = block_on(backup.coordinator.next_audit().unwrap().run()).unwrap();
    assert!(!first_step.ends_pass());
    backup.coordinator.repair(first_step);
    backup.create_point();
    assert_eq!(damage(&backup).unwrap().first_intact, None);

    audit_pass(&mut backup);
    let intact = backup.create_point();
    assert_eq!(damage(&backup).unwrap().first_intact, Some(intact));
}

#[test]
fn a_damage_record_that_cannot_be_written_stops_no_point() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    remove_pack(&backup, 0);
    audit_pass(&mut backup);
    *backup.store.denied.lock() = Some("/damage");

    let repaired = backup.create_point();
    backup.append_and_create_point("b");
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:b");
    assert!(backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains("denied"));

    *backup.store.denied.lock() = None;
    backup.create_point();
    assert_eq!(damage(&backup).unwrap().first_intact, Some(repaired));
    assert!(!backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains("denied"));
}

#[test]
fn a_store_that_was_not_mounted_for_a_while_is_not_damaged() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.create_points(15);

    let share = std::mem::take(&mut *backup.store.memory.objects.lock());
    backup.restart();
    backup.create_point();
    assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);

    // The first point continues the chain of the mount point, and ends its repair.
    *backup.store.memory.objects.lock() = share;
    audit_pass(&mut backup);
    backup.create_points(2);

    assert_eq!((backup.problem_kinds(), damage(&backup)), (Vec::new(), None));
    assert_eq!(backup.restored_records(NEWEST), "0:a");
}

#[test]
fn a_pack_that_only_earlier_points_need_is_reported_once() {
    // The first pack is in the oldest catalog. A later point adds the second.
    for index in [0, 1] {
        let mut backup = BackupFixture::new(1, settings());
        backup.append_and_create_point("a");
        backup.append_and_create_point("b");
        let pack = backup.repository.pack_key(backup.newest_catalog().packs().nth(index).unwrap());
        backup.log().start = Offset(2);
        let last_reported = backup.append_and_create_point("c");
        backup.store.remove(&pack);

        audit_pass(&mut backup);
        let intact = backup.create_point();
        audit_pass(&mut backup);
        backup.create_point();

        assert_eq!(backup.problem_kinds(), [ProblemKind::PointsDamaged]);
        assert!(backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains(&pack));
        assert_eq!(backup.coordinator.damaged_objects(), 1);
        assert_eq!(damage(&backup).unwrap().first_intact, Some(intact));
        assert_reported_until_expired(&mut backup, last_reported);
    }
}

#[test]
fn the_audit_of_earlier_points_starts_another_round() {
    let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: 86_400_000, ..settings() });
    for _ in 0..100 {
        backup.append_and_create_point("x");
    }
    let pack = backup.repository.pack_key(backup.newest_catalog().packs().nth(30).unwrap());
    backup.log().start = Offset(100);
    backup.create_point();
    audit_pass(&mut backup);
    backup.store.remove(&pack);

    for _ in 0..30 {
        backup.create_point();
        audit_pass(&mut backup);
    }

    assert!(backup.coordinator.problems()[&ProblemKind::PointsDamaged].contains(&pack));
}

#[test]
fn merged_and_expired_packs_are_no_damage() {
    let mut backup = BackupFixture::new(1, BackupSettings { merge_count: 2, ..settings() });
    for round in 0..40 {
        backup.log().start = Offset(round / 2);
        backup.append_and_create_point("x");
        audit_pass(&mut backup);
        assert_eq!(backup.problem_kinds(), []);
    }
}

#[test]
fn a_deleted_damage_record_is_written_again() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    remove_pack(&backup, 0);
    audit_pass(&mut backup);
    let repaired = backup.create_point();

    backup.store.remove(&backup.repository.key("damage"));
    audit_pass(&mut backup);
    backup.create_point();

    assert_eq!(damage(&backup).unwrap().first_intact, Some(repaired));
}
