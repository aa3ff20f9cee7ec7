//! Enforces `log.cleaner.io.max.bytes.per.second` across all threads.

use std::time::Duration;

use ottla_common::clock;
use ottla_log::cleaner::IoThrottler;

use super::LogCleaner;
use crate::partition::Partition;

/// Caps a single wait, which a very low rate would otherwise make practically endless.
const MAX_WAIT_MS: i64 = 3_600_000;

/// Throttles one thread to the shared rate limit. Aborts its run when the cleaner stops or the log is about
/// to move.
#[derive(Debug)]
pub(super) struct SharedThrottler<'a> {
    pub(super) cleaner: &'a LogCleaner,
    pub(super) index: usize,
    pub(super) partition: &'a Partition,
}

impl IoThrottler for SharedThrottler<'_> {
    fn maybe_throttle(&mut self, bytes: usize) -> bool {
        let mut deadline = None;
        let (wait, rate) = {
            let mut bucket = self.cleaner.bucket.lock();
            (bucket.take(bytes, clock::monotonic_ms()), bucket.rate())
        };
        if let Ok(wait @ 1..) = u64::try_from(wait.min(MAX_WAIT_MS)) {
            deadline = std::time::Instant::now().checked_add(Duration::from_millis(wait));
        }

        // Any change of the settings wakes the thread up. A new rate cancels this wait.
        while let Some(remaining) =
            deadline.and_then(|deadline| deadline.checked_duration_since(std::time::Instant::now()))
        {
            let same_rate = self.cleaner.bucket.lock().rate().total_cmp(&rate).is_eq();
            if remaining.is_zero() || !same_rate || self.cleaner.should_exit(self.index) {
                break;
            }
            self.cleaner.sleep(self.index, remaining);
        }

        !self.cleaner.should_exit(self.index) && !self.partition.is_cleaning_paused()
    }
}
