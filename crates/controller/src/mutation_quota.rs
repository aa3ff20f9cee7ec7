//! The controller's view of a client's quota for creating and deleting partitions (KIP-599).

use std::time::Instant;

/// The client has used up its quota.
#[derive(Debug, Clone, Copy, PartialEq, Eq, thiserror::Error)]
#[error("The throttling quota has been exceeded.")]
pub struct QuotaExceeded;

/// The quota that a request is charged against.
pub trait MutationLimit: Send + 'static {
    /// Charges the quota for `mutations` created or deleted partitions.
    ///
    /// # Errors
    /// The quota is used up. Nothing was charged.
    fn record_mutations(&self, mutations: usize, now: Instant) -> Result<(), QuotaExceeded>;
}

/// No quota, for requests that a broker sends on its own behalf.
pub(crate) struct Unlimited;

impl MutationLimit for Unlimited {
    fn record_mutations(&self, _: usize, _: Instant) -> Result<(), QuotaExceeded> {
        Ok(())
    }
}
