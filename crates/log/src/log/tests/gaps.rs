//! Offset gaps between segments: which of them recovery keeps, and what it remembers about them.

use std::path::Path;

use super::*;
use crate::disk::Disk as _;
use crate::testing::{FaultyDisk, LogInvariant, with_invariant_disabled};

/// The offsets that a compaction left of 0 to 61. Each batch fills a segment.
const SURVIVORS: [i64; 8] = [0, 10, 20, 21, 22, 50, 60, 61];

fn fixture() -> Fixture {
    Fixture::with(|config| config.segment_bytes = 2000)
}

fn replicate(log: &mut Log, offsets: &[i64]) {
    for offset in offsets {
        let mut builder = BatchBuilder::new(*offset).leader_epoch(EPOCH.0);
        builder.push(Record { timestamp: 1, value: Some(vec![1; 1200].into()), ..Record::default() });
        log.append_as_follower(builder.build(), TimestampMs(1)).unwrap();
    }
}

/// A follower's log as releases up to 0.2.0 write it, recovered without checkpoints.
fn recovered_log_with_gaps(fixture: &Fixture) -> Log {
    let mut log = fixture.open_without_checkpoints();
    with_invariant_disabled(LogInvariant::RollAtLogEnd, || replicate(&mut log, &SURVIVORS));
    assert_eq!(segments(&log), SURVIVORS.map(Offset));
    fixture.reopen(log)
}

#[test]
fn a_follower_leaves_no_gap_between_segments() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    replicate(&mut log, &SURVIVORS);
    assert_eq!(segments(&log), [0, 1, 11, 21, 22, 23, 51, 61].map(Offset));

    let log = fixture.reopen(log);
    assert_eq!((all_base_offsets(&log), log.unverified_gap()), (SURVIVORS.to_vec(), None));
    for offset in (0..62).map(Offset) {
        assert_eq!(log.read(offset, 10, Offset::MAX, true).unwrap().gap_warning, None);
    }
}

#[test]
fn gaps_that_released_versions_wrote_are_kept_until_each_is_accepted() {
    let fixture = fixture();
    let mut log = recovered_log_with_gaps(&fixture);
    assert_eq!(all_base_offsets(&log), SURVIVORS);

    for (start, end) in [(1, 10), (11, 20), (23, 50), (51, 60)] {
        assert_eq!(log.unverified_gap(), Some(Offset(start)..Offset(end)));
        assert_eq!(log.view().verified_end(), Offset(start));
        log.accept_gaps_below(Offset(end));
    }
    assert_eq!((log.unverified_gap(), log.verified_end()), (None, Offset(62)));

    log.purge(0).unwrap();
    assert_eq!(fixture.count_files(names::GAP), 0);
}

#[test]
fn an_unverified_gap_is_remembered_across_flushes_and_restarts() {
    let fixture = fixture();
    let mut log = recovered_log_with_gaps(&fixture);
    log.flush(fixture.now).unwrap();
    drop(log);

    let log = fixture.open(LogOpenOptions { recovery_point: Offset(62), ..LogOpenOptions::default() });
    assert_eq!(log.verified_end(), Offset(1));
    assert_eq!(fixture.restart_cleanly(log).verified_end(), Offset(1));
}

#[test]
fn an_accepted_gap_stays_accepted_after_a_clean_shutdown() {
    let fixture = fixture();
    let mut log = recovered_log_with_gaps(&fixture);
    log.accept_gaps_below(Offset(10));
    let mut log = fixture.restart_cleanly(log);
    assert_eq!(log.verified_end(), Offset(11));

    log.accept_gaps_below(Offset(20));
    log.stage_close().unwrap();
    log.finish_close().unwrap();
    assert_eq!(fixture.count_files(names::GAP), 2);
}

#[test]
fn the_marker_of_a_gap_that_an_older_release_filled_is_removed() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    replicate(&mut log, &[0, 1, 2, 3]);
    fs::write(fixture.file(Offset(1), names::GAP), []).unwrap();

    let log = fixture.restart_cleanly(log);
    assert_eq!((log.unverified_gap(), fixture.count_files(names::GAP)), (None, 0));
}

#[test]
fn a_full_disk_does_not_make_the_log_forget_an_unverified_gap() {
    let config = fixture().config;
    let disk = FaultyDisk::in_memory();
    disk.create_dir_all(Path::new("/logs")).unwrap();
    let open = |recovery_point, had_clean_shutdown| {
        let options = LogOpenOptions { recovery_point, had_clean_shutdown, ..LogOpenOptions::default() };
        Log::open("/logs/t-0".into(), config.clone(), Arc::new(disk.clone()), options, TimestampMs(1))
            .unwrap()
    };
    with_invariant_disabled(LogInvariant::RollAtLogEnd, || {
        replicate(&mut open(Offset(0), false), &SURVIVORS);
    });

    disk.set_uncreatable_extension(Some(names::GAP));
    let mut log = open(Offset(0), false);
    log.flush(TimestampMs(1)).unwrap();
    assert_eq!((log.recovery_point(), log.recovery_checkpoint()), (Offset(62), Offset(1)));
    assert!(log.close_clean(TimestampMs(1)).unwrap_err().is_no_space(), "the next start must recover");

    let log = open(Offset(1), false);
    assert_eq!(log.verified_end(), Offset(1));

    disk.set_uncreatable_extension(None);
    log.close_clean(TimestampMs(1)).unwrap();
    assert_eq!(open(Offset(62), true).verified_end(), Offset(1));
}

#[test]
fn a_truncation_leaves_no_unverified_gap_at_the_log_end() {
    for (offset, end) in [(23, 23), (30, 23), (50, 23), (51, 51)] {
        let fixture = fixture();
        let mut log = recovered_log_with_gaps(&fixture);
        log.truncate_to(Offset(offset), fixture.now).unwrap();
        assert_eq!(log.end_offset(), Offset(end), "truncated to {offset}");
    }
}

#[test]
fn recovery_leaves_no_unverified_gap_at_the_log_end() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    with_invariant_disabled(LogInvariant::RollAtLogEnd, || replicate(&mut log, &[0, 10, 20]));
    drop(log);
    for base in [10, 20] {
        fs::write(fixture.file(Offset(base), names::LOG), []).unwrap();
    }

    let log = fixture.open_without_checkpoints();
    assert_eq!((segments(&log), log.end_offset()), (vec![Offset(0)], Offset(1)));
    assert_eq!(fixture.count_files(names::GAP), 0);
}

#[test]
fn the_cleaner_stays_before_an_unverified_gap() {
    let fixture = fixture();
    let mut log = recovered_log_with_gaps(&fixture);
    log.flush(fixture.now).unwrap();
    let limit = |log: &Log| log.cleanable_range(Offset(62), fixture.now).unwrap().first_uncleanable;

    log.accept_gaps_below(Offset(20));
    assert_eq!(limit(&log), Offset(22));
    log.accept_gaps_below(Offset(62));
    assert_eq!(limit(&log), Offset(61));
}

#[test]
fn an_unverified_gap_ends_with_the_records_around_it() {
    let fixture = fixture();
    let mut log = recovered_log_with_gaps(&fixture);
    log.advance_start_offset(Offset(20)).unwrap();
    assert_eq!(log.unverified_gap(), Some(Offset(23)..Offset(50)));

    log.truncate_to(Offset(23), fixture.now).unwrap();
    replicate(&mut log, &[23, 24]);
    assert_eq!((log.unverified_gap(), fixture.count_files(names::GAP)), (None, 0));
}

#[test]
fn a_copy_in_another_directory_is_truncated_at_an_unverified_gap() {
    let (source, target) = (fixture(), fixture());
    let mut original = source.open_without_checkpoints();
    replicate(&mut original, &SURVIVORS);

    let copy = recovered_log_with_gaps(&target);
    assert_eq!(copy.diverging_offset(&original, Offset::MAX), Some(Offset(1)));
}

#[test]
fn the_lost_tail_of_an_unflushed_segment_ends_the_log_under_any_policy() {
    for compact in [false, true] {
        let mut fixture = fixture();
        let mut log = fixture.open_without_checkpoints();
        replicate(&mut log, &[0, 1, 2, 3]);
        drop(log);

        fs::write(fixture.file(Offset(1), names::LOG), []).unwrap();
        fixture.config.compact = compact;
        let log = fixture.open_without_checkpoints();
        assert_eq!((log.end_offset(), log.unverified_gap()), (Offset(1), None));
        assert_eq!(fixture.count_files(names::UNFLUSHED), 1, "only the remaining roll is marked");
    }
}

#[test]
fn a_lost_segment_that_was_flushed_is_left_to_the_leader() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    replicate(&mut log, &[0, 1, 2, 3]);
    assert_eq!(fixture.count_files(names::UNFLUSHED), 3);
    log.flush(fixture.now).unwrap();
    assert_eq!(fixture.count_files(names::UNFLUSHED), 0);

    fs::remove_file(fixture.file(Offset(1), names::LOG)).unwrap();
    let log = fixture.reopen(log);
    assert_eq!((all_base_offsets(&log), log.unverified_gap()), (vec![0, 2, 3], Some(Offset(1)..Offset(2))));
}

#[test]
fn a_clean_shutdown_leaves_no_roll_marker() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    replicate(&mut log, &[0, 1, 2]);

    log.stage_close().unwrap();
    log.finish_close().unwrap();
    assert_eq!(fixture.count_files(names::UNFLUSHED), 0);
}

/// The log end offset then lies behind the last batch, so even a roll at the log end leaves a gap.
#[test]
fn a_roll_after_a_truncation_into_a_gap_is_no_loss() {
    let fixture = fixture();
    let mut log = fixture.open_without_checkpoints();
    replicate(&mut log, &[0, 10]);
    log.truncate_to(Offset(5), fixture.now).unwrap();
    log.roll(fixture.now).unwrap();
    replicate(&mut log, &[5, 6]);

    assert_eq!(all_base_offsets(&fixture.reopen(log)), [0, 5, 6]);
}

#[test]
fn a_power_loss_leaves_a_prefix_of_a_formerly_compacted_log() {
    let config = fixture().config;
    let mut ends = std::collections::BTreeSet::new();
    for seed in 0..200 {
        let disk = FaultyDisk::in_memory();
        let open = || {
            let options = LogOpenOptions::default();
            Log::open("/t-0".into(), config.clone(), Arc::new(disk.clone()), options, TimestampMs(1)).unwrap()
        };
        replicate(&mut open(), &SURVIVORS);
        disk.cut_power(seed).unwrap();

        let log = open();
        assert!(SURVIVORS.starts_with(&all_base_offsets(&log)), "seed {seed}");
        assert_eq!(log.unverified_gap(), None, "seed {seed}");
        ends.insert(log.end_offset());
    }
    assert!(ends.len() > 2, "the power losses must differ: {ends:?}");
}
