//! The resources that the simulated user applies.

use super::{admission::TEAM_LABEL, api::Key, kubelet::MISSING_IMAGE, listeners::Layout};
use serde_json::{Value, json};

pub const NAMESPACE: &str = "shop";
pub const CLUSTER: &str = "demo";
/// The name of the backup's `KafkaObjectStore` and of its Secret.
pub const BACKUP_STORE: &str = "main";
/// A key pair that protects only simulated Secrets.
pub const BACKUP_PUBLIC_KEY: &str = "age18jvgpzzwvsqz9pj3c0crr5w4tqlfaxaylzpnjnkxgduyn2jvzynqxyfsqm";
pub const BACKUP_PRIVATE_KEY: &str =
    "AGE-SECRET-KEY-1AX42ZFUL9GYKHSVG9DSNNQ74SD5L42A54E24FR82XKCDCD308XTS4RJ4GC";
/// A broker property that needs a restart, and one that does not.
pub const STATIC: &str = "log.retention.hours";
pub const DYNAMIC: &str = "message.max.bytes";
pub const TOPIC_NAMES: [&str; 3] = ["orders", "payments", "audit"];
/// The last one authenticates with a certificate.
pub const USER_NAMES: [&str; 3] = ["ada", "bob", "carol"];

pub fn key(kind: &str, name: &str) -> Key {
    Key::new(kind, NAMESPACE, name)
}

/// The parameters of the `KafkaCluster` manifest.
#[derive(Clone, Debug, Default)]
pub struct Spec {
    pub replicas: usize,
    pub is_secured: bool,
    pub static_value: usize,
    pub dynamic_value: usize,
    pub has_typo: bool,
    pub is_unparsable: bool,
    pub has_missing_image: bool,
    pub memory_request: Option<&'static str>,
    /// The StorageClass of the first volume of the pool `main`.
    pub class: Option<&'static str>,
    /// The StorageClass of a second volume.
    pub added_volume_class: Option<&'static str>,
    pub has_node_selector: bool,
    pub has_team_label: bool,
    pub needs_approval: bool,
    pub is_rollout_paused: bool,
    pub is_hibernated: bool,
    pub ca_generation: usize,
    pub is_ephemeral: bool,
    /// The size of a controller-only pool with PVCs. If it is zero, the brokers are the controllers.
    pub controllers: usize,
    /// The domain of a `gateway` listener's host names.
    pub gateway_domain: Option<&'static str>,
    /// The Gateways in that listener's `parentRefs`. Empty means `edge`.
    pub gateway_parents: Vec<&'static str>,
    /// A further listener.
    pub extra_listener: Option<Value>,
    pub listener_layout: Layout,
    pub has_racks: bool,
    pub has_backup: bool,
    pub has_backup_key: bool,
    /// `spec.backup.startEmpty`.
    pub starts_empty: bool,
    pub backup_interval: Option<&'static str>,
    /// `spec.restore`.
    pub restore: Option<Value>,
}

impl Spec {
    pub fn manifest(&self) -> Value {
        let mut spec = json!({
            "nodePools": [{"name": "main", "roles": ["broker", "controller"], "replicas": self.replicas,
                "storage": {"deletionPolicy": "Retain", "volumes": [{"id": 0, "size": "5Gi"}]}}],
            "listeners": [{"name": "internal", "port": 9092, "type": "internal"}],
            "config": {STATIC: self.static_setting(), DYNAMIC: self.dynamic_setting()},
            "rollout": {"approval": if self.needs_approval { "manual" } else { "automatic" }},
            "mode": if self.is_hibernated { "paused" } else { "running" },
        });

        if self.controllers > 0 {
            let pool = json!({"name": "quorum", "roles": ["controller"], "replicas": self.controllers,
                "storage": spec["nodePools"][0]["storage"]});
            spec["nodePools"][0]["roles"] = json!(["broker"]);
            spec["nodePools"].as_array_mut().unwrap().push(pool);
        }
        if self.is_ephemeral {
            spec["nodePools"][0]["storage"] = json!({"type": "ephemeral"});
        }

        if self.is_secured {
            spec["listeners"][0]["tls"] = json!(true);
            spec["listeners"][0]["authentication"] = json!({"type": "scram-sha-512"});
            let mutual = json!({"name": "mutual", "port": 9093, "type": "internal", "tls": true,
                "authentication": {"type": "tls"}});
            spec["listeners"].as_array_mut().unwrap().push(mutual);
            spec["authorization"] = json!({"type": "simple"});
        }
        spec["listeners"].as_array_mut().unwrap().extend(self.extra_listener.clone());
        spec["listeners"].as_array_mut().unwrap().extend(self.listener_layout.listeners());
        if let Some(domain) = self.gateway_domain {
            spec["listeners"].as_array_mut().unwrap().push(gateway_listener(domain, &self.gateway_parents));
        }

        if self.is_rollout_paused {
            spec["rollout"]["paused"] = json!(true);
        }
        if self.has_racks {
            spec["rack"] = json!({});
        }
        if self.has_backup {
            spec["backup"] = json!({"store": BACKUP_STORE});
        }
        if self.has_backup && self.has_backup_key {
            spec["backup"]["publicKeys"] = json!([BACKUP_PUBLIC_KEY]);
        }
        if self.starts_empty {
            spec["backup"]["startEmpty"] = json!(true);
        }
        if let Some(interval) = self.backup_interval {
            spec["backup"]["interval"] = json!(interval);
        }
        if let Some(restore) = &self.restore {
            spec["restore"] = restore.clone();
        }
        if self.ca_generation > 0 {
            spec["security"] = json!({"clusterCa": {"generation": self.ca_generation}});
        }

        if self.has_typo {
            spec["config"]["log.retention.huors"] = json!(1);
        }
        if self.is_unparsable {
            spec["networkPolicies"] = json!("of-a-later-release");
        }
        if self.has_missing_image {
            spec["image"] = json!(MISSING_IMAGE);
        }

        self.add_pod_settings(&mut spec);
        resource("KafkaCluster", &spec)
    }

    fn add_pod_settings(&self, spec: &mut Value) {
        if let Some(memory) = self.memory_request {
            spec["resources"] = json!({"requests": {"memory": memory}});
        }
        if let Some(class) = self.class {
            spec["nodePools"][0]["storage"]["volumes"][0]["class"] = json!(class);
        }
        if let Some(class) = self.added_volume_class {
            let volumes = spec["nodePools"][0]["storage"]["volumes"].as_array_mut().unwrap();
            volumes.push(json!({"id": 1, "size": "5Gi", "class": class}));
        }
        if self.has_node_selector {
            spec["pods"]["nodeSelector"] = json!({"disk": "fast"});
        }
        if self.has_team_label {
            spec["pods"]["metadata"]["labels"] = json!({TEAM_LABEL: "shop"});
        }
    }

    pub fn static_setting(&self) -> String {
        (72 + self.static_value).to_string()
    }

    pub fn dynamic_setting(&self) -> String {
        (1_000_000 + self.dynamic_value).to_string()
    }
}

/// Without `parents`, the listener uses the Gateway `edge`.
pub fn gateway_listener(domain: &str, parents: &[&str]) -> Value {
    let parents: &[&str] = if parents.is_empty() { &["edge"] } else { parents };
    let parents: Vec<_> = parents.iter().map(|name| json!({"name": name})).collect();
    let hosts = json!({"bootstrap": format!("kafka.{domain}"), "broker": format!("b{{id}}.{domain}")});
    json!({"name": "edge", "port": 9094, "type": "gateway", "tls": true, "hosts": hosts,
        "authentication": {"type": "scram-sha-512"}, "parentRefs": parents})
}

/// A topic with the cluster's default replication factor.
pub fn topic(partitions: usize) -> Value {
    resource("KafkaTopic", &json!({"cluster": CLUSTER, "partitions": partitions, "deletionPolicy": "Delete"}))
}

pub fn user(name: &str) -> Value {
    let type_ = if name == USER_NAMES[2] { "tls" } else { "scram-sha-512" };
    let acls = json!([{"resource": {"type": "topic", "name": "orders"}, "operations": ["Write"]}]);
    let spec = json!({"cluster": CLUSTER, "authentication": {"type": type_},
        "authorization": {"type": "simple", "acls": acls}});
    resource("KafkaUser", &spec)
}

pub fn resource(kind: &str, spec: &Value) -> Value {
    json!({"apiVersion": "ottla.dev/v1alpha1", "kind": kind, "spec": spec})
}
