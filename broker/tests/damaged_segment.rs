//! Corrupt or missing segment files, and the `ottla_log_failed_reads` metric that reports them.

use std::os::unix::fs::FileExt as _;
use std::time::{Duration, Instant};

use ottla_wire::ErrorCode;
use ottla_wire::messages::{FindCoordinatorRequest, InitProducerIdRequest};

use crate::common::{TEST_TIMEOUT, TestNode, batch, values};
use crate::metrics::scrape;
use crate::transactions::has_succeeded;

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_batch_is_counted_as_a_failed_read_and_other_batches_are_served() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    let value = "x".repeat(400_000);
    for (topic, position, was_read) in [("header", 0, false), ("read", 0, true), ("body", 1_000, false)] {
        client.create_topic(topic, 1, &[("segment.bytes", "1048576")]).await;
        for _ in 0..3 {
            client.produce(topic, 0, batch(&[&value], None)).await;
        }
        if was_read {
            assert_eq!(client.fetch(topic, 0, 0).await.error_code, 0);
            assert_eq!(client.fetch(topic, 0, 1).await.error_code, 0);
        }

        let segment = node.node.broker().config.log_dirs[0].join(format!("{topic}-0/{:020}.log", 0));
        std::fs::File::options()
            .write(true)
            .open(segment)
            .unwrap()
            .write_all_at(&[0; 4096], position)
            .unwrap();

        assert_eq!(client.fetch(topic, 0, 0).await.error_code, ErrorCode::CorruptMessage.code(), "{topic}");
        assert!(
            scrape(&node).await
                [&format!("ottla_log_failed_reads_total{{topic=\"{topic}\",partition=\"0\"}}")]
                > 0.0
        );
        let partition = node.node.broker().find_partition(topic, 0).unwrap();
        assert_eq!(partition.offset_for_timestamp(ottla_log::TimestampMs(0)).is_err(), position == 0);
        assert_eq!(values(&client.fetch(topic, 0, 1).await)[0].0, 1, "the directory stays online");
    }
    node.stop().await;
}

async fn failed_reads(node: &TestNode, topic: &str) -> f64 {
    let name = format!("ottla_log_failed_reads_total{{topic=\"{topic}\",partition=\"0\"}}");
    scrape(node).await.get(&name).copied().unwrap_or_default()
}

#[tokio::test(flavor = "multi_thread")]
async fn a_missing_segment_is_counted_at_startup_and_on_reads_and_other_segments_are_served() {
    let node = TestNode::start().await;
    let mut client = node.client().await;
    let value = "x".repeat(600_000);
    client.create_topic("t", 1, &[("segment.bytes", "1048576")]).await;
    for _ in 0..3 {
        client.produce("t", 0, batch(&[&value], None)).await;
    }

    let segment = node.node.broker().config.log_dirs[0].join(format!("t-0/{:020}.log", 1));
    let dir = node.stop().await;
    std::fs::remove_file(segment).unwrap();
    let node = TestNode::start_in(dir, &[]).await;

    let at_start = failed_reads(&node, "t").await;
    assert!(at_start > 0.0);
    assert_eq!(values(&node.client().await.fetch("t", 0, 1).await)[0].0, 2);
    assert!(failed_reads(&node, "t").await > at_start);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn corruption_that_stops_a_coordinator_is_counted_as_a_failed_read() {
    const TOPIC: &str = "__transaction_state";
    let settings = [("transaction.state.log.num.partitions", "1")];
    // Corrupt the records of the first batch, or its base offset.
    for position in [70, 3] {
        let node = TestNode::start_with(&settings).await;
        let mut client = node.client().await;
        for id in ["a", "b"] {
            let find = FindCoordinatorRequest { key: id.into(), key_type: 1, ..Default::default() };
            let init = InitProducerIdRequest {
                transactional_id: Some(id.into()),
                transaction_timeout_ms: 60_000,
                ..Default::default()
            };
            let began = Instant::now();
            while !has_succeeded(client.call(&find, 2).await.error_code)
                || !has_succeeded(client.call(&init, 4).await.error_code)
            {
                assert!(began.elapsed() < TEST_TIMEOUT, "no coordinator");
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        }

        let segment = node.node.broker().config.log_dirs[0].join(format!("{TOPIC}-0/{:020}.log", 0));
        let dir = node.stop().await;
        std::fs::File::options().write(true).open(segment).unwrap().write_all_at(b"oops", position).unwrap();
        let node = TestNode::start_in(dir, &settings).await;

        let began = Instant::now();
        while failed_reads(&node, TOPIC).await < 1.0 {
            assert!(began.elapsed() < TEST_TIMEOUT, "damage at position {position} is not counted");
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        node.stop().await;
    }
}
