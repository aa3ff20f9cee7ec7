//! Gets OAuth access tokens from a file, or with client credentials, as Kafka's
//! `OAuthBearerLoginCallbackHandler` does.

use std::collections::BTreeMap;
use std::fmt;
use std::time::Duration;

use base64::Engine as _;
use base64::engine::general_purpose::{STANDARD, URL_SAFE_NO_PAD};
use ottla_client::pkix::Truststore;
use ottla_client::{BearerLogin, CallError, TokenFuture};
use ottla_common::clock;
use ottla_security::oauth::{Provider, ProviderError};
use serde_json::Value;
use tokio::sync::Mutex;
use tokio::time::Instant;

use crate::properties::{Properties, PropertyError};

const ENDPOINT: &str = "sasl.oauthbearer.token.endpoint.url";
/// Kafka's default for `sasl.login.refresh.window.factor`.
const RENEWAL_FACTOR: f64 = 0.8;
/// For a token whose expiry is unknown.
const ASSUMED_LIFETIME_SECONDS: u64 = 60;
const MAX_LIFETIME_SECONDS: u64 = 86_400;

pub(super) struct OAuthLogin {
    url: String,
    provider: Provider,
    /// `None` for a file, which is read at each login.
    grant: Option<ClientGrant>,
    extensions: BTreeMap<String, String>,
    /// Concurrent logins share one request.
    cached: Mutex<Option<CachedToken>>,
}

/// The request for a token (RFC 6749, section 4.4).
struct ClientGrant {
    authorization: String,
    form: String,
}

struct CachedToken {
    token: String,
    renew_at: Instant,
    expires_at: Instant,
}

impl OAuthLogin {
    /// `options` are those of the JAAS entry, and `truststore` verifies the endpoint.
    pub(super) fn new(
        properties: &Properties,
        options: &Properties,
        truststore: Option<Truststore>,
    ) -> Result<Self, PropertyError> {
        let url = properties.text(ENDPOINT).unwrap_or_default();
        let grant = match url.split_once(':') {
            Some(("file", _)) => None,
            Some(("http" | "https", _)) => Some(ClientGrant::new(properties, options)?),
            _ => {
                let reason = "must be the identity provider's https: URL, or the file: URL of a token";
                return Err(PropertyError::value(ENDPOINT, reason));
            }
        };

        let extension = |(key, value): (&String, &String)| {
            Some((key.strip_prefix("extension_")?.to_owned(), value.clone()))
        };
        Ok(Self {
            url: url.to_owned(),
            provider: Provider::with_truststore(url, truststore)
                .map_err(|error| PropertyError::value(ENDPOINT, error))?,
            grant,
            extensions: options.0.iter().filter_map(extension).collect(),
            cached: Mutex::default(),
        })
    }

    async fn read_file(&self) -> Result<String, CallError> {
        let content = self.provider.get().await.map_err(|error| self.failure(&error.reason))?;
        let text = ottla_properties::decoded(&content);
        checked_token(text.trim_start_matches('\u{feff}').trim())
            .ok_or_else(|| self.failure(&"the file has no token"))
    }

    async fn cached_token(&self, grant: &ClientGrant) -> Result<String, CallError> {
        let mut cached = self.cached.lock().await;
        if let Some(fresh) = cached.as_ref().filter(|token| Instant::now() < token.renew_at) {
            return Ok(fresh.token.clone());
        }

        match self.request(grant).await {
            Ok(new) => Ok(cached.insert(new).token.clone()),
            Err(error) => {
                let valid = cached.as_ref().filter(|token| Instant::now() < token.expires_at);
                valid.map(|valid| valid.token.clone()).ok_or(error)
            }
        }
    }

    async fn request(&self, grant: &ClientGrant) -> Result<CachedToken, CallError> {
        let requested_at = Instant::now();
        let body = self.provider.post(grant.form.clone(), &grant.authorization).await;
        let body = body.map_err(|error| self.request_error(error))?;

        let (token, lifetime) = parse_response(&body, clock::now().0 / 1000)
            .ok_or_else(|| self.failure(&"the response has no access_token"))?;
        let renew_at = requested_at + lifetime.mul_f64(RENEWAL_FACTOR);
        Ok(CachedToken { token, renew_at, expires_at: requested_at + lifetime })
    }

    /// An endpoint that is down is retried like a broker.
    fn request_error(&self, error: ProviderError) -> CallError {
        if error.is_rejection {
            return self.failure(&format_args!("{}; check the client's ID, secret and scope", error.reason));
        }
        CallError::Io { address: self.url.clone(), source: std::io::Error::other(error.reason) }
    }

    fn failure(&self, reason: &dyn fmt::Display) -> CallError {
        CallError::AuthenticationFailed(format!("failed to get a token from {}: {reason}", self.url))
    }
}

impl BearerLogin for OAuthLogin {
    fn token(&self) -> TokenFuture<'_> {
        match &self.grant {
            Some(grant) => Box::pin(self.cached_token(grant)),
            None => Box::pin(self.read_file()),
        }
    }

    fn extensions(&self) -> &BTreeMap<String, String> {
        &self.extensions
    }
}

/// Omits the secret and the token.
impl fmt::Debug for OAuthLogin {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("OAuthLogin").field("url", &self.url).finish_non_exhaustive()
    }
}

impl ClientGrant {
    fn new(properties: &Properties, options: &Properties) -> Result<Self, PropertyError> {
        let is_encoded =
            properties.choice("sasl.oauthbearer.header.urlencode", &[("false", false), ("true", true)])?;
        let required = |key: &str, option: &str| {
            let missing =
                || PropertyError::value(key, format!("is not set, nor is the JAAS option {option}"));
            let value = properties.text(key).or(options.text(option)).ok_or_else(missing)?;
            Ok(if is_encoded {
                form_urlencoded::byte_serialize(value.as_bytes()).collect()
            } else {
                value.to_owned()
            })
        };
        let id: String = required("sasl.oauthbearer.client.credentials.client.id", "clientId")?;
        let secret = required("sasl.oauthbearer.client.credentials.client.secret", "clientSecret")?;

        let scope = properties.text("sasl.oauthbearer.scope").or(options.text("scope"));
        let form = form_urlencoded::Serializer::new(String::new())
            .append_pair("grant_type", "client_credentials")
            .extend_pairs(scope.map(|scope| ("scope", scope)))
            .finish();
        Ok(Self { authorization: format!("Basic {}", STANDARD.encode(format!("{id}:{secret}"))), form })
    }
}

/// The token and its lifetime. Brokers go by a JWT's `exp`, so that counts if it is earlier.
fn parse_response(body: &[u8], now_seconds: i64) -> Option<(String, Duration)> {
    let response: Value = serde_json::from_slice(body).ok()?;
    let token = checked_token(response.get("access_token")?.as_str()?)?;

    let stated = response.get("expires_in").and_then(Value::as_u64);
    let claimed = expiry(&token).map(|end| end.saturating_sub(now_seconds).max(0).unsigned_abs());
    let seconds = stated.into_iter().chain(claimed).min().unwrap_or(ASSUMED_LIFETIME_SECONDS);
    Some((token, Duration::from_secs(seconds.min(MAX_LIFETIME_SECONDS))))
}

fn expiry(jwt: &str) -> Option<i64> {
    let payload = URL_SAFE_NO_PAD.decode(jwt.split('.').nth(1)?).ok()?;
    serde_json::from_slice::<Value>(&payload).ok()?.get("exp")?.as_i64()
}

/// A control character would end the token within the SASL message.
fn checked_token(text: &str) -> Option<String> {
    (!text.is_empty() && text.bytes().all(|byte| byte.is_ascii_graphic())).then(|| text.to_owned())
}

#[cfg(test)]
mod tests {
    use super::*;

    fn properties(pairs: &[(&str, &str)]) -> Properties {
        Properties(pairs.iter().map(|(key, value)| ((*key).to_owned(), (*value).to_owned())).collect())
    }

    #[test]
    fn a_token_lasts_until_its_earliest_expiry() {
        let lifetime = |json: &str| parse_response(json.as_bytes(), 1000).map(|(_, time)| time.as_secs());
        let jwt = format!("h.{}.s", URL_SAFE_NO_PAD.encode(r#"{"exp": 1030}"#));

        assert_eq!(lifetime(r#"{"access_token": "opaque", "expires_in": 300}"#), Some(300));
        assert_eq!(lifetime(&format!(r#"{{"access_token": "{jwt}", "expires_in": 300}}"#)), Some(30));
        assert_eq!(lifetime(r#"{"access_token": "opaque"}"#), Some(ASSUMED_LIFETIME_SECONDS));
        for invalid in [r#"{"access_token": "a\u0001b"}"#, r#"{"access_token": ""}"#, "{}", "<html>"] {
            assert_eq!(lifetime(invalid), None, "{invalid}");
        }
    }

    #[test]
    fn properties_take_precedence_over_the_jaas_options() {
        let options = properties(&[("clientId", "old"), ("clientSecret", "a+b"), ("scope", "x y")]);
        let id = ("sasl.oauthbearer.client.credentials.client.id", "new");

        let grant = ClientGrant::new(&properties(&[id]), &options).unwrap();
        assert_eq!(grant.authorization, format!("Basic {}", STANDARD.encode("new:a+b")));
        assert_eq!(grant.form, "grant_type=client_credentials&scope=x+y");

        let encoding = properties(&[id, ("sasl.oauthbearer.header.urlencode", "true")]);
        let grant = ClientGrant::new(&encoding, &options).unwrap();
        assert_eq!(grant.authorization, format!("Basic {}", STANDARD.encode("new:a%2Bb")));
    }
}
