//! Log behavior under disk faults: full disks, failing fsyncs and offset gaps.

use crate::error::AppendError;
use crate::log::*;
use crate::testing::FaultyDisk;
use crate::types::AppendOrigin;
use bytes::Bytes;
use ottla_wire::batch::{BatchBuilder, Record};

const NOW: TimestampMs = TimestampMs(1_000_000);
const EPOCH: LeaderEpoch = LeaderEpoch(0);

struct Setup {
    _dir: tempfile::TempDir,
    disk: FaultyDisk,
    log: Log,
}

fn setup(config: LogConfig) -> Setup {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path()).unwrap();
    let shared: Arc<dyn Disk> = Arc::new(disk.clone());
    let log = Log::open(dir.path().join("t-0"), config, shared, LogOpenOptions::default(), NOW).unwrap();
    Setup { _dir: dir, disk, log }
}

fn batch(base: i64, size: usize) -> Bytes {
    let mut builder = BatchBuilder::new(base);
    builder.push(Record { timestamp: NOW.0, value: Some(vec![1; size].into()), ..Record::default() });
    builder.build()
}

impl Setup {
    fn append(&mut self, size: usize) -> Result<LogAppendInfo, AppendError> {
        self.log.append_as_leader(batch(0, size), EPOCH, AppendOrigin::Client, NOW)
    }

    fn reopen(self) -> Log {
        let dir = self.log.dir().to_path_buf();
        let config = self.log.config().clone();
        drop(self.log);
        let log = Log::open(dir, config, Arc::new(self.disk), LogOpenOptions::default(), NOW).unwrap();
        drop(self._dir);
        log
    }
}

#[test]
fn full_disk_rejects_the_batch_and_leaves_the_log_unchanged() {
    let mut setup = setup(LogConfig::default());
    setup.append(100).unwrap();
    let size = setup.log.size();

    for space in [0, 1, 100, 500] {
        setup.disk.set_space_left(Some(space));
        let error = setup.append(1000).unwrap_err();
        assert!(matches!(error, AppendError::Log(LogError::NoSpace { .. })), "{error:?}");
        assert_eq!(error.code(), 56);
        assert_eq!((setup.log.size(), setup.log.end_offset()), (size, Offset(1)));
        let file = setup.log.active_segment().unwrap().file().unwrap();
        assert_eq!(file.len().unwrap(), size, "truncated to the last complete batch");
    }
    assert_eq!(setup.log.poisoned(), None);

    setup.disk.set_space_left(None);
    assert_eq!(setup.append(1000).unwrap().base_offset, Offset(1));
    assert_eq!(setup.reopen().end_offset(), Offset(2));
}

/// Only the first of two batches fits on the disk, so the log rolls back both.
#[test]
fn batches_rejected_on_a_full_disk_do_not_reappear_after_a_power_loss() {
    for seed in 0..200 {
        let mut setup = setup(LogConfig::default());
        let rejected = [batch(0, 100), batch(1, 4000)].concat();
        let accepted_batch = batch(0, 300);

        setup.disk.set_space_left(Some(1000));
        setup.log.append_as_follower(rejected.into(), NOW).unwrap_err();
        setup.disk.set_space_left(None);
        setup.log.append_as_follower(accepted_batch.clone(), NOW).unwrap();

        let dir = setup.log.dir().to_path_buf();
        let config = setup.log.config().clone();
        drop(setup.log);
        setup.disk.cut_power(seed).unwrap();

        let disk = Arc::new(FaultyDisk::new(setup.disk.root()).unwrap());
        let log = Log::open(dir, config, disk, LogOpenOptions::default(), NOW).unwrap();
        assert!([0, accepted_batch.len() as u64].contains(&log.size()), "seed {seed}: {} bytes", log.size());
    }
}

#[test]
fn a_full_disk_while_rolling_keeps_the_old_segment() {
    let mut setup = setup(LogConfig { segment_bytes: 2000, ..LogConfig::default() });
    setup.append(1500).unwrap();

    setup.disk.set_space_left(Some(3));
    assert!(matches!(setup.append(1500), Err(AppendError::Log(LogError::NoSpace { .. }))));
    assert_eq!(setup.log.poisoned(), None);

    setup.disk.set_space_left(None);
    assert_eq!(setup.append(1500).unwrap().base_offset, Offset(1));
    assert_eq!((setup.log.segment_count(), setup.reopen().end_offset()), (2, Offset(2)));
}

/// The producer state must be truncated too, or a resent batch would be treated as a duplicate.
#[test]
fn truncation_works_on_a_full_disk() {
    let mut setup = setup(LogConfig { preallocate: true, segment_bytes: 100, ..LogConfig::default() });
    let write = |log: &mut Log, sequence| {
        let mut batch = BatchBuilder::new(0).producer(7, 0, sequence);
        batch.push(Record { timestamp: NOW.0, ..Record::default() });
        log.append_as_leader(batch.build(), LeaderEpoch(sequence), AppendOrigin::Client, NOW).unwrap()
    };
    for sequence in 0..3 {
        write(&mut setup.log, sequence);
    }
    assert_eq!(setup.log.segment_count(), 3);

    setup.disk.set_space_left(Some(0));
    setup.log.truncate_to(Offset(1), NOW).unwrap();
    assert_eq!((setup.log.end_offset(), setup.log.last_epoch()), (Offset(1), Some(LeaderEpoch(0))));
    setup.disk.set_space_left(None);
    assert!(!write(&mut setup.log, 1).duplicate);

    setup.disk.set_space_left(Some(0));
    setup.log.truncate_fully_and_start_at(Offset(9), NOW).unwrap();
    setup.disk.set_space_left(None);
    assert_eq!(setup.append(10).unwrap().base_offset, Offset(9));
    assert_eq!(setup.reopen().end_offset(), Offset(10));
}

#[test]
fn failed_fsync_poisons_the_log() {
    let mut setup = setup(LogConfig::default());
    setup.append(10).unwrap();
    setup.log.flush(NOW).unwrap();
    setup.append(10).unwrap();

    setup.disk.set_sync_fails(true);
    assert!(setup.log.flush(NOW).is_err());

    setup.disk.set_sync_fails(false);
    assert!(matches!(setup.log.flush(NOW), Err(LogError::Poisoned(_))), "not retried");
    assert!(matches!(setup.append(10), Err(AppendError::Log(LogError::Poisoned(_)))));
    assert_eq!(setup.log.recovery_point(), Offset(1));
    assert!(setup.log.poisoned().unwrap().contains("sync"));
    assert!(
        !setup.log.read(Offset(0), 100, Offset::MAX, true).unwrap().records.is_empty(),
        "reads still work"
    );
}

/// A compacted log has offset gaps. Recovery must not mistake them for data loss.
#[test]
fn gaps_of_a_compacted_log_survive_power_cuts() {
    for seed in 0..50 {
        let mut setup = setup(LogConfig { segment_bytes: 2000, compact: true, ..LogConfig::default() });
        for base in [0, 10, 20, 21, 22, 50, 60, 61] {
            setup.log.append_as_follower(batch(base, 1200), NOW).unwrap();
        }
        let flushed = setup.log.recovery_point();
        assert!(flushed >= Offset(61));

        let dir = setup.log.dir().to_path_buf();
        let config = setup.log.config().clone();
        drop(setup.log);
        setup.disk.cut_power(seed).unwrap();

        let disk = Arc::new(FaultyDisk::new(setup.disk.root()).unwrap());
        let log = Log::open(dir, config, disk, LogOpenOptions::default(), NOW).unwrap();
        assert!(log.end_offset() >= flushed, "{} < {flushed}", log.end_offset());
        let slice = log.read(Offset(23), 10, Offset::MAX, true).unwrap();
        assert_eq!((slice.first_offset, slice.next_offset), (Offset(50), Offset(51)));
    }
}

/// Records that an in-flight flush has collected are not durable yet. A roll advances the recovery point past
/// them, so it must sync them itself.
#[test]
fn compacted_log_syncs_all_records_before_rolling() {
    for seed in 0..50 {
        let mut setup = setup(LogConfig { compact: true, ..LogConfig::default() });
        for base in 0..5 {
            setup.log.append_as_follower(batch(base, 1200), NOW).unwrap();
        }

        let in_flight = setup.log.prepare_flush().unwrap();
        setup.log.roll(NOW).unwrap();
        let options =
            LogOpenOptions { recovery_point: setup.log.recovery_point(), ..LogOpenOptions::default() };
        assert_eq!(options.recovery_point, Offset(5));

        let dir = setup.log.dir().to_path_buf();
        let config = setup.log.config().clone();
        drop((in_flight, setup.log));
        setup.disk.cut_power(seed).unwrap();

        let disk = Arc::new(FaultyDisk::new(setup.disk.root()).unwrap());
        let log = Log::open(dir, config, disk, options, NOW).unwrap();
        assert_eq!(log.end_offset(), Offset(5));
    }
}

/// Index entries stay buffered while the disk is full, but the records are still made durable.
#[test]
fn flush_works_on_a_full_disk() {
    let mut setup = setup(LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
    for _ in 0..10 {
        setup.append(50).unwrap();
    }

    setup.disk.set_space_left(Some(0));
    setup.log.flush(NOW).unwrap();
    assert_eq!((setup.log.recovery_point(), setup.log.poisoned()), (Offset(10), None));

    let dir = setup.log.dir().to_path_buf();
    let config = setup.log.config().clone();
    drop(setup.log);
    setup.disk.set_space_left(None);
    setup.disk.cut_power(1).unwrap();

    let disk = Arc::new(FaultyDisk::new(setup.disk.root()).unwrap());
    let options = LogOpenOptions { recovery_point: Offset(10), ..LogOpenOptions::default() };
    let log = Log::open(dir, config, disk, options, NOW).unwrap();
    assert_eq!(log.end_offset(), Offset(10));
    let slice = log.read(Offset(7), 10, Offset::MAX, true).unwrap();
    assert_eq!(slice.first_offset, Offset(7));
}

#[test]
fn deleting_records_works_on_a_full_disk() {
    let mut setup = setup(LogConfig { segment_bytes: 2000, ..LogConfig::default() });
    for _ in 0..4 {
        setup.append(1500).unwrap();
    }

    setup.disk.set_space_left(Some(0));
    assert!(setup.log.advance_start_offset(Offset(3)).unwrap());
    assert_eq!(setup.log.apply_retention(NOW, Offset(4)).unwrap(), 3);
    setup.log.purge(i64::MAX).unwrap();
    assert_eq!((setup.log.segment_count(), setup.log.poisoned()), (1, None));

    setup.disk.set_space_left(None);
    assert_eq!(setup.append(10).unwrap().base_offset, Offset(4));
}

/// A broker that was killed with a full disk must restart, no matter how many index entries it has to
/// rebuild.
#[test]
fn recovery_works_on_a_full_disk() {
    for batches in 1..10 {
        let mut setup = setup(LogConfig { index_interval_bytes: 0, ..LogConfig::default() });
        for _ in 0..batches {
            setup.append(50).unwrap();
        }
        setup.log.flush(NOW).unwrap();

        setup.disk.set_space_left(Some(0));
        let disk = setup.disk.clone();
        let mut log = setup.reopen();
        assert_eq!((log.end_offset(), log.poisoned()), (Offset(batches), None));

        assert!(matches!(
            log.append_as_leader(batch(0, 50), EPOCH, AppendOrigin::Client, NOW),
            Err(AppendError::Log(LogError::NoSpace { .. }))
        ));
        for offset in 0..batches {
            let slice = log.read(Offset(offset), 1, Offset::MAX, true).unwrap();
            assert_eq!(slice.first_offset, Offset(offset));
        }
        disk.set_space_left(None);
    }
}

/// Indexes rebuilt on a full disk exist only in memory at first. After a crash, recovery must not trust their
/// files: a segment whose time index lacks the latest timestamp would appear expired.
#[test]
fn indexes_left_unwritten_on_a_full_disk_are_rebuilt_after_a_crash() {
    for seed in 0..20 {
        let mut setup = setup(LogConfig { segment_bytes: 2000, ..LogConfig::default() });
        for _ in 0..3 {
            setup.append(1500).unwrap();
        }
        setup.log.flush(NOW).unwrap();

        let dir = setup.log.dir().to_path_buf();
        let config = setup.log.config().clone();
        let disk = setup.disk.clone();
        drop(setup.log);
        disk.set_space_left(Some(0));
        let open = |disk: &FaultyDisk, recovery_point| {
            let options = LogOpenOptions { recovery_point, ..LogOpenOptions::default() };
            Log::open(dir.clone(), config.clone(), Arc::new(disk.clone()), options, NOW).unwrap()
        };

        let mut log = open(&disk, Offset::ZERO);
        log.flush(NOW).unwrap();
        assert_eq!((log.recovery_point(), log.recovery_checkpoint()), (Offset(3), Offset(0)));

        let checkpointed = log.recovery_checkpoint();
        drop(log);
        disk.cut_power(seed).unwrap();

        let disk = FaultyDisk::new(disk.root()).unwrap();
        let mut log = open(&disk, checkpointed);
        log.segments.values().for_each(|segment| segment.check_indexes(&config));
        assert_eq!(log.apply_retention(NOW, Offset(3)).unwrap(), 0, "nothing has expired");
        log.flush(NOW).unwrap();
        assert_eq!(log.recovery_checkpoint(), Offset(3));
    }
}
