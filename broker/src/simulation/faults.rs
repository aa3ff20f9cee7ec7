//! Injects random faults, ends them, and checks that the cluster converges afterward.

use std::collections::BTreeSet;

use ottla_coordinators::placement::OFFSETS_TOPIC;
use ottla_testkit::NetworkConditions;

use super::checker::{PartitionId, Violation};
use super::node::LogDisk;
use super::packet::{Caller, Packet, RpcResponse};
use super::topics::{COMPACTED_TOPIC, GROWING_TOPIC, required_topics};
use super::world::{SimulatedCluster, random_below};
use super::{ExtraTopic, Scenario};
use crate::partition::Partition;

impl SimulatedCluster {
    pub(super) fn inject_fault(&mut self) -> Result<(), Violation> {
        if self.settings.scenario == Scenario::StalledQuorum {
            return self.stall_quorum();
        }

        self.next_fault = self.now + 50 + random_below(&mut self.rng, 2_500);
        if self.settings.scenario == Scenario::MovingCoordinator {
            return Ok(());
        }
        if self.rng.one_in(4) {
            // Inject the next fault almost immediately.
            self.next_fault = self.now + random_below(&mut self.rng, 20);
        }

        self.record_disruption();
        if self.settings.scenario.strands_leaders() && !self.rng.one_in(4) {
            self.strand_leader();
            return Ok(());
        }

        let node_index = self.pick_victim();
        if self.settings.scenario == Scenario::SlowDisks && self.rng.one_in(2) {
            return self.slow_down_disk(node_index);
        }

        if self.settings.extra_topic == ExtraTopic::Changing && self.rng.one_in(5) {
            self.crash_all_replicas();
            return Ok(());
        }

        let kind = self.rng.below(25);
        let id = self.nodes[node_index].id;
        self.trace.record(self.now, &[10, id.into(), i64::try_from(kind).unwrap()], || {
            format!("fault {kind} for {id}")
        });

        match kind {
            0..=3 => {
                let downtime_ms = 10 + random_below(&mut self.rng, 300);
                self.kill(node_index, false, downtime_ms);
            }
            4..=6 => {
                let downtime_ms = 500 + random_below(&mut self.rng, 6_000);
                self.kill(node_index, false, downtime_ms);
            }
            7..=9 => {
                let downtime_ms = 50 + random_below(&mut self.rng, 3_000);
                self.cut_power(node_index, downtime_ms);
            }
            10 => self.cut_all_power(),
            11..=13 => self.cut_links(node_index),
            14..=17 => self.network.heal(),
            18 => self.fill_disk(node_index),
            19 => self.replace_random_disks(node_index),
            24 => self.break_disk(node_index),
            20 => self.begin_shutdown(node_index),
            21 | 22 => {
                self.checker.counters.pauses += 1;
                self.nodes[node_index].paused_until = self.now + 200 + random_below(&mut self.rng, 10_000);
            }
            _ => {
                self.nodes[node_index].clock.wall_offset +=
                    random_below(&mut self.rng, 7_200_000) - 3_600_000;
            }
        }
        Ok(())
    }

    /// Picks a random node, biased toward the one on which the extra topic's records depend. For the growing
    /// topic, that is the replica that joined the ISR last, and then the original one. For the compacted
    /// topic, it is the leader, once the follower has left the ISR.
    fn pick_victim(&mut self) -> usize {
        // In a large cluster, the controllers would seldom be hit.
        let candidates = if self.nodes.len() > 4 && self.rng.one_in(2) { 3 } else { self.nodes.len() };
        let any = self.rng.below(candidates);

        let image = &self.checker.latest_image;
        let chosen = match self.settings.extra_topic {
            ExtraTopic::Growing => image
                .partition(GROWING_TOPIC, 0)
                .filter(|state| state.is_reassigning() && state.isr.len() + state.elr.len() > 1),
            ExtraTopic::Compacted => image.partition(COMPACTED_TOPIC, 0).filter(|state| state.isr.len() == 1),
            ExtraTopic::Nothing | ExtraTopic::Transactions | ExtraTopic::Changing => None,
        };

        let last = chosen.and_then(|state| state.isr.last().copied()).filter(|_| self.rng.one_in(2));
        self.nodes.iter().position(|node| Some(node.id) == last).unwrap_or(any)
    }

    /// Records an unplanned disruption.
    pub(super) fn record_disruption(&mut self) {
        self.last_fault = self.now;
        if let Some(stop) = &mut self.checker.planned_shutdown {
            stop.is_fault_free = false;
        }
    }

    /// Kills the process and closes its connections. Unsynced writes survive in the page cache.
    pub(super) fn kill(&mut self, node_index: usize, drops_packets: bool, downtime_ms: i64) {
        let node = &mut self.nodes[node_index];
        let id = node.id;
        let now = self.now;
        let Some(process) = node.process.take() else { return };

        let epoch = process.membership.epoch();
        drop(process);
        (node.restart_at, node.drops_packets, node.paused_until) = (now + downtime_ms, drops_packets, 0);
        self.checker.counters.kills += 1;
        self.checker.record_unclean_stop(id);
        self.trace.record(now, &[11, id.into()], || format!("node {id} is gone"));
        self.record_disruption();

        if drops_packets {
            return;
        }
        for other in 0..self.nodes.len() {
            let node = &self.nodes[other];
            let to = node.id;
            let incarnation = node.incarnation;
            if self.network.is_cut(id, to) {
                continue;
            }

            let Some(process) = &node.process else { continue };
            let waiting = process.calls.iter().filter(|(_, call)| call.to == id).map(|(call, _)| *call);
            for call in waiting.collect::<Vec<_>>() {
                let arrival = now + 1 + random_below(&mut self.rng, 10);
                self.network.schedule_delivery(
                    arrival,
                    to,
                    Packet::Response(Caller { node: to, incarnation, call }, RpcResponse::Disconnected),
                );
            }
            if epoch >= 0 {
                let arrival = now + 20 + random_below(&mut self.rng, 150);
                self.network.schedule_delivery(arrival, to, Packet::BrokerDown(id, epoch));
            }
        }
    }

    pub(super) fn cut_power(&mut self, node_index: usize, downtime_ms: i64) {
        let id = self.nodes[node_index].id;
        if !self.settings.fsyncs_before_ack && self.checker.would_exempt(id, |_| true) && !self.rng.one_in(30)
        {
            return;
        }
        self.cut_power_at_any_cost(node_index, downtime_ms);
    }

    /// Cuts the power even if the node has the last intact replica in an ISR.
    pub(super) fn cut_power_at_any_cost(&mut self, node_index: usize, downtime_ms: i64) {
        let id = self.nodes[node_index].id;
        self.kill(node_index, true, downtime_ms);
        for disk in &self.nodes[node_index].disks {
            disk.disk.cut_power(self.rng.next_u64()).expect("the disk is in memory");
        }
        self.checker.counters.power_cuts += 1;
        self.checker.record_power_loss(id);
    }

    /// Cuts the power to all nodes, but only with durable acknowledgements, where that must not lose data.
    fn cut_all_power(&mut self) {
        if !self.settings.fsyncs_before_ack {
            return;
        }
        for node_index in 0..self.nodes.len() {
            let downtime_ms = 50 + random_below(&mut self.rng, 3_000);
            self.cut_power(node_index, downtime_ms);
        }
    }

    /// Cuts some of a node's links, in one direction or both.
    fn cut_links(&mut self, node_index: usize) {
        self.checker.counters.cuts += 1;
        let id = self.nodes[node_index].id;
        for other in 0..self.nodes.len() {
            let other = self.nodes[other].id;
            if other != id && !self.rng.one_in(3) {
                self.network.cut(id, other);
            }
            if other != id && !self.rng.one_in(3) {
                self.network.cut(other, id);
            }
        }
    }

    fn fill_disk(&mut self, node_index: usize) {
        self.checker.counters.full_disks += 1;
        let left = self.rng.below(3_000);
        let until = self.now + 500 + random_below(&mut self.rng, 4_000);

        let node = &mut self.nodes[node_index];
        node.disk_full_until = until;
        let disk_index = self.rng.below(node.disks.len());
        node.disks[disk_index].disk.set_space_left(Some(left));
        if self.rng.one_in(3) {
            node.disks.iter().for_each(|disk| disk.disk.set_space_left(Some(left)));
        }
    }

    /// Fails a disk other than the metadata disk. It is repaired or replaced later.
    fn break_disk(&mut self, node_index: usize) {
        let until = self.now + 500 + random_below(&mut self.rng, 10_000);
        let disks = &mut self.nodes[node_index].disks;
        let disk_index = self.rng.below(disks.len());
        if disk_index > 0 && !disks[disk_index].is_broken() {
            self.checker.counters.broken_disks += 1;
            disks[disk_index].fail(until);
        }
    }

    /// Acts as the administrator: frees space on full disks, and repairs or replaces failed ones.
    pub(super) fn repair_disks(&mut self) {
        for node_index in 0..self.nodes.len() {
            let node = &mut self.nodes[node_index];
            if node.disk_full_until > 0 && node.disk_full_until <= self.now {
                node.disk_full_until = 0;
                node.disks.iter().for_each(|disk| disk.disk.set_space_left(None));
            }

            let now = self.now;
            let is_due = |disk: &LogDisk| disk.is_broken() && disk.broken_until <= now;
            for disk_index in 0..self.nodes[node_index].disks.len() {
                if !is_due(&self.nodes[node_index].disks[disk_index]) {
                    continue;
                }

                self.kill(node_index, false, 100);
                self.nodes[node_index].disks[disk_index].repair();
                if self.rng.one_in(2) {
                    self.replace_disks_if_safe(node_index, &[disk_index]);
                }
            }
        }
    }

    /// Restarts a node with some empty disks, which have new directory IDs. The metadata disk is replaced
    /// only if the remaining voters are a majority and have the whole log.
    fn replace_random_disks(&mut self, node_index: usize) {
        let count = self.nodes[node_index].disks.len();
        let replaced: Vec<usize> = (0..count).filter(|_| !self.rng.one_in(3)).collect();
        if replaced.contains(&0) && !self.can_replace_metadata_disk()
            || self.nodes[node_index].has_disk_fault()
        {
            return;
        }
        self.replace_disks_if_safe(node_index, &replaced);
    }

    fn can_replace_metadata_disk(&self) -> bool {
        let leader = self.nodes.iter().filter_map(|node| node.process.as_ref());
        let Some(leader) =
            leader.map(|process| process.controller.quorum()).find(|quorum| quorum.is_active())
        else {
            return false;
        };

        let status = leader.status();
        let is_voter = |node: &super::node::Node| {
            status
                .voters
                .iter()
                .any(|voter| (voter.id, voter.directory_id) == (node.id, node.metadata_directory_id()))
        };
        let all_vote = self.nodes.iter().all(|node| node.id > self.settings.voters || is_voter(node));
        all_vote && status.high_watermark == status.log_end_offset
    }

    /// Replaces the given disks, unless they store the last intact replica of a partition.
    fn replace_disks_if_safe(&mut self, node_index: usize, replaced: &[usize]) {
        let node = &self.nodes[node_index];
        let id = node.id;
        let survives = |(topic, index): &PartitionId| {
            let disks = node.disks_with(&format!("{topic}-{index}"));
            !disks.is_empty() && !disks.iter().any(|disk| replaced.contains(disk))
        };
        let affected: BTreeSet<_> =
            self.checker.histories.keys().filter(|id| !survives(id)).cloned().collect();
        if replaced.is_empty() || self.checker.would_exempt(id, |partition| affected.contains(partition)) {
            return;
        }

        self.checker.counters.new_disks += 1;
        let downtime_ms = 100 + random_below(&mut self.rng, 1_000);
        self.kill(node_index, false, downtime_ms);
        self.checker.record_data_loss(id, |partition| affected.contains(partition));

        let settings = self.settings;
        for disk_index in replaced.iter() {
            self.nodes[node_index].replace_disk(&settings, *disk_index);
        }
        self.nodes[node_index].restart_at = self.now + downtime_ms;
    }

    /// Ends all faults.
    pub(super) fn heal(&mut self) {
        self.record_disruption();
        self.faults_enabled = false;
        self.conditions = NetworkConditions::RELIABLE;
        self.network.heal();

        for node_index in 0..self.nodes.len() {
            let node = &self.nodes[node_index];
            let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
            let is_offline = broker
                .is_some_and(|broker| broker.partitions.directories().iter().any(|dir| dir.is_offline()));
            if is_offline || node.disks.iter().any(LogDisk::is_broken) {
                self.kill(node_index, false, 10);
            }
        }

        for node in &mut self.nodes {
            for disk in &mut node.disks {
                disk.disk.set_space_left(None);
                disk.repair();
            }
            (node.disk_full_until, node.paused_until) = (0, 0);
            node.restart_at = node.restart_at.min(self.now + 10);
        }
        self.trace.record(self.now, &[12], || "the faults are over".to_owned());
    }

    /// Returns the reason if the cluster has not converged.
    pub(super) fn cluster_unconverged(&self) -> Option<String> {
        let mut controllers = Vec::new();
        for node in &self.nodes {
            let Some(process) = node.process.as_ref().filter(|process| process.is_serving()) else {
                let state = node.process.as_ref().map(|process| process.membership.state());
                return Some(format!("node {} does not serve: {state:?}", node.id));
            };
            if process.controller.is_active() {
                controllers.push(process);
            }
        }
        let [active] = controllers.as_slice() else {
            return Some(format!("{} controllers are active", controllers.len()));
        };

        let end = active.controller.quorum().next_offset();
        for node in &self.nodes {
            let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
            if broker.is_some_and(|broker| !broker.engine.disks.have_recovered()) {
                return Some(format!("a handover is still pending on node {}", node.id));
            }
            let moves = broker.map(|broker| broker.partitions.future_replicas()).unwrap_or_default();
            if let Some(moving) = moves.iter().find(|moving| !self.waits_for_lost_leader(&moving.partition)) {
                return Some(format!("{} still moves on node {}", moving.partition.name(), node.id));
            }
            let metadata_offset = node
                .process
                .as_ref()
                .map_or(-1, |process| process.controller.quorum().committed_image().offset());
            if metadata_offset + 1 != end {
                return Some(format!("node {} has metadata up to {metadata_offset} of {end}", node.id));
            }
        }

        let voters = active.controller.quorum().status().voters;
        let is_voter = |node: &&super::node::Node| {
            voters
                .iter()
                .any(|voter| (voter.id, voter.directory_id) == (node.id, node.metadata_directory_id()))
        };
        let all = self.nodes.iter().filter(|node| node.id <= self.settings.voters);
        if let Some(node) = all.clone().find(|node| !is_voter(node)) {
            return Some(format!("node {} is not a voter", node.id));
        }

        if self.checker.latest_image.topics.iter().count() < required_topics(&self.settings).len() {
            return Some("there are no topics".to_owned());
        }

        let members_unconverged = || {
            let reason = self.client.members.unconverged();
            reason.filter(|_| !self.checker.is_exempt(OFFSETS_TOPIC))
        };
        self.replicas_unconverged()
            .or_else(members_unconverged)
            .or_else(|| (!self.all_partitions_acked()).then(|| "not every partition is written".to_owned()))
    }

    /// Whether the replica has a gap that only a leader can verify, and the faults have left no replica that
    /// can be elected. Its move between log directories must then wait (decision 42).
    fn waits_for_lost_leader(&self, replica: &Partition) -> bool {
        let name = replica.name();
        let state = self.checker.latest_image.partition(&name.topic, name.partition);

        replica.has_unverified_gap()
            && self.checker.is_partition_exempt(&name.topic, name.partition)
            && state.is_some_and(|state| state.leader < 0)
    }

    fn replicas_unconverged(&self) -> Option<String> {
        for topic in self.checker.latest_image.topics.iter() {
            for (index, state) in &topic.partitions {
                if &*topic.name != COMPACTED_TOPIC && self.checker.is_partition_exempt(&topic.name, *index) {
                    continue;
                }
                if state.isr.len() < state.replicas.len() || state.leader < 0 || state.is_reassigning() {
                    return Some(format!("{}-{index} is not fully replicated: {state:?}", topic.name));
                }

                let mut ends = Vec::new();
                for node in self.nodes.iter().filter(|node| state.replicas.contains(&node.id)) {
                    let broker = node.process.as_ref().and_then(|process| process.broker.as_ref());
                    let Some(partition) =
                        broker.and_then(|broker| broker.partitions.find(&topic.name, *index))
                    else {
                        return Some(format!("{}-{index} is not on {}", topic.name, node.id));
                    };

                    let directory_id = partition.directory().id();
                    let is_reported = state.directory_of(node.id) == Some(directory_id);
                    if !is_reported && self.settings.directories > 1 {
                        return Some(format!(
                            "{}-{index} on {} is stored in {directory_id}: {state:?}",
                            topic.name, node.id
                        ));
                    }
                    ends.push((partition.log_end_offset(), partition.high_watermark()));
                }

                let same = ends.iter().all(|(end, high_watermark)| {
                    end == high_watermark && Some((end, high_watermark)) == ends.first().map(|(a, b)| (a, b))
                });
                if !same {
                    return Some(format!("{}-{index} differs: {ends:?}", topic.name));
                }
            }
        }
        None
    }
}
