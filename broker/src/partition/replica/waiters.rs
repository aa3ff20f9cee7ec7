//! Fetches that wait until `min_bytes` are available, and fetch sessions that subscribe to changes.

use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};
use std::sync::{Arc, Weak};

use ottla_common::fault_injection::{Invariant, is_enforced};
use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Isolation;

/// A subscription ends after this many changes that its session has not seen, so that an abandoned session
/// does not slow down appends.
const MAX_UNSEEN_CHANGES: usize = 1024;

/// A long poll. It wakes once its partitions have reported enough readable bytes, or at any other event that
/// may change the response.
#[derive(Debug)]
pub struct Waiter {
    missing_bytes: AtomicUsize,
    wake: Notify,
}

/// An event that may complete a waiting fetch.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WakeUp {
    /// This many more bytes are readable.
    Bytes(usize),
    /// The partition's leadership, existence, log start offset or health changed.
    Changed,
}

impl Waiter {
    /// Waits for `missing` more bytes, at least one.
    pub fn new(missing: usize) -> Self {
        Self { missing_bytes: AtomicUsize::new(missing.max(1)), wake: Notify::new() }
    }

    /// Waits until the fetch should read again.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Wakes the poll for a reason unrelated to any log.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Counts bytes that arrived before the waiter was registered.
    pub fn count(&self, bytes: usize) {
        self.notify(WakeUp::Bytes(bytes));
    }

    /// Delivers an event. Returns whether the waiter is still waiting.
    fn notify(&self, event: WakeUp) -> bool {
        let enough = match event {
            WakeUp::Changed => true,
            WakeUp::Bytes(bytes) => {
                let subtract = |missing: usize| Some(missing.saturating_sub(bytes));
                let before = self.missing_bytes.try_update(Ordering::AcqRel, Ordering::Acquire, subtract);
                before.is_ok_and(|before| before <= bytes)
            }
        };

        if enough {
            self.wake.notify_one();
        }
        !enough
    }
}

/// The number of notifications to waiters so far. Records are readable before they are announced.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct WakeupCount(u64);

/// Collects the changes of one fetch session's partitions, and passes their wakeups on to its long poll.
#[derive(Debug, Default)]
pub struct ChangeFeed {
    changed: Mutex<Vec<u64>>,
    polls: WaitList,
}

impl ChangeFeed {
    /// Takes the IDs of the subscriptions that have changed. The caller must [`Subscription::rearm`] each,
    /// then read, and then pass the count to [`Self::watch`].
    pub fn take(&self) -> (WakeupCount, Vec<u64>) {
        let since = self.polls.wakeup_count();
        (since, std::mem::take(&mut *self.changed.lock()))
    }

    /// Registers a long poll. Returns false if it has missed a wakeup after `since`.
    pub fn watch(&self, waiter: Weak<Waiter>, since: WakeupCount) -> bool {
        self.polls.add(waiter, since)
    }
}

/// Reports the changes of one partition to a [`ChangeFeed`], until it is dropped.
#[derive(Debug)]
pub struct Subscription {
    id: u64,
    feed: Arc<ChangeFeed>,
    unseen: AtomicUsize,
}

impl Subscription {
    /// Enables reporting of the next change. Returns false if the subscription has ended.
    pub fn rearm(&self) -> bool {
        self.unseen.swap(0, Ordering::AcqRel) <= MAX_UNSEEN_CHANGES
    }

    /// Returns whether the subscription continues.
    fn report(&self, wakeup: Option<WakeUp>) -> bool {
        let unseen = self.unseen.fetch_add(1, Ordering::AcqRel);
        if unseen == 0 && is_enforced(Invariant::MarkFetchSessionsDirty) {
            self.feed.changed.lock().push(self.id);
        }

        let continues = unseen < MAX_UNSEEN_CHANGES;
        // A poll that still waits for its `min_bytes` must subscribe again.
        let wakeup = if continues { wakeup } else { Some(WakeUp::Changed) };
        if let Some(event) = wakeup.filter(|_| is_enforced(Invariant::WakeFetchSessions)) {
            self.feed.polls.notify(event);
        }
        continues
    }
}

/// A partition's waiting fetches, by isolation level.
#[derive(Debug, Default)]
pub(super) struct Waiters {
    /// They read up to the high watermark.
    pub(super) uncommitted: WaitList,
    /// They read up to the last stable offset.
    pub(super) committed: WaitList,
    /// They read up to the log's end.
    pub(super) followers: WaitList,
}

impl Waiters {
    pub(super) fn of(&self, isolation: Isolation) -> &WaitList {
        match isolation {
            Isolation::LogEnd => &self.followers,
            Isolation::ReadUncommitted => &self.uncommitted,
            Isolation::ReadCommitted => &self.committed,
        }
    }

    pub(super) fn notify_all(&self, event: WakeUp) {
        self.uncommitted.notify(event);
        self.committed.notify(event);
        self.followers.notify(event);
    }

    pub(super) fn notify_all_sessions(&self) {
        self.uncommitted.notify_sessions();
        self.committed.notify_sessions();
        self.followers.notify_sessions();
    }
}

/// The waiters of one isolation level. Dropped waiters are removed lazily.
#[derive(Debug, Default)]
pub(super) struct WaitList {
    list: Mutex<Listeners>,
    /// Modified only while `list` is locked.
    wakeups: AtomicU64,
}

#[derive(Debug, Default)]
struct Listeners {
    waiters: Vec<Weak<Waiter>>,
    subscriptions: Vec<Weak<Subscription>>,
}

impl Listeners {
    fn report(&mut self, wakeup: Option<WakeUp>) {
        self.subscriptions
            .retain(|weak| weak.upgrade().is_some_and(|subscription| subscription.report(wakeup)));
    }
}

/// Adds an entry. Dropped entries are removed when the list is full, in amortized constant time.
fn push_weak<T>(list: &mut Vec<Weak<T>>, entry: Weak<T>) {
    if list.len() == list.capacity() {
        list.retain(|weak| weak.strong_count() > 0);
        list.reserve(list.len());
    }
    list.push(entry);
}

impl WaitList {
    /// Readers get this before they read the partition, and pass it to [`Self::add`].
    pub(super) fn wakeup_count(&self) -> WakeupCount {
        WakeupCount(self.wakeups.load(Ordering::Acquire))
    }

    /// Registers a waiter that read the partition after `since`. Returns `false` if it has missed a wakeup.
    pub(super) fn add(&self, waiter: Weak<Waiter>, since: WakeupCount) -> bool {
        let mut list = self.list.lock();
        push_weak(&mut list.waiters, waiter);
        self.wakeup_count() == since
    }

    pub(super) fn subscribe(&self, feed: &Arc<ChangeFeed>, id: u64) -> Arc<Subscription> {
        let subscription = Arc::new(Subscription { id, feed: Arc::clone(feed), unseen: AtomicUsize::new(0) });
        push_weak(&mut self.list.lock().subscriptions, Arc::downgrade(&subscription));
        subscription
    }

    /// Reports a change that belongs in a session's next response, but does not end a long poll.
    pub(super) fn notify_sessions(&self) {
        self.list.lock().report(None);
    }

    pub(super) fn notify(&self, event: WakeUp) {
        let mut list = self.list.lock();
        list.report(Some(event));
        self.wakeups.fetch_add(1, Ordering::Release);
        if !list.waiters.is_empty() {
            list.waiters.retain(|waiter| waiter.upgrade().is_some_and(|waiter| waiter.notify(event)));
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn wakes_when_min_bytes_are_available() {
        let waiters = WaitList::default();
        let waiter = Arc::new(Waiter::new(100));
        assert!(waiters.add(Arc::downgrade(&waiter), waiters.wakeup_count()));

        waiters.notify(WakeUp::Bytes(60));
        assert!(waiter.woken().now_or_never().is_none());

        waiters.notify(WakeUp::Bytes(40));
        assert!(waiter.woken().now_or_never().is_some());
    }

    #[test]
    fn wakes_immediately_on_a_change() {
        let waiters = WaitList::default();
        let waiter = Arc::new(Waiter::new(usize::MAX));
        assert!(waiters.add(Arc::downgrade(&waiter), waiters.wakeup_count()));

        waiters.notify(WakeUp::Changed);
        assert!(waiter.woken().now_or_never().is_some());
    }

    #[test]
    fn registration_reports_a_missed_wakeup() {
        let waiters = WaitList::default();
        let waiter = Arc::new(Waiter::new(1));
        let since = waiters.wakeup_count();

        waiters.notify(WakeUp::Bytes(1));
        assert!(!waiters.add(Arc::downgrade(&waiter), since));
        assert!(waiter.woken().now_or_never().is_none());

        waiters.notify(WakeUp::Bytes(1));
        assert!(waiter.woken().now_or_never().is_some(), "the waiter was still registered");
    }

    #[test]
    fn an_abandoned_subscription_ends_and_wakes_its_poll() {
        let waiters = WaitList::default();
        let feed = Arc::<ChangeFeed>::default();
        let subscription = waiters.subscribe(&feed, 7);
        let waiter = Arc::new(Waiter::new(usize::MAX));
        assert!(feed.watch(Arc::downgrade(&waiter), feed.take().0));

        for (changes, continues) in [(MAX_UNSEEN_CHANGES, true), (MAX_UNSEEN_CHANGES + 1, false)] {
            (0..changes).for_each(|_| waiters.notify(WakeUp::Bytes(1)));
            assert_eq!((feed.take().1, subscription.rearm()), (vec![7], continues));
            assert_eq!(waiter.woken().now_or_never().is_none(), continues);
            assert_eq!(waiters.list.lock().subscriptions.len(), usize::from(continues));
        }
    }

    #[test]
    fn dropped_waiters_are_removed() {
        let waiters = WaitList::default();
        for _ in 0..1000 {
            waiters.add(Arc::downgrade(&Arc::new(Waiter::new(1))), waiters.wakeup_count());
        }
        assert!(waiters.list.lock().waiters.len() <= 16);
    }
}
