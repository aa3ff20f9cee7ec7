//! Properties for the node's identity, listeners, directories and quorum.

use std::path::Path;
use std::time::{Duration, Instant};

use ottla_broker::config::{Config, Sources};
use ottla_broker::node;
use ottla_wire::Uuid;
use ottla_wire::messages::{
    BrokerHeartbeatRequest, DescribeQuorumRequest, MetadataRequest, MetadataResponse,
};

use crate::common::{Client, TestNode, batch, registration};

pub async fn metadata(client: &mut Client) -> MetadataResponse {
    client.call(&MetadataRequest { topics: Some(Vec::new()), ..Default::default() }, 9).await
}

#[tokio::test(flavor = "multi_thread")]
async fn the_node_is_registered_as_configured() {
    for (settings, id, rack, host) in [
        (&[][..], 1, None, "127.0.0.1"),
        (&[("node.id", "7")], 7, None, "127.0.0.1"),
        (&[("broker.id", "8")], 8, None, "127.0.0.1"),
        (&[("broker.rack", "r1")], 1, Some("r1"), "127.0.0.1"),
        (&[("advertised.listeners", "PLAINTEXT://elsewhere:1234")], 1, None, "elsewhere"),
    ] {
        let node = TestNode::start_with(settings).await;
        let response = metadata(&mut node.client().await).await;
        let broker = &response.brokers[0];
        assert_eq!((broker.node_id, broker.rack.as_deref(), &*broker.host), (id, rack, host));
        node.stop().await;
    }
}

#[test]
fn values_can_reference_environment_variables() {
    let load = |settings: &[(&str, &str)]| {
        let owned = |(key, value): &(&str, &str)| ((*key).to_owned(), (*value).to_owned());
        let advertised = ("advertised.listeners", "PLAINTEXT://[${env:HOST_IP}]:9094");
        let sources = Sources {
            overrides: settings.iter().chain([&advertised]).map(owned).collect(),
            environment: vec![("HOST_IP".to_owned(), "192.0.2.7".to_owned())],
            ..Sources::default()
        };
        Config::load(&sources)
    };

    let class = "org.apache.kafka.common.config.provider.EnvVarConfigProvider";
    let loaded = load(&[("config.providers", "env"), ("config.providers.env.class", class)]).unwrap();
    assert_eq!(loaded.config.advertised_listeners[0].to_string(), "PLAINTEXT://192.0.2.7:9094");
    assert!(loaded.warnings.is_empty(), "{:?}", loaded.warnings);
    assert!(load(&[]).is_err(), "no provider resolves ${{env:HOST_IP}}");
}

#[tokio::test(flavor = "multi_thread")]
async fn every_configured_listener_is_bound_and_advertised_by_its_own_name() {
    let node = TestNode::start_with(&[
        ("listeners", "PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,OTHER:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("advertised.listeners", "PLAINTEXT://first:1,OTHER://second:2"),
        ("inter.broker.listener.name", "OTHER"),
    ])
    .await;

    assert_eq!(&*metadata(&mut node.client().await).await.brokers[0].host, "first");
    let mut other = Client::connect(node.node.address("OTHER").unwrap()).await;
    assert_eq!(&*metadata(&mut other).await.brokers[0].host, "second");
    node.stop().await;
}

pub fn is_log_directory(dir: &Path) -> bool {
    dir.join("meta.properties").exists()
}

#[tokio::test(flavor = "multi_thread")]
async fn data_and_metadata_are_stored_in_the_configured_directories() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name).display().to_string();
    let both = format!("{},{}", path("a"), path("b"));
    let node = TestNode::start_with(&[("log.dirs", &both), ("metadata.log.dir", &path("c"))]).await;
    node.client().await.create_topic("t", 2, &[]).await;
    node.stop().await;

    assert!(["a", "b", "c"].iter().all(|name| is_log_directory(&root.path().join(name))));
    assert!(root.path().join("c/__cluster_metadata-0").exists());
    for partition in ["t-0", "t-1"] {
        let exists = ["a", "b", "c"].map(|name| root.path().join(name).join(partition).exists());
        assert!(exists[0] != exists[1] && !exists[2], "{partition}: {exists:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn log_dir_applies_only_if_log_dirs_is_unset() {
    let root = tempfile::tempdir().unwrap();
    let path = |name: &str| root.path().join(name).display().to_string();
    let node = TestNode::start_with(&[("log.dirs", &path("new")), ("log.dir", &path("old"))]).await;
    node.stop().await;
    assert!(is_log_directory(&root.path().join("new")) && !root.path().join("old").exists());

    let config = Config::from_overrides(&[
        ("log.dir", &path("old")),
        ("listeners", "PLAINTEXT://127.0.0.1:0"),
        ("ottla.http.listener", ""),
    ]);
    node::start(config.unwrap()).await.unwrap().stop().await;
    assert!(is_log_directory(&root.path().join("old")));
}

#[tokio::test(flavor = "multi_thread")]
async fn the_controller_listener_has_the_configured_name() {
    let name = async |settings: &[(&str, &str)]| {
        let node = TestNode::start_with(settings).await;
        let response = node.client().await.call(&describe_quorum(), 2).await;
        node.stop().await;
        response.nodes[0].listeners[0].name.to_string()
    };

    assert_eq!(name(&[]).await, "CONTROLLER");
    let other = [
        ("controller.listener.names", "OTHER"),
        ("listeners", "PLAINTEXT://127.0.0.1:0,OTHER://127.0.0.1:22091"),
    ];
    assert_eq!(name(&other).await, "OTHER");
}

fn describe_quorum() -> DescribeQuorumRequest {
    let mut request = DescribeQuorumRequest::default();
    request.topics = vec![Default::default()];
    request.topics[0].topic_name = "__cluster_metadata".into();
    request.topics[0].partitions = vec![Default::default()];
    request
}

#[tokio::test(flavor = "multi_thread")]
async fn the_quorum_is_dynamic_or_static_as_configured() {
    let voter = async |settings: &[(&str, &str)]| {
        let node = TestNode::start_with(settings).await;
        let response = node.client().await.call(&describe_quorum(), 2).await;
        node.stop().await;
        response.topics[0].partitions[0].current_voters[0].replica_directory_id
    };

    assert_ne!(voter(&[]).await, Uuid::ZERO);
    assert_eq!(voter(&[("controller.quorum.voters", "1@localhost:9093")]).await, Uuid::ZERO);
}

pub fn snapshots(node: &TestNode) -> usize {
    let dir = node.dir.path().join("data/__cluster_metadata-0");
    let names = std::fs::read_dir(dir).unwrap().map(|entry| entry.unwrap().file_name());
    names.filter(|name| name.to_string_lossy().ends_with(".checkpoint")).count()
}

#[tokio::test(flavor = "multi_thread")]
async fn the_metadata_log_gets_snapshots_as_often_as_configured() {
    let snapshots_with = async |settings: &[(&str, &str)]| {
        let node = TestNode::start_with(settings).await;
        let mut client = node.client().await;
        for topic in ["a", "b", "c"] {
            client.create_topic(topic, 1, &[]).await;
            tokio::time::sleep(Duration::from_millis(5)).await;
        }

        let count = snapshots(&node);
        node.stop().await;
        count
    };

    let baseline = snapshots_with(&[]).await;
    assert!(snapshots_with(&[("metadata.log.max.record.bytes.between.snapshots", "1")]).await > baseline);
    assert!(snapshots_with(&[("metadata.log.max.snapshot.interval.ms", "1")]).await > baseline);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_http_listener_can_be_disabled() {
    let node = TestNode::start().await;
    let address = node.node.http_address().expect("bound");
    assert!(tokio::net::TcpStream::connect(address).await.is_ok());
    node.stop().await;

    let node = TestNode::start_with(&[("ottla.http.listener", "")]).await;
    assert_eq!(node.node.http_address(), None);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn produce_fails_when_free_space_is_below_the_reserve() {
    let produce_with = async |reserve: &str| {
        let node = TestNode::start_with(&[("ottla.disk.reserve.bytes", reserve)]).await;
        let mut client = node.client().await;
        client.create_topic("t", 1, &[]).await;
        let response = client.produce("t", 0, batch(&["x"], None)).await;
        node.stop().await;
        (response.error_code, response.error_message)
    };

    let (code, message) = produce_with("4000000000000000000").await;
    assert_eq!(code, 56, "more than any disk has");
    assert!(message.is_some_and(|text| text.contains("4000000000000000000")));
    assert_eq!(produce_with("0").await.0, 0);
}

/// Makes the node the only in-sync replica of a partition, by placing the other replica on a fake broker that
/// never fetches. The fake broker stays alive as long as the returned connection is open.
async fn make_last_in_sync_replica(node: &TestNode) -> Client {
    let mut controller = Client::connect(node.node.address("CONTROLLER").unwrap()).await;
    let registration = registration(7, node.node.broker().cluster_id.clone());
    let broker_epoch = controller.call(&registration, 4).await.broker_epoch;
    let heartbeat = BrokerHeartbeatRequest {
        broker_id: 7,
        broker_epoch,
        current_metadata_offset: i64::MAX,
        ..Default::default()
    };
    assert!(!controller.call(&heartbeat, 1).await.is_fenced);

    controller.create_topic_on("t", &[1, 7]).await;
    let is_needed = |image: &ottla_quorum::MetadataImage| {
        image.partition("t", 0).is_some_and(|partition| partition.isr == [1])
    };
    node.node.broker().wait_for_metadata(is_needed).await;
    controller
}

#[tokio::test(flavor = "multi_thread")]
async fn the_last_in_sync_replica_delays_its_shutdown_as_configured() {
    let lag = ("replica.lag.time.max.ms", "500");
    for (max_delay, is_needed) in [("2000", true), ("60000", false), ("0", true)] {
        let node = TestNode::start_with(&[("ottla.stop.patience.ms", max_delay), lag]).await;
        let _other = if is_needed { Some(make_last_in_sync_replica(&node).await) } else { None };

        let began = Instant::now();
        node.stop().await;
        let waited = began.elapsed();
        assert!(waited >= Duration::from_secs(2) || max_delay != "2000", "{waited:?}");
        assert!(waited < Duration::from_secs(30), "{max_delay}: {waited:?}");
    }
}
