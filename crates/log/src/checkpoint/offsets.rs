//! Checkpoint files that store one offset per partition of a log directory.

use super::{read_entries, write_entries};
use crate::disk::Disk;
use crate::error::LogError;
use crate::types::Offset;
use std::collections::BTreeMap;
use std::path::PathBuf;
use std::sync::Arc;

/// Topic and partition.
pub type PartitionKey = (String, i32);

/// A checkpoint file with `topic partition offset` lines.
#[derive(Clone, Debug)]
pub struct OffsetCheckpoint {
    path: PathBuf,
    disk: Arc<dyn Disk>,
}

impl OffsetCheckpoint {
    /// Creates a handle for the file at `path`. See [`super::RECOVERY_POINT`] and its siblings for the file
    /// names.
    #[must_use]
    pub fn new(disk: Arc<dyn Disk>, path: PathBuf) -> Self {
        Self { path, disk }
    }

    /// Reads all offsets. A missing file yields an empty map.
    ///
    /// # Errors
    /// When the file cannot be read or is malformed.
    pub fn read(&self) -> Result<BTreeMap<PartitionKey, Offset>, LogError> {
        Ok(read_entries(&*self.disk, &self.path, parse)?.unwrap_or_default().into_iter().collect())
    }

    /// Replaces all offsets durably.
    ///
    /// # Errors
    /// When the file cannot be written.
    pub fn write(&self, offsets: &BTreeMap<PartitionKey, Offset>) -> Result<(), LogError> {
        let line =
            |((topic, partition), offset): (&PartitionKey, &Offset)| format!("{topic} {partition} {offset}");
        write_entries(&*self.disk, &self.path, offsets.iter().map(line))
    }
}

fn parse(fields: &[&str]) -> Option<(PartitionKey, Offset)> {
    let [topic, partition, offset] = fields else { return None };
    Some((((*topic).to_owned(), partition.parse().ok()?), Offset(offset.parse().ok()?)))
}
