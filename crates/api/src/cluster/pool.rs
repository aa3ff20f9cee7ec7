//! `spec.nodePools`: roles, size and storage of groups of nodes.

use crate::{
    ConfigMapping, DeletionPolicy,
    pods::{Metadata, PodSettings, Resources},
};
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// A group of Kafka nodes with the same settings.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("'broker' in self.roles || !has(self.storage.volumes) || !self.storage.volumes.exists(v, has(v.autoGrow))")
        .message("spec.nodePools[].storage.volumes[].autoGrow is only allowed in pools with the broker role"),
)]
pub struct NodePool {
    /// Pool name, unique in the cluster. A node's StatefulSet and Service are named `CLUSTER-POOL-ID`,
    /// which can have at most 52 characters. A per-broker Service, `CLUSTER-POOL-ID-LISTENER`, can have 63.
    #[schemars(regex(pattern = r"^[a-z]([-a-z0-9]{0,46}[a-z0-9])?$"), length(max = 48))]
    pub name: String,

    /// KRaft roles of the nodes: `broker`, `controller` or both. Changes cause a rolling restart of the pool.
    /// A node leaves the quorum before it loses `controller`. The `broker` role cannot be removed.
    #[schemars(length(min = 1, max = 2))]
    #[x_kube(
        merge_strategy = ListMerge::Set,
        validation = Rule::new("!('broker' in oldSelf) || 'broker' in self")
            .message("spec.nodePools[].roles: the broker role cannot be removed from a pool; add a controller-only pool, then scale this pool down"),
    )]
    pub roles: Vec<Role>,

    /// Number of nodes. Scaling down removes the nodes in `leaving`, then those with the highest IDs. The
    /// operator first moves their replicas to other brokers and removes them from the quorum.
    #[schemars(range(min = 0, max = 1000))]
    pub replicas: i32,

    /// IDs of nodes to remove from the pool. If `replicas` is not lowered as well, the operator adds
    /// replacement nodes first.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(range(min = 0, max = 99999)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub leaving: Vec<i32>,

    /// Storage of each node.
    pub storage: Storage,

    /// Broker properties for this pool. They override `spec.config`.
    #[serde(default, skip_serializing_if = "ConfigMapping::is_empty")]
    #[schemars(schema_with = "crate::config_schema")]
    pub config: ConfigMapping,

    /// CPU and memory for this pool. Replaces `spec.resources` as a whole. Default: `spec.resources`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Pod settings for this pool. Labels, annotations, `nodeSelector`, `env` and `volumes` merge with
    /// `spec.pods` by key. Other fields replace it. Changes cause a rolling restart of the pool.
    #[serde(default, skip_serializing_if = "PodSettings::is_empty")]
    pub pods: PodSettings,

    /// A partial `PodTemplateSpec` for settings that `pods` lacks, such as sidecars. It is merged last, and
    /// lists merge by their keys. Changes cause a rolling restart of the pool.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "crate::open_object_schema")]
    pub pod_overrides: Option<serde_json::Value>,
}

/// KRaft role of a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Role {
    /// Stores partitions and serves clients.
    Broker,
    /// Votes in the metadata quorum.
    Controller,
}

impl Role {
    /// The role's name in `process.roles`.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Broker => "broker",
            Self::Controller => "controller",
        }
    }
}

/// Storage of a node.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("(has(self.type) && self.type == 'ephemeral') != has(self.volumes)")
        .message("spec.nodePools[].storage.volumes is required for persistent storage, and not allowed for type ephemeral"),
    validation = Rule::new("!has(self.size) || !has(self.volumes)")
        .message("spec.nodePools[].storage.size is only allowed for type ephemeral; set volumes[].size"),
    validation = Rule::new("has(self.volumes) == has(oldSelf.volumes)")
        .message("spec.nodePools[].storage.type cannot be changed; create another KafkaCluster"),
)]
pub struct Storage {
    /// Where the data is stored. The CRD shows the description of the enum.
    #[serde(rename = "type", default, skip_serializing_if = "Option::is_none")]
    pub type_: Option<StorageType>,

    /// `sizeLimit` of the `emptyDir`, such as `2Gi`, for type `ephemeral`. Kubernetes evicts a pod that
    /// exceeds it, which deletes its data. Changes cause a rolling restart. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?([kMGTPE]|[KMGTPE]i)?$"), length(max = 32))]
    pub size: Option<String>,

    /// Volumes of each node. Each is one PVC and one log directory, so several give JBOD storage. The first
    /// also stores the metadata log and cannot be removed or reordered. Required for persistent storage.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(min = 1, max = 8))]
    #[x_kube(
        merge_strategy = ListMerge::Map(vec!["id".into()]),
        validation = Rule::new("self[0].id == oldSelf[0].id")
            .message("spec.nodePools[].storage.volumes: the first volume holds the metadata log and cannot be removed or reordered"),
    )]
    pub volumes: Vec<Volume>,

    /// `Retain` keeps the PVCs when a node is removed or the cluster is deleted. `Delete` deletes them.
    /// Retained PVCs are reused when the pool grows again or a cluster of the same name is created. Default:
    /// `Retain`.
    #[serde(default)]
    pub deletion_policy: DeletionPolicy,

    /// Labels and annotations for the PVCs. Changes need no restart.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,
}

/// `persistent` stores data in PVCs. `ephemeral` stores it in an `emptyDir`, which is deleted with its pod,
/// and is meant for tests. Cannot be changed. Default: `persistent`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum StorageType {
    /// One PVC for each of `volumes`.
    Persistent,
    /// One `emptyDir`.
    Ephemeral,
}

impl Storage {
    /// Whether the data is deleted with the pod.
    pub fn is_ephemeral(&self) -> bool {
        self.type_ == Some(StorageType::Ephemeral)
    }
}

/// A persistent volume of each node.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.autoGrow) || quantity(self.autoGrow.max).compareTo(quantity(self.size)) >= 0")
        .message("spec.nodePools[].storage.volumes[].autoGrow.max must not be less than size"),
)]
pub struct Volume {
    /// Volume ID, unique in the pool. The PVC is named `data-VOLUME-CLUSTER-POOL-ID`.
    #[schemars(range(min = 0, max = 99))]
    pub id: i32,

    /// Requested size, such as `20Gi`. Increasing it expands the PVCs if the StorageClass allows expansion.
    /// PVCs never shrink.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?([kMGTPE]|[KMGTPE]i)?$"), length(max = 32))]
    pub size: String,

    /// StorageClass name for new PVCs. An existing PVC keeps its class, unless it was never bound.
    /// Default: the default StorageClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 253))]
    pub class: Option<String>,

    /// Expands the PVC automatically as it fills, starting from `size`. Only for pools with the `broker`
    /// role. Default: disabled.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub auto_grow: Option<AutoGrow>,
}

/// Automatic volume expansion.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AutoGrow {
    /// File system usage, in percent, above which the PVC is expanded. Default: `80`.
    #[serde(default = "AutoGrow::at")]
    #[schemars(range(min = 20, max = 90))]
    pub at: i32,

    /// Size of each expansion: a percentage of the current size, or a quantity such as `100Gi`. Default:
    /// `25%`.
    #[serde(default = "AutoGrow::by")]
    #[schemars(
        regex(pattern = r"^([1-9][0-9]{0,2}%|[0-9]+(\.[0-9]+)?([kMGTPE]|[KMGTPE]i)?)$"),
        length(max = 32)
    )]
    pub by: String,

    /// Maximum size, such as `1Ti`. Must be at least `size`.
    #[schemars(regex(pattern = r"^[0-9]+(\.[0-9]+)?([kMGTPE]|[KMGTPE]i)?$"), length(max = 32))]
    pub max: String,
}

impl AutoGrow {
    fn at() -> i32 {
        80
    }

    fn by() -> String {
        "25%".to_owned()
    }
}
