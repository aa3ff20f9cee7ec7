//! Chooses among eligible leaders: prefers brokers that clients are connected to over brokers that have just
//! recovered.
//!
//! When a leader fails, its clients reconnect with a backoff of up to `reconnect.backoff.max.ms` (10 s in
//! librdkafka), and they are not notified when it returns. Once it has been up for longer than that, all
//! clients have reconnected.
//!
//! After a controlled shutdown a broker can lead again immediately, because its clients moved to the new
//! leaders before it stopped. This is a preference, not a rule: see `docs/dev/decisions/0016`.

use std::collections::BTreeMap;

use ottla_quorum::Now;
use ottla_quorum::failed_leaders::RestartedLeaders;

/// The time within which all clients reconnect to a recovered broker: the maximum backoff plus connection
/// setup.
const RECONNECT_WINDOW_MS: i64 = 11_000;
/// Uptimes that differ by no more than this count as equal, for example after a whole cluster starts.
const UPTIME_TOLERANCE_MS: i64 = 1_000;

/// Translates the brokers' recovery times from the metadata log to this process's monotonic clock, so that a
/// step of the wall clock neither extends nor ends a reconnect window.
#[derive(Debug, Default)]
pub(crate) struct RecoveryTimes {
    /// The monotonic time of each recovery, by broker ID and timestamp in the log.
    observed: BTreeMap<(i32, i64), i64>,
}

impl RecoveryTimes {
    /// Fixes the times of new recoveries, and forgets the replaced ones.
    pub(crate) fn observe(&mut self, recovered: &RestartedLeaders, now: Now) {
        if !recovered.returns().eq(self.observed.keys().copied()) {
            self.observed = recovered.returns().map(|it| (it, self.monotonic_time(it, now))).collect();
        }
    }

    pub(crate) fn uptimes(&self, recovered: &RestartedLeaders, now: Now) -> BrokerUptimes {
        let uptime = |recovery| now.monotonic.saturating_sub(self.monotonic_time(recovery, now));
        BrokerUptimes { uptimes_ms: recovered.returns().map(|(id, at)| (id, uptime((id, at)))).collect() }
    }

    fn monotonic_time(&self, (id, logged_at): (i32, i64), now: Now) -> i64 {
        // The timestamp may come from another controller, whose clock is ahead.
        let age_ms = now.wall.saturating_sub(logged_at).max(0);
        self.observed.get(&(id, logged_at)).copied().unwrap_or(now.monotonic.saturating_sub(age_ms))
    }
}

/// A snapshot of how long each broker has been up since it last recovered from a failure.
#[derive(Clone, Debug, Default)]
pub(crate) struct BrokerUptimes {
    uptimes_ms: BTreeMap<i32, i64>,
}

impl BrokerUptimes {
    /// The uptimes at `now`, on a clock that has never stepped.
    #[cfg(test)]
    pub(crate) fn new(recovered: &RestartedLeaders, now: i64) -> Self {
        RecoveryTimes::default().uptimes(recovered, Now::at(now))
    }

    /// The first of `brokers` whose uptime is within the tolerance of the longest one.
    pub(crate) fn longest_running(&self, brokers: impl Iterator<Item = i32> + Clone) -> Option<i32> {
        let longest = brokers.clone().map(|id| self.uptime_ms(id)).max()?;
        brokers.into_iter().find(|id| self.uptime_ms(*id) + UPTIME_TOLERANCE_MS >= longest)
    }

    /// How long to wait before moving leadership from `leader` to `id`, so that clients can reconnect to
    /// `id`.
    pub(crate) fn transfer_delay_ms(&self, id: i32, leader: i32) -> i64 {
        let uptime = self.uptime_ms(id);
        if uptime + UPTIME_TOLERANCE_MS >= self.uptime_ms(leader) { 0 } else { RECONNECT_WINDOW_MS - uptime }
    }

    /// The time left until all clients should have reconnected to the broker.
    pub(crate) fn reconnect_remaining_ms(&self, id: i32) -> i64 {
        RECONNECT_WINDOW_MS - self.uptime_ms(id)
    }

    /// The broker's uptime, capped at `RECONNECT_WINDOW_MS`.
    fn uptime_ms(&self, id: i32) -> i64 {
        self.uptimes_ms.get(&id).map_or(RECONNECT_WINDOW_MS, |uptime| (*uptime).clamp(0, RECONNECT_WINDOW_MS))
    }
}
