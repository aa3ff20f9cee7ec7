//! Limits how often a recurring condition is logged.

use std::time::Duration;

use parking_lot::Mutex;
use tokio::time::Instant;

const INTERVAL: Duration = Duration::from_secs(60);

/// Allows one message per minute.
#[derive(Debug, Default)]
pub(super) struct LogRateLimiter(Mutex<Option<Instant>>);

impl LogRateLimiter {
    pub(super) fn allows(&self) -> bool {
        let Some(mut last) = self.0.try_lock() else { return false };
        let is_due = last.is_none_or(|at| at.elapsed() >= INTERVAL);
        if is_due {
            *last = Some(Instant::now());
        }
        is_due
    }
}
