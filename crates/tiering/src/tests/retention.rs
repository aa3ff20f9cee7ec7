//! What a leader expires and deletes.

use super::*;

fn size_of_records(count: i64) -> i64 {
    batches(0..count, 0).concat().len().try_into().unwrap()
}

fn log_start_after_retention(
    tier: &TieringFixture,
    log: &Log,
    retention_ms: i64,
    retention_bytes: i64,
) -> i64 {
    let config = LogConfig { retention_ms, retention_bytes, ..log.config().clone() };
    LeaderView { config, ..tier.view(log) }.log_start_after_retention().0
}

pub fn deletions(view: &LeaderView) -> Vec<(i64, i64)> {
    view.deletions().map(|segment| (segment.offsets.start.0, segment.offsets.end.0)).collect()
}

#[test]
fn a_new_leader_counts_nothing_twice_and_expires_nothing_that_is_not_uploaded() {
    let (tier, _) = TieringFixture::of(&batches(0..20, 0), 10);

    // These replicas have all records on disk, and their uploaded end offset was never set.
    for per_segment in [10, 7, 30] {
        let log = replica(&batches(0..30, 0), per_segment);
        assert_eq!(log_start_after_retention(&tier, &log, -1, size_of_records(21)), 0, "{per_segment}");
        assert_eq!(log_start_after_retention(&tier, &log, -1, 0), 20, "{per_segment}");
        assert_eq!(log_start_after_retention(&TieringFixture::new(), &log, 0, 0), 0, "{per_segment}");
    }

    let log = replica(&batches(0..30, 0), 10);
    assert_eq!(tier.view(&log).total_size(), log.size());
    assert_eq!(log_start_after_retention(&tier, &log, -1, size_of_records(20)), 10);
}

#[test]
fn the_log_start_moves_before_a_deletion_and_the_next_leader_completes_it() {
    let all = batches(0..30, 0);
    let (mut tier, mut first) = TieringFixture::of(&all, 10);
    let mut second = replica(&all, 10);
    assert!(tier.offload(&mut second).is_empty());
    let mut view = tier.view(&first);
    view.config.retention_ms = NOW.0 - 15;
    assert_eq!((view.log_start_after_retention(), deletions(&view)), (Offset(10), vec![]));
    first.advance_start_offset(Offset(10)).unwrap();
    assert_eq!(deletions(&tier.view(&first)), [(0, 10)]);
    let expired = tier.segment(0);
    tier.set_state(&expired, DeleteStarted);

    // The next leader has not fetched the new log start offset.
    let view = tier.view(&second);
    assert_eq!((view.log_start_after_retention(), deletions(&view)), (Offset(10), vec![(0, 10)]));
    assert_eq!(tier.read(&second, 9, MIB).unwrap_err(), TieringError::Expired(Offset(9)));
    block_on(tier.segments.delete(std::slice::from_ref(&expired))).unwrap();
    tier.set_state(&expired, DeleteFinished);
    assert_eq!((tier.remote.all().len(), tier.store.memory.objects.lock().len()), (2, 6));
    tier.assert_reads(&second, 10, &all[10..]);
}

#[test]
fn overlapping_segments_count_once_and_expire_in_order() {
    let all = batches(0..45, 0);
    let (mut tier, _) = TieringFixture::of(&all[..20], 10);
    let mut log = replica(&all, 15);
    assert_eq!(tier.offload(&mut log), [15, 30]);

    // A deposed leader adds a segment within another one.
    tier.upload(export(&mut replica(&all, 3), 21));
    assert_eq!(tier.view(&log).total_size(), all.concat().len() as u64);

    for (kept, start, deleted) in [(36, 0, 0), (35, 10, 1), (25, 20, 2), (16, 20, 2), (15, 30, 4)] {
        assert_eq!(
            log_start_after_retention(&tier, &log, -1, size_of_records(kept)),
            start,
            "{kept} records"
        );
        log.advance_start_offset(Offset(start)).unwrap();
        assert_eq!(deletions(&tier.view(&log)), [(0, 10), (10, 20), (15, 30), (21, 24)][..deleted]);
        tier.assert_reads(&log, start + 5, &batches(start + 5..45, 0));
    }
}

#[test]
fn a_huge_retention_time_expires_nothing_and_leaves_the_size_limit_in_effect() {
    let (tier, log) = TieringFixture::of(&batches(0..30, 0), 10);
    for retention_ms in [NOW.0 - 9, NOW.0 + 1, i64::MAX] {
        assert_eq!(log_start_after_retention(&tier, &log, retention_ms, i64::MAX), 0);
        assert_eq!(log_start_after_retention(&tier, &log, retention_ms, size_of_records(10)), 20);
    }
    assert_eq!(log_start_after_retention(&tier, &log, NOW.0 - 10, -1), 10);
}

#[test]
fn an_unknown_first_segment_counts_as_expired_only_if_the_metadata_is_complete() {
    let (mut tier, log) = TieringFixture::of(&batches(0..20, 0), 10);
    let first = tier.segment(0);
    for state in [DeleteStarted, DeleteFinished] {
        tier.set_state(&first, state);
    }
    assert_eq!(log_start_after_retention(&tier, &log, -1, -1), 10);
    tier.remote.is_partial = true;
    assert_eq!(log_start_after_retention(&tier, &log, -1, -1), 0);
    assert_eq!(tier.read(&log, 0, MIB).unwrap_err(), TieringError::NoSegment(Offset(0)));
}
