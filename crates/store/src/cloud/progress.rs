//! Timeouts that distinguish a slow transfer from a stalled one. A retry on a slow link only adds load.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::{Instant, timeout};

use crate::StoreError;
use crate::limits::timed_out;

/// The minimum that counts as progress, so that a trickle of bytes cannot keep a request alive for days.
pub(super) const MIN_PROGRESS_BYTES: usize = 64 << 10;

tokio::task_local! {
    /// The running request. `object_store` has no way to pass it to the HTTP client with a multipart upload.
    pub(super) static CURRENT_REQUEST: Arc<RequestProgress>;
}

/// The time from which a timeout counts.
#[derive(Debug)]
pub(super) struct Stopwatch(Mutex<Instant>);

impl Stopwatch {
    pub(super) fn start() -> Self {
        Self(Mutex::new(Instant::now()))
    }

    pub(super) fn elapsed(&self) -> Duration {
        self.0.lock().elapsed()
    }

    pub(super) fn restart(&self) {
        *self.0.lock() = Instant::now();
    }

    pub(super) fn subtract(&self, time: Duration) {
        *self.0.lock() += time;
    }

    /// Runs `work`, and fails once both it and this stopwatch have run for `limit`.
    pub(super) async fn timeout<T>(
        &self,
        limit: Duration,
        work: impl Future<Output = Result<T, StoreError>>,
    ) -> Result<T, StoreError> {
        let started = Instant::now();
        with_stall_timeout(limit, || started.elapsed().min(self.elapsed()), work).await
    }
}

/// Tracks how long one request has made no progress.
pub(super) struct RequestProgress {
    pub(super) attempt: Stopwatch,
    pub(super) operation: Stopwatch,
    queue: Arc<Stopwatch>,
}

impl RequestProgress {
    pub(super) fn new(queue: Arc<Stopwatch>) -> Self {
        Self { attempt: Stopwatch::start(), operation: Stopwatch::start(), queue }
    }

    /// The transferred part of a body has grown from `before` to `after` bytes.
    pub(super) fn advanced(&self, before: usize, after: usize) {
        if before / MIN_PROGRESS_BYTES < after / MIN_PROGRESS_BYTES {
            self.operation.subtract(self.attempt.elapsed());
            self.attempt.restart();
            self.queue.restart();
        }
    }
}

/// Runs `work`, and fails once the time without progress reaches `limit`.
pub(super) async fn with_stall_timeout<T>(
    limit: Duration,
    stalled_for: impl Fn() -> Duration,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    let mut work = pin!(work);
    loop {
        match timeout(limit.saturating_sub(stalled_for()), work.as_mut()).await {
            Ok(outcome) => return outcome,
            Err(_) if stalled_for() >= limit => return Err(timed_out(limit)),
            Err(_) => {}
        }
    }
}
