//! Flushes of several partitions in rounds.

use std::time::{Duration, Instant};

use super::super::flush_together;
use super::*;

const DURABLE: (&str, &str) = ("log.flush.interval.messages", "1");

fn create(fixture: &mut Fixture, count: i32) -> Vec<Arc<Partition>> {
    (0..count).map(|index| fixture.create(index)).collect()
}

async fn committed(partitions: &[Arc<Partition>], end: i64) -> Vec<Result<(), ProduceError>> {
    let waits = partitions.iter().map(|partition| partition.wait_committed(Offset(end)));
    futures::future::join_all(waits).await
}

/// Appends to every partition while the first partition's flush is blocked.
fn append_to_all(fixture: &Fixture, partitions: &[Arc<Partition>], then: impl FnOnce()) {
    fixture.disks[0].with_syncs_blocked(|| {
        for partition in partitions {
            append(partition, 1).unwrap();
            std::thread::sleep(Duration::from_millis(10));
        }
        then();
    });
}

#[tokio::test(flavor = "multi_thread")]
async fn appends_during_a_flush_share_the_next_sync() {
    let mut fixture = Fixture::new(1, &[DURABLE]);
    let partitions = create(&mut fixture, 8);
    for partition in &partitions {
        // The first flush also syncs the directory entries.
        append(partition, 1).unwrap();
        partition.wait_committed(Offset(1)).await.unwrap();
    }

    let before = fixture.disks[0].syncs();
    append_to_all(&fixture, &partitions, || ());
    assert!(committed(&partitions, 2).await.iter().all(Result::is_ok));
    assert_eq!(fixture.disks[0].syncs() - before, 2, "the first one's, and one for the others");
}

/// On network storage, concurrent syncs take no longer than one.
#[tokio::test(flavor = "multi_thread")]
async fn a_follower_starts_a_concurrent_round_when_syncs_are_slow() {
    let mut fixture = Fixture::new(1, &[DURABLE]);
    let partitions = create(&mut fixture, 2);
    let disk = fixture.disks[0].clone();
    disk.set_sync_delay(Duration::from_millis(10));
    append(&partitions[0], 1).unwrap();
    partitions[0].wait_committed(Offset(1)).await.unwrap();

    let wait_for = |syncs| {
        let end = Instant::now() + Duration::from_secs(20);
        while disk.blocked_sync_count() < syncs {
            assert!(Instant::now() < end, "{} syncs at once", disk.blocked_sync_count());
            std::thread::sleep(Duration::from_millis(1));
        }
    };

    let follower = disk.with_syncs_blocked(|| {
        append(&partitions[0], 1).unwrap();
        wait_for(1);
        append(&partitions[1], 1).unwrap();
        let follower = Arc::clone(&partitions[1]);
        let fetcher = std::thread::spawn(move || flush_together(std::iter::once(&follower)));
        wait_for(2);
        fetcher
    });

    follower.join().unwrap();
    assert_eq!(partitions[1].read_log(ottla_log::Log::recovery_point), Some(Offset(1)));
}

#[tokio::test(flavor = "multi_thread")]
async fn a_sync_that_fails_acknowledges_none_of_its_round() {
    let mut fixture = Fixture::new(1, &[DURABLE]);
    let partitions = create(&mut fixture, 4);
    let waiting = async {
        let partitions = partitions.clone();
        tokio::spawn(async move { committed(&partitions, 1).await }).await.unwrap()
    };

    append_to_all(&fixture, &partitions, || fixture.disks[0].set_sync_fails(true));
    let handle_failure = async {
        fixture.failures.notified().await;
        fixture.partitions.directories_failed();
    };
    let (acknowledged, ()) = tokio::join!(waiting, handle_failure);

    let codes: Vec<_> = acknowledged.into_iter().map(|ack| ack.unwrap_err().code()).collect();
    assert_eq!(codes, [ErrorCode::KafkaStorageError; 4]);
    assert!(partitions.iter().all(|partition| partition.high_watermark() == Offset(0)));
}

#[test]
fn a_moved_partition_is_flushed_in_its_current_directory() {
    let mut fixture = Fixture::new(2, &[]);
    let partitions = create(&mut fixture, 4);
    for (seed, other) in fixture.directories.iter().enumerate() {
        let (elsewhere, here): (Vec<_>, Vec<_>) =
            partitions.iter().cloned().partition(|partition| !Arc::ptr_eq(&partition.directory(), other));
        assert_eq!((elsewhere.len(), here.len()), (2, 2));
        for partition in &partitions {
            append(partition, 1).unwrap();
        }

        let ends = elsewhere.iter().map(|partition| partition.log_end_offset()).collect::<Vec<_>>();
        other.flush_together(partitions.clone());
        for (partition, end) in elsewhere.iter().zip(ends) {
            assert_eq!(partition.read_log(ottla_log::Log::recovery_point), Some(end), "seed {seed}");
        }
    }

    for partition in partitions.iter() {
        drop(partition.close());
    }
    fixture.disks.iter().for_each(|disk| disk.cut_power(7).unwrap());
    fixture.reload();
    for index in 0..4 {
        assert_eq!(fixture.partitions.find("t", index).unwrap().log_end_offset(), Offset(2));
    }
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acknowledged_records_survive_power_loss() {
    assert_acked_records_survive(Duration::ZERO).await;
}

#[tokio::test(flavor = "multi_thread", worker_threads = 4)]
async fn acknowledged_records_survive_power_loss_with_concurrent_rounds() {
    assert_acked_records_survive(Duration::from_millis(4)).await;
}

/// Runs leader appends, follower flushes and periodic flushes concurrently, then cuts the power.
async fn assert_acked_records_survive(sync_time: Duration) {
    let mut fixture = Fixture::new(2, &[DURABLE]);
    fixture.disks.iter().for_each(|disk| disk.set_sync_delay(sync_time));
    let partitions = create(&mut fixture, 6);

    let produce = |partition: Arc<Partition>| async move {
        let mut acked = 0;
        for _ in 0..60 {
            let appended = append(&partition, 1).unwrap();
            partition.wait_committed(Offset(appended.last_offset.0 + 1)).await.unwrap();
            acked = appended.last_offset.0 + 1;
        }
        acked
    };
    let leaders: Vec<_> =
        partitions.iter().cloned().map(|partition| tokio::spawn(produce(partition))).collect();
    let followers = std::iter::repeat_with(|| partitions.clone()).take(3).map(|partitions| {
        tokio::task::spawn_blocking(move || (0..60).for_each(|_| flush_together(partitions.iter())))
    });
    let followers: Vec<_> = followers.collect();
    for _ in 0..20 {
        fixture.partitions.flush_due(&fixture.directories[0], clock::now());
    }

    let mut acked = Vec::new();
    for leader in leaders {
        acked.push(leader.await.unwrap());
    }
    for follower in followers {
        follower.await.unwrap();
    }

    for partition in partitions.iter() {
        drop(partition.close());
    }
    fixture.disks.iter().for_each(|disk| disk.cut_power(3).unwrap());
    fixture.reload();
    for (partition, acked) in partitions.iter().zip(acked) {
        let reloaded = fixture.partitions.get(partition.name()).unwrap();
        assert_eq!(reloaded.log_end_offset(), Offset(acked), "{}", partition.name());
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_single_replica_reports_no_latest_offset_until_its_recovered_log_is_flushed() {
    let mut fixture = Fixture::new(1, &[DURABLE]);
    let before = fixture.create(0);
    append(&before, 3).unwrap();
    before.wait_committed(Offset(3)).await.unwrap();

    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!((partition.high_watermark(), partition.is_high_watermark_current()), (Offset(0), false));

    partition.flush(clock::now()).unwrap();
    assert_eq!((partition.high_watermark(), partition.is_high_watermark_current()), (Offset(3), true));
}
