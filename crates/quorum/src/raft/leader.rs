//! The leader role: tracks replica progress, advances the high watermark, and checks that a majority is
//! alive.

use std::collections::{BTreeMap, BTreeSet};

use ottla_wire::ErrorCode;

use super::message::{
    BeginEpoch, Fetch, FetchReply, FetchSnapshot, Leader, ReplyBody, Request, RequestToken,
};
use super::peers::RequestKind;
use super::role::{LeaderState, ParkedFetch, ReplicaProgress, Resigned, Role};
use super::{Command, LogView, Raft};
use crate::snapshot::SnapshotId;
use crate::testing::{RaftInvariant, is_enforced};
use crate::voters::ReplicaKey;

/// An observer's progress is dropped after this long without a fetch.
const OBSERVER_SESSION_MS: i64 = 300_000;
/// Limit on tracked observers, above any real cluster's size. Untracked observers can still fetch.
const MAX_OBSERVERS: usize = 10_000;
/// Upper bound for a fetch's `max_wait_ms`.
const MAX_WAIT_MS: i64 = 60_000;

/// How the position of a fetch compares with the leader's log.
enum FetchPosition {
    Valid,
    Diverging { epoch: i32, end_offset: i64 },
    Snapshot(SnapshotId),
}

impl Raft {
    pub(super) fn become_leader(&mut self, granting_voters: Vec<i32>, now: i64) {
        self.leader = Some(Leader { id: self.config.local.id, endpoints: Vec::new() });
        self.role = Role::Leader(Box::new(LeaderState {
            epoch_start: None,
            is_active: false,
            elected_at: now,
            granting_voters: granting_voters.clone(),
            progress: BTreeMap::new(),
            begin_epoch_acks: BTreeMap::new(),
            parked_fetches: Vec::new(),
            voter_change: None,
            reported_voters: BTreeMap::new(),
        }));

        self.persist_leadership();
        self.out.push(Command::AppendLeaderChange { epoch: self.epoch, granting: granting_voters });
    }

    pub(super) fn on_epoch_started(&mut self, offset: i64, log: &dyn LogView) {
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.epoch_start = Some(offset);
        }
        self.update_high_watermark(log);
    }

    /// Advances the high watermark to the offset that a majority of voters has flushed, provided that it
    /// covers a record of this epoch.
    pub(super) fn update_high_watermark(&mut self, log: &dyn LogView) {
        let key = self.key();
        let Role::Leader(leader_state) = &mut self.role else { return };
        let Some(start) = leader_state.epoch_start else { return };

        let mut end_offsets: Vec<i64> = self
            .voters
            .iter()
            .map(|voter| {
                let voter = ReplicaKey::new(voter.id, voter.directory_id);
                if voter.covers(key) {
                    log.flushed_end()
                } else {
                    progress_of(leader_state, voter).map_or(-1, |progress| progress.end_offset)
                }
            })
            .collect();
        end_offsets.sort_unstable_by(|a, b| b.cmp(a));

        let majority_index =
            if is_enforced(RaftInvariant::RequireMajority) { self.voters.majority() - 1 } else { 0 };
        let Some(end) = end_offsets.get(majority_index).copied().map(|end| end.min(log.end_offset())) else {
            return;
        };
        if end > start {
            leader_state.is_active = true;
            self.failed_elections = 0;
            self.advance_high_watermark(end);
        }
    }

    pub(super) fn handle_fetch_request(
        &mut self,
        token: RequestToken,
        fetch: Fetch,
        now: i64,
        log: &dyn LogView,
    ) {
        let is_malformed =
            fetch.max_wait_ms < 0 || fetch.offset < 0 || fetch.last_epoch < 0 || fetch.epoch < 0;
        if is_malformed {
            return self.reject_fetch(token, ErrorCode::InvalidRequest);
        }
        if let Err(error) = self.check_leader_request(fetch.epoch) {
            return self.reject_fetch(token, error);
        }

        match validate_position(&fetch, log) {
            FetchPosition::Diverging { epoch, end_offset } => {
                let body = FetchReply::Diverging { epoch, end_offset };
                return self.reply(token, ErrorCode::None, ReplyBody::Fetch(body));
            }
            FetchPosition::Snapshot(id) => {
                self.update_last_fetch(fetch.replica, now);
                return self.reply(token, ErrorCode::None, ReplyBody::Fetch(FetchReply::Snapshot(id)));
            }
            FetchPosition::Valid => self.update_replica_progress(&fetch, now, log),
        }

        // This fetch may have committed a voter change that ends this node's leadership.
        let wait = i64::from(fetch.max_wait_ms).min(MAX_WAIT_MS);
        let parked = ParkedFetch { token, fetch, deadline: now.saturating_add(wait) };
        match &mut self.role {
            Role::Leader(leader_state)
                if wait > 0 && !can_complete(&parked, self.high_watermark, now, log) =>
            {
                leader_state.parked_fetches.push(parked);
            }
            _ => self.complete_fetch(&parked),
        }
    }

    fn complete_fetch(&mut self, parked: &ParkedFetch) {
        let ParkedFetch { token, fetch, .. } = *parked;
        match self.check_leader_request(fetch.epoch) {
            Err(error) => self.reject_fetch(token, error),
            Ok(()) => {
                let body = FetchReply::Read { offset: fetch.offset, max_bytes: fetch.max_bytes };
                self.reply(token, ErrorCode::None, ReplyBody::Fetch(body));
            }
        }
    }

    fn update_replica_progress(&mut self, fetch: &Fetch, now: i64, log: &dyn LogView) {
        let is_voter = self.voters.contains(fetch.replica);
        let leader_end = log.end_offset();
        let Role::Leader(leader_state) = &mut self.role else { return };
        let is_known = leader_state.progress.contains_key(&fetch.replica);
        let is_local = fetch.replica.id == self.config.local.id;
        if fetch.replica.id < 0
            || is_local
            || (!is_known && !is_voter && leader_state.progress.len() >= MAX_OBSERVERS)
        {
            return;
        }

        let progress = leader_state.progress.entry(fetch.replica).or_insert(ReplicaProgress::NONE);
        if fetch.offset >= leader_end {
            progress.last_caught_up = now;
        } else if progress.leader_end_at_last_fetch > 0 && fetch.offset >= progress.leader_end_at_last_fetch {
            progress.last_caught_up = progress.last_caught_up.max(progress.last_fetch);
        }
        progress.end_offset = fetch.offset;
        progress.last_fetch = now;
        progress.leader_end_at_last_fetch = leader_end;

        if is_voter {
            self.update_high_watermark(log);
        }
    }

    /// Records that a voter is alive, without updating its log end offset.
    fn update_last_fetch(&mut self, replica: ReplicaKey, now: i64) {
        if !self.voters.contains(replica) {
            return;
        }
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.progress.entry(replica).or_insert(ReplicaProgress::NONE).last_fetch = now;
        }
    }

    pub(super) fn handle_snapshot_request(&mut self, token: RequestToken, fetch: FetchSnapshot, now: i64) {
        let error = self.check_leader_request(fetch.epoch).err().unwrap_or_default();
        if !error.is_error() {
            self.update_last_fetch(fetch.replica, now);
        }
        self.reply(token, error, ReplyBody::FetchSnapshot(fetch));
    }

    pub(super) fn poll_leader(&mut self, now: i64, log: &dyn LogView) -> bool {
        if self.finish_change(now) {
            return true;
        }

        if now >= self.check_quorum_deadline() {
            tracing::warn!(
                epoch = self.epoch,
                "resigning as quorum leader: a majority of the voters has not fetched in time. \
                 Check that the other controllers are running and reachable"
            );
            self.resign(now);
            return true;
        }

        self.complete_parked_fetches(now, log);
        self.expire_observers(now);
        self.send_begin_epoch(now);
        false
    }

    fn complete_parked_fetches(&mut self, now: i64, log: &dyn LogView) {
        let high_watermark = self.high_watermark;
        let Role::Leader(leader_state) = &mut self.role else { return };
        let (ready, waiting) = std::mem::take(&mut leader_state.parked_fetches)
            .into_iter()
            .partition(|parked| can_complete(parked, high_watermark, now, log));
        leader_state.parked_fetches = waiting;

        let ready: Vec<ParkedFetch> = ready;
        for parked in ready {
            self.complete_fetch(&parked);
        }
    }

    fn expire_observers(&mut self, now: i64) {
        let voters = &self.voters;
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.progress.retain(|key, progress| {
                voters.contains(*key) || now.saturating_sub(progress.last_fetch) < OBSERVER_SESSION_MS
            });
        }
    }

    /// Sends BeginQuorumEpoch to voters that are not fetching, because they may not know about this leader.
    fn send_begin_epoch(&mut self, now: i64) {
        let ready = self.ready_voters(now);
        let Role::Leader(leader_state) = &self.role else { return };

        let interval = self.config.timeouts.fetch_ms / 2;
        let idle_voters: Vec<_> = ready
            .into_iter()
            .filter(|(key, _)| {
                let last_fetch = progress_of(leader_state, *key).map(|progress| progress.last_fetch);
                let last_ack = leader_state.begin_epoch_acks.get(&key.id).copied();
                last_fetch
                    .max(last_ack)
                    .is_none_or(|last_contact| now.saturating_sub(last_contact) >= interval)
            })
            .collect();

        let Some(leader) = self.leader_with_endpoints() else { return };
        for (voter, to) in idle_voters {
            let begin = BeginEpoch { epoch: self.epoch, leader: leader.clone(), voter: Some(voter) };
            self.send(to, RequestKind::BeginEpoch, Request::BeginEpoch(begin), now);
        }
    }

    pub(super) fn handle_begin_epoch_response(&mut self, from: i32, now: i64) {
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.begin_epoch_acks.insert(from, now);
        }
    }

    /// The time at which this leader must resign, unless a majority fetches before then.
    fn check_quorum_deadline(&self) -> i64 {
        let Role::Leader(leader_state) = &self.role else { return i64::MAX };
        let key = self.key();
        let mut fetch_times: Vec<i64> = self
            .voters
            .iter()
            .map(|voter| {
                let voter = ReplicaKey::new(voter.id, voter.directory_id);
                if voter.covers(key) {
                    return i64::MAX;
                }
                progress_of(leader_state, voter).map_or(leader_state.elected_at, |progress| {
                    progress.last_fetch.max(leader_state.elected_at)
                })
            })
            .collect();

        fetch_times.sort_unstable_by(|a, b| b.cmp(a));
        let majority_time = fetch_times.get(self.voters.majority() - 1).copied().unwrap_or(i64::MAX);
        majority_time.saturating_add(self.config.timeouts.fetch_ms.saturating_mul(3) / 2)
    }

    pub(super) fn leader_deadline(&self, leader_state: &LeaderState) -> i64 {
        let interval = self.config.timeouts.fetch_ms / 2;
        let others = self.voter_keys().filter(|voter| !voter.covers(self.key()));
        let begin = others
            .filter_map(|voter| {
                let last_fetch = progress_of(leader_state, voter).map(|progress| progress.last_fetch);
                last_fetch.max(leader_state.begin_epoch_acks.get(&voter.id).copied())
            })
            .map(|last_contact| last_contact.saturating_add(interval))
            .filter(|deadline| *deadline > self.now);
        let parked = leader_state.parked_fetches.iter().map(|parked| parked.deadline);
        let change = leader_state
            .voter_change
            .iter()
            .filter(|change| change.pending_reply.is_some())
            .map(|change| change.deadline);

        begin.chain(parked).chain(change).chain([self.check_quorum_deadline()]).min().unwrap_or(i64::MAX)
    }

    /// Resigns leadership, and ranks the other voters as successors by their log end offsets.
    pub(super) fn resign(&mut self, now: i64) {
        let Role::Leader(leader_state) = &self.role else { return };
        let mut successors: Vec<(i64, ReplicaKey)> = self
            .voter_keys()
            .filter(|voter| voter.id != self.config.local.id)
            .map(|voter| (progress_of(leader_state, voter).map_or(-1, |progress| progress.end_offset), voter))
            .collect();
        successors.sort_by(|a, b| b.0.cmp(&a.0).then(a.1.cmp(&b.1)));

        self.stop_leading();
        self.role = Role::Resigned(Resigned {
            deadline: now.saturating_add(self.election_timeout()),
            successors: successors.into_iter().map(|(_, voter)| voter).collect(),
            end_epoch_acks: BTreeSet::new(),
        });
    }

    /// Discards the uncommitted images and fails the pending requests.
    pub(super) fn stop_leading(&mut self) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        let parked = std::mem::take(&mut leader_state.parked_fetches);
        let change = leader_state.voter_change.take();

        self.out.push(Command::StopLeading);
        self.out.push(Command::Flush);
        for parked in parked {
            self.reject_fetch(parked.token, ErrorCode::NotLeaderOrFollower);
        }
        if let Some((token, kind)) = change.and_then(|change| change.pending_reply) {
            self.reply_to_change(
                token,
                kind,
                ErrorCode::NotLeaderOrFollower,
                "the quorum leader stepped down during the voter change, which may still take effect; \
                 check with kafka-metadata-quorum describe --status, and retry if needed",
            );
        }
    }

    /// The progress of the other replicas, ordered by replica key. Empty unless this node is the leader.
    pub fn progress(&self) -> Vec<(ReplicaKey, ReplicaProgress)> {
        match &self.role {
            Role::Leader(leader_state) => {
                leader_state.progress.iter().map(|(key, progress)| (*key, *progress)).collect()
            }
            _ => Vec::new(),
        }
    }
}

impl ReplicaProgress {
    pub(super) const NONE: Self =
        Self { end_offset: -1, last_fetch: -1, last_caught_up: -1, leader_end_at_last_fetch: -1 };
}

/// A voter's progress. If its directory ID is unknown, uses the replica with the same node ID that fetched
/// most recently.
pub(super) fn progress_of(leader_state: &LeaderState, voter: ReplicaKey) -> Option<ReplicaProgress> {
    let matching =
        leader_state.progress.iter().filter(|(key, _)| voter.covers(**key)).map(|(_, progress)| *progress);
    matching.max_by_key(|progress| progress.last_fetch)
}

fn can_complete(parked: &ParkedFetch, high_watermark: Option<i64>, now: i64, log: &dyn LogView) -> bool {
    now >= parked.deadline
        || log.end_offset() > parked.fetch.offset
        || high_watermark.is_some_and(|offset| offset > parked.fetch.high_watermark)
}

/// Validates the fetch offset and last fetched epoch against the leader's log.
fn validate_position(fetch: &Fetch, log: &dyn LogView) -> FetchPosition {
    let offset = fetch.offset;
    let epoch = fetch.last_epoch;
    let start = log.start_offset();
    if (start, offset, epoch) == (0, 0, 0) {
        return FetchPosition::Valid;
    }

    if let (Some(earliest), Some(latest)) = (log.earliest_snapshot(), log.latest_snapshot()) {
        let is_other_epoch = offset == start && start != 0 && epoch != earliest.epoch;
        if offset < start || is_other_epoch || epoch < earliest.epoch {
            return FetchPosition::Snapshot(latest);
        }
        if (offset, epoch) == (earliest.end_offset, earliest.epoch) && offset >= start {
            return FetchPosition::Valid;
        }
    }

    let (local_epoch, end_offset) = log.end_offset_for_epoch(epoch);
    if local_epoch == epoch && offset <= end_offset {
        FetchPosition::Valid
    } else {
        FetchPosition::Diverging { epoch: local_epoch, end_offset }
    }
}
