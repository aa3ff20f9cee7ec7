//! Builds the requests for one connection to a leader, and interprets the responses. It is pure: it uses no
//! log, connection or clock.
//!
//! The fetcher requests each partition from its log end offset, and turns the response into a [`LogCommand`].
//! The caller executes the command and reports the new position with [`Fetcher::complete_command`]. A
//! response is valid only for the leader epoch and offset in its request.

use std::collections::{BTreeMap, BTreeSet};

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_log::{LeaderEpoch, Offset};
use ottla_quorum::image::PartitionImage;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use ottla_wire::{ErrorCode, Str};
use tracing::debug;

use super::followed_partition::{FetchState, FollowedPartition};
use super::requests;
use super::session::{FollowedKey, Session};
use crate::partition::{FollowerPosition, LeaderBounds, TopicPartition};

/// Initial backoff after a failure that is usually brief, such as a leader that is starting or has not yet
/// learned of its election. It doubles with each failure, and starts low because producers wait for
/// followers.
const FIRST_REST_MS: i64 = 10;
/// How often a follower checks whether its bootstrap from tiered storage is done, before the pause doubles.
const BOOTSTRAP_CHECKS: u32 = 12;
/// Caps the exponential backoff at about eleven minutes.
const MOST_DOUBLED: u32 = 16;

/// A partition that another broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct Followed {
    /// Topic and index.
    pub name: TopicPartition,
    /// The epoch of that leader.
    pub leader_epoch: i32,
}

impl Followed {
    /// Returns the leader's ID and the assignment, if broker `node_id` is a follower of the partition and it
    /// has a leader.
    pub fn by(node_id: i32, topic: &Str, index: i32, state: &PartitionImage) -> Option<(i32, Self)> {
        let has_other_leader = state.leader >= 0 && state.leader != node_id;
        let follows = has_other_leader && state.replicas.contains(&node_id);
        let followed =
            || Self { name: TopicPartition::new(topic.clone(), index), leader_epoch: state.leader_epoch };
        follows.then(|| (state.leader, followed()))
    }
}

/// The `replica.fetch.*` settings.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchSettings {
    /// This broker.
    pub node_id: i32,
    /// How long a leader may wait for `min_bytes`, in ms.
    pub max_wait_ms: i32,
    /// The minimum response size that the leader waits for.
    pub min_bytes: i32,
    /// The maximum response size. At least one batch is always returned.
    pub max_bytes: i32,
    /// The maximum bytes per partition.
    pub partition_max_bytes: i32,
    /// The maximum backoff after an error.
    pub backoff_ms: i64,
}

impl FetchSettings {
    /// The backoff for a failure that follows `failures` consecutive earlier ones.
    pub(super) fn rest_ms(&self, failures: u32) -> i64 {
        (FIRST_REST_MS << failures.min(MOST_DOUBLED)).min(self.backoff_ms)
    }
}

/// The fetcher's next request or wait.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Send this request, [adapted](requests::adapt_to_version) to the version. Then call
    /// [`Fetcher::on_fetch_response`] or [`Fetcher::on_request_failed`].
    Fetch(FetchRequest),
    /// Send both requests. Then call [`Fetcher::on_bounds_responses`] or [`Fetcher::on_request_failed`].
    Bounds {
        /// Requests the log end offsets.
        latest: ListOffsetsRequest,
        /// Requests the log start offsets.
        earliest: ListOffsetsRequest,
    },
    /// Wait until this time, or until something changes.
    Wait(Option<Millis>),
}

/// A change to one follower log, with the fetch position that it is based on.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// The partition, by topic ID.
    pub key: FollowedKey,
    /// The partition, by topic name.
    pub name: TopicPartition,
    /// The leader epoch in the request.
    pub leader_epoch: i32,
    /// The log end offset at the time of the request.
    pub fetch_offset: Offset,
    /// The leader epoch of the log's last record at that time.
    pub last_epoch: LeaderEpoch,
    /// The change to make.
    pub action: Action,
}

/// A change of a follower's log.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Append the fetched records.
    Append {
        /// The fetch offset.
        from: Offset,
        /// Zero or more batches. The last may be incomplete.
        records: Bytes,
        /// The leader's bounds.
        leader: LeaderBounds,
    },
    /// Truncate a diverged log.
    Truncate {
        /// The leader's largest epoch up to the follower's last.
        epoch: LeaderEpoch,
        /// That epoch's end offset on the leader.
        end: Offset,
    },
    /// The next records are only in tiered storage.
    Bootstrap,
    /// The follower's log end offset is outside the leader's range.
    Fit {
        /// The leader's log start offset.
        start: Offset,
        /// The leader's log end offset.
        end: Offset,
    },
}

/// The partitions of one leader that are fetched together.
#[derive(Debug)]
pub struct Fetcher {
    settings: FetchSettings,
    broker_epoch: i64,
    partitions: BTreeMap<FollowedKey, FollowedPartition>,
    /// The partitions that changed since the last fetch or were omitted from it. A step examines only these.
    unsettled: BTreeSet<FollowedKey>,
    session: Session,
    resting_until: Millis,
    /// Consecutive requests without a response.
    failures: u32,
    /// Whether any partition is currently throttled.
    holds: bool,
}

impl Fetcher {
    /// Creates a fetcher with no partitions.
    pub fn new(settings: FetchSettings) -> Self {
        let partitions = BTreeMap::new();
        let session = Session::default();
        let backoff_until = Millis::default();
        Self {
            settings,
            broker_epoch: -1,
            partitions,
            unsettled: BTreeSet::new(),
            session,
            resting_until: backoff_until,
            failures: 0,
            holds: false,
        }
    }

    /// The epoch under which this broker is registered.
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.broker_epoch = epoch;
    }

    /// Starts fetching a partition from `position`, or updates its leader epoch.
    pub fn follow(&mut self, key: FollowedKey, followed: Followed, position: FollowerPosition) {
        self.partitions.insert(key, FollowedPartition::new(followed, position));
        self.unsettled.insert(key);
    }

    /// Stops fetching a partition.
    pub fn forget(&mut self, key: &FollowedKey) {
        self.partitions.remove(key);
        self.unsettled.insert(*key);
    }

    /// Omits throttled, out-of-sync partitions from fetches, because their quota is exceeded (KIP-73).
    pub fn hold(&mut self, throttled: impl Fn(&TopicPartition) -> bool) {
        self.holds = false;
        for (key, progress) in &mut self.partitions {
            progress.held = !progress.is_in_sync() && throttled(&progress.followed.name);
            self.holds |= progress.held;
            self.unsettled.extend(progress.held.then_some(*key));
        }
    }

    /// Resumes fetching throttled partitions.
    pub fn hold_nothing(&mut self) {
        if self.holds {
            self.hold(|_| false);
        }
    }

    /// Decides the next request or wait.
    pub fn step(&mut self, now: Millis) -> Step {
        if self.resting_until > now {
            return Step::Wait(Some(self.resting_until));
        }

        let mut wake = self.holds.then(|| now.plus(self.settings.backoff_ms));
        for key in &self.unsettled {
            let Some(progress) = self.partitions.get_mut(key) else { continue };
            match progress.state {
                FetchState::Resting(until) if until <= now => progress.state = FetchState::Fetching,
                FetchState::Resting(until) => wake = Some(wake.map_or(until, |wake| wake.min(until))),
                _ => {}
            }
        }

        let is_out_of_range = |partition: &&FollowedPartition| partition.state == FetchState::Lost;
        let dirty = || self.unsettled.iter().filter_map(|key| self.partitions.get(key));
        let out_of_range = dirty().filter(is_out_of_range).map(|partition| &partition.followed);
        if let Some((latest, earliest)) = requests::bounds(&self.settings, out_of_range) {
            return Step::Bounds { latest, earliest };
        }

        if dirty().filter(|partition| partition.next_ask().is_none()).count() == self.partitions.len() {
            return Step::Wait(wake);
        }

        // Shorten the long poll so that it ends when the earliest backoff does.
        let until = wake.map_or(i64::MAX, |wake| wake.since(now));
        let max_wait_ms = i32::try_from(until)
            .map_or(self.settings.max_wait_ms, |until| until.min(self.settings.max_wait_ms));

        let next_params = |key: &FollowedKey| self.partitions.get(key).map(FollowedPartition::next_ask);
        let delta = self.session.turn(self.unsettled.iter().map(|key| (*key, next_params(key).flatten())));
        self.unsettled.retain(|key| next_params(key) == Some(None));
        Step::Fetch(requests::fetch(&self.settings, self.broker_epoch, delta, max_wait_ms))
    }

    /// Abandons the in-flight fetch and resets the session.
    pub fn given_up(&mut self) {
        self.session.failed();
    }

    /// Resets the session and backs off after a request got no response.
    pub fn failed(&mut self, now: Millis) {
        self.session.failed();
        self.resting_until = now.plus(self.settings.rest_ms(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// Turns a fetch response into log commands. Call [`Fetcher::complete_command`] after executing each.
    pub fn fetched(&mut self, response: FetchResponse, now: Millis) -> Vec<Command> {
        self.failures = 0;
        let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        if !self.session.answered(error, response.session_id) {
            debug!(%error, "the leader rejected a fetch request");
            let session_errors = [
                ErrorCode::FetchSessionIdNotFound,
                ErrorCode::InvalidFetchSessionEpoch,
                ErrorCode::FetchSessionTopicIdError,
            ];
            if !session_errors.contains(&error) {
                self.resting_until = now.plus(self.settings.backoff_ms);
            }
            return Vec::new();
        }

        let mut commands = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let key = FollowedKey { topic_id: topic.topic_id, partition: data.partition_index };
                commands.extend(self.row(key, data, now));
            }
        }
        commands
    }

    fn row(&mut self, key: FollowedKey, data: PartitionData, now: Millis) -> Option<Command> {
        let requested = self.session.asked(&key)?;
        let Some(progress) = self.partitions.get_mut(&key).filter(|progress| progress.asks(requested)) else {
            self.session.unheard(key);
            return None;
        };

        self.unsettled.insert(key);
        let error = ErrorCode::try_from(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let action = match error {
            ErrorCode::None => progress.digest(data)?,
            ErrorCode::OffsetMovedToTieredStorage => {
                progress.told = None;
                Action::Bootstrap
            }
            _ => {
                progress.refused(error, &self.settings, now);
                return None;
            }
        };

        if matches!(action, Action::Truncate { .. } | Action::Bootstrap) {
            // The leader must resend its high watermark and log start offset once the logs match.
            self.session.unheard(key);
        }

        progress.state = FetchState::Busy;
        let Followed { name, leader_epoch } = progress.followed.clone();
        Some(Command {
            key,
            name,
            leader_epoch,
            fetch_offset: progress.position.offset,
            last_epoch: progress.position.last_epoch,
            action,
        })
    }

    /// Turns the ListOffsets responses into commands for the partitions that are out of range.
    pub fn bounded(
        &mut self,
        latest: &ListOffsetsResponse,
        earliest: &ListOffsetsResponse,
        now: Millis,
    ) -> Vec<Command> {
        let find = |response: &ListOffsetsResponse, name: &TopicPartition| {
            let topic = response.topics.iter().find(|topic| topic.name == name.topic)?;
            let found =
                topic.partitions.iter().find(|partition| partition.partition_index == name.partition)?;
            (found.error_code == 0 && found.offset >= 0).then_some(Offset(found.offset))
        };

        let until = now.plus(self.settings.backoff_ms);
        let mut commands = Vec::new();
        for (key, progress) in
            self.partitions.iter_mut().filter(|(_, progress)| progress.state == FetchState::Lost)
        {
            let Followed { name, leader_epoch } = progress.followed.clone();
            match (find(earliest, &name), find(latest, &name)) {
                (Some(start), Some(end)) => {
                    progress.state = FetchState::Busy;
                    let action = Action::Fit { start, end };
                    commands.push(Command {
                        key: *key,
                        name,
                        leader_epoch,
                        fetch_offset: progress.position.offset,
                        last_epoch: progress.position.last_epoch,
                        action,
                    });
                }
                _ => progress.state = FetchState::Resting(until),
            }
        }
        commands
    }

    /// Records a command's result: the new fetch position, or `None` if it failed.
    pub fn done(&mut self, command: &Command, position: Option<FollowerPosition>, now: Millis) {
        if position.is_none() {
            self.session.unheard(command.key);
        }

        let Some(progress) = self.partitions.get_mut(&command.key) else { return };
        if progress.followed.leader_epoch != command.leader_epoch || progress.state != FetchState::Busy {
            return;
        }

        let mut until = now.plus(self.settings.backoff_ms);
        if matches!(command.action, Action::Bootstrap) {
            until = now.plus(self.settings.rest_ms(progress.refusals / BOOTSTRAP_CHECKS));
            progress.refusals = progress.refusals.saturating_add(1);
        }

        let moved = position.is_some_and(|position| position != progress.position);
        let backs_off = match command.action {
            Action::Append { .. } => position.is_none(),
            // Without progress, an immediate retry would get the same response.
            Action::Truncate { .. } | Action::Fit { .. } | Action::Bootstrap => !moved,
        };
        progress.state = if backs_off { FetchState::Resting(until) } else { FetchState::Fetching };

        if let Some(position) = position {
            progress.position = position;
        } else {
            progress.told = None;
        }
    }
}

#[cfg(test)]
mod tests;
