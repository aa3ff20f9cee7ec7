//! Writes, deletes and downloads the objects of remote segments.

use std::io;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::future::try_join;
use ottla_log::compression::decompress_bounded;
use ottla_log::{EpochStart, Offset, RemotePrefix, SegmentExport, SegmentIndexes, segment_bytes};
use ottla_store::{Store, UploadSource};
use ottla_wire::Uuid;
use ottla_wire::batch::Compression;
use parking_lot::Mutex;

use crate::cache::{BlockCache, Download, Part, Spawner};
use crate::manifest::{self, MAX_MANIFEST_BYTES};
use crate::streams::ReadStreams;
use crate::{Manifest, RemoteSegment, SegmentKeys, TieringError};

/// Log bytes between the cached entries of an offset index. The index of 1 GiB then takes 128 KiB.
const INDEX_SPACING: i32 = 64 << 10;
/// How many blocks a long read-ahead gets with one request. Stores charge per request.
const BLOCKS_PER_REQUEST: u64 = 4;
/// The length of a [`Part::SmallBlock`], which matches the size of a share group's read.
pub(crate) const SMALL_BLOCK_BYTES: u64 = 256 << 10;
/// About how long a manifest is, in bytes.
const MANIFEST_BYTES: usize = 1024;

/// The remote segments of a cluster in an object store, with a cache.
pub struct SegmentStore {
    store: Arc<dyn Store>,
    prefix: String,
    pub(crate) cache: Arc<BlockCache>,
    pub(crate) streams: Mutex<ReadStreams>,
}

/// A segment whose manifest has been read.
pub(crate) struct OpenSegment {
    pub id: Uuid,
    pub offsets: Range<Offset>,
    pub epochs: Vec<EpochStart>,
    pub keys: SegmentKeys,
    pub manifest: Manifest,
}

impl SegmentStore {
    /// Stores segments under `prefix`, and caches up to `cache_bytes`.
    pub fn new(store: Arc<dyn Store>, prefix: String, cache_bytes: usize, spawn: Spawner) -> Self {
        let cache = BlockCache::new(cache_bytes, spawn);
        let streams = Mutex::new(ReadStreams::new(cache.read_ahead_budget()));
        Self { store, prefix, cache, streams }
    }

    /// The bytes in the cache, including downloads in progress.
    #[must_use]
    pub fn cached_bytes(&self) -> usize {
        self.cache.bytes()
    }

    /// Frees the read-ahead budget of inactive readers. Call it about every five seconds.
    pub fn unpin_unused_prefetches(&self) {
        self.cache.unpin_unused_prefetches();
        self.streams.lock().tick();
    }

    /// Writes a segment's objects, the manifest last.
    ///
    /// # Errors
    /// The store or the local file failed. Some objects may exist then.
    pub async fn upload(
        &self,
        segment: &RemoteSegment,
        export: SegmentExport,
        indexes: SegmentIndexes,
    ) -> Result<(), TieringError> {
        let keys = SegmentKeys::of(&self.prefix, segment)?;
        let (indexes, manifest) = manifest::render(segment, indexes);
        self.store.put(&keys.indexes, indexes).await?;
        self.store.upload(&keys.log, Arc::new(SegmentFile(export))).await?;
        Ok(self.store.put(&keys.manifest, manifest).await?)
    }

    /// Deletes the objects of segments.
    ///
    /// # Errors
    /// The store failed.
    pub async fn delete(&self, segments: &[Arc<RemoteSegment>]) -> Result<(), TieringError> {
        let mut keys = Vec::new();
        for segment in segments {
            let SegmentKeys { log, indexes, manifest } = SegmentKeys::of(&self.prefix, segment)?;
            keys.extend([manifest, log, indexes]);
            self.cache.invalidate(segment.id);
        }
        Ok(self.store.delete(&keys).await?)
    }

    /// Downloads a segment's manifest, bypassing the cache.
    ///
    /// # Errors
    /// It is missing, or the store failed.
    pub async fn check_manifest(&self, segment: &RemoteSegment) -> Result<(), TieringError> {
        self.manifest(&SegmentKeys::of(&self.prefix, segment)?).await.map(drop)
    }

    /// The leader epochs and producer snapshot that a replica needs to continue after `segment`, in a log
    /// that starts at `start`.
    ///
    /// # Errors
    /// The store failed, or the indexes are damaged.
    pub async fn prefix_through(
        &self,
        start: Offset,
        segment: &RemoteSegment,
    ) -> Result<RemotePrefix, TieringError> {
        let OpenSegment { keys, manifest: Manifest { indexes, .. }, .. } = self.open(segment).await?;
        let [producers, epochs] = [indexes.producer_snapshot, indexes.leader_epoch]
            .map(|index| self.store.get_range(&keys.indexes, index.range()));
        let (producers, epochs) = try_join(producers, epochs).await?;

        let epochs = segment_bytes::leader_epochs(&epochs).unwrap_or_default();
        let last = segment.offsets.end.plus(-1);
        let last_epoch = epochs.iter().rfind(|entry| entry.start <= last).map(|entry| entry.epoch);
        if last_epoch != segment.epoch_at(last) || !segment_bytes::is_producer_snapshot(&producers) {
            self.cache.invalidate(segment.id);
            let reason = "the producer snapshot or the leader epoch checkpoint is damaged";
            return Err(TieringError::unreadable(&keys.indexes, reason));
        }

        Ok(RemotePrefix { offsets: start..segment.offsets.end, epochs, producers })
    }

    pub(crate) async fn open(&self, segment: &RemoteSegment) -> Result<OpenSegment, TieringError> {
        let keys = SegmentKeys::of(&self.prefix, segment)?;
        let raw = self.cache.get((segment.id, Part::Manifest), MANIFEST_BYTES, self.manifest(&keys)).await?;
        OpenSegment::new(segment, keys, &raw).inspect_err(|_| self.cache.invalidate(segment.id))
    }

    pub(crate) async fn get(&self, segment: &OpenSegment, part: Part) -> Result<Bytes, TieringError> {
        let (bytes, download) = self.download(segment, part);
        self.cache.get((segment.id, part), bytes, download).await
    }

    /// Downloads a range of an uncompressed segment, bypassing the cache.
    pub(crate) async fn log_range(
        &self,
        segment: &OpenSegment,
        range: Range<u64>,
    ) -> Result<Bytes, TieringError> {
        Ok(self.store.get_range(&segment.keys.log, range).await?)
    }

    /// Prefetches a range of a segment, or only the manifest if that is not cached yet. With `is_long`, it
    /// uses larger requests, which can extend slightly beyond the range.
    pub(crate) fn read_ahead(&self, segment: &RemoteSegment, range: Range<u64>, is_long: bool) {
        let start = |part, (bytes, download)| {
            self.cache.read_ahead((segment.id, part), bytes, download);
        };

        let Ok(keys) = SegmentKeys::of(&self.prefix, segment) else { return };
        let Some(raw) = self.cache.peek(&(segment.id, Part::Manifest)) else {
            return start(Part::Manifest, (MANIFEST_BYTES, self.manifest(&keys)));
        };
        let Ok(open_segment) = OpenSegment::new(segment, keys, &raw) else { return };

        let Manifest { size, block_size, .. } = open_segment.manifest;
        let coalesces_blocks = is_long && open_segment.manifest.compressed_block(0).is_none();
        let mut index = range.start / block_size;
        while index * block_size < range.end.min(size) {
            if coalesces_blocks
                && index.is_multiple_of(BLOCKS_PER_REQUEST)
                && self.read_blocks_ahead(&open_segment, index)
            {
                index += BLOCKS_PER_REQUEST;
            } else {
                start(Part::Block(index), self.download(&open_segment, Part::Block(index)));
                index += 1;
            }
        }
    }

    /// Returns false if any of the blocks is cached.
    fn read_blocks_ahead(&self, segment: &OpenSegment, first: u64) -> bool {
        let manifest = &segment.manifest;
        let last = first + BLOCKS_PER_REQUEST - 1;
        let part = |index| ((segment.id, Part::Block(index)), manifest.block(index).count());
        let parts: Vec<_> = (first..=last).map(part).filter(|(_, bytes)| *bytes > 0).collect();

        let range = manifest.block(first).start..manifest.block(last).end;
        let store = Arc::clone(&self.store);
        let key = segment.keys.log.clone();
        self.cache
            .read_ahead_together(&parts, Box::pin(async move { Ok(store.get_range(&key, range).await?) }))
    }

    fn manifest(&self, keys: &SegmentKeys) -> Download {
        let store = Arc::clone(&self.store);
        let key = keys.manifest.clone();
        // A copy, because a small body can share a large receive buffer.
        Box::pin(async move { Ok(Bytes::copy_from_slice(&store.get(&key, MAX_MANIFEST_BYTES).await?)) })
    }

    fn download(&self, OpenSegment { keys, manifest, .. }: &OpenSegment, part: Part) -> (usize, Download) {
        let indexes = &manifest.indexes;
        let (key, range, compressed) = match part {
            Part::Manifest => return (MANIFEST_BYTES, self.manifest(keys)),
            Part::OffsetIndex => (&keys.indexes, indexes.offset.range(), None),
            Part::TimeIndex => (&keys.indexes, indexes.timestamp.range(), None),
            Part::TransactionIndex => (&keys.indexes, indexes.transaction.unwrap_or_default().range(), None),
            // A remainder exists only in the cache, so there is nothing to download.
            Part::Remainder(position) => (&keys.log, position..position, None),
            Part::SmallBlock(index) => {
                let start = index * SMALL_BLOCK_BYTES;
                (&keys.log, start..manifest.size.min(start + SMALL_BLOCK_BYTES), None)
            }
            Part::Block(index) => (&keys.log, manifest.block(index), manifest.compressed_block(index)),
        };

        let store = Arc::clone(&self.store);
        let key = key.clone();
        let bytes = usize::try_from(range.end - range.start).unwrap_or(0);
        let download = async move {
            let raw = store.get_range(&key, compressed.clone().unwrap_or(range)).await?;
            if part == Part::OffsetIndex {
                return Ok(segment_bytes::downsample_offset_index(&raw, INDEX_SPACING).into());
            }

            let codec = if compressed.is_some() { Compression::Zstd } else { Compression::None };
            let content =
                decompress_bounded(codec, &raw, bytes).ok().filter(|content| content.len() == bytes);
            content.ok_or_else(|| TieringError::unreadable(&key, "a compressed chunk is damaged"))
        };
        (bytes, Box::pin(download))
    }
}

impl OpenSegment {
    fn new(segment: &RemoteSegment, keys: SegmentKeys, raw: &[u8]) -> Result<Self, TieringError> {
        let manifest =
            Manifest::parse(raw).map_err(|reason| TieringError::unreadable(&keys.manifest, reason))?;
        if manifest.size != segment.size {
            let reason =
                format!("it describes {} bytes, but the segment has {}", manifest.size, segment.size);
            return Err(TieringError::unreadable(&keys.manifest, reason));
        }
        Ok(Self {
            id: segment.id,
            offsets: segment.offsets.clone(),
            epochs: segment.epochs.clone(),
            keys,
            manifest,
        })
    }
}

struct SegmentFile(SegmentExport);

impl UploadSource for SegmentFile {
    fn size(&self) -> u64 {
        self.0.size
    }

    fn read(&self, range: Range<u64>) -> io::Result<Bytes> {
        self.0.read(range).map_err(io::Error::other)
    }
}
