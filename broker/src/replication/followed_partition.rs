//! A fetcher's state for one partition, and its handling of the leader's responses.

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_log::{LeaderEpoch, Offset};
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::{ErrorCode, Records};
use tracing::{debug, warn};

use super::fetcher::{Action, FetchSettings, Followed};
use super::session::Ask;
use crate::partition::{FollowerPosition, LeaderBounds};

#[derive(Debug, Clone, Copy, PartialEq, Eq)]
pub(super) enum FetchState {
    Fetching,
    /// Backing off after an error, until the given time.
    Resting(Millis),
    /// The leader's log start and end offsets are needed.
    Lost,
    /// A command is being executed on the log.
    Busy,
    /// The leader has a newer epoch. Fetching resumes after a metadata update.
    Fenced,
}

#[derive(Debug)]
pub(super) struct FollowedPartition {
    pub(super) followed: Followed,
    pub(super) position: FollowerPosition,
    pub(super) told: Option<LeaderBounds>,
    pub(super) state: FetchState,
    /// Consecutive errors caused by differing metadata on leader and follower, or by remote records.
    pub(super) refusals: u32,
    /// Omitted from fetches, because it is out of sync and the replication quota is exceeded.
    pub(super) held: bool,
}

impl FollowedPartition {
    pub(super) fn new(assignment: Followed, position: FollowerPosition) -> Self {
        Self {
            followed: assignment,
            position,
            told: None,
            state: FetchState::Fetching,
            refusals: 0,
            held: false,
        }
    }

    /// The parameters of the next fetch, or `None` if it must omit this partition.
    pub(super) fn next_ask(&self) -> Option<Ask> {
        let params = Ask { leader_epoch: self.followed.leader_epoch, position: self.position };
        (self.state == FetchState::Fetching && !self.held).then_some(params)
    }

    /// Whether a response to `requested` still applies.
    pub(super) fn asks(&self, requested: Ask) -> bool {
        self.state == FetchState::Fetching
            && self.followed.leader_epoch == requested.leader_epoch
            && self.position == requested.position
    }

    /// Whether the log has reached the leader's last reported high watermark.
    pub(super) fn is_in_sync(&self) -> bool {
        self.told.is_some_and(|leader| self.position.offset >= leader.high_watermark)
    }

    pub(super) fn refused(&mut self, error: ErrorCode, settings: &FetchSettings, now: Millis) {
        let partition = &self.followed.name;
        self.state = match error {
            ErrorCode::OffsetOutOfRange => FetchState::Lost,
            ErrorCode::FencedLeaderEpoch => FetchState::Fenced,
            // The leader's or the follower's metadata is behind.
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InconsistentTopicId => {
                debug!(%partition, %error, "the leader rejected a partition fetch");
                let backoff_ms = settings.rest_ms(self.refusals);
                self.refusals = self.refusals.saturating_add(1);
                FetchState::Resting(now.plus(backoff_ms))
            }
            _ => {
                warn!(
                    %partition, %error,
                    "this follower's fetch failed on the partition's leader; retrying. If it persists, check \
                     that broker"
                );
                FetchState::Resting(now.plus(settings.backoff_ms))
            }
        };

        self.told = None;
    }

    pub(super) fn digest(&mut self, data: PartitionData) -> Option<Action> {
        self.refusals = 0;
        if data.diverging_epoch.epoch >= 0 && data.diverging_epoch.end_offset >= 0 {
            let epoch = LeaderEpoch(data.diverging_epoch.epoch);
            let end = Offset(data.diverging_epoch.end_offset);
            return Some(Action::Truncate { epoch, end });
        }

        let leader = LeaderBounds {
            high_watermark: Offset(data.high_watermark),
            log_start: Offset(data.log_start_offset),
        };
        let records = match data.records {
            Some(Records::Bytes(records)) => records,
            _ => Bytes::new(),
        };
        if records.is_empty() && self.told == Some(leader) {
            return None;
        }

        self.told = Some(leader);
        Some(Action::Append { from: self.position.offset, records, leader })
    }
}
