//! Requests that several benchmarks send without a client library.

use ottla_wire::Str;
use ottla_wire::messages::FetchRequest;
use ottla_wire::messages::fetch_request::{FetchPartition, FetchTopic};

/// A version that identifies topics by name rather than by ID.
pub(crate) const FETCH_VERSION: i16 = 11;

pub(crate) fn fetch(topic: &str, fetch_offset: i64, bytes: i32) -> FetchRequest {
    let partition = FetchPartition {
        partition: 0,
        fetch_offset,
        partition_max_bytes: bytes,
        ..FetchPartition::default()
    };
    let topic = FetchTopic { topic: Str::from(topic), partitions: vec![partition], ..FetchTopic::default() };
    FetchRequest {
        replica_id: -1,
        max_wait_ms: 500,
        min_bytes: 1,
        max_bytes: bytes,
        session_epoch: -1,
        topics: vec![topic],
        ..FetchRequest::default()
    }
}
