//! Tests of groups with members of both protocols, and of upgrades and downgrades.

use ottla_wire::messages::consumer_protocol_assignment::TopicPartition;
use ottla_wire::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_subscription,
};
use ottla_wire::records::{decode_value, encode_value};

use super::*;

pub(super) const CLASSIC: &str = "classic";

fn classic_join(member_id: &str) -> Join {
    let subscription = ConsumerProtocolSubscription { topics: vec!["t".into()], ..Default::default() };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    Join { member_id: member_id.into(), protocols, ..join(CLASSIC, None) }
}

impl World {
    /// Creates a stable classic group at generation 1, whose only member owns all partitions of `t`.
    pub(super) fn has_classic_member(&mut self, user_data: &'static [u8]) {
        self.joins(classic_join(""));
        self.pass(1);

        let assigned_partitions = vec![TopicPartition { topic: "t".into(), partitions: vec![0, 1, 2, 3] }];
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions, user_data: Some(user_data.into()) };
        let assignments = [(CLASSIC.into(), encode_value(&assignment, 3).unwrap())].into();
        let sync = Sync { assignments, ..sync(&CLASSIC.into(), 1) };
        self.ask(|shard, turn, reply| shard.sync(&"g".into(), sync, reply, turn));
        self.settle();
    }

    /// The classic member completes a rebalance with an empty assignment.
    fn assigns_nothing(&mut self, generation: i32) {
        let sync = Sync { assignments: [].into(), ..sync(&CLASSIC.into(), generation) };
        self.ask(|shard, turn, reply| shard.sync(&"g".into(), sync, reply, turn));
        self.settle();
    }

    /// Rejoins and syncs the classic member without any owned partitions. Returns its generation and
    /// assignment.
    pub(super) fn classic_rejoins(&mut self) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut joining = self.joins(classic_join(CLASSIC));
        self.settle();
        let generation = joining.answer().unwrap()?.map_err(|refused| refused.error)?.generation;

        let mut syncing = self.syncs(&CLASSIC.into(), generation);
        self.settle();
        let assignment: ConsumerProtocolAssignment =
            decode_value(syncing.answer().unwrap()?.assignment).unwrap();
        Ok((generation, assignment.assigned_partitions.into_iter().flat_map(|it| it.partitions).collect()))
    }
}

#[test]
fn a_classic_member_keeps_its_partitions_until_it_joins_again() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");

    assert_eq!(told(world.beats(joining("a"))), (2, Some(vec![])));
    assert_eq!(world.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
    assert_eq!((world.commits_for(CLASSIC, 1, 0), told(world.beats(beat("a", 2)))), (Ok(()), (2, None)));

    assert_eq!(world.classic_rejoins(), Ok((2, vec![2, 3])));
    assert_eq!(told(world.beats(beat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!((world.heartbeat(&CLASSIC.into(), 2), world.offset(0)), (Ok(()), Some(1)));
}

#[test]
fn a_group_that_has_become_classic_rebalances_under_any_coordinator() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.beats(joining("a")).unwrap();
    world.classic_rejoins().unwrap();

    world.beats(beat("a", -1)).unwrap();
    assert_eq!(world.tombstones(), [2, 8, 8, 7, 7, 6, 5, 5, 4, 3]);
    for mut world in [world.successor(), world] {
        assert_eq!(
            (world.states(), world.machine().groups_of::<Consumer>().count()),
            (vec![ClassicGroupState::PreparingRebalance], 0)
        );
        assert_eq!(world.commits_for(CLASSIC, 2, 2), Ok(()));
    }
}

#[test]
fn a_classic_member_that_was_an_epoch_behind_keeps_its_partitions_in_the_classic_group() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.beats(joining("a")).unwrap();
    world.beats(beat("a", -1)).unwrap();

    for mut world in [world.successor(), world] {
        assert_eq!(world.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
        assert_eq!(world.commits_for(CLASSIC, 1, 0), Ok(()));
        world.joins(classic_join(CLASSIC));
        world.settle();
        assert_eq!(world.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::IllegalGeneration));
    }
}

#[test]
fn a_change_of_kind_that_the_log_refuses_leaves_the_group_as_it_was() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    world.beats(joining("a")).unwrap_err();
    assert_eq!(
        (world.states(), world.machine().groups_of::<Consumer>().count()),
        (vec![ClassicGroupState::Stable], 0)
    );

    world.refuse(None);
    world.beats(joining("a")).unwrap();
    let before = world.group().entries();
    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    world.beats(beat("a", -1)).unwrap_err();
    assert_eq!((world.states(), world.group().entries()), (vec![], before));
}

#[test]
fn an_upgrade_waits_until_the_coordinator_knows_every_assigned_topic() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.has_topics(&[]);
    assert_eq!(world.beats(joining("a")), Err(ErrorCode::CoordinatorLoadInProgress));

    world.has_topics(&[("t", 4)]);
    assert_eq!(told(world.beats(joining("a"))), (2, Some(vec![])), "the classic member still reads all of t");
}

#[test]
fn a_deleted_topic_delays_an_upgrade_by_one_rebalance() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.has_topics(&[]);
    assert_eq!(world.beats(joining("a")), Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(world.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));

    world.joins(classic_join(CLASSIC));
    world.assigns_nothing(2);
    assert_eq!(told(world.beats(joining("a"))), (3, Some(vec![])));
}

#[test]
fn an_upgrade_waits_for_a_cooperative_member_to_revoke_its_partitions() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");

    let owned =
        consumer_protocol_subscription::TopicPartition { topic: "t".into(), partitions: vec![0, 1, 2, 3] };
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![owned],
        ..Default::default()
    };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    world.joins(Join { protocols, ..classic_join(CLASSIC) });
    // The new assignment is empty, and the member has not acted on it yet.
    world.assigns_nothing(2);

    assert_eq!(told(world.beats(joining("a"))), (3, Some(vec![])));
    assert_eq!(world.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(world.classic_rejoins().unwrap().1.len(), 2);
    assert_eq!(told(world.beats(beat("a", 3))).1.unwrap().len(), 2);
}

#[test]
fn an_assignor_with_data_of_its_own_keeps_the_group_classic() {
    let mut world = shard(&[]);
    world.has_classic_member(b"tasks");
    assert_eq!(
        (world.beats(joining("a")), world.states()),
        (Err(ErrorCode::GroupIdNotFound), vec![ClassicGroupState::Stable])
    );
}

#[test]
fn a_classic_member_that_does_not_join_again_is_fenced() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.beats(joining("a")).unwrap();

    for _ in 0..2 {
        world.heartbeat(&CLASSIC.into(), 1).unwrap_err();
        world.beats(beat("a", 2)).unwrap();
        world.pass(30_000);
    }
    assert_eq!(world.member_ids(), ["a"]);
}

#[test]
fn an_empty_group_takes_either_kind_and_keeps_its_offsets() {
    let mut world = shard(&[("group.consumer.migration.policy", "disabled")]);
    world.commits_for("", -1, 0).unwrap();
    world.beats(joining("a")).unwrap();
    world.beats(beat("a", -1)).unwrap();
    world.has_classic_member(b"");

    let mut next = world.successor();
    assert_eq!((next.states(), next.offset(0)), (vec![ClassicGroupState::Stable], Some(1)));
}

/// The first join of the classic member `s`, with the instance id `i`.
fn static_classic_join() -> Join {
    Join { fresh_member_id: "s".into(), instance_id: Some("i".into()), ..classic_join("") }
}

#[test]
fn a_rebalance_that_an_upgrade_cuts_short_is_made_up_for() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    world.joins(static_classic_join());
    world.leave(&CLASSIC.into());
    world.settle();
    assert_eq!(world.states(), [ClassicGroupState::CompletingRebalance]);

    let successor = Heartbeat { instance_id: Some("i".into()), assignor: None, ..joining("a") };
    assert_eq!(told(world.beats(successor)), (3, Some(vec![0, 1, 2, 3])));
}

#[test]
fn a_join_that_waits_during_an_upgrade_is_sent_back() {
    let mut world = shard(&[]);
    world.has_classic_member(b"");
    let mut waiting = world.joins(Join { fresh_member_id: "k".into(), ..classic_join("") });
    assert!(waiting.answer().is_none());

    world.beats(joining("a")).unwrap();
    let answer = waiting.answer().unwrap().unwrap().map(drop).map_err(|refused| refused.error);
    assert_eq!(answer, Err(ErrorCode::RebalanceInProgress));
    assert_eq!(world.member_ids(), ["a", CLASSIC, "k"]);
}

#[test]
fn a_group_becomes_classic_when_its_last_new_member_is_silent_or_removed() {
    for is_removed in [false, true] {
        let mut world = shard(&[]);
        world.has_classic_member(b"");
        world.beats(joining("a")).unwrap();
        world.classic_rejoins().unwrap();

        if is_removed {
            assert_eq!(world.leave(&"a".into()), [ErrorCode::None]);
        } else {
            world.pass(45_000);
        }
        world.settle();

        assert_eq!(world.states(), [ClassicGroupState::PreparingRebalance], "{is_removed}");
        assert_eq!(world.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    }
}

#[test]
fn a_classic_member_has_its_own_times_for_a_heartbeat_and_for_its_sync() {
    for (session_timeout_ms, rebalance_timeout_ms) in [(10_000, 60_000), (60_000, 10_000)] {
        let mut world = shard(&[]);
        world.beats(joining("a")).unwrap();
        world.joins(Join { session_timeout_ms, rebalance_timeout_ms, ..classic_join(CLASSIC) });
        world.settle();

        world.pass(9_999);
        assert_eq!(world.member_ids(), ["a", CLASSIC]);
        world.pass(1);
        assert_eq!(world.member_ids(), ["a"]);
    }
}

#[test]
fn a_static_member_that_turns_classic_spares_the_rebalance_only_in_a_group_at_rest() {
    for (is_at_rest, state) in
        [(true, ClassicGroupState::Stable), (false, ClassicGroupState::PreparingRebalance)]
    {
        let mut world = shard(&[]);
        world.beats(Heartbeat { instance_id: Some("i".into()), ..joining("a") }).unwrap();
        assert_eq!(world.classic_rejoins(), Ok((3, vec![])));
        if is_at_rest {
            world.beats(reading("a", 2, &[0, 1])).unwrap();
            assert_eq!(world.classic_rejoins(), Ok((3, vec![2, 3])));
        }

        world.joins(static_classic_join());
        world.settle();
        assert_eq!((world.states(), world.successor().states()), (vec![state], vec![state]));
    }
}

#[test]
fn the_member_that_makes_a_group_classic_is_told_the_protocol_of_that_group() {
    let mut world = shard(&[]);
    world.beats(Heartbeat { instance_id: Some("i".into()), ..joining("a") }).unwrap();
    world.classic_rejoins().unwrap();

    let mut request = static_classic_join();
    request.protocols.insert(0, Protocol { name: "its own".into(), ..request.protocols[0].clone() });
    let mut joined = world.joins(request);
    world.settle();
    assert_eq!(joined.answer().unwrap().unwrap().unwrap().protocol_name.as_deref(), Some("range"));
}
