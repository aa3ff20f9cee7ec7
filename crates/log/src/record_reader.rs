//! Reads the records of a stored batch one at a time, because a compressed batch may not fit into memory.
//!
//! A reader holds a part of the [codecs' memory](crate::compression::limit_memory). Drop it before you wait
//! for I/O or use another codec.

use crate::compression::{self, CodecMemory, Compression, CompressionError, Decompressor};
use crate::record_stream::{RecordHead, RecordStream};
use ottla_wire::batch::{Batch, BatchError, BatchHeader, BatchRecord, HEADER_LEN, RecordIter};
use std::io::{self, BufReader};

/// A header of two bytes takes 64 when it is decoded.
const MAX_HEADERS: u64 = 1 << 16;

/// The records of a batch, up to the first error.
pub type Records<'a> = Box<dyn Iterator<Item = Result<BatchRecord, CompressionError>> + 'a>;

/// A cursor over a batch's records. It decodes only those that the caller asks for.
pub struct RecordReader<'a> {
    stream: RecordStream<BufReader<Decompressor<'a>>>,
    header: BatchHeader,
    codec: Compression,
    max_body_bytes: usize,
    records_left: i32,
    /// The current record, until it is read or skipped.
    current: Option<RecordHead>,
}

/// All records of a batch whose decompressed body has at most `max_body_bytes`. A record that is too large
/// for the memory limit is an error.
///
/// # Errors
/// As [`RecordReader::new`].
pub fn records(batch: &Batch, max_body_bytes: usize) -> Result<Records<'_>, CompressionError> {
    if batch.header.compression()? == Compression::None {
        return Ok(Box::new(batch.records()?.map(|record| record.map_err(CompressionError::from))));
    }

    let mut reader = Some(RecordReader::new(batch, max_body_bytes)?);
    Ok(Box::new(std::iter::from_fn(move || {
        let next = reader.as_mut()?.next_record().transpose();
        if !matches!(next, Some(Ok(_))) {
            reader = None;
        }
        next
    })))
}

impl<'a> RecordReader<'a> {
    /// Starts before the first record. The decompressed body may have at most `max_body_bytes`.
    ///
    /// # Errors
    /// The codec is unknown, or needs too much memory for this batch.
    pub fn new(batch: &'a Batch, max_body_bytes: usize) -> Result<Self, CompressionError> {
        let header = batch.header;
        let codec = header.compression()?;
        let body = batch.bytes.get(HEADER_LEN..).unwrap_or_default();
        let decompressor = compression::reader(codec, body, max_body_bytes)
            .map_err(|source| compression::decode_error(codec, source, max_body_bytes))?;

        let stream = RecordStream::buffered(decompressor);
        Ok(Self { stream, header, codec, max_body_bytes, records_left: header.record_count, current: None })
    }

    /// Moves to the next record and returns its offset, or `None` after the last one.
    ///
    /// # Errors
    /// The batch is damaged, too large, or needs too much memory.
    pub fn advance(&mut self) -> Result<Option<i64>, CompressionError> {
        self.current = self.next_head().map_err(|source| self.error(source))?;
        Ok(self.current.map(|head| self.header.base_offset.saturating_add(head.offset_delta.into())))
    }

    /// Decodes the current record. `None` if its key, value and headers exceed `max_bytes` or the memory
    /// limit's share for a batch, or if it has more than 65,536 headers.
    ///
    /// # Errors
    /// As [`Self::advance`].
    pub fn read(&mut self, max_bytes: usize) -> Result<Option<BatchRecord>, CompressionError> {
        let affordable = CodecMemory::current().max_decoder_bytes().max(self.header.size_in_bytes());
        let fits = |head: &mut RecordHead| head.remaining <= max_bytes.min(affordable) as u64;
        let Some(head) = self.current.take_if(fits) else { return Ok(None) };

        let mut encoded = Vec::new();
        self.stream.copy_rest(head, &mut encoded).map_err(|source| self.error(source))?;
        let headers = RecordStream::new(encoded.as_slice()).header_count();
        if headers.map_err(|source| self.error(source))? > MAX_HEADERS {
            return Ok(None);
        }

        let only_record = BatchHeader { record_count: 1, ..self.header };
        let record = RecordIter::new(&only_record, encoded.into()).next();
        Ok(Some(record.ok_or(BatchError::Record("empty record"))??))
    }

    fn next_record(&mut self) -> Result<Option<BatchRecord>, CompressionError> {
        if self.advance()?.is_none() {
            return Ok(None);
        }
        self.read(usize::MAX)?.ok_or_else(CompressionError::needs_memory).map(Some)
    }

    fn next_head(&mut self) -> io::Result<Option<RecordHead>> {
        if let Some(head) = self.current.take() {
            self.stream.skip_rest(head)?;
        }
        if self.records_left <= 0 {
            return self.stream.expect_end().map(|()| None);
        }

        self.records_left -= 1;
        self.stream.head().map(Some)
    }

    fn error(&self, source: io::Error) -> CompressionError {
        compression::decode_error(self.codec, source, self.max_body_bytes)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::CompressionLevels;
    use ottla_wire::batch::{BatchBuilder, Record};

    fn batch(codec: Compression, records: &[Record]) -> Batch {
        let mut builder = BatchBuilder::new(7);
        for record in records.iter() {
            builder.push(record.clone());
        }
        let compress = |body: &[u8]| compression::compress(codec, CompressionLevels::default(), body);
        Batch::parse(&builder.build_with(codec, compress).unwrap()).unwrap()
    }

    fn record(value_len: usize, headers: usize) -> Record {
        Record {
            timestamp: 100 + i64::try_from(value_len).unwrap(),
            key: Some("key".into()),
            value: (value_len > 0).then(|| vec![7; value_len].into()),
            headers: vec![("h".into(), Some("v".into())); headers],
        }
    }

    #[test]
    fn every_codec_yields_the_records_of_the_uncompressed_batch() {
        let written = [record(5, 0), record(0, 2), record(70_000, 1)];
        let expected: Vec<_> = batch(Compression::None, &written).records().unwrap().flatten().collect();
        assert_eq!(expected.len(), 3);

        for codec in Compression::ALL {
            let batch = batch(codec, &written);
            let read: Result<Vec<_>, _> = records(&batch, 1 << 20).unwrap().collect();
            assert_eq!(read.unwrap(), expected, "{codec:?}");
        }
    }

    #[test]
    fn a_record_that_is_too_large_is_skipped_without_being_held() {
        let batch = batch(Compression::Zstd, &[record(30 << 20, 0), record(1, 70_000), record(9, 1)]);
        CodecMemory::for_this_thread(32 << 20);

        let mut found = Vec::new();
        let used = allocation_counter::measure(|| {
            let mut reader = RecordReader::new(&batch, usize::MAX).unwrap();
            while let Some(offset) = reader.advance().unwrap() {
                found.push((offset, reader.read(usize::MAX).unwrap().map(|record| record.headers.len())));
            }
        });
        assert_eq!(found, [(7, None), (8, None), (9, Some(1))]);
        assert!(used.bytes_max < 2 << 20, "{used:?}");

        let all: Vec<_> = records(&batch, usize::MAX).unwrap().collect();
        assert!(matches!(all[..], [Err(CompressionError::NeedsMemory(_))]), "{all:?}");
    }
}
