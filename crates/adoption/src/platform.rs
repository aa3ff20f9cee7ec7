//! The I/O of an adoption: one Kubernetes namespace, the Kafka nodes in it, time and progress messages.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};
use serde_json::Value;

use crate::error::Result;

/// Kafka properties by name.
pub type KafkaProperties = BTreeMap<String, String>;

/// Access to Kubernetes and Kafka. `kind` is one of [`crate::kinds`]. A kind that is not installed reads as
/// empty.
pub trait Platform {
    /// Reads an object.
    fn get(&self, kind: &str, name: &str) -> Result<Option<Value>>;
    /// Lists the objects that match a label selector, which may be empty.
    fn list(&self, kind: &str, selector: &str) -> Result<Vec<Value>>;
    /// Like `list`, across all namespaces.
    fn list_all_namespaces(&self, kind: &str, selector: &str) -> Result<Vec<Value>>;
    /// Creates an object, and fails if it exists.
    fn create(&self, kind: &str, object: &Value) -> Result<()>;
    /// Sends an object, or a `List` of them, through validation and admission without storing it.
    fn dry_run(&self, object: &Value) -> Result<()>;
    /// Applies a merge patch.
    fn patch(&self, kind: &str, name: &str, patch: &Value) -> Result<()>;
    /// Starts to delete an object, if it exists.
    fn delete(&self, kind: &str, name: &str, dependents: CascadePolicy) -> Result<()>;
    /// Whether the user has a permission.
    fn is_allowed(&self, verb: &str, kind: &str) -> Result<bool>;
    /// Like `is_allowed`, in another namespace.
    fn is_allowed_in(&self, namespace: &str, verb: &str, kind: &str) -> Result<bool>;
    /// Starts to delete an object in another namespace, if it exists.
    fn delete_in(&self, namespace: &str, kind: &str, name: &str) -> Result<()>;
    /// Runs a command in a pod's `kafka` container, and returns its output.
    fn exec(&self, pod: &str, command: &[&str]) -> Result<String>;

    /// The voters, and whether each has caught up. Fails unless this is the active controller.
    fn voters(&self, controller: &NodeEndpoint) -> Result<BTreeMap<i32, bool>>;
    /// The brokers and partitions that a broker knows.
    fn metadata(&self, broker: &NodeEndpoint) -> Result<ClusterMetadata>;
    /// A broker's configuration, without passwords.
    fn broker_config(&self, broker: &NodeEndpoint, id: i32) -> Result<EffectiveConfig>;
    /// Deletes a dynamic setting of one broker, if it has it.
    fn delete_broker_config(&self, broker: &NodeEndpoint, id: i32, key: &str) -> Result<()>;
    /// The configuration of topics.
    fn topic_configs(
        &self,
        broker: &NodeEndpoint,
        topics: &[String],
    ) -> Result<BTreeMap<String, EffectiveConfig>>;
    /// The user and the mechanism of each SCRAM credential.
    fn scram_credentials(&self, broker: &NodeEndpoint) -> Result<Vec<(String, String)>>;
    /// Deletes a user's SCRAM-SHA-512 credential, if it has one.
    fn delete_scram_sha_512(&self, broker: &NodeEndpoint, user: &str) -> Result<()>;
    /// All ACLs.
    fn acls(&self, broker: &NodeEndpoint) -> Result<Vec<AclBinding>>;
    /// Deletes exactly this ACL, if it exists.
    fn delete_acl(&self, broker: &NodeEndpoint, acl: &AclBinding) -> Result<()>;
    /// Whether a new connection with these credentials is authenticated.
    fn can_authenticate(&self, broker: &NodeEndpoint) -> Result<bool>;
    /// The finalized feature levels.
    fn features(&self, node: &NodeEndpoint) -> Result<BTreeMap<String, i16>>;
    /// Whether these credentials are authorized to raise feature levels. It changes nothing.
    fn may_upgrade_features(&self, controller: &NodeEndpoint) -> Result<bool>;
    /// Raises a feature level.
    fn upgrade_feature(&self, controller: &NodeEndpoint, feature: &str, level: i16) -> Result<()>;

    /// Seconds since the Unix epoch.
    fn now(&self) -> i64;
    /// Waits.
    fn sleep(&self, seconds: u32);
    /// Reports progress.
    fn print_progress(&self, line: &str);
}

/// What happens to the objects that a deleted object owns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum CascadePolicy {
    /// They are deleted too.
    Delete,
    /// They lose their owner reference.
    Orphan,
}

/// A listener on one pod.
#[derive(Clone)]
pub struct NodeEndpoint {
    /// The pod's name.
    pub pod: String,
    /// The container port.
    pub port: u16,
    /// What the listener requires.
    pub credentials: NodeCredentials,
}

/// Credentials that both the old nodes and the adopted ones accept.
#[derive(Clone, Serialize, Deserialize)]
#[allow(missing_docs, reason = "the fields are named as in Kafka")]
pub enum NodeCredentials {
    /// `PLAINTEXT`.
    Anonymous,
    /// `SASL_PLAINTEXT`.
    Sasl { mechanism: String, username: String, password: String },
    /// `SSL`, with PEM stores.
    Tls { keystore: String, truststore: String },
}

/// An ACL, with the codes of Kafka's protocol.
#[derive(Clone, Debug, PartialEq, Eq)]
#[allow(missing_docs, reason = "the fields are named as in Kafka")]
pub struct AclBinding {
    pub principal: String,
    pub host: String,
    pub resource_type: i8,
    pub resource_name: String,
    pub pattern_type: i8,
    pub operation: i8,
    pub permission_type: i8,
}

/// A Metadata response.
#[derive(Clone, Debug, Default)]
pub struct ClusterMetadata {
    /// The brokers that are not fenced.
    pub brokers: Vec<i32>,
    /// The partitions of each topic, by index.
    pub topics: BTreeMap<String, BTreeMap<i32, PartitionReplicas>>,
}

/// The leader and replicas of a partition.
#[derive(Clone, Debug, Default)]
pub struct PartitionReplicas {
    /// Negative if the partition is offline.
    pub leader: i32,
    /// All replicas.
    pub replicas: Vec<i32>,
    /// The in-sync replicas.
    pub isr: Vec<i32>,
}

/// A DescribeConfigs result.
#[derive(Clone, Debug, Default)]
pub struct EffectiveConfig {
    /// The values in effect, defaults included.
    pub all: KafkaProperties,
    /// Explicitly set values: a broker's static and dynamic config, or a topic's overrides.
    pub explicit: KafkaProperties,
    /// A broker's dynamic config.
    pub dynamic: KafkaProperties,
}
