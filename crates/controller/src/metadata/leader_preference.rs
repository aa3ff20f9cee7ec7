//! Chooses among eligible leaders: prefers brokers that clients are connected to over brokers that have just
//! recovered.
//!
//! When a leader fails, its clients reconnect with a backoff of up to `reconnect.backoff.max.ms` (10 s in
//! librdkafka), and they are not notified when it returns. Once it has been up for longer than that, all
//! clients have reconnected.
//!
//! After a controlled shutdown a broker can lead again immediately, because its clients moved to the new
//! leaders before it stopped. This is a preference, not a rule: see `docs/decisions/0016`.

use ottla_quorum::failed_leaders::ReturnedBrokers;

/// The time within which all clients reconnect to a recovered broker: the maximum backoff plus connection
/// setup.
const FOUND_MS: i64 = 11_000;
/// Uptimes that differ by no more than this count as equal, for example after a whole cluster starts.
const ALIKE_MS: i64 = 1_000;

/// A snapshot of how long each broker has been up since it last recovered from a failure.
#[derive(Clone, Debug, Default)]
pub(crate) struct ServingTimes {
    returned: ReturnedBrokers,
    /// The current time in ms since the Unix epoch, comparable with the metadata log's timestamps.
    now: i64,
}

impl ServingTimes {
    /// `recovered` has the brokers' recovery times, taken from the metadata log.
    pub(crate) fn new(recovered: &ReturnedBrokers, now: i64) -> Self {
        Self { returned: recovered.clone(), now }
    }

    /// The first of `brokers` whose uptime is within the tolerance of the longest one.
    pub(crate) fn first_found(&self, brokers: impl Iterator<Item = i32> + Clone) -> Option<i32> {
        let longest = brokers.clone().map(|id| self.served(id)).max()?;
        brokers.into_iter().find(|id| self.served(*id) + ALIKE_MS >= longest)
    }

    /// How long to wait before moving leadership from `leader` to `id`, so that clients can reconnect to
    /// `id`.
    pub(crate) fn still_sought(&self, id: i32, leader: i32) -> i64 {
        let uptime = self.served(id);
        if uptime + ALIKE_MS >= self.served(leader) { 0 } else { FOUND_MS - uptime }
    }

    /// The time left until all clients should have reconnected to the broker.
    pub(crate) fn until_found(&self, id: i32) -> i64 {
        FOUND_MS - self.served(id)
    }

    /// The broker's uptime, capped at `RECONNECT_WINDOW_MS`.
    fn served(&self, id: i32) -> i64 {
        let since = self.returned.since(id);
        since.map_or(FOUND_MS, |since| self.now.saturating_sub(since).clamp(0, FOUND_MS))
    }
}
