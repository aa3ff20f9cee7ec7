//! The client that appends records, and the administrator that maintains the quorum.

use ottla_quorum::testing::next_voter_change;
use ottla_quorum::{Inbound, KRaftVersion, Quorum, QuorumError, ReplicaKey};

use super::{Caller, Node, START_TIME_MS, SimulatedCluster, endpoint, topic};
use crate::model::Violation;

impl SimulatedCluster {
    /// Appends through a node that considers itself the active controller. It may be a stale leader.
    pub(super) fn run_client(&mut self) -> Result<(), Violation> {
        let active: Vec<usize> = (0..self.nodes.len())
            .filter(|index| self.nodes[*index].quorum.as_ref().is_some_and(Quorum::is_active))
            .collect();
        if active.is_empty() {
            return Ok(());
        }

        let index = active[self.rng.below(active.len())];
        if self.rng.one_in(4) {
            return self.snapshot_and_clean();
        }
        if self.rng.one_in(6) {
            return self.reconcile_voters(index);
        }

        let id = self.nodes[index].id;
        let wall = START_TIME_MS + self.now;
        for _ in 0..=self.rng.below(3) {
            self.next_topic += 1;
            let name = format!("topic-{}", self.next_topic);
            let Some(quorum) = &mut self.nodes[index].quorum else { return Ok(()) };
            let offset = quorum.append(&[topic(&name, self.next_topic)], wall);
            let offset = offset.map_err(|error| format!("node {id}: {error}"))?;
            self.pending_topics.push((id, quorum.epoch(), offset, name));
        }
        self.with_quorum(index, |quorum| quorum.commit(wall))
    }

    fn snapshot_and_clean(&mut self) -> Result<(), Violation> {
        let now = ottla_quorum::Now { wall: START_TIME_MS + self.now, monotonic: self.now };
        for index in 0..self.nodes.len() {
            self.with_quorum(index, |quorum| {
                quorum.maybe_snapshot(now)?;
                quorum.apply_retention(now).map(|_| ())
            })?;
        }
        Ok(())
    }

    /// Makes every node a voter. After a disk replacement, removes the old voter and then adds the new one.
    fn reconcile_voters(&mut self, index: usize) -> Result<(), Violation> {
        let Some(quorum) = &self.nodes[index].quorum else { return Ok(()) };
        let status = quorum.status();
        if status.kraft_version == KRaftVersion::Static {
            return self.upgrade(index);
        }

        let voters = status.voters;
        let change = |node: &Node| {
            next_voter_change(&voters, ReplicaKey::new(node.id, node.directory_id), endpoint(node.id))
        };
        let Some(request) = self.nodes.iter().find_map(change) else { return Ok(()) };

        let clock = self.clock();
        let token = self.register_request(index, Caller::Administrator);
        self.with_quorum(index, |quorum| quorum.receive(Inbound::Request { token, request }, clock))
    }

    /// Upgrades `kraft.version` once every voter has reported its directory ID.
    fn upgrade(&mut self, index: usize) -> Result<(), Violation> {
        let clock = self.clock();
        if !self.should_upgrade {
            return Ok(());
        }

        let mut upgrading = None;
        self.with_quorum(index, |quorum| match quorum.upgrade_kraft_version(clock) {
            Ok(()) => {
                upgrading =
                    Some((quorum.status().leader_id.unwrap_or(-1), quorum.epoch(), quorum.next_offset()));
                Ok(())
            }
            Err(QuorumError::Upgrade(_)) => Ok(()),
            Err(error) => Err(error),
        })?;

        self.pending_upgrade = upgrading.or(self.pending_upgrade);
        self.acknowledge(index);
        Ok(())
    }
}
