//! The properties that limit the memory, time, concurrency and bandwidth of tiered storage.

use ottla_wire::messages::{FetchRequest, ListOffsetsRequest};

use super::*;
use crate::common::fetch_request;
use crate::configs::topic::record;

#[tokio::test(flavor = "multi_thread")]
async fn the_block_cache_stays_within_its_limit() {
    let peak_while_reading = async |node: &TestNode| {
        let mut client = node.client().await;
        let mut peak = 0;
        client.until_offset("t", 0, EARLIEST_LOCAL, 12).await;
        for offset in 0..12 {
            assert_eq!(values(&client.next_records(&fetch_request("t", 0, offset)).await)[0].0, offset);
            peak = peak.max(storage(&node.node).cached_bytes());
        }
        peak
    };

    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[])).await;
    client
        .create_topic("t", 1, &[ENABLED, ("segment.bytes", "4000000"), ("local.retention.bytes", "1")])
        .await;
    for _ in 0..13 {
        assert_eq!(client.produce("t", 0, record(1, 900_000)).await.error_code, 0);
    }

    let by_default = peak_while_reading(&node).await;
    let node = node.restart(&store.settings(&[("ottla.remote.cache.bytes", "8388608")])).await;
    let limited = peak_while_reading(&node).await;
    assert!(limited <= 8 << 20 && by_default > 8 << 20, "{limited} bytes, and {by_default} by default");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn remote_reads_time_out() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[("remote.fetch.max.wait.ms", "800")]), 2).await;
    store.hold(Operation::Read);
    let began = Instant::now();
    let rows =
        client.fetch_partitions(&FetchRequest { max_wait_ms: 600_000, ..fetch_request("t", 0, 0) }).await;
    assert_eq!((rows[0].error_code, values(&rows[0]), rows[0].high_watermark), (0, vec![], 2));
    assert!(began.elapsed() >= Duration::from_millis(800), "{:?}", began.elapsed());

    // The default of 30 seconds is longer than the client waits.
    let with_timeout = ListOffsetsRequest { timeout_ms: 50, ..list_request("t", 0, 0) };
    let response = client.call(&with_timeout, 11).await;
    assert_eq!(response.topics[0].partitions[0].error_code, ErrorCode::RequestTimedOut.code());
    set_configs(&mut client, BROKER, "", &[("remote.list.offsets.request.timeout.ms", "50")]).await;
    assert_eq!(client.offset("t", 0, 0).await, Err(ErrorCode::RequestTimedOut));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn store_concurrency_is_limited() {
    let store = S3Mock::start().await;
    let assert_in_flight = async |operation, limit| {
        until_eq(&format!("{operation:?} concurrency"), limit, async || store.request_count(operation, ""))
            .await;
        let_tasks_run().await;
        assert_eq!(store.request_count(operation, ""), limit, "{operation:?}");
        store.release();
    };
    let settings = store.settings(&[
        ("remote.log.manager.copier.thread.pool.size", "2"),
        ("remote.log.reader.threads", "3"),
        ("remote.log.reader.max.pending.tasks", "1"),
        ("remote.log.manager.expiration.thread.pool.size", "4"),
        ("remote.fetch.max.wait.ms", "20"),
    ]);
    let (node, mut client) = start(&settings).await;
    store.hold(Operation::Upload);
    client.create_topic("t", 6, &TIERED).await;
    for partition in 0..6 {
        client.append("t", partition, 0..2).await;
    }
    assert_in_flight(Operation::Upload, 2).await;
    for partition in 0..6 {
        client.until_offset("t", partition, EARLIEST_LOCAL, 1).await;
    }

    store.hold(Operation::Read);
    client.fetch_partitions(&fetch_many((0..6).map(|partition| ("t", partition, 0)))).await;
    assert_eq!(scrape_node(&node.node).await["ottla_remote_pending_reads"], 4.0);
    assert_in_flight(Operation::Read, 3).await;
    assert_eq!(values(&client.next_records(&fetch_request("t", 5, 0)).await), expected_records(0..1));

    store.hold(Operation::Delete);
    set_configs(&mut client, TOPIC, "t", &[("retention.bytes", "1")]).await;
    assert_in_flight(Operation::Delete, 4).await;
    until("all segments expire", || store.segment_objects() == 0).await;
    node.stop().await;
}

/// At one byte per second, one segment passes per window. With the default window, three would take longer
/// than the test waits.
#[tokio::test(flavor = "multi_thread")]
async fn quotas_limit_uploads_and_remote_reads() {
    let windows = [("1", "1"), ("300", "1"), ("1", "300")];
    let cases =
        ["copy", "fetch"].into_iter().flat_map(|kind| windows.map(|window| check_quota(kind, window)));
    futures::future::join_all(cases).await;
}

async fn check_quota(kind: &str, window: (&str, &str)) {
    let [rate, samples, seconds] = ["max.bytes.per.second", "quota.window.num", "quota.window.size.seconds"]
        .map(|suffix| format!("remote.log.manager.{kind}.{suffix}"));
    let store = S3Mock::start().await;
    let settings =
        [(&*rate, "1"), (&samples, window.0), (&seconds, window.1), ("remote.fetch.max.wait.ms", "50")];
    let (node, mut client) = start(&store.settings(&settings)).await;
    client.create_topic("t", 1, &TIERED).await;
    client.append("t", 0, 0..4).await;
    if kind == "fetch" {
        client.until_offset("t", 0, EARLIEST_LOCAL, 3).await;
    }

    let what = format!("the {kind} progress with the window {window:?}");
    let mut read = 0;
    let mut progress = async || {
        if kind == "copy" {
            return client.offset("t", 0, LATEST_TIERED).await.unwrap() + 1;
        }
        read += i64::from(!values(&client.fetch("t", 0, read).await).is_empty());
        read
    };

    if window != ("1", "1") {
        until_eq(&what, 1, &mut progress).await;
        sleep(Duration::from_millis(1500)).await;
        assert_eq!(progress().await, 1, "{what}");
        set_configs(&mut node.client().await, BROKER, "", &[(&rate, "1000000")]).await;
    }
    until_eq(&what, 3, progress).await;
    node.stop().await;
}
