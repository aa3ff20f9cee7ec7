//! Runs the production backup coordinator against the simulated brokers and a faulty object store. The
//! coordinator publishes restore points, whose record batches are stored in objects called packs.
//!
//! Coordinators crash at random, and two sometimes run concurrently. With some seeds, clocks jump by days or
//! the store loses packs. `checks` restores every restore point, and `downloads` injects disk faults into
//! restores.
//!
//! Linearizable metadata reads and the backup's records in the metadata log are mocked.

mod checks;
mod downloads;
mod environment;
mod losses;

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::pin::pin;
use std::rc::Rc;
use std::sync::Arc;

use futures::FutureExt as _;
use futures::future::{Either, LocalBoxFuture, ready, select};
use ottla_backup::coordinator::{BackupCoordinator, BackupSettings};
use ottla_backup::garbage::GarbageCollection;
use ottla_backup::protocol::{
    BackupCall as _, BackupRequest, EpochsRequest, PauseTransactionsRequest, ProbeRequest,
    ResumeTransactionsRequest, SampleScope, StoreCheckRequest,
};
use ottla_backup::upload::{UploadRequest, upload};
use ottla_backup::{BackupError, PointId};
use ottla_coordinators::group::shard::{CommitOffsets, CommitPartition};
use ottla_wire::messages::DescribeClusterResponse;
use ottla_wire::{ErrorCode, Str, Uuid};

use self::checks::{Expectation, LatestRecordByKey};
use self::environment::{DAY_MS, SimulatedBackupEnv};
use super::{Destination, SimHandle};
use crate::backup::leader::{self, HostedLogs};
use crate::simulation::broker::Broker;
use crate::simulation::checker::{PartitionId, Violation};
use crate::simulation::coordinator::poll_once;
use crate::simulation::topics::{COMPACTED_TOPIC, PARTITIONS, TOPIC};
use crate::simulation::world::SimulatedCluster;

const INTERVAL_MS: i64 = 1_000;
const RETENTION_MS: i64 = 12_000;
/// A group that commits the high watermarks that it sees.
const READER_GROUP: &str = "readers";

pub(super) struct Backups {
    environment: Arc<SimulatedBackupEnv>,
    /// Published restore points that have not been checked yet.
    unchecked: Vec<(PointId, Expectation)>,
    /// The checksum of the restored data of each checked restore point.
    checked: BTreeMap<PointId, u32>,
    high_watermarks: BTreeMap<PartitionId, i64>,
    /// The compacted topic at each sample, with its high watermark.
    compacted_samples: Vec<(i64, LatestRecordByKey)>,
    failure: Option<BackupError>,
    /// Whether a complete restore point without lost packs was published after fault injection stopped.
    has_caught_up: bool,
}

type Shared = Rc<RefCell<Backups>>;

pub(super) fn start(sim: &SimHandle) -> Shared {
    let environment = Arc::new(SimulatedBackupEnv::new(sim.random_below(1 << 30).unsigned_abs()));
    let (unchecked, checked, high_watermarks, compacted_samples, failure, has_caught_up) = Default::default();
    let backups = Rc::new(RefCell::new(Backups {
        environment,
        unchecked,
        checked,
        high_watermarks,
        compacted_samples,
        failure,
        has_caught_up,
    }));

    sim.spawn(run_coordinator(sim.clone(), Rc::clone(&backups), 700));
    sim.spawn(run_coordinator(sim.clone(), Rc::clone(&backups), 15_000));
    (0..PARTITIONS).for_each(|index| sim.spawn(commit_high_watermarks(sim.clone(), index)));
    if sim.random_below(3) == 0 {
        sim.spawn(shift_clocks(sim.clone(), Arc::clone(&backups.borrow().environment)));
    }
    if sim.random_below(3) == 0 {
        sim.spawn(lose_packs(sim.clone(), Arc::clone(&backups.borrow().environment)));
    }

    backups
}

async fn run_coordinator(sim: SimHandle, backups: Shared, pause_ms: usize) {
    let environment = Arc::clone(&backups.borrow().environment);
    let pack_bytes = 500 + sim.random_below(4_000).unsigned_abs();
    let settings =
        BackupSettings { pack_bytes, merge_count: 3, ..BackupSettings::new(INTERVAL_MS, RETENTION_MS) };
    let mut coordinator = BackupCoordinator::new(environment.faulty_repository(), settings);
    while !backups.borrow().has_caught_up {
        sim.sleep(50 + sim.random_below(pause_ms)).await;
        let expectation = Expectation::now(&sim, &backups.borrow());
        let crash = sim.sleep(if sim.fault_one_in(12) { sim.random_below(300) } else { 600_000 });
        let Either::Left((point, _)) =
            select(pin!(coordinator.create_restore_point(&*environment)), pin!(crash)).await
        else {
            continue;
        };
        let point = point.inspect_err(|error| backups.borrow_mut().record_error(error));
        let Ok(point) = point else { continue };
        tracing::info!(at = sim.0.now.get(), taken.id = ?point.id, taken.problem = ?point.problem, "a point is published");
        backups.borrow_mut().unchecked.push((point.id, expectation));

        if let Some(collection) = point.garbage_collection {
            sim.spawn(collect_garbage(sim.clone(), Rc::clone(&backups), collection));
        }
        if let Some(audit) = coordinator.next_audit() {
            match audit.run().await {
                Ok(report) => coordinator.repair(report),
                Err(error) => backups.borrow_mut().record_error(&error),
            }
        }
    }
}

/// Runs a garbage collection, interleaved with new restore points and other collections. It may crash after
/// any step.
async fn collect_garbage(sim: SimHandle, backups: Shared, mut collection: GarbageCollection) {
    sim.sleep(sim.random_below(2_000)).await;
    while !collection.is_finished() && !sim.fault_one_in(100) {
        collection.step().await.unwrap_or_else(|error| backups.borrow_mut().record_error(&error));
        sim.sleep(sim.random_below(30)).await;
    }
}

async fn shift_clocks(sim: SimHandle, environment: Arc<SimulatedBackupEnv>) {
    while sim.0.faults_enabled.get() {
        environment.set_clock_skew((sim.random_below(3) - 1) * DAY_MS, sim.random_below(2) == 0);
        sim.sleep(500 + sim.random_below(8_000)).await;
    }
    environment.set_clock_skew(0, true);
}

async fn lose_packs(sim: SimHandle, environment: Arc<SimulatedBackupEnv>) {
    while sim.0.faults_enabled.get() {
        environment.lose_pack(usize::try_from(sim.random_below(100)).unwrap());
        sim.sleep(500 + sim.random_below(8_000)).await;
    }
}

async fn commit_high_watermarks(sim: SimHandle, partition: i32) {
    let mut committed = 0;
    while sim.0.faults_enabled.get() {
        sim.sleep(10 + sim.random_below(40)).await;
        let read = move |broker: &mut Broker, _| {
            ready(
                broker
                    .partitions
                    .find(TOPIC, partition)
                    .map(|replica| replica.high_watermark().0)
                    .ok_or(ErrorCode::NotLeaderOrFollower),
            )
        };
        let offset = sim.call(Destination::Leader(TOPIC.into(), partition), false, read).await.unwrap_or(0);

        if offset > committed {
            let topic = TOPIC.into();
            let metadata = Str::default();
            let commit = CommitOffsets {
                group: READER_GROUP.into(),
                member_id: Str::default(),
                instance_id: None,
                generation: -1,
                retention_ms: None,
                supports_member_epochs: true,
                partitions: vec![CommitPartition {
                    topic,
                    topic_id: Uuid::ZERO,
                    partition,
                    offset,
                    leader_epoch: -1,
                    metadata,
                }],
            };
            drop(sim.run_on_coordinator(|shard, context| shard.commit(commit, context)).await);
            committed = offset;
        }
    }
}

impl Backups {
    /// Fails the test on corruption or rejection errors. Neither should occur, because the store loses only
    /// packs and has a single writing cluster.
    fn record_error(&mut self, error: &BackupError) {
        if matches!(error, BackupError::Damaged(_) | BackupError::Refused(_)) {
            self.failure = Some(error.clone());
        }
    }
}

fn handle(
    broker: &Broker,
    backups: &Shared,
    request: BackupRequest,
) -> LocalBoxFuture<'static, DescribeClusterResponse> {
    let partitions = Arc::clone(&broker.partitions);
    let image = Arc::clone(&broker.image);
    if let (BackupRequest::Sample(SampleScope::Data), Some(compacted)) =
        (&request, partitions.find(COMPACTED_TOPIC, 0))
    {
        backups.borrow_mut().compacted_samples.extend(checks::sample_leader(&compacted));
    }

    let logs = HostedLogs {
        received_at: partitions.context().now(),
        partitions,
        image,
        pause: || ready(()).boxed(),
        sleep: |_| std::future::pending().boxed(),
    };
    let transactions = Arc::clone(&broker.transactions.coordinator);
    let repository = backups.borrow().environment.faulty_repository();
    let probe = backups.borrow().environment.probe();

    let mut response = Box::pin(async move {
        match request {
            BackupRequest::Sample(scope) => SampleScope::respond(&Ok(logs.sample(scope))),
            // Pauses transaction completion while the restore point's offsets are sampled.
            BackupRequest::Hold(PauseTransactionsRequest { nonce, duration_ms }) => {
                PauseTransactionsRequest::respond(&Ok(leader::pause_transactions(
                    &transactions,
                    nonce,
                    duration_ms,
                )
                .await))
            }
            BackupRequest::Release(ResumeTransactionsRequest { nonce }) => {
                ResumeTransactionsRequest::respond(&Ok(
                    leader::resume_transactions(&transactions, nonce).await
                ))
            }
            BackupRequest::Epochs(query) => EpochsRequest::respond(&Ok(logs.epochs(&query.0))),
            BackupRequest::Upload(request) => {
                UploadRequest::respond(&upload(&repository, &logs, request).await)
            }
            BackupRequest::Probe(_) => ProbeRequest::respond(&Ok(probe)),
            BackupRequest::CheckStore(request) => {
                StoreCheckRequest::respond(&Ok(repository.check_store(&request).await.err()))
            }
            other => panic!("a backup does not send {other:?}"),
        }
    });

    // Poll once now, so that the request is submitted to the coordinator shards on this node's clock.
    poll_once(&mut response).map_or_else(|| response as _, |response| ready(response).boxed_local())
}

impl SimulatedCluster {
    /// Updates the backup coordinators' clock and metadata, delivers their requests, and checks new restore
    /// points.
    pub(super) fn serve_backups(&mut self, sim: &SimHandle) -> Result<(), Violation> {
        let Some(shared) = self.client.actors.backups.clone() else { return Ok(()) };
        let mut backups = shared.borrow_mut();
        backups.high_watermarks = self.checker.max_high_watermarks();

        for (id, request, reply) in
            backups.environment.advance(self.now, self.faults_enabled, &self.checker.latest_image)
        {
            let task_sim = sim.clone();
            let shared = Rc::clone(&shared);
            sim.spawn(async move {
                task_sim.sleep(task_sim.random_below(if task_sim.fault_one_in(25) { 600 } else { 40 })).await;
                let response = task_sim.call(Destination::Broker(id), false, move |broker, _| {
                    handle(broker, &shared, request).map(Ok)
                });
                drop(reply.send(response.await.map_err(BackupError::unavailable)));
            });
        }

        backups.failure.take().map_or(Ok(()), |failure| Err(format!("the backup fails: {failure}")))?;
        for (id, expectation) in std::mem::take(&mut backups.unchecked) {
            backups.check_up_to(id, &expectation, &sim.0.transaction_model.borrow(), &mut self.checker)?;
        }
        Ok(())
    }

    /// Returns the reason why the backup has not caught up since fault injection stopped, if any.
    pub(in crate::simulation) fn backup_unconverged(&self) -> Option<String> {
        let backups = self.client.actors.backups.as_ref()?.borrow();
        let all_have_leaders = self
            .checker
            .latest_image
            .topics
            .iter()
            .flat_map(|topic| topic.partitions.values())
            .all(|partition| partition.leader >= 0);
        (all_have_leaders && !backups.has_caught_up)
            .then(|| "the backup has no complete point with all its packs since the faults".to_owned())
    }
}
