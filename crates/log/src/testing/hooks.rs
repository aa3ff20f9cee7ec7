//! Fault injection: disables an invariant, to prove that crash tests and simulations detect the violation.

/// An invariant that tests can disable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum LogInvariant {
    /// Recovery truncates corrupt data.
    TruncateCorrupt,
    /// Truncation also lowers the cleaner offset.
    ResetCleanerOffset,
    /// Producer snapshots include open transactions.
    SnapshotTransactions,
    /// Recovery rebuilds a segment's index of aborted transactions.
    ReplayAborted,
    /// Recovery keeps the records behind a gap between segments, unless it can prove that the gap is a loss.
    KeepUnexplainedGaps,
    /// A follower compares a gap that recovery has kept with its leader's log, before it fetches on.
    VerifyGaps,
    /// A new segment starts at the log end offset. Disabled, the log leaves gaps as releases up to 0.2.0 do.
    RollAtLogEnd,
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    /// One bit for each disabled invariant.
    static DISABLED_INVARIANTS: std::cell::Cell<u32> = const { std::cell::Cell::new(0) };
}

/// Whether the invariant is enforced. Always `true` outside of tests.
#[cfg_attr(not(any(test, feature = "testing")), expect(unused_variables, reason = "only read in tests"))]
pub(crate) fn is_enforced(invariant: LogInvariant) -> bool {
    #[cfg(any(test, feature = "testing"))]
    {
        DISABLED_INVARIANTS.get() & (1 << invariant as u32) == 0
    }
    #[cfg(not(any(test, feature = "testing")))]
    {
        true
    }
}

/// Runs `f` with the invariant disabled on this thread. Calls can be nested.
#[cfg(any(test, feature = "testing"))]
pub fn with_invariant_disabled<T>(invariant: LogInvariant, f: impl FnOnce() -> T) -> T {
    struct Restore(u32);
    impl Drop for Restore {
        fn drop(&mut self) {
            DISABLED_INVARIANTS.set(self.0);
        }
    }

    let _restore = Restore(DISABLED_INVARIANTS.replace(DISABLED_INVARIANTS.get() | (1 << invariant as u32)));
    f()
}
