//! The plan of an adoption (an in-place migration from Strimzi or Bitnami). It is stored in a Secret before
//! anything changes, and contains everything needed to roll back until the final, irreversible commit.

use std::collections::BTreeMap;
use std::fmt;
use std::str::FromStr;

use ottla_api::KafkaCluster;
use ottla_api::names;
pub(crate) use ottla_api::names::{ADOPTED_BY, CLUSTER as CLUSTER_LABEL};
use serde::{Deserialize, Serialize};
use serde_json::{Value, json};

use crate::error::{AdoptionError, Result, fail_precondition};
use crate::json;
use crate::kinds::SECRETS;
use crate::platform::{NodeCredentials, Platform};
use crate::strimzi_users::StrimziUsers;

/// Helm takes over an existing object only if these annotations name its release.
pub(crate) const HELM_RELEASE: &str = "meta.helm.sh/release-name";
pub(crate) const HELM_NAMESPACE: &str = "meta.helm.sh/release-namespace";
pub(crate) const SUPER_USERS: &str = "super.users";
pub(crate) const ALLOW_EVERYONE: &str = "allow.everyone.if.no.acl.found";
pub(crate) const MANAGED_BY: &str = "app.kubernetes.io/managed-by";
pub(crate) const PAUSE_ANNOTATION: &str = "strimzi.io/pause-reconciliation";
pub(crate) const CONTROLLER_PORT: u16 = 9090;
pub(crate) const REPLICATION_PORT: u16 = 9091;
const _: () = assert!(CONTROLLER_PORT as i32 == names::CONTROLLER_PORT);
const _: () = assert!(REPLICATION_PORT as i32 == names::REPLICATION_PORT);
/// A new field needs a default, because an adoption can outlast an upgrade.
const PLAN_KEY: &str = "plan-v1.json";

/// The tool that manages the source cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum SourceKind {
    /// The Strimzi operator.
    Strimzi,
    /// The Bitnami Helm chart.
    Bitnami,
}

/// A cluster to adopt, written as `strimzi/KAFKA` or `bitnami/RELEASE`.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct SourceCluster {
    /// The tool that manages the cluster.
    pub kind: SourceKind,
    /// The name of the Kafka resource or of the Helm release.
    pub name: String,
}

impl SourceCluster {
    /// The default name of the KafkaCluster. The source's own name would collide with its objects.
    pub fn default_cluster_name(&self) -> String {
        let stem: String = self.name.replace('.', "-").chars().take(22).collect();
        format!("{}-ottla", stem.trim_end_matches('-'))
    }

    /// Selects all objects of the source.
    pub(crate) fn selector(&self) -> String {
        match self.kind {
            SourceKind::Strimzi => format!("strimzi.io/cluster={},strimzi.io/kind=Kafka", self.name),
            SourceKind::Bitnami => format!("app.kubernetes.io/instance={}", self.name),
        }
    }

    /// A label that is on all Kafka pods of the source cluster, and on no Ottla pod.
    pub(crate) fn pod_label(&self) -> (&'static str, String) {
        match self.kind {
            SourceKind::Strimzi => ("strimzi.io/name", format!("{}-kafka", self.name)),
            SourceKind::Bitnami => ("app.kubernetes.io/instance", self.name.clone()),
        }
    }
}

impl FromStr for SourceCluster {
    type Err = AdoptionError;

    fn from_str(text: &str) -> Result<Self> {
        let is_name = |name: &str| {
            name.starts_with(char::is_alphanumeric)
                && name.bytes().all(|byte| matches!(byte, b'a'..=b'z' | b'0'..=b'9' | b'-' | b'.'))
        };
        match text.split_once('/').filter(|(_, name)| is_name(name)) {
            Some(("strimzi", name)) => Ok(Self { kind: SourceKind::Strimzi, name: name.to_owned() }),
            Some(("bitnami", name)) => Ok(Self { kind: SourceKind::Bitnami, name: name.to_owned() }),
            _ => {
                fail_precondition("use strimzi/NAME for a Kafka resource, or bitnami/NAME for a Helm release")
            }
        }
    }
}

impl fmt::Display for SourceCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let kind = if self.kind == SourceKind::Strimzi { "strimzi" } else { "bitnami" };
        write!(f, "{kind}/{}", self.name)
    }
}

/// Everything that an adoption creates and changes. It contains credentials.
#[derive(Clone, Serialize, Deserialize)]
pub struct AdoptionPlan {
    /// The old cluster.
    pub source: SourceCluster,
    /// The KafkaCluster to create.
    pub cluster: KafkaCluster,
    /// In the order of their adoption. A rollback uses the reverse order.
    pub(crate) nodes: Vec<PlannedNode>,
    #[serde(rename = "controller")]
    pub(crate) controller_listener: InterNodeListener,
    #[serde(rename = "replication")]
    pub(crate) replication_listener: InterNodeListener,
    /// Patches that stop the source's operator or workloads from interfering.
    #[serde(rename = "pauses")]
    pub(crate) temporary_patches: Vec<ReversibleChange>,
    /// Patches that transfer existing objects to the Ottla operator.
    #[serde(rename = "handovers")]
    pub(crate) ownership_patches: Vec<ReversibleChange>,
    pub(crate) bootstrap_services: Vec<ReversibleChange>,
    /// Whether NetworkPolicies restrict the traffic to the old pods.
    pub(crate) has_network_policy: bool,
    /// Secrets to create before the KafkaCluster.
    pub(crate) secrets: Vec<Value>,
    /// SASL/PLAIN passwords that exist only in the brokers' files, by user.
    pub(crate) plain_users: BTreeMap<String, String>,
    /// Kinds and names of the objects that an admission policy protects from changes until the commit.
    #[serde(rename = "guarded")]
    pub(crate) write_protected_objects: Vec<(String, String)>,
    /// Kinds and names of the objects that the commit deletes, in order.
    #[serde(rename = "retired")]
    pub(crate) objects_to_delete: Vec<(String, String)>,
    /// Namespaces and names of the Helm release Secrets in other namespaces. The commit deletes them too.
    #[serde(default)]
    pub(crate) remote_helm_records: Vec<(String, String)>,
    /// Snapshot of Strimzi's users, taken at preflight.
    #[serde(default)]
    pub(crate) strimzi_users: StrimziUsers,
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct PlannedNode {
    pub(crate) id: i32,
    pub(crate) is_broker: bool,
    pub(crate) is_controller: bool,
    pub(crate) old_pod: String,
    /// The pod's UID at preflight.
    pub(crate) old_pod_uid: String,
    pub(crate) old_host: String,
    /// The name of Ottla's StatefulSet and Service.
    pub(crate) name: String,
    /// PVC names.
    #[serde(rename = "claims")]
    pub(crate) pvc_names: Vec<String>,
    /// The StrimziPodSet or StatefulSet.
    pub(crate) workload: String,
    /// The pod's entry in a StrimziPodSet.
    pub(crate) manifest: Value,
    pub(crate) services: Vec<ReversibleChange>,
}

impl PlannedNode {
    pub(crate) fn new_pod(&self) -> String {
        names::pod(&self.name)
    }
}

#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct InterNodeListener {
    pub(crate) name: String,
    /// The port on the old pods.
    pub(crate) port: u16,
    pub(crate) credentials: NodeCredentials,
}

/// A merge patch, and the one that undoes it.
#[derive(Clone, Serialize, Deserialize)]
pub(crate) struct ReversibleChange {
    pub(crate) kind: String,
    pub(crate) name: String,
    pub(crate) apply: Value,
    pub(crate) undo: Value,
}

impl ReversibleChange {
    pub(crate) fn new(kind: &str, object: &Value, apply: Value) -> Self {
        Self {
            kind: kind.to_owned(),
            name: json::name(object).to_owned(),
            undo: json::inverse(object, &apply),
            apply,
        }
    }
}

impl AdoptionPlan {
    /// The plans of the adoptions in progress.
    ///
    /// # Errors
    /// The plan Secrets cannot be listed or parsed.
    pub fn load_all(platform: &dyn Platform) -> Result<Vec<Self>> {
        let read = |secret: &Value| match json::secret_text(secret, PLAN_KEY)
            .map(|json| serde_json::from_str(&json))
        {
            Some(Ok(plan)) => Ok(plan),
            _ => fail_precondition(format!(
                "Secret {} has no readable adoption plan: use the plugin version that started the adoption",
                json::name(secret)
            )),
        };
        platform.list(SECRETS, ADOPTED_BY)?.iter().map(read).collect()
    }

    /// The name of the KafkaCluster.
    pub fn name(&self) -> &str {
        self.cluster.metadata.name.as_deref().unwrap_or_default()
    }

    /// For each node in order: its ID, old pod, new pod and PVCs.
    pub fn node_summaries(&self) -> impl Iterator<Item = [String; 4]> {
        self.nodes
            .iter()
            .map(|node| [node.id.to_string(), node.old_pod.clone(), node.new_pod(), node.pvc_names.join(",")])
    }

    pub(crate) fn namespace(&self) -> &str {
        self.cluster.metadata.namespace.as_deref().unwrap_or_default()
    }

    pub(crate) fn secret_name(&self) -> String {
        format!("{}.adoption", self.name())
    }

    pub(crate) fn to_secret(&self) -> Value {
        json::secret(
            &self.secret_name(),
            &json!({ADOPTED_BY: self.name()}),
            &[(PLAN_KEY, &json!(self).to_string())],
        )
    }
}

/// The labels by which Services select Ottla's brokers, or one node.
pub(crate) fn pod_selector(cluster: &str, node: Option<i32>) -> Value {
    let (key, value) = node.map_or((names::BROKER, "true".to_owned()), |id| (names::NODE, id.to_string()));
    json!({CLUSTER_LABEL: cluster, (names::IN_SERVICE): "true", key: value})
}

/// The patch that keeps Argo CD, Flux and `helm upgrade` from pruning an object. It does not prevent an
/// uninstall.
pub(crate) fn never_prune_patch() -> Value {
    json!({"metadata": {"annotations": {
        "argocd.argoproj.io/compare-options": "IgnoreExtraneous",
        "argocd.argoproj.io/sync-options": "Prune=false,Delete=false",
        "helm.sh/resource-policy": "keep",
        "kustomize.toolkit.fluxcd.io/prune": "disabled",
    }}})
}

/// The labels that mark an object as managed by the operator.
pub(crate) fn operator_labels(cluster: &str) -> Value {
    json!({CLUSTER_LABEL: cluster, MANAGED_BY: names::FIELD_MANAGER, "app.kubernetes.io/name": "ottla"})
}
