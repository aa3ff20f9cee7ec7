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
        self.ask(|shard, context, reply| shard.sync(&"g".into(), sync, reply, context));
        self.settle();
    }

    /// The classic member completes a rebalance with an empty assignment.
    fn assigns_nothing(&mut self, generation: i32) {
        let sync = Sync { assignments: [].into(), ..sync(&CLASSIC.into(), generation) };
        self.ask(|shard, context, reply| shard.sync(&"g".into(), sync, reply, context));
        self.settle();
    }

    /// Rejoins and syncs the classic member without any owned partitions. Returns its generation and
    /// assignment.
    pub(super) fn classic_rejoins(&mut self) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut join_response = self.joins(classic_join(CLASSIC));
        self.settle();
        let generation = join_response.answer().unwrap()?.map_err(|rejection| rejection.error)?.generation;

        let mut sync_response = self.syncs(&CLASSIC.into(), generation);
        self.settle();
        let assignment: ConsumerProtocolAssignment =
            decode_value(sync_response.answer().unwrap()?.assignment).unwrap();
        Ok((
            generation,
            assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect(),
        ))
    }
}

#[test]
fn a_classic_member_keeps_its_partitions_until_it_rejoins() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");

    assert_eq!(told(harness.beats(joining("a"))), (2, Some(vec![])));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
    assert_eq!((harness.commits_for(CLASSIC, 1, 0), told(harness.beats(beat("a", 2)))), (Ok(()), (2, None)));

    assert_eq!(harness.classic_rejoins(), Ok((2, vec![2, 3])));
    assert_eq!(told(harness.beats(beat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!((harness.heartbeat(&CLASSIC.into(), 2), harness.offset(0)), (Ok(()), Some(1)));
}

#[test]
fn a_downgraded_group_rebalances_even_after_a_failover() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.beats(joining("a")).unwrap();
    harness.classic_rejoins().unwrap();

    harness.beats(beat("a", -1)).unwrap();
    assert_eq!(harness.tombstones(), [2, 8, 8, 7, 7, 6, 5, 5, 4, 3]);
    for mut harness in [harness.successor(), harness] {
        assert_eq!(
            (harness.states(), harness.machine().groups_of::<Consumer>().count()),
            (vec![ClassicGroupState::PreparingRebalance], 0)
        );
        assert_eq!(harness.commits_for(CLASSIC, 2, 2), Ok(()));
    }
}

#[test]
fn a_classic_member_one_epoch_behind_keeps_its_partitions_after_a_downgrade() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.beats(joining("a")).unwrap();
    harness.beats(beat("a", -1)).unwrap();

    for mut harness in [harness.successor(), harness] {
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
        assert_eq!(harness.commits_for(CLASSIC, 1, 0), Ok(()));
        harness.joins(classic_join(CLASSIC));
        harness.settle();
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::IllegalGeneration));
    }
}

#[test]
fn a_failed_append_rolls_back_an_upgrade_or_downgrade() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.beats(joining("a")).unwrap_err();
    assert_eq!(
        (harness.states(), harness.machine().groups_of::<Consumer>().count()),
        (vec![ClassicGroupState::Stable], 0)
    );

    harness.refuse(None);
    harness.beats(joining("a")).unwrap();
    let before = harness.group().entries();
    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.beats(beat("a", -1)).unwrap_err();
    assert_eq!((harness.states(), harness.group().entries()), (vec![], before));
}

#[test]
fn an_upgrade_waits_until_the_coordinator_knows_every_assigned_topic() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.has_topics(&[]);
    assert_eq!(harness.beats(joining("a")), Err(ErrorCode::CoordinatorLoadInProgress));

    harness.has_topics(&[("t", 4)]);
    assert_eq!(
        told(harness.beats(joining("a"))),
        (2, Some(vec![])),
        "the classic member still reads all of t"
    );
}

#[test]
fn a_deleted_topic_delays_an_upgrade_by_one_rebalance() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.has_topics(&[]);
    assert_eq!(harness.beats(joining("a")), Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));

    harness.joins(classic_join(CLASSIC));
    harness.assigns_nothing(2);
    assert_eq!(told(harness.beats(joining("a"))), (3, Some(vec![])));
}

#[test]
fn an_upgrade_waits_for_a_cooperative_member_to_revoke_its_partitions() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");

    let owned =
        consumer_protocol_subscription::TopicPartition { topic: "t".into(), partitions: vec![0, 1, 2, 3] };
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![owned],
        ..Default::default()
    };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    harness.joins(Join { protocols, ..classic_join(CLASSIC) });
    // The new assignment is empty, and the member has not acted on it yet.
    harness.assigns_nothing(2);

    assert_eq!(told(harness.beats(joining("a"))), (3, Some(vec![])));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.classic_rejoins().unwrap().1.len(), 2);
    assert_eq!(told(harness.beats(beat("a", 3))).1.unwrap().len(), 2);
}

#[test]
fn custom_assignor_user_data_prevents_an_upgrade() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"tasks");
    assert_eq!(
        (harness.beats(joining("a")), harness.states()),
        (Err(ErrorCode::GroupIdNotFound), vec![ClassicGroupState::Stable])
    );
}

#[test]
fn a_classic_member_that_does_not_rejoin_is_fenced() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.beats(joining("a")).unwrap();

    for _ in 0..2 {
        harness.heartbeat(&CLASSIC.into(), 1).unwrap_err();
        harness.beats(beat("a", 2)).unwrap();
        harness.pass(30_000);
    }
    assert_eq!(harness.member_ids(), ["a"]);
}

#[test]
fn an_empty_group_can_change_type_and_keeps_its_offsets() {
    let mut harness = shard(&[("group.consumer.migration.policy", "disabled")]);
    harness.commits_for("", -1, 0).unwrap();
    harness.beats(joining("a")).unwrap();
    harness.beats(beat("a", -1)).unwrap();
    harness.has_classic_member(b"");

    let mut next = harness.successor();
    assert_eq!((next.states(), next.offset(0)), (vec![ClassicGroupState::Stable], Some(1)));
}

/// The first join of the classic member `s`, with the instance ID `i`.
fn static_classic_join() -> Join {
    Join { fresh_member_id: "s".into(), instance_id: Some("i".into()), ..classic_join("") }
}

#[test]
fn a_rebalance_interrupted_by_an_upgrade_is_completed_afterward() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    harness.joins(static_classic_join());
    harness.leave(&CLASSIC.into());
    harness.settle();
    assert_eq!(harness.states(), [ClassicGroupState::CompletingRebalance]);

    let replacement = Heartbeat { instance_id: Some("i".into()), assignor: None, ..joining("a") };
    assert_eq!(told(harness.beats(replacement)), (3, Some(vec![0, 1, 2, 3])));
}

#[test]
fn an_upgrade_rejects_pending_joins() {
    let mut harness = shard(&[]);
    harness.has_classic_member(b"");
    let mut waiting = harness.joins(Join { fresh_member_id: "k".into(), ..classic_join("") });
    assert!(waiting.answer().is_none());

    harness.beats(joining("a")).unwrap();
    let response = waiting.answer().unwrap().unwrap().map(drop).map_err(|rejection| rejection.error);
    assert_eq!(response, Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.member_ids(), ["a", CLASSIC, "k"]);
}

#[test]
fn a_group_is_downgraded_when_its_last_consumer_protocol_member_expires_or_is_removed() {
    for is_removed in [false, true] {
        let mut harness = shard(&[]);
        harness.has_classic_member(b"");
        harness.beats(joining("a")).unwrap();
        harness.classic_rejoins().unwrap();

        if is_removed {
            assert_eq!(harness.leave(&"a".into()), [ErrorCode::None]);
        } else {
            harness.pass(45_000);
        }
        harness.settle();

        assert_eq!(harness.states(), [ClassicGroupState::PreparingRebalance], "{is_removed}");
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    }
}

#[test]
fn a_classic_member_uses_its_own_session_and_rebalance_timeouts() {
    for (session_timeout_ms, rebalance_timeout_ms) in [(10_000, 60_000), (60_000, 10_000)] {
        let mut harness = shard(&[]);
        harness.beats(joining("a")).unwrap();
        harness.joins(Join { session_timeout_ms, rebalance_timeout_ms, ..classic_join(CLASSIC) });
        harness.settle();

        harness.pass(9_999);
        assert_eq!(harness.member_ids(), ["a", CLASSIC]);
        harness.pass(1);
        assert_eq!(harness.member_ids(), ["a"]);
    }
}

#[test]
fn a_downgrade_by_a_static_member_skips_the_rebalance_only_if_the_group_is_stable() {
    for (is_stable, state) in
        [(true, ClassicGroupState::Stable), (false, ClassicGroupState::PreparingRebalance)]
    {
        let mut harness = shard(&[]);
        harness.beats(Heartbeat { instance_id: Some("i".into()), ..joining("a") }).unwrap();
        assert_eq!(harness.classic_rejoins(), Ok((3, vec![])));
        if is_stable {
            harness.beats(reading("a", 2, &[0, 1])).unwrap();
            assert_eq!(harness.classic_rejoins(), Ok((3, vec![2, 3])));
        }

        harness.joins(static_classic_join());
        harness.settle();
        assert_eq!((harness.states(), harness.successor().states()), (vec![state], vec![state]));
    }
}

#[test]
fn the_member_that_triggers_a_downgrade_receives_the_groups_selected_protocol() {
    let mut harness = shard(&[]);
    harness.beats(Heartbeat { instance_id: Some("i".into()), ..joining("a") }).unwrap();
    harness.classic_rejoins().unwrap();

    let mut request = static_classic_join();
    request.protocols.insert(0, Protocol { name: "its own".into(), ..request.protocols[0].clone() });
    let mut joined = harness.joins(request);
    harness.settle();
    assert_eq!(joined.answer().unwrap().unwrap().unwrap().protocol_name.as_deref(), Some("range"));
}
