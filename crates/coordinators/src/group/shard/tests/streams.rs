//! Tests of streams groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use std::sync::Arc;

use super::*;
use crate::group::modern::GroupState;
use crate::group::streams::{
    Answer, Heartbeat, Role, Status, StreamsGroup, Subtopology, Task, Tasks, TopicInfo, Topology, Trouble,
};

/// Creates a shard in which `t` and its changelog topic have two partitions each.
pub(super) fn shard(settings: &[(&str, &str)]) -> World {
    let at_once =
        [("group.streams.assignment.interval.ms", "0"), ("group.streams.initial.rebalance.delay.ms", "0")];
    let world = configured(&[&at_once, settings].concat());
    world.has_topics(&[("t", 2), ("changelog", 2)]);
    world
}

/// The heartbeat of a stream thread that owns these tasks and runs in its own process.
pub(super) fn thread(member: &str, epoch: i32, owned: &[(i32, Role)]) -> Heartbeat {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    Heartbeat {
        member_id: member.into(),
        epoch,
        rebalance_timeout_ms: Some(20_000),
        topology: (epoch == 0).then(|| Arc::new(Topology::new(0, vec![subtopology]))),
        owned: Some(tasks(owned)),
        process_id: Some(member.into()),
        ..Heartbeat::default()
    }
}

fn tasks(all: &[(i32, Role)]) -> Tasks {
    all.iter().map(|(partition, role)| Task { id: ("0".into(), *partition), role: *role }).collect()
}

impl World {
    pub(super) fn streams(&mut self, request: Heartbeat) -> Result<Answer, ErrorCode> {
        let mut asked =
            self.decide(|shard, turn| shard.streams_heartbeat(&"g".into(), request, turn).map_err(|it| it.0));
        self.settle();
        asked.answer().unwrap()
    }

    fn runs(&mut self, request: Heartbeat) -> Option<Tasks> {
        self.streams(request).unwrap().beat.assignment
    }

    fn streams_group(&self) -> &StreamsGroup {
        self.machine().groups_of().next().unwrap()
    }
}

const BOTH: [(i32, Role); 2] = [(0, Role::Active), (1, Role::Active)];

#[test]
fn nothing_is_assigned_until_the_topics_fit() {
    let mut world = shard(&[]);
    world.has_topics(&[]);
    let answer = world.streams(thread("a", 0, &[])).unwrap();
    assert!(matches!(answer.statuses[..], [Status::Topics(Trouble::MissingSources(_))]));
    assert_eq!((answer.beat.interval_ms, world.streams_group().state()), (5_000, GroupState::NotReady));

    world.has_topics(&[("t", 2)]);
    let answer = world.streams(thread("a", 2, &[])).unwrap();
    assert_eq!(
        Vec::from_iter(answer.missing.iter().map(|it| (&*it.name, it.partitions))),
        [("changelog", 2)]
    );

    world.has_topics(&[("t", 2), ("changelog", 3)]);
    let answer = world.streams(thread("a", 3, &[])).unwrap();
    assert!(matches!(answer.statuses[..], [Status::Topics(Trouble::WrongSizes(_))]));

    world.has_topics(&[("t", 2), ("changelog", 2)]);
    assert_eq!(world.runs(thread("a", 4, &[])), Some(tasks(&BOTH)));
}

#[test]
fn a_task_changes_hands_after_it_was_given_up_and_stays_as_a_standby() {
    let mut world = shard(&[("group.streams.num.standby.replicas", "1")]);
    world.runs(thread("a", 0, &[]));
    assert_eq!(world.runs(thread("b", 0, &[])), Some(tasks(&[(0, Role::Standby)])));

    let left = [(0, Role::Active), (1, Role::Standby)];
    assert_eq!(world.runs(thread("a", 2, &BOTH)), Some(tasks(&left)));
    assert_eq!(world.runs(thread("a", 2, &BOTH)), Some(tasks(&left)), "it may have missed the answer");
    assert_eq!(world.runs(thread("b", 3, &[(0, Role::Standby)])), None);
    assert_eq!(world.successor().streams_group().entries(), world.streams_group().entries());

    world.runs(thread("a", 2, &left));
    assert_eq!(
        world.runs(thread("b", 3, &[(0, Role::Standby)])),
        Some(tasks(&[(0, Role::Standby), (1, Role::Active)]))
    );
}

#[test]
fn a_member_that_is_behind_commits_for_the_tasks_that_it_has_kept() {
    let mut world = shard(&[]);
    world.runs(thread("a", 0, &[]));
    world.runs(thread("b", 0, &[]));
    world.runs(thread("a", 2, &BOTH));
    world.runs(thread("a", 2, &BOTH[..1]));

    let outcomes = [0, 1].map(|partition| {
        world.read(|shard, turn| shard.commit(commit("a", 2, partition, 1), turn).map(drop))
    });
    assert_eq!(outcomes, [Ok(()), Err(ErrorCode::StaleMemberEpoch)]);
}

#[test]
fn an_empty_group_takes_either_kind_and_keeps_its_offsets() {
    let mut world = shard(&[]);
    world.commit(0, 7);
    world.runs(thread("a", 0, &[]));
    world.runs(thread("a", -1, &[]));

    world.joins(join("classic", None));
    world.settle();
    assert_eq!((world.tombstones(), world.successor().offset(0)), (vec![2, 22, 21, 19, 20, 23, 17], Some(7)));
}

#[test]
fn the_first_assignment_waits_as_long_as_configured() {
    for (own, delay_ms) in [(None, 700), (Some("900"), 900)] {
        let mut world = shard(&[("group.streams.initial.rebalance.delay.ms", "700")]);
        own.into_iter().for_each(|ms| world.has_config("g", "streams.initial.rebalance.delay.ms", ms));
        world.runs(thread("a", 0, &[]));

        world.pass(delay_ms - 1);
        assert_eq!(world.streams(thread("a", 1, &[])).unwrap().statuses, [Status::Delayed]);

        world.pass(1);
        assert_eq!(world.runs(thread("a", 1, &[])), Some(tasks(&BOTH)));
    }
}

#[test]
fn a_group_has_as_many_standbys_as_configured() {
    let standbys = |settings: &[(&str, &str)], own: Option<&str>| {
        let mut world = shard(settings);
        own.into_iter().for_each(|count| world.has_config("g", "streams.num.standby.replicas", count));
        let members =
            ["a", "b", "c", "d"].map(|member| (world.runs(thread(member, 0, &[])), Str::from(member)).1);
        members.iter().map(|id| world.streams_group().target(id).len()).sum::<usize>() / 2 - 1
    };

    assert_eq!([standbys(&[], None), standbys(&[("group.streams.num.standby.replicas", "1")], None)], [0, 1]);
    assert_eq!(
        [standbys(&[], Some("9")), standbys(&[("group.streams.max.standby.replicas", "3")], Some("9"))],
        [2, 3]
    );
}

#[test]
fn members_are_told_the_configured_tags_lag_and_interval() {
    let keys = ["rack.aware.assignment.tags", "acceptable.recovery.lag", "task.offset.interval.ms"];
    let of_broker = keys.map(|key| format!("group.streams.{key}"));
    let mut world = shard(&[(&of_broker[0], "zone"), (&of_broker[1], "5"), (&of_broker[2], "20000")]);
    let told = |world: &mut World| {
        let answer = world.streams(thread("a", 0, &[])).unwrap();
        let limits = answer.limits.unwrap().own;
        (answer.statuses, limits.acceptable_recovery_lag, limits.task_offset_interval_ms)
    };

    assert_eq!(told(&mut world), (vec![Status::MissingTags(vec!["zone".into()])], 5, 20_000));

    keys.iter()
        .zip(["Rack", "6", "30000"])
        .for_each(|(key, value)| world.has_config("g", &format!("streams.{key}"), value));
    assert_eq!(told(&mut world), (vec![Status::MissingTags(vec!["Rack".into()])], 6, 30_000));
}

/// `a` and `b` have one task each, which they received together with epoch 3.
fn running_group() -> World {
    let mut world = shard(&[("group.streams.assignment.interval.ms", "1000")]);
    world.has_topics(&[("t", 2)]);
    world.pass(1_000);
    world.runs(thread("a", 0, &[]));

    world.has_topics(&[("t", 2), ("changelog", 2)]);
    world.pass(1_000);
    assert_eq!(world.runs(thread("b", 0, &[])), Some(tasks(&[(1, Role::Active)])));
    assert_eq!(world.runs(thread("a", 2, &[])), Some(tasks(&[(0, Role::Active)])));
    world
}

#[test]
fn the_first_assignment_after_a_config_change_has_the_new_standbys() {
    let mut world = running_group();
    assert_eq!(world.runs(thread("a", 3, &[])), None, "its epoch proves that it knows its tasks");

    world.has_config("g", "streams.num.standby.replicas", "1");
    assert_eq!(world.runs(thread("a", 3, &[])), None, "the assignment interval has not passed");

    world.pass(1_000);
    assert_eq!(world.runs(thread("a", 3, &[])), Some(tasks(&[(0, Role::Active), (1, Role::Standby)])));
    assert_eq!(world.runs(thread("b", 3, &[])), Some(tasks(&[(0, Role::Standby), (1, Role::Active)])));

    world.has_config("g", "streams.num.standby.replicas", "0");
    world.pass(1_000);
    assert_eq!(world.runs(thread("a", 4, &[])), Some(tasks(&[(0, Role::Active)])));
}

#[test]
fn every_config_that_the_assignor_reads_starts_one_rebalance() {
    for (key, value) in [("num.standby.replicas", "1"), ("rack.aware.assignment.tags", "zone")] {
        let mut world = running_group();
        world.has_config("g", &format!("streams.{key}"), value);
        for _ in 0..2 {
            world.pass(1_000);
            world.runs(thread("a", 3, &[(0, Role::Active)]));
            assert_eq!((world.streams_group().epoch(), world.streams_group().target_epoch()), (4, 4));
        }
    }
}

#[test]
fn a_task_that_was_added_within_an_epoch_is_sent_until_the_member_runs_it() {
    let mut world = shard(&[]);
    world.runs(thread("a", 0, &[]));
    assert_eq!(world.runs(thread("b", 0, &[])), Some(tasks(&[])));

    world.runs(thread("a", 2, &BOTH));
    world.runs(thread("a", 2, &BOTH[..1]));
    for _ in 0..2 {
        assert_eq!(world.runs(thread("b", 3, &[])), Some(tasks(&BOTH[1..])));
    }

    assert_eq!(world.successor().runs(thread("b", 3, &[])), Some(tasks(&BOTH[1..])));
    assert_eq!(world.runs(thread("b", 3, &BOTH[1..])), None);
}
