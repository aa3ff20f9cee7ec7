//! Transactions in one partition: verification guards, markers, the last stable offset, restarts and leader
//! changes.

use futures::FutureExt as _;
use ottla_common::transaction::{Guard, Marker};
use ottla_log::TimestampMs;
use ottla_log::cleaner::{CleanerBuffers, Unthrottled};

use super::*;

const PRODUCER: i64 = 7;
const NOW: TimestampMs = TimestampMs(1_000);
const OTHER: i32 = 2;

fn data(offset: i64, epoch: i16, sequence: i32) -> Bytes {
    let mut batch = BatchBuilder::new(offset).producer(PRODUCER, epoch, sequence).transactional(true);
    batch.push(Record {
        timestamp: NOW.0,
        key: Some("k".into()),
        value: Some(Bytes::from(vec![0; 1000])),
        ..Record::default()
    });
    batch.leader_epoch(0).build()
}

fn abort(producer_epoch: i16, transaction_version: i8) -> Marker {
    Marker { producer_id: PRODUCER, producer_epoch, coordinator_epoch: 3, commit: false, transaction_version }
}

fn guard(partition: &Partition, epoch: i16, sequence: i32, bumps: bool) -> Option<Guard> {
    partition.begin_verification(PRODUCER, epoch, sequence, bumps).unwrap()
}

fn write(partition: &Arc<Partition>, epoch: i16, sequence: i32, guard: Option<Guard>) -> ErrorCode {
    let records = data(0, epoch, sequence);
    let appended = partition.append_verified(records, AppendOrigin::Client, RequiredAcks::Leader, guard, NOW);
    appended.map_or_else(|error| error.code(), |_| ErrorCode::None)
}

/// Opens a transaction under epoch 0, with one record.
fn begin(partition: &Arc<Partition>) {
    assert_eq!(write(partition, 0, 0, guard(partition, 0, 0, false)), ErrorCode::None);
}

/// Partition 0, led here, with a second replica in sync.
fn replicated(fixture: &mut Fixture) -> Arc<Partition> {
    let partition = fixture.create(0);
    let both = Some(vec![NODE, OTHER]);
    let change = PartitionChangeRecord { replicas: both.clone(), isr: both, ..Default::default() };
    fixture.change(PartitionChangeRecord { leader: NODE, ..change });
    partition
}

fn aborted(partition: &Partition) -> Vec<(i64, i64)> {
    let read = partition.read(Offset::ZERO, 1 << 20, Isolation::ReadCommitted, true).unwrap();
    read.aborted.iter().map(|txn| (txn.first_offset.0, txn.last_offset.0)).collect()
}

#[test]
fn a_marker_invalidates_the_guard_of_a_late_batch() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    assert_eq!(write(&partition, 0, 0, None), ErrorCode::InvalidTxnState);

    let late = guard(&partition, 0, 0, false);
    partition.append_marker(abort(0, 1), NOW).unwrap();
    let next = guard(&partition, 0, 0, false);
    assert_eq!(write(&partition, 0, 0, late), ErrorCode::InvalidTxnState, "the old guard is invalid");
    assert_eq!(partition.last_stable_offset(), Offset(1));

    assert_eq!(write(&partition, 0, 0, next), ErrorCode::None);
    assert_eq!((guard(&partition, 0, 1, false), write(&partition, 0, 1, None)), (None, ErrorCode::None));
}

#[test]
fn a_late_retry_is_rejected_and_does_not_fail_the_next_transaction() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    begin(&partition);
    partition.append_marker(abort(0, 1), NOW).unwrap();

    let send = |sequence| write(&partition, 0, sequence, guard(&partition, 0, sequence, false));
    assert_eq!(
        [0, 2, 1, 0].map(send),
        [
            ErrorCode::UnknownProducerId,
            ErrorCode::OutOfOrderSequenceNumber,
            ErrorCode::None,
            ErrorCode::UnknownProducerId
        ]
    );
}

#[test]
fn in_version_2_the_next_transaction_is_verified_while_the_marker_is_in_flight() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    begin(&partition);

    let next = guard(&partition, 1, 0, true);
    partition.append_marker(abort(1, 2), NOW).unwrap();
    let old = partition.begin_verification(PRODUCER, 0, 1, true);
    assert_eq!(old.unwrap_err().code(), ErrorCode::InvalidProducerEpoch);
    assert_eq!(write(&partition, 1, 0, next), ErrorCode::None);

    let again = partition.append_marker(abort(1, 2), NOW);
    assert_eq!(
        again.unwrap_err().code(),
        ErrorCode::InvalidProducerEpoch,
        "it would abort the next transaction"
    );
    let former = partition.append_marker(Marker { coordinator_epoch: 2, ..abort(2, 2) }, NOW);
    assert_eq!(former.unwrap_err().code(), ErrorCode::TransactionCoordinatorFenced);
    assert_eq!((partition.last_stable_offset(), aborted(&partition)), (Offset(2), vec![(0, 1)]));
}

#[test]
fn later_batches_are_rejected_until_an_unverified_one_is_resent() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    guard(&partition, 0, 0, false);
    assert_eq!(write(&partition, 0, 1, guard(&partition, 0, 1, false)), ErrorCode::OutOfOrderSequenceNumber);

    partition.record_unverified(&ottla_wire::batch::BatchHeader::parse(&data(0, 0, 0)).unwrap());
    assert_eq!(write(&partition, 0, 1, guard(&partition, 0, 1, false)), ErrorCode::NotEnoughReplicas);

    begin(&partition);
    assert_eq!(write(&partition, 0, 1, None), ErrorCode::None);
}

#[test]
fn a_coordinator_writes_into_transactions_without_sequences() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let commit = |guard| {
        partition.append_verified(data(0, 4, -1), AppendOrigin::Coordinator, RequiredAcks::All, guard, NOW)
    };

    assert_eq!(commit(None).unwrap_err().code(), ErrorCode::InvalidTxnState);
    commit(guard(&partition, 4, -1, true)).unwrap();
    assert!(!commit(guard(&partition, 4, -1, true)).unwrap().duplicate);
    assert_eq!((partition.last_stable_offset(), partition.high_watermark()), (Offset(0), Offset(2)));
}

#[test]
fn a_guard_survives_an_epoch_bump_but_not_a_leader_change() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = replicated(&mut fixture);
    let before = guard(&partition, 0, 0, false);

    fixture.elect(OTHER);
    assert!(partition.begin_verification(PRODUCER, 0, 0, false).is_err());
    fixture.elect(NODE);
    assert_eq!(write(&partition, 0, 0, before), ErrorCode::NotLeaderOrFollower);

    let after = guard(&partition, 0, 0, false);
    fixture.elect(NODE);
    assert_eq!(write(&partition, 0, 0, after), ErrorCode::None);
}

#[test]
fn a_skipped_leader_epoch_invalidates_a_guard() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = replicated(&mut fixture);
    let before = guard(&partition, 0, 0, false);

    let mut later = crate::partition::Leadership::clone(&partition.leadership());
    later.epoch += 2;
    partition.update(None, later);
    assert_eq!(write(&partition, 0, 0, before), ErrorCode::NotLeaderOrFollower);
    begin(&partition);
}

#[test]
fn a_follower_exposes_a_transaction_once_its_marker_commits_and_reopens_it_on_truncation() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = replicated(&mut fixture);
    fixture.elect(OTHER);
    let epoch = partition.leadership().epoch;
    let follow = |records, committed| {
        let leader = LeaderBounds { high_watermark: Offset(committed), log_start: Offset::ZERO };
        partition.append_as_follower(epoch, partition.log_end_offset(), records, leader, NOW).unwrap();
    };

    let mut marker = abort(0, 1).batch(NOW).to_vec();
    ottla_wire::batch::patch_base_offset(&mut marker, 1).unwrap();
    follow(data(0, 0, 0), 0);
    follow(marker.into(), 1);
    assert_eq!(partition.last_stable_offset(), Offset(0));

    let waiter = Arc::new(Waiter::new(500));
    let isolation = Isolation::ReadCommitted;
    partition.watch(Arc::downgrade(&waiter), isolation, partition.wakeup_count(isolation));
    follow(Bytes::new(), 2);
    assert!(waiter.woken().now_or_never().is_some());
    assert_eq!((partition.last_stable_offset(), aborted(&partition)), (Offset(2), vec![(0, 1)]));

    partition.truncate_to_leader(epoch, (LeaderEpoch(0), Offset(1)), NOW).unwrap();
    assert_eq!((partition.last_stable_offset(), partition.high_watermark()), (Offset(0), Offset(1)));
    assert_eq!(
        partition.read_log(|log| log.aborted_transactions(Offset(0), Offset(9)).unwrap()),
        Some(vec![])
    );
}

#[test]
fn a_read_committed_fetch_is_woken_only_by_the_marker() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let waiting = |isolation| {
        let waiter = Arc::new(Waiter::new(500));
        assert!(partition.watch(Arc::downgrade(&waiter), isolation, partition.wakeup_count(isolation)));
        waiter
    };
    let committed = waiting(Isolation::ReadCommitted);
    let any = waiting(Isolation::ReadUncommitted);

    begin(&partition);
    assert!(any.woken().now_or_never().is_some() && committed.woken().now_or_never().is_none());

    partition.append_marker(Marker { commit: true, ..abort(0, 1) }, NOW).unwrap();
    assert!(committed.woken().now_or_never().is_some(), "although the marker is below min_bytes");
}

#[test]
fn an_open_transaction_survives_a_restart_and_the_deletion_of_its_first_record() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    begin(&partition);
    assert_eq!(write(&partition, 0, 1, None), ErrorCode::None);

    drop(partition);
    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!((partition.last_stable_offset(), guard(&partition, 0, 2, false)), (Offset(0), None));
    assert_eq!(partition.oldest_transaction_time(), Some(NOW));

    partition.delete_records(Some(Offset(1))).unwrap();
    assert_eq!(partition.last_stable_offset(), Offset(1));

    partition.append_marker(abort(0, 1), NOW).unwrap();
    assert_eq!((partition.last_stable_offset(), partition.oldest_transaction_time()), (Offset(3), None));
}

/// One record without a producer.
fn plain(offset: i64) -> Bytes {
    let mut batch = BatchBuilder::new(offset).leader_epoch(0);
    batch.push(Record { key: Some("p".into()), value: Some("v".into()), ..Record::default() });
    batch.build()
}

#[test]
fn markers_stay_while_a_replica_is_out_of_sync() {
    let mut fixture =
        Fixture::new(1, &[("log.cleanup.policy", "compact"), ("log.cleaner.delete.retention.ms", "0")]);
    let partition = fixture.create(0);
    begin(&partition);
    partition.append_marker(abort(1, 2), NOW).unwrap();
    partition.append_marker(abort(2, 2), NOW).unwrap();
    partition.with_log(|log| log.roll(NOW).and_then(|()| log.flush(NOW))).unwrap().unwrap();

    let first_after_cleanings = || {
        for _ in 0..4 {
            let cleaning = partition.begin_cleaning(&partition.cleanable(NOW).unwrap().unwrap());
            cleaning
                .unwrap()
                .unwrap()
                .run(&CleanerBuffers::default(), &mut Unthrottled, &&*partition, NOW)
                .unwrap();
            partition.end_cleaning();
        }
        partition.read_log(|log| log.read(Offset::ZERO, 1, Offset::MAX, true).unwrap().first_offset.0)
    };

    let both = || Some(vec![NODE, OTHER]);
    fixture.change(PartitionChangeRecord { replicas: both(), ..Default::default() });
    assert_eq!(first_after_cleanings(), Some(1), "the aborted record is still removed");

    fixture.change(PartitionChangeRecord { isr: both(), ..Default::default() });
    assert_eq!(first_after_cleanings(), Some(2));
}

#[test]
fn a_follower_fetches_an_open_transaction_again_if_another_leader_may_have_removed_its_marker() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = replicated(&mut fixture);
    fixture.elect(OTHER);
    let follow = |records| {
        let leader = LeaderBounds { high_watermark: Offset(99), log_start: Offset::ZERO };
        let epoch = partition.leadership().epoch;
        let end = partition.log_end_offset();
        let followed = partition.append_as_follower(epoch, end, records, leader, NOW);
        assert!(matches!(followed, Ok(()) | Err(FollowError::Moved { .. })), "{followed:?}");
        (partition.log_end_offset().0, partition.last_stable_offset().0)
    };

    follow(plain(0));
    follow(data(1, 0, 0));
    assert_eq!(follow(plain(5)), (6, 1), "a gap from the same leader is trusted");

    fixture.elect(OTHER);
    assert_eq!(follow(plain(6)), (7, 1), "nothing is missing");
    let warnings = warnings_of(|| assert_eq!(follow([plain(7), plain(9)].concat().into()), (1, 1)));
    assert_eq!((warnings.as_str(), partition.high_watermark()), ("", Offset(1)), "no record is lost");

    assert!(fixture.partitions.checkpoint_truncations());
    follow(data(1, 0, 0));
    assert_eq!(follow(plain(9)), (10, 1), "the transaction is refetched only once");
}

fn warnings_of(work: impl FnOnce()) -> String {
    let file = tempfile::NamedTempFile::new().unwrap();
    let subscriber =
        tracing_subscriber::fmt().with_max_level(tracing::Level::WARN).with_writer(file.reopen().unwrap());
    tracing::subscriber::with_default(subscriber.finish(), work);
    std::fs::read_to_string(file.path()).unwrap()
}

/// The offsets at which the shortcut for caught-up consumers applies. Checks it against a read of the log.
fn caught_up_offsets(partition: &Partition) -> Vec<i64> {
    let applies = |offset: &i64| {
        let Some(shortcut) = partition.read_caught_up(Offset(*offset)) else { return false };
        for isolation in [Isolation::ReadUncommitted, Isolation::ReadCommitted] {
            let read = partition.read(Offset(*offset), 1 << 20, isolation, true).unwrap();
            assert_eq!(format!("{shortcut:?}"), format!("{read:?}"));
        }
        true
    };
    (-1..5).filter(applies).collect()
}

#[test]
fn the_caught_up_shortcut_applies_only_at_a_stable_high_watermark() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = replicated(&mut fixture);
    let replicate_to = |offset| {
        let fetch = FollowerFetch {
            replica: OTHER,
            broker_epoch: NO_BROKER_EPOCH,
            offset: Offset(offset),
            log_start: Offset::ZERO,
            at: partition.context().now(),
        };
        partition.record_follower_fetch(&fetch, partition.leadership().epoch);
        assert_eq!(partition.high_watermark(), Offset(offset));
    };

    begin(&partition);
    assert_eq!(caught_up_offsets(&partition), [0]);

    replicate_to(1);
    assert!(caught_up_offsets(&partition).is_empty(), "the transaction is open");

    partition.append_marker(abort(0, 1), NOW).unwrap();
    assert!(caught_up_offsets(&partition).is_empty(), "its marker is not replicated");

    replicate_to(2);
    assert_eq!(caught_up_offsets(&partition), [2]);

    drop(partition.close());
    assert!(caught_up_offsets(&partition).is_empty(), "the partition is closed");
}
