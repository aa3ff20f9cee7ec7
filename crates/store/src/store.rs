//! The operations that Ottla needs from an object store.

use std::fmt::Debug;
use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::BoxFuture;

use crate::error::if_found;
use crate::limits::DEFAULT_UPLOAD_BUDGET_BYTES;
use crate::page::PageBuilder;

/// The outcome of a store operation, after its retries. It fails once it stops making progress.
pub type StoreFuture<'a, T> = BoxFuture<'a, Result<T, StoreError>>;

/// A bucket, container or directory. Keys are complete: the caller adds the prefix.
///
/// A write that succeeds is durable. A write that fails may still take effect, even later.
pub trait Store: Debug + Send + Sync {
    /// Writes a small object, replacing any with that key.
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()>;

    /// Writes a small object unless the key exists. [`StoreErrorKind::AlreadyExists`] can also mean that an
    /// earlier attempt of this call succeeded, or that a concurrent write is in progress.
    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()>;

    /// Writes an object of any size, with bounded memory.
    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()>;

    /// Reads a whole object. One that is larger than `max_bytes` is [`StoreErrorKind::Corrupt`].
    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes>;

    /// Reads exactly this range, which may be empty. A shorter object is [`StoreErrorKind::Corrupt`].
    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes>;

    /// Deletes any number of objects, in any order. A missing object is no error, but a missing bucket is.
    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()>;

    /// The sorted keys that start with `directory`, which ends with a slash.
    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>>;

    /// The first `limit` objects below `directory` whose keys are greater than `after`, a complete key that
    /// need not exist. A limit of 0 counts as 1.
    ///
    /// Some servers sort a slash before all other characters. So the name of a subdirectory must not be the
    /// start of another name next to it.
    ///
    /// The default implementation is for test doubles: it lists all keys and reports no modification times.
    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        Box::pin(async move {
            let mut page = PageBuilder::new(after, limit);
            for key in self.list(directory).await? {
                page.offer(key, None);
            }
            Ok(page.finish())
        })
    }

    /// The size and time of an object, or `None` if the store confirms that it does not exist.
    ///
    /// The default implementation is for test doubles: it reads the object and reports no modification time.
    fn stat<'a>(&'a self, key: &'a str) -> StoreFuture<'a, Option<ObjectMetadata>> {
        Box::pin(async move {
            let data = if_found(self.get(key, usize::MAX).await)?;
            Ok(data.map(|data| ObjectMetadata { size: data.len() as u64, modified_ms: None }))
        })
    }

    /// The memory for data in flight to the store, at least 8 MiB. All calls of [`Store::upload`] share it.
    /// A caller of [`Store::put`] or [`Store::create`] owns the buffers, and must keep them within it.
    fn upload_budget_bytes(&self) -> usize {
        DEFAULT_UPLOAD_BUDGET_BYTES
    }

    /// How many calls of [`Store::put`] with this size are worth running at once. It shrinks on a slow link,
    /// where further writes would only wait.
    fn concurrent_writes(&self, _bytes: usize) -> usize {
        usize::MAX
    }
}

/// One page of a listing.
#[derive(Debug, Clone, Default, PartialEq, Eq)]
pub struct ObjectPage {
    /// Sorted by key. A short or empty page is not necessarily the last.
    pub objects: Vec<ListedObject>,
    /// The key after which the next page starts, or `None` on the last page.
    pub next: Option<String>,
}

/// An object in a listing.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct ListedObject {
    /// The complete key.
    pub key: String,
    /// See [`ObjectMetadata::modified_ms`].
    pub modified_ms: Option<i64>,
}

/// The attributes of an object.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub struct ObjectMetadata {
    /// Its length in bytes.
    pub size: u64,
    /// The time of its last write by the store's clock, in Unix milliseconds, if the store reports one.
    /// It may be rounded to seconds.
    pub modified_ms: Option<i64>,
}

/// The content of an upload.
pub trait UploadSource: Send + Sync {
    /// Its length in bytes.
    fn size(&self) -> u64;

    /// Reads exactly this range. May wait for a disk.
    ///
    /// # Errors
    /// The range cannot be read in full.
    fn read(&self, range: Range<u64>) -> io::Result<Bytes>;
}

/// A failed store operation.
#[derive(Debug, Clone, PartialEq, Eq, thiserror::Error)]
#[error("{message}")]
pub struct StoreError {
    /// The cause.
    pub kind: StoreErrorKind,
    /// Names the object, the problem and a fix. It contains no credentials.
    pub message: String,
}

/// Why a store operation failed.
#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub enum StoreErrorKind {
    /// The object does not exist.
    NotFound,
    /// The bucket, container or root directory does not exist.
    BucketNotFound,
    /// A conditional write found an object.
    AlreadyExists,
    /// The credentials are missing, wrong, expired or lack a permission.
    AccessDenied,
    /// The store asks for fewer requests.
    Throttled,
    /// The object is shorter or longer than expected.
    Corrupt,
    /// Anything else, such as a timeout or a server error.
    Unavailable,
}
