//! The SASL authentication state of a connection (KIP-43, KIP-152, KIP-368). Pure: the time is a parameter.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_config::{ListenerSasl, Mechanism};
use ottla_wire::{ApiKey, Str};

use super::Principal;
use super::sasl::{AuthenticationError, Bearer, Credentials, Exchange, Identity, SaslStep};

const MIN_REAUTHENTICATION_INTERVAL: Duration = Duration::from_secs(1);

/// The state of a connection to a listener with SASL.
#[derive(Debug)]
pub struct Authentication {
    listener: Arc<ListenerSasl>,
    stage: Stage,
    /// The authenticated session. It is kept during re-authentication.
    session: Option<Session>,
}

#[derive(Debug)]
enum Stage {
    /// The client may send one ApiVersions request, or SaslHandshake.
    Connected,
    /// The client has sent ApiVersions, and SaslHandshake is next.
    AwaitingHandshake,
    /// The SASL exchange is in progress.
    Authenticating {
        mechanism: Mechanism,
        exchange: Exchange,
        framed: bool,
    },
    /// The state has been moved out to verify a message. See [`Authentication::detach`].
    Detached,
    Authenticated,
}

/// The result of a successful authentication.
#[derive(Debug)]
struct Session {
    identity: Identity,
    mechanism: Mechanism,
    started_at: Instant,
    /// When the client must re-authenticate.
    expires: Option<Instant>,
}

/// The result of a SaslHandshake request.
#[derive(Debug, PartialEq, Eq)]
pub enum SaslHandshakeResult {
    /// The SASL exchange can begin.
    Accepted,
    /// The mechanism is not enabled on this listener.
    UnsupportedMechanism,
    /// The client is already authenticated, and may not re-authenticate now.
    AlreadyAuthenticated,
}

/// The next step after a client's SASL message.
#[derive(Debug, PartialEq, Eq)]
pub enum SaslAction {
    /// Send this SASL message with this session lifetime. The lifetime is zero if it is unlimited, or if the
    /// exchange is not complete.
    Respond(Vec<u8>, Duration),
    /// Validate the token with the identity provider, and pass the result to
    /// [`Authentication::token_validated`].
    ValidateToken(Bearer),
}

impl Authentication {
    /// The state of a new connection.
    pub fn new(listener: Arc<ListenerSasl>) -> Self {
        Self { listener, stage: Stage::Connected, session: None }
    }

    /// The listener's mechanisms, for clients to choose from.
    pub fn mechanisms(&self) -> Vec<Str> {
        self.listener.mechanisms.keys().map(|mechanism| Str::from_static(mechanism.name())).collect()
    }

    /// Whether authentication is complete, so that the client may send any request.
    #[inline]
    pub fn is_complete(&self) -> bool {
        matches!(self.stage, Stage::Authenticated)
    }

    /// Whether the client may still skip SASL and continue anonymously.
    #[inline]
    pub fn is_optional(&self) -> bool {
        self.listener.allows_anonymous && matches!(self.stage, Stage::Connected | Stage::AwaitingHandshake)
    }

    /// The authenticated identity.
    pub fn identity(&self) -> Option<&Identity> {
        self.session.as_ref().map(|session| &session.identity)
    }

    /// Moves the state out so that a message can be verified, which may be slow. The placeholder that remains
    /// rejects all requests.
    #[must_use]
    pub fn detach(&mut self) -> Self {
        let placeholder =
            Self { listener: Arc::clone(&self.listener), stage: Stage::Detached, session: None };
        std::mem::replace(self, placeholder)
    }

    /// Whether the client has chosen a mechanism and not finished its exchange.
    #[inline]
    pub fn is_in_progress(&self) -> bool {
        matches!(self.stage, Stage::Authenticating { .. })
    }

    /// Whether the next frame is a raw SASL token, as it is after SaslHandshake version 0.
    #[inline]
    pub fn expects_raw_tokens(&self) -> bool {
        matches!(self.stage, Stage::Authenticating { framed: false, .. })
    }

    /// Whether `api` is allowed in the current state. If not, the connection must be closed.
    #[inline]
    pub fn permits(&mut self, api: ApiKey, now: Instant) -> bool {
        let is_expired =
            self.session.as_ref().and_then(|session| session.expires).is_some_and(|end| end <= now);
        match (&self.stage, api) {
            (Stage::Connected, ApiKey::ApiVersions) => {
                self.stage = Stage::AwaitingHandshake;
                true
            }
            (Stage::AwaitingHandshake, ApiKey::ApiVersions) => self.listener.allows_anonymous,
            (Stage::Detached, _) => false,
            (Stage::Connected | Stage::AwaitingHandshake, api) => api == ApiKey::SaslHandshake,
            (Stage::Authenticating { .. }, api) => api == ApiKey::SaslAuthenticate,
            (Stage::Authenticated, api) => !is_expired || api == ApiKey::SaslHandshake,
        }
    }

    /// Handles SaslHandshake. `framed` means that the tokens will be wrapped in SaslAuthenticate requests.
    pub fn handshake(&mut self, name: &str, framed: bool, now: Instant) -> SaslHandshakeResult {
        if let Some(session) = self.session.as_ref().filter(|_| self.is_complete()) {
            let can_reauthenticate =
                session.expires.is_some() && now >= session.started_at + MIN_REAUTHENTICATION_INTERVAL;
            if !can_reauthenticate {
                return SaslHandshakeResult::AlreadyAuthenticated;
            }
        }

        let known = Mechanism::from_name(name)
            .filter(|enabled_mechanism| self.listener.mechanisms.contains_key(enabled_mechanism));
        let Some(mechanism) = known else { return SaslHandshakeResult::UnsupportedMechanism };
        self.stage = Stage::Authenticating { mechanism, exchange: Exchange::new(mechanism), framed };
        SaslHandshakeResult::Accepted
    }

    /// Evaluates a SASL message from the client.
    ///
    /// # Errors
    /// Authentication failed. The connection must be closed.
    pub fn evaluate(
        &mut self,
        message: &[u8],
        credentials: &dyn Credentials,
        now: Instant,
    ) -> Result<SaslAction, AuthenticationError> {
        let Stage::Authenticating { mechanism, exchange, .. } = &mut self.stage else {
            return Err(AuthenticationError("Unexpected Kafka request of type SaslAuthenticate".to_owned()));
        };
        let mechanism = *mechanism;
        if let Some(before) = self.session.as_ref().filter(|session| session.mechanism != mechanism) {
            return Err(AuthenticationError(format!(
                "SASL mechanism '{mechanism}' requested by client is not supported for re-authentication of mechanism '{}'",
                before.mechanism
            )));
        }

        let step = exchange.evaluate(message, credentials)?;
        self.apply_step(mechanism, step, now)
    }

    /// Continues after token validation. `identity` is `None` if the token is invalid.
    ///
    /// # Errors
    /// See [`Self::evaluate`].
    pub fn token_validated(
        &mut self,
        identity: Option<Identity>,
        now: Instant,
    ) -> Result<SaslAction, AuthenticationError> {
        let Stage::Authenticating { exchange, .. } = &mut self.stage else {
            return Err(AuthenticationError("Unexpected Kafka request of type SaslAuthenticate".to_owned()));
        };

        let step = exchange.token_validated(identity);
        self.apply_step(Mechanism::OAuthBearer, step, now)
    }

    fn apply_step(
        &mut self,
        mechanism: Mechanism,
        step: SaslStep,
        now: Instant,
    ) -> Result<SaslAction, AuthenticationError> {
        Ok(match step {
            SaslStep::Challenge(message) => SaslAction::Respond(message, Duration::ZERO),
            SaslStep::ValidateToken(bearer) => SaslAction::ValidateToken(bearer),
            SaslStep::Authenticated(identity, message) => {
                SaslAction::Respond(message, self.start_session(mechanism, identity, now)?)
            }
        })
    }

    /// Starts a session, whose lifetime is the shorter of the credential's and the mechanism's configured
    /// limit.
    fn start_session(
        &mut self,
        mechanism: Mechanism,
        identity: Identity,
        now: Instant,
    ) -> Result<Duration, AuthenticationError> {
        if let Some(before) = self.identity().filter(|previous| previous.principal != identity.principal) {
            let text = |principal: &Principal| format!("{}.{}", principal.kind, principal.name);
            return Err(AuthenticationError(format!(
                "Cannot change principals during re-authentication from {}: {}",
                text(&before.principal),
                text(&identity.principal)
            )));
        }

        let configured = self.listener.mechanisms.get(&mechanism).copied().flatten();
        let lifetime = configured.into_iter().chain(identity.lifetime).min();
        let expires = lifetime.and_then(|lifetime| now.checked_add(lifetime));
        self.session = Some(Session { identity, mechanism, started_at: now, expires });
        self.stage = Stage::Authenticated;
        Ok(lifetime.unwrap_or_default())
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::sasl::ScramCredential;

    struct Users;

    impl Credentials for Users {
        fn password(&self, _: &str) -> Option<&str> {
            Some("x")
        }

        fn scram(&self, _: Mechanism, _: &str) -> Option<ScramCredential> {
            None
        }
    }

    fn connection(lifetime: Option<Duration>) -> Authentication {
        let mechanisms = [(Mechanism::Plain, lifetime), (Mechanism::ScramSha256, lifetime)].into();
        Authentication::new(Arc::new(ListenerSasl { mechanisms, ..Default::default() }))
    }

    fn send(connection: &mut Authentication, message: &str, now: Instant) -> Result<SaslAction, String> {
        connection.evaluate(message.as_bytes(), &Users, now).map_err(|denied| denied.0)
    }

    #[test]
    fn requests_are_rejected_until_authentication_completes() {
        let mut connection = connection(None);
        let now = Instant::now();

        assert!(!connection.permits(ApiKey::Metadata, now));
        assert!(connection.permits(ApiKey::ApiVersions, now));
        assert!(!connection.permits(ApiKey::ApiVersions, now), "once");
        assert!(!connection.permits(ApiKey::SaslAuthenticate, now));

        assert_eq!(connection.handshake("GSSAPI", true, now), SaslHandshakeResult::UnsupportedMechanism);
        assert_eq!(connection.handshake("PLAIN", true, now), SaslHandshakeResult::Accepted);
        assert!(!connection.permits(ApiKey::Metadata, now) && !connection.expects_raw_tokens());

        let action = send(&mut connection, "\0ada\0x", now).unwrap();
        assert_eq!(action, SaslAction::Respond(Vec::new(), Duration::ZERO));
        assert_eq!(connection.identity(), Some(&Identity::user("ada")));
        assert!(connection.permits(ApiKey::Metadata, now + Duration::from_secs(1_000_000)));
        assert_eq!(
            connection.handshake("PLAIN", true, now + Duration::from_secs(60)),
            SaslHandshakeResult::AlreadyAuthenticated
        );
        assert!(connection.is_complete());
    }

    #[test]
    fn an_expired_session_must_reauthenticate_as_the_same_principal() {
        let mut connection = connection(Some(Duration::from_secs(10)));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        connection.handshake("PLAIN", true, at(0));
        send(&mut connection, "\0ada\0x", at(0)).unwrap();
        assert_eq!(
            connection.handshake("PLAIN", true, at(0)),
            SaslHandshakeResult::AlreadyAuthenticated,
            "too soon"
        );

        assert!(connection.permits(ApiKey::Metadata, at(9)));
        assert!(!connection.permits(ApiKey::Metadata, at(10)));
        assert!(connection.permits(ApiKey::SaslHandshake, at(10)));

        assert_eq!(connection.handshake("PLAIN", true, at(10)), SaslHandshakeResult::Accepted);
        send(&mut connection, "\0ada\0x", at(10)).unwrap();
        assert!(connection.permits(ApiKey::Metadata, at(19)));

        connection.handshake("PLAIN", true, at(19));
        let error = send(&mut connection, "\0bob\0x", at(19)).unwrap_err();
        assert!(error.contains("Cannot change principals"), "{error}");
    }

    #[test]
    fn reauthentication_must_use_the_same_mechanism() {
        let mut connection = connection(Some(Duration::from_secs(10)));
        let start = Instant::now();
        connection.handshake("PLAIN", false, start);
        assert!(connection.expects_raw_tokens());
        send(&mut connection, "\0ada\0x", start).unwrap();

        let later = start + Duration::from_secs(2);
        assert_eq!(connection.handshake("SCRAM-SHA-256", true, later), SaslHandshakeResult::Accepted);
        let error = send(&mut connection, "n,,n=ada,r=x", later).unwrap_err();
        assert!(error.contains("not supported for re-authentication of mechanism 'PLAIN'"), "{error}");
    }
}
