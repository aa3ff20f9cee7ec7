//! Builds PVCs. Each has a fixed name, and annotations with the cluster and directory IDs. The cluster owns a
//! PVC only under `deletionPolicy: Delete`. Other annotations keep deployment tools from pruning it.

use super::names;
use crate::cluster::{
    build::pvc,
    spec::{Node, NodeVolume, ValidatedCluster, backup},
};
use k8s_openapi::{
    api::core::v1::{PersistentVolumeClaim, PersistentVolumeClaimSpec, VolumeResourceRequirements},
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use ottla_api::DeletionPolicy;
use std::collections::BTreeMap;

/// Builds the PVCs of one node. `external_listeners` is the value of [`names::EXTERNAL_LISTENERS`].
pub fn build(
    cluster: &ValidatedCluster,
    node: &Node,
    external_listeners: Option<&str>,
) -> Vec<PersistentVolumeClaim> {
    node.volumes
        .iter()
        .filter(|_| node.ephemeral.is_none())
        .map(|volume| build_pvc(cluster, node, volume, external_listeners))
        .collect()
}

fn build_pvc(
    cluster: &ValidatedCluster,
    node: &Node,
    volume: &NodeVolume,
    external_listeners: Option<&str>,
) -> PersistentVolumeClaim {
    let mut annotations = pvc::keep_annotations();
    annotations.extend(node.pvc_metadata.annotations.clone());
    annotations.extend([
        (names::CLUSTER_ID.to_owned(), cluster.cluster_id.to_string()),
        (names::DIRECTORY_ID.to_owned(), volume.directory.id.to_string()),
        (names::VOLUME.to_owned(), volume.id.to_string()),
    ]);
    if volume.sub_path.is_some() {
        annotations.insert(names::ADOPTED_AS.to_owned(), names::pvc(&node.name, volume.id));
    }
    if let Some(class) = &volume.requested_class {
        annotations.insert(names::REQUESTED_STORAGE_CLASS.to_owned(), class.clone());
    }
    if volume.directory.formatted {
        annotations.insert(names::FORMATTED.to_owned(), "true".to_owned());
    }
    if let Some(phase) = volume.directory.removal.as_str() {
        annotations.insert(names::VOLUME_REMOVAL.to_owned(), phase.to_owned());
    }
    if let Some(store) = &cluster.store {
        annotations.insert(names::STORE_LOCATION.to_owned(), store.location(cluster.cluster_id));
    }
    if let Some(restore) = &cluster.backup.restore {
        annotations.insert(names::RESTORE_TARGET.to_owned(), backup::restore_target(&restore.spec));
    }
    if let Some(listeners) = external_listeners {
        annotations.insert(names::EXTERNAL_LISTENERS.to_owned(), listeners.to_owned());
    }
    annotations.insert(names::IS_INITIAL_VOTER.to_owned(), node.is_initial_voter.to_string());

    let mut labels = node.pvc_metadata.labels.clone();
    labels.extend(names::pvc_labels(&cluster.name, &node.pool, node.id));
    let owner = match node.deletion_policy {
        DeletionPolicy::Delete => Some(vec![cluster.owner.clone()]),
        DeletionPolicy::Retain => None,
    };

    PersistentVolumeClaim {
        metadata: ObjectMeta {
            name: Some(volume.pvc_name.clone()),
            namespace: Some(cluster.namespace.clone()),
            labels: Some(labels),
            annotations: Some(annotations),
            owner_references: owner,
            ..ObjectMeta::default()
        },
        spec: Some(PersistentVolumeClaimSpec {
            access_modes: Some(vec!["ReadWriteOnce".to_owned()]),
            resources: Some(VolumeResourceRequirements {
                requests: Some(BTreeMap::from([("storage".to_owned(), volume.size.clone())])),
                limits: None,
            }),
            storage_class_name: volume.class.clone(),
            ..PersistentVolumeClaimSpec::default()
        }),
        status: None,
    }
}

/// Argo CD (on sync, application deletion and diff), Flux and Helm read these from the live object,
/// regardless of its manifest. Argo CD also honors the Helm annotation.
const KEEP_ANNOTATIONS: [(&str, &str); 4] = [
    ("argocd.argoproj.io/sync-options", "Prune=false,Delete=false"),
    ("argocd.argoproj.io/compare-options", "IgnoreExtraneous"),
    ("kustomize.toolkit.fluxcd.io/prune", "disabled"),
    ("helm.sh/resource-policy", "keep"),
];

/// The annotations that keep deployment tools from pruning a PVC.
pub fn keep_annotations() -> BTreeMap<String, String> {
    KEEP_ANNOTATIONS.map(|(key, value)| (key.to_owned(), value.to_owned())).into()
}
