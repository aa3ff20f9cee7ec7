//! Tests of log directory moves, including disk failures and power loss.

mod disk_failures;
mod log_changes;
mod power_loss;

use std::fs;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, Instant};

use bytes::Bytes;
use ottla_common::clock::Millis;
use ottla_log::cleaner::{CleanerBuffers, Unthrottled};
use ottla_log::disk::Disk;
use ottla_log::testing::FaultyDisk;
use ottla_log::{AppendOrigin, LeaderEpoch, Offset, TimestampMs};
use ottla_quorum::MetadataImage;
use ottla_wire::batch::{BatchBuilder, Record, batches};
use ottla_wire::records::metadata::{PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_wire::{ErrorCode, Records, Uuid};
use tempfile::TempDir;
use tokio::sync::Notify;

use super::copy::MoveOutcome;
use super::*;
use crate::config::Config;
use crate::partition::{BrokerContext, LeaderBounds, ReplicaManager, RequiredAcks};
use crate::storage::FileSystem;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);
const NODE: i32 = 1;
const NOW: TimestampMs = TimestampMs(1_000);
const PRODUCER: i64 = 9;

/// A broker's partitions over three directories of one disk.
struct Fixture {
    dir: TempDir,
    disk: FaultyDisk,
    config: Arc<Config>,
    image: MetadataImage,
    partitions: Arc<ReplicaManager>,
    expected: Vec<String>,
}

fn name() -> TopicPartition {
    TopicPartition::new("t", 0)
}

fn id(directory: usize) -> Uuid {
    Uuid::from_bytes([u8::try_from(directory + 1).unwrap(); 16])
}

impl Fixture {
    /// Creates `t-0` in `d0`.
    fn new(overrides: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths: Vec<String> =
            (0..3).map(|at| dir.path().join(format!("d{at}")).display().to_string()).collect();
        for path in paths.iter() {
            fs::create_dir(path).unwrap();
        }
        let text = paths.join(",");
        let all = [&[("log.dirs", &*text), ("log.segment.bytes", "1048576")], overrides].concat();
        let config = Arc::new(Config::from_overrides(&all).unwrap());

        let mut image = MetadataImage::empty("cluster".into());
        image.apply(&TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() }.into()).unwrap();
        let record = PartitionRecord {
            topic_id: TOPIC,
            partition_id: 0,
            replicas: vec![NODE],
            isr: vec![NODE],
            leader: NODE,
            leader_epoch: 0,
            directories: vec![id(0)],
            ..Default::default()
        };
        image.apply(&record.into()).unwrap();

        let disk = FaultyDisk::new(dir.path()).unwrap();
        let partitions = load(&dir, &disk, &config, &image);
        Self { dir, disk, config, image, partitions, expected: Vec::new() }
    }

    fn path(&self, directory: usize) -> String {
        self.dir.path().join(format!("d{directory}")).display().to_string()
    }

    fn partition(&self) -> Arc<Partition> {
        self.partitions.get(&name()).unwrap()
    }

    /// Appends one record, and flushes it with `flush.messages=1`. Returns whether that succeeded.
    fn append(&mut self) -> bool {
        let partition = self.partition();
        let value = format!("{}-{}", self.expected.len(), "x".repeat(400));
        let sequence = i32::try_from(self.expected.len()).unwrap();
        let mut batch = BatchBuilder::new(0).producer(PRODUCER, 0, sequence);
        batch.push(Record { timestamp: NOW.0, value: Some(Bytes::from(value.clone())), ..Record::default() });

        if partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, NOW).is_err() {
            return false;
        }
        self.expected.push(value);
        partition
            .leadership()
            .durable_acks
            .then(|| partition.flush(NOW))
            .is_none_or(|flushed| flushed.is_ok())
    }

    fn move_to(&self, directory: usize) -> Result<(), MoveError> {
        self.partitions.move_to(&self.image, &name(), &self.path(directory), NOW)
    }

    fn step(&self) -> Option<MoveOutcome> {
        let moving = self.partitions.moves.get(&name())?;
        Some(self.partitions.run_move_step(&moving, NOW, ottla_common::clock::monotonic()))
    }

    /// Applies the reported directory assignments to the metadata, as the controller would.
    fn confirm_assignments(&mut self) {
        for (topic_id, partition_id, directory) in self.partitions.unreported_dir_assignments(&self.image) {
            let old = self.image.clone();
            let replicas = old.partition("t", partition_id).unwrap().replicas.len();
            let directories = Some([vec![directory], vec![id(2); replicas - 1]].concat());
            let record = PartitionChangeRecord { topic_id, partition_id, directories, ..Default::default() };
            self.image.apply(&record.into()).unwrap();
            self.partitions.apply(&old, &self.image, NOW);
        }
    }

    fn apply(&mut self, record: PartitionChangeRecord) {
        let old = self.image.clone();
        let partition_id = record.partition_id.max(0);
        self.image.apply(&PartitionChangeRecord { topic_id: TOPIC, partition_id, ..record }.into()).unwrap();
        self.partitions.apply(&old, &self.image, NOW);
    }

    /// Runs the move and confirms its assignment, with an append every `append_every` steps. Returns whether
    /// the move finished.
    fn finish(&mut self, append_every: usize) -> bool {
        for at in 0..300 {
            if self.step().is_none() {
                return true;
            }
            self.confirm_assignments();
            if append_every > 0 && at % append_every == 0 {
                self.append();
            }
        }
        false
    }

    /// The values of all records in the partition.
    fn values(&self) -> Vec<String> {
        values(&self.partition())
    }

    /// Names in a directory, without checkpoints.
    fn names(&self, directory: usize) -> Vec<String> {
        let entries = fs::read_dir(self.path(directory)).unwrap().map(|entry| entry.unwrap());
        let mut names: Vec<String> = entries
            .filter(|entry| entry.path().is_dir())
            .map(|entry| entry.file_name().to_string_lossy().into_owned())
            .collect();
        names.sort();
        names
    }

    /// Every file of a directory, with its size.
    fn files(&self, directory: usize) -> Vec<String> {
        let below = self.names(directory).into_iter().flat_map(|name| {
            let entries = fs::read_dir(format!("{}/{name}", self.path(directory))).unwrap();
            entries.map(move |entry| {
                let entry = entry.unwrap();
                let file = entry.file_name().to_string_lossy().into_owned();
                let len = entry.metadata().unwrap().len();
                format!("d{directory}/{name}/{file} {len}")
            })
        });
        below.collect()
    }

    fn reload(&mut self) {
        self.partitions = load(&self.dir, &self.disk, &self.config, &self.image);
    }

    fn stop_and_start(&mut self) {
        self.partitions.close(1, 1, NOW);
        self.reload();
        assert!(self.partitions.directories().iter().all(|directory| !directory.is_offline()));
    }

    fn is_stored_in(&self, directory: usize) -> bool {
        self.partition().directory().id() == id(directory)
    }
}

fn load(
    dir: &TempDir,
    disk: &FaultyDisk,
    config: &Arc<Config>,
    image: &MetadataImage,
) -> Arc<ReplicaManager> {
    let failures = Arc::new(Notify::new());
    let directories = (0..3).map(|at| {
        let path: PathBuf = dir.path().join(format!("d{at}"));
        let disk: Arc<dyn Disk> = Arc::new(disk.clone());
        let file_system = FileSystem::new(Arc::clone(&disk), &path, Some(0));
        LogDirectory::new(path, id(at), disk, file_system, Arc::clone(&failures))
    });

    // Background flushes are dropped, because the tests flush explicitly.
    let quotas = crate::quota::ReplicationQuotas::new(&config.replication);
    let context = BrokerContext::new(NODE, 30_000, Arc::clone(&image.cluster))
        .with_background(drop)
        .with_replication_quotas(quotas);
    ReplicaManager::load_in(Arc::new(context), Arc::clone(config), directories.collect(), image, NOW).unwrap()
}

fn values(partition: &Partition) -> Vec<String> {
    let mut at = partition.log_start_offset();
    let mut all = Vec::new();
    while at < partition.log_end_offset() {
        let slice = partition.read_log(|log| log.read(at, 1 << 20, log.end_offset(), true)).unwrap().unwrap();
        let bytes = match slice.records {
            Records::Bytes(bytes) => bytes,
            Records::Region(region) => {
                let mut bytes = vec![0; region.len];
                std::os::unix::fs::FileExt::read_exact_at(&*region.file, &mut bytes, region.position)
                    .unwrap();
                bytes.into()
            }
        };

        for batch in batches(&bytes) {
            let batch = batch.unwrap();
            batch.verify_crc().unwrap();
            let records = batch.records().unwrap().map(|record| record.unwrap().value.unwrap());
            all.extend(records.map(|value| String::from_utf8(value.to_vec()).unwrap()));
        }
        at = slice.next_offset;
    }
    all
}

#[test]
fn a_partition_moves_while_it_is_written_to() {
    let mut fixture = Fixture::new(&[]);
    for _ in 0..50 {
        assert!(fixture.append());
    }

    fixture.move_to(1).unwrap();
    assert!(fixture.names(1)[0].starts_with("t-0.") && fixture.names(1)[0].ends_with("-future"));
    assert!(fixture.partition().is_cleaning_paused());
    let future = &fixture.partitions.future_replicas()[0];
    assert_eq!((future.end, future.directory.id()), (Offset::ZERO, id(1)));

    assert!(fixture.finish(3));
    assert!(fixture.is_stored_in(1) && !fixture.partition().is_cleaning_paused());
    assert!(fixture.append());
    assert_eq!(fixture.values(), fixture.expected);
    assert_eq!(fixture.partition().high_watermark(), fixture.partition().log_end_offset());
    assert_eq!(fixture.names(1), ["t-0"]);
    assert!(fixture.names(0)[0].ends_with("-delete"));
    assert!(fixture.partitions.future_replicas().is_empty());
    let producers = fixture.partition().active_producers().unwrap();
    assert_eq!(usize::try_from(producers[0].last_sequence).unwrap(), fixture.expected.len() - 1);
    let hosted: Vec<_> =
        fixture.partitions.directories().iter().map(|directory| directory.partition_count()).collect();
    assert_eq!(hosted, [0, 1, 0]);

    fixture
        .partitions
        .directories()
        .iter()
        .for_each(|directory| fixture.partitions.remove_deleted(directory, Millis(i64::MAX)));
    assert_eq!(fixture.names(0), Vec::<String>::new());

    fixture.stop_and_start();
    assert!(fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn the_assignment_is_confirmed_before_the_swap() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    assert!(fixture.partitions.unreported_dir_assignments(&fixture.image).is_empty());

    for _ in 0..20 {
        fixture.step();
        fixture.append();
    }
    assert!(fixture.is_stored_in(0));
    assert_eq!(fixture.partitions.unreported_dir_assignments(&fixture.image), [(TOPIC, 0, id(1))]);

    fixture.confirm_assignments();
    assert!(
        fixture.partitions.unreported_dir_assignments(&fixture.image).is_empty(),
        "the assignment is not reverted"
    );
    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
}

#[test]
fn moving_back_cancels_a_move_and_a_new_target_replaces_it() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    (0..5).for_each(|_| _ = fixture.step());
    fixture.confirm_assignments();

    fixture.move_to(0).unwrap();
    assert!(fixture.step().is_none() && fixture.is_stored_in(0) && !fixture.partition().is_cleaning_paused());
    assert!(fixture.names(1)[0].ends_with("-delete"));
    assert_eq!(
        fixture.partitions.unreported_dir_assignments(&fixture.image),
        [(TOPIC, 0, id(0))],
        "reverts the assignment"
    );
    fixture.confirm_assignments();

    fixture.move_to(1).unwrap();
    fixture.step();
    fixture.move_to(2).unwrap();
    fixture.move_to(2).unwrap();
    assert_eq!(fixture.partitions.moves.all().len(), 1);
    assert!(fixture.finish(2) && fixture.is_stored_in(2));
    assert_eq!(fixture.values(), fixture.expected);
    assert!(fixture.names(1).iter().all(|name| name.ends_with("-delete")));
}

#[test]
fn deleting_the_topic_during_a_move_removes_both_logs() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    fixture.step();

    let old = fixture.image.clone();
    fixture.image.apply(&RemoveTopicRecord { topic_id: TOPIC, ..Default::default() }.into()).unwrap();
    fixture.partitions.apply(&old, &fixture.image, NOW);
    assert!(fixture.partitions.moves.all().is_empty());

    fixture
        .partitions
        .directories()
        .iter()
        .for_each(|directory| fixture.partitions.remove_deleted(directory, Millis(i64::MAX)));
    assert_eq!((fixture.names(0), fixture.names(1)), (vec![], vec![]));
}

#[test]
fn a_move_resumes_after_a_restart() {
    for clean in [true, false] {
        let mut fixture = Fixture::new(&[]);
        (0..3_000).for_each(|_| _ = fixture.append());
        fixture.move_to(1).unwrap();
        (0..2).for_each(|_| _ = fixture.step());
        let copied = fixture.partitions.future_replicas()[0].end;
        assert!(copied > Offset::ZERO && copied < fixture.partition().log_end_offset());

        if clean {
            fixture.stop_and_start();
        } else {
            fixture.reload();
        }

        assert!(fixture.is_stored_in(0) && fixture.partition().is_cleaning_paused());
        assert_eq!(fixture.partitions.future_replicas()[0].end, copied);
        assert!(fixture.finish(5) && fixture.is_stored_in(1));
        assert_eq!(fixture.values(), fixture.expected);

        fixture.stop_and_start();
        assert_eq!(fixture.values(), fixture.expected);
    }
}

#[test]
fn rejects_invalid_moves_with_kafkas_error_codes() {
    let mut fixture = Fixture::new(&[]);
    let error_code = |name: &TopicPartition, path: &str| {
        let moved = fixture.partitions.move_to(&fixture.image, name, path, NOW);
        moved.expect_err("the move is rejected").code()
    };
    let long = TopicPartition::new("x".repeat(215), 0);
    assert_eq!(error_code(&long, &fixture.path(1)), ErrorCode::InvalidTopicException);
    assert_eq!(error_code(&name(), "/nowhere"), ErrorCode::LogDirNotFound);
    assert_eq!(
        error_code(&TopicPartition::new("u", 0), &fixture.path(1)),
        ErrorCode::UnknownTopicOrPartition
    );
    assert_eq!(error_code(&TopicPartition::new("u", 0), "/nowhere"), ErrorCode::LogDirNotFound);

    let unhosted = PartitionRecord {
        topic_id: TOPIC,
        partition_id: 1,
        replicas: vec![2],
        isr: vec![2],
        leader: 2,
        directories: vec![id(0)],
        ..Default::default()
    };
    let old = fixture.image.clone();
    fixture.image.apply(&unhosted.into()).unwrap();
    fixture.partitions.apply(&old, &fixture.image, NOW);

    let second = TopicPartition::new("t", 1);
    let moved = fixture.partitions.move_to(&fixture.image, &second, &fixture.path(2), NOW);
    assert_eq!(moved.unwrap_err().code(), ErrorCode::ReplicaNotAvailable);

    let replicas = Some(vec![2, NODE]);
    let directories = Some(vec![id(0), Uuid::ZERO]);
    fixture.apply(PartitionChangeRecord { partition_id: 1, replicas, directories, ..Default::default() });
    assert_eq!(fixture.partitions.get(&second).unwrap().directory().id(), id(2), "the preferred directory");

    fixture.partitions.directories()[1].take_offline("test");
    assert_eq!(fixture.move_to(1).unwrap_err().code(), ErrorCode::KafkaStorageError);
    fixture.partitions.directories()[0].take_offline("test");
    assert_eq!(fixture.move_to(2).unwrap_err().code(), ErrorCode::KafkaStorageError);
}

#[test]
fn no_empty_log_is_created_after_an_unreported_cancellation() {
    let mut fixture = Fixture::new(&[]);
    (0..5).for_each(|_| assert!(fixture.append()));
    fixture.move_to(1).unwrap();
    while fixture.image.partition("t", 0).unwrap().directories != [id(1)] {
        fixture.step();
        fixture.confirm_assignments();
    }

    fixture.move_to(0).unwrap();
    fs::rename(fixture.path(0), fixture.path(9)).unwrap();
    fixture.reload();
    assert!(fixture.partitions.get(&name()).is_none(), "the log may be in the unreadable directory");
    fixture.apply(PartitionChangeRecord { leader: NODE, ..Default::default() });
    assert!(fixture.partitions.get(&name()).is_none());

    fs::rename(fixture.path(9), fixture.path(0)).unwrap();
    fixture.reload();
    assert_eq!(fixture.values(), fixture.expected);
    assert!(fixture.is_stored_in(0));
}

#[test]
fn the_metadata_chooses_between_duplicate_logs() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    assert!(fixture.finish(0));
    fixture.append();
    fixture.partitions.close(1, 1, NOW);

    // Apache Kafka renames the copy first, so a crash can leave two logs with the partition's name.
    let deleted_dir = PathBuf::from(fixture.path(0)).join(&fixture.names(0)[0]);
    fs::rename(deleted_dir, PathBuf::from(fixture.path(0)).join("t-0")).unwrap();
    fixture.disk = FaultyDisk::new(fixture.dir.path()).unwrap();
    fixture.reload();

    assert!(fixture.is_stored_in(1));
    assert_eq!(fixture.values(), fixture.expected);
    assert!(fixture.names(0)[0].ends_with("-stray"), "the other log is kept");
}

#[test]
fn concurrent_moves_match_the_configured_thread_count() {
    for threads in ["1", "2"] {
        let runtime = tokio::runtime::Builder::new_multi_thread().enable_all().build().unwrap();
        let mut fixture = Fixture::new(&[("num.replica.alter.log.dirs.threads", threads)]);
        for partition_id in 1..4 {
            let record = PartitionRecord {
                partition_id,
                topic_id: TOPIC,
                replicas: vec![NODE],
                isr: vec![NODE],
                leader: NODE,
                directories: vec![id(0)],
                ..Default::default()
            };
            let old = fixture.image.clone();
            fixture.image.apply(&record.into()).unwrap();
            fixture.partitions.apply(&old, &fixture.image, NOW);
        }

        for index in 0..4 {
            let name = TopicPartition::new("t", index);
            fixture.partitions.move_to(&fixture.image, &name, &fixture.path(1), NOW).unwrap();
        }

        // Confirm the assignments, so that every move runs until it blocks on a sync.
        for moving in fixture.partitions.moves.all() {
            moving.is_confirmed.store(true, Ordering::Release);
            let partition = Arc::clone(moving.partition());
            let mut batch = BatchBuilder::new(0);
            batch.push(Record { value: Some(Bytes::from("x")), ..Record::default() });
            partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, NOW).unwrap();
        }

        let claimed = || {
            let all = fixture.partitions.moves.all();
            all.iter().filter(|moving| moving.is_claimed.load(Ordering::Acquire)).count()
        };
        let (stopping, tracker) = Default::default();
        fixture.disk.with_syncs_blocked(|| {
            let _inside = runtime.enter();
            let movers = crate::partition::BackgroundTask::move_tasks(
                &fixture.partitions,
                ottla_common::clock::monotonic(),
            );
            movers.for_each(|mover| mover.spawn(&stopping, &tracker));
            let expected = threads.parse::<usize>().unwrap();
            let began = Instant::now();
            while claimed() < expected && began.elapsed() < Duration::from_secs(20) {
                std::thread::sleep(Duration::from_millis(5));
            }
            std::thread::sleep(Duration::from_millis(100));
            assert_eq!(claimed(), expected);
        });

        tracker.close();
        runtime.block_on(async {
            let finished = async {
                while !fixture.partitions.moves.all().is_empty() {
                    tokio::time::sleep(Duration::from_millis(5)).await;
                }
            };
            tokio::time::timeout(Duration::from_secs(20), finished).await.unwrap();
            stopping.cancel();
            tracker.wait().await;
        });
    }
}
