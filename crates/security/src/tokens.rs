//! The passwords of delegation tokens (KIP-48). The metadata holds none: each node derives them from a
//! token's id and `delegation.token.secret.key`.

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

use super::sasl::{FEWEST_ITERATIONS, Identity, ScramCredential};
use super::{Evidence, Principal};

/// Derives the passwords of tokens.
#[derive(Debug)]
pub struct Tokens {
    /// How long tokens last.
    pub settings: DelegationTokens,
    key: hmac::Key,
    /// Of the tokens that were used here. Each takes milliseconds to derive.
    credentials: Mutex<HashMap<(Str, Mechanism), ScramCredential>>,
}

impl Tokens {
    pub(super) fn new(settings: DelegationTokens) -> Self {
        let key = hmac::Key::new(hmac::HMAC_SHA512, settings.key.0.as_bytes());
        Self { settings, key, credentials: Mutex::default() }
    }

    /// The secret of a token. Its password is this in Base64.
    pub fn hmac(&self, id: &str) -> Bytes {
        Bytes::copy_from_slice(hmac::sign(&self.key, id.as_bytes()).as_ref())
    }

    /// The token with this secret.
    pub fn find<'a>(&self, security: &'a SecurityImage, secret: &[u8]) -> Option<&'a DelegationTokenRecord> {
        security.tokens.values().find(|it| hmac::verify(&self.key, it.token_id.as_bytes(), secret).is_ok())
    }

    /// What is left of a token's time at `now`, in ms since 1970; `None` once it has ended.
    pub fn time_left(token: &DelegationTokenRecord, now: i64) -> Option<Duration> {
        let left = token.expiration_timestamp.min(token.max_timestamp).saturating_sub(now);
        (left > 0).then(|| Duration::from_millis(left.unsigned_abs()))
    }

    /// What the holder of a token must prove, and who it is then.
    pub fn login(
        &self,
        security: &SecurityImage,
        mechanism: Mechanism,
        id: &str,
        now: i64,
    ) -> Option<(ScramCredential, Identity)> {
        let token = security.tokens.get(id)?;
        let principal = Principal::parse(&token.owner).filter(|owner| !owner.is_node())?;
        let identity =
            Identity { principal, evidence: Evidence::Delegated, lasts: Some(Self::time_left(token, now)?) };
        let key = (token.token_id.clone(), mechanism);
        if let Some(known) = self.credentials.lock().get(&key) {
            return Some((known.clone(), identity));
        }
        let password = BASE64.encode(self.hmac(id));
        let credential = ScramCredential::of_password(mechanism, &password, id.into(), FEWEST_ITERATIONS);
        let mut credentials = self.credentials.lock();
        credentials.retain(|(id, _), _| security.tokens.contains_key(id));
        credentials.insert(key, credential.clone());
        Some((credential, identity))
    }
}
