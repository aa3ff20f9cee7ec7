//! The values of [`Key::kind`](crate::Key::kind).

#![expect(missing_docs, reason = "each is the plural in the URLs of its kind")]

pub const CLUSTERS: &str = "kafkaclusters";
pub const TOPICS: &str = "kafkatopics";
pub const USERS: &str = "kafkausers";
pub const TENANTS: &str = "kafkatenants";
pub const OBJECT_STORES: &str = "kafkaobjectstores";
pub const PVCS: &str = "persistentvolumeclaims";
pub const CONFIG_MAPS: &str = "configmaps";
pub const CRDS: &str = "customresourcedefinitions";
pub const EVENTS: &str = "events";
pub const NAMESPACES: &str = "namespaces";
pub const PODS: &str = "pods";
pub const ROUTES: &str = "tlsroutes";
pub const SECRETS: &str = "secrets";
pub const SERVICES: &str = "services";
pub const STATEFUL_SETS: &str = "statefulsets";
