//! Fuzzes record batches: header and record parsing, header patching, decompression, streaming and leader
//! appends. The first input byte contains flags: 1 repairs the checksums.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_fuzz::{Scratch, flags, repair_checksums};
use ottla_log::compression::decompress_bounded;
use ottla_log::disk::StdDisk;
use ottla_log::record_reader::records;
use ottla_log::{AppendOrigin, LeaderEpoch, Log, LogConfig, LogOpenOptions, Offset, TimestampMs};
use ottla_wire::batch::{
    Batch, BatchHeader, HEADER_LEN, RecordIter, TimestampType, batches, compute_crc, patch_base_offset,
    patch_leader_epoch, patch_max_timestamp, skim_record,
};
use std::sync::Arc;

/// The limit on a decompressed batch body.
const MAX_BODY: usize = 1 << 20;
const NOW: TimestampMs = TimestampMs(1_700_000_000_000);

fuzz_target!(|data: &[u8]| {
    let Some((flags, data)) = flags(data) else { return };
    let mut data = data.to_vec();
    if flags & 1 == 1 {
        repair_checksums(&mut data);
    }
    let data = Bytes::from(data);

    let mut valid = true;
    for batch in batches(&data) {
        let Ok(batch) = batch else { break };
        assert_eq!(batch.header.to_bytes(), batch.bytes[..HEADER_LEN]);
        valid &= batch.verify_crc().is_ok();
        compare_record_parsers(&batch);
        check_patching(&batch);
        if let Ok(codec) = batch.header.compression()
            && let Ok(body) = decompress_bounded(codec, &batch.body(), MAX_BODY)
        {
            assert!(body.len() <= MAX_BODY);
            compare_streamed_records(&batch, body);
        }
    }

    if valid {
        check_append(data);
    }
});

/// Every record that the full parser accepts must also be accepted by `skim_record`.
fn compare_record_parsers(batch: &Batch) {
    let read = RecordIter::new(&batch.header, batch.body()).take_while(Result::is_ok).count();
    let mut rest = &batch.body()[..];
    let mut skimmed = 0;
    while let Ok((_, after)) = skim_record(rest) {
        rest = after;
        skimmed += 1;
    }

    assert!(read <= skimmed || batch.header.record_count < 0, "{read} records read, {skimmed} skimmed");
}

/// Streaming must yield the records of a valid body. It rejects a record with more than 65,536 headers.
fn compare_streamed_records(batch: &Batch, body: Bytes) {
    let streamed: Result<Vec<_>, _> = records(batch, MAX_BODY).expect("the body was decompressed").collect();
    if let Ok(whole) = RecordIter::new(&batch.header, body).collect::<Result<Vec<_>, _>>()
        && whole.iter().all(|record| record.headers.len() <= 1 << 16)
    {
        assert_eq!(streamed.expect("the records are valid"), whole);
    }
}

/// The CRC does not cover the base offset or the leader epoch.
fn check_patching(batch: &Batch) {
    let mut raw = batch.bytes.to_vec();
    patch_base_offset(&mut raw, 7).unwrap();
    patch_leader_epoch(&mut raw, 8).unwrap();
    assert_eq!(compute_crc(&raw), compute_crc(&batch.bytes));

    if patch_max_timestamp(&mut raw, TimestampType::LogAppendTime, 9).is_ok() {
        let header = BatchHeader::parse(&raw).unwrap();
        assert_eq!((header.base_offset, header.max_timestamp), (7, 9));
    }
}

/// A batch that the leader accepts must be readable, including after crash recovery.
fn check_append(data: Bytes) {
    let scratch = Scratch::new();
    let config = LogConfig { max_decompressed_bytes: MAX_BODY, ..LogConfig::default() };
    let open = || {
        let path = scratch.path().join("t-0");
        let disk = Arc::new(StdDisk);
        Log::open(path, config.clone(), disk, LogOpenOptions::default(), NOW).expect("the log opens")
    };

    let mut log = open();
    let Ok(appended) = log.append_as_leader(data, LeaderEpoch(3), AppendOrigin::Client, NOW) else {
        assert_eq!(log.end_offset(), Offset(0), "a rejected append leaves the log empty");
        return;
    };
    assert_eq!((appended.base_offset, log.end_offset().0), (Offset(0), appended.last_offset.0 + 1));

    let read = |log: &Log| {
        let slice = log.read(Offset(0), usize::MAX, Offset::MAX, true).expect("the log is readable");
        ottla_fuzz::read(&slice.records)
    };
    let written = read(&log);
    for batch in batches(&written) {
        let batch = batch.expect("a complete batch");
        batch.verify_crc().expect("a valid checksum");
        assert_eq!(batch.header.partition_leader_epoch, 3);
    }

    drop(log);
    let log = open();
    assert_eq!(log.end_offset().0, appended.last_offset.0 + 1, "recovery keeps the batch");
    assert_eq!(read(&log), written);
}
