//! The "last replica standing" of KIP-966: the followers leave the ISR, and then the leader loses power.
//! [`EligibleReplicas`] models the guarantee for that case, without relying on the ELR that it checks.

use std::collections::BTreeSet;

use ottla_quorum::image::{PartitionImage, effective_min_isr};

use super::topics::TOPIC;
use super::world::{SimulatedCluster, random_below};
use super::{DEFAULT_SEED_COUNT, Scenario, assert_fails_within_200_seeds, run, run_seeds};

/// The replicas of a partition that must be electable: the ISR, and each that has left it since it fell below
/// `min.insync.replicas`.
#[derive(Default)]
pub(super) struct EligibleReplicas {
    /// Those that have not stopped uncleanly. While there is one, no acknowledged record may be lost.
    pub(super) clean: BTreeSet<i32>,
    partition_epoch: i32,
    configured_min_isr: usize,
}

impl EligibleReplicas {
    /// Follows a committed state. `is_clean` tells whether an ISR member has all records and still runs.
    pub(super) fn update(
        &mut self,
        state: &PartitionImage,
        configured_min_isr: usize,
        is_clean: impl Fn(i32) -> bool,
    ) {
        // A new minimum clears the ELR. After a state that the checker has missed, only the metadata knows
        // in which order the replicas have left.
        if configured_min_isr != self.configured_min_isr || state.partition_epoch > self.partition_epoch + 1 {
            self.clean.retain(|id| state.isr.contains(id) || state.elr.contains(id));
        }
        self.partition_epoch = state.partition_epoch;
        self.configured_min_isr = configured_min_isr;

        let is_below_min_isr = state.isr.len() < effective_min_isr(configured_min_isr, &state.replicas);
        let remaining = if is_below_min_isr { &state.replicas } else { &state.isr };
        self.clean.retain(|id| remaining.contains(id));
        self.clean.extend(state.isr.iter().copied().filter(|id| is_clean(*id)));
    }
}

impl SimulatedCluster {
    /// Stops an in-sync follower of the first partition gracefully. If none is left, cuts the leader's power.
    pub(super) fn strand_leader(&mut self) {
        self.next_fault = self.now + 50 + random_below(&mut self.rng, 800);
        let Some(state) = self.checker.latest_image.partition(TOPIC, 0) else { return };
        let leader = state.leader;
        let victim = state.isr.iter().copied().find(|id| *id != leader).unwrap_or(leader);
        let Some(node_index) = self.nodes.iter().position(|node| node.id == victim) else { return };

        if victim != leader {
            self.trace.record(self.now, &[40, victim.into()], || format!("follower {victim} is to stop"));
            self.begin_shutdown(node_index);
        } else if self.checker.has_other_clean_replica(TOPIC, leader) {
            self.trace
                .record(self.now, &[41, leader.into()], || format!("last replica {leader} loses power"));
            self.checker.counters.last_replica_power_cuts += 1;
            let downtime_ms = 50 + random_below(&mut self.rng, 6_000);
            self.cut_power_at_any_cost(node_index, downtime_ms);
        }
    }
}

#[test]
fn the_last_replica_loses_power_and_no_acknowledged_record() {
    let total = run_seeds(Scenario::LastReplica, DEFAULT_SEED_COUNT / 3);
    assert!(total.schedules < 10 || total.last_replica_power_cuts > 0, "never exercised: {total:?}");
}

#[test]
fn without_elr_the_last_replica_loses_acknowledged_records() {
    let symptoms = ["was committed", "was acknowledged"];
    let without_elr = |seed| run(seed, Scenario::LastReplicaWithoutElr);
    assert_fails_within_200_seeds("ELR", Scenario::LastReplica, &symptoms, without_elr);
}
