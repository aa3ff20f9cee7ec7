//! The content of an Envelope (58): a client's request with its header, the client's principal, and its
//! address (KIP-590).

use std::net::IpAddr;

use bytes::Bytes;
use ottla_security::{AuthMethod, Principal};
use ottla_wire::messages::{DefaultPrincipalData, EnvelopeRequest, ResponseHeader};
use ottla_wire::{DecodeError, Decoder, EncodeError, Encoder, Message as _, Request, encode_request};

use super::RequestContext;

/// The version that precedes the encoded principal.
const PRINCIPAL_VERSION: i16 = 0;

/// An invalid response inside an Envelope.
#[derive(Debug, thiserror::Error)]
pub(crate) enum EnvelopeError {
    /// The bytes do not match the schema.
    #[error(transparent)]
    Decode(#[from] DecodeError),
    /// The response belongs to another request.
    #[error("response correlation ID {0} does not match request correlation ID {1}")]
    Correlation(i32, i32),
}

/// Wraps a request in an Envelope, with the client's original header fields.
///
/// # Errors
/// The request cannot be encoded in its original version.
pub(super) fn wrap<R: Request>(
    context: &RequestContext,
    request: &R,
) -> Result<EnvelopeRequest, EncodeError> {
    let RequestContext { api_version, correlation_id, client_id, .. } = context;
    let parts = encode_request(request, *api_version, *correlation_id, client_id.clone())?;
    let client_host_address = match context.client_address {
        IpAddr::V4(address) => Bytes::copy_from_slice(&address.octets()),
        IpAddr::V6(address) => Bytes::copy_from_slice(&address.octets()),
    };

    Ok(EnvelopeRequest {
        request_data: parts.into_bytes().unwrap_or_default(),
        request_principal: Some(write_principal(&context.principal, context.auth_method)?),
        client_host_address,
        ..Default::default()
    })
}

/// Reads the response to a request that was sent in an Envelope.
///
/// # Errors
/// The response is malformed, or has the wrong correlation ID.
pub(super) fn decode_response<R: Request>(
    context: &RequestContext,
    bytes: Bytes,
) -> Result<R::Response, EnvelopeError> {
    let mut decoder = Decoder::new(bytes);
    let version = R::KEY.response_header_version(context.api_version);
    let header = ResponseHeader::decode(&mut decoder, version)?;
    if header.correlation_id != context.correlation_id {
        return Err(EnvelopeError::Correlation(header.correlation_id, context.correlation_id));
    }

    Ok(R::Response::decode(&mut decoder, context.api_version)?)
}

fn write_principal(principal: &Principal, auth_method: AuthMethod) -> Result<Bytes, EncodeError> {
    let data = DefaultPrincipalData {
        r#type: principal.kind.clone(),
        name: principal.name.clone(),
        token_authenticated: auth_method == AuthMethod::Delegated,
        ..Default::default()
    };

    let mut encoder = Encoder::new();
    encoder.i16(PRINCIPAL_VERSION);
    data.encode(&mut encoder, PRINCIPAL_VERSION)?;
    Ok(encoder.finish().into_bytes().unwrap_or_default())
}

/// The principal of the client; `None` if the bytes cannot be read.
pub(crate) fn read_principal(bytes: Bytes) -> Option<(Principal, AuthMethod)> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.i16().ok()?;
    let data = DefaultPrincipalData::decode(&mut decoder, version).ok()?;
    // The broker has already rejected unauthenticated clients' requests that require authentication.
    let auth_method = if data.token_authenticated { AuthMethod::Delegated } else { AuthMethod::Direct };
    Some((Principal { kind: data.r#type, name: data.name }, auth_method))
}

/// Decodes the client's address. Returns `None` unless `bytes` has the length of an IPv4 or IPv6 address.
pub(crate) fn read_address(bytes: &[u8]) -> Option<IpAddr> {
    let v4 = <[u8; 4]>::try_from(bytes).map(IpAddr::from).ok();
    v4.or_else(|| <[u8; 16]>::try_from(bytes).map(IpAddr::from).ok())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_principal_is_written_as_kafka_writes_it() {
        let principal = Principal::anonymous();
        let bytes = write_principal(&principal, AuthMethod::Direct).unwrap();
        // Version, type and name with compact lengths, no token, no tags.
        assert_eq!(&*bytes, b"\0\0\x05User\x0aANONYMOUS\0\0");
        assert_eq!(read_principal(bytes), Some((principal.clone(), AuthMethod::Direct)));

        let by_token = write_principal(&principal, AuthMethod::Delegated).unwrap();
        assert_eq!(read_principal(by_token), Some((principal, AuthMethod::Delegated)));
    }

    #[test]
    fn rejects_malformed_principals_and_addresses() {
        for bytes in [&b""[..], b"\0", b"\0\x01\x05User\x02a\0\0", b"\0\0\x05Us", b"\xff\xff\x01\x01\0\0"] {
            assert_eq!(read_principal(Bytes::copy_from_slice(bytes)), None, "{bytes:?}");
        }

        assert_eq!(read_address(&[10, 0, 0, 1]), Some(IpAddr::from([10, 0, 0, 1])));
        assert_eq!(read_address(&[0; 16]), Some(IpAddr::from([0u8; 16])));
        assert_eq!((read_address(&[]), read_address(&[1; 5]), read_address(&[1; 17])), (None, None, None));
    }
}
