//! The creation, expiry and selection of restore points (consistent states in the backup), and retention
//! holds, which temporarily exempt restored records from retention.

use ottla_backup::BackupError;
use ottla_backup::protocol::{BackupCall as _, RetentionHoldChange, TopicRestore};
use ottla_backup::state;

use super::*;
use crate::configs::topic::{DAY, FAST_RETENTION_CHECKS, record};

#[tokio::test(flavor = "multi_thread")]
async fn restore_points_are_created_at_the_backup_interval() {
    let hourly = Store::new();
    let frequent = Store::new();
    let (slow_node, mut slow) = start(&hourly.backup(&[("ottla.backup.interval.ms", "3600000")])).await;
    let first_point = restore_point_after(&mut slow, TimestampMs(0)).await;
    let (fast_node, mut fast) = start(&frequent.backup(&[])).await;

    let measure_interval = async || {
        let point = next_restore_point(&mut fast).await;
        restore_point_after(&mut fast, point).await.0 - point.0
    };
    // Half of the default backup interval.
    poll(measure_interval, |ms| *ms < 2500).await;
    assert_eq!(status(&mut slow).await.newest_point, Some(first_point));

    slow_node.stop().await;
    fast_node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn old_restore_points_expire() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[("ottla.backup.retention.ms", "1000")], &["a"]).await;
    let point = next_restore_point(&mut client).await;
    poll(async || status(&mut client).await, |status| status.oldest_point > Some(point)).await;
    destroy(node).await;

    let point = time::format(point);
    let settings = store.restore(&[("ottla.restore.time", &point)]);
    assert_start_fails(&tempdir().unwrap(), &settings, "is outside the backup").await;
    assert_eq!(restore_and_consume(&store.restore(&[])).await, "0:a", "later points still need the record");
}

#[tokio::test(flavor = "multi_thread")]
async fn a_time_selects_the_last_restore_point_before_it() {
    let store = Store::new();
    let (node, mut client) = store.start_source(&[], &["a"]).await;
    let point = next_restore_point(&mut client).await;
    let chosen = TimestampMs(point.0 + 1);
    until("the time has passed", || now_ms() > chosen.0).await;
    append(&mut client, "t", &["b"]).await;
    destroy(node).await;

    let (node, mut client) = start(&store.restore(&[("ottla.restore.time", &time::format(chosen))])).await;
    assert!((point..=chosen).contains(&status(&mut client).await.restored_point.unwrap()));
    assert_eq!(consume(&mut client, "t", 0).await, "0:a");
    node.stop().await;
    assert_eq!(restore_and_consume(&store.restore(&[])).await, "0:a 1:b");
}

/// Creates a topic with one record that is older than the default retention.
async fn create_expired(client: &mut Client, topic: &str) {
    client.create_topic(topic, 1, &[]).await;
    assert_eq!(client.produce(topic, 0, record(now_ms() - 30 * DAY, 1)).await.error_code, 0);
}

async fn until_expired(client: &mut Client, topic: &str) {
    poll(async || client.list_offset(topic, 0, EARLIEST).await, |offset| *offset == 1).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn retention_is_suspended_after_a_restore() {
    let store = Store::new();
    let (node, mut client) = start(&store.backup(&[("log.retention.ms", "-1")])).await;
    create_expired(&mut client, "t").await;
    destroy(node).await;

    let (node, mut client) = start(&store.restore(&FAST_RETENTION_CHECKS)).await;
    wait_until_restored(&mut client).await;
    // Two deletions in a row show that retention has visited every topic.
    for topic in ["first", "second"] {
        create_expired(&mut client, topic).await;
        until_expired(&mut client, topic).await;
    }
    assert_eq!(consume(&mut client, "t", 0).await, "0:x");
    node.stop().await;

    let settings = store.restore(&[
        FAST_RETENTION_CHECKS[0],
        FAST_RETENTION_CHECKS[1],
        ("ottla.restore.hold.retention.ms", "0"),
    ]);
    let (node, mut client) = start(&settings).await;
    until_expired(&mut client, "t").await;
    node.stop().await;
}

async fn change_retention_hold(
    client: &mut Client,
    until: Option<TimestampMs>,
) -> Result<Vec<String>, BackupError> {
    let request = RetentionHoldChange { topic: Some("t".into()), until }.into_kafka();
    RetentionHoldChange::result_of(&client.call(&request, 0).await)
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_hold_is_reported_and_can_be_changed_and_ended() {
    let store = Store::new();
    let (node, mut client) = start(&store.backup(&[("log.retention.ms", "-1")])).await;
    create_expired(&mut client, "t").await;
    client.create_topic("empty", 1, &[]).await;
    destroy(node).await;

    let (node, mut client) = start(&store.restore(&FAST_RETENTION_CHECKS)).await;
    assert_eq!(client.produce("empty", 0, record(now_ms() - 30 * DAY, 1)).await.error_code, 0);
    until_expired(&mut client, "empty").await;

    let later = TimestampMs(now_ms() + 3 * DAY);
    assert_fails(change_retention_hold(&mut client, Some(TimestampMs(0))).await, "has passed");
    assert_eq!(change_retention_hold(&mut client, Some(later)).await.unwrap(), ["t"]);
    let holds = poll(async || status(&mut client).await.holds, |holds| holds["t"] == later).await;
    assert!(holds["empty"] < later);
    assert_eq!(consume(&mut client, "t", 0).await, "0:x");

    wait_until_restored(&mut client).await;
    change_retention_hold(&mut client, None).await.unwrap();
    until_expired(&mut client, "t").await;
    assert_fails(change_retention_hold(&mut client, Some(later)).await, "raise retention.ms");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_retention_hold_expires_after_the_store_config_is_removed() {
    let store = Store::new();
    let source = Some(destroy(store.start_source(&[], &["a"]).await.0).await);
    let (node, mut client) = start(&store.restore(&[("ottla.restore.brokers", "0")])).await;
    restore_topic(&mut client, TopicRestore { source, ..topic_restore_request("t", None) }).await.unwrap();
    until("the restore has finished", || state::stored_plans(&node.node.broker().image()).is_empty()).await;

    let (node, mut client) = start_in(node.stop().await, &[]).await;
    let shorten = async || change_retention_hold(&mut client, Some(TimestampMs(now_ms() + 500))).await;
    assert_eq!(poll(shorten, Result::is_ok).await.unwrap(), ["t"]);
    poll(async || status(&mut client).await.holds, |holds| holds.is_empty()).await;
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn ending_the_retention_hold_of_an_unknown_topic_fails() {
    let store = Store::new();
    let (node, mut client) = start(&store.backup(&[])).await;
    assert_fails(change_retention_hold(&mut client, None).await, "the topic t does not exist");

    client.create_topic("t", 1, &[]).await;
    assert!(change_retention_hold(&mut client, None).await.unwrap().is_empty());
    node.stop().await;
}
