//! `KafkaConnector`: one connector on the workers of a `KafkaConnect`.

use crate::{ConfigMapping, user::AclRule};
use k8s_openapi::apimachinery::pkg::apis::meta::v1::{Condition, Time};
use kube::{CustomResource, KubeSchema, ResourceExt};
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// Desired state of the connector. If a connector with its name already exists, the operator adopts it.
#[derive(CustomResource, KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[kube(
    group = "ottla.dev",
    version = "v1alpha1",
    kind = "KafkaConnector",
    namespaced,
    category = "ottla",
    status = "KafkaConnectorStatus",
    derive = "PartialEq",
    doc = "A connector on the workers of a KafkaConnect.",
    selectable = ".spec.connect",
    printcolumn(name = "Connect", type_ = "string", json_path = ".spec.connect"),
    printcolumn(name = "State", type_ = "string", json_path = ".status.state"),
    printcolumn(name = "Tasks", type_ = "string", json_path = ".status.runningTasks"),
    printcolumn(name = "Lag", type_ = "integer", json_path = ".status.lag"),
    printcolumn(name = "Restarts", type_ = "integer", json_path = ".status.restarts.count"),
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
    printcolumn(name = "Class", type_ = "string", json_path = ".spec.class", priority = 1),
    printcolumn(name = "Age", type_ = "date", json_path = ".metadata.creationTimestamp")
)]
#[x_kube(
    validation = Rule::new("has(self.connectorName) == has(oldSelf.connectorName) && (!has(self.connectorName) || self.connectorName == oldSelf.connectorName)")
        .message("spec.connectorName cannot be changed, because the connector's offsets are stored under its name"),
)]
#[serde(rename_all = "camelCase")]
pub struct KafkaConnectorSpec {
    /// Name of the KafkaConnect in the same namespace. Cannot be changed.
    #[schemars(regex(pattern = r"^[a-z]([-a-z0-9]*[a-z0-9])?$"), length(max = 44))]
    #[x_kube(validation = Rule::new("self == oldSelf").message("spec.connect cannot be changed"))]
    pub connect: String,

    /// Java class of the connector. The KafkaConnect lists the available ones in `status.connectorClasses`.
    #[schemars(length(min = 1, max = 255))]
    pub class: String,

    /// Connector name in Kafka Connect, under which its offsets are stored. Cannot be changed. Default:
    /// `metadata.name`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-zA-Z0-9][a-zA-Z0-9._>:@+=-]*$"), length(max = 253))]
    pub connector_name: Option<String>,

    /// Maximum number of tasks. Default: `tasks.max` of `spec.config`, or else `1`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 1000))]
    pub tasks_max: Option<i32>,

    /// The state to keep the connector in: `running`, `paused` to suspend the tasks, or `stopped` to remove
    /// them and release their resources. All states keep the offsets. Default: `running`.
    #[serde(default)]
    pub state: TargetState,

    /// Connector properties, such as `topics`. Values are strings, numbers or booleans. Refer to a password
    /// as `${dir:/mnt/secrets/NAME:KEY}`. A change restarts the connector and its tasks.
    #[serde(default, skip_serializing_if = "ConfigMapping::is_empty")]
    #[schemars(schema_with = "crate::config_schema")]
    pub config: ConfigMapping,

    /// Topics that the connector may write: names, or prefixes that end with `*`. With a `topic.creation.*`
    /// property, it may also create them. A sink's ACLs follow from its `topics`, and need no entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(regex(pattern = r"^([a-zA-Z0-9._-]+\*?|\*)$"), length(max = 249)))]
    pub writes: Vec<String>,

    /// Further `allow` rules, as in a KafkaUser, for example for `topics.regex` or a plugin's own topics. All
    /// connectors of a KafkaConnect share one user, and therefore these ACLs.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100))]
    pub acls: Vec<AclRule>,

    /// Property prefixes of the plugin's own Kafka clients, such as `confluent.topic.`. Under each, the
    /// operator adds the workers' address and security settings. Debezium and Iceberg need no entry.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16), inner(regex(pattern = r"^[a-zA-Z0-9._-]+\.$"), length(max = 128)))]
    pub client_prefixes: Vec<String>,
}

/// The state to keep a connector in.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum TargetState {
    #[default]
    Running,
    Paused,
    Stopped,
}

/// State as reported by Kafka Connect. It is `Unknown` while the responsible worker is not healthy.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize, JsonSchema)]
#[allow(missing_docs, reason = "the names are self-explanatory")]
pub enum RunState {
    Running,
    Paused,
    Stopped,
    Failed,
    Restarting,
    Unassigned,
    Unknown,
}

/// Observed state of the connector.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[schemars(extend("default" = crate::conditions::initial_status()))]
pub struct KafkaConnectorStatus {
    /// The `metadata.generation` that this status describes, or -1 until the operator has reported.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub observed_generation: Option<i64>,

    /// The conditions `Ready`, `Progressing` and `Degraded`. `Ready` requires that the connector and all its
    /// tasks are in `spec.state`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["type".into()]))]
    pub conditions: Vec<Condition>,

    /// State of the connector as reported by Kafka Connect. It is `Unknown` while the responsible worker is
    /// not healthy.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub state: Option<RunState>,

    /// Number of running tasks and of all tasks, such as `2/3`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub running_tasks: Option<String>,

    /// State of each task, up to 100. Tasks that do not run take precedence.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub tasks: Vec<TaskStatus>,

    /// Automatic restarts after failures. Unset if there were none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub restarts: Option<ConnectorRestarts>,

    /// Consumer group of a sink.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub consumer_group: Option<String>,

    /// Records that a sink has not committed yet, rounded to two significant digits and updated once a
    /// minute. Unset if it is unknown, for example because the sink commits no offsets to Kafka.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub lag: Option<i64>,

    /// ACLs that the workers' user has for this connector. They stay until the configuration that needs them
    /// is replaced.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub acls: Vec<String>,

    /// When the operator sent a configuration that Kafka Connect has not confirmed. It may still be applied,
    /// so a deletion waits for it.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub unconfirmed_since: Option<Time>,

    /// When the operator gave the connector `errors.tolerance: all`. Writes that were denied before failed
    /// its tasks, and lost no records.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub tolerant_since: Option<Time>,

    /// The last time that a source with `errors.tolerance: all` dropped records because it may not write
    /// them. Unset if it never did.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub dropped_records: Option<DroppedRecords>,
}

/// A denied write that a source has skipped.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct DroppedRecords {
    /// Topic that the source may not write.
    pub topic: String,
    /// Time of the denial.
    pub time: Time,
    /// The connector stays stopped while `metadata.generation` has this value.
    pub generation: i64,
}

/// State of a task.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub struct TaskStatus {
    /// Task ID.
    pub id: i32,
    /// State of the task as reported by Kafka Connect. It is `Unknown` while its worker is not healthy.
    pub state: RunState,
    /// Name of the pod that runs the task.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub worker: Option<String>,
}

/// Automatic restarts of a connector or its tasks.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ConnectorRestarts {
    /// Number of all restarts.
    pub count: i64,
    /// Number of restarts since the connector last ran for ten minutes or got a new configuration. Each
    /// doubles the delay of the next.
    pub consecutive: i64,
    /// Time of the last restart.
    pub last_time: Time,
    /// Cause of the failure before the last restart.
    pub last_cause: String,
}

impl KafkaConnector {
    /// The connector's name in Kafka Connect.
    pub fn connector_name(&self) -> String {
        self.spec.connector_name.clone().unwrap_or_else(|| self.name_any())
    }
}
