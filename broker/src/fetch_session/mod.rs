//! Fetch sessions (KIP-227): the broker remembers which partitions a client fetches. An incremental request
//! lists only the partitions whose fetch parameters changed, and its response only those with new data.
//!
//! `cache` has the sessions and their epochs, `table` decides which sessions stay, and `partitions` tracks
//! which partitions of one session must be read. None of them reads a clock.

mod cache;
mod partitions;
mod table;
#[cfg(test)]
mod tests;

pub use cache::{FetchSessionCache, FetchSessionContext, IncrementalFetch};
pub use partitions::{FetchTarget, PartitionFetchParams, PartitionKey, SessionReader, has_records};
