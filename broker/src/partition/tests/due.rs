//! Frequent background tasks skip idle partitions, and miss no others.

use ottla_log::checkpoint::{HIGH_WATERMARK, RECOVERY_POINT};

use super::*;
use crate::partition::due::PeriodicTask;

/// The partitions that `task` would visit now.
fn due(fixture: &Fixture, task: PeriodicTask) -> Vec<i32> {
    let due: Vec<_> = fixture.partitions.context().due_work.take(task).collect();
    for partition in due.iter() {
        partition.mark_due(task);
    }
    due.iter().map(|partition| partition.name().partition).collect()
}

#[test]
fn the_isr_is_checked_for_as_long_as_a_follower_is_behind() {
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let _idle = fixture.create(1);
    let both = Some(vec![NODE, 2]);
    fixture.change(PartitionChangeRecord { replicas: both.clone(), isr: both, ..Default::default() });

    for end in [0, 1] {
        fixture.partitions.shrink_isrs();
        assert_eq!(due(&fixture, PeriodicTask::IsrCheck), [0]);

        let offset = Offset(end);
        let log_start = Offset(0);
        let at = clock::monotonic();
        partition
            .record_follower_fetch(&FollowerFetch { replica: 2, broker_epoch: 1, offset, log_start, at }, -1);
        fixture.partitions.shrink_isrs();
        assert!(due(&fixture, PeriodicTask::IsrCheck).is_empty());
        append(&partition, 1).unwrap();
    }
}

#[test]
fn a_partition_is_purged_until_its_deleted_files_are_gone() {
    let mut fixture = Fixture::new(1, &[]);
    let now = clock::now();
    let partition = fixture.create(0);
    let _idle = fixture.create(1);

    append(&partition, 3).unwrap();
    partition.with_log(|log| log.roll(now)).unwrap().unwrap();
    partition.delete_records(None).unwrap();
    fixture.partitions.retain(now);

    for (delay, is_left) in [(0, true), (3_600_000, false)] {
        clock::set(Some((now, delay)));
        fixture.partitions.purge_files(&fixture.directories[0]);
        clock::set(None);
        let files = StdDisk.list(&fixture.dir.path().join("d0/t-0")).unwrap();
        assert_eq!(files.iter().any(|name| name.contains(".deleted")), is_left, "{files:?}");
        assert_eq!(due(&fixture, PeriodicTask::Purge), Vec::from_iter(is_left.then_some(0)));
    }
}

#[test]
fn high_watermarks_are_checkpointed_after_every_change_and_only_then() {
    let checkpoint = |fixture: &Fixture| {
        fixture.partitions.checkpoint_high_watermarks(&fixture.directories[0]);
        assert!(!fixture.partitions.context().due_work.take_high_watermarks_dirty());
        std::fs::read_to_string(fixture.dir.path().join("d0").join(HIGH_WATERMARK)).unwrap()
    };

    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    assert_eq!(checkpoint(&fixture), "0\n1\nt 0 0\n");

    append(&partition, 3).unwrap();
    assert_eq!(checkpoint(&fixture), "0\n1\nt 0 3\n");

    let other = Some(vec![2]);
    fixture.change(PartitionChangeRecord {
        leader: 2,
        replicas: other.clone(),
        isr: other,
        ..Default::default()
    });
    assert_eq!(checkpoint(&fixture), "0\n0\n");
}

#[test]
fn an_idle_log_is_flushed_once_and_its_recovery_point_survives_shutdown() {
    let mut fixture = Fixture::new(1, &[]);
    append(&fixture.create(0), 10_000).unwrap();
    let checkpoint = || {
        fixture.partitions.checkpoint_recovery(&fixture.directories[0], clock::now());
        std::fs::read_to_string(fixture.dir.path().join("d0").join(RECOVERY_POINT)).unwrap()
    };

    for recovery_point in [0, 10_000, 10_000] {
        assert_eq!(checkpoint(), format!("0\n1\nt 0 {recovery_point}\n"));
    }
    assert!(due(&fixture, PeriodicTask::ResumePoint).is_empty());

    fixture.partitions.close(1, 1, clock::now());
    assert_eq!(checkpoint(), "0\n1\nt 0 10000\n");
}

#[test]
fn an_idle_log_can_be_compacted_after_a_crash() {
    let mut fixture = Fixture::new(1, &[("log.cleanup.policy", "compact")]);
    let now = clock::now();
    let mut batch = BatchBuilder::new(0);
    batch.push(Record { timestamp: now.0, key: Some("k".into()), ..Record::default() });
    let partition = fixture.create(0);
    partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::All, now).unwrap();
    partition.with_log(|log| log.roll(now)).unwrap().unwrap();

    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    let is_due = || partition.cleanable(now).unwrap().is_some_and(|range| range.is_due());
    assert!(!is_due(), "the recovery point was not checkpointed");

    let start = clock::monotonic();
    for mut task in BackgroundTask::all(&fixture.partitions, Vec::new(), start) {
        task.next_job(start).into_iter().for_each(|job| job(now));
    }
    assert!(is_due());
}

#[test]
fn each_directory_writes_its_own_checkpoints_without_the_lock_of_a_log() {
    let mut fixture = Fixture::new(2, &[]);
    let partitions = [fixture.create(0), fixture.create(1)];
    for partition in &partitions {
        append(partition, 3).unwrap();
        partition.flush(clock::now()).unwrap();
    }

    for (index, partition) in partitions.iter().enumerate() {
        let directory = partition.directory();
        let read = |name| std::fs::read_to_string(directory.path().join(name)).ok();
        assert_eq!(read(HIGH_WATERMARK), None);
        fixture.partitions.checkpoint_high_watermarks(&directory);
        assert_eq!(read(HIGH_WATERMARK), Some(format!("0\n1\nt {index} 3\n")));
    }

    partitions[0].with_log(|_| fixture.partitions.checkpoint_all().unwrap());
    let written = std::fs::read_to_string(fixture.directories[0].path().join(RECOVERY_POINT));
    assert_eq!(written.unwrap(), "0\n1\nt 0 3\n");
}
