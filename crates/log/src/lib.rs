//! One partition's log in Kafka's on-disk format: segments, indexes, checkpoints, producer state, recovery.
//!
//! The crate is synchronous and reads no clock: callers pass in the time. All file access goes through
//! [`disk::Disk`].
//!
//! - [`Log`] is the entry point. `segment` and `index` implement its files.
//! - [`LogView`] serves reads without the log's lock.
//! - `validate` checks produced batches. `producer` tracks idempotent producers, and `epochs` is the leader
//!   epoch cache.
//! - [`cleaner`] implements log compaction.
//! - [`record_reader`] reads the records of a compressed batch in bounded memory.
//! - [`verify`] lets tools check a partition directory for corruption.
//! - [`checkpoint`] reads and writes the small text files of partitions and log directories.

pub mod checkpoint;
pub mod cleaner;
pub mod compression;
pub mod config;
pub mod disk;
mod empty_batch;
mod epochs;
mod error;
mod index;
mod log;
mod names;
mod producer;
pub mod record_reader;
mod record_stream;
mod segment;
pub mod segment_bytes;
#[cfg(any(test, feature = "testing"))]
pub mod testing;
#[cfg(not(any(test, feature = "testing")))]
mod testing;
mod types;
mod validate;
pub mod verify;

pub use config::{CompressionLevels, CompressionType, LogConfig, TieringConfig};
pub use empty_batch::{GAP_BATCH_OFFSETS, empty_batch};
pub use epochs::EpochStart;
pub use error::{AppendError, LogError, ReadError, RecordError};
pub use log::{
    ActiveProducer, FileAccess, InterruptedRestore, LocalSegment, Log, LogAppendInfo, LogOpenOptions,
    LogSlice, LogView, PendingFlush, PendingPurge, PositionLookup, ReadLimits, RemotePrefix, RestoredPrefix,
    SealedPrefix, SegmentExport, SegmentIndexes, StagedSegments, UnsyncedDirEntries, ValidatedBatch,
};
pub use producer::TxnVerification;
pub use types::{
    AbortedTxn, AppendOrigin, LeaderEpoch, Offset, ProducerEpoch, ProducerId, TimestampMs, TimestampOffset,
};
