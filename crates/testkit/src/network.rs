//! A simulated network.

use std::collections::{BTreeMap, BTreeSet};

use crate::Rng;

/// Network fault rates and delays. A rate of `n` affects one packet in `n`, and 0 disables the fault.
#[derive(Clone, Copy, Debug)]
pub struct NetworkConditions {
    /// The rate of dropped packets.
    pub drop_one_in: usize,
    /// The rate of duplicated packets.
    pub duplicate_one_in: usize,
    /// The rate of packets with an extra delay.
    pub delay_one_in: usize,
    /// The maximum extra delay.
    pub max_extra_delay_ms: usize,
    /// The maximum normal latency. Must be at least 1.
    pub max_latency_ms: usize,
}

impl NetworkConditions {
    /// A network without faults.
    pub const RELIABLE: Self = Self {
        drop_one_in: 0,
        duplicate_one_in: 0,
        delay_one_in: 0,
        max_extra_delay_ms: 0,
        max_latency_ms: 10,
    };
}

/// The packets in flight between nodes. They can be reordered.
#[derive(Debug)]
pub struct Network<P> {
    packets: BTreeMap<(i64, u64), (i32, P)>,
    cut: BTreeSet<(i32, i32)>,
    sent: u64,
    lost: u64,
    duplicated: u64,
}

impl<P> Default for Network<P> {
    fn default() -> Self {
        Self { packets: BTreeMap::new(), cut: BTreeSet::new(), sent: 0, lost: 0, duplicated: 0 }
    }
}

impl<P> Network<P> {
    /// Sends a packet at time `now`, in ms.
    pub fn send(
        &mut self,
        rng: &mut Rng,
        conditions: &NetworkConditions,
        now: i64,
        (from, to): (i32, i32),
        packet: P,
    ) {
        if happens(rng, conditions.drop_one_in) || self.is_cut(from, to) {
            self.lost += 1;
            return;
        }

        let slow =
            if happens(rng, conditions.delay_one_in) { below(rng, conditions.max_extra_delay_ms) } else { 0 };
        let at = now + 1 + below(rng, conditions.max_latency_ms) + slow;
        self.schedule_delivery(at, to, packet);
    }

    /// Like [`Network::send`], but may duplicate the packet.
    pub fn send_maybe_twice(
        &mut self,
        rng: &mut Rng,
        conditions: &NetworkConditions,
        now: i64,
        link: (i32, i32),
        packet: P,
    ) where
        P: Clone,
    {
        if happens(rng, conditions.duplicate_one_in) {
            self.duplicated += 1;
            self.send(rng, conditions, now, link, packet.clone());
        }
        self.send(rng, conditions, now, link, packet);
    }

    /// Schedules a packet to arrive at time `at`, bypassing all faults.
    pub fn schedule_delivery(&mut self, at: i64, to: i32, packet: P) {
        self.sent += 1;
        self.packets.insert((at, self.sent), (to, packet));
    }

    /// The arrival time of the next packet, or `i64::MAX` if there is none.
    #[must_use]
    pub fn next_arrival(&self) -> i64 {
        self.packets.first_key_value().map_or(i64::MAX, |((at, _), _)| *at)
    }

    /// Removes the next packet that has arrived by `now`, and returns it with its destination.
    pub fn take(&mut self, now: i64) -> Option<(i32, P)> {
        let first = self.packets.first_entry().filter(|entry| entry.key().0 <= now)?;
        Some(first.remove())
    }

    /// Drops all further packets from `from` to `to`.
    pub fn cut(&mut self, from: i32, to: i32) {
        self.cut.insert((from, to));
    }

    /// Whether the link from `from` to `to` is cut.
    #[must_use]
    pub fn is_cut(&self, from: i32, to: i32) -> bool {
        self.cut.contains(&(from, to))
    }

    /// Whether any link is cut.
    #[must_use]
    pub fn has_cuts(&self) -> bool {
        !self.cut.is_empty()
    }

    /// Restores all links.
    pub fn heal(&mut self) {
        self.cut.clear();
    }

    /// The numbers of dropped and duplicated packets.
    #[must_use]
    pub fn lost_and_duplicated(&self) -> (u64, u64) {
        (self.lost, self.duplicated)
    }
}

fn happens(rng: &mut Rng, one_in: usize) -> bool {
    one_in > 0 && rng.one_in(one_in)
}

fn below(rng: &mut Rng, bound: usize) -> i64 {
    i64::try_from(rng.below(bound)).unwrap_or_default()
}
