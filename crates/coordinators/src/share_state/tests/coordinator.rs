//! Tests of the share coordinator on the runtime. `tests/differential` compares its error codes with Apache
//! Kafka's.

use std::sync::Arc;

use ottla_config::Config;
use ottla_wire::ErrorCode;

use crate::group::shard::tests::consumers::{image, topic_id};
use crate::share_state::*;
use crate::testing::{Rig, parsed};

type World = Rig<ShareState>;

fn key(partition: i32) -> Key {
    Key { group: "g".into(), topic_id: topic_id("t"), partition }
}

/// Creates a coordinator with partitions 0 and 1 of `t` initialized at state epoch 1.
fn world(settings: &[(&str, &str)]) -> World {
    let config = Config::from_overrides(settings).unwrap().group.share.coordinator;
    let mut world = World::new(config, ShareState::settings(&config));
    world.image.store(Arc::new(image(&[("t", 2)])));

    for partition in 0..2 {
        world.read(|it, turn| it.initialise(&key(partition), 1, 0, turn)).unwrap();
    }
    world.settle();
    world
}

fn update(start: i64, offset: i64, deliveries: i16, state: RecordState) -> Update {
    Update {
        version: 0,
        start,
        done: 0,
        delivery_states: vec![Span {
            first: offset,
            last: offset,
            value: DeliveryState { deliveries, state },
        }],
    }
}

fn write(world: &mut World, leader_epoch: i32, update: &Update) -> Result<(), ErrorCode> {
    let mut asked = world.decide(|it, turn| it.write(&key(0), (leader_epoch, 1), update, turn));
    world.settle();
    asked.answer().unwrap()
}

fn state(world: &mut World, partition: i32) -> Option<Stored> {
    world.read(|it, turn| it.summary(&key(partition), turn).unwrap().cloned())
}

/// The types of the records in the log.
fn kinds(world: &World) -> Vec<u8> {
    let records = |batch| parsed(batch).records().unwrap().map(|it| it.unwrap().key.unwrap()[1]);
    world.log.lock().batches.iter().flat_map(records).collect()
}

#[test]
fn an_update_that_comes_late_takes_nothing_back() {
    let mut world = world(&[]);
    let earlier = update(2, 7, 1, RecordState::Available);
    let later = update(4, 7, 2, RecordState::Acknowledged);

    write(&mut world, 0, &later).unwrap();
    write(&mut world, 0, &earlier).unwrap();

    let stored = state(&mut world.successor(), 0).unwrap();
    assert_eq!((stored.start, stored.delivery_states()), (4, &later.delivery_states[..]));
}

#[test]
fn a_reader_fences_earlier_leaders_under_any_coordinator() {
    let mut world = world(&[]);
    world.read(|it, turn| it.read(&key(0), 3, turn)).unwrap();
    world.settle();

    let change = update(1, 1, 1, RecordState::Available);
    assert_eq!(write(&mut world.successor(), 2, &change), Err(ErrorCode::FencedLeaderEpoch));

    world.read(|it, turn| it.initialise(&key(0), 2, 0, turn)).unwrap();
    assert_eq!(write(&mut world, 3, &change), Err(ErrorCode::FencedStateEpoch));
}

#[test]
fn snapshots_come_and_the_log_is_pruned_as_configured() {
    let mut world = world(&[
        ("share.coordinator.snapshot.update.records.per.snapshot", "2"),
        ("share.coordinator.state.topic.prune.interval.ms", "1000"),
    ]);
    for offset in 1..5 {
        write(&mut world, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    world.pass(999);
    assert_eq!(kinds(&world), [0, 0, 1, 1, 0, 1]);

    world.pass(1);
    assert_eq!(kinds(&world).len(), 8, "nothing goes before the snapshots are replicated");

    world.settle();
    world.pass(5_000);
    assert_eq!(kinds(&world), [0, 0]);
    assert_eq!(state(&mut world, 0).unwrap().delivery_states()[0].size(), 4);
    for partition in 0..2 {
        assert_eq!(state(&mut world.successor(), partition), state(&mut world, partition));
    }
}

#[test]
fn a_log_that_refuses_the_snapshots_is_not_pruned() {
    let mut world = world(&[]);
    for offset in 1..5 {
        write(&mut world, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    world.pass(300_000);
    world.refuse(None);

    for offset in 5..8 {
        write(&mut world, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }
    assert_eq!(kinds(&world).len(), 9);
}

#[test]
fn writes_wait_and_loads_read_as_configured() {
    let mut world = world(&[
        ("share.coordinator.write.timeout.ms", "700"),
        ("share.coordinator.load.buffer.size", "123"),
    ]);

    let mut asked = world.decide(|it, turn| it.delete(&key(0), turn));
    world.pass(699);
    assert_eq!(asked.answer(), None);

    world.pass(1);
    assert_eq!(asked.answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(world.successor().log.lock().reads, [123, 123]);
}

#[test]
fn the_states_of_a_deleted_topic_go_with_the_next_coordinator_at_the_latest() {
    let world = world(&[]);
    world.image.store(Arc::default());
    let mut next = world.successor();
    next.image.store(Arc::new(image(&[("t", 2)])));
    assert_eq!((state(&mut next, 0), state(&mut next, 1)), (None, None));
}

#[test]
fn a_key_is_read_as_it_is_written() {
    let key = Key { group: "a:b".into(), ..key(7) };
    assert_eq!(Key::parse(&key.to_string()), Some(key));
    assert_eq!((Key::parse("g:7"), Key::parse(&format!(" :{}:7", topic_id("t")))), (None, None));
}

/// Initializes partition 0. Returns its start offset afterwards, and how many ranges of records it has.
fn initialise(world: &mut World, state_epoch: i32, start: i64) -> (i64, usize) {
    world.read(|it, turn| it.initialise(&key(0), state_epoch, start, turn)).unwrap();
    world.settle();
    state(world, 0).map(|it| (it.start, it.delivery_states().len())).unwrap()
}

#[test]
fn a_duplicate_initialization_keeps_what_was_written_since() {
    for (start, per_snapshot) in [(0, "500"), (5, "500"), (UNCHOSEN, "500"), (5, "1")] {
        let mut world = world(&[("share.coordinator.snapshot.update.records.per.snapshot", per_snapshot)]);
        initialise(&mut world, 1, start);
        for offset in 6..9 {
            write(&mut world, 0, &update(offset, 0, 1, RecordState::Acknowledged)).unwrap();
        }
        write(&mut world, 0, &update(9, 11, 1, RecordState::Acknowledged)).unwrap();

        assert_eq!(initialise(&mut world.successor(), 1, start), (9, 1));
        assert_eq!(initialise(&mut world, 1, start), (9, 1));

        world.pass(300_000);
        world.settle();
        assert_eq!(initialise(&mut world, 1, start), (9, 1), "after the log was pruned");
        assert_eq!(initialise(&mut world.successor(), 1, start), (9, 1), "after loading the pruned log");
    }
}

#[test]
fn an_initialization_with_another_offset_or_a_later_epoch_resets_the_state() {
    let mut world = world(&[]);
    for (state_epoch, start) in [(1, UNCHOSEN), (1, 0), (1, 9), (2, 9), (2, UNCHOSEN), (3, UNCHOSEN)] {
        let change = update(9, 11, 1, RecordState::Acknowledged);
        world.read(|it, turn| it.write(&key(0), (0, state_epoch), &change, turn)).unwrap();
        world.settle();

        assert_eq!(initialise(&mut world.successor(), state_epoch, start), (start, 0));
        assert_eq!(initialise(&mut world, state_epoch, start), (start, 0));
    }
}

#[test]
fn an_initialization_that_the_log_refused_is_not_taken_for_the_original() {
    let mut world = world(&[]);
    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    world.decide(|it, turn| it.initialise(&key(0), 1, 5, turn));
    world.settle();
    world.refuse(None);

    assert_eq!(state(&mut world, 0).unwrap().start, 0);
    assert_eq!(initialise(&mut world, 1, 5), (5, 0));
}
