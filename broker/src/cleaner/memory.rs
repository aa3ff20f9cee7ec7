//! Divides the dedupe buffer among cleaner threads. Threads form `log.cleaner.threads` groups with one thread
//! per disk, and each group shares one buffer budget.
//!
//! Half of the budget is divided evenly, so that no disk waits for memory. The other half goes to the first
//! thread that starts cleaning, so that a large log does not need many more passes on a broker with many
//! disks.

use std::collections::BTreeSet;

use ottla_log::cleaner::CleanerBuffers;
use parking_lot::Mutex;

/// The thread groups whose shared half of the budget is in use.
#[derive(Debug, Default)]
pub(super) struct DedupeBufferBudget(Mutex<BTreeSet<usize>>);

impl DedupeBufferBudget {
    /// Runs `clean` with the part of `total` that thread `index` gets.
    pub(super) fn with_buffers<R>(
        &self,
        index: usize,
        disks: usize,
        total: &CleanerBuffers,
        clean: impl FnOnce(&CleanerBuffers) -> R,
    ) -> R {
        let group = index / disks;
        let is_first = self.0.lock().insert(group);
        let part = |bytes: usize| bytes / 2 / disks + if is_first { bytes.div_ceil(2) } else { 0 };

        let result = clean(&CleanerBuffers { dedupe_bytes: part(total.dedupe_bytes), ..*total });

        if is_first {
            self.0.lock().remove(&group);
        }
        result
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn concurrent_cleanings_stay_within_the_budget() {
        let budget = DedupeBufferBudget::default();
        let total = CleanerBuffers { dedupe_bytes: 400, ..CleanerBuffers::default() };
        let bytes = |index, disks| budget.with_buffers(index, disks, &total, |buffers| buffers.dedupe_bytes);

        assert_eq!(bytes(0, 1), 400);
        assert_eq!(
            budget.with_buffers(0, 2, &total, |buffers| [buffers.dedupe_bytes, bytes(1, 2), bytes(1, 2)]),
            [300, 100, 100]
        );
        assert_eq!(bytes(1, 2), 300);
    }
}
