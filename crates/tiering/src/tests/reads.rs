//! Reads of intact segments.

use super::*;

#[test]
fn headers_and_records_can_cross_block_boundaries() {
    let all = [
        sized_batches([0], 0, MIB - 100),
        sized_batches([1], 0, 2 * MIB + 100),
        sized_batches(2..5, 0, 400_000),
    ]
    .concat();
    assert!((MIB - 60..MIB).contains(&all[0].len()), "the second header crosses a boundary");
    let (tier, log) = TieringFixture::of(&all, 5);

    tier.assert_reads(&log, 0, &all);
    assert_eq!(tier.store.reads(".log"), 5, "each block is downloaded once");

    for (offset, batch) in (0..).zip(&all) {
        tier.clear_cache();
        assert!(tier.read(&log, offset, 1).unwrap().batches == *batch, "offset {offset}");
    }
}

#[test]
fn a_read_ends_at_its_byte_limit_and_its_offset_limit() {
    let all = batches(0..10, 0);
    let (tier, log) = TieringFixture::of(&all, 10);
    assert_eq!(tier.read(&log, 2, 3 * all[0].len()).unwrap().batches, all[2..5].concat());
    assert_eq!(tier.read(&log, 2, 3 * all[0].len() - 1).unwrap().batches, all[2..4].concat());
    let request = ReadRequest { offsets: Offset(2)..Offset(7), ..read_request(0, MIB) };
    assert_eq!(block_on(tier.reader(&log).records(&request)).unwrap().batches, all[2..7].concat());
}

#[test]
fn reads_cross_the_gaps_of_a_formerly_compacted_log() {
    let offsets = [0, 3, 10, 13, 20, 21];
    let all = batches(offsets, 0);
    let mut tier = TieringFixture::new();
    let mut log = replica(&all, 2);
    // The cleaner also leaves gaps at the end of a segment.
    for (base, start, end) in [(0, 0, 8), (4, 8, 20), (14, 20, 22)] {
        let mut export = export(&mut log, base);
        export.offsets = Offset(start)..Offset(end);
        tier.upload(export);
    }
    assert!(tier.offload(&mut log).is_empty());

    for from in 0..22 {
        let next = offsets.partition_point(|offset| *offset < from);
        assert_eq!(tier.read(&log, from, 1).unwrap().batches, all[next], "from {from}");
    }

    let mut reader = tier.reader(&log);
    reader.lineage.local_start = Offset(20);
    let found = block_on(reader.records(&read_request(14, MIB))).unwrap();
    assert_eq!((found.batches, found.next_offset), (vec![], Offset(20)));
}

#[test]
fn a_search_for_aborts_downloads_only_the_indexes_that_it_needs() {
    let transaction = |id| [transactional(2 * id, id), marker(2 * id + 1, id, ![5, 6].contains(&id))];
    let (tier, log) = TieringFixture::of(&(0..20).flat_map(transaction).collect::<Vec<_>>(), 2);
    assert_eq!((tier.aborted(&log, 14..16), tier.store.reads("")), (Ok(vec![]), 0));
    assert_eq!((tier.aborted(&log, 0..2), tier.store.reads(".indexes")), (Ok(vec![]), 1));
    assert_eq!((tier.aborted(&log, 0..13), tier.store.reads(".indexes")), (Ok(vec![5, 6]), 2));
    assert!(tier.read(&log, 0, MIB).unwrap().is_transactional);

    let (plain, log) = TieringFixture::of(&batches(0..1, 0), 1);
    assert!(!plain.read(&log, 0, MIB).unwrap().is_transactional);
}

/// An Apache Kafka follower writes such entries.
#[test]
fn a_last_stable_offset_beyond_its_marker_is_accepted_and_hides_no_later_abort() {
    let all = [transactional(0, 1), marker(1, 1, false), transactional(2, 2), marker(3, 2, false)];
    let (tier, log) = TieringFixture::of(&all, 2);
    let key = tier.keys(0).indexes;
    let mut indexes = tier.object(&key);
    assert_eq!(std::mem::replace(indexes.last_mut().unwrap(), 9), 2, "the last stable offset comes last");
    tier.put(&key, indexes);
    assert_eq!(tier.aborted(&log, 0..3), Ok(vec![1, 2]));
}
