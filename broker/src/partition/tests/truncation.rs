//! Tests that checkpoints never exceed the log's end after a truncation or a recovery.

use std::collections::BTreeMap;

use ottla_log::checkpoint::{CLEANER_OFFSET, HIGH_WATERMARK, LOG_START, OffsetCheckpoint, RECOVERY_POINT};
use ottla_log::cleaner::{CleanerBuffers, Unthrottled};

use super::*;

const COMPACTED: &[(&str, &str)] = &[("log.cleanup.policy", "compact,delete")];

/// A record of each key.
fn keyed(base: i64, epoch: i32, keys: std::ops::Range<i32>) -> Bytes {
    let mut batch = BatchBuilder::new(base).leader_epoch(epoch);
    for key in keys {
        let key = Some(Bytes::from(key.to_string()));
        batch.push(Record { key, value: Some(Bytes::from_static(b"x")), ..Record::default() });
    }
    batch.build()
}

/// Appends one batch per key, then compacts the whole log.
fn write_and_clean(partition: &Arc<Partition>, keys: std::ops::Range<i32>) {
    let now = clock::now();
    for key in keys {
        let batch = keyed(0, 0, key..key + 1);
        partition.append(batch, AppendOrigin::Client, RequiredAcks::Leader, now).unwrap();
    }

    partition.with_log(|log| log.roll(now).and_then(|()| log.flush(now))).unwrap().unwrap();
    clean(partition);
}

fn clean(partition: &Arc<Partition>) {
    let now = clock::now();
    let cleanable = partition.cleanable(now).unwrap().unwrap();
    let cleaning = partition.begin_cleaning(&cleanable).unwrap().unwrap();
    cleaning.run(&CleanerBuffers::default(), &mut Unthrottled, &&**partition, now).unwrap();
    partition.end_cleaning();
}

/// The checkpointed offsets of `t-0`, by file name.
fn checkpointed_offsets(fixture: &Fixture) -> BTreeMap<&'static str, i64> {
    let read = |name: &'static str| {
        let path = fixture.dir.path().join("d0").join(name);
        let offsets = OffsetCheckpoint::new(Arc::new(StdDisk), path).read().unwrap();
        offsets.get(&("t".to_owned(), 0)).map(|offset| (name, offset.0))
    };
    [RECOVERY_POINT, LOG_START, HIGH_WATERMARK, CLEANER_OFFSET].into_iter().filter_map(read).collect()
}

#[test]
fn truncation_lowers_all_checkpoints() {
    let mut fixture = Fixture::new(1, COMPACTED);
    let partition = fixture.create(0);
    write_and_clean(&partition, 0..10);
    partition.delete_records(Some(Offset(6))).unwrap();
    fixture.partitions.checkpoint_all().unwrap();
    let before = [(RECOVERY_POINT, 10), (LOG_START, 6), (HIGH_WATERMARK, 10), (CLEANER_OFFSET, 10)];
    assert_eq!(checkpointed_offsets(&fixture), before.into());

    // The new leader's log diverges after three records.
    fixture.elect(2);
    let epoch = partition.leadership().epoch;
    partition.truncate_to_leader(epoch, (LeaderEpoch(0), Offset(3)), clock::now()).unwrap();
    assert!(fixture.partitions.checkpoint_truncations());
    assert!(
        checkpointed_offsets(&fixture).values().all(|offset| *offset <= 3),
        "{:?}",
        checkpointed_offsets(&fixture)
    );

    let leader = LeaderBounds { high_watermark: Offset(23), log_start: Offset(0) };
    let records = keyed(3, epoch, 20..40);
    partition.append_as_follower(epoch, Offset(3), records, leader, clock::now()).unwrap();

    // Killed before the next checkpoints.
    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!((partition.log_start_offset(), partition.log_end_offset()), (Offset(3), Offset(23)));
    assert_eq!((partition.high_watermark(), partition.cleaned_up_to()), (Offset(3), Some(Offset(3))));
}

#[test]
fn a_recovery_that_shortens_the_log_lowers_the_checkpoints() {
    let mut fixture = Fixture::new(1, COMPACTED);
    let partition = fixture.create(0);
    write_and_clean(&partition, 0..10);
    fixture.partitions.checkpoint_all().unwrap();
    drop(partition.close());

    // Simulate a disk that lost flushed data, from the third record on.
    let path = fixture.dir.path().join("d0/t-0");
    let log = std::fs::OpenOptions::new().write(true).open(path.join(format!("{:020}.log", 0))).unwrap();
    log.set_len(log.metadata().unwrap().len() / 10 * 2 + 5).unwrap();
    std::fs::remove_file(path.join(format!("{:020}.log", 10))).unwrap();

    fixture.reload();
    let partition = fixture.partitions.find("t", 0).unwrap();
    assert_eq!((partition.log_end_offset(), partition.cleaned_up_to()), (Offset(2), None));
    assert!(
        checkpointed_offsets(&fixture).values().all(|offset| *offset <= 2),
        "{:?}",
        checkpointed_offsets(&fixture)
    );
}

/// Otherwise new records could be treated as flushed, deleted or clean after a crash.
#[test]
fn appends_are_rejected_until_a_truncation_is_checkpointed() {
    let mut fixture = Fixture::new(1, &[("ottla.disk.reserve.bytes", "0")]);
    let partition = fixture.create(0);
    (0..3).for_each(|_| _ = append(&partition, 1).unwrap());
    partition.flush(clock::now()).unwrap();
    fixture.partitions.checkpoint_all().unwrap();

    fixture.elect(2);
    let epoch = partition.leadership().epoch;
    partition.truncate_to_leader(epoch, (LeaderEpoch(0), Offset(1)), clock::now()).unwrap();
    fixture.disks[0].set_space_left(Some(0));
    assert!(!fixture.partitions.checkpoint_truncations());

    fixture.disks[0].set_space_left(None);
    fixture.elect(NODE);
    assert_eq!(append(&partition, 1).unwrap_err().code(), ErrorCode::KafkaStorageError);

    fixture.partitions.after_space_check(&fixture.directories[0], clock::now());
    assert_eq!(append(&partition, 1).unwrap().base_offset, Offset(1));
    assert_eq!(checkpointed_offsets(&fixture)[RECOVERY_POINT], 1);
}

#[test]
fn checkpointing_waits_for_a_running_truncation() {
    let mut fixture = Fixture::new(1, COMPACTED);
    let partition = fixture.create(0);
    write_and_clean(&partition, 0..10);
    fixture.partitions.checkpoint_all().unwrap();
    fixture.elect(2);
    let epoch = partition.leadership().epoch;

    std::thread::scope(|scope| {
        fixture.disks[0].with_syncs_blocked(|| {
            scope.spawn(|| {
                partition.truncate_to_leader(epoch, (LeaderEpoch(0), Offset(3)), clock::now()).unwrap()
            });
            while partition.uncheckpointed_truncations().is_none() {
                std::thread::yield_now();
            }
            scope.spawn(|| assert!(fixture.partitions.checkpoint_truncations()));
            std::thread::sleep(STALL_TICK);
        });
    });

    assert!(
        checkpointed_offsets(&fixture).values().all(|offset| *offset <= 3),
        "{:?}",
        checkpointed_offsets(&fixture)
    );
}
