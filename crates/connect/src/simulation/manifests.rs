//! The resources that the simulated users apply.

use super::connect_model::{SINK, SOURCE};
use crate::json;
use ottla_api::KafkaCluster;
use serde_json::{Value, json};

pub const CLUSTER_NAMESPACE: &str = "kafka";
pub const TENANT_NAMESPACE: &str = "shop";
pub const PREFIX: &str = "shop.";
pub const CONNECT: &str = "pipes";
pub const PASSWORD: &str = "${dir:/mnt/secrets/db:password}";

pub fn cluster(epoch: u32, is_hibernated: bool) -> KafkaCluster {
    let listener = json!({"name": "tls", "type": "internal", "port": 9093, "tls": true, "authentication": {"type": "scram-sha-512"}});
    let spec = json!({
        "mode": if is_hibernated { "hibernated" } else { "running" },
        "nodePools": [],
        "listeners": [listener],
        "restore": (epoch > 0).then(|| json!({"store": "main"})),
        "authorization": {"type": "simple", "superUsers": ["kafka.admin"]},
    });
    let metadata = json!({"namespace": CLUSTER_NAMESPACE, "name": "demo", "uid": format!("cluster-{epoch}")});
    serde_json::from_value(
        json!({"metadata": metadata, "spec": spec, "status": {"clusterId": format!("id-{epoch}")}}),
    )
    .unwrap()
}

/// The spec of a `KafkaConnect`.
pub fn connect() -> Value {
    json!({"cluster": "demo", "clusterNamespace": CLUSTER_NAMESPACE, "replicas": 2, "secrets": ["db"]})
}

/// The spec of a source that needs the database's password.
pub fn source(topic: &str) -> Value {
    let config = json!({"topic": topic, "password": PASSWORD});
    json!({"connect": CONNECT, "class": SOURCE, "writes": [topic], "config": config})
}

pub fn sink(topic: &str) -> Value {
    json!({"connect": CONNECT, "class": SINK, "tasksMax": 2, "config": {"topics": topic}})
}

pub fn secret(password: &str) -> Value {
    json!({"data": {"password": json::secret_value(password)}})
}
