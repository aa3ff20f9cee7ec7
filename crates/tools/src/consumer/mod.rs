//! A consumer that reads one partition, or its assignment in a consumer group.
//!
//! The consumer has no background task. The caller drains the buffered records and polls for more. Heartbeats
//! and commits run inside the poll. A record counts as consumed once it is returned to the caller.

mod assignor;
mod batches;
mod fetcher;
mod incremental;
mod member;
mod session;
mod share;

use std::collections::BTreeMap;
use std::hash::{BuildHasher as _, RandomState};
use std::rc::Rc;
use std::time::Duration;

use ottla_config::JavaRegex;
use ottla_wire::{Str, Uuid};
use tokio::time::Instant;

use crate::client::{Client, Result};
use crate::partition::TopicPartition;
use crate::properties::Properties;
pub use batches::{ConsumerRecord, records_of};
use fetcher::Fetcher;
pub use fetcher::Position;
use incremental::ConsumerProtocolState;
use member::{Member, fetch_partition_counts, requires_rejoin};
pub use share::{AcknowledgeResult, AcknowledgeType, ShareConsumer};

/// The topics or the partition to consume.
pub enum Subscription {
    /// One partition from a start position, without a group.
    Partition(TopicPartition, Position),
    /// One topic, as a group member.
    Topic(Str),
    /// All matching topics, as a group member.
    Pattern(JavaRegex),
}

/// A change of the consumer's assignment.
pub enum Rebalance {
    /// The partitions that were revoked.
    Revoked(Vec<TopicPartition>),
    /// The partitions that were assigned.
    Assigned(Vec<TopicPartition>),
}

/// The schedule of a periodic task.
struct PeriodicTimer {
    interval: Duration,
    due: Instant,
}

impl PeriodicTimer {
    fn new(interval: Duration) -> Self {
        Self { interval, due: Instant::now() + interval }
    }

    /// Returns whether the task is due, and if so restarts the interval.
    fn is_due(&mut self) -> bool {
        let is_due = self.due <= Instant::now();
        if is_due {
            *self = Self::new(self.interval);
        }
        is_due
    }
}

/// Generates a member ID. Avoids aws-lc, whose random number generator takes 45 ms to seed.
fn member_id() -> Str {
    let [high, low] = [0, 1].map(|half: u8| u128::from(RandomState::new().hash_one(half)));
    Uuid::from_bytes(((high << 64) | low).to_be_bytes()).to_string().into()
}

/// A consumer.
pub struct Consumer {
    client: Rc<Client>,
    fetcher: Fetcher,
    subscription: Subscription,
    member: Option<Member>,
    /// Set if the member uses the consumer protocol (KIP-848).
    consumer_protocol: Option<ConsumerProtocolState>,
    /// The subscribed topics at the last join. `None` if the member must join or rejoin.
    joined_topics: Option<Vec<Str>>,
    allow_auto_create_topics: bool,
    heartbeat: PeriodicTimer,
    auto_commit: Option<PeriodicTimer>,
    /// Schedules the check for new topics and partitions.
    metadata_refresh: PeriodicTimer,
}

impl Consumer {
    /// Creates a consumer, which connects on the first poll.
    pub fn new(properties: &Properties, subscription: Subscription) -> anyhow::Result<Self> {
        let client = Rc::new(Client::new(properties)?);
        let mut fetcher = Fetcher::new(Rc::clone(&client), properties)?;
        let mut member = match &subscription {
            Subscription::Partition(partition, position) => {
                fetcher.assign(BTreeMap::from([(partition.clone(), *position)]));
                None
            }
            _ => Some(Member::new(properties)?),
        };

        let consumer_protocol = ConsumerProtocolState::new(properties)?.filter(|_| member.is_some());
        if let Some(member) = member.as_mut().filter(|_| consumer_protocol.is_some()) {
            member.id = member_id();
        }

        let commit_timer = PeriodicTimer::new(properties.millis("auto.commit.interval.ms", 5000)?);
        Ok(Self {
            client,
            fetcher,
            subscription,
            member,
            consumer_protocol,
            joined_topics: None,
            allow_auto_create_topics: properties.get("allow.auto.create.topics", true)?,
            heartbeat: PeriodicTimer::new(properties.millis("heartbeat.interval.ms", 3000)?),
            auto_commit: properties.get("enable.auto.commit", true)?.then_some(commit_timer),
            metadata_refresh: PeriodicTimer::new(properties.millis("metadata.max.age.ms", 300_000)?),
        })
    }

    /// Returns the next buffered record.
    pub fn next(&mut self) -> anyhow::Result<Option<ConsumerRecord>> {
        self.fetcher.next()
    }

    /// The next offset to consume, for each partition with buffered records.
    pub fn buffered_offsets(&self) -> BTreeMap<TopicPartition, i64> {
        self.fetcher.buffered_offsets()
    }

    /// Returns to offsets from [`Self::buffered_offsets`] since the last poll, so that the records after them
    /// are not committed.
    pub fn rewind(&mut self, offsets: BTreeMap<TopicPartition, i64>) {
        self.fetcher.rewind(offsets);
    }

    /// Waits until records may be available or the assignment changes. Not cancel safe: after cancellation,
    /// the consumer can only be closed.
    pub async fn poll(&mut self) -> anyhow::Result<Option<Rebalance>> {
        if self.consumer_protocol.is_some() {
            return self.poll_consumer_protocol().await;
        }
        if self.member.is_some() && self.joined_topics.is_none() {
            return Ok(Some(Rebalance::Assigned(self.join().await?)));
        }

        match self.maintain_membership().await {
            Ok(true) => self.fetcher.fetch(self.heartbeat.due).await.map(|()| None),
            Err(error) if !requires_rejoin(&error) => Err(error.into()),
            _ => Ok(Some(Rebalance::Revoked(self.revoke().await?))),
        }
    }

    /// Commits the current positions.
    pub async fn commit(&self) -> Result<()> {
        let offsets = self.fetcher.offsets();
        match &self.member {
            Some(member) if !offsets.is_empty() => member.commit(&self.client, &offsets).await,
            _ => Ok(()),
        }
    }

    /// Commits if auto-commit is enabled, and leaves the group. Returns the revoked partitions.
    pub async fn close(mut self, close_timeout: Duration) -> anyhow::Result<Vec<TopicPartition>> {
        let closing = async {
            let revoked = self.revoke().await?;
            match &self.member {
                Some(member) if self.consumer_protocol.is_some() => {
                    incremental::leave(member, &self.client).await?;
                }
                Some(member) => member.leave(&self.client).await?,
                None => {}
            }
            Ok(revoked)
        };

        let closed = tokio::time::timeout(close_timeout, closing).await;
        self.fetcher.close().await;
        closed.map_err(|_| {
            anyhow::anyhow!(
                "the group coordinator did not respond while the consumer was closing, so its last \
                 offsets may not be committed"
            )
        })?
    }

    /// Sends heartbeats and auto-commits when due. Returns false if the topics have changed, which requires a
    /// rebalance.
    async fn maintain_membership(&mut self) -> Result<bool> {
        let is_heartbeat_due = self.heartbeat.is_due();
        let Some(member) = &self.member else { return Ok(true) };
        if is_heartbeat_due {
            member.heartbeat(&self.client).await?;
        }
        if self.auto_commit.as_mut().is_some_and(PeriodicTimer::is_due) {
            self.commit().await?;
        }

        // A member without partitions may be waiting for its topic to be created.
        let is_waiting = is_heartbeat_due && self.fetcher.partitions().next().is_none();
        if !self.metadata_refresh.is_due() && !is_waiting {
            return Ok(true);
        }

        let partition_count_changed = match &member.assignment_snapshot {
            Some((topics, counts)) => fetch_partition_counts(&self.client, topics, false).await? != *counts,
            None => false,
        };
        Ok(!partition_count_changed && self.joined_topics == Some(self.topics().await?))
    }

    async fn topics(&self) -> Result<Vec<Str>> {
        Ok(match &self.subscription {
            Subscription::Topic(name) => {
                fetch_partition_counts(
                    &self.client,
                    std::slice::from_ref(name),
                    self.allow_auto_create_topics,
                )
                .await?;
                vec![name.clone()]
            }
            Subscription::Pattern(pattern) => {
                let all = self.client.all_topics().await?.into_iter();
                all.filter(|topic| !topic.is_internal && pattern.is_match(&topic.name))
                    .map(|topic| topic.name)
                    .collect()
            }
            Subscription::Partition(..) => Vec::new(),
        })
    }

    async fn join(&mut self) -> Result<Vec<TopicPartition>> {
        let topics = self.topics().await?;
        let Some(member) = &mut self.member else { return Ok(Vec::new()) };
        let assigned = member.join(&self.client, &topics).await?;

        let committed = self.client.committed_offsets(&member.group).await?;
        let position = |partition| {
            committed.get(partition).map_or(Position::Reset, |committed| Position::Offset(committed.offset))
        };
        self.fetcher
            .assign(assigned.iter().map(|partition| (partition.clone(), position(partition))).collect());
        self.joined_topics = Some(topics);
        Ok(assigned)
    }

    async fn revoke(&mut self) -> Result<Vec<TopicPartition>> {
        if self.auto_commit.is_some() {
            // If the generation is stale, the next owner of the partitions consumes these records again.
            self.commit().await.or_else(|error| if requires_rejoin(&error) { Ok(()) } else { Err(error) })?;
        }

        let revoked = self.fetcher.partitions().cloned().collect();
        self.fetcher.assign(BTreeMap::new());
        self.joined_topics = None;
        Ok(revoked)
    }
}
