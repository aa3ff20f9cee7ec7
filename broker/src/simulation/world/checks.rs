//! Checks the invariants of one node.

use ottla_quorum::MetadataImage;

use super::SimulatedCluster;
use crate::simulation::broker::CompletedMove;
use crate::simulation::checker::{Violation, ensure};

impl SimulatedCluster {
    pub(super) fn check_moved(
        &mut self,
        node_index: usize,
        moved: Vec<CompletedMove>,
    ) -> Result<(), Violation> {
        let id = self.nodes[node_index].id;
        for CompletedMove { name, before, after } in moved {
            self.checker.counters.moves += 1;
            self.trace.record(self.now, &[14, id.into()], || format!("{name} has moved on {id}"));
            ensure(after >= before, || {
                format!("{name} on {id} ended at {before}, and at {after} once moved")
            })?;
            self.checker.record_move(id, &name);
            self.check_log_locations(node_index)?;
        }
        Ok(())
    }

    /// Checks that each hosted partition has exactly one complete log, in the directory that the broker
    /// reports.
    pub(super) fn check_log_locations(&self, node_index: usize) -> Result<(), Violation> {
        let node = &self.nodes[node_index];
        let Some(broker) = node.process.as_ref().and_then(|process| process.broker.as_ref()) else {
            return Ok(());
        };
        for partition in broker.partitions.all() {
            let name = partition.name();
            let directory = partition.directory();
            if !node.is_healthy(&directory) {
                continue;
            }

            let disks = node.disks_with(&name.to_string());
            let is_expected = disks.iter().map(|disk| &*node.disks[*disk].path).eq([directory.path()]);
            ensure(is_expected, || {
                format!("{name} on {}: logs on {disks:?}, not in {}", node.id, directory.path().display())
            })?;
        }
        Ok(())
    }

    pub(super) fn check_node(&mut self, node_index: usize) -> Result<(), Violation> {
        let node = &mut self.nodes[node_index];
        let Some(process) = &mut node.process else { return Ok(()) };
        let quorum = process.controller.quorum();
        let checker = &mut self.checker;
        let end = quorum.next_offset();
        checker.counters.truncations += u64::from(end < process.checked_offsets.1);
        let before = self.trace.is_printed().then(|| checker.latest_image.clone());
        process.checked_offsets = (checker.check_quorum(node.id, quorum, process.checked_offsets.0)?, end);
        if let Some(before) = before.filter(|before| before.offset() < checker.latest_image.offset()) {
            print_changes(&before, &checker.latest_image);
        }

        let node = &self.nodes[node_index];
        if let Some(broker) = node.process.as_ref().and_then(|process| process.broker.as_ref()) {
            let all = broker.partitions.all().into_iter();
            for partition in all.filter(|partition| node.is_healthy(&partition.directory())) {
                checker.check_partition(node.id, &partition)?;
            }
        }
        self.check_groups(node_index)
    }
}

/// Prints the partitions that differ between two images.
fn print_changes(old: &MetadataImage, new: &MetadataImage) {
    for topic in new.topics.iter() {
        for (index, state) in &topic.partitions {
            if old.partition(&topic.name, *index) != Some(state) {
                println!("        {}-{index}: {state:?}", topic.name);
            }
        }
    }
}
