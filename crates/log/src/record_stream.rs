//! Streams the records of a batch, with only a small window of the body in memory.

use bytes::BufMut;
use ottla_wire::batch::{BatchError, RecordMeta, read_varlong, write_varint, write_varlong};
use std::io::{self, BufRead, BufReader, ErrorKind, Read, Write};

const WINDOW: usize = 16 * 1024;
const MAX_VARLONG_LEN: usize = 10;

/// A streaming record parser over a decompressed batch body.
pub(crate) struct RecordStream<R> {
    input: R,
}

/// The fields before a record's key.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RecordHead {
    pub attributes: u8,
    pub timestamp_delta: i64,
    pub offset_delta: i32,
    /// The bytes of the record that have not been read yet.
    pub remaining: u64,
}

impl<R: Read> RecordStream<BufReader<R>> {
    pub(crate) fn buffered(input: R) -> Self {
        Self::new(BufReader::with_capacity(WINDOW, input))
    }
}

impl<R: BufRead> RecordStream<R> {
    pub(crate) fn new(input: R) -> Self {
        Self { input }
    }

    /// Fails unless the input is exhausted.
    pub(crate) fn expect_end(&mut self) -> io::Result<()> {
        if self.input.fill_buf()?.is_empty() {
            return Ok(());
        }
        Err(invalid(BatchError::Record("unexpected bytes after the last record")))
    }

    /// Starts the next record.
    #[inline]
    pub(crate) fn head(&mut self) -> io::Result<RecordHead> {
        let length = self.length()?;
        self.head_of(length)
    }

    /// Skips what is left of a record.
    #[inline]
    pub(crate) fn skip_rest(&mut self, head: RecordHead) -> io::Result<()> {
        self.copy_bytes(head.remaining, &mut io::empty())
    }

    /// Copies a record of which only `head` has been read. The caller may have changed its fields.
    pub(crate) fn copy_rest(&mut self, head: RecordHead, to: &mut impl Write) -> io::Result<()> {
        let mut fields = [0; 2 * MAX_VARLONG_LEN];
        let fields = filled(&mut fields, |free| {
            free.put_u8(head.attributes);
            write_varlong(free, head.timestamp_delta);
            write_varint(free, head.offset_delta);
        });

        let length = i64::try_from(head.remaining + fields.len() as u64).unwrap_or(i64::MAX);
        let mut front = [0; 3 * MAX_VARLONG_LEN];
        to.write_all(filled(&mut front, |free| {
            write_varlong(free, length);
            free.put_slice(fields);
        }))?;
        self.copy_bytes(head.remaining, to)
    }

    /// Copies the record's next length-prefixed field to `to`. Returns whether it is non-null.
    #[inline]
    pub(crate) fn field(&mut self, head: &mut RecordHead, to: &mut impl Write) -> io::Result<bool> {
        let (length, len) = self.varint()?;
        head.consume(len)?;
        let Ok(length) = u64::try_from(length) else { return Ok(false) };
        head.consume(length)?;
        self.copy_bytes(length, to)?;
        Ok(true)
    }

    /// Skips the record's next length-prefixed field. Returns whether it is non-null.
    #[inline]
    pub(crate) fn skip_field(&mut self, head: &mut RecordHead) -> io::Result<bool> {
        self.field(head, &mut io::empty())
    }

    /// Reads the next record up to its first header, and returns the number of headers.
    pub(crate) fn header_count(&mut self) -> io::Result<u64> {
        let mut head = self.head()?;
        self.skip_field(&mut head)?;
        self.skip_field(&mut head)?;
        self.count_of_headers(&mut head)
    }

    /// Validates the next record like [`skim_record`], and returns its metadata. Its length must not exceed
    /// `max`.
    ///
    /// [`skim_record`]: ottla_wire::batch::skim_record
    pub(crate) fn skim(&mut self, max: u64) -> io::Result<RecordMeta> {
        let length = self.length()?;
        if length > max {
            return Err(invalid(BatchError::Record("record is larger than max.decompressed.message.bytes")));
        }

        let mut head = self.head_of(length)?;
        let has_key = self.skip_field(&mut head)?;
        self.skip_field(&mut head)?;

        for _ in 0..self.count_of_headers(&mut head)? {
            if !self.skip_field(&mut head)? {
                return Err(invalid(BatchError::Record("a header key is null, which is not allowed")));
            }
            self.skip_field(&mut head)?;
        }

        if head.remaining > 0 {
            return Err(invalid(BatchError::Record("unexpected bytes after the last header")));
        }
        Ok(RecordMeta { offset_delta: head.offset_delta, timestamp_delta: head.timestamp_delta, has_key })
    }

    /// The length of the next record.
    #[inline]
    fn length(&mut self) -> io::Result<u64> {
        let (length, _) = self.varint()?;
        u64::try_from(length).map_err(|_| invalid(BatchError::Record("negative length")))
    }

    #[inline]
    fn head_of(&mut self, length: u64) -> io::Result<RecordHead> {
        let attributes = self.byte()?;
        let (timestamp_delta, timestamp_len) = self.varlong()?;
        let (offset_delta, offset_len) = self.varint()?;

        let mut head = RecordHead { attributes, timestamp_delta, offset_delta, remaining: length };
        head.consume(1 + timestamp_len + offset_len)?;
        Ok(head)
    }

    #[inline]
    fn count_of_headers(&mut self, head: &mut RecordHead) -> io::Result<u64> {
        let (count, len) = self.varint()?;
        head.consume(len)?;
        let count = u64::try_from(count).map_err(|_| invalid(BatchError::Record("negative header count")))?;
        if count > head.remaining / 2 {
            return Err(invalid(BatchError::Record("it declares more headers than fit in its size")));
        }
        Ok(count)
    }

    #[inline]
    fn byte(&mut self) -> io::Result<u8> {
        let byte = *self.input.fill_buf()?.first().ok_or_else(truncated_error)?;
        self.input.consume(1);
        Ok(byte)
    }

    #[inline]
    fn copy_bytes(&mut self, mut count: u64, to: &mut impl Write) -> io::Result<()> {
        while count > 0 {
            let ready = self.input.fill_buf()?;
            let piece = usize::try_from(count).ok().and_then(|count| ready.get(..count)).unwrap_or(ready);
            if piece.is_empty() {
                return Err(truncated_error());
            }

            to.write_all(piece)?;
            let len = piece.len();
            self.input.consume(len);
            count -= len as u64;
        }
        Ok(())
    }

    /// Reads a zigzag varlong. Returns its value and encoded length.
    #[inline]
    fn varlong(&mut self) -> io::Result<(i64, u64)> {
        let ready = self.input.fill_buf()?;
        let Ok((value, rest)) = read_varlong(ready) else { return self.split_varlong() };

        let len = ready.len() - rest.len();
        self.input.consume(len);
        Ok((value, len as u64))
    }

    /// Reads a varlong that continues beyond the window, or is invalid.
    #[cold]
    fn split_varlong(&mut self) -> io::Result<(i64, u64)> {
        let mut encoded = [0; MAX_VARLONG_LEN];
        for byte in &mut encoded {
            *byte = self.byte()?;
            if *byte & 0x80 == 0 {
                break;
            }
        }

        let (value, rest) = read_varlong(&encoded).map_err(invalid)?;
        Ok((value, (MAX_VARLONG_LEN - rest.len()) as u64))
    }

    #[inline]
    fn varint(&mut self) -> io::Result<(i32, u64)> {
        let (value, len) = self.varlong()?;
        Ok((i32::try_from(value).map_err(|_| invalid(BatchError::Varint))?, len))
    }
}

impl RecordHead {
    #[inline]
    fn consume(&mut self, bytes: u64) -> io::Result<()> {
        let remaining = self.remaining.checked_sub(bytes);
        self.remaining =
            remaining.ok_or_else(|| invalid(BatchError::Record("field length exceeds the record")))?;
        Ok(())
    }
}

/// The start of `buffer` that `write` fills.
#[inline]
fn filled(buffer: &mut [u8], write: impl FnOnce(&mut &mut [u8])) -> &[u8] {
    let mut free = &mut *buffer;
    write(&mut free);
    let unused = free.len();
    buffer.get(..buffer.len() - unused).unwrap_or_default()
}

/// The body ended before its last record did.
#[cold]
fn truncated_error() -> io::Error {
    invalid(BatchError::Record("fewer records than the batch header declares"))
}

#[cold]
fn invalid(reason: BatchError) -> io::Error {
    io::Error::new(ErrorKind::InvalidData, reason)
}
