//! Unscheduled restore points (consistent states in the backup): on demand, before a shutdown, and before a
//! topic deletion.

use ottla_backup::protocol::{BackupCall as _, CreateRestorePointRequest};
use ottla_wire::messages::ProduceRequest;

use super::*;
use crate::common::pair::NodePair;

#[tokio::test(flavor = "multi_thread")]
async fn a_graceful_shutdown_creates_a_final_restore_point() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[HOURLY_BACKUPS], &["a"]).await;
    let on_demand = time::format(create_restore_point(&mut client).await);
    append(&mut client, "t", &["b"]).await;
    node.stop().await;

    assert_eq!(restore_and_consume(&store.restore(&[("ottla.restore.time", &on_demand)])).await, "0:a");
    assert_eq!(restore_and_consume(&store.restore(&[])).await, "0:a 1:b");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_topic_deletion_through_any_broker_creates_a_final_restore_point() {
    let store = Store::new();
    let settings = store.backup(&[HOURLY_BACKUPS]);
    let pair = NodePair::start_with(&settings, &settings).await;
    let mut client = Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await;
    client.create_topic_on("t", &[1]).await;
    create_restore_point(&mut client).await;
    until("the other broker knows the topic", || pair.broker.broker().image().topics.by_name("t").is_some())
        .await;

    append(&mut client, "t", &["a"]).await;
    delete_topic(&mut pair.client().await, "t").await;

    let copy = restore_topic(&mut client, topic_restore_request("copy", None)).await.unwrap();
    assert_eq!(copy.bytes, batch(&["a"], None).len() as u64);
    assert!(copy.warnings.is_empty(), "{copy:?}");
    pair.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_failing_store_blocks_neither_a_deletion_nor_a_stop() {
    let store = Store::new();
    let absent = format!("{}/absent", store.root());
    let (node, mut client) =
        store.start_source(&[("ottla.backup.store.storage.root", &absent)], &["a"]).await;

    assert_fails(
        CreateRestorePointRequest::result_of(&client.call(&CreateRestorePointRequest.into_kafka(), 0).await),
        "absent",
    );
    delete_topic(&mut client, "t").await;
    tokio::time::timeout(TEST_TIMEOUT, node.stop()).await.unwrap();
}

#[tokio::test(flavor = "multi_thread")]
async fn when_all_brokers_stop_together_every_acknowledged_record_is_in_the_backup() {
    let store = Store::new();
    let settings = store.backup(&[HOURLY_BACKUPS]);
    let pair = NodePair::start_with(&settings, &settings).await;
    let mut client = pair.client().await;
    client.create_topic_on("t", &[2]).await;
    create_restore_point(&mut Client::connect(pair.controller.address("PLAINTEXT").unwrap()).await).await;

    let produce = async {
        let mut acknowledged = 0;
        let request = crate::common::produce_request("t", 0, batch(&["a"], None), -1);
        while client.try_send(&request, 9).await.is_some()
            && let Some((_, response)) = client.try_receive::<ProduceRequest>(9).await
        {
            acknowledged += i64::from(crate::common::only_partition(response).error_code == 0);
        }
        acknowledged
    };
    let stop = async {
        tokio::time::sleep(Duration::from_millis(300)).await;
        tokio::join!(pair.broker.stop(), pair.controller.stop());
    };
    let (acknowledged, ()) = tokio::join!(produce, stop);

    let (node, mut client) = start(&store.restore(&[])).await;
    assert!(acknowledged > 0);
    assert_eq!(
        client.list_offset("t", 0, LATEST).await,
        acknowledged,
        "no record is missing, so there is no gap"
    );
    node.stop().await;
}
