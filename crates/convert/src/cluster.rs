//! The KafkaCluster under construction, and the rules that apply to it whatever its source.

use std::collections::BTreeMap;

use ottla_api::cluster::state_listener_security;
use ottla_api::json;
use ottla_api::names::{ADMIN_PORT, CONTROLLER_PORT, HTTP_PORT, REPLICATION_PORT, bootstrap};
use serde_json::{Value, json};

use crate::field::Field;
use crate::names;
use crate::output::{put, resource};
use crate::validation::validate_broker_config;
use crate::value::Properties;

pub const MAX_REPLICAS: i64 = 1000;
pub const ZOOKEEPER_MESSAGE: &str = "ZooKeeper is replaced by KRaft controllers. A ZooKeeper cluster cannot be \
    adopted: copy its data as docs/operations/import.md describes";
pub const METRICS_MESSAGE: &str = "Prometheus metrics, including consumer lag, are built in, and there is no \
    JMX. See docs/operations/monitoring.md";
pub const RELEASE_MESSAGE: &str = "nodes run the operator's Ottla release";
const MIN_ISR: &str = "min.insync.replicas";
const RESERVED_PORTS: [i32; 4] = [CONTROLLER_PORT, REPLICATION_PORT, HTTP_PORT, ADMIN_PORT];
pub const MAX_LISTENERS: usize = 8;
pub const MAX_POOLS: usize = 16;

#[derive(Default)]
pub struct Cluster {
    pub name: String,
    pub namespace: String,
    pub pools: Vec<Pool>,
    /// The length limit for the names of Strimzi pools.
    pub max_pool_name_len: usize,
    pub listeners: Vec<Listener>,
    pub config: Properties,
    /// All other fields of the spec.
    pub spec: Value,
}

pub struct Pool {
    pub name: String,
    pub roles: Vec<&'static str>,
    /// The ID of each node in the source cluster.
    pub source_ids: Vec<i64>,
    /// Labels and annotations for the Service of each broker.
    pub service: Value,
    /// All other fields of the pool.
    pub spec: Value,
}

pub struct Listener {
    pub name: String,
    /// Kafka's name of the listener in the source cluster, in lower case.
    pub source_name: String,
    pub port: i64,
    /// Overrides by new node ID.
    pub advertised: BTreeMap<i64, Value>,
    /// All other fields of the listener.
    pub spec: Value,
}

pub struct Broker<'a> {
    pub id: i64,
    pub source_id: i64,
    pub pool: &'a Pool,
}

impl Listener {
    /// Sets a field of one broker's overrides.
    pub fn advertise(&mut self, broker: &Broker<'_>, key: &str, value: impl Into<Value>) {
        put(self.advertised.entry(broker.id).or_default(), key, value);
    }

    /// Copies the brokers' internal load balancer annotations to the listener. The operator always creates a
    /// bootstrap load balancer, which must not be public if the per-broker load balancers are internal.
    fn propagate_internal_annotations(&mut self, source: &Field<'_>) {
        let annotations =
            self.advertised.values().filter_map(|fields| fields.get("annotations")?.as_object());
        for (key, value) in annotations.flatten() {
            let scheme = value.as_str().unwrap_or_default().to_ascii_lowercase();
            let is_internal = matches!(scheme.as_str(), "internal" | "intranet" | "private")
                || key.contains("internal") && !key.contains("hostname");
            if is_internal
                && self.spec.pointer("/metadata/annotations").and_then(|shared| shared.get(key)).is_none()
            {
                source
                    .report_changed(&format!("{key} applies to all Services of the listener {}", self.name));
                put(&mut self.spec, "metadata.annotations", json!({key: value}));
            }
        }
    }

    fn to_value(&self) -> Value {
        let mut value = self.spec.clone();
        let overrides = self.advertised.iter().filter(|(_, fields)| !fields.is_null()).map(|(id, fields)| {
            let mut fields = fields.clone();
            put(&mut fields, "node", *id);
            fields
        });

        put(&mut value, "name", self.name.as_str());
        put(&mut value, "port", self.port);
        put(&mut value, "advertised", overrides.collect::<Value>());
        value
    }
}

impl Pool {
    fn is_ephemeral(&self) -> bool {
        self.spec.pointer("/storage/volumes").is_none()
    }

    fn to_value(&self) -> Value {
        let mut value = self.spec.clone();
        put(&mut value, "name", self.name.as_str());
        put(&mut value, "roles", self.roles.clone());
        put(&mut value, "replicas", self.source_ids.len());
        value
    }
}

impl Cluster {
    /// The operator numbers the nodes of a new cluster from 0, in the order of the pools.
    pub fn brokers(&self) -> Vec<Broker<'_>> {
        let nodes = self.pools.iter().flat_map(|pool| pool.source_ids.iter().map(move |id| (pool, *id)));
        let brokers = nodes.zip(0..).filter(|((pool, _), _)| pool.roles.contains(&"broker"));
        brokers.map(|((pool, source_id), id)| Broker { id, source_id, pool }).collect()
    }

    pub fn has_role(&self, role: &str) -> bool {
        self.pools.iter().any(|pool| pool.roles.contains(&role) && !pool.source_ids.is_empty())
    }

    /// Whether the operator requires mTLS on the ports between nodes.
    pub fn is_secured(&self) -> bool {
        self.spec.get("authorization").is_some()
            || self.listeners.iter().any(|listener| listener.spec.get("authentication").is_some())
    }

    pub fn node_count(&self) -> i64 {
        self.pools.iter().flat_map(|pool| &pool.source_ids).map(|_| 1).sum()
    }

    pub fn add_pool(&mut self, source: &Field<'_>, pool: Pool) {
        if self.pools.len() == MAX_POOLS {
            return source.report_invalid("a cluster can have at most 16 pools: merge some of them");
        }
        if self.pools.iter().any(|other| other.name == pool.name) {
            source.report_invalid("the pool is defined more than once: convert each environment separately");
        }

        let first = self.node_count();
        if pool.source_ids.iter().zip(first..).any(|(old, new)| *old != new) {
            source.report_changed(&format!(
                "node IDs now count up from {first}. Per-broker settings use the new IDs"
            ));
        }
        self.pools.push(pool);
    }

    /// A listener with a name and a port that this cluster can use.
    pub fn new_listener(&self, source: &Field<'_>, source_name: &str, kind: &str, port: i64) -> Listener {
        let name = names::listener(source, source_name);
        if self.listeners.iter().any(|other| other.name == name) {
            source.report_invalid(&format!("another listener is also named {name}: rename one"));
        }

        let is_free = |port: &i64| {
            *port >= 1024
                && !RESERVED_PORTS.map(i64::from).contains(port)
                && self.listeners.iter().all(|other| other.port != *port)
        };
        let free_port = std::iter::once(port).chain(19092..).find(is_free).unwrap_or(port);
        if free_port != port {
            source.report_changed(&format!(
                "port {port} is reserved or taken, so the listener uses {free_port}"
            ));
        }

        source.report_changed(&format!(
            "clients bootstrap from the Service {}, port {free_port}",
            bootstrap(&self.name, &name)
        ));
        let source_name = source_name.to_ascii_lowercase();
        Listener {
            name,
            source_name,
            port: free_port,
            advertised: BTreeMap::new(),
            spec: json!({"type": kind}),
        }
    }

    /// Limits a replication factor to the number of brokers, because no topic could be created otherwise.
    pub fn limit_replicas(&self, source: &Field<'_>, replicas: i64) -> i64 {
        let brokers = self.brokers().iter().map(|_| 1).sum();
        if brokers == 0 || replicas <= brokers {
            return replicas;
        }
        source.report_changed(&format!("lowered from {replicas} to {brokers}, the number of brokers"));
        brokers
    }

    /// Validates the cluster and builds the KafkaCluster. Findings are reported on `source` and `config`.
    pub fn finish(&mut self, source: &Field<'_>, config: &Field<'_>) -> Value {
        if !(1..=MAX_LISTENERS).contains(&self.listeners.len()) {
            source.report_invalid(
                "a cluster needs 1 to 8 listeners that can be converted: add or remove a listener",
            );
        }
        if !self.is_secured() {
            source.report_changed(
                "no listener authenticates clients, so the ports between nodes do not require mTLS \
                 either, and rely on a NetworkPolicy. See docs/operations/enable-security.md",
            );
        }

        self.listeners.iter_mut().for_each(|listener| listener.propagate_internal_annotations(source));
        self.separate_ephemeral_storage(source);
        self.keep_min_isr_for_two_replicas(config);
        self.report_replication_defaults(config);
        validate_broker_config(config, &self.config);

        let mut spec = self.spec.clone();
        put(&mut spec, "nodePools", self.pools.iter().map(Pool::to_value).collect::<Value>());
        put(&mut spec, "listeners", self.listeners.iter().map(Listener::to_value).collect::<Value>());
        put(&mut spec, "config", self.config.clone());
        state_listener_security(&mut spec);
        report_open_listeners(source, &spec);
        resource("KafkaCluster", &self.name, &self.namespace, spec)
    }

    /// Data on a PVC must not depend on an `emptyDir`, so the operator allows only one mix: persistent
    /// controllers with ephemeral brokers. In any other mix, the ephemeral pools get PVCs.
    fn separate_ephemeral_storage(&mut self, source: &Field<'_>) {
        let is_allowed_mix =
            |pool: &Pool| pool.roles == [if pool.is_ephemeral() { "broker" } else { "controller" }];
        if self.pools.iter().all(Pool::is_ephemeral) || self.pools.iter().all(is_allowed_mix) {
            return;
        }

        for pool in self.pools.iter_mut().filter(|pool| pool.is_ephemeral()) {
            let Some(storage) = pool.spec.get_mut("storage") else { continue };
            let size = storage.get("size").and_then(Value::as_str).unwrap_or("8Gi");
            source.report_changed(&format!(
                "the ephemeral pool {} gets PVCs of {size}, because other pools are persistent",
                pool.name
            ));
            *storage = json!({"deletionPolicy": "Delete", "volumes": [{"id": 0, "size": size}]});
        }
    }

    /// Whether the operator would require two in-sync replicas, where the source required one.
    fn raises_min_isr(&self) -> bool {
        self.brokers().len() > 2 && !self.config.contains_key(MIN_ISR)
    }

    /// Partitions with two replicas would otherwise reject writes during every restart.
    fn keep_min_isr_for_two_replicas(&mut self, source: &Field<'_>) {
        let has_two = |key: &&str| self.config.get(*key).is_some_and(|factor| *factor == 2);
        let key =
            ["default.replication.factor", "offsets.topic.replication.factor"].into_iter().find(has_two);
        if let Some(key) = key.filter(|_| self.raises_min_isr()) {
            self.config.insert(MIN_ISR.to_owned(), 1.into());
            source.report_changed(&min_isr_kept(key));
        }
    }

    /// Does the same for the spec of a KafkaTopic. `replicas` is the field that it was converted from.
    pub fn keep_topic_min_isr(&self, replicas: &Field<'_>, spec: &mut Value) {
        let has_two = spec.get("replicas").is_some_and(|count| *count == 2);
        let is_set = spec.get("config").is_some_and(|config| config.get(MIN_ISR).is_some());
        if has_two && self.raises_min_isr() && !is_set {
            put(spec, "config", json!({MIN_ISR: 1}));
            replicas.report_changed(&min_isr_kept("the topic's replication factor"));
        }
    }

    /// Strimzi and Bitnami use Kafka's replication defaults. Ottla's operator derives them from the number of
    /// brokers.
    fn report_replication_defaults(&self, source: &Field<'_>) {
        let brokers = self.brokers().len().clamp(1, 3);
        if brokers > 1 && !self.config.contains_key("default.replication.factor") {
            source.report_changed(&format!(
                "default.replication.factor defaults to {brokers} instead of 1, so new topics need more disk \
                 space"
            ));
        }
        if self.raises_min_isr() {
            source.report_changed(
                "min.insync.replicas defaults to 2 instead of 1, so a topic with 2 replicas rejects acks=all \
                 writes while a broker restarts: give it 3",
            );
        }

        for key in ["offsets.topic.replication.factor", "transaction.state.log.replication.factor"] {
            if brokers < 3 && !self.config.contains_key(key) {
                source.report_changed(&format!(
                    "{key} defaults to {brokers}, the number of brokers, instead of 3"
                ));
            }
        }
    }
}

fn min_isr_kept(factor: &str) -> String {
    format!(
        "added {MIN_ISR}: 1, the source's default, because {factor} is 2. For Ottla's safer 2, raise that to 3, \
         and remove the added line"
    )
}

/// `type: none` silences kubectl's warning, so the report has to name these listeners.
fn report_open_listeners(source: &Field<'_>, spec: &Value) {
    for listener in spec.get("listeners").and_then(Value::as_array).into_iter().flatten() {
        if json::text(listener, "/authentication/type") == "none" {
            source.report_changed(&format!(
                "the external listener {} has no authentication, so any client that reaches it can connect. \
                 It got authentication: {{type: none}}",
                json::text(listener, "/name")
            ));
        }
    }
}
