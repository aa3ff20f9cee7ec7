//! S3, Google Cloud Storage and Azure Blob Storage through the `object_store` crate.
//!
//! The library encodes and signs requests. Transport, retries, limits and the choice of credentials are ours.

mod azure;
mod body;
mod bucket;
mod classify;
mod clients;
mod credentials;
mod dialer;
mod error_detail;
mod gcs;
mod http;
mod last_token;
mod progress;
mod retry;
mod s3;
mod tls;
mod upload;
mod window;

use std::fmt;
use std::ops::Range;
use std::sync::Arc;

use bucket::Bucket;
use bytes::Bytes;
use futures::TryFutureExt;
use object_store::PutMode;

use crate::config::CloudConfig;
use crate::error::{describe, name_deletion};
use crate::extent::ReadRange;
use crate::{
    ObjectMetadata, ObjectPage, Store, StoreConfig, StoreConfigError, StoreError, StoreFuture, UploadSource,
};

pub(crate) struct CloudStore {
    bucket: Arc<Bucket>,
    location: String,
}

impl CloudStore {
    pub(crate) fn new(cloud: &CloudConfig, config: &StoreConfig) -> Result<Self, StoreConfigError> {
        Ok(Self { bucket: Arc::new(Bucket::new(cloud, config)?), location: config.backend.location() })
    }

    fn with_error_context<'a, T>(
        &'a self,
        verb: &'a str,
        key: &'a str,
        operation: impl Future<Output = Result<T, StoreError>> + Send + 'a,
    ) -> StoreFuture<'a, T> {
        Box::pin(operation.map_err(move |error| describe(&error, verb, &self.location, key)))
    }
}

impl fmt::Debug for CloudStore {
    fn fmt(&self, formatter: &mut fmt::Formatter<'_>) -> fmt::Result {
        formatter.debug_tuple("CloudStore").field(&self.location).finish()
    }
}

impl Store for CloudStore {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.with_error_context("write", key, self.bucket.put(key, data, PutMode::Overwrite))
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.with_error_context("create", key, self.bucket.put(key, data, PutMode::Create))
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        self.with_error_context("upload", key, upload::run(&self.bucket, key, source))
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.with_error_context("read", key, self.bucket.read(key, ReadRange::Whole { max_bytes }))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.with_error_context("read", key, self.bucket.read(key, ReadRange::Range(range)))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        const CONCURRENT_BATCHES: usize = 8;
        Box::pin(async move {
            let batch_size = self.bucket.delete_batch_size();
            for round in keys.chunks(batch_size * CONCURRENT_BATCHES) {
                let mut batches = Vec::new();
                for batch in round.chunks(batch_size) {
                    let (verb, first) = name_deletion(batch);
                    batches.push(self.with_error_context(verb, first, self.bucket.delete(batch)));
                }
                futures::future::try_join_all(batches).await?;
            }
            Ok(())
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.with_error_context(
            "list",
            directory,
            self.bucket.list(directory, None, usize::MAX).map_ok(ObjectPage::into_keys),
        )
    }

    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        self.with_error_context("list", directory, self.bucket.list(directory, after, limit))
    }

    fn stat<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<ObjectMetadata>> {
        self.with_error_context("look up", key, self.bucket.stat(key))
    }

    fn upload_budget_bytes(&self) -> usize {
        self.bucket.upload_budget_bytes
    }

    fn concurrent_writes(&self, bytes: usize) -> usize {
        self.bucket.window.capacity(bytes)
    }
}
