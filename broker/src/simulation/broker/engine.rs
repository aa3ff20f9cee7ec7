//! Drives a broker's production loops in place of tokio: fetchers, ISR proposals, directory assignments and
//! background tasks. It has no logic of its own, and runs a loop only when tokio would wake it.

use std::sync::Arc;

use futures::FutureExt as _;
use ottla_common::clock::{self, Millis};
use ottla_common::peer::PeerError;
use ottla_log::Offset;
use ottla_quorum::image::MetadataImage;

use crate::config::Config;
use crate::partition::{Assigner, BackgroundTask, ReplicaManager, TopicPartition};
use crate::replication::{Action, FetchLoop, LogWork, Output, Positions, Proposer, Supervisor, test_support};
use crate::simulation::Broken;
use crate::simulation::packet::{Asker, Question, Reply};
use crate::simulation::slow_disks::SlowDisks;

/// A request with its destination (`None` for the active controller) and the loop that sends it.
pub(in crate::simulation) type Asked = (Option<i32>, Asker, Question);

/// A partition that has moved to another directory, with its log end offset before and after the move.
pub(in crate::simulation) struct Moved {
    pub(in crate::simulation) name: TopicPartition,
    pub(in crate::simulation) before: Offset,
    pub(in crate::simulation) after: Offset,
}

pub(in crate::simulation) struct Engine {
    partitions: Arc<ReplicaManager>,
    supervisor: Supervisor,
    fetchers: Vec<(FetchLoop, Waits, Jobs)>,
    proposer: (Proposer, Waits),
    assigner: (Assigner, Waits),
    is_image_new: bool,
    background_tasks: Vec<RunningTask>,
    requests: u64,
    broken: Broken,
    pub(in crate::simulation) truncations: u64,
    pub(in crate::simulation) fetches_during_slow_work: u64,
    pub(in crate::simulation) disks: SlowDisks,
}

/// A fetcher's background work.
#[derive(Default)]
struct Jobs {
    /// Running jobs, each with its completion time.
    running: Vec<(LogWork, Millis)>,
    finished: Vec<Positions>,
}

/// The event that a loop is waiting for.
#[derive(Default)]
enum Waits {
    #[default]
    Nothing,
    /// A wakeup, or the loop's deadline.
    Signal,
    /// The response to the fetch with this number. The fetcher may abandon it.
    Fetch(u64),
    /// The response to any other request.
    Answer(u64),
    /// Work on the blocking pool that finishes at the given time.
    Disk(LogWork, Millis),
    /// The loop has stopped, but its background work is still running.
    Stopped,
}

struct RunningTask {
    steps: BackgroundTask,
    is_called: bool,
    /// The time at which the task's latest job finishes.
    busy_until: Millis,
}

impl Engine {
    pub(super) fn start(
        config: &Config,
        partitions: &Arc<ReplicaManager>,
        image: &MetadataImage,
        scenario: Broken,
    ) -> Self {
        let now = clock::monotonic();
        let file_systems =
            partitions.directories().iter().map(|directory| Arc::clone(directory.file_system())).collect();
        let running = |task| RunningTask { steps: task, is_called: false, busy_until: now };
        let mut engine = Self {
            partitions: Arc::clone(partitions),
            supervisor: Supervisor::new(config, Arc::clone(partitions)),
            fetchers: Vec::new(),
            proposer: (Proposer::new(Arc::clone(partitions.context())), Waits::Nothing),
            assigner: (Assigner::default(), Waits::Nothing),
            is_image_new: false,
            background_tasks: BackgroundTask::all(partitions, file_systems, now)
                .into_iter()
                .map(running)
                .collect(),
            requests: 0,
            broken: scenario,
            truncations: 0,
            fetches_during_slow_work: 0,
            disks: SlowDisks::default(),
        };

        engine.follow(&MetadataImage::default(), image);
        engine
    }

    /// Updates the loops after the replica manager has applied new metadata.
    pub(super) fn follow(&mut self, old: &MetadataImage, new: &MetadataImage) {
        let started = self.supervisor.apply(old, new);
        self.fetchers.extend(started.into_iter().map(|fetcher| (fetcher, Waits::Nothing, Jobs::default())));
        self.is_image_new = true;
    }

    /// Runs the loops that send requests to other nodes. `disk_latency` ranges from 1 to 15.
    pub(super) fn turn(&mut self, image: &MetadataImage, epoch: i64, disk_latency: i64) -> Vec<Asked> {
        let now = clock::monotonic();
        let mut requests = Vec::new();
        for (mut fetcher, mut state, mut jobs) in std::mem::take(&mut self.fetchers) {
            while self.resume(&mut fetcher, &mut state, &mut jobs, now) && !fetcher.orders.stop.is_cancelled()
            {
                jobs.finished.drain(..).for_each(|positions| fetcher.worked(positions, now));
                state = self.turn_fetcher(&mut fetcher, &mut jobs, epoch, disk_latency, &mut requests);
            }

            // Work that has started on the blocking pool outlives its fetcher.
            if !fetcher.orders.stop.is_cancelled() || matches!(state, Waits::Disk(..)) {
                self.fetchers.push((fetcher, state, jobs));
            } else if !jobs.running.is_empty() {
                self.fetchers.push((fetcher, Waits::Stopped, jobs));
            }
        }

        requests.extend(self.propose(epoch, now));
        requests.extend(self.assign(image, epoch, now));
        requests
    }

    /// Whether the fetcher's wait is over.
    fn resume(&mut self, fetcher: &mut FetchLoop, state: &mut Waits, jobs: &mut Jobs, now: Millis) -> bool {
        let due = jobs.running.extract_if(.., |(_, until)| *until <= now);
        jobs.finished.extend(due.map(|(work, _)| self.change_logs(work)));

        let is_woken = |fetcher: &FetchLoop| is_woken(fetcher.orders.given(), fetcher.next_deadline(), now);
        match std::mem::take(state) {
            Waits::Nothing => {}
            Waits::Signal if !jobs.finished.is_empty() || is_woken(fetcher) => {}
            Waits::Fetch(_) if is_woken(fetcher) && fetcher.gives_up(now) => {}
            Waits::Disk(work, until) if until <= now => fetcher.worked(self.change_logs(work), now),
            unchanged => *state = unchanged,
        }
        matches!(state, Waits::Nothing)
    }

    fn change_logs(&mut self, work: LogWork) -> Positions {
        self.truncations +=
            test_support::count(&work, |action| matches!(action, Action::Truncate { .. })) as u64;
        match self.broken {
            Broken::NoTruncation => test_support::run_without_cuts(work, &self.partitions, clock::now()),
            _ => work.run(&self.partitions, clock::now()),
        }
    }

    fn turn_fetcher(
        &mut self,
        fetcher: &mut FetchLoop,
        jobs: &mut Jobs,
        epoch: i64,
        disk_latency: i64,
        requests: &mut Vec<Asked>,
    ) -> Waits {
        let now = clock::monotonic();
        let number = self.requests;
        let (rpc, state) = match fetcher.turn(epoch, now) {
            Output::Fetch(request) => (Question::Fetch(Box::new(request)), Waits::Fetch(number)),
            Output::Bounds(both) => (Question::Bounds(Box::new(both)), Waits::Answer(number)),
            Output::Work(work) if work.may_block(&self.partitions) => {
                let due = now.plus(if disk_latency > 12 { disk_latency } else { 0 });
                return Waits::Disk(work, self.disks.delay_in(fetcher.directory.as_ref(), due));
            }
            Output::Work(work) => return Waits::Disk(work, now),
            Output::Background(work) => {
                // Unequal durations let jobs overtake each other and the metadata.
                let duration_ms =
                    if self.broken == Broken::NothingWithSlowDisks { disk_latency * disk_latency } else { 0 };
                jobs.running
                    .push((work, self.disks.delay_in(fetcher.directory.as_ref(), now.plus(duration_ms))));
                return Waits::Nothing;
            }
            Output::Wait => return Waits::Signal,
        };

        self.requests += 1;
        self.fetches_during_slow_work += u64::from(!jobs.running.is_empty());
        requests.push((Some(fetcher.leader), Asker::Fetcher(number), rpc));
        state
    }

    fn propose(&mut self, epoch: i64, now: Millis) -> Option<Asked> {
        let (proposer, state) = &mut self.proposer;
        match state {
            Waits::Nothing => {}
            Waits::Signal
                if is_woken(
                    self.partitions.context().proposals.submitted(),
                    proposer.next_deadline(),
                    now,
                ) => {}
            _ => return None,
        }

        *state = Waits::Signal;
        let request = proposer.turn(epoch, now)?;
        *state = Waits::Answer(0);
        Some((None, Asker::Proposer, Question::Isrs(Box::new(request(3)))))
    }

    fn assign(&mut self, image: &MetadataImage, epoch: i64, now: Millis) -> Option<Asked> {
        let (assigner, state) = &mut self.assigner;
        match (&state, assigner.next_deadline()) {
            (Waits::Nothing, _) => {}
            (Waits::Signal, Some(deadline)) if deadline <= now => {}
            (Waits::Signal, None)
                if self.is_image_new || is_woken(self.partitions.places_changed(), None, now) => {}
            _ => return None,
        }

        (*state, self.is_image_new) = (Waits::Signal, false);
        let request = assigner.turn(&self.partitions, image, epoch)?;
        *state = Waits::Answer(0);
        Some((None, Asker::Assigner, Question::Places(Box::new(request))))
    }

    /// Passes a response to the loop that sent the request. `None` means that the request failed.
    pub(in crate::simulation) fn answered(&mut self, requester: Asker, reply: Option<Reply>) {
        let now = clock::monotonic();
        let disconnected = PeerError("gone".into());
        match requester {
            Asker::Proposer => {
                let result =
                    if let Some(Reply::Isrs(response)) = reply { Ok(*response) } else { Err(disconnected) };
                self.proposer.0.answered(result, now);
                self.proposer.1 = Waits::Nothing;
            }
            Asker::Assigner => {
                let result =
                    if let Some(Reply::Placed(response)) = reply { Ok(*response) } else { Err(disconnected) };
                self.assigner.0.answered(result, now);
                self.assigner.1 = Waits::Signal;
            }
            Asker::Fetcher(number) => {
                let awaits_response =
                    |state: &Waits| matches!(state, Waits::Fetch(n) | Waits::Answer(n) if *n == number);
                let Some((fetcher, state, _)) =
                    self.fetchers.iter_mut().find(|entry| awaits_response(&entry.1))
                else {
                    return;
                };
                match (std::mem::take(state), reply) {
                    (_, Some(Reply::Fetched(response))) => fetcher.fetched(Ok(*response), now),
                    (_, Some(Reply::Bounds(response))) => fetcher.bounded(Ok(*response), now),
                    (Waits::Fetch(_), _) => fetcher.fetched(Err(disconnected), now),
                    _ => fetcher.bounded(Err(disconnected), now),
                }
            }
        }
    }

    /// Records which background tasks have been woken.
    pub(super) fn hear_calls(&mut self) {
        for task in &mut self.background_tasks {
            task.is_called |= task.steps.called().now_or_never().is_some();
        }
    }

    /// Runs the background tasks that are due. Each job takes `duration_ms`. This is a separate event,
    /// because the checker must see a record as committed before retention deletes it.
    pub(in crate::simulation) fn run_background_tasks(&mut self, duration_ms: i64) -> Vec<Moved> {
        let now = clock::monotonic();
        if self.disks.thaws_at() > now {
            return Vec::new();
        }

        let moving = self.partitions.future_replicas().into_iter();
        let moving: Vec<_> = moving.map(|replica| (replica.partition.log_end_offset(), replica)).collect();

        for task in self.background_tasks.iter_mut().filter(|task| task.due().is_some_and(|due| due <= now)) {
            task.is_called = false;
            if let Some(job) = task.steps.turn(now) {
                job(clock::now());
                task.steps.done(now);
                task.busy_until = now.plus(duration_ms);
            }
            assert!(
                task.due().is_none_or(|due| due > now),
                "the background task `{}` spins",
                task.steps.name
            );
        }

        let moved = moving
            .into_iter()
            .filter(|(_, replica)| Arc::ptr_eq(&replica.partition.directory(), &replica.directory));
        let moved = moved.map(|(before, replica)| Moved {
            name: replica.partition.name().clone(),
            before,
            after: replica.partition.log_end_offset(),
        });
        moved.collect()
    }

    /// The earliest deadline of any loop, in monotonic ms.
    pub(super) fn next_deadline(&self) -> i64 {
        let deadline_of = |state: &Waits, deadline| match state {
            Waits::Nothing => Some(Millis(0)),
            Waits::Signal | Waits::Fetch(_) => deadline,
            Waits::Answer(_) | Waits::Stopped => None,
            Waits::Disk(_, until) => Some(*until),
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
        let tasks = self.background_tasks.iter().map(|task| Some(task.due()?.max(self.disks.thaws_at())));
        let all = fetchers.chain(others).chain(jobs).chain(tasks).chain([self.disks.next_deadline()]);
        all.flatten().min().map_or(i64::MAX, |due| due.0)
    }
}

impl RunningTask {
    fn due(&self) -> Option<Millis> {
        let due = if self.is_called { Some(self.busy_until) } else { self.steps.next_deadline() };
        due.map(|due| due.max(self.busy_until))
    }
}

fn is_woken(signal: impl Future<Output = ()>, deadline: Option<Millis>, now: Millis) -> bool {
    signal.now_or_never().is_some() || deadline.is_some_and(|deadline| deadline <= now)
}
