//! Lets the leader decide whether a gap in a follower's log is a loss (`docs/dev/decisions/0042`).
//!
//! The follower fetches from the gap's start instead of its log end, so it cannot join the ISR on the
//! strength of the records behind the gap. It deletes nothing until a leader has answered. Before its first
//! fetch it truncates to the leader's log end, so the leader has offsets behind each remaining gap.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::{Log, Offset, TimestampMs};
use ottla_wire::batch::BatchHeader;
use tracing::warn;

use super::Partition;
use super::following::FollowError;

/// The number of gaps that a warning lists.
const MAX_LISTED_GAPS: usize = 10;

impl Partition {
    /// Whether recovery kept a gap that no leader has confirmed yet.
    pub fn has_unverified_gap(&self) -> bool {
        self.inspect(|log| log.verified_end() < log.end_offset()).unwrap_or(false)
    }

    /// Makes the gaps of a newly elected leader final, because its log is the reference.
    pub(super) fn accept_gaps_as_leader(&self, log: &mut Log) {
        let gaps: Vec<String> = log
            .unverified_gaps()
            .take(MAX_LISTED_GAPS)
            .map(|gap| format!("{}-{}", gap.start, gap.end.plus(-1)))
            .collect();
        if !gaps.is_empty() {
            warn!(
                partition = %self.name(), count = log.unverified_gaps().count(), offsets = %gaps.join(","),
                "this replica was elected with offset gaps that no other replica has confirmed. They are \
                 harmless if the topic was ever compacted. Otherwise a power loss took these records, and \
                 another replica may still have them (see docs/operations/disks.md#restore-a-replica)"
            );
        }

        log.accept_gaps_below(log.end_offset());
    }

    /// Applies the leader's response to a fetch from the start of `gap`.
    ///
    /// # Errors
    /// [`FollowError::Moved`] once the gap is accepted or truncated, because the fetch position then changes.
    pub(super) fn verify_gap(
        &self,
        leader_epoch: i32,
        gap: Range<Offset>,
        records: &Bytes,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        // An empty response proves nothing: the leader may be throttled, or have had no room for records.
        let Ok(first) = BatchHeader::parse(records) else { return Ok(()) };
        if first.base_offset >= gap.end.0 {
            self.with_log(|log| log.accept_gaps_below(gap.end));
        } else {
            self.truncate_at_unverified_gap(leader_epoch, gap.start, now)?;
        }

        Err(FollowError::Moved { asked: gap.start, end: self.log_end_offset() })
    }

    /// Truncates the log at `fetch_offset` if an unverified gap starts there, so that the rest is refetched.
    ///
    /// # Errors
    /// The leader epoch has changed, or the storage failed.
    pub fn truncate_at_unverified_gap(
        &self,
        leader_epoch: i32,
        fetch_offset: Offset,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        if !self.has_unverified_gap() {
            return Ok(());
        }

        let truncated = self.truncate_with(leader_epoch, |log| {
            // Another fetcher may have settled the gap since the fetch.
            let Some(gap) = log.unverified_gap().filter(|gap| gap.start == fetch_offset) else { return Ok(()) };
            warn!(
                partition = %self.name(), from = %gap.start, to = %gap.end,
                "this follower lacks offsets between two segments, and the leader does not have the same gap; \
                 truncating the log to fetch them again. This is expected after a power loss"
            );
            log.truncate_to(gap.start, now)?;
            self.lower_high_watermark_to_refetch(log);
            Ok(())
        });
        truncated.map(drop)
    }
}
