//! A fetcher's state for one partition, and its handling of the leader's responses.

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_log::{LeaderEpoch, Offset};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::{ErrorCode, Records};
use tracing::{debug, warn};

use super::fetcher::{FetchSettings, FollowerAssignment, LogAction};
use super::session::FetchParams;
use crate::partition::{FollowerPosition, LeaderBounds};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchState {
    Fetching,
    /// Backing off after an error, until the given time.
    Backoff(Millis),
    /// The leader's log start and end offsets are needed.
    OutOfRange,
    /// A command is being executed on the log.
    Busy,
    /// The leader has a newer epoch. Fetching resumes after a metadata update.
    Fenced,
}

#[derive(Debug)]
pub(super) struct FollowedPartition {
    pub(super) assignment: FollowerAssignment,
    pub(super) position: FollowerPosition,
    pub(super) leader_bounds: Option<LeaderBounds>,
    pub(super) state: FetchState,
    /// Consecutive errors caused by differing metadata on leader and follower, or by remote records.
    pub(super) retries: u32,
    /// Omitted from fetches, because it is out of sync and the replication quota is exceeded.
    pub(super) is_throttled: bool,
    /// The log has an unverified gap, and has not been compared with the leader's log end yet. No fetch
    /// response shows whether the leader has anything behind that gap.
    pub(super) needs_leader_range: bool,
}

impl FollowedPartition {
    pub(super) fn new(assignment: FollowerAssignment, position: FollowerPosition) -> Self {
        let mut partition = Self {
            assignment,
            position,
            leader_bounds: None,
            state: FetchState::Fetching,
            retries: 0,
            is_throttled: false,
            needs_leader_range: position.has_unverified_gap,
        };
        partition.resume();
        partition
    }

    /// Makes the partition part of the next request.
    pub(super) fn resume(&mut self) {
        self.state = if self.needs_leader_range { FetchState::OutOfRange } else { FetchState::Fetching };
    }

    /// The parameters of the next fetch, or `None` if it must omit this partition.
    pub(super) fn next_params(&self) -> Option<FetchParams> {
        let params = FetchParams { leader_epoch: self.assignment.leader_epoch, position: self.position };
        (self.state == FetchState::Fetching && !self.is_throttled).then_some(params)
    }

    /// Whether a response to `requested` still applies.
    pub(super) fn is_awaiting(&self, requested: FetchParams) -> bool {
        self.state == FetchState::Fetching
            && self.assignment.leader_epoch == requested.leader_epoch
            && self.position == requested.position
    }

    /// Whether the log has reached the leader's last reported high watermark.
    pub(super) fn is_in_sync(&self) -> bool {
        self.leader_bounds.is_some_and(|leader| self.position.offset >= leader.high_watermark)
    }

    pub(super) fn handle_error(&mut self, error: ErrorCode, settings: &FetchSettings, now: Millis) {
        let partition = &self.assignment.name;
        self.state = match error {
            ErrorCode::OffsetOutOfRange => FetchState::OutOfRange,
            ErrorCode::FencedLeaderEpoch => FetchState::Fenced,
            // The leader's or the follower's metadata is behind.
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InconsistentTopicId => {
                debug!(%partition, %error, "the leader rejected a partition fetch");
                let backoff_ms = settings.backoff_after(self.retries);
                self.retries = self.retries.saturating_add(1);
                FetchState::Backoff(now.plus(backoff_ms))
            }
            _ => {
                warn!(
                    %partition, %error,
                    "this follower's fetch failed on the partition's leader; retrying. If it persists, check \
                     that broker"
                );
                FetchState::Backoff(now.plus(settings.backoff_ms))
            }
        };

        self.leader_bounds = None;
    }

    pub(super) fn handle_data(&mut self, data: PartitionData) -> Option<LogAction> {
        self.retries = 0;
        if data.diverging_epoch.epoch >= 0 && data.diverging_epoch.end_offset >= 0 {
            let epoch = LeaderEpoch(data.diverging_epoch.epoch);
            let end = Offset(data.diverging_epoch.end_offset);
            return Some(LogAction::Truncate { epoch, end });
        }

        let leader = LeaderBounds {
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
        };
        let records = match data.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        };
        if records.is_empty() && self.leader_bounds == Some(leader) {
            return None;
        }

        self.leader_bounds = Some(leader);
        Some(LogAction::Append { from: self.position.offset, records, leader })
    }
}
