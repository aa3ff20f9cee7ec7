//! Token introspection (RFC 7662). Responses are cached, so that a client's connections share one request.

use std::collections::HashMap;
use std::sync::Arc;
use std::time::{Duration, Instant};

use base64::Engine as _;
use base64::engine::general_purpose::STANDARD as BASE64;
use ottla_client::admin::fingerprint;
use ottla_config::Secret;
use parking_lot::Mutex;
use serde_json::Value;
use tokio::sync::OnceCell;

use super::{Claims, Provider, TokenError};

/// The cache is cleared after this time. A revoked token can be accepted for up to this long.
const CACHE_TTL: Duration = Duration::from_secs(60);
const MAX_CACHE_ENTRIES: usize = 1024;

type CacheEntry = Arc<OnceCell<Result<Claims, TokenError>>>;

/// A client for one identity provider's introspection endpoint.
pub(super) struct Introspection {
    provider: Provider,
    authorization: String,
    /// Responses by token hash, and the time at which the cache was last cleared.
    cache: Mutex<(HashMap<String, CacheEntry>, Instant)>,
}

impl Introspection {
    pub(super) fn new(provider: Provider, client: &str, secret: &Secret) -> Self {
        let login = BASE64.encode(format!("{}:{}", url_encode(client), url_encode(&secret.0)));
        let cache = Mutex::new((HashMap::new(), Instant::now()));
        Self { provider, authorization: format!("Basic {login}"), cache }
    }

    /// Returns the token's claims if the provider reports it as active.
    pub(super) async fn introspect(&self, token: &str) -> Result<Claims, TokenError> {
        let hash = fingerprint(token.as_bytes());
        let result = self.cache_entry(&hash).get_or_init(|| self.request(token)).await.clone();
        if let Err(TokenError::Provider(_)) = result {
            self.cache.lock().0.remove(&hash);
        }
        result
    }

    fn cache_entry(&self, hash: &str) -> CacheEntry {
        let (entries, since) = &mut *self.cache.lock();
        if entries.len() >= MAX_CACHE_ENTRIES || since.elapsed() >= CACHE_TTL {
            (*entries, *since) = (HashMap::new(), Instant::now());
        }
        Arc::clone(entries.entry(hash.to_owned()).or_default())
    }

    async fn request(&self, token: &str) -> Result<Claims, TokenError> {
        let form = format!("token={}&token_type_hint=access_token", url_encode(token));
        let body = self.provider.post(form, &self.authorization).await?;

        let unreadable =
            |_| TokenError::Provider("the introspection response is not a JSON object".to_owned());
        let claims: Claims = serde_json::from_slice(&body).map_err(unreadable)?;
        if claims.get("active") == Some(&Value::Bool(true)) { Ok(claims) } else { Err(TokenError::Inactive) }
    }
}

fn url_encode(text: &str) -> String {
    form_urlencoded::byte_serialize(text.as_bytes()).collect()
}
