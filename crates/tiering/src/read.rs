//! Reads the remote part of a replica's log: records, aborted transactions and timestamps.
//!
//! A missing segment is an error, never a silent gap. After any damage, the segment's cached parts are
//! dropped, so that the next attempt downloads them again.

use std::ops::{ControlFlow, Range};
use std::sync::Arc;

use ottla_log::{AbortedTxn, Offset, TimestampMs, TimestampOffset, segment_bytes};

use crate::cache::Part;
use crate::cursor::BatchCursor;
use crate::remote_log::Link;
use crate::segment_store::SMALL_BLOCK_BYTES;
use crate::source::DownloadUnit;
use crate::streams::ResumePoint;
use crate::{Lineage, RemoteLog, RemoteSegment, SegmentStore, TieringError};

/// The read-ahead limit per reader, in bytes.
const MAX_READ_AHEAD: usize = 32 << 20;
/// The read-ahead limit per reader, in segments.
const MAX_SEGMENTS_AHEAD: usize = 32;
/// The maximum number of segments without records that one read skips. Each costs a few requests.
const MAX_EMPTY_SEGMENTS: usize = 100;
/// The maximum decompressed size of a batch in a search by timestamp.
const MAX_DECOMPRESSED: usize = 256 << 20;

/// The remote part of one replica's log.
pub struct RemoteReader<'a> {
    /// The object store with the segments.
    pub store: &'a SegmentStore,
    /// The offsets and leader epoch history of the replica's log.
    pub lineage: Lineage,
    /// The partition's remote segments, read after `lineage`.
    pub remote: Arc<RemoteLog>,
}

/// Which records to read.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ReadRequest {
    /// The read starts at the batch that contains the first offset, and returns only batches that end in the
    /// range.
    pub offsets: Range<Offset>,
    /// The size limit. The first batch is returned even if it is larger.
    pub max_bytes: usize,
    /// How many reads are running or queued.
    pub readers: usize,
}

/// Complete batches. All non-empty batches come from one segment.
#[derive(Debug, Default)]
pub struct RemoteRecords {
    /// Empty if there is no batch below `next_offset`, as in a formerly compacted log.
    pub batches: Vec<u8>,
    /// Where the next read starts.
    pub next_offset: Offset,
    /// Whether any batch is transactional. Otherwise no transaction index needs to be read.
    pub is_transactional: bool,
    has_records: bool,
}

impl RemoteReader<'_> {
    /// Reads the first batches of a range that starts below the local log start offset.
    ///
    /// # Errors
    /// The store failed, or the first batch is damaged, missing or expired.
    pub async fn records(&self, request: &ReadRequest) -> Result<RemoteRecords, TieringError> {
        let mut records = RemoteRecords { next_offset: request.offsets.start, ..RemoteRecords::default() };
        while records.batches.is_empty()
            && records.next_offset < request.offsets.end.min(self.lineage.local_start)
        {
            let (segment, end) = self.segment_at(records.next_offset).await?;
            let end = end.min(request.offsets.end);
            let read = self.read_segment(segment, end, request, &mut records).await;
            let read = self.evict_if_corrupt(segment, read);

            // The intact batches before an error are served.
            if records.batches.is_empty() {
                read?;
                records.next_offset = end;
            } else if records.next_offset == end {
                self.read_past_empty_batches(request, &mut records).await;
            }
        }

        Ok(records)
    }

    /// A restore replaces lost records with empty batches, and librdkafka fails after about ten responses
    /// without records. Errors are left to the next read.
    ///
    /// A marker counts as a record. A restore can repeat an abort marker in two segments, and each lists the
    /// transaction in its own index.
    async fn read_past_empty_batches(&self, request: &ReadRequest, records: &mut RemoteRecords) {
        for _ in 0..MAX_EMPTY_SEGMENTS {
            if records.has_records || records.next_offset >= request.offsets.end.min(self.lineage.local_start)
            {
                return;
            }

            let Ok((segment, end)) = self.segment_at(records.next_offset).await else { return };
            let read = self.read_segment(segment, end.min(request.offsets.end), request, records).await;
            if self.evict_if_corrupt(segment, read).is_err() || records.next_offset < end {
                return;
            }
        }
    }

    async fn read_segment(
        &self,
        segment: &RemoteSegment,
        end: Offset,
        request: &ReadRequest,
        records: &mut RemoteRecords,
    ) -> Result<(), TieringError> {
        let from = records.next_offset;
        let is_sequential = self.is_sequential(segment, from);
        let open_segment = self.store.open(segment).await?;

        let cache_allowance = self.store.streams.lock().cache_allowance(segment.partition, request);
        let position = self.store.streams.lock().position(segment, from);
        let unit = if cache_allowance.is_some() {
            DownloadUnit::Block
        } else {
            self.smallest_unit(segment, request)
        };
        let mut cursor = match position {
            Some(position) => BatchCursor::at(self.store, &open_segment, position, from, unit),
            None => BatchCursor::seek(self.store, &open_segment, from, unit).await?,
        };

        if cursor.source.uses_blocks() {
            // A single seek should not download much more than it returns.
            let ahead = cache_allowance.filter(|_| is_sequential).unwrap_or(0).min(MAX_READ_AHEAD);
            self.read_ahead(segment, cursor.position, request.max_bytes.max(ahead));
        }

        let remaining_bytes = usize::try_from(segment.size - cursor.position).unwrap_or(usize::MAX);
        records.batches.reserve_exact(request.max_bytes.min(remaining_bytes));
        Self::copy_batches(&mut cursor, end, request, records).await?;

        if !records.batches.is_empty() {
            self.advance_stream(segment, &cursor, request, records);
        }
        Ok(())
    }

    /// A share group acquires only the first records of a read, and then reads the others again.
    fn smallest_unit(&self, segment: &RemoteSegment, request: &ReadRequest) -> DownloadUnit {
        let overlaps = self.store.streams.lock().has_returned(segment.partition, request.offsets.start);
        if overlaps && request.max_bytes as u64 <= SMALL_BLOCK_BYTES {
            DownloadUnit::SmallBlock
        } else {
            DownloadUnit::Range(request.max_bytes)
        }
    }

    fn is_sequential(&self, segment: &RemoteSegment, from: Offset) -> bool {
        let was_read =
            |segment: &RemoteSegment| self.store.cache.peek(&(segment.id, Part::Manifest)).is_some();
        was_read(segment)
            || self.remote.find(&self.lineage, from.plus(-1)).is_some_and(|(previous, _)| was_read(previous))
    }

    /// Records the consumer's position, so that its next sequential read needs no index lookup.
    fn advance_stream(
        &self,
        segment: &RemoteSegment,
        cursor: &BatchCursor<'_>,
        request: &ReadRequest,
        records: &RemoteRecords,
    ) {
        cursor.source.keep_remainder(cursor.position);

        // The cursor has passed one more batch if that one ended beyond the request's offsets.
        let resume = (cursor.next_offset == records.next_offset)
            .then_some(ResumePoint { segment: segment.id, position: cursor.position });
        let offsets = request.offsets.start..records.next_offset;

        let mut streams = self.store.streams.lock();
        streams.advance(segment.partition, offsets, records.batches.len(), resume);
        if records.next_offset >= self.lineage.local_start {
            streams.finish(segment.partition, records.next_offset);
        }
    }

    async fn copy_batches(
        cursor: &mut BatchCursor<'_>,
        end: Offset,
        request: &ReadRequest,
        records: &mut RemoteRecords,
    ) -> Result<(), TieringError> {
        while records.next_offset < end
            && let Some(size) = cursor.next_size().await?
            && (records.batches.is_empty() || records.batches.len() + size <= request.max_bytes)
        {
            let batch = cursor.read_batch(size).await?;
            let next = Offset(batch.header.next_offset());
            if next > end {
                break;
            } else if next > records.next_offset {
                records.batches.extend_from_slice(&batch.bytes);
                records.is_transactional |= batch.header.is_transactional();
                records.has_records |= batch.header.record_count > 0;
                records.next_offset = next;
                cursor.source.count_used(size);
            }
        }

        Ok(())
    }

    fn read_ahead<'s>(&'s self, mut segment: &'s RemoteSegment, position: u64, bytes: usize) {
        let mut range = position..position + bytes as u64;
        for _ in 0..MAX_SEGMENTS_AHEAD {
            self.store.read_ahead(segment, range.clone(), bytes >= MAX_READ_AHEAD / 2);

            let end = segment.offsets.end;
            range = 0..range.end.saturating_sub(segment.size);
            let continues = !range.is_empty() && end < self.lineage.local_start;
            match continues.then(|| self.remote.find(&self.lineage, end)).flatten() {
                Some((next, _)) if next.offsets.start == end => segment = next,
                _ => return,
            }
        }
    }

    /// Collects the aborted transactions with records in `range` whose markers are at or above `from`. If the
    /// local segments can have more, returns `Continue` with the offset to search them from.
    ///
    /// # Errors
    /// The store failed, or an index is damaged or missing.
    pub async fn aborted(
        &self,
        range: &Range<Offset>,
        mut from: Offset,
        transactions: &mut Vec<AbortedTxn>,
    ) -> Result<ControlFlow<(), Offset>, TieringError> {
        while from < self.lineage.local_start {
            let (segment, end) = self.segment_at(from).await?;
            let index_entries = self.evict_if_corrupt(segment, self.transaction_index(segment).await)?;
            for txn in index_entries.into_iter().filter(|txn| (from..end).contains(&txn.last_offset)) {
                transactions.extend(Some(txn).filter(|txn| txn.first_offset < range.end));
                if txn.last_stable_offset >= range.end {
                    return Ok(ControlFlow::Break(()));
                }
            }
            from = end;
        }

        Ok(ControlFlow::Continue(from))
    }

    async fn transaction_index(&self, segment: &RemoteSegment) -> Result<Vec<AbortedTxn>, TieringError> {
        if !segment.has_aborts {
            return Ok(Vec::new());
        }
        let open_segment = self.store.open(segment).await?;
        let all = segment_bytes::aborted_transactions(
            &self.store.get(&open_segment, Part::TransactionIndex).await?,
        );
        all.filter(|all| all.iter().all(|txn| segment.offsets.contains(&txn.last_offset))).ok_or_else(|| {
            TieringError::unreadable(&open_segment.keys.indexes, "the transaction index is damaged")
        })
    }

    /// The largest timestamp of the segments that are only remote, from their metadata.
    #[must_use]
    pub fn max_timestamp(&self) -> TimestampMs {
        let mut max = TimestampMs::NONE;
        let mut from = self.remote.first_offset(&self.lineage);
        while from < self.lineage.local_start
            && let Some((segment, end)) = self.remote.find(&self.lineage, from)
        {
            max = max.max(segment.max_timestamp);
            from = end;
        }
        max
    }

    /// The first remote record with this timestamp or a later one.
    ///
    /// # Errors
    /// The store failed, or a segment is damaged or missing.
    pub async fn find_timestamp(&self, at: TimestampMs) -> Result<Option<TimestampOffset>, TieringError> {
        let mut from = self.remote.first_offset(&self.lineage);
        while from < self.lineage.local_start {
            let (segment, end) = self.segment_at(from).await?;
            if segment.max_timestamp >= at {
                let found = self.evict_if_corrupt(segment, self.search(segment, from, at).await)?;
                if found.is_some_and(|found| found.offset < end) {
                    return Ok(found);
                }
            }
            from = end;
        }

        Ok(None)
    }

    async fn search(
        &self,
        segment: &RemoteSegment,
        from: Offset,
        at: TimestampMs,
    ) -> Result<Option<TimestampOffset>, TieringError> {
        let open_segment = self.store.open(segment).await?;
        let index = self.store.get(&open_segment, Part::TimeIndex).await?;
        let near = segment_bytes::offset_before_time(&index, segment.offsets.start, at).max(from);
        let mut cursor = BatchCursor::seek(self.store, &open_segment, near, DownloadUnit::Block).await?;

        while let Some(size) = cursor.next_size().await? {
            let position = cursor.position;
            let batch = cursor.read_batch(size).await?;
            if batch.header.max_timestamp >= at.0 {
                let found =
                    segment_bytes::find_record(&batch, from, MAX_DECOMPRESSED, |timestamp| timestamp >= at);
                if let Some(found) = found.map_err(|reason| cursor.corrupt(position, reason))? {
                    return Ok(Some(found));
                }
            }
        }

        Ok(None)
    }

    /// The segment to read `offset` from, and the offset up to which it may be read.
    async fn segment_at(&self, offset: Offset) -> Result<(&RemoteSegment, Offset), TieringError> {
        if let Some((segment, end)) = self.remote.find(&self.lineage, offset) {
            return Ok((segment, end));
        }
        if offset < self.remote.first_offset(&self.lineage) {
            return Err(TieringError::Expired(offset));
        }

        let linked = self.remote.find_linked(&self.lineage, offset);
        let (segment, link) = linked.ok_or(TieringError::NoSegment(offset))?;
        if link == Link::Gap
            && self.evict_if_corrupt(segment, self.has_batches_from(segment, offset).await)?
        {
            return Err(TieringError::NoSegment(offset));
        }
        Ok((segment, segment.offsets.end))
    }

    async fn has_batches_from(&self, segment: &RemoteSegment, offset: Offset) -> Result<bool, TieringError> {
        let open_segment = self.store.open(segment).await?;
        let mut cursor = BatchCursor::seek(self.store, &open_segment, offset, DownloadUnit::Block).await?;
        while cursor.next_offset <= offset
            && let Some(size) = cursor.next_size().await?
        {
            cursor.read_batch(size).await?;
        }
        Ok(cursor.next_offset > offset)
    }

    fn evict_if_corrupt<T>(
        &self,
        segment: &RemoteSegment,
        result: Result<T, TieringError>,
    ) -> Result<T, TieringError> {
        if result.as_ref().is_err_and(TieringError::is_corruption) {
            self.store.cache.invalidate(segment.id);
        }
        result
    }
}
