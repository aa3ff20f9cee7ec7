//! Tests of partition reassignment and member fencing in the consumer protocol.

use super::*;
use crate::group::shard::modern::AnyGroup as _;

fn by_expression(member: &str, expression: &str) -> Heartbeat {
    Heartbeat { topics: None, expression: Some(expression.into()), ..joining(member) }
}

#[test]
fn a_partition_changes_hands_only_after_its_holder_has_let_go() {
    let mut world = shard(&[]);
    assert_eq!(told(world.beats(joining("a"))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(told(world.beats(joining("b"))), (3, Some(vec![])));

    assert_eq!(told(world.beats(beat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!(told(world.beats(reading("a", 2, &[0, 1, 2]))), (2, None));
    assert_eq!(
        (told(world.beats(beat("b", 3))), world.group().state()),
        ((3, None), GroupState::Reconciling)
    );

    assert_eq!(told(world.beats(reading("a", 2, &[0, 1]))), (3, None));
    assert_eq!(told(world.beats(beat("b", 3))), (3, Some(vec![2, 3])));
    assert_eq!(world.group().state(), GroupState::Stable);
}

#[test]
fn heartbeats_come_sooner_while_the_group_changes() {
    let mut world = shard(&[]);
    let mut interval = |request, after_ms| {
        world.pass(after_ms);
        world.beats(request).unwrap().interval_ms
    };

    assert_eq!(
        [interval(joining("a"), 0), interval(beat("a", 2), 9_999), interval(beat("a", 2), 1)],
        [500, 500, 5_000]
    );
    assert_eq!(interval(joining("b"), 0), 150, "it waits for partitions");
}

#[test]
fn a_member_that_has_missed_an_answer_goes_on_unless_it_reads_too_much() {
    let mut world = shard(&[]);
    world.has_two_members();
    assert_eq!(told(world.beats(reading("a", 2, &[0, 1]))).0, 3);
    for fenced in [reading("a", 2, &[0, 1, 2]), beat("a", 2), reading("a", 1, &[0]), beat("a", 4)] {
        assert_eq!(world.beats(fenced), Err(ErrorCode::FencedMemberEpoch));
    }
}

#[test]
fn a_member_that_keeps_partitions_too_long_is_fenced_despite_its_heartbeats() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();
    world.beats(joining("b")).unwrap();
    world.beats(beat("a", 2)).unwrap();

    world.pass(19_999);
    world.beats(beat("a", 2)).unwrap();
    world.pass(1);
    assert_eq!(world.beats(beat("a", 2)), Err(ErrorCode::UnknownMemberId));
    assert_eq!(told(world.beats(beat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_static_member_returns_to_its_partitions_without_a_rebalance() {
    let mut world = shard(&[]);
    let named = |request| Heartbeat { instance_id: Some("i".into()), ..request };
    world.beats(named(joining("old"))).unwrap();
    assert_eq!(world.beats(named(joining("new"))), Err(ErrorCode::UnreleasedInstanceId));

    world.beats(named(beat("old", -2))).unwrap();
    assert_eq!(told(world.beats(named(joining("new")))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(world.beats(named(beat("old", 2))), Err(ErrorCode::FencedInstanceId));
    assert_eq!((world.group().epoch(), world.member_ids()), (2, vec!["new".to_owned()]));
}

#[test]
fn the_epoch_follows_the_subscribed_topics_alone() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();

    world.has_topics(&[("t", 4), ("u", 1)]);
    assert_eq!(told(world.beats(beat("a", 2))), (2, None));

    world.has_topics(&[("t", 5)]);
    assert_eq!(told(world.beats(beat("a", 2))), (3, Some(vec![0, 1, 2, 3, 4])));

    world.has_topics(&[]);
    assert_eq!(told(world.beats(beat("a", 3))), (3, Some(vec![])));
}

#[test]
fn a_topic_that_is_given_up_goes_before_the_assignor_runs() {
    let mut world = shard(&[("group.consumer.assignment.interval.ms", "1000")]);
    world.pass(1_000);
    world.beats(joining("a")).unwrap();

    let unsubscribed = Heartbeat { topics: Some([].into()), ..beat("a", 2) };
    assert_eq!(told(world.beats(unsubscribed)), (2, Some(vec![])));
    assert_eq!(world.group().state(), GroupState::Assigning);
}

#[test]
fn an_expression_finds_what_its_member_may_see_and_later_topics() {
    let mut world = shard(&[]);
    world.has_topics(&[("t1", 1), ("secret1", 1), ("other", 1)]);
    let limited = |request| Heartbeat { may_describe: Some(Box::new(|topic| topic != "secret1")), ..request };

    assert_eq!(told(world.beats(limited(by_expression("a", ".*1")))).1, Some(vec![]));
    assert_eq!(world.works(), 1);
    let epoch = world.group().current(&"a".into()).epoch;
    let Beat { epoch, assignment, .. } = world.beats(limited(beat("a", epoch))).unwrap();
    assert_eq!(assignment, Some(of_t(&[0])));

    world.has_topics(&[("t1", 1), ("secret1", 1), ("u1", 2)]);
    world.pass(10_000);
    world.beats(limited(beat("a", epoch))).unwrap();
    assert_eq!(world.works(), 1);
    assert_eq!(told(world.beats(beat("a", epoch))).1, Some(vec![0, 0, 1]));

    world.beats(beat("a", -1)).unwrap();
    assert!(!world.group().may_consume(&"t1".into()), "the expression goes with its last member");
}

#[test]
fn an_older_epoch_commits_for_what_the_member_has_held_since() {
    let mut world = shard(&[]);
    world.has_two_members();

    let stale = Err(ErrorCode::StaleMemberEpoch);
    let cases = [("a", 3, 0), ("a", 2, 0), ("a", 2, 2), ("a", 1, 0), ("a", 4, 0), ("b", 2, 2), ("", -1, 0)];
    let expected = [Ok(()), Ok(()), stale, stale, stale, stale, Err(ErrorCode::UnknownMemberId)];
    assert_eq!(cases.map(|(member, epoch, partition)| world.commits_for(member, epoch, partition)), expected);
}

#[test]
fn offsets_stay_while_subscribed_and_the_group_goes_with_the_last() {
    let mut world =
        shard(&[("offsets.retention.minutes", "1"), ("offsets.retention.check.interval.ms", "1000")]);
    world.beats(joining("a")).unwrap();
    world.commits_for("a", 2, 0).unwrap();

    for _ in 0..3 {
        world.pass(30_000);
        world.beats(beat("a", 2)).unwrap();
    }
    assert_eq!(world.offset(0), Some(1));

    world.beats(beat("a", -1)).unwrap();
    world.pass(1_000);
    world.settle();
    assert_eq!((world.offset(0), world.successor().machine().groups_of::<Consumer>().count()), (None, 0));
}

#[test]
fn a_large_group_is_assigned_beside_the_coordinator_even_while_it_grows() {
    let mut world = shard(&[]);
    world.has_topics(&[("t", 6_000)]);
    assert_eq!(told(world.beats(joining("a"))), (1, Some(vec![])));

    world.beats(joining("b")).unwrap();
    assert_eq!((world.works(), world.group().target_epoch(), world.group().epoch()), (1, 2, 3));
    assert_eq!(told(world.beats(beat("a", 1))).1.map(|all| all.len()), Some(6_000));
    assert_eq!((world.works(), world.group().target(&"b".into()).len()), (1, 3_000));
}

#[test]
fn work_that_never_comes_back_is_begun_again() {
    let mut world = shard(&[]);
    world.has_topics(&[("t", 6_000)]);
    world.beats(joining("a")).unwrap();
    world.commands.clear();

    world.pass(10_000);
    world.beats(beat("a", 1)).unwrap();
    assert_eq!((world.works(), world.group().target_epoch()), (1, 2));
}

#[test]
fn partitions_move_on_when_their_member_turns_to_an_expression_without_topics() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();
    world.beats(by_expression("b", "t")).unwrap();
    world.works();
    world.beats(beat("a", 2)).unwrap();
    world.beats(reading("a", 2, &[0, 1])).unwrap();
    assert_eq!(told(world.beats(beat("b", 2))), (3, Some(vec![2, 3])));

    let turned = Heartbeat { expression: Some("nothing".into()), ..reading("b", 3, &[]) };
    assert_eq!(told(world.beats(turned)), (3, Some(vec![])));
    assert_eq!(world.works(), 1);
    assert_eq!(told(world.beats(beat("a", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_first_expression_without_topics_starts_no_rebalance() {
    let mut world = shard(&[]);
    let (epoch, _) = told(world.beats(by_expression("a", "nothing")));
    assert_eq!(world.works(), 1);
    assert_eq!(told(world.beats(beat("a", epoch))), (epoch, None));

    world.has_topics(&[("nothing", 1)]);
    world.pass(10_000);
    world.beats(beat("a", epoch)).unwrap();
    assert_eq!(world.works(), 1);
    assert_eq!(told(world.beats(beat("a", epoch))), (epoch + 1, Some(vec![0])));
}

#[test]
fn an_expression_is_matched_again_if_the_log_has_refused_its_topics() {
    let mut world = shard(&[]);
    world.beats(by_expression("a", "[tu]")).unwrap();
    world.works();
    assert_eq!(told(world.beats(beat("a", 2))).0, 3);

    world.has_topics(&[("t", 4), ("u", 1)]);
    world.pass(10_000);
    world.beats(beat("a", 3)).unwrap();
    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    assert_eq!((world.works(), world.group().may_consume(&"u".into())), (1, false));

    world.refuse(None);
    world.pass(10_000);
    world.beats(beat("a", 3)).unwrap();
    assert_eq!((world.works(), world.group().may_consume(&"u".into())), (1, true));
}

#[test]
fn a_static_member_keeps_its_place_in_a_full_group_until_its_session_ends() {
    let mut world = shard(&[("group.consumer.max.size", "1")]);
    let named = |instance: &str, request| Heartbeat { instance_id: Some(instance.into()), ..request };
    world.beats(named("i", joining("old"))).unwrap();
    assert_eq!(world.beats(named("i", joining("new"))), Err(ErrorCode::UnreleasedInstanceId));

    world.beats(named("i", beat("old", -2))).unwrap();
    assert_eq!(world.beats(named("j", joining("other"))), Err(ErrorCode::GroupMaxSizeReached));

    world.pass(30_000);
    assert_eq!(told(world.beats(named("i", joining("new")))), (2, Some(vec![0, 1, 2, 3])));

    world.pass(30_000);
    world.beats(named("i", beat("new", -2))).unwrap();
    world.pass(14_999);
    assert_eq!(world.member_ids(), ["new"]);

    world.pass(1);
    assert_eq!(told(world.beats(named("j", joining("other")))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_new_coordinator_fences_a_member_that_does_not_let_go() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();
    world.beats(joining("b")).unwrap();
    world.beats(beat("a", 2)).unwrap();
    world.pass(15_000);

    let mut next = world.successor();
    next.pass(19_999);
    assert_eq!(told(next.beats(beat("b", 3))), (3, None));
    assert_eq!(next.member_ids(), ["a", "b"]);

    next.pass(1);
    assert_eq!(told(next.beats(beat("b", 3))), (4, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_partition_that_comes_back_counts_from_its_return() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();
    world.beats(joining("b")).unwrap();
    assert_eq!(told(world.beats(beat("a", 2))), (2, Some(vec![0, 1])));

    world.beats(beat("b", -1)).unwrap();
    assert_eq!(told(world.beats(reading("a", 2, &[0, 1]))), (4, Some(vec![0, 1, 2, 3])));
    assert_eq!(
        [world.commits_for("a", 2, 0), world.commits_for("a", 2, 2), world.commits_for("a", 4, 2)],
        [Ok(()), Err(ErrorCode::StaleMemberEpoch), Ok(())]
    );
}
