//! Transaction requests to coordinators and partition leaders.

use std::collections::BTreeMap;
use std::time::Duration;

use ottla_wire::messages::describe_producers_request::TopicRequest;
use ottla_wire::messages::describe_producers_response::ProducerState;
use ottla_wire::messages::describe_transactions_response::TransactionState as Described;
use ottla_wire::messages::list_transactions_response::TransactionState as Listed;
use ottla_wire::messages::write_txn_markers_request::{WritableTxnMarker, WritableTxnMarkerTopic};
use ottla_wire::messages::{
    DescribeProducersRequest, DescribeTransactionsRequest, EndTxnRequest, InitProducerIdRequest,
    ListTransactionsRequest, WriteTxnMarkersRequest,
};
use ottla_wire::{ErrorCode, Request, Str};

use super::{Client, Refusal, Result, check};
use crate::partition::{TopicPartition, numbers_by_topic};

/// The FindCoordinator key type for a transactional ID.
const TRANSACTION: i8 = 1;
/// The maximum number of partitions in one DescribeProducers request.
const AT_ONCE: usize = 500;

/// Identifies the producer and the coordinator epoch in a transaction marker.
#[derive(Debug, Clone, Copy)]
pub struct Marker {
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
    pub async fn transactions(&self, request: &ListTransactionsRequest) -> Result<Vec<(i32, Listed)>> {
        let mut all = Vec::new();
        for node in self.cluster(false).await?.1 {
            let listed = self.retry(async || {
                let answer = self.call(&node.address(), request, Duration::ZERO).await?;
                Ok(check(answer.error_code, None).map(|()| answer.transaction_states)?)
            });
            all.extend(listed.await?.into_iter().map(|it| (node.id, it)));
        }

        all.sort_by_key(|(node, it)| (*node, it.transactional_id.clone()));
        Ok(all)
    }

    /// Describes the latest transaction of a transactional ID. Also returns the coordinator's ID.
    pub async fn transaction(&self, id: &Str) -> Result<(i32, Described)> {
        let request =
            DescribeTransactionsRequest { transactional_ids: vec![id.clone()], ..Default::default() };

        self.retry(async || {
            let (coordinator, mut answer) = self.call_coordinator(id, &request).await?;
            let found = answer.transaction_states.pop().ok_or(Refusal::of(ErrorCode::UnknownServerError))?;
            check(found.error_code, None)?;
            Ok((coordinator, found))
        })
        .await
    }

    /// Fences the current producer of a transactional ID, and aborts its open transaction. Returns the new
    /// producer ID and epoch.
    pub async fn take_over(&self, id: &Str, transaction_timeout_ms: i32) -> Result<(i64, i16)> {
        let request = InitProducerIdRequest {
            transactional_id: Some(id.clone()),
            transaction_timeout_ms,
            ..Default::default()
        };

        self.retry(async || {
            let (_, answer) = self.call_coordinator(id, &request).await?;
            Ok(check(answer.error_code, None).map(|()| (answer.producer_id, answer.producer_epoch))?)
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
            let (_, answer) = self.call_coordinator(id, &request).await?;
            Ok(check(answer.error_code, None).map(|()| (answer.producer_id, answer.producer_epoch))?)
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
        for some in partitions.chunks(AT_ONCE) {
            all.extend(self.retry(async || self.producers_once(some, broker).await).await??);
        }

        all.values_mut().for_each(|producers| producers.sort_by_key(|it| it.producer_id));
        Ok(all)
    }

    /// Writes an abort marker to a partition, bypassing the transaction coordinator.
    pub async fn abort(&self, partition: &TopicPartition, marker: Marker) -> Result<()> {
        let Marker { producer_id, producer_epoch, coordinator_epoch } = marker;
        let topic = |name, partition_indexes| WritableTxnMarkerTopic {
            name,
            partition_indexes,
            ..Default::default()
        };
        let topics = numbers_by_topic([partition], topic);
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
            let leaders = match self.asked_brokers(std::slice::from_ref(partition), None).await? {
                Ok(leaders) => leaders,
                Err(refusal) => return Ok(Err(refusal)),
            };

            for leader in leaders.keys() {
                let topics =
                    self.ask_node(*leader, &request).await?.markers.into_iter().flat_map(|it| it.topics);
                topics.flat_map(|it| it.partitions).try_for_each(|it| check(it.error_code, None))?;
            }
            Ok(Ok(()))
        };
        Ok(self.retry(attempt).await??)
    }

    async fn call_coordinator<R: Request>(&self, id: &Str, request: &R) -> Result<(i32, R::Response)> {
        let coordinator = self.find_coordinator(id, TRANSACTION).await?;
        Ok((coordinator.id, self.call(&coordinator.address(), request, Duration::ZERO).await?))
    }

    /// The inner error must not be retried.
    async fn producers_once(
        &self,
        partitions: &[TopicPartition],
        broker: Option<i32>,
    ) -> Result<Result<Vec<(TopicPartition, Vec<ProducerState>)>, Refusal>> {
        let asked = match self.asked_brokers(partitions, broker).await? {
            Ok(asked) => asked,
            Err(refusal) => return Ok(Err(refusal)),
        };

        let mut found = Vec::new();
        for (node, partitions) in asked {
            let topic =
                |name, partition_indexes| TopicRequest { name, partition_indexes, ..Default::default() };
            let request = DescribeProducersRequest {
                topics: numbers_by_topic(&partitions, topic),
                ..Default::default()
            };

            for topic in self.ask_node(node, &request).await?.topics {
                for it in topic.partitions {
                    match check(it.error_code, it.error_message.as_ref()) {
                        Err(refusal) if broker.is_some() => return Ok(Err(refusal)),
                        checked => checked?,
                    }
                    found.push((TopicPartition::new(&topic.name, it.partition_index), it.active_producers));
                }
            }
        }

        Ok(Ok(found))
    }

    /// Groups the partitions by the broker to query: `broker`, or else their leader. The inner error means
    /// that a partition does not exist, and must not be retried.
    async fn asked_brokers(
        &self,
        partitions: &[TopicPartition],
        broker: Option<i32>,
    ) -> Result<Result<BTreeMap<i32, Vec<TopicPartition>>, Refusal>> {
        let mut asked = BTreeMap::<_, Vec<_>>::new();
        for (name, partition) in self.partitions(partitions).await? {
            let node = match partition {
                Ok(partition) => {
                    broker.or(partition.leader).filter(|id| broker.is_some() || self.address_of(*id).is_ok())
                }
                Err(refusal) => return Ok(Err(refusal)),
            };
            asked.entry(node.ok_or(Refusal::of(ErrorCode::LeaderNotAvailable))?).or_default().push(name);
        }

        Ok(Ok(asked))
    }
}
