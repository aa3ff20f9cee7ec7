use super::*;
use crate::{
    cluster::observe::Observed,
    fixtures::{cluster, validated},
};
use serde_json::{Value, json};

fn rejection(pods: Value) -> String {
    validated(&cluster(|s| s["pods"] = pods), &Observed::default()).unwrap_err().to_string()
}

#[test]
fn errors_name_the_field_where_the_value_was_set() {
    let affinity = json!({"affinity": {"nodeAffinity": {"wanted": []}}});
    let in_a_pool =
        validated(&cluster(|s| s["nodePools"][0]["pods"] = affinity.clone()), &Observed::default());
    assert_eq!(
        in_a_pool.unwrap_err().to_string(),
        "spec.nodePools[main].pods.affinity.nodeAffinity.wanted: is not a field of an affinity"
    );

    for (pods, expected) in [
        (affinity, "spec.pods.affinity.nodeAffinity.wanted: is not a field of an affinity"),
        (
            json!({"metadata": {"labels": {"a b": "c"}}}),
            "spec.pods.metadata.labels[a b]: is not a valid label or annotation key",
        ),
        (
            json!({"nodeSelector": {"/x": "c"}}),
            "spec.pods.nodeSelector[/x]: is not a valid label or annotation key",
        ),
        (
            json!({"metadata": {"annotations": {"ottla.dev/template": "x"}}}),
            "spec.pods.metadata.annotations[ottla.dev/template]: is set by the operator",
        ),
        (
            json!({"env": [{"name": "KAFKA_NODE_ID", "value": "7"}]}),
            "spec.pods.env[KAFKA_NODE_ID]: is set by the operator: node IDs are assigned",
        ),
        (
            json!({"env": [{"name": "KAFKA_CFG_LOG_DIRS", "value": "/tmp"}]}),
            "spec.pods.env[KAFKA_CFG_LOG_DIRS]: is set by the operator",
        ),
        (
            json!({"env": [{"name": "KAFKA_BROKER_RACK", "value": "a"}]}),
            "spec.pods.env[KAFKA_BROKER_RACK]: is set by the operator: set spec.rack",
        ),
        (
            json!({"env": [{"name": "A", "valueFrom": {"fieldRef": {"path": "x"}}}]}),
            "spec.pods.env[A].valueFrom.fieldRef",
        ),
        (
            json!({"volumes": [{"name": "a", "mountPath": "/a", "secret": {"secretname": "x"}}]}),
            "spec.pods.volumes[a].secret.secretname: is not a field of a volume",
        ),
        (
            json!({"volumes": [{"name": "a", "mountPath": "/a", "configMap": {"optional": true}}]}),
            "spec.pods.volumes[a].configMap.name: is missing",
        ),
    ] {
        let message = rejection(pods);
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn rejects_a_mount_path_used_by_both_cluster_and_pool() {
    let volume = |name: &str| json!([{"name": name, "mountPath": "/etc/tls", "emptyDir": {}}]);
    let both = cluster(|s| {
        s["pods"] = json!({"volumes": volume("a")});
        s["nodePools"][0]["pods"] = json!({"volumes": volume("b")});
    });

    let error = validated(&both, &Observed::default()).unwrap_err().to_string();
    assert_eq!(
        error,
        "spec.nodePools[main].pods.volumes[b].mountPath: another volume is mounted at /etc/tls"
    );
}

#[test]
fn rejects_overrides_of_reserved_labels_and_variables() {
    let error_for = |overrides: Value| {
        let resource = cluster(|s| s["nodePools"][0]["podOverrides"] = overrides);
        validated(&resource, &Observed::default()).unwrap_err().to_string()
    };
    let env = |name: &str| json!({"spec": {"containers": [{"name": "broker", "env": [{"name": name, "value": "x"}]}]}});

    let message = error_for(json!({"metadata": {"labels": {"ottla.dev/cluster": "other"}}}));
    assert!(message.contains("metadata.labels[ottla.dev/cluster]: is set by the operator"), "{message}");

    let message = error_for(env("KAFKA_PROCESS_ROLES"));
    assert!(
        message.contains("KAFKA_PROCESS_ROLES: is set by the operator: set spec.nodePools[].roles"),
        "{message}"
    );
}

#[test]
fn numbers_are_quantities_in_overrides_too() {
    let resource = cluster(|s| {
        s["nodePools"][0]["podOverrides"] =
            json!({"spec": {"containers": [{"name": "broker", "resources": {"limits": {"cpu": 2}}}]}});
    });

    let node = &validated(&resource, &Observed::default()).unwrap().nodes[0];
    let limits = node.container().unwrap().resources.clone().unwrap().limits.unwrap();
    assert_eq!(limits["cpu"].0, "2");
}

#[test]
fn rejects_an_invalid_quantity() {
    for (resources, expected) in [
        (json!({"requests": {"cpu": "many"}}), "spec.resources.requests[cpu]: many is not a quantity"),
        (json!({"limits": {"memory": -1}}), "spec.resources.limits[memory]: -1 is not a quantity"),
    ] {
        let resource = cluster(|s| s["resources"] = resources);
        let message = validated(&resource, &Observed::default()).unwrap_err().to_string();
        assert!(message.starts_with(expected), "{message}");
    }
}

#[test]
fn rejects_a_request_above_its_limit() {
    let error = |request: &str, limit: &str| {
        let resources = json!({"requests": {"cpu": request}, "limits": {"cpu": limit}});
        let resource = cluster(|s| s["resources"] = resources);
        validated(&resource, &Observed::default()).err().map(|error| error.to_string())
    };

    assert_eq!(error("500m", "0.5"), None);
    assert_eq!(error("900m", "1"), None);
    assert!(error("0.1004", "0.1001").is_some());

    let message = error("501m", "0.5").unwrap();
    assert!(message.starts_with("spec.resources.requests[cpu]: a request must not exceed"), "{message}");
}

#[test]
fn rejects_a_request_above_its_limit_that_no_node_uses() {
    let above = json!({"requests": {"cpu": "2"}, "limits": {"cpu": "1"}});
    let overridden = cluster(|s| {
        s["resources"] = above.clone();
        s["nodePools"][0]["resources"] = json!({"requests": {"cpu": "1"}});
    });
    let with_empty_pool = cluster(|s| {
        let pool = json!({"name": "extra", "roles": ["broker"], "replicas": 0, "resources": above,
            "storage": s["nodePools"][0]["storage"]});
        s["nodePools"].as_array_mut().unwrap().push(pool);
    });

    for (resource, field) in [(overridden, "spec"), (with_empty_pool, "spec.nodePools[extra]")] {
        let message = validated(&resource, &Observed::default()).unwrap_err().to_string();
        assert!(message.starts_with(&format!("{field}.resources.requests[cpu]: a request")), "{message}");
    }
}

#[test]
fn the_spec_digest_covers_pod_settings_but_not_service_or_pvc_metadata() {
    let request = |change: &dyn Fn(&mut Value)| {
        validated(&cluster(change), &Observed::default()).unwrap().nodes[0].spec_digest.clone()
    };

    let same = request(&|_| {});
    let metadata = json!({"labels": {"team": "shop"}, "annotations": {"a": "b"}});
    assert_eq!(same, request(&|s| s["listeners"][0]["metadata"] = metadata.clone()));
    assert_eq!(same, request(&|s| s["nodePools"][0]["storage"]["metadata"] = metadata.clone()));
    assert_ne!(same, request(&|s| s["pods"] = json!({"metadata": metadata})));

    let high = json!({"priorityClassName": "high"});
    let in_the_pool = request(&|s| s["nodePools"][0]["pods"] = high.clone());
    assert_eq!(in_the_pool, request(&|s| s["pods"] = high.clone()), "wherever it is written");
    let overridden = request(&|s| {
        s["pods"] = json!({"priorityClassName": "low"});
        s["nodePools"][0]["pods"] = high.clone();
    });
    assert_eq!(in_the_pool, overridden);

    let resources = json!({"limits": {"memory": "1Gi"}});
    let in_the_pool = request(&|s| s["nodePools"][0]["resources"] = resources.clone());
    assert_eq!(in_the_pool, request(&|s| s["resources"] = resources.clone()));
}

#[test]
fn references_lists_only_required_user_objects() {
    let template: PodTemplateSpec = serde_json::from_value(json!({"spec": {
        "priorityClassName": "high",
        "serviceAccountName": "kafka",
        "imagePullSecrets": [{"name": "pull"}],
        "volumes": [
            {"name": "config", "configMap": {"name": "ours"}},
            {"name": "data-0", "persistentVolumeClaim": {"claimName": "ours"}},
            {"name": "tls", "secret": {"secretName": "tls"}},
            {"name": "more", "configMap": {"name": "more", "optional": true}},
            {"name": "shared", "persistentVolumeClaim": {"claimName": "shared"}},
        ],
        "containers": [{"name": "broker", "env": [
            {"name": "A", "valueFrom": {"secretKeyRef": {"name": "words", "key": "a"}}},
            {"name": "B", "valueFrom": {"configMapKeyRef": {"name": "maybe", "key": "a", "optional": true}}},
            {"name": "C", "valueFrom": {"configMapKeyRef": {"name": "sure", "key": "a"}}},
        ]}],
    }}))
    .unwrap();

    let actual: Vec<_> = references(&template).iter().map(ToString::to_string).collect();
    let expected = [
        "PriorityClass high",
        "ServiceAccount kafka",
        "Secret pull",
        "Secret tls",
        "Secret words",
        "ConfigMap sure",
        "PersistentVolumeClaim shared",
    ];
    assert_eq!(actual, expected);
}
