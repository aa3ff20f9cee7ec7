//! One replica fetcher's loop as a state machine: apply assignment changes, fetch from the leader, and update
//! the logs. It does not block or read a clock, so both tokio (`run`) and the simulations can drive it.
//!
//! A driver calls [`FetchLoop::next_action`], executes the [`FetchAction`], and reports its result before the
//! next call. It may stop between any two steps, because records that were not appended are fetched again.
//! Only [`FetchAction::Background`] runs concurrently with the loop.

use std::mem::{replace, take};
use std::sync::Arc;
use std::sync::atomic::{AtomicI32, Ordering};

use ottla_common::clock::Millis;
use ottla_common::peer::PeerError;
use ottla_wire::messages::{FetchRequest, FetchResponse, ListOffsetsRequest, ListOffsetsResponse};
use parking_lot::Mutex;
use tokio::sync::Notify;
use tokio_util::sync::CancellationToken;
use tracing::{info, warn};

use super::background_jobs::BackgroundJobQueue;
use super::fetcher::{FetchSettings, Fetcher, FetcherStep, FollowerAssignment, LogAction, LogCommand};
use super::follow::{FetchPositions, LogWork};
use super::session::TopicIdPartition;
use crate::partition::{FollowerPosition, LogDirectory, ReplicaManager, TopicPartition};

/// Grace period for an in-flight fetch once a partition is added. Without new records, the leader would delay
/// its response.
const ABANDON_GRACE_MS: i64 = 10;
/// How often a paused fetcher checks whether its disk has recovered, in ms.
const STALL_BACKOFF_MS: i64 = 100;

/// Assignment changes from the supervisor to a running fetcher.
#[derive(Debug, Default)]
pub(crate) struct FetcherInbox {
    changes: Mutex<Vec<(TopicIdPartition, Option<FollowerAssignment>)>>,
    changed: Notify,
    /// The size limit of a response, which shrinks as more fetchers share their memory.
    pub(super) response_max_bytes: AtomicI32,
    /// The driver ends the loop when this is cancelled.
    pub(crate) stop: CancellationToken,
}

impl FetcherInbox {
    /// Queues adding or updating a partition, or removing it if `assignment` is `None`.
    pub(super) fn push(&self, key: TopicIdPartition, assignment: Option<FollowerAssignment>) {
        self.changes.lock().push((key, assignment));
        self.changed.notify_one();
    }

    /// Waits until there may be new changes.
    pub(crate) async fn notified(&self) {
        self.changed.notified().await;
    }

    fn has_additions(&self) -> bool {
        self.changes.lock().iter().any(|(_, assignment)| assignment.is_some())
    }
}

/// The driver's next action.
#[derive(Debug)]
pub(crate) enum FetchAction {
    /// Send this request, [adapted](super::requests::adapt_to_version) to the version, and call
    /// [`FetchLoop::on_fetch_response`]. While waiting, check [`FetchLoop::should_abandon_fetch`] at each
    /// assignment change and at the deadline.
    Fetch(FetchRequest),
    /// Send the requests for the latest and earliest offsets, and call
    /// [`FetchLoop::on_list_offsets_responses`].
    ListOffsets([ListOffsetsRequest; 2]),
    /// Run this, and call [`FetchLoop::on_work_done`].
    Work(LogWork),
    /// Start this on another thread and continue. Once it has finished, call [`FetchLoop::on_work_done`]
    /// before the next action.
    Background(LogWork),
    /// Wait for an assignment change, the end of background work, or the deadline.
    Wait,
}

/// The loop's next stage.
#[derive(Debug, Default)]
enum Stage {
    #[default]
    ReadInbox,
    /// A request follows each batch of assignment changes, so that constant changes cannot starve fetching.
    Request,
    Apply(Vec<LogCommand>),
}

/// Follows some partitions of one leader over one connection.
#[derive(Debug)]
pub(crate) struct FetchLoop {
    pub(crate) leader: i32,
    pub(crate) inbox: Arc<FetcherInbox>,
    pub(crate) partitions: Arc<ReplicaManager>,
    pub(crate) directory: Option<Arc<LogDirectory>>,
    fetcher: Fetcher,
    background_jobs: BackgroundJobQueue,
    /// Assignment changes that wait for their partitions' background work, which changes the log end offsets.
    postponed: Vec<(TopicIdPartition, Option<FollowerAssignment>)>,
    stage: Stage,
    deadline: Option<Millis>,
    connected: bool,
    /// The last fetch was abandoned, so the next one is not, even if partitions are added. Otherwise a slow
    /// response, from a distant leader or with many records, might never arrive.
    abandoned_last_fetch: bool,
}

impl FetchLoop {
    pub(super) fn new(leader: i32, settings: FetchSettings, partitions: Arc<ReplicaManager>) -> Self {
        let inbox = FetcherInbox { response_max_bytes: settings.max_bytes.into(), ..FetcherInbox::default() };
        Self {
            leader,
            inbox: Arc::new(inbox),
            partitions,
            directory: None,
            background_jobs: BackgroundJobQueue::default(),
            postponed: Vec::new(),
            fetcher: Fetcher::new(settings),
            stage: Stage::ReadInbox,
            deadline: None,
            connected: true,
            abandoned_last_fetch: false,
        }
    }

    /// Pauses the fetcher while `directory` is stalled. Otherwise its idle replicas would rejoin the
    /// ISRs that the controller removes them from.
    pub(super) fn writing_to(self, directory: Option<Arc<LogDirectory>>) -> Self {
        Self { directory, ..self }
    }

    /// Returns the next action. `broker_epoch` identifies this broker's incarnation to the leader.
    pub(crate) fn next_action(&mut self, broker_epoch: i64, now: Millis) -> FetchAction {
        self.deadline = None;
        if self.directory.as_ref().is_some_and(|directory| directory.is_stalled()) {
            self.deadline = Some(now.plus(STALL_BACKOFF_MS));
            // This wait can consume the notification of an assignment change.
            self.recheck_inbox();
            return FetchAction::Wait;
        }

        if let Some(commands) = self.background_jobs.start() {
            return FetchAction::Background(LogWork::ApplyDeferred(commands));
        }

        match take(&mut self.stage) {
            Stage::Apply(commands) if !commands.is_empty() => {
                self.record_throttled_bytes(&commands, now);
                FetchAction::Work(LogWork::Apply(commands))
            }
            Stage::Request => self.next_request(broker_epoch, now),
            _ => self.read_inbox().unwrap_or_else(|| self.next_request(broker_epoch, now)),
        }
    }

    /// The time at which a wait ends or a fetch is abandoned.
    pub(crate) fn next_deadline(&self) -> Option<Millis> {
        self.deadline
    }

    /// Whether to abandon the in-flight fetch. A slow fetch is abandoned when partitions are added, because
    /// it would delay their producers.
    pub(crate) fn should_abandon_fetch(&mut self, now: Millis) -> bool {
        if self.abandoned_last_fetch || !self.inbox.has_additions() {
            return false;
        }

        self.abandoned_last_fetch = *self.deadline.get_or_insert(now.plus(ABANDON_GRACE_MS)) <= now;
        if self.abandoned_last_fetch {
            self.fetcher.abandon_fetch();
        }
        self.abandoned_last_fetch
    }

    /// Handles the response to [`FetchAction::Fetch`].
    pub(crate) fn on_fetch_response(&mut self, result: Result<FetchResponse, PeerError>, now: Millis) {
        self.abandoned_last_fetch = false;
        if let Some(response) = self.track_connectivity(result, now) {
            self.stage = Stage::Apply(self.fetcher.on_fetch_response(response, now));
        }
    }

    /// Handles the responses to [`FetchAction::ListOffsets`].
    pub(crate) fn on_list_offsets_responses(
        &mut self,
        result: Result<[ListOffsetsResponse; 2], PeerError>,
        now: Millis,
    ) {
        if let Some([latest, earliest]) = self.track_connectivity(result, now) {
            self.stage = Stage::Apply(self.fetcher.on_list_offsets_responses(&latest, &earliest, now));
        }
    }

    /// Handles the result of [`FetchAction::Work`] or [`FetchAction::Background`].
    pub(crate) fn on_work_done(&mut self, positions: FetchPositions, now: Millis) {
        match positions {
            FetchPositions::Found(lookups) => {
                for (key, lookup) in lookups {
                    match lookup {
                        Some((assignment, position)) => self.fetcher.add_partition(key, assignment, position),
                        None => self.fetcher.remove_partition(&key),
                    }
                }
            }
            FetchPositions::Applied { completed, deferred } => {
                self.resume(completed, now);
                self.background_jobs.add(deferred, now);
            }
            FetchPositions::DeferredApplied(results) => {
                self.background_jobs.finish(results.iter().map(|(command, _)| command));
                self.resume(results, now);
                self.recheck_inbox();
            }
        }
    }

    fn resume(&mut self, results: Vec<(LogCommand, Option<FollowerPosition>)>, now: Millis) {
        for (command, position) in results {
            self.fetcher.complete_command(&command, position, now);
        }
    }

    fn recheck_inbox(&mut self) {
        if matches!(self.stage, Stage::Request) {
            self.stage = Stage::ReadInbox;
        }
    }

    fn read_inbox(&mut self) -> Option<FetchAction> {
        let all = take(&mut self.postponed).into_iter().chain(take(&mut *self.inbox.changes.lock()));
        let (postponed, changes): (Vec<_>, Vec<_>) =
            all.partition(|(key, _)| self.background_jobs.contains(key));
        self.postponed = postponed;

        if changes.is_empty() {
            return None;
        }

        self.stage = Stage::Request;
        Some(FetchAction::Work(LogWork::FindPositions(changes)))
    }

    fn next_request(&mut self, broker_epoch: i64, now: Millis) -> FetchAction {
        self.deadline = self.background_jobs.grace_deadline(now);
        let response_max_bytes = self.inbox.response_max_bytes.load(Ordering::Relaxed);
        if self.deadline.is_some() || self.background_jobs.is_full(response_max_bytes) {
            return FetchAction::Wait;
        }

        self.fetcher.set_broker_epoch(broker_epoch);
        let partitions = &self.partitions;
        if partitions.context().quotas.follower.is_exceeded(now) {
            self.fetcher.throttle(|name| is_throttled(partitions, name));
        } else {
            self.fetcher.unthrottle();
        }

        match self.fetcher.step(now) {
            FetcherStep::Fetch(mut request) => {
                request.max_wait_ms = request.max_wait_ms.min(self.background_jobs.max_wait_ms(now));
                request.max_bytes = response_max_bytes;
                FetchAction::Fetch(request)
            }
            FetcherStep::ListOffsets { latest, earliest } => FetchAction::ListOffsets([latest, earliest]),
            FetcherStep::Wait(until) => {
                // `replica.fetch.backoff.ms` may be 0. The driver must sleep nevertheless.
                self.deadline = until.map(|until| until.max(now.plus(1)));
                FetchAction::Wait
            }
        }
    }

    fn record_throttled_bytes(&self, commands: &[LogCommand], now: Millis) {
        let quota = &self.partitions.context().quotas.follower;
        if !quota.is_limited() {
            return;
        }

        for command in commands {
            if let LogAction::Append { records, .. } = &command.action
                && is_throttled(&self.partitions, &command.name)
            {
                quota.record(records.len(), now);
            }
        }
    }

    /// Backs off after a failure. Logs only when the leader becomes unreachable or reachable again.
    fn track_connectivity<R>(&mut self, result: Result<R, PeerError>, now: Millis) -> Option<R> {
        let was_connected = replace(&mut self.connected, result.is_ok());
        match &result {
            Ok(_) if was_connected => {}
            Ok(_) => info!(leader = self.leader, "resumed fetching from the leader"),
            Err(error) => {
                if was_connected {
                    warn!(leader = self.leader, %error, "failed to fetch from the leader; retrying. If this \
                        persists, check that broker and the network");
                }
                self.fetcher.on_request_failed(now);
            }
        }
        result.ok()
    }
}

fn is_throttled(partitions: &ReplicaManager, name: &TopicPartition) -> bool {
    partitions.get(name).is_some_and(|partition| partition.leadership().throttled.following)
}
