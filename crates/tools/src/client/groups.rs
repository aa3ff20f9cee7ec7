//! Group coordinator requests: lists and describes groups, and fetches and commits their offsets.

use std::collections::BTreeMap;
use std::time::Duration;

use bytes::Bytes;
use ottla_wire::messages::consumer_group_describe_response::{self as modern, Assignment};
use ottla_wire::messages::describe_groups_response as classic;
use ottla_wire::messages::list_groups_response::ListedGroup;
use ottla_wire::messages::offset_commit_request::{OffsetCommitRequestPartition, OffsetCommitRequestTopic};
use ottla_wire::messages::{
    ConsumerGroupDescribeRequest, ConsumerProtocolAssignment, DescribeGroupsRequest, FindCoordinatorRequest,
    ListGroupsRequest, OffsetCommitRequest, OffsetCommitResponse, OffsetFetchRequest,
};
use ottla_wire::{Decoder, ErrorCode, Message, Request, Str};

use super::{Client, Node, Result, ServerError, check};
use crate::partition::{TopicPartition, by_topic};

/// A group's committed offset for a partition.
#[derive(Debug, Clone, Copy)]
pub struct CommittedOffset {
    /// The next record to read.
    pub offset: i64,
    /// The leader epoch of the last consumed record.
    pub leader_epoch: Option<i32>,
}

/// A consumer group of either protocol, or a share group.
#[derive(Debug)]
pub struct Group {
    /// The group ID.
    pub id: Str,
    /// The group coordinator.
    pub coordinator: Node,
    /// The group state, such as `Stable`.
    pub state: Str,
    /// The name of the partition assignor.
    pub assignor: Str,
    /// The group epoch and the target assignment epoch. `None` for a classic group.
    pub epochs: Option<(i32, i32)>,
    /// The members, sorted by ID.
    pub members: Vec<Member>,
}

/// A member of a [`Group`].
#[derive(Debug, Default)]
pub struct Member {
    /// The member ID.
    pub id: Str,
    /// The `group.instance.id` of a static member.
    pub instance_id: Option<Str>,
    /// The member's `client.id`.
    pub client_id: Str,
    /// The client's host.
    pub host: Str,
    /// The member epoch. `None` in a classic group.
    pub epoch: Option<i32>,
    /// The current assignment.
    pub assignment: Vec<TopicPartition>,
    /// The target assignment.
    pub target_assignment: Vec<TopicPartition>,
}

/// Decodes a version-prefixed consumer protocol message. Newer versions only append fields.
pub fn decode_versioned<M: Message>(bytes: Bytes) -> Option<M> {
    let mut decoder = Decoder::new(bytes);
    let version = decoder.i16().ok()?.min(*M::VERSIONS.end());
    M::decode(&mut decoder, version).ok()
}

/// The partitions in a classic member's assignment, sorted.
pub fn decode_assignment(bytes: Bytes) -> Vec<TopicPartition> {
    let topics =
        decode_versioned::<ConsumerProtocolAssignment>(bytes).unwrap_or_default().assigned_partitions;
    sorted_partitions(topics.iter().map(|topic| (&topic.topic, &topic.partitions)))
}

/// Flattens per-topic partition indexes into a sorted list.
pub(super) fn sorted_partitions<'a>(
    topics: impl Iterator<Item = (&'a Str, &'a Vec<i32>)>,
) -> Vec<TopicPartition> {
    let mut all: Vec<_> = topics
        .flat_map(|(topic, numbers)| numbers.iter().map(|index| TopicPartition::new(topic, *index)))
        .collect();
    all.sort();
    all
}

impl From<classic::DescribedGroupMember> for Member {
    fn from(member: classic::DescribedGroupMember) -> Self {
        let id = member.member_id;
        let instance_id = member.group_instance_id;
        let client_id = member.client_id;
        let host = member.client_host;
        Self {
            id,
            instance_id,
            client_id,
            host,
            assignment: decode_assignment(member.member_assignment),
            ..Self::default()
        }
    }
}

impl From<modern::Member> for Member {
    fn from(member: modern::Member) -> Self {
        let partitions_of = |assignment: &Assignment| {
            sorted_partitions(
                assignment.topic_partitions.iter().map(|topic| (&topic.topic_name, &topic.partitions)),
            )
        };
        let assigned = partitions_of(&member.assignment);
        let target_assignment = partitions_of(&member.target_assignment);
        let epoch = Some(member.member_epoch);
        let id = member.member_id;
        let instance_id = member.instance_id;
        let client_id = member.client_id;
        let host = member.client_host;
        Self { id, instance_id, client_id, host, epoch, assignment: assigned, target_assignment }
    }
}

impl Client {
    /// Lists the groups of all brokers, sorted by ID.
    pub async fn groups(&self) -> Result<Vec<ListedGroup>> {
        let mut all = BTreeMap::new();
        for node in self.cluster(false).await?.1 {
            let listed = self.retry(async || {
                let response =
                    self.call(&node.address(), &ListGroupsRequest::default(), Duration::ZERO).await?;
                Ok(check(response.error_code, None).map(|()| response.groups)?)
            });
            all.extend(listed.await?.into_iter().map(|group| (group.group_id.clone(), group)));
        }

        Ok(all.into_values().collect())
    }

    /// Finds a group's coordinator.
    pub async fn coordinator(&self, group: &Str) -> Result<Node> {
        self.find_coordinator(group, 0).await
    }

    pub(super) async fn find_coordinator(&self, key: &Str, key_type: i8) -> Result<Node> {
        self.retry(async || {
            let response = self
                .send_once(&FindCoordinatorRequest { key: key.clone(), key_type, ..Default::default() })
                .await?;
            check(response.error_code, response.error_message.as_ref())?;
            Ok(Node {
                id: response.node_id,
                host: response.host,
                port: response.port,
                rack: None,
                is_fenced: false,
            })
        })
        .await
    }

    /// Sends a request to a group's coordinator, and retries on coordinator errors. `code` extracts the error
    /// code from the response.
    pub async fn send_to_coordinator<R: Request>(
        &self,
        group: &Str,
        request: &R,
        code: fn(&R::Response) -> i16,
    ) -> Result<R::Response> {
        let retriable = [
            ErrorCode::NotCoordinator,
            ErrorCode::CoordinatorNotAvailable,
            ErrorCode::CoordinatorLoadInProgress,
        ];

        self.retry(async || {
            let response =
                self.call(&self.coordinator(group).await?.address(), request, Duration::ZERO).await?;
            match check(code(&response), None) {
                Err(error) if retriable.contains(&error.code) => Err(error.into()),
                _ => Ok(response),
            }
        })
        .await
    }

    /// Describes a consumer group. Fails with `GroupIdNotFound` if it does not exist.
    pub async fn group(&self, id: &Str) -> Result<Group> {
        let mut group = match self.consumer_protocol_group(id).await {
            Err(error) if error.is_unsupported() || error.has_code(ErrorCode::GroupIdNotFound) => {
                self.classic_group(id).await?
            }
            group => group?,
        };
        group.members.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(group)
    }

    async fn consumer_protocol_group(&self, id: &Str) -> Result<Group> {
        let request = ConsumerGroupDescribeRequest { group_ids: vec![id.clone()], ..Default::default() };
        let mut reply = self
            .send_to_coordinator(id, &request, |response| {
                response.groups.first().map_or(0, |group| group.error_code)
            })
            .await?;
        let description = reply.groups.pop().unwrap_or_default();
        check(description.error_code, description.error_message.as_ref())?;

        Ok(Group {
            id: id.clone(),
            coordinator: self.coordinator(id).await?,
            state: description.group_state,
            assignor: description.assignor_name,
            epochs: Some((description.group_epoch, description.assignment_epoch)),
            members: description.members.into_iter().map(Member::from).collect(),
        })
    }

    async fn classic_group(&self, id: &Str) -> Result<Group> {
        let request = DescribeGroupsRequest { groups: vec![id.clone()], ..Default::default() };
        let mut reply = self
            .send_to_coordinator(id, &request, |response| {
                response.groups.first().map_or(0, |group| group.error_code)
            })
            .await?;
        let description = reply.groups.pop().unwrap_or_default();
        check(description.error_code, description.error_message.as_ref())?;

        if description.group_state == "Dead" {
            return Err(ServerError::with_message(
                ErrorCode::GroupIdNotFound,
                format!("Group {id} not found."),
            )
            .into());
        }
        if !matches!(&*description.protocol_type, "" | "consumer") {
            let message =
                format!("group {id} is not a consumer group: its protocol is {}", description.protocol_type);
            return Err(ServerError::with_message(ErrorCode::InconsistentGroupProtocol, message).into());
        }

        Ok(Group {
            id: id.clone(),
            coordinator: self.coordinator(id).await?,
            state: description.group_state,
            assignor: description.protocol_data,
            epochs: None,
            members: description.members.into_iter().map(Member::from).collect(),
        })
    }

    /// Fetches all committed offsets of a group.
    pub async fn committed_offsets(&self, group: &Str) -> Result<BTreeMap<TopicPartition, CommittedOffset>> {
        let request = OffsetFetchRequest { group_id: group.clone(), topics: None, ..Default::default() };
        let response = self.send_to_coordinator(group, &request, |response| response.error_code).await?;
        check(response.error_code, None)?;

        let mut all = BTreeMap::new();
        for topic in response.topics {
            for result in topic.partitions.iter().filter(|partition| partition.committed_offset >= 0) {
                let leader_epoch = Some(result.committed_leader_epoch).filter(|epoch| *epoch >= 0);
                let committed = CommittedOffset { offset: result.committed_offset, leader_epoch };
                all.insert(TopicPartition::new(&topic.name, result.partition_index), committed);
            }
        }

        Ok(all)
    }

    /// Commits offsets. `template` identifies the group and, unless the group is empty, the member.
    pub async fn commit(
        &self,
        template: OffsetCommitRequest,
        offsets: &BTreeMap<TopicPartition, i64>,
    ) -> Result<()> {
        let entry = |partition: &TopicPartition, committed_offset| OffsetCommitRequestPartition {
            partition_index: partition.partition,
            committed_offset,
            ..Default::default()
        };
        let topic = |name, partitions| OffsetCommitRequestTopic { name, partitions, ..Default::default() };
        let topics =
            by_topic(offsets.iter().map(|(partition, offset)| (partition, entry(partition, *offset))), topic);
        let request = OffsetCommitRequest { topics, ..template };

        let code: fn(&OffsetCommitResponse) -> i16 = |response| {
            let mut codes = response
                .topics
                .iter()
                .flat_map(|topic| &topic.partitions)
                .map(|partition| partition.error_code);
            codes.find(|code| *code != 0).unwrap_or_default()
        };
        let response = self.send_to_coordinator(&request.group_id, &request, code).await?;
        check_topic_access(&response)?;
        Ok(check(code(&response), None)?)
    }
}

/// Names the denied topics, which the error code alone does not.
fn check_topic_access(response: &OffsetCommitResponse) -> Result<(), ServerError> {
    let code = ErrorCode::TopicAuthorizationFailed;
    let denied: Vec<_> = response
        .topics
        .iter()
        .filter(|topic| topic.partitions.iter().any(|partition| partition.error_code == code.code()))
        .map(|topic| &*topic.name)
        .collect();
    if denied.is_empty() {
        return Ok(());
    }

    let message = format!("not authorized to read these topics: {} ({})", denied.join(", "), code.name());
    Err(ServerError::with_message(code, message))
}
