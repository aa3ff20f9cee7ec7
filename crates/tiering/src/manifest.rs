//! The JSON manifest of Aiven's plugin, version 1. It locates a segment's chunks and indexes.

use std::collections::BTreeMap;
use std::ops::Range;

use base64::Engine as _;
use bytes::{Buf as _, Bytes};
use ottla_log::SegmentIndexes;
use ottla_log::compression::decompress_bounded;
use ottla_wire::batch::Compression;
use serde::de::IgnoredAny;
use serde::{Deserialize, Serialize};
use serde_json::json;

use crate::RemoteSegment;

/// The chunk size in the manifests that Ottla writes, which Aiven's plugin uses for its reads.
const CHUNK: u64 = 4 << 20;
/// The unit in which Ottla reads uncompressed segments. It is about one fetch, so that many readers share a
/// small cache without downloading anything twice.
const BLOCK: u64 = 1 << 20;
/// The largest chunk or index that is read, in bytes.
const MAX_PART_BYTES: u64 = 128 << 20;
/// The largest manifest, and the largest list of chunk sizes in it, in bytes.
pub(crate) const MAX_MANIFEST_BYTES: usize = 1 << 20;

/// A decoded manifest.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Manifest {
    pub(crate) size: u64,
    pub(crate) block_size: u64,
    /// The positions where the chunks end in the object, if they are compressed.
    compressed_ends: Option<Vec<u64>>,
    pub(crate) indexes: IndexRanges,
}

#[derive(Debug, Clone, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub(crate) struct IndexRanges {
    pub offset: IndexRange,
    pub timestamp: IndexRange,
    pub producer_snapshot: IndexRange,
    pub leader_epoch: IndexRange,
    /// May be null but not absent: a corrupt field name must fail parsing, or aborted records would be
    /// served.
    #[serde(deserialize_with = "Option::deserialize")]
    pub transaction: Option<IndexRange>,
}

#[derive(Debug, Clone, Copy, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct IndexRange {
    position: u64,
    size: u64,
}

impl IndexRange {
    pub(crate) fn range(self) -> Range<u64> {
        self.position..self.position.saturating_add(self.size)
    }
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ManifestJson {
    version: Option<String>,
    chunk_index: Option<ChunkIndex>,
    segment_indexes: Option<IndexRanges>,
    #[serde(default)]
    compression: bool,
    encryption: Option<IgnoredAny>,
}

#[derive(Deserialize)]
#[serde(rename_all = "camelCase")]
struct ChunkIndex {
    original_chunk_size: u64,
    original_file_size: u64,
    transformed_chunks: Option<String>,
}

impl Manifest {
    /// Decodes a manifest.
    ///
    /// # Errors
    /// The manifest is corrupt or not supported.
    pub fn parse(raw: &[u8]) -> Result<Self, String> {
        let document: ManifestJson =
            serde_json::from_slice(raw).map_err(|error| format!("invalid manifest: {error}"))?;
        if document.encryption.is_some() {
            return Err(
                "the segment was encrypted by the plugin (encryption.enabled), which is not supported".into(),
            );
        }
        let (Some("1"), Some(chunks), Some(indexes)) =
            (document.version.as_deref(), document.chunk_index, document.segment_indexes)
        else {
            return Err("only manifests of version 1 are supported, and Iceberg segments are not".into());
        };

        let IndexRanges { offset, timestamp, producer_snapshot, leader_epoch, transaction } = indexes;
        if [offset, timestamp, producer_snapshot, leader_epoch]
            .iter()
            .chain(&transaction)
            .any(|index| index.size > MAX_PART_BYTES)
        {
            return Err(format!("an index is larger than {MAX_PART_BYTES} bytes"));
        }

        let size = chunks.original_file_size;
        if !document.compression {
            return Ok(Self { size, block_size: BLOCK, compressed_ends: None, indexes });
        }

        let ends = chunk_ends(&chunks).ok_or("the index of the compressed chunks is invalid")?;
        Ok(Self { size, block_size: chunks.original_chunk_size, compressed_ends: Some(ends), indexes })
    }

    /// The positions of a block in the segment.
    pub(crate) fn block(&self, index: u64) -> Range<u64> {
        let position = |index: u64| index.saturating_mul(self.block_size).min(self.size);
        position(index)..position(index + 1)
    }

    /// The positions of a block in the object, if it is compressed.
    pub(crate) fn compressed_block(&self, index: u64) -> Option<Range<u64>> {
        let end = |index: u64| self.compressed_ends.as_ref()?.get(usize::try_from(index).ok()?).copied();
        Some(index.checked_sub(1).and_then(end).unwrap_or(0)..end(index)?)
    }
}

/// Decodes the chunk sizes, which are zstd-compressed and base64-encoded. The layout is the chunk count; if
/// it exceeds 1, a base size, a byte width and each size but the last as a delta from the base; and the last
/// size.
fn chunk_ends(chunks: &ChunkIndex) -> Option<Vec<u64>> {
    let packed =
        base64::engine::general_purpose::STANDARD.decode(chunks.transformed_chunks.as_ref()?).ok()?;
    let mut raw = decompress_bounded(Compression::Zstd, &packed.into(), MAX_MANIFEST_BYTES).ok()?;

    let count = raw.try_get_uint(4).ok()?;
    let mut sizes = Vec::new();
    if count > 1 {
        let base = raw.try_get_uint(4).ok()?;
        let width = raw.try_get_u8().ok().filter(|width| (1..=4).contains(width))?;
        for _ in 1..count {
            sizes.push(base + raw.try_get_uint(width.into()).ok()?);
        }
    }
    sizes.push(raw.try_get_uint(4).ok()?);

    let is_valid =
        sizes.iter().chain([&chunks.original_chunk_size]).all(|size| (1..=MAX_PART_BYTES).contains(size))
            && chunks.original_file_size.div_ceil(chunks.original_chunk_size) == count;
    let ends = sizes.iter().scan(0, |end, size| {
        *end += size;
        Some(*end)
    });
    is_valid.then(|| ends.collect())
}

/// The `.indexes` object and the manifest of a segment. The plugin rejects a manifest with other fields.
pub(crate) fn render(segment: &RemoteSegment, indexes: SegmentIndexes) -> (Bytes, Bytes) {
    let mut object = Vec::new();
    let mut add = |index: Vec<u8>| {
        let range = IndexRange { position: object.len() as u64, size: index.len() as u64 };
        object.extend(index);
        range
    };
    let ranges = IndexRanges {
        offset: add(indexes.offsets),
        timestamp: add(indexes.timestamps),
        producer_snapshot: add(indexes.producers),
        leader_epoch: add(indexes.epochs),
        transaction: Some(add(indexes.transactions)).filter(|range| range.size > 0),
    };

    let manifest = json!({
        "version": "1",
        "chunkIndex": {
            "type": "fixed",
            "originalChunkSize": CHUNK,
            "originalFileSize": segment.size,
            "transformedChunkSize": CHUNK,
            "finalTransformedChunkSize": segment.size - segment.size.saturating_sub(1) / CHUNK * CHUNK,
        },
        "segmentIndexes": ranges,
        "compression": false,
        "remoteLogSegmentMetadata": describe(segment),
    });
    (object.into(), manifest.to_string().into())
}

fn describe(segment: &RemoteSegment) -> serde_json::Value {
    let epochs: BTreeMap<_, _> =
        segment.epochs.iter().map(|entry| (entry.epoch.to_string(), entry.start.0)).collect();
    json!({
        "remoteLogSegmentId": {
            "topicIdPartition": {
                "topicId": segment.partition.topic_id.to_string(),
                "topicPartition": {"topic": &*segment.topic, "partition": segment.partition.partition},
            },
            "id": segment.id.to_string(),
        },
        "startOffset": segment.offsets.start.0,
        "endOffset": segment.offsets.end.plus(-1).0,
        "maxTimestampMs": segment.max_timestamp.0,
        "brokerId": segment.broker_id,
        "eventTimestampMs": segment.state_changed_at.0,
        "segmentLeaderEpochs": epochs,
    })
}
