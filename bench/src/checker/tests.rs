//! Each test injects one violation into a run, which the checker must detect.

use super::*;

const RUN: u64 = 9;

fn id(producer: u32, number: u64) -> RecordId {
    RecordId { run: RUN, producer, number }
}

/// Ten records from one producer, all acknowledged at their actual offsets and delivered to one group.
struct RecordedRun {
    sends: SendHistory,
    group: Deliveries,
    log: Vec<LogRecord>,
}

fn valid_run() -> RecordedRun {
    let mut run = RecordedRun {
        sends: SendHistory::new(0),
        group: Deliveries::new("group".into(), RUN, &[100]),
        log: Vec::new(),
    };
    for number in 0..10 {
        let offset = 100 + i64::try_from(number).unwrap();
        run.sends.record_send(0);
        run.sends.record_ack(number, offset);
        run.group.record_delivery(0, offset, id(0, number));
        run.log.push(LogRecord { partition: 0, offset, id: Some(id(0, number)), is_intact: true });
    }
    run
}

fn check(run: RecordedRun) -> Verdict {
    let mut checker = LogChecker::new(RUN, vec![run.sends], vec![run.group]);
    run.log.into_iter().for_each(|record| checker.check_record(record));
    checker.verdict()
}

/// Assigns consecutive offsets to the records.
fn renumber(log: &mut [LogRecord]) {
    for (record, offset) in log.iter_mut().zip(100..) {
        record.offset = offset;
    }
}

/// Removes the offsets from the acknowledgments, and makes the deliveries match the log. This isolates
/// violations that shift later records.
fn without_acked_offsets(mut run: RecordedRun) -> RecordedRun {
    run.sends = SendHistory::new(0);
    for number in 0..10 {
        run.sends.record_send(0);
        run.sends.record_ack(number, -1);
    }

    run.group = Deliveries::new("group".into(), RUN, &[100]);
    for record in &run.log {
        run.group.record_delivery(0, record.offset, record.id.unwrap());
    }
    run
}

#[test]
fn a_run_without_violations_passes() {
    let verdict = check(valid_run());
    assert!(verdict.passed(), "{verdict:?}");
    assert_eq!((verdict.sent, verdict.acked, verdict.log.in_log), (10, 10, 10));
    let group = &verdict.groups[0];
    assert_eq!((group.delivered, group.redelivered, group.missed), (10, 0, 0));
    assert_eq!(verdict.violations, Vec::<String>::new());
}

#[test]
fn finds_a_lost_record() {
    let mut run = valid_run();
    run.log.remove(4);

    let verdict = check(run);
    assert!(!verdict.passed());
    assert_eq!(verdict.log, LogCounts { in_log: 9, lost: 1, ..LogCounts::default() });
    assert_eq!(verdict.groups[0].vanished, 1, "a delivered record is no longer in the log");
    assert_eq!(verdict.violations[0], "lost: producer 0 number 4, acknowledged by partition 0");
}

#[test]
fn finds_a_lost_tail() {
    let mut run = valid_run();
    run.log.truncate(7);
    assert_eq!(check(run).log.lost, 3);
}

#[test]
fn finds_a_duplicated_record() {
    let mut run = valid_run();
    let duplicate = run.log[4];
    run.log.insert(7, duplicate);
    renumber(&mut run.log);

    let verdict = check(without_acked_offsets(run));
    assert!(!verdict.passed());
    assert_eq!(verdict.log, LogCounts { in_log: 11, duplicated: 1, ..LogCounts::default() });
    assert_eq!(verdict.groups[0].delivered, 11);
}

#[test]
fn finds_a_swapped_pair() {
    let mut run = valid_run();
    run.log.swap(4, 5);
    renumber(&mut run.log);

    let verdict = check(without_acked_offsets(run));
    assert!(!verdict.passed());
    assert_eq!(verdict.log, LogCounts { in_log: 10, reordered: 1, ..LogCounts::default() });
    assert_eq!(verdict.violations, ["reordered: 0/105: producer 0 number 4 comes after number 5"]);
}

#[test]
fn an_acknowledgement_with_the_wrong_offset_is_misplaced() {
    let mut run = valid_run();
    run.sends.record_ack(4, 105);

    let verdict = check(run);
    assert!(!verdict.passed());
    assert_eq!(verdict.log, LogCounts { in_log: 10, misplaced: 1, ..LogCounts::default() });
}

#[test]
fn a_record_in_another_partition_is_misplaced() {
    let mut run = without_acked_offsets(valid_run());
    run.log.iter_mut().for_each(|record| record.partition = 1);
    assert_eq!(check(run).log.misplaced, 10);
}

#[test]
fn damaged_and_never_sent_records_are_corrupt() {
    let mut run = valid_run();
    run.log[4].is_intact = false;
    run.log.push(LogRecord { partition: 0, offset: 110, id: Some(id(0, 10)), is_intact: true });
    run.log.push(LogRecord { partition: 0, offset: 111, id: Some(id(1, 0)), is_intact: true });

    let verdict = check(run);
    assert!(!verdict.passed());
    assert_eq!(verdict.log.corrupt, 3);
}

#[test]
fn an_unacknowledged_record_may_appear_at_most_once() {
    let mut run = without_acked_offsets(valid_run());
    run.sends.record_failure(3);
    run.sends.record_send(0); // number 10 stays pending, and is not in the log

    let verdict = check(run);
    assert!(verdict.passed(), "{verdict:?}");
    assert_eq!((verdict.failed, verdict.unresolved, verdict.log.unacknowledged_in_log), (1, 1, 1));

    let mut twice = without_acked_offsets(self::valid_run());
    twice.sends.record_failure(9);
    twice.log.push(LogRecord { offset: 110, ..twice.log[9] });
    assert_eq!(check(twice).log.duplicated, 1);
}

#[test]
fn records_from_other_runs_are_not_violations() {
    let mut run = valid_run();
    run.log.push(LogRecord { partition: 0, offset: 110, id: None, is_intact: false });
    let other = RecordId { run: RUN + 1, ..id(0, 3) };
    run.log.push(LogRecord { partition: 0, offset: 111, id: Some(other), is_intact: true });
    run.group.record_delivery(0, 111, other);

    let verdict = check(run);
    assert!(verdict.passed(), "{verdict:?}");
    assert_eq!((verdict.log.foreign, verdict.groups[0].delivered), (2, 10));
}

#[test]
fn a_redelivered_offset_is_counted_separately() {
    let mut run = valid_run();
    run.group.record_delivery(0, 104, id(0, 4));

    let verdict = check(run);
    assert!(verdict.passed());
    assert_eq!((verdict.groups[0].delivered, verdict.groups[0].redelivered), (10, 1));
}

#[test]
fn finds_missed_and_changed_deliveries() {
    let mut run = valid_run();
    run.group = Deliveries::new("group".into(), RUN, &[100]);
    for number in 0..9 {
        run.group.record_delivery(
            0,
            100 + i64::try_from(number).unwrap(),
            id(0, if number == 2 { 99 } else { number }),
        );
    }

    let verdict = check(run);
    assert!(!verdict.passed());
    assert_eq!((verdict.groups[0].missed, verdict.groups[0].changed, verdict.groups[0].vanished), (1, 1, 0));
}

#[test]
fn an_out_of_range_offset_allocates_no_memory() {
    let mut run = valid_run();
    run.group.record_delivery(0, i64::MAX, id(0, 4));
    run.group.record_delivery(7, 100, id(0, 4));
    assert_eq!(check(run).groups[0].vanished, 2);
}

#[test]
fn a_run_without_acknowledgments_fails() {
    let mut sends = SendHistory::new(0);
    sends.record_send(0);
    sends.record_failure(0);
    assert!(!LogChecker::new(RUN, vec![sends], Vec::new()).verdict().passed());
}

#[test]
fn counts_all_violations_but_describes_only_the_first() {
    let mut run = valid_run();
    run.log.clear();
    for _ in 0..90 {
        run.sends.record_send(0);
    }
    (10..100).for_each(|number| run.sends.record_ack(number, -1));

    let verdict = check(run);
    assert_eq!((verdict.log.lost, verdict.violations.len()), (100, MAX_DESCRIBED_VIOLATIONS));
}
