//! A store for tests and simulations.

use std::collections::BTreeMap;
use std::ops::{Bound, Range};
use std::sync::Arc;

use bytes::Bytes;
use parking_lot::Mutex;

use crate::error::failure;
use crate::extent::ReadRange;
use crate::page::PageBuilder;
use crate::{
    ObjectMetadata, ObjectPage, Store, StoreError, StoreErrorKind, StoreFuture, UploadSource, source,
};

/// Keeps objects in a map. Each operation takes effect and completes on its first poll, without a runtime.
#[derive(Debug, Default)]
pub struct MemoryStore {
    /// The objects by key.
    pub objects: Mutex<BTreeMap<String, Bytes>>,
    /// The store's clock in Unix milliseconds. While it is `None`, new objects have no time.
    pub now_ms: Mutex<Option<i64>>,
    /// The modification times by key.
    pub modified_ms: Mutex<BTreeMap<String, i64>>,
}

impl MemoryStore {
    fn record_time(&self, key: &str) {
        let mut times = self.modified_ms.lock();
        times.remove(key);
        times.extend(self.now_ms.lock().map(|now| (key.to_owned(), now)));
    }

    fn time_of(&self, key: &str) -> Option<i64> {
        self.modified_ms.lock().get(key).copied()
    }

    async fn read(&self, key: &str, extent: ReadRange) -> Result<Bytes, StoreError> {
        if extent.is_empty() {
            return Ok(Bytes::new());
        }

        let failed = |kind, cause: &str| failure(kind, format!("failed to read {key}: {cause}"));
        let objects = self.objects.lock();
        let data = objects.get(key).ok_or_else(|| failed(StoreErrorKind::NotFound, "no such object"))?;

        let (start, length) =
            extent.resolve_bounds(data.len() as u64).map_err(|error| failed(error.kind, &error.message))?;
        let start = usize::try_from(start).expect("the position is within the data");
        Ok(data.slice(start..start + length))
    }
}

impl Store for MemoryStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            self.objects.lock().insert(key.to_owned(), data);
            self.record_time(key);
            Ok(())
        })
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let mut objects = self.objects.lock();
            if objects.contains_key(key) {
                return Err(failure(StoreErrorKind::AlreadyExists, format!("{key} already exists")));
            }

            objects.insert(key.to_owned(), data);
            self.record_time(key);
            Ok(())
        })
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        Box::pin(async move { self.put(key, source::read(&*source, 0..source.size())?).await })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        Box::pin(self.read(key, ReadRange::Whole { max_bytes }))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(self.read(key, ReadRange::Range(range)))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let mut objects = self.objects.lock();
            for key in keys {
                objects.remove(key);
                self.modified_ms.lock().remove(key);
            }
            Ok(())
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        Box::pin(async move {
            Ok(self.objects.lock().keys().filter(|key| key.starts_with(directory)).cloned().collect())
        })
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        Box::pin(async move {
            let objects = self.objects.lock();
            let start = Bound::Excluded(after.unwrap_or_default().max(directory));
            let keys = objects.range::<str, _>((start, Bound::Unbounded)).map(|(key, _)| key);

            let mut page = PageBuilder::new(after, limit);
            for key in keys.take_while(|key| key.starts_with(directory)) {
                if page.is_full() {
                    return Ok(page.finish_early());
                }
                page.offer(key.clone(), self.time_of(key));
            }
            Ok(page.finish())
        })
    }

    fn stat<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<ObjectMetadata>> {
        Box::pin(async move {
            let size = self.objects.lock().get(key).map(|data| data.len() as u64);
            Ok(size.map(|size| ObjectMetadata { size, modified_ms: self.time_of(key) }))
        })
    }
}
