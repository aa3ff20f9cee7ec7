//! What the leader of a tiered partition uploads, expires and deletes.
//!
//! A stale leader may keep running for a while, so each rule is also safe on an outdated view: a finished
//! segment of this log is deleted only below the log start offset, and an unfinished one only once others
//! cover it.

use std::sync::Arc;

use ottla_log::{LeaderEpoch, LocalSegment, LogConfig, Offset, TimestampMs};

use crate::{Lineage, RemoteLog, RemoteSegment, SegmentState};

/// How long after its deletion began an unfinished upload may still write objects, in ms. Its objects are
/// deleted a second time after that.
pub const LATE_WRITES_MS: i64 = 3_600_000;

/// The minimum age at which an unfinished upload is deleted, in ms. If it finished just before its deletion,
/// Apache Kafka would also drop another segment with the same start offset from its metadata cache.
pub const ABANDONED_AFTER_MS: i64 = 600_000;

/// A leader's view of its partition.
#[derive(Debug, Clone)]
pub struct LeaderView {
    /// The log's offsets and leader epoch history.
    pub lineage: Lineage,
    /// The remote segments, read after `lineage`.
    pub remote: Arc<RemoteLog>,
    /// The topic's settings.
    pub config: LogConfig,
    /// The epoch in which it leads.
    pub leader_epoch: LeaderEpoch,
    /// The high watermark.
    pub high_watermark: Offset,
    /// The last stable offset.
    pub last_stable_offset: Offset,
    /// The local segments that are not uploaded in full, and the active segment last.
    pub pending: Vec<LocalSegment>,
    /// The time.
    pub now: TimestampMs,
}

/// What to upload next.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum NextUpload {
    /// The segment with this base offset.
    Segment(Offset),
    /// A segment is due, but it is not committed or has an open transaction.
    WhenStable,
    /// No segment is due.
    Nothing,
}

impl LeaderView {
    /// Whether a later leader has uploaded records.
    #[must_use]
    pub fn is_stale_leader(&self) -> bool {
        self.remote
            .all()
            .any(|segment| segment.epochs.last().is_some_and(|last| last.epoch > self.leader_epoch))
    }

    /// The closed segments that wait for their upload.
    #[must_use]
    pub fn backlog(&self) -> &[LocalSegment] {
        let uploads = self.config.tiering.is_some_and(|tiering| !tiering.is_copy_disabled);
        self.pending.split_last().filter(|_| uploads).map_or(&[], |(_, closed)| closed)
    }

    /// Segments are uploaded oldest first, once either copy lag is reached (KIP-1241).
    #[must_use]
    pub fn next_upload(&self) -> NextUpload {
        let (Some(oldest), Some(tiering)) = (self.backlog().first(), self.config.tiering) else {
            return NextUpload::Nothing;
        };

        let age = self.now.0.saturating_sub(oldest.max_timestamp.0);
        let newer_bytes: u64 = self.pending.iter().skip(1).map(|segment| segment.size).sum();
        let is_old = tiering.copy_lag_ms >= 0 && !(0..tiering.copy_lag_ms).contains(&age);
        match is_old || u64::try_from(tiering.copy_lag_bytes).is_ok_and(|lag| newer_bytes >= lag) {
            true if oldest.offsets.end <= self.last_stable_offset => {
                NextUpload::Segment(oldest.offsets.start)
            }
            true => NextUpload::WhenStable,
            false => NextUpload::Nothing,
        }
    }

    /// The log start offset after `retention.ms` and `retention.bytes`.
    #[must_use]
    pub fn log_start_after_retention(&self) -> Offset {
        // The offsets before the first segment have not expired, but are still in a backup.
        if self.config.is_downloading_backup {
            return self.lineage.start;
        }

        let mut start = self.remote.first_offset(&self.lineage);
        let retention_bytes = u64::try_from(self.config.retention_bytes).ok().filter(|_| self.config.delete);
        let mut excess = self.total_size().saturating_sub(retention_bytes.unwrap_or(u64::MAX));
        for (segment, end, size) in self.deduplicated_segments() {
            let exceeds_retention = self.is_too_old(segment) || (excess > 0 && excess >= size);
            let skips_local = segment.offsets.start > start.max(self.lineage.local_start);
            if !exceeds_retention || skips_local || end > self.high_watermark {
                break;
            }
            (start, excess) = (start.max(end), excess.saturating_sub(size));
        }
        start
    }

    /// The bytes that count toward `retention.bytes`. No offset counts twice.
    #[must_use]
    pub fn total_size(&self) -> u64 {
        let (remote, end) = self
            .deduplicated_segments()
            .fold((0, Offset::ZERO), |(all, _), (_, end, size)| (all + size, end));
        remote
            + self
                .pending
                .iter()
                .filter(|segment| segment.offsets.start >= end)
                .map(|segment| segment.size)
                .sum::<u64>()
    }

    /// The segments to delete, oldest first. The log start offset must be on disk before they are deleted.
    ///
    /// Unlike in Kafka, segments that an unclean election has discarded are kept until their retention ends.
    pub fn deletions(&self) -> impl Iterator<Item = &Arc<RemoteSegment>> {
        let lineage = &self.lineage;
        let uploaded = self.remote.uploaded_end(&self.lineage);
        deletable(&self.remote, self.now).filter(move |segment| match segment.state {
            _ if segment.offsets.end <= lineage.start => true,
            // It may be a running upload of restored records.
            SegmentState::CopyStarted if self.config.is_downloading_backup => false,
            SegmentState::CopyStarted if lineage.contains(segment) => {
                segment.offsets.end <= uploaded
                    && self.now.0.saturating_sub(segment.state_changed_at.0) >= ABANDONED_AFTER_MS
            }
            SegmentState::CopyStarted | SegmentState::CopyFinished => {
                lineage.usable_end(segment).is_none() && self.is_too_old(segment)
            }
            SegmentState::DeleteStarted | SegmentState::DeleteFinished => true,
        })
    }

    fn is_too_old(&self, segment: &RemoteSegment) -> bool {
        let age = self.now.0.saturating_sub(segment.max_timestamp.0);
        // Retention can be suspended for records that were restored from a backup.
        let is_held =
            segment.epochs.first().is_some_and(|first| Some(first.epoch) < self.config.retention_hold_epoch);
        self.config.delete && !is_held && (0..age).contains(&self.config.retention_ms)
    }

    /// The usable segments that cover offsets beyond the earlier segments. Yields each segment, its usable
    /// end offset, and its size prorated to the offsets that it adds.
    fn deduplicated_segments(&self) -> impl Iterator<Item = (&RemoteSegment, Offset, u64)> {
        let mut covered = self.lineage.start;
        self.remote.usable(&self.lineage).filter_map(move |(segment, end)| {
            let added = u128::try_from(end.0 - covered.max(segment.offsets.start).0)
                .ok()
                .filter(|added| *added > 0)?;
            let size = u128::from(segment.size) * added
                / u128::from(segment.offsets.end.0.abs_diff(segment.offsets.start.0));
            covered = end;
            Some((&**segment, end, u64::try_from(size).unwrap_or(segment.size)))
        })
    }
}

/// All segments, except for those that wait for [`LATE_WRITES_MS`] to pass.
pub fn deletable(remote: &RemoteLog, now: TimestampMs) -> impl Iterator<Item = &Arc<RemoteSegment>> {
    remote.all().filter(move |segment| {
        segment.state != SegmentState::DeleteStarted
            || segment.was_finished
            || now.0.saturating_sub(segment.state_changed_at.0) >= LATE_WRITES_MS
    })
}
