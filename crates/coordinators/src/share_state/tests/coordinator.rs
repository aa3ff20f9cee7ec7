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
    let mut harness = World::new(config, ShareState::settings(&config));
    harness.image.store(Arc::new(image(&[("t", 2)])));

    for partition in 0..2 {
        harness.read(|shard, context| shard.initialise(&key(partition), 1, 0, context)).unwrap();
    }
    harness.settle();
    harness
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

fn write(harness: &mut World, leader_epoch: i32, update: &Update) -> Result<(), ErrorCode> {
    let mut pending =
        harness.decide(|shard, context| shard.write(&key(0), (leader_epoch, 1), update, context));
    harness.settle();
    pending.answer().unwrap()
}

fn state(harness: &mut World, partition: i32) -> Option<Stored> {
    harness.read(|shard, context| shard.summary(&key(partition), context).unwrap().cloned())
}

/// The types of the records in the log.
fn kinds(harness: &World) -> Vec<u8> {
    let records = |batch| parsed(batch).records().unwrap().map(|record| record.unwrap().key.unwrap()[1]);
    harness.log.lock().batches.iter().flat_map(records).collect()
}

#[test]
fn a_delayed_update_does_not_revert_progress() {
    let mut harness = world(&[]);
    let earlier = update(2, 7, 1, RecordState::Available);
    let later = update(4, 7, 2, RecordState::Acknowledged);

    write(&mut harness, 0, &later).unwrap();
    write(&mut harness, 0, &earlier).unwrap();

    let stored = state(&mut harness.successor(), 0).unwrap();
    assert_eq!((stored.start, stored.delivery_states()), (4, &later.delivery_states[..]));
}

#[test]
fn a_read_fences_earlier_leaders_even_after_a_failover() {
    let mut harness = world(&[]);
    harness.read(|shard, context| shard.read(&key(0), 3, context)).unwrap();
    harness.settle();

    let change = update(1, 1, 1, RecordState::Available);
    assert_eq!(write(&mut harness.successor(), 2, &change), Err(ErrorCode::FencedLeaderEpoch));

    harness.read(|shard, context| shard.initialise(&key(0), 2, 0, context)).unwrap();
    assert_eq!(write(&mut harness, 3, &change), Err(ErrorCode::FencedStateEpoch));
}

#[test]
fn snapshots_and_prunes_at_the_configured_intervals() {
    let mut harness = world(&[
        ("share.coordinator.snapshot.update.records.per.snapshot", "2"),
        ("share.coordinator.state.topic.prune.interval.ms", "1000"),
    ]);
    for offset in 1..5 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    harness.pass(999);
    assert_eq!(kinds(&harness), [0, 0, 1, 1, 0, 1]);

    harness.pass(1);
    assert_eq!(kinds(&harness).len(), 8, "nothing is pruned before the snapshots are replicated");

    harness.settle();
    harness.pass(5_000);
    assert_eq!(kinds(&harness), [0, 0]);
    assert_eq!(state(&mut harness, 0).unwrap().delivery_states()[0].size(), 4);
    for partition in 0..2 {
        assert_eq!(state(&mut harness.successor(), partition), state(&mut harness, partition));
    }
}

#[test]
fn the_log_is_not_pruned_if_appending_the_snapshots_fails() {
    let mut harness = world(&[]);
    for offset in 1..5 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.pass(300_000);
    harness.refuse(None);

    for offset in 5..8 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }
    assert_eq!(kinds(&harness).len(), 9);
}

#[test]
fn uses_the_configured_write_timeout_and_load_buffer_size() {
    let mut harness = world(&[
        ("share.coordinator.write.timeout.ms", "700"),
        ("share.coordinator.load.buffer.size", "123"),
    ]);

    let mut pending = harness.decide(|shard, context| shard.delete(&key(0), context));
    harness.pass(699);
    assert_eq!(pending.answer(), None);

    harness.pass(1);
    assert_eq!(pending.answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(harness.successor().log.lock().reads, [123, 123]);
}

#[test]
fn loading_removes_the_state_of_deleted_topics() {
    let harness = world(&[]);
    harness.image.store(Arc::default());
    let mut next = harness.successor();
    next.image.store(Arc::new(image(&[("t", 2)])));
    assert_eq!((state(&mut next, 0), state(&mut next, 1)), (None, None));
}

#[test]
fn a_key_round_trips_through_its_string_form() {
    let key = Key { group: "a:b".into(), ..key(7) };
    assert_eq!(Key::parse(&key.to_string()), Some(key));
    assert_eq!((Key::parse("g:7"), Key::parse(&format!(" :{}:7", topic_id("t")))), (None, None));
}

/// Initializes partition 0. Returns its start offset afterwards, and how many ranges of records it has.
fn initialise(harness: &mut World, state_epoch: i32, start: i64) -> (i64, usize) {
    harness.read(|shard, context| shard.initialise(&key(0), state_epoch, start, context)).unwrap();
    harness.settle();
    state(harness, 0).map(|stored| (stored.start, stored.delivery_states().len())).unwrap()
}

#[test]
fn a_duplicate_initialization_keeps_later_writes() {
    for (start, per_snapshot) in [(0, "500"), (5, "500"), (UNCHOSEN, "500"), (5, "1")] {
        let mut harness = world(&[("share.coordinator.snapshot.update.records.per.snapshot", per_snapshot)]);
        initialise(&mut harness, 1, start);
        for offset in 6..9 {
            write(&mut harness, 0, &update(offset, 0, 1, RecordState::Acknowledged)).unwrap();
        }
        write(&mut harness, 0, &update(9, 11, 1, RecordState::Acknowledged)).unwrap();

        assert_eq!(initialise(&mut harness.successor(), 1, start), (9, 1));
        assert_eq!(initialise(&mut harness, 1, start), (9, 1));

        harness.pass(300_000);
        harness.settle();
        assert_eq!(initialise(&mut harness, 1, start), (9, 1), "after the log was pruned");
        assert_eq!(initialise(&mut harness.successor(), 1, start), (9, 1), "after loading the pruned log");
    }
}

#[test]
fn an_initialization_with_another_offset_or_a_later_epoch_resets_the_state() {
    let mut harness = world(&[]);
    for (state_epoch, start) in [(1, UNCHOSEN), (1, 0), (1, 9), (2, 9), (2, UNCHOSEN), (3, UNCHOSEN)] {
        let change = update(9, 11, 1, RecordState::Acknowledged);
        harness.read(|shard, context| shard.write(&key(0), (0, state_epoch), &change, context)).unwrap();
        harness.settle();

        assert_eq!(initialise(&mut harness.successor(), state_epoch, start), (start, 0));
        assert_eq!(initialise(&mut harness, state_epoch, start), (start, 0));
    }
}

#[test]
fn the_retry_of_a_failed_initialization_is_not_a_duplicate() {
    let mut harness = world(&[]);
    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.decide(|shard, context| shard.initialise(&key(0), 1, 5, context));
    harness.settle();
    harness.refuse(None);

    assert_eq!(state(&mut harness, 0).unwrap().start, 0);
    assert_eq!(initialise(&mut harness, 1, 5), (5, 0));
}
