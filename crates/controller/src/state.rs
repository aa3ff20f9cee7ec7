//! The controller's state machine: the node's metadata, and its decisions while it is active. It has no
//! thread and no clock. [`crate::task`] passes in jobs, messages from other nodes and the time.
//!
//! A request that changes metadata is answered once the quorum has committed the change in the epoch in which
//! it was decided. If the controller loses leadership first, it responds with NOT_CONTROLLER, whether or not
//! the change is eventually committed.

use std::collections::VecDeque;

use ottla_quorum::{
    Inbound, MetadataImage, MetadataRecord, MetadataVersion, Now, Outbound, Quorum, QuorumError,
    RequestFailure, VersionedRecord, min_isr, stall,
};
use ottla_wire::messages::create_topics_request::CreatableTopic;
use ottla_wire::{Str, Uuid};

use crate::brokers::sessions::BrokerSessions;
use crate::metadata::leader_preference::{BrokerUptimes, RecoveryTimes};
use crate::metadata::view::MetadataView;
use crate::permits::{self, PermitDecision, RestartPermits, VoterState};
use crate::quorum::controller_registration;
use crate::quorum::leader_connection::LeaderConnection;
use crate::settings::ControllerSettings;
use crate::upkeep::PeriodicTaskSchedule;
use crate::{ControllerError, ControllerResult, topics};

/// The epoch of a quorum's first leader, if its first candidate won.
const FIRST_EPOCH: i32 = 1;
/// The maximum delay of a broker's controlled shutdown. By default, a broker stops after a minute even
/// without the controller's approval.
const MAX_SHUTDOWN_DELAY_MS: i64 = 45_000;

/// A unit of work for the controller thread. It either responds itself, or returns a callback to run once its
/// records are committed.
pub(super) type Job = Box<dyn FnOnce(&mut Controller) -> Option<CommitCallback> + Send>;

/// Called once all records written so far are committed, or with an error if leadership is lost first.
pub(super) type CommitCallback = Box<dyn FnOnce(Result<(), ControllerError>) + Send>;

/// A callback that waits for the high watermark to reach `end_offset` in `epoch`.
struct PendingCommit {
    epoch: i32,
    end_offset: i64,
    callback: CommitCallback,
}

/// A node's metadata, and its decisions while it is the active controller.
pub struct Controller {
    pub(super) quorum: Quorum,
    pub(super) settings: ControllerSettings,
    /// The broker state that is not persisted in the metadata log.
    pub(super) brokers: BrokerSessions,
    pub(super) permits: RestartPermits,
    pub(super) leader_connection: LeaderConnection,
    schedule: PeriodicTaskSchedule,
    recovery_times: RecoveryTimes,
    /// The last epoch in which this node became the active controller.
    active_epoch: i32,
    pending_commits: VecDeque<PendingCommit>,
    pub(super) now: Now,
    /// The total stall time that is excluded from the quorum's clock. See [`Controller::record_stall`].
    stalled_ms: i64,
    /// The last tolerated write error, kept so that repeats are not logged.
    last_write_error: Option<String>,
}

impl Controller {
    /// If this node is the only voter, it becomes the active controller immediately.
    pub(super) fn new(quorum: Quorum, settings: ControllerSettings, now: Now) -> Result<Self, QuorumError> {
        let session = &settings.config.quorum.session_timeout;
        let brokers = BrokerSessions::new(i64::try_from(session.as_millis()).unwrap_or(i64::MAX));
        let permits = RestartPermits::new(permits::LEASE_MS, now.monotonic);
        let schedule = PeriodicTaskSchedule::new(&settings.config.elections, now.monotonic);
        let pending_commits = VecDeque::new();
        let mut controller = Self {
            quorum,
            settings,
            brokers,
            permits,
            leader_connection: LeaderConnection::default(),
            schedule,
            recovery_times: RecoveryTimes::default(),
            active_epoch: -1,
            pending_commits,
            now,
            stalled_ms: 0,
            last_write_error: None,
        };

        controller.activate_if_elected()?;
        Ok(controller)
    }

    /// The latest image, including uncommitted records.
    pub fn image(&self) -> &MetadataImage {
        self.quorum.image()
    }

    /// The topics' default `min.insync.replicas`: the cluster-wide value, or the highest in a node's file.
    pub fn default_min_isr(&self) -> i32 {
        min_isr::cluster_wide(self.image())
            .unwrap_or_else(|| self.brokers.highest_static_min_isr(&self.settings.config))
    }

    /// Builds the records for a new topic with this ID and no configs, without writing them. They include
    /// only as many partitions as one request may create. `applies_limits` refers to
    /// `ottla.partition.limits`.
    ///
    /// # Errors
    /// The error message that CreateTopics would return.
    pub fn new_topic_records(
        &self,
        name: Str,
        id: Uuid,
        partitions: usize,
        replication_factor: i16,
        applies_limits: bool,
    ) -> Result<Vec<MetadataRecord>, Str> {
        let topic = CreatableTopic { name, replication_factor, ..Default::default() };
        topics::topic_records(self.image(), &self.settings.config, topic, id, partitions, applies_limits)
    }

    /// Whether this node is the active controller.
    pub(super) fn is_active(&self) -> bool {
        self.quorum.is_active() && self.active_epoch == self.quorum.epoch()
    }

    /// # Errors
    /// This node is not the active controller.
    pub(super) fn check_active(&self) -> Result<(), ControllerError> {
        if self.is_active() { Ok(()) } else { Err(ControllerError::Quorum(QuorumError::NotLeader)) }
    }

    /// Appends a decision's records, in the versions that `metadata.version` allows.
    pub fn write<R>(&mut self, decision: ControllerResult<R>) -> Result<R, QuorumError> {
        self.quorum.append(&self.to_versioned(decision.records), self.now.wall)?;
        Ok(decision.response)
    }

    /// Like [`Controller::write`], but for any number of records and not atomic: a crash may leave only a
    /// prefix.
    pub(super) fn write_all<R>(&mut self, decision: ControllerResult<R>) -> Result<R, QuorumError> {
        self.quorum.append_all(&self.to_versioned(decision.records), self.now.wall)?;
        Ok(decision.response)
    }

    /// Writes the configured voters to the log, see [`Quorum::upgrade_kraft_version`].
    pub(super) fn upgrade_kraft_version(&mut self) -> Result<(), QuorumError> {
        self.quorum.upgrade_kraft_version(self.quorum_time(self.now))
    }

    fn to_versioned(&self, records: Vec<MetadataRecord>) -> Vec<VersionedRecord> {
        let level = self.image().metadata_version().unwrap_or(MetadataVersion::LATEST);
        records.into_iter().map(|record| record.at(level)).collect()
    }

    /// Runs `decide` and writes its records, in several batches if necessary. On failure, the broker sessions
    /// are rolled back.
    pub(super) fn decide_and_write<R>(
        &mut self,
        decide: impl FnOnce(
            &MetadataView<'_>,
            &mut BrokerSessions,
            i64,
        ) -> Result<ControllerResult<R>, ControllerError>,
    ) -> Result<R, ControllerError> {
        let before = self.brokers.clone();
        let result = self.decide(decide).and_then(|decision| Ok(self.write_all(decision)?));
        if result.is_err() {
            self.brokers.roll_back(before);
        }
        result
    }

    /// Calls `decide` with the current metadata, the broker sessions and the next log offset. Writes nothing.
    pub(super) fn decide<R>(
        &mut self,
        decide: impl FnOnce(
            &MetadataView<'_>,
            &mut BrokerSessions,
            i64,
        ) -> Result<ControllerResult<R>, ControllerError>,
    ) -> Result<ControllerResult<R>, ControllerError> {
        let next_offset = self.quorum.next_offset();
        let view = MetadataView::new(self.quorum.image(), &self.settings.config).with_uptimes(self.uptimes());
        decide(&view, &mut self.brokers, next_offset)
    }

    /// Runs a read-only query on the current metadata.
    pub(super) fn query<R>(&self, query: impl FnOnce(&MetadataView<'_>) -> R) -> Result<R, ControllerError> {
        let view = MetadataView::new(self.quorum.image(), &self.settings.config).with_uptimes(self.uptimes());
        Ok(query(&view))
    }

    fn uptimes(&self) -> BrokerUptimes {
        self.recovery_times.uptimes(self.quorum.restarted_leaders(), self.now)
    }

    /// Decides whether `node` may stop now, with at most `max_concurrent` nodes down at once.
    pub(super) fn request_permit(&mut self, node: i32, max_concurrent: usize) -> PermitDecision {
        let voters = self.voters();
        let view = MetadataView::new(self.quorum.image(), &self.settings.config);
        self.permits.request(&view, &voters, node, max_concurrent, self.now.monotonic)
    }

    /// Whether a broker that requested a shutdown must keep serving for now, because the remaining brokers
    /// cannot stay available without it.
    pub(super) fn must_delay_shutdown(&mut self, id: i32, epoch: i64) -> bool {
        let voters = self.voters();
        let now = self.now.monotonic;
        let image = self.quorum.image();
        if image.active_broker(id).is_none_or(|broker| broker.epoch != epoch) {
            return false;
        }

        let since = self.brokers.record_shutdown_request(id, epoch, now);
        if now.saturating_sub(since) >= MAX_SHUTDOWN_DELAY_MS || self.brokers.all_shutting_down(image) {
            return false;
        }

        self.permits.must_delay_shutdown(&MetadataView::new(image, &self.settings.config), &voters, id, now)
    }

    /// Whether `node` has fetched metadata since this node became the leader.
    pub(super) fn is_followed_by(&self, node: i32) -> bool {
        self.quorum.fetching_nodes().any(|id| id == node)
    }

    fn voters(&self) -> Vec<VoterState> {
        let status = self.quorum.status();
        let caught_up = |id: i32| {
            let voter = status.replicas.iter().find(|replica| replica.is_voter && replica.key.id == id);
            voter.is_some_and(|replica| replica.log_end_offset >= status.high_watermark)
        };
        let state = |voter: &ottla_quorum::Voter| VoterState { id: voter.id, caught_up: caught_up(voter.id) };
        status.voters.iter().map(state).collect()
    }

    /// Runs a job, and queues its commit callback if it returns one.
    pub(super) fn run(&mut self, job: Job, now: Now) {
        self.now = now;
        if let Some(callback) = job(self) {
            let epoch = self.quorum.epoch();
            let end_offset = self.quorum.next_offset();
            self.pending_commits.push_back(PendingCommit { epoch, end_offset, callback });
        }
    }

    /// Handles a message from another node.
    pub(super) fn receive(&mut self, inbound: Inbound, now: Now) -> Result<(), QuorumError> {
        self.now = now;
        match inbound {
            Inbound::Response { from, .. } => {
                self.leader_connection.on_response(from, self.quorum.leader_id() == Some(from));
            }
            Inbound::Failed { from, failure: RequestFailure::Disconnected, .. } => {
                self.leader_connection.on_disconnect(from);
            }
            Inbound::Failed { from, .. } => self.leader_connection.on_timeout(from),
            Inbound::Request { .. } => {}
        }

        self.quorum.receive(inbound, self.quorum_time(now))?;
        self.activate_if_elected()
    }

    /// Records that the controller thread stalled for `ms`, because it was blocked on the disk or not
    /// scheduled. It could not receive messages, so most of that time does not count toward the quorum's
    /// timeouts. See [`stall`].
    pub(super) fn record_stall(&mut self, ms: i64) {
        self.stalled_ms = self.stalled_ms.saturating_add(stall::ignored_stall_ms(ms));
    }

    fn quorum_time(&self, now: Now) -> Now {
        Now { monotonic: now.monotonic - self.stalled_ms, ..now }
    }

    /// The monotonic time in ms at which [`Controller::tick`] must run even if no message arrives.
    pub(super) fn next_deadline(&self) -> i64 {
        let quorum = self.quorum.next_deadline().saturating_add(self.stalled_ms);
        if self.is_active() { quorum.min(self.schedule.next_due(&self.brokers)) } else { quorum }
    }

    /// Runs the quorum's timers and the periodic tasks, and syncs the log. Process pending jobs and messages
    /// first, so that no node times out while its message is still queued.
    pub(super) fn tick(&mut self, now: Now) -> Result<(), QuorumError> {
        self.now = now;
        let quorum_time = self.quorum_time(now);
        if quorum_time.monotonic >= self.quorum.next_deadline() {
            self.quorum.tick(quorum_time)?;
        }

        self.recovery_times.observe(self.quorum.restarted_leaders(), now);
        self.activate_if_elected()?;
        self.run_periodic_tasks()?;
        self.quorum.commit(now.wall)?;
        self.activate_if_elected()
    }

    /// Resigns the leadership. [`Controller::take_outbound`] then returns the messages that notify the other
    /// voters.
    pub(super) fn resign(&mut self, now: Now) -> Result<(), QuorumError> {
        self.now = now;
        self.quorum.resign(self.quorum_time(now))
    }

    /// Drains the messages for other nodes.
    pub(super) fn take_outbound(&mut self) -> Vec<Outbound> {
        self.quorum.take_outbound()
    }

    /// Completes the requests whose records are committed, and fails those whose leader epoch has ended. Call
    /// this after publishing the image.
    pub(super) fn complete_pending(&mut self) {
        let epoch = self.quorum.epoch();
        let committed = self.quorum.high_watermark();
        let is_leader = self.quorum.is_leader();

        while let Some(first) = self.pending_commits.front() {
            let lost_leadership = !is_leader || first.epoch != epoch;
            if !lost_leadership && first.end_offset > committed {
                return;
            }

            if let Some(PendingCommit { callback, .. }) = self.pending_commits.pop_front() {
                callback(if lost_leadership { Err(QuorumError::NotLeader.into()) } else { Ok(()) });
            }
        }
    }

    /// Initializes the active controller's state if this node has just been elected.
    fn activate_if_elected(&mut self) -> Result<(), QuorumError> {
        if !self.quorum.is_active() || self.active_epoch == self.quorum.epoch() {
            return Ok(());
        }

        self.active_epoch = self.quorum.epoch();
        let now = self.now.monotonic;
        self.brokers.activate(self.quorum.image(), now);
        let is_first = self.active_epoch == FIRST_EPOCH;
        self.permits = if is_first {
            RestartPermits::for_first_controller(permits::LEASE_MS)
        } else {
            RestartPermits::new(permits::LEASE_MS, now)
        };
        self.schedule = PeriodicTaskSchedule::new(&self.settings.config.elections, now);
        tracing::info!(epoch = self.active_epoch, "this node is the active controller");

        // No request waits for this record, so it is committed with the next batch. Older metadata versions
        // have no controller registration.
        if !controller_registration::is_registered(self.image(), &self.settings) {
            let request = controller_registration::request(&self.settings);
            if let Ok(decision) = controller_registration::register(self.image(), &request) {
                let write_result = self.write(decision);
                self.tolerate_rejection(write_result)?;
            }
        }
        Ok(())
    }

    /// Runs the periodic tasks that are due. If one task's write is rejected, the others still run.
    fn run_periodic_tasks(&mut self) -> Result<(), QuorumError> {
        let now = self.now.monotonic;
        if !self.is_active() || now < self.schedule.next_due(&self.brokers) {
            return Ok(());
        }

        self.quorum.fetching_nodes().for_each(|id| self.brokers.record_fetch(id));
        self.brokers.update_high_watermark(self.quorum.high_watermark(), now);
        self.schedule.limit_leader_skew(self.quorum.image(), &self.uptimes(), now);

        for task in self.schedule.due_tasks(&mut self.brokers, now) {
            let uptimes = self.uptimes();
            let view =
                MetadataView::new(self.quorum.image(), &self.settings.config).with_uptimes(uptimes.clone());
            let records = task.records(&view);
            let count = records.len();

            let write_result = self.write_all(ControllerResult { records, response: () });
            if self.tolerate_rejection(write_result)? {
                let view =
                    MetadataView::new(self.quorum.image(), &self.settings.config).with_uptimes(uptimes);
                self.schedule.complete(task, count, &view, &mut self.brokers, now);
            }
        }
        Ok(())
    }

    /// Returns whether the records were written. A full disk or a rejected record is not fatal: the task is
    /// retried later.
    fn tolerate_rejection(&mut self, write_result: Result<(), QuorumError>) -> Result<bool, QuorumError> {
        match write_result {
            Ok(()) => {
                self.last_write_error = None;
                Ok(true)
            }
            Err(error) if error.is_rejection() => {
                let reason = error.to_string();
                if self.last_write_error.as_ref() != Some(&reason) {
                    tracing::error!(%error, "the controller failed to write pending metadata changes; retrying");
                    self.last_write_error = Some(reason);
                }
                Ok(false)
            }
            Err(error) => Err(error),
        }
    }
}
