//! Verifies with a transaction's coordinator that partitions belong to the transaction, or adds them
//! (KIP-890).

use std::collections::HashMap;
use std::fmt;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use ottla_common::peer::Connect;
use ottla_coordinators::placement::{TRANSACTIONS_TOPIC, partition_of};
use ottla_quorum::MetadataImage;
use ottla_wire::messages::add_partitions_to_txn_request::{
    AddPartitionsToTxnTopic, AddPartitionsToTxnTransaction,
};
use ottla_wire::messages::{AddPartitionsToTxnRequest, AddPartitionsToTxnResponse};
use ottla_wire::{ErrorCode, Str};
use tokio::time::Instant;

use super::by_topic;
use crate::cluster_client::inter_broker_sender::{
    BatchedRequest, Handler, Images, InterBrokerSender, leader, response_error, wait_for_image,
};
use crate::config::Producers;
use crate::replication::Connections;
use crate::telemetry::Metrics;

/// The initial backoff while the previous transaction completes, which takes only a few replicated writes.
const INITIAL_BACKOFF: Duration = Duration::from_millis(1);

/// Sends AddPartitionsToTxn requests for the partitions that this broker leads.
pub struct Verifier<C: Connect = Connections> {
    requests: Arc<InterBrokerSender<VerificationItem, C>>,
    images: Images,
    is_enabled: AtomicBool,
    max_backoff: Duration,
    retry_timeout: Duration,
    metrics: Arc<Metrics>,
}

impl<C: Connect> fmt::Debug for Verifier<C> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Verifier").field("is_enabled", &self.is_enabled).finish_non_exhaustive()
    }
}

/// One transaction's entry in an AddPartitionsToTxn request.
#[derive(Debug, Clone)]
struct VerificationItem {
    transactional_id: Str,
    producer_id: i64,
    producer_epoch: i16,
    verify_only: bool,
    partitions: Vec<(Str, i32)>,
}

impl<C: Connect> Verifier<C> {
    /// Looks up coordinators in `images`.
    pub fn new(connections: C, images: Images, config: &Producers, metrics: Arc<Metrics>) -> Self {
        Self {
            requests: InterBrokerSender::new(connections),
            images,
            is_enabled: AtomicBool::new(config.verifies_transactions),
            max_backoff: config.add_partitions_backoff,
            retry_timeout: config.add_partitions_timeout,
            metrics,
        }
    }

    /// Routes requests for this broker, `node`, directly to `handler`.
    pub fn set_local_handler(&self, node: i32, handler: Handler<AddPartitionsToTxnRequest>) {
        self.requests.set_local_handler(node, handler);
    }

    /// Applies dynamic config changes.
    pub fn configure(&self, config: &Producers) {
        self.is_enabled.store(config.verifies_transactions, Ordering::Relaxed);
    }

    /// Whether a request to the coordinator is needed. Verification can be disabled, but adding partitions
    /// cannot.
    pub fn needs_coordinator(&self, verify_only: bool) -> bool {
        !verify_only || self.is_enabled.load(Ordering::Relaxed)
    }

    /// Returns one error code per partition, in order: the coordinator's code, COORDINATOR_NOT_AVAILABLE if
    /// there is no coordinator, or NETWORK_EXCEPTION if it did not respond. Without `verify_only` the
    /// partitions are added, with retries for a limited time while the previous transaction is still
    /// completing.
    pub async fn verify(
        &self,
        transactional_id: &Str,
        producer_id: i64,
        producer_epoch: i16,
        verify_only: bool,
        partitions: Vec<(Str, i32)>,
    ) -> Vec<ErrorCode> {
        if partitions.is_empty() || !self.needs_coordinator(verify_only) {
            return vec![ErrorCode::None; partitions.len()];
        }

        let transactional_id = transactional_id.clone();
        let item =
            VerificationItem { transactional_id, producer_id, producer_epoch, verify_only, partitions };
        let start = Instant::now();
        let mut backoff = INITIAL_BACKOFF;
        loop {
            let codes = self.send_once(&item).await;
            let remaining = self.retry_timeout.saturating_sub(start.elapsed());
            if verify_only || remaining.is_zero() || !codes.contains(&ErrorCode::ConcurrentTransactions) {
                let failed = codes.iter().filter(|code| **code != ErrorCode::None).count();
                self.metrics.verifications.record(start.elapsed(), failed);
                return codes;
            }

            tokio::time::sleep(backoff.min(remaining)).await;
            backoff = (backoff * 2).min(self.max_backoff);
        }
    }

    async fn send_once(&self, item: &VerificationItem) -> Vec<ErrorCode> {
        let for_all = |code| vec![code; item.partitions.len()];
        let id = &item.transactional_id;
        let Some(node) = coordinator(&self.images.borrow(), id) else {
            return for_all(ErrorCode::CoordinatorNotAvailable);
        };

        tokio::select! {
            biased;
            codes = self.requests.send(node, item.clone()) => {
                codes.unwrap_or_else(|| for_all(ErrorCode::NetworkException))
            }
            () = wait_for_image(&self.images, |image| coordinator(image, id) != Some(node)) => {
                for_all(ErrorCode::CoordinatorNotAvailable)
            }
        }
    }
}

fn coordinator(image: &MetadataImage, transactional_id: &str) -> Option<i32> {
    let count = i32::try_from(image.topics.by_name(TRANSACTIONS_TOPIC)?.partitions.len()).ok()?;
    leader(image, TRANSACTIONS_TOPIC, partition_of(transactional_id, count)?)
}

impl BatchedRequest for VerificationItem {
    type Request = AddPartitionsToTxnRequest;
    type Key = Str;
    type Output = Vec<ErrorCode>;
    const IN_FLIGHT: usize = 1;

    fn key(&self) -> Str {
        self.transactional_id.clone()
    }

    fn request(items: &[Self]) -> AddPartitionsToTxnRequest {
        let topic = |(name, partitions)| AddPartitionsToTxnTopic { name, partitions, ..Default::default() };
        let transaction = |item: &Self| AddPartitionsToTxnTransaction {
            transactional_id: item.transactional_id.clone(),
            producer_id: item.producer_id,
            producer_epoch: item.producer_epoch,
            verify_only: item.verify_only,
            topics: by_topic(&item.partitions).into_iter().map(topic).collect(),
            ..Default::default()
        };
        let transactions = items.iter().map(transaction).collect();
        AddPartitionsToTxnRequest { transactions, ..Default::default() }
    }

    fn results(items: &[Self], response: &AddPartitionsToTxnResponse) -> Vec<Vec<ErrorCode>> {
        let mut codes = HashMap::new();
        for transaction in &response.results_by_transaction {
            for topic in &transaction.topic_results {
                for row in &topic.results_by_partition {
                    let key = (&transaction.transactional_id, &topic.name, row.partition_index);
                    codes.insert(key, row.partition_error_code);
                }
            }
        }

        let top_level_error = Some(&response.error_code).filter(|code| **code != 0);
        let result_for = |item: &Self| {
            let id = &item.transactional_id;
            let code = |(topic, index): &(Str, i32)| {
                response_error(top_level_error.or_else(|| codes.get(&(id, topic, *index))))
            };
            item.partitions.iter().map(code).collect()
        };
        items.iter().map(result_for).collect()
    }
}
