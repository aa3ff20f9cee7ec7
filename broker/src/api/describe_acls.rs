//! DescribeAcls (29): lists the ACLs that match a filter, grouped by resource.

use std::collections::BTreeMap;
use std::sync::Arc;

use ottla_security::{AclFilter, Operation, Resource};
use ottla_wire::messages::describe_acls_response::{AclDescription, DescribeAclsResource};
use ottla_wire::messages::{DescribeAclsRequest, DescribeAclsResponse};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use crate::broker::{Broker, NodeContext};

/// Responds from this node's metadata image.
pub async fn handle(
    broker: &Arc<Broker>,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    build_response(broker, context, request)
}

/// Builds the response, on a broker or a controller.
pub(crate) fn build_response(
    node: &NodeContext,
    context: &RequestContext,
    request: DescribeAclsRequest,
) -> DescribeAclsResponse {
    if !node.allows(context, Operation::Describe, Resource::Cluster) {
        let code = ErrorCode::ClusterAuthorizationFailed;
        return error_response(code, &code.to_string());
    }
    if !node.acl_apis_enabled(context) {
        return error_response(ErrorCode::SecurityDisabled, "No Authorizer is configured on the broker");
    }

    let filter = AclFilter {
        resource_type: request.resource_type_filter,
        name: request.resource_name_filter,
        pattern_type: request.pattern_type_filter,
        principal: request.principal_filter,
        host: request.host_filter,
        operation: request.operation,
        permission_type: request.permission_type,
    };

    let image = node.controller.image();
    let mut resources = BTreeMap::<_, Vec<_>>::new();
    for record in image.security.acls.values().filter(|record| filter.matches(record)) {
        let pattern = (record.resource_type, record.resource_name.clone(), record.pattern_type);
        resources.entry(pattern).or_default().push(AclDescription {
            principal: record.principal.clone(),
            host: record.host.clone(),
            operation: record.operation,
            permission_type: record.permission_type,
            ..Default::default()
        });
    }

    let resource = |((resource_type, resource_name, pattern_type), acls)| DescribeAclsResource {
        resource_type,
        resource_name,
        pattern_type,
        acls,
        ..Default::default()
    };
    DescribeAclsResponse { resources: resources.into_iter().map(resource).collect(), ..Default::default() }
}

fn error_response(code: ErrorCode, message: &str) -> DescribeAclsResponse {
    DescribeAclsResponse {
        error_code: code.code(),
        error_message: Some(Str::from(message)),
        ..Default::default()
    }
}
