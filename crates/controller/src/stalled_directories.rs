//! The stalled log directories in a BrokerHeartbeat: a tagged field that Apache Kafka ignores
//! (`docs/formats.md`). Unlike a failed directory, a stalled one stays registered, so it needs no restart.

use ottla_wire::messages::BrokerHeartbeatRequest;
use ottla_wire::{RawTaggedField, Uuid};

/// Far above the tags that Kafka assigns, which count up from 0.
const TAG: u32 = 20_310;

/// The tagged fields of a heartbeat with these stalled directories.
pub fn encode<'a>(directories: impl IntoIterator<Item = &'a Uuid>) -> Vec<RawTaggedField> {
    let data: Vec<u8> = directories.into_iter().flat_map(|id| *id.as_bytes()).collect();
    if data.is_empty() { Vec::new() } else { vec![RawTaggedField { tag: TAG, data: data.into() }] }
}

/// Whether the heartbeat reports `directory` as stalled.
pub(crate) fn contains(request: &BrokerHeartbeatRequest, directory: &Uuid) -> bool {
    let fields = request.unknown_tagged_fields.iter().filter(|field| field.tag == TAG);
    fields.flat_map(|field| field.data.chunks(16)).any(|id| id == directory.as_bytes())
}
