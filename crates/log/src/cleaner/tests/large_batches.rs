//! Compaction of batches that are far larger when decompressed, with the codec memory of a 256 MiB broker.

use super::*;
use crate::compression::CodecMemory;
use lz4_flex::frame::{BlockSize, FrameEncoder, FrameInfo};
use std::io::Write;
use twox_hash::XxHash32;

const CODEC_BYTES: usize = 32 << 20;

type Compress = fn(&[u8]) -> Vec<u8>;

fn open(dir: &Path) -> LockedLog {
    let config = LogConfig { segment_bytes: 1 << 30, max_message_bytes: 8 << 20, ..config() };
    LockedLog::open(Arc::new(StdDisk), dir, config, LogOpenOptions::default())
}

fn keyed(key: impl Into<Bytes>, value: Option<Bytes>) -> Record {
    Record { timestamp: 1, key: Some(key.into()), value, headers: Vec::new() }
}

fn append(log: &LockedLog, records: Vec<Record>, codec: Compression, compress: impl Fn(&[u8]) -> Vec<u8>) {
    let mut builder = BatchBuilder::new(0).producer(5, 0, i32::MAX - 3);
    for record in records {
        builder.push(record);
    }
    let batch = builder.build_with(codec, |body| Ok::<_, compression::CompressionError>(compress(body)));
    log.append(batch.unwrap(), 1);
    roll(log);
}

/// Returns the result and the peak of the heap, which does not include zstd's contexts.
fn clean_measured(log: &LockedLog) -> (Result<CleaningStats, CleanError>, u64) {
    let memory = CodecMemory::for_this_thread(CODEC_BYTES);
    let mut throttler = AssertsNoLease(memory);
    let mut result = None;
    let used = allocation_counter::measure(|| {
        result = Some(log.clean_with(Offset::ZERO, 2, &CleanerBuffers::default(), &mut throttler));
    });

    CodecMemory::for_this_thread(usize::MAX);
    (result.unwrap(), used.bytes_max)
}

/// A lease that is held during I/O would make producers wait for the cleaner's disk.
struct AssertsNoLease(&'static CodecMemory);

impl IoThrottler for AssertsNoLease {
    fn maybe_throttle(&mut self, _: usize) -> bool {
        assert_eq!(self.0.leased_bytes(), 0);
        true
    }
}

/// Repeats 60 KB of noise, which only an encoder with large blocks can compress.
fn repeated_noise(len: usize) -> Bytes {
    let noise: Vec<u8> = (0..15_000).flat_map(|seed| XxHash32::oneshot(seed, &[]).to_le_bytes()).collect();
    noise.repeat(len / noise.len()).into()
}

fn lz4_with_large_blocks(body: &[u8]) -> Vec<u8> {
    let mut encoder =
        FrameEncoder::with_frame_info(FrameInfo::new().block_size(BlockSize::Max4MB), Vec::new());
    encoder.write_all(body).unwrap();
    encoder.finish().unwrap()
}

fn offsets(log: &LockedLog) -> Vec<i64> {
    log.read_records().iter().map(|record| record.offset).collect()
}

#[test]
fn a_huge_key_value_or_header_is_never_in_memory() {
    let huge = Bytes::from(vec![7; 12 << 20]);
    for codec in Compression::ALL.into_iter().skip(1) {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path());
        let records = vec![
            keyed(huge.clone(), Some("superseded".into())),
            keyed("value", Some(huge.clone())),
            Record { headers: vec![("h".into(), Some(huge.clone()))], ..keyed("header", Some("v".into())) },
            keyed(huge.clone(), None),
        ];
        append(&log, records, codec, |body| {
            compression::compress(codec, CompressionLevels::default(), body).unwrap()
        });

        let (cleaned, peak) = clean_measured(&log);
        assert_eq!(cleaned.unwrap().records_after, 3, "{codec:?}");
        assert!(peak < 11 << 20, "{codec:?}: {peak}");

        let [batch] = &log.batches()[..] else { panic!("{codec:?}: the batch was split") };
        assert_eq!(batch.header.delete_horizon_ms(), Some(2 + HOUR));
        let body = compression::decompress_bounded(codec, &batch.body(), usize::MAX).unwrap();
        let read: Vec<_> = RecordIter::new(&batch.header, body).map(Result::unwrap).collect();
        assert_eq!(
            read.iter().map(|it| (it.offset, it.timestamp)).collect::<Vec<_>>(),
            [(1, 1), (2, 1), (3, 1)]
        );
        for field in [&read[0].value, &read[1].headers[0].1, &read[2].key] {
            assert!(field.as_ref() == Some(&huge), "{codec:?}");
        }
    }
}

#[test]
fn a_batch_that_grows_beyond_the_limit_is_split() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    let value = repeated_noise(600_000);
    let numbered = |index: i64| Record {
        timestamp: index,
        ..keyed(format!("k{}", index % 50), (index != 30).then(|| value.clone()))
    };
    append(&log, (0..52).map(numbered).collect(), Compression::Lz4, lz4_with_large_blocks);
    log.write(&[("k7", "later"), ("k1", "later")], 1);
    roll(&log);
    let original = log.batches()[0].header;
    let mut expected = log.read_records();
    expected.retain(|record| ![0, 1, 7, 51].contains(&record.offset));

    let (cleaned, peak) = clean_measured(&log);
    assert!(cleaned.unwrap().bytes_after > 24 << 20);
    assert!(peak < 28 << 20, "{peak}");
    assert!(log.read_records() == expected, "{:?}", offsets(&log));

    let pieces: Vec<_> = log.batches().iter().map(|it| it.header).filter(|it| it.producer_id == 5).collect();
    let sizes: Vec<_> = pieces.iter().map(|piece| piece.size_in_bytes()).collect();
    let max_size = (CODEC_BYTES / 4).max(3 * original.size_in_bytes());
    assert!(sizes.len() > 3 && sizes.iter().all(|size| *size <= max_size), "{sizes:?} for {max_size}");
    assert!(pieces.iter().all(|piece| piece.delete_horizon_ms() == Some(2 + HOUR)));
    assert_eq!((pieces[0].base_offset, pieces[0].base_sequence), (0, original.base_sequence));
    for [piece, next] in pieces.array_windows() {
        assert_eq!((piece.next_offset(), piece.last_sequence() + 1), (next.base_offset, next.base_sequence));
        assert_eq!(piece.max_timestamp, piece.last_offset());
    }
    let last = pieces.last().unwrap();
    assert_eq!((last.last_offset(), last.last_sequence()), (51, original.last_sequence()));
}

#[test]
fn small_records_after_large_ones_share_few_batches() {
    let dir = tempfile::tempdir().unwrap();
    let log = open(dir.path());
    let large = (0..2).map(|index| keyed(format!("large{index}"), Some(repeated_noise(6 << 20))));
    let small = (0..200).map(|index| keyed(format!("k{}", index % 199), Some("v".into())));
    append(&log, large.chain(small).collect(), Compression::Lz4, lz4_with_large_blocks);

    assert_eq!(clean_measured(&log).0.unwrap().records_after, 201);
    assert!((2..=10).contains(&log.batches().len()), "{}", log.batches().len());
}

#[test]
fn a_batch_that_needs_more_memory_stays_as_it_is_until_the_limit_is_raised() {
    let zstd_with_large_window = |body: &[u8]| {
        let mut encoder = zstd::stream::write::Encoder::new(Vec::new(), 1).unwrap();
        encoder.window_log(27).unwrap();
        encoder.write_all(body).unwrap();
        encoder.finish().unwrap()
    };
    let cases: [(_, Compress, _); 2] = [
        (Compression::Zstd, zstd_with_large_window, Bytes::from(vec![7; 24 << 20])),
        (Compression::Lz4, lz4_with_large_blocks, repeated_noise(12 << 20)),
    ];

    for (codec, compress, value) in cases {
        let dir = tempfile::tempdir().unwrap();
        let log = open(dir.path());
        append(&log, vec![keyed("deleted", Some("v".into())), keyed("large", Some(value))], codec, compress);
        log.write(&[("deleted", "")], 1);
        roll(&log);

        let (cleaned, peak) = clean_measured(&log);
        assert!(matches!(cleaned, Err(CleanError::NeedsMemory(_))), "{codec:?}: {cleaned:?}");
        assert!(peak < 28 << 20, "{codec:?}: {peak}");
        assert_eq!(offsets(&log), [0, 1, 2]);
        assert!(log.batches().iter().all(|batch| batch.header.delete_horizon_ms().is_none()));

        log.clean(Offset::ZERO, 2).unwrap();
        assert_eq!(offsets(&log), [1, 2]);
    }
}
