//! The keys of a segment's three objects, as Aiven's plugin names them.

use bytes::Bytes;
use ottla_wire::{DecodeFault, Decoder, Str};

use crate::{PartitionId, RemoteSegment, TieringError};

/// The tags of the plugin's custom metadata that override the location.
const PREFIX_TAG: u32 = 1;
const PATH_TAG: u32 = 2;

/// Where a segment is stored.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct SegmentKeys {
    /// The record batches.
    pub log: String,
    /// All indexes, one after the other.
    pub indexes: String,
    /// The manifest, which is written last.
    pub manifest: String,
}

impl SegmentKeys {
    /// The keys of `segment` under the configured `prefix`.
    ///
    /// # Errors
    /// The segment's custom metadata is not that of Aiven's plugin.
    pub fn of(prefix: &str, segment: &RemoteSegment) -> Result<Self, TieringError> {
        let RemoteSegment { topic, partition: PartitionId { topic_id, partition }, id, offsets, .. } =
            segment;
        let path = format!("{topic}-{topic_id}/{partition}/{:020}-{id}", offsets.start.0);

        let custom = |tag| {
            custom_field(segment.custom_metadata.clone().unwrap_or_default(), tag)
                .map_err(|error| TieringError::unreadable(&path, format!("unknown custom metadata: {error}")))
        };
        let custom_prefix = custom(PREFIX_TAG)?;
        let custom_path = custom(PATH_TAG)?;

        let stem =
            [custom_prefix.as_deref().unwrap_or(prefix), custom_path.as_deref().unwrap_or(&path)].concat();
        let [log, indexes, manifest] =
            ["log", "indexes", "rsm-manifest"].map(|suffix| format!("{stem}.{suffix}"));
        Ok(Self { log, indexes, manifest })
    }
}

fn custom_field(metadata: Bytes, tag: u32) -> Result<Option<Str>, DecodeFault> {
    if metadata.is_empty() {
        return Ok(None);
    }
    let field = Decoder::new(metadata).unknown_tags()?.into_iter().find(|field| field.tag == tag);
    field.map(|field| Decoder::new(field.data).string(true)).transpose()
}
