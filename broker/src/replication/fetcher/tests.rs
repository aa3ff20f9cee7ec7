//! Tests of the fetcher's requests and response handling.

use ottla_wire::messages::fetch_response::{EpochEndOffset, FetchableTopicResponse};
use ottla_wire::messages::list_offsets_response::{ListOffsetsPartitionResponse, ListOffsetsTopicResponse};
use ottla_wire::{Records, Uuid};

use super::super::requests::adapt_to_version;
use super::*;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);

fn key(partition: i32) -> TopicIdPartition {
    TopicIdPartition { topic_id: TOPIC, partition }
}

fn followed(partition: i32, leader_epoch: i32) -> FollowerAssignment {
    FollowerAssignment { name: TopicPartition::new("t", partition), leader_epoch }
}

fn at(offset: i64) -> FollowerPosition {
    FollowerPosition {
        offset: Offset(offset),
        last_epoch: LeaderEpoch(2),
        log_start: Offset(1),
        has_unverified_gap: false,
    }
}

fn fetcher(partitions: i32) -> Fetcher {
    let mut fetcher = Fetcher::new(FetchSettings {
        node_id: 9,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: 1000,
        partition_max_bytes: 100,
        backoff_ms: 1000,
    });
    fetcher.set_broker_epoch(77);
    (0..partitions)
        .for_each(|partition| fetcher.add_partition(key(partition), followed(partition, 3), at(10)));
    fetcher
}

fn expect_fetch(step: FetcherStep) -> FetchRequest {
    match step {
        FetcherStep::Fetch(request) => request,
        other => panic!("{other:?}"),
    }
}

/// The requested partitions, with their fetch offsets.
fn offsets(request: &FetchRequest) -> Vec<(i32, i64)> {
    let partitions = request.topics.iter().flat_map(|topic| &topic.partitions);
    partitions.map(|partition| (partition.partition, partition.fetch_offset)).collect()
}

fn response(session_id: i32, partitions: Vec<PartitionData>) -> FetchResponse {
    let topic = FetchableTopicResponse { topic_id: TOPIC, partitions, ..Default::default() };
    FetchResponse { session_id, responses: vec![topic], ..Default::default() }
}

fn data(partition_index: i32, records: &'static [u8]) -> PartitionData {
    PartitionData {
        partition_index,
        high_watermark: 8,
        log_start_offset: 0,
        records: Some(Records::Bytes(Bytes::from_static(records))),
        ..Default::default()
    }
}

fn failed(partition_index: i32, error: ErrorCode) -> PartitionData {
    PartitionData { error_code: error.code(), ..data(partition_index, b"") }
}

fn offset_response(offset: i64) -> ListOffsetsResponse {
    ListOffsetsResponse {
        topics: vec![ListOffsetsTopicResponse {
            name: "t".into(),
            partitions: vec![ListOffsetsPartitionResponse { offset, ..Default::default() }],
            ..Default::default()
        }],
        ..Default::default()
    }
}

#[test]
fn a_fetch_has_the_replica_state_and_position() {
    let request = expect_fetch(fetcher(1).step(Millis(0)));
    assert_eq!((request.replica_state.replica_id, request.replica_state.replica_epoch), (9, 77));
    let partition = &request.topics[0].partitions[0];
    assert_eq!((partition.current_leader_epoch, partition.fetch_offset), (3, 10));
    assert_eq!((partition.last_fetched_epoch, partition.log_start_offset), (2, 1));

    let old = adapt_to_version(request, 14);
    assert_eq!((old.replica_id, old.replica_state.replica_id), (9, -1));
}

#[test]
fn appends_fetched_records_and_advances_the_offset() {
    let mut fetcher = fetcher(2);
    expect_fetch(fetcher.step(Millis(0)));
    let commands = fetcher.on_fetch_response(response(5, vec![data(0, b"batch"), data(1, b"")]), Millis(1));
    let leader = LeaderBounds { high_watermark: Offset(8), log_start: Offset(0) };
    let append = |records| LogAction::Append { from: Offset(10), records, leader };
    assert_eq!(commands[0].action, append(Bytes::from_static(b"batch")));
    assert_eq!(commands[1].action, append(Bytes::new()), "it carries the high watermark");

    fetcher.complete_command(&commands[0], Some(at(15)), Millis(2));
    fetcher.complete_command(&commands[1], Some(at(10)), Millis(2));
    let next = expect_fetch(fetcher.step(Millis(2)));
    assert_eq!((next.session_id, next.session_epoch, offsets(&next)), (5, 1, vec![(0, 15)]));
    assert_eq!(fetcher.on_fetch_response(response(5, vec![data(1, b"")]), Millis(3)), [], "nothing new");
}

#[test]
fn the_high_watermark_of_a_stale_append_is_fetched_again() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    let mut commands = fetcher.on_fetch_response(response(5, vec![data(0, b"batch")]), Millis(1));
    commands[0].is_stale = true;
    fetcher.complete_command(&commands[0], Some(at(15)), Millis(2));

    let next = expect_fetch(fetcher.step(Millis(2)));
    assert_eq!((next.session_epoch, offsets(&next)), (0, vec![(0, 15)]));
    assert_eq!(fetcher.on_fetch_response(response(6, vec![data(0, b"")]), Millis(3)).len(), 1);
}

#[test]
fn a_failed_append_is_retried_after_a_backoff() {
    let mut fetcher = fetcher(2);
    expect_fetch(fetcher.step(Millis(0)));
    let commands = fetcher.on_fetch_response(response(5, vec![data(0, b"batch")]), Millis(1));
    fetcher.complete_command(&commands[0], None, Millis(100));

    let next = expect_fetch(fetcher.step(Millis(101)));
    assert_eq!((offsets(&next).len(), next.forgotten_topics_data[0].partitions.as_slice()), (0, &[0][..]));
    assert_eq!(next.max_wait_ms, 500);

    fetcher.on_fetch_response(response(5, vec![]), Millis(601));
    assert_eq!(expect_fetch(fetcher.step(Millis(700))).max_wait_ms, 400, "ends with the backoff");

    fetcher.on_fetch_response(response(5, vec![]), Millis(1100));
    assert_eq!(offsets(&expect_fetch(fetcher.step(Millis(1100)))), [(0, 10)]);
}

#[test]
fn a_diverging_epoch_causes_a_truncation() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    let diverging_epoch = EpochEndOffset { epoch: 1, end_offset: 6, ..Default::default() };
    let diverged = PartitionData { diverging_epoch, ..data(0, b"") };
    let commands = fetcher.on_fetch_response(response(5, vec![diverged]), Millis(1));
    assert_eq!(commands[0].action, LogAction::Truncate { epoch: LeaderEpoch(1), end: Offset(6) });

    fetcher.complete_command(&commands[0], Some(at(6)), Millis(2));
    assert_eq!(offsets(&expect_fetch(fetcher.step(Millis(2)))), [(0, 6)]);
}

#[test]
fn an_out_of_range_error_causes_list_offsets_requests() {
    let mut fetcher = fetcher(2);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.on_fetch_response(response(5, vec![failed(0, ErrorCode::OffsetOutOfRange)]), Millis(1));

    let FetcherStep::ListOffsets { latest, earliest } = fetcher.step(Millis(2)) else {
        panic!("bounds first")
    };
    assert_eq!((latest.replica_id, latest.topics[0].partitions.len()), (9, 1));
    assert_eq!(latest.topics[0].partitions[0].current_leader_epoch, 3);
    assert_eq!(earliest.topics[0].partitions[0].timestamp, -2);

    let commands = fetcher.on_list_offsets_responses(&offset_response(30), &offset_response(20), Millis(3));
    assert_eq!(commands[0].action, LogAction::ResetToRange { start: Offset(20), end: Offset(30) });

    fetcher.complete_command(&commands[0], Some(at(20)), Millis(4));
    assert_eq!(offsets(&expect_fetch(fetcher.step(Millis(4)))), [(0, 20)]);
}

#[test]
fn a_log_with_an_unverified_gap_is_fetched_only_once_the_leader_has_told_its_range() {
    let at_gap = FollowerPosition { has_unverified_gap: true, ..at(10) };
    let mut fetcher = fetcher(0);
    fetcher.add_partition(key(0), followed(0, 3), at_gap);
    assert!(matches!(fetcher.step(Millis(0)), FetcherStep::ListOffsets { .. }));

    let unknown = offset_response(-1);
    assert_eq!(fetcher.on_list_offsets_responses(&unknown, &unknown, Millis(1)), []);
    assert!(matches!(fetcher.step(Millis(1001)), FetcherStep::ListOffsets { .. }), "it asks again");

    let commands = fetcher.on_list_offsets_responses(&offset_response(30), &offset_response(0), Millis(1002));
    fetcher.complete_command(&commands[0], Some(at_gap), Millis(1003));
    assert_eq!(offsets(&expect_fetch(fetcher.step(Millis(1003)))), [(0, 10)]);
}

#[test]
fn an_offset_reset_without_progress_backs_off() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.on_fetch_response(response(5, vec![failed(0, ErrorCode::OffsetOutOfRange)]), Millis(1));

    let commands = fetcher.on_list_offsets_responses(&offset_response(30), &offset_response(0), Millis(3));
    fetcher.complete_command(&commands[0], Some(at(10)), Millis(4));
    assert_eq!(fetcher.step(Millis(5)), FetcherStep::Wait(Some(Millis(1004))));
}

#[test]
fn a_fenced_partition_waits_for_another_epoch() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.on_fetch_response(response(5, vec![failed(0, ErrorCode::FencedLeaderEpoch)]), Millis(1));
    assert_eq!(fetcher.step(Millis(100_000)), FetcherStep::Wait(None));

    fetcher.add_partition(key(0), followed(0, 4), at(10));
    let next = expect_fetch(fetcher.step(Millis(100_001)));
    assert_eq!(next.topics[0].partitions[0].current_leader_epoch, 4);
}

#[test]
fn ignores_a_response_for_an_older_leader_epoch() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.add_partition(key(0), followed(0, 4), at(10));
    assert_eq!(fetcher.on_fetch_response(response(5, vec![data(0, b"batch")]), Millis(1)), []);

    fetcher.remove_partition(&key(0));
    assert_eq!(fetcher.on_fetch_response(response(5, vec![data(0, b"batch")]), Millis(1)), []);
}

#[test]
fn a_response_discarded_while_leaderless_causes_a_full_fetch() {
    let mut fetcher = fetcher(2);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.remove_partition(&key(0));
    assert_eq!(fetcher.on_fetch_response(response(5, vec![data(0, b"")]), Millis(1)), []);

    fetcher.add_partition(key(0), followed(0, 4), at(10));
    let next = expect_fetch(fetcher.step(Millis(2)));
    assert_eq!((next.session_epoch, offsets(&next)), (0, vec![(0, 10), (1, 10)]), "a full fetch");
}

#[test]
fn a_failed_request_resets_the_session_after_a_backoff() {
    let mut fetcher = fetcher(1);
    expect_fetch(fetcher.step(Millis(0)));
    fetcher.on_fetch_response(response(5, vec![]), Millis(1));
    expect_fetch(fetcher.step(Millis(1)));

    fetcher.on_request_failed(Millis(2));
    assert_eq!(fetcher.step(Millis(3)), FetcherStep::Wait(Some(Millis(12))));
    let again = expect_fetch(fetcher.step(Millis(12)));
    assert_eq!((again.session_id, again.session_epoch, offsets(&again)), (5, 0, vec![(0, 10)]));

    let lost = FetchResponse { error_code: ErrorCode::FetchSessionIdNotFound.code(), ..Default::default() };
    fetcher.on_fetch_response(lost, Millis(1003));
    assert_eq!(expect_fetch(fetcher.step(Millis(1003))).session_id, 0, "at once");
}

#[test]
fn an_unknown_leader_epoch_causes_exponential_backoff() {
    let mut fetcher = fetcher(1);
    let mut now = Millis(0);
    let mut backoffs = Vec::new();
    for _ in 0..9 {
        expect_fetch(fetcher.step(now));
        fetcher.on_fetch_response(response(5, vec![failed(0, ErrorCode::UnknownLeaderEpoch)]), now);
        let FetcherStep::Wait(Some(until)) = fetcher.step(now) else { panic!("expected a backoff") };
        backoffs.push(until.since(now));
        now = until;
    }
    assert_eq!(backoffs, [10, 20, 40, 80, 160, 320, 640, 1000, 1000]);

    expect_fetch(fetcher.step(now));
    let commands = fetcher.on_fetch_response(response(5, vec![data(0, b"batch")]), now);
    fetcher.complete_command(&commands[0], Some(at(15)), now);
    expect_fetch(fetcher.step(now));
    fetcher.on_fetch_response(response(5, vec![failed(0, ErrorCode::UnknownLeaderEpoch)]), now);
    assert_eq!(fetcher.step(now), FetcherStep::Wait(Some(now.plus(10))));
}

#[test]
fn an_unreachable_leader_causes_exponential_backoff() {
    let mut fetcher = fetcher(1);
    let mut backoffs = Vec::new();
    for _ in 0..9 {
        fetcher.on_request_failed(Millis(0));
        let FetcherStep::Wait(Some(until)) = fetcher.step(Millis(0)) else { panic!("expected a backoff") };
        backoffs.push(until.0);
    }
    assert_eq!(backoffs, [10, 20, 40, 80, 160, 320, 640, 1000, 1000]);

    fetcher.on_fetch_response(response(5, vec![]), Millis(2000));
    fetcher.on_request_failed(Millis(2000));
    assert_eq!(fetcher.step(Millis(2000)), FetcherStep::Wait(Some(Millis(2010))));
}

#[test]
fn polling_for_a_tiered_bootstrap_backs_off_gradually() {
    let mut fetcher = fetcher(1);
    let mut now = Millis(0);
    let mut pauses = Vec::new();
    for _ in 0..100 {
        expect_fetch(fetcher.step(now));
        let commands = fetcher
            .on_fetch_response(response(5, vec![failed(0, ErrorCode::OffsetMovedToTieredStorage)]), now);
        fetcher.complete_command(&commands[0], Some(at(10)), now);
        let FetcherStep::Wait(Some(until)) = fetcher.step(now) else {
            panic!("the partition does not pause")
        };
        pauses.push(until.since(now));
        now = until;
    }

    assert_eq!([pauses[0], pauses[20], pauses[99]], [10, 20, 1000]);
}
