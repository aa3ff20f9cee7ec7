//! Spaces out the fetches, so that their average rate stays below a limit.

use std::cell::Cell;
use std::time::Duration;

use tokio::time::{Instant, sleep_until};

/// Small fetches keep the bursts short.
const FETCHES_PER_SECOND: u64 = 4;

pub(super) struct RateLimit {
    bytes_per_second: Option<u64>,
    /// When the bytes so far are paid for.
    ready_at: Cell<Instant>,
}

impl RateLimit {
    pub(super) fn new(bytes_per_second: Option<u64>) -> Self {
        Self { bytes_per_second, ready_at: Cell::new(Instant::now()) }
    }

    pub(super) fn max_fetch_bytes(&self) -> u64 {
        self.bytes_per_second.map_or(u64::MAX, |rate| rate.div_ceil(FETCHES_PER_SECOND))
    }

    /// Waits until the next fetch may start, and returns that time.
    pub(super) async fn wait(&self) -> Instant {
        while self.ready_at.get() > Instant::now() {
            sleep_until(self.ready_at.get()).await;
        }
        Instant::now()
    }

    /// An idle time earns no credit.
    pub(super) fn record(&self, started_at: Instant, bytes: u64) {
        if let Some(rate) = self.bytes_per_second {
            let cost = Duration::from_micros(bytes.saturating_mul(1_000_000) / rate);
            self.ready_at.set(self.ready_at.get().max(started_at) + cost);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_fetches_add_up_and_an_idle_time_earns_no_credit() {
        let limit = RateLimit::new(Some(1000));
        let started_at = limit.ready_at.get() + Duration::from_secs(60);
        limit.record(started_at, 500);
        limit.record(started_at, 1500);
        assert_eq!(limit.ready_at.get() - started_at, Duration::from_secs(2));
    }
}
