//! Retries and deadlines. The library's own retries are off, because they reuse the first signature and so
//! fail when credentials expire or rotate.

use std::panic::AssertUnwindSafe;

use futures::future::BoxFuture;
use futures::{FutureExt, TryFutureExt};
use object_store::RetryConfig;

use super::classify;
use crate::error::{failure, unavailable};
use crate::limits::{Limit, Timeouts, within};
use crate::{StoreError, StoreErrorKind, StoreFuture};

/// Runs one class of requests, either reads or writes.
#[derive(Debug)]
pub(super) struct RequestQueue {
    limit: Limit,
    timeouts: Timeouts,
}

impl RequestQueue {
    pub(super) fn new(concurrency: usize, timeouts: Timeouts) -> Self {
        Self { limit: Limit::new(concurrency), timeouts }
    }

    /// Runs a request that is one call of the library.
    pub(super) fn call<'a, T: Send + 'a>(
        &'a self,
        request: impl Fn() -> BoxFuture<'a, object_store::Result<T>> + Send + Sync + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(self.run(move || request().map_err(classify::library)))
    }

    pub(super) async fn run<T, F>(&self, request: impl Fn() -> F) -> Result<T, StoreError>
    where
        F: Future<Output = Result<T, StoreError>>,
    {
        let mut last = None;
        let attempts = async {
            // Held during the pauses too, so that a throttling store gets fewer requests.
            let _permit = self.limit.acquire(1).await?;
            let mut retries = 0;
            loop {
                match self.attempt(request()).await {
                    Err(error) if retries < max_retries(&error) => last = Some(error),
                    outcome => return Ok(outcome),
                }
                let pause = self.timeouts.backoff * (1 << retries);
                tokio::time::sleep(pause.mul_f64(0.5 + fastrand::f64() / 2.0)).await;
                retries += 1;
            }
        };
        let outcome = within(self.timeouts.operation, attempts).await;
        outcome.map_err(|timeout| match last {
            Some(last) => failure(last.kind, format!("{timeout} (last error: {last})")),
            None => timeout,
        })?
    }

    async fn attempt<T>(
        &self,
        request: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        // The library panics on some malformed responses, such as a bulk delete result for an unknown key.
        let request = AssertUnwindSafe(request).catch_unwind();
        let request = request.map(|it| it.unwrap_or_else(|_| Err(unavailable("the response is malformed"))));
        within(self.timeouts.attempt, request).await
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
