//! Tests the record format against a `__consumer_offsets` segment written by Kafka 4.3.1. It has dynamic,
//! static, deleted and memberless groups, a KIP-848 group, and committed and aborted transactional offsets.

use ottla_wire::Uuid;
use ottla_wire::batch::batches;

use super::*;
use crate::group::classic::ClassicGroupState;
use crate::group::shard::Shard;
use crate::group::shard::tests::config;
use crate::testing::{Harness, MemoryLog};

const SEGMENT: &[u8] = include_bytes!("../../../tests/fixtures/consumer-offsets-by-kafka-4.3.1.log");

fn load_segment(mut segment: Bytes) -> Harness<Shard> {
    let mut log = MemoryLog { high_watermark: i64::MAX, ..MemoryLog::default() };
    while let Some(length) = segment.get(8..12) {
        let length = u32::from_be_bytes(length.try_into().unwrap()) as usize;
        log.batches.push(segment.split_to(12 + length));
    }

    Harness::from_log(log, config(), config().runtime, Default::default(), 0, 1_795_230_766_000)
}

#[test]
fn records_from_kafka_round_trip_byte_for_byte() {
    let mut kinds = [0; 3];
    for batch in batches(&Bytes::from_static(SEGMENT)) {
        let batch = batch.unwrap();
        batch.verify_crc().unwrap();
        if batch.header.is_control() {
            continue;
        }

        for record in batch.records().unwrap() {
            let record = record.unwrap();
            let decoded =
                GroupRecord::decode(record.key.clone().unwrap(), record.value.clone()).unwrap().unwrap();
            kinds[match decoded {
                GroupRecord::Offset { .. } => 1,
                GroupRecord::Modern { .. } => 2,
                _ => 0,
            }] += 1;
            assert_eq!(decoded.encode().unwrap(), (record.key.unwrap(), record.value), "{decoded:?}");
        }
    }

    assert_eq!(kinds, [10, 10, 9]);
}

#[test]
fn loads_groups_written_by_kafka() {
    let harness = load_segment(Bytes::from_static(SEGMENT));
    let shard = harness.machine();

    let groups: Vec<_> =
        shard.groups().map(|group| (group.id().to_string(), group.state(), group.generation())).collect();
    let expected = [
        ("dynamic", ClassicGroupState::Empty, 2),
        ("simple", ClassicGroupState::Empty, 0),
        ("static", ClassicGroupState::Stable, 2),
        ("transactional", ClassicGroupState::Empty, 2),
    ];
    assert_eq!(groups, expected.map(|(id, state, generation)| (id.to_owned(), state, generation)));
    assert_eq!(
        Vec::from_iter(
            shard.groups_of::<crate::group::consumer::Consumer>().map(|group| group.id().to_string())
        ),
        ["newer"]
    );

    let offset = |group: &str, partition| {
        let offset = shard.committed(&group.into(), &"events".into(), partition);
        offset.map(|offset| (offset.offset, offset.leader_epoch, offset.metadata.to_string()))
    };
    assert_eq!(offset("dynamic", 0), Some((10, 0, "ten ü".to_owned())));
    assert_eq!(offset("dynamic", 1), Some((7, -1, String::new())));
    assert_eq!(offset("simple", 1), Some((5, -1, "kept".to_owned())));
    assert_eq!(offset("newer", 1), Some((5, 0, String::new())));
    assert_eq!(offset("deleted", 1), None);
    assert_eq!(
        offset("transactional", 0),
        Some((4, -1, String::new())),
        "the second transaction was aborted"
    );

    let group = shard.groups().find(|group| &**group.id() == "static").unwrap();
    let member = group.members().iter().next().unwrap();
    assert_eq!(member.instance_id.as_deref(), Some("instance-1"));
    assert_eq!((member.session_timeout_ms, &*member.client_host), (45_000, "/127.0.0.1"));
    assert!(group.may_consume(&"events".into()) && !group.may_consume(&"others".into()));
}

#[test]
fn loads_compressed_batches() {
    use ottla_log::CompressionLevels;
    use ottla_log::compression::compress;
    use ottla_wire::batch::{BatchBuilder, Compression, Record};

    for compression in [Compression::Gzip, Compression::Snappy, Compression::Lz4, Compression::Zstd] {
        let mut builder = BatchBuilder::new(7);
        for partition in 0..3 {
            let offset = CommittedOffset {
                offset: 10,
                leader_epoch: 0,
                metadata: Str::default(),
                commit_timestamp_ms: 0,
                expire_timestamp_ms: None,
                topic_id: Uuid::ZERO,
                sequence: 0,
            };
            let index = ("t".into(), partition);
            let (key, value) =
                GroupRecord::Offset { group: "g".into(), index, offset: Some(offset) }.encode().unwrap();
            builder.push(Record { timestamp: 0, key: Some(key), value, headers: Vec::new() });
        }
        let levels = CompressionLevels::default();
        let batch = builder.build_with(compression, |body| compress(compression, levels, body)).unwrap();

        let harness = load_segment(batch);
        let shard = harness.machine();
        let committed_offset = shard.committed(&"g".into(), &"t".into(), 2).unwrap();
        assert_eq!((committed_offset.offset, committed_offset.sequence), (10, 3), "{compression:?}");
    }
}

#[test]
fn an_offset_with_an_expiry_timestamp_uses_version_1() {
    let offset = CommittedOffset {
        offset: 1,
        leader_epoch: -1,
        metadata: "m".into(),
        commit_timestamp_ms: 5,
        expire_timestamp_ms: Some(9),
        topic_id: Uuid::ZERO,
        sequence: 0,
    };
    let record = GroupRecord::Offset { group: "g".into(), index: ("t".into(), 0), offset: Some(offset) };

    let (key, value) = record.encode().unwrap();
    assert_eq!(value.as_ref().unwrap().get(..2), Some(&[0, 1][..]));
    assert_eq!(GroupRecord::decode(key, value).unwrap(), Some(record));
}

#[test]
fn rejects_malformed_records_without_panicking() {
    for key in [&b""[..], b"\x00", b"\x00\x01", b"\x00\x01\x00\x05ab", b"\x00\x02\xff\xff"] {
        assert!(GroupRecord::decode(Bytes::from_static(key), None).is_err(), "{key:?}");
    }

    let unknown = GroupRecord::decode(Bytes::from_static(b"\x00\x63whatever"), None);
    assert_eq!(unknown.unwrap(), None);

    let group = Bytes::from_static(b"\x00\x02\x00\x01g");
    for value in [&b""[..], b"\x00\x03", b"\x00\x63\x00\x00"] {
        assert!(GroupRecord::decode(group.clone(), Some(Bytes::from_static(value))).is_err(), "{value:?}");
    }
}
