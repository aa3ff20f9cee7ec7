//! Bugs that the simulation switches on, to prove that its invariants detect them.

/// A bug that exists only while a test injects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A topic without a resource is deleted, even if another `KafkaCluster` UID recorded it.
    RestoreDeletesTopic,
    /// A restarted operator loads its client certificate only after the check that needs it.
    CertificateLoadedLate,
    /// Nothing is reconciled or renewed while the spec is rejected.
    InvalidSpecStopsRenewal,
    /// The `KafkaCluster` owns its CA Secrets, even if its PVCs are retained.
    CaDeletedWithCluster,
    /// A user that is deleted while its cluster is gone is never revoked.
    DeletedUserForgotten,
    /// Replication defaults stay those of the cluster's first size.
    DefaultsIgnoreScaling,
    /// The object store's location changes although topics are tiered.
    StoreChangeUnchecked,
    /// Any number of starting nodes counts as a rolling restart.
    ReadyWithoutBrokers,
    /// A node restarts without regard to the other nodes, and without a permit.
    UncheckedRestart,
    /// The oldest resource owns a topic or a prefix, whatever owner is recorded.
    OwnerChosenByAge,
    /// After a restore, only the exported record decides which users of a tenant are revoked.
    RestoredUserForgotten,
    /// A `KafkaTopic` lifts the hold on its topic's deletion, even if it never takes effect.
    AnyClaimLiftsHold,
}

#[cfg(test)]
thread_local! {
    static INJECTED: std::cell::Cell<Option<Bug>> = const { std::cell::Cell::new(None) };
}

impl Bug {
    /// Always false outside of tests.
    pub(crate) fn is_injected(self) -> bool {
        #[cfg(test)]
        {
            INJECTED.get() == Some(self)
        }
        #[cfg(not(test))]
        {
            let _ = self;
            false
        }
    }
}

/// Sets the bug of the current thread.
#[cfg(test)]
pub(crate) fn inject(bug: Option<Bug>) {
    INJECTED.set(bug);
}
