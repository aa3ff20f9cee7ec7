//! What each node last served with, as noted on its StatefulSet and on its ConfigMap. If one of the two is
//! lost, it is made again from the other one, as it was, whatever change waits.

use k8s_openapi::{
    api::{
        apps::v1::{StatefulSet, StatefulSetSpec},
        core::v1::{ConfigMap, PodTemplateSpec},
    },
    apimachinery::pkg::apis::meta::v1::ObjectMeta,
};
use kube::{Resource, ResourceExt};
use ottla_api::names;
use serde::{Deserialize, Serialize};
use serde_json::Value;
use std::collections::BTreeMap;

/// All annotations of an object have 256 KiB together. A node with a larger pod is made anew as it is asked
/// for.
pub const LONGEST: usize = 128 << 10;
/// Annotations of a StatefulSet that say what it was rendered from.
const MARKS: [&str; 3] = [names::TEMPLATE, names::CONTENT, names::REQUEST];

/// A node as it was.
#[derive(Clone, Debug, PartialEq, Serialize, Deserialize)]
pub struct LastServed {
    /// What its StatefulSet was rendered from.
    marks: BTreeMap<String, String>,
    /// Its StatefulSet, but for formatting, which happens once.
    set: StatefulSetSpec,
    /// Fields of the pod's template that are not known here.
    #[serde(default, skip_serializing_if = "Option::is_none")]
    newer: Option<Value>,
    /// Its ConfigMap.
    config: BTreeMap<String, String>,
}

impl LastServed {
    /// With this StatefulSet and that configuration.
    pub fn of(set: &StatefulSet, config: &BTreeMap<String, String>) -> Option<Self> {
        let mark = |key: &str| Some((key.to_owned(), set.annotations().get(key)?.clone()));
        let mut spec = set.spec.clone()?;
        unformatted(&mut spec.template);
        spec.replicas = Some(1);
        Some(Self {
            marks: MARKS.into_iter().filter_map(mark).collect(),
            set: spec,
            newer: None,
            config: config.clone(),
        })
    }

    /// The same with fields of the pod's template that are not known here.
    pub fn with_newer(self, newer: Option<Value>) -> Self {
        Self { newer, ..self }
    }

    /// As noted among the annotations of an object.
    pub fn noted(annotations: &BTreeMap<String, String>) -> Option<Self> {
        serde_json::from_str(annotations.get(names::FORMER)?).ok()
    }

    /// Fields of the pod's template that are not known here.
    pub fn newer(&self) -> Option<&Value> {
        self.newer.as_ref()
    }

    /// The data of its ConfigMap.
    pub fn config(&self) -> &BTreeMap<String, String> {
        &self.config
    }

    /// Its StatefulSet, with name, labels and owner from the `metadata` of another object of the node.
    pub fn stateful_set(&self, metadata: &ObjectMeta) -> StatefulSet {
        let mut metadata = alike(metadata);
        metadata.annotations.get_or_insert_default().extend(self.marks.clone());
        StatefulSet { metadata, spec: Some(self.set.clone()), status: None }
    }

    fn config_map(&self, metadata: &ObjectMeta) -> ConfigMap {
        ConfigMap { metadata: alike(metadata), data: Some(self.config.clone()), ..ConfigMap::default() }
    }
}

/// Takes out what formats a disk, unless every pod starts with an empty one.
pub fn unformatted(template: &mut PodTemplateSpec) {
    if template.metadata.iter().flat_map(|it| &it.labels).any(|it| it.contains_key(names::EPHEMERAL)) {
        return;
    }
    if let Some(annotations) = template.metadata.as_mut().and_then(|it| it.annotations.as_mut()) {
        annotations.remove(names::FORMATS);
    }
    if let Some(spec) = &mut template.spec {
        let inits = spec.init_containers.take().unwrap_or_default();
        let others: Vec<_> = inits.into_iter().filter(|it| it.name != names::FORMAT_CONTAINER).collect();
        spec.init_containers = Some(others).filter(|it| !it.is_empty());
    }
}

/// For another object of the same node.
fn alike(metadata: &ObjectMeta) -> ObjectMeta {
    ObjectMeta {
        name: metadata.name.clone(),
        namespace: metadata.namespace.clone(),
        labels: metadata.labels.clone(),
        owner_references: metadata.owner_references.clone(),
        annotations: metadata.annotations.as_ref().and_then(noted),
        ..ObjectMeta::default()
    }
}

/// What is noted among the annotations of an object.
pub fn noted(annotations: &BTreeMap<String, String>) -> Option<BTreeMap<String, String>> {
    let entry = |key: &str| Some((key.to_owned(), annotations.get(key)?.clone()));
    Some([entry(names::SERVED)?, entry(names::FORMER)?].into())
}

/// The annotations in which a node's last service is noted: of its StatefulSet or of its ConfigMap, if the
/// other one has none or an older one.
pub fn newest<'a>(
    set: Option<&'a StatefulSet>,
    map: Option<&'a ConfigMap>,
) -> Option<&'a BTreeMap<String, String>> {
    let has = set.and_then(|set| set.annotations().get(names::TEMPLATE));
    let all = [set.map(ResourceExt::annotations), map.map(ResourceExt::annotations)];
    let mut all = all.into_iter().flatten().filter(|it| it.contains_key(names::FORMER));
    let first = all.next()?;
    all.find(|it| first.get(names::SERVED) != has && it.get(names::SERVED) == has).or(Some(first))
}

/// The object with this name.
pub fn named<'a, K: Resource>(objects: &'a [K], name: &str) -> Option<&'a K> {
    objects.iter().find(|object| object.meta().name.as_deref() == Some(name))
}

/// StatefulSets that are gone while their nodes' ConfigMaps are there, as they were.
pub fn lost_sets(owner: &str, maps: &[ConfigMap], sets: &[StatefulSet]) -> Vec<StatefulSet> {
    let own = maps.iter().filter(|map| map.owner_references().iter().any(|it| it.uid == owner));
    let lost = own.filter(|map| named(sets, &map.name_any()).is_none());
    lost.filter_map(|map| Some(LastServed::noted(map.annotations())?.stateful_set(&map.metadata))).collect()
}

/// The same of ConfigMaps.
pub fn lost_maps(owner: &str, sets: &[StatefulSet], maps: &[ConfigMap]) -> Vec<ConfigMap> {
    let own = sets.iter().filter(|set| set.owner_references().iter().any(|it| it.uid == owner));
    let lost = own.filter(|set| named(maps, &set.name_any()).is_none());
    lost.filter_map(|set| {
        // One that has not served with what it has would not start with the configuration of another one.
        let annotations = set.annotations();
        let is_current = annotations.get(names::SERVED) == annotations.get(names::TEMPLATE);
        let former = LastServed::noted(annotations).filter(|_| is_current)?;
        Some(former.config_map(&set.metadata))
    })
    .collect()
}
