//! Tests of partition reassignment and member fencing in the consumer protocol.

use super::*;
use crate::group::shard::modern::AnyGroup as _;

fn join_with_regex(member: &str, regex: &str) -> ConsumerHeartbeat {
    ConsumerHeartbeat { topics: None, regex: Some(regex.into()), ..join_heartbeat(member) }
}

#[test]
fn a_partition_is_reassigned_only_after_its_owner_revokes_it() {
    let mut harness = shard(&[]);
    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(assignment_of(harness.send(join_heartbeat("b"))), (3, Some(vec![])));

    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!(assignment_of(harness.send(heartbeat_owning("a", 2, &[0, 1, 2]))), (2, None));
    assert_eq!(
        (assignment_of(harness.send(heartbeat("b", 3))), harness.group().state()),
        ((3, None), GroupState::Reconciling)
    );

    assert_eq!(assignment_of(harness.send(heartbeat_owning("a", 2, &[0, 1]))), (3, None));
    assert_eq!(assignment_of(harness.send(heartbeat("b", 3))), (3, Some(vec![2, 3])));
    assert_eq!(harness.group().state(), GroupState::Stable);
}

#[test]
fn the_heartbeat_interval_is_shorter_during_a_rebalance() {
    let mut harness = shard(&[]);
    let mut interval = |request, after_ms| {
        harness.advance(after_ms);
        harness.send(request).unwrap().interval_ms
    };

    assert_eq!(
        [
            interval(join_heartbeat("a"), 0),
            interval(heartbeat("a", 2), 9_999),
            interval(heartbeat("a", 2), 1)
        ],
        [500, 500, 5_000]
    );
    assert_eq!(interval(join_heartbeat("b"), 0), 150, "the member is waiting for partitions");
}

#[test]
fn the_previous_epoch_is_accepted_only_if_all_owned_partitions_are_assigned() {
    let mut harness = shard(&[]);
    harness.add_two_members();
    assert_eq!(assignment_of(harness.send(heartbeat_owning("a", 2, &[0, 1]))).0, 3);
    for fenced in [
        heartbeat_owning("a", 2, &[0, 1, 2]),
        heartbeat("a", 2),
        heartbeat_owning("a", 1, &[0]),
        heartbeat("a", 4),
    ] {
        assert_eq!(harness.send(fenced), Err(ErrorCode::FencedMemberEpoch));
    }
}

#[test]
fn a_member_that_misses_the_revocation_deadline_is_fenced_despite_heartbeats() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(join_heartbeat("b")).unwrap();
    harness.send(heartbeat("a", 2)).unwrap();

    harness.advance(19_999);
    harness.send(heartbeat("a", 2)).unwrap();
    harness.advance(1);
    assert_eq!(harness.send(heartbeat("a", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(assignment_of(harness.send(heartbeat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_rejoining_static_member_keeps_its_partitions_without_a_rebalance() {
    let mut harness = shard(&[]);
    harness.send(as_static(join_heartbeat("old"))).unwrap();
    assert_eq!(harness.send(as_static(join_heartbeat("new"))), Err(ErrorCode::UnreleasedInstanceId));

    harness.send(as_static(heartbeat("old", -2))).unwrap();
    assert_eq!(assignment_of(harness.send(as_static(join_heartbeat("new")))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(harness.send(as_static(heartbeat("old", 2))), Err(ErrorCode::FencedInstanceId));
    assert_eq!((harness.group().epoch(), harness.member_ids()), (2, vec!["new".to_owned()]));
}

#[test]
fn only_changes_to_subscribed_topics_bump_the_epoch() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();

    harness.set_topics(&[("t", 4), ("u", 1)]);
    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))), (2, None));

    harness.set_topics(&[("t", 5)]);
    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))), (3, Some(vec![0, 1, 2, 3, 4])));

    harness.set_topics(&[]);
    assert_eq!(assignment_of(harness.send(heartbeat("a", 3))), (3, Some(vec![])));
}

#[test]
fn an_unsubscribed_topic_is_revoked_before_the_assignor_runs() {
    let mut harness = shard(&[("group.consumer.assignment.interval.ms", "1000")]);
    harness.advance(1_000);
    harness.send(join_heartbeat("a")).unwrap();

    let unsubscribed = ConsumerHeartbeat { topics: Some([].into()), ..heartbeat("a", 2) };
    assert_eq!(assignment_of(harness.send(unsubscribed)), (2, Some(vec![])));
    assert_eq!(harness.group().state(), GroupState::Assigning);
}

#[test]
fn a_regex_matches_authorized_topics_including_new_ones() {
    let mut harness = shard(&[]);
    harness.set_topics(&[("t1", 1), ("secret1", 1), ("other", 1)]);
    let with_acl =
        |request| ConsumerHeartbeat { may_describe: Some(Box::new(|topic| topic != "secret1")), ..request };

    assert_eq!(assignment_of(harness.send(with_acl(join_with_regex("a", ".*1")))).1, Some(vec![]));
    assert_eq!(harness.run_background_work(), 1);
    let epoch = harness.group().current_assignment(&"a".into()).epoch;
    let HeartbeatResult { epoch, assignment, .. } = harness.send(with_acl(heartbeat("a", epoch))).unwrap();
    assert_eq!(assignment, Some(partitions_of_t(&[0])));

    harness.set_topics(&[("t1", 1), ("secret1", 1), ("u1", 2)]);
    harness.advance(10_000);
    harness.send(with_acl(heartbeat("a", epoch))).unwrap();
    assert_eq!(harness.run_background_work(), 1);
    assert_eq!(assignment_of(harness.send(heartbeat("a", epoch))).1, Some(vec![0, 0, 1]));

    harness.send(heartbeat("a", -1)).unwrap();
    assert!(!harness.group().may_consume(&"t1".into()), "the regex is removed with its last member");
}

#[test]
fn a_stale_epoch_can_commit_for_continuously_owned_partitions() {
    let mut harness = shard(&[]);
    harness.add_two_members();

    let stale = Err(ErrorCode::StaleMemberEpoch);
    let cases = [("a", 3, 0), ("a", 2, 0), ("a", 2, 2), ("a", 1, 0), ("a", 4, 0), ("b", 2, 2), ("", -1, 0)];
    let expected = [Ok(()), Ok(()), stale, stale, stale, stale, Err(ErrorCode::UnknownMemberId)];
    assert_eq!(cases.map(|(member, epoch, partition)| harness.commit_as(member, epoch, partition)), expected);
}

#[test]
fn offsets_and_the_group_expire_only_after_the_last_subscriber_leaves() {
    let mut harness =
        shard(&[("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "1000")]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.commit_as("a", 2, 0).unwrap();

    for _ in 0..3 {
        harness.advance(30_000);
        harness.send(heartbeat("a", 2)).unwrap();
    }
    assert_eq!(harness.offset(0), Some(1));

    harness.send(heartbeat("a", -1)).unwrap();
    harness.advance(1_000);
    harness.replicate_all();
    assert_eq!((harness.offset(0), harness.failover().machine().groups_of::<Consumer>().count()), (None, 0));
}

#[test]
fn a_large_group_is_assigned_in_the_background_even_while_it_grows() {
    let mut harness = shard(&[]);
    harness.set_topics(&[("t", 6_000)]);
    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (1, Some(vec![])));

    harness.send(join_heartbeat("b")).unwrap();
    assert_eq!(
        (harness.run_background_work(), harness.group().target_epoch(), harness.group().epoch()),
        (1, 2, 3)
    );
    assert_eq!(assignment_of(harness.send(heartbeat("a", 1))).1.map(|all| all.len()), Some(6_000));
    assert_eq!(
        (harness.run_background_work(), harness.group().target_assignment(&"b".into()).len()),
        (1, 3_000)
    );
}

#[test]
fn background_work_is_retried_after_a_timeout() {
    let mut harness = shard(&[]);
    harness.set_topics(&[("t", 6_000)]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.commands.clear();

    harness.advance(10_000);
    harness.send(heartbeat("a", 1)).unwrap();
    assert_eq!((harness.run_background_work(), harness.group().target_epoch()), (1, 2));
}

#[test]
fn partitions_are_reassigned_when_their_owner_switches_to_a_regex_without_matches() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(join_with_regex("b", "t")).unwrap();
    harness.run_background_work();
    harness.send(heartbeat("a", 2)).unwrap();
    harness.send(heartbeat_owning("a", 2, &[0, 1])).unwrap();
    assert_eq!(assignment_of(harness.send(heartbeat("b", 2))), (3, Some(vec![2, 3])));

    let resubscribe = ConsumerHeartbeat { regex: Some("nothing".into()), ..heartbeat_owning("b", 3, &[]) };
    assert_eq!(assignment_of(harness.send(resubscribe)), (3, Some(vec![])));
    assert_eq!(harness.run_background_work(), 1);
    assert_eq!(assignment_of(harness.send(heartbeat("a", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_first_regex_without_matches_does_not_trigger_a_rebalance() {
    let mut harness = shard(&[]);
    let (epoch, _) = assignment_of(harness.send(join_with_regex("a", "nothing")));
    assert_eq!(harness.run_background_work(), 1);
    assert_eq!(assignment_of(harness.send(heartbeat("a", epoch))), (epoch, None));

    harness.set_topics(&[("nothing", 1)]);
    harness.advance(10_000);
    harness.send(heartbeat("a", epoch)).unwrap();
    assert_eq!(harness.run_background_work(), 1);
    assert_eq!(assignment_of(harness.send(heartbeat("a", epoch))), (epoch + 1, Some(vec![0])));
}

#[test]
fn a_regex_is_resolved_again_after_a_failed_append() {
    let mut harness = shard(&[]);
    harness.send(join_with_regex("a", "[tu]")).unwrap();
    harness.run_background_work();
    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))).0, 3);

    harness.set_topics(&[("t", 4), ("u", 1)]);
    harness.advance(10_000);
    harness.send(heartbeat("a", 3)).unwrap();
    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!((harness.run_background_work(), harness.group().may_consume(&"u".into())), (1, false));

    harness.fail_appends(None);
    harness.advance(10_000);
    harness.send(heartbeat("a", 3)).unwrap();
    assert_eq!((harness.run_background_work(), harness.group().may_consume(&"u".into())), (1, true));
}

#[test]
fn a_static_member_keeps_its_slot_in_a_full_group_until_its_session_expires() {
    let mut harness = shard(&[("group.consumer.max.size", "1")]);
    let as_static =
        |instance: &str, request| ConsumerHeartbeat { instance_id: Some(instance.into()), ..request };
    harness.send(as_static("i", join_heartbeat("old"))).unwrap();
    assert_eq!(harness.send(as_static("i", join_heartbeat("new"))), Err(ErrorCode::UnreleasedInstanceId));

    harness.send(as_static("i", heartbeat("old", -2))).unwrap();
    assert_eq!(harness.send(as_static("j", join_heartbeat("other"))), Err(ErrorCode::GroupMaxSizeReached));

    harness.advance(30_000);
    assert_eq!(
        assignment_of(harness.send(as_static("i", join_heartbeat("new")))),
        (2, Some(vec![0, 1, 2, 3]))
    );

    harness.advance(30_000);
    harness.send(as_static("i", heartbeat("new", -2))).unwrap();
    harness.advance(14_999);
    assert_eq!(harness.member_ids(), ["new"]);

    harness.advance(1);
    assert_eq!(
        assignment_of(harness.send(as_static("j", join_heartbeat("other")))),
        (4, Some(vec![0, 1, 2, 3]))
    );
}

#[test]
fn a_new_coordinator_fences_a_member_that_does_not_revoke() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(join_heartbeat("b")).unwrap();
    harness.send(heartbeat("a", 2)).unwrap();
    harness.advance(15_000);

    let mut next = harness.failover();
    next.advance(19_999);
    assert_eq!(assignment_of(next.send(heartbeat("b", 3))), (3, None));
    assert_eq!(next.member_ids(), ["a", "b"]);

    next.advance(1);
    assert_eq!(assignment_of(next.send(heartbeat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_regained_partition_gets_a_new_assignment_epoch() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(join_heartbeat("b")).unwrap();
    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))), (2, Some(vec![0, 1])));

    harness.send(heartbeat("b", -1)).unwrap();
    assert_eq!(assignment_of(harness.send(heartbeat_owning("a", 2, &[0, 1]))), (4, Some(vec![0, 1, 2, 3])));
    assert_eq!(
        [harness.commit_as("a", 2, 0), harness.commit_as("a", 2, 2), harness.commit_as("a", 4, 2)],
        [Ok(()), Err(ErrorCode::StaleMemberEpoch), Ok(())]
    );
}
