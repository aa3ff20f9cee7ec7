//! The follower role: fetches the leader's log or snapshot, and truncates where the logs diverge.

use bytes::Bytes;
use ottla_wire::ErrorCode;

use super::message::{FetchData, FetchSnapshot, Request};
use super::peers::RequestKind;
use super::{Command, LogView, Raft, Role};
use crate::snapshot::SnapshotId;
use crate::voters::{ReplicaKey, Voter};

const MAX_FETCH_BYTES: i32 = 8 << 20;

impl Raft {
    /// Stops following a leader whose fetch timeout has passed. Returns whether the role changed.
    pub(super) fn check_fetch_timeout(&mut self, now: i64) -> bool {
        let Role::Follower(state) = &self.role else { return false };
        if now < state.fetch_deadline || state.is_writing {
            return false;
        }

        if self.can_start_election() {
            self.start_election(now);
        } else {
            // The leader may have changed, so go back to discovery.
            self.leader = None;
            self.role = self.unattached(now);
        }
        true
    }

    pub(super) fn poll_follower(&mut self, now: i64, log: &dyn LogView) -> bool {
        if self.check_fetch_timeout(now) {
            return true;
        }

        let Role::Follower(state) = &self.role else { return false };
        let state = *state;
        let Some(to) = self.leader.as_ref().and_then(|leader| self.endpoint_of(leader)) else { return false };
        if state.is_writing || !self.peers.is_ready(to.id, now) {
            return false;
        }

        if now >= state.next_update
            && let Some(voter) = self.pending_voter_update()
        {
            let next_update = now.saturating_add(self.config.timeouts.fetch_ms);
            if let Role::Follower(state) = &mut self.role {
                state.next_update = next_update;
            }
            self.send(to, RequestKind::UpdateVoter, Request::UpdateVoter { epoch: self.epoch, voter }, now);
            return false;
        }

        match state.snapshot {
            Some((id, position)) => {
                let epoch = self.epoch;
                let replica = self.key();
                let max_bytes = MAX_FETCH_BYTES;
                let fetch = FetchSnapshot { epoch, replica, id, position, max_bytes };
                self.send(to, RequestKind::FetchSnapshot, Request::FetchSnapshot(fetch), now);
            }
            None => {
                let fetch = self.build_fetch(log, MAX_FETCH_BYTES, self.config.timeouts.fetch_wait_ms);
                self.send(to, RequestKind::Fetch, Request::Fetch(fetch), now);
            }
        }
        false
    }

    /// Returns `entry`, this node's entry in the voter set, updated with the local directory ID, endpoints
    /// and supported versions.
    pub(crate) fn updated_local_voter(&self, entry: &Voter) -> Voter {
        let local = &self.config.local;
        let endpoints = if local.endpoints.is_empty() { &entry.endpoints } else { &local.endpoints };
        Voter { endpoints: endpoints.clone(), ..local.clone() }
    }

    pub(super) fn handle_fetch_response(
        &mut self,
        from: i32,
        error: ErrorCode,
        fetched: FetchData,
        now: i64,
        log: &dyn LogView,
    ) {
        let is_from_leader = self.leader.as_ref().is_some_and(|leader| leader.id == from);
        let fetch_deadline = now.saturating_add(self.config.timeouts.fetch_ms);
        let Role::Follower(state) = &mut self.role else { return };
        if error.is_error() || !is_from_leader {
            return;
        }

        self.failed_elections = 0;
        state.fetch_deadline = fetch_deadline;
        state.has_fetched = true;

        match fetched {
            FetchData::Records { records, high_watermark } if records.is_empty() => {
                self.follow_high_watermark(high_watermark, log);
            }
            FetchData::Records { records, high_watermark } => {
                state.is_writing = true;
                self.out.push(Command::AppendFetched { records, high_watermark });
            }
            FetchData::Diverging { epoch, end_offset } => {
                self.peers.back_off(from, now);
                self.truncate(epoch, end_offset, log);
            }
            FetchData::Snapshot(id) if id.end_offset < 0 || id.epoch < 0 => self.peers.back_off(from, now),
            FetchData::Snapshot(id) => state.snapshot = Some((id, 0)),
        }
    }

    /// Truncates the log to the point of divergence, or earlier (KIP-595).
    fn truncate(&mut self, epoch: i32, end_offset: i64, log: &dyn LogView) {
        let (local_epoch, local_end) = log.end_offset_for_epoch(epoch);
        let offset = if local_epoch == epoch { local_end.min(end_offset) } else { local_end };

        let snapshot = log.latest_snapshot().map_or(0, |id| id.end_offset);
        let committed = self.high_watermark.unwrap_or(0).max(snapshot);
        if offset < committed {
            self.out.push(Command::Halt(format!(
                "the quorum leader's metadata log ends epoch {epoch} at offset {end_offset}, below this \
                 node's committed offset ({committed}); stopping rather than discarding committed \
                 metadata. Keep this node's disk, and check whether other controllers were reformatted \
                 or restored from a backup"
            )));
            return;
        }

        if let Role::Follower(state) = &mut self.role
            && offset < log.end_offset()
        {
            state.is_writing = true;
            self.out.push(Command::TruncateTo { offset });
        }
    }

    pub(super) fn on_log_changed(&mut self, high_watermark: i64, log: &dyn LogView) {
        let Role::Follower(state) = &mut self.role else { return };
        state.is_writing = false;
        self.follow_high_watermark(high_watermark, log);
    }

    /// Whether this node has reached the first high watermark that a leader has reported to it.
    pub fn has_caught_up(&self) -> bool {
        self.catch_up_offset.is_some() && self.high_watermark >= self.catch_up_offset
    }

    fn follow_high_watermark(&mut self, high_watermark: i64, log: &dyn LogView) {
        self.catch_up_offset = self.catch_up_offset.or((high_watermark > 0).then_some(high_watermark));
        let to = high_watermark.min(log.flushed_end());
        if to > 0 {
            self.advance_high_watermark(to);
        }
    }

    #[expect(clippy::too_many_arguments, reason = "the fields of one response")]
    pub(super) fn handle_snapshot_response(
        &mut self,
        from: i32,
        error: ErrorCode,
        id: SnapshotId,
        size: i64,
        position: i64,
        bytes: Bytes,
        now: i64,
    ) {
        let is_from_leader = self.leader.as_ref().is_some_and(|leader| leader.id == from);
        let fetch_deadline = now.saturating_add(self.config.timeouts.fetch_ms);
        let Role::Follower(state) = &mut self.role else { return };
        if !is_from_leader {
            return;
        }

        let unavailable =
            [ErrorCode::SnapshotNotFound, ErrorCode::PositionOutOfRange, ErrorCode::UnknownTopicOrPartition];
        if unavailable.contains(&error) {
            state.snapshot = None;
            return;
        }

        let length = i64::try_from(bytes.len()).unwrap_or(i64::MAX);
        let end = position.saturating_add(length);
        let is_next_chunk = state.snapshot == Some((id, position)) && length > 0 && end <= size;
        if error.is_error() || !is_next_chunk {
            self.peers.back_off(from, now);
            return;
        }

        state.fetch_deadline = fetch_deadline;
        state.has_fetched = true;
        state.is_writing = true;
        state.snapshot = Some((id, end));
        self.out.push(Command::WriteSnapshot { id, position, bytes, is_last: end == size });
    }

    pub(super) fn on_snapshot_chunk_written(&mut self) {
        if let Role::Follower(state) = &mut self.role {
            state.is_writing = false;
        }
    }

    pub(super) fn on_snapshot_installed(&mut self, id: SnapshotId) {
        if let Role::Follower(state) = &mut self.role {
            (state.is_writing, state.snapshot) = (false, None);
        }
        self.advance_high_watermark(id.end_offset);
    }

    pub(super) fn on_apply_failed(&mut self, now: i64) {
        let leader = self.leader.as_ref().map(|leader| leader.id);
        if let Role::Follower(state) = &mut self.role {
            (state.is_writing, state.snapshot) = (false, None);
        }
        if let Some(leader) = leader {
            self.peers.back_off(leader, now);
        }
    }

    /// A broken connection suggests that the leader's process has died, so shortens the fetch timeout. If the
    /// leader is still alive, the pre-vote prevents a needless election.
    pub(super) fn on_leader_disconnected(&mut self, from: i32, now: i64) {
        let timeout = self.config.timeouts.disconnected_ms;
        if timeout <= 0 || self.leader.as_ref().is_none_or(|leader| leader.id != from) {
            return;
        }

        let deadline = now.saturating_add(timeout + self.random.below(timeout));
        if let Role::Follower(state) = &mut self.role {
            state.fetch_deadline = state.fetch_deadline.min(deadline);
        }
    }

    /// The keys of the voters.
    pub fn voter_keys(&self) -> impl Iterator<Item = ReplicaKey> {
        self.voters.iter().map(|voter| ReplicaKey::new(voter.id, voter.directory_id))
    }
}
