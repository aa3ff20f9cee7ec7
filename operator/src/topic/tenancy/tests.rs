//! Tests which topics a tenant may create, change and restore.
//!
//! `Grants` holds a cluster's tenants and their prefixes. `Readers` lists the tenants that a topic is shared
//! with: `granted` ones get read ACLs, and `frozen` ones keep their existing ACLs but get no new ones.

use super::*;
use crate::fixtures::{self, TestRng, parsed_topic, secured_cluster, tenant, tenant_resource};
use ottla_wire::{
    Uuid,
    records::metadata::{PartitionRecord, TopicRecord},
};
use serde_json::{Value, json};

fn topic(namespace: &str, name: &str, age: i64, spec: &Value) -> Arc<Topic> {
    Arc::new(parsed_topic(tenant_resource("KafkaTopic", namespace, name, age, spec)))
}

fn image(topics: &[(&str, i32)]) -> MetadataImage {
    let mut image = MetadataImage::default();
    for ((name, partitions), id) in topics.iter().zip(1..) {
        let topic_id = Uuid::from_bytes([id; 16]);
        image.apply(&TopicRecord { name: (*name).into(), topic_id, ..Default::default() }.into()).unwrap();
        for partition_id in 0..*partitions {
            image.apply(&PartitionRecord { topic_id, partition_id, ..Default::default() }.into()).unwrap();
        }
    }
    image
}

/// The rejection reason of each topic, or "" if it is admitted.
fn reasons(spec: &Value, topics: &[Arc<Topic>], existing: &[(&str, i32)]) -> Vec<&'static str> {
    let grants = Grants::new(&secured_cluster(), vec![tenant("red", 0, spec)], &image(existing));
    let admissions = admit_resources(topics, Some(&grants), Some(&image(existing)), 1);
    admissions
        .values()
        .map(|admission| admission.rejection.as_ref().map_or("", |rejection| rejection.reason.as_str()))
        .collect()
}

#[test]
fn the_older_of_two_topics_gets_the_last_partitions() {
    let sized = |name, age, partitions| topic("red", name, age, &json!({"partitions": partitions}));
    let topics = [sized("red.a", 1, 3), sized("red.b", 2, 3), sized("red.c", 0, 1)];
    let limits = json!({"limits": {"partitions": 6}});
    assert_eq!(reasons(&limits, &topics, &[("red.by-client", 2), ("other", 9)]), ["LimitExceeded", "", ""]);
    assert_eq!(
        reasons(&json!({"limits": {"topics": 1}}), &topics, &[]),
        ["LimitExceeded", "", "LimitExceeded"]
    );
}

#[test]
fn a_lowered_limit_blocks_only_growth() {
    let topics = [
        topic("red", "red.a", 0, &json!({"partitions": 3})),
        topic("red", "red.b", 0, &json!({"partitions": 4})),
    ];
    let limits = json!({"limits": {"topics": 0, "partitions": 0}});
    assert_eq!(reasons(&limits, &topics, &[("red.a", 3), ("red.b", 3)]), ["", "LimitExceeded"]);
}

#[test]
fn only_allowed_properties_within_their_maximum_are_applied() {
    let policy = json!({"topicConfig": {"allowed": ["cleanup.policy"], "max": {"retention.ms": 1000}}});
    let reason = |config| reasons(&policy, &[topic("red", "red.a", 0, &json!({"config": config}))], &[])[0];
    assert_eq!(reason(json!({"cleanup.policy": "compact", "retention.ms": " 1000"})), "");
    for value in [json!(1001), json!(-1), json!("-01"), json!("long")] {
        assert_eq!(reason(json!({"retention.ms": value})), "NotPermitted", "{value}");
    }
    assert_eq!(reason(json!({"min.insync.replicas": 1})), "NotPermitted");
}

#[test]
fn properties_that_can_harm_other_tenants_must_be_listed() {
    let reason =
        |spec, config| reasons(spec, &[topic("red", "red.a", 0, &json!({"config": config}))], &[])[0];
    let no_policy = json!({});
    let allow_list = json!({"topicConfig": {"allowed": ["preallocate", "cleanup.policy"]}});

    assert_eq!(reason(&no_policy, json!({"preallocate": false, "segment.bytes": 1 << 20})), "");
    assert_eq!(reason(&no_policy, json!({"preallocate": " TRUE"})), "NotPermitted");
    assert_eq!(reason(&no_policy, json!({"internal.segment.bytes": 100})), "NotPermitted");
    assert_eq!(reason(&allow_list, json!({"preallocate": true})), "");
    assert_eq!(reason(&allow_list, json!({"cleanup.policy": "delete,".repeat(3_000)})), "NotPermitted");
}

#[test]
fn the_clusters_own_namespace_wins_a_conflict_and_decides_on_readers() {
    let cluster_namespace_topic = Arc::new(fixtures::topic("red.a", 0, &json!({"readers": ["blue"]})));
    let topics = [topic("red", "red.a", 9, &json!({"readers": ["green"]})), cluster_namespace_topic];
    let grants = Grants::new(&secured_cluster(), vec![tenant("red", 0, &json!({}))], &image(&[]));
    let admissions = admit_resources(&topics, Some(&grants), Some(&image(&[])), 1);
    let granted = [("red.a".to_owned(), ["blue".to_owned()].into())].into();
    assert_eq!(
        readers(&topics, &admissions, &grants, &image(&[])),
        Readers { granted, ..Readers::default() }
    );
}

#[test]
fn no_admitted_topic_reaches_outside_the_prefixes_of_its_namespace() {
    const PREFIXES: [&str; 6] = ["a.", "a_", "a.b.", "a-", "b.", "ab."];
    const NAMESPACES: [&str; 3] = ["red", "blue", "green"];

    let mut applied = 0;
    for seed in 0..2_000 {
        let rng = &mut TestRng::new(seed);
        let name =
            |rng: &mut TestRng| format!("{}{}", PREFIXES[rng.below(6)], ["", "x", "b.x"][rng.below(3)]);
        let random_tenant = |(name, age)| tenant(name, age, &json!({"prefix": PREFIXES[rng.below(6)]}));
        let tenants: Vec<_> = [("red", 2), ("blue", 1)].map(random_tenant).into();

        let resource = |index| {
            let mut spec = json!({"topicName": name(rng), "readers": ["green"]});
            if rng.one_in(2) {
                spec["restore"] = json!({"topic": rng.one_in(2).then(|| name(rng)), "groupOffsets": rng.one_in(4),
                    "clusterId": rng.one_in(4).then_some("4L6g3nShT-eMCtK--X86sw")});
            }
            topic(NAMESPACES[rng.below(3)], &format!("t{index}"), 0, &spec)
        };
        let topics: Vec<_> = (0..8).map(resource).collect();

        let admissions = admit_resources(
            &topics,
            Some(&Grants::new(&secured_cluster(), tenants.clone(), &image(&[]))),
            None,
            1,
        );

        // A name belongs to the oldest tenant whose prefix it has, if `.` and `_` are the same.
        let owns = |topic: &Topic, name: &str| {
            let unified = |text: &str| text.replace('_', ".");
            let first =
                tenants.iter().find(|tenant| unified(name).starts_with(&unified(&tenant.spec.prefix)));
            first.is_some_and(|tenant| tenant.metadata.name.as_deref() == topic.tenant_namespace())
        };
        for (name, admission) in &admissions {
            assert!(
                admission.others.iter().chain([&admission.owner]).all(|topic| owns(topic, name)),
                "seed {seed}"
            );
            if let Some(restore) = admission.owner.restore.as_ref().filter(|_| admission.rejection.is_none())
            {
                applied += 1;
                assert!(owns(admission.owner, restore.topic.as_deref().unwrap_or(name)), "seed {seed}");
                assert!(restore.cluster_id.is_none(), "seed {seed}");
            }
        }
    }

    assert!(applied > 100, "only {applied} restores were admitted");
}

#[test]
fn topic_with_too_many_replicas_does_not_count_toward_the_limit() {
    let topics = [topic("red", "red.a", 2, &json!({"replicas": 11})), topic("red", "red.b", 1, &json!({}))];
    assert_eq!(reasons(&json!({"limits": {"topics": 1}}), &topics, &[]), ["", ""]);
}

#[test]
fn a_failed_restore_and_an_unresolved_conflict_set_neither_replicas_nor_readers() {
    let cluster_namespace_topic = |name, restore: Value| {
        let spec = json!({"topicName": "a", "replicas": 1, "readers": ["red"], "restore": restore});
        Arc::new(fixtures::topic(name, 0, &spec))
    };
    let image = image(&[("a", 1)]);
    let grants = Grants::new(&secured_cluster(), Vec::new(), &image);

    for topics in [
        vec![cluster_namespace_topic("a", json!({}))],
        vec![cluster_namespace_topic("a", Value::Null), cluster_namespace_topic("b", Value::Null)],
    ] {
        let admissions = admit_resources(&topics, None, Some(&image), 1);
        let frozen = [("a".to_owned(), ["red".to_owned()].into())].into();
        assert_eq!(readers(&topics, &admissions, &grants, &image), Readers { frozen, ..Readers::default() });
        assert!(plan::replication_factors(&admissions, &image).is_empty());
    }
}

#[test]
fn readers_are_frozen_while_the_prefix_owner_is_ambiguous() {
    let image = image(&[("red.a", 1)]);
    let tenants = ["red", "ads"].map(|name| tenant(name, 0, &json!({"prefix": "red."})));
    let grants = Grants::new(&secured_cluster(), tenants.into(), &image);
    let topics = [
        topic("red", "red.a", 0, &json!({"readers": ["blue"]})),
        topic("green", "red.a", 0, &json!({"readers": ["green"]})),
    ];

    let admissions = admit_resources(&topics, Some(&grants), Some(&image), 1);
    let frozen = [("red.a".to_owned(), ["blue".to_owned()].into())].into();
    assert_eq!(readers(&topics, &admissions, &grants, &image), Readers { frozen, ..Readers::default() });
}

#[test]
fn only_a_tenants_restore_is_limited_and_it_is_refused_without_a_grant_time() {
    let earliest = |topic: &Topic, tenant| {
        restore_grant(topic, Some(&Grants::new(&secured_cluster(), vec![tenant], &image(&[]))))
    };
    let of_tenant = topic("red", "red.a", 0, &json!({}));
    let mut red = tenant("red", 0, &json!({}));
    red.status.get_or_insert_default().usage = Some(TenantUsage::default());

    assert_eq!(
        earliest(&of_tenant, red.clone()),
        Ok(Some(TenantGrant { prefix: "red.".to_owned(), granted_at: TimestampMs(1_000_001_000) }))
    );
    assert_eq!(earliest(&fixtures::topic("red.a", 0, &json!({})), red.clone()), Ok(None));

    red.metadata.creation_timestamp = None;
    assert!(earliest(&of_tenant, red).unwrap_err().contains("kubectl ottla restore topic"));
}
