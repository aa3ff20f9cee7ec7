use super::*;
use ottla_wire::batch::{BatchBuilder, Record};

fn batch(offset: i64, epoch: i16, sequence: i32, count: i32) -> BatchHeader {
    build(BatchBuilder::new(offset).producer(7, epoch, sequence), count)
}

fn build(mut builder: BatchBuilder, count: i32) -> BatchHeader {
    for _ in 0..count {
        builder.push(Record { timestamp: 1000, ..Record::default() });
    }
    BatchHeader::parse(&builder.build()).unwrap()
}

fn check(states: &ProducerStates, header: &BatchHeader) -> Result<BatchCheck, i16> {
    states.check(header, None, AppendOrigin::Client, TxnVerification::Trusted).map_err(|e| e.code())
}

#[test]
fn detects_duplicates_of_the_last_five_batches_and_rejects_older_ones() {
    let mut states = ProducerStates::default();
    for i in 0..6 {
        let header = batch(i64::from(i) * 3, 0, i * 3, 3);
        assert_eq!(check(&states, &header), Ok(BatchCheck::New));
        states.apply(&header, None);
    }

    for i in 1..6 {
        let Ok(BatchCheck::Duplicate(meta)) = check(&states, &batch(0, 0, i * 3, 3)) else {
            panic!("duplicate not detected")
        };
        assert_eq!(meta.first_offset(), i64::from(i) * 3);
    }

    assert_eq!(check(&states, &batch(0, 0, 0, 3)), Err(45));
    assert_eq!(check(&states, &batch(0, 0, 19, 1)), Err(45), "gap");
    assert_eq!(check(&states, &batch(0, 0, 18, 1)), Ok(BatchCheck::New));
}

#[test]
fn sequences_wrap_and_new_epochs_begin_at_zero() {
    let mut states = ProducerStates::default();
    states.apply(&batch(0, 3, i32::MAX - 1, 2), None);
    assert_eq!(check(&states, &batch(2, 3, 0, 1)), Ok(BatchCheck::New));

    states.apply(&batch(2, 3, i32::MAX, 3), None);
    assert_eq!(check(&states, &batch(5, 3, 2, 1)), Ok(BatchCheck::New), "wrapped inside the batch");
    let Ok(BatchCheck::Duplicate(meta)) = check(&states, &batch(9, 3, i32::MAX, 3)) else {
        panic!("duplicate not detected")
    };
    assert_eq!(meta.first_offset(), 2);

    assert_eq!(check(&states, &batch(5, 4, 1, 1)), Err(45));
    assert_eq!(check(&states, &batch(5, 4, 0, 1)), Ok(BatchCheck::New));
    assert_eq!(check(&states, &batch(5, 2, 3, 1)), Err(47));
}

#[test]
fn unknown_producers_may_start_at_any_sequence_and_idle_ones_expire() {
    let mut states = ProducerStates::default();
    assert_eq!(check(&states, &batch(0, 0, 55, 1)), Ok(BatchCheck::New));
    states.apply(&batch(0, 0, 55, 1), None);

    states.expire(TimestampMs(1999), 1000);
    assert_eq!(states.len(), 1);
    states.expire(TimestampMs(2000), 1000);
    assert_eq!(states.len(), 0);
}

#[test]
fn transactions_hold_back_the_stable_offset_until_their_marker_is_replicated() {
    let mut states = ProducerStates::default();
    states.apply(&batch(0, 0, 0, 1), None);
    let txn =
        |offset, sequence| build(BatchBuilder::new(offset).producer(7, 0, sequence).transactional(true), 1);
    states.apply(&txn(1, 1), None);
    assert_eq!(states.first_unstable_offset(Offset(2)), Some(Offset(1)));
    assert_eq!(check(&states, &batch(2, 0, 2, 1)), Err(48), "not transactional while a transaction is open");
    assert_eq!(check(&states, &txn(2, 2)), Ok(BatchCheck::New));
    states.expire(TimestampMs(1 << 50), 1);
    assert_eq!(states.len(), 1, "open transactions do not expire");

    let marker = Marker { commit: false, coordinator_epoch: 5, timestamp: 2000 };
    let control = build(BatchBuilder::new(2).producer(7, 0, -1).control(true).transactional(true), 1);
    let done = states.apply(&control, Some(marker)).unwrap();
    assert_eq!((done.first_offset, done.last_offset, done.aborted), (Offset(1), Offset(2), true));
    assert_eq!(states.aborted_index_entry(&done).last_stable_offset, Offset(3));
    assert_eq!(states.first_unstable_offset(Offset(2)), Some(Offset(1)));
    assert_eq!(states.first_unstable_offset(Offset(3)), None);

    states.prune_replicated_txns(Offset(3));
    assert_eq!(states.first_unstable_offset(Offset(0)), None);

    let zombie = Marker { coordinator_epoch: 4, ..marker };
    assert_eq!(
        states
            .check(&control, Some(zombie), AppendOrigin::Coordinator, TxnVerification::Trusted)
            .unwrap_err()
            .code(),
        52
    );
    let empty = states.apply(&control, Some(marker));
    assert_eq!(empty, None, "a marker without a transaction completes nothing");
}

#[test]
fn snapshots_round_trip_and_corruption_is_detected() {
    let mut states = ProducerStates::default();
    states.apply(&batch(0, 3, 5, 4), None);
    states.apply(&build(BatchBuilder::new(4).producer(9, 1, 0).transactional(true), 2), None);

    let raw = snapshot::encode(&states.entries());
    assert_eq!(snapshot::decode(&raw).unwrap(), states.entries());
    let restored =
        ProducerStates::from_entries(snapshot::decode(&raw).unwrap(), Offset(6), TimestampMs(0), i64::MAX);
    assert_eq!(restored.first_unstable_offset(Offset(6)), Some(Offset(4)));

    for at in 0..raw.len() {
        let mut bad = raw.clone();
        bad[at] ^= 0x55;
        assert!(snapshot::decode(&bad).is_err(), "byte {at}");
        assert!(snapshot::decode(&raw[..at]).is_err());
    }
}

fn data(offset: i64, epoch: i16, sequence: i32) -> BatchHeader {
    build(BatchBuilder::new(offset).producer(7, epoch, sequence).transactional(true), 1)
}

fn control(offset: i64, epoch: i16) -> BatchHeader {
    build(BatchBuilder::new(offset).producer(7, epoch, -1).transactional(true).control(true), 1)
}

const COMMIT: Option<Marker> = Some(Marker { commit: true, coordinator_epoch: 0, timestamp: 0 });

#[test]
fn a_marker_of_version_2_ends_only_a_transaction_of_a_lower_epoch() {
    let error_code = |states: &ProducerStates, epoch, verification| {
        states
            .check(&control(9, epoch), COMMIT, AppendOrigin::Coordinator, verification)
            .err()
            .map(|e| e.code())
    };

    let mut states = ProducerStates::default();
    states.apply(&data(0, 3, 0), None);
    assert_eq!(
        [2, 3, 4].map(|epoch| error_code(&states, epoch, TxnVerification::Trusted)),
        [Some(47), None, None]
    );
    let bumping = TxnVerification::BumpingMarker;
    assert_eq!([2, 3, 4].map(|epoch| error_code(&states, epoch, bumping)), [Some(47), Some(47), None]);

    states.apply(&control(1, 4), COMMIT);
    assert_eq!(
        [3, 4].map(|epoch| error_code(&states, epoch, bumping)),
        [Some(47), None],
        "a retry is allowed"
    );

    states.apply(&data(2, i16::MAX, 0), None);
    assert_eq!(error_code(&states, i16::MAX, bumping), None, "there is no higher epoch");
}

#[test]
fn a_batch_is_a_duplicate_only_within_its_transaction() {
    let pair = build(BatchBuilder::new(9).producer(7, 3, 1).transactional(true), 2);
    let is_duplicate = |states: &ProducerStates, batch| {
        check(states, &batch).map(|checked| matches!(checked, BatchCheck::Duplicate(_)))
    };

    for commit in [false, true] {
        let mut states = ProducerStates::default();
        states.apply(&data(0, 3, 0), None);
        states.apply(&data(1, 3, 1), None);
        assert_eq!([0, 1].map(|sequence| is_duplicate(&states, data(9, 3, sequence))), [Ok(true); 2]);

        states.apply(&control(2, 3), Some(Marker { commit, coordinator_epoch: 0, timestamp: 0 }));
        assert_eq!(
            [0, 1, 2].map(|sequence| is_duplicate(&states, data(9, 3, sequence))),
            [Err(59), Err(59), Ok(false)]
        );
        assert_eq!(is_duplicate(&states, pair), Err(59), "with another number of records");
        assert_eq!(is_duplicate(&states, data(9, 4, 0)), Ok(false), "the producer goes on with a new epoch");

        states.apply(&data(3, 3, 2), None);
        assert_eq!([1, 2].map(|sequence| is_duplicate(&states, data(9, 3, sequence))), [Err(59), Ok(true)]);
    }
}

#[test]
fn only_a_verified_batch_begins_a_transaction() {
    let error_code = |states: &ProducerStates, epoch, sequence, verification| {
        states
            .check(&data(9, epoch, sequence), None, AppendOrigin::Client, verification)
            .err()
            .map(|e| e.code())
    };
    let verified = |lowest_sequence, bumps_epoch| TxnVerification::Verified { lowest_sequence, bumps_epoch };

    let mut states = ProducerStates::default();
    assert_eq!(error_code(&states, 3, 0, TxnVerification::Unverified), Some(48));
    assert_eq!(error_code(&states, 3, 5, verified(5, false)), None);
    assert_eq!(error_code(&states, 3, 6, verified(5, false)), Some(45), "an earlier batch has to come first");
    assert_eq!(error_code(&states, 3, 5, verified(5, true)), Some(45));
    assert_eq!(error_code(&states, 3, 0, verified(0, true)), None);

    states.apply(&data(0, 3, 0), None);
    assert_eq!(error_code(&states, 3, 1, TxnVerification::Unverified), None);
    assert_eq!(
        error_code(&states, 4, 0, TxnVerification::Unverified),
        Some(48),
        "another epoch, another transaction"
    );

    states.apply(&control(1, 3), COMMIT);
    assert_eq!(error_code(&states, 3, 1, TxnVerification::Unverified), Some(48));
    assert_eq!(error_code(&states, 3, 0, TxnVerification::Unverified), Some(59), "its transaction has ended");
    assert_eq!(
        error_code(&states, 2, 1, TxnVerification::Unverified),
        Some(47),
        "the epoch is checked first"
    );
}
