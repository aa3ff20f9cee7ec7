//! `KafkaCluster`: the top level of the spec. Node pools, listeners and the status have their own files.

mod adoption;
mod authentication;
mod backup;
mod gateway;
mod listener;
mod pool;
mod rack;
mod security;
mod status;
mod tiered_storage;

pub use adoption::{AdoptedNode, AdoptedNodeState, AdoptedVolume, Adoption, AdoptionPhase};
pub use authentication::{Authentication, AuthenticationType, OAuth, SaslMechanism};
pub use backup::{
    BackupSpec, ClusterBackupStatus, DrillSpec, RestoreSpec, RestoreStatus, RetentionHoldStatus,
};
pub use gateway::{ListenerHosts, ParentRef};
pub use listener::{
    AddressType, Advertised, ExternalTrafficPolicy, IpFamily, IpFamilyPolicy, Listener, ListenerExposure,
    ListenerType, Protocol, state_listener_security,
};
pub use pool::{AutoGrow, NodePool, Role, Storage, StorageType, Volume};
pub use rack::{ClientRacksSpec, Rack, TopologyKey};
pub use security::{
    Authorization, AuthorizationType, CaSpec, CaStatus, EnforcementMode, ProposedAcl, ProposedResource,
    Security, SecurityStatus, Target,
};
pub use status::{
    KafkaClusterStatus, ListenerStatus, LiveStatus, NodeStatus, OldListenerStatus, ReplicationDefaults,
};
pub use tiered_storage::{StoreUsage, TieredStorage, TieredStorageStatus};

use super::{
    ConfigMapping,
    conditions::{self, ConditionType},
    network::NetworkPolicies,
    pods::{PodSettings, Resources},
    reassignment::Reassignment,
    rollout::Rollout,
    topic::TopicDeletion,
};
use crate::reasons::cluster::{PAUSED, PAUSING};
use kube::{CustomResource, KubeSchema};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};
use std::collections::BTreeMap;

/// Desired state of the Kafka cluster.
#[derive(CustomResource, KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaCluster",
    namespaced,
    shortname = "kc",
    category = "ottla",
    status = "KafkaClusterStatus",
    derive = "PartialEq",
    doc = "A Kafka cluster of Ottla brokers.",
    printcolumn(name = "Ready", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].status"),
    printcolumn(name = "Reason", type_ = "string", json_path = ".status.conditions[?(@.type==\"Ready\")].reason"),
    printcolumn(name = "Bootstrap", type_ = "string", json_path = ".status.listeners[0].bootstrapServers"),
    printcolumn(name = "Cluster-Id", type_ = "string", json_path = ".status.clusterId", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp"),
    // Scripts count columns, so new ones come last.
    printcolumn(name = "Nodes", type_ = "string", json_path = ".status.readyNodes"),
    printcolumn(name = "Security", type_ = "string", json_path = ".status.securityState"),
    validation = Rule::new("self.metadata.name.matches('^[a-z]([-a-z0-9]{0,26}[a-z0-9])?$')")
        .message("metadata.name must have at most 28 lowercase letters, digits and '-', start with a letter and not end with '-', because Services and PVCs are named after it"),
    validation = Rule::new("self.spec.nodePools.all(p, size(self.metadata.name) + size(p.name) <= 49)")
        .message("spec.nodePools[].name and metadata.name can have at most 49 characters together, because StatefulSets are named CLUSTER-POOL-ID; shorten one of them"),
)]
#[x_kube(
    validation = Rule::new("self.nodePools.exists(p, 'controller' in p.roles && p.replicas > 0)")
        .message("spec.nodePools: at least one pool with the controller role must have replicas > 0"),
    validation = Rule::new("self.nodePools.exists(p, 'broker' in p.roles && p.replicas > 0)")
        .message("spec.nodePools: at least one pool with the broker role must have replicas > 0"),
    validation = Rule::new("oldSelf.nodePools.all(o, o.replicas == 0 || self.nodePools.exists(p, p.name == o.name))")
        .message("spec.nodePools[].name: a pool cannot be renamed or removed while it has nodes; set its replicas to 0 first"),
    validation = Rule::new("self.listeners.all(l, self.listeners.exists_one(o, o.port == l.port))")
        .message("spec.listeners[].port: two listeners have the same port"),
    validation = Rule::new("!has(self.version) || !has(self.image)")
        .message("spec.version and spec.image are mutually exclusive; set only one of them"),
    validation = Rule::new("has(self.adoption) == has(oldSelf.adoption)")
        .message("spec.adoption cannot be added or removed; keep it in your manifest as kubectl ottla adopt wrote it"),
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaClusterSpec {
    /// `running`, or `hibernated` to stop all nodes while keeping their volumes, IDs and addresses. `paused`
    /// is an older alias of `hibernated`. To pause reconciliation, use the annotation
    /// `ottla.dev/pause-reconciliation` instead. Default: `running`.
    #[serde(default)]
    #[schemars(schema_with = "mode_schema")]
    pub mode: Mode,

    /// Groups of Kafka nodes with the same roles, storage and pod settings. The cluster needs at least one
    /// broker and one controller, which can be the same node.
    #[schemars(length(min = 1, max = 16))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub node_pools: Vec<NodePool>,

    /// Listeners for client connections. The operator adds its own listeners for replication and controllers.
    #[schemars(length(min = 1, max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub listeners: Vec<Listener>,

    /// Enables ACL authorization. If unset, every client that can connect has full access.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub authorization: Option<Authorization>,

    /// Controls how TLS, authentication and ACLs are enabled on a running cluster, and configures the
    /// certificate authorities (CAs). Changes need no restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<Security>,

    /// Broker properties for all nodes, under their Kafka names. Values are strings, numbers or booleans.
    /// Dynamic properties apply without a restart. Static properties cause a rolling restart.
    #[serde(default, skip_serializing_if = "ConfigMapping::is_empty")]
    #[schemars(schema_with = "crate::cluster_config_schema")]
    pub config: ConfigMapping,

    /// Broker properties for individual nodes. They override `spec.config` and the pool's `config`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["node".into()]))]
    pub node_config: Vec<NodeConfig>,

    /// Log levels by logger name: `root`, or a module such as `ottla_broker.net`. Changes need no restart.
    /// Default: `INFO` for all loggers.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(extend("maxProperties" = 64))]
    pub loggers: BTreeMap<String, LogLevel>,

    /// Enables rack awareness: sets each broker's `broker.rack` to its zone or region, so that replicas are
    /// spread across racks. If unset, brokers have no rack.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<Rack>,

    /// Version of Ottla, not of Kafka, used as the tag of the broker image. Cannot be combined with `image`.
    /// Default: the operator's version. After an operator upgrade, brokers move to the new default when the
    /// spec next changes or `status.plan` is approved.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[A-Za-z0-9_][A-Za-z0-9_.-]*$"), length(max = 128))]
    pub version: Option<String>,

    /// Full name of a custom broker image. Cannot be combined with `version`. Default: the broker image that
    /// the operator was installed with.
    #[serde(skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 512))]
    pub image: Option<String>,

    /// `Enabled` creates NetworkPolicies that apply each listener's `allowFrom` and restrict the internal
    /// ports to the cluster and the operator. `Disabled` deletes them. Default: `Enabled`.
    #[serde(default)]
    pub network_policies: NetworkPolicies,

    /// CPU and memory for pools without their own `resources`. Changes cause a rolling restart. Default for a
    /// resource with neither a request nor a limit: a request of `100m` CPU or `128Mi` memory.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub resources: Option<Resources>,

    /// Pod settings for all pools. A pool's `pods` extends or overrides them. Changes cause a rolling
    /// restart.
    #[serde(default, skip_serializing_if = "PodSettings::is_empty")]
    pub pods: PodSettings,

    /// Controls partition reassignment when brokers are added or removed, and balancing by load. Changes need
    /// no restart.
    #[serde(default, skip_serializing_if = "Reassignment::is_default")]
    pub reassignment: Reassignment,

    /// Controls rolling restarts: pausing, approval, maintenance windows and concurrency.
    #[serde(default, skip_serializing_if = "Rollout::is_default")]
    pub rollout: Rollout,

    /// Enables tiered storage for topics with `remote.storage.enable: true`. Changes cause a rolling restart.
    /// While a topic is tiered, the operator refuses to remove the store or to change its location.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiered_storage: Option<TieredStorage>,

    /// Backs up all topics, consumer offsets, users, ACLs, quotas and configs to an object store. Changes
    /// cause a rolling restart. Neither removing this field nor deleting the cluster deletes the backup.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<BackupSpec>,

    /// Starts a new cluster from a backup. It is refused for a cluster that already has data, and ignored
    /// once the cluster is restored.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreSpec>,

    /// Safeguard against deleting many topics by accident.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub topic_deletion: Option<TopicDeletion>,

    /// Written by `kubectl ottla adopt`: the PVCs and names that the cluster has inherited. Keep it in your
    /// manifest, and do not edit it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub adoption: Option<Adoption>,
}

/// Whether a cluster's annotations pause its reconciliation. An unexpected value pauses too, because the user
/// relies on the operator to change nothing.
pub fn pauses_reconciliation(annotations: &BTreeMap<String, String>) -> bool {
    let value = annotations.get(crate::names::PAUSE_RECONCILIATION);
    value.is_some_and(|value| !value.is_empty() && !value.eq_ignore_ascii_case("false"))
}

impl KafkaCluster {
    /// Whether the user has paused reconciliation.
    pub fn is_reconciliation_paused(&self) -> bool {
        self.metadata.annotations.as_ref().is_some_and(pauses_reconciliation)
    }

    /// Whether the nodes are stopped, or stopping. The mode of a rejected spec is not in effect.
    pub fn is_hibernated(&self) -> bool {
        if self.spec.mode != Mode::Hibernated {
            return false;
        }

        let all = self.status.as_ref().map(|status| status.conditions.as_slice()).unwrap_or_default();
        let degraded = conditions::find(ConditionType::Degraded, all).filter(|found| found.status == "True");
        // A refused object sets `Degraded` too, but the nodes stop, and the condition says so.
        degraded.is_none_or(|degraded| {
            conditions::problems(degraded).iter().any(|(reason, _)| *reason == PAUSING || *reason == PAUSED)
        })
    }
}

/// Whether the cluster is running or hibernated.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
pub enum Mode {
    /// All nodes run.
    #[default]
    Running,
    /// All nodes are stopped. Volumes, IDs and addresses are kept.
    // Stored specs and their digests have the name `paused`.
    #[serde(rename = "paused", alias = "hibernated")]
    Hibernated,
}

/// A derived schema would lack the alias.
fn mode_schema(_: &mut schemars::SchemaGenerator) -> schemars::Schema {
    schemars::json_schema!({"type": "string", "enum": ["running", "hibernated", "paused"]})
}

/// Broker properties for one node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeConfig {
    /// Node ID, as listed in `status.nodeIds`.
    #[schemars(range(min = 0, max = 99999))]
    pub node: i32,

    /// Broker properties, in the same format as `spec.config`.
    #[schemars(schema_with = "crate::config_schema")]
    pub config: ConfigMapping,
}

/// Log level. `FATAL` turns the logger off.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "UPPERCASE")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum LogLevel {
    Trace,
    Debug,
    Info,
    Warn,
    Error,
    /// Turns the logger off, because nothing is logged above `ERROR`.
    Fatal,
}

impl LogLevel {
    /// Kafka's name.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Trace => "TRACE",
            Self::Debug => "DEBUG",
            Self::Info => "INFO",
            Self::Warn => "WARN",
            Self::Error => "ERROR",
            Self::Fatal => "FATAL",
        }
    }
}
