//! An open-loop schedule: each record has a fixed send time, regardless of how earlier records fared.
//!
//! Records are scheduled in one burst per millisecond, because a generator that shares two cores with the
//! broker cannot wake up 40,000 times per second. Latency is measured from the scheduled time, so it includes
//! delays caused by a stalled generator or broker.

use std::time::Duration;

/// Nanoseconds between two bursts.
const TICK: u64 = 1_000_000;

/// A steady rate of records.
#[derive(Debug, Clone, Copy)]
pub struct Schedule {
    /// The time between records in units of 1/1024 ns, which keeps high rates accurate.
    interval: u64,
}

impl Schedule {
    /// `rate` is in records per second, and must be positive.
    #[must_use]
    pub fn new(rate: f64) -> Self {
        let nanoseconds =
            Duration::try_from_secs_f64(1024.0 / rate.max(0.001)).unwrap_or(Duration::MAX).as_nanos();
        Self { interval: u64::try_from(nanoseconds).unwrap_or(u64::MAX).max(1) }
    }

    /// When a record is due, in nanoseconds since the start.
    #[must_use]
    pub fn due(&self, number: u64) -> u64 {
        let exact = u128::from(number) * u128::from(self.interval) / 1024;
        let exact = u64::try_from(exact).unwrap_or(u64::MAX);
        exact - exact % TICK
    }

    /// The number of records scheduled within `duration`.
    #[must_use]
    pub fn records_within(&self, duration: Duration) -> u64 {
        u64::try_from(duration.as_nanos() * 1024 / u128::from(self.interval)).unwrap_or(u64::MAX)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn the_rate_is_accurate_and_due_times_are_monotonic() {
        for rate in [0.5, 1.0, 7.0, 1000.0, 40_960.0, 1e6] {
            let schedule = Schedule::new(rate);
            let count = schedule.records_within(Duration::from_secs(100));
            assert!((count as f64 - rate * 100.0).abs() <= 1.0 + rate * 0.1, "{rate}: {count}");
            assert!((0..1000).all(|number| schedule.due(number) <= schedule.due(number + 1)));
        }
    }

    #[test]
    fn due_times_round_down_to_whole_milliseconds() {
        let schedule = Schedule::new(3000.0);
        assert_eq!([0, 2, 3, 5, 6].map(|number| schedule.due(number)), [0, 0, 0, 1_000_000, 1_000_000]);
        assert_eq!(schedule.due(3003) / TICK, 1000);
    }
}
