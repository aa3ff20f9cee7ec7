//! Merges the exported `tenant-users` ConfigMap, which tracks the tenants' users, into a ConfigMap left
//! behind by another cluster of the same name (docs/dev/formats.md).

use ottla_api::json::{set, text};
use serde_json::{Map, Value};

/// Returns `existing`, updated for a restore of the cluster `source_cluster_id`.
pub(super) fn merged(existing: &Value, exported: &Value, source_cluster_id: &str) -> Value {
    let mut config_map = existing.clone();
    // If the ConfigMap belongs to the cluster being restored, it is newer than the export.
    if entries(existing, "/data/grants").get("clusterId").and_then(Value::as_str) == Some(source_cluster_id) {
        return config_map;
    }

    let mut users = entries(existing, "/data/users");
    for (name, exported_user) in entries(exported, "/data/users") {
        let expires = expiry(&exported_user);
        let user = users.entry(name).or_insert(exported_user);
        // Keep the later expiry: a revocation must last until the user's certificates from both clusters have
        // expired.
        if expires > expiry(user) {
            set(user, &["expires"], expires.into());
        }
    }
    set(&mut config_map, &["data", "users"], Value::Object(users).to_string().into());

    // `grants` lists the name prefixes assigned to each tenant namespace. The existing list describes the
    // other cluster, so the exported one replaces it.
    if let Some(grants) = exported.pointer("/data/grants") {
        set(&mut config_map, &["data", "grants"], grants.clone());
    }
    config_map
}

/// Invalid JSON is treated as empty, as in the operator.
fn entries(config_map: &Value, pointer: &str) -> Map<String, Value> {
    serde_json::from_str(text(config_map, pointer)).unwrap_or_default()
}

fn expiry(user: &Value) -> Option<i64> {
    user.get("expires")?.as_i64()
}
