//! The server side of SASL (RFC 4422). Pure: each client message yields the next server message.

mod bearer;
mod plain;
mod scram;

use std::time::Duration;

use ottla_config::Mechanism;

use super::{AuthMethod, Principal};

pub use scram::ScramCredential;

/// The minimum iteration count of a SCRAM credential.
pub const MIN_SCRAM_ITERATIONS: i32 = 4096;
/// The maximum iteration count of a SCRAM credential.
pub const MAX_SCRAM_ITERATIONS: i32 = 16384;

/// Converts a mechanism code from a metadata record.
pub fn scram_mechanism(code: i8) -> Option<Mechanism> {
    match code {
        1 => Some(Mechanism::ScramSha256),
        2 => Some(Mechanism::ScramSha512),
        _ => None,
    }
}

/// A SCRAM mechanism's code in metadata records.
pub fn scram_code(mechanism: Mechanism) -> i8 {
    if mechanism == Mechanism::ScramSha512 { 2 } else { 1 }
}

/// Looks up the stored credentials of users.
pub trait Credentials {
    /// A user's password for SASL/PLAIN.
    fn password(&self, user: &str) -> Option<&str>;

    /// Whether PLAIN checks passwords against the SCRAM credentials instead.
    fn plain_uses_scram(&self) -> bool {
        false
    }

    /// A user's SCRAM credential.
    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential>;

    /// A delegation token's SCRAM credential, and the identity that it authenticates.
    fn delegation_token(&self, _mechanism: Mechanism, _id: &str) -> Option<(ScramCredential, Identity)> {
        None
    }
}

/// The identity of an authenticated client.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// The authenticated principal.
    pub principal: Principal,
    /// How the client authenticated.
    pub auth_method: AuthMethod,
    /// The remaining lifetime of the credential. `None` if it does not expire.
    pub lifetime: Option<Duration>,
}

impl Identity {
    /// A directly authenticated user whose credential does not expire.
    pub fn user(name: &str) -> Self {
        Self { principal: Principal::user(name.into()), auth_method: AuthMethod::Direct, lifetime: None }
    }
}

/// An OAUTHBEARER token that has not been validated yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The token.
    pub token: ottla_config::Secret,
    /// The requested SASL authorization ID, if any.
    pub authorization_id: Option<String>,
}

/// The server-side state of one SASL exchange.
#[derive(Debug)]
pub enum Exchange {
    /// PLAIN, which has one client message.
    Plain,
    /// SCRAM, which has two client messages.
    Scram(Box<scram::Scram>),
    /// OAUTHBEARER, which has one client message with the token.
    Bearer,
    /// The token was invalid. Authentication fails once the client has acknowledged the error.
    Rejected,
}

/// The result of evaluating a client message.
#[derive(Debug, PartialEq, Eq)]
pub enum SaslStep {
    /// Send this challenge, and wait for the client's response.
    Challenge(Vec<u8>),
    /// Authentication succeeded. Contains the identity and the final server message.
    Authenticated(Identity, Vec<u8>),
    /// Validate the token with the identity provider, and pass the result to [`Exchange::token_validated`].
    ValidateToken(Bearer),
}

/// Authentication failed. The message matches Kafka's, and is sent to the client.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct AuthenticationError(pub String);

impl AuthenticationError {
    fn new(reason: &str) -> Self {
        Self(reason.to_owned())
    }

    /// The same error for every kind of invalid credential, so that it does not reveal which users exist.
    fn invalid(mechanism: Mechanism) -> Self {
        Self(format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
        ))
    }
}

impl Exchange {
    /// Starts an exchange for `mechanism`.
    pub fn new(mechanism: Mechanism) -> Self {
        match mechanism {
            Mechanism::Plain => Self::Plain,
            Mechanism::OAuthBearer => Self::Bearer,
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {
                Self::Scram(Box::new(scram::Scram::new(mechanism)))
            }
        }
    }

    /// Evaluates the client's next message.
    ///
    /// # Errors
    /// Authentication failed, which ends the exchange.
    pub fn evaluate(
        &mut self,
        message: &[u8],
        credentials: &dyn Credentials,
    ) -> Result<SaslStep, AuthenticationError> {
        match self {
            Self::Plain => plain::authenticate(message, credentials),
            Self::Scram(scram) => scram.evaluate(message, credentials),
            Self::Bearer => bearer::read(message)
                .map(SaslStep::ValidateToken)
                .ok_or_else(|| AuthenticationError::invalid(Mechanism::OAuthBearer)),
            Self::Rejected => Err(AuthenticationError::new(bearer::INVALID)),
        }
    }

    /// Continues after token validation. `identity` is `None` if the token is invalid.
    pub fn token_validated(&mut self, identity: Option<Identity>) -> SaslStep {
        *self = Self::Rejected;
        identity.map_or_else(
            || SaslStep::Challenge(bearer::INVALID.into()),
            |user| SaslStep::Authenticated(user, Vec::new()),
        )
    }
}
