//! Compaction, record deletion and truncation during a move.

use super::*;

#[test]
fn the_swap_waits_for_a_running_cleaning() {
    let mut fixture = Fixture::new(&[("log.cleanup.policy", "compact")]);
    fixture.append();
    let partition = fixture.partition();
    let cleanable = partition.cleanable(NOW).unwrap().unwrap();
    let cleaning = partition.begin_cleaning(&cleanable).unwrap().unwrap();

    fixture.move_to(1).unwrap();
    assert!(!fixture.finish(0) && fixture.is_stored_in(0));
    assert!(partition.begin_cleaning(&cleanable).unwrap().is_none(), "no new cleaning begins");

    drop(cleaning);
    partition.end_cleaning();
    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    assert!(partition.begin_cleaning(&cleanable).unwrap().is_some());
}

/// The copy may still contain records that a later cleaning removed from the original.
#[test]
fn a_moved_log_keeps_the_cleaner_offset_from_the_start_of_the_move() {
    let mut fixture = Fixture::new(&[("log.cleanup.policy", "compact")]);
    let write = |fixture: &Fixture, keys: std::ops::Range<i32>| {
        let partition = fixture.partition();
        for key in keys {
            let mut batch = BatchBuilder::new(0);
            let key = Some(Bytes::from(key.to_string()));
            batch.push(Record { timestamp: NOW.0, key, ..Record::default() });
            partition.append(batch.build(), AppendOrigin::Client, RequiredAcks::Leader, NOW).unwrap();
        }
        partition.with_log(|log| log.roll(NOW).and_then(|()| log.flush(NOW))).unwrap().unwrap();
    };
    let begin = |fixture: &Fixture| {
        let partition = fixture.partition();
        let cleanable = partition.cleanable(NOW).unwrap().unwrap();
        partition.begin_cleaning(&cleanable).unwrap().unwrap()
    };
    let end = |fixture: &Fixture, cleaning: ottla_log::cleaner::CompactionJob| {
        let partition = fixture.partition();
        cleaning.run(&CleanerBuffers::default(), &mut Unthrottled, &&*partition, NOW).unwrap();
        partition.end_cleaning();
    };

    write(&fixture, 0..5);
    end(&fixture, begin(&fixture));
    write(&fixture, 5..9);
    let cleaning = begin(&fixture);

    fixture.move_to(1).unwrap();
    assert!(!fixture.finish(0), "it waits for the cleaning");
    end(&fixture, cleaning);
    assert_eq!(fixture.partition().cleaned_up_to(), Some(Offset(9)));

    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    assert_eq!(fixture.partition().cleaned_up_to(), Some(Offset(5)));
    fixture.reload();
    assert_eq!(fixture.partition().cleaned_up_to(), Some(Offset(5)), "checkpointed in the target");
}

#[test]
fn a_move_preserves_the_log_start_offset() {
    let mut fixture = Fixture::new(&[]);
    (0..20).for_each(|_| _ = fixture.append());
    fixture.move_to(1).unwrap();
    (0..2).for_each(|_| _ = fixture.step());

    fixture.partition().delete_records(Some(Offset(7))).unwrap();
    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    assert_eq!(fixture.partition().log_start_offset(), Offset(7));

    fixture.reload();
    assert_eq!(fixture.partition().log_start_offset(), Offset(7), "after a crash, too");
    assert_eq!(fixture.values(), fixture.expected[7..]);

    fixture.partition().delete_records(Some(Offset(20))).unwrap();
    fixture.move_to(2).unwrap();
    assert!(fixture.finish(0) && fixture.is_stored_in(2));
    assert_eq!(
        (fixture.partition().log_start_offset(), fixture.partition().log_end_offset()),
        (Offset(20), Offset(20))
    );
}

/// Found by simulation seed 1795321531675892. The deletion happens between the last chunk and the swap, where
/// Kafka's mover would get an out-of-range error.
#[test]
fn records_that_are_deleted_before_the_copy_has_them_do_not_end_a_move() {
    let mut fixture = Fixture::new(&[]);
    fixture.append();
    fixture.move_to(1).unwrap();
    (0..3).for_each(|_| _ = fixture.step());
    assert_eq!(
        fixture.partitions.unreported_dir_assignments(&fixture.image),
        [(TOPIC, 0, id(1))],
        "the copy has everything"
    );

    (0..5).for_each(|_| _ = fixture.append());
    fixture.partition().delete_records(Some(Offset(6))).unwrap();
    fixture.confirm_assignments();

    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    assert!(fixture.append());
    assert_eq!(fixture.values(), fixture.expected[6..]);
    assert_eq!(fixture.partition().log_start_offset(), Offset(6));
}

/// A batch as a leader sends it.
fn replicated(base: i64, epoch: i32, value: &str) -> Bytes {
    let mut batch = BatchBuilder::new(base).leader_epoch(epoch);
    batch.push(Record { timestamp: NOW.0, value: Some(Bytes::from(value.to_owned())), ..Record::default() });
    batch.build()
}

#[test]
fn a_followers_copy_is_truncated_with_its_original() {
    let mut fixture = Fixture::new(&[]);
    let replicas = Some(vec![NODE, 2]);
    fixture.apply(PartitionChangeRecord {
        replicas,
        directories: Some(vec![id(0), id(2)]),
        ..Default::default()
    });
    fixture.apply(PartitionChangeRecord { leader: 2, ..Default::default() });

    let partition = fixture.partition();
    let follow = |epoch: i32, from: i64, to: i64| {
        for at in from..to {
            let bounds = LeaderBounds { high_watermark: Offset(from), log_start: Offset::ZERO };
            let records = replicated(at, epoch, &format!("{epoch}-{at}"));
            partition.append_as_follower(epoch, Offset(at), records, bounds, NOW).unwrap();
        }
    };

    follow(1, 0, 10);
    fixture.move_to(1).unwrap();
    (0..4).for_each(|_| _ = fixture.step());
    assert_eq!(fixture.partitions.future_replicas()[0].end, Offset(10));

    partition.truncate_to_leader(1, (LeaderEpoch(1), Offset(6)), NOW).unwrap();
    fixture.partitions.checkpoint_truncations();
    fixture.apply(PartitionChangeRecord { leader: 2, ..Default::default() });
    follow(2, 6, 20);
    fixture.confirm_assignments();

    // Truncate between a chunk and the swap, then refill to the same end offset.
    for _ in 0..2 {
        fixture.step();
    }
    partition.truncate_to_leader(2, (LeaderEpoch(2), Offset(15)), NOW).unwrap();
    fixture.partitions.checkpoint_truncations();
    follow(2, 15, 20);

    assert!(fixture.finish(0) && fixture.is_stored_in(1));
    let expected: Vec<_> = (0..20).map(|at| format!("{}-{at}", if at < 6 { 1 } else { 2 })).collect();
    assert_eq!(fixture.values(), expected);
    assert_eq!(partition.end_offset_for_epoch(LeaderEpoch(1)), Some((LeaderEpoch(1), Offset(6))));

    follow(2, 20, 22);
    fixture.reload();
    assert_eq!(fixture.values().len(), 22);
}
