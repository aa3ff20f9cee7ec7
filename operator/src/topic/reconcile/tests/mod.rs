//! Complete reconciliations against a mock API server and a mock broker that record their requests.

use super::*;
use crate::{
    cluster::plan::reassignment::world::FakeCluster,
    fixtures::{cluster, context},
    topic::store::TopicStore,
};
use http::{Request, Response};
use kube::{Client, client::Body, runtime::watcher::Event};
use ottla_client::testing::{broker_with_body_handler, framed};
use ottla_quorum::image::ConfigResource;
use ottla_wire::{
    ApiKey, Decoder, ErrorCode, Message, Uuid,
    messages::{
        CreateTopicsRequest, CreateTopicsResponse, DeleteTopicsRequest, DeleteTopicsResponse,
        DescribeQuorumResponse, IncrementalAlterConfigsRequest, IncrementalAlterConfigsResponse,
        create_topics_request::CreatableTopic,
        create_topics_response::CreatableTopicResult,
        delete_topics_response::DeletableTopicResult,
        describe_quorum_response::{PartitionData, TopicData},
        incremental_alter_configs_response::AlterConfigsResourceResponse,
    },
    records::metadata::RemoveTopicRecord,
};
use serde_json::{Value, json};
use std::{
    collections::BTreeSet,
    sync::{Mutex, MutexGuard},
};

mod adoption;
mod delete;
mod duplicates;
mod origin;

/// The state of the mock API server and broker, and the requests that they received.
struct Fixture {
    context: Context,
    key: ClusterKey,
    cluster: Mutex<KafkaCluster>,
    topics: Mutex<TopicStore>,
    metadata: Mutex<FakeCluster>,
    /// Number of topics in each CreateTopics or DeleteTopics request.
    requests: Mutex<Vec<usize>>,
    /// Names of the resources whose statuses were written, in order.
    status_writes: Mutex<Vec<String>>,
    /// ConfigMaps by name.
    config_maps: Mutex<BTreeMap<String, Value>>,
    /// The last status of each resource.
    statuses: Mutex<BTreeMap<String, Value>>,
    /// Resources that are deleted, although the watch still shows them.
    unwatched_deletions: Mutex<BTreeSet<&'static str>>,
    /// Events, in order.
    events: Mutex<Vec<Value>>,
    /// Status code and object metadata that replace the response to requests whose path ends with the key.
    responses: Mutex<BTreeMap<&'static str, (u16, Value)>>,
}

/// A resource whose status writes the API server rejects.
const STATUS_REJECTED: &str = "topic-0003";
/// A topic that the broker refuses to create.
const CREATE_REJECTED: &str = "topic-0005";
/// A topic that a client creates just before the operator does.
const CREATED_BY_CLIENT: &str = "raced";
/// A config value that the broker rejects.
const INVALID: &str = "typo";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

fn resource(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}"), "generation": 1},
        "spec": {"cluster": "demo", "partitions": 1, "deletionPolicy": "Delete"},
    })
}

impl Fixture {
    /// Creates a fixture with `count` new resources. Also returns the mock broker's address.
    async fn new(count: usize) -> (Arc<Self>, String) {
        let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
        let mut cluster = cluster(|_| {});
        let ready = Outcome::ready("x").conditions(&[], Some(1), jiff::Timestamp::UNIX_EPOCH);
        cluster.status = Some(serde_json::from_value(json!({"conditions": ready})).unwrap());

        let mut topics = TopicStore::default();
        for index in 0..count {
            let object = resource(&format!("topic-{index:04}"));
            topics.apply_event(None, Event::Apply(serde_json::from_value(object).unwrap()));
        }

        let fixture = Arc::new(Self {
            context: context(Client::new(service, "shop")),
            key: ClusterKey::of(&cluster),
            cluster: Mutex::new(cluster),
            topics: Mutex::new(topics),
            metadata: Mutex::new(FakeCluster::new(&[(0, None)])),
            requests: Mutex::default(),
            status_writes: Mutex::default(),
            config_maps: Mutex::default(),
            statuses: Mutex::default(),
            unwatched_deletions: Mutex::default(),
            events: Mutex::default(),
            responses: Mutex::default(),
        });

        let server = Arc::clone(&fixture);
        tokio::spawn(async move {
            while let Some((request, respond)) = handle.next_request().await {
                let (parts, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let (code, response) = server.kubernetes(parts.method.as_str(), parts.uri.path(), body);
                let body = Body::from(serde_json::to_vec(&response).unwrap());
                respond.send_response(Response::builder().status(code).body(body).unwrap());
            }
        });

        let broker = Arc::clone(&fixture);
        let (address, _) = broker_with_body_handler(
            7,
            Arc::new(move |key, version, id, body| Some(broker.kafka(key, version, id, body))),
        )
        .await;
        (fixture, address)
    }

    fn kubernetes(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let name = path.trim_end_matches("/status").rsplit('/').next().unwrap().to_owned();
        let failure = |code: u16, reason: &str| {
            (
                code,
                json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "reason": reason, "code": code}),
            )
        };
        let object =
            |metadata: Value| (200, json!({"apiVersion": "v1", "kind": "Any", "metadata": metadata}));

        match lock(&self.responses)
            .iter()
            .find(|(end, _)| path.ends_with(**end))
            .map(|(_, response)| response.clone())
        {
            Some((200, metadata)) => return object(metadata),
            Some((404, _)) => return failure(404, "NotFound"),
            Some((code, _)) => return failure(code, "Forbidden"),
            None => {}
        }

        match (method, path) {
            ("POST", path) if path.ends_with("/events") => {
                lock(&self.events).push(body.clone());
                (201, body)
            }
            ("GET", path) if path.contains("/kafkaclusters/") => object(json!(lock(&self.cluster).metadata)),
            ("PATCH", path) if path.ends_with("/status") && name == STATUS_REJECTED => {
                failure(422, "Invalid")
            }
            ("PATCH", path) if path.ends_with("/status") => {
                lock(&self.statuses).insert(name.clone(), body["status"].clone());
                lock(&self.status_writes).push(name);
                (200, body)
            }
            ("PATCH", _) => {
                lock(&self.config_maps).insert(name, body.clone());
                (200, body)
            }
            ("GET", path) if path.contains("/configmaps/") => lock(&self.config_maps)
                .get(&name)
                .map_or_else(|| failure(404, "NotFound"), |map| (200, map.clone())),
            ("GET", path) if path.ends_with("/kafkatopics") => {
                let mut topics = lock(&self.topics).of(&self.key);
                topics.retain(|topic| !lock(&self.unwatched_deletions).contains(&*topic.name));
                let items: Vec<_> = topics.iter().map(|topic| resource(&topic.name)).collect();
                (
                    200,
                    json!({"apiVersion": "ottla.dev/v1alpha1", "kind": "KafkaTopicList", "metadata": {}, "items": items}),
                )
            }
            ("GET", _) => {
                (200, json!({"apiVersion": "v1", "kind": "Any", "metadata": {"name": name, "uid": "u"}}))
            }
            _ => (201, body),
        }
    }

    fn kafka(&self, key: ApiKey, version: i16, id: i32, mut body: Decoder) -> bytes::Bytes {
        let mut world = lock(&self.metadata);
        let response = match key {
            ApiKey::CreateTopics => {
                let request = CreateTopicsRequest::decode(&mut body, version).unwrap();
                lock(&self.requests).push(request.topics.len());
                let result = |topic: &CreatableTopic| {
                    let mut result = CreatableTopicResult { name: topic.name.clone(), ..Default::default() };
                    if *topic.name == *CREATE_REJECTED {
                        result.error_code = ErrorCode::PolicyViolation.code();
                        return result;
                    }

                    world.topic(&topic.name, &[&[0]]);
                    if *topic.name == *CREATED_BY_CLIENT {
                        result.error_code = ErrorCode::TopicAlreadyExists.code();
                    } else {
                        result.topic_id = world.image.topics.by_name(&topic.name).unwrap().id;
                        result.replication_factor = 1;
                    }
                    result
                };
                let topics = request.topics.iter().map(result).collect();
                framed(&CreateTopicsResponse { topics, ..Default::default() }, key, version, id)
            }
            ApiKey::DeleteTopics => {
                let request = DeleteTopicsRequest::decode(&mut body, version).unwrap();
                lock(&self.requests).push(request.topics.len());
                let ids: Vec<Uuid> = request.topics.iter().map(|topic| topic.topic_id).collect();
                for topic_id in &ids {
                    world
                        .image
                        .apply(&RemoveTopicRecord { topic_id: *topic_id, ..Default::default() }.into())
                        .unwrap();
                }
                let result = |topic_id: Uuid| DeletableTopicResult { topic_id, ..Default::default() };
                let responses = ids.into_iter().map(result).collect();
                framed(&DeleteTopicsResponse { responses, ..Default::default() }, key, version, id)
            }
            ApiKey::IncrementalAlterConfigs => {
                let request = IncrementalAlterConfigsRequest::decode(&mut body, version).unwrap();
                let mut responses = Vec::new();
                for entry in &request.resources {
                    let is_invalid =
                        entry.configs.iter().any(|config| config.value.as_deref() == Some(INVALID));
                    for config in entry.configs.iter().filter(|_| !is_invalid) {
                        let resource = ConfigResource {
                            resource_type: entry.resource_type,
                            name: entry.resource_name.clone(),
                        };
                        world.set_config(resource, &config.name, config.value.as_deref());
                    }
                    let error = if is_invalid { ErrorCode::InvalidConfig } else { ErrorCode::None };
                    responses.push(AlterConfigsResourceResponse {
                        error_code: error.code(),
                        resource_type: entry.resource_type,
                        resource_name: entry.resource_name.clone(),
                        ..Default::default()
                    });
                }
                framed(&IncrementalAlterConfigsResponse { responses, ..Default::default() }, key, version, id)
            }
            _ => {
                let partition =
                    PartitionData { high_watermark: world.image.offset() + 1, ..Default::default() };
                let topic = TopicData { partitions: vec![partition], ..Default::default() };
                framed(
                    &DescribeQuorumResponse { topics: vec![topic], ..Default::default() },
                    key,
                    version,
                    id,
                )
            }
        };

        self.context.metadata.set_image(&self.key, world.image.clone());
        response
    }

    fn input(&self, at: u64) -> TopicInput {
        let deleted = lock(&self.topics).deletions.take(&self.key);
        TopicInput {
            key: self.key.clone(),
            deleted,
            image: Some(Arc::new(lock(&self.metadata).image.clone())),
            grants: None,
            cluster: Some(lock(&self.cluster).clone()),
            topics: lock(&self.topics).of(&self.key),
            has_unreadable: false,
            write_permits: Arc::new(Semaphore::new(8)),
            now: Duration::from_secs(at),
            at: Timestamp::UNIX_EPOCH + Duration::from_secs(at),
        }
    }

    /// Reconciles at second `at`. Returns the number of statuses written, and whether it requeued
    /// immediately.
    async fn reconcile(&self, address: &str, state: &mut TopicState, at: u64) -> (usize, bool) {
        let input = self.input(at);
        let by_topic = tenancy::admit_resources(&input.topics, None, input.image.as_deref(), 1);
        state.record_deletions(&input, &by_topic);

        let admin = self.context.kafka.admin(&self.key, address);
        let cluster = input.cluster.as_ref().unwrap();
        let reconciler = TopicReconciler {
            input: &input,
            cluster,
            by_topic: &by_topic,
            retention_guard: None,
            admin,
            context: &self.context,
        };
        let image = Arc::new(lock(&self.metadata).image.clone());
        let mut progress = TopicProgress::default();
        reconciler.reconcile(image, state, &mut progress).await.unwrap();

        for (name, uid, status_digest) in &progress.written {
            lock(&self.topics).set_status_digest(&self.key, name, uid, status_digest.clone());
        }
        (progress.written.len(), progress.requeue_after == Some(Duration::ZERO))
    }

    /// Waits for `count` events with this reason, which are published in the background. Returns their notes.
    async fn events(&self, reason: &str, count: usize) -> Vec<String> {
        for _ in 0..1_000 {
            let events = lock(&self.events).clone();
            let matching = events.iter().filter(|event| event["reason"] == reason);
            let notes: Vec<_> = matching.map(|event| event["note"].as_str().unwrap().to_owned()).collect();
            if notes.len() >= count {
                return notes;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("fewer than {count} {reason} events: {:?}", lock(&self.events));
    }

    fn delete(&self, names: &[&str]) {
        for name in names {
            lock(&self.topics)
                .apply_event(None, Event::Delete(serde_json::from_value(resource(name)).unwrap()));
        }
    }
}

#[tokio::test]
async fn creates_a_thousand_topics_in_few_requests_and_writes_each_status_once() {
    let (fixture, address) = Fixture::new(1_000).await;
    let mut state = TopicState::default();

    assert_eq!(
        fixture.reconcile(&address, &mut state, 0).await,
        (499, true),
        "the first statuses are written before the remaining topics are created"
    );
    assert_eq!(fixture.reconcile(&address, &mut state, 1).await, (500, false));
    assert_eq!(*lock(&fixture.requests), [200, 200, 100, 200, 200, 100]);

    let written = lock(&fixture.status_writes).clone();
    assert_eq!(written.iter().collect::<BTreeSet<_>>().len(), written.len(), "no status is written twice");
    assert_eq!(written.len(), 999, "one rejected status write does not block the others");
    assert!(!written.contains(&STATUS_REJECTED.to_owned()) && written.contains(&CREATE_REJECTED.to_owned()));

    // Simulate an operator restart, after all topics were created and their statuses written.
    assert!(!fixture.reconcile(&address, &mut TopicState::default(), 2).await.1);
    assert_eq!(lock(&fixture.requests)[6..], [1], "the rejected topic is retried");
    assert_eq!(lock(&fixture.status_writes).len(), 999);
    assert_eq!(lock(&fixture.config_maps).len(), 17, "the record is sharded");
}

#[tokio::test]
async fn deletes_several_topics_in_one_request() {
    let (fixture, address) = Fixture::new(3).await;
    let mut state = TopicState::default();
    fixture.reconcile(&address, &mut state, 0).await;

    fixture.delete(&["topic-0000", "topic-0001"]);
    fixture.reconcile(&address, &mut state, 10).await;
    assert_eq!(lock(&fixture.requests).len(), 1, "the settle period has not elapsed");

    fixture.reconcile(&address, &mut state, 20).await;
    assert_eq!(*lock(&fixture.requests), [3, 2]);
    let record = lock(&fixture.config_maps)["demo-topics"]["data"]["topics"].clone();
    assert!(record.as_str().unwrap().starts_with(r#"{"topic-0002""#), "{record}");
}

#[tokio::test]
async fn a_ready_cluster_is_reported_unreachable_after_30_seconds() {
    let (fixture, _) = Fixture::new(1).await;
    let mut input = fixture.input(0);
    let first_report = |input: &TopicInput| {
        let outcome_at = |seconds| {
            unreachable_outcome(
                input,
                &TopicReconcileError::MetadataUnavailable,
                Duration::from_secs(seconds),
            )
        };
        let first = (0..60).find(|seconds| outcome_at(*seconds).is_some()).unwrap();
        (first, outcome_at(first).unwrap().reason.as_str())
    };

    assert_eq!(first_report(&input), (30, "ClusterUnreachable"));
    input.cluster.as_mut().unwrap().status = None;
    assert_eq!(first_report(&input), (REPORT_AFTER.as_secs(), "ClusterNotReady"));
}

#[tokio::test]
async fn a_missing_cluster_points_to_the_cluster_namespace() {
    let (fixture, _) = Fixture::new(1).await;
    let input = TopicInput { cluster: None, ..fixture.input(0) };
    reconcile_topics(&input, &mut TopicState::default(), &mut TopicProgress::default(), &fixture.context)
        .await
        .unwrap();
    assert!(lock(&fixture.statuses)["topic-0000"].to_string().contains("spec.clusterNamespace"));
}
