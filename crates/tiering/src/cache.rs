//! One bounded memory cache for everything that is downloaded. Concurrent readers share a download.
//!
//! Prefetched entries that have not been used yet take at most two thirds of the cache, and are evicted last.

use std::collections::BTreeMap;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{BoxFuture, Shared};
use ottla_wire::Uuid;
use parking_lot::Mutex;

use crate::TieringError;

/// The bytes charged per entry in addition to its content.
const OVERHEAD: usize = 512;

pub(crate) type Download = BoxFuture<'static, Result<Bytes, TieringError>>;

/// A segment's ID and a part of it.
pub(crate) type CacheKey = (Uuid, Part);

#[derive(Debug, Clone, Copy, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum Part {
    Manifest,
    OffsetIndex,
    TimeIndex,
    TransactionIndex,
    /// The bytes that a read downloaded beyond its last batch, which ends at this position.
    Remainder(u64),
    /// A small block of an uncompressed segment.
    SmallBlock(u64),
    Block(u64),
}

/// Runs a download in the background. It must not poll the download before it returns.
pub type Spawner = Box<dyn Fn(BoxFuture<'static, ()>) + Send + Sync>;

pub(crate) struct BlockCache {
    spawn: Spawner,
    capacity: usize,
    state: Mutex<Entries>,
}

#[derive(Debug, Default)]
struct Entries {
    by_key: BTreeMap<CacheKey, Entry>,
    eviction_order: BTreeMap<(bool, u64), CacheKey>,
    bytes: usize,
    prefetched_bytes: usize,
    clock: u64,
    /// The value of `clock` when unused prefetched entries were last unpinned.
    unpinned_at: u64,
}

#[derive(Debug)]
struct Entry {
    content: Shared<Download>,
    bytes: usize,
    is_prefetched: bool,
    used_at: u64,
}

impl BlockCache {
    pub(crate) fn new(capacity: usize, spawn: Spawner) -> Arc<Self> {
        Arc::new(Self { spawn, capacity, state: Mutex::default() })
    }

    pub(crate) fn bytes(&self) -> usize {
        self.state.lock().bytes
    }

    pub(crate) fn read_ahead_budget(&self) -> usize {
        self.capacity / 3 * 2
    }

    /// The cached content, or else the result of `download`, which has about `bytes`.
    pub(crate) async fn get(
        self: &Arc<Self>,
        key: CacheKey,
        bytes: usize,
        download: Download,
    ) -> Result<Bytes, TieringError> {
        let content = {
            let mut state = self.state.lock();
            let usable = state.remove(&key).filter(|entry| !matches!(entry.content.peek(), Some(Err(_))));
            let entry = usable.unwrap_or_else(|| self.start(key, bytes, download));
            let content = entry.content.clone();
            state.insert(key, Entry { is_prefetched: false, ..entry }, self.capacity);
            content
        };
        content.await
    }

    /// Spawns the download, so that it completes and frees its connection even if the read is canceled.
    fn start(self: &Arc<Self>, key: CacheKey, bytes: usize, download: Download) -> Entry {
        let content = download.shared();
        let cache = Arc::clone(self);
        (self.spawn)(content.clone().map(move |_| cache.on_download_finished(key)).boxed());
        Entry { content, bytes: bytes + OVERHEAD, is_prefetched: true, used_at: 0 }
    }

    /// The content, if it has been downloaded.
    pub(crate) fn peek(&self, key: &CacheKey) -> Option<Bytes> {
        self.state.lock().by_key.get(key)?.content.peek()?.clone().ok()
    }

    /// Whether the entry is cached or being downloaded.
    pub(crate) fn contains(&self, key: &CacheKey) -> bool {
        self.state.lock().by_key.contains_key(key)
    }

    /// Adds content that the caller has downloaded.
    pub(crate) fn put(&self, key: CacheKey, content: Bytes) {
        let bytes = content.len() + OVERHEAD;
        let download: Download = Box::pin(std::future::ready(Ok(content)));
        let entry = Entry { content: download.shared(), bytes, is_prefetched: false, used_at: 0 };

        let mut state = self.state.lock();
        state.remove(&key);
        state.insert(key, entry, self.capacity);
    }

    /// Removes and returns what [`Self::put`] has added.
    pub(crate) fn take(&self, key: &CacheKey) -> Option<Bytes> {
        let entry = self.state.lock().remove(key)?;
        entry.content.now_or_never()?.ok()
    }

    /// Prefetches an entry if the read-ahead limit allows. An existing entry is marked as recently used,
    /// because its reader is still active.
    pub(crate) fn read_ahead(self: &Arc<Self>, key: CacheKey, bytes: usize, download: Download) {
        let mut state = self.state.lock();
        if let Some(entry) = state.remove(&key) {
            state.insert(key, entry, self.capacity);
        } else if state.prefetched_bytes + bytes <= self.read_ahead_budget() {
            state.insert(key, self.start(key, bytes, download), self.capacity);
        }
    }

    /// Prefetches adjacent entries, each given with its length, in one request if all fit within the
    /// read-ahead limit. Returns false if any of them exists.
    pub(crate) fn read_ahead_together(
        self: &Arc<Self>,
        parts: &[(CacheKey, usize)],
        download: Download,
    ) -> bool {
        let mut state = self.state.lock();
        if parts.iter().any(|(key, _)| state.by_key.contains_key(key)) {
            return false;
        }

        if state.prefetched_bytes + parts.iter().map(|(_, bytes)| *bytes).sum::<usize>()
            <= self.read_ahead_budget()
        {
            let shared_download = download.shared();
            let mut start = 0;
            for &(key, bytes) in parts {
                // A copy, so that evicting one entry frees its memory.
                let extract_part = move |all: Bytes| {
                    Bytes::copy_from_slice(all.get(start..start + bytes).unwrap_or_default())
                };
                let part = shared_download.clone().map(move |all| all.map(extract_part)).boxed();
                state.insert(key, self.start(key, bytes, part), self.capacity);
                start += bytes;
            }
        }

        true
    }

    /// Drops all parts of a segment.
    pub(crate) fn invalidate(&self, id: Uuid) {
        let mut state = self.state.lock();
        let parts = (id, Part::Manifest)..=(id, Part::Block(u64::MAX));
        while let Some(key) = state.by_key.range(parts.clone()).next().map(|(key, _)| *key) {
            state.remove(&key);
        }
    }

    /// Removes the eviction protection of entries that were prefetched before the previous call and are still
    /// unused.
    pub(crate) fn unpin_unused_prefetches(&self) {
        let mut state = self.state.lock();
        let old = state.eviction_order.range((true, 0)..=(true, state.unpinned_at));
        for key in old.map(|(_, key)| *key).collect::<Vec<_>>() {
            let Some(entry) = state.remove(&key) else { continue };
            let is_pending = entry.content.peek().is_none();
            state.insert(key, Entry { is_prefetched: is_pending, ..entry }, self.capacity);
        }
        state.unpinned_at = state.clock;
    }

    /// Counts a finished download with its real size, or drops a failed one.
    fn on_download_finished(&self, key: CacheKey) {
        let mut state = self.state.lock();
        let Some(mut entry) = state.remove(&key) else { return };
        match entry.content.peek() {
            Some(Ok(content)) => entry.bytes = content.len() + OVERHEAD,
            Some(Err(_)) => return,
            None => {}
        }
        state.insert(key, entry, self.capacity);
    }
}

impl Entries {
    fn insert(&mut self, key: CacheKey, mut entry: Entry, capacity: usize) {
        while self.bytes + entry.bytes > capacity
            && let Some(oldest) = self.eviction_order.values().next().copied()
        {
            self.remove(&oldest);
        }

        self.clock += 1;
        entry.used_at = self.clock;
        self.bytes += entry.bytes;
        self.prefetched_bytes += if entry.is_prefetched { entry.bytes } else { 0 };
        self.eviction_order.insert((entry.is_prefetched, entry.used_at), key);
        self.by_key.insert(key, entry);
    }

    fn remove(&mut self, key: &CacheKey) -> Option<Entry> {
        let entry = self.by_key.remove(key)?;
        self.eviction_order.remove(&(entry.is_prefetched, entry.used_at));
        self.bytes -= entry.bytes;
        self.prefetched_bytes -= if entry.is_prefetched { entry.bytes } else { 0 };
        Some(entry)
    }
}
