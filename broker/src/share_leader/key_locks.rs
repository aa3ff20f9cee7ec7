//! A lock for each share partition, which exists only while it is held or awaited.

use std::collections::HashMap;
use std::sync::Arc;

use ottla_coordinators::share_state::SharePartitionKey;
use parking_lot::Mutex;
use tokio::sync::OwnedMutexGuard;

/// The locks. Waiters acquire a lock in the order of their arrival.
#[derive(Debug, Default, Clone)]
pub(super) struct KeyLocks(Arc<Mutex<HashMap<SharePartitionKey, Lock>>>);

#[derive(Debug, Default)]
struct Lock {
    mutex: Arc<tokio::sync::Mutex<()>>,
    /// The holder and the waiters.
    users: usize,
}

/// Releases its lock when it is dropped.
#[derive(Debug)]
pub(super) struct KeyGuard {
    locks: KeyLocks,
    key: SharePartitionKey,
    held: Option<OwnedMutexGuard<()>>,
}

impl KeyLocks {
    pub(super) async fn lock(&self, key: &SharePartitionKey) -> KeyGuard {
        let mutex = {
            let mut locks = self.0.lock();
            let lock = locks.entry(key.clone()).or_default();
            lock.users += 1;
            Arc::clone(&lock.mutex)
        };

        // Created before the wait, so that a canceled waiter is no longer counted.
        let mut guard = KeyGuard { locks: self.clone(), key: key.clone(), held: None };
        guard.held = Some(mutex.lock_owned().await);
        guard
    }
}

impl Drop for KeyGuard {
    fn drop(&mut self) {
        drop(self.held.take());
        let mut locks = self.locks.0.lock();
        let Some(lock) = locks.get_mut(&self.key) else { return };
        lock.users -= 1;
        if lock.users == 0 {
            locks.remove(&self.key);
        }
    }
}

#[cfg(test)]
mod tests {
    use futures::FutureExt as _;
    use ottla_wire::Uuid;

    use super::*;

    #[test]
    fn a_lock_is_removed_with_its_last_user() {
        let locks = KeyLocks::default();
        let key = SharePartitionKey { group: "g".into(), topic_id: Uuid::ZERO, partition: 0 };
        let guard = locks.lock(&key).now_or_never().unwrap();
        for _ in 0..2 {
            assert!(locks.lock(&key).now_or_never().is_none());
        }
        drop(guard);
        assert!(locks.0.lock().is_empty());
    }
}
