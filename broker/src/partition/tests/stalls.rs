//! Partitions whose logs are locked by a write that waits for the disk.

use futures::FutureExt as _;
use ottla_log::FileAccess;

use super::*;

fn idempotent_batch(sequence: i32) -> bytes::Bytes {
    let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
    batch.push(Record { timestamp: clock::now().0, ..Record::default() });
    batch.build()
}

fn produce(partition: &Arc<Partition>, sequence: i32, mode: AppendMode) -> Result<i64, ProduceError> {
    let records = idempotent_batch(sequence);
    let acks = RequiredAcks::All;
    let appended = partition.append_from_client(records, acks, Verification::Skipped, mode, clock::now());
    appended.map(|info| info.base_offset.0)
}

#[test]
fn readers_do_not_wait_for_a_locked_log() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let size = append(&partition, 3).unwrap().size;

    partition.with_log(|_| {
        let reader = partition.reader().unwrap();
        let read = reader.read(Offset::ZERO, (size, false), Isolation::ReadUncommitted, FileAccess::Denied);
        assert_eq!(read.unwrap().records.len(), size);
        assert_eq!(partition.last_stable_offset(), Offset(3));
        assert_eq!((partition.size(), partition.segment_count()), (size as u64, 1));
        assert!(partition.offset_of_max_timestamp().unwrap().is_some());
    });
}

#[test]
fn a_nonblocking_append_fails_if_the_log_is_locked_or_must_roll() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let would_block = |sequence| {
        matches!(produce(&partition, sequence, AppendMode::NonBlocking), Err(ProduceError::WouldBlock))
    };

    partition.with_log(|log| {
        assert!(would_block(0));
        log.update_config(ottla_log::LogConfig { segment_bytes: 100, ..log.config().clone() });
    });
    assert_eq!(produce(&partition, 0, AppendMode::NonBlocking).unwrap(), 0);

    assert!(would_block(1));
    assert_eq!(produce(&partition, 1, AppendMode::MayBlock).unwrap(), 1);
    assert_eq!(partition.segment_count(), 2);
}

#[test]
fn a_blocked_leader_steps_down_at_once_and_applies_its_metadata_later() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let appended = append(&partition, 3).unwrap();
    partition.with_log(|_| {
        fixture.elect(-1);
        assert_eq!(partition.high_watermark_in_epoch(appended.leader_epoch), None);
        fixture.elect(NODE);
        assert!(matches!(append(&partition, 1), Err(ProduceError::NotLeader)));
        append(&fixture.create(1), 1).unwrap();
        fixture.partitions.forget_applied_updates();
    });
    assert!(fixture.partitions.has_deferred_update(partition.name()));

    while partition.has_pending_update() {
        std::thread::yield_now();
    }
    fixture.partitions.forget_applied_updates();
    assert!(!fixture.partitions.has_deferred_update(partition.name()));
    assert_eq!(append(&partition, 1).unwrap().leader_epoch, LeaderEpoch(2));
    assert_eq!(partition.high_watermark_in_epoch(appended.leader_epoch), None);
}

#[test]
fn the_batches_behind_a_rejected_one_wait_for_its_retry() {
    for error in [ProduceError::Stalled, ProduceError::TimedOut] {
        let mut fixture = Fixture::new(1, &[]);
        let partition = fixture.create(0);
        partition.reject(&idempotent_batch(0), error);

        let offset =
            |sequence| produce(&partition, sequence, AppendMode::MayBlock).map_err(|error| error.code());
        assert_eq!([1, 0, 1].map(offset), [Err(ErrorCode::KafkaStorageError), Ok(0), Ok(1)]);
    }
}

/// The result for an acks=1 batch after `event`. Its acknowledgment was delayed by a pending handover: the
/// controller may have elected another leader because of a disk stall.
fn delayed_ack_after(event: impl FnOnce(&mut Fixture, &Arc<Partition>)) -> Option<Result<(), ErrorCode>> {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let both = Some(vec![NODE, 2]);
    fixture.change(PartitionChangeRecord { replicas: both.clone(), isr: both, ..Default::default() });
    partition.directory().set_handover(Handover::Withdrawn { report_version: 2, offset: None });

    let appended = append(&partition, 1).unwrap();
    let mut waiting = Box::pin(partition.wait_acknowledgeable(&appended));
    assert!(waiting.as_mut().now_or_never().is_none());

    event(&mut fixture, &partition);
    waiting.now_or_never().map(|result| result.map_err(|error| error.code()))
}

#[test]
fn a_pending_handover_delays_acks_until_the_leader_is_known() {
    assert_eq!(delayed_ack_after(|_, partition| partition.notify_changed()), None);

    for (leader, expected) in [(NODE, Ok(())), (2, Err(ErrorCode::NotLeaderOrFollower))] {
        let result = delayed_ack_after(|fixture, partition| {
            fixture.elect(leader);
            assert!(partition.directory().set_handover(Handover::Settled));
        });
        assert_eq!(result, Some(expected));
    }
}

#[test]
fn a_pending_handover_does_not_delay_acks_for_committed_batches_or_an_isr_of_one() {
    let alone = PartitionChangeRecord { isr: Some(vec![NODE]), ..Default::default() };
    let without_successor = delayed_ack_after(|fixture, partition| {
        fixture.change(alone);
        assert!(partition.is_acknowledgeable(&append(partition, 1).unwrap()));
    });
    assert_eq!(without_successor, Some(Ok(())));

    let offset = Offset(1);
    let log_start = Offset::ZERO;
    let fetch = FollowerFetch { replica: 2, broker_epoch: NO_BROKER_EPOCH, offset, log_start, at: Millis(0) };
    let committed = delayed_ack_after(|_, partition| {
        partition.record_follower_fetch(&fetch, -1);
    });
    assert_eq!(committed, Some(Ok(())));
}
