//! Tests of partition reassignment and member fencing in the consumer protocol.

use super::*;
use crate::group::shard::modern::AnyGroup as _;

fn by_expression(member: &str, regex: &str) -> Heartbeat {
    Heartbeat { topics: None, expression: Some(regex.into()), ..joining(member) }
}

#[test]
fn a_partition_is_reassigned_only_after_its_owner_revokes_it() {
    let mut harness = shard(&[]);
    assert_eq!(told(harness.beats(joining("a"))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(told(harness.beats(joining("b"))), (3, Some(vec![])));

    assert_eq!(told(harness.beats(beat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!(told(harness.beats(reading("a", 2, &[0, 1, 2]))), (2, None));
    assert_eq!(
        (told(harness.beats(beat("b", 3))), harness.group().state()),
        ((3, None), GroupState::Reconciling)
    );

    assert_eq!(told(harness.beats(reading("a", 2, &[0, 1]))), (3, None));
    assert_eq!(told(harness.beats(beat("b", 3))), (3, Some(vec![2, 3])));
    assert_eq!(harness.group().state(), GroupState::Stable);
}

#[test]
fn the_heartbeat_interval_is_shorter_during_a_rebalance() {
    let mut harness = shard(&[]);
    let mut interval = |request, after_ms| {
        harness.pass(after_ms);
        harness.beats(request).unwrap().interval_ms
    };

    assert_eq!(
        [interval(joining("a"), 0), interval(beat("a", 2), 9_999), interval(beat("a", 2), 1)],
        [500, 500, 5_000]
    );
    assert_eq!(interval(joining("b"), 0), 150, "the member is waiting for partitions");
}

#[test]
fn the_previous_epoch_is_accepted_only_if_all_owned_partitions_are_assigned() {
    let mut harness = shard(&[]);
    harness.has_two_members();
    assert_eq!(told(harness.beats(reading("a", 2, &[0, 1]))).0, 3);
    for fenced in [reading("a", 2, &[0, 1, 2]), beat("a", 2), reading("a", 1, &[0]), beat("a", 4)] {
        assert_eq!(harness.beats(fenced), Err(ErrorCode::FencedMemberEpoch));
    }
}

#[test]
fn a_member_that_misses_the_revocation_deadline_is_fenced_despite_heartbeats() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();
    harness.beats(joining("b")).unwrap();
    harness.beats(beat("a", 2)).unwrap();

    harness.pass(19_999);
    harness.beats(beat("a", 2)).unwrap();
    harness.pass(1);
    assert_eq!(harness.beats(beat("a", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(told(harness.beats(beat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_rejoining_static_member_keeps_its_partitions_without_a_rebalance() {
    let mut harness = shard(&[]);
    let as_static = |request| Heartbeat { instance_id: Some("i".into()), ..request };
    harness.beats(as_static(joining("old"))).unwrap();
    assert_eq!(harness.beats(as_static(joining("new"))), Err(ErrorCode::UnreleasedInstanceId));

    harness.beats(as_static(beat("old", -2))).unwrap();
    assert_eq!(told(harness.beats(as_static(joining("new")))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(harness.beats(as_static(beat("old", 2))), Err(ErrorCode::FencedInstanceId));
    assert_eq!((harness.group().epoch(), harness.member_ids()), (2, vec!["new".to_owned()]));
}

#[test]
fn only_changes_to_subscribed_topics_bump_the_epoch() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();

    harness.has_topics(&[("t", 4), ("u", 1)]);
    assert_eq!(told(harness.beats(beat("a", 2))), (2, None));

    harness.has_topics(&[("t", 5)]);
    assert_eq!(told(harness.beats(beat("a", 2))), (3, Some(vec![0, 1, 2, 3, 4])));

    harness.has_topics(&[]);
    assert_eq!(told(harness.beats(beat("a", 3))), (3, Some(vec![])));
}

#[test]
fn an_unsubscribed_topic_is_revoked_before_the_assignor_runs() {
    let mut harness = shard(&[("group.consumer.assignment.interval.ms", "1000")]);
    harness.pass(1_000);
    harness.beats(joining("a")).unwrap();

    let unsubscribed = Heartbeat { topics: Some([].into()), ..beat("a", 2) };
    assert_eq!(told(harness.beats(unsubscribed)), (2, Some(vec![])));
    assert_eq!(harness.group().state(), GroupState::Assigning);
}

#[test]
fn a_regex_matches_authorized_topics_including_new_ones() {
    let mut harness = shard(&[]);
    harness.has_topics(&[("t1", 1), ("secret1", 1), ("other", 1)]);
    let limited = |request| Heartbeat { may_describe: Some(Box::new(|topic| topic != "secret1")), ..request };

    assert_eq!(told(harness.beats(limited(by_expression("a", ".*1")))).1, Some(vec![]));
    assert_eq!(harness.works(), 1);
    let epoch = harness.group().current(&"a".into()).epoch;
    let Beat { epoch, assignment, .. } = harness.beats(limited(beat("a", epoch))).unwrap();
    assert_eq!(assignment, Some(of_t(&[0])));

    harness.has_topics(&[("t1", 1), ("secret1", 1), ("u1", 2)]);
    harness.pass(10_000);
    harness.beats(limited(beat("a", epoch))).unwrap();
    assert_eq!(harness.works(), 1);
    assert_eq!(told(harness.beats(beat("a", epoch))).1, Some(vec![0, 0, 1]));

    harness.beats(beat("a", -1)).unwrap();
    assert!(!harness.group().may_consume(&"t1".into()), "the regex is removed with its last member");
}

#[test]
fn a_stale_epoch_can_commit_for_continuously_owned_partitions() {
    let mut harness = shard(&[]);
    harness.has_two_members();

    let stale = Err(ErrorCode::StaleMemberEpoch);
    let cases = [("a", 3, 0), ("a", 2, 0), ("a", 2, 2), ("a", 1, 0), ("a", 4, 0), ("b", 2, 2), ("", -1, 0)];
    let expected = [Ok(()), Ok(()), stale, stale, stale, stale, Err(ErrorCode::UnknownMemberId)];
    assert_eq!(
        cases.map(|(member, epoch, partition)| harness.commits_for(member, epoch, partition)),
        expected
    );
}

#[test]
fn offsets_and_the_group_expire_only_after_the_last_subscriber_leaves() {
    let mut harness =
        shard(&[("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "1000")]);
    harness.beats(joining("a")).unwrap();
    harness.commits_for("a", 2, 0).unwrap();

    for _ in 0..3 {
        harness.pass(30_000);
        harness.beats(beat("a", 2)).unwrap();
    }
    assert_eq!(harness.offset(0), Some(1));

    harness.beats(beat("a", -1)).unwrap();
    harness.pass(1_000);
    harness.settle();
    assert_eq!((harness.offset(0), harness.successor().machine().groups_of::<Consumer>().count()), (None, 0));
}

#[test]
fn a_large_group_is_assigned_in_the_background_even_while_it_grows() {
    let mut harness = shard(&[]);
    harness.has_topics(&[("t", 6_000)]);
    assert_eq!(told(harness.beats(joining("a"))), (1, Some(vec![])));

    harness.beats(joining("b")).unwrap();
    assert_eq!((harness.works(), harness.group().target_epoch(), harness.group().epoch()), (1, 2, 3));
    assert_eq!(told(harness.beats(beat("a", 1))).1.map(|all| all.len()), Some(6_000));
    assert_eq!((harness.works(), harness.group().target(&"b".into()).len()), (1, 3_000));
}

#[test]
fn background_work_is_retried_after_a_timeout() {
    let mut harness = shard(&[]);
    harness.has_topics(&[("t", 6_000)]);
    harness.beats(joining("a")).unwrap();
    harness.commands.clear();

    harness.pass(10_000);
    harness.beats(beat("a", 1)).unwrap();
    assert_eq!((harness.works(), harness.group().target_epoch()), (1, 2));
}

#[test]
fn partitions_are_reassigned_when_their_owner_switches_to_a_regex_without_matches() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();
    harness.beats(by_expression("b", "t")).unwrap();
    harness.works();
    harness.beats(beat("a", 2)).unwrap();
    harness.beats(reading("a", 2, &[0, 1])).unwrap();
    assert_eq!(told(harness.beats(beat("b", 2))), (3, Some(vec![2, 3])));

    let resubscribe = Heartbeat { expression: Some("nothing".into()), ..reading("b", 3, &[]) };
    assert_eq!(told(harness.beats(resubscribe)), (3, Some(vec![])));
    assert_eq!(harness.works(), 1);
    assert_eq!(told(harness.beats(beat("a", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_first_regex_without_matches_does_not_trigger_a_rebalance() {
    let mut harness = shard(&[]);
    let (epoch, _) = told(harness.beats(by_expression("a", "nothing")));
    assert_eq!(harness.works(), 1);
    assert_eq!(told(harness.beats(beat("a", epoch))), (epoch, None));

    harness.has_topics(&[("nothing", 1)]);
    harness.pass(10_000);
    harness.beats(beat("a", epoch)).unwrap();
    assert_eq!(harness.works(), 1);
    assert_eq!(told(harness.beats(beat("a", epoch))), (epoch + 1, Some(vec![0])));
}

#[test]
fn a_regex_is_resolved_again_after_a_failed_append() {
    let mut harness = shard(&[]);
    harness.beats(by_expression("a", "[tu]")).unwrap();
    harness.works();
    assert_eq!(told(harness.beats(beat("a", 2))).0, 3);

    harness.has_topics(&[("t", 4), ("u", 1)]);
    harness.pass(10_000);
    harness.beats(beat("a", 3)).unwrap();
    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!((harness.works(), harness.group().may_consume(&"u".into())), (1, false));

    harness.refuse(None);
    harness.pass(10_000);
    harness.beats(beat("a", 3)).unwrap();
    assert_eq!((harness.works(), harness.group().may_consume(&"u".into())), (1, true));
}

#[test]
fn a_static_member_keeps_its_slot_in_a_full_group_until_its_session_expires() {
    let mut harness = shard(&[("group.consumer.max.size", "1")]);
    let as_static = |instance: &str, request| Heartbeat { instance_id: Some(instance.into()), ..request };
    harness.beats(as_static("i", joining("old"))).unwrap();
    assert_eq!(harness.beats(as_static("i", joining("new"))), Err(ErrorCode::UnreleasedInstanceId));

    harness.beats(as_static("i", beat("old", -2))).unwrap();
    assert_eq!(harness.beats(as_static("j", joining("other"))), Err(ErrorCode::GroupMaxSizeReached));

    harness.pass(30_000);
    assert_eq!(told(harness.beats(as_static("i", joining("new")))), (2, Some(vec![0, 1, 2, 3])));

    harness.pass(30_000);
    harness.beats(as_static("i", beat("new", -2))).unwrap();
    harness.pass(14_999);
    assert_eq!(harness.member_ids(), ["new"]);

    harness.pass(1);
    assert_eq!(told(harness.beats(as_static("j", joining("other")))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_new_coordinator_fences_a_member_that_does_not_revoke() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();
    harness.beats(joining("b")).unwrap();
    harness.beats(beat("a", 2)).unwrap();
    harness.pass(15_000);

    let mut next = harness.successor();
    next.pass(19_999);
    assert_eq!(told(next.beats(beat("b", 3))), (3, None));
    assert_eq!(next.member_ids(), ["a", "b"]);

    next.pass(1);
    assert_eq!(told(next.beats(beat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_regained_partition_gets_a_new_assignment_epoch() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();
    harness.beats(joining("b")).unwrap();
    assert_eq!(told(harness.beats(beat("a", 2))), (2, Some(vec![0, 1])));

    harness.beats(beat("b", -1)).unwrap();
    assert_eq!(told(harness.beats(reading("a", 2, &[0, 1]))), (4, Some(vec![0, 1, 2, 3])));
    assert_eq!(
        [harness.commits_for("a", 2, 0), harness.commits_for("a", 2, 2), harness.commits_for("a", 4, 2)],
        [Ok(()), Err(ErrorCode::StaleMemberEpoch), Ok(())]
    );
}
