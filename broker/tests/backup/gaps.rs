//! Where records may have been lost, new ones start after a gap in the offsets.

use ottla_backup::protocol::TopicRestore;

use super::*;

/// The first offset after the gap behind two records.
const AFTER_GAP: i64 = 2 + (1 << 31) + 1;

/// Backs up `a b`, a group that has read both, and then `lost`. Returns the time of the point before `lost`.
async fn back_up(store: &Store) -> String {
    let (node, mut client) = store.start_source(&[], &["a", "b"]).await;
    commit_offset(&mut client, "t", 2).await;
    let point = time::format(next_restore_point(&mut client).await);
    append(&mut client, "t", &["lost"]).await;
    destroy(node).await;
    point
}

#[tokio::test(flavor = "multi_thread")]
async fn a_consumer_that_was_ahead_of_the_point_reads_every_new_record() {
    let store = Store::new();
    let point = back_up(&store).await;
    let settings = store.restore(&[("ottla.restore.time", &point)]);

    let (mut node, mut client) = start(&settings).await;
    let end = client.list_offset("t", 0, LATEST).await;
    assert!(end >= AFTER_GAP, "{end}");
    assert_eq!(committed_offset(&mut client, "t").await, end, "the group has no lag");
    append(&mut client, "t", &["c", "d"]).await;

    for _ in ["before a restart", "after it"] {
        assert_eq!(consume(&mut client, "t", 3).await, format!("{end}:c {}:d", end + 1));
        assert_eq!(consume(&mut client, "t", 0).await, format!("0:a 1:b {end}:c {}:d", end + 1));
        wait_until_restored(&mut client).await;
        (node, client) = start_in(node.stop().await, &settings).await;
    }
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_gap_can_be_turned_off() {
    let store = Store::new();
    let point = back_up(&store).await;

    let settings = [("ottla.restore.time", point.as_str()), ("ottla.restore.offset.gap", "false")];
    let (node, mut client) = start(&store.restore(&settings)).await;
    append(&mut client, "t", &["c"]).await;
    assert_eq!(consume(&mut client, "t", 0).await, "0:a 1:b 2:c");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn an_undelete_restores_the_groups_and_leaves_a_gap_that_is_backed_up_again() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a", "b"]).await;
    commit_offset(&mut client, "t", 1).await;
    delete_topic(&mut client, "t").await;
    poll(async || committed_offset(&mut client, "t").await, |offset| *offset == -1).await;
    next_restore_point(&mut client).await;

    let request = TopicRestore { topic: "t".into(), new_name: "t".into(), ..TopicRestore::default() };
    assert_eq!(restore_topic(&mut client, request).await.unwrap().groups, [("g".to_owned(), true)]);
    assert_eq!(committed_offset(&mut client, "t").await, 1);
    append(&mut client, "t", &["c"]).await;
    let expected = format!("0:a 1:b {AFTER_GAP}:c");
    assert_eq!(consume(&mut client, "t", 0).await, expected);

    destroy(node).await;
    assert_eq!(restore_and_consume(&store.restore(&[])).await, expected);
}
