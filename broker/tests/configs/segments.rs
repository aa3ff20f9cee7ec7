//! Segments and their indexes.

use crate::common::now_ms;
use crate::configs::topic::{DAY, HOUR, TestTopic, config_cases, files_in, record};

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_rolled_at_the_configured_size() {
    for (broker, topic, is_set) in config_cases("log.segment.bytes", "segment.bytes", "1048576") {
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.produce_all((0..5).map(|_| record(now_ms(), 400_000))).await;
        assert_eq!(topic.files(".log").len(), if is_set { 3 } else { 1 }, "{broker:?}");
        topic.node.stop().await;
    }

    let mut topic = TestTopic::new(&[], &[("internal.segment.bytes", "200")]).await;
    topic.produce_all((0..3).map(|_| record(now_ms(), 100))).await;
    assert_eq!(topic.files(".log").len(), 3);
    topic.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_segment_is_rolled_at_the_configured_age() {
    let hour = HOUR.to_string();
    let mut cases = config_cases("log.roll.ms", "segment.ms", &hour).to_vec();
    cases.push((vec![("log.roll.hours", "1")], vec![], true));

    for (broker, topic, is_set) in cases {
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.produce_all([record(now_ms() - 2 * HOUR, 1), record(now_ms(), 1)]).await;
        assert_eq!(topic.files(".log").len(), if is_set { 2 } else { 1 }, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn jitter_rolls_a_segment_earlier() {
    let week = (7 * DAY).to_string();
    let mut cases = config_cases("log.roll.jitter.ms", "segment.jitter.ms", &week).to_vec();
    cases.push((vec![("log.roll.jitter.hours", "168")], vec![], true));

    for (broker, topic, is_set) in cases {
        let mut topic = TestTopic::new(&broker, &topic).await;
        // The records are less than a week apart, so only the jitter can cause a roll. A segment's jitter is
        // deterministic.
        topic.produce_all([record(now_ms() - 7 * DAY + HOUR, 1), record(now_ms(), 1)]).await;
        assert_eq!(topic.files(".log").len(), if is_set { 2 } else { 1 }, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_index_interval_is_configurable() {
    for (broker, topic, is_set) in config_cases("log.index.interval.bytes", "index.interval.bytes", "0") {
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.produce_all((0..5).map(|_| record(now_ms(), 10))).await;
        let dir = topic.node.stop().await;
        let index = files_in(&dir.path().join("data/t-0"), ".index").remove(0);
        assert_eq!(std::fs::metadata(index).unwrap().len() > 0, is_set, "{broker:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_full_index_rolls_the_segment() {
    for (mut broker, topic, is_set) in config_cases("log.index.size.max.bytes", "segment.index.bytes", "24") {
        broker.push(("log.index.interval.bytes", "0"));
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.produce_all((0..9).map(|_| record(now_ms(), 10))).await;
        assert_eq!(topic.files(".log").len() > 1, is_set, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn segments_are_preallocated_if_enabled() {
    use std::os::unix::fs::MetadataExt as _;
    for (mut broker, topic, is_set) in config_cases("log.preallocate", "preallocate", "true") {
        broker.push(("log.segment.bytes", "1048576"));
        let mut topic = TestTopic::new(&broker, &topic).await;
        // The second record starts a new segment, which is created after all properties have been set.
        topic.produce_all([record(now_ms(), 600_000), record(now_ms(), 600_000)]).await;

        let takes_full_size = |path| {
            let file = std::fs::metadata(path).unwrap();
            file.len().max(file.blocks() * 512) >= 1_048_576
        };
        let mut files = topic.files(".log");
        files.sort();
        assert_eq!(Vec::from_iter(files.iter().map(takes_full_size)), [false, is_set], "{broker:?}");
        topic.node.stop().await;
    }
}
