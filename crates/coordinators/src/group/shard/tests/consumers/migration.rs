//! Tests of groups with members of both protocols, and of upgrades and downgrades.

use ottla_wire::messages::consumer_protocol_assignment::TopicPartition;
use ottla_wire::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_subscription,
};
use ottla_wire::records::{decode_value, encode_value};

use super::*;

pub(super) const CLASSIC: &str = "classic";

pub(super) fn classic_join(member_id: &str) -> JoinRequest {
    let subscription = ConsumerProtocolSubscription { topics: vec!["t".into()], ..Default::default() };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    JoinRequest { member_id: member_id.into(), protocols, ..join(CLASSIC, None) }
}

impl ShardHarness {
    /// Creates a stable classic group at generation 1, whose only member owns all partitions of `t`.
    pub(super) fn create_classic_group(&mut self, user_data: &'static [u8]) {
        self.send_join(classic_join(""));
        self.advance(1);
        self.assign_everything(user_data);
    }

    /// The classic member completes generation 1 with all partitions of `t`.
    fn assign_everything(&mut self, user_data: &'static [u8]) {
        let assigned_partitions = vec![TopicPartition { topic: "t".into(), partitions: vec![0, 1, 2, 3] }];
        let assignment =
            ConsumerProtocolAssignment { assigned_partitions, user_data: Some(user_data.into()) };
        let assignments = [(CLASSIC.into(), encode_value(&assignment, 3).unwrap())].into();
        let sync = SyncRequest { assignments, ..sync(&CLASSIC.into(), 1) };
        self.submit(|shard, context, reply| shard.sync(&"g".into(), sync, reply, context));
        self.replicate_all();
    }

    /// The classic member completes a rebalance with an empty assignment.
    fn sync_empty_assignment(&mut self, generation: i32) {
        let sync = SyncRequest { assignments: [].into(), ..sync(&CLASSIC.into(), generation) };
        self.submit(|shard, context, reply| shard.sync(&"g".into(), sync, reply, context));
        self.replicate_all();
    }

    /// Rejoins and syncs the classic member without any owned partitions. Returns its generation and
    /// assignment.
    pub(super) fn rejoin_classic(&mut self) -> Result<(i32, Vec<i32>), ErrorCode> {
        let mut join_response = self.send_join(classic_join(CLASSIC));
        self.replicate_all();
        let generation = join_response.response().unwrap()?.map_err(|rejection| rejection.error)?.generation;

        let mut sync_response = self.send_sync(&CLASSIC.into(), generation);
        self.replicate_all();
        let assignment: ConsumerProtocolAssignment =
            decode_value(sync_response.response().unwrap()?.assignment).unwrap();
        Ok((
            generation,
            assignment.assigned_partitions.into_iter().flat_map(|topic| topic.partitions).collect(),
        ))
    }
}

#[test]
fn a_classic_member_keeps_its_partitions_until_it_rejoins() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");

    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (2, Some(vec![])));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(
        (harness.commit_as(CLASSIC, 1, 0), assignment_of(harness.send(heartbeat("a", 2)))),
        (Ok(()), (2, None))
    );

    assert_eq!(harness.rejoin_classic(), Ok((2, vec![2, 3])));
    assert_eq!(assignment_of(harness.send(heartbeat("a", 2))), (2, Some(vec![0, 1])));
    assert_eq!((harness.heartbeat(&CLASSIC.into(), 2), harness.offset(0)), (Ok(()), Some(1)));
}

#[test]
fn a_downgraded_group_rebalances_even_after_a_failover() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send(join_heartbeat("a")).unwrap();
    harness.rejoin_classic().unwrap();

    harness.send(heartbeat("a", -1)).unwrap();
    assert_eq!(harness.tombstones(), [2, 8, 8, 7, 7, 6, 5, 5, 4, 3]);
    for mut harness in [harness.failover(), harness] {
        assert_eq!(
            (harness.states(), harness.machine().groups_of::<Consumer>().count()),
            (vec![ClassicGroupState::PreparingRebalance], 0)
        );
        assert_eq!(harness.commit_as(CLASSIC, 2, 2), Ok(()));
    }
}

#[test]
fn a_classic_member_one_epoch_behind_keeps_its_partitions_after_a_downgrade() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(heartbeat("a", -1)).unwrap();

    for mut harness in [harness.failover(), harness] {
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));
        assert_eq!(harness.commit_as(CLASSIC, 1, 0), Ok(()));
        harness.send_join(classic_join(CLASSIC));
        harness.replicate_all();
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::IllegalGeneration));
    }
}

#[test]
fn a_failed_append_rolls_back_an_upgrade_or_downgrade() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.send(join_heartbeat("a")).unwrap_err();
    assert_eq!(
        (harness.states(), harness.machine().groups_of::<Consumer>().count()),
        (vec![ClassicGroupState::Stable], 0)
    );

    harness.fail_appends(None);
    harness.send(join_heartbeat("a")).unwrap();
    let before = harness.group().entries();
    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.send(heartbeat("a", -1)).unwrap_err();
    assert_eq!((harness.states(), harness.group().entries()), (vec![], before));
}

#[test]
fn an_upgrade_waits_until_the_coordinator_knows_every_assigned_topic() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.set_topics(&[]);
    assert_eq!(harness.send(join_heartbeat("a")), Err(ErrorCode::CoordinatorLoadInProgress));

    harness.set_topics(&[("t", 4)]);
    assert_eq!(
        assignment_of(harness.send(join_heartbeat("a"))),
        (2, Some(vec![])),
        "the classic member still reads all of t"
    );
}

#[test]
fn a_deleted_topic_delays_an_upgrade_by_one_rebalance() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.set_topics(&[]);
    assert_eq!(harness.send(join_heartbeat("a")), Err(ErrorCode::CoordinatorLoadInProgress));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 1), Err(ErrorCode::RebalanceInProgress));

    harness.send_join(classic_join(CLASSIC));
    harness.sync_empty_assignment(2);
    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (3, Some(vec![])));
}

#[test]
fn an_upgrade_waits_for_a_cooperative_member_to_revoke_its_partitions() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");

    let owned =
        consumer_protocol_subscription::TopicPartition { topic: "t".into(), partitions: vec![0, 1, 2, 3] };
    let subscription = ConsumerProtocolSubscription {
        topics: vec!["t".into()],
        owned_partitions: vec![owned],
        ..Default::default()
    };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    harness.send_join(JoinRequest { protocols, ..classic_join(CLASSIC) });
    // The new assignment is empty, and the member has not acted on it yet.
    harness.sync_empty_assignment(2);

    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (3, Some(vec![])));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.rejoin_classic().unwrap().1.len(), 2);
    assert_eq!(assignment_of(harness.send(heartbeat("a", 3))).1.unwrap().len(), 2);
}

#[test]
fn custom_assignor_user_data_prevents_an_upgrade() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"tasks");
    assert_eq!(
        (harness.send(join_heartbeat("a")), harness.states()),
        (Err(ErrorCode::GroupIdNotFound), vec![ClassicGroupState::Stable])
    );
}

#[test]
fn user_data_that_librdkafka_echoes_does_not_prevent_an_upgrade_during_a_rebalance() {
    let join_with = |member_id, user_data: &'static [u8]| {
        let user_data = Some(user_data.into());
        let subscription =
            ConsumerProtocolSubscription { topics: vec!["t".into()], user_data, ..Default::default() };
        let metadata = encode_value(&subscription, 3).unwrap();
        JoinRequest {
            protocols: vec![Protocol { name: "cooperative-sticky".into(), metadata }],
            ..classic_join(member_id)
        }
    };
    let mut harness = shard(&[]);
    harness.send_join(join_with("", b"first"));
    harness.advance(1);
    harness.assign_everything(b"first");

    harness.send_join(join_with(CLASSIC, b"second"));
    harness.send_join(join_with(CLASSIC, b"third"));
    assert_eq!(assignment_of(harness.send(join_heartbeat("a"))), (4, Some(vec![])));
}

#[test]
fn a_classic_member_that_does_not_rejoin_is_fenced() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send(join_heartbeat("a")).unwrap();

    for _ in 0..2 {
        harness.heartbeat(&CLASSIC.into(), 1).unwrap_err();
        harness.send(heartbeat("a", 2)).unwrap();
        harness.advance(30_000);
    }
    assert_eq!(harness.member_ids(), ["a"]);
}

#[test]
fn an_empty_group_can_change_type_and_keeps_its_offsets() {
    let mut harness = shard(&[("group.consumer.migration.policy", "disabled")]);
    harness.commit_as("", -1, 0).unwrap();
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(heartbeat("a", -1)).unwrap();
    harness.create_classic_group(b"");

    let mut next = harness.failover();
    assert_eq!((next.states(), next.offset(0)), (vec![ClassicGroupState::Stable], Some(1)));
}

/// The first join of the classic member `s`, with the instance ID `i`.
fn static_classic_join() -> JoinRequest {
    JoinRequest { fresh_member_id: "s".into(), instance_id: Some("i".into()), ..classic_join("") }
}

#[test]
fn a_rebalance_interrupted_by_an_upgrade_is_completed_afterward() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send_join(static_classic_join());
    harness.leave(&CLASSIC.into());
    harness.replicate_all();
    assert_eq!(harness.states(), [ClassicGroupState::CompletingRebalance]);

    let replacement =
        ConsumerHeartbeat { instance_id: Some("i".into()), assignor: None, ..join_heartbeat("a") };
    assert_eq!(assignment_of(harness.send(replacement)), (3, Some(vec![0, 1, 2, 3])));
}

#[test]
fn an_upgrade_rejects_pending_joins() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    let mut waiting = harness.send_join(JoinRequest { fresh_member_id: "k".into(), ..classic_join("") });
    assert!(waiting.response().is_none());

    harness.send(join_heartbeat("a")).unwrap();
    let response = waiting.response().unwrap().unwrap().map(drop).map_err(|rejection| rejection.error);
    assert_eq!(response, Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.member_ids(), ["a", CLASSIC, "k"]);
}

#[test]
fn a_group_is_downgraded_when_its_last_consumer_protocol_member_expires_or_is_removed() {
    for is_removed in [false, true] {
        let mut harness = shard(&[]);
        harness.create_classic_group(b"");
        harness.send(join_heartbeat("a")).unwrap();
        harness.rejoin_classic().unwrap();

        if is_removed {
            assert_eq!(harness.leave(&"a".into()), [ErrorCode::None]);
        } else {
            harness.advance(45_000);
        }
        harness.replicate_all();

        assert_eq!(harness.states(), [ClassicGroupState::PreparingRebalance], "{is_removed}");
        assert_eq!(harness.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    }
}

#[test]
fn a_classic_member_uses_its_own_session_and_rebalance_timeouts() {
    for (session_timeout_ms, rebalance_timeout_ms) in [(10_000, 60_000), (60_000, 10_000)] {
        let mut harness = shard(&[]);
        harness.send(join_heartbeat("a")).unwrap();
        harness.send_join(JoinRequest { session_timeout_ms, rebalance_timeout_ms, ..classic_join(CLASSIC) });
        harness.replicate_all();

        harness.advance(9_999);
        assert_eq!(harness.member_ids(), ["a", CLASSIC]);
        harness.advance(1);
        assert_eq!(harness.member_ids(), ["a"]);
    }
}

#[test]
fn a_downgrade_by_a_static_member_skips_the_rebalance_only_if_the_group_is_stable() {
    for (is_stable, state) in
        [(true, ClassicGroupState::Stable), (false, ClassicGroupState::PreparingRebalance)]
    {
        let mut harness = shard(&[]);
        harness.send(ConsumerHeartbeat { instance_id: Some("i".into()), ..join_heartbeat("a") }).unwrap();
        assert_eq!(harness.rejoin_classic(), Ok((3, vec![])));
        if is_stable {
            harness.send(heartbeat_owning("a", 2, &[0, 1])).unwrap();
            assert_eq!(harness.rejoin_classic(), Ok((3, vec![2, 3])));
        }

        harness.send_join(static_classic_join());
        harness.replicate_all();
        assert_eq!((harness.states(), harness.failover().states()), (vec![state], vec![state]));
    }
}

#[test]
fn the_member_that_triggers_a_downgrade_receives_the_groups_selected_protocol() {
    let mut harness = shard(&[]);
    harness.send(ConsumerHeartbeat { instance_id: Some("i".into()), ..join_heartbeat("a") }).unwrap();
    harness.rejoin_classic().unwrap();

    let mut request = static_classic_join();
    request.protocols.insert(0, Protocol { name: "its own".into(), ..request.protocols[0].clone() });
    let mut joined = harness.send_join(request);
    harness.replicate_all();
    assert_eq!(joined.response().unwrap().unwrap().unwrap().protocol_name.as_deref(), Some("range"));
}

#[test]
fn classic_heartbeats_notice_new_partitions() {
    let mut harness = shard(&[("group.consumer.migration.policy", "upgrade")]);
    harness.create_classic_group(b"");
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(heartbeat("a", -1)).unwrap();
    assert_eq!(harness.rejoin_classic(), Ok((3, vec![0, 1, 2, 3])));
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 3), Ok(()));

    harness.set_topics(&[("t", 5)]);
    assert_eq!(harness.heartbeat(&CLASSIC.into(), 3), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.rejoin_classic(), Ok((4, vec![0, 1, 2, 3, 4])));
}

#[test]
fn an_upgrade_before_the_first_generation_gives_no_member_epoch_0() {
    let mut harness = shard(&[("group.initial.rebalance.delay.ms", "3000")]);
    harness.set_topics(&[("t", 6_000)]);
    harness.send_join(static_classic_join());

    let replacement = as_static(ConsumerHeartbeat { assignor: None, ..join_heartbeat("a") });
    assert_eq!(assignment_of(harness.send(replacement)), (1, Some(vec![])));
    assert_eq!(harness.run_background_work(), 1);
    assert_eq!(assignment_of(harness.send(as_static(heartbeat("a", 1)))).1.unwrap().len(), 6_000);
}

/// The join of a member that prefers the protocol `sticky` to `range`.
fn preferring_sticky(mut request: JoinRequest) -> JoinRequest {
    request.protocols.insert(0, Protocol { name: "sticky".into(), ..request.protocols[0].clone() });
    request
}

impl ShardHarness {
    /// Joins, and returns the SyncGroup request that follows from the response.
    fn join_for_sync(&mut self, request: JoinRequest) -> SyncRequest {
        let mut pending = self.send_join(request);
        self.replicate_all();
        let joined = pending.response().unwrap().unwrap().unwrap();
        SyncRequest { protocol_name: joined.protocol_name, ..sync(&joined.member_id, joined.generation) }
    }

    fn sync_outcome(&mut self, request: SyncRequest) -> Result<(), ErrorCode> {
        let mut pending =
            self.submit(|shard, context, reply| shard.sync(&"g".into(), request, reply, context));
        self.replicate_all();
        pending.response().unwrap().map(drop)
    }
}

#[test]
fn a_sync_after_an_upgrade_is_checked_against_the_selected_protocol() {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send_join(static_classic_join());
    let sync = harness.join_for_sync(preferring_sticky(classic_join(CLASSIC)));
    assert_eq!(sync.protocol_name.as_deref(), Some("range"));

    harness.send(join_heartbeat("a")).unwrap();
    for mut harness in [harness.failover(), harness] {
        assert_eq!(harness.sync_outcome(sync.clone()), Err(ErrorCode::RebalanceInProgress));
        let unselected = SyncRequest { protocol_name: Some("sticky".into()), ..sync.clone() };
        assert_eq!(harness.sync_outcome(unselected), Err(ErrorCode::InconsistentGroupProtocol));
    }
}

#[test]
fn a_sync_after_a_downgrade_to_another_protocol_makes_the_member_rejoin() {
    for is_replaced in [false, true] {
        let mut harness = shard(&[]);
        harness.send(as_static(join_heartbeat("a"))).unwrap();
        harness.send_join(preferring_sticky(classic_join(CLASSIC)));
        harness.send(as_static(heartbeat_owning("a", 2, &[]))).unwrap();
        let sync = harness.join_for_sync(preferring_sticky(classic_join(CLASSIC)));
        assert_eq!(
            (sync.protocol_name.as_deref(), harness.group().state()),
            (Some("sticky"), GroupState::Stable)
        );

        // The member `s` does not support `sticky`.
        if is_replaced {
            harness.send_join(static_classic_join());
        } else {
            harness.send_join(JoinRequest { instance_id: None, ..static_classic_join() });
            harness.send(as_static(heartbeat("a", -1))).unwrap();
        }
        assert_eq!(harness.sync_outcome(sync), Err(ErrorCode::RebalanceInProgress), "{is_replaced}");
    }
}
