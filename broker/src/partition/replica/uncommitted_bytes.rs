//! Tracks the bytes appended above the high watermark. They count toward a waiting fetch's `min_bytes` once
//! the high watermark passes them.

use std::collections::VecDeque;

use ottla_log::Offset;

/// Further appends are merged into the last entry.
const MAX_ENTRIES: usize = 1024;

/// The end offset and size of each append above the high watermark.
#[derive(Debug, Default)]
pub(super) struct UncommittedBytes(VecDeque<(Offset, usize)>);

impl UncommittedBytes {
    /// Records an append of `bytes` that ends at `end`.
    pub(super) fn push(&mut self, end: Offset, bytes: usize) {
        let is_full = self.0.len() >= MAX_ENTRIES;
        match self.0.back_mut().filter(|_| is_full) {
            Some(last) => *last = (end, last.1.saturating_add(bytes)),
            None => self.0.push_back((end, bytes)),
        }
    }

    /// Removes the appends below `high_watermark`, and returns their total size.
    pub(super) fn take(&mut self, high_watermark: Offset) -> usize {
        let mut bytes = 0_usize;
        while let Some((end, size)) = self.0.front().copied()
            && end <= high_watermark
        {
            bytes = bytes.saturating_add(size);
            self.0.pop_front();
        }
        bytes
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn releases_bytes_as_the_high_watermark_advances() {
        let mut uncommitted = UncommittedBytes::default();
        for (end, bytes) in [(10, 100), (20, 200), (30, 300)] {
            uncommitted.push(Offset(end), bytes);
        }

        assert_eq!(uncommitted.take(Offset(9)), 0);
        assert_eq!(uncommitted.take(Offset(20)), 300);
        assert_eq!(uncommitted.take(Offset(20)), 0);
        assert_eq!(uncommitted.take(Offset(99)), 300);
    }

    #[test]
    fn merges_appends_beyond_the_entry_limit() {
        let mut uncommitted = UncommittedBytes::default();
        (1..=5000).for_each(|end| uncommitted.push(Offset(end), 1));
        assert!(uncommitted.0.len() <= MAX_ENTRIES);
        assert_eq!(uncommitted.take(Offset(5000)), 5000);
    }
}
