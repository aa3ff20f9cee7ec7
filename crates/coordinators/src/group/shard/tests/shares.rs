//! Tests of share groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use super::consumers::topic_id;
use super::*;
use crate::group::modern::{HeartbeatResult, TopicPartition};
use crate::group::share::{ShareGroup, ShareHeartbeat, ShareInitialization};

fn shard() -> ShardHarness {
    let harness = harness_with(&[("group.share.assignment.interval.ms", "0")]);
    harness.set_topics(&[("t", 2)]);
    harness
}

impl ShardHarness {
    pub(super) fn share_heartbeat(
        &mut self,
        member: &str,
        epoch: i32,
    ) -> Result<(HeartbeatResult<TopicPartition>, Option<ShareInitialization>), ErrorCode> {
        let request = ShareHeartbeat {
            member_id: member.into(),
            epoch,
            topics: Some(["t".into()].into()),
            ..ShareHeartbeat::default()
        };

        let mut pending = self.execute(|shard, context| {
            shard.share_heartbeat(&"g".into(), request, context).map_err(|error| error.0)
        });
        self.replicate_all();
        pending.response().unwrap()
    }

    fn report_initialization(&mut self, init: &ShareInitialization, succeeded: bool) {
        self.run_now(|shard, context| shard.on_initialized(&"g".into(), init, succeeded, context)).unwrap();
        self.replicate_all();
    }

    /// Adds member `a`, which has both partitions at epoch 3.
    fn add_share_member(&mut self) {
        let init = self.share_heartbeat("a", 0).unwrap().1.unwrap();
        self.report_initialization(&init, true);
        let response = self.share_heartbeat("a", 2).unwrap().0;
        assert_eq!((response.epoch, response.assignment.unwrap().len()), (3, 2));
    }

    fn share_group(&self) -> Option<&ShareGroup> {
        self.machine().groups_of().next()
    }
}

fn starts(init: &ShareInitialization) -> Vec<(i32, i64)> {
    init.start_offsets.iter().map(|((_, partition), start)| (*partition, *start)).collect()
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start() {
    let mut harness = shard();
    harness.add_share_member();

    harness.set_topics(&[("t", 3)]);
    let (response, init) = harness.share_heartbeat("a", 3).unwrap();
    assert_eq!((response.assignment.unwrap().len(), starts(&init.unwrap())), (2, vec![(2, 0)]));
}

#[test]
fn a_deleted_topic_is_unassigned_before_the_assignor_runs() {
    let mut harness = harness_with(&[("group.share.assignment.interval.ms", "1000")]);
    harness.set_topics(&[("t", 2)]);
    let init = harness.share_heartbeat("a", 0).unwrap().1.unwrap();
    harness.report_initialization(&init, true);

    harness.advance(1_000);
    let response = harness.share_heartbeat("a", harness.share_group().unwrap().target_epoch()).unwrap().0;
    assert_eq!(response.assignment.unwrap().len(), 2);

    harness.set_topics(&[]);
    let next = harness.share_heartbeat("a", response.epoch).unwrap().0;
    assert_eq!((next.epoch, next.assignment.unwrap().len()), (response.epoch, 0));
}

#[test]
fn an_initialization_is_retried_with_a_higher_epoch_and_the_same_start_offset() {
    let mut harness = shard();
    let first = harness.share_heartbeat("a", 0).unwrap().1.unwrap();
    assert_eq!((starts(&first), harness.share_heartbeat("a", 2).unwrap().1), (vec![(0, -1), (1, -1)], None));

    let after_failover = harness.failover().share_heartbeat("a", 2).unwrap().1;
    harness.report_initialization(&first, false);
    harness.advance(1_000);
    for retry in [after_failover, harness.share_heartbeat("a", 2).unwrap().1] {
        assert_eq!(retry, Some(ShareInitialization { state_epoch: first.state_epoch + 1, ..first.clone() }));
    }
}

#[test]
fn a_partition_is_not_assigned_while_a_later_initialization_is_in_flight() {
    for is_reloaded in [false, true] {
        let mut harness = shard();
        let first = harness.share_heartbeat("a", 0).unwrap().1.unwrap();
        if is_reloaded {
            harness = harness.failover();
        } else {
            harness.advance(30_000);
        }

        let (response, second) = harness.share_heartbeat("a", 2).unwrap();
        let late = harness.run_now(|shard, context| shard.on_initialized(&"g".into(), &first, true, context));
        assert_eq!(late, Err(ErrorCode::CoordinatorNotAvailable));

        let (response, third) = harness.share_heartbeat("a", response.epoch).unwrap();
        assert_eq!((response.assignment.unwrap_or_default().len(), third), (0, None));

        harness.report_initialization(&second.unwrap(), true);
        assert_eq!(harness.share_heartbeat("a", response.epoch).unwrap().0.assignment.unwrap().len(), 2);
    }
}

#[test]
fn a_group_can_be_deleted_only_after_its_share_state() {
    let mut harness = shard();
    let id = Str::from("g");
    harness.add_share_member();
    assert_eq!(
        harness.run_now(|shard, context| shard.delete_share_offsets(&id, None, context)),
        Err(ErrorCode::NonEmptyGroup)
    );

    harness.share_heartbeat("a", -1).unwrap();
    harness.advance(8 * 24 * 3_600_000);
    assert_eq!(harness.run_now(|shard, context| shard.delete(&id, context)), Err(ErrorCode::NonEmptyGroup));

    for _ in 0..2 {
        let states = harness.run_now(|shard, context| shard.delete_share_offsets(&id, None, context));
        assert_eq!(states, Ok([(topic_id("t"), 0), (topic_id("t"), 1)].into()));
    }

    harness.run_now(|shard, context| shard.delete(&id, context)).unwrap();
    harness.replicate_all();
    assert_eq!(harness.tombstones(), [14, 13, 10, 12, 15, 11]);
    assert!(harness.failover().share_group().is_none());
}

#[test]
fn a_new_coordinator_loads_the_same_group_without_a_rebalance() {
    let mut harness = shard();
    harness.add_share_member();

    let mut next = harness.failover();
    assert_eq!(next.share_group().unwrap().entries(), harness.share_group().unwrap().entries());
    let (response, init) = next.share_heartbeat("a", 3).unwrap();
    assert_eq!((response.epoch, init), (3, None));
}

impl ShardHarness {
    fn start_reset(&mut self, start: i64) -> ShareInitialization {
        let starts = [((topic_id("t"), 0), start)].into();
        let init =
            self.run_now(|shard, context| shard.reset_share_offsets(&"g".into(), starts, context)).unwrap();
        self.replicate_all();
        init
    }

    /// Returns the state epoch.
    fn complete_reset(&mut self, start: i64) -> i32 {
        let init = self.start_reset(start);
        self.report_initialization(&init, true);
        init.state_epoch
    }
}

#[test]
fn a_reset_raises_the_epoch_only_if_it_would_look_like_a_duplicate() {
    let mut harness = shard();
    assert_eq!([3, -1, 3, 3, 0].map(|start| harness.complete_reset(start)), [1, 1, 1, 2, 2]);
    assert_eq!(harness.failover().complete_reset(0), 3);
}

#[test]
fn a_reset_fences_an_earlier_one_that_has_not_succeeded() {
    let mut harness = shard();
    let failed = harness.start_reset(3);
    harness.report_initialization(&failed, false);
    assert_eq!(harness.start_reset(5).state_epoch, failed.state_epoch + 1);
}
