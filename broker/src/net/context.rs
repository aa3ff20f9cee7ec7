//! The identity of a connection's client, and the check of each request against the listener's policy.

use std::net::{IpAddr, SocketAddr};
use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_client::admin::MissingSecurity;
use ottla_common::clock;
use ottla_security::tls::Reloadable;
use ottla_security::{
    AuthMethod, Authentication, Enforcement, ListenerPolicy, Principal, RevocationWatch, ViolationLog,
};
use ottla_wire::{ApiKey, Str};

use crate::config::ListenerName;
use crate::quota::Mute;
use crate::request::{ConnectionState, FatalRequestError};

/// In permissive mode, a connection's violations are recorded at most once per interval.
const VIOLATION_RECORD_INTERVAL: Duration = Duration::from_secs(1);

/// The state that all requests of a connection share.
#[derive(Debug)]
pub struct ConnectionContext {
    /// The listener that accepted the connection.
    pub listener: ListenerName,
    /// The listener's current security policy.
    pub policy: Reloadable<ListenerPolicy>,
    /// The client's principal. On a SASL listener, it is anonymous until the client has authenticated.
    pub principal: Principal,
    /// The kind of credentials that the client authenticated with.
    pub auth_method: AuthMethod,
    /// The state of the SASL exchange, or `None` if the connection does not use SASL.
    pub authentication: Option<Authentication>,
    /// The client's IP address.
    pub address: IpAddr,
    /// The same address in Kafka's format.
    pub host: Str,
    /// Pauses reading while the client is throttled.
    pub mute: Mute,
    /// The state that request handlers keep per connection. It also signals the client's disconnect.
    pub connection_state: Arc<ConnectionState>,
    pub(super) is_encrypted: bool,
    /// Watches for the revocation of the client's certificate, if any. The connection task takes it at
    /// startup.
    pub(super) revocation: Option<RevocationWatch>,
    /// The times at which missing TLS and missing authentication were last recorded in permissive mode.
    violations_recorded_at: [Option<Instant>; 2],
}

impl ConnectionContext {
    /// Creates the context of a new, unauthenticated connection.
    pub(super) fn new(
        listener: ListenerName,
        policy: Reloadable<ListenerPolicy>,
        source: SocketAddr,
    ) -> Self {
        let address = source.ip().to_canonical();
        Self {
            listener,
            policy,
            principal: Principal::anonymous(),
            auth_method: AuthMethod::None,
            authentication: None,
            address,
            host: Str::from(format!("/{address}")),
            mute: Mute::default(),
            connection_state: Arc::new(ConnectionState::from_port(source.port())),
            is_encrypted: false,
            revocation: None,
            violations_recorded_at: [None; 2],
        }
    }

    /// Whether the client must complete SASL authentication before it sends other requests.
    pub(super) fn is_authenticating(&self) -> bool {
        self.authentication.as_ref().is_some_and(|sasl| !sasl.is_complete() && !sasl.is_optional())
    }

    /// Restores the SASL state after a SASL message has been processed.
    pub(super) fn restore_authentication(&mut self, authentication: Authentication) {
        if let Some(identity) = authentication.identity() {
            (self.principal, self.auth_method) = (identity.principal.clone(), identity.auth_method);
        }
        self.authentication = Some(authentication);
    }

    /// Checks whether a request is allowed. It uses the current policy, so securing a listener also closes
    /// the existing connections that it would no longer accept.
    ///
    /// # Errors
    /// The request is rejected, and the connection must be closed.
    pub fn enforce_policy(
        &mut self,
        api: ApiKey,
        client_id: &str,
        violations: &ViolationLog,
        now: Instant,
    ) -> Result<(), FatalRequestError> {
        let skips_sasl = !matches!(api, ApiKey::ApiVersions | ApiKey::SaslHandshake);
        self.authentication.take_if(|sasl| skips_sasl && sasl.is_optional());
        if self.authentication.as_mut().is_some_and(|sasl| !sasl.permits(api, now)) {
            return Err(FatalRequestError::NotAuthenticated(api));
        }

        let is_anonymous = self.authentication.is_none() && self.auth_method == AuthMethod::None;
        let missing = [
            (!self.is_encrypted).then_some(MissingSecurity::Tls),
            is_anonymous.then_some(MissingSecurity::Authentication),
        ];
        let policy = self.policy.load();
        for (missing_security, recorded_at) in missing
            .into_iter()
            .zip(&mut self.violations_recorded_at)
            .filter_map(|(protection, at)| Some((protection?, at)))
        {
            match (
                policy.as_ref().map_or(Enforcement::Enforced, |policy| policy.enforcement(missing_security)),
                missing_security,
            ) {
                (Enforcement::Enforced, MissingSecurity::Tls) => return Err(FatalRequestError::NotEncrypted),
                (Enforcement::Enforced, MissingSecurity::Authentication) => {
                    return Err(FatalRequestError::NotAuthenticated(api));
                }
                (Enforcement::Permissive, _)
                    if recorded_at.is_none_or(|at| at + VIOLATION_RECORD_INTERVAL <= now) =>
                {
                    violations.record_client(
                        &self.listener,
                        missing_security,
                        self.address,
                        client_id,
                        clock::monotonic(),
                    );
                    *recorded_at = Some(now);
                }
                _ => {}
            }
        }

        Ok(())
    }
}
