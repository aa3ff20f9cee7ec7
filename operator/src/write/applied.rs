//! Remembers the last apply of each object, to skip redundant writes. A starting cluster is reconciled many
//! times, and each write costs an fsync in etcd.
//!
//! Everything but the status and server-maintained metadata is compared, so any manual change is detected and
//! reverted.

use crate::digest::digest;
use kube::{Resource, ResourceExt};
use parking_lot::Mutex;
use serde::Serialize;
use serde_json::Value;
use std::{
    collections::HashMap,
    hash::{DefaultHasher, Hash, Hasher},
    time::Duration,
};
use tokio::time::Instant;

/// A record that is unused for this long belongs to a deleted object, and is evicted.
const RECORD_TTL: Duration = Duration::from_secs(3600);

/// The last apply of each object, by UID.
#[derive(Debug, Default)]
pub struct ApplyCache(Mutex<HashMap<String, Record>>);

#[derive(Debug)]
struct Record {
    desired_digest: String,
    stored_digest: String,
    /// Hash of both objects when they last matched. It is several times cheaper than their digests.
    last_match_hash: Option<u64>,
    last_used: Instant,
}

impl ApplyCache {
    /// Records that applying `desired` resulted in `stored`.
    pub fn record<K: Resource + Serialize>(&self, desired: &K, stored: &K) {
        let Some(uid) = stored.uid() else { return };
        let record = Record {
            desired_digest: content_digest(desired),
            stored_digest: content_digest(stored),
            last_match_hash: None,
            last_used: Instant::now(),
        };

        let mut records = self.0.lock();
        records.retain(|_, record| record.last_used.elapsed() < RECORD_TTL);
        records.insert(uid, record);
    }

    /// Whether `desired` was the last object applied, and `live` has not changed since.
    pub fn is_current<K: Resource + Serialize>(&self, desired: &K, live: &K) -> bool {
        let Some(uid) = live.uid() else { return false };
        let mut hasher = DefaultHasher::new();
        [desired, live].map(|object| serde_json::to_vec(object).unwrap_or_default()).hash(&mut hasher);
        let hash = Some(hasher.finish());

        let mut records = self.0.lock();
        let record = records.get_mut(&uid).filter(|record| {
            record.last_match_hash == hash
                || (record.desired_digest == content_digest(desired)
                    && record.stored_digest == content_digest(live))
        });
        record.map(|record| (record.last_match_hash, record.last_used) = (hash, Instant::now())).is_some()
    }
}

/// The digest of an object without its status and server-maintained metadata.
fn content_digest<K: Serialize>(object: &K) -> String {
    // Go through JSON text, as requests do. Instantiating a second serializer for every kind would add half a
    // megabyte of code.
    let text = serde_json::to_vec(object).unwrap_or_default();
    let mut object: Value = serde_json::from_slice(&text).unwrap_or_default();

    if let Some(fields) = object.as_object_mut() {
        fields.remove("status");
    }
    if let Some(metadata) = object.get_mut("metadata").and_then(|value| value.as_object_mut()) {
        metadata.retain(|key, _| !["resourceVersion", "generation", "managedFields"].contains(&key.as_str()));
    }
    digest(&object)
}

#[cfg(test)]
mod tests {
    use super::*;
    use k8s_openapi::api::core::v1::Service;
    use serde_json::json;

    fn service(metadata: Value, port: i32) -> Service {
        serde_json::from_value(json!({
            "metadata": metadata, "spec": {"ports": [{"port": port}]}, "status": {"loadBalancer": {}}
        }))
        .unwrap()
    }

    #[test]
    fn object_is_current_until_the_desired_or_live_state_changes() {
        let applied = ApplyCache::default();
        let desired = service(json!({"name": "a"}), 1);
        let live =
            |version, port| service(json!({"name": "a", "uid": "u", "resourceVersion": version}), port);
        assert!(!applied.is_current(&desired, &live("1", 1)));

        applied.record(&desired, &live("1", 1));
        assert!(applied.is_current(&desired, &live("1", 1)));
        assert!(applied.is_current(&desired, &live("2", 1)), "its status has changed");
        assert!(!applied.is_current(&desired, &live("2", 2)), "edited manually");
        assert!(!applied.is_current(&service(json!({"name": "a"}), 2), &live("1", 1)), "spec changed");

        let successor = service(json!({"name": "a", "uid": "v"}), 1);
        assert!(!applied.is_current(&desired, &successor), "recreated");
    }
}
