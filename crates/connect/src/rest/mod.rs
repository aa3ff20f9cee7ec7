//! Kafka Connect's REST API. A tenant controls what its workers answer, so every response is limited in time
//! and size, and no redirect is followed.

pub mod responses;

use crate::{
    json,
    redaction::{self, Redactor},
};
use bytes::Bytes;
use ottla_api::{
    connect::{
        TargetState,
        names::{REST_PORT, connector_path},
    },
    names::{CA_FILE, CERTIFICATE_FILE, KEY_FILE},
};
use ottla_client::admin::{AdminClient, AdminError, Identity};
use serde_json::{Value, json};
use std::{collections::BTreeMap, rc::Rc, time::Duration};

/// Reads are served from the worker's own copy of the state.
const READ_TIMEOUT: Duration = Duration::from_secs(5);
/// A worker waits 10 s for its main thread before it reports a failure.
const HEALTH_TIMEOUT: Duration = Duration::from_secs(12);
/// A worker gives up on a write after 90 s.
const WRITE_TIMEOUT: Duration = Duration::from_secs(95);
/// A validation may connect to a database, and holds a permit for a large response meanwhile.
const VALIDATION_TIMEOUT: Duration = Duration::from_secs(10);
/// The limit of a response, unless the request raises it.
pub(crate) const SMALL_RESPONSE_BYTES: usize = 256 << 10;

/// A client certificate, its key and the trusted CA, as PEM.
#[derive(Default)]
pub(crate) struct ClientCredentials {
    certificate: Vec<u8>,
    key: Vec<u8>,
    pub(crate) ca: Vec<u8>,
}

impl ClientCredentials {
    pub(crate) fn read(secret: &Value) -> Option<Self> {
        Some(Self {
            certificate: json::secret_bytes(secret, CERTIFICATE_FILE)?,
            key: json::secret_bytes(secret, KEY_FILE)?,
            ca: json::secret_bytes(secret, CA_FILE)?,
        })
    }
}

/// How to reach one worker.
#[derive(Clone)]
pub struct RestClient {
    /// The DNS name of its pod, which its certificate must have.
    pub(crate) host: String,
    pub(crate) credentials: Rc<ClientCredentials>,
}

impl RestClient {
    /// Sends the request over a new connection with mutual TLS.
    ///
    /// # Errors
    /// No complete response arrives within the request's limits.
    pub async fn send(&self, request: &RestRequest) -> Result<RestResponse, RestError> {
        self.send_to(format!("{}:{REST_PORT}", self.host), request).await
    }

    pub(crate) async fn send_to(
        &self,
        address: String,
        request: &RestRequest,
    ) -> Result<RestResponse, RestError> {
        let ClientCredentials { certificate, key, ca } = &*self.credentials;
        let identity = Identity::read(certificate, key, ca).map_err(AdminError::from)?;
        let client = AdminClient::new(&identity, address, &self.host, request.timeout)?;

        let body = request.body.as_ref().map(|body| body.to_string().into_bytes()).unwrap_or_default();
        let (status, body) =
            client.send(request.method, &request.path, body, request.max_response_bytes).await?;
        Ok(RestResponse { status, body })
    }
}

/// A request, with the limits of its response.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct RestRequest {
    pub(crate) method: &'static str,
    pub(crate) path: String,
    pub(crate) body: Option<Value>,
    pub(crate) timeout: Duration,
    pub(crate) max_response_bytes: usize,
}

impl RestRequest {
    fn read(path: String) -> Self {
        Self {
            method: "GET",
            path,
            body: None,
            timeout: READ_TIMEOUT,
            max_response_bytes: SMALL_RESPONSE_BYTES,
        }
    }

    fn write(method: &'static str, path: String, body: Option<Value>) -> Self {
        Self { method, body, timeout: WRITE_TIMEOUT, ..Self::read(path) }
    }

    pub(crate) fn health() -> Self {
        Self { timeout: HEALTH_TIMEOUT, ..Self::read("/health".to_owned()) }
    }

    pub(crate) fn plugins() -> Self {
        Self::read("/connector-plugins".to_owned())
    }

    pub(crate) fn names() -> Self {
        Self::read("/connectors".to_owned())
    }

    /// The configs and states of all connectors that have a status.
    pub(crate) fn details(max_response_bytes: usize) -> Self {
        Self { max_response_bytes, ..Self::read("/connectors?expand=status&expand=info".to_owned()) }
    }

    pub(crate) fn info(name: &str, max_response_bytes: usize) -> Self {
        Self { max_response_bytes, ..Self::read(connector_path(name)) }
    }

    pub(crate) fn status(name: &str, max_response_bytes: usize) -> Self {
        Self { max_response_bytes, ..Self::read(connector_path(name) + "/status") }
    }

    /// The topics that the connector has used since its creation, or since their last reset (KIP-558).
    pub(crate) fn active_topics(name: &str, max_response_bytes: usize) -> Self {
        Self { max_response_bytes, ..Self::read(connector_path(name) + "/topics") }
    }

    pub(crate) fn reset_active_topics(name: &str) -> Self {
        Self::write("PUT", connector_path(name) + "/topics/reset", None)
    }

    pub(crate) fn create(name: &str, config: &BTreeMap<String, String>, state: TargetState) -> Self {
        let initial_state = match state {
            TargetState::Running => "RUNNING",
            TargetState::Paused => "PAUSED",
            TargetState::Stopped => "STOPPED",
        };
        let body = json!({"name": name, "config": config, "initial_state": initial_state});
        Self::write("POST", "/connectors".to_owned(), Some(body))
    }

    /// Changes nothing.
    pub(crate) fn validate(config: &BTreeMap<String, String>, max_response_bytes: usize) -> Self {
        let class = config.get("connector.class").map_or("", String::as_str);
        let path =
            connector_path(class).replacen("/connectors/", "/connector-plugins/", 1) + "/config/validate";
        let request = Self::write("PUT", path, Some(json!(config)));
        Self { timeout: VALIDATION_TIMEOUT, max_response_bytes, ..request }
    }

    /// Restarts the connector, even if nothing has changed.
    pub(crate) fn set_config(name: &str, config: &BTreeMap<String, String>) -> Self {
        Self::write("PUT", connector_path(name) + "/config", Some(json!(config)))
    }

    pub(crate) fn set_state(name: &str, state: TargetState) -> Self {
        let operation = match state {
            TargetState::Running => "/resume",
            TargetState::Paused => "/pause",
            TargetState::Stopped => "/stop",
        };
        Self::write("PUT", connector_path(name) + operation, None)
    }

    pub(crate) fn restart_failed(name: &str) -> Self {
        Self::write("POST", connector_path(name) + "/restart?includeTasks=true&onlyFailed=true", None)
    }

    /// Leaves the tasks running.
    pub(crate) fn restart_connector(name: &str) -> Self {
        Self::write("POST", connector_path(name) + "/restart", None)
    }

    /// Keeps the connector's offsets.
    pub(crate) fn delete(name: &str) -> Self {
        Self::write("DELETE", connector_path(name), None)
    }
}

/// A response with any status.
#[derive(Clone, Debug)]
pub struct RestResponse {
    pub(crate) status: u16,
    pub(crate) body: Bytes,
}

impl RestResponse {
    /// The body, if the status reports success.
    pub(crate) fn into_success(self) -> Result<Bytes, RestError> {
        match self.status {
            200..300 => Ok(self.body),
            status => Err(RestError::Status(status, responses::error_message(&self.body))),
        }
    }
}

/// A failed request. Its text omits a worker's message, which needs redaction.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum RestError {
    /// The connection failed, or one side rejected the other's certificate.
    #[error("{0}")]
    Connection(String),
    /// The worker did not respond in time. It may still apply a write.
    #[error("the request timed out")]
    Timeout,
    /// The response exceeds the request's limit.
    #[error("the response is too large")]
    TooLarge,
    /// The response is not what Kafka Connect sends.
    #[error("the response is malformed")]
    Malformed,
    /// The HTTP status of an error, and its message.
    #[error("status {0}")]
    Status(u16, String),
}

impl RestError {
    /// Whether the worker has certainly not applied the write, and never will.
    pub(crate) fn is_definite(&self) -> bool {
        matches!(self, Self::Status(400..500, _))
    }

    /// The text for a status.
    pub(crate) fn describe(&self, redactor: Redactor<'_>) -> String {
        match self {
            Self::Status(409, _) => "the workers are rebalancing".to_owned(),
            Self::Status(status, message) => format!("status {status}: {}", redactor.quote(message)),
            other => other.to_string(),
        }
    }
}

impl From<AdminError> for RestError {
    fn from(error: AdminError) -> Self {
        match error {
            AdminError::Deadline(_) => Self::Timeout,
            AdminError::TooLarge(_) => Self::TooLarge,
            error => Self::Connection(redaction::printable(&error.to_string())),
        }
    }
}
