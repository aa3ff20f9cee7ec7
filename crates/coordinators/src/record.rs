//! The record format that all coordinators share: a key that starts with its type, and a value that starts
//! with its version.

use bytes::Bytes;
use ottla_wire::records::split_prefix;
use ottla_wire::{DecodeError, DecodeFault, Decoder, Message};

/// A record's key, and its value unless it is a tombstone.
pub type KeyValue = (Bytes, Option<Bytes>);

/// An error decoding a record.
#[derive(Debug, thiserror::Error)]
pub enum RecordError {
    /// The record has no key. No coordinator writes such a record.
    #[error("the record has no key")]
    NoKey,
    /// The key or value does not match its schema.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// Too short to have a type or a version.
    #[error("the record has no type or version: {0}")]
    Prefix(#[from] DecodeFault),
}

/// Decodes a key whose type prefix has been removed.
pub(crate) fn decode_key<M: Message>(body: Bytes) -> Result<M, RecordError> {
    Ok(M::decode(&mut Decoder::new(body), *M::VERSIONS.start())?)
}

/// Decodes a version-prefixed value.
pub(crate) fn decode_value<M: Message>(value: Bytes) -> Result<M, RecordError> {
    let (version, body) = split_prefix(value)?;
    Ok(M::decode(&mut Decoder::new(body), version)?)
}
