//! The broker role of a registered node: its partitions, its coordinators, and an `engine` that drives its
//! loops.

mod engine;

use std::path::Path;
use std::sync::Arc;

use futures::FutureExt as _;
use ottla_common::clock::{self, Millis};
use ottla_coordinators::group::shard::{Shard, ShardConfig};
use ottla_coordinators::placement::TRANSACTIONS_TOPIC;
use ottla_coordinators::share_state::ShareState;
use ottla_coordinators::transaction::{Transactions, TransactionsConfig};
use ottla_log::checkpoint::CleanShutdown;
use ottla_log::cleaner::CleanerBuffers;
use ottla_log::{LogError, Offset};
use ottla_quorum::image::MetadataImage;
use ottla_wire::ErrorCode;
use ottla_wire::messages::{FetchRequest, FetchResponse};
use parking_lot::Mutex;

pub(super) use self::engine::CompletedMove;
use self::engine::{Engine, OutgoingRequest};
use super::Scenario;
use super::packet::{Caller, RpcResponse};
use super::senders::Senders;
use super::topics::COMPACTED_TOPIC;
use crate::cleaner::LogCleaner;
use crate::config::Config;
use crate::config::ShareCoordinator;
use crate::fetch_session::{FetchSessionCache, PartitionKey};
use crate::partition::{
    BlockingWork, BrokerContext, FutureReplica, LogDirectory, MoveError, Partition, ReplicaManager,
    TopicPartition, Waiter,
};
use crate::replication::test_support::ServedFetch;
use crate::simulation::coordinator::SimulatedCoordinator;

/// The number of bytes that a move between directories copies at a time.
const MOVE_CHUNK_BYTES: usize = 1_500;

pub(super) struct Broker {
    pub(super) partitions: Arc<ReplicaManager>,
    pub(super) image: Arc<MetadataImage>,
    pub(super) epoch: i64,
    pub(super) engine: Engine,
    sessions: FetchSessionCache,
    pub(super) work: Arc<Mutex<Vec<BlockingWork>>>,
    pub(super) groups: SimulatedCoordinator<Shard>,
    pub(super) transactions: SimulatedCoordinator<Transactions>,
    pub(super) share_states: SimulatedCoordinator<ShareState>,
    pub(super) senders: Senders,
    parked: Vec<ParkedFetch>,
    /// A change or a wakeup that a fetch has missed.
    pub(super) fetch_violation: Option<String>,
    /// When to apply new metadata. All `_at` fields are in the node's monotonic ms.
    pub(super) apply_at: Option<i64>,
    work_at: Option<i64>,
    cleaner: Arc<LogCleaner>,
    clean_at: i64,
    /// The compacted log's end offset and cleaner checkpoint at the last check.
    last_cleaner_state: (Offset, Option<Offset>),
    notify_coordinators_at: i64,
    known_offline_dirs: usize,
    pub(super) loaded_group_partitions: Vec<i32>,
}

struct ParkedFetch {
    caller: Caller,
    fetch: ServedFetch,
    until: i64,
    waiter: Arc<Waiter>,
}

/// The messages that a broker has to send.
pub(super) struct BrokerOutput {
    pub(super) requests: Vec<OutgoingRequest>,
    pub(super) replies: Vec<(Caller, RpcResponse)>,
}

impl Broker {
    /// Opens the logs of the image.
    pub(super) fn load(
        config: &Arc<Config>,
        directories: Vec<Arc<LogDirectory>>,
        image: Arc<MetadataImage>,
        epoch: i64,
        scenario: Scenario,
    ) -> Result<Self, LogError> {
        let id = config.node_id;
        let work: Arc<Mutex<Vec<BlockingWork>>> = Arc::default();
        let queue = Arc::clone(&work);
        let max_lag_ms = i64::try_from(config.replication.max_lag.as_millis()).unwrap();
        let context = BrokerContext::new(id, max_lag_ms, Arc::clone(&image.cluster))
            .with_background(move |work| queue.lock().push(work))
            .single_threaded(MOVE_CHUNK_BYTES);

        let known_offline_dirs = directories.iter().filter(|directory| directory.is_offline()).count();
        let now = clock::now();
        let partitions =
            ReplicaManager::load_in(Arc::new(context), Arc::clone(config), directories, &image, now)?;
        for directory in partitions.directories().iter().filter(|directory| !directory.is_offline()) {
            CleanShutdown::remove(&**directory.disk(), directory.path())?;
        }

        let now_ms = clock::monotonic_ms();
        let cleaner = LogCleaner::new(Arc::clone(&partitions), config.cleaner.clone());
        let groups = ShardConfig::of(config);
        let share = config.group.share.coordinator;
        let share = ShareCoordinator { updates_per_snapshot: 5, prune_interval_ms: 3_000, ..share };
        let transactions =
            TransactionsConfig { timeouts_interval_ms: 1_000, ..TransactionsConfig::of(config) };
        let share_states = SimulatedCoordinator::new(id, share, groups.runtime);
        let states = Arc::clone(&share_states.coordinator);

        let mut broker = Self {
            senders: Senders::new(config, &image, epoch.cast_unsigned(), states),
            engine: Engine::start(config, &partitions, &image, scenario),
            partitions,
            image: Arc::clone(&image),
            epoch,
            sessions: FetchSessionCache::new(100, epoch.cast_unsigned()),
            work,
            share_states,
            groups: SimulatedCoordinator::new(id, groups.clone(), groups.runtime),
            transactions: SimulatedCoordinator::new(id, transactions, transactions.runtime),
            parked: Vec::new(),
            fetch_violation: None,
            apply_at: None,
            work_at: None,
            cleaner,
            clean_at: now_ms + 2_000,
            last_cleaner_state: (Offset::ZERO, None),
            notify_coordinators_at: i64::MAX,
            known_offline_dirs,
            loaded_group_partitions: Vec::new(),
        };

        broker.groups.apply(&image, &broker.partitions);
        broker.transactions.apply(&image, &broker.partitions);
        broker.share_states.apply(&image, &broker.partitions);
        Ok(broker)
    }

    /// Returns all offline directories if another one has failed since the last call.
    pub(super) fn failed_directories(&mut self) -> Option<Vec<Arc<LogDirectory>>> {
        let all = self.partitions.directories().iter();
        let failed: Vec<_> = all.filter(|directory| directory.is_offline()).cloned().collect();
        let has_new_failure = std::mem::replace(&mut self.known_offline_dirs, failed.len()) < failed.len();
        has_new_failure.then_some(failed)
    }

    /// Moves a replica to `path`, which may be its current directory. Returns whether that canceled a move.
    pub(super) fn move_to(&mut self, name: &TopicPartition, path: &Path) -> Result<bool, MoveError> {
        let path = path.display().to_string();
        let has_other_target =
            |replica: &FutureReplica| replica.partition.name() == name && *replica.directory.path() != *path;
        let cancels_move = self.partitions.future_replicas().iter().any(has_other_target);
        self.partitions.move_to(&self.image, name, &path, clock::now())?;
        Ok(cancels_move)
    }

    /// Runs the log cleaner if it is due. Returns whether a log was cleaned.
    pub(super) fn clean(&mut self) -> bool {
        let now_ms = clock::monotonic_ms();
        if self.clean_at.max(self.engine.disks.frozen_until().0) > now_ms {
            return false;
        }

        self.clean_at = now_ms + 2_000;
        let buffers = CleanerBuffers { dedupe_bytes: 4_000, io_bytes: 1_000, ..CleanerBuffers::default() };
        self.cleaner.clean_filthiest(0, &buffers)
    }

    /// Whether the compacted log was truncated below the cleaner checkpoint since the last call.
    pub(super) fn was_truncated_below_cleaner_checkpoint(&mut self) -> bool {
        let Some(partition) = self.partitions.find(COMPACTED_TOPIC, 0) else { return false };
        let end = partition.log_end_offset();
        let checkpoint = partition.cleaned_up_to();
        let (end_before, checkpoint_before) =
            std::mem::replace(&mut self.last_cleaner_state, (end, checkpoint));
        end < end_before && checkpoint < checkpoint_before
    }

    /// Applies new metadata. The coordinators receive it after a delay, and their timers do not run until
    /// then.
    fn apply(&mut self, new: Arc<MetadataImage>, coordinator_delay_ms: i64) {
        self.partitions.apply(&self.image, &new, clock::now());
        self.engine.apply_image(&self.image, &new);
        self.senders.images.send_replace(Arc::clone(&new));
        self.image = new;
        if self.notify_coordinators_at == i64::MAX {
            self.notify_coordinators_at = clock::monotonic_ms() + coordinator_delay_ms;
        }
    }

    /// The leader epoch of the transaction state partition, once the coordinators know the broker's image.
    pub(super) fn transaction_leader_epoch(&self) -> Option<i32> {
        let state = self
            .image
            .partition(TRANSACTIONS_TOPIC, 0)
            .filter(|_| self.notify_coordinators_at == i64::MAX)?;
        Some(state.leader_epoch)
    }

    /// Runs all work that is due. `delays` are for applying metadata, disk work and notifying the
    /// coordinators.
    pub(super) fn run_due(&mut self, newest: &Arc<MetadataImage>, delays: (i64, i64, i64)) -> BrokerOutput {
        let now_ms = clock::monotonic_ms();
        if newest.offset() > self.image.offset() && self.apply_at.is_none() {
            self.apply_at = Some((now_ms + delays.0).max(self.engine.disks.frozen_until().0));
        }
        if self.apply_at.is_some_and(|at| at <= now_ms) {
            self.apply_at = None;
            self.apply(Arc::clone(newest), delays.2);
        }

        if self.partitions.wait_for_free_space().now_or_never().is_some() {
            self.partitions.create_missing_replicas(&self.image, clock::now());
            self.engine.apply_image(&MetadataImage::default(), &self.image);
            self.notify_coordinators_at = now_ms;
        }

        let requests = self.engine.run_loops(&self.image, self.epoch, delays.1);
        if self.work_at.is_some_and(|at| at <= now_ms) {
            self.work_at = None;
            let work = std::mem::take(&mut *self.work.lock());
            for work in work {
                work();
            }
        }
        if self.work_at.is_none() && !self.work.lock().is_empty() {
            self.work_at = Some(self.engine.disks.delay(Millis(now_ms + delays.1)).0);
        }

        if self.notify_coordinators_at <= now_ms {
            self.notify_coordinators_at = i64::MAX;
            // A coordinator task may still run after its partition has changed, but before it is notified.
            self.loaded_group_partitions.extend(self.groups.run_tasks());
            self.groups.apply(&self.image, &self.partitions);
            self.transactions.apply(&self.image, &self.partitions);
            self.share_states.apply(&self.image, &self.partitions);
        }
        if self.notify_coordinators_at == i64::MAX {
            self.loaded_group_partitions.extend(self.groups.run_tasks());
            self.transactions.run_tasks();
            self.share_states.run_tasks();
        }

        self.engine.poll_wakeups();
        BrokerOutput { requests, replies: self.complete_parked(now_ms) }
    }

    /// The time at which `run_due` next has work.
    pub(super) fn next_deadline(&self) -> i64 {
        let mut due = self.engine.next_deadline();
        if self.notify_coordinators_at == i64::MAX {
            due = due.min(self.groups.next_deadline()).min(self.transactions.next_deadline());
            due = due.min(self.share_states.next_deadline());
        }
        due = self
            .apply_at
            .into_iter()
            .chain(self.work_at)
            .fold(due.min(self.notify_coordinators_at), i64::min);
        self.parked.iter().map(|parked| parked.until).fold(due, i64::min)
    }

    /// Handles a follower's fetch. Returns `None` if the fetch is parked to wait for records.
    pub(super) fn handle_fetch(&mut self, caller: Caller, request: FetchRequest) -> Option<RpcResponse> {
        let until = clock::monotonic_ms() + i64::from(request.max_wait_ms);
        match ServedFetch::begin(|key| self.find(key), &self.sessions, request, self.partitions.context()) {
            Ok(fetch) => self.respond_or_park(caller, fetch, until),
            Err(rejection) => Some(fetch_reply(rejection)),
        }
    }

    fn respond_or_park(&mut self, caller: Caller, fetch: ServedFetch, until: i64) -> Option<RpcResponse> {
        if let Some(missed) = fetch.missed_change(|key| self.find(key)) {
            self.fetch_violation = Some(missed);
        }

        let read_result = fetch.read();
        if fetch.pending.is_complete(&read_result) || until <= clock::monotonic_ms() {
            return Some(fetch_reply(fetch.finish(&self.sessions, read_result)));
        }

        let (waiter, _) = fetch.pending.watch(&read_result);
        self.parked.push(ParkedFetch { caller, fetch, until, waiter });
        None
    }

    /// Retries the parked fetches that were woken or have timed out.
    fn complete_parked(&mut self, now_ms: i64) -> Vec<(Caller, RpcResponse)> {
        let mut replies = Vec::new();
        for mut parked in std::mem::take(&mut self.parked) {
            let is_woken = parked.waiter.woken().now_or_never().is_some();
            if !is_woken && parked.until > now_ms {
                self.parked.push(parked);
                continue;
            }

            parked.fetch.pending.refresh(|key| self.find(key));
            if !is_woken && parked.fetch.read().bytes > 0 && !parked.fetch.is_abandoned() {
                self.fetch_violation = Some("a fetch with records to read was not woken".to_owned());
            }
            replies.extend(
                self.respond_or_park(parked.caller, parked.fetch, parked.until)
                    .map(|reply| (parked.caller, reply)),
            );
        }
        replies
    }

    fn find(&self, key: &PartitionKey) -> Result<Arc<Partition>, ErrorCode> {
        let topic = self.image.topics.by_id(&key.topic_id).ok_or(ErrorCode::UnknownTopicId)?;
        self.partitions.find(&topic.name, key.partition).ok_or(ErrorCode::NotLeaderOrFollower)
    }
}

fn fetch_reply(response: FetchResponse) -> RpcResponse {
    RpcResponse::Fetch(Box::new(response))
}
