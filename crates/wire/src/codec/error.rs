//! Decoding and encoding errors.

use std::ops::RangeInclusive;

use crate::primitive::VarintError;

/// A frame or record that cannot be read.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} version {version}, byte {position}: {fault}")]
pub struct DecodeError {
    /// The message's name.
    pub message: &'static str,
    /// The version that it was read as.
    pub version: i16,
    /// The byte position at which decoding failed.
    pub position: usize,
    /// The cause of the failure.
    pub fault: DecodeFault,
}

/// The cause of a decoding error.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum DecodeFault {
    /// A field needs more bytes than remain.
    #[error("the data ends early: {wanted} bytes needed, {remaining} remain")]
    Truncated {
        /// The number of bytes that the field needs.
        wanted: usize,
        /// The number of remaining bytes.
        remaining: usize,
    },
    /// An array claims more elements than there are bytes.
    #[error("an array of {claimed} elements cannot fit in the remaining {remaining} bytes")]
    ArrayTooLong {
        /// The claimed number of elements.
        claimed: usize,
        /// The number of remaining bytes.
        remaining: usize,
    },
    /// The arrays would need far more memory than the size of the frame.
    #[error("the message declares too many elements for its size")]
    TooManyElements,
    /// A field is null, but not nullable in this version.
    #[error("a field that must not be null is null")]
    Null,
    /// A string longer than 32,767 bytes.
    #[error("a string of {0} bytes exceeds the maximum length")]
    StringTooLong(usize),
    /// A malformed variable-length integer.
    #[error(transparent)]
    Varint(#[from] VarintError),
    /// A tagged field's content is shorter than its declared size.
    #[error("tagged field {tag} is {left} bytes longer than its content")]
    TagSize {
        /// The field's tag.
        tag: u32,
        /// The number of excess bytes.
        left: usize,
    },
    /// Bytes after the end of the message.
    #[error("{left} unexpected bytes after the end of the message")]
    Trailing {
        /// The number of excess bytes.
        left: usize,
    },
    /// The message has no such version.
    #[error("only versions {} to {} exist", supported.start(), supported.end())]
    Version {
        /// The supported versions.
        supported: RangeInclusive<i16>,
    },
    /// A record has an unknown frame version.
    #[error("frame version {0} is unknown")]
    FrameVersion(u32),
}

/// A message that cannot be written at a version.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message} version {version}: {fault}")]
pub struct EncodeError {
    /// The message's name.
    pub message: &'static str,
    /// The requested version.
    pub version: i16,
    /// The cause of the failure.
    pub fault: EncodeFault,
}

/// The cause of an encoding error. Fields are named `Struct.field`.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum EncodeFault {
    /// A non-ignorable field is set, but does not exist in this version.
    #[error("{0} is set, but does not exist in this version")]
    NotInVersion(&'static str),
    /// A field is null, but not nullable in this version.
    #[error("{0} is null, which this version does not allow")]
    Null(&'static str),
    /// A length is too large for its prefix.
    #[error(
        "a field is too long for the Kafka protocol: its length is {0}, and a string can have at most \
         32767 bytes"
    )]
    TooLong(usize),
    /// Two tagged fields with the same tag.
    #[error("tag {0} occurs twice")]
    DuplicateTag(u32),
    /// The message contains a file region, so it cannot be encoded into one buffer.
    #[error("internal error: the message holds a file region, which cannot be encoded in memory")]
    Region,
    /// The message has no such version.
    #[error("only versions {} to {} exist", supported.start(), supported.end())]
    Version {
        /// The supported versions.
        supported: RangeInclusive<i16>,
    },
}
