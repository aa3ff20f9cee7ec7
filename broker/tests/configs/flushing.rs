//! Flushes and checkpoints.

use std::time::Duration;

use crate::common::now_ms;
use crate::configs::topic::{
    ConfigPairs, FAST_RETENTION_CHECKS, HOUR, TestTopic, config_cases, record, until, wait_for_initial_tasks,
};

/// Observes flushes through the recovery point, which is the end of the flushed data.
#[tokio::test(flavor = "multi_thread")]
async fn a_log_is_flushed_as_often_as_configured() {
    let checkpoints = [
        ("log.flush.offset.checkpoint.interval.ms", "20"),
        ("replica.high.watermark.checkpoint.interval.ms", "20"),
        ("log.initial.task.delay.ms", "0"),
    ];
    let mut cases = config_cases("log.flush.interval.messages", "flush.messages", "1").to_vec();
    let scheduler = ("log.flush.scheduler.interval.ms", "20");
    // If unset, the flush interval defaults to the scheduler interval.
    for (mut broker, topic, is_set) in config_cases("log.flush.interval.ms", "flush.ms", "3600000") {
        broker.push(scheduler);
        cases.push((broker, topic, !is_set));
    }
    cases.push((vec![scheduler], vec![], true));
    cases.push((vec![("ottla.log.flush.bytes", "1")], vec![], true));

    for (mut broker, topic, is_set) in cases {
        broker.extend(checkpoints);
        let mut topic = TestTopic::new(&broker, &topic).await;
        topic.produce_all([record(now_ms(), 1)]).await;

        let flushed = || topic.has_checkpoint("recovery-point-offset-checkpoint", 1);
        if is_set {
            until("flushed", flushed).await;
        } else {
            until("high watermark", || topic.has_checkpoint("replication-offset-checkpoint", 1)).await;
            assert!(!flushed(), "{broker:?}");
        }
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn checkpoints_are_written_as_often_as_configured() {
    for (key, file) in [
        ("log.flush.offset.checkpoint.interval.ms", "recovery-point-offset-checkpoint"),
        ("log.flush.start.offset.checkpoint.interval.ms", "log-start-offset-checkpoint"),
        ("replica.high.watermark.checkpoint.interval.ms", "replication-offset-checkpoint"),
    ] {
        for often in [true, false] {
            let mut broker: ConfigPairs<'_> = vec![
                ("log.flush.offset.checkpoint.interval.ms", "20"),
                ("log.flush.start.offset.checkpoint.interval.ms", "20"),
                ("replica.high.watermark.checkpoint.interval.ms", "20"),
                ("log.flush.interval.messages", "1"),
                ("log.retention.ms", "1000"),
            ];
            broker.extend(FAST_RETENTION_CHECKS);
            if !often {
                broker.push((key, "3600000"));
            }

            let mut topic = TestTopic::new(&broker, &[]).await;
            wait_for_initial_tasks().await;
            topic.produce_all([record(now_ms() - HOUR, 1)]).await;
            topic.wait_for_log_start(1).await;

            let other = match file {
                "replication-offset-checkpoint" => "recovery-point-offset-checkpoint",
                _ => "replication-offset-checkpoint",
            };
            until("the other checkpoint", || topic.has_checkpoint(other, 1)).await;
            if often {
                until(file, || topic.has_checkpoint(file, 1)).await;
            } else {
                if file == "replication-offset-checkpoint" {
                    // Longer than the default.
                    tokio::time::sleep(Duration::from_secs(6)).await;
                }
                assert!(!topic.has_checkpoint(file, 1), "{file}");
            }
            topic.node.stop().await;
        }
    }
}
