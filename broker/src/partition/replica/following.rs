//! The follower side of a partition: appending the leader's batches and truncating after divergence.
//!
//! A follower fetches from its log end offset or, with durable acknowledgments, from its flushed offset. It
//! sends the leader epoch of its last record. If the leader reports a diverging epoch, the follower truncates
//! toward their common prefix (KIP-101, KIP-279), repeatedly if necessary. A truncation is checkpointed
//! before the next append.

use std::sync::Arc;

use bytes::Bytes;
use ottla_log::{AppendError, LeaderEpoch, Log, LogError, LogView, Offset, RemotePrefix, TimestampMs};
use ottla_wire::batch::BatchHeader;
use tracing::{info, warn};

use super::{Leadership, Partition};
use crate::partition::{AppendMode, PartitionError, has_tiering_state, is_internal};
use crate::storage::Writer;

/// The position from which a follower fetches.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerPosition {
    /// The next offset that it needs.
    pub offset: Offset,
    /// The leader epoch of the preceding record, or -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// The follower's log start offset.
    pub log_start: Offset,
    /// Whether the log goes on behind a gap that no leader has confirmed.
    pub has_unverified_gap: bool,
}

/// The leader's offsets in a fetch response.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderBounds {
    /// Its high watermark.
    pub high_watermark: Offset,
    /// Its log start offset.
    pub log_start: Offset,
}

/// An error from applying a leader's response on a follower.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// This broker is now the leader, the leader epoch has changed, or the partition is closed.
    #[error("this broker is no longer a follower of the partition in leader epoch {0}")]
    NotFollower(i32),
    /// The log no longer ends at the fetch offset.
    #[error("fetched from offset {asked}, but the local log now ends at {end}")]
    Moved {
        /// The offset in the fetch request.
        asked: Offset,
        /// The current log end offset.
        end: Offset,
    },
    /// The leader's first batch starts before this log's end, because the leader's log start offset is inside
    /// that batch. The leader can no longer verify that the two logs match below it.
    #[error("the batch fetched from the leader starts at offset {0}, so it overlaps this follower's log")]
    OverlappingBatch(Offset),
    /// An earlier truncation has not been checkpointed.
    #[error("an earlier log truncation has not been written to the checkpoint files yet")]
    TruncationNotCheckpointed,
    /// A nonblocking append found the log locked, or would have to roll it, truncate it or write checkpoints.
    #[error("the append would have to wait for the disk")]
    WouldBlock,
    /// Only the reserved disk space is left.
    #[error("disk is full")]
    NoSpace,
    /// The batches are corrupt or do not continue the log.
    #[error(transparent)]
    Append(AppendError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl Partition {
    /// The position to fetch from. With durable acknowledgments, this first flushes the log and so blocks on
    /// the disk.
    ///
    /// # Errors
    /// The directory failed, or the partition is closed.
    pub fn follower_position(&self, now: TimestampMs) -> Result<FollowerPosition, PartitionError> {
        if self.has_to_flush() {
            self.flush(now)?;
        }

        let log = self.log.view()?;
        let is_durable = self.leadership_state.leadership().durable_acks;
        let end = log.verified_end();
        Ok(position(&log, if is_durable { log.recovery_point().min(end) } else { end }))
    }

    /// Appends the records fetched from offset `from`, and applies the leader's high watermark and log start
    /// offset.
    ///
    /// # Errors
    /// Nothing was written, except for whole batches before an invalid one. After [`FollowError::Moved`], the
    /// caller fetches from the new log end offset.
    pub fn append_as_follower(
        self: &Arc<Self>,
        leader_epoch: i32,
        from: Offset,
        records: Bytes,
        leader: LeaderBounds,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        self.append_fetched(leader_epoch, from, records, leader, AppendMode::MayBlock, now)
    }

    /// Like [`Self::append_as_follower`], but `mode` selects whether the append may block.
    ///
    /// # Errors
    /// Also [`FollowError::WouldBlock`] for a nonblocking append, which then has changed nothing.
    pub fn append_fetched(
        self: &Arc<Self>,
        leader_epoch: i32,
        from: Offset,
        records: Bytes,
        leader: LeaderBounds,
        mode: AppendMode,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        let is_nonblocking = matches!(mode, AppendMode::NonBlocking);
        let mut guard = if is_nonblocking {
            self.lock_briefly().ok_or(FollowError::WouldBlock)?
        } else {
            self.log.write()
        };
        let leadership = self.leadership();
        let log = self.follower_log(&mut guard, &leadership, leader_epoch)?;
        if log.verified_end() != from {
            return Err(FollowError::Moved { asked: from, end: log.end_offset() });
        }

        if let Some(gap) = log.unverified_gap() {
            drop(guard);
            if is_nonblocking {
                return Err(FollowError::WouldBlock);
            }
            return self.verify_gap(leader_epoch, gap, &records, now);
        }

        let mut needs_flush = false;
        if !records.is_empty() {
            if let Some(base) = overlapping_base_offset(log, &records) {
                return Err(if is_nonblocking {
                    FollowError::WouldBlock
                } else {
                    FollowError::OverlappingBatch(base)
                });
            }

            let refetch_from = self.marker_gaps.lock().refetch_offset(log, leader_epoch, &records);
            let truncates = refetch_from.is_some() || self.pending_truncation.uncheckpointed().is_some();
            if is_nonblocking && (truncates || log.rolls_for_replicated(&records, now)) {
                return Err(FollowError::WouldBlock);
            }

            if let Some(first) = refetch_from {
                drop(guard);
                let end = self.truncate_open_transaction(leader_epoch, first, now)?;
                return Err(FollowError::Moved { asked: from, end });
            }

            self.slow_writes.track(!is_nonblocking, || self.write_fetched(log, records, now))?;
            needs_flush = !leadership.durable_acks && log.should_flush(now);
        }

        self.follow_high_watermark(leader.high_watermark, log);
        log.prune_replicated_txns(self.high_watermark());

        let start = leader.log_start.min(self.high_watermark());
        if start > log.start_offset() {
            log.advance_start_offset(start).inspect_err(|error| self.handle_log_error(error))?;
            self.publish_log_state(log, 0);
        }

        drop(guard);
        if needs_flush {
            self.flush_soon();
        }
        Ok(())
    }

    fn write_fetched(&self, log: &mut Log, records: Bytes, now: TimestampMs) -> Result<(), FollowError> {
        if self.pending_truncation.uncheckpointed().is_some() {
            return Err(FollowError::TruncationNotCheckpointed);
        }

        let uses_reserve = is_internal(&self.name.topic) || has_tiering_state(&self.name.topic);
        let writer = if uses_reserve { Writer::Coordinator } else { Writer::Client };
        if !self.log.directory().file_system().try_consume(records.len(), writer) {
            return Err(FollowError::NoSpace);
        }

        let appended =
            log.append_as_follower(records, now).inspect_err(|error| self.handle_append_error(error));
        // A failed append may have written some batches, and the fetch position comes from the view.
        self.publish_log_state(
            log,
            appended.as_ref().ok().and_then(Option::as_ref).map_or(0, |info| info.size),
        );
        appended.map(drop).map_err(FollowError::Append)
    }

    /// Runs `work` while the log is locked.
    #[cfg(test)]
    pub(crate) fn while_locked(&self, work: impl FnOnce()) {
        let _locked = self.log.write();
        work();
    }

    /// Runs `truncate` if the log still ends at the offset and epoch that were sent to the leader. Otherwise
    /// another fetcher has taken over, and the leader may already count the records it appended.
    ///
    /// # Errors
    /// [`FollowError::Moved`] in that case, or the error of `truncate`.
    pub fn truncate_if_at(
        &self,
        (fetch_offset, last_epoch): (Offset, LeaderEpoch),
        truncate: impl FnOnce() -> Result<Offset, FollowError>,
    ) -> Result<(), FollowError> {
        // The other fetcher must also take this lock before it can append to a diverged log.
        let _exclusive = self.truncating.lock();

        match self.inspect(|log| position(log, log.verified_end())) {
            Some(current) if (current.offset, current.last_epoch) != (fetch_offset, last_epoch) => {
                Err(FollowError::Moved { asked: fetch_offset, end: current.offset })
            }
            _ => truncate().map(drop),
        }
    }

    /// Truncates the log after the leader reported a diverging epoch. `epoch` is the leader's largest epoch
    /// at or below the follower's last one, and `end` is its end offset on the leader. The next fetch shows
    /// whether more truncation is needed.
    ///
    /// # Errors
    /// The leader epoch has changed, or the storage failed.
    pub fn truncate_to_leader(
        &self,
        leader_epoch: i32,
        (epoch, end): (LeaderEpoch, Offset),
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.truncate_with(leader_epoch, |log| {
            let to = match log.end_offset_for_epoch(epoch) {
                Some((local_epoch, local_end)) if local_epoch == epoch => local_end.min(end),
                // This log lacks that epoch. Truncate to the end of the preceding one and fetch again.
                Some((_, local_end)) => local_end,
                None => end,
            };

            let old_end_offset = log.end_offset();
            log.truncate_to(to.min(old_end_offset), now)?;
            info!(
                partition = %self.name(), %old_end_offset, new_end_offset = %log.end_offset(), leader_epoch,
                "truncated this follower's log because it diverged from the leader's"
            );
            Ok(())
        })
    }

    /// Handles a log end offset outside the leader's range from `start` to `end`. A log that extends past
    /// `end`, as after an unclean election, is truncated. A log that ends before `start` is emptied and
    /// restarts there.
    ///
    /// # Errors
    /// The leader epoch has changed, or the storage failed.
    pub fn reset_to_leader_range(
        &self,
        leader_epoch: i32,
        start: Offset,
        end: Offset,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.truncate_with(leader_epoch, |log| {
            let ours = log.end_offset();
            if (start..=end).contains(&ours) {
                return Ok(());
            }

            warn!(partition = %self.name(), ours = %ours, %start, %end, "follower's log end offset is outside the leader's offset range; resetting the fetch position");
            if end < ours { log.truncate_to(end, now) } else { log.truncate_fully_and_start_at(start, now) }
        })
    }

    /// Truncates to `base`, the base offset of the batch that contains the leader's log start offset. An
    /// empty log restarts there.
    ///
    /// # Errors
    /// The leader epoch has changed, or the storage failed.
    pub fn truncate_to_batch_start(
        &self,
        leader_epoch: i32,
        base: Offset,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.truncate_with(leader_epoch, |log| {
            let is_empty = log.start_offset() >= log.end_offset();
            if is_empty { log.truncate_fully_and_start_at(base, now) } else { log.truncate_to(base, now) }
        })
    }

    /// If the local log ends within `prefix`, the offset range in tiered storage, empties the log and
    /// restarts it after that range.
    ///
    /// # Errors
    /// The leader epoch has changed, or the storage failed.
    pub fn restart_after(
        &self,
        leader_epoch: i32,
        prefix: &RemotePrefix,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.truncate_with(leader_epoch, |log| {
            if log.config().tiering.is_none() || log.end_offset() >= prefix.offsets.end {
                return Ok(());
            }

            self.marker_gaps.lock().mark_fetched_in_epoch(leader_epoch);
            log.reset_to_remote_prefix(prefix, now)
        })
    }

    /// Truncates to `first`, the start of an open transaction whose marker the leader may have compacted
    /// away.
    fn truncate_open_transaction(
        &self,
        leader_epoch: i32,
        first: Offset,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.truncate_with(leader_epoch, |log| {
            info!(partition = %self.name(), from = %log.end_offset(), to = %first, "truncating the log to refetch an open transaction from the leader");
            // The transaction may start below the log start offset, which a partial truncation cannot reach.
            if first <= log.start_offset() {
                log.truncate_fully_and_start_at(first, now)?;
            } else {
                log.truncate_to(first, now)?;
            }

            self.lower_high_watermark_to_refetch(log);
            Ok(())
        })
    }

    /// Follows a truncation of records that the leader still has, which is no loss to warn about.
    pub(super) fn lower_high_watermark_to_refetch(&self, log: &Log) {
        self.bounds.truncate(log.local_start_offset(), log.end_offset());
        self.context.due_work.mark_high_watermarks_dirty();
    }

    pub(super) fn truncate_with(
        &self,
        leader_epoch: i32,
        work: impl FnOnce(&mut Log) -> Result<(), LogError>,
    ) -> Result<Offset, FollowError> {
        let mut guard = self.log.write();
        let leadership = self.leadership();
        let log = self.follower_log(&mut guard, &leadership, leader_epoch)?;

        let truncated = self
            .pending_truncation
            .run(|| self.slow_writes.track(true, || work(log)))
            .inspect_err(|error| self.handle_log_error(error));

        // A failed truncation may have removed records too.
        self.pending_truncation.record_end(log.end_offset());
        self.clamp_high_watermark(log);
        self.publish_log_state(log, 0);
        truncated?;
        Ok(log.end_offset())
    }

    /// Records that recovery ended the log below its checkpointed offsets, which counts as a truncation.
    pub(in crate::partition) fn record_recovery_truncation(&self) {
        self.pending_truncation.count();
    }

    /// The total number of truncations, or `None` if the checkpoints reflect all of them.
    pub(in crate::partition) fn uncheckpointed_truncations(&self) -> Option<u64> {
        self.pending_truncation.uncheckpointed()
    }

    /// Records that the checkpoints reflect the first `count` truncations.
    pub(in crate::partition) fn mark_truncations_checkpointed(&self, count: u64) {
        self.pending_truncation.mark_checkpointed(count);
    }

    /// Whether the log was truncated since its future replica was last aligned with it.
    pub(in crate::partition) fn is_future_log_stale(&self) -> bool {
        self.pending_truncation.is_future_log_stale()
    }

    /// The offset at which `future_log` diverges from the log, if it does. Resets the tracking of truncations
    /// for the future replica.
    pub(in crate::partition) fn future_log_divergence(&self, future_log: &Log) -> Option<Offset> {
        // The log's lock ensures that the next call sees any later truncation.
        self.read_log(|log| future_log.diverging_offset(log, self.pending_truncation.take_lowest_end()))
            .flatten()
    }

    fn follower_log<'a>(
        &self,
        log: &'a mut Option<Log>,
        leadership: &Leadership,
        leader_epoch: i32,
    ) -> Result<&'a mut Log, FollowError> {
        let follows = !leadership.is_leader && leadership.epoch == leader_epoch && !self.log.is_offline();
        log.as_mut().filter(|_| follows).ok_or(FollowError::NotFollower(leader_epoch))
    }
}

/// The first batch's base offset, if the log end offset is inside that batch.
fn overlapping_base_offset(log: &Log, records: &Bytes) -> Option<Offset> {
    let first = BatchHeader::parse(records).ok()?;
    let overlaps = first.base_offset < log.end_offset().0 && log.end_offset().0 <= first.last_offset();
    overlaps.then_some(Offset(first.base_offset))
}

fn position(log: &LogView, end: Offset) -> FollowerPosition {
    let last = (end > log.start_offset()).then(|| log.epoch_at(Offset(end.0 - 1))).flatten();
    FollowerPosition {
        offset: end,
        last_epoch: last.unwrap_or(LeaderEpoch::NONE),
        log_start: log.start_offset(),
        has_unverified_gap: log.verified_end() < log.end_offset(),
    }
}
