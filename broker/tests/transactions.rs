//! Transactions over the wire, with their coordinator.

use std::time::Duration;

use crate::common::{Client, TestNode, fetch_request, now_ms, only_partition, produce_request};
use ottla_wire::batch::{BatchBuilder, Record};
use ottla_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ottla_wire::messages::txn_offset_commit_request::{
    TxnOffsetCommitRequestPartition, TxnOffsetCommitRequestTopic,
};
use ottla_wire::messages::{
    EndTxnRequest, FetchRequest, FindCoordinatorRequest, InitProducerIdRequest, OffsetFetchRequest,
    ProduceRequest, TxnOffsetCommitRequest,
};
use ottla_wire::{ErrorCode, Request};

const FEW_PARTITIONS: [(&str, &str); 2] =
    [("transaction.state.log.num.partitions", "2"), ("offsets.topic.num.partitions", "2")];

/// Repeats the request until the response satisfies `is_expected`.
async fn call_until<R: Request>(
    client: &mut Client,
    request: &R,
    version: i16,
    is_expected: impl Fn(&R::Response) -> bool,
) -> R::Response {
    for _ in 0..3_000 {
        let response = client.call(request, version).await;
        if is_expected(&response) {
            return response;
        }
        tokio::time::sleep(Duration::from_millis(10)).await;
    }

    panic!("no matching response to {:?}", R::KEY);
}

/// Whether a request has succeeded. Panics at an error that clients do not retry.
pub fn has_succeeded(code: i16) -> bool {
    match ErrorCode::try_from(code).unwrap() {
        ErrorCode::None => true,
        ErrorCode::CoordinatorLoadInProgress
        | ErrorCode::CoordinatorNotAvailable
        | ErrorCode::NotCoordinator
        | ErrorCode::ConcurrentTransactions
        | ErrorCode::UnstableOffsetCommit => false,
        other => panic!("unexpected error: {other}"),
    }
}

/// Initializes the transactional producer. Returns the error code, producer ID and epoch.
async fn init(client: &mut Client, transaction_timeout_ms: i32) -> (ErrorCode, i64, i16) {
    for key_type in [0, 1] {
        let find = FindCoordinatorRequest { key: "tx".into(), key_type, ..Default::default() };
        call_until(client, &find, 3, |response| has_succeeded(response.error_code)).await;
    }

    let request = InitProducerIdRequest {
        transactional_id: Some("tx".into()),
        transaction_timeout_ms,
        ..Default::default()
    };
    let retriable =
        [ErrorCode::CoordinatorLoadInProgress, ErrorCode::NotCoordinator, ErrorCode::ConcurrentTransactions];
    let response =
        call_until(client, &request, 5, |reply| retriable.iter().all(|code| code.code() != reply.error_code))
            .await;
    (ErrorCode::try_from(response.error_code).unwrap(), response.producer_id, response.producer_epoch)
}

/// Produces a record and commits `offset` in the open transaction, using transaction version 2.
async fn write(client: &mut Client, producer_id: i64, producer_epoch: i16, offset: i64) {
    let mut records = BatchBuilder::new(0).producer(producer_id, producer_epoch, 0).transactional(true);
    records.push(Record { timestamp: now_ms(), value: Some("x".into()), ..Default::default() });
    let produce = ProduceRequest {
        transactional_id: Some("tx".into()),
        ..produce_request("t", 0, records.build(), -1)
    };
    call_until(client, &produce, 12, |response| has_succeeded(only_partition(response.clone()).error_code))
        .await;

    let partitions = vec![TxnOffsetCommitRequestPartition { committed_offset: offset, ..Default::default() }];
    let topics = vec![TxnOffsetCommitRequestTopic { name: "t".into(), partitions, ..Default::default() }];
    let transactional_id = "tx".into();
    let group_id = "g".into();
    let commit = TxnOffsetCommitRequest {
        transactional_id,
        group_id,
        producer_id,
        producer_epoch,
        topics,
        ..Default::default()
    };
    call_until(client, &commit, 5, |response| has_succeeded(response.topics[0].partitions[0].error_code))
        .await;
}

/// Waits until the last stable offset is `end`. Returns the first offsets of the aborted transactions, and
/// the group's committed offset.
async fn committed_state(client: &mut Client, end: i64) -> (Vec<i64>, i64) {
    let fetch = FetchRequest { isolation_level: 1, ..fetch_request("t", 0, 0) };
    let fetched = call_until(client, &fetch, 12, |response| {
        response.responses[0].partitions[0].last_stable_offset == end
    })
    .await;
    let aborted = fetched.responses[0].partitions[0].aborted_transactions.iter().flatten();

    let topic =
        OffsetFetchRequestTopic { name: "t".into(), partition_indexes: vec![0], ..Default::default() };
    let offsets = OffsetFetchRequest {
        group_id: "g".into(),
        topics: Some(vec![topic]),
        require_stable: true,
        ..Default::default()
    };
    let offsets = call_until(client, &offsets, 7, |response| {
        has_succeeded(response.error_code) && has_succeeded(response.topics[0].partitions[0].error_code)
    })
    .await;

    (aborted.map(|txn| txn.first_offset).collect(), offsets.topics[0].partitions[0].committed_offset)
}

#[tokio::test(flavor = "multi_thread")]
async fn records_and_offsets_are_committed_atomically() {
    let node = TestNode::start_with(&FEW_PARTITIONS).await;
    let mut client = node.client().await;
    client.create_topic("t", 1, &[]).await;
    let (_, producer_id, epoch) = init(&mut client, 60_000).await;

    write(&mut client, producer_id, epoch, 10).await;
    let transactional_id = "tx".into();
    let end = EndTxnRequest {
        transactional_id,
        producer_id,
        producer_epoch: epoch,
        committed: true,
        ..Default::default()
    };
    let next = client.call(&end, 5).await;
    assert_eq!((next.error_code, next.producer_epoch), (0, epoch + 1));
    assert_eq!(committed_state(&mut client, 2).await, (vec![], 10));

    write(&mut client, producer_id, next.producer_epoch, 20).await;
    assert_eq!(init(&mut client, 60_000).await, (ErrorCode::None, producer_id, epoch + 3));
    assert_eq!(committed_state(&mut client, 4).await, (vec![2], 10));

    let fenced = EndTxnRequest { producer_epoch: next.producer_epoch, ..end };
    assert_eq!(client.call(&fenced, 5).await.error_code, ErrorCode::ProducerFenced.code());
    assert_eq!(client.call(&fenced, 1).await.error_code, ErrorCode::InvalidProducerEpoch.code());
    node.stop().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn the_transaction_timeout_is_limited() {
    let node =
        TestNode::start_with(&[FEW_PARTITIONS[0], FEW_PARTITIONS[1], ("transaction.max.timeout.ms", "5000")])
            .await;
    let mut client = node.client().await;

    for timeout_ms in [0, 5_001] {
        assert_eq!(init(&mut client, timeout_ms).await.0, ErrorCode::InvalidTransactionTimeout);
    }
    assert_eq!(init(&mut client, 5_000).await.0, ErrorCode::None);
    node.stop().await;
}
