//! A rolled segment is damaged on disk while the broker runs.

use std::os::unix::fs::FileExt as _;

use ottla_wire::ErrorCode;

use crate::common::{TestNode, batch, values};
use crate::metrics::scrape;

#[tokio::test(flavor = "multi_thread")]
async fn damage_is_refused_and_counted_and_the_rest_is_served() {
    let node = TestNode::start().await;
    let (mut client, value) = (node.client().await, "x".repeat(400_000));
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
