//! Recovery of segments, indexes and producer state when a log is reopened.

use super::*;

#[test]
fn segments_roll_and_survive_reopening() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    assert!(log.segment_count() > 8);
    let size = log.size();
    let bases = all_base_offsets(&log);

    let log = fixture.reopen(log);
    assert_eq!((log.end_offset().0, log.size(), all_base_offsets(&log)), (300, size, bases.clone()));
    assert_eq!(log.last_epoch(), Some(EPOCH));

    let mut log = fixture.restart_cleanly(log);
    assert_eq!((log.end_offset().0, log.size(), all_base_offsets(&log)), (300, size, bases));
    assert_eq!(fixture.append(&mut log, 1).base_offset, Offset(300));
}

#[test]
fn recovery_truncates_a_torn_batch_and_deletes_later_segments() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    drop(log);

    let damaged = fixture.file(bases[3], names::LOG);
    let mut raw = fs::read(&damaged).unwrap();
    let at = raw.len() - 10;
    raw[at] ^= 1;
    fs::write(&damaged, raw).unwrap();

    let mut log = fixture.open_without_checkpoints();
    let end = log.end_offset();
    assert_eq!(end, bases[4].plus(-3));
    assert_eq!(all_base_offsets(&log), expected_base_offsets(end.0 / 3));
    assert_eq!(fixture.append(&mut log, 1).base_offset, end);
    assert_eq!(fixture.count_files(".log"), log.segment_count());
}

#[test]
fn recovery_truncates_at_a_segment_that_lost_its_last_batch() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    let batch_size = batch(3, 100, 0).len();
    drop(log);

    let damaged = fixture.file(bases[2], names::LOG);
    let file = fs::OpenOptions::new().write(true).open(&damaged).unwrap();
    file.set_len(file.metadata().unwrap().len() - batch_size as u64).unwrap();

    let log = fixture.open_without_checkpoints();
    assert_eq!(log.end_offset(), bases[3].plus(-3), "no hole inside the log");
}

#[test]
fn duplicates_return_the_original_offsets_even_after_a_restart() {
    let fixture = Fixture::new();
    let mut log = fixture.open_without_checkpoints();
    let send = |log: &mut Log, sequence, count| {
        let mut builder = BatchBuilder::new(0).producer(9, 0, sequence);
        (0..count).for_each(|_| builder.push(Record { timestamp: fixture.now.0, ..Record::default() }));
        log.append_as_leader(builder.build(), EPOCH, AppendOrigin::Client, fixture.now)
    };

    fixture.append(&mut log, 5);
    for i in 0..4 {
        assert_eq!(send(&mut log, i * 2, 2).unwrap().base_offset.0, 5 + i64::from(i) * 2);
    }

    let retry = send(&mut log, 4, 2).unwrap();
    assert_eq!((retry.base_offset.0, retry.last_offset.0, retry.duplicate), (9, 10, true));
    assert_eq!(log.end_offset(), Offset(13));
    assert!(matches!(send(&mut log, 10, 2), Err(AppendError::OutOfOrderSequence(_))));

    let mut log = fixture.reopen(log);
    assert!(send(&mut log, 2, 2).unwrap().duplicate, "rebuilt from the log: all five are known");

    let mut log = fixture.restart_cleanly(log);
    assert!(send(&mut log, 6, 2).unwrap().duplicate, "from the snapshot: the last one is known");
    assert!(!send(&mut log, 8, 1).unwrap().duplicate);
}

#[test]
fn detects_duplicates_of_all_in_flight_batches_after_a_clean_shutdown() {
    let fixture = Fixture::with_small_segments();
    let mut log = fixture.open_without_checkpoints();
    let send = |log: &mut Log, producer, sequence| {
        let mut builder = BatchBuilder::new(0).producer(producer, 0, sequence);
        builder.push(Record {
            timestamp: fixture.now.0,
            value: Some(vec![0; 900].into()),
            ..Record::default()
        });
        log.append_as_leader(builder.build(), EPOCH, AppendOrigin::Client, fixture.now)
    };

    for sequence in 0..7 {
        send(&mut log, 9, sequence).unwrap();
        send(&mut log, 8, sequence).unwrap();
    }

    let mut log = fixture.restart_cleanly(log);
    assert!(log.segments.len() > 2, "the batches span several segments");
    for sequence in 3..7 {
        let retry = send(&mut log, 9, sequence).unwrap();
        assert_eq!((retry.duplicate, retry.base_offset.0), (true, i64::from(sequence) * 2));
    }

    assert!(matches!(send(&mut log, 9, 8), Err(AppendError::OutOfOrderSequence(_))), "sequence gap");
    assert!(!send(&mut log, 9, 7).unwrap().duplicate);
    assert!(
        matches!(send(&mut log, 9, 0), Err(AppendError::OutOfOrderSequence(_))),
        "older than any in-flight batch"
    );
}

#[test]
fn a_batch_of_an_ended_transaction_is_no_duplicate_after_a_restart_or_on_a_follower() {
    let fixture = Fixture::new();
    let now = fixture.now;
    let send = |log: &mut Log, sequence| {
        let mut builder = BatchBuilder::new(0).producer(9, 0, sequence).transactional(true);
        builder.push(Record { timestamp: now.0, ..Record::default() });
        let appended = log.append_as_leader(builder.build(), EPOCH, AppendOrigin::Client, now);
        appended.map(|info| info.duplicate).map_err(|error| error.code())
    };
    let assert_ended = |log: &mut Log| assert_eq!([2, 1, 0].map(|at| send(log, at)), [Err(59); 3]);

    let mut log = fixture.open_without_checkpoints();
    assert_eq!([0, 1, 2, 2].map(|at| send(&mut log, at)), [Ok(false), Ok(false), Ok(false), Ok(true)]);
    let mut abort = BatchBuilder::new(0).producer(9, 0, -1).transactional(true).control(true);
    abort.push_at(0, now.0, Some(&[0; 4]), Some(&[0; 6]), &[]);
    log.append_as_leader(abort.build(), EPOCH, AppendOrigin::Coordinator, now).unwrap();
    assert_ended(&mut log);

    let other = Fixture::new();
    let mut follower = other.open_without_checkpoints();
    let fetched = log.read(Offset::ZERO, 1 << 20, Offset::MAX, true).unwrap().records.read().unwrap();
    follower.append_as_follower(fetched, now).unwrap();
    assert_ended(&mut follower);

    let mut log = fixture.reopen(log);
    assert_ended(&mut log);
    let mut log = fixture.restart_cleanly(log);
    assert_ended(&mut log);

    assert_eq!([3, 4].map(|at| send(&mut log, at)), [Ok(false); 2]);
    let mut log = fixture.restart_cleanly(log);
    assert_ended(&mut log);
    assert_eq!([3, 4].map(|at| send(&mut log, at)), [Ok(true); 2], "the open transaction is still retried");
}

#[test]
fn tolerates_damaged_or_missing_indexes() {
    let fixture = Fixture::with(|config| config.segment_bytes = 8000);
    let log = fixture.log_with_batches(100);
    let bases = segments(&log);
    let expected = all_base_offsets(&log);
    log.close_clean(fixture.now).unwrap();

    let index = |i: usize, extension| fixture.file(bases[i], extension);
    let original = fs::read(index(0, names::INDEX)).unwrap();
    fs::write(index(0, names::INDEX), &original[..original.len() - 3]).unwrap();
    fs::remove_file(index(1, names::TIME_INDEX)).unwrap();
    fs::write(index(2, names::INDEX), [0xff; 16]).unwrap();
    fs::write(fixture.path().join(checkpoint::LEADER_EPOCH), "rubbish").unwrap();

    let log = fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
    assert_eq!(all_base_offsets(&log), expected);
    assert_eq!(fs::read(index(0, names::INDEX)).unwrap(), original);
}

#[test]
fn interrupted_compaction_is_completed_or_rolled_back() {
    let fixture = Fixture::with_small_segments();
    let log = fixture.log_with_batches(60);
    let bases = segments(&log);
    let raw = read_from(&log, Offset(0));
    let next = read_from(&log, bases[1]);
    log.close_clean(fixture.now).unwrap();

    fs::write(fixture.file(bases[0], "log.swap"), [&raw[..], &next[..]].concat()).unwrap();
    fs::write(fixture.file(bases[0], "index.swap"), []).unwrap();
    fs::write(fixture.file(bases[0], "timeindex.swap"), []).unwrap();
    fs::write(fixture.file(bases[3], "log.cleaned"), b"half").unwrap();
    fs::write(fixture.file(bases[3], "log.swap"), b"half").unwrap();
    fs::write(fixture.file(bases[2], "log.deleted"), b"old").unwrap();

    let log = fixture.open(LogOpenOptions { had_clean_shutdown: true, ..LogOpenOptions::default() });
    assert_eq!(segments(&log), [&bases[..1], &bases[2..]].concat());
    assert_eq!(all_base_offsets(&log), expected_base_offsets(60));
    assert_eq!(["swap", "cleaned", "deleted"].map(|suffix| fixture.count_files(suffix)), [0, 0, 0]);
}

#[test]
fn a_second_crash_does_not_complete_an_unfinished_swap() {
    for step in 0..4 {
        let fixture = Fixture::with_small_segments();
        let log = fixture.log_with_batches(60);
        let dir = log.dir().to_path_buf();
        let config = log.config().clone();
        log.close_clean(fixture.now).unwrap();
        fs::write(fixture.file(Offset(0), "log.swap"), []).unwrap();
        fs::write(fixture.file(Offset(0), "txnindex.cleaned"), []).unwrap();

        let disk = crate::testing::FaultyDisk::new(&dir).unwrap();
        disk.fail_after_changes(Some(step));
        drop(Log::open(dir, config, std::sync::Arc::new(disk), LogOpenOptions::default(), fixture.now));

        assert_eq!(
            all_base_offsets(&fixture.open(LogOpenOptions::default())),
            expected_base_offsets(60),
            "step {step}"
        );
    }
}
