//! Evaluates the CRDs' CEL rules without an API server. The tests on kind use a real one.

use crate::fixtures::cluster_json;
use kube::CustomResourceExt;
use kube_cel::Validator;
use ottla_api::{
    KafkaCluster, KafkaObjectStore, KafkaTopic,
    properties::{AUTHORIZER_CLASS, OPERATOR_OWNED_KEYS},
};
use serde_json::{Value, json};

pub(super) fn schema<K: CustomResourceExt>() -> Value {
    // With `optionalOldSelf`, `kube_cel` passes the value or null, where Kubernetes passes an optional.
    let text = serde_json::to_string(&K::crd()).unwrap();
    let text = text.replace("oldSelf.hasValue()", "oldSelf != null").replace("oldSelf.value()", "oldSelf");
    let crd: Value = serde_json::from_str(&text).unwrap();
    crd["spec"]["versions"][0]["schema"]["openAPIV3Schema"].clone()
}

/// The messages of the rules that `new` violates, on creation or as an update of `old`.
pub(super) fn violations<K: CustomResourceExt>(new: &Value, old: Option<&Value>) -> Vec<String> {
    match Validator::new().validate(&schema::<K>(), new, old) {
        Ok(()) => Vec::new(),
        Err(errors) => errors.iter().map(|e| e.message.clone()).collect(),
    }
}

fn assert_rejects_create(change: impl FnOnce(&mut Value), field: &str) {
    let messages = violations::<KafkaCluster>(&cluster_json(change), None);
    assert!(messages.iter().any(|m| m.contains(field)), "{field} in {messages:?}");
}

fn assert_rejects_update(change: impl FnOnce(&mut Value), field: &str) {
    let messages = violations::<KafkaCluster>(&cluster_json(change), Some(&cluster_json(|_| {})));
    assert!(messages.iter().any(|m| m.contains(field)), "{field} in {messages:?}");
}

fn topic(spec: &Value) -> Value {
    json!({"apiVersion": "ottla.dev/v1alpha1", "kind": "KafkaTopic", "metadata": {"name": "orders"}, "spec": spec})
}

#[test]
fn accepts_creating_and_reapplying_a_basic_cluster() {
    let plain = cluster_json(|_| {});
    assert_eq!(violations::<KafkaCluster>(&plain, None), Vec::<String>::new());
    assert_eq!(violations::<KafkaCluster>(&plain, Some(&plain)), Vec::<String>::new());
}

/// A second pool, with these roles and replicas.
fn with_pool(roles: &Value, replicas: i32) -> impl FnOnce(&mut Value) {
    let roles = roles.clone();
    move |s| {
        let mut second = s["nodePools"][0].clone();
        second["name"] = json!("second");
        second["roles"] = roles;
        second["replicas"] = json!(replicas);
        s["nodePools"].as_array_mut().unwrap().push(second);
    }
}

#[test]
fn accepts_any_number_of_nodes_and_pools() {
    for replicas in [2, 3, 100] {
        let many = cluster_json(|s| s["nodePools"][0]["replicas"] = json!(replicas));
        assert_eq!(violations::<KafkaCluster>(&many, Some(&cluster_json(|_| {}))), Vec::<String>::new());
        assert_eq!(violations::<KafkaCluster>(&cluster_json(|_| {}), Some(&many)), Vec::<String>::new());
    }

    for roles in [json!(["broker"]), json!(["controller"]), json!(["controller", "broker"])] {
        let two = cluster_json(with_pool(&roles, 3));
        assert_eq!(violations::<KafkaCluster>(&two, Some(&cluster_json(|_| {}))), Vec::<String>::new());
    }
}

#[test]
fn requires_a_controller_and_a_broker() {
    assert_rejects_create(
        |s| s["nodePools"][0]["roles"] = json!(["broker"]),
        "one pool with the controller role",
    );
    assert_rejects_create(
        |s| s["nodePools"][0]["roles"] = json!(["controller"]),
        "one pool with the broker role",
    );
    assert_rejects_create(|s| s["nodePools"][0]["replicas"] = json!(0), "one pool with the controller role");

    let empty = |s: &mut Value| {
        s["nodePools"][0]["roles"] = json!(["broker"]);
        with_pool(&json!(["controller"]), 0)(s);
    };
    assert_rejects_create(empty, "one pool with the controller role");
}

#[test]
fn rejects_removing_the_broker_role_or_a_nonempty_pool() {
    let plain = cluster_json(|_| {});
    let with_roles = |roles: &Value| {
        let roles = roles.clone();
        cluster_json(|s| {
            with_pool(&json!(["broker", "controller"]), 1)(s);
            s["nodePools"][0]["roles"] = roles;
        })
    };
    let both = with_roles(&json!(["broker", "controller"]));
    let broker = with_roles(&json!(["broker"]));
    let controller = with_roles(&json!(["controller"]));

    for (from, to) in [(&both, &broker), (&broker, &both), (&controller, &both)] {
        assert_eq!(violations::<KafkaCluster>(to, Some(from)), Vec::<String>::new());
    }

    for from in [&both, &broker] {
        let messages = violations::<KafkaCluster>(&controller, Some(from));
        assert!(messages.iter().any(|m| m.contains("the broker role cannot be removed")), "{messages:?}");
    }

    let with_brokers = cluster_json(with_pool(&json!(["broker"]), 1));
    let messages = violations::<KafkaCluster>(&plain, Some(&with_brokers));
    assert!(messages.iter().any(|m| m.contains("set its replicas to 0 first")), "{messages:?}");

    let emptied = cluster_json(with_pool(&json!(["broker"]), 0));
    assert_eq!(violations::<KafkaCluster>(&emptied, Some(&with_brokers)), Vec::<String>::new());
    assert_eq!(violations::<KafkaCluster>(&plain, Some(&emptied)), Vec::<String>::new());
}

#[test]
fn rejects_conflicting_listeners() {
    assert_rejects_create(|s| s["listeners"][1]["port"] = json!(9092), "two listeners have the same port");
    assert_rejects_create(|s| s["listeners"][0]["port"] = json!(9091), "9090, 9091, 9404 and 9405");
    assert_rejects_create(|s| s["listeners"][0]["name"] = json!("controller"), "spec.listeners[].name");
    assert_rejects_create(
        |s| s["listeners"][0]["nodePort"] = json!(31000),
        "is only allowed for type nodeport",
    );
    assert_rejects_create(
        |s| s["listeners"][0]["advertised"] = json!([{"node": 0, "nodePort": 31000}]),
        "is only allowed for type nodeport",
    );
    assert_rejects_create(
        |s| s["listeners"][1]["advertised"] = json!([{"node": 0}]),
        "at least one of host, port, nodePort",
    );
    assert_rejects_create(
        |s| {
            s["listeners"][1]["nodePort"] = json!(31000);
            s["listeners"][1]["advertised"] = json!([{"node": 0, "nodePort": 31000}]);
        },
        "cannot share a node port",
    );
}

#[test]
fn rejects_a_range_with_host_bits_unless_it_is_stored() {
    type FieldWithRange = fn(&str) -> (&'static str, Value);
    let lists: [FieldWithRange; 3] = [
        |range| ("loadBalancerSourceRanges", json!([range])),
        |range| ("allowFrom", json!([{"podSelector": {}}, {"ipBlock": {"cidr": range}}])),
        |range| {
            let all = if range.contains(':') { "::/0" } else { "0.0.0.0/0" };
            ("allowFrom", json!([{"ipBlock": {"cidr": all, "except": [range]}}]))
        },
    ];
    for list in lists {
        let with = |range: &str| {
            let (field, value) = list(range);
            cluster_json(|spec| {
                spec["listeners"][0]["type"] = json!("loadbalancer");
                spec["listeners"][0][field] = value;
            })
        };
        let messages = |new: &Value, old: Option<&Value>| violations::<KafkaCluster>(new, old).concat();

        for range in ["10.1.0.0/16", "10.1.2.3/32", "2001:0DB8::/32"] {
            assert_eq!(messages(&with(range), None), "");
        }
        let valid = with("10.1.0.0/16");
        let stored = with("10.1.2.3/16");
        let other = with("2001:db8::1/64");
        for (new, old) in [(&stored, None), (&other, None), (&stored, Some(&valid)), (&other, Some(&stored))]
        {
            assert!(messages(new, old).contains("beyond its prefix length"), "{new}");
        }

        let mut edited = stored.clone();
        edited["spec"]["listeners"][0]["port"] = json!(9192);
        assert_eq!(messages(&edited, Some(&stored)), "");
        assert_eq!(messages(&valid, Some(&stored)), "");
    }
}

#[test]
fn rejects_an_exception_of_the_whole_range() {
    let peers = json!([{"ipBlock": {"cidr": "10.0.0.0/8", "except": ["10.0.0.0/8"]}}]);
    let cluster = cluster_json(|spec| spec["listeners"][0]["allowFrom"] = peers);
    assert!(violations::<KafkaCluster>(&cluster, None).concat().contains("smaller than cidr"));
}

#[test]
fn accepts_the_authorizer_class_of_the_first_release() {
    let cluster = cluster_json(|spec| spec["config"][AUTHORIZER_CLASS] = json!("org.example.Authorizer"));
    assert_eq!(violations::<KafkaCluster>(&cluster, None), Vec::<String>::new());
}

#[test]
fn rejects_and_names_operator_owned_properties() {
    for (key, _) in OPERATOR_OWNED_KEYS.iter().filter(|(key, _)| *key != AUTHORIZER_CLASS) {
        assert_rejects_create(
            |s| s["config"][*key] = json!("x"),
            &format!("spec.config[{key}] is set by the operator"),
        );
    }
}

#[test]
fn rejects_changes_that_would_move_or_lose_storage() {
    assert_rejects_update(
        |s| s["nodePools"][0]["storage"]["volumes"][0]["id"] = json!(1),
        "the first volume holds the metadata log",
    );
    assert_rejects_update(|s| s["nodePools"][0]["name"] = json!("other"), "a pool cannot be renamed");

    let plain = cluster_json(|_| {});
    let expanded = cluster_json(|s| s["nodePools"][0]["storage"]["volumes"][0]["size"] = json!("5.5Gi"));
    let extra_volume = cluster_json(|s| {
        s["nodePools"][0]["storage"]["volumes"] = json!([{"id": 0, "size": "5Gi"}, {"id": 4, "size": "1Gi"}]);
    });
    let other_class = cluster_json(|s| s["nodePools"][0]["storage"]["volumes"][0]["class"] = json!("fast"));
    for changed in [&expanded, &extra_volume, &other_class] {
        assert_eq!(violations::<KafkaCluster>(changed, Some(&plain)), Vec::<String>::new());
        assert_eq!(violations::<KafkaCluster>(&plain, Some(changed)), Vec::<String>::new());
    }
}

#[test]
fn cluster_name_must_be_valid_in_service_names() {
    let mut cluster = cluster_json(|_| {});
    for name in ["1st", "a.b", "abcdefghijklmnopqrstuvwxyzabc", "a-"] {
        cluster["metadata"]["name"] = json!(name);
        assert_eq!(violations::<KafkaCluster>(&cluster, None).len(), 1, "{name}");
    }

    cluster["metadata"]["name"] = json!("abcdefghijklmnopqrstuvwxyz12");
    assert!(violations::<KafkaCluster>(&cluster, None).is_empty());
}

#[test]
fn rejects_changing_a_topics_cluster_or_name_but_not_its_partitions() {
    let old = topic(&json!({"cluster": "demo", "topicName": "Orders", "partitions": 3, "replicas": 1}));
    let rejects = |spec: Value, field: &str| {
        let messages = violations::<KafkaTopic>(&topic(&spec), Some(&old));
        assert!(messages.iter().any(|m| m.starts_with(field)), "{field} in {messages:?}");
    };

    rejects(
        json!({"cluster": "other", "topicName": "Orders", "partitions": 3, "replicas": 1}),
        "spec.cluster",
    );
    rejects(
        json!({"cluster": "demo", "topicName": "Other", "partitions": 3, "replicas": 1}),
        "spec.topicName",
    );
    rejects(json!({"cluster": "demo", "partitions": 3, "replicas": 1}), "spec.topicName");

    // The old number may have been refused, so only the operator can compare the new one with the topic.
    for partitions in [Some(4), Some(2), None] {
        let mut spec = json!({"cluster": "demo", "topicName": "Orders", "replicas": 2});
        if let Some(count) = partitions {
            spec["partitions"] = json!(count);
        }
        assert!(violations::<KafkaTopic>(&topic(&spec), Some(&old)).is_empty(), "{partitions:?}");
    }
}

#[test]
fn rejects_internal_and_reserved_topic_names() {
    for name in ottla_api::topic::INTERNAL_TOPICS.into_iter().chain(["__consumer.offsets", ".", ".."]) {
        assert_eq!(ottla_api::topic::is_reserved_name(name), name.starts_with("__"), "{name}");
        assert!(
            !violations::<KafkaTopic>(&topic(&json!({"cluster": "demo", "topicName": name})), None)
                .is_empty(),
            "{name}"
        );
    }
}

#[test]
fn a_store_has_one_cloud_and_one_source_of_credentials() {
    let s3 = json!({"bucket": "b", "region": "r"});
    let secret = json!({"secret": "keys"});
    let with_s3 = |s3: Value| json!({"s3": s3, "credentials": secret});
    let messages = |spec: Value| violations::<KafkaObjectStore>(&json!({"spec": spec}), None).concat();

    assert_eq!(messages(with_s3(s3.clone())), "");
    assert_eq!(messages(json!({"gcs": {"bucket": "b"}, "credentials": {"workloadIdentity": {}}})), "");
    for (spec, expected) in [
        (json!({"credentials": secret}), "one of s3"),
        (json!({"s3": s3, "gcs": {"bucket": "b"}, "credentials": secret}), "one of s3"),
        (json!({"s3": s3, "credentials": {}}), "one of secret"),
        (json!({"s3": s3, "credentials": {"secret": "keys", "workloadIdentity": {}}}), "one of secret"),
        (with_s3(json!({"bucket": "b"})), "region is required"),
        (with_s3(json!({"bucket": "b", "endpoint": "http://store", "caSecret": "ca"})), "https://"),
        (with_s3(json!({"bucket": "b", "region": "r", "storageClass": "GLACIER"})), "archive class"),
    ] {
        assert!(messages(spec).contains(expected), "{expected}");
    }
}

#[test]
fn accepts_other_topic_names_with_two_underscores() {
    for name in ["__debezium-heartbeat.shop", "__consumer_offsets_copy", "_.consumer_offsets"] {
        let messages = violations::<KafkaTopic>(&topic(&json!({"cluster": "demo", "topicName": name})), None);
        assert!(messages.is_empty() && !ottla_api::topic::is_reserved_name(name), "{name}: {messages:?}");
    }
}

#[test]
fn no_resource_manages_the_internal_topics_of_tiered_storage() {
    for name in ["__remote_log_metadata", "__ottla_store_claims"] {
        let messages = violations::<KafkaTopic>(&topic(&json!({"cluster": "demo", "topicName": name})), None);
        assert!(messages.concat().contains("reserved for internal topics"), "{messages:?}");
    }
}

#[test]
fn the_restore_of_a_topic_can_only_be_removed_once_the_topic_exists() {
    let with = |time: &str| topic(&json!({"cluster": "demo", "restore": {"time": time}}));
    let plain = || topic(&json!({"cluster": "demo"}));
    let accepts = |mut old: Value, status: Value, new: Value| {
        old["status"] = status;
        violations::<KafkaTopic>(&new, Some(&old)).is_empty()
    };
    let exists = || json!({"topicId": "id"});

    assert!(accepts(with("noon"), json!({}), with("dawn")));
    assert!(!accepts(with("noon"), json!({"conditions": [{"reason": "Restoring"}]}), with("dawn")));
    assert!(accepts(with("noon"), exists(), with("noon")) && accepts(with("noon"), exists(), plain()));
    assert!(!accepts(with("noon"), exists(), with("dawn")) && !accepts(plain(), exists(), with("dawn")));
}
