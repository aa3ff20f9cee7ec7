//! A group member's identity, and its requests in the classic group protocol.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use bytes::Bytes;
use ottla_wire::messages::join_group_request::JoinGroupRequestProtocol;
use ottla_wire::messages::leave_group_request::MemberIdentity;
use ottla_wire::messages::sync_group_request::SyncGroupRequestAssignment;
use ottla_wire::messages::{
    ConsumerProtocolAssignment, ConsumerProtocolSubscription, HeartbeatRequest, JoinGroupRequest,
    JoinGroupResponse, LeaveGroupRequest, OffsetCommitRequest, SyncGroupRequest,
    consumer_protocol_assignment,
};
use ottla_wire::{ErrorCode, Message, Str};

use super::assignor::Assignor;
use crate::client::{Client, ClientError, Result, check, decode_assignment, decode_versioned};
use crate::partition::{TopicPartition, indexes_by_topic};
use crate::properties::{Properties, PropertyError};

/// The partition count of each topic.
pub type PartitionCounts = BTreeMap<Str, usize>;

/// The state of a consumer group member.
pub struct Member {
    pub group: Str,
    pub id: Str,
    pub instance_id: Option<Str>,
    /// The generation, or the member epoch in the consumer protocol.
    pub generation: i32,
    assignors: Vec<Assignor>,
    session_timeout_ms: i32,
    pub rebalance_timeout: Duration,
    /// The topics and partition counts that this member used for the assignment as group leader. A change
    /// triggers a rebalance.
    pub assignment_snapshot: Option<(Vec<Str>, PartitionCounts)>,
}

/// Whether the error means that the member's generation or epoch is stale, so that it must rejoin.
pub fn requires_rejoin(error: &ClientError) -> bool {
    [
        ErrorCode::RebalanceInProgress,
        ErrorCode::IllegalGeneration,
        ErrorCode::UnknownMemberId,
        ErrorCode::FencedMemberEpoch,
        ErrorCode::StaleMemberEpoch,
    ]
    .into_iter()
    .any(|code| error.has_code(code))
}

/// Fetches the partition counts. Skips topics that do not exist.
pub async fn fetch_partition_counts(
    client: &Client,
    topics: &[Str],
    create: bool,
) -> Result<PartitionCounts> {
    let mut counts = PartitionCounts::new();
    for (name, metadata) in client.metadata(Some(topics), create).await? {
        match metadata {
            Ok(topic) => drop(counts.insert(name, topic.partitions.len())),
            Err(error) if error.code.is_retriable() => {}
            Err(error) => return Err(error.into()),
        }
    }
    Ok(counts)
}

fn encode_versioned(message: &impl Message) -> Result<Bytes> {
    ottla_wire::records::encode_value(message, 0).map_err(|error| ClientError::Call(error.into()))
}

impl Member {
    /// Creates a member that has not joined yet.
    pub fn new(properties: &Properties) -> Result<Self, PropertyError> {
        let key = "partition.assignment.strategy";
        let assignors: Vec<_> = properties
            .text(key)
            .unwrap_or("RangeAssignor")
            .split(',')
            .filter_map(|class| Assignor::of_class(class.trim()))
            .collect();
        if assignors.is_empty() {
            return Err(PropertyError::value(key, "must name RangeAssignor or RoundRobinAssignor"));
        }

        Ok(Self {
            group: properties.text("group.id").ok_or(PropertyError::value("group.id", "is not set"))?.into(),
            id: Str::new(),
            instance_id: properties.text("group.instance.id").map(Str::from),
            generation: -1,
            assignors,
            session_timeout_ms: properties.get("session.timeout.ms", 45_000)?,
            rebalance_timeout: properties.millis("max.poll.interval.ms", 300_000)?,
            assignment_snapshot: None,
        })
    }

    /// Joins the group, retrying until a rebalance completes. Returns this member's assignment.
    pub async fn join(&mut self, client: &Client, topics: &[Str]) -> Result<Vec<TopicPartition>> {
        loop {
            let coordinator = client.coordinator(&self.group).await?.address();
            match self.join_once(client, &coordinator, topics).await {
                Err(error) if error.has_code(ErrorCode::UnknownMemberId) => self.id = Str::new(),
                Err(error) if error.has_code(ErrorCode::MemberIdRequired) || requires_rejoin(&error) => {}
                Err(error) if error.is_retriable() => {
                    client.warn(&error);
                    tokio::time::sleep(client.backoff).await;
                }
                outcome => return outcome,
            }
        }
    }

    async fn join_once(
        &mut self,
        client: &Client,
        coordinator: &str,
        topics: &[Str],
    ) -> Result<Vec<TopicPartition>> {
        let metadata = encode_versioned(&ConsumerProtocolSubscription {
            topics: topics.to_vec(),
            ..Default::default()
        })?;
        let protocol = |assignor: &Assignor| JoinGroupRequestProtocol {
            name: assignor.name().into(),
            metadata: metadata.clone(),
            ..Default::default()
        };
        let request = JoinGroupRequest {
            group_id: self.group.clone(),
            session_timeout_ms: self.session_timeout_ms,
            rebalance_timeout_ms: i32::try_from(self.rebalance_timeout.as_millis()).unwrap_or(i32::MAX),
            member_id: self.id.clone(),
            group_instance_id: self.instance_id.clone(),
            protocol_type: "consumer".into(),
            protocols: self.assignors.iter().map(protocol).collect(),
            ..Default::default()
        };

        let join_response = client.call(coordinator, &request, self.rebalance_timeout).await?;
        if !join_response.member_id.is_empty() {
            self.id = join_response.member_id.clone();
        }
        check(join_response.error_code, None)?;
        (self.generation, self.assignment_snapshot) = (join_response.generation_id, None);

        let request = SyncGroupRequest {
            group_id: request.group_id,
            generation_id: self.generation,
            member_id: self.id.clone(),
            group_instance_id: request.group_instance_id,
            protocol_type: Some(request.protocol_type),
            protocol_name: join_response.protocol_name.clone(),
            assignments: if join_response.leader == self.id {
                self.compute_assignments(client, join_response).await?
            } else {
                Vec::new()
            },
            ..Default::default()
        };

        let sync_response = client.call(coordinator, &request, self.rebalance_timeout).await?;
        Ok(check(sync_response.error_code, None).map(|()| decode_assignment(sync_response.assignment))?)
    }

    async fn compute_assignments(
        &mut self,
        client: &Client,
        mut join_response: JoinGroupResponse,
    ) -> Result<Vec<SyncGroupRequestAssignment>> {
        // Sort static members first, by instance ID, so that they keep their partitions when their member ID
        // changes.
        join_response.members.sort_by_key(|member| {
            (member.group_instance_id.is_none(), member.group_instance_id.clone(), member.member_id.clone())
        });

        let decoded = join_response
            .members
            .iter()
            .map(|member| decode_versioned::<ConsumerProtocolSubscription>(member.metadata.clone()));
        let subscriptions: Vec<_> =
            decoded.map(|subscription| subscription.unwrap_or_default().topics).collect();
        let topics = Vec::from_iter(subscriptions.iter().flatten().cloned().collect::<BTreeSet<_>>());
        let partition_counts = fetch_partition_counts(client, &topics, false).await?;

        let assignor = self
            .assignors
            .iter()
            .find(|assignor| join_response.protocol_name.as_deref() == Some(assignor.name()));
        let member_partitions = assignor
            .filter(|_| !join_response.skip_assignment)
            .map(|assignor| assignor.assign(&subscriptions, &partition_counts));
        self.assignment_snapshot = Some((topics, partition_counts));

        let topic = |topic, partitions| consumer_protocol_assignment::TopicPartition { topic, partitions };
        let assignments = join_response.members.into_iter().zip(member_partitions.unwrap_or_default()).map(
            |(member, partitions)| {
                let assignment = encode_versioned(&ConsumerProtocolAssignment {
                    assigned_partitions: indexes_by_topic(&partitions, topic),
                    ..Default::default()
                })?;
                Ok(SyncGroupRequestAssignment {
                    member_id: member.member_id,
                    assignment,
                    ..Default::default()
                })
            },
        );
        assignments.collect()
    }

    /// Sends a heartbeat. The member must rejoin if `requires_rejoin` matches the error.
    pub async fn heartbeat(&self, client: &Client) -> Result<()> {
        let group_id = self.group.clone();
        let member_id = self.id.clone();
        let group_instance_id = self.instance_id.clone();
        let request = HeartbeatRequest {
            group_id,
            generation_id: self.generation,
            member_id,
            group_instance_id,
            ..Default::default()
        };
        Ok(check(
            client
                .send_to_coordinator(&self.group, &request, |response| response.error_code)
                .await?
                .error_code,
            None,
        )?)
    }

    /// Commits offsets with the current generation.
    pub async fn commit(&self, client: &Client, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let group_id = self.group.clone();
        let member_id = self.id.clone();
        let group_instance_id = self.instance_id.clone();
        let template = OffsetCommitRequest {
            group_id,
            generation_id_or_member_epoch: self.generation,
            member_id,
            group_instance_id,
            ..Default::default()
        };
        client.commit(template, offsets).await
    }

    /// Leaves the group, unless the member is static: its next instance must get the same partitions.
    pub async fn leave(&self, client: &Client) -> Result<()> {
        if self.instance_id.is_none() && !self.id.is_empty() {
            let members = vec![MemberIdentity { member_id: self.id.clone(), ..Default::default() }];
            let request = LeaveGroupRequest { group_id: self.group.clone(), members, ..Default::default() };
            client.send_to_coordinator(&self.group, &request, |response| response.error_code).await?;
        }
        Ok(())
    }
}
