//! Log cleaner properties.

use std::time::Duration;

use bytes::Bytes;
use ottla_wire::ErrorCode;
use ottla_wire::batch::{BatchBuilder, Record};

use crate::common::now_ms;
use crate::configs::topic::{ConfigPairs, HOUR, TestTopic, alter_broker, alter_topic, config_cases, until};

const SHORT_BACKOFF: (&str, &str) = ("log.cleaner.backoff.ms", "20");
const CHECKPOINT: &str = "cleaner-offset-checkpoint";

/// Any dirty log is cleaned, so a cleaner run in the middle of the test's writes is followed by another.
const ZERO_DIRTY_RATIO: (&str, &str) = ("log.cleaner.min.cleanable.ratio", "0");

/// Long enough for many cleaner runs.
const CLEANER_WAIT: Duration = Duration::from_millis(400);

fn keyed(key: &str, value: Option<&str>, timestamp: i64) -> Bytes {
    let mut builder = BatchBuilder::new(0);
    builder.push(Record {
        timestamp,
        key: Some(Bytes::copy_from_slice(key.as_bytes())),
        value: value.map(|value| Bytes::copy_from_slice(value.as_bytes())),
        ..Default::default()
    });
    builder.build()
}

async fn compacted_topic(broker: &[(&str, &str)], topic: &[(&str, &str)]) -> TestTopic {
    // Each batch gets its own segment, so that all but the last can be cleaned.
    let mut configs = vec![("cleanup.policy", "compact"), ("internal.segment.bytes", "150")];
    configs.extend_from_slice(topic);
    let mut broker = broker.to_vec();
    if !broker.iter().any(|(key, _)| *key == SHORT_BACKOFF.0) {
        broker.push(SHORT_BACKOFF);
    }

    TestTopic::new(&broker, &configs).await
}

impl TestTopic {
    /// Produces `count` records with the same key, then one with a different key.
    async fn overwrite(&mut self, count: usize, timestamp: i64) {
        self.produce_all((0..count).map(|i| keyed("k", Some(&format!("{i:0>50}")), timestamp))).await;
        self.produce_all([keyed("last", Some(&"x".repeat(50)), timestamp)]).await;
    }

    fn contains(&self, text: &str) -> bool {
        let files = self.files(".log");
        files.iter().any(|file| {
            let raw = std::fs::read(file).unwrap_or_default();
            raw.windows(text.len()).any(|window| window == text.as_bytes())
        })
    }

    async fn until_cleaned(&self, end: i64) {
        until(&format!("cleaned up to {end}"), || self.has_checkpoint(CHECKPOINT, end)).await;
    }

    async fn assert_stays_uncleaned(&self) {
        tokio::time::sleep(CLEANER_WAIT).await;
        assert!(self.files(".log").len() > 5 && !self.data_dir().join(CHECKPOINT).exists(), "cleaned");
    }
}

/// Writes ten records with the same key for each case. A case consists of the broker config, the topic
/// config, and whether the records should be compacted.
async fn assert_cleaning(
    cases: impl IntoIterator<Item = (ConfigPairs<'_>, ConfigPairs<'_>, bool)>,
    extra_config: &[(&str, &str)],
    timestamp: i64,
) {
    for (mut broker, topic, cleaned) in cases {
        broker.extend_from_slice(extra_config);
        let mut topic = compacted_topic(&broker, &topic).await;
        topic.overwrite(10, timestamp).await;

        if cleaned {
            topic.until_cleaned(10).await;
            assert!(topic.contains(&format!("{:0>50}", 9)) && !topic.contains(&format!("{:0>50}", 8)));
        } else {
            topic.assert_stays_uncleaned().await;
        }
        topic.node.stop().await;
    }
}

fn invert_cases<'a>(
    cases: [(ConfigPairs<'a>, ConfigPairs<'a>, bool); 4],
) -> impl Iterator<Item = (ConfigPairs<'a>, ConfigPairs<'a>, bool)> {
    cases.into_iter().map(|(broker, topic, is_set)| (broker, topic, !is_set))
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_cleaned_only_if_the_cleaner_is_enabled() {
    let cases = [
        (vec![("log.cleaner.enable", "false")], vec![], false),
        (vec![("log.cleaner.enable", "true")], vec![], true),
    ];
    assert_cleaning(cases, &[ZERO_DIRTY_RATIO], now_ms()).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cleaner_waits_for_the_configured_backoff() {
    let mut topic = compacted_topic(&[("log.cleaner.backoff.ms", "3600000"), ZERO_DIRTY_RATIO], &[]).await;
    tokio::time::sleep(CLEANER_WAIT).await;
    topic.overwrite(10, now_ms()).await;
    topic.assert_stays_uncleaned().await;

    alter_broker(&mut topic.client, "", SHORT_BACKOFF.0, Some(SHORT_BACKOFF.1)).await.unwrap();
    topic.until_cleaned(10).await;
    topic.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn logs_are_cleaned_only_above_the_min_dirty_ratio() {
    for (broker, topic, is_set) in
        config_cases("log.cleaner.min.cleanable.ratio", "min.cleanable.dirty.ratio", "1")
    {
        let mut topic = compacted_topic(&broker, &topic).await;
        topic.overwrite(10, now_ms()).await;

        if is_set {
            topic.assert_stays_uncleaned().await;
        } else {
            until("a cleaning", || topic.data_dir().join(CHECKPOINT).exists()).await;
        }
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn records_within_the_min_compaction_lag_are_not_cleaned() {
    let lag = HOUR.to_string();
    let cases =
        || invert_cases(config_cases("log.cleaner.min.compaction.lag.ms", "min.compaction.lag.ms", &lag));
    assert_cleaning(cases(), &[ZERO_DIRTY_RATIO], now_ms()).await;
    assert_cleaning(
        [(vec![], vec![("min.compaction.lag.ms", &*lag)], true)],
        &[ZERO_DIRTY_RATIO],
        now_ms() - 2 * HOUR,
    )
    .await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_max_compaction_lag_forces_cleaning() {
    let lag = HOUR.to_string();
    let cases = config_cases("log.cleaner.max.compaction.lag.ms", "max.compaction.lag.ms", &lag);
    assert_cleaning(cases, &[("log.cleaner.min.cleanable.ratio", "1")], now_ms() - 2 * HOUR).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn tombstones_are_removed_after_the_delete_retention() {
    for (mut broker, topic, is_set) in
        config_cases("log.cleaner.delete.retention.ms", "delete.retention.ms", "0")
    {
        broker.push(ZERO_DIRTY_RATIO);
        let mut topic = compacted_topic(&broker, &topic).await;
        topic
            .produce_all([keyed("gone-key", Some("value"), now_ms()), keyed("gone-key", None, now_ms())])
            .await;

        for round in 1..4 {
            topic.overwrite(3, now_ms()).await;
            topic.until_cleaned(1 + round * 4).await;
        }

        if is_set {
            until("the tombstone is removed", || !topic.contains("gone-key")).await;
        } else {
            assert!(topic.contains("gone-key") && !topic.contains("value"));
        }
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_dedupe_buffer_size_limits_the_offset_map() {
    // The map has ten slots and fills nine, so each run cleans nine keys, as long as most of the log is
    // dirty.
    for (broker, all_keys_fit) in [(vec![("log.cleaner.dedupe.buffer.size", "240")], false), (vec![], true)] {
        let mut topic = compacted_topic(&broker, &[]).await;
        let batches: Vec<_> =
            (0..40).map(|i| keyed(&format!("key-{i}"), Some(&"x".repeat(50)), now_ms())).collect();
        topic.produce_all(batches).await;

        let cleaned_offset =
            |topic: &TestTopic| (18..=39).filter(|end| topic.has_checkpoint(CHECKPOINT, *end)).max();
        until("half is clean", || cleaned_offset(&topic).is_some()).await;
        tokio::time::sleep(CLEANER_WAIT).await;
        let end = cleaned_offset(&topic).unwrap();
        assert!(all_keys_fit || end < 30, "{end}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_load_factor_limits_offset_map_utilization() {
    for (broker, max_percent) in [(vec![("log.cleaner.io.buffer.load.factor", "0.3")], 30), (vec![], 90)] {
        let mut topic = compacted_topic(&broker, &[("min.cleanable.dirty.ratio", "0.9")]).await;
        let batches: Vec<_> =
            (0..40).map(|i| keyed(&format!("key-{i}"), Some(&"x".repeat(50)), now_ms())).collect();
        topic.produce_all(batches).await;

        let utilization = |topic: &TestTopic| {
            let metrics = topic.node.node.broker().cleaner.metrics();
            metrics.iter().find(|(name, ..)| name.contains("max_buffer_utilization")).unwrap().2
        };
        until("a cleaning", || utilization(&topic) > 0).await;
        let utilization = utilization(&topic);
        assert!(
            utilization <= max_percent && utilization > max_percent - 30,
            "{utilization} of {max_percent}"
        );
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn cleaner_io_is_throttled() {
    // Cleaning reads and writes a few KB, and the throttle allows an initial burst of one second's quota.
    let broker = [("log.cleaner.io.max.bytes.per.second", "100"), ZERO_DIRTY_RATIO];
    let mut topic = compacted_topic(&broker, &[]).await;
    topic.overwrite(10, now_ms()).await;
    tokio::time::sleep(Duration::from_secs(3)).await;
    assert!(!topic.has_checkpoint(CHECKPOINT, 10), "cleaned");

    alter_broker(&mut topic.client, "", "log.cleaner.io.max.bytes.per.second", Some("1000000"))
        .await
        .unwrap();
    topic.until_cleaned(10).await;
    topic.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_cleaner_thread_count_is_configurable() {
    let mut topic = compacted_topic(&[("log.cleaner.threads", "2"), ZERO_DIRTY_RATIO], &[]).await;
    let threads = |topic: &TestTopic| topic.node.node.broker().cleaner.thread_count();
    assert_eq!(threads(&topic), 2);

    for thread_count in [3, 1] {
        alter_broker(&mut topic.client, "", "log.cleaner.threads", Some(&thread_count.to_string()))
            .await
            .unwrap();
        until(&format!("{thread_count} threads"), || threads(&topic) == thread_count).await;
    }

    topic.overwrite(10, now_ms()).await;
    topic.until_cleaned(10).await;
    topic.node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_log_is_skipped_and_the_others_are_cleaned() {
    let mut topic = compacted_topic(&[ZERO_DIRTY_RATIO], &[]).await;
    let configs = [
        ("cleanup.policy", "compact"),
        ("internal.segment.bytes", "150"),
        ("min.cleanable.dirty.ratio", "1"),
    ];
    topic.client.create_topic("bad", 1, &configs).await;
    for i in 0..5 {
        let batch = keyed("k", Some(&format!("{i:0>50}")), now_ms());
        let code = topic.client.produce("bad", 0, batch).await.error_code;
        assert_eq!(ErrorCode::try_from(code).unwrap(), ErrorCode::None);
    }

    let path = topic.data_dir().join("bad-0").join("00000000000000000001.log");
    let mut raw = std::fs::read(&path).unwrap();
    let last = raw.len() - 3;
    raw[last] ^= 1;
    std::fs::write(&path, raw).unwrap();

    alter_topic(&mut topic.client, "bad", "min.cleanable.dirty.ratio", Some("0")).await.unwrap();
    let cleaner = topic.node.node.broker().cleaner.clone();
    until("a partition is uncleanable", || {
        cleaner.uncleanable().iter().any(|bad| bad.partitions == 1 && bad.bytes > 0)
    })
    .await;

    topic.overwrite(10, now_ms()).await;
    topic.until_cleaned(10).await;
    assert!(!topic.node.node.broker().partitions.directories()[0].is_offline());
    topic.node.stop().await;
}
