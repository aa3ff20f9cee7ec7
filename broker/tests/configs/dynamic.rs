//! Dynamic broker properties. Those that are topic defaults are also covered by the test cases of the `topic`
//! module.

use std::time::Duration;

use ottla_wire::ErrorCode;

use crate::common::{Client, TEST_TIMEOUT, TestNode, batch, now_ms};
use crate::configs::network::{SHORT_TIMEOUT, is_served};
use crate::configs::topic::{TestTopic, alter_broker, record, until};
use crate::memory_limits;

async fn try_connect(node: &TestNode) -> Option<Client> {
    let mut client = node.client().await;
    let attempt = tokio::spawn(async move { is_served(&mut client, SHORT_TIMEOUT).await.then_some(client) });
    // The client panics if the broker closes the connection immediately.
    attempt.await.unwrap_or(None)
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limits_apply_immediately() {
    const PER_IP: &str = "max.connections.per.ip";
    const OVERRIDES: &str = "max.connections.per.ip.overrides";
    let node = TestNode::start().await;
    let mut first = node.client().await;
    assert!(is_served(&mut first, TEST_TIMEOUT).await);

    for (broker, key, value) in [
        ("", "max.connections", "1"),
        ("1", PER_IP, "1"),
        ("", OVERRIDES, "127.0.0.1:1"),
        ("1", OVERRIDES, "localhost:1"),
    ] {
        assert!(is_served(&mut node.client().await, TEST_TIMEOUT).await, "without a limit");
        memory_limits::until_gauge(&node, memory_limits::OPEN_CONNECTIONS, |open| open == 1).await;

        alter_broker(&mut first, broker, key, Some(value)).await.unwrap();
        assert!(try_connect(&node).await.is_none(), "{key}");

        alter_broker(&mut first, broker, key, None).await.unwrap();
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lower_limit_closes_connections_and_survives_a_restart() {
    let node = TestNode::start().await;
    let mut first = node.client().await;
    assert!(is_served(&mut first, TEST_TIMEOUT).await);
    let mut second = node.client().await;
    assert!(is_served(&mut second, TEST_TIMEOUT).await);

    alter_broker(&mut second, "1", "max.connections", Some("1")).await.unwrap();
    assert!(first.is_closed().await, "the least recently used");
    assert!(is_served(&mut second, TEST_TIMEOUT).await);

    drop(second);
    let node = node.restart(&[]).await;
    let mut first = node.client().await;
    assert!(is_served(&mut first, TEST_TIMEOUT).await);
    assert!(try_connect(&node).await.is_none());
    node.stop().await;
}

/// A per-broker value overrides the cluster-wide default, and both override the static config.
#[tokio::test(flavor = "multi_thread")]
async fn the_most_specific_topic_default_applies() {
    const KEY: &str = "message.max.bytes";
    let mut topic = TestTopic::new(&[(KEY, "2000")], &[]).await;
    for (broker, value, largest) in [
        ("", Some("1000"), 1000),
        ("1", Some("3000"), 3000),
        ("", Some("4000"), 3000),
        ("1", None, 4000),
        ("", None, 2000),
    ] {
        alter_broker(&mut topic.client, broker, KEY, value).await.unwrap();
        assert_eq!(
            topic.produce(record(now_ms(), largest - 200)).await,
            ErrorCode::None,
            "{broker} {value:?}"
        );
        assert_eq!(topic.produce(record(now_ms(), largest + 1)).await, ErrorCode::MessageTooLarge);
    }

    let node = topic.node.restart(&[]).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn producer_id_expiration_is_dynamic() {
    let broker = [
        ("producer.id.expiration.check.interval.ms", "20"),
        ("replica.high.watermark.checkpoint.interval.ms", "200"),
    ];
    let mut topic = TestTopic::new(&broker, &[]).await;
    alter_broker(&mut topic.client, "", "producer.id.expiration.ms", Some("50")).await.unwrap();

    topic.produce_all([batch(&["x"], Some((1, 0, 0)))]).await;
    until("high watermark", || topic.has_checkpoint("replication-offset-checkpoint", 1)).await;
    let gap = topic.produce(batch(&["x"], Some((1, 0, 7)))).await;
    assert_eq!(gap, ErrorCode::None, "an expired producer may have a sequence gap");
    topic.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn invalid_dynamic_changes_are_rejected_with_the_reason() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    for (broker, key, value, expected) in [
        (
            "1",
            "num.partitions",
            "3",
            "num.partitions cannot be changed dynamically: set it in the broker's configuration and restart the broker",
        ),
        ("", "offsets.retention.minutes", "3", "offsets.retention.minutes cannot be changed dynamically"),
        (
            "1",
            "listeners",
            "PLAINTEXT://:1",
            "listeners cannot be changed dynamically: set it in the broker's configuration and restart the broker",
        ),
        ("1", "no.such.key", "3", "unknown property no.such.key"),
        ("", "max.connectoins", "3", "did you mean max.connections?"),
        ("", "log.retention.ms", "x", "invalid value \"x\" for log.retention.ms"),
        (
            "",
            "log.retention.ms",
            "0",
            "log.retention.ms, log.retention.minutes and log.retention.hours must not be 0",
        ),
        ("", "max.connections.per.ip.overrides", "localhost", "must be a list of address:limit"),
        (
            "",
            "max.connections.per.ip.overrides",
            "127.0.0.1:5,nowhere.invalid:3",
            "max.connections.per.ip.overrides: nowhere.invalid:3: cannot resolve host nowhere.invalid",
        ),
        (
            "",
            "ssl.keystore.type",
            "PEM",
            "ssl.keystore.type cannot be changed as a cluster-wide default: set it per broker",
        ),
        ("2", "max.connections", "3", "No broker with id 2"),
    ] {
        let error = alter_broker(&mut client, broker, key, Some(value)).await.unwrap_err();
        assert!(error.contains(expected), "{key}: {error}");
    }

    // A known property that has no effect is accepted with a warning, as in the config file.
    alter_broker(&mut client, "", "background.threads", Some("3")).await.unwrap();
    node.stop().await;
}
