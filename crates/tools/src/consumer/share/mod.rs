//! A consumer for one topic in a share group (KIP-932).
//!
//! The caller drains the buffered records, acknowledges each, and polls. Acknowledgments are sent with the
//! next fetch or commit. Unacknowledged records are released on close. Only one response is buffered at a
//! time, so its session stays idle until the next poll.

mod delivery;
mod member;
mod session;

use std::collections::{BTreeMap, BTreeSet};
use std::rc::Rc;
use std::time::Duration;

use futures::future::LocalBoxFuture;
use futures::stream::FuturesUnordered;
use futures::{FutureExt as _, StreamExt as _};
use ottla_wire::messages::ShareFetchRequest;
use ottla_wire::{Str, Uuid};
use tokio::time::{Instant, sleep_until, timeout};

use super::ConsumerRecord;
use crate::client::{Client, Result};
use crate::properties::{Properties, PropertyError};
pub use delivery::AcknowledgeType;
use member::Member;
pub use session::AcknowledgeResult;
use session::{RequestOutcome, ShareSession};

/// Consumer properties that have no effect in a share group. The Java client also rejects them.
const UNSUPPORTED_PROPERTIES: [&str; 9] = [
    "auto.offset.reset",
    "enable.auto.commit",
    "group.instance.id",
    "group.protocol",
    "group.remote.assignor",
    "heartbeat.interval.ms",
    "isolation.level",
    "partition.assignment.strategy",
    "session.timeout.ms",
];

/// A member of a share group.
pub struct ShareConsumer {
    client: Rc<Client>,
    member: Member,
    topic: Str,
    topic_id: Uuid,
    allow_auto_create_topics: bool,
    checks_crc: bool,
    /// The template for fetch requests, without session epoch and partitions.
    request: ShareFetchRequest,
    leaders: BTreeMap<i32, i32>,
    /// Backoff: the earliest time for the next leader lookup.
    next_lookup_at: Instant,
    /// The session of the latest response.
    current_session: Option<ShareSession>,
    in_flight: FuturesUnordered<LocalBoxFuture<'static, (ShareSession, RequestOutcome)>>,
    /// The brokers with a request in flight.
    busy_brokers: BTreeSet<i32>,
}

impl ShareConsumer {
    /// Creates a consumer, which connects on the first poll.
    pub fn new(properties: &Properties, topic: &str) -> anyhow::Result<Self> {
        if let Some(key) = UNSUPPORTED_PROPERTIES.iter().find(|key| properties.raw(key).is_some()) {
            let reason =
                "does not apply to share consumers; set the group's share.* configs with kafka-configs";
            return Err(PropertyError::value(key, reason).into());
        }

        let group =
            Str::from(properties.text("group.id").ok_or(PropertyError::value("group.id", "is not set"))?);
        let member = Member::new(group.clone(), topic.into(), properties.text("client.rack").map(Str::from));
        let max_records = properties.get("max.poll.records", 500)?;
        let request = ShareFetchRequest {
            group_id: Some(group),
            member_id: Some(member.id().clone()),
            max_wait_ms: properties.get("fetch.max.wait.ms", 500)?,
            min_bytes: properties.get("fetch.min.bytes", 1)?,
            max_bytes: properties.get("fetch.max.bytes", 50 << 20)?,
            max_records,
            batch_size: max_records,
            share_acquire_mode: properties
                .choice("share.acquire.mode", &[("batch_optimized", 0), ("record_limit", 1)])?,
            ..Default::default()
        };

        Ok(Self {
            client: Rc::new(Client::new(properties)?),
            member,
            topic: topic.into(),
            topic_id: Uuid::default(),
            allow_auto_create_topics: properties.get("allow.auto.create.topics", true)?,
            checks_crc: properties.get("check.crcs", true)?,
            request,
            leaders: BTreeMap::new(),
            next_lookup_at: Instant::now(),
            current_session: None,
            in_flight: FuturesUnordered::new(),
            busy_brokers: BTreeSet::new(),
        })
    }

    /// Returns the next buffered record.
    pub fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>> {
        self.current_session.as_mut().map_or(Ok(None), |session| session.next(self.checks_crc))
    }

    /// Acknowledges a record from the last poll. A renewal must be followed by a commit and another
    /// acknowledgment.
    pub fn acknowledge(&mut self, consumed: &ConsumerRecord, ack_type: AcknowledgeType) {
        if let Some(session) = &mut self.current_session {
            let acks = session.pending_acks.entry(consumed.partition.partition).or_default();
            acks.add(consumed.record.offset..=consumed.record.offset, ack_type);
        }
    }

    /// Discards the acknowledgments that have not been sent.
    pub fn discard_pending_acks(&mut self) {
        self.current_session.iter_mut().for_each(|session| session.pending_acks.clear());
    }

    /// Waits until records may be available. Returns the results of earlier acknowledgments. Not cancel safe:
    /// after cancellation, the consumer can only be closed.
    pub async fn poll(&mut self) -> anyhow::Result<Vec<AcknowledgeResult>> {
        if self.current_session.as_ref().is_some_and(ShareSession::has_records) {
            return Ok(Vec::new());
        }

        let due = self.maintain_membership().await?;
        self.send_fetches();
        tokio::select! {
            Some((session, outcome)) = self.in_flight.next() => {
                self.busy_brokers.remove(&session.node);
                self.current_session = Some(session);
                self.handle_outcome(outcome)
            }
            () = sleep_until(due) => Ok(Vec::new()),
        }
    }

    /// Sends the pending acknowledgments and waits for the response.
    pub async fn commit(&mut self) -> anyhow::Result<Vec<AcknowledgeResult>> {
        let Some(session) = &mut self.current_session else { return Ok(Vec::new()) };
        let outcome = session.acknowledge(&self.client, &self.request, false).await;
        self.handle_outcome(outcome)
    }

    /// Sends the pending acknowledgments, releases the remaining records, and leaves the group.
    pub async fn close(mut self, close_timeout: Duration) -> anyhow::Result<Vec<AcknowledgeResult>> {
        let closing = async {
            let mut results = Vec::new();
            let mut next = self.current_session.take();
            loop {
                if let Some(mut session) = next {
                    results.extend(session.acknowledge(&self.client, &self.request, true).await.acknowledged);
                }
                let Some((session, outcome)) = self.in_flight.next().await else { break };
                results.extend(outcome.acknowledged);
                next = Some(session);
            }

            self.member.leave(&self.client).await?;
            Ok(results)
        };

        timeout(close_timeout, closing)
            .await
            .map_err(|_| anyhow::anyhow!("the brokers did not respond to the share consumer in time"))?
    }

    /// Sends a heartbeat and looks up leaders when due. Returns when to run next.
    async fn maintain_membership(&mut self) -> Result<Instant> {
        if self.member.heartbeat.is_due() {
            // A member without partitions may be waiting for its topic to be created.
            if self.member.assigned.is_empty() {
                self.refresh_metadata().await?;
            }
            self.member.send_heartbeat(&self.client).await?;
        }

        let has_leader =
            |(id, partition): &(Uuid, i32)| *id == self.topic_id && self.leaders.contains_key(partition);
        if self.member.assigned.iter().all(has_leader) {
            return Ok(self.member.heartbeat.due);
        }

        if self.next_lookup_at <= Instant::now() {
            self.refresh_metadata().await?;
        }
        Ok(self.member.heartbeat.due.min(self.next_lookup_at))
    }

    /// Fetches the topic ID and the partition leaders.
    async fn refresh_metadata(&mut self) -> Result<()> {
        let topics = self
            .client
            .metadata(Some(std::slice::from_ref(&self.topic)), self.allow_auto_create_topics)
            .await?;
        self.next_lookup_at = Instant::now() + self.client.backoff;

        self.leaders.clear();
        for metadata in topics.into_values() {
            match metadata {
                Ok(topic) => {
                    self.topic_id = topic.id;
                    self.leaders.extend(
                        topic
                            .partitions
                            .iter()
                            .filter_map(|(index, partition)| Some((*index, partition.leader?))),
                    );
                }
                Err(error) if error.code.is_retriable() => {}
                Err(error) => return Err(error.into()),
            }
        }
        Ok(())
    }

    /// Sends a fetch to each leader that has none in flight. Closes a session that has no partitions left.
    fn send_fetches(&mut self) {
        let mut by_leader = BTreeMap::<i32, BTreeSet<i32>>::new();
        for (_, partition) in self.member.assigned.iter().filter(|(id, _)| *id == self.topic_id) {
            if let Some(leader) = self.leaders.get(partition) {
                by_leader.entry(*leader).or_default().insert(*partition);
            }
        }

        if let Some(session) = self.current_session.take().filter(ShareSession::is_open) {
            let partitions = by_leader.remove(&session.node).filter(|_| session.topic_id == self.topic_id);
            self.send(session, partitions);
        }
        for (leader, partitions) in by_leader {
            if !self.busy_brokers.contains(&leader) {
                self.send(ShareSession::new(leader, self.topic.clone(), self.topic_id), Some(partitions));
            }
        }
    }

    fn send(&mut self, mut session: ShareSession, partitions: Option<BTreeSet<i32>>) {
        let client = Rc::clone(&self.client);
        let request = self.request.clone();
        self.busy_brokers.insert(session.node);

        let call = async move {
            let outcome = match partitions {
                Some(partitions) => session.fetch(&client, request, partitions).await,
                None => session.acknowledge(&client, &request, true).await,
            };
            (session, outcome)
        };
        self.in_flight.push(call.boxed_local());
    }

    fn handle_outcome(&mut self, outcome: RequestOutcome) -> anyhow::Result<Vec<AcknowledgeResult>> {
        self.leaders.retain(|partition, _| !outcome.stale_leaders.contains(partition));
        outcome.failure.map_or(Ok(outcome.acknowledged), Err)
    }
}

impl AcknowledgeResult {
    /// Prints a warning if the acknowledgment failed.
    pub fn warn(&self) {
        if let Some(error) = &self.error {
            stderrln!(
                "WARN records of {} may be delivered again, because their acknowledgment failed: {error}",
                self.partition
            );
        }
    }
}
