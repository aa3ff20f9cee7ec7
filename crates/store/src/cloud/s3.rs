//! The client and credentials for Amazon S3 and compatible servers.

use std::sync::Arc;
use std::sync::atomic::AtomicBool;

use object_store::aws::{AmazonS3Builder, AmazonS3ConfigKey as Key, AwsCredential, Checksum};

use super::clients::Clients;
use super::credentials::{Provider, delegate, missing, provider, read, single_line};
use super::http::Connector;
use super::retry;
use crate::config::identity::{AwsIdentity, process_environment};
use crate::config::s3::{S3Config, S3Credentials};
use crate::config::{CloudConfig, Secret, client_build_error};
use crate::error::denied;
use crate::{StoreConfigError, StoreError};

pub(super) fn clients(
    cloud: &CloudConfig,
    s3: &S3Config,
    http: Connector,
) -> Result<Clients, StoreConfigError> {
    let builder = AmazonS3Builder::new()
        .with_bucket_name(&cloud.bucket)
        .with_region(&s3.region)
        .with_endpoint(&cloud.endpoint)
        .with_virtual_hosted_style_request(!s3.path_style)
        // TLS already protects the payload, and hashing it would be most of an upload's CPU time.
        .with_unsigned_payload(cloud.uses_tls())
        .with_retry(retry::disabled());
    let credentials = match s3.credentials.clone() {
        S3Credentials::Keys { id, secret, token } => provider((id, secret, token), load_keys),
        S3Credentials::PropertiesFile(file) => provider(file, load_properties),
        S3Credentials::Identity(workload) => match workload.aws(&s3.region, process_environment) {
            Err(error) if workload.is_injected() => missing(&error),
            settings => identity(builder.clone(), settings?, &http)?,
        },
    };

    let plain = builder.with_credentials(credentials).with_http_connector(http);
    let writer = with_encryption(plain.clone(), s3).map_err(client_build_error)?;
    let checksum_writer = writer.clone().with_checksum_algorithm(Checksum::SHA256);
    Ok(Clients {
        plain: Arc::new(plain.build().map_err(client_build_error)?),
        writer: Arc::new(writer.build().map_err(client_build_error)?),
        checksum_writer: Arc::new(checksum_writer.build().map_err(client_build_error)?),
        sends_checksums: AtomicBool::new(s3.checksum),
    })
}

/// The library offers `AES256`, and KMS without a key, only through its textual keys.
fn with_encryption(builder: AmazonS3Builder, s3: &S3Config) -> object_store::Result<AmazonS3Builder> {
    let Some(encryption) = &s3.encryption else { return Ok(builder) };
    let builder = builder.with_config("aws_server_side_encryption".parse::<Key>()?, &encryption.algorithm);
    Ok(match &encryption.kms_key_id {
        Some(id) => builder.with_config("aws_sse_kms_key_id".parse::<Key>()?, id),
        None => builder,
    })
}

/// The library exposes its token exchange only as part of a client.
fn identity(
    builder: AmazonS3Builder,
    identity: AwsIdentity,
    http: &Connector,
) -> Result<Provider<AwsCredential>, StoreConfigError> {
    let builder = builder.with_http_connector(http.for_origin(&identity.endpoint)?);
    let builder = match identity.role_arn {
        Some(role) => builder
            .with_config(Key::RoleArn, role)
            .with_config(Key::RoleSessionName, "ottla")
            .with_config(Key::StsEndpoint, identity.endpoint)
            .with_config(Key::WebIdentityTokenFile, identity.token_file),
        None => builder
            .with_config(Key::ContainerCredentialsFullUri, identity.endpoint)
            .with_config(Key::ContainerAuthorizationTokenFile, identity.token_file),
    };
    Ok(delegate(builder.build().map_err(client_build_error)?.credentials()))
}

async fn load_keys(keys: Arc<(Secret, Secret, Option<Secret>)>) -> Result<Arc<AwsCredential>, StoreError> {
    let (id, secret, token) = &*keys;
    let token = match token {
        Some(token) => Some(read(token).await?),
        None => None,
    };
    credential(read(id).await?, read(secret).await?, token)
}

async fn load_properties(file: Arc<Secret>) -> Result<Arc<AwsCredential>, StoreError> {
    let text = read(&file).await?;
    let get = |key: &str| {
        let value = property(&text, &format!("rsm.config.storage.{key}")).or_else(|| property(&text, key));
        value.ok_or_else(|| denied(format!("{file:?} does not set {key}")))
    };
    credential(get("aws.access.key.id")?, get("aws.secret.access.key")?, get("aws.session.token").ok())
}

/// Finds a one-line Java property. Java writes a backslash before punctuation such as base64's padding.
fn property(text: &str, key: &str) -> Option<String> {
    let mut pairs = text.lines().filter_map(|line| line.split_once(['=', ':']));
    let mut characters = pairs.rfind(|(name, _)| name.trim() == key)?.1.trim().chars();
    let unescaped = std::iter::from_fn(|| match characters.next()? {
        '\\' => characters.next(),
        other => Some(other),
    });
    Some(unescaped.collect::<String>()).filter(|text| !text.is_empty())
}

fn credential(id: String, secret: String, token: Option<String>) -> Result<Arc<AwsCredential>, StoreError> {
    Ok(Arc::new(AwsCredential {
        key_id: single_line("access key ID", id)?,
        secret_key: single_line("secret access key", secret)?,
        token: token.map(|token| single_line("session token", token)).transpose()?,
    }))
}
