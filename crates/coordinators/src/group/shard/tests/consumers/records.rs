//! Tests of consumer group records under replay, compaction and failed appends.

use ottla_wire::records::split_prefix;

use super::*;
use crate::testing::parsed;

impl World {
    /// Key and value of all records in the log.
    fn records(&self) -> Vec<KeyValue> {
        let batches = self.log.lock().batches.iter().map(parsed).collect::<Vec<_>>();
        let records = batches.iter().flat_map(|batch| batch.records().unwrap().map(Result::unwrap));
        records.map(|record| (record.key.unwrap(), record.value)).collect()
    }

    /// The types of the tombstones in the log.
    pub(crate) fn tombstones(&self) -> Vec<i16> {
        self.records()
            .into_iter()
            .filter(|(_, value)| value.is_none())
            .map(|(key, _)| split_prefix(key).unwrap().0)
            .collect()
    }
}

#[test]
fn a_new_coordinator_writes_nothing_and_gives_everybody_a_whole_session() {
    let mut world = shard(&[]);
    world.has_two_members();
    world.pass(44_000);

    let mut next = world.successor();
    next.pass(44_999);
    assert_eq!((told(next.beats(beat("a", 3))), next.records()), ((3, None), world.records()));

    next.pass(1);
    assert_eq!(next.member_ids(), ["a"]);
}

#[test]
fn a_compacted_log_gives_the_same_group_however_far_it_is_cleaned() {
    let mut world = shard(&[]);
    world.has_two_members();
    world.beats(beat("a", -1)).unwrap();
    world.beats(Heartbeat { expression: Some("t".into()), ..joining("c") }).unwrap();
    world.works();
    world.beats(beat("b", 3)).unwrap();

    let records = world.records();
    for cleaned in 0..=records.len() {
        let is_kept =
            |at: &usize| records[..cleaned].iter().skip(at + 1).all(|(key, _)| *key != records[*at].0);
        let mut loaded = Shard::new(world.machine().config.clone(), world.now());
        for (key, value) in (0..records.len()).filter(is_kept).map(|at| records[at].clone()) {
            loaded.apply(Shard::decode(key, value).unwrap().unwrap(), None, world.now());
        }
        assert_eq!(
            loaded.groups_of::<Consumer>().next().unwrap().entries(),
            world.group().entries(),
            "{cleaned}"
        );
    }
}

#[test]
fn what_the_log_refuses_has_not_happened() {
    let mut world = shard(&[]);
    world.has_two_members();
    let before = world.group().entries();

    world.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    for request in [joining("c"), beat("a", -1)] {
        assert_eq!(world.beats(request), Err(ErrorCode::CoordinatorNotAvailable));
    }
    world.pass(45_000);
    assert_eq!(world.group().entries(), before);

    world.refuse(None);
    world.pass(45_000);
    assert_eq!(world.group().state(), GroupState::Empty, "sessions go on");
}

#[test]
fn nobody_sees_a_member_before_its_records_are_replicated() {
    let mut world = shard(&[]);
    let members = |world: &mut World| {
        world.read(|shard, turn| {
            shard.describe_modern::<Consumer>(&"g".into(), turn).ok().map(|it| it.members().len())
        })
    };

    let mut first = world.begins_beat(joining("a"));
    assert_eq!((first.answer(), members(&mut world)), (None, None));
    assert_eq!(world.read(|shard, turn| shard.list(&ListFilter::default(), turn)), []);

    world.settle();
    world.begins_beat(joining("b"));
    assert_eq!((first.answer().is_some(), members(&mut world)), (true, Some(1)));
}

#[test]
pub(crate) fn tombstones_are_in_the_order_that_apache_kafka_loads() {
    let mut world = shard(&[]);
    world.beats(joining("a")).unwrap();
    world.beats(beat("a", -1)).unwrap();
    world.decide(|shard, turn| shard.delete(&"g".into(), turn));
    assert_eq!(world.tombstones(), [8, 7, 5, 6, 4, 3]);
}
