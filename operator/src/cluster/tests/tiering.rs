//! Tests that a `KafkaObjectStore` renders to pods and properties that the broker parses as intended.

use crate::cluster::{
    build::{self, address::Addresses},
    check,
    observe::Observed,
    spec::{
        Invalid, ValidatedCluster,
        object_store::AppliedStore,
        pods,
        tiering::{self, StoreInputs, StoreProblem},
    },
};
use crate::fixtures;
use k8s_openapi::api::core::v1::PodTemplateSpec;
use kube::ResourceExt;
use ottla_api::{KafkaCluster, names};
use ottla_config::RemoteStorageConfig;
use ottla_store::StoreConfig;
use serde_json::{Value, json};

fn store(spec: Value) -> AppliedStore {
    AppliedStore { spec: serde_json::from_value(spec).unwrap(), key_prefix: None, ca_certificates: None }
}

fn s3(bucket: &str) -> AppliedStore {
    store(json!({"s3": {"bucket": bucket, "region": "eu-west-1"}, "credentials": {"secret": "keys"}}))
}

fn store_inputs(requested: Option<AppliedStore>, applied: Option<AppliedStore>) -> StoreInputs {
    StoreInputs {
        requested: Ok(requested),
        applied,
        pvc_locations: Vec::new(),
        is_in_use: false,
        metadata_partitions: None,
        change_blocker: Some("it is used".into()),
    }
}

fn resolve(resource: &KafkaCluster, inputs: StoreInputs) -> Result<ValidatedCluster, Invalid> {
    let mut cluster = fixtures::validated(resource, &Observed::default())?;
    tiering::resolve(&mut cluster, resource, inputs).map(|()| cluster)
}

fn tiered(store: AppliedStore, change: impl FnOnce(&mut Value)) -> Result<ValidatedCluster, Invalid> {
    resolve(&fixtures::cluster(change), store_inputs(Some(store), None))
}

fn config(cluster: &ValidatedCluster, node: usize) -> RemoteStorageConfig {
    check::configuration::load_node_config(cluster, &cluster.nodes[node]).unwrap().remote_storage
}

fn template(cluster: &ValidatedCluster, node: usize) -> PodTemplateSpec {
    let mut workload = build::workload(cluster, &Observed::default(), &Addresses::default());
    workload.nodes.remove(node).stateful_set.spec.unwrap().template
}

#[test]
fn brokers_accept_every_cloud_with_every_kind_of_credentials() {
    let compatible = json!({"bucket": "b", "endpoint": "http://[::1]:9000/", "pathStyle": true, "storageClass": "STANDARD_IA"});
    for (cloud, settings, scheme) in [
        ("s3", json!({"bucket": "b", "region": "eu-west-1"}), "s3"),
        ("s3", compatible, "s3"),
        ("gcs", json!({"bucket": "b"}), "gs"),
        ("gcs", json!({"bucket": "b", "endpoint": "http://127.0.0.1:1"}), "gs"),
        ("azure", json!({"account": "a", "container": "b"}), "azure"),
        (
            "azure",
            json!({"account": "a", "container": "b", "useSasToken": true, "endpoint": "http://[::1]/a"}),
            "azure",
        ),
    ] {
        for credentials in [json!({"secret": "keys"}), json!({"workloadIdentity": {}})] {
            let store = store(json!({cloud: settings, "prefix": "x/y/", "credentials": credentials}));
            store.check().unwrap();
            let cluster =
                tiered(store, |spec| spec["pods"] = json!({"serviceAccountName": "kafka"})).unwrap();

            // Parsing performs no I/O.
            let parsed = StoreConfig::parse(&config(&cluster, 0).store).unwrap();
            assert_eq!(parsed.warnings, [""; 0]);
            assert_eq!(parsed.location(), format!("{scheme}://b/x/y/{}/tiered/", cluster.cluster_id));

            let labels = template(&cluster, 0).metadata.unwrap().labels.unwrap();
            let needs_label = cloud == "azure" && credentials["secret"].is_null();
            assert_eq!(labels.contains_key("azure.workload.identity/use"), needs_label);
        }
    }
}

#[test]
fn an_explicit_key_prefix_is_used_unchanged() {
    for prefix in ["", "aiven-", "a/b/"] {
        let cluster = tiered(AppliedStore { key_prefix: Some(prefix.into()), ..s3("b") }, |_| {}).unwrap();
        assert_eq!(StoreConfig::parse(&config(&cluster, 0).store).unwrap().prefix, prefix);
    }
}

#[test]
fn every_file_is_mounted_and_no_secret_is_needed_to_start() {
    let cluster = tiered(AppliedStore { ca_certificates: Some("PEM".into()), ..s3("b") }, |_| {}).unwrap();
    let template = template(&cluster, 0);
    let properties = config(&cluster, 0).store;
    assert_eq!(StoreConfig::parse(&properties).unwrap().warnings, [""; 0]);
    assert!(pods::references(&template).is_empty());
    let mounts = template.spec.unwrap().containers.remove(0).volume_mounts.unwrap();
    let directories = properties.values().filter_map(|path| Some(path.rsplit_once('/')?.0));
    assert_eq!(directories.filter(|path| mounts.iter().any(|mount| mount.mount_path == *path)).count(), 3);
}

#[test]
fn encryption_and_the_proxy_reach_the_brokers() {
    let encryption = json!({"algorithm": "aws:kms", "kmsKeyId": "arn:aws:kms:eu-west-1:1:key/a"});
    let store = store(json!({
        "s3": {"bucket": "b", "region": "eu-west-1", "encryption": encryption},
        "proxy": {"url": "http://proxy.test:3128", "secret": "login"},
        "credentials": {"secret": "keys"},
    }));
    store.check().unwrap();
    let cluster = tiered(store, |_| {}).unwrap();

    let properties = config(&cluster, 0).store;
    assert_eq!(StoreConfig::parse(&properties).unwrap().warnings, [""; 0]);
    assert_eq!(properties["storage.s3.sse.kms.key.id"], "arn:aws:kms:eu-west-1:1:key/a");
    assert_eq!(properties["storage.proxy.password.file"], "/etc/ottla-store-proxy/password");

    let template = template(&cluster, 0);
    assert!(pods::references(&template).is_empty());
    let mounts = template.spec.unwrap().containers.remove(0).volume_mounts.unwrap();
    assert!(mounts.iter().any(|mount| mount.mount_path == "/etc/ottla-store-proxy"));
}

#[test]
fn rejects_store_settings_that_are_invalid_for_brokers() {
    let encryption = json!({"algorithm": "AES256", "kmsKeyId": "a"});
    for (mut spec, expected) in [
        (json!({"s3": {"bucket": "b", "region": "r", "encryption": encryption}}), "kmsKeyId"),
        (json!({"gcs": {"bucket": "b", "endpoint": "http://a.test", "caSecret": "ca"}}), "caSecret"),
        (json!({"gcs": {"bucket": "b"}, "proxy": {"url": "http://a.test:99999"}}), "spec.proxy.url"),
    ] {
        spec["credentials"] = json!({"secret": "keys"});
        assert!(store(spec).check().unwrap_err().contains(expected), "{expected}");
    }
}

#[test]
fn the_spec_can_set_the_upload_buffer_and_the_token_service() {
    for bytes in [8_usize << 20, 2 << 30] {
        let spec = json!({"s3": {"bucket": "b", "region": "r"}, "credentials": {"workloadIdentity": {}}});
        let cluster = tiered(store(spec), |spec| {
            spec["pods"] = json!({"serviceAccountName": "kafka"});
            spec["config"]["rsm.config.storage.upload.buffer.bytes"] = json!(bytes.to_string());
            spec["config"]["rsm.config.storage.workload.identity.endpoint.url"] = json!("https://sts.test");
        });

        let parsed = StoreConfig::parse(&config(&cluster.unwrap(), 0).store).unwrap();
        assert_eq!(parsed.warnings, [""; 0]);
        assert_eq!(parsed.upload_budget_bytes, bytes);
    }
}

#[test]
fn a_dedicated_controller_enables_tiering_but_gets_no_store() {
    let [first, second] = ["first", "second"].map(|bucket| {
        let add_controller = |spec: &mut Value| {
            let mut pool = spec["nodePools"][0].clone();
            pool["name"] = json!("voters");
            pool["roles"] = json!(["controller"]);
            spec["nodePools"].as_array_mut().unwrap().push(pool);
        };
        tiered(s3(bucket), add_controller).unwrap()
    });

    let node = first.nodes.iter().position(|node| !node.is_broker()).unwrap();
    assert!(config(&first, node).is_enabled && config(&first, node).store.is_empty());
    assert_eq!(template(&first, node), template(&second, node));
    assert!(!json!(template(&first, node)).to_string().contains("keys"));
}

#[test]
fn internal_topic_replication_follows_the_broker_count_unless_overridden() {
    let user_config = json!({tiering::REPLICAS: 2});
    for (brokers, user_config, expected) in
        [(1, json!({}), (1, 1)), (2, json!({}), (2, 1)), (5, json!({}), (3, 2)), (5, user_config, (2, 1))]
    {
        let cluster = tiered(s3("b"), |spec| {
            spec["nodePools"][0]["replicas"] = json!(brokers);
            spec["config"] = user_config;
        });
        let config = config(&cluster.unwrap(), 0);
        assert_eq!((config.metadata_replication_factor, config.metadata_min_isr), expected);
    }
}

#[test]
fn variables_line_breaks_and_bad_addresses_are_rejected() {
    for text in ["${env:HOME}", "a\nnode.id=7", "a\\"] {
        assert!(s3(text).check().is_err());
        assert!(AppliedStore { key_prefix: Some(text.into()), ..s3("b") }.check().is_err());
    }
    for url in ["http://host:99999", "http://[:::]", "ftp://host", "https://user:password@host", "http://"] {
        let spec = json!({"s3": {"bucket": "b", "endpoint": url}, "credentials": {"secret": "keys"}});
        assert!(store(spec).check().is_err(), "{url}");
    }
}

#[test]
fn store_properties_in_the_spec_conflict_only_with_a_store() {
    for key in [tiering::ENABLE, "rsm.config.key.prefix", "remote.log.storage.manager.impl.prefix"] {
        let set = |spec: &mut Value| spec["config"][key] = json!("false");
        assert!(tiered(s3("b"), set).unwrap_err().to_string().starts_with(&format!("spec.config[{key}]")));
        resolve(&fixtures::cluster(set), store_inputs(None, None)).unwrap();
    }
    tiered(s3("b"), |spec| spec["config"]["rsm.config.storage.attempt.timeout.ms"] = json!(1)).unwrap();
}

#[test]
fn workload_identity_needs_a_service_account() {
    let store = store(json!({"gcs": {"bucket": "b"}, "credentials": {"workloadIdentity": {}}}));
    assert!(tiered(store, |_| {}).unwrap_err().to_string().starts_with("spec.pods.serviceAccountName"));
}

#[test]
fn a_confirmation_allows_only_the_change_that_it_names() {
    let mut resource = fixtures::cluster(|_| {});
    let old = Some(s3("old"));

    let rejected = resolve(&resource, store_inputs(Some(s3("new")), old.clone())).unwrap();
    let Some(StoreProblem::ChangeRefused { id, .. }) = rejected.store_problem else { panic!("not refused") };
    assert_eq!(rejected.store, old);
    assert!(rejected.warnings.iter().any(|warning| warning.ends_with(&id)));

    resource.annotations_mut().insert(names::STORE_CHANGE.into(), id);
    let applied = |requested| resolve(&resource, store_inputs(requested, old.clone())).unwrap().store;
    assert_eq!([Some(s3("new")), Some(s3("other")), None].map(applied), [Some(s3("new")), old.clone(), old]);
}

#[test]
fn replacing_store_properties_needs_a_confirmation() {
    let mut resource = fixtures::cluster(|_| {});
    let adoption = || StoreInputs { is_in_use: true, ..store_inputs(Some(s3("b")), None) };
    let Err(Invalid::Store(StoreProblem::ChangeRefused { id, .. })) = resolve(&resource, adoption()) else {
        panic!("not refused")
    };
    resource.annotations_mut().insert(names::STORE_CHANGE.into(), id);
    assert_eq!(resolve(&resource, adoption()).unwrap().store, Some(s3("b")));
}

#[test]
fn store_variables_and_invalid_tuning_are_rejected() {
    let source = json!({"secretKeyRef": {"name": "old", "key": "key"}});
    let variable = json!({"env": [{"name": "KAFKA_RSM_CONFIG_KEY_PREFIX", "valueFrom": source}]});

    for (field, value, expected) in [
        ("pods", variable, "conflicts with the KafkaObjectStore"),
        ("config", json!({"rsm.config.storage.attempt.timeout.ms": "30s"}), "positive number"),
        ("config", json!({"rsm.config.storage.operation.timeout.ms": 0}), "positive number"),
        ("config", json!({"rsm.config.storage.aws.checksum.check.enabled": "yes"}), "true or false"),
        ("config", json!({"rsm.config.storage.upload.buffer.bytes": 1}), "must be between"),
        ("config", json!({"rsm.config.storage.workload.identity.endpoint.url": "sts"}), "https://"),
    ] {
        let error = tiered(s3("b"), |spec| spec[field] = value).unwrap_err().to_string();
        assert!(error.contains(expected), "{error}");
    }
}

#[test]
fn the_number_of_metadata_partitions_cannot_change() {
    let key = "rlmm.config.remote.log.metadata.topic.num.partitions";
    let default = config(&tiered(s3("b"), |_| {}).unwrap(), 0).metadata_partitions.try_into().unwrap();

    for (count, config, is_valid) in [
        (default, json!({}), true),
        (5, json!({}), false),
        (5, json!({key: 5}), true),
        (5, json!({key: 6}), false),
    ] {
        let choice = StoreInputs { metadata_partitions: Some(count), ..store_inputs(Some(s3("b")), None) };
        assert_eq!(resolve(&fixtures::cluster(|spec| spec["config"] = config), choice).is_ok(), is_valid);
    }
}
