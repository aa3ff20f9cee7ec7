//! What one connection to a leader fetches, and what the leader's answers mean. Pure: no log, no connection,
//! no clock.
//!
//! The fetcher asks for a followed partition from where its log ends. It turns an answer into a [`Command`]
//! for that log; its caller carries the command out and says with [`Fetcher::done`] where the log ends then.
//! An answer counts only for the epoch and offset that the fetcher asked with.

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

/// The first rest, in ms, after a failure that is likely over in a moment: the leader starts, or has not
/// heard yet that it leads. Each further rest is twice as long. Producers wait for the followers meanwhile.
const FIRST_REST_MS: i64 = 10;
/// How often a follower checks whether its bootstrap from tiered storage is done, before the pause doubles.
const BOOTSTRAP_CHECKS: u32 = 12;
/// How often a pause is doubled at most; eleven minutes then.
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
    /// Whom the broker `node_id` follows for a partition: the leader's id, if another broker leads it and
    /// this one has a replica.
    pub fn by(node_id: i32, topic: &Str, index: i32, state: &PartitionImage) -> Option<(i32, Self)> {
        let leads = state.leader >= 0 && state.leader != node_id;
        let follows = leads && state.replicas.contains(&node_id);
        let followed =
            || Self { name: TopicPartition::new(topic.clone(), index), leader_epoch: state.leader_epoch };
        follows.then(|| (state.leader, followed()))
    }
}

/// How to fetch (`replica.fetch.*`).
#[derive(Debug, Clone, PartialEq, Eq)]
pub struct FetchSettings {
    /// This broker.
    pub node_id: i32,
    /// How long a leader may wait for `min_bytes`, in ms.
    pub max_wait_ms: i32,
    /// What a leader waits for.
    pub min_bytes: i32,
    /// The most in one answer; at least one batch comes.
    pub max_bytes: i32,
    /// The most of one partition.
    pub partition_max_bytes: i32,
    /// How long a partition rests after an error at most, in ms.
    pub backoff_ms: i64,
}

impl FetchSettings {
    /// How long to rest after that many failures in a row, and one more.
    pub(super) fn rest_ms(&self, failures: u32) -> i64 {
        (FIRST_REST_MS << failures.min(MOST_DOUBLED)).min(self.backoff_ms)
    }
}

/// What to do next.
#[derive(Debug, Clone, PartialEq)]
pub enum Step {
    /// Send this, [fitted](requests::fit) to the version; then [`Fetcher::fetched`], or [`Fetcher::failed`].
    Fetch(FetchRequest),
    /// Send both; then [`Fetcher::bounded`], or [`Fetcher::failed`].
    Bounds {
        /// Asks where logs end.
        latest: ListOffsetsRequest,
        /// Asks where they begin.
        earliest: ListOffsetsRequest,
    },
    /// Nothing until then, or until something changes.
    Wait(Option<Millis>),
}

/// What is to be done to a log.
#[derive(Debug, Clone, PartialEq)]
pub struct Command {
    /// Whose.
    pub key: FollowedKey,
    /// By its name.
    pub name: TopicPartition,
    /// The epoch under which the leader said so.
    pub leader_epoch: i32,
    /// Where the log ended when the leader was asked.
    pub fetch_offset: Offset,
    /// The epoch of its last record then.
    pub last_epoch: LeaderEpoch,
    /// What.
    pub action: Action,
}

/// A change of a follower's log.
#[derive(Debug, Clone, PartialEq)]
pub enum Action {
    /// Append what was fetched.
    Append {
        /// From here on.
        from: Offset,
        /// Batches, maybe none; the last may be cut off.
        records: Bytes,
        /// The leader's bounds.
        leader: LeaderBounds,
    },
    /// Cut back to what the leader has.
    Truncate {
        /// The leader's largest epoch up to the follower's last.
        epoch: LeaderEpoch,
        /// Where that ends.
        end: Offset,
    },
    /// The next records are only in tiered storage.
    Bootstrap,
    /// The follower's end is not within the leader's log.
    Fit {
        /// Where that begins.
        start: Offset,
        /// Where it ends.
        end: Offset,
    },
}

/// The partitions of one leader that are fetched together.
#[derive(Debug)]
pub struct Fetcher {
    settings: FetchSettings,
    /// Which start of this broker fetches.
    broker_epoch: i64,
    partitions: BTreeMap<FollowedKey, FollowedPartition>,
    /// The partitions that have changed since the last fetch, or that it left out. A step looks only at
    /// these.
    unsettled: BTreeSet<FollowedKey>,
    session: Session,
    resting_until: Millis,
    /// Requests in a row without an answer.
    failures: u32,
    /// Whether any partition is held.
    holds: bool,
}

impl Fetcher {
    /// Without partitions.
    pub fn new(settings: FetchSettings) -> Self {
        let partitions = BTreeMap::new();
        let session = Session::default();
        let resting_until = Millis::default();
        Self {
            settings,
            broker_epoch: -1,
            partitions,
            unsettled: BTreeSet::new(),
            session,
            resting_until,
            failures: 0,
            holds: false,
        }
    }

    /// The epoch under which this broker is registered.
    pub fn set_broker_epoch(&mut self, epoch: i64) {
        self.broker_epoch = epoch;
    }

    /// Fetches a partition from `position` on, or goes on under another epoch.
    pub fn follow(&mut self, key: FollowedKey, followed: Followed, position: FollowerPosition) {
        self.partitions.insert(key, FollowedPartition::new(followed, position));
        self.unsettled.insert(key);
    }

    /// Fetches a partition no more.
    pub fn forget(&mut self, key: &FollowedKey) {
        self.partitions.remove(key);
        self.unsettled.insert(*key);
    }

    /// Leaves out those partitions for now, unless they are in sync: their quota is used up (KIP-73).
    pub fn hold(&mut self, throttled: impl Fn(&TopicPartition) -> bool) {
        self.holds = false;
        for (key, progress) in &mut self.partitions {
            progress.held = !progress.is_in_sync() && throttled(&progress.followed.name);
            self.holds |= progress.held;
            self.unsettled.extend(progress.held.then_some(*key));
        }
    }

    /// The quota is not used up, or not any more.
    pub fn hold_nothing(&mut self) {
        if self.holds {
            self.hold(|_| false);
        }
    }

    /// What to do next.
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
        let is_lost = |partition: &&FollowedPartition| partition.state == FetchState::Lost;
        let unsettled = || self.unsettled.iter().filter_map(|key| self.partitions.get(key));
        let lost = unsettled().filter(is_lost).map(|partition| &partition.followed);
        if let Some((latest, earliest)) = requests::bounds(&self.settings, lost) {
            return Step::Bounds { latest, earliest };
        }
        if unsettled().filter(|it| it.next_ask().is_none()).count() == self.partitions.len() {
            return Step::Wait(wake);
        }
        // The request ends in time for the partitions that rest.
        let until = wake.map_or(i64::MAX, |wake| wake.since(now));
        let max_wait_ms = i32::try_from(until)
            .map_or(self.settings.max_wait_ms, |until| until.min(self.settings.max_wait_ms));
        let next_ask = |key: &FollowedKey| self.partitions.get(key).map(FollowedPartition::next_ask);
        let turn = self.session.turn(self.unsettled.iter().map(|key| (*key, next_ask(key).flatten())));
        self.unsettled.retain(|key| next_ask(key) == Some(None));
        Step::Fetch(requests::fetch(&self.settings, self.broker_epoch, turn, max_wait_ms))
    }

    /// The answer is not waited for any more: the session is begun anew.
    pub fn given_up(&mut self) {
        self.session.failed();
    }

    /// There is no answer: the session is begun anew, after a rest.
    pub fn failed(&mut self, now: Millis) {
        self.session.failed();
        self.resting_until = now.plus(self.settings.rest_ms(self.failures));
        self.failures = self.failures.saturating_add(1);
    }

    /// The answer to a fetch: what is to be done to the logs. Each command is to be followed by
    /// [`Fetcher::done`].
    pub fn fetched(&mut self, response: FetchResponse, now: Millis) -> Vec<Command> {
        self.failures = 0;
        let error = ErrorCode::try_from(response.error_code).unwrap_or(ErrorCode::UnknownServerError);
        if !self.session.answered(error, response.session_id) {
            debug!(%error, "the leader rejected a fetch request");
            let about_session = [
                ErrorCode::FetchSessionIdNotFound,
                ErrorCode::InvalidFetchSessionEpoch,
                ErrorCode::FetchSessionTopicIdError,
            ];
            if !about_session.contains(&error) {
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
        let asked = self.session.asked(&key)?;
        let Some(progress) = self.partitions.get_mut(&key).filter(|progress| progress.asks(asked)) else {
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
            // The leader has to tell its bounds again once both histories are the same.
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

    /// The answers to questions for bounds.
    pub fn bounded(
        &mut self,
        latest: &ListOffsetsResponse,
        earliest: &ListOffsetsResponse,
        now: Millis,
    ) -> Vec<Command> {
        let find = |response: &ListOffsetsResponse, name: &TopicPartition| {
            let topic = response.topics.iter().find(|topic| topic.name == name.topic)?;
            let found = topic.partitions.iter().find(|it| it.partition_index == name.partition)?;
            (found.error_code == 0 && found.offset >= 0).then_some(Offset(found.offset))
        };
        let until = now.plus(self.settings.backoff_ms);
        let mut commands = Vec::new();
        for (key, progress) in self.partitions.iter_mut().filter(|(_, it)| it.state == FetchState::Lost) {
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

    /// What a command came to: where the log goes on, `None` if it failed.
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
        let rests = match command.action {
            Action::Append { .. } => position.is_none(),
            // The same question at once would bring the same answer.
            Action::Truncate { .. } | Action::Fit { .. } | Action::Bootstrap => !moved,
        };
        progress.state = if rests { FetchState::Resting(until) } else { FetchState::Fetching };
        if let Some(position) = position {
            progress.position = position;
        } else {
            progress.told = None;
        }
    }
}

#[cfg(test)]
mod tests;
