use super::*;
use crate::disk::StdDisk;
use crate::log::harness::bytes_of;
use crate::log::tests::{Fixture, segments};
use crate::testing::FaultyDisk;
use crate::{AppendOrigin, LogOpenOptions, disk::Disk, names};
use ottla_wire::batch::BatchBuilder;

const NOW: TimestampMs = TimestampMs(1_000_000);
const COLD: ReadLimits = ReadLimits {
    max_bytes: usize::MAX,
    up_to: Offset::MAX,
    min_one_batch: true,
    file_access: FileAccess::Allowed,
};
const CACHED: ReadLimits = ReadLimits { file_access: FileAccess::Denied, ..COLD };

fn append(log: &mut Log, batches: usize) {
    for _ in 0..batches {
        let mut batch = BatchBuilder::new(0);
        batch.push_at(0, NOW.0 + log.end.0, Some(b"key"), Some(&[7; 600]), &[]);
        log.append_as_leader(batch.build(), LeaderEpoch(3), AppendOrigin::Client, NOW).unwrap();
    }
}

fn in_memory(batches: usize) -> (FaultyDisk, Log) {
    let disk = FaultyDisk::in_memory();
    disk.create_dir_all("/logs".as_ref()).unwrap();
    let config = LogConfig { compact: true, index_interval_bytes: 500, ..LogConfig::default() };
    let mut log =
        Log::open("/logs/topic-0".into(), config, Arc::new(disk.clone()), LogOpenOptions::default(), NOW)
            .unwrap();
    append(&mut log, batches);
    (disk, log)
}

fn is_outdated<T>(read: &Result<T, ReadError>) -> bool {
    matches!(read, Err(ReadError::StaleView))
}

#[test]
fn appends_and_rolls_do_not_change_a_view() {
    let (_, mut log) = in_memory(300);
    let view = log.view();
    let read_all = || {
        let read =
            |offset| bytes_of(&view.read(Offset(offset), ReadLimits { max_bytes: 2000, ..COLD }).unwrap());
        (0..=300).map(read).collect::<Vec<_>>()
    };
    let before = read_all();

    for batches in [1, 300, 300] {
        append(&mut log, batches);
        assert_eq!(read_all(), before);
        assert_eq!(view.offset_of_max_timestamp().unwrap().unwrap().offset, Offset(299));
        assert_eq!(view.offset_for_timestamp(TimestampMs(NOW.0 + 300)).unwrap(), None);
        if batches > 1 {
            log.roll(NOW).unwrap();
        }
    }
}

#[test]
fn a_view_is_read_while_a_roll_waits_for_its_sync() {
    let (disk, mut log) = in_memory(100);
    let view = log.view();
    let log = &mut log;

    std::thread::scope(|threads| {
        disk.with_syncs_blocked(|| {
            threads.spawn(move || log.roll(NOW).unwrap());
            while disk.blocked_sync_count() == 0 {
                std::thread::yield_now();
            }

            assert_eq!(view.read(Offset(99), CACHED).unwrap().next_offset, Offset(100));
            assert_eq!(view.read(Offset(1), COLD).unwrap().next_offset, Offset(100));
        });
    });
}

#[test]
fn reads_with_file_access_denied_or_zero_max_bytes_do_no_io() {
    let (disk, log) = in_memory(300);
    let view = log.view();
    let before = disk.bytes_read();

    assert!(matches!(view.read(Offset(1), CACHED), Err(ReadError::NeedsDisk)));
    let zero_bytes = ReadLimits { max_bytes: 0, min_one_batch: false, ..COLD };
    assert_eq!(view.read(Offset(1), zero_bytes).unwrap().next_offset, Offset(1));
    assert_eq!(disk.bytes_read(), before);
}

#[test]
fn the_first_append_after_a_restart_or_a_truncation_reads_no_file() {
    let (disk, mut log) = in_memory(10);
    log.roll(NOW).unwrap();
    append(&mut log, 10);
    let config = log.config().clone();
    log.close_clean(NOW).unwrap();

    let options = LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() };
    let mut log = Log::open("/logs/topic-0".into(), config, Arc::new(disk.clone()), options, NOW).unwrap();
    for end in [20, 5] {
        log.truncate_to(Offset(end), NOW).unwrap();
        let before = disk.bytes_read();
        append(&mut log, 1);
        assert_eq!(disk.bytes_read(), before, "at offset {end}");
    }
}

#[test]
fn an_empty_transaction_index_is_cached_across_views() {
    let (_, mut log) = in_memory(1);
    let aborted = |log: &Log, files| log.view().aborted_transactions(Offset(0), Offset(1), files);
    assert!(matches!(aborted(&log, FileAccess::Denied), Err(ReadError::NeedsDisk)));
    assert_eq!(aborted(&log, FileAccess::Allowed).unwrap(), []);

    append(&mut log, 1);
    assert_eq!(aborted(&log, FileAccess::Denied).unwrap(), []);
}

#[test]
fn a_view_never_returns_the_records_that_replaced_truncated_ones() {
    let (_, mut log) = in_memory(100);
    let view = log.view();

    log.truncate_to(Offset(10), NOW).unwrap();
    append(&mut log, 100);

    assert!(is_outdated(&view.read(Offset(99), CACHED)) && is_outdated(&view.read(Offset(20), COLD)));
    assert!(is_outdated(&view.offset_for_timestamp(NOW)));
    assert_eq!(log.view().read(Offset(20), COLD).unwrap().next_offset, Offset(110));
}

#[test]
fn retention_invalidates_only_deleted_segments_and_readers_create_no_files() {
    let fixture = Fixture::with_small_segments();
    fixture.log_with_batches(60).close_clean(NOW).unwrap();
    let mut log = fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
    let view = log.view();
    let second = segments(&log)[1];

    log.advance_start_offset(second).unwrap();
    assert_eq!(log.drop_below_start(NOW).unwrap(), 1);

    assert!(is_outdated(&view.read(Offset::ZERO, COLD)));
    assert!(is_outdated(&view.aborted_transactions(Offset::ZERO, second, FileAccess::Allowed)));
    assert_eq!(view.read(second, COLD).unwrap().first_offset, second);
    assert_eq!(StdDisk.len(&fixture.file(Offset::ZERO, names::INDEX)).unwrap(), None);
}

#[test]
fn a_renamed_log_is_read_through_a_new_view() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.log_with_batches(60);
    let view = log.view();

    log.rename(&fixture.path().with_file_name("other-0")).unwrap();

    assert!(is_outdated(&view.read(Offset(3), COLD)));
    assert_eq!(log.view().read(Offset(3), COLD).unwrap().first_offset, Offset(3));
}

#[test]
fn an_index_that_changed_under_a_view_is_not_treated_as_damaged() {
    let (_, mut log) = in_memory(2_000);
    log.roll(NOW).unwrap();
    let view = log.view();
    let segment = view.segments_from(Offset::ZERO).next().unwrap().view().unwrap();
    log.truncate_to(Offset(1), NOW).unwrap();

    let error = segment.find(Offset(1_000)).unwrap_err().to_string();
    assert!(error.contains("no entry"), "the search must not go on without the index: {error}");
    assert!(is_outdated(&view.read(Offset(1_000), COLD)));
}
