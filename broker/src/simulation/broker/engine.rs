//! Drives a broker's production loops in place of tokio: fetchers, ISR proposals, directory assignments and
//! background tasks. It has no logic of its own, and runs a loop only when tokio would wake it.

use std::sync::Arc;

use futures::FutureExt as _;
use ottla_common::clock::{self, Millis};
use ottla_common::peer::PeerError;
use ottla_log::Offset;
use ottla_quorum::image::MetadataImage;

use crate::config::Config;
use crate::partition::{BackgroundTask, DirAssignmentReporter, ReplicaManager, TopicPartition};
use crate::replication::{
    FetchAction, FetchLoop, FetchPositions, FetcherSupervisor, IsrProposer, LogAction, LogWork, test_support,
};
use crate::simulation::Scenario;
use crate::simulation::packet::{Requester, RpcRequest, RpcResponse};
use crate::simulation::slow_disks::SlowDisks;

/// A request with its destination (`None` for the active controller) and the loop that sends it.
pub(in crate::simulation) type OutgoingRequest = (Option<i32>, Requester, RpcRequest);

/// A partition that has moved to another directory, with its log end offset before and after the move.
pub(in crate::simulation) struct CompletedMove {
    pub(in crate::simulation) name: TopicPartition,
    pub(in crate::simulation) before: Offset,
    pub(in crate::simulation) after: Offset,
}

pub(in crate::simulation) struct Engine {
    partitions: Arc<ReplicaManager>,
    supervisor: FetcherSupervisor,
    fetchers: Vec<(FetchLoop, WaitState, Jobs)>,
    proposer: (IsrProposer, WaitState),
    assigner: (DirAssignmentReporter, WaitState),
    is_image_new: bool,
    background_tasks: Vec<RunningTask>,
    next_request_number: u64,
    scenario: Scenario,
    pub(in crate::simulation) truncations: u64,
    pub(in crate::simulation) fetches_during_background_work: u64,
    pub(in crate::simulation) disks: SlowDisks,
}

/// A fetcher's background work.
#[derive(Default)]
struct Jobs {
    /// Running jobs, each with its completion time.
    running: Vec<(LogWork, Millis)>,
    finished: Vec<FetchPositions>,
}

/// The event that a loop is waiting for.
#[derive(Default)]
enum WaitState {
    #[default]
    Ready,
    /// A wakeup, or the loop's deadline.
    Signal,
    /// The response to the fetch with this number. The fetcher may abandon it.
    Fetch(u64),
    /// The response to any other request.
    Response(u64),
    /// Work on the blocking pool that finishes at the given time.
    Disk(LogWork, Millis),
    /// The loop has stopped, but its background work is still running.
    Stopped,
}

struct RunningTask {
    task: BackgroundTask,
    is_woken: bool,
    /// The time at which the task's latest job finishes.
    busy_until: Millis,
}

impl Engine {
    pub(super) fn start(
        config: &Config,
        partitions: &Arc<ReplicaManager>,
        image: &MetadataImage,
        scenario: Scenario,
    ) -> Self {
        let now = clock::monotonic();
        let file_systems =
            partitions.directories().iter().map(|directory| Arc::clone(directory.file_system())).collect();
        let running = |task| RunningTask { task, is_woken: false, busy_until: now };
        let mut engine = Self {
            partitions: Arc::clone(partitions),
            supervisor: FetcherSupervisor::new(config, Arc::clone(partitions)),
            fetchers: Vec::new(),
            proposer: (IsrProposer::new(Arc::clone(partitions.context())), WaitState::Ready),
            assigner: (DirAssignmentReporter::default(), WaitState::Ready),
            is_image_new: false,
            background_tasks: BackgroundTask::all(partitions, file_systems, now)
                .into_iter()
                .map(running)
                .collect(),
            next_request_number: 0,
            scenario,
            truncations: 0,
            fetches_during_background_work: 0,
            disks: SlowDisks::default(),
        };

        engine.apply_image(&MetadataImage::default(), image);
        engine
    }

    /// Updates the loops after the replica manager has applied new metadata.
    pub(super) fn apply_image(&mut self, old: &MetadataImage, new: &MetadataImage) {
        let started = self.supervisor.apply(old, new);
        self.fetchers.extend(started.into_iter().map(|fetcher| (fetcher, WaitState::Ready, Jobs::default())));
        self.is_image_new = true;
    }

    /// Runs the loops that send requests to other nodes. `disk_latency` ranges from 1 to 15.
    pub(super) fn run_loops(
        &mut self,
        image: &MetadataImage,
        epoch: i64,
        disk_latency: i64,
    ) -> Vec<OutgoingRequest> {
        let now = clock::monotonic();
        let mut requests = Vec::new();
        for (mut fetcher, mut state, mut jobs) in std::mem::take(&mut self.fetchers) {
            while self.resume(&mut fetcher, &mut state, &mut jobs, now) && !fetcher.inbox.stop.is_cancelled()
            {
                jobs.finished.drain(..).for_each(|positions| fetcher.on_work_done(positions, now));
                state = self.run_fetcher(&mut fetcher, &mut jobs, epoch, disk_latency, &mut requests);
            }

            // Work that has started on the blocking pool outlives its fetcher.
            if !fetcher.inbox.stop.is_cancelled() || matches!(state, WaitState::Disk(..)) {
                self.fetchers.push((fetcher, state, jobs));
            } else if !jobs.running.is_empty() {
                self.fetchers.push((fetcher, WaitState::Stopped, jobs));
            }
        }

        requests.extend(self.run_isr_proposer(epoch, now));
        requests.extend(self.run_dir_assigner(image, epoch, now));
        requests
    }

    /// Whether the fetcher's wait is over.
    fn resume(
        &mut self,
        fetcher: &mut FetchLoop,
        state: &mut WaitState,
        jobs: &mut Jobs,
        now: Millis,
    ) -> bool {
        let due = jobs.running.extract_if(.., |(_, until)| *until <= now);
        jobs.finished.extend(due.map(|(work, _)| self.run_log_work(work)));

        let is_woken = |fetcher: &FetchLoop| is_woken(fetcher.inbox.notified(), fetcher.next_deadline(), now);
        match std::mem::take(state) {
            WaitState::Ready => {}
            WaitState::Signal if !jobs.finished.is_empty() || is_woken(fetcher) => {}
            WaitState::Fetch(_) if is_woken(fetcher) && fetcher.should_abandon_fetch(now) => {}
            WaitState::Disk(work, until) if until <= now => {
                fetcher.on_work_done(self.run_log_work(work), now);
            }
            unchanged => *state = unchanged,
        }
        matches!(state, WaitState::Ready)
    }

    fn run_log_work(&mut self, work: LogWork) -> FetchPositions {
        self.truncations +=
            test_support::count_deferred(&work, |action| matches!(action, LogAction::Truncate { .. })) as u64;
        match self.scenario {
            Scenario::NoTruncation => {
                test_support::run_without_truncations(work, &self.partitions, clock::now())
            }
            _ => work.run(&self.partitions, clock::now()),
        }
    }

    fn run_fetcher(
        &mut self,
        fetcher: &mut FetchLoop,
        jobs: &mut Jobs,
        epoch: i64,
        disk_latency: i64,
        requests: &mut Vec<OutgoingRequest>,
    ) -> WaitState {
        let now = clock::monotonic();
        let number = self.next_request_number;
        let (rpc, state) = match fetcher.next_action(epoch, now) {
            FetchAction::Fetch(request) => (RpcRequest::Fetch(Box::new(request)), WaitState::Fetch(number)),
            FetchAction::ListOffsets(offset_requests) => {
                (RpcRequest::ListOffsets(Box::new(offset_requests)), WaitState::Response(number))
            }
            FetchAction::Work(work) if work.may_block(&self.partitions) => {
                let due = now.plus(if disk_latency > 12 { disk_latency } else { 0 });
                return WaitState::Disk(work, self.disks.delay_in(fetcher.directory.as_ref(), due));
            }
            FetchAction::Work(work) => return WaitState::Disk(work, now),
            FetchAction::Background(work) => {
                // Unequal durations let jobs overtake each other and the metadata.
                let duration_ms =
                    if self.scenario == Scenario::SlowDisks { disk_latency * disk_latency } else { 0 };
                jobs.running
                    .push((work, self.disks.delay_in(fetcher.directory.as_ref(), now.plus(duration_ms))));
                return WaitState::Ready;
            }
            FetchAction::Wait => return WaitState::Signal,
        };

        self.next_request_number += 1;
        self.fetches_during_background_work += u64::from(!jobs.running.is_empty());
        requests.push((Some(fetcher.leader), Requester::Fetcher(number), rpc));
        state
    }

    fn run_isr_proposer(&mut self, epoch: i64, now: Millis) -> Option<OutgoingRequest> {
        let (proposer, state) = &mut self.proposer;
        match state {
            WaitState::Ready => {}
            WaitState::Signal
                if is_woken(
                    self.partitions.context().proposals.submitted(),
                    proposer.next_deadline(),
                    now,
                ) => {}
            _ => return None,
        }

        *state = WaitState::Signal;
        let request = proposer.next_request(epoch, now)?;
        *state = WaitState::Response(0);
        Some((None, Requester::Proposer, RpcRequest::AlterPartition(Box::new(request(3)))))
    }

    fn run_dir_assigner(
        &mut self,
        image: &MetadataImage,
        epoch: i64,
        now: Millis,
    ) -> Option<OutgoingRequest> {
        let (assigner, state) = &mut self.assigner;
        match (&state, assigner.next_deadline()) {
            (WaitState::Ready, _) => {}
            (WaitState::Signal, Some(deadline)) if deadline <= now => {}
            (WaitState::Signal, None)
                if self.is_image_new || is_woken(self.partitions.assignments_changed(), None, now) => {}
            _ => return None,
        }

        (*state, self.is_image_new) = (WaitState::Signal, false);
        let request = assigner.next_request(&self.partitions, image, epoch)?;
        *state = WaitState::Response(0);
        Some((None, Requester::Assigner, RpcRequest::AssignDirs(Box::new(request))))
    }

    /// Passes a response to the loop that sent the request. `None` means that the request failed.
    pub(in crate::simulation) fn on_response(&mut self, requester: Requester, reply: Option<RpcResponse>) {
        let now = clock::monotonic();
        let disconnected = PeerError("gone".into());
        match requester {
            Requester::Proposer => {
                let result = if let Some(RpcResponse::AlterPartition(response)) = reply {
                    Ok(*response)
                } else {
                    Err(disconnected)
                };
                self.proposer.0.handle_response(result, now);
                self.proposer.1 = WaitState::Ready;
            }
            Requester::Assigner => {
                let result = if let Some(RpcResponse::AssignDirs(response)) = reply {
                    Ok(*response)
                } else {
                    Err(disconnected)
                };
                self.assigner.0.handle_response(result, now);
                self.assigner.1 = WaitState::Signal;
            }
            Requester::Fetcher(number) => {
                let awaits_response = |state: &WaitState| matches!(state, WaitState::Fetch(n) | WaitState::Response(n) if *n == number);
                let Some((fetcher, state, _)) =
                    self.fetchers.iter_mut().find(|entry| awaits_response(&entry.1))
                else {
                    return;
                };
                match (std::mem::take(state), reply) {
                    (_, Some(RpcResponse::Fetch(response))) => fetcher.on_fetch_response(Ok(*response), now),
                    (_, Some(RpcResponse::ListOffsets(response))) => {
                        fetcher.on_list_offsets_responses(Ok(*response), now);
                    }
                    (WaitState::Fetch(_), _) => fetcher.on_fetch_response(Err(disconnected), now),
                    _ => fetcher.on_list_offsets_responses(Err(disconnected), now),
                }
            }
        }
    }

    /// Records which background tasks have been woken.
    pub(super) fn poll_wakeups(&mut self) {
        for task in &mut self.background_tasks {
            task.is_woken |= task.task.notified().now_or_never().is_some();
        }
    }

    /// Runs the background tasks that are due. Each job takes `duration_ms`. This is a separate event,
    /// because the checker must see a record as committed before retention deletes it.
    pub(in crate::simulation) fn run_background_tasks(&mut self, duration_ms: i64) -> Vec<CompletedMove> {
        let now = clock::monotonic();
        if self.disks.frozen_until() > now {
            return Vec::new();
        }

        let moving = self.partitions.future_replicas().into_iter();
        let moving: Vec<_> = moving.map(|replica| (replica.partition.log_end_offset(), replica)).collect();

        for task in self.background_tasks.iter_mut().filter(|task| task.due().is_some_and(|due| due <= now)) {
            task.is_woken = false;
            if let Some(job) = task.task.next_job(now) {
                job(clock::now());
                task.task.done(now);
                task.busy_until = now.plus(duration_ms);
            }
            assert!(task.due().is_none_or(|due| due > now), "the background task `{}` spins", task.task.name);
        }

        let moved = moving
            .into_iter()
            .filter(|(_, replica)| Arc::ptr_eq(&replica.partition.directory(), &replica.directory));
        let moved = moved.map(|(before, replica)| CompletedMove {
            name: replica.partition.name().clone(),
            before,
            after: replica.partition.log_end_offset(),
        });
        moved.collect()
    }

    /// The earliest deadline of any loop, in monotonic ms.
    pub(super) fn next_deadline(&self) -> i64 {
        let deadline_of = |state: &WaitState, deadline| match state {
            WaitState::Ready => Some(Millis(0)),
            WaitState::Signal | WaitState::Fetch(_) => deadline,
            WaitState::Response(_) | WaitState::Stopped => None,
            WaitState::Disk(_, until) => Some(*until),
        };

        let proposer = &self.proposer;
        let assigner = &self.assigner;
        let fetchers =
            self.fetchers.iter().map(|(fetcher, state, _)| deadline_of(state, fetcher.next_deadline()));
        let others = [
            deadline_of(&proposer.1, proposer.0.next_deadline()),
            deadline_of(&assigner.1, assigner.0.next_deadline()),
        ];
        let jobs = self.fetchers.iter().flat_map(|(.., jobs)| &jobs.running).map(|(_, until)| Some(*until));
        let tasks = self.background_tasks.iter().map(|task| Some(task.due()?.max(self.disks.frozen_until())));
        let all = fetchers.chain(others).chain(jobs).chain(tasks).chain([self.disks.next_deadline()]);
        all.flatten().min().map_or(i64::MAX, |due| due.0)
    }
}

impl RunningTask {
    fn due(&self) -> Option<Millis> {
        let due = if self.is_woken { Some(self.busy_until) } else { self.task.next_deadline() };
        due.map(|due| due.max(self.busy_until))
    }
}

fn is_woken(signal: impl Future<Output = ()>, deadline: Option<Millis>, now: Millis) -> bool {
    signal.now_or_never().is_some() || deadline.is_some_and(|deadline| deadline <= now)
}
