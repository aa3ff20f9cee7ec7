//! Tests of streams groups in a shard. `tests/differential` compares their error codes with Apache Kafka's.

use std::sync::Arc;

use ottla_wire::records::group::streams_group_topology_value::CopartitionGroup;

use super::*;
use crate::group::modern::GroupState;
use crate::group::streams::{
    StreamsGroup, StreamsHeartbeat, StreamsHeartbeatResult, StreamsStatus, Subtopology, Task, TaskRole,
    Tasks, TopicInfo, TopicProblem, Topology,
};

/// Creates a shard in which `t` and its changelog topic have two partitions each.
pub(super) fn shard(settings: &[(&str, &str)]) -> ShardHarness {
    let no_delays =
        [("group.streams.assignment.interval.ms", "0"), ("group.streams.initial.rebalance.delay.ms", "0")];
    let harness = harness_with(&[&no_delays, settings].concat());
    harness.set_topics(&[("t", 2), ("changelog", 2)]);
    harness
}

/// The heartbeat of a stream thread that owns these tasks and runs in its own process.
pub(super) fn thread_heartbeat(member: &str, epoch: i32, owned: &[(i32, TaskRole)]) -> StreamsHeartbeat {
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into()],
        state_changelog_topics: vec![TopicInfo { name: "changelog".into(), ..Default::default() }],
        ..Default::default()
    };
    StreamsHeartbeat {
        member_id: member.into(),
        epoch,
        rebalance_timeout_ms: Some(20_000),
        topology: (epoch == 0).then(|| Arc::new(Topology::new(0, vec![subtopology]))),
        owned: Some(tasks(owned)),
        process_id: Some(member.into()),
        ..StreamsHeartbeat::default()
    }
}

fn tasks(all: &[(i32, TaskRole)]) -> Tasks {
    all.iter().map(|(partition, role)| Task { id: ("0".into(), *partition), role: *role }).collect()
}

impl ShardHarness {
    pub(super) fn streams_heartbeat(
        &mut self,
        request: StreamsHeartbeat,
    ) -> Result<StreamsHeartbeatResult, ErrorCode> {
        let mut pending = self.execute(|shard, context| {
            shard.streams_heartbeat(&"g".into(), request, context).map_err(|error| error.0)
        });
        self.replicate_all();
        pending.response().unwrap()
    }

    fn assigned_tasks(&mut self, request: StreamsHeartbeat) -> Option<Tasks> {
        self.streams_heartbeat(request).unwrap().common.assignment
    }

    fn streams_group(&self) -> &StreamsGroup {
        self.machine().groups_of().next().unwrap()
    }
}

const BOTH_TASKS: [(i32, TaskRole); 2] = [(0, TaskRole::Active), (1, TaskRole::Active)];

#[test]
fn nothing_is_assigned_until_the_topics_match_the_topology() {
    let mut harness = shard(&[]);
    harness.set_topics(&[]);
    let response = harness.streams_heartbeat(thread_heartbeat("a", 0, &[])).unwrap();
    assert!(matches!(response.statuses[..], [StreamsStatus::Topics(TopicProblem::MissingSources(_))]));
    assert_eq!((response.common.interval_ms, harness.streams_group().state()), (5_000, GroupState::NotReady));

    harness.set_topics(&[("t", 2)]);
    let response = harness.streams_heartbeat(thread_heartbeat("a", 2, &[])).unwrap();
    assert_eq!(
        Vec::from_iter(response.missing_topics.iter().map(|topic| (&*topic.name, topic.partitions))),
        [("changelog", 2)]
    );

    harness.set_topics(&[("t", 2), ("changelog", 3)]);
    let response = harness.streams_heartbeat(thread_heartbeat("a", 3, &[])).unwrap();
    assert!(matches!(response.statuses[..], [StreamsStatus::Topics(TopicProblem::WrongPartitionCounts(_))]));

    harness.set_topics(&[("t", 2), ("changelog", 2)]);
    assert_eq!(harness.assigned_tasks(thread_heartbeat("a", 4, &[])), Some(tasks(&BOTH_TASKS)));
}

#[test]
fn a_task_moves_after_revocation_and_its_old_owner_keeps_a_standby() {
    let mut harness = shard(&[("group.streams.num.standby.replicas", "1")]);
    harness.assigned_tasks(thread_heartbeat("a", 0, &[]));
    assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 0, &[])), Some(tasks(&[(0, TaskRole::Standby)])));

    let remaining = [(0, TaskRole::Active), (1, TaskRole::Standby)];
    assert_eq!(harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS)), Some(tasks(&remaining)));
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS)),
        Some(tasks(&remaining)),
        "the response may have been lost"
    );
    assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 3, &[(0, TaskRole::Standby)])), None);
    assert_eq!(harness.failover().streams_group().entries(), harness.streams_group().entries());

    harness.assigned_tasks(thread_heartbeat("a", 2, &remaining));
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("b", 3, &[(0, TaskRole::Standby)])),
        Some(tasks(&[(0, TaskRole::Standby), (1, TaskRole::Active)]))
    );
}

#[test]
fn a_stale_epoch_can_commit_for_retained_tasks() {
    let mut harness = shard(&[]);
    harness.assigned_tasks(thread_heartbeat("a", 0, &[]));
    harness.assigned_tasks(thread_heartbeat("b", 0, &[]));
    harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS));
    harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS[..1]));

    let outcomes = [0, 1].map(|partition| {
        harness.run_now(|shard, context| shard.commit(commit("a", 2, partition, 1), context).map(drop))
    });
    assert_eq!(outcomes, [Ok(()), Err(ErrorCode::StaleMemberEpoch)]);
}

#[test]
fn an_empty_group_can_change_type_and_keeps_its_offsets() {
    let mut harness = shard(&[]);
    harness.commit(0, 7);
    harness.assigned_tasks(thread_heartbeat("a", 0, &[]));
    harness.assigned_tasks(thread_heartbeat("a", -1, &[]));

    harness.send_join(join("classic", None));
    harness.replicate_all();
    assert_eq!(
        (harness.tombstones(), harness.failover().offset(0)),
        (vec![2, 22, 21, 19, 20, 23, 17], Some(7))
    );
}

#[test]
fn the_first_assignment_waits_as_long_as_configured() {
    for (group_value, delay_ms) in [(None, 700), (Some("900"), 900)] {
        let mut harness = shard(&[("group.streams.initial.rebalance.delay.ms", "700")]);
        if let Some(ms) = group_value {
            harness.set_config("g", "streams.initial.rebalance.delay.ms", ms);
        }
        harness.assigned_tasks(thread_heartbeat("a", 0, &[]));

        harness.advance(delay_ms - 1);
        assert_eq!(
            harness.streams_heartbeat(thread_heartbeat("a", 1, &[])).unwrap().statuses,
            [StreamsStatus::Delayed]
        );

        harness.advance(1);
        assert_eq!(harness.assigned_tasks(thread_heartbeat("a", 1, &[])), Some(tasks(&BOTH_TASKS)));
    }
}

#[test]
fn a_group_has_as_many_standbys_as_configured() {
    let standbys = |settings: &[(&str, &str)], group_value: Option<&str>| {
        let mut harness = shard(settings);
        if let Some(count) = group_value {
            harness.set_config("g", "streams.num.standby.replicas", count);
        }
        let members = ["a", "b", "c", "d"]
            .map(|member| (harness.assigned_tasks(thread_heartbeat(member, 0, &[])), Str::from(member)).1);
        members.iter().map(|id| harness.streams_group().target_assignment(id).len()).sum::<usize>() / 2 - 1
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
    let reported_settings = |harness: &mut ShardHarness| {
        let response = harness.streams_heartbeat(thread_heartbeat("a", 0, &[])).unwrap();
        let streams_settings = response.settings.unwrap().type_specific;
        (
            response.statuses,
            streams_settings.acceptable_recovery_lag,
            streams_settings.task_offset_interval_ms,
        )
    };

    assert_eq!(
        reported_settings(&mut harness),
        (vec![StreamsStatus::MissingTags(vec!["zone".into()])], 5, 20_000)
    );

    keys.iter()
        .zip(["Rack", "6", "30000"])
        .for_each(|(key, value)| harness.set_config("g", &format!("streams.{key}"), value));
    assert_eq!(
        reported_settings(&mut harness),
        (vec![StreamsStatus::MissingTags(vec!["Rack".into()])], 6, 30_000)
    );
}

/// `a` and `b` have one task each, which they received together with epoch 3.
fn running_group() -> ShardHarness {
    let mut harness = shard(&[("group.streams.assignment.interval.ms", "1000")]);
    harness.set_topics(&[("t", 2)]);
    harness.advance(1_000);
    harness.assigned_tasks(thread_heartbeat("a", 0, &[]));

    harness.set_topics(&[("t", 2), ("changelog", 2)]);
    harness.advance(1_000);
    assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 0, &[])), Some(tasks(&[(1, TaskRole::Active)])));
    assert_eq!(harness.assigned_tasks(thread_heartbeat("a", 2, &[])), Some(tasks(&[(0, TaskRole::Active)])));
    harness
}

#[test]
fn the_first_assignment_after_a_config_change_has_the_new_standbys() {
    let mut harness = running_group();
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("a", 3, &[])),
        None,
        "the epoch confirms the assignment"
    );

    harness.set_config("g", "streams.num.standby.replicas", "1");
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("a", 3, &[])),
        None,
        "the assignment interval has not passed"
    );

    harness.advance(1_000);
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("a", 3, &[])),
        Some(tasks(&[(0, TaskRole::Active), (1, TaskRole::Standby)]))
    );
    assert_eq!(
        harness.assigned_tasks(thread_heartbeat("b", 3, &[])),
        Some(tasks(&[(0, TaskRole::Standby), (1, TaskRole::Active)]))
    );

    harness.set_config("g", "streams.num.standby.replicas", "0");
    harness.advance(1_000);
    assert_eq!(harness.assigned_tasks(thread_heartbeat("a", 4, &[])), Some(tasks(&[(0, TaskRole::Active)])));
}

#[test]
fn every_config_that_the_assignor_reads_starts_one_rebalance() {
    for (key, value) in [("num.standby.replicas", "1"), ("rack.aware.assignment.tags", "zone")] {
        let mut harness = running_group();
        harness.set_config("g", &format!("streams.{key}"), value);
        for _ in 0..2 {
            harness.advance(1_000);
            harness.assigned_tasks(thread_heartbeat("a", 3, &[(0, TaskRole::Active)]));
            assert_eq!((harness.streams_group().epoch(), harness.streams_group().target_epoch()), (4, 4));
        }
    }
}

#[test]
fn a_task_that_was_added_within_an_epoch_is_sent_until_the_member_runs_it() {
    let mut harness = shard(&[]);
    harness.assigned_tasks(thread_heartbeat("a", 0, &[]));
    assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 0, &[])), Some(tasks(&[])));

    harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS));
    harness.assigned_tasks(thread_heartbeat("a", 2, &BOTH_TASKS[..1]));
    for _ in 0..2 {
        assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 3, &[])), Some(tasks(&BOTH_TASKS[1..])));
    }

    assert_eq!(
        harness.failover().assigned_tasks(thread_heartbeat("b", 3, &[])),
        Some(tasks(&BOTH_TASKS[1..]))
    );
    assert_eq!(harness.assigned_tasks(thread_heartbeat("b", 3, &BOTH_TASKS[1..])), None);
}

fn as_static(instance: &str, request: StreamsHeartbeat) -> StreamsHeartbeat {
    StreamsHeartbeat { instance_id: Some(instance.into()), ..request }
}

#[test]
fn a_static_member_can_repeat_its_join_but_not_change_its_instance_id() {
    let mut harness = shard(&[]);
    for _ in 0..2 {
        let response =
            harness.streams_heartbeat(as_static("i", thread_heartbeat("a", 0, &[]))).unwrap().common;
        assert_eq!((response.epoch, response.assignment), (2, Some(tasks(&BOTH_TASKS))));
    }

    let errors = [("b", "i"), ("a", "j")].map(|(member, instance)| {
        harness.streams_heartbeat(as_static(instance, thread_heartbeat(member, 0, &[]))).err()
    });
    assert_eq!(errors, [Some(ErrorCode::UnreleasedInstanceId), Some(ErrorCode::InvalidRequest)]);
}

#[test]
fn a_restarted_static_member_keeps_no_rack_or_tags_that_it_dropped() {
    let mut harness = shard(&[]);
    let rack_and_tags = |harness: &ShardHarness| {
        let member = harness.streams_group().members().values().next().unwrap();
        (member.rack_id.is_some(), member.tags.len())
    };
    let tags = Some([("zone".into(), "1".into())].into());
    let before = StreamsHeartbeat { rack_id: Some("rack".into()), tags, ..thread_heartbeat("a", 0, &[]) };
    harness.assigned_tasks(as_static("i", before));
    harness.assigned_tasks(as_static("i", thread_heartbeat("a", 2, &BOTH_TASKS)));
    assert_eq!(rack_and_tags(&harness), (true, 1));

    harness.assigned_tasks(as_static("i", thread_heartbeat("a", -2, &[])));
    let after = StreamsHeartbeat { member_id: "b".into(), ..thread_heartbeat("a", 0, &[]) };
    harness.assigned_tasks(as_static("i", after));
    assert_eq!((rack_and_tags(&harness), harness.streams_group().epoch()), ((false, 0), 3));
}

/// The join of a member whose topology co-partitions its three sources and two repartition topics. Each group
/// has the indexes of both kinds.
fn join_copartitioning(member: &str, epoch: i32, groups: &[(&[i16], &[i16])]) -> StreamsHeartbeat {
    let group = |(sources, repartitioned): &(&[i16], &[i16])| CopartitionGroup {
        source_topics: sources.to_vec(),
        repartition_source_topics: repartitioned.to_vec(),
        ..Default::default()
    };
    let subtopology = Subtopology {
        subtopology_id: "0".into(),
        source_topics: vec!["t".into(), "u".into(), "v".into()],
        repartition_source_topics: Vec::from(
            ["x", "y"].map(|name| TopicInfo { name: name.into(), ..Default::default() }),
        ),
        copartition_groups: groups.iter().map(group).collect(),
        ..Default::default()
    };
    let topology = Some(Arc::new(Topology::new(epoch, vec![subtopology])));
    StreamsHeartbeat { topology, ..thread_heartbeat(member, 0, &[]) }
}

#[test]
fn the_order_of_copartitioned_topics_is_stored_but_not_compared() {
    let mut harness = shard(&[]);
    let first = join_copartitioning("a", 0, &[(&[2], &[1, 0]), (&[1, 0], &[])]);
    harness.streams_heartbeat(first.clone()).unwrap();

    for mut harness in [harness.failover(), harness] {
        harness.streams_heartbeat(join_copartitioning("b", 0, &[(&[0, 1], &[]), (&[2], &[0, 1])])).unwrap();
        assert_eq!(harness.streams_group().topology(), first.topology.as_ref());
    }
}

#[test]
fn the_error_for_a_changed_topology_depends_on_its_epoch() {
    let mut harness = shard(&[]);
    harness.streams_heartbeat(join_copartitioning("a", 1, &[(&[0, 1], &[])])).unwrap();

    let errors = [0, 1, 2]
        .map(|epoch| harness.streams_heartbeat(join_copartitioning("b", epoch, &[(&[0, 2], &[])])).err());
    assert_eq!(errors, [None, Some(ErrorCode::StreamsInvalidTopologyEpoch), Some(ErrorCode::InvalidRequest)]);
}
