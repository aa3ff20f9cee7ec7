//! Retention, and the removal of deleted segment files.

use std::time::Duration;

use ottla_wire::ErrorCode;

use crate::common::{batch, now_ms};
use crate::configs::topic::{
    FAST_RETENTION_CHECKS, HOUR, TestTopic, config_cases, record, until, wait_for_initial_tasks,
};

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_after_the_retention_time() {
    let hour = HOUR.to_string();
    let mut cases = config_cases("log.retention.ms", "retention.ms", &hour).to_vec();
    cases.push((vec![("log.retention.minutes", "60")], vec![], true));
    cases.push((vec![("log.retention.hours", "1")], vec![], true));

    for (mut broker, topic, is_set) in cases {
        broker.extend(FAST_RETENTION_CHECKS);
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.client.create_topic("gone", 1, &[("retention.ms", &hour)]).await;

        let old = now_ms() - 2 * HOUR;
        topic.produce_all([record(old, 1)]).await;
        topic.client.produce("gone", 0, record(old, 1)).await;
        assert_first_record_deleted(&mut topic, is_set).await;
        topic.node.stop().await;
    }
}

/// Asserts whether retention deletes the first record. If it should not, this waits for the deletion in the
/// control topic `gone`, which shows that the retention check has run.
async fn assert_first_record_deleted(topic: &mut TestTopic, expected: bool) {
    if expected {
        topic.wait_for_log_start(1).await;
        return;
    }

    while topic.client.list_offset("gone", 0, -2).await == 0 {
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
    assert_eq!(topic.log_start_offset().await, 0);
}

#[tokio::test(flavor = "multi_thread")]
async fn records_are_deleted_above_the_retention_size() {
    for (mut broker, topic, is_set) in config_cases("log.retention.bytes", "retention.bytes", "700000") {
        broker.extend(FAST_RETENTION_CHECKS);
        broker.push(("log.segment.bytes", "1048576"));
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.client.create_topic("gone", 1, &[("retention.ms", "1")]).await;

        topic.produce_all((0..3).map(|_| record(now_ms(), 600_000))).await;
        topic.client.produce("gone", 0, record(now_ms() - HOUR, 1)).await;
        assert_first_record_deleted(&mut topic, is_set).await;
        topic.node.stop().await;
    }
}

/// If either delay is long, nothing is deleted although several high watermark checkpoints are written.
#[tokio::test(flavor = "multi_thread")]
async fn retention_honors_the_initial_delay_and_the_check_interval() {
    let mut topic = TestTopic::new(&FAST_RETENTION_CHECKS, &[("retention.ms", "1000")]).await;
    for end in 1..3 {
        topic.produce_all([record(now_ms() - HOUR, 1)]).await;
        topic.wait_for_log_start(end).await;
    }
    topic.node.stop().await;

    for long_delay in ["log.retention.check.interval.ms", "log.initial.task.delay.ms"] {
        let mut broker = FAST_RETENTION_CHECKS.to_vec();
        broker.extend([(long_delay, "3600000"), ("replica.high.watermark.checkpoint.interval.ms", "20")]);
        let mut topic = TestTopic::new(&broker, &[("retention.ms", "1000")]).await;
        wait_for_initial_tasks().await;

        topic.produce_all([record(now_ms() - HOUR, 1)]).await;
        until("high watermark 1", || topic.has_checkpoint("replication-offset-checkpoint", 1)).await;
        topic.produce_all([record(now_ms() - HOUR, 1)]).await;
        until("high watermark 2", || topic.has_checkpoint("replication-offset-checkpoint", 2)).await;
        assert_eq!(topic.log_start_offset().await, 0, "{long_delay}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn deleted_segment_files_are_removed_after_the_delete_delay() {
    for (broker, topic, is_set) in config_cases("log.segment.delete.delay.ms", "file.delete.delay.ms", "0") {
        let mut broker = broker;
        broker.extend(FAST_RETENTION_CHECKS);
        broker.push(("log.retention.ms", "1000"));
        let mut topic = TestTopic::new(&broker, &topic).await;

        topic.produce_all([record(now_ms() - HOUR, 1)]).await;
        topic.wait_for_log_start(1).await;
        if is_set {
            until("the files are gone", || topic.files(".deleted").is_empty()).await;
        } else {
            assert!(!topic.files(".deleted").is_empty());
        }
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_compacted_topic_needs_keys() {
    for (broker, topic, is_set) in config_cases("log.cleanup.policy", "cleanup.policy", "compact") {
        let mut topic = TestTopic::new(&broker, &topic).await;
        let expected = if is_set { ErrorCode::InvalidRecord } else { ErrorCode::None };
        assert_eq!(topic.produce(batch(&["x"], None)).await, expected, "{broker:?}");
        topic.node.stop().await;
    }
}
