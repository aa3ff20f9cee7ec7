//! The local part of a tiered log (KIP-405).
//!
//! - log start offset ≤ local start offset. The leader epochs go back to the log start offset.
//! - Local retention moves only the local start offset, and never past what the caller reports as uploaded.
//! - A durable producer snapshot at the local start offset preserves the producer state of the records below
//!   it.

use super::Log;
use super::flush::sync_if_exists;
use crate::checkpoint;
use crate::config::TieringConfig;
use crate::epochs::{self, EpochStart, LeaderEpochCache};
use crate::error::LogError;
use crate::producer::{ProducerStates, snapshot};
use crate::segment::Segment;
use crate::types::{LeaderEpoch, Offset, TimestampMs};
use bytes::Bytes;
use std::ops::Range;

/// The state that a replica needs for the records that exist only in tiered storage.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RemotePrefix {
    /// The remote-only range, from the log start offset to the local start offset.
    pub offsets: Range<Offset>,
    /// The leader epochs of that range.
    pub epochs: Vec<EpochStart>,
    /// The producer snapshot at the end of that range.
    pub producers: Bytes,
}

/// A segment on this broker's disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct LocalSegment {
    /// From its base offset to the next segment's, or to the log end offset.
    pub offsets: Range<Offset>,
    /// Its length in bytes.
    pub size: u64,
    /// Its largest timestamp, or else the modification time of its file.
    pub max_timestamp: TimestampMs,
}

impl Log {
    /// First offset that can be read from the segments.
    #[must_use]
    pub fn local_start_offset(&self) -> Offset {
        self.local_start
    }

    /// Where each leader epoch starts, oldest first.
    #[must_use]
    pub fn leader_epochs(&self) -> &[EpochStart] {
        self.epochs.entries()
    }

    /// A counter that invalidates cached state about remote segments. It increases when the log is truncated
    /// or replaced, or tiering is enabled or disabled.
    #[must_use]
    pub fn generation(&self) -> u64 {
        self.generation
    }

    /// Lets local retention delete the segments below `end`, unless the generation has changed.
    pub fn set_uploaded_end(&mut self, generation: u64, end: Offset) {
        if generation == self.generation {
            self.uploaded_end = end;
        }
    }

    /// The segments from the one that contains `from` through the active segment.
    ///
    /// # Errors
    /// When a time index cannot be read.
    pub fn local_segments(&self, from: Offset) -> Result<Vec<LocalSegment>, LogError> {
        let segments = self.segments.range(self.floor_segment_base(from).unwrap_or_default()..);
        let local_segments = segments.map(|(base, segment)| {
            let offsets = *base..self.base_after(*base).unwrap_or(self.end);
            Ok(LocalSegment { offsets, size: segment.size(), max_timestamp: segment.retention_time()? })
        });
        local_segments.collect()
    }

    /// Restores the leader epochs of remote records, unless the generation has changed.
    pub fn prepend_epochs(&mut self, generation: u64, older: &[EpochStart]) {
        if generation == self.generation {
            self.epochs.prepend(older);
            self.epochs.truncate_from_start(self.start);
        }
    }

    /// The remote-only state with which a copy of this log is initialized. `None` if all records are local.
    ///
    /// # Errors
    /// The producer snapshot at the local start offset is damaged or cannot be read.
    pub fn remote_prefix(&self) -> Result<Option<RemotePrefix>, LogError> {
        if self.start == self.local_start {
            return Ok(None);
        }

        let path = self.snapshots.path(self.local_start);
        let producers = match self.disk.read(&path) {
            Err(error) if error.kind() == std::io::ErrorKind::NotFound => snapshot::encode(&[]),
            stored => stored.map_err(|e| LogError::io("read", &path, e))?,
        };
        snapshot::decode(&producers).map_err(|reason| checkpoint::corrupt(&path, reason.to_string()))?;

        let epochs = self.epochs.between(self.start, self.local_start);
        Ok(Some(RemotePrefix { offsets: self.start..self.local_start, epochs, producers: producers.into() }))
    }

    /// Durably resets the log to an empty log that starts after `prefix`. The caller rewrites the
    /// checkpoints, as after a truncation.
    ///
    /// # Errors
    /// A damaged snapshot changes nothing. I/O errors poison the log.
    pub fn reset_to_remote_prefix(
        &mut self,
        prefix: &RemotePrefix,
        now: TimestampMs,
    ) -> Result<(), LogError> {
        self.check_usable()?;
        let end = prefix.offsets.end;
        let entries = snapshot::decode(&prefix.producers)
            .map_err(|reason| checkpoint::corrupt(&self.snapshots.path(end), reason.to_string()))?;

        let replaced = self.replace_files(prefix, now);
        self.poison_on_error(replaced)?;

        self.producers =
            ProducerStates::from_entries(entries, end, now, self.config.producer_id_expiration_ms);
        self.start = prefix.offsets.start.min(end);
        self.epochs.truncate_from_end(end);
        self.epochs.truncate_from_start(self.start);
        Ok(())
    }

    /// The new segment comes last: a crash before it leaves a log without segments, which opens as empty.
    fn replace_files(&mut self, prefix: &RemotePrefix, now: TimestampMs) -> Result<(), LogError> {
        let end = prefix.offsets.end;
        let epochs = epochs::render(&prefix.epochs);
        let files = [
            (self.snapshots.path(end), &*prefix.producers),
            (self.dir.join(checkpoint::LEADER_EPOCH), epochs.as_bytes()),
        ];
        for (path, content) in &files {
            checkpoint::stage(&*self.disk, path, content)?.sync().map_err(|e| LogError::sync(path, e))?;
        }

        self.discard_all()?;
        self.sync_dir()?;
        files.iter().try_for_each(|(path, _)| checkpoint::publish(&*self.disk, path))?;
        self.sync_dir()?;

        self.snapshots.track(end);
        self.epochs = LeaderEpochCache::open(self.disk.clone(), &self.dir)?;
        self.create_first_segment(end, now)?;
        self.sync_truncation()
    }

    /// The tiering settings, if segments are uploaded before they are deleted.
    pub(super) fn tiering_if_copy_enabled(&self) -> Option<TieringConfig> {
        self.config.tiering.filter(|tiering| !tiering.is_copy_disabled)
    }

    pub(super) fn reset_upload_state(&mut self) {
        self.generation += 1;
        self.uploaded_end = Offset::ZERO;
    }

    /// Applies local retention. An active segment that exceeds it is rolled, so that the segment gets
    /// uploaded.
    pub(super) fn delete_uploaded(
        &mut self,
        tiering: TieringConfig,
        high_watermark: Offset,
        now: TimestampMs,
    ) -> Result<usize, LogError> {
        let is_expired = |segment: &Segment| {
            let newest = segment.retention_time()?;
            let write_time = if newest > now { segment.modified()? } else { newest };
            Ok((0..now.0.saturating_sub(write_time.0)).contains(&tiering.local_retention_ms))
        };

        let limit = high_watermark.min(self.uploaded_end);
        let count = self.delete_over_size(tiering.local_retention_bytes, limit, now)?
            + self.delete_while(limit, now, |segment, _| is_expired(segment))?;

        let active = self.active_segment()?;
        let only_active_remains = self.segments.len() == 1 && active.size() > 0;
        if only_active_remains && (tiering.local_retention_bytes == 0 || is_expired(active)?) {
            self.roll_to(self.end, now)?;
        }
        Ok(count)
    }

    pub(super) fn advance_local_start(&mut self, base: Offset, now: TimestampMs) -> Result<(), LogError> {
        if base > self.local_start {
            // Without the producer snapshot, a later abort marker would not cover the transaction's remote
            // records.
            self.ensure_snapshot(base, now)?;
            sync_if_exists(&*self.disk, &self.snapshots.path(base))?;
            self.local_start = base;
        }
        Ok(())
    }

    /// The producers at a segment's base offset. Rebuilds a snapshot that a crash or the cleaner has removed.
    pub(super) fn ensure_snapshot(
        &mut self,
        base: Offset,
        now: TimestampMs,
    ) -> Result<ProducerStates, LogError> {
        let states = self.replay_producers(base, now)?;
        self.snapshots.write_snapshot(&states)?;
        Ok(states)
    }

    /// Rebuilds lost leader epochs from the batches. Remote segments are matched by their epochs.
    pub(super) fn recover_local_epochs(&mut self) -> Result<(), LogError> {
        if self.config.tiering.is_none() || self.epochs.at(self.local_start).is_some() {
            return Ok(());
        }

        let first_cached_start = self.epochs.entries().first().map_or(self.end, |first| first.start);
        let mut older: Vec<EpochStart> = Vec::new();
        for (_, segment) in self.segments.range(..first_cached_start) {
            let mut walk = segment.walk_from(0)?;
            // Corruption is ignored here, and reported when the batch is fetched.
            while let Ok(Some(batch)) = walk.next() {
                let epoch = LeaderEpoch(batch.header.partition_leader_epoch);
                match older.last() {
                    None => older.push(EpochStart { epoch, start: self.local_start.min(segment.base()) }),
                    Some(last) if last.epoch >= epoch => {}
                    Some(_) => older.push(EpochStart { epoch, start: Offset(batch.header.base_offset) }),
                }
            }
        }

        older.retain(|entry| entry.start < first_cached_start);
        self.epochs.prepend(&older);
        Ok(())
    }
}
