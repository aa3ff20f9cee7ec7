//! Fetches that wait until `min_bytes` are available.

use std::sync::Weak;
use std::sync::atomic::{AtomicU64, AtomicUsize, Ordering};

use parking_lot::Mutex;
use tokio::sync::Notify;

use super::Isolation;

/// A long poll. Partitions add the bytes that become readable; it wakes up when there are enough, or at any
/// event that may change the answer otherwise.
#[derive(Debug)]
pub struct Waiter {
    missing: AtomicUsize,
    wake: Notify,
}

/// Why somebody who waits for a partition may have to look again.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum WakeUp {
    /// So many more bytes can be read.
    Bytes(usize),
    /// Leadership, existence, log start or health changed: look again.
    Changed,
}

impl Waiter {
    /// Waits for `missing` more bytes, at least one.
    pub fn new(missing: usize) -> Self {
        Self { missing: AtomicUsize::new(missing.max(1)), wake: Notify::new() }
    }

    /// Returns once there is enough to look again.
    pub async fn woken(&self) {
        self.wake.notified().await;
    }

    /// Has the poll look again, for a reason that no log knows.
    pub fn wake(&self) {
        self.wake.notify_one();
    }

    /// Tells what happened; `false` when the waiter needs to hear no more.
    fn tell(&self, what: WakeUp) -> bool {
        let enough = match what {
            WakeUp::Changed => true,
            WakeUp::Bytes(bytes) => {
                let taken = |missing: usize| Some(missing.saturating_sub(bytes));
                let before = self.missing.fetch_update(Ordering::AcqRel, Ordering::Acquire, taken);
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

/// Those who wait for a partition, by how far they may read.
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

    pub(super) fn tell_all(&self, what: WakeUp) {
        self.uncommitted.tell(what);
        self.committed.tell(what);
        self.followers.tell(what);
    }
}

/// Waiters of one kind; those that gave up are forgotten along the way.
#[derive(Debug, Default)]
pub(super) struct WaitList {
    list: Mutex<Waiting>,
    /// Changes with `list` locked.
    told: AtomicU64,
}

#[derive(Debug, Default)]
struct Waiting {
    waiters: Vec<Weak<Waiter>>,
    sweep_at: usize,
}

impl WaitList {
    /// Whoever looks at the partition remembers this before, for [`Self::add`].
    pub(super) fn told(&self) -> WakeupCount {
        WakeupCount(self.told.load(Ordering::Acquire))
    }

    /// Adds somebody who looked at the partition after `since`; `false` if the others were told something in
    /// between.
    pub(super) fn add(&self, waiter: Weak<Waiter>, since: WakeupCount) -> bool {
        let mut list = self.list.lock();
        if list.waiters.len() >= list.sweep_at {
            list.waiters.retain(|waiter| waiter.strong_count() > 0);
            list.sweep_at = (list.waiters.len() * 2).max(8);
        }
        list.waiters.push(waiter);
        self.told() == since
    }

    pub(super) fn tell(&self, what: WakeUp) {
        let mut list = self.list.lock();
        self.told.fetch_add(1, Ordering::Release);
        if !list.waiters.is_empty() {
            list.waiters.retain(|waiter| waiter.upgrade().is_some_and(|waiter| waiter.tell(what)));
        }
    }
}

#[cfg(test)]
mod tests {
    use std::sync::Arc;

    use futures::FutureExt as _;

    use super::*;

    #[test]
    fn wakes_when_enough_has_come() {
        let waiters = WaitList::default();
        let waiter = Arc::new(Waiter::new(100));
        assert!(waiters.add(Arc::downgrade(&waiter), waiters.told()));
        waiters.tell(WakeUp::Bytes(60));
        assert!(waiter.woken().now_or_never().is_none());
        waiters.tell(WakeUp::Bytes(40));
        assert!(waiter.woken().now_or_never().is_some());
    }

    #[test]
    fn wakes_at_a_change_at_once() {
        let waiters = WaitList::default();
        let waiter = Arc::new(Waiter::new(usize::MAX));
        assert!(waiters.add(Arc::downgrade(&waiter), waiters.told()));
        waiters.tell(WakeUp::Changed);
        assert!(waiter.woken().now_or_never().is_some());
    }

    #[test]
    fn who_missed_something_is_told_so() {
        let (waiters, waiter) = (WaitList::default(), Arc::new(Waiter::new(1)));
        let since = waiters.told();
        waiters.tell(WakeUp::Bytes(1));
        assert!(!waiters.add(Arc::downgrade(&waiter), since));
        assert!(waiter.woken().now_or_never().is_none());
        waiters.tell(WakeUp::Bytes(1));
        assert!(waiter.woken().now_or_never().is_some(), "it is among them nevertheless");
    }

    #[test]
    fn those_that_gave_up_are_swept() {
        let waiters = WaitList::default();
        for _ in 0..1000 {
            waiters.add(Arc::downgrade(&Arc::new(Waiter::new(1))), waiters.told());
        }
        assert!(waiters.list.lock().waiters.len() <= 16);
    }
}
