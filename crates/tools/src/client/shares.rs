//! Share groups and their start offsets (KIP-932).

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as AlteredPartition,
    AlterShareGroupOffsetsRequestTopic as AlteredTopic,
};
use ottla_wire::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as DeletedTopic;
use ottla_wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as RequestedGroup;
use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest, share_group_describe_response,
};

use super::groups::sorted_partitions;
use super::{Client, Group, Member, Result, ServerError, check};
use crate::partition::{TopicPartition, by_topic};

/// A share group's progress in a partition. All fields are `None` before its first fetch from the partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShareStartOffset {
    /// The share-partition start offset: the first record whose delivery is not complete.
    pub offset: Option<i64>,
    /// The partition's leader epoch.
    pub leader_epoch: Option<i32>,
    /// The number of records, at or after the start offset, that have not completed delivery.
    pub lag: Option<i64>,
}

impl From<share_group_describe_response::Member> for Member {
    fn from(member: share_group_describe_response::Member) -> Self {
        let assignment = sorted_partitions(
            member.assignment.topic_partitions.iter().map(|topic| (&topic.topic_name, &topic.partitions)),
        );
        let id = member.member_id;
        let client_id = member.client_id;
        let host = member.client_host;
        let epoch = Some(member.member_epoch);
        Self { id, client_id, host, epoch, assignment, ..Self::default() }
    }
}

impl Client {
    /// Describes a share group. Fails with `GroupIdNotFound` if it does not exist.
    pub async fn share_group(&self, id: &Str) -> Result<Group> {
        let request = ShareGroupDescribeRequest { group_ids: vec![id.clone()], ..Default::default() };
        let mut response = self
            .send_to_coordinator(id, &request, |response| {
                response.groups.first().map_or(0, |group| group.error_code)
            })
            .await?;
        let group = response.groups.pop().unwrap_or_default();
        check(group.error_code, group.error_message.as_ref())?;

        let mut members: Vec<_> = group.members.into_iter().map(Member::from).collect();
        members.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(Group {
            id: id.clone(),
            coordinator: self.coordinator(id).await?,
            state: group.group_state,
            assignor: group.assignor_name,
            epochs: Some((group.group_epoch, group.assignment_epoch)),
            members,
        })
    }

    /// Returns a share group's start offsets. Skips, with a warning, partitions whose state cannot be read.
    pub async fn share_start_offsets(&self, id: &Str) -> Result<BTreeMap<TopicPartition, ShareStartOffset>> {
        let groups = vec![RequestedGroup { group_id: id.clone(), topics: None, ..Default::default() }];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        let mut response = self
            .send_to_coordinator(id, &request, |response| {
                response.groups.first().map_or(0, |group| group.error_code)
            })
            .await?;
        let group = response.groups.pop().unwrap_or_default();
        check(group.error_code, group.error_message.as_ref())?;

        let mut all = BTreeMap::new();
        for topic in group.topics {
            for result in topic.partitions {
                let partition = TopicPartition::new(&topic.topic_name, result.partition_index);
                let start = ShareStartOffset {
                    offset: Some(result.start_offset),
                    leader_epoch: Some(result.leader_epoch).filter(|epoch| *epoch >= 0),
                    lag: Some(result.lag).filter(|lag| *lag >= 0),
                };
                let start = if result.start_offset < 0 { ShareStartOffset::default() } else { start };
                match check(result.error_code, result.error_message.as_ref()) {
                    Ok(()) => drop(all.insert(partition, start)),
                    Err(error) => stderrln!(
                        "WARN skipping {partition} of group {id}, because its start offset cannot be \
                         read: {error}"
                    ),
                }
            }
        }

        Ok(all)
    }

    /// Sets the start offsets of an empty share group, which resets its delivery state.
    pub async fn alter_share_offsets(&self, id: &Str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let entry = |partition: &TopicPartition, start_offset| AlteredPartition {
            partition_index: partition.partition,
            start_offset,
            ..Default::default()
        };
        let topic = |topic_name, partitions| AlteredTopic { topic_name, partitions, ..Default::default() };
        let topics =
            by_topic(offsets.iter().map(|(partition, offset)| (partition, entry(partition, *offset))), topic);
        let request = AlterShareGroupOffsetsRequest { group_id: id.clone(), topics, ..Default::default() };

        let response = self.send_to_coordinator(id, &request, |response| response.error_code).await?;
        check(response.error_code, response.error_message.as_ref())?;
        let mut partitions = response.responses.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions
            .try_for_each(|partition| check(partition.error_code, partition.error_message.as_ref()))?)
    }

    /// Deletes an empty share group's offsets for these topics. Returns the result for each topic.
    pub async fn delete_share_offsets(
        &self,
        id: &Str,
        topics: &[Str],
    ) -> Result<Vec<(Str, Result<(), ServerError>)>> {
        let topics =
            topics.iter().map(|topic| DeletedTopic { topic_name: topic.clone(), ..Default::default() });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: id.clone(),
            topics: topics.collect(),
            ..Default::default()
        };

        let response = self.send_to_coordinator(id, &request, |response| response.error_code).await?;
        check(response.error_code, response.error_message.as_ref())?;
        let results = response.responses.into_iter();
        Ok(results
            .map(|topic| (topic.topic_name, check(topic.error_code, topic.error_message.as_ref())))
            .collect())
    }
}
