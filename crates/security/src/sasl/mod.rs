//! The server side of SASL (RFC 4422). Pure: each client message yields the next server message.

mod bearer;
mod plain;
mod scram;

use std::time::Duration;

use ottla_config::Mechanism;

use super::{Evidence, Principal};

pub use scram::ScramCredential;

/// How often passwords are hashed at least.
pub const FEWEST_ITERATIONS: i32 = 4096;
/// How often they are at most.
pub const MOST_ITERATIONS: i32 = 16384;

/// The mechanism that metadata records call by this number.
pub fn scram_mechanism(code: i8) -> Option<Mechanism> {
    match code {
        1 => Some(Mechanism::ScramSha256),
        2 => Some(Mechanism::ScramSha512),
        _ => None,
    }
}

/// The number of a mechanism in metadata records.
pub fn scram_code(mechanism: Mechanism) -> i8 {
    if mechanism == Mechanism::ScramSha512 { 2 } else { 1 }
}

/// Who there is, and by what they are known.
pub trait Credentials {
    /// The password of a user of PLAIN.
    fn password(&self, user: &str) -> Option<&str>;

    /// Whether PLAIN checks passwords against the SCRAM credentials instead.
    fn plain_uses_scram(&self) -> bool {
        false
    }

    /// What is stored of a user's password for SCRAM.
    fn scram(&self, mechanism: Mechanism, user: &str) -> Option<ScramCredential>;

    /// The same of a delegation token, and whom it stands for.
    fn delegated(&self, _mechanism: Mechanism, _id: &str) -> Option<(ScramCredential, Identity)> {
        None
    }
}

/// Who a client has proven to be.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Identity {
    /// Who.
    pub principal: Principal,
    /// By what.
    pub evidence: Evidence,
    /// How long the proof holds; `None` for ever.
    pub lasts: Option<Duration>,
}

impl Identity {
    /// A user with a proof of its own that does not end.
    pub fn user(name: &str) -> Self {
        Self { principal: Principal::user(name.into()), evidence: Evidence::Own, lasts: None }
    }
}

/// A token of OAUTHBEARER, which nobody has checked yet.
#[derive(Debug, PartialEq, Eq)]
pub struct Bearer {
    /// The token.
    pub token: ottla_config::Secret,
    /// Whom the client wants to act for, if it says so.
    pub on_behalf_of: Option<String>,
}

/// One client's authentication by one mechanism.
#[derive(Debug)]
pub enum Exchange {
    /// A single message.
    Plain,
    /// Two messages.
    Scram(Box<scram::Scram>),
    /// A single message with a token.
    Bearer,
    /// The token was invalid. The client confirms that it was told so, and is denied then.
    Rejected,
}

/// What a message of the client leads to.
#[derive(Debug, PartialEq, Eq)]
pub enum Step {
    /// The client has to answer this.
    Challenge(Vec<u8>),
    /// The client is this user, and gets a last message.
    Authenticated(Identity, Vec<u8>),
    /// The identity provider has to vouch for this. [`Exchange::judged`] takes its verdict.
    Check(Bearer),
}

/// The client has not proven who it is. It is told why, in Kafka's words.
#[derive(Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct Denied(pub String);

impl Denied {
    fn because(reason: &str) -> Self {
        Self(reason.to_owned())
    }

    /// What SCRAM tells, whatever was wrong. Nobody learns from it which users there are.
    fn invalid(mechanism: Mechanism) -> Self {
        Self(format!(
            "Authentication failed during authentication due to invalid credentials with SASL mechanism {mechanism}"
        ))
    }
}

impl Exchange {
    /// Begins.
    pub fn new(mechanism: Mechanism) -> Self {
        match mechanism {
            Mechanism::Plain => Self::Plain,
            Mechanism::OAuthBearer => Self::Bearer,
            Mechanism::ScramSha256 | Mechanism::ScramSha512 => {
                Self::Scram(Box::new(scram::Scram::new(mechanism)))
            }
        }
    }

    /// Takes the client's next message.
    ///
    /// # Errors
    /// The client is denied. The exchange is over.
    pub fn take(&mut self, message: &[u8], known: &dyn Credentials) -> Result<Step, Denied> {
        match self {
            Self::Plain => plain::authenticate(message, known),
            Self::Scram(scram) => scram.take(message, known),
            Self::Bearer => {
                bearer::read(message).map(Step::Check).ok_or_else(|| Denied::invalid(Mechanism::OAuthBearer))
            }
            Self::Rejected => Err(Denied::because(bearer::INVALID)),
        }
    }

    /// Takes the verdict on a token: whose it is, if it is valid.
    pub fn judged(&mut self, verdict: Option<Identity>) -> Step {
        *self = Self::Rejected;
        verdict
            .map_or_else(|| Step::Challenge(bearer::INVALID.into()), |it| Step::Authenticated(it, Vec::new()))
    }
}
