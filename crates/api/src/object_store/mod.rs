//! `KafkaObjectStore`: a bucket and its credentials. It has no status, because only brokers contact the
//! store, and each cluster reports what its own brokers find.

pub mod applied;
pub mod mounts;

use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

const NAME: &str = r"^[A-Za-z0-9][A-Za-z0-9._-]*$";
const URL: &str =
    r"^https?://([A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?(/[A-Za-z0-9._/-]*)?$";
const PROXY_URL: &str = r"^http://([A-Za-z0-9][A-Za-z0-9._-]*|\[[0-9A-Fa-f:]+\])(:[0-9]{1,5})?/?$";
const SSE_ALGORITHM: &str = r"^(AES256|aws:kms|aws:kms:dsse)$";
const KMS_KEY: &str = r"^[A-Za-z0-9][A-Za-z0-9._:/-]*$";
pub(super) const OBJECT_NAME: &str = r"^[a-z0-9]([a-z0-9.-]*[a-z0-9])?$";
pub(super) const PREFIX: &str = r"^[A-Za-z0-9_=-][A-Za-z0-9._=-]*(/[A-Za-z0-9_=-][A-Za-z0-9._=-]*)*/?$";

/// Location and credentials of the object store. Set exactly one of `s3`, `gcs` and `azure`. Changes cause a
/// rolling restart of the brokers that use the store.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaObjectStore",
    namespaced,
    shortname = "kos",
    category = "ottla",
    derive = "PartialEq",
    doc = "A bucket in S3, Google Cloud Storage or Azure Blob Storage for the Kafka clusters in this namespace.",
    printcolumn(name = "Secret", type_ = "string", json_path = ".spec.credentials.secret"),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(validation = Rule::new("[has(self.s3), has(self.gcs), has(self.azure)].exists_one(it, it)")
    .message("spec: set exactly one of s3, gcs and azure"))]
#[serde(rename_all = "camelCase")]
pub struct KafkaObjectStoreSpec {
    /// A bucket in Amazon S3 or on a compatible server.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub s3: Option<S3>,

    /// A bucket in Google Cloud Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub gcs: Option<Gcs>,

    /// A container in Azure Blob Storage.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub azure: Option<Azure>,

    /// Directory in the bucket, such as `kafka/prod`. Each cluster writes under `PREFIX/CLUSTER_ID/`, so
    /// clusters can share a store. Default: the root of the bucket.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = PREFIX), length(max = 256))]
    pub prefix: Option<String>,

    /// How brokers authenticate. Set exactly one of `secret` and `workloadIdentity`.
    pub credentials: Credentials,

    /// HTTP proxy for the connections to the store and the cloud's token service. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub proxy: Option<StoreProxy>,
}

/// An HTTP proxy that supports `CONNECT`.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct StoreProxy {
    /// URL of the proxy, such as `http://proxy.example.com:3128`.
    #[schemars(regex(pattern = PROXY_URL), length(max = 512))]
    pub url: String,

    /// Name of a Secret with the keys `username` and `password`. Changing its values needs no restart.
    /// Default: no authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub secret: Option<String>,
}

/// An S3 bucket.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(
    validation = Rule::new("has(self.region) || has(self.endpoint)")
        .message("spec.s3.region is required unless spec.s3.endpoint is set"),
    validation = Rule::new("!has(self.caSecret) || !has(self.endpoint) || self.endpoint.startsWith('https://')")
        .message("spec.s3.caSecret requires an https:// endpoint"),
    validation = Rule::new("!has(self.storageClass) || !(self.storageClass in ['GLACIER', 'DEEP_ARCHIVE'])")
        .message("spec.s3.storageClass: brokers cannot read an archive class; use GLACIER_IR"),
)]
#[serde(rename_all = "camelCase")]
pub struct S3 {
    /// Name of an existing bucket.
    #[schemars(regex(pattern = NAME), length(max = 255))]
    pub bucket: String,

    /// Region of the bucket. Required for Amazon S3. Default with an `endpoint`: `us-east-1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAME), length(max = 63))]
    pub region: Option<String>,

    /// URL of a compatible server, such as `https://minio.example.com:9000`. Default: Amazon S3.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = URL), length(max = 512))]
    pub endpoint: Option<String>,

    /// Puts the bucket in the URL's path instead of its host name. Default: `true` with an `endpoint`, or if
    /// the bucket name is not one DNS label.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub path_style: Option<bool>,

    /// Name of a Secret whose key `ca.crt` has the server's CA certificates (PEM, at most 16 KiB). Brokers
    /// trust them in addition to the public CAs. Changing the certificates causes a rolling restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub ca_secret: Option<String>,

    /// Storage class of new objects, such as `INTELLIGENT_TIERING`. Default: the server's.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAME), length(max = 63))]
    pub storage_class: Option<String>,

    /// Requests server-side encryption for each new object, as some bucket policies demand. Default: the
    /// bucket's default encryption.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub encryption: Option<S3Encryption>,
}

/// The headers for server-side encryption.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct S3Encryption {
    /// `AES256` (SSE-S3), `aws:kms` (SSE-KMS) or `aws:kms:dsse` (DSSE-KMS).
    #[schemars(regex(pattern = SSE_ALGORITHM), length(max = 12))]
    pub algorithm: String,

    /// ID, alias or ARN of the KMS key. Not allowed with `AES256`. Default: the key that AWS manages.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = KMS_KEY), length(max = 2048))]
    pub kms_key_id: Option<String>,
}

/// A GCS bucket.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Gcs {
    /// Name of an existing bucket.
    #[schemars(regex(pattern = NAME), length(max = 255))]
    pub bucket: String,

    /// URL of the XML API. Default: `https://storage.googleapis.com`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = URL), length(max = 512))]
    pub endpoint: Option<String>,

    /// Name of a Secret with additional CA certificates, such as those of a proxy. See `s3.caSecret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub ca_secret: Option<String>,
}

/// An Azure container.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Azure {
    /// Name of the storage account.
    #[schemars(regex(pattern = NAME), length(max = 63))]
    pub account: String,

    /// Name of an existing container.
    #[schemars(regex(pattern = NAME), length(max = 63))]
    pub container: String,

    /// URL of the blob service. Default: `https://ACCOUNT.blob.core.windows.net`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = URL), length(max = 512))]
    pub endpoint: Option<String>,

    /// Name of a Secret with additional CA certificates, such as those of a proxy. See `s3.caSecret`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub ca_secret: Option<String>,

    /// Whether `credentials.secret` has a shared access signature (`sas-token`) instead of an `account-key`.
    /// Default: `false`.
    #[serde(default)]
    pub use_sas_token: bool,
}

/// The source of credentials.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[x_kube(validation = Rule::new("has(self.secret) != has(self.workloadIdentity)")
    .message("spec.credentials: set exactly one of secret and workloadIdentity"))]
#[serde(rename_all = "camelCase")]
pub struct Credentials {
    /// Name of a Secret with the keys `access-key-id` and `secret-access-key` (S3), `service-account.json`
    /// (GCS), or `account-key` or `sas-token` (Azure). Changing its values needs no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub secret: Option<String>,

    /// Set to `{}` to use the cloud identity of the cluster's `spec.pods.serviceAccountName`: IRSA, EKS Pod
    /// Identity, GKE Workload Identity or Microsoft Entra Workload ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub workload_identity: Option<WorkloadIdentity>,
}

/// Selects workload identity.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct WorkloadIdentity {}
