//! Upgrades a running quorum from static to dynamic voters: `kraft.version` 0 to 1 (KIP-853).
//!
//! The static configuration lacks directory IDs and supported versions, so every voter reports them to each
//! new leader, which keeps them in memory. Once the leader has all reports, it can append the voter set in
//! one batch with the new level. The voters stay the same, but are then also identified by directory ID.

use std::ops::RangeInclusive;

use ottla_wire::ErrorCode;

use super::leader::progress_of;
use super::role::{LeaderState, Role, VoterChange};
use super::{LogView, Raft};
use crate::features::KRaftVersion;
use crate::voters::{ReplicaKey, Voter, VoterSet};

/// Why the voters cannot be written to the log.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum UpgradeError {
    /// This node is not the active controller.
    #[error("the node that handled the request is not the active controller")]
    NotLeader,
    /// A voter has not reported its directory ID.
    #[error(
        "controller {0} has not reported its metadata directory ID to the active controller: it must be \
         running a release that supports kraft.version 1"
    )]
    NotReported(i32),
    /// A voter does not support `kraft.version` 1.
    #[error("controller {id} only supports levels {} to {}", .served.start(), .served.end())]
    Unsupported {
        /// Node id.
        id: i32,
        /// The levels that the voter supports.
        served: RangeInclusive<i16>,
    },
}

impl Raft {
    /// The voter set to append: the static voters with their directory IDs and supported versions.
    ///
    /// # Errors
    /// This node is not the active leader, or a voter has not reported or does not support the new level.
    pub fn voters_for_log(&self) -> Result<VoterSet, UpgradeError> {
        let Role::Leader(leader_state) = &self.role else { return Err(UpgradeError::NotLeader) };
        if !leader_state.is_active {
            return Err(UpgradeError::NotLeader);
        }

        let mut voters = VoterSet::default();
        for static_voter in self.voters.iter() {
            let voter = self
                .as_reported(leader_state, static_voter)
                .ok_or(UpgradeError::NotReported(static_voter.id))?;
            let (min, max) = voter.kraft_versions;
            if !(min..=max).contains(&KRaftVersion::Dynamic.level()) {
                return Err(UpgradeError::Unsupported { id: voter.id, served: min..=max });
            }
            voters = voters.with(voter);
        }
        Ok(voters)
    }

    /// The voter's reported entry, unless the node has since fetched with a different directory ID.
    fn as_reported(&self, leader_state: &LeaderState, static_voter: &Voter) -> Option<Voter> {
        if static_voter.id == self.config.local.id {
            return Some(self.updated_local_voter(static_voter));
        }

        let reported = leader_state.reported_voters.get(&static_voter.id)?;
        let key = ReplicaKey::new(reported.id, reported.directory_id);
        let node_progress =
            progress_of(leader_state, ReplicaKey::new(static_voter.id, static_voter.directory_id))?;
        let directory_progress = progress_of(leader_state, key)?;
        (directory_progress.last_fetch >= node_progress.last_fetch).then(|| reported.clone())
    }

    /// Stores a static voter's report in the leader's state.
    pub(super) fn store_reported_voter(&mut self, voter: Voter) -> Result<(), ErrorCode> {
        if voter.directory_id.is_zero() {
            return Err(ErrorCode::InvalidRequest);
        }
        if self.voters.get(voter.id).is_none() || voter.id == self.config.local.id {
            return Err(ErrorCode::VoterNotFound);
        }

        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.reported_voters.insert(voter.id, voter);
        }
        Ok(())
    }

    /// Tracks the upgrade, which was appended at `offset`, as an uncommitted voter change.
    pub(super) fn on_upgraded(&mut self, offset: i64, log: &dyn LogView) {
        if let Role::Leader(leader_state) = &mut self.role {
            leader_state.voter_change =
                Some(VoterChange { offset: Some(offset), pending_reply: None, deadline: i64::MAX });
            leader_state.reported_voters.clear();
        }
        self.update_high_watermark(log);
    }

    /// The voter entry that this follower must report, if the leader does not have it yet.
    pub(super) fn pending_voter_update(&self) -> Option<Voter> {
        let Role::Follower(state) = &self.role else { return None };
        let entry = self.voters.get(self.config.local.id).filter(|_| self.is_voter())?;
        match self.version {
            // A new leader needs this node's fetch first.
            KRaftVersion::Static => (state.has_fetched && !state.has_reported_directory_id)
                .then(|| self.updated_local_voter(entry)),
            KRaftVersion::Dynamic => Some(self.updated_local_voter(entry)).filter(|updated| updated != entry),
        }
    }

    /// The leader either accepted the report or does not support it. Both show that it is alive.
    pub(super) fn handle_update_voter_response(&mut self, error: ErrorCode, now: i64) {
        if error.is_error() && error != ErrorCode::UnsupportedVersion {
            return;
        }

        let fetch_deadline = now.saturating_add(self.config.timeouts.fetch_ms);
        if let Role::Follower(state) = &mut self.role {
            state.has_reported_directory_id = true;
            state.fetch_deadline = fetch_deadline;
        }
    }
}
