//! The client and credentials for Azure Blob Storage.

use std::sync::Arc;

use hyper::header::CONTENT_LENGTH;
use object_store::azure::{
    AzureAccessKey, AzureAuthorizer, AzureCredential, MicrosoftAzure, MicrosoftAzureBuilder, split_sas,
};
use object_store::client::HttpRequestBody;
use object_store::path::Path;
use percent_encoding::{AsciiSet, NON_ALPHANUMERIC, utf8_percent_encode};

use super::credentials::{Provider, delegate, missing, provider, read};
use super::http::Connector;
use super::{classify, retry};
use crate::config::azure::{AzureConfig, AzureCredentials, KEY, SAS};
use crate::config::identity::{AzureIdentity, process_environment};
use crate::config::{CloudConfig, Secret, client_build_error, invalid};
use crate::error::denied;
use crate::{StoreConfigError, StoreError};

/// Everything but slashes and the unreserved characters of RFC 3986.
const ENCODED_IN_PATH: &AsciiSet =
    &NON_ALPHANUMERIC.remove(b'/').remove(b'-').remove(b'.').remove(b'_').remove(b'~');

/// Sends Delete Blob requests. `object_store` has only batch deletes, and drops the error codes that
/// distinguish a missing blob from a missing container.
pub(super) struct BlobDeleter {
    container_url: String,
    account: String,
    credentials: Provider<AzureCredential>,
    http: Connector,
}

pub(super) fn client(
    cloud: &CloudConfig,
    azure: &AzureConfig,
    http: Connector,
) -> Result<(MicrosoftAzure, BlobDeleter), StoreConfigError> {
    let builder = MicrosoftAzureBuilder::new()
        .with_account(&azure.account)
        .with_container_name(&cloud.bucket)
        .with_endpoint(cloud.endpoint.clone())
        .with_retry(retry::disabled());

    let credentials = match &azure.credentials {
        AzureCredentials::Key(secret) => from_secret(KEY, secret, parse_key)?,
        AzureCredentials::Sas(secret) => from_secret(SAS, secret, parse_sas)?,
        AzureCredentials::Identity(workload) => match workload.azure(process_environment) {
            Err(error) if workload.is_injected() => missing(&error),
            settings => identity(builder.clone(), settings?, &http)?,
        },
    };

    let builder = builder.with_credentials(Arc::clone(&credentials)).with_http_connector(http.clone());
    let container_url = format!("{}/{}", cloud.endpoint, cloud.bucket);
    let deleter = BlobDeleter { container_url, account: azure.account.clone(), credentials, http };
    Ok((builder.build().map_err(client_build_error)?, deleter))
}

impl BlobDeleter {
    pub(super) async fn delete(&self, path: &Path) -> Result<(), StoreError> {
        let url = format!("{}/{}", self.container_url, utf8_percent_encode(path.as_ref(), ENCODED_IN_PATH));
        let request = hyper::Request::delete(url).header(CONTENT_LENGTH, 0).body(HttpRequestBody::empty());
        let mut request = request.map_err(|error| classify::transport(&error))?;
        let credential = self.credentials.get_credential().await.map_err(classify::object_store_error)?;
        AzureAuthorizer::new(&credential, &self.account)
            .try_authorize(&mut request)
            .map_err(classify::object_store_error)?;
        self.http.send(request).await.map(drop)
    }
}

/// The library exposes its token exchange only as part of a client.
fn identity(
    builder: MicrosoftAzureBuilder,
    identity: AzureIdentity,
    http: &Connector,
) -> Result<Provider<AzureCredential>, StoreConfigError> {
    let builder = builder
        .with_credential_type("workload_identity")
        .with_http_connector(http.for_origin(&identity.endpoint)?)
        .with_authority_host(identity.endpoint)
        .with_client_id(identity.client_id)
        .with_tenant_id(identity.tenant_id)
        .with_federated_token_file(identity.token_file);
    Ok(delegate(builder.build().map_err(client_build_error)?.credentials()))
}

fn from_secret(
    key: &str,
    secret: &Secret,
    parse: fn(&str) -> Result<AzureCredential, StoreError>,
) -> Result<Provider<AzureCredential>, StoreConfigError> {
    if let Secret::Inline(text) = secret {
        parse(text).map_err(|error| invalid(key, format!("is invalid: {error}")))?;
    }
    Ok(provider((secret.clone(), parse), |state| async move {
        let (secret, parse) = &*state;
        parse(&read(secret).await?).map(Arc::new)
    }))
}

fn parse_key(text: &str) -> Result<AzureCredential, StoreError> {
    let key = AzureAccessKey::try_new(text).map_err(|_| denied("the account key is not base64"))?;
    Ok(AzureCredential::AccessKey(key))
}

fn parse_sas(text: &str) -> Result<AzureCredential, StoreError> {
    split_sas(text).map(AzureCredential::SASToken).map_err(|_| denied("the SAS token is not a query string"))
}
