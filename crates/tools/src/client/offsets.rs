//! Requests to partition leaders: ListOffsets and DeleteRecords.

use std::cell::RefCell;
use std::collections::BTreeMap;
use std::time::Duration;

use ottla_wire::ErrorCode;
use ottla_wire::messages::delete_records_request::{DeleteRecordsPartition, DeleteRecordsTopic};
use ottla_wire::messages::list_offsets_request::{ListOffsetsPartition, ListOffsetsTopic};
use ottla_wire::messages::{DeleteRecordsRequest, ListOffsetsRequest};

use super::{Client, ClientError, Refusal, Result, check};
use crate::partition::{TopicPartition, by_topic};

/// The special timestamp for the latest offset.
pub const LATEST: i64 = -1;
/// The special timestamp for the earliest offset.
pub const EARLIEST: i64 = -2;

/// A timestamp or an offset for each partition.
type Asked = BTreeMap<TopicPartition, i64>;
/// An offset or an error for each partition.
pub type Offsets = BTreeMap<TopicPartition, Result<i64, Refusal>>;

impl Client {
    /// Returns each partition's first offset at or after `timestamp`, or -1 if there is none.
    pub async fn offsets_at<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        timestamp: i64,
        read_committed: bool,
    ) -> Result<Offsets> {
        let asked = partitions.into_iter().map(|it| (it.clone(), timestamp)).collect();
        self.ask_leaders(&asked, async |address, asked| {
            let entry = |it: &TopicPartition| ListOffsetsPartition {
                partition_index: it.partition,
                timestamp,
                ..Default::default()
            };
            let topic = |name, partitions| ListOffsetsTopic { name, partitions, ..Default::default() };
            let request = ListOffsetsRequest {
                replica_id: -1,
                isolation_level: read_committed.into(),
                topics: by_topic(asked.keys().map(|it| (it, entry(it))), topic),
                timeout_ms: self.timeout_ms(),
                ..Default::default()
            };

            let mut found = Offsets::new();
            for topic in self.call(address, &request, Duration::ZERO).await?.topics {
                for it in topic.partitions {
                    let offset = check(it.error_code, None).map(|()| it.offset);
                    found.insert(TopicPartition::new(&topic.name, it.partition_index), offset);
                }
            }
            Ok(found)
        })
        .await
    }

    /// Like [`Client::offsets_at`], but fails if any partition has an error.
    pub async fn all_offsets_at<'a>(
        &self,
        partitions: impl IntoIterator<Item = &'a TopicPartition>,
        timestamp: i64,
    ) -> Result<Asked> {
        self.offsets_at(partitions, timestamp, false)
            .await?
            .into_iter()
            .map(|(it, offset)| Ok((it, offset?)))
            .collect()
    }

    /// Deletes the records before these offsets. Returns the new log start offsets.
    pub async fn delete_records(&self, before: &Asked) -> Result<Offsets> {
        self.ask_leaders(before, async |address, asked| {
            let entry = |it: &TopicPartition, offset| DeleteRecordsPartition {
                partition_index: it.partition,
                offset,
                ..Default::default()
            };
            let topic = |name, partitions| DeleteRecordsTopic { name, partitions, ..Default::default() };
            let topics = by_topic(asked.iter().map(|(it, offset)| (it, entry(it, *offset))), topic);
            let request =
                DeleteRecordsRequest { topics, timeout_ms: self.timeout_ms(), ..Default::default() };

            let mut found = Offsets::new();
            for topic in self.call(address, &request, Duration::ZERO).await?.topics {
                for it in topic.partitions {
                    let start = check(it.error_code, None).map(|()| it.low_watermark);
                    found.insert(TopicPartition::new(&topic.name, it.partition_index), start);
                }
            }
            Ok(found)
        })
        .await
    }

    /// Sends each leader a request for its partitions, and retries partitions with retriable errors. On
    /// timeout, these partitions keep their last error.
    async fn ask_leaders(
        &self,
        asked: &Asked,
        ask: impl AsyncFn(&str, &Asked) -> Result<Offsets>,
    ) -> Result<Offsets> {
        let found = RefCell::new(Offsets::new());
        let open = || -> Asked {
            let is_open = |it: &TopicPartition| {
                found.borrow().get(it).is_none_or(|it| it.as_ref().is_err_and(may_change))
            };
            asked.iter().filter(|(it, _)| is_open(it)).map(|(it, number)| (it.clone(), *number)).collect()
        };

        let round = async || {
            let (led, refused) = self.by_leader(open()).await?;
            found.borrow_mut().extend(refused);

            let answers =
                futures::future::join_all(led.iter().map(|(address, asked)| ask(address, asked))).await;
            let (answers, failures): (Vec<_>, Vec<_>) = answers.into_iter().partition(Result::is_ok);
            found.borrow_mut().extend(answers.into_iter().flatten().flatten());
            failures.into_iter().try_for_each(|failure| failure.map(drop))?;

            if open().is_empty() { Ok(()) } else { Err(Refusal::of(ErrorCode::LeaderNotAvailable).into()) }
        };

        match self.retry(round).await {
            Err(ClientError::Late(..)) if found.borrow().len() == asked.len() => Ok(found.take()),
            outcome => outcome.map(|()| found.take()),
        }
    }

    /// Groups partitions by leader address. Also returns an error for each partition without a leader.
    async fn by_leader(&self, asked: Asked) -> Result<(BTreeMap<String, Asked>, Offsets)> {
        let mut led = BTreeMap::<_, Asked>::new();
        let mut refused = Offsets::new();
        for ((name, partition), number) in
            self.partitions(asked.keys()).await?.into_iter().zip(asked.values())
        {
            let address = partition.map(|it| it.leader.and_then(|leader| self.address_of(leader).ok()));
            match address.and_then(|it| it.ok_or(Refusal::of(ErrorCode::LeaderNotAvailable))) {
                Ok(address) => drop(led.entry(address).or_default().insert(name, *number)),
                Err(refusal) => drop(refused.insert(name, Err(refusal))),
            }
        }

        Ok((led, refused))
    }
}

/// A partition that is missing from the metadata is not retried. The same error code from a leader only means
/// that the leader lags behind, and comes without a message.
fn may_change(refusal: &Refusal) -> bool {
    refusal.code.is_retriable()
        && (refusal.code != ErrorCode::UnknownTopicOrPartition || refusal.message.is_none())
}
