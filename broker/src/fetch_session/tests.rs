use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::{ErrorCode, Records, Str, Uuid};

use super::partitions::{RECHECK_BATCH_SIZE, SessionPartitions};
use super::table::{MAX_UNUSED_TIME, MIN_EVICTION_AGE};
use super::*;
use crate::partition::Isolation;
use crate::request::ConnectionState;

/// The partitions that an incremental request reads.
fn active(context: &FetchSessionContext) -> Vec<PartitionFetchParams> {
    let FetchSessionContext::Incremental(fetch) = context else { panic!("{context:?}") };
    let (_, targets) = fetch.targets(Isolation::LogEnd, |_| Err(ErrorCode::UnknownTopicId)).unwrap();
    targets.into_iter().map(|target| target.params).collect()
}

fn key(partition: i32) -> PartitionKey {
    PartitionKey { topic: Str::from("t"), topic_id: Uuid::ZERO, partition }
}

fn params(partition: i32, offset: i64) -> PartitionFetchParams {
    PartitionFetchParams {
        key: key(partition),
        leader_epoch: -1,
        offset,
        last_fetched_epoch: -1,
        log_start: -1,
        max_bytes: 1 << 20,
    }
}

fn data(partition: i32, high_watermark: i64, bytes: &'static [u8]) -> PartitionData {
    PartitionData {
        partition_index: partition,
        high_watermark,
        log_start_offset: 0,
        records: Some(Records::Bytes(Bytes::from_static(bytes))),
        ..Default::default()
    }
}

fn results(rows: &[(i32, i64, &'static [u8])]) -> Vec<(PartitionKey, PartitionData)> {
    rows.iter().map(|(p, hw, bytes)| (key(*p), data(*p, *hw, bytes))).collect()
}

fn partitions(rows: &[(PartitionKey, PartitionData)]) -> Vec<i32> {
    rows.iter().map(|row| row.0.partition).collect()
}

/// Opens a session for partitions 0 and 1, and responds with high watermark 5 for both.
fn open(sessions: &FetchSessionCache, now: Instant) -> i32 {
    let (context, all) = sessions.begin((0, 0), false, vec![params(0, 0), params(1, 0)], &[], now).unwrap();
    let (id, _) = sessions.finish(context, false, all, results(&[(0, 5, b""), (1, 5, b"")]), now);
    id
}

/// Opens a session for `count` partitions, of which the first has this error.
fn open_with(
    sessions: &FetchSessionCache,
    count: i32,
    is_follower: bool,
    error: ErrorCode,
    now: Instant,
) -> i32 {
    let requested = (0..count).map(|index| params(index, 0)).collect();
    let (context, all) = sessions.begin((0, 0), false, requested, &[], now).unwrap();
    let context = if is_follower { context.for_follower() } else { context };
    sessions.finish(context, false, all, failed(error), now).0
}

fn failed(error: ErrorCode) -> Vec<(PartitionKey, PartitionData)> {
    vec![(key(0), PartitionData { error_code: error.code(), ..data(0, -1, b"") })]
}

fn is_open(sessions: &FetchSessionCache, id: i32, now: Instant) -> bool {
    let wrong_epoch = sessions.begin((id, 99), false, vec![], &[], now).unwrap_err();
    wrong_epoch != ErrorCode::FetchSessionIdNotFound
}

/// Each error, whether a follower gets it, and whether its session stays.
const REFUSALS: [(ErrorCode, bool, bool); 7] = [
    (ErrorCode::TopicAuthorizationFailed, false, false),
    (ErrorCode::TopicAuthorizationFailed, true, false),
    (ErrorCode::UnknownTopicOrPartition, false, false),
    (ErrorCode::UnknownTopicOrPartition, true, true),
    (ErrorCode::UnknownTopicId, false, false),
    (ErrorCode::UnknownTopicId, true, true),
    (ErrorCode::NotLeaderOrFollower, false, true),
];

#[test]
fn a_refused_partition_opens_no_session() {
    for (error, is_follower, stays) in REFUSALS {
        let sessions = FetchSessionCache::new(10, 7);
        let id = open_with(&sessions, 2, is_follower, error, Instant::now());
        assert_eq!((id != 0, !sessions.is_empty()), (stays, stays), "{error:?}, follower: {is_follower}");
    }
}

#[test]
fn a_refused_partition_is_reported_and_closes_its_session_also_under_a_quota() {
    let now = Instant::now();
    for (error, is_follower, stays) in REFUSALS {
        for is_throttled in [false, true] {
            let sessions = FetchSessionCache::new(10, 7);
            let id = open_with(&sessions, 2, is_follower, ErrorCode::None, now);
            let (context, all) = sessions.begin((id, 1), false, vec![], &[], now).unwrap();

            let next_id = if is_throttled {
                sessions.finish_throttled(&context, &failed(error))
            } else {
                let (next_id, included) = sessions.finish(context, false, all, failed(error), now);
                assert_eq!(partitions(&included), [0]);
                next_id
            };
            assert_eq!((next_id, sessions.len()), if stays { (id, 1) } else { (0, 0) }, "{error:?}");
        }
    }
}

#[test]
fn a_session_cannot_grow_beyond_its_own_limit_or_the_total() {
    let now = Instant::now();
    for (per_session, total) in [(3, 100), (100, 3)] {
        let sessions = FetchSessionCache::new(10, 7).with_partition_limits(per_session, total);
        assert_eq!(open_with(&sessions, 4, false, ErrorCode::None, now), 0);

        let id = open(&sessions, now);
        sessions.begin((id, 1), false, vec![params(2, 0)], &[], now).unwrap();
        sessions.begin((id, 2), false, vec![params(3, 0)], &[key(0)], now).unwrap();
        let error = sessions.begin((id, 3), false, vec![params(4, 0)], &[], now).unwrap_err();
        assert_eq!((error, sessions.len()), (ErrorCode::FetchSessionIdNotFound, 0));

        assert_ne!(open_with(&sessions, 3, false, ErrorCode::None, now), 0, "its partitions are free again");
    }
}

#[test]
fn full_memory_evicts_the_sessions_of_departed_clients_but_not_of_connected_ones() {
    let sessions = FetchSessionCache::new(1000, 7).with_partition_limits(100, 6);
    let now = Instant::now();
    let connection = Arc::new(ConnectionState::default());
    let connected = open(&sessions, now);
    sessions.attach(connected, &connection);

    for _ in 0..50 {
        let departed = open(&sessions, now);
        assert_ne!(departed, 0);
        sessions.attach(departed, &Arc::default());
    }
    assert_eq!(sessions.len(), 3);

    assert_eq!(open_with(&sessions, 5, false, ErrorCode::None, now), 0);
    assert_eq!(sessions.len(), 3, "a failed attempt evicts nothing");
    assert_ne!(open_with(&sessions, 4, false, ErrorCode::None, now + Duration::from_secs(2)), 0);
    assert!(sessions.len() == 2 && is_open(&sessions, connected, now));
}

#[test]
fn a_follower_gets_the_memory_of_several_consumers() {
    let sessions = FetchSessionCache::new(1000, 7).with_partition_limits(100, 6);
    let now = Instant::now();
    for _ in 0..3 {
        open(&sessions, now);
    }

    assert_ne!(open_with(&sessions, 4, true, ErrorCode::None, now), 0);
    assert_eq!(sessions.len(), 2);
}

#[test]
fn only_unused_sessions_expire() {
    let sessions = FetchSessionCache::new(10, 7);
    let start = Instant::now();
    let [used, unused] = [open(&sessions, start), open(&sessions, start)];
    sessions.begin((used, 1), false, vec![], &[], start + MAX_UNUSED_TIME).unwrap();

    let later = start + MAX_UNUSED_TIME + Duration::from_secs(1);
    sessions.expire(later);
    assert!(is_open(&sessions, used, later) && !is_open(&sessions, unused, later));
}

#[test]
fn a_name_that_is_too_long_for_a_topic_never_enters_a_session() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let named = |length: usize| PartitionFetchParams {
        key: PartitionKey { topic: "t".repeat(length).into(), ..key(0) },
        ..params(0, 0)
    };

    for (length, opens_session) in [(250, false), (249, true)] {
        let (context, all) = sessions.begin((0, 0), false, vec![named(length)], &[], now).unwrap();
        assert_eq!(all, [named(length)]);
        assert_eq!(sessions.finish(context, false, all, vec![], now).0 != 0, opens_session);
    }

    for (requested, forgotten) in [(vec![named(250)], vec![]), (vec![], vec![named(250).key])] {
        let id = open(&sessions, now);
        let error = sessions.begin((id, 1), false, requested, &forgotten, now).unwrap_err();
        assert_eq!((error, sessions.len()), (ErrorCode::FetchSessionIdNotFound, 1));
    }
}

#[test]
fn an_incremental_response_includes_only_changed_partitions() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);
    assert!(id > 0);

    let (context, all) = sessions.begin((id, 1), false, vec![], &[], now).unwrap();
    assert_eq!(active(&context).len(), 2, "both are remembered");
    let (same, included) = sessions.finish(context, false, all, results(&[(0, 5, b""), (1, 6, b"")]), now);
    assert_eq!((same, partitions(&included)), (id, vec![1]));
}

#[test]
fn a_partition_is_included_while_it_fails_and_once_after_it_recovers() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);

    for (epoch, error, expected) in [(1, 6, vec![0]), (2, 6, vec![0]), (3, 0, vec![0]), (4, 0, vec![])] {
        let (context, all) = sessions.begin((id, epoch), false, vec![], &[], now).unwrap();
        let mut rows = results(&[(0, 5, b""), (1, 5, b"")]);
        rows[0].1.error_code = error;
        let (_, included) = sessions.finish(context, false, all, rows, now);
        assert_eq!(partitions(&included), expected, "epoch {epoch}");
    }
}

#[test]
fn a_partition_that_returned_records_is_read_last() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);

    let (context, all) = sessions.begin((id, 1), false, vec![], &[], now).unwrap();
    sessions.finish(context, false, all, results(&[(0, 6, b"x"), (1, 5, b"")]), now);

    let (context, _) = sessions.begin((id, 2), false, vec![], &[], now).unwrap();
    assert_eq!(active(&context).iter().map(|w| w.key.partition).collect::<Vec<_>>(), [1, 0]);
}

#[test]
fn partitions_are_added_changed_and_forgotten() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);

    let (context, _) =
        sessions.begin((id, 1), false, vec![params(0, 9), params(2, 0)], &[key(1)], now).unwrap();
    assert_eq!(active(&context), [params(0, 9), params(2, 0)]);

    let (context, all) = sessions.begin((id, 2), false, vec![], &[key(0), key(2)], now).unwrap();
    assert!(
        all.is_empty() && matches!(context, FetchSessionContext::Sessionless),
        "an empty session is closed"
    );
    assert!(sessions.is_empty());
}

#[test]
fn rejects_a_wrong_session_id_epoch_or_topic_id_usage() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);

    let error = |id, epoch, by_id| sessions.begin((id, epoch), by_id, vec![], &[], now).unwrap_err();
    assert_eq!(error(id + 1, 1, false), ErrorCode::FetchSessionIdNotFound);
    assert_eq!(error(id, 2, false), ErrorCode::InvalidFetchSessionEpoch);
    assert_eq!(error(id, 1, true), ErrorCode::FetchSessionTopicIdError);
}

#[test]
fn the_final_epoch_closes_the_session() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);

    let (context, all) = sessions.begin((id, -1), false, vec![params(0, 0)], &[], now).unwrap();
    assert!(matches!(context, FetchSessionContext::Sessionless) && all.len() == 1 && sessions.is_empty());
}

#[test]
fn a_full_cache_evicts_only_stale_sessions() {
    let sessions = FetchSessionCache::new(1, 7);
    let start = Instant::now();
    let first = open(&sessions, start);
    assert_eq!(open(&sessions, start), 0, "no slot, no session");

    let later = start + MIN_EVICTION_AGE + Duration::from_secs(1);
    let second = open(&sessions, later);
    assert!(second > 0 && second != first && sessions.len() == 1);
}

#[test]
fn a_follower_session_evicts_a_consumer_session_but_not_vice_versa() {
    let sessions = FetchSessionCache::new(1, 7);
    let now = Instant::now();
    open(&sessions, now);
    let full = |is_follower: bool| {
        let (context, all) = sessions.begin((0, 0), false, vec![params(0, 0)], &[], now).unwrap();
        let context = if is_follower { context.for_follower() } else { context };
        sessions.finish(context, false, all, results(&[(0, 5, b"")]), now).0
    };

    assert_eq!(full(false), 0, "a consumer cannot evict a fresh session");
    let id = full(true);
    assert!(id > 0);
    assert_eq!(full(false), 0);
    assert!(sessions.begin((id, 1), false, vec![], &[], now).is_ok());
}

#[test]
fn a_superseded_request_cannot_mark_partitions_idle() {
    let sessions = FetchSessionCache::new(10, 7);
    let now = Instant::now();
    let id = open(&sessions, now);
    let requests = [1, 2].map(|epoch| sessions.begin((id, epoch), false, vec![], &[], now).unwrap().0);

    for (request, still_active) in requests.iter().zip([2, 1]) {
        let FetchSessionContext::Incremental(fetch) = request else { panic!("{request:?}") };
        let target = FetchTarget { params: params(0, 0), partition: Err(ErrorCode::UnknownTopicId) };
        fetch.set_idle([target].iter(), |_, _| true);
        assert_eq!(active(&requests[1]).len(), still_active);
    }
}

#[test]
fn idle_partitions_are_rechecked_in_round_robin_batches() {
    let mut session = SessionPartitions::default();
    session.update((0..300).map(|index| params(index, 0)).collect(), &[]);
    let mut read_at = |now, acl_version| {
        let reader =
            SessionReader { isolation: Isolation::LogEnd, follower: None, is_valid: true, acl_version };
        session.set_reader(reader, Millis(now), 10);
        let (_, targets) = session.targets(Isolation::LogEnd, |_| Err(ErrorCode::UnknownTopicId));
        for target in targets.iter() {
            session.set_idle(&target.params.key);
        }
        Vec::from_iter(targets.iter().map(|target| target.params.key.partition))
    };

    assert_eq!((read_at(0, 0).len(), read_at(9, 0).len()), (300, 0));
    let rechecks = [10, 20, 30].map(|now| read_at(now, 0));
    assert!(rechecks.iter().all(|batch| batch.len() == RECHECK_BATCH_SIZE));
    assert!((0..300).all(|index| rechecks.concat().contains(&index)));

    assert_eq!(read_at(31, 1).len(), 300, "the ACLs have changed");
}

#[test]
fn keys_differ_by_name_id_or_index() {
    let named = |topic: &str| PartitionKey { topic: Str::from(topic), ..key(0) };
    let with_id = |byte| PartitionKey { topic_id: Uuid::from_bytes([byte; 16]), ..named("") };
    let keys = || [key(0), key(1), named("u"), named("tt"), named(""), with_id(1), with_id(2)];

    for (row, one) in keys().iter().enumerate() {
        for (column, other) in keys().iter().enumerate() {
            assert_eq!(one == other, row == column, "{one:?} and {other:?}");
        }
    }
}
