//! `spec.tieredStorage` and `status.tieredStorage`.

use crate::object_store::{OBJECT_NAME, PREFIX};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Tiered storage settings.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TieredStorage {
    /// Name of a `KafkaObjectStore` in the same namespace.
    #[schemars(regex(pattern = OBJECT_NAME), length(max = 253))]
    pub store: String,

    /// Exact start of all object keys, to adopt segments that were written with this `rsm.config.key.prefix`.
    /// It can be empty. Neither the store's prefix nor a slash is added. Default:
    /// `PREFIX/CLUSTER_ID/tiered/`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = format!("^$|{PREFIX}")), length(max = 256))]
    pub key_prefix: Option<String>,
}

/// State of tiered storage.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TieredStorageStatus {
    /// Bucket and key prefix of the remote segments.
    pub location: String,

    /// Remote size and upload lag, updated every five minutes. Unset until the brokers have reported them.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<StoreUsage>,
}

/// Sums over all partition leaders.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct StoreUsage {
    /// Bytes in the object store.
    pub remote_bytes: i64,
    /// Bytes of closed segments that are not uploaded yet.
    pub copy_lag_bytes: i64,
    /// Number of closed segments that are not uploaded yet.
    pub copy_lag_segments: i64,
}
