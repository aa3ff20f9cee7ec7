//! Retries and deadlines. The retries of `object_store` are disabled, because they reuse the first signature
//! and so fail when credentials expire or rotate.

use std::panic::AssertUnwindSafe;
use std::sync::Arc;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use object_store::RetryConfig;
use tokio::sync::OwnedSemaphorePermit;

use super::classify;
use super::progress::{CURRENT_REQUEST, RequestProgress, Stopwatch, with_stall_timeout};
use crate::error::{failure, unavailable};
use crate::limits::{FifoSemaphore, Timeouts};
use crate::{StoreError, StoreErrorKind, StoreFuture};

/// Runs one class of requests, either reads or writes.
#[derive(Debug)]
pub(super) struct RequestQueue {
    limit: FifoSemaphore,
    timeouts: Timeouts,
    /// The time since any request last made progress.
    pub(super) since_progress: Arc<Stopwatch>,
}

impl RequestQueue {
    pub(super) fn new(concurrency: usize, timeouts: Timeouts) -> Self {
        Self {
            limit: FifoSemaphore::new(concurrency),
            timeouts,
            since_progress: Arc::new(Stopwatch::start()),
        }
    }

    /// Runs a request that is a single `object_store` call.
    pub(super) fn call<'a, T: Send + 'a>(
        &'a self,
        request: impl Fn() -> BoxFuture<'a, object_store::Result<T>> + Send + Sync + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(self.run(move || request().map_err(classify::object_store_error)))
    }

    pub(super) async fn run<T, F>(&self, request: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        self.run_with(&self.progress(), request).await
    }

    pub(super) fn progress(&self) -> Arc<RequestProgress> {
        Arc::new(RequestProgress::new(Arc::clone(&self.since_progress)))
    }

    /// Runs a request that reports to `progress`.
    pub(super) async fn run_with<T, F>(
        &self,
        progress: &Arc<RequestProgress>,
        request: impl Fn() -> F,
    ) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        // The permit is also held during backoff, so that a throttling store gets fewer requests.
        let _permit = self.acquire_permit(&progress.operation).await?;

        let mut last_error = None;
        let attempts = async {
            let mut retries = 0;
            loop {
                match self.attempt(progress, Box::pin(request())).await {
                    Err(error) if retries < max_retries(&error) => last_error = Some(error),
                    outcome => return Ok(outcome),
                }
                let backoff = self.timeouts.backoff * (1 << retries);
                tokio::time::sleep(backoff.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
                retries += 1;
            }
        };
        let outcome =
            with_stall_timeout(self.timeouts.operation, || progress.operation.elapsed(), attempts).await;
        outcome.map_err(|timeout| match last_error {
            Some(last_error) => failure(last_error.kind, format!("{timeout} (last error: {last_error})")),
            None => timeout,
        })?
    }

    /// Waits for a permit. Time queued behind requests that make progress does not count toward the timeout.
    async fn acquire_permit(&self, operation: &Stopwatch) -> Result<OwnedSemaphorePermit, StoreError> {
        let stalled_for = || operation.elapsed().min(self.since_progress.elapsed());
        let permit = with_stall_timeout(self.timeouts.operation, stalled_for, self.limit.acquire(1)).await?;

        operation.subtract(operation.elapsed().saturating_sub(stalled_for()));
        Ok(permit)
    }

    async fn attempt<T>(
        &self,
        progress: &Arc<RequestProgress>,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        // `object_store` panics on some malformed responses, such as a bulk delete result for an unknown key.
        let request = AssertUnwindSafe(request).catch_unwind();
        let request =
            request.map(|result| result.unwrap_or_else(|_| Err(unavailable("the response is malformed"))));
        let request = CURRENT_REQUEST.scope(Arc::clone(progress), request);

        progress.attempt.restart();
        with_stall_timeout(self.timeouts.attempt, || progress.attempt.elapsed(), request).await
    }
}

pub(super) fn disabled() -> RetryConfig {
    RetryConfig { max_retries: 0, ..RetryConfig::default() }
}

fn max_retries(error: &StoreError) -> u32 {
    match error.kind {
        _ if classify::demands_checksum(error) => 0,
        StoreErrorKind::Unavailable | StoreErrorKind::Throttled => 4,
        // The credentials may have rotated since the request was signed.
        StoreErrorKind::AccessDenied => 2,
        _ => 0,
    }
}

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use tokio::time::{Instant, sleep};

    use super::super::progress::MIN_PROGRESS_BYTES;
    use super::{RequestQueue, StoreError, Timeouts};

    const SECOND: Duration = Duration::from_secs(1);

    fn queue() -> RequestQueue {
        RequestQueue::new(1, Timeouts { attempt: 20 * SECOND, operation: 60 * SECOND, backoff: SECOND / 5 })
    }

    /// Receives `burst` bytes at once, and then `rate` bytes in each of 100 seconds.
    async fn download(queue: &RequestQueue, burst: usize, rate: usize) -> Result<(), StoreError> {
        let progress = &queue.progress();
        let request = || async move {
            progress.advanced(0, burst);
            for second in 0..100 {
                sleep(SECOND).await;
                progress.advanced(burst + second * rate, burst + (second + 1) * rate);
            }
            Ok(())
        };
        queue.run_with(progress, request).await
    }

    #[tokio::test(start_paused = true)]
    async fn a_slow_download_and_a_queued_download_succeed_without_retries() {
        let queue = queue();
        let began = Instant::now();
        let slow = || download(&queue, 0, MIN_PROGRESS_BYTES / 10);

        futures::future::try_join(slow(), slow()).await.unwrap();
        assert_eq!(began.elapsed().as_secs(), 200);
    }

    #[tokio::test(start_paused = true)]
    async fn a_download_that_hangs_or_trickles_gets_no_extra_time() {
        for (burst, rate) in [(0, 0), (10 * MIN_PROGRESS_BYTES, 0), (0, 100)] {
            let began = Instant::now();
            let error = download(&queue(), burst, rate).await.unwrap_err();

            assert!(error.to_string().contains("timed out after 20000 ms"), "{error}");
            assert_eq!(began.elapsed().as_secs(), 60);
        }
    }
}
