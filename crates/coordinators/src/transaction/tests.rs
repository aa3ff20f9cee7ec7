//! Tests of the transaction coordinator: Kafka's state transition tables, failures and failovers.

use std::sync::Arc;

use ottla_config::Config;
use ottla_quorum::MetadataImage;
use ottla_quorum::bootstrap::feature_level;

use super::TransactionState::{CompleteAbort, CompleteCommit, Empty, Ongoing, PrepareAbort, PrepareCommit};
use super::*;
use crate::testing::{Asked, Rig};
use ErrorCode as E;

type World = Rig<Transactions>;
type Told = Result<Producer, Refusal>;

const TIMEOUT_MS: i32 = 60_000;

fn world(level: i16, settings: &[(&str, &str)]) -> World {
    let config = TransactionsConfig::of(&Config::from_overrides(settings).unwrap());
    let harness = World::new(config, config.runtime);

    let mut image = MetadataImage::empty("cluster".into());
    image.apply(&feature_level(TRANSACTION_VERSION, level).record).unwrap();
    harness.image.store(Arc::new(image));
    harness
}

fn producer(id: i64, epoch: i16) -> Producer {
    Producer { id, epoch }
}

fn refused(error: ErrorCode) -> Told {
    Err(error.into())
}

/// Creates a coordinator with producer 7 at `epoch`, and drives its transaction to `state` using protocol
/// `version`.
fn in_state(state: TransactionState, version: Version, epoch: i16) -> World {
    let mut harness = world(version.level().into(), &[]);
    let writer = producer(7, epoch);
    let first = Transaction { producer: writer, ..Transaction::first(7, TIMEOUT_MS, 0) };
    harness.read(|shard, context| shard.write(&"tx".into(), first, context));

    if state != Empty {
        harness.add(writer, 0, version).unwrap();
    }
    if state != Empty && state != Ongoing {
        harness.end(writer, matches!(state, PrepareCommit | CompleteCommit), version).unwrap();
    }
    if matches!(state, CompleteCommit | CompleteAbort) {
        harness.mark();
    }

    harness.settle();
    assert_eq!(harness.current().state, state);
    harness
}

impl Rig<Transactions> {
    fn replicated<T: Clone + Send + 'static>(
        &mut self,
        operation: impl FnOnce(&mut Transactions, &Str, &mut WriteContext<Transactions>) -> T,
    ) -> T {
        let mut pending = self.decide(|shard, context| Ok(operation(shard, &"tx".into(), context)));
        self.settle();
        pending.answer().unwrap().unwrap()
    }

    fn init(&mut self, known: Option<Producer>) -> Told {
        self.replicated(|shard, id, context| shard.init(id, TIMEOUT_MS, known, Some(100), context))
    }

    fn add(&mut self, writer: Producer, partition: i32, version: Version) -> Result<(), ErrorCode> {
        self.replicated(|shard, id, context| {
            shard.add(id, writer, &[("t".into(), partition)], version, context)
        })
    }

    fn end(&mut self, writer: Producer, commit: bool, version: Version) -> Told {
        self.replicated(|shard, id, context| shard.end(id, writer, (commit, version), Some(200), context))
    }

    /// Sends AddPartitionsToTxn as the handler does, which waits for a pending completion.
    fn add_patiently(&mut self, writer: Producer) -> Asked<()> {
        self.ask(|shard, context, reply| {
            shard.when_complete(&"tx".into(), context, move |shard, context| {
                let added = shard.add(&"tx".into(), writer, &[("t".into(), 1)], Version::Two, context);
                context.answer(reply, added);
            });
        })
    }

    /// Reports that all markers of the oldest command were written.
    fn mark(&mut self) -> WriteMarkers {
        let command = self.commands.remove(0);
        self.replicated(|shard, id, context| shard.on_markers(id, true, context));
        command
    }

    fn current(&mut self) -> Transaction {
        self.read(|shard, context| shard.describe(&"tx".into(), context).cloned()).unwrap()
    }

    fn listed(&mut self) -> Vec<TransactionState> {
        self.read(|shard, context| shard.list(context).map(|(_, txn)| txn.state).collect())
    }
}

#[test]
fn init_bumps_the_epoch_except_on_a_retry() {
    let mut harness = world(2, &[]);
    let first = harness.replicated(|shard, id, context| shard.init(id, TIMEOUT_MS, None, None, context));
    assert_eq!(first, Err(Refusal::NeedsProducerId));

    assert_eq!([harness.init(None), harness.init(None)], [Ok(producer(100, 0)), Ok(producer(100, 1))]);
    assert_eq!([(); 2].map(|()| harness.init(Some(producer(100, 1)))), [Ok(producer(100, 2)); 2]);

    for mismatched in [producer(100, 0), producer(100, 3), producer(99, 2)] {
        assert_eq!(harness.init(Some(mismatched)), refused(E::ProducerFenced));
    }
    assert_eq!(
        harness.successor().init(Some(producer(100, 1))),
        refused(E::ProducerFenced),
        "the log has no last epoch"
    );
}

#[test]
fn a_new_producer_aborts_the_open_transaction_with_an_unassigned_epoch() {
    for version in [Version::One, Version::Two] {
        let mut harness = in_state(Ongoing, version, 5);
        assert_eq!([harness.init(None), harness.init(None)], [refused(E::ConcurrentTransactions); 2]);

        let marker = harness.mark().marker;
        assert_eq!(
            (marker.producer_epoch, marker.commit, marker.transaction_version),
            (6, false, version.level())
        );

        assert_eq!(harness.init(None), Ok(producer(7, 7)));
        assert_eq!(harness.add(producer(7, 5), 0, version), Err(E::ProducerFenced));
        assert_eq!(harness.end(producer(7, 5), true, version), refused(E::ProducerFenced));
    }
}

#[test]
fn end_txn_version_1_follows_kafkas_state_table() {
    let same = Ok(producer(7, 5));
    let invalid = refused(E::InvalidTxnState);
    let concurrent = refused(E::ConcurrentTransactions);

    for (state, commit, abort) in [
        (Empty, invalid, invalid),
        (Ongoing, same, same),
        (PrepareCommit, concurrent, concurrent),
        (PrepareAbort, concurrent, concurrent),
        (CompleteCommit, same, invalid),
        (CompleteAbort, invalid, same),
    ] {
        let end = |commit| in_state(state, Version::One, 5).end(producer(7, 5), commit, Version::One);
        assert_eq!([end(true), end(false)], [commit, abort], "{state:?}");
        let previous = in_state(state, Version::One, 5).end(producer(7, 4), true, Version::One);
        assert_eq!(previous, refused(E::ProducerFenced), "{state:?}");
    }
}

#[test]
fn end_txn_version_2_follows_kafkas_state_table() {
    let invalid = refused(E::InvalidTxnState);
    let concurrent = refused(E::ConcurrentTransactions);
    let fenced = refused(E::ProducerFenced);
    let at = |epoch| Ok(producer(7, epoch));

    for (state, epoch, expected) in [
        (Empty, 5, [invalid, at(6), fenced, fenced]),
        (Ongoing, 5, [at(6), at(6), fenced, fenced]),
        (PrepareCommit, 6, [concurrent; 4]),
        (PrepareAbort, 6, [concurrent; 4]),
        (CompleteCommit, 6, [invalid, at(7), at(6), invalid]),
        (CompleteAbort, 6, [invalid, at(7), invalid, at(6)]),
    ] {
        let end =
            |(epoch, commit)| in_state(state, Version::Two, 5).end(producer(7, epoch), commit, Version::Two);
        assert_eq!(
            [(epoch, true), (epoch, false), (epoch - 1, true), (epoch - 1, false)].map(end),
            expected,
            "{state:?}"
        );
    }
}

#[test]
fn partitions_are_added_once_and_verified() {
    let mut harness = in_state(Ongoing, Version::One, 5);
    let writer = producer(7, 5);
    let written = harness.log.lock().end();
    assert_eq!((harness.add(writer, 0, Version::One), harness.log.lock().end()), (Ok(()), written));
    assert_eq!(harness.add(producer(8, 5), 1, Version::One), Err(E::InvalidProducerIdMapping));

    harness.add(writer, 2, Version::One).unwrap();
    let partitions = [0, 1, 2].map(|index| ("t".into(), index));
    assert_eq!(harness.machine().verify(&"tx".into(), writer, &partitions), Ok(vec![true, false, true]));
    assert_eq!(
        harness.machine().verify(&"other".into(), writer, &partitions),
        Err(E::InvalidProducerIdMapping)
    );

    harness.end(writer, true, Version::One).unwrap();
    assert_eq!(harness.machine().verify(&"tx".into(), writer, &partitions), Err(E::ConcurrentTransactions));
    assert_eq!(harness.mark().partitions, [partitions[0].clone(), partitions[2].clone()]);
}

#[test]
fn epoch_exhaustion_rotates_the_producer_id() {
    let last = producer(7, i16::MAX - 1);
    let mut harness = in_state(PrepareCommit, Version::Two, last.epoch).successor();
    assert_eq!(harness.mark().marker.producer_epoch, i16::MAX);
    assert_eq!(harness.end(last, true, Version::Two), Ok(producer(200, 0)), "a repeated request");
    assert_eq!(in_state(Empty, Version::One, last.epoch).init(Some(last)), Ok(producer(100, 0)));

    let mut replaced = in_state(Ongoing, Version::Two, last.epoch);
    assert_eq!(replaced.init(None), refused(E::ConcurrentTransactions));
    replaced.mark();
    assert_eq!(replaced.init(None), Ok(producer(100, 1)));

    let mut fenced = in_state(Ongoing, Version::Two, last.epoch);
    fenced.pass(70_000);
    fenced.settle();
    fenced.mark();
    assert_eq!(fenced.end(last, false, Version::Two), refused(E::ProducerFenced));
    assert_eq!(fenced.add(producer(7, i16::MAX), 0, Version::Two), Err(E::ProducerFenced));
    assert_eq!([(); 2].map(|()| fenced.init(Some(last))), [Ok(producer(100, 0)); 2]);
}

#[test]
fn markers_are_sent_after_the_prepare_record_is_replicated_and_resent_after_a_failover() {
    let mut harness = in_state(Ongoing, Version::Two, 5);
    harness
        .read(|shard, context| shard.end(&"tx".into(), producer(7, 5), (true, Version::Two), None, context))
        .unwrap();
    assert_eq!(
        (harness.commands.len(), harness.current().state, harness.listed()),
        (0, Ongoing, vec![Ongoing])
    );
    assert_eq!(harness.successor().commands, []);

    harness.settle();
    let original = harness.commands[0].marker;
    let next = harness.successor().mark().marker;
    assert_eq!((original.coordinator_epoch, original.producer_epoch, original.commit), (0, 6, true));
    assert_eq!(next, ottla_common::transaction::Marker { coordinator_epoch: 1, ..original });
}

/// The previous coordinator may have an unreplicated Complete record. If it became leader again with that
/// record, it would send no markers, and nothing would fence the intermediate coordinator's markers.
#[test]
fn a_new_coordinator_replicates_a_record_before_it_resends_markers_of_version_1() {
    let mut previous = in_state(PrepareCommit, Version::One, 5);
    let mut next = previous.successor();
    next.pass(60_000);
    assert_eq!(next.commands, []);
    assert_eq!(next.log.lock().end(), previous.log.lock().end() + 1);

    next.settle();
    assert_eq!(next.successor().current(), previous.successor().current());
    let original = previous.mark().marker;
    assert_eq!(next.mark().marker, ottla_common::transaction::Marker { coordinator_epoch: 1, ..original });
    assert_eq!((next.listed(), next.commands.len()), (vec![CompleteCommit], 0));
}

#[test]
fn a_new_coordinator_that_cannot_write_does_not_skip_the_markers() {
    let previous = in_state(PrepareAbort, Version::One, 5);
    let mut next = previous.successor_refused(Some(E::CoordinatorNotAvailable));
    next.pass(1_000);
    next.settle();
    assert_eq!((next.listed(), next.commands.len()), (vec![PrepareAbort], 0));

    next.refuse(None);
    next.pass(200);
    next.settle();
    assert_eq!((next.listed(), next.commands.len()), (vec![PrepareAbort], 1));

    assert!(!next.mark().marker.commit);
    assert_eq!(next.listed(), [CompleteAbort]);
}

#[test]
fn markers_dropped_by_another_ids_failed_append_are_retried() {
    let mut previous = in_state(PrepareCommit, Version::Two, 5);
    let other = Transaction { producer: producer(8, 0), version: Version::One, ..previous.current() };
    previous.replicated(|shard, _, context| shard.write(&"other".into(), other, context));

    let mut next = previous.successor_refused(Some(E::CoordinatorNotAvailable));
    next.pass(1_000);
    next.refuse(None);
    next.pass(200);
    next.settle();

    let mut ids = Vec::from_iter(next.commands.iter().map(|command| command.id.to_string()));
    ids.sort();
    assert_eq!(ids, ["other", "tx"]);
}

#[test]
fn the_next_transaction_waits_briefly_for_the_markers() {
    let mut harness = in_state(PrepareCommit, Version::Two, 5);
    let mut added = harness.add_patiently(producer(7, 6));
    assert_eq!(added.answer(), None);
    harness.mark();
    assert_eq!((added.answer(), harness.current().topics()), (Some(Ok(())), vec![("t".into(), vec![1])]));

    let mut stuck = in_state(PrepareCommit, Version::Two, 5);
    let mut added = stuck.add_patiently(producer(7, 6));
    stuck.pass(100);
    let responses = [added.answer(), stuck.add_patiently(producer(7, 6)).answer()];
    assert_eq!(responses, [Some(Err(E::ConcurrentTransactions)); 2]);
}

#[test]
fn failed_appends_and_rejected_markers_are_retried_until_completion() {
    let mut harness = in_state(Ongoing, Version::One, 5);
    harness.refuse(Some(E::CoordinatorNotAvailable));
    harness.pass(90_000);
    assert_eq!(
        (harness.current().producer.epoch, harness.commands.len()),
        (5, 0),
        "failed fences use up no epochs"
    );

    harness.refuse(None);
    harness.pass(5_000);
    harness.settle();
    let sent = harness.commands.remove(0);
    harness.read(|shard, context| shard.on_markers(&"tx".into(), false, context));
    harness.pass(5_000);
    assert_eq!(std::mem::take(&mut harness.commands), [sent]);

    harness.refuse(Some(E::CoordinatorNotAvailable));
    harness.read(|shard, context| shard.on_markers(&"tx".into(), true, context));
    harness.pass(1_000);
    assert_eq!(harness.listed(), [PrepareAbort]);

    harness.refuse(None);
    harness.pass(200);
    harness.settle();
    assert_eq!((harness.successor().listed(), harness.commands.len()), (vec![CompleteAbort], 0));
}

#[test]
fn timed_out_transactions_are_aborted_at_the_configured_interval() {
    let frequent = [("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000")];
    for (settings, timeout_ms, expected) in
        [(&[][..], 60_000, Ongoing), (&frequent, 60_000, PrepareAbort), (&frequent, 61_000, Ongoing)]
    {
        let mut harness = world(2, settings);
        let writer = harness
            .replicated(|shard, id, context| shard.init(id, timeout_ms, None, Some(7), context))
            .unwrap();
        harness.add(writer, 0, Version::Two).unwrap();

        harness.pass(61_000);
        harness.settle();
        assert_eq!(harness.listed(), [expected], "{settings:?} {timeout_ms}");
    }
}

#[test]
fn a_transaction_with_a_future_start_timestamp_still_times_out() {
    let mut ahead = in_state(Empty, Version::Two, 5);
    ahead.pass(3_000_000);
    ahead.add(producer(7, 5), 0, Version::Two).unwrap();

    ahead.clock = 0;
    let mut next = ahead.successor();
    for (pause, expected) in [(60_000, Ongoing), (5_000, PrepareAbort)] {
        next.pass(pause);
        next.settle();
        assert_eq!(next.listed(), [expected]);
    }
}

#[test]
fn unused_ids_expire_as_configured() {
    let short = [
        ("transactional.id.expiration.ms", "9000"),
        ("transaction.remove.expired.transaction.cleanup.interval.ms", "2000"),
    ];
    for (settings, is_open, is_kept) in
        [(&short[..1], false, true), (&short[1..], false, true), (&short, false, false), (&short, true, true)]
    {
        let mut harness = world(2, settings);
        let writer = harness.init(None).unwrap();
        if is_open {
            harness.add(writer, 0, Version::Two).unwrap();
        }

        harness.pass(10_000);
        harness.settle();
        assert_eq!(
            [harness.listed().len(), harness.successor().listed().len()],
            [usize::from(is_kept); 2],
            "{settings:?}"
        );
    }
}

#[test]
fn loading_uses_the_configured_buffer_size() {
    for (settings, expected) in
        [(&[][..], 5 << 20), (&[("transaction.state.log.load.buffer.size", "12345")], 12_345)]
    {
        let mut harness = world(2, settings);
        harness.init(None).unwrap();
        assert_eq!(harness.successor().log.lock().reads, [expected]);
    }
}

#[test]
fn the_record_version_follows_the_feature_level_and_unknown_records_are_skipped() {
    for (version, prefix) in [(Version::One, [0, 0]), (Version::Two, [0, 1])] {
        let mut harness = in_state(PrepareAbort, version, 5);
        let batch = crate::testing::parsed(harness.log.lock().batches.last().unwrap());
        let record = batch.records().unwrap().next().unwrap().unwrap();
        assert_eq!(
            (&record.key.unwrap()[..], &record.value.unwrap()[..2]),
            (&b"\0\0\0\x02tx"[..], &prefix[..])
        );

        let previous_id = (version == Version::Two).then_some(7);
        assert_eq!(
            harness.successor().current(),
            Transaction { last_epoch: None, previous_id, ..harness.current() }
        );
    }

    let decode = |key: &'static [u8], value: &'static [u8]| {
        TransactionRecord::decode(key.into(), Some(value.into())).ok()
    };
    assert_eq!(
        [decode(b"\0\x09?", b""), decode(b"\0\0\0\x01a", b"\0\x09?"), decode(b"\0\0\0\x01a", b"\0\0?")],
        [Some(None), Some(None), None]
    );
}
