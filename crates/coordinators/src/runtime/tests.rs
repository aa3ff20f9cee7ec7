//! Tests of the runtime, with a state machine that only counts.

use super::*;
use crate::testing::{Asked, Counters, Rig, SETTINGS, parsed};

fn rig() -> Rig<Counters> {
    Rig::new((), SETTINGS)
}

fn queue(harness: &mut Rig<Counters>, name: impl Into<bytes::Bytes>, delta: i64) -> Asked<i64> {
    harness.queue(|counters, context, reply| {
        let sum = counters.add(name, delta, context);
        context.answer(reply, sum);
    })
}

fn numbers(harness: &Rig<Counters>) -> Vec<i64> {
    harness.machine().numbers.values().copied().collect()
}

fn records_per_batch(harness: &Rig<Counters>) -> Vec<i64> {
    let count = |batch| parsed(batch).header.next_offset() - parsed(batch).header.base_offset;
    harness.log.lock().batches.iter().map(count).collect()
}

#[test]
fn an_operation_sees_unreplicated_writes_and_responds_after_replication() {
    let mut harness = rig();
    let mut first = harness.decide(|counters, context| counters.add("a", 1, context));
    let mut second = harness.decide(|counters, context| counters.add("a", 2, context));
    let mut read = harness.decide(|counters, _| Ok(counters.numbers.len()));
    assert_eq!((first.answer(), harness.commands.len()), (None, 0));

    harness.replicate(1);
    assert_eq!((first.answer(), second.answer(), read.answer()), (Some(Ok(1)), None, None));
    assert_eq!((harness.commands.clone(), numbers(&harness.successor())), (vec![1], vec![1]));
    assert_eq!(
        harness.read(|_, context| context.unreplicated().cloned().collect::<Vec<_>>()),
        [("a".into(), Some(1))]
    );

    harness.replicate(1);
    assert_eq!((second.answer(), read.answer(), harness.commands), (Some(Ok(3)), Some(Ok(1)), vec![1, 3]));
}

#[test]
fn a_failed_append_is_undone_newest_first_and_earlier_appends_are_kept() {
    let mut harness = rig();
    let mut kept = harness.decide(|counters, context| counters.add("a", 1, context));
    let mut rejected =
        [queue(&mut harness, "a", 10), queue(&mut harness, "a", 100), queue(&mut harness, "b", 1)];

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    harness.turn();
    assert!(
        rejected.iter_mut().all(|pending| pending.answer() == Some(Err(ErrorCode::CoordinatorNotAvailable)))
    );
    assert_eq!((numbers(&harness), kept.answer()), (vec![1], None));

    harness.refuse(None);
    let mut next = harness.decide(|counters, context| counters.add("a", 1, context));
    harness.settle();
    assert_eq!((kept.answer(), next.answer(), harness.commands), (Some(Ok(1)), Some(Ok(2)), vec![1, 2]));
}

#[test]
fn operations_share_a_batch_and_are_split_only_where_allowed() {
    let mut harness = rig();
    (0..3).for_each(|_| drop(queue(&mut harness, "a", 1)));
    let large = |name: u8| vec![name; BATCH_BYTES / 2];
    harness.decide(|counters, context| {
        (0..4).try_for_each(|name| counters.add(large(name), 1, context).map(drop))
    });
    harness.decide(|counters, context| {
        (0..2).try_for_each(|name| {
            context.split();
            counters.add(large(name), 1, context).map(drop)
        })
    });

    assert_eq!(records_per_batch(&harness), [3, 4, 1, 1]);
}

#[test]
fn an_oversized_operation_does_not_fail_the_others() {
    let mut harness = rig();
    let mut pending = [
        queue(&mut harness, "a", 1),
        queue(&mut harness, vec![b'b'; 2 << 20], 1),
        queue(&mut harness, "c", 3),
    ];
    harness.turn();
    harness.settle();

    let expected = [Ok(1), Err(ErrorCode::UnknownServerError), Ok(3)].map(Some);
    assert_eq!((pending.each_mut().map(Asked::answer), numbers(&harness)), (expected, vec![1, 3]));
}

#[test]
fn a_response_times_out_but_its_record_may_still_be_committed() {
    let mut harness = rig();
    let mut late = harness.decide(|counters, context| counters.add("a", 1, context));
    harness.pass(SETTINGS.commit_timeout_ms - 1);
    assert_eq!(late.answer(), None);

    harness.pass(1);
    assert_eq!(late.answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));

    harness.settle();
    assert_eq!((numbers(&harness.successor()), harness.commands), (vec![1], vec![1]));
}

#[test]
fn another_coordinators_high_watermark_does_not_confirm_writes() {
    let mut harness = rig();
    let mut lost = harness.decide(|counters, context| counters.add("a", 1, context));

    let mut log = harness.log.lock();
    (log.is_taken, log.high_watermark) = (true, 10);
    drop(log);
    assert!(harness.runtime.advance(harness.now()).is_none());

    drop(harness);
    assert_eq!(lost.answer(), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn requests_are_served_once_the_loaded_log_is_replicated() {
    let mut first = rig();
    first.decide(|counters, context| counters.add("a", 1, context));

    let settings = Settings { load_buffer_bytes: 12_345, ..SETTINGS };
    let mut next = Rig::<Counters>::on(first.log.lock().clone(), (), settings, Arc::default(), 1, 0);
    assert_eq!(next.log.lock().reads, [12_345]);
    assert_eq!(
        (next.runtime.serves(), next.machine().is_loaded, next.runtime.awaited()),
        (false, false, Some(1))
    );

    next.settle();
    assert_eq!((next.runtime.serves(), next.machine().is_loaded, numbers(&next)), (true, true, vec![1]));
}
