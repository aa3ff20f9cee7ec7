//! The SASL mechanism and credentials of a connection.

use std::fmt;

/// A SASL mechanism.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Mechanism {
    /// `PLAIN`, which sends the username and password unprotected.
    Plain,
    /// `SCRAM-SHA-256`.
    ScramSha256,
    /// `SCRAM-SHA-512`.
    ScramSha512,
}

/// The SASL credentials for connecting to a node.
#[derive(Clone, PartialEq, Eq)]
pub struct SaslCredentials {
    /// The mechanism to authenticate with.
    pub mechanism: Mechanism,
    /// The username.
    pub user: String,
    /// The user's password.
    pub password: String,
    /// Whether `user` and `password` are the ID and secret of a delegation token.
    pub is_token: bool,
}

/// Omits the password.
impl fmt::Debug for SaslCredentials {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Login")
            .field("mechanism", &self.mechanism)
            .field("user", &self.user)
            .finish_non_exhaustive()
    }
}

impl Mechanism {
    /// The mechanism's name in a SASL handshake.
    pub fn name(self) -> &'static str {
        match self {
            Self::Plain => "PLAIN",
            Self::ScramSha256 => "SCRAM-SHA-256",
            Self::ScramSha512 => "SCRAM-SHA-512",
        }
    }
}

impl SaslCredentials {
    /// The client's single message in the PLAIN mechanism.
    pub(crate) fn plain_message(&self) -> Vec<u8> {
        format!("\0{}\0{}", self.user, self.password).into_bytes()
    }
}
