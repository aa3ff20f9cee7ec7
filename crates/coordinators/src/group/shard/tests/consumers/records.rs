//! Tests of consumer group records under replay, compaction and failed appends.

use ottla_wire::records::split_prefix;

use super::*;
use crate::testing::parse_batch;

impl ShardHarness {
    /// Key and value of all records in the log.
    fn records(&self) -> Vec<KeyValue> {
        let batches = self.log.lock().batches.iter().map(parse_batch).collect::<Vec<_>>();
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
    harness.add_two_members();
    harness.advance(44_000);

    let mut next = harness.failover();
    next.advance(44_999);
    assert_eq!((assignment_of(next.send(heartbeat("a", 3))), next.records()), ((3, None), harness.records()));

    next.advance(1);
    assert_eq!(next.member_ids(), ["a"]);
}

#[test]
fn replay_yields_the_same_group_at_every_compaction_point() {
    let mut harness = shard(&[]);
    harness.add_two_members();
    harness.send(heartbeat("a", -1)).unwrap();
    harness.send(ConsumerHeartbeat { regex: Some("t".into()), ..join_heartbeat("c") }).unwrap();
    harness.run_background_work();
    harness.send(heartbeat("b", 3)).unwrap();

    let records = harness.records();
    for cleaner_offset in 0..=records.len() {
        let survives_compaction = |index: &usize| {
            records[..cleaner_offset].iter().skip(index + 1).all(|(key, _)| *key != records[*index].0)
        };
        let mut loaded = Shard::new(harness.machine().config.clone(), harness.now());
        for (key, value) in (0..records.len()).filter(survives_compaction).map(|index| records[index].clone())
        {
            loaded.apply(Shard::decode(key, value).unwrap().unwrap(), None, harness.now());
        }
        assert_eq!(
            loaded.groups_of::<Consumer>().next().unwrap().entries(),
            harness.group().entries(),
            "{cleaner_offset}"
        );
    }
}

#[test]
fn a_failed_append_is_rolled_back() {
    let mut harness = shard(&[]);
    harness.add_two_members();
    let before = harness.group().entries();

    harness.fail_appends(Some(ErrorCode::CoordinatorNotAvailable));
    for request in [join_heartbeat("c"), heartbeat("a", -1)] {
        assert_eq!(harness.send(request), Err(ErrorCode::CoordinatorNotAvailable));
    }
    harness.advance(45_000);
    assert_eq!(harness.group().entries(), before);

    harness.fail_appends(None);
    harness.advance(45_000);
    assert_eq!(harness.group().state(), GroupState::Empty, "sessions still expire");
}

#[test]
fn a_member_is_not_visible_until_its_records_are_replicated() {
    let mut harness = shard(&[]);
    let members = |harness: &mut ShardHarness| {
        harness.run_now(|shard, context| {
            shard.describe_modern::<Consumer>(&"g".into(), context).ok().map(|group| group.members().len())
        })
    };

    let mut first = harness.send_unreplicated(join_heartbeat("a"));
    assert_eq!((first.response(), members(&mut harness)), (None, None));
    assert_eq!(harness.run_now(|shard, context| shard.list(&ListFilter::default(), context)), []);

    harness.replicate_all();
    harness.send_unreplicated(join_heartbeat("b"));
    assert_eq!((first.response().is_some(), members(&mut harness)), (true, Some(1)));
}

#[test]
pub(crate) fn tombstones_are_in_the_order_that_apache_kafka_loads() {
    let mut harness = shard(&[]);
    harness.send(join_heartbeat("a")).unwrap();
    harness.send(heartbeat("a", -1)).unwrap();
    harness.execute(|shard, context| shard.delete(&"g".into(), context));
    assert_eq!(harness.tombstones(), [8, 7, 5, 6, 4, 3]);
}
