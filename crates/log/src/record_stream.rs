//! Streams the records of a batch, with only a small window of the body in memory.

use ottla_wire::batch::{BatchError, RecordMeta, write_varint, write_varlong};
use std::io::{self, ErrorKind, Read, Write};

/// A streaming record parser over a decompressed batch body.
pub(crate) struct RecordStream<R> {
    input: R,
    window: Box<[u8]>,
    from: usize,
    to: usize,
}

const WINDOW: usize = 16 * 1024;

impl<R: Read> RecordStream<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input, window: vec![0; WINDOW].into_boxed_slice(), from: 0, to: 0 }
    }

    /// Whether the input is exhausted.
    pub(crate) fn at_end(&mut self) -> io::Result<bool> {
        Ok(self.from == self.to && !self.refill()?)
    }

    /// Reads more into the empty window; false at the end.
    fn refill(&mut self) -> io::Result<bool> {
        self.from = 0;
        self.to = 0;
        loop {
            match self.input.read(&mut self.window) {
                Ok(n) => {
                    self.to = n;
                    return Ok(n > 0);
                }
                Err(e) if e.kind() == ErrorKind::Interrupted => {}
                Err(e) => return Err(e),
            }
        }
    }

    fn byte(&mut self) -> io::Result<u8> {
        if self.from == self.to && !self.refill()? {
            return Err(truncated_error());
        }

        let byte = self.window.get(self.from).copied();
        self.from += 1;
        byte.ok_or_else(truncated_error)
    }

    fn skip(&mut self, count: u64) -> io::Result<()> {
        self.copy_bytes(count, &mut io::empty())
    }

    /// Copies the next `count` bytes to `to`.
    fn copy_bytes(&mut self, mut count: u64, to: &mut impl Write) -> io::Result<()> {
        while count > 0 {
            if self.from == self.to && !self.refill()? {
                return Err(truncated_error());
            }

            let ready = self.window.get(self.from..self.to).unwrap_or_default();
            let step = usize::try_from(count).map_or(ready.len(), |count| count.min(ready.len()));
            to.write_all(ready.get(..step).unwrap_or_default())?;
            self.from += step;
            count -= u64::try_from(step).unwrap_or_default();
        }
        Ok(())
    }

    /// Reads a zigzag varlong. Returns its value and encoded length.
    fn varlong(&mut self) -> io::Result<(i64, u64)> {
        let mut raw = 0u64;
        for i in 0..10u32 {
            let byte = self.byte()?;
            let bits = u64::from(byte & 0x7f);
            if i == 9 && bits > 1 {
                break;
            }
            raw |= bits << (7 * i);
            if byte & 0x80 == 0 {
                return Ok(((raw >> 1).cast_signed() ^ -(raw & 1).cast_signed(), u64::from(i) + 1));
            }
        }
        Err(invalid(BatchError::Varint))
    }

    fn varint(&mut self) -> io::Result<(i32, u64)> {
        let (value, len) = self.varlong()?;
        Ok((i32::try_from(value).map_err(|_| invalid(BatchError::Varint))?, len))
    }

    /// The length of the next record.
    fn length(&mut self) -> io::Result<u64> {
        let (length, _) = self.varint()?;
        u64::try_from(length).map_err(|_| invalid(BatchError::Record("negative length")))
    }

    /// Reads the fields after a record's length: the unused attributes, the timestamp delta and the offset
    /// delta.
    fn deltas(&mut self, remaining: &mut u64) -> io::Result<(i64, i32)> {
        self.byte()?;
        consume(remaining, 1)?;
        let (timestamp, len) = self.varlong()?;
        consume(remaining, len)?;
        let (offset, len) = self.varint()?;
        consume(remaining, len)?;
        Ok((timestamp, offset))
    }

    /// Copies the next record with a new offset delta, mapping its timestamp delta through `timestamp_delta`.
    /// The record must already be validated.
    pub(crate) fn copy(
        &mut self,
        offset_delta: i32,
        timestamp_delta: impl FnOnce(i64) -> i64,
        to: &mut impl Write,
    ) -> io::Result<()> {
        let mut remaining = self.length()?;
        let (timestamp, _) = self.deltas(&mut remaining)?;

        let mut front = Vec::with_capacity(32);
        let mut meta = Vec::with_capacity(16);
        meta.push(0);
        write_varlong(&mut meta, timestamp_delta(timestamp));
        write_varint(&mut meta, offset_delta);
        let length = remaining.saturating_add(u64::try_from(meta.len()).unwrap_or_default());
        write_varlong(&mut front, i64::try_from(length).unwrap_or(i64::MAX));
        front.extend_from_slice(&meta);

        to.write_all(&front)?;
        self.copy_bytes(remaining, to)
    }

    /// Validates the next record like [`skim_record`], and returns its metadata. Its length must not exceed
    /// `max`.
    ///
    /// [`skim_record`]: ottla_wire::batch::skim_record
    pub(crate) fn skim(&mut self, max: u64) -> io::Result<RecordMeta> {
        let mut remaining = self.length()?;
        if remaining > max {
            return Err(invalid(BatchError::Record("record is larger than max.decompressed.message.bytes")));
        }

        let (timestamp_delta, offset_delta) = self.deltas(&mut remaining)?;
        let has_key = self.nullable(&mut remaining)?;
        self.nullable(&mut remaining)?;

        let (headers, len) = self.varint()?;
        consume(&mut remaining, len)?;
        let headers =
            u64::try_from(headers).map_err(|_| invalid(BatchError::Record("negative header count")))?;
        if headers > remaining / 2 {
            return Err(invalid(BatchError::Record("it declares more headers than fit in its size")));
        }
        for _ in 0..headers {
            if !self.nullable(&mut remaining)? {
                return Err(invalid(BatchError::Record("a header key is null, which is not allowed")));
            }
            self.nullable(&mut remaining)?;
        }

        if remaining > 0 {
            return Err(invalid(BatchError::Record("unexpected bytes after the last header")));
        }
        Ok(RecordMeta { offset_delta, timestamp_delta, has_key })
    }

    /// Skips a length-prefixed field. Returns whether it is non-null.
    fn nullable(&mut self, remaining: &mut u64) -> io::Result<bool> {
        let (length, len) = self.varint()?;
        consume(remaining, len)?;
        let Ok(length) = u64::try_from(length) else { return Ok(false) };
        consume(remaining, length)?;
        self.skip(length)?;
        Ok(true)
    }
}

fn consume(remaining: &mut u64, bytes: u64) -> io::Result<()> {
    *remaining = remaining
        .checked_sub(bytes)
        .ok_or_else(|| invalid(BatchError::Record("field length exceeds the record")))?;
    Ok(())
}

/// The body ended before its last record did.
fn truncated_error() -> io::Error {
    invalid(BatchError::Record("fewer records than the batch header declares"))
}

fn invalid(reason: BatchError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
