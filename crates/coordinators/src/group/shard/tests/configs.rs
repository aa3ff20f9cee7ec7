//! Tests of the broker and group configs that share groups and streams groups have in common.

use super::streams::{shard, thread_heartbeat};
use super::*;

/// Sends a heartbeat, and returns the epoch and the interval from the response.
fn send_heartbeat(
    harness: &mut ShardHarness,
    kind: &str,
    member: &str,
    epoch: i32,
) -> Result<(i32, i32), ErrorCode> {
    match kind {
        "share" => {
            harness.share_heartbeat(member, epoch).map(|(response, _)| (response.epoch, response.interval_ms))
        }
        _ => harness
            .streams_heartbeat(thread_heartbeat(member, epoch, &[]))
            .map(|response| (response.common.epoch, response.common.interval_ms)),
    }
}

/// Creates a shard with these configs. The property names omit the group type prefix.
fn harness_for(kind: &str, broker_configs: &[(&str, &str)], group_configs: &[(&str, &str)]) -> ShardHarness {
    let keys: Vec<_> = broker_configs.iter().map(|(key, _)| format!("group.{kind}.{key}")).collect();
    let mut harness =
        shard(&Vec::from_iter(keys.iter().zip(broker_configs).map(|(key, (_, value))| (&**key, *value))));
    if kind == "share" {
        // With topics, the group would not become stable until their share state is initialized.
        harness.set_topics(&[]);
    }

    // Let the assignment interval elapse.
    harness.advance(20_000);
    for (key, value) in group_configs.iter() {
        harness.set_config("g", &format!("{kind}.{key}"), value);
    }
    harness
}

#[test]
fn uses_the_configured_heartbeat_interval_and_session_timeout() {
    for kind in ["share", "streams"] {
        let measure = |broker_configs: &[(&str, &str)], group_configs: &[(&str, &str)]| {
            let mut harness = harness_for(kind, broker_configs, group_configs);
            let (epoch, _) = send_heartbeat(&mut harness, kind, "a", 0).unwrap();
            harness.advance(25_000);
            let interval_ms = send_heartbeat(&mut harness, kind, "a", epoch).unwrap().1;

            let started_at = harness.clock;
            while harness.machine().progress()[0].members > 0 {
                harness.advance(1_000);
            }
            (interval_ms, harness.clock - started_at)
        };

        let set =
            |heartbeat, session| [("heartbeat.interval.ms", heartbeat), ("session.timeout.ms", session)];
        assert_eq!(
            [measure(&[], &[]), measure(&set("6000", "50000"), &[])],
            [(5_000, 45_000), (6_000, 50_000)]
        );
        assert_eq!(measure(&[], &set("7000", "55000")), (7_000, 55_000));

        let minimums = [("min.heartbeat.interval.ms", "2000"), ("min.session.timeout.ms", "30000")];
        assert_eq!(measure(&minimums, &set("1", "2")), (2_000, 30_000));

        let maximums = [("max.heartbeat.interval.ms", "8000"), ("max.session.timeout.ms", "70000")];
        assert_eq!(measure(&maximums, &set("90000", "99000")), (8_000, 70_000));
    }
}

#[test]
fn the_assignor_respects_the_assignment_interval() {
    for kind in ["share", "streams"] {
        let measure = |broker_configs: &[(&str, &str)], group_value: Option<&str>| {
            let mut harness = harness_for(
                kind,
                broker_configs,
                &Vec::from_iter(group_value.map(|ms| ("assignment.interval.ms", ms))),
            );
            let started_at = harness.clock;
            let (first, _) = send_heartbeat(&mut harness, kind, "a", 0).unwrap();
            while send_heartbeat(&mut harness, kind, "b", 0).unwrap().0 == first {
                harness.advance(100);
            }
            harness.clock - started_at
        };

        let interval = ("assignment.interval.ms", "500");
        assert_eq!([measure(&[interval], None), measure(&[interval], Some("700"))], [500, 700]);
        assert_eq!(measure(&[interval, ("min.assignment.interval.ms", "300")], Some("1")), 300);
        assert_eq!(measure(&[interval, ("max.assignment.interval.ms", "900")], Some("9000")), 900);
    }
}

#[test]
fn enforces_the_maximum_group_size() {
    for kind in ["share", "streams"] {
        let mut harness = harness_for(kind, &[("max.size", "2")], &[]);
        let errors = ["a", "b", "c"].map(|member| send_heartbeat(&mut harness, kind, member, 0).err());
        assert_eq!(errors, [None, None, Some(ErrorCode::GroupMaxSizeReached)]);
    }
}
