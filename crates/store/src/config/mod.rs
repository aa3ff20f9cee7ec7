//! The store's properties: those of Aiven's plugin, plus credential files and workload identity.

pub(crate) mod azure;
pub(crate) mod gcs;
pub(crate) mod identity;
mod properties;
pub(crate) mod proxy;
pub(crate) mod s3;
pub(crate) mod unsupported;

use std::collections::BTreeMap;
use std::fmt::Display;
use std::path::PathBuf;
use std::time::Duration;

use properties::Properties;
pub(crate) use properties::Secret;

use crate::key;
use crate::limits::{DEFAULT_UPLOAD_BUDGET_BYTES, PART_BYTES, Timeouts};

const BACKEND: &str = "storage.backend.class";
pub(crate) const CA_FILE: &str = "storage.ca.file";
const UPLOAD_BUDGET: &str = "storage.upload.buffer.bytes";
const MAX_UPLOAD_BUDGET_BYTES: u64 = 2 << 30;

/// A validated store configuration. Its `Debug` output contains no credentials.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct StoreConfig {
    /// The start of every key. No slash is added to it.
    pub prefix: String,
    /// One message for each property that is unknown or does not have its usual effect.
    pub warnings: Vec<String>,
    /// See [`Store::upload_budget_bytes`](crate::Store::upload_budget_bytes).
    pub upload_budget_bytes: usize,
    pub(crate) backend: Backend,
    pub(crate) timeouts: Timeouts,
}

/// An unusable configuration. The message names the broker property, with `rsm.config.`, and no credentials.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("rsm.config.{key} {problem}")]
pub struct StoreConfigError {
    key: String,
    problem: String,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Backend {
    Directory(PathBuf),
    Cloud(Box<CloudConfig>),
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct CloudConfig {
    pub(crate) bucket: String,
    /// A URL without a trailing slash.
    pub(crate) endpoint: String,
    pub(crate) ca_file: Option<PathBuf>,
    pub(crate) proxy: Option<proxy::ProxyConfig>,
    pub(crate) service: Service,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum Service {
    S3(s3::S3Config),
    Gcs(gcs::GcsCredentials),
    Azure(azure::AzureConfig),
}

impl StoreConfig {
    /// Parses the broker's `rsm.config.*` properties, given without that prefix. It performs no I/O.
    ///
    /// # Errors
    /// A property is missing or invalid, there is not exactly one source of credentials, or a property asks
    /// for a format or security feature that is not supported.
    pub fn parse(properties: &BTreeMap<String, String>) -> Result<Self, StoreConfigError> {
        let mut properties = Properties::new(properties);
        let backend = Backend::parse(&mut properties)?;
        let prefix = properties.take("key.prefix").unwrap_or_default();
        key::check_prefix(&prefix).map_err(|_| invalid("key.prefix", key::RULE))?;

        let attempt =
            properties.millis("storage.attempt.timeout.ms", "storage.s3.api.call.attempt.timeout")?;
        let operation = properties.millis("storage.operation.timeout.ms", "storage.s3.api.call.timeout")?;
        let attempt = attempt.unwrap_or(Duration::from_secs(20));
        let operation = operation.unwrap_or(attempt.max(Duration::from_secs(60)));
        let timeouts = Timeouts { attempt, operation, backoff: Duration::from_millis(200) };

        let upload_budget_bytes = upload_budget(&mut properties)?;
        Ok(Self { prefix, warnings: unsupported::check(properties)?, upload_budget_bytes, backend, timeouts })
    }

    /// The bucket and prefix for messages, such as `s3://bucket/prefix`.
    #[must_use]
    pub fn location(&self) -> String {
        format!("{}/{}", self.backend.location(), self.prefix)
    }
}

impl StoreConfigError {
    /// The message for a store whose properties may have another prefix.
    pub(crate) fn without_prefix(&self) -> String {
        format!("{} {}", self.key, self.problem)
    }
}

impl Backend {
    fn parse(properties: &mut Properties) -> Result<Self, StoreConfigError> {
        let class = properties.take(BACKEND).unwrap_or_default();
        let cloud = match class.as_str() {
            "s3" | "io.aiven.kafka.tieredstorage.storage.s3.S3Storage" => s3::parse(properties)?,
            "gcs" | "io.aiven.kafka.tieredstorage.storage.gcs.GcsStorage" => gcs::parse(properties)?,
            "azure" | "io.aiven.kafka.tieredstorage.storage.azure.AzureBlobStorage" => {
                azure::parse(properties)?
            }
            "directory" | "io.aiven.kafka.tieredstorage.storage.filesystem.FileSystemStorage" => {
                let root = properties.take("storage.root").ok_or_else(|| required("storage.root"))?;
                return Ok(Self::Directory(root.into()));
            }
            _ => return Err(invalid(BACKEND, "must be s3, gcs, azure, directory, or Aiven's class for one")),
        };

        let ca_file = properties.take(CA_FILE).map(PathBuf::from);
        if ca_file.is_some() && !cloud.uses_tls() {
            return Err(invalid(CA_FILE, "has no effect without TLS; use an https:// endpoint"));
        }
        Ok(Self::Cloud(Box::new(CloudConfig { ca_file, proxy: proxy::parse(properties)?, ..cloud })))
    }

    pub(crate) fn location(&self) -> String {
        match self {
            Self::Directory(root) => format!("file://{}", root.to_string_lossy().trim_end_matches('/')),
            Self::Cloud(cloud) => match cloud.service {
                Service::S3(_) => format!("s3://{}", cloud.bucket),
                Service::Gcs(_) => format!("gs://{}", cloud.bucket),
                Service::Azure(_) => format!("azure://{}", cloud.bucket),
            },
        }
    }
}

impl CloudConfig {
    pub(crate) fn uses_tls(&self) -> bool {
        self.endpoint.starts_with("https://")
    }
}

fn upload_budget(properties: &mut Properties) -> Result<usize, StoreConfigError> {
    let Some(text) = properties.take(UPLOAD_BUDGET) else { return Ok(DEFAULT_UPLOAD_BUDGET_BYTES) };
    match text.parse::<usize>() {
        Ok(bytes) if (PART_BYTES..=MAX_UPLOAD_BUDGET_BYTES).contains(&(bytes as u64)) => Ok(bytes),
        _ => {
            Err(invalid(UPLOAD_BUDGET, format!("must be between {PART_BYTES} and {MAX_UPLOAD_BUDGET_BYTES}")))
        }
    }
}

pub(crate) fn invalid(key: &str, problem: impl Display) -> StoreConfigError {
    StoreConfigError { key: key.to_owned(), problem: problem.to_string() }
}

/// Reports an error from building a client.
pub(crate) fn client_build_error(error: impl Display) -> StoreConfigError {
    invalid(BACKEND, format!("cannot be used with these properties: {error}"))
}

fn required(key: &str) -> StoreConfigError {
    invalid(key, "is required")
}

/// Picks the only source of credentials that is set. There is no default.
fn one_source<T>(sources: impl IntoIterator<Item = Option<T>>, keys: &str) -> Result<T, StoreConfigError> {
    let mut sources = sources.into_iter().flatten();
    let problem = match (sources.next(), sources.next()) {
        (Some(source), None) => return Ok(source),
        (None, _) => "names no credentials",
        _ => "names several sources of credentials",
    };
    Err(invalid("storage.*", format!("{problem}; set exactly one of {keys} or {}=true", identity::ENABLED)))
}
