//! Requests and responses with their headers, without the four-byte length prefix.

use bytes::Bytes;

use crate::codec::{DecodeError, Decoder, EncodeError, Encoder, Parts};
use crate::message::{Message, Request};
use crate::messages::{RequestHeader, ResponseHeader};
use crate::{ApiKey, Str};

/// Reads the header of a request; the body is left in the decoder.
///
/// The API key and version of the request determine the version of its header. If the key is unknown or the
/// version too high, the oldest header is read, since every later one begins with the same fields.
pub fn decode_request_header(frame: Bytes) -> Result<(RequestHeader, Decoder), DecodeError> {
    let mut d = Decoder::new(frame);
    let mut ahead = d.clone();
    let version = match (ahead.i16().map(ApiKey::try_from), ahead.i16()) {
        (Ok(Ok(key)), Ok(version)) if version <= key.latest_version() => key.request_header_version(version),
        _ => 1,
    };

    let header = RequestHeader::decode(&mut d, version)?;
    Ok((header, d))
}

/// Writes a request with its header, without the length.
pub fn encode_request<R: Request>(
    request: &R,
    version: i16,
    correlation_id: i32,
    client_id: Option<Str>,
) -> Result<Parts, EncodeError> {
    let header = RequestHeader {
        request_api_key: R::KEY.code(),
        request_api_version: version,
        correlation_id,
        client_id,
        ..Default::default()
    };

    let mut e = Encoder::for_message();
    header.encode(&mut e, R::KEY.request_header_version(version))?;
    request.encode(&mut e, version)?;
    Ok(e.finish())
}

/// Writes a response with its header, without the length.
pub fn encode_response<M: Message>(
    response: &M,
    key: ApiKey,
    version: i16,
    correlation_id: i32,
) -> Result<Parts, EncodeError> {
    let mut e = Encoder::for_message();
    let header = ResponseHeader { correlation_id, ..Default::default() };
    header.encode(&mut e, key.response_header_version(version))?;
    response.encode(&mut e, version)?;
    Ok(e.finish())
}
