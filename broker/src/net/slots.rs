//! Limits the number of open connections, in total (`max.connections`) and per address
//! (`max.connections.per.ip`). The limits may change while connections are open.

use std::collections::HashMap;
use std::net::IpAddr;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;
use tracing::warn;

use super::ConnectionLimits;
use super::log_limit::LogRateLimiter;

/// Slots for connections. As in Kafka:
/// - A listener waits for a free slot before it accepts, so surplus clients wait in the backlog.
/// - A connection from an address that has reached its limit is closed at once.
/// - A protected listener always accepts. If there are too many connections then, or after a change of the
///   limits, the least recently used ones of the other listeners are closed.
#[derive(Debug)]
pub struct ConnectionSlots {
    state: Mutex<SlotTable>,
    started: Instant,
    freed: Notify,
    warning: LogRateLimiter,
}

#[derive(Debug)]
struct SlotTable {
    limits: ConnectionLimits,
    next: u64,
    open: HashMap<u64, OpenConnection>,
    by_address: HashMap<IpAddr, usize>,
}

#[derive(Debug)]
struct OpenConnection {
    protected: bool,
    shared: Arc<Shared>,
}

#[derive(Debug)]
struct Shared {
    /// The time of the last request, in nanoseconds since `started`.
    last_use: AtomicU64,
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
    /// Creates the slots, with no connection open.
    pub fn new(limits: ConnectionLimits) -> Arc<Self> {
        let state = SlotTable { limits, next: 0, open: HashMap::new(), by_address: HashMap::new() };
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
        state.evict();
        drop(state);
        self.freed.notify_waiters();
    }

    /// Waits until another connection may be accepted. A protected listener does not wait.
    pub(super) async fn wait_for_free_slot(&self, protected: bool) {
        loop {
            let freed = self.freed.notified();
            if self.state.lock().has_free_slot(protected) {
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
                raise max.connections. If that is not set, raise the memory limit"
            );
        }
    }

    /// Acquires a slot for a connection from `address`. Waits if another listener got the last one. Returns
    /// `None` if the address has reached its limit.
    pub(super) async fn acquire(
        self: &Arc<Self>,
        address: IpAddr,
        protected: bool,
    ) -> Option<ConnectionSlot> {
        let address = address.to_canonical();
        loop {
            let freed = self.freed.notified();
            if let Some(slot) = self.try_acquire(address, protected) {
                return slot;
            }
            freed.await;
        }
    }

    /// `None` while no slot is free. `Some(None)` if the address has reached its limit.
    #[expect(clippy::option_option, reason = "distinguishes the total limit from the per-IP limit")]
    fn try_acquire(self: &Arc<Self>, address: IpAddr, protected: bool) -> Option<Option<ConnectionSlot>> {
        let mut state = self.state.lock();
        if !state.has_free_slot(protected) {
            return None;
        }

        let limit = state.limits.overrides.get(&address).copied().unwrap_or(state.limits.max_per_ip);
        let count = state.by_address.get(&address).copied().unwrap_or(0);
        if count >= limit {
            return Some(None);
        }

        state.by_address.insert(address, count + 1);
        let last_use = AtomicU64::new(self.nanoseconds(Instant::now()));
        let shared = Arc::new(Shared { last_use, evicted: CancellationToken::new() });
        let id = state.next;
        state.next += 1;
        state.open.insert(id, OpenConnection { protected, shared: Arc::clone(&shared) });

        state.evict();
        Some(Some(ConnectionSlot { slots: Arc::clone(self), id, address, shared }))
    }

    fn nanoseconds(&self, at: Instant) -> u64 {
        u64::try_from(at.saturating_duration_since(self.started).as_nanos()).unwrap_or(u64::MAX)
    }
}

impl SlotTable {
    fn has_free_slot(&self, protected: bool) -> bool {
        protected || self.open.len() < self.limits.max_connections
    }

    /// Closes the least recently used connections while there are more than allowed.
    fn evict(&mut self) {
        if self.open.len() <= self.limits.max_connections {
            return;
        }

        let closing =
            self.open.values().filter(|connection| connection.shared.evicted.is_cancelled()).count();
        let surplus = self.open.len().saturating_sub(closing).saturating_sub(self.limits.max_connections);
        if surplus == 0 {
            return;
        }

        let is_evictable =
            |connection: &&OpenConnection| !connection.protected && !connection.shared.evicted.is_cancelled();
        let mut candidates: Vec<_> = self.open.values().filter(is_evictable).collect();
        candidates.sort_by_key(|connection| connection.shared.last_use.load(Ordering::Relaxed));
        for open in candidates.into_iter().take(surplus) {
            open.shared.evicted.cancel();
        }
    }
}

impl ConnectionSlot {
    /// Records the arrival of a request, for LRU eviction.
    pub(super) fn touch(&self, at: Instant) {
        self.shared.last_use.store(self.slots.nanoseconds(at), Ordering::Relaxed);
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

#[cfg(test)]
mod tests {
    use std::time::Duration;

    use futures::FutureExt as _;

    use super::*;

    const LOCAL: IpAddr = IpAddr::V4(std::net::Ipv4Addr::LOCALHOST);
    const OTHER: IpAddr = IpAddr::V4(std::net::Ipv4Addr::new(10, 0, 0, 1));

    fn limits(max_connections: usize, max_per_ip: usize) -> ConnectionLimits {
        ConnectionLimits { max_connections, max_per_ip, overrides: HashMap::from([(OTHER, 2)]) }
    }

    /// `None` if it would have to wait.
    #[expect(clippy::option_option, reason = "as try_acquire")]
    fn acquire_now(slots: &Arc<ConnectionSlots>, address: IpAddr) -> Option<Option<ConnectionSlot>> {
        slots.acquire(address, false).now_or_never()
    }

    #[test]
    fn an_address_has_its_own_limit() {
        let slots = ConnectionSlots::new(limits(10, 1));
        let first = acquire_now(&slots, LOCAL).unwrap();
        assert!(first.is_some());
        assert!(acquire_now(&slots, LOCAL).unwrap().is_none());

        let two = [acquire_now(&slots, OTHER).unwrap(), acquire_now(&slots, OTHER).unwrap()];
        assert!(two.iter().all(Option::is_some) && acquire_now(&slots, OTHER).unwrap().is_none());

        drop(first);
        let _first = acquire_now(&slots, LOCAL).unwrap().unwrap();
        slots.set_limits(limits(10, 2));
        assert!(acquire_now(&slots, LOCAL).unwrap().is_some(), "the limit was raised");
    }

    #[tokio::test]
    async fn listeners_wait_at_max_connections() {
        let slots = ConnectionSlots::new(limits(1, 5));
        let slot = acquire_now(&slots, LOCAL).unwrap();
        assert!(
            slots.wait_for_free_slot(false).now_or_never().is_none() && acquire_now(&slots, LOCAL).is_none()
        );

        let waiting = tokio::spawn({
            let slots = Arc::clone(&slots);
            async move { slots.acquire(LOCAL, false).await.is_some() }
        });
        tokio::time::sleep(Duration::from_millis(10)).await;
        drop(slot);
        assert!(waiting.await.unwrap());

        let _slot = acquire_now(&slots, LOCAL).unwrap();
        slots.set_limits(limits(2, 5));
        assert!(acquire_now(&slots, LOCAL).is_some(), "the limit was raised");
    }

    #[tokio::test]
    async fn a_protected_connection_evicts_the_least_recently_used() {
        let slots = ConnectionSlots::new(limits(2, 5));
        let first = acquire_now(&slots, LOCAL).unwrap().unwrap();
        let second = acquire_now(&slots, LOCAL).unwrap().unwrap();
        first.touch(Instant::now() + Duration::from_secs(1));

        let protected = slots.acquire(LOCAL, true).now_or_never().unwrap().unwrap();
        assert!(second.evicted().is_cancelled() && !first.evicted().is_cancelled());

        drop(second);
        assert!(acquire_now(&slots, LOCAL).is_none());

        slots.set_limits(limits(1, 5));
        assert!(first.evicted().is_cancelled() && !protected.evicted().is_cancelled());
    }
}
