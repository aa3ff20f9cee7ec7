//! A restore warns when it uses an older or a partial restore point.

use ottla_quorum::MetadataRecord;
use ottla_quorum::image::NO_LEADER;
use ottla_wire::Uuid;
use ottla_wire::records::metadata::RemoveTopicRecord;

use super::cluster::BROKER;
use super::*;
use crate::restore::{TenantGrant, TopicRestore};
use crate::{TimeStep, time};

fn delete_topic(backup: &mut BackupFixture) {
    let record = RemoveTopicRecord { topic_id: key(0).topic_id(), ..Default::default() };
    backup.state().apply(&MetadataRecord::RemoveTopic(record));
    backup.create_point();
}

/// The point that a restore of `t` uses, and its warnings.
fn undelete(backup: &BackupFixture, point: RestorePointSelector) -> (PointId, String) {
    let request = TopicRestore { topic: "t".into(), new_name: "t".into(), point, ..TopicRestore::default() };
    let planned =
        block_on(backup.repository.plan_topic(&request, Uuid::from_bytes([9; 16]), RESTORE_OPTIONS)).unwrap();
    (planned.plan.point, planned.warnings.concat())
}

#[test]
fn a_topic_restore_warns_about_a_partial_point_that_it_skips_or_uses() {
    let mut backup = BackupFixture::new(2, settings());
    let complete = backup.append_and_create_point("a");
    backup.state().elect(1, NO_LEADER);
    let partial = backup.try_create_point().unwrap().id;
    delete_topic(&mut backup);

    for (allows_partial, expected, text) in [(false, complete, "fell back"), (true, partial, "incomplete")] {
        let (point, warning) = undelete(&backup, RestorePointSelector { allows_partial, ..NEWEST });
        assert_eq!(point, expected);
        for part in [text, "t-1 has no leader", &time::format(partial.time)] {
            assert!(warning.contains(part), "{warning:?} lacks {part:?}");
        }
    }
    assert_eq!(undelete(&backup, at(complete)), (complete, String::new()));

    // Without a time, a second restore would select the topic that the first restore created.
    let advice = format!("restore again with the time {}", time::format(partial.time));
    assert!(undelete(&backup, NEWEST).1.contains(&advice));
    assert_eq!(undelete(&backup, RestorePointSelector { allows_partial: true, ..at(partial) }).0, partial);
}

#[test]
fn a_tenant_restores_no_point_from_before_its_grant() {
    let mut backup = BackupFixture::new(2, settings());
    let first = backup.append_and_create_point("a");
    let second = backup.append_and_create_point("b");
    backup.state().elect(1, NO_LEADER);
    let partial = backup.try_create_point().unwrap().id;
    delete_topic(&mut backup);

    let last_partial = RestorePointSelector { allows_partial: true, ..NEWEST };
    for (point, grant, expected) in [
        (NEWEST, second, Some(second)),
        (at(first), first, Some(first)),
        (last_partial, second, Some(partial)),
        (at(first), second, None),
        // The fallback from the partial point, and the partition that is behind in it, precede the grant.
        (NEWEST, partial, None),
        (last_partial, partial, None),
    ] {
        let request = TopicRestore {
            topic: "t".into(),
            new_name: "t".into(),
            point,
            tenant: Some(TenantGrant { prefix: "t".into(), granted_at: grant.time }),
            ..TopicRestore::default()
        };
        let id = Uuid::from_bytes([9; 16]);
        match block_on(backup.repository.plan_topic(&request, id, RESTORE_OPTIONS)) {
            Ok(planned) => assert_eq!(Some(planned.plan.point), expected),
            Err(error) => {
                assert!(
                    expected.is_none() && error.to_string().contains("before the tenant's grant"),
                    "{error}"
                );
                assert!(error.to_string().contains("owner to run kubectl ottla restore topic"), "{error}");
            }
        }
    }
}

#[test]
fn a_topic_restore_warns_about_a_backup_outage_before_the_deletion_or_the_target_time() {
    let mut backup = BackupFixture::new(1, settings());
    let last = backup.append_and_create_point("a");
    backup.state().now.0 += 55_000;
    let during = RestorePointSelector { time: Some(backup.state().now), ..NEWEST };
    delete_topic(&mut backup);

    for choice in [NEWEST, during] {
        let (point, warning) = undelete(&backup, choice);
        assert_eq!(point, last);
        assert!(warning.contains(&format!("a gap from {}", time::format(last.time))), "{warning:?}");
    }
}

#[test]
fn outages_and_runs_of_partial_points_are_listed_as_gaps() {
    let mut backup = BackupFixture::new(2, settings());
    let first = backup.create_point();
    backup.state().now.0 += 20_000;
    let second = backup.create_point();

    backup.state().elect(1, NO_LEADER);
    for _ in 0..3 {
        backup.try_create_point().unwrap();
    }
    backup.state().elect(1, BROKER);
    let third = backup.create_point();
    backup.create_point();

    let expected = [TimeStep { from: first.time, to: second }, TimeStep { from: second.time, to: third }];
    assert_eq!(block_on(backup.repository.gaps()).unwrap(), expected);
}
