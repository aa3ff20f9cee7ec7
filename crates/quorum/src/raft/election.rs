//! Elections: pre-votes, votes, and the unattached, prospective, candidate and resigned roles. A ballot is
//! one round of voting or pre-voting.

use std::cmp::Ordering;

use ottla_wire::ErrorCode;

use super::message::{BeginEpoch, EndEpoch, Fetch, Leader, ReplyBody, Request, RequestToken, Vote};
use super::peers::RequestKind;
use super::{Ballot, Command, Destination, LogView, Raft, Role};
use crate::quorum_state::ElectionState;
use crate::testing::{RaftInvariant, is_enforced};
use crate::voters::ReplicaKey;

/// Interval between leader discovery requests.
const DISCOVERY_INTERVAL_MS: i64 = 100;
/// After a resignation, each preferred successor starts its election this much later than the previous one.
const SUCCESSOR_DELAY_MS: i64 = 150;
/// Fetch size for leader discovery, which ignores the returned records.
const DISCOVERY_BYTES: i32 = 1;

impl Raft {
    pub(super) fn handle_vote_request(
        &mut self,
        token: RequestToken,
        vote: &Vote,
        now: i64,
        log: &dyn LogView,
    ) {
        let is_illegal =
            if vote.pre_vote { vote.last_epoch > vote.epoch } else { vote.last_epoch >= vote.epoch };
        let checked = match self.check_voter_request(vote.replica.id, vote.epoch) {
            _ if is_illegal => Err(ErrorCode::InvalidRequest),
            checked => checked,
        };
        if let Err(error) = checked {
            return self.reply(token, error, ReplyBody::Vote { granted: false });
        }

        self.maybe_transition(vote.epoch, None, now);
        if !self.is_recipient(vote.voter) {
            return self.reply(token, ErrorCode::InvalidVoterKey, ReplyBody::Vote { granted: false });
        }

        // Followers time out together, so another's pre-vote can arrive just before this node's timer fires.
        if vote.pre_vote {
            self.check_fetch_timeout(now);
        }

        let is_up_to_date = (vote.last_epoch, vote.end_offset) >= (log.last_epoch(), log.end_offset());
        let granted = self.would_grant(vote, is_up_to_date);
        if vote.pre_vote {
            self.resolve_concurrent_pre_votes(vote, now, log);
        } else if granted {
            self.grant_vote(vote.replica, now);
        }
        self.reply(token, ErrorCode::None, ReplyBody::Vote { granted });
    }

    /// The followers of an unresponsive leader time out together. If they all became candidates, the vote
    /// would split. So, unlike in Kafka, a node yields to a more recent log, and then to a lower ID.
    fn resolve_concurrent_pre_votes(&mut self, other: &Vote, now: i64, log: &dyn LogView) {
        let Role::Prospective(ballot) = &mut self.role else { return };
        if !self.voters.contains(other.replica) {
            return;
        }

        match (other.last_epoch, other.end_offset).cmp(&(log.last_epoch(), log.end_offset())) {
            Ordering::Greater => self.end_pre_vote(now),
            Ordering::Equal if other.replica.id < self.config.local.id => self.end_pre_vote(now),
            Ordering::Equal => {}
            // The sender may have rejected this node while it still had a leader, so ask it again.
            Ordering::Less => {
                ballot.rejected.remove(&other.replica.id);
            }
        }
    }

    fn would_grant(&self, vote: &Vote, is_up_to_date: bool) -> bool {
        match &self.role {
            Role::Leader(_) => false,
            // A follower that has fetched from its leader rejects pre-votes, to keep the leader stable.
            Role::Follower(state) => vote.pre_vote && is_up_to_date && !state.has_fetched,
            Role::Candidate(_) | Role::Resigned(_) => vote.pre_vote && is_up_to_date,
            Role::Unattached(_) | Role::Prospective(_) if vote.pre_vote => is_up_to_date,
            Role::Unattached(_) | Role::Prospective(_) => match self.voted_for {
                Some(voted) => voted.matches(vote.replica),
                None => self.leader.is_none() && is_up_to_date,
            },
        }
    }

    /// Persists the vote, and postpones this node's own election to give the candidate time to win.
    fn grant_vote(&mut self, replica: ReplicaKey, now: i64) {
        if self.voted_for.is_none() {
            self.voted_for = Some(replica);
            self.persist();
        }

        let deadline = now.saturating_add(self.ballot_timeout());
        match &mut self.role {
            Role::Unattached(state) => state.election_deadline = deadline,
            Role::Prospective(ballot) => ballot.deadline = deadline,
            _ => {}
        }
    }

    pub(super) fn handle_vote_response(
        &mut self,
        from: i32,
        kind: RequestKind,
        granted: bool,
        error: ErrorCode,
        now: i64,
    ) {
        let ballot = match (&mut self.role, kind) {
            (Role::Prospective(ballot), RequestKind::PreVote)
            | (Role::Candidate(ballot), RequestKind::Vote) => ballot,
            _ => return,
        };

        if granted {
            ballot.granted.insert(from);
        } else if !error.is_error() {
            ballot.rejected.insert(from);
        }

        let is_lost = self.is_lost();
        if kind == RequestKind::Vote && !granted && !error.is_error() {
            self.shorten_ballot(now);
        }

        let timeouts = self.config.timeouts;
        let backoff = self.random.below(timeouts.election_backoff_max_ms.min(timeouts.election_ms)) + 1;
        if let Role::Prospective(ballot) | Role::Candidate(ballot) = &mut self.role
            && is_lost
        {
            ballot.deadline = ballot.deadline.min(now.saturating_add(backoff));
        }
    }

    /// After a rejected vote, the result may depend on a voter that is down. Limits the remaining wait to one
    /// election timeout, regardless of the backoff from lost ballots.
    fn shorten_ballot(&mut self, now: i64) {
        let deadline = now.saturating_add(self.election_timeout());
        if let Role::Candidate(ballot) = &mut self.role {
            ballot.deadline = ballot.deadline.min(deadline);
        }
    }

    fn count_voters(&self, ids: &std::collections::BTreeSet<i32>) -> usize {
        ids.iter().filter(|id| self.voters.get(**id).is_some()).count()
    }

    fn is_won(&self) -> bool {
        match &self.role {
            Role::Prospective(ballot) | Role::Candidate(ballot) => {
                self.count_voters(&ballot.granted) >= self.voters.majority()
            }
            _ => false,
        }
    }

    fn is_lost(&self) -> bool {
        match &self.role {
            Role::Prospective(ballot) | Role::Candidate(ballot) => {
                self.voters.len().saturating_sub(self.count_voters(&ballot.rejected)) < self.voters.majority()
            }
            _ => false,
        }
    }

    pub(super) fn poll_unattached(&mut self, now: i64, log: &dyn LogView) -> bool {
        let Role::Unattached(state) = &self.role else { return false };
        let election_deadline = state.election_deadline;
        let next_discovery = state.next_discovery;

        if self.can_start_election() && (now >= election_deadline || self.voters.len() == 1) {
            self.start_election(now);
            return true;
        }

        if now >= next_discovery {
            if let Role::Unattached(state) = &mut self.role {
                state.next_discovery = now.saturating_add(DISCOVERY_INTERVAL_MS);
            }
            self.discover_leader(now, log);
        }
        false
    }

    /// Sends a fetch to a random voter or bootstrap server to discover the leader.
    fn discover_leader(&mut self, now: i64, log: &dyn LogView) {
        let mut destinations: Vec<Destination> =
            self.ready_voters(now).into_iter().map(|(_, to)| to).collect();
        for (index, (host, port)) in (0_i32..).zip(&self.config.bootstrap_servers) {
            let id = -2 - index;
            if self.peers.is_ready(id, now) {
                destinations.push(Destination { id, host: host.clone(), port: *port });
            }
        }

        let chosen_index =
            usize::try_from(self.random.below(i64::try_from(destinations.len()).unwrap_or(1))).unwrap_or(0);
        if destinations.is_empty() {
            return;
        }

        let to = destinations.swap_remove(chosen_index);
        let fetch = self.build_fetch(log, DISCOVERY_BYTES, 0);
        self.send(to, RequestKind::Fetch, Request::Fetch(fetch), now);
    }

    pub(super) fn build_fetch(&self, log: &dyn LogView, max_bytes: i32, max_wait_ms: i32) -> Fetch {
        Fetch {
            epoch: self.epoch,
            replica: self.key(),
            // Only a leader has unflushed records, so this offset is durable.
            offset: log.end_offset(),
            last_epoch: log.last_epoch(),
            high_watermark: self.high_watermark.unwrap_or(-1),
            max_wait_ms,
            max_bytes,
        }
    }

    /// Starts an election with a pre-vote. A sole voter becomes leader immediately, with a single write for
    /// both its vote and its leadership.
    pub(super) fn start_election(&mut self, now: i64) {
        if self.voters.len() > 1 {
            let deadline = now.saturating_add(self.ballot_timeout());
            self.role = Role::Prospective(Ballot::new(self.config.local.id, deadline));
            return;
        }

        self.epoch = self.epoch.saturating_add(1);
        self.voted_for = None;
        self.become_leader(vec![self.config.local.id], now);
    }

    pub(super) fn poll_prospective(&mut self, now: i64, log: &dyn LogView) -> bool {
        if self.is_won() {
            self.become_candidate(now);
            return true;
        }

        let Role::Prospective(ballot) = &self.role else { return false };
        if now >= ballot.deadline {
            self.failed_elections = self.failed_elections.saturating_add(1);
            self.end_pre_vote(now);
            return true;
        }

        self.request_votes(true, now, log);
        false
    }

    /// The other voters may still reach the leader, so this node tries to follow it again.
    fn end_pre_vote(&mut self, now: i64) {
        self.role = if self.cannot_reach_leader() {
            self.unattached(now)
        } else {
            Role::Follower(self.follower_state(now))
        };
    }

    fn become_candidate(&mut self, now: i64) {
        if is_enforced(RaftInvariant::NewEpoch) {
            self.epoch = self.epoch.saturating_add(1);
        }
        self.voted_for = Some(self.key());
        self.leader = None;

        let deadline = now.saturating_add(self.ballot_timeout());
        self.role = Role::Candidate(Ballot::new(self.config.local.id, deadline));
        self.persist();
    }

    pub(super) fn poll_candidate(&mut self, now: i64, log: &dyn LogView) -> bool {
        if self.is_won() {
            let Role::Candidate(ballot) = &self.role else { return false };
            let granting_voters = ballot.granted.iter().copied().collect();
            self.become_leader(granting_voters, now);
            return true;
        }

        let Role::Candidate(ballot) = &self.role else { return false };
        if now >= ballot.deadline {
            self.failed_elections = self.failed_elections.saturating_add(1);
            let deadline = now.saturating_add(self.ballot_timeout());
            self.role = if self.can_start_election() {
                Role::Prospective(Ballot::new(self.config.local.id, deadline))
            } else {
                self.unattached(now)
            };
            return true;
        }

        self.request_votes(false, now, log);
        false
    }

    fn request_votes(&mut self, pre_vote: bool, now: i64, log: &dyn LogView) {
        let (Role::Prospective(ballot) | Role::Candidate(ballot)) = &self.role else { return };
        let kind = if pre_vote { RequestKind::PreVote } else { RequestKind::Vote };
        let mut ready = self.ready_voters(now);
        ready.retain(|(key, _)| !ballot.granted.contains(&key.id) && !ballot.rejected.contains(&key.id));

        for (voter, to) in ready {
            let vote = Vote {
                epoch: self.epoch,
                replica: self.key(),
                voter: Some(voter),
                last_epoch: log.last_epoch(),
                end_offset: log.end_offset(),
                pre_vote,
            };
            self.send(to, kind, Request::Vote(vote), now);
        }
    }

    pub(super) fn handle_begin_epoch_request(&mut self, token: RequestToken, begin: BeginEpoch, now: i64) {
        let has_other_leader = begin.epoch == self.epoch
            && self.leader.as_ref().is_some_and(|known| known.id != begin.leader.id);
        let checked = match self.check_voter_request(begin.leader.id, begin.epoch) {
            Ok(()) if has_other_leader || begin.leader.id == self.config.local.id => {
                Err(ErrorCode::InvalidRequest)
            }
            checked => checked,
        };
        if let Err(error) = checked {
            return self.reply(token, error, ReplyBody::BeginEpoch);
        }

        let is_recipient = self.is_recipient(begin.voter);
        self.accept_leader(begin.epoch, begin.leader, now);
        let fetch_deadline = now.saturating_add(self.config.timeouts.fetch_ms);
        if let Role::Follower(state) = &mut self.role {
            state.fetch_deadline = state.fetch_deadline.max(fetch_deadline);
        }

        let error = if is_recipient { ErrorCode::None } else { ErrorCode::InvalidVoterKey };
        self.reply(token, error, ReplyBody::BeginEpoch);
    }

    /// The request came from the leader itself, so its endpoints replace the known ones.
    fn accept_leader(&mut self, epoch: i32, leader: Leader, now: i64) {
        self.maybe_transition(epoch, Some(leader.clone()), now);
        if leader.endpoints.is_empty() || self.leader.as_ref().is_none_or(|known| known.id != leader.id) {
            return;
        }

        self.leader = Some(leader);
        if matches!(self.role, Role::Unattached(_) | Role::Prospective(_)) {
            self.role = Role::Follower(self.follower_state(now));
        }
    }

    pub(super) fn handle_end_epoch_request(&mut self, token: RequestToken, end: EndEpoch, now: i64) {
        let has_other_leader =
            end.epoch == self.epoch && self.leader.as_ref().is_some_and(|known| known.id != end.leader.id);
        let checked = match self.check_voter_request(end.leader.id, end.epoch) {
            Ok(()) if has_other_leader || end.leader.id == self.config.local.id => {
                Err(ErrorCode::InvalidRequest)
            }
            checked => checked,
        };
        if let Err(error) = checked {
            return self.reply(token, error, ReplyBody::EndEpoch);
        }

        self.maybe_transition(end.epoch, Some(end.leader), now);
        let key = self.key();
        let rank = end.candidates.iter().position(|candidate| candidate.matches(key));
        let rank = i64::try_from(rank.unwrap_or(end.candidates.len())).unwrap_or(i64::MAX);
        let delay = rank.saturating_mul(SUCCESSOR_DELAY_MS).min(self.config.timeouts.election_backoff_max_ms);

        if let Role::Follower(state) = &mut self.role {
            state.fetch_deadline = state.fetch_deadline.min(now.saturating_add(delay));
            // The leader has resigned, so grant pre-votes immediately.
            state.has_fetched = false;
        }

        self.reply(token, ErrorCode::None, ReplyBody::EndEpoch);
    }

    pub(super) fn handle_end_epoch_response(&mut self, from: i32) {
        if let Role::Resigned(state) = &mut self.role {
            state.end_epoch_acks.insert(from);
        }
    }

    pub(super) fn poll_resigned(&mut self, now: i64) -> bool {
        let Role::Resigned(state) = &self.role else { return false };
        let deadline = state.deadline;
        let candidates = state.successors.clone();
        let mut ready = self.ready_voters(now);
        ready.retain(|(key, _)| !state.end_epoch_acks.contains(&key.id));

        if now >= deadline {
            // This node led the epoch, so it voted for itself, and no other node can lead the same epoch.
            (self.voted_for, self.leader) = (Some(self.key()), None);
            self.role = self.unattached(now);
            return true;
        }

        let Some(leader) = self.leader_with_endpoints() else { return false };
        for (_, to) in ready {
            let end = EndEpoch { epoch: self.epoch, leader: leader.clone(), candidates: candidates.clone() };
            self.send(to, RequestKind::EndEpoch, Request::EndEpoch(end), now);
        }
        false
    }

    /// Prepares for shutdown: the node starts no more elections, and a leader resigns and notifies the
    /// voters.
    pub(super) fn stop(&mut self, now: i64) {
        self.is_stopping = true;
        match self.role {
            Role::Leader(_) => self.resign(now),
            Role::Prospective(_) | Role::Candidate(_) => self.role = self.unattached(now),
            _ => {}
        }
    }

    /// Persists this node as the leader. [`Command::AppendLeaderChange`] completes the transition.
    pub(super) fn persist_leadership(&mut self) {
        let election =
            ElectionState { epoch: self.epoch, leader: Some(self.config.local.id), voted_for: None };
        self.out.push(Command::Persist(election));
    }
}
