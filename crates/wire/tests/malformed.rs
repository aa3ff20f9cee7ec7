//! Checks that malformed input is rejected without a panic, and with memory use proportional to its size.
#![allow(
    clippy::unwrap_used,
    clippy::panic,
    clippy::indexing_slicing,
    clippy::expect_used,
    reason = "a test may panic"
)]

mod common;

use bytes::Bytes;
use common::goldens;
use ottla_wire::records::{decode_frame, split_prefix};
use ottla_wire::registry::{SCHEMAS, Schema};
use ottla_wire::{DecodeFault, decode_request_header};

/// The decoder's limits, plus some slack for errors and a vector's initial capacity.
const MEMORY_PER_BYTE: u64 = 16;
const MEMORY_BASE: u64 = 64 * 1024 + 4096;

#[test]
fn rejects_every_truncated_message() {
    for golden in goldens() {
        for len in 0..golden.bytes.len() {
            let truncated = golden.bytes.slice(..len);
            let decoded = decode_measured(golden.schema, truncated, *golden.versions.end());
            assert!(!decoded, "{golden:?} was read from its first {len} bytes");
        }
    }
}

#[test]
fn mutated_messages_neither_panic_nor_exceed_the_memory_limit() {
    let mut random = Random(0x9e37_79b9_7f4a_7c15);
    let mut decoded = 0;
    for golden in goldens() {
        for _ in 0..20 {
            let mutated = mutate(&golden.bytes, &mut random);
            let version = *golden.versions.end();
            if decode_measured(golden.schema, mutated.clone(), version) {
                assert!(
                    golden.schema.reencodes_stably(mutated.clone(), version),
                    "{golden:?} as {mutated:02x?}"
                );
                decoded += 1;
            }
            drop(decode_frame(mutated.clone()));
            drop(split_prefix(mutated));
        }
    }

    assert!(decoded > 1000, "too few of the mutations are still messages: {decoded}");
}

/// A repeated byte acts as every length, count and value.
#[test]
fn repeated_bytes_neither_panic_nor_exceed_the_memory_limit() {
    for schema in SCHEMAS {
        for version in schema.versions.clone() {
            for byte in [0_u8, 1, 2, 3, 7, 0x40, 0x7f, 0x80, 0xff] {
                decode_measured(schema, vec![byte; 3000].into(), version);
                // Counts that fit in the remaining bytes, in fixed-width and compact encoding.
                for count in
                    [vec![0, 0, 0x3f, 0xf0], vec![0xf0, 0x7f], vec![0, 0, 0x0b, 0xb0], vec![0xb0, 0x17]]
                {
                    for start in 0..8 {
                        let mut bytes = vec![byte; 16384];
                        bytes.splice(start..start, count.iter().copied());
                        decode_measured(schema, bytes.into(), version);
                    }
                }
            }
        }
    }
}

#[test]
fn rejects_too_many_tiny_structs() {
    // 60,000 topics, each with an empty name, an error code and no tagged fields.
    let mut bytes = vec![0, 0, 0, 0, 0xe1, 0xd4, 0x03];
    (0..60_000).for_each(|_| bytes.extend([1, 0, 0, 0]));
    bytes.push(0);

    let schema = Schema::by_name("DeleteTopicsResponse").unwrap();
    let error = schema.decode(bytes.clone().into(), 4).unwrap_err();
    assert_eq!(error.fault, DecodeFault::TooManyElements);
    decode_measured(schema, bytes.into(), 4);
}

/// CVE-2026-111115 and CVE-2026-111108: two bytes on the wire become an object in memory, twenty million
/// times.
#[test]
fn does_not_allocate_for_huge_declared_counts_in_a_40_mb_frame() {
    let declared_count = [0x80, 0xda, 0xc4, 0x09];
    let padded_frame = |head: &[u8]| [head, &declared_count, &vec![0; 40_000_000]].concat();
    let tags_in_a_header = padded_frame(&[0, 18, 0, 3, 0, 0, 0, 7, 0xff, 0xff]);
    let assert_rejected = |frame: Vec<u8>, decodes: fn(Bytes) -> bool| {
        let frame = Bytes::from(frame);
        let used = allocation_counter::measure(|| assert!(!decodes(frame)));
        assert!(used.bytes_max < 4096, "{used:?}");
    };

    assert_rejected(tags_in_a_header, |frame| decode_request_header(frame).is_ok());
    assert_rejected(padded_frame(&[]), |frame| {
        Schema::by_name("MetadataRequest").unwrap().decode(frame, 9).is_ok()
    });
    assert_rejected(padded_frame(&[1, 1]), |frame| {
        Schema::by_name("ApiVersionsRequest").unwrap().decode(frame, 3).is_ok()
    });
}

/// The array has fewer elements than there are bytes left, so only the memory budget rejects it.
#[test]
fn arrays_of_a_large_frame_stay_within_the_memory_budget() {
    let topics = 8_000_000;
    let names = [4, b'a', b'b', b'c', 0].repeat(topics);
    let frame = Bytes::from([&[0x81, 0xa4, 0xe8, 0x03][..], &names, &[0, 0, 0, 0]].concat());
    let schema = Schema::by_name("MetadataRequest").unwrap();

    let used = allocation_counter::measure(|| assert!(schema.decode(frame, 9).is_err()));
    assert!(used.bytes_max < 129 << 20, "{used:?}");
}

/// Returns whether the bytes decode. Panics if the peak memory use exceeds the limit.
fn decode_measured(schema: &'static Schema, bytes: Bytes, version: i16) -> bool {
    let mut decoded = false;
    let len = u64::try_from(bytes.len()).unwrap();
    let used = allocation_counter::measure(|| decoded = schema.decode(bytes, version).is_ok()).bytes_max;

    let allowed = MEMORY_BASE + MEMORY_PER_BYTE * len;
    assert!(used <= allowed, "{} version {version}: {used} bytes of memory for {len}", schema.name);
    decoded
}

fn mutate(golden: &Bytes, random: &mut Random) -> Bytes {
    let mut bytes = golden.to_vec();
    for _ in 0..=random.below(3) {
        let at = random.below(bytes.len());
        match random.below(6) {
            0 => bytes.truncate(at),
            1 => bytes.insert(at, random.byte()),
            2 => bytes.extend((0..random.below(40)).map(|_| 0xff)),
            3 => bytes.iter_mut().skip(at).take(5).for_each(|byte| *byte = 0xff),
            4 => bytes.iter_mut().skip(at).take(4).for_each(|byte| *byte = 0x7f),
            _ => bytes.iter_mut().skip(at).take(1).for_each(|byte| *byte = random.byte()),
        }
    }
    bytes.into()
}

/// Xorshift: the same mutations in every run.
struct Random(u64);

impl Random {
    fn next(&mut self) -> u64 {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        self.0
    }

    fn below(&mut self, limit: usize) -> usize {
        usize::try_from(self.next() >> 1).unwrap() % limit.max(1)
    }

    fn byte(&mut self) -> u8 {
        self.next().to_le_bytes()[0]
    }
}
