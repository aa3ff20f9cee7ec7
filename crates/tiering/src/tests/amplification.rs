//! Read amplification: the bytes downloaded per byte returned to readers.

use super::*;

/// Reads once from `offset`, checks the result and advances. Returns the bytes.
fn read_next(tier: &TieringFixture, log: &Log, all: &[Bytes], offset: &mut usize, max_bytes: usize) -> usize {
    let records = tier.read(log, i64::try_from(*offset).unwrap(), max_bytes).unwrap();
    let next = usize::try_from(records.next_offset.0).unwrap();
    assert!(next > *offset && records.batches == all[*offset..next].concat(), "offset {offset}");

    *offset = next;
    records.batches.len()
}

#[test]
fn many_interleaved_readers_download_what_they_read() {
    for (batch_bytes, max_bytes) in [(20_000, 250_000), (110_000, 250_000), (300_000, 1)] {
        let per_reader = 2 * MIB / batch_bytes;
        let all = sized_batches((0..).take(24 * per_reader), 0, batch_bytes);
        let (tier, log) = TieringFixture::of(&all, 5 * per_reader);
        let mut offsets: Vec<_> = (0..24).map(|reader| reader * per_reader).collect();
        let mut round = || -> usize {
            offsets.iter_mut().map(|offset| read_next(&tier, &log, &all, offset, max_bytes)).sum()
        };

        round();
        let before = tier.store.bytes();
        let read: usize = (0..5).map(|_| round()).sum();

        let downloaded = tier.store.bytes() - before;
        assert!(downloaded <= read * 3 / 2, "{downloaded} for {read} bytes in batches of {batch_bytes}");
    }
}

#[test]
fn a_slow_reader_keeps_what_was_read_ahead() {
    let all = sized_batches(0..120, 0, MIB / 2);
    let mut tier = TieringFixture::with_cache(24 * MIB);
    let mut log = replica(&all, all.len());
    tier.offload(&mut log);

    let mut offset = 0;
    while offset < all.len() {
        read_next(&tier, &log, &all, &mut offset, 1);
        tier.segments.unpin_unused_prefetches();
    }
    assert!(tier.store.bytes() < 61 * MIB, "{} bytes", tier.store.bytes());
}

#[test]
fn a_fast_reader_among_many_slow_ones_reads_ahead() {
    let all = sized_batches(0..140, 0, MIB / 2);
    let mut tier = TieringFixture::with_cache(48 * MIB);
    let mut log = replica(&all, all.len());
    tier.offload(&mut log);
    for mut offset in (120..140).step_by(2) {
        read_next(&tier, &log, &all, &mut offset, 1);
    }

    let before = tier.store.bytes();
    let mut offset = 0;
    let read: usize = (0..80).map(|_| read_next(&tier, &log, &all, &mut offset, 1)).sum();

    let ahead = tier.store.bytes() - before - read;
    assert!((6 * MIB..12 * MIB).contains(&ahead), "{ahead} bytes");
}

#[test]
fn an_uncached_read_returns_the_batches_before_corruption_and_caches_no_corrupt_bytes() {
    let all = batches(0..3, 0);
    let (tier, log) = TieringFixture::of(&all, 3);
    let read =
        |from| block_on(tier.reader(&log).records(&ReadRequest { readers: 100, ..read_request(from, MIB) }));
    let mut damaged = all.concat();
    *damaged.last_mut().unwrap() ^= 1;

    tier.put(&tier.keys(0).log, damaged);
    assert_eq!(read(0).unwrap().batches, all[..2].concat());
    assert!(read(2).unwrap_err().is_corruption());

    tier.put(&tier.keys(0).log, all.concat());
    assert_eq!(read(2).unwrap().batches, all[2]);
}

#[test]
fn a_read_that_bypasses_the_cache_leaves_a_partly_downloaded_batch_to_the_next_read() {
    let all = sized_batches(0..10, 0, 600_000);
    let (tier, log) = TieringFixture::of(&all, 10);
    for (offset, batch) in (0..).zip(&all) {
        let request = ReadRequest { readers: 100, ..read_request(offset, MIB) };
        assert!(block_on(tier.reader(&log).records(&request)).unwrap().batches == *batch, "offset {offset}");
    }
    assert_eq!(tier.store.bytes(), all.concat().len() + tier.object(&tier.keys(0).manifest).len());
}

/// As a share group does, the reader uses one batch of each read.
#[test]
fn overlapping_reads_among_many_readers_are_not_downloaded_again() {
    let all = sized_batches(0..45, 0, 50_000);
    let (tier, log) = TieringFixture::of(&all, all.len());
    for (offset, expected) in (0..).zip(all.windows(5)) {
        let request = ReadRequest { readers: 100, ..read_request(offset, MIB / 4) };
        let records = block_on(tier.reader(&log).records(&request)).unwrap();
        assert!(records.batches == expected.concat(), "offset {offset}");
    }
    assert!(tier.store.bytes() < all.concat().len() + MIB / 2, "{} bytes", tier.store.bytes());

    tier.clear_cache();
    assert_eq!(tier.segments.cached_bytes(), 0);
}
