//! A wrong clock expires no restore points, and their times are correct again once the clock is fixed.

use super::*;
use crate::time;
use crate::timeline::{StepKind, TimeStep};

const MONTH_MS: i64 = 30 * 86_400_000;

/// Includes the expired ones.
fn stored_steps(backup: &BackupFixture, kind: StepKind) -> Vec<TimeStep> {
    block_on(backup.repository.steps_from(kind, 0)).unwrap().items
}

#[test]
fn a_wrong_clock_expires_nothing_and_leaves_no_trace_after_the_retention() {
    for error_ms in [MONTH_MS, -MONTH_MS] {
        let mut backup = BackupFixture::new(1, settings());
        let before = backup.append_and_create_point("a");
        backup.log().start = Offset(1);
        backup.create_points(2);

        backup.state().now.0 += error_ms;
        backup.restart();
        let wrong = backup.append_and_create_point("b");
        backup.create_point();
        backup.state().now.0 -= error_ms;
        backup.restart();
        let after = backup.append_and_create_point("c");

        assert_eq!(after.time, backup.state().now);
        for (point, records) in [(before, "0:a"), (wrong, "1:b"), (after, "1:b 2:c")] {
            let time = Some(TimestampMs(point.time.0 + 1));
            assert_eq!(backup.restored_records(RestorePointSelector { time, ..NEWEST }), records);
        }

        backup.create_points(12);
        assert_fails(backup.plan(at(before)), &["is outside the backup"]);
        assert_eq!(stored_steps(&backup, StepKind::Jump), []);
        assert_eq!(stored_steps(&backup, StepKind::Gap), []);
    }
}

#[test]
fn the_next_coordinator_records_a_clock_jump_that_was_not_stored() {
    let mut backup = BackupFixture::new(1, settings());
    let [first, _, _] = ["a", "b", "c"].map(|value| backup.append_and_create_point(value));
    backup.state().now.0 += MONTH_MS;
    *backup.store.denied.lock() = Some("jumps/");
    assert_fails(backup.try_create_point(), &["denied"]);

    *backup.store.denied.lock() = None;
    backup.restart();
    backup.create_points(2);
    assert_eq!(backup.restored_records(at(first)), "0:a");
}

#[test]
fn a_clock_jump_that_is_stored_after_its_point_has_expired_is_ignored() {
    for error_ms in [-MONTH_MS, MONTH_MS] {
        let mut backup = BackupFixture::new(1, settings());
        backup.create_point();
        backup.state().now.0 += error_ms;
        *backup.store.denied.lock() = Some("points/");
        assert_fails(backup.try_create_point(), &["denied"]);
        *backup.store.denied.lock() = None;

        let successor = BackupCoordinator::new(backup.repository.clone(), settings());
        let mut replaced = std::mem::replace(&mut backup.coordinator, successor);
        backup.state().now.0 -= error_ms + 2 * MONTH_MS;
        backup.create_points(12);
        let point = backup.append_and_create_point("a");

        // The successor's second point has been deleted, so the conditional write of this one succeeds.
        assert_fails(block_on(replaced.create_restore_point(&backup.cluster)), &["has changed the backup"]);
        assert_eq!(stored_steps(&backup, StepKind::Jump).len(), 1);

        assert_eq!(backup.restored_records(at(point)), "0:a");
        assert_eq!(block_on(backup.repository.clock_resets()), Ok(Vec::new()));
        assert_eq!(block_on(backup.repository.gaps()), Ok(Vec::new()));
    }
}

#[test]
fn an_ambiguous_restore_time_is_rejected() {
    let mut backup = BackupFixture::new(1, BackupSettings { retention_ms: MONTH_MS, ..settings() });
    let first = backup.append_and_create_point("a");
    backup.create_points(20);
    backup.state().now.0 = first.time.0 - INTERVAL_MS + 100;
    let second = backup.append_and_create_point("b");

    let choice = RestorePointSelector { time: Some(TimestampMs(first.time.0 + 200)), ..NEWEST };
    assert_fails(
        backup.plan(choice),
        &["occurs twice", &time::format(first.time), &time::format(second.time)],
    );
    assert_eq!(backup.restored_records(at(first)), "0:a");
    assert_eq!(backup.restored_records(at(second)), "0:a 1:b");
}

#[test]
fn the_writer_nonce_rotates_while_the_wall_clock_stands_still() {
    let mut backup = BackupFixture::new(1, settings());
    backup.create_point();
    let first = backup.newest_catalog().header.writer;

    for _ in 0..12 {
        backup.state().clock_reset_ms = INTERVAL_MS;
        backup.create_point();
    }

    assert_ne!(backup.newest_catalog().header.writer, first);
}
