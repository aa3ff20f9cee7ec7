//! Periodic maintenance of one log directory: retention, flushes, file deletion, producer expiration and
//! resume points. A resume point is a checkpoint within a log that shortens its crash recovery.

use std::sync::Arc;

use ottla_common::clock::Millis;
use ottla_log::{Log, LogError, TimestampMs};
use tracing::{info, warn};

use super::ReplicaManager;
use super::checkpoints::CheckpointKind;
use crate::partition::due::PeriodicTask;
use crate::partition::{LogDirectory, Partition};

/// A new resume point replaces the old one, but is unusable until the recovery point is checkpointed. This
/// limits the logs in that state.
const RESUME_POINTS_PER_CHECKPOINT: usize = 128;

impl ReplicaManager {
    /// Runs retention in all directories.
    #[cfg(test)]
    pub(crate) fn retain(&self, now: TimestampMs) {
        self.directories.iter().for_each(|directory| self.enforce_retention_in(directory, now));
    }

    /// Deletes the segments that exceed the retention time or size, or are below the log start offset.
    pub(super) fn enforce_retention_in(&self, directory: &LogDirectory, now: TimestampMs) {
        for_each_online(self.hosted_in(directory), "retention", |partition| {
            let start = partition.log_start_offset();
            let high_watermark = partition.high_watermark();
            if !self.persist_tiered_start(partition) {
                return Ok(());
            }

            let retain = |log: &mut Log| match log.config().tiering {
                Some(_) if log.start_offset() > start => Ok(0),
                _ => log.apply_retention(now, high_watermark),
            };
            let deleted = partition.with_log(retain).unwrap_or(Ok(0))?;
            if deleted > 0 {
                // With `remote.log.copy.disable`, retention itself moves the start offset.
                self.persist_tiered_start(partition);
                info!(partition = %partition.name(), segments = deleted, "retention deleted old log segments");

                // A retention hold suspends retention for restored records. Their segments are deleted only
                // when space is low, so skip the delete delay, during which the disk could fill up.
                let is_held =
                    partition.read_log(|log| log.config().retention_hold_epoch.is_some()) == Some(true);
                if is_held && directory.file_system().is_mostly_full() {
                    partition.purge_files(Millis(i64::MAX))?;
                }
            }
            Ok(())
        });
    }

    /// Flushes the logs that have reached `flush.ms` or `flush.messages`, or have rolled since their flush.
    pub fn flush_due(&self, directory: &LogDirectory, now: TimestampMs) {
        for_each_online(self.hosted_in(directory), "flush", |partition| {
            match partition.read_log(|log| log.should_flush(now)) {
                Some(true) => partition.flush(now),
                _ => Ok(()),
            }
        });
    }

    /// Writes the resume points that are due, and then the recovery points that make them usable.
    pub(in crate::partition) fn checkpoint_recovery(&self, directory: &LogDirectory, now: TimestampMs) {
        let due = self.context.due_work.take_in(directory, PeriodicTask::ResumePoint);
        for (index, batch) in due.chunks(RESUME_POINTS_PER_CHECKPOINT).enumerate() {
            if index > 0 {
                drop(self.checkpoint_in(directory, CheckpointKind::RecoveryPoint));
            }
            for_each_online(batch.iter().cloned(), "resume point", |partition| {
                write_resume_point(partition, now)
            });
        }

        drop(self.checkpoint_in(directory, CheckpointKind::RecoveryPoint));
    }

    pub(in crate::partition) fn purge_files(&self, directory: &LogDirectory) {
        let now = self.context.now();
        let due = self.context.due_work.take_in(directory, PeriodicTask::Purge);
        for_each_online(due, "purge", |partition| partition.purge_files(now));
        self.remove_deleted(directory, now);
    }

    /// Removes deleted files before their delay is over.
    pub(super) fn purge_now(&self, directory: &LogDirectory) {
        let end_of_time = Millis(i64::MAX);
        for_each_online(self.hosted_in(directory), "purge", |partition| partition.purge_files(end_of_time));
        self.remove_deleted(directory, end_of_time);
    }

    pub(super) fn expire_producers(&self, directory: &LogDirectory, now: TimestampMs) {
        for_each_online(self.hosted_in(directory), "producer expiry", |partition| {
            partition.with_log(|log| log.expire_producers(now));
            Ok(())
        });
    }
}

/// Postpones a log that is rolling a segment to the next run, so that it does not delay the checkpoint.
fn write_resume_point(partition: &Partition, now: TimestampMs) -> Result<(), LogError> {
    if partition.is_write_blocked() {
        partition.mark_due(PeriodicTask::ResumePoint);
        return Ok(());
    }
    partition.write_resume_point(now)
}

/// Runs `work` on those partitions whose directory is healthy. A failure other than a full disk takes the
/// directory offline.
fn for_each_online(
    partitions: impl IntoIterator<Item = Arc<Partition>>,
    task: &str,
    work: impl Fn(&Arc<Partition>) -> Result<(), LogError>,
) {
    for partition in partitions {
        if partition.directory().is_offline() {
            continue;
        }

        if let Err(error) = work(&partition) {
            warn!(partition = %partition.name(), task, %error, "background task failed on the \
                partition's log; check the disk's health and free space");
            partition.handle_log_error(&error);
        }
    }
}
