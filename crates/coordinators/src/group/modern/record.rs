//! Record helpers shared by consumer, share and streams groups.

use bytes::Bytes;
use ottla_wire::records::{encode_key, encode_value};
use ottla_wire::{EncodeError, Message, Record};

use crate::record::{KeyValue, RecordError, decode_value};

/// Encodes a key and its value, which is `None` for a tombstone.
pub(in crate::group) fn encode_pair(
    key: &impl Record,
    value: Option<impl Message>,
) -> Result<KeyValue, EncodeError> {
    Ok((encode_key(key)?, value.map(|value| encode_value(&value, 0)).transpose()?))
}

/// Decodes a value and converts it. Returns `None` for a tombstone.
pub(in crate::group) fn decode_with<M: Message, T>(
    value: Option<Bytes>,
    convert: fn(&M) -> T,
) -> Result<Option<T>, RecordError> {
    Ok(value.map(decode_value::<M>).transpose()?.as_ref().map(convert))
}
