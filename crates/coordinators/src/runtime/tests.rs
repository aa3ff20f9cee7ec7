//! Tests of the runtime, with a state machine that only counts.

use super::*;
use crate::testing::{Asked, Counters, Rig, SETTINGS, parsed};

fn rig() -> Rig<Counters> {
    Rig::new((), SETTINGS)
}

fn queue(rig: &mut Rig<Counters>, name: impl Into<bytes::Bytes>, more: i64) -> Asked<i64> {
    rig.queue(|counters, turn, reply| {
        let sum = counters.add(name, more, turn);
        turn.answer(reply, sum);
    })
}

fn numbers(rig: &Rig<Counters>) -> Vec<i64> {
    rig.machine().numbers.values().copied().collect()
}

fn records_per_batch(rig: &Rig<Counters>) -> Vec<i64> {
    let count = |batch| parsed(batch).header.next_offset() - parsed(batch).header.base_offset;
    rig.log.lock().batches.iter().map(count).collect()
}

#[test]
fn a_decision_sees_what_is_written_and_is_answered_when_it_is_replicated() {
    let mut rig = rig();
    let mut first = rig.decide(|counters, turn| counters.add("a", 1, turn));
    let mut second = rig.decide(|counters, turn| counters.add("a", 2, turn));
    let mut read = rig.decide(|counters, _| Ok(counters.numbers.len()));
    assert_eq!((first.answer(), rig.commands.len()), (None, 0));

    rig.replicate(1);
    assert_eq!((first.answer(), second.answer(), read.answer()), (Some(Ok(1)), None, None));
    assert_eq!((rig.commands.clone(), numbers(&rig.successor())), (vec![1], vec![1]));
    assert_eq!(rig.read(|_, turn| turn.unreplicated().cloned().collect::<Vec<_>>()), [("a".into(), Some(1))]);

    rig.replicate(1);
    assert_eq!((second.answer(), read.answer(), rig.commands), (Some(Ok(3)), Some(Ok(1)), vec![1, 3]));
}

#[test]
fn what_the_log_refuses_is_undone_newest_first_and_what_it_has_stays() {
    let mut rig = rig();
    let mut kept = rig.decide(|counters, turn| counters.add("a", 1, turn));
    let mut refused = [queue(&mut rig, "a", 10), queue(&mut rig, "a", 100), queue(&mut rig, "b", 1)];

    rig.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    rig.turn();
    assert!(refused.iter_mut().all(|it| it.answer() == Some(Err(ErrorCode::CoordinatorNotAvailable))));
    assert_eq!((numbers(&rig), kept.answer()), (vec![1], None));

    rig.refuse(None);
    let mut next = rig.decide(|counters, turn| counters.add("a", 1, turn));
    rig.settle();
    assert_eq!((kept.answer(), next.answer(), rig.commands), (Some(Ok(1)), Some(Ok(2)), vec![1, 2]));
}

#[test]
fn decisions_share_a_batch_and_none_is_torn() {
    let mut rig = rig();
    (0..3).for_each(|_| drop(queue(&mut rig, "a", 1)));
    let large = |name: u8| vec![name; BATCH_BYTES / 2];
    rig.decide(|counters, turn| (0..4).try_for_each(|name| counters.add(large(name), 1, turn).map(drop)));
    rig.decide(|counters, turn| {
        (0..2).try_for_each(|name| {
            turn.split();
            counters.add(large(name), 1, turn).map(drop)
        })
    });

    assert_eq!(records_per_batch(&rig), [3, 4, 1, 1]);
}

#[test]
fn a_decision_that_is_too_large_fails_alone() {
    let mut rig = rig();
    let mut asked =
        [queue(&mut rig, "a", 1), queue(&mut rig, vec![b'b'; 2 << 20], 1), queue(&mut rig, "c", 3)];
    rig.turn();
    rig.settle();

    let expected = [Ok(1), Err(ErrorCode::UnknownServerError), Ok(3)].map(Some);
    assert_eq!((asked.each_mut().map(Asked::answer), numbers(&rig)), (expected, vec![1, 3]));
}

#[test]
fn an_answer_does_not_wait_for_ever_and_its_record_may_still_count() {
    let mut rig = rig();
    let mut late = rig.decide(|counters, turn| counters.add("a", 1, turn));
    rig.pass(SETTINGS.commit_timeout_ms - 1);
    assert_eq!(late.answer(), None);

    rig.pass(1);
    assert_eq!(late.answer(), Some(Err(ErrorCode::CoordinatorNotAvailable)));

    rig.settle();
    assert_eq!((numbers(&rig.successor()), rig.commands), (vec![1], vec![1]));
}

#[test]
fn what_another_coordinator_has_written_confirms_nothing() {
    let mut rig = rig();
    let mut lost = rig.decide(|counters, turn| counters.add("a", 1, turn));

    let mut log = rig.log.lock();
    (log.is_taken, log.high_watermark) = (true, 10);
    drop(log);
    assert!(rig.runtime.advance(rig.now()).is_none());

    drop(rig);
    assert_eq!(lost.answer(), Some(Err(ErrorCode::NotCoordinator)));
}

#[test]
fn a_machine_serves_once_what_it_has_loaded_is_replicated() {
    let mut first = rig();
    first.decide(|counters, turn| counters.add("a", 1, turn));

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
