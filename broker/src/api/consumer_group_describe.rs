//! ConsumerGroupDescribe (69): the epochs and members of consumer groups, with each member's current and
//! target assignment.

use std::sync::Arc;

use ottla_coordinators::group::consumer::{ConsumerGroup, ConsumerMember, ConsumerSettings};
use ottla_coordinators::group::modern::{Partitions, by_topic};
use ottla_quorum::MetadataImage;
use ottla_wire::Str;
use ottla_wire::messages::consumer_group_describe_response::{
    Assignment, DescribedGroup, Member as DescribedMember, TopicPartitions,
};
use ottla_wire::messages::{ConsumerGroupDescribeRequest, ConsumerGroupDescribeResponse};

use super::RequestContext;
use super::modern_groups::{GroupApiError, describe_all};
use crate::broker::Broker;

/// The types of members.
const CLASSIC: i8 = 0;
const CONSUMER: i8 = 1;

/// Describes consumer groups that this broker coordinates.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: ConsumerGroupDescribeRequest,
) -> ConsumerGroupDescribeResponse {
    context.connection_state.audited_commits.lock().record_describe();

    let describe = |group: &ConsumerGroup| {
        let described =
            describe_group(group, &ConsumerSettings::from_config(&broker.config), &broker.image());
        let assignments =
            described.members.iter().flat_map(|member| [&member.assignment, &member.target_assignment]);
        let topics = assignments
            .flat_map(|assignment| &assignment.topic_partitions)
            .map(|topic| topic.topic_name.clone())
            .collect();
        (described, topics)
    };
    let row = |(group_id, result)| match result {
        Ok((described, authorized_operations)) => {
            DescribedGroup { group_id, authorized_operations, ..described }
        }
        Err(GroupApiError(error, error_message)) => {
            DescribedGroup { group_id, error_code: error.code(), error_message, ..Default::default() }
        }
    };

    let results =
        describe_all(broker, context, (request.group_ids, request.include_authorized_operations), describe)
            .await;
    ConsumerGroupDescribeResponse { groups: results.into_iter().map(row).collect(), ..Default::default() }
}

fn describe_group(
    group: &ConsumerGroup,
    settings: &ConsumerSettings,
    image: &MetadataImage,
) -> DescribedGroup {
    let member = |(id, member): (&Str, &Arc<ConsumerMember>)| {
        let current = group.current_assignment(id);
        DescribedMember {
            member_id: id.clone(),
            instance_id: member.instance_id.clone(),
            rack_id: member.rack_id.clone(),
            member_epoch: current.epoch,
            client_id: member.client_id.clone(),
            client_host: member.client_host.clone(),
            subscribed_topic_names: member.topics.iter().cloned().collect(),
            subscribed_topic_regex: Some(member.regex.clone()),
            assignment: assignment(&current.owned().copied().collect(), image),
            target_assignment: assignment(&group.target_assignment(id), image),
            member_type: if member.classic.is_some() { CLASSIC } else { CONSUMER },
            ..Default::default()
        }
    };

    DescribedGroup {
        group_state: group.state().name().into(),
        group_epoch: group.epoch(),
        assignment_epoch: group.target_epoch(),
        assignor_name: group.assignor(settings).name().into(),
        members: group.members().iter().map(member).collect(),
        ..Default::default()
    }
}

/// Deleted topics are left out.
fn assignment(partitions: &Partitions, image: &MetadataImage) -> Assignment {
    let with_topic_name = |(topic_id, partitions)| {
        let topic_name = image.topics.by_id(&topic_id)?.name.clone();
        Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    };
    Assignment {
        topic_partitions: by_topic(partitions).into_iter().filter_map(with_topic_name).collect(),
        ..Default::default()
    }
}
