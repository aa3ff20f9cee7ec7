//! Keeps the IDs of an initial voter's PVC while that PVC is replaced, to correct its StorageClass.
//!
//! The other initial voters may have started with its directory ID, so the new PVC needs the same one. The
//! node's StatefulSet records the IDs from before the old PVC is deleted until the new one is bound. They
//! must not stay longer, because a voter that has lost its volume must never get its directory ID back.

use k8s_openapi::api::{apps::v1::StatefulSet, core::v1::PersistentVolumeClaim};
use kube::ResourceExt;
use ottla_api::names;
use serde_json::json;
use std::collections::BTreeMap;

/// The value of [`names::REPLACED_PVC`] for this PVC, or `None` if its replacement can get new IDs.
pub fn record_of(claim: &PersistentVolumeClaim) -> Option<String> {
    let annotations = claim.annotations();
    annotations.get(names::IS_INITIAL_VOTER).filter(|value| *value == "true")?;

    let ids = [names::CLUSTER_ID, names::DIRECTORY_ID, names::IS_INITIAL_VOTER];
    let ids = BTreeMap::from(ids.map(|key| (key, annotations.get(key))));
    Some(json!({"name": claim.name_any(), "annotations": ids}).to_string())
}

/// The PVC that the StatefulSet records, with only its name and IDs.
pub fn recorded_by(set: &StatefulSet) -> Option<PersistentVolumeClaim> {
    let metadata = serde_json::from_str(set.annotations().get(names::REPLACED_PVC)?).ok()?;
    Some(PersistentVolumeClaim { metadata, ..PersistentVolumeClaim::default() })
}

/// The recorded PVCs that are not among `claims`, because they are deleted and not created again yet.
pub fn missing(claims: &[PersistentVolumeClaim], sets: &[StatefulSet]) -> Vec<PersistentVolumeClaim> {
    let is_missing = |recorded: &PersistentVolumeClaim| {
        claims.iter().all(|claim| claim.metadata.name != recorded.metadata.name)
    };
    sets.iter().filter_map(recorded_by).filter(is_missing).collect()
}
