//! Kafka's offset checkpoints of a log directory.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use ottla_log::checkpoint::{CLEANER_OFFSET, HIGH_WATERMARK, LOG_START, OffsetCheckpoint, RECOVERY_POINT};
use ottla_log::disk::Disk;
use ottla_log::{LogError, Offset};
use tracing::warn;

use crate::partition::TopicPartition;

/// A directory's offset checkpoint files, with their last written contents.
#[derive(Debug)]
pub struct Checkpoints {
    /// `recovery-point-offset-checkpoint`.
    pub recovery_point: Checkpoint,
    /// `log-start-offset-checkpoint`.
    pub log_start: Checkpoint,
    /// `replication-offset-checkpoint`.
    pub high_watermark: Checkpoint,
    /// `cleaner-offset-checkpoint`.
    pub cleaner: Checkpoint,
}

/// A checkpoint file; written only when something changed.
#[derive(Debug)]
pub struct Checkpoint {
    file: OffsetCheckpoint,
    written: BTreeMap<(String, i32), Offset>,
    /// The entries of logs that are not open, which every write repeats.
    pinned: BTreeMap<(String, i32), Offset>,
}

impl Checkpoint {
    fn read(disk: &Arc<dyn Disk>, path: PathBuf) -> Self {
        let file = OffsetCheckpoint::new(Arc::clone(disk), path);
        // A corrupt checkpoint only makes recovery take longer.
        let written = file.read().unwrap_or_else(|error| {
            warn!(%error, "ignoring an unreadable checkpoint file; \
                 it will be rewritten, and log recovery may take longer");
            BTreeMap::new()
        });
        Self { file, written, pinned: BTreeMap::new() }
    }

    pub(in crate::partition) fn get(&self, name: &TopicPartition) -> Option<Offset> {
        self.written.get(&(name.topic.to_string(), name.partition)).copied()
    }

    /// Writes `offsets` unless the file already contains them.
    pub(in crate::partition) fn write(
        &mut self,
        mut offsets: BTreeMap<(String, i32), Offset>,
    ) -> Result<(), LogError> {
        for (key, offset) in &self.pinned {
            offsets.entry(key.clone()).or_insert(*offset);
        }

        if offsets != self.written {
            self.file.write(&offsets)?;
            self.written = offsets;
        }
        Ok(())
    }
}

impl Checkpoints {
    /// Reads the files of a directory.
    pub fn read(disk: &Arc<dyn Disk>, directory: &Path) -> Self {
        let read = |name: &str| Checkpoint::read(disk, directory.join(name));
        Self {
            recovery_point: read(RECOVERY_POINT),
            log_start: read(LOG_START),
            high_watermark: read(HIGH_WATERMARK),
            cleaner: read(CLEANER_OFFSET),
        }
    }

    /// Keeps the entries of a log that stays closed until the next start.
    pub(in crate::partition) fn pin(&mut self, name: &TopicPartition) {
        for file in [&mut self.recovery_point, &mut self.log_start, &mut self.high_watermark] {
            if let Some(offset) = file.get(name) {
                file.pinned.insert((name.topic.to_string(), name.partition), offset);
            }
        }
    }

    /// Lets the next writes drop the entries of `name`.
    pub(in crate::partition) fn unpin(&mut self, name: &TopicPartition) {
        for file in [&mut self.recovery_point, &mut self.log_start, &mut self.high_watermark] {
            file.pinned.remove(&(name.topic.to_string(), name.partition));
        }
    }

    /// Whether any of the files has a nonzero offset for `name`.
    pub(in crate::partition) fn has_nonzero_offset(&self, name: &TopicPartition) -> bool {
        let files = [&self.recovery_point, &self.log_start, &self.high_watermark, &self.cleaner];
        files.iter().any(|file| file.get(name).is_some_and(|offset| offset > Offset::ZERO))
    }
}
