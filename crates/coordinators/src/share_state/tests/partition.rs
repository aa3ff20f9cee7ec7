//! The lifecycle of a record on the partition leader.

use ottla_config::Config;
use ottla_wire::ErrorCode;

use crate::group::shard::tests::consumers::with_config;
use crate::share_state::Acknowledgement::{Accept, Reject, Release, Renew};
use crate::share_state::*;

fn limits() -> Limits {
    Limits::of(&"g".into(), &Config::default_single_node(), &ottla_quorum::MetadataImage::default())
}

fn span<V>(first: i64, last: i64, value: V) -> Span<V> {
    Span { first, last, value }
}

/// A share partition with a manual clock, and a log with ten records per batch.
struct World {
    partition: SharePartition,
    log: Vec<Batch>,
    limits: Limits,
    now: i64,
}

impl World {
    fn new(batches: i64) -> Self {
        let log = (0..batches).map(|it| span(it * 10, it * 10 + 9, true)).collect();
        Self { partition: SharePartition::new(0, &[]), log, limits: limits(), now: 0 }
    }

    /// A negative `records` requests a strict limit, which may split batches.
    fn fetch(&mut self, member: &str, records: i64) -> Vec<(i64, i64, i16)> {
        self.partition.expire(&self.limits, self.now);
        let Some(from) = self.partition.next_offset(&self.limits) else { return Vec::new() };

        let request = AcquireRequest {
            member: member.into(),
            records: records.abs(),
            is_exact: records < 0,
            range_size: 500,
        };
        let batches: Vec<_> = self.log.iter().filter(|it| it.last >= from).copied().collect();
        let acquired = self.partition.acquire(&request, from, &batches, &self.limits, self.now);
        acquired.iter().map(|it| (it.first, it.last, it.value)).collect()
    }

    fn says(&mut self, member: &str, spans: &[(i64, i64, Acknowledgement)]) -> Result<(), ErrorCode> {
        let spans: Vec<_> = spans.iter().map(|(first, last, value)| span(*first, *last, *value)).collect();
        self.partition.acknowledge(&member.into(), &spans, &self.limits, self.now)
    }
}

#[test]
fn members_get_whole_batches_unless_they_ask_for_a_limit() {
    let mut world = World::new(4);
    assert_eq!(world.fetch("a", 11), [(0, 19, 1)]);
    assert_eq!(world.fetch("b", -3), [(20, 22, 1)]);
    assert_eq!(world.fetch("a", 1), [(23, 29, 1)]);
}

#[test]
fn acknowledgements_count_all_or_not_at_all() {
    let mut world = World::new(2);
    world.fetch("a", 1);
    world.fetch("b", 1);

    assert_eq!(world.says("a", &[(0, 4, Accept), (9, 10, Accept)]), Err(ErrorCode::InvalidRecordState));
    assert_eq!(world.says("b", &[(10, 20, Accept)]), Err(ErrorCode::InvalidRequest));
    assert_eq!(world.partition.versions(), (0, 0));

    assert_eq!(world.says("a", &[(0, 4, Accept), (5, 5, Release), (6, 9, Reject)]), Ok(()));
    let delivery_state = |deliveries, state| DeliveryState { deliveries, state };
    let Update { start, done, delivery_states, .. } = world.partition.update();
    assert_eq!((start, done), (5, 4));
    assert_eq!(
        delivery_states,
        [
            span(5, 5, delivery_state(1, RecordState::Available)),
            span(6, 9, delivery_state(1, RecordState::Archived))
        ]
    );
    assert_eq!(world.fetch("b", 5), [(5, 5, 2)]);
}

#[test]
fn a_lock_ends_unless_it_is_renewed() {
    let mut world = World::new(1);
    world.fetch("a", 1);

    world.now = 29_999;
    world.says("a", &[(0, 3, Renew)]).unwrap();
    assert_eq!(world.fetch("b", 10), []);

    world.now = 30_000;
    assert_eq!(world.fetch("b", 10), [(4, 9, 2)]);
    assert_eq!(world.partition.next_deadline(), Some(59_999));

    world.limits.renews = false;
    assert_eq!(world.says("a", &[(0, 3, Renew)]), Err(ErrorCode::InvalidRecordState));
}

#[test]
fn a_bad_record_takes_few_others_to_the_limit() {
    let mut world = World::new(1);
    let mut accepted = Vec::new();
    while let [(first, last, _)] = world.fetch("a", 10)[..] {
        let is_bad = (first..=last).contains(&2);
        world.says("a", &[(first, last, if is_bad { Release } else { Accept })]).unwrap();
        accepted.extend((first..=last).filter(|_| !is_bad));
    }

    assert_eq!((accepted, world.partition.start()), (vec![0, 1, 3, 4, 5, 6, 7, 8, 9], 10));
}

#[test]
fn one_slow_record_holds_the_window() {
    let mut world = World::new(30);
    world.limits.max_locks = 100;
    world.fetch("slow", -1);
    assert_eq!(world.fetch("a", 500), [(1, 99, 1)]);

    world.says("a", &[(1, 99, Accept)]).unwrap();
    assert_eq!(world.fetch("a", 500), []);

    world.partition.release(&"slow".into(), &world.limits);
    assert_eq!(world.fetch("a", 500), [(0, 0, 2)]);
}

#[test]
fn markers_aborted_batches_and_gaps_are_done_without_a_member() {
    let mut world = World::new(0);
    world.log = vec![
        span(3, 5, false),
        span(6, 7, true),
        span(8, 8, false),
        span(5_000, 5_001, true),
        span(5_002, 5_002, false),
    ];

    assert_eq!(world.fetch("a", 500), [(6, 7, 1)]);
    world.says("a", &[(6, 7, Accept)]).unwrap();
    assert_eq!(world.fetch("a", 500), [(5_000, 5_001, 1)]);
    world.says("a", &[(5_000, 5_001, Accept)]).unwrap();
    assert_eq!(world.partition.start(), 5_003);
}

#[test]
fn a_rejected_record_holds_the_start_until_its_letter_is_written() {
    let mut world = World::new(1);
    world.limits.dead_letters = Some("dlq.t".into());
    world.fetch("a", 1);
    world.says("a", &[(0, 1, Reject), (2, 9, Accept)]).unwrap();

    let Update { start, delivery_states, .. } = world.partition.update();
    let mut next = SharePartition::new(start, &delivery_states);
    assert_eq!((next.start(), next.dead_letters()), (0, vec![span(0, 1, 1)]));

    next.bury(span(0, 1, 1));
    assert_eq!(next.start(), 10);
}

#[test]
fn what_changes_while_an_update_is_under_way_comes_with_the_next() {
    let mut world = World::new(1);
    world.fetch("a", 1);
    world.says("a", &[(4, 4, Accept)]).unwrap();
    let first = world.partition.update();

    world.says("a", &[(5, 5, Accept)]).unwrap();
    world.partition.on_stored(first.version);
    assert_eq!(
        Vec::from_iter(world.partition.update().delivery_states.iter().map(|it| (it.first, it.last))),
        [(5, 5)]
    );
}

#[test]
fn deleted_records_are_given_up_and_may_still_be_acknowledged() {
    let mut world = World::new(3);
    world.fetch("a", 1);
    world.partition.follow_log_start(15);
    assert_eq!((world.says("a", &[(0, 9, Accept)]), world.fetch("b", 1)), (Ok(()), vec![(15, 19, 1)]));
}

#[test]
fn a_groups_own_limits_count_within_the_brokers_bounds() {
    let read = |settings: &[(&str, &str)], own: &[&str]| {
        let keys = [
            "share.delivery.count.limit",
            "share.record.lock.duration.ms",
            "share.partition.max.record.locks",
        ];
        let image = keys
            .iter()
            .zip(own)
            .fold(Default::default(), |image, (key, value)| with_config(image, "g", key, value));
        let limits = Limits::of(&"g".into(), &Config::from_overrides(settings).unwrap(), &image);
        (limits.deliveries, limits.lock_ms, limits.max_locks)
    };

    let usual = [
        ("group.share.delivery.count.limit", "4"),
        ("group.share.record.lock.duration.ms", "20000"),
        ("group.share.partition.max.record.locks", "300"),
    ];
    assert_eq!((read(&[], &[]), read(&usual, &[])), ((5, 30_000, 2_000), (4, 20_000, 300)));
    assert_eq!(read(&usual, &["7", "40000", "500"]), (7, 40_000, 500));

    let least = [
        ("group.share.min.delivery.count.limit", "3"),
        ("group.share.min.record.lock.duration.ms", "2000"),
        ("group.share.min.partition.max.record.locks", "200"),
    ];
    assert_eq!(read(&least, &["1", "1", "1"]), (3, 2_000, 200));

    let most = [
        ("group.share.max.delivery.count.limit", "6"),
        ("group.share.max.record.lock.duration.ms", "31000"),
        ("group.share.max.partition.max.record.locks", "2100"),
    ];
    assert_eq!(read(&most, &["99", "99000", "9900"]), (6, 31_000, 2_100));
}

#[test]
fn a_group_chooses_its_isolation_and_whether_locks_are_renewed() {
    let image = with_config(Default::default(), "g", "share.isolation.level", "read_committed");
    let image = with_config(image, "g", "share.renew.acknowledge.enable", "false");
    let usual = limits();
    let own = Limits::of(&"g".into(), &Config::default_single_node(), &image);
    assert_eq!(
        [usual.reads_committed, usual.renews, own.reads_committed, own.renews],
        [false, true, true, false]
    );
}

#[test]
fn a_fetch_reaches_past_the_records_of_others() {
    let mut world = World::new(3);
    world.fetch("a", 20);
    world.says("a", &[(1, 1, Release)]).unwrap();
    assert_eq!([world.partition.reach(1, 1), world.partition.reach(1, 3)], [1, 21]);
}
