//! Consumers of remote records.

use ottla_wire::Records;
use ottla_wire::batch::BatchBuilder;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::{FetchRequest, ListOffsetsRequest, ProduceRequest};

use super::*;
use crate::common::{fetch_request, only_partition, produce_request};
use crate::share_groups::Member;
use crate::{log_dir_moves, markers};

const NO_TRANSACTION_VERIFICATION: (&str, &str) = ("transaction.partition.verification.enable", "false");
/// Longer than the client waits for a response.
const LONG_WAIT: (&str, &str) = ("remote.fetch.max.wait.ms", "600000");

#[tokio::test(flavor = "multi_thread")]
async fn list_offsets_covers_both_tiers() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[])).await;
    let sizes = [ENABLED, ("internal.segment.bytes", "1500"), ("local.retention.bytes", "3000")];
    client.create_topic("t", 1, &sizes).await;
    assert_eq!(client.offset("t", 0, LATEST_TIERED).await, Ok(-1));

    client.append("t", 0, 0..9).await;
    for (at, offset) in [(LATEST_TIERED, 7), (EARLIEST_LOCAL, 4), (EARLIEST_PENDING_UPLOAD, 8), (EARLIEST, 0)]
    {
        client.until_offset("t", 0, at, offset).await;
    }

    for offset in 0..9 {
        for at in [timestamp(offset) - 1, timestamp(offset)] {
            let row = client.call(&list_request("t", 0, at), 11).await.topics.remove(0).partitions.remove(0);
            assert_eq!(
                (row.error_code, row.offset, row.timestamp, row.leader_epoch),
                (0, offset, timestamp(offset), 0)
            );
        }
    }
    assert_eq!(client.offset("t", 0, timestamp(9)).await, Ok(-1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_download_outlives_the_fetch_that_timed_out() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[("remote.fetch.max.wait.ms", "20")]), 2).await;

    store.hold(Operation::Read);
    for _ in 0..3 {
        let row = node.client().await.fetch("t", 0, 0).await;
        assert_eq!((row.error_code, values(&row)), (0, vec![]));
    }

    store.release();
    until("the download ends", || storage(&node.node).pending_reads() == 0).await;
    store.hold(Operation::Read);
    assert_eq!(values(&client.fetch("t", 0, 0).await), expected_records(0..1));
    assert_eq!([".rsm-manifest", ".log"].map(|suffix| store.request_count(Operation::Read, suffix)), [1, 1]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn fifty_remote_partitions_and_a_local_one_progress_within_max_bytes() {
    let store = S3Mock::start().await;
    let (node, mut client) = start(&store.settings(&[LONG_WAIT])).await;
    client.create_topic("t", 51, &TIERED).await;
    client.append("t", 50, 0..1).await;
    for partition in 0..50 {
        client.append("t", partition, 0..2).await;
    }
    for partition in 0..50 {
        client.until_offset("t", partition, EARLIEST_LOCAL, 1).await;
    }

    store.hold(Operation::Read);
    let mut unread: Vec<_> = (0..=50).collect();
    let mut rounds = 0;
    while !unread.is_empty() {
        let request =
            FetchRequest { max_bytes: 5000, ..fetch_many(unread.iter().map(|index| ("t", *index, 0))) };
        let rows = client.fetch_partitions(&request).await;
        let bytes: usize = rows.iter().flat_map(|row| &row.records).map(Records::len).sum();
        assert!((1..=5000).contains(&bytes), "{bytes} bytes");
        for row in rows.iter().filter(|row| row.error_code != 0 || !values(row).is_empty()) {
            assert_eq!((row.error_code, values(row)), (0, expected_records(0..1)));
            unread.retain(|index| *index != row.partition_index);
        }

        rounds += 1;
        store.release();
        until("the downloads end", || storage(&node.node).pending_reads() == 0).await;
    }

    assert_eq!(rounds, 9, "the local partition, and then seven remote ones per response");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_slow_consumer_of_a_busy_local_partition_also_advances_on_a_remote_one() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[LONG_WAIT]), 2).await;
    client.create_topic("busy", 1, &[]).await;
    let mut poll = async |offset| {
        client.append("busy", 0, offset..offset + 1).await;
        let rows = client.fetch_partitions(&fetch_many([("busy", 0, offset), ("t", 0, 0)])).await;
        rows.iter().map(values).collect::<Vec<_>>()
    };

    store.hold(Operation::Read);
    assert_eq!(poll(0).await, [expected_records(0..1), vec![]]);

    store.release();
    until("the download ends", || storage(&node.node).pending_reads() == 0).await;
    sleep(Duration::from_secs(2)).await;
    assert_eq!(poll(1).await, [expected_records(1..2), expected_records(0..1)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn slow_timestamp_lookups_delay_no_other_request() {
    let store = S3Mock::start().await;
    let (node, mut client) = start_filled(&store.settings(&[]), 3).await;
    client.create_topic("plain", 1, &[]).await;
    client.assert_reads(1..2).await;

    let before = store.request_count(Operation::Read, ".rsm-manifest");
    store.hold(Operation::Read);
    let mut waiting = Vec::new();
    for _ in 0..40 {
        let mut other = node.client().await;
        other.send(&ListOffsetsRequest { timeout_ms: 600_000, ..list_request("t", 0, 0) }, 11).await;
        waiting.push(other);
    }
    until("a lookup reaches the store", || store.request_count(Operation::Read, ".rsm-manifest") > before)
        .await;

    client.append("plain", 0, 0..2).await;
    assert_eq!(client.offset("plain", 0, timestamp(1)).await, Ok(1));
    // One cached remote record and one local record.
    client.assert_reads(1..3).await;
    client.append("t", 0, 3..4).await;
    client.until_offset("t", 0, LATEST_TIERED, 2).await;

    store.release();
    for mut other in waiting {
        let row = other.receive::<ListOffsetsRequest>(11).await.1.topics.remove(0).partitions.remove(0);
        assert_eq!((row.error_code, row.offset), (0, 0));
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_share_group_reads_remote_records() {
    const GROUP: i8 = 32;
    let store = DirectoryBackend::new();
    let (node, mut client) =
        start_filled(&store.settings(&[("group.share.assignment.interval.ms", "0")]), 4).await;
    set_configs(&mut client, GROUP, "g", &[("share.auto.offset.reset", "earliest")]).await;
    let mut member = Member::join(&node, "member").await;

    for offset in 0..4 {
        let row = member.share_fetch(&[], 60_000).await.responses.remove(0).partitions.remove(0);
        let acquired: Vec<_> = row
            .acquired_records
            .iter()
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect();
        assert_eq!((row.error_code, acquired), (0, vec![(offset, offset, 1)]));
        let data = PartitionData { records: row.records, ..Default::default() };
        assert_eq!(values(&data), expected_records(offset..offset + 1));
    }
    node.stop().await;
}

/// Producer 7 writes offset 0, which becomes remote. Its abort marker at offset 4 stays local.
async fn abort_transaction_across_tiers(client: &mut Client) {
    client.create_topic("t", 1, &TIERED).await;
    let batch = numbered_batch(BatchBuilder::new(0).producer(7, 0, 0).transactional(true), 0);
    let request =
        ProduceRequest { transactional_id: Some("tx".into()), ..produce_request("t", 0, batch, -1) };
    assert_eq!(only_partition(client.call(&request, 11).await).error_code, 0);

    client.append("t", 0, 1..4).await;
    assert_eq!(markers::abort(client, 7, 0, 1).await, ErrorCode::None);
    // The marker has the current time, so `segment.ms` gives it a new segment.
    client.until_offset("t", 0, EARLIEST_LOCAL, 4).await;
}

/// Checks the aborted transaction with its marker on disk, and again with the marker in the store.
async fn assert_aborted_in_both_tiers(client: &mut Client) {
    for (appended, local_start) in [(5..5, 4), (5..7, 6)] {
        client.append("t", 0, appended).await;
        client.until_offset("t", 0, EARLIEST_LOCAL, local_start).await;
        let row = client.next_records(&FetchRequest { isolation_level: 1, ..fetch_request("t", 0, 0) }).await;
        let aborted: Vec<_> = row
            .aborted_transactions
            .iter()
            .flatten()
            .map(|txn| (txn.producer_id, txn.first_offset))
            .collect();
        assert_eq!(
            (aborted, values(&row)),
            (vec![(7, 0)], expected_records(0..1)),
            "local start {local_start}"
        );
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_much_later_abort_marker_hides_remote_records() {
    let store = DirectoryBackend::new();
    let (node, mut client) = start(&store.settings(&[NO_TRANSACTION_VERIFICATION])).await;
    abort_transaction_across_tiers(&mut client).await;
    assert_aborted_in_both_tiers(&mut client).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_log_dir_move_keeps_an_aborted_transaction_that_spans_both_tiers() {
    let store = DirectoryBackend::new();
    let dir = tempfile::tempdir().unwrap();
    let (node, mut client) =
        log_dir_moves::start(dir.path(), &store.settings(&[NO_TRANSACTION_VERIFICATION])).await;
    abort_transaction_across_tiers(&mut client).await;
    let target = log_dir_moves::move_target(dir.path(), 0);
    assert_eq!(
        log_dir_moves::move_replica(&mut client, log_dir_moves::path(dir.path(), target), "t", 0).await,
        ErrorCode::None
    );
    log_dir_moves::until_moved(&mut client, dir.path(), target, 0).await;
    assert_eq!(client.offset("t", 0, EARLIEST).await, Ok(0));
    assert_aborted_in_both_tiers(&mut client).await;
    node.stop().await;

    let (node, mut client) = log_dir_moves::start(dir.path(), &store.settings(&[])).await;
    client.until_offset("t", 0, EARLIEST, 0).await;
    client.assert_reads(0..3).await;
    node.stop().await;
}
