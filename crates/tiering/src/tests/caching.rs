//! Shared downloads, and the limit on their memory.

use futures::FutureExt as _;

use super::*;

/// Twenty segments of two batches, which are together twice as large as the cache.
fn larger_than_the_cache() -> (TieringFixture, Log, Vec<Bytes>) {
    let all = sized_batches(0..40, 0, TieringFixture::CACHE_BYTES / 20);
    let (tier, log) = TieringFixture::of(&all, 2);
    (tier, log, all)
}

#[test]
fn parallel_readers_share_a_download() {
    let all = batches(0..10, 0);
    let (tier, log) = TieringFixture::of(&all, 10);
    let reader = tier.reader(&log);
    let request = read_request(5, 1);
    for result in block_on(join_all((0..20).map(|_| reader.records(&request)))) {
        assert_eq!(result.unwrap().batches, all[5]);
    }
    assert_eq!([".rsm-manifest", ".indexes", ".log"].map(|suffix| tier.store.reads(suffix)), [1; 3]);
}

#[test]
fn a_canceled_read_still_completes_its_download() {
    let all = batches(0..1, 0);
    let (tier, log) = TieringFixture::of(&all, 1);
    let poll_once = || tier.reader(&log).records(&read_request(0, MIB)).now_or_never();

    for object in [".rsm-manifest", ".log"] {
        assert!(poll_once().is_none());
        assert_eq!(tier.store.reads(object), 0);
        tier.finish_downloads();
        assert_eq!(tier.store.reads(object), 1);
    }

    assert_eq!(poll_once().unwrap().unwrap().batches, all[0]);
}

#[test]
fn parallel_and_abandoned_readers_stay_within_the_cache_limit() {
    let (tier, log, all) = larger_than_the_cache();
    let reader = tier.reader(&log);
    let assert_bounded = || assert!(tier.segments.cached_bytes() <= TieringFixture::CACHE_BYTES);

    for offset in (0..40).cycle().take(120) {
        drop(reader.records(&read_request(offset, MIB)).now_or_never());
        assert_bounded();
        tier.finish_downloads();
    }

    let read = async |(offset, batch): (i64, &Bytes)| {
        let result = reader.records(&ReadRequest { readers: 100, ..read_request(offset, 1) }).await;
        assert!(result.unwrap().batches == *batch, "offset {offset}");
        assert_bounded();
    };
    block_on(join_all((0..).zip(&all).cycle().take(100).map(read)));
    tier.finish_downloads();
    assert!(tier.segments.cached_bytes() > TieringFixture::CACHE_BYTES / 2);

    tier.clear_cache();
    assert_eq!(tier.segments.cached_bytes(), 0);
}

#[test]
fn the_read_ahead_budget_of_a_reader_that_left_is_released() {
    let (tier, log, _) = larger_than_the_cache();
    let reads_ahead_of = |segment: u8| {
        (0..2).for_each(|_| drop(tier.read(&log, 2 * i64::from(segment), 1).unwrap()));
        tier.read(&log, 2 * i64::from(segment) + 1, 1).unwrap();
        tier.store.reads(&tier.keys(usize::from(segment) + 1).log) > 0
    };

    assert_eq!([0, 10].map(reads_ahead_of), [true, false]);

    (0..2).for_each(|_| tier.segments.unpin_unused_prefetches());
    assert!(reads_ahead_of(10));
}

#[test]
fn an_evicted_index_is_downloaded_again() {
    let (tier, log, all) = larger_than_the_cache();
    tier.assert_reads(&log, 1, &all[1..]);
    assert_eq!((tier.store.reads(&tier.keys(0).indexes), tier.store.reads(".log")), (1, 20));
    assert!(tier.read(&log, 1, 1).unwrap().batches == all[1]);
    assert_eq!(tier.store.reads(&tier.keys(0).indexes), 2);
}

#[test]
fn a_sequential_reader_downloads_four_blocks_per_request() {
    let all = sized_batches(0..140, 0, MIB / 2);
    let mut tier = TieringFixture::with_cache(48 * MIB);
    let mut log = replica(&all, 70);
    tier.offload(&mut log);

    for (offset, batch) in (0..).zip(&all) {
        assert!(tier.read(&log, offset, 1).unwrap().batches == *batch, "offset {offset}");
    }

    // Each segment has 36 blocks. The first four are downloaded one by one.
    assert_eq!(tier.store.reads(".log"), 4 + 8 + 9);
}
