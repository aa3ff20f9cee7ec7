//! A rate over a sliding window, and the throttle time that brings it back to its limit.

use std::collections::VecDeque;
use std::time::{Duration, Instant};

/// The time over which a rate is measured.
#[derive(Debug, Clone, Copy)]
pub(super) struct Window {
    /// Length of a sample (`quota.window.size.seconds`).
    pub(super) sample: Duration,
    /// Samples that are kept (`quota.window.num`).
    pub(super) samples: u32,
}

impl Window {
    /// The maximum amount per window that does not exceed the limit.
    pub(super) fn capacity(&self, limit: f64) -> f64 {
        limit * self.sample.as_secs_f64() * f64::from(self.samples.saturating_sub(1).max(1))
    }

    /// The length of all samples together.
    pub(super) fn length(&self) -> Duration {
        self.sample * self.samples
    }
}

/// The recorded amounts, summed per sample.
#[derive(Debug, Default)]
pub(super) struct Rate {
    samples: VecDeque<RateSample>,
}

#[derive(Debug)]
struct RateSample {
    start: Instant,
    last_recorded: Instant,
    sum: f64,
}

impl Rate {
    pub(super) fn record(&mut self, amount: f64, window: Window, now: Instant) {
        self.expire(window, now);
        let is_current = |start: Instant| now.saturating_duration_since(start) < window.sample;
        match self.samples.back_mut().filter(|sample| is_current(sample.start)) {
            Some(sample) => {
                sample.sum += amount;
                sample.last_recorded = sample.last_recorded.max(now);
            }
            None => self.samples.push_back(RateSample { start: now, last_recorded: now, sum: amount }),
        }
    }

    /// Undoes the recording of an amount in the current sample.
    pub(super) fn unrecord(&mut self, amount: f64) {
        if let Some(sample) = self.samples.back_mut() {
            sample.sum -= amount;
        }
    }

    /// The throttle time that brings the rate back to `limit` per second.
    pub(super) fn throttle(&mut self, limit: f64, window: Window, now: Instant) -> Duration {
        self.expire(window, now);
        let seconds = self.elapsed_seconds(window, now);
        let rate = self.samples.iter().map(|sample| sample.sum).sum::<f64>() / seconds;
        if rate > limit { round_to_millis((rate - limit) / limit * seconds) } else { Duration::ZERO }
    }

    /// The sum of the amounts in the window, and the time since its oldest sample.
    pub(super) fn sum(&mut self, window: Window, now: Instant) -> (f64, Duration) {
        self.expire(window, now);
        let oldest = self.samples.front().map_or(now, |sample| sample.start);
        (self.samples.iter().map(|sample| sample.sum).sum(), now.saturating_duration_since(oldest))
    }

    /// Whether nothing was recorded within the window.
    pub(super) fn is_idle(&mut self, window: Window, now: Instant) -> bool {
        self.expire(window, now);
        self.samples.is_empty()
    }

    /// As in Kafka, a sample stays while any of its amounts is within the window.
    fn expire(&mut self, window: Window, now: Instant) {
        let old = |time: Instant| now.saturating_duration_since(time) >= window.length();
        while self.samples.front().is_some_and(|sample| old(sample.last_recorded)) {
            self.samples.pop_front();
        }
    }

    /// The denominator of the rate: the time since the oldest sample, but at least the window minus one
    /// sample. Otherwise a new client's first requests would look like a burst.
    fn elapsed_seconds(&self, window: Window, now: Instant) -> f64 {
        let oldest = self.samples.front().map_or(now, |sample| sample.start);
        let elapsed = now.saturating_duration_since(oldest);
        let full = elapsed.as_millis() / window.sample.as_millis().max(1);
        let missing =
            window.samples.saturating_sub(1).saturating_sub(u32::try_from(full).unwrap_or(u32::MAX));
        (elapsed + window.sample * missing).max(window.sample).as_secs_f64()
    }
}

/// Rounds to milliseconds, as in responses.
pub(super) fn round_to_millis(seconds: f64) -> Duration {
    Duration::try_from_secs_f64((seconds * 1e3).round() / 1e3).unwrap_or(Duration::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const WINDOW: Window = Window { sample: Duration::from_secs(1), samples: 11 };

    #[test]
    fn a_burst_is_averaged_over_the_window() {
        let start = Instant::now();
        let mut rate = Rate::default();
        rate.record(10_000.0, WINDOW, start);
        assert_eq!(rate.throttle(1000.0, WINDOW, start), Duration::ZERO, "ten seconds' worth is allowed");

        rate.record(5_000.0, WINDOW, start);
        assert_eq!(rate.throttle(1000.0, WINDOW, start), Duration::from_secs(5));

        let later = start + Duration::from_secs(5);
        rate.record(0.0, WINDOW, later);
        let pause = rate.throttle(1000.0, WINDOW, later);
        assert_eq!(pause, Duration::from_secs(5), "less than the window has passed");

        let after = start + Duration::from_secs(11);
        rate.record(10.0, WINDOW, after);
        assert_eq!(rate.throttle(1000.0, WINDOW, after), Duration::ZERO);
        assert!(!rate.is_idle(WINDOW, after));
        assert!(rate.is_idle(WINDOW, after + Duration::from_secs(11)));
    }

    /// The throttle times are those of Apache Kafka 4.4.
    #[test]
    fn a_sample_that_overlaps_the_window_extends_it() {
        let start = Instant::now();
        let at = |millis| start + Duration::from_millis(millis);
        let mut rate = Rate::default();
        for millis in (0..11_500).step_by(100) {
            rate.record(10.0, WINDOW, at(millis));
        }

        rate.record(10_000.0, WINDOW, at(11_500));
        assert_eq!(rate.throttle(1000.0, WINDOW, at(11_500)), Duration::ZERO);
        assert_eq!(rate.throttle(1000.0, WINDOW, at(11_900)), Duration::from_millis(150));
    }

    #[test]
    fn unrecorded_bytes_cause_no_throttling() {
        let now = Instant::now();
        let mut rate = Rate::default();
        rate.record(20_000.0, WINDOW, now);
        assert!(rate.throttle(1000.0, WINDOW, now) > Duration::ZERO);

        rate.unrecord(20_000.0);
        assert_eq!(rate.throttle(1000.0, WINDOW, now), Duration::ZERO);
        assert!((WINDOW.capacity(1000.0) - 10_000.0).abs() < 1e-6);
    }

    #[test]
    fn a_single_sample_window_spans_the_whole_sample() {
        let window = Window { sample: Duration::from_secs(2), samples: 1 };
        let now = Instant::now();
        let mut rate = Rate::default();
        rate.record(30.0, window, now);
        assert_eq!(rate.throttle(10.0, window, now), Duration::from_secs(1));
        assert!((window.capacity(10.0) - 20.0).abs() < 1e-6);
    }
}
