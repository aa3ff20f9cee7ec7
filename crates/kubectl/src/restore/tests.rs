use ottla_client::admin::REVOCATION_FILE;
use serde_json::json;

use super::SecretPolicy::{Keep, Refuse, Replace};
use super::*;
use crate::object::{CLUSTER, SECRET, TOPIC, secret_text, set_secret_text};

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

fn planned(items: &[Value], present: &[Value], secrets: SecretPolicy) -> Result<RestorePlan, String> {
    plan(items, present, &RestoreOptions { secrets, time: None }).map_err(|error| error.to_string())
}

fn after(steps: &[RestoreStep], mut present: Vec<Value>) -> Vec<Value> {
    for step in steps {
        let (RestoreStep::Create(object) | RestoreStep::Replace(object)) = step;
        match (step, present.iter().position(|existing| title(existing) == title(object))) {
            (RestoreStep::Create(_), None) => present.push(object.clone()),
            (RestoreStep::Replace(_), Some(index)) => present[index] = object.clone(),
            _ => panic!("the API server would reject {step:?}"),
        }
    }
    present
}

fn restored(items: &[Value], present: Vec<Value>, policy: SecretPolicy) -> Vec<Value> {
    after(&planned(items, &present, policy).unwrap().steps, present)
}

fn find<'a>(objects: &'a [Value], prefix: &str) -> &'a Value {
    objects.iter().find(|object| name(object).starts_with(prefix)).unwrap()
}

#[test]
fn an_export_of_an_earlier_release_gets_the_same_guards() {
    let objects = restored(&export(), Vec::new(), Refuse);
    let cluster = objects.last().unwrap();

    assert_eq!(objects.len(), export().len());
    assert!(annotation(cluster, RESTORE_CAS).unwrap().starts_with("demo-admin-ca="));
    assert!(!has(cluster, "/spec/mode"));
    assert_eq!(annotation(find(&objects, "ada"), EXPORTED_AT), Some(UNKNOWN_EXPORT_TIME));
}

#[test]
fn the_secrets_of_an_empty_cluster_are_refused() {
    let message = planned(&export(), &secrets_of("empty"), Refuse).unwrap_err();

    for part in
        ["admin-ca has another CA", CLIENTS_CA, "ca-cert", "app has another password", "--replace-secrets"]
    {
        assert!(message.contains(part), "{message}");
    }
}

#[test]
fn replaced_secrets_are_kept_and_the_credentials_of_the_store_stay() {
    let empty = secrets_of("empty");
    let objects = restored(&export(), empty.clone(), Replace);

    assert_eq!(objects[..4], export()[..4]);
    assert_eq!(objects[4], empty[4]);
    for old in &empty[..4] {
        let copy = find(&objects, &format!("{}.replaced-", name(old)));
        assert_eq!(copy["data"], old["data"]);
        assert!(!crate::export::is_generated("demo", copy));
    }
}

#[test]
fn a_restore_can_be_interrupted_after_any_step() {
    let steps = planned(&export(), &secrets_of("empty"), Replace).unwrap().steps;
    let complete = after(&steps, secrets_of("empty"));

    for count in 0..=steps.len() {
        assert_eq!(restored(&export(), after(&steps[..count], secrets_of("empty")), Replace), complete);
    }
}

#[test]
fn either_flag_unblocks_a_cluster_that_waits_for_its_cas() {
    let mut present = secrets_of("empty");
    present.extend(restored(&export(), Vec::new(), Refuse).pop());

    for (policy, expected) in [(Replace, "old"), (Keep, "empty")] {
        let objects = restored(&export(), present.clone(), policy);
        assert_eq!(objects[..4], secrets_of(expected)[..4]);
        assert_eq!(annotation(&objects[5], RESTORE_CAS).unwrap(), ca_fingerprints("demo", &objects));
    }
}

#[test]
fn no_flag_restores_over_another_cluster_or_its_pvcs() {
    for object in [pvc(), json!({"kind": CLUSTER, "metadata": {"name": "demo"}})] {
        let present = [object];
        for policy in [Refuse, Replace, Keep] {
            assert!(planned(&export(), &present, policy).unwrap_err().contains("already exist"));
        }
    }
}

#[test]
fn a_later_run_brings_back_no_user_and_replaces_no_secret() {
    let mut objects = restored(&export(), Vec::new(), Refuse);
    objects.retain(|object| kind(object) != USER && name(object) != CA);
    objects.push(pvc());
    assert!(planned(&export(), &objects, Replace).unwrap().steps.is_empty());

    objects.push(secret(CA, "ca.crt", &pem("other")));
    assert!(planned(&export(), &objects, Replace).is_err());
}

#[test]
fn a_ca_that_was_rotated_since_the_export_is_kept() {
    let mut rotated = secret(CA, "ca.crt", &pem("new"));
    set_secret_text(&mut rotated, "old.crt", &(pem("between") + &pem("old").replace('\n', "\r\n")));

    for policy in [Refuse, Replace] {
        assert_eq!(restored(&export(), vec![rotated.clone()], policy)[0], rotated);
    }
}

#[test]
fn the_revocations_of_both_versions_of_a_ca_stay() {
    let mut items = export();
    set_secret_text(&mut items[1], REVOCATION_FILE, "subject 1 2 CN=ada");

    for (value, policy) in [("old", Refuse), ("empty", Replace), ("empty", Keep)] {
        let mut present = secrets_of(value);
        set_secret_text(&mut present[1], REVOCATION_FILE, "subject 1 2 CN=bob");
        let list = secret_text(&restored(&items, present, policy)[1], REVOCATION_FILE).unwrap();
        assert!(list.contains("CN=ada") && list.contains("CN=bob"), "{list}");
    }
}

#[test]
fn an_existing_topic_keeps_its_spec_and_owns_only_its_exported_name() {
    let topic = |spec: &Value| json!({"kind": TOPIC, "metadata": {"name": "ledger"}, "spec": spec});
    let mut items = export();
    items.push(topic(&json!({"partitions": 1})));
    annotate(items.last_mut().unwrap(), OWNER, "ledger");

    for (spec, owner) in [(json!({"partitions": 2}), Some("ledger")), (json!({"topicName": "other"}), None)] {
        let objects = restored(&items, vec![topic(&spec)], Refuse);
        assert_eq!(objects[0]["spec"], spec);
        assert_eq!(annotation(&objects[0], OWNER), owner);
    }
}

#[test]
fn an_export_does_not_take_a_name_back_from_a_renamed_resource() {
    for (kind, field) in [(TOPIC, "topicName"), (TENANT, "prefix"), (USER, "userName")] {
        let mut items = export();
        items.push(json!({"kind": kind, "metadata": {"name": "pay"}, "spec": {"cluster": "demo"}}));
        annotate(items.last_mut().unwrap(), OWNER, "pay");

        for (cluster, owner) in [("demo", None), ("other", Some("pay"))] {
            let spec = json!({"cluster": cluster, field: "pay"});
            let present = vec![json!({"kind": kind, "metadata": {"name": "renamed"}, "spec": spec})];
            let plan = planned(&items, &present, Refuse).unwrap();
            assert_eq!(plan.warnings.iter().any(|warning| warning.contains("renamed")), owner.is_none());

            // A second run finds both resources.
            let objects = restored(&items, after(&plan.steps, present), Refuse);
            assert_eq!(annotation(find(&objects, "pay"), OWNER), owner);
        }
    }
}

#[test]
fn an_existing_user_is_marked_before_it_gets_the_exported_password() {
    let user = json!({"kind": USER, "metadata": {"name": "app"}, "spec": {"cluster": "demo"}});
    let mut items = export();
    items.push(user.clone());

    for (mut present, policy, expected) in [
        (secrets_of("empty"), Replace, Some(UNKNOWN_EXPORT_TIME)),
        (Vec::new(), Refuse, Some(UNKNOWN_EXPORT_TIME)),
        (secrets_of("empty"), Keep, None),
        (secrets_of("old"), Replace, None),
    ] {
        present.insert(0, user.clone());
        let steps = planned(&items, &present, policy).unwrap().steps;
        for count in 0..=steps.len() {
            let objects = restored(&items, after(&steps[..count], present.clone()), policy);
            assert_eq!(annotation(&objects[0], EXPORTED_AT), expected);
        }
    }
}

#[test]
fn a_config_map_with_other_data_is_kept_with_a_warning() {
    let map = |value: &str| json!({"kind": "ConfigMap", "metadata": {"name": "map"}, "data": {"key": value}});
    let mut items = export();
    items.push(map("old"));

    let warnings = planned(&items, &[map("new")], Refuse).unwrap().warnings;
    assert_eq!(warnings, ["ConfigMap map differs from the export, and is kept"]);
}

#[test]
fn only_another_clusters_record_of_tenant_users_is_merged() {
    let record = |cluster_id: &str, users: &Value| {
        let data =
            json!({"users": users.to_string(), "grants": json!({"clusterId": cluster_id}).to_string()});
        json!({"kind": CONFIG_MAP, "metadata": {"name": "demo.tenant-users"}, "data": data})
    };
    let mut items = export();
    items.push(record("id", &json!({"both": {"expires": 9, "uid": "old"}, "old": {}})));
    let users = json!({"both": {"expires": 5, "uid": "new"}, "new": {}});

    let objects = restored(&items, vec![record("empty", &users)], Refuse);
    let all = json!({"both": {"expires": 9, "uid": "new"}, "new": {}, "old": {}});
    assert_eq!(objects[0], record("id", &all));
    assert!(planned(&items, &objects, Refuse).unwrap().steps.is_empty());

    let own = record("id", &users);
    assert_eq!(restored(&items, vec![own.clone()], Refuse)[0], own);
}

fn saved(items: &[Value]) -> String {
    format!("{:#}\n", json!({"apiVersion": "v1", "kind": "List", "items": items}))
}

fn steps_of(bytes: Vec<u8>) -> Result<Vec<RestoreStep>, String> {
    let items = file::decode("export", bytes).map_err(|error| error.to_string())?;
    planned(&items, &[], Refuse).map(|plan| plan.steps)
}

#[test]
fn files_as_people_save_them_give_the_same_restore() {
    let windows = format!("\u{feff}{}", saved(&export()).replace('\n', "\r\n"));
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
        saved(&edited).into_bytes(),
    ];
    let expected = steps_of(saved(&export()).into_bytes()).unwrap();
    for variant in variants {
        assert_eq!(steps_of(variant).unwrap(), expected);
    }
}

#[test]
fn other_files_are_refused_with_the_cause() {
    let valid = saved(&export());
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
fn a_stream_of_json_objects_is_read_unless_one_is_cut_off() {
    let pretty = Vec::from_iter(export().iter().map(|object| format!("{object:#}"))).join("\n");
    let compact = Vec::from_iter(export().iter().map(Value::to_string)).join("\r\n");

    for stream in [pretty, format!("\u{feff}{compact}")] {
        assert!(file::decode("export", stream.as_bytes()[..stream.len() - 1].to_vec()).is_err());
        assert_eq!(file::decode("export", stream.into_bytes()).unwrap(), export());
    }
}
