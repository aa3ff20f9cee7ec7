//! Tests verification and markers against mock brokers with scripted responses.

use std::sync::Arc;
use std::time::Duration;

use futures::future::join_all;
use ottla_common::peer::{Connect, Peer, PeerError};
use ottla_common::transaction::Marker;
use ottla_quorum::MetadataImage;
use ottla_wire::messages::add_partitions_to_txn_response::{
    AddPartitionsToTxnPartitionResult, AddPartitionsToTxnResult, AddPartitionsToTxnTopicResult,
};
use ottla_wire::messages::write_txn_markers_response::{
    WritableTxnMarkerPartitionResult, WritableTxnMarkerResult, WritableTxnMarkerTopicResult,
};
use ottla_wire::messages::{
    AddPartitionsToTxnRequest, AddPartitionsToTxnResponse, WriteTxnMarkersRequest, WriteTxnMarkersResponse,
};
use ottla_wire::records::metadata::{PartitionRecord, RegisterBrokerRecord, TopicRecord};
use ottla_wire::{ApiKey, ErrorCode, Request, Uuid, decode_exact, encode_to_bytes};
use parking_lot::Mutex;
use tokio::sync::watch;
use tokio::time::{Instant, sleep, timeout};

use super::*;
use crate::config::Config;

const STATE_TOPIC: &str = "__transaction_state";
/// A broker that never responds.
const UNRESPONSIVE: i32 = 9;
const SENDER: u64 = 77;
const TEST_TIMEOUT: Duration = Duration::from_secs(20);
const SHORT_DELAY: Duration = Duration::from_millis(50);
const MARKER: Marker =
    Marker { producer_id: 7, producer_epoch: 1, coordinator_epoch: 2, commit: true, transaction_version: 2 };

/// All other brokers.
#[derive(Clone, Default)]
struct MockBrokers(Arc<Mutex<Script>>);

#[derive(Default)]
struct Script {
    /// The error to return, by partition index.
    errors: HashMap<i32, ErrorCode>,
    /// The number of upcoming requests that fail.
    failures: usize,
    /// For each completed request: the broker, and the producer ID and partition of each row.
    seen: Vec<(i32, Vec<(i64, i32)>)>,
    /// The token of each marker that was sent, with or without a response.
    tokens: Vec<Option<MarkerToken>>,
}

struct MockPeer(i32, MockBrokers);

impl Connect for MockBrokers {
    type Peer = MockPeer;

    fn peer(&self, node: i32) -> MockPeer {
        MockPeer(node, self.clone())
    }
}

impl Peer for MockPeer {
    async fn call<R: Request + Send>(
        &mut self,
        build: impl FnOnce(i16) -> R + Send,
    ) -> Result<R::Response, PeerError> {
        // The oldest versions used between brokers.
        let version = if R::KEY == ApiKey::WriteTxnMarkers { 1 } else { 4 };
        let request = encode_to_bytes(&build(version), version).unwrap();
        if R::KEY == ApiKey::WriteTxnMarkers {
            let sent: WriteTxnMarkersRequest = decode_exact(request.clone(), version).unwrap();
            let tokens =
                sent.markers.iter().map(|marker| MarkerToken::decode(&marker.topics[0]).unwrap().pop());
            self.1.0.lock().tokens.extend(tokens);
        }

        if self.0 == UNRESPONSIVE {
            std::future::pending::<()>().await;
        }
        let mut script = self.1.0.lock();
        if let Some(left) = script.failures.checked_sub(1) {
            script.failures = left;
            return Err(PeerError("closed".into()));
        }

        let mut rows = Vec::new();
        let mut code = |producer, index| {
            rows.push((producer, index));
            script.errors.get(&index).map_or(0, |error| error.code())
        };
        let response = match R::KEY {
            ApiKey::WriteTxnMarkers => encode_to_bytes(
                &markers_response(decode_exact(request, version).unwrap(), &mut code),
                version,
            ),
            _ => encode_to_bytes(
                &add_partitions_response(decode_exact(request, version).unwrap(), &mut code),
                version,
            ),
        };

        script.seen.push((self.0, rows));
        Ok(decode_exact(response.unwrap(), version).unwrap())
    }
}

pub(super) fn markers_response(
    request: WriteTxnMarkersRequest,
    code: &mut impl FnMut(i64, i32) -> i16,
) -> WriteTxnMarkersResponse {
    let mut response = WriteTxnMarkersResponse::default();
    for marker in request.markers {
        let mut result = WritableTxnMarkerResult { producer_id: marker.producer_id, ..Default::default() };
        for topic in marker.topics {
            let row = |partition_index| WritableTxnMarkerPartitionResult {
                partition_index,
                error_code: code(marker.producer_id, partition_index),
                ..Default::default()
            };
            let partitions = topic.partition_indexes.into_iter().map(row).collect();
            result.topics.push(WritableTxnMarkerTopicResult {
                name: topic.name,
                partitions,
                ..Default::default()
            });
        }
        response.markers.push(result);
    }
    response
}

fn add_partitions_response(
    request: AddPartitionsToTxnRequest,
    code: &mut impl FnMut(i64, i32) -> i16,
) -> AddPartitionsToTxnResponse {
    let mut response = AddPartitionsToTxnResponse::default();
    for transaction in request.transactions {
        let mut result =
            AddPartitionsToTxnResult { transactional_id: transaction.transactional_id, ..Default::default() };
        for topic in transaction.topics {
            let row = |partition_index| AddPartitionsToTxnPartitionResult {
                partition_index,
                partition_error_code: code(transaction.producer_id, partition_index),
                ..Default::default()
            };
            let results_by_partition = topic.partitions.into_iter().rev().map(row).collect();
            let topic = AddPartitionsToTxnTopicResult {
                name: topic.name,
                results_by_partition,
                ..Default::default()
            };
            result.topic_results.push(topic);
        }
        response.results_by_transaction.push(result);
    }
    response
}

/// Metadata with one topic, whose partitions have these leaders.
fn image(topic: &str, leaders: &[i32]) -> Arc<MetadataImage> {
    let mut image = MetadataImage::empty("cluster".into());
    let topic_id = Uuid::from_bytes([7; 16]);
    image.apply(&TopicRecord { name: topic.into(), topic_id, ..Default::default() }.into()).unwrap();
    for (partition_id, leader) in (0..).zip(leaders.iter().copied()) {
        let replicas = vec![1, 2, UNRESPONSIVE];
        let isr = vec![1, 2, UNRESPONSIVE];
        let partition =
            PartitionRecord { partition_id, topic_id, leader, replicas, isr, ..Default::default() };
        image.apply(&partition.into()).unwrap();
    }
    Arc::new(image)
}

fn topic_partitions(indexes: &[i32]) -> Vec<(Str, i32)> {
    indexes.iter().map(|index| (Str::from("t"), *index)).collect()
}

type Metadata = watch::Sender<Arc<MetadataImage>>;

fn verifier(
    coordinators: &[i32],
    overrides: &[(&str, &str)],
) -> (Verifier<MockBrokers>, MockBrokers, Metadata) {
    let brokers = MockBrokers::default();
    let (metadata, images) = watch::channel(image(STATE_TOPIC, coordinators));
    let config = Config::from_overrides(overrides).unwrap();
    (Verifier::new(brokers.clone(), images, &config.producers, Arc::default()), brokers, metadata)
}

fn markers(leaders: &[i32]) -> (MarkerSender<MockBrokers>, MockBrokers, Metadata) {
    let brokers = MockBrokers::default();
    let (metadata, images) = watch::channel(image("t", leaders));
    (MarkerSender::new(brokers.clone(), images, SENDER), brokers, metadata)
}

async fn verify(verifier: &Verifier<MockBrokers>, verify_only: bool) -> ErrorCode {
    verifier.verify(&"id".into(), 7, 0, verify_only, topic_partitions(&[0])).await[0]
}

#[tokio::test]
async fn verifications_are_batched_by_coordinator_with_separate_results() {
    let (verifier, brokers, _metadata) = verifier(&[1, 2], &[]);
    brokers.0.lock().errors.insert(5, ErrorCode::TransactionAbortable);

    // Java's hash of "b" and "d" is even, that of "a" is odd.
    let requests = [("b", 1, vec![5, 6]), ("b", 2, vec![6]), ("d", 3, vec![5]), ("a", 4, vec![6])];
    let verifier = &verifier;
    let send = |(id, producer, indexes): (&'static str, i64, Vec<i32>)| async move {
        verifier.verify(&id.into(), producer, 0, true, topic_partitions(&indexes)).await
    };

    let none = ErrorCode::None;
    let abortable = ErrorCode::TransactionAbortable;
    assert_eq!(
        join_all(requests.map(send)).await,
        [vec![abortable, none], vec![none], vec![abortable], vec![none]]
    );

    let mut seen = brokers.0.lock().seen.clone();
    seen.sort_by_key(|(node, _)| *node);
    assert_eq!(seen, [(1, vec![(1, 6), (1, 5), (3, 5)]), (1, vec![(2, 6)]), (2, vec![(4, 6)])]);
}

#[tokio::test]
async fn verification_does_not_hang_on_a_missing_failing_or_replaced_coordinator() {
    let (verifier, brokers, metadata) = verifier(&[-1], &[]);
    assert_eq!(verify(&verifier, true).await, ErrorCode::CoordinatorNotAvailable);

    metadata.send_replace(image(STATE_TOPIC, &[UNRESPONSIVE]));
    let replace = async {
        sleep(SHORT_DELAY).await;
        metadata.send_replace(image(STATE_TOPIC, &[1]));
    };
    let (code, ()) = tokio::join!(timeout(TEST_TIMEOUT, verify(&verifier, true)), replace);
    assert_eq!(code, Ok(ErrorCode::CoordinatorNotAvailable));

    for (failures, code) in [(1, ErrorCode::None), (2, ErrorCode::NetworkException)] {
        brokers.0.lock().failures = failures;
        assert_eq!(verify(&verifier, true).await, code);
    }
}

#[tokio::test]
async fn adding_waits_for_the_previous_transaction_as_configured() {
    let backoff = "add.partitions.to.txn.retry.backoff.ms";
    let max_backoff = "add.partitions.to.txn.retry.backoff.max.ms";
    // Under load the test sends fewer requests and takes longer, so the bounds allow for that.
    for (overrides, verify_only, requests, at_least_ms) in [
        (&[][..], true, 1..=1, 0),
        (&[], false, 2..=11, 100),
        (&[(max_backoff, "0")], false, 1..=1, 0),
        (&[(max_backoff, "500")], false, 2..=31, 500),
        (&[(max_backoff, "500"), (backoff, "1")], false, 32..=502, 500),
    ] {
        let (verifier, brokers, _metadata) = verifier(&[1], overrides);
        brokers.0.lock().errors.insert(0, ErrorCode::ConcurrentTransactions);

        let start = Instant::now();
        assert_eq!(verify(&verifier, verify_only).await, ErrorCode::ConcurrentTransactions);
        let sent = brokers.0.lock().seen.len();
        let took = start.elapsed().as_millis();
        assert!(requests.contains(&sent) && took >= at_least_ms, "{overrides:?}: {sent} in {took} ms");
    }
}

#[tokio::test]
async fn verifying_can_be_switched_off_and_adding_cannot() {
    let (verifier, brokers, _metadata) =
        verifier(&[1], &[("transaction.partition.verification.enable", "false")]);
    brokers.0.lock().errors.insert(0, ErrorCode::ProducerFenced);
    assert_eq!(verify(&verifier, true).await, ErrorCode::None);
    assert_eq!(verify(&verifier, false).await, ErrorCode::ProducerFenced);

    verifier.configure(&Config::from_overrides(&[]).unwrap().producers);
    assert_eq!(verify(&verifier, true).await, ErrorCode::ProducerFenced);
}

#[tokio::test]
async fn a_marker_follows_its_partitions_to_their_next_leaders() {
    let (markers, brokers, metadata) = markers(&[1, UNRESPONSIVE, -1, 1]);
    brokers.0.lock().errors.insert(3, ErrorCode::UnknownTopicOrPartition);
    let elect_and_delete = async {
        sleep(SHORT_DELAY).await;
        metadata.send_replace(image("t", &[1, 2, 2]));
    };

    let (written, ()) = tokio::join!(
        timeout(TEST_TIMEOUT, markers.write(MARKER, topic_partitions(&[0, 1, 2, 3, 4]))),
        elect_and_delete
    );
    assert_eq!(written, Ok(Ok(())));
    assert_eq!(brokers.0.lock().seen, [(1, vec![(7, 0), (7, 3)]), (2, vec![(7, 2), (7, 1)])]);
}

#[tokio::test]
async fn a_marker_without_its_own_epoch_is_not_resent_until_its_broker_is_fenced() {
    let (markers, brokers, metadata) = markers(&[UNRESPONSIVE, UNRESPONSIVE]);
    let publish = |leaders: &[i32], fenced| {
        let mut image = Arc::unwrap_or_clone(image("t", leaders));
        let broker = RegisterBrokerRecord { broker_id: UNRESPONSIVE, fenced, ..Default::default() };
        image.apply(&broker.into()).unwrap();
        metadata.send_replace(Arc::new(image));
    };

    let mut written =
        Box::pin(markers.write(Marker { transaction_version: 0, ..MARKER }, topic_partitions(&[0, 1])));
    for (leaders, fenced) in
        [([UNRESPONSIVE, UNRESPONSIVE], false), ([UNRESPONSIVE, 1], false), ([1, 1], false), ([-1, 1], true)]
    {
        publish(&leaders, fenced);
        assert!(timeout(SHORT_DELAY, &mut written).await.is_err());
        assert_eq!(brokers.0.lock().seen, [], "{leaders:?}");
    }

    publish(&[1, 1], true);
    assert_eq!(timeout(TEST_TIMEOUT, written).await, Ok(Ok(())));
}

#[tokio::test]
async fn a_marker_without_a_response_is_never_resent_in_the_same_generation() {
    let (markers, brokers, _metadata) = markers(&[1, UNRESPONSIVE]);
    let marker = Marker { transaction_version: 0, ..MARKER };
    let generations = || {
        let tokens = std::mem::take(&mut brokers.0.lock().tokens);
        tokens.iter().map(|token| token.map(|token| token.generation)).collect::<Vec<_>>()
    };

    brokers.0.lock().failures = 2;
    for _ in 0..2 {
        assert_eq!(markers.write(marker, topic_partitions(&[0])).await, Ok(()));
    }
    assert_eq!(generations(), [0, 1, 2, 2].map(Some), "lost connections");

    for generation in 0..2 {
        let written = markers.write(marker, topic_partitions(&[1]));
        let sent = async {
            while brokers.0.lock().tokens.is_empty() {
                sleep(Duration::from_millis(1)).await;
            }
        };
        tokio::select! { _ = written => panic!("the broker never responds"), () = sent => {} }
        assert_eq!(generations(), [Some(generation)], "cancelled writes");
    }

    assert_eq!(markers.write(MARKER, topic_partitions(&[0])).await, Ok(()));
    assert_eq!(generations(), [None], "version 2 needs no token");
}

#[tokio::test]
async fn a_marker_is_retried_until_fenced_or_canceled() {
    let (markers, brokers, _metadata) = markers(&[1]);
    brokers.0.lock().errors.insert(0, ErrorCode::NotEnoughReplicas);
    assert!(timeout(SHORT_DELAY * 10, markers.write(MARKER, topic_partitions(&[0]))).await.is_err());
    sleep(SHORT_DELAY).await;
    assert!((2..=10).contains(&std::mem::take(&mut brokers.0.lock().seen).len()));

    sleep(SHORT_DELAY * 6).await;
    assert_eq!(brokers.0.lock().seen, []);

    brokers.0.lock().errors.insert(0, ErrorCode::TransactionCoordinatorFenced);
    assert_eq!(markers.write(MARKER, topic_partitions(&[0])).await, Err(Fenced));
}

#[tokio::test]
async fn markers_of_many_transactions_share_requests() {
    let (markers, brokers, _metadata) = markers(&[1]);
    let write = |producer_id| markers.write(Marker { producer_id, ..MARKER }, topic_partitions(&[0]));
    assert!(join_all((0..1000).map(write)).await.iter().all(Result::is_ok));
    let sizes: Vec<_> = brokers.0.lock().seen.iter().map(|(_, rows)| rows.len()).collect();
    assert!(sizes.iter().sum::<usize>() == 1000 && sizes.len() < 20, "{sizes:?}");
}
