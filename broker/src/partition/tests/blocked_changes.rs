//! Creations and deletions of replicas that wait for a slow or full disk, or for a locked log.

use std::time::Duration;

use super::*;

/// Runs `apply` while the disk watchdog ticks rapidly.
fn with_watchdog(fixture: &mut Fixture, apply: impl FnOnce(&mut Fixture) + Send) {
    let partitions = Arc::clone(&fixture.partitions);
    std::thread::scope(|scope| {
        let applying = scope.spawn(|| apply(fixture));
        while !applying.is_finished() {
            partitions.check_deferred();
            std::thread::sleep(Duration::from_millis(5));
        }
    });
}

fn until_hosted(fixture: &Fixture, index: i32) -> Arc<Partition> {
    let poll = |_| {
        std::thread::sleep(Duration::from_millis(5));
        fixture.partitions.create_missing_replicas(&fixture.image, clock::now());
        fixture.partitions.find("t", index)
    };
    (0..6_000).find_map(poll).unwrap()
}

#[test]
fn deleting_a_locked_log_ends_its_leadership_and_does_not_pause_the_metadata() {
    let mut fixture = Fixture::new(2, &[]);
    let partition = fixture.create(0);
    let replicas = Some(vec![2]);
    let isr = Some(vec![2]);

    partition.with_log(|_| {
        let reassigned = PartitionChangeRecord { leader: 2, replicas, isr, ..Default::default() };
        with_watchdog(&mut fixture, |fixture| fixture.change(reassigned));
        assert!(fixture.partitions.find("t", 0).is_none() && partition.check_leader(-1).is_err());
        append(&fixture.create(1), 1).unwrap();
    });

    fixture.partitions.close(1, 1, clock::now());
    assert!(!fixture.dir.path().join("d0/t-0").exists());
}

#[test]
fn no_directory_recreates_a_replica_before_its_deletion_has_finished() {
    let mut fixture = Fixture::new(2, &[]);
    let partition = fixture.create(0);
    append(&partition, 3).unwrap();
    fixture.directories[0].set_cordoned(true);

    partition.with_log(|_| {
        with_watchdog(&mut fixture, Fixture::recreate);
        assert!(fixture.partitions.find("t", 0).is_none());
        assert!(!fixture.dir.path().join("d1/t-0").exists());
    });

    assert_eq!(until_hosted(&fixture, 0).log_end_offset(), Offset::ZERO);
    assert!(fixture.dir.path().join("d1/t-0").exists());
}

/// Reassigns partition 0 to `leader` as its only replica.
fn assign(leader: i32) -> PartitionChangeRecord {
    let replicas = Some(vec![leader]);
    let isr = Some(vec![leader]);
    PartitionChangeRecord { topic_id: TOPIC, leader, replicas, isr, ..Default::default() }
}

/// Creating partition 0 in the first directory takes a sync, to drop an old replica from the checkpoints.
fn with_earlier_replica(directories: usize) -> Fixture {
    let mut fixture = Fixture::new(directories, &[]);
    append(&fixture.create(0), 3).unwrap();
    fixture.partitions.checkpoint_all().unwrap();
    fixture.change(assign(2));
    fixture
}

/// Applies `newer` metadata while the creation of partition 0 is blocked, and returns that partition.
fn create_during_metadata_change(newer: impl FnOnce(&mut Fixture)) -> Arc<Partition> {
    let mut fixture = with_earlier_replica(1);

    fixture.disks[0].clone().with_syncs_blocked(|| {
        with_watchdog(&mut fixture, |fixture| fixture.change(assign(NODE)));
        newer(&mut fixture);
        assert!(fixture.partitions.find("t", 0).is_none());
    });

    let partition = until_hosted(&fixture, 0);
    let stored = PartitionMetadata::read(&StdDisk, &fixture.dir.path().join("d0/t-0")).unwrap().unwrap();
    assert_eq!(stored.topic_id, partition.topic_id().to_string());
    assert_eq!(fixture.directories[0].partition_count(), 1);
    partition
}

#[test]
fn a_delayed_replica_starts_with_the_newest_metadata() {
    assert_eq!(create_during_metadata_change(|fixture| fixture.elect(-1)).leadership().leader, -1);
    assert_ne!(create_during_metadata_change(Fixture::recreate).topic_id(), TOPIC);
}

fn eventually(condition: impl Fn() -> bool) -> bool {
    (0..300_000).any(|_| {
        std::thread::sleep(Duration::from_micros(100));
        condition()
    })
}

#[test]
fn many_creations_on_one_of_several_disks_do_not_pause_the_metadata() {
    let mut fixture = with_earlier_replica(2);
    fixture.directories[1].set_cordoned(true);

    let old = fixture.image.clone();
    let topic_id = Uuid::from_bytes([9; 16]);
    fixture.image.apply(&TopicRecord { name: "a".into(), topic_id, ..Default::default() }.into()).unwrap();
    for index in 0..100 {
        fixture.image.apply(&PartitionRecord { topic_id, ..led_partition(index) }.into()).unwrap();
    }
    // The last creation keeps the queue from draining.
    fixture.image.apply(&PartitionChangeRecord { partition_id: 0, ..assign(NODE) }.into()).unwrap();

    let partitions = Arc::clone(&fixture.partitions);
    let new = fixture.image.clone();
    fixture.disks[0].with_syncs_blocked(|| {
        let applying = std::thread::spawn(move || partitions.apply(&old, &new, clock::now()));
        // The queue makes progress between the ticks.
        for index in [0, 20, 40, 60, 80] {
            assert!(eventually(|| fixture.dir.path().join(format!("d0/a-{index}")).exists()));
            fixture.partitions.check_deferred();
        }
        assert!(eventually(|| applying.is_finished()));
        assert!(fixture.partitions.find("a", 0).is_some(), "it does not wait for the later creations");
    });

    until_hosted(&fixture, 0);
    assert_eq!(fixture.partitions.all().len(), 101);
}

#[test]
fn a_topic_that_is_recreated_on_a_full_disk_starts_empty() {
    let mut fixture = Fixture::new(1, &[]);
    append(&fixture.create(0), 3).unwrap();

    fixture.disks[0].set_space_left(Some(0));
    fixture.recreate();
    assert!(!fixture.dir.path().join("d0/t-0").exists(), "the deletion frees its space");

    fixture.disks[0].set_space_left(None);
    assert_eq!(until_hosted(&fixture, 0).log_end_offset(), Offset::ZERO);
}

#[test]
fn a_start_on_a_full_disk_does_not_adopt_the_log_of_an_older_topic() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    append(&partition, 3).unwrap();
    // A closed log is not deleted, as on a broker that is down.
    drop(partition.close());

    fixture.disks[0].set_space_left(Some(0));
    fixture.recreate();
    fixture.reload();
    assert!(fixture.partitions.find("t", 0).is_none() && !fixture.directories[0].is_offline());

    fixture.disks[0].set_space_left(None);
    assert_eq!(until_hosted(&fixture, 0).log_end_offset(), Offset::ZERO);
}
