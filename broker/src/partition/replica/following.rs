//! A partition that another broker leads: taking over its log as it is.
//!
//! A follower fetches from where its log ends, or with durable acknowledgements from where the part on disk
//! ends. It says under which epoch its last record was written. If the leader's history differs, the leader
//! says so, and the follower cuts its log back to what both have (KIP-101, KIP-279), as often as it takes.
//! The cut is noted on disk before anything is appended again.

use std::sync::Arc;

use bytes::Bytes;
use ottla_log::{AppendError, LeaderEpoch, Log, LogError, LogView, Offset, RemotePrefix, TimestampMs};
use ottla_wire::batch::BatchHeader;
use tracing::{info, warn};

use super::{Leadership, Partition};
use crate::partition::{AppendMode, PartitionError, has_tiering_state, is_internal};
use crate::storage::Writer;

/// Where a follower's log goes on.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct FollowerPosition {
    /// The next offset that it needs.
    pub offset: Offset,
    /// The epoch of the record before; -1 if there is none.
    pub last_epoch: LeaderEpoch,
    /// Where its log starts.
    pub log_start: Offset,
}

/// What a leader says about its log beside the records.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct LeaderBounds {
    /// Its high watermark.
    pub high_watermark: Offset,
    /// Where its log starts.
    pub log_start: Offset,
}

/// Why a follower did not take what the leader sent.
#[derive(Debug, thiserror::Error)]
pub enum FollowError {
    /// The partition is led by this broker, or under another epoch, or gone.
    #[error("this broker is no longer a follower of the partition in leader epoch {0}")]
    NotFollower(i32),
    /// The log does not end any more where the records begin that were asked for.
    #[error("fetched from offset {asked}, but the local log now ends at {end}")]
    Moved {
        /// Where they begin.
        asked: Offset,
        /// Where the log ends.
        end: Offset,
    },
    /// The leader's first batch begins before this log ends, because the leader's log start lies within that
    /// batch. Whether the two logs are the same below, the leader cannot tell any more.
    #[error("the batch fetched from the leader starts at offset {0}, so it overlaps this follower's log")]
    BeginsBefore(Offset),
    /// An earlier truncation is not noted on disk.
    #[error("an earlier log truncation has not been written to the checkpoint files yet")]
    NotNoted,
    /// A quick append found the log locked, or would have to roll it, truncate it or write checkpoints.
    #[error("the append would have to wait for the disk")]
    WouldBlock,
    /// The disk is full up to what is kept back.
    #[error("disk is full")]
    NoSpace,
    /// The batches are damaged or do not fit.
    #[error(transparent)]
    Append(AppendError),
    /// The log failed.
    #[error(transparent)]
    Log(#[from] LogError),
}

impl Partition {
    /// Where to fetch from. If only what is on disk counts, the log is flushed before, which waits for the
    /// disk.
    ///
    /// # Errors
    /// The directory failed, or the partition is closed.
    pub fn follower_position(&self, now: TimestampMs) -> Result<FollowerPosition, PartitionError> {
        if self.has_to_flush() {
            self.flush(now)?;
        }
        let log = self.log.view()?;
        let is_durable = self.leadership_state.leadership().flushed;
        Ok(position(&log, if is_durable { log.recovery_point() } else { log.end_offset() }))
    }

    /// Appends what the leader sent for a fetch from `from` on, and takes over its bounds.
    ///
    /// # Errors
    /// Nothing was written then, except for whole batches before one that does not fit. After
    /// [`FollowError::Moved`] the caller fetches from where the log ends now.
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

    /// As [`Self::append_as_follower`], but in either mode.
    ///
    /// # Errors
    /// Also [`FollowError::WouldBlock`] for a quick append, which then has changed nothing.
    pub fn append_fetched(
        self: &Arc<Self>,
        leader_epoch: i32,
        from: Offset,
        records: Bytes,
        leader: LeaderBounds,
        mode: AppendMode,
        now: TimestampMs,
    ) -> Result<(), FollowError> {
        let is_quick = matches!(mode, AppendMode::Quick);
        let mut guard =
            if is_quick { self.lock_briefly().ok_or(FollowError::WouldBlock)? } else { self.log.write() };
        let leadership = self.leadership();
        let log = self.followed(&mut guard, &leadership, leader_epoch)?;
        if log.end_offset() != from {
            return Err(FollowError::Moved { asked: from, end: log.end_offset() });
        }

        let mut due = false;
        if !records.is_empty() {
            if let Some(base) = begins_before(log, &records) {
                return Err(if is_quick { FollowError::WouldBlock } else { FollowError::BeginsBefore(base) });
            }
            let doubted = self.followed.lock().doubts(log, leader_epoch, &records);
            let truncates = doubted.is_some() || self.pending_truncation.unnoted().is_some();
            if is_quick && (truncates || log.rolls_for_replicated(&records, now)) {
                return Err(FollowError::WouldBlock);
            }
            if let Some(first) = doubted {
                drop(guard);
                let end = self.give_up_transaction(leader_epoch, first, now)?;
                return Err(FollowError::Moved { asked: from, end });
            }

            self.slow_writes.track(!is_quick, || self.write_fetched(log, records, now))?;
            due = !leadership.flushed && log.should_flush(now);
        }

        self.follow_high_watermark(leader.high_watermark, log);
        log.forget_replicated(self.high_watermark());
        let start = leader.log_start.min(self.high_watermark());
        if start > log.start_offset() {
            log.advance_start_offset(start).inspect_err(|error| self.judge(error))?;
            self.advance(log, 0);
        }
        drop(guard);
        if due {
            self.flush_soon();
        }
        Ok(())
    }

    fn write_fetched(&self, log: &mut Log, records: Bytes, now: TimestampMs) -> Result<(), FollowError> {
        if self.pending_truncation.unnoted().is_some() {
            return Err(FollowError::NotNoted);
        }

        let uses_reserve = is_internal(&self.name.topic) || has_tiering_state(&self.name.topic);
        let writer = if uses_reserve { Writer::Coordinator } else { Writer::Client };
        if !self.log.directory().file_system().take(records.len(), writer) {
            return Err(FollowError::NoSpace);
        }

        let appended = log.append_as_follower(records, now).inspect_err(|error| self.judge_append(error));
        // A failed append may have written some batches, and the fetch position comes from the view.
        self.advance(log, appended.as_ref().ok().and_then(Option::as_ref).map_or(0, |it| it.size));
        appended.map(drop).map_err(FollowError::Append)
    }

    /// Runs `work` while the log is locked.
    #[cfg(test)]
    pub(crate) fn while_locked(&self, work: impl FnOnce()) {
        let _locked = self.log.write();
        work();
    }

    /// Runs `truncate` if the log still ends at the offset and epoch about which the leader was asked.
    /// Otherwise another fetcher has taken over meanwhile, and the leader may count the records it appended.
    ///
    /// # Errors
    /// [`FollowError::Moved`] in that case, or the error of `truncate`.
    pub fn truncate_if_at(
        &self,
        (asked, last_epoch): (Offset, LeaderEpoch),
        truncate: impl FnOnce() -> Result<Offset, FollowError>,
    ) -> Result<(), FollowError> {
        // The other fetcher cannot append to a diverged log before it has come through here.
        let _exclusive = self.truncating.lock();

        match self.inspect(|log| position(log, log.end_offset())) {
            Some(now) if (now.offset, now.last_epoch) != (asked, last_epoch) => {
                Err(FollowError::Moved { asked, end: now.offset })
            }
            _ => truncate().map(drop),
        }
    }

    /// Cuts the log back to what the leader can have, too. `epoch` is the largest epoch that the leader knows
    /// up to the follower's last one, and `end` is where the leader's records of it end. The next fetch tells
    /// whether that was far enough.
    ///
    /// # Errors
    /// Another leader epoch, or the storage failed.
    pub fn truncate_to_leader(
        &self,
        leader_epoch: i32,
        (epoch, end): (LeaderEpoch, Offset),
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.cut(leader_epoch, |log| {
            let to = match log.end_offset_for_epoch(epoch) {
                Some((known, ours)) if known == epoch => ours.min(end),
                // The leader's epoch is not known here: back to before it, and ask again.
                Some((_, ours)) => ours,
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

    /// Fits a log that ends outside of the leader's, which goes from `start` to `end`. After an unclean
    /// election the follower's log may go beyond: it is cut. One that ends before `start` begins anew there.
    ///
    /// # Errors
    /// Another leader epoch, or the storage failed.
    pub fn fit_into_leader(
        &self,
        leader_epoch: i32,
        start: Offset,
        end: Offset,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.cut(leader_epoch, |log| {
            let ours = log.end_offset();
            warn!(partition = %self.name(), ours = %ours, %start, %end, "follower's log end offset is outside the leader's offset range; resetting the fetch position");
            if end < ours {
                log.truncate_to(end, now)
            } else if start > ours {
                log.truncate_fully_and_start_at(start, now)
            } else {
                Ok(())
            }
        })
    }

    /// Goes back to `base`, where the batch begins that holds the leader's log start; an empty log begins
    /// there anew.
    ///
    /// # Errors
    /// Another leader epoch, or the storage failed.
    pub fn begin_at(&self, leader_epoch: i32, base: Offset, now: TimestampMs) -> Result<Offset, FollowError> {
        self.cut(leader_epoch, |log| {
            let is_empty = log.start_offset() >= log.end_offset();
            if is_empty { log.truncate_fully_and_start_at(base, now) } else { log.truncate_to(base, now) }
        })
    }

    /// Replaces a tiered log that ends within `prefix` by one that continues after it.
    ///
    /// # Errors
    /// Another leader epoch, or the storage failed.
    pub fn restart_after(
        &self,
        leader_epoch: i32,
        prefix: &RemotePrefix,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.cut(leader_epoch, |log| {
            if log.config().tiering.is_none() || log.end_offset() >= prefix.offsets.end {
                return Ok(());
            }
            self.followed.lock().trust(leader_epoch);
            log.restart_after(prefix, now)
        })
    }

    /// Goes back to `first`, where a transaction begins whose marker the leader may not have any more.
    fn give_up_transaction(
        &self,
        leader_epoch: i32,
        first: Offset,
        now: TimestampMs,
    ) -> Result<Offset, FollowError> {
        self.cut(leader_epoch, |log| {
            info!(partition = %self.name(), from = %log.end_offset(), to = %first, "truncating the log to refetch an open transaction from the leader");
            // It may have begun below the log's start, where a cut does not reach.
            if first <= log.start_offset() { log.truncate_fully_and_start_at(first, now) } else { log.truncate_to(first, now) }
        })
    }

    fn cut(
        &self,
        leader_epoch: i32,
        work: impl FnOnce(&mut Log) -> Result<(), LogError>,
    ) -> Result<Offset, FollowError> {
        let mut guard = self.log.write();
        let leadership = self.leadership();
        let log = self.followed(&mut guard, &leadership, leader_epoch)?;
        let truncated = self
            .pending_truncation
            .make(|| self.slow_writes.track(true, || work(log)))
            .inspect_err(|error| self.judge(error));

        // A failed truncation may have removed records too.
        self.pending_truncation.reached(log.end_offset());
        self.cut_high_watermark(log);
        self.advance(log, 0);
        truncated?;
        Ok(log.end_offset())
    }

    /// A recovery ended the log before what is noted beside it on disk: that is as if it had been cut.
    pub(in crate::partition) fn was_cut_by_recovery(&self) {
        self.pending_truncation.count();
    }

    /// How often the log was cut, if what is noted beside it on disk is not right for all of these cuts.
    pub(in crate::partition) fn unnoted_cuts(&self) -> Option<u64> {
        self.pending_truncation.unnoted()
    }

    /// What is noted on disk beside the log says nothing of what was cut off, the first `cuts` times.
    pub(in crate::partition) fn cuts_are_noted(&self, cuts: u64) {
        self.pending_truncation.are_noted(cuts);
    }

    /// Whether the log was cut since a copy of it, in another directory, was last made to fit.
    pub(in crate::partition) fn outdates_copy(&self) -> bool {
        self.pending_truncation.outdate_copy()
    }

    /// From where on `copy` does not fit the log: see [`Log::misfit`]. Later cuts count anew.
    pub(in crate::partition) fn misfit(&self, copy: &Log) -> Option<Offset> {
        // Under the log's lock: whatever cuts it after this look is seen by the next.
        self.look(|log| copy.misfit(log, self.pending_truncation.fit_copy())).flatten()
    }

    fn followed<'a>(
        &self,
        log: &'a mut Option<Log>,
        leadership: &Leadership,
        leader_epoch: i32,
    ) -> Result<&'a mut Log, FollowError> {
        let follows = !leadership.here && leadership.epoch == leader_epoch && !self.log.is_offline();
        log.as_mut().filter(|_| follows).ok_or(FollowError::NotFollower(leader_epoch))
    }
}

/// Where the first of the batches begins, if the log ends within it.
fn begins_before(log: &Log, records: &Bytes) -> Option<Offset> {
    let first = BatchHeader::parse(records).ok()?;
    let around = first.base_offset < log.end_offset().0 && log.end_offset().0 <= first.last_offset();
    around.then_some(Offset(first.base_offset))
}

fn position(log: &LogView, end: Offset) -> FollowerPosition {
    let last = (end > log.start_offset()).then(|| log.epoch_at(Offset(end.0 - 1))).flatten();
    FollowerPosition {
        offset: end,
        last_epoch: last.unwrap_or(LeaderEpoch::NONE),
        log_start: log.start_offset(),
    }
}
