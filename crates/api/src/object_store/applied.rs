//! A `KafkaObjectStore` as one cluster uses it: its location and its broker properties.

use super::{KafkaObjectStoreSpec, S3Encryption};
use crate::{
    ids::{ClusterId, Uuid},
    names,
};
use serde::{Deserialize, Serialize};
use std::net::Ipv6Addr;

/// GKE serves the tokens of Workload Identity here. Brokers have no default for it.
const GKE_TOKEN_SERVER: &str = "http://metadata.google.internal";

/// The broker property and Secret key for the proxy's username and password.
pub const PROXY_SECRET_KEYS: [(&str, &str); 2] =
    [("proxy.username.file", "username"), ("proxy.password.file", "password")];

/// A broker property without `rsm.config.storage.`, and its value if it is set.
type Setting<'a> = (&'static str, Option<&'a str>);

/// The object store settings in effect on the nodes, as recorded in `status.appliedStore`. Has no
/// credentials.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct AppliedStore {
    /// The spec of the `KafkaObjectStore`.
    pub spec: KafkaObjectStoreSpec,
    /// `spec.tieredStorage.keyPrefix`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub key_prefix: Option<String>,
    /// The certificates of `caSecret`, as PEM.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca_certificates: Option<String>,
}

/// What a store is used for. Each use has its own properties and volumes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StorePurpose {
    /// `spec.tieredStorage`.
    Tiering,
    /// `spec.backup`.
    Backup,
    /// `spec.restore`.
    Restore,
}

impl StorePurpose {
    /// The prefix of the store's broker properties.
    pub fn property_prefix(self) -> &'static str {
        match self {
            Self::Tiering => "rsm.config.",
            Self::Backup => ottla_config::BACKUP_STORE_PREFIX,
            Self::Restore => ottla_config::RESTORE_STORE_PREFIX,
        }
    }

    /// The volume with the credentials. It is mounted under `/etc`.
    pub fn volume(self) -> String {
        let name = match self {
            Self::Tiering => "ottla-store",
            Self::Backup => "ottla-backup-store",
            Self::Restore => "ottla-restore-store",
        };
        name.to_owned()
    }

    /// The volume with the CA certificates. It is mounted under `/etc`.
    pub fn ca_volume(self) -> String {
        self.volume() + "-ca"
    }

    /// The volume with the proxy credentials. It is mounted under `/etc`.
    pub fn proxy_volume(self) -> String {
        self.volume() + "-proxy"
    }

    /// The pod annotation with the CA certificates.
    pub fn ca_annotation(self) -> &'static str {
        match self {
            Self::Tiering => "ottla.dev/store-ca",
            Self::Backup => "ottla.dev/backup-store-ca",
            Self::Restore => "ottla.dev/restore-store-ca",
        }
    }
}

impl AppliedStore {
    /// Identifies the objects of a cluster. PVCs record this text, so its format must not change.
    pub fn location(&self, cluster_id: ClusterId) -> String {
        self.url(&self.prefix(cluster_id))
    }

    /// Where the backup of a cluster is.
    pub fn backup_location(&self, cluster_id: ClusterId) -> String {
        self.url(&format!("{}backups/{cluster_id}/", self.base_prefix()))
    }

    /// The store's own prefix, which all its clusters share. It is empty or ends with a slash.
    pub fn base_prefix(&self) -> String {
        self.spec
            .prefix
            .as_ref()
            .map(|prefix| format!("{}/", prefix.trim_end_matches('/')))
            .unwrap_or_default()
    }

    /// The bucket as a URL.
    pub fn bucket(&self) -> String {
        match (&self.spec.s3, &self.spec.gcs, &self.spec.azure) {
            (Some(s3), ..) => format!("s3://{}", s3.bucket),
            (_, Some(gcs), _) => format!("gs://{}", gcs.bucket),
            (.., Some(azure)) => format!("azure://{}/{}", azure.account, azure.container),
            _ => String::new(),
        }
    }

    fn url(&self, prefix: &str) -> String {
        let server = self.endpoint().map(|endpoint| format!(" at {}", endpoint.trim_end_matches('/')));
        format!("{}/{prefix}{}", self.bucket(), server.unwrap_or_default())
    }

    /// The `rsm.config.*` properties of a broker.
    pub fn properties(&self, cluster_id: ClusterId) -> Vec<(String, String)> {
        self.properties_for(StorePurpose::Tiering, self.prefix(cluster_id))
    }

    /// The store's broker properties.
    pub fn properties_for(&self, purpose: StorePurpose, key_prefix: String) -> Vec<(String, String)> {
        let property_prefix = purpose.property_prefix();
        let mut settings = self.backend();
        if self.spec.credentials.workload_identity.is_some() {
            settings.push(("workload.identity", Some("true")));
            settings
                .push(("workload.identity.endpoint.url", self.spec.gcs.as_ref().map(|_| GKE_TOKEN_SERVER)));
        }
        let ca_file = format!("/etc/{}/{}", purpose.ca_volume(), names::CA_FILE);
        settings.push(("ca.file", self.ca_certificates.as_ref().map(|_| ca_file.as_str())));
        settings.push(("proxy.url", self.spec.proxy.as_ref().map(|proxy| proxy.url.as_str())));

        let mut files = mounted_files(self.secret_keys(), &purpose.volume());
        if self.proxy_secret().is_some() {
            files.extend(mounted_files(&PROXY_SECRET_KEYS, &purpose.proxy_volume()));
        }

        let all = settings.into_iter().filter_map(|(key, value)| Some((key, value?.to_owned()))).chain(files);
        let all = all.map(|(key, value)| (format!("{property_prefix}storage.{key}"), value));
        all.chain([(format!("{property_prefix}key.prefix"), key_prefix)]).collect()
    }

    /// The broker property and the Secret's key of each credential.
    pub fn secret_keys(&self) -> &'static [(&'static str, &'static str)] {
        match (&self.spec.gcs, &self.spec.azure) {
            _ if self.spec.credentials.secret.is_none() => &[],
            (Some(_), _) => &[("gcs.credentials.path", "service-account.json")],
            (_, Some(azure)) if azure.use_sas_token => &[("azure.sas.token.file", "sas-token")],
            (_, Some(_)) => &[("azure.account.key.file", "account-key")],
            _ => &[
                ("aws.access.key.id.file", "access-key-id"),
                ("aws.secret.access.key.file", "secret-access-key"),
            ],
        }
    }

    /// The name of the Secret with the proxy credentials.
    pub fn proxy_secret(&self) -> Option<&str> {
        self.spec.proxy.as_ref()?.secret.as_deref()
    }

    /// The name of the Secret with the CA certificates.
    pub fn ca_secret(&self) -> Option<&str> {
        match (&self.spec.s3, &self.spec.gcs, &self.spec.azure) {
            (Some(s3), ..) => s3.ca_secret.as_deref(),
            (_, Some(gcs), _) => gcs.ca_secret.as_deref(),
            (.., Some(azure)) => azure.ca_secret.as_deref(),
            _ => None,
        }
    }

    /// Validates the settings. Some checks repeat the CRD schema, which may be outdated in the cluster,
    /// because brokers would expand a `${...}` in any value.
    ///
    /// # Errors
    /// The first problem.
    pub fn check(&self) -> Result<(), &'static str> {
        let KafkaObjectStoreSpec { s3, gcs, azure, credentials, .. } = &self.spec;
        if [s3.is_some(), gcs.is_some(), azure.is_some()].into_iter().filter(|is_set| *is_set).count() != 1 {
            return Err("set exactly one of spec.s3, spec.gcs and spec.azure");
        }
        if credentials.secret.is_some() == credentials.workload_identity.is_some() {
            return Err("set exactly one of spec.credentials.secret and spec.credentials.workloadIdentity");
        }
        if !self.endpoint().is_none_or(has_valid_address) {
            return Err("the endpoint must be an http:// or https:// URL with a valid host and port");
        }
        if self.ca_secret().is_some()
            && self.endpoint().is_some_and(|endpoint| !endpoint.starts_with("https://"))
        {
            return Err("caSecret requires an https:// endpoint");
        }
        if self.spec.proxy.as_ref().is_some_and(|proxy| !has_valid_address(&proxy.url)) {
            return Err("spec.proxy.url must have a valid host and port");
        }
        if self
            .encryption()
            .is_some_and(|encryption| encryption.algorithm == "AES256" && encryption.kms_key_id.is_some())
        {
            return Err("spec.s3.encryption.kmsKeyId requires the algorithm aws:kms or aws:kms:dsse");
        }

        let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._=/:[]".contains(c);
        if !self.properties(Uuid::default().into()).iter().all(|(_, value)| value.chars().all(is_plain)) {
            return Err("names and prefixes can contain only letters, digits, '-', '.', '_', '=' and '/'");
        }
        Ok(())
    }

    fn prefix(&self, cluster_id: ClusterId) -> String {
        self.key_prefix.clone().unwrap_or_else(|| format!("{}{cluster_id}/tiered/", self.base_prefix()))
    }

    fn endpoint(&self) -> Option<&str> {
        self.backend().into_iter().find(|(key, _)| key.ends_with(".endpoint.url"))?.1
    }

    fn encryption(&self) -> Option<&S3Encryption> {
        self.spec.s3.as_ref()?.encryption.as_ref()
    }

    fn backend(&self) -> Vec<Setting<'_>> {
        match (&self.spec.s3, &self.spec.gcs, &self.spec.azure) {
            (Some(s3), ..) => vec![
                ("backend.class", Some("s3")),
                ("s3.bucket.name", Some(&s3.bucket)),
                ("s3.region", s3.region.as_deref()),
                ("s3.endpoint.url", s3.endpoint.as_deref()),
                (
                    "s3.path.style.access.enabled",
                    s3.path_style.map(|enabled| if enabled { "true" } else { "false" }),
                ),
                ("s3.storage.class", s3.storage_class.as_deref()),
                ("s3.sse.algorithm", self.encryption().map(|encryption| encryption.algorithm.as_str())),
                (
                    "s3.sse.kms.key.id",
                    self.encryption().and_then(|encryption| encryption.kms_key_id.as_deref()),
                ),
            ],
            (_, Some(gcs), _) => vec![
                ("backend.class", Some("gcs")),
                ("gcs.bucket.name", Some(&gcs.bucket)),
                ("gcs.endpoint.url", gcs.endpoint.as_deref()),
            ],
            (.., Some(azure)) => vec![
                ("backend.class", Some("azure")),
                ("azure.account.name", Some(&azure.account)),
                ("azure.container.name", Some(&azure.container)),
                ("azure.endpoint.url", azure.endpoint.as_deref()),
            ],
            _ => Vec::new(),
        }
    }
}

fn mounted_files(keys: &[(&'static str, &str)], volume: &str) -> Vec<(&'static str, String)> {
    keys.iter().map(|(property, file)| (*property, format!("/etc/{volume}/{file}"))).collect()
}

/// Whether `url` is an `https://` URL that brokers accept.
pub fn is_https_url(url: &str) -> bool {
    let is_plain = |c: char| c.is_ascii_alphanumeric() || "-._/:[]".contains(c);
    url.starts_with("https://") && has_valid_address(url) && url.chars().all(is_plain)
}

fn has_valid_address(url: &str) -> bool {
    let Some(("http" | "https", rest)) = url.split_once("://") else { return false };
    let address = rest.split('/').next().unwrap_or_default();
    let (host, port) =
        address.rsplit_once(':').filter(|_| !address.ends_with(']')).unwrap_or((address, "80"));

    let is_host = match host.strip_prefix('[').and_then(|inner| inner.strip_suffix(']')) {
        Some(ip) => ip.parse::<Ipv6Addr>().is_ok(),
        None => !host.is_empty() && !host.contains([':', '[', ']']),
    };
    is_host && port.parse::<u16>().is_ok()
}
