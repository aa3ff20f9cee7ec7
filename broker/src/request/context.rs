//! The context that a handler receives along with a request body.

use std::net::IpAddr;
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_security::{AuthMethod, Client, Principal};
use ottla_wire::{ApiKey, Str};

use crate::config::ListenerName;
use crate::quota::{MutationQuota, Mute, Quotas};
use crate::request::ConnectionState;

/// A request's header fields and the attributes of its connection.
#[derive(Debug, Clone)]
pub struct RequestContext {
    /// The request's API.
    pub api: ApiKey,
    /// The version of the request, and of its response.
    pub api_version: i16,
    /// Echoed in the response.
    pub correlation_id: i32,
    /// The client ID, used for logs and quotas.
    pub client_id: Option<Str>,
    /// The principal that sent the request.
    pub principal: Principal,
    /// The kind of credential that the client authenticated with.
    pub auth_method: AuthMethod,
    /// The listener on which the request arrived.
    pub listener: ListenerName,
    /// The client's address.
    pub client_address: IpAddr,
    /// The client's address as Kafka writes it in group descriptions: `/127.0.0.1`.
    pub client_host: Str,
    /// Throttles the connection.
    pub mute: Mute,
    /// The state shared by the connection's requests. It also signals the client's disconnect.
    pub connection_state: Arc<ConnectionState>,
}

impl RequestContext {
    /// An arbitrary context for tests.
    #[cfg(test)]
    pub(crate) fn example(api_version: i16) -> Self {
        Self {
            api: ApiKey::Metadata,
            api_version,
            correlation_id: 77,
            client_id: Some("their client".into()),
            principal: Principal { kind: "User".into(), name: "ada".into() },
            auth_method: AuthMethod::Direct,
            listener: ListenerName::new("PLAINTEXT"),
            client_address: IpAddr::from([10, 1, 2, 3]),
            client_host: "/10.1.2.3".into(),
            mute: Mute::default(),
            connection_state: Arc::default(),
        }
    }

    /// The client's identity for the authorizer.
    pub fn requester(&self) -> Client<'_> {
        Client { principal: &self.principal, address: self.client_address, api: self.api }
    }

    /// The client id; empty if there is none.
    pub fn client(&self) -> &str {
        self.client_id.as_deref().unwrap_or_default()
    }

    /// The client's controller mutation quota. It is strict from API version `strict_from`.
    pub fn mutation_quota(&self, quotas: &Quotas, strict_from: i16) -> MutationQuota {
        quotas.mutation_quota(&self.principal.name, self.client(), self.api_version >= strict_from)
    }

    /// Records the thread time spent on the request. Returns the resulting throttle time in ms.
    pub fn throttle_time(&self, quotas: &Quotas, spent: Duration) -> i32 {
        let pause = quotas.record_time(&self.principal.name, self.client(), spent, Instant::now());
        self.mute.pause(pause)
    }
}
