//! Tests of the broker and group configs for consumer groups.

use super::*;

/// Measures the heartbeat interval and the session timeout of the only member of a stable group.
fn measure_timeouts(mut harness: ShardHarness) -> (i32, i64) {
    harness.send(join_heartbeat("a")).unwrap();
    harness.advance(25_000);
    let interval = harness.send(heartbeat("a", 2)).unwrap().interval_ms;

    let started_at = harness.clock;
    while !harness.group().members().is_empty() {
        harness.advance(1_000);
    }
    (interval, harness.clock - started_at)
}

#[test]
fn broker_configs_set_the_heartbeat_interval_and_session_timeout() {
    assert_eq!(measure_timeouts(shard(&[])), (5_000, 45_000));
    let settings =
        [("group.consumer.heartbeat.interval.ms", "6000"), ("group.consumer.session.timeout.ms", "50000")];
    assert_eq!(measure_timeouts(shard(&settings)), (6_000, 50_000));
}

#[test]
fn group_configs_are_clamped_to_the_brokers_bounds() {
    let with_overrides = |settings: &[(&str, &str)], heartbeat, session| {
        let harness = shard(settings);
        harness.set_config("g", "consumer.heartbeat.interval.ms", heartbeat);
        harness.set_config("g", "consumer.session.timeout.ms", session);
        measure_timeouts(harness)
    };

    assert_eq!(with_overrides(&[], "7000", "55000"), (7_000, 55_000));

    let lower = [
        ("group.consumer.min.heartbeat.interval.ms", "2000"),
        ("group.consumer.min.session.timeout.ms", "30000"),
    ];
    assert_eq!(with_overrides(&lower, "1", "2"), (2_000, 30_000));

    let upper = [
        ("group.consumer.max.heartbeat.interval.ms", "8000"),
        ("group.consumer.max.session.timeout.ms", "70000"),
    ];
    assert_eq!(with_overrides(&upper, "90000", "99000"), (8_000, 70_000));
}

#[test]
fn the_assignor_respects_the_assignment_interval() {
    let measure_interval = |settings: &[(&str, &str)], config: Option<(&str, &str, &str)>| {
        let mut harness = shard(settings);
        if let Some((group, key, value)) = config {
            harness.set_config(group, key, value);
        }
        harness.advance(20_000);
        harness.send(join_heartbeat("a")).unwrap();

        let started_at = harness.clock;
        while harness.send(join_heartbeat("b")).unwrap().epoch < 3 {
            harness.advance(500);
        }
        harness.clock - started_at
    };

    let key = "group.consumer.assignment.interval.ms";
    let group_config = |ms| Some(("g", "consumer.assignment.interval.ms", ms));
    assert_eq!(
        [
            measure_interval(&[], None),
            measure_interval(&[(key, "1500")], None),
            measure_interval(&[], Some(("", key, "2000")))
        ],
        [0, 1_500, 2_000]
    );
    assert_eq!(measure_interval(&[], group_config("2500")), 2_500);
    assert_eq!(
        measure_interval(&[("group.consumer.min.assignment.interval.ms", "500")], group_config("1")),
        500
    );
    assert_eq!(
        measure_interval(&[("group.consumer.max.assignment.interval.ms", "3000")], group_config("9000")),
        3_000
    );
}

#[test]
fn the_assignor_runs_inline_if_offloading_is_disabled() {
    for (settings, group_config) in
        [(&[("group.consumer.assignor.offload.enable", "false")][..], None), (&[], Some("false"))]
    {
        let mut harness = shard(settings);
        harness.set_topics(&[("t", 6_000)]);
        if let Some(value) = group_config {
            harness.set_config("g", "consumer.assignor.offload.enable", value);
        }
        assert_eq!((harness.send(join_heartbeat("a")).unwrap().epoch, harness.run_background_work()), (2, 0));
    }
}

#[test]
fn the_first_configured_assignor_is_the_default() {
    let range = "org.apache.kafka.coordinator.group.assignor.RangeAssignor,uniform";
    for (configured, expected) in
        [("uniform,range", "uniform"), (range, "range"), ("com.example.Own", "uniform")]
    {
        let mut harness = shard(&[("group.consumer.assignors", configured)]);
        harness.send(ConsumerHeartbeat { assignor: None, ..join_heartbeat("a") }).unwrap();
        assert_eq!(
            harness.group().assignor(&harness.machine().config.consumer.defaults.type_specific).name(),
            expected
        );
    }
}

#[test]
fn enforces_the_maximum_group_size() {
    let mut harness = shard(&[("group.consumer.max.size", "2")]);
    harness.add_two_members();
    assert_eq!(
        (harness.send(join_heartbeat("c")), harness.send(join_heartbeat("a")).is_ok()),
        (Err(ErrorCode::GroupMaxSizeReached), true)
    );
}

#[test]
fn regexes_are_refreshed_at_the_configured_interval() {
    for (settings, runs) in [(&[][..], 0), (&[("group.consumer.regex.refresh.interval.ms", "20000")], 1)] {
        let mut harness = shard(settings);
        harness.send(ConsumerHeartbeat { regex: Some("t".into()), ..join_heartbeat("a") }).unwrap();
        harness.run_background_work();

        harness.advance(20_000);
        harness.send(heartbeat("a", 2)).unwrap();
        assert_eq!(harness.run_background_work(), runs);
    }
}

#[test]
fn upgrades_and_downgrades_follow_the_migration_policy() {
    for (policy, upgrades, downgrades) in [
        ("Bidirectional", true, true),
        ("upgrade", true, false),
        ("downgrade", false, true),
        ("disabled", false, false),
    ] {
        let mut harness = shard(&[("group.consumer.migration.policy", policy)]);
        harness.create_classic_group(b"");
        assert_eq!(harness.send(join_heartbeat("a")).is_ok(), upgrades, "{policy}");

        let mut harness = shard(&[("group.consumer.migration.policy", policy)]);
        harness.send(join_heartbeat("a")).unwrap();
        assert_eq!(harness.rejoin_classic().is_ok(), upgrades || downgrades, "{policy}");
        harness.send(heartbeat("a", -1)).unwrap();
        assert_eq!(harness.states().len(), usize::from(downgrades), "{policy}");
    }
}
