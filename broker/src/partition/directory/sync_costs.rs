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
        let trial = Duration::ZERO;
        Self { each: None, together: None, wait, better: Way::Together, trial, put_off: SOON }
    }
}

impl SyncCosts {
    /// Chooses the strategy for a round of `logs` logs. `now` is monotonic, with an arbitrary origin.
    pub(super) fn choose(&mut self, logs: usize, now: Duration) -> Way {
        let (each, together) = match (self.each, self.together) {
            _ if logs < 2 => return Way::Each,
            (_, None) => return Way::Together,
            (None, _) => return Way::Each,
            (Some(each), Some(together)) => (each, together),
        };

        let of_all = each.saturating_mul(count(logs)).saturating_mul(PREFERENCE);
        let better = if together <= of_all { Way::Together } else { Way::Each };
        if better != self.better {
            (self.better, self.put_off) = (better, SOON);
            self.trial = now + SOON;
        }

        if now < self.trial {
            return better;
        }

        self.put_off = (self.put_off * 2).min(LATE);
        self.trial = now + self.put_off;
        match better {
            Way::Each => Way::Together,
            Way::Together => Way::Each,
        }
    }

    /// Whether syncs are so slow that several should run concurrently.
    pub(super) fn are_high(&self) -> bool {
        self.wait >= LONG
    }

    /// Records the duration of a round.
    pub(super) fn took(&mut self, way: Way, logs: usize, time: Duration) {
        self.wait = smoothed(Some(self.wait), time, STEADY);

        // The slower strategy's average is stale, so the new sample replaces it.
        let of = if way == self.better { STEADY } else { 1 };
        match way {
            Way::Each => self.each = Some(smoothed(self.each, time / count(logs).max(1), of)),
            Way::Together => self.together = Some(smoothed(self.together, time, of)),
        }
    }
}

/// Exponential moving average in which the new sample has the weight `1 / window`.
fn smoothed(old: Option<Duration>, new: Duration, of: u32) -> Duration {
    old.map_or(new, |old| (old * (of - 1) + new) / of)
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
        each: u64,
        together: u64,
    ) -> (u32, u32) {
        let end = *now + Duration::from_secs(seconds);
        let mut counts = (0, 0);
        while *now < end {
            let way = costs.choose(LOGS, *now);
            let time = match way {
                Way::Each => ms(each * LOGS as u64),
                Way::Together => ms(together),
            };
            costs.took(way, LOGS, time);
            *now += time;
            match way {
                Way::Each => counts.0 += 1,
                Way::Together => counts.1 += 1,
            }
        }

        counts
    }

    #[test]
    fn the_better_way_is_used_and_the_other_one_tried_ever_less_often() {
        let mut costs = SyncCosts::default();
        let mut now = Duration::ZERO;
        let (each, together) = rounds(&mut costs, &mut now, 200, 1, 2);
        assert!((5..10).contains(&each) && together > 90_000, "{each} {together}");

        // Another process starts writing heavily.
        let (each, together) = rounds(&mut costs, &mut now, 200, 1, 500);
        assert!(each > 15_000 && (5..12).contains(&together), "{each} {together}");

        // The other process stops.
        rounds(&mut costs, &mut now, LATE.as_secs() + 1, 1, 2);
        let (each, together) = rounds(&mut costs, &mut now, 10, 1, 2);
        assert!(each < 5 && together > 4_000, "{each} {together}");
    }

    #[test]
    fn who_waits_for_many_logs_does_not_wait_less() {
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
    fn one_log_is_synced_for_itself() {
        let mut costs = SyncCosts::default();
        costs.took(Way::Together, 1, Duration::ZERO);
        assert_eq!(costs.choose(1, Duration::ZERO), Way::Each);
    }
}
