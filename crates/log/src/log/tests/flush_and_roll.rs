//! When a log flushes, and when it rolls a segment.

use super::*;

#[test]
fn size_triggered_flushes_are_staggered_across_logs() {
    let fixture = Fixture::with(|config| config.flush_bytes = 10_000);
    let appended_until_due = |name: String| {
        let path = fixture.dir.path().join(name);
        let options = LogOpenOptions::default();
        let mut log =
            Log::open(path, fixture.config.clone(), Arc::new(StdDisk), options, fixture.now).unwrap();
        let mut until_due = || {
            let mut bytes = 0;
            while !log.should_flush(fixture.now) {
                bytes += fixture.append(&mut log, 1).size;
            }
            log.flush(fixture.now).unwrap();
            bytes
        };
        (until_due(), until_due())
    };

    let due: Vec<_> = (0..20).map(|index| appended_until_due(format!("t-{index}"))).collect();
    assert!(due.iter().all(|(_, second)| (10_000..11_000).contains(second)), "{due:?}");
    assert!(
        due.iter().any(|(first, _)| *first < 5_000) && due.iter().any(|(first, _)| *first > 5_000),
        "{due:?}"
    );
}

#[test]
fn flushes_are_triggered_by_count_age_and_rolled_segments() {
    let fixture = Fixture::with(|config| (config.flush_messages, config.flush_ms) = (10, 1000));
    let mut log = fixture.open_without_checkpoints();
    assert!(!log.should_flush(TimestampMs(i64::MAX)), "nothing to flush");

    fixture.append(&mut log, 9);
    assert!(!log.should_flush(fixture.now));
    assert!(log.should_flush(TimestampMs(fixture.now.0 + 1000)));
    assert!(log.should_flush(TimestampMs(fixture.now.0 - 3_600_000)), "the clock has stepped back");
    fixture.append(&mut log, 1);
    assert!(log.should_flush(fixture.now));

    let flush = log.prepare_flush().unwrap();
    fixture.append(&mut log, 1);
    let result = flush.run();
    log.complete_flush(&flush, result, fixture.now).unwrap();
    assert_eq!(log.recovery_point(), Offset(10), "concurrent appends are not marked durable");

    log.roll(fixture.now).unwrap();
    assert!(log.should_flush(fixture.now), "a rolled segment");
    log.flush(fixture.now).unwrap();
    assert_eq!(log.recovery_point(), Offset(11));
    assert!(!log.should_flush(fixture.now));

    let flush = log.prepare_flush().unwrap();
    log.truncate_to(Offset(9), fixture.now).unwrap();
    let end = fixture.append(&mut log, 5).base_offset;
    log.complete_flush(&flush, flush.run(), fixture.now).unwrap();
    assert!(log.recovery_point() <= end, "a flush from before a truncation is ignored");
}

#[test]
fn segments_roll_by_time_and_offset_distance() {
    let fixture = Fixture::with(|config| config.segment_ms = 1000);
    let mut log = fixture.open_without_checkpoints();
    for timestamp in [0, 1000, 1001, 1500] {
        fixture.append_raw(&mut log, batch(1, 10, timestamp));
    }
    assert_eq!(log.segments.keys().map(|b| b.0).collect::<Vec<_>>(), [0, 2]);

    let distant_offset = 4 + i64::from(i32::MAX) + 1;
    let mut builder = BatchBuilder::new(distant_offset).leader_epoch(4);
    builder.push(Record { timestamp: 1501, ..Record::default() });
    log.append_as_follower(builder.build(), fixture.now).unwrap();
    assert_eq!(log.segments.keys().map(|b| b.0).collect::<Vec<_>>(), [0, 2, distant_offset]);
    assert_eq!(log.recovery_point(), Offset(4), "below a gap everything is durable");
    assert_eq!(all_base_offsets(&log), [0, 1, 2, 3, distant_offset]);
}
