//! The operator's only source of wall clock time, so that a simulation can replace it. For durations use
//! `tokio::time::Instant`, which a simulation controls too.

use jiff::{SignedDuration, Timestamp};

/// Clocks that differ by more than this cannot both be right.
const TOLERATED_SKEW: SignedDuration = SignedDuration::from_secs(60);

/// The current time.
#[expect(clippy::disallowed_methods, reason = "the one place that reads the system's clock")]
pub fn now() -> Timestamp {
    #[cfg(test)]
    if let Some(simulation) = ottla_client::environment::simulated::current() {
        return Timestamp::UNIX_EPOCH + simulation.now();
    }
    Timestamp::now()
}

/// Whether a time from another machine is so far ahead that one of the two clocks is wrong.
pub fn is_in_future(time: Timestamp, now: Timestamp) -> bool {
    time.duration_since(now) > TOLERATED_SKEW
}
