//! The lifecycle of a record on the partition leader.

use ottla_config::Config;
use ottla_wire::ErrorCode;

use crate::group::shard::tests::consumers::with_config;
use crate::share_state::Acknowledgement::{Accept, Reject, Release, Renew};
use crate::share_state::*;

fn default_settings() -> DeliverySettings {
    DeliverySettings::for_group(
        &"g".into(),
        &Config::default_single_node(),
        &ottla_quorum::MetadataImage::default(),
    )
}

fn offset_range<V>(first: i64, last: i64, value: V) -> OffsetRange<V> {
    OffsetRange { first, last, value }
}

/// A share partition with a manual clock, and a log with ten records per batch.
struct Fixture {
    partition: SharePartition,
    log: Vec<Batch>,
    settings: DeliverySettings,
    now: i64,
}

impl Fixture {
    fn new(batches: i64) -> Self {
        let log = (0..batches).map(|index| offset_range(index * 10, index * 10 + 9, true)).collect();
        Self { partition: SharePartition::new(0, &[]), log, settings: default_settings(), now: 0 }
    }

    /// A negative `records` requests a strict limit, which may split batches.
    fn fetch(&mut self, member: &str, records: i64) -> Vec<(i64, i64, i16)> {
        self.partition.expire_locks(&self.settings, self.now);
        let Some(from) = self.partition.next_offset(&self.settings) else { return Vec::new() };

        let request = AcquireRequest {
            member: member.into(),
            records: records.abs(),
            is_strict_limit: records < 0,
            range_size: 500,
        };
        let batches: Vec<_> = self.log.iter().filter(|batch| batch.last >= from).copied().collect();
        let acquired = self.partition.acquire(&request, from, &batches, &self.settings, self.now);
        acquired.iter().map(|range| (range.first, range.last, range.value)).collect()
    }

    fn acknowledge(&mut self, member: &str, ranges: &[(i64, i64, Acknowledgement)]) -> Result<(), ErrorCode> {
        let ranges: Vec<_> =
            ranges.iter().map(|(first, last, value)| offset_range(*first, *last, *value)).collect();
        self.partition.acknowledge(&member.into(), &ranges, &self.settings, self.now)
    }
}

#[test]
fn acquires_whole_batches_unless_the_limit_is_strict() {
    let mut fixture = Fixture::new(4);
    assert_eq!(fixture.fetch("a", 11), [(0, 19, 1)]);
    assert_eq!(fixture.fetch("b", -3), [(20, 22, 1)]);
    assert_eq!(fixture.fetch("a", 1), [(23, 29, 1)]);
}

#[test]
fn acknowledgments_are_atomic() {
    let mut fixture = Fixture::new(2);
    fixture.fetch("a", 1);
    fixture.fetch("b", 1);

    assert_eq!(
        fixture.acknowledge("a", &[(0, 4, Accept), (9, 10, Accept)]),
        Err(ErrorCode::InvalidRecordState)
    );
    assert_eq!(fixture.acknowledge("b", &[(10, 20, Accept)]), Err(ErrorCode::InvalidRequest));
    assert_eq!(fixture.partition.versions(), (0, 0));

    assert_eq!(fixture.acknowledge("a", &[(0, 4, Accept), (5, 5, Release), (6, 9, Reject)]), Ok(()));
    let delivery_state = |delivery_count, state| DeliveryState { delivery_count, state };
    let ShareStateUpdate { start, completed, delivery_states, .. } = fixture.partition.pending_update();
    assert_eq!((start, completed), (5, 4));
    assert_eq!(
        delivery_states,
        [
            offset_range(5, 5, delivery_state(1, RecordState::Available)),
            offset_range(6, 9, delivery_state(1, RecordState::Archived))
        ]
    );
    assert_eq!(fixture.fetch("b", 5), [(5, 5, 2)]);
}

#[test]
fn a_lock_expires_unless_it_is_renewed() {
    let mut fixture = Fixture::new(1);
    fixture.fetch("a", 1);

    fixture.now = 29_999;
    fixture.acknowledge("a", &[(0, 3, Renew)]).unwrap();
    assert_eq!(fixture.fetch("b", 10), []);

    fixture.now = 30_000;
    assert_eq!(fixture.fetch("b", 10), [(4, 9, 2)]);
    assert_eq!(fixture.partition.next_deadline(), Some(59_999));

    fixture.settings.allows_renewal = false;
    assert_eq!(fixture.acknowledge("a", &[(0, 3, Renew)]), Err(ErrorCode::InvalidRecordState));
}

#[test]
fn a_poison_record_does_not_drive_its_batch_to_the_delivery_limit() {
    let mut fixture = Fixture::new(1);
    let mut accepted = Vec::new();
    while let [(first, last, _)] = fixture.fetch("a", 10)[..] {
        let is_bad = (first..=last).contains(&2);
        fixture.acknowledge("a", &[(first, last, if is_bad { Release } else { Accept })]).unwrap();
        accepted.extend((first..=last).filter(|_| !is_bad));
    }

    assert_eq!((accepted, fixture.partition.start()), (vec![0, 1, 3, 4, 5, 6, 7, 8, 9], 10));
}

#[test]
fn one_unacknowledged_record_blocks_the_in_flight_window() {
    let mut fixture = Fixture::new(30);
    fixture.settings.max_locks = 100;
    fixture.fetch("slow", -1);
    assert_eq!(fixture.fetch("a", 500), [(1, 99, 1)]);

    fixture.acknowledge("a", &[(1, 99, Accept)]).unwrap();
    assert_eq!(fixture.fetch("a", 500), []);

    fixture.partition.release(&"slow".into(), &fixture.settings);
    assert_eq!(fixture.fetch("a", 500), [(0, 0, 2)]);
}

#[test]
fn markers_aborted_batches_and_gaps_are_archived_automatically() {
    let mut fixture = Fixture::new(0);
    fixture.log = vec![
        offset_range(3, 5, false),
        offset_range(6, 7, true),
        offset_range(8, 8, false),
        offset_range(5_000, 5_001, true),
        offset_range(5_002, 5_002, false),
    ];

    assert_eq!(fixture.fetch("a", 500), [(6, 7, 1)]);
    fixture.acknowledge("a", &[(6, 7, Accept)]).unwrap();
    assert_eq!(fixture.fetch("a", 500), [(5_000, 5_001, 1)]);
    fixture.acknowledge("a", &[(5_000, 5_001, Accept)]).unwrap();
    assert_eq!(fixture.partition.start(), 5_003);
}

#[test]
fn a_rejected_record_blocks_the_start_offset_until_it_is_in_the_dlq() {
    let mut fixture = Fixture::new(1);
    fixture.settings.dlq_topic = Some("dlq.t".into());
    fixture.fetch("a", 1);
    fixture.acknowledge("a", &[(0, 1, Reject), (2, 9, Accept)]).unwrap();

    let ShareStateUpdate { start, delivery_states, .. } = fixture.partition.pending_update();
    let mut next = SharePartition::new(start, &delivery_states);
    assert_eq!((next.start(), next.pending_dlq_records()), (0, vec![offset_range(0, 1, 1)]));

    next.on_dlq_written(offset_range(0, 1, 1));
    assert_eq!(next.start(), 10);
}

#[test]
fn changes_during_an_in_flight_update_are_included_in_the_next() {
    let mut fixture = Fixture::new(1);
    fixture.fetch("a", 1);
    fixture.acknowledge("a", &[(4, 4, Accept)]).unwrap();
    let first = fixture.partition.pending_update();

    fixture.acknowledge("a", &[(5, 5, Accept)]).unwrap();
    fixture.partition.on_stored(first.version);
    assert_eq!(
        Vec::from_iter(
            fixture.partition.pending_update().delivery_states.iter().map(|range| (range.first, range.last))
        ),
        [(5, 5)]
    );
}

#[test]
fn deleted_records_are_skipped_but_can_still_be_acknowledged() {
    let mut fixture = Fixture::new(3);
    fixture.fetch("a", 1);
    fixture.partition.advance_to_log_start(15);
    assert_eq!(
        (fixture.acknowledge("a", &[(0, 9, Accept)]), fixture.fetch("b", 1)),
        (Ok(()), vec![(15, 19, 1)])
    );
}

#[test]
fn group_configs_are_clamped_to_the_brokers_bounds() {
    let read = |settings: &[(&str, &str)], overrides: &[&str]| {
        let keys = [
            "share.delivery.count.limit",
            "share.record.lock.duration.ms",
            "share.partition.max.record.locks",
        ];
        let image = keys
            .iter()
            .zip(overrides)
            .fold(Default::default(), |image, (key, value)| with_config(image, "g", key, value));
        let effective_settings =
            DeliverySettings::for_group(&"g".into(), &Config::from_overrides(settings).unwrap(), &image);
        (effective_settings.delivery_count_limit, effective_settings.lock_ms, effective_settings.max_locks)
    };

    let defaults = [
        ("group.share.delivery.count.limit", "4"),
        ("group.share.record.lock.duration.ms", "20000"),
        ("group.share.partition.max.record.locks", "300"),
    ];
    assert_eq!((read(&[], &[]), read(&defaults, &[])), ((5, 30_000, 2_000), (4, 20_000, 300)));
    assert_eq!(read(&defaults, &["7", "40000", "500"]), (7, 40_000, 500));

    let minimums = [
        ("group.share.min.delivery.count.limit", "3"),
        ("group.share.min.record.lock.duration.ms", "2000"),
        ("group.share.min.partition.max.record.locks", "200"),
    ];
    assert_eq!(read(&minimums, &["1", "1", "1"]), (3, 2_000, 200));

    let maximums = [
        ("group.share.max.delivery.count.limit", "6"),
        ("group.share.max.record.lock.duration.ms", "31000"),
        ("group.share.max.partition.max.record.locks", "2100"),
    ];
    assert_eq!(read(&maximums, &["99", "99000", "9900"]), (6, 31_000, 2_100));
}

#[test]
fn group_configs_set_the_isolation_level_and_lock_renewal() {
    let image = with_config(Default::default(), "g", "share.isolation.level", "read_committed");
    let image = with_config(image, "g", "share.renew.acknowledge.enable", "false");
    let defaults = default_settings();
    let overrides = DeliverySettings::for_group(&"g".into(), &Config::default_single_node(), &image);
    assert_eq!(
        [
            defaults.reads_committed,
            defaults.allows_renewal,
            overrides.reads_committed,
            overrides.allows_renewal
        ],
        [false, true, true, false]
    );
}

#[test]
fn the_read_range_extends_past_acquired_records() {
    let mut fixture = Fixture::new(3);
    fixture.fetch("a", 20);
    fixture.acknowledge("a", &[(1, 1, Release)]).unwrap();
    assert_eq!([fixture.partition.offsets_to_read(1, 1), fixture.partition.offsets_to_read(1, 3)], [1, 21]);
}
