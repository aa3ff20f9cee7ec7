//! A complete restore point has every write that was committed two seconds before its time.

use super::cluster::Hook;
use super::*;
use crate::protocol::BackupRequest;

/// The next samples stall for these times, and the record `late` arrives as the first stall begins.
fn backup_with_stalls(stalls_ms: &[i64]) -> BackupFixture {
    let mut backup = BackupFixture::new(1, settings());
    backup.append_and_create_point("a");

    backup.state().sample_stalls_ms.extend(stalls_ms);
    backup.state().hook = Some(Hook {
        before: |request| matches!(request, BackupRequest::Release(_)),
        run: |log| log.append("late"),
    });
    backup
}

#[test]
fn a_sample_is_repeated_if_it_stalls_for_over_two_seconds() {
    for (stall_ms, expected) in [(2000, "0:a"), (2001, "0:a 1:late")] {
        let mut backup = backup_with_stalls(&[stall_ms]);

        let point = backup.create_point();

        assert_eq!(point.time, backup.state().now);
        assert_eq!(backup.restored_records(at(point)), expected);
    }
}

#[test]
fn a_point_is_partial_if_the_repeated_sample_stalls_too() {
    let mut backup = backup_with_stalls(&[2001, 2001]);

    let problem = backup.try_create_point().unwrap().problem.unwrap();

    assert!(problem.contains("took over 2000 ms"), "{problem}");
    assert_eq!(backup.restored_records(NEWEST), "0:a");
    assert_eq!(
        backup.restored_records(RestorePointSelector { allows_partial: true, ..NEWEST }),
        "0:a 1:late"
    );

    backup.create_point();
    assert_eq!(backup.restored_records(NEWEST), "0:a 1:late");
}

#[test]
fn a_clock_that_is_set_back_does_not_hide_a_stall() {
    let mut backup = backup_with_stalls(&[2001]);
    backup.state().clock_reset_ms = 2001;

    backup.create_point();

    assert_eq!(backup.restored_records(NEWEST), "0:a 1:late");
}
