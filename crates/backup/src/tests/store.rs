//! A store in memory that counts its traffic and can misbehave.

use std::ops::Range;
use std::sync::Arc;
use std::task::Poll;

use bytes::Bytes;
use ottla_store::{MemoryStore, Store, StoreError, StoreErrorKind, StoreFuture, UploadSource};
use parking_lot::Mutex;

#[derive(Debug, Default)]
pub struct TestStore {
    pub memory: MemoryStore,
    pub puts: Mutex<u64>,
    /// The bytes of all ranged reads.
    pub range_bytes: Mutex<u64>,
    pub ignores_conditions: Mutex<bool>,
    /// Writes and deletes of keys with this text are denied.
    pub denied: Mutex<Option<&'static str>>,
    pub denies_reads: Mutex<bool>,
    /// A key that is listed, although its object is deleted.
    pub stale_listing: Mutex<Option<String>>,
    /// The keys to delete just before the next read of a key with this text.
    pub deleted_before_read: Mutex<Option<(&'static str, Vec<String>)>>,
    pub upload_budget_bytes: Mutex<Option<usize>>,
    pub concurrent_writes: Mutex<Option<usize>>,
    /// The write of a pack fails after this many have succeeded, once.
    pub packs_before_failure: Mutex<Option<usize>>,
    /// Writes of packs never end once this many packs are stored or on their way.
    pub packs_before_stall: Mutex<Option<usize>>,
    pub max_concurrent_puts: Mutex<u64>,
    running_puts: Mutex<u64>,
}

impl TestStore {
    /// Flips one bit of an object. A second call repairs it.
    pub fn flip(&self, key: &str, position: usize) {
        let mut objects = self.memory.objects.lock();
        let mut content = objects[key].to_vec();
        content[position] ^= 2;
        objects.insert(key.to_owned(), content.into());
    }

    pub fn remove(&self, key: &str) {
        self.memory.objects.lock().remove(key).unwrap();
    }

    fn check_allowed(&self, key: &str) -> Result<(), StoreError> {
        if self.denied.lock().is_some_and(|pattern| key.contains(pattern)) {
            return Err(StoreError { kind: StoreErrorKind::AccessDenied, message: format!("{key}: denied") });
        }
        Ok(())
    }

    fn check_pack_limit(&self, key: &str) -> Result<(), StoreError> {
        let mut left = self.packs_before_failure.lock();
        let Some(count) = left.filter(|_| key.contains("/packs/")) else { return Ok(()) };
        *left = count.checked_sub(1);
        match count {
            0 => Err(StoreError { kind: StoreErrorKind::Unavailable, message: format!("{key}: timed out") }),
            _ => Ok(()),
        }
    }

    fn stalls(&self, key: &str) -> bool {
        let mut left = self.packs_before_stall.lock();
        let Some(count) = left.filter(|_| key.contains("/packs/")) else { return false };
        *left = Some(count.saturating_sub(1));
        count == 0
    }

    fn begin_put(&self) {
        let mut running = self.running_puts.lock();
        let mut peak = self.max_concurrent_puts.lock();
        *running += 1;
        *peak = (*peak).max(*running);
    }
}

/// Lets the caller's other requests start.
pub async fn yield_once() {
    let mut has_yielded = false;
    std::future::poll_fn(|context| {
        if std::mem::replace(&mut has_yielded, true) {
            return Poll::Ready(());
        }
        context.waker().wake_by_ref();
        Poll::Pending
    })
    .await;
}

impl Store for TestStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        *self.puts.lock() += 1;
        Box::pin(async move {
            self.check_allowed(key)?;
            self.check_pack_limit(key)?;
            if self.stalls(key) {
                std::future::pending::<()>().await;
            }

            self.begin_put();
            yield_once().await;
            *self.running_puts.lock() -= 1;
            self.memory.put(key, data).await
        })
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        *self.puts.lock() += 1;
        if let Err(denied) = self.check_allowed(key) {
            return Box::pin(std::future::ready(Err(denied)));
        }

        if *self.ignores_conditions.lock() {
            self.memory.put(key, data)
        } else {
            self.memory.create(key, data)
        }
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        *self.puts.lock() += 1;
        self.memory.upload(key, source)
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        if *self.denies_reads.lock() {
            let denied = StoreError { kind: StoreErrorKind::AccessDenied, message: format!("{key}: denied") };
            return Box::pin(std::future::ready(Err(denied)));
        }
        if let Some((_, keys)) = self.deleted_before_read.lock().take_if(|(text, _)| key.contains(*text)) {
            for key in keys.iter() {
                self.remove(key);
            }
        }
        self.memory.get(key, max_bytes)
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        *self.range_bytes.lock() += range.end - range.start;
        self.memory.get_range(key, range)
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            keys.iter().try_for_each(|key| self.check_allowed(key))?;
            self.memory.delete(keys).await
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        Box::pin(async move {
            let mut keys = self.memory.list(directory).await?;
            keys.extend(self.stale_listing.lock().clone().filter(|key| key.starts_with(directory)));
            Ok(keys)
        })
    }

    fn concurrent_writes(&self, _: usize) -> usize {
        self.concurrent_writes.lock().unwrap_or(usize::MAX)
    }

    fn upload_budget_bytes(&self) -> usize {
        self.upload_budget_bytes.lock().unwrap_or(256 << 20)
    }
}
