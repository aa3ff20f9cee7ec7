//! `KafkaTopic`: the desired and observed state of a topic.

use super::{ConfigMapping, DeletionPolicy, ids::CLUSTER_ID, tenant::NAMESPACE};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema, ResourceExt};
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// The topics that Kafka or Ottla create for themselves. No `KafkaTopic` can manage them.
pub const INTERNAL_TOPICS: [&str; 6] = [
    "__cluster_metadata",
    "__consumer_offsets",
    "__ottla_store_claims",
    "__remote_log_metadata",
    "__share_group_state",
    "__transaction_state",
];

/// The default of `spec.topicDeletion.maxUnconfirmed`.
pub const DEFAULT_MAX_UNCONFIRMED: usize = 10;

/// Desired state of the topic. If the topic already exists, the operator adopts it.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaTopic",
    namespaced,
    shortname = "kt",
    category = "ottla",
    status = "KafkaTopicStatus",
    derive = "PartialEq",
    doc = "A topic of a KafkaCluster.",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Topic", type_ = "string", json_path = ".status.topicName"),
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".status.partitions"),
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Topic-Id", type_ = "string", json_path = ".status.topicId", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    validation = Rule::new("has(self.spec.topicName) || self.metadata.name.size() <= 249")
        .message("metadata.name: a topic name can have at most 249 characters; set spec.topicName"),
    validation = Rule::new("!has(self.spec.restore) || !has(oldSelf.status) || (!has(oldSelf.status.topicId) && !(has(oldSelf.status.conditions) && oldSelf.status.conditions.exists(c, c.reason == 'Restoring'))) || (has(oldSelf.spec.restore) && self.spec.restore == oldSelf.spec.restore)")
        .message("spec.restore cannot be added or changed once the topic exists or is being restored; create another KafkaTopic with spec.restore.topic"),
)]
#[x_kube(
    validation = Rule::new("has(self.topicName) == has(oldSelf.topicName) && (!has(self.topicName) || self.topicName == oldSelf.topicName)")
        .message("spec.topicName cannot be changed, because Kafka cannot rename topics"),
    validation = Rule::new("has(self.clusterNamespace) == has(oldSelf.clusterNamespace) && (!has(self.clusterNamespace) || self.clusterNamespace == oldSelf.clusterNamespace)")
        .message("spec.clusterNamespace cannot be changed"),
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTopicSpec {
    /// Name of the KafkaCluster. Cannot be changed.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.cluster cannot be changed"))]
    pub cluster: String,

    /// Namespace of the KafkaCluster. Another namespace must grant access with a KafkaTenant. Cannot be
    /// changed. Default: this resource's namespace.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = NAMESPACE), length(max = 63))]
    pub cluster_namespace: Option<String>,

    /// Topic name in Kafka. Cannot be changed. Default: `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-zA-Z0-9._-]+$"), length(min = 1, max = 249))]
    #[x_kube(validation = Rule::new("self != '.' && self != '..' && !self.matches('^__(cluster[._]metadata|consumer[._]offsets|ottla[._]store[._]claims|remote[._]log[._]metadata|share[._]group[._]state|transaction[._]state)$')")
        .message("spec.topicName must not be '.' or '..', or a name such as __consumer_offsets, which is reserved for internal topics"))]
    pub topic_name: Option<String>,

    /// Number of partitions. Kafka cannot remove partitions, so the operator rejects a number below the
    /// topic's current one. Default: the broker's `num.partitions`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100_000))]
    pub partitions: Option<i32>,

    /// Replication factor. Changing it adds or removes replicas while the topic stays online. Default: the
    /// broker's `default.replication.factor`. If a scale-up raises that default, a topic that this resource
    /// created without this field gets more replicas.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 32767))]
    pub replicas: Option<i16>,

    /// Topic properties under their Kafka names, such as `retention.ms`. The operator reverts manual changes.
    /// A property that is neither here nor in `status.adoptedConfig` has the cluster's default.
    #[serde(default, skip_serializing_if = "is_empty")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub config: ConfigMapping,

    /// `Delete` deletes the topic and its records when this resource is deleted. `Retain` keeps the topic.
    /// Default: the topic is deleted only if this resource created it (`status.created`).
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub deletion_policy: Option<DeletionPolicy>,

    /// Restores the topic from the cluster's backup whenever it is missing, instead of creating it empty. An
    /// existing topic is neither overwritten nor adopted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<TopicRestoreSpec>,

    /// Names of the KafkaTenants whose users may have the ACLs `Read` and `Describe` on this topic. Removing
    /// a name removes these ACLs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 256), inner(length(min = 1, max = 253)))]
    pub readers: Vec<String>,
}

/// The backup that a topic starts from.
#[derive(KubeSchema, Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicRestoreSpec {
    /// The topic's name in the backup. It may have been deleted. Default: this topic's name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-zA-Z0-9._-]+$"), length(max = 249))]
    pub topic: Option<String>,

    /// Restores the last point up to this time, such as `2026-12-01T09:30:00Z`. Default: the last point that
    /// has the topic.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 64))]
    pub time: Option<String>,

    /// Uses the backup of another cluster, such as the one that this cluster was restored from.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = CLUSTER_ID), length(max = 64))]
    pub cluster_id: Option<String>,

    /// Whether to restore the committed offsets of the topic's groups. Default: only under the topic's own
    /// name.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub group_offsets: Option<bool>,

    /// With `false`, new records follow the restored ones directly, even if they reuse the offsets of lost
    /// records. Default: `true`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub offset_gap: Option<bool>,

    /// Also accepts a point in which partitions are behind. Its transactions can be incomplete.
    #[serde(default)]
    pub allow_partial: bool,

    /// Leaves out the records of missing or corrupt objects. The cluster's `status.restore.lost` lists them.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub allow_damaged: bool,
}

fn is_empty(config: &ConfigMapping) -> bool {
    config.0.is_empty()
}

/// Whether this is the name of an internal topic, or would prevent its creation. Kafka allows only one of two
/// names that differ only in `.` and `_`.
pub fn is_reserved_name(name: &str) -> bool {
    name.starts_with("__") && INTERNAL_TOPICS.contains(&name.replace('.', "_").as_str())
}

impl KafkaTopic {
    /// The topic's name in Kafka.
    pub fn topic_name(&self) -> String {
        self.spec.topic_name.clone().unwrap_or_else(|| self.name_any())
    }
}

/// Observed state of the topic.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("default" = crate::conditions::initial_status()))]
pub struct KafkaTopicStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The conditions `Ready`, `Progressing` and `Degraded`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Topic name in Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_name: Option<String>,

    /// Topic ID in Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_id: Option<String>,

    /// Current number of partitions.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub partitions: Option<i32>,

    /// True if this resource created or restored the topic. Absent if it adopted the topic, or if the
    /// operator cannot tell.
    #[serde(default, skip_serializing_if = "std::ops::Not::not")]
    pub created: bool,

    /// The default replication factor with which this resource created the topic. While this is present, the
    /// topic's replication factor follows the number of brokers. Setting `spec.replicas` removes it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub initial_replicas: Option<i16>,

    /// Config overrides that the topic had when this resource adopted it. The operator maintains each one
    /// until `spec.config` sets the same property.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub adopted_config: BTreeMap<String, String>,

    /// UID of the resource that this status was written for. The operator ignores the status of another UID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resource_uid: Option<String>,
}

/// Safeguard against deleting many topics by accident.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct TopicDeletion {
    /// Maximum number of KafkaTopics that can be deleted within a minute without confirmation. Above it, the
    /// topics that are not deleted yet are kept, and the event `TopicDeletionHeld` gives the command to
    /// confirm. `0` requires confirmation for every deletion. Deleting all of a cluster's KafkaTopics at once
    /// always needs confirmation if there are several. Default: 10.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000))]
    pub max_unconfirmed: Option<i32>,
}
