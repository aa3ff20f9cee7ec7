//! Renders nodes that keep their deployed configuration while a change is pending. If such a node loses an
//! object, it is recreated unchanged, except that unformatted volumes are formatted and the controller list
//! is up to date.
//!
//! The source is the node's last-served revision: the pod template and config with which it was last ready,
//! which are recorded in annotations.

use super::{CONTROLLERS, NodeWorkload, Workload, names, stateful_set};
use crate::cluster::{
    observe::{
        Observed, find_by_name,
        last_served::{self, LastReadySnapshot},
        pod::is_ready,
    },
    spec::{Node, ValidatedCluster, unknown_fields},
};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, Container, PodTemplateSpec},
};
use kube::{Resource, ResourceExt};
use ottla_api::ids::NodeId;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const ROLES: &str = "process.roles=";
const LISTENERS: &str = "listeners=";

/// The revision from which a node is repaired while it must not receive the pending change.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum RepairSource {
    /// The template that its StatefulSet has, or had when it was deleted.
    Deployed,
    /// The revision with which it was last ready, because the deployed one is neither desired nor working.
    LastReady,
}

impl Workload {
    /// The ConfigMaps to write. Nodes in `nodes_to_update` get the rendered configuration. The others keep
    /// their deployed configuration, with up-to-date addresses.
    pub fn config_maps(
        &self,
        nodes_to_update: &BTreeSet<NodeId>,
        repairs: &BTreeMap<NodeId, RepairSource>,
        observed: &Observed,
    ) -> Vec<ConfigMap> {
        let map = |node: &NodeWorkload| {
            let mut map = node.config_map.clone();
            if !nodes_to_update.contains(&node.id) {
                let deployed = deployed_config(node, repairs.get(&node.id).copied(), observed)?;
                let existing = config_map(node, observed).and_then(|existing| existing.data.as_ref());
                map.data = Some(refresh_addresses(&deployed, existing, map.data.as_ref()?)?);
            }
            Some(map)
        };

        self.nodes.iter().filter_map(map).collect()
    }

    /// The StatefulSets of the nodes in `repairs`. Each comes with its raw JSON if it has fields that the
    /// `StatefulSet` type cannot represent.
    pub fn repaired_sets(
        &self,
        cluster: &ValidatedCluster,
        repairs: &BTreeMap<NodeId, RepairSource>,
        observed: &Observed,
    ) -> Vec<(StatefulSet, Option<Value>)> {
        let set = |rendered: &NodeWorkload| {
            let node = cluster.nodes.iter().find(|node| node.id == rendered.id)?;
            let revision_annotations = last_ready_annotations(rendered, observed);
            let existing_set = deployed_set(&rendered.config_map.name_any(), observed)?;

            let is_current = |annotations: &&BTreeMap<String, String>| {
                annotations.get(names::LAST_READY_TEMPLATE)
                    == existing_set.annotations().get(names::TEMPLATE_DIGEST)
            };
            let revision_annotations = match repairs.get(&rendered.id)? {
                RepairSource::Deployed => revision_annotations.filter(is_current),
                RepairSource::LastReady => revision_annotations,
            };

            // No revision is recorded if the node was never ready with its deployed template.
            let revision = revision_annotations
                .and_then(LastReadySnapshot::from_annotations)
                .or_else(|| LastReadySnapshot::of(existing_set, &BTreeMap::new()))?;
            let mut set = revision.stateful_set(&rendered.config_map.metadata);
            update_format_container(&mut set.spec.as_mut()?.template, cluster, node);
            let raw_json = revision.unknown_fields().map(|newer| unknown_fields::merged_json(&set, newer));
            Some((set, raw_json))
        };

        self.nodes.iter().filter_map(set).collect()
    }
}

/// The node's StatefulSet, or its reconstruction if it was deleted.
pub fn deployed_set<'a>(name: &str, observed: &'a Observed) -> Option<&'a StatefulSet> {
    observed.stateful_sets.iter().chain(&observed.deleted_stateful_sets).find(|set| set.name_any() == name)
}

/// The annotations that record the revision with which the node was last ready.
pub fn last_ready_annotations<'a>(
    node: &NodeWorkload,
    observed: &'a Observed,
) -> Option<&'a BTreeMap<String, String>> {
    last_served::newest(deployed_set(&node.config_map.name_any(), observed), config_map(node, observed))
}

fn config_map<'a>(node: &NodeWorkload, observed: &'a Observed) -> Option<&'a ConfigMap> {
    observed.config_maps.iter().find(|map| map.meta().name == node.config_map.metadata.name)
}

/// The node's deployed configuration. If that is unknown, falls back to the desired one, because a node
/// cannot start without any.
fn deployed_config(
    node: &NodeWorkload,
    repair: Option<RepairSource>,
    observed: &Observed,
) -> Option<BTreeMap<String, String>> {
    let set = deployed_set(&node.config_map.name_any(), observed);
    let deployed_digest = set.and_then(|set| set.annotations().get(names::TEMPLATE_DIGEST));
    let is_usable = |recorded_revision: Option<&String>| {
        repair == Some(RepairSource::LastReady)
            || (deployed_digest.is_some() && recorded_revision == deployed_digest)
    };
    let recorded_revision = last_ready_annotations(node, observed)
        .filter(|annotations| is_usable(annotations.get(names::LAST_READY_TEMPLATE)));
    if let Some(revision) = recorded_revision.and_then(LastReadySnapshot::from_annotations) {
        return Some(revision.config().clone());
    }

    let rendered = || node.config_map.data.clone().filter(|_| set.is_some());
    config_map(node, observed).and_then(|map| map.data.clone()).or_else(rendered)
}

/// The ConfigMap data of a node that the rollout has not reached. It keeps the old properties, but with the
/// current controller list, because all controllers may have been replaced. The advertised addresses are
/// updated too, unless they were rendered for different roles or listeners.
fn refresh_addresses(
    before: &BTreeMap<String, String>,
    existing: Option<&BTreeMap<String, String>>,
    rendered: &BTreeMap<String, String>,
) -> Option<BTreeMap<String, String>> {
    let old = before.get(names::CONFIG_FILE)?;
    let new = rendered.get(names::CONFIG_FILE)?;
    let line = |text: &str, key: &str| text.lines().find(|l| l.starts_with(key)).map(str::to_owned);

    let mut data = rendered.clone();
    if line(old, ROLES) != line(new, ROLES) {
        data.extend(before.get_key_value(names::ADDRESSES).map(|(key, value)| (key.clone(), value.clone())));
    } else if listener_entries(before) != listener_entries(rendered) {
        // The last ready revision can have older addresses than the ConfigMap.
        let previous = existing.filter(|existing| listener_entries(existing) == listener_entries(before));
        data.insert(names::ADDRESSES.to_owned(), merge_addresses(previous.unwrap_or(before), rendered));
    }

    let properties = match (line(old, CONTROLLERS), line(new, CONTROLLERS)) {
        (Some(before), Some(now)) => old.replacen(&before, &now, 1),
        _ => old.clone(),
    };
    data.insert(names::CONFIG_FILE.to_owned(), properties);
    Some(data)
}

/// The entries of `listeners`, such as `INTERNAL://:9092`.
fn listener_entries(data: &BTreeMap<String, String>) -> Vec<&str> {
    let properties = data.get(names::CONFIG_FILE).map_or("", String::as_str);
    let value = properties.lines().find_map(|line| line.strip_prefix(LISTENERS));
    value.unwrap_or_default().split(',').collect()
}

/// An address for each listener of `previous`. It is the `rendered` one, unless the listener was changed.
fn merge_addresses(previous: &BTreeMap<String, String>, rendered: &BTreeMap<String, String>) -> String {
    let rendered_listeners = listener_entries(rendered);
    let mut merged = Vec::new();
    for listener in listener_entries(previous) {
        let source = if rendered_listeners.contains(&listener) { rendered } else { previous };
        let mut addresses = source.get(names::ADDRESSES).map_or("", String::as_str).split(',');
        merged.extend(addresses.find(|address| address.split(':').next() == listener.split(':').next()));
    }
    merged.join(",")
}

/// The comma-separated IDs of the log directories that a pod with this template must format first.
pub fn directories_to_format(template: &PodTemplateSpec, node: &Node) -> Option<String> {
    let volumes = template.spec.iter().flat_map(|spec| spec.volumes.iter().flatten());
    let claims: Vec<_> =
        volumes.filter_map(|volume| Some(&volume.persistent_volume_claim.as_ref()?.claim_name)).collect();
    let unformatted = node
        .volumes
        .iter()
        .filter(|volume| !volume.directory.formatted && claims.contains(&&volume.pvc_name));
    let ids: Vec<_> = unformatted.map(|volume| volume.directory.id.to_string()).collect();
    (!ids.is_empty()).then(|| ids.join(","))
}

/// Updates the template to format exactly the volumes that are currently unformatted.
fn update_format_container(template: &mut PodTemplateSpec, cluster: &ValidatedCluster, node: &Node) {
    last_served::remove_format_step(template);
    let Some((ids, container)) =
        directories_to_format(template, node).zip(stateful_set::format_container(cluster, node))
    else {
        return;
    };

    let annotations = template.metadata.get_or_insert_default().annotations.get_or_insert_default();
    annotations.insert(names::DIRECTORIES_TO_FORMAT.to_owned(), ids);

    let Some(spec) = &mut template.spec else { return };
    let broker = spec.containers.iter().find(|container| container.name == names::BROKER_CONTAINER);
    let container = broker.map(|broker| align_with_broker(broker, container.clone())).unwrap_or(container);
    spec.init_containers.get_or_insert_default().insert(0, container);
}

/// Gives the format `container` the image, mounts, resources and security context of the `broker` container.
fn align_with_broker(broker: &Container, container: Container) -> Container {
    let is_needed = |name: &str| name == "config" || name.starts_with("data-");
    let mounts = broker.volume_mounts.iter().flatten().filter(|mount| is_needed(&mount.name)).cloned();
    Container {
        image: broker.image.clone(),
        volume_mounts: Some(mounts.collect()),
        resources: broker.resources.clone(),
        security_context: broker.security_context.clone(),
        ..container
    }
}

/// The last-served annotations to write: the deployed revision if the node is ready with it, otherwise the
/// existing record.
pub fn next_last_ready_annotations(
    rendered: &NodeWorkload,
    observed: &Observed,
) -> Option<BTreeMap<String, String>> {
    let name = rendered.config_map.name_any();
    let set = find_by_name(&observed.stateful_sets, &name);
    let map = find_by_name(&observed.config_maps, &name);
    let deployed_digest = set.and_then(|set| set.annotations().get(names::TEMPLATE_DIGEST));
    let recorded = last_served::newest(set, map);
    let is_current = deployed_digest.is_some()
        && recorded.and_then(|annotations| annotations.get(names::LAST_READY_TEMPLATE)) == deployed_digest;

    let pod = find_by_name(&observed.pods, &names::pod(&name)).filter(|pod| is_ready(pod));
    let is_serving = deployed_digest.is_some()
        && pod.is_some_and(|pod| pod.annotations().get(names::TEMPLATE_DIGEST) == deployed_digest);
    if is_current || !is_serving {
        return recorded.and_then(last_served::snapshot_annotations);
    }

    let (config, extra_fields) =
        if rendered.stateful_set.annotations().get(names::TEMPLATE_DIGEST) == deployed_digest {
            (rendered.config_map.data.as_ref(), rendered.unknown_fields.clone())
        } else {
            (map.and_then(|map| map.data.as_ref()), None)
        };
    let revision = LastReadySnapshot::of(set?, config?)?.with_unknown_fields(extra_fields);

    let text = serde_json::to_string(&revision).ok()?;
    let entries =
        [(names::LAST_READY_TEMPLATE, deployed_digest?.clone()), (names::LAST_READY_REVISION, text)];
    let is_short = entries.iter().all(|(_, text)| text.len() <= last_served::MAX_SNAPSHOT_BYTES);
    is_short.then(|| entries.map(|(key, value)| (key.to_owned(), value)).into())
}

#[cfg(test)]
mod tests;
