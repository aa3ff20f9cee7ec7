//! How much the broker downloads for consumers of many remote partitions.

use super::*;
use crate::common::fetch_request;
use crate::configs::topic::record;
use crate::quotas;

const PARTITIONS: i32 = 64;
const RECORDS: i64 = 8;
const RECORD_BYTES: usize = 100_000;
const CACHE_BYTES: usize = 8 << 20;

/// Creates `t`, in which each partition has one remote segment.
async fn fill(client: &mut Client, partitions: i32) {
    client.create_topic("t", partitions, &[]).await;
    for partition in 0..partitions {
        for _ in 0..RECORDS {
            assert_eq!(client.produce("t", partition, record(1, RECORD_BYTES)).await.error_code, 0);
        }
    }

    set_configs(client, TOPIC, "t", &[ENABLED, ("local.retention.ms", "1000")]).await;
    for partition in 0..partitions {
        client.until_offset("t", partition, EARLIEST_LOCAL, RECORDS).await;
    }
}

/// Fetches once from these partitions and offsets, and advances them. Returns the bytes of the values.
async fn poll(client: &mut Client, positions: &mut [(i32, i64)]) -> usize {
    let mut request = fetch_many(positions.iter().map(|&(partition, offset)| ("t", partition, offset)));
    request.topics.iter_mut().for_each(|topic| topic.partitions[0].partition_max_bytes = 250_000);

    let mut bytes = 0;
    for (row, (partition, next)) in client.fetch_partitions(&request).await.iter().zip(positions) {
        assert_eq!((row.partition_index, row.error_code), (*partition, 0));
        for (offset, value) in values(row) {
            assert_eq!(offset, *next);
            *next += 1;
            bytes += value.len();
        }
    }
    bytes
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_and_fast_consumers_of_64_partitions_download_what_they_consume() {
    let store = S3Mock::start().await;
    let cache = CACHE_BYTES.to_string();
    let (node, mut client) = start(&store.settings(&[("ottla.remote.cache.bytes", &cache)])).await;
    fill(&mut client, PARTITIONS).await;

    // The Java client moves partitions with records to the end, and librdkafka rotates by one.
    for moves_to_end in [true, false] {
        let mut positions: Vec<(i32, i64)> = (0..PARTITIONS).map(|partition| (partition, 0)).collect();
        let mut pauses = std::iter::repeat_n(Duration::from_millis(1400), 3);
        let mut consumed = 0;
        let before = store.downloaded_bytes();
        let began = Instant::now();

        while !positions.is_empty() {
            let previous = positions.clone();
            consumed += poll(&mut client, &mut positions).await;
            if moves_to_end {
                positions.sort_by_key(|position| !previous.contains(position));
            } else {
                positions.rotate_left(1);
            }
            positions.retain(|(_, offset)| *offset < RECORDS);
            sleep(pauses.next().unwrap_or_default()).await;

            let downloaded = store.downloaded_bytes() - before;
            assert!(downloaded <= consumed * 3 / 2 + CACHE_BYTES, "{downloaded} bytes for {consumed}");
            assert!(began.elapsed() < 4 * TEST_TIMEOUT, "{positions:?} are left");
        }
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn parallel_reads_take_at_most_a_second_of_the_fetch_quota() {
    let store = S3Mock::start().await;
    let quota = ("remote.log.manager.fetch.max.bytes.per.second", "2500000");
    let (node, mut client) = start(&store.settings(&[quota, ("remote.fetch.max.wait.ms", "20")])).await;
    fill(&mut client, 6).await;

    store.hold(Operation::Read);
    client.fetch_partitions(&fetch_many((0..6).map(|partition| ("t", partition, 0)))).await;
    client.fetch("t", 5, 0).await;
    assert_eq!(storage(&node.node).pending_reads(), 2);

    store.release();
    assert_eq!(values(&client.next_records(&fetch_request("t", 5, 0)).await)[0].0, 0);
    node.stop().await;
}

async fn limit_consumers(node: &TestNode, value: f64) {
    let mut client = node.client().await;
    let altered =
        quotas::alter_quota(&mut client, &[("client-id", None)], "consumer_byte_rate", Some(value)).await;
    assert_eq!(altered.0, ErrorCode::None);
}

#[tokio::test(flavor = "multi_thread")]
async fn the_download_of_a_throttled_fetch_is_reused_by_the_next_fetch() {
    let store = DirectoryBackend::new();
    let (node, mut client) =
        start_filled(&store.settings(&[("remote.fetch.max.wait.ms", "600000")]), 2).await;
    limit_consumers(&node, 60.0).await;
    let throttled = client.call(&fetch_request("t", 0, 0), 12).await;
    assert!(throttled.throttle_time_ms > 0 && throttled.responses.is_empty());

    limit_consumers(&node, 1e9).await;
    client.assert_reads(0..1).await;
    assert_eq!(topic_metric(&node.node, "remotefetchrequests_total").await, Some(1.0));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_is_kept_until_its_consumer_disconnects() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[("remote.fetch.max.wait.ms", "20")]), 2).await;
    store.hold(Operation::Read);
    client.fetch("t", 0, 0).await;
    store.release();
    until("the download ends", || storage(&node.node).pending_reads() == 0).await;

    sleep(Duration::from_millis(1500)).await;
    assert!(storage(&node.node).undelivered_bytes() > 0);

    drop(client);
    until("the result is dropped", || storage(&node.node).undelivered_bytes() == 0).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_fixed_partition_order_does_not_starve_the_last_partition() {
    let store = DirectoryBackend::new();
    let cache = CACHE_BYTES.to_string();
    let (node, mut client) = start(&store.settings(&[("ottla.remote.cache.bytes", &cache)])).await;
    fill(&mut client, 12).await;

    // The offsets stay at 0, so the first partitions never catch up.
    let is_served = async || {
        let mut positions: Vec<(i32, i64)> = (0..12).map(|partition| (partition, 0)).collect();
        poll(&mut client, &mut positions).await;
        positions[11].1 > 0
    };
    until_eq("whether the last partition is served", true, is_served).await;
    node.stop().await;
}
