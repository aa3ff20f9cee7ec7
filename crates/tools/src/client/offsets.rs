//! Requests to partition leaders: ListOffsets and DeleteRecords.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_wire::ErrorCode;
use ottla_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{DeleteRecordsRequest, ListOffsetsRequest};

use super::{Client, ClientError, Result, ServerError, check};
use crate::partition::{TopicPartition, by_topic};

/// The special timestamp for the latest offset.
pub const LATEST: i64 = -1;
/// The special timestamp for the earliest offset.
pub const EARLIEST: i64 = -2;

/// A timestamp or an offset for each partition.
type PartitionValues = BTreeMap<TopicPartition, i64>;
/// An offset or an error for each partition.
pub type OffsetResults = BTreeMap<TopicPartition, Result<i64, ServerError>>;

impl Client {
    /// Returns each partition's first offset at or after `timestamp`, or -1 if there is none.
    pub async fn offsets_at<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        timestamp: i64,
        read_committed: bool,
    ) -> Result<OffsetResults> {
        let requested = partitions.into_iter().map(|partition| (partition.clone(), timestamp)).collect();
        self.send_to_leaders(&requested, async |address, requested| {
            let entry = |partition: &TopicPartition| ListOffsetsPartition {
                partition_index: partition.partition,
                timestamp,
                ..Default::default()
            };
            let topic = |name, partitions| ListOffsetsTopic { name, partitions, ..Default::default() };
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: read_committed.into(),
                topics: by_topic(requested.keys().map(|partition| (partition, entry(partition))), topic),
                timeout_ms: self.timeout_ms(),
                ..Default::default()
            };

            let mut results = OffsetResults::new();
            for topic in self.call(address, &request, Duration::ZERO).await?.topics {
                for partition in topic.partitions {
                    let offset = check(partition.error_code, None).map(|()| partition.offset);
                    results.insert(TopicPartition::new(&topic.name, partition.partition_index), offset);
                }
            }
            Ok(results)
        })
        .await
    }

    /// Like [`Client::offsets_at`], but fails if any partition has an error.
    pub async fn all_offsets_at<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        timestamp: i64,
    ) -> Result<PartitionValues> {
        self.offsets_at(partitions, timestamp, false)
            .await?
            .into_iter()
            .map(|(partition, offset)| Ok((partition, offset?)))
            .collect()
    }

    /// Deletes the records before these offsets. Returns the new log start offsets.
    pub async fn delete_records(&self, before: &PartitionValues) -> Result<OffsetResults> {
        self.send_to_leaders(before, async |address, requested| {
            let entry = |partition: &TopicPartition, offset| DeleteRecordsPartition {
                partition_index: partition.partition,
                offset,
                ..Default::default()
            };
            let topic = |name, partitions| DeleteRecordsTopic { name, partitions, ..Default::default() };
            let topics = by_topic(
                requested.iter().map(|(partition, offset)| (partition, entry(partition, *offset))),
                topic,
            );
            let request =
                DeleteRecordsRequest { topics, timeout_ms: self.timeout_ms(), ..Default::default() };

            let mut results = OffsetResults::new();
            for topic in self.call(address, &request, Duration::ZERO).await?.topics {
                for result in topic.partitions {
                    let start = check(result.error_code, None).map(|()| result.low_watermark);
                    results.insert(TopicPartition::new(&topic.name, result.partition_index), start);
                }
            }
            Ok(results)
        })
        .await
    }

    /// Sends each leader a request for its partitions, and retries partitions with retriable errors. On
    /// timeout, these partitions keep their last error.
    async fn send_to_leaders(
        &self,
        requested: &PartitionValues,
        send: impl AsyncFn(&str, &PartitionValues) -> Result<OffsetResults>,
    ) -> Result<OffsetResults> {
        let results = RefCell::new(OffsetResults::new());
        let pending = || -> PartitionValues {
            let is_pending = |partition: &TopicPartition| {
                results.borrow().get(partition).is_none_or(|result| result.as_ref().is_err_and(should_retry))
            };
            requested
                .iter()
                .filter(|(partition, _)| is_pending(partition))
                .map(|(partition, number)| (partition.clone(), *number))
                .collect()
        };

        let round = async || {
            let (by_leader, errors) = self.by_leader(pending()).await?;
            results.borrow_mut().extend(errors);

            let responses = futures::future::join_all(
                by_leader.iter().map(|(address, requested)| send(address, requested)),
            )
            .await;
            let (responses, failures): (Vec<_>, Vec<_>) = responses.into_iter().partition(Result::is_ok);
            results.borrow_mut().extend(responses.into_iter().flatten().flatten());
            failures.into_iter().try_for_each(|failure| failure.map(drop))?;

            if pending().is_empty() {
                Ok(())
            } else {
                Err(ServerError::of(ErrorCode::LeaderNotAvailable).into())
            }
        };

        match self.retry(round).await {
            Err(ClientError::TimedOut(..)) if results.borrow().len() == requested.len() => Ok(results.take()),
            outcome => outcome.map(|()| results.take()),
        }
    }

    /// Groups partitions by leader address. Also returns an error for each partition without a leader.
    async fn by_leader(
        &self,
        requested: PartitionValues,
    ) -> Result<(BTreeMap<String, PartitionValues>, OffsetResults)> {
        let mut by_leader = BTreeMap::<_, PartitionValues>::new();
        let mut errors = OffsetResults::new();
        for ((name, partition), number) in
            self.partitions(requested.keys()).await?.into_iter().zip(requested.values())
        {
            let address =
                partition.map(|partition| partition.leader.and_then(|leader| self.address_of(leader).ok()));
            match address.and_then(|address| address.ok_or(ServerError::of(ErrorCode::LeaderNotAvailable))) {
                Ok(address) => drop(by_leader.entry(address).or_default().insert(name, *number)),
                Err(error) => drop(errors.insert(name, Err(error))),
            }
        }

        Ok((by_leader, errors))
    }
}

/// A partition that is missing from the metadata is not retried. The same error code from a leader only means
/// that the leader lags behind, and comes without a message.
fn should_retry(error: &ServerError) -> bool {
    error.code.is_retriable() && (error.code != ErrorCode::UnknownTopicOrPartition || error.message.is_none())
}
