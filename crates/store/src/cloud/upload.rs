//! Uploads in parallel parts. A part is read only after its memory is reserved.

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
use crate::limits::{PART_BYTES, blocking, within};
use crate::{StoreError, UploadSource, key, source};

const PARALLEL_PARTS: usize = 4;
/// The limit of S3 and GCS.
const MAX_PARTS: u64 = 10_000;

/// A multipart upload that is aborted if it is dropped while open.
struct Multipart {
    bucket: Arc<Bucket>,
    source: Arc<dyn UploadSource>,
    path: Path,
    id: MultipartId,
    open: bool,
}

pub(super) async fn run(
    bucket: &Arc<Bucket>,
    key: &str,
    source: Arc<dyn UploadSource>,
) -> Result<(), StoreError> {
    let size = source.size();
    let timeout = bucket.timeouts.upload(size);
    if size <= PART_BYTES {
        let (data, _memory) = within(timeout, load(bucket, source, 0..size)).await?;
        return bucket.put(key, data, PutMode::Overwrite).await;
    }
    let path = key::parse(key)?;
    let start = || bucket.client.create_multipart_opts(&path, bucket.attributes.clone().into());
    let id = bucket.writes.call(start).await?;
    let mut upload = Multipart { bucket: Arc::clone(bucket), source, path, id, open: true };
    let outcome = within(timeout, upload.send(size)).await;
    upload.open = outcome.is_err();
    if let Some(abort) = upload.abort() {
        // The first error is the one to report. The bucket's lifecycle rule covers a failed abort.
        let _ = abort.await;
    }
    outcome
}

impl Multipart {
    async fn send(&self, size: u64) -> Result<(), StoreError> {
        let ranges = source::parts(size, PART_BYTES.max(size.div_ceil(MAX_PARTS))).enumerate();
        let parts = stream::iter(ranges).map(|(index, range)| self.send_part(index, range));
        let mut parts: Vec<_> = parts.buffer_unordered(PARALLEL_PARTS).try_collect().await?;
        parts.sort_unstable_by_key(|(index, _)| *index);
        let parts: Vec<_> = parts.into_iter().map(|(_, part)| part).collect();
        let complete = || self.bucket.client.complete_multipart(&self.path, &self.id, parts.clone());
        self.bucket.writes.call(complete).await.map(drop)
    }

    async fn send_part(&self, index: usize, range: Range<u64>) -> Result<(usize, PartId), StoreError> {
        let (data, _memory) = load(&self.bucket, Arc::clone(&self.source), range).await?;
        let put = || self.bucket.client.put_part(&self.path, &self.id, index, data.clone().into());
        Ok((index, self.bucket.writes.call(put).await?))
    }

    /// Aborts in a task, which continues if the upload's future is dropped.
    fn abort(&mut self) -> Option<JoinHandle<Result<(), StoreError>>> {
        if !std::mem::take(&mut self.open) {
            return None;
        }
        let (bucket, path, id) = (Arc::clone(&self.bucket), self.path.clone(), self.id.clone());
        Some(
            Handle::try_current()
                .ok()?
                .spawn(async move { bucket.writes.call(|| bucket.client.abort_multipart(&path, &id)).await }),
        )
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
    within(bucket.timeouts.operation, read).await
}
