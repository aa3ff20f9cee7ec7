//! Handles pod fields that Kubernetes may know but this release does not. They are kept verbatim, and merged
//! into the StatefulSet's JSON when it is applied. Before any restart, [`crate::cluster::check::pod_fields`]
//! validates them with the API server.

use k8s_openapi::api::apps::v1::StatefulSet;
use serde_json::{Map, Value, json};

/// The keys by which the API server identifies list items.
const MERGE_KEYS: [&str; 7] =
    ["name", "mountPath", "devicePath", "containerPort", "protocol", "topologyKey", "ip"];

/// The part of `input` that is missing from `recognized`, as a tree of the same shape. List items keep their
/// positions and merge keys.
pub fn extract(input: &Value, recognized: &Value) -> Option<Value> {
    match (input, recognized) {
        (Value::Object(input), Value::Object(recognized)) => {
            let rest = input.iter().filter(|(_, value)| !value.is_null()).filter_map(|(key, value)| {
                let rest = match recognized.get(key) {
                    None => value.clone(),
                    Some(recognized) => extract(value, recognized)?,
                };
                Some((key.clone(), rest))
            });
            let rest: Map<_, _> = rest.collect();
            (!rest.is_empty()).then_some(Value::Object(rest))
        }
        (Value::Array(input), Value::Array(recognized)) => {
            let item = |(input, recognized): (&Value, &Value)| {
                let mut rest = extract(input, recognized).unwrap_or_default();
                if let Value::Object(rest) = &mut rest {
                    rest.extend(merge_keys(input).map(|(key, value)| (key.to_owned(), value.clone())));
                }
                rest
            };
            let rest: Vec<_> = input.iter().zip(recognized).map(item).collect();
            rest.iter().any(|value| !value.is_null()).then_some(Value::Array(rest))
        }
        _ => None,
    }
}

fn merge_keys(item: &Value) -> impl Iterator<Item = (&'static str, &Value)> {
    MERGE_KEYS.into_iter().filter_map(|key| Some((key, item.get(key)?)))
}

/// Merges previously extracted unknown fields into `target`.
pub fn merge(target: &mut Value, rest: &Value) {
    match (target, rest) {
        (Value::Object(target), Value::Object(rest)) => {
            rest.iter().for_each(|(key, rest)| merge(target.entry(key.clone()).or_insert(Value::Null), rest));
        }
        (Value::Array(target), Value::Array(rest)) => {
            for (index, rest) in rest.iter().enumerate().filter(|(_, rest)| !rest.is_null()) {
                let has_merge_key = merge_keys(rest).next().is_some();
                let same = |item: &Value| merge_keys(rest).all(|(key, value)| item.get(key) == Some(value));
                let slot = if has_merge_key { target.iter().position(same) } else { Some(index) };
                if let Some(item) = slot.and_then(|slot| target.get_mut(slot)) {
                    merge(item, rest);
                }
            }
        }
        (target, rest) => *target = rest.clone(),
    }
}

/// The StatefulSet as JSON, with the unknown fields merged into its pod template.
pub fn merged_json(set: &StatefulSet, unknown_fields: &Value) -> Value {
    let mut body = json!(set);
    if let Some(template) = body.pointer_mut("/spec/template") {
        merge(template, unknown_fields);
    }
    body
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::{
        cluster::{
            build::{self, Workload, address::Addresses},
            check::pod_fields::validate,
            observe::Observed,
            spec::ValidatedCluster,
        },
        fixtures::{cluster, validated},
        lease::Leadership,
        write::tests::{steps, writer},
    };
    use kube::ResourceExt;
    use ottla_api::names;

    /// A two-node cluster with these `podOverrides`, and its workload.
    fn rendered(overrides: &Value) -> (ValidatedCluster, Workload) {
        let resource = cluster(|s| {
            s["nodePools"][0]["podOverrides"] = overrides.clone();
            s["nodePools"][0]["replicas"] = json!(2);
        });
        let cluster = validated(&resource, &Observed::default()).unwrap();
        let workload = build::workload(&cluster, &Observed::default(), &Addresses::default());
        (cluster, workload)
    }

    #[test]
    fn unknown_fields_are_passed_through_in_place() {
        let (_, workload) = rendered(&json!({
            "spec": {
                "hostnameOverride": "broker",
                "priorityClassName": "high",
                "tolerations": [{"operator": "Exists"}, {"operator": "Exists", "effect": "NoSchedule", "since": {"days": 1}}],
                "containers": [
                    {"name": "sidecar", "image": "s", "restartPolicyRules": [{"action": "Restart"}]},
                    {"name": "broker", "livenessProbe": {"backoff": 2}, "volumeMounts": [{"name": "data-0", "mountPath": "/var/lib/ottla/0", "lazy": true}]},
                ],
            }
        }));

        let body = workload.nodes[0].raw_json().unwrap();
        let spec = &body["spec"]["template"]["spec"];
        let known = &workload.nodes[0].stateful_set;
        assert_eq!(
            (&spec["hostnameOverride"], &spec["priorityClassName"]),
            (&json!("broker"), &json!("high"))
        );
        assert_eq!(spec["tolerations"][1]["since"]["days"], 1);
        assert_eq!(spec["tolerations"][0], json!({"operator": "Exists"}));

        let container = |name: &str| {
            let all = spec["containers"].as_array().unwrap();
            all.iter().find(|container| container["name"] == name).unwrap()
        };
        assert_eq!(container("sidecar")["restartPolicyRules"], json!([{"action": "Restart"}]));
        let probe = &container("broker")["livenessProbe"];
        assert_eq!((&probe["backoff"], &probe["httpGet"]["path"]), (&json!(2), &json!("/livez")));
        let mounts = container("broker")["volumeMounts"].as_array().unwrap();
        let lazy: Vec<_> =
            mounts.iter().filter(|mount| mount["lazy"] == true).map(|mount| &mount["mountPath"]).collect();
        assert_eq!(lazy, ["/var/lib/ottla/0"]);

        assert_eq!(
            serde_json::from_value::<StatefulSet>(body.clone()).unwrap(),
            *known,
            "all else is as rendered"
        );
    }

    #[test]
    fn unknown_fields_change_the_digest_unless_null() {
        let template = |overrides: Value| {
            rendered(&overrides).1.nodes[0].stateful_set.annotations()[names::TEMPLATE_DIGEST].clone()
        };

        let plain = template(json!({}));
        assert_ne!(template(json!({"spec": {"newField": 1}})), plain);
        assert_ne!(template(json!({"spec": {"newField": 1}})), template(json!({"spec": {"newField": 2}})));
        assert_eq!(template(json!({"spec": {"newField": null}})), plain);
        assert!(rendered(&json!({"spec": {"priorityClassName": "high"}})).1.nodes[0].raw_json().is_none());
    }

    #[tokio::test]
    async fn a_dry_run_validates_each_pool_once_and_names_the_field() {
        let rejection = "failed to create typed patch object (shop/demo-main-0; apps/v1, Kind=StatefulSet): .spec.template.spec.nodeSelectors: field not declared in schema";
        for (code, expected) in [
            (200, Ok(())),
            (
                500,
                Err("spec.nodePools[main].podOverrides.spec.nodeSelectors: is not a field of a pod template"),
            ),
        ] {
            let (cluster, workload) = rendered(&json!({"spec": {"nodeSelectors": {"a": "b"}}}));
            let (writer, requests) = writer(Leadership::always(), move |_, _| match code {
                200 => (200, json!({"metadata": {}})),
                _ => {
                    (code, json!({"kind": "Status", "status": "Failure", "message": rejection, "code": code}))
                }
            });

            let result = validate(&cluster, &workload, &Observed::default(), &writer).await.unwrap();
            assert_eq!(result.map_err(|error| error.to_string()), expected.map_err(str::to_owned));
            assert_eq!(steps(&requests).len(), 1);
            assert!(steps(&requests)[0].contains("dryRun=All"), "{:?}", steps(&requests));

            let stateful_sets = workload.nodes.iter().map(|node| node.stateful_set.clone()).collect();
            let deployed = Observed { stateful_sets, ..Observed::default() };
            validate(&cluster, &workload, &deployed, &writer).await.unwrap().unwrap();
            assert_eq!(steps(&requests).len(), 1, "deployed templates are not validated again");
        }
    }
}
