//! Precisely timed faults: a coordinator that misses a leader change, and a stalled controller quorum.

use std::collections::BTreeSet;

use ottla_common::clock;
use ottla_controller::simulated::elect_leader;
use ottla_coordinators::placement::TRANSACTIONS_TOPIC;

use super::checker::{Violation, ensure};
use super::client::AdminOutcome;
use super::world::{SimulatedCluster, random_below};

/// Longer than the broker session timeout, but too short for the active controller to resign.
const STALL_MS: i64 = 2_400;

impl SimulatedCluster {
    /// Pauses the transaction coordinator, and moves its partition to another broker and back meanwhile.
    pub(super) fn move_coordinator_away_and_back(&mut self, node_index: usize) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        let Some(state) = self.checker.latest_image.partition(TRANSACTIONS_TOPIC, 0) else { return Ok(()) };
        let Some(other) = state.isr.iter().copied().find(|other| *other != id) else { return Ok(()) };
        if self.starts_fault_free
            || state.leader != id
            || self.active_controller() == Some(node_index)
            || self.client.pending_move_back.is_some()
        {
            return Ok(());
        }

        self.checker.counters.handovers += 1;
        self.record_disruption();
        let back_at = self.now + 200 + random_below(&mut self.rng, 500);
        self.nodes[node_index].paused_until = self.nodes[node_index].paused_until.max(back_at + 400);

        // Delay the broker's metadata update, so that it skips the intermediate leader and applies only the
        // newest image.
        self.nodes[node_index].set_clock(self.now);
        if let Some(broker) =
            self.nodes[node_index].process.as_mut().and_then(|process| process.broker.as_mut())
        {
            broker.apply_at = Some(clock::monotonic_ms() + back_at - self.now + 600);
        }

        self.client.pending_move_back = Some((back_at, id));
        self.elect(other)
    }

    pub(super) fn move_coordinator_back_if_due(&mut self) -> Result<(), Violation> {
        let now = self.now;
        self.client
            .pending_move_back
            .take_if(|(due_at, _)| *due_at <= now)
            .map_or(Ok(()), |(_, id)| self.elect(id))
    }

    fn elect(&mut self, leader: i32) -> Result<(), Violation> {
        let Some(node_index) =
            self.active_controller().filter(|node_index| self.nodes[*node_index].paused_until <= self.now)
        else {
            return Ok(());
        };
        let Some(process) = &self.nodes[node_index].process else { return Ok(()) };
        self.trace
            .record(self.now, &[19, leader.into()], || format!("{leader} is to coordinate transactions"));
        let elected = elect_leader(process.controller.handle().clone(), TRANSACTIONS_TOPIC, leader);
        self.send_admin_request(
            node_index,
            Box::pin(futures::FutureExt::map(elected, |()| AdminOutcome::Nothing)),
        )
    }

    /// Pauses the standby controllers, so that the active one cannot commit the write that follows.
    pub(super) fn stall_quorum(&mut self) -> Result<(), Violation> {
        self.next_fault = self.now + STALL_MS + 3_000 + random_below(&mut self.rng, 2_000);
        let Some(active) = self.active_controller() else { return Ok(()) };
        for standby in (0..3).filter(|node_index| *node_index != active) {
            self.checker.counters.pauses += 1;
            self.nodes[standby].paused_until = self.now + STALL_MS;
        }
        self.reassign()
    }

    /// Checks that no broker-only node is fenced after it was unfenced. These nodes are never paused.
    pub(super) fn check_not_fenced(&mut self) -> Result<(), Violation> {
        let brokers = self.checker.latest_image.cluster.brokers.iter();
        let unfenced: BTreeSet<i32> = brokers
            .filter(|(id, broker)| **id > self.settings.voters && !broker.fenced)
            .map(|(id, _)| *id)
            .collect();
        let before = std::mem::replace(&mut self.client.unfenced, unfenced);
        let fenced: Vec<_> = before.difference(&self.client.unfenced).collect();
        ensure(fenced.is_empty(), || format!("the healthy brokers {fenced:?} are fenced"))
    }
}
