use super::*;
use crate::kafka::{ConfigKind, quorum::Endpoint};
use ottla_client::testing::{broker, framed};
use ottla_quorum::image::ConfigResource;
use ottla_wire::{
    ApiKey, ErrorCode, Str,
    messages::{
        AddRaftVoterResponse, DescribeConfigsResponse, DescribeQuorumResponse, RemoveRaftVoterResponse,
        describe_configs_response::{DescribeConfigsResourceResult, DescribeConfigsResult},
        describe_quorum_response::{PartitionData, ReplicaState, TopicData},
    },
};
use std::sync::atomic::{AtomicUsize, Ordering};

#[tokio::test]
async fn reuses_a_connection_until_it_breaks() {
    let requests = Arc::new(AtomicUsize::new(0));
    let count = Arc::clone(&requests);
    // Every third request finds the connection closed.
    let (address, connections) = broker(
        4,
        Arc::new(move |key, version, id| {
            let third = count.fetch_add(1, Ordering::SeqCst) % 3 == 2;
            (!third).then(|| framed(&DescribeConfigsResponse::default(), key, version, id))
        }),
    )
    .await;
    let pool = Pool::new(Leadership::always(), Arc::new(Metrics::default()));

    for _ in 0..4 {
        assert!(pool.admin(&key(), &address).configs(&topic(), None).await.unwrap().is_empty());
    }
    assert_eq!(connections.load(Ordering::SeqCst), 2);
}

#[tokio::test]
async fn renegotiates_versions_after_an_unsupported_api() {
    let (address, connections) = broker(-1, Arc::new(|_, _, _| None)).await;
    let pool = Pool::new(Leadership::always(), Arc::new(Metrics::default()));

    for attempt in 1..=2 {
        let result = pool.admin(&key(), &address).configs(&topic(), None).await;
        assert!(matches!(result, Err(KafkaError::Call(CallError::Unsupported(_)))), "{result:?}");
        assert_eq!(connections.load(Ordering::SeqCst), attempt);
    }
}

#[tokio::test(start_paused = true)]
async fn evicts_idle_connections() {
    let pool = Pool::new(Leadership::always(), Arc::new(Metrics::default()));
    let pooled = || pool.slots.lock().keys().cloned().collect::<std::collections::BTreeSet<_>>();
    let deleted = "deleted:9091";
    let other = "other:9091";

    pool.admin(&key(), deleted);
    for _ in 0..2 {
        pool.admin(&key(), other);
        assert_eq!(pooled().len(), 2);
        tokio::time::advance(IDLE_TIMEOUT / 2).await;
    }

    pool.admin(&key(), other);
    assert_eq!(pooled(), [other.to_owned()].into());
}

fn key() -> ClusterKey {
    ClusterKey { namespace: "shop".into(), name: "demo".into() }
}

fn topic() -> [ConfigResource; 1] {
    [ConfigResource::topic("a".into())]
}

fn configs() -> DescribeConfigsResponse {
    let config = |name: &'static str, source: i8, kind: i8| DescribeConfigsResourceResult {
        name: Str::from_static(name),
        value: Some(Str::from_static("1")),
        config_source: source,
        config_type: kind,
        ..DescribeConfigsResourceResult::default()
    };
    let result = DescribeConfigsResult {
        resource_type: 2,
        resource_name: Str::from_static("a"),
        configs: vec![config("retention.ms", 1, 5), config("segment.ms", 5, 5), config("preallocate", 4, 1)],
        ..DescribeConfigsResult::default()
    };
    DescribeConfigsResponse { results: vec![result], ..DescribeConfigsResponse::default() }
}

#[tokio::test]
async fn configs_returns_only_topic_overrides() {
    let handler = Arc::new(|key, version, id| Some(framed(&configs(), key, version, id)));
    let (address, _) = broker(4, handler).await;
    let admin = Pool::new(Leadership::always(), Arc::new(Metrics::default())).admin(&key(), &address);

    let overrides = admin.configs(&topic(), None).await.unwrap();
    assert_eq!(overrides[&topic()[0]].keys().collect::<Vec<_>>(), ["retention.ms"]);

    let keys = admin.broker_config_types(0).await.unwrap();
    assert_eq!((keys["retention.ms"], keys["preallocate"]), (ConfigKind::Long, ConfigKind::Boolean));
}

const ID: ottla_api::ids::Uuid = ottla_api::ids::Uuid::from_bytes([1; 16]);

fn endpoint() -> Endpoint {
    Endpoint { listener: "CONTROLLER".into(), host: "demo-main-1.shop.svc".into(), port: 9090 }
}

fn quorum() -> DescribeQuorumResponse {
    let state = |id: i32| ReplicaState {
        replica_id: id,
        replica_directory_id: ID,
        last_fetch_timestamp: 7,
        last_caught_up_timestamp: 5,
        ..ReplicaState::default()
    };
    let partition = PartitionData {
        leader_id: 2,
        current_voters: vec![state(1), state(2)],
        observers: vec![state(3)],
        ..PartitionData::default()
    };
    let topic = TopicData { partitions: vec![partition], ..TopicData::default() };
    DescribeQuorumResponse { topics: vec![topic], ..DescribeQuorumResponse::default() }
}

#[tokio::test]
async fn describes_the_quorum_and_voter_changes_are_idempotent() {
    let (address, _) = broker(
        2,
        Arc::new(|key, version, id| {
            let wire_code = |code: ErrorCode| code.code();
            Some(match key {
                ApiKey::DescribeQuorum => framed(&quorum(), key, version, id),
                ApiKey::AddRaftVoter => {
                    let error_code = wire_code(ErrorCode::DuplicateVoter);
                    framed(&AddRaftVoterResponse { error_code, ..Default::default() }, key, version, id)
                }
                _ => {
                    let error_code = wire_code(ErrorCode::VoterNotFound);
                    framed(&RemoveRaftVoterResponse { error_code, ..Default::default() }, key, version, id)
                }
            })
        }),
    )
    .await;
    let admin = Pool::new(Leadership::always(), Arc::new(Metrics::default())).admin(&key(), &address);

    let description = admin.quorum().await.unwrap();
    assert_eq!(description.leader, Some(2));
    assert_eq!(description.voters.iter().map(|v| v.id).collect::<Vec<_>>(), [1, 2]);
    assert_eq!(
        (
            description.observers[0].id,
            description.observers[0].caught_up_ms,
            description.observers[0].fetched_ms
        ),
        (3, 5, 7)
    );

    admin.add_voter(ID.into(), 1, ID, &endpoint()).await.unwrap();
    admin.remove_voter(ID.into(), 1, ID).await.unwrap();
}

#[tokio::test]
async fn sends_no_mutating_request_without_the_lease() {
    let (address, connections) = broker(4, Arc::new(|_, _, _| None)).await;
    let admin = Pool::new(Leadership::lapsed(), Arc::new(Metrics::default())).admin(&key(), &address);

    let results = [
        admin.create_topics(&[]).await.map(drop),
        admin.create_partitions(&[("a", 2)]).await.map(drop),
        admin.alter_configs(&ConfigResource::topic("a".into()), &[]).await,
        admin.delete_topics(&[ID]).await.map(drop),
        admin.add_voter(ID.into(), 1, ID, &endpoint()).await,
        admin.remove_voter(ID.into(), 1, ID).await,
        admin.unregister(1).await,
    ];

    for result in results {
        assert!(matches!(result, Err(KafkaError::NotLeader)), "{result:?}");
    }
    assert_eq!(connections.load(Ordering::SeqCst), 0);
}

#[tokio::test]
async fn a_plaintext_node_of_another_cluster_gets_no_request() {
    let handler = Arc::new(|key, version, id| {
        let cluster = ottla_wire::messages::DescribeClusterResponse {
            cluster_id: "theirs".into(),
            ..Default::default()
        };
        let is_check = key == ApiKey::DescribeCluster;
        Some(if is_check { framed(&cluster, key, version, id) } else { framed(&configs(), key, version, id) })
    });
    let (address, _) = broker(2, handler).await;
    let pool = Pool::new(Leadership::always(), Arc::new(Metrics::default()));

    pool.identities.expect_id(&key(), "ours");
    let error = pool.admin(&key(), &address).configs(&topic(), None).await.unwrap_err();
    assert!(error.to_string().contains("another cluster"), "{error}");

    pool.identities.expect_id(&key(), "theirs");
    pool.admin(&key(), &address).configs(&topic(), None).await.unwrap();
}
