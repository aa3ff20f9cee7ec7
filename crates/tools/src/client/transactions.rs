//! Transaction requests to coordinators and partition leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_wire::messages::describe_producers_request::TopicRequest;
use ottla_wire::messages::describe_producers_response::ProducerState;
use ottla_wire::messages::describe_transactions_response::TransactionState as TransactionDescription;
use ottla_wire::messages::list_transactions_response::TransactionState as TransactionListing;
use ottla_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use ottla_wire::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest,
};
use ottla_wire::{ErrorCode, Request, Str};

use super::{Client, Result, ServerError, check};
use crate::partition::{TopicPartition, indexes_by_topic};

/// The FindCoordinator key type for a transactional ID.
const TRANSACTION_KEY_TYPE: i8 = 1;
/// The maximum number of partitions in one DescribeProducers request.
const MAX_PARTITIONS_PER_REQUEST: usize = 500;

/// Identifies the producer and the coordinator epoch in a transaction marker.
#[derive(Debug, Clone, Copy)]
pub struct AbortMarker {
    /// The producer ID.
    pub producer_id: i64,
    /// The producer epoch.
    pub producer_epoch: i16,
    /// A partition rejects a coordinator epoch below the last one that it has seen.
    pub coordinator_epoch: i32,
}

impl Client {
    /// Lists the transactions on all brokers that match the request's filters, each with its coordinator's
    /// ID.
    pub async fn transactions(
        &self,
        request: &ListTransactionsRequest,
    ) -> Result<Vec<(i32, TransactionListing)>> {
        let mut all = Vec::new();
        for node in self.cluster(false).await?.1 {
            let listed = self.retry(async || {
                let response = self.call(&node.address(), request, Duration::ZERO).await?;
                Ok(check(response.error_code, None).map(|()| response.transaction_states)?)
            });
            all.extend(listed.await?.into_iter().map(|transaction| (node.id, transaction)));
        }

        all.sort_by_key(|(node, transaction)| (*node, transaction.transactional_id.clone()));
        Ok(all)
    }

    /// Describes the latest transaction of a transactional ID. Also returns the coordinator's ID.
    pub async fn transaction(&self, id: &Str) -> Result<(i32, TransactionDescription)> {
        let request =
            DescribeTransactionsRequest { transactional_ids: vec![id.clone()], ..Default::default() };

        self.retry(async || {
            let (coordinator, mut response) = self.call_coordinator(id, &request).await?;
            let transaction =
                response.transaction_states.pop().ok_or(ServerError::of(ErrorCode::UnknownServerError))?;
            check(transaction.error_code, None)?;
            Ok((coordinator, transaction))
        })
        .await
    }

    /// Fences the current producer of a transactional ID, and aborts its open transaction. Returns the new
    /// producer ID and epoch.
    pub async fn init_producer_id(&self, id: &Str, transaction_timeout_ms: i32) -> Result<(i64, i16)> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms,
            ..Default::default()
        };

        self.retry(async || {
            let (_, response) = self.call_coordinator(id, &request).await?;
            Ok(check(response.error_code, None).map(|()| (response.producer_id, response.producer_epoch))?)
        })
        .await
    }

    /// Commits a transaction. Returns the producer ID and epoch for the next transaction.
    pub async fn commit_transaction(
        &self,
        id: &Str,
        (producer_id, producer_epoch): (i64, i16),
    ) -> Result<(i64, i16)> {
        let request = EndTxnRequest {
            transactional_id: id.clone(),
            producer_id,
            producer_epoch,
            committed: true,
            ..Default::default()
        };

        self.retry(async || {
            let (_, response) = self.call_coordinator(id, &request).await?;
            Ok(check(response.error_code, None).map(|()| (response.producer_id, response.producer_epoch))?)
        })
        .await
    }

    /// Describes the active producers of these partitions, sorted by ID. Queries `broker`, or else the
    /// leaders.
    pub async fn producers(
        &self,
        partitions: &[TopicPartition],
        broker: Option<i32>,
    ) -> Result<BTreeMap<TopicPartition, Vec<ProducerState>>> {
        let mut all = BTreeMap::new();
        for chunk in partitions.chunks(MAX_PARTITIONS_PER_REQUEST) {
            all.extend(self.retry(async || self.producers_once(chunk, broker).await).await??);
        }

        for producers in all.values_mut() {
            producers.sort_by_key(|producer| producer.producer_id);
        }
        Ok(all)
    }

    /// Writes an abort marker to a partition, bypassing the transaction coordinator.
    pub async fn abort(&self, partition: &TopicPartition, marker: AbortMarker) -> Result<()> {
        let AbortMarker { producer_id, producer_epoch, coordinator_epoch } = marker;
        let topic = |name, partition_indexes| WritableTxnMarkerTopic {
            name,
            partition_indexes,
            ..Default::default()
        };
        let topics = indexes_by_topic([partition], topic);
        let marker = WritableTxnMarker {
            producer_id,
            producer_epoch,
            coordinator_epoch,
            topics,
            transaction_result: false,
            ..Default::default()
        };
        let request = WriteTxnMarkersRequest { markers: vec![marker], ..Default::default() };

        let attempt = async || {
            let leaders = match self.group_by_broker(std::slice::from_ref(partition), None).await? {
                Ok(leaders) => leaders,
                Err(error) => return Ok(Err(error)),
            };

            for leader in leaders.keys() {
                let topics = self
                    .send_to_node(*leader, &request)
                    .await?
                    .markers
                    .into_iter()
                    .flat_map(|marker| marker.topics);
                topics
                    .flat_map(|topic| topic.partitions)
                    .try_for_each(|partition| check(partition.error_code, None))?;
            }
            Ok(Ok(()))
        };
        Ok(self.retry(attempt).await??)
    }

    async fn call_coordinator<R: Request>(&self, id: &Str, request: &R) -> Result<(i32, R::Response)> {
        let coordinator = self.find_coordinator(id, TRANSACTION_KEY_TYPE).await?;
        Ok((coordinator.id, self.call(&coordinator.address(), request, Duration::ZERO).await?))
    }

    /// The inner error must not be retried.
    async fn producers_once(
        &self,
        partitions: &[TopicPartition],
        broker: Option<i32>,
    ) -> Result<Result<Vec<(TopicPartition, Vec<ProducerState>)>, ServerError>> {
        let by_broker = match self.group_by_broker(partitions, broker).await? {
            Ok(by_broker) => by_broker,
            Err(error) => return Ok(Err(error)),
        };

        let mut producers = Vec::new();
        for (node, partitions) in by_broker {
            let topic =
                |name, partition_indexes| TopicRequest { name, partition_indexes, ..Default::default() };
            let request = DescribeProducersRequest {
                topics: indexes_by_topic(&partitions, topic),
                ..Default::default()
            };

            for topic in self.send_to_node(node, &request).await?.topics {
                for result in topic.partitions {
                    match check(result.error_code, result.error_message.as_ref()) {
                        Err(error) if broker.is_some() => return Ok(Err(error)),
                        checked => checked?,
                    }
                    producers.push((
                        TopicPartition::new(&topic.name, result.partition_index),
                        result.active_producers,
                    ));
                }
            }
        }

        Ok(Ok(producers))
    }

    /// Groups the partitions by the broker to query: `broker`, or else their leader. The inner error means
    /// that a partition does not exist, and must not be retried.
    async fn group_by_broker(
        &self,
        partitions: &[TopicPartition],
        broker: Option<i32>,
    ) -> Result<Result<BTreeMap<i32, Vec<TopicPartition>>, ServerError>> {
        let mut by_broker = BTreeMap::<_, Vec<_>>::new();
        for (name, partition) in self.partitions(partitions).await? {
            let node = match partition {
                Ok(partition) => {
                    broker.or(partition.leader).filter(|id| broker.is_some() || self.address_of(*id).is_ok())
                }
                Err(error) => return Ok(Err(error)),
            };
            by_broker
                .entry(node.ok_or(ServerError::of(ErrorCode::LeaderNotAvailable))?)
                .or_default()
                .push(name);
        }

        Ok(Ok(by_broker))
    }
}
