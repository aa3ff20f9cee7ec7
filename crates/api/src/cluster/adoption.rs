//! `spec.adoption`: the progress of an in-place migration from Strimzi or Bitnami, and the names and PVCs
//! inherited from the old cluster. A node is `returning` while it is rolled back. The commit is the final,
//! irreversible step.

use kube::KubeSchema;
use schemars::JsonSchema;
use serde::{Deserialize, Serialize};

/// State of a cluster that was adopted from Strimzi or Bitnami.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.nodes.filter(n, !(n.state in ['source', 'adopted'])).size() <= 1")
        .message("spec.adoption.nodes: only one node can move at a time"),
    validation = Rule::new("self.phase == 'migrating' || self.nodes.all(n, n.state == 'adopted')")
        .message("spec.adoption.phase: all nodes must be adopted before the commit"),
    validation = Rule::new("self.phase == oldSelf.phase || self.phase == (oldSelf.phase == 'migrating' ? 'committing' : 'committed')")
        .message("spec.adoption.phase can only advance by one step; export the KafkaCluster again if your copy is outdated"),
    validation = Rule::new("self.controllerListener == oldSelf.controllerListener && self.replicationListener == oldSelf.replicationListener && self.nodes.size() == oldSelf.nodes.size()")
        .message("spec.adoption: listener names and the list of nodes cannot be changed"),
)]
pub struct Adoption {
    /// How far the adoption is. While `migrating`, a rollback is possible, and the operator only starts and
    /// stops nodes as their `state` requires. From `committing` on it manages the cluster. `committed`
    /// removes what only old nodes needed.
    pub phase: AdoptionPhase,

    /// Kafka's name of the controller listener.
    #[schemars(regex(pattern = r"^[-A-Z0-9_]+$"), length(max = 32))]
    pub controller_listener: String,

    /// Kafka's name of the inter-broker listener.
    #[schemars(regex(pattern = r"^[-A-Z0-9_]+$"), length(max = 32))]
    pub replication_listener: String,

    /// Whether nodes start with `controller.quorum.voters` until the commit. Default: `false`.
    #[serde(default)]
    pub static_quorum: bool,

    /// Name of the former Strimzi cluster. The operator keeps its Secret `NAME-cluster-ca-cert` current.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9][-a-z0-9.]*$"), length(max = 63))]
    pub strimzi_cluster: Option<String>,

    /// Name of a Secret with the SASL settings of the old nodes, which apply until the commit.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9][-a-z0-9.]*$"), length(max = 253))]
    pub sasl_secret: Option<String>,

    /// The nodes of the old cluster.
    #[schemars(length(min = 1, max = 100))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["id".into()]))]
    pub nodes: Vec<AdoptedNode>,
}

/// How far an adoption is. [`Adoption::phase`] describes the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "documented on the field")]
pub enum AdoptionPhase {
    Migrating,
    Committing,
    Committed,
}

/// A node of the old cluster.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("self.state == oldSelf.state || self.state == 'returning' || self.state == {'source': 'preparing', 'preparing': 'adopting', 'adopting': 'adopted', 'adopted': 'returning', 'returning': 'source'}[oldSelf.state]")
        .message("spec.adoption.nodes[].state is set by kubectl ottla adopt; export the KafkaCluster again if your copy is outdated"),
)]
pub struct AdoptedNode {
    /// Node ID.
    #[schemars(range(min = 0, max = 99999))]
    pub id: i32,

    /// Name of its pool in `spec.nodePools`.
    #[schemars(length(max = 63))]
    pub pool: String,

    /// Which side runs the node. `source`: the old pod runs. `preparing`: the old DNS name also leads to the
    /// new Service. `adopting`: the new pod starts once the old one is gone. `adopted`: it is in sync.
    /// `returning`: it stops.
    pub state: AdoptedNodeState,

    /// Name of the old pod. `HOSTNAME.SUBDOMAIN.NAMESPACE.svc` keeps leading to the node.
    #[schemars(regex(pattern = r"^[a-z0-9][-a-z0-9]*$"), length(max = 63))]
    pub hostname: String,

    /// Name of the old headless Service.
    #[schemars(regex(pattern = r"^[a-z0-9][-a-z0-9]*$"), length(max = 63))]
    pub subdomain: String,

    /// `HOST:PORT` under which the old nodes know this controller.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[-a-z0-9.]+:[0-9]{1,5}$"), length(max = 259))]
    pub controller_address: Option<String>,

    /// The node's `broker.rack`, unless `spec.rack` is set.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 253))]
    pub rack: Option<String>,

    /// Additional subject alternative names of the node's certificate. New brokers get those that are not a
    /// pod's DNS name.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 100), inner(length(max = 253)))]
    pub certificate_names: Vec<String>,

    /// The node's existing PVCs.
    #[schemars(length(min = 1, max = 8))]
    pub volumes: Vec<AdoptedVolume>,
}

/// Which side runs a node. [`AdoptedNode::state`] describes the values.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[allow(missing_docs, reason = "documented on the field")]
pub enum AdoptedNodeState {
    Source,
    Preparing,
    Adopting,
    Adopted,
    Returning,
}

/// A volume of an adopted node.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct AdoptedVolume {
    /// Volume ID in the pool.
    #[schemars(range(min = 0, max = 99))]
    pub id: i32,

    /// Name of the PVC.
    #[schemars(regex(pattern = r"^[a-z0-9][-a-z0-9.]*$"), length(max = 253))]
    pub claim: String,

    /// The log directory, relative to the root of the volume.
    #[schemars(length(min = 1, max = 253))]
    pub path: String,
}

impl Adoption {
    /// The entry of a node, if it was adopted.
    pub fn node(&self, pool: &str, id: i32) -> Option<&AdoptedNode> {
        self.nodes.iter().find(|node| node.id == id && node.pool == pool)
    }

    /// Whether nodes still need the settings that they share with the old ones.
    pub fn is_pending(&self) -> bool {
        self.phase != AdoptionPhase::Committed
    }
}

impl AdoptedNodeState {
    /// The value in the resource.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::Source => "source",
            Self::Preparing => "preparing",
            Self::Adopting => "adopting",
            Self::Adopted => "adopted",
            Self::Returning => "returning",
        }
    }
}

impl AdoptedNode {
    /// The entry of a volume, if it was adopted.
    pub fn volume(&self, id: i32) -> Option<&AdoptedVolume> {
        self.volumes.iter().find(|volume| volume.id == id)
    }
}
