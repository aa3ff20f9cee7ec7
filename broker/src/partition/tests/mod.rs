//! Partition tests on faulty disks: multiple log directories, durability and leader epochs.

mod blocked_changes;
mod clocks;
mod configuration;
mod due;
mod fetch_sessions;
mod group_commit;
mod leader_candidates;
mod stalls;
mod transactions;
mod truncation;

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicUsize, Ordering};

use bytes::Bytes;
use ottla_common::clock::{self, Millis};
use ottla_log::checkpoint::{CleanShutdown, LEADER_EPOCH, PartitionMetadata};
use ottla_log::disk::{Disk, StdDisk};
use ottla_log::testing::FaultyDisk;
use ottla_log::{AppendOrigin, LeaderEpoch, LogAppendInfo, Offset};
use ottla_quorum::MetadataImage;
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::records::metadata::{PartitionChangeRecord, PartitionRecord, RemoveTopicRecord, TopicRecord};
use ottla_wire::{ErrorCode, Uuid};
use tempfile::TempDir;
use tokio::sync::Notify;

use super::*;
use crate::config::Config;
use crate::storage::FileSystem;

const TOPIC: Uuid = Uuid::from_bytes([7; 16]);
const NODE: i32 = 1;

/// A standalone replica manager.
struct Fixture {
    dir: TempDir,
    config: Arc<Config>,
    directories: Vec<Arc<LogDirectory>>,
    disks: Vec<FaultyDisk>,
    failures: Arc<Notify>,
    image: MetadataImage,
    partitions: Arc<ReplicaManager>,
}

impl Fixture {
    /// Creates the given number of log directories and a topic without partitions.
    fn new(directories: usize, overrides: &[(&str, &str)]) -> Self {
        let dir = tempfile::tempdir().unwrap();
        let paths: Vec<PathBuf> =
            (0..directories).map(|index| dir.path().join(format!("d{index}"))).collect();
        let text = paths.iter().map(|path| path.display().to_string()).collect::<Vec<_>>().join(",");
        let config = Config::from_overrides(&[&[("log.dirs", &*text)], overrides].concat()).unwrap();
        for path in paths.iter() {
            std::fs::create_dir(path).unwrap();
        }

        let disks: Vec<FaultyDisk> = paths.iter().map(|path| FaultyDisk::new(path).unwrap()).collect();
        let failures = Arc::new(Notify::new());
        let directory = |(path, disk): (&PathBuf, &FaultyDisk)| {
            let id = Uuid::from_bytes([u8::try_from(path.as_os_str().len()).unwrap(); 16]);
            let disk: Arc<dyn Disk> = Arc::new(disk.clone());
            let file_system = FileSystem::new(Arc::clone(&disk), path, config.log.disk_reserve_bytes);
            LogDirectory::new(path.clone(), id, disk, file_system, Arc::clone(&failures))
        };
        let directories: Vec<_> = paths.iter().zip(&disks).map(directory).collect();

        let mut image = MetadataImage::empty("cluster".into());
        let topic = TopicRecord { name: "t".into(), topic_id: TOPIC, ..Default::default() };
        image.apply(&topic.into()).unwrap();

        let config = Arc::new(config);
        let partitions =
            ReplicaManager::load(Arc::clone(&config), directories.clone(), &image, clock::now()).unwrap();
        Self { dir, config, directories, disks, failures, image, partitions }
    }

    /// Adds a partition that this node leads with epoch 0.
    fn create(&mut self, index: i32) -> Arc<Partition> {
        let old = self.image.clone();
        self.image.apply(&led_partition(index).into()).unwrap();
        self.partitions.apply(&old, &self.image, clock::now());
        self.partitions.find("t", index).unwrap()
    }

    /// Elects a leader, which raises the epoch.
    fn elect(&mut self, leader: i32) {
        self.change(PartitionChangeRecord { leader, ..Default::default() });
    }

    /// Changes partition 0.
    fn change(&mut self, change: PartitionChangeRecord) {
        let old = self.image.clone();
        let record = PartitionChangeRecord { partition_id: 0, topic_id: TOPIC, ..change };
        self.image.apply(&record.into()).unwrap();
        self.partitions.apply(&old, &self.image, clock::now());
    }

    /// Deletes and recreates the topic in one metadata update.
    fn recreate(&mut self) {
        let old = self.image.clone();
        let topic_id = Uuid::from_bytes([8; 16]);
        self.image.apply(&RemoveTopicRecord { topic_id: TOPIC, ..Default::default() }.into()).unwrap();
        self.image.apply(&TopicRecord { name: "t".into(), topic_id, ..Default::default() }.into()).unwrap();
        self.image.apply(&PartitionRecord { topic_id, ..led_partition(0) }.into()).unwrap();
        self.partitions.apply(&old, &self.image, clock::now());
    }

    /// Reloads the partitions from disk, as after a restart.
    fn reload(&mut self) {
        let config = Arc::clone(&self.config);
        let directories = self.directories.clone();
        self.partitions = ReplicaManager::load(config, directories, &self.image, clock::now()).unwrap();
    }

    /// The leader epoch checkpoint of partition 0.
    fn epochs(&self) -> String {
        std::fs::read_to_string(self.dir.path().join("d0/t-0").join(LEADER_EPOCH)).unwrap()
    }
}

/// A partition whose only replica is on this node.
fn led_partition(partition_id: i32) -> PartitionRecord {
    let replicas = vec![NODE];
    let isr = vec![NODE];
    PartitionRecord {
        partition_id,
        topic_id: TOPIC,
        replicas,
        isr,
        leader: NODE,
        leader_epoch: 0,
        ..Default::default()
    }
}

fn append(partition: &Arc<Partition>, records: usize) -> Result<LogAppendInfo, ProduceError> {
    let now = clock::now();
    let mut batch = BatchBuilder::new(0);
    for _ in 0..records {
        batch.push(Record { timestamp: now.0, value: Some(Bytes::from_static(b"x")), ..Record::default() });
    }
    partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, now)
}

fn is_clean(path: &Path) -> bool {
    CleanShutdown::read(&StdDisk, path).unwrap().is_some()
}

#[test]
fn a_leaders_epoch_begins_at_the_logs_end_when_it_is_elected() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let end = |partition: &Partition, epoch| {
        partition.end_offset_for_epoch(LeaderEpoch(epoch)).map(|(epoch, offset)| (epoch.0, offset.0))
    };
    assert_eq!(end(&partition, 0), Some((0, 0)), "before anything is appended");

    append(&partition, 3).unwrap();
    fixture.elect(NODE);
    assert_eq!((end(&partition, 0), end(&partition, 1)), (Some((0, 3)), Some((1, 3))));

    append(&partition, 2).unwrap();
    fixture.elect(2);
    assert_eq!(end(&partition, 2), None, "a follower learns of epochs from batches");

    fixture.elect(NODE);
    fixture.elect(NODE);
    assert_eq!((end(&partition, 3), end(&partition, 4)), (Some((1, 5)), Some((4, 5))), "3 has no records");
    append(&partition, 1).unwrap();

    fixture.elect(NODE);
    fixture.partitions.close(1, 1, clock::now());
    fixture.elect(NODE);
    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!(
        (end(&partition, 4), end(&partition, 6)),
        (Some((4, 6)), Some((6, 6))),
        "after a restart as leader"
    );
    assert_eq!(fixture.epochs(), "0\n3\n0 0\n1 3\n4 5\n", "nothing is written for epochs without records");
}

/// When the ISR shrinks below the minimum, the controller assumes that the removed replica has all committed
/// records. So nothing may be acknowledged without it.
#[test]
fn adding_replicas_count_toward_the_effective_min_isr() {
    let mut fixture = Fixture::new(1, &[("min.insync.replicas", "2")]);
    let partition = fixture.create(0);
    append(&partition, 1).unwrap();

    let replicas = Some(vec![NODE, 2, 3]);
    let adding_replicas = Some(vec![2, 3]);
    fixture.change(PartitionChangeRecord { replicas, adding_replicas, ..Default::default() });
    assert_eq!(append(&partition, 1).unwrap_err().code(), ErrorCode::NotEnoughReplicas);

    fixture.change(PartitionChangeRecord { isr: Some(vec![NODE, 2]), ..Default::default() });
    append(&partition, 1).unwrap();

    fixture.change(PartitionChangeRecord { isr: Some(vec![NODE]), ..Default::default() });
    assert_eq!(append(&partition, 1).unwrap_err().code(), ErrorCode::NotEnoughReplicas);
    assert_eq!(partition.high_watermark(), Offset(1), "replica 2 could be elected without offset 1");
}

#[tokio::test]
async fn a_failed_directory_goes_offline_without_affecting_others() {
    let mut fixture = Fixture::new(2, &[]);
    let bad = fixture.create(0);
    let good = fixture.create(1);
    assert!(!Arc::ptr_eq(&bad.directory(), &good.directory()), "the emptiest directory is chosen");
    append(&bad, 1).unwrap();
    append(&good, 1).unwrap();

    let failing = fixture.directories.iter().position(|other| Arc::ptr_eq(other, &bad.directory())).unwrap();
    fixture.disks[failing].set_sync_fails(true);
    assert!(bad.flush(clock::now()).is_err());
    fixture.failures.notified().await;

    assert_eq!(append(&bad, 1).unwrap_err().code(), ErrorCode::KafkaStorageError);
    let read = bad.read(Offset(0), 1000, Isolation::LogEnd, true);
    assert_eq!(read.unwrap_err().code(), ErrorCode::KafkaStorageError);
    assert_eq!(append(&good, 1).unwrap().base_offset, Offset(1));
    assert_eq!(good.read(Offset(0), 1000, Isolation::LogEnd, true).unwrap().high_watermark, Offset(2));

    fixture.disks[failing].set_sync_fails(false);
    assert!(append(&bad, 1).is_err(), "the directory stays offline");
    for index in 2..5 {
        let next = fixture.create(index);
        assert!(Arc::ptr_eq(&next.directory(), &good.directory()), "new partitions avoid it");
    }

    fixture.partitions.close(1, 2, clock::now());
    assert!(is_clean(good.directory().path()));
    assert!(!is_clean(bad.directory().path()), "a failed directory needs recovery");
}

#[tokio::test(flavor = "multi_thread")]
async fn with_flush_messages_1_acknowledged_records_are_on_disk() {
    let lost = async |flush_messages: &str| {
        let mut lost = 0;
        for seed in 0..30 {
            let mut fixture = Fixture::new(1, &[("log.flush.interval.messages", flush_messages)]);
            let partition = fixture.create(0);
            for acknowledged in 1..=3 {
                let appended = append(&partition, 1).unwrap();
                partition.wait_committed(Offset(appended.last_offset.0 + 1)).await.unwrap();
                assert_eq!(partition.high_watermark(), Offset(acknowledged));
            }

            drop(partition.close());
            fixture.disks[0].cut_power(seed).unwrap();
            fixture.reload();
            let kept = fixture.partitions.find("t", 0).map_or(Offset(0), |kept| kept.log_end_offset());
            lost += 3 - kept.0;
        }
        lost
    };

    assert_eq!(lost("1").await, 0);
    assert!(lost("1000").await > 0, "the power cuts of this test lose unflushed records");
}

/// Only a small number of new partitions is synced eagerly. More are left to the kernel, and any that are
/// lost are recreated at startup.
#[test]
fn new_partitions_survive_power_loss_once_synced() {
    let survivors = |count: i32, synced: bool, seed: u64| {
        let mut fixture = Fixture::new(1, &[]);
        let created: Vec<_> = (0..count).map(|index| fixture.create(index)).collect();
        if synced {
            fixture.partitions.sync_new_partitions(&fixture.directories[0]);
        }

        for partition in created.iter() {
            drop(partition.close());
        }
        fixture.disks[0].cut_power(seed).unwrap();
        let is_kept = |index: &i32| {
            let path = fixture.dir.path().join(format!("d0/t-{index}"));
            let metadata = PartitionMetadata::read(&StdDisk, &path).ok().flatten();
            metadata.is_some_and(|metadata| metadata.topic_id == TOPIC.to_string())
        };
        let surviving_count = (0..count).filter(is_kept).count();

        fixture.reload();
        for index in 0..count {
            append(&fixture.partitions.find("t", index).unwrap(), 1).unwrap();
        }
        surviving_count
    };

    let many = i32::try_from(replica_manager::MAX_EAGER_SYNCS).unwrap() + 3;
    for seed in 0..10 {
        assert_eq!(survivors(3, true, seed), 3, "seed {seed}");
        survivors(many, true, seed);
    }
    assert!(
        (0..10).map(|seed| survivors(3, false, seed)).sum::<usize>() < 30,
        "power cuts lose unsynced partitions"
    );
}

#[test]
fn an_empty_partition_without_a_topic_id_adopts_the_id_in_the_metadata() {
    let mut fixture = Fixture::new(1, &[]);
    drop(fixture.create(0).close());
    let path = fixture.dir.path().join("d0/t-0").join(PartitionMetadata::FILE);
    std::fs::write(&path, "").unwrap();

    fixture.reload();
    append(&fixture.partitions.find("t", 0).unwrap(), 1).unwrap();
    let written = PartitionMetadata::read(&StdDisk, path.parent().unwrap()).unwrap();
    assert_eq!(written.map(|metadata| metadata.topic_id), Some(TOPIC.to_string()));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_flush_messages_1_a_failed_fsync_acknowledges_nothing() {
    let mut fixture = Fixture::new(1, &[("log.flush.interval.messages", "1")]);
    let partition = fixture.create(0);
    append(&partition, 1).unwrap();
    partition.wait_committed(Offset(1)).await.unwrap();

    fixture.disks[0].set_sync_fails(true);
    let appended = append(&partition, 1).unwrap();
    let waiting = partition.wait_committed(Offset(appended.last_offset.0 + 1));
    let handle_failure = async {
        fixture.failures.notified().await;
        fixture.partitions.directories_failed();
    };
    let (acknowledged, ()) = tokio::join!(waiting, handle_failure);

    assert_eq!(acknowledged.unwrap_err().code(), ErrorCode::KafkaStorageError);
    assert_eq!(partition.high_watermark(), Offset(1));
}

#[tokio::test(flavor = "multi_thread")]
async fn with_flush_messages_1_a_second_flush_waits_for_the_first() {
    let mut fixture = Fixture::new(1, &[("log.flush.interval.messages", "1")]);
    let partition = fixture.create(0);
    append(&partition, 1).unwrap();
    partition.wait_committed(Offset(1)).await.unwrap();

    let pause = || std::thread::sleep(std::time::Duration::from_millis(50));
    let second = fixture.disks[0].with_syncs_blocked(|| {
        append(&partition, 1).unwrap();
        pause();
        let partitions = Arc::clone(&fixture.partitions);
        let second =
            std::thread::spawn(move || partitions.flush_due(&partitions.directories()[0], clock::now()));
        pause();
        assert_eq!(partition.high_watermark(), Offset(1), "no fsync has completed");
        second
    });

    second.join().unwrap();
    partition.wait_committed(Offset(2)).await.unwrap();
}

#[test]
fn a_recreated_topic_does_not_inherit_checkpoints() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    append(&partition, 9).unwrap();
    partition.delete_records(Some(Offset(5))).unwrap();
    assert!(fixture.partitions.checkpoint_log_starts(&fixture.partitions.all()));

    fixture.recreate();
    append(&fixture.partitions.find("t", 0).unwrap(), 3).unwrap();

    // Killed before the next checkpoints.
    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!((partition.log_start_offset(), partition.log_end_offset()), (Offset(0), Offset(3)));
}

#[test]
fn a_full_disk_rejects_client_writes_only_in_its_directory() {
    let mut fixture = Fixture::new(2, &[("ottla.disk.reserve.bytes", "1000000")]);
    let full = fixture.create(0);
    let other = fixture.create(1);
    append(&full, 1).unwrap();
    let at =
        fixture.directories.iter().position(|directory| Arc::ptr_eq(directory, &full.directory())).unwrap();
    let space = |left| {
        fixture.disks[at].set_space_left(left);
        fixture.directories.iter().for_each(|directory| directory.file_system().check_space());
    };

    space(Some(900_000));
    let error = append(&full, 1).unwrap_err();
    assert_eq!(error.code(), ErrorCode::KafkaStorageError);
    assert!(error.to_string().contains("ottla.disk.reserve.bytes"), "{error}");
    append(&other, 1).unwrap();
    assert!(full.read(Offset(0), 1000, Isolation::LogEnd, true).is_ok(), "it can be read");
    assert_eq!(full.delete_records(None).unwrap(), Offset(1), "and deleted from");

    let commit = |partition: &Arc<Partition>| {
        let mut batch = BatchBuilder::new(0);
        batch.push(Record { timestamp: clock::now().0, value: Some(Bytes::new()), ..Record::default() });
        partition.append(batch.build(), AppendOrigin::Coordinator, RequiredAcks::All, clock::now())
    };
    commit(&full).unwrap();
    space(Some(400_000));
    assert_eq!(commit(&full).unwrap_err().code(), ErrorCode::KafkaStorageError);

    for index in 2..5 {
        let next = fixture.create(index);
        assert!(Arc::ptr_eq(&next.directory(), &other.directory()), "new partitions avoid it");
    }
    assert!(!full.directory().is_offline());

    fixture.disks[at].set_space_left(None);
    fixture.directories[at].file_system().check_space();
    append(&full, 1).unwrap();
}

/// A producer has several batches in flight, and disk space is freed after the first one is rejected.
#[test]
fn later_batches_are_rejected_until_a_rejected_one_is_resent() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let send = |sequence: i32| {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
        batch.push(Record { timestamp: clock::now().0, value: Some(Bytes::new()), ..Record::default() });
        let sent = partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, clock::now());
        sent.map(|appended| appended.base_offset).map_err(|error| error.code())
    };

    assert_eq!(send(0), Ok(Offset(0)));
    fixture.disks[0].set_space_left(Some(10));
    assert_eq!(send(1), Err(ErrorCode::KafkaStorageError));

    fixture.disks[0].set_space_left(None);
    assert_eq!(send(2), Err(ErrorCode::KafkaStorageError), "not out of order");
    assert_eq!([send(1), send(2), send(3)], [Ok(Offset(1)), Ok(Offset(2)), Ok(Offset(3))]);
    assert_eq!(send(5), Err(ErrorCode::OutOfOrderSequenceNumber));
}

#[tokio::test]
async fn partition_creation_resumes_when_space_is_freed() {
    let mut fixture = Fixture::new(1, &[("ottla.disk.reserve.bytes", "1000000")]);
    fixture.disks[0].set_space_left(Some(0));
    let old = fixture.image.clone();
    fixture.image.apply(&led_partition(0).into()).unwrap();
    fixture.partitions.apply(&old, &fixture.image, clock::now());
    assert!(fixture.partitions.find("t", 0).is_none() && fixture.partitions.lacks_space());
    assert!(!fixture.directories[0].path().join("t-0").exists(), "nothing is left of it");

    let check_space = |partitions: &ReplicaManager| {
        partitions.directories().iter().for_each(|directory| directory.file_system().check_space());
        partitions.after_space_check(&partitions.directories()[0], clock::now());
    };
    check_space(&fixture.partitions);
    fixture.disks[0].set_space_left(None);
    check_space(&fixture.partitions);

    fixture.partitions.wait_for_free_space().await;
    fixture.partitions.create_missing_replicas(&fixture.image, clock::now());
    append(&fixture.partitions.find("t", 0).unwrap(), 1).unwrap();
    assert!(!fixture.partitions.lacks_space() && !fixture.directories[0].is_offline());
}

/// Data that could not be written at shutdown must not be recorded as durable.
#[test]
fn a_shutdown_on_a_full_disk_is_unclean() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    append(&partition, 3).unwrap();

    fixture.disks[0].set_space_left(Some(20));
    fixture.partitions.close(1, 1, clock::now());
    assert!(!is_clean(partition.directory().path()));

    fixture.disks[0].set_space_left(None);
    fixture.reload();
    assert_eq!(fixture.partitions.find("t", 0).unwrap().log_end_offset(), Offset(3));
}

/// Otherwise the records of that flush would be considered durable even if it failed.
#[test]
fn shutdown_waits_for_a_running_flush() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    append(&partition, 1).unwrap();

    let threads = fixture.disks[0].with_syncs_blocked(|| {
        let flushed = Arc::clone(&partition);
        let partitions = Arc::clone(&fixture.partitions);
        let flushing = std::thread::spawn(move || flushed.flush(clock::now()).unwrap());
        while fixture.disks[0].blocked_sync_count() == 0 {
            std::thread::yield_now();
        }
        let closing = std::thread::spawn(move || partitions.close(1, 1, clock::now()));
        std::thread::sleep(std::time::Duration::from_millis(50));
        assert!(partition.read_log(|_| ()).is_some(), "closed before the flush completed");
        [flushing, closing]
    });

    for thread in threads {
        thread.join().unwrap();
    }
    assert!(is_clean(partition.directory().path()));
}

/// A topic change is applied to all its partitions in sequence, so one locked log would delay the rest.
#[test]
fn an_unchanged_leadership_is_applied_without_the_log_lock() {
    let partition = Fixture::new(1, &[]).create(0);
    let (sender, done) = std::sync::mpsc::channel();
    let same = Arc::clone(&partition);
    let while_locked = |_: &mut ottla_log::Log| {
        std::thread::spawn(move || {
            same.update(None, (*same.leadership()).clone());
            sender.send(()).unwrap();
        });
        done.recv_timeout(std::time::Duration::from_secs(20)).unwrap();
    };
    partition.with_log(while_locked).unwrap();
}

#[test]
fn a_log_that_fails_to_open_on_a_full_disk_is_preserved() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    append(&partition, 3).unwrap();
    partition.with_log(|log| log.roll(clock::now())).unwrap().unwrap();
    drop(partition.close());

    let index = partition.directory().path().join("t-0/00000000000000000000.index");
    std::fs::remove_file(index).unwrap();
    // Loading must rewrite these files for the rolled segment.
    std::fs::remove_file(partition.directory().path().join("t-0").join(LEADER_EPOCH)).unwrap();

    fixture.disks[0].set_space_left(Some(0));
    let config = Arc::clone(&fixture.config);
    let directories = fixture.directories.clone();
    let loaded = ReplicaManager::load(config, directories, &fixture.image, clock::now());
    assert!(loaded.is_err_and(|error| error.is_no_space()));
    assert!(!fixture.directories[0].is_offline());

    fixture.disks[0].set_space_left(None);
    fixture.reload();
    assert_eq!(fixture.partitions.find("t", 0).unwrap().log_end_offset(), Offset(3));
}

/// After a disk replacement, registering the new directory removes the replica from the ISR.
#[test]
fn a_replica_whose_directory_is_gone_is_recreated_only_outside_the_isr() {
    let gone = Uuid::from_bytes([99; 16]);
    let other = 2;
    let mut fixture = Fixture::new(1, &[]);
    for (index, isr) in [(0, vec![other]), (1, vec![NODE, other]), (2, vec![])] {
        let replicas = vec![NODE, other];
        let directories = vec![gone, gone];
        let record = PartitionRecord { replicas, isr, directories, leader: other, ..led_partition(index) };
        fixture.image.apply(&record.into()).unwrap();
    }

    fixture.reload();
    let hosted = |fixture: &Fixture| [0, 1, 2].map(|index| fixture.partitions.find("t", index).is_some());
    assert_eq!(hosted(&fixture), [true, false, true], "an in-sync replica is not recreated");
    let here = fixture.directories[0].id();
    assert_eq!(
        fixture.partitions.unreported_dir_assignments(&fixture.image),
        [(TOPIC, 0, here), (TOPIC, 2, here)]
    );

    let old = fixture.image.clone();
    let isr = Some(vec![other]);
    let left = PartitionChangeRecord { partition_id: 1, topic_id: TOPIC, isr, ..Default::default() };
    fixture.image.apply(&left.into()).unwrap();
    fixture.partitions.apply(&old, &fixture.image, clock::now());
    assert_eq!(hosted(&fixture), [true; 3], "it has left the ISR");
}

/// Its empty log would be elected, and the other replicas would delete their records.
#[test]
fn a_last_known_leader_whose_directory_is_gone_is_recreated_only_once_another_leads() {
    let gone = Uuid::from_bytes([99; 16]);
    let other = 2;
    let mut fixture = Fixture::new(1, &[]);
    let record = PartitionRecord {
        replicas: vec![NODE, other],
        directories: vec![gone, gone],
        isr: Vec::new(),
        leader: -1,
        last_known_elr: Some(vec![NODE]),
        ..led_partition(0)
    };
    fixture.image.apply(&record.into()).unwrap();
    fixture.reload();
    assert!(fixture.partitions.find("t", 0).is_none());

    let old = fixture.image.clone();
    let elected = PartitionChangeRecord {
        partition_id: 0,
        topic_id: TOPIC,
        leader: other,
        isr: Some(vec![other]),
        last_known_elr: Some(Vec::new()),
        ..Default::default()
    };
    fixture.image.apply(&elected.into()).unwrap();
    fixture.partitions.apply(&old, &fixture.image, clock::now());
    assert!(fixture.partitions.find("t", 0).is_some());
}

/// The logs may differ below the leader's log start offset, where leader epochs can no longer reveal it.
#[test]
fn a_follower_truncates_to_the_start_of_an_overlapping_batch() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    fixture.elect(2);
    let epoch = partition.leadership().epoch;
    let batch = |base: i64, records: usize| {
        let mut batch = BatchBuilder::new(base).leader_epoch(epoch);
        for _ in 0..records {
            batch.push(Record { value: Some(Bytes::from_static(b"x")), ..Record::default() });
        }
        batch.build()
    };
    let follow = |from: i64, records: Bytes| {
        let leader = LeaderBounds { high_watermark: Offset(0), log_start: Offset(0) };
        let followed = partition.append_as_follower(epoch, Offset(from), records, leader, clock::now());
        fixture.partitions.checkpoint_truncations();
        followed
    };

    follow(0, batch(0, 2)).unwrap();
    follow(2, batch(2, 1)).unwrap();
    let rejected = follow(3, batch(2, 2));
    assert!(matches!(rejected, Err(FollowError::OverlappingBatch(Offset(2)))), "{rejected:?}");

    assert_eq!(partition.truncate_to_batch_start(epoch, Offset(2), clock::now()).unwrap(), Offset(2));
    fixture.partitions.checkpoint_truncations();
    follow(2, batch(2, 2)).unwrap();
    assert_eq!(partition.log_end_offset(), Offset(4));

    let rejected = follow(4, batch(1, 1));
    assert!(matches!(rejected, Err(FollowError::Append(_))), "{rejected:?}");
}

/// Two threads race to raise and publish the high watermark. The newest value must be published last.
#[test]
fn concurrent_updates_publish_the_latest_high_watermark() {
    let mut fixture = Fixture::new(1, &[]);
    let old = fixture.image.clone();
    let replicas = vec![NODE, 2];
    fixture
        .image
        .apply(&PartitionRecord { isr: replicas.clone(), replicas, ..led_partition(0) }.into())
        .unwrap();
    fixture.partitions.apply(&old, &fixture.image, clock::now());
    let partition = fixture.partitions.find("t", 0).unwrap();

    let barrier = std::sync::Barrier::new(2);
    let outdated = AtomicUsize::new(0);
    let rounds = 20_000;
    let fetch = |ends_with: i64| {
        for round in 0..rounds {
            barrier.wait();
            let offset = Offset(2 * round + ends_with);
            let fetch = FollowerFetch {
                replica: 2,
                broker_epoch: NO_BROKER_EPOCH,
                offset,
                log_start: Offset(0),
                at: Millis(0),
            };
            partition.record_follower_fetch(&fetch, 0);
            barrier.wait();
            // A failed assertion here would leave the other thread at the barrier forever.
            let published = partition.high_watermark_in_epoch(LeaderEpoch(0));
            outdated.fetch_add(usize::from(published != Some(partition.high_watermark())), Ordering::Relaxed);
        }
    };

    append(&partition, 2 * usize::try_from(rounds).unwrap()).unwrap();
    std::thread::scope(|scope| {
        scope.spawn(|| fetch(1));
        scope.spawn(|| fetch(2));
    });
    assert_eq!(outdated.into_inner(), 0, "of {rounds} rounds");
}

#[test]
fn a_log_under_a_retention_hold_skips_the_delete_delay_when_space_is_low() {
    for (is_held, free, waits) in [(true, 1 << 20, false), (true, 1 << 60, true), (false, 1 << 20, true)] {
        let mut fixture = Fixture::new(1, &[]);
        let partition = fixture.create(0);
        append(&partition, 3).unwrap();
        let expire = |log: &mut ottla_log::Log| {
            let mut config = log.config().clone();
            config.retention_hold_epoch = is_held.then_some(LeaderEpoch(i32::MAX));
            config.retention_bytes = 1;
            log.update_config(config);
            log.roll(clock::now())
        };
        partition.with_log(expire).unwrap().unwrap();
        append(&partition, 1).unwrap();

        fixture.disks[0].set_space_left(Some(free));
        fixture.partitions.retain(clock::now());
        assert_eq!(partition.log_start_offset(), Offset(3));
        assert_eq!(partition.read_log(ottla_log::Log::has_files_to_purge), Some(waits));
    }
}
