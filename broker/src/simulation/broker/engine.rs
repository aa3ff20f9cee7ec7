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
use crate::replication::{Action, FetchLoop, LogWork, Output, Positions, Proposer, Supervisor, answers};
use crate::simulation::Broken;
use crate::simulation::parcel::{Asker, Question, Reply};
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
        broken: Broken,
    ) -> Self {
        let now = clock::monotonic();
        let file_systems = partitions.directories().iter().map(|it| Arc::clone(it.file_system())).collect();
        let running = |steps| RunningTask { steps, is_called: false, busy_until: now };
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
            broken,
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
        self.fetchers.extend(started.into_iter().map(|steps| (steps, Waits::Nothing, Jobs::default())));
        self.is_image_new = true;
    }

    /// Runs the loops that send requests to other nodes. `disk_latency` ranges from 1 to 15.
    pub(super) fn turn(&mut self, image: &MetadataImage, epoch: i64, slow: i64) -> Vec<Asked> {
        let now = clock::monotonic();
        let mut asked = Vec::new();
        for (mut steps, mut waits, mut jobs) in std::mem::take(&mut self.fetchers) {
            while self.resume(&mut steps, &mut waits, &mut jobs, now) && !steps.orders.stop.is_cancelled() {
                jobs.finished.drain(..).for_each(|positions| steps.worked(positions, now));
                waits = self.turn_fetcher(&mut steps, &mut jobs, epoch, slow, &mut asked);
            }

            // Work that has started on the blocking pool outlives its fetcher.
            if !steps.orders.stop.is_cancelled() || matches!(waits, Waits::Disk(..)) {
                self.fetchers.push((steps, waits, jobs));
            } else if !jobs.running.is_empty() {
                self.fetchers.push((steps, Waits::Stopped, jobs));
            }
        }

        asked.extend(self.propose(epoch, now));
        asked.extend(self.assign(image, epoch, now));
        asked
    }

    /// Whether the fetcher's wait is over.
    fn resume(&mut self, steps: &mut FetchLoop, waits: &mut Waits, jobs: &mut Jobs, now: Millis) -> bool {
        let due = jobs.running.extract_if(.., |(_, until)| *until <= now);
        jobs.finished.extend(due.map(|(work, _)| self.change_logs(work)));

        let is_woken = |steps: &FetchLoop| is_woken(steps.orders.given(), steps.next_deadline(), now);
        match std::mem::take(waits) {
            Waits::Nothing => {}
            Waits::Signal if !jobs.finished.is_empty() || is_woken(steps) => {}
            Waits::Fetch(_) if is_woken(steps) && steps.gives_up(now) => {}
            Waits::Disk(work, until) if until <= now => steps.worked(self.change_logs(work), now),
            still => *waits = still,
        }
        matches!(waits, Waits::Nothing)
    }

    fn change_logs(&mut self, work: LogWork) -> Positions {
        self.truncations += answers::count(&work, |it| matches!(it, Action::Truncate { .. })) as u64;
        match self.broken {
            Broken::NoTruncation => answers::run_without_cuts(work, &self.partitions, clock::now()),
            _ => work.run(&self.partitions, clock::now()),
        }
    }

    fn turn_fetcher(
        &mut self,
        steps: &mut FetchLoop,
        jobs: &mut Jobs,
        epoch: i64,
        slow: i64,
        asked: &mut Vec<Asked>,
    ) -> Waits {
        let now = clock::monotonic();
        let number = self.requests;
        let (question, waits) = match steps.turn(epoch, now) {
            Output::Fetch(request) => (Question::Fetch(Box::new(request)), Waits::Fetch(number)),
            Output::Bounds(both) => (Question::Bounds(Box::new(both)), Waits::Answer(number)),
            Output::Work(work) if work.may_block(&self.partitions) => {
                let due = now.plus(if slow > 12 { slow } else { 0 });
                return Waits::Disk(work, self.disks.delay_in(steps.directory.as_ref(), due));
            }
            Output::Work(work) => return Waits::Disk(work, now),
            Output::Background(work) => {
                // Unequal durations let jobs overtake each other and the metadata.
                let takes = if self.broken == Broken::NothingWithSlowDisks { slow * slow } else { 0 };
                jobs.running.push((work, self.disks.delay_in(steps.directory.as_ref(), now.plus(takes))));
                return Waits::Nothing;
            }
            Output::Wait => return Waits::Signal,
        };

        self.requests += 1;
        self.fetches_during_slow_work += u64::from(!jobs.running.is_empty());
        asked.push((Some(steps.leader), Asker::Fetcher(number), question));
        waits
    }

    fn propose(&mut self, epoch: i64, now: Millis) -> Option<Asked> {
        let (steps, waits) = &mut self.proposer;
        match waits {
            Waits::Nothing => {}
            Waits::Signal
                if is_woken(self.partitions.context().proposals.submitted(), steps.next_deadline(), now) => {}
            _ => return None,
        }

        *waits = Waits::Signal;
        let request = steps.turn(epoch, now)?;
        *waits = Waits::Answer(0);
        Some((None, Asker::Proposer, Question::Isrs(Box::new(request(3)))))
    }

    fn assign(&mut self, image: &MetadataImage, epoch: i64, now: Millis) -> Option<Asked> {
        let (steps, waits) = &mut self.assigner;
        match (&waits, steps.next_deadline()) {
            (Waits::Nothing, _) => {}
            (Waits::Signal, Some(deadline)) if deadline <= now => {}
            (Waits::Signal, None)
                if self.is_image_new || is_woken(self.partitions.places_changed(), None, now) => {}
            _ => return None,
        }

        (*waits, self.is_image_new) = (Waits::Signal, false);
        let request = steps.turn(&self.partitions, image, epoch)?;
        *waits = Waits::Answer(0);
        Some((None, Asker::Assigner, Question::Places(Box::new(request))))
    }

    /// Passes a response to the loop that sent the request. `None` means that the request failed.
    pub(in crate::simulation) fn answered(&mut self, asker: Asker, reply: Option<Reply>) {
        let now = clock::monotonic();
        let gone = PeerError("gone".into());
        match asker {
            Asker::Proposer => {
                let answer = if let Some(Reply::Isrs(response)) = reply { Ok(*response) } else { Err(gone) };
                self.proposer.0.answered(answer, now);
                self.proposer.1 = Waits::Nothing;
            }
            Asker::Assigner => {
                let answer =
                    if let Some(Reply::Placed(response)) = reply { Ok(*response) } else { Err(gone) };
                self.assigner.0.answered(answer, now);
                self.assigner.1 = Waits::Signal;
            }
            Asker::Fetcher(number) => {
                let asks =
                    |waits: &Waits| matches!(waits, Waits::Fetch(n) | Waits::Answer(n) if *n == number);
                let Some((steps, waits, _)) = self.fetchers.iter_mut().find(|it| asks(&it.1)) else { return };
                match (std::mem::take(waits), reply) {
                    (_, Some(Reply::Fetched(response))) => steps.fetched(Ok(*response), now),
                    (_, Some(Reply::Bounds(response))) => steps.bounded(Ok(*response), now),
                    (Waits::Fetch(_), _) => steps.fetched(Err(gone), now),
                    _ => steps.bounded(Err(gone), now),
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
    pub(in crate::simulation) fn run_background_tasks(&mut self, takes: i64) -> Vec<Moved> {
        let now = clock::monotonic();
        if self.disks.thaws_at() > now {
            return Vec::new();
        }

        let moving = self.partitions.future_replicas().into_iter();
        let moving: Vec<_> = moving.map(|it| (it.partition.log_end_offset(), it)).collect();

        for task in self.background_tasks.iter_mut().filter(|task| task.due().is_some_and(|due| due <= now)) {
            task.is_called = false;
            if let Some(job) = task.steps.turn(now) {
                job(clock::now());
                task.steps.done(now);
                task.busy_until = now.plus(takes);
            }
            assert!(
                task.due().is_none_or(|due| due > now),
                "the background task `{}` spins",
                task.steps.name
            );
        }

        let moved =
            moving.into_iter().filter(|(_, it)| Arc::ptr_eq(&it.partition.directory(), &it.directory));
        let moved = moved.map(|(before, it)| Moved {
            name: it.partition.name().clone(),
            before,
            after: it.partition.log_end_offset(),
        });
        moved.collect()
    }

    /// The earliest deadline of any loop, in monotonic ms.
    pub(super) fn next_deadline(&self) -> i64 {
        let of = |waits: &Waits, deadline| match waits {
            Waits::Nothing => Some(Millis(0)),
            Waits::Signal | Waits::Fetch(_) => deadline,
            Waits::Answer(_) | Waits::Stopped => None,
            Waits::Disk(_, until) => Some(*until),
        };

        let proposer = &self.proposer;
        let assigner = &self.assigner;
        let fetchers = self.fetchers.iter().map(|(steps, waits, _)| of(waits, steps.next_deadline()));
        let others =
            [of(&proposer.1, proposer.0.next_deadline()), of(&assigner.1, assigner.0.next_deadline())];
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
