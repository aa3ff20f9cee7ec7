//! Connection, socket and request size properties.

use std::time::Duration;

use ottla_broker::config::Config;
use ottla_broker::node;
use ottla_wire::messages::{ApiVersionsRequest, ProduceRequest};
use socket2::{Domain, Socket, Type};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::TcpStream;

use crate::common::{Client, TEST_TIMEOUT, TestNode, batch, fetch_request, produce_request};
use crate::memory_limits;

pub async fn is_served(client: &mut Client, timeout: Duration) -> bool {
    let round_trip = async {
        client.send(&ApiVersionsRequest::default(), 0).await;
        client.receive::<ApiVersionsRequest>(0).await
    };
    tokio::time::timeout(timeout, round_trip).await.is_ok()
}

/// After this long without a response, a connection counts as not served.
pub const SHORT_TIMEOUT: Duration = Duration::from_millis(300);

#[tokio::test(flavor = "multi_thread")]
async fn the_request_size_is_limited() {
    for (settings, closed) in [(&[][..], false), (&[("socket.request.max.bytes", "100")], true)] {
        let node = TestNode::start_with(settings).await;
        let mut client = node.client().await;
        client.socket.write_all(&200_i32.to_be_bytes()).await.unwrap();
        let ended = tokio::time::timeout(SHORT_TIMEOUT, client.is_closed()).await;
        assert_eq!(ended.is_ok_and(|closed| closed), closed);
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_connections_are_closed_after_the_configured_time() {
    let node = TestNode::start_with(&[("connections.max.idle.ms", "100")]).await;
    assert!(node.client().await.is_closed().await);
    node.stop().await;

    let node = TestNode::start().await;
    let mut client = node.client().await;
    assert!(tokio::time::timeout(SHORT_TIMEOUT, client.is_closed()).await.is_err());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limits_are_enforced() {
    const PER_IP: &str = "max.connections.per.ip";
    for (settings, second_is_served) in [
        (&[][..], true),
        (&[("max.connections", "1")], false),
        (&[(PER_IP, "1")], false),
        (&[(PER_IP, "1"), ("max.connections.per.ip.overrides", "127.0.0.1:2")], true),
        (&[("max.connections.per.ip.overrides", "127.0.0.1:1")], false),
    ] {
        let node = TestNode::start_with(settings).await;
        let mut first = node.client().await;
        assert!(is_served(&mut first, TEST_TIMEOUT).await);

        let mut second = node.client().await;
        let attempt = tokio::spawn(async move { is_served(&mut second, SHORT_TIMEOUT).await });
        assert_eq!(attempt.await.unwrap_or(false), second_is_served, "{settings:?}");
        node.stop().await;
    }
}

/// A partially received request keeps its memory reservation, so the next request has to wait.
#[tokio::test(flavor = "multi_thread")]
async fn requests_share_the_configured_memory() {
    const SIZE: &str = "1000000";
    let max = ("socket.request.max.bytes", SIZE);
    for (settings, expects_response) in
        [(&[max][..], true), (&[max, ("queued.max.request.bytes", SIZE)], false)]
    {
        let node = TestNode::start_with(settings).await;
        let mut second = node.client().await;
        second.create_topic("t", 1, &[]).await;

        let mut first = node.client().await;
        first.socket.write_all(&1_000_000_i32.to_be_bytes()).await.unwrap();
        first.socket.write_all(&[0; 50_000]).await.unwrap();
        memory_limits::until_gauge(&node, memory_limits::MEMORY_USED, |used| used > 0).await;

        let request = produce_request("t", 0, batch(&["x".repeat(100_000).as_str()], None), -1);
        second.send(&request, 9).await;
        let response = tokio::time::timeout(
            if expects_response { TEST_TIMEOUT } else { SHORT_TIMEOUT },
            second.receive::<ProduceRequest>(9),
        )
        .await;
        assert_eq!(response.is_ok(), expects_response, "{settings:?}");

        drop(first);
        if !expects_response {
            let response = tokio::time::timeout(TEST_TIMEOUT, second.receive::<ProduceRequest>(9)).await;
            assert!(response.is_ok(), "served once the first connection is closed");
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn inter_broker_connections_are_exempt_from_max_connections() {
    const NAME: &str = "inter.broker.listener.name";
    const PROTOCOL: &str = "security.inter.broker.protocol";
    let listeners = [
        ("listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0,CONTROLLER://127.0.0.1:0"),
        ("advertised.listeners", "PLAINTEXT://127.0.0.1:0,SSL://127.0.0.1:0"),
        ("listener.security.protocol.map", "PLAINTEXT:PLAINTEXT,SSL:PLAINTEXT,CONTROLLER:PLAINTEXT"),
        ("max.connections", "1"),
    ];
    for (settings, expects_response) in [
        (&[][..], false),
        (&[(NAME, "PLAINTEXT")], false),
        (&[(NAME, "SSL")], true),
        (&[(PROTOCOL, "PLAINTEXT")], false),
        (&[(PROTOCOL, "SSL")], true),
    ] {
        let node = TestNode::start_with(&[&listeners, settings].concat()).await;
        let mut first = node.client().await;
        assert!(is_served(&mut first, TEST_TIMEOUT).await);

        let mut second = Client::connect(node.node.address("SSL").unwrap()).await;
        let timeout = if expects_response { TEST_TIMEOUT } else { SHORT_TIMEOUT };
        assert_eq!(is_served(&mut second, timeout).await, expects_response, "{settings:?}");
        if expects_response {
            assert!(first.is_closed().await, "the least recently used client is closed");
        }
        node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn connection_limit_overrides_resolve_host_names() {
    const KEY: &str = "max.connections.per.ip.overrides";
    let node = TestNode::start_with(&[(KEY, "localhost:1")]).await;
    let mut first = node.client().await;
    assert!(is_served(&mut first, TEST_TIMEOUT).await);
    assert!(node.client().await.is_closed().await);
    node.stop().await;

    let dir = tempfile::tempdir().unwrap();
    let dirs = dir.path().join("data").display().to_string();
    let config = Config::from_overrides(&[("log.dirs", &dirs), (KEY, "nowhere.invalid:3")]).unwrap();
    let error = node::start(config).await.unwrap_err().to_string();
    assert!(error.starts_with("max.connections.per.ip.overrides: nowhere.invalid:3: "), "{error}");
}

/// With `max.connections=1`, further connections stay in the listen backlog. Once that is full, the kernel
/// accepts no more.
#[tokio::test(flavor = "multi_thread")]
async fn the_listen_backlog_is_configurable() {
    for (settings, all_connect) in [(&[][..], true), (&[("socket.listen.backlog.size", "1")], false)] {
        let node = TestNode::start_with(&[settings, &[("max.connections", "1")]].concat()).await;
        let mut first = node.client().await;
        assert!(is_served(&mut first, TEST_TIMEOUT).await);

        let mut waiting = Vec::new();
        for _ in 0..8 {
            waiting.extend(tokio::time::timeout(SHORT_TIMEOUT, TcpStream::connect(node.address)).await);
        }
        assert_eq!(waiting.len() == 8, all_connect, "{settings:?}: {}", waiting.len());
        drop(waiting);
        node.stop().await;
    }
}

/// A client socket with the smallest possible buffers.
fn small_socket(node: &TestNode) -> std::net::TcpStream {
    let socket = Socket::new(Domain::IPV4, Type::STREAM, None).unwrap();
    socket.set_recv_buffer_size(1).unwrap();
    socket.set_send_buffer_size(1).unwrap();
    socket.connect(&node.address.into()).unwrap();
    socket.set_nonblocking(true).unwrap();
    socket.into()
}

/// Measures how many bytes the kernel buffers for a connection that the broker does not read.
#[tokio::test(flavor = "multi_thread")]
async fn the_receive_buffer_is_as_large_as_configured() {
    let buffered = async |size: &str| {
        let node =
            TestNode::start_with(&[("socket.receive.buffer.bytes", size), ("max.connections", "1")]).await;
        let mut first = node.client().await;
        assert!(is_served(&mut first, TEST_TIMEOUT).await);

        let mut second = TcpStream::from_std(small_socket(&node)).unwrap();
        let mut buffered = 0;
        while let Ok(written) = tokio::time::timeout(SHORT_TIMEOUT, second.write(&[0; 1024])).await {
            buffered += written.unwrap();
        }
        node.stop().await;
        buffered
    };

    let small = buffered("4096").await;
    let large = buffered("200000").await;
    assert!(small < 50_000 && large > 100_000, "{small} {large}");
}

/// The broker closes a connection whose write stalls. A response that fits in the send buffer does not stall.
#[tokio::test(flavor = "multi_thread")]
async fn the_send_buffer_is_as_large_as_configured() {
    let sent = async |size: &str| {
        let node =
            TestNode::start_with(&[("socket.send.buffer.bytes", size), ("connections.max.idle.ms", "500")])
                .await;
        let mut client = node.client().await;
        client.create_topic("t", 1, &[]).await;
        client.produce("t", 0, batch(&["x".repeat(100_000).as_str()], None)).await;

        let mut slow = node.client().await;
        slow.socket = TcpStream::from_std(small_socket(&node)).unwrap();
        slow.send(&fetch_request("t", 0, 0), 12).await;
        tokio::time::sleep(Duration::from_millis(1500)).await;

        let mut received = Vec::new();
        // The connection may also end with a reset.
        let _ = tokio::time::timeout(TEST_TIMEOUT, slow.socket.read_to_end(&mut received)).await.unwrap();
        node.stop().await;
        received.len()
    };

    let small = sent("4096").await;
    let large = sent("200000").await;
    assert!(small < 100_000 && large > 100_000, "{small} {large}");
}
