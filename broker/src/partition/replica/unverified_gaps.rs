//! Lets the leader decide whether a gap in a follower's log is a loss (`docs/dev/decisions/0042`).
//!
//! The follower fetches from the gap's start instead of its log end, so it cannot join the ISR on the
//! strength of the records behind the gap. It deletes nothing until a leader has answered.

use std::ops::Range;

use bytes::Bytes;
use ottla_log::{Offset, TimestampMs};
use ottla_wire::batch::BatchHeader;
use tracing::warn;

use super::Partition;
use super::following::{FollowError, LeaderBounds};

impl Partition {
    /// Whether recovery kept a gap that no leader has confirmed yet.
    pub fn has_unverified_gap(&self) -> bool {
        self.inspect(|log| log.verified_end() < log.end_offset()).unwrap_or(false)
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
        leader: LeaderBounds,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        match BatchHeader::parse(records) {
            Ok(first) if first.base_offset >= gap.end.0 => {
                self.with_log(|log| log.accept_gaps_below(gap.end));
            }
            // The leader has records from here on, but is throttled or had no room for them.
            Err(_) if leader.high_watermark > gap.start => return Ok(()),
            _ => self.truncate_at_unverified_gap(leader_epoch, gap.start, now)?,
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

            // The leader has these records, so the lower high watermark is no loss to warn about.
            self.bounds.truncate(log.local_start_offset(), log.end_offset());
            self.context.due_work.mark_high_watermarks_dirty();
            Ok(())
        });
        truncated.map(drop)
    }
}
