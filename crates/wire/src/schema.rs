//! The description of one message type, as the generated registry lists it.

use std::ops::RangeInclusive;

use bytes::Bytes;

use crate::codec::{DecodeError, EncodeError, EncodeFault};
use crate::message::{Message, decode_exact, encode_to_bytes};

/// The result of decoding a message (outer) and encoding it again (inner).
pub type Recoded = Result<Result<Bytes, EncodeError>, DecodeError>;

/// The role of a message in the protocol.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum Kind {
    /// A request's body.
    Request,
    /// A response's body.
    Response,
    /// A header.
    Header,
    /// A record of the metadata log.
    MetadataRecord,
    /// Anything else.
    Data,
    /// The key of a coordinator's record.
    CoordinatorKey,
    /// The value of a coordinator's record.
    CoordinatorValue,
}

/// A message, record or header.
#[derive(Debug, Clone)]
pub struct Schema {
    /// The schema's name.
    pub name: &'static str,
    /// The folder of its schema.
    pub family: &'static str,
    /// The message's role.
    pub kind: Kind,
    /// The API key or record type.
    pub key: Option<i16>,
    /// The supported versions.
    pub versions: RangeInclusive<i16>,
    /// The first flexible version.
    pub flexible_from: Option<i16>,
    decode: fn(Bytes, i16) -> Result<(), DecodeError>,
    recode: fn(Bytes, i16, i16) -> Recoded,
    default: fn(i16) -> Result<Bytes, EncodeError>,
}

impl Schema {
    pub(crate) const fn of<M: Message>(family: &'static str, kind: Kind, key: Option<i16>) -> Self {
        Self {
            name: M::NAME,
            family,
            kind,
            key,
            versions: M::VERSIONS,
            flexible_from: M::FLEXIBLE_FROM,
            decode: |bytes, version| decode_exact::<M>(bytes, version).map(|_| ()),
            recode: |bytes, from, to| Ok(encode_to_bytes(&decode_exact::<M>(bytes, from)?, to)),
            default: |version| encode_to_bytes(&M::default(), version),
        }
    }

    /// Reads a message and drops it.
    pub fn decode(&self, bytes: Bytes, version: i16) -> Result<(), DecodeError> {
        (self.decode)(bytes, version)
    }

    /// Reads a message at one version and writes it at another.
    pub fn recode(
        &self,
        bytes: Bytes,
        from: i16,
        to: i16,
    ) -> Result<Result<Bytes, EncodeError>, DecodeError> {
        (self.recode)(bytes, from, to)
    }

    /// Whether a decodable message can be encoded, and the result then round-trips unchanged.
    ///
    /// Also true for undecodable bytes, and for a message with a duplicate tag. Like Kafka, we decode such a
    /// message but never encode it.
    pub fn reencodes_stably(&self, bytes: Bytes, version: i16) -> bool {
        match self.recode(bytes, version, version) {
            Ok(Ok(written)) => self.recode(written.clone(), version, version) == Ok(Ok(written)),
            Ok(Err(error)) => matches!(error.fault, EncodeFault::DuplicateTag(_)),
            Err(_) => true,
        }
    }

    /// The message with every field at its default.
    pub fn default_bytes(&self, version: i16) -> Result<Bytes, EncodeError> {
        (self.default)(version)
    }
}
