//! Durations survive a step of the wall clock, and `LogAppendTime` follows the order of the log.

use ottla_log::TimestampMs;
use ottla_wire::batch::{Batch, Compression};

use super::*;
use crate::replication::test_support::read_raw_batches;

const HOUR_MS: i64 = 3_600_000;

/// Sets this thread's clocks to `elapsed_ms` after the test's start, and the wall clock `ahead_ms` further.
fn set_clocks(elapsed_ms: i64, ahead_ms: i64) {
    clock::set(Some((TimestampMs(1_800_000_000_000 + elapsed_ms + ahead_ms), elapsed_ms)));
}

fn count_files(directory: &Path, suffix: &str) -> usize {
    StdDisk.list(directory).unwrap().iter().filter(|name| name.ends_with(suffix)).count()
}

#[test]
fn deleted_segments_and_partitions_are_removed_on_time_when_the_clock_steps() {
    for step_ms in [-HOUR_MS, HOUR_MS] {
        // The topic is deleted on another thread, which reads the real monotonic clock.
        clock::set(None);
        let start_ms = clock::monotonic_ms();
        set_clocks(start_ms, 0);
        let mut fixture = Fixture::new(1, &[]);
        fixture.create(0);
        fixture.recreate();
        let partition = fixture.partitions.find("t", 0).unwrap();
        append(&partition, 3).unwrap();
        partition.with_log(|log| log.roll(clock::now())).unwrap().unwrap();
        partition.delete_records(None).unwrap();
        fixture.partitions.retain(clock::now());

        let directory = &fixture.directories[0];
        for (elapsed_ms, ahead_ms, left) in [(0, 0, 1), (59_000, step_ms, 1), (120_000, step_ms, 0)] {
            set_clocks(start_ms + elapsed_ms, ahead_ms);
            fixture.partitions.purge_files(directory);
            let segments = count_files(&directory.path().join("t-0"), ".log.deleted");
            assert_eq!((segments, count_files(directory.path(), "-delete")), (left, left), "{elapsed_ms}");
        }
    }
    clock::set(None);
}

#[test]
fn a_rejection_expires_on_time_when_the_clock_steps_back() {
    set_clocks(0, HOUR_MS);
    let mut fixture = Fixture::new(1, &[]);
    let partition = fixture.create(0);
    let batch = |sequence| {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
        batch.push(Record { timestamp: clock::now().0, ..Record::default() });
        batch.build()
    };
    let append = || partition.append(batch(1), AppendOrigin::Client, RequiredAcks::Leader, clock::now());
    partition.reject(&batch(0), ProduceError::Stalled);

    set_clocks(1_000, 0);
    assert!(matches!(append(), Err(ProduceError::Stalled)));
    set_clocks(31_000, 0);
    assert!(!matches!(append(), Err(ProduceError::Stalled)));
    clock::set(None);
}

/// A batch that takes long to validate reaches the log after one that arrived later.
#[test]
fn the_append_time_is_read_under_the_logs_lock() {
    for codec in ["producer", "gzip"] {
        set_clocks(0, 0);
        let overrides = [("log.message.timestamp.type", "LogAppendTime"), ("compression.type", codec)];
        let mut fixture = Fixture::new(1, &overrides);
        let partition = fixture.create(0);
        let arrived_at = clock::now();

        set_clocks(9, 0);
        let overtaking = append(&partition, 1).unwrap();
        let mut slow = BatchBuilder::new(0);
        slow.push(Record { value: Some(Bytes::from_static(b"slow")), ..Record::default() });
        let slow =
            partition.append(slow.build(), AppendOrigin::Client, RequiredAcks::All, arrived_at).unwrap();
        assert_eq!([overtaking.log_append_time, slow.log_append_time], [clock::now(); 2]);

        let stored = Batch::parse(&read_raw_batches(&partition, Offset(1), Offset(2))[0]).unwrap();
        stored.verify_crc().unwrap();
        assert_eq!(stored.header.max_timestamp, clock::now().0);
        assert_eq!(stored.header.compression().unwrap() == Compression::Gzip, codec == "gzip");
    }
    clock::set(None);
}
