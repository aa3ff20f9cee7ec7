//! Tracks the leadership handover after a disk stall (decision 34). The broker's heartbeats carry a versioned
//! stall report, which lists its stalled log directories. The controller then moves the leadership of their
//! partitions to other replicas.
//!
//! The heartbeat response does not list the leader changes. But once the controller has responded to a
//! heartbeat that no longer lists the directory, all these changes are in its metadata log. This is also true
//! of a controller that ignores stall reports.

/// Whether a directory's partitions may have new leaders that this broker does not know.
#[derive(Debug, Clone, Copy, Default, PartialEq, Eq)]
pub enum Handover {
    /// This broker has applied all leader changes that its stall reports caused.
    #[default]
    Settled,
    /// Heartbeats report the directory as stalled.
    Requested,
    /// The disk has recovered.
    Withdrawn {
        /// The first version of the stall report without the directory.
        report_version: u64,
        /// All resulting leader changes are at or below this metadata offset.
        offset: Option<i64>,
    },
}

/// The last offset in the controller's metadata log, read at or after a heartbeat response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct MetadataBarrier {
    /// The version of the stall report in that heartbeat.
    pub report_version: u64,
    /// The offset, which may not be committed yet.
    pub offset: i64,
}

/// The broker's progress in reporting stalls and applying metadata.
#[derive(Debug, Clone, Copy)]
pub struct HandoverProgress {
    /// The version of the stall report that heartbeats carry from now on.
    pub report_version: u64,
    /// The latest barrier.
    pub barrier: Option<MetadataBarrier>,
    /// The offset of the metadata that the partitions have applied.
    pub applied_offset: i64,
}

impl Handover {
    /// The next state. `is_reported` says whether the current stall report lists the directory.
    #[must_use]
    pub fn next(self, is_reported: bool, progress: HandoverProgress) -> Self {
        let (report_version, offset) = match self {
            _ if is_reported => return Self::Requested,
            Self::Settled => return Self::Settled,
            Self::Requested => (progress.report_version, None),
            Self::Withdrawn { report_version, offset } => (report_version, offset),
        };

        // Use the lowest barrier offset: a slow broker may never reach the latest one, and a controller
        // failover can truncate the metadata log.
        let latest = progress
            .barrier
            .filter(|barrier| barrier.report_version >= report_version)
            .map(|barrier| barrier.offset);
        match offset.into_iter().chain(latest).min() {
            Some(offset) if offset <= progress.applied_offset => Self::Settled,
            offset => Self::Withdrawn { report_version, offset },
        }
    }
}

#[cfg(test)]
mod tests {
    use super::Handover::{Requested, Settled};
    use super::*;

    fn progress(
        report_version: u64,
        (acked_version, offset): (u64, i64),
        applied_offset: i64,
    ) -> HandoverProgress {
        HandoverProgress {
            report_version,
            barrier: Some(MetadataBarrier { report_version: acked_version, offset }),
            applied_offset,
        }
    }

    #[test]
    fn settles_once_the_recovery_is_acknowledged_and_the_metadata_is_applied() {
        assert_eq!(Settled.next(true, progress(1, (1, 10), 10)), Requested);

        let unacked = Requested.next(false, progress(2, (1, 10), 10));
        assert_ne!(unacked, Settled);
        let behind = unacked.next(false, progress(2, (2, 20), 19));
        assert_ne!(behind, Settled);
        assert_eq!(behind.next(false, progress(2, (2, 20), 20)), Settled);
    }

    #[test]
    fn a_second_stall_needs_a_new_barrier() {
        let behind = Requested.next(false, progress(2, (2, 20), 10));
        let stalled = behind.next(true, progress(3, (2, 20), 20));
        assert_ne!(stalled.next(false, progress(4, (2, 20), 30)), Settled);
    }

    #[test]
    fn uses_the_lowest_barrier_offset() {
        let behind = Requested.next(false, progress(2, (2, 20), 10));
        assert_eq!(behind.next(false, progress(2, (2, 30), 20)), Settled);
        assert_eq!(behind.next(false, progress(2, (2, 15), 15)), Settled);
    }

    #[test]
    fn reports_of_other_directories_do_not_matter() {
        assert_eq!(Settled.next(false, progress(3, (2, 20), 10)), Settled);

        let unacked = Requested.next(false, progress(2, (1, 10), 10));
        assert_eq!(unacked.next(false, progress(3, (2, 20), 20)), Settled);
    }
}
