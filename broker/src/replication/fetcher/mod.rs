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
use super::session::{FollowerSession, TopicIdPartition};
use crate::partition::{FollowerPosition, LeaderBounds, TopicPartition};

/// Initial backoff after a failure that is usually brief, such as a leader that is starting or has not yet
/// learned of its election. It doubles with each failure, and starts low because producers wait for
/// followers.
const INITIAL_BACKOFF_MS: i64 = 10;
/// The number of checks for a finished bootstrap from tiered storage after which their backoff doubles.
const BOOTSTRAP_CHECKS: u32 = 12;
/// Caps the exponential backoff at about eleven minutes.
const MAX_BACKOFF_DOUBLINGS: u32 = 16;

/// A partition that another broker leads.
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FollowerAssignment {
    /// Topic and index.
    pub name: TopicPartition,
    /// The epoch of that leader.
    pub leader_epoch: i32,
}

impl FollowerAssignment {
    /// Returns the leader's ID and the assignment, if broker `node_id` is a follower of the partition and it
    /// has a leader.
    pub fn for_broker(node_id: i32, topic: &Str, index: i32, state: &PartitionImage) -> Option<(i32, Self)> {
        let has_other_leader = state.leader >= 0 && state.leader != node_id;
        let follows = has_other_leader && state.replicas.contains(&node_id);
        let assignment =
            || Self { name: TopicPartition::new(topic.clone(), index), leader_epoch: state.leader_epoch };
        follows.then(|| (state.leader, assignment()))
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
    pub(super) fn backoff_after(&self, failures: u32) -> i64 {
        (INITIAL_BACKOFF_MS << failures.min(MAX_BACKOFF_DOUBLINGS)).min(self.backoff_ms)
    }
}

/// The fetcher's next request or wait.
#[derive(Debug, Clone, PartialEq)]
pub enum FetcherStep {
    /// Send this request, [adapted](requests::adapt_to_version) to the version. Then call
    /// [`Fetcher::on_fetch_response`] or [`Fetcher::on_request_failed`].
    Fetch(FetchRequest),
    /// Send both requests. Then call [`Fetcher::on_list_offsets_responses`] or
    /// [`Fetcher::on_request_failed`].
    ListOffsets {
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
pub struct LogCommand {
    /// The partition, by topic ID.
    pub key: TopicIdPartition,
    /// The partition, by topic name.
    pub name: TopicPartition,
    /// The leader epoch in the request.
    pub leader_epoch: i32,
    /// The log end offset at the time of the request.
    pub fetch_offset: Offset,
    /// The leader epoch of the log's last record at that time.
    pub last_epoch: LeaderEpoch,
    /// The change to make.
    pub action: LogAction,
    /// Set by the execution if the log had moved from the fetch position, so that nothing was applied.
    pub is_stale: bool,
}

/// A change of a follower's log.
#[derive(Debug, Clone, PartialEq)]
pub enum LogAction {
    /// Append the fetched records.
    Append {
        /// The fetch offset.
        from: Offset,
        /// Zero or more batches. The last may be incomplete.
        records: Bytes,
        /// The leader's high watermark and log start offset.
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
    /// The follower's log end offset may be outside the leader's range.
    ResetToRange {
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
    partitions: BTreeMap<TopicIdPartition, FollowedPartition>,
    /// The partitions that changed since the last fetch or were omitted from it. A step examines only these.
    dirty: BTreeSet<TopicIdPartition>,
    session: FollowerSession,
    backoff_until: Millis,
    /// Consecutive requests without a response.
    failures: u32,
    /// Whether any partition is currently throttled.
    is_throttling: bool,
}

impl Fetcher {
    /// Creates a fetcher with no partitions.
    pub fn new(settings: FetchSettings) -> Self {
        let partitions = BTreeMap::new();
        let session = FollowerSession::default();
        let backoff_until = Millis::default();
        Self {
            settings,
            broker_epoch: -1,
            partitions,
            dirty: BTreeSet::new(),
            session,
            backoff_until,
            failures: 0,
            is_throttling: false,
        }
    }

    /// The epoch under which this broker is registered.
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.broker_epoch = epoch;
    }

    /// Starts fetching a partition from `position`, or updates its leader epoch.
    pub fn add_partition(
        &mut self,
        key: TopicIdPartition,
        assignment: FollowerAssignment,
        position: FollowerPosition,
    ) {
        self.partitions.insert(key, FollowedPartition::new(assignment, position));
        self.dirty.insert(key);
    }

    /// Stops fetching a partition.
    pub fn remove_partition(&mut self, key: &TopicIdPartition) {
        self.partitions.remove(key);
        self.dirty.insert(*key);
    }

    /// Omits throttled, out-of-sync partitions from fetches, because their quota is exceeded (KIP-73).
    pub fn throttle(&mut self, throttled: impl Fn(&TopicPartition) -> bool) {
        self.is_throttling = false;
        for (key, progress) in &mut self.partitions {
            progress.is_throttled = !progress.is_in_sync() && throttled(&progress.assignment.name);
            self.is_throttling |= progress.is_throttled;
            self.dirty.extend(progress.is_throttled.then_some(*key));
        }
    }

    /// Resumes fetching throttled partitions.
    pub fn unthrottle(&mut self) {
        if self.is_throttling {
            self.throttle(|_| false);
        }
    }

    /// Decides the next request or wait.
    pub fn step(&mut self, now: Millis) -> FetcherStep {
        if self.backoff_until > now {
            return FetcherStep::Wait(Some(self.backoff_until));
        }

        let mut wake_at = self.is_throttling.then(|| now.plus(self.settings.backoff_ms));
        for key in &self.dirty {
            let Some(progress) = self.partitions.get_mut(key) else { continue };
            match progress.state {
                FetchState::Backoff(until) if until <= now => progress.resume(),
                FetchState::Backoff(until) => {
                    wake_at = Some(wake_at.map_or(until, |wake_at| wake_at.min(until)));
                }
                _ => {}
            }
        }

        let is_out_of_range = |partition: &&FollowedPartition| partition.state == FetchState::OutOfRange;
        let dirty = || self.dirty.iter().filter_map(|key| self.partitions.get(key));
        let out_of_range = dirty().filter(is_out_of_range).map(|partition| &partition.assignment);
        if let Some((latest, earliest)) = requests::bounds(&self.settings, out_of_range) {
            return FetcherStep::ListOffsets { latest, earliest };
        }

        if dirty().filter(|partition| partition.next_params().is_none()).count() == self.partitions.len() {
            return FetcherStep::Wait(wake_at);
        }

        // Shorten the long poll so that it ends when the earliest backoff does.
        let until = wake_at.map_or(i64::MAX, |wake_at| wake_at.since(now));
        let max_wait_ms = i32::try_from(until)
            .map_or(self.settings.max_wait_ms, |until| until.min(self.settings.max_wait_ms));

        let next_params =
            |key: &TopicIdPartition| self.partitions.get(key).map(FollowedPartition::next_params);
        let delta =
            self.session.next_request(self.dirty.iter().map(|key| (*key, next_params(key).flatten())));
        self.dirty.retain(|key| next_params(key) == Some(None));
        FetcherStep::Fetch(requests::fetch(&self.settings, self.broker_epoch, delta, max_wait_ms))
    }

    /// Abandons the in-flight fetch and resets the session.
    pub fn abandon_fetch(&mut self) {
        self.session.reset();
    }

    /// Resets the session and backs off after a request got no response.
    pub fn on_request_failed(&mut self, now: Millis) {
        self.session.reset();
        self.backoff_until = now.plus(self.settings.backoff_after(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// Turns a fetch response into log commands. Call [`Fetcher::complete_command`] after executing each.
    pub fn on_fetch_response(&mut self, response: FetchResponse, now: Millis) -> Vec<LogCommand> {
        self.failures = 0;
        let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        if !self.session.handle_response(error, response.session_id) {
            debug!(%error, "the leader rejected a fetch request");
            let session_errors = [
                ErrorCode::FetchSessionIdNotFound,
                ErrorCode::InvalidFetchSessionEpoch,
                ErrorCode::FetchSessionTopicIdError,
            ];
            if !session_errors.contains(&error) {
                self.backoff_until = now.plus(self.settings.backoff_ms);
            }
            return Vec::new();
        }

        let mut commands = Vec::new();
        for topic in response.responses {
            for data in topic.partitions {
                let key = TopicIdPartition { topic_id: topic.topic_id, partition: data.partition_index };
                commands.extend(self.handle_partition_data(key, data, now));
            }
        }
        commands
    }

    fn handle_partition_data(
        &mut self,
        key: TopicIdPartition,
        data: PartitionData,
        now: Millis,
    ) -> Option<LogCommand> {
        let requested = self.session.last_sent(&key)?;
        let Some(progress) = self.partitions.get_mut(&key).filter(|progress| progress.is_awaiting(requested))
        else {
            self.session.mark_discarded(key);
            return None;
        };

        self.dirty.insert(key);
        let error = ErrorCode::try_from(data.error_code).unwrap_or(ErrorCode::UnknownServerError);
        let action = match error {
            ErrorCode::None => progress.handle_data(data)?,
            ErrorCode::OffsetMovedToTieredStorage => {
                progress.leader_bounds = None;
                LogAction::Bootstrap
            }
            _ => {
                progress.handle_error(error, &self.settings, now);
                return None;
            }
        };

        if matches!(action, LogAction::Truncate { .. } | LogAction::Bootstrap) {
            // The leader must resend its high watermark and log start offset once the logs match.
            self.session.mark_discarded(key);
        }

        progress.state = FetchState::Busy;
        let FollowerAssignment { name, leader_epoch } = progress.assignment.clone();
        Some(LogCommand {
            key,
            name,
            leader_epoch,
            fetch_offset: progress.position.offset,
            last_epoch: progress.position.last_epoch,
            action,
            is_stale: false,
        })
    }

    /// Turns the ListOffsets responses into commands for the partitions that are out of range.
    pub fn on_list_offsets_responses(
        &mut self,
        latest: &ListOffsetsResponse,
        earliest: &ListOffsetsResponse,
        now: Millis,
    ) -> Vec<LogCommand> {
        let find = |response: &ListOffsetsResponse, name: &TopicPartition| {
            let topic = response.topics.iter().find(|topic| topic.name == name.topic)?;
            let found =
                topic.partitions.iter().find(|partition| partition.partition_index == name.partition)?;
            (found.error_code == 0 && found.offset >= 0).then_some(Offset(found.offset))
        };

        let until = now.plus(self.settings.backoff_ms);
        let mut commands = Vec::new();
        for (key, progress) in
            self.partitions.iter_mut().filter(|(_, progress)| progress.state == FetchState::OutOfRange)
        {
            let FollowerAssignment { name, leader_epoch } = progress.assignment.clone();
            match (find(earliest, &name), find(latest, &name)) {
                (Some(start), Some(end)) => {
                    progress.state = FetchState::Busy;
                    let action = LogAction::ResetToRange { start, end };
                    commands.push(LogCommand {
                        key: *key,
                        name,
                        leader_epoch,
                        fetch_offset: progress.position.offset,
                        last_epoch: progress.position.last_epoch,
                        action,
                        is_stale: false,
                    });
                }
                _ => progress.state = FetchState::Backoff(until),
            }
        }
        commands
    }

    /// Records a command's result: the new fetch position, or `None` if it failed.
    pub fn complete_command(
        &mut self,
        command: &LogCommand,
        position: Option<FollowerPosition>,
        now: Millis,
    ) {
        // The leader's high watermark and log start offset were then not applied, so it must resend them.
        let is_discarded = position.is_none() || command.is_stale;
        if is_discarded {
            self.session.mark_discarded(command.key);
        }

        let Some(progress) = self.partitions.get_mut(&command.key) else { return };
        if progress.assignment.leader_epoch != command.leader_epoch || progress.state != FetchState::Busy {
            return;
        }

        let mut until = now.plus(self.settings.backoff_ms);
        if matches!(command.action, LogAction::Bootstrap) {
            until = now.plus(self.settings.backoff_after(progress.retries / BOOTSTRAP_CHECKS));
            progress.retries = progress.retries.saturating_add(1);
        }

        let moved = position.is_some_and(|position| position != progress.position);
        let is_range_checked = progress.needs_leader_range && !is_discarded;
        if is_range_checked {
            progress.needs_leader_range = false;
        }

        let backs_off = match command.action {
            LogAction::Append { .. } => position.is_none(),
            // Without progress, an immediate retry would get the same response.
            LogAction::Truncate { .. } | LogAction::ResetToRange { .. } | LogAction::Bootstrap => {
                !moved && !is_range_checked
            }
        };
        if backs_off {
            progress.state = FetchState::Backoff(until);
        } else {
            progress.resume();
        }

        if let Some(position) = position {
            progress.position = position;
        }
        if is_discarded {
            progress.leader_bounds = None;
        }
    }
}

#[cfg(test)]
mod tests;
