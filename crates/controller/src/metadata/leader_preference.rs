//! Chooses among eligible leaders: prefers brokers that clients are connected to over brokers that have just
//! recovered.
//!
//! When a leader fails, its clients reconnect with a backoff of up to `reconnect.backoff.max.ms` (10 s in
//! librdkafka), and they are not notified when it returns. Once it has been up for longer than that, all
//! clients have reconnected.
//!
//! After a controlled shutdown a broker can lead again immediately, because its clients moved to the new
//! leaders before it stopped. This is a preference, not a rule: see `docs/decisions/0016`.

use ottla_quorum::returned::ReturnedBrokers;

/// After so many ms all clients have found a broker again: the longest pause, and the time to connect.
const FOUND_MS: i64 = 11_000;
/// Brokers that came back within so many ms of each other are equal, for example when a whole cluster starts.
const ALIKE_MS: i64 = 1_000;

/// How long the brokers have served, at one moment.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServingTimes {
    returned: ReturnedBrokers,
    /// The present time, in ms since 1970 as in the log.
    now: i64,
}

impl ServingTimes {
    /// `returned` says when brokers have come back, by the times in the log.
    pub(crate) fn new(returned: &ReturnedBrokers, now: i64) -> Self {
        Self { returned: returned.clone(), now }
    }

    /// The first of these brokers that clients have found as well as any other of them.
    pub(crate) fn first_found(&self, brokers: impl Iterator<Item = i32> + Clone) -> Option<i32> {
        let longest = brokers.clone().map(|id| self.served(id)).max()?;
        brokers.into_iter().find(|id| self.served(*id) + ALIKE_MS >= longest)
    }

    /// How many ms clients of `leader` may still look for `id`. Leadership should not move to `id` before.
    pub(crate) fn still_sought(&self, id: i32, leader: i32) -> i64 {
        let served = self.served(id);
        if served + ALIKE_MS >= self.served(leader) { 0 } else { FOUND_MS - served }
    }

    /// How many ms clients may still look for the broker.
    pub(crate) fn until_found(&self, id: i32) -> i64 {
        FOUND_MS - self.served(id)
    }

    /// How long the broker has served, in ms. Longer times than [`FOUND_MS`] make no difference.
    fn served(&self, id: i32) -> i64 {
        let since = self.returned.since(id);
        since.map_or(FOUND_MS, |since| self.now.saturating_sub(since).clamp(0, FOUND_MS))
    }
}
