//! Zero-copy decoding of untrusted frames.

use bytes::Bytes;

use super::encoder::MAX_STRING_LEN;
use super::error::DecodeFault;
use super::tags::RawTaggedField;
use crate::primitive::read_unsigned_varint;
use crate::region::Records;
use crate::types::{Str, Uuid, lossy_len, lossy_str};

/// Reads fields from a frame. Strings, bytes and records are slices that keep the frame alive.
///
/// Every length is checked before it is used: a slice must lie within the frame, and an array cannot have
/// more elements than there are bytes left.
///
/// The total memory for the arrays of a frame is limited too: to 16 times the size of a small frame, and less
/// for a large one. A struct of empty strings is a few bytes on the wire but hundreds in memory, so without
/// the limit a frame full of them would need 70 times its size.
///
/// The `flexible` arguments select compact lengths (the length plus one, as an unsigned varint) instead of
/// fixed-width lengths.
#[derive(Debug, Clone)]
pub struct Decoder {
    data: Bytes,
    position: usize,
    /// The remaining memory budget for arrays and copied strings, in bytes.
    memory_budget: usize,
}

/// The memory budget per byte of a small frame. Real messages need less than 10.
const MEMORY_PER_BYTE: usize = 16;

/// The memory budget that every frame gets in addition, regardless of its size.
const MEMORY_BASE: usize = 64 * 1024;

/// The fixed part of a large frame's memory budget.
const LARGE_FRAME_MEMORY_BASE: usize = 8 * 1024 * 1024;

/// The memory budget per byte of a large frame. Messages with 100,000 partitions need less than 4.
const LARGE_FRAME_MEMORY_PER_BYTE: usize = 4;

/// The upper limit of the size-dependent memory budget.
const MEMORY_MAX: usize = 128 * 1024 * 1024;

/// The maximum number of tagged fields per struct, as in Apache Kafka.
const MAX_TAGS: u32 = 10_000;

macro_rules! fixed_width {
    ($($(#[$doc:meta])* $name:ident: $type:ty;)*) => {
        $($(#[$doc])*
        pub fn $name(&mut self) -> Result<$type, DecodeFault> {
            Ok(<$type>::from_be_bytes(self.take()?))
        })*
    };
}

impl Decoder {
    /// A decoder at the start of `data`.
    pub fn new(data: Bytes) -> Self {
        let memory_budget = memory_for(data.len());
        Self { data, position: 0, memory_budget }
    }

    /// The number of unread bytes.
    pub fn remaining(&self) -> usize {
        self.data.len().saturating_sub(self.position)
    }

    /// The number of bytes read so far.
    pub fn position(&self) -> usize {
        self.position
    }

    /// Consumes and returns all remaining bytes.
    pub fn rest(&mut self) -> Bytes {
        let rest = self.data.slice(self.position..);
        self.position = self.data.len();
        rest
    }

    fixed_width! {
        /// Reads a byte as a signed number.
        i8: i8;
        /// Reads a big-endian number.
        i16: i16;
        /// Reads a big-endian number.
        u16: u16;
        /// Reads a big-endian number.
        i32: i32;
        /// Reads a big-endian number.
        u32: u32;
        /// Reads a big-endian number.
        i64: i64;
        /// Reads a big-endian IEEE number.
        f64: f64;
    }

    /// Reads a byte; anything but zero is true.
    pub fn bool(&mut self) -> Result<bool, DecodeFault> {
        Ok(self.i8()? != 0)
    }

    /// Reads 16 bytes.
    pub fn uuid(&mut self) -> Result<Uuid, DecodeFault> {
        Ok(Uuid::from_bytes(self.take()?))
    }

    /// Reads an unsigned variable-length number.
    pub fn unsigned_varint(&mut self) -> Result<u32, DecodeFault> {
        let mut rest = self.data.get(self.position..).unwrap_or_default();
        let value = read_unsigned_varint(&mut rest)?;
        self.position = self.data.len() - rest.len();
        Ok(value)
    }

    /// Reads a string that cannot be null.
    pub fn string(&mut self, flexible: bool) -> Result<Str, DecodeFault> {
        self.nullable_string(flexible)?.ok_or(DecodeFault::Null)
    }

    /// Reads a string or null. As in Kafka, bytes that are not UTF-8 become U+FFFD.
    pub fn nullable_string(&mut self, flexible: bool) -> Result<Option<Str>, DecodeFault> {
        let len = if flexible { self.compact_len()? } else { usize::try_from(self.i16()?).ok() };
        let Some(len) = len else { return Ok(None) };
        if len > MAX_STRING_LEN {
            return Err(DecodeFault::StringTooLong(len));
        }

        let start = self.position;
        match Str::try_from(self.slice(len)?) {
            Ok(text) => Ok(Some(text)),
            Err(_) => self.replace_invalid_utf8(start).map(Some),
        }
    }

    /// Copies the string from `start` to the current position. The copy can be three times as long, and must
    /// still fit into a response or a record.
    #[cold]
    fn replace_invalid_utf8(&mut self, start: usize) -> Result<Str, DecodeFault> {
        let bytes = self.data.slice(start..self.position);
        let len = lossy_len(&bytes);
        if len > MAX_STRING_LEN {
            return Err(DecodeFault::StringTooLong(len));
        }

        self.reserve_memory(len, 1)?;
        Ok(lossy_str(&bytes))
    }

    /// Reads bytes that cannot be null.
    pub fn bytes(&mut self, flexible: bool) -> Result<Bytes, DecodeFault> {
        self.nullable_bytes(flexible)?.ok_or(DecodeFault::Null)
    }

    /// Reads bytes or null.
    pub fn nullable_bytes(&mut self, flexible: bool) -> Result<Option<Bytes>, DecodeFault> {
        match self.len(flexible)? {
            Some(len) => self.slice(len).map(Some),
            None => Ok(None),
        }
    }

    /// Reads record batches or null.
    pub fn records(&mut self, flexible: bool) -> Result<Option<Records>, DecodeFault> {
        Ok(self.nullable_bytes(flexible)?.map(Records::Bytes))
    }

    /// Reads an array that cannot be null.
    pub fn array<T>(
        &mut self,
        flexible: bool,
        read: impl FnMut(&mut Self) -> Result<T, DecodeFault>,
    ) -> Result<Vec<T>, DecodeFault> {
        self.nullable_array(flexible, read)?.ok_or(DecodeFault::Null)
    }

    /// Reads an array or null.
    pub fn nullable_array<T>(
        &mut self,
        flexible: bool,
        mut read: impl FnMut(&mut Self) -> Result<T, DecodeFault>,
    ) -> Result<Option<Vec<T>>, DecodeFault> {
        let Some(declared_len) = self.len(flexible)? else { return Ok(None) };
        let remaining = self.remaining();
        if declared_len > remaining {
            return Err(DecodeFault::ArrayTooLong { claimed: declared_len, remaining });
        }

        self.reserve_memory(declared_len, size_of::<T>())?;
        let mut elements = Vec::with_capacity(declared_len);
        for _ in 0..declared_len {
            elements.push(read(self)?);
        }
        Ok(Some(elements))
    }

    /// Reads a null marker, and then the struct unless it is null. The marker is a signed byte, negative for
    /// null. In a tagged field it is an unsigned varint, zero for null.
    pub fn nullable_struct<T>(
        &mut self,
        tagged: bool,
        read: impl FnOnce(&mut Self) -> Result<T, DecodeFault>,
    ) -> Result<Option<T>, DecodeFault> {
        let is_null = if tagged { self.unsigned_varint()? == 0 } else { self.i8()? < 0 };
        if is_null { Ok(None) } else { read(self).map(Some) }
    }

    /// Reads a section of tagged fields, and returns the unknown ones. `read` gets the tag and a decoder over
    /// the field's bytes, and returns whether it recognizes the tag.
    pub fn tags(
        &mut self,
        mut read: impl FnMut(u32, &mut Self) -> Result<bool, DecodeFault>,
    ) -> Result<Vec<RawTaggedField>, DecodeFault> {
        let mut unknown = Vec::new();
        let tag_count = self.unsigned_varint()?;
        if tag_count > MAX_TAGS {
            return Err(DecodeFault::TooManyElements);
        }

        for _ in 0..tag_count {
            let tag = self.unsigned_varint()?;
            let size = self.unsigned_varint()?;
            let data = self.slice(usize::try_from(size).unwrap_or(usize::MAX))?;

            let mut field = Self { data, position: 0, memory_budget: self.memory_budget };
            let is_known = read(tag, &mut field)?;
            self.memory_budget = field.memory_budget;

            if is_known {
                match field.remaining() {
                    0 => {}
                    left => return Err(DecodeFault::TagSize { tag, left }),
                }
            } else {
                // Four times the size: a vector begins with room for four elements, and while it grows, its
                // old and its new buffer exist at once.
                self.reserve_memory(4, size_of::<RawTaggedField>())?;
                unknown.push(RawTaggedField { tag, data: field.data });
            }
        }
        Ok(unknown)
    }

    /// Reads a section of tagged fields none of which is known.
    pub fn unknown_tags(&mut self) -> Result<Vec<RawTaggedField>, DecodeFault> {
        self.tags(|_, _| Ok(false))
    }

    /// A length, or `None` for null.
    fn len(&mut self, flexible: bool) -> Result<Option<usize>, DecodeFault> {
        if flexible { self.compact_len() } else { Ok(usize::try_from(self.i32()?).ok()) }
    }

    fn compact_len(&mut self) -> Result<Option<usize>, DecodeFault> {
        let len_plus_one = self.unsigned_varint()?;
        Ok(len_plus_one.checked_sub(1).map(|len| usize::try_from(len).unwrap_or(usize::MAX)))
    }

    fn reserve_memory(&mut self, elements: usize, size: usize) -> Result<(), DecodeFault> {
        let left = elements.checked_mul(size).and_then(|bytes| self.memory_budget.checked_sub(bytes));
        self.memory_budget = left.ok_or(DecodeFault::TooManyElements)?;
        Ok(())
    }

    fn slice(&mut self, len: usize) -> Result<Bytes, DecodeFault> {
        let end = self.end_of(len)?;
        let slice = self.data.slice(self.position..end);
        self.position = end;
        Ok(slice)
    }

    fn take<const N: usize>(&mut self) -> Result<[u8; N], DecodeFault> {
        let end = self.end_of(N)?;
        let bytes = self.data.get(self.position..end).and_then(|bytes| bytes.try_into().ok());
        self.position = end;
        bytes.ok_or(DecodeFault::Truncated { wanted: N, remaining: 0 })
    }

    fn end_of(&self, len: usize) -> Result<usize, DecodeFault> {
        let end = self.position.checked_add(len).filter(|end| *end <= self.data.len());
        end.ok_or(DecodeFault::Truncated { wanted: len, remaining: self.remaining() })
    }
}

/// The memory budget for the arrays of a frame, in bytes.
fn memory_for(frame: usize) -> usize {
    let small = frame.saturating_mul(MEMORY_PER_BYTE);
    let large = frame.saturating_mul(LARGE_FRAME_MEMORY_PER_BYTE).saturating_add(LARGE_FRAME_MEMORY_BASE);
    small.min(large).min(MEMORY_MAX).saturating_add(MEMORY_BASE)
}
