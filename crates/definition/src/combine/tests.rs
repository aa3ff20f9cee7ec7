use super::*;

fn resource(kind: &str, name: &str, spec: Value) -> Value {
    let mut resource = json!({"kind": kind, "metadata": {"name": name}});
    resource["spec"] = spec;
    resource
}

fn rule(type_: &str, topic: &str, operations: &[&str]) -> Value {
    json!({"type": type_, "resource": {"type": "topic", "name": topic}, "host": "*", "operations": operations})
}

fn user(name: &str, rules: &[Value]) -> Value {
    resource(USER, name, json!({"authorization": {"type": "simple", "acls": rules}}))
}

fn combined(point: &[Value], newest: &[Value]) -> Vec<Value> {
    combine(point, newest, Access::NeverWider, &mut Vec::new())
}

#[test]
fn a_user_needs_to_exist_at_both_times_unless_the_point_s_access_is_restored() {
    let point = [user("deleted", &[]), user("kept", &[])];
    let newest = [user("kept", &[]), user("created", &[])];
    let mut warnings = Vec::new();

    assert_eq!(combine(&point, &newest, Access::NeverWider, &mut warnings), [user("kept", &[])]);
    assert_eq!(warnings, ["KafkaUser deleted is left out, because it was removed after the point"]);
    assert_eq!(combine(&point, &newest, Access::OfThePoint, &mut warnings), point);
}

#[test]
fn allow_rules_need_both_times_and_deny_rules_either() {
    let earlier =
        [rule("allow", "a", &["Read", "Write"]), rule("allow", "b", &["Read"]), rule("deny", "c", &["All"])];
    let later =
        [rule("allow", "a", &["Read", "Delete"]), rule("allow", "c", &["All"]), rule("deny", "d", &["All"])];
    let expected = [rule("allow", "a", &["Read"]), rule("deny", "d", &["All"]), rule("deny", "c", &["All"])];

    assert_eq!(combined(&[user("ada", &earlier)], &[user("ada", &later)]), [user("ada", &expected)]);
}

#[test]
fn a_renamed_user_has_the_name_of_its_newest_secret() {
    let named = |name| resource(USER, name, json!({"userName": "ada"}));
    assert_eq!(combined(&[named("old")], &[named("new")]), [named("new")]);
}

#[test]
fn tenants_and_readers_keep_only_what_both_times_grant() {
    let tenant = |prefix, namespaces: &[&str]| {
        resource(TENANT, prefix, json!({"prefix": prefix, "namespaces": namespaces}))
    };
    let topic = |readers: &[&str]| resource(TOPIC, "orders", json!({"readers": readers}));
    let point = [tenant("a.", &["red", "blue"]), tenant("b.", &["red"]), topic(&["a.", "b."])];
    let newest = [tenant("a.", &["blue", "green"]), tenant("b.", &["green"]), topic(&["b.", "c."])];

    assert_eq!(combined(&point, &newest), [tenant("a.", &["blue"]), topic(&["b."])]);
}

#[test]
fn a_cluster_has_the_point_s_nodes_and_the_newest_access() {
    let point = json!({
        "listeners": [{"name": "open"}],
        "nodePools": [{"name": "main", "replicas": 3, "config": {"super.users": "User:eve"}}],
        "config": {"allow.everyone.if.no.acl.found": true, "num.partitions": 3},
    });
    let newest = json!({
        "listeners": [{"name": "tls", "tls": true}],
        "authorization": {"type": "simple"},
        "security": {"clientsCa": {"generation": 2}},
        "nodePools": [{"name": "main", "replicas": 1}],
        "config": {"num.partitions": 9},
    });
    let expected = json!({
        "listeners": [{"name": "tls", "tls": true}],
        "authorization": {"type": "simple"},
        "security": {"clientsCa": {"generation": 2}},
        "nodePools": [{"name": "main", "replicas": 3, "config": {}}],
        "config": {"num.partitions": 3},
    });
    let cluster = |spec| [resource(CLUSTER, "demo", spec)];

    assert_eq!(combined(&cluster(point), &cluster(newest)), cluster(expected));
}

#[test]
fn the_longer_retention_wins_for_the_cluster() {
    let cluster = |config: &Value| [resource(CLUSTER, "demo", json!({"config": config}))];
    for (point, newest, expected) in [
        (json!({"log.retention.hours": 1}), json!({}), json!({"log.retention.ms": 604_800_000})),
        (json!({"log.retention.hours": 720}), json!({}), json!({"log.retention.hours": 720})),
        (json!({}), json!({"log.retention.hours": "-1"}), json!({"log.retention.ms": -1})),
        (json!({"log.retention.bytes": 9}), json!({}), json!({"log.retention.bytes": -1})),
        (json!({}), json!({"log.retention.bytes": 9}), json!({})),
    ] {
        assert_eq!(combined(&cluster(&point), &cluster(&newest)), cluster(&expected));
    }
}

#[test]
fn the_longer_retention_wins_for_a_topic() {
    let topic = |config: &Value| [resource(TOPIC, "orders", json!({"config": config}))];
    for (point, newest, expected) in [
        (json!({"retention.ms": 5}), json!({"retention.ms": "9"}), json!({"retention.ms": "9"})),
        (json!({"retention.ms": -1}), json!({"retention.ms": 9}), json!({"retention.ms": -1})),
        (json!({"retention.ms": 5}), json!({}), json!({})),
        (json!({}), json!({"retention.bytes": 5}), json!({})),
        (json!({}), json!({"cleanup.policy": "compact"}), json!({"cleanup.policy": "compact"})),
    ] {
        assert_eq!(combined(&topic(&point), &topic(&newest)), topic(&expected));
    }
}

#[test]
fn deleted_workers_stay_deleted_and_no_connector_or_reader_gets_its_access_back() {
    let connector = |name, writes: &[&str]| resource(CONNECTOR, name, json!({"writes": writes}));
    let connect = |name| resource(CONNECT, name, json!({}));
    let topic = |readers: &[&str]| resource(TOPIC, "deleted", json!({"readers": readers}));
    let point =
        [connector("narrowed", &["a", "b"]), connector("deleted", &["c"]), connect("gone"), topic(&["red"])];

    let stopped = resource(CONNECTOR, "deleted", json!({"state": "stopped"}));
    let newest = [connector("narrowed", &["a"])];
    assert_eq!(combined(&point, &newest), [connector("narrowed", &["a"]), stopped, topic(&[])]);
}
