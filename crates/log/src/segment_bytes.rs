//! Decodes the files of a segment from memory, for readers of tiered storage. All input is untrusted.

use crate::index::{Entry, OffsetEntry, TimeEntry, txn};
use crate::producer::snapshot;
use crate::record_stream::RecordStream;
use crate::{AbortedTxn, EpochStart, LeaderEpoch, Offset, TimestampMs, TimestampOffset};
use crate::{checkpoint, compression, epochs};
use ottla_wire::batch::Batch;

/// Downsamples an offset index, leaving at least `spacing` log bytes between its entries.
#[must_use]
pub fn downsample_offset_index(index: &[u8], spacing: i32) -> Vec<u8> {
    let mut thin = Vec::new();
    let mut next = spacing;
    for entry in entries::<OffsetEntry>(index) {
        if entry.position >= next {
            entry.write(&mut thin);
            next = entry.position.saturating_add(spacing);
        }
    }
    thin
}

/// The position of an indexed batch that ends below `offset`, or 0. `base` is the segment's base offset.
#[must_use]
pub fn position_before(index: &[u8], base: Offset, offset: Offset) -> u64 {
    let below =
        entries::<OffsetEntry>(index).take_while(|entry| base.plus(entry.relative_offset.into()) < offset);
    below.last().and_then(|entry| u64::try_from(entry.position).ok()).unwrap_or(0)
}

/// An offset below which all records are older than `at`, according to a time index.
#[must_use]
pub fn offset_before_time(index: &[u8], base: Offset, at: TimestampMs) -> Offset {
    let older = entries::<TimeEntry>(index).take_while(|entry| entry.timestamp < at.0);
    base.plus(older.last().map_or(0, |entry| entry.relative_offset.max(0).into()))
}

/// The entries of a transaction index, or `None` if it is damaged.
#[must_use]
pub fn aborted_transactions(index: &[u8]) -> Option<Vec<AbortedTxn>> {
    let mut all: Vec<_> = index.chunks(txn::ENTRY_LEN).map(txn::decode).collect::<Option<_>>()?;
    // An Apache Kafka follower can record a last stable offset beyond the marker: the start of a later
    // transaction.
    for txn in all.iter_mut() {
        txn.last_stable_offset = txn.last_stable_offset.min(txn.last_offset.plus(1));
    }
    let is_sane = |txn: &AbortedTxn| (Offset::ZERO..=txn.last_offset).contains(&txn.first_offset);
    (all.iter().all(is_sane) && all.is_sorted_by_key(|txn| txn.last_offset)).then_some(all)
}

/// The entries of a leader epoch checkpoint, or `None` if it is damaged.
#[must_use]
pub fn leader_epochs(checkpoint: &[u8]) -> Option<Vec<EpochStart>> {
    let all = checkpoint::decode(str::from_utf8(checkpoint).ok()?, epochs::parse).ok()?;
    all.is_sorted_by(|one, next| one.epoch < next.epoch && one.start <= next.start).then_some(all)
}

/// Whether these bytes are an intact producer snapshot.
#[must_use]
pub fn is_producer_snapshot(raw: &[u8]) -> bool {
    snapshot::decode(raw).is_ok()
}

/// The first record of a batch, at or above `from`, whose timestamp satisfies `matches`.
///
/// # Errors
/// The batch is damaged, needs too much memory, or decompresses to more than `max_bytes`.
pub fn find_record(
    batch: &Batch,
    from: Offset,
    max_bytes: usize,
    matches: impl Fn(TimestampMs) -> bool,
) -> Result<Option<TimestampOffset>, String> {
    let header = &batch.header;
    let body = batch.body();
    let codec = header.compression().map_err(|reason| reason.to_string())?;
    let describe_error = |cause| compression::decode_error(codec, cause, max_bytes).to_string();
    let mut records =
        RecordStream::buffered(compression::reader(codec, &body, max_bytes).map_err(describe_error)?);

    for _ in 0..header.record_count {
        let record = records.skim(u64::MAX).map_err(describe_error)?;
        let timestamp = TimestampMs(header.timestamp_of(record.timestamp_delta));
        let offset = Offset(header.base_offset).plus(record.offset_delta.into());
        if matches(timestamp) && offset >= from {
            let leader_epoch = LeaderEpoch(header.partition_leader_epoch);
            return Ok(Some(TimestampOffset { timestamp, offset, leader_epoch }));
        }
    }
    Ok(None)
}

fn entries<E: Entry>(index: &[u8]) -> impl Iterator<Item = E> {
    index.chunks_exact(E::SIZE).filter_map(E::read)
}
