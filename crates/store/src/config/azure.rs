//! The properties of Azure Blob Storage.

use super::identity::WorkloadIdentity;
use super::properties::parse_url;
use super::{CloudConfig, Properties, Secret, Service, StoreConfigError, invalid, one_source, required};

const ACCOUNT: &str = "storage.azure.account.name";
const ENDPOINT: &str = "storage.azure.endpoint.url";
const CONNECTION: &str = "storage.azure.connection.string";
pub(crate) const KEY: &str = "storage.azure.account.key";
pub(crate) const SAS: &str = "storage.azure.sas.token";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct AzureConfig {
    /// Empty if neither the endpoint nor the credentials need it.
    pub(crate) account: String,
    pub(crate) credentials: AzureCredentials,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum AzureCredentials {
    Key(Secret),
    Sas(Secret),
    Identity(WorkloadIdentity),
}

/// `Name=value` pairs, separated by semicolons.
struct ConnectionString(String);

pub(super) fn parse(properties: &mut Properties) -> Result<CloudConfig, StoreConfigError> {
    let bucket = properties.required_name("storage.azure.container.name")?;
    let account = properties.name(ACCOUNT)?;
    let endpoint = properties.url(ENDPOINT)?;
    let connection = ConnectionString(properties.take(CONNECTION).unwrap_or_default());
    if !connection.0.is_empty() && (account.is_some() || endpoint.is_some()) {
        return Err(invalid(CONNECTION, format!("conflicts with {ACCOUNT} and {ENDPOINT}; remove them")));
    }

    let sources = [
        properties.secret(KEY)?.map(AzureCredentials::Key),
        properties.secret(SAS)?.map(AzureCredentials::Sas),
        connection.get("AccountKey").map(Secret::Inline).map(AzureCredentials::Key),
        connection.get("SharedAccessSignature").map(Secret::Inline).map(AzureCredentials::Sas),
        WorkloadIdentity::parse(properties)?.map(AzureCredentials::Identity),
    ];
    let credentials = one_source(sources, &format!("{KEY}[.file], {SAS}[.file], {CONNECTION}"))?;

    let account = account.or_else(|| connection.get("AccountName")).unwrap_or_default();
    let endpoint = endpoint.or_else(|| connection.get("BlobEndpoint"));
    if account.is_empty() && (endpoint.is_none() || matches!(credentials, AzureCredentials::Key(_))) {
        return Err(required(ACCOUNT));
    }

    let endpoint = parse_url(CONNECTION, &endpoint.unwrap_or_else(|| connection.default_endpoint(&account)))?;
    let service = Service::Azure(AzureConfig { account, credentials });
    Ok(CloudConfig { bucket, endpoint, ca_file: None, proxy: None, service })
}

impl ConnectionString {
    fn get(&self, name: &str) -> Option<String> {
        let mut pairs = self.0.split(';').filter_map(|pair| pair.split_once('='));
        pairs.find(|(key, _)| key.trim().eq_ignore_ascii_case(name)).map(|(_, value)| value.trim().to_owned())
    }

    fn default_endpoint(&self, account: &str) -> String {
        let scheme = self.get("DefaultEndpointsProtocol").unwrap_or_else(|| "https".to_owned());
        let suffix = self.get("EndpointSuffix").unwrap_or_else(|| "core.windows.net".to_owned());
        format!("{scheme}://{account}.blob.{suffix}")
    }
}
