//! Merges the exported `tenant-users` ConfigMap, which tracks the tenants' users, into a ConfigMap left
//! behind by another cluster of the same name (docs/formats.md).

use serde_json::{Map, Value};

use crate::object::{set, text};

/// Returns `existing`, updated for a restore of the cluster `source_cluster_id`.
pub(super) fn merged(present: &Value, exported: &Value, source: &str) -> Value {
    let mut record = present.clone();
    // If the ConfigMap belongs to the cluster being restored, it is newer than the export.
    if entries(present, "/data/grants").get("clusterId").and_then(Value::as_str) == Some(source) {
        return record;
    }

    let mut users = entries(present, "/data/users");
    for (name, exported_user) in entries(exported, "/data/users") {
        let expires = expiry(&exported_user);
        let user = users.entry(name).or_insert(exported_user);
        // Keep the later expiry: a revocation must last until the user's certificates from both clusters have
        // expired.
        if expires > expiry(user) {
            set(user, &["expires"], expires.into());
        }
    }
    set(&mut record, &["data", "users"], Value::Object(users).to_string().into());

    // `grants` describes the other cluster's tenants, which never applied to the restored data.
    if let Some(grants) = exported.pointer("/data/grants") {
        set(&mut record, &["data", "grants"], grants.clone());
    }
    record
}

/// Invalid JSON is treated as empty, as in the operator.
fn entries(record: &Value, pointer: &str) -> Map<String, Value> {
    serde_json::from_str(text(record, pointer)).unwrap_or_default()
}

fn expiry(user: &Value) -> Option<i64> {
    user.get("expires")?.as_i64()
}
