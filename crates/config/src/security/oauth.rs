//! A listener's OAUTHBEARER settings: how tokens are verified, and which claims they must have (KIP-768).

use std::time::Duration;

use crate::keys::{self, Scope, Status};
use crate::reader::Reader;
use crate::{ConfigError, ListenerName, Secret, Settings};

const JWKS: &str = "sasl.oauthbearer.jwks.endpoint.url";
const INTROSPECTION: &str = "ottla.oauthbearer.introspection.endpoint.url";
pub(crate) const HANDLER: &str = "sasl.server.callback.handler.class";
/// Kafka's handler that verifies signatures. Kafka's default handler accepts unsigned tokens.
pub(crate) const VALIDATOR: &str =
    "org.apache.kafka.common.security.oauthbearer.OAuthBearerValidatorCallbackHandler";

/// One listener's token validation settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct OAuth {
    /// How tokens are verified.
    pub check: TokenCheck,
    /// The identity provider's CA certificates in PEM, or `None` to trust the public CAs.
    pub ca_certificates: Option<String>,
    /// The expected issuer. `None` accepts any.
    pub issuer: Option<String>,
    /// A token's audience must include one of these. An empty list accepts any.
    pub audiences: Vec<String>,
    /// The claim that contains the user name.
    pub user_claim: String,
    /// The allowed clock skew relative to the identity provider.
    pub clock_skew: Duration,
}

/// A method of verifying tokens.
#[derive(Debug, Clone, PartialEq, Eq)]
pub enum TokenCheck {
    /// Verify the token's signature locally.
    Signature {
        /// The JWKS endpoint.
        url: String,
        /// The refresh interval of the JWKS.
        refresh: Duration,
    },
    /// Call the identity provider's introspection endpoint (RFC 7662).
    Introspection {
        /// The endpoint's URL.
        url: String,
        /// The client ID to authenticate with.
        client: String,
        /// The client secret.
        secret: Secret,
    },
}

/// Whether this module reads `key`, which must have no listener or mechanism prefix.
pub(crate) fn handles_key(key: &str) -> bool {
    let is_in_use = || keys::broker(key).is_some_and(|key| key.status == Status::InUse);
    key == HANDLER || (key.contains(".oauthbearer.") && is_in_use())
}

/// Reads a listener's OAUTHBEARER settings.
///
/// # Errors
/// No verification method is configured, or tokens issued for other services would be accepted.
pub(crate) fn for_listener(
    node_settings: &Reader<'_>,
    listener: &ListenerName,
) -> Result<OAuth, ConfigError> {
    let settings = effective_settings(node_settings, listener)?;
    let read = Reader(&settings);
    if settings.text(HANDLER).is_some_and(|class| class.replace(".secured.", ".") != VALIDATOR) {
        return Err(read.invalid(HANDLER, format!("this callback handler is not supported: use {VALIDATOR}")));
    }

    let check = read_token_check(&read, listener)?;
    for claim in ["issuer", "audience"] {
        let expected = format!("sasl.oauthbearer.expected.{claim}");
        if !read.is_set(&expected) && !read.flag(&format!("sasl.oauthbearer.allow.unverified.{claim}")) {
            return Err(ConfigError::Conflict(format!(
                "listener {listener} would accept tokens with any {claim}: set {expected}"
            )));
        }
    }

    Ok(OAuth {
        check,
        ca_certificates: read.optional_text("ottla.oauthbearer.truststore.certificates"),
        issuer: read.optional_text("sasl.oauthbearer.expected.issuer"),
        audiences: read.list("sasl.oauthbearer.expected.audience"),
        user_claim: read.text("sasl.oauthbearer.sub.claim.name"),
        clock_skew: Duration::from_secs(read.number("sasl.oauthbearer.clock.skew.seconds")),
    })
}

/// Resolves each property to its most specific value: per mechanism, then per listener, then global.
fn effective_settings(read: &Reader<'_>, listener: &ListenerName) -> Result<Settings, ConfigError> {
    let mut settings = Settings::default();
    for key in keys::all(Scope::Broker).filter(|key| handles_key(key.name)) {
        let names =
            [listener.key(&format!("oauthbearer.{}", key.name)), listener.key(key.name), key.name.to_owned()];
        let most_specific = names.iter().find_map(|name| Some((name, read.0.get(name)?)));
        if let Some((name, setting)) = most_specific.filter(|(_, setting)| !setting.value.is_empty()) {
            key.parse(&setting.value).map_err(|reason| read.invalid(name, reason))?;
            settings.set(key.name, &setting.value, setting.origin.clone());
        }
    }
    Ok(settings)
}

fn read_token_check(read: &Reader<'_>, listener: &ListenerName) -> Result<TokenCheck, ConfigError> {
    let url = |key: &str, schemes: &[&str]| {
        let url = Some(read.text(key)).filter(|url| schemes.iter().any(|scheme| url.starts_with(scheme)));
        url.ok_or_else(|| read.invalid(key, format!("must begin with {}", schemes.join(" or "))))
    };

    match (read.is_set(JWKS), read.is_set(INTROSPECTION)) {
        (true, false) => Ok(TokenCheck::Signature {
            url: url(JWKS, &["https://", "http://", "file:"])?,
            refresh: read.millis("sasl.oauthbearer.jwks.endpoint.refresh.ms"),
        }),
        (false, true) => Ok(TokenCheck::Introspection {
            url: url(INTROSPECTION, &["https://", "http://"])?,
            client: read.text("ottla.oauthbearer.introspection.client.id"),
            secret: Secret(read.text("ottla.oauthbearer.introspection.client.secret")),
        }),
        _ => Err(ConfigError::Conflict(format!(
            "listener {listener} enables OAUTHBEARER, but unsigned tokens are not supported: set either {JWKS} or {INTROSPECTION}"
        ))),
    }
}
