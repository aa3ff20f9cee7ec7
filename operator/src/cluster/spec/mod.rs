//! What a `KafkaCluster` asks for, resolved once: a [`ValidatedCluster`], or what is wrong with it.

mod adoption;
pub mod backup;
mod client_racks;
pub mod configuration;
pub mod enforcement;
mod ephemeral;
mod hosts;
pub mod identity;
pub mod last_valid;
pub mod object_store;
pub mod overrides;
pub mod pods;
pub mod protections;
pub mod quantity;
pub mod reassignment;
mod request;
pub mod security;
pub mod stranded;
pub mod tiering;
pub mod unknown_fields;
pub mod validate;
mod warnings;

use crate::triggers::ClusterKey;
use configuration::Entries;
use identity::{Directory, IdentityError};
use k8s_openapi::{
    api::core::v1::{Container, EmptyDirVolumeSource, Pod, PodTemplateSpec},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::OwnerReference},
};
use kube::ResourceExt;
use object_store::AppliedStore;
use ottla_api::{
    DeletionPolicy,
    cluster::{
        Adoption, Authorization, Listener, Mode, ReplicationDefaults, Role, Security, Stage, TopologyKey,
    },
    ids::{ClusterId, NodeId},
    names,
    network::NetworkPolicies,
    pods::{Metadata, Resources},
    rollout::Rollout,
};
use pods::{PodDetails, Reference};
use std::collections::{BTreeMap, BTreeSet};
use tiering::StoreProblem;
pub use validate::validate;

/// A cluster whose spec can be carried out.
#[derive(Clone, Debug)]
pub struct ValidatedCluster {
    /// Name of the resource.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// For children.
    pub owner: OwnerReference,
    /// Whether the nodes run.
    pub mode: Mode,
    /// Kafka's cluster id.
    pub cluster_id: ClusterId,
    /// Nodes, by id.
    pub nodes: Vec<Node>,
    /// `id@host:port:directory-id` of those that the quorum begins with, joined by commas.
    pub first_voters: String,
    /// As in the spec.
    pub listeners: Vec<Listener>,
    /// Who may do what; everybody everything where absent.
    pub authorization: Option<Authorization>,
    /// As in the spec.
    pub security: Security,
    /// How far each protection is to be: see [`protections`].
    pub protections: BTreeMap<String, Stage>,
    /// Broker properties that override security settings, each with its field and its effect.
    pub security_overrides: Vec<String>,
    /// `spec.config`, rendered.
    pub config: BTreeMap<String, String>,
    /// Levels by logger.
    pub loggers: BTreeMap<String, String>,
    /// Whether NetworkPolicies are made.
    pub network_policies: NetworkPolicies,
    /// The label that a broker's rack is taken from.
    pub rack: Option<TopologyKey>,
    /// Image of the broker.
    pub image: String,
    /// The user chose the image: it may be of another release than the operator.
    pub image_is_chosen: bool,
    /// What is said about moving replicas.
    pub reassignment: reassignment::Reassignment,
    /// The size that defaults derive from, and whether the user has changed it.
    pub replication_defaults: ReplicationDefaults,
    /// Those of `nodes` that the spec does not have: see [`stranded`].
    pub stranded: Vec<NodeId>,
    /// When nodes restart to take a changed spec.
    pub rollout: Rollout,
    /// Ids of the plans that may begin: of the one that somebody consents to now, and of one that is under
    /// way.
    pub approved: BTreeSet<String>,
    /// Another value than nodes have restarts them.
    pub restart: Option<String>,
    /// The object store of tiered storage, once [`tiering::resolve`] has chosen it.
    pub store: Option<AppliedStore>,
    /// The backup and restore settings, once [`backup::resolve`] has chosen them.
    pub backup: backup::AppliedBackup,
    /// Why a store is the last accepted one, and not the requested one.
    pub store_problem: Option<StoreProblem>,
    /// What it has inherited from Strimzi or Bitnami.
    pub adoption: Option<Adoption>,
    /// What works and is not advisable.
    pub warnings: Vec<String>,
}

/// One node.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its id.
    pub id: NodeId,
    /// Its pool.
    pub pool: String,
    /// Name of its objects.
    pub name: String,
    /// What it does.
    pub roles: Vec<Role>,
    /// Its log directories, in the order of the spec.
    pub volumes: Vec<NodeVolume>,
    /// The source of its only volume, if that is not a PVC.
    pub ephemeral: Option<EmptyDirVolumeSource>,
    /// What becomes of its claims.
    pub deletion_policy: DeletionPolicy,
    /// What is configured on it over what all nodes have.
    pub config: Entries,
    /// CPU and memory.
    pub resources: Option<Resources>,
    /// Labels and annotations of its claims.
    pub claim_metadata: Metadata,
    /// What else its pod has.
    pub pods: PodDetails,
    /// Merged into the pod template.
    pub overrides: Option<PodTemplateSpec>,
    /// What they say in fields that are not known here.
    pub newer: Option<serde_json::Value>,
    /// The restart of all nodes that was asked for last; part of the pod, which is another one so.
    pub restart: Option<String>,
    /// Among those that the quorum begins with.
    pub first_voter: bool,
    /// Digest of what was asked for this node, leaving out what the operator's release decides and how many
    /// others there are.
    pub request: String,
}

/// A volume of a node.
#[derive(Clone, Debug)]
pub struct NodeVolume {
    /// As in the spec.
    pub id: i32,
    /// What the claim has; as in the spec where there is none yet.
    pub size: Quantity,
    /// As with the size.
    pub class: Option<String>,
    /// The name of its PVC.
    pub claim: String,
    /// Where an adopted PVC has the log directory.
    pub sub_path: Option<String>,
    /// Its directory.
    pub directory: Directory,
}

/// Why a spec cannot be carried out.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// A field of the spec.
    #[error("{field}: {reason}")]
    Spec {
        /// Path of the field.
        field: String,
        /// What is wrong with it.
        reason: String,
    },
    /// This release cannot parse the resource: the parser's message.
    #[error("{0}")]
    Unparsed(String),
    /// The object store.
    #[error(transparent)]
    Store(#[from] StoreProblem),
    /// A restore would meet the data on this PVC.
    #[error(
        "spec.restore: PVC {0} already has a cluster's data. Remove the field to keep that data, or restore \
         into a KafkaCluster with another name"
    )]
    RestoreOverData(String),
    /// This Secret lacks the CA of the export that the cluster comes from.
    #[error(
        "spec.restore: Secret {0} is missing or has another CA than the export, so existing clients could \
         not connect. Run kubectl ottla restore cluster FILE --replace-secrets. To restore with other CAs, \
         remove the annotation ottla.dev/restore-cas"
    )]
    RestoreCaMismatch(String),
    /// The claims.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An old claim of the same name is on its way out; this passes.
    #[error("PVC {0} is being deleted; waiting until it is gone")]
    ClaimTerminating(String),
    /// A changed spec refers to what is not there.
    #[error(
        "spec.nodePools[{pool}]: {reference} does not exist, and pods would not start without it: create \
         it, or remove the reference from the pods settings"
    )]
    Missing {
        /// The pool whose pods refer to it.
        pool: String,
        /// What is not there.
        reference: Reference,
    },
}

impl Invalid {
    /// The condition's reason.
    pub fn reason(&self) -> &'static str {
        match self {
            Self::Spec { .. } | Self::Unparsed(_) => "InvalidSpec",
            Self::Store(problem) => problem.reason(),
            Self::RestoreOverData(_) | Self::RestoreCaMismatch(_) => "RestoreRefused",
            Self::Identity(_) => "ClaimConflict",
            Self::ClaimTerminating(_) => "ClaimTerminating",
            Self::Missing { .. } => "ReferenceNotFound",
        }
    }
}

impl Node {
    /// Holds partitions.
    pub fn is_broker(&self) -> bool {
        self.roles.contains(&Role::Broker)
    }

    /// Votes, or is to vote.
    pub fn is_controller(&self) -> bool {
        self.roles.contains(&Role::Controller)
    }

    /// Where the node itself is asked in Kafka's protocol.
    pub fn address(&self, namespace: &str) -> String {
        let address = if self.is_broker() { names::replication_address } else { names::voter_address };
        address(&self.name, namespace)
    }

    /// What the overrides say about the container that serves.
    pub fn container(&self) -> Option<&Container> {
        let containers = &self.overrides.as_ref()?.spec.as_ref()?.containers;
        containers.iter().find(|c| c.name == names::BROKER_CONTAINER)
    }
}

impl ValidatedCluster {
    /// The rack of a broker's pod, which it takes from a label of the pod's.
    pub fn rack_of<'a>(&self, pod: &'a Pod) -> Option<&'a String> {
        let label = self.rack?.as_str();
        pod.labels().get(label).filter(|_| pod.labels().contains_key(names::BROKER))
    }

    /// Whether a protection is at this stage.
    pub fn has(&self, protection: &str, stage: Stage) -> bool {
        self.protections.get(protection) == Some(&stage)
    }

    /// Whether the spec asks for any protection.
    pub fn is_protected(&self) -> bool {
        self.protections.values().any(|stage| *stage != Stage::Absent)
    }

    /// By which it is known where there are many.
    pub fn key(&self) -> ClusterKey {
        ClusterKey { namespace: self.namespace.clone(), name: self.name.clone() }
    }

    /// Those that vote or are to vote.
    pub fn controllers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| n.is_controller())
    }

    /// Those that hold partitions.
    pub fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| n.is_broker())
    }
}
