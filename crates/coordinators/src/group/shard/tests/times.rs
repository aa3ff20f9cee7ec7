//! Tests of the broker and group configs that share groups and streams groups have in common.

use super::streams::{shard, thread};
use super::*;

/// Sends a heartbeat, and returns the epoch and the interval from the response.
fn beat(world: &mut World, kind: &str, member: &str, epoch: i32) -> Result<(i32, i32), ErrorCode> {
    match kind {
        "share" => world.shares(member, epoch).map(|(it, _)| (it.epoch, it.interval_ms)),
        _ => world.streams(thread(member, epoch, &[])).map(|it| (it.beat.epoch, it.beat.interval_ms)),
    }
}

/// Creates a shard with these configs. The property names omit the group type prefix.
fn world(kind: &str, of_broker: &[(&str, &str)], of_group: &[(&str, &str)]) -> World {
    let keys: Vec<_> = of_broker.iter().map(|(key, _)| format!("group.{kind}.{key}")).collect();
    let mut world =
        shard(&Vec::from_iter(keys.iter().zip(of_broker).map(|(key, (_, value))| (&**key, *value))));
    if kind == "share" {
        // With topics, the group would not become stable until their share state is initialized.
        world.has_topics(&[]);
    }

    // Let the assignment interval elapse.
    world.pass(20_000);
    of_group.iter().for_each(|(key, value)| world.has_config("g", &format!("{kind}.{key}"), value));
    world
}

#[test]
fn heartbeats_and_sessions_are_as_long_as_configured() {
    for kind in ["share", "streams"] {
        let times = |of_broker: &[(&str, &str)], of_group: &[(&str, &str)]| {
            let mut world = world(kind, of_broker, of_group);
            let (epoch, _) = beat(&mut world, kind, "a", 0).unwrap();
            world.pass(25_000);
            let interval_ms = beat(&mut world, kind, "a", epoch).unwrap().1;

            let began = world.clock;
            while world.machine().progress()[0].members > 0 {
                world.pass(1_000);
            }
            (interval_ms, world.clock - began)
        };

        let set =
            |heartbeat, session| [("heartbeat.interval.ms", heartbeat), ("session.timeout.ms", session)];
        assert_eq!([times(&[], &[]), times(&set("6000", "50000"), &[])], [(5_000, 45_000), (6_000, 50_000)]);
        assert_eq!(times(&[], &set("7000", "55000")), (7_000, 55_000));

        let least = [("min.heartbeat.interval.ms", "2000"), ("min.session.timeout.ms", "30000")];
        assert_eq!(times(&least, &set("1", "2")), (2_000, 30_000));

        let most = [("max.heartbeat.interval.ms", "8000"), ("max.session.timeout.ms", "70000")];
        assert_eq!(times(&most, &set("90000", "99000")), (8_000, 70_000));
    }
}

#[test]
fn the_assignor_rests_as_long_as_configured() {
    for kind in ["share", "streams"] {
        let rest = |of_broker: &[(&str, &str)], own: Option<&str>| {
            let mut world =
                world(kind, of_broker, &Vec::from_iter(own.map(|ms| ("assignment.interval.ms", ms))));
            let began = world.clock;
            let (first, _) = beat(&mut world, kind, "a", 0).unwrap();
            while beat(&mut world, kind, "b", 0).unwrap().0 == first {
                world.pass(100);
            }
            world.clock - began
        };

        let usual = ("assignment.interval.ms", "500");
        assert_eq!([rest(&[usual], None), rest(&[usual], Some("700"))], [500, 700]);
        assert_eq!(rest(&[usual, ("min.assignment.interval.ms", "300")], Some("1")), 300);
        assert_eq!(rest(&[usual, ("max.assignment.interval.ms", "900")], Some("9000")), 900);
    }
}

#[test]
fn a_group_has_at_most_the_configured_members() {
    for kind in ["share", "streams"] {
        let mut world = world(kind, &[("max.size", "2")], &[]);
        let refusals = ["a", "b", "c"].map(|member| beat(&mut world, kind, member, 0).err());
        assert_eq!(refusals, [None, None, Some(ErrorCode::GroupMaxSizeReached)]);
    }
}
