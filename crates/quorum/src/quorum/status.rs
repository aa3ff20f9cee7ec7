//! The quorum state that DescribeQuorum reports.

use super::Quorum;
use crate::features::KRaftVersion;
use crate::raft::ReplicaProgress;
use crate::voters::{ReplicaKey, Voter};

/// The leader, the voters, and the replication progress of each replica.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct QuorumStatus {
    /// The leader, if known.
    pub leader_id: Option<i32>,
    /// The current epoch.
    pub leader_epoch: i32,
    /// The high watermark, or -1 if unknown.
    pub high_watermark: i64,
    /// This node's log end offset.
    pub log_end_offset: i64,
    /// The voters.
    pub voters: Vec<Voter>,
    /// The voters and the observers that have fetched, including this node. Empty except on the leader.
    pub replicas: Vec<ReplicaStatus>,
    /// Level of `kraft.version`.
    pub kraft_version: KRaftVersion,
}

/// The replication progress of a replica.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaStatus {
    /// The replica.
    pub key: ReplicaKey,
    /// Whether it is one of the voters.
    pub is_voter: bool,
    /// The replica's log end offset, or -1 if unknown.
    pub log_end_offset: i64,
    /// Time of the last fetch, in ms since the Unix epoch, or -1 if there was none.
    pub last_fetch_ms: i64,
    /// When the replica was last caught up, in ms since the Unix epoch, or -1 if it never was.
    pub last_caught_up_ms: i64,
}

impl Quorum {
    /// Returns the quorum's state as this node sees it.
    pub fn status(&self) -> QuorumStatus {
        QuorumStatus {
            leader_id: self.leader_id(),
            leader_epoch: self.raft.epoch(),
            high_watermark: self.high_watermark(),
            log_end_offset: self.next_offset(),
            voters: self.raft.voters().iter().cloned().collect(),
            replicas: self.replicas(),
            kraft_version: self.raft.kraft_version(),
        }
    }

    /// The other nodes that have fetched from this node since it became the leader.
    pub fn fetching_nodes(&self) -> impl Iterator<Item = i32> {
        let fetched =
            |(key, progress): (ReplicaKey, ReplicaProgress)| (progress.last_fetch >= 0).then_some(key.id);
        self.raft.progress().into_iter().filter_map(fetched)
    }

    fn replicas(&self) -> Vec<ReplicaStatus> {
        if !self.raft.is_leader() {
            return Vec::new();
        }

        let local_replica = ReplicaKey::new(self.config.node_id, self.config.directory_id);
        let to_wall_clock = |at: i64| if at < 0 { -1 } else { self.now.wall - (self.now.monotonic - at) };
        let others = self.raft.progress().into_iter().map(|(key, progress)| ReplicaStatus {
            key,
            is_voter: self.raft.voters().contains(key),
            log_end_offset: progress.end_offset,
            last_fetch_ms: to_wall_clock(progress.last_fetch),
            last_caught_up_ms: to_wall_clock(progress.last_caught_up),
        });

        let local_replica = ReplicaStatus {
            key: local_replica,
            is_voter: self.raft.is_voter(),
            log_end_offset: self.next_offset(),
            last_fetch_ms: self.now.wall,
            last_caught_up_ms: self.now.wall,
        };
        std::iter::once(local_replica).chain(others).collect()
    }
}
