use std::time::Duration;

use futures::FutureExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::{TcpListener, TcpStream};
use tokio::time::timeout;

use super::*;

/// With this budget, each small-frame pool fits exactly one frame of [`SIZE`] bytes.
const BUDGET: usize = 256 * 1024;
const SIZE: usize = 30_000;

struct Peer {
    client: TcpStream,
    stream: Stream,
    reader: FrameReader,
}

impl Peer {
    async fn sending(budget: &MemoryBudget, bytes: &[u8]) -> Self {
        let listener = TcpListener::bind("127.0.0.1:0").await.unwrap();
        let mut client = TcpStream::connect(listener.local_addr().unwrap()).await.unwrap();
        let stream = Stream::new(listener.accept().await.unwrap().0);
        client.write_all(bytes).await.unwrap();
        Self { client, stream, reader: FrameReader::new(BUDGET, budget.clone()) }
    }

    async fn frame(&mut self) -> Frame {
        timeout(Duration::from_secs(30), self.reader.next(&mut self.stream)).await.unwrap().unwrap().unwrap()
    }
}

fn request(api: ApiKey, length: usize) -> Vec<u8> {
    let mut bytes = Vec::new();
    bytes.put_i32(length.try_into().unwrap());
    bytes.put_i16(api.code());
    bytes.extend((0..251).cycle().take(length - 2));
    bytes
}

async fn is_pending(frame: impl Future<Output = Frame>) -> bool {
    timeout(Duration::from_millis(100), frame).await.is_err()
}

/// A budget in which frames of `kind` have room for only one more of [`SIZE`] bytes.
fn nearly_full_budget(kind: SmallFrameKind) -> (MemoryBudget, Vec<MemoryPermit>) {
    let budget = MemoryBudget::new(8 * BUDGET);
    let mut permits: Vec<_> = std::iter::from_fn(|| budget.try_reserve_small(kind, SIZE)).collect();
    permits.pop();
    (budget, permits)
}

#[tokio::test]
async fn a_small_fetch_request_waits_in_its_socket_and_delays_no_producer_or_heartbeat() {
    let (budget, _permits) = nearly_full_budget(SmallFrameKind::Other);
    let fetch = request(ApiKey::Fetch, SIZE);
    let first = Peer::sending(&budget, &fetch).await.frame().await;
    let mut second = Peer::sending(&budget, &fetch).await;
    let mut waiting = Box::pin(second.frame());
    assert!(is_pending(&mut waiting).await);
    assert!(!budget.is_contended(), "rejecting the producers of a paused disk would not help");

    for (api, length) in [
        (ApiKey::Heartbeat, 50),
        (ApiKey::JoinGroup, SIZE),
        (ApiKey::Produce, SIZE),
        (ApiKey::Produce, 40_000),
    ] {
        Peer::sending(&budget, &request(api, length)).await.frame().await;
    }

    drop((waiting, first));
    assert_eq!(second.reader.buffer.capacity(), MIN_READ_BYTES);
    assert_eq!(second.frame().await.bytes, fetch[LENGTH_PREFIX_BYTES..]);
}

#[tokio::test]
async fn a_small_produce_request_waits_in_its_socket_and_delays_no_other_api() {
    let (budget, permits) = nearly_full_budget(SmallFrameKind::Produce);
    let produce = request(ApiKey::Produce, SIZE);
    let first = Peer::sending(&budget, &produce).await.frame().await;
    let mut second = Peer::sending(&budget, &produce).await;
    let mut waiting = Box::pin(second.frame());
    assert!(is_pending(&mut waiting).await);
    assert!(budget.is_contended(), "requests that wait for a stalled disk must see the contention");
    assert!(budget.contended().now_or_never().is_none(), "evicting a large frame would not help");

    for (api, length) in [(ApiKey::Heartbeat, 50), (ApiKey::Fetch, SIZE), (ApiKey::Fetch, 40_000)] {
        Peer::sending(&budget, &request(api, length)).await.frame().await;
    }

    drop((waiting, first, permits));
    assert_eq!((second.reader.buffer.capacity(), budget.used()), (MIN_READ_BYTES, 0));
    assert_eq!(second.frame().await.bytes, produce[LENGTH_PREFIX_BYTES..]);
}

#[tokio::test]
async fn slow_senders_long_polls_and_large_requests_delay_no_small_produce_request() {
    let budget = MemoryBudget::new(BUDGET);
    let produce = request(ApiKey::Produce, SIZE);
    let _large = budget.reserve(BUDGET).await;
    let _long_poll = Peer::sending(&budget, &request(ApiKey::Fetch, SIZE)).await.frame().await;

    for sent in [LENGTH_PREFIX_BYTES, HEADER_BYTES, SIZE] {
        let mut slow = Peer::sending(&budget, &produce[..sent]).await;
        let mut waiting = Box::pin(slow.frame());
        assert!(is_pending(&mut waiting).await);
        Peer::sending(&budget, &produce).await.frame().await;
        drop(waiting);

        slow.client.write_all(&produce[sent..]).await.unwrap();
        let frame = slow.frame().await;
        assert!(frame.permit.is_some() && frame.bytes == produce[LENGTH_PREFIX_BYTES..]);
    }
}

#[tokio::test]
async fn a_large_request_behind_others_waits_in_its_socket() {
    let budget = MemoryBudget::new(BUDGET);
    let produce = request(ApiKey::Produce, 40_000);
    let all = budget.reserve(BUDGET).await;
    let mut ahead = Box::pin(budget.reserve(BUDGET));
    assert!(ahead.as_mut().now_or_never().is_none());

    let mut peer = Peer::sending(&budget, &produce).await;
    assert!(is_pending(peer.frame()).await);
    assert_eq!(peer.reader.buffer.capacity(), MIN_READ_BYTES);

    drop((ahead, all));
    assert_eq!(peer.frame().await.bytes, produce[LENGTH_PREFIX_BYTES..]);
}
