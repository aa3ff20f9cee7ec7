//! The metadata records, and the leader epoch histories that distinguish divergent logs.

use ottla_log::EpochStart;

use super::retention::deletions;
use super::*;

/// [`RemoteLog::missing_epochs`] of a replica that knows only this epoch, from this offset on.
fn missing_epochs(tier: &TieringFixture, log: &Log, (epoch, start): (i32, i64)) -> Vec<(i32, i64)> {
    let epochs = vec![EpochStart { epoch: LeaderEpoch(epoch), start: Offset(start) }];
    let mut recovered_epochs = tier.remote.missing_epochs(&Lineage { epochs, ..Lineage::of(&log.view()) });
    recovered_epochs.dedup_by_key(|entry| entry.epoch);
    recovered_epochs.iter().map(|entry| (entry.epoch.0, entry.start.0)).collect()
}

#[test]
fn after_an_unclean_election_the_new_history_is_uploaded_and_the_old_one_is_never_served() {
    let (mut tier, old_leader_log) = TieringFixture::of(&batches(0..30, 0), 10);
    let all = [batches(0..15, 0), batches(15..28, 1)].concat();
    let mut log = replica(&all, 7);
    assert_eq!(tier.remote.highest_offset(&Lineage::of(&log.view())), Some(Offset(14)));
    assert_eq!(tier.offload(&mut log), [7, 14, 21]);
    for (offset, index) in (0..).zip(0..all.len()) {
        tier.assert_reads(&log, offset, &all[index..]);
        let record = block_on(tier.reader(&log).find_timestamp(TimestampMs(offset))).unwrap().unwrap();
        assert_eq!((record.offset.0, record.leader_epoch.0), (offset, i32::from(offset >= 15)));
    }
    assert_eq!(
        [&old_leader_log, &log].map(|replica_log| tier.view(replica_log).is_stale_leader()),
        [true, false]
    );

    let mut view = tier.view(&log);
    assert_eq!(deletions(&view), []);
    view.config.retention_ms = 1;
    assert_eq!(deletions(&view), [(20, 30)]);
}

#[test]
fn lost_epochs_are_recovered_until_divergent_segments_make_them_ambiguous() {
    let (mut tier, log) =
        TieringFixture::of(&[batches(0..15, 0), batches(15..20, 2), batches(20..30, 5)].concat(), 10);
    assert_eq!(tier.remote.missing_epochs(&Lineage::of(&log.view())), []);
    assert_eq!(missing_epochs(&tier, &log, (5, 30)), [(0, 0), (2, 15), (5, 20)]);
    assert_eq!(missing_epochs(&tier, &log, (6, 30)), [(0, 0), (2, 15), (5, 20)]);
    assert_eq!(missing_epochs(&tier, &log, (4, 30)), []);
    tier.upload(export(&mut replica(&batches(0..20, 0), 10), 10));
    assert_eq!(missing_epochs(&tier, &log, (5, 30)), [(5, 20)]);
    assert_eq!(missing_epochs(&tier, &log, (2, 18)), [(0, 0), (2, 15)]);
}

#[test]
fn stray_repeated_and_illegal_updates_are_ignored() {
    let segment = TieringFixture::of(&batches(0..1, 0), 1).0.segment(0);
    let mut tier = TieringFixture::new();

    // The topic has lost the record that added the segment.
    for state in [CopyFinished, DeleteStarted, DeleteFinished] {
        tier.set_state(&segment, state);
        assert_eq!(tier.remote.all().len(), 0);
    }

    let steps = [
        (CopyFinished, CopyFinished),
        (DeleteFinished, CopyFinished),
        (DeleteStarted, DeleteStarted),
        (CopyFinished, DeleteStarted),
    ];
    for (update, state) in steps {
        tier.apply(metadata::encode_start(&segment).unwrap());
        tier.set_state(&segment, update);
        assert_eq!(*tier.segment(0), RemoteSegment { state, ..(*segment).clone() });
    }
}

/// The values are from `RemoteLogMetadataTopicPartitioner` of Apache Kafka 4.4.0.
#[test]
fn metadata_partitions_are_those_of_apache_kafka() {
    let cases = [
        ("4L6g3nShT-eMCtK--X86sw", [[21, 4002], [22, 9314], [21, 4833]]),
        ("AAAAAAAAAAEAAAAAAAAAAg", [[30, 292], [23, 2342], [24, 367]]),
        ("_____wAAAAGAAAAAf____w", [[41, 1312], [36, 1505], [25, 9072]]),
    ];
    for (id, expected) in cases {
        let partitions =
            [0, 7, i32::MAX].map(|partition| PartitionId { topic_id: id.parse().unwrap(), partition });
        assert_eq!(
            partitions.map(|partition| [50, 9973].map(|count| metadata::partition_for(partition, count))),
            expected
        );
    }
}
