//! What the plugin reads of a KafkaCluster, its pods, topics and users. Fields are named as in `crds/`.

use std::collections::BTreeMap;

use anyhow::{Context as _, bail, ensure};
use serde::Deserialize;

use super::kubectl::Kubectl;

const CLUSTERS: &str = "kafkaclusters.ottla.dev";
/// The kinds that belong to a cluster by `spec.cluster`.
pub const MEMBERS: &str = "kafkatopics.ottla.dev,kafkausers.ottla.dev";

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Metadata {
    pub name: String,
    pub namespace: String,
    pub uid: String,
    pub generation: i64,
    pub labels: BTreeMap<String, String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Cluster {
    pub metadata: Metadata,
    pub spec: Spec,
    pub status: Status,
    /// It was found by searching all namespaces, so it may not be the one that the user means.
    #[serde(skip)]
    pub is_in_other_namespace: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Spec {
    pub rollout: RolloutSpec,
    pub adoption: AdoptionSpec,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AdoptionSpec {
    phase: String,
    pub nodes: Vec<AdoptedNodeSpec>,
}

impl AdoptionSpec {
    /// Whether the cluster can still be given back, so that the operator does not manage it yet.
    pub fn is_migrating(&self) -> bool {
        self.phase == "migrating"
    }
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct AdoptedNodeSpec {
    pub id: i32,
    pub hostname: String,
    pub state: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RolloutSpec {
    pub paused: bool,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Status {
    pub observed_generation: i64,
    pub conditions: Vec<Condition>,
    pub operator: Option<String>,
    pub nodes: Vec<Node>,
    pub voters: Vec<i32>,
    pub listeners: Vec<Listener>,
    pub plan: Option<Plan>,
    pub rollout: Option<Rollout>,
    pub security: Security,
    pub warnings: Vec<String>,
    pub tiered_storage: Option<TieredStorage>,
    pub backup: Option<Backup>,
    pub restore: Option<Restore>,
    pub balance: Option<super::balance::BalanceStatus>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Backup {
    pub location: String,
    pub oldest_point: Option<String>,
    pub newest_point: Option<String>,
    pub last_drill: Option<String>,
    pub secrets: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Restore {
    pub point: Option<String>,
    pub downloading_topics: u32,
    pub remaining_bytes: u64,
    pub lost: Vec<String>,
    pub lost_offsets: u64,
    pub held_topics: u32,
    pub retention_holds: Vec<RetentionHold>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct RetentionHold {
    pub topic: String,
    pub until: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct TieredStorage {
    pub location: String,
    pub usage: Option<StoreUsage>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct StoreUsage {
    pub remote_bytes: u64,
    pub copy_lag_bytes: u64,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Condition {
    pub r#type: String,
    pub status: String,
    pub reason: String,
    pub message: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Node {
    pub id: i32,
    pub name: String,
    pub pool: String,
    pub ready: bool,
    pub pending: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Listener {
    pub name: String,
    pub security_protocol: String,
    pub bootstrap_servers: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Plan {
    pub id: String,
    pub approved: bool,
    pub restart: Option<String>,
    pub nodes: Vec<Planned>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default, rename_all = "camelCase")]
pub struct Planned {
    pub node: i32,
    pub changes: Vec<String>,
    pub at_risk: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Rollout {
    pub state: String,
    pub node: Option<i32>,
    pub reason: String,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Security {
    pub protections: BTreeMap<String, String>,
    pub waiting: Vec<String>,
}

/// A KafkaTopic or a KafkaUser.
#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Member {
    pub kind: String,
    pub metadata: Metadata,
    spec: MemberSpec,
    pub status: Conditions,
}

#[derive(Debug, Default, Deserialize)]
#[serde(rename_all = "camelCase")]
struct MemberSpec {
    cluster: Option<String>,
    cluster_namespace: Option<String>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Conditions {
    pub conditions: Vec<Condition>,
}

#[derive(Debug, Default, Deserialize)]
#[serde(default)]
pub struct Pod {
    pub metadata: Metadata,
    status: Conditions,
}

fn is_ready(conditions: &[Condition]) -> bool {
    conditions.iter().any(|it| it.r#type == "Ready" && it.status == "True")
}

impl Condition {
    /// Whether it says that something is not as the spec asks.
    pub fn is_unwell(&self) -> bool {
        let well = if matches!(&*self.r#type, "Degraded" | "Progressing" | "StoreFenced") {
            "False"
        } else {
            "True"
        };
        self.status != well
    }
}

impl Pod {
    pub fn is_ready(&self) -> bool {
        is_ready(&self.status.conditions)
    }

    pub fn is_broker(&self) -> bool {
        self.metadata.labels.contains_key("ottla.dev/broker")
    }
}

impl Member {
    /// One that serves as it did before may be `Ready`, and still not be as its spec says.
    fn waits(&self) -> bool {
        let holds = |it: &Condition| matches!(&*it.r#type, "Degraded" | "Progressing") && it.is_unwell();
        !is_ready(&self.status.conditions) || self.status.conditions.iter().any(holds)
    }
}

impl Node {
    pub fn pod(&self) -> String {
        format!("{}-0", self.name)
    }
}

impl Cluster {
    /// The cluster of that name, or the only one. Unless the user has named a namespace, all are searched
    /// when the current one has none. `kubectl` then looks in the cluster's.
    pub fn find(kubectl: &mut Kubectl, name: Option<&str>) -> anyhow::Result<Self> {
        let is_meant = |it: &Self| name.is_none_or(|name| it.metadata.name == name);
        let mut found: Vec<_> = Self::all(kubectl)?.into_iter().filter(is_meant).collect();
        if found.is_empty() && kubectl.namespace.is_none() {
            let everywhere = kubectl.list(&[CLUSTERS, "--all-namespaces"]).unwrap_or_default();
            found = everywhere.into_iter().filter(is_meant).collect();
            found.iter_mut().for_each(|it| it.is_in_other_namespace = true);
        }
        let choices = found.iter().map(|it| format!("-n {} -k {}", it.metadata.namespace, it.metadata.name));
        ensure!(
            found.len() < 2,
            "found several KafkaClusters; add one of:\n  {}",
            Vec::from_iter(choices).join("\n  ")
        );
        let Some(cluster) = found.pop() else {
            bail!("no matching KafkaCluster found; list them with `kubectl get {CLUSTERS} -A`");
        };
        *kubectl = kubectl.within(&cluster.metadata.namespace);
        Ok(cluster)
    }

    /// Those of the namespace.
    pub fn all(kubectl: &Kubectl) -> anyhow::Result<Vec<Self>> {
        kubectl.list(&[CLUSTERS])
    }

    /// As it is now.
    pub fn again(&self, kubectl: &Kubectl) -> anyhow::Result<Self> {
        let name = format!("--field-selector=metadata.name={}", self.metadata.name);
        kubectl.list(&[CLUSTERS, &name])?.pop().context("the cluster has been deleted")
    }

    /// Its name for kubectl.
    pub fn reference(&self) -> String {
        format!("{CLUSTERS}/{}", self.metadata.name)
    }

    /// kubectl's option for what the operator has made for it.
    pub fn selector(&self) -> String {
        format!("--selector=ottla.dev/cluster={}", self.metadata.name)
    }

    pub fn pods(&self, kubectl: &Kubectl) -> anyhow::Result<Vec<Pod>> {
        kubectl.list(&["pods", &self.selector()])
    }

    /// Its topics and users that are not as their specs say, and those of the namespace that have no cluster.
    pub fn waiting_members(&self, kubectl: &Kubectl) -> anyhow::Result<(Vec<Member>, Vec<Member>)> {
        let waiting = kubectl.list::<Member>(&[MEMBERS])?.into_iter().filter(Member::waits);
        let (own, mut others): (Vec<_>, Vec<_>) = waiting.partition(|it| {
            it.spec.cluster.as_ref().is_none_or(|name| *name == self.metadata.name)
                && it.spec.cluster_namespace.as_ref().is_none_or(|name| *name == self.metadata.namespace)
        });
        others.retain(|it| it.status.conditions.iter().any(|it| it.reason == "ClusterNotFound"));
        Ok((own, others))
    }

    /// Whether the status speaks of the spec as it is now.
    pub fn is_observed(&self) -> bool {
        self.status.observed_generation == self.metadata.generation
    }

    /// The plan, if it waits for somebody.
    pub fn held(&self) -> Option<(&Plan, &Rollout)> {
        self.status.plan.as_ref().zip(self.status.rollout.as_ref().filter(|it| it.state == "Held"))
    }
}
