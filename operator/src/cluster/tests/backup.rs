//! Tests that `spec.backup` and `spec.restore` render to properties that the broker parses as intended. A
//! drill is the Job that verifies the backup with a test restore.

use crate::cluster::{
    build::{self, address::Addresses},
    check,
    observe::Observed,
    spec::{
        Invalid, ValidatedCluster,
        backup::{self, AppliedBackup, BackupInputs, Requested, WithStore},
        object_store::AppliedStore,
        tiering::StoreProblem,
    },
};
use crate::{context::PodIds, fixtures};
use kube::ResourceExt;
use ottla_api::names;
use ottla_config::{Config, JavaRegex, Sources};
use ottla_store::StoreConfig;
use serde_json::{Value, json};

/// The store's name is its bucket, and the store `gone` does not exist.
fn requested<T: Clone>(spec: Option<&T>, name: fn(&T) -> &String) -> Requested<T> {
    let Some(spec) = spec.cloned() else { return Ok(None) };
    if name(&spec) == "gone" {
        return Err(StoreProblem::Unusable {
            field: "spec.backup",
            store: "gone".into(),
            problem: "not found".into(),
        });
    }

    let s3 = json!({"bucket": name(&spec), "endpoint": "http://127.0.0.1:1"});
    let store =
        serde_json::from_value(json!({"s3": s3, "prefix": "p", "credentials": {"secret": name(&spec)}}));
    Ok(Some(WithStore {
        spec,
        store: AppliedStore { spec: store.unwrap(), key_prefix: None, ca_certificates: None },
    }))
}

fn resolved(
    change: impl FnOnce(&mut Value),
    change_inputs: impl FnOnce(&mut BackupInputs),
) -> Result<ValidatedCluster, Invalid> {
    let resource = fixtures::cluster(|spec| {
        spec["nodePools"][0]["replicas"] = json!(3);
        spec["backup"] =
            json!({"store": "new", "retention": "2d", "interval": "1m", "excludeTopics": ["a-.*", "b"]});
        spec["restore"] = json!({"store": "old", "clusterId": "-id", "time": "2026-12-01T09:30:00Z"});
        change(spec);
    });

    let mut inputs = BackupInputs {
        backup: requested(resource.spec.backup.as_ref(), |spec| &spec.store),
        restore: requested(resource.spec.restore.as_ref(), |spec| &spec.store),
        applied: AppliedBackup::default(),
        is_restored: false,
        reads_own_backup: false,
        reads_other_backup: false,
        is_new: false,
        has_started_empty: false,
        denied_users: Default::default(),
    };
    change_inputs(&mut inputs);

    backup::check(&resource, &inputs.applied, &Observed::default())?;
    let mut cluster = fixtures::validated(&resource, &Observed::default())?;
    backup::resolve(&mut cluster, &resource, inputs).map(|()| cluster)
}

fn initial() -> ValidatedCluster {
    resolved(|_| {}, |_| {}).unwrap()
}

/// Whether a change of the initial spec restarts the brokers, and its warnings.
fn effect(change: impl FnOnce(&mut Value), is_restored: bool, is_downloading: bool) -> (bool, String) {
    let state = |inputs: &mut BackupInputs| {
        inputs.applied = initial().backup;
        inputs.is_restored = is_restored;
        inputs.reads_own_backup = is_downloading;
        inputs.reads_other_backup = is_downloading;
    };
    let changed = resolved(change, state).unwrap();

    let digests = |cluster: &ValidatedCluster| {
        let set = build::workload(cluster, &Observed::default(), &Addresses::default())
            .nodes
            .remove(0)
            .stateful_set;
        [names::TEMPLATE_DIGEST, names::SPEC_DIGEST].map(|key| set.annotations()[key].clone())
    };

    let old = digests(&initial());
    let new = digests(&changed);
    assert_eq!(old[0] == new[0], old[1] == new[1], "a changed pod needs no approval");
    (old != new, changed.warnings.concat())
}

#[test]
fn brokers_and_the_drill_read_the_same_stores() {
    let cluster = initial();
    let Config { backup, restore, .. } =
        check::configuration::load_node_config(&cluster, &cluster.nodes[0]).unwrap();
    assert_eq!((backup.is_enabled, backup.retention_ms, backup.interval_ms), (true, 172_800_000, 60_000));
    let excluded = JavaRegex::new(&backup.excluded_topics.unwrap()).unwrap();
    assert_eq!(["a-1", "b", "bb"].map(|topic| excluded.is_match(topic)), [true, true, false]);
    assert_eq!((restore.brokers, restore.cluster_id.as_deref()), (3, Some("-id")));
    let locations =
        [&backup.store, &restore.store].map(|store| StoreConfig::parse(&store.0).unwrap().location());
    assert_eq!(locations, ["s3://new/p/", "s3://old/p/"]);

    let job = json!(build::drill::build(&cluster, PodIds::Image));
    assert_eq!(job["spec"]["suspend"], true);
    let container = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0];
    let text = |value: &Value| value.as_str().unwrap().to_owned();
    let environment =
        container["env"].as_array().unwrap().iter().map(|var| (text(&var["name"]), text(&var["value"])));
    let sources =
        Sources { environment: environment.collect(), host_name: "localhost".into(), ..Sources::default() };
    let drill = Config::load(&sources).unwrap().config;
    assert_eq!((&drill.backup.store, &drill.restore.store), (&backup.store, &restore.store));
    for (index, store) in [backup.store, restore.store].iter().enumerate() {
        let directory = text(&container["volumeMounts"][index]["mountPath"]);
        assert_eq!(store.0["storage.aws.access.key.id.file"], format!("{directory}/access-key-id"));
    }
}

#[test]
fn a_restore_can_be_corrected_until_it_has_begun() {
    let earlier = |spec: &mut Value| spec["restore"]["time"] = json!("2026-12-01T08:00:00Z");
    assert!(effect(earlier, false, false).0);
    assert!(!effect(|spec| spec["restore"] = Value::Null, false, false).0, "it would start empty");
    assert!(
        matches!(effect(earlier, true, false), (false, warnings) if warnings.contains("already restored"))
    );
    let scaled = |spec: &mut Value| spec["nodePools"][0]["replicas"] = json!(5);
    assert_eq!([false, true].map(|is_restored| effect(scaled, is_restored, false).0), [true, false]);
}

#[test]
fn brokers_keep_a_store_that_they_download_from() {
    for field in ["backup", "restore"] {
        for value in [Value::Null, json!({"store": "other"})] {
            let change = |spec: &mut Value| spec[field] = value.clone();
            assert!(
                matches!(effect(change, true, true), (false, warnings) if warnings.contains("waits until"))
            );
            assert!(effect(change, true, false).0);
        }
    }
}

#[test]
fn the_backup_store_can_change_while_restoring_from_another_store() {
    let downloading = |inputs: &mut BackupInputs| {
        inputs.applied = initial().backup;
        inputs.reads_other_backup = true;
    };
    let corrected = resolved(|spec| spec["backup"]["store"] = json!("other"), downloading).unwrap();
    assert_ne!(build::drill::selector(&corrected), build::drill::selector(&initial()));
    assert_eq!(corrected.backup.backup.unwrap().store.bucket(), "s3://other");
}

#[test]
fn a_rejected_change_of_a_shared_store_does_not_move_the_backup() {
    for (tiered, bucket) in [("moved", "s3://new"), ("unrelated", "s3://moved")] {
        let resource = fixtures::cluster(|spec| {
            spec["backup"] = json!({"store": "moved"});
            spec["tieredStorage"] = json!({"store": tiered});
        });
        let mut cluster = fixtures::validated(&resource, &Observed::default()).unwrap();
        let (from, to, blocker, id) = Default::default();
        cluster.store_problem = Some(StoreProblem::ChangeRefused { from, to, blocker, id });
        let backup = requested(resource.spec.backup.as_ref(), |spec| &spec.store);
        let inputs = BackupInputs {
            backup,
            restore: Ok(None),
            applied: initial().backup,
            is_restored: true,
            reads_own_backup: false,
            reads_other_backup: false,
            is_new: false,
            has_started_empty: false,
            denied_users: Default::default(),
        };

        backup::resolve(&mut cluster, &resource, inputs).unwrap();
        assert_eq!(cluster.backup.backup.unwrap().store.bucket(), bucket);
    }
}

#[test]
fn neither_a_deleted_store_nor_a_drill_restarts_brokers() {
    let gone = |spec: &mut Value| spec["backup"]["store"] = json!("gone");
    assert!(matches!(effect(gone, true, false), (false, warnings) if warnings.contains("not found")));
    assert_eq!(resolved(gone, |_| {}).unwrap_err().reason(), "StoreUnusable");
    assert!(!effect(|spec| spec["backup"]["drill"] = json!({"schedule": "@daily"}), true, false).0);
}

#[test]
fn a_restore_accepts_only_its_own_formatted_pvcs() {
    let resource = fixtures::cluster(|spec| spec["restore"] = json!({"store": "old"}));
    let check = |cluster: &ValidatedCluster| {
        let mut pvcs = build::prerequisites(cluster, &Observed::default()).pvcs;
        pvcs[0].annotations_mut().insert(names::FORMATTED.into(), "true".into());
        backup::check(&resource, &AppliedBackup::default(), &Observed { pvcs, ..Observed::default() })
            .map_err(|error| error.reason().as_str())
    };

    assert_eq!(check(&resolved(|spec| spec["restore"] = json!({"store": "old"}), |_| {}).unwrap()), Ok(()));
    assert_eq!(check(&initial()), Err("RestoreRefused"), "the PVCs belong to a different restore");
    assert_eq!(
        check(&resolved(|spec| spec["restore"] = Value::Null, |_| {}).unwrap()),
        Err("RestoreRefused")
    );
}

#[test]
fn rejects_values_that_would_stop_a_broker_or_redirect_the_backup() {
    for (field, key, value) in [
        ("restore", "time", json!("2026-12-01 09:30")),
        ("restore", "time", json!("")),
        ("backup", "excludeTopics", json!(["a,b"])),
        ("backup", "excludeTopics", json!(["*-tmp"])),
        ("config", "ottla.backup.enable", json!(false)),
        ("config", "ottla.backup.store.key.prefix", json!("x")),
        ("config", "ottla.restore.store.storage.attempt.timeout.ms", json!("soon")),
    ] {
        let error = resolved(|spec| spec[field][key] = value, |_| {}).unwrap_err().to_string();
        assert!(error.starts_with(&format!("spec.{field}")) && error.contains(key), "{error}");
    }
    resolved(|spec| spec["config"]["ottla.restore.hold.retention.ms"] = json!(1000), |_| {}).unwrap();
}

#[test]
fn renders_allow_damaged_and_retention_hold_only_if_set() {
    let with_both = |spec: &mut Value| {
        spec["restore"]["allowDamaged"] = json!(true);
        spec["restore"]["retentionHold"] = json!("2h");
    };
    let cluster = resolved(with_both, |_| {}).unwrap();
    let restore = check::configuration::load_node_config(&cluster, &cluster.nodes[0]).unwrap().restore;
    assert!(restore.allows_damaged);
    assert_eq!(restore.hold_retention_ms, 7_200_000);

    // A further property would change the pods' digests.
    assert!(initial().backup.properties().iter().all(|(key, _)| !key.contains("damaged")));

    let twice = |spec: &mut Value| {
        with_both(spec);
        spec["config"]["ottla.restore.hold.retention.ms"] = json!(1000);
    };
    assert!(resolved(twice, |_| {}).unwrap_err().to_string().contains("retentionHold"));
}

#[test]
fn renders_allow_without_acls_only_if_set() {
    let cluster = resolved(|spec| spec["restore"]["allowWithoutAcls"] = json!(true), |_| {}).unwrap();
    let restore = check::configuration::load_node_config(&cluster, &cluster.nodes[0]).unwrap().restore;
    assert!(restore.allows_without_acls);

    // A further property would change the pods' digests.
    assert!(initial().backup.properties().iter().all(|(key, _)| !key.contains("without.acls")));
}

#[test]
fn the_consent_to_restore_without_acls_can_be_given_to_a_running_cluster() {
    let field = |spec: &mut Value| spec["restore"]["allowWithoutAcls"] = json!(true);
    assert!(effect(field, true, false).0);

    let property = |spec: &mut Value| spec["config"]["ottla.restore.allow.without.acls"] = json!(true);
    let cluster = resolved(property, |_| {}).unwrap();
    let restore = check::configuration::load_node_config(&cluster, &cluster.nodes[0]).unwrap().restore;
    assert!(restore.allows_without_acls);

    let both = |spec: &mut Value| {
        field(spec);
        property(spec);
    };
    assert!(resolved(both, |_| {}).unwrap_err().to_string().contains("allowWithoutAcls"));
}

#[test]
fn allow_damaged_can_change_during_the_download_but_retention_hold_cannot() {
    let allow_damaged = |spec: &mut Value| spec["restore"]["allowDamaged"] = json!(true);
    assert!(effect(allow_damaged, true, true).0);
    assert!(!effect(allow_damaged, true, false).0);

    let (restarts, warnings) = effect(|spec| spec["restore"]["retentionHold"] = json!("3d"), true, true);
    assert!(!restarts && warnings.contains("kubectl ottla backup hold"), "{warnings}");
}

#[test]
fn a_drill_gets_a_directory_and_memory_for_a_broker_without_a_new_flag() {
    let large = |spec: &mut Value| spec["nodePools"][0]["resources"] = json!({"limits": {"memory": "8Gi"}});
    let job = json!(build::drill::build(&resolved(large, |_| {}).unwrap(), PodIds::Image));
    let container = &job["spec"]["jobTemplate"]["spec"]["template"]["spec"]["containers"][0];
    let has = |list: &str, item: Value| container[list].as_array().unwrap().contains(&item);

    assert!(has("env", json!({"name": "OTTLA_DRILL_DIRECTORY", "value": "/drill"})));
    assert!(has("volumeMounts", json!({"name": "drill", "mountPath": "/drill"})));
    assert_eq!(container["args"].as_array().unwrap().len(), 2);
    assert_eq!(container["resources"]["limits"]["memory"], "8Gi");
}
