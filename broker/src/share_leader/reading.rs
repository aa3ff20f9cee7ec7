//! Finds the batches for a ShareFetch and acquires their records. Only batch headers are read: the response
//! is a region of the segment file, as in Fetch.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use ottla_coordinators::share_state::{AcquireRequest, Batch, DeliverySettings, OffsetRange};
use ottla_log::Offset;
use ottla_wire::batch::{BatchHeader, HEADER_LEN};
use ottla_wire::{ErrorCode, FileRegion, Records};

use super::hosted::{HostedSharePartition, isolation};
use crate::blocking;
use crate::partition::{LogRead, PartitionError};

/// After a batch of at most this size, read ahead instead of reading only the next header.
const SMALL_BATCH: usize = 2 << 10;
const READ_AHEAD_BYTES: usize = 32 << 10;
/// The size limit of one read from tiered storage. All its bytes are copied, even if few records are
/// acquired.
const REMOTE_BYTES: usize = 256 << 10;

/// The result of a share fetch for one partition.
#[derive(Debug, Default)]
pub struct ShareFetchResult {
    /// Whole batches. They may have records that the member has not acquired.
    pub records: Records,
    /// The offsets that it has acquired, with their delivery counts.
    pub acquired: Vec<OffsetRange<i16>>,
}

/// Batches read from the log, with the byte range of each in `records`.
#[derive(Default)]
struct ScannedBatches {
    records: Records,
    batches: Vec<Batch>,
    byte_ranges: Vec<Range<usize>>,
}

impl HostedSharePartition {
    /// Acquires records from batches totaling at most `max_bytes`. With `min_one`, the first batch may be
    /// larger.
    ///
    /// # Errors
    /// The log cannot be read.
    pub async fn fetch(
        self: &Arc<Self>,
        request: &AcquireRequest,
        settings: &DeliverySettings,
        (max_bytes, min_one): (usize, bool),
    ) -> Result<ShareFetchResult, ErrorCode> {
        let mut fetched = ShareFetchResult::default();
        let mut last = None;
        if self.next_readable(settings).is_some() {
            let _guard = self.read_lock.lock().await;
            // A round may find nothing but markers and aborted batches.
            while fetched.acquired.is_empty()
                && let Some(from) =
                    self.next_readable(settings).filter(|from| last.replace(*from) != Some(*from))
            {
                let count = self
                    .update_records(settings, |records, _| records.offsets_to_read(from, request.records))
                    .unwrap_or(0);
                let read =
                    self.read(from, settings, (max_bytes, min_one), move |read| scan(read, from, count));
                let scanned = match read.await {
                    // Tiered storage wakes the request when the records arrive.
                    Err(ErrorCode::ReplicaNotAvailable) => break,
                    scanned => scanned?,
                };

                let acquired = self.update_records(settings, |records, now| {
                    records.acquire(request, from, &scanned.batches, settings, now)
                });
                fetched = scanned.trim_to(acquired.unwrap_or_default());
            }
        }

        self.flush_in_background();
        Ok(fetched)
    }

    /// The number of bytes that a fetch would find, up to about `max_bytes`.
    pub async fn readable_bytes(&self, settings: &DeliverySettings, max_bytes: usize) -> usize {
        let Some(from) = self.next_readable(settings) else { return 0 };
        if self.partition.is_remote(Offset(from)) {
            return max_bytes;
        }
        self.read(from, settings, (max_bytes, true), |read| Ok(read.records.len())).await.unwrap_or(max_bytes)
    }

    /// The first available offset, if it is readable.
    fn next_readable(&self, settings: &DeliverySettings) -> Option<i64> {
        let next = self.update_records(settings, |records, _| records.next_offset(settings))??;
        (next < self.readable_end(settings)?).then_some(next)
    }

    /// The offset below which the group may read. `None` if the log is closed or offline.
    pub(super) fn readable_end(&self, settings: &DeliverySettings) -> Option<i64> {
        let end = if settings.reads_committed {
            self.partition.reader().ok()?.last_stable_offset()
        } else {
            self.partition.high_watermark()
        };
        Some(end.0)
    }

    /// Reads the log on the blocking pool. Returns `T::default()` if the offset has been deleted in the
    /// meantime.
    pub(super) async fn read<T: Default + Send + 'static>(
        &self,
        from: i64,
        settings: &DeliverySettings,
        (max_bytes, min_one): (usize, bool),
        process: impl FnOnce(LogRead) -> io::Result<T> + Send + 'static,
    ) -> Result<T, ErrorCode> {
        let partition = Arc::clone(&self.partition);
        let isolation = isolation(settings);
        let max_bytes =
            if partition.is_remote(Offset(from)) { max_bytes.min(REMOTE_BYTES) } else { max_bytes };

        let read = move || {
            // The lookup detects corruption, which the read below reports.
            drop(partition.reader().map(|reader| reader.prepare_read(Offset(from), max_bytes)));
            match partition.read(Offset(from), max_bytes, isolation, min_one) {
                Ok(read) => process(read).map(Ok),
                Err(PartitionError::OffsetOutOfRange(_)) => Ok(Ok(T::default())),
                Err(error) => Ok(Err(error.code())),
            }
        };
        blocking::disk_read(self.partition.device(), read).await.unwrap_or(Err(ErrorCode::KafkaStorageError))
    }
}

/// Finds the batches that contain the first `remaining` records starting at `from`. Blocks on disk I/O.
fn scan(read: LogRead, from: i64, mut remaining: i64) -> io::Result<ScannedBatches> {
    let mut scanned = ScannedBatches { records: read.records, ..ScannedBatches::default() };
    let mut position = 0;
    let mut window = (0, Bytes::new());
    let mut ahead = HEADER_LEN;

    while remaining > 0 && position < scanned.records.len() {
        if position + HEADER_LEN > window.0 + window.1.len() {
            window = (
                position,
                slice_records(&scanned.records, position..scanned.records.len().min(position + ahead))
                    .read()?,
            );
        }
        let header = match BatchHeader::parse(window.1.get(position - window.0..).unwrap_or_default()) {
            // Return the valid batches. The next read starts at the corrupt one.
            Err(_) if position > 0 => break,
            header => header.map_err(io::Error::other)?,
        };

        let first = header.base_offset;
        let last = header.last_offset();
        let size = header.size_in_bytes();
        let is_aborted = header.is_transactional()
            && read.aborted.iter().any(|txn| {
                txn.producer_id == header.producer_id
                    && (txn.first_offset.0..=txn.last_offset.0).contains(&first)
            });
        let has_records = header.record_count > 0 && !header.is_control() && !is_aborted;

        scanned.batches.push(OffsetRange { first, last, value: has_records });
        scanned.byte_ranges.push(position..position + size);
        remaining -= if has_records { last + 1 - first.max(from) } else { 0 };
        (position, ahead) =
            (position + size, if size <= SMALL_BATCH { READ_AHEAD_BYTES } else { HEADER_LEN });
    }
    Ok(scanned)
}

impl ScannedBatches {
    /// The batches from the first acquired offset to the last.
    fn trim_to(self, acquired: Vec<OffsetRange<i16>>) -> ShareFetchResult {
        let range_of =
            |offset| self.byte_ranges.get(self.batches.partition_point(|batch| batch.last < offset));
        let first = acquired.first().and_then(|span| range_of(span.first));
        let last = acquired.last().and_then(|span| range_of(span.last));
        let records =
            first.zip(last).map(|(first, last)| slice_records(&self.records, first.start..last.end));
        ShareFetchResult { records: records.unwrap_or_default(), acquired }
    }
}

fn slice_records(records: &Records, range: Range<usize>) -> Records {
    let range = range.start.min(records.len())..range.end.min(records.len());
    match records {
        Records::Bytes(bytes) => Records::Bytes(bytes.slice(range)),
        Records::Region(FileRegion { file, position, .. }) => Records::Region(FileRegion {
            file: Arc::clone(file),
            position: position + range.start as u64,
            len: range.len(),
        }),
    }
}
