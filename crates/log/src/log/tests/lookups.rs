//! Lookups by timestamp and offset, and cached file positions.

use super::*;

#[test]
fn offsets_are_found_by_time_in_compressed_batches_too() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    for i in 0..200i64 {
        let mut builder = BatchBuilder::new(0);
        for j in [2, 0, 1] {
            builder.push(Record {
                timestamp: i * 10 + j,
                value: Some(vec![1; 200].into()),
                ..Record::default()
            });
        }
        let codec = Compression::ALL[usize::try_from(i).unwrap() % 5];
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        let raw = builder.build_with(codec, compress).unwrap();
        fixture.append_raw(&mut log, raw);
    }

    let find = |log: &Log, at| {
        log.view().offset_for_timestamp(TimestampMs(at)).unwrap().map(|f| (f.timestamp.0, f.offset.0))
    };
    for log in [log, fixture.open_without_checkpoints()] {
        assert_eq!(find(&log, 0), Some((2, 0)));
        assert_eq!(find(&log, 500), Some((502, 150)));
        assert_eq!(find(&log, 503), Some((512, 153)));
        assert_eq!(find(&log, 1992), Some((1992, 597)));
        assert_eq!(find(&log, 1993), None);
        let max = log.view().offset_of_max_timestamp().unwrap().unwrap();
        assert_eq!((max.timestamp.0, max.offset.0, max.leader_epoch), (1992, 597, EPOCH));
    }
}

#[test]
fn max_timestamp_lookup_finds_records_without_a_timestamp() {
    let fixture = Fixture::with(|_| ());
    let mut log = fixture.open_without_checkpoints();
    assert!(log.view().offset_of_max_timestamp().unwrap().is_none());

    let mut builder = BatchBuilder::new(0);
    for _ in 0..2 {
        builder.push(Record { timestamp: -1, ..Default::default() });
    }
    fixture.append_raw(&mut log, builder.build());

    for log in [log, fixture.open_without_checkpoints()] {
        let max = log.view().offset_of_max_timestamp().unwrap().unwrap();
        assert_eq!((max.timestamp.0, max.offset.0), (-1, 0));
    }
}

/// The file position and length of a slice.
fn region_of(slice: &LogSlice) -> (u64, usize) {
    let Records::Region(region) = &slice.records else { panic!("a region of a file") };
    (region.position, region.len)
}

#[test]
fn reads_after_a_lookup_do_not_search_the_file() {
    let f = Fixture::with_small_segments();
    let log = f.log_with_batches(300);
    let first = *log.segments.keys().nth(1).unwrap();
    let second = *log.segments.keys().nth(2).unwrap();
    let two_batches = 2 * batch(3, 100, 0).len() + 5;
    let read = |offset: Offset| log.read(offset, two_batches, Offset::MAX, false).unwrap();

    let before = read(first.plus(4));
    let next = before.next_offset;
    assert!(next < second, "the segment has more than two batches");
    log.view().lookup(first.plus(4)).unwrap().unwrap().run(two_batches).unwrap();
    log.view().lookup(next).unwrap().unwrap().run(two_batches).unwrap();
    let after = read(next);

    // Zero the file, so that any further search fails.
    let path = f.file(first, "log");
    let size = usize::try_from(fs::metadata(&path).unwrap().len()).unwrap();
    fs::write(&path, vec![0; size]).unwrap();

    assert_eq!(region_of(&read(first.plus(4))), region_of(&before));
    assert_eq!(region_of(&read(next)), region_of(&after));
    assert!(log.read(first, two_batches, Offset::MAX, false).is_err(), "an uncached offset reads the file");
}

#[test]
fn truncation_invalidates_cached_positions() {
    let f = Fixture::new();
    let mut log = f.log_with_batches(300);
    for offset in (0..800).map(Offset) {
        if let Some(lookup) = log.view().lookup(offset).unwrap() {
            lookup.run(1000).unwrap();
        }
    }

    let stale = log.view().lookup(Offset(790)).unwrap();
    log.truncate_to(Offset(750), f.now).unwrap();
    stale.map(|lookup| lookup.run(1000));
    for _ in 0..100 {
        f.append(&mut log, 2);
    }

    let bases: Vec<i64> = (0..250).map(|i| i * 3).chain((0..100).map(|i| 750 + i * 2)).collect();
    assert_eq!(all_base_offsets(&log), bases);
}

#[test]
fn lookup_returns_the_size_of_the_following_read() {
    let f = Fixture::with_small_segments();
    let log = f.log_with_batches(300);
    let end = log.end_offset();
    let segments = log.segment_count();
    assert!(segments > 5);

    for offset in [0, 1, 44, 100, 333, 599].map(Offset) {
        let lookup = log.view().lookup(offset).unwrap().unwrap();
        let slice = log.read(offset, usize::MAX, end, true).unwrap();
        assert_eq!(
            lookup.run(usize::MAX).unwrap(),
            slice.records.len(),
            "all of the segment from {offset:?}"
        );
        assert_eq!(lookup.run(100).unwrap().min(100), 100);
    }

    for known in [end, end.plus(-1), end.plus(7), Offset(-1)] {
        assert!(log.view().lookup(known).unwrap().is_none(), "{known:?} needs no file access");
    }

    let reopened = f.restart_cleanly(log);
    let last = reopened.view().lookup(end.plus(-1)).unwrap().unwrap();
    assert!(last.run(1).unwrap() > 0);
}
