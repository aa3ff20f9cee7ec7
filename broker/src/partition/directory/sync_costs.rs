//! Chooses the faster strategy for syncing several logs: one sync per log, or one for the whole file system,
//! which also writes other processes' dirty pages. Each strategy is timed whenever it is used. The slower one
//! is probed after a second, and then with exponential backoff while it stays slower.

use std::time::Duration;

/// One sync uses less CPU than several, so it is preferred until it is slower by this factor.
const FILE_SYSTEM_SYNC_BIAS: u32 = 2;
/// Initial interval between probes of the slower strategy.
const MIN_PROBE_INTERVAL: Duration = Duration::from_secs(1);
const MAX_PROBE_INTERVAL: Duration = Duration::from_secs(64);

/// Approximate number of samples in a moving average.
const AVERAGE_WINDOW: u32 = 8;

/// Syncs count as slow once the average round takes this long.
const SLOW_SYNC: Duration = Duration::from_millis(2);

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncStrategy {
    /// A sync of each log's files.
    PerLog,
    /// One sync of the file system.
    FileSystem,
}

/// Moving averages of the sync latency of both strategies.
#[derive(Debug)]
pub(super) struct SyncCosts {
    /// Time to sync one log.
    per_log: Option<Duration>,
    /// Time to sync the file system, for any number of logs.
    file_system: Option<Duration>,
    /// Duration of a round with either strategy.
    round_duration: Duration,
    preferred: SyncStrategy,
    /// When the slower strategy is next tried.
    next_probe: Duration,
    probe_interval: Duration,
}

impl Default for SyncCosts {
    fn default() -> Self {
        let round_duration = Duration::ZERO;
        let next_probe = Duration::ZERO;
        Self {
            per_log: None,
            file_system: None,
            round_duration,
            preferred: SyncStrategy::FileSystem,
            next_probe,
            probe_interval: MIN_PROBE_INTERVAL,
        }
    }
}

impl SyncCosts {
    /// Chooses the strategy for a round of `logs` logs. `now` is monotonic, with an arbitrary origin.
    pub(super) fn choose(&mut self, logs: usize, now: Duration) -> SyncStrategy {
        let (per_log, file_system) = match (self.per_log, self.file_system) {
            _ if logs < 2 => return SyncStrategy::PerLog,
            (_, None) => return SyncStrategy::FileSystem,
            (None, _) => return SyncStrategy::PerLog,
            (Some(per_log), Some(file_system)) => (per_log, file_system),
        };

        let threshold = per_log.saturating_mul(count(logs)).saturating_mul(FILE_SYSTEM_SYNC_BIAS);
        let preferred =
            if file_system <= threshold { SyncStrategy::FileSystem } else { SyncStrategy::PerLog };
        if preferred != self.preferred {
            (self.preferred, self.probe_interval) = (preferred, MIN_PROBE_INTERVAL);
            self.next_probe = now + MIN_PROBE_INTERVAL;
        }

        if now < self.next_probe {
            return preferred;
        }

        self.probe_interval = (self.probe_interval * 2).min(MAX_PROBE_INTERVAL);
        self.next_probe = now + self.probe_interval;
        match preferred {
            SyncStrategy::PerLog => SyncStrategy::FileSystem,
            SyncStrategy::FileSystem => SyncStrategy::PerLog,
        }
    }

    /// Whether syncs are so slow that several should run concurrently.
    pub(super) fn are_syncs_slow(&self) -> bool {
        self.round_duration >= SLOW_SYNC
    }

    /// Records the duration of a round.
    pub(super) fn record(&mut self, strategy: SyncStrategy, logs: usize, time: Duration) {
        self.round_duration = smoothed(Some(self.round_duration), time, AVERAGE_WINDOW);

        // The slower strategy's average is stale, so the new sample replaces it.
        let window = if strategy == self.preferred { AVERAGE_WINDOW } else { 1 };
        match strategy {
            SyncStrategy::PerLog => {
                self.per_log = Some(smoothed(self.per_log, time / count(logs).max(1), window));
            }
            SyncStrategy::FileSystem => self.file_system = Some(smoothed(self.file_system, time, window)),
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
                SyncStrategy::PerLog => ms(per_log_ms * LOGS as u64),
                SyncStrategy::FileSystem => ms(file_system_ms),
            };
            costs.record(strategy, LOGS, time);
            *now += time;
            match strategy {
                SyncStrategy::PerLog => counts.0 += 1,
                SyncStrategy::FileSystem => counts.1 += 1,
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
        rounds(&mut costs, &mut now, MAX_PROBE_INTERVAL.as_secs() + 1, 1, 2);
        let (per_log, file_system) = rounds(&mut costs, &mut now, 10, 1, 2);
        assert!(per_log < 5 && file_system > 4_000, "{per_log} {file_system}");
    }

    #[test]
    fn slow_syncs_are_detected_per_round_not_per_log() {
        let mut costs = SyncCosts::default();
        for _ in 0..LOGS {
            costs.record(SyncStrategy::PerLog, LOGS, 4 * SLOW_SYNC);
        }
        assert!(costs.are_syncs_slow());

        for _ in 0..2 * LOGS {
            costs.record(SyncStrategy::FileSystem, LOGS, SLOW_SYNC / 4);
        }
        assert!(!costs.are_syncs_slow());
    }

    #[test]
    fn a_single_log_is_synced_individually() {
        let mut costs = SyncCosts::default();
        costs.record(SyncStrategy::FileSystem, 1, Duration::ZERO);
        assert_eq!(costs.choose(1, Duration::ZERO), SyncStrategy::PerLog);
    }
}
