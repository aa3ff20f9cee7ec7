//! Pod settings, for the whole cluster (`spec.pods`) and for a pool (`nodePools[].pods`).
//!
//! Labels, annotations, node selectors, environment variables and volumes merge by key. For other fields, the
//! pool's value replaces the cluster's. Any change causes a rolling restart.

use k8s_openapi::apimachinery::pkg::api::resource::Quantity;
use kube::KubeSchema;
use schemars::{JsonSchema, Schema, SchemaGenerator, json_schema};
use serde::{Deserialize, Deserializer, Serialize};
use std::collections::BTreeMap;

/// Additional labels and annotations.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.labels) || self.labels.all(k, !k.startsWith('ottla.dev/') && !(k in ['app.kubernetes.io/name', 'app.kubernetes.io/instance', 'app.kubernetes.io/managed-by']))")
        .message("metadata.labels: ottla.dev/* and app.kubernetes.io/name, instance and managed-by are reserved for the operator"),
    validation = Rule::new("!has(self.annotations) || self.annotations.all(k, !k.startsWith('ottla.dev/'))")
        .message("metadata.annotations: ottla.dev/* is reserved for the operator"),
)]
pub struct Metadata {
    /// Additional labels.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "labels_schema")]
    pub labels: BTreeMap<String, String>,
    /// Additional annotations.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "annotations_schema")]
    pub annotations: BTreeMap<String, String>,
}

impl Metadata {
    /// Neither labels nor annotations.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

/// Additional pod settings.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
pub struct PodSettings {
    /// Labels and annotations for the pods.
    #[serde(default, skip_serializing_if = "Metadata::is_empty")]
    pub metadata: Metadata,

    /// Labels that a Kubernetes node must have to run the pods.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    #[schemars(schema_with = "labels_schema")]
    pub node_selector: BTreeMap<String, String>,

    /// Tolerations for node taints. Default: none.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 32))]
    pub tolerations: Option<Vec<Toleration>>,

    /// Affinity rules. `{}` disables the default, a preferred anti-affinity across zones.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub affinity: Option<AffinitySettings>,

    /// Spread constraints, applied separately to brokers and dedicated controllers. An empty list disables
    /// the default, a best-effort spread across Kubernetes nodes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[x_kube(
        validation = Rule::new("self.all(c, self.exists_one(o, o.topologyKey == c.topologyKey && o.whenUnsatisfiable == c.whenUnsatisfiable))")
            .message("pods.topologySpreadConstraints: two constraints have the same topologyKey and whenUnsatisfiable"),
    )]
    pub topology_spread_constraints: Option<Vec<Spread>>,

    /// PriorityClass of the pods. Default: the default PriorityClass.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub priority_class_name: Option<String>,

    /// Secrets for pulling images from a private registry.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub image_pull_secrets: Option<Vec<SecretName>>,

    /// ServiceAccount of the pods. Its token is not mounted. Default: `default`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub service_account_name: Option<String>,

    /// Seconds allowed for a graceful shutdown (leader handover and flush). Default: `120`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 10, max = 86400))]
    pub termination_grace_period_seconds: Option<i64>,

    /// Environment variables of the broker container. Set broker properties in `spec.config` instead.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 64))]
    #[x_kube(merge_strategy = ListMerge::Map(vec!["name".into()]))]
    pub env: Vec<Variable>,

    /// Additional volumes to mount in the broker container. Data volumes belong in `storage`.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    #[schemars(length(max = 16))]
    #[x_kube(
        merge_strategy = ListMerge::Map(vec!["name".into()]),
        validation = Rule::new("self.all(v, self.exists_one(o, o.mountPath == v.mountPath))")
            .message("pods.volumes[].mountPath: two volumes are mounted at the same path"),
    )]
    pub volumes: Vec<ExtraVolume>,

    /// Timing of the liveness probe. Default: every 10 seconds, 6 failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub liveness_probe: Option<ProbeSettings>,

    /// Timing of the readiness probe. Default: every second, 5 failures.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub readiness_probe: Option<ProbeSettings>,
}

/// A Kubernetes toleration.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.operator) || self.operator != 'Exists' || !has(self.value)")
        .message("pods.tolerations[]: value must not be set when operator is Exists"),
    validation = Rule::new("has(self.key) || (has(self.operator) && self.operator == 'Exists')")
        .message("pods.tolerations[]: operator must be Exists when key is not set"),
    validation = Rule::new("!has(self.tolerationSeconds) || (has(self.effect) && self.effect == 'NoExecute')")
        .message("pods.tolerations[].tolerationSeconds is only allowed with effect NoExecute"),
)]
pub struct Toleration {
    /// Taint key to match. Default: all keys.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(min = 1, max = 317))]
    pub key: Option<String>,
    /// Match operator. The CRD shows the description of the enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub operator: Option<TolerationOperator>,
    /// Taint value to match.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 63))]
    pub value: Option<String>,
    /// Taint effect to match. The CRD shows the description of the enum.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub effect: Option<Effect>,
    /// Seconds to tolerate a `NoExecute` taint. Default: forever.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0))]
    pub toleration_seconds: Option<i64>,
}

/// `Equal` matches key and value, `Exists` only the key. Default: `Equal`.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum TolerationOperator {
    /// Key and value are the same.
    Equal,
    /// The key is the same.
    Exists,
}

/// Taint effect to match. Default: all effects.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum Effect {
    /// New pods are not scheduled on the node.
    NoSchedule,
    /// The scheduler avoids the node.
    PreferNoSchedule,
    /// Running pods are evicted too.
    NoExecute,
}

/// Kubernetes affinity rules.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct AffinitySettings {
    /// A Kubernetes `NodeAffinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub node_affinity: Option<serde_json::Value>,
    /// A Kubernetes `PodAffinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub pod_affinity: Option<serde_json::Value>,
    /// A Kubernetes `PodAntiAffinity`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub pod_anti_affinity: Option<serde_json::Value>,
}

/// A topology spread constraint.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct Spread {
    /// Maximum difference in pod count between two topology domains.
    #[schemars(range(min = 1))]
    pub max_skew: i32,
    /// Node label that defines the topology domains.
    #[schemars(length(min = 1, max = 317))]
    pub topology_key: String,
    /// If the constraint cannot be met, `DoNotSchedule` leaves the pod pending and `ScheduleAnyway` schedules
    /// it.
    pub when_unsatisfiable: WhenUnsatisfiable,
}

/// Action when a spread constraint cannot be met.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
pub enum WhenUnsatisfiable {
    /// The pod stays pending.
    DoNotSchedule,
    /// The pod is scheduled anyway.
    ScheduleAnyway,
}

impl WhenUnsatisfiable {
    /// The value in a pod spec.
    pub fn as_str(self) -> &'static str {
        match self {
            Self::DoNotSchedule => "DoNotSchedule",
            Self::ScheduleAnyway => "ScheduleAnyway",
        }
    }
}

/// A Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct SecretName {
    /// Secret name.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub name: String,
}

/// An environment variable.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("has(self.value) != has(self.valueFrom)")
        .message("pods.env[]: set exactly one of value and valueFrom"),
    validation = Rule::new("!self.name.startsWith('KAFKA_') || has(self.valueFrom)")
        .message("pods.env[]: a KAFKA_* variable must use valueFrom; set literal values in spec.config"),
    validation = Rule::new("!(self.name in ['HOST_IP', 'OTTLA_POD_IP', 'KAFKA_ADVERTISED_LISTENERS', 'KAFKA_BROKER_RACK', 'KAFKA_NODE_ID', 'KAFKA_PROCESS_ROLES', 'KAFKA_LISTENERS', 'KAFKA_LOG_DIRS'])")
        .message("pods.env[].name: this variable is set by the operator"),
)]
pub struct Variable {
    /// Variable name. `KAFKA_` variables require `valueFrom`.
    #[schemars(regex(pattern = r"^[A-Za-z_][A-Za-z0-9_]*$"), length(max = 253))]
    pub name: String,
    /// Literal value. `$(NAME)` expands to another variable.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(length(max = 8192))]
    pub value: Option<String>,
    /// Source of the value. Set exactly one field.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub value_from: Option<VariableSource>,
}

/// Source of an environment variable's value.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.configMapKeyRef), has(self.secretKeyRef), has(self.fieldRef), has(self.resourceFieldRef)].exists_one(is, is)")
        .message("pods.env[].valueFrom: set exactly one of configMapKeyRef, secretKeyRef, fieldRef, resourceFieldRef"),
)]
pub struct VariableSource {
    /// A key of a ConfigMap.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub config_map_key_ref: Option<KeySelector>,
    /// A key of a Secret.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub secret_key_ref: Option<KeySelector>,
    /// A pod field, as a Kubernetes `ObjectFieldSelector`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub field_ref: Option<serde_json::Value>,
    /// A container resource, as a Kubernetes `ResourceFieldSelector`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub resource_field_ref: Option<serde_json::Value>,
}

/// A key of a ConfigMap or Secret in the same namespace.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize, JsonSchema)]
pub struct KeySelector {
    /// ConfigMap or Secret name.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9.]*[a-z0-9])?$"), length(max = 253))]
    pub name: String,
    /// Key to read.
    #[schemars(length(min = 1, max = 253))]
    pub key: String,
    /// Whether the key may be missing. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub optional: Option<bool>,
}

/// A volume and its mount. Set exactly one volume source.
#[derive(KubeSchema, Clone, Debug, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("[has(self.configMap), has(self.secret), has(self.projected), has(self.emptyDir), has(self.persistentVolumeClaim), has(self.csi)].exists_one(is, is)")
        .message("pods.volumes[]: set exactly one of configMap, secret, projected, emptyDir, persistentVolumeClaim, csi"),
    validation = Rule::new("!(self.name in ['config', 'admin']) && !self.name.startsWith('data-')")
        .message("pods.volumes[].name: config, admin and data-* are reserved for the operator"),
    validation = Rule::new("!self.mountPath.contains('/..') && !['/var/lib/ottla', '/etc/ottla', '/etc/ottla-admin', '/usr'].exists(own, self.mountPath == own || self.mountPath.startsWith(own + '/'))")
        .message("pods.volumes[].mountPath must not contain '/..' or be under /var/lib/ottla, /etc/ottla, /etc/ottla-admin or /usr, which are reserved"),
)]
pub struct ExtraVolume {
    /// Volume name, unique in the pod.
    #[schemars(regex(pattern = r"^[a-z0-9]([-a-z0-9]*[a-z0-9])?$"), length(max = 63))]
    pub name: String,
    /// Absolute path in the container.
    #[schemars(regex(pattern = r"^(/[A-Za-z0-9_.-]+)+$"), length(max = 256))]
    pub mount_path: String,
    /// Path within the volume to mount. Default: its root.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(
        regex(pattern = r"^[A-Za-z0-9_-][A-Za-z0-9_.-]*(/[A-Za-z0-9_-][A-Za-z0-9_.-]*)*$"),
        length(max = 256)
    )]
    pub sub_path: Option<String>,
    /// Mounts the volume read-only. Default: `false`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    pub read_only: Option<bool>,
    /// A `ConfigMapVolumeSource`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub config_map: Option<serde_json::Value>,
    /// A `SecretVolumeSource`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub secret: Option<serde_json::Value>,
    /// A `ProjectedVolumeSource`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub projected: Option<serde_json::Value>,
    /// An `EmptyDirVolumeSource`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub empty_dir: Option<serde_json::Value>,
    /// A `PersistentVolumeClaimVolumeSource`. All pods share this PVC.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub persistent_volume_claim: Option<serde_json::Value>,
    /// A `CSIVolumeSource`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(schema_with = "super::open_object_schema")]
    pub csi: Option<serde_json::Value>,
}

/// Timing of a probe. The operator sets its endpoint.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize, JsonSchema)]
#[serde(rename_all = "camelCase")]
pub struct ProbeSettings {
    /// Seconds before the first probe. Default: `0`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 0, max = 3600))]
    pub initial_delay_seconds: Option<i32>,
    /// Seconds between probes.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 300))]
    pub period_seconds: Option<i32>,
    /// Probe timeout in seconds. Default: `2`.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 300))]
    pub timeout_seconds: Option<i32>,
    /// Consecutive failures after which the probe fails.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    #[schemars(range(min = 1, max = 100))]
    pub failure_threshold: Option<i32>,
}

/// Resource requests and limits of a container.
#[derive(KubeSchema, Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
#[serde(rename_all = "camelCase")]
#[x_kube(
    validation = Rule::new("!has(self.requests) || !has(self.limits) || self.requests.all(k, !(k in self.limits) || quantity(string(self.requests[k])).compareTo(quantity(string(self.limits[k]))) <= 0)")
        .message("resources: a request must not exceed its limit"),
)]
pub struct Resources {
    /// Resource requests, such as `cpu` and `memory`. Write half a CPU as `500m` or `"0.5"`, with quotes.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "quantities")]
    #[schemars(schema_with = "super::quantities_schema")]
    pub requests: BTreeMap<String, Quantity>,
    /// Resource limits, such as `cpu` and `memory`. Default: none.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty", deserialize_with = "quantities")]
    #[schemars(schema_with = "super::quantities_schema")]
    pub limits: BTreeMap<String, Quantity>,
}

/// Accepts both `cpu: 2` and `cpu: "2"`.
fn quantities<'de, D: Deserializer<'de>>(deserializer: D) -> Result<BTreeMap<String, Quantity>, D::Error> {
    #[derive(Deserialize)]
    #[serde(untagged)]
    enum RawQuantity {
        Text(String),
        Number(i64),
    }

    let raw = BTreeMap::<String, RawQuantity>::deserialize(deserializer)?;
    let quantity = |raw| match raw {
        RawQuantity::Text(text) => Quantity(text),
        RawQuantity::Number(number) => Quantity(number.to_string()),
    };
    Ok(raw.into_iter().map(|(name, raw)| (name, quantity(raw))).collect())
}

pub(super) fn labels_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": { "type": "string", "maxLength": 63, "pattern": "^(([A-Za-z0-9][-A-Za-z0-9_.]*)?[A-Za-z0-9])?$" },
    })
}

pub(super) fn annotations_schema(_: &mut SchemaGenerator) -> Schema {
    json_schema!({
        "type": "object",
        "maxProperties": 32,
        "additionalProperties": { "type": "string", "maxLength": 8192 },
    })
}

impl PodSettings {
    /// Merges a pool's settings over `base`, the cluster's settings.
    #[must_use]
    pub fn merged_over(&self, base: &Self) -> Self {
        let pool = self.clone();
        Self {
            metadata: Metadata {
                labels: merged(&base.metadata.labels, pool.metadata.labels),
                annotations: merged(&base.metadata.annotations, pool.metadata.annotations),
            },
            node_selector: merged(&base.node_selector, pool.node_selector),
            tolerations: pool.tolerations.or_else(|| base.tolerations.clone()),
            affinity: pool.affinity.or_else(|| base.affinity.clone()),
            topology_spread_constraints: pool
                .topology_spread_constraints
                .or_else(|| base.topology_spread_constraints.clone()),
            priority_class_name: pool.priority_class_name.or_else(|| base.priority_class_name.clone()),
            image_pull_secrets: pool.image_pull_secrets.or_else(|| base.image_pull_secrets.clone()),
            service_account_name: pool.service_account_name.or_else(|| base.service_account_name.clone()),
            termination_grace_period_seconds: pool
                .termination_grace_period_seconds
                .or(base.termination_grace_period_seconds),
            env: merge_by_name(&base.env, pool.env, |v| &v.name),
            volumes: merge_by_name(&base.volumes, pool.volumes, |v| &v.name),
            liveness_probe: pool.liveness_probe.or(base.liveness_probe),
            readiness_probe: pool.readiness_probe.or(base.readiness_probe),
        }
    }

    /// Whether no field is set.
    pub fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

fn merged(base: &BTreeMap<String, String>, overrides: BTreeMap<String, String>) -> BTreeMap<String, String> {
    base.clone().into_iter().chain(overrides).collect()
}

/// Returns the entries of `base` that are not overridden, followed by `overrides`.
fn merge_by_name<T: Clone>(base: &[T], overrides: Vec<T>, name: impl Fn(&T) -> &String) -> Vec<T> {
    let inherited = base.iter().filter(|b| overrides.iter().all(|o| name(o) != name(b))).cloned();
    inherited.collect::<Vec<_>>().into_iter().chain(overrides).collect()
}

#[cfg(test)]
mod tests {
    use super::*;
    use serde_json::json;

    fn settings(value: serde_json::Value) -> PodSettings {
        serde_json::from_value(value).unwrap()
    }

    #[test]
    fn pool_settings_merge_keyed_fields_and_replace_the_rest() {
        let cluster = settings(json!({
            "metadata": {"labels": {"team": "shop", "tier": "data"}},
            "nodeSelector": {"disk": "fast"},
            "tolerations": [{"key": "a", "operator": "Exists"}],
            "priorityClassName": "low",
            "env": [{"name": "A", "value": "1"}, {"name": "B", "value": "1"}],
            "livenessProbe": {"periodSeconds": 20},
        }));
        let pool = settings(json!({
            "metadata": {"labels": {"tier": "quorum"}},
            "nodeSelector": {"arch": "arm"},
            "tolerations": [],
            "env": [{"name": "A", "value": "2"}],
            "livenessProbe": {"failureThreshold": 9},
        }));

        let expected = settings(json!({
            "metadata": {"labels": {"team": "shop", "tier": "quorum"}},
            "nodeSelector": {"disk": "fast", "arch": "arm"},
            "tolerations": [],
            "priorityClassName": "low",
            "env": [{"name": "B", "value": "1"}, {"name": "A", "value": "2"}],
            "livenessProbe": {"failureThreshold": 9},
        }));
        assert_eq!(pool.merged_over(&cluster), expected);
        assert_eq!(PodSettings::default().merged_over(&cluster), cluster);
        assert_eq!(cluster.merged_over(&PodSettings::default()), cluster);
    }

    #[test]
    fn quantities_may_be_numbers() {
        let resources: Resources =
            serde_json::from_value(json!({"requests": {"cpu": 2, "memory": "1Gi"}})).unwrap();
        assert_eq!(resources.requests["cpu"], Quantity("2".into()));
        assert_eq!(resources.requests["memory"], Quantity("1Gi".into()));
    }
}
