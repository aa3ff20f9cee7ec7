//! Derives the passwords of delegation tokens (KIP-48). They are not stored in the metadata: each node
//! computes them from the token ID and `delegation.token.secret.key`.

use std::collections::HashMap;
use std::time::Duration;

use aws_lc_rs::hmac;
use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use bytes::Bytes;
use ottla_config::{DelegationTokens, Mechanism};
use ottla_quorum::image::SecurityImage;
use ottla_wire::Str;
use ottla_wire::records::metadata::DelegationTokenRecord;
use parking_lot::Mutex;

use super::sasl::{Identity, MIN_SCRAM_ITERATIONS, ScramCredential};
use super::{AuthMethod, Principal};

/// Derives the HMACs and SCRAM credentials of delegation tokens.
#[derive(Debug)]
pub struct Tokens {
    /// The token configuration, including lifetimes.
    pub settings: DelegationTokens,
    key: hmac::Key,
    /// A cache for the tokens used on this node, because deriving a credential takes milliseconds.
    credentials: Mutex<HashMap<(Str, Mechanism), ScramCredential>>,
}

impl Tokens {
    pub(super) fn new(settings: DelegationTokens) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA512, settings.key.0.as_bytes());
        Self { settings, key, credentials: Mutex::default() }
    }

    /// A token's HMAC. The token's password is its Base64 encoding.
    pub fn hmac(&self, id: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key, id.as_bytes()).as_ref())
    }

    /// Finds a token by its HMAC.
    pub fn find<'a>(&self, security: &'a SecurityImage, secret: &[u8]) -> Option<&'a DelegationTokenRecord> {
        security
            .tokens
            .values()
            .find(|token| hmac::verify(&self.key, token.token_id.as_bytes(), secret).is_ok())
    }

    /// A token's remaining lifetime at `now` (ms since the Unix epoch). `None` if it has expired.
    pub fn time_left(token: &DelegationTokenRecord, now: i64) -> Option<Duration> {
        let left = token.expiration_timestamp.min(token.max_timestamp).saturating_sub(now);
        (left > 0).then(|| Duration::from_millis(left.unsigned_abs()))
    }

    /// The SCRAM credential of an unexpired token, and the identity that it authenticates.
    pub fn scram_credential(
        &self,
        security: &SecurityImage,
        mechanism: Mechanism,
        id: &str,
        now: i64,
    ) -> Option<(ScramCredential, Identity)> {
        let token = security.tokens.get(id)?;
        let principal = Principal::parse(&token.owner).filter(|owner| !owner.is_node())?;
        let identity = Identity {
            principal,
            auth_method: AuthMethod::Delegated,
            lifetime: Some(Self::time_left(token, now)?),
        };

        let key = (token.token_id.clone(), mechanism);
        if let Some(cached) = self.credentials.lock().get(&key) {
            return Some((cached.clone(), identity));
        }

        let password = BASE64.encode(self.hmac(id));
        let credential =
            ScramCredential::from_password(mechanism, &password, id.into(), MIN_SCRAM_ITERATIONS);

        let mut credentials = self.credentials.lock();
        credentials.retain(|(id, _), _| security.tokens.contains_key(id));
        credentials.insert(key, credential.clone());
        Some((credential, identity))
    }
}
