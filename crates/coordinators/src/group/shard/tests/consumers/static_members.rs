//! Tests of static members that join again.

use super::*;

#[test]
fn a_static_member_can_repeat_its_join() {
    let mut harness = shard(&[]);
    let first = harness.send(as_static(join_heartbeat("a")));
    let entries = harness.group().entries();

    for mut harness in [harness.failover(), harness] {
        let repeated = harness.send(as_static(join_heartbeat("a")));
        assert_eq!(assignment_of(repeated), assignment_of(first.clone()));
        assert_eq!(harness.group().entries(), entries);
        assert_eq!(harness.send(as_static(join_heartbeat("b"))), Err(ErrorCode::UnreleasedInstanceId));
    }
}

#[test]
fn a_fenced_static_member_rejoins_and_releases_what_it_was_revoking() {
    let mut harness = shard(&[]);
    harness.send(as_static(join_heartbeat("a"))).unwrap();
    harness.send(join_heartbeat("b")).unwrap();
    harness.send(as_static(heartbeat("a", 2))).unwrap();
    assert_eq!(harness.send(as_static(heartbeat("a", 9))), Err(ErrorCode::FencedMemberEpoch));

    assert_eq!(assignment_of(harness.send(as_static(join_heartbeat("a")))).1.unwrap().len(), 2);
    assert_eq!(assignment_of(harness.send(heartbeat("b", 3))).1.unwrap().len(), 2);
    assert_eq!((harness.group().epoch(), harness.group().state()), (3, GroupState::Stable));
}

#[test]
fn a_static_member_that_left_can_return_with_the_same_member_id() {
    let mut harness = shard(&[]);
    harness.send(as_static(join_heartbeat("a"))).unwrap();
    harness.send(as_static(heartbeat("a", -2))).unwrap();

    assert_eq!(assignment_of(harness.send(as_static(join_heartbeat("a")))), (2, Some(vec![0, 1, 2, 3])));
    assert_eq!(harness.group().current_assignment(&"a".into()).previous_epoch, 0);
    assert!(harness.tombstones().is_empty());
}

#[test]
fn a_member_cannot_change_its_instance_id() {
    let mut harness = shard(&[]);
    let with_instance = |member, instance: &str| ConsumerHeartbeat {
        instance_id: Some(instance.into()),
        ..join_heartbeat(member)
    };
    harness.send(with_instance("away", "i")).unwrap();
    harness.send(as_static(heartbeat("away", -2))).unwrap();
    harness.send(with_instance("static", "j")).unwrap();
    harness.send(join_heartbeat("dynamic")).unwrap();
    let entries = harness.group().entries();

    for (member, instance) in [("static", "i"), ("static", "new"), ("dynamic", "i"), ("dynamic", "new")] {
        assert_eq!(harness.send(with_instance(member, instance)), Err(ErrorCode::InvalidRequest));
    }
    assert_eq!(harness.group().entries(), entries);
}

#[test]
fn a_restarted_static_member_keeps_no_rack_assignor_or_regex_that_it_dropped() {
    let mut harness = shard(&[]);
    harness.set_topics(&[("t", 4), ("u", 1)]);
    let before =
        ConsumerHeartbeat { rack_id: Some("rack".into()), regex: Some("u".into()), ..join_heartbeat("old") };
    harness.send(as_static(before)).unwrap();
    harness.run_background_work();
    assert_eq!(assignment_of(harness.send(as_static(heartbeat("old", 2)))).1.unwrap().len(), 5);
    assert_eq!(harness.group().members()[&Str::from("old")].rack_id.as_deref(), Some("rack"));
    harness.send(as_static(heartbeat("old", -2))).unwrap();

    let after = ConsumerHeartbeat { assignor: None, ..join_heartbeat("new") };
    assert_eq!(harness.send(as_static(after)).unwrap().assignment, Some(partitions_of_t(&[0, 1, 2, 3])));
    let member = &harness.group().members()[&Str::from("new")];
    assert_eq!((&member.rack_id, &member.assignor, &*member.regex), (&None, &None, ""));
}

#[test]
fn a_static_member_that_restarts_with_the_classic_protocol_can_drop_its_rack() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("other")).unwrap();
    harness
        .send(as_static(ConsumerHeartbeat { rack_id: Some("rack".into()), ..join_heartbeat("old") }))
        .unwrap();

    harness.send_join(join("new", Some("i")));
    assert_eq!(harness.group().members()[&Str::from("new")].rack_id, None);
}
