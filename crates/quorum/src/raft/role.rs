//! The Raft roles and the state of each.

use std::collections::{BTreeMap, BTreeSet};

use super::message::{Fetch, RequestToken};
use crate::snapshot::SnapshotId;
use crate::voters::{ReplicaKey, Voter};

/// A node's role in its current epoch. Times are monotonic, in ms.
#[derive(Clone, Debug)]
pub enum Role {
    /// Has no leader to follow.
    Unattached(Unattached),
    /// Requests pre-votes, which are not binding and do not bump the epoch (KIP-996).
    Prospective(Ballot),
    /// Has bumped the epoch and voted for itself, and requests votes.
    Candidate(Ballot),
    /// The leader of the epoch.
    Leader(Box<LeaderState>),
    /// Fetches from the leader, as a voter or an observer.
    Follower(FollowerState),
    /// Was the leader of the epoch, and has resigned.
    Resigned(Resigned),
}

/// See [`Role::Unattached`].
#[derive(Clone, Copy, Debug)]
pub struct Unattached {
    /// When a voter starts an election.
    pub election_deadline: i64,
    /// When to send the next leader discovery request.
    pub next_discovery: i64,
}

/// One round of voting or pre-voting.
#[derive(Clone, Debug)]
pub struct Ballot {
    /// Voters that granted their vote, including this node.
    pub granted: BTreeSet<i32>,
    /// Voters that rejected the request.
    pub rejected: BTreeSet<i32>,
    /// When the round times out.
    pub deadline: i64,
}

impl Ballot {
    pub(super) fn new(local_id: i32, deadline: i64) -> Self {
        Self { granted: BTreeSet::from([local_id]), rejected: BTreeSet::new(), deadline }
    }
}

/// See [`Role::Follower`].
#[derive(Clone, Copy, Debug)]
pub struct FollowerState {
    /// When the leader is considered dead, unless a fetch succeeds first.
    pub fetch_deadline: i64,
    /// A fetch succeeded in this epoch, so the leader is presumed alive.
    pub has_fetched: bool,
    /// A log or snapshot write is in progress, so the next fetch position is not known yet.
    pub is_writing: bool,
    /// The snapshot being fetched, and the number of bytes received.
    pub snapshot: Option<(SnapshotId, i64)>,
    /// The earliest time for the next UpdateRaftVoter request.
    pub next_update: i64,
    /// In a static quorum, whether this node has reported its directory ID to the leader.
    pub has_reported_directory_id: bool,
}

/// See [`Role::Resigned`].
#[derive(Clone, Debug)]
pub struct Resigned {
    /// When the node becomes unattached, and can run for election again.
    pub deadline: i64,
    /// The preferred successors, best first.
    pub successors: Vec<ReplicaKey>,
    /// Voters that have acknowledged EndQuorumEpoch.
    pub end_epoch_acks: BTreeSet<i32>,
}

/// See [`Role::Leader`].
#[derive(Clone, Debug)]
pub struct LeaderState {
    /// Offset of the epoch's first record, once it is appended.
    pub epoch_start: Option<i64>,
    /// A record of this epoch is committed, so the controller can accept writes.
    pub is_active: bool,
    /// When the epoch began.
    pub elected_at: i64,
    /// The voters that granted their vote.
    pub granting_voters: Vec<i32>,
    /// The progress of each replica that has fetched.
    pub progress: BTreeMap<ReplicaKey, ReplicaProgress>,
    /// When voters last acknowledged BeginQuorumEpoch.
    pub(super) begin_epoch_acks: BTreeMap<i32, i64>,
    /// Fetches that are waiting for new data.
    pub(super) parked_fetches: Vec<ParkedFetch>,
    /// The voter change in progress.
    pub(super) voter_change: Option<VoterChange>,
    /// In a static quorum, the voter entries received in UpdateRaftVoter requests.
    pub(super) reported_voters: BTreeMap<i32, Voter>,
}

/// A replica's replication progress, as tracked by the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ReplicaProgress {
    /// The replica's flushed log end offset.
    pub end_offset: i64,
    /// Time of the last fetch.
    pub last_fetch: i64,
    /// When the replica was last caught up, or -1 if it never was.
    pub last_caught_up: i64,
    /// The leader's log end offset at the time of the last fetch.
    pub(super) leader_end_at_last_fetch: i64,
}

/// A fetch that is delayed until there is new data or its deadline passes.
#[derive(Clone, Copy, Debug)]
pub(super) struct ParkedFetch {
    pub token: RequestToken,
    pub fetch: Fetch,
    pub deadline: i64,
}

/// An uncommitted change of the voter set.
#[derive(Clone, Debug)]
pub(super) struct VoterChange {
    /// Offset of the record, once it is appended.
    pub offset: Option<i64>,
    /// The request to reply to, unless the reply has been sent.
    pub pending_reply: Option<(RequestToken, ChangeKind)>,
    pub deadline: i64,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum ChangeKind {
    Add,
    Remove,
    Update,
}
