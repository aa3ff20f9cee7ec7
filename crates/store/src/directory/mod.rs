//! A store in a directory, such as a network file system that all brokers mount.

mod files;

use std::io::Write;
use std::ops::Range;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use bytes::Bytes;
use files::{OverwriteMode, Root, io_failure};

use crate::error::{describe, name_deletion, unavailable};
use crate::extent::ReadRange;
use crate::limits::{self, CONCURRENT_READS, CONCURRENT_WRITES, FifoSemaphore, Timeouts};
use crate::page::PageBuilder;
use crate::{ObjectMetadata, ObjectPage, Store, StoreConfig, StoreError, StoreFuture, UploadSource, source};

/// Small enough to stay in the CPU cache between its read and its write.
const CHUNK_BYTES: u64 = 256 << 10;
/// The number of files deleted per directory sync and per operation timeout.
const DELETE_BATCH_SIZE: usize = 64;
/// The bytes of large writes that may share a slow network file system, and still finish in time.
const CONCURRENT_WRITE_BYTES: usize = 128 << 20;

#[derive(Debug)]
pub(crate) struct DirectoryStore {
    root: Root,
    location: String,
    timeouts: Timeouts,
    upload_budget_bytes: usize,
    reads: FifoSemaphore,
    writes: FifoSemaphore,
}

impl DirectoryStore {
    pub(crate) fn new(root: &Path, config: &StoreConfig) -> Self {
        Self {
            root: Root(root.into()),
            location: config.backend.location(),
            timeouts: config.timeouts,
            upload_budget_bytes: config.upload_budget_bytes,
            reads: FifoSemaphore::new(CONCURRENT_READS),
            writes: FifoSemaphore::new(CONCURRENT_WRITES),
        }
    }

    async fn run<T: Send + 'static>(
        &self,
        verb: &str,
        key: &str,
        limit: &FifoSemaphore,
        timeout: Duration,
        work: impl FnOnce(&Root, &str) -> Result<T, StoreError> + Send + 'static,
    ) -> Result<T, StoreError> {
        let root = self.root.clone();
        let owned_key = key.to_owned();
        let operation = async move {
            let permit = limit.acquire(1).await?;
            limits::blocking(move || {
                // A hung file system must not occupy more threads with each timeout.
                let _permit = permit;
                let outcome = work(&root, &owned_key);
                // If the root is not mounted, a missing file or an empty listing does not prove that objects
                // are gone.
                root.check().and(outcome)
            })
            .await
        };

        limits::run_with_timeout(timeout, operation)
            .await
            .map_err(|error| describe(&error, verb, &self.location, key))
    }

    fn write<'a>(&'a self, key: &'a str, data: Bytes, existing: OverwriteMode) -> StoreFuture<'a, ()> {
        Box::pin(self.run(
            "write",
            key,
            &self.writes,
            self.timeouts.file_write(data.len()),
            move |root, key| root.write(key, existing, |file| file.write_all(&data).map_err(io_failure)),
        ))
    }

    async fn read(&self, key: &str, extent: ReadRange) -> Result<Bytes, StoreError> {
        if extent.is_empty() {
            return Ok(Bytes::new());
        }
        let read = move |root: &Root, key: &str| root.read(key, &extent);
        self.run("read", key, &self.reads, self.timeouts.operation, read).await
    }
}

impl Store for DirectoryStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.write(key, data, OverwriteMode::Replace)
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.write(key, data, OverwriteMode::Keep)
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let size = source.size();
            let (caller, _waiting) = tokio::sync::oneshot::channel::<()>();
            let copy = move |root: &Root, key: &str| {
                root.write(key, OverwriteMode::Replace, |file| {
                    source::parts(size, CHUNK_BYTES).try_for_each(|range| {
                        file.write_all(&source::read(&*source, range)?).map_err(io_failure)?;
                        if caller.is_closed() { Err(unavailable("canceled")) } else { Ok(()) }
                    })
                })
            };

            self.run("upload", key, &self.writes, self.timeouts.upload(size), copy).await
        })
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        Box::pin(self.read(key, ReadRange::Whole { max_bytes }))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(self.read(key, ReadRange::Range(range)))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            for batch in keys.chunks(DELETE_BATCH_SIZE) {
                let (verb, first) = name_deletion(batch);
                let batch = batch.to_vec();
                let delete = move |root: &Root, _: &str| root.delete(&batch);
                self.run(verb, first, &self.writes, self.timeouts.operation, delete).await?;
            }
            Ok(())
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        Box::pin(self.run("list", directory, &self.reads, self.timeouts.operation, Root::list))
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        let after = after.map(str::to_owned);
        let list = move |root: &Root, directory: &str| {
            root.list_page(directory, PageBuilder::new(after.as_deref(), limit))
        };
        Box::pin(self.run("list", directory, &self.reads, self.timeouts.listing(), list))
    }

    fn stat<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<ObjectMetadata>> {
        Box::pin(self.run("look up", key, &self.reads, self.timeouts.operation, Root::stat))
    }

    fn concurrent_writes(&self, bytes: usize) -> usize {
        CONCURRENT_WRITE_BYTES / bytes.max(1)
    }

    fn upload_budget_bytes(&self) -> usize {
        self.upload_budget_bytes
    }
}
