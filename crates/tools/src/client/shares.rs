//! Share groups and their start offsets (KIP-932).

use std::collections::BTreeMap;

use ottla_wire::Str;
use ottla_wire::messages::alter_share_group_offsets_request::{
    AlterShareGroupOffsetsRequestPartition as AlteredPartition,
    AlterShareGroupOffsetsRequestTopic as AlteredTopic,
};
use ottla_wire::messages::delete_share_group_offsets_request::DeleteShareGroupOffsetsRequestTopic as DeletedTopic;
use ottla_wire::messages::describe_share_group_offsets_request::DescribeShareGroupOffsetsRequestGroup as AskedGroup;
use ottla_wire::messages::{
    AlterShareGroupOffsetsRequest, DeleteShareGroupOffsetsRequest, DescribeShareGroupOffsetsRequest,
    ShareGroupDescribeRequest, share_group_describe_response,
};

use super::groups::sorted;
use super::{Client, Group, Member, Refusal, Result, check};
use crate::partition::{TopicPartition, by_topic};

/// A share group's progress in a partition. All fields are `None` before its first fetch from the partition.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShareStart {
    /// The share-partition start offset: the first record whose delivery is not complete.
    pub offset: Option<i64>,
    /// The partition's leader epoch.
    pub leader_epoch: Option<i32>,
    /// The number of records from the start offset on whose delivery is not complete.
    pub lag: Option<i64>,
}

impl From<share_group_describe_response::Member> for Member {
    fn from(it: share_group_describe_response::Member) -> Self {
        let assigned =
            sorted(it.assignment.topic_partitions.iter().map(|it| (&it.topic_name, &it.partitions)));
        let id = it.member_id;
        let client_id = it.client_id;
        let host = it.client_host;
        let epoch = Some(it.member_epoch);
        Self { id, client_id, host, epoch, assigned, ..Self::default() }
    }
}

impl Client {
    /// Describes a share group. Fails with `GroupIdNotFound` if it does not exist.
    pub async fn share_group(&self, id: &Str) -> Result<Group> {
        let request = ShareGroupDescribeRequest { group_ids: vec![id.clone()], ..Default::default() };
        let mut answer =
            self.ask_coordinator(id, &request, |it| it.groups.first().map_or(0, |it| it.error_code)).await?;
        let found = answer.groups.pop().unwrap_or_default();
        check(found.error_code, found.error_message.as_ref())?;

        let mut members: Vec<_> = found.members.into_iter().map(Member::from).collect();
        members.sort_by(|one, other| one.id.cmp(&other.id));
        Ok(Group {
            id: id.clone(),
            coordinator: self.coordinator(id).await?,
            state: found.group_state,
            assignor: found.assignor_name,
            epochs: Some((found.group_epoch, found.assignment_epoch)),
            members,
        })
    }

    /// Returns a share group's start offsets. Skips, with a warning, partitions whose state cannot be read.
    pub async fn share_starts(&self, id: &Str) -> Result<BTreeMap<TopicPartition, ShareStart>> {
        let groups = vec![AskedGroup { group_id: id.clone(), topics: None, ..Default::default() }];
        let request = DescribeShareGroupOffsetsRequest { groups, ..Default::default() };
        let mut answer =
            self.ask_coordinator(id, &request, |it| it.groups.first().map_or(0, |it| it.error_code)).await?;
        let found = answer.groups.pop().unwrap_or_default();
        check(found.error_code, found.error_message.as_ref())?;

        let mut all = BTreeMap::new();
        for topic in found.topics {
            for it in topic.partitions {
                let partition = TopicPartition::new(&topic.topic_name, it.partition_index);
                let start = ShareStart {
                    offset: Some(it.start_offset),
                    leader_epoch: Some(it.leader_epoch).filter(|epoch| *epoch >= 0),
                    lag: Some(it.lag).filter(|lag| *lag >= 0),
                };
                let start = if it.start_offset < 0 { ShareStart::default() } else { start };
                match check(it.error_code, it.error_message.as_ref()) {
                    Ok(()) => drop(all.insert(partition, start)),
                    Err(refusal) => eprintln!(
                        "WARN skipping {partition} of group {id}, because its start offset cannot be \
                         read: {refusal}"
                    ),
                }
            }
        }

        Ok(all)
    }

    /// Sets the start offsets of an empty share group, which resets its delivery state.
    pub async fn move_share_starts(&self, id: &Str, offsets: &BTreeMap<TopicPartition, i64>) -> Result<()> {
        let entry = |it: &TopicPartition, start_offset| AlteredPartition {
            partition_index: it.partition,
            start_offset,
            ..Default::default()
        };
        let topic = |topic_name, partitions| AlteredTopic { topic_name, partitions, ..Default::default() };
        let topics = by_topic(offsets.iter().map(|(it, offset)| (it, entry(it, *offset))), topic);
        let request = AlterShareGroupOffsetsRequest { group_id: id.clone(), topics, ..Default::default() };

        let answer = self.ask_coordinator(id, &request, |it| it.error_code).await?;
        check(answer.error_code, answer.error_message.as_ref())?;
        let mut partitions = answer.responses.iter().flat_map(|topic| &topic.partitions);
        Ok(partitions.try_for_each(|it| check(it.error_code, it.error_message.as_ref()))?)
    }

    /// Deletes an empty share group's offsets for these topics. Returns the result for each topic.
    pub async fn delete_share_starts(
        &self,
        id: &Str,
        topics: &[Str],
    ) -> Result<Vec<(Str, Result<(), Refusal>)>> {
        let topics = topics.iter().map(|it| DeletedTopic { topic_name: it.clone(), ..Default::default() });
        let request = DeleteShareGroupOffsetsRequest {
            group_id: id.clone(),
            topics: topics.collect(),
            ..Default::default()
        };

        let answer = self.ask_coordinator(id, &request, |it| it.error_code).await?;
        check(answer.error_code, answer.error_message.as_ref())?;
        let results = answer.responses.into_iter();
        Ok(results.map(|it| (it.topic_name, check(it.error_code, it.error_message.as_ref()))).collect())
    }
}
