//! Resources for tests.

mod secret_store;

pub use secret_store::SecretStore;

use crate::{
    cluster::{
        observe::Observed,
        spec::{Invalid, ValidatedCluster, validate},
    },
    context::{Backoff, ClusterStates, Context, PodIds, report::Events},
    kafka::Pool,
    kube_nodes,
    lease::Leadership,
    metadata::Metadata,
    telemetry::Metrics,
    topic::resource::{Topic, WatchedTopic},
    triggers::Triggers,
    write::Writer,
};
use k8s_openapi::api::core::v1::PersistentVolumeClaim;
use kube::Client;
use ottla_api::{KafkaCluster, KafkaTenant, KafkaUser, ids::Uuid};
use serde_json::{Value, json};
use std::sync::Arc;
use tokio_util::sync::CancellationToken;

/// The manifest of a single-node cluster, with `change` applied to its spec.
pub fn cluster_json(change: impl FnOnce(&mut Value)) -> Value {
    let mut spec = json!({
        "nodePools": [{
            "name": "main",
            "roles": ["broker", "controller"],
            "replicas": 1,
            "storage": {"deletionPolicy": "Retain", "volumes": [{"id": 0, "size": "5Gi"}]},
        }],
        "listeners": [
            {"name": "internal", "port": 9092, "type": "internal", "protocol": "PLAINTEXT"},
            {"name": "external", "port": 9094, "type": "nodeport", "protocol": "PLAINTEXT",
                "tls": false, "authentication": {"type": "none"}},
        ],
        "config": {"log.retention.hours": 72, "auto.create.topics.enable": false},
    });
    change(&mut spec);
    json!({
        "apiVersion": "ottla.dev/v1alpha1",
        "kind": "KafkaCluster",
        "metadata": {"name": "demo", "namespace": "shop", "uid": "uid-demo", "generation": 1},
        "spec": spec,
    })
}

/// The parsed form of `cluster_json`.
pub fn cluster(change: impl FnOnce(&mut Value)) -> KafkaCluster {
    serde_json::from_value(cluster_json(change)).unwrap()
}

/// A cluster of combined nodes with ephemeral storage.
pub fn ephemeral_cluster(replicas: i32) -> KafkaCluster {
    cluster(|spec| {
        spec["nodePools"][0]["replicas"] = json!(replicas);
        spec["nodePools"][0]["storage"] = json!({"type": "ephemeral"});
    })
}

/// Generates the IDs 1, 2, 3 and so on.
pub fn ids() -> impl FnMut() -> Uuid {
    let mut last = 0;
    move || {
        last += 1;
        Uuid::from_bytes([last; 16])
    }
}

/// Validates `cluster`, assigning sequential IDs.
pub fn validated(cluster: &KafkaCluster, observed: &Observed) -> Result<ValidatedCluster, Invalid> {
    validate::validate(cluster, observed, "ottla-broker:1", ids())
}

/// The PVCs that the first reconciliation of `cluster` creates.
pub fn initial_pvcs(cluster: &KafkaCluster) -> Vec<PersistentVolumeClaim> {
    let validated = validated(cluster, &Observed::default()).unwrap();
    crate::cluster::build::prerequisites(&validated, &Observed::default()).pvcs
}

/// The cached form of a `KafkaTopic` of cluster `demo`.
pub fn topic(name: &str, age: i64, spec: &Value) -> Topic {
    parsed_topic(resource("KafkaTopic", "shop", name, age, spec.clone()))
}

/// Converts a `KafkaTopic` manifest to its cached form.
pub fn parsed_topic(object: Value) -> Topic {
    serde_json::from_value::<WatchedTopic>(object).unwrap().into_topic().unwrap().1
}

/// A user resource of cluster `demo`.
pub fn user(name: &str, age: i64, spec: &Value) -> KafkaUser {
    serde_json::from_value(resource("KafkaUser", "shop", name, age, spec.clone())).unwrap()
}

/// A cluster that enforces ACLs, with the super user `red.root`.
pub fn secured_cluster() -> KafkaCluster {
    let mut json =
        cluster_json(|spec| spec["authorization"] = json!({"type": "simple", "superUsers": ["red.root"]}));
    json["status"] = json!({"security": {"protections": {"authorization": "Enforced"}}});
    serde_json::from_value(json).unwrap()
}

/// A tenant of cluster `demo`. Unless `spec` says otherwise, its name is also its namespace and its prefix.
pub fn tenant(name: &str, age: i64, spec: &Value) -> KafkaTenant {
    let mut full_spec = json!({"cluster": "demo", "namespaces": [name], "prefix": format!("{name}.")});
    full_spec.as_object_mut().unwrap().extend(spec.as_object().unwrap().clone());
    serde_json::from_value(resource("KafkaTenant", "shop", name, age, full_spec)).unwrap()
}

/// A resource in another namespace that refers to cluster `demo`.
pub fn tenant_resource(kind: &str, namespace: &str, name: &str, age: i64, spec: &Value) -> Value {
    let mut spec = spec.clone();
    spec["clusterNamespace"] = json!("shop");
    resource(kind, namespace, name, age, spec)
}

fn resource(kind: &str, namespace: &str, name: &str, age: i64, mut spec: Value) -> Value {
    spec["cluster"] = json!("demo");
    let created = jiff::Timestamp::from_second(1_000_000 - age).unwrap().to_string();
    let metadata = json!({"name": name, "namespace": namespace, "uid": format!("uid-{name}"), "generation": 1,
        "creationTimestamp": created});
    json!({"apiVersion": "ottla.dev/v1alpha1", "kind": kind, "metadata": metadata, "spec": spec})
}

/// A reconciler context that uses `client` for the API server.
pub fn context(client: Client) -> Context {
    let leadership = Leadership::always();
    let metrics = Arc::new(Metrics::default());
    let clusters = ClusterStates::default();
    Context {
        writer: Writer::new(client.clone(), leadership.clone(), Arc::clone(&metrics)),
        events: Events::new(client.clone(), "test"),
        default_image: "ottla-broker:1".to_owned(),
        namespace: None,
        operator_image: ottla_connect::OperatorImage::default(),
        prometheus_namespaces: Vec::new(),
        connect_scopes: vec![Some("shop".to_owned())],
        pod_ids: PodIds::default(),
        requires_authentication: false,
        operator: "ottla-system/ottla".to_owned(),
        backoff: Backoff::default(),
        kafka: Pool::new(leadership, Arc::clone(&metrics)),
        metadata: Metadata::new(Arc::clone(&metrics)),
        kube_nodes: kube_nodes::watch(&client, CancellationToken::new()).0,
        cluster_cache: metrics.clusters.clone(),
        clusters: clusters.clone(),
        lag_requested: tokio::sync::Notify::new(),
        secret_versions: crate::context::SecretVersions::default(),
        tenants: crate::context::TenantState::new(clusters),
        triggers: Triggers::default(),
        metrics,
    }
}

/// The observed PVCs, StatefulSets and pods of a cluster whose pods are ready.
pub fn observed_running(cluster: &KafkaCluster) -> Observed {
    let validated = validated(cluster, &Observed::default()).unwrap();
    let empty = (Observed::default(), crate::cluster::build::address::Addresses::default());
    let mut observed = Observed { pvcs: initial_pvcs(cluster), ..Observed::default() };

    for node in crate::cluster::build::workload(&validated, &empty.0, &empty.1).nodes {
        let template = node.stateful_set.spec.clone().unwrap().template;
        let mut pod = k8s_openapi::api::core::v1::Pod {
            metadata: template.metadata.unwrap(),
            spec: template.spec,
            status: Some(
                serde_json::from_value(json!({"conditions": [{"type": "Ready", "status": "True"}]})).unwrap(),
            ),
        };
        let name = node.stateful_set.metadata.name.clone().unwrap();
        pod.metadata.name = Some(ottla_api::names::pod(&name));
        observed.pods.push(pod);
        observed.stateful_sets.push(node.stateful_set);
    }
    observed
}

/// A xorshift random number generator.
pub struct TestRng(u64);

impl TestRng {
    pub fn new(seed: u64) -> Self {
        Self(seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1)
    }

    pub fn below(&mut self, bound: usize) -> usize {
        self.0 ^= self.0 << 13;
        self.0 ^= self.0 >> 7;
        self.0 ^= self.0 << 17;
        usize::try_from(self.0 >> 16).unwrap() % bound
    }

    pub fn one_in(&mut self, odds: usize) -> bool {
        self.below(odds) == 0
    }
}
