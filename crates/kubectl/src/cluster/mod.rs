//! Reads a KafkaCluster and its pods, topics and users, even if an older or newer operator manages them.

pub mod members;

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use k8s_openapi::api::core::v1::PodStatus;
use k8s_openapi::apimachinery::pkg::apis::meta::v1::Condition;
use ottla_api::cluster::{AdoptedNode, AdoptionPhase, EnforcementMode};
use ottla_api::conditions::{self, ConditionType};
use ottla_api::json;
use ottla_api::rollout::{PlanStatus, RolloutState, RolloutStatus};
use ottla_api::{
    KafkaCluster, KafkaClusterSpec, KafkaClusterStatus, KafkaTenant, KafkaTopic, KafkaUser, names,
};
use serde::Deserialize;
use serde::de::Error as _;
use serde_json::{Value, json};

use super::kubectl::Kubectl;
use super::lenient;

const CLUSTERS: &str = "kafkaclusters.ottla.dev";
/// The kinds that refer to a cluster through `spec.cluster`.
pub const TOPIC_AND_USER_KINDS: &str = "kafkatopics.ottla.dev,kafkausers.ottla.dev";

/// The metadata that every stored object has.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub labels: BTreeMap<String, String>,
    pub annotations: BTreeMap<String, String>,
}

/// The parts of a KafkaCluster that this release can read.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct Cluster {
    pub metadata: Metadata,
    pub spec: KafkaClusterSpec,
    pub status: KafkaClusterStatus,
    /// JSON pointers of the fields that could not be parsed, and were omitted from `spec` and `status`.
    pub unreadable: Vec<String>,
    /// Whether the cluster was found by searching all namespaces, so that it may not be the intended one.
    pub is_in_other_namespace: bool,
}

/// The fields that all kinds of resources of a cluster share.
#[derive(Debug, Deserialize)]
#[serde(try_from = "Value")]
pub struct DependentResource {
    pub kind: String,
    pub metadata: Metadata,
    cluster: String,
    cluster_namespace: Option<String>,
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: Metadata,
    status: PodStatus,
}

impl Metadata {
    fn of(object: &Value) -> serde_json::Result<Self> {
        Self::deserialize(object.get("metadata").unwrap_or(&Value::Null))
    }
}

impl TryFrom<Value> for Cluster {
    type Error = serde_json::Error;

    fn try_from(object: Value) -> serde_json::Result<Self> {
        let base = json!({"metadata": {}, "spec": {"nodePools": [], "listeners": []}});
        let parsed = lenient::read::<KafkaCluster>(&object, base)?;

        Ok(Self {
            metadata: Metadata::of(&object)?,
            spec: parsed.value.spec,
            status: parsed.value.status.unwrap_or_default(),
            unreadable: parsed.skipped,
            is_in_other_namespace: false,
        })
    }
}

impl TryFrom<Value> for DependentResource {
    type Error = serde_json::Error;

    fn try_from(object: Value) -> serde_json::Result<Self> {
        let metadata = Metadata::of(&object)?;
        let base = json!({"metadata": {}, "spec": {"cluster": ""}});

        match object.get("kind").and_then(Value::as_str).unwrap_or_default() {
            kind @ "KafkaTopic" => {
                let KafkaTopic { spec, status, .. } = lenient::read(&object, base)?.value;
                Ok(Self {
                    kind: kind.to_owned(),
                    metadata,
                    cluster: spec.cluster,
                    cluster_namespace: spec.cluster_namespace,
                    conditions: status.unwrap_or_default().conditions,
                })
            }
            kind @ "KafkaUser" => {
                let KafkaUser { spec, status, .. } = lenient::read(&object, base)?.value;
                Ok(Self {
                    kind: kind.to_owned(),
                    metadata,
                    cluster: spec.cluster,
                    cluster_namespace: spec.cluster_namespace,
                    conditions: status.unwrap_or_default().conditions,
                })
            }
            kind @ "KafkaTenant" => {
                let KafkaTenant { spec, status, .. } = read_tenant(&object)?;
                Ok(Self {
                    kind: kind.to_owned(),
                    metadata,
                    cluster: spec.cluster,
                    cluster_namespace: None,
                    conditions: status.unwrap_or_default().conditions,
                })
            }
            kind => {
                Err(serde_json::Error::custom(format!("{} has the unexpected kind {kind}", metadata.name)))
            }
        }
    }
}

/// The parts of a KafkaTenant that this release can read.
pub fn read_tenant(object: &Value) -> serde_json::Result<KafkaTenant> {
    let base = json!({"metadata": {}, "spec": {"cluster": "", "namespaces": [], "prefix": ""}});
    Ok(lenient::read(object, base)?.value)
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        self.status
            .conditions
            .iter()
            .flatten()
            .any(|condition| condition.type_ == "Ready" && condition.status == "True")
    }

    pub fn is_broker(&self) -> bool {
        self.metadata.labels.contains_key(names::BROKER)
    }
}

impl DependentResource {
    /// A KafkaConnect or KafkaConnector. `connect` is the KafkaConnect that names its cluster.
    pub fn of_connect(object: &Value, connect: &Value) -> serde_json::Result<Self> {
        let conditions = json::items(object, "/status/conditions").iter();
        Ok(Self {
            kind: json::kind(object).to_owned(),
            metadata: Metadata::of(object)?,
            cluster: json::text(connect, "/spec/cluster").to_owned(),
            cluster_namespace: connect
                .pointer("/spec/clusterNamespace")
                .and_then(Value::as_str)
                .map(str::to_owned),
            conditions: conditions.filter_map(|condition| Condition::deserialize(condition).ok()).collect(),
        })
    }

    pub fn refers_to(&self, cluster: &Cluster) -> bool {
        let namespace = self.cluster_namespace.as_ref().unwrap_or(&self.metadata.namespace);
        self.cluster == cluster.metadata.name && *namespace == cluster.metadata.namespace
    }

    /// `Ready` is not enough: the resource may still work with its previous settings, and not match its spec.
    pub fn needs_attention(&self) -> bool {
        let is_abnormal =
            |type_| conditions::find(type_, &self.conditions).is_some_and(conditions::is_abnormal);
        !conditions::is_ready(&self.conditions)
            || is_abnormal(ConditionType::Degraded)
            || is_abnormal(ConditionType::Progressing)
    }
}

impl Cluster {
    /// Finds the named cluster, or the only one. If the current namespace has none and the user specified no
    /// namespace, searches all namespaces. Switches `kubectl` to the cluster's namespace.
    pub fn find(kubectl: &mut Kubectl, name: Option<&str>) -> anyhow::Result<Self> {
        let matches_name = |cluster: &Self| name.is_none_or(|name| cluster.metadata.name == name);
        let mut clusters: Vec<_> = Self::all(kubectl)?.into_iter().filter(matches_name).collect();
        if clusters.is_empty() && kubectl.namespace.is_none() {
            let everywhere = kubectl.list(&[CLUSTERS, "--all-namespaces"]).unwrap_or_default();
            clusters = everywhere.into_iter().filter(matches_name).collect();
            for cluster in clusters.iter_mut() {
                cluster.is_in_other_namespace = true;
            }
        }

        let choices = clusters
            .iter()
            .map(|cluster| format!("-n {} -k {}", cluster.metadata.namespace, cluster.metadata.name));
        ensure!(
            clusters.len() < 2,
            "found several KafkaClusters; add one of:\n  {}",
            Vec::from_iter(choices).join("\n  ")
        );
        let Some(cluster) = clusters.pop() else {
            bail!("no matching KafkaCluster found; list them with `kubectl get {CLUSTERS} -A`");
        };

        *kubectl = kubectl.with_namespace(&cluster.metadata.namespace);
        Ok(cluster)
    }

    /// Lists the clusters in the namespace.
    pub fn all(kubectl: &Kubectl) -> anyhow::Result<Vec<Self>> {
        kubectl.list(&[CLUSTERS])
    }

    /// Fetches the current version of this cluster.
    pub fn reload(&self, kubectl: &Kubectl) -> anyhow::Result<Self> {
        let name = format!("--field-selector=metadata.name={}", self.metadata.name);
        kubectl.list(&[CLUSTERS, &name])?.pop().context("the cluster has been deleted")
    }

    /// The `kind/name` argument for kubectl.
    pub fn reference(&self) -> String {
        format!("{CLUSTERS}/{}", self.metadata.name)
    }

    /// The kubectl option that selects the objects the operator created for this cluster.
    pub fn selector(&self) -> String {
        format!("--selector={}={}", names::CLUSTER, self.metadata.name)
    }

    pub fn pods(&self, kubectl: &Kubectl) -> anyhow::Result<Vec<Pod>> {
        kubectl.list(&["pods", &self.selector()])
    }

    /// Whether the status reflects the current generation of the spec.
    pub fn is_generation_observed(&self) -> bool {
        self.status.observed_generation.unwrap_or_default() == self.metadata.generation
    }

    /// The rollout plan and status, if the rollout is blocked (`Held`) until the user acts.
    pub fn blocked_rollout(&self) -> Option<(&PlanStatus, &RolloutStatus)> {
        self.status
            .plan
            .as_ref()
            .zip(self.status.rollout.as_ref().filter(|rollout| rollout.state == RolloutState::Held))
    }

    /// Whether an adoption (in-place migration) is still uncommitted, so that the operator does not manage
    /// the cluster yet.
    pub fn is_migrating(&self) -> bool {
        self.spec.adoption.as_ref().is_some_and(|adoption| adoption.phase == AdoptionPhase::Migrating)
    }

    /// The nodes in `spec.adoption`.
    pub fn adoption_nodes(&self) -> &[AdoptedNode] {
        self.spec.adoption.as_ref().map_or(&[], |adoption| &adoption.nodes)
    }

    /// Whether the inter-broker port uses TLS. `status.security.protections` has the rollout stage of each
    /// security setting, and every stage except `Absent` counts, including unknown ones.
    pub fn has_inter_broker_tls(&self) -> bool {
        let stage = self.status.security.as_ref().and_then(|security| security.protections.get("nodes"));
        stage.is_some_and(|stage| *stage != EnforcementMode::Absent)
            || self.spec.adoption.is_some()
            || !self.is_readable("/status/security/protections/nodes")
    }

    /// Fails if the field was not read in full. Call this before you act on the absence of a value.
    pub fn ensure_readable(&self, pointer: &str) -> anyhow::Result<()> {
        ensure!(
            self.is_readable(pointer),
            "cannot read {pointer} of KafkaCluster {}; install the plugin of the operator's release",
            self.metadata.name
        );
        Ok(())
    }

    fn is_readable(&self, pointer: &str) -> bool {
        let overlaps = |other: &String| other.split('/').zip(pointer.split('/')).all(|(a, b)| a == b);
        !self.unreadable.iter().any(overlaps)
    }
}

#[cfg(test)]
mod tests;
