//! How a restore passes records to tiered storage. `backup` calls these traits and `tiering` implements them,
//! so neither imports the other.

use std::ops::Range;
use std::sync::Arc;

use futures::future::BoxFuture;
use ottla_log::{LeaderEpoch, Offset, RestoredPrefix};

use super::Partition;

/// Why an import failed. The restore reports it and retries, whatever the cause.
#[derive(Debug, thiserror::Error)]
#[error("{0}")]
pub struct ImportError(pub String);

/// A broker's tiered storage, as a restore uses it.
pub trait ImportTier: Send + Sync {
    /// Whether uploads are allowed. They must wait for the first check that this cluster owns its bucket
    /// prefix.
    ///
    /// # Errors
    /// Another cluster owns the bucket prefix, or the object store has failed.
    fn accepts_imports(&self) -> Result<bool, ImportError>;

    /// The replica's remote log, or `None` until the replica is connected to tiered storage.
    fn target(&self, partition: &Arc<Partition>) -> Option<Arc<dyn ImportTarget>>;
}

/// The remote log of a replica that is being restored from a backup.
pub trait ImportTarget: Send + Sync {
    /// The offset range that must still be copied from the backup to tiered storage. `None` while that is
    /// unknown.
    fn offsets_to_import(&self) -> Option<Range<Offset>>;

    /// Uploads the chunk's segments that tiered storage still needs, newest first. Then deletes their local
    /// files.
    ///
    /// # Errors
    /// The store, the disk or another node failed.
    fn import(&self, epoch: LeaderEpoch, chunk: ImportChunk) -> BoxFuture<'_, Result<(), ImportError>>;
}

/// Downloaded records that end where [`ImportTarget::offsets_to_import`] ends.
pub struct ImportChunk {
    /// The records, staged on the replica's disk.
    pub records: RestoredPrefix,
    /// The offset after the chunk.
    pub end: Offset,
    /// Whether the chunk reaches back to the first missing offset.
    pub is_oldest: bool,
}
