//! A token bucket as in KIP-599. Its balance may go negative, and the client is then throttled until it
//! refills to zero.

use std::time::{Duration, Instant};

use super::rate::{Window, round_to_millis};

/// The tokens of one quota entity. A new bucket is full.
#[derive(Debug, Default)]
pub(super) struct TokenBucket {
    /// The tokens at a point in time; `None` until some are taken.
    state: Option<(f64, Instant)>,
    rate: f64,
}

impl TokenBucket {
    /// Takes tokens, even if there are not enough.
    pub(super) fn take(&mut self, tokens: f64, rate: f64, window: Window, now: Instant) {
        let balance = self.balance(rate, window, now);
        (self.state, self.rate) = (Some((balance - tokens, now)), rate);
    }

    /// The time until the balance is no longer negative.
    pub(super) fn throttle_time(&self, rate: f64, window: Window, now: Instant) -> Duration {
        let balance = self.balance(rate, window, now);
        if balance >= 0.0 {
            return Duration::ZERO;
        }
        round_to_millis(-balance / rate)
    }

    /// Whether the bucket is full, as a new one is.
    pub(super) fn is_full(&self, window: Window, now: Instant) -> bool {
        self.balance(self.rate, window, now) >= burst(self.rate, window)
    }

    fn balance(&self, rate: f64, window: Window, now: Instant) -> f64 {
        let burst = burst(rate, window);
        self.state.map_or(burst, |(tokens, at)| {
            (tokens + rate * now.saturating_duration_since(at).as_secs_f64()).min(burst)
        })
    }
}

/// The capacity of a bucket: the tokens accrued over a whole window.
fn burst(rate: f64, window: Window) -> f64 {
    rate * window.length().as_secs_f64()
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { sample: Duration::from_secs(1), samples: 10 };

    #[test]
    fn allows_a_burst_and_then_throttles_until_refilled() {
        let start = Instant::now();
        let mut bucket = TokenBucket::default();
        assert!(bucket.is_full(WINDOW, start));

        bucket.take(20.0, 2.0, WINDOW, start);
        assert_eq!(
            bucket.throttle_time(2.0, WINDOW, start),
            Duration::ZERO,
            "the burst is ten seconds' worth"
        );

        bucket.take(6.0, 2.0, WINDOW, start);
        assert_eq!(bucket.throttle_time(2.0, WINDOW, start), Duration::from_secs(3));
        assert_eq!(bucket.throttle_time(2.0, WINDOW, start + Duration::from_secs(2)), Duration::from_secs(1));
        assert_eq!(bucket.throttle_time(2.0, WINDOW, start + Duration::from_secs(3)), Duration::ZERO);
        assert!(!bucket.is_full(WINDOW, start + Duration::from_secs(12)));

        let after = start + Duration::from_secs(100);
        assert!(bucket.is_full(WINDOW, after));
        bucket.take(21.0, 2.0, WINDOW, after);
        assert_eq!(
            bucket.throttle_time(2.0, WINDOW, after),
            Duration::from_millis(500),
            "refills stop at the capacity"
        );
    }
}
