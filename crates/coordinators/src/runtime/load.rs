//! Loads a state machine by replaying its log.

use ottla_common::clock::Now;
use ottla_log::compression::CompressionError;
use ottla_log::record_reader::records;
use ottla_wire::batch::{Batch, BatchError, batches};

use crate::record::RecordError;
use crate::runtime::{StateLog, StateMachine};

/// The limit for a decompressed batch. A coordinator's batches are far smaller.
const MAX_BODY_BYTES: usize = 256 << 20;

/// An error loading a coordinator partition.
#[derive(Debug, thiserror::Error)]
pub enum LoadError {
    /// The log cannot be read.
    #[error("failed to read at offset {offset}: {source}")]
    Read {
        /// The offset of the read.
        offset: i64,
        /// The I/O error.
        source: std::io::Error,
    },
    /// A read returned no records before the end of the log.
    #[error("no records are readable at offset {offset}, although the log ends at {end}")]
    Stuck {
        /// The offset of the read.
        offset: i64,
        /// The log end offset.
        end: i64,
    },
    /// A batch is corrupt.
    #[error(transparent)]
    Batch(#[from] BatchError),
    /// A batch cannot be decompressed.
    #[error(transparent)]
    Compression(#[from] CompressionError),
    /// A record cannot be decoded.
    #[error("invalid record at offset {offset}: {source}")]
    Record {
        /// The record's offset.
        offset: i64,
        /// The decoding error.
        source: RecordError,
    },
}

/// Replays the whole log, `buffer` bytes at a time, and returns the log end offset. Blocks on disk I/O.
pub(super) fn replay(
    machine: &mut impl StateMachine,
    log: &dyn StateLog,
    buffer: usize,
    now: Now,
) -> Result<i64, LoadError> {
    let (mut offset, end) = log.bounds();
    while offset < end {
        let bytes = log.read(offset, buffer).map_err(|source| LoadError::Read { offset, source })?;
        let read_offset = offset;
        let mut byte_position = 0;
        let replayed = batches(&bytes).try_for_each(|batch| {
            let batch = batch?;
            if batch.header.last_offset() >= offset {
                replay_batch(machine, &batch, now)?;
                offset = batch.header.next_offset();
            }
            byte_position += batch.bytes.len();
            Ok(())
        });

        replayed
            .and(if offset == read_offset { Err(LoadError::Stuck { offset, end }) } else { Ok(()) })
            .inspect_err(|error| log.report_corruption(read_offset, byte_position, error))?;
    }
    Ok(end)
}

fn replay_batch<M: StateMachine>(machine: &mut M, batch: &Batch, now: Now) -> Result<(), LoadError> {
    batch.verify_crc()?;
    let header = &batch.header;

    for record in records(batch, MAX_BODY_BYTES)? {
        let record = record?;
        let decoded = if header.is_control() {
            record.marker_commits().and_then(|commit| M::marker(header.producer_id, commit))
        } else {
            let decoded = record.key.ok_or(RecordError::NoKey).and_then(|key| M::decode(key, record.value));
            decoded.map_err(|source| LoadError::Record { offset: record.offset, source })?
        };
        if let Some(decoded) = decoded {
            machine.apply(decoded, header.is_transactional().then_some(header.producer_id), now);
        }
    }
    Ok(())
}
