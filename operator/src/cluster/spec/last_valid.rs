//! The last spec that passed all checks. The operator reconciles it while the current spec is rejected
//! (docs/dev/decisions/0030).
//!
//! The spec is saved in a ConfigMap. More users may write ConfigMaps than a `KafkaCluster`, so the saved spec
//! is trusted only if its digest is in the cluster's status.

use super::listener_changes::RecordedListener;
use crate::cluster::observe::Observed;
use kube::ResourceExt;
use ottla_api::{DeletionPolicy, KafkaCluster, KafkaClusterSpec, cluster::Listener, rollout::Approval};
use ottla_client::admin::fingerprint;
use std::collections::BTreeMap;

const SPEC: &str = "spec";
const UID: &str = "uid";
const GENERATION: &str = "generation";
const OLD_LISTENERS: &str = "oldListeners";

/// The ConfigMap's data.
pub type Data = BTreeMap<String, String>;

/// The data of the ConfigMap that records the spec of `cluster`.
pub fn data(cluster: &KafkaCluster) -> Data {
    // Release 0.3.0 cannot parse `type: none`, and needs this spec after a rollback of the operator.
    let listeners = cluster.spec.listeners.iter().map(Listener::normalized).collect();
    let spec = KafkaClusterSpec { listeners, ..cluster.spec.clone() };

    let entries = [
        (SPEC, serde_json::to_string(&spec).unwrap_or_default()),
        (UID, cluster.uid().unwrap_or_default()),
        (GENERATION, cluster.metadata.generation.unwrap_or_default().to_string()),
    ];
    entries.map(|(key, value)| (key.to_owned(), value)).into()
}

/// `data` with the listeners that are not exposed as its spec says.
pub fn with_listeners(mut data: Data, listeners: &[RecordedListener]) -> Data {
    data.remove(OLD_LISTENERS);
    if !listeners.is_empty() {
        data.insert(OLD_LISTENERS.to_owned(), serde_json::to_string(listeners).unwrap_or_default());
    }
    data
}

/// The listeners as they were exposed when `saved_data` was written. `spec` is the one in it.
pub fn listeners(saved_data: &Data, spec: KafkaClusterSpec) -> Vec<RecordedListener> {
    let old = saved_data.get(OLD_LISTENERS).and_then(|text| serde_json::from_str(text).ok());
    let mut all: Vec<RecordedListener> = old.unwrap_or_default();
    for listener in spec.listeners {
        if all.iter().all(|recorded| recorded.listener.name != listener.name) {
            all.push(RecordedListener { listener, is_closed: false, is_held: false });
        }
    }
    all
}

/// The SHA-256 digest of the ConfigMap's data.
pub fn digest(data: &Data) -> String {
    fingerprint(&serde_json::to_vec(data).unwrap_or_default())
}

/// The digests in the status of `cluster`.
pub fn digests(cluster: &KafkaCluster) -> &[String] {
    cluster.status.as_ref().map_or(&[], |status| &status.last_valid_spec_digests)
}

/// The ConfigMap's data, not yet verified. Data saved for an earlier `KafkaCluster` of the same name is
/// ignored.
pub fn read_saved_data<'a>(cluster: &KafkaCluster, observed: &'a Observed) -> Option<&'a Data> {
    let data = observed.last_valid_spec.as_ref()?.data.as_ref()?;
    (data.get(UID) == cluster.metadata.uid.as_ref()).then_some(data)
}

/// `cluster` with the spec and generation from `saved_data`, if its digest is among `digests`.
pub fn of(cluster: &KafkaCluster, saved_data: &Data, digests: &[String]) -> Option<KafkaCluster> {
    let spec = saved_data.get(SPEC).filter(|_| digests.contains(&digest(saved_data)))?;
    let mut last = KafkaCluster { spec: serde_json::from_str(spec).ok()?, ..cluster.clone() };
    last.metadata.generation = saved_data.get(GENERATION)?.parse().ok();
    copy_safety_settings(&mut last.spec, &cluster.spec);
    Some(last)
}

/// Copies the safety settings from the rejected spec, so that an unrelated typo cannot keep a user from
/// pausing a rollout or retaining PVCs.
fn copy_safety_settings(last: &mut KafkaClusterSpec, rejected: &KafkaClusterSpec) {
    last.rollout.paused |= rejected.rollout.paused;
    if rejected.rollout.approval == Approval::Manual {
        last.rollout.approval = Approval::Manual;
    }

    for pool in &mut last.node_pools {
        let same = rejected.node_pools.iter().find(|other| other.name == pool.name);
        if same.is_some_and(|other| other.storage.deletion_policy == DeletionPolicy::Retain) {
            pool.storage.deletion_policy = DeletionPolicy::Retain;
        }
    }
}
