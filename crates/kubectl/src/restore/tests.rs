use ottla_api::json::{secret_text, set_secret_text};
use ottla_client::admin::REVOCATION_FILE;
use serde_json::json;

use super::SecretPolicy::{Fail, Keep, Replace};
use super::*;
use crate::object::{CLUSTER, SECRET, TOPIC};

const CA: &str = "demo-admin-ca";
const CLIENTS_CA: &str = "demo-clients-ca";

fn pem(body: &str) -> String {
    format!("-----BEGIN CERTIFICATE-----\n{body}\n-----END CERTIFICATE-----\n")
}

fn secret(name: &str, key: &str, value: &str) -> Value {
    let mut secret = json!({"kind": SECRET, "metadata": {"name": name}});
    set_secret_text(&mut secret, key, value);
    secret
}

/// The Secrets of a cluster, all with the same value.
fn secrets_of(value: &str) -> Vec<Value> {
    let mut user = secret("app", "password", value);
    user["metadata"]["labels"] = json!({"ottla.dev/user-of": "demo"});
    vec![
        secret(CA, "ca.crt", &pem(value)),
        secret(CLIENTS_CA, "ca.crt", &pem(value)),
        secret("demo-cluster-ca-cert", "ca.password", value),
        user,
        secret("store", "secret-access-key", value),
    ]
}

/// An export in the oldest format, which has no annotations.
fn export() -> Vec<Value> {
    let spec = json!({"mode": "hibernated", "restore": {"store": "main", "clusterId": "id"}});
    let mut items = secrets_of("old");
    items.push(json!({"kind": CLUSTER, "metadata": {"name": "demo"}, "spec": spec}));
    items.push(json!({"kind": USER, "metadata": {"name": "ada"}, "spec": {"cluster": "demo"}}));
    items
}

fn pvc() -> Value {
    let metadata = json!({"name": "data", "labels": {"ottla.dev/cluster": "demo"}});
    json!({"kind": "PersistentVolumeClaim", "metadata": metadata})
}

fn plan_restore(
    items: &[Value],
    live_objects: &[Value],
    secrets: SecretPolicy,
) -> Result<RestorePlan, String> {
    plan(items, live_objects, &RestoreOptions { secrets, is_from_backup: false })
        .map_err(|error| error.to_string())
}

fn apply_steps(steps: &[RestoreStep], mut live_objects: Vec<Value>) -> Vec<Value> {
    for step in steps {
        let (RestoreStep::Create(object) | RestoreStep::Replace(object)) = step;
        match (
            step,
            live_objects.iter().position(|existing| kind_and_name(existing) == kind_and_name(object)),
        ) {
            (RestoreStep::Create(_), None) => live_objects.push(object.clone()),
            (RestoreStep::Replace(_), Some(index)) => live_objects[index] = object.clone(),
            _ => panic!("the API server would reject {step:?}"),
        }
    }
    live_objects
}

fn run_restore(items: &[Value], live_objects: Vec<Value>, policy: SecretPolicy) -> Vec<Value> {
    apply_steps(&plan_restore(items, &live_objects, policy).unwrap().steps, live_objects)
}

fn find<'a>(objects: &'a [Value], prefix: &str) -> &'a Value {
    objects.iter().find(|object| name(object).starts_with(prefix)).unwrap()
}

#[test]
fn adds_the_safety_annotations_to_an_export_from_an_earlier_release() {
    let objects = run_restore(&export(), Vec::new(), Fail);
    let cluster = objects.last().unwrap();

    assert_eq!(objects.len(), export().len());
    assert!(annotation(cluster, RESTORE_CAS).unwrap().starts_with("demo-admin-ca="));
    assert!(!has_field(cluster, "/spec/mode"));
    assert_eq!(annotation(find(&objects, "ada"), EXPORTED_AT), Some(UNKNOWN_EXPORT_TIME));
}

#[test]
fn an_open_external_listener_of_an_old_export_gets_the_explicit_form() {
    let mut items = export();
    let old = items.iter_mut().find(|item| kind(item) == CLUSTER).unwrap();
    old["spec"]["listeners"] = json!([{"name": "edge", "type": "nodeport"}]);
    let old = old.clone();

    let objects = run_restore(&items, Vec::new(), Fail);
    let restored = objects.last().unwrap();
    let expected =
        json!({"name": "edge", "type": "nodeport", "tls": false, "authentication": {"type": "none"}});
    assert_eq!(restored["spec"]["listeners"][0], expected);
    assert_eq!(comparable_spec(&old), comparable_spec(restored), "both forms are the same spec");
}

#[test]
fn conflicting_secrets_fail_the_restore_by_default() {
    let message = plan_restore(&export(), &secrets_of("empty"), Fail).unwrap_err();

    for part in
        ["admin-ca has another CA", CLIENTS_CA, "ca-cert", "app has another password", "--replace-secrets"]
    {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn replace_backs_up_secrets_and_keeps_object_store_credentials() {
    let empty = secrets_of("empty");
    let objects = run_restore(&export(), empty.clone(), Replace);

    assert_eq!(objects[..4], export()[..4]);
    assert_eq!(objects[4], empty[4]);
    for old in &empty[..4] {
        let copy = find(&objects, &format!("{}.replaced-", name(old)));
        assert_eq!(copy["data"], old["data"]);
        assert!(!ottla_definition::secrets::is_generated("demo", copy));
    }
}

#[test]
fn a_restore_can_be_interrupted_after_any_step() {
    let steps = plan_restore(&export(), &secrets_of("empty"), Replace).unwrap().steps;
    let complete = apply_steps(&steps, secrets_of("empty"));

    for count in 0..=steps.len() {
        assert_eq!(
            run_restore(&export(), apply_steps(&steps[..count], secrets_of("empty")), Replace),
            complete
        );
    }
}

#[test]
fn replace_and_keep_both_unblock_a_cluster_waiting_for_its_cas() {
    let mut live_objects = secrets_of("empty");
    live_objects.extend(run_restore(&export(), Vec::new(), Fail).pop());

    for (policy, expected) in [(Replace, "old"), (Keep, "empty")] {
        let objects = run_restore(&export(), live_objects.clone(), policy);
        assert_eq!(objects[..4], secrets_of(expected)[..4]);
        assert_eq!(annotation(&objects[5], RESTORE_CAS).unwrap(), ca_fingerprints("demo", &objects));
    }
}

#[test]
fn never_restores_over_another_cluster_or_its_pvcs() {
    for object in [pvc(), json!({"kind": CLUSTER, "metadata": {"name": "demo"}})] {
        let live_objects = [object];
        for policy in [Fail, Replace, Keep] {
            assert!(plan_restore(&export(), &live_objects, policy).unwrap_err().contains("already exist"));
        }
    }
}

#[test]
fn asks_to_wait_for_pvcs_that_are_being_deleted() {
    let mut terminating = pvc();
    terminating["metadata"]["deletionTimestamp"] = json!("2027-01-01T00:00:00Z");

    let error = plan_restore(&export(), &[terminating], Fail).unwrap_err();
    assert!(error.contains("Wait until they are gone") && !error.contains("already exist"), "{error}");
}

#[test]
fn rerun_after_the_restore_started_recreates_no_user_and_replaces_no_secret() {
    let mut objects = run_restore(&export(), Vec::new(), Fail);
    objects.retain(|object| kind(object) != USER && name(object) != CA);
    objects.push(pvc());
    assert!(plan_restore(&export(), &objects, Replace).unwrap().steps.is_empty());

    objects.push(secret(CA, "ca.crt", &pem("other")));
    assert!(plan_restore(&export(), &objects, Replace).is_err());
}

#[test]
fn a_ca_that_was_rotated_since_the_export_is_kept() {
    let mut rotated = secret(CA, "ca.crt", &pem("new"));
    set_secret_text(&mut rotated, "old.crt", &(pem("between") + &pem("old").replace('\n', "\r\n")));

    for policy in [Fail, Replace] {
        assert_eq!(run_restore(&export(), vec![rotated.clone()], policy)[0], rotated);
    }
}

#[test]
fn merges_the_existing_and_exported_revocation_lists() {
    let mut items = export();
    set_secret_text(&mut items[1], REVOCATION_FILE, "subject 1 2 CN=ada");

    for (value, policy) in [("old", Fail), ("empty", Replace), ("empty", Keep)] {
        let mut live_objects = secrets_of(value);
        set_secret_text(&mut live_objects[1], REVOCATION_FILE, "subject 1 2 CN=bob");
        let list = secret_text(&run_restore(&items, live_objects, policy)[1], REVOCATION_FILE).unwrap();
        assert!(list.contains("CN=ada") && list.contains("CN=bob"), "{list}");
    }
}

#[test]
fn existing_topic_keeps_its_spec_and_gets_the_owner_annotation_only_for_the_same_topic_name() {
    let topic = |spec: &Value| json!({"kind": TOPIC, "metadata": {"name": "ledger"}, "spec": spec});
    let mut items = export();
    items.push(topic(&json!({"partitions": 1})));
    annotate(items.last_mut().unwrap(), OWNER, "ledger");

    for (spec, owner) in [(json!({"partitions": 2}), Some("ledger")), (json!({"topicName": "other"}), None)] {
        let objects = run_restore(&items, vec![topic(&spec)], Fail);
        assert_eq!(objects[0]["spec"], spec);
        assert_eq!(annotation(&objects[0], OWNER), owner);
    }
}

#[test]
fn drops_the_owner_annotation_on_conflict_with_a_renamed_resource() {
    for (kind, field) in [(TOPIC, "topicName"), (TENANT, "prefix"), (USER, "userName")] {
        let mut items = export();
        items.push(json!({"kind": kind, "metadata": {"name": "pay"}, "spec": {"cluster": "demo"}}));
        annotate(items.last_mut().unwrap(), OWNER, "pay");

        for (cluster, owner) in [("demo", None), ("other", Some("pay"))] {
            let spec = json!({"cluster": cluster, field: "pay"});
            let live_objects = vec![json!({"kind": kind, "metadata": {"name": "renamed"}, "spec": spec})];
            let plan = plan_restore(&items, &live_objects, Fail).unwrap();
            assert_eq!(plan.warnings.iter().any(|warning| warning.contains("renamed")), owner.is_none());

            // A second run finds both resources.
            let objects = run_restore(&items, apply_steps(&plan.steps, live_objects), Fail);
            assert_eq!(annotation(find(&objects, "pay"), OWNER), owner);
        }
    }
}

#[test]
fn existing_user_gets_the_export_time_before_the_exported_password() {
    let user = json!({"kind": USER, "metadata": {"name": "app"}, "spec": {"cluster": "demo"}});
    let mut items = export();
    items.push(user.clone());

    for (mut live_objects, policy, expected) in [
        (secrets_of("empty"), Replace, Some(UNKNOWN_EXPORT_TIME)),
        (Vec::new(), Fail, Some(UNKNOWN_EXPORT_TIME)),
        (secrets_of("empty"), Keep, None),
        (secrets_of("old"), Replace, None),
    ] {
        live_objects.insert(0, user.clone());
        let steps = plan_restore(&items, &live_objects, policy).unwrap().steps;
        for count in 0..=steps.len() {
            let objects = run_restore(&items, apply_steps(&steps[..count], live_objects.clone()), policy);
            assert_eq!(annotation(&objects[0], EXPORTED_AT), expected);
        }
    }
}

#[test]
fn a_config_map_with_other_data_is_kept_with_a_warning() {
    let map = |value: &str| json!({"kind": "ConfigMap", "metadata": {"name": "map"}, "data": {"key": value}});
    let mut items = export();
    items.push(map("old"));

    let warnings = plan_restore(&items, &[map("new")], Fail).unwrap().warnings;
    assert_eq!(warnings, ["ConfigMap map differs from the saved one, and is kept"]);
}

#[test]
fn tenant_users_config_map_is_merged_only_if_it_is_from_another_cluster() {
    let config_map = |cluster_id: &str, users: &Value| {
        let data =
            json!({"users": users.to_string(), "grants": json!({"clusterId": cluster_id}).to_string()});
        json!({"kind": CONFIG_MAP, "metadata": {"name": "demo.tenant-users"}, "data": data})
    };
    let mut items = export();
    items.push(config_map("id", &json!({"both": {"expires": 9, "uid": "old"}, "old": {}})));
    let users = json!({"both": {"expires": 5, "uid": "new"}, "new": {}});

    let objects = run_restore(&items, vec![config_map("empty", &users)], Fail);
    let all = json!({"both": {"expires": 9, "uid": "new"}, "new": {}, "old": {}});
    assert_eq!(objects[0], config_map("id", &all));
    assert!(plan_restore(&items, &objects, Fail).unwrap().steps.is_empty());

    let same_cluster_map = config_map("id", &users);
    assert_eq!(run_restore(&items, vec![same_cluster_map.clone()], Fail)[0], same_cluster_map);
}

fn to_json_list(items: &[Value]) -> String {
    format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": items}))
}

fn steps_of(bytes: Vec<u8>) -> Result<Vec<RestoreStep>, String> {
    let items = file::decode("export", bytes).map_err(|error| error.to_string())?;
    plan_restore(&items, &[], Fail).map(|plan| plan.steps)
}

#[test]
fn encoding_and_format_do_not_affect_the_restore() {
    let windows = format!("\u{feff}{}", to_json_list(&export()).replace('\n', "\r\n"));
    let documents = Vec::from_iter(export().iter().map(|object| serde_yaml::to_string(object).unwrap()));
    let mut edited = export();
    edited[3]["data"]["password"] = json!("b2\nxk\n");
    edited[4]["data"] = Value::Null;
    edited[4]["stringData"] = json!({"secret-access-key": "old"});
    edited[5]["metadata"]["namespace"] = json!("elsewhere");

    let variants: [Vec<u8>; 6] = [
        windows.encode_utf16().flat_map(u16::to_le_bytes).collect(),
        windows.encode_utf16().flat_map(u16::to_be_bytes).collect(),
        windows.into_bytes(),
        format!("# Export\n---\n{}---\n", documents.join("---\n")).into_bytes(),
        json!(export()).to_string().into_bytes(),
        to_json_list(&edited).into_bytes(),
    ];
    let expected = steps_of(to_json_list(&export()).into_bytes()).unwrap();
    for variant in variants {
        assert_eq!(steps_of(variant).unwrap(), expected);
    }
}

#[test]
fn rejects_invalid_files_with_the_cause() {
    let valid = to_json_list(&export());
    for (content, cause) in [
        (String::new(), "0 KafkaClusters"),
        (valid[..valid.len() / 2].to_owned(), "line"),
        (format!("{valid}---\n{valid}"), "twice"),
        (valid.replace("\"restore\"", "\"backup\""), "would start empty"),
        (valid.replace("\"clusterId\"", "\"time\""), "UTC offset"),
        (valid.replace("\"b2xk\"", "\"ENC[AES256_GCM,data:x]\""), "not base64"),
        ("-----BEGIN AGE ENCRYPTED FILE-----\nYWdl\n".to_owned(), "decrypt"),
    ] {
        let message = steps_of(content.into_bytes()).unwrap_err();
        assert!(message.contains(cause), "{message}");
    }
}

#[test]
fn reads_a_json_stream_unless_it_is_truncated() {
    let pretty = Vec::from_iter(export().iter().map(|object| format!("{object:#}"))).join("\n");
    let compact = Vec::from_iter(export().iter().map(Value::to_string)).join("\r\n");

    for stream in [pretty, format!("\u{feff}{compact}")] {
        assert!(file::decode("export", stream.as_bytes()[..stream.len() - 1].to_vec()).is_err());
        assert_eq!(file::decode("export", stream.into_bytes()).unwrap(), export());
    }
}

#[test]
fn a_cluster_that_has_never_served_gets_the_restore_and_the_old_secrets_on_its_pvcs() {
    let with_reason = |reason: &str| {
        let status = json!({"conditions": [{"reason": reason}]});
        let cluster =
            json!({"kind": CLUSTER, "metadata": {"name": "demo"}, "spec": {"backup": {}}, "status": status});
        [secrets_of("generated"), vec![pvc(), cluster]].concat()
    };
    assert!(plan_restore(&export(), &with_reason("Ready"), Fail).unwrap_err().contains("already exist"));

    let objects = run_restore(&export(), with_reason("BackupExists"), Fail);
    let cluster = objects.iter().find(|object| kind(object) == CLUSTER).unwrap();
    assert_eq!(cluster["spec"], json!({"backup": {}, "restore": {"store": "main", "clusterId": "id"}}));
    assert_eq!(secret_text(&objects[0], "ca.crt"), Some(pem("old")));
}

#[test]
fn a_refused_restore_is_replaced_unless_the_cluster_has_data_or_a_newer_spec() {
    let refused = |type_: &str, generation: i64| {
        let cluster = json!({
            "kind": CLUSTER,
            "metadata": {"name": "demo", "generation": generation},
            "spec": {"restore": {"store": "main", "clusterId": "earlier", "allowRevoked": true}},
            "status": {"observedGeneration": 1, "conditions": [{"type": type_, "reason": "RestoreRefused"}]},
        });
        [secrets_of("generated"), vec![pvc(), cluster]].concat()
    };
    for live in [refused("Degraded", 1), refused("Restored", 2)] {
        assert!(plan_restore(&export(), &live, Fail).unwrap_err().contains("already exist"));
    }

    let objects = run_restore(&export(), refused("Restored", 1), Fail);
    let cluster = objects.iter().find(|object| kind(object) == CLUSTER).unwrap();
    assert_eq!(cluster["spec"], json!({"restore": {"store": "main", "clusterId": "id"}}));
    assert_eq!(secret_text(&objects[0], "ca.crt"), Some(pem("old")));
}

#[test]
fn a_ca_that_was_rotated_after_the_export_is_not_rotated_again() {
    let mut live = secrets_of("old");
    for (key, value) in [("old.crt", pem("old")), ("ca.crt", pem("new")), ("origin", "2".to_owned())] {
        set_secret_text(&mut live[1], key, &value);
    }

    for (exported, expected) in [
        (json!({"generation": 1, "trustFormer": false}), json!({"generation": 2})),
        (Value::Null, json!({"generation": 2})),
        (json!({"generation": 2, "trustFormer": false}), json!({"generation": 2, "trustFormer": false})),
        (json!({"generation": 3}), json!({"generation": 3})),
    ] {
        let mut items = export();
        items[5]["spec"]["security"] = json!({"clientsCa": exported});
        let objects = run_restore(&items, live.clone(), Fail);
        assert_eq!(objects.last().unwrap()["spec"]["security"], json!({"clientsCa": expected}));
    }
}
