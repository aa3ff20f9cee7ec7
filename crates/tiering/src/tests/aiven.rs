//! Variants of the layout that only Aiven's plugin writes. The tests build them from Ottla's uploads.

use base64::Engine as _;
use ottla_log::compression::compress;
use ottla_wire::batch::Compression;
use serde_json::{Value, json};

use super::*;

fn set_manifest_field(tier: &TieringFixture, field: &str, value: Value) {
    let key = tier.keys(0).manifest;
    let mut manifest: Value = serde_json::from_slice(&tier.object(&key)).unwrap();
    manifest[field] = value;
    tier.put(&key, manifest.to_string());
}

fn zstd(raw: &[u8]) -> Vec<u8> {
    compress(Compression::Zstd, Default::default(), raw).unwrap()
}

/// The format of the plugin's `ChunkSizesBinaryCodec`, with one byte per size.
fn encode_sizes(chunks: &[Vec<u8>]) -> String {
    let int = |number: usize| i32::try_from(number).unwrap().to_be_bytes();
    let (last, others) = chunks.split_last().unwrap();

    let mut raw = int(chunks.len()).to_vec();
    if let Some(base) = others.iter().map(Vec::len).min() {
        raw.extend(int(base));
        raw.push(1);
        raw.extend(others.iter().map(|chunk| u8::try_from(chunk.len() - base).unwrap()));
    }
    raw.extend(int(last.len()));

    base64::engine::general_purpose::STANDARD.encode(zstd(&raw))
}

#[test]
fn compressed_chunks_are_read() {
    let all = batches(0..10, 0);
    for chunk_size in [50, 2 * all[0].len(), MIB] {
        let (tier, log) = TieringFixture::of(&all, 10);
        let chunks: Vec<_> = all.concat().chunks(chunk_size).map(zstd).collect();
        let index = json!({
            "type": "variable",
            "originalChunkSize": chunk_size,
            "originalFileSize": all.concat().len(),
            "transformedChunks": encode_sizes(&chunks),
        });
        set_manifest_field(&tier, "chunkIndex", index);
        set_manifest_field(&tier, "compression", true.into());

        tier.put(&tier.keys(0).log, vec![1; chunks.concat().len()]);
        assert!(tier.read(&log, 0, MIB).unwrap_err().to_string().contains("a compressed chunk is damaged"));

        tier.put(&tier.keys(0).log, chunks.concat());
        tier.assert_reads(&log, 7, &all[7..]);
        tier.assert_reads(&log, 0, &all);
    }
}

#[test]
fn custom_metadata_overrides_the_location_for_reads_and_deletions() {
    let path = "t-QUFBQUFBQUFBQUFBQUFBQQ/0/00000000000000000000-AQEBAQEBAQEBAQEBAQEBAQ";
    // Tagged fields: 0 is the size, 1 the prefix and 2 the key.
    let cases: [(&[u8], _); 4] = [
        (b"\x01\x00\x01\x10", format!("prefix/{path}")),
        (b"\x01\x01\x05\x05old/", format!("old/{path}")),
        (b"\x01\x02\x04\x04key", "prefix/key".to_owned()),
        (b"\x03\x00\x01\x10\x01\x01\x01\x02\x04\x04key", "key".to_owned()),
    ];
    let all = batches(0..3, 0);
    let (original, log) = TieringFixture::of(&all, 3);

    for (custom, stem) in cases {
        let mut tier = TieringFixture::new();
        let plain = original.segment(0);
        for suffix in ["log", "indexes", "rsm-manifest"] {
            tier.put(&format!("{stem}.{suffix}"), original.object(&format!("prefix/{path}.{suffix}")));
        }
        tier.apply(metadata::encode_start(&plain).unwrap());
        tier.set_state(
            &RemoteSegment { custom_metadata: Some(custom.into()), ..(*plain).clone() },
            CopyFinished,
        );

        tier.assert_reads(&log, 0, &all);

        tier.set_state(&plain, DeleteStarted);
        block_on(tier.segments.delete(&[tier.segment(0)])).unwrap();
        assert!(tier.store.memory.objects.lock().is_empty(), "{stem}");
    }

    let foreign =
        RemoteSegment { custom_metadata: Some("bucket-7".into()), ..(*original.segment(0)).clone() };
    assert!(SegmentKeys::of(PREFIX, &foreign).unwrap_err().to_string().contains("unknown custom metadata"));
}

#[test]
fn rejects_unsupported_manifests_with_the_reason_and_key() {
    let cases = [
        ("encryption", json!({"dataKey": "key:AAAA", "aad": "AAAA"}), "encryption.enabled"),
        ("version", json!("2"), "version 1"),
        ("chunkIndex", Value::Null, "Iceberg"),
        ("compression", json!(true), "compressed chunks"),
    ];

    for (field, value, reason) in cases {
        let (tier, log) = TieringFixture::of(&batches(0..1, 0), 1);
        set_manifest_field(&tier, field, value);

        let error = tier.read(&log, 0, MIB).unwrap_err().to_string();
        assert!(error.contains(reason) && error.contains(&tier.keys(0).manifest), "{error}");
    }
}
