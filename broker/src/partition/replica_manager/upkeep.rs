//! Periodic maintenance of all partitions: retention, flushes, file deletion and producer expiration.

use std::sync::Arc;

use ottla_log::{Log, LogError, TimestampMs};
use tracing::{info, warn};

use super::ReplicaManager;
use super::checkpoints::Kind;
use crate::partition::Partition;
use crate::partition::due::PeriodicTask;

/// A new resume point replaces a usable one, so a long pass must not leave many waiting for the checkpoint.
const RESUME_POINTS_PER_CHECKPOINT: usize = 128;

impl ReplicaManager {
    /// Deletes segments that are too old, too much, or below the log start.
    pub fn retain(&self, now: TimestampMs) {
        self.each("retention", |partition| {
            let (start, high_watermark) = (partition.log_start_offset(), partition.high_watermark());
            if !self.persist_tiered_start(partition) {
                return Ok(());
            }
            let retain = |log: &mut Log| match log.config().tiering {
                Some(_) if log.start_offset() > start => Ok(0),
                _ => log.retain(now, high_watermark),
            };
            let deleted = partition.with_log(retain).unwrap_or(Ok(0))?;
            if deleted > 0 {
                // With `remote.log.copy.disable`, retention itself moves the start offset.
                self.persist_tiered_start(partition);
                info!(partition = %partition.name(), segments = deleted, "retention deleted old log segments");
            }
            Ok(())
        });
    }

    /// Flushes the logs whose `flush.ms` or `flush.messages` asks for it.
    pub fn flush_due(&self, now: TimestampMs) {
        self.each("flush", |partition| match partition.look(|log| log.should_flush(now)) {
            Some(true) => partition.flush(now),
            _ => Ok(()),
        });
    }

    /// Writes the resume points that are due, and then the recovery points, without which they do not count.
    pub(in crate::partition) fn checkpoint_recovery(&self, now: TimestampMs) {
        let due: Vec<_> = self.context.due.take(PeriodicTask::ResumePoint).collect();
        for (index, batch) in due.chunks(RESUME_POINTS_PER_CHECKPOINT).enumerate() {
            if index > 0 {
                drop(self.checkpoint(Kind::RecoveryPoint));
            }
            visit(batch.iter().cloned(), "resume point", |partition| partition.write_resume_point(now));
        }
        drop(self.checkpoint(Kind::RecoveryPoint));
    }

    pub(in crate::partition) fn purge_files(&self, now: TimestampMs) {
        visit(self.context.due.take(PeriodicTask::Purge), "purge", |partition| partition.purge_files(now));
        self.remove_deleted(now);
    }

    /// Removes what is deleted, in directories without room before its time.
    pub(super) fn purge_now(&self) {
        let end_of_time = TimestampMs(i64::MAX);
        self.each("purge", |partition| {
            let is_low = partition.directory().file_system().is_low();
            if is_low { partition.purge_files(end_of_time) } else { Ok(()) }
        });
        self.remove_deleted(end_of_time);
    }

    pub(super) fn expire_producers(&self, now: TimestampMs) {
        self.each("producer expiry", |partition| {
            partition.with_log(|log| log.expire_producers(now));
            Ok(())
        });
    }

    fn each(&self, task: &str, work: impl Fn(&Arc<Partition>) -> Result<(), LogError>) {
        visit(self.all(), task, work);
    }
}

/// Runs `work` on those partitions whose directory is healthy. A failure takes the directory offline.
fn visit(
    partitions: impl IntoIterator<Item = Arc<Partition>>,
    task: &str,
    work: impl Fn(&Arc<Partition>) -> Result<(), LogError>,
) {
    for partition in partitions {
        if partition.directory().is_offline() || partition.is_paused() {
            continue;
        }
        if let Err(error) = work(&partition) {
            warn!(partition = %partition.name(), task, %error, "background task failed on the \
                partition's log; check the disk's health and free space");
            partition.judge(&error);
        }
    }
}
