//! Share groups over the wire: the interaction of the group coordinator, the partition leader and the share
//! coordinator.

use std::time::{Duration, Instant};

use ottla_wire::batch::{BatchBuilder, Record, batches};
use ottla_wire::messages::incremental_alter_configs_request::{AlterConfigsResource, AlterableConfig};
use ottla_wire::messages::share_fetch_request::{AcknowledgementBatch, FetchPartition, FetchTopic};
use ottla_wire::messages::{
    DeleteGroupsRequest, DeleteTopicsRequest, FindCoordinatorRequest, IncrementalAlterConfigsRequest,
    ShareFetchRequest, ShareFetchResponse, ShareGroupHeartbeatRequest,
};
use ottla_wire::{ErrorCode, Uuid};

use crate::common::{Client, TEST_TIMEOUT, TestNode, batch, values};
use crate::transactions::has_succeeded;

const ACCEPT: i8 = 1;
const REJECT: i8 = 3;
const EARLIEST: (&str, &str) = ("share.auto.offset.reset", "earliest");

/// A member of the group `g` that reads the only partition of `t`.
pub struct Member {
    client: Client,
    id: &'static str,
    topic_id: Uuid,
    epoch: i32,
}

/// A node with the records `a`, `b` and `c` in `t`, and a group with these configs.
async fn node(settings: &[(&str, &str)], configs: &[(&str, &str)]) -> TestNode {
    let node =
        TestNode::start_with(&[settings, &[("group.share.assignment.interval.ms", "0")]].concat()).await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    client.produce("t", 0, batch(&["a", "b", "c"], None)).await;

    let config = |(name, value): &(&str, &str)| AlterableConfig {
        name: (*name).into(),
        value: Some((*value).into()),
        ..Default::default()
    };
    let configs = configs.iter().map(config).collect();
    let resources = vec![AlterConfigsResource {
        resource_type: 32,
        resource_name: "g".into(),
        configs,
        ..Default::default()
    }];

    let altered = client.call(&IncrementalAlterConfigsRequest { resources, ..Default::default() }, 1).await;
    assert_eq!(altered.responses[0].error_code, 0);
    node
}

impl Member {
    pub async fn join(node: &TestNode, id: &'static str) -> Self {
        let mut client = node.client().await;
        let began = Instant::now();
        client.call(&FindCoordinatorRequest { key: "g".into(), ..Default::default() }, 0).await;

        let subscribed_topic_names = Some(vec!["t".into()]);
        let request = ShareGroupHeartbeatRequest {
            group_id: "g".into(),
            member_id: id.into(),
            subscribed_topic_names,
            ..Default::default()
        };

        while began.elapsed() < TEST_TIMEOUT {
            let response = client.call(&request, 1).await;
            if has_succeeded(response.error_code)
                && let Some(topic) =
                    response.assignment.and_then(|mut assignment| assignment.topic_partitions.pop())
            {
                return Self { client, id, topic_id: topic.topic_id, epoch: 0 };
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }

        panic!("no assignment");
    }

    pub async fn share_fetch(
        &mut self,
        acknowledged: &[(i64, i64, i8)],
        max_wait_ms: i32,
    ) -> ShareFetchResponse {
        let range = |&(first_offset, last_offset, kind): &_| AcknowledgementBatch {
            first_offset,
            last_offset,
            acknowledge_types: vec![kind],
            ..Default::default()
        };
        let partitions = vec![FetchPartition {
            acknowledgement_batches: acknowledged.iter().map(range).collect(),
            ..Default::default()
        }];
        let request = ShareFetchRequest {
            group_id: Some("g".into()),
            member_id: Some(self.id.into()),
            share_session_epoch: self.epoch,
            max_wait_ms,
            min_bytes: 1,
            max_records: 500,
            batch_size: 500,
            topics: vec![FetchTopic { topic_id: self.topic_id, partitions, ..Default::default() }],
            ..Default::default()
        };

        self.epoch += 1;
        self.client.call(&request, 2).await
    }

    /// Returns the acquired ranges with their delivery counts. Unless `waits` is set, it times out quickly.
    async fn fetch(&mut self, acknowledged: &[(i64, i64, i8)], waits: bool) -> Vec<(i64, i64, i16)> {
        let response = self.share_fetch(acknowledged, if waits { 60_000 } else { 300 }).await;
        let rows = || response.responses.iter().flat_map(|topic| &topic.partitions);
        assert!(
            response.error_code == 0
                && rows().all(|row| row.error_code == 0 && row.acknowledge_error_code == 0),
            "{response:?}"
        );

        rows()
            .flat_map(|row| &row.acquired_records)
            .map(|range| (range.first_offset, range.last_offset, range.delivery_count))
            .collect()
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn a_lost_connection_releases_its_records_to_a_waiting_member() {
    let node = node(&[], &[EARLIEST]).await;
    let mut first = Member::join(&node, "first").await;
    let mut second = Member::join(&node, "second").await;
    assert_eq!(first.fetch(&[], true).await, [(0, 2, 1)]);
    assert_eq!(second.fetch(&[], false).await, []);

    let began = Instant::now();
    let last_fetch = async { drop(first.fetch(&[(0, 0, ACCEPT)], false).await) };
    let waiting = tokio::spawn(async move { second.fetch(&[], true).await });
    last_fetch.await;
    drop(first);

    assert_eq!(waiting.await.unwrap(), [(1, 2, 2)]);
    assert!(began.elapsed() < Duration::from_secs(25), "the fetch waited for the lock to expire");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_recreated_group_does_not_inherit_the_position_of_an_abandoned_session() {
    let node = node(&[], &[EARLIEST]).await;
    let mut old = Member::join(&node, "old").await;
    assert_eq!(old.fetch(&[], true).await, [(0, 2, 1)]);
    assert_eq!(old.fetch(&[(0, 2, ACCEPT)], false).await, []);

    // The member leaves the group, but its share session stays open.
    let group_id = "g".into();
    let member_id = old.id.into();
    let leave = ShareGroupHeartbeatRequest { group_id, member_id, member_epoch: -1, ..Default::default() };
    assert_eq!(old.client.call(&leave, 1).await.error_code, 0);
    let delete = DeleteGroupsRequest { groups_names: vec!["g".into()], ..Default::default() };
    assert_eq!(old.client.call(&delete, 2).await.results[0].error_code, 0);

    let mut new = Member::join(&node, "new").await;
    let began = Instant::now();
    let acquired = loop {
        assert!(began.elapsed() < TEST_TIMEOUT, "the new group has skipped the records");
        let response = new.share_fetch(&[], 300).await;
        let mut rows = response.responses.into_iter().flat_map(|topic| topic.partitions);
        if let Some(range) = rows.find_map(|mut row| row.acquired_records.pop()) {
            break (range.first_offset, range.last_offset, range.delivery_count);
        }
    };
    assert_eq!(acquired, (0, 2, 1));
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_waiting_member_gets_records_whose_lock_expires() {
    let lock = [
        ("group.share.min.record.lock.duration.ms", "1000"),
        ("group.share.record.lock.duration.ms", "1000"),
    ];
    let node = node(&lock, &[EARLIEST]).await;
    let mut member = Member::join(&node, "m").await;

    assert_eq!(member.fetch(&[], true).await, [(0, 2, 1)]);
    assert_eq!(member.fetch(&[], true).await, [(0, 2, 2)]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_group_that_started_at_the_latest_offset_misses_nothing_after_a_restart() {
    let node = node(&[], &[]).await;
    let mut member = Member::join(&node, "m").await;
    let mut producer = node.client().await;
    while member.fetch(&[], false).await.is_empty() {
        producer.produce("t", 0, batch(&["later"], None)).await;
    }
    let end = producer.list_offset("t", 0, -1).await;

    let node = node.restart(&[]).await;
    let acquired = Member::join(&node, "m").await.fetch(&[], true).await;
    assert!(matches!(acquired[..], [(3.., last, _)] if last == end - 1), "{acquired:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_number_of_share_sessions_is_limited() {
    let node =
        node(&[("group.share.max.share.sessions", "1"), ("group.share.max.size", "1")], &[EARLIEST]).await;
    let mut first = Member::join(&node, "first").await;
    first.fetch(&[], true).await;

    let mut second = Member { client: node.client().await, id: "second", epoch: 0, ..first };
    assert_eq!(second.share_fetch(&[], 0).await.error_code, ErrorCode::ShareSessionLimitReached.code());

    second.epoch = 0;
    let disconnect = async {
        tokio::time::sleep(Duration::from_millis(200)).await;
        drop(first.client);
    };
    let waiting = tokio::time::timeout(TEST_TIMEOUT, second.share_fetch(&[], i32::MAX));
    let (response, ()) = tokio::join!(waiting, disconnect);
    response.expect("the wait ends when a session is free");

    second.epoch = 0;
    assert_eq!(second.share_fetch(&[], 0).await.error_code, 0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn rejected_records_are_copied_to_the_configured_dlq_topic() {
    let settings = [
        ("errors.deadletterqueue.auto.create.topics.enable", "true"),
        ("errors.deadletterqueue.topic.name.prefix", "dead-"),
    ];
    let configs = [
        EARLIEST,
        ("errors.deadletterqueue.topic.name", "dead-t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let node = node(&settings, &configs).await;
    let mut member = Member::join(&node, "m").await;

    let began = Instant::now();
    member.fetch(&[], true).await;
    member.fetch(&[(0, 0, ACCEPT), (1, 2, REJECT)], false).await;
    while member.client.fetch("dead-t", 0, 0).await.high_watermark < 2 && began.elapsed() < TEST_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let dlq_data = member.client.fetch("dead-t", 0, 0).await;
    assert_eq!(values(&dlq_data), [(0, "b".to_owned()), (1, "c".to_owned())]);
    let batch = batches(dlq_data.records.unwrap().as_bytes().unwrap()).next().unwrap().unwrap();
    let headers = batch.records().unwrap().next().unwrap().unwrap().headers;
    assert!(headers.contains(&("__dlq.errors.offset".into(), Some("1".into()))), "{headers:?}");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_dlq_record_keeps_the_original_headers_if_they_fit() {
    let configs = [
        EARLIEST,
        ("errors.deadletterqueue.topic.name", "dlq.t"),
        ("errors.deadletterqueue.copy.record.enable", "true"),
    ];
    let node = node(&[], &configs).await;
    let mut member = Member::join(&node, "m").await;
    let dlq_configs = [("errors.deadletterqueue.group.enable", "true"), ("max.message.bytes", "1000")];
    member.client.create_topic("dlq.t", 1, &dlq_configs).await;

    let mut source = BatchBuilder::new(0);
    for len in [1, 900, 2000] {
        let origin = ("origin".into(), Some("x".repeat(len).into()));
        let headers = vec![("__dlq.errors.offset".into(), Some("stale".into())), origin];
        source.push(Record { timestamp: -1, headers, ..Record::default() });
    }
    member.client.produce("t", 0, source.build()).await;

    let began = Instant::now();
    member.fetch(&[], true).await;
    member.fetch(&[(0, 2, ACCEPT), (3, 5, REJECT)], false).await;
    while member.client.fetch("dlq.t", 0, 0).await.high_watermark < 3 && began.elapsed() < TEST_TIMEOUT {
        tokio::time::sleep(Duration::from_millis(20)).await;
    }

    let stored = member.client.fetch("dlq.t", 0, 0).await.records.unwrap().read().unwrap();
    let mut found = Vec::new();
    for record in batches(&stored).flat_map(|batch| batch.unwrap().records().unwrap()) {
        let mut headers = record.unwrap().headers;
        headers.retain(|(name, _)| ["origin", "__dlq.errors.offset"].contains(&&**name));
        found.push(headers.into_iter().filter_map(|(_, value)| value).collect::<Vec<_>>());
    }
    assert_eq!(found, [vec!["x", "3"], vec!["4"], vec!["5"]]);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_lag_excludes_finished_records_and_is_reported_without_members() {
    let node = node(&[], &[EARLIEST]).await;
    let mut member = Member::join(&node, "only").await;
    member.fetch(&[], true).await;
    member.fetch(&[(0, 0, ACCEPT), (2, 2, REJECT)], false).await;
    drop(member);

    let lag = r#"kafka_sharegroup_lag{sharegroup="g",topic="t",partition="0"}"#;
    assert_eq!(crate::metrics::scrape(&node).await[lag], 1.0);
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_share_state_topic_is_compressed_as_configured() {
    let settings = [
        ("share.coordinator.state.topic.compression.codec", "4"),
        ("share.coordinator.state.topic.num.partitions", "1"),
    ];
    let node = node(&settings, &[]).await;

    let stored = Member::join(&node, "only").await.client.fetch("__share_group_state", 0, 0).await;
    let first = batches(&stored.records.unwrap().read().unwrap()).next().unwrap().unwrap();
    assert_eq!(first.header.compression().unwrap().name(), "zstd");
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn a_drained_partition_is_skipped_until_it_has_records_or_is_deleted() {
    let node = node(&[], &[EARLIEST]).await;
    let mut member = Member::join(&node, "member").await;
    let mut client = node.client().await;
    let is_skipped = || {
        let session = node.node.broker().share_partitions.sessions.resume(&"g".into(), &"member".into(), -1);
        session.unwrap().partitions.lock().has_idle()
    };
    assert_eq!(member.fetch(&[], true).await, [(0, 2, 1)]);

    let began = Instant::now();
    let mut acknowledgement = (0, 2, ACCEPT);
    for offset in 3..6 {
        assert!(!is_skipped(), "a lock may still expire");
        assert_eq!(member.fetch(&[acknowledgement], false).await, []);
        assert_eq!(member.fetch(&[], false).await, []);
        assert!(is_skipped());

        if offset < 5 {
            // The first record races with the request, and the second finds it waiting.
            let produce = async {
                tokio::time::sleep(Duration::from_millis(if offset == 3 { 0 } else { 200 })).await;
                client.produce("t", 0, batch(&["more"], None)).await
            };
            assert_eq!(tokio::join!(member.fetch(&[], true), produce).0, [(offset, offset, 1)]);
            acknowledgement = (offset, offset, ACCEPT);
        }
    }

    let delete =
        DeleteTopicsRequest { topic_names: vec!["t".into()], timeout_ms: 30_000, ..Default::default() };
    let (response, _) = tokio::join!(member.share_fetch(&[], 60_000), client.call(&delete, 4));
    assert_ne!(response.responses[0].partitions[0].error_code, 0);
    assert!(began.elapsed() < Duration::from_secs(50), "a request was not woken");
    node.stop().await;
}
