//! Merges the exported record of tenants' users into one that another cluster has left (docs/formats.md).

use serde_json::{Map, Value};

use crate::object::{set, text};

/// The ConfigMap `present` for a restore of the cluster with the ID `source`.
pub(super) fn merged(present: &Value, exported: &Value, source: &str) -> Value {
    let mut record = present.clone();
    // That cluster's own record is newer than its export.
    if entries(present, "/data/grants").get("clusterId").and_then(Value::as_str) == Some(source) {
        return record;
    }

    let mut users = entries(present, "/data/users");
    for (name, exported_user) in entries(exported, "/data/users") {
        let expires = expiry(&exported_user);
        let user = users.entry(name).or_insert(exported_user);
        // A revocation must outlast the certificates of both clusters.
        if expires > expiry(user) {
            set(user, &["expires"], expires.into());
        }
    }
    set(&mut record, &["data", "users"], Value::Object(users).to_string().into());

    // The other cluster's grants never applied to the restored data.
    if let Some(grants) = exported.pointer("/data/grants") {
        set(&mut record, &["data", "grants"], grants.clone());
    }
    record
}

/// Damaged JSON counts as empty, as it does for the operator.
fn entries(record: &Value, pointer: &str) -> Map<String, Value> {
    serde_json::from_str(text(record, pointer)).unwrap_or_default()
}

fn expiry(user: &Value) -> Option<i64> {
    user.get("expires")?.as_i64()
}
