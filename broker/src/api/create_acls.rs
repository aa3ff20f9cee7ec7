//! CreateAcls (30): adds ACLs.

use std::collections::HashSet;

use ottla_common::random_uuid;
use ottla_controller::{ApiError, Controller, ControllerResult, MAX_CHANGES};
use ottla_quorum::{MetadataImage, MetadataRecord};
use ottla_security::{CLUSTER, Hosts, Operation, Principal, Resource, ResourceType};
use ottla_wire::messages::create_acls_request::AclCreation;
use ottla_wire::messages::create_acls_response::AclCreationResult;
use ottla_wire::messages::{CreateAclsRequest, CreateAclsResponse};
use ottla_wire::records::metadata::AccessControlEntryRecord;
use ottla_wire::{ErrorCode, Uuid};

use super::RequestContext;
use crate::broker::NodeContext;

/// Requires `Alter` on the cluster.
pub(crate) async fn handle_on_controller(
    node: &NodeContext,
    context: &RequestContext,
    request: CreateAclsRequest,
) -> CreateAclsResponse {
    if !node.allows(context, Operation::Alter, Resource::Cluster) {
        return error_response(&request, &ApiError::from(ErrorCode::ClusterAuthorizationFailed));
    }
    if !node.acl_apis_enabled(context) {
        return error_response(&request, &ApiError::no_authorizer());
    }

    let job = |controller: &mut Controller, request: &CreateAclsRequest| {
        let mut new_id =
            || random_uuid().map_err(|error| ApiError::new(ErrorCode::UnknownServerError, error.to_string()));
        let decision = create(controller.image(), request, &mut new_id);
        Ok(controller.write(decision)?)
    };
    node.controller.submit_request(request, error_response, job).await
}

/// Builds the records for the valid ACLs. An ACL that already exists succeeds without a new record.
fn create(
    image: &MetadataImage,
    request: &CreateAclsRequest,
    new_id: &mut impl FnMut() -> Result<Uuid, ApiError>,
) -> ControllerResult<CreateAclsResponse> {
    let supports_cidr = image.metadata_version().is_some_and(|level| level.has_host_ranges());
    let mut existing: HashSet<_> = image.security.acls.values().map(key).collect();
    let mut records = Vec::new();
    let mut results = Vec::new();
    for creation in &request.creations {
        let added = record(creation, supports_cidr).and_then(|record| {
            if existing.insert(key(&record)) {
                records.push(MetadataRecord::from(AccessControlEntryRecord { id: new_id()?, ..record }));
            }
            Ok(())
        });
        results.push(result(added.err().as_ref()));
    }

    if records.len() > MAX_CHANGES {
        let message = format!("Cannot create more than {MAX_CHANGES} ACLs in one request.");
        return ControllerResult::without_records(error_response(
            request,
            &ApiError::new(ErrorCode::PolicyViolation, message),
        ));
    }

    ControllerResult { records, response: CreateAclsResponse { results, ..Default::default() } }
}

/// The fields that identify an ACL, for deduplication.
fn key(record: &AccessControlEntryRecord) -> impl Eq + std::hash::Hash + use<> {
    let AccessControlEntryRecord { resource_type, pattern_type, operation, permission_type, .. } = *record;
    let texts = [&record.resource_name, &record.principal, &record.host].map(Clone::clone);
    (resource_type, pattern_type, operation, permission_type, texts)
}

/// Validates an ACL and builds its record, without an ID.
fn record(creation: &AclCreation, supports_cidr: bool) -> Result<AccessControlEntryRecord, ApiError> {
    let invalid = |message: String| Err(ApiError::new(ErrorCode::InvalidRequest, message));
    let code_name = |code: i8| if code == 1 { "ANY" } else { "UNKNOWN" };
    let name = &creation.resource_name;
    let kind = ResourceType::from_code(creation.resource_type);

    if kind == Some(ResourceType::Cluster) && &**name != CLUSTER {
        return invalid(format!("The only valid name for the CLUSTER resource is {CLUSTER}"));
    }
    if name.is_empty() {
        return invalid("Invalid empty resource name".to_owned());
    }
    if kind.is_none() {
        return invalid(format!("Invalid resourceType {}", code_name(creation.resource_type)));
    }
    match creation.resource_pattern_type {
        3 | 4 => {}
        2 => return invalid("Invalid patternType MATCH".to_owned()),
        other => return invalid(format!("Invalid patternType {}", code_name(other))),
    }
    if Operation::from_code(creation.operation).is_none() {
        return invalid(format!("Invalid operation {}", code_name(creation.operation)));
    }
    if ![2, 3].contains(&creation.permission_type) {
        return invalid(format!("Invalid permissionType {}", code_name(creation.permission_type)));
    }
    if Principal::parse(&creation.principal).is_none() {
        let reason = "(no colon is present separating the principal type from the principal name)";
        return invalid(format!("Could not parse principal from `{}` {reason}", creation.principal));
    }
    check_host(&creation.host, supports_cidr)?;

    Ok(AccessControlEntryRecord {
        resource_type: creation.resource_type,
        resource_name: name.clone(),
        pattern_type: creation.resource_pattern_type,
        principal: creation.principal.clone(),
        host: creation.host.clone(),
        operation: creation.operation,
        permission_type: creation.permission_type,
        ..Default::default()
    })
}

/// As in Kafka, any nonempty host is accepted, even if no client could match it. Only CIDR ranges are
/// validated.
fn check_host(host: &str, supports_cidr: bool) -> Result<(), ApiError> {
    if host.is_empty() {
        return Err(ApiError::new(ErrorCode::InvalidRequest, "Host pattern cannot be null or empty"));
    }
    if !host.contains('/') {
        return Ok(());
    }

    if !supports_cidr {
        let message = "CIDR-based ACL host patterns require metadata version 4.4-IV1 or higher.";
        return Err(ApiError::new(ErrorCode::UnsupportedVersion, message));
    }
    if Hosts::parse(host) == Hosts::NoMatch {
        let message = format!("Invalid CIDR notation '{host}': Could not parse [{host}]");
        return Err(ApiError::new(ErrorCode::InvalidRequest, message));
    }
    Ok(())
}

fn result(error: Option<&ApiError>) -> AclCreationResult {
    let failed = |error: &ApiError| AclCreationResult {
        error_code: error.code.code(),
        error_message: Some(error.message.clone()),
        ..Default::default()
    };
    error.map(failed).unwrap_or_default()
}

pub(crate) fn error_response(request: &CreateAclsRequest, error: &ApiError) -> CreateAclsResponse {
    let results = request.creations.iter().map(|_| result(Some(error))).collect();
    CreateAclsResponse { results, ..Default::default() }
}
