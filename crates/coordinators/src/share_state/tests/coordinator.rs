//! Tests of the share coordinator on the runtime. `tests/differential` compares its error codes with Apache
//! Kafka's.

use std::sync::Arc;

use ottla_config::Config;
use ottla_wire::ErrorCode;

use crate::group::shard::tests::consumers::{image, topic_id};
use crate::share_state::*;
use crate::testing::{Harness, parse_batch};

type ShareHarness = Harness<ShareState>;

fn key(partition: i32) -> SharePartitionKey {
    SharePartitionKey { group: "g".into(), topic_id: topic_id("t"), partition }
}

/// Creates a coordinator with partitions 0 and 1 of `t` initialized at state epoch 1.
fn new_harness(settings: &[(&str, &str)]) -> ShareHarness {
    let config = Config::from_overrides(settings).unwrap().group.share.coordinator;
    let mut harness = ShareHarness::new(config, ShareState::settings(&config));
    harness.image.store(Arc::new(image(&[("t", 2)])));

    for partition in 0..2 {
        harness.run_now(|shard, context| shard.initialize(&key(partition), 1, 0, context)).unwrap();
    }
    harness.replicate_all();
    harness
}

fn update(start: i64, offset: i64, delivery_count: i16, state: RecordState) -> ShareStateUpdate {
    ShareStateUpdate {
        version: 0,
        start,
        completed: 0,
        delivery_states: vec![OffsetRange {
            first: offset,
            last: offset,
            value: DeliveryState { delivery_count, state },
        }],
    }
}

fn write(harness: &mut ShareHarness, leader_epoch: i32, update: &ShareStateUpdate) -> Result<(), ErrorCode> {
    let mut pending =
        harness.execute(|shard, context| shard.write(&key(0), (leader_epoch, 1), update, context));
    harness.replicate_all();
    pending.response().unwrap()
}

fn state(harness: &mut ShareHarness, partition: i32) -> Option<StoredShareState> {
    harness.run_now(|shard, context| shard.summary(&key(partition), context).unwrap().cloned())
}

/// The types of the records in the log.
fn record_types(harness: &ShareHarness) -> Vec<u8> {
    let records = |batch| parse_batch(batch).records().unwrap().map(|record| record.unwrap().key.unwrap()[1]);
    harness.log.lock().batches.iter().flat_map(records).collect()
}

#[test]
fn a_delayed_update_does_not_revert_progress() {
    let mut harness = new_harness(&[]);
    let earlier = update(2, 7, 1, RecordState::Available);
    let later = update(4, 7, 2, RecordState::Acknowledged);

    write(&mut harness, 0, &later).unwrap();
    write(&mut harness, 0, &earlier).unwrap();

    let stored = state(&mut harness.failover(), 0).unwrap();
    assert_eq!((stored.start, stored.delivery_states()), (4, &later.delivery_states[..]));
}

#[test]
fn a_read_fences_earlier_leaders_even_after_a_failover() {
    let mut harness = new_harness(&[]);
    harness.run_now(|shard, context| shard.read(&key(0), 3, context)).unwrap();
    harness.replicate_all();

    let change = update(1, 1, 1, RecordState::Available);
    assert_eq!(write(&mut harness.failover(), 2, &change), Err(ErrorCode::FencedLeaderEpoch));

    harness.run_now(|shard, context| shard.initialize(&key(0), 2, 0, context)).unwrap();
    assert_eq!(write(&mut harness, 3, &change), Err(ErrorCode::FencedStateEpoch));
}

#[test]
fn snapshots_and_prunes_at_the_configured_intervals() {
    let mut harness = new_harness(&[
        ("share.coordinator.snapshot.update.records.per.snapshot", "2"),
        ("share.coordinator.state.topic.prune.interval.ms", "1000"),
    ]);
    for offset in 1..5 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    harness.advance(999);
    assert_eq!(record_types(&harness), [0, 0, 1, 1, 0, 1]);

    harness.advance(1);
    assert_eq!(record_types(&harness).len(), 8, "nothing is pruned before the snapshots are replicated");

    harness.replicate_all();
    harness.advance(5_000);
    assert_eq!(record_types(&harness), [0, 0]);
    assert_eq!(state(&mut harness, 0).unwrap().delivery_states()[0].size(), 4);
    for partition in 0..2 {
        assert_eq!(state(&mut harness.failover(), partition), state(&mut harness, partition));
    }
}

#[test]
fn the_log_is_not_pruned_if_appending_the_snapshots_fails() {
    let mut harness = new_harness(&[]);
    for offset in 1..5 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.advance(300_000);
    harness.fail_appends(None);

    for offset in 5..8 {
        write(&mut harness, 0, &update(0, offset, 1, RecordState::Acknowledged)).unwrap();
    }
    assert_eq!(record_types(&harness).len(), 9);
}

#[test]
fn uses_the_configured_write_timeout_and_load_buffer_size() {
    let mut harness = new_harness(&[
        ("share.coordinator.write.timeout.ms", "700"),
        ("share.coordinator.load.buffer.size", "123"),
    ]);

    let mut pending = harness.execute(|shard, context| shard.delete(&key(0), context));
    harness.advance(699);
    assert_eq!(pending.response(), None);

    harness.advance(1);
    assert_eq!(pending.response(), Some(Err(ErrorCode::CoordinatorNotAvailable)));
    assert_eq!(harness.failover().log.lock().reads, [123, 123]);
}

#[test]
fn loading_removes_the_state_of_deleted_topics() {
    let harness = new_harness(&[]);
    harness.image.store(Arc::default());
    let mut next = harness.failover();
    next.image.store(Arc::new(image(&[("t", 2)])));
    assert_eq!((state(&mut next, 0), state(&mut next, 1)), (None, None));
}

#[test]
fn a_key_round_trips_through_its_string_form() {
    let key = SharePartitionKey { group: "a:b".into(), ..key(7) };
    assert_eq!(SharePartitionKey::parse(&key.to_string()), Some(key));
    assert_eq!(
        (SharePartitionKey::parse("g:7"), SharePartitionKey::parse(&format!(" :{}:7", topic_id("t")))),
        (None, None)
    );
}

/// Initializes partition 0. Returns its start offset afterwards, and how many ranges of records it has.
fn initialize(harness: &mut ShareHarness, state_epoch: i32, start: i64) -> (i64, usize) {
    harness.run_now(|shard, context| shard.initialize(&key(0), state_epoch, start, context)).unwrap();
    harness.replicate_all();
    state(harness, 0).map(|stored| (stored.start, stored.delivery_states().len())).unwrap()
}

#[test]
fn a_duplicate_initialization_keeps_later_writes() {
    for (start, per_snapshot) in [(0, "500"), (5, "500"), (UNSET_START_OFFSET, "500"), (5, "1")] {
        let mut harness =
            new_harness(&[("share.coordinator.snapshot.update.records.per.snapshot", per_snapshot)]);
        initialize(&mut harness, 1, start);
        for offset in 6..9 {
            write(&mut harness, 0, &update(offset, 0, 1, RecordState::Acknowledged)).unwrap();
        }
        write(&mut harness, 0, &update(9, 11, 1, RecordState::Acknowledged)).unwrap();

        assert_eq!(initialize(&mut harness.failover(), 1, start), (9, 1));
        assert_eq!(initialize(&mut harness, 1, start), (9, 1));

        harness.advance(300_000);
        harness.replicate_all();
        assert_eq!(initialize(&mut harness, 1, start), (9, 1), "after the log was pruned");
        assert_eq!(initialize(&mut harness.failover(), 1, start), (9, 1), "after loading the pruned log");
    }
}

#[test]
fn an_initialization_with_another_offset_or_a_later_epoch_resets_the_state() {
    let mut harness = new_harness(&[]);
    for (state_epoch, start) in
        [(1, UNSET_START_OFFSET), (1, 0), (1, 9), (2, 9), (2, UNSET_START_OFFSET), (3, UNSET_START_OFFSET)]
    {
        let change = update(9, 11, 1, RecordState::Acknowledged);
        harness.run_now(|shard, context| shard.write(&key(0), (0, state_epoch), &change, context)).unwrap();
        harness.replicate_all();

        assert_eq!(initialize(&mut harness.failover(), state_epoch, start), (start, 0));
        assert_eq!(initialize(&mut harness, state_epoch, start), (start, 0));
    }
}

#[test]
fn the_retry_of_a_failed_initialization_is_not_a_duplicate() {
    let mut harness = new_harness(&[]);
    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.execute(|shard, context| shard.initialize(&key(0), 1, 5, context));
    harness.replicate_all();
    harness.fail_appends(None);

    assert_eq!(state(&mut harness, 0).unwrap().start, 0);
    assert_eq!(initialize(&mut harness, 1, 5), (5, 0));
}
