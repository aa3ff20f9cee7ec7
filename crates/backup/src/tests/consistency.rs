//! Each complete restore point is a consistent past state of the cluster.

use ottla_common::fault_injection::{Invariant, with_disabled};
use ottla_quorum::image::NO_LEADER;

use super::cluster::{BROKER, Hook};
use super::*;
use crate::protocol::{BackupRequest, SampleScope};
use crate::time;

#[test]
fn an_open_transaction_ends_as_its_coordinator_has_decided() {
    let mut backup = BackupFixture::new(1, settings());
    backup.log().append_transactional(1, "a");
    backup.log().append_transactional(2, "b");
    let undecided = backup.append_and_create_point("c");
    backup.state().committing = vec![2];
    backup.create_point();
    assert_eq!(backup.restored_records(at(undecided)), "2:c");
    assert_eq!(backup.restored_records(NEWEST), "1:b 2:c");
}

#[test]
fn compaction_between_offset_sampling_and_upload_loses_no_key() {
    let first_complete_point = || {
        let mut backup = BackupFixture::new(1, settings());
        backup.log().is_compacted = true;
        backup.log().append("k=v1");
        backup.log().append_transactional(1, "k=v2");
        backup.state().hook = Some(Hook {
            before: |request| matches!(request, BackupRequest::Upload(_)),
            run: |log| {
                log.end_transaction(1, true);
                log.compact(0..1);
            },
        });

        assert!((0..5).any(|_| backup.try_create_point().unwrap().problem.is_none()));
        backup.restored_records(NEWEST)
    };

    assert_eq!(first_complete_point(), "1:k=v2");
    assert_eq!(with_disabled(Invariant::BackUpUncompactedOnly, first_complete_point), "");
}

#[test]
fn an_unclean_election_replaces_the_records_at_reused_offsets() {
    let after_election = || {
        let mut backup = BackupFixture::new(1, settings());
        backup.append_and_create_point("a");
        backup.log().append("b");
        let before = backup.append_and_create_point("lost");

        backup.log().truncate(2);
        backup.state().elect(0, BROKER);
        backup.log().append("x");
        backup.append_and_create_point("y");

        assert_eq!(backup.restored_records(at(before)), "0:a 1:b 2:lost");
        backup.restored_records(NEWEST)
    };

    assert_eq!(after_election(), "0:a 1:b 2:x 3:y");
    assert_eq!(with_disabled(Invariant::CompareBackupEpochs, after_election), "0:a 1:b 2:lost 3:y");
}

#[test]
fn a_purge_after_the_offsets_are_sampled_belongs_to_the_next_point() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    backup.state().hook = Some(Hook {
        before: |request| matches!(request, BackupRequest::Sample(SampleScope::Data)),
        run: |log| log.start = Offset(1),
    });

    backup.append_and_create_point("b");
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:b");

    backup.create_point();
    assert_eq!(backup.restored_records(NEWEST), "1:b");
}

#[test]
fn an_offline_partition_leaves_a_gap_and_the_newest_complete_point_stays() {
    let mut backup = BackupFixture::new(2, settings());
    let [expired, _, _, complete] = ["a", "b", "c", "d"].map(|value| backup.append_and_create_point(value));
    backup.state().elect(1, NO_LEADER);
    backup.log().append("e");
    backup.log().start = Offset(4);
    for _ in 0..30 {
        assert_eq!(backup.try_create_point().unwrap().problem.unwrap(), "t-1 has no leader");
    }
    assert_eq!(backup.coordinator.restore_window().unwrap().1, complete.time);
    assert_fails(backup.plan(at(expired)), &["is outside the backup"]);
    assert_eq!(backup.restored_records(at(complete)), "0:a 1:b 2:c 3:d");
    assert_fails(backup.plan(NEWEST), &["has a gap", &time::format(complete.time), "t-1 has no leader"]);
    assert_eq!(backup.restored_records(RestorePointSelector { allows_partial: true, ..NEWEST }), "4:e");

    backup.state().elect(1, BROKER);
    backup.append_and_create_point("f");
    assert_eq!(backup.restored_records(NEWEST), "4:e 5:f");
}

#[test]
fn a_clone_with_outdated_metadata_is_fenced() {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");
    let copy = backup.state().image.clone();
    backup.create_points(15);
    let current = std::mem::replace(&mut backup.state().image, copy);
    let puts = *backup.store.puts.lock();
    backup.coordinator = BackupCoordinator::new(backup.repository.clone(), settings());
    backup.log().append("b");
    for _ in 0..2 {
        assert!(matches!(backup.try_create_point(), Err(BackupError::Fenced(_))));
    }
    assert_eq!(*backup.store.puts.lock(), puts);

    // With the current metadata, it is just the next coordinator of the same cluster.
    backup.state().image = current;
    backup.create_point();
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:b");
}

#[test]
fn a_store_that_ignores_conditional_writes_is_rejected() {
    let mut backup = BackupFixture::new(1, settings());
    *backup.store.ignores_conditions.lock() = true;
    for _ in 0..2 {
        assert_fails(backup.try_create_point(), &["ignores conditional writes"]);
    }
    assert_eq!(backup.newest_catalog().id().sequence, 0);
}
