//! The stalled log directories in a BrokerHeartbeat: a tagged field that Apache Kafka ignores
//! (`docs/formats.md`). Unlike a failed directory, a stalled one stays registered, so it needs no restart.
//! The response confirms the report in a field with the same tag.

use ottla_wire::messages::{BrokerHeartbeatRequest, BrokerHeartbeatResponse};
use ottla_wire::private_tags::STALLED_DIRECTORIES;
use ottla_wire::{RawTaggedField, Uuid};

/// The tagged fields of a heartbeat with these stalled directories. An empty report is confirmed too.
pub fn encode<'a>(directories: impl IntoIterator<Item = &'a Uuid>) -> Vec<RawTaggedField> {
    let data: Vec<u8> = directories.into_iter().flat_map(|id| *id.as_bytes()).collect();
    vec![RawTaggedField { tag: STALLED_DIRECTORIES, data: data.into() }]
}

/// The tagged fields of the response to `request`. The metadata up to `offset` has the outcome of its report.
pub fn confirm(request: &BrokerHeartbeatRequest, offset: i64) -> Vec<RawTaggedField> {
    let report = request.unknown_tagged_fields.iter().find(|field| field.tag == STALLED_DIRECTORIES);
    let confirmation = report
        .map(|_| RawTaggedField { tag: STALLED_DIRECTORIES, data: offset.to_be_bytes().to_vec().into() });
    confirmation.into_iter().collect()
}

/// The offset in the response's confirmation, if it has one.
pub fn confirmed_offset(response: &BrokerHeartbeatResponse) -> Option<i64> {
    let field = response.unknown_tagged_fields.iter().find(|field| field.tag == STALLED_DIRECTORIES)?;
    field.data.first_chunk().copied().map(i64::from_be_bytes)
}

/// Whether the heartbeat reports `directory` as stalled.
pub(crate) fn contains(request: &BrokerHeartbeatRequest, directory: &Uuid) -> bool {
    let fields = request.unknown_tagged_fields.iter().filter(|field| field.tag == STALLED_DIRECTORIES);
    fields.flat_map(|field| field.data.chunks(16)).any(|id| id == directory.as_bytes())
}
