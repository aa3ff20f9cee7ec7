//! The broker-independent parts of tiered storage (KIP-405): formats, upload and retention logic, and reads.
//!
//! - [`metadata`] encodes the records of `__remote_log_metadata`, and [`RemoteLog`] is the resulting state of
//!   one partition.
//! - [`Lineage`] decides which remote records belong to a replica's log.
//! - [`plan`] decides what a leader uploads, expires and deletes. It is pure.
//! - [`SegmentStore`] writes and reads segments in the object layout of Aiven's plugin.
//! - [`sharing`] decides whether all brokers see the same store. It is pure.

mod cache;
mod cursor;
mod error;
mod keys;
mod lineage;
mod manifest;
pub mod metadata;
pub mod plan;
mod read;
mod remote_log;
mod segment;
mod segment_store;
pub mod sharing;
mod source;
mod streams;
#[cfg(test)]
mod tests;

pub use cache::Spawner;
pub use error::TieringError;
pub use keys::SegmentKeys;
pub use lineage::Lineage;
pub use manifest::Manifest;
pub use read::{ReadRequest, RemoteReader, RemoteRecords};
pub use remote_log::RemoteLog;
pub use segment::{PartitionId, RemoteSegment, SegmentState};
pub use segment_store::SegmentStore;
