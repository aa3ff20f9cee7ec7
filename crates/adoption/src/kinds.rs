//! Resource types as `PLURAL.GROUP`. Short names are ambiguous while both operators are installed.
#![allow(missing_docs, reason = "each value documents its name")]

pub const CLUSTERS: &str = "kafkaclusters.ottla.dev";
pub const TOPICS: &str = "kafkatopics.ottla.dev";
pub const USERS: &str = "kafkausers.ottla.dev";
pub const STRIMZI_KAFKAS: &str = "kafkas.kafka.strimzi.io";
pub const STRIMZI_POOLS: &str = "kafkanodepools.kafka.strimzi.io";
pub const STRIMZI_POD_SETS: &str = "strimzipodsets.core.strimzi.io";
pub const STRIMZI_TOPICS: &str = "kafkatopics.kafka.strimzi.io";
pub const STRIMZI_USERS: &str = "kafkausers.kafka.strimzi.io";
pub const CONFIG_MAPS: &str = "configmaps";
pub const NAMESPACES: &str = "namespaces";
pub const NODES: &str = "nodes";
pub const PODS: &str = "pods";
pub const PVCS: &str = "persistentvolumeclaims";
pub const SECRETS: &str = "secrets";
pub const SERVICES: &str = "services";
pub const DEPLOYMENTS: &str = "deployments.apps";
pub const STATEFUL_SETS: &str = "statefulsets.apps";
pub const NETWORK_POLICIES: &str = "networkpolicies.networking.k8s.io";
pub const PDBS: &str = "poddisruptionbudgets.policy";
pub const HPAS: &str = "horizontalpodautoscalers.autoscaling";
pub const VPAS: &str = "verticalpodautoscalers.autoscaling.k8s.io";
pub const ADMISSION_POLICIES: &str = "validatingadmissionpolicies.admissionregistration.k8s.io";
pub const ADMISSION_BINDINGS: &str = "validatingadmissionpolicybindings.admissionregistration.k8s.io";
