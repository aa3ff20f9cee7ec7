//! Tests of share groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use super::consumers::topic_id;
use super::*;
use crate::group::modern::{Beat, TopicPartition};
use crate::group::share::{Heartbeat, Initialisation, ShareGroup};

fn shard() -> World {
    let harness = configured(&[("group.share.assignment.interval.ms", "0")]);
    harness.has_topics(&[("t", 2)]);
    harness
}

impl World {
    pub(super) fn shares(
        &mut self,
        member: &str,
        epoch: i32,
    ) -> Result<(Beat<TopicPartition>, Option<Initialisation>), ErrorCode> {
        let request = Heartbeat {
            member_id: member.into(),
            epoch,
            topics: Some(["t".into()].into()),
            ..Heartbeat::default()
        };

        let mut pending = self.decide(|shard, context| {
            shard.share_heartbeat(&"g".into(), request, context).map_err(|error| error.0)
        });
        self.settle();
        pending.answer().unwrap()
    }

    fn reports(&mut self, init: &Initialisation, succeeded: bool) {
        self.read(|shard, context| shard.on_initialised(&"g".into(), init, succeeded, context)).unwrap();
        self.settle();
    }

    /// Adds member `a`, which has both partitions at epoch 3.
    fn has_sharer(&mut self) {
        let init = self.shares("a", 0).unwrap().1.unwrap();
        self.reports(&init, true);
        let response = self.shares("a", 2).unwrap().0;
        assert_eq!((response.epoch, response.assignment.unwrap().len()), (3, 2));
    }

    fn share_group(&self) -> Option<&ShareGroup> {
        self.machine().groups_of().next()
    }
}

fn starts(init: &Initialisation) -> Vec<(i32, i64)> {
    init.starts.iter().map(|((_, partition), start)| (*partition, *start)).collect()
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start() {
    let mut harness = shard();
    harness.has_sharer();

    harness.has_topics(&[("t", 3)]);
    let (response, init) = harness.shares("a", 3).unwrap();
    assert_eq!((response.assignment.unwrap().len(), starts(&init.unwrap())), (2, vec![(2, 0)]));
}

#[test]
fn a_deleted_topic_is_unassigned_before_the_assignor_runs() {
    let mut harness = configured(&[("group.share.assignment.interval.ms", "1000")]);
    harness.has_topics(&[("t", 2)]);
    let init = harness.shares("a", 0).unwrap().1.unwrap();
    harness.reports(&init, true);

    harness.pass(1_000);
    let response = harness.shares("a", harness.share_group().unwrap().target_epoch()).unwrap().0;
    assert_eq!(response.assignment.unwrap().len(), 2);

    harness.has_topics(&[]);
    let next = harness.shares("a", response.epoch).unwrap().0;
    assert_eq!((next.epoch, next.assignment.unwrap().len()), (response.epoch, 0));
}

#[test]
fn an_initialization_is_retried_with_a_higher_epoch_and_the_same_start_offset() {
    let mut harness = shard();
    let first = harness.shares("a", 0).unwrap().1.unwrap();
    assert_eq!((starts(&first), harness.shares("a", 2).unwrap().1), (vec![(0, -1), (1, -1)], None));

    let after_failover = harness.successor().shares("a", 2).unwrap().1;
    harness.reports(&first, false);
    harness.pass(1_000);
    for retry in [after_failover, harness.shares("a", 2).unwrap().1] {
        assert_eq!(retry, Some(Initialisation { state_epoch: first.state_epoch + 1, ..first.clone() }));
    }
}

#[test]
fn a_partition_is_not_assigned_while_a_later_initialization_is_in_flight() {
    for is_reloaded in [false, true] {
        let mut harness = shard();
        let first = harness.shares("a", 0).unwrap().1.unwrap();
        if is_reloaded {
            harness = harness.successor();
        } else {
            harness.pass(30_000);
        }

        let (response, second) = harness.shares("a", 2).unwrap();
        let late = harness.read(|shard, context| shard.on_initialised(&"g".into(), &first, true, context));
        assert_eq!(late, Err(ErrorCode::CoordinatorNotAvailable));

        let (response, third) = harness.shares("a", response.epoch).unwrap();
        assert_eq!((response.assignment.unwrap_or_default().len(), third), (0, None));

        harness.reports(&second.unwrap(), true);
        assert_eq!(harness.shares("a", response.epoch).unwrap().0.assignment.unwrap().len(), 2);
    }
}

#[test]
fn a_group_can_be_deleted_only_after_its_share_state() {
    let mut harness = shard();
    let id = Str::from("g");
    harness.has_sharer();
    assert_eq!(
        harness.read(|shard, context| shard.delete_share_offsets(&id, None, context)),
        Err(ErrorCode::NonEmptyGroup)
    );

    harness.shares("a", -1).unwrap();
    harness.pass(8 * 24 * 3_600_000);
    assert_eq!(harness.read(|shard, context| shard.delete(&id, context)), Err(ErrorCode::NonEmptyGroup));

    for _ in 0..2 {
        let states = harness.read(|shard, context| shard.delete_share_offsets(&id, None, context));
        assert_eq!(states, Ok([(topic_id("t"), 0), (topic_id("t"), 1)].into()));
    }

    harness.read(|shard, context| shard.delete(&id, context)).unwrap();
    harness.settle();
    assert_eq!(harness.tombstones(), [14, 13, 10, 12, 15, 11]);
    assert!(harness.successor().share_group().is_none());
}

#[test]
fn a_new_coordinator_loads_the_same_group_without_a_rebalance() {
    let mut harness = shard();
    harness.has_sharer();

    let mut next = harness.successor();
    assert_eq!(next.share_group().unwrap().entries(), harness.share_group().unwrap().entries());
    let (response, init) = next.shares("a", 3).unwrap();
    assert_eq!((response.epoch, init), (3, None));
}

impl World {
    fn resets_to(&mut self, start: i64) -> Initialisation {
        let starts = [((topic_id("t"), 0), start)].into();
        let init =
            self.read(|shard, context| shard.reset_share_offsets(&"g".into(), starts, context)).unwrap();
        self.settle();
        init
    }

    /// Returns the state epoch.
    fn completes_reset_to(&mut self, start: i64) -> i32 {
        let init = self.resets_to(start);
        self.reports(&init, true);
        init.state_epoch
    }
}

#[test]
fn a_reset_raises_the_epoch_only_if_it_would_look_like_a_duplicate() {
    let mut harness = shard();
    assert_eq!([3, -1, 3, 3, 0].map(|start| harness.completes_reset_to(start)), [1, 1, 1, 2, 2]);
    assert_eq!(harness.successor().completes_reset_to(0), 3);
}

#[test]
fn a_reset_fences_an_earlier_one_that_has_not_succeeded() {
    let mut harness = shard();
    let failed = harness.resets_to(3);
    harness.reports(&failed, false);
    assert_eq!(harness.resets_to(5).state_epoch, failed.state_epoch + 1);
}
