//! The requests to a bucket or container, apart from multipart uploads.

use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::list::PaginatedListOptions;
use object_store::path::Path;
use object_store::{Attribute, Attributes, GetOptions, ObjectMeta, PutMode, PutOptions};

use super::clients::Clients;
use super::http::{Connector, StreamedRead};
use super::progress::RequestProgress;
use super::retry::RequestQueue;
use super::window::SendWindow;
use super::{azure, classify, gcs, s3};
use crate::config::{CloudConfig, Service};
use crate::error::{if_found, unavailable};
use crate::extent::ReadRange;
use crate::limits::{
    CONCURRENT_READS, CONCURRENT_WRITES, FifoSemaphore, PART_BYTES, Timeouts, run_with_timeout,
};
use crate::page::PageBuilder;
use crate::{ObjectMetadata, ObjectPage, StoreConfig, StoreConfigError, StoreError, StoreErrorKind, key};

/// The maximum preallocation for a response body.
const MAX_RESERVED_BYTES: usize = 16 << 20;

pub(super) struct Bucket {
    pub(super) clients: Clients,
    pub(super) attributes: Attributes,
    pub(super) timeouts: Timeouts,
    pub(super) upload_budget_bytes: usize,
    pub(super) upload_buffers: FifoSemaphore,
    pub(super) window: SendWindow,
    pub(super) writes: RequestQueue,
    reads: RequestQueue,
    deletion: Deletion,
    /// `None` is the server's default, usually 1,000.
    keys_per_request: Option<usize>,
}

enum Deletion {
    Bulk,
    /// On GCS, only the response to a single delete distinguishes a missing object from a missing bucket.
    Single,
    Azure(Box<azure::BlobDeleter>),
}

impl Bucket {
    pub(super) fn new(cloud: &CloudConfig, store: &StoreConfig) -> Result<Self, StoreConfigError> {
        let timeouts = store.timeouts;
        let http = Connector::new(cloud)?;
        let mut attributes = Attributes::new();
        let (clients, deletion) = match &cloud.service {
            Service::S3(config) => {
                if let Some(class) = config.storage_class.clone() {
                    attributes.insert(Attribute::StorageClass, class.into());
                }
                (s3::clients(cloud, config, http)?, Deletion::Bulk)
            }
            Service::Gcs(config) => {
                (Clients::single(Arc::new(gcs::client(cloud, config, &http)?)), Deletion::Single)
            }
            Service::Azure(config) => {
                let (client, deleter) = azure::client(cloud, config, http)?;
                (Clients::single(Arc::new(client)), Deletion::Azure(Box::new(deleter)))
            }
        };

        // Add one permit per part, so that multipart uploads cannot starve small writes.
        let parts = usize::try_from(store.upload_budget_bytes as u64 / PART_BYTES).unwrap_or_default();
        let writes = RequestQueue::new(CONCURRENT_WRITES + parts, timeouts);
        Ok(Self {
            clients,
            attributes,
            timeouts,
            upload_budget_bytes: store.upload_budget_bytes,
            upload_buffers: FifoSemaphore::new(store.upload_budget_bytes),
            window: SendWindow::new(store.upload_budget_bytes, timeouts, Arc::clone(&writes.since_progress)),
            writes,
            reads: RequestQueue::new(CONCURRENT_READS, timeouts),
            deletion,
            // Azure's default is 5,000, and its responses include the start key.
            keys_per_request: matches!(cloud.service, Service::Azure(_)).then_some(1001),
        })
    }

    pub(super) async fn put(&self, key: &str, data: Bytes, mode: PutMode) -> Result<(), StoreError> {
        let path = key::parse(key)?;
        let options = PutOptions { mode, attributes: self.attributes.clone(), ..PutOptions::default() };

        let outcome = self.send_put(&path, &data, &options).await;
        if self.clients.enable_checksums_on_demand(&outcome) {
            return self.send_put(&path, &data, &options).await;
        }
        outcome
    }

    async fn send_put(&self, path: &Path, data: &Bytes, options: &PutOptions) -> Result<(), StoreError> {
        let client = self.clients.for_write();
        let put = || client.put_opts(path, data.clone().into(), options.clone());
        self.window.send(data.len(), self.writes.call(put)).await.map(drop)
    }

    pub(super) async fn read(&self, key: &str, read_range: ReadRange) -> Result<Bytes, StoreError> {
        if read_range.is_empty() {
            return Ok(Bytes::new());
        }
        let path = key::parse(key)?;
        self.download(&path, &read_range).await.map(|(data, _)| data)
    }

    /// Reads one byte. The response to a HEAD request has no error code, so a missing bucket or a proxy's 404
    /// would be mistaken for a missing object.
    pub(super) async fn stat(&self, key: &str) -> Result<Option<ObjectMetadata>, StoreError> {
        let path = key::parse(key)?;
        let first_byte = ReadRange::Range(0..1);
        let empty_object = ReadRange::Whole { max_bytes: 0 };

        let mut outcome = self.download(&path, &first_byte).await;
        if outcome.as_ref().is_err_and(|error| error.kind == StoreErrorKind::Corrupt) {
            outcome = self.download(&path, &empty_object).await;
        }
        if_found(outcome.map(|(_, metadata)| metadata))
    }

    async fn download(
        &self,
        path: &Path,
        read_range: &ReadRange,
    ) -> Result<(Bytes, ObjectMetadata), StoreError> {
        let progress = self.reads.progress();
        self.reads.run_with(&progress, || self.read_once(path, read_range, &progress)).await
    }

    async fn read_once(
        &self,
        path: &Path,
        read_range: &ReadRange,
        progress: &RequestProgress,
    ) -> Result<(Bytes, ObjectMetadata), StoreError> {
        let mut options = GetOptions::default();
        options.extensions.insert(StreamedRead(read_range.clone()));
        if let ReadRange::Range(range) = read_range {
            options.range = Some(range.clone().into());
        }

        let response =
            self.clients.plain.get_opts(path, options).await.map_err(classify::object_store_error)?;
        let metadata = metadata(&response.meta);
        let (_, length) = read_range.resolve_bounds(metadata.size)?;

        let mut data = Vec::with_capacity(length.min(MAX_RESERVED_BYTES));
        let mut body = response.into_stream();
        while data.len() <= length
            && let Some(chunk) = body.try_next().await.map_err(classify::object_store_error)?
        {
            progress.advanced(data.len(), data.len() + chunk.len());
            data.extend_from_slice(&chunk);
        }

        if data.len() != length {
            return Err(unavailable(format!("received {} bytes, expected {length}", data.len())));
        }
        Ok((data.into(), metadata))
    }

    pub(super) fn delete_batch_size(&self) -> usize {
        if matches!(self.deletion, Deletion::Bulk) { 1000 } else { 1 }
    }

    pub(super) async fn delete(&self, batch: &[String]) -> Result<(), StoreError> {
        let paths = batch.iter().map(|key| key::parse(key)).collect::<Result<Vec<_>, _>>()?;
        self.writes.run(|| self.delete_once(paths.clone())).await
    }

    async fn delete_once(&self, paths: Vec<Path>) -> Result<(), StoreError> {
        if let Deletion::Azure(deleter) = &self.deletion {
            for path in &paths {
                if_found(deleter.delete(path).await)?;
            }
            return Ok(());
        }

        let mut outcomes = self.clients.plain.delete_stream(stream::iter(paths).map(Ok).boxed());
        while let Some(outcome) = outcomes.next().await {
            if_found(outcome.map_err(classify::object_store_error))?;
        }
        Ok(())
    }

    pub(super) async fn list(
        &self,
        directory: &str,
        after: Option<&str>,
        limit: usize,
    ) -> Result<ObjectPage, StoreError> {
        key::check_prefix(directory)?;

        // Some servers reject a start key outside the prefix.
        let offset = after.filter(|key| key.starts_with(directory)).map(str::to_owned);
        let options = PaginatedListOptions {
            offset,
            max_keys: self.keys_per_request,
            ..PaginatedListOptions::default()
        };
        run_with_timeout(
            self.timeouts.listing(),
            self.fill_page(directory, options, PageBuilder::new(after, limit)),
        )
        .await
    }

    /// Also works, with more requests, if the server ignores the start key (as Azurite does) or does not
    /// sort.
    async fn fill_page(
        &self,
        directory: &str,
        mut options: PaginatedListOptions,
        mut page: PageBuilder<'_>,
    ) -> Result<ObjectPage, StoreError> {
        let prefix = Some(directory).filter(|path| !path.is_empty());
        let mut is_sorted = true;
        loop {
            let list = || self.clients.plain.list_paginated(prefix, options.clone());
            let response = self.reads.call(list).await?;

            is_sorted &= response.result.objects.is_sorted_by(|a, b| a.location <= b.location);
            for object in response.result.objects {
                let modified_ms = metadata(&object).modified_ms;
                let key = String::from(object.location);
                // `object_store` strips the slash from the folder marker that a web console creates.
                if key.starts_with(directory) {
                    page.offer(key, modified_ms);
                }
            }

            match response.page_token.filter(|token| !token.is_empty()) {
                None => return Ok(page.finish()),
                token if token == options.page_token => {
                    return Err(unavailable("the server repeated a page"));
                }
                _ if is_sorted && page.is_full() => return Ok(page.finish_early()),
                token => options.page_token = token,
            }
        }
    }
}

fn metadata(object: &ObjectMeta) -> ObjectMetadata {
    // `object_store` reports a missing time as 1970.
    let modified_ms = Some(object.last_modified.timestamp_millis()).filter(|millis| *millis > 0);
    ObjectMetadata { size: object.size, modified_ms }
}
