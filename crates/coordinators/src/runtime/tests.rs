//! Tests of the runtime, with a state machine that only counts.

use super::*;
use crate::testing::{Counters, Harness, MemoryLog, PendingResponse, SETTINGS, parse_batch};

fn new_harness() -> Harness<Counters> {
    Harness::new((), SETTINGS)
}

fn queue(harness: &mut Harness<Counters>, name: impl Into<bytes::Bytes>, delta: i64) -> PendingResponse<i64> {
    harness.queue(|counters, context, reply| {
        let sum = counters.add(name, delta, context);
        context.respond(reply, sum);
    })
}

fn numbers(harness: &Harness<Counters>) -> Vec<i64> {
    harness.machine().numbers.values().copied().collect()
}

fn records_per_batch(harness: &Harness<Counters>) -> Vec<i64> {
    let count = |batch| parse_batch(batch).header.next_offset() - parse_batch(batch).header.base_offset;
    harness.log.lock().batches.iter().map(count).collect()
}

#[test]
fn an_operation_sees_unreplicated_writes_and_responds_after_replication() {
    let mut harness = new_harness();
    let mut first = harness.execute(|counters, context| counters.add("a", 1, context));
    let mut second = harness.execute(|counters, context| counters.add("a", 2, context));
    let mut read = harness.execute(|counters, _| Ok(counters.numbers.len()));
    assert_eq!((first.response(), harness.commands.len()), (None, 0));

    harness.replicate(1);
    assert_eq!((first.response(), second.response(), read.response()), (Some(Ok(1)), None, None));
    assert_eq!((harness.commands.clone(), numbers(&harness.failover())), (vec![1], vec![1]));
    assert_eq!(
        harness.run_now(|_, context| context.unreplicated().cloned().collect::<Vec<_>>()),
        [("a".into(), Some(1))]
    );

    harness.replicate(1);
    assert_eq!(
        (second.response(), read.response(), harness.commands),
        (Some(Ok(3)), Some(Ok(1)), vec![1, 3])
    );
}

#[test]
fn a_failed_append_is_undone_newest_first_and_earlier_appends_are_kept() {
    let mut harness = new_harness();
    let mut earlier_write = harness.execute(|counters, context| counters.add("a", 1, context));
    let mut rejected =
        [queue(&mut harness, "a", 10), queue(&mut harness, "a", 100), queue(&mut harness, "b", 1)];

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    harness.tick();
    assert!(
        rejected
            .iter_mut()
            .all(|pending| pending.response() == Some(Err(ErrorCode::CoordinatorNotAvailable)))
    );
    assert_eq!((numbers(&harness), earlier_write.response()), (vec![1], None));

    harness.fail_appends(None);
    let mut next = harness.execute(|counters, context| counters.add("a", 1, context));
    harness.replicate_all();
    assert_eq!(
        (earlier_write.response(), next.response(), harness.commands),
        (Some(Ok(1)), Some(Ok(2)), vec![1, 2])
    );
}

#[test]
fn operations_share_a_batch_and_are_split_only_where_allowed() {
    let mut harness = new_harness();
    (0..3).for_each(|_| drop(queue(&mut harness, "a", 1)));
    let large = |name: u8| vec![name; BATCH_BYTES / 2];
    harness.execute(|counters, context| {
        (0..4).try_for_each(|name| counters.add(large(name), 1, context).map(drop))
    });
    harness.execute(|counters, context| {
        (0..2).try_for_each(|name| {
            context.allow_batch_split();
            counters.add(large(name), 1, context).map(drop)
        })
    });

    assert_eq!(records_per_batch(&harness), [3, 4, 1, 1]);
}

#[test]
fn an_oversized_operation_does_not_fail_the_others() {
    let mut harness = new_harness();
    let mut pending = [
        queue(&mut harness, "a", 1),
        queue(&mut harness, vec![b'b'; 2 << 20], 1),
        queue(&mut harness, "c", 3),
    ];
    harness.tick();
    harness.replicate_all();

    let expected = [Ok(1), Err(ErrorCode::UnknownServerError), Ok(3)].map(Some);
    assert_eq!(
        (pending.each_mut().map(PendingResponse::response), numbers(&harness)),
        (expected, vec![1, 3])
    );
}

#[test]
fn a_response_times_out_but_its_record_may_still_be_committed() {
    let mut harness = new_harness();
    let mut pending_write = harness.execute(|counters, context| counters.add("a", 1, context));
    harness.advance(SETTINGS.commit_timeout_ms - 1);
    assert_eq!(pending_write.response(), None);

    harness.advance(1);
    assert_eq!(pending_write.response(), Some(Err(ErrorCode::CoordinatorNotAvailable)));

    harness.replicate_all();
    assert_eq!((numbers(&harness.failover()), harness.commands), (vec![1], vec![1]));
}

#[test]
fn another_coordinators_high_watermark_does_not_confirm_writes() {
    let mut harness = new_harness();
    let mut pending_write = harness.execute(|counters, context| counters.add("a", 1, context));

    let mut log = harness.log.lock();
    (log.is_fenced, log.high_watermark) = (true, 10);
    drop(log);
    assert!(harness.runtime.advance(harness.now()).is_none());

    drop(harness);
    assert_eq!(pending_write.response(), Some(Err(ErrorCode::NotCoordinator)));
}

/// A new coordinator whose log adds 1 to a counter in each of three batches. Only the first is replicated.
fn behind_the_log_end(is_under_min_isr: bool) -> Harness<Counters> {
    let mut previous = new_harness();
    for _ in 0..3 {
        previous.execute(|counters, context| counters.add("a", 1, context));
    }
    previous.replicate(1);

    let log = MemoryLog { is_under_min_isr, ..previous.log.lock().clone() };
    let settings = CoordinatorSettings { load_buffer_bytes: 12_345, ..SETTINGS };
    Harness::from_log(log, (), settings, Arc::default(), 1, 0)
}

fn read(harness: &mut Harness<Counters>) -> Result<i64, ErrorCode> {
    harness.read().map(|(counters, _)| counters.numbers.values().sum())
}

#[test]
fn requests_are_served_once_the_loaded_log_is_replicated() {
    let mut harness = behind_the_log_end(false);
    assert_eq!(harness.log.lock().reads, [12_345; 3]);
    assert_eq!(
        (harness.runtime.is_ready(), harness.machine().is_loaded, harness.runtime.awaited_offset()),
        (false, false, Some(3))
    );
    assert_eq!(read(&mut harness), Err(ErrorCode::CoordinatorLoadInProgress));

    harness.replicate_all();
    assert_eq!(
        (harness.runtime.is_ready(), harness.machine().is_loaded, read(&mut harness)),
        (true, true, Ok(3))
    );
}

#[test]
fn below_min_isr_reads_see_the_whole_log_before_the_runtime_is_ready() {
    let mut harness = behind_the_log_end(true);
    assert_eq!((read(&mut harness), harness.runtime.is_ready()), (Ok(3), false));

    harness.replicate(1);
    assert_eq!((read(&mut harness), harness.runtime.is_ready()), (Ok(3), false));
}

#[test]
fn a_read_sees_the_current_time_on_an_idle_coordinator() {
    let mut harness = new_harness();
    harness.clock += 500;
    let now = harness.now();

    assert_eq!(harness.read().unwrap().1.now.wall_ms, now.wall_ms);
}

#[test]
fn a_job_waits_until_the_loaded_log_is_replicated() {
    let mut harness = behind_the_log_end(true);
    let add_ten: Job<Counters> =
        Box::new(|counters, context| assert_eq!(counters.add("a", 10, context), Ok(13)));

    harness.runtime.execute_when_ready(harness.now(), add_ten);
    harness.tick();
    assert_eq!((read(&mut harness), records_per_batch(&harness).len()), (Ok(3), 3));

    harness.replicate_all();
    assert_eq!((numbers(&harness), records_per_batch(&harness).len()), (vec![13], 4));
}
