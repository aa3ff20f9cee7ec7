//! The transaction coordinator's settings.

use std::time::Duration;

use ottla_config::Config;

use crate::runtime::CoordinatorSettings;

/// How long a response waits for replication. After that, the client retries.
const COMMIT_TIMEOUT_MS: i64 = 5_000;

/// The settings that the coordinator needs, in milliseconds.
#[derive(Debug, Clone, Copy)]
pub struct TransactionsConfig {
    /// The interval between checks for timed-out transactions.
    pub timeouts_interval_ms: i64,
    /// `transaction.remove.expired.transaction.cleanup.interval.ms`.
    pub expiry_interval_ms: i64,
    /// `transactional.id.expiration.ms`.
    pub id_expiration_ms: i64,
    /// The runtime settings, including `transaction.state.log.load.buffer.size`.
    pub runtime: CoordinatorSettings,
}

impl TransactionsConfig {
    /// Reads the settings from the broker config.
    pub fn of(config: &Config) -> Self {
        let millis = |duration: Duration| i64::try_from(duration.as_millis()).unwrap_or(i64::MAX).max(1);
        let config = &config.transaction_coordinator;
        Self {
            // Check twice per configured interval, so that the abort markers are also written within it.
            timeouts_interval_ms: millis(config.abort_interval / 2),
            expiry_interval_ms: millis(config.expiry_interval),
            id_expiration_ms: millis(config.id_expiration),
            runtime: CoordinatorSettings {
                commit_timeout_ms: COMMIT_TIMEOUT_MS,
                compression: ottla_wire::batch::Compression::None,
                load_buffer_bytes: usize::try_from(config.load_buffer_bytes).unwrap_or(0).max(1),
            },
        }
    }
}
