//! Complete reconciliations against a mock API server and a mock broker that record their requests.

use super::*;
use crate::{
    cluster::plan::reassignment::world::World,
    fixtures::{cluster, context},
    topic::store::Topics,
};
use http::{Request, Response};
use kube::{Client, client::Body, runtime::watcher::Event};
use ottla_client::testing::{framed, serving};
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

/// The state of the mock API server and broker, and the requests that they received.
struct Scene {
    context: Context,
    key: ClusterKey,
    cluster: Mutex<KafkaCluster>,
    topics: Mutex<Topics>,
    world: Mutex<World>,
    /// Number of topics in each CreateTopics or DeleteTopics request.
    requests: Mutex<Vec<usize>>,
    /// Names of the resources whose statuses were written, in order.
    told: Mutex<Vec<String>>,
    /// ConfigMaps by name.
    maps: Mutex<BTreeMap<String, Value>>,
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
const DEAF: &str = "topic-0003";
/// A topic that the broker refuses to create.
const REFUSED: &str = "topic-0005";
/// A config value that the broker rejects.
const INVALID: &str = "typo";

fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap()
}

fn resource(name: &str) -> Value {
    json!({
        "metadata": {"name": name, "namespace": "shop", "uid": format!("uid-{name}"), "generation": 1},
        "spec": {"cluster": "demo", "partitions": 1},
    })
}

impl Scene {
    /// Creates a fixture with `count` new resources. Also returns the mock broker's address.
    async fn new(count: usize) -> (Arc<Self>, String) {
        let (service, mut handle) = tower_test::mock::pair::<Request<Body>, Response<Body>>();
        let mut cluster = cluster(|_| {});
        let ready = Outcome::ready("x").conditions(&[], Some(1), jiff::Timestamp::UNIX_EPOCH);
        cluster.status = Some(serde_json::from_value(json!({"conditions": ready})).unwrap());

        let mut topics = Topics::default();
        for place in 0..count {
            let object = resource(&format!("topic-{place:04}"));
            topics.take(None, Event::Apply(serde_json::from_value(object).unwrap()));
        }

        let scene = Arc::new(Self {
            context: context(Client::new(service, "shop")),
            key: ClusterKey::of(&cluster),
            cluster: Mutex::new(cluster),
            topics: Mutex::new(topics),
            world: Mutex::new(World::new(&[(0, None)])),
            requests: Mutex::default(),
            told: Mutex::default(),
            maps: Mutex::default(),
            statuses: Mutex::default(),
            unwatched_deletions: Mutex::default(),
            events: Mutex::default(),
            responses: Mutex::default(),
        });

        let server = Arc::clone(&scene);
        tokio::spawn(async move {
            while let Some((request, respond)) = handle.next_request().await {
                let (parts, body) = request.into_parts();
                let body = serde_json::from_slice(&body.collect_bytes().await.unwrap()).unwrap_or_default();
                let (code, answer) = server.kubernetes(parts.method.as_str(), parts.uri.path(), body);
                let body = Body::from(serde_json::to_vec(&answer).unwrap());
                respond.send_response(Response::builder().status(code).body(body).unwrap());
            }
        });

        let broker = Arc::clone(&scene);
        let (address, _) =
            serving(7, Arc::new(move |key, version, id, body| Some(broker.kafka(key, version, id, body))))
                .await;
        (scene, address)
    }

    fn kubernetes(&self, method: &str, path: &str, body: Value) -> (u16, Value) {
        let name = path.trim_end_matches("/status").rsplit('/').next().unwrap().to_owned();
        let refusal = |code: u16, reason: &str| {
            (
                code,
                json!({"kind": "Status", "apiVersion": "v1", "status": "Failure", "message": "no", "reason": reason, "code": code}),
            )
        };
        let object =
            |metadata: Value| (200, json!({"apiVersion": "v1", "kind": "Any", "metadata": metadata}));

        match lock(&self.responses).iter().find(|(end, _)| path.ends_with(**end)).map(|(_, it)| it.clone()) {
            Some((200, metadata)) => return object(metadata),
            Some((404, _)) => return refusal(404, "NotFound"),
            Some((code, _)) => return refusal(code, "Forbidden"),
            None => {}
        }

        match (method, path) {
            ("POST", path) if path.ends_with("/events") => {
                lock(&self.events).push(body.clone());
                (201, body)
            }
            ("GET", path) if path.contains("/kafkaclusters/") => object(json!(lock(&self.cluster).metadata)),
            ("PATCH", path) if path.ends_with("/status") && name == DEAF => refusal(422, "Invalid"),
            ("PATCH", path) if path.ends_with("/status") => {
                lock(&self.statuses).insert(name.clone(), body["status"].clone());
                lock(&self.told).push(name);
                (200, body)
            }
            ("PATCH", _) => {
                lock(&self.maps).insert(name, body.clone());
                (200, body)
            }
            ("GET", path) if path.contains("/configmaps/") => {
                lock(&self.maps).get(&name).map_or_else(|| refusal(404, "NotFound"), |it| (200, it.clone()))
            }
            ("GET", path) if path.ends_with("/kafkatopics") => {
                let mut topics = lock(&self.topics).of(&self.key);
                topics.retain(|it| !lock(&self.unwatched_deletions).contains(&*it.name));
                let items: Vec<_> = topics.iter().map(|it| resource(&it.name)).collect();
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
        let mut world = lock(&self.world);
        let answer = match key {
            ApiKey::CreateTopics => {
                let request = CreateTopicsRequest::decode(&mut body, version).unwrap();
                lock(&self.requests).push(request.topics.len());
                let result = |topic: &CreatableTopic| {
                    let is_refused = *topic.name == *REFUSED;
                    if !is_refused {
                        world.topic(&topic.name, &[&[0]]);
                    }
                    let error = if is_refused { ErrorCode::PolicyViolation } else { ErrorCode::None };
                    CreatableTopicResult {
                        name: topic.name.clone(),
                        error_code: error.code(),
                        ..Default::default()
                    }
                };
                let topics = request.topics.iter().map(result).collect();
                framed(&CreateTopicsResponse { topics, ..Default::default() }, key, version, id)
            }
            ApiKey::DeleteTopics => {
                let request = DeleteTopicsRequest::decode(&mut body, version).unwrap();
                lock(&self.requests).push(request.topics.len());
                let ids: Vec<Uuid> = request.topics.iter().map(|it| it.topic_id).collect();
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
                for it in &request.resources {
                    let is_invalid = it.configs.iter().any(|it| it.value.as_deref() == Some(INVALID));
                    for config in it.configs.iter().filter(|_| !is_invalid) {
                        let resource = ConfigResource {
                            resource_type: it.resource_type,
                            name: it.resource_name.clone(),
                        };
                        world.set(resource, &config.name, config.value.as_deref());
                    }
                    let error = if is_invalid { ErrorCode::InvalidConfig } else { ErrorCode::None };
                    responses.push(AlterConfigsResourceResponse {
                        error_code: error.code(),
                        resource_type: it.resource_type,
                        resource_name: it.resource_name.clone(),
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

        self.context.metadata.know(&self.key, world.image.clone());
        answer
    }

    fn input(&self, at: u64) -> Input {
        let deleted = lock(&self.topics).deletions.take(&self.key);
        Input {
            key: self.key.clone(),
            deleted,
            image: Some(Arc::new(lock(&self.world).image.clone())),
            grants: None,
            cluster: Some(lock(&self.cluster).clone()),
            topics: lock(&self.topics).of(&self.key),
            has_unreadable: false,
            writes: Arc::new(Semaphore::new(8)),
            now: Duration::from_secs(at),
        }
    }

    /// Reconciles at second `at`. Returns the number of statuses written, and whether it requeued
    /// immediately.
    async fn pass(&self, address: &str, memory: &mut Memory, at: u64) -> (usize, bool) {
        let input = self.input(at);
        let claims = tenancy::claims(&input.topics, None, input.image.as_deref(), 1);
        memory.note_deletions(&input.deleted, &claims);

        let admin = self.context.kafka.admin(&self.key, address);
        let cluster = input.cluster.as_ref().unwrap();
        let pass = Pass { input: &input, cluster, claims: &claims, admin, context: &self.context };
        let image = Arc::new(lock(&self.world).image.clone());
        let mut done = Done::default();
        pass.reconcile(image, memory, &mut done).await.unwrap();

        for (name, uid, status_digest) in &done.told {
            lock(&self.topics).set_status_digest(&self.key, name, uid, status_digest.clone());
        }
        (done.told.len(), done.again == Some(Duration::ZERO))
    }

    /// Waits for `count` events with this reason, which are published in the background. Returns their notes.
    async fn events(&self, reason: &str, count: usize) -> Vec<String> {
        for _ in 0..1_000 {
            let events = lock(&self.events).clone();
            let matching = events.iter().filter(|it| it["reason"] == reason);
            let notes: Vec<_> = matching.map(|it| it["note"].as_str().unwrap().to_owned()).collect();
            if notes.len() >= count {
                return notes;
            }
            tokio::time::sleep(Duration::from_millis(10)).await;
        }
        panic!("fewer than {count} {reason} events: {:?}", lock(&self.events));
    }

    fn delete(&self, names: &[&str]) {
        for name in names {
            lock(&self.topics).take(None, Event::Delete(serde_json::from_value(resource(name)).unwrap()));
        }
    }
}

#[tokio::test]
async fn a_thousand_topics_are_a_few_requests_and_one_status_each() {
    let (scene, address) = Scene::new(1_000).await;
    let mut memory = Memory::default();

    assert_eq!(
        scene.pass(&address, &mut memory, 0).await,
        (499, true),
        "the first are told before the rest is made"
    );
    assert_eq!(scene.pass(&address, &mut memory, 1).await, (500, false));
    assert_eq!(*lock(&scene.requests), [200, 200, 100, 200, 200, 100]);

    let told = lock(&scene.told).clone();
    assert_eq!(told.iter().collect::<BTreeSet<_>>().len(), told.len(), "nobody is told twice");
    assert_eq!(told.len(), 999, "one does not take its status, and keeps nobody from his");
    assert!(!told.contains(&DEAF.to_owned()) && told.contains(&REFUSED.to_owned()));

    // Simulate an operator restart, after all topics were created and their statuses written.
    assert!(!scene.pass(&address, &mut Memory::default(), 2).await.1);
    assert_eq!(lock(&scene.requests)[6..], [1], "what was refused is tried once more");
    assert_eq!(lock(&scene.told).len(), 999);
    assert_eq!(lock(&scene.maps).len(), 17, "the record is in several pieces");
}

#[tokio::test]
async fn the_topics_of_deleted_resources_go_in_one_request() {
    let (scene, address) = Scene::new(3).await;
    let mut memory = Memory::default();
    scene.pass(&address, &mut memory, 0).await;

    scene.delete(&["topic-0000", "topic-0001"]);
    scene.pass(&address, &mut memory, 10).await;
    assert_eq!(lock(&scene.requests).len(), 1, "they may come back");

    scene.pass(&address, &mut memory, 20).await;
    assert_eq!(*lock(&scene.requests), [3, 2]);
    let record = lock(&scene.maps)["demo-topics"]["data"]["topics"].clone();
    assert!(record.as_str().unwrap().starts_with(r#"{"topic-0002""#), "{record}");
}

#[tokio::test]
async fn a_ready_cluster_has_half_a_minute_to_answer() {
    let (scene, _) = Scene::new(1).await;
    let mut input = scene.input(0);
    let told = |input: &Input| {
        let told = |seconds| unanswered(input, &PassError::Unknown, Duration::from_secs(seconds));
        let first = (0..60).find(|seconds| told(*seconds).is_some()).unwrap();
        (first, told(first).unwrap().reason)
    };

    assert_eq!(told(&input), (30, "ClusterUnreachable"));
    input.cluster.as_mut().unwrap().status = None;
    assert_eq!(told(&input), (TOLD_AFTER.as_secs(), "ClusterNotReady"));
}

#[tokio::test]
async fn a_missing_cluster_points_to_the_cluster_namespace() {
    let (scene, _) = Scene::new(1).await;
    let input = Input { cluster: None, ..scene.input(0) };
    pass(&input, &mut Memory::default(), &mut Done::default(), &scene.context).await.unwrap();
    assert!(lock(&scene.statuses)["topic-0000"].to_string().contains("spec.clusterNamespace"));
}
