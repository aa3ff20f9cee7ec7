//! Injects crashes, shutdowns, network partitions and disk replacements.

use ottla_quorum::KRaftVersion;
use ottla_testkit::NetworkConditions;

use super::{Node, START_TIME_MS, SimulatedCluster, below, format_disk, new_directory_id};
use crate::model::Violation;

impl SimulatedCluster {
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        let index = self.rng.below(self.nodes.len());
        match self.rng.below(8) {
            0 | 1 => self.crash(index, false),
            2 | 3 => self.crash(index, true),
            4 => {
                self.counters.partitions += 1;
                for other in 0..self.nodes.len() {
                    let a = self.nodes[index].id;
                    let b = self.nodes[other].id;
                    if a != b && !self.rng.one_in(3) {
                        self.network.cut(a, b);
                    }
                    if a != b && !self.rng.one_in(3) {
                        self.network.cut(b, a);
                    }
                }
                Ok(())
            }
            5 => {
                self.network.heal();
                Ok(())
            }
            6 => self.replace_disk(index),
            _ => self.stop(index),
        }
    }

    /// Kills the process. A power loss also discards unsynced writes.
    fn crash(&mut self, index: usize, power_loss: bool) -> Result<(), Violation> {
        let downtime = 50 + below(&mut self.rng, 4_000);
        let seed = self.rng.next_u64();
        let node = &mut self.nodes[index];
        if node.quorum.take().is_none() {
            return Ok(());
        }

        node.restart_at = self.now + downtime;
        self.counters.crashes += 1;
        if power_loss {
            self.counters.power_cuts += 1;
            node.disk.cut_power(seed).expect("an in-memory disk");
        }
        Ok(())
    }

    /// A graceful shutdown, in which a leader resigns first.
    fn stop(&mut self, index: usize) -> Result<(), Violation> {
        let clock = self.clock();
        self.with_quorum(index, |quorum| quorum.resign(clock))?;

        let downtime = 20 + below(&mut self.rng, 1_000);
        let node = &mut self.nodes[index];
        let Some(quorum) = node.quorum.take() else { return Ok(()) };
        node.restart_at = self.now + downtime;
        self.counters.stops += 1;
        quorum
            .close(START_TIME_MS + self.now)
            .map_err(|error| format!("node {} does not close: {error}", node.id))
    }

    /// Restarts a node with an empty disk and a new directory ID. Only one disk is replaced at a time, and
    /// only if the remaining voters form an up-to-date majority. No voter may still use the static
    /// configuration, which lacks directory IDs, because it would accept the empty replica as a voter.
    fn replace_disk(&mut self, index: usize) -> Result<(), Violation> {
        let leader =
            self.nodes.iter().filter_map(|node| node.quorum.as_ref()).find(|quorum| quorum.is_active());
        let Some(leader) = leader else { return Ok(()) };

        let is_dynamic = |node: &Node| {
            let quorum = node.quorum.as_ref();
            quorum.is_some_and(|quorum| quorum.status().kraft_version == KRaftVersion::Dynamic)
        };
        let was_static = self.should_upgrade || self.nodes.iter().any(|node| node.has_static_voters);
        if was_static && (self.counters.upgrades == 0 || !self.nodes.iter().all(is_dynamic)) {
            return Ok(());
        }

        let status = leader.status();
        let all_are_voters = self.nodes.iter().all(|node| {
            status.voters.iter().any(|voter| (voter.id, voter.directory_id) == (node.id, node.directory_id))
        });
        let is_fully_committed = status.high_watermark == status.log_end_offset;
        if !all_are_voters || !is_fully_committed || self.nodes.len() < 3 {
            return Ok(());
        }

        self.counters.new_disks += 1;
        let generation = u8::try_from(self.counters.new_disks + 1).unwrap_or(99);
        let node = &mut self.nodes[index];
        node.quorum = None;
        node.directory_id = new_directory_id(node.id, generation);
        node.root = node.root.with_file_name(format!("node-{}-{generation}", node.id));
        node.disk = format_disk(&node.root, None);
        node.has_static_voters = false;
        node.restart_at = self.now + 100;
        Ok(())
    }

    pub(super) fn heal(&mut self) {
        self.injects_faults = false;
        self.conditions = NetworkConditions::RELIABLE;
        self.network.heal();
        for node in &mut self.nodes {
            node.restart_at = node.restart_at.min(self.now + 10);
        }
    }
}
