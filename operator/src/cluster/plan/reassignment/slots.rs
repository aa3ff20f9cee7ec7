//! Limits the number of concurrent reassignments.

use super::layout::{Move, PartitionLayout, ReplicaLayout};
use std::collections::BTreeMap;

/// Also bounds the size of the status, which lists every moving partition.
pub const MAX_CONCURRENT_MOVES: usize = 50;
/// The number of new replicas that one broker may receive concurrently.
const MAX_INCOMING_PER_BROKER: usize = 10;

/// The remaining capacity for new reassignments.
#[derive(Debug)]
pub struct MoveSlots {
    partitions: usize,
    incoming: BTreeMap<i32, usize>,
}

impl MoveSlots {
    /// The capacity left while `partitions` are moving. `incoming` has the target broker of each new replica.
    pub fn remaining(partitions: usize, incoming: impl Iterator<Item = i32>) -> Self {
        let mut slots =
            Self { partitions: MAX_CONCURRENT_MOVES.saturating_sub(partitions), incoming: BTreeMap::new() };
        incoming.for_each(|broker| *slots.incoming.entry(broker).or_default() += 1);
        slots
    }

    /// Whether one more partition may move.
    pub fn has_free(&self) -> bool {
        self.partitions > 0
    }

    /// Whether `broker` may receive one more replica.
    pub fn has_free_on(&self, broker: i32) -> bool {
        self.incoming.get(&broker).is_none_or(|copies| *copies < MAX_INCOMING_PER_BROKER)
    }

    /// Plans a move for each partition for which `target_replicas` returns an assignment, until no slot is
    /// left. Returns the moves with their indexes in the layout.
    pub fn fill(
        &mut self,
        layout: &mut ReplicaLayout,
        target_replicas: impl Fn(&ReplicaLayout, &PartitionLayout, &Self) -> Option<Vec<i32>>,
    ) -> Vec<(usize, Move)> {
        let mut moves = Vec::new();
        for part in 0..layout.partitions.len() {
            if !self.has_free() {
                break;
            }

            let to =
                layout.partitions.get(part).and_then(|partition| target_replicas(layout, partition, self));
            if let Some(planned) = to.and_then(|to| layout.reassign(part, to)) {
                self.reserve(&planned);
                moves.push((part, planned));
            }
        }
        moves
    }

    /// Reserves the slots for a move.
    pub fn reserve(&mut self, planned: &Move) {
        self.reserve_replicas(planned.added());
    }

    /// Reserves the slots for one partition with new replicas on `brokers`.
    pub fn reserve_replicas(&mut self, brokers: impl Iterator<Item = i32>) {
        self.partitions = self.partitions.saturating_sub(1);
        brokers.for_each(|broker| *self.incoming.entry(broker).or_default() += 1);
    }
}
