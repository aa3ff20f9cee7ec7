//! ShareGroupDescribe (77): the epochs and members of share groups, with the partitions that each fetches
//! from.

use std::sync::Arc;

use ottla_coordinators::group::modern::by_topic;
use ottla_coordinators::group::share::{self, ASSIGNOR, ShareGroup};
use ottla_quorum::MetadataImage;
use ottla_wire::Str;
use ottla_wire::messages::share_group_describe_response::{
    Assignment, DescribedGroup, Member, TopicPartitions,
};
use ottla_wire::messages::{ShareGroupDescribeRequest as Request, ShareGroupDescribeResponse as Response};

use super::RequestContext;
use super::modern_groups::{GroupApiError, describe_all};
use crate::broker::Broker;

/// Describes share groups that this broker coordinates.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    let describe = |group: &ShareGroup| {
        let image = broker.image();
        let members: Vec<_> =
            group.members().iter().map(|(id, state)| member(id, state, group, &image)).collect();
        let topics = members
            .iter()
            .flat_map(|member| &member.assignment.topic_partitions)
            .map(|topic| topic.topic_name.clone())
            .collect();

        let described = DescribedGroup {
            group_state: group.state().name().into(),
            group_epoch: group.epoch(),
            assignment_epoch: group.target_epoch(),
            assignor_name: ASSIGNOR.into(),
            members,
            ..Default::default()
        };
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
    Response { groups: results.into_iter().map(row).collect(), ..Default::default() }
}

/// Deleted topics are left out.
fn member(id: &Str, member: &share::ShareMember, group: &ShareGroup, image: &MetadataImage) -> Member {
    let with_topic_name = |(topic_id, partitions)| {
        let topic_name = image.topics.by_id(&topic_id)?.name.clone();
        Some(TopicPartitions { topic_id, topic_name, partitions, ..Default::default() })
    };
    let current = group.current_assignment(id);
    let topic_partitions = by_topic(current.owned()).into_iter().filter_map(with_topic_name).collect();

    Member {
        member_id: id.clone(),
        rack_id: member.rack_id.clone(),
        member_epoch: current.epoch,
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        subscribed_topic_names: member.topics.iter().cloned().collect(),
        assignment: Assignment { topic_partitions, ..Default::default() },
        ..Default::default()
    }
}
