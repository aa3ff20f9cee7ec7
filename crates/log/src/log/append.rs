//! Appends batches. The leader validates them and assigns offsets. A follower writes them unchanged.

use super::{Log, LogAppendInfo, no_segment};
use crate::config::LogConfig;
use crate::error::{AppendError, LogError};
use crate::producer::{BatchCheck, BatchMeta, Marker, TxnVerification};
use crate::segment::BatchInfo;
use crate::types::{AppendOrigin, LeaderEpoch, Offset, TimestampMs};
use crate::validate::{self, PreparedBatch, ValidationContext};
use bytes::Bytes;
use ottla_wire::batch::{Batch, BatchError, BatchHeader, HEADER_LEN, TimestampType, batches};
use std::io::IoSlice;

/// A leader's batch that has passed all checks that need no lock on the log. It has no offsets yet.
#[derive(Debug)]
pub struct ValidatedBatch {
    prepared: PreparedBatch,
    origin: AppendOrigin,
}

impl ValidatedBatch {
    /// Validates the single batch in `records`, and recompresses it if `compression.type` requires that.
    ///
    /// # Errors
    /// See [`AppendError`].
    pub fn new(
        records: &Bytes,
        config: &LogConfig,
        leader_epoch: LeaderEpoch,
        origin: AppendOrigin,
        now: TimestampMs,
    ) -> Result<Self, AppendError> {
        let context = ValidationContext { config, base_offset: Offset::ZERO, leader_epoch, origin, now };
        Ok(Self { prepared: validate::validate(records, &context)?, origin })
    }

    /// Sets the time of a batch in a `LogAppendTime` topic. Call it under the log's lock, so that the times
    /// follow the order of the offsets. It does not read the records, and calls `now` only for such a batch.
    pub fn stamp_append_time(&mut self, now: impl FnOnce() -> TimestampMs) {
        let PreparedBatch { header, body } = &mut self.prepared;
        if header.timestamp_type() == TimestampType::LogAppendTime {
            let before = *header;
            header.max_timestamp = now().0;
            header.crc = header.crc_changed_from(&before, body.len());
        }
    }
}

impl Log {
    /// Validates one batch, assigns it the next offsets and `epoch`, and writes it.
    ///
    /// A duplicate (same producer, epoch and sequences) is not written again. The result then describes the
    /// original append.
    ///
    /// # Errors
    /// See [`AppendError`]. Nothing is written on error. After [`LogError::NoSpace`] later appends may
    /// succeed. Any other [`LogError`] poisons the log.
    #[expect(clippy::needless_pass_by_value, reason = "callers do not need the buffer afterward")]
    pub fn append_as_leader(
        &mut self,
        records: Bytes,
        epoch: LeaderEpoch,
        origin: AppendOrigin,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, AppendError> {
        self.check_usable()?;
        let batch = ValidatedBatch::new(&records, &self.config, epoch, origin, now)?;
        self.append_validated(batch, epoch, TxnVerification::Trusted, now)
    }

    /// Whether appending the batch rolls the log or searches it for a duplicate. Both can block on disk I/O.
    #[must_use]
    pub fn is_slow_append(&self, batch: &ValidatedBatch, now: TimestampMs) -> bool {
        let header = &batch.prepared.header;
        let last = self.end.plus(i64::from(header.last_offset_delta));
        let rolls = self.must_roll(last, TimestampMs(header.max_timestamp), header.size_in_bytes(), now);
        rolls.unwrap_or(true) || self.needs_duplicate_search(header, batch.origin)
    }

    /// Whether [`Log::append_as_follower`] rolls the log for these batches, which can block on disk I/O.
    #[must_use]
    pub fn rolls_for_replicated(&self, records: &Bytes, now: TimestampMs) -> bool {
        let mut last = self.end;
        let mut max_timestamp = i64::MIN;
        let mut size = 0;
        for batch in batches(records).map_while(Result::ok) {
            last = Offset(batch.header.last_offset());
            max_timestamp = max_timestamp.max(batch.header.max_timestamp);
            size += batch.bytes.len();
        }

        let spans_segments = self.check_segment_size(size).is_err();
        size > 0
            && (spans_segments || self.must_roll(last, TimestampMs(max_timestamp), size, now).unwrap_or(true))
    }

    /// Like [`Log::append_as_leader`], for a batch that was validated before the log was locked. A
    /// transactional batch is also checked against `verification`.
    ///
    /// # Errors
    /// See [`Log::append_as_leader`].
    pub fn append_validated(
        &mut self,
        ValidatedBatch { mut prepared, origin }: ValidatedBatch,
        epoch: LeaderEpoch,
        verification: TxnVerification,
        now: TimestampMs,
    ) -> Result<LogAppendInfo, AppendError> {
        self.check_usable()?;

        // The checksum covers neither field.
        prepared.header.base_offset = self.end.0;
        prepared.header.partition_leader_epoch = epoch.0;

        self.check_segment_size(prepared.header.size_in_bytes())?;
        let marker = marker_of(&prepared.header, || prepared.body.clone());
        if let BatchCheck::Duplicate(original) =
            self.check_producer(&prepared.header, marker, origin, verification)?
        {
            return Ok(self.duplicate_append_info(&prepared.header, original));
        }

        let info = batch_info_of(&prepared.header);
        self.maybe_roll(&info, info.last_offset, info.max_timestamp, prepared.header.size_in_bytes(), now)?;
        self.write(&prepared, &info)?;

        self.assign_epoch(&prepared.header);
        self.update_producer_state(&prepared.header, marker)?;
        Ok(self.append_info(&prepared.header))
    }

    /// Writes fetched batches unchanged, and ignores a trailing partial batch. Returns `None` if there is no
    /// complete batch.
    ///
    /// # Errors
    /// The same as for a leader, except that batches are only checked for corruption and offset order.
    #[expect(clippy::needless_pass_by_value, reason = "callers do not need the buffer afterward")]
    pub fn append_as_follower(
        &mut self,
        records: Bytes,
        now: TimestampMs,
    ) -> Result<Option<LogAppendInfo>, AppendError> {
        self.check_usable()?;
        let complete = self.check_replicated(&records)?;

        let mut appended: Option<LogAppendInfo> = None;
        let mut rest = &complete[..];
        while let Some(first) = rest.first() {
            let count = self.prepare_follower_append(first, rest, now)?;
            let (chunk, remaining) = rest.split_at_checked(count).unwrap_or((rest, &[]));
            self.write_replicated(chunk)?;
            rest = remaining;
        }

        for batch in &complete {
            let current = self.append_info(&batch.header);
            appended = Some(match appended {
                None => current,
                Some(so_far) => LogAppendInfo {
                    last_offset: current.last_offset,
                    max_timestamp: so_far.max_timestamp.max(current.max_timestamp),
                    size: so_far.size + current.size,
                    record_count: so_far.record_count.saturating_add(current.record_count),
                    leader_epoch: current.leader_epoch,
                    ..so_far
                },
            });
        }
        Ok(appended)
    }

    fn check_segment_size(&self, size: usize) -> Result<(), AppendError> {
        let max = usize::try_from(self.config.segment_bytes).unwrap_or(usize::MAX);
        if size > max { Err(AppendError::LargerThanSegment { size, max }) } else { Ok(()) }
    }

    /// Adds the batch's epoch to the cache, in memory only. The checkpoint is written when the segment rolls.
    /// Until then, recovery reads the epoch from the batch.
    fn assign_epoch(&mut self, header: &BatchHeader) {
        self.epochs.assign(LeaderEpoch(header.partition_leader_epoch), Offset(header.base_offset));
    }

    fn write(&mut self, prepared: &PreparedBatch, info: &BatchInfo) -> Result<(), LogError> {
        let head: [u8; HEADER_LEN] = prepared.header.to_bytes();
        self.write_parts(&[IoSlice::new(&head), IoSlice::new(&prepared.body)], std::slice::from_ref(info))
    }

    fn write_parts(&mut self, parts: &[IoSlice<'_>], infos: &[BatchInfo]) -> Result<(), LogError> {
        let dir = &self.dir;
        let active = self.segments.active_mut().ok_or_else(|| no_segment(dir))?;
        let mut position = active.size();
        let written = active.append(parts, infos, &self.config);
        self.poison_on_error(written)?;

        for info in infos {
            self.tail_cache.push(info, position);
            let size = u64::try_from(info.size).unwrap_or_default();
            position += size;
            self.unflushed_bytes += size;
            self.end = info.last_offset.plus(1);
        }
        Ok(())
    }

    /// Updates the producers' state and the index of aborted transactions after a batch was written.
    fn update_producer_state(
        &mut self,
        header: &BatchHeader,
        marker: Option<Marker>,
    ) -> Result<(), LogError> {
        let completed = self.producers.apply(header, marker);
        let Some(txn) = completed.filter(|txn| txn.aborted) else { return Ok(()) };

        let entry = self.producers.aborted_index_entry(&txn);
        let indexed = self.active_segment_mut()?.txn_index_mut().push(&entry);
        // The marker is already in the log. Without its index entry, aborted records would appear committed.
        if let Err(error) = &indexed {
            self.poisoned = Some(error.to_string());
        }
        indexed
    }

    fn append_info(&self, header: &BatchHeader) -> LogAppendInfo {
        let append_time = header.timestamp_type() == TimestampType::LogAppendTime;
        LogAppendInfo {
            base_offset: Offset(header.base_offset),
            last_offset: Offset(header.last_offset()),
            max_timestamp: TimestampMs(header.max_timestamp),
            log_append_time: if append_time { TimestampMs(header.max_timestamp) } else { TimestampMs::NONE },
            log_start_offset: self.start,
            leader_epoch: LeaderEpoch(header.partition_leader_epoch),
            duplicate: false,
            size: header.size_in_bytes(),
            record_count: header.record_count,
        }
    }

    /// The result for a duplicate batch.
    fn duplicate_append_info(&self, header: &BatchHeader, original: BatchMeta) -> LogAppendInfo {
        let base_offset = Offset(original.first_offset());
        LogAppendInfo {
            base_offset,
            last_offset: Offset(original.last_offset),
            max_timestamp: TimestampMs(original.timestamp),
            // Set regardless of the topic's timestamp type, as in Kafka.
            log_append_time: TimestampMs(original.timestamp),
            log_start_offset: self.start,
            leader_epoch: self.epochs.at(base_offset).unwrap_or(LeaderEpoch(header.partition_leader_epoch)),
            duplicate: true,
            size: 0,
            record_count: header.record_count,
        }
    }

    /// Parses the complete batches in `records`. Checks their CRCs, and that their offsets increase from the
    /// log end offset.
    fn check_replicated(&self, records: &Bytes) -> Result<Vec<Batch>, AppendError> {
        let mut complete = Vec::new();
        let mut end = self.end;
        for batch in batches(records) {
            let batch = match batch {
                Ok(batch) => batch,
                Err(BatchError::Truncated { .. }) => break,
                Err(BatchError::UnsupportedMagic(magic)) => {
                    return Err(AppendError::UnsupportedFormat(magic));
                }
                Err(reason) => return Err(AppendError::Corrupt(reason.to_string())),
            };

            batch.verify_crc().map_err(|reason| AppendError::Corrupt(reason.to_string()))?;
            let offset = Offset(batch.header.base_offset);
            if offset < end || batch.header.last_offset_delta < 0 {
                return Err(AppendError::OffsetsOutOfOrder { offset, log_end: end });
            }

            end = Offset(batch.header.next_offset());
            complete.push(batch);
        }
        Ok(complete)
    }

    /// Rolls if necessary. Returns how many of the batches can be written to the active segment at once.
    fn prepare_follower_append(
        &mut self,
        first: &Batch,
        rest: &[Batch],
        now: TimestampMs,
    ) -> Result<usize, AppendError> {
        let size: usize = rest.iter().map(|batch| batch.bytes.len()).sum();
        let last = rest.last().unwrap_or(first);
        let max_timestamp = rest.iter().map(|batch| batch.header.max_timestamp).max().unwrap_or_default();
        let limit = usize::try_from(self.config.segment_bytes).unwrap_or(usize::MAX);
        let fit_one_segment =
            size <= limit && last.header.last_offset() - first.header.base_offset <= i64::from(i32::MAX);

        let info = batch_info_of(&first.header);
        if fit_one_segment {
            self.maybe_roll(&info, Offset(last.header.last_offset()), TimestampMs(max_timestamp), size, now)?;
            return Ok(rest.len());
        }

        self.maybe_roll(&info, info.last_offset, info.max_timestamp, info.size, now)?;
        Ok(1)
    }

    fn write_replicated(&mut self, replicated: &[Batch]) -> Result<(), LogError> {
        // A vectored write accepts at most 1024 buffers (`IOV_MAX`). A fetch rarely has more batches.
        for replicated in replicated.chunks(1024) {
            let infos: Vec<_> = replicated.iter().map(|batch| batch_info_of(&batch.header)).collect();
            let parts: Vec<_> = replicated.iter().map(|batch| IoSlice::new(&batch.bytes)).collect();
            self.write_parts(&parts, &infos)?;

            for batch in replicated {
                self.assign_epoch(&batch.header);
                self.update_producer_state(&batch.header, marker_of(&batch.header, || batch.body()))?;
            }
        }
        Ok(())
    }
}

fn batch_info_of(header: &BatchHeader) -> BatchInfo {
    BatchInfo {
        base_offset: Offset(header.base_offset),
        last_offset: Offset(header.last_offset()),
        max_timestamp: TimestampMs(header.max_timestamp),
        size: header.size_in_bytes(),
    }
}

/// The transaction marker in a control batch; `None` for data and for other control records.
pub(super) fn marker_of(header: &BatchHeader, body: impl FnOnce() -> Bytes) -> Option<Marker> {
    if !header.is_control() || !header.has_producer_id() {
        return None;
    }
    Marker::parse(header, body())
}
