//! Properties for the validation and compression of produced records.

use ottla_log::CompressionLevels;
use ottla_log::compression::compress;
use ottla_wire::batch::{BatchBuilder, Compression, Record, batches};
use ottla_wire::{ErrorCode, Records};

use crate::common::{batch, now_ms};
use crate::configs::topic::{ConfigPairs, HOUR, TestTopic, config_cases, record, until};

#[tokio::test(flavor = "multi_thread")]
async fn the_batch_size_is_limited() {
    for (broker, topic, is_set) in config_cases("message.max.bytes", "max.message.bytes", "1000") {
        let mut topic = TestTopic::new(&broker, &topic).await;
        let expected = if is_set { ErrorCode::MessageTooLarge } else { ErrorCode::None };
        assert_eq!(topic.produce(record(now_ms(), 1000)).await, expected, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_decompressed_record_size_is_limited() {
    let key = "max.decompressed.message.bytes";
    let mut builder = BatchBuilder::new(0);
    builder.push(Record { timestamp: now_ms(), value: Some(vec![0; 1000].into()), ..Default::default() });
    let gzip = |body: &[u8]| compress(Compression::Gzip, CompressionLevels::default(), body);
    let batch = builder.build_with(Compression::Gzip, gzip).unwrap();

    for (broker, topic, is_set) in config_cases(key, key, "500") {
        let mut topic = TestTopic::new(&broker, &topic).await;
        let expected = if is_set { ErrorCode::InvalidRecord } else { ErrorCode::None };
        assert_eq!(topic.produce(batch.clone()).await, expected, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn the_timestamp_type_is_configurable() {
    for (broker, topic, is_set) in
        config_cases("log.message.timestamp.type", "message.timestamp.type", "LogAppendTime")
    {
        let mut topic = TestTopic::new(&broker, &topic).await;
        let produced = topic.client.produce("t", 0, record(now_ms() - HOUR, 1)).await;
        assert_eq!(produced.log_append_time_ms != -1, is_set, "{broker:?}");
        topic.node.stop().await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn timestamps_too_far_from_the_broker_clock_are_rejected() {
    let cases = [
        ("log.message.timestamp.before.max.ms", "message.timestamp.before.max.ms", -HOUR),
        ("log.message.timestamp.after.max.ms", "message.timestamp.after.max.ms", HOUR / 2),
    ];
    for (broker_key, topic_key, distance) in cases {
        for (broker, topic, is_set) in config_cases(broker_key, topic_key, "60000") {
            let mut topic = TestTopic::new(&broker, &topic).await;
            let expected = if is_set { ErrorCode::InvalidTimestamp } else { ErrorCode::None };
            assert_eq!(topic.produce(record(now_ms() + distance, 1)).await, expected, "{broker:?}");
            topic.node.stop().await;
        }
    }
}

/// Produces a text of `size` numbers, and returns the codec and size of the stored batch.
async fn stored(broker: &[(&str, &str)], topic: &[(&str, &str)], size: usize) -> (Compression, usize) {
    let mut topic = TestTopic::new(broker, topic).await;
    let mut builder = BatchBuilder::new(0);
    let text: Vec<u8> = (0..size).flat_map(|i| format!("{} ", i * i % 7919).into_bytes()).collect();
    builder.push(Record { timestamp: now_ms(), value: Some(text.into()), ..Default::default() });
    topic.produce_all([builder.build()]).await;

    let Some(Records::Bytes(bytes)) = topic.client.fetch("t", 0, 0).await.records else {
        panic!("no records")
    };
    let header = batches(&bytes).next().unwrap().unwrap().header;
    topic.node.stop().await;
    (header.compression().unwrap(), header.size_in_bytes())
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_stored_with_the_configured_codec() {
    for (broker, topic, is_set) in config_cases("compression.type", "compression.type", "lz4") {
        let expected = if is_set { Compression::Lz4 } else { Compression::None };
        assert_eq!(stored(&broker, &topic, 100).await.0, expected, "{broker:?}");
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn batches_are_compressed_at_the_configured_level() {
    for (codec, key, low_level, high_level) in
        [("gzip", "compression.gzip.level", "1", "9"), ("zstd", "compression.zstd.level", "1", "19")]
    {
        let size = async |level: &'static str, at_broker: bool| {
            let mut settings: [ConfigPairs<'_>; 2] = [vec![("compression.type", codec)], vec![]];
            settings[usize::from(!at_broker)].push((key, level));
            stored(&settings[0], &settings[1], 20_000).await.1
        };

        for at_broker in [true, false] {
            assert!(
                size(high_level, at_broker).await < size(low_level, at_broker).await,
                "{key} {at_broker}"
            );
        }
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn idle_producer_ids_expire_as_configured() {
    for (expiration, interval, expired) in
        [("50", "20", true), ("86400000", "20", false), ("50", "3600000", false)]
    {
        let broker = [
            ("producer.id.expiration.ms", expiration),
            ("producer.id.expiration.check.interval.ms", interval),
            ("replica.high.watermark.checkpoint.interval.ms", "200"),
        ];
        let mut topic = TestTopic::new(&broker, &[]).await;
        topic.produce_all([batch(&["x"], Some((1, 0, 0)))]).await;
        until("high watermark", || topic.has_checkpoint("replication-offset-checkpoint", 1)).await;

        // A sequence gap is an error only while the broker has the producer's state.
        let gap = topic.produce(batch(&["x"], Some((1, 0, 7)))).await;
        assert_eq!(gap == ErrorCode::None, expired, "{expiration} {interval}: {gap:?}");
        topic.node.stop().await;
    }
}
