//! The operator's only source of wall clock time, so that a simulation can replace it. For durations use
//! `tokio::time::Instant`, which a simulation controls too.

use jiff::Timestamp;

/// The current time.
#[expect(clippy::disallowed_methods, reason = "the one place that reads the system's clock")]
pub fn now() -> Timestamp {
    #[cfg(test)]
    if let Some(simulation) = ottla_client::environment::simulated::current() {
        return Timestamp::UNIX_EPOCH + simulation.now();
    }
    Timestamp::now()
}
