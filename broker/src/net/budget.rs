//! Limits the total memory of requests and unsent responses across all connections.
//!
//! Request frames have three size classes with separate pools: small (up to 32 KiB), ordinary (up to 1/32 of
//! the budget) and large.

use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::sync::{Notify, OwnedSemaphorePermit, Semaphore};
use tracing::warn;

use super::fetch_memory::FetchMemory;
use super::log_limit::LogRateLimiter;
use super::socket_memory::SocketMemory;
use super::spool::{RequestSpool, SpoolDirectories, SpoolSpace};
use crate::memory::ListenerMemory;

/// Frames up to this size are small. A larger frame may read this many bytes before it reserves memory.
pub(super) const MAX_SMALL_FRAME: usize = 32 * 1024;
const BYTES_PER_PERMIT: usize = 4 * 1024;
/// This fraction of the budget is reserved for ordinary frames, so that they never queue behind large ones.
/// They can also use the rest.
const ORDINARY_POOL_DIVISOR: u32 = 4;
/// A frame is ordinary if it needs at most this fraction of the ordinary pool.
const ORDINARY_FRAME_DIVISOR: u32 = 8;
/// Unsent responses may use this fraction of the budget, on top of the budget.
const RESPONSES_DIVISOR: usize = 2;
/// Until slow clients are disconnected, unsent responses may grow to this many sixteenths of the budget.
/// Together with the small pools and the read-ahead, that doubles the budget.
const MAX_RESPONSES_SIXTEENTHS: usize = 11;
/// Each [`SmallFrameKind`] gets this fraction on top of the budget, so that it need not wait for slow senders
/// or for the other kind.
const SMALL_POOL_DIVISOR: u32 = 8;
/// The read-ahead buffers of TLS connections may use this fraction of the budget, on top of the budget.
const READ_AHEAD_POOL_DIVISOR: u32 = 16;

/// Selects the pool of a small frame.
#[derive(Debug, Clone, Copy)]
pub(super) enum SmallFrameKind {
    /// A slow disk can fill this pool.
    Produce,
    /// Long polls can fill this pool.
    Other,
}

/// The memory for requests (`queued.max.request.bytes` in total) and for unsent responses.
///
/// A request waits until enough memory is free. Ordinary and large requests have separate FIFO queues.
/// Meanwhile the connection is not read, which applies backpressure to the client. The reader of a slow
/// request that holds memory is notified when other requests are waiting.
#[derive(Debug, Clone)]
pub struct MemoryBudget(Arc<Pools>);

#[derive(Debug)]
struct Pools {
    ordinary_frames: Pool,
    large: Pool,
    small_produce: Pool,
    small_other: Pool,
    read_ahead: Pool,
    spool: Option<RequestSpool>,
    sockets: Arc<SocketMemory>,
    fetches: FetchMemory,
    waiting: AtomicUsize,
    small_producers_waiting: AtomicUsize,
    contended: Notify,
    unsent_bytes: AtomicUsize,
    responses_limit: usize,
    responses_maximum: usize,
    responses_over_limit: Notify,
    requests_warning: LogRateLimiter,
    responses_warning: LogRateLimiter,
}

#[derive(Debug)]
struct Pool {
    permits: Arc<Semaphore>,
    total: u32,
}

/// A reservation of request memory, released on drop.
#[derive(Debug)]
#[doc(alias = "MemoryPool")]
pub struct MemoryPermit {
    _permits: [Option<OwnedSemaphorePermit>; 2],
}

/// Counts the bytes of unsent responses against their limit until dropped.
#[derive(Debug)]
pub(super) struct UnsentBytes {
    pools: Arc<Pools>,
    bytes: usize,
}

impl MemoryBudget {
    /// Creates a budget of `bytes` for requests, with a minimum of a few permits. It limits neither socket
    /// buffers nor fetches, which suits a listener for other nodes.
    pub fn new(bytes: usize) -> Self {
        Self::build(bytes, usize::MAX, usize::MAX, None)
    }

    /// A budget for clients. Their slow requests move to temporary files in `spool` when memory is short.
    pub fn for_clients(shares: &ListenerMemory, spool: Option<Arc<dyn SpoolDirectories>>) -> Self {
        Self::build(shares.request_bytes, shares.socket_bytes, shares.fetch_bytes, spool)
    }

    fn build(
        bytes: usize,
        socket_bytes: usize,
        fetch_bytes: usize,
        directories: Option<Arc<dyn SpoolDirectories>>,
    ) -> Self {
        let permit_count =
            (bytes / BYTES_PER_PERMIT).clamp(ORDINARY_POOL_DIVISOR as usize, Semaphore::MAX_PERMITS);
        let total = u32::try_from(permit_count).unwrap_or(u32::MAX);
        let ordinary = total / ORDINARY_POOL_DIVISOR;
        let small = (total / SMALL_POOL_DIVISOR).max(permits_for(MAX_SMALL_FRAME));

        Self(Arc::new(Pools {
            ordinary_frames: Pool::new(ordinary),
            large: Pool::new(total - ordinary),
            small_produce: Pool::new(small),
            small_other: Pool::new(small),
            read_ahead: Pool::new(total / READ_AHEAD_POOL_DIVISOR),
            spool: directories.map(RequestSpool::new),
            sockets: SocketMemory::new(socket_bytes),
            fetches: FetchMemory::new(fetch_bytes),
            waiting: AtomicUsize::new(0),
            small_producers_waiting: AtomicUsize::new(0),
            contended: Notify::new(),
            unsent_bytes: AtomicUsize::new(0),
            responses_limit: bytes / RESPONSES_DIVISOR,
            responses_maximum: bytes / 16 * MAX_RESPONSES_SIXTEENTHS,
            responses_over_limit: Notify::new(),
            requests_warning: LogRateLimiter::default(),
            responses_warning: LogRateLimiter::default(),
        }))
    }

    /// The memory for consumers' fetches in progress.
    pub fn fetches(&self) -> &FetchMemory {
        &self.0.fetches
    }

    pub(super) fn sockets(&self) -> &Arc<SocketMemory> {
        &self.0.sockets
    }

    /// Waits until `bytes` are free. A frame larger than the budget reserves the whole budget. Dropping the
    /// future gives up its place in the queue.
    pub fn reserve(&self, bytes: usize) -> impl Future<Output = MemoryPermit> + Send + 'static + use<> {
        let pools = Arc::clone(&self.0);
        let permit_count = permits_for(bytes);
        async move {
            if pools.is_ordinary(bytes) {
                return MemoryPermit { _permits: [pools.acquire_from_either(permit_count).await, None] };
            }

            let large = pools.acquire(&pools.large, permit_count.min(pools.large.total)).await;
            let excess = permit_count.saturating_sub(pools.large.total).min(pools.ordinary_frames.total);
            let rest = if excess > 0 { pools.acquire(&pools.ordinary_frames, excess).await } else { None };
            MemoryPermit { _permits: [large, rest] }
        }
    }

    /// Reserves up to [`MAX_SMALL_FRAME`] bytes for a small frame, unless it would have to wait.
    ///
    /// If the frame's own pool is full, it borrows from the large pool. It never uses the ordinary pool, so
    /// that a follower's long fetch request does not wait for producers that a slow disk has blocked.
    pub(super) fn try_reserve_small(&self, kind: SmallFrameKind, bytes: usize) -> Option<MemoryPermit> {
        self.0.small(kind).try_reserve(bytes).or_else(|| self.0.large.try_reserve(bytes))
    }

    /// Waits for memory after [`Self::try_reserve_small`] has failed.
    pub(super) async fn wait_for_small(&self, kind: SmallFrameKind, bytes: usize) -> MemoryPermit {
        let _waiting = matches!(kind, SmallFrameKind::Produce)
            .then(|| WaiterGuard::begin(&self.0.small_producers_waiting));
        self.0.warn_memory_exhausted(bytes);

        let acquire = |pool: &Pool| Arc::clone(&pool.permits).acquire_many_owned(permits_for(bytes));
        let permit = tokio::select! {
            biased;
            permit = acquire(self.0.small(kind)) => permit,
            permit = acquire(&self.0.large) => permit,
        };
        MemoryPermit { _permits: [permit.ok(), None] }
    }

    /// Reserves a TLS read-ahead buffer. It only saves system calls, so this never waits.
    pub(super) fn try_reserve_read_ahead(&self, bytes: usize) -> Option<MemoryPermit> {
        self.0.read_ahead.try_reserve(bytes)
    }

    /// Reserves disk space for a slow frame. Only ordinary frames get it.
    pub(super) fn reserve_spool_space(&self, bytes: usize) -> Option<SpoolSpace> {
        self.0.spool.as_ref().filter(|_| self.0.is_ordinary(bytes))?.reserve(bytes)
    }

    /// Whether a request waits for memory that produce requests may be holding.
    pub fn is_contended(&self) -> bool {
        self.has_large_waiters() || self.0.small_producers_waiting.load(Ordering::Acquire) > 0
    }

    /// Whether a request above [`MAX_SMALL_FRAME`] bytes is waiting for memory.
    pub(super) fn has_large_waiters(&self) -> bool {
        self.0.waiting.load(Ordering::Acquire) > 0
    }

    /// Returns as soon as a request above [`MAX_SMALL_FRAME`] bytes is waiting for memory.
    pub(super) async fn contended(&self) {
        loop {
            let contended = self.0.contended.notified();
            if self.has_large_waiters() {
                return;
            }
            contended.await;
        }
    }

    /// The memory for requests in bytes, without the pools for small ones.
    pub fn size(&self) -> usize {
        (self.0.ordinary_frames.total as usize + self.0.large.total as usize) * BYTES_PER_PERMIT
    }

    /// Bytes that requests hold now, including small ones.
    pub fn used(&self) -> usize {
        self.0.ordinary_frames.used()
            + self.0.large.used()
            + self.0.small_produce.used()
            + self.0.small_other.used()
    }

    /// The number of response bytes to copy and encrypt at once. A client that stops reading pins one such
    /// chunk. Smaller chunks cost more system calls, so they shrink only as unsent responses near their
    /// limit.
    pub(super) fn response_chunk_size(&self) -> usize {
        let unsent = self.unsent_bytes();
        let limit = self.0.responses_limit;
        if unsent <= limit / 8 {
            return 64 * 1024;
        }
        if unsent <= limit / 2 {
            return 16 * 1024;
        }

        if self.0.responses_warning.allows() {
            warn!(
                unsent,
                limit,
                "slowing down responses because many clients are not reading theirs. \
                If this persists, raise the memory limit"
            );
        }
        BYTES_PER_PERMIT
    }

    /// Counts `bytes` as unsent until the returned guard is dropped.
    pub(super) fn track_unsent(&self, bytes: usize) -> UnsentBytes {
        let total = self.0.unsent_bytes.fetch_add(bytes, Ordering::AcqRel).saturating_add(bytes);
        if total > self.0.responses_limit {
            self.0.responses_over_limit.notify_waiters();
        }
        UnsentBytes { pools: Arc::clone(&self.0), bytes }
    }

    /// The total size of all unsent responses.
    pub fn unsent_bytes(&self) -> usize {
        self.0.unsent_bytes.load(Ordering::Acquire)
    }
}

impl UnsentBytes {
    /// Whether the other responses leave no memory for this one to wait for its client.
    pub(super) fn has_no_room(&self) -> bool {
        let others = self.pools.unsent_bytes.load(Ordering::Acquire).saturating_sub(self.bytes);
        others > self.pools.responses_maximum
    }

    /// Returns once `grace` has passed and the total of unsent responses exceeds its limit.
    pub(super) async fn wait_until_over_limit(&self, grace: Duration) {
        tokio::time::sleep(grace).await;
        loop {
            let over_limit = self.pools.responses_over_limit.notified();
            if self.bytes > 0 && self.pools.unsent_bytes.load(Ordering::Acquire) > self.pools.responses_limit
            {
                return;
            }
            over_limit.await;
        }
    }
}

impl Drop for UnsentBytes {
    fn drop(&mut self) {
        self.pools.unsent_bytes.fetch_sub(self.bytes, Ordering::AcqRel);
    }
}

impl Pool {
    fn new(total: u32) -> Self {
        Self { permits: Arc::new(Semaphore::new(total as usize)), total }
    }

    fn try_reserve(&self, bytes: usize) -> Option<MemoryPermit> {
        let permit = Arc::clone(&self.permits).try_acquire_many_owned(permits_for(bytes)).ok()?;
        Some(MemoryPermit { _permits: [Some(permit), None] })
    }

    fn used(&self) -> usize {
        (self.total as usize).saturating_sub(self.permits.available_permits()) * BYTES_PER_PERMIT
    }
}

fn permits_for(bytes: usize) -> u32 {
    u32::try_from(bytes.div_ceil(BYTES_PER_PERMIT)).unwrap_or(u32::MAX)
}

impl Pools {
    fn small(&self, kind: SmallFrameKind) -> &Pool {
        match kind {
            SmallFrameKind::Produce => &self.small_produce,
            SmallFrameKind::Other => &self.small_other,
        }
    }

    fn warn_memory_exhausted(&self, request_bytes: usize) {
        if self.requests_warning.allows() {
            warn!(
                request_bytes,
                "slowing down clients because the memory for requests is full. \
                If this persists, check for a slow disk, or raise the memory limit or queued.max.request.bytes"
            );
        }
    }

    fn is_ordinary(&self, bytes: usize) -> bool {
        bytes.div_ceil(BYTES_PER_PERMIT) <= (self.ordinary_frames.total / ORDINARY_FRAME_DIVISOR) as usize
    }

    async fn acquire_from_either(&self, permit_count: u32) -> Option<OwnedSemaphorePermit> {
        let try_acquire = |pool: &Pool| Arc::clone(&pool.permits).try_acquire_many_owned(permit_count).ok();
        if let Some(permit) = try_acquire(&self.ordinary_frames).or_else(|| try_acquire(&self.large)) {
            return Some(permit);
        }

        tokio::select! {
            biased;
            permit = self.acquire(&self.ordinary_frames, permit_count) => permit,
            permit = self.acquire(&self.large, permit_count) => permit,
        }
    }

    async fn acquire(&self, pool: &Pool, permit_count: u32) -> Option<OwnedSemaphorePermit> {
        if let Ok(permit) = Arc::clone(&pool.permits).try_acquire_many_owned(permit_count) {
            return Some(permit);
        }

        let _waiting = WaiterGuard::begin(&self.waiting);
        self.contended.notify_waiters();
        self.warn_memory_exhausted(permit_count as usize * BYTES_PER_PERMIT);
        Arc::clone(&pool.permits).acquire_many_owned(permit_count).await.ok()
    }
}

/// Counts a request that waits for memory, until this is dropped.
struct WaiterGuard<'a>(&'a AtomicUsize);

impl<'a> WaiterGuard<'a> {
    fn begin(count: &'a AtomicUsize) -> Self {
        count.fetch_add(1, Ordering::AcqRel);
        Self(count)
    }
}

impl Drop for WaiterGuard<'_> {
    fn drop(&mut self) {
        self.0.fetch_sub(1, Ordering::AcqRel);
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    const MIB: usize = 1 << 20;

    #[tokio::test]
    async fn a_large_frame_waits_until_another_is_done() {
        let budget = MemoryBudget::new(128 * MIB);
        let first = budget.reserve(60 * MIB).await;
        assert_eq!(budget.used(), 60 * MIB);
        assert!(budget.reserve(60 * MIB).now_or_never().is_none(), "both do not fit");

        drop(first);
        assert!(budget.reserve(60 * MIB).now_or_never().is_some());
        assert_eq!(budget.used(), 0);
    }

    #[tokio::test]
    async fn ordinary_frames_do_not_wait_for_large_ones() {
        let budget = MemoryBudget::new(128 * MIB);
        let _large = budget.reserve(96 * MIB).await;
        let mut next = Box::pin(budget.reserve(50 * MIB));
        assert!(next.as_mut().now_or_never().is_none());

        let ordinary: Vec<_> = (0..32).filter_map(|_| budget.reserve(MIB).now_or_never()).collect();
        assert_eq!(ordinary.len(), 32);
        assert!(budget.reserve(MIB).now_or_never().is_none(), "the ordinary pool is also bounded");
        assert_eq!(budget.used(), budget.size());
    }

    #[test]
    fn small_frames_borrow_from_the_large_pool_but_not_the_ordinary_pool() {
        let budget = MemoryBudget::new(128 * MIB);
        let mut held: Vec<_> =
            std::iter::from_fn(|| budget.try_reserve_small(SmallFrameKind::Produce, MAX_SMALL_FRAME))
                .collect();
        assert_eq!(budget.used(), (16 + 96) * MIB);

        let mut waiting = Box::pin(budget.wait_for_small(SmallFrameKind::Produce, MAX_SMALL_FRAME));
        assert!(waiting.as_mut().now_or_never().is_none());
        assert!(budget.reserve(MIB).now_or_never().is_some());

        held.pop();
        assert!(waiting.now_or_never().is_some(), "its own pool is still full");
    }

    #[test]
    fn ordinary_frames_can_use_the_whole_budget() {
        let budget = MemoryBudget::new(128 * MIB);
        let frames: Vec<_> = (0..200).filter_map(|_| budget.reserve(MIB).now_or_never()).collect();
        assert_eq!(frames.len(), 128);
    }

    #[tokio::test]
    async fn a_frame_above_the_whole_budget_gets_all_of_it() {
        let budget = MemoryBudget::new(MIB);
        let all = budget.reserve(100 * MIB).now_or_never();
        assert_eq!(budget.used(), MIB);
        assert!(budget.reserve(1).now_or_never().is_none());

        drop(all);
        assert!(budget.reserve(1).now_or_never().is_some());
    }

    #[tokio::test]
    async fn contention_is_signaled_while_a_request_waits_for_memory() {
        let budget = MemoryBudget::new(128 * MIB);
        let _first = budget.reserve(90 * MIB).await;
        assert!(budget.contended().now_or_never().is_none());

        let mut contention = Box::pin(budget.contended());
        assert!(contention.as_mut().now_or_never().is_none());
        let mut second = Box::pin(budget.reserve(90 * MIB));
        assert!(second.as_mut().now_or_never().is_none());
        assert!(contention.now_or_never().is_some());

        drop(second);
        assert!(budget.contended().now_or_never().is_none(), "the waiter was dropped");
    }

    #[tokio::test]
    async fn writers_are_notified_when_unsent_responses_exceed_the_limit() {
        let budget = MemoryBudget::new(2 * MIB);
        let first = budget.track_unsent(MIB);
        let mut over_limit = Box::pin(first.wait_until_over_limit(Duration::ZERO));
        tokio::time::timeout(Duration::from_millis(20), over_limit.as_mut()).await.unwrap_err();

        let second = budget.track_unsent(1);
        tokio::time::timeout(Duration::from_secs(5), over_limit.as_mut()).await.unwrap();
        drop(second);
        assert_eq!(budget.unsent_bytes(), MIB);
    }
}
