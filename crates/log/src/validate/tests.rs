use super::*;
use crate::compression;
use crate::config::CompressionLevels;
use bytes::BytesMut;
use ottla_wire::batch::{BatchBuilder, Record, RecordIter, patch_max_timestamp};

const NOW: TimestampMs = TimestampMs(1_000_000);

fn context(config: &LogConfig) -> ValidationContext<'_> {
    ValidationContext {
        config,
        base_offset: Offset(77),
        leader_epoch: LeaderEpoch(5),
        origin: AppendOrigin::Client,
        now: NOW,
    }
}

fn record(key: bool, timestamp: i64) -> Record {
    Record {
        timestamp,
        key: key.then(|| "key".into()),
        value: Some(vec![3; 100].into()),
        headers: vec![("h".into(), None)],
    }
}

fn builder() -> BatchBuilder {
    let mut builder = BatchBuilder::new(0);
    for timestamp in [10, 30, 20] {
        builder.push(record(true, timestamp));
    }
    builder
}

fn compressed(codec: Compression) -> Bytes {
    let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
    builder().build_with(codec, compress).unwrap()
}

fn assemble_batch(prepared: &PreparedBatch) -> Batch {
    let mut raw = BytesMut::from(&prepared.header.to_bytes()[..]);
    raw.extend_from_slice(&prepared.body);
    let batch = Batch::parse(&raw.freeze()).unwrap();
    batch.verify_crc().unwrap();
    batch
}

fn error_code_for(records: &Bytes, config: &LogConfig) -> i16 {
    validate(records, &context(config)).unwrap_err().code()
}

#[test]
fn keeps_the_body_and_sets_only_header_fields() {
    for codec in Compression::ALL {
        let raw = compressed(codec);
        let prepared = validate(&raw, &context(&LogConfig::default())).unwrap();
        let batch = assemble_batch(&prepared);
        assert_eq!((batch.header.base_offset, batch.header.partition_leader_epoch), (77, 5));
        assert_eq!(batch.header.max_timestamp, 30);
        assert_eq!(prepared.body.as_ptr(), raw[HEADER_LEN..].as_ptr(), "{codec:?}: not copied");
        assert_eq!(batch.header.crc, BatchHeader::parse(&raw).unwrap().crc);
    }
}

#[test]
fn sets_the_max_timestamp_and_updates_the_checksum() {
    let config = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
    for codec in Compression::ALL {
        let batch = assemble_batch(&validate(&compressed(codec), &context(&config)).unwrap());
        assert_eq!(
            (batch.header.max_timestamp, batch.header.timestamp_type()),
            (NOW.0, config.timestamp_type)
        );
    }

    let mut wrong_max = builder().build().to_vec();
    patch_max_timestamp(&mut wrong_max, TimestampType::CreateTime, 999_999).unwrap();
    let batch = assemble_batch(&validate(&wrong_max.into(), &context(&LogConfig::default())).unwrap());
    assert_eq!(batch.header.max_timestamp, 30, "the producer's max timestamp is not trusted");
}

#[test]
fn recompression_preserves_the_records() {
    for source in Compression::ALL {
        for target in Compression::ALL {
            let config =
                LogConfig { compression_type: CompressionType::Fixed(target), ..LogConfig::default() };
            let batch = assemble_batch(&validate(&compressed(source), &context(&config)).unwrap());
            assert_eq!(batch.header.compression(), Ok(target));

            let body = compression::decompress_bounded(target, &batch.body(), 1 << 20).unwrap();
            let records: Vec<_> = RecordIter::new(&batch.header, body).map(Result::unwrap).collect();
            assert_eq!(
                records.iter().map(|r| (r.offset, r.timestamp)).collect::<Vec<_>>(),
                [(77, 10), (78, 30), (79, 20)]
            );
            assert!(records.iter().all(|r| r.headers.len() == 1 && r.key.is_some()));
        }
    }
}

/// Apache Kafka's CVE-2026-114349: a few kilobytes can decompress to hundreds of megabytes.
#[test]
fn recompression_does_not_buffer_the_decompressed_body() {
    let mut builder = BatchBuilder::new(0);
    builder.push(Record { timestamp: 10, value: Some(vec![0; 100 << 20].into()), ..Record::default() });
    builder.push(record(true, 20));
    let compress = |body: &[u8]| compression::compress(Compression::Zstd, CompressionLevels::default(), body);
    let raw = builder.build_with(Compression::Zstd, compress).unwrap();

    for target in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::None] {
        let config = LogConfig {
            compression_type: CompressionType::Fixed(target),
            max_message_bytes: 8 << 20,
            ..LogConfig::default()
        };

        let mut outcome = None;
        let used = allocation_counter::measure(|| outcome = Some(validate(&raw, &context(&config))));
        assert!(used.bytes_max < 40 << 20, "{target:?}: {used:?}");
        match outcome.unwrap() {
            Ok(prepared) => assert_eq!(assemble_batch(&prepared).header.record_count, 2, "{target:?}"),
            Err(error) => assert_eq!((target, error.code()), (Compression::None, 10)),
        }
    }
}

#[test]
fn rejects_compressed_records_above_the_decompressed_size_limit() {
    let config = LogConfig { max_decompressed_message_bytes: 100, ..LogConfig::default() };
    for codec in Compression::ALL {
        let outcome =
            validate(&compressed(codec), &context(&config)).map(|_| ()).map_err(|error| error.code());
        assert_eq!(outcome, if codec == Compression::None { Ok(()) } else { Err(87) }, "{codec:?}");
    }
}

#[test]
fn wrong_inner_offsets_are_rewritten() {
    let mut builder = BatchBuilder::new(0);
    for delta in [1, 0, 2] {
        builder.push_at(delta, 10, None, Some(b"v"), &[]);
    }

    let batch = assemble_batch(&validate(&builder.build(), &context(&LogConfig::default())).unwrap());
    let offsets: Vec<_> = batch.records().unwrap().map(|r| r.unwrap().offset).collect();
    assert_eq!(offsets, [77, 78, 79]);
}

#[test]
fn each_violation_returns_kafkas_error_code() {
    let default = LogConfig::default();
    let good = builder().build();
    let header = |change: &dyn Fn(&mut BatchHeader)| {
        let mut header = BatchHeader::parse(&good).unwrap();
        change(&mut header);
        header.seal(&good[HEADER_LEN..]);
        Bytes::from([&header.to_bytes()[..], &good[HEADER_LEN..]].concat())
    };

    assert_eq!(error_code_for(&Bytes::new(), &default), 87);
    assert_eq!(error_code_for(&[&good[..], &good[..]].concat().into(), &default), 87, "two batches");
    assert_eq!(error_code_for(&good.slice(..good.len() - 1), &default), 87, "truncated");

    let mut bad = good.to_vec();
    bad[100] ^= 1;
    assert_eq!(error_code_for(&bad.clone().into(), &default), 2, "checksum");
    bad[16] = 1;
    assert_eq!(error_code_for(&bad.into(), &default), 87, "magic 1");

    assert_eq!(error_code_for(&header(&|h| h.base_offset = 3), &default), 87);
    assert_eq!(error_code_for(&header(&|h| h.record_count = 0), &default), 87);
    assert_eq!(error_code_for(&header(&|h| h.record_count = -1), &default), 87);
    assert_eq!(
        error_code_for(&header(&|h| (h.record_count, h.last_offset_delta) = (4, 3)), &default),
        87,
        "a record too few"
    );
    assert_eq!(
        error_code_for(&header(&|h| (h.record_count, h.last_offset_delta) = (2, 1)), &default),
        87,
        "a record too many"
    );
    assert_eq!(error_code_for(&header(&|h| h.last_offset_delta = 5), &default), 87);
    assert_eq!(error_code_for(&header(&|h| h.attributes |= 0x20), &default), 87, "control");
    assert_eq!(error_code_for(&header(&|h| h.producer_id = 3), &default), 87, "no sequence");
    assert_eq!(error_code_for(&header(&|h| h.attributes |= 5), &default), 76, "codec 5");

    let append_time = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..LogConfig::default() };
    let with_append_time = header(&|h| h.attributes |= 8);
    assert_eq!(error_code_for(&with_append_time, &append_time), 32, "append time set by the producer");
    // As in Kafka, a `CreateTime` topic corrects the batch's timestamp type.
    assert!(validate(&with_append_time, &context(&default)).is_ok());

    let small = LogConfig { max_message_bytes: 100, ..LogConfig::default() };
    assert_eq!(error_code_for(&good, &small), 10);
    assert!(
        validate(
            &good,
            &ValidationContext {
                origin: AppendOrigin::Raft,
                leader_epoch: LeaderEpoch(-1),
                ..context(&small)
            }
        )
        .is_ok()
    );
}

#[test]
fn reports_the_indexes_of_invalid_records() {
    let compact = LogConfig { compact: true, ..LogConfig::default() };
    for codec in Compression::ALL {
        let mut builder = BatchBuilder::new(0);
        for key in [true, false, true, false] {
            builder.push(record(key, 10));
        }
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        let error = validate(&builder.build_with(codec, compress).unwrap(), &context(&compact)).unwrap_err();
        let indexes: Vec<_> = error.record_errors().iter().map(|e| e.batch_index).collect();
        assert_eq!((error.code(), indexes), (87, vec![1, 3]));
    }

    let narrow =
        LogConfig { timestamp_before_max_ms: 100, timestamp_after_max_ms: 50, ..LogConfig::default() };
    let mut builder = BatchBuilder::new(0);
    for delta in [-101, -100, 0, 50, 51] {
        builder.push(record(true, NOW.0 + delta));
    }
    builder.push(record(true, -1));
    let error = validate(&builder.build(), &context(&narrow)).unwrap_err();
    let indexes: Vec<_> = error.record_errors().iter().map(|e| e.batch_index).collect();
    assert_eq!((error.code(), indexes), (32, vec![0, 4]));

    let append_time = LogConfig { timestamp_type: TimestampType::LogAppendTime, ..narrow };
    let mut builder = BatchBuilder::new(0);
    builder.push(record(true, 1));
    assert!(
        validate(&builder.build(), &context(&append_time)).is_ok(),
        "the producer's time does not matter"
    );
}

#[test]
fn rejects_lz4_frames_that_java_consumers_cannot_read() {
    use lz4_flex::frame::{BlockMode, FrameEncoder, FrameInfo};

    let error_code = |mode, missing_bytes| {
        let mut builder = BatchBuilder::new(0);
        builder.push(Record { timestamp: 1, ..Record::default() });
        let compress = |body: &[u8]| {
            let mut encoder = FrameEncoder::with_frame_info(FrameInfo::new().block_mode(mode), Vec::new());
            std::io::Write::write_all(&mut encoder, body).unwrap();
            let mut frame = encoder.finish().unwrap();
            frame.truncate(frame.len() - missing_bytes);
            Ok::<_, compression::CompressionError>(frame)
        };
        let raw = builder.build_with(Compression::Lz4, compress).unwrap();
        validate(&raw, &context(&LogConfig::default())).map_or_else(|error| error.code(), |_| 0)
    };

    assert_eq!(error_code(BlockMode::Independent, 0), 0);
    assert_eq!(error_code(BlockMode::Independent, 4), 2);
    assert_eq!(error_code(BlockMode::Linked, 0), 87);
}

#[test]
fn rejects_a_decompression_bomb_and_never_panics_on_corrupt_bodies() {
    let mut builder = BatchBuilder::new(0);
    builder.push(Record { timestamp: 1, value: Some(vec![0; 8 << 20].into()), ..Record::default() });
    let config = LogConfig { max_decompressed_bytes: 1 << 20, ..LogConfig::default() };
    for codec in Compression::ALL.into_iter().skip(1) {
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        let bomb = builder.clone().build_with(codec, compress).unwrap();
        assert_eq!(error_code_for(&bomb, &config), 10, "{codec:?}");
    }

    let mut state = 5u64;
    for codec in Compression::ALL {
        let good = compressed(codec);
        for _ in 0..2_000 {
            let mut body = good[HEADER_LEN..].to_vec();
            for _ in 0..2 {
                state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1);
                let at = usize::try_from(state >> 33).unwrap() % body.len();
                body[at] = u8::try_from(state >> 24 & 0xff).unwrap();
            }
            let mut header = BatchHeader::parse(&good).unwrap();
            header.seal(&body);
            let raw = Bytes::from([&header.to_bytes()[..], &body[..]].concat());
            let _ = validate(&raw, &context(&LogConfig::default()));
        }
    }
}
