//! Lists the fields that a restart will change in a node. Configuration values are omitted, because they may
//! be secret.

use crate::cluster::build::{NodeWorkload, environment};
use k8s_openapi::api::{
    apps::v1::StatefulSet,
    core::v1::{ConfigMap, Pod, PodTemplateSpec},
};
use ottla_api::names;
use serde_json::Value;
use std::collections::{BTreeMap, BTreeSet};

const MAX_LISTED: usize = 10;

/// The fields in which `rendered` differs from the node's StatefulSet and ConfigMap.
///
/// The API server fills in defaults, so a field that is present but not rendered does not count as a change.
/// As a result, a removed field may not be listed.
pub fn of_stateful_set(
    existing: &StatefulSet,
    map: Option<&ConfigMap>,
    rendered: &NodeWorkload,
) -> Vec<String> {
    let mut changes = diff_properties(map, &rendered.config_map);
    if let Some(existing) = &existing.spec {
        changes.extend(diff_templates(&existing.template, rendered));
    }
    summarize(changes, "pod")
}

/// The changed fields of a node whose StatefulSet and ConfigMap are already updated. Its running
/// configuration is no longer known, so properties cannot be listed.
pub fn of_pod(pod: &Pod, rendered: &NodeWorkload) -> Vec<String> {
    let template = PodTemplateSpec { metadata: Some(pod.metadata.clone()), spec: pod.spec.clone() };
    summarize(diff_templates(&template, rendered), "config")
}

fn diff_templates(existing: &PodTemplateSpec, rendered: &NodeWorkload) -> Vec<String> {
    let mut changes = Vec::new();
    if let Some(rendered) = &rendered.stateful_set.spec {
        diff_values("", &comparable(existing), &comparable(&rendered.template), &mut changes);
    }
    changes
}

/// Deduplicates and truncates the list. Uses `fallback` if it is empty.
fn summarize(mut changes: Vec<String>, fallback: &str) -> Vec<String> {
    let mut seen = BTreeSet::new();
    changes.retain(|field| seen.insert(field.clone()));
    if changes.is_empty() {
        changes.push(fallback.to_owned());
    }

    let more = changes.len().saturating_sub(MAX_LISTED);
    changes.truncate(MAX_LISTED);
    changes.extend((more > 0).then(|| format!("{more} more")));
    changes
}

/// The properties that were added, removed or changed.
fn diff_properties(existing: Option<&ConfigMap>, rendered: &ConfigMap) -> Vec<String> {
    let lines = |map: &ConfigMap| -> BTreeMap<String, String> {
        let text = map.data.as_ref().and_then(|data| data.get(names::CONFIG_FILE));
        let lines = text.into_iter().flat_map(|text| text.lines()).filter_map(|line| line.split_once('='));
        lines.map(|(key, value)| (key.to_owned(), value.to_owned())).collect()
    };
    let (Some(old), new) = (existing.map(lines), lines(rendered)) else { return Vec::new() };

    let mut keys: Vec<_> =
        old.keys().chain(new.keys()).filter(|key| old.get(*key) != new.get(*key)).collect();
    keys.sort();
    keys.dedup();
    keys.into_iter().map(|key| format!("config {key}")).collect()
}

/// Strips the parts that cause no restart: the operator's digests, the default container, the one-time
/// format step, and the variable that repeats the property `listeners`.
fn comparable(template: &PodTemplateSpec) -> Value {
    let mut template = template.clone();
    if let Some(annotations) = template.metadata.as_mut().and_then(|metadata| metadata.annotations.as_mut()) {
        let ignored = [names::TEMPLATE_DIGEST, names::DEFAULT_CONTAINER, names::DIRECTORIES_TO_FORMAT];
        annotations.retain(|key, _| !ignored.contains(&key.as_str()));
    }
    if let Some(containers) = template.spec.as_mut().and_then(|spec| spec.init_containers.as_mut()) {
        containers.retain(|container| container.name != names::FORMAT_CONTAINER);
    }
    environment::remove_listeners_variable(&mut template);
    serde_json::to_value(template).unwrap_or_default()
}

fn diff_values(path: &str, old: &Value, new: &Value, changes: &mut Vec<String>) {
    match (old, new) {
        _ if old == new || (is_empty(old) && is_empty(new)) => {}
        (Value::Object(old), Value::Object(new)) => {
            for (key, value) in new {
                diff_values(&child_path(path, key), old.get(key).unwrap_or(&Value::Null), value, changes);
            }
        }
        (Value::Array(old), Value::Array(new)) => match (by_name(old), by_name(new)) {
            (Some(old), Some(new)) => {
                let removed = old.keys().filter(|name| !new.contains_key(*name));
                changes.extend(removed.map(|name| format!("{}[{name}]", display_path(path))));
                for (name, item) in new {
                    diff_values(
                        &format!("{path}[{name}]"),
                        old.get(name).copied().unwrap_or(&Value::Null),
                        item,
                        changes,
                    );
                }
            }
            _ if old.len() == new.len() => {
                old.iter().zip(new).for_each(|(old, new)| diff_values(path, old, new, changes));
            }
            _ => changes.push(display_path(path)),
        },
        _ if display_path(path) == "image" => {
            let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
            changes.push(format!("image {} to {}", text(old), text(new)));
        }
        _ => changes.push(display_path(path)),
    }
    changes.dedup();
}

fn child_path(path: &str, key: &str) -> String {
    if path.is_empty() { key.to_owned() } else { format!("{path}.{key}") }
}

fn is_empty(value: &Value) -> bool {
    match value {
        Value::Null => true,
        Value::Array(list) => list.is_empty(),
        Value::Object(map) => map.is_empty(),
        _ => false,
    }
}

/// Containers, environment variables, ports and volumes are matched by name.
fn by_name(list: &[Value]) -> Option<BTreeMap<&str, &Value>> {
    list.iter().map(|item| Some((item.get("name")?.as_str()?, item))).collect()
}

/// Shortens a path for display.
fn display_path(path: &str) -> String {
    if path.strip_prefix("metadata.annotations.") == Some(names::RESTART) {
        return "manual restart".to_owned();
    }

    let broker = format!("spec.containers[{}].", names::BROKER_CONTAINER);
    let path = path.strip_prefix(&broker).or_else(|| path.strip_prefix("spec.")).unwrap_or(path);
    path.to_owned()
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{
            build::{address::Addresses, workload},
            observe::Observed,
        },
        fixtures::{cluster, validated},
    };
    use serde_json::json;

    /// The first node's changed fields after this change to the spec.
    fn changed_fields(change: impl FnOnce(&mut Value)) -> Vec<String> {
        let nodes = |cluster: &ottla_api::KafkaCluster| {
            let cluster = validated(cluster, &Observed::default()).unwrap();
            workload(&cluster, &Observed::default(), &Addresses::default()).nodes
        };
        let old = nodes(&cluster(|_| {}));
        let new = nodes(&cluster(change));

        // Simulate a default that the API server fills in.
        let mut set = old[0].stateful_set.clone();
        set.spec.as_mut().unwrap().template.spec.as_mut().unwrap().restart_policy = Some("Always".to_owned());
        of_stateful_set(&set, Some(&old[0].config_map), &new[0])
    }

    #[test]
    fn an_outdated_pod_lists_all_changes_except_individual_properties() {
        let rendered = |change: fn(&mut Value)| {
            let cluster = validated(&cluster(change), &Observed::default()).unwrap();
            workload(&cluster, &Observed::default(), &Addresses::default()).nodes.remove(0)
        };
        let template = rendered(|_| {}).stateful_set.spec.unwrap().template;
        let pod = Pod { metadata: template.metadata.unwrap(), spec: template.spec, status: None };

        let image = rendered(|s| s["image"] = json!("ottla-broker:2"));
        assert_eq!(of_pod(&pod, &image), ["image ottla-broker:1 to ottla-broker:2"]);
        let config = rendered(|s| s["config"]["num.partitions"] = json!(7));
        assert_eq!(of_pod(&pod, &config), ["config"]);
    }

    #[test]
    fn lists_changes_by_field() {
        assert_eq!(
            changed_fields(|s| s["image"] = json!("ottla-broker:2")),
            ["image ottla-broker:1 to ottla-broker:2"]
        );

        let config = json!({"num.partitions": 7, "auto.create.topics.enable": false});
        assert_eq!(
            changed_fields(|s| s["config"] = config),
            ["config log.retention.hours", "config num.partitions"]
        );

        let resources = json!({"limits": {"memory": "1Gi"}});
        assert_eq!(changed_fields(|s| s["resources"] = resources), ["resources.limits"]);

        let volume = json!({"id": 1, "size": "5Gi"});
        let volumes =
            changed_fields(|s| s["nodePools"][0]["storage"]["volumes"].as_array_mut().unwrap().push(volume));
        assert!(volumes.contains(&"config log.dirs".to_owned()), "{volumes:?}");
        assert!(volumes.contains(&"volumes[data-1]".to_owned()), "{volumes:?}");
    }

    #[test]
    fn falls_back_to_pod_and_truncates_long_lists() {
        assert_eq!(changed_fields(|_| {}), ["pod"]);
        let many = changed_fields(|s| (0..20).for_each(|i| s["config"][format!("a.{i:02}")] = json!(1)));
        assert_eq!((many.len(), many.last().unwrap().as_str()), (11, "10 more"));
    }
}
