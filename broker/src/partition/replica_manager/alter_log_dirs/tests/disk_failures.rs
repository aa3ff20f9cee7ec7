//! Moves from or to a disk that fails, fills up or is replaced.

use ottla_log::checkpoint::{CleanShutdown, RECOVERY_POINT};

use super::*;

#[test]
fn a_target_that_fails_ends_the_move_until_the_next_start() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    (0..5).for_each(|_| _ = fixture.step());
    fixture.confirm_assignments();

    fixture.disk.set_failed_dir(Some(&PathBuf::from(fixture.path(1))));
    (0..3).for_each(|_| _ = fixture.step());
    assert!(fixture.partitions.directories()[1].is_offline());
    fixture.partitions.directories_failed();
    assert!(fixture.step().is_none());

    let metrics = fixture.partitions.move_metrics();
    assert_eq!((metrics.partitions, metrics.failed, metrics.completed), (0, 1, 0), "{metrics:?}");
    assert!(fixture.append() && fixture.is_stored_in(0));
    assert_eq!(fixture.partitions.unreported_dir_assignments(&fixture.image), [(TOPIC, 0, id(0))]);

    fixture.confirm_assignments();
    fixture.disk.set_failed_dir(None);
    fixture.stop_and_start();
    assert!(fixture.finish(2) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn a_source_failure_reports_the_actual_directory() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    (0..5).for_each(|_| _ = fixture.step());
    fixture.confirm_assignments();

    fixture.partitions.directories()[0].take_offline("test");
    fixture.partitions.directories_failed();
    assert_eq!(fixture.step(), Some(MoveOutcome::Backoff(1_000)));
    assert_eq!(fixture.partitions.unreported_dir_assignments(&fixture.image), [(TOPIC, 0, id(0))]);

    // If the directory is still unreadable at startup, the copy is not promoted and no empty log is created.
    let image = fixture.image.clone();
    fixture.disk.set_failed_dir(Some(&PathBuf::from(fixture.path(0))));
    fixture.reload();
    let leader_change = PartitionChangeRecord { isr: Some(vec![NODE]), ..Default::default() };
    fixture.apply(leader_change);
    assert!(fixture.partitions.get(&name()).is_none());
    assert_eq!(fixture.names(1).len(), 1);

    fixture.disk.set_failed_dir(None);
    fixture.image = image;
    fixture.reload();
    assert!(fixture.finish(2) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn a_clean_shutdown_does_not_cover_a_copy_that_was_never_opened() {
    let mut fixture = Fixture::new(&[]);
    (0..30).for_each(|_| assert!(fixture.append()));
    fixture.move_to(1).unwrap();
    (0..5).for_each(|_| _ = fixture.step());

    // A power loss damages the copy's first record, and the original's disk is unreadable for one run.
    fixture.disk.set_failed_dir(Some(&PathBuf::from(fixture.path(0))));
    fixture.reload();
    let segment = format!("{}/{}/{:020}.log", fixture.path(1), fixture.names(1)[0], 0);
    let mut bytes = fs::read(&segment).unwrap();
    bytes[200..300].fill(0);
    fs::write(&segment, bytes).unwrap();

    fixture.disk.set_failed_dir(None);
    fixture.stop_and_start();
    assert!(fixture.finish(2) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn an_unopened_copy_keeps_its_recovery_point_and_is_promoted_as_unclean() {
    assert_copy_survives_unreadable_source("");
}

#[test]
fn a_copy_keeps_its_recovery_point_if_the_source_fails_after_the_scan() {
    assert_copy_survives_unreadable_source("t-0/00000000000000000000.log");
}

/// `unreadable` is a path within the source directory.
fn assert_copy_survives_unreadable_source(unreadable: &str) {
    let mut fixture = Fixture::new(&[]);
    (0..30).for_each(|_| assert!(fixture.append()));
    fixture.move_to(1).unwrap();
    (0..5).for_each(|_| _ = fixture.step());
    fixture.confirm_assignments();
    fixture.partitions.close(1, 1, NOW);

    fixture.disk.set_failed_dir(Some(&PathBuf::from(fixture.path(0)).join(unreadable)));
    fixture.reload();
    assert!(fixture.partitions.directories()[0].is_offline());
    fixture.partitions.close(1, 1, NOW);
    let target = PathBuf::from(fixture.path(1));
    assert_eq!(fs::read_to_string(target.join(RECOVERY_POINT)).unwrap(), "0\n1\nt 0 30\n");
    assert!(CleanShutdown::read(&fixture.disk, &target).unwrap().is_some());

    fixture.disk.set_failed_dir(None);
    fs::remove_dir_all(format!("{}/t-0", fixture.path(0))).unwrap();
    fixture.reload();
    assert!(CleanShutdown::read(&fixture.disk, &target).unwrap().is_none());
    assert!(fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn a_full_target_makes_the_move_wait() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    fixture.step();

    fixture.disk.set_space_left(Some(100));
    assert!(matches!(fixture.step(), Some(MoveOutcome::Backoff(_))));
    assert!(!fixture.partitions.directories()[1].is_offline());
    let metrics = fixture.partitions.move_metrics();
    assert_eq!((metrics.partitions, metrics.waiting, metrics.completed), (1, 1, 0), "{metrics:?}");
    assert!(metrics.remaining_bytes > 0 && metrics.max_lag > 0, "{metrics:?}");

    fixture.disk.set_space_left(None);
    assert!(fixture.finish(2) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
    let metrics = fixture.partitions.move_metrics();
    assert_eq!((metrics.partitions, metrics.waiting, metrics.completed), (0, 0, 1), "{metrics:?}");
    assert_eq!((metrics.remaining_bytes, metrics.failed), (0, 0), "{metrics:?}");
}

#[test]
fn a_replica_whose_disk_was_replaced_during_a_move_is_created_once_another_leads() {
    let mut fixture = Fixture::new(&[]);
    assert!(fixture.append());
    fixture.move_to(1).unwrap();
    fixture.partitions.close(1, 1, NOW);

    fs::remove_dir_all(format!("{}/t-0", fixture.path(0))).unwrap();
    let mut change = PartitionChangeRecord { topic_id: TOPIC, partition_id: 0, ..Default::default() };
    change.replicas = Some(vec![NODE, 2]);
    change.directories = Some(vec![id(8), id(9)]);
    fixture.image.apply(&change.into()).unwrap();
    fixture.reload();
    assert!(fixture.partitions.get(&name()).is_none(), "an empty log must not count as in sync");

    fixture.apply(PartitionChangeRecord { leader: 2, isr: Some(vec![2]), ..Default::default() });
    assert!(fixture.partitions.get(&name()).is_some());
    assert!(fixture.names(1).iter().any(|entry| entry.ends_with("-stray")), "the copy is kept");
}
