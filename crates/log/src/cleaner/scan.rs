//! Streams the fields that the cleaner needs from a batch's records. No record or key has to fit into memory.

use super::offset_map::{KeyHash, KeyHashing};
use crate::compression::{self, Compression, CompressionError};
use crate::record_stream::RecordStream;
use crate::types::Offset;
use bytes::Bytes;
use ottla_wire::batch::{Batch, BatchHeader};
use std::io::{self, BufRead, Read};
use std::ops::ControlFlow;

/// A body that decompresses to at most this size, as nearly all do, is not decompressed again for a rewrite.
const MAX_KEPT_BYTES: usize = 4 << 20;
/// The records that are passed on together, so that their keys can be prefetched from the offset map.
const GROUP_LEN: usize = 64;

/// What decides whether a record is retained.
#[derive(Clone, Copy, Debug)]
pub(super) struct ScannedRecord {
    pub offset: Offset,
    pub key: Option<KeyHash>,
    pub has_value: bool,
}

/// The records of a batch, possibly compressed.
#[derive(Debug)]
pub(super) struct Body {
    pub codec: Compression,
    pub bytes: Bytes,
}

/// Scans batches, and hashes their keys.
#[derive(Clone, Copy, Debug)]
pub(super) struct Scanner<'a> {
    pub hashing: &'a KeyHashing,
    pub max_decompressed_bytes: usize,
}

impl Scanner<'_> {
    /// Calls `each` for the batch's records, a group at a time, until it breaks.
    pub(super) fn scan(
        self,
        batch: &Batch,
        each: impl FnMut(&[ScannedRecord]) -> ControlFlow<()>,
    ) -> Result<(), CompressionError> {
        self.scan_keeping(batch, 0, each).map(drop)
    }

    /// Calls `each` for all groups. Returns the body in the form that is the cheapest to read again.
    pub(super) fn scan_for_rewrite(
        self,
        batch: &Batch,
        mut each: impl FnMut(&[ScannedRecord]),
    ) -> Result<Body, CompressionError> {
        self.scan_keeping(batch, MAX_KEPT_BYTES, |group| {
            each(group);
            ControlFlow::Continue(())
        })
    }

    fn scan_keeping(
        self,
        batch: &Batch,
        max_kept: usize,
        each: impl FnMut(&[ScannedRecord]) -> ControlFlow<()>,
    ) -> Result<Body, CompressionError> {
        let stored = Body { codec: batch.header.compression()?, bytes: batch.body() };
        let max = self.max_decompressed_bytes;
        let map_error = |source| compression::decode_error(stored.codec, source, max);

        if stored.codec == Compression::None {
            self.walk(RecordStream::new(stored.bytes.as_ref()), &batch.header, each).map_err(map_error)?;
            return Ok(stored);
        }

        let mut copy = Some(Vec::new());
        let input = compression::reader(stored.codec, &stored.bytes, max).map_err(map_error)?;
        let input = CopyingReader { input, copy: &mut copy, max: max_kept };
        self.walk(RecordStream::buffered(input), &batch.header, each).map_err(map_error)?;
        Ok(copy.map_or(stored, |copy| Body { codec: Compression::None, bytes: copy.into() }))
    }

    fn walk(
        self,
        mut records: RecordStream<impl BufRead>,
        header: &BatchHeader,
        mut each: impl FnMut(&[ScannedRecord]) -> ControlFlow<()>,
    ) -> io::Result<()> {
        let mut group = Vec::with_capacity(GROUP_LEN);
        for records_left in (0..header.record_count).rev() {
            let mut head = records.head()?;
            let mut hasher = self.hashing.start();
            let key = records.field(&mut head, &mut hasher)?.then(|| hasher.finish());
            let has_value = records.skip_field(&mut head)?;
            records.skip_rest(head)?;

            let offset = Offset(header.base_offset).plus(head.offset_delta.into());
            group.push(ScannedRecord { offset, key, has_value });
            if group.len() == GROUP_LEN || records_left == 0 {
                if each(&group).is_break() {
                    return Ok(());
                }
                group.clear();
            }
        }
        records.expect_end()
    }
}

/// Keeps a copy of its input, unless that exceeds `max` bytes.
struct CopyingReader<'a, R> {
    input: R,
    copy: &'a mut Option<Vec<u8>>,
    max: usize,
}

impl<R: Read> Read for CopyingReader<'_, R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let len = self.input.read(buffer)?;
        match self.copy {
            Some(copy) if copy.len() + len <= self.max => {
                copy.extend_from_slice(buffer.get(..len).unwrap_or_default());
            }
            _ => *self.copy = None,
        }
        Ok(len)
    }
}
