//! Keeps codec contexts for reuse, up to a total size.

use parking_lot::Mutex;

/// Idle contexts, shared by all threads. Thread-local ones would multiply with the blocking threads.
pub(super) struct ContextPool<K, C> {
    max_bytes: usize,
    /// From the least to the most recently used.
    idle: Mutex<Vec<IdleContext<K, C>>>,
}

struct IdleContext<K, C> {
    key: K,
    context: C,
    bytes: usize,
}

impl<K: Copy + PartialEq, C> ContextPool<K, C> {
    pub(super) const fn new(max_bytes: usize) -> Self {
        Self { max_bytes, idle: Mutex::new(Vec::new()) }
    }

    /// The key's most recently used context, which is the most likely to be in the CPU's cache.
    pub(super) fn take(&self, key: K) -> Option<C> {
        let mut idle = self.idle.lock();
        let index = idle.iter().rposition(|entry| entry.key == key)?;
        Some(idle.remove(index).context)
    }

    /// Keeps the context unless it alone exceeds the limit, and frees the oldest ones to make room.
    pub(super) fn put(&self, key: K, context: C, bytes: usize) {
        let Some(mut room) = self.max_bytes.checked_sub(bytes) else { return };

        let mut idle = self.idle.lock();
        let mut kept_from = idle.len();
        for (index, entry) in idle.iter().enumerate().rev() {
            let Some(left) = room.checked_sub(entry.bytes) else { break };
            (room, kept_from) = (left, index);
        }
        let evicted: Vec<_> = idle.drain(..kept_from).collect();
        idle.push(IdleContext { key, context, bytes });

        // Unmapping is slow, so it happens without the lock.
        drop(idle);
        drop(evicted);
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn returns_the_newest_context_of_a_key() {
        let pool = ContextPool::new(10);
        pool.put('a', "first", 1);
        pool.put('a', "second", 1);
        pool.put('b', "other", 1);

        assert_eq!(
            ['a', 'a', 'a', 'b'].map(|key| pool.take(key)),
            [Some("second"), Some("first"), None, Some("other")]
        );
    }

    #[test]
    fn evicts_the_oldest_contexts_for_one_that_fits() {
        let pool = ContextPool::new(10);
        for (key, bytes) in [('a', 1), ('b', 5), ('c', 4), ('d', 6), ('e', 11)] {
            pool.put(key, bytes, bytes);
        }

        assert_eq!(['a', 'b', 'c', 'd', 'e'].map(|key| pool.take(key)), [None, None, Some(4), Some(6), None]);
    }
}
