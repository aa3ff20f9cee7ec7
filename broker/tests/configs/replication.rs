//! Replication throttling and fetching from followers, on two nodes.

use ottla_wire::Str;
use ottla_wire::messages::alter_partition_reassignments_request::{ReassignablePartition, ReassignableTopic};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::{
    AlterPartitionReassignmentsRequest, FetchRequest, IncrementalAlterConfigsRequest,
};

use crate::common::pair::NodePair;
use crate::common::{Client, batch, fetch_request};
use crate::configs::topic::{ConfigPairs, until};

const TOPIC: i8 = 2;
pub const BROKER: i8 = 4;
/// A batch size at which each fetch response holds only one batch.
const LARGE: usize = 700_000;

pub async fn set_configs(client: &mut Client, resource_type: i8, name: &str, configs: &[(&str, &str)]) {
    let config = |(key, value): &(&str, &str)| AlterableConfig {
        name: Str::from(*key),
        value: Some(Str::from(*value)),
        ..Default::default()
    };
    let resource = AlterConfigsResource {
        resource_type,
        resource_name: name.into(),
        configs: configs.iter().map(config).collect(),
        ..Default::default()
    };

    let request = IncrementalAlterConfigsRequest { resources: vec![resource], ..Default::default() };
    let altered = client.call(&request, 1).await;
    assert_eq!(altered.responses[0].error_code, 0, "{:?}", altered.responses[0].error_message);
}

fn in_sync(pair: &NodePair, topic: &str) -> bool {
    let image = pair.controller.broker().image();
    image.topics.by_name(topic).is_some_and(|topic| topic.partitions[&0].isr.len() == 2)
}

/// Creates the topics `throttled` and `free` on node 1, each with three large batches, and starts
/// reassignments that add a replica on node 2.
async fn start_reassignments(configuration: &[(&str, &str)], throttled: (&str, &str)) -> NodePair {
    let pair = NodePair::start_with(configuration, configuration).await;
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    let topics = ["throttled", "free"];
    for topic in topics {
        client.create_topic_on(topic, &[1]).await;
        for _ in 0..3 {
            let produced = client.produce(topic, 0, batch(&[&"x".repeat(LARGE)], None)).await;
            assert_eq!(produced.error_code, 0);
        }
    }

    let (side, replicas) = throttled;
    let key = format!("{side}.replication.throttled.replicas");
    let rate = format!("{side}.replication.throttled.rate");
    set_configs(&mut client, TOPIC, "throttled", &[(&key, replicas)]).await;
    for node in ["1", "2"] {
        set_configs(&mut client, BROKER, node, &[(&rate, "1000")]).await;
    }

    let both = ReassignablePartition { replicas: Some(vec![1, 2]), ..Default::default() };
    let moved = |name: &str| ReassignableTopic {
        name: name.into(),
        partitions: vec![both.clone()],
        ..Default::default()
    };
    let request = AlterPartitionReassignmentsRequest {
        timeout_ms: 10_000,
        topics: topics.map(moved).to_vec(),
        ..Default::default()
    };
    assert_eq!(client.call(&request, 0).await.error_code, 0);
    pair
}

#[tokio::test(flavor = "multi_thread")]
async fn out_of_sync_replicas_are_throttled() {
    for (side, replicas) in [("leader", "0:1"), ("leader", "*"), ("follower", "0:2")] {
        let pair = start_reassignments(&[], (side, replicas)).await;
        until("the other topic is in sync", || in_sync(&pair, "free")).await;
        assert!(!in_sync(&pair, "throttled"), "{side} {replicas}");

        let mut client = pair.client().await;
        for node in ["1", "2"] {
            let rate = format!("{side}.replication.throttled.rate");
            set_configs(&mut client, BROKER, node, &[(&rate, "1000000000")]).await;
        }
        until("in sync at a higher rate", || in_sync(&pair, "throttled")).await;
        pair.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn only_listed_replicas_are_throttled() {
    for (side, replicas) in [("leader", "0:2,1:1"), ("follower", "0:1")] {
        let pair = start_reassignments(&[], (side, replicas)).await;
        until("both are in sync", || in_sync(&pair, "free") && in_sync(&pair, "throttled")).await;
        pair.stop().await;
    }
}

/// Sent bytes stop counting once their sample expires, and the rate is averaged over at least one sample's
/// length.
#[tokio::test(flavor = "multi_thread")]
async fn the_replication_rate_is_measured_over_the_configured_window() {
    let window = |num: &'static str, seconds: &'static str| {
        [("replication.quota.window.num", num), ("replication.quota.window.size.seconds", seconds)]
    };
    let short = start_reassignments(&window("1", "1"), ("leader", "*")).await;
    let many = start_reassignments(&window("3600", "1"), ("leader", "*")).await;
    let long = start_reassignments(&window("3600", "3600"), ("leader", "*")).await;

    until("in sync after three seconds", || in_sync(&short, "throttled")).await;
    until("in sync, as the hourly rate is low", || in_sync(&long, "throttled")).await;
    assert!(!in_sync(&many, "throttled"));

    for pair in [short, many, long] {
        pair.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_rack_aware_selector_redirects_consumers_to_their_rack() {
    let selector = "org.apache.kafka.common.replica.RackAwareReplicaSelector";
    for rack_aware in [true, false] {
        let mut first: ConfigPairs<'_> = vec![("broker.rack", "a")];
        if rack_aware {
            first.push(("replica.selector.class", selector));
        }
        let pair = NodePair::start_with(&first, &[("broker.rack", "b")]).await;
        let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
        client.create_topic_on("t", &[1, 2]).await;
        assert_eq!(client.produce("t", 0, batch(&["x"], None)).await.error_code, 0);

        let request = FetchRequest { rack_id: "b".into(), ..fetch_request("t", 0, 0) };
        let mut preferred = -1;
        // Retry until the leader knows that the follower has the record.
        let attempts = if rack_aware { 1500 } else { 50 };
        for _ in 0..attempts {
            let response = client.call(&request, 11).await;
            preferred = response.responses[0].partitions[0].preferred_read_replica;
            if preferred >= 0 {
                break;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }

        assert_eq!(preferred, if rack_aware { 2 } else { -1 });
        pair.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_without_a_rack_gets_the_rack_of_its_subnet() {
    const LISTENERS: &str = "ottla.client.rack.listeners";
    let first = [
        ("broker.rack", "a"),
        ("replica.selector.class", ottla_config::RACK_AWARE),
        ("ottla.client.rack.subnets", "127.0.0.0/8=b"),
    ];
    let pair = NodePair::start_with(&first, &[("broker.rack", "b")]).await;
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1, 2]).await;
    assert_eq!(client.produce("t", 0, batch(&["x"], None)).await.error_code, 0);

    let wait_for = async |client: &mut Client, rack: &str, version, expected| {
        let request = FetchRequest { rack_id: rack.into(), ..fetch_request("t", 0, 0) };
        for _ in 0..1500 {
            if client.call(&request, version).await.responses[0].partitions[0].preferred_read_replica
                == expected
            {
                return;
            }
            tokio::time::sleep(std::time::Duration::from_millis(20)).await;
        }
        panic!("a consumer in rack {rack:?} was not sent to replica {expected}");
    };
    let counts = || {
        let mut text = String::new();
        prometheus_client::encoding::text::encode(&mut text, &pair.controller.broker().metrics.registry())
            .unwrap();
        ["same_zone", "cross_zone", "unknown"].map(|locality| {
            !text.contains(&format!("ottla_fetched_bytes_total{{locality=\"{locality}\"}} 0\n"))
        })
    };

    wait_for(&mut client, "", 12, 2).await;
    // Some clients with this version ignore a redirect that they have not asked for.
    wait_for(&mut client, "", 11, -1).await;
    assert_eq!(counts(), [false, true, false]);
    wait_for(&mut client, "a", 11, -1).await;
    assert_eq!(counts(), [true, true, false]);

    crate::configs::topic::alter_broker(&mut client, "", LISTENERS, Some("OTHER")).await.unwrap();
    wait_for(&mut client, "", 12, -1).await;
    assert_eq!(counts(), [true; 3]);
    pair.stop().await;
}
