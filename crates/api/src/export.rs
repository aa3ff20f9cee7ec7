//! Definitions shared by `kubectl ottla` and the operator for exports: the manifests and Secrets that
//! `kubectl ottla backup export` saves for disaster recovery.

use crate::{KafkaClusterSpec, names};
use serde_json::{Value, json};
use std::collections::BTreeSet;

/// Annotation of an exported `KafkaCluster`: `SECRET=FINGERPRINT` for each CA, joined by commas.
pub const RESTORE_CAS: &str = "ottla.dev/restore-cas";
/// Annotation of a `KafkaCluster`: the SHA-256 of its [`protective_settings`] at the last export.
pub const SETTINGS_EXPORTED: &str = "ottla.dev/settings-exported";
/// Label of the copy of a Secret that a restore has replaced: the name of the cluster.
pub const REPLACED_FOR: &str = "ottla.dev/replaced-for";
/// Prefix of the warning that a new, empty cluster has the same name as an existing backup.
pub const STARTED_EMPTY: &str = "this cluster started empty";
/// The keys of a CA Secret in which to look for an exported CA: the current certificate, and those before a
/// rotation.
pub const CA_LINEAGE_KEYS: [&str; 2] = [names::CA_FILE, "old.crt"];

/// The key of a CA Secret that has the `generation` for which its newest CA was generated.
pub const CA_ORIGIN_KEY: &str = "origin";
/// The fields of `spec.security` that configure the CAs, in the order of [`ca_secrets`].
pub const CA_FIELDS: [&str; 2] = ["clusterCa", "clientsCa"];

/// The Secrets with a cluster's two CAs.
pub fn ca_secrets(cluster: &str) -> [String; 2] {
    [names::cluster_ca_secret(cluster), names::clients_ca_secret(cluster)]
}

/// Whether this Secret has one of the cluster's CAs, or its truststore.
pub fn is_ca_or_truststore(cluster: &str, secret: &str) -> bool {
    secret == names::trust_secret(cluster) || ca_secrets(cluster).iter().any(|name| name == secret)
}

/// The base64 text of each certificate, without white space. Its SHA-256 is the fingerprint.
pub fn certificate_bodies(pem: &str) -> impl Iterator<Item = String> {
    let blocks = pem.split("-----BEGIN CERTIFICATE-----").skip(1);
    blocks.filter_map(|block| Some(block.split_once("-----END")?.0.split_whitespace().collect::<String>()))
}

/// The parts of a spec that decide who has access and how long records are kept. The backup does not have
/// them, so a restore sets them back to the export. Its SHA-256 is stored, so the format must not change.
pub fn protective_settings(spec: &KafkaClusterSpec) -> String {
    let listeners = spec.listeners.iter().map(|listener| {
        json!([
            listener.name,
            listener.tls(),
            listener.authentication(),
            listener.allow_from,
            listener.type_,
            listener.load_balancer_class,
            listener.load_balancer_source_ranges,
            listener.metadata.annotations,
        ])
    });
    let pools = spec.node_pools.iter().filter(|pool| !pool.config.is_empty());
    let mut settings = json!([
        spec.authorization,
        spec.security,
        Vec::from_iter(listeners),
        spec.network_policies,
        spec.config,
        Vec::from_iter(pools.map(|pool| json!([pool.name, pool.config]))),
        spec.node_config,
    ]);

    settings.sort_all_objects();
    settings.to_string()
}

/// The broker properties in a cluster's `spec` that decide when records are deleted, each as `KEY=VALUE`.
pub fn retention_settings(spec: &Value) -> Vec<String> {
    const PREFIXES: [&str; 3] = ["log.retention.", "log.local.retention.", "log.cleanup.policy"];
    let text = |value: &Value| value.as_str().map_or_else(|| value.to_string(), str::to_owned);

    let mut parents = vec![(spec, String::new())];
    for (list, id, kind) in [("nodePools", "name", "node pool"), ("nodeConfig", "node", "node")] {
        for parent in spec.get(list).and_then(Value::as_array).into_iter().flatten() {
            parents.push((parent, format!(" on {kind} {}", parent.get(id).map(text).unwrap_or_default())));
        }
    }

    let mut settings = Vec::new();
    for (parent, scope) in parents {
        for (key, value) in parent.get("config").and_then(Value::as_object).into_iter().flatten() {
            if PREFIXES.iter().any(|prefix| key.starts_with(prefix)) && !key.ends_with(".check.interval.ms") {
                settings.push(format!("{key}={}{scope}", text(value)));
            }
        }
    }
    settings
}

/// The versions of the exported objects. If any of them changes, the export is out of date.
#[derive(Debug, Default)]
pub struct ExportedVersions(BTreeSet<String>);

impl ExportedVersions {
    /// Adds a Secret, or the ConfigMap that tracks the tenants' users.
    pub fn add(&mut self, name: &str, resource_version: &str) {
        self.0.insert(format!("{name} {resource_version}\n"));
    }

    /// Adds a `KafkaTenant`, whose resource version would change with its status.
    pub fn add_tenant(&mut self, uid: &str, generation: i64) {
        self.0.insert(format!("tenant/{uid} {generation}\n"));
    }

    /// The text whose SHA-256 is in [`names::SECRETS_EXPORTED`], so its format must not change.
    pub fn into_text(self, backup_location: &str) -> String {
        String::from_iter(self.0) + backup_location
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn closing_a_load_balancer_changes_the_protective_settings() {
        let settings = |key: &str, value: Value| {
            let mut listener = json!({"name": "public", "port": 9094, "type": "loadbalancer"});
            listener[key] = value;
            let pool =
                json!({"name": "main", "replicas": 1, "roles": ["broker"], "storage": {"volumes": []}});
            let spec = json!({"nodePools": [pool], "listeners": [listener]});
            protective_settings(&serde_json::from_value(spec).unwrap())
        };

        let open = settings("port", json!(9094));
        assert_eq!(settings("port", json!(9095)), open);
        assert_eq!(settings("tls", json!(false)), open);
        assert_eq!(settings("authentication", json!({"type": "none"})), open);
        for (key, value) in [
            ("tls", json!(true)),
            ("authentication", json!({"type": "scram-sha-512"})),
            ("type", json!("internal")),
            ("loadBalancerClass", json!("example.com/internal")),
            ("loadBalancerSourceRanges", json!(["10.0.0.0/8"])),
            ("metadata", json!({"annotations": {"example.com/scheme": "internal"}})),
        ] {
            assert_ne!(settings(key, value), open, "{key}");
        }
    }
}
