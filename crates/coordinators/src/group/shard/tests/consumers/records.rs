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
fn a_new_coordinator_writes_nothing_and_restarts_all_sessions() {
    let mut harness = shard(&[]);
    harness.has_two_members();
    harness.pass(44_000);

    let mut next = harness.successor();
    next.pass(44_999);
    assert_eq!((told(next.beats(beat("a", 3))), next.records()), ((3, None), harness.records()));

    next.pass(1);
    assert_eq!(next.member_ids(), ["a"]);
}

#[test]
fn replay_yields_the_same_group_at_every_compaction_point() {
    let mut harness = shard(&[]);
    harness.has_two_members();
    harness.beats(beat("a", -1)).unwrap();
    harness.beats(Heartbeat { expression: Some("t".into()), ..joining("c") }).unwrap();
    harness.works();
    harness.beats(beat("b", 3)).unwrap();

    let records = harness.records();
    for cleaned in 0..=records.len() {
        let is_kept = |index: &usize| {
            records[..cleaned].iter().skip(index + 1).all(|(key, _)| *key != records[*index].0)
        };
        let mut loaded = Shard::new(harness.machine().config.clone(), harness.now());
        for (key, value) in (0..records.len()).filter(is_kept).map(|index| records[index].clone()) {
            loaded.apply(Shard::decode(key, value).unwrap().unwrap(), None, harness.now());
        }
        assert_eq!(
            loaded.groups_of::<Consumer>().next().unwrap().entries(),
            harness.group().entries(),
            "{cleaned}"
        );
    }
}

#[test]
fn a_failed_append_is_rolled_back() {
    let mut harness = shard(&[]);
    harness.has_two_members();
    let before = harness.group().entries();

    harness.refuse(Some(ErrorCode::CoordinatorNotAvailable));
    for request in [joining("c"), beat("a", -1)] {
        assert_eq!(harness.beats(request), Err(ErrorCode::CoordinatorNotAvailable));
    }
    harness.pass(45_000);
    assert_eq!(harness.group().entries(), before);

    harness.refuse(None);
    harness.pass(45_000);
    assert_eq!(harness.group().state(), GroupState::Empty, "sessions still expire");
}

#[test]
fn a_member_is_not_visible_until_its_records_are_replicated() {
    let mut harness = shard(&[]);
    let members = |harness: &mut World| {
        harness.read(|shard, context| {
            shard.describe_modern::<Consumer>(&"g".into(), context).ok().map(|group| group.members().len())
        })
    };

    let mut first = harness.begins_beat(joining("a"));
    assert_eq!((first.answer(), members(&mut harness)), (None, None));
    assert_eq!(harness.read(|shard, context| shard.list(&ListFilter::default(), context)), []);

    harness.settle();
    harness.begins_beat(joining("b"));
    assert_eq!((first.answer().is_some(), members(&mut harness)), (true, Some(1)));
}

#[test]
pub(crate) fn tombstones_are_in_the_order_that_apache_kafka_loads() {
    let mut harness = shard(&[]);
    harness.beats(joining("a")).unwrap();
    harness.beats(beat("a", -1)).unwrap();
    harness.decide(|shard, context| shard.delete(&"g".into(), context));
    assert_eq!(harness.tombstones(), [8, 7, 5, 6, 4, 3]);
}
