//! Switches that disable one safety invariant at a time, to prove that the simulations detect the violation.
//!
//! Without the `testing` feature, [`is_enforced`] is the constant `true`. With the feature, it reads a
//! thread-local that only `with_disabled` sets, and no binary calls that function.

/// A safety invariant that a simulation can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Invariant {
    /// During a move between log directories, the future log is truncated along with the current log.
    TruncateFutureLog,
    /// A future log replaces the current log only when it has caught up.
    CatchUp,
    /// The controller learns a replica's new directory before the logs are swapped.
    NotifyController,
    /// Like the controller, a leader includes adding replicas when it computes the effective min ISR.
    CountAdding,
    /// The high watermark acknowledges an append only if this broker has been the leader ever since its
    /// epoch.
    CheckLeaderEpoch,
    /// A coordinator responds only after its records are replicated.
    AwaitReplication,
    /// A coordinator rolls back its state when an append fails.
    RollBackFailedAppend,
    /// A new coordinator sends the markers of the transactions that its predecessor prepared.
    ResumeMarkers,
    /// A failed marker write is retried.
    RetryMarkers,
    /// A marker for the offsets topic is written by the group coordinator.
    MarkThroughGroups,
    /// A marker of transaction version 1 cannot arrive after its own retry.
    FenceLateMarkers,
    /// A leader that has missed a leader epoch assumes that another broker led in it.
    DetectSkippedEpochs,
    /// A transaction that times out is aborted.
    AbortOverdue,
    /// A deleted partition needs no marker.
    SkipDeleted,
    /// A partition is assigned to a member only after its previous owner has released it.
    AwaitRelease,
    /// A member owns a partition until it acknowledges the revocation.
    AwaitRevocation,
    /// A member with a stale epoch can commit only for partitions that it has owned throughout.
    CommitOwn,
    /// A streams group member receives a task only when no other member's assignment conflicts with it.
    AwaitTask,
    /// A share group member can acknowledge only the records that it has acquired.
    AcknowledgeOwn,
    /// A record that has reached the delivery limit is not released again.
    LimitDeliveries,
    /// A share coordinator rejects state from a former leader.
    FenceShareLeader,
    /// An append wakes the long poll of each fetch session that has the partition.
    WakeFetchSessions,
    /// A fetch session reads a partition again after any change of its offsets.
    MarkFetchSessions,
    /// Local retention deletes only uploaded segments.
    AwaitUpload,
    /// Remote segments of an unknown topic are deleted only after a fresh read of the metadata.
    ConfirmTopicDeletion,
    /// Transaction coordinators act on no further record while a backup samples the partitions.
    HoldCoordinators,
    /// A backup samples the committed offsets before the partitions that they refer to.
    SampleOffsetsFirst,
    /// A backup samples a leader only once its high watermark has reached the start of its epoch.
    SampleSettled,
    /// A backup appends only records that the cleaner has not touched.
    BackUpUncleaned,
    /// A backup compares its records with a new leader's by their epochs.
    CompareBackupEpochs,
}

#[cfg(feature = "testing")]
thread_local! {
    static BROKEN: std::cell::Cell<Option<Invariant>> = const { std::cell::Cell::new(None) };
}

/// Whether the invariant is enforced on this thread. It always is, except inside `with_disabled`.
#[inline]
pub fn is_enforced(invariant: Invariant) -> bool {
    #[cfg(feature = "testing")]
    {
        BROKEN.get() != Some(invariant)
    }
    #[cfg(not(feature = "testing"))]
    {
        let _ = invariant;
        true
    }
}

/// Runs `f` with the invariant disabled on this thread.
#[cfg(feature = "testing")]
pub fn with_disabled<T>(invariant: Invariant, f: impl FnOnce() -> T) -> T {
    struct Restore;
    impl Drop for Restore {
        fn drop(&mut self) {
            BROKEN.set(None);
        }
    }

    BROKEN.set(Some(invariant));
    let _restore = Restore;
    f()
}
