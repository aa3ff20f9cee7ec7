//! Limits the number of concurrent reassignments.

use super::layout::{Layout, Move, Part};
use std::collections::BTreeMap;

/// Also bounds the size of the status, which lists every moving partition.
pub const AT_ONCE: usize = 50;
/// The number of new replicas that one broker may receive concurrently.
const PER_BROKER: usize = 10;

/// The remaining capacity for new reassignments.
#[derive(Debug)]
pub struct Room {
    partitions: usize,
    taking: BTreeMap<i32, usize>,
}

impl Room {
    /// The capacity left while `partitions` are moving. `incoming` has the target broker of each new replica.
    pub fn beside(partitions: usize, incoming: impl Iterator<Item = i32>) -> Self {
        let mut slots = Self { partitions: AT_ONCE.saturating_sub(partitions), taking: BTreeMap::new() };
        incoming.for_each(|broker| *slots.taking.entry(broker).or_default() += 1);
        slots
    }

    /// Whether one more partition may move.
    pub fn is_left(&self) -> bool {
        self.partitions > 0
    }

    /// Whether `broker` may receive one more replica.
    pub fn is_left_on(&self, broker: i32) -> bool {
        self.taking.get(&broker).is_none_or(|copies| *copies < PER_BROKER)
    }

    /// Plans a move for each partition for which `wanted` returns target replicas, until no slot is left.
    /// Returns the moves with their indexes in the layout.
    pub fn fill(
        &mut self,
        layout: &mut Layout,
        wanted: impl Fn(&Layout, &Part, &Self) -> Option<Vec<i32>>,
    ) -> Vec<(usize, Move)> {
        let mut moves = Vec::new();
        for part in 0..layout.parts.len() {
            if !self.is_left() {
                break;
            }

            let to = layout.parts.get(part).and_then(|partition| wanted(layout, partition, self));
            if let Some(planned) = to.and_then(|to| layout.settle(part, to)) {
                self.take(&planned);
                moves.push((part, planned));
            }
        }
        moves
    }

    /// Reserves the slots for a move.
    pub fn take(&mut self, planned: &Move) {
        self.take_copies(planned.added());
    }

    /// Reserves the slots for one partition with new replicas on `brokers`.
    pub fn take_copies(&mut self, brokers: impl Iterator<Item = i32>) {
        self.partitions = self.partitions.saturating_sub(1);
        brokers.for_each(|broker| *self.taking.entry(broker).or_default() += 1);
    }
}
