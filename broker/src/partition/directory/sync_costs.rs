//! Chooses the faster strategy for syncing several logs: one sync per log, or one for the whole file system,
//! which also writes other processes' dirty pages. Each strategy is timed whenever it is used. The slower one
//! is probed after a second, and then with exponential backoff while it stays slower.

use std::time::Duration;

/// One sync uses less CPU than several, so it is preferred until it is slower by this factor.
const PREFERENCE: u32 = 2;
/// Initial interval between probes of the slower strategy.
const SOON: Duration = Duration::from_secs(1);
const LATE: Duration = Duration::from_secs(64);

/// Approximate number of samples in a moving average.
const STEADY: u32 = 8;

/// Syncs count as slow once the average round takes this long.
const LONG: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Way {
    /// A sync of each log's files.
    Each,
    /// One sync of the file system.
    Together,
}

/// Moving averages of the sync latency of both strategies.
#[derive(Debug)]
pub(super) struct SyncCosts {
    /// Time to sync one log.
    each: Option<Duration>,
    /// Time to sync the file system, for any number of logs.
    together: Option<Duration>,
    /// Duration of a round with either strategy.
    wait: Duration,
    better: Way,
    /// When the slower strategy is next tried.
    trial: Duration,
    put_off: Duration,
}

impl Default for SyncCosts {
    fn default() -> Self {
        let wait = Duration::ZERO;
        let next_probe = Duration::ZERO;
        Self { each: None, together: None, wait, better: Way::Together, trial: next_probe, put_off: SOON }
    }
}

impl SyncCosts {
    /// Chooses the strategy for a round of `logs` logs. `now` is monotonic, with an arbitrary origin.
    pub(super) fn choose(&mut self, logs: usize, now: Duration) -> Way {
        let (per_log, file_system) = match (self.each, self.together) {
            _ if logs < 2 => return Way::Each,
            (_, None) => return Way::Together,
            (None, _) => return Way::Each,
            (Some(per_log), Some(file_system)) => (per_log, file_system),
        };

        let threshold = per_log.saturating_mul(count(logs)).saturating_mul(PREFERENCE);
        let preferred = if file_system <= threshold { Way::Together } else { Way::Each };
        if preferred != self.better {
            (self.better, self.put_off) = (preferred, SOON);
            self.trial = now + SOON;
        }

        if now < self.trial {
            return preferred;
        }

        self.put_off = (self.put_off * 2).min(LATE);
        self.trial = now + self.put_off;
        match preferred {
            Way::Each => Way::Together,
            Way::Together => Way::Each,
        }
    }

    /// Whether syncs are so slow that several should run concurrently.
    pub(super) fn are_high(&self) -> bool {
        self.wait >= LONG
    }

    /// Records the duration of a round.
    pub(super) fn took(&mut self, strategy: Way, logs: usize, time: Duration) {
        self.wait = smoothed(Some(self.wait), time, STEADY);

        // The slower strategy's average is stale, so the new sample replaces it.
        let window = if strategy == self.better { STEADY } else { 1 };
        match strategy {
            Way::Each => self.each = Some(smoothed(self.each, time / count(logs).max(1), window)),
            Way::Together => self.together = Some(smoothed(self.together, time, window)),
        }
    }
}

/// Exponential moving average in which the new sample has the weight `1 / window`.
fn smoothed(old: Option<Duration>, new: Duration, window: u32) -> Duration {
    old.map_or(new, |old| (old * (window - 1) + new) / window)
}

fn count(logs: usize) -> u32 {
    u32::try_from(logs).unwrap_or(u32::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    const LOGS: usize = 10;

    fn ms(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    /// Runs rounds of ten logs for `seconds`. Returns the numbers of per-log and of file system rounds.
    fn rounds(
        costs: &mut SyncCosts,
        now: &mut Duration,
        seconds: u64,
        per_log_ms: u64,
        file_system_ms: u64,
    ) -> (u32, u32) {
        let end = *now + Duration::from_secs(seconds);
        let mut counts = (0, 0);
        while *now < end {
            let strategy = costs.choose(LOGS, *now);
            let time = match strategy {
                Way::Each => ms(per_log_ms * LOGS as u64),
                Way::Together => ms(file_system_ms),
            };
            costs.took(strategy, LOGS, time);
            *now += time;
            match strategy {
                Way::Each => counts.0 += 1,
                Way::Together => counts.1 += 1,
            }
        }

        counts
    }

    #[test]
    fn uses_the_faster_strategy_and_probes_the_other_with_backoff() {
        let mut costs = SyncCosts::default();
        let mut now = Duration::ZERO;
        let (per_log, file_system) = rounds(&mut costs, &mut now, 200, 1, 2);
        assert!((5..10).contains(&per_log) && file_system > 90_000, "{per_log} {file_system}");

        // Another process starts writing heavily.
        let (per_log, file_system) = rounds(&mut costs, &mut now, 200, 1, 500);
        assert!(per_log > 15_000 && (5..12).contains(&file_system), "{per_log} {file_system}");

        // The other process stops.
        rounds(&mut costs, &mut now, LATE.as_secs() + 1, 1, 2);
        let (per_log, file_system) = rounds(&mut costs, &mut now, 10, 1, 2);
        assert!(per_log < 5 && file_system > 4_000, "{per_log} {file_system}");
    }

    #[test]
    fn slow_syncs_are_detected_per_round_not_per_log() {
        let mut costs = SyncCosts::default();
        for _ in 0..LOGS {
            costs.took(Way::Each, LOGS, 4 * LONG);
        }
        assert!(costs.are_high());

        for _ in 0..2 * LOGS {
            costs.took(Way::Together, LOGS, LONG / 4);
        }
        assert!(!costs.are_high());
    }

    #[test]
    fn a_single_log_is_synced_individually() {
        let mut costs = SyncCosts::default();
        costs.took(Way::Together, 1, Duration::ZERO);
        assert_eq!(costs.choose(1, Duration::ZERO), Way::Each);
    }
}
