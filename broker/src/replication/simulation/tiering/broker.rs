//! Runs one broker's production tiered storage code, by polling its tasks in a random order.

use std::sync::Arc;

use futures::FutureExt as _;
use ottla_quorum::MetadataImage;
use ottla_testkit::Rng;

use super::services::{Services, SimulatedProcess};
use crate::config::RemoteStorageConfig;
use crate::partition::ReplicaManager;
use crate::tiering::{Environment as _, NextStep, StatePartition, TieredStorage};

pub(super) struct TieredBroker {
    pub partitions: Arc<ReplicaManager>,
    pub storage: Arc<TieredStorage>,
    process: Arc<SimulatedProcess>,
}

impl TieredBroker {
    pub(super) fn start(
        services: &Arc<Services>,
        config: &RemoteStorageConfig,
        partitions: Arc<ReplicaManager>,
    ) -> Self {
        let (view, tasks) = Default::default();
        let process = Arc::new(SimulatedProcess { services: Arc::clone(services), view, tasks });
        let environment = (Arc::clone(&process) as _, Arc::clone(&process.view));
        let storage = TieredStorage::new(
            environment,
            (Arc::clone(services) as _, String::new()),
            config,
            Arc::clone(&partitions),
        );

        let shared = Arc::clone(&storage);
        process.spawn(Box::pin(async move {
            loop {
                drop(shared.load(StatePartition::Metadata(0)).await);
                drop(shared.check_ownership("cluster").await);
                // Simulate a stale leader of the remote log metadata partition, whose image lacks the topic.
                drop(shared.delete_orphans(StatePartition::Metadata(0), &MetadataImage::default()).await);
                futures::pending!();
            }
        }));

        Self { partitions, storage, process }
    }

    pub(super) fn run(&self, rng: &mut Rng, polls: usize) {
        for tiered in self.storage.attach_new() {
            self.process.spawn(Box::pin(async move {
                while !matches!(tiered.step().await, Ok(NextStep::Never)) {
                    futures::pending!();
                }
            }));
        }
        self.storage.drop_stale_reads();

        let is_lagging = rng.one_in(4);
        for _ in 0..polls {
            if !is_lagging && rng.one_in(4) {
                self.consume(rng.below(20) + 1);
            }

            let at = rng.below(self.process.tasks.lock().len());
            let mut task = self.process.tasks.lock().swap_remove(at);
            if (&mut task).now_or_never().is_none() {
                self.process.spawn(task);
            }
        }
    }

    fn consume(&self, max_batches: usize) {
        for (log, position) in self.process.view.positions() {
            let mut state = self.process.services.state.lock();
            let all = state.topics.entry(log).or_default();
            let new = &all[all.partition_point(|batch| batch.header.base_offset < position.1.0)..];
            let records =
                new.iter().take(max_batches).map(|batch| &*batch.bytes).collect::<Vec<_>>().concat();
            drop(state);
            self.storage.consume(log, position, &records.into()).unwrap();
        }
    }
}

impl Drop for TieredBroker {
    fn drop(&mut self) {
        self.process.tasks.lock().clear();
    }
}
