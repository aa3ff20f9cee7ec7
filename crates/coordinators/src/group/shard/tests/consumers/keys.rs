//! Tests of the broker and group configs for consumer groups.

use super::*;

/// Measures the heartbeat interval and the session timeout of the only member of a stable group.
fn times(mut world: World) -> (i32, i64) {
    world.beats(joining("a")).unwrap();
    world.pass(25_000);
    let interval = world.beats(beat("a", 2)).unwrap().interval_ms;

    let began = world.clock;
    while !world.group().members().is_empty() {
        world.pass(1_000);
    }
    (interval, world.clock - began)
}

#[test]
fn heartbeats_and_sessions_are_as_long_as_the_broker_says() {
    assert_eq!(times(shard(&[])), (5_000, 45_000));
    let settings =
        [("group.consumer.heartbeat.interval.ms", "6000"), ("group.consumer.session.timeout.ms", "50000")];
    assert_eq!(times(shard(&settings)), (6_000, 50_000));
}

#[test]
fn a_groups_own_times_count_within_the_brokers_bounds() {
    let own = |settings: &[(&str, &str)], heartbeat, session| {
        let world = shard(settings);
        world.has_config("g", "consumer.heartbeat.interval.ms", heartbeat);
        world.has_config("g", "consumer.session.timeout.ms", session);
        times(world)
    };

    assert_eq!(own(&[], "7000", "55000"), (7_000, 55_000));

    let lower = [
        ("group.consumer.min.heartbeat.interval.ms", "2000"),
        ("group.consumer.min.session.timeout.ms", "30000"),
    ];
    assert_eq!(own(&lower, "1", "2"), (2_000, 30_000));

    let upper = [
        ("group.consumer.max.heartbeat.interval.ms", "8000"),
        ("group.consumer.max.session.timeout.ms", "70000"),
    ];
    assert_eq!(own(&upper, "90000", "99000"), (8_000, 70_000));
}

#[test]
fn the_assignor_rests_as_long_as_configured() {
    let rest = |settings: &[(&str, &str)], config: Option<(&str, &str, &str)>| {
        let mut world = shard(settings);
        config.into_iter().for_each(|(group, key, value)| world.has_config(group, key, value));
        world.pass(20_000);
        world.beats(joining("a")).unwrap();

        let began = world.clock;
        while world.beats(joining("b")).unwrap().epoch < 3 {
            world.pass(500);
        }
        world.clock - began
    };

    let key = "group.consumer.assignment.interval.ms";
    let own = |ms| Some(("g", "consumer.assignment.interval.ms", ms));
    assert_eq!(
        [rest(&[], None), rest(&[(key, "1500")], None), rest(&[], Some(("", key, "2000")))],
        [0, 1_500, 2_000]
    );
    assert_eq!(rest(&[], own("2500")), 2_500);
    assert_eq!(rest(&[("group.consumer.min.assignment.interval.ms", "500")], own("1")), 500);
    assert_eq!(rest(&[("group.consumer.max.assignment.interval.ms", "3000")], own("9000")), 3_000);
}

#[test]
fn an_assignor_that_is_not_offloaded_runs_at_once() {
    for (settings, own) in
        [(&[("group.consumer.assignor.offload.enable", "false")][..], None), (&[], Some("false"))]
    {
        let mut world = shard(settings);
        world.has_topics(&[("t", 6_000)]);
        own.into_iter().for_each(|value| world.has_config("g", "consumer.assignor.offload.enable", value));
        assert_eq!((world.beats(joining("a")).unwrap().epoch, world.works()), (2, 0));
    }
}

#[test]
fn the_first_configured_assignor_is_the_default() {
    let range = "org.apache.kafka.coordinator.group.assignor.RangeAssignor,uniform";
    for (configured, expected) in
        [("uniform,range", "uniform"), (range, "range"), ("com.example.Own", "uniform")]
    {
        let mut world = shard(&[("group.consumer.assignors", configured)]);
        world.beats(Heartbeat { assignor: None, ..joining("a") }).unwrap();
        assert_eq!(world.group().assignor(&world.machine().config.consumer.usual.own).name(), expected);
    }
}

#[test]
fn a_consumer_group_has_at_most_the_configured_members() {
    let mut world = shard(&[("group.consumer.max.size", "2")]);
    world.has_two_members();
    assert_eq!(
        (world.beats(joining("c")), world.beats(joining("a")).is_ok()),
        (Err(ErrorCode::GroupMaxSizeReached), true)
    );
}

#[test]
fn expressions_are_matched_again_as_often_as_configured() {
    for (settings, runs) in [(&[][..], 0), (&[("group.consumer.regex.refresh.interval.ms", "20000")], 1)] {
        let mut world = shard(settings);
        world.beats(Heartbeat { expression: Some("t".into()), ..joining("a") }).unwrap();
        world.works();

        world.pass(20_000);
        world.beats(beat("a", 2)).unwrap();
        assert_eq!(world.works(), runs);
    }
}

#[test]
fn groups_change_their_kind_as_the_policy_allows() {
    for (policy, up, down) in [
        ("Bidirectional", true, true),
        ("upgrade", true, false),
        ("downgrade", false, true),
        ("disabled", false, false),
    ] {
        let mut world = shard(&[("group.consumer.migration.policy", policy)]);
        world.has_classic_member(b"");
        assert_eq!(world.beats(joining("a")).is_ok(), up, "{policy}");

        let mut world = shard(&[("group.consumer.migration.policy", policy)]);
        world.beats(joining("a")).unwrap();
        assert_eq!(world.classic_rejoins().is_ok(), up || down, "{policy}");
        world.beats(beat("a", -1)).unwrap();
        assert_eq!(world.states().len(), usize::from(down), "{policy}");
    }
}
