//! One request on its way from its frame to its response: decoding, encoding, and the reasons to end the
//! connection instead.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ottla_wire::messages::{ApiVersionsResponse, RequestHeader};
use ottla_wire::{ApiKey, Decoder, ErrorCode, Message, Request, Str};

use super::{Refusal, RequestContext, authentication};
use crate::broker::NodeContext;
use crate::group::record::owned;
use crate::net::{Answer, ConnectionContext, Frame, Handling, Payer, Response, Share};
use crate::quota::Mute;
use crate::security::{Authentication, Evidence, Principal};
use crate::telemetry::Timing;

/// A frame whose header was read.
#[expect(clippy::large_enum_variant, reason = "taken apart at once; a box would be made for every request")]
pub(crate) enum Opened {
    /// A served request, and its body.
    Call(Call, Decoder),
    /// The header alone decides the response.
    Answered(Handling),
}

/// A request in progress: its header and connection, its memory, its timing.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) api: ApiKey,
    pub(crate) context: RequestContext,
    pub(super) timing: Timing,
    pub(super) share: Option<Share>,
    /// Whether the client's quota is charged for the time of sending the response.
    pub(super) counted: bool,
}

impl Call {
    /// Reads the header of a frame. `served` are the APIs of its listener.
    ///
    /// # Errors
    /// The request ends its connection instead of being answered.
    pub(crate) fn open(
        served: &[ApiKey],
        node: &Arc<NodeContext>,
        peer: &mut ConnectionContext,
        frame: Frame,
    ) -> Result<Opened, Refusal> {
        if peer.authentication.as_ref().is_some_and(Authentication::takes_bare_messages) {
            return Ok(Opened::Answered(authentication::bare_message(node, peer, frame)?));
        }
        let length = frame.bytes.len();
        let (header, body) = ottla_wire::decode_request_header(frame.bytes).map_err(Refusal::Header)?;
        let (key, version) = (header.request_api_key, header.request_api_version);
        let api = ApiKey::try_from(key).map_err(|_| Refusal::UnknownApi(key))?;
        let timing = Timing { api, version, arrived: frame.arrived, bytes: length };
        if !served.contains(&api) {
            return Err(Refusal::UnknownApi(key));
        }
        if !api.versions().contains(&version) {
            if api == ApiKey::ApiVersions {
                return Ok(Opened::Answered(unsupported_api_versions(header.correlation_id, timing)));
            }
            return Err(Refusal::UnsupportedVersion { api, version });
        }
        // Not before: a client that has asked for a newer ApiVersions than ours asks again.
        let client_id = header.client_id.as_deref().unwrap_or_default();
        let interrupts_sasl = api == ApiKey::ApiVersions
            && peer.authentication.as_ref().is_some_and(Authentication::is_proving);
        if !interrupts_sasl {
            peer.admit(api, client_id, &node.access.trial, frame.arrived)?;
        }
        let context = RequestContext {
            api,
            api_version: version,
            correlation_id: header.correlation_id,
            client_id: header.client_id,
            principal: peer.principal.clone(),
            evidence: peer.evidence,
            listener: peer.listener.clone(),
            client_address: peer.address,
            client_host: peer.host.clone(),
            mute: peer.mute.clone(),
            lifetime: Arc::clone(&peer.lifetime),
        };
        let counted = node.quotas.limits_time();
        let call = Self { api, context, timing, share: frame.share, counted };
        if interrupts_sasl {
            return Ok(Opened::Answered(authentication::refuse_api_versions(node, peer, call)?));
        }
        if [ApiKey::SaslHandshake, ApiKey::SaslAuthenticate].contains(&api) {
            return Ok(Opened::Answered(authentication::start(node, peer, call, body)?));
        }
        Ok(Opened::Call(call, body))
    }

    /// A request of `bytes` that this one carries for another client, in an Envelope. The broker that sent
    /// the Envelope throttles the client's connection.
    pub(crate) fn within(
        &self,
        api: ApiKey,
        header: RequestHeader,
        (principal, evidence): (Principal, Evidence),
        address: IpAddr,
        bytes: usize,
    ) -> Self {
        let version = header.request_api_version;
        let context = RequestContext {
            api,
            api_version: version,
            correlation_id: header.correlation_id,
            client_id: header.client_id,
            principal,
            evidence,
            listener: self.context.listener.clone(),
            client_address: address,
            client_host: Str::from(format!("/{address}")),
            mute: Mute::default(),
            lifetime: Arc::default(),
        };
        let timing = Timing { api, version, arrived: self.timing.arrived, bytes };
        Self { api, context, timing, share: None, counted: false }
    }

    /// When the last byte of the request was read.
    pub(crate) fn arrived(&self) -> Instant {
        self.timing.arrived
    }

    pub(crate) fn decode<R: Request>(&self, mut body: Decoder) -> Result<R, Refusal> {
        let version = self.context.api_version;
        let malformed = |reason| Refusal::Malformed { api: self.api, version, reason };
        // Ignore bytes after the body, as Kafka does: librdkafka sends three too many when it asks for all
        // topics in Metadata v13.
        R::decode(&mut body, version).map_err(malformed)
    }

    /// The size of the request in bytes, including its header.
    pub(crate) fn size(&self) -> usize {
        self.timing.bytes
    }

    /// Frees the request's memory.
    pub(crate) fn release(&mut self) {
        self.context.client_id = self.context.client_id.as_ref().map(owned);
        self.share = None;
    }

    /// Encodes header and body of the response. Frees the request's memory.
    pub(crate) fn encode<M: Message>(mut self, response: &M) -> Result<Response, Refusal> {
        self.share = None;
        let (version, correlation_id) = (self.context.api_version, self.context.correlation_id);
        let mut response = encode(self.api, correlation_id, response, version, self.timing)?;
        response.payer = self.counted.then(|| {
            let RequestContext { principal, client_id, .. } = self.context;
            Payer { user: principal.name, client: client_id.unwrap_or_default() }
        });
        Ok(response)
    }
}

fn encode<M: Message>(
    api: ApiKey,
    correlation_id: i32,
    response: &M,
    version: i16,
    timing: Timing,
) -> Result<Response, Refusal> {
    let parts = ottla_wire::encode_response(response, api, version, correlation_id)
        .map_err(|reason| Refusal::Unencodable { api, version, reason })?;
    Ok(Response::new(parts, timing))
}

/// The answer to an unknown version of ApiVersions. It is in version 0, which every client reads (KIP-511).
fn unsupported_api_versions(correlation_id: i32, timing: Timing) -> Handling {
    let response = ApiVersionsResponse {
        error_code: ErrorCode::UnsupportedVersion.code(),
        api_keys: super::api_versions::own_range(),
        ..Default::default()
    };
    let answer = encode(ApiKey::ApiVersions, correlation_id, &response, 0, timing).map(Answer::Now);
    Box::pin(std::future::ready(answer))
}
