//! Memory and thread usage with clients that send large, slow or incomplete requests, or never read
//! responses.

use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_wire::messages::{ApiVersionsRequest, FetchRequest, MetadataRequest, ProduceRequest};
use rustix::process::{Resource, Rlimit, getrlimit, setrlimit};
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};

use crate::common::process::{BrokerProcess, free_port};
use crate::common::{Client, TEST_TIMEOUT, TestNode, batch, fetch_request, only_partition, produce_request};
use crate::configs::network::is_served;
use crate::metrics::scrape;

pub const MEMORY_USED: &str = "kafka_network_socketserver_memorypoolused";
const MEMORY_AVAILABLE: &str = "kafka_network_socketserver_memorypoolavailable";
const UNSENT_BYTES: &str = "ottla_network_unsentresponsebytes";
pub const OPEN_CONNECTIONS: &str =
    "kafka_server_socket_server_metrics_connection_count{listener=\"PLAINTEXT\"}";
const MIB: usize = 1 << 20;
/// `queued.max.request.bytes`.
const MEMORY_LIMIT: usize = 128 * MIB;

/// The default would follow the memory limit of the machine that runs the tests.
async fn node_with_memory_limit() -> TestNode {
    TestNode::start_with(&[("queued.max.request.bytes", &MEMORY_LIMIT.to_string())]).await
}

async fn gauge(node: &TestNode, name: &str) -> usize {
    format!("{:.0}", scrape(node).await[name]).parse().unwrap()
}

/// Waits until the gauge `name` satisfies `condition`.
pub async fn until_gauge(node: &TestNode, name: &str, condition: impl Fn(usize) -> bool) {
    let started = Instant::now();
    loop {
        let value = gauge(node, name).await;
        if condition(value) {
            return;
        }

        assert!(started.elapsed() < TEST_TIMEOUT, "{name} is still {value}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Opens a connection, and sends the length prefix `announced` followed by only `sent` bytes.
async fn send_partial_frame(node: &TestNode, announced: usize, sent: usize) -> Client {
    let mut client = node.client().await;
    client.socket.write_all(&i32::try_from(announced).unwrap().to_be_bytes()).await.unwrap();
    client.socket.write_all(&vec![0; sent]).await.unwrap();
    client
}

/// The size is approximate.
fn batch_of_size(bytes: usize) -> Bytes {
    batch(&["x".repeat(bytes).as_str()], None)
}

/// Raises the soft limit on file descriptors to the hard limit, and returns the resulting limit.
fn raise_open_file_limit() -> u64 {
    let limit = getrlimit(Resource::Nofile);
    let _ = setrlimit(Resource::Nofile, Rlimit { current: limit.maximum, maximum: limit.maximum });
    getrlimit(Resource::Nofile).current.unwrap_or(u64::MAX)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_length_prefix_alone_reserves_no_memory() {
    let node = node_with_memory_limit().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[("max.message.bytes", "104857600")]).await;

    let mut partial_senders = Vec::new();
    for _ in 0..300 {
        partial_senders.push(send_partial_frame(&node, 100 * MIB, 1).await);
    }
    until_gauge(&node, OPEN_CONNECTIONS, |open| open == 301).await;
    assert_eq!((gauge(&node, MEMORY_USED).await, gauge(&node, MEMORY_AVAILABLE).await), (0, MEMORY_LIMIT));

    for size in [100_000, 3 * MIB, 40 * MIB] {
        assert_eq!(client.produce("t", 0, batch_of_size(size)).await.error_code, 0, "{size} bytes");
    }
    until_gauge(&node, MEMORY_USED, |used| used == 0).await;
    drop(partial_senders);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ordinary_requests_do_not_wait_for_large_ones() {
    let node = node_with_memory_limit().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;

    let first = send_partial_frame(&node, 90 * MIB, MIB).await;
    until_gauge(&node, MEMORY_USED, |used| used == 90 * MIB).await;
    let second = send_partial_frame(&node, 90 * MIB, MIB).await;

    for _ in 0..20 {
        assert_eq!(client.produce("t", 0, batch_of_size(900_000)).await.error_code, 0);
    }
    until_gauge(&node, MEMORY_USED, |used| used == 90 * MIB).await;

    drop((first, second));
    until_gauge(&node, MEMORY_USED, |used| used == 0).await;
    node.stop().await;
}

/// A connection that stalls in the middle of a large frame is closed once another request needs its memory.
#[tokio::test(flavor = "multi_thread")]
async fn a_stalled_sender_does_not_block_other_clients() {
    let node = node_with_memory_limit().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[("max.message.bytes", "104857600")]).await;

    let mut stalled = send_partial_frame(&node, 90 * MIB, 50_000).await;
    until_gauge(&node, MEMORY_USED, |used| used == 90 * MIB).await;

    // Long enough for the broker to close the connection if another request were waiting.
    tokio::time::sleep(Duration::from_secs(6)).await;
    stalled.socket.write_all(&[0]).await.unwrap();
    assert_eq!(gauge(&node, MEMORY_USED).await, 90 * MIB, "no other request is waiting");

    let request = produce_request("t", 0, batch_of_size(30 * MIB), -1);
    client.send(&request, 9).await;
    let (_, response) = client.receive::<ProduceRequest>(9).await;
    assert_eq!(only_partition(response).error_code, 0);
    assert!(stalled.is_closed().await);
    until_gauge(&node, MEMORY_USED, |used| used == 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn large_requests_queue_to_stay_within_the_memory_limit() {
    const SENDERS: usize = 6;
    const SIZE: usize = 60 * MIB;
    let node = node_with_memory_limit().await;
    let mut client = node.client().await;
    let topic = [("max.message.bytes", "104857600"), ("segment.bytes", "1073741824")];
    client.create_topic("t", 1, &topic).await;

    let records = batch_of_size(SIZE);
    let mut senders = tokio::task::JoinSet::new();
    for _ in 0..SENDERS {
        let mut client = node.client().await;
        let records = records.clone();
        senders.spawn(async move { client.produce("t", 0, records).await.error_code });
    }

    let mut peak = 0;
    let mut done = 0;
    while done < SENDERS {
        tokio::select! {
            result = senders.join_next() => {
                assert_eq!(result.unwrap().unwrap(), 0);
                done += 1;
            }
            used = gauge(&node, MEMORY_USED) => peak = peak.max(used),
        }
    }

    assert!((SIZE..=MEMORY_LIMIT).contains(&peak), "{peak} bytes at the peak");
    assert_eq!(client.list_offset("t", 0, -1).await, SENDERS as i64);
    until_gauge(&node, MEMORY_USED, |used| used == 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn unread_fetch_responses_use_no_memory() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[("max.message.bytes", "104857600")]).await;
    assert_eq!(client.produce("t", 0, batch_of_size(50 * MIB)).await.error_code, 0);

    let mut slow_readers = Vec::new();
    for _ in 0..20 {
        let mut reader = node.client().await;
        let mut request = fetch_request("t", 0, 0);
        request.topics[0].partitions[0].partition_max_bytes = i32::MAX;
        for _ in 0..10 {
            reader.send(&request, 12).await;
        }
        slow_readers.push(reader);
    }

    assert_eq!(client.produce("t", 0, batch_of_size(1000)).await.error_code, 0);
    assert_eq!(client.fetch("t", 0, 1).await.error_code, 0);
    assert!(gauge(&node, UNSENT_BYTES).await < 20 * 64 * 1024);

    // The responses are only delayed, not dropped.
    let mut first_reader = slow_readers.remove(0);
    let (_, response) = first_reader.receive::<FetchRequest>(12).await;
    assert!(response.responses[0].partitions[0].records.as_ref().unwrap().len() > 50 * MIB);
    drop(slow_readers);
    until_gauge(&node, OPEN_CONNECTIONS, |open| open == 2).await;
    node.stop().await;
}

/// For responses built in memory, the broker stops reading a connection after a few, and limits the total
/// size.
#[tokio::test(flavor = "multi_thread")]
async fn unread_responses_use_bounded_memory() {
    const TOPICS: usize = 30;
    // Unsent responses may use half of the limit.
    const ALLOWED: usize = 2 * MIB;
    let limit = (2 * ALLOWED).to_string();
    let small = ("socket.request.max.bytes", "1000000");
    let node = TestNode::start_with(&[("queued.max.request.bytes", &limit), small]).await;
    let mut client = node.client().await;
    for topic in 0..TOPICS {
        client.create_topic(&format!("topic-{topic}-{}", "x".repeat(200)), 100, &[]).await;
    }

    let request = MetadataRequest { topics: None, ..Default::default() };
    client.send(&request, 12).await;
    let size = client.receive_frame().await.len();
    assert!(size > 50_000, "{size}");

    let mut slow_readers = Vec::new();
    for _ in 0..60 {
        let mut reader = node.client().await;
        for _ in 0..100 {
            reader.send(&request, 12).await;
        }
        slow_readers.push(reader);
        // Each connection holds the response being written, plus any that fit in its queue. Closing
        // connections to free memory takes a moment.
        let unsent = gauge(&node, UNSENT_BYTES).await;
        assert!(
            unsent < ALLOWED + slow_readers.len() * (512 * 1024 + 2 * size),
            "{unsent} with {}",
            slow_readers.len()
        );
    }

    until_gauge(&node, UNSENT_BYTES, |unsent| unsent <= ALLOWED).await;
    until_gauge(&node, OPEN_CONNECTIONS, |open| open < 61).await;
    assert!(is_served(&mut client, TEST_TIMEOUT).await);
    node.stop().await;
}

/// Measures the memory used by idle connections and barely started frames. The broker runs as a separate
/// process so that nothing else is counted.
#[tokio::test(flavor = "multi_thread")]
async fn connections_use_little_memory() {
    let descriptors = usize::try_from(raise_open_file_limit()).unwrap_or(usize::MAX);
    let idle = 2000.min(descriptors - 200);
    let dir = tempfile::tempdir().unwrap();
    let broker = BrokerProcess::start(dir.path(), free_port(), &[], None).await;

    let mut clients = Vec::new();
    for _ in 0..idle / 10 {
        clients.push(connect_and_ping(&broker).await);
    }

    let before = broker.resident_bytes();
    for _ in idle / 10..idle {
        clients.push(connect_and_ping(&broker).await);
    }
    let per_connection = broker.resident_bytes().saturating_sub(before) / (idle - idle / 10);
    assert!(per_connection < 16 * 1024, "{per_connection} bytes per connection");

    let before = broker.resident_bytes();
    for client in clients.iter_mut().take(300) {
        client.socket.write_all(&104_857_600_i32.to_be_bytes()).await.unwrap();
        client.socket.write_all(&[0]).await.unwrap();
    }
    assert!(is_served(clients.last_mut().unwrap(), TEST_TIMEOUT).await);
    let growth = broker.resident_bytes().saturating_sub(before);
    assert!(growth < 16 * MIB, "{growth} bytes for 300 frames of 100 MiB that were announced");
}

async fn connect_and_ping(broker: &BrokerProcess) -> Client {
    let mut client = Client::connect(broker.address).await;
    assert!(is_served(&mut client, TEST_TIMEOUT).await);
    client
}

/// A frame can arrive in chunks of any size, immediately followed by the next frame.
#[tokio::test(flavor = "multi_thread")]
async fn frames_of_all_sizes_can_be_pipelined() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[("max.message.bytes", "104857600")]).await;

    let sizes = [10, 4000, 4096, 32_700, 32_768, 33_000, 70_000, MIB - 500, MIB, MIB + 1, 3 * MIB, 20];
    let mut stream = Vec::new();
    for (number, size) in (1_i32..).zip(sizes) {
        let request = produce_request("t", 0, batch_of_size(size), -1);
        let parts = ottla_wire::encode_request(&request, 9, number, None).unwrap();
        let frame = parts.into_bytes().unwrap();
        stream.extend_from_slice(&i32::try_from(frame.len()).unwrap().to_be_bytes());
        stream.extend_from_slice(&frame);
    }

    for piece in [stream.len(), 50_001] {
        let mut client = node.client().await;
        let (mut read, mut write) = client.socket.split();
        let sending = async {
            for piece in stream.chunks(piece) {
                write.write_all(piece).await.unwrap();
            }
        };
        let receiving = async {
            for _ in sizes {
                let length = read.read_i32().await.unwrap();
                let mut frame = vec![0; usize::try_from(length).unwrap()];
                read.read_exact(&mut frame).await.unwrap();
            }
        };
        tokio::time::timeout(TEST_TIMEOUT, async { tokio::join!(sending, receiving) }).await.unwrap();

        let response = client.call(&ApiVersionsRequest::default(), 0).await;
        assert_eq!(response.error_code, 0);
    }

    assert_eq!(client.list_offset("t", 0, -1).await, 2 * sizes.len() as i64);
    for (offset, size) in (0..).zip(sizes.iter().chain(&sizes)) {
        let data = client.fetch("t", 0, offset).await;
        let length = data.records.map_or(0, |records| records.len());
        assert!(length > *size, "{length} bytes at {offset}");
    }
    node.stop().await;
}

/// This runtime has one worker, and the test's synchronous I/O blocks it.
#[tokio::test]
async fn a_blocked_worker_delays_neither_listeners_nor_probes() {
    use std::io::{Read as _, Write as _};

    let node = TestNode::start_with(&[("max.connections.per.ip", "1")]).await;
    let connect = |address| {
        let socket = std::net::TcpStream::connect(address).unwrap();
        socket.set_read_timeout(Some(TEST_TIMEOUT)).unwrap();
        socket
    };

    // Only a running accept loop closes the connection that exceeds the limit.
    let [_first, mut second] = [node.node.address("PLAINTEXT").unwrap(); 2].map(connect);
    assert_eq!(second.read(&mut [0]).unwrap(), 0);

    for path in ["/livez", "/readyz"] {
        let mut probe = connect(node.node.http_address().unwrap());
        let mut response = String::new();
        write!(probe, "GET {path} HTTP/1.0\r\n\r\n").unwrap();
        probe.read_to_string(&mut response).unwrap();
        assert!(response.ends_with("ok\n"), "{response}");
    }
    node.stop().await;
}
