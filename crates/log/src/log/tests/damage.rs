//! Corruption that CRCs do not detect: wrong base offsets, and missing segments.

use super::{Fixture, segments};
use crate::disk::StdDisk;
use crate::log::harness::bytes_of;
use crate::log::{Log, LogOpenOptions};
use crate::names;
use crate::types::Offset;
use crate::verify::verify;
use ottla_wire::batch::batches;
use std::fs;
use std::os::unix::fs::FileExt as _;

/// Reads as a consumer does. Returns the base offsets that it got, and the error that stopped it.
fn consume(log: &Log, max_bytes: usize) -> (Vec<i64>, Option<String>) {
    let mut offset = log.start_offset();
    let mut bases = Vec::new();

    while offset < log.end_offset() {
        drop(log.view().lookup(offset).unwrap().map(|lookup| lookup.run(max_bytes)));
        let bytes = match log.read(offset, max_bytes, Offset::MAX, true) {
            Ok(slice) => bytes_of(&slice),
            Err(error) => return (bases, Some(error.to_string())),
        };
        if bytes.is_empty() {
            break;
        }

        for header in batches(&bytes).map(|batch| batch.unwrap().header) {
            bases.push(header.base_offset);
            offset = offset.max(Offset(header.next_offset()));
        }
    }
    (bases, None)
}

fn open_clean(fixture: &Fixture) -> Log {
    fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() })
}

/// Writes batches of three records and closes the log cleanly. Returns the base offsets of its segments.
fn write_and_close(fixture: &Fixture) -> Vec<Offset> {
    let log = fixture.log_with_batches(60);
    let bases = segments(&log);
    log.close_clean(fixture.now).unwrap();
    bases
}

#[test]
fn a_consumer_gets_everything_before_a_wrong_base_offset_and_then_an_error() {
    let fixture = Fixture::with_small_segments();
    let bases = write_and_close(&fixture);
    let path = fixture.file(bases[1], names::LOG);
    let file = fs::File::options().write(true).open(&path).unwrap();

    let mut position = 0;
    for batch in batches(&fs::read(&path).unwrap().into()).map(Result::unwrap) {
        let base = batch.header.base_offset;
        for shift in [1 << 16, i64::MIN, 16, 4, 1, -1, -4, -16] {
            file.write_all_at(&(base + shift).to_be_bytes(), position).unwrap();

            let location = format!("{}: at position {position}:", path.display());
            let damage = verify(&StdDisk, &fixture.path(), None).unwrap().corruptions;
            assert!(damage.len() == 1 && damage[0].starts_with(&location), "{base} by {shift}: {damage:?}");

            for max_bytes in [1, 1_000, 1 << 20] {
                let (consumed_bases, error) = consume(&open_clean(&fixture), max_bytes);
                let case = format!("{base} shifted by {shift}, {max_bytes} bytes: {error:?}");
                assert_eq!(consumed_bases, (0..base).step_by(3).collect::<Vec<_>>(), "{case}");
                assert!(error.is_some_and(|error| error.contains(&location)), "{case}");
            }
        }

        file.write_all_at(&base.to_be_bytes(), position).unwrap();
        position += batch.bytes.len() as u64;
    }

    assert_eq!(consume(&open_clean(&fixture), 1_000), ((0..180).step_by(3).collect(), None));
}

#[test]
fn a_read_without_a_lookup_rejects_a_first_batch_outside_its_segment() {
    let fixture = Fixture::with_small_segments();
    let bases = write_and_close(&fixture);
    let file = fs::File::options().write(true).open(fixture.file(bases[1], names::LOG)).unwrap();
    file.write_all_at(&[1], 5).unwrap();
    let log = open_clean(&fixture);
    assert!(log.read(bases[1], 1_000, Offset::MAX, true).is_err());
    assert!(log.read(bases[2], 1_000, Offset::MAX, true).is_ok());
}

#[test]
fn reads_stop_at_a_wrong_base_offset_found_by_check_offsets() {
    let fixture = Fixture::new();
    let log = fixture.log_with_batches(20);
    let file = fs::File::options().write(true).open(fixture.file(Offset(0), names::LOG)).unwrap();
    file.write_all_at(&[1], log.view().position_of(Offset(30)).unwrap().1 + 5).unwrap();
    log.view().check_offsets(Offset(3), 1 << 20).unwrap();
    assert_eq!(log.read(Offset(3), 1 << 20, Offset::MAX, true).unwrap().next_offset, Offset(30));
    assert!(log.read(Offset(30), 1 << 20, Offset::MAX, true).is_err());
}

#[test]
fn a_deleted_or_emptied_segment_is_reported_and_the_rest_is_served() {
    for (is_deleted, compact) in [(true, false), (false, false), (true, true), (false, true)] {
        let mut fixture = Fixture::with_small_segments();
        let bases = write_and_close(&fixture);
        fixture.config.compact = compact;
        assert!(open_clean(&fixture).take_lost_segments().is_empty());

        let path = fixture.file(bases[1], names::LOG);
        if is_deleted { fs::remove_file(&path) } else { fs::write(&path, []) }.unwrap();
        let damage = verify(&StdDisk, &fixture.path(), None).unwrap().corruptions;
        assert!(damage.len() == 1 && damage[0].starts_with(path.to_str().unwrap()), "{damage:?}");

        let mut log = open_clean(&fixture);
        assert_eq!(log.take_lost_segments(), damage);
        let slice = log.read(bases[1], 1_000, Offset::MAX, true).unwrap();
        assert_eq!((slice.first_offset, slice.gap_warning.is_some()), (bases[2], !compact));
    }
}

#[test]
fn a_gap_without_index_files_is_reported_unless_compaction_explains_it() {
    let fixture = Fixture::with_small_segments();
    let bases = write_and_close(&fixture);
    let healthy = verify(&StdDisk, &fixture.path(), None).unwrap();
    assert_eq!((healthy.offsets, healthy.records, healthy.missing_offsets), (Offset(0)..Offset(180), 180, 0));

    for extension in [names::LOG, names::INDEX, names::TIME_INDEX] {
        fs::remove_file(fixture.file(bases[1], extension)).unwrap();
    }
    let report = verify(&StdDisk, &fixture.path(), None).unwrap();
    assert_eq!(
        (report.first_gap, report.missing_offsets, report.corruptions),
        (Some(bases[1]..bases[2]), 30, vec![])
    );

    let mut log = open_clean(&fixture);
    let missing = |log: &Log, offset| log.read(offset, 1_000, Offset::MAX, true).unwrap().gap_warning;
    assert!(missing(&log, bases[1]).unwrap().starts_with("offsets 30 to 59 are missing before"));
    assert_eq!((missing(&log, bases[0]), missing(&log, bases[2])), (None, None));

    log.set_cleaned_up_to(Some(bases[2]));
    assert_eq!(missing(&log, bases[1]), None);
}

#[test]
fn a_crash_during_deletion_is_not_reported_as_a_lost_segment() {
    let fixture = Fixture::with_small_segments();
    let bases = write_and_close(&fixture);
    fs::rename(fixture.file(bases[0], names::LOG), fixture.file(bases[0], "log.deleted")).unwrap();
    let mut log = fixture.open(LogOpenOptions { recovery_point: Offset(180), ..LogOpenOptions::default() });
    assert!(log.take_lost_segments().is_empty());
}

#[test]
fn verify_detects_a_bad_crc_and_a_truncated_batch() {
    let fixture = Fixture::with_small_segments();
    let bases = write_and_close(&fixture);
    let open = |base| fs::File::options().write(true).open(fixture.file(base, names::LOG)).unwrap();
    open(bases[0]).write_all_at(b"oops", 100).unwrap();
    open(bases[2]).set_len(1_000).unwrap();
    let count = |only| verify(&StdDisk, &fixture.path(), only).unwrap().corruptions.len();
    assert_eq!([None, Some(bases[0]), Some(bases[1]), Some(bases[2])].map(count), [2, 1, 0, 1]);
}
