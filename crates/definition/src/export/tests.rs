use ottla_api::json::annotation;
use ottla_api::tenant::GRANTED_AT;
use ottla_api::user::EXPORTED_AT;

use serde_json::json;

use super::*;
use crate::object::{TOPIC, USER};

fn object(kind: &str, name: &str, spec: &Value) -> Value {
    let metadata = json!({"name": name, "namespace": "shop", "uid": "u", "ownerReferences": []});
    json!({"kind": kind, "metadata": metadata, "spec": spec, "status": {"clusterId": "new"}})
}

fn export_cluster(mut cluster: Value, objects: &[Value]) -> Result<ClusterExport, ExportError> {
    cluster["status"]["backup"] = json!({"newestPoint": "noon", "location": "s3://kafka"});
    plan(&cluster, objects, Timestamp::UNIX_EPOCH)
}

fn exported_items(cluster: Value, objects: &[Value]) -> Option<Vec<Value>> {
    export_cluster(cluster, objects).ok().map(|export| export.items)
}

fn hibernated() -> Value {
    object("KafkaCluster", "demo", &json!({"backup": {"store": "main"}, "mode": "hibernated"}))
}

fn member(kind: &str, name: &str, mut spec: Value, status: Value) -> Value {
    spec["cluster"] = json!("demo");
    let mut member = object(kind, name, &spec);
    member["status"] = status;
    member
}

fn reason(reason: &str) -> Value {
    json!({"conditions": [{"type": "Ready", "reason": reason}]})
}

#[test]
fn an_adopted_cluster_is_restored_without_its_old_addresses() {
    let listener = json!({"name": "tls", "advertised": [{"node": 0, "host": "old"}]});
    let spec = json!({"backup": {"store": "main"}, "adoption": {}, "listeners": [listener]});
    let spec = &exported_items(object("KafkaCluster", "demo", &spec), &[]).unwrap()[0]["spec"];
    assert_eq!((spec.get("adoption"), &spec["listeners"]), (None, &json!([{"name": "tls"}])));
}

#[test]
fn an_open_external_listener_is_exported_in_the_explicit_form() {
    let spec = json!({"backup": {"store": "main"}, "listeners": [{"name": "edge", "type": "nodeport"}]});
    let spec = &exported_items(object("KafkaCluster", "demo", &spec), &[]).unwrap()[0]["spec"];
    let expected =
        json!({"name": "edge", "type": "nodeport", "tls": false, "authentication": {"type": "none"}});
    assert_eq!(spec["listeners"][0], expected);
}

#[test]
fn exports_tenants_before_the_cluster_and_skips_resources_of_other_clusters() {
    let others = [
        object("KafkaTopic", "own", &json!({"cluster": "demo", "clusterNamespace": "shop"})),
        object("KafkaTopic", "remote", &json!({"cluster": "demo", "clusterNamespace": "kafka"})),
        object("KafkaTenant", "red", &json!({"cluster": "demo"})),
        object("ConfigMap", "demo.tenant-users", &Value::Null),
    ];
    let items =
        exported_items(object("KafkaCluster", "demo", &json!({"backup": {"store": "main"}})), &others)
            .unwrap();
    assert_eq!(Vec::from_iter(items.iter().map(name)), ["red", "demo.tenant-users", "demo", "own"]);
}

#[test]
fn workers_are_exported_last_with_their_group_their_secrets_and_their_connectors() {
    let connector = json!({"connect": "pipes", "config": {"aws.secret.key": "literal"}});
    let others = [
        object("KafkaConnect", "pipes", &json!({"cluster": "demo", "secrets": ["db"]})),
        object("KafkaConnect", "remote", &json!({"cluster": "other", "secrets": ["unrelated"]})),
        object("KafkaConnector", "orders", &connector),
        object("KafkaConnector", "elsewhere", &json!({"connect": "remote"})),
        object("KafkaUser", "pipes-connect", &json!({"cluster": "demo"})),
        object("Secret", "db", &Value::Null),
        object("Secret", "unrelated", &Value::Null),
    ];
    let export = export_cluster(hibernated(), &others).unwrap();

    assert_eq!(
        Vec::from_iter(export.items.iter().map(name)),
        ["db", "demo", "pipes-connect", "orders", "pipes"]
    );
    assert_eq!(export.items[4]["spec"]["groupId"], "shop.pipes");
    assert!(!export.warnings.concat().contains("literal"), "{:?}", export.warnings);
}

#[test]
fn an_export_has_this_clusters_objects_and_restores_its_own_backup() {
    let spec =
        json!({"backup": {"store": "main"}, "restore": {"store": "old", "clusterId": "old", "time": "noon"}});
    let password = json!({"valueFrom": {"secretKeyRef": {"name": "given", "key": "password"}}});
    let mut others = vec![
        object("KafkaUser", "app", &json!({"cluster": "demo", "authentication": {"password": password}})),
        member(TOPIC, "orders", json!({"restore": {}}), json!({"topicId": "id"})),
        object("KafkaTopic", "foreign", &json!({"cluster": "demo-2"})),
        object("KafkaObjectStore", "main", &json!({"credentials": {"secret": "keys"}})),
        object("KafkaObjectStore", "old", &json!({"credentials": {"secret": "old-keys"}})),
        json!({"kind": "Secret", "metadata": {"name": "app", "labels": {"ottla.dev/user-of": "demo"}}}),
    ];
    let secrets =
        ["demo-admin-ca", "demo-2-admin-ca", "demo-main-0-admin", "given", "password", "keys", "old-keys"];
    others.extend(secrets.map(|name| object("Secret", name, &Value::Null)));

    let items = exported_items(object("KafkaCluster", "demo", &spec), &others).unwrap();

    assert_eq!(
        Vec::from_iter(items.iter().map(name)),
        ["app", "demo-admin-ca", "given", "keys", "main", "demo", "orders", "app"]
    );
    assert_eq!(items[5]["spec"]["restore"], json!({"store": "main", "clusterId": "new"}));
    let annotations = json!({"ottla.dev/owner": "orders", EXPORTED_AT: "1970-01-01T00:00:00.000Z"});
    let metadata = json!({"name": "orders", "annotations": annotations});
    assert_eq!(items[6], json!({"kind": "KafkaTopic", "metadata": metadata, "spec": {"cluster": "demo"}}));
    assert_eq!(exported_items(object("KafkaCluster", "demo", &json!({})), &others), None);
}

#[test]
fn annotates_active_resources_and_skips_rejected_resources_with_a_warning() {
    let objects = [
        member(TENANT, "ads", json!({}), reason("PrefixOverlaps")),
        member(TENANT, "shop", json!({}), json!({"usage": {}})),
        member(TOPIC, "clicks", json!({"topicName": "ledger"}), reason("Conflict")),
        member(TOPIC, "asleep", json!({"topicName": "ledger"}), reason("ClusterNotReady")),
        member(TOPIC, "undelete", json!({"restore": {}}), reason("RestoreFailed")),
        member(TOPIC, "ledger", json!({}), json!({"topicId": "id"})),
        member(TOPIC, "new", json!({}), Value::Null),
        member(USER, "copy", json!({}), reason("Conflict")),
        member(USER, "app", json!({}), json!({"made": {"acls": ["read"]}})),
    ];
    let export = export_cluster(hibernated(), &objects).unwrap();

    assert_eq!(Vec::from_iter(export.items.iter().map(name)), ["shop", "demo", "ledger", "new", "app"]);
    let owners = export.items.iter().filter_map(|item| annotation(item, names::OWNER));
    assert_eq!(Vec::from_iter(owners), ["shop", "ledger", "app"]);
    let warned = export.warnings.iter().filter_map(|warning| warning.split(' ').nth(1));
    assert_eq!(Vec::from_iter(warned), ["ads", "copy", "clicks", "asleep", "undelete"]);
}

#[test]
fn a_stored_range_that_a_new_resource_may_not_have_is_masked() {
    let spec = |range: &str| json!({"listeners": [{"loadBalancerSourceRanges": [range]}]});
    assert_eq!(to_portable(&object(CLUSTER, "demo", &spec("10.1.2.3/16")))["spec"], spec("10.1.0.0/16"));
}

#[test]
fn a_hibernated_cluster_is_restored_running() {
    assert!(!has_field(&exported_items(hibernated(), &[]).unwrap()[0], "/spec/mode"));
}

#[test]
fn a_cluster_whose_reconciliation_is_paused_is_restored_unpaused() {
    let mut cluster = hibernated();
    annotate(&mut cluster, names::PAUSE_RECONCILIATION, "true");

    let items = exported_items(cluster, &[]).unwrap();
    assert_eq!(annotation(&items[0], names::PAUSE_RECONCILIATION), None);
}

#[test]
fn re_export_keeps_the_export_time_of_a_revoked_user_and_of_a_withheld_config() {
    for (kind, withheld) in [(USER, "AccessWithdrawn"), (TOPIC, "ConfigWithheld")] {
        let mut outdated = member(kind, "old", json!({}), reason(withheld));
        annotate(&mut outdated, EXPORTED_AT, "earlier");
        let items =
            exported_items(hibernated(), &[outdated, member(kind, "app", json!({}), Value::Null)]).unwrap();

        let times = items.iter().filter_map(|item| annotation(item, EXPORTED_AT));
        assert_eq!(Vec::from_iter(times), ["earlier", "1970-01-01T00:00:00.000Z"]);
    }
}

#[test]
fn a_tenant_is_exported_with_its_recorded_grant_times_or_else_its_creation_time() {
    let tenants = [json!({"grantedAt": {"shop": "noon"}}), json!({"usage": {}}), json!({})].map(|status| {
        let mut tenant = member(TENANT, "shop", json!({"namespaces": ["shop"]}), status);
        tenant["metadata"]["creationTimestamp"] = json!("dawn");
        tenant
    });
    let items = exported_items(hibernated(), &tenants).unwrap();

    let times = items.iter().filter_map(|item| annotation(item, GRANTED_AT));
    assert_eq!(Vec::from_iter(times), [r#"{"shop":"noon"}"#, r#"{"shop":"dawn"}"#]);
}

#[test]
fn digest_includes_tenant_state_only_if_there_are_tenants() {
    let digest = |objects: &[Value]| export_cluster(hibernated(), objects).unwrap().digest;
    let objects = [
        json!({"kind": SECRET, "metadata": {"name": "demo-admin-ca", "resourceVersion": "7"}}),
        object(CONFIG_MAP, "demo.tenant-users", &Value::Null),
        member(TENANT, "shop", json!({}), Value::Null),
    ];
    let is_outdated_by = |index: usize, field: &str, value: Value| {
        let mut changed = objects.clone();
        changed[index]["metadata"][field] = value;
        digest(&changed) != digest(&objects)
    };

    assert_eq!(digest(&objects[..1]), fingerprint(b"demo-admin-ca 7\ns3://kafka"));
    assert_ne!(digest(&objects[..2]), digest(&objects));
    assert!(is_outdated_by(1, "resourceVersion", json!("8")));
    assert!(is_outdated_by(2, "generation", json!(2)));
    assert!(!is_outdated_by(2, "resourceVersion", json!("8")), "only its status has changed");
}
