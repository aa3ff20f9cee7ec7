//! Group membership with the consumer protocol (KIP-848): server-side assignment and incremental rebalances.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use ottla_wire::messages::ConsumerGroupHeartbeatRequest;
use ottla_wire::messages::consumer_group_heartbeat_request::TopicPartitions;
use ottla_wire::{Str, Uuid};

use super::member::{Member, requires_rejoin};
use super::{Consumer, PeriodicTimer, Position, Rebalance};
use crate::client::{Client, Result, check};
use crate::partition::{TopicPartition, indexes_by_topic};
use crate::properties::{Properties, PropertyError};

/// Special member epochs: to join, to leave, and to leave temporarily as a static member.
const JOIN_EPOCH: i32 = 0;
const LEAVE_EPOCH: i32 = -1;
const STATIC_LEAVE_EPOCH: i32 = -2;

/// The member state that is specific to the consumer protocol.
#[derive(Default)]
pub struct ConsumerProtocolState {
    assignor: Option<Str>,
    /// The latest assignment from the coordinator.
    target: BTreeSet<TopicPartition>,
    /// The coordinator identifies topics by ID.
    topic_ids: BTreeMap<Str, Uuid>,
}

impl ConsumerProtocolState {
    /// `None` for a member of the classic protocol.
    pub fn new(properties: &Properties) -> Result<Option<Self>, PropertyError> {
        let is_enabled = properties.choice("group.protocol", &[("classic", false), ("consumer", true)])?;
        let assignor = properties.text("group.remote.assignor").map(Str::from);
        Ok(is_enabled.then(|| Self { assignor, ..Self::default() }))
    }

    /// Always sends the full member state, so that a lost response does no harm. Returns the heartbeat
    /// interval.
    async fn heartbeat(
        &mut self,
        member: &mut Member,
        client: &Client,
        topics: Vec<Str>,
        owned: &[TopicPartition],
    ) -> Result<Duration> {
        let topic_entry = |name: Str, partitions| {
            let topic_id = self.topic_ids.get(&name).copied().unwrap_or_default();
            TopicPartitions { topic_id, partitions, ..Default::default() }
        };
        let request = ConsumerGroupHeartbeatRequest {
            rebalance_timeout_ms: i32::try_from(member.rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            subscribed_topic_names: Some(topics),
            server_assignor: self.assignor.clone(),
            topic_partitions: Some(indexes_by_topic(owned, topic_entry)),
            ..request(member, member.generation.max(JOIN_EPOCH))
        };

        let response =
            client.send_to_coordinator(&member.group, &request, |response| response.error_code).await?;
        check(response.error_code, response.error_message.as_ref())?;
        member.generation = response.member_epoch;

        let topics = response.assignment.unwrap_or_default().topic_partitions;
        if topics.iter().any(|topic| self.name_of(topic.topic_id).is_none()) {
            self.topic_ids.extend(client.all_topics().await?.into_iter().map(|topic| (topic.name, topic.id)));
        }
        let by_topic_name =
            topics.iter().filter_map(|topic| Some((self.name_of(topic.topic_id)?, &topic.partitions)));
        self.target = by_topic_name
            .flat_map(|(name, all)| all.iter().map(|index| TopicPartition::new(name, *index)))
            .collect();

        Ok(Duration::from_millis(response.heartbeat_interval_ms.unsigned_abs().into()))
    }

    fn name_of(&self, id: Uuid) -> Option<&Str> {
        self.topic_ids.iter().find(|(_, known)| **known == id).map(|(name, _)| name)
    }
}

/// Leaves the group. A static member's partitions stay reserved for its next instance.
pub async fn leave(member: &Member, client: &Client) -> Result<()> {
    if member.generation > JOIN_EPOCH {
        let request =
            request(member, if member.instance_id.is_some() { STATIC_LEAVE_EPOCH } else { LEAVE_EPOCH });
        client.send_to_coordinator(&member.group, &request, |response| response.error_code).await?;
    }
    Ok(())
}

fn request(member: &Member, member_epoch: i32) -> ConsumerGroupHeartbeatRequest {
    let group_id = member.group.clone();
    let member_id = member.id.clone();
    let instance_id = member.instance_id.clone();
    ConsumerGroupHeartbeatRequest { group_id, member_id, member_epoch, instance_id, ..Default::default() }
}

impl Consumer {
    /// Implements [`Consumer::poll`] for the consumer protocol.
    pub(super) async fn poll_consumer_protocol(&mut self) -> anyhow::Result<Option<Rebalance>> {
        match self.reconcile_assignment().await {
            Ok(None) => self.fetcher.fetch(self.heartbeat.due).await.map(|()| None),
            Err(error) if requires_rejoin(&error) => {
                // A fenced member cannot commit. It rejoins without partitions.
                self.member.iter_mut().for_each(|member| member.generation = JOIN_EPOCH);
                self.consumer_protocol.iter_mut().for_each(|state| state.target.clear());
                Ok(Some(Rebalance::Revoked(self.apply_assignment(&BTreeSet::new(), &BTreeMap::new()))))
            }
            change => Ok(change?),
        }
    }

    /// Runs the periodic tasks that are due, then revokes or adds partitions to match the target assignment.
    async fn reconcile_assignment(&mut self) -> Result<Option<Rebalance>> {
        if self.joined_topics.is_none() || self.metadata_refresh.is_due() {
            (self.joined_topics, self.heartbeat) =
                (Some(self.topics().await?), PeriodicTimer::new(Duration::ZERO));
        }
        if self.auto_commit.as_mut().is_some_and(PeriodicTimer::is_due) {
            self.commit().await?;
        }

        let owned: Vec<_> = self.fetcher.partitions().cloned().collect();
        let Some((member, incremental)) = self.member.as_mut().zip(self.consumer_protocol.as_mut()) else {
            return Ok(None);
        };
        if self.heartbeat.is_due() {
            let topics = self.joined_topics.clone().unwrap_or_default();
            self.heartbeat =
                PeriodicTimer::new(incremental.heartbeat(member, &self.client, topics, &owned).await?);
        }

        let group = member.group.clone();
        let target = incremental.target.clone();
        if owned.iter().any(|partition| !target.contains(partition)) {
            if self.auto_commit.is_some() {
                self.commit().await?;
            }
            let retained = owned.into_iter().filter(|partition| target.contains(partition)).collect();
            return Ok(Some(Rebalance::Revoked(self.apply_assignment(&retained, &BTreeMap::new()))));
        }

        let new: Vec<_> = target.iter().filter(|partition| !owned.contains(partition)).cloned().collect();
        if new.is_empty() {
            return Ok(None);
        }

        let committed = self
            .client
            .committed_offsets(&group)
            .await?
            .into_iter()
            .map(|(partition, commit)| (partition, commit.offset))
            .collect();
        self.apply_assignment(&target, &committed);
        Ok(Some(Rebalance::Assigned(new)))
    }

    /// Switches to the `target` partitions, which the next poll reports in a heartbeat. Retained partitions
    /// keep their position. Returns the revoked partitions.
    fn apply_assignment(
        &mut self,
        target: &BTreeSet<TopicPartition>,
        committed: &BTreeMap<TopicPartition, i64>,
    ) -> Vec<TopicPartition> {
        let offsets = self.fetcher.offsets();
        let revoked = self.fetcher.partitions().filter(|partition| !target.contains(partition));
        let revoked = revoked.cloned().collect();

        let position = |partition| {
            offsets
                .get(partition)
                .or(committed.get(partition))
                .map_or(Position::Reset, |offset| Position::Offset(*offset))
        };
        self.fetcher
            .assign(target.iter().map(|partition| (partition.clone(), position(partition))).collect());
        self.heartbeat = PeriodicTimer::new(Duration::ZERO);
        revoked
    }
}
