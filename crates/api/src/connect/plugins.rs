//! The plugins of Kafka Connect workers, and how the workers' pods download them.

use super::OBJECT_NAME;
use crate::tenant::NAMESPACE;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A connector plugin. Set exactly one of `files` and `image`.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.image) != has(self.files)")
        .message("spec.plugins[]: set exactly one of files and image"),
    validation = Rule::new("has(self.image) || !has(self.copyFrom)")
        .message("spec.plugins[].copyFrom needs image; remove it"),
)]
pub struct Plugin {
    /// Name of the plugin's directory in the workers. Each plugin gets its own class loader.
    #[schemars(regex(pattern = NAMESPACE), length(max = 48))]
    pub name: String,

    /// Jars and archives, which each worker's pod downloads when it starts.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 500))]
    pub files: Vec<PluginFile>,

    /// Image with the plugin's jars.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// Directory of the image to copy with an init container. The image must have `cp`. Default: the whole
    /// image is mounted as an image volume, which needs Kubernetes 1.35 and containerd 2.1 or later.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(/[A-Za-z0-9_.+-]+)+$"), length(max = 256))]
    pub copy_from: Option<String>,
}

/// A jar or an archive to download.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.checksum)")
        .message("each file needs a checksum; kubectl ottla checksums FILE adds the missing ones to a manifest"),
)]
pub struct PluginFile {
    /// The file's `https` or `http` URL.
    #[schemars(regex(pattern = r"^https?://[!-~]+$"), length(max = 2048))]
    pub url: String,

    /// The file's digest, as `sha256:HEX` or `sha512:HEX` in lower case. Required. `kubectl ottla checksums
    /// FILE` adds it to a manifest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^(sha256:[0-9a-f]{64}|sha512:[0-9a-f]{128})$"), length(max = 135))]
    pub checksum: Option<String>,

    /// The file's format. The CRD shows the description of the enum.
    #[serde(default, rename = "type", skip_serializing_if = "Option::is_none")]
    pub type_: Option<FileType>,
}

/// The file's format. Archives are unpacked. Default: by the suffix of the URL's path.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum FileType {
    /// A jar, which is not unpacked.
    Jar,
    /// A ZIP archive.
    Zip,
    /// A tar archive that is compressed with gzip.
    Tgz,
}

/// How the workers' pods reach the servers of `plugins[].files` and of the metrics exporter.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct Downloads {
    /// URL of an HTTP proxy, without credentials. For a proxy with a password, set `HTTPS_PROXY` in
    /// `spec.pods.env` from a Secret. Default: `HTTPS_PROXY` and `HTTP_PROXY` of `spec.pods.env`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^https?://[-A-Za-z0-9._:\[\]]+/?$"), length(max = 512))]
    pub proxy: Option<String>,

    /// Hosts, domains and CIDRs to reach without the proxy, separated by commas. Default: `NO_PROXY` of
    /// `spec.pods.env`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 4096))]
    pub no_proxy: Option<String>,

    /// PEM certificates of CAs to trust in addition to the public ones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ca: Option<CaSource>,
}

impl Downloads {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// A key of a ConfigMap or a Secret. Set exactly one field.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.configMapKeyRef) != has(self.secretKeyRef)")
        .message("spec.downloads.ca: set exactly one of configMapKeyRef and secretKeyRef"),
)]
pub struct CaSource {
    /// A key of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<CaKey>,
    /// A key of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<CaKey>,
}

/// A key of a ConfigMap or Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct CaKey {
    /// ConfigMap or Secret name.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub name: String,
    /// Key to read.
    #[schemars(regex(pattern = r"^[-._a-zA-Z0-9]+$"), length(max = 253))]
    pub key: String,
}

/// Prometheus metrics of the workers.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub struct WorkerMetrics {
    /// Serves the metrics on port 9404 with the Prometheus JMX exporter, which each worker's pod downloads.
    /// Default: `false`.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub enabled: bool,

    /// The jar of the exporter's Java agent, for example on a mirror. Default: a fixed version.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub exporter: Option<PluginFile>,
}

impl WorkerMetrics {
    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}
