//! Simulates the cluster and the object store for a backup coordinator. Packs are the objects in which a
//! backup stores record batches.

use std::collections::BTreeMap;
use std::ops::Range;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::ready;
use ottla_backup::coordinator::{BackupCluster, BackupFuture};
use ottla_backup::protocol::{BackupRequest, BrokerProbe, MetadataChange};
use ottla_backup::state::StateEntry;
use ottla_backup::{BackupError, BackupLocation, Repository};
use ottla_common::clock::Millis;
use ottla_log::TimestampMs;
use ottla_quorum::MetadataImage;
use ottla_store::{MemoryStore, ObjectPage, Store, StoreError, StoreErrorKind, StoreFuture, UploadSource};
use ottla_testkit::Rng;
use ottla_wire::messages::DescribeClusterResponse;
use parking_lot::Mutex;
use tokio::sync::oneshot;

use crate::simulation::node::CLUSTER;

pub(super) const DAY_MS: i64 = 86_400_000;
/// Keeps timestamps positive when a clock is skewed backward.
const CLOCK_ORIGIN_MS: i64 = 10 * DAY_MS;

type PendingRequest = (i32, BackupRequest, oneshot::Sender<Result<DescribeClusterResponse, BackupError>>);

#[derive(Debug)]
pub(super) struct SimulatedBackupEnv {
    objects: Arc<MemoryStore>,
    rng: Mutex<Rng>,
    state: Mutex<State>,
}

#[derive(Debug, Default)]
struct State {
    now: i64,
    faults_enabled: bool,
    backup_state_entries: Vec<StateEntry>,
    pending_metadata_reads: Vec<oneshot::Sender<MetadataImage>>,
    pending_requests: Vec<PendingRequest>,
    coordinator_clock_skew_ms: i64,
    broker_clock_skew_ms: i64,
    /// The packs that the store has lost.
    lost_packs: BTreeMap<String, Bytes>,
}

impl SimulatedBackupEnv {
    pub(super) fn new(seed: u64) -> Self {
        Self { objects: Arc::default(), rng: Mutex::new(Rng::new(seed)), state: Mutex::default() }
    }

    /// Completes pending metadata reads, and returns the queued requests to brokers.
    pub(super) fn advance(
        &self,
        now: i64,
        faults_enabled: bool,
        latest_image: &MetadataImage,
    ) -> Vec<PendingRequest> {
        let mut state = self.state.lock();
        (state.now, state.faults_enabled) = (now, faults_enabled);
        for reader in std::mem::take(&mut state.pending_metadata_reads) {
            let mut image = latest_image.clone();
            state.backup_state_entries.iter().for_each(|entry| image.apply(&entry.record()).unwrap());
            drop(reader.send(image));
        }
        std::mem::take(&mut state.pending_requests)
    }

    pub(super) fn faulty_repository(self: &Arc<Self>) -> Repository {
        repository(Arc::clone(self) as _)
    }

    pub(super) fn repository(&self) -> Repository {
        repository(Arc::clone(&self.objects) as _)
    }

    /// A copy of the backup that includes the lost packs, or `None` if no pack was lost.
    pub(super) fn repository_with_lost_packs(&self) -> Option<Repository> {
        let mut objects = Some(self.state.lock().lost_packs.clone()).filter(|lost| !lost.is_empty())?;
        objects.extend(self.objects.objects.lock().clone());

        let store = MemoryStore::default();
        *store.objects.lock() = objects;
        Some(repository(Arc::new(store)))
    }

    /// Deletes the pack at `position`, modulo the number of packs.
    pub(super) fn lose_pack(&self, position: usize) {
        let mut objects = self.objects.objects.lock();
        let key = objects.keys().rev().filter(|key| key.contains("/packs/")).cycle().nth(position).cloned();
        self.state.lock().lost_packs.extend(key.and_then(|key| objects.remove_entry(&key)));
    }

    /// Skews the coordinator's clock. With `is_shared`, the brokers get the same skew, so comparing clocks
    /// cannot detect it, as in a single-node cluster.
    pub(super) fn set_clock_skew(&self, skew_ms: i64, is_shared: bool) {
        let mut state = self.state.lock();
        state.coordinator_clock_skew_ms = skew_ms;
        state.broker_clock_skew_ms = if is_shared { skew_ms } else { 0 };
    }

    pub(super) fn probe(&self) -> BrokerProbe {
        let state = self.state.lock();
        BrokerProbe {
            now: TimestampMs(CLOCK_ORIGIN_MS + state.now + state.broker_clock_skew_ms),
            memory_bytes: None,
        }
    }

    /// While faults are enabled, drops the request and the response with probability `1 / one_in` each.
    fn with_faults<'a, T: Send + 'a>(
        &'a self,
        one_in: usize,
        operation: StoreFuture<'a, T>,
    ) -> StoreFuture<'a, T> {
        let maybe_fail = move || {
            if self.state.lock().faults_enabled && self.rng.lock().one_in(one_in) {
                Err(StoreError { kind: StoreErrorKind::Unavailable, message: "timed out".to_owned() })
            } else {
                Ok(())
            }
        };
        Box::pin(async move {
            maybe_fail()?;
            let result = operation.await;
            maybe_fail().and(result)
        })
    }
}

fn repository(store: Arc<dyn Store>) -> Repository {
    BackupLocation { store, prefix: String::new(), name: "memory".to_owned(), spawner: None }
        .repository(CLUSTER)
}

impl BackupCluster for SimulatedBackupEnv {
    fn now(&self) -> TimestampMs {
        let state = self.state.lock();
        TimestampMs(CLOCK_ORIGIN_MS + state.now + state.coordinator_clock_skew_ms)
    }

    fn monotonic(&self) -> Millis {
        Millis(self.state.lock().now)
    }

    fn nonce(&self) -> u64 {
        self.rng.lock().next_u64()
    }

    fn fresh_image(&self) -> BackupFuture<'_, Arc<MetadataImage>> {
        let (reader, image) = oneshot::channel();
        self.state.lock().pending_metadata_reads.push(reader);
        image.map(|image| Ok(Arc::new(image.unwrap()))).boxed()
    }

    fn call(&self, broker: i32, request: BackupRequest) -> BackupFuture<'_, DescribeClusterResponse> {
        let (reply, response) = oneshot::channel();
        self.state.lock().pending_requests.push((
            broker,
            BackupRequest::from_kafka(&request.wrap()).unwrap(),
            reply,
        ));
        response.map(Result::unwrap).boxed()
    }

    fn commit_change(&self, change: MetadataChange) -> BackupFuture<'_, ()> {
        let MetadataChange::State(entries) = change else { panic!("a backup does not send {change:?}") };
        self.state.lock().backup_state_entries.extend(entries);
        ready(Ok(())).boxed()
    }
}

impl Store for SimulatedBackupEnv {
    fn put<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.with_faults(150, self.objects.put(key, data))
    }

    fn create<'a>(&'a self, key: &'a str, data: Bytes) -> StoreFuture<'a, ()> {
        self.with_faults(25, self.objects.create(key, data))
    }

    fn upload<'a>(&'a self, key: &'a str, source: Arc<dyn UploadSource>) -> StoreFuture<'a, ()> {
        self.with_faults(150, self.objects.upload(key, source))
    }

    fn get<'a>(&'a self, key: &'a str, max_bytes: usize) -> StoreFuture<'a, Bytes> {
        self.with_faults(150, self.objects.get(key, max_bytes))
    }

    fn get_range<'a>(&'a self, key: &'a str, range: Range<u64>) -> StoreFuture<'a, Bytes> {
        self.with_faults(50, self.objects.get_range(key, range))
    }

    fn delete<'a>(&'a self, keys: &'a [String]) -> StoreFuture<'a, ()> {
        self.with_faults(25, self.objects.delete(keys))
    }

    fn list<'a>(&'a self, directory: &'a str) -> StoreFuture<'a, Vec<String>> {
        self.with_faults(150, self.objects.list(directory))
    }

    /// Returns small pages while faults are enabled, to exercise pagination.
    fn list_page<'a>(
        &'a self,
        directory: &'a str,
        after: Option<&'a str>,
        limit: usize,
    ) -> StoreFuture<'a, ObjectPage> {
        let limit = if self.state.lock().faults_enabled { 5 } else { limit };
        self.with_faults(300, self.objects.list_page(directory, after, limit))
    }

    /// While faults are enabled, the budget is so small that a full upload of a log spans several restore
    /// points.
    fn upload_budget_bytes(&self) -> usize {
        if self.state.lock().faults_enabled { 2_000 } else { 1 << 20 }
    }
}
