//! Limits the memory of consumers' fetches in progress. A fetch holds many times its own size for as long as
//! it waits for records, so the memory for requests does not cover it.

use std::sync::Arc;

use tokio::sync::{OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use super::log_limit::LogRateLimiter;

/// A partition takes about 30 bytes in a request, and about 480 while it is read.
const MEMORY_PER_REQUEST_BYTE: usize = 16;
/// A fetch of up to this size has about ten partitions. It never waits for memory.
const MAX_FREE_REQUEST_BYTES: usize = 512;
const BYTES_PER_PERMIT: usize = 1024;
/// The longest wait for records while memory is short, so that all fetches get their turn.
const SHORT_WAIT_MS: i32 = 50;

/// The memory for fetches, which they get in order of arrival.
#[derive(Debug)]
pub struct FetchMemory {
    permits: Arc<Semaphore>,
    total: u32,
    warning: LogRateLimiter,
}

impl FetchMemory {
    pub(super) fn new(bytes: usize) -> Self {
        let total = u32::try_from((bytes / BYTES_PER_PERMIT).max(2)).unwrap_or(u32::MAX);
        Self { permits: Arc::new(Semaphore::new(total as usize)), total, warning: LogRateLimiter::default() }
    }

    /// Whether a fetch request of this size must [`Self::reserve`] memory.
    pub fn is_needed_by(request_bytes: usize) -> bool {
        request_bytes > MAX_FREE_REQUEST_BYTES
    }

    /// Waits for the memory of a fetch request of this size. A fetch gets at most half of it, which
    /// long polls never hold.
    pub async fn reserve(&self, request_bytes: usize) -> Option<OwnedSemaphorePermit> {
        let needed = request_bytes.saturating_mul(MEMORY_PER_REQUEST_BYTE).div_ceil(BYTES_PER_PERMIT);
        let needed = u32::try_from(needed).unwrap_or(u32::MAX).min(self.total / 2);
        if let Ok(permit) = Arc::clone(&self.permits).try_acquire_many_owned(needed) {
            return Some(permit);
        }

        if self.warning.allows() {
            warn!(
                request_bytes,
                "slowing down consumers because the memory for fetches is full. \
                If this persists, raise the memory limit"
            );
        }
        Arc::clone(&self.permits).acquire_many_owned(needed).await.ok()
    }

    /// The longest time for which a fetch that has just got its memory may wait for records. So long polls
    /// hold at most half of the memory.
    pub fn max_wait_ms(&self) -> i32 {
        if self.permits.available_permits() < self.total as usize / 2 { SHORT_WAIT_MS } else { i32::MAX }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    /// It takes a quarter of [`memory`].
    const REQUEST_BYTES: usize = 16 * 1024;

    fn memory() -> FetchMemory {
        FetchMemory::new(1 << 20)
    }

    #[test]
    fn long_polls_get_half_of_the_memory_and_short_ones_the_rest() {
        let memory = memory();
        let mut held = Vec::new();
        for expected in [i32::MAX, i32::MAX, SHORT_WAIT_MS, SHORT_WAIT_MS] {
            held.push(memory.reserve(REQUEST_BYTES).now_or_never().unwrap());
            assert_eq!(memory.max_wait_ms(), expected);
        }

        let mut waiting = Box::pin(memory.reserve(REQUEST_BYTES));
        assert!(waiting.as_mut().now_or_never().is_none());
        held.pop();
        assert!(waiting.now_or_never().is_some());
    }

    #[test]
    fn a_huge_fetch_does_not_wait_for_long_polls() {
        let memory = memory();
        let _long_polls = [(); 2].map(|()| memory.reserve(REQUEST_BYTES).now_or_never().unwrap());

        let _huge = memory.reserve(100 * REQUEST_BYTES).now_or_never().unwrap();
        assert!(memory.reserve(1).now_or_never().is_none());
    }
}
