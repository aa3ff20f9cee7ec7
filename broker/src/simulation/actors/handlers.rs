//! Handles inter-broker requests. Transaction markers and leadership checks use the production handlers.
//! Other requests are decoded here and passed to the production coordinators.

use std::future::ready;
use std::sync::Arc;

use bytes::Bytes;
use futures::FutureExt as _;
use futures::future::{LocalBoxFuture, join_all};
use ottla_coordinators::share_state::SharePartitionKey;
use ottla_coordinators::transaction::{Producer, TransactionProtocol};
use ottla_wire::messages::add_partitions_to_txn_request::AddPartitionsToTxnTransaction;
use ottla_wire::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ottla_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, InitializeShareGroupStateRequest,
    ReadShareGroupStateRequest, WriteShareGroupStateRequest, WriteTxnMarkersRequest,
};
use ottla_wire::{ApiKey, ErrorCode, Message, decode_exact, encode_to_bytes};

use crate::api::offset_for_leader_epoch;
use crate::api::write_txn_markers::{self, MarkerLogs};
use crate::share_leader::{StateRequest, execute_locally};
use crate::simulation::broker::Broker;
use crate::simulation::coordinator::poll_once;
use crate::simulation::senders::EncodedRequest;

type Response = LocalBoxFuture<'static, Result<Bytes, ErrorCode>>;

pub(super) fn handle(broker: &mut Broker, request: &EncodedRequest) -> Response {
    match request.key {
        ApiKey::WriteTxnMarkers => respond(request, |request| write_markers(broker, request)),
        ApiKey::AddPartitionsToTxn => respond(request, |request| add_partitions(broker, request)),
        ApiKey::OffsetForLeaderEpoch => respond(request, |request| {
            let find = |topic: &str, index| {
                broker.partitions.find(topic, index).ok_or(ErrorCode::NotLeaderOrFollower)
            };
            ready(offset_for_leader_epoch::build_response(request, |_| true, find))
        }),
        ApiKey::InitializeShareGroupState => {
            respond(request, |request: InitializeShareGroupStateRequest| share_state(broker, request))
        }
        ApiKey::ReadShareGroupState => {
            respond(request, |request: ReadShareGroupStateRequest| share_state(broker, request))
        }
        ApiKey::WriteShareGroupState => {
            respond(request, |request: WriteShareGroupStateRequest| share_state(broker, request))
        }
        other => panic!("no simulated broker sends {other:?}"),
    }
}

fn respond<R: Message, F: Future<Output: Message> + 'static>(
    request: &EncodedRequest,
    handler: impl FnOnce(R) -> F,
) -> Response {
    let version = request.version;
    let response = handler(decode_exact(request.body.clone(), version).unwrap());
    let mut response =
        response.map(move |message| Ok(encode_to_bytes(&message, version).unwrap())).boxed_local();
    // The first poll appends to the log, so it must run while the thread-local clock is set to this node's
    // time.
    poll_once(&mut response).map_or(response, |done| ready(done).boxed_local())
}

fn write_markers(broker: &Broker, request: WriteTxnMarkersRequest) -> impl Future<Output: Message> + use<> {
    let partitions = Arc::clone(&broker.partitions);
    let groups = Arc::clone(&broker.groups.coordinator);
    let fence = Arc::clone(&broker.senders.marker_fence);
    async move {
        let logs = MarkerLogs { partitions: &partitions, groups: &groups, fence: &fence };
        write_txn_markers::write_markers(logs, &request, true).await
    }
}

fn add_partitions(
    broker: &mut Broker,
    request: AddPartitionsToTxnRequest,
) -> impl Future<Output: Message> + use<> {
    let results: Vec<_> =
        request.transactions.into_iter().map(|transaction| add_partition(broker, transaction)).collect();
    join_all(results).map(|results_by_transaction| AddPartitionsToTxnResponse {
        results_by_transaction,
        ..Default::default()
    })
}

/// The simulated producers write to one partition at a time.
fn add_partition(
    broker: &mut Broker,
    request: AddPartitionsToTxnTransaction,
) -> impl Future<Output = AddPartitionsToTxnResult> + use<> {
    let id = request.transactional_id.clone();
    let verify_only = request.verify_only;
    let name = request.topics[0].name.clone();
    let partition_index = request.topics[0].partitions[0];
    let partitions = [(name.clone(), partition_index)];
    let producer = Producer { id: request.producer_id, epoch: request.producer_epoch };

    let result = broker.transactions.submit("", move |transactions, context, reply| {
        transactions.when_complete(&id.clone(), context, move |transactions, context| {
            let outcome = if verify_only {
                let is_added = transactions.verify(&id, producer, &partitions).map(|added| added == [true]);
                is_added.and_then(|added| added.then_some(()).ok_or(ErrorCode::TransactionAbortable))
            } else {
                transactions.add_partitions(&id, producer, &partitions, TransactionProtocol::Two, context)
            };
            context.respond(reply, outcome);
        });
    });

    result.map(move |outcome| {
        let partition_error_code = outcome.err().unwrap_or_default().code();
        let row =
            AddPartitionsToTxnPartitionResult { partition_index, partition_error_code, ..Default::default() };
        let topic =
            AddPartitionsToTxnTopicResult { name, results_by_partition: vec![row], ..Default::default() };
        let transactional_id = request.transactional_id;
        AddPartitionsToTxnResult { transactional_id, topic_results: vec![topic], ..Default::default() }
    })
}

fn share_state<R: StateRequest>(broker: &Broker, request: R) -> impl Future<Output = R::Response> + use<R> {
    let (group, topics) = request.into_rows();
    let topic = |(topic_id, rows): (_, Vec<R::RequestRow>)| {
        let row = |requested| {
            let partition = R::partition(&requested);
            let key = SharePartitionKey { group: group.clone(), topic_id, partition };
            execute_locally::<R>(&broker.share_states.coordinator, key, requested)
                .map(move |result| R::row(partition, result))
        };
        join_all(rows.into_iter().map(row).collect::<Vec<_>>()).map(move |rows| (topic_id, rows))
    };

    join_all(topics.into_iter().map(topic).collect::<Vec<_>>()).map(R::response)
}
