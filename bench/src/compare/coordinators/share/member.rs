//! A share consumer that sends the same requests as the Java client with default settings, and accepts every
//! record.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;
use std::time::{Duration, Instant};

use anyhow::Context as _;
use ottla_wire::batch::batches;
use ottla_wire::messages::share_acknowledge_request::{self, AcknowledgePartition, AcknowledgeTopic};
use ottla_wire::messages::share_fetch_request::{
    AcknowledgementBatch, FetchPartition, FetchTopic, ForgottenTopic,
};
use ottla_wire::messages::share_fetch_response::PartitionData;
use ottla_wire::messages::{ShareAcknowledgeRequest, ShareFetchRequest, ShareGroupHeartbeatRequest};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::super::{Target, call_with_retry};
use super::value_prefix;
use crate::connection::Connection;

/// The API version of `ShareFetch` and `ShareAcknowledge`.
const VERSION: i16 = 2;
/// `max.poll.records`.
const MAX_RECORDS: i32 = 500;
const ACCEPT: i8 = 1;
/// The epoch that leaves a group, or closes a session.
const FINAL_EPOCH: i32 = -1;

/// A topic ID and a partition index.
pub(super) type Partition = (Uuid, i32);
/// Offset ranges by partition.
pub(super) type Offsets = BTreeMap<Partition, Vec<Range<i64>>>;

pub(super) struct Member {
    coordinator: Connection,
    leader: Connection,
    group: Str,
    id: Str,
    topics: Vec<Str>,
    pub(super) epoch: i32,
    next_heartbeat: Instant,
    pub(super) assigned: BTreeSet<Partition>,
    session_epoch: i32,
    in_session: BTreeSet<Partition>,
    unacknowledged: Offsets,
    /// When the unacknowledged records were requested. Their acquisition locks expire if the broker is too
    /// slow.
    last_fetch_sent: Instant,
    /// All offsets delivered to this member.
    pub(super) received: Offsets,
}

impl Member {
    /// Connects to the broker. The member joins the group with its first heartbeat.
    pub(super) fn new(target: &Target, group: &Str, index: usize, topics: &[Str]) -> anyhow::Result<Self> {
        Ok(Self {
            coordinator: target.connect()?,
            leader: target.connect()?,
            group: group.clone(),
            id: format!("member-{index:015}").into(),
            topics: topics.to_vec(),
            epoch: 0,
            next_heartbeat: Instant::now(),
            assigned: BTreeSet::new(),
            session_epoch: 0,
            in_session: BTreeSet::new(),
            unacknowledged: Offsets::new(),
            last_fetch_sent: Instant::now(),
            received: Offsets::new(),
        })
    }

    pub(super) fn heartbeat(&mut self) -> anyhow::Result<()> {
        let request = ShareGroupHeartbeatRequest {
            group_id: self.group.clone(),
            member_id: self.id.clone(),
            member_epoch: self.epoch,
            subscribed_topic_names: (self.epoch == 0).then(|| self.topics.clone()),
            ..Default::default()
        };
        let response = call_with_retry(&mut self.coordinator, &request, 1, |reply| reply.error_code)?;

        let interval = Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into());
        (self.epoch, self.next_heartbeat) = (response.member_epoch, Instant::now() + interval);
        if let Some(assignment) = response.assignment {
            let topics = assignment.topic_partitions.iter();
            self.assigned = topics
                .flat_map(|topic| topic.partitions.iter().map(|index| (topic.topic_id, *index)))
                .collect();
        }
        Ok(())
    }

    pub(super) fn heartbeat_if_due(&mut self) -> anyhow::Result<()> {
        if Instant::now() < self.next_heartbeat { Ok(()) } else { self.heartbeat() }
    }

    /// Fetches once, which also acknowledges the previous fetch's records. Returns the number of records
    /// acquired.
    pub(super) fn poll(&mut self) -> anyhow::Result<i64> {
        self.heartbeat_if_due()?;

        let request = self.next_fetch();
        let previous_fetch_sent = std::mem::replace(&mut self.last_fetch_sent, Instant::now());
        let response = self.leader.call(&request, VERSION)?;
        check_error_code("fetch", response.error_code)?;

        let mut count = 0;
        for topic in response.responses {
            for data in topic.partitions {
                check_error_code("acknowledgement", data.acknowledge_error_code).with_context(|| {
                    format!("records that were asked for {:.1?} ago", previous_fetch_sent.elapsed())
                })?;
                if !ErrorCode::try_from(data.error_code).is_ok_and(|code| code.is_retriable()) {
                    check_error_code("fetch of a partition", data.error_code)?;
                }

                let partition = (topic.topic_id, data.partition_index);
                for range in acquired_ranges(data)? {
                    count += range.end - range.start;
                    self.received.entry(partition).or_default().push(range.clone());
                    self.unacknowledged.entry(partition).or_default().push(range);
                }
            }
        }

        Ok(count)
    }

    /// Acknowledges the last fetch's records.
    pub(super) fn commit(&mut self) -> anyhow::Result<()> {
        if self.unacknowledged.is_empty() {
            return Ok(());
        }

        self.session_epoch += 1;
        self.acknowledge(self.session_epoch - 1)
    }

    /// Closes the share session and leaves the group.
    pub(super) fn close(mut self) -> anyhow::Result<()> {
        if self.session_epoch > 0 {
            self.acknowledge(FINAL_EPOCH)?;
        }

        self.epoch = FINAL_EPOCH;
        self.heartbeat()
    }

    /// Builds an incremental fetch. It lists only partitions that were added, were removed or have
    /// acknowledgments.
    fn next_fetch(&mut self) -> ShareFetchRequest {
        let mut to_send = std::mem::take(&mut self.unacknowledged);
        for partition in self.assigned.difference(&self.in_session) {
            to_send.entry(*partition).or_default();
        }

        let accept = |range: Range<i64>| AcknowledgementBatch {
            first_offset: range.start,
            last_offset: range.end - 1,
            acknowledge_types: vec![ACCEPT],
            ..Default::default()
        };
        let topics = by_topic(to_send, |partition_index, ranges| FetchPartition {
            partition_index,
            acknowledgement_batches: ranges.into_iter().map(accept).collect(),
            ..Default::default()
        });
        let forgotten =
            by_topic(self.in_session.difference(&self.assigned).map(|key| (*key, ())), |index, ()| index);

        self.in_session.clone_from(&self.assigned);
        self.session_epoch += 1;
        ShareFetchRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch: self.session_epoch - 1,
            max_wait_ms: 500,
            min_bytes: 1,
            max_bytes: 50 << 20,
            max_records: MAX_RECORDS,
            batch_size: MAX_RECORDS,
            topics: topics
                .into_iter()
                .map(|(topic_id, partitions)| FetchTopic { topic_id, partitions, ..Default::default() })
                .collect(),
            forgotten_topics_data: forgotten
                .into_iter()
                .map(|(topic_id, partitions)| ForgottenTopic { topic_id, partitions, ..Default::default() })
                .collect(),
            ..Default::default()
        }
    }

    fn acknowledge(&mut self, share_session_epoch: i32) -> anyhow::Result<()> {
        let accept = |range: Range<i64>| share_acknowledge_request::AcknowledgementBatch {
            first_offset: range.start,
            last_offset: range.end - 1,
            acknowledge_types: vec![ACCEPT],
            ..Default::default()
        };
        let topics = by_topic(std::mem::take(&mut self.unacknowledged), |partition_index, ranges| {
            AcknowledgePartition {
                partition_index,
                acknowledgement_batches: ranges.into_iter().map(accept).collect(),
                ..Default::default()
            }
        });
        let topic = |(topic_id, partitions)| AcknowledgeTopic { topic_id, partitions, ..Default::default() };
        let request = ShareAcknowledgeRequest {
            group_id: Some(self.group.clone()),
            member_id: Some(self.id.clone()),
            share_session_epoch,
            topics: topics.into_iter().map(topic).collect(),
            ..Default::default()
        };

        let response = self.leader.call(&request, VERSION)?;
        let partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        let mut codes = partitions.map(|partition| partition.error_code).chain([response.error_code]);
        codes.try_for_each(|code| check_error_code("acknowledgement", code))
    }
}

/// Returns the acquired offsets, with adjacent ranges merged. Checks that the response has the expected
/// record at each of them. Batches may also contain other records.
fn acquired_ranges(data: PartitionData) -> anyhow::Result<Vec<Range<i64>>> {
    let mut merged = Vec::<Range<i64>>::new();
    for range in &data.acquired_records {
        match merged.last_mut().filter(|previous| previous.end == range.first_offset) {
            Some(run) => run.end = range.last_offset + 1,
            None => merged.push(range.first_offset..range.last_offset + 1),
        }
    }

    let index = data.partition_index;
    let mut expected_offsets = merged.clone().into_iter().flatten().peekable();
    // The last batch of a response may be truncated.
    for batch in batches(&data.records.unwrap_or_default().read()?).map_while(Result::ok) {
        for record in batch.records()? {
            let record = record?;
            if let Some(offset) = expected_offsets.next_if_eq(&record.offset) {
                let value = record.value.context("a record without a value")?;
                anyhow::ensure!(
                    value.starts_with(&value_prefix(index, offset)),
                    "partition {index}: a foreign record at {offset}"
                );
            }
        }
    }

    match expected_offsets.next() {
        Some(offset) => anyhow::bail!("partition {index}: offset {offset} is acquired, and has no record"),
        None => Ok(merged),
    }
}

fn by_topic<T, P>(
    partitions: impl IntoIterator<Item = (Partition, T)>,
    entry: impl Fn(i32, T) -> P,
) -> BTreeMap<Uuid, Vec<P>> {
    let mut topics = BTreeMap::<Uuid, Vec<P>>::new();
    for ((topic, index), value) in partitions {
        topics.entry(topic).or_default().push(entry(index, value));
    }
    topics
}

fn check_error_code(operation: &str, code: i16) -> anyhow::Result<()> {
    anyhow::ensure!(
        code == 0,
        "{operation}: {}",
        ErrorCode::try_from(code).unwrap_or(ErrorCode::UnknownServerError)
    );
    Ok(())
}
