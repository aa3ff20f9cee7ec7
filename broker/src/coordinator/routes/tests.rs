//! Coordinator requests during leadership changes.

use std::time::Duration;

use bytes::Bytes;
use futures::FutureExt as _;
use ottla_common::clock;
use ottla_coordinators::runtime::{Job, StateLog as _};
use ottla_coordinators::testing::{Counters, SETTINGS};
use ottla_log::Offset;
use ottla_log::disk::{Disk, StdDisk};
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::records::metadata::{ConfigRecord, PartitionChangeRecord, PartitionRecord, TopicRecord};
use tokio::sync::Notify;

use super::*;
use crate::config::Config;
use crate::coordinator::task::on_tokio;
use crate::partition::{LeaderBounds, LogDirectory, ProduceError};
use crate::storage::FileSystem;

const TOPIC_ID: Uuid = Uuid::from_bytes([7; 16]);

/// A partition of a coordinator's topic.
struct Fixture {
    _dir: tempfile::TempDir,
    image: MetadataImage,
    partitions: Arc<ReplicaManager>,
}

impl Fixture {
    /// This node leads the partition, under epoch 0.
    fn new(replicas: &[i32]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let path = dir.path().to_owned();
        let config =
            Config::from_overrides(&[("log.dirs", path.to_str().unwrap()), ("node.id", "1")]).unwrap();
        let disk: Arc<dyn Disk> = Arc::new(StdDisk);
        let file_system = FileSystem::new(Arc::clone(&disk), &path, Some(0));
        let directory = LogDirectory::new(path, TOPIC_ID, disk, file_system, Arc::new(Notify::new()));

        let mut image = MetadataImage::empty("cluster".into());
        let topic = TopicRecord { name: Counters::TOPIC.into(), topic_id: TOPIC_ID, ..Default::default() };
        image.apply(&topic.into()).unwrap();
        let (replicas, isr, directories) =
            (replicas.to_vec(), replicas.to_vec(), vec![Uuid::ZERO; replicas.len()]);
        let record = PartitionRecord {
            partition_id: 0,
            topic_id: TOPIC_ID,
            replicas,
            isr,
            directories,
            leader: 1,
            leader_epoch: 0,
            ..Default::default()
        };
        image.apply(&record.into()).unwrap();

        let config = Arc::new(config);
        let partitions =
            ReplicaManager::load(Arc::clone(&config), vec![directory], &image, clock::now()).unwrap();
        partitions.apply(&MetadataImage::empty("cluster".into()), &image, clock::now());
        Self { _dir: dir, image, partitions }
    }

    /// Sets `min.insync.replicas=2`, and this ISR.
    fn set_isr(&mut self, isr: &[i32]) {
        let old = self.image.clone();
        let min_isr = ConfigRecord {
            resource_type: 2,
            resource_name: Counters::TOPIC.into(),
            name: "min.insync.replicas".into(),
            value: Some("2".into()),
            ..Default::default()
        };
        let change = PartitionChangeRecord {
            partition_id: 0,
            topic_id: TOPIC_ID,
            isr: Some(isr.to_vec()),
            ..Default::default()
        };

        self.image.apply(&min_isr.into()).unwrap();
        self.image.apply(&change.into()).unwrap();
        self.partitions.apply(&old, &self.image, clock::now());
    }

    /// Elects a leader, which raises the epoch.
    fn elect(&mut self, leader: i32) {
        let old = self.image.clone();
        let change =
            PartitionChangeRecord { partition_id: 0, topic_id: TOPIC_ID, leader, ..Default::default() };
        self.image.apply(&change.into()).unwrap();
        self.partitions.apply(&old, &self.image, clock::now());
    }

    fn apply_to(&self, coordinator: &Coordinator<Counters>) {
        coordinator.apply(&Arc::new(self.image.clone()), &self.partitions);
    }
}

/// A coordinator with slow background commands. Each records its sum, unless the counter has changed in the
/// meantime.
fn coordinator() -> Coordinator<Counters> {
    let slow_command = |sum: i64| {
        let record = move |counters: &mut Counters, _: &mut WriteContext<Counters>| {
            if counters.numbers.get(&b"a"[..]) == Some(&sum) {
                *counters.numbers.entry("noted".into()).or_default() += sum;
            }
        };
        tokio::time::sleep(Duration::from_millis(300))
            .map(move |()| Box::new(record) as Job<Counters>)
            .boxed()
    };
    Coordinator::new(1, (), SETTINGS, on_tokio(slow_command))
}

async fn wait_until(condition: impl AsyncFn() -> bool) {
    let wait = async {
        while !condition().await {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(Duration::from_secs(30), wait).await.unwrap();
}

fn add(coordinator: &Coordinator<Counters>) -> ReplyFuture<i64> {
    coordinator.execute("a", |counters, context| counters.add("a", 1, context))
}

async fn list_counters(coordinator: &Coordinator<Counters>) -> Result<Vec<i64>, ErrorCode> {
    coordinator.list(|counters, _| counters.numbers.values().copied().collect()).await
}

fn batch(base: i64, epoch: i32, records: usize) -> Bytes {
    let mut batch = BatchBuilder::new(base).leader_epoch(epoch);
    (0..records).for_each(|_| batch.push(Record { key: Some("k".into()), ..Record::default() }));
    batch.build()
}

#[tokio::test]
async fn rejects_requests_while_loading_and_after_stop() {
    let fixture = Fixture::new(&[1]);
    let coordinator = coordinator();
    assert_eq!(
        (add(&coordinator).await, list_counters(&coordinator).await),
        (Err(ErrorCode::NotCoordinator), Ok(vec![]))
    );

    for sum in 1..3 {
        fixture.apply_to(&coordinator);
        assert!(!coordinator.is_loaded());
        let (added, listed) = tokio::join!(add(&coordinator), list_counters(&coordinator));
        assert_eq!([added.err(), listed.err()], [Some(ErrorCode::CoordinatorLoadInProgress); 2]);

        wait_until(async || coordinator.is_loaded()).await;
        assert_eq!((add(&coordinator).await, list_counters(&coordinator).await), (Ok(sum), Ok(vec![sum])));

        coordinator.stop();
        assert_eq!(add(&coordinator).await, Err(ErrorCode::NotCoordinator));
    }
}

#[tokio::test]
async fn slow_commands_do_not_block_requests_and_stale_results_are_dropped() {
    let fixture = Fixture::new(&[1]);
    let coordinator = coordinator();
    fixture.apply_to(&coordinator);
    wait_until(async || coordinator.is_loaded()).await;

    assert_eq!(tokio::join!(add(&coordinator), add(&coordinator)), (Ok(1), Ok(2)));
    wait_until(async || list_counters(&coordinator).await.is_ok_and(|numbers| numbers.len() == 2)).await;
    assert_eq!(list_counters(&coordinator).await, Ok(vec![2, 2]));
}

#[tokio::test]
async fn below_min_isr_a_new_coordinator_is_loaded_and_serves_only_reads() {
    let mut fixture = Fixture::new(&[1, 2]);
    let partition = fixture.partitions.find(Counters::TOPIC, 0).unwrap();
    let mut unreplicated = BatchBuilder::new(0);
    let (key, value) = Counters::encode(&("a".into(), 5)).unwrap();
    unreplicated.push(Record { key: Some(key), value, ..Record::default() });
    PartitionLog { partition, start_epoch: LeaderEpoch(0) }.append(unreplicated.build(), None).unwrap();

    let coordinator = coordinator();
    fixture.apply_to(&coordinator);
    wait_until(async || coordinator.is_loaded()).await;
    assert_eq!(list_counters(&coordinator).await, Err(ErrorCode::CoordinatorLoadInProgress));

    fixture.set_isr(&[1]);
    assert_eq!(list_counters(&coordinator).await, Ok(vec![5]));
    assert_eq!(add(&coordinator).await, Err(ErrorCode::CoordinatorLoadInProgress));
}

/// Removing replicas raises the epoch, too.
#[tokio::test]
async fn reloads_after_a_leader_change_but_not_after_an_epoch_bump() {
    let mut fixture = Fixture::new(&[1, 2]);
    let coordinator = coordinator();
    fixture.apply_to(&coordinator);
    wait_until(async || coordinator.is_loaded()).await;

    let task = || coordinator.hosted.lock().get(&0).map(|hosted| Arc::clone(&hosted.progress));
    let first = task().unwrap();
    let waiting = add(&coordinator);
    let mut elect = |leader| {
        fixture.elect(leader);
        fixture.apply_to(&coordinator);
    };

    elect(1);
    assert!(Arc::ptr_eq(&first, &task().unwrap()), "leadership was uninterrupted");

    elect(2);
    assert!(task().is_none());
    assert_eq!(waiting.await, Err(ErrorCode::NotCoordinator));

    elect(1);
    assert!(!Arc::ptr_eq(&first, &task().unwrap()), "another coordinator has written since");
}

/// A high watermark above a commit does not confirm it, once the log may have records of another coordinator
/// (KAFKA-20634).
#[tokio::test]
async fn records_from_another_coordinator_do_not_confirm_a_write() {
    let mut fixture = Fixture::new(&[1, 2]);
    let partition = fixture.partitions.find(Counters::TOPIC, 0).unwrap();
    let log = PartitionLog { partition: Arc::clone(&partition), start_epoch: LeaderEpoch(0) };
    assert_eq!((log.append(batch(0, 0, 1), None), log.committed()), (Ok(1), Some(0)));
    fixture.elect(1);
    assert_eq!((log.append(batch(0, 0, 1), None), log.committed()), (Ok(2), Some(0)), "still the leader");

    fixture.elect(2);
    let epoch = partition.leadership().epoch;
    partition.truncate_to_leader(epoch, (LeaderEpoch(-1), Offset(0)), clock::now()).unwrap();
    fixture.partitions.checkpoint_truncations();
    let leader = LeaderBounds { high_watermark: Offset(5), log_start: Offset(0) };
    partition.append_as_follower(epoch, Offset(0), batch(0, epoch, 5), leader, clock::now()).unwrap();
    assert_eq!(partition.high_watermark(), Offset(5));
    assert_eq!(log.committed(), None);
    assert!(!log.wait_committed(1).await);

    fixture.elect(1);
    assert_eq!(log.committed(), None, "leader again, but its records were truncated");
    assert_eq!(log.append(batch(0, 0, 1), None), Err(ErrorCode::NotCoordinator));
}

#[tokio::test]
async fn adopts_the_new_epoch_after_an_unobserved_leader_change() {
    let mut fixture = Fixture::new(&[1, 2]);
    let coordinator = coordinator();
    fixture.apply_to(&coordinator);
    wait_until(async || coordinator.is_loaded()).await;

    let unseen =
        PartitionChangeRecord { partition_id: 0, topic_id: TOPIC_ID, leader: 2, ..Default::default() };
    fixture.image.apply(&unseen.into()).unwrap();
    fixture.elect(1);
    fixture.apply_to(&coordinator);

    assert_eq!(coordinator.log_of("any").unwrap().start_epoch, LeaderEpoch(2));
}

/// Runs `write` on a worker that has just woken a task. The worker then blocks, as on a stalled disk.
async fn assert_the_woken_task_runs(write: impl Future<Output = ()> + Send + 'static) {
    let (ran, has_run) = std::sync::mpsc::channel();
    let blocked = tokio::spawn(async move {
        // Like a woken task, a new one goes to this worker's LIFO slot.
        tokio::spawn(async move { ran.send(()) });
        write.await;
        has_run.recv_timeout(Duration::from_secs(30))
    });
    assert_eq!(blocked.await.unwrap(), Ok(()));
}

#[tokio::test(flavor = "multi_thread", worker_threads = 2)]
async fn a_blocked_write_does_not_delay_an_earlier_response() {
    let fixture = Fixture::new(&[1]);
    let partition = fixture.partitions.find(Counters::TOPIC, 0).unwrap();
    let log = || PartitionLog { partition: Arc::clone(&partition), start_epoch: LeaderEpoch(0) };
    let appending = log();
    let deleting = log();

    assert_the_woken_task_runs(async move { assert_eq!(appending.append(batch(0, 0, 1), None), Ok(1)) })
        .await;
    assert_the_woken_task_runs(async move { deleting.delete_before(1) }).await;
    assert_the_woken_task_runs(async move {
        let marker = partition.append_unless_blocked(|_| Err(ProduceError::NotLeader)).await;
        assert!(matches!(marker, Err(ProduceError::NotLeader)));
    })
    .await;
}
