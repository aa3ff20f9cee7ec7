//! Share groups, and where they start in their partitions (KIP-932).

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

/// How far a share group has come in a partition. Nothing is known before its first fetch there.
#[derive(Debug, Clone, Copy, Default)]
pub struct ShareStart {
    /// The first record that is not done with.
    pub offset: Option<i64>,
    /// The epoch of the partition's leader.
    pub leader_epoch: Option<i32>,
    /// The records from there on that are not done with.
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
    /// A share group. One that does not exist is refused with `GroupIdNotFound`.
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

    /// Each partition of a share group. One whose state cannot be read is left out, with a warning.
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

    /// Makes an empty share group start at these offsets, and forget what it has been given.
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

    /// Deletes what an empty share group knows of these topics. Returns the outcome for each.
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
