//! The main loop of a cleaner thread.

use std::sync::Arc;
use std::time::Instant;

use ottla_common::clock;
use ottla_log::cleaner::{Buffers, CleanError, Cleanable, Cleaned, filthiest};
use ottla_log::{LogError, TimestampMs};
use tracing::{debug, info, warn};

use super::metrics::{LastLook, LastRun};
use super::throttler::SharedPace;
use super::{Disk, LogCleaner};
use crate::partition::Partition;

/// A log that one thread has claimed for cleaning.
struct Taken {
    partition: Arc<Partition>,
    cleanable: Cleanable,
}

impl LogCleaner {
    /// Repeatedly cleans the dirtiest log, and backs off when there is none.
    pub(super) fn serve(&self, index: usize) {
        let disk = self.disks.get(index % self.disk_count());
        while let Some((buffers, backoff)) = self.share(index).filter(|_| !self.is_retired()) {
            if !disk.is_some_and(|disk| self.clean_next(disk, index, &buffers)) {
                self.rest(index, backoff);
            }
        }
    }

    /// Cleans one log per disk on the calling thread. Returns false if no progress was made.
    #[cfg(test)]
    pub(crate) fn clean_filthiest(&self, index: usize, buffers: &Buffers) -> bool {
        self.disks.iter().filter(|disk| self.clean_next(disk, index, buffers)).count() > 0
    }

    /// Cleans one log. Returns false if no progress was made.
    fn clean_next(&self, disk: &Disk, index: usize, buffers: &Buffers) -> bool {
        let now = clock::now();
        let Some(claimed) = self.take_filthiest(disk, now) else { return false };

        let start = Instant::now();
        let clean = |buffers: &Buffers| self.clean(&claimed, index, buffers, now);
        let result = self.memory.lend(index, self.disk_count(), buffers, clean);
        self.in_progress.lock().remove(claimed.partition.name());

        match result {
            Ok(cleaned) => {
                self.note(index, &claimed, &cleaned, start);
                true
            }
            Err(error) => self.judge(&claimed.partition, &error),
        }
    }

    /// Claims the dirtiest of the disk's compacted logs that are not being cleaned. One thread scans at a
    /// time.
    fn take_filthiest(&self, disk: &Disk, now: TimestampMs) -> Option<Taken> {
        let _choosing = disk.choosing.lock();
        let mut scan = LastLook::new(now);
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
                    scan.saw(&cleanable);
                    candidates.push((partition, cleanable));
                }
                Err(error) => {
                    self.judge(&partition, &CleanError::Log(error));
                }
            }
        }
        *disk.last_look.lock() = scan;

        let (partition, cleanable) = filthiest(candidates)?;
        // The log may have moved to another disk and been claimed by a thread there.
        let is_free = self.in_progress.lock().insert(partition.name().clone());
        is_free.then_some(Taken { partition, cleanable })
    }

    fn clean(
        &self,
        claimed: &Taken,
        index: usize,
        buffers: &Buffers,
        now: TimestampMs,
    ) -> Result<Cleaned, CleanError> {
        let partition = &*claimed.partition;
        let cleaning = partition.begin_cleaning(&claimed.cleanable)?.ok_or(CleanError::Changed)?;
        let mut pace = SharedPace { cleaner: self, index, partition };
        let cleaned = cleaning.run(buffers, &mut pace, &partition, now);
        partition.end_cleaning();

        let cleaned = cleaned?;
        self.partitions.checkpoint_cleaning(&partition.directory());
        Ok(cleaned)
    }

    fn note(&self, index: usize, claimed: &Taken, cleaned: &Cleaned, start: Instant) {
        let took = start.elapsed();
        info!(
            partition = %claimed.partition.name(), from = %claimed.cleanable.first_dirty, to = %cleaned.end, ?took,
            bytes_before = cleaned.bytes_before, bytes_after = cleaned.bytes_after,
            records_before = cleaned.records_before, records_after = cleaned.records_after,
            map_utilisation = cleaned.map_utilisation, "log cleaned"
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
    fn judge(&self, partition: &Partition, error: &CleanError) -> bool {
        let name = partition.name();
        match error {
            CleanError::Interrupted | CleanError::Changed => {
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
            CleanError::Log(error) => partition.directory().judge(name, error),
            other => warn!(partition = %name, error = %other, "failed to compact the log; retrying later"),
        }
        false
    }
}
