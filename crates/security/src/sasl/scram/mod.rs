//! SASL/SCRAM (RFC 5802, RFC 7677). The client proves that it knows the password, and the server that it has
//! the user's credential. The password itself is never sent.

use std::num::NonZeroU32;
use std::sync::LazyLock;

use aws_lc_rs::constant_time::verify_slices_are_equal;
use aws_lc_rs::rand;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_client::{ScramHash, scram_salt};
use ottla_config::Mechanism;

use super::{AuthenticationError, Credentials, Identity, SaslStep};

const NONCE_BYTES: usize = 24;
/// The GS2 header without an authorization ID. franz-go before 1.22.3 repeats it even if it has sent an ID,
/// and Kafka accepts that. It means the same, because only the user's own ID passes the first round.
const PLAIN_HEADER: &[u8] = b"n,,";
/// The iteration count reported for unknown users: the minimum that a real user can have.
const ITERATIONS: i32 = super::MIN_SCRAM_ITERATIONS;

/// The stored form of a SCRAM password.
#[derive(Clone)]
pub struct ScramCredential {
    /// The salt for the password hash.
    pub salt: Vec<u8>,
    /// The hash of the client key. It verifies the client's proof.
    pub stored_key: Vec<u8>,
    /// Signs the server's final message.
    pub server_key: Vec<u8>,
    /// The iteration count of the password hash.
    pub iterations: i32,
}

/// The server side of one SCRAM exchange.
#[derive(Debug)]
pub struct Scram {
    mechanism: Mechanism,
    first_round: Option<FirstRound>,
}

/// The state after the client-first and server-first messages.
#[derive(Debug)]
struct FirstRound {
    identity: Identity,
    credential: ScramCredential,
    /// The client's GS2 header, which its final message must repeat.
    header: String,
    /// The client nonce followed by the server nonce.
    nonce: String,
    /// Older versions of librdkafka prepend the client nonce a second time. This is safe to accept: it
    /// includes the server nonce, so it cannot be replayed from another exchange.
    doubled_nonce: String,
    /// The client-first and server-first messages, which the proof covers.
    messages: String,
}

/// Omits the keys.
impl std::fmt::Debug for ScramCredential {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("ScramCredential").field("iterations", &self.iterations).finish_non_exhaustive()
    }
}

impl Scram {
    pub(super) fn new(mechanism: Mechanism) -> Self {
        Self { mechanism, first_round: None }
    }

    pub(super) fn evaluate(
        &mut self,
        message: &[u8],
        credentials: &dyn Credentials,
    ) -> Result<SaslStep, AuthenticationError> {
        let invalid = || AuthenticationError::invalid(self.mechanism);
        let text = std::str::from_utf8(message).map_err(|_| invalid())?;
        if let Some(first_round) = self.first_round.take() {
            return first_round.finish(self.mechanism, text).ok_or_else(invalid);
        }

        let mut random = [0; NONCE_BYTES];
        rand::fill(&mut random).map_err(|_| invalid())?;
        let (first_round, challenge) =
            FirstRound::new(self.mechanism, text, &BASE64.encode(random), credentials)?;
        self.first_round = Some(first_round);
        Ok(SaslStep::Challenge(challenge.into_bytes()))
    }
}

impl FirstRound {
    /// Parses the client-first message, `n,[a=NAME],n=NAME,r=NONCE`. Also returns the server-first message.
    fn new(
        mechanism: Mechanism,
        client_first: &str,
        random: &str,
        credentials: &dyn Credentials,
    ) -> Result<(Self, String), AuthenticationError> {
        let invalid = || AuthenticationError::invalid(mechanism);
        let (authorization_id, bare) =
            client_first.strip_prefix("n,").and_then(|rest| rest.split_once(',')).ok_or_else(invalid)?;
        let mut fields = bare.split(',').skip_while(|field| field.starts_with("m="));
        let user =
            fields.next().and_then(|field| unescaped(field.strip_prefix("n=")?)).ok_or_else(invalid)?;
        let client_nonce =
            fields.next().and_then(|field| field.strip_prefix("r=")).filter(|nonce| !nonce.is_empty());
        let client_nonce = client_nonce.ok_or_else(invalid)?;
        let nonce = format!("{client_nonce}{random}");
        let doubled_nonce = format!("{client_nonce}{nonce}");

        if !authorization_id.is_empty()
            && authorization_id.strip_prefix("a=").and_then(unescaped) != Some(user.clone())
        {
            return Err(AuthenticationError::new(
                "Authentication failed: Client requested an authorization id that is different from username",
            ));
        }

        let stored_credential = if fields.any(|extension| extension.eq_ignore_ascii_case("tokenauth=true")) {
            credentials.delegation_token(mechanism, &user)
        } else {
            credentials.scram(mechanism, &user).map(|stored| (stored, Identity::user(&user)))
        };
        let unknown_user = || (ScramCredential::for_unknown_user(mechanism, &user), Identity::user(&user));
        let (credential, identity) = stored_credential
            .filter(|(stored, _)| stored.iterations >= ITERATIONS)
            .unwrap_or_else(unknown_user);

        let challenge =
            format!("r={nonce},s={},i={}", BASE64.encode(&credential.salt), credential.iterations);
        let messages = format!("{bare},{challenge}");
        let header = format!("n,{authorization_id},");
        Ok((Self { identity, credential, header, nonce, doubled_nonce, messages }, challenge))
    }

    /// Verifies the client-final message, `c=HEADER,r=NONCE,p=PROOF`.
    fn finish(&self, mechanism: Mechanism, last: &str) -> Option<SaslStep> {
        let (signed, proof) = last.rsplit_once(",p=")?;
        let mut fields = signed.split(',');
        let header = BASE64.decode(fields.next()?.strip_prefix("c=")?).ok()?;
        let nonce = fields.next()?.strip_prefix("r=")?;
        let is_same_header = header == self.header.as_bytes() || header == PLAIN_HEADER;
        let matches_first_round = is_same_header && (nonce == self.nonce || nonce == self.doubled_nonce);

        let messages = format!("{},{signed}", self.messages);
        let hash = hash(mechanism);
        let signature = hash.sign(&self.credential.stored_key, messages.as_bytes());
        let proof = BASE64.decode(proof).ok().filter(|proof| proof.len() == signature.len())?;
        let client_key: Vec<_> = proof.iter().zip(&signature).map(|(proof, sign)| proof ^ sign).collect();
        let is_proof_valid =
            verify_slices_are_equal(&hash.stored_key(&client_key), &self.credential.stored_key).is_ok();

        let server_signature = BASE64.encode(hash.sign(&self.credential.server_key, messages.as_bytes()));
        let last = format!("v={server_signature}").into_bytes();
        (matches_first_round && is_proof_valid).then(|| SaslStep::Authenticated(self.identity.clone(), last))
    }
}

impl ScramCredential {
    /// Derives the keys from a password that is already hashed with `salt` and `iterations`.
    pub fn from_salted_password(mechanism: Mechanism, salted: &[u8], salt: Vec<u8>, iterations: i32) -> Self {
        let hash = hash(mechanism);
        let stored_key = hash.stored_key(&hash.client_key(salted));
        Self { salt, stored_key, server_key: hash.server_key(salted), iterations }
    }

    /// Derives the keys from a plaintext password.
    pub fn from_password(mechanism: Mechanism, password: &str, salt: Vec<u8>, iterations: i32) -> Self {
        let rounds = u32::try_from(iterations).ok().and_then(NonZeroU32::new).unwrap_or(NonZeroU32::MIN);
        let salted = hash(mechanism).salted_password(password, &salt, rounds);
        Self::from_salted_password(mechanism, &salted, salt, iterations)
    }

    /// A fake credential, so that the challenge does not reveal that the user is unknown. It is the same on
    /// each attempt, and matches no password.
    fn for_unknown_user(mechanism: Mechanism, user: &str) -> Self {
        static SECRET: LazyLock<[u8; 32]> = LazyLock::new(|| {
            let mut secret = [0; 32];
            // If the random source is broken, nonce generation has already failed.
            let _ = rand::fill(&mut secret);
            secret
        });

        let derived = |label: &str| hash(mechanism).sign(&*SECRET, format!("{label} {user}").as_bytes());
        let salt = scram_salt(*derived("salt").first_chunk().expect("both hashes have at least 32 bytes"));
        Self { salt, stored_key: derived("stored"), server_key: derived("server"), iterations: ITERATIONS }
    }
}

/// Checks a password against the user's strongest credential. It also computes a hash for an unknown user, so
/// that the response time does not reveal which users exist.
pub(super) fn verify_password(user: &str, password: &str, credentials: &dyn Credentials) -> bool {
    let [strongest, other] = [Mechanism::ScramSha512, Mechanism::ScramSha256];
    let stored = |mechanism| Some((mechanism, credentials.scram(mechanism, user)?));
    let (mechanism, stored) = stored(strongest)
        .or_else(|| stored(other))
        .filter(|(_, credential)| (ITERATIONS..=super::MAX_SCRAM_ITERATIONS).contains(&credential.iterations))
        .unwrap_or_else(|| (strongest, ScramCredential::for_unknown_user(strongest, user)));

    let computed = ScramCredential::from_password(mechanism, password, stored.salt, stored.iterations);
    verify_slices_are_equal(&computed.stored_key, &stored.stored_key).is_ok()
}

fn hash(mechanism: Mechanism) -> ScramHash {
    match mechanism {
        Mechanism::ScramSha512 => ScramHash::Sha512,
        _ => ScramHash::Sha256,
    }
}

/// Unescapes a SCRAM name, in which `=2C` is a comma and `=3D` an equals sign.
pub(super) fn unescaped(name: &str) -> Option<String> {
    let mut parts = name.split('=');
    let mut plain = parts.next()?.to_owned();
    for part in parts {
        let (sign, rest) = part.split_at_checked(2)?;
        plain.push(match sign {
            "2C" => ',',
            "3D" => '=',
            _ => return None,
        });
        plain.push_str(rest);
    }
    (!plain.is_empty()).then_some(plain)
}

#[cfg(test)]
mod tests;
