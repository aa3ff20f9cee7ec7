//! Fuzzes the data that tiered storage reads from its internal topics and from the object store. The first
//! byte selects the decoder. Decoded segment metadata must round-trip, and a lookup's result must match its
//! query.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_fuzz::{flags, take_chunk};
use ottla_log::{Offset, TimestampMs, segment_bytes};
use ottla_tiering::metadata::{MetadataEvent, encode_start};
use ottla_tiering::sharing::{StoreReport, StoreReports};
use ottla_tiering::{Lineage, Manifest, RemoteLog, RemoteSegment, SegmentKeys};
use ottla_wire::batch::Batch;

const BASE: Offset = Offset(10);
const MAX_DECOMPRESSED: usize = 1 << 20;

fuzz_target!(|data: &[u8]| {
    let Some((kind, data)) = flags(data) else { return };
    match kind % 5 {
        0 => check_metadata(data),
        1 => drop(Manifest::parse(data)),
        2 => check_indexes(data),
        3 => check_batch(data),
        _ => check_store_report(data),
    }
});

fn check_store_report(data: &[u8]) {
    let Some(report) = StoreReport::decode(data) else { return };
    assert_eq!(StoreReport::decode(&report.encode()).as_ref(), Some(&report));

    let mut reports = StoreReports::default();
    reports.apply(report.clone());
    assert_eq!(reports.contains(&report), report.has_probe);
}

fn check_metadata(mut data: &[u8]) {
    let mut remote = RemoteLog::default();
    while !data.is_empty() {
        let Ok(Some(event)) = MetadataEvent::decode(Bytes::copy_from_slice(take_chunk(&mut data))) else {
            continue;
        };
        if let MetadataEvent::Added(segment) = &event {
            let encoded_event = encode_start(segment).expect("a decoded segment can be encoded");
            let expected = MetadataEvent::Added(RemoteSegment { custom_metadata: None, ..segment.clone() });
            assert_eq!(MetadataEvent::decode(encoded_event).ok().flatten(), Some(expected));
        }
        remote.apply(event);
    }

    for segment in remote.all() {
        assert!(!segment.offsets.is_empty() && remote.get(segment.id) == Some(segment));
        let has_prefix =
            SegmentKeys::of("prefix/", segment).is_ok_and(|keys| keys.log.starts_with("prefix/"));
        assert!(has_prefix || segment.custom_metadata.is_some());

        let offset = segment.offsets.start;
        let end = segment.offsets.end;
        let epochs = segment.epochs.clone();
        // A log with the same leader epoch history as the segment.
        let lineage = Lineage { start: Offset::ZERO, local_start: end, end, epochs, generation: 0 };
        assert!(
            remote
                .find(&lineage, offset)
                .is_none_or(|(located_segment, _)| located_segment.offsets.contains(&offset))
        );
        assert!(remote.missing_epochs(&lineage).is_sorted_by_key(|entry| (entry.epoch, entry.start)));
    }
}

fn check_indexes(data: &[u8]) {
    let sparse_index = segment_bytes::downsample_offset_index(data, 100);
    assert_eq!(segment_bytes::downsample_offset_index(&sparse_index, 100), sparse_index);

    let [near, far] = [BASE.plus(50), Offset::MAX]
        .map(|offset| segment_bytes::position_before(&sparse_index, BASE, offset));
    assert!(near <= far);
    assert!(segment_bytes::offset_before_time(data, BASE, TimestampMs(i64::MAX)) >= BASE);

    for txn in segment_bytes::aborted_transactions(data).unwrap_or_default() {
        assert!(txn.first_offset <= txn.last_offset && txn.last_stable_offset <= txn.last_offset.plus(1));
    }
    assert!(
        segment_bytes::leader_epochs(data)
            .is_none_or(|entries| entries.is_sorted_by_key(|entry| entry.start))
    );
    let _ = segment_bytes::is_producer_snapshot(data);
}

fn check_batch(data: &[u8]) {
    let Ok(batch) = Batch::parse(&Bytes::copy_from_slice(data)) else { return };
    if let Ok(Some(record)) =
        segment_bytes::find_record(&batch, BASE, MAX_DECOMPRESSED, |timestamp| timestamp.0 % 8 == 0)
    {
        assert!(record.offset >= BASE && record.timestamp.0 % 8 == 0);
    }
}
