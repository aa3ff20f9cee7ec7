//! A restored replica serves clients even if its download from the backup is blocked by a corrupt pack (a
//! backup object that contains record batches).

use ottla_wire::messages::ListOffsetsRequest;
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};

use super::*;
use crate::configs::topic::record;

/// Offset 0 is in the corrupt pack. Offset 1 is the first record after `time`.
async fn assert_serves_intact_records(client: &mut Client, pack: &Path, time: TimestampMs) {
    let backup_status = poll(async || status(client).await, |status| status.download_problem.is_some()).await;
    assert!(
        backup_status.downloading.iter().any(|topic| topic == "t") && backup_status.remaining_bytes > 0,
        "{backup_status:?}"
    );
    assert_fails(backup_status.download_problem.map_or(Ok(()), Err), file_name(pack));

    let damaged = fetch_committed(client, "t", 0).await;
    assert_eq!(damaged.error_code, ErrorCode::CorruptMessage.code());
    assert!(damaged.records.is_none_or(|records| records.is_empty()));

    assert_eq!(consume(client, "t", 1).await, "1:intact 4:committed 8:new");
    assert_eq!(consume(client, "t", 4).await, "4:committed 8:new");
    assert_eq!(client.list_offset("t", 0, EARLIEST).await, 0);
    assert_eq!(client.list_offset("t", 0, time.0).await, 1);
}

#[tokio::test(flavor = "multi_thread")]
async fn a_corrupt_pack_is_never_served_and_the_download_finishes_after_its_repair() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["damaged"]).await;
    let time = next_restore_point(&mut client).await;
    append(&mut client, "t", &["intact"]).await;

    let mut producer = init_transactions(&mut client, NEW_PRODUCER).await.unwrap();
    for (value, commits) in [("aborted", false), ("committed", true)] {
        produce_transactional(&mut client, producer, "t", value).await.unwrap();
        // The marker goes into a later pack.
        next_restore_point(&mut client).await;
        producer = end_transaction(&mut client, producer, commits).await.unwrap();
    }
    produce_transactional(&mut client, producer, "t", "open").await.unwrap();

    let cluster_id = destroy(node).await;
    let (pack, position) = store.find_pack(&cluster_id, "damaged");
    let flip = || {
        let mut content = std::fs::read(&pack).unwrap();
        content[position] ^= 1;
        std::fs::write(&pack, content).unwrap();
    };
    flip();

    let (node, mut client) = start(&store.restore(&[])).await;
    append(&mut client, "t", &["new"]).await;
    assert_serves_intact_records(&mut client, &pack, time).await;
    let (node, mut client) = start_in(node.stop().await, &store.restore(&[])).await;
    assert_serves_intact_records(&mut client, &pack, time).await;

    let restore_plan_path =
        files_in(&store.0.path().join(format!("backups/{cluster_id}/restores")), "").remove(0);
    flip();
    wait_until_restored(&mut client).await;
    until("the restore plan is deleted", || !restore_plan_path.exists()).await;
    let (node, mut client) = start_in(node.stop().await, &[]).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:damaged 1:intact 4:committed 8:new");
    assert_eq!(client.list_offset("t", 0, time.0).await, 1);
    node.stop().await;
}

/// Overwrites the pack that contains `value` with zeros. Returns its path and its original content.
fn corrupt(store: &Store, cluster_id: &str, value: &str) -> (PathBuf, Vec<u8>) {
    let (pack, _) = store.find_pack(cluster_id, value);
    let intact = std::fs::read(&pack).unwrap();
    std::fs::write(&pack, vec![0; intact.len()]).unwrap();
    (pack, intact)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_restart_does_not_download_a_pack_again() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["early"]).await;
    next_restore_point(&mut client).await;
    append(&mut client, "t", &["later"]).await;
    let cluster_id = destroy(node).await;
    let (pack, intact) = corrupt(&store, &cluster_id, "later");

    let (node, mut client) = start(&store.restore(&[])).await;
    poll(async || status(&mut client).await, |status| status.download_problem.is_some()).await;
    let dir = node.stop().await;
    std::fs::write(pack, intact).unwrap();
    corrupt(&store, &cluster_id, "early");

    let (node, mut client) = start_in(dir, &store.restore(&[])).await;
    wait_until_restored(&mut client).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:early 1:later");
    node.stop().await;
}

pub(super) async fn offset_of_max_timestamp(client: &mut Client) -> i64 {
    let partitions = vec![ListOffsetsPartition { timestamp: MAX_TIMESTAMP, ..Default::default() }];
    let topics = vec![ListOffsetsTopic { name: "t".into(), partitions, ..Default::default() }];
    let request = ListOffsetsRequest { replica_id: -1, topics, ..Default::default() };
    let list_offset = async || client.call(&request, 7).await.topics.remove(0).partitions.remove(0);
    poll(list_offset, |partition| partition.error_code == 0).await.offset
}

#[tokio::test(flavor = "multi_thread")]
async fn the_largest_timestamp_is_found_during_the_download() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["damaged"]).await;
    next_restore_point(&mut client).await;
    let largest = now_ms() + 60_000;
    assert_eq!(client.produce("t", 0, record(largest, 1)).await.error_code, 0);
    corrupt(&store, &destroy(node).await, "damaged");

    let (node, mut client) = start(&store.restore(&[])).await;
    assert_eq!(offset_of_max_timestamp(&mut client).await, 1);
    for (timestamp, expected) in [(largest, 1), (largest + 1, 3)] {
        assert_eq!(client.produce("t", 0, record(timestamp, 1)).await.error_code, 0);
        assert_eq!(offset_of_max_timestamp(&mut client).await, expected);
    }
    node.stop().await;
}
