//! One partition's log in Kafka's on-disk format: segments, indexes, checkpoints, producer state, recovery.
//!
//! Synchronous, without a clock: the time is a parameter. All file access goes through [`disk::Disk`].
//!
//! - [`Log`] is what others use; `segment` and `index` are the files it is made of.
//! - [`LogView`] is what readers use without the log's lock.
//! - `validate` checks what clients send. `producer` keeps the state of idempotent producers, `epochs` the
//!   start of each leader epoch.
//! - [`cleaner`] removes records that later ones supersede.
//! - [`verify`] checks a directory for damage, for tools.
//! - [`checkpoint`] holds the small text files of a partition and of a log directory.

pub mod checkpoint;
pub mod cleaner;
pub mod compression;
pub mod config;
pub mod disk;
mod epochs;
mod error;
mod index;
mod log;
mod names;
mod producer;
pub mod properties;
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
pub use epochs::EpochStart;
pub use error::{AppendError, LogError, ReadError, RecordError};
pub use log::{
    ActiveProducer, Appended, FileAccess, Flush, InterruptedRestore, LocalSegment, Log, LogView, Lookup,
    Names, Opening, Purge, ReadLimits, RemotePrefix, RestoredPrefix, SealedPrefix, SegmentExport,
    SegmentIndexes, Slice, StagedSegments, ValidatedBatch,
};
pub use producer::Standing;
pub use types::{
    AbortedTxn, LeaderEpoch, Offset, Origin, ProducerEpoch, ProducerId, TimestampMs, TimestampOffset,
};
