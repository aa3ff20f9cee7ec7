//! DeleteAcls (31): removes the ACLs that match the filters.

use std::collections::BTreeSet;

use ottla_controller::{ApiError, Controller, ControllerResult, MAX_CHANGES};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::{AclFilter, Operation, Resource};
use ottla_wire::messages::delete_acls_request::DeleteAclsFilter;
use ottla_wire::messages::delete_acls_response::{DeleteAclsFilterResult, DeleteAclsMatchingAcl};
use ottla_wire::messages::{DeleteAclsRequest, DeleteAclsResponse};
use ottla_wire::records::metadata::{AccessControlEntryRecord, RemoveAccessControlEntryRecord};
use ottla_wire::{ErrorCode, Str, Uuid};

use super::RequestContext;
use crate::broker::NodeContext;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: DeleteAclsRequest,
) -> DeleteAclsResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }
    if !node.acl_apis_enabled(context) {
        return error_response(&request, &ApiError::no_authorizer());
    }

    let job = |controller: &mut Controller, request: &DeleteAclsRequest| {
        let decision = delete(controller.image(), request);
        Ok(controller.write(decision)?)
    };
    node.controller.submit_request(request, error_response, job).await
}

fn delete(image: &MetadataImage, request: &DeleteAclsRequest) -> ControllerResult<DeleteAclsResponse> {
    let mut matched_ids = BTreeSet::new();
    let results =
        request.filters.iter().map(|filter| apply_filter(image, filter, &mut matched_ids)).collect();
    if matched_ids.len() > MAX_CHANGES {
        // Reject the whole request, because a partial deletion could go unnoticed.
        let message = format!("Cannot remove more than {MAX_CHANGES} acls in a single delete operation.");
        return ControllerResult::without_records(error_response(
            request,
            &ApiError::new(ErrorCode::InvalidRequest, message),
        ));
    }

    let removal = |id| RemoveAccessControlEntryRecord { id, ..Default::default() };
    ControllerResult {
        records: matched_ids.into_iter().map(removal).map(MetadataRecord::from).collect(),
        response: DeleteAclsResponse { filter_results: results, ..Default::default() },
    }
}

/// Returns the ACLs that match one filter, and adds their IDs to `matched_ids`.
fn apply_filter(
    image: &MetadataImage,
    filter: &DeleteAclsFilter,
    matched_ids: &mut BTreeSet<Uuid>,
) -> DeleteAclsFilterResult {
    let filter = AclFilter {
        resource_type: filter.resource_type_filter,
        name: filter.resource_name_filter.clone(),
        pattern_type: filter.pattern_type_filter,
        principal: filter.principal_filter.clone(),
        host: filter.host_filter.clone(),
        operation: filter.operation,
        permission_type: filter.permission_type,
    };
    if let Err(message) = filter.check() {
        return filter_error(ErrorCode::InvalidRequest, message.into());
    }

    let matching: Vec<_> = image.security.acls.iter().filter(|(_, record)| filter.matches(record)).collect();
    matched_ids.extend(matching.iter().map(|(id, _)| **id));
    DeleteAclsFilterResult {
        error_message: None,
        matching_acls: matching.into_iter().map(|(_, record)| matching_acl(record)).collect(),
        ..Default::default()
    }
}

fn matching_acl(record: &AccessControlEntryRecord) -> DeleteAclsMatchingAcl {
    DeleteAclsMatchingAcl {
        error_message: None,
        resource_type: record.resource_type,
        resource_name: record.resource_name.clone(),
        pattern_type: record.pattern_type,
        principal: record.principal.clone(),
        host: record.host.clone(),
        operation: record.operation,
        permission_type: record.permission_type,
        ..Default::default()
    }
}

fn filter_error(code: ErrorCode, message: Str) -> DeleteAclsFilterResult {
    DeleteAclsFilterResult { error_code: code.code(), error_message: Some(message), ..Default::default() }
}

pub(crate) fn error_response(request: &DeleteAclsRequest, error: &ApiError) -> DeleteAclsResponse {
    let filter_results =
        request.filters.iter().map(|_| filter_error(error.code, error.message.clone())).collect();
    DeleteAclsResponse { filter_results, ..Default::default() }
}
