//! Validates OAuth bearer tokens, either by their signature (`keys`) or by asking the identity provider
//! (`introspection`). The token's `claims` must then match the listener's settings.

mod claims;
mod introspection;
mod keys;
mod provider;

use std::sync::Arc;

use ottla_common::clock;
use ottla_config::{OAuth, TokenCheck};

use super::sasl::{Bearer, Identity};
use super::tls::TlsError;
use introspection::Introspection;
pub use keys::KeySet;
use keys::PublishedKeys;
use provider::Provider;

/// The longest token, in bytes. Those with hundreds of groups have a quarter of it.
const LONGEST_TOKEN: usize = 64 * 1024;

/// What a token says.
type Claims = serde_json::Map<String, serde_json::Value>;

/// Why a token does not count. No message holds a part of the token.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
pub enum TokenError {
    /// Its size.
    #[error("the token is longer than {LONGEST_TOKEN} bytes")]
    TooLong,
    /// Its form.
    #[error("the token is not a signed JWT")]
    Malformed,
    /// Its key.
    #[error("the token's signing key was not found at sasl.oauthbearer.jwks.endpoint.url")]
    UnknownKey,
    /// Its signature.
    #[error("the token's signature is invalid, or its algorithm does not match the signing key")]
    Signature,
    /// The provider's verdict.
    #[error("the identity provider reports that the token is not active")]
    Inactive,
    /// What it says.
    #[error("the token {0}")]
    Claim(&'static str),
    /// Nobody knows whether it counts.
    #[error("request to the identity provider failed: {0}")]
    Provider(String),
}

/// Judges the tokens of one listener.
pub struct Validator {
    settings: OAuth,
    token_validator: TokenValidator,
}

/// Verifies that a token is authentic, by its signature or by introspection.
enum TokenValidator {
    Keys(Arc<PublishedKeys>),
    Introspection(Introspection),
}

impl Validator {
    /// The provider is not asked before the first token comes, so that a node starts without it.
    pub(super) fn new(settings: &OAuth) -> Result<Self, TlsError> {
        let provider = |url| Provider::new(url, settings.authorities.as_deref());
        let token_validator = match &settings.check {
            TokenCheck::Signature { url, refresh } => {
                TokenValidator::Keys(Arc::new(PublishedKeys::new(provider(url)?, *refresh)))
            }
            TokenCheck::Introspection { url, client, secret } => {
                TokenValidator::Introspection(Introspection::new(provider(url)?, client, secret))
            }
        };
        Ok(Self { settings: settings.clone(), token_validator })
    }

    pub(super) fn settings(&self) -> &OAuth {
        &self.settings
    }

    /// Whose token it is.
    ///
    /// # Errors
    /// It does not count, or the provider cannot say.
    pub async fn validate(&self, bearer: &Bearer) -> Result<Identity, TokenError> {
        let token = &bearer.token.0;
        if token.len() > LONGEST_TOKEN {
            return Err(TokenError::TooLong);
        }
        let claims = match &self.token_validator {
            TokenValidator::Keys(keys) => keys.verify(token).await?,
            TokenValidator::Introspection(introspection) => introspection.ask(token).await?,
        };
        let identity = claims::judge(&claims, &self.settings, clock::now())?;
        if bearer.on_behalf_of.as_deref().is_some_and(|name| name != &*identity.principal.name) {
            return Err(TokenError::Claim("belongs to a different user than the requested authorization ID"));
        }
        Ok(identity)
    }
}
