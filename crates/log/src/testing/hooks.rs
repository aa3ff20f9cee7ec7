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
}

#[cfg(any(test, feature = "testing"))]
thread_local! {
    static DISABLED_INVARIANT: std::cell::Cell<Option<LogInvariant>> = const { std::cell::Cell::new(None) };
}

/// Whether the invariant is enforced. Always `true` outside of tests.
#[cfg_attr(not(any(test, feature = "testing")), expect(unused_variables, reason = "only read in tests"))]
pub(crate) fn is_enforced(invariant: LogInvariant) -> bool {
    #[cfg(any(test, feature = "testing"))]
    {
        DISABLED_INVARIANT.get() != Some(invariant)
    }
    #[cfg(not(any(test, feature = "testing")))]
    {
        true
    }
}

/// Runs `f` with the invariant disabled on this thread.
#[cfg(any(test, feature = "testing"))]
pub fn with_invariant_disabled<T>(invariant: LogInvariant, f: impl FnOnce() -> T) -> T {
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
