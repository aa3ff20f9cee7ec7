//! Clients that send their requests slowly do not delay others, and their requests still succeed.

use std::time::Duration;

use ottla_wire::messages::ProduceRequest;
use tokio::io::AsyncWriteExt as _;

use crate::common::{TestNode, batch, only_partition, produce_request};
use crate::memory_limits::{MEMORY_USED, until_gauge};

const SENDERS: usize = 100;
/// The request memory limit, which fits about 40 of the test's requests.
const MEMORY: &str = "8388608";

fn value(sender: usize) -> String {
    (0..20_000).map(|index| format!("{sender:03}:{index:05} ")).collect()
}

#[tokio::test(flavor = "multi_thread")]
async fn unfinished_requests_yield_their_memory_and_arrive_intact() {
    let limits = [("queued.max.request.bytes", MEMORY), ("socket.request.max.bytes", MEMORY)];
    let node = TestNode::start_with(&limits).await;
    let mut fast = node.client().await;
    fast.create_topic("t", 2, &[]).await;
    let mut unfinished = Vec::new();
    for sender in 0..SENDERS {
        let request = produce_request("t", 0, batch(&[&value(sender)], None), -1);
        let mut frame = ottla_wire::encode_request(&request, 9, 1, None).unwrap().into_bytes().unwrap();
        let mut client = node.client().await;
        client.socket.write_i32(frame.len().try_into().unwrap()).await.unwrap();
        client.socket.write_all(&frame.split_to(40_000 + 500 * sender)).await.unwrap();
        unfinished.push((client, frame));
    }
    // Let the broker read the partial requests, so that the fast client queues behind them.
    tokio::time::sleep(Duration::from_millis(20)).await;
    assert_eq!(fast.produce("t", 1, batch(&[&value(0)], None)).await.error_code, 0);

    // Some clients disconnect, and the others finish and send another request.
    unfinished.drain(..10);
    for (mut client, rest) in unfinished {
        client.socket.write_all(&rest).await.unwrap();
        client.send(&produce_request("t", 1, batch(&["next"], None), -1), 9).await;
        for _ in 0..2 {
            assert_eq!(only_partition(client.receive::<ProduceRequest>(9).await.1).error_code, 0);
        }
    }
    let stored = fast.read_all("t", 0).await.into_iter().map(|(_, value)| value);
    assert!(stored.eq((10..SENDERS).map(value)));
    until_gauge(&node, MEMORY_USED, |used| used == 0).await;
    node.stop().await;
}
