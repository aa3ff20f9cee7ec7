//! StreamsGroupDescribe (89): the topology, epochs and members of streams groups, with each member's current
//! and target tasks.

use std::sync::Arc;

use ottla_coordinators::group::streams::{
    ASSIGNOR, ResolvedTopology, StreamsGroup, StreamsMember, Subtopology, TaskOffsets, TaskRole, Tasks,
    TopicInfo, Topology, by_subtopology,
};
use ottla_wire::Str;
use ottla_wire::messages::streams_group_describe_response::{self as wire_response, DescribedGroup};
use ottla_wire::messages::{
    StreamsGroupDescribeRequest as Request, StreamsGroupDescribeResponse as Response,
};

use super::RequestContext;
use super::modern_groups::{GroupApiError, describe_all};
use super::streams_topics::names_of;
use crate::broker::Broker;

/// The first version whose response names the assignor.
const ASSIGNOR_FROM: i16 = 1;
/// The status of a requested topology description that no plugin has stored.
const NOT_STORED: i8 = 1;

/// Describes streams groups that this broker coordinates.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    context.connection_state.audited_commits.lock().record_describe();

    let describe = |group: &StreamsGroup| {
        let topics =
            group.topology().into_iter().flat_map(|topology| topology.subtopologies()).flat_map(names_of);
        let described = DescribedGroup {
            group_state: group.state().name().into(),
            group_epoch: group.epoch(),
            assignment_epoch: group.target_epoch(),
            topology: group.topology().map(|stored| topology(stored, group, broker)),
            members: group.members().iter().map(|(id, state)| member(id, state, group)).collect(),
            topology_description_status: if request.include_topology_description { NOT_STORED } else { 0 },
            assignor_name: (context.api_version >= ASSIGNOR_FROM).then(|| ASSIGNOR.into()),
            ..Default::default()
        };
        (described, topics.cloned().collect())
    };
    let row = |(group_id, result)| match result {
        Ok((described, authorized_operations)) => {
            DescribedGroup { group_id, authorized_operations, ..described }
        }
        Err(GroupApiError(error, error_message)) => {
            DescribedGroup { group_id, error_code: error.code(), error_message, ..Default::default() }
        }
    };

    let all =
        describe_all(broker, context, (request.group_ids, request.include_authorized_operations), describe)
            .await;
    Response { groups: all.into_iter().map(row).collect(), ..Default::default() }
}

/// Once all topics exist, internal topics are reported with the partition counts that the broker chose.
fn topology(topology: &Topology, group: &StreamsGroup, broker: &Broker) -> wire_response::Topology {
    let compute_sizes =
        || ResolvedTopology::resolve(topology, &broker.image()).unwrap_or_default().partition_counts;
    let sizes =
        group.resolved_topology().map_or_else(compute_sizes, |layout| layout.partition_counts.clone());

    let topic = |info: &TopicInfo| wire_response::TopicInfo {
        name: info.name.clone(),
        partitions: sizes.get(&info.name).copied().unwrap_or(info.partitions),
        replication_factor: info.replication_factor,
        topic_configs: info.topic_configs.iter().map(|config| pair((&config.key, &config.value))).collect(),
        ..Default::default()
    };
    let subtopology = |stored: &Subtopology| wire_response::Subtopology {
        subtopology_id: stored.subtopology_id.clone(),
        source_topics: sorted(stored.source_topics.iter().cloned(), |name| name),
        repartition_sink_topics: sorted(stored.repartition_sink_topics.iter().cloned(), |name| name),
        state_changelog_topics: sorted(stored.state_changelog_topics.iter().map(topic), |topic| &topic.name),
        repartition_source_topics: sorted(stored.repartition_source_topics.iter().map(topic), |topic| {
            &topic.name
        }),
        ..Default::default()
    };

    let subtopologies = Some(topology.subtopologies().iter().map(subtopology).collect());
    wire_response::Topology { epoch: topology.epoch(), subtopologies, ..Default::default() }
}

fn member(id: &Str, member: &StreamsMember, group: &StreamsGroup) -> wire_response::Member {
    let current = group.current_assignment(id);
    let progress = group.progress(id);
    wire_response::Member {
        member_id: id.clone(),
        member_epoch: current.epoch,
        instance_id: member.instance_id.clone(),
        rack_id: member.rack_id.clone(),
        client_id: member.client_id.clone(),
        client_host: member.client_host.clone(),
        topology_epoch: member.topology_epoch,
        process_id: member.process_id.clone(),
        user_endpoint: member.endpoint.clone().map(|(host, port)| wire_response::Endpoint {
            host,
            port,
            ..Default::default()
        }),
        client_tags: member.tags.iter().map(pair).collect(),
        task_offsets: offsets(&progress.offsets),
        task_end_offsets: offsets(&progress.end_offsets),
        assignment: assignment(&current.owned().cloned().collect()),
        target_assignment: assignment(&group.target_assignment(id)),
        ..Default::default()
    }
}

fn assignment(tasks: &Tasks) -> wire_response::Assignment {
    let ids = |(subtopology_id, partitions)| wire_response::TaskIds {
        subtopology_id,
        partitions,
        ..Default::default()
    };
    let [active_tasks, standby_tasks, warmup_tasks] =
        TaskRole::ALL.map(|role| by_subtopology(tasks, role).into_iter().map(ids).collect());
    wire_response::Assignment { active_tasks, standby_tasks, warmup_tasks, ..Default::default() }
}

fn offsets(all: &TaskOffsets) -> Vec<wire_response::TaskOffset> {
    let row = |((subtopology_id, partition), offset)| wire_response::TaskOffset {
        subtopology_id,
        partition,
        offset,
        ..Default::default()
    };
    all.clone().into_iter().map(row).collect()
}

fn pair((key, value): (&Str, &Str)) -> wire_response::KeyValue {
    wire_response::KeyValue { key: key.clone(), value: value.clone(), ..Default::default() }
}

fn sorted<T>(all: impl Iterator<Item = T>, name: fn(&T) -> &Str) -> Vec<T> {
    let mut all: Vec<T> = all.collect();
    all.sort_by(|a, b| name(a).cmp(name(b)));
    all
}
