//! The files that formatting writes for a new metadata log: `bootstrap.checkpoint`, with the records that the
//! log will begin with, and the first snapshot of a directory with dynamic voters.

use std::path::Path;

use bytes::Bytes;
use ottla_log::disk::Disk;
use ottla_wire::Str;
use ottla_wire::batch::batches;
use ottla_wire::records::metadata::FeatureLevelRecord;

use crate::METADATA_DIR;
use crate::control::ControlRecord;
use crate::features::{FeatureError, KRaftVersion};
use crate::file;
use crate::image::MetadataImage;
use crate::metadata_version::MetadataVersion;
use crate::record::{MetadataRecord, VersionedRecord};
use crate::replay::ReplayError;
use crate::snapshot::{self, SnapshotError, SnapshotId, check_batch};
use crate::voters::VoterSet;

/// Name of the bootstrap file, which every log directory contains.
pub const FILE: &str = "bootstrap.checkpoint";

/// The initial metadata records of a new cluster.
#[derive(Clone, Debug, PartialEq)]
pub struct Bootstrap {
    /// Records in file order. The first one finalizes `metadata.version`.
    pub records: Vec<VersionedRecord>,
}

impl Bootstrap {
    /// Finalizes `metadata.version` at `level`, and no other feature.
    pub fn at(level: MetadataVersion) -> Self {
        Self { records: vec![feature_level(MetadataVersion::FEATURE, level.level())] }
    }

    /// The finalized `metadata.version`, if it is set and supported.
    pub fn metadata_version(&self) -> Option<MetadataVersion> {
        self.image().ok()?.metadata_version()
    }

    /// The finalized level of a feature, or 0 if it is not finalized.
    pub fn level(&self, feature: &str) -> i16 {
        self.image().map_or(0, |image| image.features.level(feature))
    }

    /// Checks that this release supports every feature level that the records finalize.
    ///
    /// # Errors
    /// Reports the first unsupported feature level.
    pub fn check_supported(&self) -> Result<(), FeatureError> {
        let Ok(image) = self.image() else { return Ok(()) };
        image.features.check_supported()
    }

    /// The image of a cluster that begins with these records.
    ///
    /// # Errors
    /// A record is inconsistent with the preceding records.
    pub(crate) fn image(&self) -> Result<MetadataImage, ReplayError> {
        let mut image = MetadataImage::default();
        for (offset, record) in (0..).zip(&self.records) {
            image.apply(&record.record).map_err(|cause| ReplayError::Apply { offset, cause })?;
        }
        Ok(image)
    }
}

impl Default for Bootstrap {
    fn default() -> Self {
        Self::at(MetadataVersion::LATEST)
    }
}

/// Builds the record that finalizes a feature at `level`.
pub fn feature_level(name: &str, level: i16) -> VersionedRecord {
    let record = FeatureLevelRecord { name: Str::from(name), feature_level: level, ..Default::default() };
    VersionedRecord { record: MetadataRecord::FeatureLevel(record), version: 0 }
}

/// Reads the file in a log directory; `None` if there is none.
///
/// # Errors
/// The file is damaged.
pub fn read(disk: &dyn Disk, log_dir: &Path) -> Result<Option<Bootstrap>, SnapshotError> {
    let path = log_dir.join(FILE);
    let io = |cause| SnapshotError::Io { path: path.clone(), cause };
    let Some(bytes) = file::read_if_exists(disk, &path).map_err(io)? else {
        return Ok(None);
    };

    let mut records = Vec::new();
    for batch in batches(&Bytes::from(bytes)) {
        let replay_error = |cause| SnapshotError::Replay { path: path.clone(), cause };
        let batch = check_batch(batch).map_err(replay_error)?;
        if batch.header.is_control() {
            continue;
        }

        let batch_error = |cause| ReplayError::Batch { offset: batch.header.base_offset, cause };
        for record in batch.records().map_err(|error| replay_error(batch_error(error)))? {
            let record = record.map_err(|error| replay_error(batch_error(error)))?;
            let offset = record.offset;
            let value = record.value.ok_or_else(|| replay_error(ReplayError::NoValue(offset)))?;
            let record = VersionedRecord::decode(value)
                .map_err(|cause| replay_error(ReplayError::Record { offset, cause }))?;
            records.push(record);
        }
    }

    Ok(Some(Bootstrap { records }))
}

/// Writes the file durably into a log directory.
///
/// # Errors
/// A record cannot be encoded, or an I/O operation fails.
pub fn write(disk: &dyn Disk, log_dir: &Path, bootstrap: &Bootstrap, now: i64) -> Result<(), SnapshotError> {
    let bytes = snapshot::render(&[snapshot::header(0)], &bootstrap.records, 0, now)?;
    snapshot::write_file(disk, &log_dir.join(FILE), &bytes)
}

/// Writes the snapshot at offset 0 that initializes a new directory with a dynamic quorum of `voters`.
///
/// # Errors
/// An I/O operation fails.
pub fn write_initial_voters(
    disk: &dyn Disk,
    log_dir: &Path,
    voters: &VoterSet,
    now: i64,
) -> Result<(), SnapshotError> {
    let dir = log_dir.join(METADATA_DIR);
    let io = |cause| SnapshotError::Io { path: dir.clone(), cause };
    disk.create_dir_all(&dir).map_err(io)?;
    disk.sync_dir(log_dir).map_err(io)?;

    let control_records = [
        snapshot::header(now),
        ControlRecord::kraft_version(KRaftVersion::Dynamic.level()),
        ControlRecord::Voters(voters.to_record()),
    ];
    let bytes = snapshot::render(&control_records, &[], 0, now)?;
    let id = SnapshotId { end_offset: 0, epoch: 0 };
    snapshot::write_file(disk, &dir.join(id.file_name()), &bytes)
}
