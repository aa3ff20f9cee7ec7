//! Tests of streams groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use std::sync::Arc;

use super::*;
use crate::group::modern::GroupState;
use crate::group::streams::{
    Answer, Heartbeat, Role, Status, StreamsGroup, Subtopology, Task, Tasks, TopicInfo, Topology, Trouble,
};

/// Creates a shard in which `t` and its changelog topic have two partitions each.
pub(super) fn shard(settings: &[(&str, &str)]) -> World {
    let no_delays =
        [("group.streams.assignment.interval.ms", "0"), ("group.streams.initial.rebalance.delay.ms", "0")];
    let harness = configured(&[&no_delays, settings].concat());
    harness.has_topics(&[("t", 2), ("changelog", 2)]);
    harness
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
        let mut pending = self.decide(|shard, context| {
            shard.streams_heartbeat(&"g".into(), request, context).map_err(|error| error.0)
        });
        self.settle();
        pending.answer().unwrap()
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
fn nothing_is_assigned_until_the_topics_match_the_topology() {
    let mut harness = shard(&[]);
    harness.has_topics(&[]);
    let response = harness.streams(thread("a", 0, &[])).unwrap();
    assert!(matches!(response.statuses[..], [Status::Topics(Trouble::MissingSources(_))]));
    assert_eq!((response.beat.interval_ms, harness.streams_group().state()), (5_000, GroupState::NotReady));

    harness.has_topics(&[("t", 2)]);
    let response = harness.streams(thread("a", 2, &[])).unwrap();
    assert_eq!(
        Vec::from_iter(response.missing.iter().map(|topic| (&*topic.name, topic.partitions))),
        [("changelog", 2)]
    );

    harness.has_topics(&[("t", 2), ("changelog", 3)]);
    let response = harness.streams(thread("a", 3, &[])).unwrap();
    assert!(matches!(response.statuses[..], [Status::Topics(Trouble::WrongSizes(_))]));

    harness.has_topics(&[("t", 2), ("changelog", 2)]);
    assert_eq!(harness.runs(thread("a", 4, &[])), Some(tasks(&BOTH)));
}

#[test]
fn a_task_moves_after_revocation_and_its_old_owner_keeps_a_standby() {
    let mut harness = shard(&[("group.streams.num.standby.replicas", "1")]);
    harness.runs(thread("a", 0, &[]));
    assert_eq!(harness.runs(thread("b", 0, &[])), Some(tasks(&[(0, Role::Standby)])));

    let remaining = [(0, Role::Active), (1, Role::Standby)];
    assert_eq!(harness.runs(thread("a", 2, &BOTH)), Some(tasks(&remaining)));
    assert_eq!(
        harness.runs(thread("a", 2, &BOTH)),
        Some(tasks(&remaining)),
        "the response may have been lost"
    );
    assert_eq!(harness.runs(thread("b", 3, &[(0, Role::Standby)])), None);
    assert_eq!(harness.successor().streams_group().entries(), harness.streams_group().entries());

    harness.runs(thread("a", 2, &remaining));
    assert_eq!(
        harness.runs(thread("b", 3, &[(0, Role::Standby)])),
        Some(tasks(&[(0, Role::Standby), (1, Role::Active)]))
    );
}

#[test]
fn a_stale_epoch_can_commit_for_retained_tasks() {
    let mut harness = shard(&[]);
    harness.runs(thread("a", 0, &[]));
    harness.runs(thread("b", 0, &[]));
    harness.runs(thread("a", 2, &BOTH));
    harness.runs(thread("a", 2, &BOTH[..1]));

    let outcomes = [0, 1].map(|partition| {
        harness.read(|shard, context| shard.commit(commit("a", 2, partition, 1), context).map(drop))
    });
    assert_eq!(outcomes, [Ok(()), Err(ErrorCode::StaleMemberEpoch)]);
}

#[test]
fn an_empty_group_can_change_type_and_keeps_its_offsets() {
    let mut harness = shard(&[]);
    harness.commit(0, 7);
    harness.runs(thread("a", 0, &[]));
    harness.runs(thread("a", -1, &[]));

    harness.joins(join("classic", None));
    harness.settle();
    assert_eq!(
        (harness.tombstones(), harness.successor().offset(0)),
        (vec![2, 22, 21, 19, 20, 23, 17], Some(7))
    );
}

#[test]
fn the_first_assignment_waits_as_long_as_configured() {
    for (group_value, delay_ms) in [(None, 700), (Some("900"), 900)] {
        let mut harness = shard(&[("group.streams.initial.rebalance.delay.ms", "700")]);
        group_value
            .into_iter()
            .for_each(|ms| harness.has_config("g", "streams.initial.rebalance.delay.ms", ms));
        harness.runs(thread("a", 0, &[]));

        harness.pass(delay_ms - 1);
        assert_eq!(harness.streams(thread("a", 1, &[])).unwrap().statuses, [Status::Delayed]);

        harness.pass(1);
        assert_eq!(harness.runs(thread("a", 1, &[])), Some(tasks(&BOTH)));
    }
}

#[test]
fn a_group_has_as_many_standbys_as_configured() {
    let standbys = |settings: &[(&str, &str)], group_value: Option<&str>| {
        let mut harness = shard(settings);
        group_value
            .into_iter()
            .for_each(|count| harness.has_config("g", "streams.num.standby.replicas", count));
        let members =
            ["a", "b", "c", "d"].map(|member| (harness.runs(thread(member, 0, &[])), Str::from(member)).1);
        members.iter().map(|id| harness.streams_group().target(id).len()).sum::<usize>() / 2 - 1
    };

    assert_eq!([standbys(&[], None), standbys(&[("group.streams.num.standby.replicas", "1")], None)], [0, 1]);
    assert_eq!(
        [standbys(&[], Some("9")), standbys(&[("group.streams.max.standby.replicas", "3")], Some("9"))],
        [2, 3]
    );
}

#[test]
fn responses_reflect_the_configured_tags_lag_and_interval() {
    let keys = ["rack.aware.assignment.tags", "acceptable.recovery.lag", "task.offset.interval.ms"];
    let broker_keys = keys.map(|key| format!("group.streams.{key}"));
    let mut harness = shard(&[(&broker_keys[0], "zone"), (&broker_keys[1], "5"), (&broker_keys[2], "20000")]);
    let reported_settings = |harness: &mut World| {
        let response = harness.streams(thread("a", 0, &[])).unwrap();
        let limits = response.limits.unwrap().own;
        (response.statuses, limits.acceptable_recovery_lag, limits.task_offset_interval_ms)
    };

    assert_eq!(reported_settings(&mut harness), (vec![Status::MissingTags(vec!["zone".into()])], 5, 20_000));

    keys.iter()
        .zip(["Rack", "6", "30000"])
        .for_each(|(key, value)| harness.has_config("g", &format!("streams.{key}"), value));
    assert_eq!(reported_settings(&mut harness), (vec![Status::MissingTags(vec!["Rack".into()])], 6, 30_000));
}

/// `a` and `b` have one task each, which they received together with epoch 3.
fn running_group() -> World {
    let mut harness = shard(&[("group.streams.assignment.interval.ms", "1000")]);
    harness.has_topics(&[("t", 2)]);
    harness.pass(1_000);
    harness.runs(thread("a", 0, &[]));

    harness.has_topics(&[("t", 2), ("changelog", 2)]);
    harness.pass(1_000);
    assert_eq!(harness.runs(thread("b", 0, &[])), Some(tasks(&[(1, Role::Active)])));
    assert_eq!(harness.runs(thread("a", 2, &[])), Some(tasks(&[(0, Role::Active)])));
    harness
}

#[test]
fn the_first_assignment_after_a_config_change_has_the_new_standbys() {
    let mut harness = running_group();
    assert_eq!(harness.runs(thread("a", 3, &[])), None, "the epoch confirms the assignment");

    harness.has_config("g", "streams.num.standby.replicas", "1");
    assert_eq!(harness.runs(thread("a", 3, &[])), None, "the assignment interval has not passed");

    harness.pass(1_000);
    assert_eq!(harness.runs(thread("a", 3, &[])), Some(tasks(&[(0, Role::Active), (1, Role::Standby)])));
    assert_eq!(harness.runs(thread("b", 3, &[])), Some(tasks(&[(0, Role::Standby), (1, Role::Active)])));

    harness.has_config("g", "streams.num.standby.replicas", "0");
    harness.pass(1_000);
    assert_eq!(harness.runs(thread("a", 4, &[])), Some(tasks(&[(0, Role::Active)])));
}

#[test]
fn every_config_that_the_assignor_reads_starts_one_rebalance() {
    for (key, value) in [("num.standby.replicas", "1"), ("rack.aware.assignment.tags", "zone")] {
        let mut harness = running_group();
        harness.has_config("g", &format!("streams.{key}"), value);
        for _ in 0..2 {
            harness.pass(1_000);
            harness.runs(thread("a", 3, &[(0, Role::Active)]));
            assert_eq!((harness.streams_group().epoch(), harness.streams_group().target_epoch()), (4, 4));
        }
    }
}

#[test]
fn a_task_that_was_added_within_an_epoch_is_sent_until_the_member_runs_it() {
    let mut harness = shard(&[]);
    harness.runs(thread("a", 0, &[]));
    assert_eq!(harness.runs(thread("b", 0, &[])), Some(tasks(&[])));

    harness.runs(thread("a", 2, &BOTH));
    harness.runs(thread("a", 2, &BOTH[..1]));
    for _ in 0..2 {
        assert_eq!(harness.runs(thread("b", 3, &[])), Some(tasks(&BOTH[1..])));
    }

    assert_eq!(harness.successor().runs(thread("b", 3, &[])), Some(tasks(&BOTH[1..])));
    assert_eq!(harness.runs(thread("b", 3, &BOTH[1..])), None);
}
