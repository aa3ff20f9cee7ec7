//! `KafkaTenant`: lets other namespaces manage topics and users of a cluster, under a prefix.

#![expect(clippy::duplicated_attributes, reason = "printer columns repeat their type")]

use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Annotation of an exported `KafkaTenant`: its `status.grantedAt`, as JSON.
pub const GRANTED_AT: &str = "ottla.dev/granted-at";

/// The name of a namespace.
pub(super) const NAMESPACE: &str = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$";

/// The namespaces of a team, and what they may use.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaTenant",
    namespaced,
    category = "ottla",
    status = "KafkaTenantStatus",
    derive = "PartialEq",
    doc = "Lets other namespaces create KafkaTopics and KafkaUsers for a KafkaCluster in this namespace.",
    selectable = ".spec.cluster",
    printcolumn(name = "Cluster", type_ = "string", json_path = ".spec.cluster"),
    printcolumn(name = "Prefix", type_ = "string", json_path = ".spec.prefix"),
    printcolumn(name = "Topics", type_ = "integer", json_path = ".status.usage.topics"),
    printcolumn(name = "Partitions", type_ = "integer", json_path = ".status.usage.partitions"),
    printcolumn(name = "Users", type_ = "integer", json_path = ".status.usage.users"),
    printcolumn(
        name = "Ready",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].status"
    ),
    printcolumn(
        name = "Reason",
        type_ = "string",
        json_path = ".status.conditions[?(@.type==\"Ready\")].reason"
    ),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaTenantSpec {
    /// Name of the KafkaCluster in the same namespace. Cannot be changed.
    #[schemars(length(min = 1, max = 63))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.cluster cannot be changed"))]
    pub cluster: String,

    /// Namespaces whose KafkaTopics and KafkaUsers belong to this tenant. Removing a namespace revokes the
    /// access of its users and keeps its topics.
    #[schemars(length(max = 100), inner(regex(pattern = NAMESPACE), length(max = 63)))]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub namespaces: Vec<String>,

    /// Start of the names of the tenant's topics, groups, transactional IDs and users, such as `shop.`. The
    /// tenant controls everything with this prefix, including what exists already. Cannot be changed.
    #[schemars(length(max = 64))]
    #[x_kube(
        validation = Rule::new("self.matches('^[a-zA-Z0-9][a-zA-Z0-9._-]*[._-]$')")
            .message("spec.prefix must start with a letter or digit, end with '.', '-' or '_', and contain only these characters"),
        validation = Rule::new("self == oldSelf").message("spec.prefix cannot be changed; create another KafkaTenant"),
    )]
    pub prefix: String,

    /// Upper limits. Lowering one deletes nothing.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub limits: Option<TenantLimits>,

    /// Restricts `spec.config` of the tenant's KafkaTopics.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_config: Option<TopicConfigPolicy>,

    /// Limits on the sum of the quotas of the tenant's users. Each user must set every quota that is set
    /// here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub quotas: Option<TenantQuotas>,
}

/// Upper limits of a tenant.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantLimits {
    /// Number of topics with the prefix above which no KafkaTopic creates another. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub topics: Option<i64>,
    /// Number of partitions of all topics with the prefix. It also applies to Kafka clients. Default: no
    /// limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub partitions: Option<i64>,
    /// Number of KafkaUsers. Default: no limit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 1_000_000_000))]
    pub users: Option<i64>,
}

/// The topic properties that a tenant may set.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TopicConfigPolicy {
    /// Properties that may be set, in addition to those in `max`. Default: all except `preallocate` and
    /// `internal.*`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 100), inner(length(min = 1, max = 255)))]
    pub allowed: Option<Vec<String>>,
    /// Highest values of numeric properties, such as `retention.ms`. A negative value, which means unlimited,
    /// is above every maximum.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub max: BTreeMap<String, i64>,
}

/// Sums of the client quotas of a tenant's users.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct TenantQuotas {
    /// Sum of `quotas.producerByteRate`, in bytes per second per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub producer_byte_rate: Option<i64>,
    /// Sum of `quotas.consumerByteRate`, in bytes per second per broker.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1))]
    pub consumer_byte_rate: Option<i64>,
}

/// Observed state of the tenant.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("default" = crate::conditions::initial_status()))]
pub struct KafkaTenantStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The conditions `Ready`, `Progressing` and `Degraded`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Current usage, to compare with `spec.limits`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub usage: Option<TenantUsage>,

    /// When each namespace got the prefix. Its KafkaTopics cannot restore a backup from before that time.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub granted_at: Option<BTreeMap<String, String>>,

    /// Users with the prefix that have access but no KafkaUser, up to 100. They are revoked when the tenant
    /// is deleted.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub unmanaged_users: Vec<String>,

    /// Number of such users, including those that are not listed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unmanaged_user_count: Option<i64>,
}

/// What a tenant uses.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TenantUsage {
    /// Topics with the prefix, including those without a KafkaTopic.
    pub topics: i64,
    /// Partitions of these topics.
    pub partitions: i64,
    /// KafkaUsers that have access.
    pub users: i64,
}

impl KafkaTenant {
    /// `spec.limits`, with no limit for what is unset.
    pub fn limits(&self) -> TenantLimits {
        self.spec.limits.unwrap_or_default()
    }

    /// Whether it grants this namespace access.
    pub fn includes(&self, namespace: &str) -> bool {
        self.metadata.deletion_timestamp.is_none()
            && self.spec.namespaces.iter().any(|granted| granted == namespace)
    }
}
