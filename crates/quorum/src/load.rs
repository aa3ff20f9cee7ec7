//! Loads a metadata log from disk without modifying it: first the latest snapshot, then the segments after
//! it.
//!
//! This runs before any write, so that a directory that this broker does not support stays untouched.

use std::collections::BTreeSet;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::{Bytes, BytesMut};
use ottla_log::disk::{Disk, DiskFile, OpenMode};
use ottla_wire::Str;
use ottla_wire::batch::{Batch, LOG_OVERHEAD};

use crate::history::VoterHistory;
use crate::image::MetadataImage;
use crate::replay::{Replay, ReplayError};
use crate::snapshot::{self, SnapshotError, SnapshotId};

/// Read buffer size in bytes.
const CHUNK_BYTES: usize = 1 << 20;

/// Why a metadata log cannot be read.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum LoadError {
    /// An I/O operation failed.
    #[error("cannot read {path}: {cause}")]
    Io {
        /// File or directory.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// The newest snapshot is damaged.
    #[error(transparent)]
    Snapshot(#[from] SnapshotError),
    /// An intact batch cannot be applied.
    #[error(
        "cannot load metadata log {path}: {cause}. If a newer release wrote it, run that release. \
         Otherwise, if a majority of the controllers is healthy, rebuild this node (see \
         docs/operations/servers.md#replace-a-lost-disk)"
    )]
    Replay {
        /// The segment.
        path: PathBuf,
        /// The underlying error.
        cause: ReplayError,
    },
    /// Records are missing.
    #[error(
        "metadata log {path}: begins at offset {begins}, but records from {expected} on are needed. \
         A segment or snapshot is missing: restore it, or, if a majority of the controllers is healthy, \
         rebuild this node (see docs/operations/servers.md#replace-a-lost-disk)"
    )]
    Gap {
        /// The segment.
        path: PathBuf,
        /// First available offset.
        begins: i64,
        /// First required offset.
        expected: i64,
    },
}

/// The contents of a metadata log directory.
#[derive(Debug)]
pub struct LoadedLog {
    /// The image of the latest snapshot, which is known to be committed.
    pub snapshot_replay: Replay,
    /// The image at the end of the log.
    pub replay: Replay,
    /// The voter sets in the log.
    pub voter_history: VoterHistory,
    /// Whether the log is obsolete, because its epoch is older than the latest snapshot's.
    pub is_superseded: bool,
    /// The snapshots on disk.
    pub snapshots: BTreeSet<SnapshotId>,
    /// Offset after the last intact batch, or 0 if there is none.
    pub log_end: i64,
    /// Epoch of the last intact batch, or 0 if there is none.
    pub last_epoch: i32,
    /// Bytes of the log after the newest snapshot.
    pub bytes_after_snapshot: u64,
    /// Nonzero if a crash left an incomplete batch at the end, or a gap between two segments.
    pub torn_bytes: u64,
}

/// Loads a metadata log directory. A missing directory is treated as empty.
///
/// # Errors
/// See [`LoadError`].
pub fn load(disk: &dyn Disk, dir: &Path, cluster_id: &Str) -> Result<LoadedLog, LoadError> {
    let names = list(disk, dir)?;
    let snapshots: BTreeSet<SnapshotId> =
        names.iter().filter_map(|name| SnapshotId::from_file_name(name)).collect();
    let replay = match snapshots.last() {
        Some(id) => {
            let snapshot = snapshot::read(disk, &dir.join(id.file_name()), *id, cluster_id)?;
            Replay::new(snapshot.image, snapshot.voters)
        }
        None => Replay::new(MetadataImage::empty(cluster_id.clone()), None),
    };

    let version = replay.image().features.kraft_version;
    let mut loaded = LoadedLog {
        snapshot_replay: replay.clone(),
        voter_history: VoterHistory::new(replay.voters().cloned(), version),
        replay,
        is_superseded: false,
        log_end: 0,
        last_epoch: snapshots.last().map_or(0, |id| id.epoch),
        snapshots,
        bytes_after_snapshot: 0,
        torn_bytes: 0,
    };
    loaded.read_segments(disk, dir, &names)?;
    Ok(loaded)
}

impl LoadedLog {
    fn read_segments(&mut self, disk: &dyn Disk, dir: &Path, names: &[String]) -> Result<(), LoadError> {
        let mut base_offsets: Vec<i64> = names.iter().filter_map(|name| segment_base(name)).collect();
        base_offsets.sort_unstable();

        let next_offset = self.replay.last_position().offset + 1;
        let first = base_offsets.iter().rposition(|base| *base <= next_offset).unwrap_or(0);
        for (index, base) in base_offsets.into_iter().skip(first).enumerate() {
            // The previous segment has lost its tail, so neither segment was synced. Log recovery also
            // truncates here.
            if index > 0 && base != self.log_end {
                self.torn_bytes += 1;
                break;
            }
            if !self.read_segment(disk, &dir.join(format!("{base:020}.log")), base)? {
                break;
            }
        }
        Ok(())
    }

    /// Returns whether the entire segment is intact.
    fn read_segment(&mut self, disk: &dyn Disk, path: &Path, base: i64) -> Result<bool, LoadError> {
        let io = |cause| LoadError::Io { path: path.to_owned(), cause };
        let file = disk.open(path, OpenMode::Read).map_err(io)?;
        let mut reader = BatchReader::new(file).map_err(io)?;

        self.log_end = self.log_end.max(base);
        while let Some(batch) = reader.next().map_err(io)? {
            let header = &batch.header;
            if header.base_offset < self.log_end || batch.verify_crc().is_err() {
                self.torn_bytes = reader.remaining() + size_of(&batch);
                return Ok(false);
            }

            let expected = self.replay.last_position().offset + 1;
            if header.base_offset > expected {
                let begins = header.base_offset;
                return Err(LoadError::Gap { path: path.to_owned(), begins, expected });
            }

            self.log_end = header.next_offset();
            if header.last_offset() >= expected {
                if header.partition_leader_epoch < self.snapshot_replay.last_position().epoch {
                    self.is_superseded = true;
                    return Ok(false);
                }

                self.voter_history
                    .apply_batch(&batch)
                    .map_err(|cause| LoadError::Replay { path: path.to_owned(), cause })?;
                self.replay
                    .apply_batch(&batch)
                    .map_err(|cause| LoadError::Replay { path: path.to_owned(), cause })?;
                self.last_epoch = header.partition_leader_epoch;
                self.bytes_after_snapshot += size_of(&batch);
            }
        }

        self.torn_bytes = reader.remaining();
        Ok(self.torn_bytes == 0)
    }
}

fn list(disk: &dyn Disk, dir: &Path) -> Result<Vec<String>, LoadError> {
    match disk.list(dir) {
        Ok(names) => Ok(names),
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Vec::new()),
        Err(cause) => Err(LoadError::Io { path: dir.to_owned(), cause }),
    }
}

fn segment_base(name: &str) -> Option<i64> {
    let digits = name.strip_suffix(".log")?;
    (digits.len() == 20).then(|| digits.parse().ok()).flatten()
}

fn size_of(batch: &Batch) -> u64 {
    batch.bytes.len() as u64
}

/// Reads a segment batch by batch, buffering one chunk at a time.
struct BatchReader {
    file: Arc<dyn DiskFile>,
    len: u64,
    position: u64,
    buffer: Bytes,
}

impl BatchReader {
    fn new(file: Arc<dyn DiskFile>) -> io::Result<Self> {
        let len = file.len()?;
        Ok(Self { file, len, position: 0, buffer: Bytes::new() })
    }

    /// The number of bytes not yet returned as batches.
    fn remaining(&self) -> u64 {
        self.len - self.position
    }

    /// The next batch; `None` at the end, or where no batch can be read.
    fn next(&mut self) -> io::Result<Option<Batch>> {
        if !self.fill(LOG_OVERHEAD)? {
            return Ok(None);
        }

        let length = self.buffer.get(8..LOG_OVERHEAD).and_then(|bytes| bytes.try_into().ok());
        let length = length.map_or(-1, i32::from_be_bytes);
        let Ok(length) = usize::try_from(length) else { return Ok(None) };
        if !self.fill(LOG_OVERHEAD.saturating_add(length))? {
            return Ok(None);
        }

        let Ok(batch) = Batch::parse(&self.buffer) else { return Ok(None) };
        let size = batch.bytes.len();
        self.buffer = self.buffer.slice(size..);
        self.position += size as u64;
        Ok(Some(batch))
    }

    /// Buffers at least `size` bytes. Returns false if the file is too short.
    fn fill(&mut self, size: usize) -> io::Result<bool> {
        if self.buffer.len() >= size {
            return Ok(true);
        }
        if size as u64 > self.remaining() {
            return Ok(false);
        }

        let rest = usize::try_from(self.remaining()).unwrap_or(usize::MAX);
        let mut chunk = BytesMut::zeroed(size.max(CHUNK_BYTES).min(rest));
        let read = self.file.read_at(&mut chunk, self.position)?;
        chunk.truncate(read);
        self.buffer = chunk.freeze();
        Ok(self.buffer.len() >= size)
    }
}
