//! Limits the number of open connections, in total (`max.connections` or the memory) and per address
//! (`max.connections.per.ip`). The limits may change while connections are open.

#[cfg(test)]
mod tests;

use std::collections::{HashMap, HashSet};
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::Duration;

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::ConnectionLimits;
use super::log_limit::LogRateLimiter;

/// When the memory for connections is full, one that has been idle for this long makes room for a new one.
const MIN_IDLE_TIME: Duration = Duration::from_secs(10);
/// The minimum time between two searches for idle connections, which visit all connections.
const SEARCH_INTERVAL: Duration = Duration::from_secs(1);

/// Slots for connections. As in Kafka:
/// - At `max.connections`, a listener waits for a free slot before it accepts, so surplus clients wait in the
///   backlog.
/// - A connection from an address that has reached its limit is closed at once.
/// - A protected listener always accepts. If there are too many connections then, or after a change of the
///   limits, the least recently used ones of the other listeners are closed.
///
/// Without `max.connections`, the memory sets the limit. Listeners then never wait, because a full backlog
/// would keep out other brokers too. A new connection replaces an idle one, takes a reserved slot if it is a
/// broker's, or is closed.
#[derive(Debug)]
pub struct ConnectionSlots {
    state: Mutex<SlotTable>,
    started: Instant,
    freed: Notify,
    warning: LogRateLimiter,
}

/// Why a connection gets no slot.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum Refusal {
    AddressLimit,
    MemoryFull,
}

#[derive(Debug)]
struct SlotTable {
    limits: ConnectionLimits,
    /// The number of connections that fit in memory, without the reserved ones.
    capacity: usize,
    reserved: usize,
    broker_addresses: HashSet<IpAddr>,
    next: u64,
    /// Without the evicted connections, which are about to close.
    open: HashMap<u64, OpenConnection>,
    by_address: HashMap<IpAddr, usize>,
    /// The connections that were idle at the last search, the least recently used last.
    idle: Vec<u64>,
    next_search: Duration,
}

#[derive(Debug)]
struct OpenConnection {
    protected: bool,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The time of the last request or response, in nanoseconds since `started`.
    last_use: AtomicU64,
    is_busy: AtomicBool,
    evicted: CancellationToken,
}

/// The slot of an open connection, released on drop.
#[derive(Debug)]
pub struct ConnectionSlot {
    slots: Arc<ConnectionSlots>,
    id: u64,
    address: IpAddr,
    shared: Arc<Shared>,
}

impl ConnectionSlots {
    /// Creates the slots, with no connection open. The memory fits `capacity` connections, and `reserved`
    /// more of other brokers.
    pub fn new(limits: ConnectionLimits, capacity: usize, reserved: usize) -> Arc<Self> {
        let state = SlotTable {
            limits,
            capacity,
            reserved,
            broker_addresses: HashSet::new(),
            next: 0,
            open: HashMap::new(),
            by_address: HashMap::new(),
            idle: Vec::new(),
            next_search: Duration::ZERO,
        };
        Arc::new(Self {
            state: Mutex::new(state),
            started: Instant::now(),
            freed: Notify::new(),
            warning: LogRateLimiter::default(),
        })
    }

    /// Applies new limits immediately.
    pub fn set_limits(&self, limits: ConnectionLimits) {
        let mut state = self.state.lock();
        state.limits = limits;
        let allowed = state.limits.max_connections.unwrap_or(state.capacity + state.reserved);
        state.evict_unprotected_above(allowed);
        drop(state);
        self.freed.notify_waiters();
    }

    /// Sets the addresses whose connections may take the reserved slots.
    pub fn set_broker_addresses(&self, addresses: HashSet<IpAddr>) {
        self.state.lock().broker_addresses = addresses;
    }

    /// Waits until another connection may be accepted. A protected listener does not wait.
    pub(super) async fn wait_for_free_slot(&self, protected: bool) {
        loop {
            let freed = self.freed.notified();
            if !self.state.lock().must_wait(protected) {
                return;
            }

            self.warn_of_waiting();
            freed.await;
        }
    }

    fn warn_of_waiting(&self) {
        if self.warning.allows() {
            let limit = self.state.lock().limits.max_connections;
            warn!(
                limit,
                "delaying new connections until others close. Look for a client that leaks connections, or \
                raise max.connections"
            );
        }
    }

    fn warn_of_full_memory(&self, limit: usize) {
        if self.warning.allows() {
            warn!(
                limit,
                "closing idle connections and refusing new ones, because the memory for connections is \
                full. Look for a client that leaks connections, or raise the memory limit"
            );
        }
    }

    /// Acquires a slot for a connection from `address`. Waits if another listener got the last one.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        address: IpAddr,
        protected: bool,
    ) -> Result<ConnectionSlot, Refusal> {
        let address = address.to_canonical();
        loop {
            let freed = self.freed.notified();
            if let Some(outcome) = self.try_acquire(address, protected).transpose() {
                return outcome;
            }
            freed.await;
        }
    }

    /// `None` while the connection must wait for a slot.
    fn try_acquire(
        self: &Arc<Self>,
        address: IpAddr,
        protected: bool,
    ) -> Result<Option<ConnectionSlot>, Refusal> {
        let now = self.started.elapsed();
        let mut state = self.state.lock();
        if state.must_wait(protected) {
            return Ok(None);
        }

        let limit = state.limits.overrides.get(&address).copied().unwrap_or(state.limits.max_per_ip);
        let count = state.by_address.get(&address).copied().unwrap_or(0);
        if count >= limit {
            return Err(Refusal::AddressLimit);
        }

        if state.is_memory_full() {
            self.warn_of_full_memory(state.capacity);
            if !state.make_room(address, protected, now) {
                return Err(Refusal::MemoryFull);
            }
        }

        state.by_address.insert(address, count + 1);
        let (id, shared) = state.insert(protected, now);
        if let Some(allowed) = state.limits.max_connections {
            state.evict_unprotected_above(allowed);
        }
        Ok(Some(ConnectionSlot { slots: Arc::clone(self), id, address, shared }))
    }
}

impl SlotTable {
    fn must_wait(&self, protected: bool) -> bool {
        !protected && self.limits.max_connections.is_some_and(|limit| self.open.len() >= limit)
    }

    fn is_memory_full(&self) -> bool {
        self.limits.max_connections.is_none() && self.open.len() >= self.capacity
    }

    fn insert(&mut self, protected: bool, now: Duration) -> (u64, Arc<Shared>) {
        let shared = Arc::new(Shared {
            last_use: AtomicU64::new(nanoseconds(now)),
            is_busy: AtomicBool::new(false),
            evicted: CancellationToken::new(),
        });
        let id = self.next;
        self.next += 1;
        self.open.insert(id, OpenConnection { protected, shared: Arc::clone(&shared) });
        (id, shared)
    }

    /// Finds room for a connection while the memory is full. Returns whether there is any.
    fn make_room(&mut self, address: IpAddr, protected: bool, now: Duration) -> bool {
        let open = self.open.len();
        let has_reserved_slot =
            self.broker_addresses.contains(&address) && open < self.capacity + self.reserved;

        self.evict_idle(now)
            || has_reserved_slot
            || (protected && self.evict_unprotected_above(open.saturating_sub(1)))
    }

    /// Closes the connection that has been idle for longest. Returns whether there was one.
    fn evict_idle(&mut self, now: Duration) -> bool {
        if self.idle.is_empty() && now >= self.next_search {
            self.idle = self.least_recently_used(|connection| connection.is_idle(now));
            self.idle.reverse();
            self.next_search = now + SEARCH_INTERVAL;
        }

        while let Some(id) = self.idle.pop() {
            if self.open.get(&id).is_some_and(|connection| connection.is_idle(now)) {
                self.evict(id);
                return true;
            }
        }
        false
    }

    /// Closes the least recently used connections of unprotected listeners while more than `allowed` are
    /// open. Returns whether that sufficed.
    fn evict_unprotected_above(&mut self, allowed: usize) -> bool {
        let surplus = self.open.len().saturating_sub(allowed);
        if surplus > 0 {
            for id in self.least_recently_used(|connection| !connection.protected).into_iter().take(surplus) {
                self.evict(id);
            }
        }
        self.open.len() <= allowed
    }

    /// The IDs of the selected connections, the least recently used first.
    fn least_recently_used(&self, is_selected: impl Fn(&OpenConnection) -> bool) -> Vec<u64> {
        let selected = self.open.iter().filter(|(_, connection)| is_selected(connection));
        let mut uses: Vec<_> = selected.map(|(id, connection)| (connection.last_use(), *id)).collect();
        uses.sort_unstable();
        uses.into_iter().map(|(_, id)| id).collect()
    }

    fn evict(&mut self, id: u64) {
        if let Some(connection) = self.open.remove(&id) {
            connection.shared.evicted.cancel();
        }
    }
}

impl OpenConnection {
    fn last_use(&self) -> Duration {
        Duration::from_nanos(self.shared.last_use.load(Ordering::Relaxed))
    }

    fn is_idle(&self, now: Duration) -> bool {
        !self.shared.is_busy.load(Ordering::Relaxed) && self.last_use() + MIN_IDLE_TIME <= now
    }
}

impl ConnectionSlot {
    /// Records a request or a response, for LRU eviction.
    pub(super) fn touch(&self, at: Instant) {
        let since_start = at.saturating_duration_since(self.slots.started);
        self.shared.last_use.store(nanoseconds(since_start), Ordering::Relaxed);
    }

    /// Records whether a request is in progress, in which case the connection is not idle.
    pub(super) fn set_busy(&self, is_busy: bool) {
        self.shared.is_busy.store(is_busy, Ordering::Relaxed);
    }

    /// Cancelled when the connection must make room for others.
    pub(super) fn evicted(&self) -> CancellationToken {
        self.shared.evicted.clone()
    }
}

impl Drop for ConnectionSlot {
    fn drop(&mut self) {
        let mut state = self.slots.state.lock();
        state.open.remove(&self.id);
        if let Some(count) = state.by_address.get_mut(&self.address) {
            *count = count.saturating_sub(1);
            if *count == 0 {
                state.by_address.remove(&self.address);
            }
        }

        drop(state);
        self.slots.freed.notify_waiters();
    }
}

fn nanoseconds(duration: Duration) -> u64 {
    u64::try_from(duration.as_nanos()).unwrap_or(u64::MAX)
}
