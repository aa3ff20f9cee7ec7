//! Tracks the records delivered to one consumer group, using 4 bytes per offset.

use super::GroupCounts;
use crate::record::RecordId;

/// Offsets more than this far past the highest known offset are not stored, so that bogus offsets from a
/// broker cannot exhaust memory. They count as vanished.
const MAX_OFFSET_GAP: usize = 1 << 26;

/// The records delivered to one group, by partition and offset.
#[derive(Debug)]
pub struct Deliveries {
    run: u64,
    /// For each partition: the run's first offset, and the deliveries starting at that offset.
    partitions: Vec<(i64, Vec<Fingerprint>)>,
    counts: GroupCounts,
    matched: u64,
}

/// A hash of the record delivered at an offset, or 0 if none was delivered.
type Fingerprint = u32;

impl Deliveries {
    /// `bases` has each partition's end offset before the run started.
    #[must_use]
    pub fn new(group: String, run: u64, bases: &[i64]) -> Self {
        Self {
            run,
            partitions: bases.iter().map(|base| (*base, Vec::new())).collect(),
            counts: GroupCounts { group, ..GroupCounts::default() },
            matched: 0,
        }
    }

    /// Records a delivery to a member of the group. Returns whether the offset is new to the group.
    pub fn record_delivery(&mut self, partition: i32, offset: i64, id: RecordId) -> bool {
        if id.run != self.run {
            return false;
        }

        let fingerprint = fingerprint(id);
        let Some(slot) = self.slot(partition, offset) else {
            self.counts.delivered += 1; // never matched: vanished
            return true;
        };

        let previous = std::mem::replace(slot, fingerprint);
        if previous == 0 {
            self.counts.delivered += 1;
        } else {
            self.counts.redelivered += 1;
            self.counts.changed += u64::from(previous != fingerprint);
        }
        previous == 0
    }

    /// The number of distinct offsets delivered so far.
    #[must_use]
    pub fn delivered(&self) -> u64 {
        self.counts.delivered
    }

    /// Compares the delivery at an offset with the record in the log. `id` is `None` if this run did not
    /// write that record.
    pub(super) fn compare_with_log(&mut self, partition: i32, offset: i64, id: Option<RecordId>) {
        let delivered = self.slot(partition, offset).map_or(0, |slot| *slot);
        match (delivered, id.map(fingerprint)) {
            (0, None) => {}
            (0, Some(_)) => self.counts.missed += 1,
            (delivered, in_log) => {
                self.matched += 1;
                self.counts.changed += u64::from(in_log != Some(delivered));
            }
        }
    }

    pub(super) fn into_counts(mut self) -> GroupCounts {
        self.counts.vanished = self.counts.delivered.saturating_sub(self.matched);
        self.counts
    }

    fn slot(&mut self, partition: i32, offset: i64) -> Option<&mut Fingerprint> {
        let (base, fingerprints) = self.partitions.get_mut(usize::try_from(partition).ok()?)?;
        let index = usize::try_from(offset.checked_sub(*base)?).ok()?;
        if index > fingerprints.len() + MAX_OFFSET_GAP {
            return None;
        }

        if index >= fingerprints.len() {
            fingerprints.resize(index + 1, 0);
        }
        fingerprints.get_mut(index)
    }
}

fn fingerprint(id: RecordId) -> Fingerprint {
    let mixed = (id.number ^ u64::from(id.producer).rotate_left(40)).wrapping_mul(0x9e37_79b9_7f4a_7c15);
    u32::try_from(mixed >> 32).unwrap_or(0) | 1
}
