//! A partition as its fetcher sees it: how far it is, and what the leader's answers mean for it.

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
    /// After an error.
    Resting(Millis),
    /// The leader's bounds are needed.
    Lost,
    /// Something is done to the log.
    Busy,
    /// The leader is under another epoch: metadata will tell.
    Fenced,
}

#[derive(Debug)]
pub(super) struct FollowedPartition {
    pub(super) followed: Followed,
    pub(super) position: FollowerPosition,
    pub(super) told: Option<LeaderBounds>,
    pub(super) state: FetchState,
    /// Refusals in a row because leader and follower know different metadata, or the records are remote.
    pub(super) refusals: u32,
    /// Left out for now: out of sync, and others are to have the network.
    pub(super) held: bool,
}

impl FollowedPartition {
    pub(super) fn new(followed: Followed, position: FollowerPosition) -> Self {
        Self { followed, position, told: None, state: FetchState::Fetching, refusals: 0, held: false }
    }

    /// What the next fetch asks for, unless it leaves this partition out.
    pub(super) fn next_ask(&self) -> Option<Ask> {
        let ask = Ask { leader_epoch: self.followed.leader_epoch, position: self.position };
        (self.state == FetchState::Fetching && !self.held).then_some(ask)
    }

    /// Whether that is what it still waits for.
    pub(super) fn asks(&self, asked: Ask) -> bool {
        self.state == FetchState::Fetching
            && self.followed.leader_epoch == asked.leader_epoch
            && self.position == asked.position
    }

    /// As far as the leader has told.
    pub(super) fn is_in_sync(&self) -> bool {
        self.told.is_some_and(|leader| self.position.offset >= leader.high_watermark)
    }

    pub(super) fn refused(&mut self, error: ErrorCode, settings: &FetchSettings, now: Millis) {
        let partition = &self.followed.name;
        self.state = match error {
            ErrorCode::OffsetOutOfRange => FetchState::Lost,
            ErrorCode::FencedLeaderEpoch => FetchState::Fenced,
            // One of both sides has not heard yet of what the other knows.
            ErrorCode::NotLeaderOrFollower
            | ErrorCode::UnknownLeaderEpoch
            | ErrorCode::UnknownTopicId
            | ErrorCode::UnknownTopicOrPartition
            | ErrorCode::InconsistentTopicId => {
                debug!(%partition, %error, "the leader rejected a partition fetch");
                let rest = settings.rest_ms(self.refusals);
                self.refusals = self.refusals.saturating_add(1);
                FetchState::Resting(now.plus(rest))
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
