//! Replication throttles (KIP-73): the bytes per second that this broker sends to out-of-sync replicas, and
//! that it fetches for its own. Topic configs select the throttled replicas. A third throttle covers copies
//! between log directories (KIP-113).

use std::time::{Duration, Instant};

use ottla_common::clock::Millis;
use parking_lot::Mutex;

use super::rate::{Rate, Window};
use crate::config::Replication;

/// The replication quotas of a broker.
#[derive(Debug)]
pub struct ReplicationQuotas {
    /// For partitions that the broker leads.
    pub leader: ReplicationQuota,
    /// For partitions that it follows.
    pub follower: ReplicationQuota,
    /// For partitions that move between its log directories.
    pub moves: ReplicationQuota,
}

impl ReplicationQuotas {
    /// Quotas with the configured rates: `leader.` and `follower.replication.throttled.rate`, measured over
    /// `replication.quota.window.*`, and `replica.alter.log.dirs.io.max.bytes.per.second`, measured over
    /// `alter.log.dirs.replication.quota.window.*`.
    pub fn new(config: &Replication) -> Self {
        let window = Window { sample: config.quota_window, samples: config.quota_windows };
        let moves = Window { sample: config.alter_log_dirs_window, samples: config.alter_log_dirs_windows };
        let quotas = Self {
            leader: ReplicationQuota::new(window),
            follower: ReplicationQuota::new(window),
            moves: ReplicationQuota::new(moves),
        };
        quotas.configure(config);
        quotas
    }

    /// Without limits.
    pub fn unlimited() -> Self {
        let window = Window { sample: Duration::from_secs(1), samples: 11 };
        let quota = || ReplicationQuota::new(window);
        Self { leader: quota(), follower: quota(), moves: quota() }
    }

    /// Applies the configured rates.
    pub fn configure(&self, config: &Replication) {
        self.leader.set_limit(config.leader_throttled_rate);
        self.follower.set_limit(config.follower_throttled_rate);
        self.moves.set_limit(config.alter_log_dirs_rate);
    }
}

/// A rate and its limit.
#[derive(Debug)]
pub struct ReplicationQuota {
    window: Window,
    /// Stands for `Millis(0)`. Any instant will do: a rate uses only differences.
    origin: Instant,
    state: Mutex<QuotaState>,
}

#[derive(Debug, Default)]
struct QuotaState {
    /// Bytes per second, if there is a limit.
    limit: Option<i64>,
    rate: Rate,
}

impl ReplicationQuota {
    #[expect(clippy::disallowed_methods, reason = "an `Instant` can only be made from the clock")]
    fn new(window: Window) -> Self {
        Self { window, origin: Instant::now(), state: Mutex::default() }
    }

    /// A quota without a limit, measured over `samples` windows.
    pub fn with_window(sample: Duration, samples: u32) -> Self {
        Self::new(Window { sample, samples })
    }

    fn instant(&self, now: Millis) -> Instant {
        self.origin + Duration::from_millis(now.since(Millis(0)).unsigned_abs())
    }

    /// Limits the rate to `bytes` per second. `i64::MAX` means no limit.
    pub fn set_limit(&self, bytes: i64) {
        self.state.lock().limit = (bytes != i64::MAX).then_some(bytes);
    }

    /// Whether there is a limit.
    pub fn is_limited(&self) -> bool {
        self.state.lock().limit.is_some()
    }

    /// Counts bytes, if there is a limit.
    pub fn record(&self, bytes: usize, now: Millis) {
        let mut state = self.state.lock();
        if state.limit.is_some() {
            state.rate.record(super::float(bytes), self.window, self.instant(now));
        }
    }

    /// Whether the rate is above its limit.
    pub fn is_exceeded(&self, now: Millis) -> bool {
        let mut state = self.state.lock();
        #[expect(clippy::cast_precision_loss, reason = "rates are below 2^52")]
        let Some(limit) = state.limit.map(|limit| limit as f64) else { return false };

        let (sum, elapsed) = state.rate.sum(self.window, self.instant(now));
        sum / elapsed.max(self.window.sample).max(Duration::from_millis(1)).as_secs_f64() > limit
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn quota(limit: i64) -> ReplicationQuota {
        let quota = ReplicationQuota::new(Window { sample: Duration::from_secs(1), samples: 11 });
        quota.set_limit(limit);
        quota
    }

    #[test]
    fn stays_exceeded_until_the_average_rate_drops_to_the_limit() {
        let quota = quota(100);
        let start = Millis(0);
        assert!(!quota.is_exceeded(start));

        quota.record(500, start);
        let after = |seconds: i64| quota.is_exceeded(start.plus(seconds * 1_000));
        assert_eq!([0, 1, 4, 5, 12].map(after), [true, true, true, false, false]);
    }

    #[test]
    fn a_zero_limit_is_exceeded_by_the_first_byte() {
        let quota = quota(0);
        let start = Millis(0);
        assert!(!quota.is_exceeded(start));

        quota.record(1, start);
        assert!(quota.is_exceeded(start.plus(10_000)));
    }

    #[test]
    fn without_a_limit_nothing_is_counted() {
        let quota = quota(i64::MAX);
        let start = Millis(0);
        quota.record(1 << 40, start);
        assert!(!quota.is_limited() && !quota.is_exceeded(start));

        quota.set_limit(1);
        assert!(quota.is_limited() && !quota.is_exceeded(start));
    }
}
