//! Uploads as many parts in parallel as the memory budget allows.
//!
//! A part is read only after its memory is reserved. Each upload waits for one part at a time, so uploads
//! take turns and each reads its file in order.

use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::{StreamExt, TryStreamExt, stream};
use object_store::multipart::PartId;
use object_store::path::Path;
use object_store::{MultipartId, PutMode};
use tokio::runtime::Handle;
use tokio::sync::OwnedSemaphorePermit;
use tokio::task::JoinHandle;

use super::bucket::Bucket;
use super::clients::Client;
use crate::limits::{PART_BYTES, blocking, run_with_timeout};
use crate::{StoreError, StoreFuture, UploadSource, key, source};

/// The limit of S3 and GCS.
const MAX_PARTS: u64 = 10_000;

/// A multipart upload that is aborted if it is dropped while open.
struct Multipart {
    bucket: Arc<Bucket>,
    client: Arc<dyn Client>,
    source: Arc<dyn UploadSource>,
    path: Path,
    id: MultipartId,
    open: bool,
}

struct LoadedPart {
    index: usize,
    data: Bytes,
    _memory: OwnedSemaphorePermit,
}

pub(super) async fn run(
    bucket: &Arc<Bucket>,
    key: &str,
    source: Arc<dyn UploadSource>,
) -> Result<(), StoreError> {
    let size = source.size();
    if size <= PART_BYTES {
        let (data, _memory) = with_upload_timeout(bucket, size, load(bucket, source, 0..size)).await?;
        return bucket.put(key, data, PutMode::Overwrite).await;
    }

    let outcome = run_multipart(bucket, key, Arc::clone(&source)).await;
    if bucket.clients.enable_checksums_on_demand(&outcome) {
        return run_multipart(bucket, key, source).await;
    }
    outcome
}

async fn run_multipart(
    bucket: &Arc<Bucket>,
    key: &str,
    source: Arc<dyn UploadSource>,
) -> Result<(), StoreError> {
    let path = key::parse(key)?;
    let client = bucket.clients.for_write();
    let start = || client.create_multipart_opts(&path, bucket.attributes.clone().into());
    let id = bucket.writes.call(start).await?;

    let size = source.size();
    let mut upload = Multipart { bucket: Arc::clone(bucket), client, source, path, id, open: true };
    let outcome = with_upload_timeout(bucket, size, upload.send(size)).await;

    upload.open = outcome.is_err();
    if let Some(abort) = upload.abort() {
        // The first error is the one to report. The bucket's lifecycle rule covers a failed abort.
        let _ = abort.await;
    }
    outcome
}

/// Each request has a timeout of its own. This one limits the wait for memory while no write makes progress.
async fn with_upload_timeout<T>(
    bucket: &Bucket,
    size: u64,
    work: impl Future<Output = Result<T, StoreError>>,
) -> Result<T, StoreError> {
    bucket.writes.since_progress.timeout(bucket.timeouts.upload(size), work).await
}

impl Multipart {
    async fn send(&self, size: u64) -> Result<(), StoreError> {
        let mut parts = self.send_parts(size).await?;

        parts.sort_unstable_by_key(|(index, _)| *index);
        let parts: Vec<_> = parts.into_iter().map(|(_, part)| part).collect();
        let complete = || self.client.complete_multipart(&self.path, &self.id, parts.clone());
        self.bucket.writes.call(complete).await.map(drop)
    }

    /// Boxed, so that the `Send` check of the calling `async fn` need not relate the lifetimes in the stream.
    fn send_parts(&self, size: u64) -> StoreFuture<'_, Vec<(usize, PartId)>> {
        let ranges = source::parts(size, PART_BYTES.max(size.div_ceil(MAX_PARTS))).enumerate();
        let loaded = stream::iter(ranges).then(move |(index, range)| self.load_part(index, range));
        let sent = loaded.map_ok(move |part| self.send_part(part)).try_buffer_unordered(usize::MAX);
        Box::pin(sent.try_collect::<Vec<_>>())
    }

    async fn load_part(&self, index: usize, range: Range<u64>) -> Result<LoadedPart, StoreError> {
        let (data, memory) = load(&self.bucket, Arc::clone(&self.source), range).await?;
        Ok(LoadedPart { index, data, _memory: memory })
    }

    async fn send_part(&self, part: LoadedPart) -> Result<(usize, PartId), StoreError> {
        let put = || self.client.put_part(&self.path, &self.id, part.index, part.data.clone().into());
        let id = self.bucket.window.send(part.data.len(), self.bucket.writes.call(put)).await?;
        Ok((part.index, id))
    }

    /// Aborts in a task, which continues if the upload's future is dropped.
    fn abort(&mut self) -> Option<JoinHandle<Result<(), StoreError>>> {
        if !std::mem::take(&mut self.open) {
            return None;
        }

        let bucket = Arc::clone(&self.bucket);
        let path = self.path.clone();
        let id = self.id.clone();
        Some(Handle::try_current().ok()?.spawn(async move {
            bucket.writes.call(|| bucket.clients.plain.abort_multipart(&path, &id)).await
        }))
    }
}

impl Drop for Multipart {
    fn drop(&mut self) {
        self.abort();
    }
}

async fn load(
    bucket: &Bucket,
    source: Arc<dyn UploadSource>,
    range: Range<u64>,
) -> Result<(Bytes, OwnedSemaphorePermit), StoreError> {
    let bytes =
        u32::try_from((range.end - range.start).min(bucket.upload_budget_bytes as u64)).unwrap_or(u32::MAX);
    let memory = bucket.upload_buffers.acquire(bytes).await?;
    let read = blocking(move || Ok((source::read(&*source, range)?, memory)));
    run_with_timeout(bucket.timeouts.operation, read).await
}
