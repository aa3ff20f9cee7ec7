//! Validates the spec of a `KafkaCluster` and resolves it into a [`ValidatedCluster`].

mod adoption;
pub mod backup;
mod client_racks;
pub mod configuration;
pub mod enforcement;
mod ephemeral;
pub mod exposure;
mod hosts;
pub mod identity;
pub mod last_valid;
pub mod listener_changes;
mod mistakes;
pub mod overrides;
pub mod pods;
pub mod protections;
pub mod quantity;
pub mod reassignment;
pub mod release;
pub mod replaced_pvc;
mod request;
pub mod restore_limits;
pub mod security;
pub mod stranded;
pub mod tiering;
pub mod unknown_fields;
pub mod validate;
mod warnings;
pub mod withdrawn;

use crate::triggers::ClusterKey;
use configuration::NodeProperties;
use identity::{Directory, IdentityError};
use k8s_openapi::{
    api::core::v1::{Container, EmptyDirVolumeSource, Pod, PodTemplateSpec},
    apimachinery::pkg::{api::resource::Quantity, apis::meta::v1::OwnerReference},
};
use kube::ResourceExt;
use object_store::AppliedStore;
pub use ottla_api::object_store::applied as object_store;
use ottla_api::{
    DeletionPolicy,
    cluster::{
        Adoption, Authorization, EnforcementMode, Listener, Mode, ReplicationDefaults, Role, Security,
        TopologyKey,
    },
    ids::{ClusterId, NodeId},
    names,
    network::NetworkPolicies,
    pods::{Metadata, Resources},
    reasons::{
        Reason,
        cluster::{
            CLAIM_CONFLICT, CLAIM_TERMINATING, CONNECT_WORKERS_STOPPING, INVALID_SPEC, REFERENCE_NOT_FOUND,
            RESTORE_REFUSED, UNSUPPORTED_RELEASE,
        },
    },
    rollout::Rollout,
};
use pods::{PodDetails, Reference};
use std::collections::{BTreeMap, BTreeSet};
use tiering::StoreProblem;
pub use validate::validate;

/// A cluster with a valid, fully resolved spec.
#[derive(Clone, Debug)]
pub struct ValidatedCluster {
    /// Name of the resource.
    pub name: String,
    /// Its namespace.
    pub namespace: String,
    /// The owner reference for child objects.
    pub owner: OwnerReference,
    /// Whether the nodes run.
    pub mode: Mode,
    /// The Kafka cluster ID.
    pub cluster_id: ClusterId,
    /// The nodes, sorted by ID.
    pub nodes: Vec<Node>,
    /// The initial voters, as a comma-separated list of `id@host:port:directory-id`.
    pub initial_voters: String,
    /// `spec.listeners`, normalized. A held listener has its previous exposure.
    pub listeners: Vec<Listener>,
    /// How the brokers' listeners differ from those, once [`listener_changes::resolve`] has compared them.
    pub listener_changes: listener_changes::ListenerChanges,
    /// The ACL authorization settings. If `None`, every client has full access.
    pub authorization: Option<Authorization>,
    /// `spec.security`.
    pub security: Security,
    /// The desired enforcement mode of each security setting.
    pub enforcement_modes: BTreeMap<String, EnforcementMode>,
    /// Broker properties that override security settings, each with its field and its effect.
    pub security_overrides: Vec<String>,
    /// `spec.config`, rendered.
    pub config: BTreeMap<String, String>,
    /// Levels by logger.
    pub loggers: BTreeMap<String, String>,
    /// Whether to create NetworkPolicies.
    pub network_policies: NetworkPolicies,
    /// The label that a broker's rack is taken from.
    pub rack: Option<TopologyKey>,
    /// Image of the broker.
    pub image: String,
    /// Whether the user chose the image, in which case its release may differ from the operator's.
    pub has_custom_image: bool,
    /// The settings and state of partition reassignment.
    pub reassignment: reassignment::Reassignment,
    /// The broker count on which the replication defaults are based, and whether an update is pending.
    pub replication_defaults: ReplicationDefaults,
    /// Removed brokers that are added back to `nodes`, because partitions still need them. See [`stranded`].
    pub readded_brokers: Vec<NodeId>,
    /// The rolling restart policy.
    pub rollout: Rollout,
    /// The IDs of the rollout plans that may run: the currently approved plan, and the plan in progress.
    pub approved_plans: BTreeSet<String>,
    /// The message about a setting that is probably a mistake, and that no node stops for without approval.
    pub likely_mistake: Option<String>,
    /// The latest manual restart request. Nodes that have a different value are restarted.
    pub restart: Option<String>,
    /// The object store of tiered storage, once [`tiering::resolve`] has chosen it.
    pub store: Option<AppliedStore>,
    /// The backup and restore settings, once [`backup::resolve`] has chosen them.
    pub backup: backup::AppliedBackup,
    /// Why the requested object store was rejected, if the previous one stays in effect.
    pub store_problem: Option<StoreProblem>,
    /// The settings inherited from a Strimzi or Bitnami cluster.
    pub adoption: Option<Adoption>,
    /// Warnings about valid but inadvisable settings.
    pub warnings: Vec<String>,
}

/// One node.
#[derive(Clone, Debug)]
pub struct Node {
    /// Its node ID.
    pub id: NodeId,
    /// Its pool.
    pub pool: String,
    /// Name of its objects.
    pub name: String,
    /// Its KRaft roles.
    pub roles: Vec<Role>,
    /// Its log directories, in the order of the spec.
    pub volumes: Vec<NodeVolume>,
    /// The source of its only volume, if that is not a PVC.
    pub ephemeral: Option<EmptyDirVolumeSource>,
    /// Whether its PVCs are deleted or retained.
    pub deletion_policy: DeletionPolicy,
    /// The properties that override the cluster-wide config on this node.
    pub config: NodeProperties,
    /// CPU and memory.
    pub resources: Option<Resources>,
    /// Labels and annotations of its PVCs.
    pub pvc_metadata: Metadata,
    /// Additional pod settings.
    pub pods: PodDetails,
    /// Merged into the pod template.
    pub overrides: Option<PodTemplateSpec>,
    /// The fields of `podOverrides` that are newer than the operator's Kubernetes types.
    pub unknown_fields: Option<serde_json::Value>,
    /// The latest manual restart request. It is part of the pod template, so a new value restarts the pod.
    pub restart: Option<String>,
    /// Whether it is an initial voter.
    pub is_initial_voter: bool,
    /// Digest of the user's settings for this node. It depends on neither the operator's release nor the
    /// number of nodes.
    pub spec_digest: String,
}

/// A volume of a node.
#[derive(Clone, Debug)]
pub struct NodeVolume {
    /// The volume ID from the spec.
    pub id: i32,
    /// The size of the existing PVC, or from the spec if there is none yet.
    pub size: Quantity,
    /// The StorageClass of the existing PVC, or from the spec if there is none yet.
    pub class: Option<String>,
    /// The StorageClass that the spec named when the PVC was created.
    pub requested_class: Option<String>,
    /// The name of its PVC.
    pub pvc_name: String,
    /// The path of the log directory within an adopted PVC.
    pub sub_path: Option<String>,
    /// Its directory.
    pub directory: Directory,
}

/// The reason why a spec cannot be applied.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum Invalid {
    /// A field of the spec is invalid.
    #[error("{field}: {reason}")]
    Spec {
        /// Path of the field.
        field: String,
        /// A description of the problem.
        reason: String,
    },
    /// This release cannot parse the resource: the parser's message.
    #[error("{0}")]
    Unparsed(String),
    /// The object store cannot be used.
    #[error(transparent)]
    Store(#[from] StoreProblem),
    /// A restore would conflict with the data on this PVC.
    #[error(
        "spec.restore: PVC {0} already has a cluster's data. Remove the field to keep that data, or restore \
         into a KafkaCluster with another name"
    )]
    RestoreOverData(String),
    /// This Secret lacks the CA named in the exported manifests that the cluster is restored from.
    #[error(
        "spec.restore: Secret {0} is missing or has another CA than the backup, so existing clients could \
         not connect. Run kubectl ottla restore cluster with --replace-secrets. To restore with other CAs, \
         remove the annotation ottla.dev/restore-cas"
    )]
    RestoreCaMismatch(String),
    /// A CA has changed since the export that the cluster is restored from.
    #[error(
        "spec.security.{field}: Secret {secret} has a newer CA than this exported spec, which would replace \
         that CA. To keep it, set {fix}. To replace it, remove the annotation ottla.dev/restore-cas"
    )]
    RestoreReplacesCa {
        /// `clusterCa` or `clientsCa`.
        field: &'static str,
        /// The CA's Secret.
        secret: String,
        /// The field and the value that keep the CA.
        fix: String,
    },
    /// The IDs on the PVCs are missing or inconsistent.
    #[error(transparent)]
    Identity(#[from] IdentityError),
    /// An old PVC with the same name is terminating. This is transient.
    #[error("PVC {0} is being deleted; waiting until it is gone")]
    ClaimTerminating(String),
    /// A worker of the deleted cluster could commit its offsets to the restored one. This is transient.
    #[error("spec.restore: waiting for the Kafka Connect worker {0} of the deleted cluster to stop")]
    OldConnectWorker(String),
    /// A changed spec refers to an object that does not exist.
    #[error(
        "spec.nodePools[{pool}]: {reference} does not exist, and pods would not start without it: create \
         it, or remove the reference from the pods settings"
    )]
    Missing {
        /// The pool whose pods refer to it.
        pool: String,
        /// The missing object.
        reference: Reference,
    },
    /// A node runs a release that this operator cannot manage.
    #[error(
        "node {node} runs {image}, which is older than Ottla 0.3.0, so the operator changes no pod of this \
         cluster. Reinstall operator 0.3.0 and bring every broker to 0.3.0 first"
    )]
    UnsupportedRelease {
        /// The node's ID.
        node: i32,
        /// Its image.
        image: String,
    },
}

impl Invalid {
    /// The condition's reason.
    pub fn reason(&self) -> Reason {
        match self {
            Self::Spec { .. } | Self::Unparsed(_) => INVALID_SPEC,
            Self::Store(problem) => problem.reason(),
            Self::RestoreOverData(_) | Self::RestoreCaMismatch(_) | Self::RestoreReplacesCa { .. } => {
                RESTORE_REFUSED
            }
            Self::Identity(_) => CLAIM_CONFLICT,
            Self::ClaimTerminating(_) => CLAIM_TERMINATING,
            Self::OldConnectWorker(_) => CONNECT_WORKERS_STOPPING,
            Self::Missing { .. } => REFERENCE_NOT_FOUND,
            Self::UnsupportedRelease { .. } => UNSUPPORTED_RELEASE,
        }
    }
}

impl Node {
    /// Whether the node has the broker role.
    pub fn is_broker(&self) -> bool {
        self.roles.contains(&Role::Broker)
    }

    /// Whether the node has the controller role. It may not be a voter yet.
    pub fn is_controller(&self) -> bool {
        self.roles.contains(&Role::Controller)
    }

    /// The address for Kafka requests to this node.
    pub fn address(&self, namespace: &str) -> String {
        let address = if self.is_broker() { names::replication_address } else { names::voter_address };
        address(&self.name, namespace)
    }

    /// The `podOverrides` of the broker container.
    pub fn container(&self) -> Option<&Container> {
        let containers = &self.overrides.as_ref()?.spec.as_ref()?.containers;
        containers.iter().find(|c| c.name == names::BROKER_CONTAINER)
    }
}

impl ValidatedCluster {
    /// The rack of a broker pod, from its topology label or else from the broker's registration.
    pub fn rack_of<'a>(&self, pod: &'a Pod, observed: &'a super::observe::Observed) -> Option<&'a String> {
        let label = self.rack.filter(|_| pod.labels().contains_key(names::BROKER))?.as_str();
        let registered = || observed.registered_racks.get(&names::pool_and_id(pod)?.1.0)?.as_ref();
        pod.labels().get(label).or_else(registered)
    }

    /// Whether a security setting has this enforcement mode.
    pub fn has_enforcement_mode(&self, setting: &str, mode: EnforcementMode) -> bool {
        self.enforcement_modes.get(setting) == Some(&mode)
    }

    /// Whether the spec enables any security setting.
    pub fn is_secured(&self) -> bool {
        self.enforcement_modes.values().any(|mode| *mode != EnforcementMode::Absent)
    }

    /// The cluster's namespace and name.
    pub fn key(&self) -> ClusterKey {
        ClusterKey { namespace: self.namespace.clone(), name: self.name.clone() }
    }

    /// The nodes with the controller role.
    pub fn controllers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| n.is_controller())
    }

    /// The nodes with the broker role.
    pub fn brokers(&self) -> impl Iterator<Item = &Node> {
        self.nodes.iter().filter(|n| n.is_broker())
    }
}
