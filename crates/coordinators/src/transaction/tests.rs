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
    let world = World::new(config, config.runtime);

    let mut image = MetadataImage::empty("cluster".into());
    image.apply(&feature_level(TRANSACTION_VERSION, level).record).unwrap();
    world.image.store(Arc::new(image));
    world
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
    let mut world = world(version.level().into(), &[]);
    let writer = producer(7, epoch);
    let first = Transaction { producer: writer, ..Transaction::first(7, TIMEOUT_MS, 0) };
    world.read(|it, turn| it.write(&"tx".into(), first, turn));

    if state != Empty {
        world.add(writer, 0, version).unwrap();
    }
    if state != Empty && state != Ongoing {
        world.end(writer, matches!(state, PrepareCommit | CompleteCommit), version).unwrap();
    }
    if matches!(state, CompleteCommit | CompleteAbort) {
        world.mark();
    }

    world.settle();
    assert_eq!(world.current().state, state);
    world
}

impl Rig<Transactions> {
    fn replicated<T: Clone + Send + 'static>(
        &mut self,
        decision: impl FnOnce(&mut Transactions, &Str, &mut WriteContext<Transactions>) -> T,
    ) -> T {
        let mut asked = self.decide(|it, turn| Ok(decision(it, &"tx".into(), turn)));
        self.settle();
        asked.answer().unwrap().unwrap()
    }

    fn init(&mut self, known: Option<Producer>) -> Told {
        self.replicated(|it, id, turn| it.init(id, TIMEOUT_MS, known, Some(100), turn))
    }

    fn add(&mut self, writer: Producer, partition: i32, version: Version) -> Result<(), ErrorCode> {
        self.replicated(|it, id, turn| it.add(id, writer, &[("t".into(), partition)], version, turn))
    }

    fn end(&mut self, writer: Producer, commit: bool, version: Version) -> Told {
        self.replicated(|it, id, turn| it.end(id, writer, (commit, version), Some(200), turn))
    }

    /// Sends AddPartitionsToTxn as the handler does, which waits for a pending completion.
    fn add_patiently(&mut self, writer: Producer) -> Asked<()> {
        self.ask(|it, turn, reply| {
            it.when_complete(&"tx".into(), turn, move |it, turn| {
                let added = it.add(&"tx".into(), writer, &[("t".into(), 1)], Version::Two, turn);
                turn.answer(reply, added);
            });
        })
    }

    /// Reports that all markers of the oldest command were written.
    fn mark(&mut self) -> WriteMarkers {
        let command = self.commands.remove(0);
        self.replicated(|it, id, turn| it.on_markers(id, true, turn));
        command
    }

    fn current(&mut self) -> Transaction {
        self.read(|it, turn| it.describe(&"tx".into(), turn).cloned()).unwrap()
    }

    fn listed(&mut self) -> Vec<TransactionState> {
        self.read(|it, turn| it.list(turn).map(|(_, it)| it.state).collect())
    }
}

#[test]
fn an_id_gets_a_new_epoch_each_time_and_the_same_for_a_repeated_request() {
    let mut world = world(2, &[]);
    let first = world.replicated(|it, id, turn| it.init(id, TIMEOUT_MS, None, None, turn));
    assert_eq!(first, Err(Refusal::NeedsProducerId));

    assert_eq!([world.init(None), world.init(None)], [Ok(producer(100, 0)), Ok(producer(100, 1))]);
    assert_eq!([(); 2].map(|()| world.init(Some(producer(100, 1)))), [Ok(producer(100, 2)); 2]);

    for stranger in [producer(100, 0), producer(100, 3), producer(99, 2)] {
        assert_eq!(world.init(Some(stranger)), refused(E::ProducerFenced));
    }
    assert_eq!(
        world.successor().init(Some(producer(100, 1))),
        refused(E::ProducerFenced),
        "the log has no last epoch"
    );
}

#[test]
fn a_new_instance_aborts_the_open_transaction_under_an_epoch_that_nobody_gets() {
    for version in [Version::One, Version::Two] {
        let mut world = in_state(Ongoing, version, 5);
        assert_eq!([world.init(None), world.init(None)], [refused(E::ConcurrentTransactions); 2]);

        let marker = world.mark().marker;
        assert_eq!(
            (marker.producer_epoch, marker.commit, marker.transaction_version),
            (6, false, version.level())
        );

        assert_eq!(world.init(None), Ok(producer(7, 7)));
        assert_eq!(world.add(producer(7, 5), 0, version), Err(E::ProducerFenced));
        assert_eq!(world.end(producer(7, 5), true, version), refused(E::ProducerFenced));
    }
}

#[test]
fn a_transaction_of_version_1_ends_by_kafkas_table() {
    let same = Ok(producer(7, 5));
    let wrong = refused(E::InvalidTxnState);
    let later = refused(E::ConcurrentTransactions);

    for (state, commit, abort) in [
        (Empty, wrong, wrong),
        (Ongoing, same, same),
        (PrepareCommit, later, later),
        (PrepareAbort, later, later),
        (CompleteCommit, same, wrong),
        (CompleteAbort, wrong, same),
    ] {
        let end = |commit| in_state(state, Version::One, 5).end(producer(7, 5), commit, Version::One);
        assert_eq!([end(true), end(false)], [commit, abort], "{state:?}");
        let former = in_state(state, Version::One, 5).end(producer(7, 4), true, Version::One);
        assert_eq!(former, refused(E::ProducerFenced), "{state:?}");
    }
}

#[test]
fn a_transaction_of_version_2_ends_by_kafkas_table() {
    let wrong = refused(E::InvalidTxnState);
    let later = refused(E::ConcurrentTransactions);
    let fenced = refused(E::ProducerFenced);
    let at = |epoch| Ok(producer(7, epoch));

    for (state, epoch, expected) in [
        (Empty, 5, [wrong, at(6), fenced, fenced]),
        (Ongoing, 5, [at(6), at(6), fenced, fenced]),
        (PrepareCommit, 6, [later; 4]),
        (PrepareAbort, 6, [later; 4]),
        (CompleteCommit, 6, [wrong, at(7), at(6), wrong]),
        (CompleteAbort, 6, [wrong, at(7), wrong, at(6)]),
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
    let mut world = in_state(Ongoing, Version::One, 5);
    let writer = producer(7, 5);
    let written = world.log.lock().end();
    assert_eq!((world.add(writer, 0, Version::One), world.log.lock().end()), (Ok(()), written));
    assert_eq!(world.add(producer(8, 5), 1, Version::One), Err(E::InvalidProducerIdMapping));

    world.add(writer, 2, Version::One).unwrap();
    let asked = [0, 1, 2].map(|index| ("t".into(), index));
    assert_eq!(world.machine().verify(&"tx".into(), writer, &asked), Ok(vec![true, false, true]));
    assert_eq!(world.machine().verify(&"other".into(), writer, &asked), Err(E::InvalidProducerIdMapping));

    world.end(writer, true, Version::One).unwrap();
    assert_eq!(world.machine().verify(&"tx".into(), writer, &asked), Err(E::ConcurrentTransactions));
    assert_eq!(world.mark().partitions, [asked[0].clone(), asked[2].clone()]);
}

#[test]
fn a_producer_whose_epochs_are_used_up_gets_another_id() {
    let last = producer(7, i16::MAX - 1);
    let mut world = in_state(PrepareCommit, Version::Two, last.epoch).successor();
    assert_eq!(world.mark().marker.producer_epoch, i16::MAX);
    assert_eq!(world.end(last, true, Version::Two), Ok(producer(200, 0)), "a repeated request");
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
fn markers_leave_when_the_decision_is_replicated_and_again_from_the_next_coordinator() {
    let mut world = in_state(Ongoing, Version::Two, 5);
    world.read(|it, turn| it.end(&"tx".into(), producer(7, 5), (true, Version::Two), None, turn)).unwrap();
    assert_eq!((world.commands.len(), world.current().state, world.listed()), (0, Ongoing, vec![Ongoing]));
    assert_eq!(world.successor().commands, []);

    world.settle();
    let own = world.commands[0].marker;
    let next = world.successor().mark().marker;
    assert_eq!((own.coordinator_epoch, own.producer_epoch, own.commit), (0, 6, true));
    assert_eq!(next, ottla_common::transaction::Marker { coordinator_epoch: 1, ..own });
}

/// The previous coordinator may have an unreplicated Complete record. If it became leader again with that
/// record, it would send no markers, and nothing would fence the intermediate coordinator's markers.
#[test]
fn a_new_coordinator_replicates_a_record_before_it_resends_markers_of_version_1() {
    let mut former = in_state(PrepareCommit, Version::One, 5);
    let mut next = former.successor();
    next.pass(60_000);
    assert_eq!(next.commands, []);
    assert_eq!(next.log.lock().end(), former.log.lock().end() + 1);

    next.settle();
    assert_eq!(next.successor().current(), former.successor().current());
    let own = former.mark().marker;
    assert_eq!(next.mark().marker, ottla_common::transaction::Marker { coordinator_epoch: 1, ..own });
    assert_eq!((next.listed(), next.commands.len()), (vec![CompleteCommit], 0));
}

#[test]
fn a_new_coordinator_that_cannot_write_does_not_skip_the_markers() {
    let former = in_state(PrepareAbort, Version::One, 5);
    let mut next = former.successor_refused(Some(E::CoordinatorNotAvailable));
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
fn markers_that_waited_for_the_refused_record_of_another_id_are_sent_later() {
    let mut former = in_state(PrepareCommit, Version::Two, 5);
    let other = Transaction { producer: producer(8, 0), version: Version::One, ..former.current() };
    former.replicated(|it, _, turn| it.write(&"other".into(), other, turn));

    let mut next = former.successor_refused(Some(E::CoordinatorNotAvailable));
    next.pass(1_000);
    next.refuse(None);
    next.pass(200);
    next.settle();

    let mut ids = Vec::from_iter(next.commands.iter().map(|it| it.id.to_string()));
    ids.sort();
    assert_eq!(ids, ["other", "tx"]);
}

#[test]
fn the_next_transaction_waits_for_the_markers_but_not_for_long() {
    let mut world = in_state(PrepareCommit, Version::Two, 5);
    let mut added = world.add_patiently(producer(7, 6));
    assert_eq!(added.answer(), None);
    world.mark();
    assert_eq!((added.answer(), world.current().topics()), (Some(Ok(())), vec![("t".into(), vec![1])]));

    let mut stuck = in_state(PrepareCommit, Version::Two, 5);
    let mut added = stuck.add_patiently(producer(7, 6));
    stuck.pass(100);
    let answers = [added.answer(), stuck.add_patiently(producer(7, 6)).answer()];
    assert_eq!(answers, [Some(Err(E::ConcurrentTransactions)); 2]);
}

#[test]
fn what_is_refused_is_tried_again_until_the_transaction_is_complete() {
    let mut world = in_state(Ongoing, Version::One, 5);
    world.refuse(Some(E::CoordinatorNotAvailable));
    world.pass(90_000);
    assert_eq!(
        (world.current().producer.epoch, world.commands.len()),
        (5, 0),
        "failed fences use up no epochs"
    );

    world.refuse(None);
    world.pass(5_000);
    world.settle();
    let sent = world.commands.remove(0);
    world.read(|it, turn| it.on_markers(&"tx".into(), false, turn));
    world.pass(5_000);
    assert_eq!(std::mem::take(&mut world.commands), [sent]);

    world.refuse(Some(E::CoordinatorNotAvailable));
    world.read(|it, turn| it.on_markers(&"tx".into(), true, turn));
    world.pass(1_000);
    assert_eq!(world.listed(), [PrepareAbort]);

    world.refuse(None);
    world.pass(200);
    world.settle();
    assert_eq!((world.successor().listed(), world.commands.len()), (vec![CompleteAbort], 0));
}

#[test]
fn a_transaction_that_takes_too_long_is_aborted_as_soon_as_configured() {
    let often = [("transaction.abort.timed.out.transaction.cleanup.interval.ms", "1000")];
    for (settings, timeout_ms, expected) in
        [(&[][..], 60_000, Ongoing), (&often, 60_000, PrepareAbort), (&often, 61_000, Ongoing)]
    {
        let mut world = world(2, settings);
        let writer = world.replicated(|it, id, turn| it.init(id, timeout_ms, None, Some(7), turn)).unwrap();
        world.add(writer, 0, Version::Two).unwrap();

        world.pass(61_000);
        world.settle();
        assert_eq!(world.listed(), [expected], "{settings:?} {timeout_ms}");
    }
}

#[test]
fn a_transaction_that_began_by_a_clock_that_was_ahead_times_out_all_the_same() {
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
fn unused_ids_are_forgotten_when_and_as_often_as_configured() {
    let soon = [
        ("transactional.id.expiration.ms", "9000"),
        ("transaction.remove.expired.transaction.cleanup.interval.ms", "2000"),
    ];
    for (settings, is_open, is_kept) in
        [(&soon[..1], false, true), (&soon[1..], false, true), (&soon, false, false), (&soon, true, true)]
    {
        let mut world = world(2, settings);
        let writer = world.init(None).unwrap();
        if is_open {
            world.add(writer, 0, Version::Two).unwrap();
        }

        world.pass(10_000);
        world.settle();
        assert_eq!(
            [world.listed().len(), world.successor().listed().len()],
            [usize::from(is_kept); 2],
            "{settings:?}"
        );
    }
}

#[test]
fn a_log_is_loaded_in_pieces_of_the_configured_size() {
    for (settings, expected) in
        [(&[][..], 5 << 20), (&[("transaction.state.log.load.buffer.size", "12345")], 12_345)]
    {
        let mut world = world(2, settings);
        world.init(None).unwrap();
        assert_eq!(world.successor().log.lock().reads, [expected]);
    }
}

#[test]
fn records_have_the_version_of_the_feature_and_unknown_ones_are_skipped() {
    for (version, prefix) in [(Version::One, [0, 0]), (Version::Two, [0, 1])] {
        let mut world = in_state(PrepareAbort, version, 5);
        let batch = crate::testing::parsed(world.log.lock().batches.last().unwrap());
        let record = batch.records().unwrap().next().unwrap().unwrap();
        assert_eq!(
            (&record.key.unwrap()[..], &record.value.unwrap()[..2]),
            (&b"\0\0\0\x02tx"[..], &prefix[..])
        );

        let previous_id = (version == Version::Two).then_some(7);
        assert_eq!(
            world.successor().current(),
            Transaction { last_epoch: None, previous_id, ..world.current() }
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
