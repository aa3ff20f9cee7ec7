//! StreamsGroupTopologyDescriptionUpdate (93). Kafka stores topology descriptions in an optional plugin.
//! Ottla has no such plugin, so it never requests a description from a member.

use std::sync::Arc;

use ottla_coordinators::group::streams::Streams;
use ottla_security::Operation;
use ottla_wire::messages::{
    StreamsGroupTopologyDescriptionUpdateRequest as Request,
    StreamsGroupTopologyDescriptionUpdateResponse as Response,
};
use ottla_wire::{ErrorCode, Str};

use super::RequestContext;
use super::modern_groups::check_group_access;
use crate::broker::Broker;

/// Responds as Kafka does without a plugin.
pub async fn handle(broker: &Arc<Broker>, context: &RequestContext, request: Request) -> Response {
    let (error, error_message) =
        match check_group_access::<Streams>(broker, context, Operation::Read, &request.group_id) {
            Ok(()) => (
                ErrorCode::UnsupportedVersion,
                Some(Str::from_static("The broker does not store topology descriptions.")),
            ),
            Err(error) => (error, None),
        };
    Response { error_code: error.code(), error_message, ..Default::default() }
}
