//! KRaft leader election and replication as a pure state machine. Events in, commands out.
//!
//! It has no clock, disk or network. The caller executes the commands *in order*, and stops permanently if
//! one fails. A [`Command::Persist`] is therefore durable before any later reply or request is sent.
//!
//! Invariants (KIP-595, KIP-630, KIP-853, KIP-996):
//! - A node votes at most once per epoch, and persists the vote. It only votes for a candidate whose log is
//!   at least as up to date as its own.
//! - A leader never truncates its log. Only flushed records count toward a majority, both on the leader and
//!   on the followers, which fetch from their flushed end offset. A leader commits nothing until it commits a
//!   record of its own epoch.
//! - A follower never truncates records that it knows to be committed.
//! - A voter set takes effect as soon as it is appended, even if uncommitted. Only one change is in progress
//!   at a time.

mod change;
mod election;
mod follower;
mod interface;
mod leader;
pub mod message;
mod peers;
mod role;
mod settings;
#[cfg(test)]
mod tests;
mod upgrade;

use ottla_wire::ErrorCode;

use crate::features::KRaftVersion;
use crate::quorum_state::ElectionState;
use crate::voters::{ReplicaKey, Voter, VoterEndpoint, VoterSet};
pub use interface::{Command, Event, LogView};
use message::{
    CorrelationId, Destination, FetchReply, Leader, Reply, ReplyBody, Request, RequestFailure, RequestToken,
    Response,
};
use peers::{Peers, RequestKind};
use role::Unattached;
pub use role::{Ballot, FollowerState, LeaderState, ReplicaProgress, Resigned, Role};
pub use settings::{RaftConfig, Timeouts};
pub use upgrade::UpgradeError;

/// The timeout of a ballot (one voting round) doubles with each lost ballot, at most this many times.
const MAX_BALLOT_BACKOFF_SHIFT: u32 = 3;

/// The state of one node.
#[derive(Clone, Debug)]
pub struct Raft {
    config: RaftConfig,
    voters: VoterSet,
    version: KRaftVersion,
    epoch: i32,
    voted_for: Option<ReplicaKey>,
    leader: Option<Leader>,
    role: Role,
    high_watermark: Option<i64>,
    /// The first high watermark that a leader has reported since this node started.
    catch_up_offset: Option<i64>,
    peers: Peers,
    random: Random,
    is_stopping: bool,
    /// The number of ballots, including pre-votes, that timed out since this node last fetched from a leader
    /// or was the active leader.
    failed_elections: u32,
    /// The time of the last event.
    now: i64,
    out: Vec<Command>,
}

impl Raft {
    /// Restores a node from its persisted election state. If it was the leader of that epoch, it counts as
    /// having voted for itself.
    pub fn new(
        config: RaftConfig,
        voters: VoterSet,
        version: KRaftVersion,
        persisted: ElectionState,
        last_epoch: i32,
        now: i64,
    ) -> Self {
        let election = if persisted.epoch < last_epoch {
            ElectionState { epoch: last_epoch, ..ElectionState::NONE }
        } else {
            persisted
        };
        let local_key = ReplicaKey::new(config.local.id, config.local.directory_id);
        let was_leader = election.leader == Some(local_key.id);
        let voted = election.voted_for.map(|(id, directory)| ReplicaKey::new(id, directory));
        let peers = Peers::new(config.timeouts.request_ms, config.timeouts.retry_backoff_ms);
        let random = Random(config.seed);
        let leader =
            election.leader.filter(|id| *id != local_key.id).map(|id| Leader { id, endpoints: Vec::new() });

        let mut raft = Self {
            config,
            voters,
            version,
            epoch: election.epoch,
            voted_for: if was_leader { Some(local_key) } else { voted },
            leader: None,
            role: Role::Unattached(Unattached { election_deadline: now, next_discovery: now }),
            high_watermark: None,
            catch_up_offset: None,
            peers,
            random,
            is_stopping: false,
            failed_elections: 0,
            now,
            out: Vec::new(),
        };

        raft.role = raft.unattached(now);
        if let Some(leader) = leader {
            raft.follow(leader, now);
        }
        raft.out.clear();
        raft
    }

    /// The node's epoch.
    pub fn epoch(&self) -> i32 {
        self.epoch
    }

    /// The node's current role.
    pub fn role(&self) -> &Role {
        &self.role
    }

    /// The leader of the current epoch, if known. It may be this node.
    pub fn leader(&self) -> Option<&Leader> {
        self.leader.as_ref()
    }

    /// The candidate that this node voted for in the current epoch.
    pub fn voted_for(&self) -> Option<ReplicaKey> {
        self.voted_for
    }

    /// The latest voter set.
    pub fn voters(&self) -> &VoterSet {
        &self.voters
    }

    /// This node as a voter.
    pub fn local(&self) -> &Voter {
        &self.config.local
    }

    /// Level of `kraft.version` at the log's end.
    pub fn kraft_version(&self) -> KRaftVersion {
        self.version
    }

    /// The high watermark, if known.
    pub fn high_watermark(&self) -> Option<i64> {
        self.high_watermark
    }

    /// Whether this node leads.
    pub fn is_leader(&self) -> bool {
        matches!(self.role, Role::Leader(_))
    }

    /// Whether this node leads and has a committed record in its epoch.
    pub fn is_active_leader(&self) -> bool {
        matches!(&self.role, Role::Leader(state) if state.is_active)
    }

    /// Whether this node may vote and lead.
    pub fn is_voter(&self) -> bool {
        self.voters.contains(self.key())
    }

    /// The time at which the next timer fires.
    pub fn next_deadline(&self) -> i64 {
        let now = self.now;
        let by_role = match &self.role {
            Role::Unattached(state) => {
                let election = if self.can_start_election() { state.election_deadline } else { i64::MAX };
                election.min(state.next_discovery.max(now + 1))
            }
            Role::Prospective(ballot) | Role::Candidate(ballot) => ballot.deadline,
            Role::Leader(leader_state) => self.leader_deadline(leader_state),
            Role::Follower(state) => state.fetch_deadline,
            Role::Resigned(state) => state.deadline,
        };
        by_role.min(self.peers.deadline(now))
    }

    /// Handles an event and returns the commands to execute. `now` is monotonic time in ms.
    pub fn handle(&mut self, event: Event, now: i64, log: &dyn LogView) -> Vec<Command> {
        self.now = now.max(self.now);
        let now = self.now;
        self.peers.expire(now);

        match event {
            Event::Tick => {}
            Event::Request { token, request } => self.handle_request(token, request, now, log),
            Event::Response { from, correlation, response } => {
                self.handle_response(from, correlation, response, now, log);
            }
            Event::Failed { from, correlation, failure } => {
                self.handle_failure(from, correlation, failure, now);
            }
            Event::EpochStarted { offset } => self.on_epoch_started(offset, log),
            Event::Flushed => self.update_high_watermark(log),
            Event::LogChanged { high_watermark } => self.on_log_changed(high_watermark, log),
            Event::SnapshotChunkWritten => self.on_snapshot_chunk_written(),
            Event::SnapshotInstalled(id) => self.on_snapshot_installed(id),
            Event::ApplyFailed => self.on_apply_failed(now),
            Event::VotersChanged { voters, version } => self.on_voters_changed(voters, version, now, log),
            Event::VotersAppended { offset } => self.on_voters_appended(offset, log),
            Event::Upgraded { offset } => self.on_upgraded(offset, log),
            Event::Resign => self.stop(now),
        }

        self.poll(now, log);
        std::mem::take(&mut self.out)
    }

    fn handle_request(&mut self, token: RequestToken, request: Request, now: i64, log: &dyn LogView) {
        match request {
            Request::Vote(vote) => self.handle_vote_request(token, &vote, now, log),
            Request::BeginEpoch(begin) => self.handle_begin_epoch_request(token, begin, now),
            Request::EndEpoch(end) => self.handle_end_epoch_request(token, end, now),
            Request::Fetch(fetch) => self.handle_fetch_request(token, fetch, now, log),
            Request::FetchSnapshot(fetch) => self.handle_snapshot_request(token, fetch, now),
            Request::AddVoter { voter, timeout_ms, ack_when_committed } => {
                self.add_voter(token, voter, timeout_ms, ack_when_committed, now);
            }
            Request::RemoveVoter { voter } => self.remove_voter(token, voter, now),
            Request::UpdateVoter { epoch, voter } => self.update_voter(token, epoch, voter, now),
        }
    }

    /// Ignores duplicate and stale responses. Adopts a newer epoch or leader before it handles the body.
    fn handle_response(
        &mut self,
        from: i32,
        correlation: CorrelationId,
        response: Response,
        now: i64,
        log: &dyn LogView,
    ) {
        let Some(sent) = self.peers.on_response(from, correlation) else { return };
        if response.error.is_error() {
            self.peers.back_off(from, now);
        }

        let is_discovery = sent.kind == RequestKind::Fetch && !matches!(self.role, Role::Follower(_));
        if response.epoch > self.epoch || (response.epoch == self.epoch && self.cannot_reach_leader()) {
            self.maybe_transition(response.epoch, response.leader.clone(), now);
        }

        let is_current_epoch = sent.epoch == self.epoch && response.epoch <= self.epoch;
        if !is_current_epoch || is_discovery {
            return;
        }
        self.dispatch_response(from, sent.kind, response, now, log);
    }

    fn dispatch_response(
        &mut self,
        from: i32,
        kind: RequestKind,
        response: Response,
        now: i64,
        log: &dyn LogView,
    ) {
        use message::ResponseBody as Body;
        match (kind, response.body) {
            (RequestKind::Vote | RequestKind::PreVote, Body::Vote { granted }) => {
                let granted = granted && !response.error.is_error() && response.epoch == self.epoch;
                self.handle_vote_response(from, kind, granted, response.error, now);
            }
            (RequestKind::BeginEpoch, Body::BeginEpoch) if !response.error.is_error() => {
                self.handle_begin_epoch_response(from, now);
            }
            (RequestKind::EndEpoch, Body::EndEpoch) if !response.error.is_error() => {
                self.handle_end_epoch_response(from);
            }
            (RequestKind::UpdateVoter, Body::UpdateVoter) => {
                self.handle_update_voter_response(response.error, now);
            }
            (RequestKind::Fetch, Body::Fetch(fetched)) => {
                self.handle_fetch_response(from, response.error, fetched, now, log);
            }
            (RequestKind::FetchSnapshot, Body::FetchSnapshot { id, size, position, bytes }) => {
                self.handle_snapshot_response(from, response.error, id, size, position, bytes, now);
            }
            _ => {}
        }
    }

    fn handle_failure(&mut self, from: i32, correlation: CorrelationId, failure: RequestFailure, now: i64) {
        let Some(sent) = self.peers.on_failure(from, correlation, now) else { return };
        if sent.epoch != self.epoch {
            return;
        }

        match (sent.kind, failure) {
            (RequestKind::PreVote, RequestFailure::UnsupportedVersion) => {
                self.handle_vote_response(from, RequestKind::PreVote, true, ErrorCode::None, now);
            }
            (RequestKind::UpdateVoter, RequestFailure::UnsupportedVersion) => {
                self.handle_update_voter_response(ErrorCode::UnsupportedVersion, now);
            }
            (RequestKind::Fetch | RequestKind::FetchSnapshot, RequestFailure::Disconnected) => {
                self.on_leader_disconnected(from, now);
            }
            _ => {}
        }
    }

    /// Runs the current role's timers and requests, and repeats while the role changes.
    fn poll(&mut self, now: i64, log: &dyn LogView) {
        // Enough for the longest chain of roles: unattached, prospective, candidate, leader.
        for _ in 0..6 {
            let changed = match self.role {
                Role::Unattached(_) => self.poll_unattached(now, log),
                Role::Prospective(_) => self.poll_prospective(now, log),
                Role::Candidate(_) => self.poll_candidate(now, log),
                Role::Leader(_) => self.poll_leader(now, log),
                Role::Follower(_) => self.poll_follower(now, log),
                Role::Resigned(_) => self.poll_resigned(now),
            };
            if !changed {
                return;
            }
        }
    }

    /// Adopts an epoch and leader reported by another node, if they are newer than the local state.
    fn maybe_transition(&mut self, epoch: i32, leader: Option<Leader>, now: i64) {
        let leader = leader.filter(|leader| leader.id != self.config.local.id);
        if epoch > self.epoch {
            self.leave_role();
            (self.epoch, self.voted_for, self.leader) = (epoch, None, None);
            match leader {
                Some(leader) => self.follow(leader, now),
                None => {
                    self.role = self.unattached(now);
                    self.persist();
                }
            }
        } else if epoch == self.epoch
            && self.cannot_reach_leader()
            && let Some(leader) = leader
            && self.leader.as_ref().is_none_or(|known| known.id == leader.id)
        {
            self.leave_role();
            self.follow(leader, now);
        }
    }

    /// Whether the current leader or its address is unknown. After a restart, a node has only the leader's
    /// ID, and with an empty log it has no voter set to resolve it.
    fn cannot_reach_leader(&self) -> bool {
        let reachable = |leader: &Leader| self.endpoint_of(leader).is_some();
        !self.is_leader() && !self.leader.as_ref().is_some_and(reachable)
    }

    /// Follows the leader of the epoch, if its address is known.
    fn follow(&mut self, leader: Leader, now: i64) {
        let is_reachable = self.endpoint_of(&leader).is_some();
        self.leader = Some(leader);
        self.role =
            if is_reachable { Role::Follower(self.follower_state(now)) } else { self.unattached(now) };
        self.persist();
    }

    fn follower_state(&self, now: i64) -> FollowerState {
        FollowerState {
            fetch_deadline: now.saturating_add(self.config.timeouts.fetch_ms),
            has_fetched: false,
            is_writing: false,
            snapshot: None,
            next_update: now,
            has_reported_directory_id: false,
        }
    }

    fn unattached(&mut self, now: i64) -> Role {
        let election_deadline = now.saturating_add(self.election_timeout());
        Role::Unattached(Unattached { election_deadline, next_discovery: now })
    }

    /// If this node is the leader, steps down and fails the pending requests.
    fn leave_role(&mut self) {
        if self.is_leader() {
            self.stop_leading();
        }
    }

    fn persist(&mut self) {
        let election = ElectionState {
            epoch: self.epoch,
            leader: self.leader.as_ref().map(|leader| leader.id),
            voted_for: self.voted_for.map(|key| (key.id, key.directory_id)),
        };
        self.out.push(Command::Persist(election));
    }

    fn advance_high_watermark(&mut self, to: i64) {
        if self.high_watermark.is_none_or(|current| to > current) {
            self.high_watermark = Some(to);
            self.out.push(Command::Commit { high_watermark: to });
        }
    }

    fn on_voters_changed(&mut self, voters: VoterSet, version: KRaftVersion, now: i64, log: &dyn LogView) {
        self.voters = voters;
        self.version = version;

        match self.role {
            Role::Prospective(_) | Role::Candidate(_) if !self.is_voter() => self.role = self.unattached(now),
            Role::Leader(_) => self.update_high_watermark(log),
            _ => {}
        }
    }

    fn reply(&mut self, token: RequestToken, error: ErrorCode, body: ReplyBody) {
        let reply = Reply { error, epoch: self.epoch, leader: self.leader_with_endpoints(), body };
        self.out.push(Command::Reply { token, reply });
    }

    fn reject_fetch(&mut self, token: RequestToken, error: ErrorCode) {
        self.reply(token, error, ReplyBody::Fetch(FetchReply::Empty));
    }

    fn leader_with_endpoints(&self) -> Option<Leader> {
        let mut leader = self.leader.clone()?;
        if leader.endpoints.is_empty() {
            if leader.id == self.config.local.id {
                leader.endpoints.clone_from(&self.config.local.endpoints);
            } else if let Some(voter) = self.voters.get(leader.id) {
                leader.endpoints.clone_from(&voter.endpoints);
            }
        }
        Some(leader)
    }

    fn send(&mut self, to: Destination, kind: RequestKind, request: Request, now: i64) {
        let correlation = self.peers.on_send(to.id, kind, self.epoch, now);
        self.out.push(Command::Send { to, correlation, request });
    }

    /// The other voters that have no request in flight and no backoff.
    fn ready_voters(&self, now: i64) -> Vec<(ReplicaKey, Destination)> {
        self.voters
            .iter()
            .filter(|voter| voter.id != self.config.local.id && self.peers.is_ready(voter.id, now))
            .filter_map(|voter| {
                let endpoint = self.select_endpoint(&voter.endpoints)?;
                let to = Destination { id: voter.id, host: endpoint.host.clone(), port: endpoint.port };
                Some((ReplicaKey::new(voter.id, voter.directory_id), to))
            })
            .collect()
    }

    /// The current leader's address, if known. Responses may report it without a listener name.
    pub(crate) fn leader_destination(&self) -> Option<Destination> {
        self.endpoint_of(&self.leader_with_endpoints()?)
    }

    /// For another static voter, prefers the configured address to the advertised one, because the voter's
    /// certificate is issued for the configured name.
    fn endpoint_of(&self, leader: &Leader) -> Option<Destination> {
        let advertised = self.select_endpoint(&leader.endpoints);
        let from_voter_set =
            self.voters.get(leader.id).and_then(|voter| self.select_endpoint(&voter.endpoints));
        let is_configured = self.version == KRaftVersion::Static && leader.id != self.config.local.id;
        let endpoint =
            if is_configured { from_voter_set.or(advertised) } else { advertised.or(from_voter_set) }?;
        Some(Destination { id: leader.id, host: endpoint.host.clone(), port: endpoint.port })
    }

    fn select_endpoint<'a>(&self, endpoints: &'a [VoterEndpoint]) -> Option<&'a VoterEndpoint> {
        endpoints.iter().find(|endpoint| endpoint.name == self.config.listener).or_else(|| endpoints.first())
    }

    fn key(&self) -> ReplicaKey {
        ReplicaKey::new(self.config.local.id, self.config.local.directory_id)
    }

    fn can_start_election(&self) -> bool {
        !self.is_stopping && self.is_voter()
    }

    fn election_timeout(&mut self) -> i64 {
        let base = self.config.timeouts.election_ms;
        base + self.random.below(base)
    }

    /// How long this node waits for votes, or for the candidate that it voted for to win. After lost ballots
    /// it grows to eight times the election timeout, because the other voters may be starved of CPU. The
    /// interval between ballots does not grow, so a restarted node can take part immediately.
    fn ballot_timeout(&mut self) -> i64 {
        self.election_timeout() << self.failed_elections.min(MAX_BALLOT_BACKOFF_SHIFT)
    }

    /// Whether a request is addressed to this replica. A request without a voter key always is.
    fn is_recipient(&self, voter: Option<ReplicaKey>) -> bool {
        voter.is_none_or(|voter| voter.matches(self.key()))
    }

    /// Validates a request from a voter, as Kafka does.
    fn check_voter_request(&self, id: i32, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if id < 0 {
            Err(ErrorCode::InvalidRequest)
        } else {
            Ok(())
        }
    }

    /// Validates a request to the leader, as Kafka does.
    fn check_leader_request(&self, epoch: i32) -> Result<(), ErrorCode> {
        if epoch < self.epoch {
            Err(ErrorCode::FencedLeaderEpoch)
        } else if epoch > self.epoch {
            Err(ErrorCode::UnknownLeaderEpoch)
        } else if !self.is_leader() {
            Err(ErrorCode::NotLeaderOrFollower)
        } else {
            Ok(())
        }
    }
}

/// A seeded random number generator (splitmix64).
#[derive(Clone, Debug)]
struct Random(u64);

impl Random {
    /// A random number in `0..bound`.
    fn below(&mut self, bound: i64) -> i64 {
        self.0 = self.0.wrapping_add(0x9e37_79b9_7f4a_7c15);
        let mut z = self.0;
        z = (z ^ (z >> 30)).wrapping_mul(0xbf58_476d_1ce4_e5b9);
        z = (z ^ (z >> 27)).wrapping_mul(0x94d0_49bb_1331_11eb);
        let bound = u64::try_from(bound).unwrap_or(1).max(1);
        i64::try_from((z ^ (z >> 31)) % bound).unwrap_or(0)
    }
}
