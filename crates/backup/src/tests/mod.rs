//! The coordinator, uploads and restores together, with a fake cluster and a store in memory.

mod backlogs;
mod clocks;
mod cluster;
mod consistency;
mod damage;
mod damage_record;
mod fallback;
#[allow(clippy::disallowed_methods, reason = "the fixture is a directory of real files")]
mod format;
mod gaps;
mod generated;
mod import;
mod losses;
mod messages;
mod naming;
mod objects;
mod outdated;
mod recovery;
mod scale;
mod stalls;
mod store;
mod store_checks;

use std::path::Path;
use std::sync::Arc;

use bytes::Bytes;
use futures::executor::block_on;
use ottla_log::testing::FaultyDisk;
use ottla_log::{AbortedTxn, Offset, TimestampMs};
use ottla_wire::batch::batches;

use self::cluster::{ClusterState, FakeCluster, FakeLog, key};
use self::store::TestStore;
use crate::coordinator::{BackupCoordinator, BackupSettings, PublishedPoint};
use crate::garbage::GarbageCollection;
use crate::protocol::ProblemKind;
use crate::restore::{RestoreOptions, RestorePlan, restore_log};
use crate::{BackupError, BackupLocation, Catalog, PointId, Repository, RestorePointSelector};

const INTERVAL_MS: i64 = 5000;
const RESTORE_OPTIONS: RestoreOptions =
    RestoreOptions { now: TimestampMs(1_900_000_000_000), retention_hold_ms: 1000, allows_damaged: false };

/// Retains eight restore points, with a catalog (index snapshot) at every second one.
fn settings() -> BackupSettings {
    BackupSettings::new(INTERVAL_MS, 8 * INTERVAL_MS)
}

/// A cluster with a topic `t`, and its backup.
struct BackupFixture {
    store: Arc<TestStore>,
    repository: Repository,
    cluster: FakeCluster,
    coordinator: BackupCoordinator,
}

impl BackupFixture {
    fn new(partitions: i32, settings: BackupSettings) -> Self {
        let store = Arc::new(TestStore::default());
        let location = BackupLocation {
            store: store.clone(),
            prefix: String::new(),
            name: "memory".into(),
            spawner: None,
        };

        let repository = location.repository("source");
        let cluster = FakeCluster::new(repository.clone(), partitions);
        Self { store, cluster, coordinator: BackupCoordinator::new(repository.clone(), settings), repository }
    }

    fn state(&mut self) -> &mut ClusterState {
        self.cluster.state.get_mut()
    }

    /// The log of `t-0`.
    fn log(&mut self) -> &mut FakeLog {
        self.state().log(0)
    }

    /// Advances the clock by one interval, creates a restore point, and collects garbage if that is due.
    fn try_create_point(&mut self) -> Result<PublishedPoint, BackupError> {
        self.state().advance(INTERVAL_MS);
        let mut point = block_on(self.coordinator.create_restore_point(&self.cluster))?;
        point.garbage_collection.take().map_or(Ok(()), |collection| block_on(collect_garbage(collection)))?;
        Ok(point)
    }

    /// Creates a restore point and asserts that it is complete.
    #[track_caller]
    fn create_point(&mut self) -> PointId {
        let published = self.try_create_point().unwrap();
        assert_eq!(published.problem, None);
        published.id
    }

    fn append_and_create_point(&mut self, value: &str) -> PointId {
        self.log().append(value);
        self.create_point()
    }

    fn create_points(&mut self, points: usize) {
        for _ in 0..points {
            self.create_point();
        }
    }

    /// Restarts the coordinator, which discards its in-memory state.
    fn restart(&mut self) {
        self.coordinator = BackupCoordinator::new(self.repository.clone(), settings());
    }

    fn problem_kinds(&self) -> Vec<ProblemKind> {
        self.coordinator.problems().into_keys().collect()
    }

    fn newest_catalog(&self) -> Catalog {
        block_on(self.repository.newest_catalog()).unwrap()
    }

    fn plan(&self, selector: RestorePointSelector) -> Result<RestorePlan, BackupError> {
        let catalog = block_on(self.repository.choose(selector))?.catalog;
        block_on(self.repository.plan_cluster(&catalog, RESTORE_OPTIONS))
    }

    #[track_caller]
    fn restored_records(&self, selector: RestorePointSelector) -> String {
        self.records(&self.plan(selector).unwrap())
    }

    /// The committed records of `t-0` as `offset:value`. The store and the downloaded log must agree.
    fn records(&self, plan: &RestorePlan) -> String {
        let plan = &plan.partitions[&key(0)];
        let disk = Arc::new(FaultyDisk::in_memory());
        let log = block_on(restore_log(
            &self.repository,
            plan,
            (disk, Path::new("/logs/t-0")),
            RESTORE_OPTIONS.now,
        ))
        .unwrap();
        assert_eq!(log.start_offset()..log.end_offset(), plan.offsets);
        assert_eq!(log.first_open_txn_offset(), None);

        let mut remote = Vec::new();
        let mut local = Vec::new();
        for offset in (plan.offsets.start.0..plan.offsets.end.0).map(Offset) {
            let slice = block_on(plan.read(&self.repository, offset, None)).unwrap();
            remote.extend(committed_record(offset, &slice.batches, &slice.aborted));
            let records = log.read(offset, 1, Offset::MAX, true).unwrap().records.read().unwrap();
            local.extend(committed_record(
                offset,
                &records,
                &log.aborted_transactions(offset, offset.plus(1)).unwrap(),
            ));
        }

        assert_eq!(remote, local);
        local.join(" ")
    }
}

async fn collect_garbage(mut collection: GarbageCollection) -> Result<(), BackupError> {
    while !collection.is_finished() {
        collection.step().await?;
    }
    Ok(())
}

/// The record at this offset, if a `read_committed` consumer gets it.
fn committed_record(offset: Offset, records: &Bytes, aborted: &[AbortedTxn]) -> Option<String> {
    let batch = batches(records).next()?.unwrap();
    let is_aborted = aborted.iter().any(|transaction| {
        transaction.producer_id == batch.header.producer_id && transaction.first_offset <= offset
    });
    let value = batch.records().unwrap().next()?.unwrap().value?;
    (batch.header.base_offset == offset.0 && !batch.header.is_control() && !is_aborted)
        .then(|| format!("{offset}:{}", String::from_utf8_lossy(&value)))
}

const NEWEST: RestorePointSelector = RestorePointSelector { time: None, allows_partial: false };

fn at(point: PointId) -> RestorePointSelector {
    RestorePointSelector { time: Some(point.time), ..NEWEST }
}

#[track_caller]
fn assert_fails<T>(result: Result<T, BackupError>, parts: &[&str]) {
    let message = result.map(drop).unwrap_err().to_string();
    assert!(parts.iter().all(|part| message.contains(part)), "{message:?} lacks one of {parts:?}");
}
