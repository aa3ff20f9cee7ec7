//! Routes each key to the coordinator task of its partition, if this broker leads that partition.

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::Ordering;

use arc_swap::ArcSwap;
use ottla_coordinators::placement::partition_of;
use ottla_coordinators::runtime::{
    CoordinatorSettings, Reply, ReplyFuture, RuntimeParams, StateMachine, WriteContext,
};
use ottla_log::LeaderEpoch;
use ottla_quorum::image::{MetadataImage, PartitionImage};
use ottla_wire::{ErrorCode, Uuid};
use parking_lot::Mutex;
use tokio::sync::mpsc;
use tokio_util::sync::{CancellationToken, DropGuard};

use super::log::PartitionLog;
use super::task::{LoadProgress, Spawn, Task, TaskRequest};
use crate::partition::{Partition, ReplicaManager};

/// The state machines for the partitions of an internal topic that this broker leads.
pub struct Coordinator<M: StateMachine> {
    node_id: i32,
    config: M::Config,
    settings: CoordinatorSettings,
    spawn: Spawn<M>,
    image: Arc<ArcSwap<MetadataImage>>,
    hosted: Mutex<BTreeMap<i32, HostedPartition<M>>>,
}

/// A partition that this broker leads. Dropping it stops its task.
struct HostedPartition<M: StateMachine> {
    topic_id: Uuid,
    log: Arc<PartitionLog>,
    progress: Arc<LoadProgress>,
    /// Unbounded, because each entry belongs to a request that already holds a memory permit.
    requests: mpsc::UnboundedSender<TaskRequest<M>>,
    _stop: DropGuard,
}

impl<M: StateMachine> Coordinator<M> {
    /// A coordinator without partitions, until [`Coordinator::apply`].
    pub(crate) fn new(
        node_id: i32,
        config: M::Config,
        settings: CoordinatorSettings,
        spawn: Spawn<M>,
    ) -> Self {
        Self { node_id, config, settings, spawn, image: Arc::default(), hosted: Mutex::default() }
    }

    /// Starts and stops tasks as this broker gains and loses leadership. The partitions of `image` must be
    /// open.
    pub fn apply(&self, image: &Arc<MetadataImage>, partitions: &ReplicaManager) {
        let mut hosted = self.hosted.lock();
        self.image.store(Arc::clone(image));
        let Some(topic) = image.topics.by_name(M::TOPIC) else { return hosted.clear() };

        let led = |index: &i32| topic.partitions.get(index).filter(|state| state.leader == self.node_id);
        hosted.retain(|index, entry| {
            entry.topic_id == topic.id && led(index).is_some_and(|state| entry.should_keep(state))
        });

        for (index, state) in topic.partitions.iter().filter(|(_, state)| state.leader == self.node_id) {
            if !hosted.contains_key(index)
                && let Some(partition) = partitions.find(M::TOPIC, *index)
                && !partitions.has_deferred_update(partition.name())
            {
                hosted.insert(*index, self.start_task(*index, topic.id, state.leader_epoch, partition));
            }
        }
    }

    /// Stops all tasks. Pending requests fail with NOT_COORDINATOR.
    pub fn stop(&self) {
        self.hosted.lock().clear();
    }

    /// The partition that holds a key; `None` while the topic does not exist.
    pub fn partition_for(&self, key: &str) -> Option<i32> {
        let count = self.image.load().topics.by_name(M::TOPIC)?.partitions.len();
        partition_of(key, i32::try_from(count).ok()?)
    }

    /// The log of the partition that owns `key`, if this broker coordinates it.
    pub(crate) fn log_of(&self, key: &str) -> Option<Arc<PartitionLog>> {
        let index = self.partition_for(key)?;
        self.hosted.lock().get(&index).map(|hosted| Arc::clone(&hosted.log))
    }

    /// Whether all partitions that this broker leads are replayed, whether or not they are replicated.
    pub fn is_loaded(&self) -> bool {
        !self.hosted.lock().values().any(HostedPartition::is_loading)
    }

    /// Runs an operation on the state machine that owns `key`. The result arrives once its records are
    /// replicated.
    pub fn execute<T, F>(&self, key: &str, operation: F) -> ReplyFuture<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut M, &mut WriteContext<M>) -> Result<T, ErrorCode> + Send + 'static,
    {
        self.submit(key, |machine, context, reply| {
            let result = operation(machine, context);
            context.respond(reply, result);
        })
    }

    /// Submits a request to the state machine that owns `key`, which may reply later.
    pub fn submit<T, F>(&self, key: &str, request: F) -> ReplyFuture<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut M, &mut WriteContext<M>, Reply<T>) + Send + 'static,
    {
        self.submit_to_partition(self.partition_for(key).unwrap_or(-1), request)
    }

    /// Submits a request to the state machine of a partition.
    pub fn submit_to_partition<T, F>(&self, index: i32, request: F) -> ReplyFuture<T>
    where
        T: Send + 'static,
        F: FnOnce(&mut M, &mut WriteContext<M>, Reply<T>) + Send + 'static,
    {
        let (reply, response) = Reply::new();
        match self.hosted.lock().get(&index) {
            Some(hosted) if hosted.log.partition.is_handed_over() => {
                reply.send(Err(ErrorCode::NotCoordinator));
            }
            Some(hosted) if hosted.is_becoming_ready() => {
                reply.send(Err(ErrorCode::CoordinatorLoadInProgress));
            }
            Some(hosted) => {
                hosted.send(TaskRequest::Operation(Box::new(|machine, context| {
                    request(machine, context, reply);
                })));
            }
            None => drop(reply),
        }
        response
    }

    /// Reads from the state machine that owns `key`. Unlike an operation, a read is also served while the
    /// records of the previous leader cannot be replicated.
    pub fn read<T, F>(&self, key: &str, read: F) -> ReplyFuture<T>
    where
        T: Send + 'static,
        F: FnOnce(&M, &WriteContext<M>) -> Result<T, ErrorCode> + Send + 'static,
    {
        self.read_partition(self.partition_for(key).unwrap_or(-1), read)
    }

    fn read_partition<T, F>(&self, index: i32, read: F) -> ReplyFuture<T>
    where
        T: Send + 'static,
        F: FnOnce(&M, &WriteContext<M>) -> Result<T, ErrorCode> + Send + 'static,
    {
        let (reply, response) = Reply::new();
        match self.hosted.lock().get(&index) {
            Some(hosted) if hosted.log.partition.is_handed_over() => {
                reply.send(Err(ErrorCode::NotCoordinator));
            }
            Some(hosted) if hosted.is_loading() => reply.send(Err(ErrorCode::CoordinatorLoadInProgress)),
            Some(hosted) => hosted.send(TaskRequest::Read(Box::new(|state| {
                reply.send(state.and_then(|(machine, context)| read(machine, context)));
            }))),
            None => drop(reply),
        }
        response
    }

    /// The partitions that this broker leads.
    pub fn hosted_partitions(&self) -> Vec<i32> {
        self.hosted.lock().keys().copied().collect()
    }

    /// Reads from every local state machine.
    pub fn read_all<T, F>(&self, read: F) -> Vec<ReplyFuture<T>>
    where
        T: Send + 'static,
        F: FnOnce(&M, &WriteContext<M>) -> T + Clone + Send + 'static,
    {
        let indexes = self.hosted_partitions();
        let submit = |(index, read): (i32, F)| {
            self.read_partition(index, |machine, context| Ok(read(machine, context)))
        };
        indexes.into_iter().zip(std::iter::repeat(read)).map(submit).collect()
    }

    /// Concatenates the listings of all local state machines. A partition that has just moved is skipped,
    /// because its new coordinator lists it.
    ///
    /// # Errors
    /// A partition is not loaded yet.
    pub async fn list<T, F>(&self, list: F) -> Result<Vec<T>, ErrorCode>
    where
        T: Send + 'static,
        F: FnOnce(&M, &WriteContext<M>) -> Vec<T> + Clone + Send + 'static,
    {
        let mut listed = Vec::new();
        for response in self.read_all(list) {
            match response.await {
                Err(ErrorCode::NotCoordinator) => {}
                part => listed.extend(part?),
            }
        }
        Ok(listed)
    }

    /// Sends an event to every local state machine, including those that are still loading, which get it once
    /// they are ready.
    pub fn broadcast(&self, event: impl FnOnce(&mut M, &mut WriteContext<M>) + Clone + Send + 'static) {
        for hosted in self.hosted.lock().values() {
            hosted.send(TaskRequest::Operation(Box::new(event.clone())));
        }
    }

    fn start_task(
        &self,
        index: i32,
        topic_id: Uuid,
        epoch: i32,
        partition: Arc<Partition>,
    ) -> HostedPartition<M> {
        let log = Arc::new(PartitionLog { partition, start_epoch: LeaderEpoch(epoch) });
        let (sender, requests) = mpsc::unbounded_channel();
        let progress = Arc::<LoadProgress>::default();
        let stop = CancellationToken::new();
        let config = self.config.clone();
        let image = Arc::clone(&self.image);

        let task = Task {
            index,
            log: Arc::clone(&log),
            requests,
            progress: Arc::clone(&progress),
            stop: stop.clone(),
        };
        (self.spawn)(
            task,
            RuntimeParams { log: Arc::clone(&log) as _, config, settings: self.settings, image, epoch },
        );

        HostedPartition { topic_id, log, progress, requests: sender, _stop: stop.drop_guard() }
    }
}

impl<M: StateMachine> HostedPartition<M> {
    fn is_loading(&self) -> bool {
        !self.progress.is_loaded.load(Ordering::Acquire) && !self.requests.is_closed()
    }

    fn is_becoming_ready(&self) -> bool {
        !self.progress.is_ready.load(Ordering::Acquire) && !self.requests.is_closed()
    }

    /// If the task has exited, the request's reply is dropped.
    fn send(&self, request: TaskRequest<M>) {
        drop(self.requests.send(request));
    }

    /// Whether to keep the task. It survives a leader epoch bump if this broker has led without interruption.
    /// A task that exited on its own is restarted in the next epoch.
    fn should_keep(&self, state: &PartitionImage) -> bool {
        let start_epoch = self.log.start_epoch.0;
        state.leader_epoch == start_epoch
            || (!self.requests.is_closed() && self.log.partition.leads_since(start_epoch))
    }
}

impl<M: StateMachine> std::fmt::Debug for Coordinator<M> {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        f.debug_struct("Coordinator").field("topic", &M::TOPIC).finish_non_exhaustive()
    }
}

#[cfg(test)]
mod tests;
