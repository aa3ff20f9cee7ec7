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
    AwaitFutureLogCatchUp,
    /// The controller learns a replica's new directory before the logs are swapped.
    NotifyController,
    /// Like the controller, a leader includes adding replicas when it computes the effective min ISR.
    CountAddingReplicas,
    /// An append is acknowledged only if this broker has been the leader without interruption since the
    /// append.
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
    WriteMarkersViaGroupCoordinator,
    /// A marker of transaction version 1 cannot arrive after its own retry.
    FenceLateMarkers,
    /// A leader that has missed a leader epoch assumes that another broker led in it.
    DetectSkippedEpochs,
    /// A transaction that times out is aborted.
    AbortTimedOutTxns,
    /// A deleted partition needs no marker.
    SkipDeletedPartitions,
    /// A partition is assigned to a member only after its previous owner has released it.
    AwaitRelease,
    /// A member owns a partition until it acknowledges the revocation.
    AwaitRevocation,
    /// A member with a stale epoch can commit only for partitions that it has owned throughout.
    CommitOwnedPartitionsOnly,
    /// A streams group member receives a task only when no other member's assignment conflicts with it.
    AwaitTask,
    /// A share group member can acknowledge only the records that it has acquired.
    AcknowledgeAcquiredOnly,
    /// A record that has reached the delivery limit is not released again.
    LimitDeliveries,
    /// A share coordinator rejects state from a former leader.
    FenceShareLeader,
    /// An append wakes the long poll of each fetch session that has the partition.
    WakeFetchSessions,
    /// A fetch session reads a partition again after any change of its offsets.
    MarkFetchSessionsDirty,
    /// Local retention deletes only uploaded segments.
    AwaitUpload,
    /// Remote segments of an unknown topic are deleted only after a fresh read of the metadata.
    ConfirmTopicDeletion,
    /// Transaction coordinators pause while a backup captures the partitions' end offsets.
    PauseTxnCoordinators,
    /// A backup captures the committed offsets before the end offsets of the partitions that they refer to.
    CaptureCommittedOffsetsFirst,
    /// A backup captures a partition's end offset only once the high watermark has reached the start of the
    /// leader's epoch.
    AwaitHighWatermarkInEpoch,
    /// A backup appends only records that the log cleaner has not compacted.
    BackUpUncompactedOnly,
    /// After a leader change, a backup compares leader epochs to detect that its records diverge from the
    /// log.
    CompareBackupEpochs,
    /// An import that meets compacted records also copies the later records that have superseded them.
    ImportSupersedingRecords,
    /// An import copies a log again if the cleaner may have removed a tombstone or a marker that it lacks.
    ImportTombstones,
}

#[cfg(feature = "testing")]
thread_local! {
    static DISABLED_INVARIANT: std::cell::Cell<Option<Invariant>> = const { std::cell::Cell::new(None) };
}

/// Whether the invariant is enforced on this thread. It always is, except inside `with_disabled`.
#[inline]
pub fn is_enforced(invariant: Invariant) -> bool {
    #[cfg(feature = "testing")]
    {
        DISABLED_INVARIANT.get() != Some(invariant)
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
            DISABLED_INVARIANT.set(None);
        }
    }

    DISABLED_INVARIANT.set(Some(invariant));
    let _restore = Restore;
    f()
}
