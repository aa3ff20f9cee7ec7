//! Bugs that the simulation switches on, to prove that its invariants detect them.

/// A bug that exists only while a test injects it.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Bug {
    /// A topic without a `KafkaTopic` is deleted, even if it was managed under a different `KafkaCluster`
    /// UID.
    RestoreDeletesTopic,
    /// A restarted operator loads its client certificate only after the check that needs it.
    CertificateLoadedLate,
    /// Nothing is reconciled or renewed while the spec is rejected.
    InvalidSpecStopsRenewal,
    /// The `KafkaCluster` owns its CA Secrets, even if its PVCs are retained.
    CaDeletedWithCluster,
    /// A user that is deleted while its cluster is gone is never revoked.
    DeletedUserForgotten,
    /// The default replication factors are not updated when the cluster is scaled.
    DefaultsIgnoreScaling,
    /// The object store's location changes although topics are tiered.
    StoreChangeUnchecked,
    /// Any number of starting nodes counts as a rolling restart.
    ReadyWithoutBrokers,
    /// A node restarts without the availability checks and without the active controller's approval.
    UncheckedRestart,
    /// The oldest resource owns a topic or a prefix, whatever owner is recorded.
    OwnerChosenByAge,
    /// After a restore, a tenant's users are revoked only if the exported list of managed users contains
    /// them.
    RestoredUserForgotten,
    /// Any `KafkaTopic` for a topic unblocks that topic's deletion, even one that is never applied.
    AnyKafkaTopicUnblocksDeletion,
    /// A node whose new pod is refused in a rolling restart counts as starting.
    RefusedPodCountsAsStarting,
    /// A node keeps a volume that has left the spec until it is drained, although no pod has formatted it.
    UnusedVolumeHoldsData,
    /// A Service points to its listener's port in the spec, whatever the pods have on that port.
    ServiceTargetsPortNumber,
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
