//! Compaction that meets corruption, concurrent log changes, a power loss or a full disk.

use super::*;

#[test]
fn reports_a_corrupt_segment_and_changes_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("a", "2")], 1);
    roll(&log);

    let path = dir.path().join("t-0/00000000000000000000.log");
    let mut raw = std::fs::read(&path).unwrap();
    raw[70] ^= 1;
    std::fs::write(&path, &raw).unwrap();

    assert!(matches!(log.clean(Offset::ZERO, 2), Err(CleanError::Log(crate::LogError::Corrupt { .. }))));
    assert_eq!(std::fs::read(&path).unwrap(), raw);
    let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
    assert!(!names.iter().any(|name| name.contains("cleaned")), "{names:?}");
}

/// Calls `interfere` once, when `after` bytes have been read or written.
struct InterferingThrottler<'a> {
    log: &'a LockedLog,
    after: usize,
    interfere: fn(&LockedLog) -> bool,
}

impl IoThrottler for InterferingThrottler<'_> {
    fn maybe_throttle(&mut self, bytes: usize) -> bool {
        let due = self.after > 0 && self.after <= bytes;
        self.after = self.after.saturating_sub(bytes);
        !due || (self.interfere)(self.log)
    }
}

#[test]
fn concurrent_log_changes_abort_compaction() {
    type Interference = fn(&LockedLog) -> bool;
    type Check = fn(&CleanError) -> bool;
    let cases: [(Interference, Check); 4] = [
        (|_| false, |e| matches!(e, CleanError::Interrupted)),
        (
            |log| log.log(|log| log.truncate_to(Offset(3), TimestampMs(1)).is_ok()),
            |e| matches!(e, CleanError::LogChanged),
        ),
        (|log| log.0.lock().take().is_some(), |e| matches!(e, CleanError::LogChanged)),
        (|log| log.log(|log| log.rename_for_delete("x").is_ok()), |e| matches!(e, CleanError::LogChanged)),
    ];

    for (interfere, check) in cases {
        for after in [1, 300, 700, 1000] {
            let dir = tempfile::tempdir().unwrap();
            let log = open_default_log(dir.path());
            log.write(&[("a", "1"), ("a", "2"), ("b", "1"), ("a", "3"), ("b", "2"), ("c", "1")], 1);
            roll(&log);

            let mut throttler = InterferingThrottler { log: &log, after, interfere };
            let error =
                log.clean_with(Offset::ZERO, 2, &CleanerBuffers::default(), &mut throttler).unwrap_err();
            assert!(check(&error), "{error:?}");
        }
    }
}

#[test]
fn pending_swap_blocks_retention_and_is_canceled_by_truncation() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    log.write(&[("a", "1"), ("a", "2"), ("b", "1")], 1);
    roll(&log);
    log.write(&[("c", "1")], 1);

    let swap_names = || {
        let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
        names.into_iter().filter(|name| name.ends_with(".swap")).count()
    };
    let access = MidSwapHook {
        log: &log,
        calls: Mutex::new(0),
        action: |log| {
            log.update_config(LogConfig { delete: true, retention_ms: 1, ..config() });
            assert_eq!(log.apply_retention(TimestampMs(HOUR), log.end_offset()).unwrap(), 0);
            log.truncate_to(Offset(2), TimestampMs(1)).unwrap();
        },
    };

    let job = log.log(|log| {
        let cleanable = log.cleanable_range(log.end_offset(), TimestampMs(2)).unwrap();
        log.prepare_compaction(&cleanable).unwrap()
    });

    let result = job.run(&CleanerBuffers::default(), &mut Unthrottled, &access, TimestampMs(2));
    assert!(matches!(result, Err(CleanError::LogChanged)), "{result:?}");
    assert_eq!((swap_names(), log.formatted_records()), (0, vec!["0:a=1".to_owned(), "1:a=2".to_owned()]));
}

/// Runs an action on the log between the two phases of a swap.
struct MidSwapHook<'a> {
    log: &'a LockedLog,
    calls: Mutex<usize>,
    action: fn(&mut Log),
}

impl LogAccess for MidSwapHook<'_> {
    fn with_log<R>(&self, work: impl FnOnce(&mut Log) -> R) -> Option<R> {
        let mut calls = self.calls.lock();
        *calls += 1;
        if *calls == 2 {
            self.log.log(self.action);
        }
        self.log.with_log(work)
    }
}

/// Builds a log with superseded records and a tombstone.
fn crash_scenario(disk: &FaultyDisk, dir: &Path) -> LockedLog {
    let log = LockedLog::open(Arc::new(disk.clone()), dir, config(), LogOpenOptions::default());
    for round in 0..4 {
        for key in ["a", "b", "c", "d"] {
            let value = if round == 2 && key == "c" { String::new() } else { format!("{round}").repeat(30) };
            log.append(
                single_record_batch(key, &value, 1).producer(i64::from(key.as_bytes()[0]), 0, round).build(),
                1,
            );
        }
    }

    log.write(&[("only", "here")], 1);
    roll(&log);
    log.write(&[("a", "active")], 1);
    log.log(|log| log.flush(TimestampMs(1)).unwrap());
    log
}

#[test]
fn power_loss_at_any_step_leaves_the_old_or_the_new_segments() {
    let reference_dir = tempfile::tempdir().unwrap();
    let log = crash_scenario(&FaultyDisk::new(reference_dir.path()).unwrap(), reference_dir.path());
    let old = log.read_records();
    log.clean(Offset::ZERO, 2).unwrap();
    let new = log.read_records();
    assert!(new.len() < old.len());

    let mut steps = 0;
    let mut all_old = 0;
    let mut all_new = 0;
    let mut mixed = 0;
    loop {
        let mut finished = false;
        for seed in 0..4 {
            let dir = tempfile::tempdir().unwrap();
            let disk = FaultyDisk::new(dir.path()).unwrap();
            let log = crash_scenario(&disk, dir.path());
            let producers = log.log(|log| log.producers().entries());

            disk.fail_after_changes(Some(steps));
            finished = log.clean(Offset::ZERO, 2).is_ok();
            let recovery_point = log.log(|log| log.recovery_point());
            drop(log);
            disk.cut_power(seed).unwrap();

            let options = LogOpenOptions { recovery_point, ..LogOpenOptions::default() };
            // With an odd seed the power is cut again during the recovery, and the log is opened once more.
            if seed % 2 == 1 {
                let disk = FaultyDisk::new(dir.path()).unwrap();
                disk.fail_after_changes(Some(usize::try_from(seed).unwrap() * 2));
                let _ = Log::open(
                    dir.path().join("t-0"),
                    config(),
                    Arc::new(disk.clone()),
                    options,
                    TimestampMs(3),
                );
                disk.cut_power(seed + 100).unwrap();
            }

            let log = LockedLog::open(Arc::new(StdDisk), dir.path(), config(), options);
            let recovered = log.read_records();
            let context = format!("step {steps} seed {seed}");
            assert!(new.iter().all(|record| recovered.contains(record)), "{context}: lost");
            assert!(recovered.iter().all(|record| old.contains(record)), "{context}: unexpected record");
            assert!(recovered.is_sorted_by_key(|record| record.offset), "{context}: out of order");

            let last = |log: &mut Log| {
                log.producers()
                    .entries()
                    .iter()
                    .map(|e| (e.producer_id, e.last_batch().copied()))
                    .collect::<Vec<_>>()
            };
            let expected: Vec<_> =
                producers.iter().map(|e| (e.producer_id, e.last_batch().copied())).collect();
            assert_eq!(log.log(last), expected, "{context}");
            log.log(|log| assert_eq!(log.end_offset(), Offset(18), "{context}"));

            let names = StdDisk.list(&dir.path().join("t-0")).unwrap();
            let leftover = names.iter().find(|name| name.ends_with(".swap") || name.ends_with(".cleaned"));
            assert_eq!(leftover, None, "{context}");

            match () {
                () if recovered == old => all_old += 1,
                () if recovered == new => all_new += 1,
                () => mixed += 1,
            }

            // Compacting again gives the same result as a run without a crash.
            log.clean(Offset::ZERO, 2).unwrap();
            assert_eq!(log.read_records(), new, "{context}");
        }

        if finished {
            break;
        }
        steps += 1;
    }

    println!("{steps} steps; old {all_old}, new {all_new}, some segments of each {mixed}");
    assert!(steps > 30 && all_old > 20 && all_new > 5 && mixed > 20, "{steps} {all_old} {all_new} {mixed}");
}

#[test]
fn full_disk_loses_no_records() {
    let dir = tempfile::tempdir().unwrap();
    let disk = FaultyDisk::new(dir.path()).unwrap();
    let log = crash_scenario(&disk, dir.path());
    let before = log.read_records();

    disk.set_space_left(Some(100));
    let error = log.clean(Offset::ZERO, 2).unwrap_err();
    assert!(matches!(error, CleanError::Log(crate::LogError::NoSpace { .. })), "{error:?}");

    disk.set_space_left(None);
    log.write(&[("after", "wards")], 1);
    let after = log.read_records();
    let last =
        |key: &str| before.iter().rfind(|record| record.key.as_deref() == Some(key.as_bytes())).unwrap();
    assert!(["a", "b", "c", "d", "only"].into_iter().all(|key| after.contains(last(key))), "{after:?}");
    assert_eq!(after.last().unwrap().offset, before.last().unwrap().offset + 1);
}
