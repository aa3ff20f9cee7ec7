//! The client and credentials for Google Cloud Storage.

use std::sync::Arc;
use std::time::{Duration, Instant};

use object_store::client::HttpRequestBody;
use object_store::gcp::{GcpCredential, GoogleCloudStorage, GoogleCloudStorageBuilder};
use serde_json::Value;
use tokio::sync::Mutex;

use super::credentials::{Provider, provider, read, single_line};
use super::http::Connector;
use super::last_token::bridge_outages;
use super::{classify, retry};
use crate::config::gcs::{GcsCredentials, JSON};
use crate::config::{CloudConfig, Secret, client_build_error, invalid};
use crate::error::denied;
use crate::{StoreConfigError, StoreError};

const TOKEN_PATH: &str = "/computeMetadata/v1/instance/service-accounts/default/token";
const REFRESH_MARGIN: Duration = Duration::from_secs(120);

/// A service account key or an access token.
struct JsonCredentials {
    json: Secret,
    builder: GoogleCloudStorageBuilder,
    /// The last content and its provider, which caches a signed token.
    parsed: Mutex<Option<(String, Provider<GcpCredential>)>>,
}

/// GKE Workload Identity. The library's version has a fixed address and falls back to a second one.
struct TokenServer {
    url: String,
    http: Connector,
    /// The last token and the time to refresh it.
    token: Mutex<Option<(Arc<GcpCredential>, Instant)>>,
}

pub(super) fn client(
    cloud: &CloudConfig,
    credentials: &GcsCredentials,
    http: &Connector,
) -> Result<GoogleCloudStorage, StoreConfigError> {
    let builder = GoogleCloudStorageBuilder::new()
        .with_bucket_name(&cloud.bucket)
        .with_base_url(&cloud.endpoint)
        .with_disable_bulk_delete(true)
        .with_retry(retry::disabled())
        .with_http_connector(http.clone());

    let credentials = match credentials.clone() {
        GcsCredentials::Json(json) => {
            let credentials = JsonCredentials { json, builder: builder.clone(), parsed: Mutex::default() };
            if let Secret::Inline(text) = &credentials.json {
                credentials.parse(text).map_err(|error| invalid(JSON, format!("is invalid: {error}")))?;
            }
            provider(credentials, JsonCredentials::load)
        }
        GcsCredentials::Identity(server) => {
            let http = http.for_origin(&server)?;
            let server = Arc::new(TokenServer { url: server + TOKEN_PATH, http, token: Mutex::default() });
            bridge_outages(REFRESH_MARGIN, move || Arc::clone(&server).load())
        }
    };

    builder.with_credentials(credentials).build().map_err(client_build_error)
}

impl JsonCredentials {
    async fn load(self: Arc<Self>) -> Result<Arc<GcpCredential>, StoreError> {
        let text = read(&self.json).await?;
        let mut parsed = self.parsed.lock().await;
        let provider = match parsed.take() {
            Some((last, provider)) if last == text => provider,
            _ => self.parse(&text)?,
        };
        parsed.insert((text, provider)).1.get_credential().await.map_err(classify::object_store_error)
    }

    fn parse(&self, text: &str) -> Result<Provider<GcpCredential>, StoreError> {
        let json: Value = serde_json::from_str(text).unwrap_or_default();
        let builder = match access_token(&json)? {
            Some(token) => self.builder.clone().with_bearer_token(token),
            None => self.builder.clone().with_service_account_key(text),
        };
        // The parser's error can quote the key.
        let problem = "expected JSON with a service account key or an access_token";
        Ok(Arc::clone(builder.build().map_err(|_| denied(problem))?.credentials()))
    }
}

impl TokenServer {
    async fn load(self: Arc<Self>) -> Result<Arc<GcpCredential>, StoreError> {
        let mut cached = self.token.lock().await;
        let now = Instant::now();
        if let Some((token, _)) = cached.as_ref().filter(|(_, refresh_at)| now < *refresh_at) {
            return Ok(Arc::clone(token));
        }

        let request = hyper::Request::get(&self.url).header("Metadata-Flavor", "Google");
        let request = request.body(HttpRequestBody::empty()).map_err(|error| classify::transport(&error))?;
        let body = self.http.send(request).await?.into_body().bytes().await.unwrap_or_default();

        let json: Value = serde_json::from_slice(&body).unwrap_or_default();
        let bearer = access_token(&json)?.ok_or_else(|| denied("the response has no access_token"))?;
        let seconds = json.get("expires_in").and_then(Value::as_u64).unwrap_or(0).min(3600);

        let token = Arc::new(GcpCredential { bearer });
        *cached =
            Some((Arc::clone(&token), now + Duration::from_secs(seconds).saturating_sub(REFRESH_MARGIN)));
        Ok(token)
    }
}

fn access_token(json: &Value) -> Result<Option<String>, StoreError> {
    let token = json.get("access_token").and_then(Value::as_str);
    token.map(|token| single_line("access token", token.to_owned())).transpose()
}
