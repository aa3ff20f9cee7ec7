//! Limits how many worker threads write at once.
//!
//! A worker that finds all slots taken waits for one unless the writers are stalled. Handing its tasks to
//! another thread instead would spread their buffers over many of the allocator's arenas.

use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering::SeqCst};
use std::time::Duration;

use parking_lot::{Condvar, Mutex};

pub(super) struct WriteSlots {
    taken: AtomicUsize,
    waiting: AtomicUsize,
    /// A wait timed out, and no write has ended since.
    is_stalled: AtomicBool,
    max_wait: Duration,
    lock: Mutex<()>,
    freed: Condvar,
}

pub(super) struct WriteSlot<'a>(&'a WriteSlots);

impl WriteSlots {
    pub(super) const fn new(max_wait: Duration) -> Self {
        Self {
            taken: AtomicUsize::new(0),
            waiting: AtomicUsize::new(0),
            is_stalled: AtomicBool::new(false),
            max_wait,
            lock: Mutex::new(()),
            freed: Condvar::new(),
        }
    }

    /// Takes one of `limit` slots. Returns `None` if their holders are stalled.
    pub(super) fn enter(&self, limit: usize) -> Option<WriteSlot<'_>> {
        let add = |taken| (taken < limit).then_some(taken + 1);
        let take = || self.taken.try_update(SeqCst, SeqCst, add).ok().map(|_| WriteSlot(self));
        let mut slot = take();
        if slot.is_some() || limit == 0 || self.is_stalled.load(SeqCst) {
            return slot;
        }

        let mut lock = self.lock.lock();
        self.waiting.fetch_add(1, SeqCst);
        let is_full = |(): &mut ()| {
            slot = take();
            slot.is_none()
        };
        self.freed.wait_while_for(&mut lock, is_full, self.max_wait);
        self.waiting.fetch_sub(1, SeqCst);

        self.is_stalled.store(slot.is_none(), SeqCst);
        slot
    }
}

impl Drop for WriteSlot<'_> {
    fn drop(&mut self) {
        let slots = self.0;
        slots.taken.fetch_sub(1, SeqCst);
        if slots.is_stalled.load(SeqCst) {
            slots.is_stalled.store(false, SeqCst);
        }
        if slots.waiting.load(SeqCst) > 0 {
            let _lock = slots.lock.lock();
            slots.freed.notify_one();
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_writer_waits_for_a_busy_slot() {
        let slots = WriteSlots::new(Duration::from_secs(60));
        let first = slots.enter(1).unwrap();

        std::thread::scope(|threads| {
            let second = threads.spawn(|| slots.enter(1).is_some());
            while slots.waiting.load(SeqCst) == 0 && !second.is_finished() {
                std::thread::yield_now();
            }
            drop(first);
            assert!(second.join().unwrap());
        });
    }

    #[test]
    fn only_the_first_writer_waits_for_a_stalled_slot() {
        let slots = WriteSlots::new(Duration::from_millis(1));
        let stalled = slots.enter(1).unwrap();
        assert!(slots.enter(1).is_none());

        // A writer that tried to wait would block on this lock.
        let lock = slots.lock.lock();
        assert!(slots.enter(1).is_none());

        drop((lock, stalled));
        assert!(!slots.is_stalled.load(SeqCst));
        assert!(slots.enter(1).is_some());
    }
}
