//! The object store, the internal topics and the network of the tiered storage simulation. Every operation
//! takes a random number of polls, and a write that fails may have happened or may happen later.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;
use std::sync::atomic::{AtomicI64, Ordering};

use bytes::Bytes;
use futures::future::BoxFuture;
use ottla_log::{LeaderEpoch, Offset, TimestampMs};
use ottla_quorum::MetadataImage;
use ottla_store::{MemoryStore, Store, StoreError, StoreErrorKind, StoreFuture, UploadSource};
use ottla_testkit::Rng;
use ottla_tiering::RemoteLog;
use ottla_tiering::metadata::MetadataEvent;
use ottla_wire::Uuid;
use ottla_wire::batch::{Batch, patch_base_offset};
use parking_lot::Mutex;

use super::super::NOW;
use crate::partition::{BlockingWork, Partition, ReplicaManager, TopicPartition};
use crate::tiering::{Environment, StatePartition, StateView, TaskError, TaskFuture};

#[derive(Debug, Clone)]
pub(super) enum Write {
    Object(String, Bytes),
    Batch(StatePartition, Bytes),
}

#[derive(Debug)]
pub(super) struct Services {
    pub rng: Mutex<Rng>,
    pub clock: Arc<AtomicI64>,
    pub store: MemoryStore,
    pub state: Mutex<ServiceState>,
}

#[derive(Debug, Default)]
pub(super) struct ServiceState {
    /// With `Some(n)`, one in `n` operations fails.
    pub fail_one_in: Option<usize>,
    pub is_store_down: bool,
    pub delayed_writes: Vec<Write>,
    pub topics: BTreeMap<StatePartition, Vec<Batch>>,
    /// The committed metadata of each partition.
    pub remote: BTreeMap<i32, RemoteLog>,
    pub image: Arc<MetadataImage>,
    pub brokers: BTreeMap<i32, Arc<ReplicaManager>>,
}

impl ServiceState {
    fn end_of(&self, log: StatePartition) -> Offset {
        Offset(
            self.topics
                .get(&log)
                .and_then(|batches| batches.last())
                .map_or(0, |batch| batch.header.next_offset()),
        )
    }
}

impl Services {
    pub(super) fn now(&self) -> TimestampMs {
        TimestampMs(NOW.0 + self.clock.load(Ordering::Relaxed))
    }

    fn one_in(&self, count: usize) -> bool {
        self.rng.lock().below(count) == 0
    }

    async fn network_hop(&self) -> Result<(), StoreError> {
        let faults = self.state.lock().fail_one_in;
        let mean_polls = if faults.is_some() && self.one_in(40) { 30 } else { 2 };
        while !self.one_in(mean_polls) {
            futures::pending!();
        }
        if faults.is_some_and(|faults| self.one_in(faults)) { Err(unavailable()) } else { Ok(()) }
    }

    async fn request<'a, T>(&self, operation: impl FnOnce() -> StoreFuture<'a, T>) -> Result<T, StoreError> {
        self.network_hop().await?;
        if self.state.lock().is_store_down {
            return Err(unavailable());
        }
        let result = operation().await;
        self.network_hop().await.and(result)
    }

    fn maybe_apply_later(&self, write: Write) {
        if self.one_in(2) {
            self.state.lock().delayed_writes.push(write);
        }
    }

    pub(super) fn apply(&self, write: Write) {
        let (log, mut batch) = match write {
            Write::Object(key, data) => return drop(self.store.objects.lock().insert(key, data)),
            Write::Batch(log, batch) => (log, batch.to_vec()),
        };

        let mut state = self.state.lock();
        patch_base_offset(&mut batch, state.end_of(log).0).unwrap();
        let batch = Batch::parse(&batch.into()).unwrap();
        for record in batch.records().unwrap().filter(|_| log != StatePartition::Claims) {
            let event = MetadataEvent::decode(record.unwrap().value.unwrap()).unwrap().unwrap();
            state.remote.entry(event.partition().partition).or_default().apply(event);
        }
        state.topics.entry(log).or_default().push(batch);
    }

    async fn query_leader<T>(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        read: impl Fn(&Partition) -> T,
    ) -> Result<T, TaskError> {
        self.network_hop().await?;
        let partition = self
            .state
            .lock()
            .brokers
            .get(&leader.0)
            .and_then(|partitions| partitions.get(&name))
            .ok_or_else(unavailable)?;
        let response = partition.check_leader(leader.1).map(|()| read(&partition))?;
        self.network_hop().await?;
        Ok(response)
    }
}

fn unavailable() -> StoreError {
    StoreError { kind: StoreErrorKind::Unavailable, message: "injected fault".into() }
}

impl Store for Services {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let result = self.request(|| self.store.put(key, data.clone())).await;
            result.inspect_err(|_| self.maybe_apply_later(Write::Object(key.into(), data)))
        })
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        Box::pin(self.request(move || self.store.create(key, data)))
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        Box::pin(
            async move { self.put(key, source.read(0..source.size()).map_err(|_| unavailable())?).await },
        )
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        Box::pin(self.request(move || self.store.get(key, max_bytes)))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        Box::pin(async move {
            let mut data = self.request(|| self.store.get_range(key, range)).await?.to_vec();
            if key.ends_with(".log") && self.state.lock().fail_one_in.is_some() && self.one_in(5) {
                let at = self.rng.lock().below(data.len());
                data[at] ^= 1;
            }
            Ok(data.into())
        })
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        Box::pin(async move {
            let (first, second) = keys.split_at(keys.len() / 2);
            self.request(|| self.store.delete(first)).await?;
            self.request(|| self.store.delete(second)).await
        })
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        Box::pin(self.request(move || self.store.list(directory)))
    }
}

/// One run of a broker process.
pub(super) struct SimulatedProcess {
    pub services: Arc<Services>,
    pub view: Arc<StateView>,
    pub tasks: Mutex<Vec<BoxFuture<'static, ()>>>,
}

impl Environment for SimulatedProcess {
    fn now(&self) -> TimestampMs {
        self.services.now()
    }

    fn new_id(&self) -> Result<Uuid, TaskError> {
        Ok(Uuid::from_bytes(u128::from(self.services.rng.lock().next_u64()).to_le_bytes()))
    }

    fn spawn(&self, task: BoxFuture<'static, ()>) {
        self.tasks.lock().push(task);
    }

    fn spawn_blocking(&self, work: BlockingWork) {
        self.spawn(Box::pin(async move { work() }));
    }

    fn image(&self) -> Arc<MetadataImage> {
        Arc::clone(&self.services.state.lock().image)
    }

    fn fresh_image(&self) -> TaskFuture<'_, Arc<MetadataImage>> {
        let image = self.image();
        Box::pin(async move { Ok(self.services.network_hop().await.map(|()| image)?) })
    }

    fn append(&self, log: StatePartition, batch: Bytes) -> TaskFuture<'_, ()> {
        Box::pin(async move {
            // An attempt that timed out can arrive after its retry.
            if let Err(error) = self.services.network_hop().await {
                self.services.maybe_apply_later(Write::Batch(log, batch.clone()));
                if self.services.one_in(2) {
                    return Err(error.into());
                }
            }
            self.services.apply(Write::Batch(log, batch));
            self.catch_up(log).await
        })
    }

    fn catch_up(&self, log: StatePartition) -> TaskFuture<'_, ()> {
        let end = self.services.state.lock().end_of(log);
        Box::pin(async move {
            self.services.network_hop().await?;
            self.view.wait_for_position(log, (Uuid::ZERO, end)).await;
            Ok(())
        })
    }

    fn list_offset(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        timestamp: i64,
    ) -> TaskFuture<'_, Offset> {
        Box::pin(self.services.query_leader(leader, name, move |partition| match timestamp {
            -2 => partition.log_start_offset(),
            -4 => partition.local_start_offset(),
            _ => partition.highest_remote_offset().ok().flatten().map_or(Offset(-1), |offset| offset.plus(1)),
        }))
    }

    fn epoch_end(
        &self,
        leader: (i32, i32),
        name: TopicPartition,
        epoch: LeaderEpoch,
    ) -> TaskFuture<'_, Option<Offset>> {
        let end = move |partition: &Partition| {
            partition.end_offset_for_epoch(epoch).filter(|end| end.0 == epoch).map(|end| end.1)
        };
        Box::pin(self.services.query_leader(leader, name, end))
    }
}
