//! One request in progress: decodes its body, encodes its response and holds its memory permit.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::Instant;

use ottla_coordinators::group::record::copy_str;
use ottla_security::{AuthMethod, Principal};
use ottla_wire::messages::RequestHeader;
use ottla_wire::{ApiKey, Decoder, Message, Request, Str};

use super::{FatalRequestError, RequestContext};
use crate::net::{MemoryPermit, QuotaClient, Response};
use crate::quota::Mute;
use crate::telemetry::RequestTiming;

/// A request in progress: its header and connection, its memory, its timing.
#[derive(Debug)]
pub(crate) struct Call {
    pub(crate) api: ApiKey,
    pub(crate) context: RequestContext,
    pub(super) timing: RequestTiming,
    pub(super) permit: Option<MemoryPermit>,
    /// Whether the client's quota is charged for the time of sending the response.
    pub(super) charges_send_time: bool,
}

impl Call {
    /// Creates the call for a request of size `bytes` that is embedded in this Envelope. Throttling the
    /// client's connection is left to the forwarding broker.
    pub(crate) fn embedded_call(
        &self,
        api: ApiKey,
        header: RequestHeader,
        (principal, auth_method): (Principal, AuthMethod),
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
            auth_method,
            listener: self.context.listener.clone(),
            client_address: address,
            client_host: Str::from(format!("/{address}")),
            mute: Mute::default(),
            connection_state: Arc::default(),
        };

        let timing = RequestTiming { api, version, received_at: self.timing.received_at, bytes };
        Self { api, context, timing, permit: None, charges_send_time: false }
    }

    /// When the last byte of the request was read.
    pub(crate) fn received_at(&self) -> Instant {
        self.timing.received_at
    }

    pub(crate) fn decode<R: Request>(&self, mut body: Decoder) -> Result<R, FatalRequestError> {
        let version = self.context.api_version;
        let malformed = |reason| FatalRequestError::Malformed { api: self.api, version, reason };
        // Ignore bytes after the body, as Kafka does: librdkafka sends three extra bytes when it requests all
        // topics in Metadata v13.
        R::decode(&mut body, version).map_err(malformed)
    }

    /// The size of the request in bytes, including its header.
    pub(crate) fn size(&self) -> usize {
        self.timing.bytes
    }

    /// Frees the request's memory.
    pub(crate) fn release_memory(&mut self) {
        self.context.client_id = self.context.client_id.as_ref().map(copy_str);
        self.permit = None;
    }

    /// Encodes header and body of the response. Frees the request's memory.
    pub(crate) fn encode<M: Message>(mut self, response: &M) -> Result<Response, FatalRequestError> {
        self.permit = None;
        let version = self.context.api_version;
        let correlation_id = self.context.correlation_id;
        let mut response = encode(self.api, correlation_id, response, version, self.timing)?;

        response.quota_client = self.charges_send_time.then(|| {
            let RequestContext { principal, client_id, .. } = self.context;
            QuotaClient { user: principal.name, client: client_id.unwrap_or_default() }
        });
        Ok(response)
    }
}

pub(super) fn encode<M: Message>(
    api: ApiKey,
    correlation_id: i32,
    response: &M,
    version: i16,
    timing: RequestTiming,
) -> Result<Response, FatalRequestError> {
    let parts = ottla_wire::encode_response(response, api, version, correlation_id)
        .map_err(|reason| FatalRequestError::Unencodable { api, version, reason })?;
    Ok(Response::new(parts, timing))
}
