//! The properties of Google Cloud Storage.

use super::identity::{self, WorkloadIdentity};
use super::{CloudConfig, Properties, Secret, Service, StoreConfigError, invalid, one_source};

pub(crate) const JSON: &str = "storage.gcs.credentials.json";
const PATH: &str = "storage.gcs.credentials.path";
const DEFAULT: &str = "storage.gcs.credentials.default";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum GcsCredentials {
    /// A service account key or an access token.
    Json(Secret),
    /// The URL of GKE's metadata server.
    Identity(String),
}

pub(super) fn parse(properties: &mut Properties) -> Result<CloudConfig, StoreConfigError> {
    let bucket = properties.required_name("storage.gcs.bucket.name")?;
    let endpoint = properties.url("storage.gcs.endpoint.url")?;
    let endpoint = endpoint.unwrap_or_else(|| "https://storage.googleapis.com".to_owned());
    if properties.flag(DEFAULT)? == Some(true) {
        return Err(invalid(DEFAULT, format!("is not supported; set {PATH} or {}=true", identity::ENABLED)));
    }

    let no_server =
        || invalid(identity::ENDPOINT, "is required; on GKE it is http://metadata.google.internal");
    let server = WorkloadIdentity::parse(properties)?.map(|workload| workload.endpoint.ok_or_else(no_server));
    let sources = [
        properties.take(JSON).map(Secret::Inline).map(GcsCredentials::Json),
        properties.file(PATH).map(GcsCredentials::Json),
        server.transpose()?.map(GcsCredentials::Identity),
    ];

    let service = Service::Gcs(one_source(sources, &format!("{JSON}, {PATH}"))?);
    Ok(CloudConfig { bucket, endpoint, ca_file: None, proxy: None, service })
}
