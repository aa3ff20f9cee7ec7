//! The main loop of a cleaner thread.

use std::sync::Arc;
use std::time::Instant;

use ottla_common::clock;
use ottla_log::cleaner::{CleanError, CleanableRange, CleanerBuffers, CleaningStats, filthiest};
use ottla_log::{LogError, TimestampMs};
use tracing::{debug, info, warn};

use super::metrics::{LastRun, LastScan};
use super::throttler::SharedThrottler;
use super::{Disk, LogCleaner};
use crate::partition::Partition;

/// A log that one thread has claimed for cleaning.
struct ClaimedLog {
    partition: Arc<Partition>,
    cleanable: CleanableRange,
}

impl LogCleaner {
    /// Repeatedly cleans the dirtiest log, and backs off when there is none.
    pub(super) fn run_thread(&self, index: usize) {
        let disk = self.disks.get(index % self.disk_count());
        while let Some((buffers, backoff)) = self.thread_settings(index).filter(|_| !self.is_thread_removed())
        {
            if !disk.is_some_and(|disk| self.clean_next(disk, index, &buffers)) {
                self.sleep(index, backoff);
            }
        }
    }

    /// Cleans one log per disk on the calling thread. Returns false if no progress was made.
    #[cfg(test)]
    pub(crate) fn clean_filthiest(&self, index: usize, buffers: &CleanerBuffers) -> bool {
        self.disks.iter().filter(|disk| self.clean_next(disk, index, buffers)).count() > 0
    }

    /// Cleans one log. Returns false if no progress was made.
    fn clean_next(&self, disk: &Disk, index: usize, buffers: &CleanerBuffers) -> bool {
        let now = clock::now();
        let Some(claimed) = self.claim_filthiest(disk, now) else { return false };

        let start = Instant::now();
        let clean = |buffers: &CleanerBuffers| self.clean(&claimed, index, buffers, now);
        let result = self.memory.with_buffers(index, self.disk_count(), buffers, clean);
        self.in_progress.lock().remove(claimed.partition.name());

        match result {
            Ok(cleaned) => {
                self.record_run(index, &claimed, &cleaned, start);
                true
            }
            Err(error) => self.handle_error(&claimed.partition, &error),
        }
    }

    /// Claims the dirtiest of the disk's compacted logs that are not being cleaned. One thread scans at a
    /// time.
    fn claim_filthiest(&self, disk: &Disk, now: TimestampMs) -> Option<ClaimedLog> {
        let _selection_guard = disk.selection_lock.lock();
        let mut scan = LastScan::new(clock::monotonic());
        let mut candidates = Vec::new();
        for partition in self.partitions.all() {
            let skipped = !Arc::ptr_eq(partition.directory().file_system(), &disk.file_system)
                || !partition.is_compacted()
                || partition.directory().is_offline()
                || partition.is_cleaning_paused()
                || partition.is_uncleanable()
                || !partition.directory().file_system().has_room_for(partition.cleaning_bytes())
                || self.in_progress.lock().contains(partition.name());
            if skipped {
                continue;
            }

            match partition.cleanable(now) {
                Ok(None) => {}
                Ok(Some(cleanable)) => {
                    scan.record(&cleanable);
                    candidates.push((partition, cleanable));
                }
                Err(error) => {
                    self.handle_error(&partition, &CleanError::Log(error));
                }
            }
        }
        *disk.last_scan.lock() = scan;

        let (partition, cleanable) = filthiest(candidates)?;
        // The log may have moved to another disk and been claimed by a thread there.
        let is_free = self.in_progress.lock().insert(partition.name().clone());
        is_free.then_some(ClaimedLog { partition, cleanable })
    }

    fn clean(
        &self,
        claimed: &ClaimedLog,
        index: usize,
        buffers: &CleanerBuffers,
        now: TimestampMs,
    ) -> Result<CleaningStats, CleanError> {
        let partition = &*claimed.partition;
        let cleaning = partition.begin_cleaning(&claimed.cleanable)?.ok_or(CleanError::LogChanged)?;
        let mut throttler = SharedThrottler { cleaner: self, index, partition };
        let cleaned = cleaning.run(buffers, &mut throttler, &partition, now);
        partition.end_cleaning();

        let cleaned = cleaned?;
        self.partitions.checkpoint_cleaning(&partition.directory());
        Ok(cleaned)
    }

    fn record_run(&self, index: usize, claimed: &ClaimedLog, cleaned: &CleaningStats, start: Instant) {
        let took = start.elapsed();
        info!(
            partition = %claimed.partition.name(), from = %claimed.cleanable.first_dirty, to = %cleaned.end, ?took,
            bytes_before = cleaned.bytes_before, bytes_after = cleaned.bytes_after,
            records_before = cleaned.records_before, records_after = cleaned.records_after,
            map_utilisation = cleaned.map_utilization, "log cleaned"
        );
        if cleaned.keyless > 0 {
            warn!(partition = %claimed.partition.name(), records = cleaned.keyless,
                "log compaction dropped records without a key; a compacted topic keeps only records that \
                 have one");
        }

        let mut runs = self.last_runs.lock();
        if runs.len() <= index {
            runs.resize(index + 1, LastRun::default());
        }
        if let Some(run) = runs.get_mut(index) {
            *run = LastRun::new(cleaned, took);
        }
    }

    /// Handles a cleaning error. Returns whether to continue with the next log without backing off.
    fn handle_error(&self, partition: &Partition, error: &CleanError) -> bool {
        let name = partition.name();
        match error {
            CleanError::Interrupted | CleanError::LogChanged => {
                debug!(partition = %name, %error, "log compaction was interrupted");
            }
            CleanError::Log(error @ LogError::NoSpace { .. }) => {
                warn!(partition = %name, %error, "not enough disk space to compact the log; \
                     retrying later. Free space or expand the disk");
            }
            CleanError::Log(error @ (LogError::Corrupt { .. } | LogError::Poisoned(_))) => {
                warn!(
                    partition = %name, %error,
                    "failed to compact the log; marked the partition uncleanable, so it is no longer \
                     compacted (see docs/operations/disks.md#damaged-records)"
                );
                partition.set_uncleanable();
                return true;
            }
            CleanError::NeedsMemory(_) => {
                warn!(
                    partition = %name, %error,
                    "not enough memory to compact the log; marked the partition uncleanable, so it keeps its \
                     records but is no longer compacted. Restart the broker with a higher memory limit"
                );
                partition.set_uncleanable();
                return true;
            }
            CleanError::Log(error) => partition.directory().handle_log_error(name, error),
            other => warn!(partition = %name, error = %other, "failed to compact the log; retrying later"),
        }
        false
    }
}
