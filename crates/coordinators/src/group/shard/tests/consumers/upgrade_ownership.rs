//! Tests that each partition has exactly one owner after an upgrade.
//!
//! The static member `absent` restarts with the consumer protocol and the same subscription, which causes no
//! rebalance by itself. The dynamic member `classic` is the leader, and keeps running.

use ottla_wire::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, consumer_protocol_assignment,
    consumer_protocol_subscription,
};
use ottla_wire::records::encode_value;

use super::migration::{CLASSIC, classic_join};
use super::*;

const ABSENT: &str = "absent";

/// The join of a cooperative member that has owned these partitions of `topic` since a generation.
fn join_reporting(member: &str, topic: &str, partitions: &[i32], generation_id: i32) -> JoinRequest {
    let owned = consumer_protocol_subscription::TopicPartition {
        topic: topic.into(),
        partitions: partitions.to_vec(),
    };
    let subscription = ConsumerProtocolSubscription {
        topics: vec![topic.into()],
        owned_partitions: vec![owned],
        generation_id,
        ..Default::default()
    };
    let protocols =
        vec![Protocol { name: "range".into(), metadata: encode_value(&subscription, 3).unwrap() }];
    JoinRequest { protocols, rebalance_timeout_ms: 10_000, ..classic_join(member) }
}

/// Creates a stable group at generation 2 with these assignments. `absent` joins with `first_join`.
fn group_with(first_join: JoinRequest, absent: &[i32], classic: &[i32]) -> ShardHarness {
    let mut harness = shard(&[]);
    harness.create_classic_group(b"");
    harness.send_join(JoinRequest {
        fresh_member_id: ABSENT.into(),
        instance_id: Some("i".into()),
        ..first_join
    });
    harness.send_join(join_reporting(CLASSIC, "t", &[], 1));
    harness.assign(2, absent, classic);
    harness
}

fn group_assigned(absent: &[i32], classic: &[i32]) -> ShardHarness {
    group_with(join_reporting("", "t", &[], -1), absent, classic)
}

impl ShardHarness {
    /// The leader assigns these partitions of `t`.
    fn assign(&mut self, generation: i32, absent: &[i32], classic: &[i32]) {
        let encode = |partitions: &[i32]| {
            let topic = consumer_protocol_assignment::TopicPartition {
                topic: "t".into(),
                partitions: partitions.to_vec(),
            };
            encode_value(&ConsumerProtocolAssignment { assigned_partitions: vec![topic], user_data: None }, 3)
                .unwrap()
        };
        let assignments = [(ABSENT.into(), encode(absent)), (CLASSIC.into(), encode(classic))].into();
        let sync = SyncRequest { assignments, ..sync(&CLASSIC.into(), generation) };

        self.submit(|shard, context, reply| shard.sync(&"g".into(), sync, reply, context));
        self.replicate_all();
        assert_eq!(self.states(), [ClassicGroupState::Stable]);
    }

    /// The leader rejoins, and the join phase ends without `absent`.
    fn rejoin_alone(&mut self, partitions: &[i32], generation: i32) {
        self.send_join(join_reporting(CLASSIC, "t", partitions, generation));
        self.advance(10_000);
        assert_eq!(self.states(), [ClassicGroupState::CompletingRebalance]);
    }

    /// Restarts `absent` as the member `a`. Returns its epoch and partitions.
    fn upgrade(&mut self) -> (i32, Vec<i32>) {
        let join = as_static(ConsumerHeartbeat { assignor: None, ..join_heartbeat("a") });
        let (epoch, partitions) = assignment_of(self.send(join));
        (epoch, partitions.unwrap())
    }

    /// Checks that the classic member is told to rejoin, and that the members then share all of `t`.
    fn assert_rebalances(&mut self, generation: i32, partition_count: i32) {
        assert_eq!(self.heartbeat(&CLASSIC.into(), generation), Err(ErrorCode::RebalanceInProgress));
        let (_, mut partitions) = self.rejoin_classic().unwrap();

        partitions.extend(self.upgrade().1);
        partitions.sort_unstable();
        assert_eq!(partitions, Vec::from_iter(0..partition_count));
    }
}

#[test]
fn a_complete_assignment_is_kept() {
    let mut harness = group_assigned(&[3], &[0, 1, 2]);
    assert_eq!(harness.upgrade(), (2, vec![3]));
    assert_eq!(
        (harness.heartbeat(&CLASSIC.into(), 2), harness.group().state()),
        (Ok(()), GroupState::Stable)
    );
}

#[test]
fn partitions_that_were_added_before_the_upgrade_get_an_owner() {
    let mut harness = group_assigned(&[0, 1], &[2, 3]);
    harness.set_topics(&[("t", 6)]);
    harness.upgrade();
    harness.assert_rebalances(2, 6);
}

#[test]
fn a_partition_that_a_cooperative_rebalance_is_moving_gets_an_owner_once_it_is_revoked() {
    let mut harness = group_assigned(&[], &[0, 1, 2, 3]);
    harness.rejoin_alone(&[0, 1, 2, 3], 2);
    harness.assign(3, &[], &[0, 1]);

    assert_eq!(harness.upgrade(), (4, vec![]));
    harness.assert_rebalances(3, 4);
}

#[test]
fn a_partition_that_was_assigned_twice_ends_up_with_one_owner() {
    let mut harness = group_assigned(&[0, 1, 2], &[2, 3]);
    harness.upgrade();
    harness.assert_rebalances(2, 4);
}

#[test]
fn a_partition_whose_owner_does_not_subscribe_to_it_is_reassigned() {
    let mut harness = group_with(join_reporting("", "u", &[], -1), &[0, 1], &[2, 3]);
    let join = ConsumerHeartbeat { topics: Some(["u".into()].into()), assignor: None, ..join_heartbeat("a") };
    harness.send(as_static(join)).unwrap();

    assert_eq!(harness.heartbeat(&CLASSIC.into(), 2), Err(ErrorCode::RebalanceInProgress));
    assert_eq!(harness.rejoin_classic(), Ok((3, vec![0, 1, 2, 3])));
}

#[test]
fn partitions_that_a_recreated_topic_lacks_are_not_assigned() {
    let mut harness = group_assigned(&[1, 2, 3], &[0]);
    harness.set_topics(&[("t", 2)]);
    assert_eq!(harness.upgrade(), (2, vec![1]));
    assert_eq!(*harness.group().target_assignment(&"a".into()), partitions_of_t(&[1]));
}

#[test]
fn partitions_that_the_coordinator_does_not_know_yet_get_no_second_owner() {
    let mut harness = group_assigned(&[0, 1], &[2, 3, 4, 5]);
    assert_eq!(harness.upgrade(), (2, vec![0, 1]));

    harness.set_topics(&[("t", 6)]);
    assert_eq!(harness.upgrade(), (3, vec![0, 1]));
    harness.assert_rebalances(2, 6);
}

#[test]
fn an_interrupted_rebalance_does_not_forget_the_owners() {
    // Neither member has a generation in its subscription, as with clients before Kafka 3.4.
    let mut harness = group_with(join_reporting("", "t", &[0, 1, 2, 3], -1), &[], &[0, 1, 2, 3]);
    harness.rejoin_alone(&[0, 1, 2, 3], -1);
    harness.send_join(join_reporting(CLASSIC, "t", &[0, 1, 2], -1));
    assert_eq!(harness.states(), [ClassicGroupState::PreparingRebalance]);

    assert_eq!(harness.upgrade(), (4, vec![]));
    harness.assert_rebalances(3, 4);
}

#[test]
fn an_outdated_report_does_not_take_a_partition_from_the_member_that_is_revoking_it() {
    let mut harness = group_with(join_reporting("", "t", &[0, 1, 2, 3], 1), &[], &[0, 1, 2, 3]);
    harness.rejoin_alone(&[0, 1, 2, 3], 2);
    harness.assign(3, &[], &[0, 1]);

    assert_eq!(harness.upgrade(), (4, vec![]));
    harness.assert_rebalances(3, 4);
}
