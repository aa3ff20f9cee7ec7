//! The SASL authentication state of a connection (KIP-43, KIP-152, KIP-368). Pure: the time is a parameter.

use std::sync::Arc;
use std::time::{Duration, Instant};

use ottla_config::{ListenerSasl, Mechanism};
use ottla_wire::{ApiKey, Str};

use super::Principal;
use super::sasl::{Bearer, Credentials, Denied, Exchange, Identity, Step};

const AGAIN: Duration = Duration::from_secs(1);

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
    Greeted,
    /// The SASL exchange is in progress.
    Proving {
        mechanism: Mechanism,
        exchange: Exchange,
        framed: bool,
    },
    /// The state has been moved out to verify a message. See [`Authentication::detach`].
    Lent,
    Authenticated,
}

/// The result of a successful authentication.
#[derive(Debug)]
struct Session {
    identity: Identity,
    mechanism: Mechanism,
    began: Instant,
    /// When the client must re-authenticate.
    expires: Option<Instant>,
}

/// The result of a SaslHandshake request.
#[derive(Debug, PartialEq, Eq)]
pub enum Choice {
    /// The SASL exchange can begin.
    Accepted,
    /// The mechanism is not enabled on this listener.
    Unknown,
    /// The client is already authenticated, and may not re-authenticate now.
    Unwanted,
}

/// The next step after a client's SASL message.
#[derive(Debug, PartialEq, Eq)]
pub enum Next {
    /// Send this SASL message with this session lifetime. The lifetime is zero if it is unlimited, or if the
    /// exchange is not complete.
    Tell(Vec<u8>, Duration),
    /// Validate the token with the identity provider, and pass the result to
    /// [`Authentication::token_validated`].
    Check(Bearer),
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
    pub fn is_over(&self) -> bool {
        matches!(self.stage, Stage::Authenticated)
    }

    /// Whether the client may still skip SASL and continue anonymously.
    #[inline]
    pub fn is_optional(&self) -> bool {
        self.listener.takes_anonymous && matches!(self.stage, Stage::Connected | Stage::Greeted)
    }

    /// The authenticated identity.
    pub fn identity(&self) -> Option<&Identity> {
        self.session.as_ref().map(|session| &session.identity)
    }

    /// Moves the state out so that a message can be verified, which may be slow. The placeholder that remains
    /// rejects all requests.
    #[must_use]
    pub fn lend(&mut self) -> Self {
        let placeholder = Self { listener: Arc::clone(&self.listener), stage: Stage::Lent, session: None };
        std::mem::replace(self, placeholder)
    }

    /// Whether the client has chosen a mechanism and not finished its exchange.
    #[inline]
    pub fn is_proving(&self) -> bool {
        matches!(self.stage, Stage::Proving { .. })
    }

    /// Whether the next frame is a raw SASL token, as it is after SaslHandshake version 0.
    #[inline]
    pub fn takes_bare_messages(&self) -> bool {
        matches!(self.stage, Stage::Proving { framed: false, .. })
    }

    /// Whether `api` is allowed in the current state. If not, the connection must be closed.
    #[inline]
    pub fn permits(&mut self, api: ApiKey, now: Instant) -> bool {
        let is_expired =
            self.session.as_ref().and_then(|session| session.expires).is_some_and(|end| end <= now);
        match (&self.stage, api) {
            (Stage::Connected, ApiKey::ApiVersions) => {
                self.stage = Stage::Greeted;
                true
            }
            (Stage::Greeted, ApiKey::ApiVersions) => self.listener.takes_anonymous,
            (Stage::Lent, _) => false,
            (Stage::Connected | Stage::Greeted, api) => api == ApiKey::SaslHandshake,
            (Stage::Proving { .. }, api) => api == ApiKey::SaslAuthenticate,
            (Stage::Authenticated, api) => !is_expired || api == ApiKey::SaslHandshake,
        }
    }

    /// Handles SaslHandshake. `framed` means that the tokens will be wrapped in SaslAuthenticate requests.
    pub fn choose(&mut self, name: &str, framed: bool, now: Instant) -> Choice {
        if let Some(session) = self.session.as_ref().filter(|_| self.is_over()) {
            let can_reauthenticate = session.expires.is_some() && now >= session.began + AGAIN;
            if !can_reauthenticate {
                return Choice::Unwanted;
            }
        }

        let known = Mechanism::from_name(name).filter(|known| self.listener.mechanisms.contains_key(known));
        let Some(mechanism) = known else { return Choice::Unknown };
        self.stage = Stage::Proving { mechanism, exchange: Exchange::new(mechanism), framed };
        Choice::Accepted
    }

    /// Evaluates a SASL message from the client.
    ///
    /// # Errors
    /// Authentication failed. The connection must be closed.
    pub fn take(
        &mut self,
        message: &[u8],
        credentials: &dyn Credentials,
        now: Instant,
    ) -> Result<Next, Denied> {
        let Stage::Proving { mechanism, exchange, .. } = &mut self.stage else {
            return Err(Denied("Unexpected Kafka request of type SaslAuthenticate".to_owned()));
        };
        let mechanism = *mechanism;
        if let Some(before) = self.session.as_ref().filter(|session| session.mechanism != mechanism) {
            return Err(Denied(format!(
                "SASL mechanism '{mechanism}' requested by client is not supported for re-authentication of mechanism '{}'",
                before.mechanism
            )));
        }

        let step = exchange.take(message, credentials)?;
        self.follow(mechanism, step, now)
    }

    /// Continues after token validation. `identity` is `None` if the token is invalid.
    ///
    /// # Errors
    /// See [`Self::evaluate`].
    pub fn judged(&mut self, identity: Option<Identity>, now: Instant) -> Result<Next, Denied> {
        let Stage::Proving { exchange, .. } = &mut self.stage else {
            return Err(Denied("Unexpected Kafka request of type SaslAuthenticate".to_owned()));
        };

        let step = exchange.judged(identity);
        self.follow(Mechanism::OAuthBearer, step, now)
    }

    fn follow(&mut self, mechanism: Mechanism, step: Step, now: Instant) -> Result<Next, Denied> {
        Ok(match step {
            Step::Challenge(message) => Next::Tell(message, Duration::ZERO),
            Step::Check(bearer) => Next::Check(bearer),
            Step::Authenticated(identity, message) => {
                Next::Tell(message, self.begin(mechanism, identity, now)?)
            }
        })
    }

    /// Starts a session, whose lifetime is the shorter of the credential's and the mechanism's configured
    /// limit.
    fn begin(&mut self, mechanism: Mechanism, identity: Identity, now: Instant) -> Result<Duration, Denied> {
        if let Some(before) = self.identity().filter(|previous| previous.principal != identity.principal) {
            let text = |principal: &Principal| format!("{}.{}", principal.kind, principal.name);
            return Err(Denied(format!(
                "Cannot change principals during re-authentication from {}: {}",
                text(&before.principal),
                text(&identity.principal)
            )));
        }

        let configured = self.listener.mechanisms.get(&mechanism).copied().flatten();
        let lifetime = configured.into_iter().chain(identity.lasts).min();
        let expires = lifetime.and_then(|lifetime| now.checked_add(lifetime));
        self.session = Some(Session { identity, mechanism, began: now, expires });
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

    fn say(connection: &mut Authentication, message: &str, now: Instant) -> Result<Next, String> {
        connection.take(message.as_bytes(), &Users, now).map_err(|denied| denied.0)
    }

    #[test]
    fn requests_are_rejected_until_authentication_completes() {
        let mut connection = connection(None);
        let now = Instant::now();

        assert!(!connection.permits(ApiKey::Metadata, now));
        assert!(connection.permits(ApiKey::ApiVersions, now));
        assert!(!connection.permits(ApiKey::ApiVersions, now), "once");
        assert!(!connection.permits(ApiKey::SaslAuthenticate, now));

        assert_eq!(connection.choose("GSSAPI", true, now), Choice::Unknown);
        assert_eq!(connection.choose("PLAIN", true, now), Choice::Accepted);
        assert!(!connection.permits(ApiKey::Metadata, now) && !connection.takes_bare_messages());

        let action = say(&mut connection, "\0ada\0x", now).unwrap();
        assert_eq!(action, Next::Tell(Vec::new(), Duration::ZERO));
        assert_eq!(connection.identity(), Some(&Identity::user("ada")));
        assert!(connection.permits(ApiKey::Metadata, now + Duration::from_secs(1_000_000)));
        assert_eq!(connection.choose("PLAIN", true, now + Duration::from_secs(60)), Choice::Unwanted);
        assert!(connection.is_over());
    }

    #[test]
    fn an_expired_session_must_reauthenticate_as_the_same_principal() {
        let mut connection = connection(Some(Duration::from_secs(10)));
        let start = Instant::now();
        let at = |seconds| start + Duration::from_secs(seconds);

        connection.choose("PLAIN", true, at(0));
        say(&mut connection, "\0ada\0x", at(0)).unwrap();
        assert_eq!(connection.choose("PLAIN", true, at(0)), Choice::Unwanted, "too soon");

        assert!(connection.permits(ApiKey::Metadata, at(9)));
        assert!(!connection.permits(ApiKey::Metadata, at(10)));
        assert!(connection.permits(ApiKey::SaslHandshake, at(10)));

        assert_eq!(connection.choose("PLAIN", true, at(10)), Choice::Accepted);
        say(&mut connection, "\0ada\0x", at(10)).unwrap();
        assert!(connection.permits(ApiKey::Metadata, at(19)));

        connection.choose("PLAIN", true, at(19));
        let error = say(&mut connection, "\0bob\0x", at(19)).unwrap_err();
        assert!(error.contains("Cannot change principals"), "{error}");
    }

    #[test]
    fn reauthentication_must_use_the_same_mechanism() {
        let mut connection = connection(Some(Duration::from_secs(10)));
        let start = Instant::now();
        connection.choose("PLAIN", false, start);
        assert!(connection.takes_bare_messages());
        say(&mut connection, "\0ada\0x", start).unwrap();

        let later = start + Duration::from_secs(2);
        assert_eq!(connection.choose("SCRAM-SHA-256", true, later), Choice::Accepted);
        let error = say(&mut connection, "n,,n=ada,r=x", later).unwrap_err();
        assert!(error.contains("not supported for re-authentication of mechanism 'PLAIN'"), "{error}");
    }
}
