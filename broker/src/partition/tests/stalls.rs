//! Partitions whose logs are locked by a write that waits for a stalled disk.

use super::*;

#[test]
fn readers_give_up_on_a_blocked_log_until_it_is_released() {
    let partition = Fixture::new(1, &[]).create(0);
    append(&partition, 3).unwrap();
    let size = partition.size();
    partition.with_log(|_| {
        assert!(matches!(partition.reader(), Err(PartitionError::Stalled)));
        assert!(partition.is_stalled());
        assert_eq!((partition.size(), partition.segment_count()), (size, 0));
    });
    assert!(!partition.is_stalled());
    assert_eq!(partition.reader().unwrap().last_stable_offset(), Offset(3));
}

#[test]
fn a_blocked_leader_steps_down_at_once_and_applies_its_metadata_later() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let appended = append(&partition, 3).unwrap();
    partition.with_log(|_| {
        fixture.elect(-1);
        assert_eq!(partition.committed_under(appended.leader_epoch), None);
        fixture.elect(NODE);
        assert!(matches!(append(&partition, 1), Err(ProduceError::NotLeader)));
        append(&fixture.create(1), 1).unwrap();
    });
    assert!(fixture.partitions.is_deferred(partition.name()));
    fixture.partitions.apply_deferred(&fixture.image);
    assert!(!fixture.partitions.is_deferred(partition.name()));
    assert_eq!(append(&partition, 1).unwrap().leader_epoch, LeaderEpoch(2));
    assert_eq!(partition.committed_under(appended.leader_epoch), None);
}

#[test]
fn the_batches_behind_a_rejected_one_wait_for_its_retry() {
    let (partition, now) = (Fixture::new(1, &[]).create(0), clock::now());
    let batch = |sequence| {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
        batch.push(Record { timestamp: now.0, ..Record::default() });
        batch.build()
    };
    partition.reject_stalled(&batch(0), now);
    let offset = |sequence| {
        let appended = partition.append(batch(sequence), Origin::Client, RequiredAcks::All, now);
        appended.map(|it| it.base_offset.0).map_err(|error| error.code())
    };
    assert_eq!([1, 0, 1].map(offset), [Err(ErrorCode::KafkaStorageError), Ok(0), Ok(1)]);
}
