//! The properties of Amazon S3 and compatible servers.

use super::identity::{self, WorkloadIdentity};
use super::{CloudConfig, Properties, Secret, Service, StoreConfigError, invalid, one_source, required};

const REGION: &str = "storage.s3.region";
const PATH_STYLE: &str = "storage.s3.path.style.access.enabled";
const STORAGE_CLASS: &str = "storage.s3.storage.class";
const SSE_ALGORITHM: &str = "storage.s3.sse.algorithm";
const SSE_KEY: &str = "storage.s3.sse.kms.key.id";
const KEY_ID: &str = "storage.aws.access.key.id";
const SECRET_KEY: &str = "storage.aws.secret.access.key";
const CREDENTIALS_FILE: &str = "storage.aws.credentials.file";
const PROVIDER: &str = "storage.aws.credentials.provider.class";

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct S3Config {
    pub(crate) region: String,
    /// If false, the endpoint's host name includes the bucket.
    pub(crate) path_style: bool,
    pub(crate) checksum: bool,
    pub(crate) storage_class: Option<String>,
    pub(crate) encryption: Option<S3Encryption>,
    pub(crate) credentials: S3Credentials,
}

/// The values of the headers for server-side encryption.
#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) struct S3Encryption {
    pub(crate) algorithm: String,
    pub(crate) kms_key_id: Option<String>,
}

#[derive(Debug, Clone, PartialEq, Eq)]
pub(crate) enum S3Credentials {
    Keys { id: Secret, secret: Secret, token: Option<Secret> },
    PropertiesFile(Secret),
    Identity(WorkloadIdentity),
}

pub(super) fn parse(properties: &mut Properties) -> Result<CloudConfig, StoreConfigError> {
    let bucket = properties.required_name("storage.s3.bucket.name")?;
    let custom = properties.url("storage.s3.endpoint.url")?;
    let default_region = custom.is_some().then(|| "us-east-1".to_owned());
    let region = properties.name(REGION)?.or(default_region).ok_or_else(|| required(REGION))?;

    // Amazon's wildcard certificate covers one DNS label.
    let is_label = !bucket.contains(|c: char| c == '.' || c == '_' || c.is_ascii_uppercase());
    let endpoint = custom.clone().unwrap_or_else(|| aws_endpoint("s3", &region));
    let path_style = properties.flag(PATH_STYLE)?.unwrap_or(custom.is_some() || !is_label);
    let path_style = path_style || is_ip_address(&endpoint);
    let endpoint = if path_style { endpoint } else { endpoint.replacen("://", &format!("://{bucket}."), 1) };

    let storage_class = properties.name(STORAGE_CLASS)?;
    if matches!(storage_class.as_deref(), Some("GLACIER" | "DEEP_ARCHIVE")) {
        return Err(invalid(STORAGE_CLASS, "is an archive class, which brokers cannot read; use GLACIER_IR"));
    }

    let checksum = properties.flag("storage.aws.checksum.check.enabled")?.unwrap_or(false);
    let s3 = S3Config {
        region,
        path_style,
        checksum,
        storage_class,
        encryption: encryption(properties)?,
        credentials: credentials(properties)?,
    };
    Ok(CloudConfig { bucket, endpoint, ca_file: None, proxy: None, service: Service::S3(s3) })
}

pub(super) fn aws_endpoint(service: &str, region: &str) -> String {
    let suffix = if region.starts_with("cn-") { ".cn" } else { "" };
    format!("https://{service}.{region}.amazonaws.com{suffix}")
}

fn is_ip_address(endpoint: &str) -> bool {
    let is_ip = |host: &str| host.trim_matches(['[', ']']).parse::<std::net::IpAddr>().is_ok();
    endpoint.parse::<hyper::Uri>().is_ok_and(|uri| uri.host().is_some_and(is_ip))
}

fn encryption(properties: &mut Properties) -> Result<Option<S3Encryption>, StoreConfigError> {
    let algorithm = properties.take(SSE_ALGORITHM);
    let uses_kms = match algorithm.as_deref() {
        None | Some("AES256") => false,
        Some("aws:kms" | "aws:kms:dsse") => true,
        Some(_) => return Err(invalid(SSE_ALGORITHM, "must be AES256, aws:kms or aws:kms:dsse")),
    };

    let kms_key_id = properties.take(SSE_KEY);
    if kms_key_id.is_some() && !uses_kms {
        return Err(invalid(SSE_KEY, format!("requires {SSE_ALGORITHM}=aws:kms or aws:kms:dsse")));
    }
    if kms_key_id.as_ref().is_some_and(|id| !id.chars().all(|c| c.is_ascii_graphic())) {
        return Err(invalid(SSE_KEY, "must be the ID, alias or ARN of a key"));
    }
    Ok(algorithm.map(|algorithm| S3Encryption { algorithm, kms_key_id }))
}

fn credentials(properties: &mut Properties) -> Result<S3Credentials, StoreConfigError> {
    let token = properties.secret("storage.aws.session.token")?;
    let keys = match (properties.secret(KEY_ID)?, properties.secret(SECRET_KEY)?) {
        (Some(id), Some(secret)) => Some(S3Credentials::Keys { id, secret, token }),
        (None, None) if token.is_none() => None,
        (None, _) => return Err(required(KEY_ID)),
        (_, None) => return Err(required(SECRET_KEY)),
    };

    let provider = match properties.take(PROVIDER).as_deref() {
        None => None,
        Some("software.amazon.awssdk.auth.credentials.WebIdentityTokenFileCredentialsProvider") => {
            Some(WorkloadIdentity::default())
        }
        Some(_) => {
            let fix = format!("set {KEY_ID}, {CREDENTIALS_FILE} or {}=true instead", identity::ENABLED);
            return Err(invalid(PROVIDER, format!("names a class that is not supported; {fix}")));
        }
    };

    let file = properties.file(CREDENTIALS_FILE).map(S3Credentials::PropertiesFile);
    let identity = WorkloadIdentity::parse(properties)?.or(provider).map(S3Credentials::Identity);
    one_source([keys, file, identity], &format!("{KEY_ID}[.file], {CREDENTIALS_FILE}"))
}
