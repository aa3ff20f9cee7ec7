//! The API server: [`store`] holds the objects, [`fields`] tracks who owns which field, and [`server`]
//! answers the operator's HTTP requests and watches.
//!
//! Schemas, defaults other than that of `status`, RBAC and pagination are not modeled.

mod fields;
pub mod server;
pub mod store;

pub use store::{Actor, Change, Key, Object, Store};

pub const CLUSTERS: &str = "kafkaclusters";
pub const TOPICS: &str = "kafkatopics";
pub const USERS: &str = "kafkausers";
pub const TENANTS: &str = "kafkatenants";
pub const OBJECT_STORES: &str = "kafkaobjectstores";
pub const PVCS: &str = "persistentvolumeclaims";
pub const CONFIG_MAPS: &str = "configmaps";
pub const EVENTS: &str = "events";
pub const NAMESPACES: &str = "namespaces";
pub const PODS: &str = "pods";
pub const ROUTES: &str = "tlsroutes";
pub const SECRETS: &str = "secrets";
pub const SERVICES: &str = "services";
pub const STATEFUL_SETS: &str = "statefulsets";

/// A JSON string, or "" for anything else.
pub fn text(value: &serde_json::Value) -> &str {
    value.as_str().unwrap_or_default()
}

/// The elements of a JSON array, or none for anything else.
pub fn items(value: &serde_json::Value) -> &[serde_json::Value] {
    value.as_array().map_or(&[], Vec::as_slice)
}
