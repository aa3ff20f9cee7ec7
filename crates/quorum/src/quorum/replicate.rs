//! Replication of the metadata log. A follower appends fetched records, advances the committed image, and
//! installs fetched snapshots. The leader reads the data for fetch responses.

use std::io::IoSlice;

use bytes::{Bytes, BytesMut};
use ottla_log::disk::OpenMode;
use ottla_log::{AppendError, Offset, ReadError, TimestampMs};
use ottla_wire::batch::batches;

use super::{PartialSnapshot, Quorum, QuorumError};
use crate::file;
use crate::history::VoterHistory;
use crate::messages::Payload;
use crate::raft::Event;
use crate::raft::message::{FetchReply, Reply, ReplyBody};
use crate::replay::Replay;
use crate::snapshot::{self, PART_SUFFIX, SnapshotId, check_batch};
use crate::testing::{RaftInvariant, is_enforced};

/// Maximum size of one read from the log or a snapshot.
const MAX_READ_BYTES: usize = 8 << 20;

impl Quorum {
    /// Appends and flushes the records fetched from the leader.
    pub(super) fn append_fetched(
        &mut self,
        records: &Bytes,
        high_watermark: i64,
        now: i64,
    ) -> Result<Vec<Event>, QuorumError> {
        let previous_end = self.next_offset();
        self.tip = None;

        let outcome = match self.log.append_as_follower(records.clone(), TimestampMs(now)) {
            Ok(Some(appended)) => {
                self.bytes_since_snapshot = self.bytes_since_snapshot.saturating_add(appended.size as u64);
                if std::mem::take(&mut self.is_append_failing) {
                    tracing::info!("resumed replicating the metadata log");
                }
                Event::LogChanged { high_watermark }
            }
            Ok(None) => Event::ApplyFailed,
            Err(AppendError::Log(cause)) if !cause.is_no_space() => {
                self.failed = Some(cause.to_string());
                return Err(cause.into());
            }
            Err(error) => {
                if !std::mem::replace(&mut self.is_append_failing, true) {
                    tracing::warn!(%error,
                        "failed to append records from the metadata log leader; retrying. This node's \
                         metadata falls behind until it succeeds");
                }
                Event::ApplyFailed
            }
        };

        // Even after a failed append, some of the batches may be in the log.
        self.counters.fetched_records += self.next_offset() - previous_end;
        self.flush(now)?;

        let mut events = Vec::new();
        if self.update_voter_history(records, previous_end)? {
            events.push(self.voters_changed());
        }
        events.push(outcome);
        Ok(events)
    }

    /// Adds the batches that were appended at or after `previous_end` to the voter history. Returns whether
    /// the history changed.
    pub(super) fn update_voter_history(
        &mut self,
        records: &Bytes,
        previous_end: i64,
    ) -> Result<bool, QuorumError> {
        let end = self.next_offset();
        let mut changed = false;
        for batch in batches(records) {
            // The append also skipped an incomplete trailing batch.
            let Ok(batch) = batch else { break };
            if batch.header.base_offset >= previous_end && batch.header.next_offset() <= end {
                changed |= self.voter_history.apply_batch(&batch)?;
            }
        }
        Ok(changed)
    }

    pub(super) fn voters_changed(&self) -> Event {
        let (voters, version) = super::open::effective_voters(&self.config, &self.voter_history);
        Event::VotersChanged { voters, version }
    }

    pub(super) fn truncate_to(&mut self, offset: i64, now: i64) -> Result<Vec<Event>, QuorumError> {
        if !is_enforced(RaftInvariant::Truncate) {
            return Ok(vec![Event::LogChanged { high_watermark: -1 }]);
        }

        tracing::info!(
            from = self.next_offset(),
            to = offset,
            "truncated the metadata log to match the leader"
        );
        if let Err(error) = self.log.truncate_to(Offset(offset), TimestampMs(now)) {
            self.failed = Some(error.to_string());
            return Err(error.into());
        }

        self.tip = None;
        let mut events = Vec::new();
        if self.voter_history.truncate(self.next_offset()) {
            events.push(self.voters_changed());
        }
        events.push(Event::LogChanged { high_watermark: -1 });
        Ok(events)
    }

    /// Returns the image at the log end offset. A copy stays in `tip`, because the caller's append may fail
    /// on a full disk.
    pub(super) fn tip_at_end(&mut self) -> Result<Replay, QuorumError> {
        let end = self.next_offset();
        let tip = match self.tip.take().filter(|tip| tip.last_position().offset + 1 == end) {
            Some(tip) => tip,
            None => self.replay_to(self.committed.clone(), end)?,
        };
        self.tip = Some(tip.clone());
        Ok(tip)
    }

    /// Advances the committed image to the high watermark.
    pub(super) fn advance_committed(&mut self, high_watermark: i64) -> Result<(), QuorumError> {
        while self.uncommitted.front().is_some_and(|(end, _)| *end <= high_watermark) {
            if let Some((_, replay)) = self.uncommitted.pop_front()
                && replay.last_position().offset > self.committed.last_position().offset
            {
                self.committed = replay;
            }
        }

        if self.raft.is_leader() {
            return Ok(());
        }

        if self.committed.last_position().offset + 1 < high_watermark {
            let at_end = self.tip.as_ref().filter(|tip| tip.last_position().offset + 1 == high_watermark);
            self.committed = match at_end {
                Some(tip) => tip.clone(),
                None => self.replay_to(self.committed.clone(), high_watermark)?,
            };
        }

        // A leader with a newer release can commit levels whose fields this node's snapshots would drop.
        let supported = self.committed.image().features.check_supported();
        supported.map_err(|cause| QuorumError::Feature { path: self.config.dir(), cause })
    }

    /// Replays the log from the replay's position up to `end`.
    fn replay_to(&self, mut replay: Replay, end: i64) -> Result<Replay, QuorumError> {
        loop {
            let from = replay.last_position().offset + 1;
            let (bytes, next) = self.read_log(from, MAX_READ_BYTES, end)?;
            if next <= from {
                return Ok(replay);
            }

            for batch in batches(&bytes) {
                let batch = check_batch(batch)?;
                if batch.header.last_offset() >= from {
                    replay.apply_batch(&batch)?;
                }
            }
        }
    }

    /// Returns complete batches starting at `from`, and the offset after the last one.
    fn read_log(&self, from: i64, max_bytes: usize, up_to: i64) -> Result<(Bytes, i64), QuorumError> {
        let slice = match self.log.read(Offset(from), max_bytes, Offset(up_to), true) {
            Ok(slice) => slice,
            Err(ReadError::Log(error)) => return Err(error.into()),
            // The log was truncated after the request arrived, or has not reached this offset yet.
            Err(_) => return Ok((Bytes::new(), from)),
        };

        let next = slice.next_offset.0;
        let bytes = slice.records.read();
        Ok((bytes.map_err(|cause| QuorumError::Io { path: self.dir.clone(), cause })?, next))
    }

    /// Reads the log or snapshot data for a reply. Sets the reply's error code if the snapshot cannot be
    /// read.
    pub(super) fn payload(&self, reply: &mut Reply) -> Result<Payload, QuorumError> {
        let mut payload = Payload {
            high_watermark: self.raft.high_watermark().unwrap_or(-1),
            log_start: self.log.start_offset().0,
            ..Payload::default()
        };

        match reply.body {
            ReplyBody::Fetch(FetchReply::Read { offset, max_bytes }) if !reply.error.is_error() => {
                let max_bytes = usize::try_from(max_bytes).unwrap_or(0).min(MAX_READ_BYTES);
                payload.bytes = self.read_log(offset, max_bytes, self.next_offset())?.0;
            }
            ReplyBody::FetchSnapshot(request) if !reply.error.is_error() => {
                match self.read_snapshot(request.id, request.position, request.max_bytes) {
                    Ok((bytes, size)) => (payload.bytes, payload.size) = (bytes, size),
                    Err(error) => reply.error = error,
                }
            }
            _ => {}
        }
        Ok(payload)
    }

    fn read_snapshot(
        &self,
        id: SnapshotId,
        position: i64,
        max_bytes: i32,
    ) -> Result<(Bytes, i64), ottla_wire::ErrorCode> {
        use ottla_wire::ErrorCode;
        if !self.snapshots.contains(&id) {
            return Err(ErrorCode::SnapshotNotFound);
        }

        let storage_error = |_| ErrorCode::KafkaStorageError;
        let file = self.disk.open(&self.snapshot_path(id), OpenMode::Read).map_err(storage_error)?;
        let size = file.len().map_err(storage_error)?;
        let position = u64::try_from(position).map_err(|_| ErrorCode::PositionOutOfRange)?;
        let remaining = size
            .checked_sub(position)
            .filter(|remaining| *remaining > 0)
            .ok_or(ErrorCode::PositionOutOfRange)?;

        let read_limit = usize::try_from(max_bytes).unwrap_or(0).clamp(1, MAX_READ_BYTES);
        let mut bytes = BytesMut::zeroed(read_limit.min(usize::try_from(remaining).unwrap_or(usize::MAX)));
        let read = file.read_at(&mut bytes, position).map_err(storage_error)?;
        bytes.truncate(read);
        Ok((bytes.freeze(), i64::try_from(size).unwrap_or(i64::MAX)))
    }

    /// Writes a chunk of a fetched snapshot. If the disk is full or the snapshot is corrupt, the fetch starts
    /// over.
    pub(super) fn write_snapshot(
        &mut self,
        id: SnapshotId,
        position: i64,
        bytes: &Bytes,
        is_last: bool,
        now: i64,
    ) -> Result<Vec<Event>, QuorumError> {
        if let Err(cause) = self.write_snapshot_chunk(id, position, bytes) {
            tracing::warn!(%cause, "failed to write a chunk of a metadata snapshot; \
                 fetching the snapshot again. Check the disk of the metadata log");
            self.partial_snapshot = None;
            return Ok(vec![Event::ApplyFailed]);
        }
        if !is_last {
            return Ok(vec![Event::SnapshotChunkWritten]);
        }

        let Some(part) = self.partial_snapshot.take() else { return Ok(vec![Event::ApplyFailed]) };
        if self.install_snapshot(&part, now)? {
            Ok(vec![self.voters_changed(), Event::SnapshotInstalled(id)])
        } else {
            Ok(vec![Event::ApplyFailed])
        }
    }

    fn write_snapshot_chunk(&mut self, id: SnapshotId, position: i64, bytes: &Bytes) -> std::io::Result<()> {
        if position == 0 {
            let path = self.dir.join(format!("{}{PART_SUFFIX}", id.file_name()));
            let file = self.disk.open(&path, OpenMode::Truncate)?;
            self.partial_snapshot = Some(PartialSnapshot { id, path, file });
        }

        let part = self.partial_snapshot.as_ref().filter(|part| part.id == id);
        let part = part.ok_or_else(|| std::io::Error::other("earlier chunks of the snapshot are missing"))?;
        let position = u64::try_from(position).map_err(std::io::Error::other)?;
        part.file.write_at(&[IoSlice::new(bytes)], position)
    }

    /// Validates a complete snapshot and resets the log to its end offset. The snapshot is durable before the
    /// log is truncated. If the node crashes in between, the next start discards the log, which is older than
    /// the snapshot.
    fn install_snapshot(&mut self, part: &PartialSnapshot, now: i64) -> Result<bool, QuorumError> {
        let id = part.id;
        let read = snapshot::read(&*self.disk, &part.path, id, &self.config.cluster_id);
        let validated = match read {
            Ok(snapshot) if snapshot.image.features.check_supported().is_ok() => snapshot,
            Ok(_) => {
                return self.discard_snapshot(
                    part,
                    &"it finalizes features that this node does not support; run a release that supports \
                     the cluster's feature levels",
                );
            }
            Err(error) => return self.discard_snapshot(part, &error),
        };

        let path = self.snapshot_path(id);
        let io = |cause| QuorumError::Io { path: path.clone(), cause };
        let renamed = part.file.sync().and_then(|()| {
            self.disk.rename(&part.path, &path)?;
            file::sync_parent(&*self.disk, &path)
        });
        let truncated = renamed.map_err(io).and_then(|()| {
            Ok(self.log.truncate_fully_and_start_at(Offset(id.end_offset), TimestampMs(now))?)
        });
        if let Err(error) = truncated {
            self.failed = Some(error.to_string());
            return Err(error);
        }

        tracing::info!(
            end_offset = id.end_offset,
            epoch = id.epoch,
            "metadata snapshot fetched from the leader"
        );

        self.voter_history =
            VoterHistory::new(validated.voters.clone(), validated.image.features.kraft_version);
        self.committed = Replay::new(validated.image, validated.voters);
        self.tip = None;
        self.snapshots.insert(id);
        (self.bytes_since_snapshot, self.no_snapshot_since_ms) = (0, None);

        // Older snapshots are useless without the log that followed them.
        let older: Vec<SnapshotId> = self.snapshots.range(..id).copied().collect();
        for id in older {
            let path = self.snapshot_path(id);
            self.disk.remove_file(&path).map_err(|cause| QuorumError::Io { path: path.clone(), cause })?;
            self.snapshots.remove(&id);
        }
        Ok(true)
    }

    fn discard_snapshot(
        &self,
        part: &PartialSnapshot,
        reason: &dyn std::fmt::Display,
    ) -> Result<bool, QuorumError> {
        tracing::error!(
            %reason, snapshot = %part.path.display(),
            "failed to load the metadata snapshot fetched from the leader; discarding it and fetching again"
        );

        let path = part.path.clone();
        self.disk.remove_file(&path).map_err(|cause| QuorumError::Io { path, cause })?;
        Ok(false)
    }
}
