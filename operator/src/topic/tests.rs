//! Memory usage per topic. See docs/operations/operator-resources.md. The chart's memory limit is
//! based on it.

use super::{
    due::{RecentAttempts, TopicSnapshot},
    origin::RecentCreations,
    plan,
    resource::WatchedTopic,
    store::TopicStore,
};
use crate::triggers::ClusterKey;
use allocation_counter::measure;
use bytes::{BufMut, BytesMut};
use kube::runtime::watcher::Event;
use ottla_quorum::{MetadataImage, MetadataRecord, MetadataVersion, VersionedRecord};
use ottla_wire::{
    Uuid,
    records::metadata::{ConfigRecord, PartitionRecord, TopicRecord},
};
use serde_json::{Value, json};
use std::time::Duration;

const TOPICS: usize = 2_000;

fn name(index: usize) -> String {
    format!("a-topic-of-some-length-{index:05}")
}

/// A resource as created by `kubectl apply`, with the operator's status.
fn object(index: usize) -> Value {
    let spec = json!({"cluster": "demo", "partitions": 1, "config": {"retention.ms": 86_400_000}, "deletionPolicy": "Delete"});
    let fields = json!({"f:spec": {"f:cluster": {}, "f:config": {"f:retention.ms": {}}, "f:partitions": {}}, "f:metadata": {"f:annotations": {}}});
    let condition = |type_: &str, status: &str| {
        json!({"type": type_, "status": status, "reason": "AsExpected", "message": "the topic is as specified",
            "observedGeneration": 1, "lastTransitionTime": "2026-01-01T00:00:00Z"})
    };

    json!({
        "apiVersion": "ottla.dev/v1alpha1",
        "kind": "KafkaTopic",
        "metadata": {
            "name": name(index), "namespace": "shop", "generation": 1, "resourceVersion": "123456",
            "uid": format!("0f1e2d3c-4b5a-4978-8796-{index:012}"), "creationTimestamp": "2026-01-01T00:00:00Z",
            "annotations": {"kubectl.kubernetes.io/last-applied-configuration": spec.to_string()},
            "managedFields": [
                {"manager": "kubectl", "operation": "Update", "apiVersion": "ottla.dev/v1alpha1", "fieldsType": "FieldsV1", "fieldsV1": fields},
                {"manager": "ottla-operator", "operation": "Apply", "apiVersion": "ottla.dev/v1alpha1", "fieldsType": "FieldsV1", "fieldsV1": fields},
            ],
        },
        "spec": spec,
        "status": {
            "observedGeneration": 1, "partitions": 1, "topicName": name(index), "topicId": "4L6g3nShT-eMCtK--X86sw",
            "conditions": [condition("Ready", "True"), condition("Progressing", "False"), condition("Degraded", "False")],
        },
    })
}

fn resources() -> TopicStore {
    let mut topics = TopicStore::default();
    for index in 0..TOPICS {
        let text = object(index).to_string();
        topics.apply_event(None, Event::Apply(serde_json::from_str::<WatchedTopic>(&text).unwrap()));
    }
    topics
}

/// Decodes the record from a larger buffer, as if it had been fetched from a controller.
fn as_fetched(record: impl Into<MetadataRecord>) -> MetadataRecord {
    let encoded = record.into().at(MetadataVersion::LATEST).encode().unwrap();
    let mut frame = BytesMut::with_capacity(4096);
    frame.put(encoded);
    VersionedRecord::decode(frame.freeze()).unwrap().record
}

fn metadata() -> MetadataImage {
    let mut image = MetadataImage::default();
    for index in 0..TOPICS {
        let mut id = [1; 16];
        id[..8].copy_from_slice(&index.to_be_bytes());
        let topic_id = Uuid::from_bytes(id);
        let name = ottla_wire::Str::from(name(index));

        let topic = TopicRecord { name: name.clone(), topic_id, ..TopicRecord::default() };
        let partition = PartitionRecord {
            topic_id,
            replicas: vec![0, 1, 2],
            isr: vec![0, 1, 2],
            directories: vec![topic_id; 3],
            ..PartitionRecord::default()
        };
        let config = ConfigRecord {
            resource_type: 2,
            resource_name: name,
            name: "retention.ms".into(),
            value: Some("86400000".into()),
            ..ConfigRecord::default()
        };

        image.apply(&as_fetched(topic)).unwrap();
        image.apply(&as_fetched(config)).unwrap();
        image.apply(&as_fetched(partition)).unwrap();
    }
    image
}

/// Runs `build`, and returns the bytes per topic that stay allocated, along with its result.
fn retained_bytes<T>(build: impl FnOnce() -> T) -> (usize, T) {
    let mut built = None;
    let bytes = measure(|| built = Some(build())).bytes_current;
    (usize::try_from(bytes).unwrap() / TOPICS, built.unwrap())
}

#[test]
fn a_topic_uses_about_two_kilobytes() {
    let (resource, topics) = retained_bytes(resources);
    let (in_kafka, image) = retained_bytes(metadata);

    let key = ClusterKey { namespace: "shop".into(), name: "demo".into() };
    let attempts = RecentAttempts::default();
    let planning = measure(|| {
        let topics = topics.of(&key);
        let by_topic = plan::group_by_topic(topics.iter().map(AsRef::as_ref));
        let snapshot = TopicSnapshot {
            retention_guard: None,
            by_topic: &by_topic,
            image: &image,
            grants: None,
            attempts: &attempts,
            creations: &RecentCreations::default(),
            now: Duration::ZERO,
        };
        assert_eq!(
            snapshot.due(500, |_| false).1,
            TOPICS,
            "every topic ID differs from the one in the status"
        );
    });
    let planning = usize::try_from(planning.bytes_max).unwrap() / TOPICS;

    println!("bytes per topic: resource {resource}, in Kafka {in_kafka}, during planning {planning}");
    assert!(resource <= 450, "{resource}");
    assert!(in_kafka <= 2_000, "{in_kafka}");
    assert!(planning <= 150, "{planning}");
}
