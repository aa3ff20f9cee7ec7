//! Request helpers for the backup tests. They use partition 0, the group `g` and the transactional ID `tx`. A
//! restore point is a consistent state that a cluster can be restored to.

use ottla_backup::protocol::{
    BackupCall as _, BackupStatus, CreateRestorePointRequest, StatusRequest, TopicRestore, TopicRestored,
};
use ottla_backup::{BackupError, RestorePointSelector};
use ottla_wire::batch::{BatchBuilder, Record, batches};
use ottla_wire::messages::create_acls_request::AclCreation;
use ottla_wire::messages::fetch_response::PartitionData;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::offset_fetch_request::OffsetFetchRequestTopic;
use ottla_wire::messages::{
    CreateAclsRequest, DeleteTopicsRequest, EndTxnRequest, FetchRequest, FindCoordinatorRequest,
    InitProducerIdRequest, OffsetCommitRequest, OffsetFetchRequest, ProduceRequest,
};

use super::*;
use crate::common::{fetch_request, only_partition, produce_request};
use crate::transactions::has_succeeded;

/// A producer's ID and epoch.
pub type Producer = (i64, i16);
pub const NEW_PRODUCER: Producer = (-1, -1);

pub async fn status(client: &mut Client) -> BackupStatus {
    StatusRequest::result_of(&client.call(&StatusRequest.into_kafka(), 0).await).unwrap()
}

pub async fn restore_point_after(client: &mut Client, time: TimestampMs) -> TimestampMs {
    poll(async || status(client).await, |status| status.newest_point > Some(time)).await.newest_point.unwrap()
}

/// Waits for a complete restore point that includes all writes so far.
pub async fn next_restore_point(client: &mut Client) -> TimestampMs {
    // A restore point is timestamped after its offsets are sampled, so the next one may miss recent writes.
    let in_progress = restore_point_after(client, TimestampMs(now_ms())).await;
    restore_point_after(client, in_progress).await
}

/// Requests on-demand restore points until one is complete.
pub async fn create_restore_point(client: &mut Client) -> TimestampMs {
    let request = async || {
        CreateRestorePointRequest::result_of(&client.call(&CreateRestorePointRequest.into_kafka(), 0).await)
    };
    poll(request, Result::is_ok).await.unwrap()
}

pub async fn wait_until_restored(client: &mut Client) {
    poll(async || status(client).await, |status| status.downloading.is_empty()).await;
}

/// Builds a request to restore `t` as `new_name`, without group offsets and without a gap.
pub fn topic_restore_request(new_name: &str, time: Option<TimestampMs>) -> TopicRestore {
    let point = RestorePointSelector { time, allows_partial: false };
    TopicRestore {
        topic: "t".into(),
        new_name: new_name.into(),
        point,
        group_offsets: Some(false),
        omits_offset_gap: true,
        ..Default::default()
    }
}

pub async fn restore_topic(client: &mut Client, request: TopicRestore) -> Result<TopicRestored, BackupError> {
    TopicRestore::result_of(&client.call(&request.into_kafka(), 0).await)
}

pub async fn append(client: &mut Client, topic: &str, values: &[&str]) {
    for value in values {
        assert_eq!(client.produce(topic, 0, batch(&[*value], None)).await.error_code, 0);
    }
}

/// Repeats a `read_committed` fetch until it returns records or a non-transient error.
pub async fn fetch_committed(client: &mut Client, topic: &str, offset: i64) -> PartitionData {
    let request = FetchRequest { isolation_level: 1, max_wait_ms: 100, ..fetch_request(topic, 0, offset) };
    let is_final = |partition: &PartitionData| {
        partition.records.as_ref().is_some_and(|records| !records.is_empty())
            || ![0, ErrorCode::ReplicaNotAvailable.code()].contains(&partition.error_code)
    };
    poll(async || client.call(&request, 12).await.responses.remove(0).partitions.remove(0), is_final).await
}

/// Consumes with `read_committed` up to the high watermark, and formats the records as `offset:value`.
pub async fn consume(client: &mut Client, topic: &str, mut offset: i64) -> String {
    let end = client.list_offset(topic, 0, LATEST).await;
    let mut entries = Vec::new();
    while offset < end {
        let data = fetch_committed(client, topic, offset).await;
        assert_eq!(data.error_code, 0, "at offset {offset} of {topic}");

        let mut aborted = data.aborted_transactions.unwrap_or_default();
        for batch in batches(&data.records.unwrap().read().unwrap()).map(Result::unwrap) {
            batch.verify_crc().unwrap();
            let header = &batch.header;
            // Only a restore's gap skips offsets, and a marker ends it.
            if header.record_count == 0 || (header.is_control() && header.base_offset > offset + (1 << 30)) {
                offset = header.next_offset();
                continue;
            }
            assert_eq!((header.base_offset, header.record_count), (offset, 1));

            match aborted.iter().position(|transaction| {
                transaction.producer_id == header.producer_id && transaction.first_offset <= offset
            }) {
                Some(index) if header.is_control() => drop(aborted.remove(index)),
                None if !header.is_control() => {
                    let value = batch.records().unwrap().next().unwrap().unwrap().value.unwrap();
                    entries.push(format!("{offset}:{}", String::from_utf8_lossy(&value)));
                }
                _ => {}
            }
            offset += 1;
        }
    }

    entries.join(" ")
}

pub async fn delete_topic(client: &mut Client, name: &str) {
    let request =
        DeleteTopicsRequest { topic_names: vec![name.into()], timeout_ms: 20_000, ..Default::default() };
    assert_eq!(client.call(&request, 5).await.responses[0].error_code, 0);
}

/// Allows the user `ada` an operation.
pub async fn allow(client: &mut Client, operation: i8, (resource_type, name): (i8, &str)) {
    let creations = vec![AclCreation {
        resource_type,
        resource_name: name.into(),
        resource_pattern_type: 3,
        principal: "User:ada".into(),
        host: "*".into(),
        operation,
        permission_type: 3,
        ..Default::default()
    }];
    let response = client.call(&CreateAclsRequest { creations, ..Default::default() }, 3).await;
    assert_eq!(response.results[0].error_code, 0);
}

pub async fn commit_offset(client: &mut Client, topic: &str, committed_offset: i64) {
    find_coordinator(client, "g", 0).await;
    let partitions = vec![OffsetCommitRequestPartition { committed_offset, ..Default::default() }];
    let topics = vec![OffsetCommitRequestTopic { name: topic.into(), partitions, ..Default::default() }];
    let request = OffsetCommitRequest { group_id: "g".into(), topics, ..Default::default() };
    poll(
        async || client.call(&request, 8).await,
        |response| has_succeeded(response.topics[0].partitions[0].error_code),
    )
    .await;
}

pub async fn committed_offset(client: &mut Client, topic: &str) -> i64 {
    let topic =
        OffsetFetchRequestTopic { name: topic.into(), partition_indexes: vec![0], ..Default::default() };
    let request =
        OffsetFetchRequest { group_id: "g".into(), topics: Some(vec![topic]), ..Default::default() };
    let response =
        poll(async || client.call(&request, 7).await, |response| has_succeeded(response.error_code)).await;
    response.topics[0].partitions[0].committed_offset
}

pub async fn new_producer_id(client: &mut Client) -> i64 {
    let request = InitProducerIdRequest { transactional_id: None, ..Default::default() };
    poll(async || client.call(&request, 4).await, |response| has_succeeded(response.error_code))
        .await
        .producer_id
}

pub async fn init_transactions(
    client: &mut Client,
    (producer_id, producer_epoch): Producer,
) -> Result<Producer, ErrorCode> {
    find_coordinator(client, "tx", 1).await;
    let request = InitProducerIdRequest {
        transactional_id: Some("tx".into()),
        transaction_timeout_ms: 600_000,
        producer_id,
        producer_epoch,
        ..Default::default()
    };
    let response =
        poll(async || client.call(&request, 5).await, |response| !is_retriable(response.error_code)).await;
    code_to_result(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
}

/// Writes a transaction's first record to a topic.
pub async fn produce_transactional(
    client: &mut Client,
    (id, epoch): Producer,
    topic: &str,
    value: &'static str,
) -> Result<(), ErrorCode> {
    let mut records = BatchBuilder::new(0).producer(id, epoch, 0).transactional(true);
    records.push(Record { timestamp: now_ms(), value: Some(value.into()), ..Default::default() });
    let request = ProduceRequest {
        transactional_id: Some("tx".into()),
        ..produce_request(topic, 0, records.build(), -1)
    };
    let send = async || only_partition(client.call(&request, 12).await).error_code;
    code_to_result(poll(send, |code| !is_retriable(*code)).await)
}

pub async fn end_transaction(
    client: &mut Client,
    (producer_id, producer_epoch): Producer,
    committed: bool,
) -> Result<Producer, ErrorCode> {
    let transactional_id = "tx".into();
    let request =
        EndTxnRequest { transactional_id, producer_id, producer_epoch, committed, ..Default::default() };
    let response =
        poll(async || client.call(&request, 5).await, |response| !is_retriable(response.error_code)).await;
    code_to_result(response.error_code).map(|()| (response.producer_id, response.producer_epoch))
}

pub async fn find_coordinator(client: &mut Client, key: &str, key_type: i8) {
    let request = FindCoordinatorRequest { key: key.into(), key_type, ..Default::default() };
    poll(async || client.call(&request, 3).await, |response| has_succeeded(response.error_code)).await;
}

fn is_retriable(code: i16) -> bool {
    use ErrorCode::{
        ConcurrentTransactions, CoordinatorLoadInProgress, CoordinatorNotAvailable, NotCoordinator,
    };
    matches!(
        code_to_result(code),
        Err(ConcurrentTransactions | CoordinatorLoadInProgress | CoordinatorNotAvailable | NotCoordinator)
    )
}

fn code_to_result(code: i16) -> Result<(), ErrorCode> {
    if code == 0 { Ok(()) } else { Err(code.try_into().unwrap()) }
}
