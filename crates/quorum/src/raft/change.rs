//! Voter set changes (KIP-853), one at a time. A change takes effect once it is appended, and is acknowledged
//! once it is committed.

use ottla_wire::ErrorCode;

use super::leader::progress_of;
use super::message::{ReplyBody, RequestToken};
use super::role::{ChangeKind, Role, VoterChange};
use super::{Command, LogView, Raft};
use crate::features::KRaftVersion;
use crate::voters::{ReplicaKey, Voter, VoterSet};

/// A new voter must have caught up at least once, and must have fetched within this time.
const CAUGHT_UP_WITHIN_MS: i64 = 3_600_000;

/// The error code and message for a rejected change.
type Rejection = (ErrorCode, String);

impl Raft {
    pub(super) fn add_voter(
        &mut self,
        token: RequestToken,
        voter: Voter,
        timeout_ms: i32,
        ack_when_committed: bool,
        now: i64,
    ) {
        let checked = self.check_change(self.epoch).and_then(|()| self.check_addition(&voter, now));
        if let Err((error, message)) = checked {
            return self.reply_to_change(token, ChangeKind::Add, error, &message);
        }

        let voters = self.voters.clone().with(voter);
        let deadline = now.saturating_add(i64::from(timeout_ms.max(0)));
        self.begin_change(ChangeKind::Add, token, deadline, voters);

        if !ack_when_committed {
            self.take_pending_reply();
            self.reply_to_change(token, ChangeKind::Add, ErrorCode::None, "");
        }
    }

    fn check_addition(&self, voter: &Voter, now: i64) -> Result<(), Rejection> {
        let key = ReplicaKey::new(voter.id, voter.directory_id);
        if voter.id < 0 || voter.directory_id.is_zero() {
            return Err((
                ErrorCode::InvalidRequest,
                "a voter needs a valid node ID and directory ID".to_owned(),
            ));
        }

        if self.voters.get(voter.id).is_some() {
            return Err((
                ErrorCode::DuplicateVoter,
                format!("a voter with ID {} already exists; to replace it, remove it first", voter.id),
            ));
        }

        if !voter.endpoints.iter().any(|endpoint| endpoint.name == self.config.listener) {
            let reason = format!(
                "the voter has no address for the listener {}, which the quorum uses; check its \
                 controller.listener.names",
                self.config.listener
            );
            return Err((ErrorCode::InvalidRequest, reason));
        }

        let Role::Leader(leader_state) = &self.role else { return Ok(()) };
        let is_caught_up = progress_of(leader_state, key).is_some_and(|progress| {
            progress.last_caught_up >= 0 && now.saturating_sub(progress.last_fetch) < CAUGHT_UP_WITHIN_MS
        });
        if is_caught_up {
            Ok(())
        } else {
            Err((
                ErrorCode::RequestTimedOut,
                format!(
                    "node {} has not caught up with the metadata log; check that it is running and can \
                     reach the quorum, then retry",
                    voter.id
                ),
            ))
        }
    }

    pub(super) fn remove_voter(&mut self, token: RequestToken, voter: ReplicaKey, now: i64) {
        let checked = self.check_change(self.epoch).and_then(|()| {
            let known = self
                .voters
                .get(voter.id)
                .filter(|current_voter| current_voter.directory_id == voter.directory_id);
            match known {
                Some(_) if self.voters.len() > 1 => Ok(()),
                Some(_) => Err((ErrorCode::VoterNotFound, "the last voter cannot be removed".to_owned())),
                None => Err((
                    ErrorCode::VoterNotFound,
                    format!(
                        "node {} is not a voter, or has a different directory ID; see \
                         kafka-metadata-quorum describe --status",
                        voter.id
                    ),
                )),
            }
        });
        if let Err((error, message)) = checked {
            return self.reply_to_change(token, ChangeKind::Remove, error, &message);
        }

        let deadline = now.saturating_add(self.config.timeouts.request_ms);
        let voters = self.voters.clone().without(voter.id);
        self.begin_change(ChangeKind::Remove, token, deadline, voters);
    }

    /// In a static quorum, the update is only kept in memory. See [`upgrade`](super::upgrade).
    pub(super) fn update_voter(&mut self, token: RequestToken, epoch: i32, voter: Voter, now: i64) {
        let is_static = self.version == KRaftVersion::Static;
        let checked = if is_static { self.check_active_leader(epoch) } else { self.check_change(epoch) };
        if let Err((error, message)) = checked.and_then(|()| self.check_update(&voter)) {
            return self.reply_to_change(token, ChangeKind::Update, error, &message);
        }

        if is_static {
            let error = self.store_reported_voter(voter).err().unwrap_or_default();
            return self.reply_to_change(token, ChangeKind::Update, error, "");
        }

        match self
            .voters
            .get(voter.id)
            .filter(|current_voter| current_voter.directory_id == voter.directory_id)
        {
            None => {
                let message = format!(
                    "node {} is not a voter, or has a different directory ID; see kafka-metadata-quorum \
                     describe --status",
                    voter.id
                );
                self.reply_to_change(token, ChangeKind::Update, ErrorCode::VoterNotFound, &message);
            }
            Some(known) if *known == voter => {
                self.reply_to_change(token, ChangeKind::Update, ErrorCode::None, "");
            }
            Some(_) => {
                let deadline = now.saturating_add(self.config.timeouts.request_ms);
                let voters = self.voters.clone().with(voter);
                self.begin_change(ChangeKind::Update, token, deadline, voters);
            }
        }
    }

    fn check_update(&self, voter: &Voter) -> Result<(), Rejection> {
        let (min, max) = voter.kraft_versions;
        let level = self.version.level();
        if !voter.endpoints.iter().any(|endpoint| endpoint.name == self.config.listener) {
            let reason = format!(
                "the voter has no address for the listener {}, which the quorum uses; check its \
                 controller.listener.names",
                self.config.listener
            );
            return Err((ErrorCode::InvalidRequest, reason));
        }

        if !(min..=max).contains(&level) {
            let reason = format!("the voter does not support kraft.version {level}, which the quorum uses");
            return Err((ErrorCode::InvalidRequest, reason));
        }
        Ok(())
    }

    fn check_change(&self, epoch: i32) -> Result<(), Rejection> {
        self.check_active_leader(epoch)?;

        if self.version == KRaftVersion::Static {
            let reason =
                "the quorum is static (kraft.version 0): upgrade the feature kraft.version to 1 first";
            return Err((ErrorCode::UnsupportedVersion, reason.to_owned()));
        }

        if matches!(&self.role, Role::Leader(leader_state) if leader_state.voter_change.is_some()) {
            return Err((
                ErrorCode::RequestTimedOut,
                "another voter change is not committed yet; retry later".to_owned(),
            ));
        }
        Ok(())
    }

    fn check_active_leader(&self, epoch: i32) -> Result<(), Rejection> {
        self.check_leader_request(epoch).map_err(|error| {
            (
                error,
                "the contacted controller is not the quorum leader of the request's epoch; retry".to_owned(),
            )
        })?;

        if self.is_active_leader() {
            return Ok(());
        }
        Err((
            ErrorCode::RequestTimedOut,
            "the new quorum leader has not established its high watermark yet; retry shortly".to_owned(),
        ))
    }

    fn begin_change(&mut self, kind: ChangeKind, token: RequestToken, deadline: i64, voters: VoterSet) {
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.voter_change =
                Some(VoterChange { offset: None, pending_reply: Some((token, kind)), deadline });
            self.out.push(Command::AppendVoters(voters));
        }
    }

    pub(super) fn on_voters_appended(&mut self, offset: Option<i64>, log: &dyn LogView) {
        let Role::Leader(leader_state) = &mut self.role else { return };
        if let (Some(change), Some(offset)) = (&mut leader_state.voter_change, offset) {
            change.offset = Some(offset);
            return self.update_high_watermark(log);
        }

        if let Some((token, kind)) = leader_state.voter_change.take().and_then(|change| change.pending_reply)
        {
            self.reply_to_change(
                token,
                kind,
                ErrorCode::KafkaStorageError,
                "failed to write the new voter set; see the active controller's log",
            );
        }
    }

    /// Replies to the pending change once it is committed or has timed out. Returns true if the leader has
    /// resigned because it is no longer a voter.
    pub(super) fn finish_change(&mut self, now: i64) -> bool {
        let committed = self.high_watermark.unwrap_or(-1);
        let Role::Leader(leader_state) = &mut self.role else { return false };
        let Some(change) = leader_state.voter_change.clone() else { return self.resign_if_removed(now) };

        if change.offset.is_some_and(|offset| committed > offset) {
            leader_state.voter_change = None;
            if let Some((token, kind)) = change.pending_reply {
                self.reply_to_change(token, kind, ErrorCode::None, "");
            }
            return self.resign_if_removed(now);
        }

        if now >= change.deadline
            && let Some((token, kind)) = self.take_pending_reply()
        {
            self.reply_to_change(
                token,
                kind,
                ErrorCode::RequestTimedOut,
                "the voter change was not committed in time, but may still take effect; check with \
                 kafka-metadata-quorum describe --status",
            );
        }
        false
    }

    fn resign_if_removed(&mut self, now: i64) -> bool {
        let is_active = self.is_active_leader();
        if self.is_voter() || !is_active {
            return false;
        }

        self.resign(now);
        true
    }

    fn take_pending_reply(&mut self) -> Option<(RequestToken, ChangeKind)> {
        match &mut self.role {
            Role::Leader(leader_state) => leader_state.voter_change.as_mut()?.pending_reply.take(),
            _ => None,
        }
    }

    pub(super) fn reply_to_change(
        &mut self,
        token: RequestToken,
        kind: ChangeKind,
        error: ErrorCode,
        message: &str,
    ) {
        let message = error.is_error().then(|| message.to_owned());
        let body = match kind {
            ChangeKind::Add => ReplyBody::AddVoter { message },
            ChangeKind::Remove => ReplyBody::RemoveVoter { message },
            ChangeKind::Update => ReplyBody::UpdateVoter,
        };
        self.reply(token, error, body);
    }
}
