//! The last known good revision of each node: the pod template and configuration with which it was last
//! ready. It is recorded on both the StatefulSet and the ConfigMap. If one of the two is deleted, it is
//! restored from the other, without applying any pending change.

use super::{find_by_name, pod};
use k8s_openapi::{
    api::{
        apps::v1::{StatefulSet, StatefulSetSpec},
        core::v1::{ConfigMap, PodTemplateSpec},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::ResourceExt;
use ottla_api::names;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// An object's annotations are limited to 256 KiB in total. A node with a larger snapshot is recreated from
/// the current spec instead.
pub const MAX_SNAPSHOT_BYTES: usize = 128 << 10;
/// The annotations that identify the inputs from which a StatefulSet was rendered.
const INPUT_ANNOTATIONS: [&str; 4] =
    [names::TEMPLATE_DIGEST, names::CONTENT_DIGEST, names::SPEC_DIGEST, names::IGNORED_RESTART];

/// A snapshot of a node's StatefulSet and ConfigMap.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastReadySnapshot {
    /// The annotations that identify the StatefulSet's inputs.
    #[serde(rename = "marks")]
    input_annotations: BTreeMap<String, String>,
    /// The StatefulSet's spec without the format step, which runs only once.
    set: StatefulSetSpec,
    /// Pod template fields that are unknown to this release.
    #[serde(rename = "newer", default, skip_serializing_if = "Option::is_none")]
    unknown_fields: Option<Value>,
    /// The ConfigMap's data.
    config: BTreeMap<String, String>,
}

impl LastReadySnapshot {
    /// Takes a snapshot of a StatefulSet and its configuration.
    pub fn of(set: &StatefulSet, config: &BTreeMap<String, String>) -> Option<Self> {
        let annotation = |key: &str| Some((key.to_owned(), set.annotations().get(key)?.clone()));
        let mut spec = set.spec.clone()?;
        remove_format_step(&mut spec.template);
        spec.replicas = Some(1);

        Some(Self {
            input_annotations: INPUT_ANNOTATIONS.into_iter().filter_map(annotation).collect(),
            set: spec,
            unknown_fields: None,
            config: config.clone(),
        })
    }

    /// Adds the pod template fields that are unknown to this release.
    pub fn with_unknown_fields(self, unknown_fields: Option<Value>) -> Self {
        Self { unknown_fields, ..self }
    }

    /// Reads the snapshot from an object's annotations.
    pub fn from_annotations(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(names::LAST_READY_REVISION)?).ok()
    }

    /// Pod template fields that are unknown to this release.
    pub fn unknown_fields(&self) -> Option<&Value> {
        self.unknown_fields.as_ref()
    }

    /// The ConfigMap's data.
    pub fn config(&self) -> &BTreeMap<String, String> {
        &self.config
    }

    /// The pod template.
    pub fn template(&self) -> &PodTemplateSpec {
        &self.set.template
    }

    /// Whether the pod template mounts this PVC.
    pub fn mounts(&self, pvc: &str) -> bool {
        pod::mounts(self.set.template.spec.as_ref(), pvc)
    }

    /// Rebuilds the StatefulSet, with name, labels and owner from the `metadata` of another object of the
    /// node.
    pub fn stateful_set(&self, metadata: &ObjectMeta) -> StatefulSet {
        let mut metadata = sibling_metadata(metadata);
        metadata.annotations.get_or_insert_default().extend(self.input_annotations.clone());

        // An old request of `kubectl rollout restart` would replace the latest one, and count as new.
        let mut spec = self.set.clone();
        if let Some(annotations) = spec.template.metadata.as_mut().and_then(|pod| pod.annotations.as_mut()) {
            annotations.remove(names::RESTARTED_AT);
        }
        StatefulSet { metadata, spec: Some(spec), status: None }
    }

    fn config_map(&self, metadata: &ObjectMeta) -> ConfigMap {
        ConfigMap {
            metadata: sibling_metadata(metadata),
            data: Some(self.config.clone()),
            ..ConfigMap::default()
        }
    }
}

/// Removes the format init container and its annotation. Ephemeral pods keep them, because they always start
/// with an empty volume.
pub fn remove_format_step(template: &mut PodTemplateSpec) {
    if template
        .metadata
        .iter()
        .flat_map(|metadata| &metadata.labels)
        .any(|labels| labels.contains_key(names::EPHEMERAL))
    {
        return;
    }

    if let Some(annotations) = template.metadata.as_mut().and_then(|metadata| metadata.annotations.as_mut()) {
        annotations.remove(names::DIRECTORIES_TO_FORMAT);
    }
    if let Some(spec) = &mut template.spec {
        let inits = spec.init_containers.take().unwrap_or_default();
        let others: Vec<_> =
            inits.into_iter().filter(|container| container.name != names::FORMAT_CONTAINER).collect();
        spec.init_containers = Some(others).filter(|containers| !containers.is_empty());
    }
}

/// Copies the metadata that the objects of one node share.
fn sibling_metadata(metadata: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        labels: metadata.labels.clone(),
        owner_references: metadata.owner_references.clone(),
        annotations: metadata.annotations.as_ref().and_then(snapshot_annotations),
        ..ObjectMeta::default()
    }
}

/// Extracts the annotations that store the snapshot.
pub fn snapshot_annotations(annotations: &BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    let entry = |key: &str| Some((key.to_owned(), annotations.get(key)?.clone()));
    Some([entry(names::LAST_READY_TEMPLATE)?, entry(names::LAST_READY_REVISION)?].into())
}

/// The annotations with a node's latest snapshot. These are the StatefulSet's, unless it has no snapshot or
/// an older one than the ConfigMap.
pub fn newest<'a>(
    set: Option<&'a StatefulSet>,
    map: Option<&'a ConfigMap>,
) -> Option<&'a BTreeMap<String, String>> {
    let current_template = set.and_then(|set| set.annotations().get(names::TEMPLATE_DIGEST));
    let all = [set.map(ResourceExt::annotations), map.map(ResourceExt::annotations)];
    let mut all =
        all.into_iter().flatten().filter(|annotations| annotations.contains_key(names::LAST_READY_REVISION));
    let first = all.next()?;
    all.find(|annotations| {
        first.get(names::LAST_READY_TEMPLATE) != current_template
            && annotations.get(names::LAST_READY_TEMPLATE) == current_template
    })
    .or(Some(first))
}

/// Rebuilds the StatefulSets that were deleted while their nodes' ConfigMaps still exist.
pub fn deleted_stateful_sets(owner: &str, maps: &[ConfigMap], sets: &[StatefulSet]) -> Vec<StatefulSet> {
    let owned_maps =
        maps.iter().filter(|map| map.owner_references().iter().any(|reference| reference.uid == owner));
    let lost = owned_maps.filter(|map| find_by_name(sets, &map.name_any()).is_none());
    lost.filter_map(|map| {
        Some(LastReadySnapshot::from_annotations(map.annotations())?.stateful_set(&map.metadata))
    })
    .collect()
}

/// Rebuilds the ConfigMaps that were deleted while their nodes' StatefulSets still exist.
pub fn deleted_config_maps(owner: &str, sets: &[StatefulSet], maps: &[ConfigMap]) -> Vec<ConfigMap> {
    let owned_sets =
        sets.iter().filter(|set| set.owner_references().iter().any(|reference| reference.uid == owner));
    let lost = owned_sets.filter(|set| find_by_name(maps, &set.name_any()).is_none());
    lost.filter_map(|set| {
        // If the node was never ready with its current template, the snapshot's configuration belongs to
        // another template, and the node would not start with it.
        let annotations = set.annotations();
        let is_current =
            annotations.get(names::LAST_READY_TEMPLATE) == annotations.get(names::TEMPLATE_DIGEST);
        let snapshot = LastReadySnapshot::from_annotations(annotations).filter(|_| is_current)?;
        Some(snapshot.config_map(&set.metadata))
    })
    .collect()
}
