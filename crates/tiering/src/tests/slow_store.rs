//! A store that counts its reads. Each is pending on its first poll, so reads overlap and can be canceled.

use std::task::Poll;

use ottla_store::{MemoryStore, Store, StoreFuture, UploadSource};

use super::*;

#[derive(Debug, Default)]
pub struct SlowStore {
    pub memory: MemoryStore,
    completed: Mutex<Vec<String>>,
    bytes: Mutex<usize>,
}

impl SlowStore {
    /// The number of completed reads of keys with this suffix.
    pub fn reads(&self, suffix: &str) -> usize {
        self.completed.lock().iter().filter(|key| key.ends_with(suffix)).count()
    }

    /// The bytes of all completed reads.
    pub fn bytes(&self) -> usize {
        *self.bytes.lock()
    }

    fn delay<'a>(&'a self, key: &'a str, mut read: StoreFuture<'a, Bytes>) -> StoreFuture<'a, Bytes> {
        let mut is_first = true;
        Box::pin(std::future::poll_fn(move |context| {
            if std::mem::take(&mut is_first) {
                context.waker().wake_by_ref();
                return Poll::Pending;
            }

            self.completed.lock().push(key.to_owned());
            read.as_mut().poll(context).map(|read| read.inspect(|data| *self.bytes.lock() += data.len()))
        }))
    }
}

impl Store for SlowStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.memory.put(key, data)
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.memory.create(key, data)
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        self.memory.upload(key, source)
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.delay(key, self.memory.get(key, max_bytes))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.delay(key, self.memory.get_range(key, range))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        self.memory.delete(keys)
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.memory.list(directory)
    }
}
