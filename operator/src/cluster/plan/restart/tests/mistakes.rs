//! Tests of changes that are valid, but probably mistakes.

use super::*;

/// One node whose spec gets the fields of `before`, and then those of `after`.
fn changed(before: &Value, after: &Value) -> RolloutFixture {
    cluster_with_change(|spec| json_patch::merge(spec, before), |spec| json_patch::merge(spec, after))
}

fn limits(name: &str, amount: Value) -> Value {
    json!({"resources": {"limits": BTreeMap::from([(name, amount)])}})
}

#[test]
fn no_node_stops_for_a_likely_mistake_without_approval() {
    for (change, words) in [
        (json!({"version": "4.1.0"}), "spec.version: 4.1.0 looks like a version of Apache Kafka"),
        (json!({"version": "3.9"}), "spec.version: 3.9 looks like"),
        (limits("memory", json!("512m")), "spec.resources.limits[memory]: 512m is less than 1Mi"),
        (limits("memory", json!(2048)), "spec.resources.limits[memory]: 2048 is less"),
        (limits("ephemeral-storage", json!("100m")), "spec.resources.limits[ephemeral-storage]: 100m"),
    ] {
        let mut fixture = changed(&json!({}), &change);
        assert!(fixture.cluster.warnings[0].starts_with(words), "{:?}", fixture.cluster.warnings);

        let plan = fixture.plan();
        assert!(plan.nodes_to_apply.is_empty() && plan.restarts.is_empty() && !plan.is_requested, "{change}");
        let id = plan.remaining.unwrap().id;
        let reason = plan.rollout.unwrap().reason.unwrap();
        assert!(
            reason.starts_with(words) && reason.ends_with(&format!("ottla.dev/approve={id}")),
            "{reason}"
        );

        fixture.cluster.approved_plans.insert(id);
        assert_eq!(written_ids(&fixture.plan()), [0]);
    }
}

#[test]
fn changes_that_can_work_need_no_approval() {
    for (before, after) in [
        (json!({}), json!({"version": "0.3.0"})),
        (json!({}), json!({"version": "4.1.0-ottla"})),
        (json!({}), json!({"image": "mirror.example/ottla:4.1.0"})),
        (json!({"version": "4.1.0"}), json!({"version": "4.1.1"})),
        (json!({"version": "4.1.0"}), json!({"version": null})),
        (json!({}), limits("cpu", json!("500m"))),
        (json!({}), limits("memory", json!("512M"))),
        (json!({}), limits("memory", json!(0))),
        (json!({}), json!({"resources": {"requests": {"memory": "512m"}}})),
    ] {
        let plan = changed(&before, &after).plan();
        assert_eq!((written_ids(&plan), plan.blocker), (vec![0], None), "{after}");
    }
}

#[test]
fn a_new_cluster_gets_one_warning_for_each_mistake() {
    let resource = cluster(|spec| {
        three_nodes(spec);
        spec["version"] = json!("4.1.0");
        spec["nodePools"][0]["resources"] = json!({"requests": {"memory": "512m"}});
    });
    let cluster = validated(&resource, &Observed::default()).unwrap();

    let fields: Vec<_> = cluster.warnings.iter().map(|warning| warning.split(':').next().unwrap()).collect();
    assert_eq!(fields, ["spec.version", "spec.nodePools[main].resources.requests[memory]"]);
    assert_eq!(cluster.likely_mistake, None);
}

#[test]
fn a_tag_that_a_ready_pod_has_causes_no_warning() {
    let resource = cluster(|spec| spec["version"] = json!("4.1.0"));
    let mut observed = changed(&json!({"version": "4.1.0"}), &json!({})).observed;
    observed.pods[0].spec = observed.stateful_sets[0].spec.clone().unwrap().template.spec;

    assert_eq!(validated(&resource, &observed).unwrap().warnings, Vec::<String>::new());
}
