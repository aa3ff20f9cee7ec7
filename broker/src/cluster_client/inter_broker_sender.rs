//! Batches requests to other brokers. Each broker has a queue. Items accumulate in it while requests are in
//! flight, and are then sent as one request.
//!
//! A task runs while a queue has items. Its connection is reused by the next task.

use std::collections::{HashMap, HashSet, VecDeque};
use std::hash::Hash;
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use futures::future::BoxFuture;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Request};
use parking_lot::Mutex;
use tokio::sync::{oneshot, watch};
use tokio::time::Instant;
use tracing::debug;

const MAX_BATCH_ITEMS: usize = 256;
/// A request that fails within this time probably used an idle connection that the peer had closed.
const STALE_CONNECTION_THRESHOLD: Duration = Duration::from_millis(100);

/// A watch on the latest metadata image.
pub(crate) type Images = watch::Receiver<Arc<MetadataImage>>;

/// The leader of a partition, or `None` if it is unknown or leaderless.
pub(crate) fn leader(image: &MetadataImage, topic: &str, index: i32) -> Option<i32> {
    image.partition(topic, index).map(|partition| partition.leader).filter(|leader| *leader >= 0)
}

/// Waits until the metadata satisfies `predicate`.
pub(crate) async fn wait_for_image(images: &Images, predicate: impl Fn(&MetadataImage) -> bool) {
    if images.clone().wait_for(|image| predicate(image)).await.is_err() {
        // The node is stopping, so the metadata will not change again.
        std::future::pending::<()>().await;
    }
}

/// Decodes an error code from another broker. A partition missing from the response counts as a network
/// error.
pub(crate) fn response_error(code: Option<&i16>) -> ErrorCode {
    let decode = |code: &i16| ErrorCode::try_from(*code).unwrap_or(ErrorCode::UnknownServerError);
    code.map_or(ErrorCode::NetworkException, decode)
}

/// An item to send to another broker. Several items are combined into one request.
pub(crate) trait BatchedRequest: Sized + Send + Sync + 'static {
    /// The request that carries the items.
    type Request: Request + Send;
    /// Identifies an item in the response. A request contains each key once, unless `SHARE_ROWS` is set.
    type Key: Eq + Hash;
    /// The result for one item.
    type Output: Send;
    /// The maximum number of requests in flight to one broker.
    const IN_FLIGHT: usize;
    /// Whether items with the same key share one row of a request.
    const SHARE_ROWS: bool = false;

    fn key(&self) -> Self::Key;

    fn request(items: &[Self]) -> Self::Request;

    /// Whether one request can carry both items.
    fn can_batch_with(&self, _other: &Self) -> bool {
        true
    }

    /// Whether the same request may be sent again when the first may still arrive.
    fn is_idempotent(&self) -> bool {
        true
    }

    /// Extracts one result per item.
    fn results(items: &[Self], response: &<Self::Request as Request>::Response) -> Vec<Self::Output>;
}

/// Handles a request on the local broker. Returns `None` once the broker is dropped.
pub type Handler<R> = Box<dyn Fn(R) -> BoxFuture<'static, Option<<R as Request>::Response>> + Send + Sync>;

type Reply<E> = oneshot::Sender<<E as BatchedRequest>::Output>;

/// Sends batched requests of one type, with one queue per destination broker.
#[doc(alias = "InterBrokerSendThread")]
pub(crate) struct InterBrokerSender<E: BatchedRequest, C: Connect> {
    connections: C,
    /// This broker's ID, and the handler that receives its items without a connection.
    local: OnceLock<(i32, Handler<E::Request>)>,
    queues: Mutex<HashMap<i32, Queue<E, C::Peer>>>,
}

struct Queue<E: BatchedRequest, P> {
    waiting: VecDeque<(E, Reply<E>)>,
    idle: Vec<P>,
    in_flight: usize,
}

impl<E: BatchedRequest, C: Connect> InterBrokerSender<E, C> {
    pub(crate) fn new(connections: C) -> Arc<Self> {
        Arc::new(Self { connections, local: OnceLock::new(), queues: Mutex::default() })
    }

    /// Routes items for `node` directly to `handler` from now on.
    pub(crate) fn set_local_handler(&self, node: i32, handler: Handler<E::Request>) {
        self.local.get_or_init(|| (node, handler));
    }

    /// Sends an item and returns its result, or `None` if the broker did not respond. The item is not sent if
    /// the future is dropped while it is queued.
    pub(crate) async fn send(self: &Arc<Self>, node: i32, item: E) -> Option<E::Output> {
        if let Some((_, handler)) = self.local.get().filter(|(local_id, _)| *local_id == node) {
            let items = [item];
            return E::results(&items, &handler(E::request(&items)).await?).pop();
        }

        let (reply, result) = oneshot::channel();
        if let Some(peer) = self.enqueue(node, item, reply) {
            tokio::spawn(Arc::clone(self).drain_queue(node, peer));
        }
        result.await.ok()
    }

    /// Returns a connection if the caller must spawn another task to drain the queue.
    fn enqueue(&self, node: i32, item: E, reply: Reply<E>) -> Option<C::Peer> {
        let mut queues = self.queues.lock();
        let empty = || Queue { waiting: VecDeque::new(), idle: Vec::new(), in_flight: 0 };
        let queue = queues.entry(node).or_insert_with(empty);
        queue.waiting.push_back((item, reply));

        (queue.in_flight < E::IN_FLIGHT).then(|| {
            queue.in_flight += 1;
            queue.idle.pop().unwrap_or_else(|| self.connections.peer(node))
        })
    }

    async fn drain_queue(self: Arc<Self>, node: i32, mut peer: C::Peer) {
        loop {
            let (items, replies) = {
                let mut queues = self.queues.lock();
                let Some(queue) = queues.get_mut(&node) else { return };
                let (items, replies) = next_request(&mut queue.waiting);
                if items.is_empty() {
                    queue.in_flight -= 1;
                    queue.idle.push(peer);
                    return;
                }
                (items, replies)
            };

            match send(&mut peer, &items).await {
                Ok(results) => {
                    replies.into_iter().zip(results).for_each(|(reply, result)| drop(reply.send(result)));
                }
                Err(error) => {
                    debug!(node, api = E::Request::KEY.name(), %error, "inter-broker request failed");
                }
            }
        }
    }
}

async fn send<E: BatchedRequest>(peer: &mut impl Peer, items: &[E]) -> Result<Vec<E::Output>, PeerError> {
    let start = Instant::now();
    match peer.call(|_| E::request(items)).await {
        Ok(response) => return Ok(E::results(items, &response)),
        Err(error) if start.elapsed() > STALE_CONNECTION_THRESHOLD || !items.iter().all(E::is_idempotent) => {
            return Err(error);
        }
        Err(_) => {}
    }

    peer.call(|_| E::request(items)).await.map(|response| E::results(items, &response))
}

/// Dequeues the items for the next request. Items that cannot join it keep their place in the queue.
fn next_request<E: BatchedRequest>(waiting: &mut VecDeque<(E, Reply<E>)>) -> (Vec<E>, Vec<Reply<E>>) {
    let mut keys = HashSet::new();
    let mut batch = Vec::<(E, Reply<E>)>::new();
    let mut deferred = Vec::new();
    while batch.len() < MAX_BATCH_ITEMS
        && deferred.len() < MAX_BATCH_ITEMS
        && let Some((item, reply)) = waiting.pop_front()
    {
        if reply.is_closed() {
            continue;
        }

        let fits = batch.first().is_none_or(|(first, _)| item.can_batch_with(first))
            && (E::SHARE_ROWS || keys.insert(item.key()));
        let into = if fits { &mut batch } else { &mut deferred };
        into.push((item, reply));
    }

    deferred.into_iter().rev().for_each(|item| waiting.push_front(item));
    batch.into_iter().unzip()
}
