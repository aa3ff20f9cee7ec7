//! The coordinator task of one partition. All its work is in [`Task::run_once`], which Tokio or the
//! simulation drives.

use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures::StreamExt as _;
use futures::future::BoxFuture;
use futures::stream::FuturesUnordered;
use ottla_common::clock::{self, Millis, Now};
use ottla_coordinators::runtime::{Job, Runtime, RuntimeParams, StateMachine, WriteContext};
use ottla_wire::ErrorCode;
use tokio::runtime::Handle;
use tokio::sync::mpsc::UnboundedReceiver;
use tokio::time::Instant;
use tokio_util::sync::CancellationToken;

use super::log::PartitionLog;
use crate::blocking;
use crate::timer::duration_until;

/// The maximum number of requests whose records are written together.
const MAX_REQUESTS_PER_WRITE: usize = 256;
/// How often to check whether a partition that is restored from a backup has finished downloading.
const RESTORE_POLL: Duration = Duration::from_millis(50);
/// Caps the sleep, so that a distant deadline cannot overflow the timer.
const MAX_SLEEP: Duration = Duration::from_secs(3_600);

/// A queued read. It gets the result of [`Runtime::read`].
type ReadJob<M> = Box<dyn FnOnce(Result<(&M, &WriteContext<M>), ErrorCode>) + Send>;

/// An entry in a task's queue.
pub(crate) enum TaskRequest<M: StateMachine> {
    Operation(Job<M>),
    Read(ReadJob<M>),
}

/// How far a task has loaded its partition.
#[derive(Debug, Default)]
pub(crate) struct LoadProgress {
    /// Set once the log is replayed. Replicating it depends on other brokers.
    pub(crate) is_loaded: AtomicBool,
    /// Set once the whole log is replayed and replicated, so that operations can run.
    pub(crate) is_ready: AtomicBool,
}

/// Feeds requests to the runtime of one partition.
pub(crate) struct Task<M: StateMachine> {
    pub(crate) index: i32,
    pub(crate) log: Arc<PartitionLog>,
    pub(crate) requests: UnboundedReceiver<TaskRequest<M>>,
    pub(crate) progress: Arc<LoadProgress>,
    pub(crate) stop: CancellationToken,
}

/// Starts the task for a partition after this broker becomes its leader.
pub(crate) type Spawn<M> = Box<dyn Fn(Task<M>, RuntimeParams<M>) + Send + Sync>;

/// Runs tasks on the current Tokio runtime. `execute` runs the state machine's commands.
pub(crate) fn on_tokio<M: StateMachine>(
    execute: impl Fn(M::Command) -> BoxFuture<'static, Job<M>> + Clone + Send + Sync + 'static,
) -> Spawn<M> {
    let tokio = Handle::current();
    Box::new(move |task, params| {
        let stop = task.stop.clone();
        tokio.spawn(stop.run_until_cancelled_owned(task.run(params, execute.clone())));
    })
}

impl<M: StateMachine> Task<M> {
    /// Processes `first` and the queued requests, then advances the runtime. Returns the commands that are
    /// due, or `None` if leadership was lost.
    pub(crate) fn run_once(
        &mut self,
        runtime: &mut Runtime<M>,
        first: Option<TaskRequest<M>>,
    ) -> Option<Vec<M::Command>> {
        let now = Now::read();
        let waiting = std::iter::from_fn(|| self.requests.try_recv().ok());
        for request in first.into_iter().chain(waiting).take(MAX_REQUESTS_PER_WRITE) {
            match request {
                TaskRequest::Operation(job) => runtime.execute_when_ready(now, job),
                TaskRequest::Read(read) => read(runtime.read(now)),
            }
        }

        let commands = runtime.advance(now)?;
        self.progress.is_ready.store(runtime.is_ready(), Ordering::Release);
        self.progress.is_loaded.store(true, Ordering::Release);
        Some(commands)
    }

    async fn run(
        mut self,
        params: RuntimeParams<M>,
        execute: impl Fn(M::Command) -> BoxFuture<'static, Job<M>>,
    ) {
        let topic = M::TOPIC;
        let partition = self.index;
        let started_at = clock::uptime();
        while self.log.partition.has_remote_prefix() {
            tokio::time::sleep(RESTORE_POLL).await;
        }

        let loaded =
            blocking::replay(move || Runtime::load(params, Now::read()).map_err(std::io::Error::other));
        let mut runtime = match loaded.await.flatten() {
            Ok(runtime) => runtime,
            Err(error) => {
                return tracing::error!(topic, partition, %error, "failed to load the partition, so its coordinator is unavailable (see docs/operations/disks.md#damaged-records)");
            }
        };
        tracing::info!(topic, partition, elapsed = ?clock::uptime() - started_at, "coordinator loaded");

        let mut first = None;
        let mut in_flight = FuturesUnordered::new();
        // Reset a pending timer only when the deadline moves earlier. Firing early just costs one iteration.
        let mut timer = pin!(tokio::time::sleep(MAX_SLEEP));
        let mut timer_deadline = Millis(i64::MAX);
        while let Some(commands) = self.run_once(&mut runtime, first) {
            in_flight.extend(commands.into_iter().map(&execute));

            let awaited = runtime.awaited_offset();
            let deadline = Millis(runtime.next_deadline());
            if deadline < timer_deadline || timer.is_elapsed() {
                timer.as_mut().reset(Instant::now() + duration_until(deadline).min(MAX_SLEEP));
                timer_deadline = deadline;
            }

            first = tokio::select! {
                Some(request) = self.requests.recv() => Some(request),
                Some(job) = in_flight.next() => Some(TaskRequest::Operation(job)),
                is_leader = self.log.wait_committed(awaited.unwrap_or(0)), if awaited.is_some() => {
                    if is_leader { None } else { break }
                }
                () = &mut timer => None,
            };
        }

        tracing::info!(topic, partition, "coordinator unloaded: no longer the partition leader");
    }
}
