//! Snapshots of the metadata log (KIP-630): `<end offset, 20 digits>-<epoch, 10 digits>.checkpoint`.
//!
//! A snapshot is a file of batches: a control batch with the header (plus `kraft.version` and the voters in a
//! dynamic quorum), the records of an image, and a control batch with the footer. It is written to a `.part`
//! file, synced and renamed, so a file with the final name is always complete.

use std::io;
use std::path::{Path, PathBuf};

use bytes::{Bytes, BytesMut};
use ottla_log::disk::Disk;
use ottla_wire::Str;
use ottla_wire::batch::{Batch, BatchBuilder, Record, batches};
use ottla_wire::records::raft::{SnapshotFooterRecord, SnapshotHeaderRecord};

use crate::control::{ControlRecord, control_batch};
use crate::features::KRaftVersion;
use crate::file;
use crate::image::{MetadataImage, Provenance};
use crate::record::{RecordError, VersionedRecord};
use crate::replay::{Replay, ReplayError};
use crate::voters::VoterSet;

/// File name suffix of a snapshot.
pub const SUFFIX: &str = ".checkpoint";
/// Additional suffix while a snapshot is being written.
pub const PART_SUFFIX: &str = ".part";
const RECORDS_PER_BATCH: usize = 1024;

/// Identifies a snapshot, which covers all records below its end offset.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct SnapshotId {
    /// Offset after the last record in it.
    pub end_offset: i64,
    /// Epoch of the last record in it.
    pub epoch: i32,
}

impl SnapshotId {
    /// Name of the file.
    pub fn file_name(self) -> String {
        format!("{:020}-{:010}{SUFFIX}", self.end_offset, self.epoch)
    }

    /// Parses a snapshot's file name. Returns `None` for other files.
    pub fn from_file_name(name: &str) -> Option<Self> {
        let (end_offset, epoch) = name.strip_suffix(SUFFIX)?.split_once('-')?;
        let digits = |text: &str| text.bytes().all(|byte| byte.is_ascii_digit());
        if end_offset.len() != 20 || epoch.len() != 10 || !digits(end_offset) || !digits(epoch) {
            return None;
        }
        Some(Self { end_offset: end_offset.parse().ok()?, epoch: epoch.parse().ok()? })
    }
}

/// Why a snapshot cannot be read or written.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotError {
    /// An I/O operation failed.
    #[error("I/O error on metadata snapshot {path}: {cause}")]
    Io {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: io::Error,
    },
    /// A batch is corrupt or cannot be applied.
    #[error(
        "cannot load metadata snapshot {path}: {cause}. If a newer release wrote it, run that release. \
         Otherwise, if this prevents startup and a majority of the controllers is healthy, rebuild this \
         node (see docs/operations/servers.md#replace-a-lost-disk)"
    )]
    Replay {
        /// The file.
        path: PathBuf,
        /// The underlying error.
        cause: ReplayError,
    },
    /// The file does not begin with a header and end with a footer.
    #[error(
        "damaged metadata snapshot {path}: {reason}. If this prevents startup and a majority of the \
         controllers is healthy, rebuild this node (see docs/operations/servers.md#replace-a-lost-disk)"
    )]
    Incomplete {
        /// The file.
        path: PathBuf,
        /// A description of the defect.
        reason: &'static str,
    },
    /// A record cannot be written.
    #[error("cannot write the metadata snapshot: {0}")]
    Record(#[from] RecordError),
}

/// The contents of a snapshot file.
#[derive(Clone, Debug)]
pub struct Snapshot {
    /// The image as of `end_offset - 1`.
    pub image: MetadataImage,
    /// The voters, if they are dynamic.
    pub voters: Option<VoterSet>,
}

/// An error in a snapshot's contents, independent of any file.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum SnapshotContentError {
    /// A batch is corrupt or cannot be applied.
    #[error(transparent)]
    Replay(#[from] ReplayError),
    /// It does not begin with a header and end with a footer.
    #[error("{0}")]
    Incomplete(&'static str),
}

impl SnapshotContentError {
    fn with_path(self, path: &Path) -> SnapshotError {
        let path = path.to_owned();
        match self {
            Self::Replay(cause) => SnapshotError::Replay { path, cause },
            Self::Incomplete(reason) => SnapshotError::Incomplete { path, reason },
        }
    }
}

/// Reads a snapshot batch by batch, from a file or the network, and checks that it is complete.
#[derive(Clone, Debug)]
pub(crate) struct SnapshotReader {
    replay: Replay,
    last_contained_timestamp: Option<i64>,
    has_footer: bool,
}

impl SnapshotReader {
    pub(crate) fn new(cluster_id: Str) -> Self {
        let replay = Replay::new(MetadataImage::empty(cluster_id), None);
        Self { replay, last_contained_timestamp: None, has_footer: false }
    }

    /// The image of the batches so far.
    pub(crate) fn image(&self) -> &MetadataImage {
        self.replay.image()
    }

    pub(crate) fn apply_batch(&mut self, batch: &Batch) -> Result<(), SnapshotContentError> {
        if self.has_footer {
            return Err(SnapshotContentError::Incomplete("data after the footer"));
        }

        for control in control_records(batch)? {
            match control {
                ControlRecord::SnapshotHeader(header) => {
                    self.last_contained_timestamp = Some(header.last_contained_log_timestamp);
                }
                ControlRecord::SnapshotFooter(_) => self.has_footer = true,
                _ => {}
            }
        }

        if self.last_contained_timestamp.is_none() {
            return Err(SnapshotContentError::Incomplete("no header"));
        }
        Ok(self.replay.apply_batch(batch)?)
    }

    /// Called after the last batch. Returns a replay positioned at the snapshot's end offset.
    pub(crate) fn finish(mut self, id: SnapshotId) -> Result<Replay, SnapshotContentError> {
        let timestamp = self.last_contained_timestamp.ok_or(SnapshotContentError::Incomplete("no header"))?;
        if !self.has_footer || self.replay.open_transaction().is_some() {
            return Err(SnapshotContentError::Incomplete("no footer"));
        }

        self.replay.advance(Provenance { offset: id.end_offset - 1, epoch: id.epoch, timestamp });
        Ok(self.replay)
    }
}

/// Reads a snapshot and checks that it is complete.
///
/// # Errors
/// See [`SnapshotError`].
pub fn read(
    disk: &dyn Disk,
    path: &Path,
    id: SnapshotId,
    cluster_id: &Str,
) -> Result<Snapshot, SnapshotError> {
    let bytes = disk.read(path).map_err(|cause| SnapshotError::Io { path: path.to_owned(), cause })?;
    let mut reader = SnapshotReader::new(cluster_id.clone());
    for batch in batches(&Bytes::from(bytes)) {
        let batch = check_batch(batch).map_err(SnapshotContentError::from);
        batch.and_then(|batch| reader.apply_batch(&batch)).map_err(|error| error.with_path(path))?;
    }

    let replay = reader.finish(id).map_err(|error| error.with_path(path))?;
    Ok(Snapshot { image: replay.image().clone(), voters: replay.voters().cloned() })
}

/// Writes the image as a snapshot durably and returns its id. Without dynamic voters, `voters` is `None`.
///
/// # Errors
/// See [`SnapshotError`]. No incomplete file is left under the final name.
pub fn write(
    disk: &dyn Disk,
    dir: &Path,
    image: &MetadataImage,
    voters: Option<&VoterSet>,
    now: i64,
) -> Result<SnapshotId, SnapshotError> {
    let provenance = image.provenance;
    let id = SnapshotId { end_offset: provenance.offset + 1, epoch: provenance.epoch.max(0) };
    let mut head = vec![header(provenance.timestamp)];
    if let (Some(voters), KRaftVersion::Dynamic) = (voters, image.features.kraft_version) {
        head.push(ControlRecord::kraft_version(KRaftVersion::Dynamic.level()));
        head.push(ControlRecord::Voters(voters.to_record()));
    }

    let path = dir.join(id.file_name());
    let bytes = render(&head, &image.to_records(), id.epoch, now)?;
    write_file(disk, &path, &bytes)?;
    Ok(id)
}

/// Writes an encoded snapshot atomically.
pub(crate) fn write_file(disk: &dyn Disk, path: &Path, bytes: &[u8]) -> Result<(), SnapshotError> {
    file::write_atomically(disk, path, PART_SUFFIX, bytes)
        .map_err(|cause| SnapshotError::Io { path: path.to_owned(), cause })
}

/// The control record that a snapshot begins with.
pub(crate) fn header(last_contained_log_timestamp: i64) -> ControlRecord {
    ControlRecord::SnapshotHeader(SnapshotHeaderRecord {
        version: 0,
        last_contained_log_timestamp,
        ..Default::default()
    })
}

/// Encodes records in the snapshot file format.
pub(crate) fn render(
    head: &[ControlRecord],
    records: &[VersionedRecord],
    epoch: i32,
    timestamp: i64,
) -> Result<BytesMut, RecordError> {
    let mut out = BytesMut::new();
    let mut offset = 0;
    out.extend_from_slice(&control_batch(head, offset, epoch, timestamp)?);
    offset += count(head);

    for chunk in records.chunks(RECORDS_PER_BATCH) {
        out.extend_from_slice(&data_batch(chunk, offset, epoch, timestamp)?);
        offset += count(chunk);
    }

    let footer = ControlRecord::SnapshotFooter(SnapshotFooterRecord { version: 0, ..Default::default() });
    out.extend_from_slice(&control_batch(&[footer], offset, epoch, timestamp)?);
    Ok(out)
}

/// A batch of metadata records.
///
/// # Errors
/// A record cannot be encoded.
pub(crate) fn data_batch(
    records: &[VersionedRecord],
    base_offset: i64,
    epoch: i32,
    timestamp: i64,
) -> Result<Bytes, RecordError> {
    let mut batch = BatchBuilder::new(base_offset).leader_epoch(epoch);
    for record in records {
        batch.push(Record { timestamp, key: None, value: Some(record.encode()?), headers: Vec::new() });
    }
    Ok(batch.build())
}

/// The control records of a batch. Empty for a data batch.
pub(crate) fn control_records(batch: &Batch) -> Result<Vec<ControlRecord>, ReplayError> {
    let offset = batch.header.base_offset;
    if !batch.header.is_control() {
        return Ok(Vec::new());
    }

    let batch_error = |cause| ReplayError::Batch { offset, cause };
    batch
        .records()
        .map_err(batch_error)?
        .map(|record| {
            let record = record.map_err(batch_error)?;
            ControlRecord::decode(record.key.as_ref(), record.value)
                .map_err(|cause| ReplayError::Record { offset: record.offset, cause })
        })
        .collect()
}

pub(crate) fn check_batch(batch: Result<Batch, ottla_wire::batch::BatchError>) -> Result<Batch, ReplayError> {
    let batch = batch.map_err(|cause| ReplayError::Batch { offset: -1, cause })?;
    let offset = batch.header.base_offset;
    batch.verify_crc().map_err(|cause| ReplayError::Batch { offset, cause })?;
    Ok(batch)
}

fn count<T>(items: &[T]) -> i64 {
    i64::try_from(items.len()).unwrap_or(i64::MAX)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn file_names_match_kafkas() {
        let id = SnapshotId { end_offset: 33, epoch: 1 };
        assert_eq!(id.file_name(), "00000000000000000033-0000000001.checkpoint");
        assert_eq!(SnapshotId::from_file_name(&id.file_name()), Some(id));

        for other in [
            "bootstrap.checkpoint",
            "33-1.checkpoint",
            "00000000000000000033-0000000001.checkpoint.part",
            "0000000000000000003x-0000000001.checkpoint",
        ] {
            assert_eq!(SnapshotId::from_file_name(other), None, "{other}");
        }
    }
}
