//! How much may be under way at once.

use super::layout::{Layout, Move, Part};
use std::collections::BTreeMap;

/// Partitions that move at once. What moves is noted in the status.
pub const AT_ONCE: usize = 50;
/// Copies that one broker takes at once.
const PER_BROKER: usize = 10;

/// What may be begun beside what is under way.
#[derive(Debug)]
pub struct Room {
    partitions: usize,
    taking: BTreeMap<i32, usize>,
}

impl Room {
    /// Beside `partitions` that move, and brokers that take copies: one item for each copy.
    pub fn beside(partitions: usize, taking: impl Iterator<Item = i32>) -> Self {
        let mut room = Self { partitions: AT_ONCE.saturating_sub(partitions), taking: BTreeMap::new() };
        taking.for_each(|broker| *room.taking.entry(broker).or_default() += 1);
        room
    }

    /// Whether one more partition may move.
    pub fn is_left(&self) -> bool {
        self.partitions > 0
    }

    /// Whether `broker` may take one more copy.
    pub fn is_left_on(&self, broker: i32) -> bool {
        self.taking.get(&broker).is_none_or(|copies| *copies < PER_BROKER)
    }

    /// Begins what `wanted` says of each partition: the brokers that shall hold it. With the place of each in
    /// the layout.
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
            let to = layout.parts.get(part).and_then(|it| wanted(layout, it, self));
            if let Some(begun) = to.and_then(|to| layout.settle(part, to)) {
                self.take(&begun);
                moves.push((part, begun));
            }
        }
        moves
    }

    /// It is begun.
    pub fn take(&mut self, begun: &Move) {
        self.take_copies(begun.added());
    }

    /// Counts one partition whose copies go to `brokers`.
    pub fn take_copies(&mut self, brokers: impl Iterator<Item = i32>) {
        self.partitions = self.partitions.saturating_sub(1);
        brokers.for_each(|broker| *self.taking.entry(broker).or_default() += 1);
    }
}
