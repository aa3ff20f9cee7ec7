//! `status`: the observed state of a cluster.

use super::{
    AuthenticationType, ClusterBackupStatus, ListenerType, RestoreStatus, SaslMechanism, SecurityStatus,
    TieredStorageStatus,
};
use crate::{
    balance::BalanceStatus,
    reassignment::ReassignmentStatus,
    rollout::{FinalizationStatus, PlanStatus, RolloutStatus},
};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Observed state of the Kafka cluster.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("default" = crate::conditions::initial_status()))]
pub struct KafkaClusterStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// `Ready`, `Progressing`, `Degraded`, `ListenersReady`, `ConfigurationApplied` and `VolumesReady`.
    /// `TransactionsEnding` (no hanging transactions) and `TopicsReplicated` (no single-replica topics in a
    /// multi-broker cluster) appear after they first become false. Tiered storage adds `StoreReachable` and
    /// `StoreFenced`. Backups add `BackupCurrent`, `BackupHealthy`, `DrillSucceeded` and `Restored`.
    /// `ReconciliationPaused` exists while reconciliation is paused.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// Namespace and name of the Lease of the operator that manages this cluster. Unset if it is unmanaged.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<String>,

    /// Kafka cluster ID.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub cluster_id: Option<String>,

    /// IDs of the Kafka nodes.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub node_ids: Vec<i32>,

    /// State of each Kafka node, including nodes that are being removed.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["id".into()]))]
    pub nodes: Vec<NodeStatus>,

    /// Number of ready nodes and of all nodes, such as `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub ready_nodes: Option<String>,

    /// IDs of the voters in the KRaft quorum, as last reported by the active controller.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub voters: Vec<i32>,

    /// Partition reassignments started by the operator. Unset if none are pending.
    #[serde(default, skip_serializing_if = "ReassignmentStatus::is_empty")]
    pub reassignment: ReassignmentStatus,

    /// The measured load and the balancing proposal. Unset without `spec.reassignment.balance`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub balance: Option<BalanceStatus>,

    /// Pending restarts and their causes. Unset if no node needs a restart.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub plan: Option<PlanStatus>,

    /// Progress of the rolling restart. Unset once the last node is ready again.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rollout: Option<RolloutStatus>,

    /// Value of the `ottla.dev/restart` annotation of the last manual restart that all nodes have completed.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub completed_restart: Option<String>,

    /// Pending upgrade of feature levels such as `metadata.version`, which prevents a rollback to releases
    /// without those levels. Unset if none is pending.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub finalization: Option<FinalizationStatus>,

    /// Dynamic properties and log levels that the operator has applied. It resets them when they are removed
    /// from the spec.
    #[serde(default, skip_serializing_if = "LiveStatus::is_empty")]
    pub live: LiveStatus,

    /// Cluster size from which the default replication factors and `min.insync.replicas` are derived.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub replication_defaults: Option<ReplicationDefaults>,

    /// State of TLS, authentication, authorization and the CAs.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security: Option<SecurityStatus>,

    /// Summary of `status.security`. `Enforced`: all listeners require TLS and authentication, and ACLs
    /// apply. `Pending`: a node has not loaded these settings yet, or still has an old listener without
    /// them. `Permissive`: a setting is in permissive mode. `Partial`: a setting is absent or overridden.
    /// `None`: all are absent.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_state: Option<String>,

    /// SHA-256 digests of the last valid spec, two while it is being replaced. The operator ignores a record
    /// in the ConfigMap `CLUSTER.last-valid-spec` that matches none of them.
    #[serde(default, skip_serializing_if = "is_patched_separately")]
    pub last_valid_spec_digests: Vec<String>,

    /// State of tiered storage. Unset if the cluster has no object store.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tiered_storage: Option<TieredStorageStatus>,

    /// The operator's record of the last accepted `KafkaObjectStore`, without credentials. It stays in effect
    /// while the store is missing or a change is refused. Its format is internal.
    #[serde(default, skip_serializing_if = "is_patched_separately")]
    pub applied_store: Option<String>,

    /// State of the backup. Unset without `spec.backup`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub backup: Option<ClusterBackupStatus>,

    /// State of the restore. Set with `spec.restore`, and while a restored topic is downloaded, has a
    /// retention hold or lacks records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restore: Option<RestoreStatus>,

    /// The operator's record of the last accepted backup and restore settings. Its format is internal.
    #[serde(default, skip_serializing_if = "is_patched_separately")]
    pub applied_backup: Option<String>,

    /// Warnings about settings that work but are not recommended.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub warnings: Vec<String>,

    /// Connection details for each listener.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub listeners: Vec<ListenerStatus>,

    /// Listeners that were removed from the spec or got another port, and that brokers serve until they
    /// restart.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub old_listeners: Vec<OldListenerStatus>,
}

/// The rest of the status is applied from a copy that may be stale, which must not revert this field.
fn is_patched_separately<T>(_: &T) -> bool {
    true
}

/// Cluster size from which the replication defaults are derived.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct ReplicationDefaults {
    /// Number of brokers, capped at 3.
    pub brokers: i32,
    /// Whether some nodes still use the defaults for the previous size.
    pub pending: bool,
}

/// Names of the dynamic settings that the operator has applied.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct LiveStatus {
    /// Names of the dynamic broker properties.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub config: Vec<String>,

    /// Names of the loggers.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Set)]
    pub loggers: Vec<String>,
}

impl LiveStatus {
    /// Nothing is set.
    pub fn is_empty(&self) -> bool {
        self.config.is_empty() && self.loggers.is_empty()
    }
}

/// State of a Kafka node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct NodeStatus {
    /// Kafka's `node.id`.
    pub id: i32,
    /// Name of the node's StatefulSet and Service.
    pub name: String,
    /// Name of the node pool.
    pub pool: String,
    /// Whether the node's pod is ready.
    pub ready: bool,
    /// The `broker.rack` that the pod started with.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub rack: Option<String>,
    /// Pending operation on this node, and what blocks it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub pending: Option<String>,
}

/// Connection details for a listener.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ListenerStatus {
    /// Listener name.
    pub name: String,
    /// Listener type.
    #[serde(rename = "type")]
    pub type_: ListenerType,
    /// Value for the client property `bootstrap.servers`. Unset until the address is known and a broker has
    /// the listener.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_servers: Option<String>,
    /// Value for the client property `security.protocol`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub security_protocol: Option<String>,
    /// Value for the client property `sasl.mechanism`. If the listener has several, this is the strongest.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub sasl_mechanism: Option<String>,
    /// Name of the Secret with the CA certificates for clients: `ca.crt` (PEM), or the truststore `ca.p12`
    /// with `ca.password`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub trust_secret: Option<String>,
    /// Reasons why clients cannot reach every broker yet, such as a load balancer without an address.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub pending: Vec<String>,
}

/// A listener as brokers serve it until they restart.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct OldListenerStatus {
    /// Listener name.
    pub name: String,
    /// The port that these brokers bind.
    pub port: i32,
    /// Listener type.
    #[serde(rename = "type")]
    pub type_: ListenerType,
    /// IDs of the brokers that still have it.
    pub brokers: Vec<i32>,
    /// Value for the client property `bootstrap.servers`. Unset if its Services are deleted.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub bootstrap_servers: Option<String>,
    /// Whether it uses TLS.
    pub tls: bool,
    /// Its `authentication.type`. Unset if it has no authentication.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(with = "Option<String>")]
    pub authentication: Option<AuthenticationType>,
    /// Its `authentication.mechanisms`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub mechanisms: Vec<SaslMechanism>,
}

impl NodeStatus {
    /// The name of the node's pod.
    pub fn pod(&self) -> String {
        crate::names::pod(&self.name)
    }
}
