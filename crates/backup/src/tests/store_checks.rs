//! A broker proves that it sees the coordinator's store, and can read from it.

use ottla_quorum::MetadataRecord;
use ottla_wire::records::metadata::RegisterBrokerRecord;

use super::cluster::BROKER;
use super::*;

/// Gives the broker an empty store with the same name.
fn unshare_store(backup: &mut BackupFixture) -> Arc<TestStore> {
    let other = Arc::new(TestStore::default());
    backup.cluster.repository.location.store = other.clone();
    other
}

#[test]
fn a_broker_with_another_store_uploads_nothing_until_that_is_fixed() {
    let mut backup = BackupFixture::new(1, settings());
    let other = unshare_store(&mut backup);
    backup.log().append("a");

    for denies_reads in [false, true] {
        *other.denies_reads.lock() = denies_reads;
        assert!(backup.try_create_point().unwrap().problem.unwrap().contains("sees another store"));
        assert_eq!(backup.problem_kinds(), [ProblemKind::StoreCheckFailing]);
        assert_eq!(*other.puts.lock(), 0);
    }

    backup.cluster.repository = backup.repository.clone();
    backup.create_point();
    assert_eq!(backup.problem_kinds(), []);
    assert_eq!(backup.restored_records(NEWEST), "0:a");
    assert!(!backup.store.memory.objects.lock().keys().any(|key| key.contains("/probes/")));
}

#[test]
fn a_broker_is_checked_again_after_a_restart_and_after_a_minute() {
    for (is_restarted, unchecked_points) in [(true, 0), (false, 11)] {
        let mut backup = BackupFixture::new(1, settings());
        backup.create_point();
        unshare_store(&mut backup);
        if is_restarted {
            let broker = RegisterBrokerRecord {
                broker_id: BROKER,
                broker_epoch: 9,
                fenced: false,
                ..Default::default()
            };
            backup.state().apply(&MetadataRecord::RegisterBroker(broker));
        }

        backup.create_points(unchecked_points);
        assert_eq!(backup.problem_kinds(), []);
        backup.create_point();
        assert_eq!(backup.problem_kinds(), [ProblemKind::StoreCheckFailing]);
    }
}

#[test]
fn denied_reads_are_reported_with_the_first_point_and_stop_no_upload() {
    let mut backup = BackupFixture::new(1, settings());
    *backup.store.denies_reads.lock() = true;

    backup.append_and_create_point("a");
    assert!(backup.coordinator.problems()[&ProblemKind::StoreCheckFailing].contains("denied"));

    *backup.store.denies_reads.lock() = false;
    assert_eq!(backup.restored_records(NEWEST), "0:a");
    backup.create_point();
    assert_eq!(backup.problem_kinds(), []);
}

#[test]
fn a_broker_that_does_not_support_the_check_causes_only_a_warning() {
    let mut backup = BackupFixture::new(1, settings());
    backup.state().refuses_store_checks = true;

    backup.append_and_create_point("a");

    assert_eq!(backup.problem_kinds(), [ProblemKind::StoreUnchecked]);
    assert_eq!(backup.restored_records(NEWEST), "0:a");
}

#[test]
fn only_the_second_timeout_in_a_row_is_reported() {
    let mut backup = BackupFixture::new(1, settings());
    for (times_out, is_reported) in [(true, false), (true, true), (true, true), (false, false)] {
        backup.state().ignores_store_checks = times_out;
        backup.create_point();
        assert_eq!(backup.problem_kinds().contains(&ProblemKind::StoreCheckFailing), is_reported);
    }
}

#[test]
fn a_broker_with_another_store_uploads_nothing_during_its_shutdown() {
    let mut backup = BackupFixture::new(1, settings());
    let other = unshare_store(&mut backup);
    backup.create_point();

    let broker = RegisterBrokerRecord {
        broker_id: BROKER,
        fenced: false,
        in_controlled_shutdown: true,
        ..Default::default()
    };
    backup.state().apply(&MetadataRecord::RegisterBroker(broker));
    backup.log().append("a");

    assert!(backup.try_create_point().unwrap().problem.unwrap().contains("sees another store"));
    assert_eq!(*other.puts.lock(), 0);
}
