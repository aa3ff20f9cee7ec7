use super::*;
use bytes::Bytes;
use bytestring::ByteString;

fn sample() -> BatchBuilder {
    let mut builder = BatchBuilder::new(42).leader_epoch(7).producer(9, 1, i32::MAX);
    builder.push(Record { timestamp: 1000, key: Some("k".into()), value: None, headers: vec![] });
    builder.push(Record {
        timestamp: 900,
        key: None,
        value: Some(Bytes::from(vec![7; 300])),
        headers: vec![(ByteString::from("h"), None), (ByteString::from("h"), Some("v".into()))],
    });
    builder
}

#[test]
fn built_batch_reads_back() {
    let bytes = sample().build();
    let batch = Batch::parse(&bytes).unwrap();

    batch.verify_crc().unwrap();
    assert_eq!(batch.header.size_in_bytes(), bytes.len());
    assert_eq!((batch.header.base_offset, batch.header.last_offset()), (42, 43));
    assert_eq!((batch.header.base_timestamp, batch.header.max_timestamp), (1000, 1000));
    assert_eq!(batch.header.last_sequence(), 0, "the sequence wraps after i32::MAX");

    let records: Vec<_> = batch.records().unwrap().collect::<Result<_, _>>().unwrap();
    assert_eq!(records[0].key.as_deref(), Some(&b"k"[..]));
    assert_eq!((records[1].offset, records[1].timestamp), (43, 900));
    assert_eq!(records[1].headers.len(), 2);
    assert_eq!(batch.header.to_bytes(), bytes[..HEADER_LEN]);
}

/// Brokers store such a record, so the tools and the dead-letter queue must be able to read it.
#[test]
fn a_header_key_that_is_not_utf8_is_read_with_replacement_characters() {
    let mut builder = BatchBuilder::new(0);
    builder.push(Record { headers: vec![("b?ro".into(), None)], ..Record::default() });
    let mut raw = builder.build().to_vec();
    *raw.iter_mut().rfind(|byte| **byte == b'?').unwrap() = 0xfc;

    let record = Batch::parse(&Bytes::from(raw)).unwrap().records().unwrap().next().unwrap().unwrap();
    assert_eq!(record.headers, [("b\u{fffd}ro".into(), None)]);
}

#[test]
fn offset_and_epoch_patches_keep_the_crc_and_timestamp_patch_recomputes_it() {
    let mut raw = sample().build().to_vec();
    patch_base_offset(&mut raw, 1 << 40).unwrap();
    patch_leader_epoch(&mut raw, 99).unwrap();
    let before = Batch::parse(&Bytes::from(raw.clone())).unwrap();
    before.verify_crc().unwrap();

    patch_max_timestamp(&mut raw, TimestampType::LogAppendTime, 5000).unwrap();
    let after = Batch::parse(&Bytes::from(raw)).unwrap();
    after.verify_crc().unwrap();

    assert_ne!(before.header.crc, after.header.crc);
    assert_eq!(after.header.base_offset, 1 << 40);
    assert!(after.records().unwrap().all(|r| r.unwrap().timestamp == 5000));
}

#[test]
fn combined_crc_equals_the_crc_of_the_whole_batch() {
    let bytes = sample().build();
    let header = BatchHeader::parse(&bytes).unwrap();
    let body = &bytes[HEADER_LEN..];
    assert_eq!(header.crc_with_body(crc32c(body), body.len()), compute_crc(&bytes));
}

#[test]
fn combined_crc_is_correct_for_any_body_length() {
    let header = BatchHeader::parse(&sample().build()).unwrap();
    for len in (0..300).chain([65_535, 65_536, 1_234_567]) {
        let body = vec![0xa7; len];
        let batch = [&header.to_bytes()[..], &body].concat();
        assert_eq!(header.crc_with_body(crc32c(&body), len), compute_crc(&batch), "{len}");
    }
}

#[test]
fn crc_after_a_header_change_needs_no_body() {
    let bytes = sample().build();
    let before = BatchHeader::parse(&bytes).unwrap();

    let mut after = before;
    after.max_timestamp = 123_456;
    after.set_attributes(Compression::None, TimestampType::LogAppendTime);
    after.crc = after.crc_changed_from(&before, bytes.len() - HEADER_LEN);

    let batch = [&after.to_bytes()[..], &bytes[HEADER_LEN..]].concat();
    assert_eq!(after.crc, compute_crc(&batch));
}

#[test]
fn iteration_stops_at_the_first_error() {
    let mut raw = sample().build().to_vec();
    raw.extend_from_slice(&sample().build()[..50]);

    let all: Vec<_> = batches(&Bytes::from(raw)).collect();
    assert_eq!(all.len(), 2);
    assert!(matches!(all[1], Err(BatchError::Truncated { .. })));
}

#[test]
fn rejects_unsupported_magic_and_invalid_lengths() {
    let good = sample().build().to_vec();
    for magic in [0u8, 1, 3, 0xff] {
        let mut raw = good.clone();
        raw[MAGIC_OFFSET] = magic;
        assert_eq!(Batch::parse(&raw.into()), Err(BatchError::UnsupportedMagic(magic.cast_signed())));
    }

    for length in [i32::MIN, -1, 0, 48] {
        let mut raw = good.clone();
        raw[8..12].copy_from_slice(&length.to_be_bytes());
        assert_eq!(Batch::parse(&raw.into()), Err(BatchError::InvalidLength(length)));
    }

    let mut raw = good;
    raw[8..12].copy_from_slice(&i32::MAX.to_be_bytes());
    assert!(matches!(Batch::parse(&raw.into()), Err(BatchError::Truncated { .. })));
}

#[test]
fn varints_round_trip_and_overlong_ones_are_rejected() {
    for value in [0, 1, -1, 63, -64, 64, i64::from(i32::MAX), i64::from(i32::MIN), i64::MAX, i64::MIN] {
        let mut out = Vec::new();
        write_varlong(&mut out, value);
        assert_eq!(read_varlong(&out), Ok((value, &[][..])));
        let narrow = i32::try_from(value);
        assert_eq!(read_varint(&out).map(|(v, _)| v).ok(), narrow.ok());
    }

    assert_eq!(read_varlong(&[0xff; 11]), Err(BatchError::Varint));
    assert_eq!(read_varint(&[0x80; 4]), Err(BatchError::Varint));
}

/// Overwrites random bytes of a valid batch. Every reader must terminate without a panic.
#[test]
fn mutated_batches_never_panic() {
    let good = sample().build();
    let mut state = 0x9e37_79b9_7f4a_7c15u64;
    for _ in 0..20_000 {
        let mut raw = good.to_vec();
        for _ in 0..3 {
            state = state.wrapping_mul(6_364_136_223_846_793_005).wrapping_add(1_442_695_040_888_963_407);
            let at = usize::try_from(state >> 33).unwrap() % raw.len();
            raw[at] = u8::try_from((state >> 20) & 0xff).unwrap();
        }
        raw.truncate(raw.len() - usize::try_from(state % 3).unwrap());

        for batch in batches(&raw.into()).flatten() {
            let mut rest = &batch.body()[..];
            while let Ok((_, after)) = skim_record(rest) {
                rest = after;
            }
            let records = RecordIter::new(&batch.header, batch.body());
            assert!(records.count() <= batch.bytes.len());
        }
    }
}

#[test]
fn only_control_records_of_type_0_and_1_are_markers() {
    let record =
        batches(&sample().build()).next().unwrap().unwrap().records().unwrap().next().unwrap().unwrap();
    let commits = |key: Option<&'static [u8]>| {
        BatchRecord { key: key.map(Bytes::from), ..record.clone() }.marker_commits()
    };

    assert_eq!(commits(Some(&[0, 0, 0, 0])), Some(false));
    assert_eq!(commits(Some(&[0, 0, 0, 1])), Some(true));
    assert_eq!(commits(Some(&[0, 1, 0, 1, 9])), Some(true), "a later version");
    for key in [None, Some(&[0, 0, 1][..]), Some(&[0, 0, 0, 2]), Some(&[0, 0, 1, 1])] {
        assert_eq!(commits(key), None, "{key:?}");
    }
}
