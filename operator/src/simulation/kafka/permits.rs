//! Restart permits: the active controller's time-limited approvals to stop a node. Follows the rules of the
//! broker's `controller::permits`, for one node at a time.

use super::Kafka;
use crate::simulation::world::Ms;
use ottla_client::admin::{Blocker, ShutdownPermit, StopImpact};
use std::collections::{BTreeMap, BTreeSet};

const LEASE: Ms = 30_000;

#[derive(Default)]
pub struct Permits {
    deny_until: Ms,
    /// When each permit expires, and when the process that it is for started.
    granted: BTreeMap<i32, (Ms, Ms)>,
}

impl Permits {
    pub fn after_election(now: Ms, is_first: bool) -> Self {
        Self { deny_until: if is_first { 0 } else { now + LEASE }, granted: BTreeMap::new() }
    }

    pub fn release(&mut self, node: i32) {
        self.granted.remove(&node);
    }
}

impl Kafka {
    pub(super) fn request_permit(&mut self, node: i32, now: Ms) -> ShutdownPermit {
        if self.image.active_broker(node).is_none() && !self.live_voters().contains(&node) {
            return ShutdownPermit::NotNeeded;
        }

        let brokers = &self.image.cluster.brokers;
        let stopped = brokers.values().filter(|broker| broker.in_controlled_shutdown).map(|broker| broker.id);
        let unavailable: BTreeSet<_> =
            stopped.chain(self.permits.granted.keys().copied()).filter(|id| *id != node).collect();
        let mut blockers: Vec<_> = unavailable.iter().map(|node| Blocker::Away { node: *node }).collect();
        if now < self.permits.deny_until && (brokers.len() > 1 || self.voter_count() > 1) {
            blockers.push(Blocker::NewController { for_ms: self.permits.deny_until - now });
        }
        let (availability_blockers, cost) = self.impact_of_stopping(node, &unavailable);
        blockers.extend(availability_blockers);
        if !blockers.is_empty() {
            return ShutdownPermit::Refused { count: blockers.len(), blockers };
        }

        self.permits
            .granted
            .insert(node, (now + LEASE, self.nodes.get(&node).map_or(0, |process| process.started)));
        ShutdownPermit::Granted { for_ms: LEASE, cost }
    }

    /// The impact of stopping `node` while the nodes in `unavailable` are down. An outage that waiting cannot
    /// avoid is reported as a cost, and does not block the restart.
    fn impact_of_stopping(&self, node: i32, unavailable: &BTreeSet<i32>) -> (Vec<Blocker>, StopImpact) {
        let mut blockers = Vec::new();
        let mut cost = StopImpact::default();
        let stays_up = |id: &i32| *id != node && !unavailable.contains(id);
        let is_active = self.image.active_broker(node).is_some();

        for (topic, index, image) in
            self.partitions().filter(|(_, _, state)| is_active && state.isr.contains(&node))
        {
            let partition = format!("{}-{index}", topic.name);
            let min_isr = self.min_isr(&topic.name, image);
            let in_sync: Vec<_> = image.isr.iter().copied().filter(stays_up).collect();
            if in_sync.len() < min_isr && in_sync.len() + 1 == image.replicas.len() {
                cost.partitions.push(partition);
            } else if in_sync.len() < min_isr {
                blockers.push(Blocker::BelowMinIsr { partition, in_sync, min_isr });
            }
        }

        let live = self.live_voters();
        let voter_count = self.voter_count();
        let voters: Vec<_> = live.iter().copied().filter(stays_up).collect();
        if live.contains(&node) && voters.len() <= voter_count / 2 {
            cost.loses_quorum = voters.len() + 1 == voter_count;
            blockers.extend((!cost.loses_quorum).then_some(Blocker::Majority { voters }));
        }
        (blockers, cost)
    }

    /// Removes permits that expired unused, or whose node has recovered.
    pub(super) fn expire_permits(&mut self, now: Ms) {
        let mut granted = std::mem::take(&mut self.permits.granted);
        granted.retain(|id, (until, started)| match self.nodes.get(id) {
            Some(node) if node.started == *started => now < *until || node.stopping_since.is_some(),
            _ => !self.has_recovered(*id),
        });
        self.permits.granted = granted;
    }

    fn has_recovered(&self, id: i32) -> bool {
        let is_voter = self.voters.as_ref().is_some_and(|voters| voters.get(id).is_some());
        (self.image.broker(id).is_none() || self.serving_brokers().any(|broker| broker == id))
            && (!is_voter || self.live_voters().contains(&id))
            && self.lagging(id).is_empty()
    }

    /// The partitions with a leader in which a broker is not in sync.
    pub(super) fn lagging(&self, id: i32) -> Vec<String> {
        let all = self.partitions().filter(|(_, _, partition)| {
            partition.leader >= 0 && partition.replicas.contains(&id) && !partition.isr.contains(&id)
        });
        all.map(|(topic, index, _)| format!("{}-{index}", topic.name)).collect()
    }
}
