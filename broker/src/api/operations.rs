//! The "authorized operations" fields: a bit for every operation that the principal may perform (KIP-430).

use ottla_security::{Operation, Resource};

use super::RequestContext;
use crate::broker::NodeContext;

/// The field's value when the client did not request it.
pub const OPERATIONS_OMITTED: i32 = i32::MIN;

const TOPIC: &[Operation] = &[
    Operation::Read,
    Operation::Write,
    Operation::Create,
    Operation::Delete,
    Operation::Alter,
    Operation::Describe,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

const GROUP: &[Operation] = &[
    Operation::Read,
    Operation::Describe,
    Operation::Delete,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
];

const CLUSTER: &[Operation] = &[
    Operation::Create,
    Operation::Alter,
    Operation::Describe,
    Operation::ClusterAction,
    Operation::DescribeConfigs,
    Operation::AlterConfigs,
    Operation::IdempotentWrite,
];

/// The principal's authorized operations on the topic.
pub fn of_topic(node: &NodeContext, context: &RequestContext, topic: &str) -> i32 {
    bits(node, context, TOPIC, Resource::Topic(topic))
}

/// The principal's authorized operations on the group.
pub fn of_group(node: &NodeContext, context: &RequestContext, group: &str) -> i32 {
    bits(node, context, GROUP, Resource::Group(group))
}

/// The principal's authorized operations on the cluster.
pub fn of_cluster(node: &NodeContext, context: &RequestContext) -> i32 {
    bits(node, context, CLUSTER, Resource::Cluster)
}

fn bits(
    node: &NodeContext,
    context: &RequestContext,
    operations: &[Operation],
    resource: Resource<'_>,
) -> i32 {
    let allowed = |operation: &&Operation| node.would_allow(context, **operation, resource);
    operations.iter().filter(allowed).fold(0, |bits, operation| bits | 1 << (*operation as i32))
}
