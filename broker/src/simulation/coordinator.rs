//! Drives a coordinator's tasks in place of tokio.

use std::sync::{Arc, mpsc};

use futures::FutureExt as _;
use ottla_common::clock::Now;
use ottla_coordinators::group::shard::Shard;
use ottla_coordinators::runtime::{
    CoordinatorSettings, Job, Reply, ReplyFuture, Runtime, RuntimeParams, StateMachine, WriteContext,
};
use ottla_quorum::MetadataImage;
use ottla_wire::{ErrorCode, Str};
use tokio_util::sync::CancellationToken;

use crate::coordinator::Coordinator;
use crate::coordinator::task::Task;
use crate::partition::ReplicaManager;

/// The state machines of the coordinator partitions that a simulated broker leads.
pub(super) struct SimulatedCoordinator<M: StateMachine> {
    pub(super) coordinator: Arc<Coordinator<M>>,
    config: (M::Config, CoordinatorSettings),
    spawned: mpsc::Receiver<(Task<M>, RuntimeParams<M>)>,
    tasks: Vec<(Task<M>, Runtime<M>)>,
    /// Commands to execute. Each runs until its token is canceled, at the latest when its task stops.
    pub(super) commands: Vec<(CancellationToken, M::Command)>,
}

impl<M: StateMachine> SimulatedCoordinator<M> {
    pub(super) fn new(node_id: i32, config: M::Config, settings: CoordinatorSettings) -> Self {
        let (spawn, spawned) = mpsc::channel();
        let spawn = Box::new(move |task, start| drop(spawn.send((task, start))));
        let coordinator = Arc::new(Coordinator::new(node_id, config.clone(), settings, spawn));
        Self { coordinator, config: (config, settings), spawned, tasks: Vec::new(), commands: Vec::new() }
    }

    pub(super) fn apply(&mut self, image: &Arc<MetadataImage>, partitions: &ReplicaManager) {
        self.coordinator.apply(image, partitions);
        self.tasks.retain(|(task, _)| !task.stop.is_cancelled());
        let load = |(task, start)| Some((task, Runtime::load(start, Now::read()).ok()?));
        self.tasks.extend(self.spawned.try_iter().filter_map(load));
    }

    /// Runs every task until it is idle. Returns the partitions that have just become ready.
    pub(super) fn run_tasks(&mut self) -> Vec<i32> {
        self.run_tasks_where(|_| true)
    }

    fn run_tasks_where(&mut self, is_due: impl Fn(&Runtime<M>) -> bool) -> Vec<i32> {
        let mut loaded = Vec::new();
        self.tasks.retain_mut(|(task, runtime)| {
            let was_ready = runtime.is_ready();
            let commands = if is_due(runtime) { task.run_once(runtime, None) } else { Some(Vec::new()) };
            let Some(commands) = commands else {
                task.stop.cancel();
                return false;
            };

            self.commands.extend(commands.into_iter().map(|command| (task.stop.child_token(), command)));
            loaded.extend((!was_ready && runtime.is_ready()).then_some(task.index));
            true
        });
        loaded
    }

    pub(super) fn next_deadline(&self) -> i64 {
        self.tasks.iter().map(|(_, runtime)| runtime.next_deadline()).min().unwrap_or(i64::MAX)
    }

    /// Sends a request to the coordinator of a key, which handles it immediately.
    pub(super) fn submit<T: Send + 'static>(
        &mut self,
        group: &str,
        request: impl FnOnce(&mut M, &mut WriteContext<M>, Reply<T>) + Send + 'static,
    ) -> ReplyFuture<T> {
        let response = self.coordinator.submit(group, request);
        self.run_tasks_where(Runtime::is_ready);
        response
    }

    /// Delivers the result of a command. Unlike a request, it is also delivered during a leadership transfer.
    pub(super) fn report(&mut self, key: &str, result: Job<M>) {
        let index = self.coordinator.partition_for(key);
        if let Some((_, runtime)) = self.tasks.iter_mut().find(|(task, _)| Some(task.index) == index) {
            runtime.execute_when_ready(Now::read(), result);
        }
        self.run_tasks_where(Runtime::is_ready);
    }

    /// The leader epoch in which this broker coordinates the group, if it does.
    pub(super) fn leader_epoch(&self, group: &str) -> Option<i32> {
        self.ready_task(group).map(|(task, _)| task.log.start_epoch.0)
    }

    /// The state machine for a key, if this broker coordinates it.
    pub(super) fn state_machine(&self, key: &str) -> Option<&M> {
        self.ready_task(key).map(|(_, runtime)| &runtime.machine)
    }

    fn ready_task(&self, group: &str) -> Option<&(Task<M>, Runtime<M>)> {
        let index = self.coordinator.partition_for(group)?;
        self.tasks.iter().find(|(task, runtime)| task.index == index && runtime.is_ready())
    }
}

impl<M: StateMachine> Drop for SimulatedCoordinator<M> {
    /// A request in progress may still have a reference to the coordinator.
    fn drop(&mut self) {
        self.coordinator.stop();
    }
}

impl SimulatedCoordinator<Shard> {
    /// The offset that a group has committed, if this broker coordinates the group.
    pub(super) fn committed_offset(&self, group: &Str, topic: &Str, partition: i32) -> Option<Option<i64>> {
        let (_, runtime) = self.ready_task(group)?;
        Some(runtime.machine.committed(group, topic, partition).map(|committed| committed.offset))
    }

    /// The result of [`Self::committed_offset`] after a replay of the coordinator's log.
    pub(super) fn replayed_offset(&self, group: &Str, topic: &Str, partition: i32) -> Option<Option<i64>> {
        Some(self.replay(group)?.committed(group, topic, partition).map(|committed| committed.offset))
    }

    /// Rebuilds the state of a group's coordinator from its log.
    pub(super) fn replay(&self, group: &str) -> Option<Shard> {
        let (task, _) = self
            .ready_task(group)
            .filter(|(task, _)| task.log.partition.leads_since(task.log.start_epoch.0))?;
        let log = Arc::clone(&task.log) as _;
        let (config, settings) = self.config.clone();
        let start = RuntimeParams::<Shard> { log, config, settings, image: Arc::default(), epoch: 0 };
        Some(Runtime::load(start, Now::read()).ok()?.machine)
    }
}

/// The outcome of a request about one member or partition.
pub(super) fn single_result(results: Result<Vec<ErrorCode>, ErrorCode>) -> Result<(), ErrorCode> {
    results?.into_iter().find(|code| *code != ErrorCode::None).map_or(Ok(()), Err)
}

/// Polls a future once, and returns its output if it is ready.
pub(super) fn poll_once<F: Future + Unpin>(future: &mut F) -> Option<F::Output> {
    future.now_or_never()
}
