//! Compaction of idempotent and transactional batches.

use super::*;

#[test]
fn retains_a_producers_last_batch_as_an_empty_batch() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for sequence in 0..3 {
        log.append(single_record_batch("a", "1", 1).producer(9, 2, sequence).build(), 1);
    }
    log.write(&[("a", "2"), ("b", "2")], 1);
    roll(&log);
    log.write(&[("c", "2")], 1);

    log.clean(Offset::ZERO, 2).unwrap();
    let batches = log.batches();
    let layout: Vec<_> = batches.iter().map(|b| (b.header.base_offset, b.header.record_count)).collect();
    assert_eq!(layout, [(2, 0), (3, 1), (4, 1), (5, 1)]);
    assert_eq!(batches[0].header.base_sequence, 2);

    let before = log.log(|log| log.producers().entries());
    drop(log);
    for name in StdDisk.list(&dir.path().join("t-0")).unwrap() {
        if name.ends_with(".snapshot") {
            std::fs::remove_file(dir.path().join("t-0").join(name)).unwrap();
        }
    }

    let log = open_default_log(dir.path());
    let after = log.log(|log| log.producers().entries());
    assert_eq!(
        after.iter().map(|e| e.last_batch()).collect::<Vec<_>>(),
        before.iter().map(|e| e.last_batch()).collect::<Vec<_>>()
    );

    let retry = single_record_batch("a", "1", 1).producer(9, 2, 2).build();
    let appended = log.log(|log| {
        log.append_as_leader(retry, LeaderEpoch(0), AppendOrigin::Client, TimestampMs(1)).unwrap()
    });
    assert!(appended.duplicate, "the duplicate is detected although its records were removed");
}

#[test]
fn aborted_records_are_removed_and_supersede_nothing() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    let txn = |key, value, sequence| {
        single_record_batch(key, value, 1).producer(4, 0, sequence).transactional(true).build()
    };
    let marker = |commit| marker(4, 0, commit, 1);

    log.write(&[("a", "committed"), ("b", "old")], 1);
    log.append(txn("a", "aborted", 0), 1);
    log.append(marker(false), 1);
    log.append(txn("b", "new", 1), 1);
    log.append(marker(true), 1);
    roll(&log);
    let ongoing = txn("a", "undecided", 2);
    log.append(ongoing, 1);
    roll(&log);

    let aborted =
        |log: &LockedLog| log.log(|log| log.aborted_transactions(Offset::ZERO, Offset::MAX).unwrap());
    let before = aborted(&log);
    assert_eq!(before.len(), 1);

    let cleaned = log.clean(Offset::ZERO, 2).unwrap();
    assert_eq!(cleaned.end, Offset(6), "not beyond the last stable offset");
    assert_eq!(log.formatted_records(), ["0:a=committed", "4:b=new", "6:a=undecided"]);
    let control: Vec<_> =
        log.batches().iter().filter(|b| b.header.is_control()).map(|b| b.header.base_offset).collect();
    assert_eq!((control, aborted(&log)), (vec![3, 5], before));

    // A marker may come in a later segment than its records.
    log.append(marker(false), 1);
    roll(&log);
    log.write(&[("z", "1")], 1);
    let cleaned = log.clean(cleaned.end, 2).unwrap();
    assert_eq!(cleaned.end, Offset(8));
    assert!(log.formatted_records().contains(&"0:a=committed".to_owned()));
    let firsts: Vec<_> = aborted(&log).iter().map(|txn| txn.first_offset).collect();
    assert_eq!(firsts, [Offset(6)], "the first transaction is fully removed");
}

#[test]
fn removes_an_orphan_marker_in_two_steps_unless_it_is_needed() {
    let dir = tempfile::tempdir().unwrap();
    let log = open_default_log(dir.path());
    for epoch in 0..2 {
        log.append(
            single_record_batch("a", "aborted", 1).producer(4, epoch, 0).transactional(true).build(),
            1,
        );
        log.append(marker(4, epoch + 1, false, 1), 1);
    }
    log.write(&[("b", "1")], 1);
    roll(&log);

    let markers_after = |now, keep| {
        let now = TimestampMs(now);
        let mut job =
            log.log(|log| log.prepare_compaction(&log.cleanable_range(log.end_offset(), now)?)).unwrap();
        if keep {
            job.keep_markers();
        }
        job.run(&CleanerBuffers::default(), &mut Unthrottled, &log, now).unwrap();
        assert_eq!(log.formatted_records(), ["4:b=1"]);

        let markers = log.batches().into_iter().filter(|batch| batch.header.is_control());
        let time = |batch: &Batch| batch.records().unwrap().next().unwrap().unwrap().timestamp;
        let markers = markers.inspect(|batch| assert_eq!(time(batch), 1, "timestamp is unchanged"));
        markers.map(|batch| (batch.header.base_offset, batch.header.delete_horizon_ms())).collect::<Vec<_>>()
    };

    assert_eq!(markers_after(5, false), [(1, None), (3, None)]);
    let with_horizon = [(1, Some(10 + HOUR)), (3, Some(10 + HOUR))];
    assert_eq!(markers_after(10, false), with_horizon);
    assert_eq!(markers_after(9 + HOUR, false), with_horizon);
    assert_eq!(markers_after(10 + HOUR, true), with_horizon);
    assert_eq!(markers_after(10 + HOUR, false), with_horizon[1..], "the last one has the producer's epoch");

    log.log(|log| log.expire_producers(TimestampMs(100 * HOUR)));
    assert_eq!(markers_after(100 * HOUR, false), []);
}
