//! Formerly compacted logs. Their replicas can disagree on where a leader epoch starts.

use ottla_log::EpochStart;
use ottla_wire::batch::HEADER_LEN;

use super::*;

/// Applies the local retention as a follower does. Returns the local log start offset.
fn retain_as_follower(tier: &TieringFixture, log: &mut Log) -> i64 {
    log.set_uploaded_end(log.generation(), tier.remote.covered_end(&Lineage::of(&log.view())));
    log.apply_retention(NOW, log.end_offset()).unwrap();
    log.local_start_offset().0
}

/// Uploads one segment with these batches, which ends at `end`.
fn upload_until(tier: &mut TieringFixture, batches: &[Bytes], start: i64, end: i64) {
    let mut log = replica(batches, batches.len());
    let base = log.local_segments(Offset(start)).unwrap()[0].offsets.start;
    let mut export = export(&mut log, base.0);
    export.offsets = Offset(start)..Offset(end);
    export.allows_gap = true;
    tier.upload(export);
}

#[test]
fn follower_retention_and_reads_work_if_the_uploader_starts_an_epoch_later() {
    let mut tier = TieringFixture::new();
    let mut log = replica(&[batches(0..10, 0), batches(10..30, 1)].concat(), 10);
    upload_until(&mut tier, &batches(0..10, 0), 0, 14);
    assert_eq!(retain_as_follower(&tier, &mut log), 0, "it could be a segment of a divergent log");

    upload_until(&mut tier, &batches(14..30, 1), 14, 30);
    assert_eq!(retain_as_follower(&tier, &mut log), 30);
    tier.assert_reads(&log, 0, &[batches(0..10, 0), batches(14..30, 1)].concat());
    assert_eq!(tier.aborted(&log, 0..30), Ok(vec![]));
    let found = block_on(tier.reader(&log).find_timestamp(TimestampMs(11))).unwrap();
    assert_eq!(found.unwrap().offset, Offset(14));

    log.advance_start_offset(Offset(10)).unwrap();
    tier.assert_reads(&log, 10, &batches(14..30, 1));
}

#[test]
fn follower_retention_and_reads_work_if_the_follower_never_saw_an_epoch() {
    let all = [batches(0..5, 0), batches(5..25, 1), batches(25..30, 2)].concat();
    let (tier, _) = TieringFixture::of(&all, 10);
    let mut log = replica(&[batches(0..5, 0), batches(25..30, 2)].concat(), 5);

    assert_eq!(retain_as_follower(&tier, &mut log), 30);
    tier.assert_reads(&log, 0, &all);
}

#[test]
fn records_of_a_divergent_log_are_not_mistaken_for_a_compaction_gap() {
    let mut tier = TieringFixture::new();
    upload_until(&mut tier, &batches(0..14, 0), 0, 14);
    upload_until(&mut tier, &batches(14..30, 1), 14, 30);
    let log = replica(&[batches(0..10, 0), batches(10..30, 1)].concat(), 10);
    assert_eq!(tier.view(&log).next_upload(), NextUpload::Segment(Offset(0)));

    let mut reader = tier.reader(&log);
    reader.lineage.local_start = Offset(30);
    let read = block_on(reader.records(&read_request(10, MIB)));
    assert_eq!(read.unwrap_err(), TieringError::NoSegment(Offset(10)));
}

#[test]
fn a_follower_keeps_its_log_from_a_missing_segment_on() {
    let all = batches(0..30, 0);
    let (mut tier, _) = TieringFixture::of(&all, 10);
    tier.set_state(&tier.segment(1), DeleteStarted);

    assert_eq!(retain_as_follower(&tier, &mut replica(&all, 10)), 10);
}

#[test]
fn consumers_skip_emptied_segments_except_the_last_that_they_can_read() {
    let (tier, _) = TieringFixture::of(&batches(0..20, 0), 1);
    let mut remote = RemoteLog::default();
    for segment in tier.remote.all().filter(|segment| segment.offsets.start != Offset(17)) {
        let size = if segment.offsets.start == Offset(14) { segment.size } else { HEADER_LEN as u64 };
        remote.apply(MetadataEvent::Added(RemoteSegment { size, ..(**segment).clone() }));
    }
    let epochs = vec![EpochStart { epoch: LeaderEpoch(0), start: Offset(0) }];
    let lineage =
        Lineage { start: Offset(0), local_start: Offset(20), end: Offset(21), epochs, generation: 0 };
    let start = |from, up_to| remote.skip_emptied_segments(&lineage, Offset(from), Offset(up_to)).0;

    assert_eq!([start(0, 21), start(14, 21), start(0, 9)], [14, 14, 8]);
    assert_eq!(start(15, 21), 16, "a missing segment is not skipped");
    assert_eq!([start(18, 21), start(18, 20)], [20, 19]);
}

#[test]
fn one_read_spans_segments_that_have_only_empty_batches() {
    let empty_batch = |offset| BatchBuilder::new(offset).leader_epoch(0).build();
    let all: Vec<_> = (0..60).map(empty_batch).chain(batches(60..66, 0)).collect();
    let mut log = replica(&all, 3);
    let tiering = log.config().tiering.map(|config| TieringConfig { local_retention_bytes: 0, ..config });
    log.update_config(LogConfig { tiering, ..log.config().clone() });
    let mut tier = TieringFixture::new();
    tier.offload(&mut log);

    assert_eq!(tier.read(&log, 0, MIB).unwrap().batches, all[..63].concat());
    assert_eq!(tier.read(&log, 0, 6 * HEADER_LEN).unwrap().next_offset, Offset(6));

    tier.set_state(&tier.segment(5), DeleteStarted);
    assert_eq!(tier.read(&log, 0, MIB).unwrap().next_offset, Offset(15), "a missing segment is not skipped");
}
