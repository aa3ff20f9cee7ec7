//! Limits on the time, concurrency and memory of one client.

use std::sync::Arc;
use std::time::Duration;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};

use crate::StoreError;
use crate::error::unavailable;

pub(crate) const CONCURRENT_READS: usize = 64;
pub(crate) const CONCURRENT_WRITES: usize = 32;
/// 24 parts, which carry up to 120 MB/s if each connection is limited to 5 MB/s.
pub(crate) const DEFAULT_UPLOAD_BUDGET_BYTES: usize = 192 << 20;
pub(crate) const PART_BYTES: u64 = 8 << 20;

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(crate) struct Timeouts {
    /// One attempt. Neither this nor `operation` counts the time in which a transfer makes progress.
    pub(crate) attempt: Duration,
    /// One request with its queueing and retries.
    pub(crate) operation: Duration,
    /// The longest pause before the first retry. It doubles with each retry.
    pub(crate) backoff: Duration,
}

impl Timeouts {
    /// A listing can take many requests, or a scan of a large directory.
    pub(crate) fn listing(&self) -> Duration {
        self.operation.saturating_mul(10)
    }

    /// A file system shows no progress until the sync ends, so a large write gets more time.
    pub(crate) fn file_write(&self, size: usize) -> Duration {
        self.operation.saturating_mul(u32::try_from(size.div_ceil(2 << 20).max(1)).unwrap_or(u32::MAX))
    }

    /// Allows one operation per part, and one each to start and to finish.
    pub(crate) fn upload(&self, size: u64) -> Duration {
        self.operation.saturating_mul(u32::try_from(size.div_ceil(PART_BYTES) + 2).unwrap_or(u32::MAX))
    }
}

/// A FIFO semaphore for requests or bytes.
#[derive(Debug)]
pub(crate) struct FifoSemaphore(Arc<Semaphore>);

impl FifoSemaphore {
    pub(crate) fn new(capacity: usize) -> Self {
        Self(Arc::new(Semaphore::new(capacity)))
    }

    pub(crate) async fn acquire(&self, amount: u32) -> Result<OwnedSemaphorePermit, StoreError> {
        Arc::clone(&self.0).acquire_many_owned(amount).await.map_err(|error| unavailable(error.to_string()))
    }
}

pub(crate) async fn run_with_timeout<T>(
    limit: Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let outcome = tokio::time::timeout(limit, work).await;
    outcome.map_err(|_| timed_out(limit))?
}

pub(crate) fn timed_out(limit: Duration) -> StoreError {
    unavailable(format!("timed out after {} ms", limit.as_millis()))
}

/// Runs `work` on a blocking thread. It continues if the caller stops waiting, so it must own its permits.
pub(crate) async fn blocking<T: Send + 'static>(
    work: impl FnOnce() -> Result<T, StoreError> + Send + 'static,
) -> Result<T, StoreError> {
    tokio::task::spawn_blocking(work).await.map_err(|error| unavailable(error.to_string()))?
}
