//! Fuzzes a request frame: the header, and then the body for the header's API key and version.
#![no_main]

use bytes::Bytes;
use libfuzzer_sys::fuzz_target;
use ottla_broker::transaction_rpc::MarkerToken;
use ottla_wire::messages::WriteTxnMarkersRequest;
use ottla_wire::registry::Schema;
use ottla_wire::{ApiKey, decode_exact, decode_request_header};

fuzz_target!(|data: &[u8]| {
    let Ok((header, mut body)) = decode_request_header(Bytes::copy_from_slice(data)) else { return };
    let Ok(key) = ApiKey::try_from(header.request_api_key) else { return };

    let schema = Schema::by_name(&format!("{key}Request")).expect("every key has a request");
    let body = body.rest();
    let version = header.request_api_version;
    if key == ApiKey::WriteTxnMarkers {
        decode_marker_tokens(body.clone(), version);
    }
    ottla_fuzz::check(schema, body, version);
});

fn decode_marker_tokens(body: Bytes, version: i16) {
    let Ok(request) = decode_exact::<WriteTxnMarkersRequest>(body, version) else { return };
    for topic in request.markers.iter().flat_map(|marker| &marker.topics) {
        let Ok(tokens) = MarkerToken::decode(topic) else { continue };
        assert!(tokens.is_empty() || tokens.len() == topic.partition_indexes.len());
        assert!(tokens.is_empty() || topic.unknown_tagged_fields.contains(&MarkerToken::encode(tokens)));
    }
}
