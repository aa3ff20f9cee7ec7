//! Tests of share groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use super::consumers::topic_id;
use super::*;
use crate::group::modern::{Beat, TopicPartition};
use crate::group::share::{Heartbeat, Initialisation, ShareGroup};

fn shard() -> World {
    let world = configured(&[("group.share.assignment.interval.ms", "0")]);
    world.has_topics(&[("t", 2)]);
    world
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

        let mut asked =
            self.decide(|shard, turn| shard.share_heartbeat(&"g".into(), request, turn).map_err(|it| it.0));
        self.settle();
        asked.answer().unwrap()
    }

    fn reports(&mut self, asked: &Initialisation, has_worked: bool) {
        self.read(|shard, turn| shard.on_initialised(&"g".into(), asked, has_worked, turn)).unwrap();
        self.settle();
    }

    /// Adds member `a`, which has both partitions at epoch 3.
    fn has_sharer(&mut self) {
        let asked = self.shares("a", 0).unwrap().1.unwrap();
        self.reports(&asked, true);
        let beat = self.shares("a", 2).unwrap().0;
        assert_eq!((beat.epoch, beat.assignment.unwrap().len()), (3, 2));
    }

    fn share_group(&self) -> Option<&ShareGroup> {
        self.machine().groups_of().next()
    }
}

fn starts(asked: &Initialisation) -> Vec<(i32, i64)> {
    asked.starts.iter().map(|((_, partition), start)| (*partition, *start)).collect()
}

#[test]
fn a_partition_that_is_added_later_is_read_from_its_start() {
    let mut world = shard();
    world.has_sharer();

    world.has_topics(&[("t", 3)]);
    let (beat, asked) = world.shares("a", 3).unwrap();
    assert_eq!((beat.assignment.unwrap().len(), starts(&asked.unwrap())), (2, vec![(2, 0)]));
}

#[test]
fn a_deleted_topic_is_unassigned_before_the_assignor_runs() {
    let mut world = configured(&[("group.share.assignment.interval.ms", "1000")]);
    world.has_topics(&[("t", 2)]);
    let asked = world.shares("a", 0).unwrap().1.unwrap();
    world.reports(&asked, true);

    world.pass(1_000);
    let beat = world.shares("a", world.share_group().unwrap().target_epoch()).unwrap().0;
    assert_eq!(beat.assignment.unwrap().len(), 2);

    world.has_topics(&[]);
    let next = world.shares("a", beat.epoch).unwrap().0;
    assert_eq!((next.epoch, next.assignment.unwrap().len()), (beat.epoch, 0));
}

#[test]
fn an_initialisation_is_repeated_under_a_later_epoch_and_with_the_same_start() {
    let mut world = shard();
    let first = world.shares("a", 0).unwrap().1.unwrap();
    assert_eq!((starts(&first), world.shares("a", 2).unwrap().1), (vec![(0, -1), (1, -1)], None));

    let by_successor = world.successor().shares("a", 2).unwrap().1;
    world.reports(&first, false);
    world.pass(1_000);
    for again in [by_successor, world.shares("a", 2).unwrap().1] {
        assert_eq!(again, Some(Initialisation { state_epoch: first.state_epoch + 1, ..first.clone() }));
    }
}

#[test]
fn a_partition_is_not_assigned_while_a_later_initialization_is_in_flight() {
    for is_reloaded in [false, true] {
        let mut world = shard();
        let first = world.shares("a", 0).unwrap().1.unwrap();
        if is_reloaded {
            world = world.successor();
        } else {
            world.pass(30_000);
        }

        let (beat, second) = world.shares("a", 2).unwrap();
        let late = world.read(|shard, turn| shard.on_initialised(&"g".into(), &first, true, turn));
        assert_eq!(late, Err(ErrorCode::CoordinatorNotAvailable));

        let (beat, third) = world.shares("a", beat.epoch).unwrap();
        assert_eq!((beat.assignment.unwrap_or_default().len(), third), (0, None));

        world.reports(&second.unwrap(), true);
        assert_eq!(world.shares("a", beat.epoch).unwrap().0.assignment.unwrap().len(), 2);
    }
}

#[test]
fn a_group_goes_only_after_its_states() {
    let mut world = shard();
    let id = Str::from("g");
    world.has_sharer();
    assert_eq!(
        world.read(|shard, turn| shard.delete_share_offsets(&id, None, turn)),
        Err(ErrorCode::NonEmptyGroup)
    );

    world.shares("a", -1).unwrap();
    world.pass(8 * 24 * 3_600_000);
    assert_eq!(world.read(|shard, turn| shard.delete(&id, turn)), Err(ErrorCode::NonEmptyGroup));

    for _ in 0..2 {
        let states = world.read(|shard, turn| shard.delete_share_offsets(&id, None, turn));
        assert_eq!(states, Ok([(topic_id("t"), 0), (topic_id("t"), 1)].into()));
    }

    world.read(|shard, turn| shard.delete(&id, turn)).unwrap();
    world.settle();
    assert_eq!(world.tombstones(), [14, 13, 10, 12, 15, 11]);
    assert!(world.successor().share_group().is_none());
}

#[test]
fn the_next_coordinator_has_the_same_group_and_begins_no_rebalance() {
    let mut world = shard();
    world.has_sharer();

    let mut next = world.successor();
    assert_eq!(next.share_group().unwrap().entries(), world.share_group().unwrap().entries());
    let (beat, asked) = next.shares("a", 3).unwrap();
    assert_eq!((beat.epoch, asked), (3, None));
}

impl World {
    fn resets_to(&mut self, start: i64) -> Initialisation {
        let starts = [((topic_id("t"), 0), start)].into();
        let asked = self.read(|shard, turn| shard.reset_share_offsets(&"g".into(), starts, turn)).unwrap();
        self.settle();
        asked
    }

    /// Returns the state epoch.
    fn completes_reset_to(&mut self, start: i64) -> i32 {
        let asked = self.resets_to(start);
        self.reports(&asked, true);
        asked.state_epoch
    }
}

#[test]
fn a_reset_raises_the_epoch_only_if_it_would_look_like_a_duplicate() {
    let mut world = shard();
    assert_eq!([3, -1, 3, 3, 0].map(|start| world.completes_reset_to(start)), [1, 1, 1, 2, 2]);
    assert_eq!(world.successor().completes_reset_to(0), 3);
}

#[test]
fn a_reset_fences_an_earlier_one_that_has_not_succeeded() {
    let mut world = shard();
    let failed = world.resets_to(3);
    world.reports(&failed, false);
    assert_eq!(world.resets_to(5).state_epoch, failed.state_epoch + 1);
}
