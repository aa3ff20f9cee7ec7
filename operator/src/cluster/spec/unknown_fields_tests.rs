use super::*;
use crate::{
    cluster::{
        build::{self, Workload, address::Addresses},
        check::pod_fields::judge,
        observe::Observed,
        spec::ValidatedCluster,
    },
    fixtures::{cluster, validated},
    lease::Leadership,
    write::tests::{steps, writer},
};
use kube::ResourceExt;
use ottla_api::names;

/// With `overrides` on a pool of two: the cluster, and what it is rendered to.
fn rendered(overrides: &Value) -> (ValidatedCluster, Workload) {
    let asked = cluster(|s| {
        s["nodePools"][0]["podOverrides"] = overrides.clone();
        s["nodePools"][0]["replicas"] = json!(2);
    });
    let cluster = validated(&asked, &Observed::default()).unwrap();
    let workload = build::workload(&cluster, &Observed::default(), &Addresses::default());
    (cluster, workload)
}

#[test]
fn fields_that_are_not_known_here_are_sent_where_the_user_put_them() {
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
    let sent = workload.nodes[0].sent().unwrap();
    let spec = &sent["spec"]["template"]["spec"];
    let known = &workload.nodes[0].stateful_set;
    assert_eq!((&spec["hostnameOverride"], &spec["priorityClassName"]), (&json!("broker"), &json!("high")));
    assert_eq!(spec["tolerations"][1]["since"]["days"], 1);
    assert_eq!(spec["tolerations"][0], json!({"operator": "Exists"}));
    let container = |name: &str| {
        let all = spec["containers"].as_array().unwrap();
        all.iter().find(|it| it["name"] == name).unwrap()
    };
    assert_eq!(container("sidecar")["restartPolicyRules"], json!([{"action": "Restart"}]));
    let probe = &container("broker")["livenessProbe"];
    assert_eq!((&probe["backoff"], &probe["httpGet"]["path"]), (&json!(2), &json!("/livez")));
    let mounts = container("broker")["volumeMounts"].as_array().unwrap();
    let lazy: Vec<_> = mounts.iter().filter(|it| it["lazy"] == true).map(|it| &it["mountPath"]).collect();
    assert_eq!(lazy, ["/var/lib/ottla/0"]);
    assert_eq!(
        serde_json::from_value::<StatefulSet>(sent.clone()).unwrap(),
        *known,
        "all else is as rendered"
    );
}

#[test]
fn a_changed_field_that_is_not_known_here_is_a_change_and_none_leaves_the_pod_as_it_was() {
    let template = |overrides: Value| {
        rendered(&overrides).1.nodes[0].stateful_set.annotations()[names::TEMPLATE].clone()
    };
    let plain = template(json!({}));
    assert_ne!(template(json!({"spec": {"newField": 1}})), plain);
    assert_ne!(template(json!({"spec": {"newField": 1}})), template(json!({"spec": {"newField": 2}})));
    assert_eq!(template(json!({"spec": {"newField": null}})), plain);
    assert!(rendered(&json!({"spec": {"priorityClassName": "high"}})).1.nodes[0].sent().is_none());
}

#[tokio::test]
async fn the_api_server_judges_each_pool_once_and_by_the_field() {
    let refusal = "failed to create typed patch object (shop/demo-main-0; apps/v1, Kind=StatefulSet): .spec.template.spec.nodeSelectors: field not declared in schema";
    for (code, expected) in [
        (200, Ok(())),
        (500, Err("spec.nodePools[main].podOverrides.spec.nodeSelectors: is not a field of a pod template")),
    ] {
        let (cluster, workload) = rendered(&json!({"spec": {"nodeSelectors": {"a": "b"}}}));
        let (writer, asked) = writer(Leadership::always(), move |_, _| match code {
            200 => (200, json!({"metadata": {}})),
            _ => (code, json!({"kind": "Status", "status": "Failure", "message": refusal, "code": code})),
        });
        let found = judge(&cluster, &workload, &Observed::default(), &writer).await.unwrap();
        assert_eq!(found.map_err(|it| it.to_string()), expected.map_err(str::to_owned));
        assert_eq!(steps(&asked).len(), 1);
        assert!(steps(&asked)[0].contains("dryRun=All"), "{:?}", steps(&asked));

        let stateful_sets = workload.nodes.iter().map(|it| it.stateful_set.clone()).collect();
        let there = Observed { stateful_sets, ..Observed::default() };
        judge(&cluster, &workload, &there, &writer).await.unwrap().unwrap();
        assert_eq!(steps(&asked).len(), 1, "what is there was taken");
    }
}
