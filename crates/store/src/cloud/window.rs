//! Limits the bytes of large writes that are sent at the same time.
//!
//! On a slow link, requests for the entire upload buffer would share the bandwidth, and none would finish for
//! minutes. So the window starts small. Fast requests grow it up to the buffer size, and slow ones shrink it.

use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Semaphore;
use tokio::time::Instant;

use super::progress::Stopwatch;
use crate::error::unavailable;
use crate::limits::Timeouts;
use crate::{StoreError, StoreFuture};

/// Smaller writes, such as manifests, bypass the window, so that they do not wait behind a backlog.
const MIN_REQUEST_BYTES: usize = 256 << 10;
/// A larger write counts as this much, which fits into any window.
const MAX_REQUEST_BYTES: usize = 8 << 20;
const MIN_WINDOW_BYTES: usize = 16 << 20;
const INITIAL_WINDOW_BYTES: usize = 32 << 20;

pub(super) struct SendWindow {
    available: Semaphore,
    size: Mutex<usize>,
    buffer_bytes: usize,
    timeouts: Timeouts,
    /// The time since any write last made progress.
    since_progress: Arc<Stopwatch>,
}

/// Releases its bytes to the window on drop, so that a request canceled after a long time counts as slow.
struct Transfer<'a> {
    window: &'a SendWindow,
    bytes: usize,
    started: Instant,
    succeeded: bool,
}

impl SendWindow {
    pub(super) fn new(buffer_bytes: usize, timeouts: Timeouts, since_progress: Arc<Stopwatch>) -> Self {
        let size = buffer_bytes.min(INITIAL_WINDOW_BYTES);
        Self {
            available: Semaphore::new(size),
            size: Mutex::new(size),
            buffer_bytes,
            timeouts,
            since_progress,
        }
    }

    /// How many writes of this size the window admits at once.
    pub(super) fn capacity(&self, bytes: usize) -> usize {
        *self.size.lock() / bytes.clamp(1, MAX_REQUEST_BYTES)
    }

    /// Starts `request` once its body of `bytes` fits into the window.
    pub(super) async fn send<T>(&self, bytes: usize, request: StoreFuture<'_, T>) -> Result<T, StoreError> {
        if bytes < MIN_REQUEST_BYTES {
            return request.await;
        }

        let queue_timeout = self.timeouts.upload(self.buffer_bytes as u64);
        let admitted = self.admit(bytes.min(MAX_REQUEST_BYTES));
        let mut transfer = self.since_progress.timeout(queue_timeout, admitted).await?;
        let outcome = request.await;
        transfer.succeeded = outcome.is_ok();
        drop(transfer);
        outcome
    }

    async fn admit(&self, bytes: usize) -> Result<Transfer<'_>, StoreError> {
        let permit = self.available.acquire_many(u32::try_from(bytes).unwrap_or(u32::MAX)).await;
        permit.map_err(|error| unavailable(error.to_string()))?.forget();
        Ok(Transfer { window: self, bytes, started: Instant::now(), succeeded: false })
    }

    fn release(&self, bytes: usize, elapsed: Duration, succeeded: bool) {
        let timeout = self.timeouts.attempt.min(self.timeouts.operation);
        let is_slow = elapsed > timeout / 4 * 3;
        let is_fast = elapsed < timeout / 2;
        // A fast request on an idle link says nothing about a larger window.
        let is_full = self.available.available_permits() < MAX_REQUEST_BYTES;

        let mut size = self.size.lock();
        let before = *size;
        if is_slow {
            *size = before.saturating_sub(bytes).max(MIN_WINDOW_BYTES).min(self.buffer_bytes);
        } else if succeeded && is_fast && is_full {
            *size = (before + growth(bytes, elapsed, timeout)).min(self.buffer_bytes);
        }
        self.available.add_permits(bytes + *size - before);
    }
}

/// The window increase, chosen so that even a saturated link sends the new window in 3/4 of the timeout.
fn growth(bytes: usize, elapsed: Duration, timeout: Duration) -> usize {
    if elapsed < timeout / 8 {
        3 * bytes
    } else if elapsed < timeout / 4 {
        2 * bytes
    } else {
        bytes / 2
    }
}

impl Drop for Transfer<'_> {
    fn drop(&mut self) {
        self.window.release(self.bytes, self.started.elapsed(), self.succeeded);
    }
}

#[cfg(test)]
mod tests {
    use futures::future::join_all;

    use super::*;
    use crate::limits::{DEFAULT_UPLOAD_BUDGET_BYTES, run_with_timeout};

    const TIMEOUTS: Timeouts = Timeouts {
        attempt: Duration::from_secs(20),
        operation: Duration::from_secs(60),
        backoff: Duration::ZERO,
    };
    const CONNECTION_RATE: usize = 5_000_000;

    fn window(buffer_bytes: usize) -> SendWindow {
        SendWindow::new(buffer_bytes, TIMEOUTS, Arc::new(Stopwatch::start()))
    }

    #[tokio::test(start_paused = true)]
    async fn a_write_waits_for_as_long_as_the_writes_before_it_make_progress() {
        for (makes_progress, successes) in [(true, 2), (false, 1)] {
            let window = &window(MAX_REQUEST_BYTES);
            let transmit_for_an_hour = || async move {
                for _ in 0..360 {
                    tokio::time::sleep(Duration::from_secs(10)).await;
                    if makes_progress {
                        window.since_progress.restart();
                    }
                }
                Ok(())
            };

            let writes = (0..2).map(|_| window.send(MAX_REQUEST_BYTES, Box::pin(transmit_for_an_hour())));
            assert_eq!(join_all(writes).await.into_iter().flatten().count(), successes);
        }
    }

    /// Each running request holds a clone of `link`, which is the bytes per second that they share.
    async fn transmit(link: &Arc<usize>) -> Result<(), StoreError> {
        let link = Arc::clone(link);
        let mut sent = 0;
        while sent < MAX_REQUEST_BYTES {
            tokio::time::sleep(Duration::from_millis(100)).await;
            sent += CONNECTION_RATE.min(*link / (Arc::strong_count(&link) - 1)) / 10;
        }
        Ok(())
    }

    /// Returns the number of failures.
    async fn send_parts(window: &SendWindow, count: usize, link_rate: usize) -> usize {
        let link = Arc::new(link_rate);
        let parts = (0..count).map(|_| {
            window.send(MAX_REQUEST_BYTES, Box::pin(run_with_timeout(TIMEOUTS.attempt, transmit(&link))))
        });
        join_all(parts).await.iter().filter(|result| result.is_err()).count()
    }

    #[tokio::test(start_paused = true)]
    async fn the_window_adapts_to_a_slow_link_and_recovers() {
        let window = window(DEFAULT_UPLOAD_BUDGET_BYTES);
        assert_eq!(send_parts(&window, 100, usize::MAX).await, 0);
        assert_eq!(send_parts(&window, 24, 2_000_000).await, 24);
        assert_eq!(send_parts(&window, 100, 2_000_000).await, 0);
        assert_eq!(send_parts(&window, 100, usize::MAX).await, 0);

        let started = Instant::now();
        assert_eq!(send_parts(&window, 128, usize::MAX).await, 0);
        assert!(started.elapsed() < Duration::from_secs(17), "1 GiB must be sent at more than 60 MB/s");
        assert_eq!(window.available.available_permits(), DEFAULT_UPLOAD_BUDGET_BYTES);
    }

    #[tokio::test(start_paused = true)]
    async fn the_first_backlog_does_not_time_out_on_a_slow_link() {
        for link_rate in [2_000_000, 4_000_000, 7_000_000, 9_000_000, 15_000_000, 30_000_000] {
            let window = window(2 * DEFAULT_UPLOAD_BUDGET_BYTES);
            assert_eq!(send_parts(&window, 100, link_rate).await, 0, "{link_rate}");
        }
    }

    #[tokio::test(start_paused = true)]
    async fn the_second_round_is_four_times_as_large_on_a_fast_link() {
        let window = window(DEFAULT_UPLOAD_BUDGET_BYTES);
        let started = Instant::now();
        assert_eq!(send_parts(&window, 4 + 16, usize::MAX).await, 0);
        assert!(started.elapsed() < Duration::from_secs(4));
    }

    #[tokio::test(start_paused = true)]
    async fn the_third_round_of_16_mib_writes_fills_the_budget() {
        let window = window(DEFAULT_UPLOAD_BUDGET_BYTES);
        let link = Arc::new(usize::MAX);
        let transmit_object = || async { transmit(&link).await.and(transmit(&link).await) };

        let started = Instant::now();
        join_all((0..4 + 12 + 24).map(|_| window.send(2 * MAX_REQUEST_BYTES, Box::pin(transmit_object()))))
            .await;
        assert!(started.elapsed() < Duration::from_secs(11));
    }
}
